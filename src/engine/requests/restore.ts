/**
 * Restore: a task comes from the export of another store, or of an earlier time of this one, with all that its record had: its runs, what they
 * have done, and what they wait for. It counts as after a restart, so an attempt that ran there is lost.
 *
 * The definition is the one that the caller's library has made of the exported options, and checked. If these are as they were, the record's own
 * takes its place, which says more: when the task was made, and by whom. Else somebody has edited them, and what they say counts; a task
 * that had failed for good is retried then, behind the steps that are done.
 */

import { CarillonError } from '../../errors.ts'
import { ByteReader, CorruptBytes } from '../../lib/bytes.ts'
import { Definition } from '../../model/task/definition.ts'
import { isFollowUpId } from '../../model/task/derived-ids.ts'
import { isStrict } from '../../model/task/policy.ts'
import { NEVER, NONE_CLOSED, NOT_YET, TaskRecord } from '../../model/task/record.ts'
import { isRunEnd } from '../../model/task/states.ts'
import { isOver, maxOf, retryByHand } from '../../model/task/transitions.ts'
import type { CallAnswers, CallRequest } from '../../model/wire/calls.ts'
import { isHidden } from '../../model/wire/settings.ts'
import type { Events } from '../events/events.ts'
import { type LiveRecord, LiveRun } from '../runs/live-run.ts'
import type { Ownership } from '../runs/ownership.ts'
import { keepingDelay, withSkipsOf } from '../runs/replace-definition.ts'
import { decodeExport } from '../store/record-codec.ts'
import { checkNewSchedule } from './calendars.ts'
import { type CommandParts, passPause } from './change-tasks.ts'

type RestoreRequest = CallRequest<'restore'>

interface RestoreParts extends CommandParts {
  readonly events: Events
  readonly ownership: Ownership
}

interface Restored {
  readonly answer: Omit<CallAnswers['restore'], 'copies'>
  /** What was changed. */
  readonly record: LiveRecord | undefined
}

export function restore(
  parts: RestoreParts,
  request: RestoreRequest,
  known: LiveRecord | undefined,
): Restored {
  const { id } = request
  const given = definitionOf(request)
  if (known !== undefined) {
    // Only `schedule` can move an id between committed and directly written changes.
    if (parts.ownership.isShared && isStrict(known.definition.policy) !== isStrict(given.policy))
      return { answer: { id, status: 'known' }, record: undefined }
    const failed = failedRun(known)
    if (isOver(known) && failed?.steps !== undefined && given.policy.guarantee !== 'at-most-once') {
      revive(parts, known, failed, given)
      return { answer: { id, status: 'replaced' }, record: known }
    }
    // One that is to be paused must not fire before that.
    const isAnew = isOver(known) && request.paused === true && !given.ifAbsent
    if (!isAnew) return { answer: { id, status: 'known' }, record: undefined }
  }
  const record = parts.lifecycle.when.defines(given, known, () => create(parts, request, given, known))
  return { answer: { id, status: 'created' }, record }
}

/** Throws INVALID. */
export function definitionOf({ id, definition }: RestoreRequest): Definition {
  const bytes = Buffer.from(definition, 'base64')
  const read = readable(() => new Definition(new ByteReader(bytes), bytes.length))
  if (read.id === id && !isHidden(id)) return read
  throw new CarillonError(
    'INVALID',
    `Cannot restore "${id}": the id is reserved or differs from the id that the task was exported with.`,
    { field: 'id' },
  )
}

function create(
  parts: RestoreParts,
  { record: copy, paused, fired }: RestoreRequest,
  asked: Definition,
  known: LiveRecord | undefined,
): LiveRecord {
  const { store, lifecycle, hlc, ownership, now } = parts
  const { id } = asked
  const range = store.rangeOf(id)
  const made = (record: LiveRecord, instant: number, manual: boolean): LiveRun =>
    new LiveRun(record, instant, manual)
  const before =
    copy === undefined ? undefined : readable(() => decodeExport(Buffer.from(copy, 'base64'), range, made))
  const original = before?.id === id ? before.definition : undefined
  const given = original === undefined ? asked : keepingDelay(original, asked)
  const isSame = original !== undefined && isSameTask(original, given)
  const definition = isSame ? original : before === undefined ? given : withSkipsOf(before, given)
  checkNewSchedule(lifecycle.exceptions, given)
  const lifeBefore = store.lastLifeOf(id)
  const isOnce = definition.isGenerated || isFollowUpId(id)
  const life = Math.max(
    before?.life ?? Math.floor(definition.madeAt),
    (lifeBefore ?? Number.NEGATIVE_INFINITY) + 1,
    isOnce ? Number.NEGATIVE_INFINITY : ownership.lifeMin(range),
  )
  const isFirst = lifeBefore === undefined && before?.firstLife !== false
  const record =
    before !== undefined && original !== undefined
      ? before
      : new TaskRecord<LiveRun>(id, range, life, isFirst, definition)
  const pausedAt = before?.pausedVersion?.hlc
  Object.assign(record, { life, firstLife: isFirst, definition, ...OWN })
  // In order it keeps its place among those that came with it.
  if (record !== before) record.hlc = hlc()
  record.actor = store.actorOf(record)
  if (
    original === undefined ||
    !isSameSchedule(original, definition) ||
    original.hasExtendedSchedule !== definition.hasExtendedSchedule
  )
    reschedule(parts, record)
  // Somebody has let it go on, by hand: as with a resume, what was due meanwhile is passed over.
  else if (pausedAt !== undefined && paused !== true) passPause(lifecycle, record, Math.floor(now()))
  const isCounted = maxOf(definition.schedule) < NEVER
  if (!isSame && definition.recurring && isCounted) record.fired = fired ?? 0
  if (record.fired >= maxOf(definition.schedule) && definition.recurring && record.nextAt !== NEVER)
    throw new CarillonError(
      'INVALID',
      `Cannot restore task "${id}": all ${record.fired} of its occurrences have already run.`,
      {
        field: 'max',
      },
    )
  for (const run of record.runs) Object.assign(run, { fence: 0, n: 0, journaledAttempts: run.attempt })
  for (const { steps } of record.runs) steps?.unsay()
  if (paused === true) record.setPaused(true, pausedAt ?? hlc(), record.actor)
  if (!isSame && !definition.recurring) keepPayload(record.runs.at(-1), definition)

  if (lifeBefore !== undefined) store.forgetEnd(record)
  store.created(record)
  if (known !== undefined) lifecycle.disarm(known)
  const failed = isOver(record) && !isSame ? failedRun(record) : undefined
  if (failed !== undefined) driveAgain(record, failed, now())
  // Listings look up the last run of a recurring task only if its record has changed since its definition.
  if (record.runs.length > 0 || record.paused || record.rev > 1 || definition.recurring)
    store.updated(record, {
      times: true,
      runs: record.runs,
      ...(record.paused ? { register: 'paused' as const } : {}),
    })
  for (const run of record.runs)
    if (isRunEnd(run.state) && record.tenure === undefined)
      store.history.add(record, run, isOver(record), true)
  lifecycle.reporter.taskCreated(record)
  lifecycle.adopt(record)
  return record
}

