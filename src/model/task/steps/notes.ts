/**
 * Notes: what a run keeps about its steps. They are entries of the kind `begin` whose keys begin with a slash, so versions that do not
 * know one keep it and pass it over. The later note of a key counts, by its `tries`.
 */

import type { HoldView } from '../views.ts'
import { jsonBody, NO_BODY, STEP_ENTRY, type StepEntry, type StepKind, valueIn } from './entries.ts'
import { shownName } from './keys.ts'

/** The steps of a run, as far as notes need them. */
interface Entries {
  get(kind: StepKind, key: string): StepEntry | undefined
}

export const NOTE = {
  /** The run is held (Hold). It is open, with the instant at which the run is looked at again: any owner wakes it then. */
  hold: '/hold',
  /** A person lets the run go on without what its handler no longer asks for. */
  asItIs: '/as-it-is',
  /** How long after its beginning the handler has asked for a step behind slow work of its own, ms. */
  slow: '/slow',
  /** The restart that began this generation has said which messages were received before it. */
  received: '/received',
  /** The latest attempt that was lost with its process after it had done a step: those up to it count for no limit of lost ones. */
  lost: '/lost',
  /** The run has failed for good, and its handler came to none of the steps that it was to undo: they stay done. */
  notUndone: '/not-undone',
  /** The run is a clean-up. `late`: its signal is aborted only where the handler stood, as it did not come there otherwise. */
  cleanUp: '/clean-up',
  /** Of a clean-up: the cancelled run had come beyond its last result, to a wait. */
  waited: '/waited',
  /** Entries from this `order` on may not be in the order of the handler's code (api/steps/wait-identity.ts). */
  reordered: '/reordered',
  /** The start time and the progress of an attempt that continues elsewhere (continuation.ts). */
  started: '/started',
  progress: '/progress',
  /** In a child: the parent's key for it in the attempt that retried it. */
  retriedAs: '/retried-as',
  /** Sent to a worker and never stored: a node that this attempt depends on is closing. */
  handOver: '/hand-over',
} as const

export const DROPPED = '/dropped '
/** Prefix of the notes that match calls to entries. */
export const MATCHING = '/call '
/** Prefix of the notes that store the parallel branch of a call (api/steps/call-numbers.ts). */
export const BRANCH = `${MATCHING}branch `

/** Stores the length and the position of the call that created a sleep or wait. */
export function originNote(entry: Pick<StepEntry, 'kind' | 'key'>): string {
  return `${MATCHING}origin ${entry.kind} ${shownName(entry)}`
}

/** Marks a sleep or wait whose call was removed. Later calls ignore its number. */
export function skippedNote(entry: Pick<StepEntry, 'kind' | 'key'>): string {
  return `${MATCHING}skipped ${entry.kind} ${shownName(entry)}`
}

/**
 * The entry is kept, and its handler no longer asks for it. Of `begin`: an earlier version of the handler may go on with the run. A
 * text in place of true: it was asked for behind an error that was not kept, so the handler with that text may not come to it again.
 */
export function droppedNote({ kind, key }: Pick<StepEntry, 'kind' | 'key'>): string {
  return `${DROPPED}${kind} ${key}`
}

/** The place of a later group at which the end of this child counts now. */
export function againNote(child: string): string {
  return `/again ${child}`
}

/** Stores the id of a task that ran in place of a failed child, and has failed too. The next attempt retries this task. */
export function substituteNote(child: string): string {
  return `/substitute ${child}`
}

/** Why a run is held, and by whom. */
export interface Hold extends Omit<HoldView, 'text'> {
  /** Handlers that it is held with: they need not be entered again. */
  readonly by: readonly string[]
  /** With `why: 'step'`: the stored sleep or wait may belong to a different call. */
  readonly isDoubtful?: true | undefined
}

export function noteOf<T>(steps: Entries | undefined, key: string): T | undefined {
  const note = steps?.get('begin', key)
  return note === undefined ? undefined : (valueIn(note.body) as T | undefined)
}

/** The entry that says so from now on; undefined takes the note away. */
export function noted(steps: Entries, key: string, value: unknown): StepEntry {
  const tries = (steps.get('begin', key)?.tries ?? 0) + 1
  const body = value === undefined ? NO_BODY : jsonBody(value)
  return { ...STEP_ENTRY, kind: 'begin', key, state: 'done', tries, body }
}

/** `at`: when the run is looked at again. */
export function holdNote(steps: Entries, hold: Hold | undefined, at = Number.POSITIVE_INFINITY): StepEntry {
  return { ...noted(steps, NOTE.hold, hold), state: 'open', at }
}

interface RunWithSteps {
  readonly state: string
  readonly steps: Entries | undefined
}

export function holdOf(run: RunWithSteps): Hold | undefined {
  return run.state === 'waiting' ? noteOf(run.steps, NOTE.hold) : undefined
}

/** The hold of a run that a worker looks at just now: in a moment it waits again, or goes on. */
export function holdInLook({ state, steps }: RunWithSteps): Hold | undefined {
  return state === 'queued' || state === 'running' ? noteOf(steps, NOTE.hold) : undefined
}

export function isCleanUp(steps: Entries | undefined): boolean {
  return steps?.get('begin', NOTE.cleanUp) !== undefined
}

/** What differs, for people: the same in the log, in `explain`, on the page, in alerts and in `check`. */
export function holdText({ why, at, left, count, version, isDoubtful }: Omit<Hold, 'by' | 'since'>): string {
  if (why === 'version')
    return `until a worker has version ${version} of its handler (the version that started the run)`
  if (why === 'pieces') return `because the stored result of '${at}' is missing`
  const names = namesText({ left, count })
  if (why === 'end') return `at the end of the handler (which no longer calls ${names})`
  if (why === 'tasks')
    return `at '${at}' (the handler now requests different child tasks in place of ${count} already started)`
  const was = `{ was: '${left[0]?.replace(/#\d+$/, '')}' }`
  if (isDoubtful === true)
    return `at '${at}' (the stored ${names} may belong to another call. If it is the same call, ${was} reuses it. If a call was inserted, give that call a name. If a call was removed, a retry with --ignore-step-changes starts a new wait)`
  return `at '${at}' (${names} was completed earlier, but the handler did not call it this time. If the step was renamed, ${was} reuses the stored result and skips '${at}'. If the step is new, { added: true } executes '${at}')`
}

export function namesText({ left, count }: Pick<Hold, 'left' | 'count'>): string {
  return `${left.map(name => `'${name}'`).join(', ')}${count > left.length ? ` and ${count - left.length} more` : ''}`
}
