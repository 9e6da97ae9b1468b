/**
 * Counts the finished runs of the latest two hours by minute and range, for the dashboard's chart. Each minute is stored
 * under one of 120 keys that are used in rotation, so nothing needs to be deleted. A reader compares the sum with the
 * hourly counts to find out whether runs are missing, such as those that version 0.5.0 has counted.
 */

import { toChecksummedJson, tryParseChecksummedJson } from '../../../lib/checksum.ts'
import type { RunEnd } from '../../../model/task/states.ts'
import type { MinuteCount, RangeMinute } from '../../../model/wire/history.ts'
import type { StoreOp } from '../../../ports/store.ts'
import { hourOf, minuteKey } from './history-format.ts'

const MINUTE_MS = 60_000
const SLOTS = 120
/** A slot that is further ahead of a run was filled under a wrong clock, and must not stay in use. */
const LATENESS_MINUTES_MAX = 24 * 60

export const MINUTE_KEYS: readonly Uint8Array[] = Array.from({ length: SLOTS }, (_, slot) => minuteKey(slot))

interface Minute {
  /** The number of minutes since the epoch. */
  readonly number: number
  readonly byRange: Map<number, [finished: number, failed: number]>
}

export class MinuteCounts {
  readonly #slots: Array<Minute | undefined> = Array(SLOTS).fill(undefined)
  readonly #changedSlots = new Set<number>()
  /** The latest result of `#countsToChange`, while its slot is marked as changed. Consecutive runs usually share it. */
  #latest: { readonly number: number; readonly range: number; readonly counts: [number, number] } | undefined

  /** `values` belong to MINUTE_KEYS. A corrupt value is ignored, because the reader notices the missing runs. */
  open(values: ReadonlyArray<Uint8Array | undefined>): void {
    for (const value of values) this.merge(tryParseChecksummedJson(value))
    this.#markUnchanged()
  }

  add(range: number, state: RunEnd, endedAt: number, count: number): void {
    const number = Math.floor(endedAt / MINUTE_MS)
    const latest = this.#latest
    const counts =
      latest?.number === number && latest.range === range
        ? latest.counts
        : this.#countsToChange(number, range)
    if (counts === undefined) return
    counts[0] += count
    if (countsAsFailed(state)) counts[1] += count
  }

  /** Merges the result of `export`, in the same way as `RunCounts.merge`. */
  merge(rows: unknown, unseen?: (range: number) => ReadonlyArray<{ state: RunEnd; endedAt: number }>): void {
    for (const [minute, range, finished, failed] of Array.isArray(rows) ? rows.filter(isRangeMinute) : []) {
      const counts = this.#countsToChange(minute, range)
      if (counts === undefined) continue
      const more = unseen?.(range).filter(({ endedAt }) => Math.floor(endedAt / MINUTE_MS) === minute) ?? []
      counts[0] = Math.max(counts[0], finished + more.length)
      counts[1] = Math.max(counts[1], failed + more.filter(({ state }) => countsAsFailed(state)).length)
    }
  }

  export(since: number, range: number): RangeMinute[] {
    return this.#minutesSince(since).flatMap(({ number, byRange }): RangeMinute[] => {
      const counts = byRange.get(range)
      return counts === undefined ? [] : [[number, range, ...counts]]
    })
  }

  /** Returns the writes for the minutes that have changed since the last call. */
  takeOps(): StoreOp[] {
    const ops = [...this.#changedSlots].map(
      (slot): StoreOp => ({
        type: 'put',
        key: minuteKey(slot),
        value: toChecksummedJson(rowsOf(this.#slots[slot] as Minute)),
      }),
    )
    this.#markUnchanged()
    return ops
  }

  /** Returns the minutes with runs, from the start of the hour that contains `since`. */
  since(since: number, wanted: ReadonlySet<number> | undefined): MinuteCount[] {
    return this.#minutesSince(since).flatMap(({ number, byRange }) => {
      const sum = { at: number * MINUTE_MS, finished: 0, failed: 0 }
      for (const [range, [finished, failed]] of byRange) {
        if (wanted?.has(range) === false) continue
        sum.finished += finished
        sum.failed += failed
      }
      return sum.finished > 0 ? sum : []
    })
  }

  #minutesSince(since: number): Minute[] {
    return this.#slots.flatMap(minute =>
      minute !== undefined && hourOf(minute.number * MINUTE_MS) >= hourOf(since) ? minute : [],
    )
  }

  /** Returns undefined if a later minute has taken the slot. */
  #countsToChange(number: number, range: number): [number, number] | undefined {
    const slot = ((number % SLOTS) + SLOTS) % SLOTS
    let minute = this.#slots[slot]
    if (minute === undefined || minute.number < number || minute.number > number + LATENESS_MINUTES_MAX) {
      minute = { number, byRange: new Map() }
      this.#slots[slot] = minute
    }
    if (minute.number !== number) return undefined
    this.#changedSlots.add(slot)
    let counts = minute.byRange.get(range)
    if (counts === undefined) {
      counts = [0, 0]
      minute.byRange.set(range, counts)
    }
    this.#latest = { number, range, counts }
    return counts
  }

  #markUnchanged(): void {
    this.#changedSlots.clear()
    this.#latest = undefined
  }
}

function countsAsFailed(state: RunEnd): boolean {
  return state === 'failed' || state === 'unknown' || state === 'missed'
}

function rowsOf({ number, byRange }: Minute): RangeMinute[] {
  return [...byRange].map(([range, counts]) => [number, range, ...counts])
}

function isRangeMinute(row: unknown): row is RangeMinute {
  return Array.isArray(row) && row.length === 4 && row.every(each => Number.isSafeInteger(each) && each >= 0)
}
