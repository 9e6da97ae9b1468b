/**
 * Generates task IDs, and defines their format:
 *
 *     0mwzfgccv 000 _ 000 5ewlky
 *     time    count mark group caller
 *
 * - IDs sort by creation time. Time, count and caller make them unique without coordination.
 * - Only the suffix after the mark determines the range (hash.ts), so all IDs of a group share a range. Tasks that are
 *   scheduled together can then be sent, journaled and replicated in batches.
 * - A single task gets a range that the receiving node owns, if known. The call is not forwarded, so it cannot be
 *   delayed by another owner's restart.
 * - For a list of tasks, group sizes start at 1 in each event-loop turn and grow by 1, up to 32. A node runs the tasks
 *   of its own ranges while it has capacity, so 30 slow tasks in one range would leave the other nodes idle.
 * - A long list saturates a node, so its runs spread to other nodes anyway. It is split into 16 groups, because more
 *   groups would add per-range overhead and messages. In a burst of lists, groups grow further, since the number of
 *   lists spreads the load.
 * - A local list gets ranges that the receiving node owns (api/calls/list-placement.ts). Its groups are as large as
 *   possible, because they all have the same owner anyway.
 *
 * Stores may contain legacy IDs of 18 letters and digits without a mark. Legacy and user-supplied IDs are hashed whole.
 * A user-supplied ID that matches the generated format is treated as generated. That is harmless, and the leading zero
 * makes it rare.
 */

/** First character of every generated ID, until the time needs all nine digits in 2059. */
export const GENERATED_ID_FIRST_CHAR = '0'
export const GENERATED_ID_LENGTH = 22
/**
 * The maximum size of a group: consecutive IDs that share a suffix, and therefore a range (shard). Long task lists use
 * larger groups. A higher value gives larger write batches but spreads the tasks over fewer nodes.
 */
export const GROUP_IDS_MAX = 32
/**
 * A long list of tasks is split into this many groups, and the IDs of each group share a range (shard). More groups are
 * used if a group would exceed LIST_GROUP_IDS_MAX.
 */
const GROUPS_PER_LONG_LIST = 16
const LIST_GROUP_IDS_MAX = 128
/**
 * When many long task lists are scheduled in quick succession, more IDs share each range (shard), which makes write
 * batches larger. The IDs of the last BURST_WINDOW_MS are spread over this many groups, of up to about
 * BURST_GROUP_IDS_MAX IDs each.
 */
const GROUPS_PER_BURST = 64
const BURST_WINDOW_MS = 2000
const BURST_GROUP_IDS_MAX = 1024

/**
 * How long `nextLocal` generates IDs in one range (shard) before it picks a range again. Without this limit, infrequent
 * tasks would accumulate in one range.
 */
const LOCAL_GROUP_MS = 1000
/** How many ID suffixes are tried to find one that hashes to a range that the local engine owns. */
const LOCAL_SUFFIX_TRIES_MAX = 4096

const TIME_LENGTH = 9
const SUFFIX_SEPARATOR = '_'
const SEPARATOR_INDEX = TIME_LENGTH + 3
const CALLER_ID_INDEX = SEPARATOR_INDEX + 1 + 3
const FIRST_CHAR_CODE = GENERATED_ID_FIRST_CHAR.charCodeAt(0)
const SEPARATOR_CHAR_CODE = SUFFIX_SEPARATOR.charCodeAt(0)
const BASE36_DIGITS = '0123456789abcdefghijklmnopqrstuvwxyz'
const BASE36_DIGIT_PAIRS = Array.from(
  { length: 36 * 36 },
  (_, i) => base36Digit(Math.floor(i / 36)) + base36Digit(i % 36),
)
/** Three base-36 digits allow 46,656 IDs per millisecond, and as many groups before the group number wraps. */
const COUNTER_MODULUS = 36 ** 3

/** Returns the ID prefix for a time in epoch ms. The prefix sorts before every ID generated at or after that time. */
export function idTimePrefix(ms: number): string {
  return Math.floor(ms).toString(36).padStart(TIME_LENGTH, '0')
}

/**
 * Returns the index of the first character that determines the ID's range. This is a hot path, so it does not validate
 * the whole format.
 */
export function hashedSuffixStart(id: string): number {
  const isGenerated =
    id.length === GENERATED_ID_LENGTH &&
    id.charCodeAt(SEPARATOR_INDEX) === SEPARATOR_CHAR_CODE &&
    id.charCodeAt(0) === FIRST_CHAR_CODE
  return isGenerated ? SEPARATOR_INDEX + 1 : 0
}

