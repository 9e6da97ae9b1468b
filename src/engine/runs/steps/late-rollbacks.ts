/**
 * Compensates the late steps that other nodes report (late-steps.ts), at the task's owner. The steps join the run's
 * unfinished cleanup task. If there is none, a new cleanup task undoes only those steps.
 *
 * Several nodes report the same step, so the owner first looks for the step in the run's earlier cleanup tasks.
 */

import { CarillonError } from '../../../errors.ts'
import { ByteReader, tryDecode } from '../../../lib/bytes.ts'
import { POISON_FENCE } from '../../../model/task/compatibility-codec.ts'
import { type CancelledRun, Definition } from '../../../model/task/definition.ts'
import { cleanUpIdOf, lateCleanUpIdOf } from '../../../model/task/derived-ids.ts'
import { parseRunId, runIdOf } from '../../../model/task/ids.ts'
import { isStrict } from '../../../model/task/policy.ts'
import type { Run } from '../../../model/task/record.ts'
import { isRunEnd, type RunEnd } from '../../../model/task/states.ts'
import { haveDifferentResults } from '../../../model/task/steps/divergence.ts'
import { STEP_ENTRY_DEFAULTS, type StepEntry } from '../../../model/task/steps/entries.ts'
import { stepDisplayName } from '../../../model/task/steps/keys.ts'
import { isCleanUp, isCoverageNote, NOTE, noteEntry, noteOf } from '../../../model/task/steps/notes.ts'
import {
  coverageNote,
  hasCoverageNote,
  isUndoable,
  uncoveredSteps,
} from '../../../model/task/steps/rollback.ts'
import type { Steps } from '../../../model/task/steps.ts'
import type { RunView } from '../../../model/task/views.ts'
import { decodeSteps, shiftToClock } from '../../../model/wire/steps.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { LiveRecord } from '../live-run.ts'
import type { OwnedTask } from '../ownership.ts'
import { errorCodeOf } from '../views.ts'
import { type CleanUps, encodeCleanUp, stepsOf } from './clean-ups.ts'
import type { LateReport } from './late-reports.ts'
import { readStoredRuns, type StoredRun } from './stored-run.ts'

type Verdict = 'roll back' | 'keep' | 'wait'

interface Report {
  readonly request: LateReport
  readonly definition: Definition
  readonly of: CancelledRun
  readonly steps: Steps
}

interface EarlierCleanUps {
  readonly runs: ReadonlyArray<StoredRun & { readonly id: string }>
  /** The finished cleanups that only other replicas know. Undefined if a replica may know more. */
  readonly atReplicas: readonly RunView[] | undefined
  readonly unusedId: string
}

/** The view of a finished run with more steps may be truncated, because hidden entries count towards the summary's limit. */
const COMPLETE_VIEW_STEPS_MAX = 25

export class LateRollbacks {
  readonly #lifecycle: FeatureLifecycle
  readonly #parts: RunContext
  readonly #cleanUps: CleanUps
  /** The tasks whose reports are being processed. */
  readonly #busy = new Set<string>()

  constructor(lifecycle: FeatureLifecycle, parts: RunContext, cleanUps: CleanUps) {
    this.#lifecycle = lifecycle
    this.#parts = parts
    this.#cleanUps = cleanUps
  }

