/**
 * Event feed: the events of the whole mesh for all who watch them in this thread, a program's loops as well as the clients of the HTTP API.
 * They share one question to the engine, which is open while somebody watches. What is missing shows in the numbers of the events
 * (model/wire/events.ts), and becomes a gap.
 */

import { CarillonError, isCarillonError } from '../errors.ts'
import { CorruptBytes } from '../lib/bytes.ts'
import { sleep } from '../lib/try-again.ts'
import type { CallAnswers, CallRequest } from '../model/wire/calls.ts'
import {
  type EventBatch,
  type EventFilter,
  type MeshEvent,
  matchesEvent,
  readBatch,
  topicsOf,
  WATCHED_TOPICS_MAX,
} from '../model/wire/events.ts'
import type { WorkerClock } from './workers/worker.ts'

interface EventFeedParts {
  readonly ask: (request: CallRequest<'watch'>, signal: AbortSignal) => Promise<CallAnswers['watch']>
  readonly clock: Pick<WorkerClock, 'monotonic' | 'setTimer'>
}

const WAIT_MS = 5000
/** A question that failed is asked again after so long, ms. */
const AGAIN_MS = 500
/** Between two questions, ms: what comes meanwhile is brought by one answer. */
const PAUSE_MS = 20
/** Nodes and topics whose numbers are known; a node that starts again is a new one. */
const SOURCES_MAX = 10_000

export class EventFeed {
  readonly #parts: EventFeedParts
  readonly #recent = new RecentEvents()
  /** By start and topic: the number of the next event. */
  readonly #next = new Map<string, number>()
  readonly #ended = new Set<() => void>()
  #topics: readonly string[] = []
  /** Where the last answer ended. */
  #after: string | undefined
  /** Ends the questions for the topics of now; undefined: nobody watches. */
  #asking: AbortController | undefined
  #isStopped = false

  constructor(parts: EventFeedParts) {
    this.#parts = parts
  }