/**
 * Hashes the characters that differ between recently generated IDs. Consecutive IDs get adjacent hashes, so their
 * buckets share cache lines. Returns 0 for an ID of another length.
 */
export function generatedIdHash(id: string): number {
  if (id.length !== GENERATED_ID_LENGTH) return 0
  const lastDigit = SEPARATOR_INDEX - 1
  let hash = id.charCodeAt(CALLER_ID_INDEX)
  for (let i = TIME_LENGTH - 3; i < lastDigit; i++)
    hash = Math.imul((hash << 7) ^ hash ^ id.charCodeAt(i), 0x9e3779b1)
  return (hash >>> 10) + id.charCodeAt(lastDigit)
}

/** A user's zero-padded number can have the generated format, but it reads as a time before this one. */
const PLAUSIBLE_TIME_MIN = Date.UTC(2000, 0, 1)

/** Returns when the ID was generated, in epoch ms, or undefined if it does not look like a generated ID. */
export function generatedAt(id: string): number | undefined {
  const at = hashedSuffixStart(id) === 0 ? 0 : Number.parseInt(id.slice(0, TIME_LENGTH), 36)
  return at < PLAUSIBLE_TIME_MIN ? undefined : at
}

/** Generates the ids of one caller. */
export class IdGenerator {
  readonly #now: () => number
  readonly #caller: string
  #timestampMs = -1
  #timePrefix = ''
  #count = 0
  #group = 0
  /** Capacity and current size of the current group. */
  #groupCapacity = 1
  #idsInGroup = 0
  /**
   * How many consecutive IDs share a suffix while a long list of tasks is being scheduled. The value is 0 at other
   * times.
   */
  #listGroupCapacity = 0
  #isListLocal = false
  /** Exponentially decaying count of the IDs in recent long lists, and the time of its last update. */
  #recentIdCount = 0
  #burstUpdatedAt = Number.NEGATIVE_INFINITY
  /** The current ID suffix, such as `_0005ewlky`: an underscore, the group number and the caller's random ID. */
  #suffix: string
  #isLocal: ((id: string) => boolean) | undefined
  #localSuffix = ''
  /** Cached ID suffix for each `place` passed to `nextAt`. */
  readonly #suffixByHashSlot = new Map<number, string>()
  #idsInLocalGroup = 0
  #localSuffixExpiresAt = Number.NEGATIVE_INFINITY

  /** `caller`: at least 6 random bytes. */
  constructor(caller: Uint8Array, now: () => number) {
    this.#now = now
    this.#caller = Array.from(caller.subarray(0, 6), byte => base36Digit(byte % 36)).join('')
    this.#suffix = SUFFIX_SEPARATOR + toThreeDigits(0) + this.#caller
  }

  /** Sets the predicate that identifies IDs in ranges that the engine owns. Pass undefined if ownership is unknown. */
  setLocalPredicate(isLocal: ((id: string) => boolean) | undefined): void {
    this.#isLocal = isLocal
    this.#localSuffixExpiresAt = Number.NEGATIVE_INFINITY
  }

