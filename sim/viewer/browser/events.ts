/** Lists the matching events of the visible time span in order. Only the rows on screen are rendered. */

import { KINDS } from '../kinds.ts'
import { type Entry, entriesIn, entryText, shortIds } from '../model/entries.ts'
import { byId, colourOf, createElement } from './dom.ts'
import type { PageState } from './page-state.ts'

const ROW_PX = 20

export class EventList {
  readonly #state: PageState
  readonly #head = byId('events-head', HTMLElement)
  readonly #scroll = byId('events-scroll', HTMLElement)
  readonly #spacer = byId('events-spacer', HTMLElement)
  readonly #rows = byId('events-rows', HTMLElement)
  #firstIndex = 0
  #endIndex = 0
  #renderCacheKey = ''
  #scrolledToItem: number | undefined

  constructor(state: PageState) {
    this.#state = state
    this.#scroll.addEventListener('scroll', () => this.#renderRows())
    new ResizeObserver(() => state.changed()).observe(this.#scroll)
    this.#rows.addEventListener('click', event => {
      const index = targetItemIndex(event)
      if (index === undefined) return
      this.#scrolledToItem = index
      state.select(index, true)
    })
    this.#rows.addEventListener('dblclick', event => {
      const index = targetItemIndex(event)
      if (index !== undefined) state.zoomToItem(index)
    })
    this.#rows.addEventListener('pointerover', event => state.hover(targetItemIndex(event), undefined))
    this.#rows.addEventListener('pointerleave', () => state.hover(undefined, undefined))
    state.subscribe(() => this.draw())
  }

  draw(): void {
    const { found, span, query, hidden, includesContext: withAround } = this.#state
    const [first, endIndex] = entriesIn(found, span)
    const key = `${first} ${endIndex} ${found.length} ${query} ${withAround} ${hidden.size}`
    if (key !== this.#renderCacheKey) {
      this.#renderCacheKey = key
      this.#firstIndex = first
      this.#endIndex = endIndex
      this.#spacer.style.height = `${(endIndex - first) * ROW_PX}px`
      const all = endIndex - first === found.length ? '' : ` of ${found.length.toLocaleString('en')}`
      this.#head.textContent = `${(endIndex - first).toLocaleString('en')}${all} events in what is shown`
    }
    this.#scrollToSelection()
    this.#renderRows()
  }

  /** Scrolls to a newly selected item. */
  #scrollToSelection(): void {
    const { selected, found } = this.#state
    if (selected === this.#scrolledToItem) return
    this.#scrolledToItem = selected
    if (selected === undefined) return
    const place = found.findIndex(({ item }) => item === selected) - this.#firstIndex
    if (place < 0 || place >= this.#endIndex - this.#firstIndex) return
    const { clientHeight, scrollTop } = this.#scroll
    const y = place * ROW_PX
    if (y < scrollTop || y > scrollTop + clientHeight - ROW_PX) this.#scroll.scrollTop = y - clientHeight / 2
  }

  #renderRows(): void {
    const { scrollTop, clientHeight } = this.#scroll
    const from = this.#firstIndex + Math.max(0, Math.floor(scrollTop / ROW_PX) - 3)
    const to = Math.min(this.#endIndex, from + Math.ceil(clientHeight / ROW_PX) + 6)
    const rows = this.#state.found
      .slice(from, to)
      .map((entry, at) => this.#renderRow(entry, (from - this.#firstIndex + at) * ROW_PX))
    this.#rows.replaceChildren(...rows)
  }

  #renderRow(entry: Entry, y: number): HTMLElement {
    const { item: index, at, isEnd } = entry
    const state = this.#state
    const item = state.item(index)
    const mark = createElement('i', isEnd ? 'end' : '')
    mark.style.background = colourOf(KINDS[item.kind].tone)
    const text = entryText(entry, item)
    const row = createElement(
      'div',
      'event',
      createElement('span', 'at', (at / 1000).toFixed(3)),
      mark,
      createElement('span', 'lane', state.recording.lanes[item.lane]?.name ?? ''),
      createElement('span', 'what', shortIds(text)),
    )
    row.title = text
    row.dataset.item = String(index)
    row.style.top = `${y}px`
    row.classList.toggle('around', state.isSearching && state.rankOf(index) === 1)
    row.classList.toggle('selected', state.selected === index)
    row.classList.toggle('hovered', state.hovered === index)
    return row
  }
}

function targetItemIndex(event: Event): number | undefined {
  const row = event.target instanceof Element ? event.target.closest<HTMLElement>('.event') : null
  const text = row?.dataset.item
  return text === undefined ? undefined : Number(text)
}
