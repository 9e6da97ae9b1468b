/**
 * Applies changes and copied records to the task records, the recent results and the request log. Both replay and the
 * running store use this code. Journaling is the caller's job.
 */

import { completeLog, logAfterChange, logOfBoth } from '../../model/task/actions/inference.ts'
import { type Change, changeTimeOf } from '../../model/task/change.ts'
import type { Definition } from '../../model/task/definition.ts'
import { requestNumberOf } from '../../model/task/ids/derived-ids.ts'
import { UNKNOWN_DEFINITION_REV } from '../../model/task/inheritance.ts'
import { applyChange, hasEnded, type MergeOptions, mergeRecords } from '../../model/task/merge.ts'
import { isStrict } from '../../model/task/policy/policy.ts'
import { listOf, NEVER, type Run, type TaskRecord } from '../../model/task/record.ts'
import { isHidden } from '../../model/task/record-kind.ts'
import { isRunEnd } from '../../model/task/states.ts'
import { strictCreationReplaces, strictTaskTakesPrecedence } from '../../model/task/strict-precedence.ts'
import type { Actors } from '../../model/task/versions.ts'
import type { CopyVectors } from '../../protocols/replication/replica-host.ts'
import type { VersionVector } from '../../protocols/replication/version-vector.ts'
import type { RecentResults } from './history/recent-results.ts'
import type { UnflushedRecords } from './indexes/unflushed-records.ts'
import { inheritIndexState, type Memtable } from './memtable.ts'
import { decodeFromReplica, encodeForReplica } from './record-codec.ts'
import { restoreDots } from './record-dots.ts'
import type { RequestChangeId, Requests } from './requests/request-log.ts'
import { SupersededGenerations } from './superseded.ts'

/**
 * The maximum number of finished runs that a record retains until all replicas have them. A higher limit recognizes
 * late changes for longer, but makes records larger.
 */
export const ENDED_RUNS_MAX = 100

/**
 * The memory limit for saved copies of at-least-once records that a strict task with the same ID has replaced. Beyond
 * it, the oldest copy is discarded.
 */
const DISPLACED_BYTES_MAX = 8 * 1024 * 1024

/** How long a client repeats a call with the same request ID. */
export const CLIENT_RETRY_MS = 15 * 60_000

interface ChangeApplierParts<R extends Run> {
  readonly memory: Memtable<R>
  readonly unflushed: UnflushedRecords<R>
  readonly history: RecentResults
  readonly requests: Requests
  readonly actors: Actors
  readonly makeRun: (record: TaskRecord<R>, instant: number, manual: boolean) => R
}

/** The result of applying a change or a copied record. */
export interface ApplyResult<R extends Run> {
  /** The resulting record, which may be finished (`gone`). Undefined if nothing changed. */
  readonly record: TaskRecord<R> | undefined
  /** The record that `record` replaced, if any. */
  readonly before?: TaskRecord<R> | undefined
  /** The runs that are newly finished on this replica. */
  readonly ended: readonly R[]
  /**
   * Runs that were unfinished here and are no longer in the record. They finished elsewhere, and their outcomes were
   * pruned.
   */
  readonly forgotten: readonly R[]
  /** The change or copy belongs to the generation `loser`, and was ignored because this store has a greater generation. */
  readonly ignored?: { readonly loser: TaskRecord<R>; readonly winner: TaskRecord<R> } | undefined
  /**
   * True if a run that this node opened but never journaled has received its state from another version of the task.
   * The merge has discarded that version's schedule position.
   */
  readonly hasUnwrittenTimes?: boolean
  /** The record whose action log has received a change of a superseded generation. */
  readonly logged?: TaskRecord<R> | undefined
  readonly copy?: CopyVectors | undefined
}

const NONE: readonly never[] = Object.freeze([])
const NOTHING_APPLIED: ApplyResult<never> = Object.freeze({ record: undefined, ended: NONE, forgotten: NONE })

export class ChangeApplier<R extends Run> {
  readonly #parts: ChangeApplierParts<R>
  readonly #superseded = new SupersededGenerations<R>()
  /**
   * Ranges whose replicas must compare their records, because they may differ despite equal version vectors. This
   * happens if another member creates a task again after its record was dropped here. It also happens if a strict task
   * wins an ID conflict here, but had already finished on another replica.
   */
  readonly rangesToCompare = new Set<number>()
  /** By id: copies of at-least-once records that the creation of a strict task has displaced. */
  readonly #displacedRecords = new Map<string, { readonly strictLife: number; readonly bytes: Uint8Array }>()
  #displacedBytes = 0

  constructor(parts: ChangeApplierParts<R>) {
    this.#parts = parts
  }

