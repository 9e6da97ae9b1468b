/** A run that executes on another node than its owner lives as long as its own process. */

import { afterEach, expect, test } from 'vitest'
import { MeshFixture } from './fixture.ts'

const GUARANTEES = ['at-least-once', 'at-most-once', 'exactly-once'] as const
const IDS = Array.from({ length: 18 }, (_, i) => `job-${i}`)

let bed: MeshFixture
let aborted: string[]

afterEach(() => bed.stop())

/** Starts a minute-long run of each task on node 1. */
async function startRuns(): Promise<void> {
  bed = new MeshFixture(3, { routed: true })
  aborted = []
  bed.handle(
    'job',
    async (run, node) => {
      run.signal.addEventListener('abort', () => aborted.push(run.taskId))
      await node.sleep(60_000)
      return run.taskId
    },
    [1],
  )
  await bed.found()
  await bed.done(
    bed.nodes[0].api.schedule(IDS.map((id, i) => ({ id, name: 'job', guarantee: GUARANTEES[i % 3] }))),
  )
  await bed.advance(2000)
  expect(bed.entered).toHaveLength(IDS.length)
}

async function expectAllCompletedOnce(): Promise<void> {
  await bed.advance(60_000)
  expect(aborted).toEqual([])
  expect(bed.entered).toHaveLength(IDS.length)
  for (const id of IDS)
    expect(await bed.done(bed.nodes[1].api.runs(id))).toMatchObject([
      { state: 'completed', attempt: 1, result: id },
    ])
}

test.each(['shutdown', 'crash', 'power cut'])('runs continue through a %s of each other node', async how => {
  await startRuns()
  for (const node of [bed.nodes[0], bed.nodes[2]]) {
    if (how === 'shutdown') await node.stop()
    else node.crash({ powerCut: how === 'power cut' })
    await bed.advance(15_000)
    await bed.restart(node)
    await bed.settled()
    await bed.advance(3000)
  }
  await expectAllCompletedOnce()
})

test('runs continue if their owner restarts before anyone has noticed its crash', async () => {
  await startRuns()
  bed.nodes[0].crash({ powerCut: true })
  await bed.restart(bed.nodes[0])
  await expectAllCompletedOnce()
})

test('a cancellation aborts a run that a new owner has resumed', async () => {
  await startRuns()
  const moved = IDS.filter(id => bed.ownerOf(id) === bed.nodes[0])
  await bed.nodes[0].stop()
  await bed.advance(2000)
  expect(new Set(moved.map(id => bed.ownerOf(id).number))).toEqual(new Set([1, 2]))
  for (const id of moved) expect(await bed.done(bed.nodes[2].api.cancel(id))).toBe(true)
  await bed.advance(500)
  expect(aborted.toSorted()).toEqual(moved.toSorted())
})

test('the owners do not wait for the report of a node that has crashed', async () => {
  await startRuns()
  const forwarded = IDS.filter(
    (id, i) => GUARANTEES[i % 3] === 'at-most-once' && bed.ownerOf(id) !== bed.nodes[1],
  )
  bed.nodes[1].crash()
  await bed.advance(4000)
  expect(forwarded).not.toEqual([])
  for (const id of forwarded)
    expect(await bed.done(bed.nodes[0].api.runs(id))).toMatchObject([{ state: 'unknown' }])
})

const OWNER_FAULTS = {
  crashes: () => bed.nodes[0].crash(),
  'shuts down': () => bed.nodes[0].stop(),
  'loses its connection': () => bed.nodes[0].network.disconnect(bed.nodes[1].host.name),
}

test.each(Object.entries(OWNER_FAULTS))(
  'a run survives a change of handler if its owner %s',
  async (_, fault) => {
    bed = new MeshFixture(3, { routed: true })
    for (const name of ['job', 'next']) bed.handle(name, (_, node) => node.sleep(30_000), [1])
    await bed.found()
    const { api } = bed.nodes[1]
    const define = (name: string) => bed.done(api.schedule(IDS.map(id => ({ id, name, cron: '0 12 * * *' }))))
    await define('job')
    for (const id of IDS) await bed.done(api.trigger(id))
    await bed.advance(2000)
    await define('next')
    await fault()
    await bed.advance(40_000)
    expect(bed.failures).toEqual([])
    expect(bed.entered).toHaveLength(IDS.length)
    for (const id of IDS) expect(await bed.done(api.runs(id))).toMatchObject([{ state: 'completed' }])
  },
)
