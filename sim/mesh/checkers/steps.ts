/**
 * What docs/steps.md promises, by what handlers saw: a step whose result was given is not done again; a result is the same in each later
 * attempt; each message is received once, in the order of sending; a child task has one result; each run ends.
 *
 * What a handler got counts once a later step has begun: until then nothing has followed from it.
 *
 * An exception needs a reason in the faults of the nodes that had the run, or owned its task: two of them may not have known of each
 * other, and so had an attempt each. The death of a process is none, since results are on enough stores before they are given.
 */

import { rangeOf } from '../../../src/lib/hash.ts'
import type { RunView } from '../../../src/task/views.ts'
import { newStory } from '../../history.ts'
import { RANGES } from '../engine-node.ts'
import type { MeshHistory } from '../history.ts'
import { RACE } from '../steps/script.ts'
import { type Got, SET_ASIDE, STEP_HANDLERS } from '../steps/step-handlers.ts'
import type { Entry, Note, StepHistory, SteppedTask } from '../steps/step-history.ts'
import { type MeshChecker, seconds } from './checker.ts'
import { HANDED_MS, ownersOf, reasonForTwo } from './repetition.ts'
import { told } from './task-story.ts'
import { busyMs } from './trouble.ts'

/** A run whose last message came later than this before the end need not have ended: it sleeps, and tries again. */
export const TAIL_MS = 60_000

export const steps: MeshChecker = {
  name: 'steps',
  check(history, _plan, fail) {
    const { steps: seen, pastRuns } = history.tasks ?? {}
    if (seen === undefined) return
    for (const [round, entries] of roundsOf(seen)) {
      const why = repeated(history, entries)
      if (why !== undefined) fail(`${round}: ${why}\n${toldOf(history, seen, entries[0] as Entry)}`)
    }
    const works = worksOf(seen)
    for (const entry of seen.entries) {
      const why = childRepeated(entry, works)
      if (why !== undefined) fail(`${entry.runId}: ${why}\n${toldOf(history, seen, entry)}`)
    }
    if (pastRuns === undefined) return
    const returned = new Set(
      seen.entries.filter(({ notes }) => notes.at(-1)?.kind === 'returns').map(({ taskId }) => taskId),
    )
    const ends = new Map(pastRuns.filter(isOfSteps).map(run => [run.task, run]))
    for (const task of seen.tasks) {
      const why = unfinished(history, task, ends.get(task.story.id), returned.has(task.story.id))
      if (why !== undefined) fail(`${task.story.id} ${why}\n${toldOf(history, seen, task.story)}`)
    }
  },
}

/** Its handler is not one of those whose ends other checkers know. */
export function isOfSteps({ name }: Pick<RunView, 'name'>): boolean {
  return STEP_HANDLERS.includes(name)
}

/** All entries that share their steps. */
function roundsOf({ entries }: StepHistory): Map<string, Entry[]> {
  const rounds = new Map<string, Entry[]>()
  for (const entry of entries) {
    const name = `${entry.runId} round ${entry.round}`
    const known = rounds.get(name)
    if (known === undefined) rounds.set(name, [entry])
    else known.push(entry)
  }
  return rounds
}

interface Known {
  readonly entry: Entry
  readonly note: Note
}

function repeated(history: MeshHistory, entries: readonly Entry[]): string | undefined {
  const given = new Map<string, Known>()
  for (const [at, entry] of entries.entries()) {
    for (const { kind, key, value } of entry.notes) {
      const before = given.get(key)
      if (before === undefined) continue
      const isAgain = kind === 'begins'
      if (!isAgain && (kind !== 'given' || value === before.note.value)) continue
      const reason = reasonFor(history, before, entry)
      history.count(`steps, ${isAgain ? 'done twice' : 'given otherwise'}: ${reason ?? 'no reason'}`)
      if (reason !== undefined) continue
      const what = isAgain
        ? 'was done again'
        : `gave ${value}, and ${before.note.value} at ${seconds(before.note.at)}`
      return `step ${key} ${what} by the attempt of ${seconds(entry.at)} on n${entry.node}`
    }
    // Attempts at once are judged by what the others had got before this one began.
    const next = entries[at + 1]
    for (const known of entries.slice(0, at + 1).flatMap(firmOf))
      if (next !== undefined && known.note.at < next.at && !given.has(known.note.key))
        given.set(known.note.key, known)
  }
  return undefined
}

/** What the handler got, and has begun a step after. */
function firmOf(entry: Entry): Known[] {
  const last = entry.notes.findLastIndex(({ kind }) => kind === 'begins' || kind === 'restarts')
  const isStep = ({ key }: Note): boolean =>
    entry.notes.some(note => note.kind === 'begins' && note.key === key)
  return entry.notes
    .filter((note, at) => note.kind === 'given' && (at < last || isStep(note)))
    .map(note => ({ entry, note }))
}

