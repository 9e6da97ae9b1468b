/**
 * Opening an occurrence is not journaled, but any later change to the task records that its time has passed. A crash
 * must not lose such an occurrence.
 */

import { describe, expect, test } from 'vitest'
import { BEGAN_AT, NodeFixture } from '../fixture.ts'

/** Returns the scheduled times that ran. They are sorted because recovered runs interleave with newly due runs. */
const instantsOf = (bed: NodeFixture): number[] =>
  [...new Set(bed.entered.map(each => each.scheduledAt))].sort((a, b) => a - b)

describe('an occurrence that waits for a worker', () => {
  test('is not lost in a crash after an earlier occurrence has finished', async () => {
    const bed = new NodeFixture({}, { concurrency: 1 })
    let ms = 3500
    bed.handle('slow', () => bed.sleep(ms))
    await bed.start()
    const task = { id: 't', name: 'slow', every: 100, start: BEGAN_AT + 1000, max: 40 }
    await bed.done(bed.node.schedule(task))
    await bed.until(4600)
    ms = 1
    bed.crash()
    await bed.start()
    await bed.until(10_000)
    expect(instantsOf(bed)).toEqual(Array.from({ length: 40 }, (_, i) => 1000 + i * 100))
    await bed.stop()
  })

  test('is not lost in a crash after its task was paused', async () => {
    const bed = new NodeFixture()
    await bed.start()
    await bed.done(bed.node.schedule({ id: 't', name: 'later', every: '1m' }))
    await bed.until(60_100)
    await bed.done(bed.node.pause('t'))
    bed.crash()
    bed.handle('later')
    await bed.start()
    await bed.until(300_000)
    await bed.done(bed.node.resume('t'))
    await bed.until(301_000)
    expect(instantsOf(bed)).toEqual([60_000])
    await bed.stop()
  })

  test('is not lost in a crash after its task was triggered', async () => {
    const bed = new NodeFixture()
    await bed.start()
    await bed.done(bed.node.schedule({ id: 't', name: 'later', every: '1h', start: BEGAN_AT + 1000 }))
    await bed.until(2000)
    await bed.done(bed.node.trigger('t'))
    bed.crash()
    bed.handle('later')
    await bed.start()
    await bed.until(5000)
    expect(instantsOf(bed)).toEqual([1000, 2000])
    await bed.stop()
  })
})

test('a task that is rescheduled to an earlier time while its run waits is not lost in a crash', async () => {
  const bed = new NodeFixture()
  await bed.start()
  await bed.done(bed.node.schedule({ id: 't', name: 'later', at: BEGAN_AT + 1000 }))
  await bed.until(2000)
  const { status } = await bed.done(bed.node.schedule({ id: 't', name: 'other', at: BEGAN_AT + 500 }))
  expect(status).toBe('replaced')
  bed.crash()
  bed.handle('later')
  bed.handle('other')
  await bed.start()
  await bed.until(5000)
  expect(bed.entered.map(each => each.name)).toEqual(['other'])
  await bed.stop()
})
