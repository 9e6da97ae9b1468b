/** Prepares the workflow steps of a failed or blocked run for a manual retry. */

import { CarillonError } from '../../../errors.ts'
import type { Update } from '../change.ts'
import type { Run } from '../record.ts'
import { isRunEnd } from '../states.ts'
import {
  awaitedChildrenOf,
  CALL_KINDS,
  isAbandonedEntry,
  isVisibleStep,
  NO_BODY,
  STEP_ENTRY_DEFAULTS,
  type StepEntry,
} from './entries.ts'
import { stepNotFoundError, stepsCompensatedError } from './held.ts'
import { groupOfChild, isInLoop, nameOfKey, originalKeyOf, stepDisplayName } from './keys.ts'
import {
  CALL_NOTE_PREFIX,
  DROPPED_NOTE_PREFIX,
  isCleanUp,
  LOOP_NOTE_PREFIX,
  NOTE,
  noteEntry,
  noteOf,
  replayMismatchNote,
  replayMismatchOf,
  waitStartNoteOf,
} from './notes.ts'
import { Steps } from './steps.ts'
import { callKeyOf, isTimedOutResult } from './timed-out.ts'

const GENERATIONS_MAX = 999_999_999_999

export interface StepRetryOptions {
  /** A replacement payload, as JSON. */
  readonly payload?: string | undefined
  /** The display name of the first step to execute again. All later steps are also repeated. */
  readonly from?: string | undefined
  /** If true, stored steps that the handler no longer calls are ignored. */
  readonly asItIs?: boolean | undefined
}

/**
 * Validates the retry options and returns a function that applies them, so that a rejected retry changes nothing.
 * `revokesRollback` is true if the retry cancels the run's pending rollback.
 */
export function planStepRetry(
  { steps }: Pick<Run, 'steps'>,
  id: string,
  { payload, from, asItIs }: StepRetryOptions,
  revokesRollback = false,
): () => void {
  if (
    payload === undefined &&
    from === undefined &&
    (asItIs !== true || steps === undefined || steps.isOnlyRetryNote || steps.isOnlyPayload)
  )
    return () => undefined
  if (steps === undefined || steps.version === 0)
    throw new CarillonError(
      'CONFLICT',
      `Run ${id} has no stored steps to resume from. Retry it without options.`,
    )
  const body = payload === undefined ? undefined : Buffer.from(payload)
  const exceeded = body && steps.exceededLimit(0, body.length)
  if (exceeded !== undefined)
    throw new CarillonError(
      'TOO_MANY',
      `Cannot retry run ${id} with this payload, because the run already stores ${exceeded}. Use a smaller payload.`,
    )
  if (from !== undefined && !revokesRollback && wasCompensated(steps)) throw stepsCompensatedError(id)
  const first = from === undefined ? undefined : findRetryStart(steps, id, from)
  return () => {
    if (first !== undefined) rewindTo(steps, first)
    if (body !== undefined) steps.changePayload(body)
    if (asItIs === true) steps.add(noteEntry(steps, NOTE.asItIs, true))
  }
}

/** Lists the finished steps whose results a retry keeps, and those that it executes again. Changes nothing. */
export function previewStepRetry(
  run: Run,
  id: string,
  options: StepRetryOptions,
  revokesRollback: boolean,
): { readonly kept: string[]; readonly again: string[] } {
  const steps = run.steps && new Steps()
  if (run.steps !== undefined) steps?.merge(run.steps)
  if (revokesRollback) steps?.add(noteEntry(steps, NOTE.notUndone, true))
  planStepRetry({ steps }, id, options)()
  if (steps !== undefined && isRunEnd(run.state)) prepareStepsForRetry(steps)
  const finished = finishedStepsOf(run.steps)
  const isKept = ({ kind, key }: StepEntry): boolean => steps?.get(kind, key) !== undefined
  return {
    kept: finished.filter(isKept).map(stepDisplayName),
    again: finished.filter(entry => !isKept(entry)).map(stepDisplayName),
  }
}

/** True if a new run would repeat a completed step, a finished part of a loop, or the steps that a child task has completed. */
export function hasProgress(steps: Steps | undefined): boolean {
  const isProgress = (entry: StepEntry): boolean =>
    entry.kind === 'all' || (isVisibleStep(entry) && entry.state === 'done') || isAdvancedLoop(entry)
  return [...(steps?.values() ?? [])].some(isProgress)
}

/** A checkpoint has a time only once its loop has finished an item or a page. */
function isAdvancedLoop({ kind, key, at }: StepEntry): boolean {
  return kind === 'begin' && key.startsWith(LOOP_NOTE_PREFIX) && at > 0
}

function finishedStepsOf(steps: Steps | undefined): StepEntry[] {
  return [...(steps?.values() ?? [])]
    .filter(entry => isVisibleStep(entry) && !isAbandonedEntry(entry))
    .filter(({ kind, state }) => kind !== 'undo' && state !== 'open')
    .sort((a, b) => a.order - b.order)
}

