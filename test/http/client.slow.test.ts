import { createServer, type RequestListener, type Server } from 'node:http'
import { createServer as createTcp } from 'node:net'
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest'
import { HttpClient } from '../../src/http/client.ts'
import type { MeshEvent } from '../../src/model/wire/events.ts'
import { ApiFixture } from './api-fixture.ts'

let bed: ApiFixture
let client: HttpClient

beforeAll(async () => {
  bed = await ApiFixture.open()
  client = new HttpClient({ url: `${bed.url}/`, token: bed.token, timeoutMs: 10_000 })
})
afterAll(() => bed.close())

describe('HttpClient', () => {
  test('supports every API call', async () => {
    expect(await client.scheduleEach([{ id: 'a', name: 'double', payload: 4, every: '1h' }])).toEqual([
      { id: 'a', name: 'double', status: 'created', copies: 1 },
    ])
    expect(await client.task('a')).toMatchObject({ id: 'a' })
    expect(await client.task('nobody')).toBeNull()
    const run = await client.trigger('a')
    expect(await client.endWithin(run, 5000)).toMatchObject({ result: 8 })
    expect(await client.runs('a', { limit: 5 })).toMatchObject([{ id: run }])
    expect(await client.logs('a')).toEqual([])
    await client.pause('a')
    expect(await client.resume('a')).toBe(true)
    expect(await client.cancel('a')).toBe(true)
    expect(await client.preview({ cron: '0 0 1 1 *' }, 2)).toHaveLength(2)
    expect((await client.status()).handlers).toContain('double')
    await client.scheduleEach([{ id: 'f', name: 'fail', retry: false }])
    expect(await client.endWithin('f', 5000)).toMatchObject({ state: 'failed' })
    expect(await client.retry('f')).toMatch(/^f@\d+$/)
    await client.scheduleEach([{ id: 'w', name: 'approve' }])
    expect(await client.send('w', 'approved', ['ann'])).toMatch(/^w@\d+$/)
    expect(await client.endWithin('w', 5000)).toMatchObject({ result: ['ann'] })
    await client.scheduleEach([{ id: 'h', name: 'hold' }])
    expect(await client.endWithin('h', 0)).toBeNull()
  })

  test('a bulk filter is rejected if JSON would lose one of its conditions', async () => {
    for (const filter of [{ tenant: undefined }, { tenant: () => 'a' }, Promise.resolve({ tenant: 'a' })])
      await expect(client.bulk.start('cancel', filter)).rejects.toMatchObject({ code: 'INVALID' })
    expect(await client.bulk.list()).toEqual([])
  })

  test('errors name the required fields, and say when a route has no options', async () => {
    await expect(client.bulk.count('cancel', undefined as never)).rejects.toThrow(/filter/)
    const { body } = await bed.request('POST', '/v1/bulk/count', { action: 'cancel' })
    expect(body).toMatchObject({
      error: { message: expect.stringContaining('an object with action and filter') },
    })
    await expect(client.queues({ query: { name: 'mail' } } as never)).rejects.toThrow(
      'No options are allowed here.',
    )
  })

  test('watches events until aborted and fails over to the next node', async () => {
    const other = await ApiFixture.open()
    // The test gives both nodes one token, as those of a mesh may have.
    const nodes = [`${other.url}`, bed.url]
    const tokens = new Map([
      [other.url, other.token],
      [bed.url, bed.token],
    ])
    const both = new HttpClient({
      ...{ url: nodes, token: 'either', timeoutMs: 10_000 },
      fetch: (url, init) => {
        const token = [...tokens].find(([each]) => String(url).startsWith(each))?.[1]
        return fetch(url, { ...init, headers: { ...init?.headers, authorization: `Bearer ${token}` } })
      },
    })
    const aborts = new AbortController()
    const events: MeshEvent[] = []
    const watch = async (): Promise<void> => {
      for await (const event of both.watch({ types: ['scheduled'], signal: aborts.signal }))
        events.push(event)
    }
    const watching = watch()
    const heard = async (node: ApiFixture, id: string): Promise<void> => {
      for (let i = 0; !events.some(event => 'task' in event && event.task.startsWith(id)); i++) {
        expect(i).toBeLessThan(200)
        await node.node.schedule({ name: 'double', id: `${id}-${i}`, after: '1h' })
        await new Promise(resolve => setTimeout(resolve, 50))
      }
    }
    await heard(other, 'first')
    await other.close()
    await heard(bed, 'second')
    expect(events.map(({ type }) => type)).toContain('gap')
    aborts.abort()
    await watching.catch((error: unknown) => expect(error).toMatchObject({ code: 'ABORTED' }))
    await expect(client.watch({ types: ['no'] as never }).next()).rejects.toMatchObject({ code: 'INVALID' })
  })

  test('sends a large batch in chunks and lists it page by page', async () => {
    const pad = 'x'.repeat(400)
    const tasks = Array.from({ length: 12_000 }, (_, i) => ({
      id: `bulk-${i}`,
      name: 'double',
      payload: pad,
      every: '24h',
      tags: ['bulk'],
    }))
    const answers = await client.scheduleEach(tasks)
    expect(answers).toHaveLength(12_000)
    expect(answers[11_999]).toMatchObject({ id: 'bulk-11999', status: 'created' })
    let count = 0
    for await (const task of client.tasks({ tag: 'bulk' })) count += task.id.startsWith('bulk-') ? 1 : 0
    expect(count).toBe(12_000)
  })

  test.each([['a-token-of\nours-alone'], ['of ours alone'], ['ours-\u00e9'], ['ours-\u{1f600}'], ['']])(
    'rejects a token that is invalid in a header, without revealing it: %j',
    token => {
      const refused = (): unknown => new HttpClient({ url: bed.url, token, timeoutMs: 5000 })
      expect(refused).toThrow(/The token is malformed/)
      expect(refused).not.toThrow(/ours/)
    },
  )

  test('rejects the ids . and .., which would change the request path', async () => {
    for (const id of ['.', '..']) {
      await expect(client.task(id)).rejects.toMatchObject({ code: 'INVALID', field: 'id' })
      await expect(client.cancel(id)).rejects.toMatchObject({ code: 'INVALID', field: 'id' })
      await expect(bed.node.schedule({ id, name: 'double' } as never)).rejects.toThrow(
        /but not '\.' or '\.\.'/,
      )
    }
    await expect(client.task('')).resolves.toBeNull()
  })

  test('rejects a payload that is too deeply nested to serialize', async () => {
    const payload: unknown = JSON.parse('['.repeat(100_000) + ']'.repeat(100_000))
    await expect(client.scheduleEach([{ name: 'double', payload }])).rejects.toMatchObject({
      code: 'INVALID',
    })
  })

  test('reports a rejected task by its index in the whole batch', async () => {
    const good = { name: 'double', payload: 'x'.repeat(1000), every: '1h' }
    const tasks = [
      ...Array.from({ length: 3000 }, (_, i) => ({ ...good, id: `g${i}` })),
      { name: 'double', every: '1ms' },
    ]
    await expect(client.scheduleEach(tasks)).rejects.toMatchObject({ code: 'INVALID', field: '[3000].every' })
  })

  test('reports a wrong token as UNAUTHORIZED', async () => {
    const other = new HttpClient({ url: bed.url, token: 'wrong', timeoutMs: 5000 })
    await expect(other.status()).rejects.toMatchObject({ code: 'UNAUTHORIZED' })
  })
})

