/** A standalone node starts the commit of a large batch before it queues the batch's runs. */

import { expect, test } from 'vitest'
import { NodeFixture } from '../fixture.ts'

const batchOf = (count, options = {}) =>
  Array.from({ length: count }, (_, payload) => ({ name: 'work', payload, ...options }))

test.each([[{}], [{ misfire: 'skip' }], [{ guarantee: 'at-most-once' }]])(
  'a batch with the options %j is acknowledged after one commit, and starts in order',
  async options => {
    const bed = new NodeFixture()
    await bed.start()
    const started = []
    bed.handle('work', ({ payload }) => bed.sleep(1000 * started.push(payload)))
    await bed.clock.advanceBy(100)
    const commitsBefore = bed.engine.status.counters.commits
    const commits = await bed.done(
      bed.node.schedule(batchOf(40, options)).then(() => bed.engine.status.counters.commits),
    )
    expect(commits - commitsBefore).toBe(1)
    await bed.clock.advanceBy(100)
    expect(started).toEqual(batchOf(40).map(({ payload }) => payload))
  },
)

test('a `waiting` limit counts the earlier tasks of the same batch', async () => {
  const bed = new NodeFixture()
  await bed.start()
  bed.node.handle('work', () => undefined, { limit: { rate: '1/h', waiting: 25 } })
  await bed.clock.advanceBy(100)
  const error = await bed.done(bed.node.schedule(batchOf(40)).catch(error => error))
  expect(error.results.filter(result => result === 'created')).toHaveLength(25)
})
