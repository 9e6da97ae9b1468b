/**
 * The handlers of the audit workload. Each invocation gets a unique number (its ticket), and derives its duration,
 * follow-ups and result from it. Any effect of an uncommitted attempt is therefore recognizable.
 */

import type { Run } from '../../../src/api/handlers/run.ts'
import { hash32 } from '../../../src/lib/hash.ts'
import type { Guarantee } from '../../../src/model/task/policy/policy.ts'
import type { Application } from '../tasks/application-worker.ts'
import type { AuditedTask, AuditHistory, Invocation, TaskOrigin } from './audit-history.ts'
import type { OneOffJob } from './jobs.ts'

export const AUDIT_HANDLER = 'audit'
/**
 * The name of a handler that only every second node registers. An isolated owner may then find no worker before a
 * task's start deadline.
 */
export const EVEN_NODES_HANDLER = 'audit-scarce'
export const AUDIT_HANDLERS: readonly string[] = [AUDIT_HANDLER, EVEN_NODES_HANDLER]

interface Payload {
  /** The id of the audited task. */
  readonly root: string
  readonly guarantee: Guarantee
  readonly origin?: TaskOrigin
}

interface HandlerPorts {
  readonly node: number
  readonly history: AuditHistory
  readonly sleep: (ms: number) => Promise<void>
}

export const RETRY_POLICY = { kind: 'fixed', base: 500, max: 1000 } as const

/** The options that all tasks of the workload share. */
export function taskOptionsOf(payload: Payload) {
  const { guarantee } = payload
  return {
    name: AUDIT_HANDLER,
    payload,
    guarantee,
    ...(guarantee === 'at-most-once' ? {} : { retry: RETRY_POLICY }),
  }
}

export function auditApplication(node: number, history: AuditHistory): Application {
  return {
    name: 'audit',
    handlers: sleep => {
      const handler = (run: Run<Payload>) => new AuditedRun(run, { node, history, sleep }).execute()
      return { [AUDIT_HANDLER]: handler, ...(node % 2 === 0 ? { [EVEN_NODES_HANDLER]: handler } : {}) }
    },
  }
}

class AuditedRun {
  readonly #run: Run<Payload>
  readonly #ports: HandlerPorts
  readonly #task: AuditedTask
  readonly #invocation: Invocation

  constructor(run: Run<Payload>, ports: HandlerPorts) {
    const { history, node } = ports
    const { id: runId, taskId, scheduledAt, attempt, fence } = run
    const { root, guarantee, origin } = run.payload
    this.#run = run
    this.#ports = ports
    this.#task = history.tasks.get(root) as AuditedTask
    this.#invocation = {
      ticket: history.ticket(),
      at: history.now(),
      node,
      runId,
      taskId,
      scheduledAt,
      attempt,
      fence,
      guarantee,
      origin,
      steps: new Map(),
      followUps: [],
      returnedAt: undefined,
    }
    this.#task.invocations.push(this.#invocation)
  }

  async execute(): Promise<number> {
    const { job } = this.#task
    const { ticket, origin } = this.#invocation
    if (job.kind !== 'lottery') await this.#ports.sleep(10)
    else if (origin === undefined) await this.#runOneOffJob(job)
    else await this.#simulateWork(ticket, origin.role === 'child' ? job.workMsMax : 100)
    this.#invocation.returnedAt = this.#ports.history.now()
    return ticket
  }

  async #runOneOffJob(job: OneOffJob): Promise<void> {
    const run = this.#run
    const { ticket, steps, followUps } = this.#invocation
    const hasSteps = job.hasSteps || job.children !== undefined
    if (hasSteps) {
      const drawn = await run.step('draw', () => this.#runTicketStep(job))
      steps.set('draw', drawn)
      if (job.children !== undefined) {
        const results = await run.all<number>(this.#spawnedTaskOptions('child', drawn, job.children))
        for (const [index, result] of results.entries()) steps.set(`child ${index}`, result)
      }
      steps.set('confirm', await run.step('confirm', () => drawn))
      if (job.sleepMs > 0) await run.sleep(job.sleepMs)
    }
    await this.#simulateWork(ticket, hasSteps ? job.workMsMax / 10 : job.workMsMax)
    for (const task of this.#spawnedTaskOptions('follow-up', ticket, job.followUps))
      followUps.push(run.schedule(task))
  }

  async #runTicketStep({ workMsMax, followUps: guarantee }: OneOffJob): Promise<number> {
    const ticket = this.#ports.history.ticket()
    await this.#simulateWork(ticket, workMsMax / 2)
    const origin = { role: 'step follow-up', ticket, index: 0 } as const
    this.#run.schedule(taskOptionsOf({ root: this.#task.id, guarantee, origin }))
    return ticket
  }

  #spawnedTaskOptions(role: TaskOrigin['role'], ticket: number, guarantee: Guarantee) {
    return Array.from({ length: 1 + (ticket % 2) }, (_, index) =>
      taskOptionsOf({ root: this.#task.id, guarantee, origin: { role, ticket, index } }),
    )
  }

  async #simulateWork(ticket: number, msMax: number): Promise<void> {
    const { history, sleep } = this.#ports
    this.#task.progressAt = history.now()
    await sleep(hash32(String(ticket)) % msMax)
    this.#task.progressAt = history.now()
  }
}
