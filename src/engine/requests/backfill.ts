/**
 * Runs a recurring task's occurrences from a past period. Each occurrence becomes a one-off task in the same range,
 * with a copy of the definition. The backfill therefore continues without the caller, and the original task's record
 * does not change.
 *
 * Invariant: an occurrence is backfilled once, however often it is requested. Its ID derives from the task and the time
 * without jitter, and its generation is the same on every node. Its record is retained for a year after it ends. Only a
 * cancelled occurrence can be created again.
 *
 * FIFO queues control the order and concurrency (engine/runs/backlog/in-order.ts).
 */

import { CarillonError } from '../../errors.ts'
import { ByteReader, ByteWriter, utf8Of } from '../../lib/bytes.ts'
import { Definition, writeDefinition } from '../../model/task/definition.ts'
import { BACKFILLABLE_ID_LENGTH_MAX, backfillIdsOf, callerIdOfRun } from '../../model/task/ids/derived-ids.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import { policyText } from '../../model/task/policy/policy.ts'
import { withTenant } from '../../model/task/policy/policy-text.ts'
import { TaskRecord } from '../../model/task/record.ts'
import type { ScheduleExceptions } from '../../model/task/schedule/calendars/exceptions.ts'
import { endOfDay, isDateOnly, readPastInstant } from '../../model/task/schedule/instant.ts'
import { Jitter } from '../../model/task/schedule/jitter.ts'
import { type Recurrence, type RecurringSchedule, zoneNameOf } from '../../model/task/schedule/schedule.ts'
import { dependencyIdsOf } from '../../model/task/schedule/when.ts'
import { DAY_MS } from '../../model/task/schedule/zone.ts'
import { type BackfillView, backfillTagOf } from '../../model/task/views.ts'
import type { MeshCalls } from '../../model/wire/calls/mesh-calls.ts'
import type { CallRequest } from '../../model/wire/calls.ts'
import type { Events } from '../events/events.ts'
import type { CommitLog } from '../runs/commit-log.ts'
import type { Lifecycle } from '../runs/lifecycle.ts'
import type { LiveRecord, LiveRun } from '../runs/live-run.ts'
import type { Ownership } from '../runs/ownership.ts'
import { stateOf } from '../runs/views.ts'
import type { TaskStore } from '../store/task-store.ts'
import type { RetryRound } from './call-order.ts'
import { hasCalendars } from './controls/calendars.ts'
import { isOpenRemotely, notReplicatedYet } from './merge-responses.ts'
import { notFound } from './queries/queries.ts'

interface BackfillParts {
  readonly store: TaskStore<LiveRun>
  readonly lifecycle: Lifecycle
  readonly events: Events
  /** Returns the time in fractional epoch ms. */
  readonly now: () => number
  readonly hlc: () => number
  readonly refusal: () => CarillonError | undefined
  readonly mesh: () => MeshCalls | undefined
  readonly ownership: () => Ownership
  readonly commitLog: () => CommitLog
  readonly requestTurnEnd: () => void
}

type Request = CallRequest<'backfill'>
type BackfillOccurrence = BackfillView['instants'][number]
type ExcludedOccurrences = NonNullable<BackfillView['leftOut']>

/** A period that includes both bounds. */
interface BackfillPeriod {
  readonly since: number
  readonly last: number
}

const OCCURRENCES_MAX = 10_000
const EXCLUSIONS_LISTED_MAX = 100
/** The maximum total size of the payload copies. */
const TOTAL_PAYLOAD_BYTES_MAX = 64 * 1024 * 1024
/** The number of tasks created per turn. A larger batch blocks the engine for longer. */
const TASKS_PER_BATCH = 250
/** How long a backfilled occurrence is deduplicated. */
const DEDUPLICATION_MS = 366 * DAY_MS
const TAGS_MAX = 20

export async function backfill(
  parts: BackfillParts,
  request: Request,
  round: RetryRound,
): Promise<BackfillView> {
  const { id, key, concurrency } = request
  const task = await loadDefinition(parts, request, round)
  if (hasCalendars(task)) await parts.lifecycle.exceptions.calendars.refresh()
  const exceptions = exceptionsOf(parts, task)
  const own = parts.lifecycle.occurrences.recurrence({ definition: task }) as Recurrence
  const jitter = new Jitter(task, exceptions)
  const span = backfillPeriodOf(parts, task, request, jitter, exceptions?.unskipped() ?? own)
  const instants = listOccurrences(exceptions?.recurrence() ?? own, span, task)
  const leftOut = exceptions === undefined ? [] : listExcluded(exceptions, own, span)
  const all: BackfillOccurrence[] = []
  for (let from = 0; from < instants.length; from += TASKS_PER_BATCH) {
    const batch = instants
      .slice(from, from + TASKS_PER_BATCH)
      .map(at => ({ at, ids: backfillIdsOf(id, key, jitter.nominalOf(at), at) }))
    all.push(...(await createBatch(parts, task, batch, request, round)))
  }
  return { task: id, concurrency, instants: all, ...(leftOut.length > 0 && { leftOut }) }
}

