import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { text } from 'node:stream/consumers'
import { expect, onTestFinished, test } from 'vitest'
import { createNode } from '../../../src/api/create-node.ts'
import { countStoredTasks } from '../../../src/cli/up/node-daemon.ts'
import { CarillonError, type ErrorCode } from '../../../src/errors.ts'
import { createHttpClient } from '../../../src/http/index.ts'
import { eventually } from '../../support/loopback-nodes.ts'

/** Lists two tasks, and then fails. */
function failing(code: ErrorCode): Parameters<typeof countStoredTasks>[0] {
  async function* tasks() {
    for (const id of ['a', 'b']) yield { id, nextAt: 1, open: [] }
    throw new CarillonError(code, 'no node acts for range 7 now')
  }
  return { tasks } as unknown as Parameters<typeof countStoredTasks>[0]
}

test('startup continues if tasks cannot be counted yet', async () => {
  expect(await countStoredTasks(failing('NOT_OWNER'), 0)).toEqual({
    kept: 2,
    why: 'no node acts for range 7 now',
  })
  await expect(countStoredTasks(failing('CLOSED'), 0)).rejects.toMatchObject({ code: 'CLOSED' })
})

const MAIN = join(import.meta.dirname, '../../../src/cli/main.ts')

function newDir(): string {
  const dir = mkdtempSync(join(tmpdir(), 'carillon-up-'))
  onTestFinished(() => rmSync(dir, { recursive: true, force: true }))
  return dir
}

test('overdue tasks that finish during startup are still logged and counted', async () => {
  const data = join(newDir(), 'data')
  const node = await createNode({ dataDir: data, log: false })
  for (const id of ['a', 'b', 'c']) await node.schedule({ id, command: 'exit 0' })
  await node.close()
  const flags = ['--data', data, '--http', '127.0.0.1:0', '--commands', '--json', '--for', '60s']
  const child = spawn(process.execPath, [MAIN, 'up', ...flags], { stdio: ['ignore', 'pipe', 'inherit'] })
  const events: { type: string; kept?: number; run?: { task: string } }[] = []
  for await (const line of createInterface(child.stdout)) {
    events.push(JSON.parse(line))
    // Expect the startup event and three run events.
    const told = events.filter(({ type }) => type === 'started' || type === 'run')
    if (told.length === 4 && !child.killed) child.kill('SIGTERM')
  }
  expect(events.find(({ type }) => type === 'started')?.kept).toBe(3)
  expect(events.flatMap(({ type, run }) => (type === 'run' ? [run?.task] : [])).sort()).toEqual([
    'a',
    'b',
    'c',
  ])
})

test.each(['--http', '--monitor', '--listen'])(
  'a port conflict on %s leaves no data directory behind',
  async flag => {
    const server = createServer()
    await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve))
    onTestFinished(() => void server.close())
    const address = `127.0.0.1:${(server.address() as AddressInfo).port}`
    const data = join(newDir(), 'data')
    const flags = [...(flag === '--http' ? [] : ['--http', 'off']), flag, address]
    const { stderr } = spawn(process.execPath, [MAIN, 'up', '--data', data, ...flags])
    expect(await text(stderr)).toContain(`${address} (${flag}) is already in use`)
    expect(existsSync(data)).toBe(false)
  },
)

test('a disallowed command is rejected when it is scheduled', async () => {
  const dir = newDir()
  const data = join(dir, 'data')
  writeFileSync(join(dir, 'crontab'), '0 9 * * * echo known\n')
  const flags = ['--data', data, '--http', '127.0.0.1:0', '--crontab', join(dir, 'crontab')]
  const child = spawn(process.execPath, [MAIN, 'up', ...flags], { stdio: ['ignore', 'pipe', 'inherit'] })
  const ended = once(child, 'close')
  onTestFinished(async () => {
    child.kill('SIGKILL')
    await ended
  })
  let said = ''
  child.stdout.on('data', chunk => {
    said += chunk
  })
  await eventually(() => said.includes('fired '), 'it is up')
  const [, url = ''] = /HTTP API at (\S+)/.exec(said) ?? []
  const client = createHttpClient({ url, token: readFileSync(join(data, 'TOKEN'), 'utf8').trim() })
  await expect(client.schedule({ command: 'echo unknown' })).rejects.toMatchObject({
    code: 'INVALID',
    message: expect.stringContaining('"echo unknown" is not allowed on this node'),
  })
  expect(await (await client.schedule({ command: 'echo known' })).result()).toMatchObject({
    stdout: 'known\n',
  })
})
