/** A rejection whose response is lost must not let the request take effect after its caller's later requests. */

import { afterEach, expect, test } from 'vitest'
import { MeshFixture } from './fixture.ts'

let bed: MeshFixture

afterEach(() => bed.stop())

test.each([
  ['at-least-once', 1],
  ['exactly-once', 1],
  ['at-least-once', 3000],
  ['exactly-once', 3000],
] as const)(
  'the next owner does not start resent %s tasks after their successor in a FIFO queue (%i rejected)',
  async (guarantee, count) => {
    bed = new MeshFixture(5, { routed: true, replicas: 5 })
    await bed.found()
    const ran = new Set<unknown>()
    let isBlocked = true
    for (const node of bed.nodes) {
      const work = async ({ payload }) => {
        while (isBlocked) await node.sleep(10)
        ran.add(payload)
      }
      node.api.handle('work', work, { limit: { waiting: 1 } })
    }
    const task = { name: 'work', guarantee, inOrder: true, tenant: 'a' }
    const { id } = await bed.call(node => node.schedule({ ...task, payload: 1 }))
    const owner = bed.ownerOf(id)
    const caller = bed.nodes.findLast(node => node !== owner)
    const schedule = payload =>
      caller.api.schedule({ ...task, payload }).then(
        ({ status }) => status,
        ({ code }) => code,
      )
    await bed.advance(3000)
    expect(await bed.done(schedule(2))).toBe('created')
    await bed.advance(3000)

    bed.switch.disturb([owner.host], [caller.host], { cut: true })
    const calls = Array.from({ length: count }, () => schedule(3))
    await bed.advance(50)
    isBlocked = false
    await bed.advance(500)
    calls.push(schedule(4))
    await bed.advance(300)
    owner.crash()
    bed.switch.heal()

    expect(await bed.done(Promise.all(calls), 20_000)).toEqual([
      ...Array(count).fill('QUEUE_FULL'),
      'created',
    ])
    await bed.advance(20_000)
    expect([...ran]).toEqual([1, 2, 4])
  },
)
