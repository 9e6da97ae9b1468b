/** Scans the tasks of the whole mesh for a bulk operation. The owners scan their ranges in parallel. */

import { isCarillonError } from '../../../errors.ts'
import { sumOfPreviews } from '../../../model/task/bulk.ts'
import type { ScanPage } from '../../../model/wire/bulk.ts'
import type { CallRequest } from '../../../model/wire/calls.ts'
import { encodeRangeSet } from '../../../model/wire/range-set.ts'
import { formatScanCursor, parseScanCursor } from '../../requests/bulk/scan-cursor.ts'
import type { CallServices } from '../../requests/call-services.ts'
import { ownerFanOut, type RangeFanOut, type RangeFanOutOptions, type RangeFanOutParts } from './fan-out.ts'
import type { KnownOwners } from './owner-lookup.ts'

interface MeshBulkScanParts extends RangeFanOutParts, KnownOwners {
  readonly here: Pick<CallServices, 'scanTasks' | 'inbox'>
}

export class MeshBulkScan {
  readonly #parts: MeshBulkScanParts
  readonly #owners: RangeFanOut

  constructor(parts: MeshBulkScanParts, options: RangeFanOutOptions) {
    this.#parts = parts
    this.#owners = ownerFanOut(parts, options)
  }

  async page(request: CallRequest<'scan-tasks'>): Promise<ScanPage> {
    const { here, ranges: rangeCount } = this.#parts
    if (here.inbox !== undefined) await here.inbox.waitToScan(request)
    const pages = await this.#owners.query<'scan-tasks'>({
      request: ranges => ({ ...request, ranges }),
      here: ranges =>
        here.scanTasks({ ...request, ranges: encodeRangeSet(ranges) }).catch((error: unknown) => {
          if (isCarillonError(error, 'NOT_OWNER')) return error
          throw error
        }),
    })
    const positions = pages.flatMap(({ after }) => (after === null ? [] : parseScanCursor(after)))
    const finishedRanges = new Set(positions.flatMap(each => [...each.finishedRanges]))
    const lastIds = positions.flatMap(each => each.lastIds)
    const isLast = positions.length === 0 || finishedRanges.size >= rangeCount
    return {
      ...sumOfPreviews(pages),
      targets: pages.flatMap(({ targets }) => targets),
      failures: pages.flatMap(({ failures }) => failures),
      now: {
        hlc: Math.max(...pages.map(({ now }) => now.hlc)),
        at: Math.max(...pages.map(({ now }) => now.at)),
      },
      after: isLast ? null : formatScanCursor({ finishedRanges, lastIds }),
    }
  }
}
