/** Runs the built dashboard without Node.js globals, in a DOM that is just large enough for the sign-in form. */

import { runInNewContext } from 'node:vm'

class DomNode extends EventTarget {
  readonly dataset = {}
  readonly style = {}
  readonly data: string
  childNodes: DomNode[] = []
  parentNode: DomNode | undefined

  constructor(data = '') {
    super()
    this.data = data
  }

  get ownerDocument(): object {
    return NODE_FACTORY
  }

  get textContent(): string {
    return this.data + this.childNodes.map(child => child.textContent).join('')
  }

  /** A first render only appends. */
  insertBefore(child: DomNode): void {
    child.parentNode = this
    this.childNodes.push(child)
  }

  replaceChildren(): void {
    this.childNodes = []
  }

  setAttribute(): void {}

  removeAttribute(): void {}
}

const NODE_FACTORY = {
  createElementNS: (): DomNode => new DomNode(),
  createTextNode: (text: string): DomNode => new DomNode(text),
}

/** Returns the text that the page shows to a user who has not signed in. Rejects if the page's script throws. */
export async function renderedText(html: string): Promise<string> {
  const script = /<script type="module">(.*)<\/script>/s.exec(html)?.[1]
  const root = new DomNode()
  const globals = {
    ...{
      performance,
      URL,
      URLSearchParams,
      TextEncoder,
      TextDecoder,
      AbortController,
      EventTarget,
      CustomEvent,
      queueMicrotask,
      clearTimeout,
    },
    setTimeout: (callback: () => void) => setTimeout(callback),
    document: Object.assign(new DomNode(), NODE_FACTORY, {
      documentElement: new DomNode(),
      getElementById: (id: string) => (html.includes(`<div id="${id}">`) ? root : null),
    }),
    location: new URL('http://localhost/'),
    navigator: { language: 'en-US' },
    sessionStorage: { getItem: () => null, removeItem: () => {} },
    localStorage: { getItem: () => null },
    devicePixelRatio: 1,
    matchMedia: () => new EventTarget(),
    addEventListener: () => {},
    dispatchEvent: () => {},
    BroadcastChannel: class extends EventTarget {
      postMessage(): void {}
    },
  }
  await runInNewContext(
    `'use strict'; globalThis.window = globalThis; (async () => {${script}\n})()`,
    globals,
  )
  return root.textContent
}
