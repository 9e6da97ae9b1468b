/**
 * The state of one peer connection that is relayed through the database. Frames are queued for the next message and
 * consume their channel's credit until the peer acknowledges them. Messages have sequence numbers, because retries can
 * duplicate them and a server crash can lose them.
 */

import { CREDIT_BYTES } from '../options.ts'
import { CHANNELS, type Channel, type ChannelFrame, FRAME_HEAD_BYTES } from './messages.ts'

const CREDIT: Readonly<Record<Channel, number>> = { ...CREDIT_BYTES, topics: 1_048_576 }
/** Maximum total size of the frames that are batched into one message. */
const MESSAGE_BYTES = 512 * 1024

interface PeerBox {
  /** The peer's node ID. */
  readonly peer: string
  readonly box: string
  readonly address: string
}

export class DatabaseConnection implements PeerBox {
  readonly peer: string
  readonly box: string
  readonly address: string
  readonly number: number
  /** When the connection was created, in monotonic milliseconds. */
  readonly since = performance.now()
  #out: ChannelFrame[] = []
  #sentNumber = 0
  #takenNumber = 0
  readonly #sent = CHANNELS.map(() => 0)
  readonly #confirmed = CHANNELS.map(() => 0)
  readonly #taken = CHANNELS.map(() => 0)
  readonly #reported = CHANNELS.map(() => 0)
  readonly #refused = CHANNELS.map(() => false)

  constructor({ peer, box, address }: PeerBox, number: number) {
    this.peer = peer
    this.box = box
    this.address = address
    this.number = number
  }

  /** Queues a frame. Returns false if the channel is out of credit, unless `ignoreCredit` is set. */
  send(channel: Channel, frame: Uint8Array, isSure = false): boolean {
    const at = CHANNELS.indexOf(channel)
    const open = (this.#sent[at] as number) - (this.#confirmed[at] as number)
    if (!isSure && open > 0 && open + frame.length > CREDIT[channel]) {
      this.#refused[at] = true
      return false
    }
    this.#sent[at] = (this.#sent[at] as number) + frame.length
    this.#out.push({ channel: at, frame })
    return true
  }

  /** Whether frames are queued or an acknowledgment is due. */
  get hasMessage(): boolean {
    return (
      this.#out.length > 0 ||
      this.#taken.some(
        (bytes, at) => bytes - (this.#reported[at] as number) >= CREDIT[CHANNELS[at] as Channel] / 4,
      )
    )
  }

  /** Dequeues the contents of the next message. Call this while `hasMessage` is true. */
  next(): { readonly number: number; readonly taken: readonly number[]; readonly frames: ChannelFrame[] } {
    let bytes = 0
    let count = 0
    for (const { frame } of this.#out) {
      bytes += FRAME_HEAD_BYTES + frame.length
      if (count > 0 && bytes > MESSAGE_BYTES) break
      count++
    }
    const frames = this.#out.splice(0, count)
    for (const at of CHANNELS.keys()) this.#reported[at] = this.#taken[at] as number
    return { number: ++this.#sentNumber, taken: [...this.#taken], frames }
  }

  /** Checks an incoming sequence number. Returns `again` for a duplicate, and `gap` if an earlier message was lost. */
  takes(number: number): 'next' | 'again' | 'gap' {
    if (number <= this.#takenNumber) return 'again'
    if (number > this.#takenNumber + 1) return 'gap'
    this.#takenNumber = number
    return 'next'
  }

  took({ channel, frame }: ChannelFrame): void {
    this.#taken[channel] = (this.#taken[channel] as number) + frame.length
  }

  /** Records the byte counts that the peer has acknowledged. Returns the blocked channels that can send again. */
  confirmed(taken: readonly number[]): Channel[] {
    return CHANNELS.filter((channel, at) => {
      this.#confirmed[at] = Math.min(this.#sent[at] as number, taken[at] as number)
      const open = (this.#sent[at] as number) - (this.#confirmed[at] as number)
      if (!this.#refused[at] || open > CREDIT[channel] / 2) return false
      this.#refused[at] = false
      return true
    })
  }
}
