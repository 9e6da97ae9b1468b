/**
 * Publishes this node's events on the topics (model/wire/events.ts) that have subscribers. The first event is sent at
 * the end of its turn. After that, each topic sends at most 20 batches per second. Events that do not fit are dropped
 * and counted, so a subscriber cannot slow down a busy node.
 *
 * A subscriber detects lost events only when a later batch arrives. Each topic therefore sends a heartbeat, which is a
 * batch that may be empty, when the topic gains a subscriber and every `HEARTBEAT_MS` while it has one.
 */

import { utf8Of } from '../../lib/bytes.ts'
import { runIdOf } from '../../model/task/ids/ids.ts'
import { metaField } from '../../model/task/policy/meta.ts'
import type { Run, TaskRecord } from '../../model/task/record.ts'
import { isBuiltInQueue, isBulkHandler } from '../../model/task/record-kind.ts'
import { dependencyIdsOf } from '../../model/task/schedule/when.ts'
import {
  durationOf,
  isVisibleStep,
  type VisibleStep,
  visibleStateOf,
} from '../../model/task/steps/entries.ts'
import { stepDisplayName } from '../../model/task/steps/keys.ts'
import type { RunView } from '../../model/task/views.ts'
import {
  EVENTS_TOPIC,
  type EventError,
  HEARTBEAT_MS,
  handlerTopic,
  isRunsTopic,
  MEMBERS_TOPIC,
  type MeshEvent,
  RUNS_TOPIC,
  serializeBatch,
} from '../../model/wire/events.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { RecordedEvent } from './event-types.ts'

interface EventPublisherParts {
  readonly clock: Pick<Clock, 'now' | 'monotonic' | 'setTimer'>
  /** Returns the IDs of this node and of its current process. */
  readonly self: () => { readonly node: string; readonly start: string }
  readonly send: (topic: string, text: string) => void
  /** Returns the task if it is in memory, so that events can include its tags and meta. */
  readonly taskOf: (id: string) => TaskRecord | undefined
  /** Called after each subscription change, with whether run events have any subscriber. */
  readonly runsAreWatched: (areWatched: boolean) => void
  /** Asks the engine to run its end-of-turn processing, which calls `flush`. */
  readonly requestTurnEnd: () => void
}

/** The minimum interval between batches on one topic. */
const BATCH_INTERVAL_MS = 50
/** These limits keep a batch below the maximum pub/sub message size. */
const BATCH_EVENTS_MAX = 500
const BATCH_BYTES_MAX = 48 * 1024
/** The maximum number of steps listed in a `wait` event. */
const WAIT_STEPS_MAX = 10
/** Error names and messages are truncated to this many characters. */
const ERROR_CHARS_MAX = 300

type OutgoingEvent = MeshEvent extends infer Event
  ? Event extends MeshEvent
    ? Omit<Event, 'node' | 'at'> & { readonly at?: number }
    : never
  : never

/** The unsent events of one topic. */
interface Batch {
  readonly topic: string
  /** The sequence numbers of the batch's first event and of the next event. */
  first: number
  next: number
  readonly texts: string[]
  bytes: number
  sentAt: number
  timer: Timer | undefined
}

export class EventPublisher {
  readonly #parts: EventPublisherParts
  /** The batch of each topic. Topics without subscribers stay here, so that their numbering continues. */
  readonly #batches = new Map<string, Batch>()
  readonly #subscribedTopics = new Set<string>()
  /** The batches of subscribed topics. `#handlerBatches` is keyed by handler name. */
  #allRunsBatch: Batch | undefined
  readonly #handlerBatches = new Map<string, Batch>()
  #otherEventsBatch: Batch | undefined
  #membersBatch: Batch | undefined
  /** The batches that have something to send. */
  readonly #pendingBatches = new Set<Batch>()
  readonly #startedAt: number
  /** Set only while a topic has a subscriber. */
  #heartbeatTimer: Timer | undefined
  #isStopped = false

  constructor(parts: EventPublisherParts) {
    this.#parts = parts
    this.#startedAt = parts.clock.monotonic()
  }

