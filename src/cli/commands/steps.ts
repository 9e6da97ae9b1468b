/**
 * Formats workflow runs for an on-call operator: the finished steps, what the run is waiting for and until when, and
 * the command that resumes it.
 */

import { printable } from '../../lib/text.ts'
import { heldAdvice } from '../../model/task/steps/held.ts'
import type { RunView, StepView, TaskView } from '../../model/task/views.ts'
import { pluralize } from '../arguments.ts'
import { type CommandContext, shellQuote } from '../context.ts'
import { outcomeText, paintState, shortJson } from '../progress.ts'
import { tableLines } from '../table.ts'
import { formatDuration, instantText, wallClockText } from '../texts.ts'

const STEPS_SHOWN_MAX = 30
const RESULT_LENGTH_MAX = 200

/** Returns true if the run has started and is now suspended. */
export function isWaiting({ state, startedAt }: RunView): boolean {
  return state === 'waiting' && startedAt !== null
}

/** Describes in one line what the run is waiting for. Returns '' if the run is not waiting. */
function waitText(context: CommandContext, run: RunView): string {
  if (run.state !== 'waiting') return ''
  if (run.held !== undefined) return `blocked by a replay mismatch ${run.held.text}`
  if (run.startedAt === null) return 'has received messages and will start at its scheduled time'
  return waitingSteps(run)
    .map(step => stepWaitText(context, step))
    .join('; ')
}

function stepWaitText({ now, zone }: CommandContext, step: StepView): string {
  const until = step.until ?? null
  if (step.kind === 'sleep') return `sleeping, resumes ${instantText(until, now, zone)}`
  if (step.kind === 'all') return `waiting for ${childTasksText(step)}`
  if (step.kind === 'step')
    return `retrying step ${step.name} ${instantText(until, now, zone)}: ${errorText(step)}`
  return `waiting for message ${awaitedMessageName(step)}${until === null ? '' : ` until ${wallClockText(until, zone)}`}`
}

/**
 * Returns what a task's suspended workflow run is waiting for: a time or a short description. `carillon ls` shows it in
 * the NEXT column.
 */
export function currentWaitOf({
  open,
}: TaskView): { readonly at: number } | { readonly text: string } | undefined {
  const run = open.find(isWaiting)
  if (run === undefined) return undefined
  if (run.held !== undefined) return { text: 'replay mismatch' }
  const step = waitingSteps(run).find(({ kind }) => kind === 'wait' || kind === 'all')
  if (step !== undefined)
    return { text: step.kind === 'wait' ? `message ${awaitedMessageName(step)}` : childTasksText(step) }
  return typeof run.wakeAt === 'number' ? { at: run.wakeAt } : undefined
}

/** Formats a run's steps and the ways to resume it. Returns no lines for a run without steps. */
export function stepLines(
  context: CommandContext,
  run: RunView,
  task: TaskView | null,
  maxSteps = STEPS_SHOWN_MAX,
): string[] {
  const { steps = [] } = run
  if (steps.length === 0 && run.held === undefined) return []
  const { zone, paint } = { zone: context.zone, paint: context.paint.bind(context) }
  const shown = steps.slice(-maxSteps)
  const rows = shown.map(step => [
    stepLabel(step),
    stateOf(step),
    stepTimeText(context, step),
    stepResultText(step),
  ])
  const columns = [
    { title: 'STEP', yields: 1, least: 12 },
    { title: 'STATE', least: 9 },
    { title: 'WHEN', least: 19 },
    { title: 'RESULT', yields: 3, least: 10 },
  ]
  const lines = tableLines(columns, rows, context.width, (text, column, row) =>
    row < 0 ? paint('bold', text) : column === 1 ? paintState(context, rows[row]![1]!, text) : text,
  )
  const left = steps.length - shown.length
  return [
    '',
    `${paint('bold', 'steps')} (${run.id}${run.startedAt === null ? '' : `, since ${wallClockText(run.startedAt, zone)}`})`,
    ...(left > 0 ? [`... ${pluralize(left, 'earlier step')} (list all with \`carillon steps\`)`] : []),
    ...lines,
    ...resumeHintLines(context, run, task),
  ]
}

