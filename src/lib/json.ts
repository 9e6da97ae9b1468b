/**
 * Parses external JSON. JSON.parse silently rounds numbers that a double cannot represent, such as IDs above 2^53. This
 * parser rejects them (RFC 8259, section 6). It accepts a double with redundant digits, such as 0.1 printed with 17
 * digits.
 */

import { CarillonError } from '../errors.ts'

/**
 * Parses `text`. Throws INVALID for malformed JSON, with `what` ('the body') as the error's field. Also throws INVALID
 * for a number that would lose precision, with its path ('payload.chat', '[3].id') as the field.
 */
export function readJson(text: string, what: string): unknown {
  if (isNestedTooDeep(text))
    throw new CarillonError(
      'INVALID',
      `${what} is nested more than ${DEPTH_MAX} levels deep. Flatten the data.`,
      { field: what },
    )
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch (cause) {
    throw new CarillonError('INVALID', `${what} is not valid JSON: ${(cause as Error).message}`, {
      field: what,
      cause,
    })
  }
  if (mayLosePrecision(text)) rejectImpreciseNumber(text, what)
  return value
}

/** Parses JSON that cannot be rejected. A number that would lose precision becomes a string. Returns undefined for other text. */
export function parseKeepingDigits(text: string): unknown {
  if (isNestedTooDeep(text)) return undefined
  try {
    return mayLosePrecision(text) ? parseReplacingImprecise(text, String) : JSON.parse(text)
  } catch {
    return undefined
  }
}

/** A stored value may have 1,000 levels, and a request adds a few. */
const DEPTH_MAX = 1100

/** JSON.parse blocks for seconds on megabytes of nested arrays, so their depth is checked first. */
function isNestedTooDeep(text: string): boolean {
  let depth = 0
  for (let at = 0; at < text.length; at++) {
    const char = text[at]
    if (char === '"') for (at++; at < text.length && text[at] !== '"'; at++) at += text[at] === '\\' ? 1 : 0
    else if (char === ']' || char === '}') depth--
    else if ((char === '[' || char === '{') && ++depth > DEPTH_MAX) return true
  }
  return false
}

/** Matches a numeric value that is long or has an exponent. It may also match inside a string. */
const LONG_NUMBER_PATTERN = /(?<![^\s:,[])-?(?=[\d.]{16}|[\d.]+[eE])\d[\d.]*(?:[eE][+-]?\d+)?(?![^\s,\]}])/g

function mayLosePrecision(text: string): boolean {
  for (const [written] of text.matchAll(LONG_NUMBER_PATTERN)) if (!isExactNumber(written)) return true
  return false
}

/** The reviver makes this several times slower than a plain parse. */
function parseReplacingImprecise(text: string, replace: (written: string) => unknown): unknown {
  return JSON.parse(text, (_, value: unknown, { source = '' }: { readonly source?: string } = {}) =>
    typeof value === 'number' && !isExactNumber(source) ? replace(source) : value,
  )
}

function rejectImpreciseNumber(text: string, what: string): void {
  const marked = parseReplacingImprecise(text, Symbol)
  const found = findInJson(marked, value => typeof value === 'symbol')
  if (found === undefined) return
  const { path, value } = found
  const written = (value as symbol).description ?? ''
  const field = path === '' ? what : path
  const shown = written.length <= 60 ? written : `${written.slice(0, 57)}...`
  throw new CarillonError(
    'INVALID',
    `${field} is ${shown}, which would become ${Number(written)} as a JavaScript number. Write it as a string, in quotes.`,
    { field },
  )
}

/** Whether JSON.parse keeps the written number exactly. */
export function isExactNumber(written: string): boolean {
  const value = Number(written)
  if (!Number.isFinite(value)) return false
  const wanted = normalizeNumberLiteral(written)
  if (normalizeNumberLiteral(String(value)) === wanted) return true
  const length = wanted.indexOf('e')
  return (
    length >= 1 &&
    length <= DOUBLE_SIGNIFICANT_DIGITS &&
    normalizeNumberLiteral(value.toPrecision(length)) === wanted
  )
}

/** 17 significant digits are enough to distinguish any two doubles. */
const DOUBLE_SIGNIFICANT_DIGITS = 17

/**
 * Normalizes a number literal to its significant digits and an exponent. Zeros are trimmed by a loop, because a regular
 * expression for trailing zeros is quadratic and takes minutes on 100,000 digits.
 */
function normalizeNumberLiteral(written: string): string {
  const [, whole = '', part = '', exponent = '0'] =
    /^-?(\d*)(?:\.(\d*))?(?:[eE]([+-]?\d+))?$/.exec(written) ?? []
  const digits = `${whole}${part}`
  let from = 0
  let to = digits.length
  while (from < to && digits[from] === '0') from++
  while (to > from && digits[to - 1] === '0') to--
  return from === to
    ? '0'
    : `${digits.slice(from, to)}e${Number(exponent) - part.length + digits.length - to}`
}

/** Returns the outermost value that matches, with its path, such as 'payload.ids[2]'. The path of `root` is ''. */
export function findInJson(
  root: unknown,
  matches: (value: unknown) => boolean,
): { readonly value: unknown; readonly path: string } | undefined {
  const open = [{ value: root, path: '' }]
  for (const { value, path } of open) {
    if (matches(value)) return { value, path: path.replace(/^\./, '') }
    if (typeof value !== 'object' || value === null) continue
    for (const [name, each] of Object.entries(value))
      if (typeof each === 'object' || matches(each))
        open.push({ value: each, path: Array.isArray(value) ? `${path}[${name}]` : `${path}.${name}` })
  }
  return undefined
}

// --- JSON merge patch (RFC 7396). The patch overwrites the fields that it contains, and null removes a field.

export function applyMergePatch(target: unknown, patch: unknown): unknown {
  if (!isObject(patch)) return patch
  const fields = new Map(Object.entries(isObject(target) ? target : {}))
  for (const [name, value] of Object.entries(patch)) {
    if (value === null) fields.delete(name)
    else fields.set(name, applyMergePatch(fields.get(name), value))
  }
  return Object.fromEntries(fields)
}

/** Excludes arrays and null. */
export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

export function isStringArray(value: unknown): boolean {
  return Array.isArray(value) && value.every(each => typeof each === 'string')
}

export function isJson(text: string): boolean {
  try {
    JSON.parse(text)
    return true
  } catch {
    return false
  }
}

export function isPlainObject(value: object): boolean {
  const prototype = Object.getPrototypeOf(value) as object | null
  return prototype === Object.prototype || prototype === null || Object.getPrototypeOf(prototype) === null
}
