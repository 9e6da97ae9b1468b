import { connect } from 'node:net'
import { expect, test } from 'vitest'
import { type MonitorHost, startMonitor } from '../../../src/adapters/monitoring/monitor.ts'

const TOKEN = 'a-token-of-sixteen'

async function started(host: Partial<MonitorHost> = {}, token: string | undefined = TOKEN): Promise<string> {
  const whole: MonitorHost = {
    missing: () => undefined,
    metrics: async () => ({ type: 'text/plain', text: 'runs 1\n' }),
    ...host,
  }
  return startMonitor(whole, { host: '127.0.0.1', port: 0, token })
}

const asOwner = { headers: { authorization: `Bearer ${TOKEN}` } }

test('health needs no token, and metrics do', async () => {
  const url = await started()
  const answers = await Promise.all(['/healthz', '/readyz', '/metrics'].map(path => fetch(url + path)))
  expect(answers.map(({ status }) => status)).toEqual([200, 200, 401])
  const wrong = await fetch(`${url}/metrics`, { headers: { authorization: 'Bearer another-token' } })
  expect(wrong.status).toBe(401)
  expect(await wrong.text()).toContain('The token is invalid')
  const right = await fetch(`${url}/metrics`, asOwner)
  expect([right.status, await right.text()]).toEqual([200, 'runs 1\n'])
})

test('metrics are public if no token is configured', async () => {
  const url = await startMonitor(
    { missing: () => undefined, metrics: async () => ({ type: 'text/plain', text: 'runs 1\n' }) },
    { host: '127.0.0.1', port: 0, token: undefined },
  )
  expect((await fetch(`${url}/metrics`)).status).toBe(200)
})

test('a node that is not ready is still healthy, and reveals the reason only with a token', async () => {
  const url = await started({ missing: () => 'node 10.0.0.7 is away' })
  expect((await fetch(`${url}/healthz`)).status).toBe(200)
  const probe = await fetch(`${url}/readyz`)
  expect([probe.status, await probe.text()]).toEqual([503, 'not ready\n'])
  expect(await (await fetch(`${url}/readyz`, asOwner)).text()).toContain('10.0.0.7')
})

test('unknown paths and methods are rejected, and HEAD returns no body', async () => {
  const url = await started()
  expect((await fetch(`${url}/v1/tasks`)).status).toBe(404)
  expect((await fetch(`${url}/healthz`, { method: 'POST', body: 'x' })).status).toBe(405)
  const head = await fetch(`${url}/healthz`, { method: 'HEAD' })
  expect([head.status, await head.text()]).toEqual([200, ''])
})

test('a metrics error returns 500 and the server keeps running', async () => {
  const url = await started({ metrics: () => Promise.reject(new Error('broken')) })
  expect((await fetch(`${url}/metrics`, asOwner)).status).toBe(500)
  expect((await fetch(`${url}/healthz`)).status).toBe(200)
})

test('the server survives non-HTTP input', async () => {
  const url = await started()
  const socket = connect(Number(new URL(url).port), '127.0.0.1')
  socket.on('error', () => undefined)
  await new Promise<void>(resolve => {
    socket.once('close', () => resolve())
    socket.end('\u0000\u0001 nonsense\r\n\r\n')
    socket.resume()
  })
  expect((await fetch(`${url}/healthz`)).status).toBe(200)
})

test('a port conflict fails with LISTEN_FAILED and a remedy', async () => {
  const url = await started()
  const port = Number(new URL(url).port)
  const again = startMonitor(
    { missing: () => undefined, metrics: async () => ({ type: '', text: '' }) },
    { host: '127.0.0.1', port, token: undefined },
  )
  await expect(again).rejects.toMatchObject({
    code: 'LISTEN_FAILED',
    message: expect.stringContaining('choose another port'),
  })
})
