/**
 * Concurrent users who freeze the mesh, skip occurrences, backfill and create task dependencies. Each call uses a new
 * real client on a random node. Calls without a response are retried.
 */

import type { BaseClient } from '../../../src/api/base-client.ts'
import { isCarillonError } from '../../../src/errors.ts'
import type { TaskOptions } from '../../../src/model/task/options/options.ts'
import { SimulatedProcess } from '../../process.ts'
import { below, pickOf, type SeededRandom } from '../../seeded-random.ts'
import type { Trace } from '../../trace.ts'
import type { VirtualClock } from '../../virtual-clock.ts'
import type { MeshHistory } from '../history.ts'
import type { TaskNode } from '../tasks/engine-link.ts'
import { runPeriods } from './periods.ts'
import type { BackfillCall, DependencyPair, TimingHistory } from './timing-history.ts'
import { TimingUser } from './timing-user.ts'

interface WorkloadPorts {
  readonly clock: VirtualClock
  readonly random: SeededRandom
  readonly trace: Trace
  readonly history: MeshHistory
  readonly seen: TimingHistory
  readonly nodes: readonly TaskNode[]
  /** Whether to run the `when.per` users (periods.ts) instead of the other users. */
  readonly hasPeriods: boolean
}

const HOUR_MS = 3_600_000
const SKIP_TASK_INTERVAL_MS = 2000
const GUARANTEES = ['at-least-once', 'exactly-once'] as const
/** Number of concurrent simulated users who create tasks that depend on other tasks (the `when` option). */
const DEPENDENCY_USER_COUNT = 3
const RUNS_PER_DEPENDENT_TASK = 3
/**
 * Number of pairs of a task and its dependent per round. With several, a partition is likely to isolate the owner of
 * one.
 */
const DEPENDENCY_PAIRS_PER_ROUND = 5
const CHECK_TASK_DURATION_MS = 4000

export class TimingWorkload {
  readonly #ports: WorkloadPorts
  readonly #process: SimulatedProcess
  #isStopped = false
  /** Number of freezes that are not thawed yet, plus backfill calls without a response. */
  openCount = 0

  constructor(ports: WorkloadPorts) {
    this.#ports = ports
    this.#process = new SimulatedProcess(ports.clock, ports.trace)
  }

