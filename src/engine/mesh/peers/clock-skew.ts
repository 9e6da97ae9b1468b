/**
 * Measures the clock skew to other nodes and decides whether the local clock is wrong. Each peer's time is compared
 * with the midpoint of the request, so the error is at most half the round trip. The last measurement of an unreachable
 * node is retained. The requests are sent by peer-status.ts.
 *
 * Invariant: after startup or a clock change, no run starts until the clock has been compared with the peers' clocks.
 * Otherwise, a fast clock would start runs early. The wait lasts at most `COMPARISON_TIMEOUT_MS`.
 */

import type { Clock } from '../../../ports/clock.ts'

export interface ClockSkewsParts {
  readonly clock: Clock
  /** The node IDs of the mesh's members, including unreachable ones. */
  readonly members: () => readonly string[]
  /** Called when the local clock jumps. No run may start until `isCompared()` returns true. */
  readonly wasSet: () => void
  /** Called with the local clock's error (positive if ahead), or with undefined once the clock is correct again. */
  readonly statusChanged: (wrongByMs: number | undefined) => void
  /** The offset that turns this node's clock into that of the majority, ms. It is 0 unless the clock is wrong. */
  readonly corrected?: (byMs: number) => void
}

interface Skew {
  readonly ms: number
  /** The local wall time minus the monotonic time, at which `ms` applies. */
  readonly offset: number
  /** The maximum measurement error. */
  readonly uncertaintyMs: number
  /** True if the skew is an estimate, because the peer has not been measured since the local clock jumped. */
  readonly isAssumed?: boolean
  /** The node reports that a majority agrees with its clock. */
  readonly isConfirmed: boolean
}

export interface ClockSkewsOptions {
  /** The smallest clock jump that triggers an immediate comparison, in ms. Default: 1000. Infinity also ignores drift. */
  readonly clockStepMsMin?: number
}

const CLOCK_JUMP_MS_MIN = 1000
const COMPARISON_TIMEOUT_MS = 2000
/** Timers read the wall clock once a second, so they may use the old time for this long after a jump. */
const TIMER_RESYNC_MS = 1100

export class ClockSkews {
  readonly #parts: ClockSkewsParts
  readonly #options: ClockSkewsOptions
  readonly #skewByNode = new Map<string, Skew>()
  /** The nodes that have yet to respond in the current comparison. */
  readonly #pendingNodes = new Set<string>()
  /** When the current comparison began, in monotonic ms. Undefined until the first peer connects. */
  #comparingSince: number | undefined
  #isCompared = false
  #wasComparedBefore = false
  /** Whether any node has responded in the current comparison. */
  #hasResponse = false
  #isLocalClockWrong = false
  /** Wall time minus monotonic time. A change in this value reveals a clock jump. */
  #offset: number

  constructor(parts: ClockSkewsParts, options: ClockSkewsOptions) {
    this.#parts = parts
    this.#options = options
    this.#offset = parts.clock.now() - parts.clock.monotonic()
  }

  /**
   * Returns the minimum by which the node's clock is ahead (negative if behind) in ms, or undefined if it was never
   * measured.
   */
  of(node: string): number | undefined {
    const skew = this.#skewByNode.get(node)
    return skew === undefined ? undefined : Math.round(minimumSkewMs(skew))
  }

