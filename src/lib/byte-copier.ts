/**
 * Copies many short byte ranges from one source. `set()` needs a view of each range, and creating that view costs more
 * than copying a typical task four bytes at a time.
 */

const WORD_BYTES = 4
/** Above this length, a view and `set()` are faster than the loop. */
const LOOP_BYTES_MAX = 256

export class ByteCopier {
  /** The source of the previous copy. The tasks of a list usually share one source. */
  #source: Uint8Array | undefined
  /** Created by the second consecutive copy from `#source`, so a source that is used once does not pay for it. */
  #sourceView: DataView | undefined

  /**
   * Copies bytes [start, end) of `source` to position `at` of `target`. `targetView` must cover the same bytes as
   * `target`. The caller must ensure that both ranges are in bounds and do not overlap.
   */
  copy(
    source: Uint8Array,
    start: number,
    end: number,
    target: Uint8Array,
    targetView: DataView,
    at: number,
  ): void {
    const length = end - start
    const isRepeated = source === this.#source
    if (!isRepeated) {
      this.#source = source
      this.#sourceView = undefined
    }
    if (!isRepeated || length < WORD_BYTES || length > LOOP_BYTES_MAX)
      return target.set(length === source.length ? source : source.subarray(start, end), at)
    this.#sourceView ??= new DataView(source.buffer, source.byteOffset, source.length)
    const view = this.#sourceView
    // The last word may overlap the one before it.
    const last = length - WORD_BYTES
    for (let i = 0; i < last; i += WORD_BYTES)
      targetView.setInt32(at + i, view.getInt32(start + i, true), true)
    targetView.setInt32(at + last, view.getInt32(start + last, true), true)
  }

  /** Lets the garbage collector free the previous source. */
  release(): void {
    this.#source = undefined
    this.#sourceView = undefined
  }
}
