/** Describes the outcome of a run and its causes in plain sentences. */

import { hostReportOf, hostSummary } from '../../src/model/task/hosts/host-report.ts'
import { isCleanUpId } from '../../src/model/task/ids/ids.ts'
import { PRECISION_MS } from '../../src/model/task/policy/policy.ts'
import type { AttemptView, Explanation, RunView, TaskView } from '../../src/model/task/views.ts'
import {
  dateText,
  formatDuration,
  nodeText,
  pluralize,
  relativeTimeText,
  timeWithSecondsText,
  toSentence,
} from '../parts/format.ts'
import { latenessOf } from '../parts/outcomes.ts'

export function describeRun(run: RunView, task: TaskView | null, now: number): string {
  const { state, scheduledAt, startedAt, endedAt, retryAt, attempt, manual, error, node, worker } = run
  const where = node === undefined ? '' : ` on node ${nodeText(node, worker)}`
  const lateMs = latenessOf(run)
  const limitMs = PRECISION_MS[task?.policy.precision ?? 'normal']
  const { backfillOf } = run
  const call = manual ? 'Triggered manually. ' : backfillOf === undefined ? '' : `Backfill of ${backfillOf}. `
  const began = (): string => {
    if (startedAt === null) return 'The run started'
    if (attempt > 1) return `Attempt ${attempt} started at ${timeWithSecondsText(startedAt)}${where}`
    if (backfillOf !== undefined) return `The run started at ${timeWithSecondsText(startedAt)}${where}`
    if (lateMs === undefined || lateMs <= limitMs) return `The run started on time${where}`
    return `The run started ${formatDuration(lateMs)} late${where}`
  }
  const lasted = startedAt === null || endedAt === null ? '' : ` after ${formatDuration(endedAt - startedAt)}`
  const max = (task?.handlerDefaults?.retry ?? task?.policy.retry)?.max
  const report = hostReportOf(run)
  if (report !== undefined) return `${call}The run ended${lasted}. ${toSentence(hostSummary(report))}`
  switch (state) {
    case 'completed':
      return `${call}${began()} and completed${lasted}.${attempt > 1 ? ` ${pluralize(attempt - 1, 'earlier attempt')} failed.` : ''}`
    case 'failed': {
      const tries = attempt === 0 ? 'before its first attempt' : `after ${pluralize(attempt, 'attempt')}`
      const why =
        max !== undefined && attempt < max && attempt > 0 ? ' because the error is not retryable' : ''
      return `${call}The run failed permanently ${tries}${why}. ${error === undefined ? '' : `Last error: ${error.message}`}`
    }
    case 'retrying':
      return `${call}Attempt ${attempt} failed${error === undefined ? '' : `: ${error.message}`}. The next attempt starts ${retryAt === null ? 'soon' : relativeTimeText(retryAt, now)}${max === undefined ? '' : ` (maximum ${max} attempts)`}.`
    case 'running':
      return `${call}${began()} and has been running for ${formatDuration(now - (startedAt ?? now))}.`
    case 'queued': {
      const wait = formatDuration(
        Math.max(0, now - (backfillOf === undefined ? scheduledAt : (task?.createdAt ?? now))),
      )
      return `${call}The run has been queued for ${wait}. Either no worker with the handler ${run.name} is available, or a previous run has not finished.`
    }
    case 'waiting':
      if (run.held !== undefined)
        return `The run is blocked ${run.held.text}. The handler no longer matches the recorded steps.`
      return `${call}${describeWait(run, now)}`
    case 'missed':
      return `No node could start the run due at ${dateText(scheduledAt, now)} in time, so the misfire policy skipped it.`
    case 'skipped':
      return 'The overlap policy skipped this run because the previous run had not finished.'
    case 'cancelled':
      return `${call}The run was cancelled${endedAt === null ? '' : ` at ${dateText(endedAt, now)}`}.`
    case 'unknown':
      return `${call}An attempt started${where}, but its process was lost, so the outcome is unknown. The task's guarantee does not allow an automatic retry.`
  }
}

/** For these states, the node's explanation is more informative than the run record. */
const STATES_EXPLAINED_BY_NODE: ReadonlySet<string> = new Set(['queued', 'missed', 'skipped'])
/**
 * The reason codes of `explain()` that are not shown separately, because this file's own description of the run already
 * says the same.
 */
const REDUNDANT_REASON_CODES: ReadonlySet<string> = new Set([
  ...['completed', 'failed', 'cancelled', 'late', 'attempt-failed', 'attempt-lost', 'ran-twice'],
  ...['running', 'retry', 'lost', 'steps', 'held'],
])

