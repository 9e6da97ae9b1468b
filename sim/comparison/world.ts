/**
 * Tests that a graceful operation changes nothing but timing. One seeded program runs twice: on an undisturbed standalone node, and
 * on a deployment that restarts, scales and drains. The callers' answers, the handlers' effects and the final states must be equal.
 * The comparison has no exemptions.
 */

import type { Node } from '../../src/api/types.ts'
import { isCarillonError } from '../../src/errors.ts'
import type { FailureKind } from '../failures.ts'
import { loadAdapters } from '../instances/world.ts'
import type { LifecyclePorts } from '../lifecycle/fleet.ts'
import { LifecycleHistory } from '../lifecycle/history.ts'
import { type RunOptions, runWorld, type World } from '../run.ts'
import type { SeedResult } from '../seed-runner.ts'
import { pickOf, SeededRandom } from '../seeded-random.ts'
import { EVENTS_PER_YIELD, VirtualClock } from '../virtual-clock.ts'
import { DatabaseDeployment } from './database.ts'
import type { Deployment, Target } from './deployment.ts'
import type { Job } from './handlers.ts'
import { MeshDeployment, Standalone } from './mesh.ts'
import { Observations } from './observations.ts'
import { OPERATOR_STORIES } from './operator-stories.ts'
import { GUARANTEES, listOf, STORIES, type Story } from './program.ts'

export const COMPARISON_MIX = 'comparison'
export const DATABASE_COMPARISON_MIX = 'database-comparison'

const START_AT = Date.UTC(2026, 0, 15)
/** The mean time between two stories of one kind. */
const STORY_INTERVAL_MS = 20_000
const FINISH_MS_MAX = 300_000
const OBSERVATIONS_MIN = 100

type Stories = Readonly<Record<string, Story>>
const ALL_STORIES: Stories = { ...STORIES, ...OPERATOR_STORIES }

type DeploymentKind = new (ports: LifecyclePorts, seen: Observations) => Deployment

export function runComparison(options: Omit<RunOptions, 'minutes'>): Promise<SeedResult> {
  return compare(options, MeshDeployment, ALL_STORIES)
}

export async function runDatabaseComparison(
  options: Omit<RunOptions, 'minutes'>,
  stories = ALL_STORIES,
): Promise<SeedResult> {
  await loadAdapters()
  return compare(options, DatabaseDeployment, stories)
}

function compare(
  options: Omit<RunOptions, 'minutes'>,
  Kind: DeploymentKind,
  stories: Stories,
): Promise<SeedResult> {
  const random = new SeededRandom(`comparison ${options.seed}`)
  const history = new LifecycleHistory(new VirtualClock({ wallMs: START_AT, loopEvery: EVENTS_PER_YIELD }))
  return runWorld(
    options,
    history,
    random.fork('mutant'),
    (trace, storeHook) =>
      new ComparisonWorld({ history, trace, random, storeHook }, options.seed, Kind, stories),
  )
}

class ComparisonWorld implements World {
  readonly #ports: LifecyclePorts
  readonly #seed: number
  readonly #stories: Stories
  readonly #expected = new Observations()
  readonly #seen = new Observations()
  readonly #deployment: Deployment

  constructor(ports: LifecyclePorts, seed: number, Kind: DeploymentKind, stories: Stories) {
    this.#ports = ports
    this.#seed = seed
    this.#stories = stories
    this.#deployment = new Kind(ports, this.#seen)
  }

  async run(): Promise<void> {
    const { history } = this.#ports
    let isDone = false
    const work = this.#runStandalone().then(() => this.#runDeployment())
    void Promise.allSettled([work]).then(() => {
      isDone = true
    })
    await history.clock
      .runUntil(() => isDone || history.violations.length > 0, 3_600_000)
      .finally(() => this.#deployment.dispose?.())
    history.count('observations', this.#seen.count)
    if (isDone) await work
    else if (history.violations.length === 0) throw new Error(`${history.activity} did not end`)
    history.endedAt = history.now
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
    const node = new Standalone(this.#ports, this.#expected)
    await node.start()
    await this.#runProgram(node, this.#expected)
    await this.#readFinalState(node, this.#expected)
    await node.stop()
  }

  async #runDeployment(): Promise<void> {
    const { history } = this.#ports
    const deployment = this.#deployment
    const { random, operations, programMs } = deployment
    this.#begin(`the first start of the ${deployment.name}`)
    await deployment.start()
    const operate = async (): Promise<void> => {
      for (const until = history.now + programMs; history.now < until; ) {
        await history.sleep(random.float() * 5000)
        const [name, operation] = pickOf(random, Object.entries(operations))
        this.#begin(`${name} on a ${deployment.name} of ${deployment.size}`)
        history.count('operations')
        await operation()
      }
    }
    await Promise.all([this.#runProgram(deployment, this.#seen), operate()])
    await this.#readFinalState(deployment, this.#seen)
  }

  async #runProgram(target: Target, seen: Observations): Promise<void> {
    const length = this.#deployment.programMs / STORY_INTERVAL_MS
    const stories = Object.entries(this.#stories).flatMap(([kind, story]) =>
      Array.from({ length }, (_, i) => this.#runStory(target, seen, `${kind}-${i}`, story)),
    )
    await Promise.all(stories)
  }

  async #runStory(target: Target, seen: Observations, tag: string, story: Story): Promise<void> {
    const { history, trace } = this.#ports
    // Both runs of the story draw the same numbers.
    const random = new SeededRandom(`comparison ${this.#seed} ${tag}`)
    await history.sleep(random.float() * this.#deployment.programMs)
    await story({
      tag,
      random,
      guarantee: pickOf(random, GUARANTEES),
      hasDowntime: this.#deployment.hasDowntime,
      sleep: ms => history.sleep(ms),
      now: () => history.clock.now(),
      call: async (act, options) => {
        const from = history.now
        trace.note(`${tag} makes a call`)
        try {
          const answer = await target.call(act, options)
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
      },
    })
  }

  /** Waits until only the dead letters and the weekly schedules remain, and records all tasks and runs. */
  async #readFinalState(target: Target, seen: Observations): Promise<void> {
    const { history } = this.#ports
    const list = <T>(what: string, items: (node: Node) => AsyncIterable<T>): Promise<T[]> =>
      history.within(
        FINISH_MS_MAX,
        `listing the ${what}`,
        target.call(node => listOf(items(node))),
      )
    const listTasks = () => list('tasks', node => node.tasks())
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
    const runs = await list('runs', node => node.runs({ since: START_AT }))
    for (const { name, state, attempt, result, error } of runs)
      seen.add(`run of ${name} with ${JSON.stringify({ state, attempt, result, error: error?.message })}`, 1)
  }

  #begin(activity: string): void {
    const { history, trace } = this.#ports
    history.activity = activity
    trace.note(`--- ${activity}`)
  }
}
