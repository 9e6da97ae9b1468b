/** A rolling upgrade from 0.6.1 loses no task of a backlog that exceeds the memory budget, although processes are killed. */

import { fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { freePort } from '../support/free-port.ts'
import { hasPostgres, PostgresServer } from '../support/postgres-server.ts'
import { releasedPackage } from '../support/source-at.ts'

const CURRENT = join(import.meta.dirname, '../../src/index.ts')
const BACKLOG = 60_000
const BATCH = 500
const KINDS = [{}, {}, { inOrder: true }, { guarantee: 'exactly-once' }, { priority: 5 }]

async function start(entry, dir, options) {
  const argument = JSON.stringify({ entry, dir, options: { ...options, maxMemory: '32MiB', log: false } })
  const child = fork(join(import.meta.dirname, 'backlog-program.mjs'), [argument], { execArgv: [] })
  onTestFinished(() => void child.kill('SIGKILL'))
  const exited = once(child, 'exit')
  const failed = exited.then(([code]) => Promise.reject(new Error(`a process exited with ${code}`)))
  const reply = () => Promise.race([once(child, 'message'), failed])
  await reply()
  return {
    schedule(tasks) {
      child.send(tasks)
      return reply()
    },
    async end(signal) {
      child.kill(signal)
      expect(await exited).toEqual(signal === 'SIGKILL' ? [null, signal] : [0, null])
    },
  }
}

async function upgrade(optionsOf) {
  const dir = mkdtempSync(join(process.env.TEST_RUN_DIRECTORY, 'backlog-upgrade-'))
  const released = releasedPackage(dir)
  writeFileSync(join(dir, 'ran'), '')
  const ran = () => new Set(readFileSync(join(dir, 'ran'), 'utf8').split('\n').slice(0, -1)).size
  const nodes = await Promise.all([0, 1, 2].map(i => start(released, dir, optionsOf(i, dir))))
  let count = 0
  async function scheduleBatch(node) {
    const tasks = Array.from({ length: BATCH }, (_, i) => ({
      name: 'work',
      tenant: `tenant-${i % 199}`,
      payload: { n: count++, text: 'x'.repeat(1000) },
      ...KINDS[i % KINDS.length],
    }))
    await node.schedule(tasks)
  }
  while (count < BACKLOG) await scheduleBatch(nodes[(count / BATCH) % 3])

  for (const [i, signal, entry] of [
    [0, 'SIGTERM', CURRENT],
    [1, 'SIGKILL', released],
    [0, 'SIGKILL', CURRENT],
    [1, 'SIGTERM', CURRENT],
    [2, 'SIGKILL', CURRENT],
    [1, 'SIGKILL', CURRENT],
  ]) {
    await nodes[i].end(signal)
    nodes[i] = await start(entry, dir, optionsOf(i, dir))
    const before = ran()
    await expect.poll(ran, { timeout: 120_000, interval: 500 }).toBeGreaterThan(before + 200)
    await scheduleBatch(nodes[i])
  }

  expect(ran()).toBeLessThan(BACKLOG / 2)
  writeFileSync(join(dir, 'fast'), '')
  await expect.poll(ran, { timeout: 300_000, interval: 1000 }).toBe(count)
}

test('on a mesh', { timeout: 900_000 }, async () => {
  const addresses = await Promise.all([0, 1, 2].map(async () => `127.0.0.1:${await freePort()}`))
  await upgrade((i, dir) => ({
    dataDir: join(dir, `node-${i}`),
    listen: addresses[i],
    join: addresses.toSpliced(i, 1),
    mesh: { secret: 'the secret of the upgraded mesh, for tests', expect: 3 },
  }))
})

test.runIf(hasPostgres)('on PostgreSQL', { timeout: 900_000 }, async () => {
  const server = await PostgresServer.start()
  onTestFinished(() => server.stop())
  const store = server.database()
  await upgrade(() => ({ store, listen: 'database' }))
})
