/**
 * Limits the memory of records that are read concurrently. The size of a record is unknown until it has been read, so
 * the quota starts with the largest payload, and then assumes that the next records resemble the latest ones.
 * That assumption can fail at any read, so a replica's records must also fit a larger limit if all have the largest payload.
 */

import { Deque } from '../../../lib/collections/deque.ts'
import { PAYLOAD_BYTES_MAX } from '../../../model/task/json-value.ts'

/** Resolves with the memory of the records that it has read, once it no longer needs them. */
type Read = () => Promise<number>

/** The limit for the worst case, as a multiple of the quota. It amounts to half of the memory budget. */
const WORST_CASE_QUOTAS = 6

export class ReadQuota {
  readonly #bytesMax: number
  readonly #bytesPerRecordMin: number
  readonly #waiting = new Deque<{ readonly count: number; readonly start: () => void }>()
  #bytesPerRecord = PAYLOAD_BYTES_MAX
  #recordsInFlight = 0

  constructor(bytesMax: number, worstCaseQuotas = WORST_CASE_QUOTAS) {
    this.#bytesPerRecordMin = PAYLOAD_BYTES_MAX / worstCaseQuotas
    this.#bytesMax = bytesMax
  }

  get recordsMax(): number {
    return this.#bytesMax / Math.max(this.#bytesPerRecord, this.#bytesPerRecordMin)
  }

  /** Starts a read of `count` records as soon as they fit. Reads start in order, and an oversized read runs alone. */
  run(count: number, read: Read): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ count, start: () => void this.#execute(count, read).then(resolve, reject) })
      this.#startWaiting()
    })
  }

  #startWaiting(): void {
    for (let next = this.#waiting.peek(); next !== undefined; next = this.#waiting.peek()) {
      if (this.#recordsInFlight > 0 && this.#recordsInFlight + next.count > this.recordsMax) return
      this.#waiting.shift()
      next.start()
    }
  }

  async #execute(count: number, read: Read): Promise<void> {
    this.#recordsInFlight += count
    try {
      const bytes = await read()
      this.#bytesPerRecord = Math.max(bytes / count, this.#bytesPerRecord / 2)
    } finally {
      this.#recordsInFlight -= count
      this.#startWaiting()
    }
  }
}
