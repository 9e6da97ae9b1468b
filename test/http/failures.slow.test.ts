import { afterEach, beforeEach, expect, test } from 'vitest'
import { NonRetryableError } from '../../src/index.ts'
import type { Failures } from '../../src/model/task/failures/failure-groups.ts'
import { ApiFixture } from './api-fixture.ts'

let bed: ApiFixture
let isMended: boolean
const seen: unknown[] = []

beforeEach(async () => {
  isMended = false
  seen.length = 0
  bed = await ApiFixture.open({
    log: false,
    handlers: {
      send: run => {
        seen.push(run.payload)
        if (isMended || run.payload === 'good') return 'sent'
        const error = new Error(`order ${run.payload} of 2026-12-${run.payload} has no address`)
        throw Object.assign(error, { code: 'NO_ADDRESS' })
      },
      parse: run => JSON.parse(String(run.payload)),
    },
  })
  const tasks = [
    ...Array.from({ length: 12 }, (_, i) => ({ id: `s${i}`, name: 'send', payload: 10 + i, retry: false })),
    { id: 'p1', name: 'parse', payload: '{', retry: false, tags: ['eu'] },
    { id: 'fine', name: 'send', payload: 'good', retry: false },
  ]
  const scheduled = await bed.node.schedule(tasks as never)
  await Promise.allSettled(
    (scheduled as unknown as { result(): Promise<unknown> }[]).map(task => task.result()),
  )
})
afterEach(() => bed.close())

const failures = async (query = ''): Promise<Failures> =>
  (await bed.request('GET', `/v1/failures${query}`)).body as unknown as Failures

test('permanent failures are grouped by error', async () => {
  const { failures: found, isWhole } = await failures()
  expect(isWhole).toBe(true)
  expect(found).toMatchObject([
    {
      name: 'send',
      count: 12,
      error: { name: 'Error', code: 'NO_ADDRESS', message: 'order … of … has no address' },
      message: expect.stringMatching(/^order \d\d of 2026-12-\d\d has no address$/),
    },
    { name: 'parse', count: 1, error: { name: 'SyntaxError' }, tasks: ['p1'] },
  ])
  expect(found[0]?.tasks).toHaveLength(5)
  expect((await failures('?tag=eu')).failures).toHaveLength(1)
  expect((await failures('?name=nobody')).failures).toEqual([])
})

test('retrying one error group leaves the other groups unchanged', async () => {
  isMended = true
  const [first, second] = (await failures()).failures
  const { body } = await bed.request('POST', `/v1/failures/retry?failure=${first?.id}`)
  expect(body).toMatchObject({ retried: 12, refused: [] })
  await expect.poll(async () => (await failures()).failures.map(({ id }) => id)).toEqual([second?.id])
  expect((await bed.request('POST', '/v1/failures/retry')).body.retried).toBe(1)
})

test('all failures of a recurring task are counted, but only the latest is retried', async () => {
  await bed.node.schedule({ id: 'report', name: 'parse', payload: '{', every: '100ms', max: 3, retry: false })
  await bed.node.schedule({ id: 'hourly', name: 'parse', payload: '{', every: '1h', retry: false })
  for (const _ of [1, 2]) await bed.node.trigger('hourly')
  const count = async (): Promise<number> => (await failures('?name=parse')).failures[0]?.count ?? 0
  await expect.poll(count).toBe(6)
  // p1, the last of report, and the last of hourly.
  const id = (await failures('?name=parse')).failures[0]?.id
  let retried = 0
  for (let after: unknown = ''; after !== null; ) {
    const { body } = await bed.request(
      'POST',
      `/v1/failures/retry?failure=${id}${after === '' ? '' : `&after=${after}`}`,
    )
    retried += Number(body.retried)
    after = body.after
  }
  expect(retried).toBe(3)
  // They fail again, and each run counts once.
  await expect.poll(count).toBe(6)
  expect((await failures('?name=parse&since=1h')).failures[0]?.count).toBe(6)
  expect((await failures(`?name=parse&since=${new Date(Date.now() + 1).toISOString()}`)).failures).toEqual([])
})

