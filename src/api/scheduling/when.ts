/**
 * Schedules tasks with dependencies (`when`). It rejects dependency cycles, sends the tasks, and then waits until they
 * are subscribed to their dependencies. No completion after the call returns can therefore be missed.
 *
 * A dependency may be due immediately, so other changes to the tasks involved wait until the subscriptions exist.
 */

import type { TaskCallSequencer } from '../../engine/requests/call-order.ts'
import { CarillonError } from '../../errors.ts'
import { backoffMs, sleep } from '../../lib/time/try-again.ts'
import type { DefinitionInput } from '../../model/task/definition.ts'
import { cycleError, dependencyIdsOf, findDependencyCycle } from '../../model/task/schedule/when.ts'
import type { TaskView } from '../../model/task/views.ts'
import type { Clock } from '../../ports/clock.ts'
import { type SendOptions, unlessDeferred } from '../calls/calls.ts'
import { FROM_OUTBOX } from './outboxes.ts'

interface DependencySchedulerParts {
  /** Serializes this process's calls per task. */
  readonly order: TaskCallSequencer
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  task(id: string, call: SendOptions): Promise<TaskView | null>
}

type TaskSchedule = Pick<DefinitionInput, 'id' | 'schedule'>

const POLL_BACKOFF = { firstMs: 2, maxMs: 200 }
/**
 * How long `schedule()` waits for a task to be subscribed to its dependencies. This is long enough for another node to
 * take over if a dependency's node has failed.
 */
const SUBSCRIBE_TIMEOUT_MS = 20_000

export function hasWhen({ schedule }: TaskSchedule): boolean {
  return dependencyIdsOf(schedule) !== undefined
}

export class DependencyScheduler {
  readonly #parts: DependencySchedulerParts

  constructor(parts: DependencySchedulerParts) {
    this.#parts = parts
  }

  /**
   * Sends the tasks with `when` first, and then the others. `send` receives the list indices to send. A dependency
   * cycle rejects with INVALID before anything is sent.
   */
  async send(
    list: readonly TaskSchedule[],
    send: (indices: readonly number[]) => Promise<void>,
    call: SendOptions,
  ): Promise<void> {
    const { true: first = [], false: rest = [] } = Object.groupBy(
      list.keys(),
      i => `${hasWhen(list[i] as TaskSchedule)}`,
    )
    const waiting = list.filter(hasWhen)
    const awaited = waiting.flatMap(({ schedule }) => dependencyIdsOf(schedule) ?? []).map(id => ({ id }))
    // A cancellation in that order can be waiting for the outbox relay.
    await this.#parts.order.change(FROM_OUTBOX in call ? [] : [...list, ...awaited], async () => {
      await this.#checkForCycles(list, call)
      await send(first)
      await Promise.all(waiting.map(({ id }) => this.#waitUntilSubscribed(id, call)))
      if (rest.length > 0) await send(rest)
    })
  }

  async #checkForCycles(list: readonly TaskSchedule[], call: SendOptions): Promise<void> {
    const stored = new Map<string, Promise<readonly string[] | undefined>>()
    const storedOf = (id: string): Promise<readonly string[] | undefined> => {
      const all =
        stored.get(id) ??
        unlessDeferred(this.#parts.task(id, call), call).then(task =>
          task ? dependencyIdsOf(task.schedule) : undefined,
        )
      stored.set(id, all)
      return all
    }
    const given = new Map(list.map(({ id, schedule }) => [id, dependencyIdsOf(schedule)]))
    const waiting = list.filter(hasWhen)
    const before = await Promise.all(waiting.map(({ id }) => storedOf(id)))
    // Unchanged dependencies were checked when they were stored.
    const changed = waiting.filter(({ id }, i) => given.get(id)?.join() !== before[i]?.join())
    const cycle = await findDependencyCycle(
      changed.map(({ id }) => id),
      async id => (given.has(id) ? given.get(id) : storedOf(id)),
    )
    if (cycle === undefined) return
    const index = list.findIndex(({ id }) => id === cycle[0])
    throw cycleError(cycle, list.length === 1 ? 'when' : `[${index}].when`)
  }

  async #waitUntilSubscribed(id: string, call: SendOptions): Promise<void> {
    const { clock, task } = this.#parts
    const until = clock.monotonic() + SUBSCRIBE_TIMEOUT_MS
    for (let pauses = 0; (await unlessDeferred(task(id, call), call))?.isUntold === true; pauses++) {
      if (clock.monotonic() >= until)
        throw new CarillonError(
          'NOT_DURABLE',
          `Task "${id}" was created, but it may not notice when its dependencies complete, because the nodes responsible for them have not responded yet. Repeat the call.`,
        )
      await sleep(clock, backoffMs(POLL_BACKOFF, pauses), call.signal)
    }
  }
}
