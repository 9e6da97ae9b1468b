/**
 * Declarative binary codecs. One layout defines a value's type, writer, reader and limits. A field costs about 20 ns
 * more than in a hand-written codec, so data that accompanies every task, change or frame uses hand-written codecs.
 *
 * Readers validate every length and count, and throw only CorruptBytes. Writers do not check limits.
 */

import { ByteReader, ByteWriter, CorruptBytes, readHex, writeHex } from './bytes.ts'

export interface Layout<T> {
  write(out: ByteWriter, value: T): void
  read(reader: ByteReader): T
}

export type ValueOf<L> = L extends Layout<infer T> ? T : never

const sharedWriter = new ByteWriter()

export function encode<T>(layout: Layout<T>, value: NoInfer<T>): Uint8Array {
  // Calls can be nested, because a layout may call `encode` for one of its parts.
  const start = sharedWriter.position
  try {
    layout.write(sharedWriter, value)
    return sharedWriter.view(start).slice()
  } finally {
    if (start === 0) sharedWriter.reset()
    else sharedWriter.truncate(start)
  }
}

/** Decodes one value. Throws CorruptBytes if any bytes remain after it. */
export function decode<T>(layout: Layout<T>, from: Uint8Array | ByteReader): T {
  const reader = from instanceof ByteReader ? from : new ByteReader(from)
  const value = layout.read(reader)
  if (reader.remaining > 0) throw new CorruptBytes(`${reader.remaining} unexpected trailing bytes`)
  return value
}

// --- Single values.

export const u8: Layout<number> = { write: (out, n) => out.u8(n), read: reader => reader.u8() }
export const u32le: Layout<number> = { write: (out, n) => out.u32le(n), read: reader => reader.u32le() }
export const f64: Layout<number> = { write: (out, n) => out.f64(n), read: reader => reader.f64() }
export const varuint: Layout<number> = { write: (out, n) => out.varuint(n), read: reader => reader.varuint() }
export const ascii: Layout<string> = { write: (out, text) => out.ascii(text), read: reader => reader.ascii() }
export const bool: Layout<boolean> = oneOf([false, true])
/** A boolean that reads any byte other than 1 as false. */
export const lenientBool: Layout<boolean> = mapped(u8, byte => byte === 1, Number)
/** All bytes up to the end, as a view. */
export const rest: Layout<Uint8Array> = {
  write: (out, all) => out.bytes(all),
  read: reader => reader.bytes(reader.remaining),
}

export function utf8(bytesMax: number): Layout<string> {
  return { write: (out, text) => out.utf8(text), read: reader => reader.utf8(bytesMax) }
}

/** A fixed number of bytes, represented as a hex string. */
export function hex<T extends string = string>(length: number): Layout<T> {
  return { write: (out, text) => writeHex(out, text, length), read: reader => readHex(reader, length) as T }
}

/** A fixed number of bytes. Reading copies them. */
export function bytes(length: number): Layout<Uint8Array> {
  return { write: rest.write, read: reader => new Uint8Array(reader.bytes(length)) }
}

/** Length-prefixed bytes. Reading copies them. */
export function lenBytes(max: number): Layout<Uint8Array> {
  return { write: (out, all) => out.lenBytes(all), read: reader => new Uint8Array(reader.lenBytes(max)) }
}

/** An enum, encoded as a one-byte index into `values`. */
export function oneOf<const T>(values: readonly T[]): Layout<T> {
  return mapped(
    upTo(values.length - 1, u8),
    at => values[at] as T,
    value => values.indexOf(value),
  )
}

// --- Validation and conversion.

export function mapped<W, T>(layout: Layout<W>, from: (written: W) => T, to: (value: T) => W): Layout<T> {
  return { write: (out, value) => layout.write(out, to(value)), read: reader => from(layout.read(reader)) }
}

/** Adds validation on read. If `fits` returns false, throws CorruptBytes with `fault` as the message. */
export function checked<T>(
  layout: Layout<T>,
  fits: (value: T) => boolean,
  fault: string | ((value: T) => string),
): Layout<T> {
  const read = (reader: ByteReader): T => {
    const value = layout.read(reader)
    if (!fits(value)) throw new CorruptBytes(typeof fault === 'string' ? fault : fault(value))
    return value
  }
  return { write: layout.write, read }
}

export function upTo(max: number, number = varuint, what = 'a number'): Layout<number> {
  return checked(
    number,
    n => n <= max,
    n => `${what} of ${n} exceeds the limit of ${max}`,
  )
}

/** Applies `clip` to the value before writing it. */
export function clipped<T>(layout: Layout<T>, clip: (value: T) => T): Layout<T> {
  return mapped(layout, value => value, clip)
}

// --- Composite values.

/** A count-prefixed list. The array grows as items are read, so a corrupt count cannot cause a large allocation. */
export function list<T>(item: Layout<T>, max: number, count = varuint): Layout<readonly T[]> {
  const length = upTo(max, count, 'a list')
  return {
    write(out, items) {
      length.write(out, items.length)
      for (const each of items) item.write(out, each)
    },
    read(reader) {
      const items: T[] = []
      for (let left = length.read(reader); left > 0; left--) items.push(item.read(reader))
      return items
    },
  }
}

export function optional<T>(layout: Layout<T>, isPresent = bool): Layout<T | undefined> {
  return {
    write(out, value) {
      isPresent.write(out, value !== undefined)
      if (value !== undefined) layout.write(out, value)
    },
    read: reader => (isPresent.read(reader) ? layout.read(reader) : undefined),
  }
}

