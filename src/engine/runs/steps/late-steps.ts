/**
 * Reports late steps to the task's owner, which compensates them (late-rollbacks.ts). A step is late if the run's rollback
 * may not know it. A cut-off node, a former owner or an aborted attempt can complete such a step.
 *
 * Every node that sees a late step reports it, because the owner may never receive the step through replication.
 * Replication never adds the steps of a superseded strict attempt, or of a generation that has lost a merge.
 *
 * Tested by test/engine/mesh/steps/late-steps.slow.test.ts.
 */

import { CALL_KINDS } from '../../../model/task/steps/entries.ts'
import { isCoverageNote } from '../../../model/task/steps/notes.ts'
import {
  coverageNote,
  hasCoverageNote,
  hasUndoableStep,
  uncoveredSteps,
} from '../../../model/task/steps/rollback.ts'
import { Steps } from '../../../model/task/steps/steps.ts'
import { encodeSteps, type StepsMessage } from '../../../model/wire/steps.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import {
  type CleanUps,
  cleanUpDefinition,
  isBeginEntry,
  isCompleted,
  mayNeedCleanUp,
  stepsOf,
} from './clean-ups.ts'
import { LateReports } from './late-reports.ts'
import { isRolledBack, stepsToReport } from './late-rollbacks.ts'
import type { StepReport } from './step-report.ts'
import { endOf } from './stored-run.ts'

export class LateSteps {
  readonly reports: LateReports
  readonly #parts: RunContext
  readonly #cleanUps: CleanUps
  readonly #startedAt: number
  /** The runs whose reports are stored after this turn. */
  readonly #changed = new Set<LiveRun>()
  readonly #reportKeys = new WeakMap<LiveRun, Uint8Array>()
  /** The steps that aborted attempts have completed. They are not part of their runs. */
  readonly #afterAbort = new WeakMap<LiveRun, Steps>()
  /** For the run of a generation that has lost a merge, the run that takes its place. */
  readonly #successors = new WeakMap<LiveRun, { readonly life: number; readonly instant: number }>()
  /** The runs whose attempts have completed steps after this node lost the task, with the first of those steps. */
  readonly #atFormerOwner = new WeakMap<LiveRun, StepReport['formerOwner']>()
  /** The strict runs that another node has cancelled. Their drafts on this node do not show the cancellation. */
  readonly #cancelledElsewhere = new WeakSet<LiveRun>()
  /** The numbers of the cancelled attempts that have ended here, and for which the owner's cleanup may be waiting. */
  readonly #endedAttempts = new WeakMap<LiveRun, number>()

  constructor(parts: RunContext, cleanUps: CleanUps) {
    this.#parts = parts
    this.#cleanUps = cleanUps
    this.#startedAt = parts.clock.now()
    this.reports = new LateReports(parts)
  }

  stop(): void {
    this.reports.stop()
    this.#changed.clear()
  }

