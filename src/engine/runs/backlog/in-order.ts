/**
 * FIFO execution. The `inOrder` tasks of one handler and tenant form a sequence and run one at a time, oldest first. A
 * task is active from its turn until it ends permanently, including while it waits for a retry. A paused task keeps
 * its place. Before its first attempt, a task yields to an older task that is resumed or retried. All tasks of a sequence are in the same range (model/task/ids/ids.ts).
 *
 * Invariant: a task starts only after every predecessor known to the range's owner has ended. Five rules ensure this:
 * - Tasks are activated at the end of the engine's turn, so tasks that arrive together, as after a takeover, are sorted
 *   first.
 * - A task is not activated until the sequence's stored tasks have been read up to the task's due time.
 * - A task keeps its index position while it waits for a retry (TaskRecord.dueAt), so the order survives a restart.
 * - A cancelled task blocks its sequence until its worker has released the attempt.
 * - A due task stays due when the clock is set back (order-horizon.ts).
 *
 * The backfills of a task also form a sequence, and so do the children of a `run.all()` call with `concurrency`. Such a
 * sequence has a window, in which several tasks are active. Its tasks are ordered by their scheduled times.
 *
 * The record of a task that is waiting or in a long sleep may be evicted. If many tasks wait, an evicted task's position
 * moves to a tail of the sequence, which is a sorted list that can extend into the store. If there are many sequences,
 * whole sequences move to the store (sequence-pager.ts).
 */

import { Heap } from '../../../lib/collections/heap.ts'
import { EarliestTimer } from '../../../lib/time/earliest-timer.ts'
import type { Definition } from '../../../model/task/definition.ts'
import { rangeOfSequence, sequenceKeyOf } from '../../../model/task/ids/ids.ts'
import { DEFAULT_POLICY, windowOf } from '../../../model/task/policy/policy.ts'
import { NEVER, TaskRecord } from '../../../model/task/record.ts'
import { CLOCK_SKEW_TOLERANCE_MS, type Clock } from '../../../ports/clock.ts'
import type { RunDispatcher } from '../../dispatch/dispatcher.ts'
import type { SortedLists } from '../../store/sorted-lists.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import {
  compare,
  concurrencyOf,
  encode,
  type FifoSequence,
  firstWaitingEntry,
  isDue,
  mayHaveReturned,
  queuedTimesOf,
  type SequenceEntry,
  type SequenceScans,
  type SequenceTail,
  sequenceEntryOf,
  tailFor,
  waitingCountOf,
  yieldsTo,
} from './fifo-sequence.ts'
import { isImmediate, type OrderHorizon } from './order-horizon.ts'
import { idOfEntry, stampOfEntry, timeOfEntry } from './queue-entry.ts'
import { QueuedList, requeueTagOf } from './queued-list.ts'
import { SequencePager } from './sequence-pager.ts'
import type { SequenceName } from './sequence-pages.ts'
import { SequenceWaits } from './sequence-waits.ts'
import { TimedReloads } from './timed-reloads.ts'

interface OrderedTasksParts {
  readonly horizon: OrderHorizon
  readonly scans: SequenceScans
  readonly lists: SortedLists
  readonly store: Pick<
    TaskStore<LiveRun>,
    | 'peek'
    | 'inMemory'
    | 'isOverloaded'
    | 'rangeOf'
    | 'loadForEngine'
    | 'release'
    | 'writesBlockedBy'
    | 'identity'
  >
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  /** Returns the current time in epoch ms. */
  readonly now: () => number
  readonly dispatcher: () => Pick<RunDispatcher<LiveRun>, 'queues'>
  /** Passes a newly active record to the run lifecycle. */
  readonly adopt: (record: LiveRecord) => void
  /** Takes the record's queued runs out of the dispatcher. */
  readonly withdraw: (record: LiveRecord) => void
  /** Schedules a flush after records have been loaded. */
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void
}

/** An active task whose record must be read. */
interface Activation {
  readonly sequence: FifoSequence
  readonly queue: string
}

