/**
 * The ids that the library generates, and everything about their form:
 *
 *     0mwzfgccv 000 _ 000 5ewlky
 *     time    count mark group caller
 *
 * - They sort by the time of their creation, and are unique by time, count and caller, without asking any node.
 * - Only the part behind the mark gives the range (hash.ts). Tasks that are scheduled together share ranges in groups, so
 *   that they are sent, journaled and replicated in larger pieces; the next group falls into another range.
 * - A task that is scheduled by itself gets a range that the asked node owns, if that is known: it needs no other node, so none that
 *   restarts keeps its caller waiting, and several such tasks share one range.
 * - Of a list the first group of a turn has one id, and each further group one more, up to 32. A node runs the tasks of its
 *   own ranges while its handlers have room, so 30 long tasks in one range would all run on one node while the others are
 *   idle.
 * - A long list fills the handlers of any node, so that runs go on to others. It is cut into 16 groups: more would cost each
 *   store its work for a range more often, and in a large mesh messages to more nodes. In a flood of lists groups grow further: it
 *   spreads over all nodes by their number.
 *
 * Stores may have ids of a former form, 18 letters and digits without a mark: for these, as for users' own ids, the whole id
 * gives the range. A user's id in the generated form is treated as a generated one, which does no harm; the leading zero
 * makes it rare.
 */

/** The first character of every generated id, as long as nine digits hold the time: until 2059. */
export const GENERATED_ID_FIRST = '0'
export const GENERATED_ID_LENGTH = 22
/** The most ids of a group, but in a long list. Higher: larger pieces, and a bulk is spread over fewer nodes. Lower: more and smaller pieces. */
export const GROUP_IDS_MAX = 32
/** A list is long if so many groups of it are larger than others. It has more of them where they would exceed the greatest size. */
const LIST_GROUPS = 16
const LIST_GROUP_IDS_MAX = 128
/** The ids of the last FLOOD_MS make so many groups, if these are larger than those of a list; up to about that size. */
const FLOOD_GROUPS = 64
const FLOOD_MS = 2000
const FLOOD_GROUP_IDS_MAX = 1024

/** How long a group in an owned range is used, ms, so that occasional tasks do not all fall into one range. */
const NEAR_MS = 1000
/** How many groups are tried to find one in an owned range. */
const TRIES_MAX = 4096

const TIME_LENGTH = 9
const MARK = '_'
const MARK_AT = TIME_LENGTH + 3
const CALLER_AT = MARK_AT + 1 + 3
const FIRST_CODE = GENERATED_ID_FIRST.charCodeAt(0)
const MARK_CODE = MARK.charCodeAt(0)
const LETTERS = '0123456789abcdefghijklmnopqrstuvwxyz'
const PAIRS = Array.from({ length: 36 * 36 }, (_, i) => letterOf(Math.floor(i / 36)) + letterOf(i % 36))
/** Three letters: 46,656 ids a millisecond, and as many groups before the first comes again. */
const COUNTS = 36 ** 3

/** The time part of an id, which is below every id generated from then on. Epoch ms. */
export function idHeadOf(ms: number): string {
  return Math.floor(ms).toString(36).padStart(TIME_LENGTH, '0')
}

/** The index from which on an id gives its range. It is needed many times for each task, so it does not check the rest. */
export function rangePartOf(id: string): number {
  const isMade =
    id.length === GENERATED_ID_LENGTH &&
    id.charCodeAt(MARK_AT) === MARK_CODE &&
    id.charCodeAt(0) === FIRST_CODE
  return isMade ? MARK_AT + 1 : 0
}

/** Whether one caller generated both ids: a node or client from its start to its end. */
export function isOfOneCaller(a: string, b: string): boolean {
  return a.slice(CALLER_AT) === b.slice(CALLER_AT)
}

/** Generates the ids of one caller. */
export class IdGenerator {
  readonly #now: () => number
  readonly #caller: string
  #ms = -1
  #head = ''
  #count = 0
  #group = 0
  /** The number of ids that the group may have, and that it has. */
  #groupRoom = 1
  #groupCount = 0
  /** The room of each group of a long list; 0: these ids are of none. */
  #listRoom = 0
  /** The ids of recent long lists, which count less as they age; and when the last list began. */
  #flood = 0
  #floodAt = Number.NEGATIVE_INFINITY
  /** Mark, group and caller. */
  #tail: string
  #isNear: ((id: string) => boolean) | undefined
  #nearTail = ''
  /** By place. */
  readonly #tails = new Map<number, string>()
  #nearCount = 0
  #nearUntil = Number.NEGATIVE_INFINITY

  /** `caller`: at least 6 random bytes. */
  constructor(caller: Uint8Array, now: () => number) {
    this.#now = now
    this.#caller = Array.from(caller.subarray(0, 6), byte => letterOf(byte % 36)).join('')
    this.#tail = MARK + threeOf(0) + this.#caller
  }

