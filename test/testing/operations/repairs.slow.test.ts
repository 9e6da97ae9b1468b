/** A retry or a replacement changes only what was asked. operator-actions.slow.test.ts covers related tasks. */

import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { FIFO_TARGETS_MAX, FifoTargets, markOf } from '../../../src/api/bulk/fifo-targets.ts'
import { SearchBudget } from '../../../src/engine/requests/search/budget.ts'
import { defineHandler, type Run } from '../../../src/index.ts'
import { meshOf } from '../meshes.ts'

const apply = async (mesh, ...args) =>
  mesh.until(mesh.node.bulk.wait((await mesh.node.bulk.start(...args)).id))

describe.each([1, 3])('a retry with a new payload on %i nodes', nodes => {
  test.each(['at-least-once', 'exactly-once', 'at-most-once'])(
    'keeps the key and the options of an %s task',
    async guarantee => {
      const keys: string[] = []
      const payout = ({ payload, idempotencyKey }: Run) => {
        keys.push(idempotencyKey)
        if (payload.account === 'closed') throw new Error('The account is closed')
      }
      const mesh = await meshOf({ nodes, handlers: { payout } })
      const task = {
        name: 'payout',
        key: 'invoice',
        tenant: 'acme',
        tags: ['eu'],
        meta: { by: 'ann' },
        guarantee,
      }
      const retry = guarantee === 'at-most-once' ? {} : { retry: false }
      const deliver = account => mesh.node.schedule({ ...task, ...retry, payload: { account, sum: 1 } })
      const { id } = await deliver('closed')
      await mesh.advance('1m')
      const { policy, tenant, meta } = await mesh.node.task(id)
      await mesh.node.retry(id, { merge: { sum: 2 } })
      await mesh.advance('1m')
      expect(await mesh.node.task(id)).toMatchObject({ state: 'dead', policy, tenant, meta })
      const run = await mesh.node.retry(id, { merge: { account: 'open' } })
      expect(await mesh.node.result(run)).toMatchObject({ id: run, state: 'completed' })
      expect(mesh.runs.at(-1)?.payload).toEqual({ account: 'open', sum: 2 })
      // A service would reject a known key with other parameters.
      expect(new Set(keys).size).toBe(3)
      await mesh.advance('10m')
      expect((await deliver('open')).status).toBe('exists')
    },
  )

  test('keeps the correction of a child task when its parent is retried', async () => {
    let isDown = true
    const sent: unknown[] = []
    const handlers = {
      mail({ payload }: Run) {
        if (payload.to === undefined || isDown) throw new Error('The mail was not sent')
        sent.push(payload.to)
      },
      order: (run: Run) => run.all([{ name: 'mail', payload: {}, retry: false }]),
    }
    const mesh = await meshOf({ nodes, handlers })
    const order = await mesh.node.schedule({ name: 'order', retry: 3 })
    await mesh.advance('1m')
    const [{ id }] = await Array.fromAsync(mesh.node.tasks({ name: 'mail' }))
    for (const to of ['bob', 'ann']) {
      await mesh.node.retry(id, { merge: { to } })
      await mesh.advance('1m')
    }
    isDown = false
    expect(await mesh.node.result(await mesh.node.retry(order.id))).toMatchObject({ state: 'completed' })
    expect([sent, await Array.fromAsync(mesh.node.tasks())]).toEqual([['ann'], []])
  })
})

test("a second correction of a workflow's payload keeps the first", async () => {
  const order = async (run: Run) => {
    await run.step('reserve', () => true)
    if (Object.keys(run.payload).length < 2) throw new Error('A field is missing')
    return run.payload
  }
  const mesh = await meshOf({ nodes: 1, handlers: { order } })
  const { id } = await mesh.node.schedule({ name: 'order', payload: {}, retry: false })
  for (const merge of [{ a: 1 }, { b: 2 }])
    await mesh.advance('1m').then(() => mesh.node.retry(id, { merge }))
  expect((await mesh.node.result(id)).result).toEqual({ a: 1, b: 2 })
})

