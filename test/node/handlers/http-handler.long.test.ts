/** Tests HTTP handlers in real time against a loopback server. */

import { createHmac } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import { createServer as createTlsServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest'
import { retryAfterMs } from '../../../src/api/handlers/http-handler.ts'
import { createNode, handlerAt, type Node, type TaskOptions } from '../../../src/index.ts'
import type { RunView } from '../../../src/model/task/views.ts'
import { eventually } from '../../support/loopback-nodes.ts'

interface Received {
  readonly headers: IncomingMessage['headers']
  readonly method: string | undefined
  readonly body: string
  readonly at: number
}

const SECRET = 'only-the-two-of-us'

let server: Server
let node: Node
let received: Received[]
let answer: (request: Received, response: ServerResponse, count: number) => void

beforeEach(async () => {
  received = []
  server = createServer(async (request, response) => {
    const chunks: Buffer[] = []
    for await (const chunk of request) chunks.push(chunk as Buffer)
    const { headers, method } = request
    const one = { headers, method, body: Buffer.concat(chunks).toString(), at: performance.now() }
    received.push(one)
    answer(one, response, received.length)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  node = await createNode({ store: 'memory', log: false })
  await node.handle('resize', url(), {
    run: 'http',
    secret: SECRET,
    timeout: 3000,
    headers: { 'x-team': 'a' },
  })
})

afterEach(async () => {
  await node.close({ graceMs: 0 })
  server.closeAllConnections()
  server.close()
})

const url = (): URL => new URL(`http://127.0.0.1:${(server.address() as AddressInfo).port}/resize`)

async function ran(options: Partial<TaskOptions> = {}): Promise<RunView> {
  const retry = { kind: 'fixed', base: 1, max: 3 } as const
  const task = await node.schedule({ name: 'resize', retry, ...options } as TaskOptions)
  // The list of runs omits a large result.
  const result = await task.result().catch(() => undefined)
  return { ...((await node.runs(task.id))[0] as RunView), result }
}

function status(code: number, headers: Record<string, string> = {}, body = ''): typeof answer {
  return (_, response) => void response.writeHead(code, headers).end(body)
}

const json = status(200, { 'content-type': 'application/json' }, '{"width":100}')

test('a run sends a signed POST with its idempotency key, and the response is its result', async () => {
  answer = json
  const run = await ran({ payload: { file: 'Ä.png' }, guarantee: 'exactly-once' })
  expect([run.state, run.result]).toEqual(['completed', { width: 100 }])
  const [{ headers, method, body }] = received as [Received]
  expect([method, body, headers['x-team']]).toEqual(['POST', '{"file":"Ä.png"}', 'a'])
  const { 'idempotency-key': key, 'carillon-fence': fence, 'carillon-signature': signature } = headers
  expect([key, headers['carillon-attempt']]).toEqual([run.id, '1'])
  expect(fence).toMatch(/^\d+-\d+$/)
  const [, at, mac] = /^t=(\d+),v1=([0-9a-f]{64})$/.exec(String(signature)) as unknown as [
    string,
    string,
    string,
  ]
  expect(Math.abs(Number(at) - Date.now() / 1000)).toBeLessThan(300)
  expect(createHmac('sha256', SECRET).update(`${at}\n${key}\n${fence}\n${body}`).digest('hex')).toBe(mac)
})

test('a request names the scheduled time and the tenant, and has no fence for at-least-once', async () => {
  answer = json
  const run = await ran({ tenant: 'Ann B' })
  const [{ headers }] = received as [Received]
  expect(headers['carillon-scheduled-at']).toBe(new Date(run.scheduledAt).toISOString())
  expect([headers['carillon-tenant'], headers['carillon-fence']]).toEqual(['Ann%20B', undefined])
})

test('text and empty responses are valid results', async () => {
  answer = status(200, { 'content-type': 'text/plain' }, 'done')
  expect((await ran()).result).toBe('done')
  answer = status(204)
  const run = await ran()
  expect([run.state, run.result]).toEqual(['completed', undefined])
  expect(received[0]?.body).toBe('')
})

test.each([
  [500, 3],
  [409, 3],
  [302, 1],
  [400, 1],
  [404, 1],
])('HTTP %i ends the run after %i attempts', async (code, attempts) => {
  answer = status(code, { location: '/other' }, 'no such picture')
  const run = await ran()
  expect([run.state, run.attempt, received.length]).toEqual(['failed', attempts, attempts])
  expect(run.error?.message).toBe(`${url().origin} responded with HTTP ${code}: no such picture`)
  expect(new Set(received.map(({ headers }) => headers['idempotency-key']))).toEqual(new Set([run.id]))
})

test('HTTP 429 without Retry-After uses no attempt', async () => {
  answer = (request, response, count) => (count === 1 ? status(429) : json)(request, response, count)
  const run = await ran({ retry: false })
  expect([run.state, run.attempt, received.length]).toEqual(['completed', 1, 2])
})

test('Retry-After delays all runs without consuming an attempt', async () => {
  answer = (request, response, count) =>
    (count === 1 ? status(429, { 'retry-after': '1' }) : json)(request, response, count)
  const first = ran()
  await eventually(() => received.length === 1, 'the first request')
  const runs = await Promise.all([first, ran(), ran()])
  expect(runs.map(({ state, attempt }) => [state, attempt])).toEqual(Array(3).fill(['completed', 1]))
  const [busy, ...others] = received.map(({ at }) => at) as [number, number]
  expect(Math.min(...others) - busy).toBeGreaterThan(950)
})

test("the task's timeout replaces the handler's, and aborts the request", async () => {
  await node.handle('resize', url(), { run: 'http', timeout: 200 })
  let closed = 0
  answer = (_, response) => void response.once('close', () => closed++)
  const runs = await Promise.all([ran({ retry: false }), ran({ retry: false, timeout: 600 })])
  expect(runs.map(({ state, error }) => [state, error?.code, error?.message])).toEqual([
    ['failed', 'TIMEOUT', 'the handler did not end within 200 ms'],
    ['failed', 'TIMEOUT', 'the handler did not end within 600 ms'],
  ])
  await eventually(() => closed === received.length, 'the requests are closed')
})

test.each([429, 503])('the wait after HTTP %i does not count towards the timeout', async code => {
  answer = (request, response, count) =>
    (count === 1 ? status(code, { 'retry-after': '1' }) : json)(request, response, count)
  expect(await ran({ retry: false, timeout: 900 })).toMatchObject({ state: 'completed', attempt: 1 })
})

test('a request without a payload has no content type, and `headers` can replace the type', async () => {
  answer = json
  await ran()
  await ran({ payload: null })
  await node.handle('resize', url(), { run: 'http', headers: { 'Content-Type': 'application/vnd.api+json' } })
  await ran({ payload: {} })
  expect(received.map(({ headers }) => headers['content-type'])).toEqual([
    undefined,
    'application/json',
    'application/vnd.api+json',
  ])
})

test('first and last attempts use the proxy of the global agent', async () => {
  answer = json
  const { setGlobalProxyFromEnv } = process.getBuiltinModule('node:http')
  onTestFinished(setGlobalProxyFromEnv({ HTTP_PROXY: url().origin }))
  await node.handle('resize', new URL('http://127.0.0.1:1/'), { run: 'http' })
  expect([(await ran()).state, (await ran({ retry: false })).state]).toEqual(['completed', 'completed'])
  expect(received.map(({ headers }) => headers.host)).toEqual(['127.0.0.1:1', '127.0.0.1:1'])
})

const BODIES = {
  json: '{"id":1290384756102938475,"n":0.1}',
  marked: '\ufeff{"ok":true}',
  word: 'OK',
  // Only the escapes make this text too long for a result.
  escaped: '"'.repeat(200_000),
  large: JSON.stringify(['é'.repeat(400_000)]),
}
const DELIVERIES: Record<string, (response: ServerResponse, body: string) => void> = {
  whole: (response, body) => response.end(body),
  slow: (response, body) => response.write(body, () => setTimeout(() => response.end(), 50)),
  broken: (response, body) => response.write(body, () => response.socket?.end()),
}

test('the status decides the outcome, whatever the size, type and delivery of the body', async () => {
  const attemptsByStatus = { 200: 1, 302: 1, 404: 1, 409: 2, 502: 2 }
  const rows = Object.entries(attemptsByStatus).flatMap(([code, attempts]) =>
    (Object.keys(BODIES) as Array<keyof typeof BODIES>).flatMap(body =>
      ['application/json', 'text/html'].flatMap(type =>
        Object.keys(DELIVERIES).map(delivery => ({ code: Number(code), attempts, body, type, delivery })),
      ),
    ),
  )
  answer = (request, response) => {
    const { code, body, type, delivery } = JSON.parse(request.body) as (typeof rows)[number]
    DELIVERIES[delivery]?.(response.writeHead(code, { 'content-type': type }), BODIES[body])
  }
  const retry = { kind: 'fixed', base: 1, max: 2 } as const
  const runs = await Promise.all(rows.map(payload => ran({ payload, retry, timeout: '1m' })))
  for (const [i, row] of rows.entries()) {
    const { state, attempt, result, error } = runs[i] as RunView
    const { code, attempts, body, type, delivery } = row
    const label = JSON.stringify(row)
    expect([state, attempt], label).toEqual([code === 200 ? 'completed' : 'failed', attempts])
    const text = BODIES[body].replace('\ufeff', '')
    const parsed = { json: { id: '1290384756102938475', n: 0.1 }, marked: { ok: true }, word: 'OK' }
    if (code !== 200) expect(error?.message, label).toContain(`HTTP ${code}: ${text.slice(0, 2)}`)
    else if (body === 'large' || body === 'escaped' || delivery === 'broken')
      expect([String(result).slice(0, 2), String(result).includes('\n[...]\n')], label).toEqual([
        text.slice(0, 2),
        true,
      ])
    else expect(result, label).toEqual(type === 'text/html' ? text : parsed[body])
  }
  expect(received).toHaveLength(rows.reduce((sum, { attempts }) => sum + attempts, 0))
})

test('a text result is decoded with its charset', async () => {
  answer = (_, response) =>
    void response.writeHead(200, { 'content-type': 'text/plain; charset=ISO-8859-1' }).end('café', 'latin1')
  expect((await ran()).result).toBe('café')
})

test('a connection that the service has closed while it was idle costs no attempt', async () => {
  answer = json
  await ran()
  answer = (_, response, count) =>
    count === 2 ? void response.socket?.resetAndDestroy() : json(_, response, count)
  expect(await ran()).toMatchObject({ state: 'completed', attempt: 1 })
  expect(received).toHaveLength(3)
})

test.each([
  [
    'is cut',
    (response: ServerResponse): void => void response.socket?.destroy(),
    'unknown',
    /socket hang up/,
  ],
  ['is not answered', () => undefined, 'unknown', /did not end within 3000 ms/],
  [
    'is refused for a while',
    (response: ServerResponse): void => void response.writeHead(503, { 'retry-after': '0' }).end(),
    'failed',
    /HTTP 503/,
  ],
] as const)(
  'an at-most-once run sends only one request, even if the request %s',
  async (_, end, state, why) => {
    answer = json
    // Leave a reusable connection in the pool.
    await ran()
    answer = (request, response, count) => void (count === 2 ? end(response) : json(request, response, count))
    const run = await ran({ guarantee: 'at-most-once', retry: false })
    expect([run.state, received.length]).toEqual([state, 2])
    expect(run.error?.message).toMatch(why)
  },
)

test('an at-most-once run retries a refused connection, because no request was sent', async () => {
  answer = json
  const { port } = url()
  server.close()
  server.closeAllConnections()
  const run = ran({ guarantee: 'at-most-once', retry: false })
  setTimeout(() => server.listen(Number(port), '127.0.0.1'), 100)
  expect(await run).toMatchObject({ state: 'completed', attempt: 1 })
  expect(received).toHaveLength(1)
})

test('the wait of an at-most-once run after HTTP 429 does not count towards the timeout', async () => {
  answer = (request, response, count) =>
    (count === 1 ? status(429, { 'retry-after': '2' }) : json)(request, response, count)
  const run = await ran({ guarantee: 'at-most-once', retry: false, timeout: 1500 })
  expect([run.state, run.attempt, received.length]).toEqual(['completed', 1, 2])
  const [busy, next] = received as [Received, Received]
  expect(next.at - busy.at).toBeGreaterThan(1950)
  expect(next.headers['idempotency-key']).toBe(busy.headers['idempotency-key'])
})

test('an at-most-once run with a short timeout fails if its service is unreachable', async () => {
  server.close()
  const run = await ran({ guarantee: 'at-most-once', retry: false, timeout: 200 })
  expect([run.state, run.error?.message]).toEqual(['failed', expect.stringContaining('ECONNREFUSED')])
})

test('an at-most-once run ends as failed, not unknown, if the TLS handshake fails', async () => {
  const file = (name: string): Buffer =>
    readFileSync(new URL(`../../http/certificates/${name}`, import.meta.url))
  const options = { cert: file('first.cert.pem'), key: file('first.key.pem') }
  const unknown = createTlsServer(options, () => undefined).listen(0, '127.0.0.1')
  await once(unknown, 'listening')
  const { port } = unknown.address() as AddressInfo
  await node.handle('resize', new URL(`https://127.0.0.1:${port}/`), { run: 'http', timeout: 3000 })
  const run = await ran({ guarantee: 'at-most-once', retry: false })
  unknown.close()
  expect([run.state, run.error?.message]).toEqual(['failed', expect.stringContaining('certificate')])
})

test('invalid URLs and options are rejected', () => {
  const wrong = (at: URL, options: object): void =>
    expect(() => handlerAt(at, { run: 'http', ...options })).toThrow(
      expect.objectContaining({ code: 'INVALID' }),
    )
  wrong(new URL('file:///x.ts'), {})
  wrong(url(), { secret: '' })
  wrong(url(), { headers: { 'a b': 'c' } })
  wrong(url(), { timeout: 0 })
  wrong(url(), { grace: 1 })
})

test('Retry-After is parsed as seconds or a date, and clamped', () => {
  expect(retryAfterMs(undefined)).toBeUndefined()
  expect(retryAfterMs('soon')).toBeUndefined()
  expect(retryAfterMs('2')).toBe(2000)
  expect(retryAfterMs('0')).toBe(100)
  expect(retryAfterMs('99999999')).toBe(3_600_000)
  const wait = retryAfterMs(new Date(Date.now() + 10_000).toUTCString()) as number
  expect(wait).toBeGreaterThan(5000)
  expect(wait).toBeLessThanOrEqual(10_000)
})