  start(): void {
    const { hasPeriods, seen } = this.#ports
    const users = hasPeriods
      ? [0, 1, 2, 3].map(i => runPeriods(this.#createUser(`periods-${i}`), i, seen, () => this.#isStopped))
      : [
          this.#runFreezes(),
          this.#runDependencyCancelRaces(),
          ...GUARANTEES.map((guarantee, i) => this.#runBackfills(`past-${i}`, guarantee, 1 + 2 * i)),
          ...GUARANTEES.map((guarantee, i) => this.#runSkips(`skipping-${i}`, guarantee)),
          ...Array.from({ length: DEPENDENCY_USER_COUNT }, (_, i) => this.#runDependencies(i)),
        ]
    for (const user of users)
      user.catch((error: unknown) => this.#ports.history.fault(`a user failed: ${error}`))
  }

  stop(): void {
    this.#isStopped = true
  }

  end(): void {
    this.#process.die(false)
  }

  async #runFreezes(): Promise<void> {
    const { clock, seen, history } = this.#ports
    const user = this.#createUser('freezes')
    const busy = ['tick', 'strict', 'steps'].map((id, i) => ({
      ...user.task(id, i === 1 ? 'exactly-once' : 'at-least-once'),
      every: 1000 + 700 * i,
      payload: { ms: 300 * i, sleepMs: id === 'steps' ? 1500 : undefined },
    }))
    await user.callUntilSuccess(client => client.schedule(busy))
    const thaw = (): Promise<unknown> => user.callUntilSuccess(client => client.thaw())
    while (!this.#isStopped) {
      await user.pause(8000, 25_000)
      if (this.#isStopped) break
      this.openCount++
      const isFrozen = (await user.call(client => client.freeze({ for: '30d' }))) !== undefined
      history.count(isFrozen ? 'freezes confirmed' : 'freezes not confirmed')
      const interval = { from: clock.monotonic(), to: Number.POSITIVE_INFINITY }
      if (isFrozen) seen.freezes.push(interval)
      await user.pause(2000, isFrozen ? 25_000 : 3000)
      interval.to = clock.monotonic()
      await thaw()
      this.openCount--
    }
    // A freeze call that timed out may take effect after its thaw, so keep checking.
    for (;;) {
      if ((await user.callUntilSuccess(client => client.frozen())).freeze !== null) await thaw()
      await user.pause(3000, 3000)
    }
  }

  /**
   * Skips occurrences far enough ahead that the owner may change first. With `misfire: 'all'`, a lost skip always
   * causes a run.
   */
  async #runSkips(task: string, guarantee: TaskOptions['guarantee']): Promise<void> {
    const { clock, seen } = this.#ports
    const user = this.#createUser(task)
    const { random } = user
    const deploy = (client: BaseClient) =>
      client.schedule({ ...user.task(task, guarantee), every: SKIP_TASK_INTERVAL_MS, misfire: 'all' })
    await user.callUntilSuccess(deploy)
    while (!this.#isStopped) {
      const instant =
        (Math.ceil(clock.now() / SKIP_TASK_INTERVAL_MS) + below(random, 12)) * SKIP_TASK_INTERVAL_MS
      const response = await user.call(client => client.skip(task, instant).catch(ignorePastOccurrence))
      const isStrict = guarantee === 'exactly-once'
      if (response !== undefined) seen.skips.push({ task, isStrict, instant, answeredAt: clock.monotonic() })
      if (random.float() < 0.2) await user.call(deploy)
      await user.pause(1000, 6000)
    }
  }

  async #runBackfills(task: string, guarantee: TaskOptions['guarantee'], concurrency: number): Promise<void> {
    const { clock, seen } = this.#ports
    const user = this.#createUser(task)
    const { random } = user
    await user.callUntilSuccess(client => client.schedule({ ...user.task(task, guarantee), every: HOUR_MS }))
    const origin = Math.floor(clock.now() / HOUR_MS) * HOUR_MS - 10_000 * HOUR_MS
    for (let round = 0; !this.#isStopped; round++) {
      // Most backfill intervals overlap earlier ones.
      const since = origin + below(random, 4 * round + 1) * HOUR_MS
      const request: BackfillCall = { task, concurrency, since, until: since + below(random, 10) * HOUR_MS }
      seen.backfills.push(request)
      const backfill = (client: BaseClient) =>
        client.backfill(task, { since, until: request.until, concurrency })
      this.openCount++
      // Simulate a command that is killed before it finishes.
      if (random.float() < 0.3) await user.call(backfill, random.float() * 10)
      const { instants } = await user.callUntilSuccess(backfill)
      this.openCount--
      const fresh = instants.filter(({ state }) => state === 'new').map(({ at }) => at)
      request.made = { at: clock.monotonic(), all: instants.map(({ at }) => at), fresh }
      await user.pause(1000, 8000)
    }
  }

  /** Exercises `when`. Each dependency completes once per round, so a lost completion blocks this user permanently. */
  async #runDependencies(number: number): Promise<void> {
    const { clock, seen } = this.#ports
    const user = this.#createUser(`waiter-${number}`)
    const { random } = user
    for (let n = 0; !this.#isStopped; n++) {
      const [id, recurring, once] = ['report', 'load', 'rates'].map(name => `${name}-${number}-${n}`) as [
        string,
        string,
        string,
      ]
      const waiting = { ...user.task(id, pickOf(random, GUARANTEES)), when: { all: [recurring, once] } }
      const yearly = { ...user.task(recurring, pickOf(random, GUARANTEES)), cron: '0 0 29 2 *' }
      const deploy = (...tasks: TaskOptions[]): Promise<unknown> =>
        user.callUntilSuccess(client =>
          client.schedule(tasks.map(task => ({ ...task, payload: user.payload() }))),
        )
      await deploy(waiting)
      const waiter = { id, all: waiting.when.all, from: clock.monotonic(), to: Number.POSITIVE_INFINITY }
      seen.dependentTasks.push(waiter)
      await deploy(yearly)
      for (let round = 1; round <= RUNS_PER_DEPENDENT_TASK && !this.#isStopped; round++) {
        const runs = seen.runsOf(id).length
        const acts = [
          () => user.callUntilSuccess(client => client.trigger(recurring)),
          () => deploy(user.task(once, 'at-least-once')),
          () => deploy(waiting, yearly),
        ]
        while (acts.length > 0) {
          await acts.splice(below(random, acts.length), 1)[0]?.()
          await user.pause(0, 2000)
        }
        while (seen.runsOf(id).length === runs) await user.pause(200, 200)
      }
      waiter.to = clock.monotonic()
      for (const each of [id, recurring])
        await user.callUntilSuccess(client => client.cancel(each).catch(ignoreNotFound))
    }
  }

  /** Cancels exactly-once `check` tasks around the time of their completion, while a `release` task depends on each. */
  async #runDependencyCancelRaces(): Promise<void> {
    const { seen } = this.#ports
    const user = this.#createUser('gates')
    for (let round = 0; !this.#isStopped; round++) {
      const gates = Array.from(
        { length: DEPENDENCY_PAIRS_PER_ROUND },
        (_, i): DependencyPair => ({ check: `check-${round}-${i}`, release: `release-${round}-${i}` }),
      )
      const releases = gates.map(({ check, release }) => ({
        ...user.task(release, 'exactly-once'),
        when: { all: [check] },
      }))
      await user.callUntilSuccess(client => client.schedule(releases))
      seen.gates.push(...gates)
      // The `check` tasks are scheduled without retries, because a retried call could recreate a task that has already
      // ended.
      const checks = gates.map(({ check }) => ({
        ...user.task(check, 'exactly-once'),
        payload: { ms: CHECK_TASK_DURATION_MS },
      }))
      if ((await user.call(client => client.schedule(checks))) === undefined) continue
      while (gates.every(({ check }) => seen.invocationsOf(check).length === 0)) await user.pause(500, 500)
      await Promise.all(
        gates.map(async gate => {
          await user.pause(CHECK_TASK_DURATION_MS - 1000, CHECK_TASK_DURATION_MS + 500)
          gate.isCancelled = await user.callUntilSuccess(client =>
            client.cancel(gate.check).catch(ignoreNotFound),
          )
        }),
      )
    }
  }

  #createUser(name: string): TimingUser {
    return new TimingUser(this.#ports, this.#process, name)
  }
}

function ignoreNotFound(error: unknown): false {
  if (isCarillonError(error, 'NOT_FOUND')) return false
  throw error
}

/** Ignores the error for an occurrence that had already passed on the owner's clock when the call arrived. */
function ignorePastOccurrence(error: unknown): undefined {
  if (isCarillonError(error, 'INVALID') && error.message.includes('that time is in the past'))
    return undefined
  throw error
}
