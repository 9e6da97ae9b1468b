/**
 * The task store combines the records in memory, the journal and the index.
 *
 * Most tasks are short-lived and never reach the index. A task that outlives its journal segment is flushed to the
 * index (index-flush.ts). Its record is then evicted from memory unless it has a timer, is running or is pinned.
 *
 * To change a record, modify it and then call `created` or `updated`, which journal the change. `afterSync` reports
 * when the change is durable. This file connects the parts, and starts and stops them. Local writes are in
 * record-writer.ts, reads are in index-reader.ts, and replication support is in mesh-records.ts.
 *
 * In a mesh, lookups return the draft of a strict task, and its changes are proposed instead of journaled (drafts.ts).
 * User queries must not see uncommitted changes, so they use `stored`, `loadStored` and `visible`.
 */

import { CarillonError, invariant } from '../../errors.ts'
import { compactBytes } from '../../lib/bytes.ts'
import { idTimePrefix } from '../../lib/id-generator.ts'
import type { RequestDedupEntry, Update } from '../../model/task/change.ts'
import { hashText, isFollowUpId } from '../../model/task/ids/derived-ids.ts'
import { isStrict } from '../../model/task/policy/policy.ts'
import type { ProposalOutcome, Run, TaskRecord } from '../../model/task/record.ts'
import { stagedItems } from '../../model/task/staged.ts'
import { expiryOf, isTaskFinished } from '../../model/task/transitions.ts'
import type { Actors, Dot } from '../../model/task/versions.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Random } from '../../ports/random.ts'
import type { Store, StoreCursor, StoreOp } from '../../ports/store.ts'
import { RecountProgress } from './counts/recount-progress.ts'
import { TaskCounts } from './counts/task-counts.ts'
import { DeadLetters } from './dead-letters/dead-letters.ts'
import type { DeadLetter } from './dead-letters/entry.ts'
import type { EndedRun } from './history/ended-run.ts'
import { FinishedGenerations } from './history/finished-generations.ts'
import { HistoryReader } from './history/history-reader.ts'
import { HistoryTransfer } from './history/history-transfer.ts'
import { RecentResults } from './history/recent-results.ts'
import { RunHistoryStore } from './history/run-history.ts'
import { IndexedIdBounds, NextDueBounds } from './indexes/index-bounds.ts'
import { IndexFlusher, PendingRangeDeletions } from './indexes/index-flush.ts'
import {
  type DueEntry,
  type IndexFilter,
  type IndexPage,
  IndexReader,
  type RecordKey,
} from './indexes/index-reader.ts'
import { UnflushedRecords } from './indexes/unflushed-records.ts'
import { type AfterSync, Journal, REPLAYED_SEGMENT } from './journal/journal.ts'
import { hasGap } from './journal/replay.ts'
import { MeshRestartData, type RestartData, StandaloneRestartData } from './journal/restart-data.ts'
import { type ChangeSink, type LocalChanges, MeshChanges, StandaloneChanges } from './local-changes.ts'
import { Memtable } from './memtable.ts'
import { MeshRecords } from './mesh-records.ts'
import { actorOps, type Identity, markCleanShutdown, registerBoot } from './meta.ts'
import { RecordWriter } from './record-writer.ts'
import { MeshRequestLog } from './requests/mesh-request-log.ts'
import { REQUEST_LOG_SHARES, RequestLog, type Requests } from './requests/request-log.ts'
import { ApiReadTimeouts, RetryingStore, type SharedStore } from './retrying-store.ts'
import { Snapshots } from './snapshots.ts'
import type { ChangeTarget } from './strict/drafts.ts'
import type { OpenedStore, TaskStoreHost, TaskStoreOptions } from './task-store-contract.ts'

interface Ports {
  readonly store: Store
  readonly clock: Clock
  readonly random: Random
}

/** Startup needs hundreds of database reads. Concurrent reads share a round trip. */
const STARTUP_READ_CONCURRENCY = 256
/** This corresponds to about 800 small tasks, or 4 MiB of large ones. */
const EARLY_FLUSH_TOMBSTONE_BYTES = 512 * 1024
const STRICT_DEFINITION = { policy: { guarantee: 'exactly-once' } } as const
const AT_LEAST_ONCE_DEFINITION = { policy: { guarantee: 'at-least-once' } } as const
const NO_RECORDS: ReadonlySet<never> = new Set()

