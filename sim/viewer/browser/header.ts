/** The viewer's header, with the simulation's result, its violations and the toolbar. */

import { KINDS } from '../kinds.ts'
import { formatVirtualTime } from '../model/instants.ts'
import type { Violation } from '../recording.ts'
import { button, byId, colourOf, createElement } from './dom.ts'
import { kindsIn, type PageState } from './page-state.ts'

/** Maximum number of task IDs that the search box suggests. */
const SUGGESTIONS_MAX = 2000
const SHORTCUT_HELP: readonly (readonly [keys: string, what: string])[] = [
  ['wheel', 'closer or wider, at the pointer'],
  ['Shift wheel', 'earlier or later'],
  ['drag', 'earlier or later, up and down'],
  ['Shift drag', 'zoom to what is marked'],
  ['double click', 'zoom to an item'],
  ['← → or h l', 'earlier, later'],
  ['+ −', 'closer, wider'],
  ['↑ ↓', 'lanes up and down'],
  ['0', 'the whole run'],
  ['n p', 'next and previous event found'],
  ['v', 'next violation'],
  ['f', 'all that was found'],
  ['z', 'zoom to the selected item'],
  ['d', 'lanes dense or roomy'],
  ['/', 'search'],
  ['Esc', 'select nothing, then search for nothing'],
]

export class Header {
  readonly #state: PageState
  readonly #searchInput = byId('search', HTMLInputElement)
  readonly #contextCheckbox = byId('around', HTMLInputElement)
  readonly #matchCountLabel = byId('found', HTMLElement)
  readonly #densityButton = byId('density', HTMLButtonElement)
  readonly #violationCards: { readonly violation: Violation; readonly card: HTMLElement }[] = []

  constructor(state: PageState) {
    this.#state = state
    this.#renderSummary()
    this.#renderViolations()
    this.#fillSuggestions()
    this.#fillLegend()
    this.#searchInput.addEventListener('input', () => state.search(this.#searchInput.value))
    this.#searchInput.addEventListener('keydown', event => {
      if (event.key === 'Enter') state.zoomToMatches()
    })
    this.#contextCheckbox.addEventListener('change', () =>
      state.search(state.query, this.#contextCheckbox.checked),
    )
    const clicked = (id: string, what: () => void): void =>
      byId(id, HTMLButtonElement).addEventListener('click', what)
    clicked('closer', () => state.zoom(0.5))
    clicked('wider', () => state.zoom(2))
    clicked('whole', () => state.setSpan(state.bounds))
    clicked('density', () => this.toggleDensity())
    clicked('legend-button', () => toggle('legend'))
    clicked('help-button', () => toggle('help'))
    state.subscribe(() => this.draw())
  }

  draw(): void {
    const { query, found, violation, density, isSearching } = this.#state
    if (this.#searchInput.value !== query) this.#searchInput.value = query
    const items = new Set(found.map(({ item }) => item))
    const own = isSearching ? [...items].filter(item => this.#state.rankOf(item) === 2).length : 0
    this.#matchCountLabel.textContent = isSearching
      ? `${own.toLocaleString('en')} found${items.size > own ? `, ${(items.size - own).toLocaleString('en')} around` : ''}`
      : ''
    this.#densityButton.textContent = density === 'dense' ? 'Roomy' : 'Dense'
    for (const each of this.#violationCards) each.card.classList.toggle('shown', each.violation === violation)
  }

  focusSearch(): void {
    this.#searchInput.focus()
    this.#searchInput.select()
  }

  toggleDensity(): void {
    this.#state.density = this.#state.density === 'dense' ? 'roomy' : 'dense'
    this.#state.changed()
  }

  #renderSummary(): void {
    const { violations, facts } = this.#state.data
    const verdict = byId('verdict', HTMLElement)
    verdict.textContent = violations.length === 0 ? 'passed' : 'FAILED'
    verdict.classList.toggle('failed', violations.length > 0)
    byId('facts', HTMLElement).append(
      ...facts.map(([name, value]) =>
        createElement('span', '', `${name} `, createElement('code', '', value)),
      ),
    )
  }

  #renderViolations(): void {
    const place = byId('violations', HTMLElement)
    for (const violation of this.#state.data.violations) {
      const { checker, text, more, from, to } = violation
      const words = createElement(
        'span',
        'words',
        checker === '' ? '' : createElement('b', '', `${checker}: `),
        text,
      )
      words.tabIndex = 0
      words.title = 'Show it'
      words.addEventListener('click', () => this.#state.zoomToViolation(violation))
      words.addEventListener('keydown', event => {
        if (event.key === 'Enter') this.#state.zoomToViolation(violation)
      })
      const when =
        from === to ? formatVirtualTime(from) : `${formatVirtualTime(from)} to ${formatVirtualTime(to)}`
      const card = createElement(
        'div',
        'violation',
        words,
        button(`show ${when}`, () => words.click(), 'link'),
      )
      if (more !== '')
        card.append(
          createElement(
            'details',
            '',
            createElement('summary', '', 'all its words'),
            createElement('pre', '', more),
          ),
        )
      this.#violationCards.push({ violation, card })
      place.append(card)
    }
  }

  #fillSuggestions(): void {
    const { lanes, items, ranges } = this.#state.recording
    const tasks = new Set(items.flatMap(({ task }) => (task === undefined ? [] : [`task:${task}`])))
    const names = [
      ...lanes.map(({ name }) => name.replace(' ', '-')),
      ...Array.from({ length: ranges }, (_, range) => `range:${range}`),
      ...kindsIn(this.#state.recording).map(kind => `kind:${kind}`),
      ...[...tasks].slice(0, SUGGESTIONS_MAX),
    ]
    byId('names', HTMLDataListElement).append(
      ...names.map(name => {
        const option = createElement('option')
        option.value = name
        return option
      }),
    )
  }

  #fillLegend(): void {
    const place = byId('legend', HTMLElement)
    const counts = new Map<string, number>()
    for (const { kind } of this.#state.recording.items) counts.set(kind, (counts.get(kind) ?? 0) + 1)
    for (const kind of kindsIn(this.#state.recording)) {
      const box = createElement('input')
      box.type = 'checkbox'
      box.checked = true
      box.addEventListener('change', () => this.#state.toggle(kind))
      const colour = createElement('i')
      colour.style.background = colourOf(KINDS[kind].tone)
      const count = createElement('span', '', `${counts.get(kind)?.toLocaleString('en')}`)
      place.append(createElement('label', '', box, colour, KINDS[kind].title, count))
    }
    byId('help', HTMLElement).append(
      ...SHORTCUT_HELP.map(([keys, what]) =>
        createElement('div', '', createElement('kbd', '', keys), ` ${what}`),
      ),
    )
  }
}

export function toggle(id: string): void {
  const element = byId(id, HTMLElement)
  element.hidden = !element.hidden
}
