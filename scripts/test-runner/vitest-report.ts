/** Reads the test counts and failures from Vitest's JSON report. */

import { readFileSync } from 'node:fs'
import { relative } from 'node:path'
import { ROOT } from './step.ts'

export interface Counts {
  passed: number
  failed: number
  skipped: number
}

interface Report {
  readonly numPassedTests: number
  readonly numFailedTests: number
  readonly numTotalTests: number
  readonly testResults: ReadonlyArray<{
    readonly name: string
    readonly assertionResults: ReadonlyArray<{ fullName: string; failureMessages: string[] | null }>
  }>
}

export function reportFlags(file: string): string[] {
  return ['--reporter=default', '--reporter=json', `--outputFile.json=${file}`]
}

/** Throws if the report is missing, or does not show that a test ran. */
export function readReport(file: string): { counts: Counts; failures: string[] } {
  const report = JSON.parse(readFileSync(file, 'utf8')) as Report
  const { numPassedTests: passed, numFailedTests: failed, numTotalTests: total } = report
  if (![passed, failed, total].every(Number.isInteger)) throw new Error("Vitest's report has no counts")
  if (passed + failed === 0) throw new Error('Vitest ran no tests')
  const failures = report.testResults.flatMap(({ name, assertionResults }) =>
    assertionResults.flatMap(({ fullName, failureMessages }) => {
      const excerpt = failureMessages?.[0]?.split('\n', 3).join('\n').slice(0, 600)
      return excerpt === undefined ? [] : `failed: ${relative(ROOT, name)}: ${fullName}\n${excerpt}`
    }),
  )
  return { counts: { passed, failed, skipped: total - passed - failed }, failures }
}
