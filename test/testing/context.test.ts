import { AsyncLocalStorage } from 'node:async_hooks'
import { expect, test } from 'vitest'
import type { Meta } from '../../src/index.ts'
import { toExportedTask } from '../../src/model/task/options/export.ts'
import { meshOf } from './meshes.ts'

const meta = { requestId: 'r-17' }

test('meta reaches follow-ups and children on other nodes under every guarantee', async () => {
  const mesh = await meshOf({ nodes: 3 })
  mesh.node.handle('leaf', run => run.meta)
  mesh.node.handle('parent', async run => {
    await run.all([{ name: 'leaf', meta: { kind: 'child' } }])
    run.schedule({ name: 'leaf', meta: { kind: undefined } })
  })
  const guarantees = ['at-least-once', 'at-most-once', 'exactly-once'] as const
  await mesh.node.schedule(
    guarantees.map(guarantee => ({ name: 'parent', guarantee, meta: { guarantee, kind: 'parent' } })),
  )
  await mesh.advance('5s')
  for (const guarantee of guarantees)
    expect(
      mesh
        .ran('leaf')
        .filter(run => run.meta?.guarantee === guarantee)
        .map(run => run.result),
    ).toEqual([{ guarantee, kind: 'child' }, { guarantee }])
})

test('views, exports, events, history and backfills carry the meta', async () => {
  const mesh = await meshOf({ handlers: { job: () => undefined } })
  const { node } = mesh
  const heard: unknown[] = []
  node.on('run', ({ run }) => heard.push(run.meta))
  const watched = node.watch({ types: ['run'] }).next()
  const task = { id: 'hourly', name: 'job', cron: '30 * * * *' }
  await node.schedule({ ...task, meta })
  await mesh.advance('1h')
  expect(heard).toEqual([meta])
  expect((await watched).value).toMatchObject({ meta })
  expect(toExportedTask((await node.task('hourly'))!).meta).toEqual(meta)
  expect(await node.runs('hourly')).toMatchObject([{ meta }])
  expect(await Array.fromAsync(node.runs({ name: 'job' }))).toMatchObject([{ meta }])
  await node.backfill('hourly', { since: '2025-12-01T00:00:00Z', until: '2025-12-01T01:00:00Z' })
  await mesh.advance('5s')
  expect(mesh.ran('job')[1]).toMatchObject({ backfilled: true, meta })
})

test("the meta function reads the caller's context, and the task's own keys win", async () => {
  const context = new AsyncLocalStorage<Meta>()
  const mesh = await meshOf({ meta: () => context.getStore(), handlers: { job: run => run.meta } })
  await context.run({ a: '1', b: '1' }, () =>
    mesh.node.schedule([{ name: 'job' }, { name: 'job', meta: { b: '2' } }]),
  )
  await mesh.node.schedule({ name: 'job' })
  await mesh.advance('1s')
  expect(mesh.ran('job').map(run => run.result)).toEqual([{ a: '1', b: '1' }, { a: '1', b: '2' }, {}])
})

test('meta and tenant reach runs that are sent in several messages', async () => {
  const mesh = await meshOf()
  const payload = 'x'.repeat(250_000)
  await mesh.node.schedule(Array.from({ length: 8 }, () => ({ name: 'job', payload, meta, tenant: 'acme' })))
  mesh.node.handle('job', run => [run.tenant, run.meta])
  await mesh.advance('1s')
  expect(mesh.ran('job').map(run => run.result)).toEqual(Array(8).fill(['acme', meta]))
})

test('handlers and listeners see neither the context of the caller nor that of an earlier call', async () => {
  const context = new AsyncLocalStorage<string>()
  const seen: unknown[] = []
  const look = (): void => {
    seen.push(context.getStore())
    context.enterWith('earlier call')
  }
  await context.run('request', async () => {
    const mesh = await meshOf({ handlers: { job: look }, concurrency: 1 })
    mesh.node.handle('batch', look, { batch: 1 })
    mesh.node.on('run', look)
    await mesh.node.schedule(['job', 'job', 'batch', 'batch'].map(name => ({ name })))
    await mesh.advance('1s')
  })
  expect(seen).toEqual(Array(8).fill(undefined))
})

test('explicit meta updates an existing task, and meta from the context does not', async () => {
  let request = 0
  const { node } = await meshOf({ meta: () => ({ request: `${++request}` }) })
  const schedule = async (meta?: Meta) => {
    const { status } = await node.schedule({ id: 'a', name: 'job', every: '1h', meta })
    return [status, (await node.task('a'))?.meta]
  }
  await schedule({ team: 'x', 7: 'y' })
  expect(await schedule({ team: 'x', 7: 'y' })).toEqual(['exists', { request: '1', team: 'x', 7: 'y' }])
  expect(await schedule({ team: 'x', 7: 'z' })).toEqual(['replaced', { request: '3', team: 'x', 7: 'z' }])
  expect(await schedule()).toEqual(['replaced', { request: '4' }])
  expect(await schedule()).toEqual(['exists', { request: '4' }])
  expect(await schedule({ request: 'own' })).toEqual(['replaced', { request: 'own' }])
})
