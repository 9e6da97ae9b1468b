/**
 * Explains why an occurrence of a task ran, will run, or does not run. The task's owner loads the record, the run history and the
 * attempt notes here. The other files in this folder turn those facts into reasons.
 */

import { iso, meshNamer, type NodeNamer } from '../../../lib/text.ts'
import type { Definition } from '../../../model/task/definition.ts'
import { BACKFILLABLE_ID_LENGTH_MAX, backfillIdsOf } from '../../../model/task/ids/derived-ids.ts'
import { parseRunId, runIdOf } from '../../../model/task/ids/ids.ts'
import {
  type HangingRun,
  hangingAdvice,
  hangingReason,
  hangingTitle,
} from '../../../model/task/monitoring/hanging.ts'
import { NEVER } from '../../../model/task/record.ts'
import { Jitter } from '../../../model/task/schedule/jitter.ts'
import { recurrenceOf } from '../../../model/task/schedule/recurrence.ts'
import {
  type DependencySchedule,
  dependencyIdsOf,
  isDependencySchedule,
} from '../../../model/task/schedule/when.ts'
import { isRunEnd } from '../../../model/task/states.ts'
import type { Explanation, Reason, StatusView } from '../../../model/task/views.ts'
import type { FreezeCalls } from '../../../model/wire/calls/mesh-calls.ts'
import type { RecordedEvent } from '../../events/event-types.ts'
import type { Events } from '../../events/events.ts'
import type { QueuePauses } from '../../limits/queue-pauses.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import { quietHoursReason } from '../../runs/schedules/quiet-hours.ts'
import type { TaskCalendarRules } from '../../runs/schedules/schedule-exceptions.ts'
import type { StartRules } from '../../runs/start-rules/start-rules.ts'
import { pausedText } from '../../runs/task-pauses.ts'
import { runView, stateOf } from '../../runs/views.ts'
import { RECORDED_ATTEMPTS_MAX } from '../../store/history/attempt-notes.ts'
import type { HistoryRun } from '../../store/history/history-format.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { hasCalendars } from '../controls/calendars.ts'
import { type AttemptHistory, type HistoryQueries, isCounted } from '../queries/history.ts'
import { notesPeriodOf } from '../queries/notes-period.ts'
import { notFound, type Queries } from '../queries/queries.ts'
import { additionalReasons, removedStepsReason, withFreeze, withQueuePause } from './circumstances.ts'
import { cleanUpReason, findCleanUp } from './clean-up.ts'
import { explainEndedRun, requeuedReason, withError } from './ended-run.ts'
import { exceptionReasons } from './exceptions.ts'
import { createFinding, type OccurrenceFacts } from './finding.ts'
import { explainFutureOccurrence, explainPastOccurrence } from './occurrence.ts'
import { explainOpenRun } from './open-run.ts'

interface ExplainerParts {
  readonly store: TaskStore<LiveRun>
  readonly history: HistoryQueries
  readonly noted: AttemptHistory
  readonly runs: Queries['runs']
  readonly events: Events
  readonly now: () => number
  readonly status: () => StatusView
  readonly exceptions: TaskCalendarRules
  readonly isServed: (name: string) => boolean
  readonly startRules: StartRules
  readonly before: (record: LiveRecord) => string | undefined
  readonly freeze: Pick<FreezeCalls, 'view' | 'latest' | 'waitsForWord'>
  readonly queuePauses: QueuePauses
  readonly hanging: () => Promise<readonly HangingRun[]>
  /** Explains which dependencies a `when` task is waiting for. */
  readonly waitReasons: (id: string, schedule: DependencySchedule) => Promise<readonly Reason[]>
}

const HISTORY_RUNS_MAX = 1000
/** A run that started within this delay cannot have involved a takeover. */
const TAKEOVER_DELAY_MS_MIN = 1000
const INCOMPLETE_ATTEMPTS: Reason = {
  code: 'not-all-yet',
  text: 'The list of attempts may be incomplete, because a node that recorded them did not respond.',
}

export class Explainer {
  readonly #parts: ExplainerParts
  /** For each handler without a worker, the time since which its runs have been waiting. */
  readonly #noWorkerSince = new Map<string, number>()

