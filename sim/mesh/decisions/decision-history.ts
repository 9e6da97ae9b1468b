/** Everything that the users and handlers of the decision workload observed. Times are on the monotonic clock. */

import type { RunView, TaskView } from '../../../src/model/task/views.ts'
import type { CallLog, Reply } from '../audit/audit-history.ts'

export interface TaskCalls<Method extends string = string> extends CallLog<Method> {
  readonly guarantee: 'at-least-once' | 'exactly-once'
}

export type Edit = 'schedule' | 'pause' | 'resume' | 'cancel' | 'skip' | 'unskip'

/** The state of an open task that never becomes due. */
export interface EditedState {
  readonly payload: unknown
  readonly isPaused: boolean
  /** The skipped times in ascending order. */
  readonly skips: readonly number[]
}

/** A recurring task that one user changes sequentially. The user reuses the ID after a cancellation. */
export interface EditedTask extends TaskCalls<Edit> {
  /** The states that the task may have. An unacknowledged last call leaves two. Null means that the task is not open. */
  expected: ReadonlyArray<EditedState | null>
  /** The reads that were made while the task was open. */
  readonly reads: Reply<TaskView | null>[]
  readonly finalReads: Reply<TaskView | null>[]
}

/** A debounced or throttled key. The payload of each call is the call's index. */
export interface CoalescedKey extends TaskCalls<'schedule'> {
  readonly starts: {
    readonly at: number
    readonly node: number
    readonly runId: string
    readonly index: number
    endedAt?: number
  }[]
}

/** A saga that can complete, fail or be cancelled. Its steps are in the StepHistory. */
export interface Checkout extends TaskCalls<'schedule' | 'cancel'> {
  /** The outcome that `result()` reports at the end. */
  end: RunView | undefined
  /** When that outcome was requested. */
  readAt?: number
  /** The final states of the child tasks that started. */
  readonly children: TaskView[]
}

/** A single call about an unused ID, which is never retried and has a long timeout. */
export interface Probe extends Reply {
  readonly id: string
  readonly method: 'schedule' | 'task' | 'runs' | 'cancel' | 'result'
}

export class DecisionHistory {
  readonly edited: EditedTask[] = []
  readonly keys: CoalescedKey[] = []
  readonly checkouts: Checkout[] = []
  readonly probes: Probe[] = []
  /** The first start of each task that a probe created. */
  readonly probeStarts = new Map<string, { readonly at: number; readonly node: number }>()

  get tasks(): readonly TaskCalls[] {
    return [...this.edited, ...this.keys, ...this.checkouts]
  }
}
