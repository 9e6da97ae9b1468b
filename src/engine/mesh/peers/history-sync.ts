/**
 * Synchronizes run history between replicas. Each replica derives most of its history from task changes. The owner
 * sends the details that only it knows, called notes. A member that has copied a range also fetches the range's earlier
 * history.
 *
 * Delivery of notes is best effort. Failed sends are retried from a bounded queue.
 */

import { isCarillonError } from '../../../errors.ts'
import { CorruptBytes, toBase64 } from '../../../lib/bytes.ts'
import { waitUntil } from '../../../lib/time/try-again.ts'
import type { CallRequest } from '../../../model/wire/calls.ts'
import type { CopiedRuns, EncodedNotes } from '../../../model/wire/history.ts'
import { encodeRangeSet } from '../../../model/wire/range-set.ts'
import type { Timer } from '../../../ports/clock.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import type { HistoryTransfer } from '../../store/history/history-transfer.ts'
import type { RunHistoryStore, UnflushedRangeRun, WrittenNotes } from '../../store/history/run-history.ts'
import { ask, type Peers } from './ask.ts'
import type { CountPositions } from './counted-changes.ts'
import type { PeerLink } from './links.ts'

interface HistorySyncParts extends Peers {
  readonly self: string
  readonly past: RunHistoryStore
  readonly copies: HistoryTransfer
  readonly positions: CountPositions
  /** Returns the range's replica nodes, owner first. */
  readonly replicas: (range: number) => readonly string[]
  readonly applyDeferredIn: (ranges: Iterable<number>) => Promise<unknown> | undefined
  readonly links: () => Iterable<PeerLink>
  readonly view: () => MemberView
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void
}

/** The maximum size of the run history data in one message, in characters. */
const MESSAGE_CHARS_MAX = 1024 * 1024
/** The maximum size of the run history data queued for one node, in characters. */
const SEND_QUEUE_CHARS_MAX = 8 * 1024 * 1024
const RESPONSE_TIMEOUT_MS = 5000
const RETRY_MS = 5000
/** The wait is limited, because a range that waits for a copy must not delay the history of the other ranges. */
const CATCH_UP_WAIT = { pauseMs: 20, forMs: 2000 }
/** In a mesh, queries stop waiting for a member's history after this many consecutive failed fetches. */
const FAILED_FETCHES_MAX = 3
/** Beyond this number of tasks, a repeated query fetches its task's runs again. */
const TASK_FETCHES_MAX = 10_000
/** Further queries are retried, so that the fetches do not fill a link. */
const RUNNING_TASK_FETCHES_MAX = 200
/** Ranges that are copied within this window have their history fetched together. */
const BATCH_WINDOW_MS = 1000

/** A run or its notes, queued for delivery to a node. */
interface QueuedEntry {
  readonly range: number
  readonly chars: number
  readonly note?: EncodedNotes
  readonly run?: CopiedRuns['runs'][number]
}

export class HistorySync {
  readonly #parts: HistorySyncParts
  /** The send queue of each node. */
  readonly #sendQueues = new Map<string, QueuedEntry[]>()
  readonly #sending = new Set<string>()
  #sendTimer: Timer | undefined
  #copyTimer: Timer | undefined
  #isCopying = false
  /** For each copied range, the nodes whose history has been fetched. */
  readonly #fetchedFrom = new Map<number, Set<string>>()
  /**
   * History fetches to repeat if a member that was presumed lost returns. Maps the member to its ranges, and each range
   * to the time from which history is missing.
   */
  readonly #skippedFetches = new Map<string, Map<number, number>>()
  /** The number of consecutive failed fetches, by node. */
  readonly #failedFetches = new Map<string, number>()
  /** Queries about one task share its fetch, until another range arrives. */
  readonly #taskFetches = new Map<string, Promise<boolean>>()
  #runningTaskFetches = 0
  readonly #stopped = new AbortController()

  constructor(parts: HistorySyncParts) {
    this.#parts = parts
    parts.past.onNotesWritten = (notes, runs) => this.#replicateNotes(notes, runs)
    parts.copies.countedChanges = parts.positions
    parts.copies.onMissing = range => {
      this.#taskFetches.clear()
      this.#fetchedFrom.delete(range)
      this.#scheduleFetch(BATCH_WINDOW_MS)
    }
    if (parts.copies.missingSince.size > 0) this.#scheduleFetch(BATCH_WINDOW_MS)
  }

