/**
 * Decides whether this node is ready to accept calls, and explains to the operator why not.
 *
 * The node is ready when it has joined the mesh, a write quorum and a majority are live, and most ranges have a
 * reachable owner. Not all ranges are required, because ranges move at any time and the forwarder retries.
 *
 * At startup, calls also wait a limited time for all ranges. After a full outage the nodes return one by one, and
 * applications typically begin by scheduling tasks with fixed IDs, which can fall in any range.
 */

import { shortNode } from '../../lib/text.ts'
import { waitUntil } from '../../lib/time/try-again.ts'
import { AWAITING_ADMISSION } from '../../model/wire/admission.ts'
import type { CallResponses } from '../../model/wire/calls.ts'
import type { Clock } from '../../ports/clock.ts'
import type { DialFailure } from '../../ports/network.ts'

/** The membership state that readiness depends on. */
export interface MembershipStatus {
  readonly isAdmitted: boolean
  readonly awaitsAdmission?: boolean
  readonly meshId: string | undefined
  readonly quorum: number
  readonly bootstrapProgress: { readonly expect: number; readonly here: number } | undefined
  readonly view: {
    readonly stores: ReadonlyArray<{
      readonly node: string
      readonly state: string
      readonly addresses: readonly string[]
    }>
    readonly isKeptOnce?: true | undefined
  }
}

interface ReadinessParts {
  readonly clock: Clock
  readonly membership: MembershipStatus
  readonly ranges: number
  /** Whether the range has a reachable owner that is not known to be still taking over. */
  readonly isServed: (range: number) => boolean
  /** Returns a node's display name. Defaults to the shortened node ID. */
  readonly nameOf?: (node: string) => string
  /** Returns the reasons why other members do not recognize this member. */
  readonly disowned: () => Iterable<string>
  /** Returns why live members reject this node, if they do. */
  readonly rejection: () => string | undefined
  /** Describes the missing majority, if the membership view shows that this node lacks one. */
  readonly minorityReason?: () => string | undefined
}

interface ReadinessOptions {
  readonly join: readonly string[]
  /** How long every join address must reject this node before the rejection counts as permanent. */
  readonly rejectionMs: number
  /** Whether other nodes take over the stores of unreachable members. */
  readonly isAdoptable?: boolean | undefined
}

interface HandshakeRejection {
  readonly code: string
  readonly line: string
}

interface RecordedRejection extends HandshakeRejection {
  readonly byThem: boolean
  readonly at: number
}

const POLL_INTERVAL_MS = 25
/** Once most ranges have owners, startup ends if no further range gets one for this long. This matches the call deadline. */
const ALL_RANGES_WAIT_MS = 10_000
/** The longer wait that applies if stores fail over. A failover takes several seconds, or more on a busy machine. */
const FAILOVER_WAIT_MS = 60_000
/** Limits on the dial failures that are tracked, and on the entries listed in one message. */
const ADDRESSES_MAX = 256
const ITEMS_PER_MESSAGE_MAX = 10
/** A mesh of two members needs only one copy, so that a failed member cannot block the other. */
const TWO_MEMBERS = 2

export class Readiness {
  readonly #parts: ReadinessParts
  readonly #options: ReadinessOptions
  /** The last dial failure of each address. */
  readonly #failures = new Map<string, DialFailure>()
  /** The latest rejection for each direction and code. */
  readonly #rejections = new Map<string, RecordedRejection>()
  /** Since when this node has been rejected everywhere, in monotonic ms. */
  #rejectedSince: number | undefined
  /** The fewest ranges without an owner during startup, and when that number was reached, in monotonic ms. */
  #progress = { unserved: Number.POSITIVE_INFINITY, at: 0 }
  /** Whether the startup wait for all ranges has succeeded or timed out. */
  #isStartupOver = false
  /** One controller per waiting call, because Node.js warns about a signal with many listeners. */
  readonly #waits = new Set<AbortController>()
  #isStopped = false

  constructor(parts: ReadinessParts, options: ReadinessOptions) {
    this.#parts = parts
    this.#options = options
  }

  // --- network events

  connected(address: string | undefined): void {
    if (address === undefined) return
    this.#failures.delete(address)
    this.#rejectedSince = undefined
  }

