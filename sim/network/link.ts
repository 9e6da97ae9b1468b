/**
 * Network conditions from one simulated host to another. Each direction is a separate link, so faults can be one-way. A
 * link's state combines its normal conditions with all active faults.
 */

import type { Random } from '../../src/ports/random.ts'

export interface LinkConditions {
  /** Minimum latency. */
  readonly latencyMs: number
  /** Mean additional latency, drawn from a long-tailed distribution. */
  readonly jitterMs: number
  /** Probability that a packet is lost. */
  readonly loss: number
  /** Probability that a liveness frame arrives twice. */
  readonly duplicate: number
  /** Probability that a liveness frame is delayed by up to {@link REORDER_DELAY_MS_MAX}, and so reordered. */
  readonly late: number
  /** Bandwidth, or Infinity for no limit. */
  readonly bytesPerMs: number
}

/** A link within one rack, with a round trip of about 0.3 ms. */
export const LAN: LinkConditions = {
  latencyMs: 0.1,
  jitterMs: 0.05,
  loss: 0,
  duplicate: 0,
  late: 0,
  bytesPerMs: Number.POSITIVE_INFINITY,
}

/** An intercontinental link. */
export const WAN: LinkConditions = { ...LAN, latencyMs: 40, jitterMs: 4, loss: 0.001, bytesPerMs: 12_500 }

/** The greatest delay of a late liveness frame, ms. */
export const REORDER_DELAY_MS_MAX = 3000

/** The effect of one fault on a link. Effects of concurrent faults are combined. */
export interface LinkFault {
  /** Drops all new packets. Packets already in flight still arrive. */
  readonly cut?: boolean
  /** Holds all packets until the fault ends. */
  readonly clog?: boolean
  readonly loss?: number
  readonly duplicate?: number
  readonly late?: number
  /** Multiplier for latency and jitter. */
  readonly slower?: number
  /** Additional latency. */
  readonly delayMs?: number
  readonly bytesPerMs?: number
}

export interface LinkState extends LinkConditions {
  readonly isCut: boolean
  readonly isClogged: boolean
  /** Whether the link currently drops or holds all packets. */
  readonly isBlocked: boolean
}

export function applyLinkFaults(base: LinkConditions, disturbances: readonly LinkFault[]): LinkState {
  const slower = disturbances.reduce((factor, each) => factor * (each.slower ?? 1), 1)
  const isCut = disturbances.some(each => each.cut === true)
  const isClogged = disturbances.some(each => each.clog === true)
  return {
    latencyMs: disturbances.reduce((ms, each) => ms + (each.delayMs ?? 0), base.latencyMs * slower),
    jitterMs: base.jitterMs * slower,
    loss: combinedProbability(base.loss, disturbances, 'loss'),
    duplicate: combinedProbability(base.duplicate, disturbances, 'duplicate'),
    late: combinedProbability(base.late, disturbances, 'late'),
    bytesPerMs: disturbances.reduce(
      (least, each) => Math.min(least, each.bytesPerMs ?? least),
      base.bytesPerMs,
    ),
    isCut,
    isClogged,
    isBlocked: isCut || isClogged,
  }
}

/**
 * Draws a packet's latency. As a multiple of `jitterMs`, the added jitter has a median of 0.4, a p99 of 9 and a maximum
 * of 30.
 */
export function latencyOf(link: LinkConditions, random: Random): number {
  const tail = 1 / Math.sqrt(1 - random.float()) - 1
  return link.latencyMs + link.jitterMs * Math.min(tail, 30)
}

/** Combines the probabilities of independent causes. */
function combinedProbability(
  base: number,
  disturbances: readonly LinkFault[],
  what: 'loss' | 'duplicate' | 'late',
): number {
  return 1 - disturbances.reduce((none, each) => none * (1 - (each[what] ?? 0)), 1 - base)
}

/** A connection times out after receiving nothing for this long. */
export const IDLE_TIMEOUT_MS = 15_000

/** A lost packet is retransmitted after `firstMs`. The delay doubles up to `maxMs`. */
export const RETRANSMISSION = { firstMs: 200, maxMs: 3200 } as const
