/** Tests `inOrder` tasks with range moves, owner crashes and large backlogs. */

import { afterEach, expect, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../../src/engine/config.ts'
import { findIdInSlot, hashSlotOfSequence } from '../../../../src/model/task/ids/ids.ts'
import { type FixtureNode, MeshFixture } from '../fixture.ts'

let bed: MeshFixture
afterEach(() => bed?.stop())

const TASK = { name: 'sync', tenant: 'acme', inOrder: true } as const
const PLACE = hashSlotOfSequence(TASK.name, TASK.tenant)
/** Returns an ID in the same range as the ordered tasks. */
const idOf = (name: string): string => findIdInSlot(PLACE, n => `${name}.${n}`)

test('the order survives a range moving away and back, even for tasks evicted from memory', async () => {
  const dispatcher = { ...DEFAULT_OPTIONS.dispatcher, queueMax: 5 }
  bed = new MeshFixture(3, { segmentChangesMax: 5, routed: true, engine: { dispatcher, backlogMax: 5 } })
  await bed.found()
  const owner = bed.ownerOf(idOf('x'))
  // No node has the handler yet, so these tasks fill the queue.
  for (let i = 0; i < 40; i++)
    await bed.call(api => api.schedule({ id: idOf(`p${i}`), name: 'sync', tenant: `plain${i}` }))
  const ids = Array.from({ length: 12 }, (_, i) => idOf(`x${i}`))
  for (const id of ids) await bed.call(api => api.schedule({ ...TASK, id }))
  // Further writes flush the ordered tasks to the index.
  for (let i = 0; i < 100; i++)
    await bed.call(api => api.schedule({ id: idOf(`q${i}`), name: 'sync', after: '1d' }))
  await bed.advance(5000)
  owner.pause(true)
  await bed.advance(60_000)
  owner.pause(false)
  await bed.settled()
  await bed.advance(60_000)
  const told: string[] = []
  for (const node of bed.up) node.api.handle('sync', run => void told.push(run.taskId))
  await bed.advance(60_000)
  expect(told.filter(id => ids.includes(id))).toEqual(ids)
})

test('strict and at-least-once tasks share one order across two owner crashes', async () => {
  bed = new MeshFixture(3, { routed: true })
  const attempts: Array<{ readonly n: number; readonly at: number; endedAt: number }> = []
  bed.handle('sync', async ({ payload }, node: FixtureNode) => {
    const attempt = { n: payload as number, at: bed.now, endedAt: Number.POSITIVE_INFINITY }
    attempts.push(attempt)
    await node.sleep(700)
    attempt.endedAt = bed.now
  })
  await bed.found()
  let id = ''
  for (let payload = 0; payload < 30; payload++) {
    const guarantee = payload % 2 === 0 ? 'at-least-once' : 'exactly-once'
    id = (await bed.call(api => api.schedule({ ...TASK, payload, guarantee }))).id
  }
  for (let i = 0; i < 2; i++) {
    await bed.advance(3000)
    const owner = bed.ownerOf(id)
    owner.crash()
    await bed.advance(15_000)
    await bed.restart(owner)
    await bed.settled()
  }
  await bed.advance(60_000)
  const ends = Array.from({ length: 30 }, (_, n) =>
    Math.min(...attempts.filter(each => each.n === n).map(({ endedAt }) => endedAt)),
  )
  expect(ends.filter(end => end === Number.POSITIVE_INFINITY)).toEqual([])
  expect(attempts.filter(({ n, at }) => ends.slice(0, n).some(end => end > at))).toEqual([])
})

test.each([false, true])(
  'replicas of a large backlog still start their own tasks (inOrder: %s)',
  async isInOrder => {
    const dueLoader = { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 500, pageMax: 50 }
    const dispatcher = { ...DEFAULT_OPTIONS.dispatcher, queueMax: 50 }
    bed = new MeshFixture(3, {
      segmentChangesMax: 50,
      routed: true,
      engine: { dueLoader, dispatcher, backlogMax: 50 },
    })
    bed.handle('sync', (_, node) => node.sleep(3_600_000))
    bed.handle('other')
    await bed.found()
    for (let i = 0; i < 2000; i += 100) {
      const tasks = Array.from({ length: 100 }, (_, k) => ({
        ...{ id: idOf(`x${i + k}`), name: 'sync', tenant: 'acme' },
        ...(isInOrder ? { inOrder: true } : {}),
      }))
      await bed.call(api => api.schedule(tasks))
    }
    await bed.advance(60_000)
    const later = Array.from({ length: 48 }, (_, i) => ({ id: `late${i}`, name: 'other', after: 150_000 }))
    await bed.call(api => api.schedule(later))
    await bed.advance(200_000)
    const begun = new Set(bed.entered.map(({ task }) => task))
    expect(later.filter(({ id }) => !begun.has(id))).toEqual([])
  },
)
