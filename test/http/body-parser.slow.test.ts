/** The API behind an application's JSON body parser or proxy. */

import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { expect, onTestFinished, test } from 'vitest'
import { SYSTEM_NODES } from '../../src/cli/machine.ts'
import { HttpClient } from '../../src/http/client.ts'
import { createNode, type Run } from '../../src/index.ts'
import { fileOf, realNode } from '../cli/commands/real-node.ts'
import { carillon } from '../cli/fake-node.ts'

const TOKEN = 'a-token-that-only-this-test-knows'
const PARSERS = {
  json: (bytes: Buffer) => ({ body: JSON.parse(String(bytes)) }),
  'json with rawBody': (bytes: Buffer) => ({ body: JSON.parse(String(bytes)), rawBody: bytes }),
  text: (bytes: Buffer) => ({ body: String(bytes) }),
}

async function startApp(parse: (bytes: Buffer) => object) {
  const node = await createNode({ store: 'memory', log: false })
  const page = node.dashboard({ token: TOKEN })
  const limit = { bytes: 4000 }
  const server = createServer(async (request, response) => {
    const bytes = await buffer(request)
    if (bytes.length > limit.bytes) response.writeHead(413).end('request entity too large')
    else page(Object.assign(request, bytes.length > 0 ? parse(bytes) : {}), response)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  onTestFinished(() => {
    server.close().closeAllConnections()
    return node.close()
  })
  return { node, limit, url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` }
}

test.each(Object.entries(PARSERS))('the parser "%s" cannot round an id unnoticed', async (name, parse) => {
  const { url } = await startApp(parse)
  const post = (number: string, token = TOKEN) =>
    fetch(`${url}/v1/tasks`, {
      method: 'POST',
      headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
      body: `{"name":"sync","after":"1h","payload":{"ids":[${number}]}}`,
    })
  for (const number of ['1234567890123456789', '-9007199254740993', '1e999'])
    expect(await (await post(number)).json()).toMatchObject({
      error: { code: 'INVALID', field: 'payload.ids[0]' },
    })
  expect((await post('9007199254740991')).status).toBe(200)
  expect((await post('1e30')).status).toBe(name === 'json' ? 400 : 200)
  expect((await post('1e999', 'wrong')).status).toBe(401)
})

test('a restore splits its requests, reports what cannot fit, and can be repeated', async () => {
  const source = await realNode({ pad: ({ payload }: Run<number>) => 'x'.repeat(payload) })
  const ended = await source.node.schedule(
    Array.from({ length: 200 }, (_, i) => ({ name: 'pad', payload: i === 0 ? 3500 : 1 })),
  )
  await Promise.all(ended.map(task => task.result()))
  await source.node.schedule(Array.from({ length: 40 }, () => ({ name: 'pad', payload: 1e30, after: '1d' })))
  const file = fileOf('')
  expect((await source.cli('backup', file)).code).toBe(0)
  const { node, url, limit } = await startApp(PARSERS.json)
  const env = { CARILLON_URL: url, CARILLON_TOKEN: TOKEN }
  const restore = () => carillon(['restore', file], { env, nodes: SYSTEM_NODES, now: Date.now })

  expect(await restore()).toMatchObject({
    code: 1,
    out: expect.stringContaining('restored 40 tasks and 199 past runs'),
    err: expect.stringContaining('too large for the body parser'),
  })
  expect(await Array.fromAsync(node.runs({}))).toHaveLength(199)
  expect(await node.runs({}).counts()).toEqual(await source.node.runs({}).counts())
  limit.bytes = 20_000
  expect((await restore()).code).toBe(0)
  expect(await Array.fromAsync(node.runs({}))).toHaveLength(200)
})

test.each([
  [401, 'login'],
  [404, 'Check the URL'],
  [413, 'too large'],
  [429, 'rate limit'],
  [502, 'node behind the proxy'],
  [504, 'timed out'],
])('HTTP %i from a proxy gets its own advice', async (status, advice) => {
  const client = new HttpClient({
    url: 'http://app.test',
    timeoutMs: 30_000,
    fetch: async () => new Response('no', { status }),
  })
  await expect(client.status()).rejects.toThrow(advice)
})
