/** An occurrence that has received a message keeps it through downtime and a manual retry. */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import { BEGAN_AT, NodeFixture } from '../fixture.ts'

const FIRST_AT = BEGAN_AT + 10_000
const INTERVAL_MS = 600_000
const RECURRING = { id: 'report', name: 'report', every: INTERVAL_MS, anchor: FIRST_AT, start: FIRST_AT }

/** Returns a handler that collects the message of the first occurrence. */
function receiverOf(received: unknown[]): (run: Run) => Promise<void> {
  return async run => {
    if (run.scheduledAt === FIRST_AT) received.push(await run.waitFor('note', { timeout: '1s' }))
  }
}

describe.each(['node', 'handler'])('while the %s is missing', missing => {
  test.each([
    ['a one-off task', { id: 'report', name: 'report', at: FIRST_AT, misfire: 'skip' }, 0],
    ['misfire: skip', { ...RECURRING, misfire: 'skip' }, 3],
    ['misfire: once', { ...RECURRING, misfire: 'once' }, 2],
    ['misfire: all', { ...RECURRING, misfire: { kind: 'all', max: 2 } }, 1],
  ] as const)('an occurrence with a message is not missed (%s)', async (_, task, missedCount) => {
    const bed = new NodeFixture()
    const received: unknown[] = []
    await bed.start()
    await bed.done(bed.node.schedule(task))
    const id = await bed.done(bed.node.send('report', 'note', 'hello'))
    const downtimeMs = 3.5 * INTERVAL_MS
    await (missing === 'node' ? bed.away(downtimeMs) : bed.clock.advanceBy(downtimeMs))
    const result = bed.node.result(id)
    await bed.clock.advanceBy(10)
    bed.handle('report', receiverOf(received))
    await bed.clock.advanceBy(5000)
    expect(received).toEqual(['hello'])
    expect(await bed.done(result)).toMatchObject({ state: 'completed' })
    expect(bed.eventsOf('missed').reduce((sum, { count }) => sum + count, 0)).toBe(missedCount)
    await bed.stop()
  })
})

test('an occurrence that has failed before its first step receives its message after a retry', async () => {
  const bed = new NodeFixture()
  const received: unknown[] = []
  const receive = receiverOf(received)
  bed.handle('report', run => (run.attempt === 1 ? Promise.reject(new Error('down')) : receive(run)))
  await bed.start()
  await bed.done(bed.node.schedule({ ...RECURRING, retry: false }))
  const id = await bed.done(bed.node.send('report', 'note', 'hello'))
  await bed.clock.advanceBy(20_000)
  await bed.done(bed.node.retry(id))
  await bed.clock.advanceBy(5000)
  expect(received).toEqual(['hello'])
  await bed.stop()
})
