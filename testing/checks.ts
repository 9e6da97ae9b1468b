/** Validates the options of test mesh methods. An ignored typo could make a test pass by mistake. */

import { invalid, unknownOptionError } from '../src/model/task/options/schema.ts'

/** Throws INVALID unless `value` is an object with only known keys. */
export function checkOptionNames(field: string, value: unknown, known: readonly string[]): void {
  if (typeof value !== 'object' || value === null)
    throw invalid(field, value, `an object with the options ${known.join(', ')}`)
  const wrong = Object.keys(value).find(name => !known.includes(name))
  if (wrong !== undefined) throw unknownOptionError(wrong, wrong, known)
}

export function checkInteger(field: string, value: unknown, min: number, max: number): number {
  if (typeof value === 'number' && Number.isSafeInteger(value) && value >= min && value <= max) return value
  throw invalid(field, value, `a whole number from ${min} to ${max}`)
}

export function checkBoolean(field: string, value: unknown): boolean {
  if (typeof value === 'boolean') return value
  throw invalid(field, value, 'true or false')
}