/** Throws NOT_FOUND, or INVALID if the task cannot be backfilled. */
async function loadDefinition(parts: BackfillParts, { id }: Request, round: RetryRound): Promise<Definition> {
  const { store, ownership, mesh } = parts
  const range = store.rangeOf(id)
  const missing = mesh()?.missingData.absenceRejection(id)
  const [record] = await store.load([id])
  if (record !== undefined) store.release(record)
  const isUnknown = record === undefined && ownership().rejection(range) === undefined
  const known = isUnknown ? await mesh()?.others.known(id) : undefined
  const isElsewhere = known !== undefined && isOpenRemotely(known)
  const refusal = round.checkChange(range, isElsewhere ? notReplicatedYet(id) : ownership().rejection(range))
  if (refusal !== undefined) throw refusal
  if (record === undefined) throw round.checkChange(range, missing) ?? notFound(id)
  const why = whyNotBackfillable(record.definition)
  if (why === undefined) return record.definition
  throw new CarillonError('INVALID', `Cannot backfill task "${id}": ${why}.`, { field: 'id' })
}

function whyNotBackfillable({ id, schedule }: Definition): string | undefined {
  const instead = 'Use `carillon trigger` to run it now'
  if (schedule.kind === 'at') return `the task is not recurring. ${instead}`
  if (dependencyIdsOf(schedule) !== undefined)
    return `the task is triggered by its dependencies and has no schedule. ${instead}`
  if (schedule.kind === 'every' && schedule.from === 'completion')
    return `its interval is measured from the end of each run. ${instead}`
  return id.length > BACKFILLABLE_ID_LENGTH_MAX
    ? `its id is longer than ${BACKFILLABLE_ID_LENGTH_MAX} characters`
    : undefined
}

/** Returns undefined if the schedule has no exceptions. Throws CONFLICT if a calendar is missing. */
function exceptionsOf({ lifecycle }: BackfillParts, task: Definition): ScheduleExceptions | undefined {
  if (!task.hasExtendedSchedule) return undefined
  const exceptions = lifecycle.exceptions.of(task)
  if (exceptions !== undefined) return exceptions
  throw new CarillonError(
    'CONFLICT',
    `Cannot backfill task "${task.id}", because one of its calendars is missing. Run \`carillon explain\` to see which.`,
  )
}

/** The due times of the occurrences whose nominal times are in the requested range. Throws INVALID. */
function backfillPeriodOf(
  { now }: BackfillParts,
  { schedule }: Definition,
  request: Request,
  jitter: Jitter,
  occurrences: Recurrence,
): BackfillPeriod {
  const context = { tz: zoneNameOf(schedule as RecurringSchedule), now: request.madeAt }
  const since = readPastInstant(request.since, 'since', context)
  const { until: end = now() } = request
  const endAt = readPastInstant(end, 'until', context)
  const until = isDateOnly(end) ? endOfDay(endAt, context.tz) : endAt
  if (since > now()) throw invalid('since', request.since, 'a time in the past')
  if (until < since) throw invalid('until', request.until, 'a time that is not before `since`')
  // `since` and `until` normally refer to times without jitter. A user may instead copy a time from a run listing,
  // which includes the jitter and shows whole seconds. Detect that case and return the exact due time.
  const listedAt = (at: number): number | undefined => {
    if (jitter.delayMs === 0 || at < 0) return undefined
    if ([at - 1, at].some(each => endOfDay(each, context.tz) === each)) return undefined
    if (occurrences.next(at + jitter.delayMs - 1) === at + jitter.delayMs) return undefined
    const dueAt = occurrences.next(at - 1)
    return dueAt !== undefined && dueAt < at + 1000 ? dueAt : undefined
  }
  const last = until >= now() ? until : (listedAt(until) ?? jitter.boundaryOf(until + 1, occurrences) - 1)
  return { since: listedAt(since) ?? jitter.boundaryOf(since, occurrences), last: Math.min(last, now()) }
}

/** Lists the occurrences in the period, oldest first. Throws TOO_MANY. */
function listOccurrences(
  recurrence: Recurrence,
  { since, last }: BackfillPeriod,
  { payload }: Definition,
): number[] {
  const limit = Math.min(OCCURRENCES_MAX, Math.floor(TOTAL_PAYLOAD_BYTES_MAX / payload.length))
  const instants: number[] = []
  for (let at = recurrence.next(since - 1); at !== undefined && at <= last; at = recurrence.next(at)) {
    if (instants.length < limit) instants.push(at)
    else
      throw new CarillonError(
        'TOO_MANY',
        `A backfill of this task is limited to ${limit} occurrences. End this backfill at ${new Date(instants.at(-1) ?? at).toISOString()}, then start another for the rest.`,
      )
  }
  return instants
}

