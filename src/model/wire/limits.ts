/**
 * The messages for mesh-wide limits (engine/limits). A node requests permits from a limit's coordinator, and the
 * coordinator grants them. Messages describe the current state, so a lost message does no harm. Messages between two
 * nodes arrive in order.
 */

import { isLimitValues, type LimitValues } from '../task/controls/limits.ts'
import { isCount } from './frame.ts'

/** Identifies a limit, or one tenant's part of it. The tenant '' stands for runs without a tenant. */
export interface LimitKey {
  /** The limit's name, which defaults to the name of its handler. */
  readonly handler: string
  readonly tenant?: string | undefined
}

export interface QuotaRequest extends LimitKey {
  /** The limit as the sender knows it. */
  readonly bound: LimitValues
  /** The number of concurrency permits that the sender holds, used or not. */
  readonly held: number
  /** The number of additional concurrency permits requested. */
  readonly wants: number
  /** The number of rate-limited starts requested. */
  readonly starts: number
  /** The cost of the next run, if above 1. A smaller grant of starts would be useless. */
  readonly unit?: number | undefined
  /**
   * The number of unused rate limit permits that the sender returns. This matters only to a coordinator that counts a
   * permit as used as soon as it is granted.
   */
  readonly back: number
  /**
   * The number of rate limit permits that were granted to the sender but have not led to a handler call yet. It
   * includes runs on their way to a worker.
   */
  readonly pending?: number | undefined
  /** The sender's incarnation, which distinguishes its process from earlier ones. */
  readonly life?: number | undefined
  /** The handler starts since the previous request, as [age in ms, count] pairs. */
  readonly begun?: ReadonlyArray<readonly [number, number]> | undefined
  /** The number of the latest grant received from this coordinator, or 0 if there was none. */
  readonly seen: number
  /** When the request was sent, by the sender's monotonic clock. */
  readonly at: number
  /** All starts within the last period, as [age in ms, count] pairs. They are sent only to a new coordinator. */
  readonly recent?: ReadonlyArray<readonly [number, number]> | undefined
}

export interface PermitGrant extends LimitKey {
  /** The grant's sequence number at this coordinator. */
  readonly n: number
  /** The maximum number of concurrent runs on the receiving node. */
  readonly quota: number
  /** The number of additional runs that the rate limit allows to start now. */
  readonly starts: number
  /** The `at` of the latest request that the coordinator received. The lease starts at that time. */
  readonly at: number
  /** The number of permits held by all nodes. */
  readonly taken: number
  /** A human-readable reason why nothing is being granted. */
  readonly why?: string | undefined
}

/**
 * The handler starts that count toward a rate limit's current window, as [age in ms, count] pairs per process. Nodes
 * share this data so that a new limit coordinator can also count the starts of processes that have died.
 */
export interface SharedStarts extends LimitKey {
  readonly periodMs: number
  readonly starts: ReadonlyArray<readonly [process: string, ages: ReadonlyArray<readonly [number, number]>]>
  readonly granted?: readonly GrantedTokens[] | undefined
}

/** The rate tokens that a process held `ageMs` ago, and may have used since. For each process, the highest version wins. */
export interface GrantedTokens {
  readonly process: string
  readonly count: number
  readonly ageMs: number
  readonly version: number
}

/** The pause of a limit or handler (engine/limits/pauses.ts). */
export interface SharedPause {
  readonly name: string
  /** Of two pauses with the same name, the higher version wins. */
  readonly version: number
  readonly leftMs: number
  /** Present for a circuit breaker: how often it has opened in a row, or 0 if it is closed. */
  readonly trips?: number | undefined
}

/** A shorter pause would cause a busy loop. */
const PAUSE_MS_MIN = 100
const PAUSE_MS_MAX = 31 * 86_400_000

export function boundedPauseMs(ms: number): number {
  return Math.min(PAUSE_MS_MAX, Math.max(PAUSE_MS_MIN, Math.ceil(ms)))
}

export function arePauses(value: unknown): value is readonly SharedPause[] {
  const isPause = (each: Partial<SharedPause> | null): boolean =>
    typeof each?.name === 'string' &&
    Number.isFinite(each.version) &&
    isCount(each.leftMs) &&
    each.leftMs <= PAUSE_MS_MAX &&
    isCount(each.trips ?? 0)
  return Array.isArray(value) && value.length <= LIST_LENGTH_MAX && value.every(isPause)
}

