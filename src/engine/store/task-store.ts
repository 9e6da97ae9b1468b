/**
 * The task store: every record that is in memory, the journal before it, and the index behind it.
 *
 * Most tasks die young: they are made and end in the journal, and the index never sees them. What still lives when
 * its journal segment is the oldest is written to the index (store/spill); it then leaves memory unless somebody
 * holds it (armed, running, pinned).
 *
 * Every change of a record goes through created() or updated(): its caller changes the record first, it is journaled
 * here, and `afterSync` tells when that counts. Here stand what a node does of its own, the start and the end; reading
 * stands in index-reader.ts, and what a store of a mesh does for others in mesh-records.ts.
 *
 * In a mesh, look-ups return the draft of a strict task, and its changes are proposed instead of journaled (drafts.ts). Queries of users
 * must not see uncommitted changes, so they use `stored`, `loadStored` and `visible`.
 */

import { type CarillonError, invariant } from '../../errors.ts'
import { idHeadOf } from '../../lib/id-generator.ts'
import { type Update, writeCreated, writeEnded, writeUpdate } from '../../model/task/change.ts'
import { hashText, isFollowUpId } from '../../model/task/derived-ids.ts'
import type { Lack } from '../../model/task/lost-changes.ts'
import { isStrict } from '../../model/task/policy.ts'
import type { Fate, Run, TaskRecord } from '../../model/task/record.ts'
import { stagedItems } from '../../model/task/staged.ts'
import { isRunEnd } from '../../model/task/states.ts'
import type { Actors } from '../../model/task/versions.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Random } from '../../ports/random.ts'
import type { Store, StoreCursor, StoreOp } from '../../ports/store.ts'
import type { RangeState } from '../../protocols/replication/replica-host.ts'
import type { Subject } from './drafts.ts'
import type { EndedRun } from './history/ended-run.ts'
import type { HistoryOptions } from './history/ended-runs.ts'
import { History } from './history/ended-runs.ts'
import type { PastRunsOptions } from './history/options.ts'
import { PastCopies } from './history/past-copies.ts'
import { PastReader } from './history/past-reader.ts'
import { PastRuns } from './history/past-runs.ts'
import { NewestIds, NextDue } from './index-bounds.ts'
import { type DueEntry, IndexReader, type RecordKey } from './index-reader.ts'
import type { JournalOptions } from './journal.ts'
import { ADOPTED_SEGMENT, type AfterSync, Journal } from './journal.ts'
import { Memtable, UnspilledRecords } from './memtable.ts'
import type { MeshRecordsHost } from './mesh-records.ts'
import { MeshRecords } from './mesh-records.ts'
import { MeshRequests } from './mesh-request-log.ts'
import { actorOps, endInOrder, type Identity, startIdentity } from './meta.ts'
import { AloneChanges, type ChangeSink, MeshChanges, type OwnChanges } from './own-changes.ts'
import { hasGap } from './replay.ts'
import { RequestLog, type Requests } from './request-log.ts'
import { AloneStart, MeshStart, type RestartData } from './restart-data.ts'
import { CallerReads, RetryingStore, type SharedStore } from './retrying-store.ts'
import { Snapshots } from './snapshots.ts'
import { RangeClearing, Spiller } from './spill.ts'

export interface TaskStoreOptions {
  readonly ranges: number
  readonly journal: JournalOptions
  readonly history: HistoryOptions
  /** Undefined: none are kept. */
  readonly past?: PastRunsOptions | undefined
  /** How long a requestId is remembered, ms. */
  readonly requestWindowMs: number
  /** How often a full disk is tried again, ms. */
  readonly fullRetryMs: number
  /** Segments that may wait for a spill before callers have to. More: longer bursts at full speed, more memory. */
  readonly segmentsWaitingMax: number
  /** Set broken journal blobs aside at the start, and become a new store. */
  readonly repair: boolean
  /** It lies in a database, where journal blobs may be missing that its server has lost. */
  readonly isInDatabase: boolean
  /** The store is part of a mesh. A store without a mesh is converted, for good. */
  readonly replicated: boolean
  /** In a mesh: how long an ended record waits for stores that lack its end, ms. The same at each start. */
  readonly endedKeepMs: number
  /** Most bytes of ended records in memory; beyond it the oldest are dropped before all stores have their end. */
  readonly endedBytesMax: number
}

