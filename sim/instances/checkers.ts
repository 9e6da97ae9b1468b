/** The invariant checkers of the instance simulation. docs/internals/simulator.md lists their rules. */

import { LEASE_OPTIONS } from '../../src/adapters/stores/databases/slot-search.ts'
import { LEASE_MS } from '../../src/adapters/stores/databases/slots.ts'
import type { Guarantee } from '../../src/model/task/policy/policy.ts'
import type { RunView } from '../../src/model/task/views.ts'
import type {
  Fault,
  InstancesHistory,
  Invocation,
  ObservedSchedule,
  ObservedTask,
  Period,
} from './history.ts'

export const CONCURRENCY = 2
export const FATAL_HANDLER = 'fatal'
/** The interval of the recurring tasks. */
export const INTERVAL_MS = 3000
const POISON_CRASHES_MAX = 3
/** How long a call or a due run may wait for handovers. */
const DELAY_MS_MAX = 8000
/** An outcome from this long before a fault may not be stored yet. */
const UNSTORED_MS = 1000
const RUN_IN_TRANSIT_MS = 100

/** `runs` is the task's history after all faults have ended. */
export function checkTask(history: InstancesHistory, task: ObservedTask, runs: readonly RunView[]): void {
  const { number, handler, guarantee, dueAt, id, invocations } = task
  const [run] = runs
  const [first, second] = invocations
  const fail = (checker: string, text: string): void =>
    history.fail(
      checker,
      `t${number} (${handler}, ${guarantee}, due at ${Math.round(dueAt)}) ${text}: ${invocations.map(describe).join(', ')}`,
      checker === 'progress' ? 'liveness' : 'safety',
    )
  if (handler === FATAL_HANDLER) {
    if (invocations.length > POISON_CRASHES_MAX || run?.state !== 'failed') fail('poison', `is ${run?.state}`)
    return
  }
  checkRepeats(history, guarantee, invocations, fail)
  if (handler === 'plain' && first !== undefined && second !== undefined)
    history.recordMax('max ms until a lost attempt restarts', Math.round(second.from - first.until))
  if (id === undefined) return
  if (run === undefined) return fail('durability', 'was acknowledged, but has no run')
  const life = lifetimeOf(history, dueAt, run)
  const hasResult = run.state === 'completed' && invocations.some(({ instance }) => instance === run.result)
  if (!hasResult && !isExcusedAsUnknown(history, task, run)) fail('outcomes', `is ${run.state}`)
  const { tasks, gapsAt } = history.watched
  if (hasResult && !tasks.has(id) && !gapsAt.some(at => at >= dueAt))
    fail('events', 'is missing in watch() without a gap')
  if (
    handler === 'plain' &&
    first !== undefined &&
    isLate(delaysOf(history, first, task.caller), dueAt, first.from)
  )
    fail('progress', 'started late')
  // A standby receives only the events of its own runs.
  const mayLoseEvent = (each: Fault): boolean =>
    overlap(each, life) &&
    (each.part !== 'standby' || invocations.some(({ instance }) => each.victims.includes(instance)))
  if (history.injectedFaults.some(mayLoseEvent) || history.downtimes.some(each => overlap(each, life))) return
  const notified = history.notified.get(id) ?? []
  const mayMissEvent = history.shutdowns.some(mayLoseEvent)
  if (notified.length > 1 || (notified.length === 0 && !mayMissEvent))
    fail('events', `was reported to ${notified.length} nodes`)
}

/** No run starts once the schedulers can know of an outage. A silent database shows only when the lease expires. */
export function checkOutage(history: InstancesHistory, outage: Period, isSilent: boolean): void {
  const knownAt = outage.from + (isSilent ? LEASE_MS : LEASE_OPTIONS.renewMs) + RUN_IN_TRANSIT_MS
  // A workflow that is already running may begin its step.
  const starts = [
    ...history.tasks.flatMap(({ handler, invocations }) => (handler === 'workflow' ? [] : invocations)),
    ...history.schedules.flatMap(({ invocations }) => [...invocations.values()].flat()),
  ]
  const late = starts.filter(({ from }) => from > knownAt && from < outage.until)
  if (late.length > 0)
    history.fail('leases', `runs started during an outage: ${late.map(describe).join(', ')}`)
}

/** Returns the occurrences up to `until`, in epoch ms. */
export function occurrencesOf({ start }: ObservedSchedule, until: number): number[] {
  return Array.from(
    { length: Math.floor((until - start) / INTERVAL_MS) + 1 },
    (_, i) => start + i * INTERVAL_MS,
  )
}

