/**
 * The lines of the overview: one for each recurring task, and one for all tasks of a handler that run once. A line has what was and
 * what comes, cut into slots of a few pixels: where several instants share one, the worst is shown, and how many there are.
 */

import type { TaskView } from '../src/model/task/views.ts'
import { isWhen } from '../src/model/task/when.ts'
import { instantsOf } from './calendars.ts'
import { labelOf } from './labels.ts'
import { OUTCOMES, type Outcome, outcomeOf, type SeenRun, worstOf } from './outcomes.ts'
import type { Span } from './span.ts'

export interface Line {
  readonly key: string
  /** Of a recurring task. */
  readonly task: string | undefined
  readonly name: string
  readonly runs: readonly SeenRun[]
  readonly next: readonly number[]
  readonly worst: Outcome
}

/** One shape, or a bar where the same outcome fills several slots. */
export interface Piece {
  /** 0 to 1 in the span: the middles of its first and last slot. */
  readonly from: number
  readonly to: number
  readonly outcome: Outcome
  readonly count: number
  /** It goes on: up to now. */
  readonly isOpen?: boolean
}

/** So many slots in a row are a bar. */
const BAR_SLOTS = 4

/** Instants of one task in a span, at most: more are closer together than a pixel. */
const NEXT_MAX = 2000

/** The next scheduled instants of a task up to `until`, from the one that its node has stored. */
export function nextInstants(
  { id, nextAt, schedule, state }: TaskView,
  until: number,
  max = NEXT_MAX,
): number[] {
  if (nextAt === null || state === 'paused' || isWhen(schedule)) return []
  const instants = nextAt <= until ? [nextAt] : []
  if (schedule.kind === 'at' || (schedule.kind === 'every' && schedule.from === 'completion')) return instants
  const recurrence = instantsOf(schedule, id)
  let at: number | undefined = nextAt
  while (instants.length < max) {
    at = recurrence.next(at)
    if (at === undefined || at > until) break
    instants.push(at)
  }
  return instants
}

/** Those that need a look first, then those that come soonest. */
export function linesOf(tasks: readonly TaskView[], runs: Iterable<SeenRun>, span: Span): Line[] {
  const byTask = new Map(tasks.map(task => [task.id, task]))
  const lines = new Map<string, { task: string | undefined; name: string; runs: SeenRun[]; next: number[] }>()
  const lineOf = (id: string, name: string): { runs: SeenRun[]; next: number[] } => {
    const task = byTask.get(id)
    const isOwn = task !== undefined && task.schedule.kind !== 'at'
    const key = isOwn ? `task ${id}` : `handler ${name}`
    let line = lines.get(key)
    if (line === undefined) {
      line = { task: isOwn ? id : undefined, name: isOwn ? labelOf(task) : name, runs: [], next: [] }
      lines.set(key, line)
    }
    return line
  }
  const seen = new Set<string>()
  for (const run of runs) {
    if ((run.endedAt ?? span.to) < span.from || run.scheduledAt > span.to) continue
    seen.add(run.id)
    lineOf(run.task, run.name).runs.push(run)
  }
  for (const task of tasks) {
    const next = nextInstants(task, span.to)
    const open = task.open.filter(run => !seen.has(run.id))
    if (next.length === 0 && open.length === 0) continue
    const line = lineOf(task.id, task.name)
    line.next.push(...next)
    line.runs.push(...open)
  }
  return [...lines]
    .map(([key, line]) => {
      const outcomes = line.runs.map(run => outcomeOf(run, byTask.get(run.task)?.policy.precision))
      return { key, ...line, worst: outcomes.length === 0 ? 'next' : worstOf(outcomes) }
    })
    .sort(
      (a, b) =>
        rankOf(b.worst) - rankOf(a.worst) ||
        (a.next[0] ?? Number.POSITIVE_INFINITY) - (b.next[0] ?? Number.POSITIVE_INFINITY) ||
        a.key.localeCompare(b.key),
    )
}

/** What is well is in the order of its next instant. */
function rankOf(outcome: Outcome): number {
  return Math.max(0, OUTCOMES.indexOf(outcome) - OUTCOMES.indexOf('running'))
}

export function piecesOf(line: Line, span: Span, slots: number, now: number): Piece[] {
  const found = new Map<number, Outcome[]>()
  const add = (at: number, outcome: Outcome): void => {
    const slot = Math.floor(((at - span.from) / (span.to - span.from)) * slots)
    if (slot < 0 || slot >= slots) return
    const there = found.get(slot)
    if (there === undefined) found.set(slot, [outcome])
    else there.push(outcome)
  }
  const open = new Map<Outcome, SeenRun[]>()
  for (const run of line.runs) {
    const outcome = outcomeOf(run)
    if (run.endedAt !== null) add(run.scheduledAt, outcome)
    else open.set(outcome, [...(open.get(outcome) ?? []), run])
  }
  for (const at of line.next) add(at, 'next')
  // What has not ended may have begun long before: it goes from there to now, the oldest for all.
  const placeOf = (at: number): number => Math.max(0, (at - span.from) / (span.to - span.from))
  const pieces = [...open].map(([outcome, runs]): Piece => {
    const from = placeOf(Math.min(now, ...runs.map(({ scheduledAt }) => scheduledAt)))
    return { from, to: placeOf(now), outcome, count: runs.length, isOpen: true }
  })
  let row: Array<{ slot: number; outcome: Outcome; count: number }> = []
  const end = (): void => {
    const [first] = row
    const last = row.at(-1)
    if (first === undefined || last === undefined) return
    const at = (slot: number): number => (slot + 0.5) / slots
    if (row.length < BAR_SLOTS)
      pieces.push(...row.map(({ slot, ...rest }) => ({ from: at(slot), to: at(slot), ...rest })))
    else {
      const count = row.reduce((sum, each) => sum + each.count, 0)
      pieces.push({ from: at(first.slot), to: at(last.slot), outcome: first.outcome, count })
    }
    row = []
  }
  for (const [slot, outcomes] of [...found].sort(([a], [b]) => a - b)) {
    const last = row.at(-1)
    const outcome = worstOf(outcomes)
    if (last !== undefined && (last.slot !== slot - 1 || last.outcome !== outcome)) end()
    row.push({ slot, outcome, count: outcomes.length })
  }
  end()
  return pieces
}
