/**
 * The times of membership, and every formula that makes one, as pure functions. SWIM (A. Das et al., 2002) with the parts of
 * Lifeguard (A. Dadgar et al., 2018) that keep a slow node from suspecting healthy ones. Times are milliseconds.
 *
 * The trade is the same everywhere: shorter times detect failures sooner, and take more short silences for failures.
 */

import { EarliestTimer } from '../../lib/earliest-timer.ts'
import type { Clock } from '../../ports/clock.ts'

export interface Timings {
  /** One member is probed this often. Lower: more traffic, in proportion. */
  readonly probeMs: number
  /** How long a direct answer may take before other members are asked. Not below a round trip. */
  readonly ackMs: number
  /** How many members are asked for an indirect probe. */
  readonly indirectProbeCount: number
  /** The shortest suspicion, in probe intervals, for up to ten members; see {@link suspicionMsMin}. */
  readonly suspicionMultiplier: number
  /** The longest suspicion, in shortest ones: with one confirmation only. */
  readonly suspicionFactorMax: number
  /** Queued news is sent this often, to `gossipFanout` members. */
  readonly gossipMs: number
  readonly gossipFanout: number
  /** How often one piece of news is sent, times log10(N + 1). */
  readonly retransmitMultiplier: number
  /** Local health goes from 0 to this; the probe interval is stretched by 1 + health. */
  readonly healthMax: number
  /** Interval of the beats: the precision of all other times, and what lateness is measured by. */
  readonly beatMs: number
  /** A beat later than this means that this node did not listen: deadlines move, and local health is worse. */
  readonly lateMsMax: number
  /** An unanswered hello, join or founding message is sent again after this. */
  readonly helloMs: number
  /** After this time without a connection the higher node id dials as well. */
  readonly dialFallbackMs: number
  /** A node that sees other views sends its full state at most this often. */
  readonly pushPullMs: number
  /** How long a crash vote counts: the reset, the refused redial and the votes of two witnesses must fall into it. */
  readonly crashVoteMs: number
  /** How long a founder waits for all of `expect` before a majority will do. */
  readonly foundingWaitMs: number
  /** How long a fresh store waits for answers at its `join` addresses. Not below a few dials. */
  readonly foundingLookMs: number
  /**
   * How long `foundsAlone` must hold before a store founds alone. Lower: a second mesh where a busy process comes later;
   * each dials once a second (adapters/network/addresses.ts).
   */
  readonly foundingAloneMs: number
  /** How long the set of fresh stores must not have changed before one of them proposes. */
  readonly foundingSettleMs: number
}

