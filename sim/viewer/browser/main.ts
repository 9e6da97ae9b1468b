/**
 * Browser entry point of the timeline viewer. It opens at the first violation, or shows the whole simulation. The view
 * is stored in the URL fragment, so that it can be shared.
 */

import { formatVirtualTime } from '../model/instants.ts'
import type { PageData } from '../recording.ts'
import { Chart } from './chart.ts'
import { bindControls } from './controls.ts'
import { Details } from './details.ts'
import { byId, onColourSchemeChange } from './dom.ts'
import { EventList } from './events.ts'
import { Header } from './header.ts'
import { Overview } from './overview.ts'
import { PageState } from './page-state.ts'

function open(): void {
  const data = JSON.parse(byId('data', HTMLScriptElement).textContent ?? '') as PageData
  const state = new PageState(data)
  const header = new Header(state)
  new Overview(state)
  const chart = new Chart(state)
  new Details(state)
  new EventList(state)
  bindControls(state, chart, header)
  onColourSchemeChange(() => state.changed())
  const [violation] = data.violations
  if (violation !== undefined) state.zoomToViolation(violation)
  restoreFromFragment(state)
  state.subscribe(() => saveToFragment(state))
  document.documentElement.dataset.ready = `${data.recording.items.length} items`
  state.changed()
}

/** Restores the view from a fragment such as `#from=61.2&to=64&q=task:task-3&item=17`. Times are in seconds. */
function restoreFromFragment(state: PageState): void {
  const params = new URLSearchParams(location.hash.slice(1))
  const [query, from, to, item] = ['q', 'from', 'to', 'item'].map(name => params.get(name))
  if (query !== null && query !== undefined) state.search(query)
  if (from && to) state.setSpan({ from: Number(from) * 1000, to: Number(to) * 1000 })
  if (item && Number(item) < state.recording.items.length) state.select(Number(item))
}

function saveToFragment(state: PageState): void {
  const { span, query, selected } = state
  const params = new URLSearchParams({ from: secondsOf(span.from), to: secondsOf(span.to), q: query })
  if (selected !== undefined) params.set('item', String(selected))
  const hash = `#${params}`
  if (location.hash !== hash) scheduleUrlUpdate(hash)
}

let urlUpdateTimer: number | undefined

/** Debounces URL updates, because browsers rate-limit them. */
function scheduleUrlUpdate(hash: string): void {
  clearTimeout(urlUpdateTimer)
  urlUpdateTimer = setTimeout(() => history.replaceState(null, '', hash), 300)
}

function secondsOf(ms: number): string {
  return formatVirtualTime(ms).replace(' s', '')
}

open()
