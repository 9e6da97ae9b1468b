/**
 * Replays the journal of a mesh member, which contains changes from many actors, copied records and deletions. The
 * index may be newer than an entry, so changes that a record already includes are skipped.
 *
 * A finished record is normally dropped by a separate entry, written once all replicas knew that it finished. A local
 * end without a schedule position also drops the record, because no other replica knew the task.
 *
 * Only local changes are guaranteed to have a record. Another replica may change a task that was dropped here early.
 */

import { ByteReader, CorruptBytes, tryDecode } from '../../../lib/bytes.ts'
import { type Change, changeTimeOf, readChange } from '../../../model/task/change.ts'
import type { Run, TaskRecord } from '../../../model/task/record.ts'
import { strictCreationReplaces } from '../../../model/task/strict-precedence.ts'
import { START_ID_BYTES } from '../../../model/task/versions.ts'
import type { StoreOp } from '../../../ports/store.ts'
import { changesOf } from '../../../protocols/replication/change-batch.ts'
import type { RangeState } from '../../../protocols/replication/replica-host.ts'
import { decodeState } from '../../../protocols/replication/state-codec.ts'
import { type ChangeApplier, recordRequests } from '../change-applier.ts'
import { clearRange, deletionMarker } from '../indexes/index-flush.ts'
import { numberFromKey, rangeDeletionKey } from '../keys.ts'
import type { RangeStates } from '../range-states.ts'
import { decodeFromReplica } from '../record-codec.ts'
import {
  type CopiedRequests,
  decodeCopiedRequests,
  recordCopiedRequests,
} from '../requests/mesh-request-log.ts'
import { REPLAYED_SEGMENT } from './journal.ts'
import { type Blob, type BlobEntry, FINISHED_RUNS_ONLY, JOURNAL_ENTRY_KIND } from './journal-blob.ts'
import type { BlobReader, BlobWithActor, ReplayInput } from './replay.ts'
import { type RecordUse, ReplayRecords } from './replay-records.ts'
import { restoreResults } from './replay-standalone.ts'

type ReplayStep<R extends Run> = { readonly range: number } & (
  | {
      readonly kind: 'change'
      readonly change: Change
      readonly actor: number
      readonly n: number
      readonly isOwn: boolean
    }
  | { readonly kind: 'unreadable'; readonly actor: number; readonly n: number }
  | { readonly kind: 'record'; readonly record: TaskRecord<R> }
  | { readonly kind: 'state'; readonly state: RangeState }
  | { readonly kind: 'state deleted' }
  | { readonly kind: 'records deleted' }
  | { readonly kind: 'dropped'; readonly id: string; readonly life: number }
  | { readonly kind: 'extras'; readonly extras: CopiedRequests; readonly at: number }
)

export class MeshBlobReader<R extends Run> implements BlobReader {
  readonly #input: ReplayInput<R>
  readonly #applier: ChangeApplier<R>
  readonly #records: ReplayRecords<R, ReplayStep<R>>
  readonly states: RangeStates
  /** The decoded entries of the next blobs, by sequence number. */
  #prefetched = new Map<number, ReadonlyArray<ReplayStep<R>>>()
  readonly missingRecords = new Set<string>()
  changedAt = 0

  constructor(input: ReplayInput<R>, parts: { fold: ChangeApplier<R>; states: RangeStates }) {
    this.#input = input
    this.#applier = parts.fold
    this.states = parts.states
    this.#records = new ReplayRecords<R, ReplayStep<R>>(input, recordUseOf)
  }

  async prefetch(written: readonly BlobWithActor[], bytes: number): Promise<void> {
    this.#prefetched = new Map(
      written.flatMap(({ blob, actor }) => {
        const steps = tryDecode(() => this.#decodeSteps(blob, actor))
        return steps === undefined ? [] : [[blob.seq, steps] as const]
      }),
    )
    await this.#records.expect([...this.#prefetched.values()].flat(), bytes)
  }

  #decodeSteps(blob: Blob, actor: number): ReadonlyArray<ReplayStep<R>> {
    return [...blob.entries()].flatMap(entry => this.#decodeStep(entry, actor))
  }