  /** Sets whether a topic has any local or remote subscriber. */
  setSubscribed(topic: string, isSubscribed: boolean): void {
    if (isSubscribed !== this.#subscribedTopics.has(topic)) this.#changeSubscription(topic, isSubscribed)
    if (isSubscribed) this.#markPending(this.#batchOf(topic))
    this.#updateHeartbeatTimer()
  }

  #changeSubscription(topic: string, isSubscribed: boolean): void {
    if (isSubscribed) this.#subscribedTopics.add(topic)
    else this.#subscribedTopics.delete(topic)
    const wasSubscribedBefore = this.#batches.has(topic)
    const batch = isSubscribed ? this.#batchOf(topic) : undefined
    // Events were not counted while there was no subscriber. Skip a number, so that a subscriber returning from a
    // partition sees a gap.
    if (batch !== undefined && wasSubscribedBefore) {
      batch.next++
      if (batch.texts.length === 0) batch.first = batch.next
    }
    if (topic === EVENTS_TOPIC) this.#otherEventsBatch = batch
    else if (topic === MEMBERS_TOPIC) this.#membersBatch = batch
    else if (topic === RUNS_TOPIC) this.#allRunsBatch = batch
    else if (isRunsTopic(topic)) {
      const name = topic.slice(handlerTopic('').length)
      if (batch === undefined) this.#handlerBatches.delete(name)
      else this.#handlerBatches.set(name, batch)
    }
    this.#parts.runsAreWatched(this.#allRunsBatch !== undefined || this.#handlerBatches.size > 0)
  }

