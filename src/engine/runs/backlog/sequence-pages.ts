/**
 * Holds the FIFO sequences that have left memory (sequence-pager.ts). Each is one temporary value under w/, called a
 * page. Memory holds only a summary for each range.
 *
 * `read` and `write` must run in the I/O loop of the sorted lists, so that a read never overlaps a write.
 */

import { parseChecksummedJson, toChecksummedJson } from '../../../lib/checksum.ts'
import { Heap } from '../../../lib/collections/heap.ts'
import { type ByteString, type DetachedList, SortedList, type SortedLists } from '../../store/sorted-lists.ts'
import {
  compare,
  type FifoSequence,
  queuedTimesOf,
  type SequenceEntry,
  type SequenceTail,
} from './fifo-sequence.ts'
import { idOfEntry, queueEntry, timeOfEntry } from './queue-entry.ts'
import { QueuedList } from './queued-list.ts'

export interface SequencePagesParts {
  readonly lists: SortedLists
  /** Changes the number of a queue's waiting tasks. The tasks in pages stay counted. */
  readonly count: (queue: string, by: number) => void
  /** Returns true if a sequence of the range can learn its tasks up to this time without waiting for a scan. */
  readonly isComplete: (range: number, at: number) => boolean
}

export type SequenceName = Pick<FifoSequence, 'key' | 'range'>

export interface Page extends Pick<FifoSequence, 'level'> {
  readonly active: readonly string[]
  readonly waiting: readonly SequenceEntry[]
  readonly reached: readonly string[]
  readonly tails: ReadonlyArray<Omit<SequenceTail, 'list'> & { readonly list: DetachedList }>
  readonly queuedTimes: ReadonlyArray<readonly [queue: string, since: number]>
  /** True if the sequence may be able to activate a task. */
  readonly mustAdvance: boolean
}

interface QueueSummary {
  waiting: number
  /** For each page, the time since which its oldest task has been queued. */
  readonly ages: SortedList
}

interface RangePages {
  readonly keyPrefix: ByteString
  count: number
  readonly queues: Map<string, QueueSummary>
}

export class SequencePages {
  readonly #parts: SequencePagesParts
  readonly #ranges = new Map<number, RangePages>()
  /** For each range, the pages that wait for the scan of the due index. A stale entry only costs a read. */
  readonly #awaitingScan = new Map<number, SortedList>()
  count = 0

  constructor(parts: SequencePagesParts) {
    this.#parts = parts
  }

  get isAwaitingScan(): boolean {
    return this.#awaitingScan.size > 0
  }

