/**
 * Payloads as JSON. JSON.stringify silently drops or changes many values that JSON does not have (a function, NaN, a Map):
 * here the user gets an error when scheduling, instead of a surprise in the handler.
 *
 * Accepted: JSON values, and objects with `toJSON`, such as a Date. A property that is undefined is left out, as everywhere
 * in JavaScript. Class instances are written by their fields.
 */

/** Longest payload, as JSON in UTF-8. */
export const PAYLOAD_BYTES_MAX = 256 * 1024

/** JSON of `value`, or the path of the first invalid part (`.items[2]`, '' for the value itself) and a description of it. */
type JsonText = { readonly text: string } | { readonly path: string; readonly found: string }

/** A deeper value is a mistake; other parsers may run out of stack. */
const DEPTH_MAX = 1000

/** Beyond `lengthMax` characters the text is not needed, and the value is not checked. */
export function jsonText(value: unknown, lengthMax = Number.POSITIVE_INFINITY): JsonText {
  try {
    const text = JSON.stringify(value) as string | undefined
    const isPlain = typeof value === 'string' || typeof value === 'boolean' || value === null
    if (isPlain || (text !== undefined && text.length > lengthMax)) return { text: text as string }
    const wrong = wrongPart(value, 0)
    if (wrong !== undefined) return wrong
    return text === undefined
      ? { path: '', found: 'an object whose toJSON() returns no JSON value' }
      : { text }
  } catch (cause) {
    const path = bigIntIn(value)
    if (path !== undefined) return { path, found: 'a BigInt (convert it to a string)' }
    const why = cause instanceof Error ? String(cause.message).split('\n')[0] : 'a non-Error value was thrown'
    return { path: '', found: `an object that JSON.stringify rejects (${why})` }
  }
}

/** Where the text of a value can have lost something: an object without fields, a null, or bytes by their numbers. */
const LOSSY = /\{\}|null|\{"0":/

/** The first part that `text`, which JSON.stringify made of the value, does not tell; undefined: there is none. */
export function lostPart(value: unknown, text: string): { path: string; found: string } | undefined {
  if (!LOSSY.test(text)) return undefined
  try {
    return wrongPart(value, 0)
  } catch {
    // A proxy, say: that it could be written is enough.
    return undefined
  }
}

/** The path of the first BigInt, at which JSON.stringify stops. */
function bigIntIn(value: unknown): string | undefined {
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

/** The first part that JSON can't express; the value was stringified before, so it has no cycle. */
function wrongPart(value: unknown, depth: number): { path: string; found: string } | undefined {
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
  if (typeof (value as { toJSON?: unknown }).toJSON === 'function') return wrongDate(value)
  if (Array.isArray(value)) {
    for (let i = 0; i < value.length; i++) {
      const wrong = wrongPart(value[i], depth + 1)
      if (wrong !== undefined) return { path: `[${i}]${wrong.path}`, found: wrong.found }
    }
    return undefined
  }
  const prototype = Object.getPrototypeOf(value) as object | null
  if (prototype !== Object.prototype && prototype !== null) {
    const kind = KINDS_WITHOUT_JSON.find(each => value instanceof each)
    if (kind !== undefined) return { path: '', found: `a ${kind.name}` }
    if (ArrayBuffer.isView(value)) return { path: '', found: 'binary data (encode it as base64)' }
  }
  for (const key in value) {
    const part = (value as Record<string, unknown>)[key]
    if (typeof part === 'string' || part === undefined) continue
    const wrong = wrongPart(part, depth + 1)
    if (wrong !== undefined && Object.hasOwn(value, key))
      return { path: `.${key}${wrong.path}`, found: wrong.found }
  }
  return undefined
}

/** Dates are written as text, but an invalid one as null. */
function wrongDate(value: object): { path: string; found: string } | undefined {
  return value instanceof Date && Number.isNaN(value.getTime())
    ? { path: '', found: 'an invalid Date' }
    : undefined
}

/** Classes that are written as `{}`, whatever they contain. */
const KINDS_WITHOUT_JSON = [
  Map,
  Set,
  WeakMap,
  WeakSet,
  Promise,
  RegExp,
  Error,
  ArrayBuffer,
  // Browsers have it on isolated pages only.
  ...(typeof SharedArrayBuffer === 'undefined' ? [] : [SharedArrayBuffer]),
] as const
