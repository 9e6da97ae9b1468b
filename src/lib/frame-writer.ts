/**
 * Builds the frames of a channel, and copies large message bodies only once.
 *
 * Ownership: a borrowed body belongs to its lender, who must not change it before `takeFrame()` returns. The frame has
 * its own buffer, which belongs to the receiver and is never reused.
 */

import { ByteWriter } from './bytes.ts'

/** A smaller body is copied immediately, which is cheaper than tracking it. */
const BORROWED_BYTES_MIN = 4096

export class FrameWriter extends ByteWriter {
  /** Each body follows the first `at` bytes that were written. */
  readonly #borrowed: Array<{ readonly at: number; readonly bytes: Uint8Array }> = []

  override borrow(bytes: Uint8Array): void {
    if (bytes.length < BORROWED_BYTES_MIN) this.bytes(bytes)
    else this.#borrowed.push({ at: this.position, bytes })
  }

  /** Returns the frame and empties the writer. Returns undefined if there is nothing to send. */
  takeFrame(): Uint8Array | undefined {
    if (this.position === 0 && this.#borrowed.length === 0) return undefined
    const frame = this.#borrowed.length === 0 ? this.take() : this.#joinBorrowed()
    this.reset()
    return frame
  }

  #joinBorrowed(): Uint8Array {
    const written = this.view()
    const length = this.#borrowed.reduce((sum, { bytes }) => sum + bytes.length, written.length)
    // Skip the zero fill, because every byte is overwritten.
    const frame = new Uint8Array(Buffer.allocUnsafeSlow(length).buffer)
    let from = 0
    let to = 0
    for (const { at, bytes } of this.#borrowed.splice(0)) {
      frame.set(written.subarray(from, at), to)
      to += at - from
      frame.set(bytes, to)
      to += bytes.length
      from = at
    }
    frame.set(written.subarray(from), to)
    return frame
  }
}
