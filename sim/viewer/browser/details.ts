/** The panel that shows the selected item's details, with links to its task, range and nodes. */

import { KINDS } from '../kinds.ts'
import { shortIds } from '../model/entries.ts'
import { durationText, formatVirtualTime } from '../model/instants.ts'
import type { Detail, Item } from '../recording.ts'
import { button, byId, createElement } from './dom.ts'
import type { PageState } from './page-state.ts'

export class Details {
  readonly #state: PageState
  readonly #container = byId('details', HTMLElement)
  #shownItemIndex: number | undefined | null = null

  constructor(state: PageState) {
    this.#state = state
    state.subscribe(() => this.draw())
  }

  draw(): void {
    const { selected } = this.#state
    if (selected === this.#shownItemIndex) return
    this.#shownItemIndex = selected
    if (selected === undefined) {
      const hint =
        'Click on something to see all of it, and the whole story of its task or range. n and p walk through what was found.'
      this.#container.replaceChildren(createElement('p', '', hint))
      return
    }
    const item = this.#state.item(selected)
    this.#container.replaceChildren(
      createElement('h2', '', item.text),
      this.#buttons(selected, item),
      renderDetailList([...this.#commonDetails(item), ...(item.details ?? [])]),
    )
  }

  #buttons(index: number, { task, range, lane, others = [] }: Item): HTMLElement {
    const state = this.#state
    const buttons = createElement('div', 'buttons')
    if (task !== undefined)
      buttons.append(button(`Story of ${shortened(task)}`, () => state.searchAndZoom(`task:${task}`)))
    if (range !== undefined)
      buttons.append(button(`Range ${range}`, () => state.searchAndZoom(`range:${range}`)))
    for (const each of [lane, ...others].slice(0, 6)) {
      const name = state.recording.lanes[each]?.name ?? ''
      buttons.append(button(name, () => state.search(name.replace(' ', '-'))))
    }
    buttons.append(button('Zoom to it', () => state.zoomToItem(index)))
    buttons.append(
      button('Previous', () => state.step(-1)),
      button('Next', () => state.step(1)),
    )
    return buttons
  }

  #commonDetails(item: Item): Detail[] {
    const { recording } = this.#state
    const { kind, from, to, lane, task, range, others = [] } = item
    const facts: Detail[] = [
      ['kind', KINDS[kind].title],
      ['where', recording.lanes[lane]?.title ?? ''],
      ['at', `${formatVirtualTime(from)}, ${new Date(from + recording.wallOffset).toISOString()}`],
    ]
    if (to !== undefined)
      facts.push(
        ['until', Number.isFinite(to) ? formatVirtualTime(to) : 'the end'],
        ['for', durationText(to - from)],
      )
    if (task !== undefined) facts.push(['task', task])
    if (range !== undefined) facts.push(['range', String(range)])
    if (others.length > 0) facts.push(['with', others.map(each => recording.lanes[each]?.name).join(' ')])
    return facts
  }
}

function renderDetailList(details: readonly Detail[]): HTMLElement {
  return createElement(
    'dl',
    '',
    ...details.flatMap(([name, value]) => [createElement('dt', '', name), createElement('dd', '', value)]),
  )
}

function shortened(text: string): string {
  const short = shortIds(text)
  return short.length > 40 ? `${short.slice(0, 38)}..` : short
}
