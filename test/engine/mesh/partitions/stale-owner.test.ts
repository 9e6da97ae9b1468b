/** An owner may not know a task or its result. It must not report NOT_FOUND while another node knows the task. */

import { afterEach, expect, test } from 'vitest'
import type { Task } from '../../../../src/api/types.ts'
import { type FixtureNode, MeshFixture } from '../fixture.ts'

let bed: MeshFixture

afterEach(async () => {
  bed.switch.heal()
  await bed.stop()
})

const IDS = Array.from({ length: 24 }, (_, i) => `t${i}`)

async function founded(): Promise<[FixtureNode, FixtureNode, FixtureNode]> {
  bed = new MeshFixture(3, { routed: true, segmentChangesMax: 8 })
  bed.handle('work', run => run.taskId)
  await bed.found()
  return bed.nodes as [FixtureNode, FixtureNode, FixtureNode]
}

function scheduled({ api }: FixtureNode, after = 0): Promise<Task[]> {
  return bed.done(api.schedule(IDS.map(id => ({ name: 'work', id, after }))) as Promise<Task[]>)
}

test('a new owner returns the results of tasks that finished before it joined', async () => {
  const [first, , last] = await founded()
  const tasks = await scheduled(first)
  await bed.advance(5000)
  // The node returns with an empty disk and copies only unfinished tasks.
  last.crash()
  last.wipe()
  await bed.restart(last)
  await bed.advance(20_000)
  await bed.settled()
  expect(tasks.some(({ id }) => bed.ownerOf(id) === last)).toBe(true)
  expect(await bed.done(Promise.all(tasks.map(task => task.result())))).toEqual(IDS)
  const runs = await bed.done(Promise.all(IDS.map(id => last.api.runs(id))))
  expect(runs.map(([run]) => run?.state)).toEqual(IDS.map(() => 'completed'))
  const cancelled = await bed.done(Promise.all(IDS.map(id => last.api.cancel(id))))
  expect(cancelled).toEqual(IDS.map(() => false))
  await expect(bed.done(last.api.runs('never-made'))).rejects.toMatchObject({ code: 'NOT_FOUND' })
  await expect(bed.done(last.api.cancel('never-made'))).rejects.toMatchObject({ code: 'NOT_FOUND' })
})

test('a cancel on an owner that lacks the task succeeds once the other replicas return', async () => {
  const [first, second, last] = await founded()
  bed.switch.partition([last.host], [first.host, second.host])
  await bed.advance(20_000)
  await scheduled(first, 120_000)
  first.crash()
  second.crash()
  bed.switch.heal()
  // The remaining node takes ownership without knowing what the others acknowledged.
  await bed.advance(40_000)
  expect(last.engine.mesh?.ranges.status().unsure).toBeGreaterThan(0)
  const cancelled = last.api.cancel('t0')
  await bed.advance(3000)
  await bed.restart(first)
  await bed.restart(second)
  expect(await bed.done(cancelled, 20_000)).toBe(true)
  await bed.advance(120_000)
  expect(bed.entered.map(({ task }) => task).toSorted()).toEqual(IDS.filter(id => id !== 't0').toSorted())
})