  /** Applies a change from any actor. If the task has a record, it must already be in memory. */
  change(range: number, actor: number, n: number, change: Change, now: number): ApplyResult<R> {
    const { memory, makeRun, actors, requests } = this.#parts
    const base = memory.find(range, change.id)
    const isOutbox = memory.isOutbox(range, change.id)
    if (base === undefined && change.definition !== undefined)
      this.#noteRecreated(change.definition, isOutbox, { range, actor })
    recordRequests(requests, change, { range, actor, n }, isOutbox, now)
    const alreadyEnded = endedRunsOf(base)
    const unwritten = unjournaledRunsOf(base)
    const options = { actor, n, range, makeRun, compareActors: actors.compare }
    if (base !== undefined && !isOutbox && strictTaskTakesPrecedence(base, change)) {
      this.rangesToCompare.add(range)
      return NOTHING_APPLIED
    }
    const isDisplaced = base !== undefined && !isOutbox && strictCreationReplaces(change, base)
    if (isDisplaced) this.#displace(base, change.life)
    else if (base !== undefined && change.life < base.life)
      return this.#supersededChange(base, change, options, now)
    const log = base && logAfterChange(base, change)
    const merged = applyChange(isDisplaced ? undefined : base, change, options)
    if (merged.kind === 'none') return NOTHING_APPLIED
    const { record } = merged
    if (log !== undefined) record.actions = log
    const before = this.#insert(base, record)
    if (!record.outbox) retainFinishedRuns(this.#parts.history, record, change, actor, n, record !== base)
    const ended = this.#collectEndedRuns(record, alreadyEnded)
    const hasUnwrittenTimes = unwritten.length > 0 && unwritten.some(isWrittenInOtherVersion)
    return { record, before, ended, forgotten: NONE, hasUnwrittenTimes }
  }

  #supersededChange(
    winner: TaskRecord<R>,
    change: Change,
    options: MergeOptions<R>,
    now: number,
  ): ApplyResult<R> {
    const loser = !winner.gone ? this.#superseded.apply(change, winner, options, now) : undefined
    const log = logAfterChange(winner, change)
    // The end of a first definition names no version, so only the rebuilt record shows which definition has finished.
    const hasFinished = change.dropped && loser !== undefined && loser.rev !== UNKNOWN_DEFINITION_REV
    if (log !== undefined) winner.actions = hasFinished ? completeLog(loser, log) : log
    return { ...NOTHING_APPLIED, ignored: loser && { loser, winner }, logged: log && winner }
  }

  #displace(record: TaskRecord<R>, strictLife: number): void {
    this.rangesToCompare.add(record.range)
    if (record.gone) return
    this.#forgetDisplaced(record.id)
    const bytes = encodeForReplica(record, this.#parts.actors)
    this.#displacedRecords.set(record.id, { strictLife, bytes })
    this.#displacedBytes += bytes.length
    for (const id of this.#displacedRecords.keys()) {
      if (this.#displacedBytes <= DISPLACED_BYTES_MAX) break
      this.#forgetDisplaced(id)
    }
  }

  #forgetDisplaced(id: string): void {
    this.#displacedBytes -= this.#displacedRecords.get(id)?.bytes.length ?? 0
    this.#displacedRecords.delete(id)
  }

