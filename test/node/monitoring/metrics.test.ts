import { expect, test } from 'vitest'
import { HANDLERS_MAX, OTHER_HANDLERS_LABEL } from '../../../src/engine/events/events.ts'
import type { Buckets } from '../../../src/lib/histogram.ts'
import { NodeFixture } from '../fixture.ts'

/** The value of each sample by its labels. */
function samplesOf(bed: NodeFixture, name: string): Record<string, number | Buckets> {
  const metric = bed.engine.metrics().find(each => each.name === name)
  expect(metric, name).toBeDefined()
  return Object.fromEntries(
    (metric?.samples ?? []).map(({ labels, value }) => [Object.values(labels).join(' '), value]),
  )
}

test('runs are counted by handler and outcome, and retries are counted separately', async () => {
  const bed = new NodeFixture()
  bed.handle('good')
  bed.handle('bad', () => {
    throw new Error('no')
  })
  await bed.start()
  const { node } = bed
  await bed.done(node.schedule([{ name: 'good' }, { name: 'good' }, { name: 'bad', retry: 2 }]))
  await bed.done(node.schedule({ id: 'never', name: 'good', after: '1h' }))
  await bed.done(node.cancel('never'))
  await bed.clock.advanceBy(10_000)
  const runs = samplesOf(bed, 'carillon_runs_total')
  expect(runs).toMatchObject({
    'good completed': 2,
    'good cancelled': 1,
    'bad failed': 1,
    'bad completed': 0,
  })
  expect(samplesOf(bed, 'carillon_retries_total')).toEqual({ good: 0, bad: 1 })
  expect(samplesOf(bed, 'carillon_dead_tasks')).toEqual({ '': 1 })
})

test('scheduling lag is measured from the scheduled time to the first attempt', async () => {
  const bed = new NodeFixture()
  bed.handle('work')
  await bed.start()
  await bed.done(bed.node.schedule({ name: 'work', at: bed.clock.now() - 3000 }))
  await bed.clock.advanceBy(1000)
  const { work } = samplesOf(bed, 'carillon_scheduling_lag_seconds') as { work: Buckets }
  expect(work.counts[work.bounds.indexOf(5000)]).toBe(1)
  expect(work.sum).toBeGreaterThanOrEqual(3000)
})

test('waiting runs are reported per handler, and handlers beyond the limit share one label', async () => {
  const bed = new NodeFixture()
  await bed.start()
  const names = Array.from({ length: HANDLERS_MAX + 5 }, (_, i) => `nobody-${i}`)
  await bed.done(bed.node.schedule(names.map(name => ({ name }))))
  await bed.clock.advanceBy(100)
  const waiting = samplesOf(bed, 'carillon_waiting_runs')
  expect(Object.keys(waiting)).toHaveLength(HANDLERS_MAX + 1)
  expect(waiting[OTHER_HANDLERS_LABEL]).toBe(5)
})

test('a commit is timed', async () => {
  const bed = new NodeFixture()
  await bed.start()
  await bed.done(bed.node.schedule({ name: 'work', after: '1h' }))
  const { '': commits } = samplesOf(bed, 'carillon_commit_seconds') as { '': Buckets }
  expect(commits.counts.reduce((sum, count) => sum + count)).toBeGreaterThan(0)
  expect(commits.sum).toBeGreaterThan(0)
})

test('a closing node reports why it is not ready', async () => {
  const bed = new NodeFixture()
  bed.handle('slow', () => new Promise(() => undefined))
  await bed.start()
  expect(bed.engine.notReadyReason).toBeUndefined()
  await bed.done(bed.node.schedule({ name: 'slow' }))
  await bed.clock.advanceBy(10)
  const closed = bed.node.close({ graceMs: 500 })
  await bed.clock.advanceBy(100)
  expect(bed.engine.notReadyReason).toContain('shutting down')
  await bed.done(closed)
})