  async apply(blob: Blob, actor: number, hasGap: boolean): Promise<number> {
    const steps = this.#prefetched.get(blob.seq) ?? this.#decodeSteps(blob, actor)
    for (const step of steps) {
      if (this.#records.needsLoad(step)) await this.#records.load(step)
      if (step.kind === 'records deleted') await this.#deleteRecords(step.range, blob.seq)
      else this.#applyStep(step, hasGap)
    }
    return steps.length
  }

  /** Repeats the range deletions of skipped blobs, if the index has already lost those ranges. */
  async skip(from: number, to: number): Promise<void> {
    const { store, identity } = this.#input
    const keys = Array.from({ length: identity.meta.ranges }, (_, range) => rangeDeletionKey(range))
    for (const [range, marker] of (await store.getMany(keys)).entries()) {
      const seq = marker && numberFromKey(marker)
      if (seq !== undefined && seq >= from && seq <= to) await this.#deleteRecords(range, seq)
    }
  }

  #decodeStep({ kind, range, n, body }: BlobEntry, actor: number): ReplayStep<R> | ReplayStep<R>[] {
    const { meta, startIds } = this.#input.identity
    if (range >= meta.ranges)
      throw new CorruptBytes(
        `a journal entry refers to range ${range}, but the store has ${meta.ranges} ranges`,
      )
    switch (kind) {
      case JOURNAL_ENTRY_KIND.change: {
        const change = readChange(body, startIds.learning)
        const step = { kind: 'change', range, change, actor, n, isOwn: true } as const
        if (!change.dropped || change.times !== undefined) return step
        return [step, { kind: 'dropped', range, id: change.id, life: change.life }]
      }
      case JOURNAL_ENTRY_KIND.remoteChange: {
        const other = startIds.learn(body.bytes(START_ID_BYTES).slice())
        const change = readChange(body, startIds.learning)
        return { kind: 'change', range, change, actor: other, n, isOwn: false }
      }
      case JOURNAL_ENTRY_KIND.remoteBatch: {
        const other = startIds.learn(body.bytes(START_ID_BYTES).slice())
        const batch = { actor: other, n, count: 0, after: [], bytes: remainingBytes(body) }
        return [...changesOf(batch)].map(({ n, bytes }) => {
          // Deferred changes are journaled without being decoded, so this one may be malformed.
          const change = tryDecode(() => readChange(new ByteReader(bytes), startIds.learning))
          if (change === undefined) return { kind: 'unreadable', range, actor: other, n }
          return { kind: 'change', range, change, actor: other, n, isOwn: false }
        })
      }
      case JOURNAL_ENTRY_KIND.record:
        return {
          kind: 'record',
          range,
          record: decodeFromReplica(remainingBytes(body), range, this.#input.makeRun, startIds),
        }
      case JOURNAL_ENTRY_KIND.state:
        return { kind: 'state', range, state: decodeState(remainingBytes(body), startIds) }
      case JOURNAL_ENTRY_KIND.stateDeleted:
        return { kind: 'state deleted', range }
      case JOURNAL_ENTRY_KIND.recordsDeleted:
        return { kind: 'records deleted', range }
      case JOURNAL_ENTRY_KIND.dropped:
        return { kind: 'dropped', range, id: body.ascii(), life: body.f64() }
      case JOURNAL_ENTRY_KIND.extras: {
        const extras = decodeCopiedRequests(range, remainingBytes(body), startIds)
        return { kind: 'extras', range, extras, at: n === 0 ? this.#input.now : Math.min(n, this.#input.now) }
      }
      default:
        throw new CorruptBytes(`entry of kind ${kind}, which this version doesn't know`)
    }
  }

  get #toleratesMissingChanges(): boolean {
    return this.#input.repair || this.#input.toleratesGaps
  }

  #applyStep(step: ReplayStep<R>, hasGap: boolean): void {
    const { memory, requests } = this.#input
    const { range } = step
    switch (step.kind) {
      case 'change':
        return this.#applyChange(range, step)
      case 'unreadable':
        return this.states.unreadable(range, step.actor, step.n, this.#toleratesMissingChanges)
      case 'record':
        this.#applier.record(step.record, this.states.all.get(range)?.vector)
        this.missingRecords.delete(keyOf(range, step.record.id))
        return
      case 'state':
        this.states.applySaved(range, step.state, hasGap)
        return
      case 'state deleted':
        this.states.deleted(range)
        return
      case 'dropped': {
        if (step.life === FINISHED_RUNS_ONLY) return this.#prune(range, step.id)
        this.states.dropped(range, step.life)
        this.missingRecords.delete(keyOf(range, step.id))
        const record = memory.find(range, step.id)
        // The index may be ahead of the replay and hold a newer generation, which must not be dropped.
        if (record !== undefined && record.life <= step.life) this.#applier.drop(record, REPLAYED_SEGMENT)
        return
      }
      case 'extras':
        recordCopiedRequests(requests, step.extras, step.at)
    }
  }

  #applyChange(range: number, { change, actor, n, isOwn }: ReplayStep<R> & { kind: 'change' }): void {
    const { memory, history, now } = this.#input
    this.changedAt = Math.max(this.changedAt, changeTimeOf(change))
    const key = keyOf(range, change.id)
    const isCovered = this.states.covers(range, actor, n)
    this.states.change(range, actor, n, this.#toleratesMissingChanges)
    let base = memory.find(range, change.id)
    if (base?.includes(actor, n)) {
      this.#recordRequestsOnly(change, { range, actor, n })
      if (!base.outbox) restoreResults(history, base, change, actor)
      return
    }
    if (isOwn && base !== undefined && change.definition === undefined && change.life > base.life) {
      // Drop the stale record of an earlier task with this ID. The task that this change belongs to never reached the
      // index, because it finishes later in the journal.
      this.#applier.drop(base, REPLAYED_SEGMENT)
      base = undefined
    }
    if (isCovered && (base === undefined || strictCreationReplaces(change, base)))
      return this.#recordRequestsOnly(change, { range, actor, n })
    const { record } = this.#applier.change(range, actor, n, change, now)
    if (record?.outbox === false) this.#applier.restoreDisplaced(range, change)
    if (record !== undefined || change.dropped) this.missingRecords.delete(key)
    else if (base === undefined && isOwn) this.missingRecords.add(key)
  }

  #prune(range: number, id: string): void {
    const record = this.#input.memory.find(range, id)
    // If the index is ahead of the replay, the record has runs that other replicas may not know yet.
    if (record?.gone === false && this.states.all.get(range)?.vector.coversAll(record.dots) === true)
      record.prune()
  }

