import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { createServer } from 'node:net'
import fc from 'fast-check'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { createNode } from '../../src/index.ts'
import { ApiFixture } from './api-fixture.ts'

let bed: ApiFixture

beforeAll(async () => {
  bed = await ApiFixture.open()
})
afterAll(() => bed.close())

describe('request validation', () => {
  test.each([
    ['no token', undefined],
    ['a wrong token', 'Bearer nonsense'],
    ['a token of another length', 'Bearer x'],
    ['no token after the word', 'Bearer'],
    ['another scheme', 'Basic dXNlcjpwYXNz'],
  ])('rejects %s', async (_, authorization) => {
    const response = await fetch(`${bed.url}/v1/status`, { headers: authorization ? { authorization } : {} })
    expect(response.status).toBe(401)
    expect(response.headers.get('www-authenticate')).toBe('Bearer')
    expect(await response.json()).toMatchObject({ error: { code: 'UNAUTHORIZED' } })
  })

  test('accepts a lowercase scheme, and ends the response with a newline', async () => {
    const headers = { authorization: `bearer ${bed.token}` }
    const response = await fetch(`${bed.url}/v1/status`, { headers })
    expect([response.status, (await response.text()).at(-1)]).toEqual([200, '\n'])
  })

  test('rejects an unauthenticated request without reading its body', async () => {
    const text = await bed.raw(
      `POST /v1/tasks HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: 1000000000\r\n\r\n{`,
    )
    expect(text).toMatch(/^HTTP\/1\.1 401 /)
  })

  test.each([
    ['text/plain', '"text/plain"'],
    ['application/jsonx', '"application/jsonx"'],
    ['application/x-www-form-urlencoded', '"application/x-www-form-urlencoded"'],
  ])('rejects the content type %s', async (type, shown) => {
    const { status, body } = await bed.request('POST', '/v1/tasks', '{"name":"double"}', {
      'content-type': type,
    })
    expect(status).toBe(415)
    expect(body.error?.message).toContain(shown)
  })

  test('rejects a missing content type', async () => {
    const text = await bed.raw(
      `POST /v1/tasks HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${bed.token}\r\nContent-Length: 2\r\n\r\n{}`,
    )
    expect(text).toMatch(/^HTTP\/1\.1 415 [\s\S]*The Content-Type header is missing/)
  })

  test.each(['', '{', '{"name":}', 'nonsense', '\u0000', '[1,]'])('rejects the body %j', async text => {
    const { status, body } = await bed.request('POST', '/v1/tasks', text)
    expect(status).toBe(400)
    expect(body.error).toMatchObject({ code: 'INVALID', field: 'the body' })
  })

  test.each([
    ['null', 'the argument is null'],
    ['[]', 'Expected 1 to 10000 tasks'],
    ['{"name":"double","cron":"61 * * * *"}', "cron '61 * * * *' has the minute '61'"],
    ['[{"name":"double"},{"name":"double","aftr":5}]', 'aftr is not a known option. Did you mean after?'],
    ['{"name":"double","at":{}}', 'at is {}'],
    ['{"name":"double","id":"a b"}', 'id is "a b"'],
  ])('rejects the task %s', async (text, message) => {
    const { status, body } = await bed.request('POST', '/v1/tasks', text)
    expect(status).toBe(400)
    expect(body.error?.code).toBe('INVALID')
    expect(body.error?.message).toContain(message)
  })

  test.each<[string, string | Uint8Array, string]>([
    [
      'a number beyond 2^53',
      '{"name":"double","payload":{"chat":1234567890123456789}}',
      'payload.chat is 1234567890123456789, which',
    ],
    [
      'Latin-1',
      Buffer.from('{"name":"double","payload":"M\u00fcller"}', 'latin1'),
      'the body is not UTF-8 (line 1 has an invalid byte)',
    ],
    ['UTF-16', Buffer.from('{"name":"double"}', 'utf16le'), 'like UTF-16 without a byte order mark'],
    ['Unix seconds', '{"name":"double","at":1798102800}', 'Write it in milliseconds: 1798102800000'],
    ['no JSON', "{'name':'double'}", 'the body is not valid JSON'],
    [
      'the words of others',
      '{"name":"double","data":1,"delay":5}',
      'data is not a known option: write payload: 1. delay is not a known option: write after: 5.',
    ],
  ])('rejects input that parsing would silently alter: %s', async (_, body, message) => {
    const headers = { authorization: `Bearer ${bed.token}`, 'content-type': 'application/json' }
    const response = await fetch(`${bed.url}/v1/tasks`, { method: 'POST', headers, body: body as string })
    expect(response.status).toBe(400)
    expect(((await response.json()) as { error: { message: string } }).error.message).toContain(message)
  })

  test('accepts a body with a byte order mark', async () => {
    const { status } = await bed.request('POST', '/v1/tasks', '\ufeff{"name":"double","after":"1h"}\r\n')
    expect(status).toBe(200)
  })

  test('rejects options on a route that has none', async () => {
    await bed.request('POST', '/v1/tasks', { id: 'plain', name: 'double', cron: '0 0 29 2 *' })
    const { status, body } = await bed.request('POST', '/v1/tasks/plain/trigger', { payload: 5 })
    expect([status, body.error?.message]).toEqual([
      400,
      'the body is "{\\"payload\\":5}". Expected an empty body, because POST /v1/tasks/{id}/trigger takes no options in the body.',
    ])
    expect((await bed.request('POST', '/v1/tasks/plain/trigger', {})).status).toBe(200)
    expect((await bed.request('POST', '/v1/tasks/plain/trigger')).status).toBe(200)
  })

  test('schedules no task if one task of a batch is invalid', async () => {
    const many = [
      { id: 'never', name: 'double', every: '1h' },
      { name: 'double', every: '1ms' },
    ]
    const { status, body } = await bed.request('POST', '/v1/tasks', many)
    expect([status, body.error?.field]).toEqual([400, '[1].every'])
    expect((await bed.request('GET', '/v1/tasks/never')).status).toBe(404)
  })

  test('rejects an oversized body with or without Content-Length', async () => {
    const text = JSON.stringify({ name: 'double', payload: 'x'.repeat(9 * 1024 * 1024) })
    expect((await bed.request('POST', '/v1/tasks', text)).status).toBe(413)
    const chunk = `20000\r\n${'x'.repeat(0x20000)}\r\n`
    const chunked = await bed.raw(
      `POST /v1/tasks HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${bed.token}\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n${chunk.repeat(70)}`,
    )
    expect(chunked).toMatch(/^HTTP\/1\.1 413 /)
  })

  test('rejects an oversized payload and names the field', async () => {
    const { status, body } = await bed.request('POST', '/v1/tasks', {
      name: 'double',
      payload: 'x'.repeat(300_000),
    })
    expect([status, body.error?.field]).toEqual([400, 'payload'])
  })

  test.each([
    ['GET', '/v1/tasks?limit=0', 'limit'],
    ['GET', '/v1/tasks?limit=1e3', 'limit'],
    ['GET', '/v1/tasks?limit=2&limit=3', 'limit'],
    ['GET', '/v1/tasks?state=asleep', 'state'],
    ['GET', '/v1/tasks?stat=dead', 'stat'],
    ['GET', '/v1/tasks?after=nonsense', 'after'],
    ['GET', '/v1/tasks?__proto__=1', '__proto__'],
    ['GET', '/v1/tasks/a/runs?limit=9999', 'limit'],
    ['GET', '/v1/tasks/a/result?wait=2h', 'wait'],
    ['GET', '/v1/tasks/a/result?wait=soon', 'wait'],
    ['GET', '/v1/tasks/a%20b', 'id'],
    ['GET', '/v1/tasks/%E0%A4%A', 'id'],
    ['POST', '/v1/tasks/a%00b/pause', 'id'],
  ])('%s %s names the field %s', async (method, path, field) => {
    const { status, body } = await bed.request(method, path)
    expect([status, body.error?.code, body.error?.field]).toEqual([400, 'INVALID', field])
  })

  test('rejects unknown paths and disallowed methods', async () => {
    expect((await bed.request('GET', '/v1/nothing')).body.error?.message).toBe(
      'The API has no route GET /v1/nothing.',
    )
    expect((await bed.request('GET', '/nothing')).status).toBe(404)
    const put = await bed.request('PUT', '/v1/tasks')
    expect([put.status, put.headers.get('allow')]).toEqual([405, 'POST, GET'])
    expect((await bed.request('GET', '/v1/tasks/nobody')).body.error?.code).toBe('NOT_FOUND')
    expect((await bed.request('POST', '/v1/tasks/nobody/trigger')).status).toBe(404)
    expect((await bed.request('GET', '/v1/tasks/nobody/result')).status).toBe(404)
  })

  test("rejects a call that conflicts with the task's state", async () => {
    const task = { id: 'live', name: 'double', every: '1h' }
    await bed.request('POST', '/v1/tasks', task)
    const { status, body } = await bed.request('POST', '/v1/tasks', { ...task, guarantee: 'exactly-once' })
    expect([status, body.error?.code]).toEqual([409, 'CONFLICT'])
  })
})

