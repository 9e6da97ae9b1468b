/** Tests which runs are suspects after a node crash. */

import { expect, test } from 'vitest'
import { CrashSuspectTracker } from '../../../src/engine/runs/crashes/crash-tracker.ts'
import { BEGAN_AT, type FixtureNode, MeshFixture } from './fixture.ts'

/**
 * Bootstraps the mesh and schedules those of `length` IDs that node 0 owns. They are due in two seconds, and that
 * node loses power after `crashAfterMs`.
 */
async function dueAtTheDead(bed: MeshFixture, length: number, crashAfterMs = 1000): Promise<string[]> {
  await bed.found()
  const dead = bed.nodes[0] as FixtureNode
  const ids = Array.from({ length }, (_, i) => `due-${i}`).filter(id => bed.ownerOf(id) === dead)
  const at = BEGAN_AT + bed.now + 2000
  for (const id of ids) await bed.done(dead.api.schedule({ name: 'work', id, at }))
  await bed.advance(crashAfterMs)
  dead.crash({ powerCut: true })
  return ids
}

test('replicas agree while runs wait in quarantine', async () => {
  const bed = new MeshFixture(3)
  bed.handle('work', (_, node) => node.sleep(30_000))
  await dueAtTheDead(bed, 40, 3000)
  await bed.clock.runUntil(() => bed.entered.some(({ attempt }) => attempt > 1), 30_000)
  await bed.restart(bed.nodes[0]!)
  await bed.advance(3000)
  bed.nodes[1]!.crash()
  await bed.restart(bed.nodes[1]!)
  await bed.advance(10_000)
  expect(bed.up.some(({ engine }) => !engine.execution.recovery.quarantine.isEmpty)).toBe(true)
  await bed.expectConverged()
})

test('a run may have started on a dead node only if it was due before the failure was detected', () => {
  let now = 1000
  const starts = new CrashSuspectTracker(
    () => now,
    () => now,
    () => [3],
  )
  const member = { type: 'member', node: 'n', store: 's', addresses: [] } as const
  const mayHaveBegun = (instant: number) =>
    starts.mayHaveBegun({
      instant,
      retryAt: 0,
      returned: 0,
      record: { range: 3, definition: { policy: {} } },
    } as never)
  starts.read({ ...member, state: 'live' })
  starts.read({ ...member, state: 'away' })
  now = 1060
  expect(mayHaveBegun(1000)).toBe(false)
  starts.acquired(3)
  expect([999, 1000, 1001, 1060].map(mayHaveBegun)).toEqual([true, true, false, false])
})

test('a suspect that reaches a sleep wakes on time', async () => {
  const bed = new MeshFixture(3)
  const lateMs = new Map<string, number>()
  const until = BEGAN_AT + 60_000
  bed.handle('work', async (run, node) => {
    await run.sleep(Math.max(1, until - BEGAN_AT - bed.now))
    lateMs.set(run.taskId, BEGAN_AT + bed.now - until)
    await node.sleep(2000)
  })
  const ids = await dueAtTheDead(bed, 20)
  await bed.advance(90_000)
  expect(ids.length).toBeGreaterThan(4)
  expect([...lateMs.keys()].sort()).toEqual(ids.sort())
  expect(Math.max(...lateMs.values())).toBeLessThan(200)
  await bed.expectConverged()
})

test.each(['restart', 'takeover'])(
  'runs that become due after a %s are not suspects once a fast clock is corrected',
  kind => {
    let now = 10_000
    let aheadMs = 400_000
    const starts = new CrashSuspectTracker(
      () => now + aheadMs,
      () => now,
      () => [3],
    )
    if (kind === 'restart') starts.recordUncleanShutdown(now + aheadMs)
    else {
      for (const state of ['live', 'away'] as const)
        starts.read({ type: 'member', node: 'n', store: 's', addresses: [], state })
      starts.acquired(3)
    }
    aheadMs = 0
    now = 20_000
    const run = { retryAt: 0, returned: 0, record: { range: 3, definition: { policy: {} } } }
    expect([10_000, 15_000].map(instant => starts.mayHaveBegun({ ...run, instant } as never))).toEqual([
      true,
      false,
    ])
  },
)

test('an interrupted run is not sent to the unreachable node again', async () => {
  const bed = new MeshFixture(3)
  await bed.found()
  const owner = bed.ownerOf('a')
  owner.api.handle('work', () => owner.sleep(120_000))
  await bed.done(owner.api.schedule({ id: 'a', name: 'work' }))
  await bed.advance(1000)
  owner.crash({ powerCut: true })
  await bed.advance(30_000)
  expect(await bed.call(node => node.runs('a'))).toMatchObject([{ state: 'queued', attempt: 1 }])
})
