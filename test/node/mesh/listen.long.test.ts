/** If its port is in use, a node may replace the default port but not a configured one. */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createServer, type Server } from 'node:net'
import { join } from 'node:path'
import type { Worker as Thread } from 'node:worker_threads'
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from 'vitest'
import { createNode } from '../../../src/index.ts'
import { eventually, LoopbackNodes, liveOf, SECRET } from '../../support/loopback-nodes.ts'

const DEFAULT_PORT = 7400
const MAIN = join(import.meta.dirname, '../../../src/cli/main.ts')
const mesh = { secret: SECRET }
let holder: Server
let all: LoopbackNodes

/** Ensures that the default port is in use, by this test or by another process. */
beforeAll(async () => {
  holder = createServer()
  await new Promise<void>(resolve => {
    holder.once('error', () => resolve())
    holder.listen(DEFAULT_PORT, '127.0.0.1', resolve)
  })
})

afterAll(() => void holder.close())

beforeEach(async () => {
  all = await LoopbackNodes.make()
})

afterEach(() => all.close())

function portOf(address: string | undefined): number {
  return Number(address?.split(':').at(-1))
}

test('a node without a configured port falls back to a free port and advertises it', async () => {
  const node = all.add(await createNode({ store: 'memory', listen: '127.0.0.1', mesh, network: 'local' }))
  expect(node.address).toMatch(/^127\.0\.0\.1:\d+$/)
  expect(portOf(node.address)).not.toBe(DEFAULT_PORT)
  const own = (await node.status()).mesh?.stores.map(({ addresses }) => addresses)
  expect(own).toEqual([[node.address]])
  // The node has no data directory, but it still acknowledges tasks.
  expect(await node.schedule({ name: 'work', after: '1h' })).toMatchObject({ copies: 1 })
  const other = await all.start({ name: 'b', to: [node.address as string] })
  await eventually(async () => (await liveOf(other)) === 2, 'two live nodes')
})

test.each([
  ['names its port', { listen: `127.0.0.1:${DEFAULT_PORT}` }],
  ['has told others where it is', { listen: '127.0.0.1', advertise: 'a.example' }],
])('a node that %s fails with LISTEN_FAILED and leaks no thread', async (_, options) => {
  const thread = new Promise<Thread>(resolve => process.once('worker', resolve))
  await expect(createNode({ store: 'memory', ...options, mesh })).rejects.toMatchObject({
    code: 'LISTEN_FAILED',
    message: expect.stringContaining(`127.0.0.1:${DEFAULT_PORT}: EADDRINUSE`),
  })
  const { threadId } = await thread
  if (threadId !== -1) await once(await thread, 'exit')
})

test('a standalone node has no address', async () => {
  const alone = all.add(await createNode({ store: 'memory' }))
  expect(alone.address).toBeUndefined()
})

test('carillon up reports that the default port is in use and picks another', async () => {
  const argv = ['up', '--memory', '--http', 'off', '--listen', '127.0.0.1', '--for', '100ms']
  const child = spawn(process.execPath, [MAIN, ...argv], { env: { ...process.env, NO_COLOR: '1' } })
  let out = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => {
    out += text
  })
  const [code] = await once(child, 'close')
  expect([code, out]).toEqual([
    0,
    expect.stringMatching(
      /^ {2}port 7400 is taken by another process, so this node listens on port (\d+)\. Use --listen HOST:PORT to choose a port$/m,
    ),
  ])
  const [, port] = /listens on port (\d+)/.exec(out) ?? []
  expect(out).toContain(`a node of a mesh, at 127.0.0.1:${port},`)
})
