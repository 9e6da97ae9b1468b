/**
 * Distributes mesh events to `watch()` iterators and HTTP event streams in this thread. All readers share one long poll
 * to the engine, which runs only while a reader exists. Lost events are detected from sequence numbers (see
 * model/wire/events.ts) and reported as a `gap` event.
 */

import { CarillonError, isCarillonError } from '../../errors.ts'
import { CorruptBytes } from '../../lib/bytes.ts'
import { sleep } from '../../lib/time/try-again.ts'
import type { CallRequest, CallResponses } from '../../model/wire/calls.ts'
import {
  type EventBatch,
  type EventFilter,
  HEARTBEAT_MS,
  type MeshEvent,
  matchesEvent,
  readBatch,
  topicsOf,
  WATCHED_TOPICS_MAX,
} from '../../model/wire/events.ts'
import type { WorkerClock } from '../workers/worker.ts'

interface EventFeedParts {
  /** True on a shared database, where each deploy replaces the engines while runs continue. */
  readonly hasHandovers?: boolean
  readonly query: (request: CallRequest<'watch'>, signal: AbortSignal) => Promise<CallResponses['watch']>
  readonly clock: Pick<WorkerClock, 'now' | 'monotonic' | 'setTimer'>
}

const LONG_POLL_MS = 5000
const RETRY_DELAY_MS = 500
/** The pause between polls, which lets events accumulate into one response. */
const POLL_PAUSE_MS = 20
/** A reachable node's first batch arrives within this time. */
const FIRST_BATCH_WITHIN_MS = 2 * HEARTBEAT_MS
/** Maximum number of (node, topic) pairs whose sequence numbers are tracked. A restarted node counts as a new node. */
const TRACKED_EVENT_SOURCES_MAX = 10_000

export class EventFeed {
  readonly #parts: EventFeedParts
  readonly #recentEvents = new RecentEvents()
  /** The next expected sequence number, keyed by node incarnation and topic. */
  readonly #nextSequence = new Map<string, number>()
  /** When each topic gained its first reader, in monotonic ms. */
  #watchedSince = new Map<string, number>()
  readonly #watcherClosers = new Set<() => void>()
  #topics: readonly string[] = []
  /** The cursor from the last response. */
  #cursor: string | undefined
  /** Aborts the poll loop for the current topics. Undefined while there are no readers. */
  #polling: AbortController | undefined
  #isStopped = false
  /** The nodes that have sent a batch, as `node topic`. A slot keeps its node ID across handovers. */
  readonly #heardNodes = new Set<string>()

  constructor(parts: EventFeedParts) {
    this.#parts = parts
  }

