/** Records what workflow handlers did and which messages were sent to them, for the step and saga checkers. */

import type { MeshOp, MeshTaskLog } from '../tasks/mesh-op.ts'
import type { PlannedMessage, Script } from './script.ts'

/**
 * `begins` and `ends` bracket the function of a step or compensation. `given` means that the handler received a result.
 * `restarts`, `returns` and `throws` are the ways in which an invocation ends.
 */
export type StepEventKind = 'begins' | 'ends' | 'given' | 'restarts' | 'returns' | 'throws'

export interface StepEvent {
  readonly at: number
  readonly kind: StepEventKind
  /** The key of the step or wait. */
  readonly key: string
  /** The result. Every execution of a step produces a unique value. */
  readonly value: string
}

/** One invocation of a workflow handler. */
export interface WorkflowInvocation {
  readonly runId: string
  readonly taskId: string
  /** Increases with each `run.restart()`, which discards the earlier step results. */
  readonly round: number
  readonly attempt: number
  /** Whether the run has a fencing token. */
  readonly isStrict: boolean
  readonly node: number
  readonly at: number
  readonly notes: StepEvent[]
}

export interface SentMessage {
  readonly name: string
  readonly value: number
  readonly op: MeshOp
}

/** A top-level workflow task that the workload created. */
export interface WorkflowTask {
  readonly story: MeshTaskLog
  readonly script: Script
  readonly messages: readonly PlannedMessage[]
  readonly sent: SentMessage[]
}

export interface SagaTask {
  readonly story: MeshTaskLog
  readonly saga: Saga
  /** Whether the saga stalled although its failures had been retried. */
  wasStuck: boolean
}

export class StepHistory {
  readonly #now: () => number
  /** All invocations in chronological order. */
  readonly entries: WorkflowInvocation[] = []
  readonly tasks: WorkflowTask[] = []
  readonly sagas: SagaTask[] = []
  readonly #invocationsByRootTask = new Map<string, WorkflowInvocation[]>()
  #lastUniqueValue = 0

  constructor(now: () => number) {
    this.#now = now
  }

  recordStart(entry: Omit<WorkflowInvocation, 'at' | 'notes'>): WorkflowInvocation {
    const entered: WorkflowInvocation = { ...entry, at: this.#now(), notes: [] }
    this.entries.push(entered)
    const [task = ''] = entry.taskId.split('@')
    this.#invocationsByRootTask.set(task, [...this.invocationsWithChildren(task), entered])
    return entered
  }

  /** Returns the invocations of a top-level task and its children. */
  invocationsWithChildren(task: string): readonly WorkflowInvocation[] {
    return this.#invocationsByRootTask.get(task) ?? []
  }

  note(entry: WorkflowInvocation, kind: StepEventKind, key: string, value = ''): void {
    entry.notes.push({ at: this.#now(), kind, key, value })
  }

  /** Returns a unique number. */
  value(): number {
    return ++this.#lastUniqueValue
  }
}

/** The time of the last event in these invocations, or 0 if there are none. */
export function lastProgressAt(entries: readonly WorkflowInvocation[]): number {
  return entries.reduce((latest, { at, notes }) => Math.max(latest, notes.at(-1)?.at ?? at), 0)
}

export interface TripSaga {
  readonly kind: 'trip'
  /** Each booking is an optional sleep, followed by a step with a compensation. */
  readonly bookings: ReadonlyArray<{ readonly ms: number; readonly sleepMs: number }>
  /** Whether the handler checks its abort signal first. */
  readonly looks: boolean
  readonly cancelMs: number
}

export interface BatchSaga {
  readonly kind: 'batch'
  /** The child tasks. The first `fails` attempts of each throw after completing their step. */
  readonly items: ReadonlyArray<{ readonly ms: number; readonly fails: number }>
  /**
   * How the batch recovers. With `itself`, the children retry automatically. Otherwise, a user
   * retries the parent or its failed children.
   */
  readonly retried: 'itself' | 'parent' | 'child'
  /** If positive, the first attempt fails after this time, possibly while children are running. */
  readonly abandonMs: number
}

export type Saga = TripSaga | BatchSaga