describe('problem details', () => {
  const asked = async (accept: string, path = '/v1/tasks?limit=0'): Promise<[string | null, object]> => {
    const { headers, body } = await bed.request('GET', path, undefined, { accept })
    return [headers.get('content-type'), body]
  }

  test.each([
    'application/problem+json',
    'application/json, application/problem+json',
    'text/html,application/problem+json;q=0.5',
  ])('are returned for Accept: %s', async accept => {
    expect(await asked(accept)).toEqual([
      'application/problem+json',
      {
        title: 'Bad Request',
        status: 400,
        detail: 'limit is 0. Expected a whole number from 1 to 1000: tasks per page, 100 by default.',
        code: 'INVALID',
        field: 'limit',
      },
    ])
    expect((await asked(accept, '/v1/status'))[0]).toBe('application/json')
  })

  test.each(['*/*', 'application/*', 'application/json', 'application/problem+json;q=0', ''])(
    'are not returned for Accept: %s',
    async accept => {
      expect(await asked(accept)).toEqual([
        'application/json',
        { error: expect.objectContaining({ code: 'INVALID' }) as object },
      ])
    },
  )
})

test('a run id with an encoded slash is one path segment', async () => {
  const id = encodeURIComponent('task~17@1700000000000/2')
  const { status, body } = await bed.request('GET', `/v1/tasks/${id}`)
  expect([status, body.error?.code]).toEqual([404, 'NOT_FOUND'])
  expect(body.error?.message).toContain('task~17@1700000000000/2')
})

