import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { afterEach, expect, test, vi } from 'vitest'
import { occurrences } from '../../src/index.ts'
import { useWithFakeTimers } from '../support/fake-timers-scenario.ts'

afterEach(() => void vi.useRealTimers())

test('tasks run if timers are faked after the import, and the node warns once about the faked Date', async () => {
  vi.useFakeTimers({
    now: Date.UTC(2020, 0),
    toFake: [
      'Date',
      'performance',
      'queueMicrotask',
      'setImmediate',
      'setTimeout',
      'clearTimeout',
      'setInterval',
    ],
  })
  const lines = await useWithFakeTimers()
  expect(lines.filter(line => line.includes('Date is faked'))).toHaveLength(1)
})

test('tasks run if timers are faked before the import', async () => {
  const program = `import { mock } from 'node:test'
    import { syncBuiltinESMExports } from 'node:module'
    mock.timers.enable({ now: Date.UTC(2200, 0) })
    mock.method(globalThis, 'queueMicrotask', () => {})
    syncBuiltinESMExports()
    const { useWithFakeTimers } = await import('${new URL('../support/fake-timers-scenario.ts', import.meta.url)}')
    console.log(await useWithFakeTimers())`
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', program])
  expect(stdout).toContain('Date is faked')
})

test('a Date that was created before the fake is still accepted', () => {
  const list = () => occurrences({ cron: '@daily' }, { from, count: 1 })
  const from = new Date('2030-01-01T12:00:00Z')
  const expected = list()
  vi.stubGlobal('Date', class extends Date {})
  try {
    expect(list()).toEqual(expected)
  } finally {
    vi.unstubAllGlobals()
  }
})
