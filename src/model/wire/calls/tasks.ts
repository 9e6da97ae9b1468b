/** The calls that change or read one task. */

import type { RunForecast } from '../../task/monitoring/run-forecast.ts'
import type { TaskChanges } from '../../task/options/changes.ts'
import type {
  BackfillView,
  Explanation,
  RunLog,
  RunView,
  Skipped,
  TaskView,
  Updated,
} from '../../task/views.ts'
import type { PendingNotices } from '../backup.ts'
import type { Precondition } from '../bulk.ts'
import { answer, type ChangeResponse, change, defineTaskQuery } from './definition.ts'
import { check, isBoolean, isCount, isNumber, isObject, isString, optional } from './fields.ts'

const isInstant = check<number | string>(value => isNumber(value) || isString(value))
const RETRY_FIELDS = { payload: optional(isString), from: optional(isString), asItIs: optional(isBoolean) }
/** If the precondition does not hold, nothing changes, and the response has `skipped` instead of the call's own fields. */
const PRECONDITION_FIELD = { ifUnchanged: optional(isObject<Precondition>) }

export const TASK_CALLS = {
  // --- Changes to one task. `copies` is the number of replicas that have the change. `firm` means that no replica can
  // still start the task.
  // `deferredAt` is the time of a call that was stored in the inbox.
  cancel: change(
    { ...PRECONDITION_FIELD, deferredAt: optional(isNumber) },
    answer<ChangeResponse & { cancelled: boolean; firm: boolean }>(),
  ),
  pause: change(PRECONDITION_FIELD, answer<ChangeResponse & { paused: boolean; firm: boolean }>()),
  resume: change(PRECONDITION_FIELD, answer<ChangeResponse & { resumed: boolean }>()),
  /**
   * `changes` excludes the payload, which is JSON, or null to remove it. `version` is the caller's `ifUnchanged`.
   * `autoJitterMs` is the delay that the caller has chosen for `jitter: 'auto'`.
   */
  update: change(
    {
      changes: isObject<TaskChanges>,
      payload: optional(check<string | null>(value => value === null || isString(value))),
      version: optional(isString),
      autoJitterMs: optional(isCount),
    },
    answer<ChangeResponse & Updated>(),
  ),
  trigger: change({}, answer<ChangeResponse & { run: string }>(), { adds: true }),
  /**
   * `at` is a timestamp, or a date or time string in `tz` or the task's time zone. It defaults to the next occurrence,
   * or to all skips with `undo`.
   */
  skip: change(
    { at: optional(isInstant), tz: optional(isString), undo: optional(isBoolean) },
    answer<ChangeResponse & Skipped & { firm: boolean }>(),
    { adds: true },
  ),
  /**
   * Restarts a failed or blocked run, given a run id or a task id (the task's latest such run). `payload` replaces the payload (JSON),
   * `from` names the first step to repeat, and `asItIs` ignores stored steps that the handler no longer calls.
   */
  retry: change({ ...RETRY_FIELDS, ...PRECONDITION_FIELD }, answer<ChangeResponse & { run: string }>(), {
    adds: true,
  }),
  /** Sends a JSON message to a run. `id` is a task ID or a run ID. */
  send: change({ name: isString, value: isString }, answer<ChangeResponse & { run: string }>(), {
    adds: true,
  }),
  /**
   * Restores an exported task (model/task/options/export.ts) from its base64 definition and record. `fired` is the
   * number of occurrences that count towards `max`. The status `known` means that the ID exists and nothing was
   * changed, so the caller schedules the task instead.
   */
  restore: change(
    {
      definition: isString,
      record: optional(isString),
      paused: optional(isBoolean),
      fired: optional(isCount),
    },
    answer<ChangeResponse & { status: 'created' | 'replaced' | 'known' }>(),
  ),
  /** Gives a restored task its pending messages from a backup. */
  'restore-inbox': change({ inbox: isObject<PendingNotices> }, answer<ChangeResponse>()),
  /**
   * Runs past occurrences of a recurring task (engine/requests/backfill.ts). Strings are parsed in the task's time
   * zone.
   */
  backfill: change(
    {
      since: isInstant,
      until: optional(isInstant),
      concurrency: isCount,
      key: optional(isString),
      dryRun: optional(isBoolean),
    },
    answer<BackfillView>(),
  ),

  // --- Queries about one task.
  task: defineTaskQuery(
    {
      /** If true, an owner that may lack the task responds with null instead of an error. */
      isBestEffort: optional(isBoolean),
      wantsRunPayload: optional(isBoolean),
    },
    // `runPayload` is the JSON of the payload that a retry has given the latest run.
    answer<{ task: TaskView | null; runPayload?: string | null }>(),
  ),
  /** The dry run of `retry`. */
  'retry-plan': defineTaskQuery(
    RETRY_FIELDS,
    answer<{ run: string; kept: readonly string[]; again: readonly string[] }>(),
  ),
  /** Returns a task's unfinished and retained runs, newest first. */
  runs: defineTaskQuery({ limit: isNumber }, answer<{ runs: readonly RunView[] }>()),
  /** Waits until the task or run has finished, and returns the run. */
  result: defineTaskQuery({}, answer<{ run: RunView }>(), { waits: 'without limit' }),
  /** Like `result`, but returns null instead of waiting. */
  end: defineTaskQuery({}, answer<{ run: RunView | null }>()),
  /** The lines of run.log, for the task's latest runs or one run id. */
  logs: defineTaskQuery({}, answer<{ logs: RunLog }>()),
  /**
   * Explains why the task did or did not run. `at` or a run ID selects the occurrence, which defaults to the latest.
   */
  explain: defineTaskQuery(
    { at: optional(isNumber), forecast: optional(isBoolean) },
    answer<{ explanation: Explanation }>(),
  ),
  /** Estimates when a run starts and ends. */
  forecast: defineTaskQuery({}, answer<{ forecast: RunForecast }>()),
  /** Whether that attempt of the run still counts: it has not been taken over, cancelled or ended. */
  owned: defineTaskQuery({ attempt: isCount, fence: optional(isString) }, answer<{ owned: boolean }>()),
}
