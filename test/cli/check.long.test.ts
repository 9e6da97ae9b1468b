/**
 * Tests a deployment with real CLI processes: `check` beforehand, blocked runs afterwards, and exports with large
 * steps.
 */

import { execFile } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test, vi } from 'vitest'
import { createNode, type Node, type Run } from '../../src/index.ts'
import { renameText } from '../support/hold-texts.ts'

const folder = mkdtempSync(join(tmpdir(), 'carillon-check-'))
const main = join(import.meta.dirname, '../../src/cli/main.ts')
const lines: string[] = []
let node: Node

function cli(...args: string[]): Promise<{ code: number; out: string }> {
  const data = args.includes('--file') && args[0] === 'check' ? [] : ['--data', join(folder, 'data')]
  return new Promise(resolve =>
    execFile(
      process.execPath,
      [main, ...args, ...(args.includes('--data') ? [] : data)],
      { maxBuffer: 1e8 },
      (error, out, err) => resolve({ code: Number(error?.code ?? 0), out: out + err }),
    ),
  )
}

function file(name: string, text: string): string {
  writeFileSync(join(folder, name), text)
  return join(folder, name)
}

const handlers = (name: string, body: string) =>
  file(
    `${name}.ts`,
    `import { writeFileSync } from 'node:fs'\nexport async function order(run: any) {\n${body}\n}`,
  )

const order = (name: string) => async (run: Run) => {
  const text = await run.step(name, () => 'x'.repeat(400_000))
  await run.waitFor('packed')
  return text.length
}

beforeAll(async () => {
  const options = {
    dataDir: join(folder, 'data'),
    http: '127.0.0.1:0',
    log: (line: string) => lines.push(line),
  }
  node = await createNode({ ...options, handlers: { order: order('charge') } })
  await node.schedule(['a', 'b', 'c'].map(id => ({ id, name: 'order' })))
  await vi.waitUntil(
    async () => (await Array.fromAsync(node.tasks({ state: 'waiting' }))).length === 3,
    60_000,
  )
})

afterAll(async () => {
  await node.close()
  rmSync(folder, { recursive: true, force: true })
})

test('check replays new handlers against a node or its export', async () => {
  const exported = file('tasks.ndjson', (await cli('export')).out)
  const rest = "if (text.length !== 400000) throw new Error('cut off'); await run.waitFor('packed')"
  const renamed = handlers('renamed', `const text = await run.step('charge card', () => ''); ${rest}`)
  const told = handlers(
    'told',
    `const text = await run.step('charge card', () => '', { was: 'charge' }); ${rest}`,
  )
  for (const from of [[], ['--file', exported]]) {
    const held = await cli('check', renamed, ...from)
    expect([held.code, held.out.split('\n')[0]]).toEqual([
      1,
      `3 unfinished runs: 0 would continue, 3 would be blocked ${renameText('charge card', 'charge')}`,
    ])
    expect(await cli('check', told, ...from)).toEqual({
      code: 0,
      out: '3 unfinished runs: 3 would continue\n',
    })
  }
  expect((await cli('check', handlers('removed', "await run.waitFor('packed')"))).out).toContain(
    "blocked after 'packed' (the handler no longer calls 'charge')",
  )
  expect(await cli('check', file('broken.ts', 'export function ('))).toMatchObject({
    code: 2,
    out: expect.stringContaining('broken.ts'),
  })
  expect((await cli('check', handlers('exits', 'process.exit(7)'))).out).toContain('with code 7')
})

