import { chmodSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { findApi } from '../../src/adapters/system/api-files.ts'
import { CommandContext } from '../../src/cli/context.ts'
import type { Finding } from '../../src/cli/doctor/finding.ts'
import { adviceForWriteError } from '../../src/cli/doctor/machine-checks.ts'
import { checkClockSkew, checkPeers } from '../../src/cli/doctor/node-checks.ts'
import { Flags } from '../../src/cli/flags.ts'
import { createNode } from '../../src/index.ts'
import type { MeshView, StatusView } from '../../src/model/task/views.ts'
import { carillon, FakeNode, NOW, type WorldOptions, worldOf } from './fake-node.ts'

const HERE: WorldOptions = { env: { NO_COLOR: '1' } }

function newDir(): string {
  const dir = mkdtempSync(join(tmpdir(), 'carillon-doctor-'))
  onTestFinished(() => rmSync(dir, { recursive: true, force: true }))
  return dir
}

/** The findings by check, and the exit code. */
async function examined(argv: readonly string[], options: WorldOptions = HERE) {
  const { code, out } = await carillon(['doctor', '--json', ...argv], options)
  const { ok, findings } = JSON.parse(out) as { ok: boolean; findings: Finding[] }
  const of = (check: Finding['check']) => findings.filter(each => each.check === check)
  return { code, ok, findings, of }
}

/** A directory whose node has run a task, and was closed. */
async function usedDir(): Promise<string> {
  const dataDir = join(newDir(), 'data')
  const node = await createNode({ dataDir, handlers: { work: () => undefined } })
  await node.schedule({ id: 'later', name: 'work', after: '1h' })
  await node.close()
  return dataDir
}

test('doctor lists hanging runs first, with the command that stops them', async () => {
  const node = new FakeNode()
  const hang = {
    run: 'backup@1',
    task: 'backup',
    name: 'command',
    label: 'backup',
    recurring: true,
    count: 1,
  }
  node.hanging = [{ ...hang, startedAt: NOW - 600_000, usualMs: 40_000, behind: 10 }]
  const text =
    /^backup has not run since \d\d:\d\d:\d\d; the current run started 10 min ago \(a run usually takes 40 s\)/
  const { code, out } = await carillon(['doctor', '--json', '--url', 'http://there'], { ...HERE, node })
  expect(code).toBe(1)
  expect((JSON.parse(out) as { findings: Finding[] }).findings[0]).toMatchObject({
    ...{ check: 'work', state: 'failure', text: expect.stringMatching(text) },
    advice: expect.stringContaining('`carillon cancel backup@1 --url http://there`'),
  })
  const status = await carillon(['status', '--url', 'http://there'], { ...HERE, node })
  expect(status.out.split('\n')[0]).toMatch(text)
})

test('doctor passes without a data directory and suggests carillon up', async () => {
  const { code, ok, of } = await examined(['--data', join(newDir(), 'none'), '--http', '0'])
  expect([code, ok]).toEqual([0, true])
  expect(of('data')).toMatchObject([{ state: 'ok' }])
  expect(of('work')).toMatchObject([{ state: 'unknown', advice: expect.stringContaining('carillon up') }])
})

test("doctor reads a stopped node's data without changing it", async () => {
  const dataDir = await usedDir()
  const isAlive = { ...HERE, nodes: { isAlive: () => false } }
  const { of } = await examined(['--data', dataDir, '--http', '0'], isAlive)
  expect(of('data')).toMatchObject([{ state: 'ok', text: expect.stringContaining('is readable') }])
  const node = await createNode({ dataDir, handlers: { work: () => undefined } })
  expect(await node.task('later')).toMatchObject({ state: 'scheduled' })
  await node.close()
})

test('doctor reports corrupt data with the startup error', async () => {
  const dataDir = await usedDir()
  const down = { ...HERE, nodes: { isAlive: () => false } }
  // Opened again, LevelDB has written its log as a table.
  expect((await examined(['--data', dataDir, '--http', '0'], down)).code).toBe(0)
  const db = join(dataDir, 'db')
  const table = join(db, readdirSync(db).find(name => name.endsWith('.ldb')) as string)
  const bytes = readFileSync(table)
  writeFileSync(table, Buffer.concat([bytes.subarray(0, 40), Buffer.from('garbage'), bytes.subarray(47)]))
  const { code, of } = await examined(['--data', dataDir, '--http', '0'], down)
  expect(code).toBe(1)
  expect(of('data')).toMatchObject([
    {
      state: 'failure',
      text: expect.stringContaining('STORE_CORRUPT'),
      advice: expect.stringContaining('--repair'),
    },
  ])
})

test('doctor fails for a data directory from a newer version', async () => {
  const dir = newDir()
  writeFileSync(join(dir, 'FORMAT'), '{"format":99,"product":"carillon"}\n')
  const { of } = await examined(['--data', dir, '--http', '0'])
  expect(of('data')).toMatchObject([{ state: 'failure', text: expect.stringContaining('STORE_FORMAT') }])
})

test('doctor warns about a token that other users can read', async () => {
  const dataDir = await usedDir()
  writeFileSync(join(dataDir, 'TOKEN'), 'x'.repeat(20))
  chmodSync(join(dataDir, 'TOKEN'), 0o644)
  const { of } = await examined(['--data', dataDir, '--http', '0'])
  expect(of('data')).toContainEqual(
    expect.objectContaining({ state: 'warning', advice: expect.stringContaining('chmod 600') }),
  )
})

test("doctor queries a running node with that node's token", async () => {
  const dataDir = join(newDir(), 'data')
  const node = await createNode({ dataDir, http: '127.0.0.1:0' })
  onTestFinished(() => node.close())
  const asked = new FakeNode()
  const { of } = await examined(['--data', dataDir], { ...HERE, node: asked, nodes: { findApi } })
  expect(of('data')).toMatchObject([{ state: 'ok', text: expect.stringContaining(`process ${process.pid}`) }])
  expect(of('ports')).toEqual([])
  expect(of('work').map(({ state }) => state)).toEqual(['failure', 'warning'])
})

test.each([
  ['ENOSPC', /^The disk is full\. Free some space/],
  ['EROFS', /^Mount the file system read-write/],
  ['EACCES', /must belong to the user/],
  ['EIO', /^Check the disk for errors/],
])('doctor gives specific advice for the write error %s', (code, advice) => {
  expect(adviceForWriteError(code)).toMatch(advice)
})

test('doctor fails if a port is in use', async () => {
  const server = createServer()
  await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve))
  onTestFinished(() => void server.close())
  const { port } = server.address() as { port: number }
  const { code, of } = await examined(['--data', join(newDir(), 'none'), '--http', `${port}`])
  expect(code).toBe(1)
  expect(of('ports')).toMatchObject([{ state: 'failure', advice: expect.stringContaining('another port') }])
})

