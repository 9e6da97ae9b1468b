/**
 * `npm test`: what a change breaks most often, within minutes. `npm run test:all`: the rest, which takes real
 * processes, databases, browsers and time. One step after another; the first that fails ends it.
 * The last line is always the count, alone on its line: `N passed, N failed`: vitest's tests, and one for each other
 * step. A step whose tool is not installed is left out, and told in that line; in CI it fails.
 */

import { type ChildProcess, spawn } from 'node:child_process'
import { existsSync, globSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join, relative, sep } from 'node:path'

interface Step {
  readonly name: string
  /** What Node runs, relative to the root, with its arguments. */
  readonly script: readonly string[]
  /** A step that takes longer has hung, and fails: above what it needs on two cores that have other work as well. */
  readonly limitMinutes: number
  /** Commands that not everyone has. Without one of them the step is left out, and counted so; in CI it fails. */
  readonly needs?: readonly string[]
  /** Counts what the step tested; without it the step counts as one. Throws if its result can't be believed. */
  readonly count?: (succeeded: boolean) => Count
}

interface Count {
  readonly passed: number
  readonly failed: number
  readonly skipped?: number
}

/** What vitest writes, as far as it is read. */
interface Report {
  readonly numPassedTests?: number
  readonly numFailedTests?: number
  readonly numTotalTests?: number
  readonly testResults: ReadonlyArray<{
    readonly name: string
    readonly assertionResults: ReadonlyArray<{ fullName: string; failureMessages: string[] | null }>
  }>
}

const root = join(import.meta.dirname, '..')
const scratch = mkdtempSync(join(tmpdir(), 'carillon-test-'))
const report = join(scratch, 'vitest.json')
/** Of the hundred processes that the tests start each would compile the same files: half of what a start costs. */
const env = { ...process.env, NODE_COMPILE_CACHE: join(scratch, 'compiled') }
// Groups: a step that hangs is ended with all that it started. Windows has none.
const groups = process.platform !== 'win32'

/** Test files with this in their names belong to the long steps. */
const LONG = '.long.test.ts'
const longFiles = globSync(`{test,examples}/**/*${LONG}`, { cwd: root, exclude: ['**/node_modules'] }).map(
  file => file.replaceAll(sep, '/'),
)
/** These take a whole core for minutes, in virtual time or in compilers. Beside them real nodes would miss their leases. */
const COMPUTING =
  /^test\/(?:sim|testing|model|protocols\/membership|engine\/limits|architecture|pack)\/|^test\/engine\/mesh\/(?:[^/]+$|client\/worlds)/

const quickSteps: readonly Step[] = [
  { name: 'types', script: ['node_modules/typescript/bin/tsc', '--noEmit'], limitMinutes: 4 },
  {
    name: "types of the simulator's page",
    script: ['node_modules/typescript/bin/tsc', '--noEmit', '-p', 'sim/viewer/browser'],
    limitMinutes: 4,
  },
  {
    name: 'types of the page of the nodes',
    script: ['node_modules/typescript/bin/tsc', '--noEmit', '-p', 'dashboard'],
    limitMinutes: 4,
  },
  {
    name: 'lint',
    script: ['node_modules/@biomejs/biome/bin/biome', 'check', '--error-on-warnings', '.'],
    limitMinutes: 4,
  },
  {
    name: 'tests',
    script: vitest('--exclude', `**/*${LONG}`),
    limitMinutes: 20,
    count: countVitest,
  },
  {
    name: 'released types, and what was stored',
    script: ['test/released/main.mjs', 'types', 'data'],
    limitMinutes: 10,
  },
  {
    // Of each kind some that show soon; all of them: npm run sim -- --mutants.
    name: 'known bugs are found',
    script: [
      'sim/main.ts',
      '--mutants',
      '--mutant',
      'replay-stops-early,credit-leak,recurrence-from-now,follow-ups-dropped,follow-up not relayed,requestId forgotten',
      ...['--seeds', '20', '--minutes', '1'],
    ],
    limitMinutes: 5,
  },
  {
    name: 'simulation',
    script: ['sim/main.ts', '--seed', '1', '--seeds', '40', '--minutes', '0.3', '--jobs', '2'],
    limitMinutes: 5,
  },
  {
    // The first seed runs twice: it has to give the same trace.
    name: 'simulation of meshes',
    script: ['sim/main.ts', '--mesh', '--seed', '1', '--seeds', '12', '--minutes', '0.15', '--jobs', '2'],
    limitMinutes: 5,
  },
]

