/** Tests tasks with `when.per` across crashes and network partitions. */

import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { TaskDependencies } from '../../../../src/engine/runs/when/when.ts'
import { BEGAN_AT, type FixtureNode, MeshFixture } from '../fixture.ts'

const HOUR_MS = 3_600_000
const REPORT = { id: 'report', name: 'report', when: { all: ['load'], per: 'hour' } } as const

let bed: MeshFixture

afterEach(() => bed.stop())

const reportedPeriods = (): number[] =>
  bed.entered.filter(({ task }) => task === 'report').map(({ scheduledAt }) => BEGAN_AT + scheduledAt)

test('a crash before a period is complete does not count towards the crash limit of its run', async () => {
  bed = new MeshFixture(1, { routed: true })
  bed.handle('load')
  bed.handle('report', (_, node) => node.sleep(5000))
  await bed.found()
  const node = bed.nodes[0] as FixtureNode
  const crash = async (): Promise<void> => {
    node.crash()
    await bed.restart(node)
    await bed.advance(100)
  }
  await bed.call(api => api.schedule(REPORT))
  await crash()
  await bed.call(api => api.schedule({ id: 'load', name: 'load' }))
  await bed.advance(100)
  expect(reportedPeriods()).toHaveLength(1)
  await crash()
  await bed.advance(30_000)
  expect(await bed.call(api => api.runs('report'))).toMatchObject([{ state: 'completed' }])
})

test('a late subscription receives the completions of backfill runs', async () => {
  // Disable the repair on the subscriber's side, which applies only if that side merges first.
  const repair = vi.spyOn(TaskDependencies.prototype, 'missingMarkersOf').mockReturnValue([])
  onTestFinished(() => repair.mockRestore())
  bed = new MeshFixture(2, { routed: true, replicas: 2 })
  bed.handle('load')
  bed.handle('report')
  await bed.found()
  const [one, other] = bed.nodes as [FixtureNode, FixtureNode]
  await bed.call(api => api.schedule({ id: 'load', name: 'load', cron: '30 * * * *' }))
  bed.isolate(one)
  await bed.advance(50_000)
  await bed.done(one.api.schedule(REPORT), 30_000)
  const since = Date.UTC(2020, 0, 1)
  await bed.done(other.api.backfill('load', { since, until: since + 3 * HOUR_MS }), 30_000)
  await bed.advance(10_000)
  bed.switch.heal()
  await bed.settled()
  await bed.advance(40_000)
  expect(new Set(reportedPeriods())).toEqual(
    new Set(Array.from({ length: 3 }, (_, i) => since + i * HOUR_MS)),
  )
})

test('a period gets its run although many later runs completed before the subscription arrived', async () => {
  bed = new MeshFixture(2, { routed: true, replicas: 2 })
  bed.handle('load')
  bed.handle('report')
  await bed.advance(HOUR_MS - 70_000 - (BEGAN_AT % HOUR_MS))
  await bed.found()
  const [one, other] = bed.nodes as [FixtureNode, FixtureNode]
  bed.isolate(one)
  await bed.advance(50_000)
  await bed.done(one.api.schedule(REPORT), 30_000)
  await bed.done(other.api.schedule({ id: 'load', name: 'load', every: '1s' }), 30_000)
  await bed.advance(120_000)
  bed.switch.heal()
  await bed.settled()
  await bed.advance(40_000)
  expect(new Set(reportedPeriods()).size).toBe(2)
})
