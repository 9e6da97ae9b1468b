/**
 * Copies the properties of a thrown value as JSON. The errors of HTTP clients refer to their request, which has cycles,
 * sockets and credentials. The copy omits those parts and retains the rest.
 */

import { isObject } from '../../lib/json.ts'

/** Handlers test these properties, which are often getters or not enumerable. */
const STATUS_PROPERTIES = ['code', 'status', 'statusCode', 'statusText', 'response']
/** A response can be a stream, whose other properties are internal. */
const STREAM_PROPERTIES = ['statusCode', 'statusMessage', 'headers', 'body']
const HEADERS_PROPERTY = /headers$|^_header$|^headersList$/i
const REQUEST_PROPERTY = /^_?(?:req|request|config|options)$/
const CREDENTIAL_HEADER = /auth(?!enticate)|cookie|api-?key|secret|token$/i
const DEPTH_MAX = 32
/** Bounds the work for each property of the error. */
const VALUES_MAX = 10_000

/** Also recognizes errors from another realm, such as the errors of Node.js in a Jest test. */
export function isError(value: unknown): value is Error {
  return value instanceof Error || Object.prototype.toString.call(value) === '[object Error]'
}

/** Returns undefined if the value has no such property, or if its getter throws. */
export function propertyOf(value: unknown, name: string): unknown {
  try {
    return Object(value)[name]
  } catch {
    return undefined
  }
}

/** Copies an error's properties. The error's own `toJSON` is ignored, because it often omits the response. */
export function copyProperties(error: object): Record<string, unknown> {
  return new JsonCopier().properties(error, '')
}

export function copyValue(value: unknown): unknown {
  return new JsonCopier().copy(value, '')
}

class JsonCopier {
  readonly #ancestors = new Set<object>()
  #count = 0

  /** `name` is the property that holds the value. */
  copy(value: unknown, name: string): unknown {
    if (++this.#count > VALUES_MAX || typeof value === 'function' || typeof value === 'symbol')
      return undefined
    if (typeof value !== 'object' || value === null) return typeof value === 'bigint' ? String(value) : value
    if (this.#ancestors.has(value) || this.#ancestors.size >= DEPTH_MAX) return undefined
    if (ArrayBuffer.isView(value) && value.byteLength > VALUES_MAX) return undefined
    this.#ancestors.add(value)
    try {
      const json: unknown = 'toJSON' in value && typeof value.toJSON === 'function' ? value.toJSON() : value
      if (!Array.isArray(json)) return isObject(json) ? this.properties(json, name) : this.copy(json, name)
      const items = json.slice(0, VALUES_MAX).map(item => this.copy(item, name))
      return this.#count > VALUES_MAX ? undefined : items
    } catch {
      return undefined
    } finally {
      this.#ancestors.delete(value)
    }
  }

  properties(value: object, name: string): Record<string, unknown> {
    this.#ancestors.add(value)
    // The HTTP client also runs in browsers, so this module cannot import EventEmitter.
    const own = typeof propertyOf(value, 'emit') === 'function' ? STREAM_PROPERTIES : Object.keys(value)
    const entries = [...new Set([...own, ...STATUS_PROPERTIES])].map(key => {
      if (this.#ancestors.size === 1) this.#count = 0
      const property = propertyOf(value, key)
      if (REQUEST_PROPERTY.test(name) && /^(?:header|auth|proxy|password)$/.test(key)) return [key, undefined]
      // A status is copied even after a large body has used up the budget.
      if (typeof property === 'number' && STATUS_PROPERTIES.includes(key)) return [key, property]
      if (!HEADERS_PROPERTY.test(key)) return [key, this.copy(property, key)]
      // Many SDKs put the response's headers on the error itself.
      const isOfResponse =
        key === 'responseHeaders' || (key === 'headers' && /^(?:res|response|)$/.test(name))
      return [key, isOfResponse ? responseHeaders(property) : undefined]
    })
    this.#ancestors.delete(value)
    return Object.fromEntries(entries.filter(([, copy]) => copy !== undefined))
  }
}

function responseHeaders(headers: unknown): Record<string, unknown> | undefined {
  if (!isObject(headers)) return undefined
  const entries =
    Symbol.iterator in headers ? [...(headers as Iterable<[string, unknown]>)] : Object.entries(headers)
  const isPlain = (value: unknown): boolean => typeof value === 'string' || typeof value === 'number'
  return Object.fromEntries(
    entries.filter(([name, value]) => !CREDENTIAL_HEADER.test(name) && [value].flat().every(isPlain)),
  )
}

/** Removes the largest properties of a JSON value until it has at most `room` characters. An array is never shortened. */
export function shrinkJson(value: unknown, room: number): unknown {
  if (jsonLength(value) <= room) return value
  if (!isObject(value) || room < 2) return undefined
  const sized = Object.entries(value).map(([key, each]) => ({ key, each, length: jsonLength(each) }))
  const entries: Array<[string, unknown]> = []
  let left = room - 2
  for (const { key, each } of sized.sort((a, b) => a.length - b.length)) {
    const keyLength = jsonLength(key) + 2
    const shrunk = shrinkJson(each, left - keyLength)
    if (shrunk === undefined) continue
    entries.push([key, shrunk])
    left -= keyLength + jsonLength(shrunk)
  }
  return Object.fromEntries(entries)
}

function jsonLength(value: unknown): number {
  return JSON.stringify(value)?.length ?? 0
}
