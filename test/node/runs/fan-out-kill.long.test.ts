/** Kills the real process that owns a `run.all()` call, and checks the file that the children write. */

import { execFile } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'

const PROGRAM = join(import.meta.dirname, '../../support/fan-out-program.ts')
/** More than one commit creates these children. */
const COUNT = 2100

test.each([0, 1500])('a kill -9 at the start of child %i creates no child twice', async killer => {
  const dir = mkdtempSync(join(tmpdir(), 'carillon-fan-out-'))
  onTestFinished(() => rmSync(dir, { recursive: true, force: true }))
  const options = { dataDir: join(dir, 'data'), file: join(dir, 'starts'), count: COUNT }
  const start = (more: object) =>
    promisify(execFile)(process.execPath, [PROGRAM, JSON.stringify({ ...options, ...more })])

  await expect(start({ killer })).rejects.toMatchObject({ signal: 'SIGKILL' })
  expect(JSON.parse((await start({})).stdout)).toEqual(Array.from({ length: COUNT }, (_, n) => n))

  const lines = readFileSync(options.file, 'utf8').trim().split('\n')
  const starts = lines.map(line => JSON.parse(line) as [n: number, attempt: number, key: string])
  expect(new Set(starts.map(([, , key]) => key)).size).toBe(COUNT)
  expect(new Set(lines).size).toBe(lines.length)
  expect(starts.filter(([n]) => n === killer).map(([, attempt]) => attempt)).toEqual([1, 2])
})
