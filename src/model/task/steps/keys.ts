/**
 * Builds and parses step keys. A key encodes the name of a call, its ordinal among the calls of the same kind and name,
 * and how many times the call has been started. Keys are stored and are part of idempotency keys, so the format must
 * never change.
 */

import { hash32 } from '../../../lib/hash.ts'
import type { StepKind } from './entries.ts'

/**
 * A key's number encodes both which call of that name it is, and how often the call was started. Each new start adds
 * this value. For example, the third `send` call has the key `send#3`, and `send#10003` when it is started again. Calls
 * beyond this number use another format.
 */
const KEY_NUMBERS_PER_START = 10_000
/** The width of the number in a labelled wait's key. Any digits before the number are the hash of the label. */
const KEY_NUMBER_DIGITS = 9
/**
 * Matches the key suffix for a name that was called more than 10,000 times. For example, `#n10001.2` is the second
 * start of call number 10,001.
 */
const LARGE_CALL_NUMBER_PATTERN = /(#\d*n\d+)(\.\d+)?$/

/**
 * Builds the key of the `count`-th call with this kind and name. The first call's key is just the name. Waits always
 * get a number, because a message can have any name. A settled entry cannot be reopened, so each new start of a call
 * (`startCount`) gets a new key.
 */
export function stepKeyOf(kind: StepKind, name: string, count: number, startCount = 1, label = ''): string {
  const labelHash = label === '' ? '' : hash32(label, 1)
  if (count > KEY_NUMBERS_PER_START)
    return `${name}#${labelHash}n${count}${startCount === 1 ? '' : `.${startCount}`}`
  const number = (startCount - 1) * KEY_NUMBERS_PER_START + count
  if (label !== '') return `${name}#${labelHash}${String(number).padStart(KEY_NUMBER_DIGITS, '0')}`
  return number === 1 && kind !== 'wait' ? name : `${name}#${number}`
}

/** Extracts the name from the key of a wait or message, which always ends with `#` and a number. */
export function nameOfKey(key: string): string {
  const at = key.lastIndexOf('#')
  return at < 0 ? key : key.slice(0, at)
}

/** Returns the key that the call had when it was first started. */
export function originalKeyOf(key: string): string {
  const at = key.lastIndexOf('#')
  if (at < 0) return key
  const digits = key.slice(at + 1)
  // The text after `#` may be part of the name instead of a number.
  if (digits.length < 5 || !/^\d+$/.test(digits)) return key.replace(LARGE_CALL_NUMBER_PATTERN, '$1')
  const count = ((Number(digits.slice(-KEY_NUMBER_DIGITS)) - 1) % KEY_NUMBERS_PER_START) + 1
  return count === 1 ? key.slice(0, at) : `${key.slice(0, at)}#${count}`
}

/** Splits a key into the step name and the number of the call. For example, `send#3` is the third call named `send`. */
export function parseStepKey(key: string): [name: string, count: number] {
  const first = originalKeyOf(key)
  const [, name = first, number = '1'] = /^(.*)#(?:\d*n)?(\d+)$/s.exec(first) ?? []
  return [name, Number(number)]
}

/** Returns the step's name for display: `name` for the first call, then `name#2` and so on. */
export function stepDisplayName({ key }: { readonly key: string }): string {
  const [name, count] = parseStepKey(key)
  return count === 1 ? name : `${name}#${count}`
}

/** Returns the name prefix of the calls for one item or page of a `run.each()` loop, as in `rows[17]>send`. */
export function loopScopeOf(loop: string, position: number | `page ${number}`): string {
  return `${loop}[${position}]>`
}

/** Returns true for a call inside a loop. A replay does not reach the calls of finished items. */
export function isInLoop({ key }: { readonly key: string }): boolean {
  return /\[(?:page )?\d+\]>/.test(key)
}

/** Removes the scopes of all loops from a name, so that `rows[17]>send` becomes `send`. */
export function withoutLoopScope(name: string): string {
  return name.replace(/^.*\[(?:page )?\d+\]>/s, '')
}

/** Returns the key of the `all` entry that a child belongs to, for example `all` for `all/3`. */
export function groupOfChild(key: string): string {
  return key.slice(0, key.lastIndexOf('/'))
}
