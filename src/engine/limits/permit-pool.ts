/**
 * The coordinator's state for one limit. It tracks each node's concurrency permits and rate-limited starts, and
 * distributes the free ones.
 *
 * Invariant: the permits that nodes might be using never exceed the limit. A grant therefore counts from the moment it
 * is sent, and a recalled permit counts until its holder confirms the release.
 *
 * Likewise, unused granted starts plus the starts within the last period never exceed the rate. The rate then holds in
 * every time window, however late a handler starts.
 *
 * Free permits go one at a time to the waiting node with the fewest. If there are too few permits, nodes take them in
 * time slices.
 */

import { InvariantError } from '../../errors.ts'
import { type LimitValues, type Rate, stricterLimitValues } from '../../model/task/controls/limits.ts'
import type { LimitKey, PermitGrant, QuotaRequest, SharedStarts } from '../../model/wire/limits.ts'
import { mergeAges, RateWindow } from './rate-window.ts'

interface PermitHolder {
  readonly node: string
  bound: LimitValues
  /** An upper bound on the permits that the node may be using, given all grants and reports. */
  granted: number
  /** The quota most recently assigned to the node. */
  quota: number
  /** The grants that the node has not acknowledged, oldest first. */
  unacknowledged: Array<{ readonly n: number; readonly quota: number; readonly starts: number }>
  permitsWanted: number
  startsWanted: number
  /** The smallest number of starts that the node can use. */
  unit?: number | undefined
  /** The rate-limit tokens to include in the node's next grant. Each token lets one run start. */
  starts: number
  /** The tokens that wait for a snapshot to count them (usage-log.ts), and those whose snapshot is being recorded. */
  unrecorded: number
  recording: number
  /**
   * The number of unused rate-limit tokens that the node last reported. A node that knows no rate for the limit omits it,
   * so its tokens count as used as soon as they are granted.
   */
  pending: number | undefined
  incarnation: number | undefined
  lastRequestAt: number
  /** The `at` of the node's latest request. */
  at: number
  servedAt: number
  /** The node's place in the round-robin order for rate-limit tokens. The lowest is served first. */
  tokenTurn: number
  /** True if a grant must be sent to the node. */
  needsGrant: boolean
  /** True if the node has restarted, so its current process does not hold these permits. */
  hasRestarted: boolean
}

/**
 * When the permits cannot be divided evenly, nodes hold the extra permit in rotation. This is how long each node keeps
 * it.
 */
const TIME_SLICE_MS = 200
/** A node that is silent for this long loses its permits, even if it is still considered live. */
const SILENT_MS_MAX = 30_000
/** Even pacing catches up on at most this much time, which compensates for late timers. */
const PACING_SLACK_MS = 20
/** After a pause, pacing ends this long after the first period even if the limit was not used up. */
const PACING_EXTRA_MS = 10_000

export interface AddressedGrant {
  readonly node: string
  readonly grant: PermitGrant
}

export class PermitPool {
  readonly key: LimitKey
  readonly #nextGrantNumber: () => number
  readonly #holders = new Map<string, PermitHolder>()
  /** The starts within the last period, by process. */
  readonly #windows = new Map<string, RateWindow>()
  /** The tokens that earlier coordinators granted, by process. They count as used until that process reports. */
  readonly #inheritedTokens = new Map<string, RateWindow>()
  /** The processes whose tokens this pool knows better than the recorded snapshot does. */
  readonly #reportedProcesses = new Set<string>()
  readonly #unrecordedPeriodMsMax: number
  /** True if the starts or the granted tokens have changed since the last call of `copy`. */
  hasUnsharedStarts = false
  /** When the coordinator must next call `balance`, in monotonic ms. */
  balanceAt = Number.POSITIVE_INFINITY
  /** The strictest limit that any holder has reported. */
  #strictestLimit: LimitValues = {}
  /**
   * The last declared rate limit. It is remembered so that handler starts are still counted while no worker declares a
   * limit, for example during a restart.
   */
  #rate: Rate | undefined
  /** After a pause: when the pause ended, when the next token is due, and how many tokens have been granted since. */
  #pacing: { readonly from: number; nextAt: number; count: number } | undefined
  #lastTokenTurn = 0
  #lastServedNode: string | undefined