const longSteps: readonly Step[] = [
  { name: 'documentation site', script: ['scripts/docs.mjs', 'check'], limitMinutes: 10 },
  {
    name: 'long tests that compute',
    script: vitest(...longFiles.filter(file => COMPUTING.test(file)), '--maxWorkers', '2'),
    limitMinutes: 25,
    count: countVitest,
  },
  {
    // More at a time than there are cores: most of them wait for other processes, leases and silence.
    name: 'long tests in real time',
    script: vitest(...longFiles.filter(file => !COMPUTING.test(file)), '--maxWorkers', '3'),
    limitMinutes: 35,
    count: countVitest,
  },
  {
    name: 'what is released keeps working',
    script: ['test/released/main.mjs', 'testing', 'http', 'cli', 'api', 'surface', 'upgrade'],
    limitMinutes: 20,
  },
  { name: 'terminal', script: ['test/terminal/main.ts'], limitMinutes: 4, needs: ['tmux'] },
  { name: 'the page of a run', script: ['test/sim/viewer/browser.ts'], limitMinutes: 2, needs: ['chromium'] },
  {
    name: 'the page of the nodes',
    script: ['test/dashboard/nodes.ts'],
    limitMinutes: 5,
    needs: ['chromium'],
  },
  {
    name: 'changes from the page',
    script: ['test/dashboard/changes.ts'],
    limitMinutes: 3,
    needs: ['chromium'],
  },
  {
    name: 'the page without its node',
    script: ['test/dashboard/outage.ts'],
    limitMinutes: 5,
    needs: ['chromium'],
  },
  {
    name: 'the page of a mesh with a past',
    script: ['test/dashboard/scenes.ts'],
    limitMinutes: 4,
    needs: ['chromium'],
  },
  {
    name: 'more simulation',
    script: ['sim/main.ts', '--seed', '41', '--seeds', '120', '--minutes', '0.3', '--jobs', '2'],
    limitMinutes: 3.5,
  },
  {
    // Of every mix, most with tasks.
    name: 'more simulation of meshes',
    script: ['sim/main.ts', '--mesh', '--seed', '13', '--seeds', '128', '--minutes', '0.15', '--jobs', '2'],
    limitMinutes: 6,
  },
  {
    name: 'simulation of strict tasks',
    script: [
      'sim/main.ts',
      ...['--mesh', '--mix', 'strict-storm', '--seed', '32', '--seeds', '40'],
      ...['--minutes', '0.15', '--jobs', '2'],
    ],
    limitMinutes: 4,
  },
  {
    name: 'simulation of limits and order',
    script: [
      'sim/main.ts',
      ...['--mesh', '--mix', 'flow-storm', '--seed', '1', '--seeds', '20'],
      ...['--minutes', '0.2', '--jobs', '2'],
    ],
    limitMinutes: 3,
  },
  {
    name: 'simulation of freezes, skips, backfills and when',
    script: [
      'sim/main.ts',
      ...['--mesh', '--mix', 'timing-storm', '--seed', '1', '--seeds', '10'],
      ...['--minutes', '1', '--nodes', '4', '--jobs', '2'],
    ],
    limitMinutes: 3,
  },
  {
    // Nobody else has its handlers, or its records.
    name: 'simulation of a mesh of one',
    script: [
      'sim/main.ts',
      ...['--mesh', '--mix', 'timing-crash', '--seed', '1', '--seeds', '40'],
      ...['--minutes', '1', '--nodes', '1', '--jobs', '2'],
    ],
    limitMinutes: 3,
  },
  { name: 'kill -9', script: ['test/soak/main.ts', 'crash', '--kills', '9'], limitMinutes: 2.5 },
  {
    name: 'kill -9 of a node and of its database',
    script: ['test/soak/main.ts', 'crash', '--kills', '9', '--store', 'postgres'],
    limitMinutes: 2.5,
    needs: ['pg_ctlcluster'],
  },
  {
    name: 'kill -9 of a node and of its Redis',
    script: ['test/soak/main.ts', 'crash', '--kills', '9', '--store', 'redis'],
    limitMinutes: 2.5,
    needs: ['redis-server'],
  },
  {
    name: 'kill -9 of a node and of its MongoDB',
    script: ['test/soak/main.ts', 'crash', '--kills', '5', '--store', 'mongodb'],
    limitMinutes: 3,
    needs: ['mongod'],
  },
  {
    name: 'kill -9 of a node and of the members of its MongoDB',
    script: ['test/soak/main.ts', 'crash', '--kills', '6', '--store', 'mongodb', '--servers', '3'],
    limitMinutes: 5,
    needs: ['mongod'],
  },
  {
    name: 'kill -9 of a node and of its etcd',
    script: ['test/soak/main.ts', 'crash', '--kills', '5', '--store', 'etcd'],
    limitMinutes: 2.5,
    needs: ['etcd'],
  },
  {
    name: 'kill -9 of a node and of the members of its etcd',
    script: ['test/soak/main.ts', 'crash', '--kills', '6', '--store', 'etcd', '--servers', '3'],
    limitMinutes: 3,
    needs: ['etcd'],
  },
  {
    name: 'a mesh cut into parts',
    script: ['test/soak/main.ts', 'mesh-partitions', '--scenario', 'short'],
    limitMinutes: 4,
    needs: ['unshare', 'ip', 'nft'],
  },
]

const [part = 'quick', ...others] = process.argv.slice(2)
if (!['quick', 'long'].includes(part) || others.length > 0) {
  console.error('usage: node scripts/test.ts [quick | long]')
  process.exit(2)
}

let running: ChildProcess | undefined
let passed = 0
let failed = 0
let skipped = 0

