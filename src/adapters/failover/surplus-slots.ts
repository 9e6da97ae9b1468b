/** Drains the members beyond `mesh.schedulers`, one at a time and beginning with the highest slot. */

import type { Engine } from '../../engine/engine.ts'
import type { SharedDatabase } from '../stores/databases/shared-database.ts'

/** The delay after the engine's startup. A deploy that is still running or is rolled back then moves no tasks. */
const SETTLE_MS = 60_000

export function drainIfSurplus(
  engine: Engine,
  shared: Pick<SharedDatabase, 'slot' | 'watchSlots'>,
  schedulers: number,
): void {
  if (shared.slot <= schedulers) return
  const settledAt = performance.now() + SETTLE_MS
  shared.watchSlots((slots, now) => {
    const { mesh } = engine
    if (mesh === undefined || engine.state !== 'running' || engine.isLeaving || now < settledAt) return
    const { stores, isKeptOnce } = mesh.membership.view
    if (isKeptOnce !== true || stores.length <= schedulers || stores.some(({ state }) => state !== 'live'))
      return
    const highest = slots.findLast(({ store }) => stores.some(member => member.store === store))
    if (highest?.slot !== shared.slot) return
    const schedulerSlots = slots.filter(({ held }) => held !== undefined && held.holder.isStandIn !== true)
    // A draining engine passes on no runs, and a failover engine has no workers of its own. The only scheduler therefore
    // restarts in a lower slot, and a failover engine drains this slot.
    if (schedulerSlots.every(({ slot }) => slot === shared.slot)) void engine.stop(0)
    else mesh.departure.beginDrain()
  })
}
