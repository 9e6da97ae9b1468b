/** Adds, drains and deploys nodes, connects clients and degrades links. */

import { describe, expect, test } from 'vitest'
import type { CarillonError, Run } from '../../../src/index.ts'
import { meshOf } from '../meshes.ts'

const handlers = { job: () => 'v1' }
const jobs = (count: number, after = '1d') => Array.from({ length: count }, () => ({ name: 'job', after }))

describe('operations', () => {
  test('new nodes take over the tasks of drained nodes, and idle time is still skipped', async () => {
    const mesh = await meshOf({ nodes: 2, handlers })
    await mesh.node.schedule(jobs(20, '3 weeks'))
    const added = await Promise.all([mesh.add(), mesh.add({ handlers: { job: () => 'canary' } })])
    expect(mesh.nodes.slice(2)).toEqual(added)
    await mesh.drain(0)
    await mesh.drain(1)
    await mesh.advance('4 weeks')
    expect(new Set(mesh.runs.map(({ node, result, lateMs }) => `${node} ${result} ${lateMs}`))).toEqual(
      new Set(['2 v1 0', '3 canary 0']),
    )
    expect(mesh.runs).toHaveLength(20)
    await expect(mesh.restart(0)).rejects.toThrow('has left the mesh')
    await expect(mesh.drain(0)).rejects.toThrow('Cannot drain node 0, because it is down.')
  })

  test('a deploy replaces the code of one node at a time', async () => {
    const mesh = await meshOf({ nodes: 3, handlers })
    await mesh.node.schedule(
      Array.from({ length: 12 }, (_, i) => ({ id: `job-${i}`, name: 'job', every: '2s' })),
    )
    await Promise.all([mesh.deploy({ job: () => 'v2' }, { pause: '3s' }), mesh.advance('12s')])
    const upgraded = mesh.runs.filter(({ result }) => result === 'v2')
    expect([...new Set(upgraded.map(({ node }) => node))]).toEqual([0, 1, 2])
    expect(mesh.runs.findLast(({ result }) => result === 'v1')?.at).toBeGreaterThan(upgraded[0]?.at as number)
    expect(mesh.runs.at(-1)?.result).toBe('v2')
    expect(new Set(mesh.runs.map(({ id }) => id)).size).toBe(mesh.runs.length)
  })

  test('a deploy aborts a handler after the grace period, and keeps what handle() has registered', async () => {
    const mesh = await meshOf()
    mesh.node.handle('job', run => mesh.sleep('1m', { signal: run.signal }))
    await mesh.node.schedule({ name: 'job' })
    await mesh.advance(0)
    const { now } = mesh
    await mesh.deploy(undefined, { graceMs: 3000 })
    await mesh.advance('2m')
    expect(mesh.runs).toMatchObject([{ outcome: 'aborted', endedAt: now + 3000 }, { outcome: 'completed' }])
  })

  test('a node that is down during a deploy restarts with the new code, unless restart() replaces it', async () => {
    const mesh = await meshOf({ handlers })
    mesh.crash(0)
    await mesh.deploy({ job: () => 'v2' })
    for (const options of [{}, { handlers: { job: () => 'v3' } }]) {
      await (await mesh.restart(0, options)).schedule({ name: 'job' })
      await mesh.advance('1s')
      mesh.crash(0)
    }
    expect(mesh.runs.map(({ result }) => result)).toEqual(['v2', 'v3'])
  })
})

describe('clients', () => {
  test('a client schedules a task that a second client runs weeks later', async () => {
    const mesh = await meshOf({ nodes: 2 })
    const caller = await mesh.client()
    await mesh.client({ handlers: { double: (run: Run<number>) => run.payload * 2 } })
    const task = await caller.schedule({ name: 'double', payload: 21, after: '3 weeks' })
    expect(await mesh.until(task.result(), { within: '4 weeks' })).toBe(42)
    expect(mesh.runs).toMatchObject([{ node: -2, lateMs: 0 }])
  })

  test('a client can crash, restart, be partitioned and close', async () => {
    const mesh = await meshOf({ nodes: 2 })
    const worker = await mesh.client({ handlers: { job: () => mesh.sleep('10s') } })
    await worker.schedule({ name: 'job' })
    await mesh.advance('1s')
    mesh.crash(worker)
    await expect(worker.status()).rejects.toMatchObject({ code: 'ENGINE_STOPPED' })
    const restarted = await mesh.restart(worker)
    expect(mesh.clients).toEqual([restarted])
    await mesh.advance('1m')
    expect(mesh.runs.map(({ outcome }) => outcome)).toEqual(['lost', 'completed'])

    mesh.partition([restarted])
    await expect(restarted.schedule({ name: 'job' })).rejects.toMatchObject({ code: 'NOT_CONNECTED' })
    await restarted.close()
    await expect(mesh.restart(worker)).rejects.toMatchObject({ code: 'NOT_CONNECTED' })
    mesh.heal()
    expect(await (await mesh.restart(worker)).status()).toMatchObject({ ready: true })
  })
})

