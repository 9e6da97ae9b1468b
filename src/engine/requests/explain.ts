/**
 * Explains an instant of a task: why it ran, will run, or does not. The owner of the task answers from what is written: the record, the
 * past runs and their notes, and the schedule, which is computed anew. What nobody wrote down is said to be unknown.
 */

import { iso, type NodeNamer, nodeNamer } from '../../lib/text.ts'
import type { Definition } from '../../model/task/definition.ts'
import { BACKFILLED_ID_MAX, backfillIdsOf } from '../../model/task/derived-ids.ts'
import { frozenText, unheardText, wasFrozenText, wasHeldBy } from '../../model/task/freeze.ts'
import { type HangingRun, hangingAdvice, hangingReason, hangingTitle } from '../../model/task/hanging.ts'
import { heldAdvice } from '../../model/task/held.ts'
import { parseRunId, runIdOf } from '../../model/task/ids.ts'
import { PRECISION_MS } from '../../model/task/policy.ts'
import { NEVER, NOT_YET } from '../../model/task/record.ts'
import { exactLength } from '../../model/task/schedule/duration.ts'
import { Jitter } from '../../model/task/schedule/jitter.ts'
import { type Recurrence, recurrenceOf } from '../../model/task/schedule/recurrence.ts'
import type { RecurringSchedule, Schedule } from '../../model/task/schedule/schedule.ts'
import { zoneOf } from '../../model/task/schedule/zone.ts'
import { isRunEnd } from '../../model/task/states.ts'
import { holdOf, holdText, namesText } from '../../model/task/steps/notes.ts'
import type {
  AttemptView,
  Explanation,
  Reason,
  RunView,
  StatusView,
  Verdict,
} from '../../model/task/views.ts'
import { awaitedOf, whenText } from '../../model/task/when.ts'
import type { FreezeCalls } from '../../model/wire/calls.ts'
import { CLOCKS_APART_MS } from '../../ports/clock.ts'
import type { RecordedEvent } from '../events/event-types.ts'
import type { Events } from '../events/events.ts'
import type { TaskExceptions } from '../runs/exceptions.ts'
import type { LiveRecord, LiveRun } from '../runs/live-run.ts'
import { mustWait } from '../runs/occurrences.ts'
import { runView, stateOf } from '../runs/views.ts'
import { ATTEMPTS_MAX } from '../store/history/attempt-notes.ts'
import type { PastRun } from '../store/history/past-run.ts'
import type { TaskStore } from '../store/task-store.ts'
import { hasCalendars } from './calendars.ts'
import { exceptionReasons, leftOutReason, missingReason } from './explain-exceptions.ts'
import { type HistoryQueries, isCounted, type NotedRuns } from './history.ts'
import { notFound } from './queries.ts'

interface ExplainerParts {
  readonly store: TaskStore<LiveRun>
  readonly history: HistoryQueries
  readonly noted: NotedRuns
  readonly events: Events
  readonly now: () => number
  readonly status: () => StatusView
  readonly exceptions: TaskExceptions
  readonly isServed: (name: string) => boolean
  /** What a limit holds such runs back for. */
  readonly waitsFor: (name: string, tenant: string | undefined) => string | undefined
  readonly before: (record: LiveRecord) => string | undefined
  readonly freeze: Pick<FreezeCalls, 'view' | 'latest' | 'waitsForWord'>
  readonly hanging: () => Promise<readonly HangingRun[]>
  /** Of a task with `when`. */
  readonly waitReasons: (id: string, all: readonly string[]) => Promise<readonly Reason[]>
}

/** What is known of a task, and of the run of the instant in question. */
interface Known {
  readonly id: string
  readonly at: number
  readonly now: number
  readonly definition: Definition
  readonly record: LiveRecord | undefined
  readonly past: readonly PastRun[]
  readonly nameOf: NodeNamer
  readonly exceptions: TaskExceptions
}

interface Finding {
  readonly verdict: Verdict
  readonly reasons: readonly Reason[]
}