test('a payload cannot pollute prototypes', async () => {
  const { body } = await bed.request(
    'POST',
    '/v1/tasks',
    '{"id":"proto","name":"talk","payload":{"__proto__":{"polluted":1},"constructor":{"prototype":{"polluted":1}}}}',
  )
  expect(body.status).toBe('created')
  await bed.request('GET', '/v1/tasks/proto/result?wait=5s')
  expect(({} as { polluted?: unknown }).polluted).toBeUndefined()
})

test('the server does not replace the global Request class', () => {
  expect(globalThis.Request.name).toBe('Request')
  expect(new Request('http://x/').constructor).toBe(globalThis.Request)
})

describe('misbehaving clients', () => {
  const alive = async (): Promise<void> => expect((await bed.request('GET', '/v1/status')).status).toBe(200)

  const HEAD = 'HTTP/1.1\r\nHost: x\r\n'

  test.each([
    [
      'bytes that are no HTTP',
      '\u0016\u0003\u0001\u0002\u0000\u0001\u0000\u0001\u00fc\u0003\u0003nonsense\r\n\r\n',
      400,
    ],
    ['a header of 20 KB', `GET / ${HEAD}X: ${'y'.repeat(20_000)}\r\n\r\n`, 431],
    ['a header of 2 MB', `GET / ${HEAD}X: ${'y'.repeat(2_000_000)}\r\n\r\n`, 431],
    ['10,000 headers', `GET / ${HEAD}${'A: b\r\n'.repeat(10_000)}\r\n`, 431],
    ['two lengths', `POST /v1/tasks ${HEAD}Content-Length: 5\r\nContent-Length: 6\r\n\r\n{}`, 400],
    ['a path with a NUL', `GET /v1/\u0000 ${HEAD}\r\n`, 400],
    ['no host', 'GET /v1/status HTTP/1.1\r\n\r\n', 400],
    ['a broken host', 'GET /v1/status HTTP/1.1\r\nHost: [[[\r\n\r\n', 400],
    ['an upgrade', `GET /v1/status ${HEAD}Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n`, 401],
    ['a proxy is expected', 'CONNECT example.com:443 HTTP/1.1\r\nHost: example.com\r\n\r\n', 405],
    ['more is expected', `POST /v1/tasks ${HEAD}Expect: a miracle\r\nContent-Length: 2\r\n\r\n{}`, 417],
  ])('%s', async (_, bytes, status) => {
    const [head = '', body = ''] = (await bed.raw(bytes)).split('\r\n\r\n')
    expect(head).toMatch(new RegExp(`^HTTP/1.1 ${status} `))
    expect(head).toMatch(/^content-type: application\/json/im)
    expect(JSON.parse(body)).toMatchObject({ error: { message: expect.stringMatching(/\w+ \w+/) as string } })
    await alive()
  })

  test('the server waits for the rest of a partial request', async () => {
    expect(await bed.raw('GET /v1/status HTTP/1.1\r\nHos', 300)).toBe('')
    await alive()
  })

  test('garbage after a request does not inject a second response', async () => {
    const good = `GET /v1/status ${HEAD}Authorization: Bearer ${bed.token}\r\n\r\n`
    const text = await bed.raw(`${good}nonsense\r\n\r\n`, 500)
    expect(text.match(/HTTP\/1\.1 \d+/g)?.length ?? 0).toBeLessThanOrEqual(1)
    await alive()
  })

  test('an incomplete body affects only its own connection', async () => {
    const head = `POST /v1/tasks HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${bed.token}\r\nContent-Type: application/json\r\nContent-Length: 100\r\n\r\n{"name"`
    expect(await bed.raw(head, 200)).toBe('')
    await alive()
  })

  test('200 concurrent requests succeed', async () => {
    const answers = await Promise.all(
      Array.from({ length: 200 }, (_, i) => bed.request('POST', '/v1/tasks', { name: 'double', payload: i })),
    )
    expect(answers.every(({ status, body }) => status === 200 && body.status === 'created')).toBe(true)
  })

  test('arbitrary JSON as a task returns 200 or 400', async () => {
    const field = fc.constantFrom(
      'id',
      'name',
      'payload',
      'cron',
      'every',
      'at',
      'retry',
      'tags',
      'misfire',
      'dst',
      'key',
      'x',
    )
    const task = fc.dictionary(
      field,
      fc.oneof(fc.jsonValue(), fc.constantFrom('double', '* * * * *', '1h', 5)),
    )
    await fc.assert(
      fc.asyncProperty(fc.oneof(task, fc.array(task, { maxLength: 3 }), fc.jsonValue()), async body => {
        const answer = await bed.request('POST', '/v1/tasks', JSON.stringify(body))
        expect([200, 400], JSON.stringify(answer.body)).toContain(answer.status)
        if (answer.status === 400) expect(answer.body.error?.code).toBe('INVALID')
      }),
      { numRuns: 300 },
    )
    await alive()
  })

  test('an arbitrary path returns JSON and never a server error', async () => {
    const part = fc.oneof(
      fc.constantFrom('v1', 'tasks', 'runs', 'result', '%2F', '%', '..', '@', ''),
      fc.string({ maxLength: 12 }),
    )
    const method = fc.constantFrom('GET', 'DELETE', 'PATCH', 'OPTIONS')
    await fc.assert(
      fc.asyncProperty(
        method,
        fc.array(part, { maxLength: 5 }),
        fc.string({ maxLength: 20 }),
        async (verb, parts, query) => {
          const path = `/${parts.map(each => (each === '%' ? each : encodeURI(each.toWellFormed()))).join('/')}?${encodeURI(query.toWellFormed())}`
          // Skip the dashboard, which paths such as `/x/..` also resolve to.
          if (/^\/*$/.test(new URL(`http://a${path}`).pathname)) return
          const { status, body } = await bed.request(verb, path)
          expect(status, `${verb} ${path} ${JSON.stringify(body)}`).toBeLessThan(500)
          if (status >= 400) expect(typeof body.error?.message).toBe('string')
        },
      ),
      { numRuns: 300 },
    )
    await alive()
  })
})

describe('opening and closing', () => {
  test('listen errors are one line with a remedy', async () => {
    const taken = createServer().listen(0, '127.0.0.1')
    await new Promise(resolve => taken.once('listening', resolve))
    const { port } = taken.address() as { port: number }
    await expect(createNode({ store: 'memory', http: `127.0.0.1:${port}` })).rejects.toMatchObject({
      code: 'LISTEN_FAILED',
      message: `The HTTP API cannot listen on 127.0.0.1:${port}: the port is already in use. Stop the other process, or choose another port (\`carillon up --http 0\` picks a free port).`,
    })
    await new Promise(resolve => taken.close(resolve))
    await expect(createNode({ store: 'memory', http: '192.0.2.1:0' })).rejects.toMatchObject({
      code: 'LISTEN_FAILED',
    })
  })

  test.each([
    '7410',
    'localhost',
    '127.0.0.1:',
    '127.0.0.1:70000',
    '::1:7410',
    '[::1:7410',
    '[x]:1',
    'a b:1',
    '',
  ])('the address %j is rejected as an invalid http option', async http => {
    await expect(createNode({ store: 'memory', http })).rejects.toMatchObject({
      code: 'INVALID',
      field: 'http',
    })
  })

  test('a custom token is accepted unless it is too short', async () => {
    await expect(
      createNode({ store: 'memory', http: { listen: '127.0.0.1:0', token: 'short' } }),
    ).rejects.toMatchObject({
      code: 'INVALID',
      field: 'http.token',
    })
    await using node = await createNode({
      store: 'memory',
      http: { listen: '127.0.0.1:0', token: 'a-secret-of-my-own' },
    })
    expect(node.http?.token).toBe('a-secret-of-my-own')
  })

  test('the server listens on IPv6', async () => {
    const six = await ApiFixture.open({ http: '[::1]:0' })
    expect(six.url).toMatch(/^http:\/\/\[::1\]:\d+$/)
    expect((await six.request('GET', '/v1/status')).status).toBe(200)
    await six.close()
  })

  test('close() answers waiting requests, and ends although connections are kept alive', async () => {
    const own = await ApiFixture.open()
    await own.request('POST', '/v1/tasks', { id: 'h', name: 'hold' })
    // Wait until the request is in flight.
    const arrived = Promise.withResolvers<unknown>()
    subscribe('http.server.request.start', arrived.resolve)
    const waiting = own.request('GET', '/v1/tasks/h/result?wait=60s')
    await arrived.promise
    unsubscribe('http.server.request.start', arrived.resolve)
    await own.request('GET', '/v1/status')
    const closed = own.node.close({ graceMs: 0 })
    const { status, body } = await waiting
    expect([status, body.error?.code]).toEqual([503, 'ABORTED'])
    await closed
    expect(own.node.http).toBeUndefined()
    await expect(fetch(`${own.url}/v1/status`)).rejects.toThrow()
  })
})

test('a trailing newline is trimmed from the token', async () => {
  const token = 'a-token-of-many-characters'
  const node = await createNode({ store: 'memory', http: { listen: '127.0.0.1:0', token: `${token}\n` } })
  try {
    expect(node.http?.token).toBe(token)
    const headers = { authorization: `Bearer ${token}` }
    expect((await fetch(`${node.http?.url}/v1/status`, { headers })).status).toBe(200)
  } finally {
    await node.close()
  }
})
