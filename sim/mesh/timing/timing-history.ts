/** What the users of freezes, skips, backfills and `when` were told, and what their handlers did: the judges of these know no more. */

import type { Run } from '../../../src/api/handlers/run.ts'
import type { Application } from '../tasks/front-worker.ts'

export const TIMED_HANDLER = 'timed'

export interface TimedPayload {
  readonly ms: number
  /** It sleeps for so long in a step first, ms. */
  readonly sleepMs?: number | undefined
}

/** The handler was entered: also once more, after its sleep. Instants are on the monotonic clock. */
export interface TimedEntry {
  readonly task: string
  readonly run: string
  /** Epoch ms. */
  readonly instant: number
  readonly isBackfill: boolean
  /** Only attempts of strict tasks have a fence. */
  readonly fence: string | undefined
  readonly node: number
  readonly at: number
  /** Infinity: it has not completed. */
  completedAt: number
}

/** From the answer that nothing runs until the thaw was asked for. */
export interface Stillness {
  readonly from: number
  to: number
}

export interface AskedBackfill {
  readonly task: string
  readonly concurrency: number
  /** Epoch ms, both included. */
  readonly since: number
  readonly until: number
  /** Undefined: it was not answered. */
  made?: { readonly at: number; readonly all: readonly number[]; readonly fresh: readonly number[] }
}

/** An instant of which a user was told that it is skipped. */
export interface AnsweredSkip {
  readonly task: string
  readonly isStrict: boolean
  /** Epoch ms. */
  readonly instant: number
  readonly answeredAt: number
}

/** A task with `when`, from the answer to its schedule until its cancel was asked for. */
export interface Waiter {
  readonly id: string
  readonly all: readonly string[]
  readonly from: number
  to: number
}

/** An exactly-once task, `release`, that waits for an exactly-once one-shot, `check`. */
export interface Gate {
  readonly check: string
  readonly release: string
  /** The response to the cancellation of the check. */
  isCancelled?: boolean
}

export class TimingHistory {
  /** In the order of their instants. */
  readonly entries: TimedEntry[] = []
  readonly stillnesses: Stillness[] = []
  readonly gates: Gate[] = []
  readonly skips: AnsweredSkip[] = []
  readonly backfills: AskedBackfill[] = []
  readonly waiters: Waiter[] = []

  of(task: string): TimedEntry[] {
    return this.entries.filter(entry => entry.task === task)
  }

  /** The first entry of each run of the task. */
  runsOf(task: string): TimedEntry[] {
    return [...Map.groupBy(this.of(task), ({ run }) => run).values()].map(([first]) => first as TimedEntry)
  }
}

export function timingApplication(node: number, history: TimingHistory, now: () => number): Application {
  return {
    name: 'timing',
    handlers: sleep => ({
      [TIMED_HANDLER]: async (run: Run<TimedPayload>): Promise<void> => {
        const { taskId: task, id, scheduledAt: instant, backfilled: isBackfill, fence, payload } = run
        const completedAt = Number.POSITIVE_INFINITY
        const entry = { task, run: id, instant, isBackfill, fence, node, at: now(), completedAt }
        history.entries.push(entry)
        if (payload.sleepMs !== undefined) await run.sleep(payload.sleepMs)
        await sleep(payload.ms)
        entry.completedAt = now()
      },
    }),
  }
}
