/** Derives the issues that need an operator's attention, each with its cause and remedy. */

import type { BulkFilter } from '../../src/model/task/bulk.ts'
import { frozenText, nodesText } from '../../src/model/task/controls/freeze.ts'
import type { QueuePause } from '../../src/model/task/controls/queue-controls.ts'
import type { QueueView } from '../../src/model/task/controls/queues.ts'
import { parseRunId } from '../../src/model/task/ids/ids.ts'
import { hangingKeyOf, hangingReason, hangingTitle } from '../../src/model/task/monitoring/hanging.ts'
import {
  incidentAdvice,
  incidentSubject,
  incidentText,
  recentIncidents,
} from '../../src/model/task/monitoring/process-incident.ts'
import { CONSECUTIVE_FAILURES_MAX } from '../../src/model/task/states.ts'
import { heldTitle } from '../../src/model/task/steps/held.ts'
import type { LastRun, RingView, StatusView, TaskView } from '../../src/model/task/views.ts'
import { meshIssues } from '../mesh/mesh-issues.ts'
import { dateText, formatDuration, pluralize, toSentence } from '../parts/format.ts'
import { titleOf } from '../parts/labels.ts'

/** This many consecutive failures turn a warning into an error. */
const FAILURES_FOR_ERROR = 3
/** A queue that is not shrinking becomes an issue once its oldest task has waited this long. */
const BACKLOG_AGE_MS_MIN = 15_000
/** A few retries are normal. */
const RETRYING_TASKS_MIN = 10
const UNKNOWN_ERROR_TEXT = 'All attempts have failed.'

export interface Issue {
  readonly key: string
  /** True for an error, and false for a warning. */
  readonly isBad: boolean
  readonly title: string
  readonly reason: string
  /** The ID of a task to offer for retry, because it is dead or its latest run failed. */
  readonly retry?: string
  /** The tasks to offer for a retry on the server. */
  readonly retryAll?: BulkFilter
  /** The pause that the user can end. */
  readonly pause?: QueuePause
  /** The ID of a hanging run to offer for cancellation. */
  readonly end?: string
  /** The target of the "Details" link. */
  readonly see?: {
    readonly view: string
    readonly id?: string
    readonly query?: Readonly<Record<string, string>>
  }
  /** Set if the issue is a freeze, which the user can end. */
  readonly isFreeze?: true
  /** The ID of an unreachable member to offer for removal. */
  readonly forget?: string
}

export interface IssueInputs {
  /** Undefined while the status is loading. */
  readonly status: StatusView | undefined
  readonly ring: RingView | null
  readonly queues: ReadonlyArray<
    Pick<QueueView, 'name' | 'dead' | 'queued' | 'retrying' | 'oldestQueuedMs' | 'drainMs'>
  >
  /** One dead task each from some of the queues. */
  readonly deadSamples: readonly TaskView[]
  /** Recurring tasks whose latest run failed. */
  readonly failing: readonly TaskView[]
  /** The browser's clock. */
  readonly now: number
  /** The browser's time when the status was requested. Defaults to `now`. */
  readonly askedAt?: number
}

/**
 * Returns the recurring tasks whose latest run failed. Paused tasks are excluded, because someone is already handling
 * them.
 */
export function failingTasks(tasks: readonly TaskView[]): TaskView[] {
  return tasks.filter(({ state, lastRun }) => state !== 'dead' && state !== 'paused' && isFailing(lastRun))
}

export function isFailing(lastRun: LastRun | undefined): boolean {
  return lastRun?.state === 'failed' || lastRun?.state === 'unknown'
}

/** Formats a count of consecutive failures, such as '7 times'. Adds 'at least' once the counter has reached its cap. */
export function failureCountText(failures: number): string {
  return `${failures < CONSECUTIVE_FAILURES_MAX ? '' : 'at least '}${pluralize(failures, 'time')}`
}

