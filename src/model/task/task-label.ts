/** What people call a task: the id that they gave it, its command, or its handler. Ids that a program made say nothing to them. */

import { rangePartOf } from '../../lib/id-generator.ts'

const COMMAND_MAX = 120
/** Ids that are made of hashes: of a line of a crontab, of an idempotency key, or of a request. */
const HASHED = /^(?:crontab:|reboot:|(?:key|req)-[0-9a-f]{40}$)/

/** '' for a payload without one. */
export function commandOf(payload: unknown): string {
  const { command } = (payload ?? {}) as { command?: unknown }
  return typeof command === 'string' ? command : ''
}

export function isNamed(id: string): boolean {
  return !HASHED.test(id) && rangePartOf(id) === 0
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
  if (isNamed(id)) return id
  const command = commandOf(payload)
  if (command === '') return name
  return command.length > COMMAND_MAX ? `${command.slice(0, COMMAND_MAX - 1)}…` : command
}

/** The payload of a definition; undefined for one that is not kept. */
export function parsedPayload(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(Buffer.from(bytes).toString())
  } catch {
    return undefined
  }
}
