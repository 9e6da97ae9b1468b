/**
 * Notes are metadata entries in a run's workflow history. A note is a `begin` entry whose key starts with a slash, so
 * older releases preserve and ignore unknown notes. The `tries` field is the note's revision, and the highest revision
 * wins.
 */

import type { HoldView } from '../views.ts'
import {
  jsonBody,
  NO_BODY,
  parseEntryBody,
  STEP_ENTRY_DEFAULTS,
  type StepEntry,
  type StepKind,
} from './entries.ts'
import { stepDisplayName } from './keys.ts'

/** The part of `Steps` that is needed to read notes. */
interface EntryLookup {
  get(kind: StepKind, key: string): StepEntry | undefined
}

export const NOTE = {
  /**
   * Marks a run that is blocked, usually because its handler no longer matches the stored steps. The entry has a
   * deadline, at which the task's owner checks the run again.
   */
  hold: '/hold',
  /** A user has allowed the run to continue although the handler no longer calls some stored steps. */
  asItIs: '/as-it-is',
  /**
   * How long (ms) the handler took to reach a step because of slow code outside steps. Replay allows for this delay.
   */
  slow: '/slow',
  /**
   * Marks that the workflow's latest restart recorded which messages had been consumed. Restarts by older releases do
   * not record this.
   */
  received: '/received',
  /** A run of a recurring task may have executed its first step. Unlike the `begin` entry, this note fixes no version. */
  firstStep: '/first-step',
  /** Written only by version 0.4.0 and earlier, to count lost attempts. */
  lost: '/lost',
  /**
   * The run failed permanently, but the handler reached none of the steps to compensate, so their results remain valid.
   * The note moves to the cleanup task that takes over the rollback.
   */
  notUndone: '/not-undone',
  /** In a failed run, the ID of the cleanup task that has taken over the rollback. */
  rollback: '/rollback',
  /**
   * Marks a cleanup run, which replays a cancelled workflow to execute its compensations. With the value `late`, the
   * handler's abort signal fires only when the replay reaches the point of cancellation. That value is set if an
   * earlier abort stopped the replay too soon.
   */
  cleanUp: '/clean-up',
  /** In a cleanup run, records that the cancelled run had advanced past its last result and was waiting. */
  waited: '/waited',
  /** Entries from this `order` on may not be in the order of the handler's code (api/steps/wait-identity.ts). */
  reordered: '/reordered',
  /** The topics for which a replay has waited in vain for a rival of a call (api/steps/shared-names.ts). */
  probed: '/probed',
  /** The payload that the task had before it was replaced, unless the `begin` entry stores that payload. */
  payload: '/payload',
  /** The start time and the progress of an attempt that continues elsewhere (continuation.ts). */
  started: '/started',
  progress: '/progress',
  /**
   * In a retried child task, the key under which the retrying attempt of the parent tracks this child. `ms` is the
   * retry round that must end with the parent, or 0.
   */
  retriedAs: '/retried-as',
  /** How often the run has called `run.restart()`. Unlike the generation, the count stays the same in a manual retry. */
  restarts: '/restarts',
  /** In a retried child task, the parent's new task ID if the parent is a moved dead letter (moved-dead-letters.ts). */
  movedParent: '/moved-parent',
  /** The number of the latest attempt in which a `run.each()` loop advanced. That attempt renews the run's retries. */
  advanced: '/advanced',
  /** Sent to a worker with a last attempt and never stored: the task allows retries, so progress can renew them. */
  renewable: '/renewable',
  /** The loop items that have used a name in `once()` or `fetchOnce()` (api/steps/effect-keys.ts). */
  effects: '/effects',
  /** The fencing token of an exactly-once attempt that has outlasted its crash suspicion on a former owner. */
  survived: '/survived',
  /** The nodes on which the handler of a workflow has returned. Each of them may have written the completion (step-barrier.ts). */
  returned: '/returned',
  /** Sent to a worker and never stored: a node that this attempt depends on is closing. */
  handOver: '/hand-over',
} as const

