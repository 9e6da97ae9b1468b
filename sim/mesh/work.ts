/**
 * Detects simulations that did too little to be meaningful. Without this check, a run with almost no calls or faults
 * would count as a pass.
 */

import { HOURLY_SAMPLES_MIN, longLivedProcesses } from './checkers/hourly-growth.ts'
import type { MeshHistory } from './history.ts'
import { LONG_SIMULATION_MINUTES, type MeshPlan } from './planner.ts'

/**
 * Minimum acknowledged calls per minute for a simulation to count. It is well below the lowest rate observed in sixty
 * 30 s seeds with a 600 ms call gap: 98 calls and 100 attempts.
 */
const CALLS_A_MINUTE_MIN = 20
const ATTEMPTS_A_MINUTE_MIN = 20
/** Scales the minimums for long simulations, which make calls less often. */
const LONG_RUN_WORK_FACTOR = 0.15
/** Shorter simulations get lower minimums, because their call counts vary more. */
const SHORT_SIMULATION_MINUTES = 0.5
const SHORT_RUN_WORK_FACTOR = 0.5

/** Describes what a finished simulation failed to exercise, or returns undefined if it did enough. */
export function tooLittleWork(plan: MeshPlan, history: MeshHistory, minutes: number): string | undefined {
  const { counters } = history
  const injectedCount = history.injectedFaults.length
  const due = plan.strikes.filter(({ atMs }) => atMs < minutes * 60_000).length
  if (injectedCount < due) return `${injectedCount} of ${due} strikes were carried out`
  const started = new Set(history.starts.map(({ node }) => node)).size
  const wanted = plan.nodes.filter(({ isReserve }) => isReserve !== true).length
  if (started < wanted) return `${started} of ${wanted} nodes started`
  if (plan.tasks === undefined) return undefined
  const calls = counters['acknowledged calls'] ?? 0
  // The minimum rates do not apply to an explicit list of calls.
  if (plan.tasks.calls !== undefined)
    return calls === 0 && plan.tasks.calls.length > 0 ? 'no call was acknowledged' : undefined
  const share = minutes * minimumWorkFactor(minutes)
  if (calls < share * CALLS_A_MINUTE_MIN) return `${calls} acknowledged calls in ${minutes} minutes`
  const attempts = counters.attempts ?? 0
  if (attempts < share * ATTEMPTS_A_MINUTE_MIN) return `${attempts} attempts in ${minutes} minutes`
  if (minutes >= HOURLY_SAMPLES_MIN * 60 && longLivedProcesses(history.tasks?.hours ?? []).size === 0)
    return `no process lived for ${HOURLY_SAMPLES_MIN} hours`
  return undefined
}

function minimumWorkFactor(minutes: number): number {
  if (minutes < SHORT_SIMULATION_MINUTES) return SHORT_RUN_WORK_FACTOR
  return minutes < LONG_SIMULATION_MINUTES ? 1 : LONG_RUN_WORK_FACTOR
}
