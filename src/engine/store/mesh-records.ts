/**
 * The task store's interface to replication. It applies remote changes immediately or later (deferred-changes.ts),
 * merges copied records and deletes ranges. Every operation is journaled first. record-retention.ts decides when a
 * finished record is dropped, and replica-reads.ts loads records for replication.
 */

import { InvariantError, isTransientStoreError, storeFailed } from '../../errors.ts'
import { ByteReader, CopyBuffers, CorruptBytes, tryDecode } from '../../lib/bytes.ts'
import {
  type Change,
  definesTask,
  readChange,
  readChangeTaskId,
  readCreatedLife,
  type Update,
} from '../../model/task/change.ts'
import { readDefinitionRequest } from '../../model/task/definition.ts'
import { requestNumberOf } from '../../model/task/ids/derived-ids.ts'
import { mergeRun } from '../../model/task/merge.ts'
import { Run, type TaskRecord } from '../../model/task/record.ts'
import { isRunEnd } from '../../model/task/states.ts'
import type { Actors } from '../../model/task/versions.ts'
import type { Clock } from '../../ports/clock.ts'
import { type ChangeBatch, changesOf } from '../../protocols/replication/change-batch.ts'
import type {
  CopyVectors,
  RangeState,
  RecordHead,
  ReplicaRecords,
} from '../../protocols/replication/replica-host.ts'
import { encodeState } from '../../protocols/replication/state-codec.ts'
import type { VersionVector } from '../../protocols/replication/version-vector.ts'
import {
  type ApplyResult,
  ChangeApplier,
  ENDED_RUNS_MAX,
  inheritActions,
  recordRequests,
} from './change-applier.ts'
import {
  type DeferredBatch,
  DeferredChanges,
  type DeferredTask,
  FinishedRuns,
  taskIdsOf,
} from './deferred-changes.ts'
import { EvictedEnds } from './evicted-ends.ts'
import { type FinishedGenerations, isGenerationsPage } from './history/finished-generations.ts'
import type { RecentResults, RecentResultsOptions } from './history/recent-results.ts'
import type { PendingRangeDeletions } from './indexes/index-flush.ts'
import type { IndexReader } from './indexes/index-reader.ts'
import { ReadQuota } from './indexes/read-quota.ts'
import type { UnflushedRecords } from './indexes/unflushed-records.ts'
import type { Journal } from './journal/journal.ts'
import { JOURNAL_ENTRY_KIND } from './journal/journal-blob.ts'
import type { MeshChanges } from './local-changes.ts'
import { type Memtable, memoryOf, RECORD_OVERHEAD_BYTES } from './memtable.ts'
import type { Identity } from './meta.ts'
import { canonicalRecordString, decodeFromReplica, encodeForReplica, headOf } from './record-codec.ts'
import { restoreDots } from './record-dots.ts'
import {
  mayGetLateSteps,
  RecordRetention,
  type RecordRetentionHost,
  type RecordRetentionOptions,
} from './record-retention.ts'
import { type PageCallback, type RecordPage, ReplicaReads } from './replica-reads.ts'
import {
  decodeCopiedRequests,
  type MeshRequestLog,
  recordCopiedRequests,
} from './requests/mesh-request-log.ts'
import { Drafts, type DraftsHost } from './strict/drafts.ts'

interface MeshRecordsOptions extends RecordRetentionOptions {
  readonly history: RecentResultsOptions
  readonly segmentMemoryMax: number
}

/** Callbacks through which the store notifies the engine of replicated changes. */
export interface MeshRecordsHost<R extends Run> extends DraftsHost<R>, RecordRetentionHost {
  /** Called when a record leaves memory, because it was flushed to the index or deleted. */
  evicted(record: TaskRecord<R>): void
  failed(error: unknown): void
  /** Asks the engine to run its end-of-turn processing after asynchronous work. */
  requestTurnEnd(): void
  /** Called after a remote change or a copied record was applied. */
  applied?(applied: ApplyResult<R>): void
  published?(published: PublishedChange<R>): void
  /** Called when a deferred change cannot be decoded. The version vector already counts it as applied. */
  unreadable?(range: number, actor: number, n: number): void
  /** Called when a record is dropped because a range copy shows that its task has finished. */
  endedElsewhere?(record: TaskRecord<R>): void
  beforeCopy?(range: number, id: string): void
}