test.each([
  ['an item', [[1, 2, 3]]],
  ['a page', [[1, 2], [3]]],
  ['an item of an inner loop', [[[1, 2, 3]]]],
])('a retry with a new payload resumes a loop that has finished %s', async (_, pages) => {
  const sent: unknown[] = []
  async function send(run: Run, list: unknown[]): Promise<void> {
    const fetchPage = (n = 0) => ({ items: list[n], cursor: n + 1 < list.length ? n + 1 : undefined })
    for await (const item of run.each('users', fetchPage)) {
      if (item === 3 && !run.payload.isFixed) throw new Error('The template is broken')
      if (Array.isArray(item)) await send(run, [item])
      else sent.push(item)
    }
  }
  const mesh = await meshOf({ nodes: 1, handlers: { mail: run => send(run, pages) } })
  const { id } = await mesh.node.schedule({ name: 'mail', payload: {}, retry: false })
  await mesh.advance('1m')
  await mesh.node.result(await mesh.node.retry(id, { merge: { isFixed: true } }))
  expect(sent).toEqual([1, 2, 3])
})

test('a retry by task ID takes the latest failed run, although the retry of an older run was rejected', async () => {
  const mesh = await meshOf({ nodes: 1, handlers: { sync: () => Promise.reject(new Error('down')) } })
  await mesh.node.schedule({ id: 'sync', name: 'sync', every: '1m', retry: false })
  await mesh.advance('150s')
  const [latest, older] = await mesh.node.runs('sync')
  await expect(mesh.node.retry(older.id, { payload: 1 })).rejects.toMatchObject({ code: 'CONFLICT' })
  expect(await mesh.node.retry('sync')).toBe(latest.id)
})

describe('a dead child', () => {
  async function family(parent: (run: Run, child: object) => unknown, options = {}) {
    const state = { isDown: true, reservations: 0 }
    async function child(run: Run) {
      await run.step('reserve', () => ++state.reservations)
      if (state.isDown) throw new Error('The service is down')
      await run.sleep('1h')
    }
    const mesh = await meshOf({
      nodes: 1,
      handlers: { child, parent: run => parent(run, { name: 'child', retry: false }) },
    })
    await mesh.node.schedule({ id: 'parent', name: 'parent', retry: 2, ...options })
    const children = () => Array.fromAsync(mesh.node.tasks({ name: 'child' }))
    return { mesh, state, children }
  }

  test('that is detached outlives its parent after a retry', async () => {
    const { mesh, state, children } = await family((run, child) => run.all([child], { detached: true }))
    await mesh.advance('1m')
    state.isDown = false
    await mesh.node.retry((await children())[0].id)
    await mesh.advance('1m')
    await mesh.node.cancel('parent')
    await mesh.advance('1m')
    expect(await children()).toMatchObject([{ state: 'waiting' }])
  })

  test('stays when the next occurrence cancels its parent', async () => {
    const parent = async (run: Run, child: object) => {
      await run.all([child], { until: 'settled' })
      await run.sleep('1d')
    }
    const { mesh, children } = await family(parent, { every: '1h', overlap: 'cancel-old' })
    await mesh.advance('3h30m')
    expect(await children()).toHaveLength(3)
  })

  test('keeps its steps when a retry revokes the rollback of its parent', async () => {
    let isBroken = false
    const parent = async (run: Run, child: object) => {
      // The rollback finds no undo function while the handler fails before its first step.
      if (isBroken) throw new Error('The deploy is broken')
      await run.step('hold', () => true, { undo: () => undefined })
      await run.all([{ ...child, after: '40s' }])
    }
    const { mesh, state, children } = await family(parent, { retry: { kind: 'fixed', base: '20s', max: 3 } })
    await mesh.advance('30s')
    isBroken = true
    await mesh.advance('90s')
    ;[isBroken, state.isDown] = [false, false]
    expect(await mesh.node.retry('parent', { dryRun: true })).toMatchObject({ kept: ['hold'] })
    await mesh.node.retry('parent')
    await mesh.advance('2h')
    expect([state.reservations, await children()]).toEqual([1, []])
  })
})

