/** Tests encryption with real databases, `carillon up` and a released version. */

import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import type { CreateNodeOptions } from '../../../src/api/options/options.ts'
import type { Handlers, Node } from '../../../src/api/types.ts'
import { createNode } from '../../../src/index.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'
import { hasRedis, RedisServer } from '../../support/redis-server.ts'

vi.setConfig({ testTimeout: 180_000 })
const ROOT = join(import.meta.dirname, '../../..')
const [A, B] = ['a', 'b'].map(letter => letter.repeat(32)) as [string, string]
const SECRET = 'q7Zk2xWv9Lr4'
const IDS = Array.from({ length: 20 }, (_, i) => `task-${i}`)
const REFUSED = { code: 'STORE_ENCRYPTED' }

async function start(options: CreateNodeOptions<Handlers>, keys?: string[]): Promise<Node<Handlers>> {
  const node = await createNode<Handlers>({ ...options, log: false, encryption: keys && { keys } })
  onTestFinished(() => node.close({ graceMs: 0 }))
  await node.ready()
  return node
}

const fill = (node: Node<Handlers>) =>
  node.schedule(IDS.map(id => ({ id, name: 'mail', after: '1h', payload: SECRET })))

async function expectWhole(node: Node<Handlers>): Promise<void> {
  const payloads = async () => (await Array.fromAsync(node.tasks())).map(({ payload }) => payload)
  await expect.poll(payloads, { timeout: 60_000, interval: 200 }).toEqual(IDS.map(() => SECRET))
}

/** `showsSecret` returns whether the database contains the payload in plaintext. */
async function tryDatabase(store: string, showsSecret: () => boolean): Promise<void> {
  const options = { store, listen: '127.0.0.1:0' }
  const plain = await start(options)
  await fill(plain)
  await plain.close()
  expect(showsSecret()).toBe(true)

  const first = await start(options, [A])
  await expectWhole(first)
  expect(showsSecret()).toBe(false)
  // Each would become a standby.
  await expect(start(options)).rejects.toMatchObject(REFUSED)
  await expect(start(options, [B])).rejects.toMatchObject(REFUSED)
  const second = await start(options, [B, A])
  await first.close()
  // The second node takes over the first node's store.
  await expectWhole(second)
  await second.close()
  expect(showsSecret()).toBe(false)
  await expect(start(options)).rejects.toMatchObject(REFUSED)
  await expectWhole(await start(options, [B, A]))
}

test.skipIf(!hasPostgres)(
  'a mesh in PostgreSQL is encrypted and admits only nodes with its key',
  async () => {
    const server = await PostgresServer.start()
    onTestFinished(() => server.stop())
    const url = server.database()
    const question = `select count(*) from carillon.entries where position('${SECRET}'::bytea in value) > 0`
    await tryDatabase(url, () => Number(server.sql(question, new URL(url).pathname.slice(1))) > 0)
  },
)

test.skipIf(!hasRedis)('a mesh in Redis is encrypted and admits only nodes with its key', async () => {
  const server = await RedisServer.start({ rdbcompression: 'no' })
  onTestFinished(() => server.stop())
  await tryDatabase(server.url, () => {
    server.cli('save')
    return readFileSync(join(server.cli('config', 'get', 'dir').split('\n')[1] ?? '', 'dump.rdb')).includes(
      SECRET,
    )
  })
})

test('`carillon up` takes keys from a file or a variable; doctor leaves the store alone', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-encrypted-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const dataDir = join(folder, 'data')
  const node = await start({ dataDir }, [A])
  await fill(node)
  await node.close()
  const run = (args: string[], env = {}): [number | null, string] => {
    const { status, stdout, stderr } = spawnSync(process.execPath, args, { env, encoding: 'utf8' })
    return [status, stdout + stderr]
  }
  const main = join(ROOT, 'src/cli/main.ts')
  const up = [main, 'up', '--data', dataDir, '--http', 'off', '--for', '1ms']
  const says = (text: string) => expect.stringContaining(text)

  expect(run(up)).toEqual([1, says('no key is configured')])
  expect(run(up, { CARILLON_ENCRYPTION_KEYS: '' })).toEqual([2, says('is empty')])
  expect(run(up, { CARILLON_ENCRYPTION_KEYS: `${B},${A}` })).toEqual([0, says('no longer')])
  writeFileSync(join(folder, 'keys'), `# the key of the store, since the first of May\r\n${B}\r\n# old\r\n`)
  const fromFile = run([...up, '--encryption-keys', join(folder, 'keys')])
  expect(fromFile).toEqual([0, expect.not.stringContaining('no longer')])
  expect(run([main, 'doctor', '--data', dataDir, '--http', '127.0.0.1:0'])[1]).toEqual(says('is encrypted'))

  await expectWhole(await start({ dataDir }, [B]))
})
