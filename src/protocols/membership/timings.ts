/**
 * Timing parameters and formulas of the membership protocol, in milliseconds. They follow SWIM (A. Das et al., 2002)
 * and the parts of Lifeguard (A. Dadgar et al., 2018) that keep a slow node from suspecting healthy ones.
 *
 * In general, shorter times detect failures sooner but cause more false positives.
 */

import { EarliestTimer } from '../../lib/time/earliest-timer.ts'
import type { Clock } from '../../ports/clock.ts'

export interface Timings {
  /** Probe interval. One member is probed per interval, so traffic is inversely proportional to it. */
  readonly probeMs: number
  /** Timeout of a direct probe, after which indirect probes start. It must exceed the round-trip time. */
  readonly ackMs: number
  /** How many members are asked for an indirect probe. */
  readonly indirectProbeCount: number
  /** Minimum suspicion timeout in probe intervals, for up to ten members. See {@link suspicionMsMin}. */
  readonly suspicionMultiplier: number
  /** Maximum suspicion timeout as a multiple of the minimum. It applies while there is only one accuser. */
  readonly suspicionFactorMax: number
  /** Interval at which queued updates are sent to `gossipFanout` members. */
  readonly gossipMs: number
  readonly gossipFanout: number
  /** Each gossip update is sent this many times, multiplied by log10(N + 1). */
  readonly retransmitMultiplier: number
  /** Worst local health score. The probe interval is multiplied by 1 + the score. */
  readonly healthMax: number
  /** Tick interval. It is the resolution of all other timings and of pause detection. */
  readonly beatMs: number
  /** A tick that is later than this counts as a local pause, which extends deadlines and worsens local health. */
  readonly lateMsMax: number
  /** Base retry interval for hello, join and bootstrap messages. */
  readonly helloMs: number
  /** After this time without a connection, the node with the higher ID also dials. */
  readonly dialFallbackMs: number
  /** Minimum interval between full state exchanges that this node starts. */
  readonly pushPullMs: number
  /** Lifetime of crash evidence. The reset, the refused redial and both witnesses' votes must fall within it. */
  readonly crashVoteMs: number
  /** How long a member with `join` and `expect: 1` waits for other nodes before it bootstraps by itself. */
  readonly foundingWaitMs: number
  /** How long a new member searches its `join` addresses for an existing mesh. It must allow for several dials. */
  readonly foundingLookMs: number
  /**
   * How long `foundsAlone` must stay true before a member bootstraps by itself. Peers dial once a second
   * (adapters/network/addresses.ts). If this is too short, a busy peer arrives late and a second mesh forms.
   */
  readonly foundingAloneMs: number
  /** How long the set of new members must be stable before one of them proposes a bootstrap. */
  readonly foundingSettleMs: number
}

/** Intervals of infrequent maintenance. */
export const MAINTENANCE_INTERVALS = {
  /** Interval for updating dial targets and marking members as `gone`. */
  beatMs: 500,
  /** In an idle mesh, maintenance may be delayed this long to share a wake-up with the next probe. */
  slackMs: 1000,
  /** Interval for writing changed member records. */
  flushMs: 5000,
} as const

export type TimingProfile = 'local' | 'lan' | 'wan'

const LAN: Timings = {
  probeMs: 1000,
  ackMs: 500,
  indirectProbeCount: 3,
  suspicionMultiplier: 4,
  suspicionFactorMax: 6,
  gossipMs: 200,
  gossipFanout: 3,
  retransmitMultiplier: 4,
  healthMax: 8,
  beatMs: 50,
  lateMsMax: 150,
  helloMs: 500,
  dialFallbackMs: 3000,
  pushPullMs: 1000,
  crashVoteMs: 5000,
  foundingWaitMs: 5000,
  foundingLookMs: 20_000,
  foundingAloneMs: 3000,
  foundingSettleMs: 500,
}

/**
 * The timings for each network profile. `lan` uses the values from the SWIM and Lifeguard papers, `local` suits one
 * machine or rack, and `wan` suits several regions.
 */
export const TIMINGS: Readonly<Record<TimingProfile, Timings>> = {
  local: { ...LAN, ackMs: 200, suspicionMultiplier: 3, gossipMs: 100 },
  lan: LAN,
  wan: {
    ...LAN,
    probeMs: 3000,
    ackMs: 1500,
    gossipMs: 500,
    gossipFanout: 4,
    beatMs: 100,
    lateMsMax: 400,
    helloMs: 1500,
    dialFallbackMs: 8000,
    pushPullMs: 3000,
    crashVoteMs: 10_000,
    foundingWaitMs: 10_000,
    foundingLookMs: 30_000,
    foundingSettleMs: 1500,
  },
}

/** Returns the minimum suspicion timeout for `count` live members, including this one. */
export function suspicionMsMin(timings: Timings, count: number): number {
  return timings.suspicionMultiplier * Math.max(1, Math.log10(Math.max(1, count))) * timings.probeMs
}

export function suspicionMsMax(timings: Timings, count: number): number {
  return timings.suspicionFactorMax * suspicionMsMin(timings, count)
}

