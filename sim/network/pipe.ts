/**
 * One direction of a connection. All channels share it, as in TCP, so a slow or retransmitted frame blocks all later
 * frames. Flow control works as in yamux: the receiver returns credit after consuming half of a channel's window. A
 * paused process therefore blocks its senders.
 *
 * Liveness frames can also be dropped, delayed or duplicated. That is worse than TCP, so code that tolerates it works
 * with any adapter. No frame is delivered after its connection has closed.
 */

import { CopyBuffers } from '../../src/lib/bytes.ts'
import { Deque } from '../../src/lib/deque.ts'
import type { NetworkChannel } from '../../src/ports/network.ts'
import { streamOf } from '../../src/ports/random.ts'
import type { Socket } from './host.ts'
import { LATE_MS_MAX, type LinkState, latencyOf, RETRANSMISSION, SILENCE_MS } from './link.ts'
import { FRAME_OVERHEAD_BYTES } from './traffic.ts'

const copies = new CopyBuffers(16 * 1024)

interface Frame {
  readonly plane: NetworkChannel
  readonly bytes: Uint8Array
  readonly sentAt: number
}

class Credit {
  /** Sent bytes for which the receiver has not returned credit yet. */
  inFlightBytes = 0
  /** Whether a send was rejected, so that the sender waits for a `drained` event. */
  isSenderBlocked = false
  /** Bytes that the receiver has consumed since it last returned credit. */
  consumedBytes = 0
}