export function findIssues({
  status,
  ring,
  queues,
  deadSamples,
  failing,
  now,
  askedAt = now,
}: IssueInputs): Issue[] {
  const failures = [
    ...deadIssues(queues, deadSamples),
    ...failingIssues(failing, now),
    ...retryingIssues(queues),
  ]
  if (status === undefined) return failures
  return [
    ...statusIssues(status, now),
    ...failures,
    ...backlogIssues(queues, status),
    ...meshIssues(status, ring, askedAt),
  ]
}

function statusIssues(status: StatusView, now: number): Issue[] {
  const { withoutWorker, ready, refusal } = status
  const issues = [
    ...freezeIssues(status, now),
    ...pauseIssues(status, now),
    ...hangingIssues(status, now),
    ...replayMismatchIssues(status),
    ...processIssues(status, now),
  ]
  if (!ready)
    issues.push({
      key: 'work',
      isBad: true,
      title: 'This node is rejecting new tasks',
      reason: `${toSentence(refusal ?? 'The disk is full, or the node is shutting down')} Existing tasks are retained.`,
    })
  for (const { name, waiting } of withoutWorker)
    issues.push({
      key: `worker ${name}`,
      isBad: true,
      title: `No worker for ${name}: ${pluralize(waiting, 'run')} waiting`,
      reason:
        'No process has registered this handler. Start a process that has the handler, or cancel the tasks.',
      see: { view: 'tasks', query: { name } },
    })
  return issues
}

function deadIssues(queues: IssueInputs['queues'], samples: readonly TaskView[]): Issue[] {
  return queues
    .filter(({ dead }) => dead > 0)
    .map(({ name, dead }) => {
      const sample = samples.find(task => task.name === name)
      const issue = { key: `dead ${name}`, isBad: true, reason: sample?.errorMessage ?? UNKNOWN_ERROR_TEXT }
      if (dead === 1 && sample !== undefined)
        return {
          ...issue,
          title: `${titleOf(sample)} failed permanently`,
          retry: sample.id,
          see: { view: 'tasks', id: sample.id },
        }
      return {
        ...issue,
        title: `${name} failed permanently: ${pluralize(dead, 'task')}`,
        ...(sample?.errorMessage !== undefined && { reason: `For example: ${sample.errorMessage}` }),
        retryAll: { name, queueState: 'dead' },
        see: { view: 'tasks', query: { name, state: 'dead' } },
      }
    })
}

/** Omits the queues that another issue already explains. */
function backlogIssues(
  queues: IssueInputs['queues'],
  { freeze, withoutWorker, pausedQueues = [] }: StatusView,
): Issue[] {
  if (freeze !== undefined) return []
  const explained = new Set(
    [...withoutWorker, ...pausedQueues.filter(({ tenant }) => tenant === null)].map(({ name }) => name),
  )
  return queues
    .filter(
      ({ name, drainMs, oldestQueuedMs }) =>
        drainMs === null && (oldestQueuedMs ?? 0) >= BACKLOG_AGE_MS_MIN && !explained.has(name),
    )
    .map(({ name, queued, oldestQueuedMs }) => ({
      key: `backlog ${name}`,
      isBad: false,
      title: `The queue ${name} is not draining: ${pluralize(queued, 'task')} queued`,
      reason: `The oldest task has waited ${formatDuration(oldestQueuedMs ?? 0)}. Check the handler's workers, concurrency and limits.`,
      see: { view: 'tasks', query: { name, state: 'queued' } },
    }))
}

function retryingIssues(queues: IssueInputs['queues']): Issue[] {
  return queues
    .filter(({ retrying }) => retrying >= RETRYING_TASKS_MIN)
    .map(({ name, retrying }) => ({
      key: `retrying ${name}`,
      isBad: false,
      title: `${name} is failing: ${pluralize(retrying, 'task')} wait for a retry`,
      reason:
        'These tasks are retried automatically. Once you have fixed the cause, you can retry them immediately.',
      retryAll: { name, queueState: 'retrying' },
      see: { view: 'tasks', query: { name, state: 'retrying' } },
    }))
}

