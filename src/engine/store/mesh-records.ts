/**
 * The store as the replication uses it: it applies other stores' changes, at once or later (deferred-changes.ts), adopts copied records, deletes ranges,
 * and keeps ended records until all stores have their end. Everything is journaled first.
 */

import { invariant, isPassing, storeFailed } from '../../errors.ts'
import { ByteReader, CopyBuffers, readable } from '../../lib/bytes.ts'
import {
  type Change,
  changeIdOf,
  definesTask,
  readChange,
  readMade,
  type Update,
} from '../../model/task/change.ts'
import type { Definition } from '../../model/task/definition.ts'
import { requestNumberOf } from '../../model/task/derived-ids.ts'
import { takeRun } from '../../model/task/merge.ts'
import { isStrict } from '../../model/task/policy.ts'
import { NO_BYTES, Run, type TaskRecord } from '../../model/task/record.ts'
import { isStaged } from '../../model/task/staged.ts'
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
import { DeferredChanges, type DeferredTask, FinishedRuns, idsOf } from './deferred-changes.ts'
import { Drafts, type DraftsHost } from './drafts.ts'
import { type Applied, ENDED_RUNS_MAX, Fold, learnRequests } from './fold.ts'
import type { History, HistoryOptions } from './history/ended-runs.ts'
import type { IndexReader } from './index-reader.ts'
import type { Journal } from './journal.ts'
import { ENTRY } from './journal-blob.ts'
import type { Memtable, UnspilledRecords } from './memtable.ts'
import { decodeExtras, learnExtras, type MeshRequests } from './mesh-request-log.ts'
import type { Identity } from './meta.ts'
import type { MeshChanges } from './own-changes.ts'
import { canonical, decodeCopy, encodeCopy, headOf } from './record-codec.ts'
import type { RangeClearing } from './spill.ts'

interface MeshRecordsOptions {
  readonly requestWindowMs: number
  readonly endedKeepMs: number
  readonly endedBytesMax: number
  readonly history: HistoryOptions
}

/** A store of a mesh tells of what other stores have done to it. */
export interface MeshRecordsHost<R extends Run> extends DraftsHost<R> {
  /** The record has left memory: the index has it, or it is gone. */
  evicted(record: TaskRecord<R>): void
  failed(error: unknown): void
  /** Work went on outside of a turn: the host ends one. */
  requestTurnEnd(): void
  /** A change of another store, or a copied record, was applied. */
  applied?(applied: Applied<R>): void
  published?(published: Published<R>): void
  /** A deferred change, which counts as applied, can't be read. */
  unreadable?(range: number, actor: number, n: number): void
  /** A task of that life has no record any more: an id that is made again gets a greater life. */
  dropped?(range: number, life: number): void
  /** The record was dropped, as a copy shows that its task has ended. */
  endedElsewhere?(record: TaskRecord<R>): void
  /** The other side of a partition may create a task again without any replica of this side: cancels and the ends of children have to be remembered. */
  keepsEnds?(): boolean
  /** Some members do not store every range, so a later partition may leave one side without any replica. */
  hasSpares?(): boolean
  beforeCopy?(range: number, id: string): void
}

/** A committed strict change that this node has applied from a proposal. */
export interface Published<R extends Run> extends Applied<R> {
  readonly record: TaskRecord<R>
  readonly change: Change
  /** The change has created the record. */
  readonly isNew: boolean
  /** The history has stored an ended run of the change, instead of only counting it. */
  readonly hasPastRun: boolean
  /** Undefined if the change was proposed in an earlier epoch. */
  readonly draft: TaskRecord<R> | undefined
}

interface MeshRecordsParts<R extends Run> {
  readonly journal: Journal
  readonly memory: Memtable<R>
  readonly identity: Identity
  readonly changes: MeshChanges
  readonly requests: MeshRequests
  readonly history: History
  readonly unspilled: UnspilledRecords<R>
  readonly clearing: RangeClearing
  readonly reader: IndexReader<R>
  readonly clock: Clock
  readonly host: MeshRecordsHost<R>
  /** Lets a record leave memory unless it is held. */
  readonly release: (record: TaskRecord<R>) => void
}

