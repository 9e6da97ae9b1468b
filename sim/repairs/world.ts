/** The repair simulation: an operator uses bulk operations and queue pauses while nodes and links fail. It ends at the first violation. */

import type { FailureKind } from '../failures.ts'
import { drawEngineOptions } from '../lifecycle/engine-options.ts'
import { Fleet, type LifecyclePorts } from '../lifecycle/fleet.ts'
import { LifecycleHistory } from '../lifecycle/history.ts'
import { type RunOptions, runWorld, type World } from '../run.ts'
import type { SeedResult } from '../seed-runner.ts'
import { pickOf, SeededRandom } from '../seeded-random.ts'
import { EVENTS_PER_YIELD, VirtualClock } from '../virtual-clock.ts'
import { INCIDENTS, type Incident, Incidents } from './incidents.ts'

export const REPAIRS_MIX = 'repairs'

const START_AT = Date.UTC(2026, 0, 15)
const SIMULATED_MS_MAX = 3_600_000

export function runRepairs(
  options: Omit<RunOptions, 'minutes'>,
  incidents: readonly Incident[] = INCIDENTS,
): Promise<SeedResult> {
  const random = new SeededRandom(`repairs ${options.seed}`)
  const history = new LifecycleHistory(new VirtualClock({ wallMs: START_AT, loopEvery: EVENTS_PER_YIELD }))
  return runWorld(
    options,
    history,
    random.fork('mutant'),
    (trace, storeHook) => new RepairsWorld({ history, trace, random, storeHook }, incidents),
  )
}

class RepairsWorld implements World {
  readonly #ports: LifecyclePorts
  readonly #plan: readonly Incident[]
  readonly #fleet: Fleet
  readonly #incidents: Incidents

  constructor(ports: LifecyclePorts, plan: readonly Incident[]) {
    const portsOf = (name: string): LifecyclePorts => ({ ...ports, random: ports.random.fork(name) })
    const engine = drawEngineOptions(ports.random.fork('engine'))
    this.#ports = ports
    this.#plan = plan
    this.#fleet = new Fleet(portsOf('fleet'), engine, machine => this.#incidents.handlersOf(machine))
    this.#incidents = new Incidents(portsOf('incidents'), this.#fleet)
  }

  async run(): Promise<void> {
    const { history } = this.#ports
    let isDone = false
    const work = this.#runPlan()
    void Promise.allSettled([work]).then(() => {
      isDone = true
    })
    await history.clock.runUntil(() => isDone || history.violations.length > 0, SIMULATED_MS_MAX)
    if (isDone) await work
    else if (history.violations.length === 0) throw new Error(`${history.activity} did not end`)
    history.endedAt = history.now
  }

  runCheckers(fail: (checker: string, text: string, kind: FailureKind) => void): void {
    for (const { checker, text, kind } of this.#ports.history.violations) fail(checker, text, kind)
  }

  /** Every incident waits for all of its work. */
  tooLittleWork(): undefined {}

  async #runPlan(): Promise<void> {
    const { history, trace, random } = this.#ports
    const size = pickOf(random, [1, 3, 3, 3, 4])
    this.#fleet.isMesh = size > 1
    while (this.#fleet.machines.length < size) await this.#fleet.add()
    await this.#fleet.stabilize()
    for (const incident of this.#plan) {
      history.activity = `the incident ${incident} on ${size === 1 ? 'a standalone node' : `a mesh of ${size}`}`
      trace.note(`--- ${history.activity}`)
      await this.#incidents[incident]()
    }
  }
}
