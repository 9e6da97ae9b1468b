/** AuditWorkload: users of the public API who retry their calls (callers.ts) and record every response. */

import { idOfKey } from '../../../src/model/task/ids/derived-ids.ts'
import { isRunEnd } from '../../../src/model/task/states.ts'
import type { RunView } from '../../../src/model/task/views.ts'
import { Arrivals } from '../../arrivals.ts'
import { below, type SeededRandom } from '../../seeded-random.ts'
import { AUDIT_HANDLER, EVEN_NODES_HANDLER, taskOptionsOf } from './audit-handlers.ts'
import { type AuditedTask, type AuditHistory, acksOf, type ReportedEnd } from './audit-history.ts'
import { Callers } from './callers.ts'
import { drawJob, type OneOffJob, type RecurringJob } from './jobs.ts'
import type { BalancerPorts } from './load-balancer.ts'

interface AuditPorts extends BalancerPorts {
  readonly history: AuditHistory
}

interface AuditOptions {
  /** The mean time between two tasks. */
  readonly gapMs: number
  readonly hasStrict: boolean
}

const FINAL_READS_PER_TASK = 2
/** A schedule that never becomes due, because no simulation reaches this date. */
export const NEVER_DUE_SCHEDULE = { cron: '0 9 25 7 *', tz: 'UTC' }

export class AuditWorkload {
  readonly #ports: AuditPorts
  readonly #callers: Callers
  readonly #arrivals: Arrivals

  constructor(ports: AuditPorts, { gapMs, hasStrict }: AuditOptions) {
    this.#ports = ports
    this.#callers = new Callers(ports)
    this.#arrivals = new Arrivals({ ...ports, gapMs, act: () => this.#startRandomTask(hasStrict) })
  }

  /** Whether any user is still retrying a call or waiting for a result. */
  get isPending(): boolean {
    return this.#callers.isPending
  }

  start(): void {
    this.#arrivals.start()
  }

  /** Stops creating tasks. */
  stop(): void {
    this.#arrivals.stop()
  }

  /** Stops all calls, and reads the final state of every task. */
  async end(): Promise<void> {
    this.#callers.isOver = true
    const { history, random } = this.#ports
    const read = async (task: AuditedTask): Promise<void> => {
      const own = random.fork(`final ${task.id}`)
      for (let i = 0; i < FINAL_READS_PER_TASK; i++) {
        if (task.job.kind === 'lottery') await this.#readResult(task, own, false)
        await this.#readTaskAndRuns(task, own, true)
      }
    }
    await Promise.all([...history.tasks.values()].map(read))
  }

  #startRandomTask(hasStrict: boolean): void {
    const label = `audit-${this.#ports.history.tasks.size}`
    const random = this.#ports.random.fork(label)
    const job = drawJob(random, hasStrict)
    const id = job.kind === 'lottery' && job.hasKey ? idOfKey(handlerOf(job), label) : label
    const task = this.#ports.history.add(id, job)
    this.#callers.track(
      job.kind === 'lottery'
        ? this.#runOneOff(task, job, label, random)
        : this.#runRecurring(task, job, random),
    )
  }

  async #runOneOff(task: AuditedTask, job: OneOffJob, label: string, random: SeededRandom): Promise<void> {
    const { hasKey, afterMs, startWithinMs, cancelAfterMs } = job
    const options = {
      ...taskOptionsOf({ root: task.id, guarantee: task.job.guarantee }),
      ...(hasKey ? { key: label } : { id: label }),
      ...(random.float() < 0.5 ? { after: afterMs } : { at: Math.floor(this.#ports.clock.now()) + afterMs }),
      name: handlerOf(job),
      startWithin: startWithinMs,
    }
    const ack = await this.#callers.call(task, 'schedule', async (client, signal) => {
      await client.schedule(options, hasKey ? { signal } : { signal, requestId: label })
    })
    if (ack === undefined) return
    if (cancelAfterMs !== undefined) this.#callers.track(this.#changeTaskAfter(task, 'cancel', cancelAfterMs))
    while (!this.#callers.isOver && !(await this.#readResult(task, random, true))) {
      await this.#readTaskAndRuns(task, random, false)
      if (acksOf(task, 'cancel').some(({ value }) => value === true)) return
      await this.#callers.sleep(3000)
    }
  }

  async #runRecurring(
    task: AuditedTask,
    { kind, afterMs }: RecurringJob,
    random: SeededRandom,
  ): Promise<void> {
    const { id, job } = task
    const schedule =
      kind === 'skip' || kind === 'trigger' ? NEVER_DUE_SCHEDULE : { every: 5000 + below(random, 15_000) }
    const options = { ...taskOptionsOf({ root: id, guarantee: job.guarantee }), ...schedule, id }
    const ack = await this.#callers.call(task, 'schedule', async (client, signal) => {
      await client.schedule(options, { signal, requestId: id })
    })
    if (ack === undefined) return
    await this.#changeTaskAfter(task, kind, afterMs)
    if (kind === 'trigger') await this.#changeTaskAfter(task, kind, afterMs)
  }

  async #changeTaskAfter(task: AuditedTask, method: RecurringJob['kind'], afterMs: number): Promise<void> {
    await this.#callers.sleep(afterMs)
    const requestId = `${method} ${task.calls.length}`
    await this.#callers.call(task, method, async (client, signal) =>
      method === 'skip'
        ? (await client.skip(task.id, undefined, { signal, requestId })).instants[0]
        : client[method](task.id, { signal, requestId }),
    )
  }

  /** Requests the task's result and records it. Resolves with true if the run has ended. */
  async #readResult(task: AuditedTask, random: SeededRandom, wait: boolean): Promise<boolean> {
    const { value: run } = await this.#callers.balancer.send(random, (client, signal) =>
      client.end(task.id, { wait, signal }),
    )
    if (run === undefined || run === null) return false
    this.#recordRunEnd(task, 'result()', run)
    return true
  }

  async #readTaskAndRuns(task: AuditedTask, random: SeededRandom, isFinal: boolean): Promise<void> {
    const runs = await this.#callers.balancer.send(random, (client, signal) =>
      client.runs(task.id, { signal }),
    )
    for (const run of runs.value ?? []) if (isRunEnd(run.state)) this.#recordRunEnd(task, 'runs()', run)
    const read = await this.#callers.balancer.send(random, (client, signal) =>
      client.task(task.id, { signal }),
    )
    task.reads.push({ ...read, isFinal })
  }

  #recordRunEnd(task: AuditedTask, source: ReportedEnd['source'], run: RunView): void {
    task.ends.push({ ...run, source, runId: run.id, at: this.#ports.clock.monotonic() })
  }
}

function handlerOf({ startWithinMs }: OneOffJob): string {
  return startWithinMs === undefined ? AUDIT_HANDLER : EVEN_NODES_HANDLER
}
