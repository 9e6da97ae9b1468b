/**
 * The invariant checkers of the replication explorer. They use only the recorded history and the members' final states.
 */

import { parseRunId } from '../../src/model/task/ids/ids.ts'
import { hasEnded } from '../../src/model/task/merge.ts'
import type { Cluster } from './cluster.ts'
import type { Mix } from './environment.ts'
import type { Completion, Op, RunStart } from './history.ts'

export function checkInvariants(world: Cluster, when: 'healed' | 'end'): string[] {
  if (when === 'healed') return checkSingleOwner(world)
  return [
    ...checkSingleOwner(world),
    ...checkConvergence(world),
    ...checkResponses(world),
    ...checkDurability(world),
    ...checkFollowUps(world),
    ...checkCancellations(world),
    ...checkNotFound(world),
    ...checkNoDuplicates(world),
    ...checkCreatedOnce(world),
    ...checkFencing(world),
  ]
}

/** Invariant A8: each range has exactly one active owner. */
function checkSingleOwner(world: Cluster): string[] {
  const violations: string[] = []
  for (let range = 0; range < world.options.ranges; range++) {
    const armed = world.runningMembers().filter(({ process }) => process?.acting.has(range))
    if (armed.length !== 1)
      violations.push(`A8: range ${range} has ${armed.length} owners (${armed.map(s => s.disk.store)})`)
  }
  return violations
}

/** Checks that all replicas of a range have the same records, and that no other member has any. */
function checkConvergence(world: Cluster): string[] {
  const violations: string[] = []
  for (let range = 0; range < world.options.ranges; range++) {
    const states = new Map<string, string>()
    for (const { disk, process } of world.runningMembers()) {
      if (process === undefined) continue
      const list = process.replication.view.list(range)
      const live = [...process.records.of(range).values()].filter(record => !hasEnded(record))
      if (!list.includes(disk.store)) {
        if (process.records.of(range).size > 0)
          violations.push(`custody: ${disk.store} still holds range ${range}`)
        continue
      }
      const texts = live
        .map(record => `${record.id} ${process.records.canonical(record, world.prunes)}`)
        .sort()
      states.set(disk.store, texts.join('\n'))
    }
    const [first, ...rest] = [...states]
    for (const [store, text] of rest) {
      if (text === first?.[1]) continue
      const mine = new Set(first?.[1].split('\n'))
      const others = new Set(text.split('\n'))
      const ids = [...mine]
        .filter(line => !others.has(line))
        .concat([...others].filter(line => !mine.has(line)))
      const names = [...new Set(ids.map(line => line.split(' ')[0]))]
      violations.push(`convergence: range ${range} differs between ${first?.[0]} and ${store}: ${names}`)
    }
  }
  return violations
}

function checkResponses(world: Cluster): string[] {
  return world.history.ops
    .filter(op => Number.isNaN(op.answeredAt))
    .map(op => `liveness: ${op.kind} of ${op.id} (request ${op.request}) has no answer`)
}

function opsByTaskId(world: Cluster): Map<string, Op[]> {
  const byId = new Map<string, Op[]>()
  for (const op of world.history.ops) {
    const ops = byId.get(op.id)
    if (ops === undefined) byId.set(op.id, [op])
    else ops.push(op)
  }
  return byId
}

/** Whether the two calls may have been acknowledged on different sides of a partition, which makes them concurrent. */
function isAcrossPartition({ options }: Cluster, op: Op, last: Op): boolean {
  return hasPartitions(options.mix) && op.outcome === 'done' && op.list !== last.list
}

/** Acknowledged tasks run to completion, unless they were cancelled, paused or replaced. */
function checkDurability(world: Cluster): string[] {
  const violations: string[] = []
  const done = new Set(world.history.completions.map(({ id, instant }) => `${id} ${instant}`))
  for (const [id, ops] of opsByTaskId(world)) {
    const last = ops
      .filter(op => op.kind === 'create' && op.outcome === 'done')
      .sort((a, b) => b.invokedAt - a.invokedAt)[0]
    if (last === undefined) continue
    const others = ops.filter(
      op =>
        op !== last &&
        op.kind !== 'trigger' &&
        (Number.isNaN(op.answeredAt) ||
          op.answeredAt >= last.invokedAt ||
          op.kind === 'pause' ||
          isAcrossPartition(world, op, last)),
    )
    // If there are concurrent or later operations, any of them may win.
    if (others.length > 0) continue
    // An unsure owner (one activated without a quorum) may have missed an earlier call, whose version can win the
    // merge.
    if (world.history.unsure > 0 && ops.some(op => op !== last && op.kind !== 'trigger')) continue
    for (const instant of last.instants) {
      if (!done.has(`${id} ${instant}`))
        violations.push(`durability: occurrence ${instant} of ${id} never finished`)
    }
  }
  return violations
}

function checkFollowUps(world: Cluster): string[] {
  const done = new Set(world.history.completions.map(({ id }) => id))
  const violations: string[] = []
  for (const { id, ackedAt, followUps } of world.history.completions) {
    if (Number.isNaN(ackedAt)) continue
    for (const each of followUps) if (!done.has(each)) violations.push(`follow-up ${each} of ${id} never ran`)
  }
  return violations
}

/**
 * Whether the owner that started a run must have had an acknowledged change. It must if it activated with a quorum
 * after the acknowledgement. The exception is a change acknowledged under a replica list that existed only on the other
 * side of a partition.
 */
function ownerMustHaveSeenChange(world: Cluster, start: RunStart, ackedAt: number, list: string): boolean {
  if (start.unsure || !(start.actingSince > ackedAt)) return false
  return !hasPartitions(world.options.mix) || (start.lists.get(list) ?? Number.NEGATIVE_INFINITY) >= ackedAt
}