export class TaskStore<R extends Run> {
  readonly options: TaskStoreOptions
  readonly history: RecentResults
  readonly copiedGenerations: FinishedGenerations
  readonly requests: Requests
  readonly #ports: Ports
  readonly #host: TaskStoreHost<R>
  readonly #unflushed = new UnflushedRecords<R>()
  readonly #retryingStore: RetryingStore
  readonly #apiReads: ApiReadTimeouts
  readonly #historyReader: HistoryReader | undefined
  readonly historyTransfer: HistoryTransfer | undefined
  readonly #rangeDeletions = new PendingRangeDeletions()
  readonly #restartData: RestartData
  readonly #idBounds = new IndexedIdBounds()
  readonly nextDue = new NextDueBounds()
  #memory!: Memtable<R>
  #journal!: Journal
  #identity!: Identity
  #changes!: LocalChanges
  #writer!: RecordWriter<R>
  #mesh: MeshRecords<R> | undefined
  #reader!: IndexReader<R>
  #flusher!: IndexFlusher<R>
  #counts!: TaskCounts<R>
  #deadLetters!: DeadLetters<R>
  #snapshots!: Snapshots<R>
  /** The number of entries of the actor table that are on disk. */
  #actorsStored = 0
  #hasStarted = false
  /** True once `stop` has written everything. Further reads reject with CLOSED. */
  isClosed = false
  /** The latest segment that reached EARLY_FLUSH_TOMBSTONE_BYTES, and when it did. */
  #deletionsSeen = { segment: 0, at: 0 }