/** Checks the occurrences up to `until`, in epoch ms. `runs` is the task's history after all faults have ended. */
export function checkSchedule(
  history: InstancesHistory,
  schedule: ObservedSchedule,
  until: number,
  runs: readonly RunView[],
): void {
  const { guarantee, start } = schedule
  for (const at of schedule.invocations.keys())
    if (at < start || (at - start) % INTERVAL_MS !== 0)
      history.fail('recurrence', `${at} is no occurrence of the ${guarantee} schedule`)
  for (const at of occurrencesOf(schedule, until)) {
    const invocations = schedule.invocations.get(at) ?? []
    const dueAt = at - history.clock.wallOffset
    const fail = (checker: string, text: string): void =>
      history.fail(
        checker,
        `the ${guarantee} occurrence at ${Math.round(dueAt)} ${text}: ${invocations.map(describe).join(', ')}`,
      )
    checkRepeats(history, guarantee, invocations, fail)
    const run = runs.find(({ scheduledAt }) => scheduledAt === at)
    const [first] = invocations
    if (isExcusedAsUnknown(history, { guarantee, dueAt, invocations }, run)) continue
    if (first === undefined || run?.state !== 'completed') fail('recurrence', `is ${run?.state ?? 'missing'}`)
    else if (first.from < dueAt - 1) fail('recurrence', 'started early')
    else if (isLate(delaysOf(history, first), dueAt, first.from)) fail('recurrence', 'started late')
  }
}

function checkRepeats(
  history: InstancesHistory,
  guarantee: Guarantee,
  invocations: readonly Invocation[],
  fail: (checker: string, text: string) => void,
): void {
  const healthy = invocations.filter(each => !isOnVictim(history, each))
  if ((guarantee === 'at-most-once' ? invocations : healthy).length > 1) fail('repeats', 'ran twice')
  if (healthy.length === invocations.length && healthy.some(({ isAborted }) => isAborted))
    fail('repeats', 'was aborted')
}

/** A fault may leave an at-most-once run `unknown`, unless a healthy instance has started the run. */
function isExcusedAsUnknown(
  history: InstancesHistory,
  { guarantee, dueAt, invocations }: Pick<ObservedTask, 'guarantee' | 'dueAt' | 'invocations'>,
  run: RunView | undefined,
): boolean {
  if (run?.state !== 'unknown' || guarantee !== 'at-most-once') return false
  const life = lifetimeOf(history, dueAt, run)
  return (
    history.injectedFaults.some(fault => overlap(fault, life)) &&
    invocations.every(each => isOnVictim(history, each))
  )
}

function lifetimeOf({ clock }: InstancesHistory, dueAt: number, { endedAt }: RunView): Period {
  return { from: dueAt, until: (endedAt ?? Number.POSITIVE_INFINITY) - clock.wallOffset + UNSTORED_MS }
}

/**
 * Returns the disturbances that can have delayed the first handler call of a run without a limit. A standby delays only
 * a run that it scheduled, that it started, or that lost an earlier attempt before any handler saw that attempt.
 */
function delaysOf(history: InstancesHistory, { instance, attempt }: Invocation, caller?: string): Period[] {
  const mayDelay = ({ part, victims }: Fault): boolean =>
    part !== 'standby' || victims.some(name => name === caller || name === instance || attempt !== 1)
  return [...history.injectedFaults.filter(mayDelay), ...history.downtimes]
}

/** Whether a wait took too long. The wait starts over at the end of each disturbance that begins in time. */
function isLate(disturbances: readonly Period[], from: number, until: number): boolean {
  let limit = from + DELAY_MS_MAX
  for (const each of disturbances.toSorted((a, b) => a.from - b.from))
    if (each.from <= limit) limit = Math.max(limit, each.until + DELAY_MS_MAX)
  return until > limit
}

export function checkCalls(history: InstancesHistory): void {
  for (const call of history.calls) {
    const { what, error, from, until, mayWait } = call
    const text = `${what} on ${describe(call)}`
    if (!Number.isFinite(until)) history.fail('calls', `${text} got no response`, 'liveness')
    // A standby's fault affects only its own calls. A scheduler's fault delays the other calls, but fails none.
    const isOwn = ({ victims }: Fault): boolean => victims.includes(call.instance)
    const faults = history.injectedFaults.filter(each => each.part !== 'standby' || isOwn(each))
    const delays = [...faults, ...history.downtimes]
    const outages = [...faults.filter(each => each.part !== 'scheduler' || isOwn(each)), ...history.downtimes]
    if (error !== undefined && !outages.some(each => overlap(each, call)))
      history.fail('calls', `${text} failed with ${error}`)
    if (mayWait) continue
    if (!delays.some(each => overlap(each, call)))
      history.recordMax('max ms of a call without a fault', Math.round(until - from))
    if (Number.isFinite(until) && isLate(delays, from, until))
      history.fail('calls', `${text} was slow`, 'liveness')
  }
}

export function checkLimits(history: InstancesHistory): void {
  const limited = history.invocations.filter(each => each.limit !== undefined && !isOnVictim(history, each))
  for (const { limit, from } of limited) {
    const running = limited.filter(each => each.limit === limit && each.from <= from && from < each.until)
    if (running.length > CONCURRENCY)
      history.fail('limits', `"${limit}" was exceeded: ${running.map(describe).join(', ')}`)
  }
}

function isOnVictim({ injectedFaults }: InstancesHistory, { instance, from, until }: Invocation): boolean {
  return injectedFaults.some(
    fault => fault.victims.includes(instance) && overlap(fault, { from, until: until + UNSTORED_MS }),
  )
}

function overlap(a: Period, b: Period): boolean {
  return a.from <= b.until && b.from <= a.until
}

function describe({ instance, from, until }: Period & { readonly instance: string }): string {
  return `${instance} from ${Math.round(from)} to ${Math.round(until)}`
}
