/**
 * Parses the arguments of `sleep`, `sleepUntil` and `waitFor`. An invalid duration or time is an error only if the call is new: on replay,
 * an expression such as `deadline - Date.now()` may have become negative.
 */

import { invalid } from '../../model/task/options/schema.ts'
import { type Duration, parseDelay } from '../../model/task/schedule/duration.ts'
import { type Instant, readInstant } from '../../model/task/schedule/instant.ts'
import { checkedCallOptions } from '../calls/call-options.ts'
import { checkStepName, parseDeployHints, type SleepOptions, type WaitOptions } from './step-options.ts'

export interface WaitCall {
  readonly kind: 'sleep' | 'wait'
  readonly name: string
  readonly label: string
  /** The call's previous names, from its `was` option. */
  readonly was: readonly string[]
  /** The call has the option `name`. */
  readonly isNamed: boolean
  /** How the handler specified the end: a duration as a string or a number, a time, or not at all. */
  readonly form: 'string' | 'number' | 'time' | 'none'
  /**
   * The duration in milliseconds, or the end time in epoch ms. 0 for a wait without a timeout. Undefined if the
   * argument is invalid.
   */
  readonly length: number | undefined
}

export interface ParsedWait extends WaitCall {
  readonly added: boolean
  /** The error from parsing an invalid duration or time. It is thrown only if the call is new, and not on replay. */
  readonly error?: unknown
}

type WaitDeadline = Pick<ParsedWait, 'form' | 'length' | 'error'>

const NO_DEADLINE: WaitDeadline = { form: 'none', length: 0 }

export function sleepCall(duration: Duration, options?: SleepOptions): ParsedWait {
  return buildSleepCall(parseRelativeDeadline(duration, 'duration', 'run.sleepUntil()'), options)
}

export function sleepUntilCall(time: Instant, options?: SleepOptions): ParsedWait {
  return buildSleepCall(parseAbsoluteDeadline(time, 'time'), options)
}

export function waitCall(name: string, options?: WaitOptions): ParsedWait {
  const checked = checkedCallOptions(options, ['timeout', 'deadline', 'name', 'was', 'added'])
  const { timeout, deadline, name: label } = checked
  if (timeout !== undefined && deadline !== undefined)
    throw invalid('deadline', deadline, 'either timeout or deadline, not both')
  const end =
    timeout !== undefined
      ? parseRelativeDeadline(timeout, 'timeout', 'the option `deadline`')
      : deadline !== undefined
        ? parseAbsoluteDeadline(deadline, 'deadline')
        : NO_DEADLINE
  return {
    kind: 'wait',
    name: checkStepName(name, 'name'),
    label: label ? checkStepName(label, 'options.name') : '',
    isNamed: label !== undefined,
    ...parseDeployHints(checked),
    ...end,
  }
}

/** When a new sleep or wait ends, epoch ms. Throws INVALID. */
export function deadlineOf({ kind, form, length, error }: ParsedWait, now: number): number {
  if (length === undefined) throw error
  if (form === 'none') return Number.POSITIVE_INFINITY
  if (form !== 'time') return now + length
  // A wait keeps a past deadline, so that it can reject the messages that were sent since. A stored 0 means no time.
  return Math.max(kind === 'wait' ? 1 : now, length)
}

function buildSleepCall(end: WaitDeadline, options: SleepOptions | undefined): ParsedWait {
  const checked = checkedCallOptions(options, ['name', 'was'])
  const { name = 'sleep' } = checked
  return {
    kind: 'sleep',
    name: checkStepName(name, 'name'),
    label: '',
    isNamed: name !== 'sleep',
    ...parseDeployHints(checked),
    ...end,
  }
}

function parseRelativeDeadline(duration: Duration, field: string, timeOption: string): WaitDeadline {
  return tryParseDeadline(typeof duration === 'string' ? 'string' : 'number', () =>
    parseDelay(duration, field, timeOption),
  )
}

function parseAbsoluteDeadline(time: Instant, field: string): WaitDeadline {
  return tryParseDeadline('time', () => readInstant(time, field))
}

function tryParseDeadline(form: WaitDeadline['form'], parse: () => number): WaitDeadline {
  try {
    return { form, length: parse() }
  } catch (error) {
    return { form, length: undefined, error }
  }
}
