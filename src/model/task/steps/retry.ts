/** Prepares the workflow steps of a failed or blocked run for a manual retry. */

import { CarillonError } from '../../../errors.ts'
import type { Update } from '../change.ts'
import { notKept, wereUndone } from '../held.ts'
import type { Run } from '../record.ts'
import type { Steps } from '../steps.ts'
import { ASKED, isSetAside, NO_BODY, STEP_ENTRY, type StepEntry, wantedOf } from './entries.ts'
import { firstKey, groupOfChild, nameOfKey, shownName } from './keys.ts'
import { DROPPED, holdNote, holdOf, isCleanUp, MATCHING, NOTE, noted, noteOf } from './notes.ts'

const GENERATIONS_MAX = 999_999_999_999

export interface RetryHow {
  /** A replacement payload, as JSON. */
  readonly payload?: string | undefined
  /** The display name of the first step to execute again. All later steps are also repeated. */
  readonly from?: string | undefined
  readonly asItIs?: boolean | undefined
}

/** Validates the retry options and returns a function that applies them, so that a rejected retry changes nothing. */
export function changeOfSteps({ steps }: Run, id: string, { payload, from, asItIs }: RetryHow): () => void {
  if (
    payload === undefined &&
    from === undefined &&
    (asItIs !== true || steps === undefined || steps.isOnlyRetryNote)
  )
    return () => undefined
  if (steps === undefined || steps.version === 0)
    throw new CarillonError(
      'CONFLICT',
      `Run ${id} has no stored steps to resume from. Retry it without options.`,
    )
  const body = payload === undefined ? undefined : Buffer.from(payload)
  const lack = body && steps.lack(0, body.length)
  if (lack !== undefined)
    throw new CarillonError(
      'TOO_MANY',
      `Cannot retry run ${id} with this payload, because the run already stores ${lack}. Use a smaller payload.`,
    )
  const first = from === undefined ? undefined : firstOf(steps, id, from)
  return () => {
    if (first !== undefined) goBack(steps, first)
    if (body !== undefined) steps.changePayload(body)
    if (asItIs === true) steps.add(noted(steps, NOTE.asItIs, true))
  }
}

/** Prepares a failed run to resume after its last step. If any step was compensated, the run starts over instead. */
export function readyForRetry(steps: Steps): void {
  const again = (stays: (entry: StepEntry) => boolean): void =>
    steps.restart(steps.generation + 1, [...steps.values()].filter(stays))
  // A cleanup belongs to a cancelled run, so only its failed compensations are retried.
  if (isCleanUp(steps)) return again(({ kind, state }) => kind !== 'undo' || state === 'done')
  // Start over, but keep the run's payload, which a user may have corrected.
  if (hasUndo(steps)) return again(({ kind, key, body }) => kind === 'begin' && key === '' && body.length > 0)
  // The awaited child tasks were cancelled when the run ended, so they must be started again.
  for (const entry of steps.open())
    if (entry.kind === 'all' && wantedOf(entry).detached !== true)
      steps.add({ ...entry, state: 'failed', order: steps.nextOrder, body: NO_BODY })
  if (steps.isUndone)
    again(
      ({ kind, key }) =>
        kind !== 'failure' && kind !== 'message' && !(kind === 'begin' && key === NOTE.notUndone),
    )
}

function hasUndo(steps: Steps): boolean {
  // Despite the note, a later attempt may have run compensations if the attempt that wrote the note was lost.
  const isTried = (): boolean => [...steps.values()].some(({ kind }) => kind === 'undo')
  return steps.isUndone && (noteOf(steps, NOTE.notUndone) !== true || isTried())
}

/** Rechecks a blocked run immediately, even with handlers that failed to replay it before. */
export function lookAgain<R extends Run>(run: R, now: number): Update<R> {
  const steps = run.steps as Steps
  const hold = holdOf(run)
  if (hold !== undefined) steps.add(holdNote(steps, { ...hold, by: [] }, now))
  run.retryAt = now
  return { times: true, runs: [run] }
}

function firstOf(steps: Steps, id: string, name: string): StepEntry {
  if (hasUndo(steps)) throw wereUndone(id)
  const ended = [...steps.values()].filter(isEnded).sort((a, b) => a.order - b.order)
  const first = ended.find(entry => shownName(entry) === name)
  if (first !== undefined) return first
  throw notKept(id, name, ended.map(shownName))
}

function isEnded(entry: StepEntry): boolean {
  return ASKED.includes(entry.kind) && entry.state !== 'open' && !isSetAside(entry)
}

/**
 * Rewinds the run to just before the step `first`. Settled entries cannot be reopened, so the earlier steps are copied
 * into a new generation. The remaining steps execute again with new idempotency keys, and the messages that they had
 * consumed become pending again.
 */
function goBack(steps: Steps, first: StepEntry): void {
  const all = [...steps.values()]
  const isBefore = (entry: StepEntry | undefined): boolean =>
    entry !== undefined && isEnded(entry) && entry.order < first.order
  // Retain every group of a retried `run.all()` call, because children of the failed group count toward the later one.
  const hasStayed = (group: string): boolean =>
    stayed.has(`all ${firstKey(group)}`) && steps.get('all', group)?.state !== 'open'
  const stayed = new Set(all.filter(isBefore).map(({ kind, key }) => `${kind} ${firstKey(key)}`))
  const kept = all.filter(entry => {
    const { kind, key } = entry
    if (kind === 'child') return hasStayed(groupOfChild(key))
    if (kind === 'all') return hasStayed(key)
    if (kind === 'begin' && (key.startsWith(MATCHING) || key === NOTE.reordered)) return true
    if (kind === 'begin') return key === '' || key === NOTE.slow || key.startsWith(DROPPED) || hasStayed(key)
    // An abandoned entry is retained, because replay follows it to the key of the call's next start.
    return isSetAside(entry) ? stayed.has(`${kind} ${firstKey(key)}`) : isBefore(entry)
  })
  const messages = all
    .filter(({ kind, state, order }) => kind === 'wait' && state === 'done' && order >= first.order)
    .map(wait => messageOf(wait, steps.generation))
  steps.restart(steps.generation + 1, [...kept, ...messages])
}

/**
 * Recreates the message that a rewound wait had consumed. Its key sorts before all pending messages, including those
 * that an earlier retry restored.
 */
function messageOf({ key, order, at, body }: StepEntry, generation: number): StepEntry {
  const number = `r${GENERATIONS_MAX - generation}.${String(order).padStart(9, '0')}`
  return { ...STEP_ENTRY, kind: 'message', key: `${nameOfKey(key)}#${number}`, state: 'open', at, body }
}
