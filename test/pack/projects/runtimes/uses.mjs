/** Tries each way to use Carillon, and prints one line per use: "ok", or the error code if the use is rejected. */

import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { execSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, statSync } from 'node:fs'
import { createServer } from 'node:http'
import { createClient, createNode, handlerAt } from 'carillon'
import { createHttpClient } from 'carillon/http'
import { createTestMesh } from 'carillon/testing'

const handlers = { echo: run => run.payload }
// The mesh encrypts long messages with a different cipher implementation than short ones.
const LONG = randomBytes(40_000).toString('hex')
const resultOf = async (node, task) => (await node.schedule({ retry: false, ...task })).result()
const echo = async node => assert.equal(await resultOf(node, { name: 'echo', payload: LONG }), LONG)

async function withNode(options, use) {
  const node = await createNode({
    ...(options.dataDir === undefined && { store: 'memory' }),
    handlers,
    ...options,
  })
  try {
    await use(node)
  } finally {
    await node.close()
  }
}

function inWorker(options) {
  const job = handlerAt(new URL('job.mjs', import.meta.url), { concurrency: 1, grace: 50, ...options })
  return withNode({ handlers: { echo: job }, log: false }, async node => {
    await echo(node)
    assert.equal(await resultOf(node, { name: 'echo', payload: 'retain' }), 'retain')
    await assert.rejects(resultOf(node, { name: 'echo', payload: 'exit' }), /exit code 3/)
    await assert.rejects(resultOf(node, { name: 'echo', payload: 'spin', timeout: 200 }), /200|time/i)
    await echo(node)
  })
}

const USES = {
  async dataDir() {
    const options = { dataDir: mkdtempSync('data-'), encryption: { keys: [randomBytes(32).toString('hex')] } }
    await withNode(options, async node => {
      await node.schedule({ id: 'later', name: 'echo', cron: '0 9 1 1 *', tz: 'Europe/Paris' })
      await assert.rejects(createNode(options), { code: 'STORE_LOCKED' })
      // The rejected second start must not have released the first node's lock.
      const locks = execSync(`grep -hs ^lock: /proc/${process.pid}/fdinfo/* || true`, { encoding: 'utf8' })
      assert.match(locks, new RegExp(`:${statSync(`${options.dataDir}/db/LOCK`).ino} `))
    })
    await withNode(options, async node => {
      assert.equal((await node.task('later')).name, 'echo')
      await echo(node)
    })
  },
  context() {
    const storage = new AsyncLocalStorage()
    const handlers = { echo: run => storage.getStore() ?? run.payload }
    return storage.run('leaked', () => withNode({ handlers }, echo))
  },
  steps() {
    const workflow = async run => {
      const value = await run.step('read', () => run.payload.length)
      const branch = async n => {
        await run.sleep(20 * n)
        return run.step(`branch ${n}`, () => n)
      }
      assert.deepEqual(await Promise.all([2, 1].map(branch)), [2, 1])
      return run.payload.slice(0, value)
    }
    return withNode({ handlers: { echo: run => workflow(run) } }, echo)
  },
  commands: () =>
    withNode({ commands: true }, async node => {
      const { stdout, stderr } = await resultOf(node, {
        command: 'echo out; (sleep 0.2; echo err >&2) >&- &',
      })
      assert.deepEqual([stdout, stderr], ['out\n', 'err\n'])
      assert.equal((await resultOf(node, { command: `: ${'€'.repeat(50_000)}; echo long` })).stdout, 'long\n')
    }),
  thread: () => inWorker({ run: 'thread' }),
  async httpHandler() {
    const server = createServer((request, response) =>
      request.pipe(response.setHeader('content-type', 'application/json')),
    )
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const url = new URL(`http://127.0.0.1:${server.address().port}`)
    await withNode({ handlers: { echo: handlerAt(url, { run: 'http' }) } }, echo)
    server.close()
  },
  process: () => inWorker({ run: 'process', memoryMb: 400 }),
  memoryMb: () => inWorker({ run: 'thread', memoryMb: 200 }),
  http: () =>
    withNode({ http: { listen: '127.0.0.1:0' }, monitor: { listen: '127.0.0.1:0' } }, async node => {
      await echo(createHttpClient(node.http))
      const headers = { authorization: `Bearer ${node.monitor.token}` }
      assert.match(await (await fetch(`${node.monitor.url}/metrics`, { headers })).text(), /carillon_/)
    }),
  mesh() {
    const mesh = { secret: randomBytes(32).toString('hex') }
    const member = () => ({ listen: '127.0.0.1:0', mesh, dataDir: mkdtempSync('data-') })
    return withNode(member(), first =>
      withNode({ ...member(), join: [first.address] }, async second => {
        await second.ready()
        await echo(second)
        const client = await createClient({ join: [first.address], mesh })
        await echo(client).finally(() => client.close())
      }),
    )
  },
  async testing() {
    const mesh = await createTestMesh({ handlers })
    await mesh.node.schedule({ name: 'echo', after: '1h' })
    await mesh.advance('2h')
    assert.equal(mesh.ran('echo').length, 1)
    await mesh.close()
  },
}

for (const [name, use] of Object.entries(USES)) {
  try {
    await use()
    console.log(`${name}: ok`)
  } catch (error) {
    if (error.code !== 'UNSUPPORTED') throw error
    console.log(`${name}: ${error.code}`)
  }
}
