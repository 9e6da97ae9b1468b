/**
 * data/format-3.tgz is the data directory of a node that was killed after three commits. The second commit is in the
 * value log. Never regenerate the archive.
 */

import { execFileSync, spawnSync } from 'node:child_process'
import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'

const CURRENT = join(import.meta.dirname, '../../../src/index.ts')
const ALL_PAYLOADS = ['before', ...['a', 'b', 'c'].map(id => id.repeat(100_000)), 'after']
const PROGRAM = `
  const { createNode } = await import(process.argv[1])
  try {
    const node = await createNode(JSON.parse(process.argv[2]))
    const tasks = await Promise.all(['before', 'a', 'b', 'c', 'after'].map(id => node.task(id)))
    await node.close()
    console.log(JSON.stringify(tasks.flatMap(task => task?.payload ?? [])))
  } catch (error) {
    console.log(JSON.stringify(error.code))
  }`

let dir: string

beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), 'carillon-format-3-'))
  execFileSync('tar', ['-xzf', join(import.meta.dirname, 'data/format-3.tgz'), '-C', dir])
})

afterEach(() => rmSync(dir, { recursive: true }))

/** Returns the stored payloads, or the code of the startup error. */
function open(options = {}) {
  const json = JSON.stringify({ dataDir: join(dir, 'data'), ...options })
  return JSON.parse(spawnSync(process.execPath, ['--input-type=module', '-e', PROGRAM, CURRENT, json]).stdout)
}

test('a directory in format 3 opens whole, also after a graceful shutdown', () => {
  expect(open()).toEqual(ALL_PAYLOADS)
  expect(open()).toEqual(ALL_PAYLOADS)
})

test('a directory in format 3 can be encrypted', () => {
  const encryption = { keys: [Buffer.alloc(32, 'key').toString('base64')] }
  expect(open({ encryption })).toEqual(ALL_PAYLOADS)
  expect(readdirSync(join(dir, 'data/db'))).not.toContain('000001.vlog')
  expect(open()).toBe('STORE_ENCRYPTED')
})

test('a missing value log stops the startup, and a repair keeps the other commits', () => {
  rmSync(join(dir, 'data/db/000001.vlog'))
  expect(open()).toBe('STORE_CORRUPT')
  expect(open({ repair: true })).toEqual(['before', 'after'])
})
