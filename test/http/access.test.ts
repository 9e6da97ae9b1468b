import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { ROLES, type Role } from '../../src/api/contracts/access.ts'
import { ROUTES } from '../../src/http/routes.ts'
import type { EngineEvent } from '../../src/model/wire/engine-event.ts'
import { type Answer, ApiFixture } from './api-fixture.ts'

let bed: ApiFixture
const keys = new Map<Role, string>()

beforeAll(async () => {
  bed = await ApiFixture.open()
  for (const role of ROLES) keys.set(role, await add({ name: `the-${role}`, role }))
})
afterAll(() => bed.close())

async function add(options: object): Promise<string> {
  return (await bed.request('POST', '/v1/keys', options)).body.key as string
}

const as = (key: string, method: string, path: string, body?: unknown): Promise<Answer> =>
  bed.request(method, path, body, { authorization: `Bearer ${key}` })

describe('access keys', () => {
  test.each(ROUTES)('$method $path rejects roles below $role', async ({ method, path, role, body }) => {
    for (const each of ROLES) {
      // The event stream would never end.
      if (path === '/v1/events') continue
      const url = path.replace(/\{\w+\}/, 'nobody')
      // Send an invalid body so that authorized requests change nothing.
      const { status, body: answer } = await as(keys.get(each) ?? '', method, url, body && 'nonsense')
      const isBelow = role !== 'anyone' && ROLES.indexOf(each) < ROLES.indexOf(role)
      expect([each, status === 403, answer.error?.code === 'FORBIDDEN']).toEqual([each, isBelow, isBelow])
    }
  })

  test.each([{ paused: true }, { paused: false }, { occurrences: 0 }, { record: '' }])(
    'a worker cannot import a task with %j, and nothing else in the request is scheduled',
    async state => {
      const task = { id: 'imported', name: 'double', every: '1h' }
      for (const body of [{ ...task, ...state }, [task, { ...task, ...state }]])
        expect((await as(keys.get('worker') ?? '', 'POST', '/v1/tasks', body)).status).toBe(403)
      expect(await bed.node.task('imported')).toBeNull()
    },
  )

  test('a worker cannot resume a task by replacing it', async () => {
    const task = { id: 'paused', name: 'double', every: '1h' }
    await as(keys.get('operator') ?? '', 'POST', '/v1/tasks', { ...task, paused: true })
    for (const body of [
      { ...task, every: '2h' },
      { id: 'paused', name: 'double', after: '1h' },
    ]) {
      await as(keys.get('worker') ?? '', 'POST', '/v1/tasks', body)
      expect((await bed.node.task('paused'))?.state).toBe('paused')
    }
  })

  test('are identified by /v1/caller', async () => {
    for (const role of ROLES)
      expect((await as(keys.get(role) ?? '', 'GET', '/v1/caller')).body).toEqual({
        name: `the-${role}`,
        role,
      })
    expect((await bed.request('GET', '/v1/caller')).body).toEqual({ name: 'token', role: 'admin' })
  })

  test('are listed without their secret and rejected once revoked', async () => {
    const key = await add({ name: 'short', role: 'viewer', ttl: '90d' })
    expect(key).toMatch(/^crk_[\w-]{43}$/)
    const list = await bed.request('GET', '/v1/keys')
    expect(JSON.stringify(list.body)).not.toContain(key.slice(4))
    expect(list.body.keys).toContainEqual({
      name: 'short',
      role: 'viewer',
      createdAt: expect.any(Number) as number,
      endsAt: expect.any(Number) as number,
    })
    expect((await as(key, 'GET', '/v1/status')).status).toBe(200)
    expect((await bed.request('DELETE', '/v1/keys/short')).body).toEqual({ name: 'short', revoked: true })
    expect((await as(key, 'GET', '/v1/status')).status).toBe(401)
    expect((await bed.request('DELETE', '/v1/keys/short')).body).toEqual({ name: 'short', revoked: false })
  })

  test('revoking a key closes its event stream', async () => {
    const key = await add({ name: 'watcher', role: 'viewer' })
    const { status, body } = await fetch(`${bed.url}/v1/events`, {
      headers: { authorization: `Bearer ${key}` },
    })
    expect(status).toBe(200)
    await bed.request('DELETE', '/v1/keys/watcher')
    for await (const _ of body as unknown as AsyncIterable<Uint8Array>);
  })

  test('expire after their ttl', async () => {
    const key = await add({ name: 'brief', role: 'viewer', ttl: '4s' })
    expect((await as(key, 'GET', '/v1/status')).status).toBe(200)
    await expect.poll(async () => (await as(key, 'GET', '/v1/status')).status).toBe(401)
  })

  test.each([
    [{ name: 'the-viewer', role: 'admin' }, 'CONFLICT', undefined],
    [{ name: 'token', role: 'admin' }, 'INVALID', 'name'],
    [{ name: 'a b', role: 'admin' }, 'INVALID', 'name'],
    [{ name: 'x', role: 'root' }, 'INVALID', 'role'],
    [{ name: 'x' }, 'INVALID', undefined],
    [{ name: 'x', role: 'viewer', ttl: 'soon' }, 'INVALID', 'ttl'],
  ])('%j is rejected', async (options, code, field) => {
    const { error } = (await bed.request('POST', '/v1/keys', options)).body
    expect(error?.code).toBe(code)
    if (field !== undefined) expect(error?.field).toBe(field)
  })

  test('are named in audit events', async () => {
    const told: EngineEvent[] = []
    const listener = (event: EngineEvent): void => void told.push(event)
    bed.node.on('changed', listener)
    const key = keys.get('operator') ?? ''
    await as(key, 'POST', '/v1/tasks', { id: 'seen', name: 'double', every: '1h' })
    await as(key, 'POST', '/v1/tasks', [{ name: 'double', every: '1h' }])
    await as(key, 'GET', '/v1/tasks/seen')
    await as(key, 'POST', '/v1/tasks/nobody/pause')
    await as(key, 'POST', '/v1/token')
    await bed.request('DELETE', '/v1/tasks/seen')
    bed.node.off('changed', listener)
    expect(told).toEqual([
      { type: 'changed', by: 'the-operator', call: 'schedule', id: 'seen' },
      { type: 'changed', by: 'the-operator', call: 'schedule', id: null },
      { type: 'changed', by: 'token', call: 'cancel', id: 'seen' },
    ])
  })
})
