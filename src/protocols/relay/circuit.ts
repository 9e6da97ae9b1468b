/**
 * One end of a circuit, which is a connection that passes through a relay. This class fragments frames and applies
 * end-to-end flow control, so a slow receiver blocks the sender instead of filling the relay's memory.
 */

import { CorruptBytes } from '../../lib/bytes.ts'
import type { Timer } from '../../ports/clock.ts'
import { DATA_HEADER_BYTES, type Lane, type MessageOfType, type RelayMessage } from './messages.ts'

/**
 * The unacknowledged bytes per lane. Credit returns in halves, so the window must hold two of the longest frames. All
 * lanes share one queue, so a larger window would let bulk data delay calls for longer.
 */
export const WINDOW_BYTES = 512 * 1024

interface CircuitParts {
  readonly id: string
  readonly peer: string
  /** The relay. */
  readonly via: string
  /** The longest message that the connection to the relay carries. */
  readonly messageBytesMax: number
  readonly transmit: (message: RelayMessage) => void
}

export class Circuit {
  readonly id: string
  readonly peer: string
  readonly via: string
  /** A circuit is `moving` once this end has sent its last message, and until the peer's last message arrives. */
  state: 'opening' | 'open' | 'moving' | 'closed' = 'opening'
  /** Whether the network's user has received `connected`. */
  isAnnounced = false
  /** Whether a direct connection to the peer exists, which is to continue this circuit. */
  hasSuccessor = false
  /** Limits the time for opening the circuit, and for moving it. */
  deadline: Timer | undefined
  /** Whether the peer's last message has arrived. */
  hasPeerMoved = false
  /** Frames from the direct connection, which must wait for the circuit's last frames. */
  readonly heldFrames: { readonly lane: Exclude<Lane, 'topics'>; readonly frame: Uint8Array }[] = []
  heldBytes = 0
  /** The lanes on which a frame was not accepted, and whose sender waits for `drained`. */
  readonly blockedLanes = new Set<Lane>()
  readonly #parts: CircuitParts
  readonly #unacknowledgedBytes = zeroPerLane()
  readonly #consumedBytes = zeroPerLane()
  #fragments: Uint8Array[] = []
  #fragmentBytes = 0

  constructor(parts: CircuitParts) {
    this.#parts = parts
    this.id = parts.id
    this.peer = parts.peer
    this.via = parts.via
  }

  /** Returns false if the lane has no credit or the circuit is not open. */
  send(lane: Lane, frame: Uint8Array): boolean {
    if (this.state !== 'open' || this.#unacknowledgedBytes[lane] + frame.length > WINDOW_BYTES) {
      this.blockedLanes.add(lane)
      return false
    }
    this.sendWithoutCredit(lane, frame)
    return true
  }

  /** Sends a frame even if the lane has no credit. The caller must limit such frames itself. */
  sendWithoutCredit(lane: Lane, frame: Uint8Array): void {
    if (this.state !== 'open') return
    const { id, messageBytesMax, transmit } = this.#parts
    const fragmentBytesMax = messageBytesMax - DATA_HEADER_BYTES
    this.#unacknowledgedBytes[lane] += frame.length
    for (let from = 0; from < frame.length; from += fragmentBytesMax) {
      const to = from + fragmentBytesMax
      transmit({ type: 'data', id, lane, isLast: to >= frame.length, bytes: frame.subarray(from, to) })
    }
  }

  /** Returns the frame once its last fragment has arrived. Throws CorruptBytes if it exceeds `frameBytesMax`. */
  receive({ lane, isLast, bytes }: MessageOfType<'data'>, frameBytesMax: number): Uint8Array | undefined {
    this.#fragmentBytes += bytes.length
    if (bytes.length === 0 || this.#fragmentBytes > frameBytesMax)
      throw new CorruptBytes(
        `a relayed frame on the ${lane} channel is empty or exceeds the limit of ${frameBytesMax} bytes`,
      )
    this.#fragments.push(bytes)
    if (!isLast) return undefined
    const frame = this.#fragments.length === 1 ? bytes : Buffer.concat(this.#fragments)
    this.#fragments = []
    this.#fragmentBytes = 0
    this.#consumedBytes[lane] += frame.length
    const byteCount = this.#consumedBytes[lane]
    if (byteCount >= WINDOW_BYTES / 2 && this.state === 'open') {
      this.#consumedBytes[lane] = 0
      this.#parts.transmit({ type: 'credit', id: this.id, lane, byteCount })
    }
    return frame
  }

  /** Returns true if the credit unblocks the lane's sender. */
  addCredit({ lane, byteCount }: MessageOfType<'credit'>): boolean {
    this.#unacknowledgedBytes[lane] = Math.max(0, this.#unacknowledgedBytes[lane] - byteCount)
    return this.state === 'open' && this.blockedLanes.delete(lane)
  }
}

function zeroPerLane(): Record<Lane, number> {
  return { liveness: 0, replication: 0, bulk: 0, calls: 0, topics: 0 }
}
