import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'
import { NODE_PROGRAM } from '../support/node-process.ts'

test('a test program starts its engine thread from the bundle', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-bundle-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  writeFileSync(join(folder, 'engine-thread.mjs'), "throw new Error('the bundle was loaded')")
  const options = { env: { ...process.env, TEST_THREAD_BUNDLE: folder }, timeout: 120_000 }
  const args = [NODE_PROGRAM, JSON.stringify({ dataDir: join(folder, 'data') })]
  const { stdout } = await promisify(execFile)(process.execPath, args, options)
  expect(stdout).toContain('the bundle was loaded')
})