/** A committed strict change that this node has applied from a proposal. */
export interface PublishedChange<R extends Run> extends ApplyResult<R> {
  readonly record: TaskRecord<R>
  readonly change: Change
  /** The change has created the record. */
  readonly isNew: boolean
  /** True if the run history stored a finished run from this change, instead of only counting it. */
  readonly hasPastRun: boolean
  /**
   * This node's working copy of the task. Undefined if the change was proposed before this node last acquired the
   * range.
   */
  readonly draft: TaskRecord<R> | undefined
}

interface MeshRecordsParts<R extends Run> {
  readonly journal: Journal
  readonly memory: Memtable<R>
  readonly identity: Identity
  readonly changes: MeshChanges
  readonly requests: MeshRequestLog
  readonly history: RecentResults
  readonly generations: FinishedGenerations
  readonly unflushed: UnflushedRecords<R>
  readonly clearing: PendingRangeDeletions
  readonly reader: IndexReader<R>
  readonly clock: Clock
  readonly host: MeshRecordsHost<R>
  readonly isOverloaded: () => boolean
  /** Evicts a record from memory unless it is still in use. */
  readonly release: (record: TaskRecord<R>) => void
}

/**
 * Deferred changes older than this may be applied. They belong to long-lived tasks and would otherwise fill the memory.
 */
const DEFER_MS_MIN = 1000
/**
 * A range's deferred changes are applied once the oldest has waited this long. A longer wait means fewer, larger
 * batches.
 */
const DEFER_MS_MAX = 1500
/**
 * A batch of overdue changes is filled up to this size with newer ones. A larger batch saves disk reads but delays due
 * runs.
 */
const APPLY_BATCH_CHANGES = 64
/**
 * How often the runs of deferred, finished tasks are decoded. Waiting saves work, because only a handler's newest runs
 * are retained.
 */
const HISTORY_DECODE_INTERVAL_MS = 2000
const NO_CHANGES = new ByteReader(new Uint8Array(0))
const ALL = Number.POSITIVE_INFINITY
const NONE = Number.NEGATIVE_INFINITY

export class MeshRecords<R extends Run> implements ReplicaRecords {
  readonly #parts: MeshRecordsParts<R>
  readonly #applier: ChangeApplier<R>
  readonly drafts: Drafts<R>
  readonly #actors: Actors
  readonly #makeRun: (record: TaskRecord<R>, instant: number, manual: boolean) => R
  /**
   * Pooled buffers for copies of definitions. Long-lived records do not pin the pool, because they are evicted and
   * later reloaded.
   */
  readonly #definitionBuffers = new CopyBuffers(4 * 1024)
  readonly #deferred = new DeferredChanges()
  /** Beyond this size no more changes are deferred, and waiting ones are applied. */
  readonly #deferredBytesMax: number
  readonly #finishedRuns: FinishedRuns
  /** For each range, the pending read of the records that its next deferred changes need. */
  readonly #pendingLoadByRange = new Map<number, Promise<void>>()
  readonly #readQuota: ReadQuota
  readonly #retention: RecordRetention<R>
  readonly #reads: ReplicaReads<R>
  readonly evictedEnds: EvictedEnds
  #nextHistoryDecodeAt = NONE
  #isStopped = false