  /** Called after a change or a copied record from another node has been merged. */
  merged(record: LiveRecord, forgotten: readonly LiveRun[]): void {
    for (const run of record.runs) {
      if (run.steps === undefined || run.isFenced || !mayNeedCleanUp(run)) continue
      // A copy can end a run without its outcome.
      const end = endOf(run)
      // A completion withdraws an earlier report.
      if (this.#reportKeys.has(run) || end === 'unknown' || isRolledBack(run, end)) this.#check(run)
    }
    if (forgotten.length > 0) this.dropped(forgotten)
  }

  /**
   * Called for runs that leave this node without an outcome. Only the owner can tell whether they were rolled back. If
   * both sides have cancelled a run, one side's cleanup leaves in this way.
   */
  dropped(runs: readonly LiveRun[]): void {
    for (const run of runs)
      if (run.steps !== undefined && run.endedAt === 0 && !run.isFenced) this.#check(run)
  }

  /** Called when both sides of a partition have created the task, and `winner` replaces `loser`. */
  superseded(loser: LiveRecord, { life, definition, runs }: LiveRecord): void {
    for (const run of loser.runs) {
      if (run.steps === undefined || run.isFenced || endOf(run) !== undefined || !mayNeedCleanUp(run))
        continue
      const instant = definition.recurring || run.manual ? run.instant : (runs[0]?.instant ?? definition.at)
      this.#successors.set(run, { life, instant })
      this.#check(run)
    }
  }

  /** Called for steps that may never become part of their run. */
  completedAfterAbort(run: LiveRun, { generation, entries }: StepsMessage): void {
    if (!mayNeedCleanUp(run)) return
    const steps = this.#afterAbort.get(run) ?? new Steps()
    steps.merge(stepsOf(generation, entries.filter(isCompleted)))
    this.#afterAbort.set(run, steps)
    this.#check(run)
  }

  /**
   * Called for the steps of an attempt whose run this node cannot change. Steps without `undo` are reported too, because
   * they decide which `finally` blocks a cleanup reaches.
   */
  completedAtFormerOwner(run: LiveRun, { entries }: StepsMessage, isAborted: boolean): void {
    const completed = entries.filter(isCompleted)
    const isFirst = completed.some(isBeginEntry)
    if (!mayNeedCleanUp(run) || (!isFirst && !completed.some(({ kind }) => CALL_KINDS.includes(kind)))) return
    // A strict attempt that continues sends its steps to the run (strict/attempt-handover.ts).
    if (run.isFenced && !isAborted && !isFirst) return
    if (isFirst || !this.#atFormerOwner.has(run))
      this.#atFormerOwner.set(run, isFirst ? 'first-step' : 'later-step')
    this.#check(run)
  }

  cancelledElsewhere(run: LiveRun): void {
    this.#cancelledElsewhere.add(run)
  }

  /** Called when the handler of an aborted attempt has returned. Only a report tells another owner to stop waiting. */
  attemptEnded(run: LiveRun, attempt: number): void {
    const isCancelled = run.state === 'cancelled' || this.#cancelledElsewhere.has(run)
    const hasSteps = (run.steps?.version ?? 0) > 0 || this.#atFormerOwner.has(run)
    if (!isCancelled || !hasSteps || !mayNeedCleanUp(run) || this.#cleanUps.awaitsAttempt(run)) return
    this.#endedAttempts.set(run, Math.max(attempt, this.#endedAttempts.get(run) ?? 0))
    this.#check(run)
  }

  /** Reports the run if it has steps that no known rollback covers, or if the owner may be waiting for its attempt. */
  #check(run: LiveRun): void {
    const { store, clock } = this.#parts
    if (!store.options.replicated || this.#changed.has(run)) return
    const isReported =
      this.#reportKeys.has(run) || this.#atFormerOwner.has(run) || this.#endedAttempts.has(run)
    if (!isReported && uncoveredSteps(this.#stepsOf(run)).length === 0) return
    if (this.#changed.add(run).size === 1) clock.defer(() => this.#storeReports())
  }

  #stepsOf(run: LiveRun): Steps {
    const merged = new Steps()
    const afterAbort = this.#afterAbort.get(run)
    for (const each of [run.steps, afterAbort]) if (each !== undefined) merged.merge(each)
    if (!run.isFenced) return stepsToReport(merged)
    // The note of a strict run may stem from an end that was never committed.
    const steps = stepsOf(
      merged.generation,
      [...merged.values()].filter(entry => !isCoverageNote(entry)),
    )
    // The other steps of a strict attempt are committed, so every rollback covers them.
    const committed = [...steps.values()].filter(({ kind, key }) => afterAbort?.get(kind, key) === undefined)
    const covered = stepsOf(steps.generation, committed)
    if (hasUndoableStep(covered)) steps.take(coverageNote(covered))
    return steps
  }

  #storeReports(): void {
    for (const run of this.#changed) {
      const key = this.reports.replace(this.#reportKeys.get(run), this.#reportOf(run))
      if (key === undefined) this.#reportKeys.delete(run)
      else this.#reportKeys.set(run, key)
    }
    this.#changed.clear()
    this.reports.flush()
  }

  #reportOf(run: LiveRun): StepReport | undefined {
    const { now } = this.#parts
    const steps = this.#stepsOf(run)
    const [late] = uncoveredSteps(steps)
    const formerOwner = this.#atFormerOwner.get(run)
    const endedAttempt = this.#endedAttempts.get(run)
    if (run.state === 'completed' && !run.isFenced) return undefined
    if ((late ?? formerOwner ?? endedAttempt) === undefined) return undefined
    const isLocal = late !== undefined && this.#afterAbort.get(run)?.get('step', late.key) !== undefined
    const entries = [...steps.values()]
      .filter(({ kind }) => kind !== 'message')
      .map(entry => (late && run.steps?.divergence?.seenBy(late, entry, isLocal)) ?? entry)
    const message = { now: now(), number: 0, generation: steps.generation, entries, children: [], tried: [] }
    return {
      method: 'step-report',
      id: run.record.definition.extras?.cleansUp?.task ?? run.record.id,
      steps: Buffer.from(encodeSteps(message)).toString('base64'),
      cleanUp: Buffer.from(cleanUpDefinition(run, now())).toString('base64'),
      retryRound: run.retryRound,
      isRolledBack: this.#knowsRollback(run, steps),
      formerOwner,
      endedAttempt,
      successor: this.#successors.get(run),
    }
  }

  /** True if this node knows that the run was rolled back, and which steps that rollback has covered. */
  #knowsRollback(run: LiveRun, steps: Steps): boolean {
    if (!run.isFenced) return isRolledBack(run, endOf(run)) && this.#knowsCoverage(run, steps)
    return this.#atFormerOwner.get(run) === 'first-step' && this.#cleanUps.isKnownAsCancelled(run)
  }

  /** A run lacks the note if the node that ended it knew no steps, or if that node ran a release before 0.5.0. */
  #knowsCoverage({ endedAt, record }: LiveRun, steps: Steps): boolean {
    const at = endedAt || (record.cancelVersion?.hlc ?? 0) / 1000
    return hasCoverageNote(steps) || at > this.#startedAt
  }
}