export class Pipe {
  readonly #end: Socket
  readonly #credits = {
    liveness: new Credit(),
    replication: new Credit(),
    bulk: new Credit(),
    calls: new Credit(),
  }
  /** Frames in flight. Each arrival timer takes the oldest frame, so rounding of times cannot reorder them. */
  readonly #inFlight = new Deque<Frame>()
  /** Frames that wait for a retransmission, a blocked link or a socket that is still opening. */
  readonly #waiting = new Deque<Frame>()
  #waitingSince = 0
  #retransmitMs: number = RETRANSMISSION.firstMs
  #retransmitTimer: { cancel(): void } | undefined
  /** When the present transfer ends, for links with a limited bandwidth. */
  #wireFreeAt = 0
  /** Arrival time of the last frame in flight. */
  arrivesAt = 0

  constructor(end: Socket) {
    this.#end = end
  }

  send(plane: NetworkChannel, bytes: Uint8Array): boolean {
    const { holder, host, link } = this.#end
    const credit = this.#credits[plane]
    if (credit.inFlightBytes + bytes.length > holder.creditBytes[plane]) {
      credit.isSenderBlocked = true
      return false
    }
    host.traffic.sent(plane, bytes.length)
    if (plane === 'liveness' && link.isCut) {
      host.traffic.lost(plane)
      return true
    }
    credit.inFlightBytes += bytes.length
    const frame = { plane, bytes: copies.copy(bytes), sentAt: host.switch.clock.monotonic() }
    if (this.#waiting.length > 0 || !this.#transmit(frame)) this.#wait(frame)
    return true
  }

  /** Transmits as many waiting frames as possible. */
  flush(): void {
    while (this.#waiting.length > 0) {
      if (!this.#transmit(this.#waiting.peek() as Frame)) {
        this.#scheduleRetransmit()
        return
      }
      this.#waiting.shift()
      this.#waitingSince = this.#end.host.switch.clock.monotonic()
      this.#retransmitMs = RETRANSMISSION.firstMs
    }
    this.#retransmitTimer?.cancel()
    this.#retransmitTimer = undefined
  }

  close(): void {
    this.#retransmitTimer?.cancel()
    this.#waiting.clear()
  }

  /** Puts a frame on the link and schedules its arrival. Returns false if the frame must be retransmitted. */
  #transmit(frame: Frame): boolean {
    const { link, other, host } = this.#end
    const { clock } = host.switch
    const random = this.#end.randomOf(frame.plane)
    if (other.state === 'opening' || link.isBlocked) return false
    const now = clock.monotonic()
    this.#wireFreeAt =
      Math.max(now, this.#wireFreeAt) + (frame.bytes.length + FRAME_OVERHEAD_BYTES) / link.bytesPerMs
    if (link.loss > 0 && streamOf(random, 'loss').float() < link.loss) {
      host.traffic.lost(frame.plane)
      if (frame.plane === 'liveness') clock.setTimer(0, () => this.#release(frame.plane, frame.bytes.length))
      return frame.plane === 'liveness'
    }
    const silentFrom = Math.max(this.arrivesAt, this.#wireFreeAt)
    this.arrivesAt = Math.max(this.arrivesAt, this.#wireFreeAt + latencyOf(link, random))
    if (this.arrivesAt - silentFrom >= SILENCE_MS)
      clock.setTimer(silentFrom + SILENCE_MS - now, () => other.timedOut())
    host.switch.onInFlight?.(frame.sentAt, this.arrivesAt)
    this.#inFlight.push(frame)
    clock.setTimer(this.arrivesAt - now, () => this.#arrive(this.#inFlight.shift() as Frame, link))
    return true
  }

  #wait(frame: Frame): void {
    if (this.#waiting.length === 0) {
      this.#waitingSince = this.#end.host.switch.clock.monotonic()
      this.#retransmitMs = RETRANSMISSION.firstMs
      this.#scheduleRetransmit()
    }
    this.#waiting.push(frame)
  }

  #scheduleRetransmit(): void {
    const { clock } = this.#end.host.switch
    this.#retransmitTimer?.cancel()
    this.#retransmitTimer = clock.setTimer(this.#retransmitMs, () => {
      this.#reportDelay()
      this.flush()
      const isStuck = this.#waiting.length > 0 && clock.monotonic() - this.#waitingSince >= SILENCE_MS
      if (isStuck) this.#end.timedOut()
    })
    this.#retransmitMs = Math.min(this.#retransmitMs * 2, RETRANSMISSION.maxMs)
  }

  #reportDelay(): void {
    const { host, other, link } = this.#end
    const oldest = this.#waiting.peek()
    if (oldest === undefined || link.loss === 0) return
    host.switch.onInFlight?.(oldest.sentAt, host.switch.clock.monotonic() + this.#retransmitMs)
    host.switch.onHeldUp?.(host, other.host, host.switch.clock.monotonic() - oldest.sentAt)
  }

  /**
   * Delivers a frame to the receiver. A liveness frame may be delayed or duplicated according to `link`, the link's
   * state when the frame was sent.
   */
  #arrive({ plane, bytes }: Frame, link: LinkState): void {
    if (plane !== 'liveness') return this.#deliver(plane, bytes, () => this.#onConsumed(plane, bytes.length))
    const { clock } = this.#end.host.switch
    const random = this.#end.randomOf('reordering')
    const maybeLate = (deliver: () => void): void => {
      if (link.late > 0 && random.float() < link.late) clock.setTimer(random.float() * LATE_MS_MAX, deliver)
      else deliver()
    }
    const again = link.duplicate > 0 && random.float() < link.duplicate ? bytes.slice() : undefined
    maybeLate(() => this.#deliver(plane, bytes, () => this.#release(plane, bytes.length)))
    if (again !== undefined) maybeLate(() => this.#deliver(plane, again))
  }

  #deliver(plane: NetworkChannel, bytes: Uint8Array, taken?: () => void): void {
    const { other } = this.#end
    other.holder.process.deliver(() => {
      if (other.state !== 'open') return
      taken?.()
      other.host.traffic.received(plane, bytes.length)
      other.holder.received(other, plane, bytes)
    })
  }

  #onConsumed(plane: NetworkChannel, bytes: number): void {
    const { holder, other, host } = this.#end
    const credit = this.#credits[plane]
    credit.consumedBytes += bytes
    if (credit.consumedBytes < holder.creditBytes[plane] / 2) return
    const announced = credit.consumedBytes
    credit.consumedBytes = 0
    const isOver = (): boolean => this.#end.state === 'closed' || other.state === 'closed'
    host.switch.packet('credit', other.host, host, isOver, () => this.#release(plane, announced))
  }

  #release(plane: NetworkChannel, bytes: number): void {
    const { holder } = this.#end
    const credit = this.#credits[plane]
    credit.inFlightBytes -= bytes
    if (!credit.isSenderBlocked || credit.inFlightBytes > holder.creditBytes[plane] / 2) return
    credit.isSenderBlocked = false
    holder.process.deliver(() => {
      if (this.#end.state === 'open') holder.onDrained(this.#end, plane)
    })
  }
}
