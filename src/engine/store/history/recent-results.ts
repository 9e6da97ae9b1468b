/**
 * Retains recent results, so that `result()`, `runs()` and lists of finished tasks work after a task's record is
 * deleted.
 *
 * Each handler keeps its newest finished tasks with their last runs, limited by count and age. Each task also keeps a
 * few earlier runs. The task's record lists them, and after its deletion they last as long as the last run. A
 * flush moves runs from memory to the index, under r/ and e/, and only their keys stay in memory.
 *
 * A dead task keeps its record, so evicting its entry loses nothing. The newest dead tasks still have entries, for
 * synchronous lookups of their generations.
 *
 * Reusing a task ID discards everything that is retained about the previous task.
 *
 * Every run is also offered to the run history (run-history.ts). The history cannot replace this collection, because it
 * is sampled, stores no steps and depends on `keep`.
 */

import type { ByteWriter } from '../../../lib/bytes.ts'
import { Deque } from '../../../lib/collections/deque.ts'
import { LastLookupCachingMap } from '../../../lib/collections/fast-maps.ts'
import { IdMap } from '../../../lib/collections/id-map.ts'
import type { Definition } from '../../../model/task/definition.ts'
import type { Run, TaskRecord } from '../../../model/task/record.ts'
import type { RunState, TaskState } from '../../../model/task/states.ts'
import { deadRunOf } from '../../../model/task/transitions.ts'
import type { StoreOp } from '../../../ports/store.ts'
import { endedRunKey } from '../keys.ts'
import {
  type EndedRun,
  type EndedTask,
  encodeEndedRun,
  RETAINED_PAYLOAD_BYTES_MAX,
  retainedDefinition,
  retainedRun,
} from './ended-run.ts'
import type { RunHistoryStore } from './run-history.ts'

export interface RecentResultsOptions {
  /** The number of finished tasks retained per handler. */
  readonly completedMax: number
  readonly completedMs: number
  /** The number of finished tasks retained for all handlers together. The busiest handlers lose theirs first. */
  readonly completedTotalMax: number
  /** The number of dead tasks that have an entry, for all handlers together. */
  readonly deadResultsMax: number
  readonly deadMs: number
  /** The number of finished runs retained per task, in addition to its last run. */
  readonly perTaskMax: number
}

export interface FinishedGeneration {
  readonly range: number
  readonly id: string
  readonly life: number
  readonly endedAt: number
  /** The generations that version 0.5.0 has stored lack the call. */
  readonly call?: DefiningCall | undefined
}

/** Identifies the call that wrote a definition. */
export type DefiningCall = Pick<Definition, 'caller' | 'requestNumber' | 'madeAt'>

/** A finished task. Its run stays in memory only until it is flushed to the index. */
class EndedTaskEntry {
  readonly taskId: string
  readonly name: string
  readonly range: number
  readonly life: number
  readonly firstLife: boolean
  readonly hasGeneratedId: boolean
  readonly definingCall: DefiningCall | undefined
  readonly instant: number
  readonly endedAt: number
  readonly state: RunState
  /** The approximate size in the index. */
  readonly storedBytes: number
  /** The journal segment of the task's first change, or 0 if replay may be unable to rebuild the entry. */
  readonly createdSegment: number
  /**
   * The details of the finished task, or undefined if they are unknown or already flushed to disk. For the task's
   * earlier runs, use this entry's `earlier` instead of `task.earlier`.
   */
  task: EndedTask | undefined
  earlier: number[]
  /** Undefined once the run has been flushed to the index. */
  run: Run | undefined
  /** True if the entry is in the index or is being written to it. */
  isInIndex: boolean
  gone = false
  #isRecordReleased = false

