/** Parses and caches the JSON fields of task definitions, so that tasks with equal fields share one object. */

import { CorruptBytes } from '../../lib/corrupt-bytes.ts'

const CACHE_ENTRIES_MAX = 4096

export function intern<T>(cache: Map<string, T>, text: string, make: () => T): T {
  const known = cache.get(text)
  if (known !== undefined) return known
  const made = make()
  if (cache.size >= CACHE_ENTRIES_MAX) cache.clear()
  cache.set(text, made)
  return made
}

export function parseObject(text: string): object {
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch {
    // The SyntaxError is not attached, because it quotes the text, which may contain user data.
    throw new CorruptBytes(`a field of a task definition (${text.length} characters) is not valid JSON`)
  }
  if (typeof value !== 'object' || value === null)
    throw new CorruptBytes(`a field of a task definition (${text.length} characters) is not a JSON object`)
  return value
}
