/** Deploys nodes, connects clients and degrades links. */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/index.ts'
import { createTestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const handlers = { job: () => 'v1' }

describe('operations', () => {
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

test('a restart after close() takes no virtual time', async () => {
  await using mesh = await createTestMesh()
  const { now } = mesh
  await mesh.node.close()
  await mesh.restart(0)
  expect(mesh.now).toBe(now)
})
