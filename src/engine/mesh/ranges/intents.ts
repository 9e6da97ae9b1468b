/**
 * An intent is a replicated write-ahead copy of proposed changes to at-most-once or exactly-once tasks. If the owner
 * fails after Raft commits the changes, the next owner applies (publishes) them from the intent.
 *
 * Invariants:
 * - Changes keep their original IDs (writer and sequence number), whichever node publishes them. The version vector
 *   then rejects a second copy.
 * - An intent is dropped only after it was published, or when it can no longer be committed.
 */

import { ByteReader } from '../../../lib/bytes.ts'
import { compress, decompress } from '../../../lib/compression.ts'
import { type StagedItem, stagedBytes, toSortableKeyPart } from '../../../model/task/staged.ts'
import type { CommitWatermarks } from '../../../protocols/consensus/epochs.ts'
import { type ChangeBatch, changesOf } from '../../../protocols/replication/change-batch.ts'
import type { RangeReplica } from '../../../protocols/replication/range/range-replica.ts'
import { VersionVector } from '../../../protocols/replication/version-vector.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import {
  findStagedItems,
  loadStaged,
  removeStagedItem,
  writeStagedItem,
} from '../../store/strict/staged-records.ts'
import type { TaskStore } from '../../store/task-store.ts'

export type ProposedChanges = Pick<ChangeBatch, 'actor' | 'n' | 'count' | 'bytes'>

interface Intent extends StagedItem<LiveRecord> {
  readonly epoch: number
  readonly actorName: string
  readonly n: number
  readonly count: number
  readonly isCompressed: boolean
}

/** A proposal is replicated in batches of about this size. */
const BATCH_BYTES = 48 * 1024
/** Stored proposals larger than this are compressed. They compress well, and are read only after a change of owner. */
const UNCOMPRESSED_BYTES_MAX = 8 * 1024
/** The key suffix that marks a stored proposal as compressed. */
const COMPRESSED_KEY_SUFFIX = 'br'

export class IntentStore {
  readonly #store: TaskStore<LiveRun>
  /** The ranges whose stored proposals have been loaded into memory. */
  readonly #loadedRanges = new Set<number>()
  /** Ranges that wait for a read of the index. */
  readonly #rangesBeingLoaded = new Set<number>()

  constructor(store: TaskStore<LiveRun>) {
    this.#store = store
  }

