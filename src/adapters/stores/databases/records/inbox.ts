/** The task inbox for a RecordDriver. */

import { fromLatin1, toLatin1 } from '../../../../lib/bytes.ts'
import type { InboxTable } from '../../../../ports/inbox.ts'
import { keyAfter } from '../database-store.ts'
import type { EntryOp, RecordDriver } from './driver.ts'
import { splitIntoCalls } from './entry-ops.ts'

const AREA = 'inbox'
/** No node holds this slot. */
const SLOT = 0

export function recordInbox(driver: RecordDriver): InboxTable {
  return {
    insert: ({ id, bytes }) =>
      driver.apply(SLOT, [{ type: 'put', area: AREA, key: fromLatin1(id), value: bytes }]),
    page: async (after, max) => {
      const range = { gte: keyAfter(fromLatin1(after)), lt: Uint8Array.of(255), reverse: false, values: true }
      return (await driver.page(SLOT, AREA, range, max)).map(([key, bytes]) => ({ id: toLatin1(key), bytes }))
    },
    delete: async ids => {
      const parts = ids.map((id): EntryOp => ({ type: 'del', area: AREA, key: fromLatin1(id) }))
      for (const call of splitIntoCalls(parts, driver.limits)) await driver.apply(SLOT, call)
    },
  }
}
