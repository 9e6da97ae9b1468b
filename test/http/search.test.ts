/** Searches a real node through HTTP and the CLI. */

import { afterAll, beforeAll, expect, test } from 'vitest'
import { HttpNode } from '../../src/cli/http-node.ts'
import { carillon } from '../cli/fake-node.ts'
import { listed } from '../node/fixture.ts'
import { ApiFixture } from './api-fixture.ts'

const customer = 'a=b&c, "ü"+%'
const where = { 'payload.customer': customer }
let api: ApiFixture
let client: HttpNode

beforeAll(async () => {
  const encryption = { keys: [Buffer.alloc(32, 'test key').toString('base64')] }
  api = await ApiFixture.open({ keep: { payloadBytes: 50 }, encryption })
  await api.node.schedule([
    { id: 'waits', name: 'talk', payload: { customer }, after: '1d' },
    { id: 'other', name: 'talk', after: '1d' },
    { id: 'ran', name: 'talk', payload: { customer } },
    { id: 'large', name: 'talk', payload: { customer, text: 'x'.repeat(50) } },
    { id: 'runs', name: 'hold', payload: 'first' },
    { id: 'runs-too', name: 'hold', payload: 'second' },
  ])
  await Promise.all([api.node.result('ran'), api.node.result('large')])
  const { body } = await api.request('POST', '/v1/keys', { name: 'support', role: 'viewer' })
  client = new HttpNode({ url: api.url, token: body.key as string, timeoutMs: 60_000 })
})
afterAll(() => api.close())

const cli = (...words: string[]) => carillon(words, { node: client })

test('a viewer can search, and a caller without a token cannot', async () => {
  expect(await listed(client.tasks({ where }))).toMatchObject([{ id: 'waits' }])
  expect(await listed(client.runs({ where, since: '1h', retried: false }))).toMatchObject([{ task: 'ran' }])
  for (const kind of ['tasks', 'runs'])
    expect((await fetch(`${api.url}/v1/search/${kind}?text=a`)).status).toBe(401)
})

test.each([
  'where=a',
  'where=null',
  'where={}',
  'where={"customer":1}',
  'where={"payload":{}}',
  'text=a&after=x',
])('the query %s is rejected', async query => {
  for (const kind of ['tasks', 'runs'])
    expect((await api.request('GET', `/v1/search/${kind}?${query}`)).body.error?.code).toBe('INVALID')
})

test('a number with 19 digits is searched without rounding', async () => {
  const ids = ['1234567890123456789', '1234567890123456800']
  await api.node.schedule(ids.map(id => ({ id, name: 'talk', payload: { chat: id }, after: '1d' })))
  const { body } = await api.request('GET', `/v1/search/tasks?where={"payload.chat":${ids[0]}}`)
  expect(body.tasks).toMatchObject([{ id: ids[0] }])
})

test('a condition is never ignored', async () => {
  for (const node of [api.node, client]) {
    const tasks = node.tasks({ where: { ...where, 'payload.order': undefined as never } })
    await expect(listed(tasks)).rejects.toMatchObject({ field: 'where.payload.order' })
    await expect(node.runs({ where }).counts()).rejects.toMatchObject({ code: 'INVALID' })
  }
})

test('ls shows the newest matches first, whenever they are due', async () => {
  const task = { name: 'talk', payload: 'by age' }
  await api.node.schedule({ ...task, id: 'age-1', after: '1d' })
  await api.node.schedule({ ...task, id: 'age-2', after: '3d' })
  await api.node.schedule({ ...task, id: 'age-3', after: '2d' })
  const { out } = await cli('ls', '--where', 'payload=by age', '--limit', '2')
  expect(out.match(/age-\d/g)).toEqual(['age-3', 'age-2'])
})

test('ls and runs apply --where and --text, and warn about an incomplete history', async () => {
  const flags = ['--where', `payload.customer=${customer}`, '--json']
  expect(JSON.parse((await cli('ls', ...flags)).out)).toMatchObject([{ id: 'waits' }])
  const { out, err } = await cli('runs', ...flags)
  expect(JSON.parse(out)).toMatchObject([{ task: 'ran', payload: { customer } }])
  expect(err).toContain('did not retain the payload or result of some runs of talk')
  expect((await cli('runs', 'ran', '--text', 'absent')).out).toContain('No matching runs')
  const running = async () =>
    JSON.parse((await cli('runs', '--state', 'running', '--text', 'FIRST', '--json')).out)
  await expect.poll(running).toMatchObject([{ task: 'runs' }])
})

test.each([
  ['ls --where cust-5', 'Expected FIELD=VALUE'],
  ['ls --where payload.n>=5', 'Expected FIELD=VALUE'],
  ['ls --where customer=5', 'such as payload.customer'],
  ['ls --where payload=1 --where payload=2', 'twice'],
  ['runs --counts --text a', 'cannot be combined'],
])('carillon %s fails', async (line, message) => {
  expect((await cli(...line.split(' '))).err).toContain(message)
})
