/**
 * Rebuilds generations of tasks whose changes arrive after a greater generation of the same id. The merge ignores these changes, but
 * users may have received acknowledgements for them (engine/runs/repair/reconciliation.ts). The rebuilt records exist only in memory.
 *
 * A range copy skips superseded generations, so a change can arrive without its creation. The record is then partial: it has only the later changes.
 */

import type { Change } from '../../model/task/change.ts'
import { UNKNOWN_DEFINITION_REV } from '../../model/task/inheritance.ts'
import { applyChange, type MergeOptions } from '../../model/task/merge.ts'
import { type Run, TaskRecord } from '../../model/task/record.ts'

/** Beyond this number the least recently changed record is dropped. */
const RECORDS_MAX = 10_000
/** A rebuilt record is discarded after this long without a change. A replica sends its whole backlog in less time. */
const IDLE_MS = 60_000

export class SupersededGenerations<R extends Run> {
  readonly #entries = new Map<string, { readonly record: TaskRecord<R>; readonly changedAt: number }>()

  /**
   * Applies a change to the rebuilt record of a superseded task. Returns that record, or undefined if the change adds
   * nothing.
   */
  apply(
    change: Change,
    winner: TaskRecord<R>,
    options: MergeOptions<R>,
    now: number,
  ): TaskRecord<R> | undefined {
    let base = this.#entries.get(change.id)?.record
    if ((base?.life ?? 0) < change.life && change.definition === undefined) {
      base = new TaskRecord<R>(change.id, options.range, change.life, true, winner.definition)
      base.rev = UNKNOWN_DEFINITION_REV
    }
    if (base?.rev === UNKNOWN_DEFINITION_REV)
      for (const { instant, manual } of change.news)
        if (!base.runs.some(run => run.instant === instant && run.manual === manual))
          base.addRun(options.makeRun(base, instant, manual))
    const merged = applyChange(base, change, options)
    if (merged.kind === 'none') return undefined
    this.#entries.delete(change.id)
    this.#entries.set(change.id, { record: merged.record, changedAt: now })
    for (const [id, { changedAt }] of this.#entries) {
      if (this.#entries.size <= RECORDS_MAX && changedAt > now - IDLE_MS) break
      this.#entries.delete(id)
    }
    return merged.record
  }
}
