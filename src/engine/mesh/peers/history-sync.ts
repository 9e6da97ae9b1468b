/**
 * What the stores of a range give each other of its past runs. They make these from the tasks' changes, each for itself; the notes of the
 * node that owned a run are sent to the others, and a store that has copied the tasks of a range fetches what ended before.
 *
 * Notes that a node does not take are sent again for a while; it may fetch them later, or go without.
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
  /** Nodes that keep the range, the owner first. */
  readonly replicas: (range: number) => readonly string[]
  readonly link: (node: string) => PeerLink | undefined
  readonly links: () => Iterable<PeerLink>
  readonly view: () => MemberView
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void
}

/** Of notes in one message, characters. */
const MESSAGE_CHARS = 1024 * 1024
/** Of notes that wait for one node. */
const WAITING_CHARS = 8 * 1024 * 1024
const ANSWER_MS = 5000
const AGAIN_MS = 5000
/** Copies come range by range: those of this time are fetched together. */
const GATHER_MS = 1000

/** Notes of a run, or a run, that a node has yet to get. */
interface Waiting {
  readonly range: number
  readonly chars: number
  readonly note?: NotesText
  readonly run?: CopiedRuns['runs'][number]
}

export class HistorySync {
  readonly #parts: HistoryExchangeParts
  /** By node. */
  readonly #waiting = new Map<string, Waiting[]>()
  readonly #sending = new Set<string>()
  #sendTimer: Timer | undefined
  #copyTimer: Timer | undefined
  #isCopying = false
  /** By range that was copied here: the nodes that have given its past runs. */
  readonly #givers = new Map<number, Set<string>>()
  /** By store that was gone during a fetch: the ranges that it was not asked for, each with the start of the missing period. */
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

  /** A node that no longer keeps any of these ranges needs none of the notes. */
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

  // --- ranges that were copied

  /** A store that returns after it was gone may hold the only copy of some runs. */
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
   * Every node is asked, once: those that keep the range now may have got it a moment ago themselves, and who has released it still has its
   * past runs. So one that is away is waited for: it may be the only one. What comes twice is there once.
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

  /** False: some could not be fetched now, and are asked for again. */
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
