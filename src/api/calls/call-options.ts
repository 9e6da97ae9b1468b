/**
 * Validates the options object that is the last argument of an API call. An unknown option is usually a misplaced task
 * option, handler option or signal. Ignoring the option would hide the mistake, so it is rejected.
 */

import { invalid, unknownOptionsError } from '../../model/task/options/invalid-input.ts'
import { TASK_SCHEMA } from '../../model/task/options/options.ts'

const EMPTY_OPTIONS = Object.freeze({})

/**
 * Returns the options, or an empty object for undefined. Throws INVALID for an unknown option or an invalid signal.
 * `advice` suggests a replacement for an option name from another library.
 */
export function checkedCallOptions<T extends object>(
  options: T | undefined,
  known: readonly (keyof T & string)[],
  advice: (name: string) => string | undefined = hintForUnknownOption,
): T {
  if (options === undefined) return EMPTY_OPTIONS as T
  if (typeof options !== 'object' || options === null || Array.isArray(options))
    throw invalid('options', options, `an object { ${known.join(', ')} }`)
  for (const name in options) {
    if ((known as readonly string[]).includes(name)) continue
    if (isSignal(options)) throw invalid('options', options, 'an options object. Write { signal }')
    const wrong = Object.keys(options).filter(each => !(known as readonly string[]).includes(each))
    throw unknownOptionsError(
      (wrong.length === 0 ? [name] : wrong).map(each => ({ name: each, field: each, hint: advice(each) })),
      known,
    )
  }
  const { signal } = options as { signal?: unknown }
  if (signal !== undefined) checkSignal(signal)
  return options
}

/** Throws INVALID unless the value is an AbortSignal. Accepts signals from other realms, which test runners create. */
export function checkSignal(signal: unknown): void {
  if (isSignal(signal)) return
  const isController = isSignal((signal as { signal?: unknown } | null)?.signal)
  throw invalid(
    'signal',
    signal,
    isController
      ? 'an AbortSignal. Write controller.signal'
      : 'an AbortSignal, like AbortSignal.timeout(5000)',
  )
}

function isSignal(value: unknown): value is AbortSignal {
  if (typeof value !== 'object' || value === null) return false
  const { aborted, addEventListener } = value as Partial<AbortSignal>
  return typeof aborted === 'boolean' && typeof addEventListener === 'function'
}

const TIMEOUT_OPTION_NAMES = ['timeout', 'timeoutms', 'wait', 'waitms', 'maxwait', 'deadline']

function hintForUnknownOption(name: string): string | undefined {
  if (TIMEOUT_OPTION_NAMES.includes(name.toLowerCase()))
    return 'to set a timeout for the call, write signal: AbortSignal.timeout(5000)'
  return isTaskOption(name)
    ? 'it is a task option, so pass it in the first argument of schedule()'
    : undefined
}

const GRACE_MS_MAX = 86_400_000

/**
 * Returns the `graceMs` option of `close()`, or throws INVALID. When `close` is used as an event listener, its argument
 * is an event or a string like 'SIGTERM'. Such arguments are ignored.
 */
export function parseGraceMs(
  options: { readonly graceMs?: number | undefined } | undefined,
): number | undefined {
  if (typeof options !== 'object' || options === null || !looksLikeOptions(options)) return undefined
  const { graceMs } = checkedCallOptions(options, ['graceMs'], name =>
    /time|grace|wait|ms$/i.test(name) ? 'write graceMs, in milliseconds' : undefined,
  )
  if (graceMs === undefined || (graceMs >= 0 && graceMs <= GRACE_MS_MAX)) return graceMs
  throw invalid('graceMs', graceMs, `milliseconds from 0 to ${GRACE_MS_MAX}`)
}

/** Returns true for a plain object without methods. */
function looksLikeOptions(value: object): boolean {
  const prototype = Object.getPrototypeOf(value) as object | null
  const isPlain = prototype === null || Object.getPrototypeOf(prototype) === null
  return isPlain && Object.values(value).every(each => typeof each !== 'function')
}

/** Returns true if `name` belongs in the task definition passed to `schedule()`. */
export function isTaskOption(name: string): boolean {
  return Object.hasOwn(TASK_SCHEMA.properties, name) || name === 'data'
}
