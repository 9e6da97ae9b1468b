/** Tests workers that fetch runs over plain HTTP, as a program in any language would. */

import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import type { EndResponse, FetchedRun, RevokedLease, RunEnd } from '../../../src/api/contracts/workers.ts'
import type { RunView } from '../../../src/model/task/views.ts'
import { eventually } from '../../support/loopback-nodes.ts'
import { type Answer, ApiFixture } from '../api-fixture.ts'

let bed: ApiFixture

beforeAll(async () => {
  bed = await ApiFixture.open({ log: false })
})

afterAll(() => bed.close())

const post = (path: string, body: object): Promise<Answer> => bed.request('POST', `/v1/worker/${path}`, body)

async function fetchRuns(
  handlers: readonly string[],
  options: object = {},
): Promise<readonly [FetchedRun, ...FetchedRun[]]> {
  const { status, body } = await post('fetch', { worker: 'w1', handlers, ...options })
  expect([status, body.error]).toEqual([200, undefined])
  return body.runs as unknown as [FetchedRun]
}

const end = async (...runs: RunEnd[]): Promise<EndResponse> =>
  (await post('end', { runs })).body as unknown as EndResponse
const beat = async (...runs: object[]): Promise<readonly RevokedLease[]> =>
  (await post('heartbeat', { runs })).body.over as readonly RevokedLease[]
const runOf = async (id: string): Promise<RunView | undefined> => (await bed.node.runs(id))[0]

