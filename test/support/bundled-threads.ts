/**
 * Makes this process start its engine and client threads from the output of the test runner's `bundle` step.
 * Without that step, as in `npm run unit`, the threads load the source.
 */

import { existsSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import threads, { type WorkerOptions } from 'node:worker_threads'

const folder = process.env.TEST_THREAD_BUNDLE

// Vitest evaluates this module again for each test file of a process.
if (folder !== undefined && existsSync(folder) && threads.Worker.name !== 'BundledWorker') {
  const bundles = new Map(
    ['engine-thread', 'client-thread', 'instance-thread'].map(name => [
      pathToFileURL(join(import.meta.dirname, `../../src/adapters/threads/${name}.ts`)).href,
      join(folder, `${name}.mjs`),
    ]),
  )
  threads.Worker = class BundledWorker extends threads.Worker {
    constructor(entry: string | URL, options?: WorkerOptions) {
      super(bundles.get(String(entry)) ?? entry, options)
    }
  }
  syncBuiltinESMExports()
}
