/**
 * The incidents of a repair simulation, with their checks. Each incident creates its tasks without faults, repairs them
 * during faults, and checks the result once the faults have healed. Its tasks have their own tenant.
 */

import type { Run } from '../../src/api/handlers/run.ts'
import type { LocalNode } from '../../src/api/local-node.ts'
import type { Handlers } from '../../src/api/types.ts'
import { decodeExport } from '../../src/engine/store/record-codec.ts'
import { isCarillonError } from '../../src/errors.ts'
import type { BulkAction } from '../../src/model/task/bulk.ts'
import { Run as StoredRun } from '../../src/model/task/record.ts'
import type { TaskState } from '../../src/model/task/states.ts'
import type { TaskView } from '../../src/model/task/views.ts'
import type { Fleet, LifecyclePorts, Machine } from '../lifecycle/fleet.ts'
import { pickOf } from '../seeded-random.ts'
import { Faults } from './faults.ts'

export const INCIDENTS = ['retry', 'pauseAndResume', 'cancel', 'pauseQueue'] as const
export type Incident = (typeof INCIDENTS)[number]

/** The time limit for anything that must happen once the faults have healed. */
const RECOVERY_MS_MAX = 180_000
/** The outcome of a run has reached the disks after this time. */
const SETTLE_MS = 3000
const TASK_COUNT = 24
/** These tasks of each incident form a FIFO queue. */
const FIFO_COUNT = 10

interface Start {
  readonly tenant: string | undefined
  readonly n: number
}

export class Incidents {
  readonly #ports: LifecyclePorts
  readonly #fleet: Fleet
  readonly #faults: Faults
  #starts: Start[] = []
  /** The tenants whose runs must not start now, each with the checker that says so. */
  readonly #blocked = new Map<string | undefined, { readonly checker: string; readonly why: string }>()

  constructor(ports: LifecyclePorts, fleet: Fleet) {
    this.#ports = ports
    this.#fleet = fleet
    this.#faults = new Faults({ ...ports, random: ports.random.fork('faults') }, fleet)
  }

  handlersOf({ process }: Machine): Handlers {
    const { history, trace } = this.#ports
    const job = ({ tenant, payload, attempt, id }: Run): void => {
      // A simulated process finishes its current event after a crash. A real process would not call this handler.
      if (process?.isUp !== true) return
      trace.note(`task ${payload} of ${tenant} starts as ${id}, attempt ${attempt}`)
      history.count('attempts')
      this.#starts.push({ tenant, n: payload as number })
      const block = this.#blocked.get(tenant)
      if (block !== undefined) history.fail(block.checker, `${id} started although ${block.why}`)
      this.#faults.runStarted()
      if (tenant === 'retry') throw new Error('The service is still down')
    }
    return { job }
  }

  /** The tasks fail again immediately, so a repeated page finds them dead again. */
  async retry(): Promise<void> {
    const { history } = this.#ports
    await this.#schedule('retry', { retry: false })
    await this.#untilAllAre('retry', 'dead')
    this.#starts = []
    await this.#bulk('retry', 'retry')
    for (const task of await this.#untilAllAre('retry', 'dead')) {
      const retries = retriesOf(task)
      if (retries !== 1) history.fail('changed-once', `${task.id} was retried ${retries} times`)
    }
    this.#checkOrder('retry')
  }

  async pauseAndResume(): Promise<void> {
    const { history } = this.#ports
    const at = Math.ceil(history.clock.now()) + 400_000
    await this.#schedule('pause', { at })
    await this.#bulk('pause', 'pause')
    await this.#untilAllAre('pause', 'paused')
    this.#blocked.set('pause', { checker: 'changed-once', why: 'a bulk operation had paused its task' })
    this.#fleet.skipTime(Math.max(0, at - history.clock.now()))
    await history.sleep(SETTLE_MS)
    this.#blocked.delete('pause')
    await this.#bulk('resume', 'pause')
    await this.#untilAllHaveRun('pause')
  }

  /** The tasks of another tenant must survive. */
  async cancel(): Promise<void> {
    const { history } = this.#ports
    for (const tenant of ['cancel', 'bystander']) await this.#schedule(tenant, { after: '7d' })
    await this.#bulk('cancel', 'cancel')
    for (const [tenant, wanted] of Object.entries({ cancel: 0, bystander: TASK_COUNT })) {
      const { length } = await this.#tasksOf(tenant, 'scheduled')
      if (length !== wanted)
        history.fail('changed-once', `${length} tasks of the tenant ${tenant} remain instead of ${wanted}`)
    }
  }

  /** The tasks are created after the pause is known, because the runs that a worker already has may continue. */
  async pauseQueue(): Promise<void> {
    const { history, random } = this.#ports
    const target = pickOf(random, [{}, { tenant: 'queue' }])
    const pause = async (): Promise<void> => {
      await history.until(
        async () => (await this.#call(node => node.pauseQueue('job', target))).unconfirmed.length === 0,
      )
      this.#blocked.set('queue', { checker: 'paused-queue', why: 'every node had confirmed the pause' })
      await this.#schedule('queue', {})
      await history.sleep(random.float() * 30_000)
    }
    await this.#duringFaults('pausing the queue', pause())
    await history.sleep(SETTLE_MS)
    this.#blocked.delete('queue')
    const resumed = this.#call(node => node.resumeQueue('job', target))
    await this.#duringFaults(
      'resuming the queue',
      resumed.then(() => history.sleep(2000)),
    )
    await this.#untilAllHaveRun('queue')
  }

