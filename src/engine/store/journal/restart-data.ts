/**
 * The state besides records that a store loads at startup and writes when it flushes a segment. A standalone store has
 * the index's version vector and the request log. A mesh member has the range states and each segment's requests.
 */

import type { Run } from '../../../model/task/record.ts'
import type { Actors, Dot } from '../../../model/task/versions.ts'
import type { Store, StoreOp } from '../../../ports/store.ts'
import type { RangeState } from '../../../protocols/replication/replica-host.ts'
import { ChangeApplier } from '../change-applier.ts'
import { coverEarlyBoots } from '../early-boots.ts'
import type { UnflushedRecords } from '../indexes/unflushed-records.ts'
import { INDEX_VECTOR_KEY, keysWithPrefix, numberFromKey, REQUESTS_KEY } from '../keys.ts'
import { decodeVector, encodeVector, type IndexVector } from '../meta.ts'
import {
  convertToMesh,
  diffStates,
  isEmptyState,
  RangeStates,
  readStates,
  type StateChanges,
  StateSnapshots,
  stateOps,
} from '../range-states.ts'
import type { MeshRequestLog } from '../requests/mesh-request-log.ts'
import type { RequestLog } from '../requests/request-log.ts'
import { type JournalSegment, REPLAYED_SEGMENT } from './journal.ts'
import { type ReplayInput, type ReplayResult, replay } from './replay.ts'
import { MeshBlobReader } from './replay-mesh.ts'
import { StandaloneBlobReader } from './replay-standalone.ts'

export interface RestartData {
  replay<R extends Run>(input: ReplayInput<R>, unflushed: UnflushedRecords<R>): Promise<ReplayResult>
  /** In a mesh: the ranges' states at the end of the journal. */
  readonly states: ReadonlyMap<number, RangeState>
  /** The changes to range states that were replayed from the journal. */
  readonly adoptedStates: StateChanges | undefined
  /** Returns a function that captures state changes when a segment is closed, or undefined for a standalone store. */
  snapshots(read: () => Iterable<readonly [number, RangeState]>): (() => StateChanges) | undefined
  /** Returns the writes for the last batch of a segment's flush. */
  segmentOps(segment: JournalSegment, now: number): StoreOp[]
  /** Returns true if the change is older than the journal. Only a flush that follows `segmentOps` may rely on this. */
  isFlushed(range: number, dot: Dot): boolean
}

export class StandaloneRestartData implements RestartData {
  readonly states: ReadonlyMap<number, RangeState> = new Map()
  readonly adoptedStates = undefined
  readonly #requests: RequestLog
  #vector: IndexVector = new Map()
  #actor = -1
  #oldestActorInJournal = 0

  constructor(requests: RequestLog) {
    this.#requests = requests
  }

  async replay<R extends Run>(input: ReplayInput<R>): Promise<ReplayResult> {
    const { store, identity } = input
    this.#actor = identity.actor.index
    this.#vector = decodeVector(await store.get(INDEX_VECTOR_KEY), identity.meta.ranges)
    const requests = await store.get(REQUESTS_KEY)
    if (requests !== undefined) this.#requests.decode(requests)
    const reader = new StandaloneBlobReader(input, this.#vector)
    const replayed = await replay(input, reader)
    for (const [actor, seen] of reader.seen) this.#vector.set(actor, seen)
    this.#oldestActorInJournal = Math.min(this.#actor, ...reader.seen.keys())
    return replayed
  }

  isFlushed(_range: number, { actor }: Dot): boolean {
    return actor < this.#oldestActorInJournal
  }

  snapshots(): undefined {
    return undefined
  }

  segmentOps(segment: JournalSegment, now: number): StoreOp[] {
    if (segment.number !== REPLAYED_SEGMENT) this.#vector.set(this.#actor, segment.vector)
    this.#requests.sweep(now)
    return [
      { type: 'put', key: INDEX_VECTOR_KEY, value: encodeVector(this.#vector) },
      { type: 'put', key: REQUESTS_KEY, value: this.#requests.encode() },
    ]
  }
}

export class MeshRestartData implements RestartData {
  states: ReadonlyMap<number, RangeState> = new Map()
  adoptedStates: StateChanges | undefined
  readonly #requests: MeshRequestLog
  #actors!: Actors
  /** The states as the index and the journal had them at startup. */
  #replayedStates: ReadonlyMap<number, RangeState> = new Map()
  /** The states as of the last flush. */
  #flushedStates = new Map<number, RangeState>()
  #opsForFirstFlush: StoreOp[] = []

  constructor(requests: MeshRequestLog) {
    this.#requests = requests
  }

  async replay<R extends Run>(input: ReplayInput<R>, unflushed: UnflushedRecords<R>): Promise<ReplayResult> {
    const { store, identity, repair, memory, history, makeRun } = input
    const actors = identity.startIds
    this.#actors = actors
    await this.#readRequests(store, input.now)
    let stored = await readStates(store, actors, repair)
    if (identity.meta.mesh !== true) {
      const vector = decodeVector(await store.get(INDEX_VECTOR_KEY), identity.meta.ranges)
      stored = await convertToMesh(store, vector, identity.meta, actors)
    }
    const { journalFrom } = identity.meta
    if (journalFrom > 1 || stored.size > 0) this.#requests.endLoad(journalFrom - 1, input.now)
    this.#flushedStates = stored
    const states = new RangeStates(stored)
    const fold = new ChangeApplier<R>({
      memory,
      unflushed,
      history,
      requests: this.#requests,
      actors,
      makeRun,
    })
    const reader = new MeshBlobReader(input, { fold, states })
    const replayed = await replay(input, reader)
    this.#replayedStates = withoutEmptyStates(states.all)
    this.#opsForFirstFlush = await coverEarlyBoots(store, identity, states.all)
    this.adoptedStates = diffStates(stored, states.all)
    this.states = withoutEmptyStates(states.all)
    return replayed
  }

  snapshots(read: () => Iterable<readonly [number, RangeState]>): () => StateChanges {
    let snapshots: StateSnapshots | undefined
    return () => {
      // The journal is created before the states are replayed.
      snapshots ??= new StateSnapshots(this.#replayedStates, read)
      return snapshots.take()
    }
  }

  segmentOps(segment: JournalSegment, now: number): StoreOp[] {
    this.#requests.sweep(now)
    for (const range of segment.states?.deleted ?? []) this.#flushedStates.delete(range)
    for (const [range, state] of segment.states?.changed ?? []) this.#flushedStates.set(range, state)
    const states = segment.states === undefined ? [] : stateOps(segment.states, this.#actors)
    return [...states, ...this.#opsForFirstFlush.splice(0), ...this.#requests.takeOps(segment.lastSeq, now)]
  }

  isFlushed(range: number, { actor, n }: Dot): boolean {
    return (this.#flushedStates.get(range)?.vector.contiguousOf(actor) ?? 0) >= n
  }

  async #readRequests(store: Store, now: number): Promise<void> {
    const cursor = store.cursor(keysWithPrefix('q'))
    try {
      for (;;) {
        const page = await cursor.next(100)
        if (page.length === 0) return
        for (const [key, value] of page)
          this.#requests.loadStoredBatch(
            key.length === REQUESTS_KEY.length ? 0 : numberFromKey(key),
            value,
            now,
          )
      }
    } finally {
      await cursor.close()
    }
  }
}

function withoutEmptyStates(states: ReadonlyMap<number, RangeState>): Map<number, RangeState> {
  return new Map([...states].filter(([, state]) => !isEmptyState(state)))
}
