/** Journals this node's own changes to records. In a mesh, a change to a strict task is proposed instead (drafts.ts). */

import { InvariantError } from '../../errors.ts'
import {
  type RequestDedupEntry,
  type Update,
  writeCreated,
  writeEnded,
  writeRequestOnly,
  writeUpdate,
} from '../../model/task/change.ts'
import { isStrict } from '../../model/task/policy/policy.ts'
import type { Run, TaskRecord } from '../../model/task/record.ts'
import { isRunEnd } from '../../model/task/states.ts'
import type { Dot } from '../../model/task/versions.ts'
import type { Clock } from '../../ports/clock.ts'
import type { RecentResults } from './history/recent-results.ts'
import type { UnflushedRecords } from './indexes/unflushed-records.ts'
import type { Journal } from './journal/journal.ts'
import type { LocalChanges } from './local-changes.ts'
import { inheritIndexState, type Memtable, type Tombstone } from './memtable.ts'
import type { MeshRecords } from './mesh-records.ts'
import type { Requests } from './requests/request-log.ts'

interface RecordWriterParts<R extends Run> {
  readonly journal: Journal
  readonly memory: Memtable<R>
  readonly changes: LocalChanges
  readonly mesh: MeshRecords<R> | undefined
  readonly unflushed: UnflushedRecords<R>
  readonly history: RecentResults
  readonly requests: Requests
  readonly clock: Clock
}

export class RecordWriter<R extends Run> {
  readonly #journal: Journal
  readonly #memory: Memtable<R>
  readonly #changes: LocalChanges
  readonly #mesh: MeshRecords<R> | undefined
  readonly #unflushed: UnflushedRecords<R>
  readonly #history: RecentResults
  readonly #requests: Requests
  readonly #clock: Clock

  constructor(parts: RecordWriterParts<R>) {
    this.#journal = parts.journal
    this.#memory = parts.memory
    this.#changes = parts.changes
    this.#mesh = parts.mesh
    this.#unflushed = parts.unflushed
    this.#history = parts.history
    this.#requests = parts.requests
    this.#clock = parts.clock
  }

