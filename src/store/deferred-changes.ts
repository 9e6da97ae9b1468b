/**
 * Other stores' changes of ranges that this node does not own: they are journaled, but not applied to records yet. They are kept
 * as the bytes that came, and applied when the range's records are read, when this node becomes owner, before their journal
 * segment is dropped, or when they are old. Most tasks have ended by then: once all stores have the end of such a task no record
 * is made of it here, and replicating it costs little more than its bytes.
 *
 * Invariants: the deferred changes of a range are applied, in order, before any of its records is read or changed. A task counts
 * as finished only if no store will change it again.
 *
 * A task that finishes without a record leaves what any ended task does: its request, so that a repeated one does not create it
 * again, its run among the ended ones, and its life.
 */

import { ByteReader, readable } from '../lib/bytes.ts'
import { Deque } from '../lib/deque.ts'
import { type ChangeBatch, changesOf } from '../replication/change-batch.ts'
import type { VersionVector } from '../replication/version-vector.ts'
import { changeIdOf, mayEndTask, readChange, readHead } from '../task/change.ts'
import { isRunEnd } from '../task/states.ts'
import type { ActorCodec, Dot } from '../task/versions.ts'
import type { History } from './history/ended-runs.ts'

/** `bytes` are those of a batch. */
interface Deferred extends Pick<ChangeBatch, 'actor' | 'n' | 'count' | 'bytes'> {
  /** The journal segment. */
  readonly segment: number
  /** Monotonic ms. */
  readonly at: number
}

/** One change within the bytes of its batch. */
interface ChangeBytes extends Dot {
  readonly source: Uint8Array
  readonly start: number
  readonly end: number
}

/** A task that was created, ran and ended while its changes were deferred. */
export interface FinishedTask {
  readonly made: ChangeBytes
  readonly ended: ChangeBytes
}

/** The deferred changes of one task. */
interface DeferredTask {
  made: ChangeBytes | undefined
  ended: ChangeBytes | undefined
  /** The task has other changes, or may get some. */
  goesOn: boolean
}

interface DeferredTaskChange extends ChangeBytes {
  readonly story: DeferredTask
}

export class DeferredChanges {
  readonly #ranges = new Map<number, Deferred[]>()
  /** The ids of the range asked for last. */
  #ids:
    | {
        readonly range: number
        readonly of: readonly Deferred[]
        readonly count: number
        readonly ids: ReadonlySet<string>
      }
    | undefined
  bytes = 0

  has(range: number): boolean {
    return this.#ranges.has(range)
  }

  of(range: number): readonly Deferred[] {
    return this.#ranges.get(range) ?? NOTHING
  }

  add(range: number, deferred: Deferred): void {
    this.bytes += deferred.bytes.length
    const all = this.#ranges.get(range)
    if (all === undefined) this.#ranges.set(range, [deferred])
    else all.push(deferred)
  }

  /** The ids of the tasks with deferred changes. */
  ids(range: number): ReadonlySet<string> {
    const all = this.of(range)
    const known = this.#ids
    if (known?.range !== range || known.of !== all || known.count !== all.length)
      this.#ids = { range, of: all, count: all.length, ids: new Set(all.flatMap(idsOf)) }
    return this.#ids?.ids ?? new Set()
  }

  /** Removes the first ones, which are about to be applied. */
  take(range: number, count: number): readonly Deferred[] {
    const all = this.of(range)
    this.#set(range, all.slice(count))
    return all.slice(0, count)
  }

  #set(range: number, left: Deferred[]): void {
    for (const { bytes } of this.of(range)) this.bytes -= bytes.length
    for (const { bytes } of left) this.bytes += bytes.length
    if (left.length === 0) this.#ranges.delete(range)
    else this.#ranges.set(range, left)
  }

  /** Ranges with a change that came before that time, or lies in that segment or an older one. */
  old(before: number, segment: number): number[] {
    const ranges: number[] = []
    for (const [range, [first]] of this.#ranges)
      if (first !== undefined && (first.at <= before || first.segment <= segment)) ranges.push(range)
    return ranges
  }

  /**
   * Removes the tasks that have finished: created by a library for one occurrence, with an end, and no change but these and their
   * starts, all of the last writer and in `stable`, which every store has. No store changes such a task again: other stores'
   * changes would be here, and the writer has ended it. `isNew`: no record has the id; a request repeated during a partition has
   * created its task on both sides.
   */
  takeFinished(range: number, stable: VersionVector, isNew: (id: string) => boolean): FinishedTask[] {
    const all = this.of(range)
    const writer = all.at(-1)?.actor ?? -1
    if (!all.some(each => each.actor === writer && hasEnd(each, stable.cleanOf(writer)))) return []
    const stories = new Map<string, DeferredTask>()
    const told = all.map(each => addTaskChanges(each, writer, stable.cleanOf(each.actor), stories, isNew))
    const passed: FinishedTask[] = []
    for (const { made, ended, goesOn } of stories.values())
      if (made !== undefined && ended !== undefined && !goesOn) passed.push({ made, ended })
    if (passed.length > 0)
      this.#set(
        range,
        all.flatMap((each, i) => leftOf(each, told[i] as DeferredTaskChange[])),
      )
    return passed
  }
}

/** The ids of the changes' tasks, as far as they can be read. */
export function idsOf(deferred: Deferred): string[] {
  const ids = Array.from(changesOf(deferred), ({ bytes }) =>
    readable(() => changeIdOf(new ByteReader(bytes))),
  )
  return ids.filter(id => id !== undefined)
}