  /** Which ids are in ranges that the engine owns; undefined: unknown. */
  setNear(isNear: ((id: string) => boolean) | undefined): void {
    this.#isNear = isNear
    this.#nearUntil = Number.NEGATIVE_INFINITY
  }

  /** The next ids are for a list of so many tasks. */
  beginList(length: number): void {
    const isLong = length > LIST_GROUPS * GROUP_IDS_MAX
    if (!isLong && this.#listRoom === 0) return
    this.#listRoom = isLong ? this.#roomInList(length) : 0
    this.#nextGroup(this.#listRoom || 1)
  }

  #roomInList(length: number): number {
    const now = this.#now()
    this.#flood = length + (this.#flood * Math.exp(-Math.abs(now - this.#floodAt) / FLOOD_MS) || 0)
    this.#floodAt = now
    const room = Math.max(
      Math.min(length / LIST_GROUPS, LIST_GROUP_IDS_MAX),
      Math.min(this.#flood / FLOOD_GROUPS, FLOOD_GROUP_IDS_MAX),
    )
    // Groups of one size: a small rest would cost as much as a whole one.
    return Math.ceil(length / Math.max(1, Math.round(length / room)))
  }

  next(): string {
    this.#tick()
    if (this.#groupCount === this.#groupRoom)
      this.#nextGroup(this.#listRoom || Math.min(this.#groupRoom + 1, GROUP_IDS_MAX))
    this.#groupCount++
    return idOf(this.#head, this.#count++, this.#tail)
  }

  /** An id in a range that the engine owns, if these are known. */
  nextNear(): string {
    if (this.#isNear === undefined) return this.next()
    this.#tick()
    if (this.#nearCount === GROUP_IDS_MAX || this.#ms >= this.#nearUntil) this.#nextNear(this.#isNear)
    this.#nearCount++
    return idOf(this.#head, this.#count++, this.#nearTail)
  }

  /** An id at a place that `isThere` knows: all of these are in one group. */
  nextAt(place: number, isThere: (id: string) => boolean): string {
    this.#tick()
    let tail = this.#tails.get(place)
    if (tail === undefined) {
      do tail = this.#nextTail()
      while (!isThere(`${this.#head}000${tail}`))
      this.#tails.set(place, tail)
    }
    return idOf(this.#head, this.#count++, tail)
  }

  #nextNear(isNear: (id: string) => boolean): void {
    this.#nearCount = 0
    this.#nearUntil = this.#ms + NEAR_MS
    for (let tries = 0; tries < TRIES_MAX; tries++) {
      this.#nearTail = this.#nextTail()
      if (isNear(`${this.#head}000${this.#nearTail}`)) break
    }
  }

  #tick(): void {
    const now = this.#now()
    if (now > this.#ms) this.#setTime(now)
    else if (this.#count === COUNTS) this.#setTime(this.#ms + 1)
  }

  /** Ids generated from now on belong to another turn. */
  endTurn(): void {
    this.beginList(0)
    if (this.#groupCount > 0) this.#nextGroup(1)
  }

  #nextGroup(room: number): void {
    this.#groupRoom = room
    this.#groupCount = 0
    this.#tail = this.#nextTail()
  }

  /** The tail of a new group. */
  #nextTail(): string {
    this.#group = (this.#group + 1) % COUNTS
    return MARK + threeOf(this.#group) + this.#caller
  }

  #setTime(ms: number): void {
    this.#ms = ms
    this.#head = idHeadOf(ms)
    this.#count = 0
  }
}

/** In one piece: V8 keeps a sum of texts in its parts, and the first write has to join them. */
function idOf(head: string, count: number, tail: string): string {
  if (head.length !== TIME_LENGTH) return head + threeOf(count) + tail
  const pair = PAIRS[Math.floor(count / 36)] as string
  // biome-ignore format: a table
  return String.fromCharCode(
    head.charCodeAt(0), head.charCodeAt(1), head.charCodeAt(2), head.charCodeAt(3), head.charCodeAt(4),
    head.charCodeAt(5), head.charCodeAt(6), head.charCodeAt(7), head.charCodeAt(8),
    pair.charCodeAt(0), pair.charCodeAt(1), LETTERS.charCodeAt(count % 36),
    tail.charCodeAt(0), tail.charCodeAt(1), tail.charCodeAt(2), tail.charCodeAt(3), tail.charCodeAt(4),
    tail.charCodeAt(5), tail.charCodeAt(6), tail.charCodeAt(7), tail.charCodeAt(8), tail.charCodeAt(9),
  )
}

function threeOf(n: number): string {
  return (PAIRS[Math.floor(n / 36)] as string) + letterOf(n % 36)
}

function letterOf(n: number): string {
  return LETTERS[n] as string
}
