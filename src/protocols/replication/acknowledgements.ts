/**
 * Decides when a change is acknowledged (docs/internals/replication.md, rules 1 and 16). Enough members of the current
 * replica set, which may include the writer, must have synced it. The write quorum W is computed from the roster rather
 * than from live members, so an isolated member cannot form a quorum (trace 3).
 *
 * - `majority` requires W replicas with persistent storage.
 * - `any` requires one replica, and `up` requires every live replica. In-memory replicas count for both.
 * - `all` requires every member of the current and unretired former replica sets, including W with persistent storage.
 *   This makes a cancellation firm.
 *
 * Waiting changes are queued by actor and level, in sequence order. The replicas' progress determines which prefix of a
 * queue is acknowledged, so the remaining changes are not examined.
 */

import { upperBound } from '../../lib/collections/upper-bound.ts'
import type { Dot } from '../../model/task/versions.ts'
import type { Replica } from './range/replica.ts'
import type { VersionVector } from './version-vector.ts'

export type AckLevel = 'any' | 'up' | 'majority' | 'all'

/** Called with the number of replicas that have the change. */
export type AckCallback = (copies: number) => void

/**
 * Returns the default acknowledgement level, normally `majority`. A mesh of two waits for all live replicas (`up`)
 * instead, so that it keeps working when one member is down.
 */
export function defaultAckLevel(rosterSize: number): AckLevel {
  return rosterSize === 2 ? 'up' : 'majority'
}

export interface AckView {
  readonly list: readonly string[]
  readonly quorum: number
  /** Members that replicated the range earlier and may still have changes that the current replicas lack. */
  readonly former: ReadonlySet<string>
  isLive(store: string): boolean
  /** Returns the version vector that a member has synced. */
  confirmed(store: string): VersionVector
  /** Returns true if the member counts as having persistent storage. */
  isDurable(store: string): boolean
}

interface WaitingChange extends Dot {
  readonly copies: AckLevel
  readonly done: AckCallback
}

interface AckQueue {
  readonly actor: number
  readonly copies: AckLevel
  /** Sorted by sequence number, then by arrival. */
  waiting: WaitingChange[]
}

const NO_MEMBERS: ReadonlySet<string> = new Set()

export class Acknowledgements {
  readonly #queues = new Map<string, AckQueue>()
  #length = 0

  get length(): number {
    return this.#length
  }

  /** Calls `done` once enough replicas have the change. Returns a function that cancels the wait. */
  wait(dot: Dot, copies: AckLevel, done: AckCallback): () => void {
    const waiting = { actor: dot.actor, n: dot.n, copies, done }
    this.#addWait(waiting)
    return () => this.#cancelWait(waiting)
  }

  /** Makes the callers that wait for one change wait for another change instead. */
  redirect(from: Dot, to: Dot): void {
    const all = [...this.#queues.values()].flatMap(({ actor, waiting }) =>
      actor === from.actor ? waiting : [],
    )
    for (const waiting of all.filter(({ n }) => n === from.n)) {
      this.#cancelWait(waiting)
      this.#addWait(Object.assign(waiting, to))
    }
  }

  #addWait(waiting: WaitingChange): void {
    const { actor, n, copies } = waiting
    const key = `${copies} ${actor}`
    let queue = this.#queues.get(key)
    if (queue === undefined) {
      queue = { actor, copies, waiting: [] }
      this.#queues.set(key, queue)
    }
    queue.waiting.splice(upperBound(queue.waiting, n, numberOf), 0, waiting)
    this.#length++
  }

  #cancelWait(waiting: WaitingChange): void {
    const key = `${waiting.copies} ${waiting.actor}`
    const queue = this.#queues.get(key)
    if (queue === undefined) return
    let i = upperBound(queue.waiting, waiting.n, numberOf) - 1
    while (i >= 0 && queue.waiting[i] !== waiting && queue.waiting[i]?.n === waiting.n) i--
    if (queue.waiting[i] !== waiting) return
    queue.waiting.splice(i, 1)
    this.#length--
    if (queue.waiting.length === 0) this.#queues.delete(key)
  }

  /** Invokes the callback of every change that has reached its acknowledgement level. */
  settle(view: AckView): void {
    if (this.#length === 0) return
    const callbacks: Array<() => void> = []
    for (const [key, queue] of this.#queues) {
      const end = upperBound(queue.waiting, confirmedUpTo(queue, view), numberOf)
      if (end === 0) continue
      const stillWaiting: WaitingChange[] = []
      for (const each of queue.waiting.slice(0, end)) {
        // Check each change individually, because a replica may have holes below its highest sequence number.
        const copies = this.acknowledgedCount(each, view)
        if (copies === undefined) stillWaiting.push(each)
        else callbacks.push(() => each.done(copies))
      }
      queue.waiting = stillWaiting.concat(queue.waiting.slice(end))
      this.#length -= end - stillWaiting.length
      if (queue.waiting.length === 0) this.#queues.delete(key)
    }
    for (const callback of callbacks) callback()
  }

  /**
   * Returns the number of replicas that have the change, or undefined if its acknowledgement level is not reached yet.
   */
  acknowledgedCount(waiting: Dot & { readonly copies: AckLevel }, view: AckView): number | undefined {
    const { copies } = waiting
    const count = countReplicas(waiting, view)
    const has = (store: string): boolean => view.confirmed(store).covers(waiting.actor, waiting.n)
    if (copies === 'any' || copies === 'up') {
      const isEnough = count >= 1 && (copies === 'any' || liveReplicasOf(view).every(has))
      return isEnough ? count : undefined
    }
    if (count < view.quorum) return undefined
    if (copies === 'all' && !(view.list.every(has) && [...view.former].every(has))) return undefined
    return count
  }

  /** Discards all waiting changes without invoking their callbacks. */
  clear(): void {
    this.#queues.clear()
    this.#length = 0
  }
}

