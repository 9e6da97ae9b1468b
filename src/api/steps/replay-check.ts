/**
 * The replay check behind `carillon check`. It predicts how new handler code would affect unfinished runs. Each run is
 * replayed with the real worker code up to its first unrecorded call. No step or compensation executes, and scheduled
 * tasks, logs and step updates are discarded.
 */

import { decodeExport } from '../../engine/store/record-codec.ts'
import { printable } from '../../lib/text.ts'
import { runIdOf } from '../../model/task/ids/ids.ts'
import { mayRetry } from '../../model/task/policy/retry.ts'
import { Run, type TaskRecord } from '../../model/task/record.ts'
import { fromChunks } from '../../model/task/steps/chunks.ts'
import { NO_BODY, parseEntryBody } from '../../model/task/steps/entries.ts'
import {
  describeReplayMismatch,
  formatMissingStepNames,
  NOTE,
  type ReplayMismatch,
} from '../../model/task/steps/notes.ts'
import type { Steps } from '../../model/task/steps/steps.ts'
import type { WireError } from '../../model/wire/frame.ts'
import { decodeSteps, encodeRecordedSteps, encodeStepUpdate } from '../../model/wire/steps.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import { getHandlerMetadata, sourceOf } from '../handlers/define-handler.ts'
import { getHandlerPlacement } from '../handlers/handler-at.ts'
import { type AnyHandler, InlineExecutor } from '../handlers/inline-executor.ts'
import { type HandlerRegistration, HandlerRun, type RunHost } from '../handlers/run.ts'
import { ambiguousHoldReason, createHoldReason } from './replay-guard.ts'

/** An exported task record. `pieces` contains the result chunks that the record refers to, by ID. */
export interface StoredTask {
  readonly record: string
  readonly pieces: Readonly<Record<string, string>>
}

/** The predicted effect of new handler code on one unfinished run. */
export interface CheckedRun {
  /** The run's id. */
  readonly run: string
  /** The handler's name. */
  readonly name: string
  /**
   * The predicted outcome.
   * - `'goes-on'`: the run would continue.
   * - `'held'`: the run would be blocked, because the handler does not match the stored steps.
   * - `'fails'`: the handler would throw.
   * - `'unknown'`: the handler is missing, or could not be replayed far enough.
   */
  readonly verdict: 'goes-on' | 'held' | 'fails' | 'unknown'
  /** Explains why the new handler code is a problem for this run. Empty if the run would continue normally. */
  readonly text: string
}

/** The result of replaying unfinished workflow runs against new handler code. */
export interface CheckReport {
  /**
   * `false` if the new handler code would block or fail an unfinished workflow run, and `true` otherwise.
   * Runs that could not be checked are ignored.
   */
  readonly ok: boolean
  /** The number of workflow runs that the check examined: all unfinished runs that have stored steps. */
  readonly runs: number
  /** The number of unfinished workflow runs that would continue normally with the new handler code. */
  readonly goOn: number
  /**
   * The unfinished workflow runs that the new handler code would block or fail, or that could not be checked,
   * grouped by cause. A finding with the verdict `'goes-on'` is a warning.
   */
  readonly findings: ReadonlyArray<
    Omit<CheckedRun, 'run'> & {
      /** The number of runs in this group. */
      readonly count: number
      /** The ids of up to 3 runs in this group. */
      readonly runs: readonly string[]
    }
  >
  /** A one-line summary of the report. */
  readonly text: string
}

type ReplayCheckClock = Pick<Clock, 'now' | 'defer' | 'setTimer'>

/** Appears in the error message when the sandbox blocks a handler's side effect (see cli/check-host.ts). */
export const SANDBOX_ERROR_TEXT = 'Access to this API has been restricted'
/** The time limit for replaying one run. Workflow timers are capped at half of this limit. */
const REPLAY_TIMEOUT_MS = 10_000
/** The most time that one event-loop turn can count towards the time limit. */
const TIMEOUT_TICK_MS = 250
/**
 * Maximum number of distinct findings in a report. Further findings are grouped by handler, because step names that
 * contain IDs would make every finding unique.
 */
const FINDINGS_MAX = 10
const EXAMPLE_RUNS_PER_FINDING = 3

export class ReplayCheck {
  readonly #handlers: Readonly<Record<string, unknown>>
  readonly #clock: ReplayCheckClock
  readonly #registrationNumber: number
  readonly #registrations = new Map<string, Promise<HandlerRegistration | undefined>>()

  /**
   * `number` is the handlers' registration number: 1 in a new process, and higher if they replace registered handlers.
   */
  constructor(handlers: Readonly<Record<string, unknown>>, clock: ReplayCheckClock, number = 1) {
    this.#registrationNumber = number
    this.#handlers = handlers
    this.#clock = clock
  }

