/**
 * Divides the tests into parts: the quick suite, the core suite and the groups.
 * docs/internals/testing.md describes the parts and their steps.
 */

import { globSync } from 'node:fs'
import { posix, sep } from 'node:path'
import { GROUPS } from './groups.ts'
import { CI_SIMULATIONS, QUICK_SIMULATIONS } from './simulations.ts'
import { ROOT, type Step } from './step.ts'

export const PARTS: readonly string[] = ['quick', 'core', ...GROUPS.map(({ name }) => name)]

/** Long tests in these folders use virtual time or only compute, so they can run in the background. */
const CPU_BOUND = /^test\/(?:sim|testing|model|protocols|engine|architecture)\//
/** These files start real nodes, whose calls have real-time deadlines, unlike the rest of their folders. */
const WITH_REAL_NODES = new Set([
  'test/engine/client/rolling-restart.long.test.ts',
  'test/engine/requests/queries/queries.long.test.ts',
])
/**
 * Real-time files that run one at a time, because they take so much CPU time from other files that calls there miss
 * their deadlines.
 */
const EXCLUSIVE_FILES: readonly string[] = [
  // These files start many nodes in concurrent tests.
  'cli/process',
  'cli/up/three-hosts',
  'node/databases/database-mesh',
  'node/databases/failover',
  'node/databases/instances',
  // These files start busy detached processes. Linux gives each such process as much CPU time as a whole step (step.ts).
  'cli/deploy/deploy',
  'containers/chart',
  'containers/image',
  'http/worker-programs',
  'integrations/frameworks/examples',
  'start/start',
].map(name => `test/${name}.long.test.ts`)

const TEST_FILES = globSync('{test,examples}/**/*.test.ts', { cwd: ROOT, exclude: ['**/node_modules'] })
  .map(file => file.replaceAll(sep, '/'))
  .map(file => ({ file, step: stepOf(file), parts: stepOf(file) === 'unit' ? ['quick'] : partsOf(file) }))

/** All checks of the latest release. */
const CORE_RELEASED_CHECKS = '0.6.1'

const WINE_TOOLS = ['wine', 'ld', 'unshare', 'ip']
const ZOOKEEPER_JAR = '/usr/share/java/zookeeper.jar'

/** Returns the steps of the given parts, in the order of execution. */
export function stepsOf(parts: readonly string[]): Step[] {
  const isSelected = (owners: readonly string[]): boolean => owners.some(part => parts.includes(part))
  const quick = (...steps: Step[]): Step[] => (parts.includes('quick') ? steps : [])
  const long = (...steps: Step[]): Step[] =>
    steps.filter(({ name }) => isSelected(partsOf(name))).map(step => ({ ...step, needsPosix: true }))
  const env = { TEST_SHORT: isSelected(GROUPS.map(({ name }) => name)) ? '0' : '1' }
  // The parts share their Vitest steps, so that a small group does not leave workers idle.
  const testFiles = (name: string, ...flags: string[]): Step[] => {
    const files = TEST_FILES.filter(file => file.step === name && isSelected(file.parts))
    return files.length === 0
      ? []
      : [{ ...vitest(name, [...files.map(({ file }) => file), ...flags]), env, needsPosix: name !== 'unit' }]
  }
  const foreground = [
    ...quick(
      typeCheck('types:source', '.'),
      typeCheck('types:viewer', 'sim/viewer/browser'),
      typeCheck('types:dashboard', 'dashboard'),
      script('lint', 'node_modules/@biomejs/biome/bin/biome check --error-on-warnings .'),
    ),
    script('bundle', 'scripts/test-runner/bundle-threads.ts'),
    ...testFiles('unit'),
    ...testFiles('slow'),
    // These tests rebuild `dist`, so they cannot run beside the real-time tests.
    ...testFiles('pack', '--maxWorkers=2'),
    ...long(
      released('released:core', CORE_RELEASED_CHECKS),
      released('released:older', `--except ${CORE_RELEASED_CHECKS}`),
      script('windows:checks', 'test/windows/main.ts', WINE_TOOLS),
      script('windows:unit', 'test/windows/main.ts --unit', WINE_TOOLS),
      script('terminal', 'test/terminal/main.ts', ['tmux']),
      script('browser:viewer', 'test/sim/viewer/browser.ts', ['chromium']),
      script('browser:nodes', 'test/dashboard/nodes.ts', ['chromium']),
      script('browser:search', 'test/dashboard/search.ts', ['chromium']),
      script('browser:changes', 'test/dashboard/changes.ts', ['chromium']),
      script('browser:editing', 'test/dashboard/editing.ts', ['chromium']),
      script('browser:statements', 'test/dashboard/statements.ts', ['chromium']),
      script('browser:proxied', 'test/dashboard/proxied.ts', ['chromium']),
      script('browser:forecast', 'test/dashboard/forecast.ts', ['chromium']),
      script('browser:outage', 'test/dashboard/outage.ts', ['chromium']),
      script('browser:queues', 'test/dashboard/queues.ts', ['chromium']),
      script('browser:incident', 'test/dashboard/incident.ts', ['chromium']),
      script('browser:task-page', 'test/dashboard/task-page.ts', ['chromium']),
      script('browser:scenes', 'test/dashboard/scenes.ts', ['chromium']),
      crash('crash:level', '--kills 9'),
      crash('crash:postgres', '--kills 9 --store postgres', ['pg_ctlcluster']),
      crash('crash:redis', '--kills 9 --store redis', ['redis-server']),
      script('partitions', 'test/soak/main.ts mesh-partitions --scenario short', ['unshare', 'ip', 'nft']),
      crash('crash:mongodb', '--kills 5 --store mongodb', ['mongod']),
      crash('crash:mongodb-cluster', '--kills 6 --store mongodb --servers 3', ['mongod']),
      crash('crash:etcd', '--kills 5 --store etcd', ['etcd']),
      crash('crash:etcd-cluster', '--kills 6 --store etcd --servers 3', ['etcd']),
      crash('crash:zookeeper', '--kills 5 --store zookeeper', ['java', ZOOKEEPER_JAR]),
      crash('crash:zookeeper-cluster', '--kills 6 --store zookeeper --servers 3', ['java', ZOOKEEPER_JAR]),
    ),
    ...testFiles('exclusive', '--maxWorkers=1'),
    // This step leaves the least CPU time idle. It comes last, when most background work is done.
    ...testFiles('real-time'),
  ]
  const background = [
    ...quick(...simulations(QUICK_SIMULATIONS)),
    ...long(script('docs', 'scripts/docs.mjs check'), ...simulations(CI_SIMULATIONS)),
    // This step comes last, because it can use both cores once the foreground is done.
    // A background test may get almost no CPU time, so only the step has a timeout.
    ...testFiles('cpu-bound', '--maxWorkers=2', '--testTimeout=0', '--hookTimeout=0'),
  ]
  return [...foreground, ...background.map(step => ({ ...step, isBackground: true }))]
}