/** Infrequent work. */
export const SLOW = {
  /** Dials, and members that are gone. */
  beatMs: 500,
  /** In a quiet mesh this work waits so long for the next probe, to share its timer. */
  slackMs: 1000,
  /** Records of members that have changed are written this often. */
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

/** `lan` has the published values; `local` is one machine or rack; `wan` crosses regions. */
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

/** The shortest suspicion among `count` live members, this one included. */
export function suspicionMsMin(timings: Timings, count: number): number {
  return timings.suspicionMultiplier * Math.max(1, Math.log10(Math.max(1, count))) * timings.probeMs
}

export function suspicionMsMax(timings: Timings, count: number): number {
  return timings.suspicionFactorMax * suspicionMsMin(timings, count)
}

/**
 * Among up to three members there is one other to confirm at most, so this node's own further failed probes count as
 * confirmations.
 */
export function ownFailuresCount(count: number): boolean {
  return count <= 3
}

/**
 * How many confirmations bring a suspicion down to its shortest: three, or as many as there can be. Among up to three
 * members eight, one for each probe interval without a sign of life, so that a lost packet does not decide.
 */
export function confirmationsWanted(count: number): number {
  return ownFailuresCount(count) ? 8 : Math.min(3, count - 2)
}

/** How long a suspicion lasts after so many confirmations: from `maxMs` down to `minMs`, along a logarithm. */
export function suspicionMs(confirmations: number, wanted: number, minMs: number, maxMs: number): number {
  if (wanted < 1) return minMs
  const share = Math.log(Math.min(confirmations, wanted) + 1) / Math.log(wanted + 1)
  return Math.max(minMs, maxMs - share * (maxMs - minMs))
}

/** Stretches probe intervals and answer times by the local health. */
export function stretched(ms: number, health: number): number {
  return ms * (1 + health)
}

/** How often a member sends one piece of news before it counts as known. */
export function transmissionsMax(timings: Timings, count: number): number {
  return Math.ceil(timings.retransmitMultiplier * Math.log10(count + 1))
}

/** How long this node's view must have been unchanged before another view id leads to a push-pull: news may be on its way. */
export function settleMs(timings: Timings, count: number): number {
  return timings.gossipMs * (2 + transmissionsMax(timings, count))
}

/**
 * How long a store whose node has another store may still refute that it is away, in case two processes have the same
 * identity.
 */
const SUCCEEDED_MS = 2000

/** How long a store is away before it is gone and its ranges move. If its node has another store, it does not come back. */
export function goneAfter(goneAfterMs: number, isSucceeded: boolean): number {
  return isSucceeded ? Math.min(goneAfterMs, SUCCEEDED_MS) : goneAfterMs
}

/** Two witnesses of a crash, or as many as there can be; `live` counts the crashed member and this one. */
export function crashWitnessesWanted(live: number): number {
  return Math.max(1, Math.min(2, live - 1))
}

/** W: a majority of min(R, stores in the roster), never of the stores that happen to be up. */
export function quorumOf(replicas: number, rosterSize: number): number {
  return Math.floor(Math.min(replicas, rosterSize) / 2) + 1
}

/** A majority of the fresh stores that may take part in a founding. */
export function foundingQuorum(expect: number): number {
  return Math.floor(expect / 2) + 1
}

// --- Heartbeat: when membership looks at the clock. While something is waited for (an answer to a probe, the end of a
// suspicion, a hello, news to spread, a founding) that is every `beatMs`: a late beat then shows that this node did not
// listen (D2). Otherwise the next beat is when something is due. `retime` is called after every event, and moves the next
// beat to either side.

interface HeartbeatHost {
  /** Something is waited for. */
  isBusy(): boolean
  /** When something is due if no event comes before, monotonic ms. */
  nextAt(): number
  /** `lateMs`: how much later than planned the beat comes. */
  beat(now: number, lateMs: number): void
}

export class Heartbeat {
  readonly #clock: Clock
  readonly #beatMs: number
  readonly #host: HeartbeatHost
  readonly #earliestTimer: EarliestTimer
  #isRunning = false

  constructor(clock: Clock, beatMs: number, host: HeartbeatHost) {
    this.#clock = clock
    this.#beatMs = beatMs
    this.#host = host
    this.#earliestTimer = new EarliestTimer(clock, at => this.#ring(at))
  }

  start(): void {
    this.#isRunning = true
    this.#earliestTimer.set(this.#clock.monotonic() + this.#beatMs)
  }

  stop(): void {
    this.#isRunning = false
    this.#earliestTimer.cancel()
  }

  /** `isBusy` or `nextAt` may have changed. */
  retime(): void {
    const now = this.#clock.monotonic()
    // A beat that is already late must show that this node did not listen.
    if (!this.#isRunning || this.#earliestTimer.at <= now) return
    const soonest = now + this.#beatMs
    const next = this.#host.isBusy() ? soonest : Math.max(soonest, this.#host.nextAt())
    if (next < this.#earliestTimer.at || next - this.#earliestTimer.at > this.#beatMs)
      this.#earliestTimer.set(next)
  }

  #ring(meantFor: number): void {
    const now = this.#clock.monotonic()
    this.#host.beat(now, Math.max(0, now - meantFor))
    this.retime()
  }
}
