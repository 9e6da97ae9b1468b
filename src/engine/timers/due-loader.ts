/**
 * The due loader: only tasks that are due soon are in memory; the others are in the due index, which is read by a cursor that moves
 * ahead of time. Ten million tasks for next month cost no memory.
 *
 * Rule (trace 22): each range has a position; every index entry at or before it is in memory, or was
 * passed over. To move it: (i) raise it in memory, so that records spilled from now on below it stay in memory; (ii) wait for the
 * batch that a spill is writing; (iii) open the cursor, and load what lies between. A load that stops early, for lack of
 * room, lowers the position to the last entry it read.
 *
 * A due record that found no room in the queue, and left memory, was passed over. The range's mark is at or before the first such
 * entry; when there is room, everything between the mark and the position is read again.
 */

import { getF64 } from '../../lib/bytes.ts'
import { NEVER, NOT_YET, type Run, type TaskRecord } from '../../model/task/record.ts'
import type { Clock } from '../../ports/clock.ts'
import type { StoreCursor } from '../../ports/store.ts'
import type { NextDue } from '../store/index-bounds.ts'
import { dueFrom, dueIdOf } from '../store/keys.ts'

export interface DueLoaderOptions {
  /** How far ahead entries are in memory, ms. More: more memory, fewer cursors. */
  readonly aheadMs: number
  /** No more records are loaded beyond this number in memory. More: more memory. */
  readonly loadedMax: number
  readonly pageMax: number
  /** So many ranges are read at once, and above 1 the first pages of all. More: a start over a network waits for fewer answers. Default: 1. */
  readonly rangesAtOnce?: number
}

/** The task store as the due loader needs it. */
export interface DueLoaderStore<R extends Run> {
  readonly size: number
  readonly nextDue: NextDue
  /** Resolves once the index has all that a spill was about to write at the call. */
  spillWritten(): Promise<void>
  /** The range's due index from that key on. */
  dueCursor(range: number, from: Uint8Array): StoreCursor
  loadDue(keys: readonly Uint8Array[]): Promise<ReadonlyArray<{ readonly record: TaskRecord<R> | undefined }>>
  /** Lets a record leave memory unless it is held. */
  release(record: TaskRecord<R>): void
}

interface DueLoaderHost<R extends Run> {
  /** A record was loaded, or found in memory. */
  loaded(record: TaskRecord<R>): void
  /** Records in memory that never leave it: they take no room from those that are due. */
  staying?(): number
  /** True if the queue has room for records that were passed over. */
  wantsBack(): boolean
  /** All passed-over entries are about to be read again; the returned function is called with true if they were. */
  readAgain(): (whole: boolean) => void
}

interface Position {
  due: number
  id: string
}

/** How far a read came, and when the first entry beyond is due, if known. */
interface Reached {
  readonly position: Position
  readonly next: number
}

/** What is due then is read by the first move, also without room. */
export const FIRST_DUE = -8_640_000_000_000_000

/** The offset of the instant in a due key. */
export const DUE_AT = 3
const PAGES_A_TURN = 8
/** Most ranges have few entries that are due soon, and later ones would be read in vain. */
const FIRST_PAGE_MAX = 32
/** A move that stopped for lack of room goes on when this share of loadedMax is free. */
const ROOM_SHARE = 1 / 8

export class DueLoader<R extends Run> {
  readonly #store: DueLoaderStore<R>
  readonly #clock: Clock
  readonly #options: DueLoaderOptions
  readonly #host: DueLoaderHost<R>
  #positions: Position[] = []
  /** By range. */
  readonly #marks = new Map<number, Position>()
  #running: Promise<void> | undefined
  /** Ranges that are being read for the first time up to their position. */
  readonly #reading = new Set<number>()
  /** By range: from where on it has to be read once more. */
  readonly #rewound = new Map<number, number>()
  #hungry = false
  #stopped = false
  #nextRange = 0
  /** Everything due before this is in memory, or was passed over. */
  reachedTo = NOT_YET

