/** Options, defaults, ports and host callbacks of the membership protocol. */

import { CarillonError } from '../../errors.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Network } from '../../ports/network.ts'
import type { Random } from '../../ports/random.ts'
import type { Store, StoreOp } from '../../ports/store.ts'
import type { ReplicaSetState } from './admission-order.ts'
import { ADDRESS_LENGTH_MAX, EXPECTED_MEMBERS_MAX, WEIGHT_MAX, ZONE_LENGTH_MAX } from './member-codec.ts'
import type { MemberRole, RejectionCode } from './messages.ts'
import type { TimingProfile } from './timings.ts'
import type { MemberRecord, MemberView, StoreId } from './view.ts'

interface MembershipLimits {
  /**
   * Maximum members in the roster. This bounds the size of the full state and the number of connections. Default:
   * 1,024.
   */
  readonly membersMax: number
  /**
   * The number of recent removal markers in a full state. An older marker is sent only to a peer that still lists the
   * removed member. A higher value can fill the liveness channel's send window. Default: 2,048.
   */
  readonly marksMax: number
  /**
   * Maximum queued gossip updates. Beyond this, the most-sent update is dropped and left to the full state exchange.
   * Default: 4,096.
   */
  readonly newsMax: number
  /**
   * Bytes of gossip per ping or ack. A higher value spreads updates faster under churn, but makes frames larger.
   * Default: 512.
   */
  readonly piggybackBytes: number
  /**
   * Size of a full-state chunk, which also limits gossip frames. With smaller chunks, a lost frame loses less. Default:
   * 16 KiB.
   */
  readonly chunkBytes: number
  /** Maximum concurrent probes on behalf of other nodes. Default: 64. */
  readonly indirectProbesMax: number
  /** Maximum peers that have sent a hello but are not members. Further peers must wait. Default: 128. */
  readonly strangersMax: number
}

export interface MembershipOptions {
  /** Addresses of existing members to dial. */
  readonly join: readonly string[]
  /**
   * Number of members that bootstrap the mesh together. If undefined, this member bootstraps by itself unless `join` is
   * set.
   */
  readonly expect: number | undefined
  /**
   * Returns true if a new member may bootstrap by itself despite `join`, because any other node at those addresses
   * would find it. With `expect`, this applies only until it meets another new member. Default: false.
   */
  readonly foundsAlone?: (() => boolean) | undefined
  readonly role: MemberRole
  readonly profile: TimingProfile
  /** This node's zone, in ASCII. A range's replicas are placed in different zones where possible. Default: ''. */
  readonly zone: string
  /** This member's share of the ranges, relative to other members. Default: 1. */
  readonly weight: number
  /** Number of ranges (Q). It is fixed at bootstrap, and joining members use the mesh's value. Default: 256. */
  readonly ranges: number
  /** Replicas per range (R). It is fixed at bootstrap, and joining members use the mesh's value. Default: 3. */
  readonly replicas: number
  /**
   * True if another node can take over this store when its node fails (adapters/failover/failover.ts). With `replicas:
   * 1`, the member bootstraps an unreplicated mesh that only such members may join. Default: false.
   */
  readonly isAdoptable?: boolean | undefined
  /**
   * Minimum time between probes in an unreplicated mesh while no member is suspected. This suits a network that has
   * costly messages and detects failures by other means. Default: no minimum.
   */
  readonly probeRestMs?: number | undefined
  /**
   * How long a member is `away` before its ranges are copied to other members. With a low value, ordinary restarts
   * cause copying. With a high value, ranges stay under-replicated longer. Default: 60,000.
   */
  readonly goneAfterMs: number
  readonly limits: MembershipLimits
  /** Decides whether to admit a new member. By default, all are admitted. */
  readonly mayAdmit?: ((peer: { readonly node: string; readonly store: StoreId }) => boolean) | undefined
}

export const DEFAULT_MEMBERSHIP_OPTIONS: MembershipOptions = {
  join: [],
  expect: undefined,
  role: 'node',
  profile: 'lan',
  zone: '',
  weight: 1,
  ranges: 256,
  replicas: 3,
  goneAfterMs: 60_000,
  limits: {
    membersMax: 1024,
    marksMax: 2048,
    newsMax: 4096,
    piggybackBytes: 512,
    chunkBytes: 16 * 1024,
    indirectProbesMax: 64,
    strangersMax: 128,
  },
}

export interface MembershipPorts {
  /**
   * Asks a connected node for its version before a join or a bootstrap. Calls `done` with the reason if that version is unsupported. Does not
   * call `done` if the node does not respond. Without this port, all versions are supported.
   */
  readonly checkVersion?: (node: string, done: (rejection: string | undefined) => void) => void
  /** Returns the state of this member's replica sets. Without this port, new members never wait for each other. */
  readonly replicaSets?: () => ReplicaSetState
  /** Returns a write that is synced atomically with this member's admission to an existing mesh. */
  readonly admissionWrite?: () => StoreOp
  readonly clock: Clock
  readonly random: Random
  readonly network: Pick<
    Network,
    | 'self'
    | 'addresses'
    | 'frameBytesMax'
    | 'connect'
    | 'forget'
    | 'isFirstContactPending'
    | 'disconnect'
    | 'send'
  >
  /** An open store; membership uses the keys that begin with `v`. */
  readonly store: Pick<Store, 'getMany' | 'cursor' | 'write'>
}

