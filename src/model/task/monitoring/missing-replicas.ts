/**
 * Tracks under-replication for alerts and the log. A rolling restart leaves replicas missing throughout, but should not
 * raise an alert. The duration is therefore measured separately for each unreachable node.
 */

import type { MeshView } from '../views.ts'

interface MissingReplicas {
  readonly text: string
  readonly away: MeshView['stores']
  readonly forMs: number
}

export class MissingReplicaMonitor {
  /** When each node incarnation was first seen as unreachable. The key '' is used while all nodes are live. */
  #unreachableSince: ReadonlyMap<string, number> = new Map()

  /** Call this periodically. Returns undefined if every range is fully replicated. */
  check(mesh: MeshView | null, now: number): MissingReplicas | undefined {
    if (mesh === null || mesh.ranges.belowReplicas === 0) {
      this.#unreachableSince = new Map()
      return undefined
    }
    const { belowReplicas, of } = mesh.ranges
    const away = mesh.stores.filter(({ state }) => state !== 'live')
    const incarnations = away.length === 0 ? [''] : away.map(({ store, boot }) => `${store} ${boot}`)
    this.#unreachableSince = new Map(
      incarnations.map(start => [start, this.#unreachableSince.get(start) ?? now]),
    )
    const percent = Math.max(1, Math.round((100 * belowReplicas) / of))
    const text = `${percent}% of all tasks ${mesh.isKeptOnce === true ? 'are waiting for a scheduler' : 'have too few replicas'}`
    return { text, away, forMs: now - Math.min(...this.#unreachableSince.values()) }
  }
}

export function mismatchedRangesText(count: number): string {
  return `the new replicas of ${count} hash ${count === 1 ? 'range' : 'ranges'} lack tasks, so the previous node keeps its data`
}

export const MISMATCHED_RANGES_ADVICE =
  'Keep all nodes and their data. See "A range has different contents" in docs/operations/troubleshooting.md.'
