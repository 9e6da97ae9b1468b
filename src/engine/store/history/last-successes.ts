/**
 * Stores when each recurring task last succeeded, and the durations of its recent successes. An entry lasts as long as
 * its task, regardless of history retention. Each replica derives the entries from the changes that it applies, and
 * flushes them with the run history (run-history.ts).
 *
 * The key is `h l <range> <id>`, and the value is a `Success` as JSON. For a store from an older version, the entries
 * are built once from the run history.
 */

import { CorruptBytes, tryDecode, utf8Of } from '../../../lib/bytes.ts'
import { toChecksummedJson, verifyChecksum } from '../../../lib/checksum.ts'
import type { Run } from '../../../model/task/record.ts'
import type { StoreOp } from '../../../ports/store.ts'
import type { RetryingStore } from '../retrying-store.ts'

export interface Success {
  /** The task's generation. A recreated ID does not inherit earlier successes. */
  readonly life: number
  readonly startedAt: number
  readonly endedAt: number
  /** The durations of recent successes in ms, newest first. */
  readonly took: readonly number[]
}

interface SuccessKey {
  readonly range: number
  readonly id: string
}

/** A last success as sent between replicas. */
export type CopiedSuccess = readonly [range: number, id: string, success: Success]

interface Entry extends SuccessKey {
  /** Undefined if the task was deleted. */
  readonly success: Success | undefined
  /** True once the entry has been merged with the stored value. */
  readonly isMerged: boolean
}

const HISTORY_PREFIX = 0x68
const LAST_SUCCESS_PREFIX = 0x6c
const DURATIONS_MAX = 9
/** The number of entries in a full page of a transfer or a backup. */
export const SUCCESSES_PER_PAGE = 5000
const PAGE_SIZE = 1000

export class LastSuccesses {
  readonly #store: Pick<RetryingStore, 'getMany' | 'cursor'>
  /** The entries that the next flush writes. */
  readonly #unflushed = new Map<string, Entry>()

  constructor(store: Pick<RetryingStore, 'getMany' | 'cursor'>) {
    this.#store = store
  }

  add({ range, id, life }: SuccessKey & { readonly life: number }, run: Run): void {
    const { startedAt, endedAt } = run
    const took = [Math.max(0, Math.round(endedAt - startedAt))]
    this.merge({ range, id }, { life, startedAt, endedAt, took })
  }

  merge(place: SuccessKey, success: Success): void {
    const name = mapKeyOf(place)
    const known = this.#unflushed.get(name)?.success
    this.#unflushed.set(name, { ...place, success: mergeSuccesses(known, success), isMerged: false })
  }

  /**
   * Merges entries from a backup. The caller must write the returned operations immediately, because they are not
   * journaled.
   */
  async restore(exportRanges: readonly CopiedSuccess[]): Promise<StoreOp[]> {
    const written = await this.#readStored(exportRanges.map(([range, id]) => ({ range, id })))
    return exportRanges.map(([range, id, success], i) => {
      this.merge({ range, id }, success)
      return {
        type: 'put',
        key: keyOf({ range, id }),
        value: toChecksummedJson(mergeSuccesses(written[i], success)),
      }
    })
  }

  /** Deletes the entry of a removed task. */
  forget({ range, id }: SuccessKey): void {
    this.#unflushed.set(mapKeyOf({ range, id }), { range, id, success: undefined, isMerged: true })
  }

  /** Discards the unflushed entries of a range that has left this store. */
  removeRange(range: number): void {
    for (const [name, entry] of this.#unflushed) if (entry.range === range) this.#unflushed.delete(name)
  }

  /** Merges the unflushed entries with the stored values. Call this before `takeOps`. */
  async load(): Promise<void> {
    const entries = [...this.#unflushed].filter(([, { isMerged }]) => !isMerged)
    for (let from = 0; from < entries.length; from += PAGE_SIZE) {
      const page = entries.slice(from, from + PAGE_SIZE)
      const written = await this.#readStored(page.map(([, entry]) => entry))
      for (const [i, [name]] of page.entries()) {
        const entry = this.#unflushed.get(name)
        if (entry?.success !== undefined)
          this.#unflushed.set(name, {
            ...entry,
            success: mergeSuccesses(written[i], entry.success),
            isMerged: true,
          })
      }
    }
  }

