import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { withStorageAdvice } from '../../../src/api/options/storage-options.ts'
import { CarillonError, createClient, createNode } from '../../../src/index.ts'

const ADVICE = /uses \.\/carillon-data\. Set dataDir .* set store to a database URL\. .* store: 'memory'\.$/
const original = process.cwd()
let folder: string

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'carillon-default-'))
  process.chdir(folder)
})
afterEach(() => {
  process.chdir(original)
  rmSync(folder, { recursive: true, force: true })
})

test('a node without storage options keeps its tasks in carillon-data, and the error of a second node names both options', async () => {
  const first = await createNode()
  await first.schedule({ id: 'reminder', name: 'remind', after: '1d' })
  await expect(createNode()).rejects.toMatchObject({
    code: 'STORE_LOCKED',
    message: expect.stringMatching(ADVICE),
  })
  await first.close()
  await using second = await createNode({ dataDir: 'carillon-data' })
  expect(await second.task('reminder')).toMatchObject({ state: 'scheduled' })
})

test('the error for a read-only directory names both options, unless the caller chose the directory', () => {
  const error = new CarillonError('STORE_FAILED', 'The data directory is on a read-only file system')
  expect(withStorageAdvice(error, {})).toMatchObject({
    code: 'STORE_FAILED',
    message: expect.stringMatching(ADVICE),
  })
  expect(withStorageAdvice(error, { dataDir: 'data' })).toBe(error)
})

test("store: 'memory' writes no file", async () => {
  await using node = await createNode({ store: 'memory', dataDir: undefined, http: '127.0.0.1:0' })
  expect(await node.status()).toMatchObject({ durable: false })
  expect(readdirSync(folder)).toEqual([])
})

test.each([
  [{ dataDir: undefined }, 'dataDir is undefined'],
  [{ store: undefined }, 'store is undefined'],
  [{ store: 'memory', dataDir: 'data' }, 'store is set together with dataDir'],
  [{ store: 'memory', listen: 'database' }, "listen: 'database' requires store"],
  [{ store: 'Memory' }, "Expected 'memory' or a database URL"],
])('the options %o are rejected before a directory is created', async (options, message) => {
  await expect(createNode(options)).rejects.toThrow(message)
  expect(readdirSync(folder)).toEqual([])
})

test('a client cannot use memory', async () => {
  await expect(createClient({ store: 'memory' })).rejects.toThrow('Expected a database URL')
})