/** Lists the commands and events that would resume the run. */
function resumeHintLines(context: CommandContext, run: RunView, task: TaskView | null): string[] {
  const title = (text: string): string => context.paint('bold', text)
  if (run.state === 'failed') return ['', `${title('to continue')}: carillon retry ${run.id}`]
  if (run.held !== undefined)
    return [
      '',
      `${title('blocked by a replay mismatch')} ${printable(`${run.held.text}: ${heldAdvice(run.id)}`)}`,
    ]
  if (!isWaiting(run)) return []
  const lines: string[] = []
  if (task?.state === 'paused')
    lines.push(`carillon resume ${task.id}   (the task is paused and cannot continue until it is resumed)`)
  for (const step of waitingSteps(run)) {
    if (step.kind === 'wait')
      lines.push(
        `carillon send ${task?.open.length === 1 ? run.task : run.id} ${shellQuote(awaitedMessageName(step))} VALUE   (VALUE is the JSON value that the handler expects)`,
      )
    else if (step.kind === 'all')
      for (const id of step.tasks?.open ?? [])
        lines.push(`carillon show ${id}   (the run is waiting for this child task)`)
  }
  const at = run.wakeAt ?? null
  if (at !== null)
    lines.push(`automatically ${instantText(at, context.now, context.zone)}${timeoutText(run, at)}`)
  return ['', title('to continue'), ...lines.map(line => `  ${printable(line)}`)]
}

/** Describes the timeout, if any, that wakes the run at time `at`. */
function timeoutText(run: RunView, at: number): string {
  const next = waitingSteps(run).find(({ until }) => until === at)
  if (next === undefined) return ', when the task times out'
  return next.kind === 'wait' ? `, with the error TIMEOUT for ${awaitedMessageName(next)}` : ''
}

function waitingSteps({ steps = [] }: RunView): readonly StepView[] {
  return steps.filter(({ state }) => state === 'waiting')
}

/**
 * Returns the names of the messages that the run is waiting for. Returns none while the handler is executing, because
 * it may still wait for other messages.
 */
export function awaitedMessages(run: RunView): readonly string[] {
  if (!isWaiting(run)) return []
  return waitingSteps(run)
    .filter(({ kind }) => kind === 'wait')
    .map(awaitedMessageName)
}

/** Returns the message name of a wait step, without the `#N` suffix of a repeated wait. */
function awaitedMessageName({ name }: StepView): string {
  return name.replace(/#\d+$/, '')
}

function childTasksText({ tasks }: StepView): string {
  if (tasks === undefined) return 'tasks'
  const { count, ended, failed } = tasks
  return `${count - ended} of ${pluralize(count, 'task')}${failed === 0 ? '' : `, ${failed} failed`}`
}

const STEP_LABEL_PREFIXES: Readonly<Record<StepView['kind'], string>> = {
  step: '',
  sleep: '',
  wait: 'message ',
  all: '',
  undo: 'undo ',
}

export function stepLabel({ kind, name }: Pick<StepView, 'kind' | 'name'>): string {
  return kind === 'all' ? name.replace('all', 'tasks') : `${STEP_LABEL_PREFIXES[kind]}${name}`
}

function stateOf({ state, kind, unasked }: StepView): string {
  if (unasked === true) return 'unused'
  if (state === 'waiting') return kind === 'step' ? 'retrying' : 'waiting'
  return state === 'completed' ? 'done' : state
}

function stepTimeText({ now, zone }: CommandContext, { endedAt, until = null, ms }: StepView): string {
  if (endedAt !== null)
    return `${wallClockText(endedAt, zone)}${ms === undefined ? '' : `, took ${formatDuration(ms)}`}`
  return until === null
    ? ''
    : `until ${wallClockText(until, zone)} (${instantText(until, now, zone).replace(/ \(.*/, '')})`
}

function stepResultText(step: StepView): string {
  if (step.state === 'waiting' && step.kind === 'all') return `waiting for ${childTasksText(step)}`
  if (step.error !== undefined) return errorText(step)
  if (step.bytes !== undefined) return `(${step.bytes} bytes)`
  return step.result === undefined ? '' : shortJson(step.result, RESULT_LENGTH_MAX)
}

function errorText({ error, attempt }: StepView): string {
  const times = attempt === undefined ? '' : `${attempt} attempts, `
  return `${times}${error?.message ?? 'no error recorded'}`
}

/** The outcome of the run, or what it waits for. */
export function runText(context: CommandContext, run: RunView): string {
  return waitText(context, run) || outcomeText(run)
}