  /**
   * Returns the writes for the next flush batch. Call `stored` after the write. Entries added since `load` are skipped,
   * and remain in the journal.
   */
  takeOps(): { readonly ops: StoreOp[]; readonly stored: () => void } {
    const taken = [...this.#unflushed].filter(([, { isMerged }]) => isMerged)
    const ops = taken.map(([, { success, ...place }]): StoreOp => {
      const key = keyOf(place)
      return success === undefined
        ? { type: 'del', key }
        : { type: 'put', key, value: toChecksummedJson(success) }
    })
    const stored = (): void => {
      for (const [name, entry] of taken) if (this.#unflushed.get(name) === entry) this.#unflushed.delete(name)
    }
    return { ops, stored }
  }

  /** Returns each task's last success, or undefined if none is known. */
  async of(
    tasks: ReadonlyArray<SuccessKey & { readonly life: number }>,
  ): Promise<Array<Success | undefined>> {
    if (tasks.length === 0) return []
    const written = await this.#readStored(tasks)
    return tasks.map((task, i) => {
      const unflushed = this.#unflushed.get(mapKeyOf(task))
      if (unflushed !== undefined && unflushed.success === undefined) return undefined
      const known =
        unflushed?.success === undefined ? written[i] : mergeSuccesses(written[i], unflushed.success)
      return known?.life === task.life ? known : undefined
    })
  }

  async #readStored(places: readonly SuccessKey[]): Promise<Array<Success | undefined>> {
    const values = await this.#store.getMany(places.map(keyOf))
    // An unreadable entry is replaced by the task's next success.
    return values.map(value => value && tryDecode(() => decodeSuccess(value)))
  }

  /** Returns the next entries of these ranges in key order. Only the last page has fewer than `SUCCESSES_PER_PAGE`. */
  async exportPage(ranges: ReadonlySet<number>, after: SuccessKey | undefined): Promise<CopiedSuccess[]> {
    const isWanted = (key: SuccessKey): boolean =>
      ranges.has(key.range) && (after === undefined || compareKeys(key, after) > 0)
    // A flush during the read could move an entry to a key that the cursor has already passed.
    const unflushed = new Map([...this.#unflushed].filter(([, entry]) => isWanted(entry)))
    const found = new Map<string, SuccessKey & { readonly success: Success }>()
    const cursor = this.#store.cursor({
      gte: keyOf(after ?? { range: 0, id: '' }),
      lt: Uint8Array.of(HISTORY_PREFIX, LAST_SUCCESS_PREFIX + 1),
    })
    try {
      while (found.size < SUCCESSES_PER_PAGE) {
        const page = await cursor.next(PAGE_SIZE)
        if (page.length === 0) break
        for (const [key, value] of page) {
          const place = decodeKey(key)
          const pending = unflushed.get(mapKeyOf(place))
          const isDeleted = pending !== undefined && pending.success === undefined
          if (isDeleted || !isWanted(place)) continue
          const success = tryDecode(() => decodeSuccess(value))
          if (success !== undefined) found.set(mapKeyOf(place), { ...place, success })
        }
      }
    } finally {
      await cursor.close()
    }
    for (const [name, { range, id, success }] of unflushed)
      if (success !== undefined)
        found.set(name, { range, id, success: mergeSuccesses(found.get(name)?.success, success) })
    return [...found.values()]
      .sort(compareKeys)
      .slice(0, SUCCESSES_PER_PAGE)
      .map(({ range, id, success }) => [range, id, success])
  }
}

function compareKeys(a: SuccessKey, b: SuccessKey): number {
  return a.range - b.range || Number(a.id > b.id) - Number(a.id < b.id)
}

/**
 * Keeps the later success, with the durations of both. The order of the arguments does not matter. Merging an older
 * success twice repeats its durations, which only affects the estimate of a typical duration.
 */
function mergeSuccesses(a: Success | undefined, b: Success): Success {
  if (a === undefined || a.life < b.life) return b
  if (a.life > b.life) return a
  const [last, before] = a.endedAt > b.endedAt ? [a, b] : [b, a]
  if (last.endedAt === before.endedAt) return last.took.length < before.took.length ? before : last
  return { ...last, took: [...last.took, ...before.took].slice(0, DURATIONS_MAX) }
}

/** Decodes the stored last success of a task. Throws CorruptBytes. */
function decodeSuccess(value: Uint8Array): Success {
  return parseSuccess(JSON.parse(utf8Of(verifyChecksum(value), 0)))
}

/** Validates a decoded value. Throws CorruptBytes if it is malformed. */
export function parseSuccess(value: unknown): Success {
  const { life, startedAt, endedAt, took } = (value ?? {}) as { readonly [field in keyof Success]?: unknown }
  const areNumbers = [life, startedAt, endedAt].every(Number.isFinite)
  if (!areNumbers || !Array.isArray(took) || took.length > DURATIONS_MAX || !took.every(Number.isFinite))
    throw new CorruptBytes('malformed last-success record')
  return { life, startedAt, endedAt, took } as Success
}

function mapKeyOf({ range, id }: SuccessKey): string {
  return `${range} ${id}`
}

function keyOf({ range, id }: SuccessKey): Uint8Array {
  const key = new Uint8Array(4 + id.length)
  key.set([HISTORY_PREFIX, LAST_SUCCESS_PREFIX, range >> 8, range & 255])
  for (let i = 0; i < id.length; i++) key[4 + i] = id.charCodeAt(i)
  return key
}

function decodeKey(key: Uint8Array): SuccessKey {
  const range = ((key[2] as number) << 8) | (key[3] as number)
  return { range, id: Buffer.from(key.subarray(4)).toString('latin1') }
}
