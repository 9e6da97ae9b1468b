/**
 * Stores the ranges that this member must not delete, because their new replicas have lost tasks
 * (protocols/replication/range/content-check.ts). A start with `repair` clears the list, but not the archived records.
 */

import { parseChecksummedJson, toChecksummedJson } from '../../../lib/checksum.ts'
import type { Store } from '../../../ports/store.ts'
import type { ReplicaHost } from '../../../protocols/replication/replica-host.ts'
import { archiveKey } from '../../store/keys.ts'
import { type Identity, RETAINED_RANGES_KEY } from '../../store/meta.ts'

export function openRetainedRanges(
  store: Pick<Store, 'write'>,
  { retainedRanges: bytes }: Identity,
  failed: (error: unknown) => void,
): ReplicaHost['retainedRanges'] {
  const ranges = new Set(
    bytes && parseChecksummedJson(bytes, 'the retained ranges', value => value as number[]),
  )
  return {
    has: range => ranges.has(range),
    add(range) {
      const value = toChecksummedJson([...ranges.add(range)])
      store.write([{ type: 'put', key: RETAINED_RANGES_KEY, value }], { sync: true }).catch(failed)
    },
    archive(name, value) {
      store.write([{ type: 'put', key: archiveKey(name), value }], { sync: true }).catch(failed)
    },
  }
}
