/**
 * Replays the journal of a standalone store, which contains only local changes in order. A finished task is dropped
 * immediately. A change is skipped if the record already includes it.
 */

import { CorruptBytes, readable } from '../../lib/bytes.ts'
import { type Change, readChange, timeOf } from '../../model/task/change.ts'
import { applyChange } from '../../model/task/merge.ts'
import type { Run, TaskRecord } from '../../model/task/record.ts'
import { isRunEnd } from '../../model/task/states.ts'
import { keepRuns, learnRequests } from './fold.ts'
import type { History } from './history/ended-runs.ts'
import { type Blob, ENTRY } from './journal-blob.ts'
import { type IndexVector, meshStore } from './meta.ts'
import { Bases, type BlobReader, type ReplayInput, type Written } from './replay.ts'

interface ReplayedChange {
  readonly change: Change
  readonly range: number
  readonly n: number
}

export class AloneReader<R extends Run> implements BlobReader {
  readonly #input: ReplayInput<R>
  /** The changes that the index includes, by actor. */
  readonly #vector: IndexVector
  readonly #bases: Bases<R>
  /** The changes covered by the replay so far, by actor. */
  readonly seen: IndexVector = new Map()
  /** The decoded changes of the next blobs, by sequence number. */
  #read = new Map<number, readonly ReplayedChange[]>()
  readonly baseless = new Set<string>()
  changedAt = 0

  constructor(input: ReplayInput<R>, vector: IndexVector) {
    this.#input = input
    this.#vector = vector
    this.#bases = new Bases(input)
  }

  async ahead(written: readonly Written[]): Promise<void> {
    this.#read = new Map(
      written.flatMap(({ blob }) => {
        const steps = readable(() => this.#stepsOf(blob))
        return steps === undefined ? [] : [[blob.seq, steps] as const]
      }),
    )
    await this.#load([...this.#read.values()].flat())
  }

  #load(steps: readonly ReplayedChange[]): Promise<void> {
    return this.#bases.load(steps.map(({ change, range }) => ({ range, id: change.id })))
  }

  async apply(blob: Blob, actor: number): Promise<number> {
    const steps = this.#read.get(blob.seq) ?? this.#stepsOf(blob)
    await this.#load(steps)
    for (const step of steps) this.#step(step, actor)
    return steps.length
  }

  #stepsOf(blob: Blob): ReplayedChange[] {
    const { meta, startIds } = this.#input.identity
    const steps: ReplayedChange[] = []
    for (const { kind, range, n, body } of blob.entries()) {
      if (MESH_KINDS.has(kind)) throw meshStore()
      if (kind !== ENTRY.change)
        throw new CorruptBytes(`entry of kind ${kind}, which this version doesn't know`)
      if (range >= meta.ranges) throw new CorruptBytes(`range ${range}`)
      steps.push({ change: readChange(body, startIds), range, n })
    }
    return steps
  }

  #covers(actor: number, range: number, n: number): boolean {
    return (this.#vector.get(actor)?.[range] ?? 0) >= n
  }

  #step({ change, range, n }: ReplayedChange, actor: number): void {
    const { requests, history, makeRun, identity, memory, now } = this.#input
    this.changedAt = Math.max(this.changedAt, timeOf(change))
    let seen = this.seen.get(actor)
    if (seen === undefined) {
      seen = this.#vector.get(actor)?.slice() ?? new Float64Array(identity.meta.ranges)
      this.seen.set(actor, seen)
    }
    seen[range] = Math.max(seen[range] as number, n)
    learnRequests(requests, change, { range, actor, n }, false, now)
    let base = memory.live.get(change.id)
    if (base?.includes(actor, n)) return keepOf(history, base, change, actor)
    if (base !== undefined && change.definition === undefined && change.life > base.life) {
      // The index has the previous generation. The newer one was never flushed, because its end follows in the journal.
      base.life = change.life
      this.#drop(base)
      base = undefined
    }
    if (base === undefined && this.#covers(actor, range, n)) {
      return // The index covers this change, so the task finished and was dropped.
    }
    const compareActors = identity.startIds.compare
    const merged = applyChange(base, change, { actor, n, range, makeRun, compareActors })
    if (merged.kind === 'none') {
      if (base === undefined) this.baseless.add(change.id)
      if (change.dropped) this.baseless.delete(change.id)
      return
    }
    const { record } = merged
    keepRuns(history, record, change, actor, n, record !== base)
    // Pruning is safe, because all changes are local and ordered. No late change can reopen a run.
    record.prune()
    if (change.definition !== undefined && record !== base) this.baseless.delete(record.id)
    if (base !== undefined && record !== base) record.indexedDue = base.indexedDue
    const tombstone = memory.tombstones.get(change.id)
    // The change that replaced the definition may be in a deleted segment, while the index still has the previous
    // version.
    if (merged.kind === 'record' && !change.dropped) {
      if (record.timesVersion === undefined) this.baseless.delete(record.id)
      else this.baseless.add(record.id)
      if (tombstone !== undefined) record.indexedDue = tombstone.indexedDue
      memory.tombstones.delete(change.id)
      memory.live.set(change.id, record)
      return
    }
    this.baseless.delete(change.id)
    this.#drop(record)
  }

  #drop(record: TaskRecord<R>): void {
    const { history, memory } = this.#input
    history.keepEarlierRuns(record)
    if (record.definition.recurring) history.past?.successes.forget(record)
    memory.live.delete(record.id)
    if (!Number.isNaN(record.indexedDue)) memory.tombstones.set(record.id, record)
  }
}

/**
 * Restores the results of a change that the index record already includes. Results reach the index only at the end of a
 * flush.
 */
export function keepOf<R extends Run>(
  history: History,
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
    else if (record.kept.includes(run.instant)) history.addKept(record, run)
    else if (now?.state === run.state && now.attempt === run.attempt) history.add(record, run, true)
    // The record no longer lists this run, because too many newer runs have finished.
    else history.past?.add(record, run)
  }
}

const MESH_KINDS: ReadonlySet<number> = new Set([
  ENTRY.remoteChange,
  ENTRY.record,
  ENTRY.state,
  ENTRY.stateDeleted,
  ENTRY.recordsDeleted,
  ENTRY.dropped,
  ENTRY.extras,
])
