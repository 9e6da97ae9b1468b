/** Handles pointer, wheel and keyboard input in the timeline viewer. */

import { formatVirtualTime } from '../model/instants.ts'
import type { Chart } from './chart.ts'
import { byId, createElement } from './dom.ts'
import { type Header, toggle } from './header.ts'
import type { PageState } from './page-state.ts'

/** A pointer movement up to this distance counts as a click. */
const DRAG_THRESHOLD_PX = 4
const ZOOM_PER_WHEEL_PX = 1.0015

export function bindControls(state: PageState, chart: Chart, header: Header): void {
  const canvas = byId('lanes', HTMLCanvasElement)
  bindPointer(state, chart, canvas)
  canvas.addEventListener(
    'wheel',
    event => {
      // Over the lane names, the wheel scrolls instead of zooming.
      if (chart.isGutter(event.clientX)) return
      event.preventDefault()
      const isHorizontal = event.shiftKey || Math.abs(event.deltaX) > Math.abs(event.deltaY)
      const delta = isHorizontal && event.deltaX !== 0 ? event.deltaX : event.deltaY
      const px = event.deltaMode === WheelEvent.DOM_DELTA_PIXEL ? delta : delta * 30
      if (isHorizontal) state.pan((px * chart.msPerPx) / (state.span.to - state.span.from))
      else state.zoom(ZOOM_PER_WHEEL_PX ** px, chart.timeAt(event.clientX))
    },
    { passive: false },
  )
  document.addEventListener('keydown', event => onViewerKey(event, state, chart, header))
}

interface Drag {
  x: number
  y: number
  readonly fromX: number
  readonly fromY: number
  readonly isMarking: boolean
  isMoving: boolean
}

function bindPointer(state: PageState, chart: Chart, canvas: HTMLCanvasElement): void {
  let drag: Drag | undefined
  canvas.addEventListener('pointerdown', event => {
    if (event.button !== 0) return
    canvas.setPointerCapture(event.pointerId)
    const { clientX: x, clientY: y } = event
    drag = { x, y, fromX: x, fromY: y, isMarking: event.shiftKey, isMoving: false }
  })
  canvas.addEventListener('pointermove', event => {
    const { clientX: x, clientY: y } = event
    if (drag === undefined) return hover(state, chart, event)
    if (Math.hypot(x - drag.fromX, y - drag.fromY) > DRAG_THRESHOLD_PX) drag.isMoving = true
    if (!drag.isMoving || drag.isMarking) return
    state.pan((-(x - drag.x) * chart.msPerPx) / (state.span.to - state.span.from))
    chart.scrollBy(drag.y - y)
    drag.x = x
    drag.y = y
  })
  canvas.addEventListener('pointerup', event => {
    const ended = drag
    drag = undefined
    if (ended === undefined) return
    if (ended.isMoving && ended.isMarking) {
      const [a, b] = [chart.timeAt(ended.fromX), chart.timeAt(event.clientX)]
      state.setSpan({ from: Math.min(a, b), to: Math.max(a, b) })
    } else if (!ended.isMoving) onChartClick(state, chart, event)
  })
  canvas.addEventListener('pointerleave', () => {
    state.hover(undefined, undefined)
    byId('tip', HTMLElement).hidden = true
  })
  canvas.addEventListener('dblclick', event => {
    const index = chart.itemAt(event.clientX, event.clientY)
    if (index !== undefined) state.zoomToItem(index)
  })
}

/** Selects the clicked item. A click on a lane name toggles a filter for that lane. */
function onChartClick(state: PageState, chart: Chart, { clientX, clientY }: PointerEvent): void {
  if (!chart.isGutter(clientX)) return state.select(chart.itemAt(clientX, clientY))
  const lane = chart.laneAt(clientY)
  const name = lane === undefined ? '' : (state.recording.lanes[lane]?.name.replace(' ', '-') ?? '')
  state.search(state.query === name ? '' : name)
}

function hover(state: PageState, chart: Chart, { clientX, clientY }: PointerEvent): void {
  const index = chart.itemAt(clientX, clientY)
  state.hover(index, chart.isGutter(clientX) ? undefined : chart.timeAt(clientX))
  const tip = byId('tip', HTMLElement)
  tip.hidden = index === undefined
  if (index === undefined) return
  const item = state.item(index)
  const until =
    item.to === undefined ? '' : ` to ${Number.isFinite(item.to) ? formatVirtualTime(item.to) : 'the end'}`
  tip.replaceChildren(item.text, createElement('small', '', `${formatVirtualTime(item.from)}${until}`))
  tip.style.left = `${Math.min(clientX + 14, innerWidth - tip.offsetWidth - 8)}px`
  tip.style.top = `${Math.min(clientY + 16, innerHeight - tip.offsetHeight - 8)}px`
}

function onViewerKey(event: KeyboardEvent, state: PageState, chart: Chart, header: Header): void {
  if (event.ctrlKey || event.metaKey || event.altKey) return
  if (event.target instanceof HTMLInputElement && event.target.type === 'search') {
    if (event.key === 'Escape') event.target.blur()
    return
  }
  const what = KEY_ACTIONS[event.key]
  if (what === undefined) return
  event.preventDefault()
  what(state, chart, header)
}

const KEY_ACTIONS: Readonly<Record<string, (state: PageState, chart: Chart, header: Header) => void>> = {
  ArrowLeft: state => state.pan(-0.15),
  h: state => state.pan(-0.15),
  ArrowRight: state => state.pan(0.15),
  l: state => state.pan(0.15),
  ArrowUp: (_, chart) => chart.scrollBy(-60),
  ArrowDown: (_, chart) => chart.scrollBy(60),
  '+': state => state.zoom(0.6),
  '=': state => state.zoom(0.6),
  '-': state => state.zoom(1 / 0.6),
  '0': state => state.setSpan(state.bounds),
  Home: state => state.setSpan(state.bounds),
  n: (state, chart) => stepSelection(state, chart, 1),
  p: (state, chart) => stepSelection(state, chart, -1),
  v: state => state.nextViolation(),
  f: state => state.zoomToMatches(),
  z: state => {
    if (state.selected !== undefined) state.zoomToItem(state.selected)
  },
  d: (_, __, header) => header.toggleDensity(),
  '/': (_, __, header) => header.focusSearch(),
  '?': () => toggle('help'),
  Escape: state => {
    if (state.selected !== undefined) state.select(undefined)
    else state.search('')
  },
}

function stepSelection(state: PageState, chart: Chart, by: 1 | -1): void {
  state.step(by)
  if (state.selected !== undefined) chart.reveal(state.item(state.selected).lane)
}
