/**
 * Strict order: of the tasks of a handler and a tenant with `inOrder` one goes on at a time, the oldest first. It has its turn from its first
 * attempt until it has ended for good, also while it waits for its next attempt. All of them lie in one range (model/task/ids.ts).
 *
 * Invariant: a task begins only after all that come before it have ended, as far as the owner of the range knows. So
 * - a turn is given at the end of the engine's turn: tasks that come together, as after a takeover, are compared first;
 * - none is given before the due index of the range has been read up to that instant;
 * - a task keeps its place in the index while it waits for a retry (TaskRecord.dueAt), and so after a restart;
 * - a task that was due stays due when the clock is set back (order-horizon.ts).
 *
 * The backfills of a task are a sequence, too: in the order of their instants, and several may have a turn at a time.
 *
 * Of a task that waits, or sleeps for long in its turn, the id is in memory. The task itself may leave it, and is read again in time.
 */

import { EarliestTimer } from '../../lib/earliest-timer.ts'
import { Heap } from '../../lib/heap.ts'
import type { Definition } from '../../model/task/definition.ts'
import { DEFAULT_POLICY } from '../../model/task/policy.ts'
import { NEVER, TaskRecord } from '../../model/task/record.ts'
import { CLOCKS_APART_MS, type Clock } from '../../ports/clock.ts'
import type { RunDispatcher } from '../dispatch/dispatcher.ts'
import type { TaskStore } from '../store/task-store.ts'
import type { DueLoader } from '../timers/due-loader.ts'
import { isEarly, type LiveRecord, type LiveRun } from './live-run.ts'
import { isImmediate, type OrderHorizon } from './order-horizon.ts'

interface OrderedTasksParts {
  readonly horizon: OrderHorizon
  readonly store: Pick<TaskStore<LiveRun>, 'peek' | 'rangeOf' | 'loadForEngine' | 'release'>
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  /** Epoch ms. */
  readonly now: () => number
  readonly isRead: DueLoader<LiveRun>['isRead']
  readonly dispatcher: () => Pick<RunDispatcher<LiveRun>, 'hold' | 'release'>
  /** Takes up a record whose turn has come. */
  readonly adopt: (record: LiveRecord) => void
  /** Something was read: the turn must be ended. */
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void
}

/** A task that waits. */
interface Place {
  readonly id: string
  /** Epoch ms: when it was due, or accepted if that was later; 0: it has begun before. */
  readonly at: number
  /** The stamp of its definition: of tasks that are due at once the one that was accepted first is first. */
  readonly stamp: number
  /** The name under which it waits for a worker. */
  readonly queue: string
  /** It begins once fewer than so many have a turn. */
  readonly width: number
}

interface Sequence {
  readonly key: string
  readonly range: number
  /** Whose turn it is. */
  readonly current: string[]
  readonly waiting: Map<string, Place>
  /** With places that are left since. */
  readonly order: Heap<Place>
  /** Delayed tasks in the sequence whose time has come. */
  readonly reached: Set<string>
}

/** It has the turn, and has left memory. */
interface Sleeper {
  readonly id: string
  readonly sequence: Sequence
  /** When it goes on, epoch ms. */
  readonly at: number
}

export class OrderedTasks {
  readonly #parts: OrderedTasksParts
  /** By handler and tenant. */
  readonly #all = new Map<string, Sequence>()
  readonly #ranges = new Map<number, Set<Sequence>>()
  /** A turn may be given. */
  #free = new Set<Sequence>()
  readonly #sleepers = new Heap<Sleeper>([], (a, b) => a.at - b.at)
  readonly #earliestTimer: EarliestTimer
  #waiting = 0

  constructor(parts: OrderedTasksParts) {
    this.#parts = parts
    this.#earliestTimer = new EarliestTimer(parts.clock, () => this.#wakeSleepers())
  }

  stop(): void {
    this.#earliestTimer.cancel()
  }

  /** Tasks that wait for others. */
  get waiting(): number {
    return this.#waiting
  }

  /** Those of a handler and a tenant. */
  waitingOf(name: string, tenant: string): number {
    return this.#all.get(keyOf({ name, tenant, policy: DEFAULT_POLICY }))?.waiting.size ?? 0
  }

  /** A task of the sequence that is accepted now gets a greater stamp: the clock of an earlier owner may have been ahead. */
  stampOf(definition: Definition): number {
    return this.#parts.horizon.stampOf(this.#parts.store.rangeOf(definition.id))
  }

  /** The time by which the task is judged due: `now`, or its due time if the clock was set back since then. */
  timeFor({ id, definition, nextAt }: LiveRecord, now: number): number {
    if (nextAt <= now || nextAt === NEVER) return now
    return isImmediate(definition) || this.#all.get(keyOf(definition))?.reached.has(id) === true
      ? nextAt
      : now
  }

