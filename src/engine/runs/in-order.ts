/**
 * FIFO execution. The `inOrder` tasks of one handler and tenant form a sequence and run one at a time, oldest first. A
 * task is active from its first attempt until it ends permanently, including while it waits for a retry. All tasks of a
 * sequence are in the same range (model/task/ids.ts).
 *
 * Invariant: a task starts only after every predecessor known to the range's owner has ended. Four rules ensure this:
 * - Tasks are activated at the end of the engine's turn, so tasks that arrive together, as after a takeover, are sorted
 *   first.
 * - A task is not activated until the range's due index has been read up to the task's due time.
 * - A task keeps its index position while it waits for a retry (TaskRecord.dueAt), so the order survives a restart.
 * - A due task stays due when the clock is set back (order-horizon.ts).
 *
 * The backfills of a task also form a sequence. They are ordered by occurrence, and several can be active concurrently.
 *
 * The record of a task that is waiting or in a long sleep may be evicted. If many tasks wait, an evicted task's position
 * moves to the sequence's tail, which is a sorted list that can extend into the store.
 */

import { EarliestTimer } from '../../lib/earliest-timer.ts'
import { Heap } from '../../lib/heap.ts'
import type { Definition } from '../../model/task/definition.ts'
import { DEFAULT_POLICY } from '../../model/task/policy.ts'
import { NEVER, TaskRecord } from '../../model/task/record.ts'
import { CLOCK_SKEW_TOLERANCE_MS, type Clock } from '../../ports/clock.ts'
import type { RunDispatcher } from '../dispatch/dispatcher.ts'
import type { SortedLists } from '../store/sorted-lists.ts'
import type { TaskStore } from '../store/task-store.ts'
import type { DueLoader } from '../timers/due-loader.ts'
import {
  compare,
  concurrencyOf,
  encode,
  type FifoSequence,
  firstWaitingEntry,
  isDue,
  type SequenceEntry,
  sequenceEntryOf,
  sequenceKeyOf,
  sortTimeOf,
  waitingCountOf,
} from './fifo-sequence.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'
import { isImmediate, type OrderHorizon } from './order-horizon.ts'
import { idOfEntry, stampOfEntry, timeOfEntry } from './queue-entry.ts'
import { QueuedList, requeueTagOf } from './queued-list.ts'
import { mayPrecede, UnsequencedTasks } from './unsequenced-tasks.ts'

interface OrderedTasksParts {
  readonly horizon: OrderHorizon
  readonly lists: SortedLists
  readonly store: Pick<TaskStore<LiveRun>, 'peek' | 'rangeOf' | 'loadForEngine' | 'release'>
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  /** Returns the current time in epoch ms. */
  readonly now: () => number
  readonly isRead: DueLoader<LiveRun>['isRead']
  readonly dispatcher: () => Pick<RunDispatcher<LiveRun>, 'hold' | 'release' | 'isServing' | 'waiting'>
  /** Passes a newly active record to the run lifecycle. */
  readonly adopt: (record: LiveRecord) => void
  /** Schedules a flush after records have been loaded. */
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void
}

/** An active task that was evicted from memory while it sleeps. */
interface EvictedSleepingTask {
  readonly id: string
  readonly sequence: FifoSequence
  /** When the task resumes, in epoch ms. */
  readonly at: number
}

export class OrderedTasks {
  readonly #inMemoryMax: number
  readonly #parts: OrderedTasksParts
  /** The sequences, keyed by handler and tenant. */
  readonly #sequences = new Map<string, FifoSequence>()
  readonly #sequencesByRange = new Map<number, Set<FifoSequence>>()
  /** The sequences that may be able to activate a task. */
  #sequencesToAdvance = new Set<FifoSequence>()
  readonly #sleepers = new Heap<EvictedSleepingTask>([], (a, b) => a.at - b.at)
  readonly #earliestTimer: EarliestTimer
  readonly unsequenced: UnsequencedTasks
  #waiting = 0

