/**
 * Runs the quick suite (`npm test`) or the long suite (`npm run test:all`).
 * The last line of output is always `N passed, N failed`. It counts each Vitest test and each other step.
 */

import { parseArgs } from 'node:util'
import type { Step } from './test-runner/step.ts'
import { SuiteRun } from './test-runner/suite-run.ts'
import { LONG_SUITE, QUICK_SUITE } from './test-runner/suites.ts'

const STEPS = [...QUICK_SUITE, ...LONG_SUITE]
const USAGE = `Usage: node scripts/test.ts [--long] [--keep-going] [STEP...]

  --long         runs the long suite instead of the quick suite
  --keep-going   continues after a failed step
  STEP           runs only the named steps of either suite ("sim" also selects "sim:mesh")

Quick steps: ${QUICK_SUITE.map(step => step.name).join(' ')}
Long steps: ${LONG_SUITE.map(step => step.name).join(' ')}`

const { steps, keepGoing } = readArguments()
const run = new SuiteRun({ keepGoing, requireTools: process.env.CI === 'true', print: console.log })
// Each step has its own process group, so it does not receive the terminal's signals.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => run.interrupt(signal))
process.exitCode = (await run.execute(steps)) ? 0 : 1

function readArguments(): { steps: readonly Step[]; keepGoing: boolean } {
  try {
    const { values, positionals } = parseArgs({
      options: { long: { type: 'boolean' }, 'keep-going': { type: 'boolean' }, help: { type: 'boolean' } },
      allowPositionals: true,
    })
    if (values.help) {
      console.log(USAGE)
      process.exit(0)
    }
    const suite = values.long ? LONG_SUITE : QUICK_SUITE
    const named = [...new Set(positionals.flatMap(stepsNamed))]
    return { steps: named.length > 0 ? named : suite, keepGoing: values['keep-going'] === true }
  } catch (error) {
    console.error(`${(error as Error).message}\n\n${USAGE}`)
    process.exit(2)
  }
}

function stepsNamed(name: string): Step[] {
  const found = STEPS.filter(step => step.name === name || step.name.startsWith(`${name}:`))
  if (found.length === 0) throw new Error(`No step is named "${name}".`)
  return found
}
