/** Collects the annotations that precede a `runs` message, such as `tenant`, and attaches them to their runs. */

import { type ByteReader, type ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import { JSON_BYTES_MAX } from '../task/definition.ts'
import { TENANT_BYTES_MAX } from '../task/policy-text.ts'
import { ITEMS_PER_MESSAGE_MAX, MESSAGE } from './frame.ts'
import type { RunMessage } from './worker-protocol.ts'

const COUNT_BYTES_MAX = 16

export class RunAnnotations {
  readonly #byHandle = new Map<
    number,
    Pick<RunMessage, 'tenant' | 'meta' | 'paidCosts' | 'earlierAttempts'>
  >()

  get size(): number {
    return this.#byHandle.size
  }

  /** Reads an annotation. Returns false for any other type. */
  read(type: number, reader: ByteReader): boolean {
    if (
      type !== MESSAGE.tenant &&
      type !== MESSAGE.meta &&
      type !== MESSAGE.paidCosts &&
      type !== MESSAGE.earlierAttempts
    )
      return false
    if (this.size > ITEMS_PER_MESSAGE_MAX)
      throw new CorruptBytes(
        `more than ${ITEMS_PER_MESSAGE_MAX} tenant or meta values arrived before their runs`,
      )
    const handle = reader.varuint()
    const known = this.#byHandle.get(handle)
    this.#byHandle.set(handle, {
      tenant: type === MESSAGE.tenant ? reader.utf8(TENANT_BYTES_MAX) : known?.tenant,
      meta: type === MESSAGE.meta ? reader.utf8(JSON_BYTES_MAX) : known?.meta,
      paidCosts: type === MESSAGE.paidCosts ? reader.utf8(JSON_BYTES_MAX) : known?.paidCosts,
      earlierAttempts:
        type === MESSAGE.earlierAttempts ? reader.utf8(COUNT_BYTES_MAX) : known?.earlierAttempts,
    })
    return true
  }

  /** Returns the run with its annotations, and forgets them. Other annotations may belong to a later `runs` message. */
  attach(message: RunMessage): RunMessage {
    const found = this.size === 0 ? undefined : this.#byHandle.get(message.handle)
    if (found === undefined) return message
    this.#byHandle.delete(message.handle)
    return { ...message, ...found }
  }

  clear(): void {
    this.#byHandle.clear()
  }
}

/** Writes an annotation, unless the run has no such value. */
export function writeAnnotation(
  out: ByteWriter,
  type: number,
  handle: number,
  text: string | undefined,
): void {
  if (text === undefined) return
  out.u8(type)
  out.varuint(handle)
  out.utf8(text)
}
