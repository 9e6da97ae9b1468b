/**
 * Applies other members' changes. A current or activating owner applies each change to its record immediately. Other
 * replicas only journal the change, which is all that a confirmation promises, and build the record later. Most tasks
 * have finished on all replicas by then, so their records are never built.
 */

import { CorruptBytes } from '../../../lib/bytes.ts'
import type { Dot } from '../../../model/task/versions.ts'
import { type ChangeBatch, changesOf, lastSequenceOf, singleChangeBatch } from '../change-batch.ts'
import type { RangeState } from '../replica-host.ts'
import { VersionVector } from '../version-vector.ts'
import type { Replica } from './replica.ts'

export class RemoteChanges {
  readonly #replica: Replica
  readonly #writer: RangeWriter
  readonly #saved: SavedState
  /**
   * True if attempts from this member's time as owner may still be running. They must see remote changes immediately.
   */
  #mayHaveAttempts = false
  #isApplyingDeferred = false

  constructor(replica: Replica, own: RangeWriter, saved: SavedState) {
    this.#replica = replica
    this.#writer = own
    this.#saved = saved
  }

  /** True if applying changes can be deferred, because the range's records are not needed now. */
  get defers(): boolean {
    const { role, range, parts } = this.#replica
    if ((role !== 'replica' && role !== 'outside') || !parts.host.records.mayDefer()) return false
    if (this.#mayHaveAttempts) this.#mayHaveAttempts = parts.host.runs.isBusy(range)
    return !this.#mayHaveAttempts
  }

  /** Call when this member stops owning the range. */
  ownershipReleased(): void {
    this.#mayHaveAttempts = true
  }

  /**
   * Returns true if no changes are deferred. Otherwise, starts applying them and resumes the replica when that
   * completes.
   */
  hasAllRecords(): boolean {
    const { range, generation, parts } = this.#replica
    if (!parts.host.records.hasDeferred(range)) return true
    if (this.#isApplyingDeferred) return false
    this.#isApplyingDeferred = true
    let isAsync = false
    parts.host.records.load(range, [], () => {
      this.#isApplyingDeferred = false
      if (!isAsync || generation !== this.#replica.generation) return
      this.#replica.afterMessage()
      parts.endTurn()
    })
    isAsync = true
    return !this.#isApplyingDeferred
  }

  /**
   * Applies a writer's next batch of changes, or only journals it if `defers` is true. Pass the value that `defers` had
   * when the caller decided whether to load the batch's records.
   */
  apply(batch: ChangeBatch, defers: boolean): void {
    const replica = this.#replica
    const { actor, n } = batch
    if (!this.#saved.isSaved) replica.save()
    if (defers) {
      replica.parts.host.records.defer(replica.range, batch)
      replica.applied = replica.applied.advance(actor, n, lastSequenceOf(batch))
      replica.log.push(batch)
    } else this.#applyEach(batch)
    if (replica.applied.contiguousOf(actor) === lastSequenceOf(batch))
      this.#writer.addDependency(actor, lastSequenceOf(batch))
    replica.hasRecords = true
  }

  /** Adds the changes of a committed strict proposal, which `apply` journals and applies. */
  publish(batch: ChangeBatch, apply: () => void): void {
    const replica = this.#replica
    apply()
    replica.applied = replica.applied.advance(batch.actor, batch.n, lastSequenceOf(batch))
    replica.log.push(batch)
    this.#writer.addDependency(batch.actor, replica.applied.contiguousOf(batch.actor))
    replica.parts.touch(replica)
  }

  #applyEach(batch: ChangeBatch): void {
    const replica = this.#replica
    const { range, parts } = replica
    const bad = new Set<number>()
    for (const { actor, n, bytes } of changesOf(batch)) {
      try {
        parts.host.records.apply(range, actor, n, bytes)
        replica.applied = replica.applied.advance(actor, n)
      } catch (error) {
        if (!(error instanceof CorruptBytes)) throw error
        bad.add(n)
        replica.applied = replica.applied.withHole(actor, n)
        replica.save()
        parts.host.hole(range, actor, n)
      }
    }
    if (bad.size === 0) return replica.log.push(batch)
    for (const { actor, n, bytes } of changesOf(batch))
      if (!bad.has(n))
        replica.log.push(singleChangeBatch({ actor, n }, n === batch.n ? batch.after : [], bytes))
  }

  /** Marks a journaled change as missing in the version vectors, after it has failed to decode. */
  markUnreadable(actor: number, n: number): void {
    const replica = this.#replica
    replica.applied = replica.applied.withHoleAt(actor, n)
    replica.synced = replica.synced.withHoleAt(actor, n)
    this.#writer.limitDependency(actor, replica.applied.contiguousOf(actor))
    replica.save()
    replica.parts.host.hole(replica.range, actor, n)
    replica.parts.touch(replica)
  }
}

// --- Tracks this member's writes to one range: its actor, and the causal dependencies of its next change.

const NO_DEPENDENCIES: readonly Dot[] = Object.freeze([])

export class RangeWriter {
  actor: number | undefined
  /** Sequence number of the last change if it is not in the version vector yet, or else 0. */
  #lastPendingSequence = 0
  /** The latest change of each other actor that was applied since the last local change. */
  readonly #causalDependencies = new Map<number, number>()
  /** The changes that were on disk at startup, or in the first copy, until a local change has listed them. */
  #initialDependencies = VersionVector.EMPTY

  nextN(actor: number, applied: VersionVector): number {
    return (this.#lastPendingSequence || applied.of(actor)) + 1
  }

  wrote(n: number): void {
    this.#lastPendingSequence = n
  }

  /** Returns `applied` extended by the changes written since the last call. */
  addWritten(applied: VersionVector): VersionVector {
    const n = this.#lastPendingSequence
    if (n === 0) return applied
    this.#lastPendingSequence = 0
    const actor = this.actor as number
    const from = applied.of(actor) + 1
    return from <= n ? applied.advance(actor, from, n) : applied
  }

  /** Records an applied remote change as a dependency of the next local change. */
  addDependency(actor: number, n: number): void {
    this.#causalDependencies.set(actor, n)
  }

  /** Like `addDependency`, for changes that may come in any order. */
  raiseDependency({ actor, n }: Dot): void {
    if (n > (this.#causalDependencies.get(actor) ?? 0)) this.#causalDependencies.set(actor, n)
  }

  /**
   * Makes the next local change depend on the actor's changes only up to `n`, because the following one was unreadable.
   */
  limitDependency(actor: number, n: number): void {
    this.#expandInitialDependencies()
    if ((this.#causalDependencies.get(actor) ?? 0) <= n) return
    if (n > 0) this.#causalDependencies.set(actor, n)
    else this.#causalDependencies.delete(actor)
  }

  /** Adds the changes that `vector` covers beyond `before`. */
  addDependencies(vector: VersionVector, before: VersionVector): void {
    // A vector can be long, and most replicas never write to the range.
    if (before.isEmpty) this.#initialDependencies = vector
    else
      for (const { actor, n } of vector.contiguousDots())
        if (before.of(actor) < n) this.#causalDependencies.set(actor, n)
  }

  #expandInitialDependencies(): void {
    if (this.#initialDependencies.isEmpty) return
    for (const { actor, n } of this.#initialDependencies.contiguousDots())
      if (!this.#causalDependencies.has(actor)) this.#causalDependencies.set(actor, n)
    this.#initialDependencies = VersionVector.EMPTY
  }

  /** Returns the dependencies for the change being written, and clears them. */
  takeDependencies(): readonly Dot[] {
    this.#expandInitialDependencies()
    if (this.#causalDependencies.size === 0) return NO_DEPENDENCIES
    const causes = [...this.#causalDependencies].map(([actor, n]) => ({ actor, n }))
    this.#causalDependencies.clear()
    return causes
  }

  clear(): void {
    this.actor = undefined
    this.#initialDependencies = VersionVector.EMPTY
    this.#lastPendingSequence = 0
    this.#causalDependencies.clear()
  }
}

// --- Persists a range's replication state, and tracks whether any state is stored.

export class SavedState {
  readonly #replica: Replica
  #isSaved: boolean
  #cachedState: RangeState | undefined

  constructor(replica: Replica, state: RangeState | undefined) {
    this.#replica = replica
    this.#cachedState = state
    this.#isSaved = state !== undefined
  }

  get isSaved(): boolean {
    return this.#isSaved
  }

  save(): void {
    this.#isSaved = true
    const { parts, range } = this.#replica
    parts.host.records.saveState(range, this.current() as RangeState)
    parts.touch(this.#replica)
  }

  /**
   * Returns the current state, or undefined if the range has no stored state. The same object is returned until the
   * state changes.
   */
  current(): RangeState | undefined {
    if (!this.#isSaved) return undefined
    const { applied: vector, lists, list, quorum, ready } = this.#replica
    const last = this.#cachedState
    const isSame =
      last?.vector === vector &&
      last.lists === lists &&
      last.list === list &&
      last.quorum === quorum &&
      last.ready === ready
    if (!isSame) this.#cachedState = { vector, lists, list, quorum, ready }
    return this.#cachedState
  }

  delete(): void {
    const { parts, range } = this.#replica
    parts.host.records.deleteState(range)
    this.#isSaved = false
    this.#cachedState = undefined
  }
}