  constructor(options: MeshRecordsOptions, parts: MeshRecordsParts<R>) {
    this.#parts = parts
    this.#deferredBytesMax = 2 * options.segmentMemoryMax
    this.#readQuota = new ReadQuota(options.segmentMemoryMax)
    const { memory, unflushed, history, requests, identity, host } = parts
    this.#actors = identity.startIds
    this.#makeRun = host.makeRun.bind(host)
    const actors = this.#actors
    this.#applier = new ChangeApplier<R>({
      memory,
      unflushed,
      history,
      requests,
      actors,
      makeRun: this.#makeRun,
    })
    this.drafts = new Drafts(memory, actors, host)
    requests.proposed = this.drafts
    this.#finishedRuns = new FinishedRuns(history, actors.learning, options.history.completedMax)
    this.#retention = new RecordRetention(options, {
      ...parts,
      applier: this.#applier,
      drafts: this.drafts,
      deferred: this.#deferred,
    })
    this.#reads = new ReplicaReads({
      ...parts,
      applyDeferred: range => this.applyDeferred(range),
      release: record => {
        this.#retention.dropIfExpired(record)
        parts.release(record)
      },
    })
    this.evictedEnds = new EvictedEnds(options.endedKeepMs, this.#reads)
  }

  stop(): void {
    this.#isStopped = true
    this.#reads.stop()
  }

  get isLazy(): boolean {
    return this.#parts.journal.isLazy
  }

  /** Calls `done` once the journal is synced. If the disk is full, this keeps waiting until the write succeeds. */
  afterSync(done: () => void): void {
    const { journal, host } = this.#parts
    journal.syncNext()
    journal.afterSync(error => {
      if (error === undefined) {
        done()
        host.requestTurnEnd()
      } else if (isTransientStoreError(error) && !journal.hasFailed) this.afterSync(done)
    })
  }

  learnActor(startId: Uint8Array): number {
    return this.#actors.learn(startId)
  }

  nameOf(actor: number): string {
    return this.#actors.nameOf(actor)
  }

  // --- local changes

  mintActor(range: number): number {
    return this.#parts.changes.mintActor(range)
  }

  /** Creates an additional actor for this process. */
  newActor(): number {
    return this.#parts.changes.newActor()
  }

  /** Journals and applies the changes of a committed proposal. */
  publish(range: number, { actor, n, bytes }: ChangeBatch): void {
    const { journal } = this.#parts
    journal.beginRemote(range, n, this.#actors.startIdOf(actor), JOURNAL_ENTRY_KIND.remoteBatch).bytes(bytes)
    journal.endEntry()
    const reader = new ByteReader(bytes)
    const now = this.#parts.clock.now()
    const own = this.drafts.nextProposal(range, actor)
    for (let next = n; reader.remaining > 0; next++) {
      const known = own?.definitions[next - own.n]
      // Prime the memtable's cache with the known range, so that it need not hash the ID again.
      if (known !== undefined) this.#parts.memory.rangeOf(known.id, known.range)
      const change =
        known === undefined
          ? this.#decodeChange(reader.lenBytes(bytes.length))
          : withOwnBodies(readChange(reader.nested(), this.#actors.learning, known))
      this.#publish(range, actor, next, change, now)
    }
  }

  #publish(range: number, actor: number, n: number, change: Change, now: number): void {
    const { journal, history, host } = this.#parts
    const { historyRunCount } = history
    const applied = this.#applier.change(range, actor, n, change, now)
    const { record, before, ended, forgotten } = this.#markUnflushed(applied, journal.segment)
    const draft = this.drafts.published(range, change.id, n)
    if (record === undefined) return
    const isNew = change.definition !== undefined && record.rev === 1
    host.published?.({
      record,
      before,
      ended,
      forgotten,
      change,
      isNew,
      hasPastRun: history.historyRunCount > historyRunCount,
      draft,
    })
  }

  /** Inserts a new record into the memtable, before its creation is journaled. */
  place(record: TaskRecord<R>): void {
    this.#applier.replace(record)
  }

  created(record: TaskRecord<R>): void {
    const { caller, madeAt } = record.definition
    this.#recordRequest(record, caller, requestNumberOf(record.definition, record.outbox), madeAt, undefined)
  }

  updated(record: TaskRecord<R>, { request }: Update<R>): void {
    if (request === undefined) return
    this.#recordRequest(record, request.caller, request.n, this.#parts.clock.now(), request.answer)
  }

  /**
   * Call this after journaling the end of a task. It gives the record the same state that other replicas will compute,
   * and retains the record until they all have the change.
   */
  ended(record: TaskRecord<R>, update: Update<R>): void {
    const { memory, history } = this.#parts
    const { range, dotActor: actor, dotN: n } = record
    for (const run of update.runs ?? []) {
      if (record.runs.includes(run)) {
        run.actor = actor
        run.n = n
      } else {
        const options = { actor, n, range, makeRun: this.#makeRun, compareActors: this.#actors.compare }
        mergeRun(record, run, record.version, options)
      }
    }
    record.ended = true
    // If the task ended with a run, its earlier runs are retained along with that run (History.add).
    if (record.kept.length > 0 && (update.runs?.length ?? 0) === 0) {
      history.removeEarlierRuns(record)
      record.kept = []
    }
    this.updated(record, update)
    // Drop a temporary record of the strict commit protocol immediately, because no late change can revive it. Other
    // records stay until all replicas know that they finished.
    if (record.definition.kind === 'staged') this.#retention.drop(record)
    else memory.put(record)
  }

  /**
   * Whether the record can be dropped as soon as its run ends. That holds for a one-off task that only this boot has
   * written. As on a standalone node, the end is journaled without a schedule position, which replay interprets as a
   * deletion.
   */
  canDropImmediately(record: TaskRecord<R>): boolean {
    const { range, id, definition, pastDots, kept } = record
    if (definition.recurring || kept.length > 0 || pastDots.length > 0) return false
    if (record.gone || record.timesVersion !== undefined || record.hasOpenRequestedRun) return false
    if (!this.#parts.changes.isOnlyWriter(record) || mayGetLateSteps(record)) return false
    return !this.#retention.hasDeferredChanges(range, id)
  }

  /** Drops a record that passed `canDropImmediately`, after its end was journaled. */
  dropFinished(record: TaskRecord<R>, run: R): void {
    run.n = record.dotN
    record.ended = true
    this.#applier.drop(record, this.#parts.journal.segment)
    this.#parts.host.dropped?.(record.range, record.life)
  }

  closed(record: TaskRecord<R>): void {
    record.advanceClosedWatermark()
    record.pruneOldest(ENDED_RUNS_MAX)
    if (record.tenure === undefined) this.#parts.memory.markPrunable(record)
  }

  #recordRequest(
    { range, dotActor: actor, dotN: n }: TaskRecord<R>,
    caller: string,
    number: number,
    at: number,
    answer: string | undefined,
  ): void {
    this.#parts.requests.learn(caller, number, at, answer, { range, actor, n })
  }

  // --- remote changes

  /** Returns the task ID of an encoded change. Throws CorruptBytes. */
  idOf(bytes: Uint8Array): string {
    return readChangeTaskId(new ByteReader(bytes))
  }

  /**
   * Journals and applies another actor's change. Throws CorruptBytes without changing anything if the bytes are
   * malformed.
   */
  apply(range: number, actor: number, n: number, bytes: Uint8Array): void {
    const { journal } = this.#parts
    const change = this.#decodeChange(bytes)
    const out = journal.beginRemote(range, n, this.#actors.startIdOf(actor))
    out.bytes(bytes)
    journal.endEntry()

    this.#reportApplied(
      range,
      change,
      this.#applyChange(range, actor, n, change, journal.segment),
      journal.segment,
    )
  }

  /** Remembers the requests of a change that is never applied. Throws CorruptBytes. */
  #recordRequestsOf(range: number, actor: number, n: number, bytes: Uint8Array): void {
    const { requests, memory, clock } = this.#parts
    const change = this.#decodeChange(bytes)
    recordRequests(requests, change, { range, actor, n }, memory.isOutbox(range, change.id), clock.now())
  }

  #applyChange(range: number, actor: number, n: number, change: Change, segment: number): ApplyResult<R> {
    this.drafts.onRemoteChange(range, change.id)
    return this.#markUnflushed(
      this.#applier.change(range, actor, n, change, this.#parts.clock.now()),
      segment,
    )
  }

  /**
   * Notifies the engine of an applied change. If the change restores a record that lost an ID conflict, that record is
   * reported too.
   */
  #reportApplied(range: number, change: Change, applied: ApplyResult<R>, segment: number): void {
    const { host, history } = this.#parts
    // The merge ignores the runs of a superseded generation, so only other replicas have them in their history.
    if (applied.record === undefined && change.runs.some(({ state }) => isRunEnd(state)))
      history.runHistory?.onIncomplete(range, false)
    host.applied?.(applied)
    const reinstated =
      applied.record?.outbox === false ? this.#applier.restoreDisplaced(range, change) : undefined
    if (reinstated === undefined) return
    this.#markUnflushed(reinstated, segment)
    host.applied?.(reinstated)
  }

  #decodeChange(bytes: Uint8Array): Change {
    // Copy the definition and the results. The record references these bytes, and would otherwise keep the whole frame
    // in memory.
    const { learning } = this.#actors
    if (definesTask(bytes)) return readChange(new ByteReader(this.#definitionBuffers.copy(bytes)), learning)
    return withOwnBodies(readChange(new ByteReader(bytes), learning))
  }

  /** Returns and clears the flag that says that the range's replicas may differ and must compare their records. */
  takeRecreated(range: number): boolean {
    return this.#applier.rangesToCompare.delete(range)
  }

  /** Journals a copied record and merges it into the local record. Throws CorruptBytes without changing anything. */
  adopt(range: number, bytes: Uint8Array, copy?: CopyVectors): void {
    const { journal, host } = this.#parts
    const record = decodeFromReplica<R>(bytes, range, this.#makeRun, this.#actors)
    const known = this.#parts.memory.find(range, record.id)
    if (known !== undefined && this.#applier.winsIdConflict(known, record, copy?.sender)) return
    if (known !== undefined) restoreDots(known, record, copy?.receiver)
    const hasRestoredDots = known !== undefined && restoreDots(record, known, copy?.sender)
    const hasInherited =
      known !== undefined && known.life < record.life && inheritActions(record, known, copy?.sender)
    if (!record.dots.every(({ actor, n }) => known?.includes(actor, n)))
      this.drafts.onRemoteChange(range, record.id)
    // Replay does not know the sender's version vector, so the journal needs the restored dots and the actions.
    journal.append(
      JOURNAL_ENTRY_KIND.record,
      range,
      hasRestoredDots || hasInherited ? encodeForReplica(record, this.#actors) : bytes,
    )
    const applied = this.#markUnflushed(this.#applier.record(record, copy?.receiver), journal.segment)
    host.applied?.({ ...applied, copy })
  }

  #markUnflushed(applied: ApplyResult<R>, segment: number): ApplyResult<R> {
    if (applied.logged !== undefined) this.#parts.unflushed.add(applied.logged, segment)
    if (applied.record === undefined) return applied
    this.#parts.unflushed.add(applied.record, segment)
    this.#parts.memory.onChanged?.(applied.record)
    return applied
  }

  /** Stores the request log entries that arrive with a range copy. Throws CorruptBytes. */
  adoptExtras(range: number, bytes: Uint8Array): void {
    const { journal, requests, generations, clock } = this.#parts
    if (isGenerationsPage(bytes)) return generations.adoptPage(bytes)
    const extras = decodeCopiedRequests(range, bytes, this.#actors)
    const now = clock.now()
    journal.append(JOURNAL_ENTRY_KIND.extras, range, bytes, requests.storesAge ? Math.ceil(now) : 0)
    recordCopiedRequests(requests, extras, now)
    // The requests arrive with the last chunk of the copy, so the run history can be fetched now.
    this.#parts.history.runHistory?.onIncomplete(range, true)
  }

  // --- deferred changes

  /** Whether the range has changes that have not reached its records or the history yet. */
  hasDeferred(range: number): boolean {
    return this.#deferred.has(range) || this.#finishedRuns.has(range)
  }

  get hasNoDeferred(): boolean {
    return this.#deferred.bytes === 0
  }

  isOverloaded(): boolean {
    return this.#parts.isOverloaded()
  }

  mayDefer(): boolean {
    return this.#deferred.bytes <= this.#deferredBytesMax
  }

  defer(range: number, { actor, n, count, bytes }: ChangeBatch): void {
    const { journal, clock } = this.#parts
    journal.beginRemote(range, n, this.#actors.startIdOf(actor), JOURNAL_ENTRY_KIND.remoteBatch).bytes(bytes)
    journal.endEntry()
    this.#deferred.add(range, {
      actor,
      n,
      count,
      bytes,
      segment: journal.segment,
      at: clock.monotonic(),
      taskIds: undefined,
    })
  }

  /**
   * Applies overdue deferred changes. Call this every second, and more often while changes arrive, because a large
   * batch would delay due runs.
   */
  applyOverdue(): void {
    const now = this.#parts.clock.monotonic()
    if (now >= this.#nextHistoryDecodeAt) {
      this.#nextHistoryDecodeAt = now + HISTORY_DECODE_INTERVAL_MS
      this.#finishedRuns.addToHistory()
    }
    const late = this.mayDefer() ? now - DEFER_MS_MAX : now
    for (const range of this.#deferred.overdueRanges(late, NONE)) {
      const early = Math.min(now - DEFER_MS_MIN, this.#deferred.arrivalTimeOf(range, APPLY_BATCH_CHANGES))
      this.#startApplying(range, Math.max(late, early), NONE)
    }
  }

  /**
   * Returns true if this journal segment and all older ones have no deferred changes. Otherwise starts applying them.
   */
  isSegmentApplied(segment: number): boolean {
    this.#finishedRuns.addToHistory()
    for (const range of this.#deferred.overdueRanges(NONE, segment)) this.#startApplying(range, NONE, segment)
    return this.#deferred.overdueRanges(NONE, segment).length === 0
  }

  #startApplying(range: number, before: number, segment: number): void {
    const { host } = this.#parts
    if (this.#pendingLoadByRange.has(range)) return
    this.applyDeferred(range, before, segment)?.then(
      () => host.requestTurnEnd(),
      (cause: unknown) => host.failed(storeFailed('Cannot read the stored tasks', cause)),
    )
  }

  /**
   * Applies the range's deferred changes that arrived by `before` or were journaled up to `segment`. Later changes do
   * not extend the wait. Returns undefined if the work finished synchronously.
   */
  applyDeferred(
    range: number,
    before = this.#parts.clock.monotonic(),
    segment = NONE,
  ): Promise<void> | undefined {
    if (this.#isStopped) return undefined
    if (this.#finishedRuns.has(range)) this.#finishedRuns.addToHistory()
    const pending = this.#pendingLoadByRange.get(range)
    if (pending !== undefined) return pending.then(() => this.applyDeferred(range, before, segment))
    this.#skipStaged(range)
    const due = this.#deferred.of(range).filter(each => each.at <= before || each.segment <= segment)
    if (due.length === 0) return undefined
    const ids = this.#nextIdsToLoad(range, due)
    if (ids === undefined) {
      this.#applyOldestBatches(range, due.length)
      return undefined
    }
    const late = this.#readQuota
      .run(ids.size, () => this.#loadAndApply(range, ids))
      .finally(() => this.#pendingLoadByRange.delete(range))
    this.#pendingLoadByRange.set(range, late)
    return late.then(() => this.applyDeferred(range, before, segment))
  }

  /** Applies the deferred changes of several ranges. Returns a promise only if records must be loaded first. */
  applyDeferredIn(ranges: Iterable<number>): Promise<unknown> | undefined {
    const pending = [...ranges].flatMap(range => this.applyDeferred(range) ?? [])
    return pending.length === 0 ? undefined : Promise.all(pending)
  }

  /**
   * Returns the tasks of the leading batches that fit in one read, or undefined if no batch needs a read. A batch is not
   * split, because its writer had all of its records in memory too.
   */
  #nextIdsToLoad(range: number, batches: readonly DeferredBatch[]): Set<string> | undefined {
    const ids = new Set<string>()
    let needsRead = false
    for (const batch of batches) {
      for (const id of taskIdsOf(batch)) {
        ids.add(id)
        needsRead ||= this.#parts.reader.needsIndexRead(range, id)
      }
      if (needsRead && ids.size >= this.#readQuota.recordsMax) break
    }
    return needsRead ? ids : undefined
  }

  /** Returns the memory of the loaded records. */
  async #loadAndApply(range: number, ids: ReadonlySet<string>): Promise<number> {
    // The store may have closed while this read waited for the quota. Replay applies the changes.
    if (this.#isStopped) return 0
    const { reader, memory } = this.#parts
    const loading = reader.loadIn(range, [...ids])
    // Without a read, the records are not pinned, and could be evicted during an `await`.
    if (loading !== undefined) await loading
    let bytes = 0
    for (const id of ids) {
      const record = memory.find(range, id)
      bytes += record === undefined ? RECORD_OVERHEAD_BYTES : memoryOf(record)
    }
    this.#applyLoaded(range, ids)
    return bytes
  }

  #skipStaged(range: number): void {
    tryDecode(() => this.#deferred.skipStaged(range, id => !this.hasRecord(range, id)))
  }

  /** Applies the changes whose records were just loaded. The queue may have changed during the read. */
  #applyLoaded(range: number, ids: ReadonlySet<string>): void {
    const waiting = this.#deferred.of(range)
    const end = waiting.findIndex(each => !taskIdsOf(each).every(id => ids.has(id)))
    this.#applyOldestBatches(range, end < 0 ? waiting.length : end)
  }

  #applyOldestBatches(range: number, count: number): void {
    const { host } = this.#parts
    for (const deferred of this.#deferred.take(range, count)) {
      for (const { actor, n, bytes } of changesOf(deferred)) {
        const change = tryDecode(() => this.#decodeChange(bytes))
        const applied =
          change && tryDecode(() => this.#applyChange(range, actor, n, change, deferred.segment))
        if (change === undefined || applied === undefined) host.unreadable?.(range, actor, n)
        else this.#reportApplied(range, change, applied, deferred.segment)
      }
    }
    // Drop the finished records that all replicas already have. They had not been built yet when replication reported
    // that.
    this.#retention.dropFullyReplicated(range)
  }

  // --- dropping records

  /** Called when all replicas of the range cover `vector`. Tasks that finished within it no longer need a record. */
  stable(range: number, vector: VersionVector): void {
    const { reader, host, history } = this.#parts
    this.#retention.setStableVector(range, vector)
    // The counts of a copied range need the change that ended each run, and only a record provides it.
    const needsRecords = history.runHistory?.counts.sinceCopy.has(range) === true
    if (this.#deferred.has(range) && !this.#pendingLoadByRange.has(range) && !needsRecords) {
      this.#skipStaged(range)
      const isNew = (id: string): boolean => reader.isKnownAbsent(range, id)
      // An unreadable change is noticed when it is applied.
      const passed = tryDecode(() => this.#deferred.takeFinished(range, vector, isNew)) ?? []
      const lifeMax = this.#recordFinishedTasks(range, passed)
      if (lifeMax > NONE) host.dropped?.(range, lifeMax)
    }
    this.#retention.dropFullyReplicated(range)
  }

  /** Records the requests and the runs of finished tasks, and returns their highest generation. */
  #recordFinishedTasks(range: number, tasks: readonly DeferredTask[]): number {
    const { requests, clock } = this.#parts
    const now = clock.now()
    let lifeMax = NONE
    let reader = NO_CHANGES
    for (const task of tasks) {
      const { bytes, actor } = task.creationBatch as DeferredBatch
      // Consecutive tasks share a batch, and therefore a reader.
      if (reader.source !== bytes) reader = new ByteReader(bytes)
      try {
        reader.position = task.creationOffset
        const end = reader.varuint() + reader.position
        const life = readCreatedLife(reader)
        const { caller, n, madeAt, name } = readDefinitionRequest(reader)
        if (reader.position > end) continue
        requests.learn(caller, n, madeAt, undefined, { range, actor, n: task.creationN })
        this.#finishedRuns.add(task, name, now)
        lifeMax = Math.max(lifeMax, life)
      } catch (error) {
        // The task has finished on every replica, so unreadable details can be ignored.
        if (!(error instanceof CorruptBytes)) throw error
      }
    }
    return lifeMax
  }

  /**
   * Drops all records of a range, but keeps its requests. The next flush clears the range in the index before it writes
   * any newer record.
   */
  deleteRecords(range: number): void {
    const { journal, clearing, history, host } = this.#parts
    this.#finishedRuns.addToHistory()
    for (const deferred of this.#deferred.take(range, ALL))
      for (const { actor, n, bytes } of changesOf(deferred))
        tryDecode(() => this.#recordRequestsOf(range, actor, n, bytes))
    this.#retention.rangeDeleted(range)
    journal.append(JOURNAL_ENTRY_KIND.recordsDeleted, range)
    history.runHistory?.onRangeDeleted(range)
    clearing.add(range, journal.appendedSeq)
    for (const record of this.#applier.deleteRange(range)) host.evicted(record)
  }

  /** Drops a record because a range copy shows that its task has finished. */
  drop(range: number, id: string): void {
    const { memory, host } = this.#parts
    const record = memory.find(range, id)
    if (record === undefined)
      throw new InvariantError(
        `task "${id}" of range ${range} cannot be dropped, because its record is not in memory`,
      )
    const wasLive = !record.gone
    if (wasLive) this.drafts.onRemoteChange(range, id)
    this.#retention.drop(record)
    if (wasLive) host.evicted(record)
    host.dropped?.(range, record.life)
    host.endedElsewhere?.(record)
  }

  sweepEnded(now: number): void {
    this.#retention.sweepEnded(now)
    this.evictedEnds.tick(now)
  }

  saveState(range: number, state: RangeState): void {
    this.#parts.journal.append(JOURNAL_ENTRY_KIND.state, range, encodeState(state, this.#actors))
  }

  deleteState(range: number): void {
    this.#parts.journal.append(JOURNAL_ENTRY_KIND.stateDeleted, range)
  }

  // --- reads for replication

  loadIn(range: number, ids: readonly string[]): Promise<void> | undefined {
    return this.#reads.loadIn(range, ids)
  }

  pageOf(range: number, after: string | undefined, limit: number): Promise<RecordPage> {
    return this.#reads.pageOf(range, after, limit)
  }

  load(range: number, ids: readonly string[], done: () => void): void {
    this.#reads.load(range, ids, done)
  }

  page(range: number, after: string | undefined, limit: number, done: PageCallback): void {
    this.#reads.page(range, after, limit, done)
  }

  afterRead<T>(reading: Promise<T>, done: (value: T) => void): void {
    this.#reads.afterRead(reading, done)
  }

  hasRecord(range: number, id: string): boolean {
    return this.#parts.memory.find(range, id) !== undefined
  }

  /** Returns the range's finished records that are in memory. */
  endedRecordsIn(range: number): TaskRecord<R>[] {
    return this.#parts.memory.range(range)?.ended.values() ?? []
  }

  /** The head of a copied record. Throws CorruptBytes. */
  headOf(range: number, bytes: Uint8Array): RecordHead {
    return headOf(decodeFromReplica<Run>(bytes, range, plainRun, this.#actors))
  }

  /** Encodes an in-memory record for another replica. */
  encodeRecord(range: number, id: string): Uint8Array | undefined {
    this.#parts.host.beforeCopy?.(range, id)
    const record = this.#parts.memory.find(range, id)
    return record && encodeForReplica(record, this.#actors)
  }

  encodeExtras(range: number): Uint8Array[] {
    const { generations, requests } = this.#parts
    return [...generations.encodePages(range), ...requests.encodeExtras(range, this.#actors)]
  }

  /**
   * Returns a string that is identical for equal records, regardless of the order in which their changes were applied.
   */
  canonical(record: TaskRecord<R>, prunes = false): string {
    return canonicalRecordString(record, this.#actors, prunes)
  }
}

function plainRun(_: TaskRecord, instant: number, manual: boolean): Run {
  return new Run(instant, manual)
}

/** Copies the results and errors of a decoded change, so that its runs do not keep the source buffer in memory. */
function withOwnBodies(change: Change): Change {
  for (const run of change.runs) if (run.body.length > 0) run.body = run.body.slice()
  return change
}
