/** AuditHistory: everything that the users and handlers of the audit workload observed. Times are on the monotonic clock. */

import type { Guarantee } from '../../../src/model/task/policy/policy.ts'
import type { RunView, TaskView } from '../../../src/model/task/views.ts'
import type { Job, RecurringJob } from './jobs.ts'

/** The response to one transmission of a call. A retried call has several. */
export interface Reply<T = unknown> {
  readonly sentAt: number
  readonly at: number
  readonly node: number
  /** The error code. Undefined if the call was acknowledged. */
  readonly error: string | undefined
  readonly value: T | undefined
}

export interface Call<Method extends string = 'schedule' | RecurringJob['kind']> {
  readonly method: Method
  readonly sentAt: number
  readonly replies: Reply[]
}

/** The calls about one task. */
export interface CallLog<Method extends string> {
  readonly id: string
  readonly calls: Call<Method>[]
  progressAt: number
}

/** Identifies a child task or a follow-up by the invocation, or the step result, that created it. */
export interface TaskOrigin {
  readonly role: 'child' | 'follow-up' | 'step follow-up'
  readonly ticket: number
  readonly index: number
}

export interface Invocation {
  /**
   * A serial number that is unique among all invocations and step results. The handler returns it, so every result can
   * be traced to its invocation.
   */
  readonly ticket: number
  readonly at: number
  readonly node: number
  readonly taskId: string
  readonly runId: string
  readonly scheduledAt: number
  readonly attempt: number
  readonly fence: string | undefined
  readonly guarantee: Guarantee
  /** For a child task or follow-up, identifies its creator. Undefined for the top-level task. */
  readonly origin: TaskOrigin | undefined
  /** The results that `run.step()` and `run.all()` returned, by name. */
  readonly steps: Map<string, number>
  /** The ids of the follow-ups that the invocation scheduled outside its steps. */
  readonly followUps: string[]
  returnedAt: number | undefined
}

/** The outcome of a run, as one node reported it. */
export interface ReportedEnd extends Pick<RunView, 'state' | 'result' | 'error'> {
  readonly source: 'result()' | 'runs()' | 'an event' | 'the run history'
  readonly at: number
  readonly runId: string
}

export interface TaskRead extends Reply<Pick<TaskView, 'state' | 'nextAt'> | null> {
  /** Whether the read happened after all faults had ended and the mesh had settled. */
  readonly isFinal: boolean
}

export interface AuditedTask {
  readonly id: string
  readonly job: Job
  readonly calls: Call[]
  /** Includes the invocations of its children and follow-ups. */
  readonly invocations: Invocation[]
  readonly ends: ReportedEnd[]
  readonly reads: TaskRead[]
  /** When the task, one of its children or one of its follow-ups last made progress. */
  progressAt: number
}

export class AuditHistory {
  readonly tasks = new Map<string, AuditedTask>()
  readonly now: () => number
  #lastTicketNumber = 0

  constructor(now: () => number) {
    this.now = now
  }

  add(id: string, job: Job): AuditedTask {
    const task = { id, job, calls: [], invocations: [], ends: [], reads: [], progressAt: this.now() }
    this.tasks.set(id, task)
    return task
  }

  ticket(): number {
    return ++this.#lastTicketNumber
  }
}

/** The acknowledgements of all calls of a method, including those of retries. */
export function acksOf({ calls }: AuditedTask, method: Call['method']): Reply[] {
  return calls
    .filter(call => call.method === method)
    .flatMap(({ replies }) => replies.filter(({ error }) => error === undefined))
}
