/**
 * Ended runs are kept for a while, so that `result()`, `runs()` and lists of ended tasks can answer after a task is gone.
 *
 * Ended tasks: the newest of each handler, limited by count and age, each with its last run. Dead tasks are counted apart from
 * others, since a busy handler's successes must not push its failures out. Earlier runs: the newest few of each task; the task's
 * record lists them, and after it is gone they stay as long as the last run. Recent runs are in memory, and in the journal; the
 * next spill moves them to the index, under r/ and e/, and only the key stays in memory.
 *
 * A new task under a used id replaces everything that is kept of the previous one.
 *
 * Past runs (past-runs.ts) are offered all that comes here: they answer for days, and for all tasks at once. They can't take the place of
 * these, as they keep a sample, without payloads, and only as long as `keep` says.
 */

import type { ByteWriter } from '../../../lib/bytes.ts'
import { Deque } from '../../../lib/deque.ts'
import { ChurnMap, RecentMap } from '../../../lib/fast-maps.ts'
import type { Run, TaskRecord } from '../../../model/task/record.ts'
import type { RunState, TaskState } from '../../../model/task/states.ts'
import type { StoreOp } from '../../../ports/store.ts'
import { endedKey } from '../keys.ts'
import { type EndedRun, type EndedTask, encodeEnded, keptDefinition } from './ended-run.ts'
import type { PastRuns } from './past-runs.ts'

export interface HistoryOptions {
  /** Ended tasks kept for each handler. */
  readonly completedMax: number
  readonly completedMs: number
  /** Dead tasks kept for each handler. A dead task's record is dropped with its entry. */
  readonly deadMax: number
  readonly deadMs: number
  /** Ended runs kept of each task, besides its last. */
  readonly perTaskMax: number
}

/** An ended task. Its run stays in memory only until the index has it. */
class EndedTaskEntry {
  readonly taskId: string
  readonly name: string
  readonly range: number
  readonly life: number
  readonly firstLife: boolean
  readonly instant: number
  readonly endedAt: number
  readonly state: RunState
  /** Undefined once the index has it, or if it is not known. Its earlier runs are those of `earlier`. */
  task: EndedTask | undefined
  earlier: number[]
  /** Undefined once the index has it. */
  run: Run | undefined
  /** The index has it, or a batch with it is being written. */
  isInIndex: boolean
  gone = false

  constructor(ended: EndedRun, isInIndex: boolean) {
    const { run } = ended
    const task = isInIndex ? undefined : ended.task
    const earlier = ended.task?.earlier
    this.taskId = ended.taskId
    this.name = ended.name
    this.range = ended.range
    this.life = ended.life
    this.firstLife = ended.firstLife
    this.instant = run.instant
    this.endedAt = run.endedAt
    this.state = run.state
    this.task = task
    this.earlier = earlier === undefined || earlier.length === 0 ? NO_INSTANTS : [...earlier]
    this.run = isInIndex ? undefined : run
    this.isInIndex = isInIndex
  }

  get dead(): boolean {
    return isDead(this.state)
  }
}

const NO_INSTANTS: number[] = []

function isDead(state: RunState): boolean {
  return state === 'failed' || state === 'unknown'
}

/** The commonest end: a task with a generated id has completed without earlier runs, and is gone. */
function isPlain({ gone, definition, kept }: TaskRecord, run: Run): boolean {
  return gone && kept.length === 0 && definition.isGenerated && run.state === 'completed'
}

interface HandlerHistory {
  readonly dead: boolean
  entries: Deque<EndedTaskEntry>
  /** The number of entries that are gone, and do not count. */
  gone: number
}

/** The ended runs of one task: those in memory, and keys of those in the index. */
interface KeptRuns {
  readonly runs: EndedRun[]
  readonly keys: Uint8Array[]
}

export class History {
  readonly #options: HistoryOptions
  readonly #rings = new RecentMap<string, HandlerHistory>()
  readonly #deadRings = new Map<string, HandlerHistory>()
  readonly #entries = new ChurnMap<string, EndedTaskEntry>()
  /** By handler: tasks that have completed after all that have an entry. */
  readonly #putOffs = new RecentMap<string, { records: Deque<TaskRecord>; runs: Deque<Run> }>()
  #unstored: EndedTaskEntry[] = []
  /** Earlier runs that the next spill writes, by task. */
  #young = new Map<string, EndedRun[]>()
  #deletes: Uint8Array[] = []
  readonly #evictedDead: (taskId: string) => void
  readonly past: PastRuns | undefined
  /** How many of the added runs were also stored as past runs. */
  pastCount = 0

