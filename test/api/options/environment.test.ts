/** The library reads the same security variables as the command line. */

import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { withEnvironment } from '../../../src/api/options/environment.ts'
import { createNode } from '../../../src/index.ts'

const listen = '127.0.0.1:0'
const [NEW_KEY, OLD_KEY] = ['n'.repeat(32), 'o'.repeat(32)]
const ENV = {
  CARILLON_ENCRYPTION_KEYS: `${NEW_KEY},${OLD_KEY}`,
  CARILLON_SECRET: 'the-secret-of-the-mesh',
  CARILLON_TOKEN: 'the-token-of-the-api',
  CARILLON_METRICS_TOKEN: 'the-token-of-the-metrics',
}

afterEach(() => void vi.unstubAllEnvs())

test('each variable is the default of its option', () => {
  expect(withEnvironment({ listen, http: listen, monitor: { listen } }, ENV)).toEqual({
    listen,
    encryption: { keys: [NEW_KEY, OLD_KEY] },
    mesh: { secret: ENV.CARILLON_SECRET },
    http: { listen, token: ENV.CARILLON_TOKEN },
    monitor: { listen, token: ENV.CARILLON_METRICS_TOKEN },
  })
})

test('options and join tokens win, and a variable opens no port', () => {
  const encryption = { keys: [OLD_KEY] }
  for (const options of [
    { encryption },
    { encryption, join: ['crl1.abc'], mesh: {} },
    {
      encryption,
      listen,
      mesh: { secret: 'own' },
      http: { listen, token: 'own' },
      monitor: { listen, token: false as const },
    },
  ])
    expect(withEnvironment(options, ENV)).toEqual(options)
})

test.each([
  ['CARILLON_ENCRYPTION_KEYS', ''],
  ['CARILLON_ENCRYPTION_KEYS', 'hunter2'],
  ['CARILLON_TOKEN', 'hunter2'],
  ['CARILLON_METRICS_TOKEN', 'hunter2'],
])('%s=%s fails the start, and the error names only the variable', async (name, value) => {
  vi.stubEnv(name, value)
  await expect(createNode({ store: 'memory', http: listen, monitor: listen })).rejects.toThrow(
    new RegExp(`^${name}(?!.*hunter2)`),
  )
})

test('a node with a data directory uses the keys and the token of the environment', async () => {
  const dataDir = mkdtempSync(join(tmpdir(), 'carillon-environment-'))
  onTestFinished(() => rmSync(dataDir, { recursive: true }))
  await (await createNode({ dataDir, http: listen, monitor: listen })).close()
  for (const [name, value] of Object.entries(ENV)) vi.stubEnv(name, value)
  const log = vi.fn()
  const node = await createNode({ dataDir, http: listen, monitor: listen, log })
  const token = node.http?.token
  await node.close()
  expect(token).toBe(ENV.CARILLON_TOKEN)
  expect(log).toHaveBeenCalledWith(expect.stringContaining('has replaced its token'))
  expect(readdirSync(dataDir).filter(name => name.endsWith('TOKEN'))).toEqual([])
  vi.unstubAllEnvs()
  await expect(createNode({ dataDir })).rejects.toMatchObject({ code: 'STORE_ENCRYPTED' })
})

test('an access key in CARILLON_TOKEN does not become an admin token', async () => {
  const key = `crk_${'k'.repeat(43)}`
  vi.stubEnv('CARILLON_TOKEN', key)
  const log = vi.fn()
  const node = await createNode({ store: 'memory', http: listen, log })
  onTestFinished(() => node.close())
  const request = new Request(`${node.http?.url}/v1/keys`, { headers: { authorization: `Bearer ${key}` } })
  expect((await fetch(request)).status).toBe(401)
  expect((await node.dashboard()(request)).status).toBe(401)
  expect(log).toHaveBeenCalledWith(expect.stringContaining('holds an access key'))
})
