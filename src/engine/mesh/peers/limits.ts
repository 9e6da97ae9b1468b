import type { Clock } from '../../../ports/clock.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import type { LimitsMesh } from '../../limits/limit-peers.ts'
import { askOnLink } from './ask.ts'
import type { PeerLink } from './links.ts'

interface LimitsMeshParts {
  readonly clock: Clock
  readonly self: string
  readonly view: () => MemberView
  readonly missingMajority: LimitsMesh['missingMajority']
  readonly rangeOf: (id: string) => number
  readonly nodeFor: (range: number) => string | undefined
  readonly link: (node: string) => PeerLink | undefined
}

/** A LimitsMesh that must be notified of every view change. */
export interface LimitsMeshAdapter extends LimitsMesh {
  viewChanged(view: MemberView): void
}

export function createLimitsMesh({
  clock,
  self,
  view,
  missingMajority,
  rangeOf,
  nodeFor,
  link,
}: LimitsMeshParts): LimitsMeshAdapter {
  let reunitedAt = Number.NEGATIVE_INFINITY
  /** The start ID of each unreachable member. A member that returns with the same ID was partitioned, not restarted. */
  let away = new Map<string, string>()
  let seen: { readonly view: string; readonly nodes: ReturnType<LimitsMesh['nodes']> } | undefined
  return {
    self,
    missingMajority,
    ownerOf: nodeFor,
    get reunitedAt() {
      return reunitedAt
    },
    viewChanged: ({ stores }) => {
      if (stores.some(({ store, state, startId }) => state === 'live' && away.get(store) === startId))
        reunitedAt = clock.monotonic()
      away = new Map(stores.filter(({ state }) => state !== 'live').map(each => [each.store, each.startId]))
    },
    // Hash the limit's key to a range as if it were a task ID. No real task ID can have this prefix.
    rangeOf: text => rangeOf(`~limit/${text}`),
    nodes: () => {
      const { id, stores } = view()
      if (seen?.view === id) return seen.nodes
      const nodes = new Map<string, ReturnType<LimitsMesh['nodes']>[number]>()
      for (const { node, state, startId } of stores) {
        const isLive = state === 'live'
        if (isLive || !nodes.has(node)) nodes.set(node, { node, isLive, start: startId })
      }
      seen = { view: id, nodes: [...nodes.values()] }
      return seen.nodes
    },
    send: (node, request, done) => {
      const peer = link(node)
      if (peer === undefined || peer.isFull) return done(undefined)
      askOnLink(peer, request, done)
    },
  }
}
