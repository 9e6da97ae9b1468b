/**
 * A layout says once how a value stands in bytes, and gives its type, its writer, its reader and its limits. It is for what is sent or
 * stored rarely: a field costs some 20 ns more than in a hand-written codec, so what comes with each task, change or frame has one of those.
 *
 * Readers check each length and count before they use it, and throw nothing but CorruptBytes. Writers trust the program: they check no limit.
 */

import { ByteReader, ByteWriter, CorruptBytes, readHex, writeHex } from './bytes.ts'

export interface Layout<T> {
  write(out: ByteWriter, value: T): void
  read(reader: ByteReader): T
}

export type ValueOf<L> = L extends Layout<infer T> ? T : never

const shared = new ByteWriter()

export function encode<T>(layout: Layout<T>, value: NoInfer<T>): Uint8Array {
  // A layout may encode a part of itself meanwhile.
  const start = shared.position
  try {
    layout.write(shared, value)
    return shared.view(start).slice()
  } finally {
    if (start === 0) shared.reset()
    else shared.truncate(start)
  }
}

/** The value has to end where the bytes end. */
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
/** Any byte but 1 is false. */
export const isOne: Layout<boolean> = mapped(u8, byte => byte === 1, Number)
/** All bytes up to the end, as a view. */
export const rest: Layout<Uint8Array> = {
  write: (out, all) => out.bytes(all),
  read: reader => reader.bytes(reader.remaining),
}

export function utf8(bytesMax: number): Layout<string> {
  return { write: (out, text) => out.utf8(text), read: reader => reader.utf8(bytesMax) }
}

/** So many bytes, as hex digits. */
export function hex<T extends string = string>(length: number): Layout<T> {
  return { write: (out, text) => writeHex(out, text, length), read: reader => readHex(reader, length) as T }
}

/** So many bytes, as a copy. */
export function bytes(length: number): Layout<Uint8Array> {
  return { write: rest.write, read: reader => new Uint8Array(reader.bytes(length)) }
}

/** Bytes behind their length, as a copy. */
export function lenBytes(max: number): Layout<Uint8Array> {
  return { write: (out, all) => out.lenBytes(all), read: reader => new Uint8Array(reader.lenBytes(max)) }
}

/** A byte: the position of the value. */
export function oneOf<const T>(values: readonly T[]): Layout<T> {
  return mapped(
    upTo(values.length - 1, u8),
    at => values[at] as T,
    value => values.indexOf(value),
  )
}

// --- Limits and other forms.

export function mapped<W, T>(layout: Layout<W>, from: (written: W) => T, to: (value: T) => W): Layout<T> {
  return { write: (out, value) => layout.write(out, to(value)), read: reader => from(layout.read(reader)) }
}

/** A value that does not fit is corrupt: `fault` says as what. */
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

/** The writer leaves out what `clip` does. */
export function clipped<T>(layout: Layout<T>, clip: (value: T) => T): Layout<T> {
  return mapped(layout, value => value, clip)
}

// --- Values of values.

/** Items behind their count. The list grows as they are read, so a false count allocates nothing. */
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

export function optional<T>(layout: Layout<T>, isThere = bool): Layout<T | undefined> {
  return {
    write(out, value) {
      isThere.write(out, value !== undefined)
      if (value !== undefined) layout.write(out, value)
    },
    read: reader => (isThere.read(reader) ? layout.read(reader) : undefined),
  }
}

/** Fields by their names, or a layout that gives some fields. */
type Part = Layout<object> | Readonly<Record<string, Layout<unknown>>>
type FieldsOf<P> = P extends Layout<infer T> ? T : { readonly [K in keyof P]: ValueOf<P[K]> }
type AllFieldsOf<P> = P extends [infer First, ...infer Rest] ? FieldsOf<First> & AllFieldsOf<Rest> : unknown
type Flat<T> = T extends unknown ? { readonly [K in keyof T]: T[K] } : never

/** An object: the fields of all parts, in the order in which they are declared. */
export function struct<P extends Part[]>(...parts: P): Layout<Flat<AllFieldsOf<P>>> {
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

/** A part of a struct without fields: bytes that are always the same. `what` names them in the error. */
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

/** A bit that is true when it is set; or a bit, with what it means when it is set and when not. */
type Bit = number | readonly [bit: number, set: unknown, clear: unknown]
type FlagsOf<B> = {
  readonly [K in keyof B]: B[K] extends readonly [number, ...infer V] ? V[number] : boolean
}

/** Fields in the bits of one byte. A byte above their sum is corrupt. */
export function flags<const B extends Readonly<Record<string, Bit>>>(bits: B): Layout<FlagsOf<B>> {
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

type CaseOf<K extends string, C, S> = { [N in keyof C]: Flat<Record<K, N> & S & FieldsOf<C[N]>> }[keyof C]

/**
 * One of several objects, whose field `key` names the case: a byte, the `head` that all cases have, the fields of the case. The byte is the
 * position of the case, unless `tags` has another for it: so a new case goes at the end.
 */
export function union<K extends string, C extends Readonly<Record<string, Part>>, S extends object = object>(
  key: K,
  cases: C,
  { head, tags }: { readonly head?: Layout<S>; readonly tags?: Readonly<Record<keyof C, number>> } = {},
): Layout<CaseOf<K, C, S>> {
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
      return value as CaseOf<K, C, S>
    },
  }
}

function isLayout(part: Part): part is Layout<object> {
  return typeof part.read === 'function'
}

function fieldOf(value: unknown, name: string): unknown {
  return (value as Record<string, unknown>)[name]
}