describe('HttpClient reports a clear error for', () => {
  const servers: Array<{ close(): unknown; closeAllConnections?(): void }> = []
  afterEach(() => {
    for (const server of servers.splice(0)) {
      server.closeAllConnections?.()
      server.close()
    }
  })
  const at = async (listener: RequestListener, timeoutMs = 30_000): Promise<HttpClient> => {
    const server: Server = createServer(listener).listen(0, '127.0.0.1')
    servers.push(server)
    await new Promise(resolve => server.once('listening', resolve))
    const { port } = server.address() as { port: number }
    return new HttpClient({ url: `http://127.0.0.1:${port}`, token: 'secret-token-of-ours', timeoutMs })
  }

  test('a closed port', async () => {
    const server = createTcp().listen(0, '127.0.0.1')
    await new Promise(resolve => server.once('listening', resolve))
    const { port } = server.address() as { port: number }
    await new Promise(resolve => server.close(resolve))
    const nobody = new HttpClient({ url: `http://127.0.0.1:${port}`, timeoutMs: 30_000 })
    await expect(nobody.status()).rejects.toMatchObject({
      code: 'UNREACHABLE',
      message: `Cannot reach http://127.0.0.1:${port}: connection refused. Is the node running?`,
    })
  })

  test('an unrelated web server', async () => {
    const web = await at((_, response) => response.end('<h1>hello</h1>'))
    await expect(web.status()).rejects.toThrow(/is not a Carillon node \(HTTP 200\)/)
  })

  test('a redirect, which it does not follow', async () => {
    let followed = false
    const other = await at((request, response) => {
      if (request.url === '/elsewhere') followed = true
      response.writeHead(302, { location: '/elsewhere' }).end()
    })
    await expect(other.status()).rejects.toThrow(/responded with a redirect/)
    expect(followed).toBe(false)
  })

  test('a server that never responds', async () => {
    const silent = await at(() => undefined, 300)
    await expect(silent.status()).rejects.toThrow(/no response within 300 ms/)
  })

  test('a non-HTTP server', async () => {
    const server = createTcp(socket => void socket.end('SSH-2.0-OpenSSH_9\r\n')).listen(0, '127.0.0.1')
    servers.push(server)
    await new Promise(resolve => server.once('listening', resolve))
    const { port } = server.address() as { port: number }
    const ssh = new HttpClient({ url: `http://127.0.0.1:${port}`, timeoutMs: 30_000 })
    await expect(ssh.status()).rejects.toThrow(/is not valid HTTP/)
  })
})