describe('an HTTP worker', () => {
  test('long-polls for a run and completes it with a result and logs', async () => {
    const fetched = fetchRuns(['resize'])
    const task = await bed.node.schedule({ name: 'resize', payload: { width: 10 }, id: 'one' })
    const [run, ...others] = await fetched
    expect(others).toEqual([])
    expect(run).toMatchObject({ task: 'one', name: 'resize', payload: { width: 10 }, attempt: 1 })
    expect(await beat({ lease: run.lease, progress: 0.5, log: ['half %s'] })).toEqual([])
    await eventually(async () => (await runOf('one'))?.progress === 0.5, 'its progress')
    expect(await end({ lease: run.lease, result: { done: true }, log: ['all'] })).toEqual({
      done: 1,
      refused: [],
    })
    expect(await task.result()).toEqual({ done: true })
    expect(await runOf('one')).toMatchObject({ id: run.run, worker: 'w1', attempt: 1 })
    expect((await bed.node.logs('one')).map(({ line }) => line)).toEqual(['half %s', 'all'])
    // Repeating the request is allowed, because the response may have been lost.
    expect(await end({ lease: run.lease, result: { done: true } })).toMatchObject({ done: 1 })
  })

  test('fetches a labelled run as handler@label, with its tenant and fence', async () => {
    const task = { id: 'drawing', name: 'draw', label: 'gpu', tenant: 'acme' }
    await bed.node.schedule({ ...task, guarantee: 'exactly-once' })
    const [run] = await fetchRuns(['draw@gpu'])
    expect(run).toMatchObject({ task: 'drawing', tenant: 'acme', fence: expect.any(String) })
    expect(await end({ lease: run.lease })).toMatchObject({ done: 1 })
  })

  test('fetches and completes runs in batches of at most the requested size', async () => {
    const tasks = await bed.node.schedule(
      Array.from({ length: 250 }, (_, i) => ({ name: i % 2 === 0 ? 'even' : 'odd', payload: i })),
    )
    const seen: unknown[] = []
    while (seen.length < 250) {
      const runs = await fetchRuns(['even', 'odd'], { limit: 100 })
      expect(runs.length).toBeGreaterThan(0)
      expect(runs.length).toBeLessThanOrEqual(100)
      seen.push(...runs.map(({ payload }) => payload))
      expect(await end(...runs.map(({ lease, payload }) => ({ lease, result: payload })))).toEqual({
        done: runs.length,
        refused: [],
      })
    }
    expect(new Set(seen).size).toBe(250)
    expect(await Promise.all(tasks.map(task => task.result()))).toEqual(tasks.map((_, i) => i))
    expect((await bed.node.status()).runs).toMatchObject({ running: 0, queued: 0 })
  })

  test('gets no runs when its poll times out, and a later run goes to the next poll', async () => {
    const { body } = await post('fetch', { worker: 'w1', handlers: ['late'], wait: 20 })
    expect(body).toEqual({ runs: [] })
    await bed.node.schedule({ name: 'late', id: 'late' })
    const [run] = await fetchRuns(['late'])
    expect(run).toMatchObject({ task: 'late', attempt: 1 })
    await end({ lease: run.lease })
  })

  test('controls whether a failed run is retried, or returns the run unstarted', async () => {
    const task = await bed.node.schedule({ name: 'flaky', id: 'flaky', retry: { max: 3, base: 1 } })
    const [first] = await fetchRuns(['flaky'])
    expect(await end({ lease: first.lease, error: 'not yet' })).toMatchObject({ done: 1 })
    const [second] = await fetchRuns(['flaky'])
    expect([second.attempt, second.run]).toEqual([2, first.run])
    expect(await end({ lease: second.lease, returned: true })).toMatchObject({ done: 1 })
    const [again] = await fetchRuns(['flaky'])
    expect(again.attempt).toBe(2)
    await end({ lease: again.lease, error: { message: 'never', name: 'TypeError', retryable: false } })
    await expect(task.result()).rejects.toMatchObject({
      code: 'RUN_FAILED',
      cause: { name: 'TypeError', message: 'never' },
    })
  })

  test('learns of cancellation or timeout from a heartbeat, and its result is then rejected', async () => {
    await bed.node.schedule({ name: 'slow', id: 'cancelled' })
    const [run] = await fetchRuns(['slow'])
    await bed.node.cancel('cancelled')
    await eventually(async () => (await beat({ lease: run.lease })).length > 0, 'it is told')
    expect(await beat({ lease: run.lease })).toEqual([{ lease: run.lease, reason: 'cancelled' }])
    const { done, refused } = await end({ lease: run.lease, result: 1 })
    expect([done, refused[0]?.code]).toEqual([0, 'LEASE_LOST'])

    await bed.node.schedule({ name: 'slow', id: 'timed', timeout: 20, retry: false })
    const [timed] = await fetchRuns(['slow'])
    await eventually(async () => (await runOf('timed'))?.state === 'failed', 'its timeout')
    expect(await beat({ lease: timed.lease })).toEqual([{ lease: timed.lease, reason: 'timeout' }])
    expect(await end({ lease: timed.lease })).toMatchObject({ refused: [{ code: 'LEASE_LOST' }] })
  })

  test('that disappears loses its run to another worker, and its late result is rejected', async () => {
    const task = await bed.node.schedule({ name: 'lost', id: 'lost' })
    const [run] = await fetchRuns(['lost'], { lease: '1s' })
    const [other] = await fetchRuns(['lost'], { worker: 'w2', wait: '30s' })
    expect([other.run, other.attempt]).toEqual([run.run, 2])
    expect(await beat({ lease: run.lease })).toEqual([{ lease: run.lease, reason: 'lost' }])
    const late = await end({ lease: run.lease, result: 'late' }, { lease: other.lease, result: 'in time' })
    expect([late.done, late.refused.map(({ lease, code }) => [lease, code])]).toEqual([
      1,
      [[run.lease, 'LEASE_LOST']],
    ])
    expect(await task.result()).toBe('in time')
  })

  test('keeps its lease while it sends heartbeats', async () => {
    const task = await bed.node.schedule({ name: 'long', id: 'long' })
    // A busy machine may let a heartbeat wait for seconds.
    const [run] = await fetchRuns(['long'], { lease: '5s' })
    const until = performance.now() + 6000
    await eventually(async () => {
      expect(await beat({ lease: run.lease })).toEqual([])
      return performance.now() > until
    }, 'more than a lease later')
    await end({ lease: run.lease, result: 'kept' })
    expect(await task.result()).toBe('kept')
  })

  test('that disconnects while polling holds no run', async () => {
    const gone = new AbortController()
    const asked = fetch(`${bed.url}/v1/worker/fetch`, {
      method: 'POST',
      headers: { authorization: `Bearer ${bed.token}`, 'content-type': 'application/json' },
      body: JSON.stringify({ worker: 'gone', handlers: ['hung'], lease: '1s' }),
      signal: gone.signal,
    })
    await eventually(async () => (await bed.node.status()).handlers.includes('hung'), 'it waits')
    gone.abort()
    await asked.catch(() => undefined)
    await bed.node.schedule({ name: 'hung', id: 'hung' })
    const [run] = await fetchRuns(['hung'])
    expect(run.task).toBe('hung')
    await end({ lease: run.lease })
  })

  test('needs the worker role and gets errors that name the invalid field', async () => {
    const { body } = await bed.request('POST', '/v1/keys', { name: 'looks', role: 'viewer' })
    const refused = await bed.request(
      'POST',
      '/v1/worker/fetch',
      { worker: 'w', handlers: ['x'] },
      { authorization: `Bearer ${body.key}` },
    )
    expect([refused.status, refused.body.error?.code]).toEqual([403, 'FORBIDDEN'])
    const wrong: ReadonlyArray<readonly [string, object, string]> = [
      ['fetch', { handlers: ['x'] }, 'the argument'],
      ['fetch', { worker: 'w', handlers: [] }, 'handlers'],
      ['fetch', { worker: 'w', handlers: [''] }, 'handlers[0]'],
      ['fetch', { worker: 'w', handlers: ['x'], limit: 0 }, 'limit'],
      ['fetch', { worker: 'w', handlers: ['x'], wait: '2m' }, 'wait'],
      ['fetch', { worker: 'w', handlers: ['x'], lease: 5 }, 'lease'],
      ['end', { runs: [{ result: 1 }] }, 'runs[0]'],
      ['heartbeat', {}, 'the argument'],
      ['heartbeat', { runs: [{ lease: 'x', done: true }] }, 'runs[0].done'],
    ]
    for (const [path, given, field] of wrong) {
      const { status, body: answer } = await post(path, given)
      expect([path, status, answer.error?.code, answer.error?.field]).toEqual([path, 400, 'INVALID', field])
    }
    expect(await end({ lease: 'nonsense' })).toMatchObject({ done: 0, refused: [{ code: 'LEASE_LOST' }] })
  })
})

