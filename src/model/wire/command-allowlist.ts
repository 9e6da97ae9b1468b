/**
 * The shell commands that a worker allows, as announced in its hello message. Hellos are frequent and commands can be long, so
 * an allowlist is a string of hashes: `HASH` for a whole command, and `LENGTH:HASH` for a prefix. The list only guides dispatching.
 * The worker still checks each command.
 */

import { hash64Hex } from '../../lib/hash.ts'
import { isFanOutQueue } from '../task/hosts/fan-out.ts'
import { handlerOf } from '../task/policy/policy-text.ts'

export const COMMAND_HANDLER = 'command'
/** Larger allowlists are not announced, so their workers receive every command. */
const ANNOUNCED_CHARS_MAX = 256 * 1024

/** Encoded allowlists by queue name. A queue with a label defaults to the list of the plain queue. */
export type AnnouncedAllowlists = Readonly<Record<string, string>>

/** True if the queue's runs execute shell commands. */
export function isCommandQueue(queue: string): boolean {
  return handlerOf(queue) === COMMAND_HANDLER && !isFanOutQueue(queue)
}

export function encodeAllowlist(allowed: readonly string[]): string {
  const entries = allowed.map(each =>
    each.endsWith('*') ? `${each.length - 1}:${hash64Hex(each.slice(0, -1))}` : hash64Hex(each),
  )
  return [...new Set(entries)].join(' ')
}

/** Combines the encoded lists of each queue's workers. An undefined list allows every command. */
export function announceAllowlists(
  byQueue: ReadonlyMap<string, ReadonlyArray<string | undefined>>,
): AnnouncedAllowlists | undefined {
  const unionOf = (lists: ReadonlyArray<string | undefined> = [undefined]): string =>
    lists.includes(undefined) ? encodeAllowlist(['*']) : [...new Set(lists)].join(' ')
  const plain = unionOf(byQueue.get(COMMAND_HANDLER))
  const announced: Record<string, string> = { [COMMAND_HANDLER]: plain }
  for (const [queue, lists] of byQueue) if (unionOf(lists) !== plain) announced[queue] = unionOf(lists)
  const chars = Object.values(announced).reduce((sum, { length }) => sum + length, 0)
  return chars > ANNOUNCED_CHARS_MAX ? undefined : announced
}

export function areAllowlists(value: unknown): value is AnnouncedAllowlists {
  return (
    typeof value === 'object' &&
    value !== null &&
    Object.values(value).every(each => typeof each === 'string')
  )
}

export class CommandAllowlist {
  readonly encoded: string
  readonly #entries: ReadonlySet<string>
  readonly #prefixLengths: readonly number[]

  constructor(encoded: string) {
    const entries = encoded.split(' ')
    this.encoded = encoded
    this.#entries = new Set(entries)
    this.#prefixLengths = [
      ...new Set(entries.filter(each => each.includes(':')).map(each => Number.parseInt(each, 10))),
    ]
  }

  allows(command: string): boolean {
    return (
      this.#entries.has(hash64Hex(command)) ||
      this.#prefixLengths.some(length =>
        this.#entries.has(`${length}:${hash64Hex(command.slice(0, length))}`),
      )
    )
  }
}
