/**
 * A version vector records which of a range's changes are applied. It holds each actor's highest sequence number `n`,
 * and the holes, which are missing or unreadable changes up to that number. If a change is covered but its record is
 * missing, the task has finished and was dropped (docs/internals/replication.md, rule 9).
 *
 * Vectors are immutable, so an idle range can share one object for its applied, synced and confirmed state.
 *
 * A vector has an entry for every process that has ever written to its range, which can be thousands. Operations
 * therefore scan the sorted entries once, and results share the `actors` array where possible.
 *
 * `life` is the highest generation of any dropped record. A recreated task ID starts above it, even though the ID
 * itself was forgotten. Comparisons ignore `life`.
 */

import { InvariantError } from '../../errors.ts'
import { hash32 } from '../../lib/hash.ts'
import type { Dot } from '../../model/task/versions.ts'

const NO_HOLES: readonly Dot[] = []

export class VersionVector {
  static readonly EMPTY = new VersionVector([], [], [], Number.NEGATIVE_INFINITY)

  /** Actor numbers from this process's actor table, in ascending order. `ns` has the matching sequence numbers. */
  readonly actors: readonly number[]
  readonly ns: readonly number[]
  readonly holes: readonly Dot[]
  readonly life: number
  #hash: string | undefined

  constructor(actors: readonly number[], ns: readonly number[], holes: readonly Dot[], life: number) {
    this.actors = actors
    this.ns = ns
    this.holes = holes
    this.life = life
  }

  /** Builds a vector from each actor's highest change (its dot), given in any order. */
  static from(
    dots: Iterable<Dot>,
    holes: readonly Dot[] = [],
    life = Number.NEGATIVE_INFINITY,
  ): VersionVector {
    return VersionVector.EMPTY.withEntries([...dots], holes, life)
  }

  get isEmpty(): boolean {
    return this.actors.length === 0
  }

  /** The total number of changes up to each actor's highest sequence number, including missing ones. */
  get total(): number {
    let total = 0
    for (const n of this.ns) total += n
    return total
  }

  /** Returns the actor's highest sequence number, ignoring holes. */
  of(actor: number): number {
    const i = this.#indexOf(actor)
    return i < 0 ? 0 : (this.ns[i] as number)
  }

