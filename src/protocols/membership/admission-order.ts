/**
 * Lets new members join one at a time (docs/internals/membership.md). If several joined together, a range could lose most of
 * its replicas, and its calls would wait for a copy.
 *
 * The order needs no agreement. Each member admits only the waiting node with the lowest member ID, and only while no range
 * is being copied to a new replica. A disagreement admits two nodes together, which is safe.
 */

import type { ConnectedPeer } from './peers.ts'

/** A node that has waited this long is admitted regardless, because its callers are waiting too. */
export const ADMISSION_WAIT_MS_MAX = 30_000
/** A node loses its place after this many retry intervals without a request. */
const SILENT_INTERVALS_MAX = 3

/**
 * What a new member would find here. It has nothing to copy from an `empty` member. `copying` means that an earlier change
 * of members is not finished. `unreachable` means that the new member could move a range to a member that is down.
 */
export type ReplicaSetState = 'empty' | 'copying' | 'unreachable' | 'settled'

interface AdmissionOrderParts {
  /** The interval between a node's requests for admission. */
  readonly retryMs: number
  readonly replicaSets: () => ReplicaSetState
  /** Returns the connected nodes that are not members yet. */
  readonly newNodes: () => readonly ConnectedPeer[]
}

export class AdmissionOrder {
  readonly #parts: AdmissionOrderParts
  /** When each node last asked for admission, in monotonic ms. */
  readonly #askedAt = new WeakMap<ConnectedPeer, number>()

  constructor(parts: AdmissionOrderParts) {
    this.#parts = parts
  }

  /** Handles a request for admission. If this returns false, the node has to repeat its request. */
  isNext(peer: ConnectedPeer, now: number): boolean {
    const { retryMs, replicaSets, newNodes } = this.#parts
    this.#askedAt.set(peer, now)
    const state = replicaSets()
    if (state === 'empty' || now - peer.since >= ADMISSION_WAIT_MS_MAX) return true
    const isWaiting = (other: ConnectedPeer): boolean =>
      now - (this.#askedAt.get(other) ?? other.since) < SILENT_INTERVALS_MAX * retryMs
    const goesFirst = (other: ConnectedPeer): boolean => storeOf(other) < storeOf(peer) && isWaiting(other)
    return state === 'settled' && !newNodes().some(goesFirst)
  }
}

function storeOf({ hello }: ConnectedPeer): string {
  return hello?.record.store ?? ''
}