  async #bulk(action: BulkAction, tenant: string): Promise<void> {
    const { history, random } = this.#ports
    const options = {
      requestId: `${action} ${tenant}`,
      ...pickOf(random, [{}, { rate: '3/s' }, { rate: '8/s' }]),
    }
    const operate = async (): Promise<void> => {
      const { id } = await this.#call(node => node.bulk.start(action, { tenant }, options))
      const { state, error } = await this.#call(node => node.bulk.wait(id))
      if (state !== 'completed')
        history.fail('operations', `the operation is ${state} (${error})`, 'liveness')
    }
    history.count('bulk operations')
    await this.#duringFaults(`the bulk ${action}`, operate())
  }

  async #duringFaults(what: string, work: Promise<unknown>): Promise<void> {
    await this.#faults.during(work)
    await this.#ports.history.within(RECOVERY_MS_MAX, what, work)
  }

  /** Repeats the call until it succeeds. Any call can fail during a fault. */
  async #call<T>(act: (node: LocalNode) => Promise<T>): Promise<T> {
    const { history, trace, random } = this.#ports
    for (; ; await history.sleep(500)) {
      const { api, process } = pickOf(random, this.#fleet.machines)
      if (api === undefined || process === undefined) continue
      try {
        // A call that polls never returns once the timers of its process have stopped.
        const answer = await Promise.race([
          act(api).then(value => ({ value })),
          process.exited.then(() => undefined),
        ])
        if (answer !== undefined) return answer.value
      } catch (error) {
        if (!isCarillonError(error)) throw error
        trace.note(`a call is rejected with ${error.code}: ${error.message}`)
      }
    }
  }

  /** The keys give the tasks IDs that are not in their order, and make the call safe to repeat. */
  async #schedule(tenant: string, options: object): Promise<void> {
    const { random } = this.#ports
    const drawGuarantee = () => pickOf(random, ['at-least-once', 'exactly-once'] as const)
    const ofQueue = drawGuarantee()
    const tasks = Array.from({ length: TASK_COUNT }, (_, n) => ({
      name: 'job',
      tenant,
      key: `${tenant}-${n}`,
      payload: n,
      ...options,
      ...(n < FIFO_COUNT ? { inOrder: true, guarantee: ofQueue } : { guarantee: drawGuarantee() }),
    }))
    // A list that a fault interrupts can be stored in part, and its repetition would then change the order.
    for (const task of tasks.slice(0, FIFO_COUNT)) await this.#call(node => node.schedule(task))
    await this.#call(node => node.schedule(tasks.slice(FIFO_COUNT)))
  }

  #tasksOf(tenant: string, state: TaskState): Promise<TaskView[]> {
    return this.#call(async node => {
      const tasks: TaskView[] = []
      for await (const task of node.tasks({ tenant, state, whole: true })) tasks.push(task)
      return tasks
    })
  }

  async #untilAllAre(tenant: string, state: TaskState): Promise<TaskView[]> {
    const { history } = this.#ports
    let tasks: TaskView[] = []
    const isReached = async (): Promise<boolean> => {
      tasks = await this.#tasksOf(tenant, state)
      return tasks.length === TASK_COUNT
    }
    const what = (): string => `waiting for ${TASK_COUNT - tasks.length} more ${state} tasks`
    await history.within(RECOVERY_MS_MAX, what, history.until(isReached))
    await history.sleep(SETTLE_MS)
    return tasks
  }

  async #untilAllHaveRun(tenant: string): Promise<void> {
    const { history } = this.#ports
    const missing = (): number => TASK_COUNT - this.#startOrderOf(tenant).length
    await history.within(
      RECOVERY_MS_MAX,
      () => `waiting for ${missing()} more runs`,
      history.until(() => missing() === 0),
    )
    this.#checkOrder(tenant)
  }

  /** A fault can repeat a run, so only the first start of each task counts. */
  #startOrderOf(tenant: string): number[] {
    return [...new Set(this.#starts.filter(start => start.tenant === tenant).map(({ n }) => n))]
  }

  #checkOrder(tenant: string): void {
    const order = this.#startOrderOf(tenant).filter(n => n < FIFO_COUNT)
    if (order.some((n, i) => n !== i))
      this.#ports.history.fail('order', `the FIFO tasks started in the order ${order.join(', ')}`)
  }
}

/** Attempts would also count the repetitions after a crash, so this reads the number of manual retries from the record. */
function retriesOf({ record = '' }: TaskView): number | undefined {
  const createRun = (_: unknown, instant: number, manual: boolean): StoredRun =>
    new StoredRun(instant, manual)
  return decodeExport(Buffer.from(record, 'base64'), 0, createRun).runs.at(-1)?.retryRound
}