  #indexOf(actor: number): number {
    const { actors } = this
    for (let low = 0, high = actors.length - 1; low <= high; ) {
      const middle = (low + high) >> 1
      const found = actors[middle] as number
      if (found === actor) return middle
      if (found < actor) low = middle + 1
      else high = middle - 1
    }
    return -1
  }

  /** Returns the entries that differ from those of `before`, sorted by actor. An entry that is absent here has n = 0. */
  changedSince(before: VersionVector): Dot[] {
    const { actors, ns } = this
    const changed: Dot[] = []
    if (ns === before.ns) return changed
    const count = before.actors.length
    let j = 0
    for (let i = 0; i < actors.length; i++) {
      const actor = actors[i] as number
      while (j < count && (before.actors[j] as number) < actor)
        changed.push({ actor: before.actors[j++] as number, n: 0 })
      const had = j < count && before.actors[j] === actor ? before.ns[j++] : 0
      if (had !== ns[i]) changed.push({ actor, n: ns[i] as number })
    }
    while (j < count) changed.push({ actor: before.actors[j++] as number, n: 0 })
    return changed
  }

  /** Returns the entries that are higher than those of `other`, ignoring holes. */
  aheadOf(other: VersionVector): Dot[] {
    return this.changedSince(other).filter(({ actor, n }) => n > other.of(actor))
  }

  /** Returns a vector with these entries replaced. Each actor may appear once, and n = 0 removes its entry. */
  withEntries(entries: readonly Dot[], holes = this.holes, life = this.life): VersionVector {
    if (entries.every(({ actor, n }) => n > 0 && this.#indexOf(actor) >= 0)) {
      if (entries.length === 0) return new VersionVector(this.actors, this.ns, holes, life)
      const ns = this.ns.slice()
      for (const { actor, n } of entries) ns[this.#indexOf(actor)] = n
      return new VersionVector(this.actors, ns, holes, life)
    }
    const actors: number[] = []
    const ns: number[] = []
    let i = 0
    for (const { actor, n } of entries.toSorted((a, b) => a.actor - b.actor)) {
      for (; i < this.actors.length && (this.actors[i] as number) <= actor; i++) {
        if (this.actors[i] === actor) continue
        actors.push(this.actors[i] as number)
        ns.push(this.ns[i] as number)
      }
      if (n === 0) continue
      actors.push(actor)
      ns.push(n)
    }
    return new VersionVector(actors.concat(this.actors.slice(i)), ns.concat(this.ns.slice(i)), holes, life)
  }

  /** Returns the sequence number up to which all of the actor's changes are applied, without gaps. */
  contiguousOf(actor: number): number {
    let n = this.of(actor)
    for (const hole of this.holes) if (hole.actor === actor && hole.n <= n) n = hole.n - 1
    return n
  }

  covers(actor: number, n: number): boolean {
    return this.of(actor) >= n && !this.holes.some(hole => hole.actor === actor && hole.n === n)
  }

  /** True if all changes up to these dots are applied, without a hole. */
  coversAll(dots: readonly Dot[]): boolean {
    return dots.every(({ actor, n }) => this.contiguousOf(actor) >= n)
  }

  /** True if this version vector covers everything that the other covers. */
  contains(other: VersionVector): boolean {
    if (this === other) return true
    const { actors, ns } = this
    for (let i = actors.length - 1, j = ns === other.ns ? -1 : other.actors.length - 1; j >= 0; j--) {
      const actor = other.actors[j] as number
      while (i >= 0 && (actors[i] as number) > actor) i--
      if (i < 0 || actors[i] !== actor || (ns[i] as number) < (other.ns[j] as number)) return false
    }
    return this.holes.length === 0 || this.holes.every(({ actor, n }) => !other.covers(actor, n))
  }

  equals(other: VersionVector): boolean {
    return this === other || (this.contains(other) && other.contains(this))
  }

  /**
   * Returns a vector that also covers the actor's changes `n` to `last`. `n` must be the actor's next sequence number.
   */
  advance(actor: number, n: number, last = n): VersionVector {
    const i = this.#indexOf(actor)
    if (i < 0) {
      if (n !== 1)
        throw new InvariantError(`the first change of actor ${actor} must have number 1, but has number ${n}`)
      return this.withEntries([{ actor, n: last }])
    }
    if (n !== (this.ns[i] as number) + 1)
      throw new InvariantError(
        `changes must be applied in sequence, but change ${n} of actor ${actor} follows change ${this.ns[i]}`,
      )
    const ns = this.ns.slice()
    ns[i] = last
    return new VersionVector(this.actors, ns, this.holes, this.life)
  }

  /** Returns a vector that advances past the actor's next change, but records it as missing (a hole). */
  withHole(actor: number, n: number): VersionVector {
    const { actors, ns, holes, life } = this.advance(actor, n)
    return new VersionVector(actors, ns, [...holes, { actor, n }], life)
  }

  /** Returns a vector in which a covered change has become a hole, because it proved unreadable. */
  withHoleAt(actor: number, n: number): VersionVector {
    if (!this.covers(actor, n)) return this
    return new VersionVector(this.actors, this.ns, [...this.holes, { actor, n }], this.life)
  }

  /**
   * Returns a vector that also covers this one change, filling its hole if it was one. Missing predecessors become
   * holes.
   */
  withSingleChange(actor: number, n: number): VersionVector {
    if (this.of(actor) >= n) {
      const holes = this.holes.filter(hole => hole.actor !== actor || hole.n !== n)
      return new VersionVector(this.actors, this.ns, holes, this.life)
    }
    let vector: VersionVector = this
    while (vector.of(actor) < n - 1) vector = vector.withHole(actor, vector.of(actor) + 1)
    return vector.advance(actor, n)
  }

  withGeneration(life: number): VersionVector {
    return life <= this.life ? this : new VersionVector(this.actors, this.ns, this.holes, life)
  }

  /** Returns the intersection of the two vectors, preserving the holes of both. */
  intersect(other: VersionVector): VersionVector {
    if (other.contains(this)) return this
    const dots = [...this.dots()].map(({ actor, n }) => ({ actor, n: Math.min(n, other.of(actor)) }))
    const common = VersionVector.from(
      dots.filter(({ n }) => n > 0),
      this.holes.filter(({ actor, n }) => n <= other.of(actor)),
      this.life,
    )
    return other.holes.reduce<VersionVector>((vector, { actor, n }) => vector.withHoleAt(actor, n), common)
  }

  /** Returns the union of the two vectors. */
  join(other: VersionVector): VersionVector {
    const life = Math.max(this.life, other.life)
    if (this.contains(other)) return this.withGeneration(life)
    if (other.contains(this)) return other.withGeneration(life)
    const open = (mine: VersionVector, others: VersionVector): Dot[] =>
      mine.holes.filter(hole => others.of(hole.actor) < hole.n || !others.covers(hole.actor, hole.n))
    const holes = open(this, other)
    for (const hole of open(other, this)) {
      if (!holes.some(each => each.actor === hole.actor && each.n === hole.n)) holes.push(hole)
    }
    return this.withEntries(other.aheadOf(this), holes, life)
  }

  /** Returns the intersection of all vectors, stopping at each actor's first hole. */
  static meet(vectors: readonly VersionVector[]): VersionVector {
    const first = vectors[0]
    if (first === undefined) return VersionVector.EMPTY
    if (first.holes.length === 0 && vectors.every(each => each === first)) return first
    const { actors } = first
    let lowered: number[] | undefined
    for (const each of vectors) {
      const hasHoles = each.holes.length > 0
      if (each.ns === first.ns && !hasHoles) continue
      const count = each.actors.length
      for (let i = 0, j = 0; i < actors.length; i++) {
        const actor = actors[i] as number
        while (j < count && (each.actors[j] as number) < actor) j++
        const highest = j < count && each.actors[j] === actor ? (each.ns[j] as number) : 0
        const n = hasHoles ? each.contiguousOf(actor) : highest
        if (n >= ((lowered ?? first.ns)[i] as number)) continue
        lowered ??= first.ns.slice()
        lowered[i] = n
      }
    }
    const ns = lowered ?? first.ns
    if (lowered?.includes(0) !== true)
      return new VersionVector(actors, ns, NO_HOLES, Number.NEGATIVE_INFINITY)
    return VersionVector.from(actors.map((actor, i) => ({ actor, n: ns[i] as number })))
  }

  /** Iterates over each actor's highest dot, in ascending actor order. */
  *dots(): Generator<Dot> {
    for (let i = 0; i < this.actors.length; i++)
      yield { actor: this.actors[i] as number, n: this.ns[i] as number }
  }

  /**
   * Yields each actor's last change before its first missing one, for use as causal dependencies. A change after a gap
   * is left out, because a replica with the same gap could never satisfy that dependency. A replica that lacks such a
   * change receives a range copy instead.
   */
  *contiguousDots(): Generator<Dot> {
    for (const actor of this.actors) {
      const n = this.contiguousOf(actor)
      if (n > 0) yield { actor, n }
    }
  }

  /**
   * Returns a hash that is the same on every member. It sums per-actor hashes, so the local actor order does not
   * matter. If `similar` has been hashed before, only the entries that differ from it need work.
   */
  hash(nameOf: (actor: number) => string, similar = VersionVector.EMPTY): string {
    if (this.#hash !== undefined) return this.#hash
    const known = similar.#hash
    const base = known === undefined ? VersionVector.EMPTY : similar
    let a = Number.parseInt(known?.slice(0, 8) ?? '0', 16)
    let b = Number.parseInt(known?.slice(8) ?? '0', 16)
    const add = (sign: number, actor: number, n: number): void => {
      if (n === 0) return
      const text = `${nameOf(actor)} ${n}`
      a = (a + sign * hash32(text, 1)) >>> 0
      b = (b + sign * hash32(text, 2)) >>> 0
    }
    for (const { actor, n } of this.changedSince(base)) {
      add(-1, actor, base.of(actor))
      add(1, actor, n)
    }
    for (const { actor, n } of base.holes) add(-1, actor, -n)
    for (const { actor, n } of this.holes) add(1, actor, -n)
    this.#hash = a.toString(16).padStart(8, '0') + b.toString(16).padStart(8, '0')
    return this.#hash
  }
}
