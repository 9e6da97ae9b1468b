/** Decides which children a parent still awaits, and which children must end with their parent. */

import type { ParentRun } from '../definition.ts'
import { childGenerationOf, childIdPrefix, retryIdOf } from '../ids/derived-ids.ts'
import { childIdOf } from '../ids/ids.ts'
import { hasEnded } from '../merge.ts'
import type { Run, TaskRecord } from '../record.ts'
import { isTaskFinished } from '../transitions.ts'
import { type AwaitedChildren, awaitedChildrenOf, totalChildCount } from './entries.ts'
import { groupOfChild, originalKeyOf } from './keys.ts'
import { NOTE, noteOf } from './notes.ts'
import type { Steps } from './steps.ts'

/** What an owner knows of a parent or child. `absent` means that no member has the task. `unsure` asks for a repetition. */
export type FamilyState = 'open' | 'ended' | 'absent' | 'unsure'

export interface AwaitedChild {
  /** The child's key in the parent's steps, such as `all/3`. */
  readonly key: string
  readonly group: AwaitedChildren
  readonly n: number
}

/** Yields the children of the open `run.all()` calls whose outcomes have not arrived. `all` selects one call. */
export function* childrenWithoutOutcome(steps: Steps | undefined, all?: string): Generator<AwaitedChild> {
  for (const entry of steps?.open() ?? []) {
    // The summary of a finished run omits large bodies.
    if (entry.kind !== 'all' || entry.body.length === 0 || (all ?? entry.key) !== entry.key) continue
    const group = awaitedChildrenOf(entry)
    for (let n = 1; n <= totalChildCount(group); n++) {
      const key = `${entry.key}/${n}`
      if (steps?.get('child', key) === undefined) yield { key, group, n }
    }
  }
}

/** Returns the task IDs of child `n`. A retried child has two: the retry request and the failed task. */
export function childTaskIdsOf(
  { prefix, slot, again }: AwaitedChildren,
  n: number,
): [string] | [string, string] {
  const failed = again?.[n]
  return failed === undefined ? [childIdOf(prefix, n, slot)] : [retryIdOf(`${prefix}${n}`, failed), failed]
}

/** True for an unfinished child task, and for a task with a run that waits for children. */
export function hasOpenFamily(record: TaskRecord): boolean {
  if (record.definition.extras?.parent !== undefined) return !hasEnded(record) && !isTaskFinished(record)
  for (const run of record.runs)
    if (run.steps?.open().some(({ kind }) => kind === 'all') === true && record.isOpen(run))
      return !hasEnded(record)
  return false
}

/** Returns the run to which a child reports, or undefined if the task is not a child. */
export function parentOf({ definition }: TaskRecord, run: Run | undefined): ParentRun | undefined {
  const parent = definition.extras?.parent
  const task = parent && noteOf<string>(run?.steps, NOTE.movedParent)
  return parent === undefined || task === undefined ? parent : { ...parent, task }
}

/**
 * Returns the parent's step for which an unfinished child is working. Returns undefined if the child may outlive its
 * parent, because it is detached or because a user has retried or triggered it.
 */
export function parentStepOf(child: TaskRecord): ParentRun | undefined {
  const { parent, isDetached } = child.definition.extras ?? {}
  if (parent === undefined || isDetached === true || !hasOpenFamily(child)) return undefined
  const run: Run | undefined = child.runs.findLast(each => child.isOpen(each))
  if (run?.manual === true) return undefined
  if (run === undefined || run.retryRound === 0) return parent
  const key = noteOf<string>(run.steps, NOTE.retriedAs)
  const isParentsRetry = run.steps?.get('begin', NOTE.retriedAs)?.ms === run.retryRound
  return key !== undefined && isParentsRetry ? { ...parent, ...parentOf(child, run), child: key } : undefined
}

/** True if the child's steps show the retry for the parent's step `key`, or for a later start of the same call. */
export function wasRetriedFor(steps: Steps | undefined, key: string): boolean {
  const retriedAs = noteOf<string>(steps, NOTE.retriedAs)
  if (retriedAs === undefined) return false
  const [latest, wanted] = [groupOfChild(retriedAs), groupOfChild(key)]
  const isLater = latest.length === wanted.length ? latest >= wanted : latest.length > wanted.length
  return isLater && originalKeyOf(latest) === originalKeyOf(wanted)
}

/** True if an open run has restarted, or has left the `run.all()` call, since it started the child. */
export function hasAbandonedChild(runId: string, steps: Steps, childId: string, key: string): boolean {
  const generation = childGenerationOf(childId)
  if (!childId.startsWith(childIdPrefix(runId, generation)) || generation > steps.generation) return false
  const isGroupOpen = (steps.get('all', groupOfChild(key))?.state ?? 'open') === 'open'
  if (generation === steps.generation && isGroupOpen) return false
  return ![...childrenWithoutOutcome(steps)].some(({ group, n }) => group.again?.[n] === childId)
}

/** True if the steps show that the child is not detached. Definitions from before 0.5.0 do not say that. */
export function listsAsAttached(steps: Steps | undefined, childId: string, key: string): boolean {
  for (const child of childrenWithoutOutcome(steps))
    if (child.key === key)
      return child.group.detached !== true && childTaskIdsOf(child.group, child.n).includes(childId)
  return false
}
