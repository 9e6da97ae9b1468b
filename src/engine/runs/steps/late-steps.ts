/**
 * Reports late steps to the task's owner, which compensates them (late-rollbacks.ts). A step is late if it has an `undo`
 * function, and the node that rolled the run back did not know the step. A cut-off node or an aborted attempt can
 * complete such a step.
 *
 * Every node that sees a late step reports it, because the owner may never receive the step through replication.
 * Replication never adds the steps of a superseded strict attempt, or of a generation that has lost a merge. The report of
 * such steps therefore waits until the surviving run has ended or has repeated them.
 *
 * Tested by test/engine/mesh/late-steps.slow.test.ts.
 */

import { isCoverageNote } from '../../../model/task/steps/notes.ts'
import {
  coverageNote,
  hasCoverageNote,
  hasUndoableStep,
  uncoveredSteps,
} from '../../../model/task/steps/rollback.ts'
import { Steps } from '../../../model/task/steps.ts'
import { encodeSteps, type StepsMessage } from '../../../model/wire/steps.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import { cleanUpDefinition, isCompleted, mayNeedCleanUp, stepsOf } from './clean-ups.ts'
import { type LateReport, LateReports } from './late-reports.ts'
import { isRolledBack, stepsToReport } from './late-rollbacks.ts'
import { endOf } from './stored-run.ts'

export class LateSteps {
  readonly reports: LateReports
  readonly #parts: RunContext
  readonly #startedAt: number
  /** The runs whose reports are stored after this turn. */
  readonly #changed = new Set<LiveRun>()
  readonly #reportKeys = new WeakMap<LiveRun, Uint8Array>()
  /** The steps that aborted attempts have completed. They are not part of their runs. */
  readonly #afterAbort = new WeakMap<LiveRun, Steps>()
  /** For the run of a generation that has lost a merge, the run that takes its place. */
  readonly #successors = new WeakMap<LiveRun, { readonly life: number; readonly instant: number }>()

  constructor(parts: RunContext) {
    this.#parts = parts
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
      if (run.steps === undefined || run.isFenced) continue
      if (this.#reportKeys.has(run) || (isRolledBack(run, endOf(run)) && mayNeedCleanUp(run)))
        this.#check(run)
    }
    if (forgotten.length > 0) this.dropped(forgotten)
  }

  /**
   * Called for runs that leave this node without an outcome. Only the owner can tell whether they were rolled back. If
   * both sides have cancelled a run, one side's cleanup leaves in this way.
   */
  dropped(runs: readonly LiveRun[]): void {
    for (const run of runs) if (run.steps !== undefined && run.endedAt === 0) this.check(run)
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

  /** Reports the run if it has steps that no known rollback covers. */
  check(run: LiveRun): void {
    if (!run.isFenced) this.#check(run)
  }

  #check(run: LiveRun): void {
    const { store, clock } = this.#parts
    if (!store.options.replicated || this.#changed.has(run)) return
    if (!this.#reportKeys.has(run) && uncoveredSteps(this.#stepsOf(run)).length === 0) return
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

  #reportOf(run: LiveRun): LateReport | undefined {
    const { now } = this.#parts
    const steps = this.#stepsOf(run)
    const [late] = uncoveredSteps(steps)
    if ((run.state === 'completed' && !run.isFenced) || late === undefined) return undefined
    const isLocal = this.#afterAbort.get(run)?.get('step', late.key) !== undefined
    const entries = [...steps.values()]
      .filter(({ kind }) => kind !== 'message')
      .map(entry => run.steps?.divergence?.seenBy(late, entry, isLocal) ?? entry)
    const message = { now: now(), number: 0, generation: steps.generation, entries, children: [], tried: [] }
    const report = {
      id: run.record.definition.extras?.cleansUp?.task ?? run.record.id,
      steps: Buffer.from(encodeSteps(message)).toString('base64'),
      cleanUp: Buffer.from(cleanUpDefinition(run, now())).toString('base64'),
    }
    const successor = run.isFenced
      ? { life: run.record.life, instant: run.instant }
      : this.#successors.get(run)
    if (successor !== undefined) return { method: 'superseded-steps', ...report, ...successor }
    const isKnownAsRolledBack = isRolledBack(run, endOf(run)) && this.#knowsCoverage(run, steps)
    return { method: 'late-steps', ...report, retryRound: run.retryRound, isRolledBack: isKnownAsRolledBack }
  }

  /** A run lacks the note if the node that ended it knew no steps, or if that node ran a release before 0.5.0. */
  #knowsCoverage({ endedAt, record }: LiveRun, steps: Steps): boolean {
    const at = endedAt || (record.cancelVersion?.hlc ?? 0) / 1000
    return hasCoverageNote(steps) || at > this.#startedAt
  }
}
