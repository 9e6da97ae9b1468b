/** Setting the clock back neither reorders nor stalls `inOrder` tasks. */

import { describe, expect, test } from 'vitest'
import { NodeFixture, SHORT_SEGMENTS } from '../../../node/fixture.ts'
import { MeshFixture } from '../fixture.ts'

const TASK = { name: 'sync', tenant: 'acme', inOrder: true } as const
const ALL = Array.from({ length: 16 }, (_, i) => i)

async function standalone(): Promise<{ bed: NodeFixture; order: Set<unknown> }> {
  const bed = new NodeFixture(SHORT_SEGMENTS)
  const order = new Set<unknown>()
  bed.handle('sync', ({ payload }) => {
    order.add(payload)
    return bed.sleep(1000)
  })
  await bed.start()
  return { bed, order }
}

describe.each([20_000, 3_600_000])('a clock that is set back by %i ms', stepMs => {
  test.each(['running', 'stopped', 'crashed'])('keeps the order on a %s standalone node', async state => {
    const { bed, order } = await standalone()
    for (const payload of ALL.slice(0, 12)) await bed.done(bed.node.schedule({ ...TASK, payload }))
    await bed.clock.advanceBy(500)
    if (state === 'stopped') await bed.stop()
    if (state === 'crashed') bed.crash()
    bed.clock.jump(-stepMs)
    if (!bed.isUp) await bed.start()
    for (const payload of ALL.slice(12)) await bed.done(bed.node.schedule({ ...TASK, payload }))
    await bed.clock.advanceBy(19_000)
    expect([...order]).toEqual(ALL)
    await bed.stop()
  })

  test('leaves delayed tasks in the place that they got when they became due', async () => {
    const { bed, order } = await standalone()
    const add = (payload: number, after = 0) => bed.done(bed.node.schedule({ ...TASK, payload, after }))
    await add(3, 200)
    for (const payload of [0, 1, 2]) await add(payload)
    await bed.clock.advanceBy(500)
    bed.clock.jump(-stepMs)
    await bed.clock.advanceBy(1100)
    await add(5, 200)
    await add(4)
    await bed.clock.advanceBy(500)
    await add(6)
    await bed.clock.advanceBy(10_000)
    expect([...order]).toEqual(ALL.slice(0, 7))
    await bed.stop()
  })

  test.each([false, true])('keeps the order through a failover (mesh restarted: %s)', async isRestarted => {
    const bed = new MeshFixture(3, { segmentChangesMax: 2 })
    const order = new Set<unknown>()
    bed.handle('sync', ({ payload }, node) => {
      order.add(payload)
      return node.sleep(1000)
    })
    await bed.found()
    let id = ''
    for (const payload of ALL.slice(0, 12))
      ({ id } = await bed.call(node => node.schedule({ ...TASK, payload })))
    if (isRestarted) for (const node of bed.nodes) node.crash()
    bed.clock.jump(-stepMs)
    if (isRestarted) for (const node of bed.nodes) await bed.restart(node)
    await bed.advance(3000)
    await bed.settled()
    bed.ownerOf(id).crash()
    for (const payload of ALL.slice(12)) await bed.call(node => node.schedule({ ...TASK, payload }))
    await bed.advance(30_000)
    expect([...order]).toEqual(ALL)
  })
})
