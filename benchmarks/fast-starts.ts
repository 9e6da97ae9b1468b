/** Reduces the startup cost of child processes, for benchmarks and soak tests that start many nodes. */

import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { freshDir } from './measure.ts'

/** Gives later child processes a compile cache, and the bundle that test/support/bundled-threads.ts loads. */
export function enableFastStarts(): void {
  if (process.env.TEST_THREAD_BUNDLE !== undefined) return
  const dir = freshDir()
  process.env.NODE_COMPILE_CACHE ??= join(dir, 'compiled')
  process.env.TEST_THREAD_BUNDLE = join(dir, 'threads')
  execFileSync(process.execPath, [join(import.meta.dirname, '../scripts/test-runner/bundle-threads.ts')])
}
