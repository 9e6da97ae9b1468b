/**
 * Detects simulations that did too little to be meaningful. Without this check, a run with almost no calls or faults
 * would count as a pass.
 */

import { wasNodeRunning } from './checkers/fault-queries.ts'
import { HOURLY_SAMPLES_MIN, longLivedProcesses } from './checkers/hourly-growth.ts'
import { effectiveMsMin } from './fault-schedule.ts'
import { getMeshFault } from './faults/index.ts'
import type { InjectedFault, MeshHistory } from './history.ts'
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
  const [missing] = ineffectiveFaults(plan, history)
  if (missing !== undefined) return `the fault ${missing} did not take effect`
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

/** Returns the promised faults that have not taken effect. */
export function ineffectiveFaults(plan: MeshPlan, history: MeshHistory): string[] {
  return (plan.promisedFaults ?? []).filter(
    name => !history.injectedFaults.some(each => each.fault === name && tookEffect(each, plan, history)),
  )
}

/** Whether the fault lasted long enough, and acted on a running node on each of its sides. */
function tookEffect(
  { fault, nodes, others, from, to }: InjectedFault,
  plan: MeshPlan,
  history: MeshHistory,
): boolean {
  const { hitCounter } = getMeshFault(fault)
  if (hitCounter !== undefined) return history.counters[hitCounter] !== undefined
  if (fault === 'join') return nodes.some(node => wasNodeRunning(history, node, from, to))
  // A start outdates the disk's image, even if the node was down when the image was taken.
  const hasStarted = history.starts.some(({ node, at }) => nodes.includes(node) && at > from && at < to)
  if (fault === 'rollback' && hasStarted) return true
  const until = from + effectiveMsMin(fault, plan.profile)
  const wasRunning = (node: number): boolean =>
    [from, until].every(at => wasNodeRunning(history, node, at, at))
  return to >= Math.floor(until) && [nodes, others].every(side => side.length === 0 || side.some(wasRunning))
}

function minimumWorkFactor(minutes: number): number {
  if (minutes < SHORT_SIMULATION_MINUTES) return SHORT_RUN_WORK_FACTOR
  return minutes < LONG_SIMULATION_MINUTES ? 1 : LONG_RUN_WORK_FACTOR
}
