/**
 * Detects and describes hung runs, for the overview, `doctor`, `status`, `explain` and alerts.
 *
 * A run counts as hung when it takes much longer than the task's recent runs. The threshold is lower if the run blocks
 * later occurrences. A first run has no history to compare with, so fixed thresholds apply.
 */

import type { Integer } from '../../../lib/integer.ts'
import { formatRoughDuration } from '../schedule/duration.ts'

/**
 * Runs that are taking much longer than usual. Each entry covers one recurring task, or all one-off tasks of
 * a handler.
 */
export interface HangingRun {
  /** The id of the run that has been running longest. */
  readonly run: string
  /** The task id of the run that has been running longest. */
  readonly task: string
  /** The handler name. */
  readonly name: string
  /** A display name for the task or handler. */
  readonly label: string
  /** True if the hung runs belong to one recurring task, and false if they belong to one-off tasks. */
  readonly recurring: boolean
  /** The number of hung runs. */
  readonly count: Integer
  /** When the oldest of the hung runs started, in epoch milliseconds. */
  readonly startedAt: number
  /** The usual duration of a run, in milliseconds. Absent if no run has finished yet. */
  readonly usualMs?: number
  /** When the task last succeeded, in epoch milliseconds. Absent if no success is known. */
  readonly succeededAt?: number
  /**
   * How many later runs of the recurring task were skipped or are waiting because this run has not finished.
   * For a long backlog, the true number may be higher.
   */
  readonly behind: Integer
  /** The node that executes the run. */
  readonly node?: string
  /** The worker process that executes the run. */
  readonly worker?: string
}

export const BLOCKED_OCCURRENCES_MAX = 1000
/** Minimum duration before any run can count as hung. */
export const HUNG_MS_MIN = 10_000
/** Minimum duration before a run that blocks no later occurrences can count as hung. */
export const NONBLOCKING_HUNG_MS_MIN = 60_000
/** A run without history counts as hung after a minute if it blocks three occurrences, and otherwise after an hour. */
const FIRST_RUN_HUNG_MS = 60_000
const FIRST_RUN_BLOCKED_MIN = 3
const FIRST_RUN_NONBLOCKING_HUNG_MS = 3_600_000

/** Returns true if a run counts as hung. `recentDurations` are in ms, and `behind` counts the blocked occurrences. */
export function isHung(elapsedMs: number, recentDurations: readonly number[], behind: number): boolean {
  if (recentDurations.length === 0)
    return elapsedMs >= (behind >= FIRST_RUN_BLOCKED_MIN ? FIRST_RUN_HUNG_MS : FIRST_RUN_NONBLOCKING_HUNG_MS)
  const sorted = recentDurations.toSorted((a, b) => a - b)
  // With enough samples, ignore the longest, so that one earlier hang does not hide the next.
  const longestMs = sorted[Math.max(0, sorted.length - (sorted.length < 4 ? 1 : 2))] as number
  return (
    elapsedMs >=
    (behind > 0 ? Math.max(HUNG_MS_MIN, 2 * longestMs) : Math.max(NONBLOCKING_HUNG_MS_MIN, 5 * longestMs))
  )
}

export function medianDuration(recentDurations: readonly number[]): number | undefined {
  return recentDurations.toSorted((a, b) => a - b)[recentDurations.length >> 1]
}

/** Combines the entries for the same task or handler. Sorts runs that block others first, and then by age. */
export function mergeHangingRuns(all: readonly HangingRun[]): HangingRun[] {
  const found = new Map<string, HangingRun>()
  for (const each of all.toSorted((a, b) => a.startedAt - b.startedAt)) {
    const subject = hangingKeyOf(each)
    const first = found.get(subject)
    found.set(subject, first === undefined ? each : { ...first, count: first.count + each.count })
  }
  return [...found.values()].sort((a, b) => Number(b.behind > 0) - Number(a.behind > 0))
}

/** Returns the key that groups hung runs: the id of a recurring task, or the handler name for one-off tasks. */
export function hangingKeyOf({
  recurring,
  task,
  name,
}: Pick<HangingRun, 'recurring' | 'task' | 'name'>): string {
  return recurring ? task : name
}

/** Returns a headline such as 'backup has not run since 15:40'. */
export function hangingTitle(
  { label, behind, count, startedAt }: HangingRun,
  now: number,
  formatTime: (at: number) => string,
): string {
  if (behind > 0) return `${label} has not run since ${formatTime(startedAt)}`
  const runs = count === 1 ? `a run of ${label} has` : `${count} runs of ${label} have`
  return `${runs} been running for ${formatRoughDuration(now - startedAt)}`
}

/** Returns details such as 'the current run started 10 min ago (a run usually takes 40 s); …'. */
export function hangingReason(
  { behind, startedAt, usualMs, succeededAt, recurring, worker }: HangingRun,
  now: number,
  formatTime: (at: number) => string,
): string {
  const usual =
    usualMs === undefined ? 'this is the first run' : `a run usually takes ${formatRoughDuration(usualMs)}`
  const pluralText =
    behind >= BLOCKED_OCCURRENCES_MAX
      ? `${BLOCKED_OCCURRENCES_MAX} or more later occurrences have`
      : `${behind} later occurrences have`
  const texts = [
    behind > 0 ? `the current run started ${formatRoughDuration(now - startedAt)} ago (${usual})` : usual,
    behind > 0 ? `${behind === 1 ? '1 later occurrence has' : pluralText} been blocked` : '',
    !recurring
      ? ''
      : succeededAt === undefined
        ? 'the task has never succeeded'
        : `last success at ${formatTime(succeededAt)}`,
    worker === undefined || worker === '' ? '' : `running in ${worker}`,
  ]
  return texts.filter(text => text !== '').join('; ')
}

export function hangingAdvice({ run }: HangingRun): string {
  return `cancel the run with \`carillon cancel ${run}\`, and set a timeout on the task to stop hung runs automatically`
}
