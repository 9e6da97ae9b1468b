/**
 * Keeps a snapshot of each long rate window on every node, in memory and on disk. A new coordinator continues counting
 * from its snapshot.
 *
 * Invariant: a rate token is used only after a snapshot that counts it is on the coordinator's disk, and has reached
 * half of the other live nodes. Otherwise, a crash just after a burst would allow the same burst again. Tested by
 * test/testing/limits/limit-restarts.slow.test.ts.
 *
 * While the coordinator's storage is blocked, the disk of another node counts instead. One full disk must not stop a
 * limit in the whole mesh. A restarted node therefore sends its stored snapshots even if no handler declares a limit yet.
 */

import type { SharedStarts } from '../../model/wire/limits.ts'
import type { LimitsMesh } from './limit-peers.ts'
import { LEASE_MS, limitKeyToString } from './permit-coordinator.ts'
import { mergeAges } from './rate-window.ts'
import type { UsageStore } from './usage-store.ts'

interface UsageLogParts {
  /** Returns the monotonic time of the limits. */
  readonly now: () => number
  readonly epochNow: () => number
  readonly mesh: () => LimitsMesh | undefined
  /** Undefined if the node's storage does not survive a restart. */
  readonly store: UsageStore | undefined
  /** Called with the merged snapshot after usage has arrived from the disk or from another node. */
  readonly learned: (copy: SharedStarts) => void
  readonly requestTurnEnd: () => void
}

/** A limit per tenant has a snapshot for each tenant. As JSON, a snapshot needs a third of the memory. */
interface Snapshot {
  readonly json: string
  /** The ages in the snapshot are relative to this time. */
  readonly at: number
  readonly periodMs: number
}

/** The interval at which expired snapshots are removed. */
const SWEEP_MS = 10_000
/** How long a peer that has missed a snapshot waits for all snapshots to be sent again. */
const RESEND_MS = 300
/** When a node is lost, its peers exchange the snapshots of this period. It must exceed the time to detect a failure. */
const RECENT_MS = 30_000
const SNAPSHOTS_PER_MESSAGE_MAX = 200

export class UsageLog {
  readonly #parts: UsageLogParts
  /** The snapshots by limit key. */
  readonly #snapshots = new Map<string, Snapshot>()
  /** The start ID of each live peer that has been sent all snapshots. */
  #updatedPeers = new Map<string, string | undefined>()
  /** The start ID of each peer that was live at the last check. */
  #knownPeers = new Map<string, string | undefined>()
  #checkedNodes: ReturnType<LimitsMesh['nodes']> | undefined
  #state: 'unread' | 'loading' | 'loaded'
  #sweptAt = Number.NEGATIVE_INFINITY
  /** The calls of `whenStored` that have not been answered. */
  readonly #syncWaiters = new Set<{ isSynced(): boolean; resolve(isStored: boolean): void }>()
  /** When `flush` must be called again, in monotonic ms. */
  nextAt = Number.POSITIVE_INFINITY

  constructor(parts: UsageLogParts) {
    this.#parts = parts
    this.#state = parts.store === undefined ? 'loaded' : 'unread'
  }

  get isLoading(): boolean {
    return this.#state === 'loading'
  }

