/** A test mesh with `store: 'database'`. */

import { expect, onTestFinished, test, vi } from 'vitest'
import { databaseKindOf } from '../../../src/adapters/stores/databases/kinds.ts'
import { meshOf } from '../meshes.ts'

const store = 'database'
const handlers = { job: () => undefined }

test('a standby takes over from a crashed scheduler, and idle weeks are skipped', async () => {
  const mesh = await meshOf({ store, nodes: 2, handlers })
  await mesh.node.schedule({ name: 'job', every: '1 week' })
  const scheduler = mesh.scheduler as number
  mesh.crash(scheduler)
  expect(mesh.scheduler).toBeUndefined()
  await mesh.advance('15 days')
  expect(mesh.scheduler).toBe(1 - scheduler)
  expect(mesh.runs).toMatchObject(Array(2).fill({ node: 1 - scheduler, lateMs: 0, outcome: 'completed' }))
})

test('an outage rejects calls and starts, and delays the due runs', async () => {
  const mesh = await meshOf({ store, handlers })
  await mesh.node.schedule({ name: 'job', after: '20s' })
  const restore = mesh.outage()
  await mesh.advance('30s')
  await expect(mesh.node.schedule({ name: 'other' })).rejects.toMatchObject({ code: 'STORE_UNREACHABLE' })
  await expect(mesh.client()).rejects.toMatchObject({ code: 'STORE_UNREACHABLE' })
  expect(mesh.runs).toEqual([])
  restore()
  await mesh.advance('10s')
  expect(mesh.runs).toMatchObject([{ outcome: 'completed' }])
})

test('a scheduler that cannot reach the database loses its lease', async () => {
  const mesh = await meshOf({ store, nodes: 2 })
  const scheduler = mesh.scheduler as number
  mesh.outage({ nodes: [scheduler], silent: true })
  await mesh.advance('15s')
  expect(mesh.scheduler).toBe(1 - scheduler)
  mesh.heal()
  await mesh.advance('10s')
  expect(await mesh.nodes[scheduler]?.schedule({ name: 'job' })).toMatchObject({ status: 'created' })
})

test('a client with defer schedules and cancels while no node runs', async () => {
  const mesh = await meshOf({ store, handlers })
  const client = await mesh.client({ defer: true })
  await client.schedule({ id: 'old', name: 'job', after: '1m' })
  await mesh.node.close()
  expect(await client.schedule({ id: 'new', name: 'job' })).toMatchObject({ status: 'deferred' })
  expect(await client.cancel('old')).toBe('deferred')
  await mesh.restart(0)
  await mesh.advance('2m')
  expect(mesh.runs.map(({ task }) => task)).toEqual(['new'])
})

test('handlers keep the real timers, and fake timers can come and go', async () => {
  const globals = (): unknown[] => [setTimeout, Date, performance, fetch, databaseKindOf('postgres://db')]
  const before = globals()
  const mesh = await meshOf({
    store,
    handlers: { job: () => new Promise(resolve => setTimeout(resolve, 1)) },
  })
  expect(globals()).toEqual(before)
  await mesh.until((await mesh.node.schedule({ name: 'job' })).result())
  vi.useFakeTimers()
  onTestFinished(() => void vi.useRealTimers())
  await mesh.deploy(handlers)
  await mesh.until((await mesh.node.schedule({ name: 'job', after: '1s' })).result())
  await mesh.close()
  vi.useRealTimers()
  expect(globals()).toEqual(before)
  expect(mesh.runs).toMatchObject(Array(2).fill({ lateMs: 0, outcome: 'completed' }))
})

test('bad input is rejected', async () => {
  const [mesh, plain] = [await meshOf({ store }), await meshOf()]
  await expect(meshOf({ store })).rejects.toThrow('Close that mesh first')
  await expect(meshOf({ store: 'postgres://db' as never })).rejects.toThrow("Expected 'database'")
  await expect(meshOf({ store, replicas: 2 })).rejects.toThrow('replicas does not apply')
  expect(() => mesh.partition([0])).toThrow('Use outage({ nodes })')
  expect(() => mesh.link([0], [0], {})).toThrow('Use outage({ nodes })')
  expect(() => mesh.outage({ nodes: [1] })).toThrow(/^nodes is 1/)
  expect(() => plain.outage()).toThrow('has no database')
  await expect(plain.client({ defer: true })).rejects.toThrow('defer stores calls in a database')
  expect(await mesh.node.schedule({ name: 'job' })).toMatchObject({ status: 'created' })
})
