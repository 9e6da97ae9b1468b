/** Tests fetchOnce() against a server that honours Idempotency-Key and injects network faults. */

import * as fc from 'fast-check'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { fetchOnce } from '../../../src/integrations/guard/index.ts'
import { freePort } from '../../support/free-port.ts'
import { type Fault, KeyedServer } from './keyed-server.ts'
import { fenceText } from './model.ts'

let server: KeyedServer

beforeAll(async () => {
  server = await KeyedServer.start()
})

afterAll(() => server.stop())

let runs = 0
function newRun(): { idempotencyKey: string; signal: AbortSignal; controller: AbortController } {
  const controller = new AbortController()
  return { idempotencyKey: `order@${++runs}`, signal: controller.signal, controller }
}

function askedBy(key: string): string[] {
  return server.asked.filter(each => each.key === key).map(({ body }) => body)
}

function effectsOf(key: string): string[] {
  return server.effects.filter(([each]) => each === key).map(([, body]) => body)
}

test('a request takes effect exactly once under random network faults', async () => {
  const faults = fc.constantFrom<Fault>('cut before', 'cut after', 'slow', 'too many', 'proxy', 'none')
  const scripts = fc.sample(fc.array(faults, { maxLength: 4 }), { numRuns: 60, seed: 7 })
  await Promise.all(
    scripts.map(async script => {
      const run = newRun()
      server.plan(run.idempotencyKey, script)
      const { status } = await fetchOnce(run, server.url, { method: 'POST', body: 'tea' })
      expect(status, script.join()).toBe(201)
      expect(effectsOf(run.idempotencyKey), script.join()).toEqual(['tea'])
    }),
  )
})

test('a later attempt sends the same key and receives the stored response', async () => {
  const { controller: _, ...run } = newRun()
  server.plan(run.idempotencyKey, ['cut after'])
  const body = JSON.stringify({ order: 17 })
  const first = fetchOnce({ ...run, fence: fenceText(1, 1) }, server.url, {
    method: 'POST',
    body,
    repeatFor: 0,
  })
  await expect(first).rejects.toThrow('fetch failed')
  const { status } = await fetchOnce({ ...run, fence: fenceText(1, 2) }, server.url, { method: 'POST', body })
  expect(status).toBe(201)
  expect(effectsOf(run.idempotencyKey)).toEqual([body])
  expect(server.asked.filter(({ key }) => key === run.idempotencyKey).map(({ fence }) => fence)).toEqual([
    fenceText(1, 1),
    fenceText(1, 2),
  ])
})

test('a retried form has identical bytes despite its random boundary', async () => {
  const run = newRun()
  server.plan(run.idempotencyKey, ['cut after', 'cut after'])
  const body = new FormData()
  body.set('item', 'tea')
  expect((await fetchOnce(run, server.url, { method: 'POST', body })).status).toBe(201)
  const [first, ...others] = askedBy(run.idempotencyKey)
  expect(first).toContain('tea')
  expect(others).toEqual([first, first])
})

test('a 422 response for a reused key is returned without a retry', async () => {
  const { idempotencyKey, signal } = newRun()
  await fetchOnce({ idempotencyKey, signal }, server.url, { method: 'POST', body: 'tea' })
  const { status } = await fetchOnce({ idempotencyKey, signal }, server.url, { method: 'POST', body: 'milk' })
  expect(status).toBe(422)
  expect(askedBy(idempotencyKey)).toEqual(['tea', 'milk'])
})

test('Retry-After is honoured, and the response is returned if the delay is too long', async () => {
  const run = newRun()
  server.plan(run.idempotencyKey, ['too many'])
  server.retryAfter = '1'
  const from = performance.now()
  expect((await fetchOnce(run, server.url, { method: 'POST' })).status).toBe(201)
  expect(performance.now() - from).toBeGreaterThan(990)

  for (const retryAfter of ['3600', new Date(Date.now() + 3_600_000).toUTCString()]) {
    const later = newRun()
    server.plan(later.idempotencyKey, ['too many'])
    server.retryAfter = retryAfter
    const response = await fetchOnce(later, server.url, { method: 'POST' })
    expect([response.status, await response.text()]).toEqual([429, '429'])
    expect(askedBy(later.idempotencyKey)).toHaveLength(1)
  }
})