  /** Checks the unfinished workflow runs of a task. Rejects with CorruptBytes if the record is invalid. */
  async checkTask({ record: text, pieces }: StoredTask): Promise<CheckedRun[]> {
    const record = decodeExport(
      Buffer.from(text, 'base64'),
      0,
      (_, instant, manual) => new Run(instant, manual),
    )
    const runs = record.runs.filter(
      run => record.isOpen(run) && (run.steps?.version ?? 0) > 0 && run.steps?.isCompensating === false,
    )
    if (runs.length === 0) return []
    const { id, life, firstLife, definition } = record
    const { name } = definition
    const handler = await this.#handlerOf(name)
    return Promise.all(
      runs.map(async run => ({
        run: runIdOf(id, life, firstLife, run.instant),
        name,
        ...(handler === undefined
          ? { verdict: 'unknown' as const, text: `because handler ${name} was not provided` }
          : await this.#replay(handler, record, run, pieces)),
      })),
    )
  }

  #handlerOf(name: string): Promise<HandlerRegistration | undefined> {
    const load = async (): Promise<HandlerRegistration | undefined> => {
      if (!Object.hasOwn(this.#handlers, name)) return undefined
      const place = getHandlerPlacement(this.#handlers[name])
      const handle = place === undefined ? (this.#handlers[name] as AnyHandler) : await place.load()
      const version = place?.options.version ?? getHandlerMetadata(handle)?.options.version ?? 1
      return {
        name,
        version,
        number: this.#registrationNumber,
        edition: 'rehearsal',
        executor: new InlineExecutor(handle, sourceOf(handle)),
      }
    }
    const added = this.#registrations.get(name) ?? load()
    this.#registrations.set(name, added)
    return added
  }

  #replay(
    handler: HandlerRegistration,
    record: TaskRecord,
    stored: Run,
    pieces: StoredTask['pieces'],
  ): Promise<RunVerdict> {
    const clock = this.#clock
    const { id: task, life, firstLife, definition } = record
    const { instant } = stored
    const { promise, resolve } = Promise.withResolvers<RunVerdict>()
    const begun = stored.state === 'waiting' ? 0 : 1
    let hold: ReplayMismatch | undefined
    const timer = setReplayTimeout(clock, () =>
      end({
        verdict: 'unknown',
        text: `because the handler was still executing code outside of steps after ${REPLAY_TIMEOUT_MS / 1000} s`,
      }),
    )
    const end = (found: RunVerdict): void => {
      timer.cancel()
      run.end()
      resolve(found)
    }
    const onStepUpdate = (bytes: Uint8Array): void => {
      const { entries, wanted } = decodeSteps(bytes)
      for (const { kind, key, body } of entries)
        if (kind === 'begin' && key === NOTE.hold) hold = parseEntryBody(body) as ReplayMismatch | undefined
      const fetched = wanted?.map(entry => fromChunks({ task, instant }, entry, id => pieces[id]))
      if (fetched !== undefined)
        clock.defer(() => run.steps.receiveUpdate(encodeStepUpdate({ committed: 0, entries: [], fetched })))
    }
    const host: RunHost = {
      progress: () => undefined,
      log: () => undefined,
      followUp: (_run, _task, index) => ({ id: `${run.id}/${index + 1}`, bytes: NO_BODY }),
      owned: async () => true,
      now: () => clock.now(),
      steps: {
        isReplayCheck: true,
        sendSteps: (_, bytes) => onStepUpdate(bytes),
        child: () => NO_BODY,
        suspend: () =>
          end(
            hold === undefined
              ? predictVerdict(run)
              : { verdict: 'held', text: describeReplayMismatch(hold) },
          ),
        failed: (_, error) => end(verdictForError(error)),
        random: () => 0,
        defer: callback => clock.defer(callback),
        setTimer: (ms, callback) => clock.setTimer(Math.min(ms, REPLAY_TIMEOUT_MS / 2), callback),
      },
    }
    const run = new HandlerRun(
      handler,
      {
        handle: 1,
        handler: 0,
        taskId: task,
        life,
        firstLife,
        scheduledAt: instant,
        tenant: definition.tenant,
        meta: definition.meta,
        attempt: stored.attempt + begun,
        wantsStarted: false,
        fence: undefined,
        priority: 0,
        source: definition.source,
        payloadStart: definition.payloadStart,
        payloadEnd: definition.end,
        isLast: !mayRetry(stored.roundAttempts + begun, definition.policy),
        steps: encodeRecordedSteps(stored.steps as Steps, clock.now()),
      },
      host,
    )
    handler.executor.start(run, {
      started: () => undefined,
      ended: (_, kind, body) => end(kind === 'completed' ? VERDICT_CONTINUES : verdictForError(body ?? '{}')),
    })
    return promise
  }
}

/**
 * Counts the time limit in ticks. A single timer would also charge the run for time in which the process was suspended
 * or was replaying other runs.
 */
function setReplayTimeout(clock: ReplayCheckClock, onTimeout: () => void): Timer {
  let remainingMs = REPLAY_TIMEOUT_MS
  const tick = (): void => {
    remainingMs -= TIMEOUT_TICK_MS
    if (remainingMs > 0) timer = clock.setTimer(TIMEOUT_TICK_MS, tick)
    else onTimeout()
  }
  let timer = clock.setTimer(TIMEOUT_TICK_MS, tick)
  return { cancel: () => timer.cancel() }
}

type RunVerdict = Pick<CheckedRun, 'verdict' | 'text'>

const VERDICT_CONTINUES: RunVerdict = { verdict: 'goes-on', text: '' }
const VERDICT_KEEPS_SLEEP: RunVerdict = {
  verdict: 'goes-on',
  text: "at an unnamed sleep (the stored wake-up time applies, although the handler now requests another time. If the sleep was split or replaced, use run.version. Otherwise, pass { was: 'sleep' })",
}

/**
 * Predicts the outcome after the replay has stopped. An unreplayed step that is missing from the source would block the
 * run later.
 */
function predictVerdict(run: HandlerRun): RunVerdict {
  const { at, isNew, left, doubtful } = run.steps.prediction
  if (doubtful !== undefined)
    return { verdict: 'held', text: describeReplayMismatch(ambiguousHoldReason(doubtful)) }
  if (left.length === 0 || at === '')
    return run.steps.overriddenSleep === undefined ? VERDICT_CONTINUES : VERDICT_KEEPS_SLEEP
  const names = formatMissingStepNames(createHoldReason('end', at, left))
  if (!isNew) return { verdict: 'held', text: `after '${at}' (the handler no longer calls ${names})` }
  return {
    verdict: 'unknown',
    text: `beyond the new step '${at}' (make sure that the handler still calls ${names})`,
  }
}

function verdictForError(json: string): RunVerdict {
  const { message = '', stack = '' } = JSON.parse(json) as Partial<WireError>
  if (!`${message} ${stack}`.includes(SANDBOX_ERROR_TEXT))
    return { verdict: 'fails', text: `with: ${message.slice(0, 200)}` }
  return {
    verdict: 'unknown',
    text: 'because the handler writes files, opens connections or starts programs outside of steps',
  }
}

const VERDICT_LABELS = {
  'goes-on': 'with a warning',
  held: 'would be blocked',
  fails: 'would fail',
  unknown: 'could not be checked',
} as const

export class CheckTally {
  #runs = 0
  #continuingCount = 0
  readonly #findings = new Map<string, Omit<CheckedRun, 'run'> & { count: number; runs: string[] }>()

  add({ run, name, verdict, text: own }: CheckedRun): void {
    this.#runs++
    if (verdict === 'goes-on') this.#continuingCount++
    if (verdict === 'goes-on' && own === '') return
    const isKnown = this.#findings.size < FINDINGS_MAX || this.#findings.has(`${verdict} ${name} ${own}`)
    const text = isKnown ? own : `elsewhere in ${name}`
    const finding = this.#findings.get(`${verdict} ${name} ${text}`) ?? {
      name,
      verdict,
      text,
      count: 0,
      runs: [],
    }
    this.#findings.set(`${verdict} ${name} ${text}`, finding)
    if (finding.count++ < EXAMPLE_RUNS_PER_FINDING) finding.runs.push(run)
  }

  get report(): CheckReport {
    const [runs, goOn] = [this.#runs, this.#continuingCount]
    const findings = [...this.#findings.values()].sort((a, b) => b.count - a.count)
    // The summary omits handler names, so identical findings from different handlers are merged.
    const alike = Map.groupBy(findings, ({ verdict, text }) => `${VERDICT_LABELS[verdict]} ${text}`)
    const parts = [...alike].map(
      ([words, each]) => `${each.reduce((sum, { count }) => sum + count, 0)} ${words}`,
    )
    const all = [`${goOn} would continue`, ...parts].join(', ')
    const text =
      runs === 0
        ? 'No unfinished runs have stored steps.'
        : `${runs} unfinished ${runs === 1 ? 'run' : 'runs'}: ${all}`
    const ok = findings.every(({ verdict }) => verdict === 'unknown' || verdict === 'goes-on')
    return { ok, runs, goOn, findings, text: printable(text) }
  }
}
