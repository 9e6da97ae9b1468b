/** Runs each test file that imports support/latency.ts alone, with its latency bounds enforced. */

import { spawnSync } from 'node:child_process'
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

const ROOT = join(import.meta.dirname, '../..')

/** Returns the files that failed. */
export function latency(): string[] {
  const files = globSync('test/**/*.ts', { cwd: ROOT }).filter(file =>
    /^import .*\/support\/latency\.ts'$/m.test(readFileSync(join(ROOT, file), 'utf8')),
  )
  if (files.length === 0) return ['no test has a latency bound']
  const env = { ...process.env, CARILLON_CHECK_LATENCY: '1' }
  return files.filter(file => {
    const args = file.endsWith('.test.ts') ? ['node_modules/vitest/vitest.mjs', 'run', file] : [file]
    return spawnSync(process.execPath, args, { cwd: ROOT, env, stdio: 'inherit' }).status !== 0
  })
}
