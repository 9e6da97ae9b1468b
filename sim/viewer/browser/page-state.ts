/** The viewer's UI state: the visible time span, the search and the selection. Views subscribe to its changes. */

import { clampSpan, padSpan, panSpan, type Span, zoomSpan } from '../../../dashboard/parts/span.ts'
import { KINDS, type Kind } from '../kinds.ts'
import { type Entry, entriesOf, matchingEntries } from '../model/entries.ts'
import type { Density } from '../model/layout.ts'
import { type Rank, ranksOf, termsOf } from '../model/query.ts'
import { endOf, type RowItems, rowsOf } from '../model/rows.ts'
import { type Item, type PageData, type Recording, unpackRecording, type Violation } from '../recording.ts'

/** Recordings with more lanes than this open in the dense layout. */
const DENSE_LAYOUT_LANE_THRESHOLD = 9
const VIOLATION_ZOOM_MS_MIN = 4000

export class PageState {
  readonly data: PageData
  readonly recording: Recording
  readonly rows: readonly RowItems[]
  readonly bounds: Span
  readonly #entries: readonly Entry[]
  readonly #redrawCallbacks: (() => void)[] = []
  #isRedrawScheduled = false
  #searchRanks: Uint8Array
  span: Span
  query = ''
  includesContext = true
  found: readonly Entry[]
  density: Density
  readonly hidden = new Set<Kind>()
  selected: number | undefined
  hovered: number | undefined
  /** The virtual time under the pointer. */
  pointerAt: number | undefined
  violation: Violation | undefined

  constructor(data: PageData) {
    this.data = data
    this.recording = unpackRecording(data.recording)
    this.rows = rowsOf(this.recording)
    this.#entries = entriesOf(this.recording)
    const { from, to } = this.recording
    this.bounds = { from, to: Math.max(to, from + 1) }
    this.span = this.bounds
    this.found = this.#entries
    this.#searchRanks = new Uint8Array(0)
    this.density = this.recording.lanes.length > DENSE_LAYOUT_LANE_THRESHOLD ? 'dense' : 'roomy'
    this.search('')
  }

  /** Registers a callback that redraws a view after a change, at most once per animation frame. */
  subscribe(view: () => void): void {
    this.#redrawCallbacks.push(view)
  }

  changed(): void {
    if (this.#isRedrawScheduled) return
    this.#isRedrawScheduled = true
    requestAnimationFrame(() => {
      this.#isRedrawScheduled = false
      for (const view of this.#redrawCallbacks) view()
    })
  }

  item(index: number): Item {
    return this.recording.items[index] as Item
  }

  get isSearching(): boolean {
    return this.query.trim() !== ''
  }

  rankOf(index: number): Rank {
    return (this.#searchRanks[index] ?? 0) as Rank
  }

  isShown(index: number): boolean {
    return !this.hidden.has(this.item(index).kind)
  }

  /** The ranges in the search or the selected violation. */
  get ranges(): ReadonlySet<number> {
    const ranges = new Set(this.violation?.ranges ?? [])
    for (const term of termsOf(this.query, this.recording)) {
      if (term.of === 'range') ranges.add(term.range)
      if (term.of !== 'task') continue
      const range = this.recording.items.find(({ task }) => task === term.task)?.range
      if (range !== undefined) ranges.add(range)
    }
    return ranges
  }

  // --- time

  zoom(factor: number, at = (this.span.from + this.span.to) / 2): void {
    this.setSpan(zoomSpan(this.span, this.bounds, at, factor))
  }

  pan(share: number): void {
    this.setSpan(panSpan(this.span, this.bounds, share * (this.span.to - this.span.from)))
  }

  setSpan(span: Span): void {
    this.span = clampSpan(span, this.bounds)
    this.changed()
  }

  // --- the search

  search(query: string, includesContext = this.includesContext): void {
    this.query = query
    this.includesContext = includesContext
    this.#searchRanks = ranksOf(termsOf(query, this.recording), this.recording, includesContext)
    this.#updateMatches()
  }

  toggle(kind: Kind): void {
    if (!this.hidden.delete(kind)) this.hidden.add(kind)
    this.#updateMatches()
  }

  /** Zooms to fit all search matches. */
  zoomToMatches(): void {
    const own = this.found.filter(({ item }) => this.rankOf(item) === 2)
    const [first, last] = [own[0], own.at(-1)]
    if (first === undefined || last === undefined) return
    this.setSpan(padSpan({ from: first.at, to: last.at }, this.bounds, 0.08, 1000))
  }

  /** Searches for a task, range or lane, and zooms to fit its events. */
  searchAndZoom(query: string): void {
    this.search(query)
    this.zoomToMatches()
  }

  #updateMatches(): void {
    this.found = matchingEntries(this.#entries, this.#searchRanks).filter(({ item }) => this.isShown(item))
    this.changed()
  }

  // --- selection

  select(index: number | undefined, isCentred = false): void {
    this.selected = index
    if (index !== undefined && isCentred) this.#bringIntoView(index)
    this.changed()
  }

  hover(index: number | undefined, at: number | undefined): void {
    if (this.hovered === index && this.pointerAt === at) return
    this.hovered = index
    this.pointerAt = at
    this.changed()
  }

  zoomToItem(index: number): void {
    const item = this.item(index)
    const to = Math.min(endOf(item), this.bounds.to)
    this.setSpan(padSpan({ from: item.from, to }, this.bounds, 0.4, 200))
  }

  /** Selects the next or previous search match. */
  step(by: 1 | -1): void {
    const { found, selected } = this
    if (found.length === 0) return
    const now = found.findIndex(({ item, isEnd }) => item === selected && !isEnd)
    const inSpan = found.findIndex(({ at }) => at >= this.span.from)
    let next = now < 0 ? Math.max(inSpan, 0) : now + by
    while (found[next]?.isEnd === true) next += by
    const entry = found[Math.min(Math.max(next, 0), found.length - 1)]
    if (entry !== undefined) this.select(entry.item, true)
  }

  #bringIntoView(index: number): void {
    const { from } = this.item(index)
    const length = this.span.to - this.span.from
    if (from >= this.span.from && from <= this.span.to) return
    this.span = clampSpan({ from: from - length / 2, to: from + length / 2 }, this.bounds)
  }

  // --- violations

  /** Zooms to a violation, and searches for the affected task, range or node. */
  zoomToViolation(violation: Violation): void {
    this.violation = violation
    const { task, ranges, lanes, from, to } = violation
    const [lane, range] = [lanes[0], ranges[0]]
    if (task !== undefined) this.search(`task:${task}`)
    else if (range !== undefined) this.search(`range:${range}`)
    else if (lane !== undefined) this.search(this.recording.lanes[lane]?.name.replace(' ', '-') ?? '')
    else this.search('')
    this.setSpan(padSpan({ from, to }, this.bounds, 0.3, VIOLATION_ZOOM_MS_MIN))
  }

  nextViolation(): void {
    const { violations } = this.data
    const now = this.violation === undefined ? -1 : violations.indexOf(this.violation)
    const next = violations[(now + 1) % violations.length]
    if (next !== undefined) this.zoomToViolation(next)
  }
}

/** The kinds of items in a recording. */
export function kindsIn({ items }: Recording): Kind[] {
  const there = new Set(items.map(({ kind }) => kind))
  return (Object.keys(KINDS) as Kind[]).filter(kind => there.has(kind))
}
