/** Tests middleware, meta and async context isolation with real threads, processes and connections. */

import { AsyncLocalStorage } from 'node:async_hooks'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { setTimeout } from 'node:timers/promises'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'
import { createClient, createNode, type Meta, type Node, type Run } from '../../../src/index.ts'
import { enqueue, relayOutbox } from '../../../src/integrations/outbox/index.ts'
import { ROOT } from '../../architecture/source.ts'
import { SECRET } from '../../support/loopback-nodes.ts'

const execute = promisify(execFile)

test.each([[[]], [['--no-async-context-frame']]])(
  'a package that was loaded inside a request leaks no context (flags: %j)',
  async flags => {
    const program = `
      const context = new (require('node:async_hooks').AsyncLocalStorage)()
      const seen = []
      const look = () => { seen.push(context.getStore() ?? 'nobody'); context.enterWith('bob') }
      context.run('ann', async () => {
        const { createNode } = require('./src/index.ts')
        const slow = run => new Promise(done => { run.signal.onabort = () => done(look()) })
        const node = await createNode({ store: 'memory', log: false, handlers: { look, slow } })
        const tasks = await node.schedule([{ name: 'look' }, { name: 'look' }, { name: 'slow', timeout: 1, retry: 1 }])
        await Promise.allSettled(tasks.map(task => task.result()))
        await node.close()
        console.log(seen.join())
      })`
    const { stdout } = await execute(process.execPath, [...flags, '-e', program], { cwd: ROOT })
    expect(stdout.trim()).toBe('nobody,nobody,nobody')
  },
)

test("a client's handler gets the tenant, the meta and the client's middleware", async () => {
  await using node = await createNode({
    store: 'memory',
    listen: '127.0.0.1:0',
    mesh: { secret: SECRET, expect: 1 },
    log: false,
  })
  await using client = await createClient({
    join: [node.address!],
    mesh: { secret: SECRET },
    meta: () => ({ user: 'ann' }),
    middleware: [async (run, next) => [run.meta, await next()]],
  })
  client.handle('job', run => run.tenant)
  const task = await client.schedule({ name: 'job', tenant: 'acme' })
  expect(await task.result()).toEqual([{ user: 'ann' }, 'acme'])
})

test('an outbox task has its own meta, and none from the request that started the relay', async () => {
  const context = new AsyncLocalStorage<Meta>()
  await using node = await createNode({ store: 'memory', meta: () => context.getStore() })
  const seen = new Promise(resolve => node.handle('job', run => resolve(run.meta)))
  const db = new DatabaseSync(':memory:')
  const relay = await context.run({ user: 'ann' }, () => relayOutbox(node, db))
  await enqueue(db, { name: 'job', meta: { order: '17' } })
  expect(await seen).toEqual({ order: '17' })
  await relay.close()
})

test('the middleware of a handlers file wraps inline, thread and process handlers, which get --meta', async () => {
  const cwd = await mkdtemp(join(tmpdir(), 'carillon-middleware-'))
  const wrap = (name: string): string =>
    `export const middleware = [async (run, next) => '${name} ' + await next()]\n`
  const places = ['inline', 'thread', 'process']
  const handlers = places.map(
    run => `${run}: { at: new URL('./job.mjs', import.meta.url), run: '${run}', concurrency: 1 }`,
  )
  await writeFile(join(cwd, 'job.mjs'), `${wrap('inner')}export default run => run.meta.query`)
  await writeFile(join(cwd, 'handlers.mjs'), `${wrap('outer')}export default { ${handlers} }`)
  const cli = join(ROOT, 'src/cli/main.ts')
  const up = spawn(process.execPath, [cli, 'up', '--handlers', 'handlers.mjs', '--http', '127.0.0.1:0'], {
    cwd,
    stdio: 'ignore',
  })
  const exited = once(up, 'exit')
  onTestFinished(async () => {
    up.kill()
    await exited
    await rm(cwd, { recursive: true, force: true })
  })
  const carillon = async (...args: string[]) =>
    (await execute(process.execPath, [cli, ...args], { cwd })).stdout
  await expect.poll(() => carillon('status'), { timeout: 60_000, interval: 1000 }).toBeTruthy()
  for (const name of places)
    expect(await carillon('schedule', name, '--id', name, '--meta', 'query=a=b', '--wait')).toContain(
      'outer inner a=b',
    )
  expect(await carillon('show', 'thread')).toContain('{"query":"a=b"}')
  await expect(carillon('schedule', 'inline', '--meta', 'query')).rejects.toThrow('Expected KEY=VALUE')
})

test('meta reaches HTTP handlers and shell commands', async () => {
  await using server = createServer((request, response) => {
    response.setHeader('content-type', 'application/json')
    response.end(decodeURIComponent(String(request.headers['carillon-meta'])))
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  await using node = await createNode({ store: 'memory', commands: true })
  await node.handle('post', new URL(`http://127.0.0.1:${(server.address() as AddressInfo).port}`), {
    run: 'http',
  })
  const meta = { user: 'Zoë "Z"\n' }
  expect(await (await node.schedule({ name: 'post', meta })).result()).toEqual(meta)
  const command = await node.schedule({ command: 'printf %s "$CARILLON_META"', meta })
  expect(await command.result()).toMatchObject({ stdout: JSON.stringify(meta) })
})

test('a loop that a client began keeps its position and meta through backup and restore', async () => {
  const cwd = await mkdtemp(join(tmpdir(), 'carillon-loop-'))
  onTestFinished(() => rm(cwd, { recursive: true, force: true }))
  const carillon = ({ http }: Node, ...args: string[]) =>
    execute(process.execPath, [join(ROOT, 'src/cli/main.ts'), ...args, '--url', http!.url], {
      cwd,
      env: { ...process.env, CARILLON_TOKEN: http!.token },
    })
  const items = [...Array(5000).keys()]
  const seen: number[] = []
  let isSlow = true
  const walk = async (run: Run) => {
    for await (const row of run.each('rows', () => ({ items }))) {
      seen.push(row)
      if (isSlow) await setTimeout(20)
    }
    return run.meta
  }
  const options = { store: 'memory', http: { listen: '127.0.0.1:0' }, log: false } as const
  await using source = await createNode({
    ...options,
    listen: '127.0.0.1:0',
    mesh: { secret: SECRET, expect: 1 },
  })
  await using client = await createClient({
    join: [source.address!],
    mesh: { secret: SECRET },
    meta: () => ({ user: 'ann' }),
    handlers: { walk },
  })
  await client.schedule({ id: 'a', name: 'walk' })
  await expect.poll(() => seen.length, { timeout: 60_000 }).toBeGreaterThan(2)
  await client.close({ graceMs: 30_000 })
  await carillon(source, 'backup', 'file')
  isSlow = false
  await using target = await createNode(options)
  await carillon(target, 'restore', 'file', '--yes')
  target.handle('walk', walk)
  expect(await target.result('a')).toMatchObject({ result: { user: 'ann' } })
  expect(seen).toEqual(items)
})