  constructor(ended: EndedRun, isInIndex: boolean, createdSegment = 0) {
    const { run } = ended
    const task = isInIndex ? undefined : ended.task
    const earlier = ended.task?.earlier
    this.taskId = ended.taskId
    this.name = ended.name
    this.range = ended.range
    this.life = ended.life
    this.firstLife = ended.firstLife
    this.hasGeneratedId = ended.task?.definition.isGenerated === true
    this.definingCall = ended.task && copyDefiningCall(ended.task.definition)
    this.instant = run.instant
    this.endedAt = run.endedAt
    this.state = run.state
    this.storedBytes = UNFLUSHED_OVERHEAD_BYTES + run.body.length
    this.createdSegment = createdSegment
    // The record of a dead task has the payload.
    this.task = task && this.dead ? { ...task, definition: retainedDefinition(task.definition, false) } : task
    this.earlier = earlier === undefined || earlier.length === 0 ? NO_INSTANTS : [...earlier]
    this.run = isInIndex ? undefined : run
    this.isInIndex = isInIndex
  }

  get dead(): boolean {
    return isDead(this.state)
  }

  /** The approximate memory that a flush of this entry frees. */
  get unflushedBytes(): number {
    const { run, task } = this
    if (run === undefined) return 0
    return (
      UNFLUSHED_OVERHEAD_BYTES + run.body.length + (task ? task.definition.end - task.definition.start : 0)
    )
  }

  /** Copies the retained data. The engine's run references its record, and through it the payload and its whole frame. */
  releaseRecord(): void {
    const { task, run } = this
    if (this.#isRecordReleased || task === undefined || run === undefined) return
    this.#isRecordReleased = true
    if (!this.dead) this.task = { ...task, definition: retainedDefinition(task.definition) }
    this.run = retainedRun(run)
  }
}

const NO_INSTANTS: number[] = []

function copyDefiningCall(definition: Definition): DefiningCall | undefined {
  if (definition.isGenerated) return undefined
  const { caller, requestNumber, madeAt } = definition
  return { caller, requestNumber, madeAt }
}

function isDead(state: RunState): boolean {
  return state === 'failed' || state === 'unknown'
}

/**
 * Detects the most common case: a task with a generated ID completed without earlier runs, and its record was dropped.
 */
function isSimpleCompletion({ gone, definition, kept }: TaskRecord, run: Run): boolean {
  return gone && kept.length === 0 && definition.isGenerated && run.state === 'completed'
}

interface HandlerResults {
  readonly dead: boolean
  entries: Deque<EndedTaskEntry>
  /** The number of removed entries that are still in the queue. */
  gone: number
}

/** A task's finished runs that are in memory, plus the keys of its runs in the index. */
interface RetainedRuns {
  readonly runs: EndedRun[]
  readonly keys: Uint8Array[]
}

export class RecentResults {
  readonly #options: RecentResultsOptions
  readonly #resultsByHandler = new LastLookupCachingMap<string, HandlerResults>()
  readonly #deadResults: HandlerResults = { dead: true, entries: new Deque(), gone: 0 }
  readonly #entries = new IdMap<EndedTaskEntry>()
  /** For each handler, the newest completed tasks, whose entries have not been built yet. */
  readonly #deferredEntries = new LastLookupCachingMap<
    string,
    { records: Deque<TaskRecord>; runs: Deque<Run> }
  >()
  #unflushedEntries: EndedTaskEntry[] = []
  /** Each task's earlier runs that the next flush writes. */
  #unflushedRuns = new Map<string, EndedRun[]>()
  #keysToDelete: Uint8Array[] = []
  /** True if the store needs the space of `#keysToDelete`. */
  #isDeletionUrgent = false
  #bytesMax = Number.POSITIVE_INFINITY
  /** An upper bound on the large payloads that the entries still reference. */
  #largePayloadBytes = 0
  /** The memory of the unflushed entries when their records were last released. */
  #unflushedBytes = 0
  /** The entries that startup has read so far, in key order. */
  #adopted: EndedTaskEntry[] = []
  readonly runHistory: RunHistoryStore | undefined
  /** The number of added runs that the run history also stored. */
  historyRunCount = 0

  constructor(options: RecentResultsOptions, runHistory?: RunHistoryStore) {
    this.#options = options
    this.runHistory = runHistory
  }

