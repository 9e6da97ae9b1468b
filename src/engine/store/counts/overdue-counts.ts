/**
 * Counts the tasks that the index stores as scheduled, retrying or sleeping, but that became due and then left memory.
 * The due loader reads each such task once, so the task can be counted at its eviction without any I/O.
 *
 * Invariant: each range has a boundary in the due-time index. A timed task that is not in memory is counted exactly if
 * its entry is at or before the boundary. A load can therefore undo the count without any memory per task. The boundary
 * moves only over entries that the due loader has read, and whose tasks are thus in memory.
 */

import { InvariantError } from '../../../errors.ts'
import type { CountGroup } from '../../../model/task/states.ts'
import type { Tombstone } from '../memtable.ts'

/** The progress of the due loader. */
export interface DueScan {
  isReading(range: number): boolean
  /** Returns true if the loader will not read this entry again. The result is provisional while the range is being read. */
  hasPassed(range: number, due: number, id: string): boolean
}

type IndexEntry = Pick<Tombstone, 'id' | 'indexedDue'>

interface Eviction extends IndexEntry {
  readonly group: CountGroup
}

interface RangeCounts {
  boundary: IndexEntry | undefined
  readonly cells: Map<string, { readonly group: CountGroup; count: number }>
  /** The evictions beyond the boundary during the current read of the range, by task ID. */
  readonly undecided: Map<string, Eviction>
  /** The evicted tasks with a `wakeAt`, by ID. Their number is limited by the FIFO sequences, which are in memory too. */
  readonly sleepers: Map<string, CountGroup>
}

export class OverdueCounts {
  /** Undefined until the due loader starts. */
  scan: DueScan | undefined
  readonly #ranges = new Map<number, RangeCounts>();

  *entries(now: number): Generator<readonly [range: number, group: CountGroup, count: number]> {
    for (const [range, { cells, undecided, sleepers }] of this.#ranges) {
      for (const { group, count } of cells.values()) yield [range, group, count]
      for (const group of sleepers.values()) if ((group.wakeAt as number) <= now) yield [range, group, 1]
      for (const { group, indexedDue } of undecided.values()) if (indexedDue <= now) yield [range, group, 1]
    }
  }

  /** Returns true if the clock was set back, so that a counted task may no longer be due. */
  isAheadOf(now: number): boolean {
    return [...this.#ranges.values()].some(
      ({ cells, boundary }) => cells.size > 0 && (boundary?.indexedDue ?? now) > now,
    )
  }

  evicted(record: Tombstone): void {
    const { id, range, indexedDue, indexedGroup: group } = record
    if (group?.wakeAt === undefined && group?.isTimed !== true) return
    const counts = this.#countsOf(range)
    if (counts.sleepers.has(id) || counts.undecided.has(id))
      throw new InvariantError(`task "${id}" left memory twice without a load, and would be counted twice`)
    if (group.wakeAt !== undefined) return void counts.sleepers.set(id, group)
    if (isCounted(counts, record)) return add(counts, group, 1)
    if (this.scan?.hasPassed(range, indexedDue, id) !== true) return
    if (this.scan.isReading(range)) counts.undecided.set(id, { id, indexedDue, group })
    else include(counts, { id, indexedDue, group })
  }

  loaded(record: Tombstone): void {
    if (record.indexedGroup?.wakeAt !== undefined) this.#ranges.get(record.range)?.sleepers.delete(record.id)
    if (record.indexedGroup?.isTimed !== true) return
    const counts = this.#ranges.get(record.range)
    if (counts === undefined) return
    if (isCounted(counts, record)) add(counts, record.indexedGroup, -1)
    else counts.undecided.delete(record.id)
  }

  /** Called when a read of the due loader ends. The loader will still load the tasks that it has not reached. */
  rangeRead(range: number): void {
    const counts = this.#ranges.get(range)
    if (counts === undefined) return
    for (const each of counts.undecided.values())
      if (this.scan?.hasPassed(range, each.indexedDue, each.id) === true) include(counts, each)
    counts.undecided.clear()
  }

  rangeDeleted(range: number): void {
    this.#ranges.delete(range)
  }

  #countsOf(range: number): RangeCounts {
    let counts = this.#ranges.get(range)
    if (counts === undefined) {
      counts = { boundary: undefined, cells: new Map(), undecided: new Map(), sleepers: new Map() }
      this.#ranges.set(range, counts)
    }
    return counts
  }
}

function isCounted({ boundary }: RangeCounts, { indexedDue, id }: IndexEntry): boolean {
  if (boundary === undefined) return false
  return indexedDue < boundary.indexedDue || (indexedDue === boundary.indexedDue && id <= boundary.id)
}

function include(counts: RangeCounts, eviction: Eviction): void {
  if (!isCounted(counts, eviction)) counts.boundary = eviction
  add(counts, eviction.group, 1)
}

function add({ cells }: RangeCounts, group: CountGroup, amount: number): void {
  const key = `${group.state} ${group.name}`
  const cell = cells.get(key) ?? { group, count: 0 }
  cell.count += amount
  if (cell.count === 0) cells.delete(key)
  else cells.set(key, cell)
}
