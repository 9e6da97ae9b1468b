/**
 * Event streams: the clients of `GET /v1/events`, each an open response with server-sent events. They run in the user's thread, beside the
 * handlers of tasks. So they are served in short slices, between which other work of the thread has its turn, and a client that does not read
 * is passed over until it does: what it misses meanwhile is a gap.
 */

import type { Writable } from 'node:stream'
import { CarillonError } from '../errors.ts'
import type { EventFilter } from '../model/wire/events.ts'

/** The events of the node, for one client. */
export interface EventSource {
  read(
    filter: EventFilter,
    arrived: () => void,
  ): {
    /** What has come since the last call, up to about so many characters. */
    take(lengthMax: number): ReadonlyArray<{ readonly json: string }>
    close(): void
  }
}

/** Clients at once. More: each event takes longer to reach the last of them, and more of the thread. */
export const STREAMS_MAX = 1000
/** Between two rounds, ms, and for each client. Less: sooner there, and more writes. */
const ROUND_MS = 50
const ROUND_MS_EACH = 0.4
/** So long clients are served before the thread's other events get their turn, ms. */
const SLICE_MS = 1
/** Characters of one write; one that is this far behind gets the rest when it has read that. */
const WRITE_MAX = 32 * 1024
/** A comment is sent where nothing else was for so long, ms: proxies close silent connections, and dead clients are found. */
const QUIET_MS = 15_000

export const STREAM_HEADERS = {
  'content-type': 'text/event-stream',
  // Nginx would hold the events back until it has some kilobytes, and so would whatever compresses them.
  'cache-control': 'no-store, no-transform',
  'x-accel-buffering': 'no',
} as const

type Taken = ReturnType<ReturnType<EventSource['read']>['take']>

interface Stream {
  readonly response: Writable
  readonly reader: ReturnType<EventSource['read']>
  sentAt: number
}

export class EventStreams {
  readonly #source: EventSource
  readonly #streams = new Set<Stream>()
  /** With news, in the order in which they are served. */
  readonly #waiting = new Set<Stream>()
  #round: NodeJS.Timeout | NodeJS.Immediate | undefined
  #roundAt = Number.NEGATIVE_INFINITY
  #quiet: NodeJS.Timeout | undefined
  /** What was written last: most clients get the same, one after the other. */
  #latest: { readonly events: Taken; readonly bytes: Buffer } | undefined

  constructor(source: EventSource) {
    this.#source = source
  }

  get size(): number {
    return this.#streams.size
  }

  /** Answers with the events from now on, until the client leaves. `begin` sends STREAM_HEADERS. Throws TOO_MANY. */
  open(response: Writable, filter: EventFilter, begin?: () => void): void {
    if (this.#streams.size >= STREAMS_MAX)
      throw new CarillonError(
        'TOO_MANY',
        `This node already serves ${STREAMS_MAX} event streams, the maximum. Connect to another node.`,
      )
    const reader = this.#source.read(filter, () => this.#wake(stream))
    const stream: Stream = { response, reader, sentAt: performance.now() }
    this.#streams.add(stream)
    response.on('drain', () => this.#wake(stream))
    response.on('close', () => {
      this.#streams.delete(stream)
      this.#waiting.delete(stream)
      reader.close()
      if (this.#streams.size === 0) clearInterval(this.#quiet)
    })
    begin?.()
    response.write(': watching\n\n')
    if (this.#streams.size > 1) return
    this.#quiet = setInterval(() => this.#break(), QUIET_MS / 3)
    this.#quiet.unref()
  }

  /** Ends all of them. */
  close(): void {
    clearInterval(this.#quiet)
    this.#latest = undefined
    for (const { response } of [...this.#streams]) response.end()
  }

  #wake(stream: Stream): void {
    this.#waiting.add(stream)
    if (this.#round !== undefined) return
    const roundMs = ROUND_MS + this.#streams.size * ROUND_MS_EACH
    const leftMs = this.#roundAt + roundMs - performance.now()
    this.#round =
      leftMs <= 0 ? setImmediate(() => this.#serve(true)) : setTimeout(() => this.#serve(true), leftMs)
  }

  /** Serves those that wait, as many as the slice has time for. */
  #serve(isFirst: boolean): void {
    const from = performance.now()
    if (isFirst) this.#roundAt = from
    this.#round = undefined
    for (const stream of this.#waiting) {
      this.#waiting.delete(stream)
      this.#write(stream)
      if (this.#waiting.size > 0 && performance.now() - from >= SLICE_MS) {
        this.#round = setImmediate(() => this.#serve(false))
        return
      }
    }
  }

  #write(stream: Stream): void {
    const { response, reader } = stream
    if (response.writableNeedDrain || response.writableEnded) return
    const events = reader.take(WRITE_MAX)
    if (events.length === 0) return
    const bytes = this.#bytesOf(events)
    stream.sentAt = performance.now()
    response.write(bytes)
    // There may be more than it was given; if it is full, it wakes when it has read.
    if (bytes.length >= WRITE_MAX && !response.writableNeedDrain) this.#wake(stream)
  }

  #bytesOf(events: Taken): Buffer {
    const latest = this.#latest
    const isSame =
      latest?.events.length === events.length && events.every((event, i) => event === latest.events[i])
    if (isSame) return (latest as NonNullable<typeof latest>).bytes
    const bytes = Buffer.from(events.map(({ json }) => `data: ${json}\n\n`).join(''))
    this.#latest = { events, bytes }
    return bytes
  }

  #break(): void {
    const now = performance.now()
    for (const stream of this.#streams) {
      if (now - stream.sentAt < QUIET_MS || stream.response.writableNeedDrain) continue
      stream.sentAt = now
      stream.response.write(':\n\n')
    }
  }
}
