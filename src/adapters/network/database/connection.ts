/**
 * The state of one peer connection that runs through the database. Frames are queued for the next message and
 * consume their channel's credit until the peer acknowledges them. Messages have sequence numbers, because retries can
 * duplicate them and a server crash can lose them.
 */

import { CREDIT_BYTES } from '../options.ts'
import { CHANNELS, type Channel, type ChannelFrame, FRAME_HEAD_BYTES } from './messages.ts'

const CREDIT_BYTES_BY_CHANNEL: Readonly<Record<Channel, number>> = { ...CREDIT_BYTES, topics: 1_048_576 }
/** Maximum total size of the frames that are batched into one message. */
const MESSAGE_BYTES = 512 * 1024

interface PeerMailbox {
  /** The peer's node ID. */
  readonly peer: string
  /** The name of the peer's mailbox in the database. */
  readonly box: string
  readonly address: string
}

export class DatabaseConnection implements PeerMailbox {
  readonly peer: string
  readonly box: string
  readonly address: string
  readonly number: number
  /** When the connection was created, in monotonic milliseconds. */
  readonly since = performance.now()
  #queue: ChannelFrame[] = []
  #lastSentSequence = 0
  #lastReceivedSequence = 0
  readonly #sentBytes = CHANNELS.map(() => 0)
  readonly #ackedBytes = CHANNELS.map(() => 0)
  readonly #receivedBytes = CHANNELS.map(() => 0)
  readonly #bytesAckedToPeer = CHANNELS.map(() => 0)
  readonly #isChannelBlocked = CHANNELS.map(() => false)

  constructor({ peer, box, address }: PeerMailbox, number: number) {
    this.peer = peer
    this.box = box
    this.address = address
    this.number = number
  }

  /** Queues a frame. Returns false if the channel is out of credit, unless `ignoreCredit` is set. */
  send(channel: Channel, frame: Uint8Array, ignoreCredit = false): boolean {
    const at = CHANNELS.indexOf(channel)
    const unackedBytes = (this.#sentBytes[at] as number) - (this.#ackedBytes[at] as number)
    if (!ignoreCredit && unackedBytes > 0 && unackedBytes + frame.length > CREDIT_BYTES_BY_CHANNEL[channel]) {
      this.#isChannelBlocked[at] = true
      return false
    }
    this.#sentBytes[at] = (this.#sentBytes[at] as number) + frame.length
    this.#queue.push({ channel: at, frame })
    return true
  }

  /** Whether frames are queued or an acknowledgment is due. */
  get hasMessage(): boolean {
    return (
      this.#queue.length > 0 ||
      this.#receivedBytes.some(
        (bytes, at) =>
          bytes - (this.#bytesAckedToPeer[at] as number) >=
          CREDIT_BYTES_BY_CHANNEL[CHANNELS[at] as Channel] / 4,
      )
    )
  }

  /** Dequeues the contents of the next message. Call this while `hasMessage` is true. */
  next(): { readonly number: number; readonly taken: readonly number[]; readonly frames: ChannelFrame[] } {
    let bytes = 0
    let count = 0
    for (const { frame } of this.#queue) {
      bytes += FRAME_HEAD_BYTES + frame.length
      if (count > 0 && bytes > MESSAGE_BYTES) break
      count++
    }
    const frames = this.#queue.splice(0, count)
    for (const at of CHANNELS.keys()) this.#bytesAckedToPeer[at] = this.#receivedBytes[at] as number
    return { number: ++this.#lastSentSequence, taken: [...this.#receivedBytes], frames }
  }

  /** Checks an incoming sequence number. Returns `again` for a duplicate, and `gap` if an earlier message was lost. */
  acceptSequence(number: number): 'next' | 'again' | 'gap' {
    if (number <= this.#lastReceivedSequence) return 'again'
    if (number > this.#lastReceivedSequence + 1) return 'gap'
    this.#lastReceivedSequence = number
    return 'next'
  }

  countReceived({ channel, frame }: ChannelFrame): void {
    this.#receivedBytes[channel] = (this.#receivedBytes[channel] as number) + frame.length
  }

  /** Records the byte counts that the peer has acknowledged. Returns the blocked channels that can send again. */
  acknowledge(taken: readonly number[]): Channel[] {
    return CHANNELS.filter((channel, at) => {
      this.#ackedBytes[at] = Math.min(this.#sentBytes[at] as number, taken[at] as number)
      const unackedBytes = (this.#sentBytes[at] as number) - (this.#ackedBytes[at] as number)
      if (!this.#isChannelBlocked[at] || unackedBytes > CREDIT_BYTES_BY_CHANNEL[channel] / 2) return false
      this.#isChannelBlocked[at] = false
      return true
    })
  }
}