test('check --app finds the handlers that an application registers, and leaves its store and port alone', async () => {
  const app = (steps: string) =>
    file(
      'app.ts',
      `import { createServer } from 'node:http'
      import { CarillonModule } from '${new URL('../../src/integrations/frameworks/nest.ts', import.meta.url)}'
      class Orders {
        async order(run: any) { ${steps}; await run.waitFor('packed') }
      }
      async function bootstrap() {
        const node = await CarillonModule.forRoot({ dataDir: ${JSON.stringify(join(folder, 'data'))} }).providers[0].useFactory()
        await node.schedule({ id: 'daily', name: 'order', cron: '0 9 * * *' })
        node.closed.catch(() => process.exit(1))
        await new Promise(resolve => createServer(node.dashboard({})).listen(${new URL(node.http?.url ?? '').port}, '127.0.0.1', resolve))
        node.handle('order', (run: any) => new Orders().order(run), { version: 2 })
      }
      bootstrap()`,
    )
  const inserted = app("await run.step('screen', () => 1); await run.step('charge', () => 1)")
  expect(await cli('check', inserted, '--app')).toEqual({
    code: 0,
    out: '3 unfinished runs: 3 would continue\n',
  })
  expect(await cli('check', app("await run.step('pay', () => 1)"), '--app')).toEqual({
    code: 1,
    out: expect.stringContaining(renameText('pay', 'charge')),
  })
  expect(await node.task('daily')).toBeNull()
})

test('check blocks side effects by default and never executes step bodies', async () => {
  let requests = 0
  const server = createServer((_, response) => response.end(String(++requests))).listen(0, '127.0.0.1')
  await new Promise(resolve => server.once('listening', resolve))
  const [url, path] = [`http://127.0.0.1:${(server.address() as AddressInfo).port}`, join(folder, 'written')]
  const write = `writeFileSync(${JSON.stringify(path)}, '')`
  const asks = handlers(
    'asks',
    `await fetch('${url}'); await run.step('charge', () => 1); await run.waitFor('packed')`,
  )
  try {
    for (const each of [asks, handlers('writes', write)])
      expect(await cli('check', each)).toMatchObject({
        code: 0,
        out: expect.stringContaining('3 could not be checked because the handler writes'),
      })
    const steps = handlers(
      'steps',
      `run.schedule({ name: 'order' }); await run.step('charge', () => 1); await run.step('new', () => ${write})`,
    )
    expect((await cli('check', steps, '--with-effects')).out).toBe('3 unfinished runs: 3 would continue\n')
    expect([requests, existsSync(path), (await Array.fromAsync(node.tasks())).length]).toEqual([0, false, 3])
    expect([(await cli('check', asks, '--with-effects')).out, requests]).toEqual([
      '3 unfinished runs: 3 would continue\n',
      3,
    ])
  } finally {
    server.close()
  }
})

test('an export includes large step results', async () => {
  const dataDir = join(folder, 'other')
  const other = await createNode({
    dataDir,
    http: '127.0.0.1:0',
    log: false,
    handlers: { order: order('charge') },
  })
  try {
    const exported = file('one.ndjson', (await cli('export', '--name', 'order')).out)
    expect((await cli('schedule', '--file', exported, '--data', dataDir)).code).toBe(0)
    await other.send('a', 'packed')
    expect(await other.result('a')).toMatchObject({
      result: 400_000,
      steps: [{ name: 'charge' }, { name: 'packed' }],
    })
  } finally {
    await other.close()
  }
})

test('blocked runs appear in the log and CLI output and can be retried', async () => {
  node.handle('order', order('charge card'))
  for (const id of ['a', 'b', 'c']) await node.send(id, 'packed')
  await expect.poll(async () => (await node.status()).held?.[0]?.count).toBe(3)
  const text = renameText('charge card', 'charge')
  expect(lines.filter(line => line.includes(text))).toHaveLength(1)
  for (const command of [['status'], ['doctor'], ['steps', 'a'], ['show', 'a'], ['explain', 'a']])
    expect((await cli(...command)).out.replace(/\s+/g, ' '), command[0]).toContain(text)
  expect((await cli('retry', 'a', '--from', 'charge', '--dry-run')).out).toContain(
    'would reuse: nothing. It would run again: charge',
  )
  expect((await cli('retry', 'a', '--from', 'charge', '--wait')).code).toBe(0)
  expect((await cli('retry', '--all', '--ignore-step-changes')).out).toContain('2 tasks')
  for (const id of ['b', 'c']) expect((await node.result(id)).state).toBe('completed')
  expect((await cli('steps', 'b')).out).toMatch(/charge +unused/)
})
