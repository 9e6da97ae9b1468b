/** What a retry by hand makes of the steps of a run that has failed or is held. */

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
  /** JSON. */
  readonly payload?: string | undefined
  /** The step from which on all is done again, by the name that is shown. */
  readonly from?: string | undefined
  readonly asItIs?: boolean | undefined
}

/** Throws if that can't be done; else returns what does it, so that a refusal changes nothing. */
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

/** The run goes on behind its last step, unless it has undone one. */
export function readyForRetry(steps: Steps): void {
  const again = (stays: (entry: StepEntry) => boolean): void =>
    steps.restart(steps.generation + 1, [...steps.values()].filter(stays))
  // The order of a clean-up was cancelled: only what could not be undone is tried again.
  if (isCleanUp(steps)) return again(({ kind, state }) => kind !== 'undo' || state === 'done')
  // Its payload stays, which somebody may have corrected.
  if (hasUndo(steps)) return again(({ kind, key, body }) => kind === 'begin' && key === '' && body.length > 0)
  // The end of the run has cancelled the children that it waited for: they begin anew.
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
  // By a later attempt, if the one that noted it was lost.
  const isTried = (): boolean => [...steps.values()].some(({ kind }) => kind === 'undo')
  return steps.isUndone && (noteOf(steps, NOTE.notUndone) !== true || isTried())
}

/** A held run is looked at now, also by handlers that it was held with. */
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
 * What is settled stays so: the steps before this one go into a new generation, in which the others are new, with idempotency keys of their
 * own. Messages that those had received are there again.
 */
function goBack(steps: Steps, first: StepEntry): void {
  const all = [...steps.values()]
  const isBefore = (entry: StepEntry | undefined): boolean =>
    entry !== undefined && isEnded(entry) && entry.order < first.order
  // The children of a call that failed once count in its later group.
  const hasStayed = (group: string): boolean =>
    stayed.has(`all ${firstKey(group)}`) && steps.get('all', group)?.state !== 'open'
  const stayed = new Set(all.filter(isBefore).map(({ kind, key }) => `${kind} ${firstKey(key)}`))
  const kept = all.filter(entry => {
    const { kind, key } = entry
    if (kind === 'child') return hasStayed(groupOfChild(key))
    if (kind === 'all') return hasStayed(key)
    if (kind === 'begin' && (key.startsWith(MATCHING) || key === NOTE.reordered)) return true
    if (kind === 'begin') return key === '' || key === NOTE.slow || key.startsWith(DROPPED) || hasStayed(key)
    // One that was set aside leads to the key of its next beginning.
    return isSetAside(entry) ? stayed.has(`${kind} ${firstKey(key)}`) : isBefore(entry)
  })
  const messages = all
    .filter(({ kind, state, order }) => kind === 'wait' && state === 'done' && order >= first.order)
    .map(wait => messageOf(wait, steps.generation))
  steps.restart(steps.generation + 1, [...kept, ...messages])
}

/** Of a wait that is done again. It comes before those that wait, also before what an earlier retry has put back: by its key. */
function messageOf({ key, order, at, body }: StepEntry, generation: number): StepEntry {
  const number = `r${GENERATIONS_MAX - generation}.${String(order).padStart(9, '0')}`
  return { ...STEP_ENTRY, kind: 'message', key: `${nameOfKey(key)}#${number}`, state: 'open', at, body }
}
