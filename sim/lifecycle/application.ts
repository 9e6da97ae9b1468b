/** The application of a lifecycle simulation. It schedules tasks through the public API, and records what must run. */

import type { LocalNode } from '../../src/api/local-node.ts'
import { isCarillonError } from '../../src/errors.ts'
import type { Guarantee } from '../../src/model/task/policy/policy.ts'
import type { TaskView } from '../../src/model/task/views.ts'
import type { Timer } from '../../src/ports/clock.ts'
import { below, pickOf } from '../seeded-random.ts'
import { checkFailedRuns, checkOutcome, checkTaskList } from './checkers.ts'
import type { Fleet, LifecyclePorts } from './fleet.ts'
import type { ExpectedRun, ExpectedSchedule } from './history.ts'

const GUARANTEES: readonly Guarantee[] = ['at-least-once', 'at-most-once', 'exactly-once']
const REPORT_GUARANTEES: readonly Guarantee[] = [...GUARANTEES, 'at-least-once', 'at-least-once']
const ONE_OFF_HANDLERS = ['quick', 'quick', 'slow', 'rated', 'serial', 'workflow']
/** The application asks for the outcome of a run that is this late. */
const LATE_MS = 5000

/** Returns the start of the month that is `months` after the month of `at`, in UTC. */
export function monthAfter(at: number, months: number): number {
  const date = new Date(at)
  return Date.UTC(date.getUTCFullYear(), date.getUTCMonth() + months)
}

export class Application {
  readonly #ports: LifecyclePorts
  readonly #fleet: Fleet
  #taskCount = 0
  #trafficTimer: Timer | undefined
  #trafficCallsInFlight = 0

  constructor(ports: LifecyclePorts, fleet: Fleet) {
    this.#ports = ports
    this.#fleet = fleet
  }

