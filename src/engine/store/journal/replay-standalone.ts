/**
 * Replays the journal of a standalone store, which contains only local changes in order. A finished task is dropped
 * immediately. A change is skipped if the record already includes it.
 */

import { CorruptBytes, tryDecode } from '../../../lib/bytes.ts'
import { type Change, changeTimeOf, readChange } from '../../../model/task/change.ts'
import { applyChange } from '../../../model/task/merge.ts'
import type { Run, TaskRecord } from '../../../model/task/record.ts'
import { isRunEnd } from '../../../model/task/states.ts'
import { recordRequests, retainFinishedRuns } from '../change-applier.ts'
import type { RecentResults } from '../history/recent-results.ts'
import { inheritIndexState } from '../memtable.ts'
import { type IndexVector, meshStoreError } from '../meta.ts'
import { REPLAYED_SEGMENT } from './journal.ts'
import { type Blob, JOURNAL_ENTRY_KIND } from './journal-blob.ts'
import type { BlobReader, BlobWithActor, ReplayInput } from './replay.ts'
import { type RecordUse, ReplayRecords } from './replay-records.ts'

interface ReplayedChange {
  readonly change: Change
  readonly range: number
  readonly n: number
}

export class StandaloneBlobReader<R extends Run> implements BlobReader {
  readonly #input: ReplayInput<R>
  /** The changes that the index includes, by actor. */
  readonly #vector: IndexVector
  readonly #records: ReplayRecords<R, ReplayedChange>
  /** The changes covered by the replay so far, by actor. */
  readonly seen: IndexVector = new Map()
  /** The decoded changes of the next blobs, by sequence number. */
  #prefetched = new Map<number, readonly ReplayedChange[]>()
  readonly missingRecords = new Set<string>()
  changedAt = 0

  constructor(input: ReplayInput<R>, vector: IndexVector) {
    this.#input = input
    this.#vector = vector
    this.#records = new ReplayRecords<R, ReplayedChange>(input, recordUseOf)
  }

  async prefetch(written: readonly BlobWithActor[], bytes: number): Promise<void> {
    this.#prefetched = new Map(
      written.flatMap(({ blob }) => {
        const changes = tryDecode(() => this.#decodeChanges(blob))
        return changes === undefined ? [] : [[blob.seq, changes] as const]
      }),
    )
    await this.#records.expect([...this.#prefetched.values()].flat(), bytes)
  }

  async apply(blob: Blob, actor: number): Promise<number> {
    const changes = this.#prefetched.get(blob.seq) ?? this.#decodeChanges(blob)
    for (const step of changes) {
      if (this.#records.needsLoad(step)) await this.#records.load(step)
      this.#applyChange(step, actor)
    }
    return changes.length
  }

  #decodeChanges(blob: Blob): ReplayedChange[] {
    const { meta, startIds } = this.#input.identity
    const changes: ReplayedChange[] = []
    for (const { kind, range, n, body } of blob.entries()) {
      if (MESH_ONLY_ENTRY_KINDS.has(kind)) throw meshStoreError()
      if (kind !== JOURNAL_ENTRY_KIND.change)
        throw new CorruptBytes(`entry of kind ${kind}, which this version doesn't know`)
      if (range >= meta.ranges)
        throw new CorruptBytes(
          `a journal entry refers to range ${range}, but the store has ${meta.ranges} ranges`,
        )
      changes.push({ change: readChange(body, startIds), range, n })
    }
    return changes
  }

  #indexIncludesChange(actor: number, range: number, n: number): boolean {
    return (this.#vector.get(actor)?.[range] ?? 0) >= n
  }