  /**
   * Restores an at-least-once record that a strict task with the same ID replaced. This applies if the change shows
   * that the strict task finished before that record was created, so the two never conflicted. Call this after
   * `change()`.
   */
  restoreDisplaced(range: number, change: Change): ApplyResult<R> | undefined {
    const displaced = this.#displacedRecords.size === 0 ? undefined : this.#displacedRecords.get(change.id)
    if (displaced?.strictLife !== change.life || !change.dropped) return undefined
    this.#forgetDisplaced(change.id)
    const record = decodeFromReplica<R>(displaced.bytes, range, this.#parts.makeRun, this.#parts.actors)
    const endedAt = changeTimeOf(change)
    return endedAt > 0 && endedAt <= record.life ? this.record(record, undefined) : undefined
  }

  /**
   * Resolves an ID conflict. Returns true if the strict task `record` wins against `other`, a newer task with the same
   * ID. `seen` is the version vector of the member that has `other`. If that member had seen the strict task, the
   * strict task has already finished and `record` is only a stale copy.
   */
  winsIdConflict(record: TaskRecord<R>, other: TaskRecord<R>, seen: VersionVector | undefined): boolean {
    const { range, id, actor, definedN: n } = record
    if (!strictTaskTakesPrecedence(record, other) || this.#parts.memory.isOutbox(range, id)) return false
    if (seen?.coversAll(n === 0 ? record.dots : [{ actor, n }]) === true) return false
    this.rangesToCompare.add(range)
    return true
  }

  /** Merges a copied record into the local record, if there is one. `seen` is this store's version vector. */
  record(other: TaskRecord<R>, seen: VersionVector | undefined): ApplyResult<R> {
    const { memory, makeRun, actors, requests, history } = this.#parts
    const { range, id } = other
    const { definition } = other
    const creationDot = other.dots.find(({ actor }) => actor === other.actor)
    const base = memory.find(range, id)
    if (base !== undefined) restoreDots(base, other, seen)
    // Record the request now. The request log arrives only with the copy's last chunk, and a retry would look new until
    // then.
    if (creationDot !== undefined) {
      const isOutbox = memory.isOutbox(range, id)
      if (base === undefined) this.#noteRecreated(definition, isOutbox, { range, ...creationDot })
      const number = requestNumberOf(definition, isOutbox)
      requests.learn(definition.caller, number, definition.madeAt, undefined, { range, ...creationDot })
    }
    const alreadyEnded = endedRunsOf(base)
    const unwritten = unjournaledRunsOf(base)
    // If the copy has the higher generation, `inheritActions` has already given it the local log.
    if (base !== undefined && base.life >= other.life) inheritActions(base, other, seen)
    const open = base?.runs.filter(run => !isRunEnd(run.state)) ?? NONE
    const wereCompleted = alreadyEnded.map(run => run.state === 'completed')
    const record =
      base === undefined || this.winsIdConflict(other, base, seen)
        ? other
        : mergeRecords(base, other, { makeRun, compareActors: actors.compare })
    const before = this.#insert(base, record)
    const ended = this.#collectEndedRuns(record, alreadyEnded)
    // This includes the runs that were just pruned, because one of them may still be executing here.
    const forgotten = record === base ? open.filter(run => !record.runs.includes(run)) : NONE
    if (!record.outbox) {
      if (before !== undefined) history.remove(id)
      const last = hasEnded(record) || (record.nextAt === NEVER && !record.hasOpenRun)
      // A completion or a rollback on the other side of a partition replaces the outcome that this replica has stored.
      const overridden =
        record === base
          ? alreadyEnded.filter((run, i) => (run.state === 'completed') !== wereCompleted[i])
          : NONE
      for (const run of [...overridden, ...ended])
        history.add(record, run, last && run === record.runs.at(-1), true)
    }
    const ignored = other.life < record.life ? { loser: other, winner: record } : undefined
    const hasUnwrittenTimes = unwritten.some(isWrittenInOtherVersion)
    return { record, before, ended, forgotten, ignored, hasUnwrittenTimes }
  }

  #noteRecreated(
    definition: Definition,
    isOutbox: boolean,
    { range, actor }: Pick<RequestChangeId, 'range' | 'actor'>,
  ): void {
    // The outbox receipts of a range share one request ID.
    if (definition.keyTtlMs > 0 && isHidden(definition.id)) return
    const before = this.#parts.requests.peek(definition.caller, requestNumberOf(definition, isOutbox))?.dot
    if (before !== undefined && before.range === range && before.actor !== actor)
      this.rangesToCompare.add(range)
  }

  /** Drops a record. If it is in the index, the flush of `segment` deletes it there. */
  drop(record: TaskRecord<R>, segment: number): void {
    const { memory, unflushed, history } = this.#parts
    if (record.kept.length > 0) history.removeEarlierRuns(record)
    if (record.definition.recurring) history.runHistory?.successes.forget(record)
    memory.remove(record)
    unflushed.remove(record)
    record.gone = true
    memory.onChanged?.(record)
    if (Number.isNaN(record.indexedDue)) return
    record.segment = segment
    memory.addTombstone(record)
  }

  /** Drops a range's records from memory and returns the live ones. The caller deletes them from the index. */
  deleteRange(range: number): TaskRecord<R>[] {
    const { memory, unflushed, history } = this.#parts
    const records = memory.range(range)
    const live = records?.live.values() ?? []
    for (const record of [...live, ...(records?.ended.values() ?? [])]) {
      memory.remove(record)
      unflushed.remove(record)
      record.gone = true
    }
    for (const [key, record] of memory.tombstones) if (record.range === range) memory.tombstones.delete(key)
    history.removeRange(range)
    memory.observer?.rangeDeleted(range)
    return live
  }

  /** Inserts a locally created record, and returns the record that it replaces, if any. */
  replace(record: TaskRecord<R>): TaskRecord<R> | undefined {
    const base = this.#parts.memory.find(record.range, record.id)
    if (base?.actions !== undefined && base !== record) inheritActions(record, base, undefined)
    return this.#insert(base, record)
  }

  #insert(base: TaskRecord<R> | undefined, record: TaskRecord<R>): TaskRecord<R> | undefined {
    const { memory, unflushed } = this.#parts
    if (base !== undefined && base !== record) {
      // Keep any tombstone. Otherwise crash recovery could build on a dropped record of the same generation.
      inheritIndexState(record, base)
      memory.remove(base)
      unflushed.remove(base)
      base.gone = true
    }
    memory.put(record)
    return record === base ? undefined : base
  }