  /** False: others come first, and the record is adopted again when they have ended. */
  admits(record: LiveRecord, now: number): boolean {
    this.#parts.horizon.observe(record)
    if (!isDue(record, this.timeFor(record, now))) {
      this.left(record)
      return true
    }
    const sequence = this.#sequenceOf(record)
    if (sequence.current.includes(record.id)) return true
    const isRunning = record.runs.some(run => run.state === 'running' && record.isOpen(run))
    if (sequence.current.length < widthOf(record) && isRunning) {
      this.#take(sequence, record.id)
      sequence.current.push(record.id)
      return true
    }
    this.#wait(sequence, record, now)
    return false
  }

  /** The record waits for others: it may leave memory. */
  isWaiting(record: LiveRecord): boolean {
    return this.#all.get(keyOf(record.definition))?.waiting.has(record.id) === true
  }

  hasTurn(record: LiveRecord): boolean {
    return this.#all.get(keyOf(record.definition))?.current.includes(record.id) === true
  }

  /** Whom the task waits for; undefined: for none. */
  before(record: LiveRecord): string | undefined {
    return this.isWaiting(record) ? this.#all.get(keyOf(record.definition))?.current[0] : undefined
  }

  /** The record has ended, is not due any more, or is about to have another handler or tenant. */
  left(record: LiveRecord): void {
    const sequence = this.#all.get(keyOf(record.definition))
    if (sequence !== undefined) this.#left(sequence, record.id)
  }

  /** When the first sleeping task that has left memory continues, epoch ms. */
  get nextWakeAt(): number {
    return this.#sleepers.peek()?.at ?? Number.POSITIVE_INFINITY
  }

  clockAdvanced(): void {
    this.#setWake()
  }

  /** A record that has the turn has left memory, and goes on at that instant. */
  sleeps(record: LiveRecord, at: number): void {
    const sequence = this.#all.get(keyOf(record.definition))
    if (sequence === undefined) return
    this.#sleepers.push({ id: record.id, sequence, at })
    this.#setWake()
  }

  /** Another node owns the range now. */
  released(range: number): void {
    for (const sequence of this.#ranges.get(range) ?? []) {
      for (const id of [...sequence.waiting.keys()]) this.#take(sequence, id)
      this.#all.delete(sequence.key)
      this.#free.delete(sequence)
    }
    this.#ranges.delete(range)
  }

  /** The end of a turn: gives turns to those who come next. */
  next(): void {
    if (this.#free.size === 0) return
    const { store, isRead, adopt, horizon } = this.#parts
    const toRead = new Map<string, Sequence>()
    const notRead = new Set<Sequence>()
    // A task that is given the turn may end at once, which makes its sequence free again while this loop runs.
    for (const sequence of this.#free) {
      this.#free.delete(sequence)
      const first = firstOf(sequence)
      if (first === undefined && sequence.current.length === 0) this.#forget(sequence)
      if (first === undefined || sequence.current.length >= first.width) continue
      // The clock may have been set back since.
      if (!isRead(sequence.range, Math.min(first.at, horizon.reach)) || !horizon.isScanned(sequence.range)) {
        notRead.add(sequence)
        continue
      }
      this.#take(sequence, first.id)
      sequence.current.push(first.id)
      if (first.width > 1) this.#free.add(sequence)
      const record = store.peek(first.id)
      if (record instanceof TaskRecord) adopt(record)
      else if (record === 'absent') this.#left(sequence, first.id)
      else toRead.set(first.id, sequence)
    }
    this.#free = notRead
    if (toRead.size > 0) this.#read(toRead).catch(this.#parts.failed)
  }

  async #read(wanted: ReadonlyMap<string, Sequence>): Promise<void> {
    const { store, adopt, requestTurnEnd } = this.#parts
    const ids = [...wanted.keys()]
    const records = await store.loadForEngine(ids)
    for (const [i, id] of ids.entries()) {
      const record = records[i]
      if (record === undefined || record.gone) this.#left(wanted.get(id) as Sequence, id)
      else {
        adopt(record)
        store.release(record)
      }
    }
    requestTurnEnd()
  }

