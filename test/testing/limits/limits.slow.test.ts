/** Handler limits apply across the whole mesh. */

import { expect, test } from 'vitest'
import type { Run } from '../../../src/index.ts'
import type { TestMesh, TestRun } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

/** Returns the peak concurrency of the runs. */
function together(runs: readonly TestRun[]): number {
  const changes = runs.flatMap(({ at, endedAt }) => [
    { at, by: 1 },
    { at: endedAt ?? Number.POSITIVE_INFINITY, by: -1 },
  ])
  changes.sort((a, b) => a.at - b.at || a.by - b.by)
  let now = 0
  let most = 0
  for (const { by } of changes) {
    now += by
    most = Math.max(most, now)
  }
  return most
}

/** Returns the maximum number of starts in any window of `ms`. */
function begunWithin(runs: readonly TestRun[], ms: number): number {
  const starts = runs.map(({ at }) => at).sort((a, b) => a - b)
  return Math.max(...starts.map((at, i) => starts.slice(i).filter(each => each < at + ms).length))
}

const tasks = (count: number, more: object = {}) =>
  Array.from({ length: count }, () => ({ name: 'work', ...more }))

for (const nodes of [1, 3])
  test(`the concurrency limit is reached but not exceeded on ${nodes === 1 ? 'a node' : 'three nodes'}`, async () => {
    const mesh: TestMesh = await meshOf({ nodes })
    for (const node of mesh.nodes) node.handle('work', () => mesh.sleep('1s'), { limit: { concurrency: 2 } })
    await mesh.advance('5s')
    const from = mesh.now
    await mesh.node.schedule(tasks(30))
    await mesh.advance('30s')
    expect(together(mesh.runs)).toBe(2)
    expect(mesh.ran({ outcome: 'completed' })).toHaveLength(30)
    // A mesh waits for 3 s before its first permits.
    expect(Math.max(...mesh.runs.map(run => run.endedAt ?? 0)) - from).toBeLessThan(20_000)
  })

test('a concurrency limit of 1 applies mesh-wide and starves no node', async () => {
  const mesh: TestMesh = await meshOf({ nodes: 3 })
  for (const node of mesh.nodes) node.handle('work', () => mesh.sleep(100), { limit: { concurrency: 1 } })
  await mesh.advance('5s')
  await mesh.node.schedule(tasks(60))
  await mesh.advance('5s')
  expect(together(mesh.runs)).toBe(1)
  const counts = [0, 1, 2].map(node => mesh.ran({ node }).length)
  expect(Math.min(...counts)).toBeGreaterThan(0)
  expect(mesh.runs.length).toBeGreaterThan(30)
})

test('a rate limit holds in every window across all nodes', async () => {
  const mesh: TestMesh = await meshOf({ nodes: 3 })
  for (const node of mesh.nodes) node.handle('work', () => undefined, { limit: { rate: '10/s' } })
  await mesh.advance('5s')
  await mesh.node.schedule(tasks(100))
  await mesh.advance('12s')
  expect(mesh.ran({ outcome: 'completed' })).toHaveLength(100)
  expect(begunWithin(mesh.runs, 1000)).toBe(10)
})

test('a rate limit counts starts, regardless of run duration', async () => {
  const mesh: TestMesh = await meshOf({ nodes: 3 })
  for (const node of mesh.nodes) node.handle('work', () => mesh.sleep('1m'), { limit: { rate: '5/s' } })
  await mesh.advance('5s')
  await mesh.node.schedule(tasks(100))
  // The first permits are delayed until a majority of nodes has responded.
  await mesh.advance('11500ms')
  expect(mesh.runs.length).toBeGreaterThanOrEqual(48)
  expect(begunWithin(mesh.runs, 1000)).toBe(5)
})

test('a per-tenant limit applies together with the overall limit', async () => {
  const mesh: TestMesh = await meshOf({ nodes: 3 })
  const limit = [{ concurrency: 1, per: 'tenant' }, { concurrency: 3 }] as const
  const work = ({ payload }: Run) => mesh.sleep('1s').then(() => payload)
  for (const node of mesh.nodes) node.handle('work', work, { limit })
  await mesh.advance('5s')
  const tenants = ['a', 'b', 'c', 'd', 'e']
  await mesh.node.schedule(tenants.flatMap(tenant => tasks(4, { tenant, payload: tenant })))
  await mesh.advance('15s')
  expect(together(mesh.runs)).toBe(3)
  for (const tenant of tenants) {
    const own = mesh.runs.filter(({ payload }) => payload === tenant)
    expect([together(own), own.length], tenant).toEqual([1, 4])
  }
})

