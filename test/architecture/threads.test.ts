/** Checks that each thread loads only the modules that it needs, because loaded modules stay in memory. */

import { readFileSync } from 'node:fs'
import { join, posix } from 'node:path'
import { expect, test } from 'vitest'

const SRC = join(import.meta.dirname, '../../src')

/** Returns a file's transitive static imports: paths relative to src, and package names. */
function loadedBy(entry: string): Set<string> {
  const seen = new Set<string>()
  const waiting = [entry]
  for (let path = waiting.pop(); path !== undefined; path = waiting.pop()) {
    if (seen.has(path)) continue
    seen.add(path)
    if (!path.endsWith('.ts')) continue
    const text = readFileSync(join(SRC, path), 'utf8')
    for (const [, kind = '', from = ''] of text.matchAll(
      /^(?:import|export)\s(type\s)?(?:[^'";]*?from\s)?'([^']+)'/gm,
    )) {
      if (kind === '') waiting.push(from.startsWith('.') ? posix.join(path, '..', from) : from)
    }
  }
  return seen
}

test('the engine thread does not load validation, HTTP, CLI or libp2p libraries', () => {
  const loaded = loadedBy('adapters/threads/engine-thread.ts')
  expect(loaded).toContain('engine/engine.ts')
  expect(loaded).toContain('model/task/schedule/cron.ts')
  expect([...loaded].filter(each => /json-schema|typebox|hono|commander|libp2p$/.test(each))).toEqual([])
})

test('the engine thread of a standalone node does not load mesh code', () => {
  const loaded = [...loadedBy('adapters/threads/engine-thread.ts')]
  const meshOnly = [
    'engine/mesh/mesh.ts',
    'engine/mesh/ranges/ranges.ts',
    'protocols/membership/membership.ts',
    'protocols/consensus/raft/raft.ts',
    'protocols/consensus/raft/log.ts',
    'protocols/consensus/raft/messages.ts',
    'protocols/replication/replication.ts',
  ]
  expect([...loadedBy('engine/mesh/mesh.ts')]).toEqual(expect.arrayContaining(meshOnly))
  expect(loaded.filter(each => meshOnly.includes(each))).toEqual([])
})

test('the thread of a standby or a database client does not load the engine, membership or libp2p', () => {
  const isHeavy = (path: string): boolean =>
    /^engine\/engine\.ts$|^engine\/mesh\/mesh\.ts$|^protocols\/membership\/|^level$|libp2p/.test(path)
  const loaded = [...loadedBy('adapters/threads/instance-thread.ts')]
  expect(loaded).toContain('engine/instance/instance.ts')
  expect(loaded.filter(isHeavy)).toEqual([])
  expect(loadedBy('adapters/instance/standby-listener.ts')).not.toContain('engine/engine.ts')
})

test('a node on PostgreSQL loads the code of the SQL views only on demand', () => {
  const entries = ['threads/engine-thread', 'instance/start-scheduler', 'stores/databases/postgres/entries']
  const loaded = entries.flatMap(entry => [...loadedBy(`adapters/${entry}.ts`)])
  expect(loaded.filter(each => each.includes('/sql/'))).toEqual([])
})

test('the application thread does not load the engine, the store or the network', () => {
  const loaded = loadedBy('index.ts')
  expect(loaded).toContain('model/task/options/schema.ts')
  expect([...loaded].filter(each => /^engine\/engine\.ts$|^level$|libp2p|hono|commander/.test(each))).toEqual(
    [],
  )
})

test('importing createNode() loads no file of the HTTP layer', () => {
  const loaded = [...loadedBy('api/create-node.ts')]
  expect(loaded).toContain('api/load-http.ts')
  expect(loaded.filter(each => each.startsWith('http/'))).toEqual([])
})

test('neither thread imports node:http or node:https, which also load fetch and WebSocket', () => {
  for (const entry of ['index.ts', 'adapters/threads/engine-thread.ts', 'adapters/monitoring/monitor.ts'])
    expect(
      [...loadedBy(entry)].filter(each => /^node:https?$/.test(each)),
      entry,
    ).toEqual([])
})