  /** Reads the stored snapshots, unless that has already begun. */
  load(): void {
    if (this.#state !== 'unread') return
    this.#state = 'loading'
    const { store, learned, requestTurnEnd } = this.#parts
    store?.load(
      (stored, agoMs) => {
        const copy = aged(stored, agoMs)
        const key = limitKeyToString(copy)
        if (this.#snapshots.has(key) || isEmpty(copy)) this.#merge(copy)
        else this.#set(copy)
        learned(this.get(key) ?? copy)
      },
      () => {
        this.#state = 'loaded'
        requestTurnEnd()
      },
    )
  }

  get(key: string): SharedStarts | undefined {
    const known = this.#snapshots.get(key)
    return known && aged(JSON.parse(known.json), this.#parts.now() - known.at)
  }

  keys(): Iterable<string> {
    return this.#snapshots.keys()
  }

  /** Adds starts to the snapshot in memory. The coordinator stores and shares them when it learns of them. */
  remember(copy: SharedStarts): void {
    this.#set(merged(this.get(limitKeyToString(copy)), copy))
  }

  /** Makes the starts of a limit's tenants count for a longer period. A tenant may have no allowance that would report it. */
  extendPeriod(name: string, periodMs: number): void {
    for (const [key, snapshot] of this.#snapshots) {
      const copy = snapshot.periodMs < periodMs && key.startsWith(`${name}/`) ? this.get(key) : undefined
      if (copy?.handler === name) this.#set({ ...copy, periodMs })
    }
  }

  /** Adds the snapshots that another node has sent. */
  receive(copies: readonly SharedStarts[]): void {
    this.load()
    for (const copy of copies) this.#parts.learned(this.#merge(copy))
  }

  /** Resolves to true once the received snapshots are on this node's disk, or to false if they cannot be written now. */
  whenStored(): Promise<boolean> {
    const { store } = this.#parts
    if (store === undefined) return Promise.resolve(false)
    return new Promise(resolve => this.#syncWaiters.add({ isSynced: store.trackChanges(), resolve }))
  }

  /** Stores and sends this coordinator's snapshots. Returns a function that checks whether they would survive its crash. */
  record(copies: readonly SharedStarts[]): () => boolean {
    for (const copy of copies) {
      const known = this.#snapshots.get(limitKeyToString(copy))
      const { granted = [] }: Partial<SharedStarts> = known === undefined ? {} : JSON.parse(known.json)
      const version = granted.reduce(
        (max, each) => Math.max(max, each.version + 1),
        Math.floor(this.#parts.epochNow()),
      )
      // A process uses its tokens some time after the grant, so they are dated at the end of a lease.
      this.#merge({ ...copy, granted: copy.granted?.map(each => ({ ...each, version, ageMs: -LEASE_MS })) })
    }
    const keys = copies.map(limitKeyToString)
    const isStored = this.#trackStorage(keys)
    const peers = this.#livePeers
    let [confirmed, settled] = [0, 0]
    for (const { node } of peers)
      this.#send(node, keys, isConfirmed => {
        confirmed += Number(isConfirmed)
        settled++
      })
    // A coordinator whose messages keep failing loses its majority, which stops its grants.
    return () => isStored() && (2 * confirmed >= peers.length || settled === peers.length)
  }

  /**
   * Returns a function that checks whether some disk has the snapshots. While this node's storage is blocked, the check
   * also asks the peers. The coordinator's heartbeats repeat the check.
   */
  #trackStorage(keys: readonly string[]): () => boolean {
    const { store, now } = this.#parts
    if (store === undefined) return () => true
    const isSynced = store.trackChanges()
    let isOnPeer = false
    /** When each peer may be asked again, in monotonic ms. */
    const askAt = new Map<string, number>()
    return () => {
      if (isSynced() || isOnPeer) return true
      for (const { node } of store.isBlocked ? this.#livePeers : []) {
        if (now() < (askAt.get(node) ?? Number.NEGATIVE_INFINITY)) continue
        askAt.set(node, Number.POSITIVE_INFINITY)
        const done = (isConfirmed: boolean): void => {
          isOnPeer ||= isConfirmed
          askAt.set(node, now() + RESEND_MS)
        }
        this.#send(node, keys, done, true)
      }
      return isOnPeer
    }
  }

  /** Writes the changes, and sends all snapshots to the peers that have joined, restarted or missed a message. */
  flush(): void {
    for (const waiter of this.#syncWaiters) {
      if (!waiter.isSynced() && this.#parts.store?.isBlocked !== true) continue
      this.#syncWaiters.delete(waiter)
      waiter.resolve(waiter.isSynced())
    }
    if (this.#parts.store?.wasUsed === true) this.load()
    if (this.#state !== 'loaded') return
    const now = this.#parts.now()
    if (now >= this.#sweptAt + SWEEP_MS) this.#sweep(now)
    this.#parts.store?.flush()
    const nodes = this.#parts.mesh()?.nodes()
    if (nodes === this.#checkedNodes && now < this.nextAt) return
    this.#checkedNodes = nodes
    this.nextAt = Number.POSITIVE_INFINITY
    const before = this.#updatedPeers
    const peers = new Map(this.#livePeers.map(({ node, start }) => [node, start]))
    this.#updatedPeers = new Map(peers)
    // A crashed coordinator's last snapshots may have reached this node, but not the next coordinator.
    const hasLostPeer = [...this.#knownPeers].some(
      ([node, start]) => !peers.has(node) || peers.get(node) !== start,
    )
    this.#knownPeers = peers
    for (const [node, start] of peers) {
      if (!before.has(node) || before.get(node) !== start)
        this.#sendChangedSince(node, Number.NEGATIVE_INFINITY)
      else if (hasLostPeer) this.#sendChangedSince(node, now - RECENT_MS)
    }
  }

  #sendChangedSince(node: string, since: number): void {
    this.#send(
      node,
      [...this.#snapshots].flatMap(([key, { at }]) => (at >= since ? [key] : [])),
    )
  }

  get #livePeers(): ReturnType<LimitsMesh['nodes']> {
    const mesh = this.#parts.mesh()
    return mesh?.nodes().filter(({ node, isLive }) => isLive && node !== mesh.self) ?? []
  }

  /** Sends one message at a time, so that the snapshots of many tenants cannot fill the link. */
  #send(
    node: string,
    keys: readonly string[],
    done?: (isConfirmed: boolean) => void,
    needsSync?: true,
    index = 0,
  ): void {
    const mesh = this.#parts.mesh()
    if (mesh === undefined || index >= keys.length) return done?.(true)
    const next = index + SNAPSHOTS_PER_MESSAGE_MAX
    const copies = keys.slice(index, next).flatMap(key => this.get(key) ?? [])
    const request = { method: 'permits', from: mesh.self, asks: [], grants: [], copies, needsSync } as const
    mesh.send(node, request, response => {
      this.#parts.requestTurnEnd()
      if (response?.isUnstored === true) return done?.(false)
      if (response !== undefined) return this.#send(node, keys, done, needsSync, next)
      this.#updatedPeers.delete(node)
      this.nextAt = Math.min(this.nextAt, this.#parts.now() + RESEND_MS)
      done?.(false)
    })
  }

  #merge(copy: SharedStarts): SharedStarts {
    const key = limitKeyToString(copy)
    const result = merged(this.get(key), copy)
    this.#set(result)
    this.#parts.store?.set(key, isEmpty(result) ? undefined : result)
    return result
  }

  #set(copy: SharedStarts): void {
    const key = limitKeyToString(copy)
    if (isEmpty(copy)) this.#snapshots.delete(key)
    else
      this.#snapshots.set(key, { json: JSON.stringify(copy), at: this.#parts.now(), periodMs: copy.periodMs })
  }

  #sweep(now: number): void {
    this.#sweptAt = now
    for (const [key, { at, periodMs }] of this.#snapshots) {
      if (now < at + periodMs + LEASE_MS) continue
      this.#snapshots.delete(key)
      this.#parts.store?.set(key, undefined)
    }
  }
}

function merged(known: SharedStarts | undefined, copy: SharedStarts): SharedStarts {
  // Keep the higher count, because a new coordinator may know less about a dead process.
  const starts = new Map(known?.starts)
  for (const [process, ages] of copy.starts) starts.set(process, mergeAges(starts.get(process) ?? [], ages))
  // Granted tokens can be returned, so their latest count wins instead.
  const granted = new Map(known?.granted?.map(each => [each.process, each]))
  for (const each of copy.granted ?? [])
    if (each.version > (granted.get(each.process)?.version ?? Number.NEGATIVE_INFINITY))
      granted.set(each.process, each)
  return { ...copy, starts: [...starts], granted: [...granted.values()] }
}

/** Returns the snapshot as it is `agoMs` later, without the starts that have left the rate window. */
function aged(copy: SharedStarts, agoMs: number): SharedStarts {
  const starts = copy.starts.flatMap(([process, ages]) => {
    const recent = ages
      .map(([age, count]) => [age + agoMs, count] as const)
      .filter(([age]) => age < copy.periodMs)
    return recent.length === 0 ? [] : [[process, recent] as const]
  })
  const granted = copy.granted
    ?.map(each => ({ ...each, ageMs: each.ageMs + agoMs }))
    .filter(({ ageMs }) => ageMs < copy.periodMs)
  return { ...copy, starts, granted }
}

function isEmpty({ starts, granted = [] }: SharedStarts): boolean {
  return starts.length + granted.length === 0
}