  /**
   * `nextNumber` supplies grant numbers. They are never reused, even after a holder is removed. If the rate's period
   * exceeds `unrecordedPeriodMsMax`, tokens are granted only after `copy` and `confirmCopy`.
   */
  constructor(key: LimitKey, nextNumber: () => number, unrecordedPeriodMsMax = Number.POSITIVE_INFINITY) {
    this.#unrecordedPeriodMsMax = unrecordedPeriodMsMax
    this.key = key
    this.#nextGrantNumber = nextNumber
  }

  /** True if the pool has no holders and no starts within the last period. */
  isIdle(now: number): boolean {
    if (this.#holders.size > 0) return false
    return this.#countRecentStarts(now) === 0
  }

  /** Returns the number of starts within the last period. */
  #countRecentStarts(now: number): number {
    const rate = this.#rate
    if (rate === undefined) return 0
    let begun = 0
    for (const windows of [this.#windows, this.#inheritedTokens])
      for (const [process, window] of windows) {
        const count = window.count(now, rate)
        if (count === 0) windows.delete(process)
        begun += count
      }
    return begun
  }

  #windowOf(process: string): RateWindow {
    let window = this.#windows.get(process)
    if (window === undefined) {
      window = new RateWindow()
      this.#windows.set(process, window)
    }
    return window
  }

  /** True if the rate's usage must outlast this coordinator. */
  get isRecorded(): boolean {
    return (this.#rate?.periodMs ?? 0) > this.#unrecordedPeriodMsMax
  }

  /** True if a new pool could continue from the recorded snapshot. */
  get isInSnapshot(): boolean {
    return this.isRecorded && !this.hasHolders && !this.hasUnsharedStarts
  }

  get hasHolders(): boolean {
    return this.#holders.size > 0
  }

  get taken(): number {
    let taken = 0
    for (const { granted } of this.#holders.values()) taken += granted
    return taken
  }

  receiveRequest(node: string, request: QuotaRequest, now: number): void {
    const known = this.#holders.get(node)
    if (known !== undefined && known.incarnation !== request.life) this.#countUnusedTokensAsUsed(known, now)
    const unusedBefore = known === undefined ? 0 : unusedRateTokensOf(known)
    const holder: PermitHolder = known ?? {
      node,
      bound: request.bound,
      granted: 0,
      quota: request.held,
      unacknowledged: [],
      permitsWanted: 0,
      startsWanted: 0,
      starts: 0,
      unrecorded: 0,
      recording: 0,
      pending: request.pending,
      incarnation: request.life,
      lastRequestAt: now,
      at: request.at,
      servedAt: 0,
      tokenTurn: this.#newcomerTurn(),
      needsGrant: true,
      hasRestarted: false,
    }
    this.#holders.set(node, holder)
    // Unacknowledged grants count too, because the node may be using any of them.
    holder.unacknowledged = holder.unacknowledged.filter(({ n }) => n > request.seen)
    const most = holder.unacknowledged.reduce((max, { quota }) => Math.max(max, quota), request.held)
    const inFlight = most - request.held
    holder.granted = most
    // A restarted node must not inherit its earlier quota if the permits' users have moved to another node.
    const isExceeded = this.taken > (this.#strictestLimit.concurrency ?? Number.POSITIVE_INFINITY)
    // A node whose limit was removed reports every quota as unneeded. Granting the quota again would never end.
    const isUnlimited = request.bound.concurrency === undefined
    if (holder.unacknowledged.length === 0 || isUnlimited || (request.seen === 0 && isExceeded))
      holder.quota = Math.min(holder.quota, request.held)
    holder.permitsWanted = Math.max(0, request.wants - inFlight)
    holder.startsWanted = Math.max(
      0,
      request.starts -
        unsentTokensOf(holder) -
        holder.unacknowledged.reduce((sum, { starts }) => sum + starts, 0),
    )
    holder.unit = request.unit
    holder.pending = request.pending
    holder.incarnation = request.life
    holder.bound = request.bound
    holder.lastRequestAt = now
    holder.at = request.at
    holder.needsGrant = true
    holder.hasRestarted = false
    this.#updateStrictestLimit()
    const rate = request.bound.rate ?? this.#rate
    if (rate !== undefined) this.#recordStarts(node, request, rate, now)
    if (!this.isRecorded) return
    const process = processOf(holder)
    this.#reportedProcesses.add(process)
    if (this.#inheritedTokens.delete(process) || unusedRateTokensOf(holder) !== unusedBefore)
      this.hasUnsharedStarts = true
  }

  /**
   * A new holder goes first, unless the last tokens went to a node that has left. A dormant tenant's node returns as a
   * new holder for each token (dormant-tenants.ts), and must take turns with the nodes that keep waiting.
   */
  #newcomerTurn(): number {
    const last = this.#lastServedNode
    return last === undefined || this.#holders.has(last) ? 0 : ++this.#lastTokenTurn
  }

  /** Lowers the node's quota to at most `quota`. */
  capQuota(node: string, quota: number): void {
    const holder = this.#holders.get(node)
    if (holder !== undefined) holder.quota = Math.min(holder.quota, quota)
  }

  #recordStarts(
    node: string,
    { life = 0, pending, back, recent, begun = [] }: QuotaRequest,
    rate: Rate,
    now: number,
  ): void {
    const process = processOf({ node, incarnation: life })
    // `recent` lists all of the process's starts, so it replaces what this coordinator knew.
    if (recent !== undefined && pending !== undefined) this.#windows.delete(process)
    if (recent === undefined && begun.length === 0 && back === 0) return
    const window = this.#windowOf(process)
    if (pending === undefined) window.remove(back)
    window.addReported(now, recent ?? begun, rate)
    this.hasUnsharedStarts = true
  }

  /** Returns a snapshot of the recent starts, and of the tokens that may become starts without another grant. */
  copy(now: number): SharedStarts {
    this.hasUnsharedStarts = false
    this.#countRecentStarts(now)
    const unused = new Map(Array.from(this.#reportedProcesses, process => [process, 0]))
    this.#reportedProcesses.clear()
    for (const holder of this.#holders.values()) {
      this.#reportedProcesses.add(processOf(holder))
      holder.recording += holder.unrecorded
      holder.unrecorded = 0
      unused.set(processOf(holder), unusedRateTokensOf(holder))
    }
    return {
      ...this.key,
      periodMs: this.#rate?.periodMs ?? 0,
      starts: Array.from(this.#windows, ([process, window]) => [process, window.ages(now)] as const),
      // The usage log assigns the versions.
      granted: Array.from(unused, ([process, count]) => ({ process, count, ageMs: 0, version: 0 })),
    }
  }

  /** Releases the tokens that the last snapshot counted, because that snapshot has been recorded. */
  confirmCopy(): void {
    for (const holder of this.#holders.values()) {
      holder.needsGrant ||= holder.recording > 0
      holder.starts += holder.recording
      holder.recording = 0
    }
  }

  /** Merges the starts that another coordinator counted. For each process, the higher count wins. */
  mergeStarts({ starts, granted = [], periodMs }: SharedStarts, now: number): void {
    const rate = { max: 0, periodMs }
    this.#rate ??= rate
    for (const [process, ages] of starts) {
      const known = this.#windows.get(process)?.ages(now) ?? []
      this.#windows.delete(process)
      this.#windowOf(process).addReported(now, mergeAges(known, ages), rate)
    }
    this.#inheritedTokens.clear()
    for (const { process, count, ageMs } of granted) {
      if (count === 0 || this.#reportedProcesses.has(process)) continue
      const window = new RateWindow()
      window.add(now - ageMs, count, rate)
      this.#inheritedTokens.set(process, window)
    }
  }

  /** Counts a lost process's unused starts as used, because their handlers may have just started. */
  #countUnusedTokensAsUsed(holder: PermitHolder, now: number): void {
    this.#withdrawUnsentTokens(holder)
    if (this.#rate !== undefined && unusedRateTokensOf(holder) > 0) {
      this.#windowOf(processOf(holder)).add(now, unusedRateTokensOf(holder), this.#rate)
      this.hasUnsharedStarts = true
    }
    holder.unacknowledged = holder.unacknowledged.map(each => ({ ...each, starts: 0 }))
  }

  #withdrawUnsentTokens(holder: PermitHolder): void {
    const count = unsentTokensOf(holder)
    if (count === 0) return
    Object.assign(holder, {
      starts: 0,
      unrecorded: 0,
      recording: 0,
      startsWanted: holder.startsWanted + count,
    })
    this.hasUnsharedStarts = true
  }

  /** Marks a node as restarted, so that its permits expire with their lease. */
  markRestarted(node: string): void {
    const holder = this.#holders.get(node)
    if (holder !== undefined) holder.hasRestarted = true
  }

  /** Removes the holders that are dead or unreachable. Returns true if that freed any permits. */
  expire(now: number, leaseMs: number, isLive: (node: string) => boolean): boolean {
    let hasLost = false
    for (const [node, holder] of this.#holders) {
      const { lastRequestAt: heardAt, granted, hasRestarted: hasEnded } = holder
      const silentMs = now - heardAt
      const mayHold = isLive(node) && !hasEnded
      if (silentMs <= leaseMs || (mayHold && silentMs <= SILENT_MS_MAX)) continue
      this.#holders.delete(node)
      if (granted > 0) hasLost = true
      this.#countUnusedTokensAsUsed(holder, now)
    }
    this.#updateStrictestLimit()
    return hasLost
  }

  /**
   * Distributes the free permits and starts. Returns when to call it again, or undefined if only a request can change
   * anything. `resumeAt` is the end of the limit's latest pause. Only live nodes get starts, because the starts of a
   * stopped node stay unusable until its lease expires.
   */
  balance(now: number, resumeAt?: number, isLive = (_node: string) => true): number | undefined {
    if (resumeAt !== undefined && resumeAt !== this.#pacing?.from)
      this.#pacing = { from: resumeAt, nextAt: resumeAt, count: 0 }
    const { concurrency, rate } = this.#strictestLimit
    const takenBefore = this.taken
    const turn = concurrency === undefined ? undefined : this.#balancePermits(now, concurrency)
    // Nodes may already hold too many permits, after the limit was lowered or the coordinator changed.
    if (concurrency !== undefined && this.taken > Math.max(concurrency, takenBefore))
      throw new InvariantError(
        `limit "${this.key.handler}" granted ${this.taken} permits, but its concurrency is ${concurrency}`,
      )
    const start = rate === undefined ? undefined : this.#distributeRateTokens(now, isLive)
    return turn === undefined || start === undefined ? (turn ?? start) : Math.min(turn, start)
  }

  /** Returns the grants that must be sent. `why` explains to the nodes why nothing new is granted. */
  takeGrants(why?: string): AddressedGrant[] {
    const grants: AddressedGrant[] = []
    const { taken } = this
    for (const holder of this.#holders.values()) {
      if (!holder.needsGrant) continue
      // The coordinator may have lost the right to grant while the tokens were being recorded.
      if (why !== undefined) this.#withdrawUnsentTokens(holder)
      const { node, quota, starts, at } = holder
      // The answer follows with the recorded tokens. An empty grant would let the node make further requests meanwhile.
      if (holder.granted + starts === 0 && unsentTokensOf(holder) > 0) continue
      holder.needsGrant = false
      if (quota < 0 || quota > holder.granted || starts < 0)
        throw new InvariantError(
          `limit "${this.key.handler}" was about to grant node ${node} ${quota} permits and ${starts} rate tokens, with ${holder.granted} permits counted for that node`,
        )
      const n = this.#nextGrantNumber()
      holder.unacknowledged.push({ n, quota, starts })
      holder.starts = 0
      grants.push({
        node,
        grant: { ...this.key, n, quota, starts, at, taken, ...(why === undefined ? {} : { why }) },
      })
      if (
        holder.granted +
          quota +
          holder.permitsWanted +
          holder.startsWanted +
          unsentTokensOf(holder) +
          unusedRateTokensOf(holder) ===
        0
      )
        this.#holders.delete(node)
    }
    return grants
  }

  #updateStrictestLimit(): void {
    let strictest: LimitValues | undefined
    for (const { bound } of this.#holders.values()) strictest = stricterLimitValues(strictest, bound)
    if (strictest !== undefined) this.#strictestLimit = strictest
    this.#rate = this.#strictestLimit.rate ?? this.#rate
  }

  #balancePermits(now: number, max: number): number | undefined {
    const holders = [...this.#holders.values()]
    let free = max - this.taken
    for (; free > 0; ) {
      const next = neediestHolder(holders)
      if (next === undefined) return undefined
      // If the node still holds a recalled permit, cancel the recall instead of using a free permit.
      if (next.quota < next.granted) next.quota++
      else {
        next.quota++
        next.granted++
        free--
      }
      next.permitsWanted--
      next.servedAt = now
      next.needsGrant = true
    }
    this.#reduceQuotas(holders, max)
    return this.#recallPermits(holders, now)
  }

  /** Reduces the largest quotas until the total fits a lowered limit. */
  #reduceQuotas(holders: readonly PermitHolder[], max: number): void {
    let totalQuota = holders.reduce((sum, { quota }) => sum + quota, 0)
    for (; totalQuota > max; totalQuota--) {
      const largest = largestHolder(holders, ({ quota }) => quota)
      largest.quota--
      largest.needsGrant = true
    }
  }

  /** Recalls permits from nodes that hold more than a waiting node. Returns when to check again. */
  #recallPermits(holders: readonly PermitHolder[], now: number): number | undefined {
    const shares = new Map(holders.map(holder => [holder, holder.quota]))
    const shareOf = (holder: PermitHolder): number => shares.get(holder) as number
    const nextWaiting = (): PermitHolder | undefined =>
      holders
        .filter(holder => shareOf(holder) < holder.quota + holder.permitsWanted)
        .reduce<PermitHolder | undefined>(
          (a, b) => (a === undefined || shareOf(b) < shareOf(a) ? b : a),
          undefined,
        )
    // First account for the permits that are already being returned.
    let returning = holders.reduce((sum, { granted, quota }) => sum + Math.max(0, granted - quota), 0)
    const isReturning = returning > 0
    for (; returning > 0; returning--) {
      const next = nextWaiting()
      if (next === undefined) return undefined
      shares.set(next, shareOf(next) + 1)
    }
    for (;;) {
      const next = nextWaiting()
      if (next === undefined) return undefined
      const largest = largestHolder(holders, shareOf)
      const difference = shareOf(largest) - shareOf(next)
      if (difference < 1) return undefined
      // A node cannot pass on a permit that this loop has only just recalled for it.
      const isAwaitingPermit = shareOf(largest) > largest.quota
      if (difference === 1 && (isReturning || isAwaitingPermit || now < largest.servedAt + TIME_SLICE_MS))
        return Math.max(largest.servedAt + TIME_SLICE_MS, now + 1)
      shares.set(largest, shareOf(largest) - 1)
      shares.set(next, shareOf(next) + 1)
      largest.quota--
      largest.needsGrant = true
      if (difference === 1) return undefined
    }
  }

  #distributeRateTokens(now: number, isLive: (node: string) => boolean): number | undefined {
    const { rate } = this.#strictestLimit
    if (rate === undefined) return undefined
    const waiting = [...this.#holders.values()]
      .filter(({ node, startsWanted }) => startsWanted > 0 && isLive(node))
      .sort((a, b) => a.tokenTurn - b.tokenTurn)
    let free = rate.max - this.#countRecentStarts(now)
    for (const holder of this.#holders.values()) free -= unusedRateTokensOf(holder)
    // Spread the first period's tokens evenly after a pause. The sliding window then preserves that spacing.
    const { from = 0, count = rate.max } = this.#pacing ?? {}
    const pacing = count < rate.max && now < from + rate.periodMs + PACING_EXTRA_MS ? this.#pacing : undefined
    const intervalMs = rate.periodMs / rate.max
    if (pacing !== undefined) pacing.nextAt = Math.max(pacing.nextAt, now - PACING_SLACK_MS)
    const served: Array<{ holder: PermitHolder; given: number }> = []
    for (const [i, holder] of waiting.entries()) {
      const unit = Math.min(holder.unit ?? 1, holder.startsWanted, rate.max)
      const due = pacing === undefined ? free : Math.floor((now - pacing.nextAt) / intervalMs) + 1
      // Let tokens accumulate for this node. Serving the next node instead would starve costly runs.
      if (free < unit || due <= 0) break
      const share = Math.ceil(Math.min(free, due) / (waiting.length - i))
      const given = Math.min(holder.startsWanted, Math.max(unit, share))
      if (pacing !== undefined) {
        pacing.nextAt += given * intervalMs
        pacing.count += given
      }
      holder.startsWanted -= given
      holder[this.isRecorded ? 'unrecorded' : 'starts'] += given
      this.hasUnsharedStarts = true
      served.push({ holder, given })
      this.#lastServedNode = holder.node
      holder.needsGrant = true
      if (given > free)
        throw new InvariantError(
          `limit "${this.key.handler}" granted ${given} rate tokens, but only ${free} of ${rate.max} were free`,
        )
      free -= given
      if (holder.pending === undefined) this.#windowOf(`${holder.node}/0`).add(now, given, rate)
    }
    // The first nodes get the remainder of an uneven split, so the nodes with the smaller shares go first next time.
    for (const { holder } of served.sort((a, b) => a.given - b.given))
      holder.tokenTurn = ++this.#lastTokenTurn
    if (waiting.every(({ startsWanted }) => startsWanted === 0)) return undefined
    if (pacing !== undefined && free > 0)
      return Math.max(pacing.nextAt, now + Math.min(intervalMs, PACING_SLACK_MS))
    // The whole rate limit is tied up in granted but unused tokens, so waiting frees nothing and no timer is needed.
    // The holders report when they use or return the tokens.
    const windows = [...this.#windows.values(), ...this.#inheritedTokens.values()]
    if (windows.length === 0) return undefined
    return Math.max(now + 1, Math.min(...windows.map(window => window.nextFreeAt(rate))))
  }
}

/** Returns the number of starts that were granted to a node and are not known to be used. */
function unusedRateTokensOf(holder: PermitHolder): number {
  const { pending, unacknowledged: unseen } = holder
  return pending === undefined
    ? 0
    : unseen.reduce((sum, each) => sum + each.starts, pending + unsentTokensOf(holder))
}

function unsentTokensOf({ starts, unrecorded, recording }: PermitHolder): number {
  return starts + unrecorded + recording
}

export function processOf({ node, incarnation = 0 }: Pick<PermitHolder, 'node' | 'incarnation'>): string {
  return `${node}/${incarnation}`
}

/** Returns the waiting holder with the smallest quota. The least recently served holder wins a tie. */
function neediestHolder(holders: readonly PermitHolder[]): PermitHolder | undefined {
  let found: PermitHolder | undefined
  for (const holder of holders) {
    if (holder.permitsWanted <= 0) continue
    const isPoorer =
      found === undefined ||
      holder.quota < found.quota ||
      (holder.quota === found.quota && holder.servedAt < found.servedAt)
    if (isPoorer) found = holder
  }
  return found
}

function largestHolder(holders: readonly PermitHolder[], of: (holder: PermitHolder) => number): PermitHolder {
  return holders.reduce((a, b) => (of(b) > of(a) || (of(b) === of(a) && b.servedAt < a.servedAt) ? b : a))
}
