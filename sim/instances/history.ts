/** What the application and the operator of an instance simulation have observed. All times are monotonic ms. */

import type { Guarantee } from '../../src/model/task/policy/policy.ts'
import type { Failure } from '../failures.ts'
import { SimulationHistory } from '../run.ts'
import type { SeededRandom } from '../seeded-random.ts'
import type { Trace } from '../trace.ts'

export interface InstancesPorts {
  readonly history: InstancesHistory
  readonly random: SeededRandom
  readonly trace: Trace
}

/** `until` is Infinity while the period lasts. */
export interface Period {
  readonly from: number
  until: number
}

export interface ObservedTask {
  readonly number: number
  readonly handler: string
  readonly guarantee: Guarantee
  readonly durationMs: number
  readonly dueAt: number
  /** The instance that scheduled the task. */
  readonly caller: string
  /** Set once the task is acknowledged. */
  id?: string
  readonly invocations: Invocation[]
}

export interface ObservedSchedule {
  readonly guarantee: Guarantee
  /** The first occurrence, in epoch ms. */
  readonly start: number
  /** The handler calls by occurrence, in epoch ms. */
  readonly invocations: Map<number, Invocation[]>
}

/** One call of a handler, a step or a function under `withLimit()`. */
export interface Invocation extends Period {
  readonly instance: string
  /** The attempt's number. Undefined under `withLimit()`. */
  readonly attempt: number | undefined
  /** The concurrency limit that applies. */
  readonly limit: string | undefined
  isAborted: boolean
}

export interface ObservedCall extends Period {
  readonly instance: string
  readonly what: string
  /** Whether the call waits for a run or a permit. */
  readonly mayWait: boolean
  error?: string
}

export interface Fault extends Period {
  /** The instances that may lose their attempts. */
  readonly victims: readonly string[]
  /** The part that failed, which decides whose calls may be delayed or rejected. */
  readonly part: 'database' | 'all nodes' | 'scheduler' | 'standby'
}

export class InstancesHistory extends SimulationHistory {
  readonly tasks: ObservedTask[] = []
  readonly schedules: ObservedSchedule[] = []
  readonly invocations: Invocation[] = []
  readonly calls: ObservedCall[] = []
  readonly injectedFaults: Fault[] = []
  /** The periods in which instances were closing. */
  readonly shutdowns: Fault[] = []
  /** The periods in which no node accepted runs. */
  readonly downtimes: Period[] = []
  /** The tasks whose end the client's `watch()` has reported, and when it reported gaps. */
  readonly watched = { tasks: new Set<string>(), gapsAt: [] as number[] }
  /** The instances that received a `run` event, by task ID. The event can precede the task's acknowledgement. */
  readonly notified = new Map<string, readonly string[]>()
  readonly violations: Failure[] = []

  fail(checker: string, text: string, kind: Failure['kind'] = 'safety'): void {
    this.violations.push({ kind, checker, text })
  }

  begin(): Period {
    return { from: this.now, until: Number.POSITIVE_INFINITY }
  }

  sleep(ms: number): Promise<void> {
    return new Promise(resolve => this.clock.setTimer(ms, resolve))
  }

  /** Awaits `work`, and records a violation if that takes longer than `limitMs`. */
  within<T>(limitMs: number, what: string, work: Promise<T>): Promise<T> {
    const timer = this.clock.setTimer(limitMs, () =>
      this.fail('operations', `${what} took more than ${limitMs / 1000} s`, 'liveness'),
    )
    return work.finally(() => timer.cancel())
  }

  async until(isDone: () => boolean | Promise<boolean>, pauseMs = 100): Promise<void> {
    while (!(await isDone())) await this.sleep(pauseMs)
  }
}
