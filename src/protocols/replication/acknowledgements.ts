/**
 * A change is acknowledged once enough stores of the range's list have synced it, the writer included; the list and W are those
 * at the time of the acknowledgement (docs/internals/replication.md, rules 1 and 16). W follows from the roster, never from the stores that are live: a store
 * that sees only itself acknowledges nothing (trace 3).
 *
 * `majority` needs W stores, `any` one, `up` every live store of the list, `all` every store of the list and of each former list
 * that is not retired: that makes a cancel firm. A copy in memory only counts for `any` and `up`; `all` needs every store's copy,
 * and W of them on disk.
 *
 * Waiting changes are queued by actor and required copies, in the order of n. How far the stores have an actor's changes tells
 * how many of a queue are acknowledged, so changes that go on waiting cost nothing.
 */

import type { Dot } from '../../model/task/versions.ts'
import type { Replica } from './range/replica.ts'
import type { VersionVector } from './version-vector.ts'

export type RequiredCopies = 'any' | 'up' | 'majority' | 'all'

/** Called with the number of stores of the list that have the change. */
export type Acknowledged = (copies: number) => void

/** The default: a majority; of two stores both, unless one is down. */
export function defaultCopies(rosterSize: number): RequiredCopies {
  return rosterSize === 2 ? 'up' : 'majority'
}

export interface AckView {
  readonly list: readonly string[]
  readonly quorum: number
  /** Members of lists that are not retired. */
  readonly former: ReadonlySet<string>
  isLive(store: string): boolean
  /** The version vector that a store has synced. */
  confirmed(store: string): VersionVector
  /** The store has a disk. */
  isDurable(store: string): boolean
}

interface WaitingChange extends Dot {
  readonly copies: RequiredCopies
  readonly done: Acknowledged
}

interface AckQueue {
  readonly actor: number
  readonly copies: RequiredCopies
  /** Sorted by n; equal ones in order of arrival. */
  waiting: WaitingChange[]
}

export class Acknowledgements {
  readonly #lines = new Map<string, AckQueue>()
  #length = 0

  get length(): number {
    return this.#length
  }

  /** Returns a function that stops waiting; `done` is not called after it. */
  wait(dot: Dot, copies: RequiredCopies, done: Acknowledged): () => void {
    const { actor, n } = dot
    const key = `${copies} ${actor}`
    let line = this.#lines.get(key)
    if (line === undefined) {
      line = { actor, copies, waiting: [] }
      this.#lines.set(key, line)
    }
    const waiting = { actor, n, copies, done }
    line.waiting.splice(endOf(line.waiting, n), 0, waiting)
    this.#length++
    return () => this.#giveUp(key, waiting)
  }

  #giveUp(key: string, waiting: WaitingChange): void {
    const line = this.#lines.get(key)
    if (line === undefined) return
    let i = endOf(line.waiting, waiting.n) - 1
    while (i >= 0 && line.waiting[i] !== waiting && line.waiting[i]?.n === waiting.n) i--
    if (line.waiting[i] !== waiting) return
    line.waiting.splice(i, 1)
    this.#length--
    if (line.waiting.length === 0) this.#lines.delete(key)
  }

  /** Calls back for every change that now has its copies. */
  settle(view: AckView): void {
    if (this.#length === 0) return
    const told: Array<() => void> = []
    for (const [key, line] of this.#lines) {
      const end = endOf(line.waiting, confirmedUpTo(line, view))
      if (end === 0) continue
      const kept: WaitingChange[] = []
      for (const each of line.waiting.slice(0, end)) {
        // Holes may remain below that n.
        const copies = this.copiesOf(each, view)
        if (copies === undefined) kept.push(each)
        else told.push(() => each.done(copies))
      }
      line.waiting = kept.concat(line.waiting.slice(end))
      this.#length -= end - kept.length
      if (line.waiting.length === 0) this.#lines.delete(key)
    }
    for (const tell of told) tell()
  }

  /** The number of stores that have the change; undefined while it has too few copies. */
  copiesOf(waiting: Dot & { readonly copies: RequiredCopies }, view: AckView): number | undefined {
    const { copies } = waiting
    const count = countOf(waiting, view)
    const has = (store: string): boolean => view.confirmed(store).covers(waiting.actor, waiting.n)
    if (copies === 'any' || copies === 'up') {
      const isEnough = count >= 1 && (copies === 'any' || liveOf(view).every(has))
      return isEnough ? count : undefined
    }
    if (count < view.quorum) return undefined
    if (copies === 'all' && !(view.list.every(has) && [...view.former].every(has))) return undefined
    return count
  }

  /** Callers of waiting changes get no answer from here. */
  clear(): void {
    this.#lines.clear()
    this.#length = 0
  }
}

