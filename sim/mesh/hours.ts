/**
 * Drives multi-hour simulations. At the end of each hour, the clients stop and cancel their future tasks. The engines'
 * collection sizes are then sampled for leak detection.
 */

import type { CollectionSizes } from './collections.ts'
import type { MeshHistory } from './history.ts'
import type { MeshWorkloads } from './tasks/mesh-tasks.ts'

const HOUR_MS = 3_600_000
/** Idle time at the end of each hour, in which pending work finishes. */
const IDLE_PERIOD_MS = 120_000
/** Time allowed for outstanding responses before the tasks are cancelled. */
const RESPONSE_WAIT_MS = 20_000

interface HourlyNode {
  readonly number: number
  readonly boot: number
  /** The engine's collection sizes, or undefined if it is not running. */
  readonly collections: CollectionSizes | undefined
}

/** Simulates the whole hours in `lastsMs`, stopping early on a violation. Resolves with their total length in ms. */
export async function runHours(
  lastsMs: number,
  run: (ms: number) => Promise<boolean>,
  users: MeshWorkloads,
  nodes: readonly HourlyNode[],
  history: MeshHistory,
): Promise<number> {
  const hours = Math.floor(lastsMs / HOUR_MS)
  for (let hour = 0; hour < hours && history.faults.length === 0; hour++) {
    await run(HOUR_MS - IDLE_PERIOD_MS)
    users.stopNewCalls()
    await run(RESPONSE_WAIT_MS)
    users.cancelAll()
    await run(IDLE_PERIOD_MS - RESPONSE_WAIT_MS)
    for (const { number: node, boot, collections } of nodes)
      if (collections !== undefined) history.tasks?.hours.push({ at: history.now, node, boot, collections })
    users.start()
  }
  return hours * HOUR_MS
}
