/**
 * Stores when each recurring task last succeeded, and the durations of its recent successes. An entry lasts as long as
 * its task, regardless of history retention. Each replica derives the entries from the changes that it applies, and
 * flushes them with the run history (past-runs.ts).
 *
 * The key is `h l <range> <id>`, and the value is a `Success` as JSON. For a store from an older version, the entries
 * are built once from the run history.
 */

import { CorruptBytes, readable, utf8Of } from '../../../lib/bytes.ts'
import { openBytes, sealJson } from '../../../lib/checksum.ts'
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

interface SuccessPlace {
  readonly range: number
  readonly id: string
}

/** A last success as sent between replicas. */
export type CopiedSuccess = readonly [range: number, id: string, success: Success]

interface Entry extends SuccessPlace {
  /** Undefined if the task was deleted. */
  readonly success: Success | undefined
  /** True once the entry has been merged with the stored value. */
  readonly isWhole: boolean
}

const H = 0x68
const L = 0x6c
const TOOK_MAX = 9
/**
 * The maximum number of entries sent to another replica. It learns about the remaining tasks when they next succeed.
 */
const COPIED_MAX = 30_000
const PAGE = 1000

export class LastSuccesses {
  readonly #store: Pick<RetryingStore, 'getMany' | 'cursor'>
  /** The entries that the next flush writes. */
  readonly #fresh = new Map<string, Entry>()

  constructor(store: Pick<RetryingStore, 'getMany' | 'cursor'>) {
    this.#store = store
  }

  add({ range, id, life }: SuccessPlace & { readonly life: number }, run: Run): void {
    const { startedAt, endedAt } = run
    const took = [Math.max(0, Math.round(endedAt - startedAt))]
    this.learn({ range, id }, { life, startedAt, endedAt, took })
  }

  learn(place: SuccessPlace, success: Success): void {
    const name = nameOf(place)
    const known = this.#fresh.get(name)?.success
    this.#fresh.set(name, { ...place, success: joined(known, success), isWhole: false })
  }

  /**
   * Merges entries from a backup. The caller must write the returned operations immediately, because they are not
   * journaled.
   */
  async restore(copies: readonly CopiedSuccess[]): Promise<StoreOp[]> {
    const written = await this.#written(copies.map(([range, id]) => ({ range, id })))
    return copies.map(([range, id, success], i) => {
      this.learn({ range, id }, success)
      return { type: 'put', key: keyOf({ range, id }), value: sealJson(joined(written[i], success)) }
    })
  }

  /** Deletes the entry of a removed task. */
  forget({ range, id }: SuccessPlace): void {
    this.#fresh.set(nameOf({ range, id }), { range, id, success: undefined, isWhole: true })
  }