/** Prefix of the checkpoints of `run.each()` (api/steps/loops.ts). Their `at` is when the loop last advanced. */
export const LOOP_NOTE_PREFIX = '/loop '
/** Prefix of the notes that name the step which has used a key of the run in `once()` or `fetchOnce()`. */
export const EFFECT_NOTE_PREFIX = '/effect '
export const DROPPED_NOTE_PREFIX = '/dropped '
/** The key prefix of the metadata entries that help a replay match each call in the handler to its stored step. */
export const CALL_NOTE_PREFIX = '/call '
/** Prefix of the notes that store the parallel branch of a call (api/steps/call-numbers.ts). `ms` is 1 if outer branches may be missing. */
export const BRANCH_NOTE_PREFIX = `${CALL_NOTE_PREFIX}branch `
/** Prefix of the notes about a name that parallel calls may share (api/steps/shared-names.ts). */
export const SHARED_NAME_NOTE_PREFIX = `${CALL_NOTE_PREFIX}shared `
/** Prefix of the notes about a sleep whose parallel branch is unknown (api/steps/rival-sleeps.ts). */
export const RIVAL_SLEEP_NOTE_PREFIX = `${CALL_NOTE_PREFIX}sleep `

/** Prefix of the notes that list the steps which were known when a run was rolled back (rollback.ts). */
export const COVERAGE_NOTE_PREFIX = '/covered '

/** Marks a cleanup that has received late steps. As a coverage note without steps, it outlasts the run's summary. */
export const LATE_STEPS_NOTE: string = `${COVERAGE_NOTE_PREFIX}late`

export function isCoverageNote({ kind, key }: StepEntry): boolean {
  return kind === 'begin' && key.startsWith(COVERAGE_NOTE_PREFIX)
}

const WAIT_START_NOTE_PREFIX = '/since '

/**
 * The key of the note whose `at` is when a sleep, a wait or a `run.all()` call began. Only a call that overlaps another
 * call has this note. Any other call began when the preceding entry settled.
 */
export function waitStartNoteKey({ kind, key }: Pick<StepEntry, 'kind' | 'key'>): string {
  return `${WAIT_START_NOTE_PREFIX}${kind} ${key}`
}

export function isWaitStartNote({ kind, key }: StepEntry): boolean {
  return kind === 'begin' && key.startsWith(WAIT_START_NOTE_PREFIX)
}

export function waitStartNoteOf(steps: EntryLookup, entry: StepEntry): StepEntry | undefined {
  const isWait = entry.kind === 'sleep' || entry.kind === 'wait' || entry.kind === 'all'
  return isWait ? steps.get('begin', waitStartNoteKey(entry)) : undefined
}

/** The key of the note that stores the duration and position of the call that created a sleep or wait. */
export function callOriginNoteKey(entry: Pick<StepEntry, 'kind' | 'key'>): string {
  return `${CALL_NOTE_PREFIX}origin ${entry.kind} ${stepDisplayName(entry)}`
}

/**
 * Returns the key of the metadata entry that marks a stored sleep or wait as removed from the handler's code. A replay
 * skips the marked entry when it numbers the remaining calls.
 */
export function skippedCallNoteKey(entry: Pick<StepEntry, 'kind' | 'key'>): string {
  return `${CALL_NOTE_PREFIX}skipped ${entry.kind} ${stepDisplayName(entry)}`
}

/**
 * The key of the note that marks a stored entry which the handler no longer calls. For the `begin` entry, the note
 * allows an older handler version to continue the run.
 *
 * The value is `true` or the hash of a handler's source. A hash means that the call followed an error that was not
 * stored, so a replay of that same handler might not reach the call.
 */
export function droppedStepNoteKey({ kind, key }: Pick<StepEntry, 'kind' | 'key'>): string {
  return `${DROPPED_NOTE_PREFIX}${kind} ${key}`
}

/** The key of the note that redirects a retried child's outcome to its position in a later `run.all()` group. */
export function retriedChildNoteKey(child: string): string {
  return `/again ${child}`
}

/**
 * Returns the key of the metadata entry that names the replacement of a failed child task. The entry is written if the
 * replacement fails too, so that the parent's next attempt retries the replacement.
 */