  #updateHeartbeatTimer(): void {
    if (this.#isStopped || this.#subscribedTopics.size === 0) {
      this.#heartbeatTimer?.cancel()
      this.#heartbeatTimer = undefined
      return
    }
    this.#heartbeatTimer ??= this.#parts.clock.setTimer(HEARTBEAT_MS, () => {
      this.#heartbeatTimer = undefined
      for (const topic of this.#subscribedTopics) this.#markPending(this.#batchOf(topic))
      this.#updateHeartbeatTimer()
    })
  }

  #batchOf(topic: string): Batch {
    let batch = this.#batches.get(topic)
    if (batch === undefined) {
      batch = {
        topic,
        first: 0,
        next: 0,
        texts: [],
        bytes: 0,
        sentAt: Number.NEGATIVE_INFINITY,
        timer: undefined,
      }
      this.#batches.set(topic, batch)
    }
    return batch
  }

  // --- run events (callers check `wants` first)

  /**
   * Whether the caller should build a run event for this handler. If the batches are full, the event is counted as
   * dropped.
   */
  wants(name: string): boolean {
    if (isBulkHandler(name)) return false
    const all = this.#allRunsBatch
    const handlerBatch = this.#handlerBatches.size === 0 ? undefined : this.#handlerBatches.get(name)
    if ((all !== undefined && hasRoom(all)) || (handlerBatch !== undefined && hasRoom(handlerBatch)))
      return true
    this.countDropped(name)
    return false
  }

  /** Counts a run event of this handler as dropped. */
  countDropped(name: string): void {
    const handlerBatch = this.#handlerBatches.get(name)
    if (this.#allRunsBatch !== undefined) this.#drop(this.#allRunsBatch)
    if (handlerBatch !== undefined) this.#drop(handlerBatch)
  }

  scheduled(record: TaskRecord, nextAt = record.nextAt): void {
    this.#publishRunEvent(record, {
      type: 'scheduled',
      ...taskOf(record),
      nextAt: dependencyIdsOf(record.definition.schedule) === undefined ? finiteOrNull(nextAt) : null,
    })
  }

  started(record: TaskRecord, run: Run): void {
    this.#publishRunEvent(record, { type: 'start', ...runOf(record, run) })
  }

  retried(record: TaskRecord, run: Run): void {
    this.#publishRunEvent(record, {
      type: 'retry',
      ...runOf(record, run),
      nextAt: Math.ceil(run.retryAt),
      ...errorOf(run),
    })
  }

  /** Returns a function that publishes the run's outcome. Call it once the outcome is committed. */
  ended(record: TaskRecord, run: Run): () => void {
    const state = run.state as Extract<MeshEvent, { type: 'run' }>['state']
    const startedAt = run.startedAt === 0 ? null : run.startedAt
    const event: OutgoingEvent = { type: 'run', ...runOf(record, run), state, startedAt, ...errorOf(run) }
    return () => this.#publishRunEvent(record, event)
  }

  /**
   * Returns a function that publishes the step's outcome once it is committed. An open step has failed and will be
   * retried.
   */
  step(record: TaskRecord, run: Run, entry: VisibleStep): () => void {
    const { kind, state, at, body } = entry
    const ms = durationOf(entry)
    const isOpen = state === 'open'
    const event: OutgoingEvent = {
      type: 'step',
      ...runOf(record, run),
      step: stepDisplayName(entry),
      kind,
      ...(isOpen
        ? { state: 'retrying', nextAt: Math.ceil(at) }
        : { state: visibleStateOf(entry, true) as 'completed' }),
      // A call that was abandoned before its end still has its deadline, which may be infinite.
      ...(isOpen || (body.length === 0 && state === 'failed' && entry.order === 0)
        ? {}
        : { at: Math.floor(at) }),
      ...(ms > 0 ? { ms } : {}),
      ...(state === 'done' || body.length === 0
        ? {}
        : shortError(JSON.parse(utf8Of(body)) as RunView['error'])),
    }
    return () => this.#publishRunEvent(record, event)
  }

  /** Returns a function that publishes the run's suspension once it is committed. */
  waits(record: TaskRecord, run: Run): () => void {
    const steps: string[] = []
    for (const entry of run.steps?.values() ?? [])
      if (steps.length < WAIT_STEPS_MAX && entry.state === 'open' && isVisibleStep(entry))
        steps.push(stepDisplayName(entry))
    const event: OutgoingEvent = {
      type: 'wait',
      ...runOf(record, run),
      steps,
      nextAt: finiteOrNull(Math.ceil(run.retryAt)),
    }
    return () => this.#publishRunEvent(record, event)
  }

  resumed(record: TaskRecord, run: Run): void {
    this.#publishRunEvent(record, { type: 'go-on', ...runOf(record, run) })
  }

  #publishRunEvent({ definition }: TaskRecord, event: OutgoingEvent): void {
    const text = this.#serialize(event)
    if (this.#allRunsBatch !== undefined) this.#add(this.#allRunsBatch, text)
    const handlerBatch = this.#handlerBatches.get(definition.name)
    if (handlerBatch !== undefined) this.#add(handlerBatch, text)
  }

  // --- other events

  read(event: RecordedEvent): void {
    if (event.type === 'member') {
      const { node: member, store, state, role, name } = event
      if (this.#membersBatch !== undefined)
        this.#add(
          this.#membersBatch,
          this.#serialize({ type: 'member', member, store, state, role, memberName: role && name }),
        )
    } else if (this.#otherEventsBatch !== undefined) {
      const outgoing = this.#toOutgoingEvent(event)
      if (outgoing !== undefined) this.#add(this.#otherEventsBatch, this.#serialize(outgoing))
    }
  }

  #toOutgoingEvent(event: RecordedEvent): OutgoingEvent | undefined {
    switch (event.type) {
      case 'failing': {
        const { run, count } = event
        const { id, task, name, scheduledAt, attempt } = run
        const about = { task, run: id, name, scheduledAt, attempt, ...this.#tagsAndMetaOf(task) }
        return { type: 'failing', ...about, meta: run.meta, count, ...shortError(run.error) }
      }
      case 'missed':
      case 'late-end':
        return { ...event, ...this.#tagsAndMetaOf(event.task) }
      case 'store-full': {
        const { type, full, freeBytes } = event
        return { type, full, freeBytes }
      }
      case 'no-worker':
        return isBuiltInQueue(event.name) ? undefined : event
      case 'clock-jump':
      case 'refused':
        return event
      default:
        return undefined
    }
  }

  #tagsAndMetaOf(task: string): Pick<RunEventFields, 'tags' | 'meta'> {
    const record = this.#parts.taskOf(task)
    return record === undefined ? {} : tagsAndMetaOf(record)
  }

  // --- batches

  #serialize(event: OutgoingEvent): string {
    return JSON.stringify({ ...event, at: event.at ?? this.#parts.clock.now() })
  }

  #add(batch: Batch, text: string): void {
    if (!hasRoom(batch)) return this.#drop(batch)
    this.#markPending(batch)
    batch.next++
    batch.texts.push(text)
    batch.bytes += Buffer.byteLength(text)
  }

  /** Skips a sequence number, so that subscribers see the gap in the next batch. */
  #drop(batch: Batch): void {
    this.#markPending(batch)
    batch.next++
  }

  #markPending(batch: Batch): void {
    if (this.#pendingBatches.has(batch)) return
    this.#pendingBatches.add(batch)
    this.#parts.requestTurnEnd()
  }

  /** Sends or schedules the pending batches. Call this at the end of a turn. */
  flush(): void {
    if (this.#pendingBatches.size === 0) return
    const { clock } = this.#parts
    const now = clock.monotonic()
    for (const batch of this.#pendingBatches) {
      const leftMs = batch.sentAt + BATCH_INTERVAL_MS - now
      if (leftMs <= 0) this.#send(batch, now)
      else
        batch.timer ??= clock.setTimer(leftMs, () => {
          batch.timer = undefined
          this.#send(batch, clock.monotonic())
        })
    }
  }

  #send(batch: Batch, now: number): void {
    const { topic, first, next, texts } = batch
    this.#pendingBatches.delete(batch)
    const { clock, self, send } = this.#parts
    const uptimeMs = Math.floor(now - this.#startedAt)
    send(topic, serializeBatch({ ...self(), topic, at: clock.now(), first, uptimeMs }, texts))
    // A heartbeat must not delay the next event.
    if (next > first) batch.sentAt = now
    batch.first = first + texts.length
    batch.texts.length = 0
    batch.bytes = 0
    if (batch.first === next) return
    // Events were dropped. Send another batch, even an empty one, because its first number reveals the gap.
    batch.first = next
    this.#markPending(batch)
  }

  stop(): void {
    this.#isStopped = true
    this.#updateHeartbeatTimer()
    for (const { timer } of this.#batches.values()) timer?.cancel()
  }
}

function hasRoom({ texts, bytes }: Batch): boolean {
  return texts.length < BATCH_EVENTS_MAX && bytes < BATCH_BYTES_MAX
}

function taskOf(record: TaskRecord): Pick<RunEventFields, 'task' | 'name' | 'tags' | 'meta'> {
  return { task: record.id, name: record.definition.name, ...tagsAndMetaOf(record) }
}

function tagsAndMetaOf({ definition }: TaskRecord): Pick<RunEventFields, 'tags' | 'meta'> {
  const { tags } = definition.policy
  return { ...(tags.length > 0 && { tags }), ...metaField(definition.meta) }
}

type RunEventFields = Pick<
  Extract<MeshEvent, { type: 'start' }>,
  'task' | 'run' | 'name' | 'tags' | 'meta' | 'scheduledAt' | 'attempt'
>

function runOf(record: TaskRecord, { instant, attempt }: Run): RunEventFields {
  const run = runIdOf(record.id, record.life, record.firstLife, instant)
  return { ...taskOf(record), run, scheduledAt: instant, attempt }
}

export function finiteOrNull(instant: number): number | null {
  return Number.isFinite(instant) ? instant : null
}

/** Returns the run's error, if it has one. */
function errorOf({ state, body }: Run): { error?: EventError } {
  if (body.length === 0 || state === 'completed') return {}
  return shortError(JSON.parse(utf8Of(body)) as RunView['error'])
}

/** Reduces an error to its code and its truncated name and message. */
function shortError(error: RunView['error']): { error?: EventError } {
  if (error === undefined) return {}
  const { name, message, code } = error
  return {
    error: { name: truncate(name), message: truncate(message), ...(code === undefined ? {} : { code }) },
  }
}

function truncate(text: string): string {
  return text.length <= ERROR_CHARS_MAX ? text : `${text.slice(0, ERROR_CHARS_MAX - 1)}…`
}