export interface PermitsRequest {
  readonly method: 'permits'
  readonly from: string
  readonly asks: readonly QuotaRequest[]
  readonly grants: readonly PermitGrant[]
  /** The ranges whose limits the sender claims to coordinate. Any other owner of these ranges pauses its grants. */
  readonly keeps?: readonly number[] | undefined
  readonly copies?: readonly SharedStarts[] | undefined
  /** True if the response must wait until `copies` are on the receiver's disk. */
  readonly needsSync?: boolean | undefined
  readonly pauses?: readonly SharedPause[] | undefined
  /** The sender's incarnation. */
  readonly life?: number | undefined
}

/** Reports that another node also claims to coordinate the limits of a range, and how old that claim is. */
export type CompetingCoordinatorClaim = readonly [range: number, ageMs: number]

export interface PermitsResponse {
  readonly rivals?: readonly CompetingCoordinatorClaim[]
  /** True if the request had `needsSync`, and the receiver cannot write to its storage. */
  readonly isUnstored?: boolean
}

/** The cost of a call for each limit, as [name, cost] pairs. */
export type LimitCosts = ReadonlyArray<readonly [string, number]>

/** Asks the application thread for the costs of a payload, which is JSON or empty. */
export interface CostQuery {
  readonly id: number
  readonly handler: string
  readonly payload: string
  /** If set, the query asks for the handler's `backoff` after this attempt, and `payload` is the error. */
  readonly attempt?: number | undefined
}

export interface CostAnswer {
  readonly id: number
  readonly costs?: LimitCosts
  readonly delay?: number | false | undefined
  readonly error?: string
}

export function areCosts(value: unknown): value is LimitCosts {
  return (
    Array.isArray(value) &&
    value.every(each => Array.isArray(each) && typeof each[0] === 'string' && isCount(each[1]))
  )
}

export function isPermitState(value: unknown): value is 'begun' | 'ended' | 'unused' {
  return value === 'begun' || value === 'ended' || value === 'unused'
}

const LIST_LENGTH_MAX = 100_000

const isLimitKey = ({ handler, tenant }: Partial<LimitKey>): boolean =>
  typeof handler === 'string' && (tenant === undefined || typeof tenant === 'string')

export function areQuotaRequests(value: unknown): value is PermitsRequest['asks'] {
  return Array.isArray(value) && value.length <= LIST_LENGTH_MAX && value.every(isQuotaRequest)
}

export function areGrants(value: unknown): value is PermitsRequest['grants'] {
  return Array.isArray(value) && value.length <= LIST_LENGTH_MAX && value.every(isGrant)
}

export function areClaimedRanges(value: unknown): value is PermitsRequest['keeps'] {
  return (
    value === undefined || (Array.isArray(value) && value.length <= LIST_LENGTH_MAX && value.every(isCount))
  )
}

export function areSharedStarts(value: unknown): value is PermitsRequest['copies'] {
  const isCopy = (each: unknown): boolean => {
    const copy = (each ?? {}) as Partial<SharedStarts>
    const isOfProcess = (own: unknown): boolean =>
      Array.isArray(own) && typeof own[0] === 'string' && areAgeCountPairs(own[1])
    return (
      isLimitKey(copy) &&
      isCount(copy.periodMs) &&
      Array.isArray(copy.starts) &&
      copy.starts.every(isOfProcess) &&
      (copy.granted === undefined || (Array.isArray(copy.granted) && copy.granted.every(areGrantedTokens)))
    )
  }
  return (
    value === undefined || (Array.isArray(value) && value.length <= LIST_LENGTH_MAX && value.every(isCopy))
  )
}

function areGrantedTokens(value: unknown): boolean {
  const { process, count, ageMs, version } = (value ?? {}) as Partial<GrantedTokens>
  return typeof process === 'string' && [count, ageMs, version].every(Number.isFinite)
}

function isQuotaRequest(value: unknown): boolean {
  const request = (value ?? {}) as Partial<QuotaRequest>
  const {
    bound,
    held,
    wants,
    starts,
    back,
    seen,
    at,
    recent = [],
    begun = [],
    pending = 0,
    life = 0,
  } = request
  return (
    isLimitKey(request) &&
    isLimitValues(bound) &&
    [held, wants, starts, back, seen, pending, request.unit ?? 1].every(isCount) &&
    [at, life].every(Number.isFinite) &&
    [recent, begun].every(areAgeCountPairs)
  )
}

function areAgeCountPairs(value: unknown): boolean {
  return Array.isArray(value) && value.every(each => Array.isArray(each) && each.every(Number.isFinite))
}

function isGrant(value: unknown): boolean {
  const grant = (value ?? {}) as Partial<PermitGrant>
  const { n, quota, starts, at, taken } = grant
  return isLimitKey(grant) && [n, quota, starts, taken].every(isCount) && Number.isFinite(at)
}
