/**
 * Polls the status of each peer: its time, capabilities, name, voters and freeze state. A peer is polled when its link
 * opens, at a fixed interval, and after the local clock jumps. On the wire, the status call is named `clock`.
 */

import type { CallResponses } from '../../../model/wire/calls.ts'
import type { Timer } from '../../../ports/clock.ts'
import { askOnLink } from './ask.ts'
import { ClockSkews, type ClockSkewsOptions, type ClockSkewsParts } from './clock-skew.ts'
import type { PeerLink } from './links.ts'

interface PeerStatusParts extends ClockSkewsParts {
  readonly links: () => Iterable<PeerLink>
  readonly answered: (node: string, status: CallResponses['clock']) => void
  /** Whether this node still needs information that only a peer's status carries. */
  readonly isMissing: () => boolean
}

export interface PeerStatusOptions extends ClockSkewsOptions {
  /** The interval between polls, and therefore between clock comparisons, in ms. */
  readonly skewMs: number
}

const RETRY_MS = 50
const RETRY_MS_MAX = 2000

export class PeerStatus {
  readonly clockSkews: ClockSkews
  readonly #parts: PeerStatusParts
  readonly #options: PeerStatusOptions
  #isStopped = false
  #timer: Timer | undefined
  #retryTimer: Timer | undefined

  constructor(parts: PeerStatusParts, options: PeerStatusOptions) {
    this.#parts = parts
    this.#options = options
    const wasSet = (): void => {
      this.#pollAll()
      parts.wasSet()
    }
    this.clockSkews = new ClockSkews({ ...parts, wasSet }, options)
    this.#schedulePoll()
  }

  opened(link: PeerLink): void {
    this.clockSkews.peerConnected()
    this.#poll(link)
  }

  /** Polls the peers with exponential backoff while `isMissing()` returns true. */
  pollWhileMissing(afterMs = RETRY_MS): void {
    const { clock, isMissing } = this.#parts
    if (this.#isStopped || this.#retryTimer !== undefined || !isMissing()) return
    this.#retryTimer = clock.setTimer(afterMs, () => {
      this.#retryTimer = undefined
      if (isMissing()) this.#pollAll()
      this.pollWhileMissing(Math.min(2 * afterMs, RETRY_MS_MAX))
    })
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
    this.#retryTimer?.cancel()
  }

  #schedulePoll(): void {
    this.#timer = this.#parts.clock.setTimer(this.#options.skewMs, () => {
      this.#pollAll()
      this.#schedulePoll()
    })
  }

  #pollAll(): void {
    for (const link of this.#parts.links()) this.#poll(link)
  }

  #poll(link: PeerLink): void {
    if (link.isFull) return
    const { node } = link
    const sentAt = this.clockSkews.beginMeasurement(node)
    askOnLink(link, { method: 'clock' }, status => {
      if (status === undefined) return this.clockSkews.cancelMeasurement(node)
      this.#parts.answered(node, status)
      this.clockSkews.endMeasurement(node, sentAt, status.now, status.isConfirmed === true)
    })
  }
}
