/**
 * Decides, at the task's owner, who undoes a step that has completed after a timeout (model/task/steps/timed-out.ts).
 *
 * Invariant: either the run's rollback or one reporting worker undoes the step. A run that can still be rolled back
 * stores the result. After the rollback, a finished cleanup task records which report may undo the step.
 * Tested by test/testing/steps/steps-timed-out.test.ts.
 */

import { CarillonError } from '../../../errors.ts'
import { cleanUpIdOf, lateCleanUpIdOf } from '../../../model/task/ids/derived-ids.ts'
import { runIdOf } from '../../../model/task/ids/ids.ts'
import { NO_BYTES, type Run } from '../../../model/task/record.ts'
import {
  jsonBody,
  parseEntryBody,
  STEP_ENTRY_DEFAULTS,
  type StepEntry,
} from '../../../model/task/steps/entries.ts'
import { parseStepKey, stepKeyOf } from '../../../model/task/steps/keys.ts'
import { droppedStepNoteKey, noteEntry } from '../../../model/task/steps/notes.ts'
import { hasUndoableStep, isUndoable, uncoveredSteps } from '../../../model/task/steps/rollback.ts'
import type { Steps } from '../../../model/task/steps/steps.ts'
import {
  callKeyOf,
  isRepeatedInTime,
  isTimedOutResult,
  type TimedOutVerdict,
} from '../../../model/task/steps/timed-out.ts'
import type { CallRequest } from '../../../model/wire/calls.ts'
import { isPoison } from '../crashes/crash-marks.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import type { OwnedTask } from '../ownership.ts'
import { errorCodeOf } from '../views.ts'
import { type CleanUps, encodeCleanUp, stepsOf } from './clean-ups.ts'
import { failureEntry, type LateRollbacks } from './late-rollbacks.ts'
import type { ResultChunks } from './result-chunks.ts'
import { parseSteps } from './step-report.ts'
import { endOf, readStoredRuns, type StoredRun } from './stored-run.ts'

interface Report extends CallRequest<'timed-out-step'> {
  readonly generation: number
  readonly begin: StepEntry
  readonly result: StepEntry
}

interface StepServices {
  readonly chunks: ResultChunks
  readonly cleanUps: CleanUps
  readonly lateRollbacks: Pick<LateRollbacks, 'busy'>
}

export class TimedOutSteps {
  readonly #lifecycle: FeatureLifecycle
  readonly #parts: RunContext
  readonly #services: StepServices

  constructor(lifecycle: FeatureLifecycle, parts: RunContext, services: StepServices) {
    this.#lifecycle = lifecycle
    this.#parts = parts
    this.#services = services
  }

  /** Throws INVALID if the report is malformed. */
  async receive(request: CallRequest<'timed-out-step'>): Promise<TimedOutVerdict> {
    const { id } = request
    const steps = parseSteps(id, request.steps, this.#parts.now())
    const begin = steps.get('begin', '')
    const result = [...steps.values()].find(entry => isTimedOutResult(entry) && isUndoable(entry))
    if (begin === undefined || result === undefined)
      throw new CarillonError('INVALID', `The report of a timed-out step of task "${id}" is incomplete.`)
    const { busy } = this.#services.lateRollbacks
    if (busy.has(id)) return 'wait'
    busy.add(id)
    try {
      return await this.#decide({ ...request, generation: steps.generation, begin, result })
    } finally {
      busy.delete(id)
    }
  }

  async #decide(report: Report): Promise<TimedOutVerdict> {
    const { store, ownership } = this.#parts
    const { id, life, instant, strict, generation, result } = report
    const { runs } = await readStoredRuns(store, id)
    const { cleanUps, unusedId } = await this.#readCleanUps(report)
    await store.loadForEngine([id, unusedId])
    const subject = store.changeTargetIn(store.rangeOf(id), strict)
    if (!ownership().ownsTask(subject) || !ownership().mayDecide(subject.range)) return 'wait'

    const claim = cleanUps
      .map(({ run }) => run.steps?.get('undo', result.key))
      .find(each => each !== undefined)
    if (claim !== undefined) return parseEntryBody(claim.body) === report.token ? 'undo' : 'done'
    const own = runs.find(
      each => each.life === life && each.run.instant === instant && each.end !== 'unknown',
    )
    if (own === undefined) return 'unknown'
    const { run, end } = own
    // `run.restart()` gives up the earlier steps, but a manual retry may have followed a rollback.
    if ((run.steps?.generation ?? 0) > generation) return run.retryRound > 0 ? 'unknown' : 'done'
    if (end === 'completed') return 'done'
    const record = store.inMemory(id)
    const live = record?.life === life && !record.gone ? record.findRun(instant) : undefined
    // The run has ended or was retried during the reads.
    if (live === undefined ? end === undefined : endOf(live) !== end) return 'wait'
    if (end === undefined || keepsStepsForRetry(run, strict))
      return live === undefined ? 'done' : this.#store(live, report)
    if (report.isOnce && hasSkippedRollback(own)) return 'done'
    if (isCovered(result, own, cleanUps)) return 'done'
    // The cancelled attempt may still complete the same step.
    if (cleanUps.some(each => each.end === undefined && each.run.attempt === 0)) return 'wait'
    if (store.inMemory(unusedId) !== undefined) return 'wait'
    return this.#claim(subject, report, unusedId, live)
  }

