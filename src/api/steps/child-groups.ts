/**
 * Matches the child tasks of `run.all()` to recorded children. A child is identified by its handler, its tenant, and
 * its payload or key, plus a counter for duplicates. After a code change, the handler therefore reuses the results of
 * unchanged children, and only new children start.
 *
 * The children that one commit starts form a group, with the keys `all/1`, `all/2` and so on. A large call has many
 * groups (child-pages.ts). A separate entry lists a group's identities. Older versions did not write that entry, so their children are matched by position.
 */

import { captureStack } from '../../adapters/system/call-stack.ts'
import { callersOf, callSiteId } from '../../adapters/system/function-sources.ts'
import { CarillonError } from '../../errors.ts'
import { hashText } from '../../model/task/ids/derived-ids.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { invalid } from '../../model/task/options/schema.ts'
import {
  type AwaitedChildren,
  awaitedChildrenOf,
  CHILDREN_MAX,
  type GroupMembers,
  groupMembersOf,
  isAbandonedEntry,
  jsonBody,
  NO_BODY,
  type StepEntry,
  totalChildCount,
} from '../../model/task/steps/entries.ts'
import { groupOfChild, originalKeyOf, parseStepKey, stepKeyOf } from '../../model/task/steps/keys.ts'
import { noteOf, substituteChildNoteKey } from '../../model/task/steps/notes.ts'
import type { Steps } from '../../model/task/steps/steps.ts'
import { checkedCallOptions } from '../calls/call-options.ts'
import {
  type ChildPage,
  ChildPages,
  type ChildRef,
  type ChildrenPlan,
  type FailedChild,
} from './child-pages.ts'
import { startsChildren } from './handler-source.ts'
import { type ChildrenOptions, checkStepName, parseDeployHints, type StepsHost } from './step-options.ts'
import { decodeStepError, setChildResult } from './step-values.ts'

/** The children that one `run.all()` call waits for. */
export interface RequestedChildren {
  readonly children: readonly ChildRef[]
  /**
   * The keys of the groups that contain these children. A group is the set of children that were started together.
   * Abandoned groups are excluded.
   */
  readonly groups: readonly string[]
  readonly until: AwaitedChildren['mode']
}

/** Validates the arguments of `run.all()` and applies the defaults. */
export function parseChildrenOptions(
  tasks: readonly TaskOptions[],
  options: ChildrenOptions | undefined,
): ChildrenPlan {
  const checked = checkedCallOptions(options, ['name', 'until', 'detached', 'concurrency', 'added'])
  const { name = 'all', until = 'all', detached = false, concurrency } = checked
  if (checkStepName(name, 'name').includes('/')) throw invalid('name', name, 'a string without a slash')
  if (!['all', 'first-failure', 'settled'].includes(until))
    throw invalid('until', until, "one of 'all', 'first-failure', 'settled'")
  if (concurrency !== undefined && !(Number.isSafeInteger(concurrency) && concurrency >= 1))
    throw invalid('concurrency', concurrency, 'a whole number of at least 1')
  if (!Array.isArray(tasks) || tasks.length > CHILDREN_MAX)
    throw Object.assign(invalid('tasks', tasks, `an array of at most ${CHILDREN_MAX} tasks`), {
      retryable: false,
    })
  return { name, until, detached: Boolean(detached), concurrency, added: parseDeployHints(checked).added }
}

type GroupsHost = Pick<StepsHost, 'id' | 'child' | 'fingerprint' | 'source'>

export class ChildGroups {
  readonly #steps: Steps
  readonly #host: GroupsHost
  /** Recorded children, indexed by identity and by position in their call. Built on first use. */
  #recordedChildren: Map<string, ChildRef> | undefined
  /** Recorded children by position, regardless of which handler code started them. */
  readonly #childrenByPosition = new Map<string, ChildRef>()
  /**
   * Children that failed permanently, by the hash of their definition. If the parent requests one again, the new task
   * is linked to the original child's key and retry round.
   */
  readonly #failedChildren = new Map<string, FailedChild>()
  readonly #matchedChildKeys = new Set<string>()
  /** The hash of the function that started each group, by group key. */
  readonly #callerHashByGroup = new Map<string, readonly string[] | undefined>()
  /** How many times each child identity has been requested. */
  readonly #requestCountByIdentity = new Map<string, number>()