  /** Resolves to false if the sender must repeat the report. */
  async receive(request: LateReport): Promise<boolean> {
    const report = parseReport(request, this.#parts.now())
    if (this.#busy.has(request.id)) return false
    this.#busy.add(request.id)
    try {
      return await this.#process(report)
    } finally {
      this.#busy.delete(request.id)
    }
  }

  async #process(report: Report): Promise<boolean> {
    const { store, ownership } = this.#parts
    const { request, definition, of, steps } = report
    const { runs } = await readStoredRuns(store, of.task)
    const deciding = request.method === 'superseded-steps' ? request : of
    const own = runs.find(({ life, run }) => life === deciding.life && run.instant === deciding.instant)
    // Steps with the same key have the same idempotency key only if their runs have the same ID.
    const isSameRun = deciding.instant === of.instant && (deciding.life === of.life || of.firstLife)
    const ownSteps = isSameRun && own?.run.steps?.generation === steps.generation ? own.run.steps : undefined
    // The replay reaches the late steps only with the sender's results.
    for (const entry of ownSteps?.values() ?? [])
      if (!haveDifferentResults(entry, steps.get(entry.kind, entry.key))) steps.take(entry)
    const needsReplicas = own === undefined && request.method === 'superseded-steps'
    const verdictOfReplicas = needsReplicas ? await this.#askReplicas(of.task, deciding.instant) : undefined
    const earlier = await this.#readCleanUps(report)
    await store.loadForEngine([of.task, earlier.unusedId, ...earlier.runs.map(({ id }) => id)])
    const range = store.rangeOf(of.task)
    const subject = store.changeTargetIn(range, isStrict(definition.policy))
    if (!ownership().ownsTask(subject) || !ownership().mayDecide(range)) return false

    const verdict =
      request.method === 'late-steps'
        ? verdictOn(request, steps, own)
        : (verdictOfReplicas ?? verdictOnSuperseded(steps, own, ownSteps))
    if (verdict !== 'roll back') return verdict === 'keep'
    // Only the surviving cleanup shows which steps of a discarded cleanup remain.
    if (isCleanUp(steps) && earlier.runs.length === 0) return true
    const { atReplicas } = earlier
    if (atReplicas === undefined) return false
    const late = uncoveredSteps(stepsToReport(steps), ...earlier.runs.map(({ run }) => run.steps)).filter(
      step => !atReplicas.some(cleanUp => mayHaveUndone(cleanUp, step)),
    )
    if (late.length === 0) return true
    const task = store.inMemory(of.task)
    const run = task?.life === of.life ? task.findRun(of.instant) : undefined
    // A user has retried the run during the reads.
    if (run?.record.isOpen(run) === true) return false
    let cleanUp: LiveRecord | undefined
    this.#parts.commitLog().atomically(subject, () => {
      const open = earlier.runs.find(({ end }) => end === undefined)
      cleanUp = open ? this.#join(open.id, steps, late) : this.#create(subject, report, late, earlier)
      if (cleanUp === undefined || run?.state !== 'failed' || run.steps === undefined) return
      // A manual retry must not rely on the steps that the cleanup undoes.
      if (!run.steps.isCompensating) run.steps.add(failureEntry(run))
      run.steps.add(noteEntry(run.steps, NOTE.rollback, cleanUp.id))
      run.steps.add(coverageNote(steps))
      this.#lifecycle.writer.writeIncomingEntries(run)
    })
    return cleanUp !== undefined && this.#cleanUps.isCommitted(cleanUp)
  }

  /** An owner that received the range after the run's end has no record of the run. */
  async #askReplicas(task: string, instant: number): Promise<Verdict> {
    const { runs, isWhole } = await this.#parts.host.runsAtReplicas(task)
    const states = runs.filter(({ id }) => parseRunId(id)?.instant === instant).map(({ state }) => state)
    if (states.includes('completed')) return 'keep'
    if (states.includes('cancelled')) return 'roll back'
    return isWhole ? 'keep' : 'wait'
  }

  /** A superseded attempt also reports steps that a cleanup has received, and that cleanup may predate this owner. */
  async #readCleanUps({ request, of, steps }: Report): Promise<EarlierCleanUps> {
    const { task, life, firstLife, instant } = of
    const runId = runIdOf(task, life, firstLife, instant)
    const runs: Array<StoredRun & { id: string }> = []
    const atReplicas: RunView[] = []
    let isComplete = true
    const readAtReplicas = async (id: string): Promise<boolean> => {
      const { runs: views, isWhole } = await this.#parts.host.runsAtReplicas(id)
      const ended = views.filter(({ state }) => isRunEnd(state))
      const end = ended.find(view => view.steps !== undefined) ?? ended[0]
      if (end !== undefined) atReplicas.push(end)
      else if (views.length > 0 || !isWhole) isComplete = false
      return end !== undefined
    }
    const read = async (id: string): Promise<boolean> => {
      const [found] = (await readStoredRuns(this.#parts.store, id)).runs
      if (found !== undefined && (found.run.steps?.generation ?? 0) >= steps.generation)
        runs.push({ ...found, id })
      return found !== undefined || (request.method === 'superseded-steps' && readAtReplicas(id))
    }
    const first = cleanUpIdOf(task, runId)
    const rollback = noteOf<string>(steps, NOTE.rollback)
    // A run that was cancelled before its first step has no cleanup yet. remote-steps.ts would use the same ID.
    const isFirstUnused = !(await read(first)) && !hasCoverageNote(steps)
    if (rollback !== undefined) await read(rollback)
    for (let n = 1; ; n++) {
      const id = lateCleanUpIdOf(task, runId, n)
      if (await read(id)) continue
      return { runs, atReplicas: isComplete ? atReplicas : undefined, unusedId: isFirstUnused ? first : id }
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
    { definition, of, steps }: Report,
    late: readonly StepEntry[],
    { runs, unusedId }: EarlierCleanUps,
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
    this.#cleanUps.createLate(subject, bytes, steps.generation, entriesToUndo(steps, late), false)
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

/** The owner's state of the run takes precedence over the sender's, unless the owner has not received the end yet. */
function verdictOn(
  report: Extract<LateReport, { method: 'late-steps' }>,
  steps: Steps,
  own: StoredRun | undefined,
): Verdict {
  if (own === undefined || own.end === 'unknown') return report.isRolledBack ? 'roll back' : 'keep'
  const { run, end } = own
  if (end === undefined) return report.isRolledBack && run.retryRound <= report.retryRound ? 'wait' : 'keep'
  if (!isRolledBack(run, end) || (run.steps?.generation ?? 0) > steps.generation) return 'keep'
  return report.isRolledBack || hasCoverageNote(steps) ? 'roll back' : 'keep'
}

/** An open run may still be rolled back without the steps. `ownSteps` are its steps, if they can repeat the reported ones. */
function verdictOnSuperseded(steps: Steps, own: StoredRun | undefined, ownSteps: Steps | undefined): Verdict {
  if (own === undefined || (own.run.steps?.generation ?? 0) > steps.generation) return 'keep'
  if (own.end !== undefined) return isRolledBack(own.run, own.end) ? 'roll back' : 'keep'
  return uncoveredSteps(steps).every(({ key }) => ownSteps?.get('step', key)?.state === 'done')
    ? 'keep'
    : 'wait'
}

/** In doubt, the step counts as undone, because a second compensation is worse than none. */
function mayHaveUndone({ steps }: RunView, step: StepEntry): boolean {
  if (steps === undefined || steps.length > COMPLETE_VIEW_STEPS_MAX) return true
  return steps.some(({ name, state }) => name === stepDisplayName(step) && state === 'completed')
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

function failureEntry({ body, endedAt }: Run): StepEntry {
  return { ...STEP_ENTRY_DEFAULTS, kind: 'failure', key: '', state: 'done', at: endedAt, body }
}

function parseReport(request: LateReport, now: number): Report {
  const bytes = new Uint8Array(Buffer.from(request.cleanUp, 'base64'))
  const definition = tryDecode(() => new Definition(new ByteReader(bytes), bytes.length))
  const message = tryDecode(() => decodeSteps(Buffer.from(request.steps, 'base64')))
  const of = definition?.extras?.cleansUp
  if (definition === undefined || message === undefined || of?.task !== request.id)
    throw new CarillonError('INVALID', `The late steps of task "${request.id}" are malformed.`)
  const entries = message.entries.map(entry => shiftToClock(entry, message.now, now))
  return { request, definition, of, steps: stepsOf(message.generation, entries) }
}
