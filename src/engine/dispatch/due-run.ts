/** The dispatcher's view of a run, and the interfaces through which it reports what happens to the run. */

import type { ByteWriter } from '../../lib/bytes.ts'
import type { OutcomeMessage } from '../../model/wire/worker-protocol.ts'

/**
 * A run that is due. The dispatcher reads the run's options only when it queues or dispatches the run, because the task
 * may be replaced while the run is in flight.
 */
export interface DueRun {
  /** The handler name. */
  readonly name: string
  /** Runs with a higher priority are dispatched first. */
  readonly priority: number
  /** The tenant used for round-robin queueing, if any. */
  readonly tenant: string | undefined
  /** Since when the run has been due, in epoch microseconds. A run without this time counts as older than all others. */
  readonly waitingSince?: number
  readonly attempt: number
  /** The timeout in ms, counted from the start of the handler. Zero means no timeout. */
  readonly timeoutMs: number
  readonly payloadBytes: number
  /** The handler version that started the run. The dispatcher prefers workers with this version or a later one. */
  readonly handlerVersion?: number
  /** The tenant that is reported to the worker. Unlike `tenant`, this is also set for forwarded runs. */
  readonly reportedTenant?: string | undefined
  /** The trace context of the call that scheduled the task. */
  readonly trace?: string | undefined
  /** The task's meta as JSON. */
  readonly meta?: string | undefined
  /** Holds the payload that the handler will receive. The holder changes when the payload does. */
  readonly input?: { readonly payload: Uint8Array | undefined }
  /** For a forwarded run, the computed costs that its owner has paid, as JSON. */
  readonly paidCosts?: string | undefined
  /** The number of attempts that do not count towards the backoff. */
  readonly earlierAttempts?: number | undefined
  /** For a forwarded run, the result of its owner's `startByOf`. */
  readonly startBy?: number | undefined
  /**
   * True if the run came from another engine. Such a run goes only to local workers, so it is never forwarded twice.
   */
  readonly isForwarded: boolean
  /** The run's dispatch state. `claiming` means that the run is at a gate. Only the dispatcher sets this field. */
  place: 'idle' | 'queued' | 'claiming' | 'sent'
  /**
   * The number that identifies the run to the dispatcher and its worker. The dispatcher assigns a new number each time
   * the run is queued, and resets it to 0 when the run becomes idle.
   */
  handle: number
  /** The queue that holds the run. Only the dispatcher sets this field. */
  queue: HandlerQueue | undefined
  /** The tenant under which the run was queued. Only the queue sets this field. */
  queuedTenant: string | undefined
  /** The weight with which the run was queued (payload-weight.ts). Only the dispatcher sets this field. */
  queuedWeight: number
  /** True if the gates must be notified when the run becomes idle. Only the dispatcher sets this field. */
  hasEnteredGate: boolean
  /** The run's current or most recent worker. Only the worker's connection sets this field. */
  by?: WorkerName | undefined
}

/** Identifies a worker in user-facing output. */
export interface WorkerName {
  /** The node that the worker is attached to, or '' for this node. */
  readonly node: string
  /** The worker's process name, or '' if the worker is another engine that has its own workers. */
  readonly worker: string
}

/**
 * The `tenant` of a tail that stands for many tenants (engine/runs/backlog/backlog-overflow.ts). Such a tail keeps its turn until
 * it is detached. No real tenant contains this character.
 */
export const OVERFLOW_TENANT = '\0'

/** The tasks of one handler, priority and tenant that wait behind the queued runs (engine/runs/backlog/backlog.ts). */
export interface QueueTail {
  readonly name: string
  readonly priority: number
  /** An empty string stands for the tasks without a tenant. */
  readonly tenant: string
  readonly size: number
  /** Reports the number of queued runs ahead of the tail. */
  headResized(queued: number): void
  /** Requests the tail's first task, which is the next to start. The task must be offered later, not during this call. */
  demand(): void
  /** Reports that the tenant has left the rotation because of a limit, or has returned. */
  setThrottled?(isThrottled: boolean): void
  /** Reports that the tenant's last queued run has been taken. The tail may be detached during this call. */
  turnEnded?(): void
}