export interface TaskStoreHost<R extends Run> extends MeshRecordsHost<R> {
  /** The name of this node; undefined: it is alone, and has that of its store. */
  readonly node?: string | undefined
  /** True while the record must stay in memory though the index has it. */
  holds(record: TaskRecord<R>): boolean
  /** A dead task is no longer kept. */
  evictedDead(taskId: string): void
  /** Why writes wait; undefined: they go on. */
  full(why: CarillonError | undefined): void
  /** In a mesh: the present state of every saved range. Called when a journal segment is closed. */
  rangeStates?(): Iterable<readonly [range: number, state: RangeState]>
}

export interface OpenedStore {
  readonly replayedChanges: number
  readonly cut: readonly number[]
  /** Undefined: nothing is missing. */
  readonly lack: Lack | undefined
  readonly fresh: boolean
  /** In a mesh: the ranges' states on disk. */
  readonly states: ReadonlyMap<number, RangeState>
  /** In a mesh: ranges with records, with a state or without. */
  readonly withRecords: ReadonlySet<number>
  /** Ids of dead tasks that are no longer kept: in a mesh they are dropped once it has started. */
  readonly evictedDead: readonly string[]
}

interface Ports {
  readonly store: Store
  readonly clock: Clock
  readonly random: Random
}

/** Each answer of a database takes a while, and a start needs hundreds: those that are asked for at once come together. */
const READS_AT_ONCE = 256
const STRICT = { policy: { guarantee: 'exactly-once' } } as const
const NOT_STRICT = { policy: { guarantee: 'at-least-once' } } as const
const NO_RECORDS: ReadonlySet<never> = new Set()

export class TaskStore<R extends Run> {
  readonly options: TaskStoreOptions
  readonly history: History
  readonly requests: Requests
  readonly #ports: Ports
  readonly #host: TaskStoreHost<R>
  readonly #unspilled = new UnspilledRecords<R>()
  readonly #retrying: RetryingStore
  readonly #callerReads: CallerReads
  readonly #pastReader: PastReader | undefined
  readonly copies: PastCopies | undefined
  readonly #clearing = new RangeClearing()
  readonly #restartData: RestartData
  /** Dead tasks that were too many already when the store was read. */
  #evictedEarly: string[] | undefined = []
  readonly #newest = new NewestIds()
  readonly nextDue = new NextDue()
  #memory!: Memtable<R>
  #journal!: Journal
  #identity!: Identity
  #changes!: OwnChanges
  #mesh: MeshRecords<R> | undefined
  #reader!: IndexReader<R>
  #spiller!: Spiller<R>
  #snapshots!: Snapshots<R>
  /** Actors below this number are on the disk. */
  #actorsStored = 0