process.on('exit', () => {
  end(running, 'SIGKILL')
  rmSync(scratch, { recursive: true, force: true })
})
// A group of its own doesn't get the terminal's Ctrl-C: pass it on.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
  process.on(signal, () => {
    end(running, signal)
    finish(`stopped by ${signal}`)
  })
}

const startedAt = performance.now()
for (const step of part === 'quick' ? quickSteps : longSteps) {
  const why = await carryOut(step)
  if (why !== undefined) finish(`the step '${step.name}' failed: ${why}`)
}
finish()

function vitest(...chosen: string[]): string[] {
  const reporters = ['--reporter=default', '--reporter=json', `--outputFile.json=${report}`]
  return ['node_modules/vitest/vitest.mjs', 'run', ...reporters, ...chosen]
}

/** Runs a step and adds to the counts; resolves with what went wrong, if anything did. */
async function carryOut(step: Step): Promise<string | undefined> {
  console.log(`\n=== ${step.name}`)
  const missing = process.env.CI === 'true' ? undefined : step.needs?.find(command => !isThere(command))
  if (missing !== undefined) {
    skipped++
    console.log(`=== ${step.name}: left out, as ${missing} is not installed`)
    return undefined
  }
  // That of the step before must not pass for this one's.
  rmSync(report, { force: true })
  const from = performance.now()
  let why = await run(step)
  try {
    const count = step.count?.(why === undefined) ?? {
      passed: why === undefined ? 1 : 0,
      failed: why === undefined ? 0 : 1,
    }
    passed += count.passed
    failed += count.failed
    skipped += count.skipped ?? 0
    if (count.failed > 0) why ??= `${count.failed} failed`
  } catch (error) {
    failed += 1
    why ??= error instanceof Error ? error.message : String(error)
  }
  console.log(`=== ${step.name}: ${why ?? 'passed'} (${seconds(from)})`)
  return why
}

function isThere(command: string): boolean {
  // It is not called: not each of them only says its version.
  return (process.env.PATH ?? '').split(delimiter).some(folder => existsSync(join(folder, command)))
}

function run(step: Step): Promise<string | undefined> {
  const { promise, resolve } = Promise.withResolvers<string | undefined>()
  const child = spawn(process.execPath, step.script, {
    cwd: root,
    env,
    stdio: ['ignore', 'inherit', 'inherit'],
    detached: groups,
  })
  running = child
  const limit = setTimeout(() => {
    resolve(`no end after ${step.limitMinutes} minutes`)
    end(child, 'SIGKILL')
  }, step.limitMinutes * 60_000)
  child.once('error', error => resolve(error.message))
  child.once('exit', (code, signal) => {
    resolve(code === 0 ? undefined : signal === null ? `exit code ${code}` : `ended by ${signal}`)
  })
  return promise.finally(() => {
    clearTimeout(limit)
    // What a step left behind would disturb the next one.
    end(child, 'SIGKILL')
    running = undefined
  })
}

function end(child: ChildProcess | undefined, signal: NodeJS.Signals): void {
  if (child?.pid === undefined) return
  try {
    if (groups) process.kill(-child.pid, signal)
    else child.kill(signal)
  } catch {
    // It has ended already.
  }
}

/** Reads vitest's report. Its exit code decides as well: an error outside of any test fails no test. */
function countVitest(succeeded: boolean): Count {
  if (!existsSync(report)) throw new Error('vitest wrote no report')
  const { numPassedTests, numFailedTests, numTotalTests, testResults } = JSON.parse(
    readFileSync(report, 'utf8'),
  ) as Report
  if (
    typeof numPassedTests !== 'number' ||
    typeof numFailedTests !== 'number' ||
    typeof numTotalTests !== 'number'
  ) {
    throw new Error('the report of vitest has no counts')
  }
  if (succeeded && numPassedTests === 0) throw new Error('vitest ran no tests')
  // Once more and in short: the end of the output may be all that is kept.
  for (const file of testResults) {
    for (const { fullName, failureMessages } of file.assertionResults) {
      const why = failureMessages?.[0]?.split('\n', 3).join('\n').slice(0, 600)
      if (why !== undefined) console.log(`failed: ${relative(root, file.name)}: ${fullName}\n${why}`)
    }
  }
  const skipped = numTotalTests - numPassedTests - numFailedTests
  if (skipped > 0)
    console.log(
      `${skipped} tests were not run: they need another system, or what is not installed (databases, PgBouncer, zsh, fish)`,
    )
  return { passed: numPassedTests, failed: succeeded ? numFailedTests : Math.max(1, numFailedTests), skipped }
}

function finish(why?: string): never {
  if (why !== undefined) {
    failed = Math.max(1, failed)
    console.log(`\nFAILED after ${seconds(startedAt)}: ${why}`)
  } else {
    console.log(`\nAll steps passed in ${seconds(startedAt)}.`)
  }
  console.log(`${passed} passed, ${failed} failed${skipped > 0 ? `, ${skipped} skipped` : ''}`)
  process.exit(failed === 0 ? 0 : 1)
}

function seconds(from: number): string {
  return `${((performance.now() - from) / 1000).toFixed(1)} s`
}