/** What a record has of its own store, and its state there. */
const OWN = {
  dots: [],
  definedN: 0,
  kept: [],
  expiresAt: NEVER,
  paused: false,
  pausedVersion: undefined,
  cancelled: false,
  cancelVersion: undefined,
  timesVersion: undefined,
  closedBefore: NONE_CLOSED,
  ended: false,
} satisfies Partial<LiveRecord>

/** The schedule is new, or another one: what has begun goes on, and the rest goes by the new one. */
function reschedule({ lifecycle, now }: RestoreParts, record: LiveRecord): void {
  const { definition } = record
  record.runs = record.runs.filter(run => run.attempt > 0 && !isRunEnd(run.state))
  record.closed = NOT_YET
  record.lastAt = NOT_YET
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
  if (definition.hasExtendedSchedule) lifecycle.exceptions.begin(record, Math.floor(now()))
}

/** A dead task of this store was exported, edited, and comes back: as with a retry, its steps stay done. */
function revive(
  { store, hlc, now, lifecycle }: RestoreParts,
  record: LiveRecord,
  run: LiveRun,
  given: Definition,
): void {
  if (!isSameTask(record.definition, given)) {
    const { next, fired } = record
    record.replace(given, next, hlc(), store.actorOf(record))
    record.fired = fired
    store.created(record)
    keepPayload(run, given)
  }
  store.forgetEnd(record)
  driveAgain(record, run, now())
  store.updated(record, { times: true, runs: [run] })
  lifecycle.settle(record)
}

/** At once, or when its definition says. */
function driveAgain(record: LiveRecord, run: LiveRun, now: number): void {
  retryByHand(record, run)
  const { at } = record.definition
  if (!(at > now)) return
  run.state = 'retrying'
  run.retryAt = at
}

function failedRun({ runs }: LiveRecord): LiveRun | undefined {
  return runs.findLast(({ state }) => state === 'failed' || state === 'unknown')
}

/** A run may have a payload of its own, which the exported one was made of. */
function keepPayload(run: LiveRun | undefined, { payload }: Definition): void {
  const own = run?.steps?.payload
  if (own !== undefined && Buffer.compare(own, payload) !== 0) run?.steps?.changePayload(payload.slice())
}

/** How calls are joined is not exported, nor what makes a backfill, and neither is what an earlier version understood by a pattern. */
function isSameTask(before: Definition, given: Definition): boolean {
  const { debounce: _, throttleMs, backfill, ...policy } = before.policy
  if (backfill !== undefined) policy.inOrder = undefined
  return (
    before.name === given.name &&
    before.tenant === given.tenant &&
    ((throttleMs ?? backfill) === undefined ? before.keyTtlMs : 0) === given.keyTtlMs &&
    isSameSchedule(before, given) &&
    isAlike(policy, given.policy) &&
    Buffer.compare(before.payload, given.payload) === 0
  )
}

function isSameSchedule(before: Definition, given: Definition): boolean {
  // Skips are no option.
  const [a, b] = [
    { ...before.schedule, skips: undefined },
    { ...given.schedule, skips: undefined },
  ]
  const isOfBefore = a.kind === 'cron' && a.dst.gap === 'auto' && a.dst.overlap === 'auto'
  return isOfBefore ? isAlike({ ...a, dst: null }, { ...b, dst: null }) : isAlike(a, b)
}

/** Whatever the order of the fields is. */
function isAlike(a: object, b: object): boolean {
  const [one, other] = [a, b].map(
    each => new Map(Object.entries(each).filter(([, value]) => value !== undefined)),
  )
  if (one?.size !== other?.size) return false
  for (const [name, value] of one ?? [])
    if (JSON.stringify(value) !== JSON.stringify(other?.get(name))) return false
  return true
}

/** Throws INVALID for bytes that no export has. */
function readable<T>(read: () => T): T {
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
