/** Tracks which node coordinates each limit, and whether this node reaches the majority that granting requires. */

import type {
  CompetingCoordinatorClaim,
  LimitKey,
  PermitsRequest,
  PermitsResponse,
} from '../../model/wire/limits.ts'
import { limitKeyToString, MAJORITY_WINDOW_MS } from './permit-coordinator.ts'

/** The view of the mesh that limits need. */
export interface LimitsMesh {
  readonly self: string
  /** Returns the range of a limit's key. The range's owner coordinates the limit. */
  rangeOf(text: string): number
  ownerOf(range: number): string | undefined
  /** All nodes of the mesh, this one included. */
  nodes(): ReadonlyArray<{
    readonly node: string
    readonly isLive: boolean
    /** An ID that changes whenever the node's process restarts. */
    readonly start?: string
  }>
  /**
   * When a node last reconnected without having restarted, in monotonic ms. It may hold permits from another
   * coordinator.
   */
  readonly reunitedAt: number
  /** Describes what the nodes lack to be a majority of the mesh, or returns undefined if they are a majority. */
  missingMajority(nodes: readonly string[]): string | undefined
  /** Sends a request to a node. `done` is called once, with undefined if the request failed. */
  send(node: string, request: PermitsRequest, done: (response: PermitsResponse | undefined) => void): void
}

interface LimitPeersParts {
  /** Returns undefined on a standalone node. */
  readonly mesh: () => LimitsMesh | undefined
  /** The monotonic time of the limits, which includes `skippedMs`. */
  readonly now: () => number
  /** The time that a test has fast-forwarded. */
  readonly skippedMs: () => number
}

const STANDALONE_NODE = ''

export class LimitPeers {
  readonly #parts: LimitPeersParts
  /**
   * For each peer, the send time of the latest coordinator heartbeat that the peer acknowledged, in monotonic ms. These
   * times show whether this node still reaches a majority.
   */
  readonly #claimConfirmedAt = new Map<string, number>()
  /** When this node became the owner of each range. */
  readonly #ownedSince = new Map<number, number>()
  /** The last known start ID of each node, for detecting restarts. */
  readonly #startIds = new Map<string, string>()

  constructor(parts: LimitPeersParts) {
    this.#parts = parts
  }

  get self(): string {
    return this.#parts.mesh()?.self ?? STANDALONE_NODE
  }

  /**
   * Delays granting permits for ranges that another node also claims to coordinate. The delay lets the other node's
   * permits expire first.
   */
  delayGrantsForRivals(rivals: readonly CompetingCoordinatorClaim[]): void {
    for (const [range, ageMs] of rivals) {
      const since = this.#ownedSince.get(range)
      if (since !== undefined) this.#ownedSince.set(range, Math.max(since, this.#parts.now() - ageMs))
    }
  }

  get livePeers(): Array<{ readonly node: string; readonly isLive: boolean }> {
    const { nodes, self } = { nodes: this.#parts.mesh()?.nodes() ?? [], self: this.self }
    return nodes.filter(({ node, isLive }) => node !== self && isLive)
  }

  coordinatorOf(key: LimitKey): string | undefined {
    const mesh = this.#parts.mesh()
    if (mesh === undefined) return STANDALONE_NODE
    return mesh.ownerOf(mesh.rangeOf(limitKeyToString(key)))
  }

  ownedSinceOf(key: LimitKey): number | undefined {
    const mesh = this.#parts.mesh()
    if (mesh === undefined) return Number.NEGATIVE_INFINITY
    const range = mesh.rangeOf(limitKeyToString(key))
    const since = this.#ownedSince.get(range)
    return since === undefined ? undefined : Math.max(since, mesh.reunitedAt + this.#parts.skippedMs())
  }

  noMajorityReason(): string | undefined {
    const mesh = this.#parts.mesh()
    if (mesh === undefined) return undefined
    const from = this.#parts.now() - MAJORITY_WINDOW_MS
    const nodes = mesh.nodes()
    const answering = nodes.filter(
      ({ node, isLive }) =>
        node === mesh.self ||
        (isLive && (this.#claimConfirmedAt.get(node) ?? Number.NEGATIVE_INFINITY) > from),
    )
    const missing = mesh.missingMajority(answering.map(({ node }) => node))
    return missing === undefined ? undefined : `${missing}, and limits require a majority`
  }

  ownershipChanged(acquired: readonly number[], released: ReadonlySet<number>): void {
    const now = this.#parts.now()
    for (const range of released) this.#ownedSince.delete(range)
    for (const range of acquired) this.#ownedSince.set(range, now)
  }

  get ownedRanges(): number[] {
    return [...this.#ownedSince.keys()]
  }

  isLive(node: string): boolean {
    const nodes = this.#parts.mesh()?.nodes()
    return nodes?.some(each => each.node === node && each.isLive) ?? node === STANDALONE_NODE
  }

  /** Records that a peer has acknowledged the coordinator heartbeat that was sent at `sentAt`. */
  confirmClaim(node: string, sentAt: number): void {
    this.#claimConfirmedAt.set(node, sentAt)
  }

  /** Returns the nodes that have restarted since the last call. A node that restarts quickly may never appear unreachable. */
  takeRestarted(): string[] {
    const restarted: string[] = []
    const nodes = this.#parts.mesh()?.nodes() ?? []
    if (this.#startIds.size > nodes.length)
      for (const byNode of [this.#startIds, this.#claimConfirmedAt])
        for (const id of byNode.keys()) if (!nodes.some(({ node }) => node === id)) byNode.delete(id)
    for (const { node, start } of nodes) {
      if (start === undefined) continue
      if (start !== (this.#startIds.get(node) ?? start)) restarted.push(node)
      this.#startIds.set(node, start)
    }
    return restarted
  }
}
