import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { historyOf } from './replay.ts'

test.each([undefined, 'database'] as const)(
  'a seed gives the same runs in two processes (store %s)',
  async store => {
    const options = { store, seed: 5 }
    const here = await historyOf(options)
    expect(here).toMatch(/crashes|loses power/)
    expect(here).toContain('"outcome": "completed"')
    const program = join(import.meta.dirname, 'replay.ts')
    const { stdout } = await promisify(execFile)(process.execPath, [program, JSON.stringify(options)])
    expect(stdout.trim()).toBe(here)
  },
)
