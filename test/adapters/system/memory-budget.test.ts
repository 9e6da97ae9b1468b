import { totalmem } from 'node:os'
import { afterEach, expect, test, vi } from 'vitest'
import { memoryBudget } from '../../../src/adapters/system/memory-budget.ts'

const MIB = 1024 * 1024

afterEach(() => void vi.restoreAllMocks())

test.each([
  [64, 0.25, 256],
  [512, 0.5, 512],
  [1024, 1, 1024],
  [2048, 1, 2048],
  [65_536, 1, 4096],
])(
  'a limit of %i MiB gives buffers a share of %d and a payload unit of %i bytes',
  (mib, share, payloadUnitBytes) => {
    expect(memoryBudget(mib * MIB)).toMatchObject({ share, payloadUnitBytes })
  },
)

test("the budget follows the container's memory limit", () => {
  vi.spyOn(process, 'constrainedMemory').mockReturnValue(512 * MIB)
  expect(memoryBudget()).toMatchObject({ share: 0.5, payloadUnitBytes: 512 })
})

test.each([0, 2 ** 64])("a container limit of %d means that the machine's memory applies", limit => {
  vi.spyOn(process, 'constrainedMemory').mockReturnValue(limit)
  expect(memoryBudget()).toEqual(memoryBudget(totalmem()))
})

test('commits to a data directory are smaller with up to 1 GiB of memory', () => {
  expect(memoryBudget(1024 * MIB).localCommitBytesMax).toBe(512 * 1024)
  expect(memoryBudget(1536 * MIB).localCommitBytesMax).toBe(3 * MIB)
})

test('unacknowledged tasks and replication logs may each fill 64 MiB of a 512 MiB container', () => {
  expect(memoryBudget(512 * MIB)).toMatchObject({
    unacknowledgedBytesMax: 64 * MIB,
    replicationLogBytesMax: 64 * MIB,
  })
})
