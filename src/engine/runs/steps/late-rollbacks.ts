/**
 * Compensates the late steps that other nodes report (late-steps.ts), at the task's owner. The steps join the run's
 * unfinished cleanup task. If there is none, a new cleanup task undoes only those steps.
 *
 * Invariant: exactly one rollback undoes each completed step of a rolled-back run. Two rules keep this.
 * - No step is missed. A report is done only if the run has the steps, has ended without a rollback, or a committed
 *   cleanup task covers the steps.
 * - No step is undone twice, although several nodes report it. The run and its cleanup tasks list the steps that they
 *   cover. Every owner finds those records, because they are retained and copied with the range for as long as a report
 *   can arrive (engine/store/record-retention.ts).
 */

import { POISON_FENCE } from '../../../model/task/compatibility-codec.ts'
import { cleanUpIdOf, lateCleanUpIdOf, rollbackIdOf } from '../../../model/task/ids/derived-ids.ts'
import { runIdOf } from '../../../model/task/ids/ids.ts'
import { isStrict } from '../../../model/task/policy/policy.ts'
import type { Run } from '../../../model/task/record.ts'
import type { RunEnd } from '../../../model/task/states.ts'
import { haveDifferentResults } from '../../../model/task/steps/divergence.ts'
import { CALL_KINDS, STEP_ENTRY_DEFAULTS, type StepEntry } from '../../../model/task/steps/entries.ts'
import { isCleanUp, isCoverageNote, NOTE, noteEntry, noteOf } from '../../../model/task/steps/notes.ts'
import {
  coverageNote,
  hasCoverageNote,
  isUndoable,
  uncoveredSteps,
} from '../../../model/task/steps/rollback.ts'
import type { Steps } from '../../../model/task/steps/steps.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { LiveRecord } from '../live-run.ts'
import type { OwnedTask } from '../ownership.ts'
import { errorCodeOf } from '../views.ts'
import { type CleanUps, encodeCleanUp, isBeginEntry, isCompleted, stepsOf } from './clean-ups.ts'
import { type ParsedReport, parseReport, type StepReport } from './step-report.ts'
import { readStoredRuns, type StoredRun } from './stored-run.ts'

type Verdict = 'roll back' | 'keep' | 'wait'

interface CleanUp extends StoredRun {
  readonly id: string
  /** True if the task was cancelled. Undefined if only its result is retained. */
  readonly isRevoked: boolean | undefined
}

interface EarlierCleanUps {
  readonly runs: readonly CleanUp[]
  /** True if one of the tasks shows that the run was rolled back. */
  readonly provesRollback: boolean
  /** True if the run has had no cleanup, because it had no steps at its end. */
  readonly isFirst: boolean
  readonly unusedId: string
}

export class LateRollbacks {
  readonly #lifecycle: FeatureLifecycle
  readonly #parts: RunContext
  readonly #cleanUps: CleanUps
  /** The tasks whose reports are being processed. One report at a time may choose the ID of a new cleanup. */
  readonly busy = new Set<string>()

  constructor(lifecycle: FeatureLifecycle, parts: RunContext, cleanUps: CleanUps) {
    this.#lifecycle = lifecycle
    this.#parts = parts
    this.#cleanUps = cleanUps
  }

