/** One side of a partition creates at-least-once tasks under ids that the other side uses for strict tasks. */

import { afterEach, describe, expect, test } from 'vitest'
import type { Node } from '../../../../src/api/types.ts'
import { type FixtureNode, MeshFixture } from '../fixture.ts'
import { EXACTLY_ONCE, idsOf } from './strict-fixture.ts'

let bed: MeshFixture

afterEach(() => bed.stop())

const IDS = idsOf('t', 8)
const LATER = { after: '3m' }
const on = <T>({ api }: FixtureNode, call: (node: Node) => Promise<T>) => bed.done(call(api), 30_000)
const strict = (options: object) => (node: Node) =>
  node.schedule(IDS.map(id => ({ id, name: 'strict', ...EXACTLY_ONCE, ...options })))
const plain = (options: object) => (node: Node) =>
  node.schedule(IDS.map(id => ({ id, name: 'plain', ...options })))
let strictStarts: string[]

async function start(size: number): Promise<void> {
  bed = new MeshFixture(size, { routed: true, replicas: 2, partitions: 'available', segmentChangesMax: 20 })
  strictStarts = []
  bed.handle('plain', () => 'plain')
  bed.handle('strict', ({ taskId }) => {
    strictStarts.push(taskId)
    return 'strict'
  })
  await bed.found()
}

/** Splits the mesh into halves. Returns a node of the half that can commit, and a node of the other half. */
async function split(): Promise<[FixtureNode, FixtureNode]> {
  const hosts = bed.nodes.map(({ host }) => host)
  bed.switch.partition(hosts.slice(0, hosts.length / 2), hosts.slice(hosts.length / 2))
  await bed.advance(50_000)
  const [first, last] = [bed.nodes[0], bed.nodes.at(-1)] as [FixtureNode, FixtureNode]
  const probe = first.api.schedule({ name: 'plain', ...EXACTLY_ONCE }).catch(() => undefined)
  return (await bed.done(probe, 30_000)) === undefined ? [last, first] : [first, last]
}

async function heal(): Promise<void> {
  bed.switch.heal()
  await bed.settled()
  await bed.advance(20_000)
  await bed.expectConverged()
}

async function restartAll(): Promise<void> {
  for (const node of bed.nodes) node.crash()
  for (const node of bed.nodes) await bed.restart(node)
  await bed.settled()
  await bed.advance(5000)
  await bed.expectConverged()
}

async function expectStrictRuns(): Promise<void> {
  for (const id of IDS) expect(await bed.call(node => node.task(id))).toMatchObject({ name: 'strict' })
  const results = bed.nodes.flatMap(({ api }) => IDS.map(id => api.result(id)))
  for (const { result } of await bed.done(Promise.all(results), 200_000)) expect(result).toBe('strict')
  expect(strictStarts.toSorted()).toEqual(IDS)
  for (const id of IDS) expect(await bed.call(node => node.runs(id))).toMatchObject([{ result: 'strict' }])
}

describe.each([2, 4])('in a mesh of %i', size => {
  test.each([
    ['is waiting', LATER],
    ['has completed', {}],
  ])('a strict task survives a later at-least-once task that %s', async (_, options) => {
    await start(size)
    const [majority, minority] = await split()
    await on(majority, strict(LATER))
    await on(minority, plain(options))
    await bed.advance(1000)
    await heal()
    await restartAll()
    await expectStrictRuns()
  })

  test('the replicas agree if the strict task ends before the partition heals', async () => {
    await start(size)
    const [majority, minority] = await split()
    await on(majority, strict({ after: '5s' }))
    await on(minority, plain(LATER))
    await bed.advance(10_000)
    await heal()
    expect(strictStarts.toSorted()).toEqual(IDS)
  })

  test('an at-least-once task survives if it was created after the strict task had ended', async () => {
    await start(size)
    const [majority, minority] = await split()
    await on(majority, strict({}))
    await bed.advance(1000)
    await on(minority, plain(LATER))
    await heal()
    await restartAll()
    expect(strictStarts.toSorted()).toEqual(IDS)
    for (const id of IDS) expect(await bed.call(node => node.task(id))).toMatchObject({ name: 'plain' })
  })
})

test('a strict task survives an at-least-once task of the same millisecond', async () => {
  await start(2)
  const [majority, minority] = await split()
  // The first strict call in a range waits for its epoch.
  await on(majority, node =>
    node.schedule(idsOf('first', 80).map(id => ({ id, name: 'plain', ...EXACTLY_ONCE }))),
  )
  await bed.done(Promise.all([strict(LATER)(majority.api), plain({})(minority.api)]))
  await heal()
  await expectStrictRuns()
})

test('a strict task survives if the replicas exchange records instead of changes', async () => {
  await start(2)
  const [majority, minority] = await split()
  await on(majority, strict(LATER))
  await on(minority, plain(LATER))
  // A restart empties the send log.
  for (const node of bed.nodes) node.crash()
  for (const node of bed.nodes) await bed.restart(node)
  await heal()
  await restartAll()
  await expectStrictRuns()
})

test('a strict when task still receives completions', async () => {
  await start(2)
  const [majority, minority] = await split()
  await on(majority, strict({ when: { all: ['load'] } }))
  await on(minority, plain({ when: { all: ['load'] } }))
  await heal()
  await bed.call(node => node.schedule({ id: 'load', name: 'plain' }))
  await bed.advance(5000)
  expect(strictStarts.toSorted()).toEqual(IDS)
})

test('a stale replica does not revive a strict task that was cancelled and replaced', async () => {
  await start(2)
  await bed.call(strict(LATER))
  const [majority] = await split()
  for (const id of IDS) await on(majority, node => node.cancel(id))
  await on(majority, plain(LATER))
  bed.switch.heal()
  await restartAll()
  for (const id of IDS) expect(await bed.call(node => node.task(id))).toMatchObject({ name: 'plain' })
})
