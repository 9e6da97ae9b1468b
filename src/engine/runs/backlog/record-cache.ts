/**
 * Decides which task records stay in memory, and sets their timers. A due record that cannot be queued waits in the
 * backlog, and can then be evicted. Records that are due beyond the due loader's lookahead exist only on disk.
 */

import { hash64Hex } from '../../../lib/hash.ts'
import { type PayloadWeigher, weightOf } from '../../../model/task/payload-weight.ts'
import { NEVER } from '../../../model/task/record.ts'
import { isRunEnd } from '../../../model/task/states.ts'
import type { RunDispatcher } from '../../dispatch/dispatcher.ts'
import { hasStaleStart } from '../../store/counts/group.ts'
import { SortedLists } from '../../store/sorted-lists.ts'
import type { DueLoader, DueLoaderOptions } from '../../timers/due-loader.ts'
import type { RecordTimers } from '../../timers/record-timers.ts'
import type { EngineContext } from '../context.ts'
import type { Lifecycle } from '../lifecycle.ts'
import { isPostponed, type LiveRecord, type LiveRun, nextAttemptAt, startDeadlineOf } from '../live-run.ts'
import { ownedRangesOf } from '../ownership.ts'
import { Backlog } from './backlog.ts'
import { DueScans } from './due-scans.ts'
import { isDue } from './fifo-sequence.ts'
import { OrderedTasks } from './in-order.ts'
import { isImmediate, OrderHorizon } from './order-horizon.ts'
import type { HandlerTenant } from './overflow-counts.ts'
import { returnToBacklog, withdrawQueuedRun } from './paused-queues.ts'
import { idOfEntry } from './queue-entry.ts'
import { TimedReloads } from './timed-reloads.ts'
import { WaitingCounts } from './waiting-counts.ts'

interface RecordCacheOptions {
  readonly dueLoader: DueLoaderOptions
  readonly backlogMax: number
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
/** The number of queue entries in memory for each unit of `backlogMax`. An entry needs about 70 bytes. */
const ENTRIES_PER_UNIT = 4
/** The queue entries of earlier processes are deleted after this time, unless a new backlog needs the space sooner. */
const LEFTOVER_DELAY_MS = 600_000

export class RecordCache {
  readonly #parts: RecordCacheParts
  readonly #scans: DueScans
  readonly #dueLoader: DueLoader<LiveRun>
  readonly #lists: SortedLists
  readonly backlog: Backlog
  readonly #startDeadlines: TimedReloads
  /** Opens the occurrences of waiting tasks with `misfire: 'skip'`, so that the next owner knows that they were on time. */
  readonly #occurrenceChecks: TimedReloads
  /** The ranges that this node has owned, but no longer owns. */
  readonly #releasedRanges = new Set<number>()
  #hasObsoleteEntries = false
  /** In monotonic ms. */
  readonly #deleteLeftoversAt: number
  readonly orderedTasks: OrderedTasks
  readonly waitingCounts: WaitingCounts
  readonly #horizon: OrderHorizon
  /** With more records than this in memory, due records that other nodes own are evicted. */
  readonly #replicaEvictionSize: number
  readonly #overdueMs: number
  /** The record that `mustStayInMemory` has just found between attempts. A second check could read a later time. */
  #toReload: LiveRecord | undefined
  /** When this engine began to load tasks, in epoch ms. */
  startedAt = 0
  /** True once the first tasks of the backlog are known, so that runs can start. */
  hasStarted = false
  /** True once all records that were due at startup have been scanned. */
  hasLoaded = false
  /** True once the markers of the `when` tasks are loaded, which can be much earlier. */
  hasMarkers = false
  #isStopped = false

