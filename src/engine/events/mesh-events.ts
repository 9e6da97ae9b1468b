/**
 * Connects this node to the mesh-wide event stream. It publishes local events to all subscribers, and delivers other
 * nodes' events to local clients. On a standalone node, everything stays local.
 */

import { tryDecode, utf8Of } from '../../lib/bytes.ts'
import { LongPolls } from '../../lib/long-poll.ts'
import type { TaskRecord } from '../../model/task/record.ts'
import type { CallRequest, CallResponses } from '../../model/wire/calls.ts'
import { MEMBERS_TOPIC } from '../../model/wire/events.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { Topics } from '../../ports/network.ts'
import type { Events } from './events.ts'
import { EventPublisher } from './publisher.ts'

interface MeshEventsParts {
  readonly clock: Clock
  readonly events: Events
  readonly topics: Topics | undefined
  /** Returns the IDs of this node and of its current process. */
  readonly self: () => { readonly node: string; readonly start: string }
  readonly taskOf: (id: string) => TaskRecord | undefined
  /** Called when another node announces that a shared setting has changed. */
  readonly settingChanged: (name: string) => void
  readonly requestTurnEnd: () => void
}

/** The topic that carries the names of changed shared settings. */
const SETTINGS_TOPIC = 'settings'

export class MeshEvents {
  readonly #topics: Topics | undefined
  readonly #eventPublisher: EventPublisher
  readonly feed: EventFeed
  /** The topics with local subscribers, and the topics with subscribers on other nodes. */
  readonly #localTopics = new Set<string>()
  readonly #remoteTopics = new Set<string>()

  constructor({ clock, events, topics, self, taskOf, settingChanged, requestTurnEnd }: MeshEventsParts) {
    this.#topics = topics
    this.feed = new EventFeed({
      clock,
      topics,
      start: () => self().start,
      onSubscriptionChanged: (topic, isSubscribed) =>
        this.#setSubscribed(this.#localTopics, topic, isSubscribed),
    })
    this.#eventPublisher = new EventPublisher({
      clock,
      self,
      taskOf,
      requestTurnEnd,
      send: (topic, text) => {
        this.feed.addBatch(topic, text)
        if (this.#remoteTopics.has(topic)) topics?.publish(topic, Buffer.from(text))
      },
      runsAreWatched: areWatched => {
        events.watcher = areWatched ? this.#eventPublisher : undefined
      },
    })
    events.subscribe(this.#eventPublisher)
    topics?.listen({
      subscribersChanged: (topic, isSubscribed) => {
        // The settings topic carries no event batches, so it must not get heartbeats.
        if (topic !== SETTINGS_TOPIC) this.#setSubscribed(this.#remoteTopics, topic, isSubscribed)
      },
      message: (topic, bytes) => {
        // An unreadable message is ignored. Subscribers see it as a gap.
        const text = tryDecode(() => utf8Of(bytes))
        if (text === undefined) return
        if (topic === SETTINGS_TOPIC) settingChanged(text)
        else this.feed.addBatch(topic, text)
      },
    })
  }

  #setSubscribed(where: Set<string>, topic: string, isSubscribed: boolean): void {
    if (isSubscribed) where.add(topic)
    else where.delete(topic)
    this.#eventPublisher.setSubscribed(topic, this.#localTopics.has(topic) || this.#remoteTopics.has(topic))
  }

  /** Subscribes to announcements of changed settings. Returns false if the node has no pub/sub transport. */
  watchSettings(): boolean {
    this.#topics?.subscribe(SETTINGS_TOPIC)
    return this.#topics !== undefined
  }

  announceSettingChange(name: string): void {
    this.#topics?.publish(SETTINGS_TOPIC, Buffer.from(name))
  }

  /** Sends the pending events. Call this at the end of a turn. */
  flush(): void {
    this.#eventPublisher.flush()
  }

  stop(): void {
    this.#eventPublisher.stop()
    this.feed.stop()
  }
}

// --- Delivers mesh-wide events (model/wire/events.ts) to local clients by long polling. Batches from all nodes go into
// one bounded buffer, and each client requests the batches after its cursor. A slow client uses no extra memory. It
// misses batches, and detects the gap from the sequence numbers.
//
// The node subscribes to a topic while a client polls it, and briefly afterwards. Batches are parsed in the client's
// thread.

interface EventFeedParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  /** Undefined on a standalone node. */
  readonly topics: Topics | undefined
  /** Returns an ID that is unique to this start of the engine. */
  readonly start: () => string
  /** Called when a topic gains its first local subscriber or loses its last. */
  readonly onSubscriptionChanged: (topic: string, isSubscribed: boolean) => void
}

type WatchRequest = CallRequest<'watch'>

/** The size limits of the buffer and of one response, in characters. */
const BUFFER_CHARS_MAX = 4 * 1024 * 1024
const RESPONSE_CHARS_MAX = 1024 * 1024
/** The node unsubscribes from a topic that no client has polled for this long. */
const UNSUBSCRIBE_AFTER_MS = 5000
/** The maximum number of concurrent long polls. */
const POLLS_MAX = 10_000

