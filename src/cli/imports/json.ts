/** Parses JSON from other schedulers without rounding. An integer beyond 2^53 stays a bigint until `exactPayload` converts and reports it. */

import { type FieldWarning, NotImportable } from './reading.ts'

export function parseExact(text: string): unknown {
  if (!/\d{16}/.test(text)) return JSON.parse(text)
  return JSON.parse(text, (_, value: unknown, { source = '' }: { readonly source?: string } = {}) =>
    typeof value === 'number' ? exactNumber(source) : value,
  )
}

export function exactNumber(text: string): number | bigint {
  return /^-?\d+$/.test(text) && !Number.isSafeInteger(Number(text)) ? BigInt(text) : Number(text)
}

/** The inverse of `parseExact`. */
export function stringifyExact(value: unknown): string {
  const { rawJSON } = JSON as JSON & { rawJSON(text: string): unknown }
  return JSON.stringify(value, (_, each: unknown) => (typeof each === 'bigint' ? rawJSON(`${each}`) : each))
}

/** The payload as plain JSON, with a remark for each kind of number that a JavaScript handler cannot receive unchanged. */
export function exactPayload(given: unknown): { payload: unknown; remarks: FieldWarning[] } {
  const reasons = new Set<string>()
  const text = JSON.stringify(given, (_, value: unknown) => {
    if (typeof value === 'number' && !Number.isFinite(value))
      reasons.add('has a number that is not finite, which becomes null')
    if (typeof value !== 'bigint') return value
    reasons.add('has an integer beyond 2^53, which becomes a string to keep its digits')
    return String(value)
  })
  return {
    payload: text === undefined ? undefined : JSON.parse(text),
    remarks: [...reasons].map(reason => ({ field: 'payload', reason })),
  }
}

/** Parses a sequence of JSON documents, each on one line or pretty-printed. */
export function jsonValues(text: string): unknown[] {
  const values: unknown[] = []
  let [start, depth] = [0, 0]
  try {
    for (const { 0: token, index } of text.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]]/g)) {
      if (token.startsWith('"')) continue
      depth += '{['.includes(token) ? 1 : -1
      if (depth > 0) continue
      values.push(parseExact(text.slice(start, index + 1)))
      start = index + 1
    }
    if (text.slice(start).trim() !== '') values.push(parseExact(text.slice(start)))
  } catch (error) {
    throw new NotImportable(`Document ${values.length + 1} is not valid JSON: ${(error as Error).message}`)
  }
  return values
}
