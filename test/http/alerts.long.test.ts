import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text as textOf } from 'node:stream/consumers'
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest'
import { ApiFixture } from './api-fixture.ts'

let bed: ApiFixture

beforeEach(async () => {
  bed = await ApiFixture.open()
})

afterEach(() => bed.close())

async function webhook(): Promise<{ url: string; got: object[] }> {
  const got: object[] = []
  const server = createServer(async (request, response) => {
    got.push(JSON.parse(await textOf(request)) as object)
    response.end()
  })
  await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve))
  onTestFinished(() => void server.close())
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/T0/secret`, got }
}

test('an alert is set, listed without its secret, tested and removed', async () => {
  const { url, got } = await webhook()
  const set = await bed.request('POST', '/v1/alerts/ops', { url, on: ['failed'], again: '10m' })
  expect(set).toMatchObject({ status: 200, body: { name: 'ops', on: ['failed'], againMs: 600_000 } })
  const listed = await bed.request('GET', '/v1/alerts')
  expect(listed.body).toMatchObject({ alerts: [{ name: 'ops', lateMs: 60_000 }] })
  expect(JSON.stringify(listed.body)).not.toContain('secret')
  expect((await bed.request('POST', '/v1/alerts/ops/test')).body).toEqual({ name: 'ops', sent: true })
  expect(got).toMatchObject([{ kind: 'test', alert: 'ops' }])
  expect((await bed.request('DELETE', '/v1/alerts/ops')).body).toEqual({ name: 'ops', removed: true })
  expect((await bed.request('DELETE', '/v1/alerts/ops')).body).toEqual({ name: 'ops', removed: false })
  expect((await bed.request('POST', '/v1/alerts/ops/test')).status).toBe(404)
})

test('testing an alert that cannot be delivered rejects with ALERT_FAILED', async () => {
  // The node allows no commands.
  await bed.node.alerts.set('ops', { command: 'true' })
  await expect(bed.node.alerts.test('ops')).rejects.toMatchObject({ code: 'ALERT_FAILED' })
})

test.each([
  [{}, 'url'],
  [{ url: 'ftp://127.0.0.1/x' }, 'url'],
  [{ url: 'http://127.0.0.1/x', command: 'true' }, 'url'],
  [{ command: 'true', on: [] }, 'on'],
  [{ command: 'true', on: ['nothing'] }, 'on[0]'],
  [{ command: 'true', again: '1s' }, 'again'],
  [{ command: 'true', late: 'soon' }, 'late'],
  [{ command: 'true', channel: 'x' }, 'channel'],
])('rejects %j and names the field %s', async (body, field) => {
  expect(await bed.request('POST', '/v1/alerts/ops', body)).toMatchObject({
    status: 400,
    body: { error: { code: 'INVALID', field } },
  })
})
