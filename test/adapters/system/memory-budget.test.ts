import { expect, onTestFinished, test, vi } from 'vitest'
import { memoryBudget } from '../../../src/adapters/system/memory-budget.ts'
import { parseMaxMemory } from '../../../src/api/options/node-options.ts'

const MIB = 1024 * 1024

test.each([
  [64, 32],
  [256, 64],
  [512, 128],
  [65_536, 128],
])('a process with %i MiB has a default budget of %i MiB', (limit, budget) => {
  expect(memoryBudget(undefined, limit * MIB).bytes).toBe(budget * MIB)
})

test('maxMemory sets the budget, up to half of the memory limit', () => {
  expect(memoryBudget(1024 * MIB, 4096 * MIB).bytes).toBe(1024 * MIB)
  expect(memoryBudget(1024 * MIB, 512 * MIB).bytes).toBe(256 * MIB)
})

test('pending calls may use spare memory, unless maxMemory is set', () => {
  expect(memoryBudget(undefined, 512 * MIB).unacknowledgedBytesMax).toBe(64 * MIB)
  expect(memoryBudget(undefined, 2048 * MIB).unacknowledgedBytesMax).toBe(448 * MIB)
  expect(memoryBudget(128 * MIB, 2048 * MIB).unacknowledgedBytesMax).toBe(64 * MIB)
})

test.each([
  [64 * MIB, 64 * MIB],
  ['67108864', 64 * MIB],
  ['64MiB', 64 * MIB],
  ['64Mi', 64 * MIB],
  ['64 mb', 64e6],
  ['1.5GiB', 1536 * MIB],
  ['2G', 2e9],
])('maxMemory %j means %i bytes', (maxMemory, bytes) => {
  expect(parseMaxMemory({ maxMemory })).toBe(bytes)
})

test.each([256, '256', '31MiB', '', 'much', '-1GB', '50%', Number.NaN])(
  'maxMemory %j is rejected',
  maxMemory => {
    expect(() => parseMaxMemory({ maxMemory })).toThrow(/^maxMemory is .*at least 32 MiB/)
  },
)

test('the budget is at most half of the limit that a heap flag sets', () => {
  onTestFinished(() => void vi.unstubAllEnvs())
  vi.stubEnv('NODE_OPTIONS', '--max-old-space-size=4096 --max_old_space_size=96')
  expect(memoryBudget(undefined, 4096 * MIB).bytes).toBe(48 * MIB)
  expect(memoryBudget(1024 * MIB, 4096 * MIB).bytes).toBe(48 * MIB)
})
