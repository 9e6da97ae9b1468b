import { expect, test } from 'vitest'
import { MemoryTrend } from '../../../src/adapters/watchdog/memory-trend.ts'

const MIB = 2 ** 20

/** Returns the crash report after the samples, which are 10 seconds apart. */
function reportAfter(...residentMib: number[]): string | undefined {
  const trend = new MemoryTrend()
  const active = { count: 3, runs: [{ id: 'a@1', name: 'resize' }] }
  const heap = { bytes: MIB, limit: 4000 * MIB }
  return residentMib
    .map((mib, i) =>
      trend.add(i * 10_000, { heap, resident: { bytes: mib * MIB, limit: 1000 * MIB }, active }),
    )
    .at(-1)?.text
}

test('fast growth prepares a report before the limit is near', () => {
  expect(reportAfter(100, 100, 300, 500)).toMatch(
    /resident memory grew from 100 MiB to 500 MiB in 20 ?s.*limit of 1000 MiB. Active runs: resize \(a@1\) and 2 more$/,
  )
})

test('steady use needs a report only near the limit', () => {
  expect(reportAfter(600, 600)).toBeUndefined()
  expect(reportAfter(900, 900)).toContain('was steady at 900 MiB')
})

test('the report is withdrawn when memory is freed', () => {
  expect(reportAfter(100, 900, 300)).toBeUndefined()
})
