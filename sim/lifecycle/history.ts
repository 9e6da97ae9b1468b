/**
 * What the application and the operator of a lifecycle simulation know: which calls were acknowledged, which handlers
 * ran, and when processes crashed. All times are epoch milliseconds.
 */

import type { Guarantee } from '../../src/model/task/policy/policy.ts'
import type { Failure } from '../failures.ts'
import { SimulationHistory } from '../run.ts'

/** A run that the application has asked for: a one-off task, or one occurrence of a schedule. */
export interface ExpectedRun {
  readonly task: string
  readonly handler: string
  readonly guarantee: Guarantee
  readonly dueAt: number
  starts: number
  /**
   * - `requested`: the call is not acknowledged, so the run may or may not happen.
   * - `pending`: the run must happen.
   * - `finished`: the handler has returned, or a crash has ended an at-most-once run.
   * - `settled`: the installation has stopped listing the finished run, so the run must never start again.
   * - `cancelled`: the run must never start.
   */
  state: 'requested' | 'pending' | 'finished' | 'settled' | 'cancelled'
}

export interface ExpectedSchedule {
  readonly handler: string
  readonly guarantee: Guarantee
  isPaused: boolean
  /** The payload of the latest acknowledged definition. */
  release: number
}

export class LifecycleHistory extends SimulationHistory {
  /** By task id, or by `id@time` for an occurrence of a schedule. */
  readonly runs = new Map<string, ExpectedRun>()
  readonly schedules = new Map<string, ExpectedSchedule>()
  readonly violations: Failure[] = []
  lastCrashAt = Number.NEGATIVE_INFINITY
  /** Describes the current operation, for the messages of violations. */
  activity = 'the first start'

  get pendingRuns(): ExpectedRun[] {
    return [...this.runs.values()].filter(({ state }) => state === 'pending')
  }

  get dueRuns(): ExpectedRun[] {
    const now = this.clock.now()
    return this.pendingRuns.filter(({ dueAt }) => dueAt <= now)
  }

  /** Records a violation, which ends the simulation. */
  fail(checker: string, text: string, kind: Failure['kind'] = 'safety'): void {
    this.violations.push({ kind, checker, text: `${text}, during ${this.activity}` })
  }

  sleep(ms: number): Promise<void> {
    return new Promise(resolve => this.clock.setTimer(ms, resolve))
  }

  /** Awaits `work`, and records a violation if that takes longer than `limitMs`. */
  async within<T>(limitMs: number, what: string | (() => string), work: Promise<T>): Promise<T> {
    const timer = this.clock.setTimer(limitMs, () =>
      this.fail(
        'operations',
        `${typeof what === 'string' ? what : what()} took more than ${limitMs / 1000} s`,
        'liveness',
      ),
    )
    try {
      return await work
    } finally {
      timer.cancel()
    }
  }

  /** Polls `isDone` until it returns true, at intervals that grow to one second. */
  async until(isDone: () => boolean | Promise<boolean>): Promise<void> {
    for (let pauseMs = 20; !(await isDone()); pauseMs = Math.min(1000, pauseMs * 1.5))
      await this.sleep(pauseMs)
  }
}
