/**
 * Connects this node to the mesh-wide event stream. It publishes local events to all subscribers, and delivers other
 * nodes' events to local clients. On a standalone node, everything stays local.
 */

import { readable, utf8Of } from '../../lib/bytes.ts'
import { LongPolls } from '../../lib/long-poll.ts'
import type { TaskRecord } from '../../model/task/record.ts'
import type { CallAnswers, CallRequest } from '../../model/wire/calls.ts'
import { MEMBERS } from '../../model/wire/events.ts'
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
const SETTINGS = 'settings'

export class MeshEvents {
  readonly #topics: Topics | undefined
  readonly #eventPublisher: EventPublisher
  readonly watching: Watching
  /** The topics with local subscribers, and the topics with subscribers on other nodes. */
  readonly #here = new Set<string>()
  readonly #elsewhere = new Set<string>()

  constructor({ clock, events, topics, self, taskOf, settingChanged, requestTurnEnd }: MeshEventsParts) {
    this.#topics = topics
    this.watching = new Watching({
      clock,
      topics,
      start: () => self().start,
      heard: (topic, isHeard) => this.#heard(this.#here, topic, isHeard),
    })
    this.#eventPublisher = new EventPublisher({
      clock,
      self,
      taskOf,
      requestTurnEnd,
      send: (topic, text) => {
        this.watching.take(topic, text)
        if (this.#elsewhere.has(topic)) topics?.publish(topic, Buffer.from(text))
      },
      runsAreWatched: areWatched => {
        events.watcher = areWatched ? this.#eventPublisher : undefined
      },
    })
    events.subscribe(this.#eventPublisher)
    topics?.listen({
      heard: (topic, isHeard) => this.#heard(this.#elsewhere, topic, isHeard),
      message: (topic, bytes) => {
        // An unreadable message is ignored. Subscribers see it as a gap.
        const text = readable(() => utf8Of(bytes))
        if (text === undefined) return
        if (topic === SETTINGS) settingChanged(text)
        else this.watching.take(topic, text)
      },
    })
  }

  #heard(where: Set<string>, topic: string, isHeard: boolean): void {
    if (isHeard) where.add(topic)
    else where.delete(topic)
    this.#eventPublisher.heard(topic, this.#here.has(topic) || this.#elsewhere.has(topic))
  }

  /** Subscribes to announcements of changed settings. Returns false if the node has no pub/sub transport. */
  watchSettings(): boolean {
    this.#topics?.subscribe(SETTINGS)
    return this.#topics !== undefined
  }

  tellOfSetting(name: string): void {
    this.#topics?.publish(SETTINGS, Buffer.from(name))
  }

  /** Sends the pending events. Call this at the end of a turn. */
  flush(): void {
    this.#eventPublisher.flush()
  }

  stop(): void {
    this.#eventPublisher.stop()
    this.watching.stop()
  }
}

// --- Delivers mesh-wide events (model/wire/events.ts) to local clients by long polling. Batches from all nodes go into
// one bounded buffer, and each client requests the batches after its cursor. A slow client uses no extra memory. It
// misses batches, and detects the gap from the sequence numbers.
//
// The node subscribes to a topic while a client polls it, and briefly afterwards. Batches are parsed in the client's
// thread.

interface WatchingParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  /** Undefined on a standalone node. */
  readonly topics: Topics | undefined
  /** Returns an ID that is unique to this start of the engine. */
  readonly start: () => string
  /** Called when a topic gains its first local subscriber or loses its last. */
  readonly heard: (topic: string, isHeard: boolean) => void
}

type WatchRequest = CallRequest<'watch'>

/** The size limits of the buffer and of one response, in characters. */
const KEPT_MAX = 4 * 1024 * 1024
const ANSWER_MAX = 1024 * 1024
/** The node unsubscribes from a topic that no client has polled for this long. */
const LEAVE_MS = 5000
/** The maximum number of concurrent long polls. */
const WAITING_MAX = 10_000

interface Kept {
  readonly topic: string
  readonly text: string
}

