import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer, request as httpRequest, type Server } from 'node:http'
import { createRequire, isBuiltin } from 'node:module'
import type { AddressInfo } from 'node:net'
import { join, posix, relative } from 'node:path'
import { afterAll, afterEach, beforeAll, describe, expect, expectTypeOf, test } from 'vitest'
import type { Task } from '../../src/api/types.ts'
import { createHttpClient } from '../../src/http/index.ts'
import type { RunView } from '../../src/model/task/views.ts'
import { importsOf, ROOT } from '../architecture/source.ts'
import { ApiFixture } from './api-fixture.ts'

interface Handlers {
  double: (run: { payload: number }) => Promise<number>
  fail: () => never
}

let bed: ApiFixture
const proxies: Server[] = []

beforeAll(async () => {
  bed = await ApiFixture.open()
})
afterAll(() => bed.close())
afterEach(() => {
  for (const proxy of proxies.splice(0)) {
    proxy.closeAllConnections()
    proxy.close()
  }
})

type Fault = 'none' | 'lost answer' | 'away' | 'refused' | 'not now'

/** A proxy to the node that applies the given faults, one per request. */
async function proxy(...faults: Fault[]): Promise<{ url: string; paths: string[] }> {
  const paths: string[] = []
  const server = createServer((request, response) => {
    const fault = faults.shift() ?? 'none'
    paths.push(`${request.method} ${request.url}`)
    if (fault === 'away') return void request.socket.destroy()
    if (fault === 'refused') return void response.writeHead(502).end('<h1>Bad Gateway</h1>')
    if (fault === 'not now')
      return void response.writeHead(503).end('{"error":{"code":"NOT_OWNER","message":"nobody yet"}}')
    const { method, url, headers } = request
    const onward = httpRequest(`${bed.url}${url}`, { method, headers }, answer => {
      if (fault === 'lost answer') return void answer.resume().on('end', () => request.socket.destroy())
      response.writeHead(answer.statusCode ?? 500, answer.headers)
      answer.pipe(response)
    })
    request.pipe(onward)
  }).listen(0, '127.0.0.1')
  proxies.push(server)
  await once(server, 'listening')
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, paths }
}

const clientOf = (url: string | string[], more: object = {}) =>
  createHttpClient<Handlers>({ url, token: bed.token, ...more })