  constructor(options: RecordCacheOptions, parts: RecordCacheParts) {
    this.#parts = parts
    const { store, clock, lifecycle, failed, requestTurnEnd } = parts
    const dispatcher = (): RunDispatcher<LiveRun> => lifecycle.dispatcher
    const now = (): number => parts.recordTimers.wall.now()
    const isRead = (range: number, due: number): boolean => this.#dueLoader.isRead(range, due)
    const lists: SortedLists = new SortedLists(options.backlogMax * ENTRIES_PER_UNIT, {
      store: store.shared,
      requestTurnEnd,
      failed,
      processId: () => hash64Hex(store.identity.actor.startId).slice(0, 10),
      companion: () => this.orderedTasks.pager,
      mayBeDetached: entry => this.orderedTasks.pager.pages.hasRange(store.rangeOf(idOfEntry(entry))),
      isObsolete: entry => this.#releasedRanges.has(store.rangeOf(idOfEntry(entry))),
    })
    const shared = { lists, store, dispatcher, isRead, now, requestTurnEnd, failed }
    const adoptNow = (record: LiveRecord): void => lifecycle.adopt(record)
    const backpressure = (): Promise<void> | undefined =>
      this.orderedTasks.pager.hasWork
        ? lists.nextRound().then(() => lists.backpressure())
        : lists.backpressure()
    this.#lists = lists
    this.#deleteLeftoversAt = clock.monotonic() + LEFTOVER_DELAY_MS
    this.backlog = new Backlog(options.backlogMax, {
      takeBack: run => {
        if (!returnToBacklog(lifecycle, run)) return false
        this.evictIfBlocked(run.record)
        return true
      },
      ...shared,
      weigh: parts.weigh,
      adopt: adoptNow,
      cursors: () => this.#scans.cursors,
    })
    this.#startDeadlines = new TimedReloads({ ...shared, adopt: adoptNow })
    this.#occurrenceChecks = new TimedReloads({ ...shared, adopt: record => this.#checkOccurrence(record) })
    this.#overdueMs = options.overdueMs
    const markersLoaded = (): void => this.#onMarkersLoaded()
    this.#scans = new DueScans(options.dueLoader, options.backlogMax, {
      ...parts,
      backlog: this.backlog,
      backpressure,
      markersLoaded,
      cursorsAdvanced: () => this.orderedTasks.cursorsAdvanced(),
      areCursorsCrowded: () => this.orderedTasks.areCursorsCrowded,
      hasQueue: record =>
        record.definition.policy.inOrder === true
          ? isDue(record, now())
          : this.backlog.laneOf(record.definition) !== undefined,
    })
    this.#dueLoader = this.#scans.main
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
    this.#horizon = new OrderHorizon(
      { store, now, adopt, backpressure, requestTurnEnd, failed },
      options.dueLoader,
    )
    this.orderedTasks = new OrderedTasks(options.backlogMax, {
      ...shared,
      clock,
      adopt,
      withdraw: ({ runs }) => {
        for (const run of runs) withdrawQueuedRun(lifecycle, run)
      },
      horizon: this.#horizon,
      scans: this.#scans,
    })
    this.waitingCounts = this.#createWaitingCounts()
  }

  #createWaitingCounts(): WaitingCounts {
    const { store, clock, ownership } = this.#parts
    return new WaitingCounts({
      clock,
      hasStarted: () => this.hasStarted,
      cursors: () => this.#scans.cursors,
      found: (name, tenant) => this.waitingOf(name, tenant),
      excessMax: () => this.#lists.excessMax,
      stored: () =>
        store.counts.byHandler(clock.now(), ownedRangesOf(ownership(), store.identity.meta.ranges)),
    })
  }

  /** Counts the waiting tasks of a handler, or of one of its tenants. A tenant's count is exact only during `withCountsOf`. */
  waitingOf(name: string, tenant?: string): number {
    const queued = this.#parts.lifecycle.dispatcher.queues.ownWaiting(name, tenant)
    if (tenant === undefined) return queued
    return (
      queued + this.orderedTasks.waitingOf(name, tenant) + this.backlog.overflowCounts.waitingOf(name, tenant)
    )
  }

  /** Calls `use` while `waitingOf` includes these tenants' pages and overflows. If the store cannot write, the counts may be too low. */
  withCountsOf<T>(tenants: readonly HandlerTenant[], use: () => T | Promise<T>): T | Promise<T> {
    const { orderedTasks, backlog, hasUnreadTasks } = this
    const mayBeStored = hasUnreadTasks || orderedTasks.pager.isPaging || backlog.overflowCounts.isNeeded
    if (tenants.length === 0 || !mayBeStored) return use()
    return orderedTasks.withCountsOf(tenants, () => backlog.overflowCounts.withCountsOf(tenants, use))
  }

  /** The number of due records that wait for queue capacity, a worker or their predecessors. */
  get waiting(): number {
    return this.backlog.size + this.orderedTasks.waiting
  }

  /** The number of due runs that are in no queue, because they wait for another run of their task. */
  get blockedRuns(): number {
    const { store, ownership } = this.#parts
    let count = 0
    for (const stored of store.recurringOrFailed()) {
      if (!stored.definition.recurring) continue
      const record = store.workingCopyOf(stored)
      if (record.runs.length < 2 || !ownership().ownsTask(record)) continue
      // `waiting` already counts one run of a task in the backlog.
      count += Math.max(0, record.runs.filter(isAwaitingQueue).length - (this.backlog.has(record) ? 1 : 0))
    }
    return count
  }

  /** Every task that is due before this time has been read from the index. */
  get loadedUntil(): number {
    return this.#dueLoader.completeUntil
  }

  /** True if the queues may lack owned tasks that were due at the restart or the takeover. */
  get hasUnreadTasks(): boolean {
    return !this.hasStarted || this.#scans.hasUnreadTasks
  }

  isUnscanned({ range, dueAt }: LiveRecord): boolean {
    return !this.#dueLoader.isRead(range, dueAt)
  }

  /** True while the backlog lacks tasks that the scan after a restart or a takeover has yet to find. */
  get isCatchingUp(): boolean {
    return !this.hasLoaded || this.#scans.isCatchingUp
  }

  /** True if due records that other nodes own must be evicted. */
  get #isCrowded(): boolean {
    return this.#parts.store.size + this.#parts.recordTimers.extraWeight > this.#replicaEvictionSize
  }

  /** When an evicted task must next be loaded, in epoch ms. */
  get nextWakeAt(): number {
    return Math.min(this.orderedTasks.nextWakeAt, this.#startDeadlines.nextAt, this.#occurrenceChecks.nextAt)
  }

  /** Must be called before any record is released, because `mustStayInMemory` needs the due loader's ranges. */
  prepare(ranges: number): void {
    this.#dueLoader.start(ranges)
    this.#parts.store.counts.overdue.scan = this.#dueLoader
  }

  /**
   * Sets the timers of the records replayed from the journal, and loads the indexed records that are due soon. Resolves
   * when tasks can start. With a large backlog, that is before the scan ends.
   */
  async start(): Promise<{ readonly loaded: Promise<void> }> {
    const { recordTimers, store, lifecycle } = this.#parts
    // Starting the timers rereads the clock, which matters after a long journal replay.
    recordTimers.start()
    this.startedAt = recordTimers.wall.now()
    for (const record of [...store.records()]) lifecycle.adopt(record)
    const { opened, loaded: scan } = this.#scans.start()
    await opened
    if (!this.#isStopped) await this.#horizon.start(store.identity.meta.ranges)
    if (this.#isStopped) return { loaded: scan }
    this.hasStarted = true
    this.backlog.start()
    this.#onMarkersLoaded()
    return { loaded: scan.then(() => this.#onLoaded()) }
  }

  #onLoaded(): void {
    if (this.#isStopped) return
    this.hasLoaded = true
    this.backlog.rescanning()
  }

  #onMarkersLoaded(): void {
    if (this.hasMarkers) return
    this.hasMarkers = true
    this.#parts.lifecycle.attempts.heldOutcomes.releaseResolved()
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    const reloads = [this.#startDeadlines, this.#occurrenceChecks]
    await Promise.all(
      [this.orderedTasks, this.#scans, this.#horizon, this.backlog, ...reloads, this.#lists].map(part =>
        part.stop(),
      ),
    )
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
    const kind = record.definition.kind
    if (kind === 'staged' || kind === 'receipt') return this.#parts.staged(record)
    // An outbox record has the ID of the delivered task, so it must not change any state of that task.
    if (record.outbox) return recordTimers.disarm(record)
    this.#parts.events.deadlines.observe(record)
    if (this.#parts.lifecycle.when.observe(record)) return
    // A run that waits for queue capacity must stay in the backlog, because no timer would wake it.
    if (this.backlog.hasRecords && !(hasRunAwaitingQueue(record) && ownership().ownsTask(record)))
      this.backlog.remove(record)
    if (record.definition.policy.inOrder === true) {
      this.#horizon.observe(record)
      this.orderedTasks.removeUnlessDue(record, recordTimers.wall.now())
    }
    if (record.gone) return recordTimers.disarm(record)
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

  /** Clears the timer of a record that another object has replaced. */
  disarm(record: LiveRecord): void {
    this.#parts.recordTimers.disarm(record)
  }

  /**
   * Forgets the working copy of a record whose uncommitted changes were discarded. The range's FIFO order is rebuilt
   * when its records are adopted again.
   */
  discarded(draft: LiveRecord): void {
    this.disarm(draft)
    this.backlog.remove(draft)
    if (draft.definition.policy.inOrder === true) this.orderedTasks.released(draft.range)
  }

  /** Schedules another check of a due record that this node cannot start now. */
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
      : this.backlog.isEvictable(record)
    if (isEvictable) this.#parts.store.release(record)
  }

  /** Returns false if the task's due runs must wait in the backlog. `dueBy` is in epoch ms. */
  mayQueue(record: LiveRecord, dueBy: number): boolean {
    const { dispatcher } = this.#parts.lifecycle
    const { definition } = record
    const { queue, tenant, recurring } = definition
    // Startup finds tasks range by range. The backlog sorts them.
    if (!this.hasStarted && !recurring && record.runs.every(run => run.attempt === 0 && run.place === 'idle'))
      return false
    // Without a worker, the lane also holds the schedules that already have their one open run.
    const isBehindLane = this.backlog.mayPrecede(definition) && (!recurring || dispatcher.hasWorker(queue))
    if (!isBehindLane && dispatcher.roomFor(queue, tenant) > 0) return true
    if (this.backlog.isTurnOf(record) && !dispatcher.limits.isTenantPaused(queue, tenant)) return true
    // In its lane, a returned run would follow the tasks that have been read ahead.
    if (record.runs.some(run => dispatcher.reclaimsPlace(run))) return true
    // A task whose runs are all queued or running needs no room.
    return nextAttemptAt(record) > dueBy && !hasRunAwaitingQueue(record)
  }

  /** Moves a due record to the backlog, because its queue is full or no worker has its handler. */
  defer(record: LiveRecord): void {
    this.#armStartDeadline(record)
    this.backlog.add(record)
    this.#scheduleOccurrenceCheck(record)
  }

  /** Schedules a check for the due time of the next occurrence, or for its misfire threshold if it is already due. */
  #scheduleOccurrenceCheck({ id, definition, nextAt, paused }: LiveRecord): void {
    const { misfire } = definition.policy
    if (misfire.kind !== 'skip' || paused) return
    const now = this.#parts.recordTimers.wall.now()
    const at = nextAt > now ? nextAt : nextAt + misfire.afterMs
    if (at > now) this.#occurrenceChecks.add(id, at, weightOf(definition, this.#parts.weigh))
  }

  #checkOccurrence(stored: LiveRecord): void {
    const { lifecycle, recordTimers, store } = this.#parts
    const { occurrences } = lifecycle
    const [record, now] = [store.workingCopyOf(stored), recordTimers.wall.now()]
    if (record.nextAt > now || !this.backlog.hasWaited(record)) return
    if (occurrences.wasOnTime(record) && occurrences.opensWithoutRoom(record, now)) lifecycle.adopt(record)
    else this.#scheduleOccurrenceCheck(record)
  }

  /**
   * Returns false if an `inOrder` task must wait for predecessors. The record is adopted again when they have ended.
   */
  admitOrdered(record: LiveRecord, now: number): boolean {
    if (this.orderedTasks.admits(record, now)) return true
    this.#armStartDeadline(record)
    return false
  }

  /** Called when this node stops owning the range. */
  released(range: number): void {
    this.#scans.released(range)
    this.orderedTasks.released(range)
    this.#releasedRanges.add(range)
    this.#hasObsoleteEntries = true
  }

  /** Called before the records of newly owned ranges are adopted. Starts to reload their evicted due records. */
  acquiring(ranges: readonly number[]): void {
    this.#scans.acquired(ranges)
  }

  /** Called after those records were adopted. Makes room for the others. */
  acquired(ranges: readonly number[]): void {
    const { store } = this.#parts
    for (const range of ranges) {
      this.#releasedRanges.delete(range)
      if (this.#isCrowded)
        for (const record of store.rangeRecords(range)) this.evictIfBlocked(store.workingCopyOf(record))
      this.#horizon.acquired(range)
    }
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
    if (record.definition.kind === 'marker' || hasStaleStart(record)) return true
    let isOpen = false
    for (const run of record.runs) {
      if (run.place !== 'idle' || this.#parts.lifecycle.attempts.heldOutcomes.has(run)) return true
      // The index still shows the attempt as running here, so the range's next owner would wait for it forever.
      if (run.hasUnwrittenLoss && run.state === 'queued') return true
      // A suspended, postponed or paused run can wait for days, so it does not keep its record in memory.
      if (!isRunEnd(run.state) && run.state !== 'waiting' && !isPostponed(run) && !record.isRunPaused(run))
        isOpen = true
    }
    const { pager } = this.orderedTasks
    const lookup = pager.join(record)
    if (lookup !== undefined) return !pager.mayEvictDuring(lookup, record)
    const holdsSequence = this.#isActiveWhilePaging(record)
    this.#toReload = holdsSequence && this.#isBetweenAttempts(record) ? record : undefined
    if (this.#toReload !== undefined || (holdsSequence && this.backlog.isEvictable(record))) return false
    if (this.#isActiveBeyondLookahead(record)) return true
    if (this.#isEvictableWhileDue(record)) return false
    if (!isOpen && (!this.#scans.covers(record) || this.#isAsleep(record))) return false
    // Replication has read this record of another owner's backlog. Without a timer, its payload counts towards no limit.
    if (record.timer < 0 && this.#scans.hasEvicted(record.range) && this.#isDueElsewhere(record)) return false
    return !this.#isCrowded || !(this.#isDueElsewhere(record) || this.#tryPostpone(record))
  }

  /** Leaves a record that only waits for its timer to the due loader, if memory is full. */
  #tryPostpone(record: LiveRecord): boolean {
    if (record.timer < 0 || isImmediate(record.definition)) return false
    if (record.definition.policy.inOrder === true && this.orderedTasks.isActive(record)) return false
    // The precautions for a run that is suspected of a crash exist only in memory.
    if (record.runs.some(({ precaution }) => precaution !== 'none')) return false
    return this.#scans.tryPostpone(record, this.#parts.recordTimers.wall.now())
  }

  /**
   * Returns true for an active `inOrder` task that the due loader would not reload in time, because the clock was set
   * back.
   */
  #isActiveBeyondLookahead(record: LiveRecord): boolean {
    if (record.definition.policy.inOrder !== true || !this.orderedTasks.isActive(record)) return false
    return !this.#dueLoader.covers(record.range, record.dueAt, record.id)
  }

  /** Returns true for an active `inOrder` task whose record keeps a sequence in memory, although not all sequences fit. */
  #isActiveWhilePaging(record: LiveRecord): boolean {
    return (
      record.definition.policy.inOrder === true &&
      this.orderedTasks.pager.isPaging &&
      this.orderedTasks.isActive(record)
    )
  }

  /** Returns true if the task only waits for a retry or for the end of a sleep. */
  #isBetweenAttempts(record: LiveRecord): boolean {
    const { recordTimers, ownership } = this.#parts
    return (
      ownership().ownsTask(record) &&
      reloadTimeOf(record) > recordTimers.wall.now() &&
      record.runs.every(
        ({ state, precaution }) => state !== 'queued' && state !== 'running' && precaution === 'none',
      )
    )
  }

  /** Returns true if a lane or a FIFO sequence holds the task's place, and loads the task at its turn. */
  #isEvictableWhileDue(record: LiveRecord): boolean {
    return this.backlog.isEvictable(record) || this.#isWaitingForPredecessor(record)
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

  /** Called when a record has been read from the index. */
  loaded(record: LiveRecord): void {
    this.backlog.loaded(record)
    if (record.definition.policy.inOrder === true) this.orderedTasks.loaded(record)
  }

  /** Returns a promise while the FIFO sequence of one of these tasks is being read. */
  sequencesRead(ids: readonly string[]): Promise<void> | undefined {
    const { pager } = this.orderedTasks
    if (!pager.hasWork) return undefined
    const records = ids.flatMap(id => this.#parts.store.inMemory(id) ?? [])
    return records.some(record => pager.join(record) !== undefined) ? pager.whenLookedUp() : undefined
  }

  /** Called after the record has been evicted from memory. */
  evicted(record: LiveRecord): void {
    const weight = weightOf(record.definition, this.#parts.weigh)
    // The timer of a waiting task is its `startWithin` deadline. Only an owner with a majority can enforce the deadline,
    // so any other node would load and evict the task in a loop.
    const { ownership, lifecycle } = this.#parts
    const hasDeadline = record.timer >= 0 && this.#isEvictableWhileDue(record)
    if (hasDeadline && ownership().ownsTask(record) && !lifecycle.majority.stops(record))
      this.#startDeadlines.add(record.id, earliestStartDeadline(record), weight)
    this.#parts.recordTimers.disarm(record)
    this.#scans.evicted(record)
    if (record === this.#toReload) this.orderedTasks.scheduleReload(record, reloadTimeOf(record), weight)
    else if (this.#isAsleep(record)) this.orderedTasks.scheduleReload(record, nextAttemptAt(record), weight)
    // A dropped task no longer waits, so it must not leave an entry behind.
    if (record.gone) return this.backlog.remove(record)
    this.backlog.evicted(record)
    if (record.definition.policy.inOrder === true) this.orderedTasks.evicted(record)
  }

  /** Moves waiting tasks to the dispatcher's queues. Called at the end of each turn. */
  drainBacklog(): void {
    if (this.#hasObsoleteEntries) this.#lists.deleteObsolete()
    this.#hasObsoleteEntries = false
    this.orderedTasks.next()
    this.backlog.refill()
    this.#startDeadlines.check()
    this.#occurrenceChecks.check()
    this.#lists.flush()
  }

  advance(now: number): void {
    if (this.#parts.clock.monotonic() >= this.#deleteLeftoversAt) this.#lists.deleteLeftovers()
    this.#scans.advance(now)
  }
}

function reloadTimeOf(record: LiveRecord): number {
  return Math.min(nextAttemptAt(record), earliestStartDeadline(record))
}

function hasRunAwaitingQueue(record: LiveRecord): boolean {
  return !record.gone && record.runs.some(isAwaitingQueue)
}

function isAwaitingQueue(run: LiveRun): boolean {
  const { record } = run
  return run.state === 'queued' && run.place === 'idle' && record.isOpen(run) && !record.isRunPaused(run)
}

/** Returns the earliest `startWithin` deadline among the task's next occurrence and its unstarted runs. */
function earliestStartDeadline(record: LiveRecord): number {
  const { startWithinMs } = record.definition.policy
  if (startWithinMs === undefined) return NEVER
  const next = record.paused || record.nextAt === NEVER ? NEVER : record.nextAt + startWithinMs
  return Math.min(next, ...record.runs.map(startDeadlineOf))
}
