import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { AUDITED_CALLS } from '../../src/api/contracts/audit.ts'
import { MeshClient } from '../../src/cli/mesh-client.ts'
import { CarillonError } from '../../src/errors.ts'
import { audited } from '../../src/http/audited.ts'
import { HttpClient } from '../../src/http/client.ts'
import { ROUTES } from '../../src/http/routes.ts'
import { createClient } from '../../src/index.ts'
import { realNode } from '../cli/commands/real-node.ts'
import { ApiFixture } from './api-fixture.ts'

async function open(options: Parameters<typeof ApiFixture.open>[0] = {}) {
  const api = await ApiFixture.open({ log: false, ...options })
  onTestFinished(() => api.close())
  const admin = new HttpClient({ timeoutMs: 60_000, url: api.url, token: api.token })
  const userOf = async (name: string, role: 'worker' | 'operator') =>
    new HttpClient({ timeoutMs: 60_000, url: api.url, token: (await admin.keys.add({ name, role })).key })
  return { api, admin, userOf }
}

test('every route that changes something is an audited operation', () => {
  const changing = ROUTES.filter(
    ({ method, role, isWork }) => method !== 'GET' && role !== 'viewer' && !isWork,
  )
  expect(new Set(changing.map(({ call }) => call.replace(/Each$|Failures$/, '')))).toEqual(
    new Set(AUDITED_CALLS),
  )
})

test('the log has one entry per changed task, and shows each role only its part', async () => {
  const { api, admin, userOf } = await open()
  const ann = await userOf('ann', 'operator')
  for (const payload of [1, 1, 2]) await ann.scheduleEach([{ id: 'a', name: 'double', every: '1d', payload }])
  await ann.scheduleEach([{ id: 'b', name: 'fail', retry: false }])
  await ann.result('b')
  await ann.resume('a')
  await ann.trigger('a')
  await api.request('POST', '/v1/each/pause', ['a', 'unknown'])
  await api.request('POST', '/v1/failures/retry', { payload: 'private' })
  await ann.cancel('a')
  const { entries } = await ann.audit({ since: Date.now() - 3_600_000 })
  expect(
    entries.toReversed().map(({ by, call, task, detail }) => [by, call, task, detail].join(' ').trim()),
  ).toEqual([
    'ann schedule a created',
    'ann schedule a replaced',
    'ann trigger a',
    'token pause a',
    'token retry b with a new payload',
    'ann cancel a',
  ])
  expect((await ann.audit({ task: 'a', by: 'token' })).entries).toMatchObject([{ call: 'pause' }])
  expect((await ann.audit({ call: 'addKey' })).entries).toEqual([])
  expect((await admin.audit({ call: 'addKey' })).entries).toMatchObject([{ id: 'ann', detail: 'operator' }])
  await expect((await userOf('ci', 'worker')).audit()).rejects.toMatchObject({ code: 'FORBIDDEN' })
})

test.each([false, true])(
  'entries survive a restart, and are plaintext only without encryption (%s)',
  async isEncrypted => {
    const dataDir = mkdtempSync(join(tmpdir(), 'carillon-audit-'))
    onTestFinished(() => rmSync(dataDir, { recursive: true }))
    const options = {
      dataDir,
      ...(isEncrypted && { encryption: { keys: ['0123456789abcdefghijklmnopqrstuvwxyz'] } }),
    }
    const { api, userOf } = await open(options)
    await userOf('ann', 'operator')
    await api.close()
    const files = readdirSync(dataDir, { recursive: true, withFileTypes: true }).filter(file => file.isFile())
    expect(files.some(file => readFileSync(join(file.parentPath, file.name)).includes('addKey'))).toBe(
      !isEncrypted,
    )
    expect((await (await open(options)).admin.audit()).entries).toMatchObject([{ call: 'addKey' }])
  },
)

test('an interrupted call is recorded as unconfirmed, and a failed recording is logged', async () => {
  const node = {
    pause: vi.fn().mockRejectedValueOnce(new CarillonError('ABORTED', 'aborted')),
    recordChanges: vi.fn().mockResolvedValueOnce(undefined).mockRejectedValue(new Error('Disk full.')),
    warn: vi.fn(),
  }
  await expect(audited(node, 'ann').pause('a')).rejects.toThrow('aborted')
  expect(node.recordChanges.mock.lastCall).toMatchObject([[{ id: 'a', unconfirmed: true }]])
  await audited(node, 'ann').pause('b')
  expect(node.warn.mock.calls).toEqual([['The audit log may lack this change: pause b by ann. Disk full.']])
})

test('a node and a client write their buffered entries when they close, and a request is recorded once', async () => {
  const dataDir = mkdtempSync(join(tmpdir(), 'carillon-audit-'))
  onTestFinished(() => rmSync(dataDir, { recursive: true }))
  const mesh = { secret: '0123456789abcdefghijklmnopqrstuvwxyz' }
  const options = { dataDir, listen: '127.0.0.1:0', mesh }
  const { api, admin } = await open(options)
  const client = await createClient({ join: [api.node.address as string], mesh })
  await client.schedule({ id: 'a', name: 'double', every: '1d' })
  await client.pause('a')
  await client.close()
  await admin.resume('a')
  await api.node.trigger('a')
  await api.node.cancel('a')
  await api.close()
  const { entries } = await (await open(options)).admin.audit()
  expect(entries.map(({ by, call }) => `${by.split(':')[0]} ${call}`).sort()).toEqual([
    'app cancel',
    'app pause',
    'app schedule',
    'app trigger',
    'token resume',
  ])
})

test('commands with --join are recorded', async () => {
  const mesh = { secret: '0123456789abcdefghijklmnopqrstuvwxyz' }
  const { api } = await open({ listen: '127.0.0.1:0', mesh })
  const client = await MeshClient.join({ join: [api.node.address as string], mesh })
  onTestFinished(() => client.close())
  await client.scheduleTasks([{ id: 'a', name: 'double', every: '1d' }])
  await client.pause('a')
  const by = expect.stringMatching(/^join:/)
  expect((await client.audit()).entries).toMatchObject([
    { by, call: 'pause' },
    { by, call: 'schedule' },
  ])
})

test('carillon audit finds a task by key, escapes text and says when it omits entries', async () => {
  const { node, cli } = await realNode({})
  const { id } = await node.schedule({ name: 'report', key: 'cust-5', after: '1d' })
  await cli('pause', id)
  await (node as unknown as MeshClient).recordChanges([{ by: '\x1b[2J', call: 'thaw', id: null }])
  expect((await cli('audit', 'cust-5', '--since', '1h')).out).toMatch(/^TIME .*\n.* token +pause +key-\w+\n$/)
  const { out, err } = await cli('audit', '-n', '1')
  expect(out).toContain('thaw')
  expect(out).not.toContain('\x1b')
  expect(err).toContain('Older entries exist')
  expect(JSON.parse((await cli('audit', '--action', 'pause', '--json')).out)).toMatchObject({ id })
})
