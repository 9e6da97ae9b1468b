/**
 * Records which node owned each range over time, as seen by this node. A view change that moves ranges adds a snapshot
 * of all owners.
 *
 * - `h v <at>`: the owners from that time on, newest first.
 * - `h s`: the last time at which this store was observing changes.
 *
 * Entries are added to the run history's next write, so they cost no extra write. For a period that this node did not
 * observe, the owner is reported as unknown.
 */

import { hexOf, writeSortableF64 } from '../../../lib/bytes.ts'
import { parseChecksummedJson, toChecksummedJson } from '../../../lib/checksum.ts'
import { hashText } from '../../../model/task/ids/derived-ids.ts'
import { type Actors, START_PREFIX_BYTES } from '../../../model/task/versions.ts'
import type { StoreOp } from '../../../ports/store.ts'
import type { RetryingStore, SharedStore } from '../retrying-store.ts'
import { START_ID_KEY_RANGE, startIdKey } from './history-format.ts'

const HISTORY_PREFIX = 0x68
const OWNERS_PREFIX = 0x76
export const LAST_OBSERVED_KEY = Uint8Array.of(HISTORY_PREFIX, 0x73)
/** The maximum number of snapshots per day. After that, the owners are recorded as unknown. */
const SNAPSHOTS_PER_DAY_MAX = 200
const DAY_MS = 86_400_000
/** The minimum interval between writes of the last-observed timestamp while the range owners do not change. */
const SEEN_UPDATE_INTERVAL_MS = 60_000
/** The number of recent snapshots kept in memory, because they may not have been written yet. */
const RECENT_SNAPSHOTS_MAX = 50
const PAGE_SIZE = 100
const NODES_MAX = 255

interface OwnersSnapshot {
  readonly at: number
  readonly nodes: readonly string[]
  /** Base64 with one byte per range: the owner's 1-based index in `nodes`, or 0 if the range had no owner. */
  readonly owners: string
  /** This node did not observe the ownership between this time and `at`. */
  readonly unseenFrom?: number | undefined
}

export class OwnershipHistory {
  readonly #store: Pick<RetryingStore, 'cursor' | 'clear'>
  readonly #now: () => number
  /** The most recent snapshots, oldest first. */
  #recentSnapshots: OwnersSnapshot[] = []
  #pendingWrites: StoreOp[] = []
  #lastObservedAt = Number.NEGATIVE_INFINITY
  #unobservedSince: number | undefined
  #latestHash = ''
  #day = 0
  #snapshotsToday = 0
  #renewedAt: number

  constructor(store: Pick<RetryingStore, 'cursor' | 'clear'>, now: () => number) {
    this.#store = store
    this.#now = now
    this.#renewedAt = now()
  }

  /**
   * Restores the time at which the previous process stopped observing range ownership. `seen` is that timestamp as
   * stored.
   */
  open(seen: Uint8Array | undefined): void {
    if (seen === undefined) return
    this.#unobservedSince = parseChecksummedJson(seen, 'the timestamp of the ownership history', Number)
    // Expiry is due on the next calendar day, because a process may never live for a whole day.
    this.#renewedAt = Math.floor(this.#unobservedSince / DAY_MS) * DAY_MS
  }

