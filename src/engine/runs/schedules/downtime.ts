/**
 * Tells whether a stored, queued run has waited through an outage, which counts for the misfire policy. A short restart
 * does not count. A crash leaves no record of its time, so the node stores a heartbeat while such runs may be waiting.
 */

import { tryParseChecksummedJson } from '../../../lib/checksum.ts'
import { list, number, object, type Shape, string } from '../../../model/wire/shapes.ts'
import type { Timer } from '../../../ports/clock.ts'
import type { ViewMember } from '../../../protocols/membership/view.ts'
import { HEARTBEAT_KEY } from '../../store/keys.ts'
import { ValueWriter } from '../../store/value-writer.ts'
import type { EngineContext } from '../context.ts'
import type { LiveRun } from '../live-run.ts'

interface DowntimeParts extends Pick<EngineContext, 'store' | 'clock' | 'failed'> {
  readonly hasWaitingRuns: () => boolean
  /** Returns the other members of the mesh. */
  readonly peers: () => readonly ViewMember[]
  readonly isConnected: (store: string) => boolean
}

interface Heartbeat {
  /** In epoch ms. */
  readonly at: number
  /** The start IDs of the other members. */
  readonly peers: readonly string[]
}

const HEARTBEAT: Shape<Heartbeat> = object({ at: number, peers: list(string) })
const INTERVAL_MS = 5000

export class Downtime {
  readonly #parts: DowntimeParts
  readonly #writer: ValueWriter
  #timer: Timer | undefined
  /** The last heartbeat of an earlier engine. */
  #previous: Heartbeat = { at: Number.NEGATIVE_INFINITY, peers: [] }
  /** When this engine started, in epoch ms. It becomes 0 if another member has been running since the heartbeat. */
  #endedAt = 0

  constructor(parts: DowntimeParts) {
    this.#parts = parts
    const writerParts = { store: () => parts.store.shared, failed: parts.failed }
    this.#writer = new ValueWriter(writerParts, HEARTBEAT_KEY, () => ({
      at: Math.floor(parts.clock.now()),
      peers: parts.peers().map(({ startId }) => startId),
    }))
  }

  start(bytes: Uint8Array | undefined): void {
    this.#endedAt = Math.floor(this.#parts.clock.now())
    const value = tryParseChecksummedJson<Heartbeat>(bytes)
    if (HEARTBEAT(value) !== undefined) return
    this.#previous = value as Heartbeat
    this.keepHeartbeat()
  }

  stop(): void {
    this.#timer?.cancel()
    this.#writer.stop()
  }

  /** Stores heartbeats until no run is waiting. Call this when a run that the misfire policy can drop is queued. */
  keepHeartbeat(): void {
    this.#timer ??= this.#parts.clock.setTimer(INTERVAL_MS, () => {
      this.#timer = undefined
      this.#checkPeers()
      if (!this.#parts.hasWaitingRuns()) return
      if (this.#parts.store.writesBlockedBy === undefined) this.#writer.save()
      this.keepHeartbeat()
    })
  }

  /** Returns when the outage ended, if the run has waited through one that exceeds its misfire threshold. Otherwise 0. */
  endFor({ instant, record }: LiveRun): number {
    if (instant >= this.#endedAt) return 0
    this.#checkPeers()
    const { at } = this.#previous
    // Another member may have queued a later run, and this node does not know when that member was running.
    if (instant > at + INTERVAL_MS && this.#parts.peers().length > 0) return 0
    const beganBy = Math.max(at, instant) + INTERVAL_MS
    return this.#endedAt - beganBy > record.definition.policy.misfire.afterMs ? this.#endedAt : 0
  }

  #checkPeers(): void {
    const { peers, isConnected } = this.#parts
    const hasStayedUp = ({ store, startId }: ViewMember): boolean =>
      this.#previous.peers.includes(startId) && isConnected(store)
    if (peers().some(hasStayedUp)) this.#endedAt = 0
  }
}
