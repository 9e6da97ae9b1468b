/**
 * Checks what each side may and must do while a fault lasts. The checkers do not ask the engines which nodes vote, so
 * they call a side a minority only if no choice of voters could give that side a majority.
 */

import { TIMINGS } from '../../../src/protocols/membership/timings.ts'
import type { InjectedFault, MeshHistory } from '../history.ts'
import { MISSING_LINK_MIX } from '../mixes.ts'
import type { MeshPlan } from '../planner.ts'
import type { TaskHistory } from '../tasks/task-history.ts'
import { formatSeconds, type MeshChecker } from './checker.ts'
import { decidesOnBothSides, overloadDelayMs, wasNodeRunning } from './fault-queries.ts'

/** An acknowledged change of a task, the start of an attempt, or a workflow's advance from one step to the next. */
interface Decision {
  readonly node: number
  /** The decision was made between `since` and `at`. */
  readonly since: number
  readonly at: number
  readonly what: string
}

/** Faults that separate `nodes` from `others` without interruption. */
const SPLITS: readonly string[] = ['halves', 'isolate']
/** A node notices within this many probe intervals that it has lost its majority. */
const NOTICE_PROBES = 3
/** The majority serves all ranges within this many probe intervals. */
const TAKEOVER_PROBES = 15
/** A relay replaces a broken link that is in use within this time. */
const RELAY_TAKEOVER_MS_MAX = 5000
/** A new mesh has all its voters after this many probe intervals. */
const ELECTION_PROBES = 5
/** Time for the majority to acknowledge a task and start its run. */
const PROGRESS_MS_MAX = 5000

/** At most one side of a partition decides, and never a minority. */
export const minorityChecker: MeshChecker = {
  name: 'minority',
  check(history, plan, fail) {
    const { tasks } = history
    if (tasks === undefined) return
    const decisions = [...acknowledgedChanges(tasks), ...attemptStarts(tasks), ...workflowAdvances(tasks)]
    for (const { split, noticedAt } of noticedSplits(history, plan)) {
      const { nodes, others, to } = split
      const during = decisions.filter(({ since, at }) => since > noticedAt && at < to)
      history.count('decisions during partitions', during.length)
      const [one, other, ofMinority] = [nodes, others, minorityOf(history, plan, split) ?? []].map(side =>
        during.find(({ node }) => side.includes(node)),
      )
      if (ofMinority !== undefined) fail(`${describe(ofMinority)} in the minority of ${describeFault(split)}`)
      else if (one !== undefined && other !== undefined)
        fail(`${describe(one)}, and ${describe(other)}, on different sides of ${describeFault(split)}`)
    }
  },
}

/** Returns the partitions in which only one side may decide, each with the time by which all nodes have noticed it. */
export function noticedSplits(
  history: MeshHistory,
  plan: MeshPlan,
): Array<{ readonly split: InjectedFault; readonly noticedAt: number }> {
  if (plan.isKeptOnce === true || decidesOnBothSides(plan)) return []
  return history.injectedFaults.flatMap(split => {
    const { fault, nodes, others, from, to } = split
    const affected = [...nodes, ...others]
    // A node that joined later reaches both sides.
    const isBridged = history.starts.some(
      ({ node }) => !affected.includes(node) && wasNodeRunning(history, node, from, to),
    )
    if (!SPLITS.includes(fault) || isBridged) return []
    const lateMs = Math.max(...affected.map(node => overloadDelayMs(history, node, from, from)))
    return { split, noticedAt: from + NOTICE_PROBES * TIMINGS[plan.profile].probeMs + lateMs }
  })
}

/**
 * While a minority is unreachable, the other nodes accept and run every new named task. Either node of a pair does so
 * too. While links are missing but one node reaches all others, all nodes do. The rule applies to a simulation's first fault, until another fault begins.
 */
export const progressChecker: MeshChecker = {
  name: 'progress',
  check(history, plan, fail) {
    const { probes = [], probeStarts } = history.tasks?.decisions ?? {}
    const [first, second] = history.injectedFaults
    if (first === undefined || plan.isKeptOnce === true || plan.nodes.length < 2) return
    const expected = expectedProgress(history, plan, first)
    if (expected === undefined) return
    const { minority, since } = expected
    const until = Math.min(first.to, second?.from ?? first.to) - PROGRESS_MS_MAX
    for (const { id, method, node, sentAt, at, error } of probes) {
      if (method !== 'schedule' || minority.includes(node) || sentAt < since || sentAt > until) continue
      history.count('probes of the majority')
      const doneAt = Math.max(at, probeStarts?.get(id)?.at ?? Number.POSITIVE_INFINITY)
      if (error === undefined && doneAt <= sentAt + PROGRESS_MS_MAX) continue
      const outcome = error === undefined ? 'did not run in time' : `failed with ${error}`
      fail(
        `${id} was sent to n${node} at ${formatSeconds(sentAt)}, and ${outcome} during ${describeFault(first)}`,
        'liveness',
      )
    }
  },
}

