/** Assigns a failed run to its failure group, by its handler and by the name, code and message pattern of its error. */

import { hashText } from './derived-ids.ts'
import { errorPattern, type FailureGroup, MESSAGE_LENGTH_MAX } from './failure-groups.ts'
import type { RunView } from './views.ts'

const UNKNOWN_OUTCOME_ERROR: NonNullable<RunView['error']> = {
  name: 'RunLost',
  message: 'the outcome of the run is unknown',
}

/** A run with an unknown outcome also counts as failed. */
export function isFailed({ state }: Pick<RunView, 'state'>): boolean {
  return state === 'failed' || state === 'unknown'
}

/** Returns a group that contains only this run. */
export function failureGroupOf({ name, task, error, endedAt, scheduledAt }: RunView): FailureGroup {
  const stored = error ?? UNKNOWN_OUTCOME_ERROR
  const [kind, code, message] = [textOf(stored.name), textOf(stored.code), textOf(stored.message)]
  const pattern = errorPattern(message)
  const at = endedAt ?? scheduledAt
  return {
    id: hashText([name, kind, code, pattern].join('\0')).slice(0, 12),
    name,
    error: { name: kind, message: pattern, ...(code !== '' && { code }) },
    count: 1,
    firstAt: at,
    lastAt: at,
    tasks: [task],
    message,
  }
}

/** The error of an imported task can be any JSON value. */
function textOf(field: unknown): string {
  return typeof field === 'string' ? field.slice(0, MESSAGE_LENGTH_MAX) : ''
}
