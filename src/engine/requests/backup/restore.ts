/**
 * Restores an exported task with its runs, completed steps and waits. As after a restart, an attempt that was running
 * counts as lost.
 *
 * The caller builds a definition from the exported options. If the options are unchanged, the original definition is
 * used, which preserves the creation time and origin. If they were edited, the new definition applies, and a
 * permanently failed task is retried from its last completed step.
 */

import { CarillonError } from '../../../errors.ts'
import { ByteReader, CorruptBytes } from '../../../lib/bytes.ts'
import { Definition } from '../../../model/task/definition.ts'
import { isFollowUpId } from '../../../model/task/ids/derived-ids.ts'
import { backfillSourceOf, sequenceKeyOf } from '../../../model/task/ids/ids.ts'
import { isStrict, windowOf } from '../../../model/task/policy/policy.ts'
import { BEFORE_ALL_TIMES, NEVER, NO_WATERMARKS, TaskRecord } from '../../../model/task/record.ts'
import { isHidden } from '../../../model/task/record-kind.ts'
import type { RecurringSchedule } from '../../../model/task/schedule/schedule.ts'
import { isDependencySchedule } from '../../../model/task/schedule/when.ts'
import { isRunEnd } from '../../../model/task/states.ts'
import { workflowStepsOf } from '../../../model/task/steps/steps.ts'
import {
  carriedOccurrenceCount,
  deadRunOf,
  isTaskFinished,
  maxOccurrencesOf,
  retryManually,
} from '../../../model/task/transitions.ts'
import type { CallRequest, CallResponses } from '../../../model/wire/calls.ts'
import type { Events } from '../../events/events.ts'
import { type LiveRecord, LiveRun } from '../../runs/live-run.ts'
import type { Ownership } from '../../runs/ownership.ts'
import {
  replaceTask,
  withExistingJitter,
  withExistingTiming,
  withSkipsOf,
} from '../../runs/schedules/replace-definition.ts'
import { skipPausedOccurrences } from '../../runs/schedules/skips.ts'
import { decodeExport } from '../../store/record-codec.ts'
import type { CommandParts } from '../actions/command-parts.ts'
import { isAttachedChild } from '../actions/relatives.ts'
import { checkNewSchedule } from '../controls/calendars.ts'

type RestoreRequest = CallRequest<'restore'>

interface RestoreParts extends CommandParts {
  readonly events: Events
  readonly ownership: Ownership
}

interface Restored {
  readonly answer: Omit<CallResponses['restore'], 'copies'>
  /** The record that was changed, if any. */
  readonly record: LiveRecord | undefined
}

export function restore(
  parts: RestoreParts,
  request: RestoreRequest,
  existing: LiveRecord | undefined,
): Restored {
  const { id } = request
  const given = definitionOf(request)
  if (existing !== undefined) {
    // In a mesh, a restore cannot switch an existing task between at-least-once and a stronger guarantee, because they
    // commit differently. Leave the task unchanged.
    if (parts.ownership.isShared && isStrict(existing.definition.policy) !== isStrict(given.policy))
      return { answer: { id, status: 'known' }, record: undefined }
    if (continueRecreated(parts, request, existing, given))
      return { answer: { id, status: 'known' }, record: existing }
    const failed = failedRun(existing)
    if (
      isTaskFinished(existing) &&
      failed !== undefined &&
      workflowStepsOf(failed) !== undefined &&
      given.policy.guarantee !== 'at-most-once'
    ) {
      revive(parts, existing, failed, given)
      return { answer: { id, status: 'replaced' }, record: existing }
    }
    // Recreate a finished task here if it must be paused, so that it cannot run before the pause.
    const mustRecreate = isTaskFinished(existing) && request.paused === true && !given.ifAbsent
    if (!mustRecreate) return { answer: { id, status: 'known' }, record: undefined }
  }
  const record = parts.lifecycle.when.defineWithSubscriptions(given, existing, () =>
    create(parts, request, given, existing),
  )
  return { answer: { id, status: 'created' }, record }
}

/**
 * Gives a recurring task that startup code has created again the skips and the occurrence count of its export. Returns
 * false if there is nothing to add.
 */
