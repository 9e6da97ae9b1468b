/**
 * Serves the server-sent event streams of `GET /v1/events`. They share the application thread with handlers, so writes
 * happen in short time slices. A slow client is skipped until its socket drains, and gets a `gap` event for anything it
 * missed.
 */

import type { Writable } from 'node:stream'
import { defer, monotonicNow, setRepeatingTimer, setTimer } from '../adapters/system/native-time.ts'
import { CarillonError } from '../errors.ts'
import type { EventFilter } from '../model/wire/events.ts'
import type { Timer } from '../ports/clock.ts'

/** Provides an event reader for each client. */
export interface EventSource {
  read(
    filter: EventFilter,
    onEvents: () => void,
  ): {
    /** Returns the events since the last call, up to about `lengthMax` characters. */
    take(lengthMax: number): ReadonlyArray<{ readonly json: string }>
    close(): void
  }
}

/** Maximum concurrent streams. More streams would increase event latency and the load on the application thread. */
export const STREAMS_MAX = 1000
/**
 * Pending events are flushed to all clients in batches. The interval between flushes is this base value plus an
 * increment per client. Lower values reduce latency but cause more writes.
 */
const FLUSH_INTERVAL_MS = 50
const FLUSH_INTERVAL_MS_PER_STREAM = 0.4
/** How long a flush may write to clients before it yields to the event loop. */
const FLUSH_TIME_SLICE_MS = 1
/** Maximum characters per write. A client with a larger backlog gets the rest after its socket drains. */
const CHARS_PER_WRITE_MAX = 32 * 1024
/** An idle stream gets a comment line this often, which keeps proxies from closing it and detects dead clients. */
const KEEP_ALIVE_MS = 15_000

export const STREAM_HEADERS = {
  'content-type': 'text/event-stream',
  // These headers stop nginx and compression middleware from buffering the events.
  'cache-control': 'no-store, no-transform',
  'x-accel-buffering': 'no',
} as const

type PendingEvents = ReturnType<ReturnType<EventSource['read']>['take']>

interface Stream {
  readonly response: Writable
  readonly reader: ReturnType<EventSource['read']>
  sentAt: number
}

export class EventStreams {
  readonly #source: EventSource
  readonly #streams = new Set<Stream>()
  /** Streams with pending events, in the order in which they will be served. */
  readonly #streamsToFlush = new Set<Stream>()
  #isFlushScheduled = false
  #lastFlushAt = Number.NEGATIVE_INFINITY
  #keepAliveTimer: Timer | undefined
  /** The last encoded write. It is cached because most clients receive the same events. */
  #lastWrite: { readonly events: PendingEvents; readonly bytes: Buffer } | undefined

  constructor(source: EventSource) {
    this.#source = source
  }

  get size(): number {
    return this.#streams.size
  }

  /** Streams new events to `response` until the client disconnects. `begin` sends STREAM_HEADERS. Throws TOO_MANY. */
  open(response: Writable, filter: EventFilter, begin?: () => void): void {
    if (this.#streams.size >= STREAMS_MAX)
      throw new CarillonError(
        'TOO_MANY',
        `This node already serves ${STREAMS_MAX} event streams, the maximum. Connect to another node.`,
      )
    const reader = this.#source.read(filter, () => this.#scheduleFlush(stream))
    const stream: Stream = { response, reader, sentAt: monotonicNow() }
    this.#streams.add(stream)
    response.on('drain', () => this.#scheduleFlush(stream))
    response.on('close', () => {
      this.#streams.delete(stream)
      this.#streamsToFlush.delete(stream)
      reader.close()
      if (this.#streams.size === 0) this.#keepAliveTimer?.cancel()
    })
    begin?.()
    response.write(': watching\n\n')
    if (this.#streams.size > 1) return
    this.#keepAliveTimer = setRepeatingTimer(KEEP_ALIVE_MS / 3, () => this.#sendKeepAlives())
  }

  /** Ends all streams. */
  close(): void {
    this.#keepAliveTimer?.cancel()
    this.#lastWrite = undefined
    for (const { response } of [...this.#streams]) response.end()
  }

  #scheduleFlush(stream: Stream): void {
    this.#streamsToFlush.add(stream)
    if (this.#isFlushScheduled) return
    const roundMs = FLUSH_INTERVAL_MS + this.#streams.size * FLUSH_INTERVAL_MS_PER_STREAM
    const leftMs = this.#lastFlushAt + roundMs - monotonicNow()
    this.#isFlushScheduled = true
    if (leftMs <= 0) defer(() => this.#flushStreams(true))
    else setTimer(leftMs, () => this.#flushStreams(true))
  }

  /** Writes to the waiting streams until the time slice runs out. */
  #flushStreams(isFirst: boolean): void {
    const from = monotonicNow()
    if (isFirst) this.#lastFlushAt = from
    this.#isFlushScheduled = false
    for (const stream of this.#streamsToFlush) {
      this.#streamsToFlush.delete(stream)
      this.#write(stream)
      if (this.#streamsToFlush.size > 0 && monotonicNow() - from >= FLUSH_TIME_SLICE_MS) {
        this.#isFlushScheduled = true
        defer(() => this.#flushStreams(false))
        return
      }
    }
  }

  #write(stream: Stream): void {
    const { response, reader } = stream
    if (response.writableNeedDrain || response.writableEnded) return
    const events = reader.take(CHARS_PER_WRITE_MAX)
    if (events.length === 0) return
    const bytes = this.#encodeEvents(events)
    stream.sentAt = monotonicNow()
    response.write(bytes)
    // More events may be pending. If the socket is full, its 'drain' event wakes the stream instead.
    if (bytes.length >= CHARS_PER_WRITE_MAX && !response.writableNeedDrain) this.#scheduleFlush(stream)
  }

  #encodeEvents(events: PendingEvents): Buffer {
    const latest = this.#lastWrite
    const isSame =
      latest?.events.length === events.length && events.every((event, i) => event === latest.events[i])
    if (isSame) return (latest as NonNullable<typeof latest>).bytes
    const bytes = Buffer.from(events.map(({ json }) => `data: ${json}\n\n`).join(''))
    this.#lastWrite = { events, bytes }
    return bytes
  }

  #sendKeepAlives(): void {
    const now = monotonicNow()
    for (const stream of this.#streams) {
      if (now - stream.sentAt < KEEP_ALIVE_MS || stream.response.writableNeedDrain) continue
      stream.sentAt = now
      stream.response.write(':\n\n')
    }
  }
}
