/** DOM helpers for the timeline viewer. They never interpret strings as markup. */

export function byId<T extends HTMLElement>(id: string, type: new () => T): T {
  const found = document.getElementById(id)
  if (!(found instanceof type)) throw new Error(`the page has no ${id}`)
  return found
}

export function createElement<K extends keyof HTMLElementTagNameMap>(
  tag: K,
  className = '',
  ...children: readonly (Node | string)[]
): HTMLElementTagNameMap[K] {
  const element = document.createElement(tag)
  if (className !== '') element.className = className
  element.append(...children)
  return element
}

export function button(text: string, clicked: () => void, className = ''): HTMLButtonElement {
  const element = createElement('button', className, text)
  element.type = 'button'
  element.addEventListener('click', clicked)
  return element
}

/** The colours of page.css in the current light or dark mode. */
const colours = new Map<string, string>()

export function colourOf(tone: string): string {
  let colour = colours.get(tone)
  if (colour === undefined) {
    colour = getComputedStyle(document.documentElement).getPropertyValue(`--${tone}`).trim()
    colours.set(tone, colour)
  }
  return colour
}

export function onColourSchemeChange(changed: () => void): void {
  matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => {
    colours.clear()
    changed()
  })
}

export interface DrawingSurface {
  readonly context: CanvasRenderingContext2D
  readonly width: number
  readonly height: number
}

/** Resizes and clears a canvas, and scales it for the device's pixel ratio. */
export function prepareCanvas(canvas: HTMLCanvasElement, width: number, height: number): DrawingSurface {
  const ratio = window.devicePixelRatio || 1
  const [wide, high] = [Math.max(1, Math.round(width * ratio)), Math.max(1, Math.round(height * ratio))]
  if (canvas.width !== wide || canvas.height !== high) {
    canvas.width = wide
    canvas.height = high
  }
  const context = canvas.getContext('2d')
  if (context === null) throw new Error('this browser draws no canvas')
  context.setTransform(ratio, 0, 0, ratio, 0, 0)
  context.clearRect(0, 0, width, height)
  return { context, width, height }
}
