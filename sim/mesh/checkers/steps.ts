/**
 * Checks the guarantees in docs/guides/workflows.md. A step whose result was returned is never executed again, and
 * replays return the same result. Each message is received once and in order. A child task has one result. Every run
 * finishes.
 *
 * A value that a handler received becomes binding once a later step starts, because nothing depends on it before then.
 *
 * Strict runs have no exemptions. For an at-least-once run, a fault must explain why two nodes ran it independently. A
 * crash does not qualify, because a result is replicated before it is returned to the handler.
 */

import { rangeOf } from '../../../src/lib/hash.ts'
import type { RunView } from '../../../src/model/task/views.ts'
import type { FailureKind } from '../../failures.ts'
import { newTaskLog } from '../../history.ts'
import { RANGES } from '../engine-node.ts'
import type { MeshHistory } from '../history.ts'
import { RACE_PREFIX } from '../steps/script.ts'
import { POISON_RESULT, type ReceivedMessages, STEP_HANDLERS } from '../steps/step-handlers.ts'
import {
  lastProgressAt,
  type SentMessage,
  type StepEvent,
  type StepHistory,
  type WorkflowInvocation,
  type WorkflowTask,
} from '../steps/step-history.ts'
import type { MeshOp } from '../tasks/mesh-op.ts'
import { formatSeconds, type MeshChecker } from './checker.ts'
import { explainSplitBrain, FORWARDING_MS_MAX, ownersOf } from './duplicate-causes.ts'
import { overloadDelayMs } from './fault-queries.ts'
import { scopesOfInvocations } from './task-faults.ts'
import {
  formatTimeline,
  guaranteeOf,
  mayBeDelayedByClockReset,
  scopeOf,
  type TimelineEntry,
} from './task-log.ts'

export const UNFINISHED_MESSAGE = 'has not ended'

export function failureKindOf(violation: string): FailureKind {
  return violation === UNFINISHED_MESSAGE ? 'liveness' : 'safety'
}

export const steps: MeshChecker = {
  name: 'steps',
  check(history, _plan, fail) {
    const { steps: stepHistory, pastRuns } = history.tasks ?? {}
    if (stepHistory === undefined) return
    for (const [round, entries] of invocationsByRound(stepHistory)) {
      const why = findRepeatedStep(history, entries)
      if (why !== undefined)
        fail(
          `${round}: ${why}\n${formatStepTimeline(history, stepHistory, entries[0] as WorkflowInvocation)}`,
        )
    }
    const producedValues = childResults(stepHistory)
    for (const entry of stepHistory.entries) {
      const why = findUnknownChildResult(entry, producedValues)
      if (why !== undefined)
        fail(`${entry.runId}: ${why}\n${formatStepTimeline(history, stepHistory, entry)}`)
    }
    if (pastRuns === undefined) return
    const returned = new Set(
      stepHistory.entries.filter(({ notes }) => notes.at(-1)?.kind === 'returns').map(({ taskId }) => taskId),
    )
    const ends = new Map(pastRuns.filter(isWorkflowRun).map(run => [run.task, run]))
    for (const task of stepHistory.tasks) {
      const why = checkOutcome(history, task, ends.get(task.story.id), returned.has(task.story.id))
      if (why !== undefined)
        fail(
          `${task.story.id} ${why}\n${formatStepTimeline(history, stepHistory, task.story)}`,
          failureKindOf(why),
        )
    }
  },
}

/** Whether the run belongs to the step or saga workload. */
export function isWorkflowRun({ name }: Pick<RunView, 'name'>): boolean {
  return STEP_HANDLERS.includes(name)
}

/** Groups the invocations that share step results, which are those of the same run and restart round. */
function invocationsByRound({ entries }: StepHistory): Map<string, WorkflowInvocation[]> {
  const rounds = new Map<string, WorkflowInvocation[]>()
  for (const entry of entries) {
    const name = `${entry.runId} round ${entry.round}`
    const known = rounds.get(name)
    if (known === undefined) rounds.set(name, [entry])
    else known.push(entry)
  }
  return rounds
}