  /** Records the owners after a view change, unless they are the same as before. */
  recordOwners(ranges: number, ownerOf: (range: number) => string | undefined): void {
    const nodes: string[] = []
    const owners = new Uint8Array(ranges)
    for (let range = 0; range < ranges; range++) {
      const node = ownerOf(range)
      if (node === undefined) continue
      if (!nodes.includes(node) && nodes.length < NODES_MAX) nodes.push(node)
      owners[range] = nodes.indexOf(node) + 1
    }
    const text = Buffer.from(owners).toString('base64')
    const hash = hashText(`${nodes.join()} ${text}`)
    if (hash === this.#latestHash) return
    this.#latestHash = hash
    this.#add({ at: this.#now(), nodes, owners: text })
  }

  #add(snapshot: OwnersSnapshot): void {
    const day = Math.floor(snapshot.at / DAY_MS)
    if (day !== this.#day) [this.#day, this.#snapshotsToday] = [day, 0]
    if (++this.#snapshotsToday > SNAPSHOTS_PER_DAY_MAX) {
      this.#unobservedSince ??= snapshot.at
      return
    }
    const entry =
      this.#unobservedSince === undefined ? snapshot : { ...snapshot, unseenFrom: this.#unobservedSince }
    this.#unobservedSince = undefined
    this.#recentSnapshots = [...this.#recentSnapshots.slice(1 - RECENT_SNAPSHOTS_MAX), entry]
    this.#pendingWrites.push({ type: 'put', key: keyOf(snapshot.at), value: toChecksummedJson(entry) })
  }

  /** Returns the pending writes, for the caller to add to its own batch. */
  takeOps(): readonly StoreOp[] {
    const now = this.#now()
    const ops = this.#pendingWrites
    this.#pendingWrites = []
    if (
      this.#recentSnapshots.length === 0 ||
      (ops.length === 0 && Math.abs(now - this.#lastObservedAt) < SEEN_UPDATE_INTERVAL_MS)
    )
      return ops
    this.#lastObservedAt = now
    return [...ops, { type: 'put', key: LAST_OBSERVED_KEY, value: toChecksummedJson(now) }]
  }

  /** Returns the node that owned the range at a past time, or undefined if that is unknown. */
  async ownerAt(range: number, at: number): Promise<string | undefined> {
    let after: OwnersSnapshot | undefined
    for (const snapshot of this.#recentSnapshots.toReversed()) {
      if (snapshot.at <= at) return ownerOf(snapshot, after, range, at)
      after = snapshot
    }
    const cursor = this.#store.cursor({
      gte: keyOf(after?.at ?? this.#now()),
      lt: Uint8Array.of(HISTORY_PREFIX, OWNERS_PREFIX + 1),
    })
    try {
      for (;;) {
        const page = await cursor.next(PAGE_SIZE)
        if (page.length === 0) return undefined
        for (const [, value] of page) {
          const snapshot = parseChecksummedJson(
            value,
            'the ownership history',
            read => read as OwnersSnapshot,
          )
          if (snapshot.at <= at) return ownerOf(snapshot, after, range, at)
          after = snapshot
        }
      }
    } finally {
      await cursor.close()
    }
  }

  /** Deletes snapshots older than `before`. Call this periodically. */
  async expireBefore(before: number): Promise<void> {
    const now = this.#now()
    const latest = this.#recentSnapshots.at(-1)
    if (now - this.#renewedAt < DAY_MS) return
    this.#renewedAt = now
    // Write the latest snapshot again, so that unchanged owners do not expire.
    if (latest !== undefined && latest.at < now - DAY_MS) this.#add({ ...latest, at: now })
    await this.#store.clear({ gte: keyOf(before), lt: Uint8Array.of(HISTORY_PREFIX, OWNERS_PREFIX + 1) })
  }
}

function ownerOf(
  snapshot: OwnersSnapshot,
  after: OwnersSnapshot | undefined,
  range: number,
  at: number,
): string | undefined {
  if (after?.unseenFrom !== undefined && at > after.unseenFrom) return undefined
  return snapshot.nodes[(Buffer.from(snapshot.owners, 'base64')[range] ?? 0) - 1]
}

/** The timestamp is negated so that keys sort newest first. */
function keyOf(at: number): Uint8Array {
  const key = new Uint8Array(10)
  key.set([HISTORY_PREFIX, OWNERS_PREFIX])
  writeSortableF64(key, 2, -at)
  return key
}

// --- Maps start IDs to node names. A history entry stores only the start ID of the process that wrote the outcome.

export class NodesByStartId {
  readonly #store: Pick<SharedStore, 'cursor'>
  readonly #nodes = new Map<string, string>()
  #pendingWrites: StoreOp[] = []
  actors: Actors | undefined
  /** The start ID prefix of this process. */
  own: Uint8Array = new Uint8Array(START_PREFIX_BYTES)

  constructor(store: Pick<SharedStore, 'cursor'>) {
    this.#store = store
  }

  /** The name of this node. */
  node = ''

  async open(own: Uint8Array, node: string): Promise<void> {
    this.node = node
    this.own = own.slice(0, START_PREFIX_BYTES)
    const cursor = this.#store.cursor(START_ID_KEY_RANGE)
    try {
      for (;;) {
        const page = await cursor.next(1000)
        if (page.length === 0) break
        for (const [key, value] of page)
          this.#nodes.set(hexOf(key.subarray(2)), Buffer.from(value).toString())
      }
    } finally {
      await cursor.close()
    }
    this.learn(own, node)
  }

  learn(start: Uint8Array, node: string): void {
    const name = hexOf(start.subarray(0, START_PREFIX_BYTES))
    if (this.#nodes.get(name) === node) return
    this.#nodes.set(name, node)
    this.#pendingWrites.push({ type: 'put', key: startIdKey(start), value: Buffer.from(node) })
  }

  takeOps(): StoreOp[] {
    const ops = this.#pendingWrites
    this.#pendingWrites = []
    return ops
  }

  /** Returns the actor's start ID prefix, or this process's prefix if there is no actor. */
  of(actor: number): Uint8Array {
    if (actor < 0 || this.actors === undefined) return this.own
    return this.actors.startIdOf(actor).subarray(0, START_PREFIX_BYTES)
  }

  /** Returns the node of a start ID, or undefined if it is unknown. */
  nodeOf(start: Uint8Array): string | undefined {
    return this.#nodes.get(hexOf(start.subarray(0, START_PREFIX_BYTES)))
  }

  /** All known nodes, by start ID prefix in hex. */
  get all(): ReadonlyMap<string, string> {
    return this.#nodes
  }
}
