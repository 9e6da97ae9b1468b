/**
 * Synchronizes run history between replicas. Each replica derives most of its history from task changes. The owner
 * sends the details that only it knows, called notes. A member that has copied a range also fetches the range's earlier
 * history.
 *
 * Delivery of notes is best effort. Failed sends are retried from a bounded queue.
 */

import { isCarillonError } from '../../../errors.ts'
import { CorruptBytes, toBase64 } from '../../../lib/bytes.ts'
import { type CallRequest, rangesText } from '../../../model/wire/calls.ts'
import { parseJson } from '../../../model/wire/frame.ts'
import type { CopiedRuns, NotesText } from '../../../model/wire/history.ts'
import type { Clock, Timer } from '../../../ports/clock.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import type { PastCopies } from '../../store/history/past-copies.ts'
import type { FreshOfRange, PastRuns, WrittenNotes } from '../../store/history/past-runs.ts'
import { askLink, type PeerLink } from './links.ts'

interface HistoryExchangeParts {
  readonly clock: Clock
  readonly self: string
  readonly past: PastRuns
  readonly copies: PastCopies
  /** Returns the range's replica nodes, owner first. */
  readonly replicas: (range: number) => readonly string[]
  readonly link: (node: string) => PeerLink | undefined
  readonly links: () => Iterable<PeerLink>
  readonly view: () => MemberView
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void
}

/** The maximum size of the notes in one message. */
const MESSAGE_CHARS = 1024 * 1024
/** The maximum size of the notes queued for one node. */
const WAITING_CHARS = 8 * 1024 * 1024
const ANSWER_MS = 5000
const AGAIN_MS = 5000
/** Ranges that are copied within this window have their history fetched together. */
const GATHER_MS = 1000

/** A run or its notes, queued for delivery to a node. */
interface Waiting {
  readonly range: number
  readonly chars: number
  readonly note?: NotesText
  readonly run?: CopiedRuns['runs'][number]
}

export class HistorySync {
  readonly #parts: HistoryExchangeParts
  /** The send queue of each node. */
  readonly #waiting = new Map<string, Waiting[]>()
  readonly #sending = new Set<string>()
  #sendTimer: Timer | undefined
  #copyTimer: Timer | undefined
  #isCopying = false
  /** For each copied range, the nodes whose history has been fetched. */
  readonly #givers = new Map<number, Set<string>>()
  /**
   * For each member that was `gone` during a fetch, the skipped ranges and the start of each range's missing period.
   */
  readonly #skipped = new Map<string, Map<number, number>>()
  #isStopped = false

  constructor(parts: HistoryExchangeParts) {
    this.#parts = parts
    parts.past.noted = (notes, runs) => this.#noted(notes, runs)
    parts.copies.changed = range => {
      this.#givers.delete(range)
      this.#copyIn(GATHER_MS)
    }
    if (parts.copies.lacking.size > 0) this.#copyIn(GATHER_MS)
  }

  stop(): void {
    this.#isStopped = true
    this.#sendTimer?.cancel()
    this.#copyTimer?.cancel()
  }

  // --- notes

  #noted(notes: readonly WrittenNotes[], runs: readonly FreshOfRange[]): void {
    for (const { range, key, value } of notes) {
      const note = { range, key: toBase64(key), value: toBase64(value) }
      this.#add({ range, chars: note.value.length, note })
    }
    for (const { range, run } of runs) {
      const value = toBase64(run.value)
      this.#add({ range, chars: value.length, run: [run.kind, toBase64(run.place), value, ''] })
    }
    for (const node of this.#waiting.keys()) this.#send(node)
    this.#parts.requestTurnEnd()
  }

