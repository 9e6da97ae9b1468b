/**
 * One direction of a connection. All channels share it, as in TCP, so a slow or retransmitted frame blocks all later
 * frames. Flow control works as in yamux: the receiver returns credit after consuming half of a channel's window. A
 * paused process therefore blocks its senders.
 *
 * Liveness frames can also be dropped, delayed or duplicated. That is worse than TCP, so code that tolerates it works
 * with any adapter. No frame is delivered after its connection has closed.
 */

import { CopyBuffers } from '../../src/lib/bytes.ts'
import { Deque } from '../../src/lib/collections/deque.ts'
import type { NetworkChannel } from '../../src/ports/network.ts'
import { streamOf } from '../../src/ports/random.ts'
import type { Socket } from './host.ts'
import { IDLE_TIMEOUT_MS, type LinkState, latencyOf, REORDER_DELAY_MS_MAX, RETRANSMISSION } from './link.ts'
import { FRAME_OVERHEAD_BYTES } from './traffic.ts'

const frameCopyBuffers = new CopyBuffers(16 * 1024)

interface Frame {
  readonly channel: NetworkChannel
  readonly bytes: Uint8Array
  readonly sentAt: number
}

class FlowControlWindow {
  /** Sent bytes for which the receiver has not returned credit yet. */
  inFlightBytes = 0
  /** Whether a send was rejected, so that the sender waits for a `drained` event. */
  isSenderBlocked = false
  /** Bytes that the receiver has consumed since it last returned credit. */
  consumedBytes = 0
}

