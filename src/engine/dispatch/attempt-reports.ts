/**
 * What a worker has said of an attempt, kept to be said again to an engine that goes on with it: by a node for the next engine in a slot
 * (left-runs.ts), and by a client for whichever engine asks (engine/mesh/client/proxied-runs.ts).
 *
 * Steps are kept until they are answered, and may be heard twice: their entries merge. Lines are counted, as they don't.
 */

import type { ByteWriter } from '../../lib/bytes.ts'
import { Deque } from '../../lib/deque.ts'
import { MESSAGE } from '../../model/wire/frame.ts'
import { asksForPieces, decodeNews, isCleanUpIn, numberOf, saidLater } from '../../model/wire/steps.ts'
import {
  attemptName,
  type OutcomeMessage,
  type RunMessage,
  writeStarted,
} from '../../model/wire/worker-protocol.ts'
import { LINES_CHARS_MAX } from '../store/history/attempt-notes.ts'

interface Said {
  readonly bytes: Uint8Array
  /** Monotonic ms. */
  readonly at: number
}

export class AttemptReports {
  /** When its handler was entered, if its owner wants to know; 0: it was not. */
  startedAt = 0
  progress: string | undefined
  #steps: Said[] = []
  /** The newest, as many as an owner keeps. */
  #lines: Deque<string> | undefined
  #chars = 0
  #dropped = 0
  /** The line from which the engine that has the attempt counts. */
  #firstLine = 0

  /** About so much is kept, bytes. */
  get bytes(): number {
    return this.#steps.reduce((sum, { bytes }) => sum + bytes.length, this.#chars)
  }

  log(json: string): void {
    this.#lines ??= new Deque()
    this.#lines.push(json)
    this.#chars += json.length
    for (; this.#chars > 2 * LINES_CHARS_MAX; this.#dropped++) this.#chars -= this.#lines.shift()?.length ?? 0
  }

  /** `now`: monotonic ms. */
  said(bytes: Uint8Array, now: number): void {
    this.#steps.push({ bytes, at: now })
  }

  /** The owner has spoken about the steps. */
  heard(news: Uint8Array): void {
    if (this.#steps.length === 0) return
    const { committed, fetched } = decodeNews(news)
    const asked = fetched === undefined ? -1 : this.#steps.findIndex(({ bytes }) => asksForPieces(bytes))
    if (asked >= 0) this.#steps.splice(asked, 1)
    const last = this.#steps.findLastIndex(({ bytes }) => numberOf(bytes) > 0 && numberOf(bytes) <= committed)
    this.#steps = this.#steps.filter(({ bytes }, at) => at > last || asksForPieces(bytes))
  }

  /** Appends all of it as messages, for an engine that has heard so many of the lines. */
  replay(out: ByteWriter, handle: number, now: number, linesHeard = 0): void {
    const head = (type: number): ByteWriter => {
      out.u8(type)
      out.varuint(handle)
      return out
    }
    if (this.startedAt > 0) writeStarted(out, handle, this.startedAt)
    if (this.progress !== undefined) head(MESSAGE.progress).utf8(this.progress)
    this.#firstLine = Math.max(linesHeard === 0 ? 0 : this.#firstLine, this.#dropped - linesHeard)
    const unheard = [...(this.#lines ?? [])].slice(this.#firstLine + linesHeard - this.#dropped)
    for (const json of unheard) head(MESSAGE.log).utf8(json)
    for (const { bytes, at } of this.#steps) head(MESSAGE.steps).lenBytes(saidLater(bytes, now - at))
  }
}

/** An outcome that outlasts its frame. */
export function keptOutcome(outcome: OutcomeMessage): OutcomeMessage {
  const { body, followUps } = outcome
  if (body.length + followUps.length === 0) return outcome
  return { ...outcome, body: new Uint8Array(body), followUps: followUps.map(each => new Uint8Array(each)) }
}

export function nameOfAttempt(message: RunMessage): string {
  return attemptName(message, message.steps !== undefined && isCleanUpIn(message.steps))
}
