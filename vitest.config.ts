import { join } from 'node:path'
import { defineConfig } from 'vitest/config'
import { SlowestFirstSequencer } from './scripts/test-runner/sequencer.ts'

const own = (path: string): string => join(import.meta.dirname, path)

/** The repository root as a regular expression. Vite uses forward slashes on every system. */
const rootPattern = import.meta.dirname.replaceAll('\\', '/').replace(/[^\w/]/g, '\\$&')

export default defineConfig({
  // Examples import the package by its name.
  resolve: {
    alias: [
      { find: /^carillon$/, replacement: own('src/index.ts') },
      { find: /^carillon\/guard$/, replacement: own('src/integrations/guard/index.ts') },
      { find: /^carillon\/http$/, replacement: own('src/http/index.ts') },
      { find: /^carillon\/outbox$/, replacement: own('src/integrations/outbox/index.ts') },
      { find: /^carillon\/testing$/, replacement: own('testing/index.ts') },
    ],
  },
  test: {
    include: ['test/**/*.test.ts', 'examples/**/*.test.ts'],
    setupFiles: [
      own('scripts/test-runner/measure-file.ts'),
      own('test/seeds.ts'),
      own('test/support/bundled-threads.ts'),
    ],
    globalSetup: [own('test/support/run-directory.ts')],
    // Tests block their own event loop, for example in spawnSync(), and do so for longer on a busy machine.
    env: { CARILLON_WATCHDOG: '1h' },
    pool: 'forks',
    // Node.js loads the code under test itself, as in production. Vite would turn each use of an import into
    // a getter call, which slows the simulator down. As a result, `vi.mock` cannot replace that code's imports.
    // Carillon reads the helper functions of a workflow from their file, so two test files must not be transformed either.
    server: {
      deps: {
        external: [
          new RegExp(`^${rootPattern}/(?:src|sim|testing)/`),
          /\/test\/testing\/steps\/steps-(?:sleeps|wrapped)\./,
        ],
      },
    },
    // Files share a process so that modules load only once. Each test must restore any global state.
    isolate: false,
    sequence: { sequencer: SlowestFirstSequencer },
    // CI has two cores, and many tests wait for timers or other processes.
    maxWorkers: 3,
    maxConcurrency: 12,
    // These timeouts only detect hangs. They must be long enough for a busy machine.
    testTimeout: 300_000,
    teardownTimeout: 120_000,
    hookTimeout: 300_000,
    expect: { poll: { timeout: 60_000 } },
  },
})