  /**
   * Prepares to generate IDs for a list of `length` tasks, by choosing how many consecutive IDs share a range. With
   * `isLocal`, the list uses only ranges that the engine owns.
   */
  beginList(length: number, isLocal = false): void {
    this.#isListLocal = isLocal
    const isLong = this.#isListLocal || length > GROUPS_PER_LONG_LIST * GROUP_IDS_MAX
    if (!isLong && this.#listGroupCapacity === 0) return
    this.#listGroupCapacity = isLong ? this.#groupCapacityForList(length) : 0
    this.#nextGroup(this.#listGroupCapacity || 1)
  }

  #groupCapacityForList(length: number): number {
    const now = this.#now()
    this.#recentIdCount =
      length + (this.#recentIdCount * Math.exp(-Math.abs(now - this.#burstUpdatedAt) / BURST_WINDOW_MS) || 0)
    this.#burstUpdatedAt = now
    const capacity = Math.max(
      Math.min(this.#isListLocal ? length : length / GROUPS_PER_LONG_LIST, LIST_GROUP_IDS_MAX),
      Math.min(this.#recentIdCount / GROUPS_PER_BURST, BURST_GROUP_IDS_MAX),
    )
    // Use equal group sizes, because a small remainder would cost as much as a full group.
    return Math.ceil(length / Math.max(1, Math.round(length / capacity)))
  }

  next(): string {
    this.#advanceTime()
    if (this.#idsInGroup === this.#groupCapacity)
      this.#nextGroup(this.#listGroupCapacity || Math.min(this.#groupCapacity + 1, GROUP_IDS_MAX))
    this.#idsInGroup++
    return buildId(this.#timePrefix, this.#count++, this.#suffix)
  }

  /** Returns an ID in a range that the engine owns, if ownership is known. */
  nextLocal(): string {
    if (this.#isLocal === undefined) return this.next()
    this.#advanceTime()
    if (this.#idsInLocalGroup === GROUP_IDS_MAX || this.#timestampMs >= this.#localSuffixExpiresAt)
      this.#startLocalGroup()
    this.#idsInLocalGroup++
    return buildId(this.#timePrefix, this.#count++, this.#localSuffix)
  }

  /** Returns an ID that satisfies `isThere`. All IDs for the same `place` share one group, and therefore one range. */
  nextAt(place: number, isThere: (id: string) => boolean): string {
    this.#advanceTime()
    let tail = this.#suffixByHashSlot.get(place)
    if (tail === undefined) {
      do tail = this.#nextSuffix()
      while (!isThere(`${this.#timePrefix}000${tail}`))
      this.#suffixByHashSlot.set(place, tail)
    }
    return buildId(this.#timePrefix, this.#count++, tail)
  }

  #startLocalGroup(): void {
    this.#idsInLocalGroup = 0
    this.#localSuffixExpiresAt = this.#timestampMs + LOCAL_GROUP_MS
    this.#localSuffix = this.#nextLocalSuffix()
  }

  /** Returns the ID suffix of a new group in a range that the engine owns, if such a range is known. */
  #nextLocalSuffix(): string {
    const head = `${idTimePrefix(0)}000`
    for (let tries = 1; ; tries++) {
      const suffix = this.#nextSuffix()
      if (tries === LOCAL_SUFFIX_TRIES_MAX || this.#isLocal?.(head + suffix) !== false) return suffix
    }
  }

  #advanceTime(): void {
    const now = this.#now()
    if (now > this.#timestampMs) this.#setTime(now)
    else if (this.#count === COUNTER_MODULUS) this.#setTime(this.#timestampMs + 1)
  }

  /** Ends the event-loop turn, which resets the group size to 1. */
  endTurn(): void {
    this.beginList(0)
    if (this.#idsInGroup > 0) this.#nextGroup(1)
  }

  #nextGroup(capacity: number): void {
    this.#groupCapacity = capacity
    this.#idsInGroup = 0
    this.#suffix = this.#isListLocal ? this.#nextLocalSuffix() : this.#nextSuffix()
  }

  /** Returns the ID suffix of a new group. */
  #nextSuffix(): string {
    this.#group = (this.#group + 1) % COUNTER_MODULUS
    return SUFFIX_SEPARATOR + toThreeDigits(this.#group) + this.#caller
  }

  #setTime(ms: number): void {
    this.#timestampMs = ms
    this.#timePrefix = idTimePrefix(ms)
    this.#count = 0
  }
}

/**
 * Builds the ID as a flat string. Concatenation would create a V8 rope, which the first write would have to flatten.
 */
function buildId(head: string, count: number, tail: string): string {
  if (head.length !== TIME_LENGTH) return head + toThreeDigits(count) + tail
  const pair = BASE36_DIGIT_PAIRS[Math.floor(count / 36)] as string
  // biome-ignore format: a table
  return String.fromCharCode(
    head.charCodeAt(0), head.charCodeAt(1), head.charCodeAt(2), head.charCodeAt(3), head.charCodeAt(4),
    head.charCodeAt(5), head.charCodeAt(6), head.charCodeAt(7), head.charCodeAt(8),
    pair.charCodeAt(0), pair.charCodeAt(1), BASE36_DIGITS.charCodeAt(count % 36),
    tail.charCodeAt(0), tail.charCodeAt(1), tail.charCodeAt(2), tail.charCodeAt(3), tail.charCodeAt(4),
    tail.charCodeAt(5), tail.charCodeAt(6), tail.charCodeAt(7), tail.charCodeAt(8), tail.charCodeAt(9),
  )
}

function toThreeDigits(n: number): string {
  return (BASE36_DIGIT_PAIRS[Math.floor(n / 36)] as string) + base36Digit(n % 36)
}

function base36Digit(n: number): string {
  return BASE36_DIGITS[n] as string
}
