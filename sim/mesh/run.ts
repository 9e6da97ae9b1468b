/** Runs one mesh simulation and its checkers. The options fully determine the result. */

import { RandomStreams } from '../random-streams.ts'
import { type RunOptions, runWorld } from '../run.ts'
import type { SeedResult } from '../seed-runner.ts'
import { recordMesh } from '../viewer/mesh-recording.ts'
import { EVENTS_PER_YIELD, VirtualClock } from '../virtual-clock.ts'
import { meshCheckers } from './checkers/index.ts'
import { MeshHistory } from './history.ts'
import { describePlan, type MeshPlan, planMesh } from './planner.ts'
import type { PlannedCall } from './tasks/planned-calls.ts'
import { tooLittleWork } from './work.ts'
import { MeshWorld } from './world.ts'

interface MeshRunOptions extends RunOptions {
  readonly mix: string
  readonly nodes?: number | undefined
  readonly partitions?: MeshPlan['partitions']
  /** Whether to include the clients' calls in the result, for the shrinker. */
  readonly keepsCalls?: boolean | undefined
}

export interface MeshResult extends SeedResult {
  readonly calls?: readonly PlannedCall[]
}

export function runMesh(options: MeshRunOptions): Promise<MeshResult> {
  return runPlan(planMesh(options), options)
}

/** Runs a mesh simulation and its checkers. The plan comes from a seed or from a scenario file. */
export async function runPlan(
  plan: MeshPlan,
  options: Omit<MeshRunOptions, 'mix' | 'nodes' | 'partitions'>,
): Promise<MeshResult> {
  const random = new RandomStreams(`mesh ${options.seed}`)
  const { wallMs, extendedMinutes: minutes = options.minutes } = plan
  const clock = new VirtualClock({
    monotonicMs: Math.floor(random.float() * 1e6),
    loopEvery: EVENTS_PER_YIELD,
    ...(wallMs === undefined ? {} : { wallMs }),
  })
  const history = new MeshHistory(clock)
  let calls: readonly PlannedCall[] = []
  const result = await runWorld(options, history, random.fork('mutant'), (trace, storeHook) => {
    const world = new MeshWorld(plan, { clock, trace, history, random, storeHook })
    return {
      run: () =>
        world.run(minutes * 60_000).finally(() => {
          if (options.keepsCalls === true) calls = world.calls
        }),
      runCheckers: fail => {
        for (const { name, check } of meshCheckers(world.falseAlarmWindowMs))
          check(history, plan, (text, kind) => fail(name, text, kind))
      },
      tooLittleWork: () => tooLittleWork(plan, history, minutes),
      recording: () => recordMesh(history, plan, trace.notes),
    }
  })
  return { ...result, drawn: describePlan(plan), ...(options.keepsCalls === true ? { calls } : {}) }
}
