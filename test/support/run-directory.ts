/** Vitest's global setup. It creates a temporary directory that all test processes of one run share. */

import { mkdtempSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

export function setup(): () => Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'carillon-run-'))
  process.env.TEST_RUN_DIRECTORY = directory
  return () => rm(directory, { recursive: true, force: true })
}
