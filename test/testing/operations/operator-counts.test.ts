/** The figures that operators read: waiting runs, runs per minute and workers. */

import { expect, test } from 'vitest'
import type { ClientCalls } from '../../../src/api/client-calls.ts'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { listed, NodeFixture, SHORT_SEGMENTS } from '../../node/fixture.ts'
import { meshOf } from '../meshes.ts'

async function slowCron(nodes: number, overlap: 'allow' | 'queue-one', limit?: number): Promise<TestMesh> {
  const mesh: TestMesh = await meshOf({ nodes })
  mesh.node.handle(
    'slow',
    () => mesh.sleep('1h'),
    limit === undefined ? {} : { limit: { concurrency: limit } },
  )
  await mesh.node.schedule({ id: 'cron', name: 'slow', every: '10s', first: 'now', overlap })
  await mesh.advance('45s')
  return mesh
}

test.each([1, 3])(
  'on %i nodes, a run that waits behind a slow run of its task counts as queued',
  async nodes => {
    const mesh = await slowCron(nodes, 'queue-one')
    const [row] = await mesh.node.queues()
    expect(row).toMatchObject({ scheduled: 0, running: 1, queued: 1, extraRuns: 1 })
    expect(row?.oldestQueuedMs).toBeGreaterThan(30_000)
    const statuses = await Promise.all(mesh.nodes.map(node => node.status()))
    expect(statuses.reduce((sum, { runs }) => sum + runs.queued, 0)).toBe(1)
    expect(await listed(mesh.node.tasks({ queueState: 'queued' }))).toMatchObject([{ id: 'cron' }])
    expect(await mesh.node.bulk.count('cancel', { queueState: 'queued' })).toBe(0)
  },
)

test('each overlapping run counts, and a paused task counts once', async () => {
  const { node } = await slowCron(1, 'allow', 2)
  expect(await node.queues()).toMatchObject([{ running: 2, queued: 3, extraRuns: 4 }])
  expect((await node.status()).runs).toEqual({ running: 2, queued: 3 })
  await node.pause('cron')
  expect(await node.queues()).toMatchObject([{ running: 0, queued: 0, paused: 1 }])
})

const runsPerMinute = (mesh: TestMesh) => mesh.until((mesh.node as unknown as ClientCalls).runsPerMinute())

test.each([1, 3])(
  'on %i nodes, the counts per minute include the runs that the history omits',
  async nodes => {
    const handlers = { pass: () => undefined, fail: () => Promise.reject(new Error('It failed.')) }
    const mesh = await meshOf({ nodes, handlers })
    const at = Math.ceil(mesh.now / 60_000) * 60_000
    await mesh.node.schedule([
      ...Array.from({ length: 30 }, () => ({ name: 'pass', at, keep: 0 })),
      { name: 'fail', at: at + 60_000, retry: false },
    ])
    await mesh.advance(at + 65_000 - mesh.now)
    expect(await runsPerMinute(mesh)).toEqual({
      minutes: [
        { at, finished: 30, failed: 0 },
        { at: at + 60_000, finished: 1, failed: 1 },
      ],
      isWhole: true,
    })
  },
)

test('the counts per minute survive a restart and a crash, and expire after two hours', async () => {
  // A restart counts the runs in the journal again. Short segments make the engine flush the runs first.
  const bed = new NodeFixture(SHORT_SEGMENTS)
  bed.handle('pass')
  await bed.start()
  const read = () => bed.done((bed.node as unknown as ClientCalls).runsPerMinute())
  const complete400 = async () => {
    for (let i = 0; i < 20; i++)
      await bed.done(bed.node.schedule(Array.from({ length: 20 }, () => ({ name: 'pass' }))))
    await bed.clock.advanceBy(5000)
  }
  await complete400()
  await bed.away(1000)
  expect(await read()).toMatchObject({ minutes: [{ finished: 400 }], isWhole: true })
  await complete400()
  bed.crash()
  await bed.start()
  expect(await read()).toMatchObject({ minutes: [{ finished: 800 }], isWhole: true })
  await bed.clock.advanceBy(2 * 3_600_000 - 10_000)
  await complete400()
  expect(await read()).toMatchObject({ minutes: [{ finished: 400 }], isWhole: true })
  await bed.stop()
})

test('the further runs of a recurring task are counted after a backlog has evicted the task', async () => {
  const dispatcher = { ...DEFAULT_OPTIONS.dispatcher, queueMax: 2 }
  const bed = new NodeFixture({ ...SHORT_SEGMENTS, dispatcher, backlogMax: 2 })
  await bed.start()
  const ids = Array.from({ length: 40 }, (_, i) => `cron-${i}`)
  await bed.done(
    bed.node.schedule(ids.map(id => ({ id, name: 'work', cron: '0 0 1 7 *', overlap: 'allow' }))),
  )
  for (const id of [...ids, ...ids, ...ids]) await bed.done(bed.node.trigger(id))
  for (const restarts of [false, true]) {
    if (restarts) await bed.away(1000)
    await bed.clock.advanceBy(120_000)
    expect((await bed.done(bed.node.status())).tasks.inMemory).toBeLessThan(20)
    expect(await bed.done(bed.node.queues())).toMatchObject([{ queued: 120, extraRuns: 80 }])
  }
  for (const id of ids.slice(10)) await bed.done(bed.node.cancel(id))
  expect(await bed.done(bed.node.queues())).toMatchObject([{ queued: 30 }])
  bed.handle('work')
  await bed.clock.advanceBy(10_000)
  expect(await bed.done(bed.node.queues())).toMatchObject([{ queued: 0, scheduled: 10 }])
  await bed.stop()
})

test('the status of any node lists the workers of the whole mesh', async () => {
  const mesh = await meshOf({ nodes: 3 })
  mesh.nodes[1]?.handle('slow', () => mesh.sleep('1h'))
  mesh.nodes[2]?.handle('mail', () => undefined)
  await mesh.node.schedule([{ name: 'slow' }, { name: 'slow' }])
  await mesh.advance('2s')
  const { workers = [] } = await mesh.node.status()
  expect(workers.map(({ handlers, running }) => `${handlers} ${running}`).sort()).toEqual([
    'mail 0',
    'slow 2',
  ])
})