  hasRange(range: number): boolean {
    return this.count > 0 && (this.#ranges.get(range)?.count ?? 0) > 0
  }

  hasTasksOf(queue: string): boolean {
    return [...this.#ranges.values()].some(({ queues }) => (queues.get(queue)?.waiting ?? 0) > 0)
  }

  *queuedTimes(): Generator<readonly [queue: string, since: number]> {
    for (const { queues } of this.#ranges.values())
      for (const [queue, { ages }] of queues) if (ages.size > 0) yield [queue, timeOfEntry(ages.lowerBound)]
  }

  /** Moves the sequence to a page. With `advanceAt`, `takeScanned` returns it once the scan has passed that time. */
  write(sequence: FifoSequence, advanceAt: number | undefined): void {
    const { lists } = this.#parts
    const { range, level, active, waiting, reached, tails } = sequence
    const pages = this.#ranges.get(range) ?? { keyPrefix: lists.reservePrefix(), count: 0, queues: new Map() }
    this.#ranges.set(range, pages)
    const oldest = new Map<string, number>()
    for (const [queue, at] of queuedTimesOf(sequence))
      oldest.set(queue, Math.min(at, oldest.get(queue) ?? at))
    for (const [queue, at] of oldest) lists.add(summaryOf(pages, queue).ages, entryOf(sequence, at))
    if (advanceAt !== undefined) {
      const list = this.#awaitingScan.get(range) ?? listOfPages()
      this.#awaitingScan.set(range, list)
      lists.add(list, entryOf(sequence, advanceAt))
    }
    this.#count(pages, sequence, 1)
    const page: Page = {
      level,
      active,
      waiting: [...waiting.values()],
      reached: [...reached],
      tails: tails.map(tail => ({ ...tail, list: lists.detach(tail.list) })),
      queuedTimes: [...oldest],
      mustAdvance: advanceAt !== undefined,
    }
    lists.setValue(this.#keyOf(sequence), toChecksummedJson(page))
  }

  async read(names: readonly SequenceName[]): Promise<Array<Page | undefined>> {
    const values = await this.#parts.lists.readValues(names.map(name => this.#keyOf(name)))
    return values.map(
      value => value && parseChecksummedJson(value, 'the queue of an inOrder tenant', json => json as Page),
    )
  }

  /** Fills an empty sequence from its page, and deletes the page. */
  restore(sequence: FifoSequence, { level, active, waiting, reached, tails, queuedTimes }: Page): void {
    const { lists, count } = this.#parts
    const pages = this.#ranges.get(sequence.range) as RangePages
    sequence.level = level
    sequence.active.push(...active)
    for (const entry of waiting) sequence.waiting.set(entry.id, entry)
    sequence.order = new Heap([...waiting], compare)
    for (const id of reached) sequence.reached.add(id)
    for (const { queue, width, latestDueAt, list: detached } of tails) {
      const list = new QueuedList(by => count(queue, by))
      lists.attach(list, detached)
      sequence.tails.push({ queue, width, latestDueAt, list })
    }
    for (const [queue, at] of queuedTimes) lists.delete(summaryOf(pages, queue).ages, entryOf(sequence, at))
    this.#count(pages, sequence, -1)
    lists.setValue(this.#keyOf(sequence), undefined)
  }

  /** Returns up to `max` sequences that no longer wait for the scan. The ranges are served round-robin. */
  takeScanned(max: number): SequenceName[] {
    const { lists, isComplete } = this.#parts
    const names: SequenceName[] = []
    for (const [range, list] of [...this.#awaitingScan]) {
      if (names.length >= max) break
      for (let first = list.at(0); first !== undefined && names.length < max; first = list.at(0)) {
        if (!isComplete(range, timeOfEntry(first))) break
        lists.shift(list, 1)
        names.push({ range, key: Buffer.from(idOfEntry(first), 'latin1').toString() })
      }
      lists.readHead(list)
      this.#awaitingScan.delete(range)
      if (list.size > 0) this.#awaitingScan.set(range, list)
    }
    return names
  }

  released(range: number): void {
    const { lists, count } = this.#parts
    const [pages, awaitingScan] = [this.#ranges.get(range), this.#awaitingScan.get(range)]
    if (pages === undefined) return
    this.#ranges.delete(range)
    this.#awaitingScan.delete(range)
    this.count -= pages.count
    lists.releasePrefix(pages.keyPrefix)
    if (awaitingScan !== undefined) lists.discard(awaitingScan)
    for (const [queue, { waiting, ages }] of pages.queues) {
      lists.discard(ages)
      if (waiting > 0) count(queue, -waiting)
    }
  }

  #keyOf({ range, key }: SequenceName): ByteString {
    return (this.#ranges.get(range) as RangePages).keyPrefix + byteStringOf(key)
  }

  #count(pages: RangePages, { waiting, tails }: FifoSequence, sign: 1 | -1): void {
    this.count += sign
    pages.count += sign
    for (const { queue } of waiting.values()) summaryOf(pages, queue).waiting += sign
    for (const { queue, list } of tails) summaryOf(pages, queue).waiting += sign * list.size
    if (pages.count === 0) pages.queues.clear()
  }
}

function summaryOf({ queues }: RangePages, queue: string): QueueSummary {
  const summary = queues.get(queue) ?? { waiting: 0, ages: listOfPages() }
  queues.set(queue, summary)
  return summary
}

function listOfPages(): SortedList {
  return new SortedList(() => undefined, false)
}

function entryOf({ key }: SequenceName, at: number): ByteString {
  return queueEntry(at, 0, 1, byteStringOf(key))
}

function byteStringOf(text: string): ByteString {
  return Buffer.from(text).toString('latin1')
}
