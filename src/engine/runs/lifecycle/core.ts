/** The lifecycle as the files in this folder see it. lifecycle.ts implements and documents the methods. */

import type { RequestDedupEntry } from '../../../model/task/change.ts'
import type { RunEnd } from '../../../model/task/states.ts'
import type { AbortReason, OutcomeMessage } from '../../../model/wire/worker-protocol.ts'
import type { DeferredStartOptions } from '../lazy-starts.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import type { RunEvents } from '../run-events.ts'
import type { RunHooks } from './hooks.ts'
import type { RunContext } from './host.ts'
import type { RunWriter } from './run-writer.ts'

export interface LifecycleOptions extends DeferredStartOptions {
  /** Maximum number of open runs per task. */
  readonly openRunsMax: number
  /** How long a dead task can be retried, ms. */
  readonly deadMs: number
  /** From this many low-precision completions per second, each of them may wait `groupedCommitMs` to share a commit. */
  readonly groupedFromRate: number
  readonly groupedCommitMs: number
}

export interface LifecycleCore {
  readonly options: LifecycleOptions
  readonly context: RunContext
  readonly hooks: RunHooks
  readonly writer: RunWriter
  readonly events: RunEvents
  readonly steps: WorkflowSteps
  readonly attempts: {
    readonly heldOutcomes: { has(run: LiveRun): boolean }
    isCountedForBreaker(run: LiveRun): boolean
    isRestartedElsewhere(run: LiveRun): boolean
  }
  settle(record: LiveRecord): void
  withdrawRun(run: LiveRun, reason: AbortReason): void
  startAttempt(run: LiveRun): void
  applyOutcome(run: LiveRun, outcome: OutcomeMessage): void
  end(run: LiveRun, state: RunEnd, at: number, body: Uint8Array, request?: RequestDedupEntry): void
  advanceTask(run: LiveRun, next: number): void
  runId(run: LiveRun): string
}

/** Workflow steps change how an attempt is retried and cancelled. steps.ts documents the methods. */
interface WorkflowSteps {
  readonly cleanUps: {
    beforeCancel(run: LiveRun, reason: AbortReason, attempt: 'here' | 'elsewhere' | undefined): void
    attemptEnded(run: LiveRun): void
  }
  readonly late: {
    attemptEnded(run: LiveRun, attempt: number): void
  }
  readonly commits: {
    add(run: LiveRun, passed: () => void): void
  }
  readonly barrier: {
    holdsOutcome(run: LiveRun): boolean
    mayLackCompletion(run: LiveRun): boolean
    confirmEnd(run: LiveRun, isCompletion: boolean, confirmed: () => void): void
    outcomeReleased(run: LiveRun): void
  }
  onStepMessage(run: LiveRun, bytes: Uint8Array, isLate: boolean): void
  onSupersededSteps(run: LiveRun, bytes: Uint8Array): void
  retry(run: LiveRun, change: () => () => void): void
  saveProgress(run: LiveRun): void
  startCompensation(run: LiveRun, error: Uint8Array): boolean
  discardNoticesOf(record: LiveRecord): Uint8Array[]
  sweepsOf(record: LiveRecord): Uint8Array[]
}
