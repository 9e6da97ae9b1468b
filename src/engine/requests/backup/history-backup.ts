/**
 * Exports and restores the run history, in the page format that replicas exchange
 * (engine/store/history/history-transfer.ts). A backup may come from a mesh with a different number of ranges, so a restore
 * recomputes each run's range.
 */

import { CarillonError } from '../../../errors.ts'
import { fromBase64, toBase64, tryDecode } from '../../../lib/bytes.ts'
import type { CopiedRuns } from '../../../model/wire/history.ts'
import type { LiveRun } from '../../runs/live-run.ts'
import { decodeHistoryRun, decodePosition, encodePosition } from '../../store/history/history-format.ts'
import {
  type DecodedHistoryPage,
  decodeHistoryPage,
  type HistoryTransfer,
} from '../../store/history/history-transfer.ts'
import { COUNTED_STATES } from '../../store/history/run-counts.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { cursorText, parseHistoryCursor } from '../queries/history.ts'
import { withSteps } from './backup-steps.ts'

interface HistoryBackupParts {
  readonly store: TaskStore<LiveRun>
  /** Returns an error if the node currently accepts no new work. */
  readonly refusal: () => CarillonError | undefined
}

export class HistoryBackup {
  readonly #parts: HistoryBackupParts

  constructor(parts: HistoryBackupParts) {
    this.#parts = parts
  }

  /** Exports one page of the history of `ranges`. */
  async page(after: string | undefined, ranges = this.#allRanges()): Promise<CopiedRuns> {
    const page = await this.#requireHistoryTransfer().page(
      ranges,
      0,
      after === undefined ? undefined : parseHistoryCursor(after),
    )
    const runs = await withSteps(this.#parts.store, page.runs)
    const last = runs.length < page.runs.length ? runs.at(-1) : undefined
    const end = last === undefined ? page.after : fromBase64(last[1])
    return { ...page, runs, after: end === undefined ? null : cursorText(end) }
  }

  /**
   * Restores the entries that belong to `ranges`. It is idempotent. Rejects with INVALID before writing if the page is
   * malformed.
   */
  async restore(copy: CopiedRuns, ranges = this.#allRanges()): Promise<Record<string, never>> {
    const refusal = this.#parts.refusal()
    if (refusal !== undefined) throw refusal
    const isShaped = [copy.runs, copy.counts].every(list => Array.isArray(list) && list.every(Array.isArray))
    const own = isShaped ? tryDecode(() => decodeHistoryPage(this.#remapRanges(copy, ranges))) : undefined
    if (own === undefined)
      throw new CarillonError(
        'INVALID',
        'The run history in the backup is malformed. Use an unmodified backup.',
        { field: 'runs' },
      )
    const { store } = this.#parts
    const generations = await this.#generationsOf(own)
    // A flush in flight could overwrite the restored entries.
    await store.flushBatchWritten()
    const needsFlush = await this.#requireHistoryTransfer().restore(own, generations)
    if (needsFlush) store.journal.closeSegment()
    return {}
  }

  /** Returns the current generations of the page's recurring tasks. A task gets a new generation if its ID was used here. */
  async #generationsOf({ runs }: DecodedHistoryPage): Promise<Map<string, number>> {
    const { store } = this.#parts
    const ids = new Set<string>()
    for (const { place, value } of runs) {
      const { id, range } = decodePosition(place)
      if (decodeHistoryRun(value, range).ended.task?.definition.recurring === true) ids.add(id)
    }
    const generations = new Map<string, number>()
    for (const record of await store.loadStored([...ids])) {
      if (record === undefined) continue
      if (record.definition.recurring) generations.set(record.id, record.life)
      store.release(record)
    }
    return generations
  }

  /** Maps the entries to this mesh's ranges, and keeps those in `ranges`. Throws CorruptBytes. */
  #remapRanges(copy: CopiedRuns, ranges: ReadonlySet<number>): CopiedRuns {
    const { store } = this.#parts
    const { counts, successes } = decodeHistoryPage(copy)
    const runs = copy.runs.flatMap(([kind, text, value, notes]): CopiedRuns['runs'] => {
      const place = decodePosition(fromBase64(text))
      const range = store.rangeOf(place.id)
      return ranges.has(range) ? [[kind, toBase64(encodePosition({ ...place, range })), value, notes]] : []
    })
    // Counts have no task IDs and are only reported as totals, so any range can hold them.
    const sums = new Map<string, readonly [hour: number, range: number, counts: Map<string, number[]>]>()
    for (const [hour, former, all] of counts) {
      const range = former % store.identity.meta.ranges
      if (!ranges.has(range)) continue
      const sum = sums.get(`${hour} ${range}`) ?? [hour, range, new Map<string, number[]>()]
      sums.set(`${hour} ${range}`, sum)
      for (const [name, states] of all) {
        const known = sum[2].get(name)
        sum[2].set(
          name,
          COUNTED_STATES.map((_, state) => (known?.[state] ?? 0) + (states[state] ?? 0)),
        )
      }
    }
    return {
      runs,
      starts: copy.starts,
      after: null,
      counts: [...sums.values()].map(([hour, range, all]) => [hour, range, Object.fromEntries(all)]),
      successes: successes
        .map(([, id, success]) => [store.rangeOf(id), id, success] as const)
        .filter(([range]) => ranges.has(range)),
    }
  }

  #allRanges(): ReadonlySet<number> {
    return new Set(Array(this.#parts.store.identity.meta.ranges).keys())
  }

  #requireHistoryTransfer(): HistoryTransfer {
    const { historyTransfer } = this.#parts.store
    if (historyTransfer === undefined)
      throw new CarillonError('CONFLICT', 'This node does not store run history.')
    return historyTransfer
  }
}
