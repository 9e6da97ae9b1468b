import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { openApiOf } from '../../src/http/openapi.ts'
import { ROUTES } from '../../src/http/routes.ts'
import { compile } from '../../src/lib/json-schema.ts'
import { type Answer, ApiFixture } from './api-fixture.ts'
import { type Description, resolved } from './random-requests.ts'

const api = openApiOf(ROUTES) as unknown as Description
let bed: ApiFixture

beforeAll(async () => {
  bed = await ApiFixture.open()
})
afterAll(() => bed.close())

/** Calls a route and checks the response against its schema. */
async function answer(method: string, path: string, body?: unknown): Promise<Answer['body']> {
  const got = await bed.request(method, path, body)
  const plain = path.replace(/\?.*/, '')
  const route = ROUTES.find(
    each => each.method === method && new RegExp(`^${each.path.replace('{id}', '[^/]+')}$`).test(plain),
  )
  const schema = [200, route?.otherStatus?.status].includes(got.status) ? route?.answer : undefined
  expect(schema, `${method} ${path} answered ${got.status} ${JSON.stringify(got.body)}`).toBeDefined()
  expect(compile(resolved(api, schema as never) as never).complaints(got.body)).toEqual([])
  return got.body
}

describe('the routes of /v1', () => {
  test('schedule one task, and await its result', async () => {
    expect(await answer('POST', '/v1/tasks', { id: 'one', name: 'double', payload: 21 })).toEqual({
      id: 'one',
      name: 'double',
      status: 'created',
      copies: 1,
    })
    const { run } = await answer('GET', '/v1/tasks/one/result?wait=5s')
    expect(run).toMatchObject({ task: 'one', state: 'completed', result: 42 })
  })

  test("schedule a batch and report each task's status", async () => {
    const many = [
      { id: 'm1', name: 'double', payload: 1, every: '1h' },
      { id: 'm1', name: 'double', payload: 2, every: '1h' },
      { id: 'm1', name: 'double', payload: 2, every: '1h' },
      { id: 'm1', name: 'double', every: '1h', guarantee: 'exactly-once' },
    ]
    const { tasks } = await answer('POST', '/v1/tasks', many)
    expect(tasks).toMatchObject([
      { status: 'created' },
      { status: 'replaced' },
      { status: 'exists' },
      { error: { code: 'CONFLICT' } },
    ])
  })

  test('get a task and list tasks with filters and pagination', async () => {
    const many = Array.from({ length: 5 }, (_, i) => ({
      id: `p${i}`,
      name: 'double',
      every: '1h',
      tags: ['page'],
    }))
    await answer('POST', '/v1/tasks', many)
    expect(await answer('GET', '/v1/tasks/p3')).toMatchObject({
      id: 'p3',
      state: 'scheduled',
      name: 'double',
    })
    const ids: string[] = []
    let after: unknown
    do {
      const cursor: string = typeof after === 'string' ? `&after=${encodeURIComponent(after)}` : ''
      const page = await answer('GET', `/v1/tasks?tag=page&limit=2${cursor}`)
      ids.push(...(page.tasks as TaskView[]).map(({ id }) => id))
      after = page.after
    } while (after !== null)
    expect(ids.sort()).toEqual(['p0', 'p1', 'p2', 'p3', 'p4'])
    expect(await answer('GET', '/v1/tasks?name=nobody')).toEqual({ tasks: [], after: null })
  })

  test('pause, resume, trigger and cancel', async () => {
    await answer('POST', '/v1/tasks', { id: 'c', name: 'double', payload: 2, every: '1h' })
    expect(await answer('POST', '/v1/tasks/c/pause')).toEqual({ id: 'c', paused: true })
    expect(await answer('GET', '/v1/tasks/c')).toMatchObject({ state: 'paused' })
    expect(await answer('POST', '/v1/tasks/c/resume')).toEqual({ id: 'c', resumed: true })
    expect(await answer('POST', '/v1/tasks/c/resume')).toEqual({ id: 'c', resumed: false })
    const { run } = await answer('POST', '/v1/tasks/c/trigger')
    const path = `/v1/tasks/${encodeURIComponent(String(run))}`
    expect(await answer('GET', `${path}/result?wait=5000`)).toMatchObject({
      run: { id: run, manual: true, result: 4 },
    })
    expect(await answer('GET', '/v1/tasks/c/runs?limit=1')).toMatchObject({ runs: [{ id: run }] })
    expect(await answer('DELETE', '/v1/tasks/c')).toEqual({ id: 'c', cancelled: true })
    expect(await answer('DELETE', '/v1/tasks/c')).toEqual({ id: 'c', cancelled: false })
  })

  test('deduplicate requests by Idempotency-Key', async () => {
    const send = async (key: string, path = '/v1/tasks', body: unknown = { name: 'double', payload: 3 }) =>
      (await bed.request('POST', path, body, { 'idempotency-key': key })).body
    const first = await send('one')
    expect(first).toMatchObject({ status: 'created' })
    expect(await send('"one"')).toEqual(first)
    expect((await send('two')).id).not.toBe(first.id)
    await answer('POST', '/v1/tasks', { id: 'i', name: 'double', every: '1h' })
    const { run } = await send('one', '/v1/tasks/i/trigger', {})
    expect(await send('one', '/v1/tasks/i/trigger', {})).toEqual({ id: 'i', run })
    expect(await send('x'.repeat(300))).toMatchObject({ error: { field: 'Idempotency-Key' } })
  })

  test("paginate a task's runs, even if the cursor's run has expired", async () => {
    await answer('POST', '/v1/tasks', { id: 'r', name: 'hold', every: '1h' })
    const started: unknown[] = []
    for (let i = 0; i < 5; i++) started.unshift((await answer('POST', '/v1/tasks/r/trigger')).run)
    const seen: string[] = []
    let after: unknown
    do {
      const cursor: string = typeof after === 'string' ? `&after=${encodeURIComponent(after)}` : ''
      const page = await answer('GET', `/v1/tasks/r/runs?limit=2${cursor}`)
      seen.push(...(page.runs as RunView[]).map(({ id }) => id))
      after = page.after
    } while (after !== null)
    expect(seen).toEqual(started)
    expect((await bed.request('GET', '/v1/tasks/r/runs?after=x')).body.error?.field).toBe('after')
    const gone = `r@${Number(String(started[0]).split('@')[1]) + 1000}`
    expect((await answer('GET', `/v1/tasks/r/runs?after=${gone}`)).runs).toHaveLength(5)
    bed.release()
  })

  test('filter the run history by the whole task id', async () => {
    for (const id of ['Mail.one', 'mail.two', 'other'])
      await answer('POST', '/v1/tasks', { id, name: 'double', payload: 1 })
    const ids = async (query: string) =>
      ((await answer('GET', `/v1/runs?${query}`)).runs as RunView[]).map(({ task }) => task).sort()
    for (const id of ['Mail.one', 'mail.two', 'other']) await answer('GET', `/v1/tasks/${id}/result?wait=5s`)
    expect(await ids('task=mail.')).toEqual([])
    expect(await ids('task=mail.two&name=double')).toEqual(['mail.two'])
    expect((await bed.request('GET', '/v1/runs?task=')).body.error?.field).toBe('task')
  })

  test('paginate the run history, and filter it by manual retries', async () => {
    for (const id of ['past:1', 'past:2', 'past:12']) {
      await answer('POST', '/v1/tasks', { id, name: 'double', payload: 1, tags: ['past'] })
      await answer('GET', `/v1/tasks/${id}/result?wait=30s`)
    }
    const first = await answer('GET', '/v1/runs?tag=past&limit=2')
    const after = encodeURIComponent(String(first.after))
    const rest = await answer('GET', `/v1/runs?tag=past&limit=2&after=${after}`)
    expect([first.runs, rest.runs, rest.after]).toMatchObject([[{}, {}], [{}], null])
    expect(await answer('GET', '/v1/runs?tag=past&retried=true')).toEqual({ runs: [], after: null })
  })

  test('explain an occurrence that is given as a timestamp or in epoch milliseconds', async () => {
    await answer('POST', '/v1/tasks', { id: 'yearly', name: 'double', cron: '0 0 1 1 *' })
    const at = Date.UTC(2050, 0, 1)
    const path = '/v1/tasks/yearly/explain'
    expect(await answer('GET', `${path}?at=2050-01-01T00:00:00Z`)).toMatchObject({ verdict: 'will-run', at })
    expect(await answer('GET', `${path}?at=${at + 5000}`)).toMatchObject({ verdict: 'will-not-run' })
    expect((await bed.request('GET', `${path}?at=soon`)).body.error?.code).toBe('INVALID')
    expect((await bed.request('GET', '/v1/tasks/nobody/explain')).status).toBe(404)
  })

  test('retry a failed run', async () => {
    await answer('POST', '/v1/tasks', { id: 'f', name: 'fail', retry: false })
    const first = await answer('GET', '/v1/tasks/f/result?wait=5s')
    expect(first.run).toMatchObject({ state: 'failed', error: { name: 'Error', message: 'it failed' } })
    expect(await answer('GET', '/v1/tasks?state=dead')).toMatchObject({ tasks: [{ id: 'f' }] })
    expect(await answer('POST', '/v1/tasks/f/retry')).toEqual({ id: 'f', run: (first.run as RunView).id })
  })

  test('deliver a message to a waiting run once', async () => {
    await answer('POST', '/v1/tasks', { id: 'a', name: 'approve' })
    const send = (body: unknown) =>
      bed.request('POST', '/v1/tasks/a/messages', body, { 'idempotency-key': 'ann' })
    const wrong = [
      {},
      { name: 5 },
      { name: 'x#2' },
      { name: 'x', payload: 1 },
      'x',
      [],
      { name: 'x', value: 1, by: 2 },
    ]
    const refused = await Promise.all(wrong.map(async body => (await send(body)).body.error))
    expect(refused.map(error => error?.code)).toEqual(wrong.map(() => 'INVALID'))
    expect(refused[3]?.message).toContain('write value')
    const first = await send({ name: 'approved', value: { by: 'ann' } })
    expect(first).toMatchObject({ status: 200, body: { id: 'a', run: expect.stringMatching(/^a@/) } })
    expect((await send({ name: 'approved', value: { by: 'ann' } })).body).toEqual(first.body)
    const { run } = await answer('GET', '/v1/tasks/a/result?wait=5s')
    expect(run).toMatchObject({
      state: 'completed',
      result: { by: 'ann' },
      steps: [{ name: 'approved', state: 'completed', result: { by: 'ann' } }],
    })
    expect((await bed.request('POST', '/v1/tasks/nobody/messages', { name: 'x' })).status).toBe(404)
  })

  test('read what a handler logged', async () => {
    await answer('POST', '/v1/tasks', { id: 't', name: 'talk', payload: 'world' })
    await answer('GET', '/v1/tasks/t/result?wait=5s')
    expect(await answer('GET', '/v1/tasks/t/logs')).toMatchObject({ logs: [{ line: 'hello world' }] })
    expect(await answer('GET', '/v1/tasks/nobody/logs')).toEqual({ logs: [] })
  })

  test('return 202 for an unfinished run and support long polling', async () => {
    await answer('POST', '/v1/tasks', { id: 'h', name: 'hold' })
    expect((await bed.request('GET', '/v1/tasks/h/result')).status).toBe(202)
    expect(await answer('GET', '/v1/tasks/h/result?wait=10ms')).toEqual({ run: null })
    const waiting = answer('GET', '/v1/tasks/h/result?wait=30s')
    bed.release()
    expect(await waiting).toMatchObject({ run: { state: 'completed' } })
  })

  test('preview a schedule', async () => {
    const from = Date.parse('2030-01-01T00:00:00Z')
    const body = { cron: '0 9 * * *', tz: 'Europe/Paris', start: '2030-01-01T00:00:00Z', count: 2 }
    expect(await answer('POST', '/v1/preview', body)).toEqual({
      instants: [from + 8 * 3_600_000, from + 32 * 3_600_000],
    })
    const every = await answer('POST', '/v1/preview', { every: '1h', start: from })
    expect(every.instants).toEqual([0, 1, 2, 3, 4].map(i => from + i * 3_600_000))
  })

  test('report readiness without a token', async () => {
    expect(await answer('GET', '/v1/ready')).toEqual({ ready: true, missing: null })
    const probe = await fetch(`${bed.url}/v1/ready`)
    expect([probe.status, await probe.json()]).toEqual([200, { ready: true }])
    expect((await fetch(`${bed.url}/v1/ready`, { method: 'POST' })).status).toBe(401)
  })

  test('return the status with the registered handlers', async () => {
    const status = await answer('GET', '/v1/status')
    expect(status).toMatchObject({
      durable: false,
      takesWork: true,
      ready: true,
      handlers: ['approve', 'double', 'fail', 'hold', 'talk'],
    })
  })
})

test('a broadcast returns the task of each process', async () => {
  const own = await ApiFixture.open()
  onTestFinished(() => own.close())
  own.node.handle('clear', () => undefined, { broadcast: true })
  // The engine learns of the handler asynchronously.
  await expect
    .poll(async () => (await own.request('POST', '/v1/broadcast', { name: 'clear' })).body)
    .toEqual({ tasks: [{ id: expect.any(String), name: 'clear', status: 'created', copies: 1 }] })
})

test.each([
  ['GET', '/v1/ring'],
  ['POST', '/v1/token'],
  ['POST', '/v1/drain'],
  ['POST', '/v1/forget?who=0123456789'],
  ['POST', '/v1/recover?acceptDuplicates=true'],
])('a standalone node rejects %s %s with CONFLICT', async (method, path) => {
  const { status, body } = await bed.request(method, path)
  expect([status, body.error?.code]).toEqual([409, 'CONFLICT'])
})

test('a recovery without acceptDuplicates is rejected', async () => {
  expect((await bed.request('POST', '/v1/recover')).status).toBe(400)
})

test('no two routes are the same', () => {
  expect(new Set(ROUTES.map(({ method, path }) => `${method} ${path}`)).size).toBe(ROUTES.length)
})
