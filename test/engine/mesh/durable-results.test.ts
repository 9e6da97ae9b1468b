/** `result()` reports the end of an at-least-once run only once a write quorum has stored that end. */

import { expect, test } from 'vitest'
import { MeshFixture } from './fixture.ts'

test.each([
  ['an id', { id: 'a' }],
  ['a key', { key: 'a' }],
])(
  'an isolated owner withholds the result of a task with %s until the partition heals',
  async (_, identity) => {
    const bed = new MeshFixture(3, { routed: true })
    bed.handle('work', (_, node) => node.sleep(1000).then(() => 'done'))
    await bed.found()
    const options = { ...identity, name: 'work', at: Math.ceil(bed.clock.now()) + 1000 }
    const { id } = await bed.call(node => node.schedule(options))
    const owner = bed.ownerOf(id)
    const task = await bed.done(owner.api.schedule(options))
    await bed.advance(1500)
    const others = bed.nodes.filter(node => node !== owner).map(({ host }) => host)
    bed.switch.partition([owner.host], others)

    const results: unknown[] = []
    const ask = () => void task.result().then(result => results.push(result))
    ask()
    await bed.advance(2000)
    expect(await bed.done(owner.api.runs(id))).toMatchObject([{ state: 'completed' }])
    ask()
    await bed.advance(20_000)
    expect(results).toEqual([])

    bed.switch.heal()
    await bed.advance(30_000)
    expect(results).toEqual(['done', 'done'])
    await bed.stop()
  },
)

test('the survivor of a two-node mesh reports earlier and new results, also after a restart', async () => {
  const bed = new MeshFixture(2, { routed: true, replicas: 2 })
  // A failed run stays in its record, so every result() call checks the quorum.
  bed.handle('work', () => Promise.reject(new Error('broken')))
  await bed.found()
  const schedule = (id: string) => bed.call(node => node.schedule({ id, name: 'work', retry: false }))
  const expectResults = async () => {
    await bed.advance(30_000)
    for (const id of ['earlier', 'new'])
      expect(await bed.call(node => node.result(id))).toMatchObject({ state: 'failed' })
  }
  await schedule('earlier')
  await bed.advance(2000)
  bed.ownerOf('earlier').crash()
  await bed.advance(30_000)
  await schedule('new')
  await expectResults()

  const survivor = bed.up[0]!
  survivor.crash()
  await bed.restart(survivor)
  await expectResults()
  await bed.stop()
})