  /**
   * Adds a finished run. `last` means that the task finished with it, and `isCopy` that it arrived in a copied record.
   * Returns true if the run history also stored the run.
   */
  add(record: TaskRecord, run: Run, last: boolean, isCopy = false): boolean {
    const isInHistory = this.runHistory?.add(record, run, isCopy) === true
    if (isInHistory) this.historyRunCount++
    if (last) this.#countPayload(record.definition)
    if (!last) this.#retainEarlierRun(record, endedRunOf(record, run))
    else if (isSimpleCompletion(record, run) && !this.#entries.has(record.id)) this.#deferEntry(record, run)
    else this.#addLastRun(toLastRun(record, run))
    return isInHistory
  }

  /** Defers building the entry. For a busy handler, most results are evicted before anyone reads them. */
  #deferEntry(record: TaskRecord, run: Run): void {
    const { name } = record.definition
    let ends = this.#deferredEntries.get(name)
    if (ends === undefined) {
      ends = { records: new Deque(), runs: new Deque() }
      this.#deferredEntries.set(name, ends)
    }
    ends.records.push(record)
    ends.runs.push(run)
    if (ends.runs.length <= this.#options.completedMax) return
    ends.records.shift()
    ends.runs.shift()
  }

  /** Builds each handler's deferred entries, stopping at the first run for which `waits` returns true. */
  #buildDeferredEntries(waits?: (run: Run) => boolean): void {
    if (this.#deferredEntries.size === 0) return
    for (const [name, { records, runs }] of this.#deferredEntries) {
      while (runs.length > 0 && waits?.(runs.peek() as Run) !== true)
        this.#buildEntry(records.shift() as TaskRecord, runs.shift() as Run)
      if (runs.length === 0) this.#deferredEntries.delete(name)
    }
  }

  #buildEntry(record: TaskRecord, run: Run): void {
    this.#addEntry(toLastRun(record, run), record.createdSegment)
  }

  /** All entries by task ID. Reading this builds the deferred entries. */
  get #byTask(): IdMap<EndedTaskEntry> {
    this.#buildDeferredEntries()
    return this.#entries
  }

  /** Adds a finished run of an active task. The run may have been added before. */
  addEarlierRun(record: TaskRecord, run: Run): void {
    this.runHistory?.add(record, run)
    this.#retainEarlierRun(record, endedRunOf(record, run))
  }

  /** The call that last defined a finished task. It is not retained for a generated ID. */
  definingCallOf(taskId: string): DefiningCall | undefined {
    return this.#byTask.get(taskId)?.definingCall
  }

  /** The last run of an ended task, or its key if only the index has it. */
  find(
    taskId: string,
  ): EndedRun | { readonly stored: Uint8Array; readonly life: number; readonly instant: number } | undefined {
    const entry = this.#byTask.get(taskId)
    if (entry === undefined) return undefined
    return runOfEntry(entry) ?? { stored: keyOf(entry), life: entry.life, instant: entry.instant }
  }

  /** Returns all retained runs of a task. Pass the task's record if it has one. */
  retainedRunsOf(range: number, taskId: string, record: TaskRecord | undefined): RetainedRuns {
    const kept = record?.kept ?? NO_INSTANTS
    const runs = [...this.unflushedRunsOf(taskId)]
    const unflushed = new Set(runs.map(({ run }) => run.instant))
    const keys: Uint8Array[] = []
    const entry = this.#byTask.get(taskId)
    for (const instant of new Set([...kept, ...(entry?.earlier ?? NO_INSTANTS)]))
      if (!unflushed.has(instant)) keys.push(endedRunKey(true, range, taskId, instant))
    if (entry === undefined) {
      const dead = record && deadRunOf(record)
      if (record !== undefined && dead !== undefined && !kept.includes(dead.instant))
        runs.push(toLastRun(record, retainedRun(dead)))
      return { runs, keys }
    }
    const ended = runOfEntry(entry)
    if (ended === undefined) keys.push(keyOf(entry))
    else runs.push(ended)
    return { runs, keys }
  }

  /** Earlier runs of a task that the index does not have yet, oldest first. */
  unflushedRunsOf(taskId: string): readonly EndedRun[] {
    return this.#unflushedRuns.get(taskId) ?? []
  }