interface StepObservation {
  readonly entry: WorkflowInvocation
  readonly note: StepEvent
}

function findRepeatedStep(history: MeshHistory, entries: readonly WorkflowInvocation[]): string | undefined {
  const given = new Map<string, StepObservation>()
  for (const [at, entry] of entries.entries()) {
    for (const { kind, key, value } of entry.notes) {
      const before = given.get(key)
      if (before === undefined) continue
      const isAgain = kind === 'begins'
      if (!isAgain && (kind !== 'given' || value === before.note.value)) continue
      const reason = explainRepeatedStep(history, before, entry)
      history.count(`steps, ${isAgain ? 'done twice' : 'given otherwise'}: ${reason ?? 'no reason'}`)
      if (reason !== undefined) continue
      const what = isAgain
        ? 'was executed again'
        : `returned ${value} instead of ${before.note.value} (returned at ${formatSeconds(before.note.at)})`
      return `step ${key} ${what} in the attempt of ${formatSeconds(entry.at)} on n${entry.node}`
    }
    // Attempts can overlap, so the next attempt must only reproduce step results from before its start.
    const next = entries[at + 1]
    for (const known of entries.slice(0, at + 1).flatMap(resultsThatMustReplay))
      if (next !== undefined && known.note.at < next.at && !given.has(known.note.key))
        given.set(known.note.key, known)
  }
  return undefined
}

/**
 * Returns the step results that later replays must reproduce: those of steps that this invocation executed, and those
 * followed by another step.
 */
function resultsThatMustReplay(entry: WorkflowInvocation): StepObservation[] {
  const last = entry.notes.findLastIndex(({ kind }) => kind === 'begins' || kind === 'restarts')
  const isStep = ({ key }: StepEvent): boolean =>
    entry.notes.some(note => note.kind === 'begins' && note.key === key)
  return entry.notes
    .filter((note, at) => note.kind === 'given' && (at < last || isStep(note)))
    .map(note => ({ entry, note }))
}

function explainRepeatedStep(
  history: MeshHistory,
  { entry, note }: StepObservation,
  again: WorkflowInvocation,
): string | undefined {
  if (entry.isStrict && again.isStrict) return undefined
  // The second attempt may have been dispatched before the step result existed.
  const transitMs = FORWARDING_MS_MAX + overloadDelayMs(history, again.node, note.at, again.at)
  if (again.at - transitMs <= note.at && again.node !== entry.node) return 'under way'
  const owners = ownersOf(history, rangeOf(entry.taskId, RANGES), entry.at, again.at)
  return explainSplitBrain(history, [entry.node, again.node, ...owners], entry.at, again.at, [entry.taskId])
}

/** Returns all values that the `work` steps of child tasks produced. */
function childResults({ entries }: StepHistory): Set<string> {
  return new Set(
    entries.flatMap(({ notes }) =>
      notes.filter(({ kind, key }) => kind === 'given' && key === 'work').map(({ value }) => value),
    ),
  )
}

/** Reports a child result that a parent received although no child produced it. */
function findUnknownChildResult(
  { notes }: WorkflowInvocation,
  producedValues: ReadonlySet<string>,
): string | undefined {
  for (const { kind, key, value } of notes) {
    if (kind !== 'given' || !value.includes(',')) continue
    const unexpected = value
      .split(', ')
      .find(each => each !== POISON_RESULT && !producedValues.has(each.replace(/^part /, '')))
    if (unexpected !== undefined)
      return `received ${unexpected} for ${key}, but no child task returned that value`
  }
  return undefined
}