/** Describes a run using the explanation from the task's owner. Also handles a time that has no run. */
export function describeExplanation(explanation: Explanation, task: TaskView | null, now: number): string {
  const { run, attempts, reasons } = explanation
  const startedAttempts = attempts.filter(({ startedAt }) => startedAt !== null)
  const isInAttempts = startedAttempts.length > 1 && run !== null && run.endedAt !== null
  const others = reasons.filter(
    ({ code }) =>
      !REDUNDANT_REASON_CODES.has(code) &&
      (code !== 'clock' || (run?.node !== undefined && startedAttempts.length > 0)) &&
      // The description of the attempts already names each attempt's node.
      (code !== 'taken-over' || !isInAttempts),
  )
  const further = others.map(({ text }) => toSentence(humanizeTimesAndNodes(text, now)))
  if (run === null || (STATES_EXPLAINED_BY_NODE.has(run.state) && further.length > 0))
    return [`${VERDICT_SENTENCES[explanation.verdict]}.`, ...further].join(' ')
  // A clean-up task ends in the state of the run that it rolls back, which says nothing about its own work.
  if (isCleanUpId(run.task) && reasons.some(({ code }) => code === 'cleaned-up')) return further.join(' ')
  const story = isInAttempts ? describeAttempts(explanation, startedAttempts) : describeRun(run, task, now)
  return [further.length === 0 ? story : toSentence(story.trim()), ...further].join(' ')
}

const VERDICT_SENTENCES = {
  ran: 'This occurrence ran',
  'did-not-run': 'This occurrence did not run',
  running: 'This occurrence is running',
  waiting: 'This occurrence is waiting',
  'will-run': 'This occurrence will run',
  'will-not-run': 'This occurrence will not run',
  unknown: 'The outcome is unknown',
} as const satisfies Record<Explanation['verdict'], string>

const ATTEMPT_END_PHRASES: Readonly<Record<string, string>> = {
  completed: 'completed after',
  failed: 'failed after',
  timeout: 'timed out after',
  lost: 'was lost after',
  returned: 'was requeued after',
  open: 'had no recorded outcome after',
}
/** With more attempts than this, the middle ones are summarized as a count. */
const ATTEMPTS_DESCRIBED = 5

function describeAttempts({ reasons, run, at }: Explanation, attempts: readonly AttemptView[]): string {
  const isTwice = reasons.some(({ code }) => code === 'ran-twice')
  const spansNodes = new Set(attempts.map(({ node }) => node)).size > 1
  const sentences = attempts.map(({ attempt, node, worker, startedAt, endedAt, end, error }, i) => {
    const nodeName = node === '' ? 'an unknown node' : `node ${nodeText(node, worker)}`
    const where = spansNodes ? ` on ${nodeName}` : ''
    const since =
      i === 0
        ? (run?.latenessMs ?? (startedAt ?? 0) - (at ?? 0))
        : (startedAt ?? 0) - (attempts[i - 1]?.endedAt ?? startedAt ?? 0)
    const when =
      i === 0
        ? since < 1000
          ? 'on time'
          : `${formatDuration(since)} late`
        : since < 1
          ? 'immediately'
          : `${formatDuration(since)} later`
    const lasted = formatDuration(Math.max(0, (endedAt ?? startedAt ?? 0) - (startedAt ?? 0)))
    return `Attempt ${attempt} started ${when}${where} and ${ATTEMPT_END_PHRASES[end] ?? 'ended after'} ${lasted}${error === undefined ? '' : ` (${error})`}.`
  })
  const left = sentences.length - ATTEMPTS_DESCRIBED
  if (left > 1) sentences.splice(2, left, `${pluralize(left, 'more attempt')} followed.`)
  const head = isTwice
    ? 'The run started more than once and may have done its work twice. All attempts had the same idempotency key.'
    : `The run took ${pluralize(attempts.length, 'attempt')}.`
  return [...(run?.manual === true ? ['Triggered manually.'] : []), head, ...sentences].join(' ')
}

/** Replaces the ISO timestamps and node IDs in a reason with readable forms. */
export function humanizeTimesAndNodes(text: string, now: number): string {
  return text
    .replaceAll(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, instant => dateText(Date.parse(instant), now))
    .replaceAll(/\b12D3KooW\w{44}\b/g, node => nodeText(node))
}

/** Returns the name of the message that the run is waiting for. */
export function awaitedMessage({ steps = [] }: RunView): string | undefined {
  return steps.find(({ kind, state }) => kind === 'wait' && state === 'waiting')?.name
}

function describeWait(run: RunView, now: number): string {
  const { wakeAt = null } = run
  const message = awaitedMessage(run)
  const until = wakeAt === null ? '' : `, until ${dateText(wakeAt, now)} at the latest`
  if (message !== undefined) return `The workflow is waiting for the message "${message}"${until}.`
  if (wakeAt !== null) return `The workflow is sleeping and resumes ${relativeTimeText(wakeAt, now)}.`
  return 'The workflow is waiting for child tasks.'
}