  /** Creates the monthly schedules, and the frequent schedules that are active only while there is traffic. */
  async install(): Promise<void> {
    for (const [i, guarantee] of REPORT_GUARANTEES.entries())
      await this.#define(`report-${i}`, {
        handler: 'report',
        guarantee,
        isPaused: false,
        release: 0,
      })
    for (const [i, guarantee] of GUARANTEES.entries())
      await this.#define(`poll-${i}`, { handler: 'poll', guarantee, isPaused: false, release: 0 })
    await this.#setPolling('pause')
  }

  /** Changes the payload of one schedule, as a new release of the application would when it starts. */
  async release(): Promise<void> {
    const schedule = this.#ports.history.schedules.get('report-0') as ExpectedSchedule
    await this.#define('report-0', { ...schedule, release: schedule.release + 1 })
  }

  /** Schedules tasks that are due in months or years, and cancels one such task. */
  async scheduleFarAhead(count: number): Promise<void> {
    const { history, random } = this.#ports
    const now = history.clock.now()
    const runs = Array.from({ length: count }, () => this.#drawRun(monthAfter(now, 1 + below(random, 24))))
    await Promise.all(runs.map(run => this.#mustSchedule(run)))
    const cancelled = pickOf(
      random,
      history.pendingRuns.filter(({ dueAt }) => dueAt > now),
    )
    await this.#fleet.call(`cancelling ${cancelled.task}`, node => node.cancel(cancelled.task))
    cancelled.state = 'cancelled'
  }

  expectReportsAt(dueAt: number): void {
    const { runs, schedules } = this.#ports.history
    for (const [task, { handler, guarantee }] of schedules)
      if (handler === 'report')
        runs.set(`${task}@${dueAt}`, { task, handler, guarantee, dueAt, starts: 0, state: 'pending' })
  }

  /** Schedules tasks in the background. These calls may be rejected, because they also reach failing nodes. */
  async startTraffic(): Promise<void> {
    const { history, random } = this.#ports
    await this.#setPolling('resume')
    const next = (gapMs: number): void => {
      // The gaps grow, so that a long wait in an operation stays cheap.
      this.#trafficTimer = history.clock.setTimer(random.float() * gapMs, () => next(gapMs + 100))
      void this.#trySchedule(this.#drawRun(history.clock.now() + pickOf(random, [0, 0, 1000])))
    }
    next(200)
  }

  async stopTraffic(): Promise<void> {
    const { history } = this.#ports
    this.#trafficTimer?.cancel()
    await history.within(
      60_000,
      'a schedule() call',
      history.until(() => this.#trafficCallsInFlight === 0),
    )
    for (const [task, { handler, guarantee }] of history.schedules)
      if (handler === 'poll')
        history.runs.set(task, {
          task,
          handler,
          guarantee,
          dueAt: history.clock.now(),
          starts: 0,
          state: 'pending',
        })
    await history.sleep(1000)
    await this.audit()
    await this.#setPolling('pause')
  }

  /** Requires that the installation, as it is now, accepts and runs tasks of every guarantee and with limits. */
  async probe(): Promise<void> {
    const { history } = this.#ports
    const now = history.clock.now()
    const runs = [
      ...GUARANTEES.map(guarantee => this.#newRun('quick', guarantee, now)),
      this.#newRun(pickOf(this.#ports.random, ['rated', 'serial']), 'at-least-once', now),
    ]
    history.count('probes')
    await Promise.all(runs.map(run => this.#mustSchedule(run)))
    await this.awaitRuns(runs)
  }

  /** Waits until the runs have finished. The progress checker limits the wait. */
  async awaitRuns(runs: readonly ExpectedRun[] = this.#ports.history.dueRuns): Promise<void> {
    const { history } = this.#ports
    for (const run of runs) {
      let askAt = run.dueAt + LATE_MS
      await history.until(async () => {
        if (run.state === 'pending' && history.clock.now() >= askAt) {
          await this.#checkOutcome(run)
          askAt = history.clock.now() + LATE_MS
        }
        return run.state !== 'pending'
      })
    }
  }

  /** Waits for the due runs, and checks the task list and the run history. */
  async audit(): Promise<void> {
    const { history } = this.#ports
    await this.awaitRuns()
    const finished = [...history.runs.values()].filter(({ state }) => state === 'finished')
    const tasks = await this.#fleet.call('listing the tasks', listTasks)
    checkTaskList(history, tasks)
    const failed = await this.#fleet.call('listing the failed runs', node =>
      node.runs({ state: 'failed' }).page(),
    )
    checkFailedRuns(history, failed.runs)
    for (const run of finished) {
      const task = tasks.get(run.task)
      if (task !== undefined && task.open.length > 0) continue
      if (task?.state === 'dead' || (task?.lastRun?.failures ?? 0) > 0) await this.#checkOutcome(run)
      run.state = 'settled'
    }
  }

  async #checkOutcome(run: ExpectedRun): Promise<void> {
    const { history } = this.#ports
    const views = await this.#fleet.call(`reading the runs of ${run.task}`, node => node.runs(run.task))
    for (const view of views) {
      if (history.schedules.has(run.task) && view.scheduledAt < run.dueAt) continue
      checkOutcome(history, run, view)
      if (view.state === 'unknown') run.state = 'finished'
    }
  }

  async #define(id: string, schedule: ExpectedSchedule): Promise<void> {
    const { handler: name, guarantee, release: payload } = schedule
    const timing = name === 'report' ? { cron: '0 0 1 * *', tz: 'UTC' } : { every: '4s' }
    await this.#fleet.call(`scheduling ${id}`, node =>
      node.schedule({ id, name, guarantee, payload, ...timing }),
    )
    this.#ports.history.schedules.set(id, schedule)
  }

  async #setPolling(action: 'pause' | 'resume'): Promise<void> {
    for (const [id, schedule] of this.#ports.history.schedules) {
      if (schedule.handler !== 'poll') continue
      await this.#fleet.call<unknown>(`${action}() of ${id}`, node => node[action](id))
      schedule.isPaused = action === 'pause'
    }
  }

  #drawRun(dueAt: number): ExpectedRun {
    const { random } = this.#ports
    return this.#newRun(pickOf(random, ONE_OFF_HANDLERS), pickOf(random, GUARANTEES), dueAt)
  }

  #newRun(handler: string, guarantee: Guarantee, dueAt: number): ExpectedRun {
    const run: ExpectedRun = {
      task: `task-${this.#taskCount++}`,
      handler,
      guarantee,
      dueAt,
      starts: 0,
      state: 'requested',
    }
    this.#ports.history.runs.set(run.task, run)
    return run
  }

  #mustSchedule(run: ExpectedRun): Promise<void> {
    return this.#fleet.call(`scheduling ${run.guarantee} task ${run.task}`, node => this.#schedule(node, run))
  }

  async #trySchedule(run: ExpectedRun): Promise<void> {
    const { history, trace } = this.#ports
    const node = this.#fleet.pickNode()
    if (node === undefined) return
    this.#trafficCallsInFlight++
    try {
      await this.#schedule(node, run)
    } catch (error) {
      if (!isCarillonError(error)) throw error
      trace.note(`${run.task} is rejected with ${error.code}`)
      history.count('rejected tasks')
    } finally {
      this.#trafficCallsInFlight--
    }
  }

  async #schedule(node: LocalNode, run: ExpectedRun): Promise<void> {
    const { history, trace } = this.#ports
    const { task: id, handler: name, guarantee, dueAt } = run
    // A workflow starts immediately, and sleeps until the time in its payload.
    await node.schedule({
      id,
      name,
      guarantee,
      ...(name === 'workflow' ? { payload: dueAt } : { at: dueAt }),
    })
    trace.note(`${id} (${name}, ${guarantee}) is acknowledged, due ${new Date(dueAt).toISOString()}`)
    history.count('acknowledged tasks')
    if (run.state === 'requested') run.state = 'pending'
  }
}

async function listTasks(node: LocalNode): Promise<Map<string, TaskView>> {
  const tasks = new Map<string, TaskView>()
  for await (const task of node.tasks()) tasks.set(task.id, task)
  return tasks
}
