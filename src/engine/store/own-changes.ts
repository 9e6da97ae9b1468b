/**
 * The dots of this store's own changes. Without a mesh the journal counts them: this boot is the only actor. In a mesh
 * replication counts them by range: a range that was deleted here and came back is written under a new actor, whose changes are
 * journaled like those of other stores.
 */

import { invariant } from '../../errors.ts'
import type { ByteWriter } from '../../lib/bytes.ts'
import type { ChangeWriter } from '../../model/task/change.ts'
import { NO_BYTES, type TaskRecord } from '../../model/task/record.ts'
import { type Dot, START_ID_BYTES, START_PREFIX_BYTES } from '../../model/task/versions.ts'
import type { Random } from '../../ports/random.ts'
import type { Journal } from './journal.ts'
import type { Identity } from './meta.ts'

/** Replication, which numbers this store's changes and sends them to others. */
export interface ChangeSink {
  writerOf(range: number): RangeSink
}

export interface RangeSink {
  /** The dot of the next change. */
  readonly actor: number
  readonly nextN: number
  /** No other store keeps the range, or has to be heard about it. */
  readonly isUnshared: boolean
  /**
   * The change was journaled under that dot; `dots` are those of other actors in its record. The bytes are valid until the
   * call returns; of an unshared range there are none.
   */
  wrote(bytes: Uint8Array, dots: readonly Dot[]): void
}

export interface OwnChanges {
  /** For the change that is open. */
  readonly writer: ChangeWriter
  /** The actor of the range's next change. */
  actorOf(range: number): number
  /** Opens a change of a range: its body goes to the returned writer. */
  begin(range: number): ByteWriter
  /** Ends the change, and adds its dot to its record. */
  end(record: TaskRecord): void
}

export class AloneChanges implements OwnChanges {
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

  end(record: TaskRecord): void {
    record.include(this.writer.actor, this.#journal.end(record.range))
  }
}

export class MeshChanges implements OwnChanges {
  readonly #journal: Journal
  readonly #identity: Identity
  readonly #random: Random
  /** By range: the number of actors so far. */
  readonly #generated = new Map<number, number>()
  writer: ChangeWriter
  sink: ChangeSink | undefined
  /** Of the change that is open. */
  #open: RangeSink | undefined
  #n = 0
  #bodyAt = 0

  constructor(journal: Journal, identity: Identity, random: Random) {
    this.#journal = journal
    this.#identity = identity
    this.#random = random
    this.writer = { actor: identity.actor.index, actors: identity.startIds }
  }

  actorOf(range: number): number {
    return this.#sinkOf(range).actor
  }

  /** The record's range is unshared, and its last change and its next one are journaled as those of this boot. */
  isOnlyWriter({ range, dotActor }: TaskRecord): boolean {
    const sink = this.#sinkOf(range)
    return sink.isUnshared && sink.actor === dotActor && dotActor === this.#identity.actor.index
  }

  /** A range's first actor in this boot is the boot's own, each later one is new. */
  mintActor(range: number): number {
    const count = this.#generated.get(range) ?? 0
    this.#generated.set(range, count + 1)
    return count === 0 ? this.#identity.actor.index : this.newActor()
  }

  newActor(): number {
    const { actor, startIds } = this.#identity
    // It shares the prefix of the boot's own, so that other stores know whose it is.
    const startId = this.#random.bytes(START_ID_BYTES)
    startId.set(actor.startId.subarray(0, START_PREFIX_BYTES))
    return startIds.learn(startId)
  }

  begin(range: number): ByteWriter {
    const { actor: own, startIds } = this.#identity
    const sink = this.#sinkOf(range)
    const { actor, nextN: n } = sink
    const journal = this.#journal
    invariant(actor !== own.index || n === journal.nextN(range), 'a dot names one change')
    const out =
      actor === own.index ? journal.begin(range) : journal.beginOther(range, n, startIds.startIdOf(actor))
    if (this.writer.actor !== actor) this.writer = { actor, actors: startIds }
    this.#open = sink
    this.#n = n
    this.#bodyAt = out.position
    return out
  }

  end(record: TaskRecord): void {
    const sink = this.#open as RangeSink
    const bytes = sink.isUnshared ? NO_BYTES : this.#journal.viewFrom(this.#bodyAt)
    this.#journal.endEntry()
    record.include(this.writer.actor, this.#n)
    sink.wrote(bytes, record.pastDots)
  }

  #sinkOf(range: number): RangeSink {
    invariant(this.sink !== undefined, 'replication is there before anything is written')
    return this.sink.writerOf(range)
  }
}
