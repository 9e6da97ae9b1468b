/**
 * Creates workflow tasks, and sends the messages that they wait for. It has its own random stream and clients, so it
 * does not change a seed's other calls. Each message to a task is sent only after the previous one was acknowledged.
 */

import type { Guarantee } from '../../../src/model/task/policy/policy.ts'
import { type Random, streamOf } from '../../../src/ports/random.ts'
import { Arrivals } from '../../arrivals.ts'
import { newTaskLog } from '../../history.ts'
import { pickOf } from '../../seeded-random.ts'
import type { VirtualClock } from '../../virtual-clock.ts'
import type { MeshClient } from '../tasks/mesh-client.ts'
import type { MeshOp } from '../tasks/mesh-op.ts'
import { PERSISTENT_RETRY, specOf } from '../tasks/planned-calls.ts'
import { drawScript, type PlannedMessage } from './script.ts'
import type { StepEvent, StepHistory, WorkflowTask } from './step-history.ts'

export interface WorkloadPorts {
  readonly clock: VirtualClock
  readonly random: Random
  readonly history: StepHistory
  readonly hasStrict: boolean
}

/** Returns the guarantee of the nth task. If strict tasks are enabled, every second task is exactly-once. */
export function guaranteeOfNthTask({ hasStrict }: WorkloadPorts, serial: number): Guarantee {
  return hasStrict && serial % 2 === 0 ? 'exactly-once' : 'at-least-once'
}

/** Interval at which the workload checks whether a call has a response. */
const POLL_INTERVAL_MS = 100
const RESEND_MS = 3000

export class StepWorkload {
  readonly #ports: WorkloadPorts
  readonly #clients: readonly MeshClient[]
  readonly #arrivals: Arrivals
  #isOver = false

  constructor(ports: WorkloadPorts, clients: readonly MeshClient[], gapMs: number) {
    this.#ports = ports
    this.#clients = clients
    this.#arrivals = new Arrivals({ ...ports, gapMs, act: () => this.#startRandomWorkflow() })
  }

  get isPending(): boolean {
    return this.#ports.history.tasks.some(task => this.#isUnfinished(task))
  }

  start(): void {
    this.#arrivals.start()
  }

  /** Stops creating tasks. Existing tasks still get their messages. */
  stop(): void {
    this.#arrivals.stop()
  }

  end(): void {
    this.#isOver = true
  }

  #startRandomWorkflow(): void {
    const { clock, random, history } = this.#ports
    const { script, messages } = drawScript(random)
    const id = `steps-${history.tasks.length}`
    const taskLog = newTaskLog<MeshOp>(id)
    const task: WorkflowTask = { story: taskLog, script, messages, sent: [] }
    history.tasks.push(task)
    const isEarly = messages.length > 0 && random.float() < 0.3
    const planned = {
      inMs: isEarly ? 3000 : 0,
      handler: 'order',
      policy: { retry: PERSISTENT_RETRY, guarantee: guaranteeOfNthTask(this.#ports, history.tasks.length) },
      payload: JSON.stringify(script),
    }
    const spec = specOf(id, planned, clock.now())
    pickOf(this.#ports.random, this.#clients).schedule([{ story: taskLog, spec }])
    this.#afterResponse(task, () => this.#sendMessagesInOrder(task, messages))
  }

  #sendMessagesInOrder(task: WorkflowTask, [next, ...rest]: readonly PlannedMessage[]): void {
    if (next === undefined) return
    const { clock, history } = this.#ports
    clock.setTimer(next.afterMs, () => {
      if (this.#isOver) return
      const value = history.value()
      const op = pickOf(streamOf(this.#ports.random, task.story.id), this.#clients).send(
        task.story,
        next.name,
        String(value),
      )
      task.sent.push({ name: next.name, value, op })
      this.#afterResponse(task, () => {
        // A partitioned node may not know the task. The run still needs a message, so the user sends a new one.
        const isMissing = op.outcome !== 'done' && this.#isUnfinished(task)
        this.#sendMessagesInOrder(task, isMissing ? [{ ...next, afterMs: RESEND_MS }, ...rest] : rest)
      })
    })
  }

  /** Whether the task was created, and no invocation has reached the end of its script. */
  #isUnfinished({ story: taskLog, script: { actions } }: WorkflowTask): boolean {
    const isEnd = ({ kind, key }: StepEvent): boolean =>
      kind === 'returns' || (kind === 'throws' && actions[Number(key)]?.do === 'fail')
    const entries = this.#ports.history.invocationsWithChildren(taskLog.id)
    return (
      taskLog.ops[0]?.outcome === 'created' &&
      !entries.some(({ taskId, notes }) => taskId === taskLog.id && notes.some(isEnd))
    )
  }

  #afterResponse(task: WorkflowTask, then: () => void): void {
    this.#ports.clock.setTimer(POLL_INTERVAL_MS, () => {
      if (this.#isOver) return
      if (task.story.ops.at(-1)?.ackAt !== undefined) then()
      else this.#afterResponse(task, then)
    })
  }
}
