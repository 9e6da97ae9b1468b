/** `update()` changes only the named options, and never creates, revives, ends or repeats a task. */

import { expect, onTestFinished, test } from 'vitest'
import { defineHandler, type Run, type TaskChanges, type TaskOptions } from '../../../src/index.ts'
import { createTestMesh } from '../../../testing/index.ts'

const START = Date.parse('2030-01-07T00:00:30Z')
const HOUR = 3_600_000

async function start(nodes = 1) {
  const mesh = await createTestMesh({
    nodes,
    startAt: START,
    handlers: {
      job: (run: Run) => run.payload,
      slow: (): Promise<void> => mesh.sleep('10s'),
      fail: () => Promise.reject(new Error('no')),
      patient: defineHandler({ retry: { max: 10, base: '7s' }, timeout: '1m' }, () => undefined),
      parent: (run: Run) => run.all([{ name: 'job', payload: 'asked', after: '1m' }]),
    },
  })
  onTestFinished(() => mesh.close())
  const task = async (id = 't') => {
    const found = await mesh.node.task(id)
    if (found === null) throw new Error(`no task ${id}`)
    return found
  }
  const schedule = (options: Partial<TaskOptions>) =>
    mesh.node.schedule({ id: 't', name: 'job', ...options } as never) as Promise<{
      id: string
      status: string
    }>
  return { mesh, node: mesh.node, task, schedule }
}

test('a keyed task that has moved still prevents a duplicate after its run', async () => {
  const { mesh, node, schedule } = await start()
  const options = { id: undefined, key: 'k', keyTtl: '1d', after: '1h' }
  const { id } = await schedule(options)
  await node.update(id, { after: '1m' })
  await mesh.advance('2m')
  expect((await schedule(options)).status).toBe('exists')
  await mesh.advance('2h')
  expect(mesh.runs.map(({ scheduledAt }) => scheduledAt)).toEqual([START + 60_000])
})

test('a new interval keeps the anchor, the end and the creation time, and starts no past occurrence', async () => {
  const { mesh, node, task, schedule } = await start()
  await schedule({ every: '1d', anchor: START - 7, end: START + 999 * HOUR + 123 })
  const before = await task()
  await mesh.advance('5h30m')
  await node.update('t', { every: '1h' })
  await mesh.advance('1m')
  expect(mesh.runs).toEqual([])
  expect(await task()).toMatchObject({
    schedule: { ...before.schedule, everyMs: HOUR },
    createdAt: before.createdAt,
    rescheduledAt: START + 5.5 * HOUR,
    nextAt: START + 6 * HOUR - 7,
  })
})

test('a field of an option changes alone, and null restores its default', async () => {
  const { node, task, schedule } = await start()
  await schedule({
    every: '1h',
    retry: { max: 3, jitter: false },
    keep: { age: '1d', runs: 7 },
    misfire: { kind: 'all', max: 9, after: '5m' },
    meta: { a: '1', b: '2' },
    timeout: '1m',
    payload: 1,
  })
  await node.update('t', { retry: 4, keep: '2d', misfire: 'skip', meta: { a: null, c: '3' } })
  await node.update('t', { timeout: null, payload: null })
  const { policy, meta, payload } = await task()
  expect({ meta, payload }).toEqual({ meta: { b: '2', c: '3' }, payload: undefined })
  expect(policy).toMatchObject({
    retry: { max: 4, jitter: false },
    keep: { ageMs: 48 * HOUR, runs: 7 },
    misfire: { kind: 'skip', max: 9, afterMs: 300_000 },
    timeoutMs: 0,
  })
})

test("a change of the attempts starts from the handler's retry policy", async () => {
  const { node, task, schedule } = await start()
  await schedule({ name: 'patient', after: '1h' })
  await node.update('t', { retry: 11 })
  expect(await task()).toMatchObject({
    policy: { retry: { max: 11, baseMs: 7000 } },
    handlerDefaults: { timeoutMs: 60_000 },
  })
  await node.update('t', { retry: null })
  expect((await task()).handlerDefaults?.retry?.max).toBe(10)
})

test('an outdated version is a conflict, but a run, a pause and a skip keep the version', async () => {
  const { mesh, node, task, schedule } = await start()
  await schedule({ every: '1m', payload: 'a' })
  const { version } = await task()
  await mesh.advance('3m')
  await node.skip('t')
  await node.pause('t')
  const first = await node.update('t', { payload: 'b' }, { ifUnchanged: version })
  const after = await task()
  expect(after).toMatchObject({ version: first.version, state: 'paused', occurrences: 3 })
  expect(after.schedule).toHaveProperty('skips')
  await expect(node.update('t', { priority: 1 }, { ifUnchanged: version })).rejects.toMatchObject({
    code: 'CONFLICT',
  })
  expect(await node.update('t', { payload: 'b' })).toEqual({ ...first, changed: false })
  expect(await task()).toEqual(after)
})

