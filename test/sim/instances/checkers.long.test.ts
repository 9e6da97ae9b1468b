/** Runs the operations of the instance simulation, and proves with injected bugs that its checkers can fail. */

import { expect, test } from 'vitest'
import {
  FAULTS,
  type InstancesPlan,
  type Operation,
  planInstances,
  ROUTINE_OPERATIONS,
} from '../../../sim/instances/plan.ts'
import { runInstances } from '../../../sim/instances/world.ts'
import type { Mutant } from '../../../sim/mutants/mutant.ts'
import { patchMutant } from '../../../sim/mutants/patched.ts'
import { DatabaseContact } from '../../../src/adapters/stores/databases/database-contact.ts'
import { RecentWrites } from '../../../src/adapters/stores/databases/recent-writes.ts'
import { BaseClient } from '../../../src/api/base-client.ts'
import { Storage } from '../../../src/engine/assembly/storage.ts'
import { HeldPermits } from '../../../src/engine/client/held-permits.ts'
import { AttemptReconciler } from '../../../src/engine/dispatch/remote/attempt-reconciler.ts'
import { Engine } from '../../../src/engine/engine.ts'
import { Backlog } from '../../../src/engine/runs/backlog/backlog.ts'
import { Lane } from '../../../src/engine/runs/backlog/backlog-lanes.ts'
import { DueLoader } from '../../../src/engine/timers/due-loader.ts'
import { CarillonError } from '../../../src/errors.ts'

const planOf = (operations: readonly Operation[], more?: Partial<InstancesPlan>): InstancesPlan => ({
  ...{ schedulers: 1, nodes: 3, latencyMs: 3, seesSessions: true, operations },
  ...more,
})

const returning = <T extends object>(target: T, method: keyof T & string, value?: unknown): Mutant =>
  patchMutant(method, '', target, method, () => () => value)

test('every plan has a fault, and consecutive seeds cover all operations', () => {
  const plans = FAULTS.map((_, i) => planInstances(1 + i).operations)
  for (const operations of plans) expect(FAULTS.filter(fault => operations.includes(fault))).not.toEqual([])
  expect(plans.flat()).toEqual(expect.arrayContaining([...FAULTS, ...ROUTINE_OPERATIONS]))
})

test.each([
  planOf(['scale', 'deploy', 'restart-all']),
  planOf(['stall-scheduler', 'lose-writes', 'outage', 'fail-engine', 'close-in-outage']),
  planOf(['deploy'], { schedulers: 2 }),
  planOf(['poison'], { seesSessions: false, nodes: 2 }),
])('$schedulers schedulers keep the invariants during $operations', async plan => {
  expect((await runInstances({ seed: 1 }, plan)).faults).toEqual([])
})

/** Makes the first scan of every engine but the first take `ms`, as a large backlog does. */
function slowStartupScan(ms: number): Mutant {
  const scans = new Map<object, 'waiting' | 'over'>()
  return patchMutant('slow scan', '', DueLoader.prototype, 'advance', advance => {
    return function (this: object, now: number) {
      if (scans.size === 0) scans.set(this, 'over')
      if (scans.has(this)) return scans.get(this) === 'over' ? advance.call(this, now) : undefined
      scans.set(this, 'waiting')
      return new Promise(resolve => setTimeout(resolve, ms)).then(() => {
        scans.set(this, 'over')
        return advance.call(this, now)
      })
    }
  })
}

test.each([1, 2])('a successor that loads its tasks for 25 s repeats no attempt (seed %i)', async seed => {
  const mutant = slowStartupScan(25_000)
  const { failures } = await runInstances({ seed, mutant }, planOf(['replace-scheduler']))
  // The runs that are due, and the calls about strict tasks, still wait for the scan.
  expect(failures.filter(({ kind }) => kind === 'safety')).toEqual([])
})

test('the runs of a killed standby restart within two seconds, and the seed is repeatable', async () => {
  const plan = planOf(['kill-standby'], { nodes: 2 })
  const { faults, counters, hash } = await runInstances({ seed: 1 }, plan)
  expect(faults).toEqual([])
  expect(counters['max ms until a lost attempt restarts']).toBeLessThan(2000)
  expect((await runInstances({ seed: 1 }, plan)).hash).toBe(hash)
})

