/**
 * A task's `meta` is a small map of strings that describes the context in which the task was scheduled. It is stored as
 * JSON inside the policy text (policy-text.ts).
 */

import { CarillonError } from '../../../errors.ts'
import { invalid } from '../options/invalid-input.ts'

/** The context that is stored with a task, such as `{ requestId: 'r-17' }`. */
export type Meta = Readonly<Record<string, string>>
/** The context to store with a task. Keys whose value is `undefined` are omitted. */
export type MetaOptions = Readonly<Record<string, string | undefined>>

/** Maximum size of the meta as UTF-8 JSON. */
const META_BYTES_MAX = 2048
/** Meta shares 8 KiB with the policy. The remainder is reserved for the trace context and the fields of a backfill. */
const POLICY_AND_META_BYTES_MAX = 7500
/**
 * The key under which an outbox relay identifies a call. It is not stored as meta.
 */
export const OUTBOX_CALL_META_KEY = 'carillon.outboxCall'
export const META_FORMAT_HINT = "an object of strings, like { requestId: 'r-17' }"

/**
 * Merges a task's own meta over the inherited meta. Returns the JSON, or undefined if no key remains. Throws INVALID.
 */
export function serializeMeta(
  inherited: MetaOptions | undefined,
  own: MetaOptions | undefined,
  policyText: string,
  field: string,
): string | undefined {
  for (const part of [inherited, own])
    if (part !== undefined && Object.prototype.toString.call(part) !== '[object Object]')
      throw invalid(field, part, META_FORMAT_HINT)
  const meta = { ...inherited, ...own }
  for (const [key, value] of Object.entries(meta))
    if (value !== undefined && typeof value !== 'string')
      throw invalid(`${field}.${key.slice(0, 100)}`, value, 'a string. Convert the value with String()')
  const text = JSON.stringify(meta)
  if (text === '{}') return undefined
  if (text.length + policyText.length <= META_BYTES_MAX / 3) return text
  const encoder = new TextEncoder()
  const bytes = encoder.encode(text).length
  const max = Math.min(META_BYTES_MAX, POLICY_AND_META_BYTES_MAX - encoder.encode(policyText).length)
  if (bytes <= max) return text
  const limit =
    max === META_BYTES_MAX ? `the maximum is ${max}` : `the tags leave room for only ${Math.max(0, max)}`
  throw new CarillonError(
    'INVALID',
    `${field} is ${bytes} bytes as JSON, but ${limit}. Move large values to the payload.`,
    { field },
  )
}

/** Returns one digit for each key of the merged meta: 1 if the key came from the caller's context, and otherwise 0. */
export function ambientMaskOf(meta: string | undefined, own: MetaOptions = {}): string | undefined {
  const digits = Object.keys(parseMeta(meta)).map(key => (Object.hasOwn(own, key) ? 0 : 1))
  return digits.includes(1) ? digits.join('') : undefined
}

interface StoredMeta {
  readonly meta?: string | undefined
  readonly ambientMask?: string | undefined
}

/** Compares the keys that either task sets explicitly. Keys from the caller's context differ with every request. */
export function isSameExplicitMeta(a: StoredMeta, b: StoredMeta): boolean {
  if (a.meta === b.meta) return true
  const explicitKeys = [a, b].flatMap(({ meta, ambientMask }) =>
    Object.keys(parseMeta(meta)).filter((_, i) => ambientMask?.[i] !== '1'),
  )
  const [before, after] = [parseMeta(a.meta), parseMeta(b.meta)]
  return explicitKeys.every(key => before[key] === after[key])
}

const NO_META: Meta = Object.freeze({})
/** The most recently parsed meta, because a handler usually reads several keys in a row. */
let last = { text: '{}', meta: NO_META }

export function parseMeta(text: string | undefined): Meta {
  if (text === undefined) return NO_META
  if (text !== last.text) last = { text, meta: Object.freeze(JSON.parse(text)) }
  return last.meta
}

/** Returns the `meta` field to spread into a view or an event, or undefined if the task has no meta. */
export function metaField(text: string | undefined): { readonly meta: Meta } | undefined {
  return text === undefined ? undefined : { meta: parseMeta(text) }
}
