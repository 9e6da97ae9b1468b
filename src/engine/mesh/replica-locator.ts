/** Finds the replicas of a range, from the placement of the current membership view. */

import type { Membership } from '../../protocols/membership/membership.ts'
import { responsesNeeded } from '../../protocols/replication/range/quorum-round.ts'
import type { NodeNames } from './node-names.ts'
import { ownershipModeOf } from './ownership-mode.ts'
import { Placement } from './ranges/placement/placement.ts'
import type { Ranges } from './ranges/ranges.ts'

export class ReplicaLocator {
  readonly #membership: Pick<Membership, 'view'>
  readonly #ranges: Pick<Ranges, 'owners' | 'replica'>
  #cachedPlacement: { readonly view: string; readonly placement: Placement } | undefined

  constructor(membership: Membership, ranges: Ranges) {
    this.#membership = membership
    this.#ranges = ranges
  }

  get placement(): Placement {
    const { id, stores, ranges, replicas, isKeptOnce } = this.#membership.view
    if (this.#cachedPlacement?.view !== id) {
      const ownership = ownershipModeOf(ranges)
      this.#cachedPlacement = {
        view: id,
        placement: new Placement(stores, { ranges, replicas, ownership, isKeptOnce }),
      }
    }
    return this.#cachedPlacement.placement
  }

  /** True if an acknowledged write to the range may be missing from all live replicas. */
  mayLackWrites(range: number): boolean {
    const list = this.placement.list(range)
    const live = list.filter(({ state }) => state === 'live')
    const wanted = responsesNeeded({ members: list.map(({ store }) => store), quorum: this.placement.quorum })
    return live.length < wanted || this.#ranges.replica(range)?.unsure === true
  }

  /** The nodes of the range's live replicas, starting with the owner. */
  nodesOf(range: number): readonly string[] {
    const owner = this.#ranges.owners.nodeFor(range)
    const nodes = new Set(owner === undefined ? [] : [owner])
    for (const { node, state } of this.placement.list(range)) if (state === 'live') nodes.add(node)
    return [...nodes]
  }

  *storesOf(range: number): Generator<string> {
    for (const { store } of this.placement.list(range)) yield store
    for (const { members } of this.#ranges.replica(range)?.lists.all ?? []) yield* members
  }

  /** Describes the range's unreachable replicas for an error message. Returns undefined if all replicas are live. */
  unreachableText(range: number, names: NodeNames): string | undefined {
    const away = this.placement
      .list(range)
      .filter(({ state }) => state !== 'live')
      .map(({ node }) => `node ${names.displayNameOf(node)}`)
    if (away.length === 0) return undefined
    return `its tasks are stored on ${away.join(' and ')}, which ${away.length === 1 ? 'is' : 'are'} unreachable`
  }
}