  constructor(ports: Ports, options: TaskStoreOptions, host: TaskStoreHost<R>) {
    this.#ports = ports
    this.options = options
    this.#host = host
    if (options.replicated) {
      const requests = new MeshRequestLog(
        options.requestWindowMs,
        options.requestLogBytesMax,
        options.isInDatabase,
      )
      this.requests = requests
      this.#restartData = new MeshRestartData(requests)
    } else {
      const requests = new RequestLog(options.requestWindowMs)
      this.requests = requests
      this.#restartData = new StandaloneRestartData(requests)
    }
    this.#apiReads = new ApiReadTimeouts(ports.clock, options.journal.fullPatienceMs)
    this.#retryingStore = new RetryingStore(ports.store, ports.clock, options.fullRetryMs, why => {
      // The journal does not exist yet during the first reads at startup.
      this.#journal?.setBlocked(why)
      this.#apiReads.setStoreFailure(why)
      host.full(why)
    })
    const past = options.past && new RunHistoryStore(options.past, ports.clock, this.#retryingStore)
    this.history = new RecentResults(options.history, past)
    this.#historyReader = past && new HistoryReader(past, this.#retryingStore)
    this.copiedGenerations = new FinishedGenerations(options.history, {
      results: this.history,
      clock: ports.clock,
      store: this.#retryingStore,
    })
    this.historyTransfer =
      past && new HistoryTransfer(past, this.#historyReader as HistoryReader, this.#retryingStore)
  }

  /** Starts a new boot on the open store, and replays the journal. */
  async start(): Promise<OpenedStore> {
    const { store, clock, random } = this.#ports
    const { repair, ranges, replicated, endedKeepMs, isInDatabase, journal } = this.options
    // A power failure can also leave gaps on a local disk, unless every commit is synced.
    const toleratesGaps = (isInDatabase || journal.durability === 'interval') && (await hasGap(store))
    const renew = repair || (replicated && toleratesGaps)
    const identity = await registerBoot({ store, random }, { ranges, renew, replicated })
    this.#identity = identity
    this.#actorsStored = identity.startIds.count
    const makeRun = this.#host.makeRun.bind(this.#host)
    const { history, requests } = this
    const memory = new Memtable<R>({ ranges: identity.meta.ranges, replicated, endedKeepMs })
    this.#memory = memory
    this.#reader = new IndexReader<R>({
      store: this.#retryingStore,
      clock,
      memory,
      history,
      clearing: this.#rangeDeletions,
      newest: this.#idBounds,
      flusher: () => this.#flusher,
      makeRun,
      whenUsable: ids => this.#host.whenUsable?.(ids),
      loaded: record => this.#host.loaded?.(record),
      release: record => this.release(record),
      repair,
    })
    await history.runHistory?.open(
      identity.actor.startId,
      this.#host.node ?? identity.meta.store,
      identity.fresh,
    )
    if (history.runHistory !== undefined) history.runHistory.nodesByStartId.actors = identity.startIds
    await this.#reader.loadRecentResults()
    this.#counts = new TaskCounts(memory, identity.meta)
    this.#deadLetters = new DeadLetters(this.#retryingStore, memory, this.#counts)
    memory.observer = this.#counts
    const progress = new RecountProgress(clock, line => this.#host.log?.(line))
    await this.#counts.open(this.#retryingStore, repair || toleratesGaps, progress)
    this.#journal = new Journal({ store: this.#retryingStore, clock }, this.options.journal, this.#host, {
      actor: identity.actor,
      seq: identity.meta.journalFrom,
      ranges: identity.meta.ranges,
      states: this.#restartData.snapshots(() => this.#host.rangeStates?.() ?? []),
    })
    this.#prepareFlushes(identity)
    const now = clock.now()
    const input = {
      store,
      identity,
      memory,
      requests,
      history,
      makeRun,
      now,
      repair,
      toleratesGaps,
      isInDatabase,
      bytesMax: this.options.replayBytesMax,
      writeToIndex: (records: readonly TaskRecord<R>[]) => this.#writeReplayed(records),
    }
    const replayed = await this.#restartData.replay(input, this.#unflushed)
    // In a database, a write for each copied range would delay the next commit by as many round trips.
    if (isInDatabase && this.historyTransfer !== undefined)
      this.historyTransfer.saveBeforeCommit = save => this.#journal.beforeCommit(save)
    for (const record of memory.records()) this.#unflushed.add(record, REPLAYED_SEGMENT)
    if (replayed.nextSeq > replayed.firstSeq) {
      const states = this.#restartData.adoptedStates
      this.#journal.addReplayedSegment({ ...replayed, lastSeq: replayed.nextSeq - 1, states })
    }
    this.#prepareWrites(identity)
    const concurrency = isInDatabase ? STARTUP_READ_CONCURRENCY : 1
    const count = identity.meta.ranges
    const withRecords = replicated
      ? await this.#reader.rangesWithRecords(count, concurrency)
      : new Set<number>()
    for (let range = 0; replicated && range < count; range++) {
      if (withRecords.has(range)) continue
      // Let the due loader skip the empty ranges.
      this.nextDue.resetBound(range)
      // Calls wait while a new member copies its ranges, and both sides would need a round trip per range.
      if (isInDatabase) this.#idBounds.emptyRanges.add(range)
    }
    await this.#idBounds.read(store, withRecords, idTimePrefix(now), concurrency)
    for (const [range] of memory.ranges()) withRecords.add(range)
    // A range without tasks can still have run history.
    const heldRanges = [...withRecords, ...this.#restartData.states.keys()]
    if (replicated)
      await Promise.all([
        this.historyTransfer?.open(heldRanges),
        identity.fresh || this.copiedGenerations.open(),
      ])
    this.#hasStarted = true
    const { changes: replayedChanges, cut, lack } = replayed
    return {
      replayedChanges,
      cut,
      lack,
      fresh: identity.fresh,
      states: this.#restartData.states,
      withRecords,
    }
  }

  /** The engine never adopts a record that replay evicts, so a finished task gets its expiry here. */
  async #writeReplayed(records: readonly TaskRecord<R>[]): Promise<void> {
    for (const record of records)
      if (!record.gone && isTaskFinished(record))
        record.expiresAt = expiryOf(record, this.options.history.deadMs)
    await this.#flusher.writeReplayed(records)
    await this.history.runHistory?.writeReplayed()
  }

  /** Creates the components that writes need. */
  #prepareWrites(identity: Identity): void {
    const journal = this.#journal
    const memory = this.#memory
    if (this.requests instanceof MeshRequestLog) {
      const changes = new MeshChanges(journal, identity, this.#ports.random)
      this.#changes = changes
      this.#mesh = new MeshRecords<R>(this.options, {
        generations: this.copiedGenerations,
        journal,
        memory,
        identity,
        changes,
        requests: this.requests,
        history: this.history,
        unflushed: this.#unflushed,
        clearing: this.#rangeDeletions,
        reader: this.#reader,
        host: this.#host,
        clock: this.#ports.clock,
        isOverloaded: () => this.isOverloaded,
        release: record => this.release(record),
      })
    } else this.#changes = new StandaloneChanges(journal, identity)
    this.#writer = new RecordWriter<R>({
      journal,
      memory,
      changes: this.#changes,
      mesh: this.#mesh,
      unflushed: this.#unflushed,
      history: this.history,
      requests: this.requests,
      clock: this.#ports.clock,
    })
  }

  #prepareFlushes(identity: Identity): void {
    const journal = this.#journal
    const memory = this.#memory
    this.#snapshots = new Snapshots<R>({
      savedBytesMax: this.options.snapshotBytesMax,
      index: this.#retryingStore,
      memory,
      clearing: this.#rangeDeletions,
      flusher: () => this.#flusher,
      makeRun: this.#host.makeRun.bind(this.#host),
    })
    this.#flusher = new IndexFlusher<R>({
      store: this.#snapshots,
      journal,
      unflushed: this.#unflushed,
      memory,
      history: this.history,
      meta: memory.replicated ? { ...identity.meta, mesh: true } : identity.meta,
      counts: this.#counts,
      clearing: this.#rangeDeletions,
      newest: this.#idBounds,
      nextDue: this.nextDue,
      isSegmentApplied: segment => this.#mesh?.isSegmentApplied(segment) ?? true,
      actorOps: () => this.#actorOps(),
      segmentOps: segment => this.#restartData.segmentOps(segment, this.#ports.clock.now()),
      isFlushed: (range, dot) => this.#restartData.isFlushed(range, dot),
      onFlushed: record => this.#onFlushed(record),
      failed: error => this.#host.failed(error),
      done: () => this.#host.requestTurnEnd(),
    })
  }

  get identity(): Identity {
    return this.#identity
  }

  /** This node's name in the run history, or undefined if the history is disabled. */
  get node(): string | undefined {
    return this.history.runHistory?.nodesByStartId.node
  }

  get deadLetters(): DeadLetters<R> {
    return this.#deadLetters
  }

  get snapshots(): Snapshots<R> {
    return this.#snapshots
  }

  get journal(): Journal {
    return this.#journal
  }

  get size(): number {
    return this.#memory.size
  }

  /** The error that is blocking writes, such as a full disk or an unreachable database. Undefined if writes work. */
  get writesBlockedBy(): CarillonError | undefined {
    return this.#retryingStore.writesBlockedBy
  }

  /** Store access for other modules' keys. Their writes are retried on a full disk, like the journal's. */
  get shared(): SharedStore {
    return this.#retryingStore.shared
  }

  /** True while flushing lags behind the journal. Calls that create tasks must wait then. */
  get isBehind(): boolean {
    return this.#journal.segmentsWaiting > this.options.segmentsWaitingMax
  }

  /** True if the unflushed records exceed their memory although callers are waiting. All other work must wait too. */
  get isOverloaded(): boolean {
    const { segmentsWaitingMax, segmentMemoryMax } = this.options
    return this.isBehind && this.#unflushed.bytes > (segmentsWaitingMax + 1) * segmentMemoryMax
  }

  /** The error for new tasks if delayed responses have not slowed the callers down, as with many clients or one huge list. */
  get memoryRefusal(): CarillonError | undefined {
    const { unflushedBytesMax = Number.POSITIVE_INFINITY } = this.options
    if (this.#unflushed.bytes < unflushedBytesMax) return undefined
    return new CarillonError(
      'TOO_MANY',
      `Cannot schedule more tasks: the node has ${this.#unflushed.bytes} bytes of tasks waiting to be indexed, and the limit is ${unflushedBytesMax}. Retry later with fewer tasks at a time, or raise maxMemory.`,
    )
  }

  /** The error for a call with a new `requestId`, if the request log is full. */
  requestIdRefusal(now: number, kind: keyof typeof REQUEST_LOG_SHARES): CarillonError | undefined {
    const { unflushedBytesMax = Number.POSITIVE_INFINITY, requestWindowMs } = this.options
    const bytesMax = Math.ceil(REQUEST_LOG_SHARES[kind] * unflushedBytesMax)
    // Otherwise, requests expire only during a flush, and rejected calls cause none.
    if (this.requests.callerBytes >= bytesMax) this.requests.sweep(now)
    if (this.requests.callerBytes < bytesMax) return undefined
    return new CarillonError(
      'TOO_MANY',
      `Cannot accept another requestId or Idempotency-Key: the node remembers each one for ${requestWindowMs} ms, and they have reached the limit of ${bytesMax} bytes. Retry later, schedule several tasks in one call, or raise maxMemory.`,
    )
  }

  /** While the store is overloaded, resolves after the current flush. Wait for this before loading more tasks to run. */
  memoryFreed(): Promise<void> | undefined {
    return this.isOverloaded ? this.#flusher.idle() : undefined
  }

  rangeOf(id: string, known?: number): number {
    return this.#memory.rangeOf(id, known)
  }

  // --- reading (reads for API calls reject with STORE_UNREACHABLE during a long database outage)

  /** Returns all records in memory, except finished records and outbox records. */
  records(): IterableIterator<TaskRecord<R>> {
    return this.#memory.live.values()
  }

  /** Like `records`, but may omit the one-off tasks that have no failed run. */
  recurringOrFailed(): Iterable<TaskRecord<R>> {
    return this.#memory.live.recurringOrFailed()
  }

  /** Returns the record if it is in memory, 'absent' if it does not exist, or undefined if the index must be read. */
  peek(id: string): TaskRecord<R> | 'absent' | undefined {
    const draft = this.#mesh?.drafts.find(id)
    if (draft !== undefined) return draft.gone ? 'absent' : draft
    const record = this.#reader.peek(id)
    return typeof record === 'object' ? this.workingCopyOf(record) : record
  }

  /** Like `peek`, but ignores drafts. */
  peekStored(id: string): TaskRecord<R> | 'absent' | undefined {
    return this.#reader.peek(id)
  }

  /** Returns the record if it is in memory. Otherwise, the record may still exist in the index. */
  inMemory(id: string): TaskRecord<R> | undefined {
    const record = this.#mesh?.drafts.find(id) ?? this.#memory.live.get(id)
    return record === undefined || record.gone ? undefined : this.workingCopyOf(record)
  }

  /**
   * Returns the object that the engine must modify. For a strict task in a mesh, that is a draft that holds uncommitted
   * changes. Otherwise it is the record itself.
   */
  workingCopyOf(record: TaskRecord<R>): TaskRecord<R> {
    return this.#mesh === undefined ? record : this.#mesh.drafts.of(record)
  }

  /**
   * Returns the version of a record that user queries may see. That is the working copy (draft) if all its changes are
   * committed, because it also has the queued runs. Otherwise it is the stored record.
   */
  visible(record: TaskRecord<R>): TaskRecord<R> {
    const drafts = this.#mesh?.drafts.in(record.range)
    const draft = drafts?.records.get(record.id)
    return draft === undefined || drafts?.isPending(draft) === true ? record : draft
  }

  /** Resolves when the task's proposed changes are decided or have stalled. Undefined if there are none. */
  whenCommitDecided(id: string): Promise<ProposalOutcome> | undefined {
    const draft = this.#mesh?.drafts.find(id)
    const drafts = draft && this.mesh.drafts.in(draft.range)
    if (draft === undefined || drafts?.isPending(draft) !== true) return undefined
    return new Promise(resolve => drafts.after(resolve, true))
  }

  /**
   * Returns a task's range and guarantee, for ownership checks. The task counts as strict if its record is strict or if
   * it has an uncommitted draft.
   */
  changeTargetOf(id: string): ChangeTarget {
    const record = this.#memory.live.get(id)
    const hasDraft = this.#mesh?.drafts.find(id) !== undefined
    return this.changeTargetIn(
      this.rangeOf(id),
      hasDraft || (record !== undefined && isStrict(record.definition.policy)),
    )
  }

  /** True if the task has no usable record yet, because its creation waits for a strict commit. */
  isBeingCreated(id: string): boolean {
    const draft = this.#mesh?.drafts.find(id)
    if (draft !== undefined) return draft.gone && !draft.ended
    const staged = this.#mesh === undefined ? NO_RECORDS : this.stagedRecordsIn(this.rangeOf(id))
    return (
      staged.size > 0 &&
      isFollowUpId(id) &&
      stagedItems(staged, 'follow-up').some(({ key }) => key.endsWith(hashText(id)))
    )
  }

  changeTargetIn(range: number, strict: boolean): ChangeTarget {
    return { range, definition: strict ? STRICT_DEFINITION : AT_LEAST_ONCE_DEFINITION }
  }

  /** Returns the latest known generation of a task ID, or undefined if none is known. */
  lastGenerationOf(id: string): number | undefined {
    const memory = this.#memory
    const before =
      this.#mesh?.drafts.find(id) ??
      memory.live.get(id) ??
      memory.findEndedRecord(id) ??
      memory.tombstones.get(id)
    if (before !== undefined) return before.life
    return this.history.find(id)?.life
  }

  /** Returns the records with these IDs, loading them from the index into memory if necessary. */
  load(ids: readonly string[]): Promise<Array<TaskRecord<R> | undefined>> {
    return this.#apiReads.withTimeout(() => this.loadForEngine(ids))
  }

  /** Like `load`, but waits indefinitely for an unreachable database. */
  loadForEngine(ids: readonly string[]): Promise<Array<TaskRecord<R> | undefined>> {
    const loading = this.#loadStored(ids)
    return this.#mesh === undefined
      ? loading
      : loading.then(records =>
          ids.map((id, i) => (this.peek(id) === undefined ? records[i] : this.inMemory(id))),
        )
  }

  /** Like `load`, but ignores drafts. */
  loadStored(ids: readonly string[]): Promise<Array<TaskRecord<R> | undefined>> {
    const known = ids.map(id => this.#reader.peek(id))
    if (known.includes(undefined) || this.#mesh?.hasNoDeferred === false)
      return this.#apiReads.withTimeout(() => this.#loadStored(ids))
    return Promise.resolve(known.map(each => (each === 'absent' ? undefined : each)))
  }

  #loadStored(ids: readonly string[]): Promise<Array<TaskRecord<R> | undefined>> {
    const mesh = this.#mesh
    if (mesh?.hasNoDeferred === false) {
      const applying = mesh.applyDeferredIn(new Set(ids.map(id => this.rangeOf(id))))
      if (applying !== undefined) return applying.then(() => this.#reader.load(ids))
    }
    return this.#reader.load(ids)
  }

  /** Evicts a record from memory if it is not in use and the index has its current state. */
  release(given: TaskRecord<R>): void {
    const memory = this.#memory
    const record = given.tenure === undefined ? given : memory.find(given.range, given.id)
    if (record === undefined || !memory.has(record) || record.segment !== 0 || record.pins > 0) return
    const drafts = this.#mesh?.drafts.in(record.range)
    const draft = drafts?.records.get(record.id)
    if (draft !== undefined && (draft.pins > 0 || drafts?.isPending(draft) === true)) return
    if (memory.mustRetain(record) || (!record.gone && this.#host.holds(draft ?? record))) return
    if (Number.isNaN(record.indexedDue) || this.#flusher.isWriting(record)) return
    memory.remove(record)
    this.#counts.evicted(record)
    if (record.gone) this.#mesh?.evictedEnds.add(record)
    else this.#host.evicted(record)
    if (draft === undefined) return
    drafts?.records.delete(draft.id)
    draft.indexedDue = record.indexedDue
    this.#host.evicted(draft)
  }

  /** Opens a cursor on a range's due-time index. The cursor may or may not see concurrent writes. */
  dueCursor(range: number, from: Uint8Array): StoreCursor {
    return this.#reader.dueCursor(range, from)
  }

  /** Loads the records for a page of due-time index keys into memory. */
  loadDue(keys: readonly Uint8Array[]): Promise<DueEntry<R>[]> {
    return this.memoryFreed()?.then(() => this.#reader.loadDue(keys)) ?? this.#reader.loadDue(keys)
  }

  /**
   * Resolves when the flush batch in flight is written. The due loader waits for this before it opens a cursor
   * (engine/timers/due-loader.ts).
   */
  flushBatchWritten(): Promise<void> {
    return this.#flusher.batchWritten()
  }

  /** Returns a function that checks whether a flush may have written any of the tasks since this call. */
  watchFlushes(): (tasks: () => ReadonlyArray<{ readonly id: string }>) => boolean {
    const { count } = this.#flusher
    return tasks => {
      const candidates = count === this.#flusher.count ? [] : tasks()
      return candidates.length > 0 && this.#flusher.mayHaveChanged(count, candidates)
    }
  }

  /** Resolves when no flush is running. */
  flushesIdle(): Promise<void> {
    return this.#flusher.idle()
  }

  /** Returns a task's retained finished runs, newest first. */
  endedRuns(id: string, record: TaskRecord<R> | undefined, limit: number): Promise<EndedRun[]> {
    return this.#apiReads.withTimeout(() => this.#reader.endedRuns(id, record, limit))
  }

  /** Returns the requested finished runs of active tasks in order, omitting runs that are no longer retained. */
  endedAt(wanted: ReadonlyArray<{ readonly id: string; readonly instant: number }>): Promise<EndedRun[]> {
    return this.#apiReads.withTimeout(() => this.#reader.endedAt(wanted))
  }

  /** Returns the last runs of finished tasks, omitting runs that are no longer retained. */
  lastRuns(ids: readonly string[]): Promise<EndedRun[]> {
    return this.#apiReads.withTimeout(() => this.#reader.lastRuns(ids))
  }

  /** Reads the run history with the usual timeout for API calls. Returns `fallback` if the history is disabled. */
  readHistory<T>(read: (past: HistoryReader) => Promise<T>, fallback: T): Promise<T> {
    const past = this.#historyReader
    return past === undefined ? Promise.resolve(fallback) : this.#apiReads.withTimeout(() => read(past))
  }

  /**
   * Returns a page of tasks sorted by (range, ID), optionally from one range. `end` is the cursor for the next page.
   */
  page(
    after: RecordKey | undefined,
    limit: number,
    range?: number,
  ): Promise<{ records: TaskRecord<R>[]; end: RecordKey | undefined }> {
    return this.#apiReads.withTimeout(() => this.#reader.page(after, limit, range))
  }

  get counts(): Pick<TaskCounts<R>, 'byHandler' | 'overdue' | 'hasStoredFamilies'> {
    return this.#counts
  }

  /** Like `deadLetters.pages`, with the timeout for API calls. */
  async *deadLetterPages(range?: number, after?: string): AsyncGenerator<readonly DeadLetter[]> {
    const pages = this.#deadLetters.pages(range, after)
    try {
      for (;;) {
        const { done, value } = await this.#apiReads.withTimeout(() => pages.next())
        if (done === true) return
        yield value
      }
    } finally {
      // After a timeout, the read is still pending, and closing would wait for it.
      pages.return(undefined).catch(() => undefined)
    }
  }

  /** Scans up to `limit` records that follow `after` in its range. The records in memory may be newer. */
  indexPage(after: RecordKey, limit: number, filter: IndexFilter): Promise<IndexPage<R>> {
    return this.#apiReads.withTimeout(() => this.#reader.indexPage(after, limit, filter))
  }

  // --- writing

  /** Sets the function that is called for each changed or dropped record, except drafts and deleted ranges. */
  set onChanged(listener: (record: TaskRecord<R>) => void) {
    this.#memory.onChanged = listener
  }

  /** Returns the actor of the task's next change, which callers need to build a version. */
  actorOf(task: ChangeTarget): number {
    return this.#mesh?.drafts.for(task)?.writer.actor ?? this.#changes.actorOf(task.range)
  }

  /**
   * Removes the task from the recent results. If the task's changes need consensus, this does nothing, and the removal
   * happens after the commit.
   */
  removeResult(record: TaskRecord<R>): void {
    if (this.#mesh?.drafts.for(record) === undefined) this.history.remove(record.id)
  }

  created(record: TaskRecord<R>): void {
    this.#writer.created(record)
  }

  updated(record: TaskRecord<R>, update: Update<R>): void {
    this.#writer.updated(record, update)
  }

  journalRequest(range: number, request: RequestDedupEntry): Dot {
    return this.#writer.journalRequest(range, request)
  }

  /**
   * Closes the record's finished runs. A standalone store prunes them now, and a mesh member waits until all replicas
   * have them.
   */
  closed(record: TaskRecord<R>): void {
    if (this.#mesh === undefined) record.close()
    else this.#mesh.closed(record)
  }

  afterSync(callback: AfterSync): void {
    this.#journal.afterSync(callback)
  }

  /** Called at the end of a turn. Commits the new changes, and starts an index flush if one is due. */
  flush(): void {
    // A timer can end a turn during replay. A flush would then evict records before the engine can decide on them.
    if (!this.#hasStarted) return
    if (this.#segmentMemory() >= this.options.segmentMemoryMax) this.#journal.markFull()
    this.#journal.flush()
    this.#flusher.start()
  }

  /**
   * Closes a segment that has dropped many stored tasks, because only its flush deletes them. Under light traffic, the
   * segment would neither fill up nor become idle. Call this every second.
   */
  flushDeletions(): void {
    const now = this.#ports.clock.monotonic()
    const { segment } = this.#journal
    if (this.#memory.tombstoneBytesOf(segment) < EARLY_FLUSH_TOMBSTONE_BYTES) return
    if (this.#deletionsSeen.segment !== segment) this.#deletionsSeen = { segment, at: now }
    else if (now - this.#deletionsSeen.at >= this.options.journal.idleMs) this.#journal.closeSegment()
  }

  #segmentMemory(): number {
    const { segment } = this.#journal
    return this.#unflushed.bytesOf(segment) + this.#memory.tombstoneBytesOf(segment)
  }

  /** Stops retrying blocked writes, in preparation for shutdown. */
  stopRetrying(): void {
    this.#retryingStore.stop()
  }

  /** Syncs pending changes and closes the store. The next startup finds `servedUntil` in its `identity`. */
  async stop(servedUntil?: number): Promise<void> {
    if (this.#hasStarted) {
      if (this.#retryingStore.writesBlockedBy === undefined)
        await this.#journal.drain().catch(() => undefined)
      if (this.#retryingStore.writesBlockedBy === undefined)
        await this.history.runHistory?.stop().catch(() => undefined)
      this.#retryingStore.stop()
      this.#flusher.stop()
      await this.flushesIdle()
      this.#journal.stop()
      // A failure here is harmless. Without the marker, the next startup assumes a crash.
      if (this.#retryingStore.writesBlockedBy === undefined)
        await markCleanShutdown(this.#ports.store, this.#ports.clock.now(), servedUntil).catch(
          () => undefined,
        )
    }
    this.isClosed = true
    await this.#ports.store.close()
  }

  // --- mesh members only (see mesh-records.ts)

  get actors(): Actors {
    return this.#identity.startIds
  }

  /** Sets the sink that numbers local changes. It must be set before the first change. */
  set sink(sink: ChangeSink | undefined) {
    if (this.#changes instanceof MeshChanges) this.#changes.sink = sink
  }

  get mesh(): MeshRecords<R> {
    invariant(this.#mesh !== undefined, 'a replication method was called on a standalone store')
    return this.#mesh
  }

  /** The live records of a range in memory, the outbox included. */
  rangeRecords(range: number): Iterable<TaskRecord<R>> {
    return this.#memory.range(range)?.live.values() ?? []
  }

  /** Follow-ups of the range's runs that other ranges have not acknowledged yet. */
  outboxOf(range: number): Iterable<TaskRecord<R>> {
    return this.#memory.range(range)?.outbox.values() ?? []
  }

  outboxRecord(range: number, id: string): TaskRecord<R> | undefined {
    return this.#memory.range(range)?.outbox.get(id)
  }

  /** A record of a range that is in memory, live or ended. */
  recordIn(range: number, id: string): TaskRecord<R> | undefined {
    return this.#mesh?.drafts.in(range)?.records.get(id) ?? this.stored(range, id)
  }

  /** Returns a range's committed record from memory, ignoring any uncommitted working copy. */
  stored(range: number, id: string): TaskRecord<R> | undefined {
    return this.#memory.find(range, id)
  }

  stagedRecordsIn(range: number): ReadonlySet<TaskRecord<R>> {
    return this.#memory.range(range)?.staged ?? NO_RECORDS
  }

  /** A record that stays in memory must not keep the payloads of the other tasks in its frame alive. */
  #onFlushed(record: TaskRecord<R>): void {
    if (!this.#hasStarted) return
    if (!record.gone) this.release(record)
    if (this.#memory.find(record.range, record.id) !== record) return
    record.definition.releaseFrame()
    for (const run of record.runs) run.body = compactBytes(run.body)
  }

  /** Returns the writes for actors that are not on disk yet. */
  #actorOps(): StoreOp[] {
    const { startIds } = this.#identity
    const ops = startIds.count === this.#actorsStored ? [] : actorOps(startIds, this.#actorsStored)
    this.#actorsStored = startIds.count
    return ops
  }
}