  /** `evictedDead`: a dead task is no longer kept, by count or age. */
  constructor(options: HistoryOptions, evictedDead: (taskId: string) => void, past?: PastRuns) {
    this.#options = options
    this.#evictedDead = evictedDead
    this.past = past
  }

  /**
   * Keeps an ended run of a record; `last` if its task has ended with it, `isCopy` if it came with a copy of the record. True if it is
   * a past run, too, and not only counted.
   */
  add(record: TaskRecord, run: Run, last: boolean, isCopy = false): boolean {
    const isPast = this.past?.add(record, run, isCopy) === true
    if (isPast) this.pastCount++
    if (!last) this.#addRecurring(record, endedRunOf(record, run))
    else if (isPlain(record, run) && !this.#entries.has(record.id)) this.#putOff(record, run)
    else this.addOneShot(lastOf(record, run))
    return isPast
  }

  /** Of a busy handler most are pushed out by later ones before anybody asks: so an entry is made only when somebody does. */
  #putOff(record: TaskRecord, run: Run): void {
    const { name } = record.definition
    let ends = this.#putOffs.get(name)
    if (ends === undefined) {
      ends = { records: new Deque(), runs: new Deque() }
      this.#putOffs.set(name, ends)
    }
    ends.records.push(record)
    ends.runs.push(run)
    if (ends.runs.length <= this.#options.completedMax) return
    ends.records.shift()
    ends.runs.shift()
  }

  /** Of each handler up to the first that `waits`. */
  #takePutOffs(waits?: (run: Run) => boolean): void {
    if (this.#putOffs.size === 0) return
    for (const [name, { records, runs }] of this.#putOffs) {
      while (runs.length > 0 && waits?.(runs.peek() as Run) !== true)
        this.#addEntry(lastOf(records.shift() as TaskRecord, runs.shift() as Run))
      if (runs.length === 0) this.#putOffs.delete(name)
    }
  }

  /** By task id. */
  get #byTask(): ChurnMap<string, EndedTaskEntry> {
    this.#takePutOffs()
    return this.#entries
  }

  /** Keeps an ended run of a task that goes on, maybe again. */
  addKept(record: TaskRecord, run: Run): void {
    this.past?.add(record, run)
    this.#addRecurring(record, endedRunOf(record, run))
  }

  /** The last run of an ended task, or its key if only the index has it. */
  find(taskId: string): EndedRun | { readonly stored: Uint8Array; readonly life: number } | undefined {
    const entry = this.#byTask.get(taskId)
    if (entry === undefined) return undefined
    return endedOf(entry) ?? { stored: keyOf(entry), life: entry.life }
  }

  /** All ended runs of a task; `kept`: instants that its record lists, if it has one. */
  keptOf(range: number, taskId: string, kept: readonly number[]): KeptRuns {
    const runs = [...this.youngOf(taskId)]
    const young = new Set(runs.map(({ run }) => run.instant))
    const keys: Uint8Array[] = []
    const entry = this.#byTask.get(taskId)
    for (const instant of new Set([...kept, ...(entry?.earlier ?? NO_INSTANTS)]))
      if (!young.has(instant)) keys.push(endedKey(true, range, taskId, instant))
    if (entry === undefined) return { runs, keys }
    const ended = endedOf(entry)
    if (ended === undefined) keys.push(keyOf(entry))
    else runs.push(ended)
    return { runs, keys }
  }

  /** Earlier runs of a task that the index does not have yet, oldest first. */
  youngOf(taskId: string): readonly EndedRun[] {
    return this.#young.get(taskId) ?? []
  }

