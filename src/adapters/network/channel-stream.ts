/**
 * Sends and receives the frames of one channel over one stream. Frames queue here instead of in the shared connection,
 * where they would delay other channels. The queued frames share one write.
 *
 * Flow control is credit-based. Each side grants one window of bytes and replenishes it when half is consumed. A peer
 * that stops reading therefore ties up at most one window of memory.
 */

import { CorruptBytes } from '../../lib/bytes.ts'
import { Deque } from '../../lib/collections/deque.ts'
import { creditFrame, emptyFrame, FRAME_HEADER_BYTES, FrameDecoder, writeFrameHeader } from './frames.ts'
import type { ByteStream } from './libp2p.ts'

interface ChannelHost {
  /** The peer has granted its first credit. Called once. */
  onReady(): void
  frame(frame: Uint8Array): void
  drained(): void
  /** Called whenever bytes arrive. */
  onActivity(): void
  /** The peer has answered a ping. */
  onPong(): void
  /** The stream closed, or is corrupt. Called once. */
  ended(why: 'lost' | 'corrupt'): void
}

export interface ChannelLimits {
  readonly frameBytesMax: number
  /** Bytes that the peer may send before they are consumed. At least twice the longest frame, as credit is granted in halves. */
  readonly creditBytes: number
}

/** The largest write that fits into one Noise message together with the yamux header. */
const WRITE_BYTES_MAX = 65_507
/** The largest credit that is accepted from a peer. */
const CREDIT_BYTES_MAX = 64 * 1024 * 1024

export class ChannelStream {
  readonly #stream: ByteStream
  readonly #limits: ChannelLimits
  readonly #host: ChannelHost
  readonly #queuedFrames = new Deque<Uint8Array>()
  #isStopped = false
  #isReady = false
  /** Bytes that the peer still lets this side send. */
  #sendCreditBytes = 0
  /** Whether a send failed for lack of credit, so that `drained` must be called when credit arrives. */
  #needsDrain = false
  /** Bytes that the peer may still send. */
  #peerCreditBytes = 0
  #bytesConsumedSinceGrant = 0
  /** Total size of the frames that `send` has accepted. */
  sentBytes = 0

  constructor(stream: ByteStream, limits: ChannelLimits, host: ChannelHost) {
    this.#stream = stream
    this.#limits = limits
    this.#host = host
  }

  /** Starts receiving and grants the initial credit. */
  start(): void {
    const decoder = new FrameDecoder(this.#limits.frameBytesMax, {
      data: frame => this.#onFrame(frame),
      credit: bytes => this.#onCredit(bytes),
      // Skip the pong if the stream is full, so that a peer that never reads cannot make pongs accumulate.
      ping: () => {
        if (!this.#stream.isFull) this.#stream.send(emptyFrame('pong'))
      },
      pong: () => this.#host.onPong(),
    })
    this.#stream.listen({
      data: bytes => {
        if (this.#isStopped) return
        this.#host.onActivity()
        try {
          decoder.push(bytes)
        } catch (error) {
          if (!(error instanceof CorruptBytes)) throw error
          this.#end('corrupt')
        }
      },
      drain: () => this.flush(),
      closed: () => this.#end('lost'),
    })
    this.#grantCredit(this.#limits.creditBytes)
  }

  /** Queues a frame for the next `flush`. Returns false if credit is insufficient, in which case `drained` is called later. */
  send(frame: Uint8Array): boolean {
    if (this.#isStopped) return false
    if (frame.length > this.#sendCreditBytes) {
      this.#needsDrain = true
      return false
    }
    this.#sendCreditBytes -= frame.length
    this.sentBytes += frame.length
    this.#queuedFrames.push(frame)
    return true
  }

  /** Writes waiting frames until the stream is full. */
  flush(): void {
    while (!this.#isStopped && this.#queuedFrames.length > 0 && !this.#stream.isFull)
      this.#stream.send(this.#nextWrite())
  }

  ping(): void {
    if (!this.#isStopped) this.#stream.send(emptyFrame('ping'))
  }

  /** Stops all events and discards queued frames. */
  stop(): void {
    this.#isStopped = true
    this.#queuedFrames.clear()
  }

  /** Encodes as many queued frames as fit into one write, but at least one. */
  #nextWrite(): Uint8Array {
    const frames: Uint8Array[] = []
    let bytes = 0
    for (let next = this.#queuedFrames.peek(); next !== undefined; next = this.#queuedFrames.peek()) {
      const more = FRAME_HEADER_BYTES + next.length
      if (frames.length > 0 && bytes + more > WRITE_BYTES_MAX) break
      frames.push(next)
      bytes += more
      this.#queuedFrames.shift()
    }
    const write = Buffer.allocUnsafeSlow(bytes)
    let at = 0
    for (const frame of frames) {
      writeFrameHeader(write, at, 'data', frame.length)
      write.set(frame, at + FRAME_HEADER_BYTES)
      at += FRAME_HEADER_BYTES + frame.length
    }
    return write
  }

  #onFrame(frame: Uint8Array): void {
    if (this.#isStopped) return
    this.#peerCreditBytes -= frame.length
    if (this.#peerCreditBytes < 0)
      throw new CorruptBytes(`the peer exceeded its flow control credit by ${-this.#peerCreditBytes} bytes`)
    this.#host.frame(frame)
    this.#bytesConsumedSinceGrant += frame.length
    if (this.#bytesConsumedSinceGrant < this.#limits.creditBytes / 2 || this.#isStopped) return
    this.#grantCredit(this.#bytesConsumedSinceGrant)
    this.#bytesConsumedSinceGrant = 0
  }

  #grantCredit(bytes: number): void {
    this.#peerCreditBytes += bytes
    this.#stream.send(creditFrame(bytes))
  }

  #onCredit(bytes: number): void {
    if (this.#isStopped) return
    this.#sendCreditBytes += bytes
    if (this.#sendCreditBytes > CREDIT_BYTES_MAX)
      throw new CorruptBytes(
        `the peer granted ${this.#sendCreditBytes} bytes of flow control credit (the limit is ${CREDIT_BYTES_MAX})`,
      )
    if (!this.#isReady) {
      this.#isReady = true
      this.#host.onReady()
    } else if (this.#needsDrain) {
      this.#needsDrain = false
      this.#host.drained()
    }
  }

  #end(why: 'lost' | 'corrupt'): void {
    if (this.#isStopped) return
    this.stop()
    this.#host.ended(why)
  }
}