export function substituteChildNoteKey(child: string): string {
  return `/substitute ${child}`
}

/** Why a run is blocked by a replay mismatch, and which handlers have failed to replay it. */
export interface ReplayMismatch extends Omit<HoldView, 'text'> {
  /** Identifies the handlers that are known not to match, so that they are not replayed again. */
  readonly by: readonly string[]
  /** With `why: 'step'`: the stored sleep or wait may belong to a different call. */
  readonly isDoubtful?: true | undefined
  /** With `why: 'step'`: parallel calls share the name `at`, and cannot be distinguished. */
  readonly isShared?: true | undefined
}

export function noteOf<T>(steps: EntryLookup | undefined, key: string): T | undefined {
  const note = steps?.get('begin', key)
  return note === undefined ? undefined : (parseEntryBody(note.body) as T | undefined)
}

/** Builds the entry that sets a note to `value`. A value of undefined clears the note. */
export function noteEntry(steps: EntryLookup, key: string, value: unknown): StepEntry {
  const tries = (steps.get('begin', key)?.tries ?? 0) + 1
  const body = value === undefined ? NO_BODY : jsonBody(value)
  return { ...STEP_ENTRY_DEFAULTS, kind: 'begin', key, state: 'done', tries, body }
}

/** Builds the note that blocks or unblocks a run. `at` is when the run is checked again. */
export function replayMismatchNote(
  steps: EntryLookup,
  hold: ReplayMismatch | undefined,
  at = Number.POSITIVE_INFINITY,
): StepEntry {
  return { ...noteEntry(steps, NOTE.hold, hold), state: 'open', at }
}

interface RunWithSteps {
  readonly state: string
  readonly steps: EntryLookup | undefined
}

export function replayMismatchOf(run: RunWithSteps): ReplayMismatch | undefined {
  return run.state === 'waiting' ? noteOf(run.steps, NOTE.hold) : undefined
}

/**
 * Returns why a run was blocked, if the run is now being replayed to see whether its handler matches the stored steps
 * again.
 */
export function mismatchBeingRechecked({ state, steps }: RunWithSteps): ReplayMismatch | undefined {
  return state === 'queued' || state === 'running' ? noteOf(steps, NOTE.hold) : undefined
}

export function isCleanUp(steps: EntryLookup | undefined): boolean {
  return steps?.get('begin', NOTE.cleanUp) !== undefined
}

/** Describes a replay mismatch for the log, `explain`, `check`, alerts and the dashboard. */
export function describeReplayMismatch({
  why,
  at,
  left,
  count,
  version,
  isDoubtful,
  isShared,
}: Omit<ReplayMismatch, 'by' | 'since'>): string {
  if (why === 'version')
    return `until a worker has version ${version} of its handler (the version that started the run)`
  if (why === 'pieces') return `because the stored result of '${at}' is missing`
  if (isShared === true)
    return `at '${at}' (parallel calls share this name, so a call could get the result of another. Give each call a unique name, for example by adding an id. For this run, a retry with --ignore-step-changes assigns the stored results anyway)`
  const names = formatMissingStepNames({ left, count })
  if (why === 'end') return `at the end of the handler (which no longer calls ${names})`
  if (why === 'tasks')
    return `at '${at}' (the handler now requests different child tasks in place of ${count} already started)`
  const was = `{ was: '${left[0]?.replace(/#\d+$/, '')}' }`
  if (isDoubtful === true)
    return `at '${at}' (the stored ${names} may belong to another call. If it is the same call, ${was} reuses it. If a call was inserted, give that call a name. If a call was removed, a retry with --ignore-step-changes starts a new wait)`
  return `at '${at}' (${names} was completed earlier, but the handler did not call it this time. If the step was renamed, ${was} reuses the stored result and skips '${at}'. If the step is new, { added: true } executes '${at}')`
}

export function formatMissingStepNames({ left, count }: Pick<ReplayMismatch, 'left' | 'count'>): string {
  return `${left.map(name => `'${name}'`).join(', ')}${count > left.length ? ` and ${count - left.length} more` : ''}`
}
