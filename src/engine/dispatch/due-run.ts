/** A run as the dispatcher sees it, and the host that is told about it. */

import type { ByteWriter } from '../../lib/bytes.ts'
import type { OutcomeMessage } from '../../model/wire/worker-protocol.ts'

/**
 * A run that is due. The dispatcher reads what describes it when it is offered or handed out, and not again: a task may be
 * replaced while a run of it is under way.
 */
export interface DueRun {
  /** Its handler. */
  readonly name: string
  /** Higher first. */
  readonly priority: number
  /** Tenants take turns; undefined: it has none. */
  readonly tenant: string | undefined
  readonly attempt: number
  /** From the start of the handler, ms; 0: none. */
  readonly timeoutMs: number
  readonly payloadBytes: number
  /** Of the handler that began it: a worker that has that one, or a later one, is preferred. */
  readonly handlerVersion?: number
  /** Whom it is for, as its worker is told: one that is forwarded has had its turn. */
  readonly isFor?: string | undefined
  /** The trace context of the call that scheduled it. */
  readonly trace?: string | undefined
  /** It came from another engine: only local workers get it, so that no run is forwarded twice. */
  readonly isForwarded: boolean
  /** Where it is; `claiming`: a gate was asked about it. Only the dispatcher sets it. */
  place: 'idle' | 'queued' | 'claiming' | 'sent'
  /** Names this offer of it, and the attempt that comes of it; 0 while idle. Only the dispatcher sets it. */
  handle: number
  /** Where it waits while queued. Only the dispatcher sets it. */
  queue: HandlerQueue | undefined
  /** The tenant that it waits for there. Only the queue sets it. */
  queuedFor: string | undefined
  /** The worker that has it, or had it last. Only the worker's connection sets it. */
  by?: WorkerName | undefined
}

/** A worker, as it is named to people. */
export interface WorkerName {
  /** The node whose engine it belongs to; '': this one. */
  readonly node: string
  /** Its process; '': it is an engine, whose workers have names of their own. */
  readonly worker: string
}

/** The runs of a handler that wait (run-queue.ts). */
export interface HandlerQueue {
  readonly name: string
  readonly waiting: number
  readonly told: boolean
  withdraw(run: DueRun): void
}

/** Of a gate: whether the run may start. `later`: it has to wait for other runs, and takes no room meanwhile, at a worker or in the queue. */
export type ClaimAnswer = boolean | 'later'

/**
 * The host of runs is told what becomes of them. Each run that was offered ends in one call of outcome, timedOut, lost or interrupted,
 * unless a gate refused it or it was taken back.
 */
export interface DispatcherHost<R extends DueRun> {
  /** The run goes to a worker now: counts the attempt, if no gate has. */
  starting(run: R): void
  /** Appends the run's message (wire/work). `isTimed`: it has to be told when the handler begins. */
  write(run: R, out: ByteWriter, handle: number, handler: number, isTimed: boolean): void
  /** The handler was entered. */
  started(run: R, at: number): void
  /** The attempt ended, as its worker says. `unstarted` also if the worker went away before it got the run. */
  outcome(run: R, outcome: OutcomeMessage): void
  /** The handler did not end in time; its worker was told to abort. */
  timedOut(run: R): void
  /** The worker went away, or says that the one that had the attempt there did. `death`: how it died, if that is known. */
  lost(run: R, death?: string): void
  /** The attempt was aborted, as this node closes. */
  interrupted(run: R): void
  /** Names the run for lateEnd(). */
  label(run: R): string
  /**
   * An attempt that was over already is no longer with its worker: how it ended after all, or undefined if its worker
   * went away. `label` and `attempt` are what they were when it was over; the run may have been offered again since.
   */
  lateEnd(run: R, label: string, attempt: number, outcome: OutcomeMessage | undefined): void
  progress(run: R, json: string): void
  log(run: R, json: string): void
  /** Steps of its handler (wire/steps). `isLate`: the run has been cancelled since. */
  said(run: R, bytes: Uint8Array, isLate: boolean): void
}

export interface OwnRunsHost<R extends DueRun> extends DispatcherHost<R> {
  /** Runs wait, and no worker has their handler; told once a spell. 0: one has, since. */
  noWorker(name: string, waiting: number): void
}

// --- A gate decides whether and when a run may take a worker: a limit, or something that has to be written first. The dispatcher asks
// its gates in their order, once a worker has room for the run. Forwarded runs have passed the gates of their owner.

export interface RunGate<R extends DueRun> {
  /** False: the run passes unasked. */
  wants(run: R): boolean
  /**
   * Calls back once, now or when it knows; the worker keeps room until then. After `later` it calls back again when the wait is
   * over: the run then goes first in its queue, and all gates are asked anew. So a gate lets a run in again that it has let in,
   * except the last, behind which nothing waits. `isRemote`: the worker is another node or a client.
   */
  enter(run: R, answer: (go: ClaimAnswer) => void, isRemote?: boolean): void
  /** The attempt is over or does not come, and no answer is awaited. Told once of each run that any gate was asked about. */
  leave(run: R): void
}
