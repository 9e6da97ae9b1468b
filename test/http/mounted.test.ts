/** Tests node.dashboard() mounted in an application's server: authorization, and the ways frameworks pass requests. */

import { once } from 'node:events'
import { createServer, type IncomingMessage, type RequestListener } from 'node:http'
import type { AddressInfo } from 'node:net'
import { json } from 'node:stream/consumers'
import { Hono } from 'hono'
import { afterAll, afterEach, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { createHttpClient, createNode, type Node, type PageUser } from '../../src/index.ts'

const TOKEN = 'what only this test knows'.replaceAll(' ', '-')
const USERS: Readonly<Record<string, PageUser>> = { ann: { name: 'ann', role: 'operator' }, bob: 'viewer' }
const byCookie = ({ headers }: Pick<IncomingMessage, 'headers'>): PageUser => USERS[headers.cookie ?? '']

let node: Node
const logged: string[] = []

beforeAll(async () => {
  node = await createNode({ store: 'memory', log: line => logged.push(line) })
})
afterAll(() => node.close())
afterEach(() => void vi.unstubAllEnvs())

type Ask = (path: string, init?: RequestInit) => Promise<Response>

async function serve(listener: RequestListener): Promise<Ask & { url: string }> {
  const server = createServer(listener).listen(0, '127.0.0.1')
  await once(server, 'listening')
  onTestFinished(() => void server.close().closeAllConnections())
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/jobs`
  return Object.assign((path: string, init?: RequestInit) => fetch(url + path, init), { url })
}

const as = (cookie: string, more: Record<string, string> = {}): RequestInit => ({
  headers: { cookie, ...more },
})
const scheduling = (cookie: string, id: string, more: Record<string, string> = {}): RequestInit => ({
  method: 'POST',
  body: JSON.stringify({ id, name: 'mail', after: '1h' }),
  ...as(cookie, { 'content-type': 'application/json', ...more }),
})
const parsed = (request: IncomingMessage): Promise<unknown> => json(request).catch(() => undefined)

const FORMS: Readonly<Record<string, () => Promise<Ask>>> = {
  'node:http': () => serve(node.dashboard({ path: '/jobs', authorize: byCookie })),
  'Express, which takes the path off and may have read the body': () => {
    const page = node.dashboard({ authorize: byCookie })
    return serve(async (request, response) =>
      page(
        Object.assign(request, {
          originalUrl: request.url,
          url: request.url?.slice('/jobs'.length) || '/',
          body: await parsed(request),
        }),
        response,
      ),
    )
  },
  'Fastify, which wraps both': () => {
    const page = node.dashboard({ path: '/jobs/', authorize: byCookie })
    return serve(async (raw, response) =>
      page({ raw, headers: raw.headers, body: await parsed(raw) }, { raw: response }),
    )
  },
  Hono: async () => {
    const page = node.dashboard({ path: '/jobs', authorize: context => USERS[context.req.header('cookie')] })
    const app = new Hono().all('/jobs/*', page)
    return async (path, init) => app.request(`/jobs${path}`, init)
  },
  'a Request': async () => {
    const page = node.dashboard({
      path: '/jobs',
      authorize: (request: Request) => USERS[request.headers.get('cookie') ?? ''],
    })
    return (path, init) => page(new Request(`http://app.test/jobs${path}`, init))
  },
}

describe.each(Object.entries(FORMS))('%s', (name, open) => {
  const id = name.replaceAll(/\W/g, '')

  test('enforces user roles and reports who made each change', async () => {
    const ask = await open()
    const changed: string[] = []
    const listener = ({ by }: { by: string }): number => changed.push(by)
    node.on('changed', listener)
    expect((await ask('/v1/status')).status).toBe(401)
    expect(await (await ask('/v1/caller', as('bob'))).json()).toEqual({ name: 'app', role: 'viewer' })
    expect((await ask('/v1/tasks', scheduling('bob', id))).status).toBe(403)
    expect(await (await ask('/v1/tasks', scheduling('ann', id))).json()).toMatchObject({
      id,
      status: 'created',
    })
    expect((await ask(`/v1/tasks/${id}/pause`, { method: 'POST', ...as('ann') })).status).toBe(200)
    expect((await ask('/v1/keys', as('ann'))).status).toBe(403)
    node.off('changed', listener)
    expect(changed).toEqual(['ann', 'ann'])
  })

  test('names the mount path in the OpenAPI document', async () => {
    const response = await (await open())('/v1/openapi.json')
    expect(await response.json()).toMatchObject({ servers: [{ url: '/jobs' }] })
  })

  test('streams events without buffering', async () => {
    const { body } = await (await open())('/v1/events?types=scheduled', as('bob'))
    const reader = (body as ReadableStream).pipeThrough(new TextDecoderStream()).getReader()
    expect((await reader.read()).value).toContain('watching')
    const next = reader.read()
    const again = setInterval(() => void node.schedule({ name: 'mail', after: '1h' }), 50)
    expect((await next.finally(() => clearInterval(again))).value).toContain('"type":"scheduled"')
    await reader.cancel()
  })
})

