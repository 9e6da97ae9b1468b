/**
 * The child tasks of a run. Each is known by what it is: its handler, its tenant, and its payload or key; the second of one kind by its number.
 * So a handler that has changed gets the results of those that it still asks for, in whichever `run.all()`, and only the others begin.
 *
 * What an `all` has begun is a group: its children have the keys `all/1`, `all/2`, ... An entry beside it says which they are. Earlier versions
 * did not write that: theirs are known by their places.
 */

import { callersOf, captureStack } from '../../adapters/system/call-stack.ts'
import { CarillonError } from '../../errors.ts'
import { childrenHead, hashText, retryIdOf } from '../../model/task/derived-ids.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { invalid } from '../../model/task/options/schema.ts'
import {
  type ChildrenWanted,
  isSetAside,
  jsonBody,
  NO_BODY,
  STEP_ENTRY,
  type StepEntry,
  sizeOfGroup,
  valueIn,
  wantedOf,
} from '../../model/task/steps/entries.ts'
import { firstKey, groupOfChild, keyOf, numbered } from '../../model/task/steps/keys.ts'
import { againNote, noted, noteOf, substituteNote } from '../../model/task/steps/notes.ts'
import type { Steps } from '../../model/task/steps.ts'
import { FOLLOW_UPS_MAX } from '../../model/wire/worker-protocol.ts'
import { optionsOf } from '../call-options.ts'
import { startsChildren } from './handler-source.ts'
import { type ChildrenOptions, changeOf, checkStepName, type StepsHost } from './step-options.ts'
import { errorIn } from './step-values.ts'

/** A child: its group, and its number there from 1 on. */
interface Child {
  readonly all: string
  readonly n: number
}

/** Which children a group has. */
interface GroupMembers {
  readonly of: readonly string[]
  /** Their places in the call, from 0 on; absent: it began all of them. */
  readonly at?: readonly number[]
  /** Which handler asked for them, with which payload. */
  readonly by: string
  /** The hash of the function that called `run.all()`, if the registered handler only wraps that function. */
  readonly caller?: string | undefined
  /** By their numbers: the keys under which tasks that are started again were begun first. */
  readonly again?: Readonly<Record<number, string>>
}

interface ChildrenPlan {
  readonly name: string
  readonly until: ChildrenWanted['mode']
  readonly detached: boolean
  readonly added: boolean
}

/** What a call of `run.all()` has asked for. */
export interface AskedChildren {
  readonly children: readonly Child[]
  /** The keys of their groups that count. */
  readonly groups: readonly string[]
  readonly until: ChildrenWanted['mode']
}

/** What the options of `run.all()` mean. */
export function childrenPlan(
  tasks: readonly TaskOptions[],
  options: ChildrenOptions | undefined,
): ChildrenPlan {
  const checked = optionsOf(options, ['name', 'until', 'detached', 'added'])
  const { name = 'all', until = 'all', detached = false } = checked
  if (checkStepName(name, 'name').includes('/')) throw invalid('name', name, 'a string without a slash')
  if (!['all', 'first-failure', 'settled'].includes(until))
    throw invalid('until', until, "one of 'all', 'first-failure', 'settled'")
  if (!Array.isArray(tasks) || tasks.length > FOLLOW_UPS_MAX)
    throw invalid('tasks', tasks, `an array of at most ${FOLLOW_UPS_MAX} tasks`)
  return { name, until, detached, added: changeOf(checked).added }
}

type GroupsHost = Pick<StepsHost, 'id' | 'child' | 'askedBy' | 'source'>

export class ChildGroups {
  readonly #steps: Steps
  readonly #host: GroupsHost
  /** Those that are kept, by what they are, and by their places in their call. Made when first asked for. */
  #known: Map<string, Child> | undefined
  /** The same by their places alone, whoever began them. */
  readonly #placed = new Map<string, Child>()
  /** Of tasks that have failed for good, by what they are: the keys under which they were begun first, and the rounds of their failures. */
  readonly #dead = new Map<string, { readonly key: string; readonly round: number }>()
  readonly #given = new Set<string>()
  /** By group. */
  readonly #callers = new Map<string, string | undefined>()
  /** How many of a kind were asked for. */
  readonly #counts = new Map<string, number>()

  constructor(host: GroupsHost, steps: Steps) {
    this.#host = host
    this.#steps = steps
  }