/** Returns from when all nodes outside `minority` must make progress, or undefined if the fault allows none. */
function expectedProgress(
  history: MeshHistory,
  plan: MeshPlan,
  fault: InjectedFault,
): { readonly minority: readonly number[]; readonly since: number } | undefined {
  if (plan.mix === MISSING_LINK_MIX || fault.fault === 'bridge')
    return { minority: [], since: fault.from + RELAY_TAKEOVER_MS_MAX }
  if (!['halves', 'crash', 'power-cut'].includes(fault.fault)) return undefined
  const minority = fault.fault === 'halves' ? minorityOf(history, plan, fault) : fault.nodes
  if (minority === undefined || !hadAllVoters(history, plan, fault)) return undefined
  return { minority, since: fault.from + TAKEOVER_PROBES * TIMINGS[plan.profile].probeMs }
}

/** Returns the side that cannot have a majority of the voters. In an intact mesh of five or more, that is usually two nodes. */
function minorityOf(
  history: MeshHistory,
  plan: MeshPlan,
  split: InjectedFault,
): readonly number[] | undefined {
  const { nodes, others } = split
  const isIntact = nodes.length + others.length >= 5 && hadAllVoters(history, plan, split)
  const zonesOf = (some: readonly number[]): number[][] => [
    ...Map.groupBy(some, node => plan.nodes[node]?.zone).values(),
  ]
  const zones = zonesOf([...nodes, ...others])
  // If one of three zones would have three of five voters, each zone gets one voter (docs/internals/raft.md, V2).
  const hasOneVoterPerZone = zones.length === 3 && zones.filter(({ length }) => length > 1).length === 1
  const isMinority = (side: readonly number[]): boolean =>
    side.length <= 1 || (isIntact && (hasOneVoterPerZone ? zonesOf(side).length === 1 : side.length === 2))
  return [nodes, others].find(isMinority)
}

function hadAllVoters(
  { injectedFaults, tasks }: MeshHistory,
  { profile }: MeshPlan,
  fault: InjectedFault,
): boolean {
  return (
    fault === injectedFaults[0] &&
    fault.from > (tasks?.beganAt ?? 0) + ELECTION_PROBES * TIMINGS[profile].probeMs
  )
}

function* acknowledgedChanges({ stories, audit, decisions }: TaskHistory): Iterable<Decision> {
  const isChange = (method: string, value: unknown): boolean =>
    method === 'pause' || method === 'skip' || value === true || value === 'created' || value === 'replaced'
  for (const { id, calls } of [...(audit?.tasks.values() ?? []), ...(decisions?.tasks ?? [])])
    for (const { method, sentAt: since, replies } of calls)
      for (const { node, at, error, value } of replies)
        if (error === undefined && isChange(method, value))
          yield { node, since, at, what: `acknowledges ${method} ${id}` }
  for (const { id, ops } of stories.values())
    for (const { method, sentAt: since, answers } of ops)
      for (const { node, at, code } of answers)
        if (['created', 'replaced', 'done'].includes(code) && isChange(method, code))
          yield { node, since, at, what: `acknowledges ${method} ${id}` }
}

/** No task of the simulation is tied to a host. */
function* attemptStarts({ stories }: TaskHistory): Iterable<Decision> {
  for (const { attempts } of stories.values())
    for (const { client: node, runId, receivedAt, startedAt: at } of attempts)
      yield { node, since: receivedAt, at, what: `starts ${runId}` }
}

/** A cut-off node may execute the next step of each branch, but no step after that. */
function* workflowAdvances({ steps }: TaskHistory): Iterable<Decision> {
  // Concurrent steps have keys such as `3.0` and `3.1`.
  const stageOf = (key: string): string | undefined => key.split('.')[0]
  for (const entries of Map.groupBy(steps?.entries ?? [], ({ node, runId }) => `${node} ${runId}`).values()) {
    const begun = entries
      .flatMap(({ node, runId, notes }) => notes.map(note => ({ ...note, node, runId })))
      .filter(({ kind }) => kind === 'begins')
      .sort((a, b) => a.at - b.at)
    for (const [index, { node, runId, at, key }] of begun.entries()) {
      const before = begun[index - 1]
      if (before !== undefined && stageOf(before.key) !== stageOf(key))
        yield { node, since: before.at, at, what: `advances ${runId} from step "${before.key}" to "${key}"` }
    }
  }
}

function describe({ node, what, at }: Decision): string {
  return `n${node} ${what} at ${formatSeconds(at)}`
}

function describeFault({ fault, nodes, others, from, to }: InjectedFault): string {
  return `${fault} ${nodes} | ${others} from ${formatSeconds(from)} to ${formatSeconds(to)}`
}
