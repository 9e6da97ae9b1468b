/**
 * Stores proposals as staged records, called intents, so that a later owner can publish the changes that Raft has
 * committed.
 *
 * Invariants:
 * - A proposal is published under its original dots, whichever node publishes it. The version vector then rejects a
 *   second copy.
 * - An intent is dropped only after it was published, or when it can no longer be committed.
 */

import { ByteReader } from '../../../lib/bytes.ts'
import { compress, decompress } from '../../../lib/compression.ts'
import { keyPart, type StagedItem, stagedBytes } from '../../../model/task/staged.ts'
import type { Marks } from '../../../protocols/consensus/epochs.ts'
import { type ChangeBatch, changesOf } from '../../../protocols/replication/change-batch.ts'
import type { RangeReplica } from '../../../protocols/replication/range/range-replica.ts'
import { VersionVector } from '../../../protocols/replication/version-vector.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import { loadStaged, stage, staged, unstage } from '../../store/staged-records.ts'
import type { TaskStore } from '../../store/task-store.ts'

export type Changes = Pick<ChangeBatch, 'actor' | 'n' | 'count' | 'bytes'>

interface Intent extends StagedItem<LiveRecord> {
  readonly epoch: number
  readonly actorName: string
  readonly n: number
  readonly count: number
  readonly isCompressed: boolean
}

/** A proposal is replicated in batches of about this size. */
const BATCH_BYTES = 48 * 1024
/** Larger intents are compressed. Only a later owner ever reads them, and their changes resemble each other. */
const PLAIN_BYTES_MAX = 8 * 1024
/** The last part of the key of a compressed intent. */
const COMPRESSED = 'br'

export class Intents {
  readonly #store: TaskStore<LiveRun>
  /** Ranges whose staged records are all in memory. */
  readonly #loaded = new Set<number>()
  /** Ranges that wait for a read of the index. */
  readonly #reading = new Set<number>()

  constructor(store: TaskStore<LiveRun>) {
    this.#store = store
  }

  /** Stores a proposal and returns the records that hold it. `now` is in epoch ms. */
  write(range: number, epoch: number, { actor, n, count, bytes }: Changes, now: number): LiveRecord[] {
    const key = `${epoch}-${this.#store.actors.nameOf(actor)}-${keyPart(n)}-${count}`
    const item =
      bytes.length > PLAIN_BYTES_MAX
        ? { key: `${key}-${COMPRESSED}`, bytes: compress(bytes) }
        : { key, bytes }
    return stage(this.#store, range, { kind: 'intent', ...item }, now)
  }

  /**
   * Applies committed changes as if another replica had sent them. Their records must be in memory. `declaredCauses`
   * covers the causal dependencies that the actor's earlier changes already listed.
   */
  publish(replica: RangeReplica, { actor, n, bytes }: Changes, declaredCauses = VersionVector.EMPTY): void {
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
   * Publishes the committed intents that have arrived. Returns true once the replica has applied everything up to the
   * commit marks.
   */
  catchUp(replica: RangeReplica, marks: Marks): boolean {
    const { range } = replica
    if (this.#reading.has(range)) return false
    if (!replica.hasData) this.#loaded.add(range)
    if (!this.#loaded.has(range)) {
      this.#afterRead(range, loadStaged(this.#store, range), () => this.#loaded.add(range))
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
      unstage(this.#store, intent.parts)
    }
    const loading = mesh.loadIn(range, ids)
    if (loading === undefined) publish()
    else this.#afterRead(range, loading, publish)
    return this.catchUp(replica, marks)
  }

  /** Drops the intents of earlier epochs. The holder of `epoch` has published the committed ones, and the others are void. */
  dropBefore(range: number, epoch: number): void {
    for (const intent of this.#all(range)) if (intent.epoch < epoch) unstage(this.#store, intent.parts)
  }

  /** The latest epoch that has an intent here, or 0. */
  latestEpoch(range: number): number {
    return Math.max(0, ...this.#all(range).map(({ epoch }) => epoch))
  }

  /** The names of the actors whose marks this replica has not reached. */
  #laggingActors({ applied }: RangeReplica, marks: Marks): string[] {
    const have = new Map(
      applied.actors.map(actor => [this.#store.actors.nameOf(actor), applied.contiguousOf(actor)]),
    )
    return [...marks].flatMap(([name, n]) => ((have.get(name) ?? 0) < n ? name : []))
  }

  #nextCommitted(replica: RangeReplica, marks: Marks): Intent | undefined {
    const [name, ...others] = this.#laggingActors(replica, marks)
    // The other marks cover the causes of the intent. An incoming copy may already include its changes, and may have dropped their records.
    if (
      name === undefined ||
      others.length > 0 ||
      replica.activeCopies.isReceivingRange ||
      !replica.acceptsOutcomes
    )
      return undefined
    const next = replica.applied.of(this.#actorNamed(name)) + 1
    const mark = marks.get(name) as number
    return this.#all(replica.range).find(
      ({ actorName, n, count, isComplete }) =>
        isComplete && actorName === name && n <= next && next < n + count && n + count - 1 <= mark,
    )
  }

  #all(range: number): Intent[] {
    return staged(this.#store, range, 'intent').map(item => {
      const [epoch, actorName = '', n, count, encoding] = item.key.split('-')
      return {
        ...item,
        epoch: Number(epoch),
        actorName,
        n: Number(n),
        count: Number(count),
        isCompressed: encoding === COMPRESSED,
      }
    })
  }

  #actorNamed(name: string): number {
    return this.#store.actors.learn(new Uint8Array(Buffer.from(name, 'hex')))
  }

  #afterRead(range: number, reading: Promise<void>, done: () => void): void {
    this.#reading.add(range)
    this.#store.mesh.afterRead(reading, () => {
      this.#reading.delete(range)
      done()
    })
  }
}