export function ackViewOf(replica: Replica): AckView {
  // If no store of the list has a disk, copies in memory count.
  const hasDisks = replica.list.some(store => replica.isDurable(store))
  const former = new Set<string>()
  for (const { members } of replica.lists.open) for (const store of members) former.add(store)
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
 * True if the change is on W disks and at the range's present owner, or if too few stores of the list are live for that. An owner
 * that lacks the change would start again what ended here.
 */
export function isChangeReplicated(replica: Replica, acks: Acknowledgements, { actor, n }: Dot): boolean {
  if (n === 0) return true
  const isLacking = (store: string): boolean =>
    replica.peers.get(store)?.active === true && !replica.confirmed(store).covers(actor, n)
  if (acks.copiesOf({ actor, n, copies: 'majority' }, ackViewOf(replica)) !== undefined)
    return !replica.others.some(isLacking)
  const view = replica.parts.view()
  return replica.list.filter(store => view.isLive(store)).length < view.quorum
}

/** True if everything that the version vector covers has the default number of copies, disk or not. */
export function hasCopies(replica: Replica, vector: VersionVector): boolean {
  const { list, parts } = replica
  const view = parts.view()
  const having = list.filter(store => replica.confirmed(store).contains(vector))
  if (defaultCopies(view.roster().length) === 'majority') return having.length >= view.quorum
  return having.length >= 1 && list.every(store => !view.isLive(store) || having.includes(store))
}

/** The number of stores of the list that have the change and count for `copies`. */
export function countOf(
  { actor, n, copies }: Dot & { readonly copies: RequiredCopies },
  view: AckView,
): number {
  const counts = (store: string): boolean => copies === 'any' || copies === 'up' || view.isDurable(store)
  return view.list.filter(store => counts(store) && view.confirmed(store).covers(actor, n)).length
}

function liveOf({ list, isLive }: AckView): readonly string[] {
  return list.filter(isLive)
}

/** The n up to which the queue's changes have their copies, except for holes. */
function confirmedUpTo({ actor, copies }: AckQueue, view: AckView): number {
  const reached = (store: string): number => view.confirmed(store).of(actor)
  const furthest = (): number => Math.max(0, ...view.list.map(reached))
  if (copies === 'any') return furthest()
  if (copies === 'up') return Math.min(furthest(), ...liveOf(view).map(reached))
  const onDisk = view.list.filter(store => view.isDurable(store)).map(reached)
  const most = onDisk.sort((a, b) => b - a)[view.quorum - 1] ?? 0
  return copies === 'majority' ? most : Math.min(most, ...[...view.list, ...view.former].map(reached))
}

/** The index after the last entry with at most this n. */
function endOf(waiting: readonly WaitingChange[], n: number): number {
  let [from, to] = [0, waiting.length]
  if (to > 0 && (waiting[to - 1] as WaitingChange).n <= n) return to
  while (from < to) {
    const middle = (from + to) >> 1
    if ((waiting[middle] as WaitingChange).n <= n) from = middle + 1
    else to = middle
  }
  return from
}
