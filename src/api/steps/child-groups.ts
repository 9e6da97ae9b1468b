/**
 * Matches the child tasks of `run.all()` to recorded children. A child is identified by its handler, its tenant, and
 * its payload or key, plus a counter for duplicates. After a code change, the handler therefore reuses the results of
 * unchanged children, and only new children start.
 *
 * The children that one call starts form a group, with the keys `all/1`, `all/2` and so on. A separate entry lists
 * their identities. Older versions did not write that entry, so their children are matched by position.
 */

import { captureStack } from '../../adapters/system/call-stack.ts'
import { callersOf, callSiteId } from '../../adapters/system/function-sources.ts'
import { CarillonError } from '../../errors.ts'
import { childGroupIdPrefix, hashText, retryIdOf } from '../../model/task/ids/derived-ids.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { invalid } from '../../model/task/options/schema.ts'
import {
  type AwaitedChildren,
  awaitedChildrenOf,
  type GroupMembers,
  isAbandonedEntry,
  jsonBody,
  NO_BODY,
  parseEntryBody,
  STEP_ENTRY_DEFAULTS,
  type StepEntry,
  totalChildCount,
} from '../../model/task/steps/entries.ts'
import { groupOfChild, originalKeyOf, parseStepKey, stepKeyOf } from '../../model/task/steps/keys.ts'
import {
  noteEntry,
  noteOf,
  retriedChildNoteKey,
  substituteChildNoteKey,
} from '../../model/task/steps/notes.ts'
import type { Steps } from '../../model/task/steps/steps.ts'
import { FOLLOW_UPS_MAX } from '../../model/wire/worker-protocol.ts'
import { checkedCallOptions } from '../calls/call-options.ts'
import { startsChildren } from './handler-source.ts'
import { type ChildrenOptions, checkStepName, parseDeployHints, type StepsHost } from './step-options.ts'
import { decodeStepError, setChildResult } from './step-values.ts'

/** Refers to a child task by its group key and its 1-based number in the group. */
interface ChildRef {
  readonly all: string
  readonly n: number
}