/** Tasks are often stable before they end: their ids need not be read twice. */
function hasEnd({ n, bytes }: Deferred, upTo: number): boolean {
  const reader = new ByteReader(bytes)
  for (let at = n; reader.remaining > 0 && at <= upTo; at++) {
    const length = reader.varuint()
    if (mayEndTask(bytes[reader.position] ?? 0)) return true
    reader.skip(length)
  }
  return false
}

/** Adds changes to their tasks, up to the n that every store has. */
function addTaskChanges(
  { actor, n, bytes }: Deferred,
  writer: number,
  upTo: number,
  stories: Map<string, DeferredTask>,
  isNew: (id: string) => boolean,
): DeferredTaskChange[] {
  const told: DeferredTaskChange[] = []
  const reader = new ByteReader(bytes)
  const isOther = actor !== writer
  for (let at = n; reader.remaining > 0 && (isOther || at <= upTo); at++) {
    const length = reader.varuint()
    const start = reader.position
    const { id, kind } = readHead(reader)
    reader.position = start + length
    let story = stories.get(id)
    if (story === undefined) {
      story = { made: undefined, ended: undefined, goesOn: !isNew(id) }
      stories.set(id, story)
    }
    const change = { actor, n: at, source: bytes, start, end: start + length, story }
    told.push(change)
    if (isOther || kind === 'other' || (kind === 'made') === (story.made !== undefined)) story.goesOn = true
    else if (kind === 'made') story.made = change
    else if (kind === 'ended') story.ended = change
  }
  return told
}

/** Without the changes of finished tasks; the rest stays in one piece where it can. */
function leftOf(deferred: Deferred, told: readonly DeferredTaskChange[]): Deferred[] {
  const { actor, n, count, bytes, segment, at } = deferred
  const left: Deferred[] = []
  let [from, fromN] = [0, n]
  const add = (end: number, endN: number): void => {
    if (endN > fromN)
      left.push({ actor, n: fromN, count: endN - fromN, bytes: bytes.subarray(from, end), segment, at })
  }
  for (const change of told) {
    const { story, end } = change
    if (story.made === undefined || story.ended === undefined || story.goesOn) continue
    // The length of a change stands before it.
    add(told[change.n - n - 1]?.end ?? 0, change.n)
    from = end
    fromN = change.n + 1
  }
  if (fromN === n) return [deferred]
  add(bytes.length, n + count)
  return left
}

const NOTHING: readonly Deferred[] = Object.freeze([])

// --- Ended runs of tasks that finished without a record. Of a busy handler only the newest thousand are kept,
// and most are replaced before anybody asks for them: so the runs wait as bytes, and only those that are kept are decoded, on
// demand or after a while.

interface UnreadRun extends FinishedTask {
  readonly range: number
  /** The handler's name. */
  readonly name: string
}

const NO_INSTANTS: readonly number[] = Object.freeze([])
/** Most waiting runs. More: fewer are decoded, more memory. */
const WAITING_MAX = 20_000

export class FinishedRuns {
  readonly #history: History
  readonly #actors: ActorCodec
  readonly #keptMax: number
  readonly #now: () => number
  /** By handler, the oldest first. */
  readonly #waiting = new Map<string, Deque<UnreadRun>>()
  #count = 0
  readonly #ranges = new Set<number>()

  /** `keptMax`: ended runs kept for each handler. */
  constructor(history: History, actors: ActorCodec, keptMax: number, now: () => number) {
    this.#now = now
    this.#history = history
    this.#actors = actors
    this.#keptMax = keptMax
  }

  has(range: number): boolean {
    return this.#ranges.has(range)
  }

  add(range: number, name: string, { made, ended }: FinishedTask): void {
    let waiting = this.#waiting.get(name)
    if (waiting === undefined) {
      waiting = new Deque()
      this.#waiting.set(name, waiting)
    }
    waiting.push({ range, name, made, ended })
    this.#ranges.add(range)
    // At once: what waited for the next look would outlive two collections, and cost the collector more than its record would have.
    const replaced = waiting.length > this.#keptMax ? waiting.shift() : undefined
    if (replaced !== undefined) this.#history.past?.addCount(replaced.range, name, this.#now())
    else if (++this.#count >= WAITING_MAX) this.addToHistory()
  }

  /** Adds the waiting runs to the history. */
  addToHistory(): void {
    if (this.#waiting.size === 0) return
    const all = [...this.#waiting.values()]
    this.#waiting.clear()
    this.#ranges.clear()
    this.#count = 0
    for (const waiting of all) {
      while (waiting.length > 0) {
        // Unreadable runs of finished tasks are left out.
        readable(() => this.#keep(waiting.shift() as UnreadRun))
      }
    }
  }

  #keep({ range, name, made, ended }: UnreadRun): void {
    const { id, life, firstLife, definition } = this.#read(made)
    for (const run of this.#read(ended).runs) {
      if (!isRunEnd(run.state)) continue
      run.body = run.body.slice()
      const task = definition && { definition, fired: 1, lastAt: run.instant, earlier: NO_INSTANTS }
      this.#history.addFinished({ taskId: id, name, range, life, firstLife, recurring: false, run, task })
    }
  }

  #read({ source, start, end }: ChangeBytes): ReturnType<typeof readChange> {
    return readChange(new ByteReader(source, start, end), this.#actors)
  }
}