test.each([3, 6])(
  'the only node closes although its database fails during the shutdown (seed %i)',
  async seed => {
    const plan = planOf(['close-in-outage'], { nodes: 1, latencyMs: 15 })
    expect((await runInstances({ seed }, plan)).faults).toEqual([])
  },
)

test('a standby keeps its attempts when it leaves one closing scheduler and the other rejects it', async () => {
  const plan = planOf(['close-together', 'close-together'], { schedulers: 2, nodes: 2 })
  expect((await runInstances({ seed: 9 }, plan)).faults).toEqual([])
})

test('a client keeps its attempts when all schedulers close together without a standby', async () => {
  const plan = planOf(['restart-all'], { schedulers: 2, nodes: 2, hasClientWorker: true })
  expect((await runInstances({ seed: 3 }, plan)).faults).toEqual([])
})

test('a scheduler closes although its database fails during an index flush', async () => {
  const plan = planOf(['silence', 'close-together', 'close-in-outage', 'kill-in-handover'], {
    schedulers: 3,
    nodes: 6,
  })
  expect((await runInstances({ seed: 1015 }, plan)).faults).toEqual([])
})

const eventsForAll = patchMutant('broadcast', '', Engine.prototype, 'attach', attach => {
  return function (this: unknown, channel, options) {
    return attach.call(this, channel, Object.assign({}, options, { isInstance: false }))
  }
})

const permanentFailure = patchMutant('permanent', '', Engine.prototype, 'failed', failed => {
  return function (this: unknown) {
    return failed.call(this, new CarillonError('STORE_CORRUPT', 'an injected failure'))
  }
})

const uncountedLoads = patchMutant('loads', '', Lane.prototype, 'addLoading', addLoading => {
  return function (this: unknown, by) {
    return addLoading.call(this, by < 0 ? by - 1 : by)
  }
})

const ignoredMisfire = patchMutant('misfire', '', BaseClient.prototype, 'schedule', schedule => {
  return function (this: unknown, task) {
    return schedule.call(
      this,
      task.misfire === undefined ? task : { ...task, misfire: { kind: 'skip', after: '1s' } },
    )
  }
})

const MUTANTS: ReadonlyArray<
  [checker: string, bug: string, Mutant, Operation, Partial<InstancesPlan>?, number?]
> = [
  ['repeats', 'ignored attempt reports', returning(AttemptReconciler.prototype, 'take'), 'kill-scheduler'],
  ['limits', 'forgotten permits', returning(HeldPermits.prototype, 'claimIn'), 'fail-engine'],
  [
    'durability',
    'lost writes that are not restored',
    returning(RecentWrites.prototype, 'missingAfter'),
    'lose-writes',
  ],
  [
    'slots',
    'an outage that counts as silence',
    returning(DatabaseContact.prototype, 'isSteady', true),
    'silence',
  ],
  [
    'leases',
    'runs that start without a lease',
    returning(Storage.prototype, 'isLeasedAndReachable', true),
    'silence',
    { hasSchedules: true, nodes: 1 },
  ],
  ['events', 'events that reach every node', eventsForAll, 'drain'],
  ['survival', 'a node that ends with its engine', permanentFailure, 'fail-engine'],
  ['exceptions', 'a violated invariant', uncountedLoads, 'scale', { hasBacklog: true }],
  [
    'durability',
    'a backlog that a successor forgets',
    returning(Backlog.prototype, 'addStored'),
    'replace-scheduler',
    { hasBacklog: true },
    4,
  ],
  ['recurrence', 'dropped occurrences', ignoredMisfire, 'power-cut', { hasSchedules: true, nodes: 1 }],
]

test.each(MUTANTS)('the %s checker finds %s', async (checker, _bug, mutant, operation, more, seed) => {
  const { failures } = await runInstances({ seed: seed ?? 1, mutant }, planOf([operation], more))
  expect(failures.map(each => each.checker)).toContain(checker)
})