/** An optional last field that takes no bytes if it is absent. Data from before the field was added stays readable. */
export function trailing<T>(layout: Layout<T>): Layout<T | undefined> {
  return {
    write(out, value) {
      if (value !== undefined) layout.write(out, value)
    },
    read: reader => (reader.remaining > 0 ? layout.read(reader) : undefined),
  }
}

/** Part of a struct: either named field layouts, or an object layout whose fields are merged in. */
type StructPart = Layout<object> | Readonly<Record<string, Layout<unknown>>>
type FieldsOf<P> = P extends Layout<infer T> ? T : { readonly [K in keyof P]: ValueOf<P[K]> }
type AllFieldsOf<P> = P extends [infer First, ...infer Rest] ? FieldsOf<First> & AllFieldsOf<Rest> : unknown
type Flat<T> = T extends unknown ? { readonly [K in keyof T]: T[K] } : never

/** An object: the fields of all parts, in the order in which they are declared. */
export function struct<P extends StructPart[]>(...parts: P): Layout<Flat<AllFieldsOf<P>>> {
  const fields = parts.flatMap(
    (part): Array<[name: string | undefined, layout: Layout<unknown>]> =>
      isLayout(part) ? [[undefined, part]] : Object.entries(part),
  )
  return {
    write(out, value) {
      for (const [name, layout] of fields)
        layout.write(out, name === undefined ? value : fieldOf(value, name))
    },
    read(reader) {
      const value: Record<string, unknown> = {}
      for (const [name, layout] of fields) {
        if (name === undefined) Object.assign(value, layout.read(reader))
        else value[name] = layout.read(reader)
      }
      return value as Flat<AllFieldsOf<P>>
    },
  }
}

/** Fixed bytes within a struct, such as a version number. `what` names them in the error for a mismatch. */
export function constant(what: string, ...expected: number[]): Layout<object> {
  return {
    write: out => out.bytes(Uint8Array.from(expected)),
    read(reader) {
      const found = reader.bytes(expected.length)
      if (expected.every((byte, at) => byte === found[at])) return {}
      throw new CorruptBytes(`${what} ${found.join()}, expected ${expected.join()}`)
    },
  }
}

/** A bit mask for a boolean field, or a mask with the field's values for a set and a clear bit. */
type FlagBitSpec = number | readonly [bit: number, set: unknown, clear: unknown]
type FlagsOf<B> = {
  readonly [K in keyof B]: B[K] extends readonly [number, ...infer V] ? V[number] : boolean
}

/** Packs fields into the bits of one byte. A byte greater than the sum of the masks is corrupt. */
export function flags<const B extends Readonly<Record<string, FlagBitSpec>>>(bits: B): Layout<FlagsOf<B>> {
  const all = Object.entries(bits).map(([name, each]) => {
    const [bit, set, clear] = typeof each === 'number' ? [each, true, false] : each
    return { name, bit, set, clear }
  })
  const max = all.reduce((sum, { bit }) => sum + bit, 0)
  const from = (byte: number): FlagsOf<B> => {
    const value: Record<string, unknown> = {}
    for (const { name, bit, set, clear } of all) value[name] = (byte & bit) === 0 ? clear : set
    return value as FlagsOf<B>
  }
  return mapped(upTo(max, u8), from, value =>
    all.reduce((byte, { name, bit, set }) => (fieldOf(value, name) === set ? byte | bit : byte), 0),
  )
}

type UnionValueOf<K extends string, C, S> = {
  [N in keyof C]: Flat<Record<K, N> & S & FieldsOf<C[N]>>
}[keyof C]

/**
 * A union discriminated by the field `key`. It is encoded as a tag byte, the common `head` fields, and the fields of
 * the case. The tag is the case's position unless `tags` overrides it, so add new cases at the end.
 */
export function union<
  K extends string,
  C extends Readonly<Record<string, StructPart>>,
  S extends object = object,
>(
  key: K,
  cases: C,
  { head, tags }: { readonly head?: Layout<S>; readonly tags?: Readonly<Record<keyof C, number>> } = {},
): Layout<UnionValueOf<K, C, S>> {
  const all = Object.entries(cases).map(([name, part], at) => {
    const layout = head !== undefined ? struct(head, part) : isLayout(part) ? part : struct(part)
    return { name, tag: tags?.[name] ?? at, layout: layout as Layout<Record<string, unknown>> }
  })
  const byName = new Map<unknown, (typeof all)[number]>(all.map(each => [each.name, each]))
  const byTag = new Map(all.map(each => [each.tag, each]))
  return {
    write(out, value) {
      const { tag, layout } = byName.get(fieldOf(value, key)) as (typeof all)[number]
      out.u8(tag)
      layout.write(out, value as Record<string, unknown>)
    },
    read(reader) {
      const tag = reader.u8()
      const found = byTag.get(tag)
      if (found === undefined) throw new CorruptBytes(`an unknown ${key}: ${tag}`)
      const value = found.layout.read(reader)
      value[key] = found.name
      return value as UnionValueOf<K, C, S>
    },
  }
}

function isLayout(part: StructPart): part is Layout<object> {
  return typeof part.read === 'function'
}

function fieldOf(value: unknown, name: string): unknown {
  return (value as Record<string, unknown>)[name]
}
