/**
 * What nodes say to each other about the limits of handlers (limits/): a node asks the keeper of a limit for permits to start runs, and the
 * keeper grants them. Both tell how things are, not what has changed, so a message that is lost does no harm. Those
 * of one node to another come in their order.
 */

import { type Bound, isBound } from '../task/limits.ts'

/** Names a limit: of a handler, or of one tenant of it; '' are the runs without a tenant. */
export interface LimitKey {
  readonly handler: string
  readonly tenant?: string | undefined
}

export interface PermitAsk extends LimitKey {
  /** The limit as the asking node knows it. */
  readonly bound: Bound
  /** Permits for runs at a time that it holds, used or not. */
  readonly held: number
  /** Runs that wait for one more each. */
  readonly wants: number
  /** Runs that wait to be counted in the rate. */
  readonly starts: number
  /** Granted starts that it has not used, for keepers that count a start when it is granted. */
  readonly back: number
  /** Granted starts whose handlers have not begun: free ones, and those of runs on their way. Absent: its version does not tell. */
  readonly pending?: number | undefined
  /** Names its process among all that the node has had. */
  readonly life?: number | undefined
  /** Handlers that have begun since it last spoke, as pairs of age in ms and count. */
  readonly begun?: ReadonlyArray<readonly [number, number]> | undefined
  /** The number of the latest grant that it has seen; 0: none of this keeper. */
  readonly seen: number
  /** When it was said, by the monotonic clock of the asking node. */
  readonly at: number
  /** To a new keeper: all starts within the latest period, in the same way. */
  readonly recent?: ReadonlyArray<readonly [number, number]> | undefined
}

export interface PermitGrant extends LimitKey {
  /** Counts the grants of this keeper to this node. */
  readonly n: number
  /** Most runs that may go on there at a time. */
  readonly quota: number
  /** So many more runs may begin now. */
  readonly starts: number
  /** `at` of the latest ask that the keeper has seen: the lease counts from then on. */
  readonly at: number
  /** Permits that all nodes hold. */
  readonly taken: number
  /** Why nothing is granted now, for people. */
  readonly why?: string | undefined
}

/** Starts of a limit within its latest period, by process, as pairs of age in ms and count. Whoever counts next can't ask those that have died. */
export interface StartsCopy extends LimitKey {
  readonly periodMs: number
  readonly starts: ReadonlyArray<readonly [process: string, ages: ReadonlyArray<readonly [number, number]>]>
}

export interface PermitsRequest {
  readonly method: 'permits'
  readonly from: string
  readonly asks: readonly PermitAsk[]
  readonly grants: readonly PermitGrant[]
  /** The ranges whose limits the sender claims to coordinate. Any other owner of these ranges pauses its grants. */
  readonly keeps?: readonly number[] | undefined
  readonly copies?: readonly StartsCopy[] | undefined
  /** Names the process: one that is new is told of the copies that others have. */
  readonly life?: number | undefined
}

/** Another node's claim to a range in `PermitsRequest.keeps`. */
export type RivalClaim = readonly [range: number, ageMs: number]

export interface PermitsResponse {
  readonly rivals?: readonly RivalClaim[]
}

const PERMITS_MAX = 100_000

const isCount = (value: unknown): boolean => Number.isSafeInteger(value) && (value as number) >= 0
const isKey = ({ handler, tenant }: Partial<LimitKey>): boolean =>
  typeof handler === 'string' && (tenant === undefined || typeof tenant === 'string')

export function areAsks(value: unknown): value is PermitsRequest['asks'] {
  return Array.isArray(value) && value.length <= PERMITS_MAX && value.every(isAsk)
}

export function areGrants(value: unknown): value is PermitsRequest['grants'] {
  return Array.isArray(value) && value.length <= PERMITS_MAX && value.every(isGrant)
}

export function areKept(value: unknown): value is PermitsRequest['keeps'] {
  return value === undefined || (Array.isArray(value) && value.length <= PERMITS_MAX && value.every(isCount))
}

export function areCopies(value: unknown): value is PermitsRequest['copies'] {
  const isCopy = (each: unknown): boolean => {
    const copy = (each ?? {}) as Partial<StartsCopy>
    const isOfProcess = (own: unknown): boolean =>
      Array.isArray(own) && typeof own[0] === 'string' && areAges(own[1])
    return (
      isKey(copy) && isCount(copy.periodMs) && Array.isArray(copy.starts) && copy.starts.every(isOfProcess)
    )
  }
  return value === undefined || (Array.isArray(value) && value.length <= PERMITS_MAX && value.every(isCopy))
}

function isAsk(value: unknown): boolean {
  const ask = (value ?? {}) as Partial<PermitAsk>
  const { bound, held, wants, starts, back, seen, at, recent = [], begun = [], pending = 0, life = 0 } = ask
  return (
    isKey(ask) &&
    isBound(bound) &&
    [held, wants, starts, back, seen, pending].every(isCount) &&
    [at, life].every(Number.isFinite) &&
    [recent, begun].every(areAges)
  )
}

function areAges(value: unknown): boolean {
  return Array.isArray(value) && value.every(each => Array.isArray(each) && each.every(Number.isFinite))
}

function isGrant(value: unknown): boolean {
  const grant = (value ?? {}) as Partial<PermitGrant>
  const { n, quota, starts, at, taken } = grant
  return isKey(grant) && [n, quota, starts, taken].every(isCount) && Number.isFinite(at)
}
