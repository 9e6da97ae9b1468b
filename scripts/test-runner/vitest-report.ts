/** Passes results from Vitest to the test runner: events during the run, and the test counts at its end. */

import { appendFileSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Timing } from './timings.ts'

/** A failure's description, or the timing of a finished test file. */
export type VitestEvent = { readonly failure: string } | Timing

export interface Counts {
  passed: number
  failed: number
  skipped: number
}

interface Report {
  readonly numPassedTests: number
  readonly numFailedTests: number
  readonly numTotalTests: number
}

export function reportFlags(file: string): string[] {
  const failureReporter = join(import.meta.dirname, 'failure-reporter.ts')
  return [
    '--reporter=default',
    `--reporter=${failureReporter}`,
    '--reporter=json',
    `--outputFile.json=${file}`,
  ]
}

/** Does nothing if Vitest was started without the test runner. */
export function sendEvent(event: VitestEvent): void {
  const file = process.env.TEST_EVENT_FILE
  if (file !== undefined) appendFileSync(file, `${JSON.stringify(event)}\n`)
}

/** Throws if the report is missing, or does not show that a test ran. */
export function readCounts(file: string): Counts {
  const report = JSON.parse(readFileSync(file, 'utf8')) as Report
  const { numPassedTests: passed, numFailedTests: failed, numTotalTests: total } = report
  if (![passed, failed, total].every(Number.isInteger)) throw new Error("Vitest's report has no counts")
  if (passed + failed === 0) throw new Error('Vitest ran no tests')
  return { passed, failed, skipped: total - passed - failed }
}