test('the OpenAPI server URL is relative if the router hides the mount path', async () => {
  const dashboard = node.dashboard({ token: TOKEN })
  const app = new Hono().mount('/jobs', request => dashboard(request))
  const response = await app.request('/jobs/v1/openapi.json')
  expect(await response.json()).toMatchObject({ servers: [{ url: '..' }] })
})

test("the application's login is ignored for cross-origin requests", async () => {
  const ask = await serve(node.dashboard({ path: '/jobs', authorize: byCookie }))
  const own = new URL(ask.url).origin
  for (const headers of [
    { 'sec-fetch-site': 'cross-site' },
    { 'sec-fetch-site': 'same-site' },
    { origin: 'http://other.test' },
    { origin: 'null' },
  ]) {
    expect((await ask('/v1/tasks', scheduling('ann', 'forged', headers as never))).status).toBe(403)
    expect((await ask('/v1/tasks', as('ann', headers as never))).status).toBe(403)
  }
  expect(await node.task('forged')).toBeNull()
  expect((await ask('/v1/tasks', scheduling('ann', 'own', { origin: own }))).status).toBe(200)
  // A proxy has changed the host.
  const proxied = { origin: 'https://app.test', 'sec-fetch-site': 'same-origin' }
  expect((await ask('/v1/tasks', scheduling('ann', 'own', proxied))).status).toBe(200)
})

test('all requests are rejected if neither a login nor a token is configured', async () => {
  vi.stubEnv('CARILLON_TOKEN', '')
  const ask = await serve(node.dashboard({ path: '/jobs' }))
  for (const authorization of ['', 'Bearer ', 'Bearer undefined'])
    expect((await ask('/v1/status', { headers: { authorization } })).status).toBe(401)
})

test('tokens and access keys are accepted, but alongside a login only if a token is configured explicitly', async () => {
  vi.stubEnv('CARILLON_TOKEN', TOKEN)
  const { url } = await serve(node.dashboard({ path: '/jobs' }))
  expect((await createHttpClient({ url, token: TOKEN }).status()).takesWork).toBe(true)
  const headers = { authorization: `Bearer ${TOKEN}`, 'content-type': 'application/json' }
  const made = await fetch(`${url}/v1/keys`, {
    method: 'POST',
    headers,
    body: '{"name":"eve","role":"viewer"}',
  })
  const { key } = (await made.json()) as { key: string }
  const alone = await serve(node.dashboard({ path: '/jobs', authorize: byCookie }))
  const both = await serve(node.dashboard({ path: '/jobs', authorize: byCookie, token: TOKEN }))
  for (const given of [TOKEN, key]) {
    const init = { headers: { authorization: `Bearer ${given}` } }
    expect([(await alone('/v1/status', init)).status, (await both('/v1/status', init)).status]).toEqual([
      401, 200,
    ])
  }
})

test('an authorize callback that throws or returns an invalid role gives 500, with details only in the log', async () => {
  const throws = (): never => {
    throw new Error('the secret of the database')
  }
  for (const authorize of [throws, () => true, () => 'root', () => ({ name: 'ann' })]) {
    const answer = await (await serve(node.dashboard({ path: '/jobs', authorize: authorize as never })))(
      '/v1/status',
    )
    expect([answer.status, await answer.text()]).toEqual([
      500,
      expect.stringContaining("See the application's log"),
    ])
  }
  expect(logged.filter(line => line.startsWith('The authorize'))).toEqual([
    expect.stringContaining('the secret of the database'),
    ...Array(3).fill(expect.stringContaining('Return viewer, worker, operator, admin')),
  ])
})

test.each([
  { authorize: undefined },
  { authorize: 'admin' },
  { token: 'short' },
  { path: 'jobs' },
  { role: 'admin' },
])('%o is rejected', options => {
  expect(() => node.dashboard(options as never)).toThrow(expect.objectContaining({ code: 'INVALID' }))
})

test('a missing path option is explained in the response', async () => {
  expect(await (await (await serve(node.dashboard()))('')).text()).toContain('node.dashboard({ path')
})

test("closing the node ends the dashboard's event streams", async () => {
  const own = await createNode({ store: 'memory' })
  const ask = await serve(own.dashboard({ path: '/jobs', authorize: byCookie }))
  const events = await ask('/v1/events', as('bob'))
  await own.close()
  expect(await events.text()).toBe(': watching\n\n')
  expect((await ask('/v1/status', as('bob'))).status).toBe(503)
})

test("closeDashboard() lets the application's server close while the node keeps running", async () => {
  await using own = await createNode({ store: 'memory', handlers: { two: () => 2 } })
  const server = createServer(own.dashboard({ authorize: () => 'viewer' })).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const stream = await fetch(`http://127.0.0.1:${(server.address() as AddressInfo).port}/v1/events`)
  expect(stream.headers.get('connection')).toBe('close')
  own.closeDashboard()
  await Promise.all([once(server.close(), 'close'), stream.text()])
  expect(await (await own.schedule({ name: 'two' })).result()).toBe(2)
})
