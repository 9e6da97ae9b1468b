/**
 * Assigns a dot (an actor and a sequence number) to each local change. In a standalone store, the journal numbers the
 * changes and this boot is the only actor. In a mesh, replication numbers them per range. A range that was deleted here
 * and has returned uses a new actor, whose changes are journaled like remote changes.
 */

import { InvariantError } from '../../errors.ts'
import type { ByteWriter } from '../../lib/bytes.ts'
import type { ChangeWriter } from '../../model/task/change.ts'
import type { TaskRecord } from '../../model/task/record.ts'
import { type Dot, START_ID_BYTES, START_PREFIX_BYTES } from '../../model/task/versions.ts'
import type { Random } from '../../ports/random.ts'
import type { Journal } from './journal/journal.ts'
import type { Identity } from './meta.ts'

/** The interface to replication, which numbers local changes and sends them to other replicas. */
export interface ChangeSink {
  writerOf(range: number): RangeSink
}

export interface RangeSink {
  /** The writer ID of the next change. Together with the sequence number `nextN`, it identifies that change. */
  readonly actor: number
  readonly nextN: number
  /** True if the range has no other replica, and no former replica still has to respond. */
  readonly isUnshared: boolean
  /**
   * Called after a change was journaled. The change is bytes [start, end) of `source`, which are valid only during the
   * call. `dots` are the other actors' dots in its record.
   */
  wrote(source: Uint8Array, start: number, end: number, dots: readonly Dot[]): void
}

type ChangedRecord = Pick<TaskRecord, 'range' | 'pastDots' | 'markChangeApplied'>

export interface LocalChanges {
  /** The encoding context of the change that is being written. */
  readonly writer: ChangeWriter
  /** The actor of the range's next change. */
  actorOf(range: number): number
  /** Starts a change in a range, and returns the writer for its body. */
  begin(range: number): ByteWriter
  /** Finishes the journal entry, and notes the change's ID (actor and sequence number) in the record. */
  end(record: ChangedRecord): void
}

export class StandaloneChanges implements LocalChanges {
  readonly #journal: Journal
  readonly writer: ChangeWriter

  constructor(journal: Journal, identity: Identity) {
    this.#journal = journal
    this.writer = { actor: identity.actor.index, actors: identity.startIds }
  }

  actorOf(): number {
    return this.writer.actor
  }

  begin(range: number): ByteWriter {
    return this.#journal.begin(range)
  }

  end(record: ChangedRecord): void {
    record.markChangeApplied(this.writer.actor, this.#journal.end(record.range))
  }
}

export class MeshChanges implements LocalChanges {
  readonly #journal: Journal
  readonly #identity: Identity
  readonly #random: Random
  /** The number of actors that this boot has used for each range. */
  readonly #actorCounts = new Map<number, number>()
  writer: ChangeWriter
  sink: ChangeSink | undefined
  /** The sink of the change that is being written. */
  #currentSink: RangeSink | undefined
  #currentOut: ByteWriter | undefined
  #changeNumber = 0
  #bodyOffset = 0

  constructor(journal: Journal, identity: Identity, random: Random) {
    this.#journal = journal
    this.#identity = identity
    this.#random = random
    this.writer = { actor: identity.actor.index, actors: identity.startIds }
  }

  actorOf(range: number): number {
    return this.#sinkOf(range).actor
  }

  /**
   * True if the record's range has no other replica, and both the last and the next change belong to this boot's main
   * actor.
   */
  isOnlyWriter({ range, dotActor }: TaskRecord): boolean {
    const sink = this.#sinkOf(range)
    return sink.isUnshared && sink.actor === dotActor && dotActor === this.#identity.actor.index
  }

  /** Returns this boot's main actor on the first call for a range, and a new actor on each later call. */
  mintActor(range: number): number {
    const count = this.#actorCounts.get(range) ?? 0
    this.#actorCounts.set(range, count + 1)
    return count === 0 ? this.#identity.actor.index : this.newActor()
  }

  newActor(): number {
    const { actor, startIds } = this.#identity
    // The new start ID shares this boot's prefix, so that other members can attribute it to this process.
    const startId = this.#random.bytes(START_ID_BYTES)
    startId.set(actor.startId.subarray(0, START_PREFIX_BYTES))
    return startIds.learn(startId)
  }

  begin(range: number): ByteWriter {
    const { actor: own, startIds } = this.#identity
    const sink = this.#sinkOf(range)
    const { actor, nextN: n } = sink
    const journal = this.#journal
    if (actor === own.index && n !== journal.nextN(range))
      throw new InvariantError(
        `replication numbers the next change of range ${range} as ${n}, but the journal expects ${journal.nextN(range)}`,
      )
    const out =
      actor === own.index ? journal.begin(range) : journal.beginRemote(range, n, startIds.startIdOf(actor))
    if (this.writer.actor !== actor) this.writer = { actor, actors: startIds }
    this.#currentSink = sink
    this.#currentOut = out
    this.#changeNumber = n
    this.#bodyOffset = out.position
    return out
  }

  end(record: ChangedRecord): void {
    const sink = this.#currentSink as RangeSink
    const { source, position: end } = this.#currentOut as ByteWriter
    // The journal may discard this buffer when it is idle.
    this.#currentOut = undefined
    this.#journal.endEntry()
    record.markChangeApplied(this.writer.actor, this.#changeNumber)
    sink.wrote(source, this.#bodyOffset, end, record.pastDots)
  }

  #sinkOf(range: number): RangeSink {
    if (this.sink === undefined)
      throw new InvariantError(`range ${range} was changed before replication started`)
    return this.sink.writerOf(range)
  }
}
