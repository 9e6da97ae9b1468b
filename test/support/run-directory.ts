/** Vitest's global setup. It creates a temporary directory that all test processes of one run share. */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

export function setup(): () => void {
  const directory = mkdtempSync(join(tmpdir(), 'carillon-run-'))
  process.env.TEST_RUN_DIRECTORY = directory
  return () => rmSync(directory, { recursive: true, force: true })
}
