/** The display names of the nodes in a mesh. Each node reports its name when clocks are compared. */

import { distinctNames, type NamedNode, NODE_NAME, nodeText } from '../../lib/text.ts'
import type { MemberView } from '../../protocols/membership/view.ts'

export class NodeNames {
  readonly #self: string
  readonly #names = new Map<string, string>()
  /** Computed on demand and cleared when the names change. */
  #distinctNames: ReadonlyMap<string, string> | undefined

  constructor(self: string, name: string | undefined) {
    this.#self = self
    if (name !== undefined) this.#names.set(self, name)
  }

  learn(node: string, name: unknown): void {
    if (typeof name === 'string' && NODE_NAME.test(name)) this.#names.set(node, name)
    this.#distinctNames = undefined
  }

  /** Forgets the names of nodes that have left the mesh. */
  viewChanged(view: MemberView): void {
    for (const node of this.#names.keys())
      if (node !== this.#self && !view.stores.some(each => each.node === node)) this.#names.delete(node)
    this.#distinctNames = undefined
  }

  get distinct(): ReadonlyMap<string, string> {
    this.#distinctNames ??= distinctNames(this.#names)
    return this.#distinctNames
  }

  /** Adds the node's name, if the name distinguishes it from the other nodes. */
  named<T extends { readonly node: string }>(of: T): T & NamedNode {
    const name = this.distinct.get(of.node)
    return name === undefined ? of : { ...of, name }
  }

  /** Replaces the IDs of the known nodes with their names. */
  inText(text: string): string {
    return text.replaceAll(
      /(?<=\bnode )\w+/gi,
      node => this.distinct.get(node) ?? this.#names.get(node) ?? node,
    )
  }

  /** Returns the node's name for use in messages, or its shortened ID if it has no name. */
  displayNameOf(node = this.#self): string {
    return nodeText(this.named({ node }))
  }
}