describe('links', () => {
  test('latency applies in one direction, adds up, and ends', async () => {
    const mesh = await meshOf({ nodes: 2 })
    const client = await mesh.client()
    const roundTripMs = async (): Promise<number> => {
      const { now } = mesh
      await client.status()
      return mesh.now - now
    }
    await roundTripMs()
    const repair = mesh.link([client], [0, 1], { latency: '40ms' })
    expect(await roundTripMs()).toBe(40)
    mesh.link([0, 1], [client], { latency: 5 })
    expect(await roundTripMs()).toBe(45)
    repair()
    expect(await roundTripMs()).toBe(5)
    mesh.heal()
    expect(await roundTripMs()).toBe(0)
  })

  test('skipping idle time does not freeze the runs on a slow and lossy link', async () => {
    const mesh = await meshOf({ nodes: 2 })
    const worker = await mesh.client({ handlers })
    mesh.link([0, 1], [worker], { latency: '900ms', loss: 0.3 })
    await mesh.node.schedule({ name: 'job', every: '1d' })
    await mesh.advance('97h')
    const delays = mesh.runs.map(({ lateMs }) => lateMs)
    expect(delays).toHaveLength(4)
    expect(Math.min(...delays)).toBeGreaterThanOrEqual(900)
    expect(Math.max(...delays)).toBeGreaterThan(1000)
    expect(Math.max(...delays)).toBeLessThan(30_000)
  })

  test.each([
    [[1], 'created'],
    [[1, 2], 'NOT_OWNER'],
  ])('with a one-way cut from node 0 to %j, idle time is skipped', async (to, status) => {
    const mesh = await meshOf({ nodes: 3, handlers })
    await mesh.node.schedule(jobs(10, '3 weeks'))
    mesh.link([0], to, { cut: true })
    await mesh.advance('4 weeks')
    expect(mesh.ran({ outcome: 'completed' })).toHaveLength(10)
    const outcome = mesh.node.schedule({ name: 'job' }).catch(({ code }: CarillonError) => ({ status: code }))
    expect((await outcome).status).toBe(status)
  })
})

test('bad input is rejected', async () => {
  const [mesh, single] = [await meshOf({ nodes: 2 }), await meshOf()]
  const cases: Array<[() => unknown, RegExp]> = [
    [() => mesh.link([0], [2], {}), /^to is 2\. Expected a node index from 0 to 1/],
    [() => mesh.link(0 as never, [1], {}), /^from is 0\. Expected groups of nodes/],
    [() => mesh.link([0], [1], { loss: 2 }), /^loss is 2\. Expected a probability from 0 to 1/],
    [() => mesh.link([0], [1], { loss: Number.NaN }), /^loss is NaN/],
    [() => mesh.link([0], [1], { latency: 'soon' }), /^latency is 'soon'/],
    [() => mesh.link([0], [1], { cut: 1 as never }), /^cut is 1/],
    [() => mesh.link([0], [1], { delay: 5 } as never), /^delay is not a known option/],
    [
      () => mesh.crash(single.node),
      /Expected a node index from 0 to 1, or a node or client of this test mesh/,
    ],
    [() => mesh.drain(-1), /^node is -1/],
    [async () => mesh.drain(await mesh.client()), /call client\.close\(\)/],
    [() => mesh.deploy({ graceMs: 0 } as never), /^handlers\["graceMs"\] is 0/],
    [() => mesh.deploy({}, { graceMs: -1 }), /^graceMs is -1/],
    [() => mesh.add({ handler: {} } as never), /Did you mean handlers\?/],
    [() => mesh.client({ concurrency: 0 }), /^concurrency is 0/],
    [() => single.add(), /^Cannot add a node, because a single node is standalone/],
    [() => single.client(), /^Cannot connect a client/],
    [() => single.link([0], [0], { cut: true }), /^Cannot change a link/],
  ]
  for (const [call, message] of cases) await expect((async () => call())()).rejects.toThrow(message)
  await mesh.close()
  await expect(mesh.add()).rejects.toMatchObject({ code: 'CLOSED' })
})