  dialFailed(address: string, why: DialFailure): void {
    // Addresses change over the years, so the oldest failure makes room for the newest.
    this.#failures.delete(address)
    this.#failures.set(address, why)
    if (this.#failures.size > ADDRESSES_MAX)
      this.#failures.delete(this.#failures.keys().next().value as string)
    if (!this.#isRejectedEverywhere) this.#rejectedSince = undefined
    else this.#rejectedSince ??= this.#parts.clock.monotonic()
  }

  /** Whether the address's host refused the latest connection, which shows that no node is running there. */
  wasRefused(address: string): boolean {
    return this.#failures.get(address) === 'refused'
  }

  /** Describes the last failed dial of each address. Returns null if no dial has failed. */
  dialErrorOf(addresses: readonly string[]): string | null {
    const texts = addresses.flatMap(address => {
      const why = this.#failures.get(address)
      return why === undefined ? [] : `${address}: ${DIAL_FAILURE_TEXT[why]}`
    })
    return texts.length === 0 ? null : texts.join(', ')
  }

  /** Records that a peer rejected this node (`byThem`), or that this node rejected a peer. */
  recordRejection(code: string, line: string, byThem: boolean): void {
    this.#rejections.set(`${byThem} ${code}`, { code, line, byThem, at: this.#parts.clock.monotonic() })
  }

  /** The handshake rejections that are still recurring. */
  get rejections(): readonly HandshakeRejection[] {
    const since = this.#parts.clock.monotonic() - REJECTION_TTL_MS
    for (const [key, { at }] of this.#rejections) if (at < since) this.#rejections.delete(key)
    const isMember = this.#parts.membership.isAdmitted && this.#parts.rejection() === undefined
    return [...this.#rejections.values()]
      .filter(({ byThem }) => !byThem || !isMember)
      .map(({ code, line }) => ({ code, line }))
  }

  // --- readiness state

  /** Why the node is not ready, or undefined if it is ready. */
  get missing(): string | undefined {
    const { membership, ranges } = this.#parts
    const { isAdmitted, view, bootstrapProgress } = membership
    if (!isAdmitted) {
      return `${notJoinedText(membership, bootstrapProgress)}${this.#reasons(this.#options.join)}`
    }
    const rejection = this.#parts.rejection()
    if (rejection !== undefined)
      return `this node starts no runs because it cannot join the other members: ${rejection}`
    const { stores } = view
    const away = stores.filter(({ state }) => state !== 'live')
    const live = stores.length - away.length
    const needed = this.#liveMembersNeeded
    const lack =
      live < needed
        ? `only ${live} of ${stores.length} nodes ${isOrAre(live)} reachable, but ${needed} ${isOrAre(needed)} required`
        : this.#parts.minorityReason?.()
    if (lack !== undefined) {
      const names = away
        .slice(0, ITEMS_PER_MESSAGE_MAX)
        .map(({ node }) => (this.#parts.nameOf ?? shortNode)(node))
      const addresses = away.flatMap(each => each.addresses)
      return `${lack}. Unreachable: ${names.join(', ')}${this.#reasons(addresses)}`
    }
    return this.#areMostRangesServed ? undefined : unservedText(this.#unownedRangeCount, ranges)
  }

  get #areMostRangesServed(): boolean {
    const { ranges, isServed } = this.#parts
    for (let range = 0, served = 0; range < ranges; range++)
      if (isServed(range) && 2 * ++served > ranges) return true
    return false
  }

  get #liveMembersNeeded(): number {
    const { view, quorum } = this.#parts.membership
    return view.stores.length === TWO_MEMBERS ? 1 : quorum
  }

  /** False while the mesh first forms, and while a shared database's stores fail over, because both end by themselves. */
  get #isIsolated(): boolean {
    const { meshId, view } = this.#parts.membership
    if (meshId === undefined || this.#options.isAdoptable === true) return false
    if (this.#parts.minorityReason?.() !== undefined) return true
    return view.stores.filter(({ state }) => state === 'live').length < this.#liveMembersNeeded
  }

  get #unownedRangeCount(): number {
    const { ranges, isServed } = this.#parts
    let unserved = 0
    for (let range = 0; range < ranges; range++) if (!isServed(range)) unserved++
    return unserved
  }

  /** Like `missing`, but includes the startup wait for all ranges. */
  get #startupNotReadyReason(): string | undefined {
    const { missing } = this
    if (this.#isStartupOver || missing !== undefined) return missing
    const { clock, ranges } = this.#parts
    const unserved = this.#unownedRangeCount
    if (unserved < this.#progress.unserved) this.#progress = { unserved, at: clock.monotonic() }
    const timeoutMs = this.#options.isAdoptable === true ? FAILOVER_WAIT_MS : ALL_RANGES_WAIT_MS
    this.#isStartupOver = unserved === 0 || clock.monotonic() - this.#progress.at >= timeoutMs
    return this.#isStartupOver ? undefined : unservedText(unserved, ranges)
  }

  /**
   * Why the readiness probe fails. Like calls, the probe waits for all ranges at startup. It does not on a shared database,
   * where standbys repeat their scheduler's answer, so that a failover would take every instance out of service.
   */
  get probeFailure(): string | undefined {
    return this.#options.isAdoptable === true ? this.missing : this.#startupNotReadyReason
  }

  /** Resolves when the node is ready, when it is permanently rejected, or after `waitMs`. */
  async waitUntilReady(waitMs: number): Promise<CallResponses['ready']> {
    const isOver = (): boolean => this.#startupNotReadyReason === undefined || this.#isPermanentlyRejected
    const wait = new AbortController()
    this.#waits.add(wait)
    const forMs = this.#isStopped ? 0 : waitMs
    await waitUntil(this.#parts.clock, isOver, { pauseMs: POLL_INTERVAL_MS, forMs, signal: wait.signal })
    this.#waits.delete(wait)
    const missing = this.#startupNotReadyReason ?? null
    return {
      ready: missing === null,
      missing,
      isShutOut: this.#isPermanentlyRejected,
      ...(this.#isIsolated && { isIsolated: true }),
      ...(this.#parts.membership.view.isKeptOnce === true && { isKeptOnce: true }),
    }
  }

  /** Ends all waits. */
  stop(): void {
    this.#isStopped = true
    for (const wait of this.#waits) wait.abort()
  }

  /** Whether the live members or all join addresses reject this node. This does not resolve without an operator. */
  get #isRejectedEverywhere(): boolean {
    const { join } = this.#options
    if (this.#parts.rejection() !== undefined) return true
    if (this.#parts.membership.meshId !== undefined || join.length === 0) return false
    return join.every(address => this.#failures.get(address) === 'rejected')
  }

  get #isPermanentlyRejected(): boolean {
    if (this.#rejectedSince === undefined || !this.#isRejectedEverywhere) return false
    if (this.rejections.length === 0) return false
    return this.#parts.clock.monotonic() - this.#rejectedSince >= this.#options.rejectionMs
  }

  /** Formats the dial failures of the addresses and all known rejections. */
  #reasons(addresses: readonly string[]): string {
    const texts = [...new Set(addresses)].flatMap(address => {
      const why = this.#failures.get(address)
      return why === undefined || why === 'rejected' ? [] : [`${address}: ${DIAL_FAILURE_TEXT[why]}`]
    })
    const named = texts.slice(0, ITEMS_PER_MESSAGE_MAX)
    if (texts.length > named.length) named.push(`and ${texts.length - named.length} more`)
    // List each code once, because both sides usually reject each other for the same reason.
    for (const { line } of new Map(this.rejections.map(each => [each.code, each])).values()) named.push(line)
    if (!this.#parts.membership.isAdmitted) named.push(...this.#parts.disowned())
    return named.length === 0 ? '' : `; ${named.join('; ')}`
  }
}

const DIAL_FAILURE_TEXT: Readonly<Record<DialFailure, string>> = {
  refused: 'connection refused',
  unreachable: 'host unreachable',
  timeout: 'connection timed out',
  rejected: 'the remote node rejected the connection',
}

function notJoinedText(
  { meshId, awaitsAdmission }: MembershipStatus,
  bootstrapProgress: MembershipStatus['bootstrapProgress'],
): string {
  if (meshId !== undefined) return 'the other nodes have not accepted this node back into the mesh'
  if (awaitsAdmission === true) return AWAITING_ADMISSION
  if (bootstrapProgress === undefined)
    return 'this node has not joined a mesh yet (to bootstrap a new mesh, set `expect` to the number of nodes on every node)'
  const { expect, here } = bootstrapProgress
  // Relays work only once the mesh exists.
  const remedy =
    here > 1 ? ' (if no node can connect directly to all the others, start one node without `expect`)' : ''
  return `waiting to bootstrap the mesh: ${here} of ${expect} expected nodes ${isOrAre(here)} connected${remedy}`
}

function unservedText(count: number, ranges: number): string {
  return `the nodes are connected, but are still dividing up the tasks (${Math.ceil((100 * count) / ranges)}% are unassigned)`
}

function isOrAre(count: number): string {
  return count === 1 ? 'is' : 'are'
}

// --- Distinguishing a rejection from a partition
//
// An isolated member keeps running tasks, because the others may be dead. A member that is rejected for its secret or
// mesh name knows that live members own its tasks, so it starts no runs.
//
// Rejection is mutual, so the smaller side stands down. In a tie, the member that has not been connected to the other
// since its own startup stands down, because a secret changes only on a restart.

interface MeshRejectionParts {
  readonly clock: Clock
  readonly self: string
  /**
   * The members that this node rejects as too old, with the reason. Those releases keep running tasks regardless, so
   * this node stops if the two sides are equal in size.
   */
  readonly unsupported?: ReadonlyMap<string, string>
  readonly membership: {
    readonly meshId: string | undefined
    readonly view: { readonly stores: ReadonlyArray<{ readonly node: string }> }
  }
}

interface PeerRejection {
  readonly line: string
  readonly at: number
}

const CONFIG_MISMATCH_CODES: ReadonlySet<string> = new Set(['SECRET_DIFFERS', 'OTHER_MESH'])
/** How long a rejection stays current. The network reports an ongoing rejection again every minute. */
export const REJECTION_TTL_MS = 150_000
/** Limits the tracked rejections, because they may come from any number of non-members. */
const REJECTIONS_MAX = 256

export class MeshRejection {
  readonly #parts: MeshRejectionParts
  readonly #connected = new Set<string>()
  /** Members that have disconnected at least once since this process started. */
  readonly #previouslyConnected = new Set<string>()
  /** The latest rejection for each node, in either direction. */
  readonly #rejections = new Map<string, PeerRejection>()
  #lastReason: string | undefined

  constructor(parts: MeshRejectionParts) {
    this.#parts = parts
  }

  connected(node: string): void {
    this.#connected.add(node)
    this.#rejections.delete(node)
  }

  disconnected(node: string): void {
    this.#connected.delete(node)
    if (this.#parts.membership.view.stores.some(each => each.node === node))
      this.#previouslyConnected.add(node)
  }

  /** Records the latest reason for which any peer rejected this node. */
  recordReason(line: string): void {
    this.#lastReason = line
  }

  /** Records a rejected handshake between this node and `node`. */
  recordRejection(code: string, line: string, byThem: boolean, node: string): void {
    if (byThem) this.recordReason(line)
    if (!CONFIG_MISMATCH_CODES.has(code) || this.#connected.has(node)) return
    if (this.#rejections.size < REJECTIONS_MAX || this.#rejections.has(node))
      this.#rejections.set(node, { line, at: this.#parts.clock.monotonic() })
  }

  /** Why this node is excluded from the mesh, or undefined if no rejection is known. */
  get why(): string | undefined {
    return this.#parts.membership.meshId === undefined ? this.#lastReason : this.exclusionReason
  }

  /** Why the live members of this node's own mesh exclude it, or undefined if they do not. */
  get exclusionReason(): string | undefined {
    const { clock, self, membership, unsupported } = this.#parts
    const since = clock.monotonic() - REJECTION_TTL_MS
    for (const [node, { at }] of this.#rejections) if (at < since) this.#rejections.delete(node)
    if (this.#rejections.size + (unsupported?.size ?? 0) === 0) return undefined
    let opposingLead = 0
    let losesTie = false
    let line: string | undefined
    for (const { node } of membership.view.stores) {
      const rejection = this.#rejections.get(node)
      if (unsupported?.has(node) === true) {
        opposingLead++
        losesTie = true
        line = unsupported.get(node)
      } else if (node === self || this.#connected.has(node)) opposingLead--
      else if (rejection !== undefined) {
        opposingLead++
        losesTie ||= !this.#previouslyConnected.has(node)
        line = rejection.line
      }
    }
    return opposingLead > 0 || (opposingLead === 0 && losesTie) ? line : undefined
  }
}
