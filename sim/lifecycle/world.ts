/**
 * The lifecycle simulation: about a year of routine operations on one installation, without network faults. It ends at
 * the first violation.
 *
 * Idle time is skipped up to the next due time that the application knows. The test kit asks the engines instead, which
 * requires them to hold all tasks in memory. Here, the engines load their tasks from disk as they do in production.
 */

import type { FailureKind } from '../failures.ts'
import { type RunOptions, runWorld, type World } from '../run.ts'
import type { SeedResult } from '../seed-runner.ts'
import { pickOf, SeededRandom } from '../seeded-random.ts'
import { EVENTS_PER_YIELD, VirtualClock } from '../virtual-clock.ts'
import { Application, monthAfter } from './application.ts'
import { checkProgress } from './checkers.ts'
import { Fleet, type LifecyclePorts } from './fleet.ts'
import { LifecycleHandlers } from './handlers.ts'
import { LifecycleHistory } from './history.ts'
import { Operator } from './operator.ts'
import { describeOperation, type LifecyclePlan, type Phase, planLifecycle } from './plan.ts'

const START_AT = Date.UTC(2026, 0, 15)
const DAY_MS = 86_400_000
const PROGRESS_CHECK_MS = 1000
/** The time that is simulated before and after each skip, so that the engines can finish writing and load tasks. */
const SKIP_MARGIN_MS = 1000
/** The limit on the virtual time that is not skipped. */
const SIMULATED_MS_MAX = 4 * 3_600_000
const ATTEMPTS_MIN = 10

export async function runLifecycle(
  options: Omit<RunOptions, 'minutes'>,
  plan: LifecyclePlan = planLifecycle(options.seed),
): Promise<SeedResult> {
  const random = new SeededRandom(`lifecycle ${options.seed}`)
  const history = new LifecycleHistory(new VirtualClock({ wallMs: START_AT, loopEvery: EVENTS_PER_YIELD }))
  const result = await runWorld(
    options,
    history,
    random.fork('mutant'),
    (trace, storeHook) => new LifecycleWorld({ history, trace, random, storeHook }, plan),
  )
  const operations = plan.phases.map(({ operation }) => describeOperation(operation))
  return { ...result, drawn: `${plan.engine.store.ranges} ranges, ${operations.join(', ')}` }
}

class LifecycleWorld implements World {
  readonly #ports: LifecyclePorts
  readonly #plan: LifecyclePlan
  readonly #handlers: LifecycleHandlers
  readonly #fleet: Fleet
  readonly #application: Application
  readonly #operator: Operator

  constructor(ports: LifecyclePorts, plan: LifecyclePlan) {
    const portsOf = (name: string): LifecyclePorts => ({ ...ports, random: ports.random.fork(name) })
    this.#ports = ports
    this.#plan = plan
    this.#handlers = new LifecycleHandlers(portsOf('handlers'))
    this.#fleet = new Fleet(portsOf('fleet'), plan.engine, machine => this.#handlers.of(this.#fleet, machine))
    this.#application = new Application(portsOf('application'), this.#fleet)
    this.#operator = new Operator(portsOf('operator'), this.#fleet, this.#application)
  }

  async run(): Promise<void> {
    const { history } = this.#ports
    let isDone = false
    const work = this.#runPlan()
    void Promise.allSettled([work]).then(() => {
      isDone = true
    })
    while (
      !(await history.clock.runUntil(() => isDone || history.violations.length > 0, PROGRESS_CHECK_MS))
    ) {
      checkProgress(history)
      if (history.now > SIMULATED_MS_MAX) throw new Error(`${history.activity} did not end`)
    }
    history.count('days', Math.round((history.clock.now() - START_AT) / DAY_MS))
    history.endedAt = history.now
    if (isDone) await work
  }

  runCheckers(fail: (checker: string, text: string, kind: FailureKind) => void): void {
    for (const { checker, text, kind } of this.#ports.history.violations) fail(checker, text, kind)
  }

  tooLittleWork(): string | undefined {
    const { counters, violations } = this.#ports.history
    const { attempts = 0 } = counters
    return violations.length === 0 && attempts < ATTEMPTS_MIN ? `${attempts} attempts` : undefined
  }

  async #runPlan(): Promise<void> {
    await this.#fleet.add()
    await this.#application.install()
    await this.#application.scheduleFarAhead(40)
    for (const phase of this.#plan.phases) await this.#runPhase(phase)
    await this.#idle(2, 0)
    await this.#application.probe()
    await this.#application.audit()
  }

  async #runPhase({ operation, idleMonths, hasTraffic }: Phase): Promise<void> {
    const { history, random } = this.#ports
    await this.#idle(
      idleMonths,
      pickOf(random, operation.kind === 'crash-loop' ? [20_000] : [500, 3000, 3000, 20_000]),
    )
    this.#begin(describeOperation(operation))
    history.count(`operation ${operation.kind}`)
    if (hasTraffic) {
      await this.#application.scheduleFarAhead(4)
      await this.#application.startTraffic()
    }
    await history.sleep(random.float() * 1000)
    await this.#operator.perform(operation)
    await this.#fleet.stabilize()
    if (hasTraffic) await this.#application.stopTraffic()
    else await this.#application.audit()
  }

  /** Idles until the monthly schedules have become due `months` times. Their last runs take `lastReportMs`. */
  async #idle(months: number, lastReportMs: number): Promise<void> {
    const { history } = this.#ports
    for (let month = 1; month <= months; month++) {
      this.#begin('an idle month')
      do {
        await this.#application.awaitRuns()
        await history.sleep(SKIP_MARGIN_MS)
      } while (history.dueRuns.length > 0)
      const dueAt = monthAfter(history.clock.now(), 1)
      this.#handlers.reportMs = month === months ? lastReportMs : 0
      this.#application.expectReportsAt(dueAt)
      this.#fleet.skipTime(dueAt - SKIP_MARGIN_MS - history.clock.now())
      await history.sleep(SKIP_MARGIN_MS)
    }
  }

  #begin(activity: string): void {
    const { history, trace } = this.#ports
    const { isMesh, machines } = this.#fleet
    history.activity = `${activity} on ${isMesh ? `a mesh of ${machines.length}` : 'a standalone node'}`
    trace.note(`--- ${history.activity}`)
  }
}
