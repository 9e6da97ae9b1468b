/**
 * Makes a task agree with its action log after a merge (model/task/actions/corrections.ts). Only the owner corrects a task.
 * Another replica sends the owner a notice, because the owner may have the task only on disk.
 */

import { isCarillonError } from '../../../errors.ts'
import { type Correction, mayHaveConflict, nextCorrection } from '../../../model/task/actions/corrections.ts'
import { completeLog } from '../../../model/task/actions/inference.ts'
import { encodeInheritanceNotice } from '../../../model/task/steps/notices.ts'
import { setPaused } from '../../../model/task/transitions.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import type { LiveRecord } from '../live-run.ts'
import { processedUpToOf, setSkips, skipPausedOccurrences } from '../schedules/skips.ts'

/** A task needs at most one correction of each kind. */
const CORRECTIONS_MAX = 4

export class ActionCorrector {
  readonly #lifecycle: FeatureLifecycle
  #pending = new Set<LiveRecord>()
  #isCorrecting = false

  constructor(lifecycle: FeatureLifecycle) {
    this.#lifecycle = lifecycle
  }

  /** Checks the task after the current batch of changes, because the rest of the batch may resolve a difference. */
  check(record: LiveRecord): void {
    if (this.#isCorrecting || !mayHaveConflict(record) || this.#pending.has(record)) return
    if (this.#pending.size === 0) this.#lifecycle.context.clock.defer(() => this.#checkPending())
    this.#pending.add(record)
    record.pins++
  }

  #checkPending(): void {
    const { store, ownership } = this.#lifecycle.context
    const records = this.#pending
    this.#pending = new Set()
    for (const record of records) {
      record.pins--
      if (store.stored(record.range, record.id) !== record) continue
      if (ownership().owns(record.range)) this.#correct(record)
      else if (ownership().isReplicaOf(record.range)) this.#notifyOwner(record)
      store.release(record)
    }
  }

  #notifyOwner(record: LiveRecord): void {
    const { context, writer } = this.#lifecycle
    const correction = nextCorrection(record, context.now())
    if (correction === undefined) return
    const { id, life, rev, pausedVersion, actions: log } = record
    const state = [correction.kind, correction.hlc, rev, pausedVersion?.rev, log?.actions.length].join()
    const notice = encodeInheritanceNotice(id, life, { kind: 'check', state }, context.now())
    writer.writeWithFollowUps({ record }, [notice], () => undefined)
  }

  #correct({ range, id }: LiveRecord): void {
    const { store, now } = this.#lifecycle.context
    let count = 0
    this.#isCorrecting = true
    try {
      for (; count < CORRECTIONS_MAX; count++) {
        const record = store.recordIn(range, id)
        const correction = record && nextCorrection(record, now())
        if (record === undefined || correction === undefined) break
        record.actions = completeLog(record)
        this.#apply(record, correction)
      }
    } catch (error) {
      // The winning definition has no occurrence left.
      if (!isCarillonError(error, 'INVALID')) throw error
    } finally {
      this.#isCorrecting = false
    }
    const corrected = count > 0 ? store.inMemory(id) : undefined
    if (corrected !== undefined) this.#lifecycle.settle(corrected)
  }

  #apply(record: LiveRecord, correction: Correction): void {
    const lifecycle = this.#lifecycle
    const { store, host, now } = lifecycle.context
    const { hlc } = correction
    switch (correction.kind) {
      case 'cancel':
        return lifecycle.cancellation.cancelTask(record, hlc)
      case 'define':
        return host.followUps.reinstate(record, correction.definition, hlc)
      case 'skips':
        return setSkips({ store, lifecycle }, record, correction.skips, processedUpToOf(record, now()), hlc)
      case 'pause':
        if (!correction.paused)
          skipPausedOccurrences(lifecycle, record, Math.floor(Math.min(now(), hlc / 1000)))
        store.updated(record, setPaused(record, correction.paused, record.next, hlc, store.actorOf(record)))
        for (const run of record.runs)
          if (run.place !== 'idle' && record.isRunPaused(run)) host.dispatcher.withdraw(run)
    }
  }
}
