/** Builds the data for `carillon status` and `carillon ring` from the placement and the local replication state. */

import type { DrainView, MeshView, RangeView, RingView } from '../../model/task/views.ts'
import type { Membership } from '../../protocols/membership/membership.ts'
import type { MemberView, StoreId } from '../../protocols/membership/view.ts'
import type { RelayNetwork } from '../../protocols/relay/relay-network.ts'
import { defaultAckLevel } from '../../protocols/replication/acknowledgements.ts'
import type { Placement, RingMember } from './ranges/placement/placement.ts'
import type { Ranges } from './ranges/ranges.ts'
import type { Readiness } from './readiness.ts'

/** The local replication state of a range. */
export interface KnownRange {
  readonly list: readonly string[]
  owner(): string | undefined
  isReadyAt(store: string): boolean
}

export interface RingParts {
  readonly view: MemberView
  readonly placement: Placement
  /** Returns undefined if this node has no replica of the range. */
  readonly known: (range: number) => KnownRange | undefined
  /** The display name of each node. */
  readonly names?: ReadonlyMap<string, string>
}

interface MeshParts {
  readonly membership: Membership
  readonly ranges: Ranges
  readonly readiness: Readiness
  readonly network: Pick<RelayNetwork, 'self' | 'indirectLinks'>
  /** This node's member ID. */
  readonly self: string
  /** Returns another node's clock skew, in ms. */
  readonly skewOf: (node: string) => number | undefined
  readonly draining: DrainView | null
  readonly refusals: MeshView['refusals']
}

export function meshView(ring: RingParts, parts: MeshParts): MeshView {
  const { view, placement } = ring
  const { membership, ranges, readiness, self, skewOf, draining, refusals } = parts
  const { quorum } = membership
  const suspects = new Set<string>(membership.suspects)
  const { acting, unsure } = ranges.status()
  const mismatched = ranges.mismatched.length
  const { missing } = readiness
  const indirectLinks = indirectLinkViews(view, parts)
  return {
    ready: missing === undefined,
    missing: missing ?? null,
    id: membership.meshId ?? null,
    admitted: membership.isAdmitted,
    view: view.id,
    quorum: Number.isFinite(quorum) ? quorum : null,
    ranges: {
      owned: acting,
      unsure,
      kept: placement.rangesOf(self).length,
      of: view.ranges,
      ...countUnderReplicated(ring),
      copying: ranges.copying,
      ...(mismatched > 0 && { mismatched }),
    },
    stores: view.stores.map(({ startId: _, ...each }) => ({
      ...each,
      ...nameOf(ring, each.node),
      suspect: suspects.has(each.store),
      skewMs: each.store === self ? 0 : (skewOf(each.node) ?? null),
    })),
    ...(indirectLinks.length > 0 && { indirectLinks }),
    strict: ranges.voters.status(),
    ...(view.isKeptOnce === true ? { isKeptOnce: true } : {}),
    draining,
    refusals,
  }
}

function indirectLinkViews(
  { stores }: MemberView,
  { network, readiness }: MeshParts,
): NonNullable<MeshView['indirectLinks']> {
  return network.indirectLinks.flatMap(({ node, via }) => {
    const member = stores.find(each => each.node === node && each.state !== 'away')
    if (member === undefined) return []
    return {
      from: network.self,
      to: node,
      via: via ?? null,
      dialError: readiness.dialErrorOf(member.addresses),
    }
  })
}

export function ringView(
  parts: RingParts,
  asked?: { readonly id: string; readonly range: number },
): RingView {
  const { view, placement } = parts
  const byNode = [...Map.groupBy(view.stores, ({ node }) => node)].sort(([a], [b]) => (a < b ? -1 : 1))
  const placeOf = new Map(byNode.flatMap(([, stores], place) => stores.map(({ store }) => [store, place])))
  const owners = Array.from({ length: view.ranges }, (_, range) => {
    const owner = ownerOf(parts, range)
    return owner === undefined ? null : (placeOf.get(owner as StoreId) ?? null)
  })
  const nodes = byNode.map(([node, stores], place) => {
    const count = owners.filter(owner => owner === place).length
    return {
      node,
      ...nameOf(parts, node),
      stores: stores.map(({ store, state }) => ({ store, state })),
      weight: Math.max(...stores.map(({ weight }) => weight)),
      owned: count,
      kept: sum(stores.map(({ store }) => placement.rangesOf(store).length)),
      share: count / view.ranges,
    }
  })
  return {
    view: view.id,
    ranges: view.ranges,
    replicas: view.replicas,
    nodes,
    owners,
    unowned: view.ranges - sum(nodes.map(each => each.owned)),
    range: asked === undefined ? null : rangeView(parts, asked.id, asked.range),
  }
}

/** Counts the under-replicated ranges. MeshView describes the two counts. */
export function countUnderReplicated(parts: RingParts): {
  readonly belowReplicas: number
  readonly belowQuorum: number
} {
  const { view, placement } = parts
  const wanted = Math.min(view.replicas, view.stores.length)
  const enough = defaultAckLevel(view.stores.length) === 'majority' ? placement.quorum : 1
  let [belowReplicas, belowQuorum] = [0, 0]
  for (let range = 0; range < view.ranges; range++) {
    const here = parts.known(range)
    let live = 0
    let ready = 0
    const list = placement.list(range)
    // This code runs too rarely for V8 to optimize it, and `for...of` is slow in the interpreter.
    for (let i = 0; i < list.length; i++) {
      const { store, state } = list[i] as RingMember
      if (state !== 'live') continue
      live++
      if (here === undefined || here.isReadyAt(store) || !here.list.includes(store)) ready++
    }
    if (ready < wanted) belowReplicas++
    if (live < enough) belowQuorum++
  }
  return { belowReplicas, belowQuorum }
}

function nameOf({ names }: RingParts, node: string): { readonly name?: string } {
  const name = names?.get(node)
  return name === undefined ? {} : { name }
}

function rangeView(parts: RingParts, id: string, range: number): RangeView {
  const owner = ownerOf(parts, range)
  const list = parts.placement.list(range).map(each => {
    const { store, node, state } = each
    return { store, node, state, acts: store === owner, ready: isReady(parts.known(range), each) }
  })
  return { id, range, list }
}

function ownerOf({ known, placement }: RingParts, range: number): string | undefined {
  const here = known(range)
  return here === undefined ? placement.owner(range)?.store : here.owner()
}

function isReady(here: KnownRange | undefined, { store }: RingMember): boolean | null {
  return here?.list.includes(store) === true ? here.isReadyAt(store) : null
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, each) => total + each, 0)
}