  constructor(parts: ExplainerParts) {
    this.#parts = parts
    parts.events.subscribe({ read: event => this.#read(event) })
  }

  #read(event: RecordedEvent): void {
    if (event.type !== 'no-worker') return
    if (event.waiting === 0) this.#noWorkerSince.delete(event.name)
    else if (!this.#noWorkerSince.has(event.name)) this.#noWorkerSince.set(event.name, this.#parts.now())
  }

  /** Rejects with NOT_FOUND if the task has neither a record nor any history. */
  async explain(id: string, given: number | undefined): Promise<Explanation> {
    const { store, history, now } = this.#parts
    const parsedRunId = parseRunId(id)
    const taskId = parsedRunId?.taskId ?? id
    const [stored] = await store.loadStored([taskId])
    const record = stored && store.visible(stored)
    // The task's FIFO position can leave memory during the next read.
    const predecessor = record && this.#parts.before(record)
    const all = await history.entriesOf(taskId, HISTORY_RUNS_MAX)
    // The task may have been recreated. A run ID selects the generation and definition that the run belonged to.
    const requestedRun =
      parsedRunId === undefined || given !== undefined
        ? undefined
        : all.find(({ ended }) => runIdOfHistoryEntry(ended) === id)
    const life = requestedRun?.ended.life ?? record?.life ?? all[0]?.ended.life
    const past = all.filter(({ ended }) => ended.life === life)
    const definition =
      requestedRun?.ended.task?.definition ??
      record?.definition ??
      past.find(({ ended }) => ended.task !== undefined)?.ended.task?.definition
    if (definition === undefined) throw notFound(id)
    const awaited = isDependencySchedule(definition.schedule) ? definition.schedule : undefined
    const isAwaiting = awaited !== undefined && record !== undefined && record.nextAt !== NEVER
    if (isAwaiting && given === undefined && parsedRunId === undefined && !record.hasOpenRun)
      return this.#explainDependencyWait(record, awaited)
    const { exceptions } = this.#parts
    if (hasCalendars(definition)) await exceptions.loadCalendars()
    const nextAt =
      record?.definition.hasExtendedSchedule === true
        ? exceptions.nextRunAt(record)
        : record?.definition.policy.calendars !== undefined
          ? exceptions.nextStartAt(record.definition.policy.calendars, record.nextAt, record.runs)
          : (record?.nextAt ?? NEVER)
    // During a freeze or a queue pause, explain the blocked occurrence by default.
    const { freeze, queuePauses } = this.#parts
    const isQueuePaused = queuePauses.covering(definition.name, definition.tenant) !== undefined
    const isHeld =
      (freeze.view !== undefined || freeze.waitsForWord || isQueuePaused) && record?.hasOpenRun === false
    const heldAt = !isHeld
      ? NEVER
      : record.definition.hasExtendedSchedule && !record.paused
        ? nextAt
        : record.dueAt
    const isRun =
      past.some(({ ended }) => ended.run.instant === given) || record?.runs.some(run => run.instant === given)
    const requestedAt =
      given === undefined || isRun === true || definition.schedule.kind === 'at'
        ? given
        : new Jitter(definition).dueOf(given, recurrenceOf(definition.schedule, taskId))
    const at =
      requestedAt ??
      parsedRunId?.instant ??
      (heldAt <= now() ? heldAt : defaultOccurrence(record, definition, past, nextAt))
    const facts: OccurrenceFacts = {
      id: taskId,
      at,
      now: now(),
      definition,
      record,
      past,
      exceptions,
      nameOf: this.#namer,
      noWorkerReason: name => this.#noWorkerReason(name),
    }
    const open = record?.runs.find(run => run.instant === at && !isRunEnd(run.state))
    // An occurrence can have several history entries, because one side of a partition may have missed it while the
    // other side ran it. Prefer a completed entry.
    const ends = past.filter(({ ended: { run } }) => run.instant === at && run.attempt + run.endedAt > 0)
    const ended =
      ends.find(({ ended }) => ended.run.state === 'completed') ??
      preferCompleted(requestedRun ?? ends[0], all)
    const count = ended === undefined ? (open?.attempt ?? 1) - 1 : ended.ended.run.attempt
    const noted = await this.#parts.noted.fromAllReplicas(taskId, at, Math.min(count, RECORDED_ATTEMPTS_MAX))
    const generation = open === undefined ? (ended?.ended ?? record) : record
    const isOwn = generation && notesPeriodOf(generation, at, all, record?.life)
    const own = noted.attempts.filter(each => isOwn?.(each.startedAt ?? each.endedAt ?? facts.now) !== false)
    const returned = own.filter(({ end }) => end === 'returned')
    const attempts = own.filter(isCounted).map(each => withError(each, ended))
    const before = ended === undefined ? predecessor : undefined
    const finding =
      before !== undefined && at <= facts.now
        ? createFinding(
            'waiting',
            'order',
            `The task runs in order (FIFO), and the earlier task "${before}" has not finished.`,
          )
        : open !== undefined && record !== undefined
          ? explainOpenRun(open, facts, this.#parts)
          : ended !== undefined
            ? explainEndedRun(ended, attempts, facts, returned[0])
            : at > facts.now
              ? explainFutureOccurrence(facts)
              : explainPastOccurrence(facts)
    const view =
      open !== undefined && record !== undefined
        ? runView(record, open, runIdOf(record.id, record.life, record.firstLife, open.instant))
        : ((await history.viewsOf(ended === undefined ? [] : [ended]))[0] ?? null)
    if (record !== undefined) store.release(record)
    const { calendars } = definition.policy
    const quiet = calendars && at === record?.nextAt && quietHoursReason(exceptions, calendars, at)
    const ownerThen = noted.ownerThen ?? this.#likelyOwner(ended)
    const cleanUp =
      open === undefined && ended !== undefined ? await findCleanUp(this.#parts.runs, ended) : undefined
    return {
      task: taskId,
      name: definition.name,
      at,
      verdict: finding.verdict,
      reasons: [
        ...(finding.verdict === 'running' || finding.reasons.some(({ code }) => code === 'overlap')
          ? await this.#hangingReasons(taskId, at)
          : []),
        ...withFreeze(freeze, withQueuePause(queuePauses, finding, facts, view), facts, view),
        ...(cleanUp === undefined ? [] : [cleanUpReason(cleanUp, taskId)]),
        ...(await this.#backfillReasons(facts)),
        ...exceptionReasons(facts, finding),
        ...(quiet ? [quiet] : []),
        ...removedStepsReason(view),
        ...returned.map(each => requeuedReason(each, facts.nameOf)),
        ...this.#takeoverReasons(ownerThen, ended),
        ...(noted.isWhole || attempts.length >= count ? [] : [INCOMPLETE_ATTEMPTS]),
        ...additionalReasons(facts, view, this.#parts.status()),
      ],
      run: view,
      ...(cleanUp !== undefined && { cleanUp }),
      attempts,
      nextAt: record?.paused === true || isAwaiting || !Number.isFinite(nextAt) ? null : nextAt,
      owner: store.history.runHistory?.nodesByStartId.node ?? '',
      ownerThen: ownerThen ?? null,
    }
  }

  /** Explains a `when` task that has no open run. */
  async #explainDependencyWait(record: LiveRecord, awaited: DependencySchedule): Promise<Explanation> {
    const { store, now, waitReasons } = this.#parts
    const { id, definition, paused } = record
    const reasons: Reason[] = []
    if (paused)
      reasons.push({
        code: 'paused',
        text: `${pausedText(record)}. Completed dependencies are still recorded, and the task runs when it is resumed.`,
      })
    const noWorker = this.#noWorkerReason(definition.queue)
    if (noWorker !== undefined) reasons.push(noWorker)
    store.release(record)
    return {
      task: id,
      name: definition.name,
      at: Math.floor(now()),
      verdict: 'waiting',
      reasons: [...(await waitReasons(id, awaited)), ...reasons],
      run: null,
      attempts: [],
      nextAt: null,
      owner: store.history.runHistory?.nodesByStartId.node ?? '',
      ownerThen: null,
    }
  }

  async #backfillReasons({ id, at, now, definition }: OccurrenceFacts): Promise<Reason[]> {
    const { store } = this.#parts
    const code = 'backfilled'
    const { backfill } = definition.policy
    if (backfill !== undefined)
      return [
        {
          code,
          text: `This run is a backfill of task "${backfill.of}", requested at ${iso(definition.madeAt)}.`,
        },
      ]
    if (
      !definition.recurring ||
      dependencyIdsOf(definition.schedule) !== undefined ||
      at > now ||
      id.length > BACKFILLABLE_ID_LENGTH_MAX
    )
      return []
    const nominalAt = new Jitter(definition, this.#parts.exceptions.of(definition)).nominalOf(at)
    const loaded = await store.loadStored(backfillIdsOf(id, undefined, nominalAt, at))
    const records = loaded.filter(each => each !== undefined)
    for (const each of records) store.release(each)
    const [record] = records
    if (record === undefined) return []
    return [
      { code, text: `The occurrence is backfilled by task "${record.id}", which is ${stateOf(record)}.` },
    ]
  }

  /** Returns a reason if the occurrence's run is hanging, or if an earlier hanging run blocks it. */
  async #hangingReasons(id: string, at: number): Promise<Reason[]> {
    const found = (await this.#parts.hanging()).find(({ task }) => task === id)
    const isAffected = found !== undefined && (at >= found.startedAt || found.run.endsWith(`@${at}`))
    if (!isAffected) return []
    const now = this.#parts.now()
    const text = `${hangingTitle(found, now, iso)}: ${hangingReason(found, now, iso)}. To recover, ${hangingAdvice(found)}.`
    return [{ code: 'hanging', text }]
  }

  /**
   * Infers the owner when none was recorded. If the first attempt started on time, the node that finished the run was
   * the owner.
   */
  #likelyOwner(ended: HistoryRun | undefined): string | undefined {
    if (ended === undefined) return undefined
    const { attempt, startedAt, instant } = ended.ended.run
    if (attempt !== 1 || startedAt === 0 || startedAt - instant > TAKEOVER_DELAY_MS_MIN) return undefined
    return this.#parts.store.history.runHistory?.nodesByStartId.nodeOf(ended.start)
  }

  get #namer(): NodeNamer {
    return meshNamer(this.#parts.status().mesh)
  }

  #takeoverReasons(ownerThen: string | undefined, ended: HistoryRun | undefined): Reason[] {
    const by = ended && this.#parts.store.history.runHistory?.nodesByStartId.nodeOf(ended.start)
    if (ownerThen === undefined || by === undefined || by === ownerThen) return []
    return [
      {
        code: 'taken-over',
        text: `Node ${this.#namer(ownerThen)} was responsible for the task at the scheduled time, and node ${this.#namer(by)} took it over.`,
      },
    ]
  }

  #noWorkerReason(name: string): Reason | undefined {
    if (this.#parts.isServed(name)) return undefined
    const from = this.#noWorkerSince.get(name)
    const text = from === undefined ? '' : ` (missing since ${iso(from)})`
    return {
      code: 'no-worker',
      text: `No process has a handler "${name}"${text}. Start a process that registers this handler.`,
    }
  }
}

function runIdOfHistoryEntry({ taskId, life, firstLife, run }: HistoryRun['ended']): string {
  return runIdOf(taskId, life, firstLife, run.instant)
}

/** Picks the occurrence to explain by default: the open run, or else the latest run, or else the next occurrence. */
function defaultOccurrence(
  record: LiveRecord | undefined,
  { schedule }: Definition,
  past: readonly HistoryRun[],
  nextAt: number,
): number {
  const open = record?.runs.find(run => !isRunEnd(run.state))
  if (open !== undefined) return open.instant
  if (schedule.kind === 'at') return schedule.at
  // Among the entries that ended last, pick the latest occurrence. A missed occurrence and its catch-up run can end in
  // the same millisecond.
  const newestAt = Math.floor(past[0]?.ended.run.endedAt ?? 0)
  const newest = past
    .filter(({ ended }) => ended.run.endedAt >= newestAt)
    .map(({ ended }) => ended.run.instant)
  const last = newest.length === 0 ? undefined : Math.max(...newest)
  return last ?? [nextAt, record?.nextAt].find(Number.isFinite) ?? 0
}

/**
 * Returns a completed entry with the same run ID as `end`, or else `end`. Both sides of a partition may have created the
 * task, and only one of them may have completed the run.
 */
function preferCompleted(end: HistoryRun | undefined, all: readonly HistoryRun[]): HistoryRun | undefined {
  if (end === undefined) return undefined
  const id = runIdOfHistoryEntry(end.ended)
  return all.find(({ ended }) => ended.run.state === 'completed' && runIdOfHistoryEntry(ended) === id) ?? end
}
