/**
 * Former replica sets of a range. Their members stored the range under earlier views, and may have acknowledged changes
 * that the current replicas lack. A new owner queries enough members of each set until it is retired
 * (protocols/replication/range/activation.ts). The sets are persisted, included in every `tail` message and merged on
 * receipt.
 *
 * For each set, the merge keeps the latest replacement time and the latest retirement. Retirement wins a tie.
 * Timestamps only order the events of one set, and a member always chooses a later timestamp than the one it knows.
 *
 * Each set keeps its original write quorum W. For example, with R=5, a mesh of three acknowledges with two members.
 * After it grows to five, the new W of three would wrongly make one response from that set sufficient.
 */

export interface FormerReplicaSet {
  readonly members: readonly string[]
  readonly quorum: number
  /** When another replica set last replaced this one, in epoch ms. */
  readonly formerAt: number
  /**
   * The value that `formerAt` had when the set was last retired, or -Infinity if it never was. A set is retired once
   * the owner has all of its members' changes.
   */
  readonly retiredAt: number
}

export class FormerReplicaSets {
  static readonly NONE = new FormerReplicaSets([])

  /** All sets, including retired ones, sorted by their member IDs. */
  readonly all: readonly FormerReplicaSet[]
  #byKey: ReadonlyMap<string, FormerReplicaSet> | undefined

  constructor(all: readonly FormerReplicaSet[]) {
    this.all = all
  }

  /** The former replica sets that may still hold missing changes, so a new owner must query them. */
  get open(): readonly FormerReplicaSet[] {
    return this.all.length === 0 ? this.all : this.all.filter(isUnretired)
  }

  /** Returns a copy that includes a replica set that has just been replaced. */
  add(members: readonly string[], quorum: number, now: number): FormerReplicaSets {
    const before = this.all.find(list => keyOf(list.members) === keyOf(members))
    const formerAt = Math.max(now, (before?.formerAt ?? now - 1) + 1)
    return this.join(
      new FormerReplicaSets([{ members, quorum, formerAt, retiredAt: Number.NEGATIVE_INFINITY }]),
    )
  }

  /** Returns a copy in which the sets that satisfy `canRetire` are retired. */
  retire(canRetire: (list: FormerReplicaSet) => boolean): FormerReplicaSets {
    if (!this.all.some(list => isUnretired(list) && canRetire(list))) return this
    return new FormerReplicaSets(
      this.all.map(list =>
        isUnretired(list) && canRetire(list) ? { ...list, retiredAt: list.formerAt } : list,
      ),
    )
  }

  /**
   * Returns a copy without the retired sets that were replaced before the given time. By then, all members know of the
   * retirement.
   */
  forget(before: number): FormerReplicaSets {
    const retained = this.all.filter(list => isUnretired(list) || list.formerAt >= before)
    return retained.length === this.all.length ? this : new FormerReplicaSets(retained)
  }

  /** Merges the sets. A retired set that was replaced before `expiry` is not added again once it was forgotten. */
  join(other: FormerReplicaSets, expiry = Number.NEGATIVE_INFINITY): FormerReplicaSets {
    if (other.all.length === 0 || other === this) return this
    this.#byKey ??= new Map(this.all.map(list => [keyOf(list.members), list]))
    // Copy lazily, because most merges change nothing.
    let lists: Map<string, FormerReplicaSet> | undefined
    for (const list of other.all) {
      const key = keyOf(list.members)
      const before = (lists ?? this.#byKey).get(key)
      if (before === undefined && !isUnretired(list) && list.formerAt < expiry) continue
      const joined = before === undefined ? list : mergeSets(before, list)
      if (joined === before) continue
      lists ??= new Map(this.#byKey)
      lists.set(key, joined)
    }
    if (lists === undefined) return this
    return new FormerReplicaSets([...lists].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, list]) => list))
  }

  /** Builds an instance from received sets, which may be unsorted or contain duplicates. */
  static from(lists: readonly FormerReplicaSet[]): FormerReplicaSets {
    const keys = lists.map(list => keyOf(list.members))
    if (keys.every((key, i) => i === 0 || (keys[i - 1] as string) < key)) return new FormerReplicaSets(lists)
    return lists.reduce((all, list) => all.join(new FormerReplicaSets([list])), FormerReplicaSets.NONE)
  }
}

/** Computes the other live members of a replica set, and caches the result until the set or the view changes. */
export class LivePeers {
  readonly #self: string
  #list: readonly string[] = []
  #view: LiveView | undefined
  #cached: readonly string[] = []

  constructor(self: string) {
    this.#self = self
  }

  of(list: readonly string[], view: LiveView): readonly string[] {
    if (list === this.#list && view === this.#view) return this.#cached
    this.#list = list
    this.#view = view
    this.#cached = list.filter(store => store !== this.#self && view.isLive(store))
    return this.#cached
  }
}

/** Views are immutable, so they can be compared by identity. */
interface LiveView {
  isLive(store: string): boolean
}

export function sameMembers(a: readonly string[], b: readonly string[]): boolean {
  return a.length === b.length && a.every(store => b.includes(store))
}

function isUnretired(list: FormerReplicaSet): boolean {
  return list.retiredAt < list.formerAt
}

function mergeSets(a: FormerReplicaSet, b: FormerReplicaSet): FormerReplicaSet {
  const formerAt = Math.max(a.formerAt, b.formerAt)
  const retiredAt = Math.max(a.retiredAt, b.retiredAt)
  // Keep the smaller write quorum. That is the safe choice, because a new owner must then query more members to overlap
  // it.
  const quorum = Math.min(a.quorum, b.quorum)
  if (formerAt === a.formerAt && retiredAt === a.retiredAt && quorum === a.quorum) return a
  return { members: a.members, quorum, formerAt, retiredAt }
}

/** Caches the key of each member array. The arrays are immutable. */
const MEMBER_KEY_CACHE = new WeakMap<readonly string[], string>()

function keyOf(members: readonly string[]): string {
  let key = MEMBER_KEY_CACHE.get(members)
  if (key === undefined) {
    key = [...members].sort().join(' ')
    MEMBER_KEY_CACHE.set(members, key)
  }
  return key
}
