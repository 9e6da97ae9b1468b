/** End-to-end tests of nodes that store their data in a real etcd. */

import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { inspect } from 'node:util'
import { describe, expect, onTestFinished, test } from 'vitest'
import { connect } from '../../../../../src/adapters/stores/databases/etcd/driver.ts'
import { databaseStore } from '../../../../../src/adapters/stores/databases/kinds.ts'
import { createNode } from '../../../../../src/api/create-node.ts'
import type { Node } from '../../../../../src/api/types.ts'
import type { StoreOp } from '../../../../../src/ports/store.ts'
import { type EtcdOptions, EtcdServer, hasEtcd } from '../../../../support/etcd-server.ts'
import { freePort } from '../../../../support/free-port.ts'
import { eventually } from '../../../../support/loopback-nodes.ts'
import { NodeProcess } from '../../../../support/node-process.ts'
import { TcpProxy } from '../../../../support/tcp-proxy.ts'

const SYNC = { sync: true }

async function started(options?: EtcdOptions): Promise<EtcdServer> {
  const server = await EtcdServer.start(options)
  onTestFinished(() => server.stop())
  return server
}

async function nodeOver(store: string, options: object = {}): Promise<Node> {
  const node = await createNode({ store, log: false, ...options })
  onTestFinished(() => node.close())
  return node
}

/** Schedules a task and returns 'taken' or the error code. */
function scheduled(node: Node, id: string, payload?: string): Promise<string> {
  return node.schedule({ id, name: 'work', after: '1h', payload }).then(
    () => 'taken',
    ({ code }) => code,
  )
}

async function idsIn(node: Node): Promise<string[]> {
  const ids: string[] = []
  for await (const { id } of node.tasks()) ids.push(id)
  return ids.sort()
}

async function expectRefused(store: string, words: string): Promise<void> {
  const error = await createNode({ store, log: false }).then(
    node => node.close(),
    (error: Error) => error,
  )
  expect(error?.message).toContain(words)
  expect(inspect(error, { depth: 9 })).not.toContain('hidden')
}

function put(key: string, value: string | Uint8Array): StoreOp {
  return { type: 'put', key: Buffer.from(key), value: Buffer.from(value) }
}

function base64(text: string): string {
  return Buffer.from(text).toString('base64')
}

/** Switches authentication on: `ann`, whose password is `hidden/1`, may use the keys below /ann/. */
async function addUsers({ first }: EtcdServer): Promise<void> {
  const perm = { permType: 'READWRITE', key: base64('/ann/'), range_end: base64('/ann0') }
  for (const name of ['root', 'ann']) {
    await first.ask('auth/user/add', { name, password: 'hidden/1' })
    await first.ask('auth/role/add', { name })
    await first.ask('auth/user/grant', { user: name, role: name })
  }
  await first.ask('auth/role/grant', { name: 'ann', perm })
  await first.ask('auth/enable')
}

test('the connection error names the etcd hosts but not the password', async () => {
  const hosts = `127.0.0.1:${await freePort()},127.0.0.1:${await freePort()}`
  await expectRefused(
    `etcd://ann:hidden@${hosts}/a`,
    `Storage error at etcd://ann@${hosts}/a: connect ECONNREFUSED`,
  )
})