  /** Opens a reader. `onEvents` is called whenever new events are available. */
  read(filter: EventFilter, onEvents: () => void): EventReader {
    const wanted = new Set([...this.#recentEvents.topics, ...topicsOf(filter)])
    if (wanted.size > WATCHED_TOPICS_MAX)
      throw new CarillonError(
        'TOO_MANY',
        `Cannot watch the events of more than ${WATCHED_TOPICS_MAX} handlers by name. Omit \`name\` and filter the events yourself.`,
      )
    const reader = this.#recentEvents.read(filter, onEvents)
    this.#readersChanged()
    return {
      take: lengthMax => reader.take(lengthMax),
      close: () => {
        reader.close()
        this.#readersChanged()
      },
    }
  }

  /**
   * Returns an iterator over the matching events. It subscribes immediately, even before the first `next()` call, and
   * ends when the signal aborts or the node closes.
   */
  watch(filter: EventFilter, signal: AbortSignal | undefined): AsyncIterableIterator<MeshEvent> {
    let wake = (): void => undefined
    const reader = this.read(filter, () => wake())
    const events: MeshEvent[] = []
    let at = 0
    let isDone = false
    const end = (): void => {
      if (isDone) return
      isDone = true
      reader.close()
      this.#watcherClosers.delete(end)
      signal?.removeEventListener('abort', end)
      wake()
    }
    this.#watcherClosers.add(end)
    signal?.addEventListener('abort', end)
    if (this.#isStopped || signal?.aborted === true) end()
    const over: IteratorReturnResult<undefined> = { done: true, value: undefined }
    const next = async (): Promise<IteratorResult<MeshEvent, undefined>> => {
      while (!isDone) {
        if (at === events.length) {
          events.length = 0
          at = 0
          for (const { event } of reader.take()) events.push(event)
        }
        const value = events[at++]
        if (value !== undefined) return { done: false, value }
        at = 0
        await new Promise<void>(resolve => {
          wake = resolve
        })
      }
      return over
    }
    // Chain concurrent `next()` calls, so that they resolve in order.
    let last: Promise<unknown> = Promise.resolve()
    return {
      next: () => {
        const result = last.then(next)
        last = result
        return result
      },
      return: async () => {
        end()
        return over
      },
      [Symbol.asyncIterator]() {
        return this
      },
    }
  }

  stop(): void {
    this.#isStopped = true
    this.#stopPolling()
    for (const end of [...this.#watcherClosers]) end()
  }

  #readersChanged(): void {
    const wanted = this.#recentEvents.topics
    const topics = [...wanted]
    if (topics.length === this.#topics.length && topics.every(topic => this.#topics.includes(topic))) return
    this.#topics = topics
    const now = this.#parts.clock.monotonic()
    this.#watchedSince = new Map(topics.map(topic => [topic, this.#watchedSince.get(topic) ?? now]))
    // Discard the sequence numbers of unwatched topics. Otherwise, subscribing again would report a false gap.
    for (const source of this.#nextSequence.keys())
      if (!wanted.has(source.slice(source.indexOf(' ') + 1))) this.#nextSequence.delete(source)
    for (const key of this.#heardNodes)
      if (!wanted.has(key.slice(key.indexOf(' ') + 1))) this.#heardNodes.delete(key)
    this.#stopPolling()
    // Start polling synchronously, so that the reader sees the events caused by the application's next call.
    if (!this.#isStopped && topics.length > 0) void this.#poll(topics)
    else this.#cursor = undefined
  }

  #stopPolling(): void {
    this.#polling?.abort()
    this.#polling = undefined
  }

  async #poll(topics: readonly string[]): Promise<void> {
    const { query, clock } = this.#parts
    const polling = new AbortController()
    this.#polling = polling
    while (this.#polling === polling) {
      let pauseMs = POLL_PAUSE_MS
      try {
        const request = { method: 'watch', topics, after: this.#cursor, waitMs: LONG_POLL_MS } as const
        const response = await query(request, polling.signal)
        // A newer poll loop has replaced this one. It uses the same cursor, so this response can be dropped.
        if (this.#polling !== polling) return
        if (this.#cursor !== undefined && engineOf(this.#cursor) !== engineOf(response.after))
          this.#reportEngineChange()
        this.#cursor = response.after
        let eventCount = 0
        for (const text of response.batches) eventCount += this.#receiveBatch(text)
        if (eventCount === 0) pauseMs = 0
      } catch (error) {
        if (this.#polling !== polling) return
        if (isCarillonError(error, 'ENGINE_STOPPED') || isCarillonError(error, 'CLOSED')) {
          this.#cursor = undefined
          return this.#stopPolling()
        }
        pauseMs = RETRY_DELAY_MS
      }
      if (pauseMs > 0) await sleep(clock, pauseMs)
    }
  }

  /** An engine publishes nothing before it has a subscriber, so its sequence numbers cannot reveal this gap. */
  #reportEngineChange(): void {
    const gap: MeshEvent = { type: 'gap', count: 0, at: this.#parts.clock.now(), node: '' }
    for (const topic of this.#topics) this.#recentEvents.add(topic, [gap], JSON.stringify(gap).length)
  }

  /** Returns the number of events that the batch added to the buffer. */
  #receiveBatch(text: string): number {
    let batch: EventBatch
    try {
      batch = readBatch(text)
    } catch (error) {
      // Skip a corrupt batch. The next batch's sequence number will reveal the gap.
      if (error instanceof CorruptBytes) return 0
      throw error
    }
    const { node, start, topic, at, first, events } = batch
    const source = `${start} ${topic}`
    const expected = this.#nextSequence.get(source)
    // Gossip can reorder batches. Drop a late batch, because its events were already reported as a gap.
    if (expected !== undefined && first < expected) return 0
    if (this.#nextSequence.size >= TRACKED_EVENT_SOURCES_MAX) this.#nextSequence.clear()
    this.#nextSequence.set(source, first + events.length)
    const missing = expected === undefined ? 0 : first - expected
    const hasGap =
      expected === undefined ? this.#followsHandover(batch) || this.#isLateFirstBatch(batch) : missing > 0
    const added: readonly MeshEvent[] = hasGap
      ? [{ type: 'gap', count: missing, at, node }, ...events]
      : events
    if (added.length > 0) this.#recentEvents.add(topic, added, text.length)
    return added.length
  }

  /** Records an engine's first batch. No sequence number reveals the last events of that engine's predecessor. */
  #followsHandover({ node, topic }: EventBatch): boolean {
    const key = `${node} ${topic}`
    const wasHeard = this.#heardNodes.has(key)
    if (this.#parts.hasHandovers === true) this.#heardNodes.add(key)
    return wasHeard
  }

  /**
   * Whether the node was unreachable before its first batch arrived. No earlier sequence number exists to reveal the
   * events that were lost in that time.
   */
  #isLateFirstBatch({ topic, uptimeMs = 0 }: EventBatch): boolean {
    const now = this.#parts.clock.monotonic()
    const watchedMs = now - (this.#watchedSince.get(topic) ?? now)
    return Math.min(watchedMs, uptimeMs) > FIRST_BATCH_WITHIN_MS
  }
}

/** A cursor begins with an ID of the engine's start. */
function engineOf(cursor: string): string | undefined {
  return cursor.split('-')[0]
}

/** An event as delivered to a reader. */
interface DeliveredEvent {
  readonly event: MeshEvent
  /** The event as JSON, serialized once for all readers. */
  readonly json: string
}

interface EventReader {
  /** Returns the matching events since the last call. Stops once their total length reaches `lengthMax` characters. */
  take(lengthMax?: number): DeliveredEvent[]
  close(): void
}

/** Buffer limits, in events and in characters. Higher limits tolerate slower readers but use more memory. */
const BUFFERED_EVENTS_MAX = 20_000
const BUFFERED_CHARS_MAX = 8 * 1024 * 1024

class BufferedEvent implements DeliveredEvent {
  readonly topic: string
  readonly event: MeshEvent
  readonly length: number
  #json: string | undefined

  constructor(topic: string, event: MeshEvent, length: number) {
    this.topic = topic
    this.event = event
    this.length = length
  }

  get json(): string {
    this.#json ??= JSON.stringify(this.event)
    return this.#json
  }
}

/**
 * A bounded buffer of recent events, shared by all readers in this thread. Each reader holds only a position, so a slow
 * reader uses no extra memory. A reader that falls behind the buffer receives a `gap` event.
 */
export class RecentEvents {
  #buffer: BufferedEvent[] = []
  #bufferedChars = 0
  /** The absolute position of the oldest buffered event. */
  #oldestPosition = 0
  readonly #readers = new Set<{ readonly topics: readonly string[]; readonly onEvents: () => void }>()

  /** The topics that have at least one reader. */
  get topics(): Set<string> {
    return new Set([...this.#readers].flatMap(({ topics }) => topics))
  }

  /** Opens a reader. `onEvents` signals new events, which the reader may take immediately or later. */
  read(filter: EventFilter, onEvents: () => void): EventReader {
    const topics = topicsOf(filter)
    const reader = { topics, onEvents: onEvents }
    this.#readers.add(reader)
    let position = this.#endPosition
    return {
      take: (lengthMax = Number.POSITIVE_INFINITY) => {
        const taken: DeliveredEvent[] = []
        let length = 0
        if (position < this.#oldestPosition) {
          taken.push(gapEvent(this.#oldestPosition - position, this.#buffer[0]?.event.at))
          position = this.#oldestPosition
        }
        for (; position < this.#endPosition && length < lengthMax; position++) {
          const buffered = this.#buffer[position - this.#oldestPosition] as BufferedEvent
          if (!topics.includes(buffered.topic) || !matchesEvent(buffered.event, filter)) continue
          taken.push(buffered)
          length += buffered.length
        }
        return taken
      },
      close: () => this.#readers.delete(reader),
    }
  }

  /** Appends a batch of events. `length` is the size of the encoded batch, in characters. */
  add(topic: string, events: readonly MeshEvent[], length: number): void {
    const each = length / Math.max(1, events.length)
    for (const event of events) this.#buffer.push(new BufferedEvent(topic, event, each))
    this.#bufferedChars += length
    this.#evict()
    for (const reader of [...this.#readers]) if (reader.topics.includes(topic)) reader.onEvents()
  }

  get #endPosition(): number {
    return this.#oldestPosition + this.#buffer.length
  }

  /** Evicts half of a full buffer at a time, because every eviction copies the remaining events. */
  #evict(): void {
    if (this.#buffer.length <= BUFFERED_EVENTS_MAX && this.#bufferedChars <= BUFFERED_CHARS_MAX) return
    let over = 0
    while (
      this.#buffer.length - over > BUFFERED_EVENTS_MAX / 2 ||
      this.#bufferedChars > BUFFERED_CHARS_MAX / 2
    )
      this.#bufferedChars -= (this.#buffer[over++] as BufferedEvent).length
    this.#buffer = this.#buffer.slice(over)
    this.#oldestPosition += over
  }
}

/** Creates the `gap` event for a reader that fell behind the buffer. */
function gapEvent(count: number, at = 0): DeliveredEvent {
  const event: MeshEvent = { type: 'gap', count, at, node: '' }
  return { event, json: JSON.stringify(event) }
}
