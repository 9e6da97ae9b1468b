/**
 * The event publisher tells others what happens in this node, on the topics of model/wire/events.ts to which somebody listens. The first event is
 * sent at the end of its turn; after that there are at most 20 batches a second on each topic. What does not fit into a batch is dropped
 * and counted, and costs nothing more: so a listener can't slow down a node that ends 100,000 runs a second.
 */

import { utf8Of } from '../../lib/bytes.ts'
import { runIdOf } from '../../model/task/ids.ts'
import type { Run, TaskRecord } from '../../model/task/record.ts'
import { durationOf, isShown, type ShownStep, shownState } from '../../model/task/steps/entries.ts'
import { shownName } from '../../model/task/steps/keys.ts'
import type { RunView } from '../../model/task/views.ts'
import { awaitedOf } from '../../model/task/when.ts'
import {
  batchText,
  type EventError,
  isOfRuns,
  MEMBERS,
  type MeshEvent,
  OTHERS,
  RUNS,
  runsOf,
} from '../../model/wire/events.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { RecordedEvent } from './event-types.ts'

interface EventPublisherParts {
  readonly clock: Pick<Clock, 'now' | 'monotonic' | 'setTimer'>
  /** The name of this node for others, and of this start of it. */
  readonly self: () => { readonly node: string; readonly start: string }
  readonly send: (topic: string, text: string) => void
  /** The task, if it is in memory: its tags are told of, too. */
  readonly taskOf: (id: string) => TaskRecord | undefined
  /** Somebody listens for events of runs, or nobody does any more. */
  readonly runsAreWatched: (areWatched: boolean) => void
  /** The turn has to be ended. */
  readonly requestTurnEnd: () => void
}

/** Between two batches on one topic, ms. Less: more messages for all who listen. */
const BATCH_MS = 50
/** What one batch may have: below the longest message of a topic. */
const BATCH_EVENTS_MAX = 500
const BATCH_BYTES_MAX = 48 * 1024
/** Steps that one event names. */
const WAITS_MAX = 10
/** Of an error's message. */
const TEXT_MAX = 300

type Told = MeshEvent extends infer Event
  ? Event extends MeshEvent
    ? Omit<Event, 'node' | 'at'> & { readonly at?: number }
    : never
  : never

/** What waits to be sent on one topic that somebody listens to. */
interface Batch {
  readonly topic: string
  /** The number of the first event, and that of the next one. */
  first: number
  next: number
  readonly texts: string[]
  bytes: number
  sentAt: number
  timer: Timer | undefined
}

export class EventPublisher {
  readonly #parts: EventPublisherParts
  /** By topic, also those to which nobody listens any more: their numbers go on. */
  readonly #batches = new Map<string, Batch>()
  readonly #heard = new Set<string>()
  /** Those with a listener. Runs are found by the name of their handler. */
  #ofAllRuns: Batch | undefined
  readonly #ofRuns = new Map<string, Batch>()
  #ofOthers: Batch | undefined
  #ofMembers: Batch | undefined
  /** With something to send. */
  readonly #open = new Set<Batch>()

  constructor(parts: EventPublisherParts) {
    this.#parts = parts
  }