  /** The ended tasks in that state, as far as known here. */
  *endedAs(state: TaskState): Generator<{ readonly range: number; readonly id: string }> {
    for (const { state: end, range, taskId } of this.#byTask.values())
      if (taskStateOf(end) === state) yield { range, id: taskId }
  }

  /** Forgets an ended task: it is retried, no longer kept, or its id has a new life. */
  remove(taskId: string): void {
    const entry = this.#byTask.get(taskId)
    if (entry !== undefined) this.#drop(entry)
  }

  /** The record of an ended task is dropped: its earlier runs stay as long as its last one. */
  keepEarlierRuns(record: TaskRecord): void {
    if (record.kept.length === 0) return
    const entry = this.#byTask.get(record.id)
    if (entry?.life !== record.life) return this.removeRecurring(record)
    entry.earlier = [...new Set([...entry.earlier, ...record.kept])]
    record.kept = []
  }

  /** Ids of dead tasks, oldest first. */
  *dead(): Generator<string> {
    for (const ring of this.#deadRings.values())
      for (const entry of ring.entries) if (!entry.gone) yield entry.taskId
  }

  get deadCount(): number {
    let count = 0
    for (const _ of this.dead()) count++
    return count
  }

  /** Drops old entries, and copies small definitions out of the large frames that they came in. To be called each second. */
  sweep(now: number): void {
    const waitMs = Math.min(PUT_OFF_MS, this.#options.completedMs)
    this.#takePutOffs(({ endedAt }) => endedAt <= now && now - endedAt < waitMs)
    for (const ring of [...this.#rings.values(), ...this.#deadRings.values()]) {
      const before = now - (ring.dead ? this.#options.deadMs : this.#options.completedMs)
      for (;;) {
        const entry = ring.entries.peek()
        if (entry === undefined || (!entry.gone && entry.endedAt >= before)) break
        this.#evict(ring)
      }
    }
    for (const entry of this.#unstored) {
      const { task } = entry
      if (task === undefined || entry.gone) continue
      const { definition } = task
      if (definition.source.length === definition.end - definition.start) continue
      entry.task = { ...task, definition: keptDefinition(definition) }
    }
  }

  /** The operations for the next synced batch of a spill; `stored` is to be called after it. */
  takeOps(out: ByteWriter): { ops: StoreOp[]; stored: () => void } {
    this.#takePutOffs()
    const ops: StoreOp[] = this.#deletes.map(key => ({ type: 'del', key }))
    this.#deletes = []
    const entries = this.#unstored.filter(entry => !entry.gone && entry.run !== undefined)
    this.#unstored = []
    for (const entry of entries) {
      ops.push(putOf(out, endedOf(entry) as EndedRun))
      entry.isInIndex = true
    }
    const young = this.#young
    for (const list of young.values()) for (const ended of list) ops.push(putOf(out, ended))
    const stored = (): void => {
      for (const entry of entries) {
        entry.run = undefined
        entry.task = undefined
      }
      for (const [taskId, list] of young) {
        const now = this.#young.get(taskId)
        if (now === undefined) continue
        const rest = now.filter(ended => !list.includes(ended))
        if (rest.length === 0) this.#young.delete(taskId)
        else this.#young.set(taskId, rest)
      }
    }
    // Runs may be added while the batch is written.
    this.#young = new Map([...young].map(([taskId, list]) => [taskId, [...list]]))
    return { ops, stored }
  }

  /** Adds the entries that the index has, at the start. */
  adopt(runs: readonly EndedRun[]): void {
    this.#takePutOffs()
    const sorted = runs.toSorted((a, b) => a.run.endedAt - b.run.endedAt)
    for (const ended of sorted) {
      this.#push(ended, true)
      if (this.past?.isNew === true) this.past.addEnded(ended)
    }
  }

  /** Keeps the last run of a task that ended with it. */
  addFinished(ended: EndedRun): void {
    this.past?.addEnded(ended)
    this.addOneShot(ended)
  }

  /** The same for a run that is a past one already. */
  addOneShot(ended: EndedRun): void {
    this.#takePutOffs()
    this.#addEntry(ended)
  }

  #addEntry(ended: EndedRun): void {
    const entry = this.#push(ended, false)
    this.#unstored.push(entry)
    // A busy handler replaces all its entries many times between two spills.
    if (this.#unstored.length > 4 * (this.#options.completedMax + 1000)) {
      this.#unstored = this.#unstored.filter(each => !each.gone)
    }
  }

  #push(ended: EndedRun, isInIndex: boolean): EndedTaskEntry {
    const entry = new EndedTaskEntry(ended, isInIndex)
    const before = this.#entries.get(ended.taskId)
    if (before !== undefined) {
      // The same end comes again: its earlier runs stay.
      if (before.life === entry.life && before.earlier.length > 0) {
        entry.earlier = [...new Set([...before.earlier, ...entry.earlier])].filter(at => at !== entry.instant)
        before.earlier = NO_INSTANTS
      }
      this.#drop(before)
    }
    const { dead } = entry
    const ring = this.#ringOf(ended.name, dead)
    ring.entries.push(entry)
    this.#entries.set(ended.taskId, entry)
    while (ring.entries.length - ring.gone > (dead ? this.#options.deadMax : this.#options.completedMax))
      this.#evict(ring)
    return entry
  }

  #ringOf(name: string, dead: boolean): HandlerHistory {
    const rings = dead ? this.#deadRings : this.#rings
    let ring = rings.get(name)
    if (ring === undefined) {
      ring = { dead, entries: new Deque<EndedTaskEntry>(), gone: 0 }
      rings.set(name, ring)
    }
    return ring
  }

  #evict(ring: HandlerHistory): void {
    const entry = ring.entries.shift()
    if (entry === undefined) return
    if (entry.gone) {
      ring.gone--
      return
    }
    entry.gone = true
    this.#forget(entry)
    if (entry.dead) this.#evictedDead(entry.taskId)
  }

  /** The entry keeps its place in the queue until it is the first. */
  #drop(entry: EndedTaskEntry): void {
    entry.gone = true
    this.#forget(entry)
    const ring = this.#ringOf(entry.name, entry.dead)
    ring.gone++
    if (ring.gone > GONE_MAX && ring.gone > ring.entries.length / 2) dropGone(ring)
  }

  #forget(entry: EndedTaskEntry): void {
    if (this.#entries.get(entry.taskId) === entry) this.#entries.delete(entry.taskId)
    if (entry.isInIndex) this.#deletes.push(keyOf(entry))
    if (entry.earlier.length > 0) this.#removeKept(entry.range, entry.taskId, entry.earlier)
    entry.run = undefined
    entry.task = undefined
  }

  #addRecurring(record: TaskRecord, ended: EndedRun): void {
    if (record.kept.length === 0) record.kept = []
    const { kept } = record
    const again = kept.indexOf(ended.run.instant)
    if (again >= 0) kept.splice(again, 1)
    kept.push(ended.run.instant)
    let young = this.#young.get(record.id)
    if (young === undefined) {
      young = []
      this.#young.set(record.id, young)
    }
    const same = young.findIndex(each => each.run.instant === ended.run.instant)
    if (same >= 0) young.splice(same, 1)
    young.push(ended)
    while (kept.length > this.#options.perTaskMax) {
      const instant = kept.shift() as number
      const at = young.findIndex(each => each.run.instant === instant)
      if (at >= 0) young.splice(at, 1)
      // Young runs are deleted as well: a batch that writes them may be under way.
      this.#deletes.push(endedKey(true, record.range, record.id, instant))
    }
  }

  /** Drops everything of a range; the caller deletes what the index has. */
  removeRange(range: number): void {
    this.past?.successes.removeRange(range)
    for (const entry of [...this.#byTask.values()]) {
      if (entry.range !== range) continue
      entry.isInIndex = false
      entry.earlier = NO_INSTANTS
      this.#drop(entry)
    }
    for (const [taskId, list] of this.#young) if (list[0]?.range === range) this.#young.delete(taskId)
  }

  /** The task is gone, and its earlier runs go with it. */
  removeRecurring(record: TaskRecord): void {
    this.#removeKept(record.range, record.id, record.kept)
  }

  #removeKept(range: number, taskId: string, instants: readonly number[]): void {
    const young = this.#young.get(taskId)?.filter(({ run }) => !instants.includes(run.instant))
    if (young?.length === 0) this.#young.delete(taskId)
    else if (young !== undefined) this.#young.set(taskId, young)
    for (const instant of instants) this.#deletes.push(endedKey(true, range, taskId, instant))
  }
}

/** An entry is put off for so long at most, ms. Shorter: a busy handler's thousand entries are made each second, while due runs wait. */
const PUT_OFF_MS = 2000
/** With fewer gone entries a queue is not rebuilt. */
const GONE_MAX = 16

function dropGone(ring: HandlerHistory): void {
  const entries = new Deque<EndedTaskEntry>()
  for (const entry of ring.entries) if (!entry.gone) entries.push(entry)
  ring.entries = entries
  ring.gone = 0
}

/** The last run of a task. Its earlier ones go with it, unless the record exists, and lists them. */
function lastOf(record: TaskRecord, run: Run): EndedRun {
  const { id, range, life, firstLife, definition, fired, lastAt, kept } = record
  const earlier = record.gone ? kept : NO_INSTANTS
  if (earlier.length > 0) record.kept = []
  const task = { definition, fired, lastAt, earlier }
  return { taskId: id, name: definition.name, range, life, firstLife, recurring: false, run, task }
}

function endedRunOf({ id, range, life, firstLife, definition }: TaskRecord, run: Run): EndedRun {
  return { taskId: id, name: definition.name, range, life, firstLife, recurring: true, run }
}

/** Undefined if only the index has the run. */
function endedOf({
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
  return endedKey(false, range, taskId, instant)
}

/** The state of a task whose last run ended so. */
export function taskStateOf(end: RunState): TaskState {
  if (end === 'completed' || end === 'cancelled') return end
  return isDead(end) ? 'dead' : 'missed'
}

function putOf(out: ByteWriter, ended: EndedRun): StoreOp {
  const key = endedKey(ended.recurring, ended.range, ended.taskId, ended.run.instant)
  return { type: 'put', key, value: encodeEnded(out, ended) }
}