test('the status lists the overall and the per-tenant limit of a handler', async () => {
  const mesh = await meshOf()
  const overall = { rate: '100/m', waiting: 50 }
  mesh.node.handle('work', () => undefined, { limit: [overall, { concurrency: 2, per: 'tenant' }] })
  await mesh.advance('1s')
  expect((await mesh.node.status()).limits).toMatchObject([
    { name: 'work', rate: '100/m', waitingMax: 50, running: 0, waiting: 0 },
    { name: 'work', per: 'tenant', concurrency: 2 },
  ])
})

test('explain reports a run that waits for a concurrency limit', async () => {
  const mesh: TestMesh = await meshOf({ nodes: 1 })
  mesh.node.handle('work', () => mesh.sleep('1h'), { limit: { concurrency: 1 } })
  await mesh.node.schedule(tasks(1))
  await mesh.advance('1s')
  const task = await mesh.node.schedule({ name: 'work' })
  await mesh.advance('1s')
  const { verdict, reasons } = await mesh.node.explain(task.id)
  expect([verdict, reasons[0]]).toEqual([
    'waiting',
    {
      code: 'limit',
      text: 'The run is due and is waiting for the concurrency limit of handler "work": 1 of 1 slots are in use.',
    },
  ])
})

test('a full queue rejects immediately due tasks, or makes the caller wait with whenFull', async () => {
  const limits = { work: { waiting: 5 } }
  const mesh: TestMesh = await meshOf({ concurrency: 1 })
  mesh.node.handle('work', () => mesh.sleep('10s'), { limit: limits.work })
  await mesh.advance('1s')
  const refused = await mesh.node.schedule(tasks(20)).catch((error: unknown) => error)
  expect(refused).toMatchObject({ code: 'QUEUE_FULL' })
  const { results } = refused as { results: ReadonlyArray<string | object> }
  const taken = results.filter(each => each === 'created').length
  expect(taken).toBeGreaterThanOrEqual(5)
  expect(taken).toBeLessThan(10)
  // A delayed task is accepted regardless of the queue length.
  await mesh.node.schedule({ name: 'work', after: '1s' })
  const waiting = mesh.node.schedule(tasks(4, { payload: 'patient' }), { whenFull: 'wait' })
  expect(await mesh.until(waiting)).toHaveLength(4)
  await mesh.advance('5m')
  expect(mesh.ran({ outcome: 'completed' })).toHaveLength(taken + 5)
  const given = AbortSignal.abort()
  await mesh.node.schedule(tasks(20)).catch(() => undefined)
  await expect(
    mesh.node.schedule({ name: 'work' }, { whenFull: 'wait', signal: given }),
  ).rejects.toMatchObject({ code: 'ABORTED' })
})

test('in a partition, only the majority side starts limited runs, and the limit holds', async () => {
  const mesh: TestMesh = await meshOf({ nodes: 3 })
  for (const node of mesh.nodes) node.handle('work', () => mesh.sleep(400), { limit: { concurrency: 1 } })
  await mesh.node.schedule(tasks(300))
  await mesh.advance('10s')
  expect(together(mesh.runs)).toBe(1)
  const cutAt = mesh.now
  const heal = mesh.partition([2])
  await mesh.advance('30s')
  const meanwhile = mesh.runs.filter(({ at }) => at > cutAt)
  // The isolated node's lease expires 2 s after its last response.
  expect(meanwhile.filter(({ node, at }) => node === 2 && at > cutAt + 2000)).toEqual([])
  expect(together(meanwhile.filter(({ node }) => node !== 2))).toBe(1)
  expect(meanwhile.length).toBeGreaterThan(20)
  const healedAt = mesh.now
  heal()
  await mesh.advance('20s')
  mesh.crash(1)
  await mesh.advance('20s')
  const after = mesh.runs.filter(({ at }) => at > healedAt)
  expect(together(after)).toBe(1)
  expect(after.filter(({ node }) => node === 2).length).toBeGreaterThan(0)
  expect(after.at(-1)?.at).toBeGreaterThan(mesh.now - 2000)
})

test('only one of two equal halves of a mesh starts limited runs', async () => {
  const mesh: TestMesh = await meshOf({ nodes: 4 })
  for (const node of mesh.nodes) node.handle('work', () => mesh.sleep(400), { limit: { concurrency: 1 } })
  await mesh.node.schedule(tasks(200))
  await mesh.advance('5s')
  mesh.partition([0, 1], [2, 3])
  await mesh.advance('50s')
  expect(together(mesh.runs.filter(({ at }) => at > mesh.now - 15_000))).toBe(1)
})