  #setWake(): void {
    const { clock, now } = this.#parts
    const next = this.#sleepers.peek()
    if (next !== undefined) this.#earliestTimer.by(clock.monotonic() + Math.min(WAKE_MS_MAX, next.at - now()))
  }

  #wakeSleepers(): void {
    const now = this.#parts.now()
    const awake = new Map<string, Sequence>()
    for (
      let next = this.#sleepers.peek();
      next !== undefined && next.at <= now;
      next = this.#sleepers.peek()
    ) {
      this.#sleepers.pop()
      const { id, sequence } = next
      const isKnown = this.#all.get(sequence.key) === sequence && sequence.current.includes(id)
      if (isKnown && this.#parts.store.peek(id) === undefined) awake.set(id, sequence)
    }
    this.#setWake()
    if (awake.size > 0) this.#read(awake).catch(this.#parts.failed)
  }

  #sequenceOf({ range, definition }: LiveRecord): Sequence {
    const key = keyOf(definition)
    const known = this.#all.get(key)
    if (known !== undefined) return known
    const order = new Heap<Place>([], compare)
    const sequence: Sequence = { key, range, current: [], waiting: new Map(), order, reached: new Set() }
    this.#all.set(key, sequence)
    const ofRange = this.#ranges.get(range)
    if (ofRange === undefined) this.#ranges.set(range, new Set([sequence]))
    else ofRange.add(sequence)
    return sequence
  }

  #forget(sequence: Sequence): void {
    if (this.#all.get(sequence.key) === sequence) this.#all.delete(sequence.key)
    const ofRange = this.#ranges.get(sequence.range)
    if (ofRange?.delete(sequence) === true && ofRange.size === 0) this.#ranges.delete(sequence.range)
  }

  #wait(sequence: Sequence, record: LiveRecord, now: number): void {
    const { horizon } = this.#parts
    const { id, hlc, definition, range, nextAt } = record
    const width = widthOf(record)
    if (sequence.current.length < width) this.#free.add(sequence)
    if (sequence.waiting.has(id)) return
    const place = { id, at: placeAt(record), stamp: hlc, queue: definition.queue, width }
    if (nextAt <= now && !isImmediate(definition)) {
      sequence.reached.add(id)
      // Stamps run ahead of a clock that was set back. A delayed task with such a stamp joins the end of the sequence.
      if (place.at > now + CLOCKS_APART_MS) {
        place.stamp = horizon.stampOf(range) + 1
        place.at = place.stamp / 1000
      }
      horizon.raise(range, Math.round(place.at * 1000))
    }
    sequence.waiting.set(id, place)
    sequence.order.push(place)
    this.#waiting++
    this.#parts.dispatcher().hold(place.queue)
  }

  #left(sequence: Sequence, id: string): void {
    this.#take(sequence, id)
    sequence.reached.delete(id)
    const turn = sequence.current.indexOf(id)
    if (turn >= 0) sequence.current.splice(turn, 1)
    if ((turn >= 0 || sequence.current.length === 0) && this.#all.get(sequence.key) === sequence)
      this.#free.add(sequence)
  }

  /** It waits no longer. */
  #take(sequence: Sequence, id: string): void {
    const place = sequence.waiting.get(id)
    if (place === undefined) return
    sequence.waiting.delete(id)
    this.#waiting--
    this.#parts.dispatcher().release(place.queue)
  }
}

/** Timers are not longer than this, ms: clocks are set, and machines sleep. */
const WAKE_MS_MAX = 60_000

/** It waits for its turn, or has it. */
export function isDue(record: LiveRecord, now: number): boolean {
  return !record.gone && (openRunOf(record) !== undefined || (!record.paused && record.nextAt <= now))
}

function openRunOf(record: LiveRecord): LiveRun | undefined {
  return record.runs.find(run => record.isOpen(run) && !isEarly(run))
}

function placeAt(record: LiveRecord): number {
  const run = openRunOf(record)
  // It had its turn before this node knew of it: others may have come before it since, resumed or tried again by hand.
  if (run !== undefined && (run.roundAttempts > 0 || (run.steps?.enteredAt ?? 0) > 0)) return 0
  if (record.definition.policy.backfill !== undefined) return record.definition.at
  // A run by hand has an instant of its own.
  return Math.max(run?.instant ?? record.nextAt, record.hlc / 1000)
}

function widthOf({ definition }: LiveRecord): number {
  return definition.policy.backfill?.concurrency ?? 1
}

function keyOf({ name, tenant = '', policy }: Pick<Definition, 'name' | 'tenant' | 'policy'>): string {
  return policy.backfill === undefined ? `${name}\0${tenant}` : policy.backfill.of
}

function firstOf({ waiting, order }: Sequence): Place | undefined {
  for (let first = order.peek(); first !== undefined; first = order.peek()) {
    if (waiting.get(first.id) === first) return first
    order.pop()
  }
  return undefined
}

function compare(a: Place, b: Place): number {
  return a.at - b.at || a.stamp - b.stamp || (a.id < b.id ? -1 : 1)
}
