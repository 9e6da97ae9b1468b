/**
 * One replica in the commit model: how it merges log entries, and how it finds the committed changes that it lacks. An
 * intent is a proposed change. A mark is a writer's highest committed change number.
 */

import {
  type Disk,
  type Entry,
  hasDecision,
  type Intent,
  type Log,
  PHASES,
  type Task,
  withEntry,
} from './state.ts'

/**
 * Applies a log entry, after first applying any missing entries that it depends on. An entry that is already in the log
 * is ignored.
 */
export function applyEntry(before: Disk, entry: Entry): Disk {
  if (before.log.includes(entry)) return before
  const { log, task, outbox } = entry.causes.reduce(applyEntry, before)
  const disk = { log: withEntry(log, entry), task, outbox }
  if (entry.kind !== 'change') return disk
  return withFollowUp({ ...disk, task: mergeTask(task, entry.intent.task) }, entry.intent.task)
}

export function withFollowUp(disk: Disk, { phase, fence }: Task): Disk {
  if (phase !== 'completed' || disk.outbox.includes(fence)) return disk
  return { ...disk, outbox: [...disk.outbox, fence] }
}

/**
 * Merges two states of the task: the later phase wins, and then the higher fencing token, whatever the epoch. A deleted
 * record leaves no tombstone, so a creation brings it back.
 */
function mergeTask(stored: Task, incoming: Task): Task {
  if (stored.phase === 'dropped' && incoming.phase === 'queued') return incoming
  const order = PHASES.indexOf(incoming.phase) - PHASES.indexOf(stored.phase) || incoming.fence - stored.fence
  return order > 0 ? incoming : stored
}

/**
 * Returns the proposals in the log that are neither published nor removed. In the model, publishing a proposal also
 * counts as removing it.
 */
export function openIntents(log: Log): Intent[] {
  return log.filter(
    (entry): entry is Intent =>
      entry.kind === 'intent' && !hasDecision(log, 'change', entry) && !hasDecision(log, 'removal', entry),
  )
}

export function isCoveredByCommit(marks: readonly Intent[], { actor, n }: Intent): boolean {
  return marks.some(mark => mark.actor === actor && mark.n >= n)
}

export function isCaughtUp(log: Log, marks: readonly Intent[]): boolean {
  return marks.every(({ actor, n }) => appliedChangeCount(log, actor) >= n)
}

/**
 * Returns the committed proposal that a new owner must publish next in order to catch up. Returns undefined unless all
 * the missing ones are in its log and come from one writer (actor).
 */
export function nextIntentToPublish(log: Log, marks: readonly Intent[]): Intent | undefined {
  const lacking = marks.filter(({ actor, n }) => appliedChangeCount(log, actor) < n)
  const actor = lacking[0]?.actor
  if (actor === undefined || lacking.some(mark => mark.actor !== actor || !log.includes(mark)))
    return undefined
  const n = appliedChangeCount(log, actor) + 1
  return openIntents(log).find(intent => intent.actor === actor && intent.n === n)
}

/**
 * Counts the consecutive changes of one writer (actor) in the log. This is the writer's entry in the version vector.
 */
function appliedChangeCount(log: Log, actor: number): number {
  let n = 0
  while (log.some(each => each.kind === 'change' && each.intent.actor === actor && each.intent.n === n + 1))
    n++
  return n
}
