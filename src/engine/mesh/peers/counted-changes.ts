/** Compares the changes behind two replicas' run counts, so that a merge counts each run once (run-counts.ts). */

import { START_PREFIX_BYTES } from '../../../model/task/versions.ts'
import type { CountedChanges } from '../../../model/wire/history.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import type { VersionVector } from '../../../protocols/replication/version-vector.ts'
import type { LiveRun } from '../../runs/live-run.ts'
import type { CountedChangesSource } from '../../store/history/history-transfer.ts'
import type { CountedRun } from '../../store/history/run-counts.ts'
import type { TaskStore } from '../../store/task-store.ts'

interface CountPositionsParts {
  readonly store: TaskStore<LiveRun>
  readonly view: () => MemberView
  /** Returns undefined if this node has no replica of the range. */
  readonly applied: (range: number) => VersionVector | undefined
}

type Changes = CountedChanges['ranges'][number][1]

export class CountPositions implements CountedChangesSource {
  readonly #parts: CountPositionsParts

  constructor(parts: CountPositionsParts) {
    this.#parts = parts
  }

  processes(): string[] {
    return this.#parts.view().stores.map(({ startId }) => processOf(startId))
  }

  applyDeferred(range: number): Promise<void> | undefined {
    return this.#parts.store.mesh.applyDeferred(range)
  }

  /** Returns the last changes of these processes that the range's counts include. A deferred change is not counted yet. */
  of(range: number, processes: readonly string[]): Changes | undefined {
    return this.#parts.store.mesh.hasDeferred(range) ? undefined : this.#appliedBy(range, processes)
  }

  /** Returns true if this node has received every change that the sender has counted, so that it counts none later. */
  hasReceived({ processes, ranges }: CountedChanges): boolean {
    return ranges.every(([range, theirs]) => {
      const own = this.#appliedBy(range, processes)
      const last = new Map(own)
      return own === undefined || theirs.every(([actor, n]) => n <= (last.get(actor) ?? 0))
    })
  }

  /** Returns a function that lists the runs of a range that this node has counted and the sender has not. */
  unseenBy(counted: CountedChanges | undefined): (range: number) => CountedRun[] {
    const { store, view } = this.#parts
    const changes = new Map(counted?.ranges.map(([range, last]) => [range, new Map(last)]))
    const self = processOf(store.actors.nameOf(store.identity.actor.index))
    return range =>
      [...(store.history.runHistory?.counts.sinceCopy.get(range) ?? [])].filter(({ actor, n }) => {
        const name = store.actors.nameOf(actor)
        const last = changes.get(range)
        // If each range has one replica, a former owner has received none of this node's changes.
        if (last === undefined) return view().replicas === 1 && processOf(name) === self
        return counted?.processes.includes(processOf(name)) === true && n > (last.get(name) ?? 0)
      })
  }

  #appliedBy(range: number, processes: readonly string[]): Changes | undefined {
    const { store, applied } = this.#parts
    const vector = applied(range)
    return vector?.actors
      .map(actor => [store.actors.nameOf(actor), vector.of(actor)] as const)
      .filter(([name]) => processes.includes(processOf(name)))
  }
}

function processOf(startId: string): string {
  return startId.slice(0, 2 * START_PREFIX_BYTES)
}