  /** Discards the unflushed entries of a range that has left this store. */
  removeRange(range: number): void {
    for (const [name, entry] of this.#fresh) if (entry.range === range) this.#fresh.delete(name)
  }

  /** Merges the unflushed entries with the stored values. Call this before `takeOps`. */
  async load(): Promise<void> {
    const entries = [...this.#fresh].filter(([, { isWhole }]) => !isWhole)
    for (let from = 0; from < entries.length; from += PAGE) {
      const page = entries.slice(from, from + PAGE)
      const written = await this.#written(page.map(([, entry]) => entry))
      for (const [i, [name]] of page.entries()) {
        const entry = this.#fresh.get(name)
        if (entry?.success !== undefined)
          this.#fresh.set(name, { ...entry, success: joined(written[i], entry.success), isWhole: true })
      }
    }
  }

  /**
   * Returns the writes for the next flush batch. Call `stored` after the write. Entries added since `load` are skipped,
   * and remain in the journal.
   */
  takeOps(): { readonly ops: StoreOp[]; readonly stored: () => void } {
    const taken = [...this.#fresh].filter(([, { isWhole }]) => isWhole)
    const ops = taken.map(([, { success, ...place }]): StoreOp => {
      const key = keyOf(place)
      return success === undefined ? { type: 'del', key } : { type: 'put', key, value: sealJson(success) }
    })
    const stored = (): void => {
      for (const [name, entry] of taken) if (this.#fresh.get(name) === entry) this.#fresh.delete(name)
    }
    return { ops, stored }
  }

  /** Returns each task's last success, or undefined if none is known. */
  async of(
    tasks: ReadonlyArray<SuccessPlace & { readonly life: number }>,
  ): Promise<Array<Success | undefined>> {
    if (tasks.length === 0) return []
    const written = await this.#written(tasks)
    return tasks.map((task, i) => {
      const fresh = this.#fresh.get(nameOf(task))
      if (fresh !== undefined && fresh.success === undefined) return undefined
      const known = fresh?.success === undefined ? written[i] : joined(written[i], fresh.success)
      return known?.life === task.life ? known : undefined
    })
  }

  async #written(places: readonly SuccessPlace[]): Promise<Array<Success | undefined>> {
    const values = await this.#store.getMany(places.map(keyOf))
    // An unreadable entry is replaced by the task's next success.
    return values.map(value => value && readable(() => decoded(value)))
  }

  /** Returns the entries of these ranges, for another replica. */
  async copies(ranges: ReadonlySet<number>): Promise<CopiedSuccess[]> {
    const found = new Map<string, CopiedSuccess>()
    const cursor = this.#store.cursor({ gte: Uint8Array.of(H, L), lt: Uint8Array.of(H, L + 1) })
    try {
      while (found.size < COPIED_MAX) {
        const page = await cursor.next(PAGE)
        if (page.length === 0) break
        for (const [key, value] of page) {
          const place = placeOf(key)
          if (!ranges.has(place.range)) continue
          const success = readable(() => decoded(value))
          if (success !== undefined) found.set(nameOf(place), [place.range, place.id, success])
        }
      }
    } finally {
      await cursor.close()
    }
    for (const [name, { range, id, success }] of this.#fresh) {
      if (!ranges.has(range)) continue
      if (success === undefined) found.delete(name)
      else found.set(name, [range, id, joined(found.get(name)?.[2], success)])
    }
    return [...found.values()].slice(0, COPIED_MAX)
  }
}

/** Keeps the later success, with the durations of both. The order of the arguments does not matter. */
function joined(a: Success | undefined, b: Success): Success {
  if (a === undefined || a.life < b.life) return b
  if (a.life > b.life) return a
  const [last, before] = a.endedAt > b.endedAt ? [a, b] : [b, a]
  if (last.endedAt === before.endedAt) return last.took.length < before.took.length ? before : last
  return { ...last, took: [...last.took, ...before.took].slice(0, TOOK_MAX) }
}

/** Throws CorruptBytes. */
function decoded(value: Uint8Array): Success {
  return successFrom(JSON.parse(utf8Of(openBytes(value), 0)))
}

/** Validates a decoded value. Throws CorruptBytes if it is malformed. */
export function successFrom(value: unknown): Success {
  const { life, startedAt, endedAt, took } = (value ?? {}) as { readonly [field in keyof Success]?: unknown }
  const areNumbers = [life, startedAt, endedAt].every(Number.isFinite)
  if (!areNumbers || !Array.isArray(took) || took.length > TOOK_MAX || !took.every(Number.isFinite))
    throw new CorruptBytes('malformed last-success record')
  return { life, startedAt, endedAt, took } as Success
}

function nameOf({ range, id }: SuccessPlace): string {
  return `${range} ${id}`
}

function keyOf({ range, id }: SuccessPlace): Uint8Array {
  const key = new Uint8Array(4 + id.length)
  key.set([H, L, range >> 8, range & 255])
  for (let i = 0; i < id.length; i++) key[4 + i] = id.charCodeAt(i)
  return key
}

function placeOf(key: Uint8Array): SuccessPlace {
  const range = ((key[2] as number) << 8) | (key[3] as number)
  return { range, id: Buffer.from(key.subarray(4)).toString('latin1') }
}
