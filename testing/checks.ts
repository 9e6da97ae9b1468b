/** Validates the option names of test mesh methods. An ignored typo could make a test pass by mistake. */

import { invalid, unknownOptionError } from '../src/model/task/options/schema.ts'

/** Throws INVALID unless `value` is an object with only known keys. */
export function checkOptionNames(field: string, value: unknown, known: readonly string[]): void {
  if (typeof value !== 'object' || value === null)
    throw invalid(field, value, `an object with the options ${known.join(', ')}`)
  const wrong = Object.keys(value).find(name => !known.includes(name))
  if (wrong !== undefined) throw unknownOptionError(wrong, wrong, known)
}