/** Prepares a failed run to resume after its last step. If any step was compensated, the run starts over instead. */
export function prepareStepsForRetry(steps: Steps): void {
  const restartWith = (shouldRetain: (entry: StepEntry) => boolean): void =>
    steps.restart(steps.generation + 1, [...steps.values()].filter(shouldRetain))
  // A cleanup belongs to a run that has ended, so only its failed compensations are retried.
  if (isCleanUp(steps)) return restartWith(({ kind, state }) => kind !== 'undo' || state === 'done')
  // Start over, but keep the run's payload, which a user may have corrected.
  if (wasCompensated(steps))
    return restartWith(
      ({ kind, key, body }) => kind === 'begin' && (key === NOTE.payload || (key === '' && body.length > 0)),
    )
  // The awaited child tasks were cancelled when the run ended, so they must be started again.
  const order = steps.nextOrder
  for (const entry of steps.open())
    if (entry.kind === 'all' && awaitedChildrenOf(entry).detached !== true)
      steps.add({ ...entry, state: 'failed', order, body: NO_BODY })
  if (steps.isCompensating)
    restartWith(
      ({ kind, key }) =>
        kind !== 'failure' && kind !== 'message' && !(kind === 'begin' && key === NOTE.notUndone),
    )
}

/** True if an `undo` function may have been called, so that the results of the steps are no longer valid. */
export function wasCompensated(steps: Steps): boolean {
  // The `notUndone` note says that no compensation ran, but it can be stale. If the attempt that wrote it was lost, a
  // later attempt may have run compensations, so the entries are checked too.
  const isTried = (): boolean => [...steps.values()].some(({ kind }) => kind === 'undo')
  return steps.isCompensating && (noteOf(steps, NOTE.notUndone) !== true || isTried())
}

/** Rechecks a blocked run immediately, even with handlers that failed to replay it before. */
export function recheckHeldRun<R extends Run>(run: R, now: number): Update<R> {
  const steps = run.steps as Steps
  const hold = replayMismatchOf(run)
  if (hold !== undefined) steps.add(replayMismatchNote(steps, { ...hold, by: [] }, now))
  run.retryAt = now
  return { times: true, runs: [run] }
}

function findRetryStart(steps: Steps, id: string, name: string): StepEntry {
  const ended = [...steps.values()].filter(isSettledCall).sort((a, b) => a.order - b.order)
  const first = ended.find(entry => stepDisplayName(entry) === name)
  if (first !== undefined) return first
  throw stepNotFoundError(id, name, ended.map(stepDisplayName))
}

function isSettledCall(entry: StepEntry): boolean {
  return (
    CALL_KINDS.includes(entry.kind) &&
    entry.state !== 'open' &&
    !isAbandonedEntry(entry) &&
    !isInLoop(entry) &&
    !isTimedOutResult(entry)
  )
}

/**
 * Rewinds the run to just before the step `first`. Settled entries cannot be reopened, so the earlier steps are copied
 * into a new generation. The remaining steps execute again with new idempotency keys, and the messages that they had
 * consumed become pending again.
 */
function rewindTo(steps: Steps, first: StepEntry): void {
  const all = [...steps.values()]
  const isBefore = (entry: StepEntry | undefined): boolean =>
    entry !== undefined && isSettledCall(entry) && entry.order < first.order
  // Each retry of a `run.all()` call has its own group of child entries. All of these groups are retained, because the
  // retry reuses child results from the failed try.
  const isGroupRetained = (group: string): boolean =>
    retainedCalls.has(`all ${originalKeyOf(group)}`) && steps.get('all', group)?.state !== 'open'
  const retainedCalls = new Set(all.filter(isBefore).map(({ kind, key }) => `${kind} ${originalKeyOf(key)}`))
  const retained = all.filter(entry => {
    const { kind, key } = entry
    if (isTimedOutResult(entry)) return retainedCalls.has(`step ${callKeyOf(key)}`)
    if (kind === 'child') return isGroupRetained(groupOfChild(key))
    if (kind === 'all') return isGroupRetained(key)
    // A loop that ended with `break` has no step, so only its checkpoint keeps it from starting over.
    if (kind === 'begin' && key.startsWith(LOOP_NOTE_PREFIX)) {
      const checkpoint = noteOf<{ scope: string; hasExited?: true; isFinished?: true }>(steps, key)
      return (
        checkpoint?.scope === '' &&
        checkpoint.hasExited === true &&
        !checkpoint.isFinished &&
        entry.at < first.at
      )
    }
    if (kind === 'begin' && (key.startsWith(CALL_NOTE_PREFIX) || key === NOTE.reordered)) return true
    if (kind === 'begin')
      return (
        key === '' ||
        key === NOTE.slow ||
        key === NOTE.payload ||
        key.startsWith(DROPPED_NOTE_PREFIX) ||
        isGroupRetained(key)
      )
    // An abandoned entry is retained, because replay follows it to the key of the call's next start.
    return isAbandonedEntry(entry) ? retainedCalls.has(`${kind} ${originalKeyOf(key)}`) : isBefore(entry)
  })
  const waitStarts = retained.flatMap(entry => waitStartNoteOf(steps, entry) ?? [])
  const messages = all
    .filter(({ kind, state, order }) => kind === 'wait' && state === 'done' && order >= first.order)
    .map(wait => restoredMessageOf(wait, steps.generation))
  steps.restart(steps.generation + 1, [...retained, ...waitStarts, ...messages])
}

/**
 * Recreates the message that a rewound wait had consumed. Its key sorts before all pending messages, including those
 * that an earlier retry restored.
 */
function restoredMessageOf({ key, order, at, body }: StepEntry, generation: number): StepEntry {
  const number = `r${GENERATIONS_MAX - generation}.${String(order).padStart(9, '0')}`
  return {
    ...STEP_ENTRY_DEFAULTS,
    kind: 'message',
    key: `${nameOfKey(key)}#${number}`,
    state: 'open',
    at,
    body,
  }
}
