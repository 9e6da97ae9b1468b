/** Large journal commits in a data directory. A copy of the open directory stands for the state after `kill -9`. */

import {
  cpSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import fc from 'fast-check'
import { expect, onTestFinished, test } from 'vitest'
import { openDataDir, openSlot } from '../../../src/adapters/stores/data-dir.ts'
import { ValueLog } from '../../../src/adapters/stores/value-log.ts'
import { SystemClock } from '../../../src/adapters/system/system-clock.ts'
import { journalKey, keysWithPrefix } from '../../../src/engine/store/keys.ts'
import { isPosix } from '../../support/platform.ts'
import { runs } from '../../support/tasks.ts'

const MIB = 1024 * 1024
const JOURNAL = keysWithPrefix('j')

function newDirectory() {
  const path = mkdtempSync(join(tmpdir(), 'carillon-value-log-'))
  onTestFinished(() => rmSync(path, { recursive: true, force: true }))
  return path
}

async function open(path = newDirectory(), options = {}) {
  const dir = await openDataDir(path, { clock: new SystemClock(), ...options })
  onTestFinished(() => dir.close())
  return dir
}

function crashed({ path }) {
  const copy = newDirectory()
  cpSync(path, copy, { recursive: true })
  return copy
}

const commit = ({ store }, seq, bytes = MIB, sync = true) =>
  store.write([{ type: 'put', key: journalKey(seq), value: Buffer.alloc(bytes, seq) }], { sync })
const filesOf = ({ path }) => readdirSync(join(path, 'db')).filter(name => name.endsWith('.vlog'))
const formatOf = ({ path }) => JSON.parse(readFileSync(join(path, 'FORMAT'), 'utf8')).format
const isIntact = async ({ store }, seq) => Buffer.alloc(MIB, seq).equals(await store.get(journalKey(seq)))

test('small commits, unsynced commits and other keys leave the directory in format 1', async () => {
  const dir = await open()
  await commit(dir, 1, 256 * 1024 - 1)
  await commit(dir, 2, MIB, false)
  await dir.store.write([{ type: 'put', key: Buffer.from('t'), value: Buffer.alloc(MIB) }], { sync: true })
  expect([formatOf(dir), filesOf(dir)]).toEqual([1, []])
})

test.runIf(isPosix)('large commits survive repeated crashes and a graceful shutdown', async () => {
  let dir = await open()
  for (const seq of [1, 2, 3]) {
    await commit(dir, seq)
    dir = await open(crashed(dir))
    expect([formatOf(dir), filesOf(dir).length]).toEqual([3, seq])
  }
  await dir.close()
  expect(formatOf(dir)).toBe(3)
  dir = await open(dir.path)
  for (const seq of [1, 2, 3]) expect(await isIntact(dir, seq)).toBe(true)
})

test.runIf(isPosix)('a file is deleted with its last commit', async () => {
  const dir = await open()
  for (let seq = 1; seq <= 17; seq++) await commit(dir, seq)
  expect(await dir.store.bytes()).toBeGreaterThan(17 * MIB)
  await dir.store.clear({ ...JOURNAL, lt: journalKey(16) })
  expect(filesOf(dir)).toHaveLength(2)
  await dir.store.clear({ ...JOURNAL, lt: journalKey(17) })
  expect(filesOf(dir)).toHaveLength(1)
  expect(await isIntact(dir, 17)).toBe(true)
  await dir.store.clear(JOURNAL)
  expect(filesOf(dir)).toEqual([])
  await commit(dir, 18)
  expect(await isIntact(await open(crashed(dir)), 18)).toBe(true)
})

test('an open cursor can still read a deleted commit', async () => {
  const dir = await open()
  await commit(dir, 1)
  const cursor = dir.store.cursor(JOURNAL)
  await dir.store.clear(JOURNAL)
  expect((await cursor.next(1))[0][1].length).toBe(MIB)
  await cursor.close()
})

test.runIf(isPosix)('a file that a crash left without a pointer is deleted', async () => {
  const path = crashed(await open())
  writeFileSync(join(path, 'db/000001.vlog'), 'torn')
  const dir = await open(path)
  await commit(dir, 1)
  await dir.store.clear({ ...JOURNAL, lt: journalKey(1) })
  expect(filesOf(dir)).toEqual(['000002.vlog'])
})

test('compaction removes an overwritten commit from the disk, as key rotation requires', async () => {
  const dir = await open()
  await commit(dir, 1)
  await commit(dir, 2)
  await commit(dir, 1, 10)
  await dir.store.compact()
  expect(filesOf(dir)).toEqual([])
  expect((await dir.store.get(journalKey(1))).length).toBe(10)
  expect(await isIntact(dir, 2)).toBe(true)
})

test.runIf(isPosix).each([
  ['truncated', file => truncateSync(file, 100), 100],
  ['missing', rmSync, 0],
])('a %s file is reported as corrupt, and can be restored or repaired', async (_, damage, length) => {
  const first = await open()
  await commit(first, 1)
  const path = crashed(first)
  damage(join(path, 'db/000001.vlog'))
  const damaged = await open(path)
  await expect(damaged.store.get(journalKey(1))).rejects.toThrow(/000001.vlog is missing or truncated/)
  await damaged.close()
  expect(formatOf(damaged)).toBe(3)

  const repaired = await open(crashed(damaged), { repair: true })
  expect((await repaired.store.get(journalKey(1))).length).toBe(length)
  await repaired.store.clear(JOURNAL)
  await repaired.close()
  expect(filesOf(repaired)).toEqual([])

  cpSync(join(first.path, 'db/000001.vlog'), join(path, 'db/000001.vlog'))
  expect(await isIntact(await open(path), 1)).toBe(true)
})

test('a slot has a value log too', async () => {
  const slot = await openSlot(newDirectory(), 2, { clock: new SystemClock() })
  await commit(slot, 1)
  expect([formatOf(slot), filesOf(slot)]).toEqual([3, ['000001.vlog']])
  await slot.close()
})

test('a page ends at about 1 MiB of values, although their pointers are small', async () => {
  const dir = await open()
  for (const seq of [1, 2, 3]) await commit(dir, seq, MIB / 2)
  const cursor = dir.store.cursor(JOURNAL)
  for (const seqs of [[1, 2], [3], []])
    expect((await cursor.next(200)).map(([, value]) => value[0])).toEqual(seqs)
  await cursor.close()
})

test('a failed append stores no pointer and stops later writes', async () => {
  const dir = await open()
  mkdirSync(join(dir.path, 'db/000001.vlog'))
  await expect(commit(dir, 1)).rejects.toMatchObject({ code: 'STORE_FAILED' })
  await expect(commit(dir, 2, 10)).rejects.toMatchObject({ code: 'STORE_FAILED' })
  expect(await dir.store.get(journalKey(1))).toBeUndefined()
})

async function logWithOneValue() {
  const path = newDirectory()
  const log = new ValueLog(path, { keys: JOURNAL, valueBytesMin: 1, repair: true, markInUse: async () => {} })
  const pointer = await log.append(journalKey(1), Buffer.alloc(100))
  await log.closeActiveFile()
  return { path, log, pointer }
}

test('a file stays until the deletion of its pointers is synced', async () => {
  const { path, log } = await logWithOneValue()
  const deleting = log.deleteUnusedFiles({ getMany: async () => [undefined] }, () =>
    Promise.reject(new Error('EIO')),
  )
  await expect(deleting).rejects.toThrow('EIO')
  expect(readdirSync(path)).toHaveLength(1)
})

test('concurrent appends fail instead of returning two pointers to the same bytes', async () => {
  const { log } = await logWithOneValue()
  onTestFinished(() => log.closeActiveFile())
  const append = seq => log.append(journalKey(seq), Buffer.alloc(10))
  await append(2)
  await expect(Promise.all([append(3), append(4)])).rejects.toThrow('expected 10 bytes, found 20')
})

test('a file that has received a value since its pointers were checked is not deleted', async () => {
  const { path, log } = await logWithOneValue()
  onTestFinished(() => log.closeActiveFile())
  const append = () => log.append(journalKey(2), Buffer.alloc(10))
  await append()
  await expect(log.deleteUnusedFiles({ getMany: async () => [] }, append)).rejects.toThrow('concurrently')
  expect(readdirSync(path)).toEqual(['000002.vlog'])
})

test('a key outside the range of the log is rejected', async () => {
  const { log } = await logWithOneValue()
  await expect(log.append(Buffer.from('r'), Buffer.alloc(10))).rejects.toThrow('never resolved')
})

test('a corrupt pointer never yields more bytes than its file has', async () => {
  const { log, pointer } = await logWithOneValue()
  await fc.assert(
    fc.asyncProperty(fc.array(fc.tuple(fc.nat(15), fc.nat(255)), { maxLength: 4 }), async changes => {
      const corrupt = pointer.slice()
      for (const [at, byte] of changes) corrupt[at] = byte
      const [value] = await log.getMany({ getMany: async () => [corrupt] }, [journalKey(1)])
      expect(value.length).toBeLessThanOrEqual(100)
    }),
    runs(300),
  )
})
