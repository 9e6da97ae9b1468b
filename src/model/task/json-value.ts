/**
 * Strict JSON serialization for payloads. JSON.stringify silently drops or alters values such as functions, NaN and
 * Maps. Detecting these values gives the user an error at scheduling time instead of wrong data in the handler.
 *
 * JSON values and objects with `toJSON`, such as Dates, are accepted. Undefined properties are omitted as usual, and
 * class instances are serialized as their own fields.
 */

import { isDate } from '../../lib/is-date.ts'

/** Maximum size of a payload as UTF-8 JSON. */
export const PAYLOAD_BYTES_MAX = 256 * 1024

/** The JSON string, or the path and description of the first invalid value. A path looks like `.items[2]`, or is ''. */
type JsonText = { readonly text: string } | { readonly path: string; readonly found: string }

/** Maximum nesting depth. Deeper nesting is probably a mistake, and could overflow the stack of other parsers. */
const DEPTH_MAX = 1000

/**
 * Serializes and validates a value. Validation is skipped above `lengthMax` characters, where callers reject it anyway.
 */
export function jsonText(value: unknown, lengthMax = Number.POSITIVE_INFINITY): JsonText {
  try {
    const text = JSON.stringify(value) as string | undefined
    const isPlain = typeof value === 'string' || typeof value === 'boolean' || value === null
    if (isPlain || (text !== undefined && text.length > lengthMax)) return { text: text as string }
    const problem = findNonJsonPart(value, 0)
    if (problem !== undefined) return problem
    return text === undefined
      ? { path: '', found: 'an object whose toJSON() returns no JSON value' }
      : { text }
  } catch (cause) {
    const path = findBigIntPath(value)
    if (path !== undefined) return { path, found: 'a BigInt (convert it to a string)' }
    const why = cause instanceof Error ? String(cause.message).split('\n')[0] : 'a non-Error value was thrown'
    return { path: '', found: `an object that JSON.stringify rejects (${why})` }
  }
}

/** Matches JSON that may hide a lossy conversion: an empty object, a null, or a typed array with numeric keys. */
const POSSIBLY_LOSSY_JSON_PATTERN = /\{\}|null|\{"0":/

/**
 * Returns the first part of `value` that its serialization `text` does not represent, or undefined if nothing is lost.
 */
export function findLossyPart(value: unknown, text: string): { path: string; found: string } | undefined {
  if (!POSSIBLY_LOSSY_JSON_PATTERN.test(text)) return undefined
  try {
    return findNonJsonPart(value, 0)
  } catch {
    // Inspection can throw, for example on a proxy. Accept the value, because JSON.stringify succeeded.
    return undefined
  }
}

/** Returns the path of the first BigInt in the value. A BigInt makes JSON.stringify throw. */
function findBigIntPath(value: unknown): string | undefined {
  const paths = new Map<unknown, string>()
  let found: string | undefined
  try {
    JSON.stringify(value, function (this: unknown, key, part) {
      const holder = paths.get(this)
      const path = holder === undefined ? '' : `${holder}${Array.isArray(this) ? `[${key}]` : `.${key}`}`
      if (typeof part === 'bigint') found = path
      else paths.set(part, path)
      return part
    })
  } catch {
    return found
  }
  return undefined
}

/** Finds the first part that JSON cannot represent. The value has already been stringified, so it has no cycles. */
function findNonJsonPart(value: unknown, depth: number): { path: string; found: string } | undefined {
  switch (typeof value) {
    case 'string':
    case 'boolean':
      return undefined
    case 'number':
      return Number.isFinite(value) ? undefined : { path: '', found: String(value) }
    case 'object':
      break
    case 'undefined':
      return { path: '', found: 'undefined' }
    default:
      return { path: '', found: `a ${typeof value}` }
  }
  if (value === null) return undefined
  if (depth > DEPTH_MAX) return { path: '', found: `nested more than ${DEPTH_MAX} levels deep` }
  if (typeof (value as { toJSON?: unknown }).toJSON === 'function') return checkDate(value)
  if (Array.isArray(value)) {
    for (let i = 0; i < value.length; i++) {
      const problem = findNonJsonPart(value[i], depth + 1)
      if (problem !== undefined) return { path: `[${i}]${problem.path}`, found: problem.found }
    }
    return undefined
  }
  const prototype = Object.getPrototypeOf(value) as object | null
  if (prototype !== Object.prototype && prototype !== null) {
    // A value from another realm, such as an error from Node.js in a Jest test, fails `instanceof`.
    const foreignClass = value instanceof Object ? '' : Object.prototype.toString.call(value).slice(8, -1)
    const kind = NON_JSON_CLASSES.find(each => value instanceof each || each.name === foreignClass)
    if (kind !== undefined) return { path: '', found: `a ${kind.name}` }
    if (ArrayBuffer.isView(value)) return { path: '', found: 'binary data (encode it as base64)' }
  }
  for (const key in value) {
    const part = (value as Record<string, unknown>)[key]
    if (typeof part === 'string' || part === undefined) continue
    const problem = findNonJsonPart(part, depth + 1)
    if (problem !== undefined && Object.hasOwn(value, key))
      return { path: `.${key}${problem.path}`, found: problem.found }
  }
  return undefined
}

/** Detects an invalid Date, which JSON.stringify would turn into null. */
function checkDate(value: object): { path: string; found: string } | undefined {
  return isDate(value) && Number.isNaN(value.getTime()) ? { path: '', found: 'an invalid Date' } : undefined
}

/** Classes that JSON.stringify serializes as `{}` regardless of their contents. */
const NON_JSON_CLASSES = [
  Map,
  Set,
  WeakMap,
  WeakSet,
  Promise,
  RegExp,
  Error,
  ArrayBuffer,
  // Browsers define SharedArrayBuffer only on cross-origin isolated pages.
  ...(typeof SharedArrayBuffer === 'undefined' ? [] : [SharedArrayBuffer]),
] as const
