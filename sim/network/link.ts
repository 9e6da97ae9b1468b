/**
 * The conditions for packets from one simulated host to another. Each direction is a link of its own, so that faults can be
 * one-way. A link's state is its normal conditions together with all present disturbances.
 */

import type { Random } from '../../src/ports/random.ts'

export interface LinkConditions {
  /** The least latency, ms. */
  readonly latencyMs: number
  /** The mean of the additional latency, ms; it has a long tail. */
  readonly jitterMs: number
  /** Chance of each packet to be lost. */
  readonly loss: number
  /** Chance of a liveness frame to arrive twice. */
  readonly duplicate: number
  /** Chance of a liveness frame to be late, by up to {@link LATE_MS_MAX}, so that others overtake it. */
  readonly late: number
  /** Infinity: sending takes no time. */
  readonly bytesPerMs: number
}

/** One rack: a round trip of some 0.3 ms. */
export const LAN: LinkConditions = {
  latencyMs: 0.1,
  jitterMs: 0.05,
  loss: 0,
  duplicate: 0,
  late: 0,
  bytesPerMs: Number.POSITIVE_INFINITY,
}

/** Across an ocean. */
export const WAN: LinkConditions = { ...LAN, latencyMs: 40, jitterMs: 4, loss: 0.001, bytesPerMs: 12_500 }

/** The greatest delay of a late liveness frame, ms. */
export const LATE_MS_MAX = 3000

/** The effect of a fault on links, in addition to others. */
export interface Disturbance {
  /** Nothing passes; packets on their way still arrive. */
  readonly cut?: boolean
  /** Nothing passes now; packets are delivered when the clog ends. */
  readonly clog?: boolean
  readonly loss?: number
  readonly duplicate?: number
  readonly late?: number
  /** Latency and jitter are that many times as long. */
  readonly slower?: number
  readonly bytesPerMs?: number
}

export interface LinkState extends LinkConditions {
  readonly isCut: boolean
  readonly isClogged: boolean
  /** Cut or clogged. */
  readonly isBlocked: boolean
}

export function disturbed(base: LinkConditions, disturbances: readonly Disturbance[]): LinkState {
  const slower = disturbances.reduce((factor, each) => factor * (each.slower ?? 1), 1)
  const isCut = disturbances.some(each => each.cut === true)
  const isClogged = disturbances.some(each => each.clog === true)
  return {
    latencyMs: base.latencyMs * slower,
    jitterMs: base.jitterMs * slower,
    loss: together(base.loss, disturbances, 'loss'),
    duplicate: together(base.duplicate, disturbances, 'duplicate'),
    late: together(base.late, disturbances, 'late'),
    bytesPerMs: disturbances.reduce(
      (least, each) => Math.min(least, each.bytesPerMs ?? least),
      base.bytesPerMs,
    ),
    isCut,
    isClogged,
    isBlocked: isCut || isClogged,
  }
}

/** Draws the latency of a packet: on top of the least one, median 0.4 and p99 9 times the mean jitter, at most 30 times. */
export function latencyOf(link: LinkConditions, random: Random): number {
  const tail = 1 / Math.sqrt(1 - random.float()) - 1
  return link.latencyMs + link.jitterMs * Math.min(tail, 30)
}

/** Combines chances of independent causes. */
function together(
  base: number,
  disturbances: readonly Disturbance[],
  what: 'loss' | 'duplicate' | 'late',
): number {
  return 1 - disturbances.reduce((none, each) => none * (1 - (each[what] ?? 0)), 1 - base)
}

/** An end that receives nothing for this long gives up: keepalives fail, data is not acknowledged; ms. */
export const SILENCE_MS = 15_000

/** A lost packet is repeated after this, then after twice as long, up to the maximum; ms. */
export const RETRANSMISSION = { firstMs: 200, mostMs: 3200 } as const
