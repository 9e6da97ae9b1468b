/** Sends each failure to the test runner when it happens. Vitest's own reporters print messages only at the end. */

import type { Reporter, SerializedError, TestCase, TestModule, TestSuite } from 'vitest/node'
import { relativePath } from './step.ts'
import { sendEvent } from './vitest-report.ts'

const MESSAGE_LENGTH_MAX = 1500

export default class FailureReporter implements Reporter {
  onTestCaseResult(test: TestCase): void {
    const { state, errors } = test.result()
    if (state === 'failed') report(`${relativePath(test.module.moduleId)}: ${test.fullName}`, errors)
  }

  onTestSuiteResult(suite: TestSuite): void {
    report(`${relativePath(suite.module.moduleId)}: ${suite.fullName}`, suite.errors())
  }

  onTestModuleEnd(module: TestModule): void {
    report(relativePath(module.moduleId), module.errors())
  }

  onTestRunEnd(_modules: readonly TestModule[], unhandledErrors: readonly SerializedError[]): void {
    for (const error of unhandledErrors)
      report(`an unhandled error in ${error.VITEST_TEST_PATH ?? 'Vitest'}`, [error])
  }
}

function report(subject: string, [error]: readonly SerializedError[]): void {
  if (error === undefined) return
  const location = error.stack?.match(/^ +at (?!.*node_modules).*:\d+\)?$/m)?.[0]
  const message = [`${error.name ?? 'Error'}: ${error.message}`, location, error.diff]
    .filter(Boolean)
    .join('\n')
  sendEvent({ failure: `FAILED: ${subject}\n${message.slice(0, MESSAGE_LENGTH_MAX)}` })
}
