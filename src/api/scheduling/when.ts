/**
 * Schedules tasks with dependencies (`when`). It rejects dependencies that cannot be met, sends the tasks, and then waits until they
 * are subscribed to their dependencies. No completion after the call returns can therefore be missed.
 *
 * A dependency may be due immediately, so other changes to the tasks involved wait until the subscriptions exist.
 */

import type { TaskCallSequencer } from '../../engine/requests/call-order.ts'
import { CarillonError, isCarillonError } from '../../errors.ts'
import { backoffMs, sleep } from '../../lib/time/try-again.ts'
import type { DefinitionInput } from '../../model/task/definition.ts'
import { isGeneratedId } from '../../model/task/ids/ids.ts'
import {
  cycleError,
  dependencyIdsOf,
  findDependencyCycle,
  isDependencySchedule,
} from '../../model/task/schedule/when.ts'
import type { RunView, TaskView } from '../../model/task/views.ts'
import type { Clock } from '../../ports/clock.ts'
import { type SendOptions, unlessDeferred } from '../calls/calls.ts'
import { FROM_OUTBOX } from './outboxes.ts'

interface DependencySchedulerParts {
  /** Serializes this process's calls per task. */
  readonly order: TaskCallSequencer
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  task(id: string, call: SendOptions): Promise<TaskView | null>
  runs(
    id: string,
    options: { readonly limit: number; readonly signal?: AbortSignal | undefined },
  ): Promise<readonly RunView[]>
}

type TaskSchedule = Pick<DefinitionInput, 'id' | 'schedule'>

/** Resolves to null if the task does not exist, and to undefined if the call is deferred. */
type TaskLookup = (id: string) => Promise<TaskView | null | undefined>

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
   * cycle rejects with INVALID before anything is sent. With `mayPrecede`, the dependencies may still be on their way,
   * as during an import.
   */
  async send(
    list: readonly TaskSchedule[],
    send: (indices: readonly number[]) => Promise<void>,
    call: SendOptions,
    mayPrecede = FROM_OUTBOX in call,
  ): Promise<void> {
    const { true: first = [], false: rest = [] } = Object.groupBy(
      list.keys(),
      i => `${hasWhen(list[i] as TaskSchedule)}`,
    )
    const waiting = list.filter(hasWhen)
    const awaited = waiting.flatMap(({ schedule }) => dependencyIdsOf(schedule) ?? []).map(id => ({ id }))
    // A cancellation in that order can be waiting for the outbox relay.
    await this.#parts.order.change(FROM_OUTBOX in call ? [] : [...list, ...awaited], async () => {
      const lookUp = this.#createLookup(call)
      await this.#checkForCycles(list, lookUp)
      if (!mayPrecede)
        await Promise.all(waiting.map(task => this.#checkGeneratedIds(task, list, lookUp, call)))
      await send(first)
      await Promise.all(waiting.map(({ id }) => this.#waitUntilSubscribed(id, call)))
      if (rest.length > 0) await send(rest)
    })
  }

  /** Like `send`, for an existing task that gets new dependencies. The caller keeps the task's calls in order. */
  async change<T>(task: TaskSchedule, send: () => Promise<T>, call: SendOptions): Promise<T> {
    const lookUp = this.#createLookup(call)
    await this.#checkForCycles([task], lookUp)
    await this.#checkGeneratedIds(task, [task], lookUp, call)
    const response = await send()
    await this.#waitUntilSubscribed(task.id, call)
    return response
  }

  #createLookup(call: SendOptions): TaskLookup {
    const tasks = new Map<string, ReturnType<TaskLookup>>()
    return id => {
      const task = tasks.get(id) ?? unlessDeferred(this.#parts.task(id, call), call)
      tasks.set(id, task)
      return task
    }
  }

  /** Throws CONFLICT if the task would wait forever for a generated ID, which no later task can have. */
  async #checkGeneratedIds(
    { id, schedule }: TaskSchedule,
    list: readonly TaskSchedule[],
    lookUp: TaskLookup,
    { signal }: SendOptions,
  ): Promise<void> {
    const before = await storedDependenciesOf(id, lookUp)
    const check = async (dependency: string): Promise<void> => {
      if (before?.includes(dependency) || (await lookUp(dependency)) !== null) return
      if (list.some(each => each.id === dependency)) return
      const [last] = await this.#parts.runs(dependency, { limit: 1, signal }).catch((error: unknown) => {
        if (!isCarillonError(error, 'NOT_FOUND')) throw error
        return []
      })
      const isOptional = isDependencySchedule(schedule) && (schedule.when.any?.length ?? 0) > 1
      if (last !== undefined && (last.state === 'completed' || last.endedAt === null || isOptional)) return
      const why = last === undefined ? 'its outcome is no longer known' : `its run is ${last.state}`
      throw new CarillonError(
        'CONFLICT',
        `Cannot wait for task "${dependency}", because the task is gone and ${why}. Remove it from \`when\`, or give the dependency an id and schedule both tasks in one call.`,
        { field: 'when' },
      )
    }
    await Promise.all((dependencyIdsOf(schedule) ?? []).filter(isGeneratedId).map(check))
  }

  async #checkForCycles(list: readonly TaskSchedule[], lookUp: TaskLookup): Promise<void> {
    const storedOf = (id: string): Promise<readonly string[] | undefined> => storedDependenciesOf(id, lookUp)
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

async function storedDependenciesOf(id: string, lookUp: TaskLookup): Promise<readonly string[] | undefined> {
  const task = await lookUp(id)
  return task ? dependencyIdsOf(task.schedule) : undefined
}