  #applyChange({ change, range, n }: ReplayedChange, actor: number): void {
    const { requests, history, makeRun, identity, memory, now } = this.#input
    this.changedAt = Math.max(this.changedAt, changeTimeOf(change))
    let seen = this.seen.get(actor)
    if (seen === undefined) {
      seen = this.#vector.get(actor)?.slice() ?? new Float64Array(identity.meta.ranges)
      this.seen.set(actor, seen)
    }
    seen[range] = Math.max(seen[range] as number, n)
    recordRequests(requests, change, { range, actor, n }, false, now)
    let base = memory.live.get(change.id)
    if (base?.includes(actor, n)) return restoreResults(history, base, change, actor)
    if (base !== undefined && change.definition === undefined && change.life > base.life) {
      // Drop the stale record of an earlier task with this ID. The task that this change belongs to never reached the
      // index, because it finishes later in the journal.
      base.life = change.life
      this.#drop(base)
      base = undefined
    }
    if (base === undefined && this.#indexIncludesChange(actor, range, n)) {
      return // The index covers this change, so the task finished and was dropped.
    }
    const compareActors = identity.startIds.compare
    const merged = applyChange(base, change, { actor, n, range, makeRun, compareActors })
    if (merged.kind === 'none') {
      if (base === undefined) this.missingRecords.add(change.id)
      if (change.dropped) this.missingRecords.delete(change.id)
      return
    }
    const { record } = merged
    retainFinishedRuns(history, record, change, actor, n, record !== base)
    // Pruning is safe, because all changes are local and ordered. No late change can reopen a run.
    record.prune()
    if (change.definition !== undefined && record !== base) this.missingRecords.delete(record.id)
    if (base !== undefined && record !== base) inheritIndexState(record, base)
    const tombstone = memory.tombstones.get(change.id)
    // The change that replaced the definition may be in a deleted segment, while the index still has the previous
    // version.
    if (merged.kind === 'record' && !change.dropped) {
      if (record.timesVersion === undefined) this.missingRecords.delete(record.id)
      else this.missingRecords.add(record.id)
      if (tombstone !== undefined) inheritIndexState(record, tombstone)
      memory.tombstones.delete(change.id)
      memory.live.set(change.id, record)
      return
    }
    this.missingRecords.delete(change.id)
    this.#drop(record)
  }

  #drop(record: TaskRecord<R>): void {
    const { history, memory } = this.#input
    history.keepEarlierRuns(record)
    if (record.definition.recurring) history.runHistory?.successes.forget(record)
    memory.live.delete(record.id)
    if (Number.isNaN(record.indexedDue)) return
    record.segment = REPLAYED_SEGMENT
    memory.addTombstone(record)
  }
}

function recordUseOf({ range, change }: ReplayedChange): RecordUse {
  return { range, id: change.id, isDefined: change.definition !== undefined }
}

/**
 * Restores the results of a change that the index record already includes. Results reach the index only at the end of a
 * flush.
 */
export function restoreResults<R extends Run>(
  history: RecentResults,
  record: TaskRecord<R>,
  change: Change,
  actor: number,
): void {
  if (change.life !== record.life) return
  if (change.definition !== undefined && change.version?.rev === 1) history.remove(record.id)
  for (const run of change.runs) {
    run.actor = actor
    const now = record.findRun(run.instant)
    if (run.state === 'queued') history.remove(record.id)
    else if (!isRunEnd(run.state)) continue
    else if (record.kept.includes(run.instant)) history.addEarlierRun(record, run)
    else if (now?.state === run.state && now.attempt === run.attempt) history.add(record, run, true)
    // The record no longer lists this run, because too many newer runs have finished.
    else history.runHistory?.add(record, run)
  }
}

const MESH_ONLY_ENTRY_KINDS: ReadonlySet<number> = new Set([
  JOURNAL_ENTRY_KIND.remoteChange,
  JOURNAL_ENTRY_KIND.remoteBatch,
  JOURNAL_ENTRY_KIND.record,
  JOURNAL_ENTRY_KIND.state,
  JOURNAL_ENTRY_KIND.stateDeleted,
  JOURNAL_ENTRY_KIND.recordsDeleted,
  JOURNAL_ENTRY_KIND.dropped,
  JOURNAL_ENTRY_KIND.extras,
])