test('a request that times out is retried', async () => {
  const run = newRun()
  server.plan(run.idempotencyKey, ['silent'])
  const { status } = await fetchOnce(run, server.url, { method: 'POST', body: 'tea', timeout: '200ms' })
  expect([status, effectsOf(run.idempotencyKey)]).toEqual([201, ['tea']])
  const other = newRun()
  server.plan(other.idempotencyKey, ['silent'])
  await expect(fetchOnce(other, server.url, { timeout: 100, repeatFor: 0 })).rejects.toThrow(
    'did not respond within 100 ms',
  )
})

test('the signal of the run aborts a request or a retry delay', async () => {
  for (const fault of ['silent', 'too many'] as const) {
    const { controller, ...run } = newRun()
    server.plan(run.idempotencyKey, [fault])
    server.retryAfter = '30'
    const sent = fetchOnce(run, server.url, { method: 'POST' })
    await expect.poll(() => askedBy(run.idempotencyKey)).toHaveLength(1)
    const reason = new Error('cancelled')
    controller.abort(reason)
    await expect(sent).rejects.toBe(reason)
    await expect(fetchOnce(run, server.url, { method: 'POST' })).rejects.toBe(reason)
    expect(askedBy(run.idempotencyKey)).toHaveLength(1)
  }
})

test('with keyed: false, a request is retried only if it certainly had no effect', async () => {
  const unclear = newRun()
  server.plan(unclear.idempotencyKey, ['too many', 'cut after'])
  server.retryAfter = '0'
  await expect(fetchOnce(unclear, server.url, { method: 'POST', keyed: false })).rejects.toThrow(
    'fetch failed',
  )
  expect(askedBy(unclear.idempotencyKey)).toHaveLength(2)

  const proxied = newRun()
  server.plan(proxied.idempotencyKey, ['proxy'])
  expect((await fetchOnce(proxied, server.url, { method: 'POST', keyed: false })).status).toBe(502)

  const put = newRun()
  server.plan(put.idempotencyKey, ['cut after'])
  expect((await fetchOnce(put, server.url, { method: 'PUT', keyed: false })).status).toBe(201)

  const conflict = newRun()
  server.plan(conflict.idempotencyKey, ['conflict'])
  expect((await fetchOnce(conflict, server.url, { method: 'PUT', keyed: false })).status).toBe(409)

  let tries = 0
  const counted: typeof fetch = (...args) => {
    tries++
    return fetch(...args)
  }
  const nobody = `http://127.0.0.1:${await freePort()}`
  const unsent = fetchOnce(newRun(), nobody, {
    method: 'POST',
    keyed: false,
    repeatFor: '3s',
    fetch: counted,
  })
  await expect(unsent).rejects.toThrow('fetch failed')
  expect(tries).toBeGreaterThan(1)
})

test('different requests in one run need names, and an explicit key header is preserved', async () => {
  const run = newRun()
  const send = (body: string, name?: string, headers: HeadersInit = {}): Promise<Response> =>
    fetchOnce(run, server.url, { method: 'POST', body, name, headers })
  expect((await send('tea')).status).toBe(201)
  expect((await send('tea')).status).toBe(201)
  await expect(send('milk')).rejects.toThrow(/name .*each request/)
  expect((await send('milk', 'milk')).status).toBe(201)
  expect((await send('cups', undefined, { 'Idempotency-Key': '"my-own"' })).status).toBe(201)
  expect([
    effectsOf(run.idempotencyKey),
    effectsOf(`${run.idempotencyKey}+milk`),
    effectsOf('"my-own"'),
  ]).toEqual([['tea'], ['milk'], ['cups']])
})