  /** Tails are used while more than `inMemoryMax` tasks wait. */
  constructor(inMemoryMax: number, parts: OrderedTasksParts) {
    this.#inMemoryMax = inMemoryMax
    this.#parts = parts
    this.#earliestTimer = new EarliestTimer(parts.clock, () => this.#wakeSleepers())
    this.unsequenced = new UnsequencedTasks({
      ...parts,
      freeSequences: () => Math.max(SEQUENCES_MIN, inMemoryMax / 2) - this.#sequences.size,
      isComplete: (range, at) => this.#isComplete(range, at),
      count: (queue, by) => this.#count(queue, by),
      admit: record => {
        // The task may have been replaced during the read.
        if (record.definition.policy.inOrder !== true) return
        this.#sequenceOf(record)
        this.admits(record, parts.now())
      },
      advanced: range => {
        for (const sequence of this.#sequencesByRange.get(range) ?? [])
          if (sequence.active.length === 0) this.#sequencesToAdvance.add(sequence)
      },
    })
  }

  stop(): void {
    this.#earliestTimer.stop()
    this.unsequenced.stop()
  }

  /** The number of tasks that are waiting for predecessors. */
  get waiting(): number {
    return this.#waiting
  }

  /** Lists the sequences that have waiting tasks in the wanted queues. */
  waitingSequences(
    isWanted: (queue: string) => boolean,
  ): Array<{ key: string; queue: string; active: readonly string[]; count: number }> {
    return [...this.#sequences.values()].flatMap(sequence => {
      const { key, active, waiting, tail } = sequence
      const queue = (waiting.values().next().value ?? tail)?.queue
      const count = waitingCountOf(sequence)
      return queue === undefined || count === 0 || !isWanted(queue) ? [] : { key, queue, active, count }
    })
  }

  /** Yields the times since which the oldest waiting tasks have been queued, each with its queue name. */
  *queuedTimes(): Generator<readonly [queue: string, since: number]> {
    for (const sequence of this.#sequences.values()) {
      const [first, tail] = [firstWaitingEntry(sequence), sequence.tail]
      if (tail !== undefined && tail.list.size > 0) yield [tail.queue, tail.list.queuedSince]
      if (first === undefined) continue
      // A retried task keeps its position, so the tasks behind it may have waited longer.
      const entries: Iterable<SequenceEntry> =
        first.requeuedAt > first.at ? sequence.waiting.values() : [first]
      for (const { queue, at, stamp, requeuedAt } of entries)
        yield [queue, Math.max(at, stamp / 1000, requeuedAt)]
    }
    for (const { name, list } of this.unsequenced.lists) if (list.size > 0) yield [name, list.queuedSince]
  }