function continueRecreated(
  parts: RestoreParts,
  request: RestoreRequest,
  record: LiveRecord,
  given: Definition,
): boolean {
  const { definition } = record
  if (!definition.recurring || isTaskFinished(record)) return false
  const before = decodeRecord(request, record.range)
  if (before?.id !== record.id || before.life >= record.life) return false
  checkNoWorkflowIsLost(before, record)
  if (isDependencySchedule(definition.schedule)) return false
  const wanted = withExistingTiming(record, given)
  if (!isSameTask(definition, wanted)) return false
  const hasSkips = (definition.schedule as RecurringSchedule).skips !== undefined
  const withSkips = hasSkips ? wanted : withSkipsOf(parts.lifecycle, before, wanted)
  const fired = carriedOccurrenceCount(before, definition)
  if (withSkips === wanted && fired <= record.fired) return false
  record.fired = Math.max(record.fired, fired)
  replaceTask(parts, record, withSkips)
  return true
}

/** A run cannot move into another generation of its task, because its children and step keys belong to its own. */
function checkNoWorkflowIsLost(exported: LiveRecord, existing: LiveRecord): void {
  const wasRestored = existing.definition.madeAt === exported.definition.madeAt
  const isLost = (run: LiveRun): boolean =>
    !isRunEnd(run.state) && workflowStepsOf(run) !== undefined && existing.findRun(run.instant) === undefined
  if (wasRestored || !exported.runs.some(isLost)) return
  throw new CarillonError(
    'CONFLICT',
    `Cannot restore the unfinished workflow of "${existing.id}", because the task has been created again. Cancel the task, and then repeat the restore.`,
  )
}

/** Returns the dead child task that the request would run again. The task's parent must allow that. Throws INVALID. */
export function retriedChildOf(
  request: RestoreRequest,
  existing: LiveRecord | undefined,
): LiveRecord | undefined {
  // Only the record's parent and runs are read, so its range does not matter.
  const child = existing ?? decodeRecord(request, 0)
  const failed = child !== undefined && isAttachedChild(child) ? deadRunOf(child) : undefined
  if (child === undefined || failed === undefined) return undefined
  const given = definitionOf(request)
  const staysDead =
    existing === undefined
      ? isSameTask(child.definition, withExistingJitter(child.definition, given))
      : given.ifAbsent && workflowStepsOf(failed) === undefined
  return staysDead ? undefined : child
}

function decodeRecord({ record }: RestoreRequest, range: number): LiveRecord | undefined {
  const createRun = (owner: LiveRecord, instant: number, manual: boolean): LiveRun =>
    new LiveRun(owner, instant, manual)
  return record === undefined
    ? undefined
    : decodeOrThrow(() => decodeExport(Buffer.from(record, 'base64'), range, createRun))
}

/** Decodes the request's definition. Throws INVALID. */
export function definitionOf({ id, definition }: RestoreRequest): Definition {
  const bytes = Buffer.from(definition, 'base64')
  const read = decodeOrThrow(() => new Definition(new ByteReader(bytes), bytes.length))
  if (read.id === id && !isHidden(id)) return read
  throw new CarillonError(
    'INVALID',
    `Cannot restore "${id}": the id is reserved or differs from the id that the task was exported with.`,
    { field: 'id' },
  )
}

/**
 * Returns the keys that order this call after earlier calls (call-order.ts). A FIFO task also waits for the earlier calls
 * of its sequence, because the task that is created first starts first.
 */
export function orderKeysOf(request: RestoreRequest): Array<{ readonly id: string }> {
  const definition = definitionOf(request)
  // The exported options of a backfill task omit `inOrder`.
  const sequence =
    definition.policy.inOrder === true ? sequenceKeyOf(definition) : backfillSourceOf(request.id)
  return sequence === undefined ? [request] : [request, { id: sequence }]
}

