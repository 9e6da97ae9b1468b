/**
 * Runs the quick suite (`npm test`), the named tests, or everything (`npm run test:all`).
 * The last line of output is always `N passed, N failed`. It counts each Vitest test and each other step.
 */

import { parseArgs } from 'node:util'
import { GROUPS } from './test-runner/groups.ts'
import type { Step } from './test-runner/step.ts'
import { type SuiteOptions, SuiteRun } from './test-runner/suite-run.ts'
import { PARTS, stepsNamed, stepsOf } from './test-runner/suites.ts'

const USAGE = `Usage: node scripts/test.ts [--all] [--keep-going] [--slowest N] [NAME...]

  --all          runs everything instead of the quick suite
  --keep-going   continues after a failed step
  --slowest N    lists the N slowest test files (default: 10)
  NAME           runs only the named suites, groups and steps ("sim" also selects "sim:mesh")

Suites: quick core
Groups: ${GROUPS.map(({ name }) => name).join(' ')}
Steps: ${stepsOf(PARTS)
  .map(({ name }) => name)
  .join(' ')}`

const { steps, ...options } = readArguments()
const run = new SuiteRun({ ...options, requireTools: process.env.CI === 'true', print: console.log })
// Each step has its own process group, so it does not receive the terminal's signals.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => run.interrupt(signal))
process.exitCode = (await run.execute(steps)) ? 0 : 1

function readArguments(): { steps: readonly Step[] } & Omit<SuiteOptions, 'requireTools' | 'print'> {
  try {
    const { values, positionals } = parseArgs({
      options: {
        all: { type: 'boolean' },
        'keep-going': { type: 'boolean', default: false },
        slowest: { type: 'string', default: '10' },
        help: { type: 'boolean' },
      },
      allowPositionals: true,
    })
    if (values.help) {
      console.log(USAGE)
      process.exit(0)
    }
    if (!/^\d+$/.test(values.slowest))
      throw new Error(`--slowest is "${values.slowest}". Expected a whole number.`)
    const named = [...positionals, ...(values.all ? PARTS : [])]
    const names = named.length > 0 ? named : ['quick']
    return {
      steps: stepsNamed(names),
      keepGoing: values['keep-going'],
      slowestCount: Number(values.slowest),
    }
  } catch (error) {
    console.error(`${(error as Error).message}\n\n${USAGE}`)
    process.exit(2)
  }
}