export class Watching {
  readonly #parts: WatchingParts
  #kept: Kept[] = []
  #length = 0
  /** The sequence number of the oldest buffered batch. */
  #first = 0
  /** The waiting polls. They are notified with the topic of each new batch. */
  readonly #polls: LongPolls<string>
  /** For each topic, the number of open polls and the time of the last response. */
  readonly #wanted = new Map<string, { open: number; at: number }>()
  #leaving: Timer | undefined

  constructor(parts: WatchingParts) {
    this.#polls = new LongPolls(parts.clock)
    this.#parts = parts
  }

  /** Buffers a local or remote batch, and wakes the polls for its topic. */
  take(topic: string, text: string): void {
    if (!this.#wanted.has(topic)) return
    this.#kept.push({ topic, text })
    this.#length += text.length
    let over = 0
    while (this.#length > KEPT_MAX) this.#length -= (this.#kept[over++] as Kept).text.length
    if (over > 0) {
      this.#kept = this.#kept.slice(over)
      this.#first += over
    }
    this.#polls.tell(topic)
  }

  /** Long-polls for batches. A request without `after` returns immediately with the current cursor. */
  when({ topics, after, waitMs }: WatchRequest): Promise<CallAnswers['watch']> {
    for (const topic of topics) this.#want(topic)
    const from = this.#placeOf(after)
    const answer = (): CallAnswers['watch'] => {
      this.#answered(topics)
      return this.#since(from ?? this.#end, topics)
    }
    const waits = from !== undefined && this.#since(from, topics).batches.length === 0
    if (!waits || this.#polls.size >= WAITING_MAX) return Promise.resolve(answer())
    return this.#polls.wait(waitMs, topic => topics.includes(topic), answer)
  }

  stop(): void {
    this.#leaving?.cancel()
  }

  get #end(): number {
    return this.#first + this.#kept.length
  }

  #since(from: number, topics: readonly string[]): CallAnswers['watch'] {
    const batches: string[] = []
    let length = 0
    let at = Math.max(from, this.#first)
    for (; at < this.#end && length < ANSWER_MAX; at++) {
      const { topic, text } = this.#kept[at - this.#first] as Kept
      if (!topics.includes(topic)) continue
      batches.push(text)
      length += text.length
    }
    return { after: `${this.#parts.start()}-${at}`, batches }
  }

  /** Parses a cursor. Returns undefined if it is missing or comes from another engine. */
  #placeOf(after: string | undefined): number | undefined {
    const [start, place] = after?.split('-') ?? []
    return start === this.#parts.start() && /^\d{1,15}$/.test(place ?? '') ? Number(place) : undefined
  }

  #want(topic: string): void {
    const known = this.#wanted.get(topic)
    if (known !== undefined) {
      known.open++
      return
    }
    this.#wanted.set(topic, { open: 1, at: 0 })
    if (topic !== MEMBERS) this.#parts.topics?.subscribe(topic)
    this.#parts.heard(topic, true)
  }

  #answered(topics: readonly string[]): void {
    const now = this.#parts.clock.monotonic()
    for (const topic of topics) {
      const wanted = this.#wanted.get(topic)
      if (wanted === undefined) continue
      wanted.open--
      wanted.at = now
    }
    this.#leaving ??= this.#parts.clock.setTimer(LEAVE_MS, () => this.#leave())
  }

  #leave(): void {
    this.#leaving = undefined
    const now = this.#parts.clock.monotonic()
    let isAsked = false
    for (const [topic, { open, at }] of this.#wanted) {
      if (open > 0) continue
      if (now - at < LEAVE_MS) isAsked = true
      else {
        this.#wanted.delete(topic)
        if (topic !== MEMBERS) this.#parts.topics?.unsubscribe(topic)
        this.#parts.heard(topic, false)
      }
    }
    if (isAsked) this.#leaving = this.#parts.clock.setTimer(LEAVE_MS, () => this.#leave())
    if (this.#wanted.size > 0) return
    this.#first = this.#end
    this.#kept = []
    this.#length = 0
  }
}