  /**
   * Whether a majority of the known clocks agree with the local clock. At least three clocks must be known. An
   * unreachable node counts with its last measurement.
   */
  get isConfirmed(): boolean {
    const others = [...this.#skewByNode.values()]
    const agreeing = others.filter(skew => Math.abs(minimumSkewMs(skew)) < RECOVERED_SKEW_MS)
    return others.length >= 2 && agreeing.length * 2 >= others.length
  }

  /** Whether the comparison has finished or timed out. Also true if there are no peers. */
  isCompared(): boolean {
    if (this.#isCompared || this.#comparingSince === undefined) return true
    const waitedMs = this.#parts.clock.monotonic() - this.#comparingSince
    const isSoon = this.#wasComparedBefore && waitedMs < TIMER_RESYNC_MS
    if (isSoon || (waitedMs < COMPARISON_TIMEOUT_MS && !this.#isConclusive)) return false
    this.#isCompared = true
    this.#wasComparedBefore = true
    if (this.#hasResponse) this.#evaluate()
    return true
  }

  /**
   * Whether a majority agrees with the local clock, or all peers have responded. At startup, the second case requires
   * at least three nodes.
   */
  get #isConclusive(): boolean {
    const nodes = new Set([...this.#skewByNode.keys(), ...this.#pendingNodes])
    let near = 1
    for (const [node, { ms }] of this.#skewByNode)
      if (!this.#pendingNodes.has(node) && Math.abs(ms) < WRONG_SKEW_MS) near++
    return (
      near > (nodes.size + 1) / 2 ||
      (this.#pendingNodes.size === 0 && (nodes.size > 1 || this.#wasComparedBefore))
    )
  }

  peerConnected(): void {
    this.#comparingSince ??= this.#parts.clock.monotonic()
  }

  /** Detects a jump of the wall clock. Call this before any action that depends on the time. */
  detectJump(): void {
    const { clock } = this.#parts
    const offset = clock.now() - clock.monotonic()
    const stepMs = offset - this.#offset
    this.#offset = offset
    const { clockStepMsMin = CLOCK_JUMP_MS_MIN } = this.#options
    if (Math.abs(stepMs) >= clockStepMsMin) this.wasSet(stepMs)
    else if (this.#isLocalClockWrong && Number.isFinite(clockStepMsMin)) this.#compensateDrift(offset)
  }

  /** Keeps the corrected clock at the majority's time while the wrong clock drifts between two comparisons. */
  #compensateDrift(offset: number): void {
    let hasDrifted = false
    for (const [node, skew] of this.#skewByNode) {
      // Truncated, because the wall clock has a resolution of 1 ms.
      const driftMs = Math.trunc(offset - skew.offset)
      if (driftMs === 0) continue
      this.#skewByNode.set(node, afterLocalStep(skew, driftMs))
      hasDrifted = true
    }
    if (hasDrifted) this.#updateClockCorrection()
  }

  /** Starts a new comparison after the local clock has jumped by `stepMs`. */
  wasSet(stepMs: number): void {
    const { clock, wasSet } = this.#parts
    if (this.#skewByNode.size === 0) return
    // Until a node responds, assume that its clock did not jump.
    for (const [node, skew] of this.#skewByNode)
      this.#skewByNode.set(node, { ...afterLocalStep(skew, stepMs), isAssumed: true })
    this.#updateClockCorrection()
    // Repeated jumps must not extend a comparison forever.
    if (this.#isCompared) this.#comparingSince = clock.monotonic()
    this.#isCompared = false
    this.#hasResponse = false
    wasSet()
  }

  /** Call this before requesting a node's time. Returns the `sentAt` argument for `endMeasurement()`. */
  beginMeasurement(node: string): number {
    if (!this.#isCompared) this.#pendingNodes.add(node)
    return this.#parts.clock.monotonic()
  }

  cancelMeasurement(node: string): void {
    this.#pendingNodes.delete(node)
  }

  /** Records the time that a node has reported, and whether a majority agrees with that node's clock. */
  endMeasurement(node: string, sentAt: number, peerNow: number, isConfirmed: boolean): void {
    const { clock } = this.#parts
    const uncertaintyMs = (clock.monotonic() - sentAt) / 2
    this.#pendingNodes.delete(node)
    this.#skewByNode.set(node, {
      ms: peerNow - (clock.now() - uncertaintyMs),
      offset: clock.now() - clock.monotonic(),
      uncertaintyMs,
      isConfirmed,
    })
    this.#dropRemovedNodes()
    this.#hasResponse = true
    if (this.#isCompared) this.#evaluate()
    else this.isCompared()
  }

  /**
   * Discards the measurements of removed nodes, which would otherwise accumulate and outvote the members. They are kept
   * while fewer than two other members are measured, because two clocks cannot decide which of them is wrong.
   */
  #dropRemovedNodes(): void {
    const members = new Set(this.#parts.members())
    const removed = [...this.#skewByNode.keys()].filter(node => !members.has(node))
    if (this.#skewByNode.size - removed.length >= 2) for (const node of removed) this.#skewByNode.delete(node)
  }

  /**
   * Returns the peer measurements that decide whether the local clock is wrong. With a single known peer, the vote
   * would be a tie. That peer therefore counts twice if a majority has confirmed its clock.
   */
  #votingSkews(): Skew[] {
    const all = [...this.#skewByNode.values()]
    return all.length === 1 && all[0]?.isConfirmed === true ? [...all, ...all] : all
  }

  /**
   * Sets the offset that corrects a wrong local clock. No correction applies if most of the freshly measured peers
   * agree with the local clock, so that stale measurements of unreachable peers cannot outvote them.
   */
  #updateClockCorrection(): void {
    const all = this.#votingSkews()
    const measured = all.filter(({ isAssumed }) => isAssumed !== true)
    const agreeing = measured.filter(skew => Math.abs(minimumSkewMs(skew)) < RECOVERED_SKEW_MS)
    const isOverruled = this.#isLocalClockWrong && agreeing.length * 2 <= measured.length
    // Use the earliest time that each peer can have, so that a measurement error does not start runs early.
    const earliest = all.map(({ ms, uncertaintyMs }) => ms - uncertaintyMs)
    this.#parts.corrected?.(isOverruled ? Math.round(majoritySkew(earliest)) : 0)
  }

  #evaluate(): void {
    const skews = this.#votingSkews().map(minimumSkewMs)
    const wasWrong = this.#isLocalClockWrong
    this.#isLocalClockWrong = isWrong(skews, wasWrong)
    this.#updateClockCorrection()
    if (this.#isLocalClockWrong !== wasWrong)
      this.#parts.statusChanged(this.#isLocalClockWrong ? -majoritySkew(skews) : undefined)
  }
}

function afterLocalStep(skew: Skew, stepMs: number): Skew {
  return { ...skew, ms: skew.ms - stepMs, offset: skew.offset + stepMs }
}

/** Returns the part of a skew that network latency cannot explain. */
function minimumSkewMs({ ms, uncertaintyMs }: Skew): number {
  const certain = Math.max(0, Math.abs(ms) - uncertaintyMs)
  return ms < 0 && certain > 0 ? -certain : certain
}

// --- Deciding which clock is wrong
//
// No node knows the true time. A clock is wrong if a majority of all known clocks differ from it in the same direction
// by at least a threshold. With two nodes or two equal halves, no clock counts as wrong.
//
// If two clocks differ by more than twice the threshold and the other nodes agree with one of them, at most one is
// trusted.

/**
 * The skew at which a clock counts as wrong. A lower value would cause needless handovers on routine clock adjustments.
 */
export const WRONG_SKEW_MS = 5000
/** The skew below which a wrong clock counts as correct again. The lower threshold prevents flapping. */
export const RECOVERED_SKEW_MS = 2500

/**
 * Returns how far the majority is ahead of the local clock in ms, or 0 without a majority. Each skew is a peer's time
 * minus the local time.
 */
export function majoritySkew(skews: Iterable<number>): number {
  const all = [0, ...skews].sort((a, b) => a - b)
  const low = all[Math.floor((all.length - 1) / 2)] as number
  const high = all[Math.floor(all.length / 2)] as number
  if (low > 0) return low
  return high < 0 ? high : 0
}

/** Whether the local clock is wrong. The previous result selects the threshold. */
export function isWrong(skews: Iterable<number>, wasWrong: boolean): boolean {
  return Math.abs(majoritySkew(skews)) >= (wasWrong ? RECOVERED_SKEW_MS : WRONG_SKEW_MS)
}

/** The warning code for a wrong clock. */
export const WRONG_CLOCK = 'CLOCK_WRONG'

export function wrongClockMessage(name: string, byMs: number): string {
  const by = `${Math.round(Math.abs(byMs) / 1000)} s ${byMs > 0 ? 'ahead of' : 'behind'}`
  return `the clock of node ${name} is ${by} the majority of nodes. Other nodes schedule its tasks until the clock is corrected`
}
