/** The handlers of a lifecycle simulation. All are healthy, except for one that crashes its process. */

import { defineHandler } from '../../src/api/handlers/define-handler.ts'
import type { Run } from '../../src/api/handlers/run.ts'
import type { Handlers } from '../../src/api/types.ts'
import { pickOf } from '../seeded-random.ts'
import { checkPoison, checkStart, FATAL_HANDLER } from './checkers.ts'
import type { Fleet, LifecyclePorts, Machine } from './fleet.ts'

export class LifecycleHandlers {
  /** How long a run of a monthly schedule takes. */
  reportMs = 0
  readonly #ports: LifecyclePorts
  readonly #crashesByTask = new Map<string, number>()

  constructor(ports: LifecyclePorts) {
    this.#ports = ports
  }

  of(fleet: Fleet, machine: Machine): Handlers {
    const job = (ms: number) => (run: Run) => this.#work(machine, run, run.taskId, ms)
    return {
      quick: job(0),
      slow: job(1500),
      rated: defineHandler({ limit: { rate: '100/s' } }, job(0)),
      serial: defineHandler({ limit: { concurrency: 1 } }, job(50)),
      workflow: async (run: Run) => {
        await run.step('prepare', () => run.attempt)
        await run.sleepUntil(run.payload as number)
        await job(0)(run)
      },
      report: (run: Run) => this.#work(machine, run, `${run.taskId}@${run.scheduledAt}`, this.reportMs),
      poll: (run: Run) => this.#poll(run),
      [FATAL_HANDLER]: (run: Run) => this.#crash(fleet, machine, run),
    }
  }

  async #work({ host, process }: Machine, run: Run, key: string, ms: number): Promise<void> {
    const { history, trace } = this.#ports
    // A simulated process finishes its current event after a crash. A real process would not call this handler.
    if (process?.isUp !== true) return
    trace.note(`${host.name} runs ${key} (${run.name}), attempt ${run.attempt}`)
    history.count('attempts')
    const expected = history.runs.get(key)
    if (expected === undefined)
      return history.fail('starts', `${key} started although it was never scheduled`)
    expected.starts++
    checkStart(history, expected)
    // A crash can lose the outcome of a finished run. The run must then finish again.
    if (expected.state === 'finished') expected.state = 'pending'
    // A graceful shutdown would rightly abort an at-most-once run that outlasts the grace period.
    if (ms > 0) await history.sleep(expected.guarantee === 'at-most-once' ? Math.min(ms, 5000) : ms)
    run.signal.throwIfAborted()
    if (process.isUp && expected.state !== 'settled') expected.state = 'finished'
  }

  /** A frequent schedule may miss occurrences during a restart, so any occurrence counts as its next expected run. */
  #poll({ taskId }: Run): void {
    const { history } = this.#ports
    history.count('attempts')
    const expected = history.runs.get(taskId)
    if (expected !== undefined) expected.state = 'finished'
  }

  /** Crashes the process, and restarts it as a process manager would. The payload says whether the task recurs. */
  async #crash(fleet: Fleet, machine: Machine, { taskId, payload, attempt }: Run): Promise<void> {
    const { history, random, trace } = this.#ports
    const { process, host } = machine
    trace.note(`${host.name} runs ${taskId}, attempt ${attempt}`)
    await history.sleep(pickOf(random, [0, 50, 500]))
    if (process?.isUp !== true) return
    const crashes = (this.#crashesByTask.get(taskId) ?? 0) + 1
    this.#crashesByTask.set(taskId, crashes)
    history.count('crashes by poison')
    checkPoison(history, taskId, crashes, payload === true)
    fleet.crash(machine, false)
    history.clock.setTimer(pickOf(random, [200, 2000]), () => void fleet.start(machine))
  }
}