describe('createHttpClient', () => {
  test('offers the same typed methods as a node', async () => {
    const client = clientOf(bed.url)
    await client.ready()
    const task = await client.schedule({ name: 'double', payload: 21 })
    expectTypeOf(task).toEqualTypeOf<Task<number>>()
    expect(task).toMatchObject({ name: 'double', status: 'created', copies: 1 })
    expect(await task.result()).toBe(42)
    const [first, second] = await client.schedule([
      { id: 'one', name: 'double', payload: 1 },
      { id: 'two', name: 'double', payload: 2, every: '1h' },
    ])
    expect([await first.result(), second.status]).toEqual([2, 'created'])
    const run = await client.trigger('two')
    expect(await client.runs('two')).toMatchObject([{ id: run }])
    expect(await client.task('two')).toMatchObject({ id: 'two' })
    expect(await client.preview({ every: '1h' }, 3)).toHaveLength(3)
    expect((await client.status()).handlers).toContain('double')
    for await (const each of client.tasks({ name: 'double' })) expect(each.id).toBe('two')
    expect(await client.cancel('two')).toBe(true)
  })

  test('throws the same errors as a node', async () => {
    const client = clientOf(bed.url)
    const failed = await client.schedule({ name: 'fail', retry: false })
    await expect(failed.result()).rejects.toMatchObject({
      code: 'RUN_FAILED',
      cause: { name: 'Error', message: 'it failed' },
    })
    await expect(client.schedule({ name: 'double', payload: 1, every: '1ms' })).rejects.toMatchObject({
      code: 'INVALID',
      field: 'every',
      message: expect.stringMatching(/^every is/) as string,
    })
    await expect(client.schedule({ name: 'double', payload: Number.NaN })).rejects.toMatchObject({
      field: 'payload',
    })
    const strict = { id: 's', name: 'other', every: '1h' } as const
    await client.schedule(strict)
    await expect(client.schedule([strict, { ...strict, guarantee: 'exactly-once' }])).rejects.toMatchObject({
      code: 'CONFLICT',
      results: ['exists', { code: 'CONFLICT' }],
    })
    await expect(client.trigger('nobody')).rejects.toMatchObject({ code: 'NOT_FOUND' })
  })

  test('returns a result by task id, even after the task has finished', async () => {
    const client = clientOf(bed.url)
    const { id } = await client.schedule({ name: 'double', payload: 4, after: '20ms' })
    const failed = await client.schedule({ name: 'fail', retry: false })
    for (const calls of [client, bed.node as Pick<typeof client, 'result' | 'task'>]) {
      const end = await calls.result(id)
      expectTypeOf(end).toEqualTypeOf<RunView>()
      expect(end).toMatchObject({ task: id, state: 'completed', result: 8 })
      expect(await calls.task(id)).toBeNull()
      expect(await calls.result(end.id)).toEqual(end)
      expect(await calls.result(failed.id)).toMatchObject({
        state: 'failed',
        error: { message: 'it failed' },
      })
      await expect(calls.result('nobody')).rejects.toMatchObject({ code: 'NOT_FOUND' })
      const { id: later } = await client.schedule({ name: 'double', payload: 1, after: '1h' })
      await expect(calls.result(later, { signal: AbortSignal.timeout(20) })).rejects.toMatchObject({
        code: 'ABORTED',
      })
    }
  })

  test('sends messages and rejects values that JSON would alter', async () => {
    const client = clientOf(bed.url)
    const asked = await client.schedule({ name: 'approve' })
    await expect(client.send(asked.id, 'approved#2')).rejects.toMatchObject({
      code: 'INVALID',
      field: 'name',
    })
    const map = { by: new Map() }
    await expect(client.send(asked.id, 'approved', map)).rejects.toMatchObject({ field: 'value.by' })
    await expect(bed.node.send(asked.id, 'approved', map)).rejects.toMatchObject({ field: 'value.by' })
    await client.send(asked.id, 'approved', { by: 'ann' }, { requestId: 'once' })
    expect(await asked.result()).toEqual({ by: 'ann' })
  })

  test('retries unanswered requests idempotently', async () => {
    const { url, paths } = await proxy('lost answer', 'refused', 'not now', 'none', 'lost answer')
    const client = clientOf(url)
    const { created } = (await bed.node.status()).counters
    const task = await client.schedule({ name: 'double', payload: 1, after: '1h' })
    expect(await client.task(task.id)).toMatchObject({ id: task.id })
    expect((await bed.node.status()).counters.created).toBe(created + 1)
    expect(paths.filter(path => path === 'POST /v1/tasks')).toHaveLength(4)
  })

  test('deduplicates a call that the caller repeats after an unknown outcome', async () => {
    const { url } = await proxy('lost answer')
    const client = clientOf(url, { repeatMs: 0 })
    const { id } = await bed.node.schedule({ id: 'again', name: 'hold', every: '1d' })
    await expect(client.trigger(id)).rejects.toMatchObject({ code: 'UNREACHABLE' })
    const run = await client.trigger(id)
    expect((await client.runs(id)).map(each => each.id)).toEqual([run])
    // The outcome is known now, so the next call is a new request.
    expect(await client.trigger(id)).not.toBe(run)
    bed.release()
  })

  test('fails over to another node and keeps using it', async () => {
    const away = await proxy('away')
    const other = await proxy()
    const client = clientOf([away.url, other.url])
    await client.schedule({ id: 'over', name: 'double', payload: 1, after: '1h' })
    await client.pause('over')
    expect([away.paths, other.paths]).toEqual([
      ['POST /v1/tasks'],
      ['POST /v1/tasks', 'POST /v1/tasks/over/pause'],
    ])
  })

  test('names the unreachable URL on timeout and honours its abort signal', async () => {
    const { url } = await proxy(...Array.from({ length: 1000 }, () => 'away' as const))
    await expect(clientOf(url, { repeatMs: 300 }).status()).rejects.toMatchObject({
      code: 'UNREACHABLE',
      message: `Cannot reach ${url}: the connection was closed unexpectedly`,
    })
    await expect(clientOf(url).status({ signal: AbortSignal.timeout(100) })).rejects.toMatchObject({
      code: 'ABORTED',
    })
  })

  test('does not retry rejected or non-idempotent calls', async () => {
    const { url, paths } = await proxy('none', 'away')
    const client = clientOf(url)
    await expect(client.trigger('nobody')).rejects.toMatchObject({ code: 'NOT_FOUND' })
    await expect(client.forget('somebody')).rejects.toMatchObject({ code: 'UNREACHABLE' })
    expect(paths).toHaveLength(2)
  })

  test.each([
    [{ url: 'localhost:7410' }, 'url'],
    [{ url: [] }, 'url'],
    [{ url: 'http://me:secret@host' }, 'url'],
    [{ token: undefined }, 'token'],
    [{ repeatMs: 90_000 }, 'repeatMs'],
  ])('rejects %j', (wrong, field) => {
    const make = () => createHttpClient({ url: 'http://x', token: 'a-token', ...wrong } as never)
    expect(make).toThrow(expect.objectContaining({ code: 'INVALID', field }) as Error)
  })
})

test('the HTTP client uses no Node.js APIs', () => {
  const waiting = ['src/http/index.ts']
  const seen = new Set(waiting)
  for (let path = waiting.shift(); path !== undefined; path = waiting.shift()) {
    const source = readFileSync(join(ROOT, path), 'utf8')
    expect(source, path).not.toMatch(/\b(?:Buffer|process|setImmediate)\s*[.(]/)
    for (const { specifier, typeOnly } of importsOf(source)) {
      if (typeOnly) continue
      expect(isBuiltin(specifier), `${path} imports ${specifier}`).toBe(false)
      const target = specifier.startsWith('.')
        ? posix.join(posix.dirname(path), specifier)
        : relative(ROOT, createRequire(import.meta.url).resolve(specifier))
      if (!seen.has(target)) waiting.push(target)
      seen.add(target)
    }
  }
  expect(seen.size).toBeGreaterThan(5)
})
