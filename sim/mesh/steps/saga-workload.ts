/**
 * Creates sagas (sagas.ts), cancels `trip` tasks, and manually retries failed `batch` tasks or their children. It has
 * its own random stream.
 */

import { streamOf } from '../../../src/ports/random.ts'
import { Arrivals } from '../../arrivals.ts'
import { newStory } from '../../history.ts'
import { pickOf } from '../../seeded-random.ts'
import type { MeshClient } from '../tasks/mesh-client.ts'
import type { MeshOp, MeshStory } from '../tasks/mesh-op.ts'
import { LASTING_RETRY, specOf } from '../tasks/planned-calls.ts'
import { drawSaga } from './sagas.ts'
import { type Batch, type Entry, progressOf, type SagaTask } from './step-history.ts'
import { guaranteeAt, type WorkloadPorts } from './step-workload.ts'

/** Interval at which a simulated user checks a saga. */
const LOOK_MS = 1500
/** After this long without progress, the user retries the parent instead of its children. */
const PATIENCE_MS = 20_000

export class SagaWorkload {
  readonly #ports: WorkloadPorts
  readonly #clients: readonly MeshClient[]
  readonly #arrivals: Arrivals
  #isOver = false

  constructor(ports: WorkloadPorts, clients: readonly MeshClient[], gapMs: number) {
    this.#ports = ports
    this.#clients = clients
    this.#arrivals = new Arrivals({ ...ports, gapMs, act: () => this.#begin() })
  }

  /** Whether a batch is unfinished, or a trip has a booking that is not compensated yet. */
  get isPending(): boolean {
    const { history } = this.#ports
    return history.sagas.some(({ story, saga }) => {
      const entries = history
        .familyOf(story.id)
        .filter(({ taskId }) => saga.kind === 'trip' || taskId === story.id)
      const notes = entries.flatMap(entry => entry.notes)
      if (saga.kind === 'batch') return entries.length > 0 && !notes.some(({ kind }) => kind === 'returns')
      const ended = notes.filter(({ kind }) => kind === 'ends').map(({ key }) => key)
      return ended.some(key => key.startsWith('book ') && !ended.includes(`undo ${key}`))
    })
  }

  start(): void {
    this.#arrivals.start()
  }

  /** Stops creating sagas. Existing sagas are still cancelled and retried. */
  stop(): void {
    this.#arrivals.stop()
  }

  end(): void {
    this.#isOver = true
  }

  get #client(): MeshClient {
    return pickOf(streamOf(this.#ports.random, 'clients'), this.#clients)
  }

  #begin(): void {
    const { clock, random, history } = this.#ports
    const saga = drawSaga(random)
    const story = newStory<MeshOp>(`saga-${history.sagas.length}`)
    const task: SagaTask = { story, saga, wasStuck: false }
    history.sagas.push(task)
    const hasOne = saga.kind === 'batch' && saga.retried !== 'itself'
    const policy = {
      retry: hasOne ? { ...LASTING_RETRY, max: 1 } : LASTING_RETRY,
      guarantee: guaranteeAt(this.#ports, history.sagas.length),
    }
    const spec = specOf(story.id, { handler: saga.kind, policy, payload: JSON.stringify(saga) }, clock.now())
    this.#client.schedule([{ story, spec }])
    if (saga.kind === 'trip') this.#later(saga.cancelMs, () => this.#cancel(story))
    else if (hasOne) this.#later(LOOK_MS, () => this.#retry(task, saga, new Map()))
  }

  /** Repeats the cancellation until a node confirms it, because a partitioned node may not know the task. */
  #cancel(story: MeshStory): void {
    const last = story.ops.at(-1)
    if (last?.answer?.cancelled === true || last?.unknown === true) return
    if (last?.ackAt !== undefined) this.#client.change('cancel', story)
    this.#later(LOOK_MS, () => this.#cancel(story))
  }

  /** Polls a batch and retries its failures. `stories` holds the call logs of the retried children. */
  #retry(task: SagaTask, batch: Batch, stories: Map<string, MeshStory>): void {
    const { clock, history } = this.#ports
    const { story } = task
    const entries = history.familyOf(story.id)
    if (entries.some(({ taskId, notes }) => taskId === story.id && notes.at(-1)?.kind === 'returns')) return
    this.#later(LOOK_MS, () => this.#retry(task, batch, stories))
    const latest = new Map(entries.map(entry => [entry.taskId, entry]))
    const quietMs = clock.monotonic() - progressOf(entries)
    const hasThrown = (entry: Entry | undefined): boolean => entry?.notes.at(-1)?.kind === 'throws'
    const retry = (of: MeshStory): void => {
      if (of.ops.every(({ ackAt }) => ackAt !== undefined)) this.#client.change('retry', of)
    }
    const isStuck = entries.length > 0 && quietMs > PATIENCE_MS
    if (isStuck) task.wasStuck = true
    if (isStuck) return retry(story)
    if (!hasThrown(latest.get(story.id)) || quietMs < LOOK_MS) return
    if (batch.retried === 'parent') return retry(story)
    for (const [id, entry] of latest) {
      if (id === story.id || !hasThrown(entry)) continue
      stories.set(id, stories.get(id) ?? newStory<MeshOp>(id))
      retry(stories.get(id) as MeshStory)
    }
  }

  #later(ms: number, act: () => void): void {
    this.#ports.clock.setTimer(ms, () => {
      if (!this.#isOver) act()
    })
  }
}