describe('an unread message', () => {
  async function queuedOrder() {
    const order = async (run: Run) => {
      if (run.payload === 'slow') return mesh.sleep('30s')
      if (run.payload === 'invalid') throw new Error('The address is invalid')
      return [run.payload, await run.waitFor('paid', { timeout: '1h' })]
    }
    const mesh = await meshOf({ nodes: 1, concurrency: 1, handlers: { order } })
    await mesh.node.schedule({ name: 'order', payload: 'slow' })
    await mesh.advance('1s')
    const schedule = (payload, options = {}) =>
      mesh.node.schedule({ id: 'order', name: 'order', payload, ...options })
    return { mesh, schedule, result: async () => (await mesh.until(mesh.node.result('order'))).result }
  }

  test.each([
    ['queued', '1s'],
    ['retrying', '1m'],
  ])('survives the replacement of a %s task', async (_, wait) => {
    const { mesh, schedule, result } = await queuedOrder()
    await schedule('invalid', { retry: { kind: 'fixed', base: '1h', max: 2 } })
    await mesh.advance(wait)
    await mesh.node.send('order', 'paid', 17)
    await schedule('new')
    expect(await result()).toEqual(['new', 17])
  })

  test('survives a retry with a new payload', async () => {
    const { mesh, schedule, result } = await queuedOrder()
    await schedule('invalid', { retry: false })
    await mesh.node.send('order', 'paid', 17)
    await mesh.advance('1m')
    await mesh.node.retry('order', { payload: 'new' })
    expect(await result()).toEqual(['new', 17])
  })

  test('that is too large to move makes the replacement fail', async () => {
    const { mesh, schedule, result } = await queuedOrder()
    await schedule('old')
    await mesh.advance('1s')
    const text = 'x'.repeat(250_000)
    for (const name of ['a', 'b', 'c', 'd', 'paid']) await mesh.node.send('order', name, text)
    await expect(schedule('new')).rejects.toMatchObject({ code: 'TOO_MANY' })
    expect(await result()).toEqual(['old', text])
  })
})

describe.each([1, 3])('the backoff on %i nodes', nodes => {
  test('starts over after a manual retry, also in a function', async () => {
    const numbers: number[] = []
    const backoff = (attempt: number) => 1000 * numbers.push(attempt)
    const deliver = defineHandler({ retry: 3, backoff }, () =>
      Promise.reject(new Error('The service is down')),
    )
    const mesh = await meshOf({ nodes })
    // In a mesh, most of the runs are forwarded to this node.
    mesh.nodes.at(-1)?.handle('deliver', deliver)
    for (const id of ['a', 'b', 'c', 'd']) {
      numbers.length = 0
      await mesh.node.schedule({ id, name: 'deliver' })
      await mesh.advance('1m')
      await mesh.node.retry(id)
      await mesh.advance('1m')
      expect(numbers).toEqual([1, 2, 1, 2])
    }
  })

  test('ends when retry() is called, without granting further attempts', async () => {
    const mesh = await meshOf({ nodes, handlers: { fail: () => Promise.reject(new Error('It failed')) } })
    const { id } = await mesh.node.schedule({ name: 'fail', retry: { kind: 'fixed', base: '1h', max: 3 } })
    await mesh.advance('1m')
    await mesh.node.retry(id)
    await mesh.advance('1m')
    expect(await apply(mesh, 'retry', { queueState: 'retrying' })).toMatchObject({ changed: 1 })
    await mesh.advance('1m')
    expect([mesh.runs.length, (await mesh.node.task(id))?.state]).toEqual([3, 'dead'])
  })
})

test('a bulk retry finds a failed run behind the occurrences that were skipped while it hung', async () => {
  let hangs = true
  const mesh = await meshOf({ nodes: 1, handlers: { sync: () => hangs && mesh.sleep('71m') } })
  await mesh.node.schedule({
    id: 'sync',
    name: 'sync',
    cron: '0 * * * *',
    overlap: 'skip',
    timeout: '70m',
    retry: false,
  })
  await mesh.advance('2h15m')
  hangs = false
  expect(await apply(mesh, 'retry', { name: 'sync' })).toMatchObject({ changed: 1 })
})

