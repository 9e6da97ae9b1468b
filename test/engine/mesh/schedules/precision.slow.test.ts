/** Tests grouped low-precision tasks in a mesh, whose replicas must not mistake the delay for a failed owner. */

import { afterEach, expect, test } from 'vitest'
import type { Guarantee } from '../../../../src/model/task/policy/policy.ts'
import { BEGAN_AT, type FixtureNode, MeshFixture } from '../fixture.ts'

const COUNT = 600
let bed: MeshFixture

afterEach(() => bed.stop())

/** Schedules 100 tasks per second on three nodes. The first is due in a second. */
async function scheduleSeries(guarantee: Guarantee): Promise<void> {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('work')
  await bed.found()
  const from = BEGAN_AT + bed.now + 1000
  const task = { name: 'work', precision: 'low', guarantee } as const
  await bed.call(node =>
    node.schedule(Array.from({ length: COUNT }, (_, i) => ({ ...task, id: `task-${i}`, at: from + i * 10 }))),
  )
}

const lags = (): number[] => bed.entered.map(({ at, scheduledAt }) => at - scheduledAt)
const startedTasks = (): number => new Set(bed.entered.map(({ task }) => task)).size

test.each(['at-least-once', 'at-most-once', 'exactly-once'] as const)(
  'each grouped %s task starts once, on its owner and within about a second',
  async guarantee => {
    await scheduleSeries(guarantee)
    await bed.advance(10_000)
    expect([bed.entered.length, startedTasks()]).toEqual([COUNT, COUNT])
    expect(bed.entered.filter(({ task, node }) => node !== bed.ownerOf(task).number)).toEqual([])
    expect(Math.max(...lags())).toBeGreaterThan(500)
    expect(Math.max(...lags())).toBeLessThan(1200)
    await bed.expectConverged()
  },
)

test('the next owners start the grouped tasks of a crashed node within the allowed delay', async () => {
  await scheduleSeries('at-least-once')
  await bed.advance(3300)
  ;(bed.nodes[2] as FixtureNode).crash()
  await bed.advance(15_000)
  expect(startedTasks()).toBe(COUNT)
  expect(Math.max(...lags())).toBeLessThan(10_000)
})

test('a node that stops gracefully replicates its waiting completions', async () => {
  await scheduleSeries('at-least-once')
  await bed.advance(3000)
  const startsOnLeaver = (): number => bed.entered.filter(({ node }) => node === bed.nodes[2]?.number).length
  // Stop the node just after it has run a group.
  for (const before = startsOnLeaver(); startsOnLeaver() === before; ) await bed.advance(10)
  await bed.advance(20)
  await bed.nodes[2]?.stop(1000)
  await bed.advance(15_000)
  expect([bed.entered.length, startedTasks()]).toEqual([COUNT, COUNT])
})