  /** Journals a new record, or a new definition of an existing record. */
  created(record: TaskRecord<R>): void {
    const drafts = this.#mesh?.drafts.for(record)
    if (drafts !== undefined) return (this.#mesh as MeshRecords<R>).drafts.created(drafts, record)
    if (this.#mesh !== undefined) this.#mesh.place(record)
    else {
      const { live, tombstones } = this.#memory
      const current = live.get(record.id)
      if (current !== record) {
        // A tombstone is not in the unflushed list. Its `segment` only says when it can be removed.
        if (current?.gone === false) this.#unflushed.remove(current)
        const before = current ?? (tombstones.size === 0 ? undefined : tombstones.get(record.id))
        if (before !== undefined) this.#replaceGeneration(before, record)
        live.set(record.id, record)
      }
    }
    writeCreated(this.#changes.begin(record.range), record)
    this.#finishChange(record)
    record.definedN = record.dotN
    if (record.rev === 1 && Number.isNaN(record.indexedDue)) record.createdSegment = record.segment
    this.#mesh?.created(record)
  }

  /**
   * Journals the parts of a modified record that `update` lists. With `update.dropped`, the task has finished and its
   * record is removed.
   */
  updated(record: TaskRecord<R>, update: Update<R>): void {
    if (record.gone) throw new InvariantError(`task "${record.id}" was changed after it had ended`)
    const drafts = this.#mesh?.drafts.for(record)
    // Propose changes to strict tasks, and removals that are part of a strict transaction. Other changes are journaled
    // directly, even within such a transaction.
    if (drafts !== undefined && (update.dropped === true || isStrict(record.definition.policy))) {
      const timed = update.dropped === true ? withTimes(update) : update
      if (timed.times === true) record.advanceClosedWatermark()
      return (this.#mesh as MeshRecords<R>).drafts.updated(drafts, record, withOpenRuns(record, timed))
    }
    if (update.dropped === true) return this.#journalEnd(record, update)
    if (update.times === true) record.advanceClosedWatermark()
    const fullUpdate = withOpenRuns(record, update)
    writeUpdate(this.#changes.begin(record.range), record, fullUpdate, this.#changes.writer)
    this.#finishChange(record)
    for (const run of fullUpdate.runs ?? []) {
      run.actor = record.dotActor
      run.n = record.dotN
    }
    if (this.#mesh !== undefined) this.#mesh.updated(record, update)
    else if (update.request !== undefined) {
      const { caller, n, answer } = update.request
      this.#requests.add(caller, n, n, this.#clock.now(), answer)
    }
  }

  /** Journals a request that found no task, and returns the ID of that change. */
  journalRequest(range: number, request: RequestDedupEntry): Dot {
    const dot = { range, actor: 0, n: 0 }
    writeRequestOnly(this.#changes.begin(range), request)
    this.#changes.end({
      range,
      pastDots: [],
      markChangeApplied: (actor, n) => Object.assign(dot, { actor, n }),
    })
    this.#requests.learn(request.caller, request.n, this.#clock.now(), request.answer, dot)
    return dot
  }

  #journalEnd(record: TaskRecord<R>, update: Update<R>): void {
    const { runs = [] } = update
    const mesh = this.#mesh
    if (mesh !== undefined && !(isSingleRunEnd(update) && mesh.canDropImmediately(record))) {
      // Include the schedule position, because the record is retained and must be identical on every replica.
      record.advanceClosedWatermark()
      const fullUpdate = withOpenRuns(record, withTimes(update))
      writeUpdate(this.#changes.begin(record.range), record, fullUpdate, this.#changes.writer)
      this.#finishChange(record)
      return mesh.ended(record, fullUpdate)
    }
    const out = this.#changes.begin(record.range)
    if (isSingleRunEnd(update)) writeEnded(out, record, runs[0] as R, this.#changes.writer)
    else writeUpdate(out, record, update, this.#changes.writer)
    this.#changes.end(record)
    for (const run of runs) run.actor = record.dotActor
    if (mesh !== undefined) return mesh.dropFinished(record, runs[0] as R)
    this.#unflushed.remove(record)
    this.#memory.live.delete(record.id)
    record.gone = true
    this.#memory.onChanged?.(record)
    // If the task ended with a run, its earlier runs are retained along with that run (History.add).
    if (record.kept.length > 0 && runs.length === 0) this.#history.removeEarlierRuns(record)
    if (record.definition.recurring) this.#history.runHistory?.successes.forget(record)
    if (!Number.isNaN(record.indexedDue)) {
      record.segment = this.#journal.segment
      this.#memory.addTombstone(record)
    }
  }

  /** Replaces the previous generation of an ID, whose record is still in memory or in the index. */
  #replaceGeneration(before: Tombstone, record: TaskRecord<R>): void {
    inheritIndexState(record, before)
    this.#memory.tombstones.delete(before.id)
    before.gone = true
  }

  #finishChange(record: TaskRecord<R>): void {
    this.#changes.end(record)
    this.#unflushed.add(record, this.#journal.segment)
    this.#memory.live.changed(record)
    this.#memory.onChanged?.(record)
  }
}

/** Detects the most common change: one run ends, and its task finishes with it. */
function isSingleRunEnd({ runs, times, register, request }: Update): boolean {
  return runs?.length === 1 && times !== true && register === undefined && request === undefined
}

/** Adds the schedule position to the update that ends a task. */
function withTimes<R extends Run>(end: Update<R>): Update<R> {
  const { runs, news } = end
  // Avoid an object spread in the common case. It would cost more than encoding the change.
  if (runs !== undefined && news === undefined && isSingleRunEnd(end))
    return { runs, times: true, dropped: true }
  return { ...end, times: true }
}

/**
 * Adds unjournaled, unfinished runs to an update that writes the schedule position. The position says that their
 * occurrences were reached, so crash recovery would otherwise treat them as finished.
 */
function withOpenRuns<R extends Run>(record: TaskRecord<R>, update: Update<R>): Update<R> {
  if (update.times !== true || !record.runs.some(isUnwritten)) return update
  const named = update.runs ?? []
  const unnamed = record.runs.filter(run => isUnwritten(run) && !named.includes(run))
  if (unnamed.length === 0) return update
  return { ...update, runs: [...unnamed, ...named].sort((a, b) => a.instant - b.instant) }
}

export function isUnwritten(run: Run): boolean {
  return run.n === 0 && !isRunEnd(run.state)
}
