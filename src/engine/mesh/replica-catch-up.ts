/**
 * Brings a replica up to date before it answers a query of the run history in place of a range's owner. Otherwise a list
 * could omit a run that an earlier list or a result has shown, because a replica lags.
 *
 * Catching up only delays an answer, and never rejects the query. The history must stay readable while a node, a disk
 * or a link is failing, so the replica answers with the changes that it has when the time limit expires.
 */

import { isCarillonError } from '../../errors.ts'
import { waitUntil } from '../../lib/try-again.ts'
import {
  type CallRequest,
  type CallResponses,
  decodeRangeSet,
  encodeRangeSet,
} from '../../model/wire/calls.ts'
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

  /** Resolves once this node has applied the changes that the owners of these ranges have now. */
  async catchUp(ranges: readonly number[]): Promise<void> {
    const { owners } = this.#parts.ranges
    await this.#awaitTakeovers(ranges)
    const byOwner = Map.groupBy(ranges, range => owners.nodeFor(range))
    await Promise.all([...byOwner].map(([owner, own]) => this.#awaitChangesOf(owner, own)))
    await this.#parts.store.mesh.applyDeferredIn(ranges)
  }

  async #awaitChangesOf(owner: string | undefined, ranges: readonly number[]): Promise<void> {
    const { self, store, requestTurnEnd } = this.#parts
    // A node that cannot write would never confirm the changes.
    if (owner === undefined || owner === self || store.writesBlockedBy !== undefined) return
    const request = { ranges: encodeRangeSet(ranges), store: store.identity.meta.store }
    const response = ask(this.#parts, owner, { method: 'await-replica', ...request }, OWNER_TIMEOUT_MS)
    requestTurnEnd()
    // The owner may be unreachable, or may run version 0.5.0, which lacks the call.
    await response.catch((error: unknown) => {
      if (!isCarillonError(error)) throw error
    })
  }

  /** Handles the call on the owner. Resolves once the replica has confirmed the changes that this node has now. */
  async awaitReplica(request: CallRequest<'await-replica'>): Promise<CallResponses['await-replica']> {
    const ranges = [...decodeRangeSet(request.ranges)]
    await this.#awaitTakeovers(ranges)
    const awaited = ranges
      .flatMap(range => this.#parts.ranges.replica(range) ?? [])
      .map(replica => ({ replica, applied: replica.applied }))
    await this.#waitUntil(
      () => awaited.every(({ replica, applied }) => replica.confirmed(request.store).contains(applied)),
      REPLICA_WAIT_MS,
    )
    return {}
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