  get #isStopped(): boolean {
    return this.#stopped.signal.aborted
  }

  stop(): void {
    this.#stopped.abort()
    this.#sendTimer?.cancel()
    this.#copyTimer?.cancel()
  }

  // --- notes

  #replicateNotes(notes: readonly WrittenNotes[], runs: readonly UnflushedRangeRun[]): void {
    for (const { range, key, value } of notes) {
      const note = { range, key: toBase64(key), value: toBase64(value) }
      this.#add({ range, chars: note.value.length, note })
    }
    for (const { range, run } of runs) {
      const value = toBase64(run.value)
      this.#add({ range, chars: value.length, run: [run.kind, toBase64(run.place), value, ''] })
    }
    for (const node of this.#sendQueues.keys()) this.#send(node)
    this.#parts.requestTurnEnd()
  }

  #add(each: QueuedEntry): void {
    const { self, replicas } = this.#parts
    for (const node of replicas(each.range)) {
      if (node === self) continue
      const waiting = this.#sendQueues.get(node)
      if (waiting === undefined) this.#sendQueues.set(node, [each])
      else waiting.push(each)
    }
  }

  #send(node: string): void {
    const { link } = this.#parts
    const waiting = this.#sendQueues.get(node) ?? []
    const to = link(node)
    if (this.#isStopped || this.#sending.has(node)) return
    if (to === undefined || to.isFull) return this.#sendLater(node)
    const first = nextBatch(waiting, MESSAGE_CHARS_MAX)
    const notes = first.flatMap(({ note }) => note ?? [])
    const runs = first.flatMap(({ run }) => (run === undefined ? [] : [run]))
    this.#sending.add(node)
    ask(this.#parts, node, { method: 'run-notes', notes, runs }, RESPONSE_TIMEOUT_MS).then(
      () => {
        this.#sending.delete(node)
        waiting.splice(0, first.length)
        if (waiting.length === 0) this.#sendQueues.delete(node)
        else this.#send(node)
        this.#parts.requestTurnEnd()
      },
      () => {
        this.#sending.delete(node)
        this.#sendLater(node)
      },
    )
  }

  #sendLater(node: string): void {
    const waiting = this.#sendQueues.get(node) ?? []
    let chars = waiting.reduce((sum, each) => sum + each.chars, 0)
    while (chars > SEND_QUEUE_CHARS_MAX) chars -= waiting.shift()?.chars ?? chars
    if (this.#isStopped) return
    this.#sendTimer ??= this.#parts.clock.setTimer(RETRY_MS, () => {
      this.#sendTimer = undefined
      for (const [node] of this.#sendQueues) this.#retry(node)
      this.#parts.requestTurnEnd()
    })
  }

  /** Retries a node's queue, without the entries of ranges that the node no longer replicates. */
  #retry(node: string): void {
    const { replicas } = this.#parts
    const left = (this.#sendQueues.get(node) ?? []).filter(({ range }) => replicas(range).includes(node))
    if (left.length === 0) {
      this.#sendQueues.delete(node)
      return
    }
    if (!this.#sending.has(node)) this.#sendQueues.set(node, left)
    this.#send(node)
  }

  // --- fetching the history of copied ranges

  /** Repeats skipped fetches when a `gone` member returns, because it may hold the only copy of some runs. */
  viewChanged({ stores }: MemberView): void {
    for (const [store, ranges] of this.#skippedFetches) {
      const state = stores.find(each => each.store === store)?.state
      if (state === 'live') this.#parts.copies.fetchAgain(ranges)
      if (state === 'live' || state === undefined) this.#skippedFetches.delete(store)
    }
  }

  #skip(store: string, ranges: readonly number[]): void {
    const skipped = this.#skippedFetches.get(store) ?? new Map<number, number>()
    for (const range of ranges) {
      const since = this.#parts.copies.missingSince.get(range) ?? 0
      skipped.set(range, Math.min(since, skipped.get(range) ?? since))
    }
    this.#skippedFetches.set(store, skipped)
  }

  #scheduleFetch(ms: number): void {
    if (this.#isStopped) return
    this.#copyTimer ??= this.#parts.clock.setTimer(ms, () => {
      this.#copyTimer = undefined
      if (this.#isCopying) return
      this.#isCopying = true
      this.#fetchMissingHistory()
        .catch(this.#parts.failed)
        .finally(() => {
          this.#isCopying = false
          if (this.#parts.copies.missingSince.size > 0) this.#scheduleFetch(RETRY_MS)
        })
    })
  }

  /**
   * Fetches the missing history from every node, and deduplicates it. Current replicas may be new themselves, while
   * former replicas still have the history. A range stays incomplete while a member is `away`, because that member may
   * hold the only copy.
   */
  async #fetchMissingHistory(): Promise<void> {
    const { self, links, view, copies } = this.#parts
    for (const range of this.#fetchedFrom.keys())
      if (!copies.missingSince.has(range)) this.#fetchedFrom.delete(range)
    for (const { node } of [...links()]) {
      const ranges = new Map([...copies.missingSince].filter(([range]) => !this.#wasFetchedFrom(node, range)))
      if (node === self || ranges.size === 0) continue
      const sources = [...ranges.keys()].map(range => this.#sourcesOf(range))
      if (await this.#fetchHistoryFrom(node, ranges)) {
        for (const each of sources) each.add(node)
        this.#failedFetches.delete(node)
      } else this.#failedFetches.set(node, (this.#failedFetches.get(node) ?? 0) + 1)
    }
    const { others, awaited } = this.#sources()
    const isFetchedFrom = (members: typeof others, range: number): boolean =>
      members.every(({ node }) => this.#wasFetchedFrom(node, range))
    for (const range of copies.arrivedRanges) if (isFetchedFrom(awaited, range)) copies.markServable(range)
    const fetched = [...copies.missingSince.keys()].filter(range => isFetchedFrom(others, range))
    if (this.#isStopped || fetched.length === 0) return
    for (const range of fetched) this.#fetchedFrom.delete(range)
    for (const { store, state } of view().stores) if (state === 'gone') this.#skip(store, fetched)
    copies.markFetched(fetched)
  }

  /** Fetches a task's newest runs ahead of its range's history. Returns false if a member has not sent them. */
  fetchTask(range: number, task: string): Promise<boolean> {
    const known = this.#taskFetches.get(task)
    if (known !== undefined) return known
    const { others, awaited } = this.#sources()
    // A live member's link reopens shortly, and that member may hold the only copy.
    const lacksLink = others.some(
      ({ node, state }) => state === 'live' && this.#parts.link(node) === undefined,
    )
    if (lacksLink || this.#runningTaskFetches >= RUNNING_TASK_FETCHES_MAX) return Promise.resolve(false)
    if (this.#taskFetches.size >= TASK_FETCHES_MAX) this.#taskFetches.clear()
    const nodes = awaited.filter(({ node }) => !this.#wasFetchedFrom(node, range))
    const fetches = nodes.map(({ node }) => this.#fetchHistoryFrom(node, new Map([[range, 0]]), task))
    this.#runningTaskFetches++
    const fetch = Promise.all(fetches).then(results => {
      this.#runningTaskFetches--
      if (results.includes(false)) this.#taskFetches.delete(task)
      return !results.includes(false) && !this.#isStopped
    })
    this.#taskFetches.set(task, fetch)
    return fetch
  }

  /** Returns the members that may have history, and those among them for which queries wait. */
  #sources(): Record<'others' | 'awaited', MemberView['stores']> {
    const { self, link, view } = this.#parts
    // A draining member is `gone`, but stays connected until its history has been fetched. On a shared database, it
    // also returns if its engine stops during the drain.
    const isKeptOnce = view().isKeptOnce === true
    const others = view().stores.filter(
      ({ node, state }) => node !== self && (state !== 'gone' || isKeptOnce || link(node) !== undefined),
    )
    // In a mesh, queries do not wait for an unreachable or failing member, because other replicas have the same history.
    const isResponsive = (node: string): boolean =>
      link(node) !== undefined && (this.#failedFetches.get(node) ?? 0) < FAILED_FETCHES_MAX
    return { others, awaited: others.filter(({ node }) => isKeptOnce || isResponsive(node)) }
  }

  #wasFetchedFrom(node: string, range: number): boolean {
    return this.#fetchedFrom.get(range)?.has(node) === true
  }

  #sourcesOf(range: number): Set<string> {
    const known = this.#fetchedFrom.get(range) ?? new Set<string>()
    this.#fetchedFrom.set(range, known)
    return known
  }

  /** Returns false if the fetch failed and must be retried. */
  async #fetchHistoryFrom(
    node: string,
    ranges: ReadonlyMap<number, number>,
    task?: string,
  ): Promise<boolean> {
    const { clock, link, copies, positions, requestTurnEnd } = this.#parts
    const text = encodeRangeSet(ranges.keys())
    const since = Math.min(...ranges.values())
    let after: string | null | undefined
    while (after !== null && !this.#isStopped) {
      if (link(node) === undefined) return false
      const request: CallRequest<'past-runs'> = { method: 'past-runs', ranges: text, since, after, task }
      const response = ask(this.#parts, node, request, 2 * RESPONSE_TIMEOUT_MS)
      requestTurnEnd()
      try {
        const page = await response
        const { counted } = page
        // The page's counts include runs whose changes are in transit or deferred here. They must not be added twice.
        if (counted !== undefined)
          await waitUntil(clock, () => positions.hasReceived(counted), {
            ...CATCH_UP_WAIT,
            signal: this.#stopped.signal,
          })
        if (this.#isStopped) return false
        if (after === undefined) await this.#parts.applyDeferredIn(ranges.keys())
        after = await copies.adopt(page, positions.unseenBy(counted))
      } catch (error) {
        if (isCarillonError(error) || error instanceof CorruptBytes) return false
        throw error
      }
    }
    return true
  }
}

function nextBatch(waiting: readonly QueuedEntry[], charsMax: number): QueuedEntry[] {
  let chars = 0
  const end = waiting.findIndex(each => {
    chars += each.chars
    return chars > charsMax
  })
  return waiting.slice(0, end < 0 ? waiting.length : Math.max(1, end))
}