function create(
  parts: RestoreParts,
  request: RestoreRequest,
  requested: Definition,
  existing: LiveRecord | undefined,
): LiveRecord {
  const { store, lifecycle, hlc, ownership, now } = parts
  const { id } = requested
  const { paused, fired } = request
  const range = store.rangeOf(id)
  const before = decodeRecord(request, range)
  const original = before?.id === id ? before.definition : undefined
  const given = original === undefined ? requested : withExistingJitter(original, requested)
  const isSame = original !== undefined && isSameTask(original, given)
  const definition = isSame ? original : before === undefined ? given : withSkipsOf(lifecycle, before, given)
  checkNewSchedule(lifecycle.exceptions, given)
  const previousGeneration = store.lastGenerationOf(id) ?? store.copiedGenerations.of(id)?.life
  const isSingleUseId = definition.isGenerated || isFollowUpId(id)
  const life = Math.max(
    before?.life ?? Math.floor(definition.madeAt),
    (previousGeneration ?? Number.NEGATIVE_INFINITY) + 1,
    isSingleUseId ? Number.NEGATIVE_INFINITY : ownership.generationMin(range),
  )
  const isFirst = previousGeneration === undefined && before?.firstLife !== false
  const record =
    before !== undefined && original !== undefined
      ? before
      : new TaskRecord<LiveRun>(id, range, life, isFirst, definition)
  const pausedAt = before?.pausedVersion?.hlc
  Object.assign(record, { life, firstLife: isFirst, definition, ...STORE_LOCAL_FIELDS })
  // An exported record keeps its timestamp, which preserves the order of FIFO tasks.
  if (record !== before) record.hlc = hlc()
  record.actor = store.actorOf(record)
  if (
    original === undefined ||
    !isSameSchedule(original, definition) ||
    original.hasExtendedSchedule !== definition.hasExtendedSchedule
  )
    reschedule(parts, record)
  // The pause was removed from the export. As on a resume, skip the occurrences of the pause.
  else if (pausedAt !== undefined && paused !== true)
    skipPausedOccurrences(lifecycle, record, Math.floor(now()))
  const isCounted = maxOccurrencesOf(definition.schedule) < NEVER
  if (!isSame && definition.recurring && isCounted) record.fired = fired ?? 0
  if (
    record.fired >= maxOccurrencesOf(definition.schedule) &&
    definition.recurring &&
    record.nextAt !== NEVER
  )
    throw new CarillonError(
      'INVALID',
      `Cannot restore task "${id}": all ${record.fired} of its occurrences have already run.`,
      {
        field: 'max',
      },
    )
  for (const run of record.runs) Object.assign(run, { fence: 0, n: 0, journaledAttempts: run.attempt })
  for (const { steps } of record.runs) steps?.markUnjournaled()
  if (paused === true) record.setPaused(true, pausedAt ?? hlc(), record.actor)
  if (!isSame && !definition.recurring) updateRunPayload(record.runs.at(-1), definition)

  if (previousGeneration !== undefined) store.removeResult(record)
  store.created(record)
  lifecycle.actions.restored(record)
  if (existing !== undefined) lifecycle.disarm(existing)
  const failed = isTaskFinished(record) && !isSame ? failedRun(record) : undefined
  // Journal the state that the creation does not include. Recurring tasks always get this update, because listings look
  // up a task's last run only if its record has changed since it was created.
  if (failed !== undefined) redrive(parts, failed, () => journalState(parts, record))
  else if (record.runs.length > 0 || record.paused || record.rev > 1 || definition.recurring)
    journalState(parts, record)
  for (const run of record.runs)
    if (isRunEnd(run.state) && record.tenure === undefined)
      store.history.add(record, run, isTaskFinished(record), true)
  lifecycle.reporter.taskCreated(record)
  lifecycle.adopt(record)
  return record
}

function journalState({ store }: RestoreParts, record: LiveRecord): void {
  store.updated(record, {
    times: true,
    runs: record.runs,
    ...(record.paused ? { register: 'paused' as const } : {}),
  })
}

/** Resets the fields that were specific to the exporting store. */
export const STORE_LOCAL_FIELDS = {
  dots: [],
  definedN: 0,
  kept: [],
  expiresAt: NEVER,
  paused: false,
  pausedVersion: undefined,
  cancelled: false,
  cancelVersion: undefined,
  timesVersion: undefined,
  closedBefore: NO_WATERMARKS,
  ended: false,
} satisfies Partial<LiveRecord>

