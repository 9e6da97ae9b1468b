/** A minimal Protocol Buffers codec for etcd calls. It supports integers, bytes and nested messages. */

/** A field number and its value. An array value is a nested message. */
export type Field = readonly [number: number, value: number | string | Uint8Array | readonly Field[]]

const VARINT = 0
const FIXED_64 = 1
const LENGTH_DELIMITED = 2
const FIXED_32 = 5

/** Encodes a message, reserving `before` bytes at the start of the buffer. */
export function encode(fields: readonly Field[], before = 0): Buffer {
  const out = Buffer.alloc(before + sizeOf(fields))
  let at = before
  const varint = (value: number): void => {
    let rest = value
    for (; rest >= 128; rest = Math.floor(rest / 128)) out[at++] = (rest % 128) | 128
    out[at++] = rest
  }
  const write = (all: readonly Field[]): void => {
    for (const [number, value] of all) {
      varint(number * 8 + (typeof value === 'number' ? VARINT : LENGTH_DELIMITED))
      varint(typeof value === 'number' ? value : lengthOf(value))
      if (typeof value === 'string') at += out.write(value, at)
      else if (value instanceof Uint8Array) {
        out.set(value, at)
        at += value.length
      } else if (typeof value === 'object') write(value)
    }
  }
  write(fields)
  return out
}

function sizeOf(fields: readonly Field[]): number {
  let size = 0
  for (const [number, value] of fields) {
    size += varintSize(number * 8)
    if (typeof value === 'number') size += varintSize(value)
    else {
      const length = lengthOf(value)
      size += varintSize(length) + length
    }
  }
  return size
}

function lengthOf(value: string | Uint8Array | readonly Field[]): number {
  if (typeof value === 'string') return Buffer.byteLength(value)
  return value instanceof Uint8Array ? value.length : sizeOf(value)
}

function varintSize(value: number): number {
  let size = 1
  for (let rest = value; rest >= 128; rest = Math.floor(rest / 128)) size++
  return size
}

const EMPTY_BYTES = new Uint8Array(0)

/** A decoded message. Missing fields read as zero or empty. */
export class Message {
  readonly #fields: Array<readonly [number, number | Uint8Array]> = []

  /** Throws a RangeError if the message is malformed. Accessors return views into `bytes`, not copies. */
  constructor(bytes: Uint8Array) {
    let at = 0
    const varint = (): number => {
      for (let value = 0, unit = 1; at < bytes.length; unit *= 128) {
        const byte = bytes[at++] as number
        value += (byte & 127) * unit
        if (byte < 128) return value
      }
      throw new RangeError('the protobuf message is truncated in the middle of a number')
    }
    const take = (length: number): Uint8Array => {
      if (length > bytes.length - at)
        throw new RangeError('the protobuf message is truncated in the middle of a field')
      at += length
      return bytes.subarray(at - length, at)
    }
    while (at < bytes.length) {
      const tag = varint()
      const [number, type] = [Math.floor(tag / 8), tag % 8]
      if (type === VARINT) this.#fields.push([number, varint()])
      else if (type === LENGTH_DELIMITED) this.#fields.push([number, take(varint())])
      else if (type === FIXED_64 || type === FIXED_32) take(type === FIXED_64 ? 8 : 4)
      else throw new RangeError(`the protobuf message has a field of the unsupported wire type ${type}`)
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