  /** Resolves to false if the sender must repeat the report. */
  async receive(request: StepReport): Promise<boolean> {
    const report = parseReport(request, this.#parts.now())
    if (this.busy.has(request.id)) return false
    this.busy.add(request.id)
    try {
      return await this.#process(report)
    } finally {
      this.busy.delete(request.id)
    }
  }

  async #process(report: ParsedReport): Promise<boolean> {
    const { store, ownership } = this.#parts
    const { request, definition, of, steps } = report
    const { retained, runs } = await readStoredRuns(store, of.task)
    const deciding = request.successor ?? of
    const states = runs.filter(({ life, run }) => life === deciding.life && run.instant === deciding.instant)
    const own = states.find(({ end }) => end !== 'unknown')
    // Steps with the same key have the same idempotency key only if their runs have the same ID.
    const isSameRun = deciding.instant === of.instant && (deciding.life === of.life || of.firstLife)
    const ownSteps = isSameRun && own?.run.steps?.generation === steps.generation ? own.run.steps : undefined
    // The replay reaches the late steps only with the sender's results.
    for (const entry of ownSteps?.values() ?? [])
      if (!haveDifferentResults(entry, steps.get(entry.kind, entry.key))) steps.take(entry)
    const earlier = await this.#readCleanUps(report, retained?.definition.recurring === true, own?.end)
    await store.loadForEngine([of.task, earlier.unusedId, ...earlier.runs.map(({ id }) => id)])
    const range = store.rangeOf(of.task)
    const subject = store.changeTargetIn(range, isStrict(definition.policy))
    if (!ownership().ownsTask(subject) || !ownership().mayDecide(range)) return false

    const verdict = verdictOn(report, own, ownSteps, isSameRun && earlier.provesRollback)
    if (verdict !== 'roll back') return verdict === 'keep'
    // Only the surviving cleanup shows which steps of a discarded cleanup remain.
    if (isCleanUp(steps) && earlier.runs.length === 0) return true
    const late = uncoveredSteps(stepsToReport(steps), ...earlier.runs.map(({ run }) => run.steps))
    const open = earlier.runs.find(({ end }) => end === undefined)
    // A run that was cancelled during its first step needs a cleanup even without `undo`, for its `finally` blocks.
    const awaitsAttempt = earlier.isFirst && request.formerOwner === 'first-step' && own?.end !== 'failed'
    // The end of a superseded attempt does not count, because a later attempt may still be executing a step.
    const hasAttemptEnded = own?.end === 'cancelled' && (request.endedAttempt ?? -1) >= own.run.attempt
    const joinsOpen = open !== undefined && (request.formerOwner !== undefined || hasAttemptEnded)
    if (late.length === 0 && !awaitsAttempt && !joinsOpen) return true
    const task = store.inMemory(of.task)
    const run = task?.life === of.life ? task.findRun(of.instant) : undefined
    // A user has retried the run during the reads.
    if (run?.record.isOpen(run) === true) return false
    let cleanUp: LiveRecord | undefined
    this.#parts.commitLog().atomically(subject, () => {
      cleanUp = open
        ? this.#join(open.id, steps, late)
        : this.#create(subject, report, late, earlier, awaitsAttempt)
      if (hasAttemptEnded && cleanUp?.runs[0] !== undefined) this.#cleanUps.stopWaiting(cleanUp.runs[0])
      if (cleanUp === undefined || late.length === 0 || run?.state !== 'failed' || run.steps === undefined)
        return
      // A manual retry must not rely on the steps that the cleanup undoes.
      if (!run.steps.isCompensating) run.steps.add(failureEntry(run))
      run.steps.add(noteEntry(run.steps, NOTE.rollback, cleanUp.id))
      run.steps.add(coverageNote(steps))
      this.#lifecycle.writer.writeIncomingEntries(run)
    })
    return cleanUp !== undefined && this.#cleanUps.isCommitted(cleanUp)
  }

  async #readCleanUps(
    { request, of, steps }: ParsedReport,
    isRecurring: boolean,
    end: RunEnd | undefined,
  ): Promise<EarlierCleanUps> {
    const { task, life, firstLife, instant } = of
    const runId = runIdOf(task, life, firstLife, instant)
    const found = new Map<string, CleanUp>()
    const read = async (id: string): Promise<CleanUp | undefined> => {
      const { retained, runs } = await readStoredRuns(this.#parts.store, id)
      if (runs[0] !== undefined) found.set(id, { ...runs[0], id, isRevoked: retained?.cancelled })
      return found.get(id)
    }
    const firstId = cleanUpIdOf(task, runId)
    const first = await read(firstId)
    const rollbackId = noteOf<string>(steps, NOTE.rollback)
    if (rollbackId !== undefined) await read(rollbackId)
    let lastRound: CleanUp | undefined
    for (let round = request.retryRound; isRecurring; round++) {
      const cleanUp = await read(rollbackIdOf(task, runId, round))
      if (cleanUp === undefined) break
      // A manual retry has taken the steps back.
      if (cleanUp.isRevoked === true) found.delete(cleanUp.id)
      lastRound = cleanUp
    }
    let n = 1
    while (await read(lateCleanUpIdOf(task, runId, n))) n++
    const generationOf = ({ run }: CleanUp): number => run.steps?.generation ?? 0
    const hasRolledBack = lastRound?.run.steps !== undefined && hasCoverageNote(lastRound.run.steps)
    const proof = first ?? (hasRolledBack ? lastRound : undefined)
    // The task that records a cancellation executes no `finally` block, so it does not count as a cleanup.
    const isFirst =
      first === undefined && (lastRound === undefined || end === 'cancelled') && !hasCoverageNote(steps)
    return {
      runs: [...found.values()].filter(each => generationOf(each) >= steps.generation),
      provesRollback: proof?.isRevoked === false && generationOf(proof) <= steps.generation,
      isFirst,
      unusedId: isFirst ? firstId : lateCleanUpIdOf(task, runId, n),
    }
  }

  /** The report waits for the end of a cleanup that is running or has other results, because it would miss the steps. */
  #join(id: string, steps: Steps, late: readonly StepEntry[]): LiveRecord | undefined {
    const [cleanUp] = this.#parts.store.inMemory(id)?.runs ?? []
    const own = cleanUp?.steps
    if (cleanUp === undefined || own === undefined) return undefined
    if (cleanUp.state === 'running' || !cleanUp.record.isOpen(cleanUp)) return undefined
    if ([...steps.values()].some(entry => haveDifferentResults(entry, own.get(entry.kind, entry.key))))
      return undefined
    const added = entriesToUndo(steps, late).filter(
      ({ kind, key }) => own.get(kind === 'undo' ? 'step' : kind, key)?.state !== 'done',
    )
    if (added.length > 0) this.#cleanUps.addSteps(cleanUp, own.generation, added)
    return cleanUp.record
  }

  #create(
    subject: OwnedTask,
    { definition, of, steps }: ParsedReport,
    late: readonly StepEntry[],
    { runs, unusedId }: EarlierCleanUps,
    awaitsAttempt: boolean,
  ): LiveRecord | undefined {
    const { store, now } = this.#parts
    // The creation of a strict cleanup may still be waiting for its commit.
    if (store.inMemory(unusedId) !== undefined) return undefined
    // The steps with `always` that an earlier cleanup has executed are replayed last.
    for (const { run } of runs)
      for (const entry of run.steps?.values() ?? [])
        if (entry.kind === 'step' && steps.get('step', entry.key) === undefined)
          steps.take({ ...entry, order: steps.nextOrder, undo: false })
    const bytes = encodeCleanUp(definition, of, now(), unusedId)
    this.#cleanUps.createLate(subject, bytes, steps.generation, entriesToUndo(steps, late), awaitsAttempt)
    return store.inMemory(unusedId)
  }
}

