/**
 * Holds remote changes that are journaled but not yet applied, for ranges that this node does not own. The changes stay
 * encoded until the range is read, this node becomes the owner, their segment is flushed, or they time out. Most tasks
 * finish on all replicas before that, so this node never builds their records.
 *
 * Invariants: a range's deferred changes are applied in order before any of its records is read or changed. A task
 * counts as finished only if no replica will change it again.
 *
 * A task that finishes without a record still leaves its request (for deduplication), its result and its generation.
 */

import { ByteReader, tryDecode } from '../../lib/bytes.ts'
import { Deque } from '../../lib/collections/deque.ts'
import { LastLookupCachingMap, LazyIndex } from '../../lib/collections/fast-maps.ts'
import {
  definesTask,
  mayEndTask,
  mayHaveOutcomeBody,
  readChange,
  readChangeKind,
  readChangeTaskId,
  readCreatedLife,
} from '../../model/task/change.ts'
import { isStagedId } from '../../model/task/staged.ts'
import { isRunEnd } from '../../model/task/states.ts'
import type { ActorCodec } from '../../model/task/versions.ts'
import { type ChangeBatch, changesOf } from '../../protocols/replication/change-batch.ts'
import type { VersionVector } from '../../protocols/replication/version-vector.ts'
import type { EndedRun } from './history/ended-run.ts'
import { isReusableId } from './history/history-format.ts'
import type { RecentResults } from './history/recent-results.ts'

/** A batch of encoded changes that has not been applied yet. */
export interface DeferredBatch extends Pick<ChangeBatch, 'actor' | 'n' | 'count' | 'bytes'> {
  /** The journal segment that contains the batch. */
  readonly segment: number
  /** The arrival time, in monotonic ms. */
  readonly at: number
  /** Caches the result of `taskIdsOf`. */
  taskIds?: readonly string[] | undefined
}

/** The deferred changes of one task. Each change is located by its batch and the offset of its length prefix. */
export class DeferredTask {
  readonly id: string
  readonly range: number
  /**
   * True if a full record must be built, because the task has or may get changes besides its creation, starts and end.
   */
  needsRecord: boolean
  creationBatch: DeferredBatch | undefined
  creationOffset = 0
  creationN = 0
  endBatch: DeferredBatch | undefined
  endOffset = 0

  constructor(id: string, range: number, needsRecord: boolean) {
    this.id = id
    this.range = range
    this.needsRecord = needsRecord
  }

  /** True if the task was created and finished entirely within the deferred changes. */
  get isFinished(): boolean {
    return this.endBatch !== undefined && !this.needsRecord
  }

  readCreation(): ByteReader {
    return changeAt(this.creationBatch as DeferredBatch, this.creationOffset)
  }

  readEnd(): ByteReader {
    return changeAt(this.endBatch as DeferredBatch, this.endOffset)
  }
}

function changeAt({ bytes }: DeferredBatch, at: number): ByteReader {
  return new ByteReader(bytes, at).nested()
}

export class DeferredChanges {
  readonly #ranges = new Map<number, DeferredBatch[]>()
  /** Caches the last result of `ids`. */
  #cachedTaskIds:
    | {
        readonly range: number
        readonly of: readonly DeferredBatch[]
        readonly count: number
        readonly ids: ReadonlySet<string>
      }
    | undefined
  bytes = 0

  has(range: number): boolean {
    return this.#ranges.has(range)
  }

  of(range: number): readonly DeferredBatch[] {
    return this.#ranges.get(range) ?? NO_BATCHES
  }

  add(range: number, deferred: DeferredBatch): void {
    this.bytes += deferred.bytes.length
    const all = this.#ranges.get(range)
    if (all === undefined) this.#ranges.set(range, [deferred])
    else all.push(deferred)
  }

  /** The ids of the tasks with deferred changes. */
  ids(range: number): ReadonlySet<string> {
    const all = this.of(range)
    const known = this.#cachedTaskIds
    if (known?.range !== range || known.of !== all || known.count !== all.length)
      this.#cachedTaskIds = { range, of: all, count: all.length, ids: new Set(all.flatMap(taskIdsOf)) }
    return this.#cachedTaskIds?.ids ?? new Set()
  }

  /** Removes and returns the range's oldest `count` batches. */
  take(range: number, count: number): readonly DeferredBatch[] {
    const all = this.of(range)
    this.#setBatches(range, all.slice(count))
    return all.slice(0, count)
  }