test('a bulk retry can merge changes into the payloads', async () => {
  const tasks = ['ann', 'bob'].map(to => ({ id: to, name: 'parse', payload: { to, region: 'us', old: 1 } }))
  await bed.node.schedule(tasks.map(task => ({ ...task, retry: false })) as never)
  await expect.poll(async () => (await bed.node.task('bob'))?.state).toBe('dead')
  await expect.poll(async () => (await bed.node.task('ann'))?.state).toBe('dead')
  const merge = { region: 'eu', old: null }
  const { body } = await bed.request('POST', '/v1/failures/retry?name=parse', { merge })
  expect(body).toMatchObject({ retried: 3, refused: [] })
  expect((await bed.node.task('ann'))?.payload).toEqual({ to: 'ann', region: 'eu' })
  expect((await bed.node.task('bob'))?.payload).toEqual({ to: 'bob', region: 'eu' })
  const both = await bed.request('POST', '/v1/tasks/s1/retry', { merge, payload: 1 })
  expect(both.body.error?.code).toBe('INVALID')
})

test('a task can be retried with a new payload', async () => {
  const { status, body } = await bed.request('POST', '/v1/tasks/s3/retry', { payload: 'good' })
  expect([status, body.id], JSON.stringify(body)).toEqual([200, 's3'])
  const path = `/v1/tasks/${encodeURIComponent(String(body.run))}/result?wait=10s`
  expect((await bed.request('GET', path)).body.run).toMatchObject({ task: 's3', result: 'sent' })
  expect(seen.at(-1)).toBe('good')
  expect((await failures()).failures[0]?.count).toBe(11)

  await bed.node.schedule({ id: 'lives', name: 'send', every: '1h' })
  const refused = await bed.request('POST', '/v1/tasks/lives/retry', { payload: 1 })
  expect(refused.body.error?.code).toBe('CONFLICT')
  expect((await bed.request('POST', '/v1/tasks/s4/retry', { paylod: 1 })).body.error?.field).toBe('paylod')
  expect((await bed.request('POST', '/v1/tasks/s4/retry')).status).toBe(200)
  expect((await bed.request('POST', '/v1/tasks/s5/retry', {})).status).toBe(200)
})

test('each retry with a new payload reuses the completed steps', async () => {
  const charged: string[] = []
  bed.node.handle('pay', async run => {
    await run.waitFor('approved')
    await run.step('charge', ({ idempotencyKey }) => void charged.push(idempotencyKey))
    const { to, cc } = run.payload as { to?: string; cc?: string }
    if (to === undefined || cc === undefined)
      throw new NonRetryableError(`no ${to === undefined ? 'to' : 'cc'}`)
    return `${to} ${cc}`
  })
  const task = await bed.node.schedule({ id: 'paid', name: 'pay', payload: { n: 1 } })
  await bed.node.send('paid', 'approved')
  await expect(task.result()).rejects.toThrow('no to')
  const retry = async (merge: object): Promise<unknown> => {
    const { body } = await bed.request('POST', '/v1/tasks/paid/retry', { merge })
    expect(body.run, JSON.stringify(body)).toMatch(/^paid@/)
    const path = `/v1/tasks/${encodeURIComponent(String(body.run))}/result?wait=30s`
    return (await bed.request('GET', path)).body.run
  }
  expect(await retry({ to: 'ann' })).toMatchObject({ state: 'failed', error: { message: 'no cc' } })
  expect((await bed.node.task('paid'))?.payload).toEqual({ n: 1, to: 'ann' })
  expect(await retry({ cc: 'bob', n: null })).toMatchObject({ state: 'completed', result: 'ann bob' })
  expect(charged).toHaveLength(1)
})