  /** Counts the waiting tasks that are ahead of this task. Returns undefined if the task is not waiting. */
  async countAhead(record: LiveRecord): Promise<number | undefined> {
    const sequence = this.#sequences.get(sequenceKeyOf(record.definition))
    if (sequence === undefined || sequence.active.includes(record.id)) return undefined
    const { waiting, tail } = sequence
    const own = waiting.get(record.id) ?? (tail && sequenceEntryOf(record))
    if (own === undefined) return undefined
    const inMemory = [...waiting.values()].reduce((sum, each) => sum + Number(compare(each, own) < 0), 0)
    return inMemory + (tail === undefined ? 0 : await this.#parts.lists.countBelow(tail.list, encode(own)))
  }

  /** Counts the waiting tasks of one handler and tenant. */
  waitingOf(name: string, tenant: string): number {
    const sequence = this.#sequences.get(sequenceKeyOf({ name, tenant, policy: DEFAULT_POLICY }))
    return sequence === undefined ? 0 : waitingCountOf(sequence)
  }

  /** Moves the position of a waiting task to the tail, after its record has left memory. */
  evicted(record: LiveRecord): void {
    this.unsequenced.evicted(record)
    if (this.#waiting <= this.#inMemoryMax) return
    const sequence = this.#sequences.get(sequenceKeyOf(record.definition))
    const entry = sequence?.waiting.get(record.id)
    if (sequence === undefined || entry === undefined || waitingCountOf(sequence) === 1) return
    const { queue, width } = entry
    sequence.tail ??= { queue, width, latestDueAt: 0, list: new QueuedList(by => this.#count(queue, by)) }
    const { tail, waiting } = sequence
    // `loaded` can find only an entry that follows from the record.
    const encoded = encode(entry)
    if (tail.queue !== queue || tail.width !== width || encoded !== encode(sequenceEntryOf(record))) return
    this.#parts.lists.add(tail.list, encoded, true, requeueTagOf(encoded, entry.requeuedAt))
    this.#dequeue(sequence, record.id)
    if (sequence.reached.delete(record.id) && record.nextAt !== NEVER && !isImmediate(record.definition))
      tail.latestDueAt = Math.max(tail.latestDueAt, record.nextAt)
    if (sequence.order.length > 2 * waiting.size) sequence.order = new Heap([...waiting.values()], compare)
  }

  /** Takes the position of a waiting task out of the tail, so that changes to its record can update it. */
  loaded(record: LiveRecord): void {
    const sequence = this.#sequences.get(sequenceKeyOf(record.definition))
    if (sequence?.active.includes(record.id) === true) return
    if (canBeUnsequenced(record)) this.unsequenced.loaded(record, () => encode(sequenceEntryOf(record)))
    if (sequence?.tail === undefined) return
    this.unsequenced.remove(record)
    const entry = sequenceEntryOf(record)
    // After the clock is set back, a task in the tail can appear to be due later.
    const reachedAt = Math.max(this.#parts.now(), sequence.tail.latestDueAt)
    if (sequence.waiting.has(record.id) || !isDue(record, this.dueCheckTimeFor(record, reachedAt))) return
    this.#parts.lists.delete(sequence.tail.list, encode(entry))
    this.#restore(sequence, entry)
  }

  /**
   * Returns the timestamp that a new task in the sequence must exceed. An earlier owner's clock may have been ahead of
   * this one.
   */
  stampOf(definition: Definition): number {
    return this.#parts.horizon.stampOf(this.#parts.store.rangeOf(definition.id))
  }

  /**
   * Returns the time to use for the task's due check: `now`, or the task's due time if the clock was set back after it
   * became due.
   */
  dueCheckTimeFor({ id, definition, nextAt }: LiveRecord, now: number): number {
    if (nextAt <= now || nextAt === NEVER) return now
    return isImmediate(definition) || this.#sequences.get(sequenceKeyOf(definition))?.reached.has(id) === true
      ? nextAt
      : now
  }

  /** Returns false if the task must wait for predecessors. The record is adopted again when they have ended. */
  admits(record: LiveRecord, now: number): boolean {
    this.#parts.horizon.observe(record)
    if (!isDue(record, this.dueCheckTimeFor(record, now))) {
      this.remove(record)
      return true
    }
    this.unsequenced.remove(record)
    const needsSequence = canBeUnsequenced(record) && !this.#sequences.has(sequenceKeyOf(record.definition))
    if (needsSequence && this.unsequenced.tryAdd(record, () => encode(sequenceEntryOf(record)))) return false
    const sequence = this.#sequenceOf(record)
    if (sequence.active.includes(record.id)) return true
    const isRunning = record.runs.some(run => run.state === 'running' && record.isOpen(run))
    if (sequence.active.length < concurrencyOf(record) && isRunning) {
      this.#dequeue(sequence, record.id)
      sequence.active.push(record.id)
      return true
    }
    this.#enqueue(sequence, record, now)
    return false
  }

  /** Returns true if the task is waiting for predecessors, in which case its record may be evicted. */
  isWaiting(record: LiveRecord): boolean {
    return (
      this.#sequences.get(sequenceKeyOf(record.definition))?.waiting.has(record.id) === true ||
      this.unsequenced.has(record)
    )
  }

  isActive(record: LiveRecord): boolean {
    return this.#sequences.get(sequenceKeyOf(record.definition))?.active.includes(record.id) === true
  }

  /** Returns the ID of the active task that blocks this task, if any. */
  blockedBy(record: LiveRecord): string | undefined {
    return this.isWaiting(record)
      ? this.#sequences.get(sequenceKeyOf(record.definition))?.active[0]
      : undefined
  }

  /** Removes a task from its sequence, because it has ended, is no longer due, or is changing its handler or tenant. */
  remove(record: LiveRecord): void {
    this.unsequenced.remove(record)
    const sequence = this.#sequences.get(sequenceKeyOf(record.definition))
    if (sequence !== undefined) this.#remove(sequence, record.id)
  }

  /** When the next evicted sleeping task resumes, in epoch ms. */
  get nextWakeAt(): number {
    return this.#sleepers.peek()?.at ?? Number.POSITIVE_INFINITY
  }

  clockAdvanced(): void {
    this.#scheduleWakeTimer()
  }

  /** Schedules an evicted active task to be reloaded at time `at`. */
  scheduleReload(record: LiveRecord, at: number): void {
    const sequence = this.#sequences.get(sequenceKeyOf(record.definition))
    if (sequence === undefined) return
    this.#sleepers.push({ id: record.id, sequence, at })
    this.#scheduleWakeTimer()
  }

  /** Discards the sequences of a range that this node no longer owns. */
  released(range: number): void {
    this.unsequenced.released(range)
    for (const sequence of this.#sequencesByRange.get(range) ?? []) {
      for (const id of [...sequence.waiting.keys()]) this.#dequeue(sequence, id)
      if (sequence.tail !== undefined) this.#parts.lists.discard(sequence.tail.list)
      this.#sequences.delete(sequence.key)
      this.#sequencesToAdvance.delete(sequence)
    }
    this.#sequencesByRange.delete(range)
  }

  /** Activates the next task of each sequence that has capacity. Called at the end of each turn. */
  next(): void {
    if (this.#sequencesToAdvance.size > 0) this.#activate()
    this.unsequenced.next()
  }

  /** Returns true if the range's tasks up to this time have been read from the index. */
  #isComplete(range: number, at: number): boolean {
    const { isRead, horizon } = this.#parts
    // Require no more than the loader looks ahead, because the clock may have been set back since the task became due.
    return isRead(range, Math.min(at, horizon.reach)) && horizon.isScanned(range)
  }

  #activate(): void {
    const { store, adopt } = this.#parts
    const toRead = new Map<string, FifoSequence>()
    const notRead = new Set<FifoSequence>()
    // An activated task may end immediately, which adds its sequence back to the set during this loop.
    for (const sequence of this.#sequencesToAdvance) {
      this.#sequencesToAdvance.delete(sequence)
      if (!this.#restoreFirstOfTail(sequence)) {
        notRead.add(sequence)
        continue
      }
      const first = firstWaitingEntry(sequence)
      if (first === undefined && sequence.active.length === 0) this.#forget(sequence)
      if (first === undefined || sequence.active.length >= first.width) continue
      if (sequence.unsequenced !== undefined && mayPrecede(sequence.unsequenced, encode(first))) {
        sequence.unsequenced.delaysOtherQueue ||= first.queue !== sequence.unsequenced.name
        continue
      }
      if (!this.#isComplete(sequence.range, first.at)) {
        notRead.add(sequence)
        continue
      }
      this.#dequeue(sequence, first.id)
      sequence.active.push(first.id)
      if (first.width > 1) this.#sequencesToAdvance.add(sequence)
      const record = store.peek(first.id)
      if (record instanceof TaskRecord) adopt(record)
      else if (record === 'absent') this.#remove(sequence, first.id)
      else toRead.set(first.id, sequence)
    }
    this.#sequencesToAdvance = notRead
    if (toRead.size > 0) this.#loadAndAdopt(toRead).catch(this.#parts.failed)
  }

  /** Ensures that the sequence's first waiting task is not in the tail. Returns false while the tail is being read. */
  #restoreFirstOfTail(sequence: FifoSequence): boolean {
    if (sequence.tail === undefined) return true
    const { lists } = this.#parts
    const { list, queue, width } = sequence.tail
    lists.readHead(list)
    const head = list.at(0)
    if (head === undefined) return list.size === 0
    const entry = { id: idOfEntry(head), at: timeOfEntry(head), stamp: stampOfEntry(head), queue, width }
    const first = firstWaitingEntry(sequence)
    if (first !== undefined && compare(first, entry) < 0) return true
    this.#restore(sequence, { ...entry, requeuedAt: list.tags?.inMemory.get(head) ?? 0 })
    lists.shift(list, 1)
    return true
  }

  #restore(sequence: FifoSequence, entry: SequenceEntry): void {
    sequence.reached.add(entry.id)
    if (!sequence.waiting.has(entry.id)) this.#addWaiting(sequence, entry)
  }

  #addWaiting(sequence: FifoSequence, entry: SequenceEntry): void {
    sequence.waiting.set(entry.id, entry)
    sequence.order.push(entry)
    this.#count(entry.queue, 1)
  }

  #count(queue: string, by: number): void {
    this.#waiting += by
    if (by > 0) this.#parts.dispatcher().hold(queue, by)
    else this.#parts.dispatcher().release(queue, -by)
  }