  async #readCleanUps({
    id,
    life,
    firstLife,
    instant,
    generation,
  }: Report): Promise<{ cleanUps: StoredRun[]; unusedId: string }> {
    const runId = runIdOf(id, life, firstLife, instant)
    const cleanUps: StoredRun[] = []
    for (let n = 0; ; n++) {
      const cleanUpId = n === 0 ? cleanUpIdOf(id, runId) : lateCleanUpIdOf(id, runId, n)
      const [found] = (await readStoredRuns(this.#parts.store, cleanUpId)).runs
      if (found === undefined && n > 0) return { cleanUps, unusedId: cleanUpId }
      if (found?.run.steps?.generation === generation) cleanUps.push(found)
    }
  }

  /** An attempt that is already running does not see the result. If that attempt fails the run, a cleanup undoes the step. */
  async #store(run: LiveRun, report: Report): Promise<TimedOutVerdict> {
    const { record, state } = run
    const { result, generation } = report
    // An at-most-once run gets no cleanup.
    if (state === 'running' && report.isOnce) return 'wait'
    if ((run.steps?.generation ?? 0) !== generation) return 'wait'
    if (run.steps !== undefined && isRepeatedInTime(result, run.steps)) return 'done'
    this.#parts.commitLog().atomically(record, () => {
      const steps = begunStepsOf(run, report)
      if (steps.get('step', result.key) === undefined) {
        this.#services.chunks.add(run, steps, result)
        // A replay need not call this step.
        steps.add(noteEntry(steps, droppedStepNoteKey(result), true))
      }
      this.#lifecycle.writer.writeIncomingEntries(run)
    })
    this.#lifecycle.settle(record)
    return (await this.#services.cleanUps.isCommitted(record)) ? 'done' : 'wait'
  }

  async #claim(
    subject: OwnedTask,
    report: Report,
    cleanUpId: string,
    run: LiveRun | undefined,
  ): Promise<TimedOutVerdict> {
    const { id, name, strict, generation, result, token } = report
    const { cleanUps } = this.#services
    const policy = { guarantee: strict ? 'exactly-once' : 'at-least-once', priority: 0 } as const
    const source = { name, policy, hasPayload: false, payload: NO_BYTES }
    const at = this.#parts.now()
    const definition = encodeCleanUp(source, { ...report, task: id }, at, cleanUpId)
    const claim: StepEntry = {
      ...STEP_ENTRY_DEFAULTS,
      kind: 'undo',
      key: result.key,
      state: 'done',
      at,
      body: jsonBody(token),
    }
    let record: LiveRecord | undefined
    this.#parts.commitLog().atomically(subject, () => {
      record = cleanUps.createFinished(subject, definition, stepsOf(generation, [claim]))
      if (run?.state !== 'failed' || run.steps?.isCompensating === true) return
      // A manual retry must not reuse the idempotency key of the undone step.
      begunStepsOf(run, report).add(failureEntry(run))
      this.#lifecycle.writer.writeIncomingEntries(run)
    })
    return record !== undefined && (await cleanUps.isCommitted(record)) ? 'undo' : 'wait'
  }
}

/** A run that has crashed its process or no longer matches its handler fails without a rollback. */
function keepsStepsForRetry({ state, body, fence }: Run, isFenced: boolean): boolean {
  return (
    state === 'failed' &&
    (isPoison({ state, body, fence, isFenced }) || errorCodeOf(body) === 'STEPS_CHANGED')
  )
}

/** An at-most-once run is rolled back only by its own attempt. */
function hasSkippedRollback({ run: { steps }, end }: StoredRun): boolean {
  return end === 'cancelled' || (steps !== undefined && hasUndoableStep(steps) && !steps.isCompensating)
}

/** A run whose first step has timed out has no steps yet. */
function begunStepsOf(run: LiveRun, { generation, begin }: Report): Steps {
  run.steps ??= stepsOf(generation, [])
  if (run.steps.version === 0) run.steps.add(begin)
  return run.steps
}

/** True if the run or one of its cleanups knows a completed execution of the step. */
function isCovered(result: StepEntry, own: StoredRun, cleanUps: readonly StoredRun[]): boolean {
  const known = [own, ...cleanUps].flatMap(({ run }) => run.steps ?? [])
  if (known.some(steps => steps.get('step', result.key) !== undefined || isRepeatedInTime(result, steps)))
    return true
  // The summary of a long run has only the hashes of its keys. Each attempt may have given the step a new key.
  const [name, count] = parseStepKey(callKeyOf(result.key))
  const keys = Array.from({ length: own.run.attempt + 1 }, (_, i) => stepKeyOf('step', name, count, i + 1))
  const executions = stepsOf(0, [result, ...keys.map(key => ({ ...result, key }))])
  return uncoveredSteps(executions, ...known).length < executions.size
}
