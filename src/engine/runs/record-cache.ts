/**
 * Decides which task records stay in memory, and sets their timers. A due record that cannot be queued waits in the
 * backlog, or is evicted and reloaded later. Records that are due beyond the due loader's lookahead exist only on disk.
 */

import { type PayloadWeigher, weightOf } from '../../model/task/payload-weight.ts'
import { NEVER } from '../../model/task/record.ts'
import { recordKind } from '../../model/task/record-kind.ts'
import { isRunEnd } from '../../model/task/states.ts'
import type { RunDispatcher } from '../dispatch/dispatcher.ts'
import { DueLoader, type DueLoaderOptions } from '../timers/due-loader.ts'
import type { RecordTimers } from '../timers/record-timers.ts'
import { Backlog } from './backlog.ts'
import type { EngineContext } from './context.ts'
import { isDue, OrderedTasks } from './in-order.ts'
import type { Lifecycle } from './lifecycle.ts'
import { isPostponed, type LiveRecord, type LiveRun, startDeadlineOf } from './live-run.ts'
import { isImmediate, OrderHorizon } from './order-horizon.ts'

interface RecordCacheOptions {
  readonly dueLoader: DueLoaderOptions
  /** Maximum due records that wait in memory for queue capacity. */
  readonly backlogMax: number
  /** The dispatcher's queue capacity. */
  readonly queueMax: number
  /** How late another owner's task must be before this node treats it as overdue. */
  readonly overdueMs: number
}

interface RecordCacheParts extends EngineContext {
  readonly recordTimers: RecordTimers<LiveRun>
  readonly lifecycle: Lifecycle
  readonly weigh: PayloadWeigher
  /** Called when a record of the strict commit protocol is in memory. Such records have no timer. */
  readonly staged: (record: LiveRecord) => void
}

/**
 * Above this fraction of the record capacity, a node evicts due records that it does not own. Otherwise, another
 * owner's backlog could crowd out its own tasks.
 */
const REPLICA_EVICTION_SHARE = 1 / 2
/** An active `inOrder` task may be evicted if it will not resume within this time. */
const LONG_SLEEP_MS = 60_000
/** Evicted due records are reloaded when this fraction of the queue is free. */
const RELOAD_FREE_SHARE = 1 / 8

