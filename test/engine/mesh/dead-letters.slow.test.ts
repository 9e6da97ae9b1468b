import { expect, onTestFinished, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { listed } from '../../node/fixture.ts'
import type { MeshFixtureOptions } from './fixture.ts'
import { EXACTLY_ONCE, idsOf, StrictFixture } from './strict/strict-fixture.ts'

const IDS = idsOf('t', 60)

/** Starts three members with 60 dead tasks, half of them exactly-once. Only two have a recent result. */
async function startWithDeadTasks(options: MeshFixtureOptions = {}): Promise<StrictFixture> {
  const history = { deadResultsMax: 2, ...options.history }
  const bed = new StrictFixture(3, { ...options, routed: true, segmentChangesMax: 8, history })
  onTestFinished(() => bed.stop())
  bed.handle('sync', run => run.payload ?? Promise.reject(new Error('down')))
  await bed.found()
  for (const [i, id] of IDS.entries()) {
    await bed.done(bed.api.schedule({ id, name: 'sync', retry: false, ...(i % 2 === 0 && EXACTLY_ONCE) }))
    await bed.done(bed.api.result(id))
  }
  return bed
}

async function expectDead(bed: StrictFixture, ids: readonly string[]): Promise<void> {
  const tasks = await bed.done(listed(bed.api.tasks({ state: 'dead' })))
  expect(tasks.map(({ id }) => id).sort()).toEqual(ids.toSorted())
  expect(bed.up.reduce((sum, { engine }) => sum + engine.status.tasks.dead, 0)).toBe(3 * ids.length)
}

test('dead letters move with their ranges, survive restarts, and can be retried on a new owner', async () => {
  const bed = await startWithDeadTasks()
  await bed.restart(bed.add())
  await bed.advance(180_000)
  await expectDead(bed, IDS)
  for (const id of IDS.slice(0, 20)) await bed.done(bed.api.retry(id, { payload: 'fixed' }))
  await bed.advance(2000)
  for (const node of bed.nodes) {
    node.crash()
    await bed.restart(node)
    await bed.settled()
  }
  await expectDead(bed, IDS.slice(20))
})

test('dead letters expire after their owner has failed', async () => {
  const { lifecycle } = DEFAULT_OPTIONS
  const bed = await startWithDeadTasks({ engine: { lifecycle: { ...lifecycle, deadMs: 120_000 } } })
  bed.nodes[2]?.crash()
  await bed.advance(130_000)
  await expectDead(bed, [])
})

test('the members together discard only the dead letters beyond the limit', async () => {
  const bed = await startWithDeadTasks({ history: { deadMax: 25 } })
  await bed.advance(25_000)
  await expectDead(bed, IDS.slice(-25))
})
