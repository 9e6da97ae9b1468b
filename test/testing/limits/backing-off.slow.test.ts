/** RateLimitError, circuit breakers and custom backoff. */

import { expect, test } from 'vitest'
import { RateLimitError, type Run } from '../../../src/index.ts'
import { fetchOnce } from '../../../src/integrations/guard/fetch-once.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const tasks = (name: string, length: number) =>
  Array.from({ length }, () => ({ name, retry: false as const }))
const gapsOf = (times: number[]) => times.slice(1).map((at, i) => at - (times[i] ?? 0))
const secondsBetween = (times: number[]) => gapsOf(times).map(ms => Math.round(ms / 1000))
const fail = (): never => {
  throw new Error('down')
}

/** A service that rejects its first requests. */
function partnerOf(mesh: TestMesh, rejections = 1, retryAfter = '30s') {
  const times: number[] = []
  const call = (): void => {
    if (times.push(mesh.now) <= rejections) throw new RateLimitError({ retryAfter })
  }
  return { times, call }
}

test.each([
  [1, 'at-least-once'],
  [3, 'at-least-once'],
  [3, 'exactly-once'],
] as const)('a rate limit error uses no attempt on %i nodes (%s)', async (nodes, guarantee) => {
  const mesh = await meshOf({ nodes })
  const partner = partnerOf(mesh, 3)
  mesh.node.handle('call', run => [partner.call(), run.attempt][1])
  const task = await mesh.node.schedule({ name: 'call', retry: { max: 1 }, guarantee })
  await mesh.advance('10s')
  expect(JSON.stringify(await mesh.node.explain(task.id))).toContain('after a rate limit error')
  expect((await mesh.node.status()).limits).toMatchObject([{ name: 'call', waiting: 1 }])
  expect(await mesh.until(task.result())).toBe(1)
  expect(secondsBetween(partner.times)).toEqual([30, 30, 30])
  expect((await mesh.node.status()).limits).toEqual([])
})

test('an at-most-once run starts the pause, but is not repeated', async () => {
  const mesh = await meshOf()
  const partner = partnerOf(mesh)
  mesh.node.handle('call', partner.call)
  const task = await mesh.node.schedule({ name: 'call', guarantee: 'at-most-once' })
  await expect(mesh.until(task.result())).rejects.toThrow('rate limit')
  await mesh.node.schedule({ name: 'call' })
  await mesh.advance('2m')
  expect(secondsBetween(partner.times)).toEqual([30])
})

test('prefetched runs do not start during a pause', async () => {
  const mesh = await meshOf()
  const partner = partnerOf(mesh)
  mesh.node.handle('call', partner.call)
  await mesh.node.schedule(tasks('call', 20))
  await mesh.advance('29s')
  expect(partner.times).toHaveLength(1)
  await mesh.advance('2s')
  expect(partner.times).toHaveLength(21)
})

test.each(['handler', 'step', 'withLimit'])(
  'an error in a %s pauses a shared limit on all nodes, which resume evenly',
  async source => {
    const mesh = await meshOf({ nodes: 3 })
    const partner = partnerOf(mesh)
    for (const node of mesh.nodes) {
      node.handle('other', partner.call, { limit: { name: 'partner', rate: '10/s' } })
      node.handle('handler', partner.call, { limit: 'partner' })
      node.handle('step', run => run.step('call', partner.call, { limit: 'partner' }))
      node.handle('withLimit', () => node.withLimit('partner', partner.call))
    }
    await mesh.advance('5s')
    const task = await mesh.node.schedule({ name: source, retry: false })
    await mesh.advance('1s')
    await mesh.node.schedule(tasks('other', 12))
    await mesh.advance('28s')
    expect(partner.times).toHaveLength(1)
    await mesh.advance('5s')
    await task.result()
    expect(partner.times).toHaveLength(14)
    expect((partner.times[9] ?? 0) - (partner.times[1] ?? 0)).toBeGreaterThan(600)
  },
)

test('a pause survives a restart of every node in turn', async () => {
  const mesh = await meshOf({ nodes: 3, handlers: { call: () => partner.call() } })
  const partner: ReturnType<typeof partnerOf> = partnerOf(mesh, 1, '10m')
  await mesh.node.schedule({ name: 'call' })
  await mesh.advance('1s')
  await mesh.node.schedule(tasks('call', 9))
  for (const number of [0, 1, 2]) {
    mesh.crash(number)
    await mesh.restart(number)
    await mesh.advance('2s')
  }
  expect(partner.times).toHaveLength(1)
  await mesh.advance('10m')
  expect(partner.times).toHaveLength(11)
})