/** Old ended records are searched for after this share of the time that they are kept. */
const SWEEP_SHARE = 1 / 1000
/** Deferred changes older than this are applied, ms: they are of tasks that live on, and minutes of them would fill the memory. */
const WAIT_MS = 1000
/** A range's old changes are applied once the first has waited so long, ms. Shorter: more often; longer: more at once. */
const WAIT_MS_MAX = 1500
/** With those that have waited so long, younger ones up to this number. More: fewer reads of the disk, and due runs wait for longer. */
const EARLY_MAX = 64
/** Runs of finished tasks are read this often, ms: of a busy handler only the newest are needed. */
const SETTLE_MS = 1000
/** Beyond this size no more changes are deferred, and waiting ones are applied. */
const BYTES_MAX = 64 * 1024 * 1024
/** A cancel is retained for this many request windows after the creation. The excess covers the detection of a partition. */
const RETRY_WINDOWS = 1.5
const ALL = Number.POSITIVE_INFINITY
const NONE = Number.NEGATIVE_INFINITY

export class MeshRecords<R extends Run> implements ReplicaRecords {
  readonly #options: MeshRecordsOptions
  readonly #parts: MeshRecordsParts<R>
  readonly #fold: Fold<R>
  readonly drafts: Drafts<R>
  readonly #actors: Actors
  readonly #makeRun: (record: TaskRecord<R>, instant: number, manual: boolean) => R
  /** Copies of definitions. Records that live long leave memory, and are read again with bytes of their own. */
  readonly #copies = new CopyBuffers(4 * 1024)
  readonly #deferred = new DeferredChanges()
  readonly #finishedRuns: FinishedRuns
  /** By range: records are being read for the next deferred changes. */
  readonly #applying = new Map<number, Promise<void>>()
  /** By range: the version vector that all stores have, as last reported. */
  readonly #stable = new Map<number, VersionVector>()
  readonly #withKeptEnds = new Set<number>()
  #settleAt = NONE
  #sweptAt = NONE
  #isStopped = false

  constructor(options: MeshRecordsOptions, parts: MeshRecordsParts<R>) {
    this.#options = options
    this.#parts = parts
    const { memory, unspilled, history, requests, identity, host } = parts
    this.#actors = identity.startIds
    this.#makeRun = host.makeRun.bind(host)
    const actors = this.#actors
    this.#fold = new Fold<R>({ memory, unspilled, history, requests, actors, makeRun: this.#makeRun })
    this.drafts = new Drafts(memory, actors, host)
    requests.proposed = this.drafts
    this.#finishedRuns = new FinishedRuns(history, actors.learning, options.history.completedMax)
  }

  /** The store is about to be closed: nothing is read any more, and reads under way call back no more. */
  stop(): void {
    this.#isStopped = true
  }

  get isLazy(): boolean {
    return this.#parts.journal.isLazy
  }

  /** With a full disk the changes are written later: until then nothing is called back. */
  afterSync(done: () => void): void {
    const { journal, host } = this.#parts
    journal.syncNext()
    journal.afterSync(error => {
      if (error === undefined) {
        done()
        host.requestTurnEnd()
      } else if (isPassing(error)) this.afterSync(done)
    })
  }

  nameOf(actor: number): string {
    return this.#actors.nameOf(actor)
  }

  // --- this store's own changes

  mintActor(range: number): number {
    return this.#parts.changes.mintActor(range)
  }

  /** A further actor of this process. */
  newActor(): number {
    return this.#parts.changes.newActor()
  }

