import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, onTestFinished, test } from 'vitest'
import type { Node } from '../../../src/index.ts'
import { sharedNode } from '../../../src/integrations/frameworks/shared-node.ts'

const STARTED = Symbol.for('carillon.node')
const global = globalThis as { [STARTED]?: { node: Promise<Node> } }

afterEach(async () => {
  await (await global[STARTED]?.node)?.close()
  delete global[STARTED]
})

test('sharedNode starts lazily, and all copies of a module share one node', async () => {
  const copies = [sharedNode({ store: 'memory' }), sharedNode({ store: 'memory' })]
  expect(global[STARTED]).toBeUndefined()
  expect(new Set(await Promise.all([...copies, ...copies].map(get => get()))).size).toBe(1)
})

test('the handlers of the newest module copy win, even if an older copy is called again', async () => {
  const lines: string[] = []
  const copy = (said: string, concurrency = 5) =>
    sharedNode({ store: 'memory', handlers: { say: () => said }, concurrency, log: line => lines.push(line) })
  const say = async (get: ReturnType<typeof copy>) => (await (await get()).schedule({ name: 'say' })).result()
  const first = copy('old')
  expect([await say(first), await say(copy('new')), await say(first)]).toEqual(['old', 'new', 'new'])
  expect(lines).toEqual([])
  expect(await say(copy('newest', 6))).toBe('newest')
  expect(lines).toEqual([expect.stringContaining('with different options')])
})

test('sharedNode retries a failed start, but does not restart a closed node', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-shared-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const dataDir = join(folder, 'data')
  writeFileSync(dataDir, 'no directory')
  const get = sharedNode({ dataDir })
  await expect(get()).rejects.toThrow(dataDir)
  rmSync(dataDir)
  await (await get()).close()
  await expect((await sharedNode({ dataDir })()).status()).rejects.toMatchObject({ code: 'CLOSED' })
})

test('the lockfile of the examples pins neither a registry nor a build of the package', () => {
  const read = (path: string) => readFileSync(join(import.meta.dirname, '../../..', path), 'utf8')
  const lock = read('examples/frameworks/package-lock.json')
  const { version, dependencies } = JSON.parse(read('package.json'))
  expect(lock).not.toMatch(/"resolved"\s*:\s*"https?:/)
  const { integrity, ...carillon } = JSON.parse(lock).packages['node_modules/carillon']
  expect(carillon).toMatchObject({ version, dependencies })
  expect(integrity, 'remove it: it is that of one build').toBeUndefined()
})
