/** The environment variable that replays a seed. Its value is JSON, because a seed is a number or a string. */

import { invalid } from '../src/model/task/options/schema.ts'

const VARIABLE = 'CARILLON_TEST_SEED'

export function seedFromEnvironment(): string | undefined {
  const text = process.env[VARIABLE]?.trim() ?? ''
  if (text === '') return undefined
  try {
    const seed: unknown = JSON.parse(text)
    if (typeof seed === 'number' || typeof seed === 'string') return String(seed)
  } catch {
    // The error below also covers invalid JSON.
  }
  throw invalid(VARIABLE, text, 'a number such as 17, or a string in double quotes')
}

/** Returns the assignment for a POSIX shell. */
export function seedAssignment(seed: string): string {
  const isNumber = JSON.stringify(Number(seed)) === seed && seed !== 'null'
  return `${VARIABLE}=${isNumber ? seed : `'${JSON.stringify(seed).replaceAll("'", '\\u0027')}'`}`
}