/**
 * The identity of this process and its store (engine/store/meta.ts). The boot number and start ID are already
 * persisted.
 */
export interface MembershipSelf {
  readonly node: string
  readonly store: StoreId
  readonly boot: number
  /** The random ID of this process start, as 16 hex digits. */
  readonly startId: string
  /** The highest journal sequence that is synced. */
  readonly journalSeq: () => number
}

/** Returns this member's initial record for the current boot. */
export function ownRecord(
  { store, node, boot, startId }: MembershipSelf,
  { zone, weight }: MembershipOptions,
  addresses: readonly string[],
): MemberRecord {
  return { store, node, zone, weight, addresses, boot, startId, incarnation: 0, state: 'live' }
}

/** Callbacks from the membership protocol. They are always deferred, so they never run inside a `Membership` call. */
export interface MembershipHost {
  viewChanged(view: MemberView): void
  /** A live member is under suspicion, by this node or another. */
  suspected(store: StoreId): void
  /** A suspicion about the member was cleared, or this node refuted a suspicion about itself. */
  refuted(store: StoreId): void
  /** A member has acknowledged a ping, which proves that this node's frames arrived at the monotonic time `sentAt`. */
  answered?(sentAt: number): void
  /** Called once per start, as soon as this member belongs to a mesh. */
  founded(mesh: { readonly meshId: string; readonly ranges: number; readonly replicas: number }): void
  /**
   * A peer rejected this member, or this member had to stop. Called once per distinct `reason`, which is a message for
   * the operator.
   */
  refused(code: RejectionCode, reason: string): void
  /**
   * This member's data is an outdated copy. The member has lost all ownership and must restart with a new member ID.
   */
  rolledBack(reason: string): void
  /** The protocol has stopped because of a disk failure or a violated invariant. */
  failed(error: unknown): void
}

export function checkOptions(options: MembershipOptions): void {
  const { expect, zone, weight, replicas, ranges, join } = options
  if (expect !== undefined && !(Number.isInteger(expect) && expect >= 1 && expect <= EXPECTED_MEMBERS_MAX)) {
    throw invalid('expect', `an integer from 1 to ${EXPECTED_MEMBERS_MAX}`, expect)
  }
  if (!/^[\x20-\x7e]*$/.test(zone) || zone.length > ZONE_LENGTH_MAX) {
    throw invalid('zone', `up to ${ZONE_LENGTH_MAX} ASCII characters`, zone)
  }
  if (!(Number.isInteger(weight) && weight >= 1 && weight <= WEIGHT_MAX)) {
    throw invalid('weight', `an integer from 1 to ${WEIGHT_MAX}`, weight)
  }
  if (!(Number.isInteger(replicas) && replicas >= 1 && replicas <= 16)) {
    throw invalid('replicas', 'an integer from 1 to 16', replicas)
  }
  if (!(Number.isInteger(ranges) && ranges >= 1 && ranges <= 65_536)) {
    throw invalid('ranges', 'an integer from 1 to 65,536', ranges)
  }
  for (const address of join) {
    if (address === '' || address.length > ADDRESS_LENGTH_MAX) {
      throw invalid('join', `addresses of up to ${ADDRESS_LENGTH_MAX} characters`, address)
    }
  }
}

function invalid(field: string, allowed: string, value: unknown): CarillonError {
  return new CarillonError('INVALID', `${field} must be ${allowed}, got ${JSON.stringify(value)}`, { field })
}

// --- Defers host callbacks, and suppresses them after the protocol stops. All changes of one turn are reported as one
// view. Each rejection is reported once. The number of distinct rejections is capped, because their messages come from
// peers.

const REPORTED_REJECTIONS_MAX = 100

export class HostNotifier {
  readonly #clock: Clock
  readonly #host: MembershipHost
  readonly #rejections = new Set<string>()
  #reportedViewKey: string | undefined
  #isViewReportPending = false
  #isStopped = false

  constructor(clock: Clock, host: MembershipHost) {
    this.#clock = clock
    this.#host = host
  }

  /** Suppresses further callbacks. If `error` is given, reports it through `failed`. */
  end(error?: unknown): void {
    if (this.#isStopped) return
    this.#isStopped = true
    if (error !== undefined) this.#clock.defer(() => this.#host.failed(error))
  }

  later(callback: (host: MembershipHost) => void): void {
    this.#clock.defer(() => {
      if (!this.#isStopped) callback(this.#host)
    })
  }

  refused(code: RejectionCode, reason: string): void {
    const key = `${code} ${reason}`
    if (this.#rejections.has(key) || this.#rejections.size >= REPORTED_REJECTIONS_MAX) return
    this.#rejections.add(key)
    this.later(host => host.refused(code, reason))
  }

  /**
   * Calls `current` at the end of the turn, and notifies the host if the view changed. `current` returns undefined if
   * there is no mesh.
   */
  viewMayHaveChanged(
    current: () => { readonly view: MemberView; readonly admitted: boolean } | undefined,
  ): void {
    if (this.#isViewReportPending) return
    this.#isViewReportPending = true
    this.later(host => {
      this.#isViewReportPending = false
      const now = current()
      if (now === undefined) return
      const viewKey = `${now.view.id} ${now.admitted}`
      if (viewKey === this.#reportedViewKey) return
      this.#reportedViewKey = viewKey
      host.viewChanged(now.view)
    })
  }
}
