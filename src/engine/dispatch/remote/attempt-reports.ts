/**
 * Buffers what a worker has reported about an attempt, so that the reports can be replayed to an engine that takes the
 * attempt over. See kept-attempts.ts.
 *
 * Step messages stay buffered until they are acknowledged. Delivering one twice is safe, because step entries merge.
 * Log lines do not merge, so they are counted to avoid duplicates.
 */

import type { ByteWriter } from '../../../lib/bytes.ts'
import { Deque } from '../../../lib/collections/deque.ts'
import { MESSAGE } from '../../../model/wire/frame.ts'
import {
  advanceSenderClock,
  decodeStepUpdate,
  messageNumberOf,
  requestsChunks,
} from '../../../model/wire/steps.ts'
import { type OutcomeMessage, writeStarted } from '../../../model/wire/worker-protocol.ts'
import { LOG_CHARS_MAX } from '../../store/history/attempt-notes.ts'

interface BufferedStepMessage {
  readonly bytes: Uint8Array
  /** When the message was buffered, in monotonic ms. */
  readonly at: number
}

export class AttemptReports {
  /**
   * When the handler was invoked, or 0 if no start has been reported. Workers report starts only at the owner's
   * request.
   */
  startedAt = 0
  progress: string | undefined
  #steps: BufferedStepMessage[] = []
  /** The most recent log lines. The buffer holds at least as many as an owner retains. */
  #lines: Deque<string> | undefined
  #bufferedLogChars = 0
  #droppedLineCount = 0
  /**
   * The index of the first log line that the attempt's current engine received. That engine's count of received lines
   * is relative to this index.
   */
  #firstLine = 0

  /** The approximate size of the buffered reports. */
  get bytes(): number {
    return this.#steps.reduce((sum, { bytes }) => sum + bytes.length, this.#bufferedLogChars)
  }

  get hasUnacknowledgedSteps(): boolean {
    return this.#steps.length > 0
  }

  log(json: string): void {
    this.#lines ??= new Deque()
    this.#lines.push(json)
    this.#bufferedLogChars += json.length
    for (; this.#bufferedLogChars > 2 * LOG_CHARS_MAX; this.#droppedLineCount++)
      this.#bufferedLogChars -= this.#lines.shift()?.length ?? 0
  }

  /** Buffers a step message from the handler. `now` is in monotonic ms. */
  addStepMessage(bytes: Uint8Array, now: number): void {
    this.#steps.push({ bytes, at: now })
  }

  /** Drops the buffered step messages that this update from the owner acknowledges. */
  acknowledgeSteps(update: Uint8Array): void {
    if (this.#steps.length === 0) return
    const { committed, fetched } = decodeStepUpdate(update)
    const fetchIndex =
      fetched === undefined ? -1 : this.#steps.findIndex(({ bytes }) => requestsChunks(bytes))
    if (fetchIndex >= 0) this.#steps.splice(fetchIndex, 1)
    const last = this.#steps.findLastIndex(
      ({ bytes }) => messageNumberOf(bytes) > 0 && messageNumberOf(bytes) <= committed,
    )
    this.#steps = this.#steps.filter(({ bytes }, at) => at > last || requestsChunks(bytes))
  }

  /**
   * Writes the buffered reports as protocol messages, skipping the `linesReceived` log lines that the engine already
   * has.
   */
  replay(out: ByteWriter, handle: number, now: number, linesReceived = 0): void {
    const head = (type: number): ByteWriter => {
      out.u8(type)
      out.varuint(handle)
      return out
    }
    if (this.startedAt > 0) writeStarted(out, handle, this.startedAt)
    if (this.progress !== undefined) head(MESSAGE.progress).utf8(this.progress)
    this.#firstLine = Math.max(
      linesReceived === 0 ? 0 : this.#firstLine,
      this.#droppedLineCount - linesReceived,
    )
    const missingLines = [...(this.#lines ?? [])].slice(
      this.#firstLine + linesReceived - this.#droppedLineCount,
    )
    for (const json of missingLines) head(MESSAGE.log).utf8(json)
    for (const { bytes, at } of this.#steps) head(MESSAGE.steps).lenBytes(advanceSenderClock(bytes, now - at))
  }
}

/** Copies an outcome's bytes, so that the outcome stays valid after its frame is released. */
export function cloneOutcome(outcome: OutcomeMessage): OutcomeMessage {
  const { body, followUps } = outcome
  if (body.length + followUps.length === 0) return outcome
  return { ...outcome, body: new Uint8Array(body), followUps: followUps.map(each => new Uint8Array(each)) }
}