test('doctor fails for an unreachable node but still runs the other checks', async () => {
  const connect = async () => Promise.reject(new Error('broken'))
  const { code, of } = await examined(['--url', 'http://127.0.0.1:1'], { ...HERE, nodes: { connect } })
  expect(code).toBe(1)
  expect(of('environment')).not.toEqual([])
  expect(of('work')).toMatchObject([{ state: 'failure' }])
})

test('doctor gives advice for unreachable nodes, missing replicas and clock skew', () => {
  const store = { store: 'a'.repeat(32), node: '12D3-one', boot: 1, suspect: false, zone: '', weight: 1 }
  const mesh = {
    ready: true,
    stores: [
      { ...store, state: 'live', addresses: [], skewMs: 0 },
      { ...store, store: 'b'.repeat(32), state: 'gone', addresses: ['10.0.0.2:7400'], skewMs: 90_000 },
    ],
    ranges: { owned: 256, unsure: 0, kept: 256, of: 256, belowReplicas: 256, belowQuorum: 0, copying: 0 },
    refusals: [],
  } as unknown as MeshView
  const found = checkPeers(mesh)
  expect(found.map(({ state }) => state)).toEqual(['warning', 'warning'])
  expect(found[0]?.advice).toContain('carillon forget bbbbbbbb')
  expect(checkClockSkew({ mesh, now: NOW } as StatusView, NOW)).toMatchObject([
    { text: expect.stringContaining('1m 30s ahead') },
  ])
})

test('commands that doctor suggests target the examined node', async () => {
  const context = new CommandContext(worldOf().world, false)
  context.flags = new Flags([], { data: 'my data', json: true })
  expect(context.withConnectionFlags('see `carillon ls`, `carillon help ls` and docs')).toBe(
    "see `carillon ls --data 'my data'`, `carillon help ls` and docs",
  )
  context.flags = new Flags([], { url: 'http://there', tokenFile: 'T' })
  expect(context.withConnectionFlags('`carillon up`, `carillon runs --counts`')).toBe(
    '`carillon up`, `carillon runs --counts --url http://there --token-file T`',
  )
})
