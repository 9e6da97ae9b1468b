/** Adds up failed runs by error, because thousands of failures usually have only a few causes. Browsers load this file too. */

import type { Integer } from '../../../lib/integer.ts'
import type { RunView } from '../views.ts'

/** The runs of one handler that failed with the same error. */
export interface FailureGroup {
  /** Identifies this group of errors. */
  readonly id: string
  /** The handler name. */
  readonly name: string
  /** The error, with a pattern as its message. */
  readonly error: {
    readonly name: string
    /** The error message with numbers and ids removed. */
    readonly message: string
    /** The code of the error, or else the first code among its causes. */
    readonly code?: string | undefined
  } & ErrorStatus
  /** The original message of the latest failure. */
  readonly message?: string | undefined
  readonly count: Integer
  /** Time of the first failure, in epoch milliseconds. */
  readonly firstAt: number
  /** Time of the latest failure, in epoch milliseconds. */
  readonly lastAt: number
  /** The IDs of a few affected tasks. */
  readonly tasks: readonly string[]
}

/** The numbers that identify the cause of an error. All other numbers are ignored in grouping. */
export interface ErrorStatus {
  /** Usually an HTTP status. */
  readonly status?: Integer | undefined
  /** The exit code in the error message. */
  readonly exitCode?: Integer | undefined
}

/** One part of the failures. The parts do not overlap, so their counts can be added. */
export interface Failures {
  readonly failures: readonly FailureGroup[]
  /** False if the scan stopped at its limit. */
  readonly isWhole: boolean
  /** If the scan stopped, the cursor that counts the remaining runs. */
  readonly after?: string | undefined
}

/** The cursor of the first part. */
export const FIRST_PART = 'start'
const SAMPLE_TASKS_PER_GROUP = 5

export class FailureGroups {
  readonly #groups = new Map<string, FailureGroup>()

  get size(): number {
    return this.#groups.size
  }

  add(added: FailureGroup): void {
    const known = this.#groups.get(added.id)
    if (known === undefined) return void this.#groups.set(added.id, added)
    const [newer, older] = added.lastAt > known.lastAt ? [added, known] : [known, added]
    this.#groups.set(added.id, {
      ...newer,
      count: newer.count + older.count,
      firstAt: Math.min(newer.firstAt, older.firstAt),
      tasks: [...new Set([...newer.tasks, ...older.tasks])].slice(0, SAMPLE_TASKS_PER_GROUP),
    })
  }

  /** Returns the groups, largest first. */
  sorted(): FailureGroup[] {
    return [...this.#groups.values()].sort((a, b) => b.count - a.count || b.lastAt - a.lastAt)
  }
}

/** Requests all parts of the failures, and adds them up. */
export async function allFailures(readPart: (after?: string) => Promise<Failures>): Promise<Failures> {
  const groups = new FailureGroups()
  for (let part = await readPart(FIRST_PART); ; part = await readPart(part.after)) {
    for (const group of part.failures) groups.add(group)
    if (part.after === undefined) return { failures: groups.sorted(), isWhole: part.isWhole }
  }
}

/** Failures are grouped by this many leading characters of their error messages. */
export const MESSAGE_LENGTH_MAX = 300

/**
 * Removes the variable parts of an error message: UUIDs, numbers and long IDs that contain digits. A handler's failures
 * are grouped by the resulting pattern.
 */
export function errorPattern(message: string): string {
  return message
    .replace(/\b[0-9a-f]{8}-(?:[0-9a-f]{4}-){3}[0-9a-f]{12}\b/gi, '…')
    .replace(/\b(?=[\w-]*\d)[\w-]{12,}\b/g, '…')
    .replace(/\d+(?:[.,:-]\d+)*/g, '…')
}

const EXIT_CODE_IN_MESSAGE = /\bexit(?:ed)?(?: with)?[ _]?(?:code|status)\W{0,3}?(-?\d{1,10})\b/i
const NAMED_STATUS =
  /\b(?:HTTP(?:\/[\d.]+| ?error)?|status(?:[ _]?code)?|response[ _]?code)\W{1,3}([1-5]\d\d)\b(?![.,:-]\d)/i
/** Without a name, a number is a status only if no lowercase word follows it, as in "returned 450 rows". */
const UNNAMED_STATUS =
  /(?:^|\b(?:[Rr]esponse|[Rr]esponded|[Rr]eturned|[Ff]ailed)(?: with| error)?\W{1,3})([45]\d\d)\b(?![.,:-]\d| [a-z])/

/** Reads the status from the error, from its causes or from its message, where many errors have their only copy. */
export function errorStatusOf({
  message,
  status,
  causes,
}: {
  message?: unknown
  status?: unknown
  causes?: unknown
}): ErrorStatus {
  const text = typeof message === 'string' ? message.slice(0, MESSAGE_LENGTH_MAX) : ''
  const exitCode = EXIT_CODE_IN_MESSAGE.exec(text)?.[1]
  // The error of an imported task can be any JSON value.
  const stored = [status, ...(Array.isArray(causes) ? causes.map(cause => cause?.status) : [])].find(
    Number.isInteger,
  )
  const rest = text.replace(EXIT_CODE_IN_MESSAGE, '')
  const found = stored ?? (NAMED_STATUS.exec(rest) ?? UNNAMED_STATUS.exec(rest))?.[1]
  return {
    ...(found !== undefined && { status: Number(found) }),
    ...(exitCode !== undefined && { exitCode: Number(exitCode) }),
  }
}

const UNKNOWN_OUTCOME_ERROR = { name: 'RunLost', message: 'the outcome of the run is unknown' }

/** Returns the parts of a run's error that decide its group, and the original message. */
export function groupedErrorOf(run: Pick<RunView, 'error'>): Pick<FailureGroup, 'error' | 'message'> {
  const stored: NonNullable<RunView['error']> = run.error ?? UNKNOWN_OUTCOME_ERROR
  const message = textOf(stored.message)
  // Some errors have their only code in a cause, such as "fetch failed".
  const causes = Array.isArray(stored.causes) ? stored.causes : []
  const code = [stored, ...causes].map(each => textOf(each?.code)).find(Boolean)
  const error = { name: textOf(stored.name), message: errorPattern(message) }
  return { error: { ...error, ...(code !== undefined && { code }), ...errorStatusOf(stored) }, message }
}

/** The error of an imported task can be any JSON value. */
function textOf(field: unknown): string {
  return typeof field === 'string' ? field.slice(0, MESSAGE_LENGTH_MAX) : ''
}

/** Returns a string that is equal for the errors of one group. */
export function errorKeyOf({ name, code, message, status, exitCode }: FailureGroup['error']): string {
  return [name, code, message, status, exitCode].join('\0')
}

/** Returns the group's latest message, followed by the code and the status if the message does not contain them. */
export function failureText({ error, message = error.message }: FailureGroup): string {
  const missing = Object.entries({ code: error.code, status: error.status })
    .filter(([, value]) => value !== undefined && !message.includes(String(value)))
    .map(entry => entry.join(' '))
  return missing.length === 0 ? message : `${message} (${missing.join(', ')})`.trimStart()
}
