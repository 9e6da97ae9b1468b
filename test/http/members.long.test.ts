/** Tests that a dashboard discovers the other nodes of the mesh and can fail over to them. */

import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import type { MemberApi } from '../../src/api/contracts/access.ts'
import { apiUrls, urlOfSlot } from '../../src/api/options/node-options.ts'
import { type CreateNodeOptions, createNode, type Handlers } from '../../src/index.ts'
import { inMemoryByDefault } from '../support/in-memory.ts'
import { eventually, LoopbackNodes, SECRET } from '../support/loopback-nodes.ts'

let all: LoopbackNodes

beforeEach(async () => {
  all = await LoopbackNodes.make()
})

afterEach(() => all.close())

const start = async (
  join: readonly string[],
  http: CreateNodeOptions<Handlers>['http'] = '127.0.0.1:0',
  more: CreateNodeOptions<Handlers> = {},
) =>
  all.add(
    await createNode(
      inMemoryByDefault({
        ...{ listen: '127.0.0.1:0', join, http, network: 'local', handlers: { beat: () => 'ok' } },
        mesh: { secret: SECRET },
        ...more,
      }),
    ),
  )

const call = (url: string, path: string, headers: Record<string, string>, method = 'GET') =>
  fetch(`${url}${path}`, { method, headers })

async function membersOf(url: string, token: string): Promise<readonly MemberApi[]> {
  const answer = await call(url, '/v1/members', { authorization: `Bearer ${token}` })
  return ((await answer.json()) as { members: readonly MemberApi[] }).members
}

const PREFLIGHT = {
  'access-control-request-method': 'POST',
  'access-control-request-headers': 'authorization,content-type',
}

test('POST /v1/token returns a join token', async () => {
  const node = await start([])
  await node.ready()
  const { url, token } = node.http!
  const answer = await call(url, '/v1/token?ttl=1h', { authorization: `Bearer ${token}` }, 'POST')
  expect(await answer.json()).toEqual({ token: expect.stringMatching(/^crl1\./) })
})

describe("a node's dashboard", () => {
  test('discovers the other nodes and can call them after its node stops', async () => {
    const first = await start([])
    const second = await start([first.address as string])
    const { url, token } = first.http!
    const other = second.http!
    await eventually(async () => (await membersOf(url, token)).length === 2, 'both are known')
    await eventually(async () => (await membersOf(other.url, other.token)).length === 2, 'also to the second')
    for (const node of [first, second])
      await eventually(async () => (await node.status()).mesh?.ranges.belowReplicas === 0, 'both have all')
    const members = await membersOf(url, token)
    expect(members.map(({ urls, self, state }) => [urls, self, state])).toEqual(
      expect.arrayContaining([
        [[url], true, 'live'],
        [[other.url], false, 'live'],
      ]),
    )
    const made = await fetch(`${url}/v1/keys`, {
      method: 'POST',
      headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
      body: JSON.stringify({ name: 'ann', role: 'operator' }),
    })
    const { key } = (await made.json()) as { key: string }

    await first.close({ graceMs: 0 })
    const asked = await call(other.url, '/v1/tasks', { origin: url, ...PREFLIGHT }, 'OPTIONS')
    expect(asked.status).toBe(204)
    expect(asked.headers.get('access-control-allow-origin')).toBe(url)
    expect(asked.headers.get('access-control-allow-headers')).toContain('authorization')
    expect(asked.headers.get('access-control-allow-methods')).toContain('DELETE')
    // Try both an access key and the stopped node's token.
    for (const text of [key, token]) {
      const headers = { origin: url, authorization: `Bearer ${text}` }
      const answer = await call(other.url, '/v1/tasks', headers)
      expect([answer.status, answer.headers.get('access-control-allow-origin')]).toEqual([200, url])
      const events = await call(other.url, '/v1/events', headers)
      expect([events.status, events.headers.get('access-control-allow-origin')]).toEqual([200, url])
      await events.body?.cancel()
    }
    // Error responses need CORS headers too, so that the dashboard can read the reason.
    const refused = await call(other.url, '/v1/tasks', { origin: url })
    expect([refused.status, refused.headers.get('access-control-allow-origin')]).toEqual([401, url])
  })

  test("can call other nodes after its node leaves, but not with that node's token", async () => {
    const first = await start([])
    const second = await start([first.address as string])
    const [{ url: other }, { url, token }] = [first.http!, second.http!]
    const headers = { origin: url, authorization: `Bearer ${token}` }
    await eventually(async () => (await call(other, '/v1/tasks', headers)).status === 200, 'both are known')
    await second.drain()
    await second.closed
    await eventually(async () => (await call(other, '/v1/tasks', headers)).status === 401, 'it is refused')
    const answer = await call(other, '/v1/tasks', {
      ...headers,
      authorization: `Bearer ${first.http!.token}`,
    })
    expect([answer.status, answer.headers.get('access-control-allow-origin')]).toEqual([200, url])
    expect(await membersOf(other, first.http!.token)).toHaveLength(1)
  })

  test('is the only origin that CORS allows', async () => {
    const { http } = await start([], { listen: '127.0.0.1:0', url: 'https://a.example.com:443' })
    const { url, token } = http!
    expect((await membersOf(url, token)).map(({ urls }) => urls)).toEqual([['https://a.example.com']])
    const allowed = async (origin: string): Promise<string | null> => {
      const asked = await call(url, '/v1/tasks', { origin, ...PREFLIGHT }, 'OPTIONS')
      expect(asked.status).toBe(asked.headers.has('access-control-allow-origin') ? 204 : 401)
      const { headers } = await call(url, '/v1/tasks', { origin, authorization: `Bearer ${token}` })
      expect(headers.get('access-control-allow-origin')).toBe(
        asked.headers.get('access-control-allow-origin'),
      )
      return headers.get('access-control-allow-origin')
    }
    expect(await allowed('https://a.example.com')).toBe('https://a.example.com')
    for (const origin of [
      'https://b.example.com',
      'http://a.example.com',
      'https://a.example.com:7410',
      'null',
    ])
      expect(await allowed(origin)).toBeNull()
  })
})