  /** Somebody listens to the topic, here or elsewhere, or nobody does any more. */
  heard(topic: string, isHeard: boolean): void {
    if (isHeard === this.#heard.has(topic)) return
    if (isHeard) this.#heard.add(topic)
    else this.#heard.delete(topic)
    const batch = isHeard ? this.#batchOf(topic) : undefined
    // While nobody was heard nothing was counted. For one who listens still, as after a cut, this is a gap.
    if (batch !== undefined && batch.texts.length === 0 && batch.next > 0) batch.first = ++batch.next
    if (topic === OTHERS) this.#ofOthers = batch
    else if (topic === MEMBERS) this.#ofMembers = batch
    else if (topic === RUNS) this.#ofAllRuns = batch
    else if (isOfRuns(topic)) {
      const name = topic.slice(runsOf('').length)
      if (batch === undefined) this.#ofRuns.delete(name)
      else this.#ofRuns.set(name, batch)
    }
    this.#parts.runsAreWatched(this.#ofAllRuns !== undefined || this.#ofRuns.size > 0)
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

  // --- events of runs: asked for each one

  /** An event of this handler's runs is to be made. One that has no room counts as dropped. */
  wants(name: string): boolean {
    const all = this.#ofAllRuns
    const one = this.#ofRuns.size === 0 ? undefined : this.#ofRuns.get(name)
    if ((all !== undefined && hasRoom(all)) || (one !== undefined && hasRoom(one))) return true
    this.lost(name)
    return false
  }

  /** An event of this handler's runs can't be told: it counts as dropped. */
  lost(name: string): void {
    const one = this.#ofRuns.get(name)
    if (this.#ofAllRuns !== undefined) this.#drop(this.#ofAllRuns)
    if (one !== undefined) this.#drop(one)
  }

  scheduled(record: TaskRecord, nextAt = record.nextAt): void {
    this.#tell(record, {
      type: 'scheduled',
      ...taskOf(record),
      nextAt: awaitedOf(record.definition.schedule) === undefined ? finite(nextAt) : null,
    })
  }

  started(record: TaskRecord, run: Run): void {
    this.#tell(record, { type: 'start', ...runOf(record, run) })
  }

  retried(record: TaskRecord, run: Run): void {
    this.#tell(record, {
      type: 'retry',
      ...runOf(record, run),
      nextAt: Math.ceil(run.retryAt),
      ...errorOf(run),
    })
  }

  /** Returns what tells of the end, to be called once that is committed. */
  ended(record: TaskRecord, run: Run): () => void {
    const state = run.state as Extract<MeshEvent, { type: 'run' }>['state']
    const startedAt = run.startedAt === 0 ? null : run.startedAt
    const event: Told = { type: 'run', ...runOf(record, run), state, startedAt, ...errorOf(run) }
    return () => this.#tell(record, event)
  }

  /** Returns what tells of the step, as above. An open one has failed, and is tried again. */
  step(record: TaskRecord, run: Run, entry: ShownStep): () => void {
    const { kind, state, at, body } = entry
    const ms = durationOf(entry)
    const isOpen = state === 'open'
    const event: Told = {
      ...{ type: 'step', ...runOf(record, run), step: shownName(entry), kind },
      ...(isOpen
        ? { state: 'retrying', nextAt: Math.ceil(at) }
        : { state: shownState(entry, true) as 'completed', at: Math.floor(at) }),
      ...(ms > 0 ? { ms } : {}),
      ...(state === 'done' || body.length === 0
        ? {}
        : shortError(JSON.parse(utf8Of(body)) as RunView['error'])),
    }
    return () => this.#tell(record, event)
  }

  /** The same for a run that begins to wait. */
  waits(record: TaskRecord, run: Run): () => void {
    const steps: string[] = []
    for (const entry of run.steps?.values() ?? [])
      if (steps.length < WAITS_MAX && entry.state === 'open' && isShown(entry)) steps.push(shownName(entry))
    const event: Told = { type: 'wait', ...runOf(record, run), steps, nextAt: finite(Math.ceil(run.retryAt)) }
    return () => this.#tell(record, event)
  }

  wentOn(record: TaskRecord, run: Run): void {
    this.#tell(record, { type: 'go-on', ...runOf(record, run) })
  }

  #tell({ definition }: TaskRecord, event: Told): void {
    const text = this.#textOf(event)
    if (this.#ofAllRuns !== undefined) this.#add(this.#ofAllRuns, text)
    const one = this.#ofRuns.get(definition.name)
    if (one !== undefined) this.#add(one, text)
  }

  // --- all others

  read(event: RecordedEvent): void {
    if (event.type === 'member') {
      const { node: member, store, state } = event
      if (this.#ofMembers !== undefined)
        this.#add(this.#ofMembers, this.#textOf({ type: 'member', member, store, state }))
    } else if (this.#ofOthers !== undefined) {
      const told = this.#toldOf(event)
      if (told !== undefined) this.#add(this.#ofOthers, this.#textOf(told))
    }
  }

  #toldOf(event: RecordedEvent): Told | undefined {
    switch (event.type) {
      case 'failing': {
        const { run, count } = event
        const { id, task, name, scheduledAt, attempt } = run
        const about = { task, run: id, name, scheduledAt, attempt, ...this.#tagsOf(task) }
        return { type: 'failing', ...about, count, ...shortError(run.error) }
      }
      case 'missed':
      case 'late-end':
        return { ...event, ...this.#tagsOf(event.task) }
      case 'store-full': {
        const { type, full, freeBytes } = event
        return { type, full, freeBytes }
      }
      case 'no-worker':
      case 'clock-jump':
      case 'refused':
        return event
      default:
        return undefined
    }
  }

  #tagsOf(task: string): { tags?: readonly string[] } {
    const record = this.#parts.taskOf(task)
    return record === undefined ? {} : tagsOf(record)
  }

  // --- batches

  #textOf(event: Told): string {
    return JSON.stringify({ ...event, at: event.at ?? this.#parts.clock.now() })
  }

  #add(batch: Batch, text: string): void {
    if (!hasRoom(batch)) return this.#drop(batch)
    this.#opened(batch)
    batch.next++
    batch.texts.push(text)
    batch.bytes += Buffer.byteLength(text)
  }

  /** Its number is missing where the next batch begins. */
  #drop(batch: Batch): void {
    this.#opened(batch)
    batch.next++
  }

  #opened(batch: Batch): void {
    if (this.#open.has(batch)) return
    this.#open.add(batch)
    this.#parts.requestTurnEnd()
  }

  /** The end of a turn. */
  flush(): void {
    if (this.#open.size === 0) return
    const { clock } = this.#parts
    const now = clock.monotonic()
    for (const batch of this.#open) {
      const leftMs = batch.sentAt + BATCH_MS - now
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
    this.#open.delete(batch)
    const { clock, self, send } = this.#parts
    send(topic, batchText({ ...self(), topic, at: clock.now(), first }, texts))
    batch.sentAt = now
    batch.first = first + texts.length
    batch.texts.length = 0
    batch.bytes = 0
    if (batch.first === next) return
    // What was dropped is told of by the number of the next batch, which may have no event.
    batch.first = next
    this.#opened(batch)
  }

  stop(): void {
    for (const { timer } of this.#batches.values()) timer?.cancel()
  }
}

function hasRoom({ texts, bytes }: Batch): boolean {
  return texts.length < BATCH_EVENTS_MAX && bytes < BATCH_BYTES_MAX
}

function taskOf(record: TaskRecord): { task: string; name: string; tags?: readonly string[] } {
  return { task: record.id, name: record.definition.name, ...tagsOf(record) }
}

function tagsOf({ definition }: TaskRecord): { tags?: readonly string[] } {
  const { tags } = definition.policy
  return tags.length === 0 ? {} : { tags }
}

type AboutRun = Pick<
  Extract<MeshEvent, { type: 'start' }>,
  'task' | 'run' | 'name' | 'tags' | 'scheduledAt' | 'attempt'
>

function runOf(record: TaskRecord, { instant, attempt }: Run): AboutRun {
  const run = runIdOf(record.id, record.life, record.firstLife, instant)
  return { ...taskOf(record), run, scheduledAt: instant, attempt }
}

function finite(instant: number): number | null {
  return Number.isFinite(instant) ? instant : null
}

/** The error of a run that has one. */
function errorOf({ state, body }: Run): { error?: EventError } {
  if (body.length === 0 || state === 'completed') return {}
  return shortError(JSON.parse(utf8Of(body)) as RunView['error'])
}

/** Without what may be long. */
function shortError(error: RunView['error']): { error?: EventError } {
  if (error === undefined) return {}
  const { name, message, code } = error
  return { error: { name: short(name), message: short(message), ...(code === undefined ? {} : { code }) } }
}

function short(text: string): string {
  return text.length <= TEXT_MAX ? text : `${text.slice(0, TEXT_MAX - 1)}…`
}
