/**
 * The version vector of a range says which changes are applied: for each actor the n up to which all are, and holes (changes below it
 * that could not be read). A change that is covered while its record is missing has ended, and was dropped (docs/internals/replication.md, rule 9).
 *
 * A version vector is immutable, so what is applied here, what is synced, and what each peer has confirmed may be one object in the many
 * idle ranges.
 *
 * `life` is the greatest life of a dropped record: an id that is created again starts above it, though the id itself is
 * forgotten. Comparisons ignore it.
 */

import { invariant } from '../../errors.ts'
import { hash32 } from '../../lib/hash.ts'
import type { Dot } from '../../model/task/versions.ts'

const NO_HOLES: readonly Dot[] = []

export class VersionVector {
  static readonly EMPTY = new VersionVector([], [], [], Number.NEGATIVE_INFINITY)

  /** Ascending; numbers of this process's actor table. */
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

  /** The dots may come in any order. */
  static from(
    dots: Iterable<Dot>,
    holes: readonly Dot[] = [],
    life = Number.NEGATIVE_INFINITY,
  ): VersionVector {
    const sorted = [...dots].sort((a, b) => a.actor - b.actor)
    const actors = sorted.map(dot => dot.actor)
    const ns = sorted.map(dot => dot.n)
    return new VersionVector(actors, ns, holes, life)
  }

  get isEmpty(): boolean {
    return this.actors.length === 0
  }

  /** The number of changes, holes included. */
  get total(): number {
    let total = 0
    for (const n of this.ns) total += n
    return total
  }

  /** The n up to which all of the actor's changes are applied, except for holes. */
  of(actor: number): number {
    const i = this.actors.indexOf(actor)
    return i < 0 ? 0 : (this.ns[i] as number)
  }

  /** The n up to which the actor's changes have no hole. */
  cleanOf(actor: number): number {
    let n = this.of(actor)
    for (const hole of this.holes) if (hole.actor === actor && hole.n <= n) n = hole.n - 1
    return n
  }

  covers(actor: number, n: number): boolean {
    return this.of(actor) >= n && !this.holes.some(hole => hole.actor === actor && hole.n === n)
  }

  /** True if all changes up to these dots are applied, without a hole. */
  coversAll(dots: readonly Dot[]): boolean {
    return dots.every(({ actor, n }) => this.cleanOf(actor) >= n)
  }

  /** True if this version vector covers everything that the other covers. */
  contains(other: VersionVector): boolean {
    if (this === other) return true
    for (let i = 0; i < other.actors.length; i++) {
      if (this.of(other.actors[i] as number) < (other.ns[i] as number)) return false
    }
    return this.holes.length === 0 || this.holes.every(({ actor, n }) => !other.covers(actor, n))
  }

  equals(other: VersionVector): boolean {
    return this === other || (this.contains(other) && other.contains(this))
  }

  /** With changes n to `last` of the actor, which follow the ones it has. */
  advance(actor: number, n: number, last = n): VersionVector {
    const i = this.actors.indexOf(actor)
    if (i < 0) {
      invariant(n === 1, `the first change of an actor has n 1, not ${n}`)
      return VersionVector.from([...this.dots(), { actor, n: last }], this.holes, this.life)
    }
    if (n !== (this.ns[i] as number) + 1) invariant(false, `change ${n} of an actor follows ${this.ns[i]}`)
    const ns = this.ns.slice()
    ns[i] = last
    return new VersionVector(this.actors, ns, this.holes, this.life)
  }

  /** With the actor's next change as a hole: it could not be read. */
  withHole(actor: number, n: number): VersionVector {
    const { actors, ns, holes, life } = this.advance(actor, n)
    return new VersionVector(actors, ns, [...holes, { actor, n }], life)
  }

  /** With a covered change turned into a hole: it could not be read after all. */
  withHoleAt(actor: number, n: number): VersionVector {
    if (!this.covers(actor, n)) return this
    return new VersionVector(this.actors, this.ns, [...this.holes, { actor, n }], this.life)
  }

