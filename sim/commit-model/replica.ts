/** One replica in the commit model: how it merges entries, and how it compares its log with Raft's marks. */

import { type Disk, type Entry, has, type Intent, including, type Log, PHASES, type Task } from './state.ts'

/** Applies an entry after its missing causes. An entry that is in the log already is ignored, as a version vector would do. */
export function apply(before: Disk, entry: Entry): Disk {
  if (before.log.includes(entry)) return before
  const { log, task, outbox } = entry.causes.reduce(apply, before)
  const disk = { log: including(log, entry), task, outbox }
  if (entry.kind !== 'change') return disk
  return withFollowUp({ ...disk, task: merge(task, entry.intent.task) }, entry.intent.task)
}

export function withFollowUp(disk: Disk, { phase, fence }: Task): Disk {
  if (phase !== 'completed' || disk.outbox.includes(fence)) return disk
  return { ...disk, outbox: [...disk.outbox, fence] }
}

/** A merge knows no epochs and retracts nothing. A dropped record leaves no tombstone, so a creation brings it back. */
function merge(stored: Task, incoming: Task): Task {
  if (stored.phase === 'dropped' && incoming.phase === 'queued') return incoming
  const order = PHASES.indexOf(incoming.phase) - PHASES.indexOf(stored.phase) || incoming.fence - stored.fence
  return order > 0 ? incoming : stored
}

/** The intents that are neither published nor removed. Publishing includes the removal, which no replica can receive before the change. */
export function openIntents(log: Log): Intent[] {
  return log.filter(
    (entry): entry is Intent =>
      entry.kind === 'intent' && !has(log, 'change', entry) && !has(log, 'removal', entry),
  )
}

export function isMarked(marks: readonly Intent[], { actor, n }: Intent): boolean {
  return marks.some(mark => mark.actor === actor && mark.n >= n)
}

export function isCaughtUp(log: Log, marks: readonly Intent[]): boolean {
  return marks.every(({ actor, n }) => appliedOf(log, actor) >= n)
}

/** The intent that a new holder publishes next. All marked intents must have arrived, and only one actor may be behind its mark. */
export function nextCommitted(log: Log, marks: readonly Intent[]): Intent | undefined {
  const lacking = marks.filter(({ actor, n }) => appliedOf(log, actor) < n)
  const actor = lacking[0]?.actor
  if (actor === undefined || lacking.some(mark => mark.actor !== actor || !log.includes(mark)))
    return undefined
  const n = appliedOf(log, actor) + 1
  return openIntents(log).find(intent => intent.actor === actor && intent.n === n)
}

/** The version vector's entry for an actor. */
function appliedOf(log: Log, actor: number): number {
  let n = 0
  while (log.some(each => each.kind === 'change' && each.intent.actor === actor && each.intent.n === n + 1))
    n++
  return n
}
