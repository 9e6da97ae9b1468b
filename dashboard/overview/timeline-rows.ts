/**
 * Computes the rows of the overview's timeline. Each recurring task has a row, and one-shot tasks share a row per
 * handler. A row is divided into slots of a few pixels. A slot with several runs records their count and shows the
 * worst outcome.
 */

import type { ForecastTask } from '../../src/model/task/schedule/forecast.ts'
import { isDependencySchedule } from '../../src/model/task/schedule/when.ts'
import type { TaskView } from '../../src/model/task/views.ts'
import { effectiveRecurrence } from '../data/calendars.ts'
import { titleOf } from '../parts/labels.ts'
import { type DisplayedRun, OUTCOMES, type Outcome, outcomeOf, worstOf } from '../parts/outcomes.ts'
import type { Span } from '../parts/span.ts'

export interface TimelineRow {
  readonly key: string
  /** The task ID, if the row is for a recurring task. */
  readonly task: string | undefined
  readonly name: string
  readonly runs: readonly DisplayedRun[]
  readonly next: readonly number[]
  readonly worst: Outcome
}

/** A single marker, or a bar if consecutive slots have the same outcome. */
export interface Segment {
  /** `from` and `to` are the centres of the first and last slot, as fractions of the time span. */
  readonly from: number
  readonly to: number
  readonly outcome: Outcome
  readonly count: number
  /** True for unfinished runs, whose segment extends to now. */
  readonly isOpen?: boolean
}

/** The minimum number of consecutive slots that are drawn as a bar. */
const SLOTS_PER_BAR_MIN = 4

/** The maximum number of occurrences per task. More would be less than a pixel apart. */
const OCCURRENCES_MAX = 2000

/** Returns a task's occurrences from its stored `nextAt` up to `until`. */
export function nextOccurrences(
  { id, nextAt, schedule, state, occurrences }: Omit<ForecastTask, 'name'>,
  until: number,
  max = OCCURRENCES_MAX,
): number[] {
  if (nextAt === null || state === 'paused' || isDependencySchedule(schedule)) return []
  const instants = nextAt <= until ? [nextAt] : []
  if (schedule.kind === 'at' || (schedule.kind === 'every' && schedule.from === 'completion')) return instants
  const recurrence = effectiveRecurrence(schedule, id)
  let at: number | undefined = nextAt
  const count = schedule.max === undefined ? max : Math.min(max, schedule.max - occurrences)
  while (instants.length < count) {
    at = recurrence.next(at)
    if (at === undefined || at > until) break
    instants.push(at)
  }
  return instants
}

/** Returns the rows with problems first, and then the others by next occurrence. */
export function timelineRows(
  tasks: readonly TaskView[],
  runs: Iterable<DisplayedRun>,
  span: Span,
): TimelineRow[] {
  const byTask = new Map(tasks.map(task => [task.id, task]))
  const lines = new Map<
    string,
    { task: string | undefined; name: string; runs: DisplayedRun[]; next: number[] }
  >()
  const lineOf = (id: string, name: string): { runs: DisplayedRun[]; next: number[] } => {
    const task = byTask.get(id)
    const hasOwnRow = task !== undefined && task.schedule.kind !== 'at'
    const key = hasOwnRow ? `task ${id}` : `handler ${name}`
    let line = lines.get(key)
    if (line === undefined) {
      line = { task: hasOwnRow ? id : undefined, name: hasOwnRow ? titleOf(task) : name, runs: [], next: [] }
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
    const next = nextOccurrences(task, span.to)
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
        severityOf(b.worst) - severityOf(a.worst) ||
        (a.next[0] ?? Number.POSITIVE_INFINITY) - (b.next[0] ?? Number.POSITIVE_INFINITY) ||
        a.key.localeCompare(b.key),
    )
}

/** All healthy outcomes share rank 0, so those rows are sorted by next occurrence. */
function severityOf(outcome: Outcome): number {
  return Math.max(0, OUTCOMES.indexOf(outcome) - OUTCOMES.indexOf('running'))
}

export function segmentsOf(line: TimelineRow, span: Span, slots: number, now: number): Segment[] {
  const found = new Map<number, Outcome[]>()
  const add = (at: number, outcome: Outcome): void => {
    const slot = Math.floor(((at - span.from) / (span.to - span.from)) * slots)
    if (slot < 0 || slot >= slots) return
    const there = found.get(slot)
    if (there === undefined) found.set(slot, [outcome])
    else there.push(outcome)
  }
  const open = new Map<Outcome, DisplayedRun[]>()
  for (const run of line.runs) {
    const outcome = outcomeOf(run)
    if (run.endedAt !== null) add(run.scheduledAt, outcome)
    else open.set(outcome, [...(open.get(outcome) ?? []), run])
  }
  for (const at of line.next) add(at, 'next')
  // Unfinished runs may predate the span. Draw one segment per outcome, from its oldest run to now.
  const positionOf = (at: number): number => Math.max(0, (at - span.from) / (span.to - span.from))
  const segments = [...open].map(([outcome, runs]): Segment => {
    const from = positionOf(Math.min(now, ...runs.map(({ scheduledAt }) => scheduledAt)))
    return { from, to: positionOf(now), outcome, count: runs.length, isOpen: true }
  })
  let row: Array<{ slot: number; outcome: Outcome; count: number }> = []
  const end = (): void => {
    const [first] = row
    const last = row.at(-1)
    if (first === undefined || last === undefined) return
    const at = (slot: number): number => (slot + 0.5) / slots
    if (row.length < SLOTS_PER_BAR_MIN)
      segments.push(...row.map(({ slot, ...rest }) => ({ from: at(slot), to: at(slot), ...rest })))
    else {
      const count = row.reduce((sum, each) => sum + each.count, 0)
      segments.push({ from: at(first.slot), to: at(last.slot), outcome: first.outcome, count })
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
  return segments
}