describe.runIf(hasEtcd)('over etcd', () => {
  test('a batch above the request limit survives a restart and stays within the key prefix', async () => {
    const server = await started()
    const store = server.database()
    const first = await nodeOver(store)
    const payloads = Array.from({ length: 3000 }, (_, i) =>
      randomBytes(i < 8 ? 150_000 : 300).toString('base64'),
    )
    await first.schedule(payloads.map(payload => ({ name: 'work', payload })))
    await first.close()
    expect(await idsIn(await nodeOver(`${store}/1`))).toEqual([])
    const seen = new Set<unknown>()
    await nodeOver(store, {
      handlers: { work: ({ payload }: { payload: unknown }) => void seen.add(payload) },
    })
    await eventually(() => seen.size >= payloads.length, 'all have run')
    expect(payloads.filter(payload => !seen.has(payload))).toEqual([])
    const count = async (key: string, end: string): Promise<string | undefined> => {
      const range = { key: base64(key), range_end: base64(end), count_only: true }
      return (await server.first.ask<{ count?: string }>('kv/range', range)).count
    }
    expect([await count('\0', '/test-1/'), await count('/test-10', '\0')]).toEqual([undefined, undefined])
  })

  test('the largest batch fits a request under the longest prefix', async () => {
    const server = await started()
    const driver = await connect(`etcd://127.0.0.1:${server.port}/${'p'.repeat(98)}`)
    onTestFinished(() => driver.close())
    const { parts, bytes } = driver.limits
    const value = randomBytes(bytes / parts - 4)
    const keys = Array.from({ length: parts }, (_, i) => Buffer.from(String(i).padStart(4)))
    const puts = keys.map(key => ({ type: 'put', area: 'pieces', key, value }) as const)
    const next = { version: '1', body: new Uint8Array(0) }
    expect(await driver.swap({ kind: 'head', id: 1000 }, undefined, next, puts)).toBe(true)
    expect((await driver.get(1000, 'pieces', keys)).filter(each => each && value.equals(each))).toHaveLength(
      parts,
    )
  })

  test('a write that is in flight when its lease expires has no effect', async () => {
    const server = await started()
    const url = server.database()
    const proxy = await TcpProxy.to(server.port)
    onTestFinished(() => proxy.stop())
    const earlier = await databaseStore(url.replace(`:${server.port}`, `:${proxy.port}`))
    const later = await databaseStore(url, { waitMs: 60_000 })
    onTestFinished(async () => void (await Promise.all([earlier.close(), later.close()])))
    await earlier.open()
    await earlier.write([put('a', 'first')], SYNC)
    const release = proxy.hold()
    const late = earlier.write([put('a', 'late'), put('b', 'late')], SYNC).catch(({ code }) => code)
    await later.open()
    await later.write([put('a', 'second')], SYNC)
    release()
    expect(await late).toMatch(/^STORE_(?:UNREACHABLE|LOCKED)$/)
    await expect.poll(() => earlier.reopen().catch(({ code }) => code)).toBe('STORE_LOCKED')
    const values = await later.getMany([Buffer.from('a'), Buffer.from('b')])
    expect(values.map(value => value && Buffer.from(value).toString())).toEqual(['second', undefined])
  })

  test('a node fails over from a dead or frozen etcd member and waits while quorum is lost', async () => {
    const server = await started({ members: 3 })
    const leader = await server.leader()
    const [second = leader, third = leader] = server.members.filter(member => member !== leader)
    const node = await nodeOver(server.database([leader, second, third]))
    await expect.poll(() => scheduled(node, 'a')).toBe('taken')
    await leader.crash()
    await expect.poll(() => scheduled(node, 'b')).toBe('taken')
    await leader.up()
    second.signal('SIGSTOP')
    await expect.poll(() => scheduled(node, 'c')).toBe('taken')
    await Promise.all([second.crash(), third.crash()])
    expect(await scheduled(node, 'd')).toBe('STORE_UNREACHABLE')
    await server.up()
    await expect.poll(() => scheduled(node, 'd')).toBe('taken')
    await node.close()
    // The first member in the URL is down.
    await third.crash()
    const url = server.database([third, second]).replace(/\d$/, '1')
    await server.leader()
    expect(await idsIn(await nodeOver(url))).toEqual(['a', 'b', 'c', 'd'])
  })

  test.for([
    ['127.0.0.1:0', 2],
    ['database', 1],
  ] as const)(
    'nodes that listen at %s form a mesh and take over from a dead node (schedulers: %i)',
    async ([listen, schedulers]) => {
      const store = (await started()).database()
      const other = new NodeProcess({ store, listen, mesh: { schedulers } })
      onTestFinished(() => other.kill())
      await eventually(() => other.said.live === 1, 'the other node is a scheduler')
      const node = await nodeOver(store, { listen, mesh: { schedulers } })
      await eventually(() => other.said.live === 2, 'they are one mesh')
      const ids = Array.from({ length: 100 }, (_, i) => `task-${i}`)
      for (const id of ids) await expect.poll(() => scheduled(node, id)).toBe('taken')
      other.kill()
      await expect.poll(() => idsIn(node).catch(() => [])).toEqual(ids.sort())
      await expect.poll(() => scheduled(node, 'after')).toBe('taken')
    },
  )

  test('a burst of large tasks waits for compaction, and raises no alarm', async () => {
    const server = await started({ flags: { 'quota-backend-bytes': 32 * 2 ** 20 } })
    const { first } = server
    const node = await nodeOver(server.database())
    const acknowledged = new Set<string>()
    const burst = async (): Promise<void> => {
      for (;;) {
        const payload = randomBytes(40_000).toString('base64')
        acknowledged.add((await node.schedule({ name: 'echo', payload })).id)
      }
    }
    const bursts = await Promise.allSettled(Array.from({ length: 16 }, burst))
    expect(bursts).toMatchObject(bursts.map(() => ({ reason: { code: 'STORE_FULL' } })))
    expect(acknowledged.size).toBeGreaterThan(50)

    const finished = new Set<string>()
    node.handle('echo', run => {
      finished.add(run.taskId)
      return run.payload
    })
    // The results alone would exceed the quota.
    await expect.poll(async () => (await node.status()).refusal).toContain('until storage recovers')
    const afterCompaction = async (): Promise<string | number> => {
      const { header } = await first.ask<{ header: { revision: string } }>('maintenance/status')
      await first.ask('kv/compaction', { revision: header.revision, physical: true }).catch(() => undefined)
      return acknowledged.difference(finished).size || scheduled(node, 'later')
    }
    await expect.poll(afterCompaction, { interval: 1000, timeout: 120_000 }).toBe('taken')
    expect(await first.ask('maintenance/alarm')).not.toHaveProperty('alarms')
  })

  test('a node rejects work near the quota and recovers when space is freed', async () => {
    const quota = 24 * 2 ** 20
    const server = await started({ flags: { 'quota-backend-bytes': quota } })
    const store = server.database()
    const node = await nodeOver(store)
    await expect.poll(() => scheduled(node, 'a')).toBe('taken')
    const { first } = server
    const other = { key: base64('/other'), value: randomBytes(2 ** 19).toString('base64') }
    for (let i = 0; i < 30; i++) await first.ask('kv/put', other)
    await expect.poll(async () => (await node.status()).ready).toBe(false)
    expect(await scheduled(node, 'b')).toBe('STORE_FULL')
    // Another user of the cluster fills the rest, with the history of one key.
    await expect(async () => {
      for (;;) await first.ask('kv/put', other)
    }).rejects.toThrow('space exceeded')
    const cancelled = node.cancel('a').catch(() => undefined)
    await expect.poll(async () => (await node.status()).refusal).toMatch(/space exceeded|no space left/)
    await expectRefused(server.database(), 'run etcdctl compact, defrag and alarm disarm')

    const { header } = await first.ask<{ header: { revision: string } }>('maintenance/status')
    await first.ask('kv/compaction', { revision: header.revision, physical: true })
    await first.ask('maintenance/defragment')
    const { alarms } = await first.ask<{ alarms: object[] }>('maintenance/alarm')
    await first.ask('maintenance/alarm', { ...alarms[0], action: 'DEACTIVATE' })
    await expect.poll(() => scheduled(node, 'c')).toBe('taken')
    await cancelled
    await node.close()
    expect(await idsIn(await nodeOver(store))).toEqual(['c'])
  })

  test("password authentication survives a server restart and is limited to the user's prefix", async () => {
    const server = await started({ flags: { 'bcrypt-cost': 4 } })
    const at = `127.0.0.1:${server.port}`
    const node = await nodeOver(`etcd://ann:hidden%2F1@${at}/ann`)
    await addUsers(server)
    await expect.poll(() => scheduled(node, 'a')).toBe('taken')
    await server.crash()
    await server.up()
    await expect.poll(() => scheduled(node, 'b')).toBe('taken')
    await expect.poll(async () => (await node.status()).freeBytes ?? 0).toBeGreaterThan(2 ** 30)
    await expectRefused(`etcd://ann:hidden@${at}/ann`, 'Check the user and the password')
    await expectRefused(`etcd://${at}/ann`, 'Add a user and a password')
    await expectRefused(
      `etcd://ann:hidden%2F1@${at}/bob`,
      'Grant the etcd user readwrite on the prefix /bob/',
    )
  })

  test('a client certificate authenticates the user, and TLS errors are explained', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'carillon-tls-'))
    onTestFinished(() => rmSync(directory, { recursive: true }))
    const file = (name: string): string => join(directory, name)
    const signed = ['-CA', file('ca.pem'), '-CAkey', file('ca.key'), '-addext', 'subjectAltName=IP:127.0.0.1']
    for (const name of ['ca', 'server', 'ann'])
      execFileSync(
        'openssl',
        [
          ...[
            'req',
            '-x509',
            '-newkey',
            'ec',
            '-pkeyopt',
            'ec_paramgen_curve:P-256',
            '-nodes',
            '-subj',
            `/CN=${name}`,
          ],
          ...['-keyout', file(`${name}.key`), '-out', file(`${name}.pem`), ...(name === 'ca' ? [] : signed)],
        ],
        { stdio: 'ignore' },
      )
    const flags = { 'cert-file': file('server.pem'), 'key-file': file('server.key'), 'bcrypt-cost': 4 }
    const server = await started({
      flags: { ...flags, 'trusted-ca-file': file('ca.pem'), 'client-cert-auth': 'true' },
    })
    await addUsers(server)
    const url = `etcds://127.0.0.1:${server.tlsPort}/ann`
    const [ca, cert] = [`cacert=${file('ca.pem')}`, `cert=${file('ann.pem')}`]
    const own = `${cert}&key=${file('ann.key')}`
    const node = await nodeOver(`${url}?${ca}&${own}`)
    await expect.poll(() => scheduled(node, 'a', 'x'.repeat(200_000))).toBe('taken')
    await expect.poll(async () => (await node.status()).freeBytes ?? 0).toBeGreaterThan(2 ** 30)
    await expectRefused(`${url}?${own}`, 'Set the cacert parameter to the CA certificate')
    await expectRefused(`${url}?${ca}`, 'cert and key')
    await expectRefused(
      `${url}?${ca}&${cert}&key=${file('ca.key')}`,
      'Check the files in the cert and key parameters',
    )
    await expectRefused(
      `${url.replace('127.0.0.1', 'localhost')}?${ca}&${own}`,
      'a host name that is listed in the server certificate',
    )
    await expectRefused(url.replace('etcds', 'etcd'), 'If the server uses TLS, start the URL with etcds://')
    await expectRefused(
      `etcds://127.0.0.1:${server.port}`,
      'If the server does not use TLS, start the URL with etcd://',
    )
  })
})
