import { Validator } from '@seriousme/openapi-schema-validator'
import fc from 'fast-check'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { ROUTES } from '../../src/http/routes.ts'
import { compile } from '../../src/lib/json-schema.ts'
import { ApiFixture } from './api-fixture.ts'
import { type Description, type DrawnRequest, requestsOf, resolved } from './random-requests.ts'

let bed: ApiFixture
let api: Description

beforeAll(async () => {
  bed = await ApiFixture.open()
  // Without a token, as tools fetch it.
  api = (await (await fetch(`${bed.url}/v1/openapi.json`)).json()) as Description
})
afterAll(() => bed.close())

test('a public validator accepts the description', async () => {
  const { valid, errors } = await new Validator().validate({ ...api })
  expect(errors).toBeUndefined()
  expect(valid).toBe(true)
})

test('the OpenAPI description lists exactly the routes', () => {
  const described = Object.entries(api.paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, { operationId, parameters = [], requestBody }]) => ({
      route: `${method.toUpperCase()} ${path} ${operationId}`,
      query: parameters.filter(each => each.in === 'query').map(each => each.name),
      hasBody: requestBody !== undefined,
    })),
  )
  const routes = ROUTES.map(({ method, path, call, query, body }) => ({
    route: `${method} ${path} ${call}`,
    query: Object.keys((query as unknown as { properties: object }).properties),
    hasBody: body !== undefined,
  }))
  const sorted = (list: typeof routes) => list.toSorted((a, b) => (a.route < b.route ? -1 : 1))
  expect(sorted(described)).toEqual(sorted(routes))
  expect(new Set(ROUTES.map(({ call }) => call)).size).toBe(ROUTES.length)
})

/** Methods of a node that have no route, each with the reason. */
const LOCAL: Readonly<Record<string, string>> = {
  handle: 'handlers are code of a process',
  use: 'middleware is code of a process',
  withLimit: 'the limited function is code of a process',
  on: 'listeners are code of a process',
  off: 'as on',
  close: 'a node is closed by its process; drain makes it leave',
  closed: 'as close',
  dashboard: 'it is the routes, for the server of an app',
  closeDashboard: 'as dashboard',
}

test('every node method has a route or a documented exemption', () => {
  const calls = new Set(ROUTES.map(({ call }) => call))
  const methods: string[] = []
  for (
    let each = Object.getPrototypeOf(bed.node);
    each !== Object.prototype;
    each = Object.getPrototypeOf(each)
  )
    methods.push(...Object.getOwnPropertyNames(each))
  const inner = new Set([
    'constructor',
    'bufferEventsUntil',
    'logWarningsTo',
    'serve',
    'changed',
    'recordChanges',
    'startAuditing',
    'warn',
    'closeExtensions',
    'announceListeners',
    'onRecurringWithoutId',
    'crontabHosts',
  ])
  const ofRoutes = new Set([
    'scheduleEach',
    'taskPage',
    'historyPage',
    'runsPerMinute',
    'end',
    'missing',
    'waitsFor',
    'redrive',
  ])
  const places = new Set(['http', 'slot', 'address'])
  const missing = methods.filter(
    name => ![inner, ofRoutes, places, calls].some(known => known.has(name)) && !Object.hasOwn(LOCAL, name),
  )
  expect(missing).toEqual([])
})

test('responses to generated requests match the OpenAPI description', async () => {
  const ids = ['known', 'known@1700000000000']
  // Exclude the endless event stream, and alerts, which would be sent to random addresses.
  const isDrawn = ([path]: [string, unknown]): boolean => !/^\/v1\/(?:events|alerts)/.test(path)
  const paths = Object.fromEntries(Object.entries(api.paths).filter(isDrawn))
  const requests = requestsOf(
    { ...api, paths },
    {
      id: ids,
      name: ['double', 'fail', 'talk'],
      cron: ['0 9 * * *', '@daily'],
      every: ['1h', '500ms'],
      after: ['10m'],
      tz: ['Europe/Paris'],
      wait: ['1ms', '0'],
      at: ['2030-01-31T09:00:00Z'],
      since: ['24h', '2025-01-31T09:00:00Z'],
      until: ['1ms'],
    },
  )
  const seen = new Set<string>()
  const check = async (request: DrawnRequest): Promise<void> => {
    const { operation, method, path, body, headers } = request
    const answer = await bed.request(method, path, body, headers)
    const what = `${method} ${path} ${JSON.stringify(body)} -> ${answer.status} ${JSON.stringify(answer.body)}`
    expect(answer.status, what).toBeLessThan(500)
    const schema = operation.responses[answer.status]?.content?.['application/json']?.schema
    if (answer.status < 400) {
      expect(schema, what).toBeDefined()
      seen.add(operation.operationId)
    }
    const shape = schema ?? { $ref: '#/components/schemas/Error' }
    expect(compile(resolved(api, shape) as never).complaints(answer.body), what).toEqual([])
  }
  await fc.assert(
    fc.asyncProperty(fc.array(requests, { minLength: 1, maxLength: 8 }), async many => {
      // Recreate the task, because some requests cancel it.
      await bed.node.schedule({ id: 'known', name: 'double', every: '1h' })
      await Promise.all(many.map(check))
    }),
    { numRuns: 300, seed: 9 },
  )
  // The set of routes that get a valid random request changes with each new route, so this route gets its own requests.
  const schedules = requests.filter(({ operation }) => operation.operationId === 'schedule')
  for (let seed = 0; seed < 500 && !seen.has('schedule'); seed++)
    await Promise.all(fc.sample(schedules, { numRuns: 1, seed }).map(check))
  expect(seen).toContain('schedule')
  expect(seen.size).toBeGreaterThan(ROUTES.length / 2)
  expect((await bed.request('GET', '/v1/status')).status).toBe(200)
})