test('another debounced call changes the version, and an update does not extend the longest delay', async () => {
  const { mesh, node, task, schedule } = await start()
  const call = (payload: number) => schedule({ debounce: { wait: '10s', max: '12s' }, payload })
  await call(1)
  const { version } = await task()
  await mesh.advance('5s')
  await node.update('t', { after: '6s' })
  await call(2)
  await expect(node.update('t', { payload: 3 }, { ifUnchanged: version })).rejects.toMatchObject({
    code: 'CONFLICT',
  })
  await mesh.advance('1m')
  expect(mesh.runs).toMatchObject([{ payload: 2, scheduledAt: START + 12_000 }])
})

test.each<[TaskChanges, string]>([
  [{ end: START - 1 }, 'end'],
  [{ max: 2 }, 'max'],
  [{ at: START }, 'at'],
  [{ after: 0 }, 'after'],
  [{ every: null }, 'every'],
  [{ priority: Number.NaN }, 'priority'],
  [{ priority: 101 }, 'priority'],
  [{ retry: { base: 'soon' } }, 'retry.base'],
  [{ except: 'unknown' }, 'except'],
  [{ meta: { a: 1 } } as never, 'meta.a'],
  [{ tenant: 'other' } as never, 'tenant'],
  [{ piority: null } as never, 'piority'],
])('%j is invalid and changes nothing', async (changes, field) => {
  const { mesh, node, task, schedule } = await start()
  await schedule({ every: '1m', max: 5 })
  await mesh.advance('2m')
  const before = await task()
  await expect(node.update('t', { tags: ['new'], ...changes })).rejects.toMatchObject({
    code: 'INVALID',
    field,
  })
  expect(await task()).toEqual(before)
})

test('an update revives no cancelled, completed or dead task, and moves no ordered task', async () => {
  const { mesh, node, task, schedule } = await start()
  await schedule({ id: 'cancelled', after: '1h' })
  await node.cancel('cancelled')
  const completed = await schedule({ id: undefined, key: 'k' })
  await schedule({ id: 'dead', name: 'fail', retry: false })
  const ordered = await schedule({ id: undefined, tenant: 'a', inOrder: true, after: '1d' })
  await mesh.advance('1s')
  const codes = []
  for (const id of ['unknown', 'cancelled', completed.id, 'dead', ordered.id])
    codes.push(await node.update(id, { after: '1s' }).catch(error => error.code))
  expect(codes).toEqual(['NOT_FOUND', 'NOT_FOUND', 'NOT_FOUND', 'CONFLICT', 'CONFLICT'])
  await mesh.advance('2h')
  expect(mesh.runs).toHaveLength(2)
  expect((await task('dead')).state).toBe('dead')
})

test.each([
  ['at-least-once', 1, false],
  ['at-least-once', 1, true],
  ['exactly-once', 3, false],
] as const)(
  'a started %s task on %i nodes runs once (triggered: %s)',
  async (guarantee, nodes, isTriggered) => {
    const { mesh, node, task, schedule } = await start(nodes)
    await schedule({ name: 'slow', guarantee, after: isTriggered ? '1m' : 0 })
    if (isTriggered) await node.trigger('t')
    await mesh.advance('2s')
    for (const changes of [{ payload: 1 }, { after: '1m' }, { every: '1m' }])
      await expect(node.update('t', changes)).rejects.toMatchObject({ code: 'CONFLICT' })
    await node.update('t', { priority: 3, tags: ['x'] })
    expect((await task()).policy.priority).toBe(3)
    await mesh.advance('2m')
    expect(mesh.runs.map(({ outcome }) => outcome)).toEqual(['completed'])
  },
)

test('a retrying task keeps its run and its delay, and gets the new attempts', async () => {
  const { mesh, node, schedule } = await start()
  await schedule({ name: 'fail', retry: { kind: 'fixed', base: '1m', max: 2 } })
  await mesh.advance('1s')
  await node.update('t', { retry: 3 })
  await mesh.advance('1h')
  expect(mesh.runs.map(({ at }) => Math.round((at - START) / 60_000))).toEqual([0, 1, 2])
  expect(new Set(mesh.runs.map(({ id }) => id)).size).toBe(1)
})

test('a queued task moves, and runs once', async () => {
  const { mesh, node, schedule } = await start()
  await node.pauseQueue('job')
  await schedule({ payload: 'old' })
  await mesh.advance('1s')
  await node.update('t', { after: '1m', payload: 'new' })
  await node.resumeQueue('job')
  await mesh.advance('1h')
  expect(mesh.runs).toMatchObject([{ payload: 'new', scheduledAt: START + 61_000 }])
})

test('a parent gets the result of its updated child', async () => {
  const { mesh, node, task, schedule } = await start()
  await schedule({ name: 'parent' })
  await mesh.advance('1s')
  const child = (await task()).open[0]?.steps?.[0]?.tasks?.open[0] as string
  await expect(node.update(child, { every: '1m' })).rejects.toMatchObject({ code: 'CONFLICT' })
  await node.update(child, { payload: 'changed', after: '5m' })
  expect((await mesh.until(node.result('t'))).result).toEqual(['changed'])
  expect(mesh.ran('job')).toHaveLength(1)
})