interface BufferedBatch {
  readonly topic: string
  readonly text: string
}

export class EventFeed {
  readonly #parts: EventFeedParts
  #buffer: BufferedBatch[] = []
  #bufferedChars = 0
  /** The sequence number of the oldest buffered batch. */
  #firstBatchNumber = 0
  /** The waiting polls. They are notified with the topic of each new batch. */
  readonly #polls: LongPolls<string>
  /** For each topic, the number of open polls and the time of the last response. */
  readonly #subscriptions = new Map<string, { open: number; at: number }>()
  #unsubscribeTimer: Timer | undefined

  constructor(parts: EventFeedParts) {
    this.#polls = new LongPolls(parts.clock)
    this.#parts = parts
  }

  /** Buffers a local or remote batch, and wakes the polls for its topic. */
  addBatch(topic: string, text: string): void {
    if (!this.#subscriptions.has(topic)) return
    this.#buffer.push({ topic, text })
    this.#bufferedChars += text.length
    let evictedCount = 0
    while (this.#bufferedChars > BUFFER_CHARS_MAX)
      this.#bufferedChars -= (this.#buffer[evictedCount++] as BufferedBatch).text.length
    if (evictedCount > 0) {
      this.#buffer = this.#buffer.slice(evictedCount)
      this.#firstBatchNumber += evictedCount
    }
    this.#polls.notify(topic)
  }

  /** Long-polls for batches. A request without `after` returns immediately with the current cursor. */
  poll({ topics, after, waitMs }: WatchRequest): Promise<CallResponses['watch']> {
    for (const topic of topics) this.#subscribe(topic)
    const from = this.#parseCursor(after)
    const respond = (): CallResponses['watch'] => {
      this.#onPollEnded(topics)
      return this.#batchesSince(from ?? this.#nextBatchNumber, topics)
    }
    const waits = from !== undefined && this.#batchesSince(from, topics).batches.length === 0
    if (!waits || this.#polls.size >= POLLS_MAX) return Promise.resolve(respond())
    return this.#polls.wait(waitMs, topic => topics.includes(topic), respond)
  }

  stop(): void {
    this.#unsubscribeTimer?.cancel()
  }

  get #nextBatchNumber(): number {
    return this.#firstBatchNumber + this.#buffer.length
  }

  #batchesSince(from: number, topics: readonly string[]): CallResponses['watch'] {
    const batches: string[] = []
    let length = 0
    let at = Math.max(from, this.#firstBatchNumber)
    for (; at < this.#nextBatchNumber && length < RESPONSE_CHARS_MAX; at++) {
      const { topic, text } = this.#buffer[at - this.#firstBatchNumber] as BufferedBatch
      if (!topics.includes(topic)) continue
      batches.push(text)
      length += text.length
    }
    return { after: `${this.#parts.start()}-${at}`, batches }
  }

  /** Parses a cursor. Returns undefined if it is missing or comes from another engine. */
  #parseCursor(after: string | undefined): number | undefined {
    const [start, place] = after?.split('-') ?? []
    return start === this.#parts.start() && /^\d{1,15}$/.test(place ?? '') ? Number(place) : undefined
  }

  #subscribe(topic: string): void {
    const known = this.#subscriptions.get(topic)
    if (known !== undefined) {
      known.open++
      return
    }
    this.#subscriptions.set(topic, { open: 1, at: 0 })
    if (topic !== MEMBERS_TOPIC) this.#parts.topics?.subscribe(topic)
    this.#parts.onSubscriptionChanged(topic, true)
  }

  #onPollEnded(topics: readonly string[]): void {
    const now = this.#parts.clock.monotonic()
    for (const topic of topics) {
      const wanted = this.#subscriptions.get(topic)
      if (wanted === undefined) continue
      wanted.open--
      wanted.at = now
    }
    this.#unsubscribeTimer ??= this.#parts.clock.setTimer(UNSUBSCRIBE_AFTER_MS, () => this.#unsubscribeIdle())
  }

  #unsubscribeIdle(): void {
    this.#unsubscribeTimer = undefined
    const now = this.#parts.clock.monotonic()
    let wasPolledRecently = false
    for (const [topic, { open, at }] of this.#subscriptions) {
      if (open > 0) continue
      if (now - at < UNSUBSCRIBE_AFTER_MS) wasPolledRecently = true
      else {
        this.#subscriptions.delete(topic)
        if (topic !== MEMBERS_TOPIC) this.#parts.topics?.unsubscribe(topic)
        this.#parts.onSubscriptionChanged(topic, false)
      }
    }
    if (wasPolledRecently)
      this.#unsubscribeTimer = this.#parts.clock.setTimer(UNSUBSCRIBE_AFTER_MS, () => this.#unsubscribeIdle())
    if (this.#subscriptions.size > 0) return
    this.#firstBatchNumber = this.#nextBatchNumber
    this.#buffer = []
    this.#bufferedChars = 0
  }
}
