/**
 * How other stores' changes are applied. An owner, or a store about to become one, applies each to its record. A replica has them
 * journaled, which is all that its acknowledgement says, and the host makes the records later: for most tasks never, as they have
 * ended everywhere by then.
 */

import { CorruptBytes } from '../../../lib/bytes.ts'
import type { Dot } from '../../../model/task/versions.ts'
import { batchOf, type ChangeBatch, changesOf, lastOf } from '../change-batch.ts'
import type { RangeState } from '../replica-host.ts'
import type { VersionVector } from '../version-vector.ts'
import type { Replica } from './replica.ts'

export class RemoteChanges {
  readonly #replica: Replica
  readonly #writer: RangeWriter
  readonly #saved: SavedState
  /** This store has owned the range, and its attempts may go on: they must learn at once what others write. */
  #mayRun = false
  #isMaking = false

  constructor(replica: Replica, own: RangeWriter, saved: SavedState) {
    this.#replica = replica
    this.#writer = own
    this.#saved = saved
  }

  /** True if the range's records are not needed now. */
  get defers(): boolean {
    const { role, range, parts } = this.#replica
    if ((role !== 'replica' && role !== 'outside') || !parts.host.records.mayDefer()) return false
    if (this.#mayRun) this.#mayRun = parts.host.runs.isBusy(range)
    return !this.#mayRun
  }

  /** This store no longer owns the range. */
  ownershipReleased(): void {
    this.#mayRun = true
  }

  /** True if all applied changes are in their records. Else the records are made, and the replica goes on afterwards. */
  hasAllRecords(): boolean {
    const { range, generation, parts } = this.#replica
    if (!parts.host.records.hasDeferred(range)) return true
    if (this.#isMaking) return false
    this.#isMaking = true
    let isLate = false
    parts.host.records.load(range, [], () => {
      this.#isMaking = false
      if (!isLate || generation !== this.#replica.generation) return
      this.#replica.received()
      parts.endTurn()
    })
    isLate = true
    return !this.#isMaking
  }

  /** Applies changes that follow the applied ones; `defers` as it was when their records were read. */
  apply(batch: ChangeBatch, defers: boolean): void {
    const replica = this.#replica
    const { actor, n } = batch
    if (!this.#saved.isSaved) replica.save()
    if (defers) {
      replica.parts.host.records.defer(replica.range, batch)
      replica.applied = replica.applied.advance(actor, n, lastOf(batch))
      replica.log.push(batch)
    } else this.#applyEach(batch)
    if (replica.applied.cleanOf(actor) === lastOf(batch)) this.#writer.addCause(actor, lastOf(batch))
    replica.hasRecords = true
  }

  /** Adds the changes of a committed strict proposal, which `apply` journals and applies. */
  publish(batch: ChangeBatch, apply: () => void): void {
    const replica = this.#replica
    apply()
    replica.applied = replica.applied.advance(batch.actor, batch.n, lastOf(batch))
    replica.log.push(batch)
    this.#writer.addCause(batch.actor, replica.applied.cleanOf(batch.actor))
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
      if (!bad.has(n)) replica.log.push(batchOf({ actor, n }, n === batch.n ? batch.after : [], bytes))
  }

  /** A deferred change can't be read, as making its record has shown. */
  unreadable(actor: number, n: number): void {
    const replica = this.#replica
    replica.applied = replica.applied.withHoleAt(actor, n)
    replica.synced = replica.synced.withHoleAt(actor, n)
    this.#writer.limitCause(actor, replica.applied.cleanOf(actor))
    replica.save()
    replica.parts.host.hole(replica.range, actor, n)
    replica.parts.touch(replica)
  }
}

// --- The writer of one range on this store: its actor there, and the causes that its next change names.

const NONE: readonly Dot[] = Object.freeze([])

export class RangeWriter {
  actor: number | undefined
  /** The n of the last change, while the version vector lacks it; else 0. */
  #written = 0
  /** Changes of other actors applied since the last own change. */
  readonly #causes = new Map<number, number>()

  nextN(actor: number, applied: VersionVector): number {
    return (this.#written || applied.of(actor)) + 1
  }

  wrote(n: number): void {
    this.#written = n
  }

  /** The version vector with the changes that were written since the last call. */
  addWritten(applied: VersionVector): VersionVector {
    const n = this.#written
    if (n === 0) return applied
    this.#written = 0
    const actor = this.actor as number
    const from = applied.of(actor) + 1
    return from <= n ? applied.advance(actor, from, n) : applied
  }

  /** A change of another actor was applied. */
  addCause(actor: number, n: number): void {
    this.#causes.set(actor, n)
  }

  /** Fewer changes of that actor than noted count as applied. */
  limitCause(actor: number, n: number): void {
    if ((this.#causes.get(actor) ?? 0) <= n) return
    if (n > 0) this.#causes.set(actor, n)
    else this.#causes.delete(actor)
  }

  addCauses(dots: Iterable<Dot>, before: VersionVector): void {
    for (const { actor, n } of dots) if (before.of(actor) < n) this.#causes.set(actor, n)
  }

  /** The causes of a change that is written now; the next change names only later ones. */
  takeCauses(): readonly Dot[] {
    if (this.#causes.size === 0) return NONE
    const causes = [...this.#causes].map(([actor, n]) => ({ actor, n }))
    this.#causes.clear()
    return causes
  }

  clear(): void {
    this.actor = undefined
    this.#written = 0
    this.#causes.clear()
  }
}

// --- The range's state as the disk has it, and whether it has any.

export class SavedState {
  readonly #replica: Replica
  #isSaved: boolean
  #last: RangeState | undefined

  constructor(replica: Replica, state: RangeState | undefined) {
    this.#replica = replica
    this.#last = state
    this.#isSaved = state !== undefined
  }

  get isSaved(): boolean {
    return this.#isSaved
  }

  save(): void {
    this.#isSaved = true
    const { parts, range } = this.#replica
    parts.host.records.saveState(range, this.now() as RangeState)
    parts.touch(this.#replica)
  }

  /** The state that would be saved now, the same object while unchanged; undefined if nothing is saved of the range. */
  now(): RangeState | undefined {
    if (!this.#isSaved) return undefined
    const { applied: vector, lists, list, quorum, ready } = this.#replica
    const last = this.#last
    const isSame =
      last?.vector === vector &&
      last.lists === lists &&
      last.list === list &&
      last.quorum === quorum &&
      last.ready === ready
    if (!isSame) this.#last = { vector, lists, list, quorum, ready }
    return this.#last
  }

  delete(): void {
    const { parts, range } = this.#replica
    parts.host.records.deleteState(range)
    this.#isSaved = false
    this.#last = undefined
  }
}