  constructor(
    ports: { store: DueLoaderStore<R>; clock: Clock },
    options: DueLoaderOptions,
    host: DueLoaderHost<R>,
  ) {
    this.#store = ports.store
    this.#clock = ports.clock
    this.#options = options
    this.#host = host
  }

  start(ranges: number): void {
    this.#positions = Array.from({ length: ranges }, () => ({ due: NOT_YET, id: '' }))
  }

  /** True if the index entry of this record would not be read again: the record has to stay in memory. */
  covers(range: number, due: number, id: string): boolean {
    if (due === NEVER) return false
    return !isBefore(this.#positions[range] as Position, { due, id })
  }

  /** Every entry of the range that is due by then has been in memory. */
  isRead(range: number, due: number): boolean {
    const isUnderWay = this.#reading.has(range) || this.#rewound.has(range)
    return !isUnderWay && (this.#positions[range] as Position).due > due
  }

  /** Records that are due then or later have left memory, and have to come back. */
  rewind(range: number, due: number): void {
    this.#rewound.set(range, Math.min(due, this.#rewound.get(range) ?? due))
    this.reachedTo = NOT_YET
  }

  /** A due record without room in the queue has left memory: it is read again when there is room. */
  passedOver(range: number, due: number, id: string): void {
    // Reading begins after the mark.
    this.#mark(range, { due, id: id.slice(0, -1) })
  }

  /**
   * Moves ahead, or reads again, if that is worth it, and nothing is under way. Returns the work that it began: its errors (a
   * broken record, a failed disk) are for the caller.
   */
  advance(now: number): Promise<void> | undefined {
    if (this.#running !== undefined || this.#stopped) return undefined
    const { aheadMs, loadedMax } = this.#options
    for (const [range, due] of this.#rewound) {
      this.#store.nextDue.note(range, due)
      if ((this.#positions[range] as Position).due > due) this.#positions[range] = { due, id: '' }
    }
    this.#rewound.clear()
    let work: Promise<void> | undefined
    if (this.#hungry ? this.#room > loadedMax * ROOM_SHARE : this.reachedTo < now + aheadMs / 2)
      work = this.#move(now + aheadMs)
    else if (this.#marks.size > 0 && this.#room > 0 && this.#host.wantsBack()) work = this.#readAgain()
    this.#running = work?.finally(() => {
      this.#running = undefined
    })
    return this.#running
  }

  async stop(): Promise<void> {
    this.#stopped = true
    await this.#running?.catch(() => undefined)
  }

  get #room(): number {
    return this.#options.loadedMax - this.#store.size + (this.#host.staying?.() ?? 0)
  }

  #mark(range: number, position: Position): void {
    const mark = this.#marks.get(range)
    if (mark === undefined || isBefore(position, mark)) this.#marks.set(range, position)
  }

  /** Moves every range up to `target`, a few pages each in turn, so that none waits for another's backlog. */
  async #move(target: number): Promise<void> {
    const { rangesAtOnce = 1 } = this.#options
    let behind = this.#positions.map((_, range) => range)
    // The first range is the one where the last move ended for lack of room.
    behind = [...behind.slice(this.#nextRange), ...behind.slice(0, this.#nextRange)]
    if (rangesAtOnce > 1 && this.#room >= behind.length * FIRST_PAGE_MAX) {
      const areThere = await Promise.all(behind.map(range => this.#advanceRange(range, target, 1)))
      behind = behind.filter((_, i) => areThere[i] === false)
    }
    while (behind.length > 0 && !this.#stopped) {
      const rest: number[] = []
      for (let i = 0; i < behind.length; i += rangesAtOnce) {
        if (this.#stopped) return
        const range = behind[i] as number
        if (this.#room <= 0 && (this.#positions[range] as Position).due > FIRST_DUE) {
          this.#hungry = true
          this.#nextRange = range
          return
        }
        if (rangesAtOnce === 1) {
          if (!(await this.#advanceRange(range, target))) rest.push(range)
          continue
        }
        const some = behind.slice(i, i + rangesAtOnce)
        const areThere = await Promise.all(some.map(each => this.#advanceRange(each, target)))
        rest.push(...some.filter((_, k) => areThere[k] === false))
      }
      behind = rest
    }
    this.#hungry = false
    this.#nextRange = 0
    this.reachedTo = target
  }

  /** Reads a range up to the target; false if more than a few pages are left. */
  async #advanceRange(range: number, target: number, pages = PAGES_A_TURN): Promise<boolean> {
    const from = this.#positions[range] as Position
    if (from.due >= target) return true
    this.#positions[range] = { due: target, id: '' }
    const { nextDue } = this.#store
    // Records written there from now on stay in memory.
    if (nextDue.of(range) >= target) return true
    nextDue.lookFor(range)
    this.#reading.add(range)
    let reached: Reached = { position: from, next: NOT_YET }
    try {
      reached = await this.#read(range, from, target, pages, () => this.#room > 0)
    } finally {
      this.#reading.delete(range)
      this.#positions[range] = reached.position
      nextDue.note(range, reached.next)
    }
    return reached.position.due >= target
  }

  /** Reads passed-over entries range by range, while there is room. */
  async #readAgain(): Promise<void> {
    const done = this.#host.readAgain()
    let whole = false
    const goesOn = (): boolean => !this.#stopped && this.#room > 0 && this.#host.wantsBack()
    try {
      for (const range of [...this.#marks.keys()]) {
        if (!goesOn()) return
        // The mark may have been lowered while other ranges were read.
        const mark = this.#marks.get(range) as Position
        const target = endOf(this.#positions[range] as Position)
        // Entries passed over meanwhile set the mark anew.
        this.#marks.delete(range)
        let reached = mark
        try {
          reached = (await this.#read(range, mark, target, Number.POSITIVE_INFINITY, goesOn)).position
        } finally {
          if (reached.due < target) this.#mark(range, reached)
        }
        if (reached.due < target) return
      }
      whole = true
    } finally {
      done(whole)
    }
  }

  /** Loads entries after `from` and before `target`, while `goesOn`. */
  async #read(
    range: number,
    from: Position,
    target: number,
    pages: number,
    goesOn: () => boolean,
  ): Promise<Reached> {
    await this.#store.spillWritten()
    const cursor = this.#store.dueCursor(range, keyAfter(range, from))
    let position = from
    try {
      for (let page = 0; page < pages || position.due <= FIRST_DUE; page++) {
        const pageMax = page === 0 ? FIRST_PAGE_MAX : this.#options.pageMax
        const max = Math.min(pageMax, Math.max(1, this.#room))
        const entries = await cursor.next(max)
        const keys = entries.map(([key]) => key)
        const later = keys.findIndex(key => getF64(key, DUE_AT) >= target)
        for (const { record } of await this.#store.loadDue(later < 0 ? keys : keys.slice(0, later))) {
          if (record === undefined) continue
          this.#host.loaded(record)
          this.#store.release(record)
        }
        if (later >= 0 || keys.length < max) {
          const next = later < 0 ? NEVER : getF64(keys[later] as Uint8Array, DUE_AT)
          return { position: { due: target, id: '' }, next }
        }
        const key = keys.at(-1) as Uint8Array
        position = { due: getF64(key, DUE_AT), id: dueIdOf(key) }
        if (!goesOn() && position.due > FIRST_DUE) break
        await new Promise<void>(resolve => this.#clock.defer(resolve))
      }
      return { position, next: NOT_YET }
    } finally {
      await cursor.close()
    }
  }
}

/** An instant after every entry up to the position. Later entries of the same instant are read as well, and released. */
function endOf({ due, id }: Position): number {
  return id === '' ? due : due + Math.max(Math.abs(due) * Number.EPSILON, Number.MIN_VALUE)
}

function isBefore(a: Position, b: Position): boolean {
  return a.due < b.due || (a.due === b.due && a.id < b.id)
}

/** The first key after a position. */
function keyAfter(range: number, position: Position): Uint8Array {
  if (position.due === NOT_YET) return dueFrom(range)
  const from = dueFrom(range, position.due)
  const key = new Uint8Array(from.length + position.id.length + 1)
  key.set(from)
  for (let i = 0; i < position.id.length; i++) key[from.length + i] = position.id.charCodeAt(i)
  return position.id === '' ? from : key
}