  #setBatches(range: number, left: DeferredBatch[]): void {
    for (const { bytes } of this.of(range)) this.bytes -= bytes.length
    for (const { bytes } of left) this.bytes += bytes.length
    if (left.length === 0) this.#ranges.delete(range)
    else this.#ranges.set(range, left)
  }

  /** Returns when the range's `count`th deferred change arrived (monotonic ms), or Infinity if it has fewer. */
  arrivalTimeOf(range: number, count: number): number {
    let sum = 0
    for (const each of this.of(range)) {
      sum += each.count
      if (sum >= count) return each.at
    }
    return Number.POSITIVE_INFINITY
  }

  /** Returns the ranges with a change that arrived by `before` or was journaled up to `segment`. */
  overdueRanges(before: number, segment: number): number[] {
    const ranges: number[] = []
    // A waiting flush calls this in every turn, and `for...of` would allocate for each range.
    this.#ranges.forEach((batches, range) => {
      const first = batches[0] as DeferredBatch
      if (first.at <= before || first.segment <= segment) ranges.push(range)
    })
    return ranges
  }

  /**
   * Removes and returns the tasks that need no record. Such a task is a one-off task whose only changes are its
   * creation, its starts and its end. All of them must come from one writer and be covered by `stable`, so no replica
   * will change the task again. `isNew` must confirm that no record has the ID, because a request retried during a
   * partition can create the task on both sides.
   */
  takeFinished(range: number, stable: VersionVector, isNew: (id: string) => boolean): DeferredTask[] {
    // An owner writes strict changes and other changes under different actors.
    const writers = new Set(this.of(range).map(({ actor }) => actor))
    let finished: DeferredTask[] = []
    for (const writer of writers)
      finished = finished.concat(this.#takeFinishedOf(writer, range, stable, isNew))
    return finished
  }

  /**
   * Discards the deferred changes of staged records (temporary records of the strict commit protocol) that were both
   * created and dropped in those changes. A staged record is never created again, so this need not wait for all
   * replicas.
   */
  skipStaged(range: number, isNew: (id: string) => boolean): void {
    const all = this.of(range)
    // Strict changes are written under a separate actor, so a range with a single actor has nothing to discard.
    if (all.every(({ actor }) => actor === all[0]?.actor)) return
    const items = new Map<string, DeferredTask>()
    const other = new DeferredTask('', range, true)
    const itemOf = (deferred: DeferredBatch, bytes: Uint8Array): DeferredTask => {
      const id = readChangeTaskId(new ByteReader(bytes))
      if (definesTask(bytes) && isStagedId(id)) items.set(id, new DeferredTask(id, range, !isNew(id)))
      const item = items.get(id) ?? other
      if (mayEndTask(bytes[0] ?? 0)) item.endBatch = deferred
      return item
    }
    const found = all.map(each =>
      each.count > STAGED_SEARCH_CHANGES_MAX
        ? []
        : Array.from(changesOf(each), ({ bytes }) => itemOf(each, bytes)),
    )
    if (items.size > 0)
      this.#setBatches(
        range,
        all.flatMap((each, i) => withoutFinished(each, found[i] as DeferredTask[])),
      )
  }

  #takeFinishedOf(
    writer: number,
    range: number,
    stable: VersionVector,
    isNew: (id: string) => boolean,
  ): DeferredTask[] {
    const all = this.of(range)
    const upTo = stable.contiguousOf(writer)
    if (!all.some(each => each.actor === writer && mayContainTaskEnd(each, upTo))) return []
    const tasks = new DeferredTasks(range, isNew)
    const changeTasks = all.map(each =>
      each.actor === writer ? tasks.add(each, upTo) : tasks.addOtherWriter(each),
    )
    const finished = tasks.all.filter(task => task.isFinished)
    if (finished.length > 0)
      this.#setBatches(
        range,
        all.flatMap((each, i) => withoutFinished(each, changeTasks[i] as DeferredTask[])),
      )
    return finished
  }
}

/** Returns the task IDs in a batch, skipping unreadable changes. */
export function taskIdsOf(deferred: DeferredBatch): readonly string[] {
  if (deferred.taskIds !== undefined) return deferred.taskIds
  const ids: string[] = []
  for (const reader = new ByteReader(deferred.bytes); reader.remaining > 0; ) {
    const change = reader.nested()
    const id = tryDecode(() => readChangeTaskId(change))
    if (id !== undefined) ids.push(id)
  }
  deferred.taskIds = ids
  return ids
}

