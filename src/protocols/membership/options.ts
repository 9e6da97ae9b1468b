/** Options, ports and host of membership, with the defaults. */

import { CarillonError } from '../../errors.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Network } from '../../ports/network.ts'
import type { Random } from '../../ports/random.ts'
import type { Store } from '../../ports/store.ts'
import { ADDRESS_LENGTH_MAX, WEIGHT_MAX, ZONE_LENGTH_MAX } from './member-codec.ts'
import { EXPECT_MAX, type MemberRole, type RefusalCode } from './messages.ts'
import type { TimingProfile } from './timings.ts'
import type { MemberRecord, MemberView, StoreId } from './view.ts'

interface MembershipLimits {
  /** Most stores in the roster. Higher: a larger full state, and more connections. Default: 1,024. */
  readonly membersMax: number
  /**
   * Most removal marks; beyond, the oldest is dropped, and a store that was cut off since before may come back. Default:
   * 10,000.
   */
  readonly marksMax: number
  /**
   * Most queued pieces of news; beyond, the piece that was sent most is dropped, and the push-pull spreads it. Default:
   * 4,096.
   */
  readonly newsMax: number
  /** Bytes of news in a ping or an ack. Higher: faster spread under churn, larger frames. Default: 512. */
  readonly piggybackBytes: number
  /** Bytes of a frame of news, or of a chunk of a full state. Lower: less is lost with a frame. Default: 16 KiB. */
  readonly chunkBytes: number
  /** Most probes on behalf of other nodes at one time. Default: 64. */
  readonly indirectProbesMax: number
  /** Most peers that said hello and are no members; a further one has to wait. Default: 128. */
  readonly strangersMax: number
}

export interface MembershipOptions {
  /** Addresses of members. */
  readonly join: readonly string[]
  /** How many stores found the mesh together. Undefined: without `join` this store founds alone, with `join` it founds none. */
  readonly expect: number | undefined
  /**
   * Asked of a fresh store that has `join`: whether it may found a mesh alone, because all nodes that could be found there would
   * find this one. With `expect` it may only as long as it has met no other fresh store. Default: it may not.
   */
  readonly foundsAlone?: (() => boolean) | undefined
  readonly role: MemberRole
  readonly profile: TimingProfile
  /** The zone of this node: the copies of a range go to distinct zones first. ASCII. Default: ''. */
  readonly zone: string
  /** Share of the ranges, relative to others. Default: 1. */
  readonly weight: number
  /** Q, fixed when the mesh is founded; a store that joins takes the mesh's. Default: 256. */
  readonly ranges: number
  /** R, likewise. Default: 3. */
  readonly replicas: number
  /**
   * Other nodes take this store over when its own is gone (adapters/failover/failover.ts). With `replicas: 1` it founds a mesh of such
   * stores only, where each range is kept once; others may not join that. Default: they don't.
   */
  readonly isAdoptable?: boolean | undefined
  /**
   * Where each range is kept once, and nobody is suspected: the least time between two probes, ms. For a network that sees by other means who is dead, and in
   * which each message costs. Default: none.
   */
  readonly probeRestMs?: number | undefined
  /**
   * How long a store is away before its ranges are copied to others, ms. Lower: a restart causes copying. Higher: ranges
   * have fewer copies for longer. Default: 60,000.
   */
  readonly goneAfterMs: number
  readonly limits: MembershipLimits
  /** Whether this member may admit a store. Default: yes. */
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
    marksMax: 10_000,
    newsMax: 4096,
    piggybackBytes: 512,
    chunkBytes: 16 * 1024,
    indirectProbesMax: 64,
    strangersMax: 128,
  },
}

export interface MembershipPorts {
  readonly clock: Clock
  readonly random: Random
  readonly network: Pick<
    Network,
    'self' | 'addresses' | 'frameBytesMax' | 'connect' | 'forget' | 'isSought' | 'disconnect' | 'send'
  >
  /** An open store; membership uses the keys that begin with `v`. */
  readonly store: Pick<Store, 'getMany' | 'cursor' | 'write'>
}

/** This process and its store (engine/store/meta.ts): boot and start id are on disk already. */
export interface MembershipSelf {
  readonly node: string
  readonly store: StoreId
  readonly boot: number
  /** 16 hex digits. */
  readonly startId: string
  /** The highest journal sequence that is synced. */
  readonly journalSeq: () => number
}

/** The record of this store at its start. */
export function ownRecord(
  { store, node, boot, startId }: MembershipSelf,
  { zone, weight }: MembershipOptions,
  addresses: readonly string[],
): MemberRecord {
  return { store, node, zone, weight, addresses, boot, startId, incarnation: 0, state: 'live' }
}

/** Calls from membership, never made inside a call of membership. */
export interface MembershipHost {
  viewChanged(view: MemberView): void
  /** A live member is under suspicion, by this node or another. */
  suspected(store: StoreId): void
  /** A suspicion ended and the member lives, or this node refuted one of itself. */
  refuted(store: StoreId): void
  /** This store belongs to a mesh from now on; called at each start. */
  founded(mesh: { readonly meshId: string; readonly ranges: number; readonly replicas: number }): void
  /** Another node refuses this store, or this store had to stop; `line` is for the operator. Once for each reason. */
  refused(code: RefusalCode, line: string): void
  /** This store went back in time: it owns nothing any more, and has to be started with a new store id. */
  rolledBack(line: string): void
  /** The disk failed, or an invariant is broken: membership has stopped. */
  failed(error: unknown): void
}

export function checkOptions(options: MembershipOptions): void {
  const { expect, zone, weight, replicas, ranges, join } = options
  if (expect !== undefined && !(Number.isInteger(expect) && expect >= 1 && expect <= EXPECT_MAX)) {
    throw invalid('expect', `an integer from 1 to ${EXPECT_MAX}`, expect)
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

// --- HostCalls: calls of the host, each deferred until membership has returned, and none after membership has stopped. Changes
// of one turn are reported as one view. Each refusal is reported once, and only so many different ones, as their texts come
// from other nodes.

const REFUSALS_TOLD_MAX = 100

export class HostCalls {
  readonly #clock: Clock
  readonly #host: MembershipHost
  readonly #refusals = new Set<string>()
  #viewTold: string | undefined
  #tellsView = false
  #over = false

  constructor(clock: Clock, host: MembershipHost) {
    this.#clock = clock
    this.#host = host
  }

  /** No further calls but `failed`, if there is an error. */
  end(error?: unknown): void {
    if (this.#over) return
    this.#over = true
    if (error !== undefined) this.#clock.defer(() => this.#host.failed(error))
  }

  later(queueNews: (host: MembershipHost) => void): void {
    this.#clock.defer(() => {
      if (!this.#over) queueNews(this.#host)
    })
  }

  refused(code: RefusalCode, line: string): void {
    const key = `${code} ${line}`
    if (this.#refusals.has(key) || this.#refusals.size >= REFUSALS_TOLD_MAX) return
    this.#refusals.add(key)
    this.later(host => host.refused(code, line))
  }

  /** The view may have changed: `current` is asked at the end of the turn, and gives undefined if there is no mesh. */
  viewMayHaveChanged(
    current: () => { readonly view: MemberView; readonly admitted: boolean } | undefined,
  ): void {
    if (this.#tellsView) return
    this.#tellsView = true
    this.later(host => {
      this.#tellsView = false
      const now = current()
      if (now === undefined) return
      const told = `${now.view.id} ${now.admitted}`
      if (told === this.#viewTold) return
      this.#viewTold = told
      host.viewChanged(now.view)
    })
  }
}
