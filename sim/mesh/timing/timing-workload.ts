/**
 * TimingWorkload: users who freeze the mesh, skip, backfill, and let tasks wait for others, all at the same time. Each call is a process of its own with
 * the shipped library, at any node, as a command is; one without an answer is repeated at another node.
 */

import { BaseClient } from '../../../src/api/base-client.ts'
import { CarillonError, isCarillonError } from '../../../src/errors.ts'
import { sleep } from '../../../src/lib/try-again.ts'
import type { TaskOptions } from '../../../src/task/options/options.ts'
import { SimulatedProcess } from '../../process.ts'
import { below, pickOf, type SeededRandom } from '../../seeded-random.ts'
import type { Trace } from '../../trace.ts'
import type { VirtualClock } from '../../virtual-clock.ts'
import type { MeshHistory } from '../history.ts'
import type { TaskNode } from '../tasks/engine-link.ts'
import { type AskedBackfill, TIMED_HANDLER, type TimingHistory } from './timing-history.ts'

interface WorkloadPorts {
  readonly clock: VirtualClock
  readonly random: SeededRandom
  readonly trace: Trace
  readonly history: MeshHistory
  readonly seen: TimingHistory
  readonly nodes: readonly TaskNode[]
}

const HOUR_MS = 3_600_000
const SKIPPED_EVERY_MS = 2000
const PATIENCE_MS = 20_000
const RETRY = { kind: 'fixed', base: 200, max: 1000 } as const
const GUARANTEES = ['at-least-once', 'exactly-once'] as const
/** Users of `when` at a time, and the runs that each wants of its task. */
const WAITERS = 3
const ROUNDS = 3

export class TimingWorkload {
  readonly #ports: WorkloadPorts
  readonly #process: SimulatedProcess
  #calls = 0
  #isCalm = false
  /** The mesh may be frozen, or a backfill is not answered. */
  openCount = 0

  constructor(ports: WorkloadPorts) {
    this.#ports = ports
    this.#process = new SimulatedProcess(ports.clock, ports.trace)
  }