test('a task keeps the completions that it has seen, and gets new dependencies without a cycle', async () => {
  const { mesh, node, task, schedule } = await start()
  for (const id of ['a', 'b', 'c']) await schedule({ id, cron: '@yearly' })
  await schedule({ when: { all: ['a', 'b'] } })
  await node.trigger('a')
  await mesh.advance('1s')
  await node.update('t', { priority: 1 })
  expect((await task()).waitsFor).toEqual(['b'])
  await expect(node.update('a', { when: { all: ['t'] } })).rejects.toMatchObject({ code: 'INVALID' })
  await mesh.until(node.update('t', { when: { all: ['c'] } }))
  await node.trigger('c')
  await mesh.advance('1s')
  expect(mesh.ran({ task: 't' })).toHaveLength(1)
})

test("jitter: 'auto' chooses a delay, which later updates keep", async () => {
  const { node, task, schedule } = await start()
  await schedule({ cron: '0 3 * * *' })
  await node.update('t', { jitter: 'auto' })
  const { schedule: chosen, nextAt } = await task()
  expect(chosen).toMatchObject({ autoJitter: { byMs: (nextAt as number) % HOUR } })
  await node.update('t', { max: 9 })
  expect(await task()).toMatchObject({ schedule: { ...chosen, max: 9 }, nextAt })
})

test('calls about a task take effect in order, even if an update must read the task first', async () => {
  const { node, task, schedule } = await start()
  await schedule({ cron: '0 3 * * *' })
  await Promise.all([node.update('t', { jitter: 'auto' }), node.update('t', { jitter: null })])
  expect((await task()).schedule).not.toHaveProperty('jitterMs')
})

test.each(['at-least-once', 'exactly-once'] as const)(
  'a repeated update of an %s task takes effect once, also after a failover',
  async guarantee => {
    const { mesh, node, task, schedule } = await start(3)
    await schedule({ after: '1h', guarantee })
    const options = { ifUnchanged: (await task()).version, requestId: 'r' }
    const first = await node.update('t', { priority: 1 }, options)
    await Promise.all(
      mesh.nodes.map((each, i) => each.update('t', { meta: { [`k${i}`]: 'v' }, priority: 2 })),
    )
    const owner = (await node.ring('t')).range?.list.find(({ acts }) => acts)?.store
    const stores = await Promise.all(mesh.nodes.map(async each => (await each.status()).store))
    const index = stores.indexOf(owner as string)
    mesh.crash(index)
    await mesh.advance('20s')
    const survivor = mesh.nodes[(index + 1) % 3] as typeof node
    expect(await mesh.until(survivor.update('t', { priority: 1 }, options))).toEqual(first)
    expect(await survivor.task('t')).toMatchObject({
      policy: { priority: 2 },
      meta: { k0: 'v', k1: 'v', k2: 'v' },
    })
    await mesh.advance('1h')
    expect(mesh.runs).toHaveLength(1)
  },
)

test('a task that may have started before a crash keeps its time', async () => {
  const { mesh, node, schedule } = await start()
  await node.pauseQueue('job')
  await schedule({})
  await mesh.advance('1s')
  mesh.crash(0)
  const restarted = await mesh.restart(0)
  await mesh.advance('2m')
  await expect(restarted.update('t', { after: '1h' })).rejects.toThrow('may have started before a crash')
  expect(await restarted.update('t', { priority: 1 })).toMatchObject({ changed: true })
})

test.each([0, 30_000])(
  'an update %i ms into a partition of two nodes revives no cancelled task',
  async ms => {
    const { mesh, schedule } = await start(2)
    const ids = ['a', 'b', 'c', 'd', 'e', 'f']
    for (const id of ids) await schedule({ id, after: '1h' })
    await mesh.advance('1s')
    mesh.partition([0], [1])
    await mesh.advance(ms)
    const cancellations = Promise.all(ids.map(id => mesh.nodes[0].cancel(id)))
    await mesh.advance(100)
    const updates = Promise.allSettled(ids.map(id => mesh.nodes[1].update(id, { priority: 1 })))
    await mesh.advance('1m')
    expect(await cancellations).toEqual(ids.map(() => true))
    await updates
    mesh.heal()
    await mesh.advance('2h')
    expect(mesh.runs).toEqual([])
    await schedule({ after: '1h' })
    expect(await mesh.nodes[1].update('t', { priority: 1 })).toMatchObject({ changed: true })
  },
)

test('a workflow that has restarted with another payload shows that payload after an update', async () => {
  const { mesh, node, schedule, task } = await start()
  node.handle('round', (run: Run) => (run.payload === 1 ? run.restart(2) : run.sleep('1h')))
  await schedule({ name: 'round', payload: 1 })
  await mesh.advance('1m')
  const { version } = await node.update('t', { priority: 1 })
  expect(await task()).toMatchObject({ payload: 2, version })
})