function reasonFor(history: MeshHistory, { entry, note }: Known, again: Entry): string | undefined {
  // The run was on its way to its worker, with the steps of then.
  const wayMs = HANDED_MS + busyMs(history, again.node, note.at, again.at)
  if (again.at - wayMs <= note.at && again.node !== entry.node) return 'under way'
  const owners = ownersOf(history, rangeOf(entry.taskId, RANGES), entry.at, again.at)
  return reasonForTwo(history, [entry.node, again.node, ...owners], entry.at, again.at)
}

/** By run of a child task: the values that its only step gave. */
function worksOf({ entries }: StepHistory): Set<string> {
  return new Set(
    entries.flatMap(({ notes }) =>
      notes.filter(({ kind, key }) => kind === 'given' && key === 'work').map(({ value }) => value),
    ),
  )
}

/** An order got a result from a child task that no handler of one was given. */
function childRepeated({ notes }: Entry, works: ReadonlySet<string>): string | undefined {
  for (const { kind, key, value } of notes) {
    if (kind !== 'given' || !value.includes(',')) continue
    const strange = value
      .split(', ')
      .find(each => each !== SET_ASIDE && !works.has(each.replace(/^part /, '')))
    if (strange !== undefined) return `its child tasks gave ${strange} for ${key}, which none has done`
  }
  return undefined
}

function unfinished(
  history: MeshHistory,
  task: SteppedTask,
  run: RunView | undefined,
  hasReturned: boolean,
): string | undefined {
  const { story, script, sent, messages } = task
  const acks = story.ops.map(({ ackAt }) => ackAt ?? Number.POSITIVE_INFINITY)
  const wasMade = story.ops[0]?.outcome === 'created'
  const isUndecided = story.ops.some(({ outcome, unknown }) => unknown || outcome === 'NOT_FOUND')
  // Child tasks are due at once by the clock of the handler that asks for them, and a next attempt by that of the owner.
  const aheadMs = script.actions.some(action => action.do === 'all' || action.do === 'throw')
    ? mostAhead(history)
    : 0
  // After a crash it may get its turn only when the faults are over, and sleeps from then on.
  const rounds = script.actions.some(action => action.do === 'restart') ? 2 : 1
  // A sleep that a message may cut short is whole where none comes.
  const sleeps = script.actions.map(action =>
    action.do === 'sleep' || action.do === 'hurry' ? action.ms : 0,
  )
  const sleepsMs = rounds * sleeps.reduce((sum, ms) => sum + ms, 0)
  const lateMs = aheadMs + sleepsMs
  if (!wasMade || sent.length < messages.length || Math.max(...acks) + lateMs > history.endedAt - TAIL_MS)
    return undefined
  history.count('runs with steps')
  if (run === undefined) return isUndecided || hasReturned ? undefined : 'has not ended'
  const { state, error, result } = run
  const isFailing = script.actions.at(-1)?.do === 'fail'
  // Two processes have died under it.
  if (state === 'failed' && (isFailing || error?.name === 'SetAside')) return undefined
  if (state !== 'completed' || isFailing) return `is ${state}: ${JSON.stringify(error)}`
  // Refused at first, and taken when its caller sent it once more: that may have been too late, or after later ones.
  const isTakenLate = ([name, value]: Got['messages'][number]): boolean =>
    sent.some(
      ({ op, ...each }) =>
        each.name === name &&
        each.value === value &&
        op.outcome !== 'done' &&
        op.answers.some(({ code }) => code === 'done'),
    )
  const received = (result as Got).messages.filter(each => !isTakenLate(each))
  for (const name of new Set(received.map(each => each[0]))) {
    const values = received.filter(each => each[0] === name).map(each => each[1])
    const taken = sent
      .filter(each => each.name === name && each.op.outcome === 'done')
      .map(each => each.value)
    // A wait that has lost its race may have taken one.
    const wanted = name.startsWith(RACE)
      ? taken.filter(each => values.includes(each))
      : taken.slice(0, values.length)
    if (values.join() !== wanted.join())
      return `received ${name} ${values.join(' ')}, and was sent ${taken.join(' ')}`
  }
  return undefined
}

/** The most that a node's clock was ahead, ms. */
export function mostAhead({ tasks }: MeshHistory): number {
  return Math.max(0, ...(tasks?.skews ?? []).map(({ ms }) => ms))
}

export function toldOf(
  history: MeshHistory,
  { entries, tasks }: StepHistory,
  of: Entry | SteppedTask['story'],
): string {
  const id = 'taskId' in of ? of.taskId : of.id
  const task = tasks.find(each => each.story.id === id)
  const story = 'taskId' in of ? task?.story : of
  const script = task?.script.actions.map((action, at) => `${at} ${JSON.stringify(action)}`).join(', ')
  const lines = entries
    .filter(({ taskId }) => taskId === id || taskId.startsWith(`${id}@`))
    .flatMap(({ taskId, node, attempt, round, at, notes }) => [
      { at, text: `n${node} enters ${taskId}, attempt ${attempt}, round ${round}` },
      ...notes.map(note => ({ at: note.at, text: `n${node} ${note.kind} ${note.key} ${note.value}` })),
    ])
  return `${script === undefined ? '' : `      ${script}\n`}${told(history, story ?? newStory(id), lines)}`
}
