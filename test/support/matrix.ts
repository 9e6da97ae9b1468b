/** Lets a long test run fewer cases in CI than before a release. */

/** The test runner sets the variable unless it runs a complete group. */
export const isShortRun = process.env.TEST_SHORT === '1'

/** Returns only the first cases in a short run. */
export function matrix<T>(cases: readonly T[], shortCount = 1): readonly T[] {
  return isShortRun ? cases.slice(0, shortCount) : cases
}