  /** What is kept of the children. `ids`: what each is; `call`: the key of the `all` by its name and number. */
  find(call: string, tasks: readonly TaskOptions[], { name, until }: ChildrenPlan): FoundChildren {
    this.#known ??= this.#index()
    const known = this.#known
    const ids = tasks.map(task => this.#idOf(task, name))
    const take = (child: Child | undefined): Child | undefined => {
      if (child === undefined || this.#given.has(keyOfChild(child))) return undefined
      this.#given.add(keyOfChild(child))
      return child
    }
    const found = ids.map(id => take(known.get(id)))
    const caller = found.includes(undefined) ? this.#caller() : undefined
    const ofSameCaller = (child: Child | undefined): Child | undefined =>
      child === undefined || caller === undefined || (this.#callers.get(child.all) ?? caller) === caller
        ? child
        : undefined
    const children = found.map(
      (child, i) =>
        child ??
        take(ofSameCaller(known.get(placeOf(call, i, ids[i] as string)))) ??
        take(this.#unnamed(call, i)),
    )
    const keys = new Set(children.flatMap(child => (child === undefined ? [] : [child.all])))
    const groups = [...keys].map(all => this.#steps.get('all', all) as StepEntry).filter(isCounted)
    if (groups.length === 0)
      groups.push(...this.#begun(call).filter(entry => isCounted(entry) && this.#sizeOf(entry) === 0))
    const newCount = children.filter(child => child === undefined).length
    const isKept = newCount === 0 && groups.length > 0
    const asked = isKept
      ? { children: children as Child[], groups: groups.map(({ key }) => key), until }
      : undefined
    return { call, ids, children, groups, newCount, asked, caller }
  }

  /** A deploy does not change the source of a wrapper, so `askedBy` alone would miss the change. */
  #caller(): string | undefined {
    if (startsChildren(this.#host.source)) return undefined
    const caller = callersOf(captureStack()).find(
      ({ source, call }) => /^all\b/.test(call) && startsChildren(source),
    )
    return caller && hashText(caller.source).slice(0, 12)
  }

  /** How many kept children have new ones of their handler in their places, and were not asked for. */
  replaced({ call, ids, children }: FoundChildren): number {
    if (this.#placed.size === 0) return 0
    return ids.filter((id, i) => {
      const former = children[i] === undefined ? this.#placed.get(handlerAt(call, i, id)) : undefined
      // Who gives another key says that it is another task.
      return former !== undefined && !id.includes(KEYED) && !this.#given.has(keyOfChild(former))
    }).length
  }

  /** A group of the children that are not kept: its entries, and the definitions of their tasks. */
  begin(
    { call, ids, children, groups, caller }: FoundChildren,
    tasks: readonly TaskOptions[],
    { until: mode, detached }: ChildrenPlan,
  ): GroupBegun {
    const all = keyOf('all', ...numbered(call), this.#begun(call).length + 1)
    const at = children.flatMap((child, i) => (child === undefined ? [i] : []))
    const prefix = this.#prefixOf(all)
    const firstKeys: Record<number, string> = {}
    const firstIds: Record<number, string> = {}
    const notes: StepEntry[] = []
    const definitions = at.map((i, index) => {
      const [task, n] = [tasks[i] as TaskOptions, index + 1]
      const { key: dead, round } = this.#dead.get(ids[i] as string) ?? {}
      if (dead === undefined) return this.#host.child(task, `${prefix}${n}`, `${all}/${n}`)
      const group = groupOfChild(dead)
      const again =
        noteOf<string>(this.#steps, substituteNote(dead)) ??
        `${this.#prefixOf(group)}${dead.slice(group.length + 1)}`
      firstKeys[n] = dead
      firstIds[n] = again
      notes.push(noted(this.#steps, againNote(dead), `${all}/${n}`))
      return this.#host.child(task, retryIdOf(`${prefix}${n}`, again), `${all}/${n}`, {
        again,
        againRound: round,
      })
    })
    const wanted: ChildrenWanted = {
      ...{ count: at.length, prefix, mode },
      ...(detached ? { detached } : {}),
      ...(notes.length > 0 ? { again: firstIds } : {}),
    }
    const members: GroupMembers = {
      of: at.map(i => ids[i] as string),
      ...(at.length < tasks.length ? { at } : {}),
      by: this.#host.askedBy,
      caller,
      ...(notes.length > 0 ? { again: firstKeys } : {}),
    }
    let n = 0
    return {
      entries: [
        ...notes,
        { ...STEP_ENTRY, kind: 'begin', key: all, state: 'done', body: jsonBody(members) },
        { ...STEP_ENTRY, kind: 'all', key: all, state: 'open', at: NEVER, body: jsonBody(wanted) },
      ],
      definitions,
      asked: {
        children: children.map(child => child ?? { all, n: ++n }),
        groups: [...groups.map(({ key }) => key), all],
        until: mode,
      },
    }
  }

  #prefixOf(all: string): string {
    return `${childrenHead(this.#host.id, this.#steps.generation)}${idPart(all)}.`
  }

  /** Whether the wait for them is over. */
  isOver({ children, groups, until }: AskedChildren): boolean {
    const steps = this.#steps
    const endOf = (child: Child): StepEntry | undefined => steps.get('child', keyOfChild(child))
    const mayHaveFailed = until === 'first-failure' && groups.some(all => steps.childrenOf(all).failed > 0)
    if (mayHaveFailed && children.some(child => endOf(child)?.state === 'failed')) return true
    // From behind, where those are that end last: this is asked at each end.
    const isOpen = (child: Child): boolean =>
      endOf(child) === undefined && steps.get('all', child.all)?.state === 'open'
    return children.findLast(isOpen) === undefined
  }

  /** The groups that are over with that: others have children that somebody may still ask for. */
  ended({ groups, until }: AskedChildren): readonly StepEntry[] {
    return this.#open(groups).filter(entry => {
      const { ended, failed } = this.#steps.childrenOf(entry.key)
      return ended >= this.#sizeOf(entry) || (until === 'first-failure' && failed > 0)
    })
  }

  /**
   * What is to wake the run for them. If its handler asks for a part of a group only, each further end does: it is looked at then whether
   * that was the last one.
   */
  awaited({ children, groups, until }: AskedChildren): readonly StepEntry[] {
    return this.#open(groups).map(entry => {
      const size = this.#sizeOf(entry)
      const isWhole = children.filter(({ all }) => all === entry.key).length === size
      const { ended, failed } = this.#steps.childrenOf(entry.key)
      // The handler waits for others than these.
      if (ended >= size) return pausedGroup(entry)
      const mode = until === 'first-failure' && failed > 0 ? 'all' : until
      return awaiting(entry, isWhole ? size : ended + 1, mode)
    })
  }

  /** What the handler gets of them: throws RUN_FAILED, or what refused them. */
  results({ children, groups, until }: AskedChildren): unknown[] {
    for (const all of groups) {
      const { state, body = NO_BODY } = this.#steps.get('all', all) ?? {}
      // Its tasks were refused; or mended, after the handler had got their failure.
      if (state === 'failed' && this.#steps.childrenOf(all).failed === 0) throw errorIn(body)
    }
    const ends = children.map(child => this.#steps.get('child', keyOfChild(child)))
    if (until === 'settled') {
      return ends.map(end =>
        end?.state === 'done'
          ? { status: 'fulfilled', value: valueIn(end.body) }
          : { status: 'rejected', reason: errorIn(end?.body ?? NO_BODY) },
      )
    }
    const failed = ends.filter(end => end?.state === 'failed')
    if (failed[0] === undefined) return ends.map(end => valueIn(end?.body ?? NO_BODY))
    const cause = errorIn(failed[0].body)
    const text = `${failed.length} of ${children.length} child tasks failed. First error: ${cause.message}`
    throw new CarillonError('RUN_FAILED', text, { cause })
  }

  #open(groups: readonly string[]): StepEntry[] {
    return groups.flatMap(all => {
      const entry = this.#steps.get('all', all)
      return entry?.state === 'open' ? [entry] : []
    })
  }

  /** What the call has begun so far. */
  #begun(call: string): StepEntry[] {
    const entries: StepEntry[] = []
    for (let again = 1; ; again++) {
      const entry = this.#steps.get('all', keyOf('all', ...numbered(call), again))
      if (entry === undefined) return entries
      entries.push(entry)
    }
  }

  /** What a task is, and its number among those that are the same. */
  #idOf(task: TaskOptions, group: string): string {
    const { name, tenant, payload, key } = task ?? {}
    const handler = hashText(JSON.stringify([name, tenant])).slice(0, HANDLER_LENGTH)
    const what = hashText(textOf([group === 'all' ? '' : group, key === undefined ? payload : { key }]))
    const id = `${handler}${what.slice(0, 12)}${key === undefined ? '' : KEYED}`
    const count = (this.#counts.get(id) ?? 0) + 1
    this.#counts.set(id, count)
    return count === 1 ? id : `${id}#${count}`
  }

  #membersOf(all: string): GroupMembers | undefined {
    const body = this.#steps.get('begin', all)?.body ?? NO_BODY
    return body.length === 0 ? undefined : (valueIn(body) as GroupMembers)
  }

  #sizeOf(entry: StepEntry): number {
    const members = this.#membersOf(entry.key)
    if (members !== undefined) return members.of.length
    return entry.state === 'open' ? sizeOfGroup(wantedOf(entry)) : this.#steps.childrenOf(entry.key).ended
  }

  #index(): Map<string, Child> {
    const known = new Map<string, Child>()
    for (const entry of [...this.#steps.values()]) {
      const members = entry.kind === 'all' ? this.#membersOf(entry.key) : undefined
      if (members === undefined) continue
      const { of, at, by, again, caller } = members
      this.#callers.set(entry.key, caller)
      for (const [i, id] of of.entries()) {
        const child = { all: entry.key, n: i + 1 }
        if (!this.#isKept(child)) {
          // `tries` is the retry round of the failure plus one, or 0 if the child cannot be retried.
          const end = this.#steps.get('child', keyOfChild(child))
          if (end === undefined || end.tries === 0) continue
          const isSubstitute = noteOf(this.#steps, substituteNote(end.key)) !== undefined
          this.#dead.set(id, {
            key: isSubstitute ? end.key : (again?.[child.n] ?? end.key),
            round: end.tries - 1,
          })
          continue
        }
        known.set(id, child)
        this.#placed.set(handlerAt(firstKey(entry.key), at?.[i] ?? i, id), child)
        // A payload that is another one each time, as with a clock in it, is no other task.
        if (by === this.#host.askedBy) known.set(placeOf(firstKey(entry.key), at?.[i] ?? i, id), child)
      }
    }
    return known
  }

  /** A failure is as long as its group: what a run has failed by is done again. */
  #isKept({ all, n }: Child): boolean {
    const end = this.#steps.get('child', keyOfChild({ all, n }))
    if (end?.state === 'done') return true
    const group = this.#steps.get('all', all)
    if (group === undefined || isSetAside(group)) return false
    return end !== undefined || group.state !== 'done' || this.#steps.childrenOf(all).failed > 0
  }

  /** The child at that place of a group that an earlier version began. */
  #unnamed(all: string, at: number): Child | undefined {
    const group = this.#steps.get('all', all)
    if (group === undefined || this.#steps.get('begin', all) !== undefined) return undefined
    const hasFailed = group.state === 'done' && this.#steps.childrenOf(all).failed > 0
    const child = { all, n: at + 1 }
    return (hasFailed || at < this.#sizeOf(group)) && this.#isKept(child) ? child : undefined
  }
}

interface FoundChildren {
  readonly call: string
  readonly ids: readonly string[]
  /** Undefined: it is not kept, and begins. */
  readonly children: ReadonlyArray<Child | undefined>
  /** Those that they are in. */
  readonly groups: readonly StepEntry[]
  readonly newCount: number
  readonly caller: string | undefined
  /** Undefined: something is to begin. */
  readonly asked: AskedChildren | undefined
}

interface GroupBegun {
  readonly entries: readonly StepEntry[]
  readonly definitions: readonly Uint8Array[]
  readonly asked: AskedChildren
}

/** The handler waits for something else: the children go on, and none wakes the run. */
export function pausedGroup(entry: StepEntry): StepEntry {
  return awaiting(entry, sizeOfGroup(wantedOf(entry)) + 1, 'all')
}

const NEVER = Number.POSITIVE_INFINITY
const HANDLER_LENGTH = 6
/** At the end of what a task with a key is. */
const KEYED = 'k'

/** The same wait, over when so many have ended. */
function awaiting(entry: StepEntry, count: number, mode: ChildrenWanted['mode']): StepEntry {
  const wanted = wantedOf(entry)
  if (wanted.count === count && wanted.mode === mode) return entry
  const body = jsonBody({ ...wanted, count, mode, size: sizeOfGroup(wanted) } satisfies ChildrenWanted)
  return { ...entry, tries: entry.tries + 1, body }
}

const isCounted = (entry: StepEntry): boolean => !isSetAside(entry)

function keyOfChild({ all, n }: Child): string {
  return `${all}/${n}`
}

/** A place in a call, for a task of that handler. Who gives a key says which task it is. */
function placeOf(call: string, at: number, id: string): string {
  return id.includes(KEYED) ? id : handlerAt(call, at, id)
}

function handlerAt(call: string, at: number, id: string): string {
  return `${call}/${at} ${id.slice(0, HANDLER_LENGTH)}`
}

/** Names the group in the ids of its tasks. */
function idPart(all: string): string {
  const [isPlain, number = '1'] = /^all(?:#(\d+))?$/.exec(all) ?? []
  return isPlain === undefined ? hashText(all).slice(0, 12) : number
}

function textOf(value: unknown): string {
  try {
    return JSON.stringify(value)
  } catch {
    // It is refused when its task is defined.
    return ''
  }
}
