/** The position of a scan. A cursor names no node, so it stays valid when ranges move. */

import { CarillonError } from '../../../errors.ts'
import { tryDecode } from '../../../lib/bytes.ts'
import { decodeRangeSet, encodeRangeSet } from '../../../model/wire/range-set.ts'

export interface ScanPosition {
  readonly finishedRanges: ReadonlySet<number>
  /** The last scanned ID in each range that has been begun but not finished. */
  readonly lastIds: readonly string[]
}

export function formatScanCursor({ finishedRanges, lastIds }: ScanPosition): string {
  return ['scan', encodeRangeSet(finishedRanges), ...lastIds].join(',')
}

/** Throws INVALID. */
export function parseScanCursor(cursor = 'scan,'): ScanPosition {
  const [prefix, ranges, ...lastIds] = cursor.split(',')
  const finishedRanges = tryDecode(() => decodeRangeSet(ranges))
  if (prefix === 'scan' && finishedRanges !== undefined && lastIds.every(id => /^[ -~]{1,512}$/.test(id)))
    return { finishedRanges, lastIds }
  throw new CarillonError(
    'INVALID',
    'after is not valid. Expected the cursor returned with the previous page.',
    {
      field: 'after',
    },
  )
}
