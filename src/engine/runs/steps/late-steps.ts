/**
 * Reports late steps to the task's owner, which compensates them (late-rollbacks.ts). A step is late if it has an `undo`
 * function, and the node that rolled the run back did not know the step. A cut-off node or an aborted attempt can
 * complete such a step.
 *
 * Every node that sees a late step reports it, because the owner may never receive the step through replication.
 * Tested by test/engine/mesh/late-steps.slow.test.ts.
 */

import { isCarillonError } from '../../../errors.ts'
import { EarliestTimer } from '../../../lib/earliest-timer.ts'
import { hasCoverageNote, uncoveredSteps } from '../../../model/task/steps/rollback.ts'
import { Steps } from '../../../model/task/steps.ts'
import type { CallRequest } from '../../../model/wire/calls.ts'
import { encodeSteps, type StepsMessage } from '../../../model/wire/steps.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import { cleanUpDefinition, isCompleted, mayNeedCleanUp, stepsOf } from './clean-ups.ts'
import { isRolledBack, stepsToReport } from './late-rollbacks.ts'
import { endOf } from './stored-run.ts'

/** A report waits this long, so that the run's other changes arrive first. It is repeated at the same interval. */
const REPORT_DELAY_MS = 2000
const REPORT_TIMEOUT_MS = 86_400_000
const CONCURRENT_REPORTS = 32
/** A range copy can drop any number of runs. Their reports are omitted while this many reports are waiting. */
const DROPPED_RUNS_MAX = 10_000

export class LateSteps {
  readonly #parts: RunContext
  readonly #startedAt: number
  readonly #timer: EarliestTimer
  /** The runs to report, with the monotonic time at which each last changed. */
  readonly #waiting = new Map<LiveRun, number>()
  /** The steps that aborted attempts have completed. They are not part of their runs. */
  readonly #afterAbort = new WeakMap<LiveRun, Steps>()
  #isReporting = false

  constructor(parts: RunContext) {
    this.#parts = parts
    this.#startedAt = parts.clock.now()
    this.#timer = new EarliestTimer(parts.clock, () => void this.#reportWaiting().catch(parts.failed))
  }

  stop(): void {
    this.#timer.stop()
    this.#waiting.clear()
  }

  /** Called after a change or a copied record from another node has been merged. */
  merged(record: LiveRecord, forgotten: readonly LiveRun[]): void {
    for (const run of record.runs)
      if (run.steps !== undefined && isRolledBack(run, endOf(run)) && mayNeedCleanUp(run)) this.check(run)
    if (forgotten.length > 0) this.dropped(forgotten)
  }

  /**
   * Called for runs that leave this node without an outcome. Only the owner can tell whether they were rolled back. If
   * both sides have cancelled a run, one side's cleanup leaves in this way.
   */
  dropped(runs: readonly LiveRun[]): void {
    for (const run of runs)
      if (run.steps !== undefined && run.endedAt === 0 && this.#waiting.size < DROPPED_RUNS_MAX)
        this.check(run)
  }

  completedAfterAbort(run: LiveRun, { generation, entries }: StepsMessage): void {
    if (!mayNeedCleanUp(run)) return
    const steps = this.#afterAbort.get(run) ?? new Steps()
    steps.merge(stepsOf(generation, entries.filter(isCompleted)))
    this.#afterAbort.set(run, steps)
    this.check(run)
  }

  /** Reports the run if it has steps that no known rollback covers. */
  check(run: LiveRun): void {
    const { store, clock } = this.#parts
    if (!store.options.replicated || run.isFenced) return
    if (!this.#waiting.has(run) && uncoveredSteps(this.#stepsOf(run)).length === 0) return
    this.#waiting.set(run, clock.monotonic())
    this.#scheduleReports()
  }

  #stepsOf(run: LiveRun): Steps {
    const steps = new Steps()
    for (const each of [run.steps, this.#afterAbort.get(run)]) if (each !== undefined) steps.merge(each)
    return stepsToReport(steps)
  }

  #scheduleReports(): void {
    if (!this.#isReporting && this.#waiting.size > 0)
      this.#timer.fireBy(this.#parts.clock.monotonic() + REPORT_DELAY_MS)
  }

  async #reportWaiting(): Promise<void> {
    const { clock } = this.#parts
    const due = [...this.#waiting].filter(([, at]) => at + REPORT_DELAY_MS <= clock.monotonic()).values()
    const reportDue = async (): Promise<void> => {
      for (const [run, at] of due) {
        if (this.#waiting.get(run) !== at) continue
        const isDone = clock.monotonic() > at + REPORT_TIMEOUT_MS || (await this.#report(run))
        if (isDone && this.#waiting.get(run) === at) this.#waiting.delete(run)
      }
    }
    this.#isReporting = true
    await Promise.all(Array.from({ length: CONCURRENT_REPORTS }, reportDue))
    this.#isReporting = false
    this.#scheduleReports()
  }

  /** Resolves to false if the report must be repeated. */
  async #report(run: LiveRun): Promise<boolean> {
    const { host, now } = this.#parts
    const steps = this.#stepsOf(run)
    const [late] = uncoveredSteps(steps)
    if (run.state === 'completed' || late === undefined) return true
    const isLocal = this.#afterAbort.get(run)?.get('step', late.key) !== undefined
    const entries = [...steps.values()]
      .filter(({ kind }) => kind !== 'message')
      .map(entry => run.steps?.divergence?.seenBy(late, entry, isLocal) ?? entry)
    const message = { now: now(), number: 0, generation: steps.generation, entries, children: [], tried: [] }
    const request: CallRequest<'late-steps'> = {
      method: 'late-steps',
      id: run.record.definition.extras?.cleansUp?.task ?? run.record.id,
      retryRound: run.retryRound,
      isRolledBack: isRolledBack(run, endOf(run)) && this.#knowsCoverage(run, steps),
      steps: Buffer.from(encodeSteps(message)).toString('base64'),
      cleanUp: Buffer.from(cleanUpDefinition(run, now())).toString('base64'),
    }
    try {
      return (await host.askOwner<'late-steps'>(request)).isDone
    } catch (error) {
      if (!isCarillonError(error)) throw error
      return false
    }
  }

  /** A run lacks the note if the node that ended it knew no steps, or if that node ran a release before 0.5.0. */
  #knowsCoverage({ endedAt, record }: LiveRun, steps: Steps): boolean {
    const at = endedAt || (record.cancelVersion?.hlc ?? 0) / 1000
    return hasCoverageNote(steps) || at > this.#startedAt
  }
}