/** A run that crashed its process or no longer matches its handler keeps its steps, so that it can resume after a fix. */
export function isRolledBack(run: Run, end: RunEnd | undefined): boolean {
  if (end !== 'failed') return end === 'cancelled'
  return run.fence !== POISON_FENCE && errorCodeOf(run.body) !== 'STEPS_CHANGED'
}

/** A cleanup that a merge has discarded did not undo the steps that its notes list, so the notes do not count. */
export function stepsToReport(steps: Steps): Steps {
  if (!isCleanUp(steps)) return steps
  return stepsOf(
    steps.generation,
    [...steps.values()].filter(entry => !isCoverageNote(entry)),
  )
}

/**
 * The owner's state of the run takes precedence over the sender's, unless the owner has not received the end yet.
 * `ownSteps` are the steps of the owner's run, if that run can repeat the reported ones.
 */
function verdictOn(
  report: ParsedReport,
  own: StoredRun | undefined,
  ownSteps: Steps | undefined,
  hasCleanUp: boolean,
): Verdict {
  const { request, definition, steps } = report
  if (own === undefined) return request.isRolledBack || hasCleanUp ? 'roll back' : 'keep'
  const { run, end } = own
  const isEndMissing = end === undefined && request.isRolledBack && run.retryRound <= request.retryRound
  if (isEndMissing) return 'wait'
  if ((run.steps?.generation ?? 0) > steps.generation) return 'keep'
  if (end === undefined) return isMissingSteps(report, ownSteps) ? 'wait' : 'keep'
  if (!isRolledBack(run, end)) return 'keep'
  // A run that failed before version 0.5.0 has no coverage note, so its own steps would count as late.
  const areOutsideRun =
    (request.formerOwner ?? request.successor) !== undefined || isStrict(definition.policy)
  const isKnownAsLate = end === 'cancelled' || request.isRolledBack || hasCoverageNote(steps) || areOutsideRun
  return isKnownAsLate ? 'roll back' : 'keep'
}

/** True if the open run could still be rolled back without a reported step. */
function isMissingSteps({ request, steps }: ParsedReport, ownSteps: Steps | undefined): boolean {
  const isCall = (entry: StepEntry): boolean =>
    isBeginEntry(entry) || (isCompleted(entry) && CALL_KINDS.includes(entry.kind))
  const needed =
    request.formerOwner === undefined ? uncoveredSteps(steps) : [...steps.values()].filter(isCall)
  return needed.some(({ kind, key }) => ownSteps?.get(kind, key)?.state !== 'done')
}

/** Returns the run's entries, with all steps except the late ones marked as undone. */
function entriesToUndo(steps: Steps, late: readonly StepEntry[]): StepEntry[] {
  const lateKeys = new Set(late.map(({ key }) => key))
  return [...steps.values()].flatMap(entry => {
    const { kind, key } = entry
    if (kind === 'undo') return []
    if (!isUndoable(entry) || lateKeys.has(key)) return [entry]
    return [entry, { ...STEP_ENTRY_DEFAULTS, kind: 'undo', key, state: 'done' } as const]
  })
}

export function failureEntry({ body, endedAt }: Run): StepEntry {
  return { ...STEP_ENTRY_DEFAULTS, kind: 'failure', key: '', state: 'done', at: endedAt, body }
}
