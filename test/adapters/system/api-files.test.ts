import { chmod, mkdir, mkdtemp, readFile, rm, rmdir, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { announceApi, apiToken, findApi, withdrawApi } from '../../../src/adapters/system/api-files.ts'
import { processStart } from '../../../src/adapters/system/process-identity.ts'
import { createNode } from '../../../src/index.ts'
import { isPosix } from '../../support/platform.ts'

let dir: string

beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), 'carillon-access-'))
})
afterEach(() => rm(dir, { recursive: true, force: true }))

const modeOf = async (name: string): Promise<number> => (await stat(join(dir, name))).mode & 0o777

describe('the token of a data directory', () => {
  test.runIf(isPosix)('is created once with owner-only permissions', async () => {
    const token = await apiToken(dir)
    expect(token).toMatch(/^[\w-]{43}$/)
    expect(await modeOf('TOKEN')).toBe(0o600)
    expect(await apiToken(dir)).toBe(token)
  })

  test('can be supplied by the user', async () => {
    await writeFile(join(dir, 'TOKEN'), 'a-token-of-my-own-choice\n', { mode: 0o600 })
    expect(await apiToken(dir)).toBe('a-token-of-my-own-choice')
  })

  test.runIf(isPosix)('is rejected with a remedy if other users can read it', async () => {
    await apiToken(dir)
    await chmod(join(dir, 'TOKEN'), 0o644)
    await expect(apiToken(dir)).rejects.toThrow(
      /TOKEN is accessible to other users \(mode 0644\)\. Run `chmod 600/,
    )
  })

  test.each(['', 'short', 'with a space in it....', 'x'.repeat(600)])(
    'is rejected if malformed: %j',
    async text => {
      await writeFile(join(dir, 'TOKEN'), text, { mode: 0o600 })
      await expect(apiToken(dir)).rejects.toThrow(/does not contain a valid token/)
    },
  )

  test('reports I/O errors with the file path', async () => {
    await expect(apiToken(join(dir, 'nowhere'))).rejects.toThrow(
      /Cannot read or write .*nowhere[\\/]TOKEN: ENOENT/,
    )
  })
})

describe('the API address file', () => {
  const api = { url: 'http://127.0.0.1:7410', pid: process.pid, token: 'a-token-of-someone' }

  test.runIf(isPosix)('is written with owner-only permissions and can be removed', async () => {
    expect(await findApi(dir)).toBeUndefined()
    await announceApi(dir, api)
    expect(await modeOf('HTTP')).toBe(0o600)
    expect(await findApi(dir)).toEqual({ ...api, start: processStart(process.pid) })
    await withdrawApi(dir)
    await withdrawApi(dir)
    expect(await findApi(dir)).toBeUndefined()
  })

  test.each(['', '{', '[]', 'null', '{"url":1}', '{"url":"x","pid":"y","token":"z"}'])(
    'is ignored if it contains %j',
    async text => {
      await writeFile(join(dir, 'HTTP'), text)
      expect(await findApi(dir)).toBeUndefined()
    },
  )
})

test('a node publishes its API address while open and keeps its token across restarts', async () => {
  const first = await createNode({ dataDir: dir, http: '127.0.0.1:0' })
  expect(await findApi(dir)).toMatchObject({ ...first.http, pid: process.pid })
  await first.close()
  expect(await findApi(dir)).toBeUndefined()
  const second = await createNode({ dataDir: dir, http: '127.0.0.1:0' })
  expect(second.http?.token).toBe(first.http?.token ?? (await readFile(join(dir, 'TOKEN'), 'utf8')).trim())
  await second.close()
})

test('a node closes even if its address file cannot be removed', async () => {
  const node = await createNode({ dataDir: dir, http: '127.0.0.1:0' })
  const url = node.http?.url ?? ''
  await rm(join(dir, 'HTTP'))
  await mkdir(join(dir, 'HTTP'))
  await node.close()
  await node.closed
  await expect(fetch(url)).rejects.toThrow()
  await rmdir(join(dir, 'HTTP'))
  // The directory is free again.
  await (await createNode({ dataDir: dir })).close()
})

test('a node without an HTTP API creates no token file', async () => {
  const node = await createNode({ dataDir: dir })
  await node.close()
  await expect(stat(join(dir, 'TOKEN'))).rejects.toMatchObject({ code: 'ENOENT' })
})
