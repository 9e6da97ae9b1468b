/** The instance simulation: nodes and a client on one shared database, under deploys, scaling and faults. */

import { DEFAULT_OPTIONS } from '../../src/engine/config.ts'
import { isCarillonError } from '../../src/errors.ts'
import { isRunEnd } from '../../src/model/task/states.ts'
import type { RunView } from '../../src/model/task/views.ts'
import { HEARTBEAT_MS } from '../../src/model/wire/events.ts'
import type { FailureKind } from '../failures.ts'
import { type RunOptions, runWorld, type World } from '../run.ts'
import type { SeedResult } from '../seed-runner.ts'
import { SeededRandom } from '../seeded-random.ts'
import { EVENTS_PER_YIELD, VirtualClock } from '../virtual-clock.ts'
import { installBackend } from './backend.ts'
import { checkCalls, checkLimits, checkSchedule, checkTask, occurrencesOf } from './checkers.ts'
import { Fleet } from './fleet.ts'
import { InstancesHistory, type InstancesPorts, type ObservedSchedule, type ObservedTask } from './history.ts'
import { Operator } from './operator.ts'
import { type InstancesPlan, planInstances } from './plan.ts'
import { Replacements } from './replacements.ts'
import { installVirtualGlobals } from './virtual-globals.ts'

/** A run that two faults have interrupted can wait ten minutes in quarantine. */
const WIND_DOWN_MS_MAX = 11 * 60_000
const SIMULATED_MS_MAX = 3_600_000
const ATTEMPTS_MIN = 10
const WARM_UP_PLAN: InstancesPlan = {
  schedulers: 1,
  nodes: 2,
  latencyMs: 1,
  seesSessions: true,
  operations: [],
}

let isWarm = false

/** The adapters import modules on demand. A first import takes real time, which would make a seed unrepeatable. */
export async function loadAdapters(): Promise<void> {
  for (let tries = 0; !isWarm && tries < 20; tries++)
    isWarm = (await simulate({ seed: 0 }, WARM_UP_PLAN)).failures.every(({ kind }) => kind !== 'liveness')
}

export async function runInstances(
  options: Omit<RunOptions, 'minutes'>,
  plan: InstancesPlan = planInstances(options.seed),
): Promise<SeedResult> {
  await loadAdapters()
  const { schedulers, nodes, latencyMs, seesSessions, hasBacklog, operations } = plan
  const drawn = `${schedulers} of ${nodes} nodes schedule, ${latencyMs} ms${seesSessions ? '' : ', pooler'}${hasBacklog === true ? ', backlog' : ''}, ${operations.join(', ')}`
  return { ...(await simulate(options, plan)), drawn }
}

function simulate(options: Omit<RunOptions, 'minutes'>, plan: InstancesPlan): Promise<SeedResult> {
  const random = new SeededRandom(`instances ${options.seed}`)
  const history = new InstancesHistory(new VirtualClock({ loopEvery: EVENTS_PER_YIELD }))
  return runWorld(
    options,
    history,
    random.fork('mutant'),
    trace => new InstancesWorld({ history, trace, random }, plan),
  )
}

class InstancesWorld implements World {
  readonly #ports: InstancesPorts
  readonly #plan: InstancesPlan
  readonly #fleet: Fleet

  constructor(ports: InstancesPorts, plan: InstancesPlan) {
    this.#ports = ports
    this.#plan = plan
    this.#fleet = new Fleet({ ...ports, random: ports.random.fork('fleet') }, plan)
  }

  async run(): Promise<void> {
    const { history } = this.#ports
    const replacements = new Replacements()
    installVirtualGlobals(replacements)
    installBackend(replacements, this.#fleet.server)
    // A new scheduler loads the first page of each range, and queues the later tasks without loading them.
    if (this.#plan.hasBacklog === true) replacements.set(DEFAULT_OPTIONS.dueLoader, 'pageMax', 2)
    try {
      let isDone = false
      const work = this.#runPlan()
      void Promise.allSettled([work]).then(() => {
        isDone = true
      })
      if (!(await history.clock.runUntil(() => isDone || history.violations.length > 0, SIMULATED_MS_MAX)))
        throw new Error('the plan did not end')
      history.endedAt = history.now
      if (isDone) await work
    } finally {
      replacements.restore()
    }
  }

  runCheckers(fail: (checker: string, text: string, kind: FailureKind) => void): void {
    for (const { checker, text, kind } of this.#ports.history.violations) fail(checker, text, kind)
  }

  tooLittleWork(): string | undefined {
    const { counters, violations } = this.#ports.history
    const { attempts = 0 } = counters
    if (violations.length > 0) return undefined
    if (this.#plan.hasBacklog === true && counters['max backlog at an operation'] === 0) return 'no backlog'
    return attempts < ATTEMPTS_MIN ? `${attempts} attempts` : undefined
  }

  async #runPlan(): Promise<void> {
    const { history } = this.#ports
    const fleet = this.#fleet
    const operator = new Operator(this.#ports, fleet, this.#plan)
    await fleet.start()
    for (const operation of this.#plan.operations) await operator.perform(operation)
    fleet.hasTraffic = false
    await history.sleep(4000)
    const endedAt = history.clock.now()
    const deadline = history.now + WIND_DOWN_MS_MAX
    await history.until(
      () => history.now > deadline || history.calls.every(({ until }) => Number.isFinite(until)),
    )
    const runs = await Promise.all(history.tasks.map(task => this.#finalRunsOf(task, deadline)))
    for (const schedule of history.schedules)
      checkSchedule(history, schedule, endedAt, await this.#finalOccurrencesOf(schedule, endedAt, deadline))
    await history.sleep(HEARTBEAT_MS + 1000)
    for (const task of history.tasks) checkTask(history, task, runs[task.number] ?? [])
    checkCalls(history)
    checkLimits(history)
    const { slots, moveCount } = fleet.server
    history.count('slot moves', moveCount)
    if (slots.size > this.#plan.schedulers) history.fail('slots', `the database has ${slots.size} slots`)
  }

  async #finalOccurrencesOf(
    schedule: ObservedSchedule,
    until: number,
    deadline: number,
  ): Promise<readonly RunView[]> {
    const { history } = this.#ports
    const { process, api } = this.#fleet.client
    for (; ; await history.sleep(10_000)) {
      const runs: RunView[] = []
      await process.run(async () => {
        for await (const run of api?.runs({ task: schedule.guarantee }) ?? []) runs.push(run)
      })
      const ended = new Set(runs.filter(({ state }) => isRunEnd(state)).map(({ scheduledAt }) => scheduledAt))
      if (history.now > deadline || occurrencesOf(schedule, until).every(at => ended.has(at))) return runs
    }
  }

  async #finalRunsOf({ id }: ObservedTask, deadline: number): Promise<readonly RunView[]> {
    const { history } = this.#ports
    const { process, api } = this.#fleet.client
    if (id === undefined || api === undefined) return []
    for (; ; await history.sleep(3000)) {
      const runs = await process
        .run(() => api.runs(id))
        .catch(error => (isCarillonError(error, 'NOT_FOUND') ? undefined : Promise.reject(error)))
      if (runs === undefined || history.now > deadline || runs.some(({ state }) => isRunEnd(state)))
        return runs ?? []
    }
  }
}
