/** The parts of the engine that the run lifecycle calls. engine/assembly/execution.ts provides them. */

import type { CarillonError } from '../../../errors.ts'
import type { FreezeView } from '../../../model/task/controls/freeze.ts'
import type { Definition } from '../../../model/task/definition.ts'
import type { RunView } from '../../../model/task/views.ts'
import type { CallRequest, CallResponses, TaskRequest } from '../../../model/wire/calls.ts'
import type { RunDispatcher } from '../../dispatch/dispatcher.ts'
import type { Limits } from '../../limits/limits.ts'
import type { OrderedTasks } from '../backlog/in-order.ts'
import type { EngineContext } from '../context.ts'
import type { CrashMark, LostProcess } from '../crashes/crash-marks.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import type { Downtime } from '../schedules/downtime.ts'
import type { NodeCalendars } from '../schedules/schedule-exceptions.ts'
import type { AttemptEvent } from '../strict/report.ts'

export interface RunContext extends EngineContext {
  readonly host: LifecycleHost
}

/**
 * The engine components that the run lifecycle uses. Only `freeze` and `calendars` are created before the lifecycle, so
 * constructors must not read the other members.
 */
export interface LifecycleHost {
  /** `latest` is the most recent freeze, even if it has ended. `view` is the current freeze. */
  readonly freeze: { readonly latest: FreezeView | undefined; readonly view: FreezeView | undefined }
  readonly calendars: NodeCalendars
  readonly downtime: Pick<Downtime, 'endFor' | 'keepHeartbeat'>
  readonly dispatcher: RunDispatcher<LiveRun>
  readonly limits: Pick<Limits, 'blockedReason' | 'pauseEndMs' | 'pauses' | 'queuePauses'>
  readonly recordCache: RecordScheduler
  readonly takeover: OtherNodesRuns
  readonly recovery: CrashRecovery
  readonly followUps: FollowUpScheduler
  readonly followUpBackpressure: { created(handler: string): void }
  readonly results: RunObserver
  /** True while the database's inbox may have rows of plain tasks that this engine has not deleted. */
  readonly isInboxBehind: boolean
  /**
   * Passes an event of an at-most-once or exactly-once attempt to strict/attempt-handover.ts. Returns true if the
   * caller must not apply the event, because ownership has moved or the run is being cancelled.
   */
  diverts(run: LiveRun, event: AttemptEvent, fence?: number): boolean
  /** True if this node is draining and has passed the run on. The new owner then resumes the attempt or declares it lost. */
  hasPassedOn(run: LiveRun): boolean
  /** Sends a call about a workflow to the node that owns the task. */
  askOwner<M extends WorkflowMethod>(request: CallRequest<M> & TaskRequest): Promise<CallResponses[M]>
  runsAtReplicas(taskId: string): Promise<RunsAtReplicas>
  /** Writes a warning to the node's log. */
  warn(line: string): void
}

export type WorkflowMethod = 'step-report' | 'parent-state' | 'parent-role' | 'child-state' | 'runs'

/** A task's recent runs as the other reachable replicas know them. Several replicas can report the same run. */
export interface RunsAtReplicas {
  readonly runs: readonly RunView[]
  /** False if a replica did not respond. */
  readonly isWhole: boolean
}

/** Decides when the lifecycle next processes each record (record-cache.ts). */
interface RecordScheduler {
  readonly backlog: { remove(record: LiveRecord): void; hasWaited(record: LiveRecord): boolean }
  mayQueue(record: LiveRecord, dueBy: number): boolean
  /** True once the records that were due at startup are loaded. */
  readonly hasMarkers: boolean
  /** When this engine began to load tasks, in epoch ms. */
  readonly startedAt: number
  /** True if the scan of the due-time index has yet to pass the task. */
  isUnscanned(record: LiveRecord): boolean
  readonly orderedTasks: OrderedTasks
  /** Sets the record's timer to its next due time, or clears the timer. */
  rearm(record: LiveRecord): void
  /** Processes the record again in a few seconds. */
  scheduleOverdueCheck(record: LiveRecord): void
  /** Puts a due record in the backlog until its queue has room. */
  defer(record: LiveRecord): void
  /** False if an `inOrder` task must wait for its predecessors. */
  admitOrdered(record: LiveRecord, now: number): boolean
}

/** Tracks the runs that other nodes own or have started (takeover.ts). */
interface OtherNodesRuns {
  /** The record is due, but another node owns it. */
  notOwned(record: LiveRecord): void
  /** True if another node started the run and may still be running it. The run is then watched. */
  mayRunElsewhere(run: LiveRun): boolean
  /** True if a client may have started the queued run under an earlier owner. */
  mayHaveBegun(run: LiveRun): boolean
}

/** Quarantines runs that may have crashed their process (crash-recovery.ts). */
interface CrashRecovery {
  readonly possibleStarts: {
    readonly isStable: boolean
    wasOwnerLostSince(range: number, at: number): boolean
  }
  /** Decides whether the run needs quarantine. False if the run must not start. */
  prepare(run: LiveRun): boolean
  /** Journals that the task's waiting runs were due during a crash. */
  storeSuspicions(record: LiveRecord): void
  /** The handler of a suspect was invoked. */
  onHandlerStarted(run: LiveRun): void
  /** An attempt was lost together with its node or client. */
  onProcessLost(): void
  /** A run with this crash mark has failed because its isolated attempt was lost. */
  onCulpritFound(mark: CrashMark): void
  processThatStarted(run: LiveRun): LostProcess | undefined
  processAt(node: string | undefined): LostProcess
}

/** Creates the tasks that a run schedules (requests/schedule/follow-ups.ts). */
export interface FollowUpScheduler {
  /** Creates the task. Returns its record if the task waits in `range` for delivery to its own range. */
  followUp(definition: Uint8Array, range: number): LiveRecord | undefined
  /** Executes the definition in a schedule notice. `endedAt` is the end of the last run of a task that has no record. */
  schedule(definition: Definition, endedAt?: number): void
  /** Gives the task a definition that a merge or a retry has overridden. A finished task is created again. */
  reinstate(record: LiveRecord, definition: Definition, hlc: number): void
  /** The reason why these tasks cannot be created, if any. */
  followUpRefusal(definitions: readonly Uint8Array[]): CarillonError | undefined
}

/** Notifies the callers that await results (requests/results.ts). */
interface RunObserver {
  /**
   * Called when a run ends, before the outcome is synced. `isInherited` is true if the outcome was produced under an
   * earlier ownership term.
   */
  ended(record: LiveRecord, run: LiveRun, isInherited: boolean): void
}
