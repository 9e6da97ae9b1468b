/**
 * An encrypted data directory and a backup of commit e206fedd open whole (data/make-encrypted.mjs). The clock is set back to when they were
 * written, as past runs and keys are kept for some days only.
 */

import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { pathToFileURL } from 'node:url'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { SYSTEM_NODES } from '../../../src/cli/machine.ts'
import type { RemoteNode } from '../../../src/cli/remote.ts'
import { contentsOf, KEY, OLDER_KEY } from './data/make-encrypted.mjs'

const DATA = join(import.meta.dirname, 'data')
const CARILLON = [
  '--import',
  pathToFileURL(join(import.meta.dirname, '../shared/clock.mjs')).href,
  join(import.meta.dirname, '../../../src/cli/main.ts'),
]
const UP = ['up', '--json', '--http', '127.0.0.1:0', '--handlers', join(DATA, 'make-encrypted.mjs')]

let folder: string
let clock: Record<string, string>
let stop = async (): Promise<void> => undefined

const noted = (name: string) => JSON.parse(readFileSync(join(folder, `${name}.json`), 'utf8'))

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'carillon-encrypted-'))
  execFileSync('tar', ['-xzf', join(DATA, 'encrypted.tgz'), '-C', folder])
  clock = { CLOCK: `${noted('backup').now + 60_000}`, CLOCK_SET_AT: `${Date.now()}` }
})

afterEach(async () => {
  await stop()
  rmSync(folder, { recursive: true })
})

function carillon(words: readonly string[], env = {}) {
  return spawnSync(process.execPath, [...CARILLON, ...words], {
    cwd: folder,
    env: { ...clock, ...env },
    encoding: 'utf8',
  })
}

async function up(data: string, env = {}): Promise<RemoteNode> {
  const child = spawn(process.execPath, [...CARILLON, ...UP, '--data', data], {
    ...{ cwd: folder, env: { ...clock, ...env } },
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const ended = once(child, 'exit')
  stop = async () => void (child.kill() && (await ended))
  for await (const line of createInterface(child.stdout)) {
    const { url } = JSON.parse(line)
    const token = readFileSync(join(folder, data, 'TOKEN'), 'utf8').trim()
    if (typeof url === 'string') return SYSTEM_NODES.connect({ url, token, timeoutMs: 60_000 })
  }
  throw new Error('the node has not started')
}

/** Runs go on behind their steps, and a key is known. */
async function expectGoesOn(node: RemoteNode): Promise<void> {
  for (const { id } of await Array.fromAsync(node.tasks({ name: 'order' })))
    await node.send(id, 'approved', 'yes')
  for (const round of [0, 1, 2]) {
    expect((await node.result(`order:${round}`)).result).toEqual([true, 3, 'yes'])
    expect((await node.result(`parent:${round}`)).result).toEqual(['early', [true, 1, 'yes']])
    expect(await node.scheduleTasks([{ name: 'echo', key: `paid:${round}` }])).toMatchObject([
      { status: 'exists' },
    ])
  }
}

test('an encrypted directory opens by its key alone, and takes a new one', async () => {
  const { contents } = noted('data')
  expect([contents.tasks.length, contents.runs.length]).toEqual([81, 12])
  const refused = carillon([...UP, '--data', 'data', '--for', '1ms'], { CARILLON_ENCRYPTION_KEYS: OLDER_KEY })
  expect(refused.stdout + refused.stderr).toContain('STORE_ENCRYPTED')
  expect(await contentsOf(await up('data', { CARILLON_ENCRYPTION_KEYS: KEY }))).toMatchObject(contents)
  await stop()
  const node = await up('data', { CARILLON_ENCRYPTION_KEYS: `${'new'.repeat(11)},${KEY}` })
  expect(await contentsOf(node)).toMatchObject(contents)
  await expectGoesOn(node)
})

test('a backup is restored', async () => {
  const node = await up('new')
  expect(carillon(['restore', 'backup.carillon', '--data', 'new'])).toMatchObject({
    ...{ status: 0, stderr: '' },
    stdout: expect.stringContaining('restored 82 tasks and 12 past runs'),
  })
  expect(await contentsOf(node)).toMatchObject(noted('backup').contents)
  await expectGoesOn(node)
  expect((await node.result('order:large')).result).toEqual([true, 400_000, 'yes'])
})
