/**
 * Divides the new children of one `run.all()` call into groups. A group is created in one commit, so a crash starts
 * either all of its children or none. A replay then starts the children that no group lists (child-groups.ts).
 */

import { CarillonError } from '../../errors.ts'
import { childGroupIdPrefix, followUpIdPrefix, retryIdOf } from '../../model/task/ids/derived-ids.ts'
import { childIdOf, hashSlotOfId, isInHashSlot, parseRunId } from '../../model/task/ids/ids.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import {
  type AwaitedChildren,
  type GroupMembers,
  jsonBody,
  STEP_ENTRY_DEFAULTS,
  type StepEntry,
} from '../../model/task/steps/entries.ts'
import { groupOfChild, parseStepKey, stepKeyOf } from '../../model/task/steps/keys.ts'
import {
  noteEntry,
  noteOf,
  retriedChildNoteKey,
  substituteChildNoteKey,
} from '../../model/task/steps/notes.ts'
import type { Steps } from '../../model/task/steps/steps.ts'
import { FOLLOW_UPS_BYTES_MAX, FOLLOW_UPS_MAX } from '../../model/wire/worker-protocol.ts'
import type { StepsHost } from './step-options.ts'

/** The maximum total size of the children that one call starts. They all wait in memory until they are stored. */
const CHILDREN_BYTES_MAX = 128 * 1024 * 1024

/** Refers to a child task by its group key and its 1-based number in the group. */
export interface ChildRef {
  readonly all: string
  readonly n: number
}

export interface ChildrenPlan {
  readonly name: string
  readonly until: AwaitedChildren['mode']
  readonly detached: boolean
  readonly concurrency: number | undefined
  readonly added: boolean
}

/** A child that has failed permanently. A new request for it retries that task. */
export interface FailedChild {
  readonly key: string
  readonly round: number
  readonly slot: number | undefined
}

export interface ChildPage {
  readonly key: string
  readonly entries: readonly StepEntry[]
  readonly definitions: readonly Uint8Array[]
}

interface PagedCall {
  /** The key of the call. */
  readonly call: string
  readonly caller: readonly string[] | undefined
  readonly taskCount: number
  /** The number of groups that the call has started before. */
  readonly startedCount: number
}

interface NewChild {
  readonly identity: string
  /** The position in the call's list. */
  readonly at: number
  readonly definition: Uint8Array
  /** The key and the task ID of the failed child that this child retries. */
  readonly retried: { readonly key: string; readonly id: string } | undefined
}

interface Group {
  readonly key: string
  readonly prefix: string
  readonly children: NewChild[]
  bytes: number
}

export class ChildPages {
  readonly #host: Pick<StepsHost, 'id' | 'child' | 'fingerprint'>
  readonly #steps: Steps
  readonly #plan: ChildrenPlan
  readonly #call: PagedCall
  /** One owner must see all tasks of a window, so their IDs are in the parent's hash slot. */
  readonly #slot: number | undefined
  readonly #groups: Group[] = []
  #bytes = 0

  constructor(
    host: Pick<StepsHost, 'id' | 'child' | 'fingerprint'>,
    steps: Steps,
    plan: ChildrenPlan,
    call: PagedCall,
  ) {
    this.#host = host
    this.#steps = steps
    this.#plan = plan
    this.#call = call
    this.#slot =
      plan.concurrency === undefined ? undefined : hashSlotOfId(parseRunId(host.id)?.taskId ?? host.id)
    this.#addGroup()
  }

