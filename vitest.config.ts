import { join } from 'node:path'
import { defineConfig } from 'vitest/config'

const own = (path: string): string => join(import.meta.dirname, path)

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
    setupFiles: [own('test/seeds.ts')],
    pool: 'forks',
    // A process for each file would load the same modules two hundred times. No test may leave anything behind.
    isolate: false,
    // One more than the cores of the CI: the longest tests mostly wait for leases, sleeps and silence.
    maxWorkers: 3,
    // Of tests that are marked as concurrent: they wait for the same.
    maxConcurrency: 12,
    // Of a machine whose cores have other work as well.
    testTimeout: 300_000,
    hookTimeout: 60_000,
    expect: { poll: { timeout: 60_000 } },
  },
})