  start(): void {
    const users = [
      this.#freezes(),
      ...GUARANTEES.map((guarantee, i) => this.#backfills(`past-${i}`, guarantee, 1 + 2 * i)),
      ...GUARANTEES.map((guarantee, i) => this.#skips(`skipping-${i}`, guarantee)),
      ...Array.from({ length: WAITERS }, (_, i) => this.#waiters(i)),
    ]
    for (const user of users)
      user.catch((error: unknown) => this.#ports.history.fault(`a user failed: ${error}`))
  }

  stop(): void {
    this.#isCalm = true
  }

  end(): void {
    this.#process.die(false)
  }

  async #freezes(): Promise<void> {
    const { clock, seen, history } = this.#ports
    const busy = ['tick', 'strict', 'steps'].map((id, i) => ({
      ...this.#task(id, i === 1 ? 'exactly-once' : 'at-least-once'),
      ...{ every: 1000 + 700 * i, payload: { ms: 300 * i, sleepMs: id === 'steps' ? 1500 : undefined } },
    }))
    await this.#until(client => client.schedule(busy))
    const thaw = (): Promise<unknown> =>
      this.#until(async client => {
        const asked = { at: clock.monotonic() }
        seen.lostThaws.add(asked)
        await client.thaw()
        return seen.lostThaws.delete(asked)
      })
    while (!this.#isCalm) {
      await this.#pause(8000, 25_000)
      if (this.#isCalm) break
      this.openCount++
      const isStill = (await this.#call(client => client.freeze({ for: '30d' }))) !== undefined
      history.count(isStill ? 'freezes confirmed' : 'freezes not confirmed')
      const stillness = { from: clock.monotonic(), to: Number.POSITIVE_INFINITY }
      if (isStill) seen.stillnesses.push(stillness)
      await this.#pause(2000, isStill ? 25_000 : 3000)
      stillness.to = clock.monotonic()
      await thaw()
      this.openCount--
    }
    // One that was given up may have come after its thaw.
    for (;;) {
      if ((await this.#until(client => client.frozen())).freeze !== null) await thaw()
      await this.#pause(3000, 3000)
    }
  }

  /** Skips lie so far ahead that owners change before they come, and what an owner finds missed it makes up for. */
  async #skips(task: string, guarantee: TaskOptions['guarantee']): Promise<void> {
    const { clock, random, seen } = this.#ports
    const deploy = (client: BaseClient) =>
      client.schedule({ ...this.#task(task, guarantee), every: SKIPPED_EVERY_MS, misfire: 'all' })
    await this.#until(deploy)
    while (!this.#isCalm) {
      const instant = (Math.ceil(clock.now() / SKIPPED_EVERY_MS) + below(random, 12)) * SKIPPED_EVERY_MS
      const askedAt = clock.monotonic()
      const told = await this.#call(client => client.skip(task, instant).catch(isPast))
      const isStrict = guarantee === 'exactly-once'
      if (told !== undefined)
        seen.skips.push({ task, isStrict, instant, askedAt, answeredAt: clock.monotonic() })
      if (random.float() < 0.2) await this.#call(deploy)
      await this.#pause(1000, 6000)
    }
  }

  async #backfills(task: string, guarantee: TaskOptions['guarantee'], concurrency: number): Promise<void> {
    const { clock, random, seen } = this.#ports
    await this.#until(client => client.schedule({ ...this.#task(task, guarantee), every: HOUR_MS }))
    const origin = Math.floor(clock.now() / HOUR_MS) * HOUR_MS - 10_000 * HOUR_MS
    for (let round = 0; !this.#isCalm; round++) {
      // Most ranges overlap earlier ones.
      const since = origin + below(random, 4 * round + 1) * HOUR_MS
      const asked: AskedBackfill = { task, concurrency, since, until: since + below(random, 10) * HOUR_MS }
      seen.backfills.push(asked)
      const backfill = (client: BaseClient) =>
        client.backfill(task, { since, until: asked.until, concurrency })
      this.openCount++
      // The command is killed half way.
      if (random.float() < 0.3) await this.#call(backfill, random.float() * 10)
      const { instants } = await this.#until(backfill)
      this.openCount--
      const fresh = instants.filter(({ state }) => state === 'new').map(({ at }) => at)
      asked.made = { at: clock.monotonic(), all: instants.map(({ at }) => at), fresh }
      await this.#pause(1000, 8000)
    }
  }

  /** Each awaited task completes once in a round, so each completion is needed, and one that is lost stops this user for good. */
  async #waiters(user: number): Promise<void> {
    const { clock, random, seen } = this.#ports
    for (let n = 0; !this.#isCalm; n++) {
      const [id, recurring, once] = ['report', 'load', 'rates'].map(name => `${name}-${user}-${n}`) as [
        string,
        string,
        string,
      ]
      const waiting = { ...this.#task(id, pickOf(random, GUARANTEES)), when: { all: [recurring, once] } }
      const yearly = { ...this.#task(recurring, pickOf(random, GUARANTEES)), cron: '0 0 29 2 *' }
      const deploy = (...tasks: TaskOptions[]): Promise<unknown> =>
        this.#until(client => client.schedule(tasks.map(task => ({ ...task, payload: this.#payload() }))))
      await deploy(waiting)
      const waiter = { id, all: waiting.when.all, from: clock.monotonic(), to: Number.POSITIVE_INFINITY }
      seen.waiters.push(waiter)
      await deploy(yearly)
      for (let round = 1; round <= ROUNDS && !this.#isCalm; round++) {
        const runs = seen.runsOf(id).length
        const acts = [
          () => this.#until(client => client.trigger(recurring)),
          () => deploy(this.#task(once, 'at-least-once')),
          () => deploy(waiting, yearly),
        ]
        while (acts.length > 0) {
          await acts.splice(below(random, acts.length), 1)[0]?.()
          await this.#pause(0, 2000)
        }
        while (seen.runsOf(id).length === runs) await this.#pause(200, 200)
      }
      waiter.to = clock.monotonic()
      for (const each of [id, recurring]) await this.#until(client => client.cancel(each).catch(notFound))
    }
  }

  #task(id: string, guarantee: TaskOptions['guarantee']): TaskOptions {
    return { id, name: TIMED_HANDLER, guarantee, retry: RETRY, payload: this.#payload() }
  }

  #payload(): { ms: number } {
    return { ms: 10 + below(this.#ports.random, 400) }
  }

  #pause(leastMs: number, mostMs: number): Promise<void> {
    return sleep(this.#process.clock, leastMs + this.#ports.random.float() * (mostMs - leastMs))
  }

  async #until<T>(act: (client: BaseClient) => Promise<T>): Promise<T> {
    for (;;) {
      const answer = await this.#call(act)
      if (answer !== undefined) return answer
      await this.#pause(200, 1000)
    }
  }

  /** Undefined: it was refused, or not answered in time. */
  async #call<T>(act: (client: BaseClient) => Promise<T>, patienceMs = PATIENCE_MS): Promise<T | undefined> {
    const { random, nodes, history } = this.#ports
    const { clock } = this.#process
    const node = pickOf(random, nodes)
    const channel = node.attach(this.#process, false)
    if (channel === undefined) return undefined
    const { promise: died, reject: die } = Promise.withResolvers<never>()
    const client = new BaseClient(
      {
        ...{ channel, died, random: random.fork(`call ${++this.#calls}`), thread: undefined as never },
        clock: {
          now: () => node.wallNow(),
          monotonic: () => clock.monotonic(),
          defer: callback => clock.defer(callback),
          setTimer: (ms, callback) => clock.setTimer(ms, callback),
        },
      },
      { worker: `user-${this.#calls}`, profile: 'balanced', concurrency: 1, handlers: {} },
      { what: 'client', events: {}, isAlone: false },
    )
    const end = (): void => die(new CarillonError('CLOSED', 'the command has ended'))
    const timer = clock.setTimer(patienceMs, end)
    try {
      return await Promise.race([act(client), died])
    } catch (error) {
      if (!isCarillonError(error) || error.code === 'INVALID') throw error
      history.count(`calls refused: ${error.code}`)
      return undefined
    } finally {
      timer.cancel()
      end()
    }
  }
}

function notFound(error: unknown): false {
  if (isCarillonError(error, 'NOT_FOUND')) return false
  throw error
}

/** The instant has come while the call was under way, or by the clock of the owner. */
function isPast(error: unknown): undefined {
  if (isCarillonError(error, 'INVALID') && error.message.includes('that is past')) return undefined
  throw error
}
