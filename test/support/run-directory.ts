/**
 * Vitest's global setup. It creates a temporary directory that all test processes of one run share. It fails the run if
 * a test has used the default data directory, which concurrent tests would share.
 */

import { existsSync, mkdtempSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DEFAULT_DATA_DIR } from '../../src/adapters/stores/slots.ts'

export function setup(): () => Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'carillon-run-'))
  process.env.TEST_RUN_DIRECTORY = directory
  const hadDefaultDataDir = existsSync(DEFAULT_DATA_DIR)
  return async () => {
    await rm(directory, { recursive: true, force: true })
    if (hadDefaultDataDir || !existsSync(DEFAULT_DATA_DIR)) return
    process.exitCode = 1
    throw new Error(
      `A test created ${DEFAULT_DATA_DIR}. Delete it, and give the test's node dataDir or store: 'memory'.`,
    )
  }
}