/**
 * Cheaply checks whether a change up to `upTo` may end a task. Creations often become stable first, and this avoids
 * decoding their IDs twice.
 */
function mayContainTaskEnd({ n, bytes }: DeferredBatch, upTo: number): boolean {
  const reader = new ByteReader(bytes)
  for (let at = n; reader.remaining > 0 && at <= upTo; at++) {
    const length = reader.varuint()
    if (mayEndTask(bytes[reader.position] ?? 0)) return true
    reader.skip(length)
  }
  return false
}

/** The tasks of a range's deferred changes. */
class DeferredTasks {
  /** The tasks, in the order of their first changes. */
  readonly all: DeferredTask[] = []
  readonly #byId = new LazyIndex(() => this.all)
  readonly #range: number
  readonly #isNew: (id: string) => boolean
  /**
   * The index of the task that is expected to end next. Tasks usually end in order, so comparing one ID avoids decoding
   * and a lookup.
   */
  #nextToEnd = 0
  /** The index of the task that is expected to start next. */
  #nextToStart = 0

  constructor(range: number, isNew: (id: string) => boolean) {
    this.#range = range
    this.#isNew = isNew
  }

  /** Adds the writer's changes up to number `upTo`, which all replicas have. Returns the task of each change. */
  add(deferred: DeferredBatch, upTo: number): DeferredTask[] {
    const changeTasks: DeferredTask[] = []
    const reader = new ByteReader(deferred.bytes)
    for (let n = deferred.n; reader.remaining > 0 && n <= upTo; n++) {
      const at = reader.position
      const end = reader.varuint() + reader.position
      // V8 does not inline `at()` here, and the call costs as much as the rest of this loop.
      const likely =
        this.all[mayEndTask(deferred.bytes[reader.position] ?? 0) ? this.#nextToEnd : this.#nextToStart]
      const kind = readChangeKind(reader)
      const id = kind === 'made' || likely === undefined ? reader.ascii() : reader.asciiLike(likely.id)
      reader.position = end
      const task = kind !== 'made' && id === likely?.id ? likely : this.#getOrCreate(id)
      changeTasks.push(task)
      if (kind === 'started' && task === likely) this.#nextToStart++
      if (kind === 'other' || (kind === 'made') === (task.creationBatch !== undefined))
        task.needsRecord = true
      else if (kind === 'made') {
        task.creationBatch = deferred
        task.creationOffset = at
        task.creationN = n
      } else if (kind === 'ended') {
        task.endBatch = deferred
        task.endOffset = at
        while (this.all[this.#nextToEnd]?.endBatch !== undefined) this.#nextToEnd++
      }
    }
    return changeTasks
  }

  /** Marks the tasks that another writer has changed as needing a record. */
  addOtherWriter(deferred: DeferredBatch): DeferredTask[] {
    for (const { bytes } of changesOf(deferred)) {
      const id = readChangeTaskId(new ByteReader(bytes))
      // Skip the temporary records of the strict commit protocol. Their IDs sort above all generated IDs, so adding one
      // would force the lazy index to be built.
      if (!isStagedId(id)) this.#getOrCreate(id).needsRecord = true
    }
    return []
  }

  #getOrCreate(id: string): DeferredTask {
    let task = this.#byId.get(id)
    if (task === undefined) {
      task = new DeferredTask(id, this.#range, !this.#isNew(id))
      this.#byId.added(task)
      this.all.push(task)
    }
    return task
  }
}

/**
 * Removes the changes of finished tasks from a batch, and returns the remaining contiguous slices. `changeTasks` has
 * the task of each leading change.
 */
function withoutFinished(deferred: DeferredBatch, changeTasks: readonly DeferredTask[]): DeferredBatch[] {
  const { actor, n, count, bytes, segment, at } = deferred
  if (changeTasks.length === count && changeTasks.every(task => task.isFinished)) return []
  const left: DeferredBatch[] = []
  let [from, fromN] = [0, n]
  const add = (end: number, endN: number): void => {
    if (endN > fromN)
      left.push({
        actor,
        n: fromN,
        count: endN - fromN,
        bytes: bytes.subarray(from, end),
        segment,
        at,
        taskIds: undefined,
      })
  }
  const reader = new ByteReader(bytes)
  for (let i = 0; i < changeTasks.length; i++) {
    const start = reader.position
    reader.skip(reader.varuint())
    if (!(changeTasks[i] as DeferredTask).isFinished) continue
    add(start, n + i)
    from = reader.position
    fromN = n + i + 1
  }
  if (fromN === n) return [deferred]
  add(bytes.length, n + count)
  return left
}

/**
 * Only batches with at most this many changes are searched for the strict commit protocol's temporary (staged) records.
 * Those records usually arrive in small batches.
 */
const STAGED_SEARCH_CHANGES_MAX = 8
const NO_BATCHES: readonly DeferredBatch[] = Object.freeze([])

// --- The results of tasks that finished without a record. Most results of a busy handler are evicted before anyone
// reads them. They therefore stay encoded, and the survivors are decoded on demand or periodically.

const NO_INSTANTS: readonly number[] = Object.freeze([])
/** The maximum number of undecoded runs. A higher limit saves decoding but uses more memory. */
const UNDECODED_RUNS_MAX = 20_000

export class FinishedRuns {
  readonly #history: RecentResults
  readonly #actors: ActorCodec
  readonly #retainedMax: number
  /** The undecoded tasks of each handler, oldest first. */
  readonly #undecodedByHandler = new LastLookupCachingMap<string, Deque<DeferredTask>>()
  #count = 0
  readonly #ranges = new Set<number>()

  /** `retainedMax` is the number of results retained per handler. */
  constructor(history: RecentResults, actors: ActorCodec, retainedMax: number) {
    this.#history = history
    this.#actors = actors
    this.#retainedMax = retainedMax
  }

  has(range: number): boolean {
    return this.#ranges.has(range)
  }

  /** Queues a finished task of the handler `name`. */
  add(task: DeferredTask, name: string, now: number): void {
    let waiting = this.#undecodedByHandler.get(name)
    if (waiting === undefined) {
      waiting = new Deque()
      this.#undecodedByHandler.set(name, waiting)
    }
    waiting.push(task)
    this.#ranges.add(task.range)
    // Evict immediately. An entry that waited for the next sweep would be promoted to the old generation, which costs
    // more than building its record.
    const replaced = waiting.length > this.#retainedMax ? waiting.shift() : undefined
    if (replaced !== undefined) this.#evict(replaced, name, now)
    else if (++this.#count >= UNDECODED_RUNS_MAX) this.addToHistory()
  }

  /** A run without a result is only counted. A result must survive the loss of the owner, so its run is stored. */
  #evict(finished: DeferredTask, name: string, now: number): void {
    const { runHistory } = this.#history
    if (mayHaveOutcomeBody(finished.readEnd())) {
      for (const ended of this.#decode(finished, name)) runHistory?.addEnded(ended)
      return
    }
    const { range, id } = finished
    runHistory?.addCount(range, name, now)
    if (isReusableId(id))
      runHistory?.superseded.taskFinished(range, id, readCreatedLife(finished.readCreation()))
  }

  /** Adds the waiting runs to the history. */
  addToHistory(): void {
    if (this.#undecodedByHandler.size === 0) return
    const all = [...this.#undecodedByHandler]
    this.#undecodedByHandler.clear()
    this.#ranges.clear()
    this.#count = 0
    for (const [name, waiting] of all) {
      while (waiting.length > 0) {
        // Unreadable runs of finished tasks are left out.
        const finished = waiting.shift() as DeferredTask
        for (const ended of tryDecode(() => this.#decode(finished, name)) ?? [])
          this.#history.addFinished(ended, (finished.creationBatch as DeferredBatch).segment)
      }
    }
  }

  #decode(finished: DeferredTask, name: string): EndedRun[] {
    const endedRuns: EndedRun[] = []
    const { range } = finished
    const { id, life, firstLife, definition } = readChange(finished.readCreation(), this.#actors)
    for (const run of readChange(finished.readEnd(), this.#actors).runs) {
      if (!isRunEnd(run.state)) continue
      if (run.body.length > 0) run.body = run.body.slice()
      const task = definition && { definition, fired: 1, lastAt: run.instant, earlier: NO_INSTANTS }
      endedRuns.push({ taskId: id, name, range, life, firstLife, recurring: false, run, task })
    }
    return endedRuns
  }
}
