/**
 * Brings a replica up to date before it answers a query of the run history in place of a range's owner.
 *
 * Invariant: a replica's answer includes every run that the owner had finished when the query arrived. Otherwise a list
 * could omit a run that an earlier list or a result has shown, because a replica lags.
 *
 * The history must stay readable during a failure. A replica therefore answers without the owner's latest changes if it
 * cannot call the owner, if it cannot store those changes, or if a takeover has stalled.
 */

import { CarillonError, isCarillonError } from '../../errors.ts'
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
import type { Ranges } from './ranges/ranges.ts'

interface ReplicaCatchUpParts extends Peers {
  readonly store: TaskStore<LiveRun>
  readonly ranges: Pick<Ranges, 'owners' | 'replica'>
  readonly requestTurnEnd: () => void
}

/** A takeover that lasts longer is waiting for a failing member. The range then counts as having no responsive owner. */
const TAKEOVER_WAIT_MS = 500
/** How long an owner waits for a replica. */
const REPLICA_WAIT_MS = 1000
const POLL_MS = 5
/** This is shorter than the timeout of the query that waits for the response (peers/fan-out.ts). */
const OWNER_TIMEOUT_MS = 2000

export class ReplicaCatchUp {
  readonly #parts: ReplicaCatchUpParts
  readonly #stopped = new AbortController()

  constructor(parts: ReplicaCatchUpParts) {
    this.#parts = parts
  }

  stop(): void {
    this.#stopped.abort()
  }

  /** Resolves once this node's history of the ranges is current, or with the error to send instead of an answer. */
  async catchUp(ranges: readonly number[]): Promise<CarillonError | undefined> {
    const { owners } = this.#parts.ranges
    const replicated = (await this.#withoutStalledTakeovers(ranges)).filter(range => !owners.owns(range))
    if (replicated.some(range => this.#parts.ranges.replica(range)?.role !== 'replica')) return laggingError()
    const byOwner = Map.groupBy(replicated, range => owners.nodeFor(range))
    const lags = await Promise.all([...byOwner].map(([owner, own]) => this.#lagsBehind(owner, own)))
    if (lags.includes(true)) return laggingError()
    await this.#parts.store.mesh.applyDeferredIn(ranges)
    return undefined
  }

  /** Only the owner's NOT_OWNER counts as a lag. Version 0.5.0 rejects the call as INVALID. */
  async #lagsBehind(owner: string | undefined, ranges: readonly number[]): Promise<boolean> {
    if (owner === undefined || this.#parts.store.writesBlockedBy !== undefined) return false
    const { store } = this.#parts.store.identity.meta
    const request = { method: 'await-replica', ranges: encodeRangeSet(ranges), store } as const
    const response = ask(this.#parts, owner, request, OWNER_TIMEOUT_MS)
    this.#parts.requestTurnEnd()
    try {
      await response
      return false
    } catch (error) {
      if (!isCarillonError(error)) throw error
      return error.code === 'NOT_OWNER'
    }
  }

  /** Handles the call on the owner. Resolves once the replica has confirmed the changes that this node has now. */
  async awaitReplica(request: CallRequest<'await-replica'>): Promise<CallResponses['await-replica']> {
    const { ranges } = this.#parts
    const requested = await this.#withoutStalledTakeovers([...decodeRangeSet(request.ranges)])
    const checks = requested.map(range => {
      const replica = ranges.replica(range)
      if (replica === undefined || !ranges.owners.owns(range)) throw laggingError()
      const { applied } = replica
      return () => replica.confirmed(request.store).contains(applied)
    })
    const hasCaughtUp = (): boolean => checks.every(check => check())
    await this.#waitUntil(hasCaughtUp, REPLICA_WAIT_MS)
    if (!hasCaughtUp()) throw laggingError()
    return {}
  }

  /** Waits briefly for the ranges that this node is taking over, and omits those that it is then still taking over. */
  async #withoutStalledTakeovers(ranges: readonly number[]): Promise<number[]> {
    const isTakingOver = (range: number): boolean => this.#parts.ranges.replica(range)?.role === 'activating'
    await this.#waitUntil(() => !ranges.some(isTakingOver), TAKEOVER_WAIT_MS)
    return ranges.filter(range => !isTakingOver(range))
  }

  #waitUntil(isDone: () => boolean, forMs: number): Promise<void> {
    return waitUntil(this.#parts.clock, isDone, { forMs, pauseMs: POLL_MS, signal: this.#stopped.signal })
  }
}

function laggingError(): CarillonError {
  return new CarillonError('NOT_OWNER', 'The latest runs have not reached this node yet. Retry the call.')
}
