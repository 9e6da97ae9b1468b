/**
 * Builds the timeline items for range ownership: each owner's period, takeovers, and periods with zero or several
 * owners.
 */

import type { Item } from './recording.ts'

interface OwnershipReport {
  readonly at: number
  readonly node: number
  readonly range: number
  readonly acts: boolean
}

interface OwnershipLanes {
  /** The lane of a node. */
  node(number: number): number
  /** The lane of the whole mesh. */
  readonly all: number
  /** When the final shutdown begins. Unowned ranges are not shown after this time. */
  readonly stopsAt: number
}

/**
 * Converts range ownership changes to timeline items. `ends` lists process exits, each of which releases all ranges of
 * its node.
 */
export function ownershipItems(
  acting: readonly OwnershipReport[],
  ends: readonly { readonly at: number; readonly node: number }[],
  places: OwnershipLanes,
): Item[] {
  const steps = [
    ...acting,
    ...ends.map(({ at, node }) => ({ at, node, range: undefined, acts: false })),
  ].sort((a, b) => a.at - b.at)
  const ranges = new Map<number, RangeOwners>()
  const items: Item[] = []
  for (const { at, node, range, acts } of steps) {
    if (range === undefined) {
      for (const owners of ranges.values()) owners.onReleased(node, at)
      continue
    }
    let owners = ranges.get(range)
    if (owners === undefined) {
      owners = new RangeOwners(range, places, items)
      ranges.set(range, owners)
    }
    if (acts) owners.onAcquired(node, at)
    else owners.onReleased(node, at)
  }
  for (const owners of ranges.values()) owners.close()
  return items
}

class RangeOwners {
  readonly #range: number
  readonly #lanes: OwnershipLanes
  readonly #items: Item[]
  readonly #ownedSinceByNode = new Map<number, number>()
  /** The last owner, and when it released the range, if it has. */
  #lastOwner: { readonly node: number; ceasedAt: number | undefined } | undefined
  #unownedSince: number | undefined
  #multipleOwnersSince: { readonly at: number; readonly nodes: readonly number[] } | undefined

  constructor(range: number, places: OwnershipLanes, items: Item[]) {
    this.#range = range
    this.#lanes = places
    this.#items = items
  }

  onAcquired(node: number, at: number): void {
    if (this.#ownedSinceByNode.has(node)) return
    const last = this.#lastOwner
    if (last !== undefined && last.node !== node) {
      const when =
        last.ceasedAt === undefined
          ? 'which acts still'
          : `which ceased ${((at - last.ceasedAt) / 1000).toFixed(3)} s before`
      this.#items.push({
        kind: 'takeover',
        lane: this.#lanes.node(node),
        range: this.#range,
        from: at,
        text: `n${node} takes range ${this.#range} over from n${last.node}, ${when}`,
        others: [this.#lanes.node(last.node)],
      })
    }
    this.#ownedSinceByNode.set(node, at)
    this.#lastOwner = { node, ceasedAt: undefined }
    this.#onOwnersChanged(at)
  }

  onReleased(node: number, at: number): void {
    const from = this.#ownedSinceByNode.get(node)
    if (from === undefined) return
    this.#ownedSinceByNode.delete(node)
    this.#addOwnerSpan(node, from, at)
    if (this.#lastOwner?.node === node) this.#lastOwner.ceasedAt = at
    this.#onOwnersChanged(at)
  }

  /** Closes all open periods at the end of the simulation. */
  close(): void {
    for (const [node, from] of this.#ownedSinceByNode)
      this.#addOwnerSpan(node, from, Number.POSITIVE_INFINITY)
    this.#onOwnersChanged(Number.POSITIVE_INFINITY, true)
  }

  #addOwnerSpan(node: number, from: number, to: number): void {
    const lane = this.#lanes.node(node)
    const text = `n${node} acts for range ${this.#range}`
    this.#items.push({ kind: 'acts', lane, range: this.#range, from, to, text })
  }

  /** Updates the periods with zero or several owners. */
  #onOwnersChanged(at: number, isClosing = false): void {
    const nodes = [...this.#ownedSinceByNode.keys()]
    if (this.#unownedSince !== undefined && (nodes.length > 0 || isClosing)) {
      this.#addAnomalySpan('unowned', this.#unownedSince, at, `nobody acts for range ${this.#range}`, [])
      this.#unownedSince = undefined
    }
    if (this.#multipleOwnersSince !== undefined) {
      const { at: from, nodes: two } = this.#multipleOwnersSince
      const text = `${two.map(node => `n${node}`).join(' and ')} act for range ${this.#range}`
      this.#addAnomalySpan('double', from, at, text, two)
      this.#multipleOwnersSince = undefined
    }
    if (isClosing) return
    if (nodes.length === 0) this.#unownedSince ??= at
    if (nodes.length > 1) this.#multipleOwnersSince = { at, nodes }
  }

  #addAnomalySpan(
    kind: 'unowned' | 'double',
    from: number,
    to: number,
    text: string,
    nodes: readonly number[],
  ): void {
    const until = Math.min(to, this.#lanes.stopsAt)
    if (until <= from) return
    const others = nodes.map(node => this.#lanes.node(node))
    this.#items.push({ kind, lane: this.#lanes.all, range: this.#range, from, to: until, text, others })
  }
}
