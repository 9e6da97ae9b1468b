/** Imitates what Windows, WSL and macOS do to files. test/windows runs the real Windows build of Node.js. */

import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from 'vitest'
import { apiToken } from '../../../src/adapters/system/api-files.ts'
import { storeError, writeAtomically } from '../../../src/adapters/system/atomic-files.ts'
import { shellQuote } from '../../../src/cli/context.ts'
import { checkDataDirectory } from '../../../src/cli/doctor/data-checks.ts'
import { quoteShellWord } from '../../../src/cli/imports/reading.ts'
import { createNode } from '../../../src/index.ts'
import { resumeAdvice } from '../../../src/model/task/controls/queue-controls.ts'

const { platform } = process
const setPlatform = (value: string) => Object.defineProperty(process, 'platform', { value })
let dir: string

beforeEach(() => {
  dir = fs.mkdtempSync(join(tmpdir(), 'carillon-laptop-'))
})

afterEach(() => {
  setPlatform(platform)
  vi.restoreAllMocks()
  vi.unstubAllEnvs()
  syncBuiltinESMExports()
  fs.rmSync(dir, { recursive: true })
})

function spyOnBuiltIn(module, name: string) {
  const spy = vi.spyOn(module, name)
  syncBuiltinESMExports()
  return spy
}

test('a folder with only incidental files becomes a data directory, and keeps them', async () => {
  const names = ['.DS_Store', '._.DS_Store', '.gitkeep', '.gitignore', 'desktop.ini']
  for (const name of [...names, '.env']) fs.writeFileSync(join(dir, name), '')
  await expect(createNode({ dataDir: dir })).rejects.toThrow('(it contains .env)')
  fs.rmSync(join(dir, '.env'))
  await (await createNode({ dataDir: dir })).close()
  expect(fs.readdirSync(dir)).toEqual(expect.arrayContaining([...names, 'FORMAT']))
})

test('a token on a file system without modes is accepted with a warning', async () => {
  const token = await apiToken(dir)
  setPlatform('linux')
  spyOnBuiltIn(fs.promises, 'stat').mockResolvedValue({ mode: 0o777 })
  const warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
  expect(await apiToken(dir)).toBe(token)
  expect(warn.mock.calls).toEqual([[expect.stringContaining('ignores file modes'), 'CarillonWarning']])
  expect(fs.readdirSync(dir)).toEqual(['TOKEN'])
})

test('doctor advises no chmod on a file system without modes', async () => {
  setPlatform('linux')
  fs.writeFileSync(join(dir, 'OWNER'), JSON.stringify({ pid: 1, host: 'elsewhere', startedAt: 'noon' }))
  spyOnBuiltIn(fs.promises, 'stat').mockResolvedValue({ mode: 0o777, isDirectory: () => true })
  const { findings } = await checkDataDirectory({}, dir)
  expect(findings.at(-1)).toMatchObject({
    state: 'warning',
    advice: expect.stringContaining('Move the data'),
  })
})

test('the advice for a paused tenant works in cmd.exe', () => {
  setPlatform('win32')
  const advice = (tenant: string, quote?) => resumeAdvice({ name: 'mail', tenant }, quote)
  expect(advice("Ann's shop")).toContain(`--tenant "Ann's shop"`)
  expect(advice('$(date)')).toContain('--tenant TENANT')
  expect(advice('a "b"', shellQuote)).toContain('--tenant "a ""b"""')
})

test('only Windows retries a refused rename', async () => {
  const refusal = Object.assign(new Error('in use'), { code: 'EPERM' })
  spyOnBuiltIn(fs.promises, 'rename').mockRejectedValueOnce(refusal).mockRejectedValueOnce(refusal)
  setPlatform('linux')
  await expect(writeAtomically(dir, 'A', '')).rejects.toBe(refusal)
  setPlatform('win32')
  await writeAtomically(dir, 'B', '')
  expect(fs.readdirSync(dir)).toEqual(['B'])
})

test.each([
  ['win32', 0, 'STORE_FULL'],
  ['win32', 1e6, 'STORE_FAILED'],
  ['linux', 0, 'STORE_FAILED'],
])('a German LevelDB error on %s with %d free blocks is %s', (system, bavail, code) => {
  setPlatform(system)
  spyOnBuiltIn(fs, 'statfsSync').mockReturnValue({ bavail, blocks: 1e7, bsize: 4096 })
  const error = Object.assign(new Error('IO error: Der Datenträger ist voll.'), { code: 'LEVEL_IO_ERROR' })
  expect(storeError(error, 'Cannot write', dir).code).toBe(code)
})

test('on Windows, advice is quoted for cmd.exe, and an imported command for a POSIX shell', () => {
  setPlatform('win32')
  const texts = ['C:\\jobs', 'C:\\My jobs\\', 'a "b" & c']
  expect(texts.map(shellQuote)).toEqual(['C:\\jobs', '"C:\\My jobs\\\\"', '"a ""b"" & c"'])
  expect(quoteShellWord('a $b')).toBe("'a $b'")
})

test("a handler's registration warns if a heap flag overrides its thread's memoryMb", async () => {
  const node = await createNode({ store: 'memory' })
  onTestFinished(() => node.close())
  const file = pathToFileURL(join(dir, 'job.mjs'))
  fs.writeFileSync(file, 'export default () => 1')
  const warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
  for (const [name, flags] of Object.entries({ a: '', b: '--max_old_space_size=2048' })) {
    vi.stubEnv('NODE_OPTIONS', flags)
    await node.handle(name, file, { run: 'thread', concurrency: 1, memoryMb: 64 })
  }
  expect(warn.mock.calls).toEqual([[expect.stringMatching(/^memoryMb .* "b"/), 'CarillonWarning']])
})
