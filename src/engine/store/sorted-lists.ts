/**
 * Sorted sets of byte strings that share a fixed amount of memory. When they exceed it, their tails move to the store,
 * under w/. Lists that fit in memory cause no I/O.
 *
 * The stored entries are temporary. They are never synced, and only the process that wrote them reads them, so a crash
 * cannot corrupt a list. A sweep deletes the entries of earlier processes.
 *
 * Invariants, tested by test/engine/store/sorted-lists.test.ts:
 * - No stored entry of a list is below its `storedFrom`. An entry in memory is the first only if it is below that bound.
 * - One loop performs all I/O, so a read never overlaps a write.
 */

import { InvariantError } from '../../errors.ts'
import { fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import { PLACEHOLDER_VALUE, type StoreOp } from '../../ports/store.ts'
import { EntryTags, type SavedTags, tagOfValue } from './entry-tags.ts'
import { keysWithPrefix } from './keys.ts'
import type { SharedStore } from './retrying-store.ts'

/** A string with one character for each byte. It needs a third of the memory of a Uint8Array, and sorts the same. */
export type ByteString = string

type StoredEntry = readonly [key: ByteString, value: Uint8Array]

/** Runs at the end of each round of I/O. Only `run` may detach lists, attach lists, and read or set values. */
export interface ListCompanion {
  readonly hasWork: boolean
  run(): Promise<void>
}

/** The state of a list that uses no memory. It can be serialized as JSON. */
export interface DetachedList
  extends Pick<SortedList, 'inMemory' | 'storedCount' | 'storedFrom' | 'storedTo' | 'keyPrefix'> {
  readonly tags: SavedTags | undefined
}

/** The first entries of a range. A page is valid only during the call that receives it. */
export interface ListPage {
  readonly entries: readonly ByteString[]
  /** The range may have further entries above this bound. Undefined if the page has the whole range. */
  readonly cutAt: ByteString | undefined
  tagOf(entry: ByteString): number | undefined
  /** Deletes some of the page's entries from the list. */
  remove(entries: readonly ByteString[]): void
}

/** A request for the entries from `from` up to, but excluding, `to`. */
interface RangeRequest<T> {
  readonly list: SortedList
  readonly from: ByteString
  readonly to: ByteString
  readonly use: (result: T) => void
}

interface PageRequest extends RangeRequest<ListPage> {
  readonly max: number
}

interface SortedListsParts {
  readonly store: SharedStore
  /** Returns a short ASCII ID that no other process uses. */
  readonly processId: () => string
  /** Selects the entries that `deleteObsolete` deletes. */
  readonly isObsolete: (entry: ByteString) => boolean
  readonly companion?: () => ListCompanion
  /** Returns true if the entry may belong to a detached list, so that a sweep must not delete it. */
  readonly mayBeDetached?: (entry: ByteString) => boolean
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void
}

const BATCH_MAX = 2048
/** An insertion that moves more entries than this is slower than a write to the store. */
const MOVED_ENTRIES_MAX = 4 * BATCH_MAX
const CONCURRENT_READS_MAX = 64
/** The number of entries that a detached list carries. Its other entries move to the store. */
const DETACHED_ENTRIES_MAX = 16
const SEEK_PAGE_MAX = 256
/** The hexadecimal digits of a list's number in its keys. */
const NUMBER_DIGITS = 10

export class SortedList {
  /** Called with the change whenever `size` changes. */
  readonly resized: (by: number) => void
  /** False if `isObsolete` does not apply to the entries. */
  readonly canBeObsolete: boolean
  /** The number of bytes at the start of each entry that `isObsolete` must skip. */
  readonly prefixLength: number = 0
  // Only SortedLists modifies the following fields.
  inMemory: ByteString[] = []
  storedCount = 0
  /** The inclusive bounds of the stored entries. They are meaningless while none is stored. */
  storedFrom: ByteString = ''
  storedTo: ByteString = ''
  keyPrefix: ByteString = ''
  /** Undefined while no entry has a tag. */
  tags: EntryTags | undefined

  constructor(resized: (by: number) => void, canBeObsolete = true) {
    this.resized = resized
    this.canBeObsolete = canBeObsolete
  }

  /** A stored entry is counted until its deletion has reached the store. */
  get size(): number {
    return this.inMemory.length + this.storedCount
  }

  /** No entry is below this value. */
  get lowerBound(): ByteString {
    return this.at(0) ?? this.storedFrom
  }

  /** No entry without a tag is below this value. Undefined if all entries have tags. */
  get untaggedBound(): ByteString | undefined {
    if (this.tags === undefined) return this.lowerBound
    const { inMemory: tagged, untaggedFrom } = this.tags
    const first = this.inMemory.find(entry => !tagged.has(entry))
    return first === undefined || (untaggedFrom !== undefined && untaggedFrom < first) ? untaggedFrom : first
  }

  /** Called when `size` begins or ceases to count the entry, except by `shift` and `discard`. */
  entryCounted(_entry: ByteString, _by: 1 | -1): void {}

  /** Returns the entry at this position, or undefined if it does not exist or the store must be read first. */
  at(index: number): ByteString | undefined {
    const entry = this.inMemory[index]
    return entry !== undefined && (this.storedCount === 0 || entry < this.storedFrom) ? entry : undefined
  }

  /** Counts the entries in memory that are below `entry`. */
  rankOf(entry: ByteString): number {
    const { inMemory } = this
    let low = 0
    let high = inMemory.length
    if (high > 0 && (inMemory[high - 1] as ByteString) < entry) return high
    while (low < high) {
      const middle = (low + high) >>> 1
      if ((inMemory[middle] as ByteString) < entry) low = middle + 1
      else high = middle
    }
    return low
  }
}

export class SortedLists {
  readonly #inMemoryMax: number
  readonly #parts: SortedListsParts
  readonly #nonEmpty = new Set<SortedList>()
  /** The lists that have stored entries. */
  readonly #byKeyPrefix = new Map<ByteString, SortedList>()
  /** The keys to delete, which may not exist. */
  readonly #deletions = new Map<ByteString, SortedList>()
  readonly #toRead = new Set<SortedList>()
  /** The lists whose first stored entry without a tag must be found. */
  readonly #toSeek = new Set<SortedList>()
  readonly #rangesToRead: PageRequest[] = []
  readonly #rangesToCount: Array<RangeRequest<number>> = []
  readonly #reservedPrefixes = new Set<ByteString>()
  /** The companion's writes in this round. Undefined deletes the key. */
  readonly #values = new Map<ByteString, Uint8Array | undefined>()
  #sweep: { from: ByteString } | undefined
  #hasSwept = false
  #needsSpill = false
  #inMemoryCount = 0
  #lastNumber = 0
  #keyPrefixLength = 0
  #round: Promise<void> | undefined
  #isStopped = false

  /** `inMemoryMax` is the number of entries that all lists together keep in memory. */
  constructor(inMemoryMax: number, parts: SortedListsParts) {
    this.#inMemoryMax = inMemoryMax
    this.#parts = parts
  }

  /** An upper bound on the deleted or repeated entries that the lists' sizes still count. */
  get excessMax(): number {
    return this.#deletions.size
  }

  /** Adds the entry unless the list has it. `isNew` promises that the list does not, which saves a read. */
  add(list: SortedList, entry: ByteString, isNew = false, tag?: number): void {
    if (tag === undefined) list.tags?.inMemory.delete(entry)
    else this.#tagsOf(list).inMemory.set(entry, tag)
    const at = list.rankOf(entry)
    if (list.inMemory[at] === entry) return
    if (!isNew) this.#deleteStored(list, entry)
    if (at === list.inMemory.length) list.inMemory.push(entry)
    else list.inMemory.splice(at, 0, entry)
    if (list.inMemory.length - at > MOVED_ENTRIES_MAX) this.#needsSpill = true
    this.#inMemoryCount++
    if (list.size === 1) this.#nonEmpty.add(list)
    list.entryCounted(entry, 1)
    list.resized(1)
  }

  /** Deletes the entry if the list has it. */
  delete(list: SortedList, entry: ByteString): void {
    const at = list.rankOf(entry)
    if (list.inMemory[at] === entry) this.#removeInMemory(list, at)
    else this.#deleteStored(list, entry)
    // Without this read, `lowerBound` would stay at a deleted entry.
    this.readHead(list)
  }

  /** Removes the first `count` entries. `at` must have returned each of them. */
  shift(list: SortedList, count: number): ByteString[] {
    if (count > 0 && list.at(count - 1) === undefined)
      throw new InvariantError(`${count} entries were taken from a queue whose head is not in memory`)
    const entries = list.inMemory.splice(0, count)
    if (list.tags !== undefined) for (const entry of entries) list.tags.inMemory.delete(entry)
    this.#removed(list, entries.length, 0)
    return entries
  }

  /** Requests the next page if the list's first entry is in the store. The turn ends when the page has arrived. */
  readHead(list: SortedList): void {
    if (list.storedCount > 0 && list.at(0) === undefined) this.#toRead.add(list)
  }

  /** Counts the entries from `from` up to `entry`, including the stored ones. Concurrent changes can distort the count. */
  async countBelow(list: SortedList, entry: ByteString, from: ByteString = ''): Promise<number> {
    const count = list.rankOf(entry) - list.rankOf(from)
    if (list.storedCount === 0 || (from === '' && entry > list.storedTo)) return count + list.storedCount
    const { keyPrefix, storedFrom } = list
    // The latest spill may not have reached the store yet.
    await this.#round
    return count + (await this.#countKeys(keyPrefix + (from || storedFrom), keyPrefix + entry))
  }

  /** Calls `use` in a later round with the number of entries that the range has at that moment. */
  countRange(list: SortedList, from: ByteString, to: ByteString, use: (count: number) => void): void {
    this.#rangesToCount.push({ list, from, to, use })
    this.#parts.requestTurnEnd()
  }

  /** Calls `use` in a later round with the range's first entries. `max` stored entries must fit in one page of a cursor. */
  readRange(
    list: SortedList,
    from: ByteString,
    to: ByteString,
    max: number,
    use: (page: ListPage) => void,
  ): void {
    this.#rangesToRead.push({ list, from, to, max, use })
    this.#parts.requestTurnEnd()
  }

  /** Empties a list that will not be used again. */
  discard(list: SortedList): void {
    if (list.storedCount > 0) this.#startSweep()
    list.tags = undefined
    this.#removed(list, list.inMemory.splice(0).length, list.storedCount)
  }

  /** Returns the lists that cannot be detached yet. */
  listsWithDeletions(): ReadonlySet<SortedList> {
    return new Set(this.#deletions.values())
  }

  /** Forgets a list, but retains its stored entries. Neither this method nor `attach` calls `resized`. */
  detach(list: SortedList): DetachedList {
    const moved: StoredEntry[] = []
    if (list.inMemory.length > DETACHED_ENTRIES_MAX) this.#moveTail(list, DETACHED_ENTRIES_MAX, moved)
    for (const [key, value] of moved) this.setValue(key, value)
    const { inMemory, storedCount, storedFrom, storedTo, keyPrefix, tags } = list
    this.#inMemoryCount -= inMemory.length
    this.#byKeyPrefix.delete(keyPrefix)
    for (const lists of [this.#nonEmpty, this.#toRead, this.#toSeek]) lists.delete(list)
    return { inMemory, storedCount, storedFrom, storedTo, keyPrefix, tags: tags?.save() }
  }

  /** Continues a detached list as the new list `list`. */
  attach(list: SortedList, { tags, ...fields }: DetachedList): void {
    Object.assign(list, fields)
    list.tags = tags && EntryTags.restore(tags)
    this.#inMemoryCount += list.inMemory.length
    if (list.size > 0) this.#nonEmpty.add(list)
    if (list.storedCount > 0) this.#byKeyPrefix.set(list.keyPrefix, list)
    if (tags !== undefined) this.#toSeek.add(list)
  }

  /** Returns a key prefix for temporary values. A sweep deletes them after `releasePrefix`. */
  reservePrefix(): ByteString {
    this.deleteLeftovers()
    const prefix = this.#newKeyPrefix()
    this.#reservedPrefixes.add(prefix)
    return prefix
  }

  releasePrefix(prefix: ByteString): void {
    this.#reservedPrefixes.delete(prefix)
    this.#startSweep()
  }

  /** Writes or deletes a temporary value at the end of this round. */
  setValue(key: ByteString, value: Uint8Array | undefined): void {
    this.#values.set(key, value)
  }

  async readValues(keys: readonly ByteString[]): Promise<ReadonlyArray<Uint8Array | undefined>> {
    return keys.length === 0 ? [] : this.#parts.store.getMany(keys.map(bytesOf))
  }

  /** Resolves when the companion has done the work that it has now. */
  async nextRound(): Promise<void> {
    await this.#round
    this.flush()
    await this.#round
  }

  /** Deletes the obsolete entries of all lists. The stored ones are deleted in the background. */
  deleteObsolete(): void {
    for (const list of this.#nonEmpty) {
      if (!list.canBeObsolete) continue
      const before = list.inMemory.length
      list.inMemory = list.inMemory.filter(entry => {
        if (!this.#isObsolete(list, entry)) return true
        list.tags?.inMemory.delete(entry)
        list.entryCounted(entry, -1)
        return false
      })
      this.#removed(list, before - list.inMemory.length, 0)
    }
    if (this.#byKeyPrefix.size > 0) this.#startSweep()
  }

  /** Deletes the entries of earlier processes in the background. Further calls do nothing. */
  deleteLeftovers(): void {
    if (!this.#hasSwept) this.#startSweep()
  }

  /** Returns a promise if a caller that adds entries in bulk must wait for the store. */
  backpressure(): Promise<void> | undefined {
    this.flush()
    const isBehind = this.#isFull || this.#deletions.size > BATCH_MAX
    return isBehind ? this.#round?.then(() => this.backpressure()) : undefined
  }

  /** Starts the pending I/O. Called at the end of each turn. */
  flush(): void {
    if (this.#round !== undefined || this.#isStopped) return
    const pending = this.#deletions.size + this.#toRead.size + this.#toSeek.size
    if (
      pending + this.#rangesToRead.length + this.#rangesToCount.length === 0 &&
      this.#sweep === undefined &&
      !this.#isFull &&
      this.#parts.companion?.().hasWork !== true
    )
      return
    this.#round = this.#runRound()
      .catch((error: unknown) => {
        if (!this.#isStopped) this.#parts.failed(error)
        this.#isStopped = true
      })
      .then(() => {
        this.#round = undefined
        this.#parts.requestTurnEnd()
      })
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#round
  }

  /** Each list may hold its first entries even beyond the limit, so that a spill cannot undo a read. */
  get #isFull(): boolean {
    return this.#needsSpill || this.#inMemoryCount > Math.max(this.#inMemoryMax, 2 * this.#nonEmpty.size)
  }

  #isObsolete(list: SortedList, entry: ByteString): boolean {
    return list.canBeObsolete && this.#parts.isObsolete(entry.slice(list.prefixLength))
  }

  #startSweep(): void {
    this.#hasSwept = true
    this.#sweep = { from: toLatin1(keysWithPrefix('w').gte) }
  }

  #deleteStored(list: SortedList, entry: ByteString): void {
    if (list.storedCount > 0 && entry >= list.storedFrom && entry <= list.storedTo)
      this.#deletions.set(list.keyPrefix + entry, list)
  }

  #tagsOf(list: SortedList): EntryTags {
    if (list.tags === undefined && list.storedCount > 0) this.#toSeek.add(list)
    list.tags ??= new EntryTags(list.storedCount > 0 ? list.storedFrom : undefined)
    return list.tags
  }

  /** Call this when an entry leaves the store. Returns the entry's tag. */
  #takeStoredTag(list: SortedList, key: ByteString, value: Uint8Array): number | undefined {
    if (list.tags === undefined) return undefined
    const tag = tagOfValue(value)
    if (tag !== undefined) list.tags.unstore(tag)
    else if (key.slice(list.keyPrefix.length) === list.tags.untaggedFrom) this.#toSeek.add(list)
    return tag
  }

  #removeInMemory(list: SortedList, at: number): void {
    const [entry] = list.inMemory.splice(at, 1) as [ByteString]
    list.tags?.inMemory.delete(entry)
    list.entryCounted(entry, -1)
    this.#removed(list, 1, 0)
  }

  /** Call this when a stored entry is deleted. */
  #removeStored(list: SortedList, key: ByteString, value: Uint8Array): void {
    this.#takeStoredTag(list, key, value)
    if (list.storedCount === 0) return
    list.entryCounted(key.slice(list.keyPrefix.length), -1)
    this.#removed(list, 0, 1)
  }

  #removed(list: SortedList, fromMemory: number, fromStore: number): void {
    if (fromMemory + fromStore === 0) return
    if (list.tags?.isEmpty === true) list.tags = undefined
    this.#inMemoryCount -= fromMemory
    this.#countStored(list, -fromStore)
    if (list.size === 0) this.#nonEmpty.delete(list)
    list.resized(-fromMemory - fromStore)
  }

  #countStored(list: SortedList, by: number): void {
    list.storedCount += by
    if (list.storedCount < 0) throw new InvariantError(`a queue counts ${list.storedCount} stored entries`)
    if (by < 0 && list.storedCount === 0) this.#byKeyPrefix.delete(list.keyPrefix)
  }

  async #runRound(): Promise<void> {
    if (this.#deletions.size > 0) await this.#applyDeletions()
    if (this.#isFull) await this.#spill()
    if (this.#toRead.size > 0 && !this.#isStopped) await this.#readHeads()
    if (this.#rangesToCount.length > 0 && !this.#isStopped)
      await Promise.all(
        this.#rangesToCount.splice(0, CONCURRENT_READS_MAX).map(each => this.#countRange(each)),
      )
    if (this.#rangesToRead.length > 0 && !this.#isStopped) await this.#readRanges()
    if (this.#sweep !== undefined && !this.#isStopped) await this.#sweepPage(this.#sweep)
    if (this.#toSeek.size > 0 && !this.#isStopped)
      await Promise.all(
        [...this.#toSeek.values().take(CONCURRENT_READS_MAX)].map(list => this.#seekUntagged(list)),
      )
    const companion = this.#parts.companion?.()
    if (companion?.hasWork !== true) return
    await companion.run()
    const ops = Array.from(
      this.#values,
      ([key, value]): StoreOp =>
        value === undefined ? { type: 'del', key: bytesOf(key) } : { type: 'put', key: bytesOf(key), value },
    )
    this.#values.clear()
    while (ops.length > 0) await this.#write(ops.splice(0, BATCH_MAX))
  }

  #newKeyPrefix(): ByteString {
    const number = (++this.#lastNumber).toString(16).padStart(NUMBER_DIGITS, '0')
    const prefix = `w${this.#parts.processId()}${number}`
    this.#keyPrefixLength = prefix.length
    return prefix
  }

  async #applyDeletions(): Promise<void> {
    const batch = [...this.#deletions.entries().take(BATCH_MAX)]
    const values = await this.#parts.store.getMany(batch.map(([key]) => bytesOf(key)))
    const found = batch.flatMap(([key, list], i) =>
      values[i] === undefined ? [] : { key, list, value: values[i] },
    )
    for (const [key] of batch) this.#deletions.delete(key)
    for (const { key, list, value } of found) this.#removeStored(list, key, value)
    await this.#deleteKeys(found.map(({ key }) => key))
  }

  /** The number of entries that each list may keep in memory after a spill or a read. */
  get #share(): number {
    return Math.min(BATCH_MAX, Math.floor((this.#inMemoryMax * 3) / 4 / this.#nonEmpty.size) || 1)
  }

  async #spill(): Promise<void> {
    this.#needsSpill = false
    this.deleteLeftovers()
    const share = this.#share
    const moved: StoredEntry[] = []
    for (const list of this.#nonEmpty) {
      // Entries behind the stored ones are not needed soon.
      const keep = list.storedCount === 0 ? share : Math.min(share, list.rankOf(list.storedFrom))
      if (list.inMemory.length > keep) this.#moveTail(list, keep, moved)
    }
    for (let at = 0; at < moved.length && !this.#isStopped; at += BATCH_MAX) {
      const batch = moved.slice(at, at + BATCH_MAX)
      await this.#write(batch.map(([key, value]) => ({ type: 'put', key: bytesOf(key), value })))
    }
  }

  #moveTail(list: SortedList, keep: number, moved: StoredEntry[]): void {
    const tail = list.inMemory.slice(keep)
    list.inMemory = list.inMemory.slice(0, keep)
    if (list.storedCount === 0) {
      list.keyPrefix = this.#newKeyPrefix()
      list.storedFrom = tail[0] as ByteString
      list.storedTo = list.storedFrom
      this.#byKeyPrefix.set(list.keyPrefix, list)
    }
    for (const entry of tail) {
      const key = list.keyPrefix + entry
      // The pending deletion concerns an earlier copy, and would delete this one.
      if (this.#deletions.size > 0 && this.#deletions.has(key)) {
        list.inMemory.push(entry)
        continue
      }
      moved.push([key, list.tags?.store(entry) ?? PLACEHOLDER_VALUE])
      if (entry < list.storedFrom) list.storedFrom = entry
      if (entry > list.storedTo) list.storedTo = entry
      list.storedCount++
      this.#inMemoryCount--
    }
  }

  async #readHeads(): Promise<void> {
    const lists = [...this.#toRead.values().take(CONCURRENT_READS_MAX)]
    const pages = await Promise.all(lists.map(list => this.#readPage(list)))
    this.#parts.requestTurnEnd()
    await this.#deleteKeys(pages.flat())
  }

  /** Moves the list's first stored entries into memory, and returns their keys. */
  async #readPage(list: SortedList): Promise<ByteString[]> {
    const { keyPrefix, storedFrom, storedTo, storedCount } = list
    const max = Math.min(storedCount, this.#share)
    const [from, to] = [keyPrefix + storedFrom, `${keyPrefix}${storedTo}\0`]
    const page = max === 0 ? [] : await this.#read(from, to, max, list.tags !== undefined)
    const keys = page.map(([key]) => key)
    this.#toRead.delete(list)
    if (list.storedCount === 0) return keys
    const last = keys.at(-1)
    if (last === undefined)
      throw new InvariantError(`the store returned none of the ${storedCount} entries of a queue`)
    const entries: ByteString[] = []
    for (const [key, value] of page) {
      const tag = this.#takeStoredTag(list, key, value)
      const entry = key.slice(keyPrefix.length)
      if (this.#deletions.delete(key)) {
        list.entryCounted(entry, -1)
        continue
      }
      entries.push(entry)
      if (tag !== undefined) list.tags?.inMemory.set(entry, tag)
    }
    list.inMemory = entries.concat(list.inMemory).sort()
    list.storedFrom = `${last.slice(keyPrefix.length)}\0`
    this.#inMemoryCount += entries.length
    this.#countStored(list, -entries.length)
    this.#removed(list, 0, keys.length - entries.length)
    if (entries.length === 0) this.readHead(list)
    return keys
  }

  async #countRange({ list, from, to, use }: RangeRequest<number>): Promise<void> {
    const { keyPrefix, storedCount } = list
    const stored = storedCount === 0 ? 0 : await this.#countKeys(keyPrefix + from, keyPrefix + to)
    use(stored + list.rankOf(to) - list.rankOf(from))
  }

  async #countKeys(from: ByteString, to: ByteString): Promise<number> {
    let count = 0
    for (let at = from; at < to; ) {
      const page = await this.#read(at, to, BATCH_MAX, false)
      count += page.length
      at = page.length === 0 ? to : `${page.at(-1)?.[0]}\0`
    }
    return count
  }

  async #readRanges(): Promise<void> {
    const requests = this.#rangesToRead.splice(0, CONCURRENT_READS_MAX)
    const pages = await Promise.all(
      requests.map(({ list: { keyPrefix, storedCount }, from, to, max }) =>
        storedCount === 0 ? [] : this.#read(keyPrefix + from, keyPrefix + to, max, true),
      ),
    )
    const removed = new Set<ByteString>()
    for (const [i, request] of requests.entries())
      if (!this.#isStopped) request.use(this.#pageOf(request, pages[i] as StoredEntry[], removed))
    this.#parts.requestTurnEnd()
    await this.#deleteKeys([...removed])
  }

  /** Merges the stored entries with those in memory. `removed` collects keys, because the ranges of a round may overlap. */
  #pageOf(
    { list, from, to, max }: PageRequest,
    read: readonly StoredEntry[],
    removed: Set<ByteString>,
  ): ListPage {
    const { keyPrefix } = list
    const stored = new Map<ByteString, Uint8Array>()
    for (const [key, value] of read)
      if (!removed.has(key) && !this.#deletions.has(key)) stored.set(key.slice(keyPrefix.length), value)
    const start = list.rankOf(from)
    const inMemory = list.inMemory.slice(start, Math.min(start + max, list.rankOf(to)))
    const [cutAt] = [read[max - 1]?.[0].slice(keyPrefix.length), inMemory[max - 1]].sort()
    const all = [...stored.keys(), ...inMemory].filter(entry => cutAt === undefined || entry <= cutAt).sort()
    const remove = (entries: readonly ByteString[]): void => {
      for (const entry of entries) {
        const value = stored.get(entry)
        if (value === undefined) this.#removeInMemory(list, list.rankOf(entry))
        else {
          removed.add(keyPrefix + entry)
          this.#removeStored(list, keyPrefix + entry, value)
        }
      }
    }
    // An obsolete entry could escape the sweep by moving to another list.
    const { obsolete = [], entries = [] } = Object.groupBy(all, entry =>
      this.#isObsolete(list, entry) ? 'obsolete' : 'entries',
    )
    remove(obsolete)
    const tagOf = (entry: ByteString): number | undefined => {
      const value = stored.get(entry)
      return value === undefined ? list.tags?.inMemory.get(entry) : tagOfValue(value)
    }
    return { entries, cutAt, tagOf, remove }
  }

  /** Advances the list's `untaggedFrom` by at most one page. */
  async #seekUntagged(list: SortedList): Promise<void> {
    const { tags, keyPrefix, storedTo, storedCount } = list
    this.#toSeek.delete(list)
    if (tags?.untaggedFrom === undefined) return
    const [from, to] = [keyPrefix + tags.untaggedFrom, `${keyPrefix}${storedTo}\0`]
    const isAtEnd = storedCount === 0 || tags.untaggedFrom > storedTo
    const page = isAtEnd ? [] : await this.#read(from, to, SEEK_PAGE_MAX, true)
    const found = page.find(([, value]) => tagOfValue(value) === undefined)
    tags.untaggedFrom = (found ?? page.at(-1))?.[0].slice(keyPrefix.length)
    if (found !== undefined || tags.untaggedFrom === undefined) return
    tags.untaggedFrom += '\0'
    this.#toSeek.add(list)
  }

  async #sweepPage(sweep: { from: ByteString }): Promise<void> {
    const page = await this.#read(
      sweep.from,
      toLatin1(keysWithPrefix('w').lt),
      BATCH_MAX,
      this.#byKeyPrefix.size > 0,
    )
    if (page.length > 0) sweep.from = `${page.at(-1)?.[0]}\0`
    else if (this.#sweep === sweep) this.#sweep = undefined
    const obsolete = page.filter(([key, value]) => {
      const list = this.#byKeyPrefix.get(key.slice(0, this.#keyPrefixLength))
      if (list === undefined) return !this.#isCompanionKey(key)
      if (!this.#isObsolete(list, key.slice(this.#keyPrefixLength))) return false
      this.#removeStored(list, key, value)
      return true
    })
    await this.#deleteKeys(obsolete.map(([key]) => key))
  }

  #isCompanionKey(key: ByteString): boolean {
    const { processId, mayBeDetached } = this.#parts
    if (this.#reservedPrefixes.size === 0 || !key.startsWith(`w${processId()}`)) return false
    return (
      this.#reservedPrefixes.has(key.slice(0, this.#keyPrefixLength)) ||
      mayBeDetached?.(key.slice(this.#keyPrefixLength)) === true
    )
  }

  #read(from: ByteString, to: ByteString, max: number, values: boolean): Promise<StoredEntry[]> {
    return readStringPage(this.#parts.store, from, to, max, values)
  }

  #deleteKeys(keys: readonly ByteString[]): Promise<void> {
    return this.#write(keys.map(key => ({ type: 'del', key: bytesOf(key) })))
  }

  async #write(ops: readonly StoreOp[]): Promise<void> {
    if (ops.length > 0 && !this.#isStopped) await this.#parts.store.write(ops, { sync: false })
  }
}

/** Reads one page of the keys from `from` up to, but excluding, `to`. */
export async function readStringPage(
  store: SharedStore,
  from: ByteString,
  to: ByteString,
  max: number,
  values: boolean,
): Promise<StoredEntry[]> {
  const cursor = store.cursor({ gte: fromLatin1(from), lt: fromLatin1(to), values })
  const entries = await cursor.next(max).finally(() => cursor.close())
  return entries.map(([key, value]) => [toLatin1(key), value])
}

/** Unlike `fromLatin1`, this allocates the many keys of a batch from one pool. */
function bytesOf(text: ByteString): Uint8Array {
  return Buffer.from(text, 'latin1')
}