export class Pipe {
  readonly #socket: Socket
  readonly #credits = {
    liveness: new FlowControlWindow(),
    replication: new FlowControlWindow(),
    bulk: new FlowControlWindow(),
    calls: new FlowControlWindow(),
  }
  /** Frames in flight. Each arrival timer takes the oldest frame, so rounding of times cannot reorder them. */
  readonly #inFlight = new Deque<Frame>()
  /** Frames that wait for a retransmission, a blocked link or a socket that is still opening. */
  readonly #queuedFrames = new Deque<Frame>()
  #waitingSince = 0
  #retransmitMs: number = RETRANSMISSION.firstMs
  #retransmitTimer: { cancel(): void } | undefined
  /** When the present transfer ends, for links with a limited bandwidth. */
  #wireFreeAt = 0
  /** Arrival time of the last frame in flight. */
  arrivesAt = 0

  constructor(end: Socket) {
    this.#socket = end
  }

  send(channel: NetworkChannel, bytes: Uint8Array): boolean {
    const { holder, host, link } = this.#socket
    const credit = this.#credits[channel]
    if (credit.inFlightBytes + bytes.length > holder.creditBytes[channel]) {
      credit.isSenderBlocked = true
      return false
    }
    host.traffic.sent(channel, bytes.length)
    if (channel === 'liveness' && link.isCut) {
      host.traffic.lost(channel)
      return true
    }
    credit.inFlightBytes += bytes.length
    const frame = { channel, bytes: frameCopyBuffers.copy(bytes), sentAt: host.switch.clock.monotonic() }
    if (this.#queuedFrames.length > 0 || !this.#transmit(frame)) this.#queueForRetransmit(frame)
    return true
  }

  /** Transmits as many waiting frames as possible. */
  flush(): void {
    while (this.#queuedFrames.length > 0) {
      if (!this.#transmit(this.#queuedFrames.peek() as Frame)) {
        this.#scheduleRetransmit()
        return
      }
      this.#queuedFrames.shift()
      this.#waitingSince = this.#socket.host.switch.clock.monotonic()
      this.#retransmitMs = RETRANSMISSION.firstMs
    }
    this.#retransmitTimer?.cancel()
    this.#retransmitTimer = undefined
  }

  close(): void {
    this.#retransmitTimer?.cancel()
    this.#queuedFrames.clear()
  }

  /** Puts a frame on the link and schedules its arrival. Returns false if the frame must be retransmitted. */
  #transmit(frame: Frame): boolean {
    const { link, other, host } = this.#socket
    const { clock } = host.switch
    const random = this.#socket.randomOf(frame.channel)
    if (other.state === 'opening' || link.isBlocked) return false
    const now = clock.monotonic()
    this.#wireFreeAt =
      Math.max(now, this.#wireFreeAt) + (frame.bytes.length + FRAME_OVERHEAD_BYTES) / link.bytesPerMs
    if (link.loss > 0 && streamOf(random, 'loss').float() < link.loss) {
      host.traffic.lost(frame.channel)
      if (frame.channel === 'liveness')
        clock.setTimer(0, () => this.#releaseCredit(frame.channel, frame.bytes.length))
      return frame.channel === 'liveness'
    }
    const silentFrom = Math.max(this.arrivesAt, this.#wireFreeAt)
    this.arrivesAt = Math.max(this.arrivesAt, this.#wireFreeAt + latencyOf(link, random))
    if (this.arrivesAt - silentFrom >= IDLE_TIMEOUT_MS)
      clock.setTimer(silentFrom + IDLE_TIMEOUT_MS - now, () => other.timedOut())
    host.switch.onInFlight?.(frame.sentAt, this.arrivesAt)
    this.#inFlight.push(frame)
    clock.setTimer(this.arrivesAt - now, () => this.#onFrameArrival(this.#inFlight.shift() as Frame, link))
    return true
  }

  #queueForRetransmit(frame: Frame): void {
    if (this.#queuedFrames.length === 0) {
      this.#waitingSince = this.#socket.host.switch.clock.monotonic()
      this.#retransmitMs = RETRANSMISSION.firstMs
      this.#scheduleRetransmit()
    }
    this.#queuedFrames.push(frame)
  }

  #scheduleRetransmit(): void {
    const { clock } = this.#socket.host.switch
    this.#retransmitTimer?.cancel()
    this.#retransmitTimer = clock.setTimer(this.#retransmitMs, () => {
      this.#reportDelay()
      this.flush()
      const isStuck =
        this.#queuedFrames.length > 0 && clock.monotonic() - this.#waitingSince >= IDLE_TIMEOUT_MS
      if (isStuck) this.#socket.timedOut()
    })
    this.#retransmitMs = Math.min(this.#retransmitMs * 2, RETRANSMISSION.maxMs)
  }

  #reportDelay(): void {
    const { host, other, link } = this.#socket
    const oldest = this.#queuedFrames.peek()
    if (oldest === undefined || link.loss === 0) return
    host.switch.onInFlight?.(oldest.sentAt, host.switch.clock.monotonic() + this.#retransmitMs)
    host.switch.onHeldUp?.(host, other.host, host.switch.clock.monotonic() - oldest.sentAt)
  }

  /**
   * Delivers a frame to the receiver. A liveness frame may be delayed or duplicated according to `link`, the link's
   * state when the frame was sent.
   */
  #onFrameArrival({ channel, bytes }: Frame, link: LinkState): void {
    if (channel !== 'liveness')
      return this.#deliver(channel, bytes, () => this.#onConsumed(channel, bytes.length))
    const { clock } = this.#socket.host.switch
    const random = this.#socket.randomOf('reordering')
    const maybeLate = (deliver: () => void): void => {
      if (link.late > 0 && random.float() < link.late)
        clock.setTimer(random.float() * REORDER_DELAY_MS_MAX, deliver)
      else deliver()
    }
    const again = link.duplicate > 0 && random.float() < link.duplicate ? bytes.slice() : undefined
    maybeLate(() => this.#deliver(channel, bytes, () => this.#releaseCredit(channel, bytes.length)))
    if (again !== undefined) maybeLate(() => this.#deliver(channel, again))
  }

  #deliver(channel: NetworkChannel, bytes: Uint8Array, taken?: () => void): void {
    const { other } = this.#socket
    other.holder.process.deliver(() => {
      if (other.state !== 'open') return
      taken?.()
      other.host.traffic.received(channel, bytes.length)
      other.holder.received(other, channel, bytes)
    })
  }

  #onConsumed(channel: NetworkChannel, bytes: number): void {
    const { holder, other, host } = this.#socket
    const credit = this.#credits[channel]
    credit.consumedBytes += bytes
    if (credit.consumedBytes < holder.creditBytes[channel] / 2) return
    const announced = credit.consumedBytes
    credit.consumedBytes = 0
    const isOver = (): boolean => this.#socket.state === 'closed' || other.state === 'closed'
    host.switch.packet('credit', other.host, host, isOver, () => this.#releaseCredit(channel, announced))
  }

  #releaseCredit(channel: NetworkChannel, bytes: number): void {
    const { holder } = this.#socket
    const credit = this.#credits[channel]
    credit.inFlightBytes -= bytes
    if (!credit.isSenderBlocked || credit.inFlightBytes > holder.creditBytes[channel] / 2) return
    credit.isSenderBlocked = false
    holder.process.deliver(() => {
      if (this.#socket.state === 'open') holder.onDrained(this.#socket, channel)
    })
  }
}
