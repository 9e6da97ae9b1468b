/** Shared limits and circuit breakers when steps hang, probes disappear, nodes stop and limits overlap. */

import { expect, test } from 'vitest'
import { defineHandler } from '../../../src/index.ts'
import { fetchOnce } from '../../../src/integrations/guard/fetch-once.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const tasks = (name: string, length: number) =>
  Array.from({ length }, () => ({ name, retry: false as const }))

test('a step that times out frees its slot for the retry', async () => {
  const mesh = await meshOf()
  mesh.node.handle('other', () => 0, { limit: { name: 'db', concurrency: 1 } })
  const options = { limit: 'db', timeout: '2s', retry: { max: 2 } }
  mesh.node.handle('flow', run =>
    run.step('call', step => mesh.sleep(step.attempt === 1 ? '1d' : 1), options),
  )
  await mesh.node.schedule({ name: 'flow' })
  await mesh.advance('10s')
  expect(mesh.ran({ outcome: 'completed' })).toHaveLength(1)
})

test.each([
  [1, { rate: '5/s' }],
  [3, { rate: '5/s' }],
  [1, { concurrency: 1 }],
  [3, { concurrency: 1 }],
])('a handler with two busy limits does not starve (%i nodes, %j)', async (nodes, bound) => {
  const work = () => mesh.sleep(170)
  const mesh: TestMesh = await meshOf({ nodes })
  for (const node of mesh.nodes) {
    node.handle('a', work, { limit: { name: 'first', ...bound } })
    node.handle('b', work, { limit: { name: 'second', ...bound } })
    node.handle('both', work, { limit: [{ name: 'first' }, { name: 'second' }] })
  }
  await mesh.advance('5s')
  await mesh.node.schedule(tasks('a', 50))
  await mesh.advance(450)
  await mesh.node.schedule(tasks('b', 50))
  await mesh.advance(100)
  await mesh.node.schedule(tasks('both', 2))
  await mesh.advance('6s')
  expect(mesh.ran({ handler: 'both' })).toHaveLength(2)
})

test('a reserved slot does not deadlock a step, and is not reported as running', async () => {
  const mesh = await meshOf()
  const { node } = mesh
  node.handle('other', () => 0, { limit: { name: 'first', concurrency: 1 } })
  node.handle('flow', run => mesh.sleep('1s').then(() => run.step('call', () => 0, { limit: 'first' })), {
    limit: { name: 'second', concurrency: 1 },
  })
  node.handle('both', () => 0, { limit: [{ name: 'first' }, { name: 'second' }] })
  await node.schedule([{ name: 'flow' }, { name: 'both', at: mesh.now + 300 }])
  await mesh.advance(600)
  expect((await node.status()).limits?.map(({ running }) => running)).toEqual([0, 1])
  await mesh.advance('5s')
  expect(mesh.ran({ outcome: 'completed' })).toHaveLength(2)
})

test('a handler that waits for a slow limit leaves a shared rate to other handlers', async () => {
  const mesh = await meshOf()
  mesh.node.handle('fast', () => 0, { limit: { name: 'partner', rate: '2/s' } })
  mesh.node.handle('slow', () => 0, { limit: [{ name: 'partner' }, { name: 'quota', rate: '1/h' }] })
  await mesh.node.schedule([...tasks('slow', 3), ...tasks('fast', 20)])
  await mesh.advance(4900)
  expect([mesh.ran({ handler: 'slow' }).length, mesh.runs.length]).toEqual([1, 10])
})

test.each(['cancelled', 'lost', 'timed out'])(
  'a circuit breaker starts another probe if one is %s',
  async fate => {
    let work = (): unknown => Promise.reject(new Error('down'))
    const mesh = await meshOf({ nodes: 3 })
    let probe = { node: -1, id: '' }
    for (const [at, node] of mesh.nodes.entries())
      node.handle(
        'call',
        run => {
          probe = { node: at, id: run.taskId }
          return work()
        },
        { circuitBreaker: true },
      )
    await mesh.node.schedule(tasks('call', 50))
    await mesh.advance('1s')
    await mesh.node.schedule(tasks('call', 6).map(task => ({ ...task, timeout: '15s' })))
    work = () => mesh.sleep('1d')
    await mesh.advance('10s')
    expect(mesh.ran({ outcome: 'running' })).toHaveLength(1)
    work = () => 0
    if (fate === 'lost') mesh.crash(probe.node)
    if (fate === 'cancelled') await mesh.node.cancel(probe.id)
    await mesh.advance('30s')
    expect(mesh.ran({ outcome: 'completed' }).length).toBeGreaterThanOrEqual(5)
  },
)

test('calls keep to the rate whichever node crashes', async () => {
  const handlers = {
    user: defineHandler({ limit: { name: 'partner' } }, () => 0),
    owner: defineHandler({ limit: { name: 'partner', rate: '1/s' } }, () => 0),
  }
  const mesh = await meshOf({ nodes: 3, handlers })
  const times: number[] = []
  for (const at of [0, 1, 2]) {
    const calls = Array.from({ length: 6 }, () =>
      mesh.nodes[(at + 1) % 3]?.withLimit('partner', () => times.push(mesh.now)),
    )
    await calls[1]
    mesh.crash(at)
    await Promise.all(calls)
    await mesh.restart(at)
  }
  expect(times).toHaveLength(18)
  expect(Math.min(...times.slice(1).map((at, i) => at - (times[i] ?? 0)))).toBeGreaterThanOrEqual(1000)
})

/** Returns a function that calls a service, whose first response is a 429. */
function partnerOf(headers: Record<string, string>) {
  let requests = 0
  const fetch = async () => new Response(null, ++requests > 1 ? {} : { status: 429, headers })
  return async (context: Parameters<typeof fetchOnce>[0]) => {
    const { ok, status } = await fetchOnce(context, 'https://partner.example', { fetch, repeatFor: 0 })
    if (!ok) throw new Error(`HTTP ${status}`)
    return status
  }
}

test('a 429 without Retry-After uses no attempt', async () => {
  const mesh = await meshOf()
  mesh.node.handle('call', partnerOf({}))
  expect(await mesh.until((await mesh.node.schedule({ name: 'call', retry: false })).result())).toBe(200)
})

test.each([undefined, { timeout: '1m' }])(
  'a 429 repeats only the step that received it (%j)',
  async options => {
    const mesh = await meshOf()
    const call = partnerOf({ 'retry-after': '30' })
    let others = 0
    const other = () => mesh.sleep('1s').then(() => Promise.reject(new Error(`failure ${++others}`)))
    mesh.node.handle('flow', run =>
      Promise.all(
        [run.step('call', call, options), run.step('other', other)].map(step =>
          step.catch(error => error.message),
        ),
      ),
    )
    const task = await mesh.node.schedule({ name: 'flow', retry: false })
    expect(await mesh.until(task.result())).toEqual([200, 'failure 1'])
  },
)

test('a 429 inside withLimit pauses the named limit', async () => {
  const mesh = await meshOf()
  const call = partnerOf({ 'retry-after': '30' })
  mesh.node.handle('other', () => 0, { limit: { name: 'partner', rate: '5/s' } })
  mesh.node.handle('call', run => mesh.node.withLimit('partner', () => call(run)))
  const task = await mesh.node.schedule({ name: 'call', retry: false })
  await mesh.node.schedule({ name: 'other', at: mesh.now + 5000 })
  await mesh.advance('20s')
  expect(mesh.ran({ handler: 'other' })).toHaveLength(0)
  expect(await mesh.until(task.result())).toBe(200)
})