const PAST_MAX = 1000
/** A node that takes a task over begins its run later than this. */
const TAKEOVER_MS = 1000
const NOT_ALL_YET: Reason = {
  code: 'not-all-yet',
  text: 'The list of attempts may be incomplete, because a node that recorded them did not respond.',
}

export class Explainer {
  readonly #parts: ExplainerParts
  /** By handler: since when runs wait, and no worker has it. */
  readonly #missing = new Map<string, number>()

  constructor(parts: ExplainerParts) {
    this.#parts = parts
    parts.events.subscribe({ read: event => this.#read(event) })
  }

  #read(event: RecordedEvent): void {
    if (event.type !== 'no-worker') return
    if (event.waiting === 0) this.#missing.delete(event.name)
    else if (!this.#missing.has(event.name)) this.#missing.set(event.name, this.#parts.now())
  }

  /** Rejects with NOT_FOUND if nothing is known of the task. */
  async explain(id: string, given: number | undefined): Promise<Explanation> {
    const { store, history, now } = this.#parts
    const named = parseRunId(id)
    const taskId = named?.taskId ?? id
    const [stored] = await store.loadStored([taskId])
    const record = stored && store.visible(stored)
    const all = await history.pastOf(taskId, PAST_MAX)
    // The id may have been made again since: a run id names a run of one life, and its task as it was then.
    const meant =
      named === undefined || given !== undefined
        ? undefined
        : all.find(({ ended }) => runIdOfPast(ended) === id)
    const life = meant?.ended.life ?? record?.life ?? all[0]?.ended.life
    const past = all.filter(({ ended }) => ended.life === life)
    const definition =
      meant?.ended.task?.definition ??
      record?.definition ??
      past.find(({ ended }) => ended.task !== undefined)?.ended.task?.definition
    if (definition === undefined) throw notFound(id)
    const awaited = awaitedOf(definition.schedule)
    const isAwaiting = awaited !== undefined && record !== undefined && record.nextAt !== NEVER
    if (isAwaiting && given === undefined && named === undefined && !record.hasOpenRun)
      return this.#ofWait(record, awaited)
    const { exceptions } = this.#parts
    if (hasCalendars(definition)) await exceptions.learn()
    const nextAt =
      record?.definition.isVeiled === true ? exceptions.nextRunAt(record) : (record?.nextAt ?? NEVER)
    // In a freeze the question is about what waits.
    const { freeze } = this.#parts
    const isHeld = (freeze.view !== undefined || freeze.waitsForWord) && record?.hasOpenRun === false
    const heldAt = !isHeld ? NEVER : record.definition.isVeiled && !record.paused ? nextAt : record.dueAt
    const isRun =
      past.some(({ ended }) => ended.run.instant === given) || record?.runs.some(run => run.instant === given)
    const asked =
      given === undefined || isRun === true || definition.schedule.kind === 'at'
        ? given
        : new Jitter(definition).dueOf(given, recurrenceOf(definition.schedule, taskId))
    const at =
      asked ?? named?.instant ?? (heldAt <= now() ? heldAt : defaultInstant(record, definition, past, nextAt))
    const known: Known = {
      id: taskId,
      at,
      now: now(),
      definition,
      record,
      past,
      exceptions,
      nameOf: this.#namer,
    }
    const open = record?.runs.find(run => run.instant === at && !isRunEnd(run.state))
    // In a cut one half may have missed what the other has run.
    const ends = past.filter(({ ended: { run } }) => run.instant === at && run.attempt + run.endedAt > 0)
    const ended =
      ends.find(({ ended }) => ended.run.state === 'completed') ?? unlessCompleted(meant ?? ends[0], all)
    const count = ended === undefined ? (open?.attempt ?? 1) - 1 : ended.ended.run.attempt
    const noted = await this.#parts.noted.anywhere(taskId, at, Math.min(count, ATTEMPTS_MAX))
    const returned = noted.attempts.filter(({ end }) => end === 'returned')
    const attempts = noted.attempts.filter(isCounted).map(each => withError(each, ended))
    const before = record === undefined || ended !== undefined ? undefined : this.#parts.before(record)
    const finding =
      before !== undefined && at <= known.now
        ? found(
            'waiting',
            'order',
            `The task runs in order (FIFO), and the earlier task "${before}" has not finished.`,
          )
        : open !== undefined && record !== undefined
          ? this.#ofOpen(open, known)
          : ended !== undefined
            ? ofEnded(ended, attempts, known, returned[0])
            : at > known.now
              ? this.#ofFuture(known)
              : ofPassed(known)
    const view =
      open !== undefined && record !== undefined
        ? runView(record, open, runIdOf(record.id, record.life, record.firstLife, open.instant))
        : ((await history.viewsOf(ended === undefined ? [] : [ended]))[0] ?? null)
    if (record !== undefined) store.release(record)
    const ownerThen = noted.ownerThen ?? this.#likelyOwner(ended)
    return {
      task: taskId,
      name: definition.name,
      at,
      verdict: finding.verdict,
      reasons: [
        ...(finding.verdict === 'running' || finding.reasons.some(({ code }) => code === 'overlap')
          ? await this.#hangs(taskId, at)
          : []),
        ...this.#withFreeze(finding, known, view),
        ...(await this.#backfilled(known)),
        ...exceptionReasons(known, finding),
        ...unaskedReason(view),
        ...returned.map(each => returnedReason(each, known.nameOf)),
        ...this.#takenOver(ownerThen, ended),
        ...(noted.isWhole || attempts.length >= count ? [] : [NOT_ALL_YET]),
        ...this.#circumstances(known, view),
      ],
      run: view,
      attempts,
      nextAt: record?.paused === true || isAwaiting || !Number.isFinite(nextAt) ? null : nextAt,
      owner: store.history.past?.startNodes.node ?? '',
      ownerThen: ownerThen ?? null,
    }
  }

  /** A task with `when` between its runs. */
  async #ofWait(record: LiveRecord, awaited: readonly string[]): Promise<Explanation> {
    const { store, now, isServed, waitReasons } = this.#parts
    const { id, definition, paused } = record
    const reasons = [
      ...(paused
        ? [
            {
              code: 'paused',
              text: `${pausedText(record)}. Completed dependencies are still recorded, and the task runs when it is resumed.`,
            },
          ]
        : []),
      ...(isServed(definition.queue) ? [] : [this.#noWorker(definition.queue)]),
    ]
    store.release(record)
    return {
      ...{ task: id, name: definition.name, at: Math.floor(now()), verdict: 'waiting' },
      reasons: [...(await waitReasons(id, awaited)), ...reasons],
      ...{
        run: null,
        attempts: [],
        nextAt: null,
        owner: store.history.past?.startNodes.node ?? '',
        ownerThen: null,
      },
    }
  }

  /** A freeze takes the place of the reasons that would blame workers or nodes. */
  #withFreeze(
    { verdict, reasons }: Finding,
    { at, definition }: Known,
    run: RunView | null,
  ): readonly Reason[] {
    const { view, latest, waitsForWord } = this.#parts.freeze
    const without = (...codes: string[]): Reason[] => reasons.filter(({ code }) => !codes.includes(code))
    if (waitsForWord && (verdict === 'waiting' || verdict === 'will-run'))
      return [
        { code: 'frozen', text: unheardText('the node responsible for the task') },
        ...without('busy', 'not-reached'),
      ]
    if (view !== undefined && (verdict === 'waiting' || (verdict === 'will-run' && at < view.until))) {
      const then = run === null ? ` The misfire policy "${definition.policy.misfire.kind}" then applies.` : ''
      const text = `The mesh is ${frozenText(view, iso)}. No runs start until the freeze expires or you run \`carillon thaw\`.${then}`
      return [{ code: 'frozen', text }, ...without('busy', 'not-reached')]
    }
    const isLate = reasons.some(({ code }) => code === 'late')
    if (!isLate || !wasHeldBy(latest, at, run?.startedAt ?? 0)) return reasons
    const text = `The run started late: ${wasFrozenText(latest)} from ${iso(latest.since)} until ${iso(latest.until)}.`
    return [...without('late'), { code: 'frozen', text }]
  }

  async #backfilled({ id, at, now, definition }: Known): Promise<Reason[]> {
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
      awaitedOf(definition.schedule) !== undefined ||
      at > now ||
      id.length > BACKFILLED_ID_MAX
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

  /** A run of the task hangs: what it is about waits for that, or was left out. */
  async #hangs(id: string, at: number): Promise<Reason[]> {
    const found = (await this.#parts.hanging()).find(({ task }) => task === id)
    const isOfIt = found !== undefined && (at >= found.startedAt || found.run.endsWith(`@${at}`))
    if (!isOfIt) return []
    const now = this.#parts.now()
    const text = `${hangingTitle(found, now, iso)}: ${hangingReason(found, now, iso)}. To recover, ${hangingAdvice(found)}.`
    return [{ code: 'hanging', text }]
  }

  /** Nobody has seen it: the node that wrote the end of a run had it from its instant on, if nothing went wrong. */
  #likelyOwner(ended: PastRun | undefined): string | undefined {
    if (ended === undefined) return undefined
    const { attempt, startedAt, instant } = ended.ended.run
    if (attempt !== 1 || startedAt === 0 || startedAt - instant > TAKEOVER_MS) return undefined
    return this.#parts.store.history.past?.startNodes.nodeOf(ended.start)
  }

  get #namer(): NodeNamer {
    return nodeNamer(this.#parts.status().mesh?.stores)
  }

  #takenOver(ownerThen: string | undefined, ended: PastRun | undefined): Reason[] {
    const by = ended && this.#parts.store.history.past?.startNodes.nodeOf(ended.start)
    if (ownerThen === undefined || by === undefined || by === ownerThen) return []
    return [
      {
        code: 'taken-over',
        text: `Node ${this.#namer(ownerThen)} was responsible for the task at the scheduled time, and node ${this.#namer(by)} took it over.`,
      },
    ]
  }

  #ofOpen(run: LiveRun, { at, record }: Known): Finding {
    const { name } = run
    if (run.state === 'running') {
      const { store } = this.#parts
      const by = run.by && { node: run.by.node || (store.node ?? ''), worker: run.by.worker }
      return found(
        'running',
        'running',
        `Attempt ${run.attempt} has been running${by === undefined ? '' : ` on ${whereText(by, this.#namer)}`} since ${iso(run.startedAt || at)}.`,
      )
    }
    if (run.state === 'retrying')
      return found(
        'waiting',
        'retry',
        `Attempt ${run.attempt} failed. The next attempt starts at ${iso(run.retryAt)}.`,
      )
    const hold = holdOf(run)
    if (hold !== undefined) {
      const id = runIdOf(run.record.id, run.record.life, run.record.firstLife, run.instant)
      return found(
        'waiting',
        'held',
        `Since ${iso(hold.since)}, the run has been blocked ${holdText(hold)}. To resume the run, ${heldAdvice(id)}.`,
      )
    }
    if (run.state === 'waiting')
      return found(
        'waiting',
        'steps',
        'The workflow is sleeping, or waiting for a message or for child tasks.',
      )
    if (record?.paused === true)
      return found('waiting', 'paused', `${pausedText(record)}. The run waits until the task is resumed.`)
    if (!this.#parts.isServed(name)) return { verdict: 'waiting', reasons: [this.#noWorker(name)] }
    if (mustWait(run))
      return found(
        'waiting',
        'overlap',
        `The previous run has not finished, and the overlap policy is "${run.record.definition.policy.overlap}".`,
      )
    if (run.precaution !== 'none')
      return found(
        'waiting',
        'quarantine',
        'This run may have been in flight when a process crashed. Such runs restart one at a time, to find out which run caused the crash.',
      )
    const limit = this.#parts.waitsFor(run.record.definition.name, run.tenant)
    if (limit !== undefined) return found('waiting', 'limit', `The run is due and ${limit}.`)
    return found(
      'waiting',
      'busy',
      `The run is due and is waiting for a free worker with the handler "${name}".`,
    )
  }

  #noWorker(name: string): Reason {
    const from = this.#missing.get(name)
    const text = from === undefined ? '' : ` (missing since ${iso(from)})`
    return {
      code: 'no-worker',
      text: `No process has a handler "${name}"${text}. Start a process that registers this handler.`,
    }
  }

  #ofFuture(known: Known): Finding {
    const { at, definition, record } = known
    const { schedule, name } = definition
    if (record === undefined || record.nextAt === Number.POSITIVE_INFINITY)
      return found(
        'will-not-run',
        'ended',
        `The task is ${record === undefined ? 'finished' : stateOf(record)} and has no further occurrences.`,
      )
    const wrong = notAnInstant(known)
    if (wrong !== undefined) return { verdict: 'will-not-run', reasons: [wrong] }
    if (record.paused)
      return found('will-not-run', 'paused', `${pausedText(record)}. Resume it with \`carillon resume\`.`)
    if (schedule.kind !== 'at' && schedule.max !== undefined && left(known) <= 0)
      return found(
        'will-not-run',
        'max',
        `The task will have reached its maximum of ${schedule.max} runs by then.`,
      )
    const due: Reason = { code: 'scheduled', text: `${scheduleText(definition)} is due at ${iso(at)}.` }
    const isServed = this.#parts.isServed(name)
    return { verdict: 'will-run', reasons: isServed ? [due] : [due, this.#noWorker(name)] }
  }

  /** What goes with any finding: the night of a change of the clocks, and clocks that differ. */
  #circumstances({ at, definition, record, now }: Known, run: RunView | null): Reason[] {
    const reasons: Reason[] = []
    if (record?.paused === true && definition.recurring && at <= now && run !== null)
      reasons.push({ code: 'paused', text: `${pausedText(record)}, so it has no next run.` })
    const dst = dstReason(definition.schedule, at)
    if (dst !== undefined) reasons.push(dst)
    for (const { node, skewMs } of this.#parts.status().mesh?.stores ?? []) {
      if (
        skewMs === null ||
        Math.abs(skewMs) < CLOCKS_APART_MS ||
        (run?.node !== undefined && run.node !== node)
      )
        continue
      const way = skewMs > 0 ? 'ahead of' : 'behind'
      reasons.push({
        code: 'clock',
        text: `The clock of node ${this.#namer(node)} is ${exactLength(Math.abs(skewMs))} ${way} the node responsible for the task.`,
      })
    }
    return reasons
  }
}

function runIdOfPast({ taskId, life, firstLife, run }: PastRun['ended']): string {
  return runIdOf(taskId, life, firstLife, run.instant)
}

/** The instant that a question without one means: what is under way, else the latest, else the next. */
function defaultInstant(
  record: LiveRecord | undefined,
  { schedule }: Definition,
  past: readonly PastRun[],
  nextAt: number,
): number {
  const open = record?.runs.find(run => !isRunEnd(run.state))
  if (open !== undefined) return open.instant
  if (schedule.kind === 'at') return schedule.at
  // Missed occurrences and the run that catches up can end in the same millisecond.
  const newestAt = Math.floor(past[0]?.ended.run.endedAt ?? 0)
  const newest = past
    .filter(({ ended }) => ended.run.endedAt >= newestAt)
    .map(({ ended }) => ended.run.instant)
  const last = newest.length === 0 ? undefined : Math.max(...newest)
  return last ?? [nextAt, record?.nextAt].find(Number.isFinite) ?? 0
}

/** `returned`: the first attempt that was cut short by a close. */
function ofEnded(
  { ended }: PastRun,
  attempts: readonly AttemptView[],
  { definition, nameOf }: Known,
  returned: AttemptView | undefined,
): Finding {
  const { run } = ended
  const error = messageOf(run.body)
  const entered = attempts.filter(({ startedAt }) => startedAt !== null)
  switch (run.state) {
    case 'skipped':
      if ((passedFrom(run.body) ?? jsonOf(run.body).code) !== undefined) return passedOver(ended)
      return found(
        'did-not-run',
        'overlap',
        error ?? 'The overlap policy skipped this run because the previous run had not finished.',
      )
    case 'missed':
      return found('did-not-run', 'misfire', error ?? missedText(definition))
    case 'cancelled':
      return run.startedAt === 0
        ? found(
            'did-not-run',
            'cancelled',
            `The run was cancelled at ${iso(run.endedAt)}, before it started.`,
          )
        : found('ran', 'cancelled', `The run was cancelled at ${iso(run.endedAt)}, while it was running.`)
    case 'unknown':
      return found(
        'unknown',
        'lost',
        `An attempt started, but its outcome is unknown: ${error ?? 'the worker disconnected.'}`,
      )
    default: {
      const [how, why] =
        run.state === 'completed'
          ? ['completed', '.']
          : ['failed permanently', `: ${error ?? 'no error was recorded.'}`]
      const tries = run.attempt === 1 ? '' : `, after ${run.attempt} attempts`
      const reasons: Reason[] = [
        { code: run.state, text: `The run ${how} at ${iso(run.endedAt)}${tries}${why}` },
      ]
      for (const { end, attempt, worker, node, error: why } of entered.slice(0, -1))
        reasons.push({
          code: end === 'lost' ? 'attempt-lost' : 'attempt-failed',
          text: `Attempt ${attempt} on ${whereText({ node, worker }, nameOf)} ${end === 'lost' ? 'was lost' : 'failed'}${why === undefined ? '.' : `: ${why}`}`,
        })
      if (entered.some(({ end }) => end === 'lost' || end === 'open'))
        reasons.push({
          code: 'ran-twice',
          text: 'The handler may have done its work more than once, because an attempt was lost before its result was stored.',
        })
      const late = lateReason(run, returned === undefined ? entered : [returned, ...entered], definition)
      return { verdict: 'ran', reasons: late === undefined ? reasons : [...reasons, late] }
    }
  }
}

/** Its node closed under it: it uses up none of the attempts, and the next one has its number. */
function returnedReason({ startedAt, endedAt, ...where }: AttemptView, nameOf: NodeNamer): Reason {
  return {
    code: 'attempt-returned',
    text: `The run started at ${iso(startedAt ?? 0)} on ${whereText(where, nameOf)}, which shut down at ${iso(endedAt ?? 0)} before the run finished. The run was requeued without using up an attempt.`,
  }
}

function lateReason(
  run: PastRun['ended']['run'],
  entered: readonly AttemptView[],
  { policy, madeAt }: Definition,
): Reason | undefined {
  const [first] = entered
  // Nobody knows when its first attempt began, if that is not noted.
  if (run.attempt > 1 && first?.attempt !== 1) return undefined
  const startedAt = first?.startedAt ?? run.startedAt
  const lateMs = startedAt - Math.max(run.instant, madeAt)
  if (startedAt === 0 || lateMs <= PRECISION_MS[policy.precision] || policy.backfill !== undefined)
    return undefined
  return {
    code: 'late',
    text: `The run started ${exactLength(lateMs)} after ${run.instant < madeAt ? 'the task was created' : 'its scheduled time'}. Possible causes: ${policy.inOrder === true ? 'earlier tasks were ahead in the queue, ' : ''}no worker was free, or no node could start it.`,
  }
}

/** A past instant without a run. */
function ofPassed(known: Known): Finding {
  const { at, definition, record, past } = known
  const wrong = notAnInstant(known)
  if (wrong !== undefined) return { verdict: 'did-not-run', reasons: [wrong] }
  const passed = past.find(({ ended: { run } }) => {
    const from = run.attempt === 0 ? passedFrom(run.body) : undefined
    return from !== undefined && from <= at && run.instant >= at
  })
  if (passed !== undefined) return passedOver(passed.ended)
  if (at < definition.madeAt)
    return found(
      'did-not-run',
      'later',
      `The schedule did not exist at that time. The task was created or rescheduled at ${iso(definition.madeAt)}.`,
    )
  if (record?.paused === true) return found('did-not-run', 'paused', `${pausedText(record)}.`)
  const resumedAt = pauseChangedAt(record)
  if (resumedAt !== undefined && at < resumedAt)
    return found(
      'did-not-run',
      'paused',
      `The task was paused until ${iso(resumedAt)}. Occurrences during a pause are skipped.`,
    )
  if (record !== undefined && at > record.lastAt)
    return found(
      'waiting',
      'not-reached',
      'The occurrence is due, but the node responsible for the task has not processed it yet.',
    )
  return found(
    'unknown',
    'not-kept',
    'The run is no longer in the run history. `carillon runs --counts` shows the totals for that hour.',
  )
}

/** Instants that were passed over: in a pause, by the misfire policy, by a calendar or by hand. */
function passedOver({ run }: PastRun['ended']): Finding {
  const { code = run.state === 'skipped' ? 'paused' : 'misfire' } = jsonOf(run.body)
  return found('did-not-run', String(code), messageOf(run.body) ?? '')
}

/** Undefined: the schedule has that instant. */
function notAnInstant(known: Known): Reason | undefined {
  const { at, definition, past, record } = known
  const { schedule } = definition
  const isRun = past.some(({ ended }) => ended.run.instant === at)
  if (isRun) return undefined
  const awaited = awaitedOf(schedule)
  if (awaited !== undefined)
    return {
      code: 'not-scheduled',
      text: `The task has no time-based schedule. It runs ${whenText(awaited)}.`,
    }
  if (schedule.kind === 'at')
    return schedule.at === at
      ? undefined
      : { code: 'not-scheduled', text: `The task is scheduled only for ${iso(schedule.at)}.` }
  const leftOut = missingReason(known) ?? leftOutReason(known)
  if (leftOut !== undefined) return leftOut
  if (schedule.kind === 'every' && schedule.from === 'completion') return undefined
  if (schedule.first !== undefined && record?.lastAt === NOT_YET && at === record.next) return undefined
  const next = instantsOf(known, schedule).next(at - 1)
  if (next === at) return undefined
  const text =
    next === undefined ? 'There are no later occurrences' : `The next occurrence is at ${iso(next)}`
  return {
    code: 'not-scheduled',
    text: `${scheduleText(definition)} has no occurrence at ${iso(at)}. ${text}.`,
  }
}

/** How many runs are left when the instant comes. */
function left(known: Known): number {
  const { at, definition, record, exceptions } = known
  const { schedule } = definition
  if (schedule.kind === 'at' || schedule.max === undefined || record === undefined) return 1
  let count = schedule.max - record.fired
  const recurrence = instantsOf(known, schedule)
  for (
    let next: number | undefined = definition.isVeiled ? exceptions.upcoming(record) : record.nextAt;
    next !== undefined && next < at && count > 0;
    count--
  )
    next = recurrence.next(next)
  return count
}

/** With its calendars and skips. */
function instantsOf({ id, definition, record, exceptions }: Known, schedule: RecurringSchedule): Recurrence {
  if (!definition.isVeiled) return recurrenceOf(schedule, id)
  if (record?.definition === definition) return exceptions.recurrence(record)
  return exceptions.of(definition)?.recurrence() ?? recurrenceOf(schedule, id)
}

function scheduleText({ schedule }: Definition): string {
  if (schedule.kind === 'at') return 'The task'
  if (schedule.kind === 'every') return `The schedule "every ${exactLength(schedule.everyMs)}"`
  if (schedule.isRrule) return `The rule "${schedule.pattern.replaceAll('\n', ' ')}" in ${schedule.tz}`
  return `The pattern "${schedule.pattern}" in ${schedule.tz}`
}

function missedText({ policy }: Definition): string {
  return `No node could start the run within ${exactLength(policy.misfire.afterMs)} of its scheduled time, or before the next occurrence. The misfire policy is "${policy.misfire.kind}".`
}

/** A node that is alone has no name by which anybody calls it. */
function whereText(
  { node, worker }: { readonly node: string; readonly worker: string },
  nameOf: NodeNamer,
): string {
  if (node === '' || /^[0-9a-f]{32}$/.test(node)) return worker || 'a worker'
  return `node ${nameOf(node, worker)}${worker === '' ? '' : ` (${worker})`}`
}

/** The clock of versions counts microseconds. */
function pauseChangedAt(record: LiveRecord | undefined): number | undefined {
  const hlc = record?.pausedVersion?.hlc
  return hlc === undefined ? undefined : hlc / 1000
}

function pausedText(record: LiveRecord): string {
  const at = pauseChangedAt(record)
  return at === undefined ? 'The task is paused' : `The task has been paused since ${iso(at)}`
}

/** Both sides of a partition may have created the task. One generation may then have missed a run that the other has completed. */
function unlessCompleted(end: PastRun | undefined, all: readonly PastRun[]): PastRun | undefined {
  if (end === undefined || end.ended.run.attempt > 0) return end
  const id = runIdOfPast(end.ended)
  return all.find(({ ended }) => ended.run.state === 'completed' && runIdOfPast(ended) === id) ?? end
}

/** The error of the last attempt is that of the run. */
function withError(attempt: AttemptView, ended: PastRun | undefined): AttemptView {
  const { run } = ended?.ended ?? {}
  const isLast = run !== undefined && run.state !== 'completed' && run.attempt === attempt.attempt
  const error = attempt.error ?? (isLast ? messageOf(run.body) : undefined)
  return error === undefined ? attempt : { ...attempt, error }
}

function messageOf(body: Uint8Array): string | undefined {
  const { message } = jsonOf(body)
  return typeof message === 'string' ? message : undefined
}

function passedFrom(body: Uint8Array): number | undefined {
  const { from } = jsonOf(body)
  return typeof from === 'number' ? from : undefined
}

function jsonOf(body: Uint8Array): {
  readonly message?: unknown
  readonly from?: unknown
  readonly code?: unknown
} {
  try {
    return (JSON.parse(Buffer.from(body).toString()) ?? {}) as object
  } catch {
    return {}
  }
}

function found(verdict: Verdict, code: string, text: string): Finding {
  return { verdict, reasons: [{ code, text }] }
}

// --- The night in which the clocks change, where an instant is near it: local times are left out then, or come twice.

const NEAR_MS = 12 * 3_600_000
const MINUTE_MS = 60_000

function dstReason(schedule: Schedule, at: number): Reason | undefined {
  if (schedule.kind !== 'cron' || !Number.isFinite(at)) return undefined
  const { tz, dst } = schedule
  const zone = zoneOf(tz)
  const before = zone.segmentAt(at - NEAR_MS)
  const after = zone.segmentAt(at + NEAR_MS)
  const byMs = after.offset - before.offset
  if (byMs === 0) return undefined
  const when = new Date(after.start).toISOString()
  const by = `${Math.abs(byMs) / MINUTE_MS} minutes`
  return byMs > 0
    ? {
        code: 'dst-gap',
        text: `Clocks in ${tz} go forward by ${by} at ${when}, so some local times do not exist. The task's dst.gap policy is "${dst.gap}".`,
      }
    : {
        code: 'dst-overlap',
        text: `Clocks in ${tz} go back by ${by} at ${when}, so some local times occur twice. The task's dst.overlap policy is "${dst.overlap}".`,
      }
}

/** Of a held run its hold says that. */
function unaskedReason(view: RunView | null): Reason[] {
  const names = (view?.held === undefined ? (view?.steps ?? []) : []).flatMap(step =>
    step.unasked === true ? step.name : [],
  )
  if (names.length === 0) return []
  const text = `The run had completed ${namesText({ left: names.slice(0, NAMED_MAX), count: names.length })}, which the handler no longer calls. The run was resumed with ignoreStepChanges.`
  return [{ code: 'unasked', text }]
}

const NAMED_MAX = 5