  async #loadAndAdopt(wanted: ReadonlyMap<string, FifoSequence>): Promise<void> {
    const { store, adopt, requestTurnEnd } = this.#parts
    const ids = [...wanted.keys()]
    const records = await store.loadForEngine(ids)
    for (const [i, id] of ids.entries()) {
      const record = records[i]
      if (record === undefined || record.gone) this.#remove(wanted.get(id) as FifoSequence, id)
      else {
        adopt(record)
        store.release(record)
      }
    }
    requestTurnEnd()
  }

  #scheduleWakeTimer(): void {
    const { clock, now } = this.#parts
    const next = this.#sleepers.peek()
    if (next !== undefined)
      this.#earliestTimer.fireBy(clock.monotonic() + Math.min(WAKE_MS_MAX, next.at - now()))
  }

  #wakeSleepers(): void {
    const now = this.#parts.now()
    const awake = new Map<string, FifoSequence>()
    for (
      let next = this.#sleepers.peek();
      next !== undefined && next.at <= now;
      next = this.#sleepers.peek()
    ) {
      this.#sleepers.pop()
      const { id, sequence } = next
      const isKnown = this.#sequences.get(sequence.key) === sequence && sequence.active.includes(id)
      if (isKnown && needsWaking(this.#parts.store.peek(id))) awake.set(id, sequence)
    }
    this.#scheduleWakeTimer()
    if (awake.size > 0) this.#loadAndAdopt(awake).catch(this.#parts.failed)
  }

  #sequenceOf(record: LiveRecord): FifoSequence {
    const { range, definition } = record
    const key = sequenceKeyOf(definition)
    const known = this.#sequences.get(key)
    if (known !== undefined) return known
    const order = new Heap<SequenceEntry>([], compare)
    const unsequenced = definition.policy.backfill === undefined ? this.unsequenced.listOf(record) : undefined
    const sequence: FifoSequence = {
      key,
      range,
      unsequenced,
      active: [],
      waiting: new Map(),
      order,
      reached: new Set(),
    }
    this.#sequences.set(key, sequence)
    const ofRange = this.#sequencesByRange.get(range)
    if (ofRange === undefined) this.#sequencesByRange.set(range, new Set([sequence]))
    else ofRange.add(sequence)
    return sequence
  }

  #forget(sequence: FifoSequence): void {
    if (this.#sequences.get(sequence.key) === sequence) this.#sequences.delete(sequence.key)
    const ofRange = this.#sequencesByRange.get(sequence.range)
    if (ofRange?.delete(sequence) === true && ofRange.size === 0)
      this.#sequencesByRange.delete(sequence.range)
  }

  #enqueue(sequence: FifoSequence, record: LiveRecord, now: number): void {
    const { horizon } = this.#parts
    const { id, definition, range, nextAt } = record
    const width = concurrencyOf(record)
    if (sequence.active.length < width) this.#sequencesToAdvance.add(sequence)
    if (sequence.waiting.has(id)) return
    const entry = { ...sequenceEntryOf(record) }
    if (nextAt <= now && !isImmediate(definition)) {
      sequence.reached.add(id)
      // After the clock is set back, timestamps lie in the future. A delayed task with such a timestamp goes to the end
      // of the sequence.
      if (entry.at > now + CLOCK_SKEW_TOLERANCE_MS) {
        entry.stamp = horizon.stampOf(range) + 1
        entry.at = entry.stamp / 1000
      }
      horizon.raiseMaxTimestamp(range, Math.round(entry.at * 1000))
    }
    this.#addWaiting(sequence, entry)
  }

  #remove(sequence: FifoSequence, id: string): void {
    this.#dequeue(sequence, id)
    sequence.reached.delete(id)
    const activeIndex = sequence.active.indexOf(id)
    if (activeIndex >= 0) sequence.active.splice(activeIndex, 1)
    if ((activeIndex >= 0 || sequence.active.length === 0) && this.#sequences.get(sequence.key) === sequence)
      this.#sequencesToAdvance.add(sequence)
  }

  /** Removes the task from the sequence's waiting list. */
  #dequeue(sequence: FifoSequence, id: string): void {
    const entry = sequence.waiting.get(id)
    if (entry === undefined) return
    sequence.waiting.delete(id)
    this.#count(entry.queue, -1)
  }
}

/** The limit on sequences is never lower than this. */
const SEQUENCES_MIN = 64
/** Caps the wake-up timer, because the clock may be changed or the machine suspended. */
const WAKE_MS_MAX = 60_000

/** Returns true for a task that has not started, and that stays due even if the clock is set back. */
function canBeUnsequenced(record: LiveRecord): boolean {
  const { definition } = record
  if (
    !isImmediate(definition) ||
    definition.policy.backfill !== undefined ||
    definition.queue !== definition.name
  )
    return false
  return isDue(record, definition.at) && sortTimeOf(record) > 0
}

/** Returns true if a sleeping task has no timer. Its record is evicted, or a call has loaded it only to read it. */
function needsWaking(record: LiveRecord | 'absent' | undefined): boolean {
  if (typeof record !== 'object') return record === undefined
  return (
    record.timer < 0 &&
    record.runs.some(({ state, place }) => place === 'idle' && (state === 'waiting' || state === 'retrying'))
  )
}
