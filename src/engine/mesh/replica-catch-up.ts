/**
 * Brings a replica up to date before it answers a query of the run history in place of a range's owner. Otherwise a list
 * could omit a run that an earlier list or a result has shown, because a replica lags.
 *
 * Each wait has a time limit. A replica that may still lag then rejects the query, and the sender tries another node
 * (peers/fan-out.ts).
 */

import { isCarillonError } from '../../errors.ts'
import { waitUntil } from '../../lib/time/try-again.ts'
import type { CallRequest, CallResponses } from '../../model/wire/calls.ts'
import { decodeRangeSet, encodeRangeSet } from '../../model/wire/range-set.ts'
import type { LiveRun } from '../runs/live-run.ts'
import type { TaskStore } from '../store/task-store.ts'
import { ask, type Peers } from './peers/ask.ts'
import { CATCH_UP_MS_MAX } from './peers/fan-out.ts'
import type { Ranges } from './ranges/ranges.ts'

interface ReplicaCatchUpParts extends Peers {
  readonly self: string
  readonly store: TaskStore<LiveRun>
  readonly ranges: Pick<Ranges, 'owners' | 'replica'>
  readonly requestTurnEnd: () => void
}

export type CatchUpResult = CallResponses['await-replica']

/** A takeover that lasts longer is waiting for a failing member. */
const TAKEOVER_WAIT_MS = 500
/** How long an owner waits for a replica. */
const REPLICA_WAIT_MS = 1000
const OWNER_TIMEOUT_MS = CATCH_UP_MS_MAX - TAKEOVER_WAIT_MS
const POLL_MS = 5

export class ReplicaCatchUp {
  readonly #parts: ReplicaCatchUpParts
  readonly #stopped = new AbortController()

  constructor(parts: ReplicaCatchUpParts) {
    this.#parts = parts
  }

  stop(): void {
    this.#stopped.abort()
  }

  /** Waits a limited time for the changes that the owners of these ranges have now, and applies them. */
  async catchUp(ranges: readonly number[]): Promise<CatchUpResult> {
    const { owners } = this.#parts.ranges
    await this.#awaitTakeovers(ranges)
    const byOwner = Map.groupBy(ranges, range => owners.nodeFor(range))
    const results = await Promise.all([...byOwner].map(([owner, own]) => this.#awaitChangesOf(owner, own)))
    await this.#parts.store.mesh.applyDeferredIn(ranges)
    return { mayLag: results.some(({ mayLag }) => mayLag) }
  }

  async #awaitChangesOf(owner: string | undefined, ranges: readonly number[]): Promise<CatchUpResult> {
    const { self, store, ranges: local, requestTurnEnd } = this.#parts
    if (owner === undefined || owner === self)
      return { mayLag: !ranges.every(range => local.owners.owns(range)) }
    // A node that cannot write would never confirm the changes.
    if (store.writesBlockedBy !== undefined) return { mayLag: true }
    const request = {
      method: 'await-replica',
      ranges: encodeRangeSet(ranges),
      store: store.identity.meta.store,
    } as const
    const response = ask(this.#parts, owner, request, OWNER_TIMEOUT_MS)
    requestTurnEnd()
    try {
      return await response
    } catch (error) {
      if (!isCarillonError(error)) throw error
      // The owner may be unreachable.
      return { mayLag: true }
    }
  }

  /** Handles the call on the owner. Waits a limited time until the replica has confirmed this node's current changes. */
  async awaitReplica(request: CallRequest<'await-replica'>): Promise<CatchUpResult> {
    const { self, ranges: local } = this.#parts
    const ranges = [...decodeRangeSet(request.ranges)]
    await this.#awaitTakeovers(ranges)
    const isOwner = ranges.every(range => local.owners.nodeFor(range) === self)
    const awaited = ranges
      .flatMap(range => local.replica(range) ?? [])
      .map(replica => ({ replica, applied: replica.applied }))
    const hasConfirmed = (): boolean =>
      awaited.every(({ replica, applied }) => replica.confirmed(request.store).contains(applied))
    await this.#waitUntil(hasConfirmed, REPLICA_WAIT_MS)
    return { mayLag: !isOwner || !hasConfirmed() }
  }

  /** A node that is taking a range over may still lack the previous owner's last changes. */
  #awaitTakeovers(ranges: readonly number[]): Promise<void> {
    const isTakingOver = (range: number): boolean => this.#parts.ranges.replica(range)?.role === 'activating'
    return this.#waitUntil(() => !ranges.some(isTakingOver), TAKEOVER_WAIT_MS)
  }

  #waitUntil(isDone: () => boolean, forMs: number): Promise<void> {
    return waitUntil(this.#parts.clock, isDone, { forMs, pauseMs: POLL_MS, signal: this.#stopped.signal })
  }
}