function checkOutcome(
  history: MeshHistory,
  task: WorkflowTask,
  run: RunView | undefined,
  hasReturned: boolean,
): string | undefined {
  const { story: taskLog, script, sent } = task
  if (taskLog.ops[0]?.outcome !== 'created') return undefined
  history.count('runs with steps')
  if (run === undefined) {
    const entries = history.tasks?.steps?.invocationsWithChildren(taskLog.id) ?? []
    const scopes = [scopeOf(taskLog), ...scopesOfInvocations(entries)]
    if (mayBeDelayedByClockReset(history, scopes, lastProgressAt(entries))) return undefined
    return hasReturned ? 'has returned, but is not in the run history' : UNFINISHED_MESSAGE
  }
  const { state, error, result } = run
  const isFailing = script.actions.at(-1)?.do === 'fail'
  // The script may fail on purpose, and a run may fail as poison after three crashes.
  if (state === 'failed' && (isFailing || error?.name === 'SetAside')) return undefined
  if (state !== 'completed' || isFailing) return `is ${state}: ${JSON.stringify(error)}`
  // Messages that went to different sides of a partition have no order, and an at-least-once run may end on one side.
  const mayBeUnordered = (earlier: MeshOp, later: MeshOp): boolean => {
    if (guaranteeOf(taskLog) !== 'at-least-once') return false
    const span = [earlier.sentAt, later.ackAt ?? history.endedAt] as const
    const owners = ownersOf(history, rangeOf(taskLog.id, RANGES), ...span)
    return owners.length > 1 && explainSplitBrain(history, owners, ...span, [taskLog.id]) !== undefined
  }
  return checkMessageDelivery(sent, (result as ReceivedMessages).messages, mayBeUnordered)
}

/** Each received message was sent, is received once, and overtakes no message that was acknowledged before it was sent. */
export function checkMessageDelivery(
  sent: readonly SentMessage[],
  received: ReceivedMessages['messages'],
  mayBeUnordered: (earlier: MeshOp, later: MeshOp) => boolean = () => false,
): string | undefined {
  const values = received.map(([, value]) => value)
  for (const [index, [name, value]] of received.entries()) {
    const message = sent.find(each => each.name === name && each.value === value)
    if (message === undefined) return `received ${name} ${value}, which was never sent`
    if (values.indexOf(value) < index) return `received ${name} ${value} twice`
    for (const { op, ...earlier } of sent) {
      const isEarlier = op.answers.some(({ at, code }) => code === 'done' && at < message.op.sentAt)
      if (earlier.name !== name || !isEarlier || mayBeUnordered(op, message.op)) continue
      const position = values.indexOf(earlier.value)
      // A missing message is allowed if it was awaited in a race, because the losing wait consumes its message without
      // returning it.
      if (position > index || (position < 0 && !name.startsWith(RACE_PREFIX)))
        return `received ${name} ${value} ahead of ${earlier.value}, which was acknowledged first`
    }
  }
  return undefined
}

export function formatStepTimeline(
  history: MeshHistory,
  { entries, tasks }: StepHistory,
  of: WorkflowInvocation | WorkflowTask['story'],
): string {
  const id = 'taskId' in of ? of.taskId : of.id
  const task = tasks.find(each => each.story.id === id)
  const taskLog = 'taskId' in of ? task?.story : of
  const script = task?.script.actions.map((action, at) => `${at} ${JSON.stringify(action)}`).join(', ')
  const lines = invocationLines(entries.filter(({ taskId }) => taskId === id || taskId.startsWith(`${id}@`)))
  return `${script === undefined ? '' : `      ${script}\n`}${formatTimeline(history, taskLog ?? newTaskLog(id), lines)}`
}

export function invocationLines(entries: readonly WorkflowInvocation[]): TimelineEntry[] {
  return entries.flatMap(({ taskId, node, attempt, round, at, notes }) => [
    { at, text: `n${node} invokes ${taskId}, attempt ${attempt}, round ${round}` },
    ...notes.map(note => ({ at: note.at, text: `n${node} ${note.kind} ${note.key} ${note.value}` })),
  ])
}
