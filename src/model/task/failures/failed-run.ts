/** Assigns a failed run to its failure group, by its handler and by the name, code, status and message pattern of its error. */

import { hashText } from '../ids/derived-ids.ts'
import type { RunView } from '../views.ts'
import { errorPattern, errorStatusOf, type FailureGroup, MESSAGE_LENGTH_MAX } from './failure-groups.ts'

const UNKNOWN_OUTCOME_ERROR: NonNullable<RunView['error']> = {
  name: 'RunLost',
  message: 'the outcome of the run is unknown',
}

/** Returns a group that contains only this run. */
export function failureGroupOf({ name, task, error, endedAt, scheduledAt }: RunView): FailureGroup {
  const stored = error ?? UNKNOWN_OUTCOME_ERROR
  const [kind, code, message] = [textOf(stored.name), textOf(stored.code), textOf(stored.message)]
  const grouped = {
    name: kind,
    message: errorPattern(message),
    ...(code !== '' && { code }),
    ...errorStatusOf(stored),
  }
  const at = endedAt ?? scheduledAt
  return {
    id: groupIdOf(name, grouped),
    name,
    error: grouped,
    count: 1,
    firstAt: at,
    lastAt: at,
    tasks: [task],
    message,
  }
}

function groupIdOf(
  handler: string,
  { name, code, message, status, exitCode }: FailureGroup['error'],
): string {
  return hashText([handler, name, code, message, status, exitCode].join('\0')).slice(0, 12)
}

/** The error of an imported task can be any JSON value. */
function textOf(field: unknown): string {
  return typeof field === 'string' ? field.slice(0, MESSAGE_LENGTH_MAX) : ''
}
