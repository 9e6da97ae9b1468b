/** Checks the options of a test mesh's methods: a mistyped name would be ignored, and a test pass wrongly. */

import { invalid, unknownName } from '../src/model/task/options/schema.ts'

/** Throws INVALID. */
export function checkNames(field: string, value: unknown, known: readonly string[]): void {
  if (typeof value !== 'object' || value === null)
    throw invalid(field, value, `an object with the options ${known.join(', ')}`)
  const wrong = Object.keys(value).find(name => !known.includes(name))
  if (wrong !== undefined) throw unknownName(wrong, wrong, known)
}
