/**
 * The keys of what a handler asks for: its name, its number among its like, and how often it was begun. They are stored, and are a part
 * of idempotency keys, so none ever changes.
 */

import { hash32 } from '../../../lib/hash.ts'
import type { StepKind } from './entries.ts'

/** Up to this number among its like a key has one number for both counts: each further beginning counts on by so many. */
const STRIDE = 10_000
/** Behind a number of a key so many digits are its own; before them stands the name that a wait was given beside that of its message. */
const NUMBER_DIGITS = 9
/** The number of a key beyond the stride, and which beginning it is. */
const FAR = /(#\d*n\d+)(\.\d+)?$/

/**
 * The name, and from the second of that kind and name on its number. Waits are numbered from the first on, as messages may have any name.
 * `again`: how often it was begun, as what is settled stays so.
 */
export function keyOf(kind: StepKind, name: string, count: number, again = 1, label = ''): string {
  const labelled = label === '' ? '' : hash32(label, 1)
  if (count > STRIDE) return `${name}#${labelled}n${count}${again === 1 ? '' : `.${again}`}`
  const number = (again - 1) * STRIDE + count
  if (label !== '') return `${name}#${labelled}${String(number).padStart(NUMBER_DIGITS, '0')}`
  return number === 1 && kind !== 'wait' ? name : `${name}#${number}`
}

/** The name in the key of a wait or a message, which always has a number. */
export function nameOfKey(key: string): string {
  const at = key.lastIndexOf('#')
  return at < 0 ? key : key.slice(0, at)
}

/** The key as it was when this was begun for the first time. */
export function firstKey(key: string): string {
  const at = key.lastIndexOf('#')
  if (at < 0) return key
  const digits = key.slice(at + 1)
  // A name may end with # and something else.
  if (digits.length < 5 || !/^\d+$/.test(digits)) return key.replace(FAR, '$1')
  const count = ((Number(digits.slice(-NUMBER_DIGITS)) - 1) % STRIDE) + 1
  return count === 1 ? key.slice(0, at) : `${key.slice(0, at)}#${count}`
}

/** The name in any key, and its number among its like. */
export function numbered(key: string): [name: string, count: number] {
  const first = firstKey(key)
  const [, name = first, number = '1'] = /^(.*)#(?:\d*n)?(\d+)$/s.exec(first) ?? []
  return [name, Number(number)]
}

/** As the handler gave it, with its number from the second on. */
export function shownName({ key }: { readonly key: string }): string {
  const [name, count] = numbered(key)
  return count === 1 ? name : `${name}#${count}`
}

/** `all/3` is a child of `all`. */
export function groupOfChild(key: string): string {
  return key.slice(0, key.lastIndexOf('/'))
}
