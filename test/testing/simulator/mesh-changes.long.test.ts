/** Operations and faults whose simulations take too long for CI. */

import { expect, test } from 'vitest'
import type { CarillonError } from '../../../src/index.ts'
import { meshOf } from '../meshes.ts'

const handlers = { job: () => 'v1' }
const jobs = (count: number, after = '1d') => Array.from({ length: count }, () => ({ name: 'job', after }))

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

test('chaos() injects every kind of fault, and all have ended when it returns', async () => {
  const mesh = await meshOf({ nodes: 3, handlers: { job: () => undefined } })
  const caller = await mesh.client()
  await caller.schedule({ id: 'pulse', name: 'job', every: '4s' })
  const { text } = await mesh.chaos({ for: '150s' })
  for (const fault of [/crashes|loses power/, /deploy/, /clock/, /partition/, /packets/, /node 3 drains/])
    expect(text).toMatch(fault)

  await caller.cancel('pulse')
  const before = mesh.runs.length
  await caller.schedule(Array.from({ length: 30 }, () => ({ name: 'job', after: '1s' })))
  await mesh.advance('2s')
  const delays = mesh.runs.slice(before).map(({ node, lateMs }) => `node ${node}: ${lateMs}`)
  expect(new Set(delays)).toEqual(new Set(['node 0: 0', 'node 1: 0', 'node 2: 0']))
})