function hasPartitions(mix: Mix): boolean {
  return mix === 'cuts' || mix === 'storm' || mix === 'parts' || mix === 'clogs'
}

function checkCancellations(world: Cluster): string[] {
  const violations: string[] = []
  for (const op of world.history.ops) {
    if (op.kind !== 'cancel' || op.outcome !== 'done' || Number.isNaN(op.life)) continue
    const later = world.history.ops.some(
      other => other.id === op.id && other.kind === 'create' && !(other.answeredAt < op.invokedAt),
    )
    if (later || mayBeCreatedTwice(world, op.id)) continue
    for (const start of world.history.starts) {
      if (start.id !== op.id || start.life !== op.life || start.at <= op.answeredAt) continue
      const isFirm = start.at > op.fullyReplicatedAt && !start.unsure
      if (isFirm || ownerMustHaveSeenChange(world, start, op.answeredAt, op.list) || isFaultFree(world))
        violations.push(
          `cancel: ${op.id} was started by ${start.store} at ${start.at}, cancelled at ${op.answeredAt}`,
        )
    }
  }
  return violations
}

function isFaultFree(world: Cluster): boolean {
  return world.options.mix === 'calm'
}

/** Checks that no member reports an acknowledged, unfinished task as nonexistent. */
function checkNotFound(world: Cluster): string[] {
  if (hasPartitions(world.options.mix) || world.history.unsure > 0) return []
  const violations: string[] = []
  for (const [id, ops] of opsByTaskId(world)) {
    const [create, ...creates] = ops.filter(op => op.kind === 'create')
    if (create === undefined || creates.length > 0 || create.outcome !== 'done') continue
    const done = world.history.completions.filter(each => each.id === id)
    const endedAt = done.length < create.instants.length ? Number.NaN : Math.min(...done.map(each => each.at))
    const cancels = ops.filter(op => op.kind === 'cancel')
    if (cancels.some(({ outcome }) => outcome === 'done')) continue
    for (const op of ops) {
      // An unacknowledged cancellation hides the task, even if the cancellation is lost later.
      if (cancels.some(({ invokedAt }) => invokedAt < op.answeredAt)) continue
      if (op.outcome !== 'absent' || op.invokedAt <= create.answeredAt || op.answeredAt >= endedAt) continue
      violations.push(`absent: ${op.kind} of ${id} at ${op.answeredAt}, created at ${create.answeredAt}`)
    }
  }
  return violations
}

/** Checks that no run restarts after its completion was acknowledged. Without faults, no run may start twice. */
function checkNoDuplicates(world: Cluster): string[] {
  const violations: string[] = []
  const { starts, completions } = world.history
  const key = (each: { id: string; life: number; instant: number; manual: boolean }): string =>
    `${each.id} ${each.life} ${each.instant}${each.manual ? ' by hand' : ''}`
  const acked = new Map<string, Completion>()
  for (const each of completions) {
    const before = acked.get(key(each))?.ackedAt ?? Number.POSITIVE_INFINITY
    if (each.ackedAt < before) acked.set(key(each), each)
  }
  const first = new Map<string, RunStart>()
  for (const start of starts) {
    const before = first.get(key(start))
    if (before === undefined) {
      first.set(key(start), start)
      continue
    }
    if (isFaultFree(world)) violations.push(`duplicate: ${key(start)} without any fault`)
    const completion = acked.get(key(start))
    if (completion === undefined || mayBeCreatedTwice(world, start.id)) continue
    const { ackedAt, list } = completion
    if (ownerMustHaveSeenChange(world, start, ackedAt, list))
      violations.push(
        `duplicate: ${key(start)} started by ${start.store} at ${start.at}, completed at ${ackedAt}`,
      )
  }
  return violations
}

/**
 * Whether the task may legitimately have been created twice. An owner that activated without a quorum may not recognize
 * a retried request.
 */
function mayBeCreatedTwice(world: Cluster, id: string): boolean {
  const { history } = world
  if (history.unsure === 0) return false
  if (hasDuplicateParent(world, id) || history.followUpsCreatedWithoutQuorum.has(id)) return true
  return history.ops.some(op => op.id === id && op.kind === 'create' && !(op.answeredAt < op.invokedAt + 450))
}

/** Whether the task is a follow-up of a run that two members started independently. Both may create it. */
function hasDuplicateParent({ history }: Cluster, id: string): boolean {
  const run = parseRunId(id.slice(0, id.lastIndexOf('/')))
  if (run === undefined) return false
  const starts = history.starts.filter(each => each.id === run.taskId && each.instant === run.instant)
  return starts.some(each => each.unsure) && new Set(starts.map(({ store }) => store)).size > 1
}

/** Checks that a task ID has no more generations than create requests. */
function checkCreatedOnce(world: Cluster): string[] {
  const violations: string[] = []
  // Under faults, two concurrent owners may both execute the request.
  if (!isFaultFree(world)) return violations
  const lives = new Map<string, Set<number>>()
  for (const { id, life } of world.history.starts) {
    const known = lives.get(id) ?? new Set()
    known.add(life)
    lives.set(id, known)
  }
  for (const [id, ops] of opsByTaskId(world)) {
    const creates = ops.filter(op => op.kind === 'create').length
    const seen = lives.get(id)?.size ?? 0
    if (seen > creates)
      violations.push(`requests: ${id} was created ${creates} times but has ${seen} generations`)
  }
  return violations
}

/** Invariant A5: a member starts runs only in ranges that it owns. */
function checkFencing(world: Cluster): string[] {
  return world.history.starts
    .filter(start => !start.fenced)
    .map(start => `A5: ${start.store} started ${start.id} without owning its range`)
}