  /** Stores a proposal and returns the records that hold it. `now` is in epoch ms. */
  write(
    range: number,
    epoch: number,
    { actor, n, count, bytes }: ProposedChanges,
    now: number,
  ): LiveRecord[] {
    const key = `${epoch}-${this.#store.actors.nameOf(actor)}-${toSortableKeyPart(n)}-${count}`
    const item =
      bytes.length > UNCOMPRESSED_BYTES_MAX
        ? { key: `${key}-${COMPRESSED_KEY_SUFFIX}`, bytes: compress(bytes) }
        : { key, bytes }
    return writeStagedItem(this.#store, range, { kind: 'intent', ...item }, now)
  }

  /**
   * Applies committed changes as if another replica had sent them. Their records must be in memory. `declaredCauses`
   * covers the causal dependencies that the actor's earlier changes already listed.
   */
  publish(
    replica: RangeReplica,
    { actor, n, bytes }: ProposedChanges,
    declaredCauses = VersionVector.EMPTY,
  ): void {
    const reader = new ByteReader(bytes)
    const { applied } = replica
    let after = [...applied.contiguousDots()].filter(
      dot => dot.actor !== actor && declaredCauses.of(dot.actor) < dot.n,
    )
    let next = n
    for (; next <= applied.of(actor) && reader.remaining > 0; next++) reader.skip(reader.varuint())
    while (reader.remaining > 0) {
      const from = reader.position
      let count = 0
      for (; reader.remaining > 0 && reader.position - from < BATCH_BYTES; count++)
        reader.skip(reader.varuint())
      const batch = { actor, n: next, count, after, bytes: bytes.subarray(from, reader.position) }
      replica.remoteChanges.publish(batch, () => this.#store.mesh.publish(replica.range, batch))
      next += count
      after = []
    }
  }

  /**
   * Applies the stored proposals that Raft committed under earlier owners. `marks` holds each writer's last committed
   * sequence number. Returns true once the replica has applied everything up to those numbers.
   */
  catchUp(replica: RangeReplica, marks: CommitWatermarks): boolean {
    const { range } = replica
    if (this.#rangesBeingLoaded.has(range)) return false
    if (!replica.hasData) this.#loadedRanges.add(range)
    if (!this.#loadedRanges.has(range)) {
      this.#afterRead(range, loadStaged(this.#store, range), () => this.#loadedRanges.add(range))
      return false
    }
    const lacking = this.#laggingActors(replica, marks)
    if (lacking.length === 0) return true
    const intent = this.#nextCommitted(replica, marks)
    if (intent === undefined) return false
    const { mesh } = this.#store
    const stored = stagedBytes(intent)
    const bytes = intent.isCompressed ? decompress(stored) : stored
    const changes = { ...intent, actor: this.#actorNamed(intent.actorName), bytes }
    const ids = Array.from(changesOf(changes), ({ bytes }) => mesh.idOf(bytes))
    const publish = (): void => {
      if (this.#nextCommitted(replica, marks)?.key !== intent.key) return
      this.publish(replica, changes)
      removeStagedItem(this.#store, intent.parts)
    }
    const loading = mesh.loadIn(range, ids)
    if (loading === undefined) publish()
    else this.#afterRead(range, loading, publish)
    return this.catchUp(replica, marks)
  }

  /**
   * Lowers `marks` to the changes that the replica has applied, or that `catchUp` can publish. Returns undefined until
   * the stored proposals are loaded.
   */
  storedMarks(replica: RangeReplica, marks: CommitWatermarks): CommitWatermarks | undefined {
    const { range, applied } = replica
    if (!this.#loadedRanges.has(range) || this.#rangesBeingLoaded.has(range)) return undefined
    const stored = new Map<string, number>()
    for (const [name, mark] of marks) {
      const actor = this.#actorNamed(name)
      let last = applied.contiguousOf(actor)
      // A proposal cannot be published into a gap.
      let intent = last === applied.of(actor) ? this.#committedAt(range, name, last + 1, mark) : undefined
      for (; intent !== undefined; intent = this.#committedAt(range, name, last + 1, mark))
        last = intent.n + intent.count - 1
      stored.set(name, Math.min(mark, last))
    }
    return stored
  }

  /**
   * Deletes the stored proposals from ownership terms before `epoch`. The committed ones have been applied, and the
   * others can never commit.
   */
  dropBefore(range: number, epoch: number): void {
    for (const intent of this.#intentsOf(range))
      if (intent.epoch < epoch) removeStagedItem(this.#store, intent.parts)
  }

  /** Returns the highest ownership term (epoch) among the range's stored proposals, or 0 if there are none. */
  latestEpoch(range: number): number {
    return Math.max(0, ...this.#intentsOf(range).map(({ epoch }) => epoch))
  }

  /** Returns the names of the writers with committed changes that this replica has not applied yet. */
  #laggingActors({ applied }: RangeReplica, marks: CommitWatermarks): string[] {
    const have = new Map(
      applied.actors.map(actor => [this.#store.actors.nameOf(actor), applied.contiguousOf(actor)]),
    )
    return [...marks].flatMap(([name, n]) => ((have.get(name) ?? 0) < n ? name : []))
  }

  #nextCommitted(replica: RangeReplica, marks: CommitWatermarks): Intent | undefined {
    const [name, ...others] = this.#laggingActors(replica, marks)
    // Apply a stored proposal only when all other writers are caught up, because it may depend on their changes. Also
    // wait for an incoming range copy, which may already include the proposal's changes and may have dropped their
    // records.
    if (
      name === undefined ||
      others.length > 0 ||
      replica.activeCopies.isReceivingRange ||
      !replica.acceptsOutcomes
    )
      return undefined
    const next = replica.applied.of(this.#actorNamed(name)) + 1
    return this.#committedAt(replica.range, name, next, marks.get(name) as number)
  }

  /** Returns the stored proposal that contains the writer's change number `next`, if `mark` covers that proposal. */
  #committedAt(range: number, name: string, next: number, mark: number): Intent | undefined {
    return this.#intentsOf(range).find(
      ({ actorName, n, count, isComplete }) =>
        isComplete && actorName === name && n <= next && next < n + count && n + count - 1 <= mark,
    )
  }

  #intentsOf(range: number): Intent[] {
    return findStagedItems(this.#store, range, 'intent').map(item => {
      const [epoch, actorName = '', n, count, encoding] = item.key.split('-')
      return {
        ...item,
        epoch: Number(epoch),
        actorName,
        n: Number(n),
        count: Number(count),
        isCompressed: encoding === COMPRESSED_KEY_SUFFIX,
      }
    })
  }

  #actorNamed(name: string): number {
    return this.#store.actors.learn(new Uint8Array(Buffer.from(name, 'hex')))
  }

  #afterRead(range: number, reading: Promise<void>, done: () => void): void {
    this.#rangesBeingLoaded.add(range)
    this.#store.mesh.afterRead(reading, () => {
      this.#rangesBeingLoaded.delete(range)
      done()
    })
  }
}