/** Lists the excluded occurrences. Of consecutive occurrences with the same reason, only the first is listed. */
function listExcluded(
  exceptions: ScheduleExceptions,
  own: Recurrence,
  { since, last }: BackfillPeriod,
): ExcludedOccurrences {
  const found: Array<ExcludedOccurrences[number]> = []
  let before: string | undefined
  let at = own.next(since - 1)
  for (let n = 0; at !== undefined && at <= last && n < OCCURRENCES_MAX; n++, at = own.next(at)) {
    const why = exceptions.exclusionAt(at)?.text
    if (why !== undefined && why !== before && found.push({ at, why }) === EXCLUSIONS_LISTED_MAX) break
    before = why
  }
  return found
}

/** Creates the missing tasks of a batch. Resolves when both the new and the existing tasks are committed. */
async function createBatch(
  parts: BackfillParts,
  task: Definition,
  batch: ReadonlyArray<{ readonly at: number; readonly ids: readonly string[] }>,
  request: Request,
  round: RetryRound,
): Promise<BackfillOccurrence[]> {
  const { store, ownership, commitLog } = parts
  const range = store.rangeOf(task.id)
  const allIds = [...new Set(batch.flatMap(({ ids }) => ids))]
  await store.load(allIds)
  const recordOf = (id: string): LiveRecord | undefined => {
    const record = store.peek(id)
    return record === 'absent' ? undefined : record
  }
  const records = allIds.map(recordOf)
  const found = batch.map(({ at, ids }): BackfillOccurrence => {
    // Look for an existing task under the current ID (based on the time without jitter) or the legacy ID (based on the
    // due time). The legacy ID can belong to a different occurrence, so its time must match too.
    const record = ids
      .map(recordOf)
      .find((each, i) => each !== undefined && (i === 0 || each.definition.at === at))
    return { at, id: record?.id ?? ids[0]!, state: record === undefined ? 'new' : stateOf(record) }
  })
  const position = commitLog().position()
  const owned = { range, definition: task }
  position.addStrict(owned)
  for (const record of records) {
    if (record === undefined) continue
    position.addAll(range, record.dots)
    store.release(record)
  }
  if (request.dryRun === true) return found
  const refusal = round.checkChange(
    range,
    ownership().rejectionOf(owned) ?? parts.refusal() ?? ownership().decisionRejection(range),
  )
  if (refusal !== undefined) throw refusal
  for (const instant of found)
    if (instant.state === 'new') position.add(createTask(parts, task, instant, request))
  return new Promise((resolve, reject) => {
    commitLog().committed(position, error => (error === undefined ? resolve(found) : reject(error)))
    parts.requestTurnEnd()
  })
}

function createTask(
  parts: BackfillParts,
  task: Definition,
  { id, at }: BackfillOccurrence,
  request: Request,
): LiveRecord {
  const { store, lifecycle, hlc, now } = parts
  const previousGeneration = store.lastGenerationOf(id)
  const life = (previousGeneration ?? 0) + 1
  const out = new ByteWriter(1024 + task.payload.length)
  writeDefinition(
    out,
    {
      id,
      isGenerated: false,
      ifAbsent: true,
      keyTtlMs: DEDUPLICATION_MS,
      name: task.name,
      madeAt: Math.floor(now()),
      schedule: { kind: 'at', at },
      policyText: policyOf(task, request),
      meta: task.meta,
      payload: task.hasPayload ? utf8Of(task.payload) : undefined,
    },
    callerIdOfRun(`${id} ${life}`),
    1,
  )
  const bytes = out.take()
  const definition = new Definition(new ByteReader(bytes), bytes.length)
  const range = store.rangeOf(id)
  const record = new TaskRecord<LiveRun>(id, range, life, previousGeneration === undefined, definition)
  record.hlc = hlc()
  record.actor = store.actorOf(record)
  store.created(record)
  if (previousGeneration !== undefined) store.removeResult(record)
  lifecycle.reporter.taskCreated(record)
  lifecycle.settle(record)
  return record
}

/** Builds the policy of a backfill task, without the options that would skip a late run. */
function policyOf({ id, policy, tenant }: Definition, { concurrency }: Request): string {
  const { misfire: _, startWithinMs: _within, overlap: _overlap, doneBy: _doneBy, tags, ...same } = policy
  const text = policyText({
    ...same,
    tags: [...tags.slice(0, TAGS_MAX - 1), backfillTagOf(id)],
    inOrder: true,
    backfill: { of: id, concurrency },
  })
  return tenant === undefined ? text : withTenant(text, tenant)
}