export class RecordCache {
  readonly #parts: RecordCacheParts
  readonly #dueLoader: DueLoader<LiveRun>
  readonly #backlog: Backlog
  readonly orderedTasks: OrderedTasks
  readonly #horizon: OrderHorizon
  /** With more records than this in memory, due records that other nodes own are evicted. */
  readonly #replicaEvictionSize: number
  /** For each range, the earliest due time of a record that was evicted after the due loader had read past it. */
  readonly #earliestEvictedDue = new Map<number, number>()
  readonly #overdueMs: number
  /** True once the records that were due at startup are loaded. */
  hasStarted = false
  /** Reports no capacity for a handler without a worker, so that its records stay in the backlog. */
  readonly #roomFor = (name: string, tenant?: string): number => {
    const { dispatcher } = this.#parts.lifecycle
    return dispatcher.hasWorker(name) ? dispatcher.roomFor(name, tenant) : 0
  }

  constructor(options: RecordCacheOptions, parts: RecordCacheParts) {
    this.#parts = parts
    const { store, clock, lifecycle, failed, requestTurnEnd } = parts
    const dispatcher = (): RunDispatcher<LiveRun> => lifecycle.dispatcher
    this.#backlog = new Backlog(options.backlogMax, dispatcher, parts.weigh)
    this.#overdueMs = options.overdueMs
    this.#dueLoader = new DueLoader<LiveRun>({ store, clock }, options.dueLoader, {
      loaded: record => lifecycle.adopt(record),
      residentCount: () => lifecycle.when.marks,
      extraWeight: () => parts.recordTimers.extraWeight,
      weightOf: record => weightOf(record.definition, parts.weigh),
      shouldReload: () => this.#backlog.shouldReload(this.#roomFor, options.queueMax * RELOAD_FREE_SHARE),
      beginReload: () => this.#backlog.beginReload(),
    })
    const adopt = (record: LiveRecord): void => {
      // Delay a FIFO task until the range's pending Raft commits finish, because its predecessor's end may be among
      // them. A task that needs Raft itself can proceed, because its start commits after that end anyway.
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
    this.#replicaEvictionSize = options.dueLoader.loadedMax * REPLICA_EVICTION_SHARE
    const now = (): number => parts.recordTimers.wall.now()
    this.#horizon = new OrderHorizon({ store, now, adopt, requestTurnEnd, failed }, options.dueLoader)
    this.orderedTasks = new OrderedTasks({
      ...{ store, clock, dispatcher, adopt, requestTurnEnd, failed },
      now,
      horizon: this.#horizon,
      isRead: (range, due) => this.#dueLoader.isRead(range, due),
    })
  }

  /** The number of due records that wait for queue capacity, a worker or their predecessors. */
  get waiting(): number {
    return this.#backlog.size + this.orderedTasks.waiting
  }

  /** True if due records that other nodes own must be evicted. */
  get #isCrowded(): boolean {
    return this.#parts.store.size + this.#parts.recordTimers.extraWeight > this.#replicaEvictionSize
  }

  get backlog(): Pick<Backlog, 'recordsOf' | 'hasEvictedOf'> {
    return this.#backlog
  }

  /** Must be called before any record is released, because `mustStayInMemory` needs the due loader's ranges. */
  prepare(ranges: number): void {
    this.#dueLoader.start(ranges)
  }

  /** Sets the timers of the records replayed from the journal, and loads the indexed records that are due soon. */
  async start(): Promise<void> {
    // Starting the timers rereads the clock, which matters after a long journal replay.
    this.#parts.recordTimers.start()
    for (const record of [...this.#parts.store.records()]) this.#parts.lifecycle.adopt(record)
    await this.#dueLoader.advance(this.#parts.clock.now())
    await this.#horizon.start(this.#parts.store.identity.meta.ranges)
    this.hasStarted = true
    this.#parts.lifecycle.attempts.heldOutcomes.releaseResolved()
  }

  async stop(): Promise<void> {
    this.orderedTasks.stop()
    await Promise.all([this.#dueLoader.stop(), this.#horizon.stop()])
  }

  /**
   * Sets the record's timer to its next due time, or clears the timer. If another node owns the record, the timer fires
   * when the record becomes overdue, so that this node can query the owner.
   */
  rearm(given: LiveRecord): void {
    const { recordTimers, ownership, store } = this.#parts
    if (given.tenure?.isOpen === false) return
    const record = store.workingCopyOf(given)
    if (record !== given) this.disarm(given)
    const kind = recordKind(record.definition)
    if (kind === 'staged' || kind === 'receipt') return this.#parts.staged(record)
    this.#parts.events.deadlines.observe(record)
    if (this.#parts.lifecycle.when.observe(record)) return
    // A run that waits for queue capacity must stay in the backlog, because no timer would wake it.
    if (this.#backlog.size > 0 && !(hasRunAwaitingQueue(record) && ownership().ownsTask(record)))
      this.#backlog.remove(record)
    if (record.definition.policy.inOrder === true) {
      this.#horizon.observe(record)
      if (!isDue(record, this.orderedTasks.dueCheckTimeFor(record, recordTimers.wall.now())))
        this.orderedTasks.remove(record)
    }
    if (record.gone || record.outbox) return recordTimers.disarm(record)
    let due = nextAttemptAt(record)
    if (!ownership().ownsTask(record)) due += this.#overdueMs
    else {
      if (record.expiresAt < due) due = record.expiresAt
      if (record.definition.policy.startWithinMs !== undefined)
        due = Math.min(due, earliestStartDeadline(record))
    }
    if (due === NEVER) recordTimers.disarm(record)
    else recordTimers.arm(record, due)
  }

  /** Clears the timer and backlog entry of a record that another object has replaced. */
  disarm(record: LiveRecord): void {
    this.#parts.recordTimers.disarm(record)
    this.#backlog.remove(record)
  }

  /**
   * Forgets the working copy of a record whose uncommitted changes were discarded. The range's FIFO order is rebuilt
   * when its records are adopted again.
   */
  discarded(draft: LiveRecord): void {
    this.disarm(draft)
    if (draft.definition.policy.inOrder === true) this.orderedTasks.released(draft.range)
  }

  /** Schedules another check of an overdue record while its owner is being queried. */
  scheduleOverdueCheck(record: LiveRecord): void {
    const { recordTimers, store } = this.#parts
    recordTimers.arm(record, recordTimers.wall.now() + this.#overdueMs)
    if (this.#isCrowded) store.release(record)
  }

  /**
   * Evicts a preloaded record that is due but cannot start. No flush will evict it, and FIFO tasks that fill the memory
   * would wait forever for the due loader to read their predecessors.
   */
  evictIfBlocked(record: LiveRecord): void {
    const isEvictable = this.#isWaitingForPredecessor(record)
      ? this.#isCrowded || weightOf(record.definition, this.#parts.weigh) > 1
      : this.#backlog.size > 0 && this.#backlog.isEvictable(record)
    // A timer here is a `startWithin` deadline, which does not fire for an evicted record.
    if (isEvictable && (record.timer < 0 || this.#isCrowded)) this.#parts.store.release(record)
  }

  /** Moves a due record to the backlog, because its queue is full or no worker has its handler. */
  defer(record: LiveRecord): void {
    this.#armStartDeadline(record)
    this.#backlog.add(record)
  }

  /**
   * Returns false if an `inOrder` task must wait for predecessors. The record is adopted again when they have ended.
   */
  admitOrdered(record: LiveRecord, now: number): boolean {
    if (this.orderedTasks.admits(record, now)) return true
    this.#armStartDeadline(record)
    return false
  }

  /** Called after the records of newly owned ranges were adopted. Makes room, and reloads the evicted due records. */
  acquired(ranges: readonly number[]): void {
    const { store } = this.#parts
    let isBehind = false
    for (const range of ranges) {
      if (this.#isCrowded)
        for (const record of store.rangeRecords(range)) this.evictIfBlocked(store.workingCopyOf(record))
      this.#horizon.acquired(range)
      const due = this.#earliestEvictedDue.get(range)
      if (due === undefined) continue
      this.#earliestEvictedDue.delete(range)
      this.#dueLoader.rewind(range, due)
      isBehind = true
    }
    if (isBehind) this.advance(this.#parts.recordTimers.wall.now())
  }

  /** Sets the timer of a blocked record to its `startWithin` deadline, or clears the timer if it has none. */
  #armStartDeadline(record: LiveRecord): void {
    this.#parts.events.deadlines.observe(record)
    const by = earliestStartDeadline(record)
    if (by === NEVER) this.#parts.recordTimers.disarm(record)
    else this.#parts.recordTimers.arm(record, by)
  }

  /** Returns true if the record must stay in memory even though it is indexed. Otherwise, the caller may evict it. */
  mustStayInMemory(record: LiveRecord): boolean {
    if (recordKind(record.definition) === 'marker') return true
    let isOpen = false
    for (const run of record.runs) {
      if (run.place !== 'idle') return true
      // A suspended or postponed run can wait for days, so it does not keep its record in memory.
      if (!isRunEnd(run.state) && run.state !== 'waiting' && !isPostponed(run)) isOpen = true
    }
    if (this.#isActiveBeyondLookahead(record)) return true
    if (this.#backlog.isEvictable(record) || this.#isWaitingForPredecessor(record)) return false
    if (!isOpen && (!this.#dueLoader.covers(record.range, record.dueAt, record.id) || this.#isAsleep(record)))
      return false
    return !this.#isCrowded || !(this.#isDueElsewhere(record) || this.#tryPostpone(record))
  }

  /** Leaves a record that only waits for its timer to the due loader, if memory is full. */
  #tryPostpone(record: LiveRecord): boolean {
    if (record.timer < 0 || isImmediate(record.definition)) return false
    if (record.definition.policy.inOrder === true && this.orderedTasks.isActive(record)) return false
    // The precautions for a run that is suspected of a crash exist only in memory.
    if (record.runs.some(({ precaution }) => precaution !== 'none')) return false
    return this.#dueLoader.tryPostpone(record.range, record.dueAt, this.#parts.recordTimers.wall.now())
  }

  /**
   * Returns true for an active `inOrder` task that the due loader would not reload in time, because the clock was set
   * back.
   */
  #isActiveBeyondLookahead(record: LiveRecord): boolean {
    if (record.definition.policy.inOrder !== true || !this.orderedTasks.isActive(record)) return false
    return !this.#dueLoader.covers(record.range, record.dueAt, record.id)
  }

  #isWaitingForPredecessor(record: LiveRecord): boolean {
    return record.definition.policy.inOrder === true && this.orderedTasks.isWaiting(record)
  }

  /** Returns true for an active `inOrder` task that will not resume for a long time. */
  #isAsleep(record: LiveRecord): boolean {
    if (record.definition.policy.inOrder !== true || !this.orderedTasks.isActive(record)) return false
    return nextAttemptAt(record) > this.#parts.recordTimers.wall.now() + LONG_SLEEP_MS
  }

  /** Returns true if the record is due and another node owns it. */
  #isDueElsewhere(record: LiveRecord): boolean {
    const { ownership, recordTimers } = this.#parts
    return record.dueAt <= recordTimers.wall.now() && !ownership().ownsTask(record)
  }

  /** Called after the record has been evicted from memory. */
  evicted(record: LiveRecord): void {
    this.#parts.recordTimers.disarm(record)
    const { range, indexedDue } = record
    if (this.#dueLoader.covers(range, indexedDue, record.id))
      this.#earliestEvictedDue.set(range, Math.min(indexedDue, this.#earliestEvictedDue.get(range) ?? NEVER))
    if (this.#isAsleep(record)) this.orderedTasks.scheduleReload(record, nextAttemptAt(record))
    if (this.#backlog.onEvicted(record))
      this.#dueLoader.markForReload(record.range, record.indexedDue, record.id)
  }

  /** Moves backlog records to the dispatcher's queues, as far as capacity allows. */
  drainBacklog(): void {
    this.orderedTasks.next()
    if (this.#backlog.size > 0)
      this.#backlog.take(this.#roomFor, record => this.#parts.lifecycle.settle(record))
    if (this.#backlog.hasEvicted) this.advance(this.#parts.recordTimers.wall.now())
  }

  advance(now: number): void {
    const { requestTurnEnd, failed } = this.#parts
    this.#dueLoader.advance(now)?.then(requestTurnEnd, failed)
  }
}

/** Returns the earliest `startWithin` deadline among the task's next occurrence and its unstarted runs. */
function earliestStartDeadline(record: LiveRecord): number {
  const { startWithinMs } = record.definition.policy
  if (startWithinMs === undefined) return NEVER
  const next = record.paused || record.nextAt === NEVER ? NEVER : record.nextAt + startWithinMs
  return Math.min(next, ...record.runs.map(startDeadlineOf))
}

function hasRunAwaitingQueue(record: LiveRecord): boolean {
  return (
    !record.gone &&
    record.runs.some(run => run.state === 'queued' && run.place === 'idle' && record.isOpen(run))
  )
}

/** Returns when the task's next attempt is due, ignoring runs that are already queued or running. */
export function nextAttemptAt(record: LiveRecord): number {
  let due = record.paused ? NEVER : record.nextAt
  for (const run of record.runs) {
    if ((run.state !== 'retrying' && run.state !== 'waiting') || run.place !== 'idle') continue
    const at = record.resumeTimeOf(run)
    if (at < due && record.isOpen(run)) due = at
  }
  return due
}