  #recordRequestsOnly(change: Change, dot: { range: number; actor: number; n: number }): void {
    const isOutbox = this.#input.memory.isOutbox(dot.range, change.id)
    recordRequests(this.#input.requests, change, dot, isOutbox, this.#input.now)
  }

  async #deleteRecords(range: number, seq: number): Promise<void> {
    // A repair may have skipped the deletion of the version vector. The range's tasks would then appear finished.
    this.states.deleted(range)
    this.#applier.deleteRange(range)
    for (const key of this.missingRecords) if (key.startsWith(`${range} `)) this.missingRecords.delete(key)
    const { store, memory } = this.#input
    const write = (ops: readonly StoreOp[]): Promise<void> => store.write(ops, { sync: false })
    await write([deletionMarker(range, seq)])
    await clearRange(
      { write, cursor: keys => store.cursor(keys), clear: keys => store.clear(keys) },
      memory,
      range,
    )
  }
}

function keyOf(range: number, id: string): string {
  return `${range} ${id}`
}

function recordUseOf<R extends Run>(step: ReplayStep<R>): RecordUse | undefined {
  const { range } = step
  if (step.kind === 'change')
    return { range, id: step.change.id, isDefined: step.change.definition !== undefined }
  if (step.kind === 'record') return { range, id: step.record.id, isDefined: true }
  return step.kind === 'dropped' ? { range, id: step.id, isDefined: false } : undefined
}

function remainingBytes(body: ByteReader): Uint8Array {
  return body.bytes(body.remaining)
}
