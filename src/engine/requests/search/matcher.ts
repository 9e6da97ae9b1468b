/** Tests tasks and runs against a content filter. Values are walked without recursion, because users control their depth. */

import { checkContentFilter } from '../../../model/task/options/content-filter.ts'
import type { ContentFilter } from '../../../model/task/search.ts'
import type { RunView } from '../../../model/task/views.ts'

export interface Contents extends Pick<RunView, 'task' | 'meta' | 'result' | 'error'> {
  readonly payload?: unknown
  readonly key?: string | undefined
}

/** Bounds the comparisons per stored byte. */
const NEEDLE_LENGTH_MAX = 32
const LOWER_CASE_BIT = 0x20

export class ContentMatcher {
  readonly #conditions: ReadonlyArray<{ readonly path: readonly string[]; readonly value: string }>
  readonly #text: string | undefined
  /** The longest part of the wanted values that JSON never escapes. */
  readonly #needle: Uint8Array
  /** True if the needle ends a value inside JSON, so that `cust-5` can skip `cust-50`. */
  readonly #endsValue: boolean
  /** How far the needle can advance, by the byte under its last position (Boyer-Moore-Horspool). */
  readonly #shifts: Uint8Array
  /** Finds the needle in text. The dot is the only special character that a needle can contain. */
  readonly #needlePattern: RegExp

  /** Throws INVALID. */
  constructor(filter: ContentFilter) {
    checkContentFilter(filter)
    const { where = {}, text } = filter
    this.#conditions = Object.entries(where).map(([field, value]) => ({
      // Meta is flat, so its keys can contain dots.
      path: field.startsWith('meta.') ? ['meta', field.slice('meta.'.length)] : field.split('.'),
      value: String(value),
    }))
    this.#text = text === undefined ? undefined : foldCase(text)
    const [longest = ''] = [text ?? '', ...this.#conditions.map(({ value }) => value)]
      .flatMap(value => value.split(/[^\w .:@-]/))
      .sort((a, b) => b.length - a.length)
    this.#endsValue =
      longest !== '' && this.#conditions.some(({ path, value }) => path.length > 1 && value.endsWith(longest))
    const needle = longest.slice(-NEEDLE_LENGTH_MAX)
    this.#needlePattern = new RegExp(needle.replaceAll('.', '\\.') + (this.#endsValue ? '(?!\\d)' : ''), 'i')
    this.#needle = Uint8Array.from(needle, each => each.charCodeAt(0) | LOWER_CASE_BIT)
    const { length } = this.#needle
    this.#shifts = new Uint8Array(256).fill(length)
    for (const [i, byte] of this.#needle.subarray(0, -1).entries()) this.#shifts[byte] = length - 1 - i
  }

  /** Returns false if encoded data cannot match. This avoids decoding most records. */
  mayMatch(bytes: Uint8Array, start = 0, end = bytes.length): boolean {
    const needle = this.#needle
    const { length } = needle
    const shifts = this.#shifts
    for (let at = start; at + length <= end; ) {
      let same = 0
      while (same < length && ((bytes[at + same] as number) | LOWER_CASE_BIT) === needle[same]) same++
      if (same === length && !(this.#endsValue && isDigit(bytes[at + length]))) return true
      at += shifts[(bytes[at + length - 1] as number) | LOWER_CASE_BIT] as number
    }
    return false
  }

  /** Like `mayMatch`, for encoded data that was read as UTF-8. */
  mayMatchText(text: string): boolean {
    return this.#needlePattern.test(text)
  }

  /** Whether the filter depends on this field. */
  reads(field: 'payload' | 'result'): boolean {
    return this.#text !== undefined || this.#conditions.some(({ path }) => path[0] === field)
  }

  /** `hasKey` means that the task's ID was derived from the search text. Not every task stores its key. */
  matches(contents: Contents, hasKey: boolean): boolean {
    if (!this.#conditions.every(({ path, value }) => hasValueAt(contents, path, value))) return false
    const { task, key, payload, meta, result, error } = contents
    return (
      this.#text === undefined ||
      hasKey ||
      containsText([task, key, payload, meta, result, ...errorTexts(error)], this.#text)
    )
  }
}

function errorTexts(error: Contents['error']): unknown[] {
  return [error, error?.causes].flat().flatMap(each => [each?.message, each?.code])
}

function isDigit(byte = 0): boolean {
  return byte >= 0x30 && byte <= 0x39
}

function hasValueAt(root: object, path: readonly string[], wanted: string): boolean {
  const pending: Array<readonly [value: unknown, depth: number]> = [[root, 0]]
  for (const [value, depth] of pending) {
    const key = path[depth]
    if (typeof value !== 'object' || value === null) {
      if (key === undefined && value !== undefined && String(value) === wanted) return true
    } else if (key !== undefined && Object.prototype.propertyIsEnumerable.call(value, key))
      pending.push([(value as Record<string, unknown>)[key], depth + 1])
    else if (Array.isArray(value)) for (const item of value) pending.push([item, depth])
  }
  return false
}

function containsText(pending: unknown[], text: string): boolean {
  for (const value of pending) {
    if (value === undefined || value === null) continue
    if (typeof value === 'object') for (const item of Object.values(value)) pending.push(item)
    else if (foldCase(String(value)).includes(text)) return true
  }
  return false
}

/**
 * Converts to lower case, independently of a letter's position in its word. The dotted capital I and the Kelvin sign
 * stay unchanged, because they would become ASCII letters that `mayMatch` cannot see.
 */
function foldCase(text: string): string {
  return text.replace(/[^\u0130\u212a]+/g, part => part.toLowerCase()).replaceAll('ς', 'σ')
}
