/** Tasks with `inOrder` run sequentially for each handler and tenant. */

import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, onTestFinished, test } from 'vitest'
import { createNode, type Node, type Run } from '../../../src/index.ts'
import { inMemoryByDefault } from '../../support/in-memory.ts'

async function start(options: Parameters<typeof createNode>[0]): Promise<Node> {
  const node = await createNode(inMemoryByDefault({ log: false, ...options }))
  onTestFinished(() => node.close({ graceMs: 0 }))
  return node
}

const QUICK = { kind: 'fixed', base: 20, max: 3 } as const

test('inOrder tasks of a tenant run sequentially, even during retry backoff', async () => {
  const told = new Map<string, string[]>()
  const running = new Map<string, number>()
  let together = 0
  const node = await start({
    handlers: {
      sync: async ({ attempt, payload }: Run<{ tenant: string; n: number }>) => {
        const { tenant, n } = payload
        const mine = told.get(tenant) ?? []
        told.set(tenant, mine)
        running.set(tenant, (running.get(tenant) ?? 0) + 1)
        expect(running.get(tenant)).toBe(1)
        together = Math.max(
          together,
          [...running.values()].reduce((sum, each) => sum + each, 0),
        )
        await sleep(n % 3)
        running.set(tenant, 0)
        mine.push(`${n}.${attempt}`)
        if (n % 10 === 4 && attempt < 3) throw new Error('not yet')
        if (n % 10 === 7) throw new Error('never')
      },
    },
  })
  const tenants = ['acme', 'zeta', 'Ümläut & Co']
  const tasks = await node.schedule(
    Array.from({ length: 60 }, (_, i) => ({
      ...{ name: 'sync', tenant: tenants[i % 3] as string, inOrder: true, retry: QUICK },
      payload: { tenant: tenants[i % 3] as string, n: Math.floor(i / 3) },
    })),
  )
  const ends = await Promise.allSettled(tasks.map(task => task.result()))
  expect(ends.filter(({ status }) => status === 'rejected')).toHaveLength(6)
  const attempts = Array.from({ length: 20 }, (_, n) =>
    n % 10 === 4 || n % 10 === 7 ? [`${n}.1`, `${n}.2`, `${n}.3`] : [`${n}.1`],
  ).flat()
  for (const tenant of tenants) expect(told.get(tenant)).toEqual(attempts)
  expect(together).toBeGreaterThan(1)
})

test('the order survives a restart while the first task waits for a retry', async () => {
  const dataDir = await mkdtemp(join(tmpdir(), 'carillon-order-'))
  onTestFinished(() => rm(dataDir, { recursive: true }))
  const told: number[] = []
  const handlers = {
    sync: ({ payload: n }: Run<number>) => {
      told.push(n)
      if (n === 0 && told.length === 1) throw new Error('not yet')
    },
  }
  // The retry must be due after the restart, even on a slow machine.
  const from = performance.now()
  await (await start({ dataDir, handlers })).close()
  const base = Math.ceil(3000 + 5 * (performance.now() - from))
  const before = await start({ dataDir, handlers })
  await before.schedule(
    Array.from({ length: 30 }, (_, n) => ({
      ...{ name: 'sync', tenant: 'acme', inOrder: true, payload: n },
      retry: { kind: 'fixed', base } as const,
    })),
  )
  while (told.length === 0) await sleep(5)
  await before.close()
  const node = await start({ dataDir, handlers })
  const last = await node.schedule({ name: 'sync', tenant: 'acme', inOrder: true, payload: 30 })
  expect(await node.task(last.id)).toMatchObject({ state: 'scheduled' })
  expect(told).toEqual([0])
  expect((await node.explain(last.id)).reasons[0]).toMatchObject({ code: 'order' })
  await last.result()
  expect(told).toEqual([0, ...Array.from({ length: 31 }, (_, n) => n)])
})

test('cancelled and paused inOrder tasks do not block later tasks', async () => {
  const told: string[] = []
  const node = await start({
    handlers: { sync: ({ payload }: Run<string>) => void told.push(payload), hang: () => sleep(60_000) },
  })
  const of = (name: string, payload: string) => ({ name, payload, tenant: 'acme', inOrder: true })
  const [first, second, third] = await node.schedule([of('hang', 'a'), of('hang', 'b'), of('hang', 'c')])
  const state = async (id = ''): Promise<string | undefined> => (await node.task(id))?.state
  await expect.poll(() => state(first?.id)).toBe('running')
  await sleep(50)
  expect([await state(first?.id), await state(second?.id)]).toEqual(['running', 'scheduled'])
  await node.cancel(second?.id ?? '')
  await node.cancel(first?.id ?? '')
  await expect.poll(() => state(third?.id)).toBe('running')
  const [later, after] = await node.schedule([
    { ...of('sync', 'later'), after: 2000 },
    { ...of('sync', 'last'), after: 2010 },
  ])
  await node.pause(later?.id ?? '')
  await after?.result()
  expect(told).toEqual(['last'])
  await node.resume(later?.id ?? '')
  await later?.result()
  expect(told).toEqual(['last', 'later'])
})

test('keys of inOrder tasks are deduplicated per tenant', async () => {
  const node = await start({ handlers: { sync: () => sleep(100) } })
  const task = { name: 'sync', key: 'order 17', inOrder: true }
  const [a, again, b] = await node.schedule([
    { ...task, tenant: 'acme' },
    { ...task, tenant: 'acme' },
    { ...task, tenant: 'zeta' },
  ])
  expect([a?.status, again?.status, b?.status]).toEqual(['created', 'exists', 'created'])
  expect(again?.id).toBe(a?.id)
  expect(b?.id).not.toBe(a?.id)
})

test('inOrder requires a tenant and rejects every and id', async () => {
  const node = await start({ handlers: { sync: () => undefined } })
  const task = { name: 'sync', inOrder: true } as const
  await expect(node.schedule(task)).rejects.toThrow(/inOrder is true\. Expected `tenant` to be set/)
  await expect(node.schedule({ ...task, tenant: 'a', every: '1m' })).rejects.toThrow(
    /either inOrder or every/,
  )
  await expect(node.schedule({ ...task, tenant: 'a', id: 'mine' })).rejects.toThrow(
    /omitted, because inOrder/,
  )
})

test('triggering a future inOrder task does not block the queue', async () => {
  const told: string[] = []
  const node = await start({ handlers: { sync: ({ payload }: Run<string>) => void told.push(payload) } })
  const of = (payload: string) => ({ name: 'sync', payload, tenant: 'acme', inOrder: true })
  const [later] = await node.schedule([{ ...of('later'), after: '1h' }])
  await node.trigger(later?.id ?? '')
  await expect.poll(() => told).toEqual(['later'])
  const next = await node.schedule(of('next'))
  await next.result()
  expect(told).toEqual(['later', 'next'])
})
