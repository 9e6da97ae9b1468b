/**
 * Limits the number of FIFO sequences in memory. Applications often use one tenant for each order or user, so a backlog
 * can have as many sequences as tasks. Beyond the limit, sequences move to pages in the store (sequence-pages.ts).
 *
 * Invariants, tested by test/node/backlog/in-order-paging.slow.test.ts:
 * - A sequence is in memory or in a page, but never in both. While a range has pages, a lookup therefore precedes the
 *   creation of each sequence. Changes to the sequence wait for the lookup, and are then applied in order.
 * - A sequence leaves memory only after the records of all its tasks. Loading one of those records starts a lookup.
 * - Every page is read again. Its active tasks are in the backlog or asleep, or the page waits for the due index scan.
 */

import { sequenceKeyOf } from '../../../model/task/ids/ids.ts'
import type { ListCompanion } from '../../store/sorted-lists.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import { type FifoSequence, firstWaitingEntry, isEmpty } from './fifo-sequence.ts'
import { timeOfEntry } from './queue-entry.ts'
import { type Page, type SequenceName, SequencePages, type SequencePagesParts } from './sequence-pages.ts'

interface SequencePagerParts extends SequencePagesParts {
  readonly store: Pick<TaskStore<LiveRun>, 'inMemory' | 'release' | 'writesBlockedBy'>
  readonly sequences: ReadonlyMap<string, FifoSequence>
  readonly advance: (sequence: FifoSequence) => void
  /** Returns true if the sequence may be able to activate a task. */
  readonly mustAdvance: (sequence: FifoSequence) => boolean
  /** Returns true if many other sequences will get their reads first. */
  readonly isInLongWait: (sequence: FifoSequence) => boolean
  readonly create: (name: SequenceName) => FifoSequence
  readonly forget: (sequence: FifoSequence) => void
  readonly admits: (record: LiveRecord, now: number) => boolean
  readonly adopt: (record: LiveRecord) => void
  readonly requestTurnEnd: () => void
}

/** A pending read of a page, which may not exist. */
interface Lookup extends SequenceName {
  /** For each record that was loaded, the function that restores its position. These functions precede the changes. */
  readonly loads: Map<string, (sequence: FifoSequence) => void>
  /** True if the sequence has waited for the scan, so that only this lookup will advance it. */
  isResumed: boolean
  readonly changes: Array<(sequence: FifoSequence) => void>
  /** The tasks that have asked for admission, each with the time of its request. They follow the changes. */
  readonly admissions: Map<string, number>
  /** The due tasks among the admissions, each with the queue that counts it until the lookup ends. */
  readonly waiting: Map<string, string>
  /** The tasks whose records stay in memory until the lookup ends. */
  readonly held: Set<string>
}

const BATCH_MAX = 512
/** A sequence with more entries outside its tail stays in memory, because each change would rewrite a large page. */
const PAGE_ENTRIES_MAX = 4096

export class SequencePager implements ListCompanion {
  readonly pages: SequencePages
  readonly #max: number
  readonly #parts: SequencePagerParts
  readonly #lookups = new Map<string, Lookup>()
  /** The sequences that have changed since the last attempt to page them out. */
  readonly #candidates = new Set<FifoSequence>()
  /** For each key, the number of calls that keep the sequence in memory. */
  readonly #pins = new Map<string, number>()
  /** The callers of `whenLookedUp`. */
  readonly #waiters = new Set<() => void>()
  /** The number of lookups that `resumeScanned` has started since the last `run`. */
  #resuming = 0
  #isStopped = false

  constructor(max: number, parts: SequencePagerParts) {
    this.#max = max
    this.#parts = parts
    this.pages = new SequencePages(parts)
  }

  /** True if not all sequences fit in memory. */
  get isPaging(): boolean {
    return this.pages.count > 0 || this.#isOverLimit()
  }

  get hasWork(): boolean {
    return (
      !this.#isStopped &&
      (this.#lookups.size + this.#waiters.size > 0 || (this.#isOverLimit() && this.#candidates.size > 0))
    )
  }

  #isOverLimit(): boolean {
    return this.#parts.sequences.size > this.#max
  }

  stop(): void {
    this.#isStopped = true
    this.#release(this.#waiters)
  }

