/**
 * AuditWorkload: users of the public API who record every response. A call is retried with the same `requestId` or `key` through the
 * shipped client, so each retry has new timestamps and may reach another node. Most acknowledged calls are sent again too, as by
 * a proxy that lost the response.
 */

import { idOfKey } from '../../../src/model/task/derived-ids.ts'
import { isRunEnd } from '../../../src/model/task/states.ts'
import type { RunView } from '../../../src/model/task/views.ts'
import { Arrivals } from '../../arrivals.ts'
import { below, type SeededRandom } from '../../seeded-random.ts'
import { AUDIT_HANDLER, EVEN_NODES_HANDLER, taskOptionsOf } from './audit-handlers.ts'
import { type AuditedTask, type AuditHistory, acksOf, type Call, type ReportedEnd } from './audit-history.ts'
import { drawJob, type OneOffJob, type RecurringJob } from './jobs.ts'
import { type BalancerPorts, LoadBalancer, type Request } from './load-balancer.ts'

interface AuditPorts extends BalancerPorts {
  readonly history: AuditHistory
}

interface AuditOptions {
  /** The mean time between two tasks. */
  readonly gapMs: number
  readonly hasStrict: boolean
}

/** Nodes remember a `requestId` for a minute. Retries stop early enough to arrive within that time. */
const RETRY_WINDOW_MS = 40_000
const RESEND_SHARE = 0.6
const FINAL_READS_PER_TASK = 2
/** A schedule that never becomes due, because no simulation reaches this date. */
const NEVER_DUE_SCHEDULE = { cron: '0 9 25 7 *', tz: 'UTC' }

export class AuditWorkload {
  readonly #ports: AuditPorts
  readonly #balancer: LoadBalancer
  readonly #arrivals: Arrivals
  #pendingWorkCount = 0
  #isOver = false

  constructor(ports: AuditPorts, { gapMs, hasStrict }: AuditOptions) {
    this.#ports = ports
    this.#balancer = new LoadBalancer(ports)
    this.#arrivals = new Arrivals({ ...ports, gapMs, act: () => this.#startRandomTask(hasStrict) })
  }

  /** Whether any user is still retrying a call or waiting for a result. */
  get isPending(): boolean {
    return this.#pendingWorkCount > 0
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
    this.#isOver = true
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
    this.#trackPendingWork(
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
    const isCreated = await this.#callWithRetries(task, 'schedule', async (client, signal) => {
      await client.schedule(options, hasKey ? { signal } : { signal, requestId: label })
    })
    if (!isCreated) return
    if (cancelAfterMs !== undefined)
      this.#trackPendingWork(this.#changeTaskAfter(task, 'cancel', cancelAfterMs))
    while (!this.#isOver && !(await this.#readResult(task, random, true))) {
      await this.#readTaskAndRuns(task, random, false)
      if (acksOf(task, 'cancel').some(({ value }) => value === true)) return
      await this.#sleep(3000)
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
    const isCreated = await this.#callWithRetries(task, 'schedule', async (client, signal) => {
      await client.schedule(options, { signal, requestId: id })
    })
    if (!isCreated) return
    await this.#changeTaskAfter(task, kind, afterMs)
    if (kind === 'trigger') await this.#changeTaskAfter(task, kind, afterMs)
  }

  async #changeTaskAfter(task: AuditedTask, method: RecurringJob['kind'], afterMs: number): Promise<void> {
    await this.#sleep(afterMs)
    const requestId = `${method} ${task.calls.length}`
    await this.#callWithRetries(task, method, async (client, signal) =>
      method === 'skip'
        ? (await client.skip(task.id, undefined, { signal, requestId })).instants[0]
        : client[method](task.id, { signal, requestId }),
    )
  }

  /** Resolves with true at the first acknowledgement, and with false if the retry window ends without one. */
  async #callWithRetries(
    task: AuditedTask,
    method: Call['method'],
    request: Request<unknown>,
  ): Promise<boolean> {
    const { clock, trace } = this.#ports
    const random = this.#ports.random.fork(`${task.id} call ${task.calls.length}`)
    const call: Call = { method, sentAt: clock.monotonic(), replies: [] }
    task.calls.push(call)
    const mayRetry = (): boolean => !this.#isOver && clock.monotonic() < call.sentAt + RETRY_WINDOW_MS
    const send = async (): Promise<boolean> => {
      const reply = await this.#balancer.send(random, request)
      call.replies.push(reply)
      task.progressAt = reply.at
      trace.note(`${method} ${task.id} at n${reply.node}: ${reply.error ?? 'acknowledged'}`)
      return reply.error === undefined
    }
    const resend = async (): Promise<void> => {
      while (random.float() < RESEND_SHARE) {
        await this.#sleep(below(random, 12_000))
        if (!mayRetry()) return
        await send()
      }
    }
    for (; mayRetry(); await this.#sleep(below(random, 1000 * call.replies.length))) {
      if (!(await send())) continue
      this.#trackPendingWork(resend())
      return true
    }
    return false
  }

  /** Requests the task's result and records it. Resolves with true if the run has ended. */
  async #readResult(task: AuditedTask, random: SeededRandom, wait: boolean): Promise<boolean> {
    const { value: run } = await this.#balancer.send(random, (client, signal) =>
      client.end(task.id, { wait, signal }),
    )
    if (run === undefined || run === null) return false
    this.#recordRunEnd(task, 'result()', run)
    return true
  }

  async #readTaskAndRuns(task: AuditedTask, random: SeededRandom, isFinal: boolean): Promise<void> {
    const runs = await this.#balancer.send(random, (client, signal) => client.runs(task.id, { signal }))
    for (const run of runs.value ?? []) if (isRunEnd(run.state)) this.#recordRunEnd(task, 'runs()', run)
    const read = await this.#balancer.send(random, (client, signal) => client.task(task.id, { signal }))
    task.reads.push({ ...read, isFinal })
  }

  #recordRunEnd(task: AuditedTask, source: ReportedEnd['source'], run: RunView): void {
    task.ends.push({ ...run, source, runId: run.id, at: this.#ports.clock.monotonic() })
  }

  /** Counts pending work. A rejection is deliberately left unhandled, so that it fails the simulation. */
  #trackPendingWork(work: Promise<void>): void {
    this.#pendingWorkCount++
    void work.finally(() => this.#pendingWorkCount--)
  }

  #sleep(ms: number): Promise<void> {
    return new Promise(resolve => void this.#ports.clock.setTimer(ms, resolve))
  }
}

function handlerOf({ startWithinMs }: OneOffJob): string {
  return startWithinMs === undefined ? AUDIT_HANDLER : EVEN_NODES_HANDLER
}
