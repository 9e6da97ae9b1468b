/** The lane cursors of a restarted node handle faults, running attempts and many tenants. */

import { expect, test } from 'vitest'
import { taskKey } from '../../../src/engine/store/keys.ts'
import { BEGAN_AT } from '../fixture.ts'
import { fill, record, restart, started, times } from './backlog-fixture.ts'

test('startup fails with a clear error if a cursor reads a corrupt record', async () => {
  const bed = await started()
  await fill(bed, [...times(2000), { id: 'damaged', name: 'other' }, ...times(400)])
  const key = taskKey(bed.engine.storage.store.rangeOf('damaged'), 'damaged')
  await bed.stop()
  expect(bed.disk.flipBit(key)).toBe(true)
  bed.disk.latencyMs = call => (call === 'read' ? 10 : 0.2)
  await expect(bed.start()).rejects.toThrow('The record of task "damaged" is corrupt')
})

test('a delayed inOrder task keeps its place if the clock is set back during the scan', async () => {
  const bed = await started()
  const fifo = { name: 'other', inOrder: true, tenant: 'a' }
  await fill(bed, times(20_000))
  await fill(bed, [
    ...times(100, payload => ({ ...fifo, payload })),
    { ...fifo, payload: 100, after: '7s' },
    ...times(400),
  ])
  await restart(bed, 'shutdown', 8000)
  bed.clock.jump(-5000)
  const other = record(bed, 'other')
  await bed.clock.advanceBy(8000)
  await fill(bed, [{ ...fifo, payload: 101 }])
  await bed.clock.advanceBy(500)
  expect([other, bed.engine.isLoading]).toEqual([times(102, i => i), true])
  await bed.stop()
})

test("a handler's waiting limit does not wait for another handler's tenants", async () => {
  const bed = await started()
  await fill(
    bed,
    times(12_000, i => ({ tenant: `t${i % 3000}` })),
  )
  await fill(bed, [...times(200, i => ({ name: 'other', tenant: `t${i}`, after: '1d' })), ...times(400)])
  await restart(bed, 'shutdown')
  bed.node.handle('other', () => undefined, { limit: { waiting: 100 } })
  await bed.clock.advanceBy(5)
  expect(await bed.done(bed.node.schedule({ name: 'other' }))).toMatchObject({ status: 'created' })
  expect(bed.engine.isLoading).toBe(true)
  await bed.stop()
})

test('concurrent calls do not exceed a waiting limit during the scan', async () => {
  const bed = await started()
  await fill(bed, [...times(10_000), ...times(300, () => ({ name: 'other', after: 1 })), ...times(400)])
  await restart(bed, 'shutdown')
  bed.node.handle('other', () => undefined, { limit: { waiting: 310 } })
  await bed.done(bed.node.freeze({ for: '1h' }))
  const calls = []
  for (let i = 0; i < 30; i++) {
    calls.push(bed.node.schedule({ id: `call-${i}`, name: 'other' }).catch(({ code }) => code))
    await bed.clock.advanceBy(0.1)
  }
  const outcomes = await bed.done(Promise.all(calls), 5000)
  expect([outcomes.filter(each => each === 'QUEUE_FULL').length, bed.engine.isLoading]).toEqual([20, true])
  await bed.stop()
})

test('the attempts that were running are found before the scan reaches them', async () => {
  const bed = await started()
  await fill(bed, times(4000))
  bed.node.handle('slow', () => new Promise(() => undefined), { concurrency: 20 })
  await fill(
    bed,
    times(20, i => ({ id: `slow-${i}`, name: 'slow' })),
  )
  await bed.clock.advanceBy(2000)
  await fill(bed, times(400))
  await restart(bed, 'crash')
  await bed.clock.advanceBy(100)
  const { withoutWorker } = await bed.done(bed.node.status())
  expect(withoutWorker).toContainEqual({ name: 'slow', waiting: 20 })
  expect(bed.engine.isLoading).toBe(true)
  await bed.stop()
})

test('a backfill keeps its concurrency during the scan', async () => {
  const bed = await started()
  await fill(
    bed,
    times(6000, () => ({ at: BEGAN_AT - 100 * 86_400_000 })),
  )
  await fill(bed, [{ id: 'daily', name: 'report', every: '1d' }])
  await bed.done(
    bed.node.backfill('daily', { since: BEGAN_AT - 60 * 86_400_000, until: BEGAN_AT, concurrency: 30 }),
  )
  await fill(bed, times(400))
  await restart(bed, 'shutdown')
  let running = 0
  bed.node.handle('report', () => new Promise(() => running++), { concurrency: 40 })
  await bed.clock.advanceBy(500)
  expect([running, bed.engine.isLoading]).toEqual([30, true])
  bed.crash()
})
