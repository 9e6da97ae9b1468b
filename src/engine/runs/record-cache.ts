/**
 * The record cache: which records are in memory, and when they are armed. A record is armed for its next due instant. If it is due, and the
 * queue has no room or no worker has its handler, it waits in the backlog, or leaves memory and is read again later. Records
 * that are due later than the due loader reads ahead lie on disk only.
 */

import { NEVER } from '../../model/task/record.ts'
import { isReceipt, isStaged } from '../../model/task/staged.ts'
import { isRunEnd } from '../../model/task/states.ts'
import type { RunDispatcher } from '../dispatch/dispatcher.ts'
import { DueLoader, type DueLoaderOptions } from '../timers/due-loader.ts'
import type { RecordTimers } from '../timers/record-timers.ts'
import { Backlog } from './backlog.ts'
import type { EngineContext } from './context.ts'
import { isDue, OrderedTasks } from './in-order.ts'
import type { Lifecycle } from './lifecycle.ts'
import { type LiveRecord, type LiveRun, startsBy } from './live-run.ts'
import { OrderHorizon } from './order-horizon.ts'
import { isMark } from './when/marks.ts'

interface RecordCacheOptions {
  readonly dueLoader: DueLoaderOptions
  /** Most due records that wait in memory for room in the queue. */
  readonly backlogMax: number
  /** As the dispatcher's own. */
  readonly queueMax: number
  /** How late a task of another owner is before that is noticed, ms. */
  readonly overdueMs: number
}

interface RecordCacheParts extends EngineContext {
  readonly recordTimers: RecordTimers<LiveRun>
  readonly lifecycle: Lifecycle
  /** A record of the strict commit protocol is in memory. No timer is armed for it. */
  readonly staged: (record: LiveRecord) => void
}

/** Above this share of what the due loader may load replicas drop what is due: in a large backlog they would load nothing of their own. */
const CROWDED_SHARE = 1 / 2
/** A task in order that goes on later than that leaves memory, ms. */
const ASLEEP_MS = 60_000
/** Due records that left memory are read again when this share of the queue is free. */
const READ_AGAIN_SHARE = 1 / 8

