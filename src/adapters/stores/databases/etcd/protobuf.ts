/** Builds and reads etcd's Protocol Buffers messages by field number. */

import { BinaryReader, BinaryWriter, WireType } from '@bufbuild/protobuf/wire'

/** A field number and its value. An array value is a nested message. */
export type Field = readonly [number: number, value: number | string | Uint8Array | readonly Field[]]

/** Encodes a message, reserving `before` bytes at the start of the buffer. */
export function encode(fields: readonly Field[], before = 0): Buffer {
  const bytes = write(new BinaryWriter().raw(new Uint8Array(before)), fields).finish()
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
}

function write(writer: BinaryWriter, fields: readonly Field[]): BinaryWriter {
  for (const [number, value] of fields) {
    writer.tag(number, typeof value === 'number' ? WireType.Varint : WireType.LengthDelimited)
    if (typeof value === 'number') writer.uint64(value)
    else if (typeof value === 'string') writer.string(value)
    else if (value instanceof Uint8Array) writer.bytes(value)
    else write(writer.fork(), value).join()
  }
  return writer
}

const EMPTY_BYTES = new Uint8Array(0)

/** A decoded message. Missing fields read as zero or empty. */
export class Message {
  readonly #fields: Array<readonly [number, number | Uint8Array]> = []

  /** Throws if the message is malformed. Accessors return views into `bytes`, not copies. */
  constructor(bytes: Uint8Array) {
    const reader = new BinaryReader(bytes)
    while (reader.pos < reader.len) {
      const [number, type] = reader.tag()
      if (type === WireType.Varint) this.#fields.push([number, Number(reader.uint64())])
      else if (type === WireType.LengthDelimited) this.#fields.push([number, reader.bytes()])
      else reader.skip(type, number)
    }
  }

  number(field: number): number {
    const value = this.#lastValueOf(field)
    return typeof value === 'number' ? value : 0
  }

  bytes(field: number): Uint8Array {
    const value = this.#lastValueOf(field)
    return typeof value === 'object' ? value : EMPTY_BYTES
  }

  message(field: number): Message {
    return new Message(this.bytes(field))
  }

  /** Returns all messages in a repeated field. */
  messages(field: number): Message[] {
    return this.#fields.flatMap(([number, value]) =>
      number === field && typeof value === 'object' ? [new Message(value)] : [],
    )
  }

  #lastValueOf(field: number): number | Uint8Array | undefined {
    return this.#fields.findLast(([number]) => number === field)?.[1]
  }
}
