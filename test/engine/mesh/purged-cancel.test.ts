/** The majority cancels a task while its owner is isolated, and may purge the record before the partition heals. */

import { afterEach, expect, test } from 'vitest'
import { type FixtureNode, MeshFixture } from './fixture.ts'

let bed: MeshFixture
afterEach(async () => {
  bed.switch.heal()
  await bed.stop()
})

test.each([false, true])(
  'result() settles after a cancel on the other side of a partition (record purged: %s)',
  async isForgotten => {
    bed = new MeshFixture(3, { endedKeepMs: 5000 })
    bed.handle('slow', (_, node: FixtureNode) => node.sleep(60_000))
    await bed.found()
    const alone = bed.ownerOf('t')
    const others = bed.nodes.filter(node => node !== alone)
    const task = await bed.done(alone.api.schedule({ name: 'slow', id: 't', every: 20_000 }))
    await bed.advance(10_000)
    bed.switch.partition(
      [alone.host],
      others.map(({ host }) => host),
    )
    await bed.advance(15_000)
    const cancels = others.map(({ api }) => api.cancel('t').catch(() => 'not here'))
    expect(await bed.done(Promise.all(cancels), 10_000)).toContain(true)
    if (isForgotten) {
      await bed.advance(30_000)
      // A restart empties the send logs, which still contain the cancel.
      for (const node of others) {
        node.crash()
        await bed.restart(node)
      }
    }
    await bed.advance(20_000)
    let isTold = false
    const told = (): void => {
      isTold = true
    }
    task.result().then(told, told)
    await bed.advance(1000)
    expect(isTold).toBe(false)
    const healedAt = bed.clock.monotonic()
    bed.switch.heal()
    await bed.settled()
    await bed.advance(60_000)
    expect(isTold).toBe(true)
    expect(bed.entered.filter(({ at }) => at > healedAt + 10_000)).toEqual([])
  },
)