function failingIssues(failing: readonly TaskView[], now: number): Issue[] {
  return [...Map.groupBy(failing, task => task.name)].map(([name, tasks]) => {
    const [first] = tasks as [TaskView]
    const { failures = 1, endedAt = now } = first.lastRun ?? {}
    const last = `at ${dateText(endedAt, now)}`
    return {
      key: `failing ${name}`,
      isBad: tasks.some(({ lastRun }) => (lastRun?.failures ?? 0) >= FAILURES_FOR_ERROR),
      title:
        tasks.length > 1
          ? `The latest runs of ${pluralize(tasks.length, 'task')} failed (handler ${name})`
          : failures > 1
            ? `${titleOf(first)} failed ${failureCountText(failures)} in a row, most recently ${last}`
            : `The last run of ${titleOf(first)} failed ${last}`,
      reason: tasks.map(({ lastRun }) => lastRun?.errorMessage).find(Boolean) ?? UNKNOWN_ERROR_TEXT,
      // The dashboard may not have loaded all failing tasks, so the server finds them.
      ...(tasks.length === 1 ? { retry: first.id } : { retryAll: { name, state: 'scheduled' } }),
      see: tasks.length === 1 ? { view: 'tasks', id: first.id } : { view: 'tasks', query: { name } },
    }
  })
}

function pauseIssues({ pausedQueues = [] }: StatusView, now: number): Issue[] {
  return pausedQueues.map(pause => {
    const { name, tenant, since, until } = pause
    return {
      key: `paused ${name} ${tenant ?? ''}`,
      isBad: false,
      title: `The queue ${name} is paused${tenant === null ? '' : ` for tenant ${tenant}`}`,
      reason: `The pause began at ${dateText(since, now)} and lasts until ${until === null ? 'you resume the queue' : dateText(until, now)}.`,
      pause,
      see: { view: 'tasks', query: { name, state: 'queued', tenant: tenant ?? '' } },
    }
  })
}

function freezeIssues({ freeze }: StatusView, now: number): Issue[] {
  if (freeze === undefined) return []
  const { since, except } = freeze
  const others = except === undefined ? '' : ` Not frozen: ${nodesText(except)}.`
  return [
    {
      key: 'freeze',
      isBad: except !== undefined,
      title: `The mesh is ${frozenText(freeze, at => dateText(at, now))}`,
      reason: `No runs have started since ${dateText(since, now)}. New tasks are still accepted. After the freeze, each task's misfire policy decides whether missed occurrences run.${others}`,
      isFreeze: true,
    },
  ]
}

function hangingIssues({ hanging = [], now: nodeNow }: StatusView, now: number): Issue[] {
  const clock = (at: number): string => dateText(at, now)
  return hanging.map(each => ({
    key: `hanging ${hangingKeyOf(each)}`,
    isBad: true,
    title: hangingTitle(each, nodeNow, clock),
    reason: toSentence(hangingReason(each, nodeNow, clock)),
    end: each.run,
    see: { view: 'tasks', id: each.task },
  }))
}

function processIssues(status: StatusView, now: number): Issue[] {
  return recentIncidents(status).map(each => {
    const task = parseRunId(each.runs[0] ?? '')?.taskId
    return {
      key: `process ${incidentSubject(each)}`,
      isBad: false,
      title: each.kind === 'blocked' ? 'The event loop was blocked' : 'A process probably ran out of memory',
      reason: `${incidentText(each, at => dateText(at, now))}. ${incidentAdvice(each)}`,
      ...(task !== undefined && { see: { view: 'tasks', id: task } }),
    }
  })
}

function replayMismatchIssues({ held = [] }: StatusView): Issue[] {
  return held.map(each => ({
    key: `held ${each.name}`,
    isBad: true,
    title: heldTitle(each),
    reason:
      'The handler no longer matches the recorded steps. No step was repeated or undone. Deploy a compatible handler, or open the run and choose "Ignore step changes".',
    see: { view: 'tasks', id: each.task },
  }))
}