test.each(['100ms', '1h'])(
  'a step repeats after %s without using an attempt or reaching a catch block',
  async retryAfter => {
    const mesh = await meshOf()
    const partner = partnerOf(mesh, 3, retryAfter)
    mesh.node.handle('flow', run =>
      run.step('call', step => [partner.call(), step.attempt][1]).catch(() => 'caught'),
    )
    const task = await mesh.node.schedule({ name: 'flow', retry: false })
    expect(await mesh.until(task.result())).toBe(1)
    expect(Math.min(...gapsOf(partner.times))).toBeGreaterThanOrEqual(
      new RateLimitError({ retryAfter }).retryAfterMs - 1,
    )
  },
)

test('a rate limit error does not start compensation, but a backoff of false does', async () => {
  const mesh = await meshOf()
  const partner = partnerOf(mesh)
  const calls: string[] = []
  const flow = async (run: Run) => {
    await run.step('book', () => calls.push('book'), { undo: () => calls.push('undo') })
    return run.payload === 'fail' ? fail() : partner.call()
  }
  mesh.node.use((_, next) => next())
  mesh.node.handle('flow', flow, { backoff: () => false })
  await mesh.until((await mesh.node.schedule({ name: 'flow', retry: false })).result())
  const task = await mesh.node.schedule({ name: 'flow', payload: 'fail' })
  await expect(mesh.until(task.result())).rejects.toThrow('after 1 attempt: down')
  expect(calls).toEqual(['book', 'book', 'undo'])
})

test('a failure after fetchOnce has returned a 429 uses no attempt', async () => {
  const mesh = await meshOf()
  const times: number[] = []
  const fetch = async () =>
    new Response(null, times.push(mesh.now) > 1 ? {} : { status: 429, headers: { 'retry-after': '600' } })
  mesh.node.handle(
    'call',
    async run => (await fetchOnce(run, 'https://partner.example', { fetch })).ok || fail(),
  )
  await mesh.until((await mesh.node.schedule({ name: 'call', retry: false })).result())
  expect(secondsBetween(times)).toEqual([600])
})

test('retryAfter accepts durations and header values', () => {
  const values = ['2m', 250, '30', null, -5, new Date(0), new Date(0).toUTCString(), '1.5', '', Number.NaN]
  expect(values.map(retryAfter => new RateLimitError({ retryAfter }).retryAfterMs)).toEqual([
    120_000, 250, 30_000, 1000, 0, 0, 0, 1500, 1000, 1000,
  ])
  expect(new RateLimitError({ retryAfter: 'soon' }).retryAfterMs).toBe(1000)
})

test.each([1, 3])(
  'a circuit breaker on %i nodes probes with one run at a time until one succeeds',
  async nodes => {
    const mesh = await meshOf({ nodes })
    const starts: number[] = []
    let isUp = false
    const call = async () => {
      starts.push(mesh.now)
      await mesh.sleep('1s')
      if (!isUp) fail()
    }
    for (const node of mesh.nodes) node.handle('call', call, { circuitBreaker: true })
    await mesh.node.schedule(tasks('call', 30))
    await mesh.advance('3s')
    expect(starts.splice(0)).toHaveLength(30)
    await mesh.node.schedule(tasks('call', 20))
    await mesh.advance('50s')
    expect(secondsBetween(starts)).toEqual([11, 21])
    expect((await mesh.node.status()).limits).toMatchObject([
      { name: 'call', circuitOpen: true, waiting: 17 },
    ])
    isUp = true
    await mesh.advance('32s')
    expect(starts).toHaveLength(20)
    expect((await mesh.node.status()).limits).toEqual([])
  },
)

test('occasional failures do not open a circuit breaker', async () => {
  const mesh = await meshOf()
  let calls = 0
  mesh.node.handle('call', () => ++calls % 3 === 0 && fail(), { circuitBreaker: true })
  await mesh.node.schedule(tasks('call', 60))
  await mesh.advance('1s')
  expect(calls).toBe(60)
})

test('backoff sets each delay, falls back to the retry option, and can end the retries', async () => {
  const mesh = await meshOf()
  const times: number[] = []
  const delays = [7000, '2h', 0, undefined, Number.NaN, false] as const
  mesh.node.handle('call', () => times.push(mesh.now) && fail(), {
    backoff: (attempt, error) => error.message === 'down' && delays[attempt - 1],
  })
  const task = await mesh.node.schedule({
    name: 'call',
    retry: { max: 9, kind: 'fixed', base: '3s', jitter: false },
  })
  await expect(mesh.until(task.result())).rejects.toThrow('after 6 attempts: down')
  expect(secondsBetween(times)).toEqual([7, 7200, 0, 3, 3])
})