  /** `arrived` is called when something has come. */
  read(filter: EventFilter, arrived: () => void): EventReader {
    const wanted = new Set([...this.#recent.topics, ...topicsOf(filter)])
    if (wanted.size > WATCHED_TOPICS_MAX)
      throw new CarillonError(
        'TOO_MANY',
        `Cannot watch the events of more than ${WATCHED_TOPICS_MAX} handlers by name. Omit \`name\` and filter the events yourself.`,
      )
    const reader = this.#recent.read(filter, arrived)
    this.#readersChanged()
    return {
      take: lengthMax => reader.take(lengthMax),
      close: () => {
        reader.close()
        this.#readersChanged()
      },
    }
  }

  /** Watches from now on, also before the first event is asked for. Ends with the signal, or when the node closes. */
  watch(filter: EventFilter, signal: AbortSignal | undefined): AsyncIterableIterator<MeshEvent> {
    let wake = (): void => undefined
    const reader = this.read(filter, () => wake())
    const events: MeshEvent[] = []
    let at = 0
    let isOver = false
    const end = (): void => {
      if (isOver) return
      isOver = true
      reader.close()
      this.#ended.delete(end)
      signal?.removeEventListener('abort', end)
      wake()
    }
    this.#ended.add(end)
    signal?.addEventListener('abort', end)
    if (this.#isStopped || signal?.aborted === true) end()
    const over: IteratorReturnResult<undefined> = { done: true, value: undefined }
    const next = async (): Promise<IteratorResult<MeshEvent, undefined>> => {
      while (!isOver) {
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
    // Calls that overlap are answered in their order.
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
    this.#endAsking()
    for (const end of [...this.#ended]) end()
  }

  #readersChanged(): void {
    const wanted = this.#recent.topics
    const topics = [...wanted]
    if (topics.length === this.#topics.length && topics.every(topic => this.#topics.includes(topic))) return
    this.#topics = topics
    // While nobody has listened the numbers may have gone on.
    for (const source of this.#next.keys())
      if (!wanted.has(source.slice(source.indexOf(' ') + 1))) this.#next.delete(source)
    this.#endAsking()
    // At once: what the program does next has its events here.
    if (!this.#isStopped && topics.length > 0) void this.#ask(topics)
    else this.#after = undefined
  }

  #endAsking(): void {
    this.#asking?.abort()
    this.#asking = undefined
  }

  async #ask(topics: readonly string[]): Promise<void> {
    const { ask, clock } = this.#parts
    const asking = new AbortController()
    this.#asking = asking
    while (this.#asking === asking) {
      let pauseMs = PAUSE_MS
      try {
        const request = { method: 'watch', topics, after: this.#after, waitMs: WAIT_MS } as const
        const answer = await ask(request, asking.signal)
        // The question after this one asks from the same place.
        if (this.#asking !== asking) return
        this.#after = answer.after
        for (const text of answer.batches) this.#take(text)
        if (answer.batches.length === 0) pauseMs = 0
      } catch (error) {
        if (this.#asking !== asking) return
        if (isCarillonError(error, 'ENGINE_STOPPED') || isCarillonError(error, 'CLOSED')) {
          this.#after = undefined
          return this.#endAsking()
        }
        pauseMs = AGAIN_MS
      }
      if (pauseMs > 0) await sleep(clock, pauseMs)
    }
  }

  #take(text: string): void {
    let batch: EventBatch
    try {
      batch = readBatch(text)
    } catch (error) {
      // The numbers of the next batch show what was in it.
      if (error instanceof CorruptBytes) return
      throw error
    }
    const { node, start, topic, at, first, events } = batch
    const source = `${start} ${topic}`
    const expected = this.#next.get(source)
    // Gossip may bring a batch behind a later one: what it has was told of as missing.
    if (expected !== undefined && first < expected) return
    if (this.#next.size >= SOURCES_MAX) this.#next.clear()
    this.#next.set(source, first + events.length)
    const missing = expected === undefined ? 0 : first - expected
    const gap: MeshEvent[] = missing > 0 ? [{ type: 'gap', count: missing, at, node }] : []
    this.#recent.add(topic, [...gap, ...events], text.length)
  }
}

/** An event for one reader. */
interface TakenEvent {
  readonly event: MeshEvent
  /** Its JSON, made once for all readers. */
  readonly json: string
}

interface EventReader {
  /** What has come since the last call, and fits; with a limit, the first of it that has so many characters. */
  take(lengthMax?: number): TakenEvent[]
  close(): void
}

/** Limits of what is kept: events, and characters of the batches that they came in. More: readers may be slower, for more memory. */
const EVENTS_MAX = 20_000
const LENGTH_MAX = 8 * 1024 * 1024

class Kept implements TakenEvent {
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
 * The events of the mesh that came last, once for all who read them in this thread. A reader has a position in them, so
 * that a slow one costs no memory: what it comes too late for is gone, and it gets a gap instead.
 */
export class RecentEvents {
  #kept: Kept[] = []
  #length = 0
  /** The number of the first that is kept. */
  #first = 0
  readonly #readers = new Set<{ readonly topics: readonly string[]; readonly arrived: () => void }>()

  /** Topics that somebody reads. */
  get topics(): Set<string> {
    return new Set([...this.#readers].flatMap(({ topics }) => topics))
  }

  /** `arrived` is called when something has come, to take it then or later. */
  read(filter: EventFilter, arrived: () => void): EventReader {
    const topics = topicsOf(filter)
    const reader = { topics, arrived }
    this.#readers.add(reader)
    let position = this.#end
    return {
      take: (lengthMax = Number.POSITIVE_INFINITY) => {
        const taken: TakenEvent[] = []
        let length = 0
        if (position < this.#first) {
          taken.push(missed(this.#first - position, this.#kept[0]?.event.at))
          position = this.#first
        }
        for (; position < this.#end && length < lengthMax; position++) {
          const kept = this.#kept[position - this.#first] as Kept
          if (!topics.includes(kept.topic) || !matchesEvent(kept.event, filter)) continue
          taken.push(kept)
          length += kept.length
        }
        return taken
      },
      close: () => this.#readers.delete(reader),
    }
  }

  /** `length`: that of the text in which they came. */
  add(topic: string, events: readonly MeshEvent[], length: number): void {
    const each = length / Math.max(1, events.length)
    for (const event of events) this.#kept.push(new Kept(topic, event, each))
    this.#length += length
    this.#forget()
    for (const reader of [...this.#readers]) if (reader.topics.includes(topic)) reader.arrived()
  }

  get #end(): number {
    return this.#first + this.#kept.length
  }

  /** Not one by one, as each time the rest is copied. */
  #forget(): void {
    if (this.#kept.length <= EVENTS_MAX && this.#length <= LENGTH_MAX) return
    let over = 0
    while (this.#kept.length - over > EVENTS_MAX / 2 || this.#length > LENGTH_MAX / 2)
      this.#length -= (this.#kept[over++] as Kept).length
    this.#kept = this.#kept.slice(over)
    this.#first += over
  }
}

/** This reader was too slow. */
function missed(count: number, at = 0): TakenEvent {
  const event: MeshEvent = { type: 'gap', count, at, node: '' }
  return { event, json: JSON.stringify(event) }
}
