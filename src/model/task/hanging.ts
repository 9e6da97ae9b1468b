/**
 * Runs that hang: the rule that says which, and the words for it. Overview, doctor, status, explanations and alerts all take both from here.
 *
 * A run hangs when it takes far longer than the latest ones of its task did; sooner where its task waits for it. A first run has none to be
 * compared with: it hangs when several instants have passed behind it.
 */

import { roughLength } from './schedule/duration.ts'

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
  readonly count: number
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
  readonly behind: number
  /** The node that executes the run. */
  readonly node?: string
  /** The worker process that executes the run. */
  readonly worker?: string
}

export const BEHIND_MAX = 1000
/** No run hangs that is younger, ms. */
export const HANGS_MS_MIN = 10_000
/** The same where nobody waits for it. */
const ALONE_MS_MIN = 60_000
/** Without others to compare it with, ms: with as many instants behind it, or without. */
const FIRST_MS = 60_000
const FIRST_BEHIND = 3
const FIRST_ALONE_MS = 3_600_000

/** `took`: how long the latest such runs took, ms. */
export function hangs(forMs: number, took: readonly number[], behind: number): boolean {
  if (took.length === 0) return forMs >= (behind >= FIRST_BEHIND ? FIRST_MS : FIRST_ALONE_MS)
  const sorted = took.toSorted((a, b) => a - b)
  // One that hung for an hour, and ended all the same, must not hide the next.
  const most = sorted[Math.max(0, sorted.length - (sorted.length < 4 ? 1 : 2))] as number
  return forMs >= (behind > 0 ? Math.max(HANGS_MS_MIN, 2 * most) : Math.max(ALONE_MS_MIN, 5 * most))
}

export function usualOf(took: readonly number[]): number | undefined {
  return took.toSorted((a, b) => a - b)[took.length >> 1]
}

/** What holds others up first, then the oldest; what is of one task, or one handler, is one. */
export function joinedHanging(all: readonly HangingRun[]): HangingRun[] {
  const found = new Map<string, HangingRun>()
  for (const each of all.toSorted((a, b) => a.startedAt - b.startedAt)) {
    const subject = subjectOf(each)
    const first = found.get(subject)
    found.set(subject, first === undefined ? each : { ...first, count: first.count + each.count })
  }
  return [...found.values()].sort((a, b) => Number(b.behind > 0) - Number(a.behind > 0))
}

/** One name for all who tell of it. */
export function subjectOf({
  recurring,
  task,
  name,
}: Pick<HangingRun, 'recurring' | 'task' | 'name'>): string {
  return recurring ? task : name
}

/** 'backup has not run since 15:40'. `clock` writes an instant for whoever reads it. */
export function hangingTitle(
  { label, behind, count, startedAt }: HangingRun,
  now: number,
  clock: (at: number) => string,
): string {
  if (behind > 0) return `${label} has not run since ${clock(startedAt)}`
  const runs = count === 1 ? `a run of ${label} has` : `${count} runs of ${label} have`
  return `${runs} been running for ${roughLength(now - startedAt)}`
}

/** 'a run has gone on for 10 min, it usually takes 40 s; …'. */
export function hangingReason(
  { behind, startedAt, usualMs, succeededAt, recurring, worker }: HangingRun,
  now: number,
  clock: (at: number) => string,
): string {
  const usual =
    usualMs === undefined ? 'this is the first run' : `a run usually takes ${roughLength(usualMs)}`
  const most =
    behind >= BEHIND_MAX ? `${BEHIND_MAX} or more later occurrences have` : `${behind} later occurrences have`
  const texts = [
    behind > 0 ? `the current run started ${roughLength(now - startedAt)} ago (${usual})` : usual,
    behind > 0 ? `${behind === 1 ? '1 later occurrence has' : most} been blocked` : '',
    !recurring
      ? ''
      : succeededAt === undefined
        ? 'the task has never succeeded'
        : `last success at ${clock(succeededAt)}`,
    worker === undefined || worker === '' ? '' : `running in ${worker}`,
  ]
  return texts.filter(text => text !== '').join('; ')
}

export function hangingAdvice({ run }: HangingRun): string {
  return `cancel the run with \`carillon cancel ${run}\`, and set a timeout on the task to stop hung runs automatically`
}
