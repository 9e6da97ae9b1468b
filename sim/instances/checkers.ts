/** The invariant checkers of the instance simulation. docs/internals/simulator.md lists their rules. */

import type { RunView } from '../../src/model/task/views.ts'
import type { InstancesHistory, Invocation, ObservedTask, Period } from './history.ts'

export const CONCURRENCY = 2
export const FATAL_HANDLER = 'fatal'
const POISON_CRASHES_MAX = 3
/** How long a call or a due run may wait for handovers. */
const DELAY_MS_MAX = 8000
/** An outcome from this long before a fault may not be stored yet. */
const UNSTORED_MS = 1000

/** `runs` is the task's history after all faults have ended. */
export function checkTask(history: InstancesHistory, task: ObservedTask, runs: readonly RunView[]): void {
  const { number, handler, guarantee, dueAt, id, invocations, notified } = task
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
  const healthy = invocations.filter(each => !isOnVictim(history, each))
  if ((guarantee === 'at-most-once' ? invocations : healthy).length > 1) fail('repeats', 'ran twice')
  if (healthy.length === invocations.length && healthy.some(({ isAborted }) => isAborted))
    fail('repeats', 'was aborted')
  if (handler === 'plain' && first !== undefined && second !== undefined)
    history.recordMax('max ms until a lost attempt restarts', Math.round(second.from - first.until))
  if (id === undefined) return
  if (run === undefined) return fail('durability', 'was acknowledged, but has no run')
  const life = {
    from: dueAt,
    until: (run.endedAt ?? Number.POSITIVE_INFINITY) - history.clock.wallOffset + UNSTORED_MS,
  }
  const hadFault = history.injectedFaults.some(fault => overlap(fault, life))
  const mayBeUnknown = guarantee === 'at-most-once' && hadFault && healthy.length === 0
  const hasResult = run.state === 'completed' && invocations.some(({ instance }) => instance === run.result)
  if (!hasResult && !(run.state === 'unknown' && mayBeUnknown)) fail('outcomes', `is ${run.state}`)
  const { tasks, gapsAt } = history.watched
  if (hasResult && !tasks.has(id) && !gapsAt.some(at => at >= dueAt))
    fail('events', 'is missing in watch() without a gap')
  if (hadFault || history.downtimes.some(each => overlap(each, life))) return
  if (handler === 'plain' && first !== undefined && first.from > dueAt + DELAY_MS_MAX)
    fail('progress', 'started late')
  const mayMissEvent = task.durationMs < UNSTORED_MS || history.shutdowns.some(each => overlap(each, life))
  if (notified.length > 1 || (notified.length === 0 && !mayMissEvent))
    fail('events', `was reported to ${notified.length} nodes`)
}

export function checkCalls(history: InstancesHistory): void {
  for (const call of history.calls) {
    const { what, error, from, until, mayWait } = call
    const text = `${what} on ${describe(call)}`
    if (!Number.isFinite(until)) history.fail('calls', `${text} got no response`, 'liveness')
    if ([...history.injectedFaults, ...history.downtimes].some(each => overlap(each, call))) continue
    if (error !== undefined) history.fail('calls', `${text} failed with ${error}`)
    if (mayWait) continue
    history.recordMax('max ms of a call without a fault', Math.round(until - from))
    if (until - from > DELAY_MS_MAX) history.fail('calls', `${text} was slow`, 'liveness')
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