interface ChildrenPlan {
  readonly name: string
  readonly until: AwaitedChildren['mode']
  readonly detached: boolean
  readonly added: boolean
}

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
  const checked = checkedCallOptions(options, ['name', 'until', 'detached', 'added'])
  const { name = 'all', until = 'all', detached = false } = checked
  if (checkStepName(name, 'name').includes('/')) throw invalid('name', name, 'a string without a slash')
  if (!['all', 'first-failure', 'settled'].includes(until))
    throw invalid('until', until, "one of 'all', 'first-failure', 'settled'")
  if (!Array.isArray(tasks) || tasks.length > FOLLOW_UPS_MAX)
    throw invalid('tasks', tasks, `an array of at most ${FOLLOW_UPS_MAX} tasks`)
  return { name, until, detached, added: parseDeployHints(checked).added }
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
  readonly #failedChildren = new Map<string, { readonly key: string; readonly round: number }>()
  readonly #matchedChildKeys = new Set<string>()
  /** The hash of the function that started each group, by group key. */
  readonly #callerHashByGroup = new Map<string, readonly string[] | undefined>()
  /** How many times each child identity has been requested. */
  readonly #requestCountByIdentity = new Map<string, number>()

  constructor(host: GroupsHost, steps: Steps) {
    this.#host = host
    this.#steps = steps
  }

  /** Matches the tasks to recorded children. `call` is the key of this `run.all()` call. */
  find(call: string, tasks: readonly TaskOptions[], { name, until }: ChildrenPlan): MatchedChildren {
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
        take(ofSameCaller(known.get(fallbackMatchKey(call, i, ids[i] as string)))) ??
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

  /** Creates a group for the unmatched children. Returns the group's entries and the encoded task definitions. */
  begin(
    { call, ids, children, groups, caller }: MatchedChildren,
    tasks: readonly TaskOptions[],
    { until: mode, detached }: ChildrenPlan,
  ): NewGroup {
    const all = stepKeyOf('all', ...parseStepKey(call), this.#startedGroups(call).length + 1)
    const at = children.flatMap((child, i) => (child === undefined ? [i] : []))
    const prefix = this.#childIdPrefixOf(all)
    const firstKeys: Record<number, string> = {}
    const firstIds: Record<number, string> = {}
    const notes: StepEntry[] = []
    const isDetached = Boolean(detached)
    const definitions = at.map((i, index) => {
      const [task, n] = [tasks[i] as TaskOptions, index + 1]
      const { key: dead, round } = this.#failedChildren.get(ids[i] as string) ?? {}
      if (dead === undefined) return this.#host.child(task, `${prefix}${n}`, `${all}/${n}`, { isDetached })
      const group = groupOfChild(dead)
      const again =
        noteOf<string>(this.#steps, substituteChildNoteKey(dead)) ??
        `${this.#childIdPrefixOf(group)}${dead.slice(group.length + 1)}`
      firstKeys[n] = dead
      firstIds[n] = again
      notes.push(noteEntry(this.#steps, retriedChildNoteKey(dead), `${all}/${n}`))
      return this.#host.child(task, retryIdOf(`${prefix}${n}`, again), `${all}/${n}`, {
        again,
        againRound: round,
        isDetached,
      })
    })
    const wanted: AwaitedChildren = {
      count: at.length,
      prefix,
      mode,
      ...(detached ? { detached } : {}),
      ...(notes.length > 0 ? { again: firstIds } : {}),
    }
    const members: GroupMembers = {
      of: at.map(i => ids[i] as string),
      ...(at.length < tasks.length ? { at } : {}),
      by: this.#host.fingerprint,
      callerHashes: caller,
      ...(notes.length > 0 ? { again: firstKeys } : {}),
    }
    let n = 0
    return {
      entries: [
        ...notes,
        { ...STEP_ENTRY_DEFAULTS, kind: 'begin', key: all, state: 'done', body: jsonBody(members) },
        { ...STEP_ENTRY_DEFAULTS, kind: 'all', key: all, state: 'open', at: NEVER, body: jsonBody(wanted) },
      ],
      definitions,
      requested: {
        children: children.map(child => child ?? { all, n: ++n }),
        groups: [...groups.map(({ key }) => key), all],
        until: mode,
      },
    }
  }

  #childIdPrefixOf(all: string): string {
    return childGroupIdPrefix(this.#host.id, this.#steps.generation, all)
  }

  /** Returns true if the `run.all()` call can settle. */
  canSettle({ children, groups, until }: RequestedChildren): boolean {
    const steps = this.#steps
    const endOf = (child: ChildRef): StepEntry | undefined => steps.get('child', keyOfChild(child))
    const mayHaveFailed =
      until === 'first-failure' && groups.some(all => steps.childOutcomeCounts(all).failed > 0)
    if (mayHaveFailed && children.some(child => endOf(child)?.state === 'failed')) return true
    // This runs after every child finishes, so search from the end, where unfinished children are most likely.
    const isOpen = (child: ChildRef): boolean =>
      endOf(child) === undefined && steps.get('all', child.all)?.state === 'open'
    return children.findLast(isOpen) === undefined
  }

  /**
   * Returns the groups of child tasks that have finished, so that their outcome can be recorded. Other groups stay
   * open, because a later `run.all()` call may still request their children.
   */
  ended({ groups, until }: RequestedChildren): readonly StepEntry[] {
    return this.#openGroupEntries(groups).filter(entry => {
      const { ended, failed } = this.#steps.childOutcomeCounts(entry.key)
      return ended >= this.#sizeOf(entry) || (until === 'first-failure' && failed > 0)
    })
  }

  /**
   * Returns the entries that will wake the suspended run. If the handler awaits only part of a group, every child that
   * finishes wakes the run to check again.
   */
  wakeEntries({ children, groups, until }: RequestedChildren): readonly StepEntry[] {
    return this.#openGroupEntries(groups).map(entry => {
      const size = this.#sizeOf(entry)
      const isWhole = children.filter(({ all }) => all === entry.key).length === size
      const { ended, failed } = this.#steps.childOutcomeCounts(entry.key)
      // This group is complete, so only the other groups should wake the run.
      if (ended >= size) return withWakeDisabled(entry)
      const mode = until === 'first-failure' && failed > 0 ? 'all' : until
      return withWakeCount(entry, isWhole ? size : ended + 1, mode)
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

  #openGroupEntries(groups: readonly string[]): StepEntry[] {
    return groups.flatMap(all => {
      const entry = this.#steps.get('all', all)
      return entry?.state === 'open' ? [entry] : []
    })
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
    const body = this.#steps.get('begin', all)?.body ?? NO_BODY
    return body.length === 0 ? undefined : (parseEntryBody(body) as GroupMembers)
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
      this.#callerHashByGroup.set(entry.key, callerHashes)
      for (const [i, id] of of.entries()) {
        const child = { all: entry.key, n: i + 1 }
        if (!this.#isReusable(child)) {
          // Remember a failed child so that it can be retried. In a child's entry, `tries` holds its retry round plus
          // one, and 0 means that it cannot be retried.
          const end = this.#steps.get('child', keyOfChild(child))
          if (end === undefined || end.tries === 0) continue
          const isSubstitute = noteOf(this.#steps, substituteChildNoteKey(end.key)) !== undefined
          this.#failedChildren.set(id, {
            key: isSubstitute ? end.key : (again?.[child.n] ?? end.key),
            round: end.tries - 1,
          })
          continue
        }
        known.set(id, child)
        this.#childrenByPosition.set(positionKey(originalKeyOf(entry.key), at?.[i] ?? i, id), child)
        // A child's payload may differ on every replay, for example if it contains a timestamp. If the parent's code
        // and payload are unchanged, children are therefore also matched by array position.
        if (by === this.#host.fingerprint)
          known.set(fallbackMatchKey(originalKeyOf(entry.key), at?.[i] ?? i, id), child)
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

interface NewGroup {
  readonly entries: readonly StepEntry[]
  readonly definitions: readonly Uint8Array[]
  readonly requested: RequestedChildren
}

/**
 * Returns a group entry that never wakes the run. The children keep running while the handler waits for something else.
 */
export function withWakeDisabled(entry: StepEntry): StepEntry {
  return withWakeCount(entry, totalChildCount(awaitedChildrenOf(entry)) + 1, 'all')
}

const NEVER = Number.POSITIVE_INFINITY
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
