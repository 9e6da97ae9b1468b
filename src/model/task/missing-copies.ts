/**
 * Copies that are missing, for alerts and for the log. Nodes that are started again one after the other, as in a deploy, leave copies missing for
 * as long as that takes, and are no reason to tell anybody: so it counts how long one and the same node has been away.
 */

import type { MeshView } from './views.ts'

interface MissingCopies {
  readonly text: string
  readonly away: MeshView['stores']
  readonly forMs: number
}

export class CopiesWatch {
  /** By the start of each node that is away; '' if none is: since when. */
  #since: ReadonlyMap<string, number> = new Map()

  /** To be called now and then. Undefined: none are missing. */
  look(mesh: MeshView | null, now: number): MissingCopies | undefined {
    if (mesh === null || mesh.ranges.belowReplicas === 0) {
      this.#since = new Map()
      return undefined
    }
    const { belowReplicas, of } = mesh.ranges
    const away = mesh.stores.filter(({ state }) => state !== 'live')
    const starts = away.length === 0 ? [''] : away.map(({ store, boot }) => `${store} ${boot}`)
    this.#since = new Map(starts.map(start => [start, this.#since.get(start) ?? now]))
    const share = Math.max(1, Math.round((100 * belowReplicas) / of))
    const text = `${share}% of all tasks have too few replicas`
    return { text, away, forMs: now - Math.min(...this.#since.values()) }
  }
}
