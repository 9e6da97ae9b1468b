/**
 * Adds the changes of a store's early standalone boots to its version vectors, once the store is in a mesh.
 *
 * Invariant: the version vector of a complete replica covers all of its records. Replication would otherwise consider
 * the range empty, and never copy it. A standalone store keeps the vectors of only its latest boots, so the entries of
 * earlier boots are rebuilt from the records. This also repairs a store that version 0.4.0 or older has converted.
 */

import { tryDecode } from '../../lib/bytes.ts'
import { Run } from '../../model/task/record.ts'
import type { Store, StoreOp } from '../../ports/store.ts'
import type { RangeState } from '../../protocols/replication/replica-host.ts'
import { VersionVector } from '../../protocols/replication/version-vector.ts'
import { EARLY_BOOTS_COVERED_KEY, keysWithPrefix, rangeOfKey } from './keys.ts'
import { type Identity, STORED_BOOT_VECTORS_MAX } from './meta.ts'
import { decodeSnapshot } from './record-codec.ts'

const PAGE_SIZE = 500

/**
 * Updates `states`, which must be the states after replay. Returns the writes that prevent another scan of the index.
 * The caller must store these writes together with the updated states.
 */
export async function coverEarlyBoots(
  store: Store,
  identity: Identity,
  states: Map<number, RangeState>,
): Promise<StoreOp[]> {
  const earlyBoots = bootsBeforeFirstPeer(identity) - STORED_BOOT_VECTORS_MAX
  if (earlyBoots <= 0 || (await store.get(EARLY_BOOTS_COVERED_KEY)) !== undefined) return []
  let isDone = true
  for (const [range, lastChanges] of await readLastChanges(store, earlyBoots)) {
    const state = states.get(range)
    const early = VersionVector.from([...lastChanges].map(([actor, n]) => ({ actor, n })))
    // An existing entry can be incomplete, because an owner covers single changes that callers await (orphans.ts).
    if (state === undefined || state.vector.contains(early)) continue
    // If the vector of an incomplete copy covered these changes, peers would drop the records that the copy lacks.
    if (state.ready || state.list.length === 0)
      states.set(range, { ...state, vector: state.vector.join(early) })
    else isDone = false
  }
  return isDone ? [{ type: 'put', key: EARLY_BOOTS_COVERED_KEY, value: new Uint8Array(0) }] : []
}

/** Counts the store's own boots at the start of its actor table. They include all of its standalone boots. */
function bootsBeforeFirstPeer({ actors }: Identity): number {
  for (const [name, index] of actors) if (!name.includes('/')) return index
  return actors.size
}

/** Returns the highest change number in the index for each range and each of the first `actorCount` actors. */
async function readLastChanges(store: Store, actorCount: number): Promise<Map<number, Map<number, number>>> {
  const ranges = new Map<number, Map<number, number>>()
  const cursor = store.cursor(keysWithPrefix('t'))
  try {
    for (;;) {
      const page = await cursor.next(PAGE_SIZE)
      if (page.length === 0) return ranges
      for (const [key, value] of page) {
        const range = rangeOfKey(key)
        const lastChanges = ranges.get(range) ?? new Map<number, number>()
        ranges.set(range, lastChanges)
        // A corrupt record is reported when the engine loads its task.
        const record = tryDecode(() => decodeSnapshot(value, range, (_, at, manual) => new Run(at, manual)))
        for (const { actor, n } of record?.dots ?? [])
          if (actor < actorCount) lastChanges.set(actor, Math.max(n, lastChanges.get(actor) ?? 0))
      }
    }
  } finally {
    await cursor.close()
  }
}
