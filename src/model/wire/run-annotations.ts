/** Collects the annotations that precede a `runs` message, such as `tenant`, and attaches them to their runs. */

import { type ByteReader, type ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import { JSON_BYTES_MAX } from '../task/definition.ts'
import { TENANT_BYTES_MAX } from '../task/policy/policy-text.ts'
import { ITEMS_PER_MESSAGE_MAX, MESSAGE } from './frame.ts'
import type { RunMessage } from './worker-protocol.ts'

const NUMBER_BYTES_MAX = 32

type Annotations = Pick<RunMessage, 'tenant' | 'meta' | 'paidCosts' | 'earlierAttempts' | 'startBy'>

const FIELD_BY_TYPE: ReadonlyMap<number, readonly [field: keyof Annotations, bytesMax: number]> = new Map([
  [MESSAGE.tenant, ['tenant', TENANT_BYTES_MAX]],
  [MESSAGE.meta, ['meta', JSON_BYTES_MAX]],
  [MESSAGE.paidCosts, ['paidCosts', JSON_BYTES_MAX]],
  [MESSAGE.earlierAttempts, ['earlierAttempts', NUMBER_BYTES_MAX]],
  [MESSAGE.startBy, ['startBy', NUMBER_BYTES_MAX]],
])

export class RunAnnotations {
  readonly #byHandle = new Map<number, Annotations>()

  get size(): number {
    return this.#byHandle.size
  }

  /** Reads an annotation. Returns false for any other type. */
  read(type: number, reader: ByteReader): boolean {
    const [field, bytesMax = 0] = FIELD_BY_TYPE.get(type) ?? []
    if (field === undefined) return false
    if (this.size > ITEMS_PER_MESSAGE_MAX)
      throw new CorruptBytes(
        `more than ${ITEMS_PER_MESSAGE_MAX} tenant or meta values arrived before their runs`,
      )
    const handle = reader.varuint()
    this.#byHandle.set(handle, { ...this.#byHandle.get(handle), [field]: reader.utf8(bytesMax) })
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
