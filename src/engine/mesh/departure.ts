/** The ways in which a member leaves its mesh: it is drained (drain.ts), it was removed while unreachable, or its disk was rolled back. */

import { CarillonError } from '../../errors.ts'
import type { DrainView } from '../../model/task/views.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Membership } from '../../protocols/membership/membership.ts'
import type { Events } from '../events/events.ts'
import type { AuditLog } from '../requests/audit-log.ts'
import type { LiveRun } from '../runs/live-run.ts'
import type { LateReports } from '../runs/steps/late-reports.ts'
import { renewStoreIdAtNextStart } from '../store/meta.ts'
import type { TaskStore } from '../store/task-store.ts'
import { Drain } from './drain.ts'
import type { Ranges } from './ranges/ranges.ts'
import type { ReplicaLocator } from './replica-locator.ts'

export interface DepartureHost {
  readonly store: TaskStore<LiveRun>
  /** Stops the engine from starting runs. */
  readonly pause: () => void
  /** Returns the number of attempts running on this node. */
  readonly running: () => number
  readonly lateReports: Pick<LateReports, 'isPending' | 'handOver'>
  /** Returns how many of those attempts another engine can resume. */
  readonly resumable: () => number
  /** Returns how many of the resumable attempts run in this node's own process. */
  readonly hosted: () => number
  readonly requestTurnEnd: () => void
  /** Reports a fatal error, which stops the engine. */
  readonly failed: (error: unknown) => void
}

interface DepartureParts {
  readonly clock: Clock
  readonly events: Events
  readonly audit: AuditLog
  readonly membership: Membership
  readonly ranges: Ranges
  readonly replicas: Pick<ReplicaLocator, 'placement'>
}

/** How long a drained node keeps responding, so that callers who wait for the drain see its end. */
const LINGER_MS = 1000

export class Departure {
  readonly #parts: DepartureParts
  readonly #host: DepartureHost
  #drain: Drain | undefined
  #isStopping = false

  constructor(parts: DepartureParts, host: DepartureHost) {
    this.#parts = parts
    this.#host = host
  }

  /** The current drain, or undefined if none has started. */
  get drain(): Drain | undefined {
    return this.#drain
  }

  /** Hands all data to other members and leaves the mesh permanently. Each step waits at most `limitMs`. */
  async leave(limitMs: number): Promise<void> {
    this.#drain ??= this.#makeDrain()
    await this.#drain.run(limitMs)
  }

  /**
   * Starts a drain without a time limit. The `drained` event reports its end. `ownRuns` counts the runs in this process.
   * The engine does not know such a run until the run's new owner has resumed it.
   */
  beginDrain(ownRuns?: () => number): DrainView {
    if (this.#drain !== undefined) return this.#drain.view
    const self = this.#host.store.identity.meta.store
    if (!this.#parts.membership.isAdmitted)
      throw new CarillonError('CONFLICT', 'Cannot drain: this node is not a member of a mesh.')
    if (!this.#parts.membership.view.stores.some(({ store, state }) => state === 'live' && store !== self))
      throw new CarillonError(
        'CONFLICT',
        'Cannot drain: no other live node can take over the tasks. Start another node first.',
      )
    this.#drain = this.#makeDrain(ownRuns)
    this.#drain.run().then(
      () =>
        this.#parts.clock.setTimer(LINGER_MS, () => {
          this.#parts.events.record({ type: 'drained' })
          this.#host.requestTurnEnd()
        }),
      // Stopping during a drain is not a failure. The node remains a member.
      error => this.#isStopping || this.#host.failed(error),
    )
    return this.#drain.view
  }

  /** The mesh has removed this member. Returns the message for the user. With `mustExit`, the node stops so that its supervisor restarts it. */
  removed(line: string, mustExit: boolean): string {
    return this.#rejoinAtNextStart(line, mustExit ? 'REMOVED' : undefined)
  }

  /**
   * Stops the node because its disk holds an older copy of the store, which lacks writes that this member acknowledged.
   * The node rejoins as a new member at its next start. It also takes a new node key, because the original of the copy may
   * still be running.
   */
  rolledBack(line: string): void {
    this.#rejoinAtNextStart(line, 'STORE_ROLLED_BACK')
  }

  stop(): void {
    this.#isStopping = true
  }

  #rejoinAtNextStart(line: string, failWith: 'REMOVED' | 'STORE_ROLLED_BACK' | undefined): string {
    const message = `${line.replace(/\.$/, '')}. Restart this node to rejoin as a new member. The node keeps its tasks.`
    const { failed } = this.#host
    renewStoreIdAtNextStart(this.#host.store.shared, failWith === 'STORE_ROLLED_BACK').then(() => {
      if (failWith !== undefined) failed(new CarillonError(failWith, message))
    }, failed)
    return message
  }

  #makeDrain(ownRuns = (): number => 0): Drain {
    const { clock, ranges, membership, replicas, audit } = this.#parts
    const renew = async (): Promise<void> => {
      // A member that stops before its removal keeps its identity.
      if (!this.#isStopping) await renewStoreIdAtNextStart(this.#host.store.shared)
    }
    const { running, resumable, hosted, lateReports, pause, requestTurnEnd, store } = this.#host
    return new Drain({
      clock,
      ranges,
      membership,
      running,
      resumable,
      hosted: () => Math.max(hosted(), ownRuns()),
      lateReports,
      pause,
      renew,
      audit,
      copies: store.historyTransfer,
      requestTurnEnd,
      self: store.identity.meta.store,
      isKeptOnce: () => replicas.placement.replicaCount === 1,
      // No member copies an unused range or fetches its history, so the drain must not wait for it.
      storedRanges: () =>
        replicas.placement
          .rangesOf(store.identity.meta.store)
          .filter(range => ranges.replica(range)?.hasData === true),
    })
  }
}