describe('a bulk operation on a FIFO queue', () => {
  const NUMBERS = Array.from({ length: 700 }, (_, n) => n)

  async function queue(nodes: number, options: object) {
    const applied: number[] = []
    const post = ({ payload }: Run) => {
      if (payload === 0 && 'retry' in options) throw new Error('The first entry is invalid')
      applied.push(payload)
    }
    const mesh = await meshOf({ nodes, handlers: { post } })
    await mesh.node.schedule(
      NUMBERS.map(n => ({
        name: 'post',
        tenant: 'acme',
        inOrder: true,
        key: `k${n}`,
        payload: n,
        ...options,
      })),
    )
    return { mesh, applied }
  }

  test('cancels a blocked queue without running a task', async () => {
    const { mesh, applied } = await queue(1, { retry: 20 })
    await mesh.advance('1m')
    expect(await apply(mesh, 'cancel', { tenant: 'acme' }, { rate: '100/s' })).toMatchObject({ changed: 700 })
    await mesh.advance('1m')
    expect(applied).toEqual([])
  })

  test('resumes overdue tasks in their order, although its node crashes', async () => {
    const { mesh, applied } = await queue(3, { after: '1m' })
    await apply(mesh, 'pause', {})
    await mesh.advance('2m')
    const { id } = await mesh.node.bulk.start('resume', {}, { rate: '100/s' })
    for (const n of [1, 2, 0]) {
      await mesh.advance('1500ms')
      mesh.crash(n)
      await mesh.restart(n)
    }
    expect(await mesh.until(mesh.node.bulk.wait(id))).toMatchObject({ state: 'completed', total: 700 })
    await mesh.advance('5m')
    expect([...new Set(applied)]).toEqual(NUMBERS)
  })

  test.each(['resume', 'cancel'])('needs several passes to %s more tasks than a pass keeps', action => {
    const count = 2 * FIFO_TARGETS_MAX + 1
    const targets = Array.from({ length: count }, (_, i) => [`t${i}`, 0, 0, [1, (i * 7919) % count, 0]])
    const taken = []
    let passes = 0
    for (let isLast = false; !isLast; passes++) {
      const pass = new FifoTargets(action, taken.length === 0 ? undefined : markOf(taken.at(-1)))
      pass.add(targets, 'more')
      pass.add([], null)
      while (!pass.isEmpty) taken.push(...pass.take(5000))
      isLast = pass.isLast
    }
    const expected = (i: number) => (action === 'cancel' ? count - 1 - i : i)
    expect([passes, taken.length, taken.every(([, , , [, at]], i) => at === expected(i))]).toEqual([
      3,
      count,
      true,
    ])
  })
})

test('a bulk operation on ordered tasks completes although their scan needs several pages', async () => {
  const mesh = await meshOf({ nodes: 1 })
  await mesh.node.schedule(Array.from({ length: 1200 }, () => ({ name: 'post', tenant: 'a', inOrder: true })))
  const isSpent = vi.spyOn(SearchBudget.prototype, 'isSpent', 'get').mockReturnValue(true)
  onTestFinished(() => isSpent.mockRestore())
  expect(await apply(mesh, 'cancel', { name: 'post' })).toMatchObject({ state: 'completed', changed: 1200 })
})

test.each([1, 3])(
  'on %i nodes, a repeated retry with a new payload gets its first response after the task has finished',
  async nodes => {
    const payloads: unknown[] = []
    const job = ({ payload }: Run) =>
      payloads.push(payload) === 1 ? Promise.reject(new Error('bad')) : undefined
    const mesh = await meshOf({ nodes, handlers: { job } })
    await mesh.node.schedule({ id: 'a', name: 'job', payload: { n: 1 }, retry: false })
    await mesh.advance('1s')
    const retry = (requestId: string) => mesh.until(mesh.node.retry('a', { merge: { n: 2 }, requestId }))
    const run = await retry('first')
    await mesh.advance('5s')
    expect([await mesh.node.task('a'), await retry('first')]).toEqual([null, run])
    await expect(retry('second')).rejects.toMatchObject({ code: 'NOT_FOUND' })
    expect(payloads).toEqual([{ n: 1 }, { n: 2 }])
  },
)