export function ackViewOf(replica: Replica): AckView {
  // If no replica has persistent storage, in-memory replicas count as durable.
  const hasDisks = replica.list.some(store => replica.isDurable(store))
  const { open } = replica.lists
  const former = open.length === 0 ? NO_MEMBERS : new Set(open.flatMap(({ members }) => members))
  return {
    list: replica.list,
    quorum: replica.parts.view().quorum,
    former,
    isLive: store => replica.parts.view().isLive(store),
    confirmed: store => replica.confirmed(store),
    isDurable: store => !hasDisks || replica.isDurable(store),
  }
}

/**
 * Returns true if this node need not wait any longer for the change to replicate. Either a write quorum and the current
 * owner have it, or too few replicas are live to form a quorum. The owner matters because it would otherwise repeat a
 * run that finished here.
 */
export function isChangeReplicated(replica: Replica, acks: Acknowledgements, { actor, n }: Dot): boolean {
  if (n === 0) return true
  const isLacking = (store: string): boolean =>
    replica.peers.get(store)?.active === true && !replica.confirmed(store).covers(actor, n)
  if (acks.acknowledgedCount({ actor, n, copies: 'majority' }, ackViewOf(replica)) !== undefined)
    return !replica.others.some(isLacking)
  const view = replica.parts.view()
  return replica.list.filter(store => view.isLive(store)).length < view.quorum
}

/**
 * Returns true if all changes in `vector` have reached the default acknowledgement level, counting in-memory replicas.
 */
export function isVectorReplicated(replica: Replica, vector: VersionVector): boolean {
  const { list, parts } = replica
  const view = parts.view()
  const having = list.filter(store => replica.confirmed(store).contains(vector))
  if (defaultAckLevel(view.roster().length) === 'majority') return having.length >= view.quorum
  return having.length >= 1 && list.every(store => !view.isLive(store) || having.includes(store))
}

/** Counts the replicas that have the change and qualify for its acknowledgement level. */
export function countReplicas(
  { actor, n, copies }: Dot & { readonly copies: AckLevel },
  view: AckView,
): number {
  const needsDisk = copies !== 'any' && copies !== 'up'
  let count = 0
  for (const store of view.list)
    if (view.confirmed(store).covers(actor, n) && (!needsDisk || view.isDurable(store))) count++
  return count
}

function liveReplicasOf({ list, isLive }: AckView): readonly string[] {
  return list.filter(isLive)
}

/** Returns the highest sequence number that has reached the queue's acknowledgement level, ignoring holes. */
function confirmedUpTo({ actor, copies }: AckQueue, view: AckView): number {
  const reached = (store: string): number => view.confirmed(store).of(actor)
  const furthest = (): number => Math.max(0, ...view.list.map(reached))
  if (copies === 'any') return furthest()
  if (copies === 'up') return Math.min(furthest(), ...liveReplicasOf(view).map(reached))
  const most = highestReachedBy(view.quorum, view.list.filter(view.isDurable).map(reached))
  return copies === 'majority' ? most : Math.min(most, ...[...view.list, ...view.former].map(reached))
}

/** Returns the highest number that `count` of the numbers reach, or 0. Sorting so few numbers would cost more. */
function highestReachedBy(count: number, numbers: readonly number[]): number {
  let highest = 0
  for (const n of numbers) {
    if (n <= highest) continue
    let reaching = 0
    for (const other of numbers) if (other >= n) reaching++
    if (reaching >= count) highest = n
  }
  return highest
}

function numberOf({ n }: WaitingChange): number {
  return n
}