test('a closing node is not ready, but serves HTTP calls while a handler runs', async () => {
  const other = await ApiFixture.open({ log: false })
  const [started, mayEnd] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  other.node.handle('slow', () => {
    started.resolve()
    return mayEnd.promise
  })
  await other.node.schedule({ name: 'slow' })
  await started.promise
  const closed = other.node.close()
  await eventually(async () => (await other.request('GET', '/v1/ready')).status === 503, 'the failing probe')
  expect((await other.request('POST', '/v1/tasks', { name: 'receipt' })).body).toMatchObject({
    status: 'created',
  })
  mayEnd.resolve()
  await closed
})

test('a closing node accepts results from HTTP workers but dispatches no new runs', async () => {
  const other = await ApiFixture.open({ log: false })
  const ask = (path: string, body: object): Promise<Answer> =>
    other.request('POST', `/v1/worker/${path}`, body)
  const ends: string[] = []
  other.node.on('run', ({ run }) => void ends.push(run.state))
  await other.node.schedule({ name: 'last' })
  const { body } = await ask('fetch', { worker: 'w', handlers: ['last'] })
  const [run] = body.runs as unknown as [FetchedRun]
  const closed = other.node.close({ graceMs: 20_000 })
  expect((await ask('fetch', { worker: 'w', handlers: ['last'] })).body.error?.code).toBe('CLOSED')
  expect((await ask('end', { runs: [{ lease: run.lease, result: 1 }] })).body).toMatchObject({ done: 1 })
  await closed
  expect(ends).toEqual(['completed'])
})