export class RecordCache {
  readonly #parts: RecordCacheParts
  readonly #dueLoader: DueLoader<LiveRun>
  readonly #backlog: Backlog
  readonly orderedTasks: OrderedTasks
  readonly #horizon: OrderHorizon
  /** So many records in memory leave no room for those that others have to start. */
  readonly #crowdedAt: number
  /** By range: when the first is due of the records that have left memory in spite of that. */
  readonly #away = new Map<number, number>()
  readonly #overdueMs: number
  /** All that is due first has been read. */
  hasStarted = false
  /** Runs without a worker for their handler stay where they are. */
  readonly #roomFor = (name: string, tenant?: string): number => {
    const { dispatcher } = this.#parts.lifecycle
    return dispatcher.isServed(name) ? dispatcher.roomFor(name, tenant) : 0
  }

  constructor(options: RecordCacheOptions, parts: RecordCacheParts) {
    this.#parts = parts
    const { store, clock, lifecycle, failed, requestTurnEnd } = parts
    const dispatcher = (): RunDispatcher<LiveRun> => lifecycle.dispatcher
    this.#backlog = new Backlog(options.backlogMax, dispatcher)
    this.#overdueMs = options.overdueMs
    this.#dueLoader = new DueLoader<LiveRun>({ store, clock }, options.dueLoader, {
      loaded: record => lifecycle.adopt(record),
      staying: () => lifecycle.when.marks,
      wantsBack: () => this.#backlog.wantsBack(this.#roomFor, options.queueMax * READ_AGAIN_SHARE),
      readAgain: () => this.#backlog.readAgain(),
    })
    const adopt = (record: LiveRecord): void => {
      // The predecessor may be a strict task whose end is only proposed. A strict successor's claim is committed behind that end anyway.
      const drafts =
        record.tenure === undefined && store.options.replicated
          ? store.mesh.drafts.in(record.range)
          : undefined
      if (drafts?.hasPending !== true) return lifecycle.adopt(record)
      record.pins++
      drafts.after(() => {
        record.pins--
        lifecycle.adopt(record)
      }, true)
    }
    this.#crowdedAt = options.dueLoader.loadedMax * CROWDED_SHARE
    const now = (): number => parts.recordTimers.wall.now()
    this.#horizon = new OrderHorizon({ store, now, adopt, requestTurnEnd, failed }, options.dueLoader)
    this.orderedTasks = new OrderedTasks({
      ...{ store, clock, dispatcher, adopt, requestTurnEnd, failed },
      now,
      horizon: this.#horizon,
      isRead: (range, due) => this.#dueLoader.isRead(range, due),
    })
  }

  /** Due records that wait for room in the queue, for their handler, or for others that come before them. */
  get waiting(): number {
    return this.#backlog.size + this.orderedTasks.waiting
  }

  /** Before records are released: `holds` needs the ranges. */
  prepare(ranges: number): void {
    this.#dueLoader.start(ranges)
  }

  /** Arms the records that the journal left in memory, and those of the index that are due soon. */
  async start(): Promise<void> {
    // This reads the clock: replaying may have taken long.
    this.#parts.recordTimers.start()
    for (const record of [...this.#parts.store.records()]) this.#parts.lifecycle.adopt(record)
    await this.#dueLoader.advance(this.#parts.clock.now())
    await this.#horizon.start(this.#parts.store.identity.meta.ranges)
    this.hasStarted = true
    this.#parts.lifecycle.attempts.heldOutcomes.settle()
  }

  async stop(): Promise<void> {
    this.orderedTasks.stop()
    await Promise.all([this.#dueLoader.stop(), this.#horizon.stop()])
  }

  /**
   * Arms the record for its next due instant, or disarms it. A record of another owner is armed for when it is overdue: then
   * this node has to ask why.
   */
  rearm(given: LiveRecord): void {
    const { recordTimers, ownership, store } = this.#parts
    if (given.tenure?.isOpen === false) return
    const record = store.working(given)
    if (record !== given) this.disarm(given)
    if (isStaged(record.definition) || isReceipt(record.definition)) return this.#parts.staged(record)
    if (this.#parts.lifecycle.when.sees(record)) return
    // No timer would bring back a run that waits for room.
    if (this.#backlog.size > 0 && !(hasUnofferedRun(record) && ownership().ownsTask(record)))
      this.#backlog.remove(record)
    if (record.definition.policy.inOrder === true) {
      this.#horizon.observe(record)
      if (!isDue(record, this.orderedTasks.timeFor(record, recordTimers.wall.now())))
        this.orderedTasks.left(record)
    }
    if (record.gone || record.outbox) return recordTimers.disarm(record)
    let due = startOf(record)
    if (!ownership().ownsTask(record)) due += this.#overdueMs
    else {
      if (record.expiresAt < due) due = record.expiresAt
      if (record.definition.policy.startWithinMs !== undefined) due = Math.min(due, lateFrom(record))
    }
    if (due === NEVER) recordTimers.disarm(record)
    else recordTimers.arm(record, due)
  }

  /** Another object stands for the task from now on. */
  disarm(record: LiveRecord): void {
    this.#parts.recordTimers.disarm(record)
    this.#backlog.remove(record)
  }

  /** The draft is no longer valid. The order of its range is rebuilt when the records are adopted again. */
  discarded(draft: LiveRecord): void {
    this.disarm(draft)
    if (draft.definition.policy.inOrder === true) this.orderedTasks.released(draft.range)
  }

  /** The record is overdue, and its owner is being asked why. */
  lookAgain(record: LiveRecord): void {
    const { recordTimers, store } = this.#parts
    recordTimers.arm(record, recordTimers.wall.now() + this.#overdueMs)
    if (store.size > this.#crowdedAt) store.release(record)
  }

  /** The record is due, and the queue has no room, or no worker has its handler. */
  defer(record: LiveRecord): void {
    this.#wait(record)
    this.#backlog.add(record)
  }

  /** False: tasks before it in order have not ended, and it is taken up when they have. */
  hasTurn(record: LiveRecord, now: number): boolean {
    if (this.orderedTasks.admits(record, now)) return true
    this.#wait(record)
    return false
  }

  /** This node owns these ranges now: what has left its memory meanwhile is read again. */
  acquired(ranges: readonly number[]): void {
    let isBehind = false
    for (const range of ranges) {
      this.#horizon.acquired(range)
      const due = this.#away.get(range)
      if (due === undefined) continue
      this.#away.delete(range)
      this.#dueLoader.rewind(range, due)
      isBehind = true
    }
    if (isBehind) this.advance(this.#parts.recordTimers.wall.now())
  }

  /** Its time alone does not start it. */
  #wait(record: LiveRecord): void {
    const by = lateFrom(record)
    if (by === NEVER) this.#parts.recordTimers.disarm(record)
    else this.#parts.recordTimers.arm(record, by)
  }

  /** True if the record has to stay in memory although the index has it. */
  holds(record: LiveRecord): boolean {
    if (isMark(record.definition)) return true
    let isOpen = false
    for (const run of record.runs) {
      if (run.place !== 'idle') return true
      // What waits for days does so on the disk.
      if (!isRunEnd(run.state) && run.state !== 'waiting') isOpen = true
    }
    if (this.#hasTurnOutOfReach(record)) return true
    if (this.#backlog.isLeaving(record) || this.#isWaiting(record)) return false
    if (!isOpen && (!this.#dueLoader.covers(record.range, record.dueAt, record.id) || this.#isAsleep(record)))
      return false
    return this.#parts.store.size <= this.#crowdedAt || !this.#isOthers(record)
  }

  /** The clock was set back, so the due loader would not bring this ordered task back in time. */
  #hasTurnOutOfReach(record: LiveRecord): boolean {
    if (record.definition.policy.inOrder !== true || !this.orderedTasks.hasTurn(record)) return false
    return !this.#dueLoader.covers(record.range, record.dueAt, record.id)
  }

  #isWaiting(record: LiveRecord): boolean {
    return record.definition.policy.inOrder === true && this.orderedTasks.isWaiting(record)
  }

  /** It holds its turn in order, and goes on much later. */
  #isAsleep(record: LiveRecord): boolean {
    if (record.definition.policy.inOrder !== true || !this.orderedTasks.hasTurn(record)) return false
    return startOf(record) > this.#parts.recordTimers.wall.now() + ASLEEP_MS
  }

  /** It is due, and another node has to start it. */
  #isOthers(record: LiveRecord): boolean {
    const { ownership, recordTimers } = this.#parts
    return record.dueAt <= recordTimers.wall.now() && !ownership().ownsTask(record)
  }

  /** The record has left memory. */
  evicted(record: LiveRecord): void {
    this.#parts.recordTimers.disarm(record)
    const { range, indexedDue } = record
    if (this.#dueLoader.covers(range, indexedDue, record.id))
      this.#away.set(range, Math.min(indexedDue, this.#away.get(range) ?? NEVER))
    if (this.#isAsleep(record)) this.orderedTasks.sleeps(record, startOf(record))
    if (this.#backlog.left(record)) this.#dueLoader.passedOver(record.range, record.indexedDue, record.id)
  }

  /** Queues runs that wait for room, as far as there is some. */
  takeBacklog(): void {
    this.orderedTasks.next()
    if (this.#backlog.size > 0)
      this.#backlog.take(this.#roomFor, record => this.#parts.lifecycle.settle(record))
    if (this.#backlog.hasPassedOver) this.advance(this.#parts.recordTimers.wall.now())
  }

  advance(now: number): void {
    const { requestTurnEnd, failed } = this.#parts
    this.#dueLoader.advance(now)?.then(requestTurnEnd, failed)
  }
}

/** When the first of its instants is missed that wait for their first attempt. */
function lateFrom(record: LiveRecord): number {
  const { startWithinMs } = record.definition.policy
  if (startWithinMs === undefined) return NEVER
  const next = record.paused || record.nextAt === NEVER ? NEVER : record.nextAt + startWithinMs
  return Math.min(next, ...record.runs.map(startsBy))
}

function hasUnofferedRun(record: LiveRecord): boolean {
  return (
    !record.gone &&
    record.runs.some(run => run.state === 'queued' && run.place === 'idle' && record.isOpen(run))
  )
}

/** When the next attempt of the record starts, apart from those that run or are queued. */
export function startOf(record: LiveRecord): number {
  let due = record.paused ? NEVER : record.nextAt
  for (const run of record.runs) {
    if ((run.state !== 'retrying' && run.state !== 'waiting') || run.place !== 'idle') continue
    const at = record.goesOnAt(run)
    if (at < due && record.isOpen(run)) due = at
  }
  return due
}