  #collectEndedRuns(record: TaskRecord<R>, alreadyEnded: readonly R[]): readonly R[] {
    const { memory, history } = this.#parts
    if (record.gone) history.keepEarlierRuns(record)
    const ended = endedRunsOf(record, alreadyEnded)
    record.pruneOldest(ENDED_RUNS_MAX)
    memory.markPrunable(record)
    return ended
  }
}

/**
 * Adds the actions of `other` to the log of `record`, which survives their merge. `seen` is the version vector of the
 * member from which `record` comes. Returns true if the log may have changed.
 */
export function inheritActions(
  record: TaskRecord,
  other: TaskRecord,
  seen: VersionVector | undefined,
): boolean {
  // A stale copy of an earlier task has missed that task's end. A cancelled one can still expose a retried creation.
  const mayBeRetried = other.cancelled && record.life - other.life < CLIENT_RETRY_MS
  if (other.life < record.life && !mayBeRetried && seen?.coversAll(other.dots) === true) return false
  const log = logOfBoth(record, other)
  if (log !== undefined) record.actions = log
  return log !== undefined
}

/** Returns the record's finished runs, except for the `known` ones. Allocates nothing if there are none. */
function endedRunsOf<R extends Run>(
  record: TaskRecord<R> | undefined,
  known: readonly R[] = NONE,
): readonly R[] {
  if (record === undefined) return NONE
  let ended: R[] | undefined
  // Runs keep their order, so a known run is almost always the next entry of `known`.
  let next = 0
  for (const run of record.runs) {
    if (!isRunEnd(run.state)) continue
    if (next < known.length && known[next] === run) next++
    else if (known.includes(run)) continue
    else if (ended === undefined) ended = listOf(run)
    else ended.push(run)
  }
  return ended ?? NONE
}

function unjournaledRunsOf<R extends Run>(record: TaskRecord<R> | undefined): readonly R[] {
  return record?.runs.some(isUnjournaled) === true ? record.runs.filter(isUnjournaled) : NONE
}

function isUnjournaled({ n }: Run): boolean {
  return n === 0
}

function isWrittenInOtherVersion({ n, version }: Run): boolean {
  return n > 0 && version !== undefined
}

/** Adds the requests that a change executed to the request log. */
export function recordRequests(
  requests: Requests,
  change: Change,
  dot: RequestChangeId,
  isOutbox: boolean,
  now: number,
): void {
  if (change.definition !== undefined) {
    const { caller, madeAt } = change.definition
    requests.learn(caller, requestNumberOf(change.definition, isOutbox), madeAt, undefined, dot)
  }
  if (change.request !== undefined) {
    const { caller, n, answer } = change.request
    requests.learn(caller, n, now, answer, dot)
  }
}

/**
 * True if no earlier task can have used this ID. The caller then skips the search for earlier results, which would
 * force all recent results to be indexed.
 */
function isCreatedOnce({ definition, firstLife }: TaskRecord): boolean {
  return firstLife && definition.isGenerated && isStrict(definition.policy)
}

/** Adds a change's finished runs to the recent results. */
export function retainFinishedRuns(
  history: RecentResults,
  record: TaskRecord,
  change: Change,
  actor: number,
  n: number,
  isNew: boolean,
): void {
  // A new generation of an ID discards the results of the previous generation.
  if (change.definition !== undefined && isNew && !isCreatedOnce(record)) history.remove(record.id)
  // A drop without a run means that a dead task was deleted or a key was released.
  if (change.dropped && change.runs.length === 0) history.remove(record.id)
  const isTaskFinished = change.dropped || (record.nextAt === NEVER && !record.hasOpenRun)
  for (const run of change.runs) {
    const now = record.matchingRun(run)
    if (now === undefined || now.actor !== actor || now.n !== n) continue
    const isReopened = run.state === 'running' && run.retryRound > 0 && !record.gone
    if (run.state === 'queued' || isReopened) history.remove(record.id)
    // The run history uses the actor to identify the node that wrote the outcome.
    run.actor = actor
    // A change carries only the new steps, and a retry of a failed run needs all of them.
    if (run.state === 'failed' || run.state === 'unknown') run.steps = now.steps
    if (isRunEnd(run.state)) history.add(record, run, isTaskFinished && run === change.runs.at(-1))
  }
}
