/** Replication reads the records of a backlog without keeping them in memory. */

import { expect, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../../src/engine/config.ts'
import { MeshFixture, RANGES } from '../fixture.ts'

const TASKS = 400
/** Each task weighs 100 units, so memory has room for 40 tasks. */
const ENGINE = {
  payloadUnitBytes: 10,
  dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 400 },
  backlogMax: 400,
  dueLoader: { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 4000 },
}

test('a replica evicts the records that it has read for a copy, and still runs them after a takeover', async () => {
  const bed = new MeshFixture(1, { engine: ENGINE, segmentChangesMax: 1, routed: true })
  await bed.found()
  const [first] = bed.nodes
  const tasks = Array.from({ length: TASKS }, (_, i) => ({
    id: `t${i}`,
    name: 'work',
    tenant: `t${i}`,
    payload: 'x'.repeat(998),
  }))
  await bed.done(first.api.schedule(tasks))
  await bed.advance(5000)
  await bed.restart(bed.add())
  await bed.advance(30_000)
  const sizes = (): number[] => bed.up.map(({ engine }) => engine.storage.store.size)
  expect(Math.max(...sizes())).toBeLessThan(40)
  await bed.done(first.engine.stop(0), 30_000)
  first.crash()
  await bed.restart(first)
  await bed.advance(30_000)
  // Later copies and hash comparisons read all records again.
  for (const { engine } of bed.up)
    for (let range = 0; range < RANGES; range++)
      engine.storage.store.mesh.page(range, undefined, TASKS, () => undefined)
  await bed.advance(5000)
  expect(Math.max(...sizes())).toBeLessThan(40)

  const started: string[] = []
  first.api.handle('work', run => void started.push(run.taskId))
  bed.nodes[1].crash()
  await bed.advance(120_000)
  expect(started.sort()).toEqual(tasks.map(({ id }) => id).sort())
})
