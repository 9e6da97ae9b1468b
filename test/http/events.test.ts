import { connect } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { checkLatencyInSoak } from '../support/latency.ts'
import { ApiFixture } from './api-fixture.ts'

let bed: ApiFixture

beforeAll(async () => {
  bed = await ApiFixture.open()
})
afterAll(() => bed.close())

interface Told {
  readonly type: string
  readonly task?: string
  readonly [field: string]: unknown
}

/** Opens an event stream and collects its events. */
async function watching(query = ''): Promise<{ events: Told[]; end: () => void; ended: Promise<void> }> {
  const aborts = new AbortController()
  const response = await fetch(`${bed.url}/v1/events${query}`, {
    headers: { authorization: `Bearer ${bed.token}` },
    signal: aborts.signal,
  })
  expect([response.status, response.headers.get('content-type')]).toEqual([200, 'text/event-stream'])
  const events: Told[] = []
  const read = async (): Promise<void> => {
    let text = ''
    for await (const part of response.body?.pipeThrough(new TextDecoderStream()) ?? []) {
      text += part
      const parts = text.split('\n\n')
      text = parts.pop() ?? ''
      for (const each of parts)
        if (!each.startsWith(':')) events.push(JSON.parse(each.replace(/^data: /, '')) as Told)
    }
  }
  return { events, end: () => aborts.abort(), ended: read().catch(() => undefined) }
}

async function until(predicate: () => boolean): Promise<void> {
  for (let ms = 0; ms < 60_000 && !predicate(); ms += 10) await sleep(10)
  expect(predicate()).toBe(true)
}

test('each client receives the events that match its filter', async () => {
  const all = await watching()
  const ends = await watching('?types=run,failing&name=double')
  const others = await Promise.all(Array.from({ length: 20 }, () => watching('?types=run')))
  await sleep(100)
  await bed.node.schedule({ name: 'double', id: 'two', payload: 2 })
  await bed.node.schedule({ name: 'talk', id: 'words', payload: 'line\n\ndata: {"type":"fake"}' })
  await until(() => others.every(({ events }) => events.length === 2))
  await until(() => ends.events.length === 1)
  expect(ends.events).toMatchObject([{ type: 'run', task: 'two', name: 'double', state: 'completed' }])
  expect(new Set(all.events.map(({ task }) => task))).toEqual(new Set(['two', 'words']))
  for (const { end, ended } of [all, ends, ...others]) {
    end()
    await ended
  }
})

test('the event stream rejects invalid filters and a missing token', async () => {
  for (const [query, field] of [
    ['types=runs', 'types'],
    ['name=a%20b', 'name'],
    ['state=dead', 'state'],
  ]) {
    const { status, body } = await bed.request('GET', `/v1/events?${query}`)
    expect([status, body.error?.code, body.error?.field]).toEqual([400, 'INVALID', field])
  }
  expect((await fetch(`${bed.url}/v1/events`)).status).toBe(401)
})

test('a client that does not read does not block other clients', async () => {
  const { hostname, port } = new URL(bed.url)
  const deaf = connect(Number(port), hostname)
  deaf.write(`GET /v1/events HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${bed.token}\r\n\r\n`)
  deaf.pause()
  const other = await watching('?types=scheduled')
  await sleep(100)
  for (let i = 0; i < 30; i++) {
    await bed.node.schedule(
      Array.from({ length: 300 }, (_, j) => ({
        name: 'double',
        id: `d${i}-${j}`,
        after: '1h',
        tags: ['x'.repeat(60)],
      })),
    )
    await sleep(60)
  }
  const told = () =>
    other.events.reduce((sum, { type, count }) => sum + (type === 'gap' ? (count as number) : 1), 0)
  // Wait first, or the last event could be dropped.
  await until(() => told() >= 9000)
  await bed.node.schedule({ name: 'double', id: 'last', after: '1h' })
  await until(() => other.events.some(({ task }) => task === 'last'))
  expect(told()).toBe(9001)
  deaf.destroy()
  other.end()
})

test('the event stream ends when the node closes', async () => {
  const own = await ApiFixture.open()
  const { body } = await fetch(`${own.url}/v1/events`, { headers: { authorization: `Bearer ${own.token}` } })
  const began = Date.now()
  const [, text] = await Promise.all([own.close(), new Response(body).text()])
  expect(text).toContain(': watching')
  checkLatencyInSoak(Date.now() - began, 1900)
})