  /** Yields the retained tasks that finished in the given state. */
  *finishedTasksIn(state: TaskState): Generator<{ readonly range: number; readonly id: string }> {
    for (const { state: end, range, taskId } of this.#byTask.values())
      if (taskStateOf(end) === state) yield { range, id: taskId }
  }

  /** Yields the finished tasks whose IDs can be reused. Dead tasks are omitted, because they still have records. */
  *generationsIn(range: number): Generator<FinishedGeneration> {
    for (const entry of this.#entries.values()) {
      if (entry.range !== range || entry.dead || entry.hasGeneratedId) continue
      yield { range, id: entry.taskId, life: entry.life, endedAt: entry.endedAt, call: entry.definingCall }
    }
  }

  /** Removes a finished task because it was retried, deleted or recreated. */
  remove(taskId: string): void {
    const entry = this.#byTask.get(taskId)
    if (entry !== undefined) this.#drop(entry)
  }

  /** Called when a finished task's record is dropped. Its earlier runs are then retained as long as its last run. */
  keepEarlierRuns(record: TaskRecord): void {
    if (record.kept.length === 0) return
    const entry = this.#byTask.get(record.id)
    if (entry?.life !== record.life) return this.removeEarlierRuns(record)
    entry.earlier = [...new Set([...entry.earlier, ...record.kept])]
    record.kept = []
  }

  /** True if the recent results or the run history use too much memory or space to wait for the flush of a segment. */
  get needsFlush(): boolean {
    if (this.#isDeletionUrgent) return true
    return this.#unflushedBytes + (this.runHistory?.unflushedBytes ?? 0) > UNFLUSHED_BYTES_MAX
  }

  /** Evicts expired entries, and releases the records of finished tasks. Call this every second. */
  sweep(now: number): void {
    const waitMs = Math.min(DEFER_ENTRY_MS, this.#options.completedMs)
    this.#buildDeferredEntries(({ endedAt }) => endedAt <= now && now - endedAt < waitMs)
    for (const ring of [...this.#resultsByHandler.values(), this.#deadResults]) {
      const before = now - (ring.dead ? this.#options.deadMs : this.#options.completedMs)
      for (;;) {
        const entry = ring.entries.peek()
        if (entry === undefined || (!entry.gone && entry.endedAt >= before)) break
        this.#evict(ring)
      }
    }
    for (const [name, ring] of this.#resultsByHandler)
      if (ring.entries.length === 0) this.#resultsByHandler.delete(name)
    this.#enforceTotalLimit()
    this.#releaseRecords()
  }

  /** Limits the space of the entries, now and at each flush. */
  limitTo(bytesMax: number): void {
    this.#bytesMax = bytesMax
    this.#enforceSizeLimit()
  }

  /** Evicts the oldest entries until each handler has at most an equal share of the limit. */
  #enforceSizeLimit(): void {
    if (this.#bytesMax === Number.POSITIVE_INFINITY) return
    const before = this.#keysToDelete.length
    const rings = [...this.#resultsByHandler.values(), this.#deadResults]
    const bytesOf = (entry: EndedTaskEntry | undefined): number =>
      entry?.gone === false ? entry.storedBytes : 0
    for (const ring of rings) {
      let bytes = [...ring.entries].reduce((sum, entry) => sum + bytesOf(entry), 0)
      for (; bytes > this.#bytesMax / rings.length; this.#evict(ring)) bytes -= bytesOf(ring.entries.peek())
    }
    this.#isDeletionUrgent ||= this.#keysToDelete.length > before
  }

  /** Divides `completedTotalMax` equally. A handler that needs less than its share leaves the rest to the others. */
  #enforceTotalLimit(): void {
    let left = this.#options.completedTotalMax
    if (this.#entries.size <= left) return
    const rings = [...this.#resultsByHandler.values()].sort((a, b) => sizeOf(a) - sizeOf(b))
    for (const [i, ring] of rings.entries()) {
      while (sizeOf(ring) > left / (rings.length - i)) this.#evict(ring)
      left -= sizeOf(ring)
    }
  }

  #releaseRecords(): void {
    this.#unflushedBytes = 0
    for (const entry of this.#unflushedEntries) {
      entry.releaseRecord()
      this.#unflushedBytes += entry.unflushedBytes
    }
  }

  /** Releases the large payloads of finished tasks once they exceed LARGE_PAYLOADS_BYTES_MAX in total. */
  #countPayload({ end, payloadStart }: Definition): void {
    if (end - payloadStart <= RETAINED_PAYLOAD_BYTES_MAX) return
    this.#largePayloadBytes += end - payloadStart
    if (this.#largePayloadBytes <= LARGE_PAYLOADS_BYTES_MAX) return
    this.#largePayloadBytes = end - payloadStart
    this.#buildDeferredEntries()
    this.#releaseRecords()
  }

  /**
   * Builds the entries that replay could not rebuild once `segment` is deleted. A task that was created in a later
   * segment still has all its changes in the journal. Under load, that holds for all recent results of a handler.
   */
  #buildEntriesThrough(segment: number): void {
    for (const { records, runs } of this.#deferredEntries.values()) {
      const count = [...records].findLastIndex(({ createdSegment }) => createdSegment <= segment) + 1
      for (let i = 0; i < count; i++) this.#buildEntry(records.shift() as TaskRecord, runs.shift() as Run)
    }
  }

  /**
   * Returns the writes for the synced batch that ends the flush of `segment`. Call `stored` after the write. The entries
   * that replay can still rebuild are left for a later flush, unless `needsMemory` is true.
   */
  takeOps(
    out: ByteWriter,
    segment = Number.POSITIVE_INFINITY,
    needsMemory = this.needsFlush,
  ): { ops: StoreOp[]; stored: () => void } {
    this.#buildEntriesThrough(segment)
    this.#enforceSizeLimit()
    const ops: StoreOp[] = this.#keysToDelete.map(key => ({ type: 'del', key }))
    this.#keysToDelete = []
    this.#isDeletionUrgent = false
    const through = needsMemory ? Number.POSITIVE_INFINITY : segment
    const pending = this.#unflushedEntries.filter(entry => !entry.gone && entry.run !== undefined)
    const entries = pending.filter(({ createdSegment }) => createdSegment <= through)
    this.#unflushedEntries = pending.filter(({ createdSegment }) => createdSegment > through)
    this.#unflushedBytes = 0
    for (const entry of entries) {
      ops.push(toPutOp(out, runOfEntry(entry) as EndedRun))
      entry.isInIndex = true
    }
    const unflushed = this.#unflushedRuns
    for (const list of unflushed.values()) for (const ended of list) ops.push(toPutOp(out, ended))
    const stored = (): void => {
      for (const entry of entries) {
        entry.run = undefined
        entry.task = undefined
      }
      for (const [taskId, list] of unflushed) {
        const now = this.#unflushedRuns.get(taskId)
        if (now === undefined) continue
        const rest = now.filter(ended => !list.includes(ended))
        if (rest.length === 0) this.#unflushedRuns.delete(taskId)
        else this.#unflushedRuns.set(taskId, rest)
      }
    }
    // Copy the lists, so that runs added while the batch is being written are not mistaken for stored runs.
    this.#unflushedRuns = new Map([...unflushed].map(([taskId, list]) => [taskId, [...list]]))
    return { ops, stored }
  }

  /** Adds a page of the runs that startup reads from the index. Only their keys stay in memory. */
  adopt(runs: readonly EndedRun[]): void {
    for (const ended of runs) {
      this.#adopted.push(new EndedTaskEntry(ended, true))
      if (this.runHistory?.isNew === true) this.runHistory.addEnded(ended)
    }
  }

  /** Call this after the last page. */
  finishAdopting(): void {
    for (const entry of this.#adopted.sort((a, b) => a.endedAt - b.endedAt)) this.#push(entry)
    this.#adopted = []
  }

  /** Adds a task's last run to the recent results and the run history. All of its changes are in the journal. */
  addFinished(ended: EndedRun, createdSegment: number): void {
    this.runHistory?.addEnded(ended)
    this.#addLastRun(ended, createdSegment)
  }

  /** Adds a task's last run to the recent results only. */
  #addLastRun(ended: EndedRun, createdSegment = 0): void {
    this.#buildDeferredEntries()
    this.#addEntry(ended, createdSegment)
  }

  #addEntry(ended: EndedRun, createdSegment: number): void {
    const entry = new EndedTaskEntry(ended, false, createdSegment)
    this.#push(entry)
    this.#unflushedEntries.push(entry)
    // Remove evicted entries from the list of pending writes. A busy handler can evict all its entries many times
    // between two flushes.
    if (this.#unflushedEntries.length > 2 * this.#entries.size + 4000) {
      this.#unflushedEntries = this.#unflushedEntries.filter(each => !each.gone)
    }
  }

  #push(entry: EndedTaskEntry): void {
    const before = this.#entries.get(entry.taskId)
    if (before !== undefined) {
      // The same generation is being added again, so keep its earlier runs.
      if (before.life === entry.life && before.earlier.length > 0) {
        entry.earlier = [...new Set([...before.earlier, ...entry.earlier])].filter(at => at !== entry.instant)
        before.earlier = NO_INSTANTS
      }
      this.#drop(before)
    }
    const { dead } = entry
    const ring = this.#resultsOfHandler(entry.name, dead)
    ring.entries.push(entry)
    this.#entries.set(entry.taskId, entry)
    while (sizeOf(ring) > (dead ? this.#options.deadResultsMax : this.#options.completedMax))
      this.#evict(ring)
  }

  #resultsOfHandler(name: string, dead: boolean): HandlerResults {
    if (dead) return this.#deadResults
    let ring = this.#resultsByHandler.get(name)
    if (ring === undefined) {
      ring = { dead, entries: new Deque<EndedTaskEntry>(), gone: 0 }
      this.#resultsByHandler.set(name, ring)
    }
    return ring
  }

  #evict(ring: HandlerResults): void {
    const entry = ring.entries.shift()
    if (entry === undefined) return
    if (entry.gone) {
      ring.gone--
      return
    }
    entry.gone = true
    this.#forget(entry)
  }

  /** Removes an entry lazily. It stays in the queue until it reaches the front or the queue is compacted. */
  #drop(entry: EndedTaskEntry): void {
    entry.gone = true
    this.#forget(entry)
    const ring = this.#resultsOfHandler(entry.name, entry.dead)
    ring.gone++
    if (ring.gone > REMOVED_ENTRIES_MAX && ring.gone > ring.entries.length / 2) compactQueue(ring)
  }

  #forget(entry: EndedTaskEntry): void {
    if (this.#entries.get(entry.taskId) === entry) this.#entries.delete(entry.taskId)
    if (entry.isInIndex) this.#keysToDelete.push(keyOf(entry))
    if (entry.earlier.length > 0) this.#removeEarlierRuns(entry.range, entry.taskId, entry.earlier)
    entry.run = undefined
    entry.task = undefined
  }

  #retainEarlierRun(record: TaskRecord, ended: EndedRun): void {
    if (record.kept.length === 0) record.kept = []
    const { kept } = record
    const again = kept.indexOf(ended.run.instant)
    if (again >= 0) kept.splice(again, 1)
    kept.push(ended.run.instant)
    let unflushed = this.#unflushedRuns.get(record.id)
    if (unflushed === undefined) {
      unflushed = []
      this.#unflushedRuns.set(record.id, unflushed)
    }
    const same = unflushed.findIndex(each => each.run.instant === ended.run.instant)
    if (same >= 0) unflushed.splice(same, 1)
    unflushed.push(ended)
    while (kept.length > this.#options.perTaskMax) {
      const instant = kept.shift() as number
      const at = unflushed.findIndex(each => each.run.instant === instant)
      if (at >= 0) unflushed.splice(at, 1)
      // Delete the key even for an unflushed run, because a batch that writes it may be in flight.
      this.#keysToDelete.push(endedRunKey(true, record.range, record.id, instant))
    }
  }

  /** Removes a range's entries from memory. The caller deletes them from the index. */
  removeRange(range: number): void {
    this.runHistory?.successes.removeRange(range)
    for (const entry of [...this.#byTask.values()]) {
      if (entry.range !== range) continue
      entry.isInIndex = false
      entry.earlier = NO_INSTANTS
      this.#drop(entry)
    }
    for (const [taskId, list] of this.#unflushedRuns)
      if (list[0]?.range === range) this.#unflushedRuns.delete(taskId)
  }

  /** Removes the earlier runs of a deleted task. */
  removeEarlierRuns(record: TaskRecord): void {
    this.#removeEarlierRuns(record.range, record.id, record.kept)
  }

  #removeEarlierRuns(range: number, taskId: string, instants: readonly number[]): void {
    const unflushed = this.#unflushedRuns.get(taskId)?.filter(({ run }) => !instants.includes(run.instant))
    if (unflushed?.length === 0) this.#unflushedRuns.delete(taskId)
    else if (unflushed !== undefined) this.#unflushedRuns.set(taskId, unflushed)
    for (const instant of instants) this.#keysToDelete.push(endedRunKey(true, range, taskId, instant))
  }
}

/**
 * How long building an entry can be deferred. With a shorter time, a busy handler's 1,000 entries would be rebuilt
 * every second and delay due runs.
 */
const DEFER_ENTRY_MS = 2000
const LARGE_PAYLOADS_BYTES_MAX = 8 * 1024 * 1024
/** A lower limit would rewrite the results of one busy handler with 4 KiB payloads every second. */
const UNFLUSHED_BYTES_MAX = 3 * 1024 * 1024
const UNFLUSHED_OVERHEAD_BYTES = 800
/** A queue is compacted only if it has more removed entries than this. */
const REMOVED_ENTRIES_MAX = 16

function sizeOf({ entries, gone }: HandlerResults): number {
  return entries.length - gone
}

function compactQueue(ring: HandlerResults): void {
  const entries = new Deque<EndedTaskEntry>()
  for (const entry of ring.entries) if (!entry.gone) entries.push(entry)
  ring.entries = entries
  ring.gone = 0
}

/**
 * Builds the stored form of a task's last run. If the record was dropped, the result takes over its list of earlier
 * runs.
 */
function toLastRun(record: TaskRecord, run: Run): EndedRun {
  const { id, range, life, firstLife, definition, fired, lastAt, kept } = record
  const earlier = record.gone ? kept : NO_INSTANTS
  if (earlier.length > 0) record.kept = []
  const task = { definition, fired, lastAt, earlier }
  return { taskId: id, name: definition.name, range, life, firstLife, recurring: false, run, task }
}

function endedRunOf({ id, range, life, firstLife, definition }: TaskRecord, run: Run): EndedRun {
  return { taskId: id, name: definition.name, range, life, firstLife, recurring: true, run }
}

/**
 * Builds the finished run from an in-memory entry. Returns undefined if the run was flushed and must be read from disk.
 */
function runOfEntry({
  run,
  task,
  taskId,
  name,
  range,
  life,
  firstLife,
  earlier,
}: EndedTaskEntry): EndedRun | undefined {
  if (run === undefined) return undefined
  const known = task && { ...task, earlier }
  return { taskId, name, range, life, firstLife, recurring: false, run, task: known }
}

function keyOf({ range, taskId, instant }: EndedTaskEntry): Uint8Array {
  return endedRunKey(false, range, taskId, instant)
}

/** Returns the state of a task whose last run has the given outcome. */
export function taskStateOf(end: RunState): TaskState {
  if (end === 'completed' || end === 'cancelled') return end
  return isDead(end) ? 'dead' : 'missed'
}

function toPutOp(out: ByteWriter, ended: EndedRun): StoreOp {
  const key = endedRunKey(ended.recurring, ended.range, ended.taskId, ended.run.instant)
  return { type: 'put', key, value: encodeEndedRun(out, ended) }
}
