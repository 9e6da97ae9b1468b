/**
 * Reverts the failure of an at-least-once run whose attempt was only presumed lost. An owner cannot distinguish an
 * unreachable node from a crashed one, so it may fail that node's run as poison or as out of attempts.
 *
 * The node that has the attempt reopens the run in a new retry round, which wins the merge against the failure. Aborting
 * the attempt and accepting its late result would be wrong, because an aborted handler may return with its work undone.
 */

import {
  automaticResume,
  correctionAfterMerge,
  type PauseCorrection,
  type PauseSnapshot,
} from '../../model/task/automatic-pause.ts'
import { NEVER, NO_BYTES } from '../../model/task/record.ts'
import { endRun } from '../../model/task/transitions.ts'
import type { EngineContext } from './context.ts'
import { setCrashMark, wasLost } from './crash-marks.ts'
import type { Lifecycle } from './lifecycle.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'

interface SurvivingAttemptsParts extends Pick<EngineContext, 'store' | 'ownership' | 'now'> {
  readonly lifecycle: Lifecycle
}

/** An owner that receives this node's changes but still considers it dead could fail the run again without end. */
const REOPEN_COUNT_MAX = 5

export class SurvivingAttempts {
  readonly #parts: SurvivingAttemptsParts
  readonly #reopenCounts = new WeakMap<LiveRun, number>()
  /** The runs that were reopened in this turn and are not journaled yet. */
  readonly #reopened = new Set<LiveRun>()
  readonly #pauseCorrections = new Map<LiveRecord, PauseCorrection>()

  constructor(parts: SurvivingAttemptsParts) {
    this.#parts = parts
  }

  /** Called after a merge, before the attempts of the `ended` runs are aborted. */
  merged(record: LiveRecord, ended: readonly LiveRun[], pausedBefore: PauseSnapshot | undefined): void {
    if (record.gone) return
    for (const run of ended) if (this.#hasSurvived(run)) this.#reopen(run)
    // A dead task that has been reopened no longer expires.
    if (record.expiresAt !== NEVER && record.runs.some(run => !run.isFenced && record.isOpen(run)))
      record.expiresAt = NEVER
    const correction = pausedBefore && correctionAfterMerge(record, pausedBefore)
    if (correction !== undefined) this.#pauseCorrections.set(record, correction)
  }

  /** Journals the effects of this turn's merges. */
  endTurn(): void {
    if (this.#reopened.size === 0 && this.#pauseCorrections.size === 0) return
    for (const run of this.#reopened) this.#writeReopened(run)
    this.#reopened.clear()
    for (const [record, correction] of this.#pauseCorrections) this.#writePause(record, correction)
    this.#pauseCorrections.clear()
  }

  #hasSurvived(run: LiveRun): boolean {
    if (run.state !== 'failed' || run.isFenced || !wasLost(run)) return false
    // The attempt cannot continue after its steps have been compensated.
    if (run.steps?.isCompensating === true) return false
    const held = this.#parts.lifecycle.attempts.heldOutcomes.kindOf(run)
    return run.place === 'sent' || (run.place === 'idle' && held !== undefined && held !== 'fatal')
  }

  /** Unlike a manual retry, the new round grants no additional attempts. */
  #reopen(run: LiveRun): void {
    const count = this.#reopenCounts.get(run) ?? 0
    if (count >= REOPEN_COUNT_MAX) return
    this.#reopenCounts.set(run, count + 1)
    run.state = 'running'
    run.retryRound++
    run.endedAt = 0
    run.body = NO_BYTES
    setCrashMark(run, false)
    run.dispatchedStartCount = run.startCount
    run.dispatchedN = run.n
    this.#parts.store.removeResult(run.record)
    this.#reopened.add(run)
  }

  #writeReopened(run: LiveRun): void {
    const { store, lifecycle, now } = this.#parts
    const { record } = run
    const isUnwritten = run.state === 'running' && run.n === run.dispatchedN
    if (isUnwritten && record.cancelled) {
      // The task's cancellation arrived in the same turn, and its run state lost the merge against the new round.
      run.retryRound--
      endRun(run, 'cancelled', now(), NO_BYTES)
      if (!record.definition.recurring) store.history.add(record, run, true, true)
    }
    if (record.gone) return
    if (isUnwritten) lifecycle.writer.writeRun(run)
    const resume = automaticResume(record)
    if (resume !== undefined && !this.#pauseCorrections.has(record))
      this.#pauseCorrections.set(record, resume)
  }

  #writePause(record: LiveRecord, { replaces, paused, hlc }: PauseCorrection): void {
    const { store, ownership } = this.#parts
    const { range, id, pausedVersion } = record
    if (record.gone || store.recordIn(range, id) !== record || !ownership().isReplicaOf(range)) return
    if (pausedVersion?.rev !== replaces.rev || pausedVersion.hlc >= hlc) return
    record.paused = paused
    record.pausedVersion = { rev: replaces.rev, hlc, actor: store.actorOf(record) }
    store.updated(record, { register: 'paused' })
  }
}
