/** The steps of the quick and the long suite. docs/internals/testing.md describes them. */

import { globSync } from 'node:fs'
import { sep } from 'node:path'
import { ROOT, type Step } from './step.ts'

const LONG_TESTS = '**/*.long.test.ts'
/** Long tests in these folders use virtual time or only compute, so they can run in the background. */
const CPU_BOUND = /^test\/(?:sim|testing|model|protocols|engine|architecture)\//
/** These files start real nodes, whose calls have real-time deadlines, unlike the rest of their folders. */
const WITH_REAL_NODES = new Set([
  'test/engine/mesh/client/rolling-restart.long.test.ts',
  'test/engine/requests/queries.long.test.ts',
])

const longFiles = Object.groupBy(
  globSync(`{test,examples}/${LONG_TESTS}`, { cwd: ROOT, exclude: ['**/node_modules'] }).map(file =>
    file.replaceAll(sep, '/'),
  ),
  file => {
    if (file.startsWith('test/pack/')) return 'pack'
    return CPU_BOUND.test(file) && !WITH_REAL_NODES.has(file) ? 'cpuBound' : 'realTime'
  },
) as Record<'pack' | 'cpuBound' | 'realTime', string[]>

/** Mutants of each kind that the first seeds detect. `npm run sim -- --mutants` runs all mutants. */
const QUICK_MUTANTS =
  'replay-stops-early,credit-leak,recurrence-from-now,follow-ups-dropped,follow-up not relayed,requestId forgotten'

const BUNDLE = script('bundle', 'scripts/test-runner/bundle-threads.ts')

export const QUICK_SUITE: readonly Step[] = [
  typeCheck('types:source', '.'),
  typeCheck('types:viewer', 'sim/viewer/browser'),
  typeCheck('types:dashboard', 'dashboard'),
  script('lint', 'node_modules/@biomejs/biome/bin/biome check --error-on-warnings .'),
  BUNDLE,
  vitest('unit', ['--exclude', LONG_TESTS]),
  {
    name: 'mutants',
    args: ['sim/main.ts', '--mutants', '--mutant', QUICK_MUTANTS, '--seeds', '20', '--minutes', '1'],
    isBackground: true,
  },
  simulation('sim:node', '--seed 1 --seeds 40 --minutes 0.3'),
  simulation('sim:mesh', '--mesh --seed 1 --seeds 12 --minutes 0.15'),
]

export const LONG_SUITE: readonly Step[] = [
  BUNDLE,
  // These tests rebuild `dist`, so they cannot run beside the real-time tests.
  vitest('pack', [...longFiles.pack, '--maxWorkers', '2']),
  { ...script('released', 'test/released/main.mjs'), timeoutMinutes: 40 },
  script('terminal', 'test/terminal/main.ts', ['tmux']),
  script('browser:viewer', 'test/sim/viewer/browser.ts', ['chromium']),
  script('browser:nodes', 'test/dashboard/nodes.ts', ['chromium']),
  script('browser:search', 'test/dashboard/search.ts', ['chromium']),
  script('browser:changes', 'test/dashboard/changes.ts', ['chromium']),
  script('browser:forecast', 'test/dashboard/forecast.ts', ['chromium']),
  script('browser:outage', 'test/dashboard/outage.ts', ['chromium']),
  script('browser:task-page', 'test/dashboard/task-page.ts', ['chromium']),
  script('browser:scenes', 'test/dashboard/scenes.ts', ['chromium']),
  crash('crash:level', '--kills 9'),
  crash('crash:postgres', '--kills 9 --store postgres', ['pg_ctlcluster']),
  crash('crash:redis', '--kills 9 --store redis', ['redis-server']),
  crash('crash:mongodb', '--kills 5 --store mongodb', ['mongod']),
  crash('crash:mongodb-cluster', '--kills 6 --store mongodb --servers 3', ['mongod']),
  crash('crash:etcd', '--kills 5 --store etcd', ['etcd']),
  crash('crash:etcd-cluster', '--kills 6 --store etcd --servers 3', ['etcd']),
  script('partitions', 'test/soak/main.ts mesh-partitions --scenario short', ['unshare', 'ip', 'nft']),
  // This step leaves the least CPU time idle. It comes last, when most background work is done.
  vitest('real-time', longFiles.realTime),

  {
    // A background test may get almost no CPU time, so only the step has a timeout.
    ...vitest('cpu-bound', [...longFiles.cpuBound, '--maxWorkers=2', '--testTimeout=0', '--hookTimeout=0']),
    isBackground: true,
  },
  { ...script('docs', 'scripts/docs.mjs check'), isBackground: true },
  simulation('sim:more-nodes', '--seed 41 --seeds 120 --minutes 0.3'),
  simulation('sim:more-meshes', '--mesh --seed 13 --seeds 128 --minutes 0.15'),
  simulation('sim:strict', '--mesh --mix strict-storm --seed 32 --seeds 40 --minutes 0.15'),
  simulation('sim:flow', '--mesh --mix flow-storm --seed 1 --seeds 20 --minutes 0.2'),
  simulation('sim:timing', '--mesh --mix timing-storm --seed 1 --seeds 10 --minutes 1 --nodes 4'),
  simulation('sim:periods', '--mesh --mix period-storm --seed 1 --seeds 3 --minutes 1 --nodes 3'),
  simulation('sim:one-member', '--mesh --mix timing-crash --seed 1 --seeds 40 --minutes 1 --nodes 1'),
]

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

function simulation(name: string, flags: string): Step {
  return { ...script(name, `sim/main.ts ${flags} --jobs 2`), isBackground: true }
}

function crash(name: string, flags: string, needs?: readonly string[]): Step {
  return script(name, `test/soak/main.ts crash ${flags}`, needs)
}
