/**
 * Tests that a graceful operation changes nothing but timing. One seeded program runs twice: on an undisturbed standalone node, and
 * on a mesh that restarts, deploys, grows and drains. The callers' answers, the handlers' effects and the final states must be equal.
 * The comparison has no exemptions.
 */

import type { Node } from '../../src/api/types.ts'
import { DEFAULT_OPTIONS, type EngineOptions } from '../../src/engine/config.ts'
import { isCarillonError } from '../../src/errors.ts'
import type { FailureKind } from '../failures.ts'
import { drawEngineOptions, withMemoryBudget } from '../lifecycle/engine-options.ts'
import { Fleet, type LifecyclePorts } from '../lifecycle/fleet.ts'
import { LifecycleHistory } from '../lifecycle/history.ts'
import { type RunOptions, runWorld, type World } from '../run.ts'
import type { SeedResult } from '../seed-runner.ts'
import { pickOf, SeededRandom } from '../seeded-random.ts'
import { EVENTS_PER_YIELD, VirtualClock } from '../virtual-clock.ts'
import { createHandlers, type Job, LONG_HANDLER } from './handlers.ts'
import { Observations } from './observations.ts'
import { OPERATIONS } from './operations.ts'
import { GUARANTEES, listOf, STORIES, type Story } from './program.ts'

export const COMPARISON_MIX = 'comparison'

const START_AT = Date.UTC(2026, 0, 15)
/** Stories and operations begin during this time. */
const PROGRAM_MS = 60_000
const STORIES_PER_KIND = 3
const FINISH_MS_MAX = 300_000
const OBSERVATIONS_MIN = 100

export async function runComparison(options: Omit<RunOptions, 'minutes'>): Promise<SeedResult> {
  const random = new SeededRandom(`comparison ${options.seed}`)
  const history = new LifecycleHistory(new VirtualClock({ wallMs: START_AT, loopEvery: EVENTS_PER_YIELD }))
  return runWorld(
    options,
    history,
    random.fork('mutant'),
    (trace, storeHook) => new ComparisonWorld({ history, trace, random, storeHook }, options.seed),
  )
}

class ComparisonWorld implements World {
  readonly #ports: LifecyclePorts
  readonly #seed: number
  readonly #expected = new Observations()
  readonly #seen = new Observations()

  constructor(ports: LifecyclePorts, seed: number) {
    this.#ports = ports
    this.#seed = seed
  }