/** The queued runs of one handler. Implemented in run-queue.ts. */
export interface HandlerQueue {
  readonly name: string
  readonly waiting: number
  readonly reportedNoWorker: boolean
  withdraw(run: DueRun): void
}

/**
 * A gate's decision on whether a run may start. `later` means that the run must wait for other runs, and uses no worker
 * or queue capacity in the meantime.
 */
export type GateDecision = boolean | 'later'

/**
 * Receives the dispatcher's reports about runs. Every offered run ends with exactly one call of `outcome`, `timedOut`,
 * `lost` or `interrupted`, unless a gate rejects the run or the host withdraws it.
 */
export interface DispatcherHost<R extends DueRun> {
  /**
   * Called just before the run goes to a worker. The host increments the run's attempt number here, unless a
   * pre-dispatch check (`RunGate`) has already done so.
   */
  starting(run: R): void
  /** Appends the run's protocol message to `out`. With `isTimed`, the worker must report when the handler starts. */
  write(run: R, out: ByteWriter, handle: number, handler: number, isTimed: boolean): void
  /** Returns the timeout for a run that has none of its own, or 0. */
  defaultTimeoutOf?(run: R): number
  /** Returns the time from which the run may no longer be allowed to start, in epoch ms. A batch must not wait that long. */
  startByOf?(run: R): number | undefined
  /** Called when the handler has been invoked. */
  started(run: R, at: number): void
  /**
   * Called with the worker's outcome. The outcome is also `unstarted` if the worker disconnected before receiving the
   * run.
   */
  outcome(run: R, outcome: OutcomeMessage): void
  /** Called when the handler exceeds its timeout. The worker has already been asked to abort. */
  timedOut(run: R): void
  /**
   * Called when the worker disconnects, or when a remote engine reports that its worker did. `death` is the cause, if
   * known. `disconnectedNode` is the node whose connection closed, if the loss was not reported.
   */
  lost(run: R, death?: string, disconnectedNode?: string): void
  /** Called when the attempt is aborted because this node is shutting down. */
  interrupted(run: R): void
  /** Returns the label that identifies the run in `lateEnd()`. */
  label(run: R): string
  /**
   * Called when a worker releases an attempt that the engine had already ended. `outcome` is undefined if the worker
   * disconnected. `label` and `attempt` date from when the attempt ended, because the run may have been offered again
   * since.
   */
  lateEnd(run: R, label: string, attempt: number, outcome: OutcomeMessage | undefined): void
  progress(run: R, json: string): void
  log(run: R, json: string): void
  /** Receives a workflow step message from the handler. `isLate` means that the run has already been cancelled. */
  onStepMessage(run: R, bytes: Uint8Array, isLate: boolean): void
  /** Receives a step message from an attempt that was aborted because another node has taken over its run. */
  onSupersededSteps(run: R, bytes: Uint8Array): void
}

export interface OwnRunsHost<R extends DueRun> extends DispatcherHost<R> {
  /**
   * Called once when runs are waiting but no worker has their handler. Called again with 0 when a worker registers the
   * handler.
   */
  noWorker(name: string, waiting: number): void
}

// A gate decides whether and when a run may occupy a worker, for example after a write has committed. The dispatcher
// consults its gates in order, once a worker has capacity. Forwarded runs have passed their owner's gates, so they
// have a separate list.

export interface RunGate<R extends DueRun> {
  /** Returns false if the run bypasses this gate. */
  appliesTo(run: R): boolean
  /**
   * Calls `answer` once, synchronously or later, while the worker's capacity stays reserved. After answering `later`,
   * the gate calls back again when the wait ends. The run then moves to the front of its queue and passes all gates
   * again. Every gate except the last must therefore readmit a run that it has already admitted.
   *
   * `isRemote` is true if the worker is another node or a client.
   */
  enter(run: R, answer: (decision: GateDecision) => void, isRemote?: boolean): void
  /**
   * Called when the attempt has ended or will not start, so no decision is needed. Called once for each run that
   * reached any gate.
   */
  leave(run: R): void
}
