/**
 * Creates sagas (sagas.ts), cancels `trip` tasks, and manually retries failed `batch` tasks or their children. It has
 * its own random stream.
 */

import { streamOf } from '../../../src/ports/random.ts'
import { Arrivals } from '../../arrivals.ts'
import { newTaskLog } from '../../history.ts'
import { pickOf } from '../../seeded-random.ts'
import type { MeshClient } from '../tasks/mesh-client.ts'
import type { MeshOp, MeshTaskLog } from '../tasks/mesh-op.ts'
import { PERSISTENT_RETRY, specOf } from '../tasks/planned-calls.ts'
import { drawSaga } from './sagas.ts'
import {
  type BatchSaga,
  lastProgressAt,
  type Saga,
  type SagaTask,
  type WorkflowInvocation,
} from './step-history.ts'
import { guaranteeOfNthTask, type WorkloadPorts } from './step-workload.ts'

/** Interval at which a simulated user checks a saga. */
const POLL_INTERVAL_MS = 1500
/** After this long without progress, the user retries the parent instead of its children. */
const STALL_TIMEOUT_MS = 20_000

export class SagaWorkload {
  readonly #ports: WorkloadPorts
  readonly #clients: readonly MeshClient[]
  readonly #arrivals: Arrivals
  readonly #planned: readonly Saga[] | undefined
  #isOver = false

  constructor(
    ports: WorkloadPorts,
    clients: readonly MeshClient[],
    gapMs: number,
    planned?: readonly Saga[],
  ) {
    this.#planned = planned
    this.#ports = ports
    this.#clients = clients
    this.#arrivals = new Arrivals({ ...ports, gapMs, act: () => this.#startSaga(drawSaga(ports.random)) })
  }

  /**
   * Whether any saga is unfinished: a `batch` workflow has not returned, or a `trip` workflow has a step that is not
   * compensated yet.
   */
  get isPending(): boolean {
    const { history } = this.#ports
    return history.sagas.some(({ story: taskLog, saga }) => {
      const entries = history
        .invocationsWithChildren(taskLog.id)
        .filter(({ taskId }) => saga.kind === 'trip' || taskId === taskLog.id)
      const notes = entries.flatMap(entry => entry.notes)
      if (saga.kind === 'batch') return entries.length > 0 && !notes.some(({ kind }) => kind === 'returns')
      const ended = notes.filter(({ kind }) => kind === 'ends').map(({ key }) => key)
      return ended.some(key => key.startsWith('book ') && !ended.includes(`undo ${key}`))
    })
  }

  start(): void {
    if (this.#planned === undefined) this.#arrivals.start()
    else for (const saga of this.#planned) this.#startSaga(saga)
  }

  /** Stops creating sagas. Existing sagas are still cancelled and retried. */
  stop(): void {
    this.#arrivals.stop()
  }

  end(): void {
    this.#isOver = true
  }

  get #randomClient(): MeshClient {
    return pickOf(streamOf(this.#ports.random, 'clients'), this.#clients)
  }

  #startSaga(saga: Saga): void {
    const { clock, history } = this.#ports
    const taskLog = newTaskLog<MeshOp>(`saga-${history.sagas.length}`)
    const task: SagaTask = { story: taskLog, saga, wasStuck: false }
    history.sagas.push(task)
    const hasSingleAttempt = saga.kind === 'batch' && saga.retried !== 'itself'
    const policy = {
      retry: hasSingleAttempt ? { ...PERSISTENT_RETRY, max: 1 } : PERSISTENT_RETRY,
      guarantee: guaranteeOfNthTask(this.#ports, history.sagas.length),
    }
    const spec = specOf(
      taskLog.id,
      { handler: saga.kind, policy, payload: JSON.stringify(saga) },
      clock.now(),
    )
    this.#randomClient.schedule([{ story: taskLog, spec }])
    if (saga.kind === 'trip') this.#runAfterDelay(saga.cancelMs, () => this.#cancelUntilConfirmed(taskLog))
    else if (hasSingleAttempt)
      this.#runAfterDelay(POLL_INTERVAL_MS, () => this.#pollAndRetryBatch(task, saga, new Map()))
  }

  /** Repeats the cancellation until a node confirms it, because a partitioned node may not know the task. */
  #cancelUntilConfirmed(taskLog: MeshTaskLog): void {
    const last = taskLog.ops.at(-1)
    if (last?.answer?.cancelled === true || last?.unknown === true) return
    if (last?.ackAt !== undefined) this.#randomClient.change('cancel', taskLog)
    this.#runAfterDelay(POLL_INTERVAL_MS, () => this.#cancelUntilConfirmed(taskLog))
  }

  /** Polls a batch and retries its failures. `stories` holds the call logs of the retried children. */
  #pollAndRetryBatch(task: SagaTask, batch: BatchSaga, stories: Map<string, MeshTaskLog>): void {
    const { clock, history } = this.#ports
    const { story: taskLog } = task
    const entries = history.invocationsWithChildren(taskLog.id)
    if (entries.some(({ taskId, notes }) => taskId === taskLog.id && notes.at(-1)?.kind === 'returns')) return
    this.#runAfterDelay(POLL_INTERVAL_MS, () => this.#pollAndRetryBatch(task, batch, stories))
    const latest = new Map(entries.map(entry => [entry.taskId, entry]))
    const quietMs = clock.monotonic() - lastProgressAt(entries)
    const hasThrown = (entry: WorkflowInvocation | undefined): boolean =>
      entry?.notes.at(-1)?.kind === 'throws'
    const retry = (of: MeshTaskLog): void => {
      if (of.ops.every(({ ackAt }) => ackAt !== undefined)) this.#randomClient.change('retry', of)
    }
    const isStuck = entries.length > 0 && quietMs > STALL_TIMEOUT_MS
    if (isStuck) task.wasStuck = true
    if (isStuck) return retry(taskLog)
    if (!hasThrown(latest.get(taskLog.id)) || quietMs < POLL_INTERVAL_MS) return
    if (batch.retried === 'parent') return retry(taskLog)
    for (const [id, entry] of latest) {
      if (id === taskLog.id || !hasThrown(entry)) continue
      stories.set(id, stories.get(id) ?? newTaskLog<MeshOp>(id))
      retry(stories.get(id) as MeshTaskLog)
    }
  }

  #runAfterDelay(ms: number, act: () => void): void {
    this.#ports.clock.setTimer(ms, () => {
      if (!this.#isOver) act()
    })
  }
}