  async run(): Promise<void> {
    const { history } = this.#ports
    let isDone = false
    const work = this.#runStandalone().then(() => this.#runMesh())
    void Promise.allSettled([work]).then(() => {
      isDone = true
    })
    await history.clock.runUntil(() => isDone || history.violations.length > 0, 3_600_000)
    history.endedAt = history.now
    history.count('observations', this.#seen.count)
    if (isDone) await work
    else if (history.violations.length === 0) throw new Error(`${history.activity} did not end`)
  }

  runCheckers(fail: (checker: string, text: string, kind: FailureKind) => void): void {
    const { violations } = this.#ports.history
    for (const { checker, text, kind } of violations) fail(checker, text, kind)
    if (violations.length === 0)
      for (const text of this.#seen.differencesFrom(this.#expected)) fail('comparison', text, 'safety')
  }

  tooLittleWork(): string | undefined {
    const { count } = this.#expected
    return this.#ports.history.violations.length === 0 && count < OBSERVATIONS_MIN
      ? `${count} observations`
      : undefined
  }

  async #runStandalone(): Promise<void> {
    this.#begin('the standalone run')
    const fleet = this.#createFleet('standalone', DEFAULT_OPTIONS, this.#expected)
    await fleet.add()
    await this.#runProgram(fleet, this.#expected)
    await this.#readFinalState(fleet, this.#expected)
    for (const machine of fleet.machines) await fleet.stop(machine, 'close')
  }

  async #runMesh(): Promise<void> {
    const { history } = this.#ports
    const random = this.#ports.random.fork('operations')
    const drawn = drawEngineOptions(random)
    // The history keeps its production caps, because they apply per node.
    const { history: results, past } = DEFAULT_OPTIONS.store
    const ranges = pickOf(random, [4, 8, 8, 16, 16, 16, 16, 32, 32, 256])
    const engine = { ...drawn, store: { ...drawn.store, history: results, past, ranges } }
    const hasTinyBudget = random.float() < 0.5
    const fleet = this.#createFleet(
      'mesh',
      hasTinyBudget ? withMemoryBudget(engine, 2 ** 20) : engine,
      this.#seen,
    )
    fleet.isMesh = true
    fleet.eventMs = pickOf(random, [0, 0.1, 1])
    this.#begin('the first start of the mesh')
    for (let count = pickOf(random, [3, 3, 3, 4, 5]); count > 0; count--) await fleet.add()
    await fleet.stabilize()
    const operate = async (): Promise<void> => {
      for (const until = history.now + PROGRAM_MS; history.now < until; ) {
        await history.sleep(random.float() * 5000)
        const [name, operation] = pickOf(random, Object.entries(OPERATIONS))
        this.#begin(`${name} on a mesh of ${fleet.machines.length}`)
        await operation(fleet, random)
      }
    }
    await Promise.all([this.#runProgram(fleet, this.#seen), operate()])
    await this.#readFinalState(fleet, this.#seen)
  }

  #createFleet(name: string, engine: EngineOptions, seen: Observations): Fleet {
    const { history, random } = this.#ports
    const handlers = createHandlers(seen, ms => history.sleep(ms))
    const { [LONG_HANDLER]: _, ...others } = handlers
    const fleet: Fleet = new Fleet({ ...this.#ports, random: random.fork(name) }, engine, machine =>
      machine === fleet.machines[0] ? handlers : others,
    )
    return fleet
  }

  async #runProgram(fleet: Fleet, seen: Observations): Promise<void> {
    const stories = Object.entries(STORIES).flatMap(([kind, story]) =>
      Array.from({ length: STORIES_PER_KIND }, (_, i) => this.#runStory(fleet, seen, `${kind}-${i}`, story)),
    )
    await Promise.all(stories)
  }

  async #runStory(fleet: Fleet, seen: Observations, tag: string, story: Story): Promise<void> {
    const { history, trace } = this.#ports
    // Both runs of the story draw the same numbers.
    const random = new SeededRandom(`comparison ${this.#seed} ${tag}`)
    await history.sleep(random.float() * PROGRAM_MS)
    const callOn = async <T>(node: unknown, act: (node: Node) => Promise<T>): Promise<T | undefined> => {
      const from = history.now
      trace.note(`${tag} makes a call`)
      try {
        const answer = await act(node as Node)
        seen.add(`answers to ${tag}`, answer)
        return answer
      } catch (error) {
        if (!isCarillonError(error)) throw error
        // The program has no invalid call, so an error in both runs would be a bug too.
        history.fail('calls', `a call of ${tag} failed (${error.code}: ${error.message})`, 'liveness')
        return undefined
      } finally {
        history.recordMax('max call ms', Math.round(history.now - from))
      }
    }
    await story({
      ...{ tag, random, guarantee: pickOf(random, GUARANTEES) },
      sleep: ms => history.sleep(ms),
      now: () => history.clock.now(),
      call: act => callOn(fleet.pickNode(), act),
      converse: act => callOn(fleet.machines[0]?.api, act),
    })
  }

  /** Waits until only the dead letters and the weekly schedules remain, and records all tasks and runs. */
  async #readFinalState(fleet: Fleet, seen: Observations): Promise<void> {
    const { history } = this.#ports
    const listTasks = () => fleet.call('listing the tasks', node => listOf(node.tasks()))
    let open: readonly string[] = []
    const isFinished = async (): Promise<boolean> => {
      await history.sleep(5000)
      open = (await listTasks()).flatMap(({ id, state, nextAt }) =>
        state === 'dead' || (nextAt ?? 0) > history.clock.now() + 3_600_000 ? [] : `${id} is ${state}`,
      )
      return open.length === 0
    }
    await history.within(FINISH_MS_MAX, () => `finishing (${open.join(', ')})`, history.until(isFinished))
    // A follow-up is not listed until it has been delivered.
    await history.sleep(5000)
    for (const { name, state, payload } of await listTasks()) {
      const { tag, value } = payload as Job
      seen.add(`final state of ${tag}`, { name, state, value })
    }
    const runs = await fleet.call('listing the runs', node => listOf(node.runs({ since: START_AT })))
    for (const { name, state, attempt, result, error } of runs)
      seen.add(`run of ${name} with ${JSON.stringify({ state, attempt, result, error: error?.message })}`, 1)
  }

  #begin(activity: string): void {
    const { history, trace } = this.#ports
    history.activity = activity
    trace.note(`--- ${activity}`)
  }
}