  constructor(ports: Ports, options: TaskStoreOptions, host: TaskStoreHost<R>) {
    this.#ports = ports
    this.options = options
    this.#host = host
    if (options.replicated) {
      const requests = new MeshRequests(options.requestWindowMs)
      this.requests = requests
      this.#restartData = new MeshStart(requests)
    } else {
      const requests = new RequestLog(options.requestWindowMs)
      this.requests = requests
      this.#restartData = new AloneStart(requests)
    }
    this.#callerReads = new CallerReads(ports.clock, options.journal.fullPatienceMs)
    this.#retrying = new RetryingStore(ports.store, ports.clock, options.fullRetryMs, why => {
      // A start reads before there is a journal.
      this.#journal?.setFull(why)
      this.#callerReads.storeWaits(why)
      host.full(why)
    })
    const past = options.past && new PastRuns(options.past, ports.clock, this.#retrying)
    this.history = new History(options.history, taskId => this.#evictedDead(taskId), past)
    this.#pastReader = past && new PastReader(past, this.#retrying)
    this.copies = past && new PastCopies(past, this.#pastReader as PastReader, this.#retrying)
  }

  /** Takes a new boot of the opened store, and replays what earlier boots left in the journal. */
  async start(): Promise<OpenedStore> {
    const { store, clock, random } = this.#ports
    const { repair, ranges, replicated, endedKeepMs, isInDatabase, journal } = this.options
    // On a disk a power cut may do so, where not each commit is synced.
    const goesOnBehindGaps = (isInDatabase || journal.durability === 'interval') && (await hasGap(store))
    const renew = repair || (replicated && goesOnBehindGaps)
    const identity = await startIdentity({ store, random }, { ranges, renew, replicated })
    this.#identity = identity
    this.#actorsStored = identity.startIds.count
    const makeRun = this.#host.makeRun.bind(this.#host)
    const { history, requests } = this
    const memory = new Memtable<R>({ ranges: identity.meta.ranges, replicated, endedKeepMs })
    this.#memory = memory
    this.#reader = new IndexReader<R>({
      store: this.#retrying,
      clock,
      memory,
      history,
      clearing: this.#clearing,
      newest: this.#newest,
      spiller: () => this.#spiller,
      makeRun,
      release: record => this.release(record),
      repair,
    })
    await history.past?.open(identity.actor.startId, this.#host.node ?? identity.meta.store)
    if (history.past !== undefined) history.past.startNodes.actors = identity.startIds
    await this.#reader.adoptHistory()
    const now = clock.now()
    const input = {
      ...{ store, identity, memory, requests, history, makeRun, now },
      ...{ repair, goesOnBehindGaps, isInDatabase },
    }
    const replayed = await this.#restartData.replay(input, this.#unspilled)
    this.#journal = new Journal({ store: this.#retrying, clock }, this.options.journal, this.#host, {
      actor: identity.actor,
      seq: replayed.nextSeq,
      ranges: identity.meta.ranges,
      states: this.#restartData.snapshots(() => this.#host.rangeStates?.() ?? []),
    })
    this.#adopt()
    if (replayed.nextSeq > replayed.firstSeq) {
      const states = this.#restartData.adoptedStates
      this.#journal.adopt({ ...replayed, lastSeq: replayed.nextSeq - 1, states })
    }
    this.#prepare(identity)
    const atOnce = isInDatabase ? READS_AT_ONCE : 1
    const count = identity.meta.ranges
    const withRecords = replicated ? await this.#reader.rangesWithRecords(count, atOnce) : new Set<number>()
    // The due loader looks for nothing where nothing is.
    for (let range = 0; replicated && range < count; range++)
      if (!withRecords.has(range)) this.nextDue.lookFor(range)
    await this.#newest.read(store, withRecords, idHeadOf(now), atOnce)
    for (const [range] of memory.ranges()) withRecords.add(range)
    // Also a range without tasks may have had some that have ended.
    if (replicated) await this.copies?.open([...withRecords, ...this.#restartData.states.keys()])
    const evictedDead = this.#evictedEarly ?? []
    this.#evictedEarly = undefined
    const { changes: replayedChanges, cut, lack } = replayed
    return {
      replayedChanges,
      cut,
      lack,
      fresh: identity.fresh,
      states: this.#restartData.states,
      withRecords,
      evictedDead,
    }
  }

  /** Replayed records count as missing in the index. */
  #adopt(): void {
    const { live, tombstones } = this.#memory
    for (const record of live.values()) this.#unspilled.add(record, ADOPTED_SEGMENT)
    for (const [, records] of this.#memory.ranges()) {
      for (const record of [...records.outbox.values(), ...records.ended.values()])
        this.#unspilled.add(record, ADOPTED_SEGMENT)
    }
    for (const record of tombstones.values()) {
      record.gone = true
      record.segment = ADOPTED_SEGMENT
    }
  }

  /** From here on it can be written. */
  #prepare(identity: Identity): void {
    const journal = this.#journal
    const memory = this.#memory
    if (this.requests instanceof MeshRequests) {
      const changes = new MeshChanges(journal, identity, this.#ports.random)
      this.#changes = changes
      this.#mesh = new MeshRecords<R>(this.options, {
        ...{ journal, memory, identity, changes, requests: this.requests },
        ...{ history: this.history, unspilled: this.#unspilled, clearing: this.#clearing },
        ...{ reader: this.#reader, host: this.#host, clock: this.#ports.clock },
        release: record => this.release(record),
      })
    } else this.#changes = new AloneChanges(journal, identity)
    this.#snapshots = new Snapshots<R>({
      index: this.#retrying,
      memory,
      clearing: this.#clearing,
      spiller: () => this.#spiller,
      makeRun: this.#host.makeRun.bind(this.#host),
    })
    this.#spiller = new Spiller<R>({
      store: this.#snapshots,
      journal,
      unspilled: this.#unspilled,
      memory,
      history: this.history,
      meta: this.#mesh === undefined ? identity.meta : { ...identity.meta, mesh: true },
      clearing: this.#clearing,
      newest: this.#newest,
      nextDue: this.nextDue,
      isSegmentApplied: segment => this.#mesh?.isSegmentApplied(segment) ?? true,
      actorOps: () => this.#actorOps(),
      segmentOps: segment => this.#restartData.segmentOps(segment, this.#ports.clock.now()),
      spilled: record => this.release(record),
      failed: error => this.#host.failed(error),
      done: () => this.#host.requestTurnEnd(),
    })
  }

  get identity(): Identity {
    return this.#identity
  }

  /** This node, as others know it; undefined: it keeps no past runs, and has no name for them. */
  get node(): string | undefined {
    return this.history.past?.startNodes.node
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

  /** Why writes wait, for a full disk or a database that is away; undefined: they do not. */
  get writesWait(): CarillonError | undefined {
    return this.#retrying.writesWait
  }

  /** For others' keys: who writes there waits out a full disk as the journal does. */
  get shared(): SharedStore {
    return this.#retrying.shared
  }

  /** True while the journal grows faster than the index takes it: who makes tasks has to wait. */
  get isBehind(): boolean {
    return this.#journal.segmentsWaiting > this.options.segmentsWaitingMax
  }

  rangeOf(id: string, known?: number): number {
    return this.#memory.rangeOf(id, known)
  }

  // --- reading: callers are told with STORE_UNREACHABLE if the database is away for long

  /** Every record in memory, but for ended ones, and follow-ups that wait for their range. */
  records(): IterableIterator<TaskRecord<R>> {
    return this.#memory.live.values()
  }

  /** The record if it is in memory; 'absent' if it certainly is nowhere; undefined if the index must be asked. */
  peek(id: string): TaskRecord<R> | 'absent' | undefined {
    const draft = this.#mesh?.drafts.find(id)
    if (draft !== undefined) return draft.gone ? 'absent' : draft
    const record = this.#reader.peek(id)
    return typeof record === 'object' ? this.working(record) : record
  }

  /** The record if it is in memory; the index may have one all the same. */
  inMemory(id: string): TaskRecord<R> | undefined {
    const record = this.#mesh?.drafts.find(id) ?? this.#memory.live.get(id)
    return record === undefined || record.gone ? undefined : this.working(record)
  }

  /** The object that the engine works on: the record's draft if it has or needs one, else the record. */
  working(record: TaskRecord<R>): TaskRecord<R> {
    return this.#mesh === undefined ? record : this.#mesh.drafts.of(record)
  }

  /** The object to show for a stored record. A draft without uncommitted changes is preferred, because it also has the queued runs. */
  visible(record: TaskRecord<R>): TaskRecord<R> {
    const drafts = this.#mesh?.drafts.in(record.range)
    const draft = drafts?.records.get(record.id)
    return draft === undefined || drafts?.isPending(draft) === true ? record : draft
  }

  /** Resolves when the task's proposed changes are decided or have stalled. Undefined if there are none. */
  decided(id: string): Promise<Fate> | undefined {
    const draft = this.#mesh?.drafts.find(id)
    const drafts = draft && this.mesh.drafts.in(draft.range)
    if (draft === undefined || drafts?.isPending(draft) !== true) return undefined
    return new Promise(resolve => drafts.after(resolve, true))
  }

  /** The task of this id, for checks of ownership. It is strict if its record is, or if a change of it is proposed. */
  subjectOf(id: string): Subject {
    const record = this.#memory.live.get(id)
    const hasDraft = this.#mesh?.drafts.find(id) !== undefined
    return this.subjectIn(
      this.rangeOf(id),
      hasDraft || (record !== undefined && isStrict(record.definition.policy)),
    )
  }

  /** True if the task has no usable record yet, because its creation waits for a strict commit. */
  isBeingCreated(id: string): boolean {
    const draft = this.#mesh?.drafts.find(id)
    if (draft !== undefined) return draft.gone && !draft.ended
    const staged = this.#mesh === undefined ? NO_RECORDS : this.stagedIn(this.rangeOf(id))
    return (
      staged.size > 0 &&
      isFollowUpId(id) &&
      stagedItems(staged, 'follow-up').some(({ key }) => key.endsWith(hashText(id)))
    )
  }

  subjectIn(range: number, strict: boolean): Subject {
    return { range, definition: strict ? STRICT : NOT_STRICT }
  }

  /** The life of the id that ended last, as far as it is still known; undefined if the id is new. */
  lastLifeOf(id: string): number | undefined {
    const memory = this.#memory
    const before =
      this.#mesh?.drafts.find(id) ?? memory.live.get(id) ?? memory.endedOf(id) ?? memory.tombstones.get(id)
    if (before !== undefined) return before.life
    return this.history.find(id)?.life
  }

  /** The records of these ids, from memory or the index. Loaded ones are in memory from now on. */
  load(ids: readonly string[]): Promise<Array<TaskRecord<R> | undefined>> {
    return this.#callerReads.patiently(() => this.loadForEngine(ids))
  }

  /** The same, however long it takes. */
  loadForEngine(ids: readonly string[]): Promise<Array<TaskRecord<R> | undefined>> {
    const loading = this.#loadStored(ids)
    return this.#mesh === undefined
      ? loading
      : loading.then(records =>
          ids.map((id, i) => (this.peek(id) === undefined ? records[i] : this.inMemory(id))),
        )
  }

  /** The same without drafts. */
  loadStored(ids: readonly string[]): Promise<Array<TaskRecord<R> | undefined>> {
    const known = ids.map(id => this.#reader.peek(id))
    if (known.includes(undefined) || this.#mesh?.hasNoDeferred === false)
      return this.#callerReads.patiently(() => this.#loadStored(ids))
    return Promise.resolve(known.map(each => (each === 'absent' ? undefined : each)))
  }

  #loadStored(ids: readonly string[]): Promise<Array<TaskRecord<R> | undefined>> {
    const mesh = this.#mesh
    if (mesh?.hasNoDeferred === false) {
      const ranges = new Set(ids.map(id => this.rangeOf(id)))
      const making = [...ranges].map(range => mesh.applyDue(range)).filter(each => each !== undefined)
      if (making.length > 0) return Promise.all(making).then(() => this.#reader.load(ids))
    }
    return this.#reader.load(ids)
  }

  /** Lets a record go that was loaded and is no longer needed, if the index has it as it is. */
  release(given: TaskRecord<R>): void {
    const memory = this.#memory
    const record = given.tenure === undefined ? given : memory.find(given.range, given.id)
    if (record === undefined || !memory.has(record) || record.segment !== 0 || record.pins > 0) return
    const drafts = this.#mesh?.drafts.in(record.range)
    const draft = drafts?.records.get(record.id)
    if (draft !== undefined && (draft.pins > 0 || drafts?.isPending(draft) === true)) return
    if (memory.holds(record) || (!record.gone && this.#host.holds(draft ?? record))) return
    if (Number.isNaN(record.indexedDue) || this.#spiller.isWriting(record)) return
    memory.remove(record)
    if (!record.gone) this.#host.evicted(record)
    if (draft === undefined) return
    drafts?.records.delete(draft.id)
    draft.indexedDue = record.indexedDue
    this.#host.evicted(draft)
  }

  /** The due index of a range from an instant (or position) on. What is written meanwhile may show or not. */
  dueCursor(range: number, from: Uint8Array): StoreCursor {
    return this.#reader.dueCursor(range, from)
  }

  /** Turns a page of due keys into records; the loaded ones are in memory from now on. */
  loadDue(keys: readonly Uint8Array[]): Promise<DueEntry<R>[]> {
    return this.#reader.loadDue(keys)
  }

  /** The due loader opens a cursor only after that (engine/timers/due-loader.ts). */
  spillWritten(): Promise<void> {
    return this.#spiller.batchWritten()
  }

  /** Resolves when no spill is under way. */
  spillsIdle(): Promise<void> {
    return this.#spiller.idle()
  }

  /** Ended runs of a task that are kept, newest first. */
  endedRuns(id: string, record: TaskRecord<R> | undefined, limit: number): Promise<EndedRun[]> {
    return this.#callerReads.patiently(() => this.#reader.endedRuns(id, record, limit))
  }

  /** Ended runs of tasks that go on, in this order, as far as they are kept. */
  endedAt(wanted: ReadonlyArray<{ readonly id: string; readonly instant: number }>): Promise<EndedRun[]> {
    return this.#callerReads.patiently(() => this.#reader.endedAt(wanted))
  }

  /** The last runs of tasks that have ended, as far as they are kept. */
  lastRuns(ids: readonly string[]): Promise<EndedRun[]> {
    return this.#callerReads.patiently(() => this.#reader.lastRuns(ids))
  }

  /** What callers ask of past runs is answered as other reads are; with `otherwise` if none are kept. */
  readPast<T>(read: (past: PastReader) => Promise<T>, otherwise: T): Promise<T> {
    const past = this.#pastReader
    return past === undefined ? Promise.resolve(otherwise) : this.#callerReads.patiently(() => read(past))
  }

  /** A page of all tasks in the order of (range, id), or of one range, after the given one; `end` is where the next begins. */
  page(
    after: RecordKey | undefined,
    limit: number,
    range?: number,
  ): Promise<{ records: TaskRecord<R>[]; end: RecordKey | undefined }> {
    return this.#callerReads.patiently(() => this.#reader.page(after, limit, range))
  }

  // --- writing

  /** The actor that the next change of the task will be written under: versions name it. */
  actorOf(task: Subject): number {
    return this.#mesh?.drafts.for(task)?.writer.actor ?? this.#changes.actorOf(task.range)
  }

  /** Removes the task's last run from the ended tasks. For a proposed change, its publication does that. */
  forgetEnd(record: TaskRecord<R>): void {
    if (this.#mesh?.drafts.for(record) === undefined) this.history.remove(record.id)
  }

  /** A new record, or a new definition of one: journals it. */
  created(record: TaskRecord<R>): void {
    const drafts = this.#mesh?.drafts.for(record)
    if (drafts !== undefined) return this.mesh.drafts.created(drafts, record)
    if (this.#mesh !== undefined) this.#mesh.place(record)
    else {
      const { live, tombstones } = this.#memory
      const before = live.get(record.id) ?? (tombstones.size === 0 ? undefined : tombstones.get(record.id))
      if (before !== record) {
        if (before !== undefined) this.#succeed(before, record)
        live.set(record.id, record)
      }
    }
    writeCreated(this.#changes.begin(record.range), record)
    this.#journaled(record)
    record.definedN = record.dotN
    this.#mesh?.created(record)
  }

  /** The record was changed: journals what `update` names of it. `dropped`: its task has ended, and it goes. */
  updated(record: TaskRecord<R>, update: Update<R>): void {
    invariant(!record.gone, 'an ended record does not change')
    const drafts = this.#mesh?.drafts.for(record)
    // An at-least-once task that stays live is changed directly, even beside a strict change.
    if (drafts !== undefined && (update.dropped === true || isStrict(record.definition.policy))) {
      const timed = update.dropped === true ? { ...update, times: true } : update
      if (timed.times === true) record.raiseClosed()
      return this.mesh.drafts.updated(drafts, record, withOpenRuns(record, timed))
    }
    if (update.dropped === true) return this.#ended(record, update)
    if (update.times === true) record.raiseClosed()
    const whole = withOpenRuns(record, update)
    writeUpdate(this.#changes.begin(record.range), record, whole, this.#changes.writer)
    this.#journaled(record)
    for (const run of whole.runs ?? []) {
      run.actor = record.dotActor
      run.n = record.dotN
    }
    this.#mesh?.updated(record, update)
  }

  #ended(record: TaskRecord<R>, update: Update<R>): void {
    const { runs = [] } = update
    const mesh = this.#mesh
    if (mesh !== undefined && !(isPlainEnd(update) && mesh.isOverAtOnce(record))) {
      // With its times: the record stays, and is the same on every store.
      record.raiseClosed()
      // A spread would cost more than to write the change.
      const timed = isPlainEnd(update) ? { runs, times: true, dropped: true } : { ...update, times: true }
      const whole = withOpenRuns(record, timed)
      writeUpdate(this.#changes.begin(record.range), record, whole, this.#changes.writer)
      this.#journaled(record)
      return mesh.ended(record, whole)
    }
    const out = this.#changes.begin(record.range)
    if (isPlainEnd(update)) writeEnded(out, record, runs[0] as R, this.#changes.writer)
    else writeUpdate(out, record, update, this.#changes.writer)
    this.#changes.end(record)
    for (const run of runs) run.actor = record.dotActor
    if (mesh !== undefined) return mesh.over(record, runs[0] as R)
    this.#unspilled.remove(record)
    this.#memory.live.delete(record.id)
    record.gone = true
    // With its last run its earlier ones stay for a while (History.add).
    if (record.kept.length > 0 && runs.length === 0) this.history.removeRecurring(record)
    if (record.definition.recurring) this.history.past?.successes.forget(record)
    if (!Number.isNaN(record.indexedDue)) {
      record.segment = this.#journal.segment
      this.#memory.tombstones.set(record.id, record)
    }
  }

  /** What has ended of the record is closed; who is alone drops it as well, in a mesh it stays until all have it. */
  closed(record: TaskRecord<R>): void {
    if (this.#mesh === undefined) record.close()
    else this.#mesh.closed(record)
  }

  afterSync(callback: AfterSync): void {
    this.#journal.afterSync(callback)
  }

  /** The end of a turn: commits what came, and spills if there is something old. */
  flush(): void {
    this.#journal.flush()
    this.#spiller.start()
  }

  /** It is about to stop: nobody waits for space any more. */
  stopWaiting(): void {
    this.#retrying.stop()
  }

  /** Syncs what is there, and closes. */
  async stop(): Promise<void> {
    if (this.#journal !== undefined) {
      if (this.#retrying.writesWait === undefined) await this.#journal.drain().catch(() => undefined)
      if (this.#retrying.writesWait === undefined) await this.history.past?.stop().catch(() => undefined)
      this.#retrying.stop()
      this.#spiller.stop()
      await this.spillsIdle()
      this.#journal.stop()
      // Without that word the next start is a careful one: no end fails for it.
      if (this.#retrying.writesWait === undefined) await endInOrder(this.#ports.store).catch(() => undefined)
    }
    await this.#ports.store.close()
  }

  // --- of a mesh: see mesh-records.ts

  get actors(): Actors {
    return this.#identity.startIds
  }

  /** Numbers this store's changes; to be set before the first of them. */
  set sink(sink: ChangeSink | undefined) {
    if (this.#changes instanceof MeshChanges) this.#changes.sink = sink
  }

  get mesh(): MeshRecords<R> {
    invariant(this.#mesh !== undefined, 'the store is one of a mesh')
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

  /** A record of a range that is in memory, live or ended. */
  recordIn(range: number, id: string): TaskRecord<R> | undefined {
    return this.#mesh?.drafts.in(range)?.records.get(id) ?? this.stored(range, id)
  }

  /** The same without drafts. */
  stored(range: number, id: string): TaskRecord<R> | undefined {
    return this.#memory.find(range, id)
  }

  stagedIn(range: number): ReadonlySet<TaskRecord<R>> {
    return this.#memory.range(range)?.staged ?? NO_RECORDS
  }

  /** The numbers of actors that the disk does not know yet. */
  #actorOps(): StoreOp[] {
    const { startIds } = this.#identity
    const ops = startIds.count === this.#actorsStored ? [] : actorOps(startIds, this.#actorsStored)
    this.#actorsStored = startIds.count
    return ops
  }

  /** A new life of an id whose ended record is still here, or still in the index. */
  #succeed(before: TaskRecord<R>, record: TaskRecord<R>): void {
    record.indexedDue = before.indexedDue
    // A tombstone's segment says when it may go; it is in no list.
    if (!before.gone) this.#unspilled.remove(before)
    this.#memory.tombstones.delete(before.id)
    before.gone = true
  }

  #journaled(record: TaskRecord<R>): void {
    this.#changes.end(record)
    this.#unspilled.add(record, this.#journal.segment)
  }

  /** While the store is read nothing can be journaled yet. */
  #evictedDead(taskId: string): void {
    if (this.#evictedEarly === undefined) this.#host.evictedDead(taskId)
    else this.#evictedEarly.push(taskId)
  }
}

/** The commonest change of all: a run has ended, and its task with it. */
function isPlainEnd({ runs, times, register, request }: Update): boolean {
  return runs?.length === 1 && times !== true && register === undefined && request === undefined
}

/**
 * The times of a change say that the instants of the open runs were reached: those that no change names yet come along,
 * or a crash would take them for done.
 */
function withOpenRuns<R extends Run>(record: TaskRecord<R>, update: Update<R>): Update<R> {
  if (update.times !== true || !record.runs.some(isUnwritten)) return update
  const named = update.runs ?? []
  const unnamed = record.runs.filter(run => isUnwritten(run) && !named.includes(run))
  if (unnamed.length === 0) return update
  return { ...update, runs: [...unnamed, ...named].sort((a, b) => a.instant - b.instant) }
}

function isUnwritten(run: Run): boolean {
  return run.n === 0 && !isRunEnd(run.state)
}