export class OrderedTasks {
  readonly #inMemoryMax: number
  readonly #parts: OrderedTasksParts
  /** The sequences, keyed by handler and tenant. */
  readonly #sequences = new Map<string, FifoSequence>()
  readonly #sequencesByRange = new Map<number, Set<FifoSequence>>()
  /** The sequences that may be able to activate a task. */
  #sequencesToAdvance = new Set<FifoSequence>()
  /** The cancelled runs whose handlers are still executing, by sequence key. */
  readonly #cancelledAttempts = new Map<string, LiveRun>()
  /** The active tasks that were evicted while they sleep or wait for a retry. */
  readonly #sleepers: TimedReloads
  readonly #earliestTimer: EarliestTimer
  /** The sequences whose next task is being read after a restart or a takeover. */
  readonly #catchingUp = new Set<FifoSequence>()
  /** Grouped by queue and priority, so that an admitted sequence keeps the priority floor of the waiting ones in place. */
  readonly #cursorWaits: SequenceWaits
  /** Grouped by range, because the scan advances each range separately. */
  readonly #scanWaits: SequenceWaits
  #hasFloors = false
  readonly pager: SequencePager
  /** The number of active tasks whose records are being read. */
  #loading = 0
  #waiting = 0

  /** Tails are used while more than `inMemoryMax` tasks wait. */
  constructor(inMemoryMax: number, parts: OrderedTasksParts) {
    this.#inMemoryMax = inMemoryMax
    this.#parts = parts
    this.#earliestTimer = new EarliestTimer(parts.clock, parts.requestTurnEnd)
    this.#sleepers = new TimedReloads(parts)
    const wake = (sequence: FifoSequence): void => {
      this.#sequencesToAdvance.add(sequence)
      parts.requestTurnEnd()
    }
    this.#cursorWaits = new SequenceWaits(wake)
    this.#scanWaits = new SequenceWaits(wake)
    this.pager = new SequencePager(Math.floor(inMemoryMax / 2), {
      ...parts,
      sequences: this.#sequences,
      advance: sequence => this.#sequencesToAdvance.add(sequence),
      mustAdvance: sequence =>
        this.#sequencesToAdvance.has(sequence) ||
        this.#cursorWaits.has(sequence) ||
        this.#cancelledAttempts.has(sequence.key) ||
        this.#scanWaits.isWaiting(sequence),
      isInLongWait: sequence => this.#cursorWaits.isInLongWait(sequence),
      isComplete: (range, at) =>
        !parts.horizon.isScanning(range) && parts.scans.isWithinReach(range, this.#dueBound(at)),
      count: (queue, by) => this.#count(queue, by),
      create: name => this.#create(name),
      forget: sequence => this.#forget(sequence),
      admits: (record, now) => this.admits(record, now),
    })
  }

  stop(): Promise<void> {
    this.#earliestTimer.stop()
    this.pager.stop()
    return this.#sleepers.stop()
  }

  get sequencesInMemory(): number {
    return this.#sequences.size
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
      const { key, active, waiting, tails } = sequence
      const queue = (waiting.values().next().value ?? tails.find(({ list }) => list.size > 0))?.queue
      const count = waitingCountOf(sequence)
      return queue === undefined || count === 0 || !isWanted(queue) ? [] : { key, queue, active, count }
    })
  }

  /** Yields the times since which the oldest waiting tasks have been queued, each with its queue name. */
  *queuedTimes(): Generator<readonly [queue: string, since: number]> {
    for (const sequence of this.#sequences.values()) yield* queuedTimesOf(sequence)
    yield* this.pager.pages.queuedTimes()
  }

  /** Counts the waiting tasks that are ahead of this task. Returns undefined if the task is not waiting. */
  async countAhead(record: LiveRecord): Promise<number | undefined> {
    const sequence = this.#sequences.get(sequenceKeyOf(record.definition))
    if (sequence === undefined || sequence.active.includes(record.id)) return undefined
    const { waiting, tails } = sequence
    const own = waiting.get(record.id) ?? (tails.length > 0 ? sequenceEntryOf(record) : undefined)
    if (own === undefined) return undefined
    const inMemory = [...waiting.values()].reduce((sum, each) => sum + Number(compare(each, own) < 0), 0)
    const inTails = await Promise.all(
      tails.map(({ list }) => this.#parts.lists.countBelow(list, encode(own))),
    )
    return inTails.reduce((sum, count) => sum + count, inMemory)
  }

  /** Counts the waiting tasks of one handler and tenant. A page is not counted, see `withCountsOf`. */
  waitingOf(name: string, tenant: string): number {
    const key = sequenceKeyOf({ name, tenant, policy: DEFAULT_POLICY })
    const sequence = this.#sequences.get(key)
    return sequence === undefined ? this.pager.admissionsTo(key) : waitingCountOf(sequence)
  }

  /** Calls `use` while `waitingOf` counts all tasks of these tasks' tenants. */
  withCountsOf<T>(
    tasks: ReadonlyArray<Pick<Definition, 'name' | 'tenant'>>,
    use: () => T | Promise<T>,
  ): Promise<T> {
    const { ranges } = this.#parts.store.identity.meta
    const names = tasks.map(({ name, tenant = '' }) => ({
      key: sequenceKeyOf({ name, tenant, policy: DEFAULT_POLICY }),
      range: rangeOfSequence(name, tenant, ranges),
    }))
    return this.pager.withSequences(names, use)
  }

  /** Moves the position of a waiting task to the tail, after its record has left memory. */
  evicted(record: LiveRecord): void {
    this.pager.evicted(record)
    const sequence = this.#sequences.get(sequenceKeyOf(record.definition))
    if (sequence !== undefined) this.pager.changed(sequence)
    if (this.#waiting <= this.#inMemoryMax) return
    const entry = sequence?.waiting.get(record.id)
    if (sequence === undefined || entry === undefined || waitingCountOf(sequence) === 1) return
    const { queue, width } = entry
    const { tails, waiting } = sequence
    // `loaded` can find only an entry that follows from the record.
    const encoded = encode(entry)
    if (encoded !== encode(sequenceEntryOf(record))) return
    const known = tailFor(sequence, entry)
    const tail = known ?? { queue, width, latestDueAt: 0, list: new QueuedList(by => this.#count(queue, by)) }
    if (known === undefined) tails.push(tail)
    this.#parts.lists.add(tail.list, encoded, true, requeueTagOf(encoded, entry.requeuedAt))
    this.#dequeue(sequence, record.id)
    if (sequence.reached.delete(record.id) && record.nextAt !== NEVER && !isImmediate(record.definition))
      tail.latestDueAt = Math.max(tail.latestDueAt, record.nextAt)
    if (sequence.order.length > 2 * waiting.size) sequence.order = new Heap([...waiting.values()], compare)
  }

  /** Takes the position of a waiting task out of the tail, so that changes to its record can update it. */
  loaded(record: LiveRecord): void {
    const lookup = this.pager.lookUp(record)
    const known = this.#sequences.get(sequenceKeyOf(record.definition))
    if (lookup === undefined && (known?.tails.length ?? 0) === 0) return
    // The record can change during the lookup.
    const { id, paused, nextAt } = record
    const entry = sequenceEntryOf(record)
    const wasDue = isDue(record, this.dueCheckTimeFor(record, this.#parts.now()))
    const takeFromTail = (sequence: FifoSequence): void => {
      const { active, waiting } = sequence
      const tail = tailFor(sequence, entry)
      if (tail === undefined || active.includes(id) || waiting.has(id)) return
      // After the clock is set back, a task in the tail can appear to be due later.
      if (!wasDue && (paused || nextAt > tail.latestDueAt)) return
      this.#parts.lists.delete(tail.list, encode(entry))
      this.#restore(sequence, entry)
    }
    if (known !== undefined) takeFromTail(known)
    else lookup?.loads.set(id, takeFromTail)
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
    const isMember = isDue(record, this.dueCheckTimeFor(record, now))
    const lookup = isMember ? this.pager.lookUp(record) : this.pager.join(record)
    if (lookup !== undefined) {
      lookup.admissions.set(record.id, now)
      this.pager.setWaiting(lookup, record, isMember)
      return false
    }
    if (!isMember) {
      this.remove(record)
      return true
    }
    const key = sequenceKeyOf(record.definition)
    const sequence = this.#sequences.get(key) ?? this.#create({ key, range: record.range })
    this.pager.changed(sequence)
    const { queue, policy } = record.definition
    if (sequence.level?.queue !== queue || sequence.level.priority < policy.priority)
      sequence.level = { queue, width: concurrencyOf(record), priority: policy.priority }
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
    return this.#sequences.get(sequenceKeyOf(record.definition))?.waiting.has(record.id) === true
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
    const lookup = record.gone ? this.pager.lookUp(record) : this.pager.join(record)
    if (lookup !== undefined) {
      lookup.changes.push(sequence => this.#remove(sequence, record.id))
      this.pager.setWaiting(lookup, record, false)
    }
    const sequence = this.#sequences.get(sequenceKeyOf(record.definition))
    if (sequence !== undefined) this.#remove(sequence, record.id)
  }

  removeUnlessDue(record: LiveRecord, now: number): void {
    if (isDue(record, this.dueCheckTimeFor(record, now))) return
    // Only the sequence knows whether the task became due before the clock was set back.
    const lookup =
      record.nextAt !== NEVER && isDue(record, record.nextAt) ? this.pager.join(record) : undefined
    if (lookup === undefined) this.remove(record)
    else lookup.changes.push(() => this.removeUnlessDue(record, now))
  }

  /** Blocks the sequence of a cancelled run until `attemptReleased` is called. The tasks in a window may overlap. */
  awaitAttempt(run: LiveRun): void {
    const { definition } = run.record
    if (windowOf(definition.policy) === undefined) this.#cancelledAttempts.set(sequenceKeyOf(definition), run)
  }

  attemptReleased(run: LiveRun): void {
    const key = sequenceKeyOf(run.record.definition)
    if (this.#cancelledAttempts.get(key) !== run) return
    this.#cancelledAttempts.delete(key)
    const sequence = this.#sequences.get(key)
    if (sequence !== undefined) this.#sequencesToAdvance.add(sequence)
    this.#parts.requestTurnEnd()
  }

  /** When the next evicted sleeping task resumes, in epoch ms. */
  get nextWakeAt(): number {
    return this.#sleepers.nextAt
  }

  clockAdvanced(): void {
    if (this.nextWakeAt !== NEVER) this.#parts.requestTurnEnd()
  }

  /** Schedules an evicted active task to be reloaded at time `at`. */
  scheduleReload({ id }: LiveRecord, at: number, weight: number): void {
    this.#sleepers.add(id, at, weight)
    this.#parts.requestTurnEnd()
  }

  /** Discards the sequences of a range that this node no longer owns. */
  released(range: number): void {
    this.pager.released(range)
    for (const [key, { record }] of this.#cancelledAttempts)
      if (record.range === range) this.#cancelledAttempts.delete(key)
    for (const sequence of this.#sequencesByRange.get(range) ?? []) {
      for (const id of [...sequence.waiting.keys()]) this.#dequeue(sequence, id)
      for (const { list } of sequence.tails) this.#parts.lists.discard(list)
      this.#forget(sequence)
    }
  }

  get areCursorsCrowded(): boolean {
    return this.#cursorWaits.isCrowded
  }

  /** Called when the cursors have ended a round or have stopped. */
  cursorsAdvanced(): void {
    for (const sequence of this.#catchingUp)
      if (this.#cursorWaits.has(sequence)) this.#sequencesToAdvance.add(sequence)
  }

  /** Activates the next task of each sequence that has capacity. Called at the end of each turn. */
  next(): void {
    this.pager.releaseBlockedCallers()
    if (this.#sequencesToAdvance.size > 0) this.#activate()
    if (this.#hasFloors || this.#catchingUp.size > 0) this.#setFloors()
    // A sequence that returned now could only join the wait, and leave again.
    if (this.#cursorWaits.waitingCount === 0) this.pager.resumeScanned(this.#loading)
    this.#scheduleWakeTimer()
    this.#sleepers.check()
  }

  /** Lower priorities must not overtake a task that is being read. The dispatcher does not know that task yet. */
  #setFloors(): void {
    const floors = new Map<string, number>()
    for (const sequence of this.#catchingUp) {
      const { level, loading } = sequence
      const isRead = !this.#sequencesToAdvance.has(sequence) && !this.#cursorWaits.has(sequence)
      if (loading === 0 && isRead) this.#catchingUp.delete(sequence)
      else if (level !== undefined)
        floors.set(level.queue, Math.max(level.priority, floors.get(level.queue) ?? level.priority))
    }
    this.#hasFloors = floors.size > 0
    this.#parts.dispatcher().queues.setPriorityFloors(floors)
  }

  /** Requires no more than the loader looks ahead, because the clock may have been set back since the task became due. */
  #dueBound(at: number): number {
    return Math.min(at, this.#parts.horizon.reach)
  }

  /** Returns the reader to wait for, if an unread task may precede the sequence's first task or may be its only task. */
  #awaitedReader(sequence: FifoSequence, first: SequenceEntry | undefined): 'cursor' | 'scan' | undefined {
    const { scans, horizon } = this.#parts
    if (first !== undefined && scans.isSequenceRead(sequence, this.#dueBound(first.at)))
      return horizon.isScanned(sequence.range) ? undefined : 'scan'
    if (scans.cursorHasMore(sequence)) return 'cursor'
    return first === undefined ? undefined : 'scan'
  }

  /** Returns true if the next turn must check the sequence again. Otherwise, its admission or its cursor wakes it. */
  #waitFor(reader: 'cursor' | 'scan', sequence: FifoSequence): boolean {
    const { level, range } = sequence
    if (reader === 'scan') {
      this.#catchingUp.delete(sequence)
      return this.#scanWaits.admit(sequence, range)
    }
    if (!this.#cursorWaits.admit(sequence, `${level?.priority} ${level?.queue}`)) return false
    this.#parts.scans.requestSequence(sequence)
    this.#catchingUp.add(sequence)
    return false
  }

  #activate(): void {
    const { store, adopt } = this.#parts
    const toRead = new Map<string, Activation>()
    const notRead = new Set<FifoSequence>()
    // An activated task may end immediately, which adds its sequence back to the set during this loop.
    for (const sequence of this.#sequencesToAdvance) {
      this.#sequencesToAdvance.delete(sequence)
      if (this.#cancelledAttempts.has(sequence.key)) continue
      if (!sequence.tails.every(tail => this.#restoreFirstOfTail(sequence, tail))) {
        notRead.add(sequence)
        continue
      }
      const first = firstWaitingEntry(sequence)
      const hasRoom = sequence.active.length < ((first ?? sequence.level)?.width ?? 1)
      const awaited = hasRoom ? this.#awaitedReader(sequence, first) : undefined
      if (awaited !== 'cursor') this.#cursorWaits.release(sequence)
      if (awaited !== 'scan') this.#scanWaits.release(sequence)
      if (awaited !== undefined) {
        if (this.#waitFor(awaited, sequence)) notRead.add(sequence)
        continue
      }
      if (first === undefined && sequence.active.length === 0) this.#forget(sequence)
      if (first === undefined || !hasRoom) {
        this.pager.changed(sequence)
        continue
      }
      this.#dequeue(sequence, first.id)
      sequence.active.push(first.id)
      if (first.width > 1) this.#sequencesToAdvance.add(sequence)
      const record = store.peek(first.id)
      if (record instanceof TaskRecord) adopt(record)
      else if (record === 'absent') this.#remove(sequence, first.id)
      else toRead.set(first.id, { sequence, queue: first.queue })
    }
    this.#sequencesToAdvance = notRead
    if (toRead.size > 0) this.#loadAndAdopt(toRead).catch(this.#parts.failed)
  }

  /** Ensures that the sequence's first waiting task is not in the tail. Returns false while the tail is being read. */
  #restoreFirstOfTail(sequence: FifoSequence, { list, queue, width }: SequenceTail): boolean {
    const { lists } = this.#parts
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
    if (by > 0) this.#parts.dispatcher().queues.hold(queue, by)
    else this.#parts.dispatcher().queues.release(queue, -by)
  }

  async #loadAndAdopt(wanted: ReadonlyMap<string, Activation>): Promise<void> {
    const { store, scans, adopt, requestTurnEnd } = this.#parts
    const ids = [...wanted.keys()]
    this.#loading += ids.length
    for (const { sequence, queue } of wanted.values()) {
      sequence.loading++
      // The task counts as waiting until its lane or the dispatcher counts it.
      this.#count(queue, 1)
      if (scans.hasUnreadTasks) this.#catchingUp.add(sequence)
    }
    const records = await store.loadForEngine(ids)
    this.#loading -= ids.length
    for (const { sequence, queue } of wanted.values()) {
      sequence.loading--
      this.#count(queue, -1)
    }
    for (const [i, id] of ids.entries()) {
      const record = records[i]
      if (record === undefined || record.gone) this.#remove((wanted.get(id) as Activation).sequence, id)
      else {
        adopt(record)
        store.release(record)
      }
    }
    requestTurnEnd()
  }

  /** If the next reload is already due, the end of its read starts another turn. */
  #scheduleWakeTimer(): void {
    const { clock, now } = this.#parts
    const { nextAt } = this.#sleepers
    if (nextAt === NEVER) return
    const waitMs = nextAt - now()
    if (waitMs > 0) this.#earliestTimer.fireBy(clock.monotonic() + Math.min(WAKE_MS_MAX, waitMs))
  }

  #create({ key, range }: SequenceName): FifoSequence {
    const order = new Heap<SequenceEntry>([], compare)
    const sequence: FifoSequence = {
      key,
      range,
      indexPrefix: undefined,
      level: undefined,
      loading: 0,
      active: [],
      waiting: new Map(),
      order,
      tails: [],
      reached: new Set(),
    }
    this.#sequences.set(key, sequence)
    this.pager.changed(sequence)
    const ofRange = this.#sequencesByRange.get(range)
    if (ofRange === undefined) this.#sequencesByRange.set(range, new Set([sequence]))
    else ofRange.add(sequence)
    return sequence
  }

  #forget(sequence: FifoSequence): void {
    this.#sequencesToAdvance.delete(sequence)
    this.#cursorWaits.release(sequence)
    this.#scanWaits.release(sequence)
    this.pager.forgotten(sequence)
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
    const isBlocked = windowOf(definition.policy) === undefined && sequence.active.length > 0
    if (isBlocked && mayHaveReturned(record) && firstWaitingEntry(sequence) === entry)
      this.#yieldTo(sequence, entry).catch(this.#parts.failed)
  }

  /** Makes the active task wait again if it has not started and follows the entry. A paused queue can hold it for long. */
  async #yieldTo(sequence: FifoSequence, entry: SequenceEntry): Promise<void> {
    const { store, withdraw, adopt, now, requestTurnEnd } = this.#parts
    const [id] = sequence.active as [string]
    sequence.loading++
    await store.loadForEngine([id])
    sequence.loading--
    this.pager.changed(sequence)
    const record = store.inMemory(id)
    if (record === undefined) return
    const isActive = this.#sequences.get(sequence.key) === sequence && sequence.active.includes(id)
    if (isActive && yieldsTo(record, entry)) {
      withdraw(record)
      sequence.active.splice(sequence.active.indexOf(id), 1)
      // `adopt` can be delayed, but the task must have its position before the sequence advances.
      this.#enqueue(sequence, record, now())
      adopt(record)
      requestTurnEnd()
    }
    store.release(record)
  }

  #remove(sequence: FifoSequence, id: string): void {
    this.#dequeue(sequence, id)
    sequence.reached.delete(id)
    this.pager.changed(sequence)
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

/** Caps the wake-up timer, because the clock may be changed or the machine suspended. */
const WAKE_MS_MAX = 60_000
