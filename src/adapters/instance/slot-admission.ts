/** Decides whether an instance keeps a slot that is not a member of the database's mesh, because it is new or was drained. */

import { sleep } from '../../lib/time/try-again.ts'
import { type DatabaseSlots, hasHolderExited, type KnownSlot } from '../stores/databases/slots.ts'
import { REAL_TIME } from '../system/real-time.ts'
import type { SlotWatcher } from './slot-watcher.ts'

const POLL_MS = 50
/** How long a starting engine waits for a member to admit it. Startup then continues anyway. */
const ADMISSION_TIMEOUT_MS = 10_000

interface AdmissionHost {
  readonly databaseSlots: Pick<DatabaseSlots, 'all' | 'isBootstrapped'>
  readonly watcher: Pick<SlotWatcher, 'prefer'>
}

/**
 * Resolves to false if no live member can admit the slot, so that a stopped member's slot must come first. A drained slot
 * looks like a member's slot until it is opened, so the instance tries the stopped slots in ascending order.
 */
export async function waitForAdmission(
  { databaseSlots, watcher }: AdmissionHost,
  own: Pick<KnownSlot, 'slot'>,
  isMember: () => boolean,
): Promise<boolean> {
  const until = performance.now() + ADMISSION_TIMEOUT_MS
  while (!isMember()) {
    const hasTimedOut = performance.now() >= until
    const [isMeshHeld, slots] = await Promise.all([databaseSlots.isBootstrapped('held'), databaseSlots.all()])
    if (isMember()) break
    const isAlone = !slots.some(known => known.slot !== own.slot && isLive(known))
    const next = slots.find(known => known.slot > own.slot && known.store !== undefined && !isLive(known))
    if (!isMeshHeld || (next !== undefined && (isAlone || hasTimedOut) && watcher.prefer(next))) return false
    if (hasTimedOut) break
    await sleep(REAL_TIME, POLL_MS)
  }
  return true
}

function isLive({ held }: KnownSlot): boolean {
  return held !== undefined && !held.isOver && !hasHolderExited(held)
}