  /** Call this when the sequence may have become able to leave memory. */
  changed(sequence: FifoSequence): void {
    if (this.#parts.sequences.get(sequence.key) === sequence) this.#candidates.add(sequence)
  }

  forgotten(sequence: FifoSequence): void {
    this.#candidates.delete(sequence)
  }

  /** Returns the pending lookup of the task's sequence, if any. The record is released when that lookup ends. */
  join({ id, definition }: LiveRecord): Lookup | undefined {
    if (this.#lookups.size === 0 || definition.policy.inOrder !== true) return undefined
    const lookup = this.#lookups.get(sequenceKeyOf(definition))
    lookup?.held.add(id)
    return lookup
  }

  /** Like `join`, but starts a lookup if the sequence may be in a page. */
  lookUp(record: LiveRecord): Lookup | undefined {
    // An outbox record is not in the range of its sequence.
    if (this.pages.count > 0 && !record.outbox)
      this.#start({ range: record.range, key: sequenceKeyOf(record.definition) })
    return this.join(record)
  }

  /** No lookup ends while the store cannot write, so the records that calls have only read must be able to leave memory. */
  mayEvictDuring({ loads, admissions, changes }: Lookup, { id, timer }: LiveRecord): boolean {
    const isOnlyRead = loads.has(id) && !admissions.has(id) && changes.length === 0 && timer < 0
    return isOnlyRead && this.#parts.store.writesBlockedBy !== undefined
  }

  /** Drops the record from its lookup, and drops a lookup that nothing else needs. */
  evicted(record: LiveRecord): void {
    const lookup = this.join(record)
    if (lookup === undefined) return
    lookup.loads.delete(record.id)
    lookup.held.delete(record.id)
    if (lookup.held.size + lookup.changes.length === 0 && !lookup.isResumed) this.#lookups.delete(lookup.key)
  }

  /** Counts the tasks that will join the sequence after its lookup. */
  admissionsTo(key: string): number {
    return this.#lookups.get(key)?.waiting.size ?? 0
  }

  /** Sets whether the task counts as waiting during the lookup. */
  setWaiting({ waiting }: Lookup, { id, definition }: LiveRecord, isWaiting: boolean): void {
    const before = waiting.get(id)
    if (isWaiting) {
      waiting.set(id, definition.queue)
      this.#parts.count(definition.queue, 1)
    } else waiting.delete(id)
    if (before !== undefined) this.#parts.count(before, -1)
  }

  #uncount({ waiting }: Lookup): void {
    for (const queue of waiting.values()) this.#parts.count(queue, -1)
  }

  /** Calls `use` while none of these sequences is in a page. It is called earlier if the store cannot write. */
  async withSequences<T>(names: readonly SequenceName[], use: () => T | Promise<T>): Promise<T> {
    for (const name of names) {
      this.#pins.set(name.key, (this.#pins.get(name.key) ?? 0) + 1)
      this.#start(name)
    }
    try {
      if (names.some(({ key }) => this.#lookups.has(key))) await this.whenLookedUp()
      return await use()
    } finally {
      for (const { key } of names) this.#unpin(key)
    }
  }

  #unpin(key: string): void {
    const left = (this.#pins.get(key) as number) - 1
    if (left > 0) this.#pins.set(key, left)
    else this.#pins.delete(key)
    const sequence = this.#parts.sequences.get(key)
    if (sequence !== undefined) this.changed(sequence)
  }

  /** Resolves when the pending lookups have ended, or when the store cannot write. */
  whenLookedUp(): Promise<void> {
    if (this.#isStopped) return Promise.resolve()
    return new Promise(resolve => {
      this.#waiters.add(resolve)
      this.#parts.requestTurnEnd()
    })
  }

  /** Called at the end of each turn. Lookups queue behind writes, but calls must be answered on a full disk too. */
  releaseBlockedCallers(): void {
    if (this.#waiters.size > 0 && this.#parts.store.writesBlockedBy !== undefined)
      this.#release(this.#waiters)
  }

  #release(waiters: Iterable<() => void>): void {
    for (const resolve of waiters) {
      this.#waiters.delete(resolve)
      resolve()
    }
  }

  /** Looks up the sequences that have waited for the scan. `loading` counts the activated tasks that are being read. */
  resumeScanned(loading: number): void {
    if (!this.pages.isAwaitingScan) return
    // Stale entries start no I/O, so no further turn would follow them.
    for (let room = Math.min(BATCH_MAX, this.#max + 1) - loading - this.#resuming; room > 0; ) {
      const names = this.pages.takeScanned(room)
      if (names.length === 0) return
      for (const name of names) {
        const isNew = this.#start(name)
        const lookup = this.#lookups.get(name.key)
        if (lookup !== undefined) lookup.isResumed = true
        if (!isNew) continue
        room--
        this.#resuming++
      }
    }
  }

  released(range: number): void {
    this.pages.released(range)
    this.#resuming = 0
    for (const lookup of this.#lookups.values()) {
      if (lookup.range !== range) continue
      this.#lookups.delete(lookup.key)
      this.#uncount(lookup)
    }
  }

  /** Finishes all pending lookups, and pages out the sequences beyond the limit. */
  async run(): Promise<void> {
    const isPending = (lookup: Lookup): boolean =>
      !this.#isStopped && this.#lookups.get(lookup.key) === lookup
    const lookups = [...this.#lookups.values()]
    const waiters = [...this.#waiters]
    this.#resuming = 0
    do {
      const batch = lookups.splice(0, BATCH_MAX).filter(isPending)
      const pages = await this.pages.read(batch)
      for (const [i, lookup] of batch.entries()) if (isPending(lookup)) this.#finish(lookup, pages[i])
    } while (lookups.length > 0)
    this.#release(waiters)
    if (!this.#isStopped && this.#isOverLimit()) this.#pageOut()
  }

  #start({ range, key }: SequenceName): boolean {
    if (!this.pages.hasRange(range) || this.#parts.sequences.has(key) || this.#lookups.has(key)) return false
    this.#lookups.set(key, {
      range,
      key,
      loads: new Map(),
      isResumed: false,
      changes: [],
      admissions: new Map(),
      waiting: new Map(),
      held: new Set(),
    })
    this.#parts.requestTurnEnd()
    return true
  }

  #finish(lookup: Lookup, page: Page | undefined): void {
    const { store, create, forget, advance, admits, adopt } = this.#parts
    this.#lookups.delete(lookup.key)
    const sequence = create(lookup)
    if (page !== undefined) this.pages.restore(sequence, page)
    if (page?.mustAdvance === true) advance(sequence)
    for (const change of [...lookup.loads.values(), ...lookup.changes]) change(sequence)
    for (const [id, now] of lookup.admissions) {
      const record = store.inMemory(id)
      // `adopt` can be delayed, but the task must have its position before the sequence advances.
      if (record?.definition.policy.inOrder === true && admits(record, now)) adopt(record)
    }
    this.#uncount(lookup)
    for (const id of lookup.held) this.#tryEvict(id)
    if (this.#isSpent(sequence)) forget(sequence)
  }

  /** An empty sequence stays until it has advanced, because it may then request its next task from the lane index. */
  #isSpent(sequence: FifoSequence): boolean {
    return isEmpty(sequence) && !this.#parts.mustAdvance(sequence)
  }

  #pageOut(): void {
    const { lists, mustAdvance, isInLongWait, isComplete, forget } = this.#parts
    const busyLists = lists.listsWithDeletions()
    for (const sequence of this.#candidates) {
      if (!this.#isOverLimit()) return
      const { key, range, active, waiting, tails, loading } = sequence
      if (tails.some(({ list }) => busyLists.has(list))) continue
      const advanceAt = mustAdvance(sequence) ? firstTimeOf(sequence) : undefined
      // A sequence that can advance does so first. Otherwise it could move in and out forever.
      const canAdvance = advanceAt !== undefined && isComplete(range, advanceAt) && !isInLongWait(sequence)
      const isIdle = loading === 0 && !this.#pins.has(key) && !canAdvance
      const tryEvict = (id: string): boolean => this.#tryEvict(id)
      if (this.#isSpent(sequence)) forget(sequence)
      else if (
        isIdle &&
        !isEmpty(sequence) &&
        waiting.size <= PAGE_ENTRIES_MAX &&
        active.every(tryEvict) &&
        [...waiting.keys()].every(tryEvict)
      ) {
        this.pages.write(sequence, advanceAt)
        forget(sequence)
      }
      this.#candidates.delete(sequence)
    }
  }

  /** Returns true if the record is no longer in memory. */
  #tryEvict(id: string): boolean {
    const { store } = this.#parts
    const record = store.inMemory(id)
    if (record !== undefined) store.release(record)
    return store.inMemory(id) === undefined
  }
}

/** Returns a lower bound of the sort times of the waiting tasks, or undefined if no task waits. */
function firstTimeOf(sequence: FifoSequence): number | undefined {
  const times = sequence.tails.flatMap(({ list }) => (list.size > 0 ? timeOfEntry(list.lowerBound) : []))
  const first = firstWaitingEntry(sequence)
  if (first !== undefined) times.push(first.at)
  return times.length === 0 ? undefined : Math.min(...times)
}