/**
 * Returns true if this node's repeated probe failures count as confirmations. With three or fewer members, at most one
 * other member can confirm.
 */
export function countsOwnProbeFailures(count: number): boolean {
  return count <= 3
}

/**
 * Returns the number of confirmations that reduce a suspicion to its minimum timeout. This is normally three, if enough
 * members exist. With three or fewer members it is eight silent probe intervals, so one lost packet is not decisive.
 */
export function confirmationsWanted(count: number): number {
  return countsOwnProbeFailures(count) ? 8 : Math.min(3, count - 2)
}

/** Returns the suspicion timeout, which falls logarithmically from `maxMs` to `minMs` as confirmations arrive. */
export function suspicionMs(confirmations: number, wanted: number, minMs: number, maxMs: number): number {
  if (wanted < 1) return minMs
  const share = Math.log(Math.min(confirmations, wanted) + 1) / Math.log(wanted + 1)
  return Math.max(minMs, maxMs - share * (maxMs - minMs))
}

/** Scales a probe interval or timeout by the local health score. */
export function scaleByHealth(ms: number, health: number): number {
  return ms * (1 + health)
}

/** Returns how many times a member sends each gossip update. */
export function transmissionsMax(timings: Timings, count: number): number {
  return Math.ceil(timings.retransmitMultiplier * Math.log10(count + 1))
}

/**
 * Returns how long the view must be stable before a differing view ID triggers a full state exchange. Until then,
 * gossip may still resolve the difference.
 */
export function settleMs(timings: Timings, count: number): number {
  return timings.gossipMs * (2 + transmissionsMax(timings, count))
}

/**
 * Grace period for a member whose node has appeared with a new member ID. It lets the old member refute, in case two
 * processes share a node identity.
 */
const REPLACED_GRACE_MS = 2000

/**
 * Returns how long a member stays `away` before it is `gone` and its ranges move. A replaced member will not return, so
 * its wait is short.
 */
export function delayUntilGoneMs(goneAfterMs: number, isReplaced: boolean): number {
  return isReplaced ? Math.min(goneAfterMs, REPLACED_GRACE_MS) : goneAfterMs
}

/**
 * Returns the number of witnesses needed to confirm a crash: two, if possible. `live` includes the crashed member and
 * this one.
 */
export function crashWitnessesWanted(live: number): number {
  return Math.max(1, Math.min(2, live - 1))
}

/** Returns the write quorum W, a majority of min(R, roster size). It never depends on how many members are live. */
export function quorumOf(replicas: number, rosterSize: number): number {
  return Math.floor(Math.min(replicas, rosterSize) / 2) + 1
}

/**
 * Returns how many of the `known` fresh members must agree on a new mesh. The quorum is at least `expect`, and leaves
 * out fewer than `expect`, so the remaining members cannot form a second quorum.
 */
export function bootstrapQuorum(expect: number, known: number): number {
  return Math.max(expect, known - expect + 1)
}

// --- Schedules the membership protocol's ticks. While a probe, suspicion, hello, gossip update or bootstrap is
// pending, it ticks every `beatMs`, so a late tick reveals a local pause (D2). Otherwise, it sleeps until the next
// deadline. `reschedule` runs after every event, and may move the next tick earlier or later.

interface TickerHost {
  /** Returns true while pending work requires frequent ticks. */
  isBusy(): boolean
  /** Returns the next deadline in monotonic ms. */
  nextAt(): number
  /** `lateMs` is how much later than scheduled the tick fired. */
  tick(now: number, lateMs: number): void
}

export class Ticker {
  readonly #clock: Clock
  readonly #tickIntervalMs: number
  readonly #host: TickerHost
  readonly #earliestTimer: EarliestTimer
  #isRunning = false

  constructor(clock: Clock, beatMs: number, host: TickerHost) {
    this.#clock = clock
    this.#tickIntervalMs = beatMs
    this.#host = host
    this.#earliestTimer = new EarliestTimer(clock, at => this.#onTimer(at))
  }

  start(): void {
    this.#isRunning = true
    this.#earliestTimer.set(this.#clock.monotonic() + this.#tickIntervalMs)
  }

  stop(): void {
    this.#isRunning = false
    this.#earliestTimer.cancel()
  }

  /** Call when `isBusy` or `nextAt` may have changed. */
  reschedule(): void {
    const now = this.#clock.monotonic()
    // Do not move an overdue tick, because its lateness is the evidence of a local pause.
    if (!this.#isRunning || this.#earliestTimer.at <= now) return
    const soonest = now + this.#tickIntervalMs
    const next = this.#host.isBusy() ? soonest : Math.max(soonest, this.#host.nextAt())
    if (next < this.#earliestTimer.at || next - this.#earliestTimer.at > this.#tickIntervalMs)
      this.#earliestTimer.set(next)
  }

  #onTimer(scheduledAt: number): void {
    const now = this.#clock.monotonic()
    this.#host.tick(now, Math.max(0, now - scheduledAt))
    this.reschedule()
  }
}
