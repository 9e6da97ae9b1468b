import { setImmediate } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { memoryBudget } from '../../../../src/adapters/system/memory-budget.ts'
import { ReadQuota } from '../../../../src/engine/store/indexes/read-quota.ts'
import { PAYLOAD_BYTES_MAX } from '../../../../src/model/task/json-value.ts'

test.each([32, 128])(
  'reads stay within half of %d MiB when small payloads give way to the largest',
  async mib => {
    const budget = memoryBudget(mib * 2 ** 20, 2 ** 32)
    const quota = new ReadQuota(budget.segmentMemoryMax)
    let [usedBytes, peakBytes] = [0, 0]
    for (const recordBytes of [500, PAYLOAD_BYTES_MAX]) {
      const read = async (): Promise<number> => {
        usedBytes += 16 * recordBytes
        peakBytes = Math.max(peakBytes, usedBytes)
        await setImmediate()
        usedBytes -= 16 * recordBytes
        return 16 * recordBytes
      }
      await Promise.all(Array.from({ length: 256 }, () => quota.run(16, read)))
    }
    expect(peakBytes).toBeGreaterThan(3 * budget.segmentMemoryMax)
    expect(peakBytes).toBeLessThanOrEqual(budget.bytes / 2)
  },
)
