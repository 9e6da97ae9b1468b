/**
 * Records the responses and handler invocations of the timing workload (freezes, skips, backfills and `when`) for its
 * checkers.
 */

import type { Run } from '../../../src/api/handlers/run.ts'
import type { Application } from '../tasks/application-worker.ts'

export const TIMED_HANDLER = 'timed'

export interface TimedPayload {
  readonly ms: number
  /** Duration of a durable sleep at the start of the handler. */
  readonly sleepMs?: number | undefined
}

/**
 * One handler invocation. A replay after a durable sleep counts as another. `at` and `completedAt` are monotonic times.
 */
export interface TimedInvocation {
  readonly task: string
  readonly run: string
  /** The run's scheduled time in epoch ms. */
  readonly instant: number
  readonly isBackfill: boolean
  /** The attempt's fencing token, or undefined for an at-least-once task. */
  readonly fence: string | undefined
  readonly node: number
  readonly at: number
  /** When the handler returned, or Infinity if it has not. */
  completedAt: number
}

/** The interval from the confirmation of a freeze to the request to thaw. */
export interface FreezeInterval {
  readonly from: number
  to: number
}

export interface BackfillCall {
  readonly task: string
  readonly concurrency: number
  /** The inclusive bounds of the backfill, in epoch ms. */
  readonly since: number
  readonly until: number
  /** The response, if there was one: its time, all occurrences, and the newly created ones. */
  made?: { readonly at: number; readonly all: readonly number[]; readonly fresh: readonly number[] }
}

/** A skip that was acknowledged to its caller. */
export interface AcknowledgedSkip {
  readonly task: string
  readonly isStrict: boolean
  /** The skipped occurrence in epoch ms. */
  readonly instant: number
  readonly answeredAt: number
}

/** A task with `when`. It is active from the acknowledgement of its creation until its cancellation is requested. */
export interface DependentTask {
  readonly id: string
  readonly all: readonly string[]
  readonly from: number
  to: number
}

/** The IDs of two exactly-once tasks. The task `release` may run only after the one-off task `check` has completed. */
export interface DependencyPair {
  readonly check: string
  readonly release: string
  /** Whether `cancel()` succeeded for the `check` task. Undefined until the response arrives. */
  isCancelled?: boolean
}

export class TimingHistory {
  /** All invocations in chronological order. */
  readonly entries: TimedInvocation[] = []
  readonly freezes: FreezeInterval[] = []
  readonly gates: DependencyPair[] = []
  readonly skips: AcknowledgedSkip[] = []
  readonly backfills: BackfillCall[] = []
  readonly dependentTasks: DependentTask[] = []
  /** The tasks with `when.per`. */
  readonly periodTasks: Array<Pick<DependentTask, 'id' | 'all'>> = []

  invocationsOf(task: string): TimedInvocation[] {
    return this.entries.filter(entry => entry.task === task)
  }

  /** Returns the first invocation of each of the task's runs. */
  runsOf(task: string): TimedInvocation[] {
    return [...Map.groupBy(this.invocationsOf(task), ({ run }) => run).values()].map(
      ([first]) => first as TimedInvocation,
    )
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