describe('the token of a node', () => {
  const [old, fresh, own] = [
    'the-first-of-its-tokens',
    'the-second-of-its-tokens',
    'a-token-of-its-own',
  ] as const
  const opens = async (url: string | undefined, token: string): Promise<boolean> =>
    (await call(url ?? '', '/v1/tasks', { authorization: `Bearer ${token}` })).status === 200
  const withToken = (token: string, more = {}) => ({ listen: '127.0.0.1:0', token, ...more })

  test('is accepted by other nodes until it is replaced', async () => {
    const first = await start([])
    const place = { dataDir: join(all.directory, 'second') }
    const second = await start([first.address as string], withToken(old), place)
    const url = first.http?.url
    await eventually(() => opens(url, old), 'it opens the first')
    await second.close({ graceMs: 0 })
    // A stopped node is still a member, so its dashboard keeps working here.
    expect(await opens(url, old)).toBe(true)
    await start([first.address as string], withToken(fresh), place)
    await eventually(() => opens(url, fresh), 'the new one opens the first')
    expect(await opens(url, old)).toBe(false)
  })

  test("can be restricted to its own node, which then accepts no other node's token", async () => {
    const first = await start([], withToken(old))
    const second = await start([first.address as string], withToken(own, { ownTokenOnly: true }))
    const third = await start([first.address as string], withToken(fresh))
    await eventually(() => opens(first.http?.url, fresh), 'the first knows the others')
    await eventually(async () => (await membersOf(first.http!.url, old)).length === 3, 'all are known')
    expect(await opens(second.http?.url, own)).toBe(true)
    for (const { http } of [first, third]) expect(await opens(http?.url, own)).toBe(false)
    for (const token of [old, fresh]) expect(await opens(second.http?.url, token)).toBe(false)
  })
})

test('an invalid http.url is rejected before startup', async () => {
  for (const url of [
    'a.example.com',
    'ftp://a.example.com',
    'https://a.example.com/carillon',
    'https://me@a.example.com',
  ])
    await expect(createNode({ store: 'memory', http: { listen: '127.0.0.1:0', url } })).rejects.toThrow(
      /http\.url is .* without a path/,
    )
})

test("a node on 0.0.0.0 advertises its machine's addresses, loopback last", () => {
  const urls = apiUrls('http://127.0.0.1:7410', '0.0.0.0')
  expect(urls.at(-1)).toBe('http://127.0.0.1:7410')
  expect(new Set(urls).size).toBe(urls.length)
  expect(apiUrls('https://10.0.0.5:443', '10.0.0.5')).toEqual(['https://10.0.0.5'])
  expect(urlOfSlot('https://a.example.com:7410', 3)).toBe('https://a.example.com:7412')
})
