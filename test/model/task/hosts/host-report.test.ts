import { expect, test } from 'vitest'
import {
  buildHostReport,
  type HostResult,
  hostReportOf,
  hostSummary,
} from '../../../../src/model/task/hosts/host-report.ts'

const completed = (n: number): HostResult => ({
  host: `web-${n}`,
  state: 'completed',
  task: `t/${n}`,
  result: 'é'.repeat(50),
})
const FAILED: HostResult = { host: 'z', state: 'failed', task: 't/0', error: 'no space' }
const ABSENT: HostResult = { host: 'y', state: 'absent', absentSince: 1 }

test('a full report drops results first, then the completed hosts', () => {
  const results = [...[1, 2, 3, 4].map(completed), ABSENT, FAILED]
  const reports = [2000, 500, 240].map(bytesMax => {
    const report = buildHostReport(results, 'web', bytesMax)
    expect(Buffer.byteLength(JSON.stringify(report))).toBeLessThanOrEqual(bytesMax)
    return report
  })
  expect(reports.map(({ hosts }) => hosts.filter(each => 'result' in each).length)).toEqual([4, 1, 0])
  expect(reports.map(hostSummary)).toEqual([
    'failed on z; absent: y; completed on 4 hosts',
    'failed on z; absent: y; completed on 4 hosts',
    'failed on z; absent: y; completed on 1 host; 3 more not listed',
  ])
})

test("a handler's own list of hosts is not a report", () => {
  for (const hosts of [[], ['web-1'], [{ host: 'web-1', state: 'completed' }]])
    expect(hostReportOf({ result: { hosts } })).toBeUndefined()
})
