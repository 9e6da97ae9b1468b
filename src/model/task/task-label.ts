/**
 * Chooses a display name for a task: its user-supplied id, its shell command or its handler name. Generated ids are not
 * used, because they mean nothing to a reader.
 */

import { hashedSuffixStart } from '../../lib/id-generator.ts'

const COMMAND_LENGTH_MAX = 120
/** Matches ids that are hashes of a crontab line, an idempotency key or a request. */
const HASHED_ID = /^(?:crontab:|reboot:|(?:key|req)-[0-9a-f]{40}$)/

/** Returns the shell command in a payload, or '' if there is none. */
export function commandOf(payload: unknown): string {
  const { command } = (payload ?? {}) as { command?: unknown }
  return typeof command === 'string' ? command : ''
}

export function isUserSuppliedId(id: string): boolean {
  return !HASHED_ID.test(id) && hashedSuffixStart(id) === 0
}

export function taskLabel({
  id,
  name,
  payload,
}: {
  readonly id: string
  readonly name: string
  readonly payload: unknown
}): string {
  if (isUserSuppliedId(id)) return id
  const command = commandOf(payload)
  if (command === '') return name
  return command.length > COMMAND_LENGTH_MAX ? `${command.slice(0, COMMAND_LENGTH_MAX - 1)}…` : command
}

/** Parses a definition's payload. Returns undefined if the payload is absent or was not retained. */
export function parsedPayload(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(Buffer.from(bytes).toString())
  } catch {
    return undefined
  }
}