  /** With a change whose predecessors may be missing: these become holes. The change may itself be a hole. */
  withAlone(actor: number, n: number): VersionVector {
    if (this.of(actor) >= n) {
      const holes = this.holes.filter(hole => hole.actor !== actor || hole.n !== n)
      return new VersionVector(this.actors, this.ns, holes, this.life)
    }
    let vector: VersionVector = this
    while (vector.of(actor) < n - 1) vector = vector.withHole(actor, vector.of(actor) + 1)
    return vector.advance(actor, n)
  }

  withLife(life: number): VersionVector {
    return life <= this.life ? this : new VersionVector(this.actors, this.ns, this.holes, life)
  }

  /** Only what the other version vector covers as well; holes of both stay. */
  within(other: VersionVector): VersionVector {
    if (other.contains(this)) return this
    const dots = [...this.dots()].map(({ actor, n }) => ({ actor, n: Math.min(n, other.of(actor)) }))
    const common = VersionVector.from(
      dots.filter(({ n }) => n > 0),
      this.holes.filter(({ actor, n }) => n <= other.of(actor)),
      this.life,
    )
    return other.holes.reduce<VersionVector>((vector, { actor, n }) => vector.withHoleAt(actor, n), common)
  }

  /** Everything that either version vector covers. */
  join(other: VersionVector): VersionVector {
    const life = Math.max(this.life, other.life)
    if (this.contains(other)) return this.withLife(life)
    if (other.contains(this)) return other.withLife(life)
    const ns = new Map<number, number>()
    for (const { actor, n } of [...this.dots(), ...other.dots()])
      ns.set(actor, Math.max(n, ns.get(actor) ?? 0))
    const open = (mine: VersionVector, others: VersionVector): Dot[] =>
      mine.holes.filter(hole => others.of(hole.actor) < hole.n || !others.covers(hole.actor, hole.n))
    const holes = open(this, other)
    for (const hole of open(other, this)) {
      if (!holes.some(each => each.actor === hole.actor && each.n === hole.n)) holes.push(hole)
    }
    return VersionVector.from(
      [...ns].map(([actor, n]) => ({ actor, n })),
      holes,
      life,
    )
  }

  /** Everything that all of the version vectors cover, up to the first hole. */
  static meet(vectors: readonly VersionVector[]): VersionVector {
    const [first, ...rest] = vectors
    if (first === undefined) return VersionVector.EMPTY
    if (rest.every(each => each === first) && first.holes.length === 0) return first
    const actors: number[] = []
    const ns: number[] = []
    for (const actor of first.actors) {
      let n = first.cleanOf(actor)
      for (const each of rest) n = Math.min(n, each.cleanOf(actor))
      if (n === 0) continue
      actors.push(actor)
      ns.push(n)
    }
    return new VersionVector(actors, ns, NO_HOLES, Number.NEGATIVE_INFINITY)
  }

  /** In ascending order of actors. */
  *dots(): Generator<Dot> {
    for (let i = 0; i < this.actors.length; i++)
      yield { actor: this.actors[i] as number, n: this.ns[i] as number }
  }

  /**
   * The dots up to the first hole of each actor. A change after a hole is never named as a cause: a store with the same hole
   * could not tell that it has the change. A store that lacks it gets a copy, not changes.
   */
  *cleanDots(): Generator<Dot> {
    for (const actor of this.actors) {
      const n = this.cleanOf(actor)
      if (n > 0) yield { actor, n }
    }
  }

  /** Equal for equal version vectors on every store: a sum, so the order of actors does not matter. */
  hash(nameOf: (actor: number) => string): string {
    if (this.#hash !== undefined) return this.#hash
    let [a, b] = [0, 0]
    const add = (text: string): void => {
      a = (a + hash32(text, 1)) >>> 0
      b = (b + hash32(text, 2)) >>> 0
    }
    for (const { actor, n } of this.dots()) add(`${nameOf(actor)} ${n}`)
    for (const { actor, n } of this.holes) add(`${nameOf(actor)} -${n}`)
    this.#hash = a.toString(16).padStart(8, '0') + b.toString(16).padStart(8, '0')
    return this.#hash
  }
}
