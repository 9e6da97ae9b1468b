/**
 * The events of the whole mesh at this node: what happens here is announced to all who listen, here and elsewhere, and what others
 * announce is brought to the clients here. Without a network both sides are this node.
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
  /** The name of this node for others, and of this start of it. */
  readonly self: () => { readonly node: string; readonly start: string }
  readonly taskOf: (id: string) => TaskRecord | undefined
  /** A node says that this shared setting has changed. */
  readonly settingChanged: (name: string) => void
  readonly requestTurnEnd: () => void
}

/** Its messages are the names of shared settings that have changed. */
const SETTINGS = 'settings'

export class MeshEvents {
  readonly #topics: Topics | undefined
  readonly #eventPublisher: EventPublisher
  readonly watching: Watching
  /** By topic: whether clients here listen, and whether other nodes do. */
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
        // What can't be read is a gap for who listens.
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

  /** From now on this node hears at once of settings that were changed elsewhere. False: it has no topics. */
  watchSettings(): boolean {
    this.#topics?.subscribe(SETTINGS)
    return this.#topics !== undefined
  }

  tellOfSetting(name: string): void {
    this.#topics?.publish(SETTINGS, Buffer.from(name))
  }

  /** The end of a turn. */
  flush(): void {
    this.#eventPublisher.flush()
  }

  stop(): void {
    this.#eventPublisher.stop()
    this.watching.stop()
  }
}

// --- Watching: brings events of the whole mesh (model/wire/events.ts) to the clients of this engine. Batches of all nodes, this one included,
// lie here for a moment, in the order in which they came. A client asks for those behind its last one, and is answered when there are some.
// So a slow client costs no memory: what it comes too late for is gone, which it sees by the numbers of the events.
//
// This node is subscribed to a topic while a client asks for it, and for a short while after that. A batch from another node is not read
// here: the thread of the client does that.

interface WatchingParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  /** Undefined: the node is alone. */
  readonly topics: Topics | undefined
  /** Names this start of the engine. */
  readonly start: () => string
  /** A client here listens to the topic, or none does any more. */
  readonly heard: (topic: string, isHeard: boolean) => void
}

type WatchRequest = CallRequest<'watch'>

/** Texts of batches that are kept, characters of all, and of one answer. */
const KEPT_MAX = 4 * 1024 * 1024
const ANSWER_MAX = 1024 * 1024
/** A topic is left when nobody has asked for it for so long, ms. */
const LEAVE_MS = 5000
/** Clients that wait at once, each with one question. */
const WAITING_MAX = 10_000

interface Kept {
  readonly topic: string
  readonly text: string
}

export class Watching {
  readonly #parts: WatchingParts
  #kept: Kept[] = []
  #length = 0
  /** The number of the first that is kept. */
  #first = 0
  /** Their news is the topic of a batch. */
  readonly #polls: LongPolls<string>
  /** By topic: how many questions are open, and when the last one was answered. */
  readonly #wanted = new Map<string, { open: number; at: number }>()
  #leaving: Timer | undefined

  constructor(parts: WatchingParts) {
    this.#polls = new LongPolls(parts.clock)
    this.#parts = parts
  }

  /** A batch has come, from this node or another one. */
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

  /** The first question has no `after`: its answer says where to go on. */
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

  /** Undefined: it is no place here, as the client was at another node before. */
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