/** Returns the steps for the names of parts and steps. The name "sim" also selects "sim:mesh". */
export function stepsNamed(names: readonly string[]): Step[] {
  const allSteps = stepsOf(PARTS)
  const parts = names.filter(name => PARTS.includes(name))
  const named = names
    .filter(name => !PARTS.includes(name))
    .flatMap(name => {
      const found = allSteps.filter(step => step.name === name || step.name.startsWith(`${name}:`))
      if (found.length === 0) throw new Error(`No suite, group or step is named "${name}".`)
      return found
    })
  const selected = [...named, ...(parts.length > 0 ? stepsOf(parts) : [])]
  return allSteps.flatMap(({ name }) => selected.find(step => step.name === name) ?? [])
}

/** Returns the parts that contain a long test, which is a file or a step. */
function partsOf(test: string): string[] {
  const matches = (pattern: string): boolean => posix.matchesGlob(test, pattern)
  const groups = GROUPS.filter(({ short, rest }) => short.some(matches) || rest.some(matches))
  const isCore = groups.length === 0 || groups.some(({ short }) => short.some(matches))
  return [...(isCore ? ['core'] : []), ...groups.map(({ name }) => name)]
}

function stepOf(file: string): string {
  if (file.endsWith('.slow.test.ts')) return 'slow'
  if (!file.endsWith('.long.test.ts')) return 'unit'
  if (file.startsWith('test/pack/')) return 'pack'
  if (EXCLUSIVE_FILES.includes(file)) return 'exclusive'
  return CPU_BOUND.test(file) && !WITH_REAL_NODES.has(file) ? 'cpu-bound' : 'real-time'
}

function released(name: string, checks: string): Step {
  return { ...script(name, `test/released/main.mjs ${checks}`), timeoutMinutes: 40 }
}

function script(name: string, command: string, needs: readonly string[] = []): Step {
  return { name, args: command.split(' '), needs }
}

function typeCheck(name: string, project: string): Step {
  return script(name, `node_modules/typescript/bin/tsc --noEmit -p ${project}`)
}

function vitest(name: string, args: readonly string[]): Step {
  return {
    name,
    args: ['node_modules/vitest/vitest.mjs', 'run', ...args],
    isVitest: true,
    timeoutMinutes: 50,
  }
}

/** A step uses one process, because each process spends about ten seconds on optimizing the simulated code. */
function simulations(flagsByName: Readonly<Record<string, string>>): Step[] {
  return Object.entries(flagsByName).map(([name, flags]) => script(name, `sim/main.ts ${flags} --jobs 1`))
}

function crash(name: string, flags: string, needs?: readonly string[]): Step {
  return script(name, `test/soak/main.ts crash ${flags}`, needs)
}
