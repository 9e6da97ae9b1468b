/**
 * Former lists of a range: the stores that kept it under earlier views, and may have an acknowledged change that the present list
 * lacks. An activating owner asks enough stores of each (protocols/replication/range/activation.ts) until the list is retired. They are on disk, are sent
 * with every tail, and are merged on arrival.
 *
 * The merge is a join: for each list the latest time at which it became former, and the latest such time at which it was retired;
 * at equal times retired wins. Clocks only order the times of one list, and a store always takes a later time than the known one.
 *
 * Each list keeps the W that it had. With the W of a roster that has grown since, too few of its stores would be asked: with R=5,
 * three stores acknowledged with two, and by the W of three of a roster of five one answer would do.
 */

export interface FormerList {
  readonly members: readonly string[]
  readonly quorum: number
  readonly formerAt: number
  /** The greatest `formerAt` at which it was retired; -Infinity: never. */
  readonly retiredAt: number
}

export class FormerLists {
  static readonly NONE = new FormerLists([])

  /** Sorted by key. */
  readonly all: readonly FormerList[]
  #byKey: ReadonlyMap<string, FormerList> | undefined

  constructor(all: readonly FormerList[]) {
    this.all = all
  }

  /** The lists that activation still has to ask. */
  get open(): readonly FormerList[] {
    return this.all.length === 0 ? this.all : this.all.filter(isOpen)
  }

  /** With a list that has just been replaced. */
  add(members: readonly string[], quorum: number, now: number): FormerLists {
    const before = this.all.find(list => keyOf(list.members) === keyOf(members))
    const formerAt = Math.max(now, (before?.formerAt ?? now - 1) + 1)
    return this.join(new FormerLists([{ members, quorum, formerAt, retiredAt: Number.NEGATIVE_INFINITY }]))
  }

  /** Retires the lists for which `isOver` is true. */
  retire(isOver: (list: FormerList) => boolean): FormerLists {
    if (!this.all.some(list => isOpen(list) && isOver(list))) return this
    return new FormerLists(
      this.all.map(list => (isOpen(list) && isOver(list) ? { ...list, retiredAt: list.formerAt } : list)),
    )
  }

  /** Without lists that were retired before an instant: no store mentions them any more. */
  forget(before: number): FormerLists {
    const kept = this.all.filter(list => isOpen(list) || list.formerAt >= before)
    return kept.length === this.all.length ? this : new FormerLists(kept)
  }

  join(other: FormerLists): FormerLists {
    if (other.all.length === 0 || other === this) return this
    this.#byKey ??= new Map(this.all.map(list => [keyOf(list.members), list]))
    // Most tails bring nothing new.
    let lists: Map<string, FormerList> | undefined
    for (const list of other.all) {
      const key = keyOf(list.members)
      const before = (lists ?? this.#byKey).get(key)
      const joined = before === undefined ? list : joinOf(before, list)
      if (joined === before) continue
      lists ??= new Map(this.#byKey)
      lists.set(key, joined)
    }
    if (lists === undefined) return this
    return new FormerLists([...lists].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, list]) => list))
  }

  /** Received lists: in any order, with repetitions. */
  static from(lists: readonly FormerList[]): FormerLists {
    const keys = lists.map(list => keyOf(list.members))
    if (keys.every((key, i) => i === 0 || (keys[i - 1] as string) < key)) return new FormerLists(lists)
    return lists.reduce((all, list) => all.join(new FormerLists([list])), FormerLists.NONE)
  }
}

/** The live stores of a list except this one; the same array while list and view are the same. */
export class LivePeers {
  readonly #self: string
  #list: readonly string[] = []
  #view: LiveView | undefined
  #found: readonly string[] = []

  constructor(self: string) {
    this.#self = self
  }

  of(list: readonly string[], view: LiveView): readonly string[] {
    if (list === this.#list && view === this.#view) return this.#found
    this.#list = list
    this.#view = view
    this.#found = list.filter(store => store !== this.#self && view.isLive(store))
    return this.#found
  }
}

/** Immutable: a new view is a new object. */
interface LiveView {
  isLive(store: string): boolean
}

export function sameMembers(a: readonly string[], b: readonly string[]): boolean {
  return a.length === b.length && a.every(store => b.includes(store))
}

function isOpen(list: FormerList): boolean {
  return list.retiredAt < list.formerAt
}

function joinOf(a: FormerList, b: FormerList): FormerList {
  const formerAt = Math.max(a.formerAt, b.formerAt)
  const retiredAt = Math.max(a.retiredAt, b.retiredAt)
  // The lesser W is safer: more stores have to be asked.
  const quorum = Math.min(a.quorum, b.quorum)
  if (formerAt === a.formerAt && retiredAt === a.retiredAt && quorum === a.quorum) return a
  return { members: a.members, quorum, formerAt, retiredAt }
}

/** Lists are immutable, and their keys often needed. */
const KEYS = new WeakMap<readonly string[], string>()

function keyOf(members: readonly string[]): string {
  let key = KEYS.get(members)
  if (key === undefined) {
    key = [...members].sort().join(' ')
    KEYS.set(members, key)
  }
  return key
}