  /** Journals and applies the changes of a committed proposal. */
  publish(range: number, { actor, n, bytes }: ChangeBatch): void {
    const { journal } = this.#parts
    journal.beginOther(range, n, this.#actors.startIdOf(actor), ENTRY.remoteBatch).bytes(bytes)
    journal.endEntry()
    const reader = new ByteReader(bytes)
    const now = this.#parts.clock.now()
    const own = this.drafts.nextProposal(range, actor)
    for (let next = n; reader.remaining > 0; next++) {
      const known = own?.definitions[next - own.n]
      // The memtable remembers the range, and need not hash the id again.
      if (known !== undefined) this.#parts.memory.rangeOf(known.id, known.range)
      this.#publish(range, actor, next, this.#read(reader.lenBytes(bytes.length), known), now)
    }
  }

  #publish(range: number, actor: number, n: number, change: Change, now: number): void {
    const { journal, history, host } = this.#parts
    const { pastCount } = history
    const applied = this.#fold.change(range, actor, n, change, now)
    const { record, before, ended, forgotten } = this.#markUnspilled(applied, journal.segment)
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
      hasPastRun: history.pastCount > pastCount,
      draft,
    })
  }

  /** Puts a new record in its place, before it is journaled. */
  place(record: TaskRecord<R>): void {
    this.#fold.replace(record)
  }

  created(record: TaskRecord<R>): void {
    const { caller, madeAt } = record.definition
    this.#learn(record, caller, requestNumberOf(record.definition, record.outbox), madeAt, undefined)
  }

  updated(record: TaskRecord<R>, { request }: Update<R>): void {
    if (request === undefined) return
    this.#learn(record, request.caller, request.n, this.#parts.clock.now(), request.answer)
  }

  /**
   * After the end was journaled: brings the record to the state that other stores come to, and keeps it until all have its end.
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
        takeRun(record, run, record.version, options)
      }
    }
    record.ended = true
    // With a last run its earlier ones stay for a while (History.add).
    if (record.kept.length > 0 && (update.runs?.length ?? 0) === 0) {
      history.removeRecurring(record)
      record.kept = []
    }
    this.updated(record, update)
    // No late change can revive a staged record, so it does not wait for the other replicas.
    if (isStaged(record.definition)) this.#drop(record)
    else memory.put(record)
  }

  /**
   * A one-shot that only this boot has written needs no ended record after its run. That end is journaled as on a store without a mesh:
   * without times, which a replay takes for its drop.
   */
  isOverAtOnce(record: TaskRecord<R>): boolean {
    const { range, id, definition, pastDots, kept } = record
    if (definition.recurring || kept.length > 0 || pastDots.length > 0) return false
    if (record.gone || record.timesVersion !== undefined || record.hasAskedRun) return false
    return this.#parts.changes.isOnlyWriter(record) && !this.#hasDeferredOf(range, id)
  }

  /** After such an end was journaled. */
  over(record: TaskRecord<R>, run: R): void {
    run.n = record.dotN
    record.ended = true
    this.#fold.drop(record, this.#parts.journal.segment)
    this.#parts.host.dropped?.(record.range, record.life)
  }

  closed(record: TaskRecord<R>): void {
    record.raiseClosed()
    record.pruneOldest(ENDED_RUNS_MAX)
    if (record.tenure === undefined) this.#parts.memory.prunes(record)
  }

  #learn(
    { range, dotActor: actor, dotN: n }: TaskRecord<R>,
    caller: string,
    number: number,
    at: number,
    answer: string | undefined,
  ): void {
    this.#parts.requests.learn(caller, number, at, answer, { range, actor, n })
  }

  // --- what others wrote

  /** The id of a change's task. Throws CorruptBytes. */
  idOf(bytes: Uint8Array): string {
    return changeIdOf(new ByteReader(bytes))
  }

  /** Journals another actor's change, and applies it. Throws CorruptBytes; then nothing has happened. */
  apply(range: number, actor: number, n: number, bytes: Uint8Array): void {
    const { journal } = this.#parts
    const change = this.#read(bytes)
    const out = journal.beginOther(range, n, this.#actors.startIdOf(actor))
    out.bytes(bytes)
    journal.endEntry()

    this.#report(range, change, this.#change(range, actor, n, change, journal.segment), journal.segment)
  }

  /** Remembers the requests of a change that is never applied. Throws CorruptBytes. */
  #learnRequests(range: number, actor: number, n: number, bytes: Uint8Array): void {
    const { requests, memory, clock } = this.#parts
    const change = this.#read(bytes)
    learnRequests(requests, change, { range, actor, n }, memory.isOutbox(range, change.id), clock.now())
  }

  #change(range: number, actor: number, n: number, change: Change, segment: number): Applied<R> {
    this.drafts.changedElsewhere(range, change.id)
    return this.#markUnspilled(this.#fold.change(range, actor, n, change, this.#parts.clock.now()), segment)
  }

  /** Notifies the host of an applied change, and of the record that the change reinstates. */
  #report(range: number, change: Change, applied: Applied<R>, segment: number): void {
    const { host, history } = this.#parts
    // The merge ignores the runs of a superseded generation, so only other stores have them in their history.
    if (applied.record === undefined && change.runs.some(({ state }) => isRunEnd(state)))
      history.past?.incomplete(range)
    host.applied?.(applied)
    const reinstated = applied.record?.outbox === false ? this.#fold.reinstate(range, change) : undefined
    if (reinstated === undefined) return
    this.#markUnspilled(reinstated, segment)
    host.applied?.(reinstated)
  }

  #read(bytes: Uint8Array, known?: Definition): Change {
    // A record refers to the bytes of its definition and of its results: these must not keep a whole frame in memory.
    const isCopied = known === undefined && definesTask(bytes)
    const change: Change = readChange(
      new ByteReader(isCopied ? this.#copies.of(bytes) : bytes),
      this.#actors.learning,
      known,
    )
    if (!isCopied) for (const run of change.runs) run.body = run.body.length > 0 ? run.body.slice() : NO_BYTES
    return change
  }

  /** True once after a task was created here again that may have ended (Fold.recreated). */
  takeRecreated(range: number): boolean {
    return this.#fold.recreated.delete(range)
  }

  /** Journals a copied record, and merges it with the one that is here. Throws CorruptBytes, as apply does. */
  adopt(range: number, bytes: Uint8Array, copy?: CopyVectors): void {
    const { journal, host } = this.#parts
    const record = decodeCopy<R>(bytes, range, this.#makeRun, this.#actors)
    const known = this.#parts.memory.find(range, record.id)
    if (known !== undefined && this.#fold.prefers(known, record, copy?.sender)) return
    if (!record.dots.every(({ actor, n }) => known?.includes(actor, n)))
      this.drafts.changedElsewhere(range, record.id)
    journal.append(ENTRY.record, range, bytes)
    const applied = this.#markUnspilled(this.#fold.record(record, copy?.receiver), journal.segment)
    host.applied?.({ ...applied, copy })
  }

  #markUnspilled(applied: Applied<R>, segment: number): Applied<R> {
    if (applied.record !== undefined) this.#parts.unspilled.add(applied.record, segment)
    return applied
  }

  /** Adds the requests of a copy. Throws CorruptBytes. */
  adoptExtras(range: number, bytes: Uint8Array): void {
    const { journal, requests, clock } = this.#parts
    const extras = decodeExtras(range, bytes, this.#actors)
    journal.append(ENTRY.extras, range, bytes)
    learnExtras(requests, extras, clock.now())
    // They come with the last part of a copy.
    this.#parts.history.past?.incomplete(range)
  }

  // --- changes that are applied later

  /** Some of the range is neither in records nor in the history yet. */
  hasDeferred(range: number): boolean {
    return this.#deferred.has(range) || this.#finishedRuns.has(range)
  }

  get hasNoDeferred(): boolean {
    return this.#deferred.bytes === 0
  }

  mayDefer(): boolean {
    return this.#deferred.bytes <= BYTES_MAX
  }

  defer(range: number, { actor, n, count, bytes }: ChangeBatch): void {
    const { journal, clock } = this.#parts
    journal.beginOther(range, n, this.#actors.startIdOf(actor), ENTRY.remoteBatch).bytes(bytes)
    journal.endEntry()
    this.#deferred.add(range, { actor, n, count, bytes, segment: journal.segment, at: clock.monotonic() })
  }

  /**
   * The task has journaled changes that are not in its record yet. If the record were dropped now, a replay would take these for
   * older than the drop.
   */
  #hasDeferredOf(range: number, id: string): boolean {
    return this.#deferred.has(range) && this.#deferred.ids(range).has(id)
  }

  /** To be called each second, and more often while changes come: too many at once would delay due runs. */
  applyOld(): void {
    const now = this.#parts.clock.monotonic()
    if (now >= this.#settleAt) {
      this.#settleAt = now + SETTLE_MS
      this.#finishedRuns.addToHistory()
    }
    const late = this.mayDefer() ? now - WAIT_MS_MAX : now
    for (const range of this.#deferred.old(late, NONE)) {
      const early = Math.min(now - WAIT_MS, this.#deferred.cameAt(range, EARLY_MAX))
      this.#beginToApply(range, Math.max(late, early), NONE)
    }
  }

  /** True if no deferred change lies in that segment of the journal or an older one; else applying them begins. */
  isSegmentApplied(segment: number): boolean {
    this.#finishedRuns.addToHistory()
    for (const range of this.#deferred.old(NONE, segment)) this.#beginToApply(range, NONE, segment)
    return this.#deferred.old(NONE, segment).length === 0
  }

  #beginToApply(range: number, before: number, segment: number): void {
    const { host } = this.#parts
    if (this.#applying.has(range)) return
    this.applyDue(range, before, segment)?.then(
      () => host.requestTurnEnd(),
      (cause: unknown) => host.failed(storeFailed('Cannot read the stored tasks', cause)),
    )
  }

  /**
   * Applies the deferred changes of a range that came up to a time, by default now, or lie in a segment; later ones do not
   * prolong the wait. Undefined: done.
   */
  applyDue(range: number, before = this.#parts.clock.monotonic(), segment = NONE): Promise<void> | undefined {
    if (this.#finishedRuns.has(range)) this.#finishedRuns.addToHistory()
    const making = this.#applying.get(range)
    if (making !== undefined) return making.then(() => this.applyDue(range, before, segment))
    this.#skipStaged(range)
    const due = this.#deferred.of(range).filter(each => each.at <= before || each.segment <= segment)
    if (due.length === 0) return undefined
    const ids = new Set(due.flatMap(idsOf))
    const loading = this.#parts.reader.loadIn(range, [...ids])
    if (loading === undefined) {
      this.#applyFirst(range, due.length)
      return undefined
    }
    const late = loading.then(() => this.#applyRead(range, ids)).finally(() => this.#applying.delete(range))
    this.#applying.set(range, late)
    return late.then(() => this.applyDue(range, before, segment))
  }

  #skipStaged(range: number): void {
    readable(() => this.#deferred.skipStaged(range, id => !this.hasRecord(range, id)))
  }

  /** Meanwhile some changes may have left, and others have come whose records were not read. */
  #applyRead(range: number, ids: ReadonlySet<string>): void {
    const waiting = this.#deferred.of(range)
    const end = waiting.findIndex(each => !idsOf(each).every(id => ids.has(id)))
    this.#applyFirst(range, end < 0 ? waiting.length : end)
  }

  #applyFirst(range: number, count: number): void {
    const { host } = this.#parts
    for (const deferred of this.#deferred.take(range, count)) {
      for (const { actor, n, bytes } of changesOf(deferred)) {
        const change = readable(() => this.#read(bytes))
        const applied = change && readable(() => this.#change(range, actor, n, change, deferred.segment))
        if (change === undefined || applied === undefined) host.unreadable?.(range, actor, n)
        else this.#report(range, change, applied, deferred.segment)
      }
    }
    const stable = this.#stable.get(range)
    // The stable version vector was reported before these records existed.
    if (stable !== undefined) this.#dropStable(range, stable)
  }

  // --- what is dropped

  /** Every store of the range has everything in the version vector: tasks that have finished by then need no record. */
  stable(range: number, vector: VersionVector): void {
    const { reader, host } = this.#parts
    this.#stable.set(range, vector)
    if (this.#deferred.has(range) && !this.#applying.has(range)) {
      this.#skipStaged(range)
      const isNew = (id: string): boolean => reader.isNowhere(range, id)
      // An unreadable change is noticed when it is applied.
      const passed = readable(() => this.#deferred.takeFinished(range, vector, isNew)) ?? []
      let lifeMax = NONE
      const now = this.#parts.clock.now()
      for (const task of passed) lifeMax = Math.max(lifeMax, this.#finish(task, now))
      if (lifeMax > NONE) host.dropped?.(range, lifeMax)
    }
    this.#dropStable(range, vector)
  }

  /** Notes the request and the run of a finished task. Returns its life. */
  #finish(task: DeferredTask, now: number): number {
    const read = readable(() => readMade(task.made()))
    // The task has ended on every store: unreadable details are not needed.
    if (read === undefined) return NONE
    const { life, request } = read
    const dot = { range: task.range, actor: task.madeIn?.actor as number, n: task.madeN }
    this.#parts.requests.learn(request.caller, request.n, request.madeAt, undefined, dot)
    this.#finishedRuns.add(task, request.name, now)
    return life
  }

  /** Drops all records of a range at once, but not its requests; the spiller clears the index before it writes any later record. */
  deleteRecords(range: number): void {
    const { journal, clearing, history, host } = this.#parts
    this.#finishedRuns.addToHistory()
    for (const deferred of this.#deferred.take(range, ALL))
      for (const { actor, n, bytes } of changesOf(deferred))
        readable(() => this.#learnRequests(range, actor, n, bytes))
    this.#stable.delete(range)
    journal.append(ENTRY.recordsDeleted, range)
    history.past?.deleted(range)
    clearing.add(range)
    for (const record of this.#fold.deleteRange(range)) host.evicted(record)
  }

  /** Drops a record that has ended, as a copy shows. */
  drop(range: number, id: string): void {
    const { memory, host } = this.#parts
    const record = memory.find(range, id)
    invariant(record !== undefined, 'what is dropped is there')
    const wasLive = !record.gone
    if (wasLive) this.drafts.changedElsewhere(range, id)
    this.#drop(record)
    if (wasLive) host.evicted(record)
    host.dropped?.(range, record.life)
    host.endedElsewhere?.(record)
  }

  #drop(record: TaskRecord<R>): void {
    const { journal } = this.#parts
    const out = journal.beginPlain(ENTRY.dropped, record.range)
    out.ascii(record.id)
    out.f64(record.life)
    journal.endEntry()
    this.#fold.drop(record, journal.segment)
  }

  /** All stores have what the version vector covers: drops ended records whose dots are all in it, and prunes the others. */
  #dropStable(range: number, vector: VersionVector): void {
    const { memory, host, release } = this.#parts
    const records = memory.range(range)
    if (records === undefined) return
    const isKnownToAll = (record: TaskRecord<R>): boolean =>
      isCovered(record, vector) && !this.#hasDeferredOf(range, record.id)
    const retriableSince =
      host.hasSpares?.() === true
        ? this.#parts.clock.now() - RETRY_WINDOWS * this.#options.requestWindowMs
        : ALL
    let lifeMax = NONE
    for (const record of records.ended.values()) {
      if (!isKnownToAll(record)) continue
      const isChild = !record.outbox && record.definition.extras?.parent !== undefined
      if (
        mayBeRevived(record, retriableSince) ||
        ((record.cancelled || isChild) && host.keepsEnds?.() === true)
      ) {
        this.#withKeptEnds.add(range)
        continue
      }
      this.#drop(record)
      lifeMax = Math.max(lifeMax, record.life)
    }
    if (lifeMax > NONE) host.dropped?.(range, lifeMax)
    for (const record of records.toPrune) {
      const drafts = this.drafts.in(range)
      const draft = drafts?.records.get(record.id)
      if (!isKnownToAll(record) || (draft !== undefined && drafts?.isPending(draft) === true)) continue
      draft?.prune()
      record.prune()
      records.toPrune.delete(record)
      release(record)
    }
  }

  /** Drops ended records that are old, or too many, though some stores may lack their end. To be called often. */
  sweepEnded(now: number): void {
    const { memory } = this.#parts
    const { endedKeepMs, endedBytesMax } = this.#options
    this.#dropKeptEnds()
    if (memory.endedBytes > endedBytesMax) {
      for (const { record } of memory.ended()) {
        if (memory.endedBytes <= endedBytesMax) break
        this.#dropEarly(record)
      }
    }
    if (now >= this.#sweptAt && now - this.#sweptAt < endedKeepMs * SWEEP_SHARE) return
    this.#sweptAt = now
    for (const { record, endAt } of memory.ended()) if (endAt + endedKeepMs <= now) this.#dropEarly(record)
  }

  #dropKeptEnds(): void {
    if (this.#withKeptEnds.size === 0 || this.#parts.host.keepsEnds?.() === true) return
    for (const range of [...this.#withKeptEnds]) {
      this.#withKeptEnds.delete(range)
      const stable = this.#stable.get(range)
      if (stable !== undefined) this.#dropStable(range, stable)
    }
  }

  #dropEarly(record: TaskRecord<R>): void {
    if (this.#hasDeferredOf(record.range, record.id)) return
    this.#drop(record)
    this.#parts.host.dropped?.(record.range, record.life)
  }

  saveState(range: number, state: RangeState): void {
    this.#parts.journal.append(ENTRY.state, range, encodeState(state, this.#actors))
  }

  deleteState(range: number): void {
    this.#parts.journal.append(ENTRY.stateDeleted, range)
  }

  // --- what others ask

  /** Loads records of a range after its deferred changes are applied; undefined: they are in memory. */
  loadIn(range: number, ids: readonly string[]): Promise<void> | undefined {
    const { reader } = this.#parts
    const applying = this.applyDue(range)
    return applying === undefined ? reader.loadIn(range, ids) : applying.then(() => reader.loadIn(range, ids))
  }

  /** A page of a range's records after its deferred changes are applied (IndexReader.pageOf). */
  async pageOf(
    range: number,
    after: string | undefined,
    limit: number,
  ): Promise<{ heads: RecordHead[]; isLast: boolean }> {
    await this.applyDue(range)
    return this.#parts.reader.pageOf(range, after, limit)
  }

  load(range: number, ids: readonly string[], done: () => void): void {
    if (this.#isStopped) return
    const loading = this.loadIn(range, ids)
    // Loaded records stay in memory for the turn that follows.
    if (loading === undefined) done()
    else this.afterRead(loading, done)
  }

  page(
    range: number,
    after: string | undefined,
    limit: number,
    done: (heads: readonly RecordHead[], isLast: boolean) => void,
  ): void {
    if (this.#isStopped) return
    const { memory, release } = this.#parts
    this.afterRead(this.pageOf(range, after, limit), ({ heads, isLast }) => {
      const ids = heads.map(({ id }) => id)
      const now: RecordHead[] = []
      for (const id of ids) {
        const record = memory.find(range, id)
        // The record has left memory, or was dropped, since the page was read.
        if (record === undefined) return this.page(range, after, limit, done)
        now.push(headOf(record))
      }
      done(now, isLast)
      for (const id of ids) {
        const record = memory.find(range, id)
        if (record !== undefined) release(record)
      }
    })
  }

  /** Goes on in a turn of its own, unless the store has stopped meanwhile. */
  afterRead<T>(reading: Promise<T>, done: (value: T) => void): void {
    const { host } = this.#parts
    reading
      .then(value => this.#isStopped || done(value))
      .then(() => host.requestTurnEnd())
      .catch((error: unknown) => host.failed(error))
  }

  hasRecord(range: number, id: string): boolean {
    return this.#parts.memory.find(range, id) !== undefined
  }

  /** The ended records of a range in memory. */
  endedIn(range: number): TaskRecord<R>[] {
    return this.#parts.memory.range(range)?.ended.values() ?? []
  }

  /** The head of a copied record. Throws CorruptBytes. */
  headOf(range: number, bytes: Uint8Array): RecordHead {
    return headOf(decodeCopy<Run>(bytes, range, plainRun, this.#actors))
  }

  /** A record in memory as bytes for other stores. */
  encodeRecord(range: number, id: string): Uint8Array | undefined {
    this.#parts.host.beforeCopy?.(range, id)
    const record = this.#parts.memory.find(range, id)
    return record && encodeCopy(record, this.#actors)
  }

  encodeExtras(range: number): Uint8Array {
    return this.#parts.requests.encodeExtras(range, this.#actors)
  }

  /** The same text for equal records, whatever the order of their changes. */
  canonical(record: TaskRecord<R>, prunes = false): string {
    return canonical(record, this.#actors, prunes)
  }
}

/** The creation of this cancelled task may still be retried. A caller learns a generated id only after its last retry. */
function mayBeRevived({ cancelled, definition }: TaskRecord, retriableSince: number): boolean {
  return (
    cancelled && definition.madeAt > retriableSince && !definition.isGenerated && !isStrict(definition.policy)
  )
}

function isCovered({ pastDots, dotActor, dotN }: TaskRecord, vector: VersionVector): boolean {
  if (dotActor >= 0 && vector.cleanOf(dotActor) < dotN) return false
  return pastDots.length === 0 || vector.coversAll(pastDots)
}

function plainRun(_: TaskRecord, instant: number, manual: boolean): Run {
  return new Run(instant, manual)
}