  #add(each: Waiting): void {
    const { self, replicas } = this.#parts
    for (const node of replicas(each.range)) {
      if (node === self) continue
      const waiting = this.#waiting.get(node)
      if (waiting === undefined) this.#waiting.set(node, [each])
      else waiting.push(each)
    }
  }

  #send(node: string): void {
    const { clock, link } = this.#parts
    const waiting = this.#waiting.get(node) ?? []
    const to = link(node)
    if (this.#isStopped || this.#sending.has(node)) return
    if (to === undefined || to.isFull) return this.#sendLater(node)
    const first = firstOf(waiting, MESSAGE_CHARS)
    const notes = first.flatMap(({ note }) => note ?? [])
    const runs = first.flatMap(({ run }) => (run === undefined ? [] : [run]))
    this.#sending.add(node)
    askLink(clock, node, to, { method: 'run-notes', notes, runs }, ANSWER_MS).then(
      () => {
        this.#sending.delete(node)
        waiting.splice(0, first.length)
        if (waiting.length === 0) this.#waiting.delete(node)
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
    const waiting = this.#waiting.get(node) ?? []
    let chars = waiting.reduce((sum, each) => sum + each.chars, 0)
    while (chars > WAITING_CHARS) chars -= waiting.shift()?.chars ?? chars
    if (this.#isStopped) return
    this.#sendTimer ??= this.#parts.clock.setTimer(AGAIN_MS, () => {
      this.#sendTimer = undefined
      for (const [node] of this.#waiting) this.#retry(node)
      this.#parts.requestTurnEnd()
    })
  }

  /** Retries a node's queue, without the entries of ranges that the node no longer replicates. */
  #retry(node: string): void {
    const { replicas } = this.#parts
    const left = (this.#waiting.get(node) ?? []).filter(({ range }) => replicas(range).includes(node))
    if (left.length === 0) {
      this.#waiting.delete(node)
      return
    }
    if (!this.#sending.has(node)) this.#waiting.set(node, left)
    this.#send(node)
  }

  // --- fetching the history of copied ranges

  /** Repeats skipped fetches when a `gone` member returns, because it may hold the only copy of some runs. */
  viewChanged({ stores }: MemberView): void {
    for (const [store, ranges] of this.#skipped) {
      const state = stores.find(each => each.store === store)?.state
      if (state === 'live') this.#parts.copies.fetchAgain(ranges)
      if (state === 'live' || state === undefined) this.#skipped.delete(store)
    }
  }

  #skip(store: string, ranges: readonly number[]): void {
    const skipped = this.#skipped.get(store) ?? new Map<number, number>()
    for (const range of ranges) {
      const since = this.#parts.copies.lacking.get(range) ?? 0
      skipped.set(range, Math.min(since, skipped.get(range) ?? since))
    }
    this.#skipped.set(store, skipped)
  }

  #copyIn(ms: number): void {
    if (this.#isStopped) return
    this.#copyTimer ??= this.#parts.clock.setTimer(ms, () => {
      this.#copyTimer = undefined
      if (this.#isCopying) return
      this.#isCopying = true
      this.#copyAll()
        .catch(this.#parts.failed)
        .finally(() => {
          this.#isCopying = false
          if (this.#parts.copies.lacking.size > 0) this.#copyIn(AGAIN_MS)
        })
    })
  }

  /**
   * Fetches the missing history from every node, and deduplicates it. Current replicas may be new themselves, while
   * former replicas still have the history. A range stays incomplete while a member is `away`, because that member may
   * hold the only copy.
   */
  async #copyAll(): Promise<void> {
    const { self, links, view, copies } = this.#parts
    for (const range of this.#givers.keys()) if (!copies.lacking.has(range)) this.#givers.delete(range)
    for (const { node } of [...links()]) {
      const ranges = new Map([...copies.lacking].filter(([range]) => !this.#hasGiven(node, range)))
      if (node === self || ranges.size === 0) continue
      const givers = [...ranges.keys()].map(range => this.#giversOf(range))
      if (await this.#copyFrom(node, ranges)) for (const each of givers) each.add(node)
    }
    const others = view().stores.filter(({ node, state }) => node !== self && state !== 'gone')
    const isFetched = (range: number): boolean => others.every(({ node }) => this.#hasGiven(node, range))
    const fetched = [...copies.lacking.keys()].filter(isFetched)
    if (this.#isStopped || fetched.length === 0) return
    for (const range of fetched) this.#givers.delete(range)
    for (const { store, state } of view().stores) if (state === 'gone') this.#skip(store, fetched)
    copies.fetched(fetched)
  }

  #hasGiven(node: string, range: number): boolean {
    return this.#givers.get(range)?.has(node) === true
  }

  #giversOf(range: number): Set<string> {
    const known = this.#givers.get(range) ?? new Set<string>()
    this.#givers.set(range, known)
    return known
  }

  /** Returns false if the fetch failed and must be retried. */
  async #copyFrom(node: string, ranges: ReadonlyMap<number, number>): Promise<boolean> {
    const { clock, link, copies, requestTurnEnd } = this.#parts
    const text = rangesText(ranges.keys())
    const since = Math.min(...ranges.values())
    let after: string | null | undefined
    while (after !== null && !this.#isStopped) {
      const to = link(node)
      if (to === undefined) return false
      const request: CallRequest = { method: 'past-runs', ranges: text, since, after }
      const asked = askLink(clock, node, to, request, 2 * ANSWER_MS)
      requestTurnEnd()
      try {
        after = await copies.adopt(parseJson(await asked))
      } catch (error) {
        if (isCarillonError(error) || error instanceof CorruptBytes) return false
        throw error
      }
    }
    return true
  }
}

function firstOf(waiting: readonly Waiting[], charsMax: number): Waiting[] {
  let chars = 0
  const end = waiting.findIndex(each => {
    chars += each.chars
    return chars > charsMax
  })
  return waiting.slice(0, end < 0 ? waiting.length : Math.max(1, end))
}
