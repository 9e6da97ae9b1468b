/** Lets a test of a group (scripts/test-runner/groups.ts) run fewer cases in CI than before a release. */

/** The test runner sets the variable unless it runs a complete group. */
export const isShortRun = process.env.TEST_SHORT === '1'