/** Applies a new or edited schedule. Only the runs that have started and not finished are kept. */
function reschedule({ lifecycle, now }: RestoreParts, record: LiveRecord): void {
  const { definition } = record
  record.runs = record.runs.filter(run => run.attempt > 0 && !isRunEnd(run.state))
  record.closed = BEFORE_ALL_TIMES
  record.lastAt = BEFORE_ALL_TIMES
  const recurrence = lifecycle.occurrences.recurrence({ definition })
  const next = recurrence === undefined ? definition.at : recurrence.next(Math.floor(now()))
  if (next === undefined)
    throw new CarillonError(
      'INVALID',
      `Cannot restore task "${record.id}": its schedule has no future occurrence.`,
      {
        field: 'schedule',
      },
    )
  record.next = next
  if (definition.hasExtendedSchedule) lifecycle.exceptions.startVersion(record, Math.floor(now()))
}

/** Retries a dead local task with its edited definition. Completed steps are not repeated. */
function revive(parts: RestoreParts, record: LiveRecord, run: LiveRun, given: Definition): void {
  const { store, hlc, lifecycle } = parts
  if (!isSameTask(record.definition, given)) {
    const { next, fired } = record
    record.replace(given, next, hlc(), store.actorOf(record))
    record.fired = fired
    store.created(record)
    updateRunPayload(run, given)
  }
  store.removeResult(record)
  redrive(parts, run, () => store.updated(record, { times: true, runs: [run] }))
  lifecycle.settle(record)
}

/** Retries the run immediately, or at the definition's time if that is in the future. `write` journals the run. */
function redrive({ lifecycle, now }: RestoreParts, run: LiveRun, write: () => void): void {
  const { record } = run
  const { at } = record.definition
  lifecycle.steps.retry(run, () => {
    retryManually(record, run, now())
    if (at > now()) {
      run.state = 'retrying'
      run.retryAt = at
    }
    return write
  })
}

function failedRun({ runs }: LiveRecord): LiveRun | undefined {
  return runs.findLast(({ state }) => state === 'failed' || state === 'unknown')
}

/** Applies an edited payload to a workflow run that has its own copy of the payload. */
function updateRunPayload(run: LiveRun | undefined, { payload }: Definition): void {
  const own = run?.steps?.payload
  if (own !== undefined && Buffer.compare(own, payload) !== 0) run?.steps?.changePayload(payload.slice())
}

/**
 * Whether the exported options are unedited. Ignores what exports omit: debounce, throttle, backfill, window and the DST
 * defaults of earlier versions.
 */
function isSameTask(before: Definition, given: Definition): boolean {
  const { debounce: _, throttleMs, backfill, window, ...policy } = before.policy
  if (windowOf({ backfill, window }) !== undefined) policy.inOrder = undefined
  return (
    before.name === given.name &&
    before.tenant === given.tenant &&
    // An export from an older version has the meta only in its record.
    (given.meta === undefined || before.meta === given.meta) &&
    ((throttleMs ?? backfill) === undefined ? before.keyTtlMs : 0) === given.keyTtlMs &&
    isSameSchedule(before, given) &&
    haveSameFields(policy, given.policy) &&
    Buffer.compare(before.payload, given.payload) === 0
  )
}

function isSameSchedule(before: Definition, given: Definition): boolean {
  // Skips are not among the exported options.
  const [a, b] = [
    { ...before.schedule, skips: undefined },
    { ...given.schedule, skips: undefined },
  ]
  const hasLegacyDst = a.kind === 'cron' && a.dst.gap === 'auto' && a.dst.overlap === 'auto'
  return hasLegacyDst ? haveSameFields({ ...a, dst: null }, { ...b, dst: null }) : haveSameFields(a, b)
}

/** Compares two objects, ignoring the order of their fields. */
function haveSameFields(a: object, b: object): boolean {
  const [one, other] = [a, b].map(
    each => new Map(Object.entries(each).filter(([, value]) => value !== undefined)),
  )
  if (one?.size !== other?.size) return false
  for (const [name, value] of one ?? [])
    if (JSON.stringify(value) !== JSON.stringify(other?.get(name))) return false
  return true
}

/** Converts a decoding failure into an INVALID error. */
function decodeOrThrow<T>(read: () => T): T {
  try {
    return read()
  } catch (error) {
    if (!(error instanceof CorruptBytes)) throw error
    throw new CarillonError(
      'INVALID',
      `Cannot read the exported task data: ${error.message}. Use an unmodified export.`,
      {
        field: 'record',
      },
    )
  }
}