  /** Throws if the task is invalid, or if the tasks are too large. */
  add(task: TaskOptions, identity: string, at: number, failed: FailedChild | undefined): ChildRef {
    let group = this.#groups.at(-1) as Group
    let child = this.#encode(group, task, identity, at, failed)
    if (
      group.children.length === FOLLOW_UPS_MAX ||
      group.bytes + child.definition.length > FOLLOW_UPS_BYTES_MAX
    ) {
      group = this.#addGroup()
      child = this.#encode(group, task, identity, at, failed)
    }
    group.bytes += child.definition.length
    this.#bytes += child.definition.length
    if (this.#bytes > CHILDREN_BYTES_MAX) throw tooLargeError()
    return { all: group.key, n: group.children.push(child) }
  }

  finish(): ChildPage[] {
    return this.#groups.map(group => ({
      key: group.key,
      entries: this.#entriesOf(group),
      definitions: group.children.map(({ definition }) => definition),
    }))
  }

  #addGroup(): Group {
    const { call, startedCount } = this.#call
    const key = stepKeyOf('all', ...parseStepKey(call), startedCount + this.#groups.length + 1)
    const group = { key, prefix: this.#prefixOf(key), children: [], bytes: 0 }
    this.#groups.push(group)
    return group
  }

  #prefixOf(group: string): string {
    return childGroupIdPrefix(this.#host.id, this.#steps.generation, group)
  }

  #encode(
    group: Group,
    task: TaskOptions,
    identity: string,
    at: number,
    failed: FailedChild | undefined,
  ): NewChild {
    const { concurrency, detached: isDetached } = this.#plan
    const n = group.children.length + 1
    const retried = failed && { key: failed.key, id: this.#idOf(failed) }
    const id =
      retried === undefined
        ? childIdOf(group.prefix, n, this.#slot)
        : retryIdOf(`${group.prefix}${n}`, retried.id)
    // A retry request is in the slot of the failed child, which may have started without a window.
    const window =
      concurrency !== undefined && isInHashSlot(this.#slot as number, id)
        ? { of: `${followUpIdPrefix(this.#host.id)}/${this.#call.call}`, concurrency }
        : undefined
    const origin = { isDetached, window, ...(failed && { again: retried?.id, againRound: failed.round }) }
    return { identity, at, retried, definition: this.#host.child(task, id, `${group.key}/${n}`, origin) }
  }

  #idOf({ key, slot }: FailedChild): string {
    const group = groupOfChild(key)
    return (
      noteOf<string>(this.#steps, substituteChildNoteKey(key)) ??
      childIdOf(this.#prefixOf(group), key.slice(group.length + 1), slot)
    )
  }

  #entriesOf({ key, prefix, children }: Group): StepEntry[] {
    const { until: mode, detached } = this.#plan
    const retries = children.flatMap(({ retried }, i) =>
      retried === undefined ? [] : [{ ...retried, n: i + 1 }],
    )
    const againOf = (field: 'id' | 'key') =>
      retries.length === 0 ? {} : { again: Object.fromEntries(retries.map(each => [each.n, each[field]])) }
    const slot = this.#slot
    const wanted: AwaitedChildren = {
      count: children.length,
      prefix,
      slot,
      mode,
      ...(detached && { detached }),
      ...againOf('id'),
    }
    const members: GroupMembers = {
      of: children.map(({ identity }) => identity),
      ...(children.length < this.#call.taskCount && { at: children.map(({ at }) => at) }),
      by: this.#host.fingerprint,
      callerHashes: this.#call.caller,
      slot,
      ...againOf('key'),
    }
    return [
      ...retries.map(each => noteEntry(this.#steps, retriedChildNoteKey(each.key), `${key}/${each.n}`)),
      { ...STEP_ENTRY_DEFAULTS, kind: 'begin', key, state: 'done', body: jsonBody(members) },
      {
        ...STEP_ENTRY_DEFAULTS,
        kind: 'all',
        key,
        state: 'open',
        at: Number.POSITIVE_INFINITY,
        body: jsonBody(wanted),
      },
    ]
  }
}

function tooLargeError(): CarillonError {
  const why = `The tasks of run.all() total more than ${CHILDREN_BYTES_MAX} bytes. Store the data elsewhere, and pass references to it.`
  return Object.assign(new CarillonError('TOO_MANY', why), { retryable: false })
}
