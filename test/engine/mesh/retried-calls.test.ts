/** Retrying a call after an error with an unknown outcome must not create a second run. */

import { afterEach, expect, test } from 'vitest'
import type { Dot } from '../../../src/model/task/versions.ts'
import { type FixtureNode, MeshFixture } from './fixture.ts'

let bed: MeshFixture

afterEach(async () => {
  bed.switch.heal()
  await bed.stop()
})

/** Bootstraps a mesh and picks a task that `caller` does not own. */
async function founded() {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('work')
  await bed.found()
  const [caller] = bed.nodes as [FixtureNode]
  const id = Array.from({ length: 100 }, (_, i) => `order-${i}`).find(
    each => bed.ownerOf(each) !== caller,
  ) as string
  return { caller, owner: bed.ownerOf(id), task: { name: 'work', id } }
}

test('a retried call runs once on an owner that missed the first call', async () => {
  const { caller, owner, task } = await founded()
  const third = bed.nodes.find(node => node !== caller && node !== owner) as FixtureNode
  third.crash()
  await bed.advance(2000)
  bed.switch.disturb([owner.host], [caller.host], { slower: 3000 })
  const refused = expect(caller.api.schedule(task)).rejects.toMatchObject({ code: 'NOT_DURABLE' })
  await bed.advance(100)
  // Only the owner has the task, so it must not start.
  expect(owner.engine.storage.store.inMemory(task.id)).toBeDefined()
  expect(bed.entered).toEqual([])
  bed.switch.partition([owner.host], [caller.host, third.host])
  await bed.done(refused, 20_000)
  await bed.restart(third)
  await bed.advance(20_000)
  await bed.done(caller.api.schedule(task), 20_000)
  await bed.advance(5000)
  bed.switch.heal()
  await bed.settled()
  await bed.advance(10_000)
  await bed.expectConverged()
  expect(bed.entered).toHaveLength(1)
})

test('a call retried after the task has finished does not run it again', async () => {
  const { caller, task } = await founded()
  const giveUp = new AbortController()
  const first = caller.api.schedule(task, { signal: giveUp.signal })
  const refused = expect(first).rejects.toMatchObject({ code: 'ABORTED' })
  await bed.clock.runUntil(() => bed.entered.length > 0, 1000)
  giveUp.abort()
  await refused
  await bed.advance(1000)
  await bed.done(caller.api.schedule(task))
  await bed.advance(1000)
  expect(bed.entered).toHaveLength(1)
})

test.each(['finished', 'unknown'])(
  'a cancel that found its task %s does not cancel a newer task after a failover',
  async state => {
    const { caller, owner, task } = await founded()
    if (state === 'finished') await bed.done(caller.api.schedule(task))
    await bed.advance(2000)
    const cancel = () =>
      bed.done(caller.api.cancel(task.id, { requestId: 'cancel' }).catch(({ code }) => code))
    const response = state === 'finished' ? false : 'NOT_FOUND'
    expect(await cancel()).toBe(response)
    owner.crash()
    await bed.advance(15_000)
    await bed.done(caller.api.schedule({ ...task, after: '1h' }))
    expect(await cancel()).toBe(response)
    await bed.restart(owner)
    await bed.advance(10_000)
    expect(await cancel()).toBe(response)
    expect(await bed.done(caller.api.task(task.id))).toMatchObject({ state: 'scheduled' })
  },
)

test('a new member receives a request log that does not fit in one message', async () => {
  bed = new MeshFixture(1, { routed: true })
  await bed.found()
  const [founder] = bed.nodes as [FixtureNode]
  await bed.done(founder.api.schedule({ name: 'work', id: 'a', after: '1h' }))
  const { store } = founder.engine.storage
  const record = store.inMemory('a')
  const dot = { range: store.rangeOf('a'), ...(record?.dots[0] as Dot) }
  const callers = Array.from({ length: 2500 }, (_, i) => i.toString(16).padStart(16, '0'))
  for (const caller of callers) store.requests.learn(caller, 1, bed.clock.now(), 'x'.repeat(4000), dot)
  const joined = bed.add()
  await bed.restart(joined)
  await bed.advance(15_000)
  for (const isRestarted of [false, true]) {
    const { requests } = joined.engine.storage.store
    expect(callers.filter(caller => requests.peek(caller, 1) === undefined)).toHaveLength(0)
    if (isRestarted) break
    joined.crash()
    await bed.restart(joined)
  }
})