  constructor(host: GroupsHost, steps: Steps) {
    this.#host = host
    this.#steps = steps
  }

  /**
   * Matches the tasks to recorded children. `call` is the key of this `run.all()` call. With `mayBeMisnumbered`, that key
   * may belong to a parallel call, so a position identifies no child.
   */
  find(
    call: string,
    tasks: readonly TaskOptions[],
    { name, until }: ChildrenPlan,
    mayBeMisnumbered = false,
  ): MatchedChildren {
    this.#recordedChildren ??= this.#indexRecordedChildren()
    const known = this.#recordedChildren
    const ids = tasks.map(task => this.#nextChildIdentity(task, name))
    const take = (child: ChildRef | undefined): ChildRef | undefined => {
      if (child === undefined || this.#matchedChildKeys.has(keyOfChild(child))) return undefined
      this.#matchedChildKeys.add(keyOfChild(child))
      return child
    }
    const found = ids.map(id => take(known.get(id)))
    const caller = found.includes(undefined) ? this.#hashCallingFunction() : undefined
    const ofSameCaller = (child: ChildRef | undefined): ChildRef | undefined =>
      child === undefined ||
      caller === undefined ||
      (this.#callerHashByGroup.get(child.all) ?? caller).some(hash => caller.includes(hash))
        ? child
        : undefined
    const children = found.map(
      (child, i) =>
        child ??
        (mayBeMisnumbered
          ? undefined
          : take(ofSameCaller(known.get(fallbackMatchKey(call, i, ids[i] as string))))) ??
        take(this.#legacyChildAt(call, i)),
    )
    const keys = new Set(children.flatMap(child => (child === undefined ? [] : [child.all])))
    const groups = [...keys].map(all => this.#steps.get('all', all) as StepEntry).filter(isNotAbandoned)
    if (groups.length === 0)
      groups.push(
        ...this.#startedGroups(call).filter(entry => isNotAbandoned(entry) && this.#sizeOf(entry) === 0),
      )
    const newCount = children.filter(child => child === undefined).length
    const isRecorded = newCount === 0 && groups.length > 0
    const requested = isRecorded
      ? { children: children as ChildRef[], groups: groups.map(({ key }) => key), until }
      : undefined
    return { call, ids, children, groups, newCount, requested, caller }
  }

  /**
   * Hashes the function that calls `run.all()`. If the handler is only a wrapper, its own source would not reveal a
   * code change. The function is unchanged if either its script or its own source is unchanged.
   */
  #hashCallingFunction(): string[] | undefined {
    if (startsChildren(this.#host.source)) return undefined
    const stack = captureStack()
    // The call passes through several methods named `all`, and through one more in a test mesh.
    const isOwn = stack.map(frame =>
      /(?:^|\.)all$/.test(frame.getFunctionName() ?? frame.getMethodName() ?? ''),
    )
    const frame = stack.find((_, i) => isOwn[i - 1] === true && !isOwn[i])
    const site = frame && callSiteId(frame)
    if (frame === undefined || site === undefined) return undefined
    return [site, ...callersOf([frame]).map(({ source }) => source)].map(text => hashText(text).slice(0, 12))
  }

  /**
   * Counts the new child tasks that take the array position of a recorded child with the same handler but another
   * definition. A count above zero suggests that the workflow's code has changed.
   */
  countReplaced({ call, ids, children }: MatchedChildren): number {
    if (this.#childrenByPosition.size === 0) return 0
    return ids.filter((id, i) => {
      const former =
        children[i] === undefined ? this.#childrenByPosition.get(positionKey(call, i, id)) : undefined
      // An explicit key declares that this is a different task, so it is not a mismatch.
      return (
        former !== undefined &&
        !id.includes(EXPLICIT_KEY_SUFFIX) &&
        !this.#matchedChildKeys.has(keyOfChild(former))
      )
    }).length
  }

  /** Creates the groups of the unmatched children. Throws if any child is invalid, so that none starts. */
  begin(
    { call, ids, children, groups, caller }: MatchedChildren,
    tasks: readonly TaskOptions[],
    plan: ChildrenPlan,
  ): { readonly pages: readonly ChildPage[]; readonly requested: RequestedChildren } {
    const pages = new ChildPages(this.#host, this.#steps, plan, {
      call,
      caller,
      taskCount: tasks.length,
      startedCount: this.#startedGroups(call).length,
    })
    const all = children.map((child, i) => {
      const id = ids[i] as string
      return child ?? pages.add(tasks[i] as TaskOptions, id, i, this.#failedChildren.get(id))
    })
    const created = pages.finish()
    const keys = [...groups, ...created].map(({ key }) => key)
    return { pages: created, requested: { children: all, groups: keys, until: plan.until } }
  }

  /** Returns a function that tells whether the `run.all()` call can settle. It runs after every child's outcome. */
  settlementOf({ children, groups, until }: RequestedChildren): () => boolean {
    const steps = this.#steps
    const endOf = (child: ChildRef): StepEntry | undefined => steps.get('child', keyOfChild(child))
    const isOpen = (child: ChildRef): boolean =>
      endOf(child) === undefined && steps.get('all', child.all)?.state === 'open'
    let endedCount = 0
    return () => {
      while (endedCount < children.length && !isOpen(children[endedCount] as ChildRef)) endedCount++
      return endedCount === children.length || this.#hasFirstFailure({ children, groups, until })
    }
  }

  #hasFirstFailure({ children, groups, until }: RequestedChildren): boolean {
    const steps = this.#steps
    if (until !== 'first-failure' || groups.every(all => steps.childOutcomeCounts(all).failed === 0))
      return false
    return children.some(child => steps.get('child', keyOfChild(child))?.state === 'failed')
  }

  /**
   * Returns the groups whose outcome can be recorded, which cancels their unfinished children. A group stays open if a
   * later `run.all()` call may still request some of its children.
   */
  ended(requested: RequestedChildren): readonly StepEntry[] {
    const hasFailure = this.#hasFirstFailure(requested)
    return this.#openGroupsOf(requested).flatMap(({ entry, size, isWhole, ended, failed }) => {
      const isStopped = requested.until === 'first-failure' && (failed > 0 || (hasFailure && isWhole))
      return ended >= size || isStopped ? [entry] : []
    })
  }

  /**
   * Returns the entries that will wake the suspended run. Only the end of the last unfinished group wakes it, because
   * each wake replays all children. If the handler awaits only part of a group, each of its children wakes the run.
   */
  wakeEntries(requested: RequestedChildren): readonly StepEntry[] {
    const { until } = requested
    const groups = this.#openGroupsOf(requested)
    const last = groups.findLast(({ size, ended, isWhole }) => isWhole && ended < size)
    return groups.map(group => {
      const { entry, size, isWhole, ended, failed } = group
      if (ended >= size) return withWakeDisabled(entry)
      const mode = until === 'first-failure' && failed > 0 ? 'all' : until
      return withWakeCount(entry, !isWhole ? ended + 1 : group === last ? size : size + 1, mode)
    })
  }

  /** `isWhole` is true if the call awaits all children of the group. */
  #openGroupsOf({ children, groups }: RequestedChildren) {
    const awaited = new Map<string, number>()
    for (const { all } of children) awaited.set(all, (awaited.get(all) ?? 0) + 1)
    return groups.flatMap(all => {
      const entry = this.#steps.get('all', all)
      if (entry?.state !== 'open') return []
      const size = totalChildCount(awaitedChildrenOf(entry))
      return [
        { entry, size, isWhole: (awaited.get(all) ?? 0) === size, ...this.#steps.childOutcomeCounts(all) },
      ]
    })
  }

  /** Returns the children's results. Throws RUN_FAILED, or the error that prevented their creation. */
  results({ children, groups, until }: RequestedChildren): unknown[] {
    for (const all of groups) {
      const { state, body = NO_BODY } = this.#steps.get('all', all) ?? {}
      // The group failed although none of its children is failed. Either the children could not be created, or they
      // were retried successfully after the handler had seen the failure. Throw the group's stored error.
      if (state === 'failed' && this.#steps.childOutcomeCounts(all).failed === 0) throw decodeStepError(body)
    }
    const ends = children.map(child => this.#steps.get('child', keyOfChild(child)))
    if (until === 'settled') {
      return ends.map(end =>
        end?.state === 'done'
          ? setChildResult({ status: 'fulfilled' }, 'value', end.body)
          : { status: 'rejected', reason: permanent(decodeStepError(end?.body ?? NO_BODY)) },
      )
    }
    const failed = ends.filter(end => end?.state === 'failed')
    if (failed[0] === undefined)
      return ends.reduce<unknown[]>((all, end, i) => setChildResult(all, i, end?.body ?? NO_BODY), [])
    const cause = decodeStepError(failed[0].body)
    const text = `${failed.length} of ${children.length} child tasks failed. First error: ${cause.message}`
    throw permanent(new CarillonError('RUN_FAILED', text, { cause }))
  }

  /** Returns the groups that this call has already started. */
  #startedGroups(call: string): StepEntry[] {
    const entries: StepEntry[] = []
    for (let again = 1; ; again++) {
      const entry = this.#steps.get('all', stepKeyOf('all', ...parseStepKey(call), again))
      if (entry === undefined) return entries
      entries.push(entry)
    }
  }

  /** Returns a child's identity: a hash of its definition, plus a counter for duplicates. */
  #nextChildIdentity(task: TaskOptions, group: string): string {
    const { name, tenant, payload, key } = task ?? {}
    const handler = hashText(JSON.stringify([name, tenant])).slice(0, HANDLER_HASH_LENGTH)
    const what = hashText(textOf([group === 'all' ? '' : group, key === undefined ? payload : { key }]))
    const id = `${handler}${what.slice(0, 12)}${key === undefined ? '' : EXPLICIT_KEY_SUFFIX}`
    const count = (this.#requestCountByIdentity.get(id) ?? 0) + 1
    this.#requestCountByIdentity.set(id, count)
    return count === 1 ? id : `${id}#${count}`
  }

  #membersOf(all: string): GroupMembers | undefined {
    const entry = this.#steps.get('begin', all)
    return entry && groupMembersOf(entry)
  }

  #sizeOf(entry: StepEntry): number {
    const members = this.#membersOf(entry.key)
    if (members !== undefined) return members.of.length
    return entry.state === 'open'
      ? totalChildCount(awaitedChildrenOf(entry))
      : this.#steps.childOutcomeCounts(entry.key).ended
  }

  #indexRecordedChildren(): Map<string, ChildRef> {
    const known = new Map<string, ChildRef>()
    for (const entry of [...this.#steps.values()]) {
      const members = entry.kind === 'all' ? this.#membersOf(entry.key) : undefined
      if (members === undefined) continue
      const { of, at, by, again, callerHashes } = members
      const call = originalKeyOf(entry.key)
      this.#callerHashByGroup.set(entry.key, callerHashes)
      for (const [i, id] of of.entries()) {
        const child = { all: entry.key, n: i + 1 }
        if (!this.#isReusable(child)) {
          // Remember a failed child so that it can be retried. In a child's entry, `tries` holds its retry round plus
          // one, and 0 means that it cannot be retried.
          const end = this.#steps.get('child', keyOfChild(child))
          if (end === undefined || end.tries === 0) continue
          const isSubstitute = noteOf(this.#steps, substituteChildNoteKey(end.key)) !== undefined
          const key = isSubstitute ? end.key : (again?.[child.n] ?? end.key)
          this.#failedChildren.set(id, {
            key,
            round: end.tries - 1,
            slot: this.#membersOf(groupOfChild(key))?.slot,
          })
          continue
        }
        known.set(id, child)
        this.#childrenByPosition.set(positionKey(call, at?.[i] ?? i, id), child)
        // A child's payload may differ on every replay, for example if it contains a timestamp. If the parent's code
        // and payload are unchanged, children are therefore also matched by array position.
        if (by === this.#host.fingerprint) known.set(fallbackMatchKey(call, at?.[i] ?? i, id), child)
      }
    }
    return known
  }

  /**
   * Returns whether a replay can use this recorded child instead of starting a new task. A successful child is always
   * reused. A failed child is reused unless its failure made the parent's attempt fail.
   */
  #isReusable({ all, n }: ChildRef): boolean {
    const end = this.#steps.get('child', keyOfChild({ all, n }))
    if (end?.state === 'done') return true
    const group = this.#steps.get('all', all)
    if (group === undefined || isAbandonedEntry(group)) return false
    return end !== undefined || group.state !== 'done' || this.#steps.childOutcomeCounts(all).failed > 0
  }

  /** Returns the child at this position in a group that an older Carillon version created. */
  #legacyChildAt(all: string, at: number): ChildRef | undefined {
    const group = this.#steps.get('all', all)
    if (group === undefined || this.#steps.get('begin', all) !== undefined) return undefined
    const hasFailed = group.state === 'done' && this.#steps.childOutcomeCounts(all).failed > 0
    const child = { all, n: at + 1 }
    return (hasFailed || at < this.#sizeOf(group)) && this.#isReusable(child) ? child : undefined
  }
}

interface MatchedChildren {
  readonly call: string
  readonly ids: readonly string[]
  /** The recorded child for each task, or undefined if the task must be started. */
  readonly children: ReadonlyArray<ChildRef | undefined>
  /** The groups that contain the matched children. */
  readonly groups: readonly StepEntry[]
  readonly newCount: number
  readonly caller: readonly string[] | undefined
  /** The children to wait for if all of them already exist. Undefined if some must be started first. */
  readonly requested: RequestedChildren | undefined
}

/**
 * Returns a group entry that never wakes the run. The children keep running while the handler waits for something else.
 */
export function withWakeDisabled(entry: StepEntry): StepEntry {
  return withWakeCount(entry, totalChildCount(awaitedChildrenOf(entry)) + 1, 'all')
}

const HANDLER_HASH_LENGTH = 6
/** The suffix on the identity of a child that has an explicit `key`. */
const EXPLICIT_KEY_SUFFIX = 'k'

/** Returns the group entry, updated to wake the run once `count` children have finished. */
function withWakeCount(entry: StepEntry, count: number, mode: AwaitedChildren['mode']): StepEntry {
  const wanted = awaitedChildrenOf(entry)
  if (wanted.count === count && wanted.mode === mode) return entry
  const body = jsonBody({ ...wanted, count, mode, size: totalChildCount(wanted) } satisfies AwaitedChildren)
  return { ...entry, tries: entry.tries + 1, body }
}

/** A child has had the attempts that its own options allow, so an automatic retry of the parent must not start it again. */
function permanent(error: Error): Error {
  return Object.assign(error, { retryable: false })
}

const isNotAbandoned = (entry: StepEntry): boolean => !isAbandonedEntry(entry)

function keyOfChild({ all, n }: ChildRef): string {
  return `${all}/${n}`
}

/** Returns the index key for matching a child by position. A child with an explicit key is matched only by that key. */
function fallbackMatchKey(call: string, at: number, id: string): string {
  return id.includes(EXPLICIT_KEY_SUFFIX) ? id : positionKey(call, at, id)
}

function positionKey(call: string, at: number, id: string): string {
  return `${call}/${at} ${id.slice(0, HANDLER_HASH_LENGTH)}`
}

function textOf(value: unknown): string {
  try {
    return JSON.stringify(value)
  } catch {
    // Task validation will report the unserializable payload later.
    return ''
  }
}
