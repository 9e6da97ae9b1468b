/** Looks up the steps recorded by earlier invocations of a run, and replays their results in the original order. */

import { Heap } from '../../lib/heap.ts'
import { hashText } from '../../model/task/derived-ids.ts'
import { ASKED, isSetAside, type StepEntry, type StepKind } from '../../model/task/steps/entries.ts'
import { firstKey, keyOf } from '../../model/task/steps/keys.ts'
import { droppedNote, noteOf } from '../../model/task/steps/notes.ts'
import type { Steps } from '../../model/task/steps.ts'
import type { CallNumbers } from './call-numbers.ts'
import { LeftOver } from './left-over.ts'

const NONE: readonly StepEntry[] = Object.freeze([])
/** Entry kinds that do not correspond to a call in the handler. */
const SILENT: readonly StepKind[] = ['begin', 'child', 'message', 'undo', 'failure']
/** Entry kinds with a side effect or a value. Unlike sleeps, a handler must replay them. */
const LASTING: readonly StepKind[] = ['step', 'wait', 'all']

const NO_NAMES: readonly string[] = Object.freeze([])
const NOTHING_LEFT = new LeftOver(NONE)

/** The result of looking up a call: its key, and its recorded entry if there is one. */
export interface Asked {
  readonly key: string
  readonly known: StepEntry | undefined
  /** True if the run has never started this call. */
  readonly isNew: boolean
  /** The key for the call's current name, if the entry was recorded under a previous name. */
  readonly ownKey?: string
}

interface Late {
  readonly entry: StepEntry
  readonly give: () => void
}

export class KeptSteps {
  /** Recorded results in the order in which they settled. Those before `#position` have been delivered. */
  readonly #kept: readonly StepEntry[]
  #at = 0
  /**
   * Results delivered ahead of `#position`. Stored as kind and key, because fetching a body replaces the entry object.
   */
  readonly #given = new Set<string>()
  /** Requested results that are queued for delivery in their recorded order. */
  #late: Heap<Late> | undefined
  /** True from the delivery of a result until the next microtask. */
  #hasGiven = false
  readonly numbers: CallNumbers
  readonly leftOver: LeftOver
  /** The keys of the `run.all()` calls so far. One call may have started several groups. */
  #calls: Set<string> | undefined
  readonly #known: Steps | undefined
  /** True until the replay passes the wait at which the run was suspended. */
  #isBeforeWait: boolean
  readonly #defer: (callback: () => void) => void

  /** `source` is the handler's source code. */
  constructor(
    known: Steps | undefined,
    source: string,
    numbers: CallNumbers,
    defer: (callback: () => void) => void,
  ) {
    this.numbers = numbers
    this.#defer = defer
    this.#known = known
    this.#isBeforeWait = known !== undefined && standsAtWait(known)
    this.#kept =
      known === undefined
        ? NONE
        : [...known.values()]
            .filter(entry => entry.state !== 'open' && !SILENT.includes(entry.kind) && !isSetAside(entry))
            .sort((a, b) => a.order - b.order)
    let handler: string | undefined
    const isLeft = (entry: StepEntry): boolean => {
      const dropped = LASTING.includes(entry.kind) ? noteOf(known, droppedNote(entry)) : true
      if (typeof dropped !== 'string') return dropped !== true
      handler ??= hashText(source)
      return dropped !== handler
    }
    this.leftOver = this.#kept.length === 0 ? NOTHING_LEFT : new LeftOver(this.#kept.filter(isLeft))
  }

  /** The stored results, in the order in which they were settled. */
  get results(): readonly StepEntry[] {
    return this.#kept
  }

  /** Skips a recorded result that the handler will never request. */
  skip(entry: StepEntry): void {
    if (entry.state !== 'open') this.#passed(entry)
  }

  get isEmpty(): boolean {
    return this.#kept.length === 0
  }

  /** True while some recorded results have not been delivered. */
  get isBehind(): boolean {
    return this.#at < this.#kept.length
  }

  /** True while the handler is re-executing code that an earlier invocation already ran. */
  get isRepeating(): boolean {
    return this.isBehind || this.#isBeforeWait
  }

  /** Called when a wait ends or a new call starts. The code after that point runs for the first time. */
  wentOn(): void {
    this.#isBeforeWait = false
  }

  get #hasLate(): boolean {
    return (this.#late?.length ?? 0) > 0
  }

  /**
   * Calls back after the queued results are delivered, so that a new result cannot win a race against a recorded one.
   */
  afterLate(callback: () => void): void {
    if (this.isBehind && this.#hasLate) this.#defer(() => this.afterLate(callback))
    else callback()
  }

  /**
   * Numbers a call and finds its recorded entry. For a wait, `name` is the message name and `label` is the `name`
   * option. `was` lists previous names or labels.
   */
  ask(kind: StepKind, name: string, label = '', was: readonly string[] = NO_NAMES): Asked {
    const count = this.count(kind, name, label)
    if (this.#known === undefined)
      return { key: keyOf(kind, name, count, 1, label), known: undefined, isNew: true }
    let asked = find(this.#known, kind, name, count, label)
    for (const former of was) {
      if (asked.isNew) asked = this.#former(asked, kind, former, label)
      if (asked.isNew && label !== '') asked = this.#former(asked, kind, name, former)
      // The wait may previously have had no label.
      if (asked.isNew && label !== '') asked = this.#former(asked, kind, former, '')
    }
    const { key, known } = asked
    this.leftOver.delete(kind, key)
    if (known === undefined || (kind === 'step' && known.state === 'open')) this.wentOn()
    return asked
  }

  /** Looks up a call under a previous name. A match uses up a call number of that name. */
  #former(own: Asked, kind: StepKind, name: string, label: string): Asked {
    const count = this.numbers.peek(this.numbers.seriesOf(kind, name, label))
    const found = find(this.#known as Steps, kind, name, count, label)
    if (found.isNew) return own
    this.count(kind, name, label)
    return { ...found, ownKey: own.key }
  }

  /** Assigns the next number among calls with the same kind, name and label. */
  count(kind: StepKind, name: string, label = ''): number {
    return this.numbers.take(this.numbers.seriesOf(kind, name, label))
  }

  /** Marks these groups as replayed by a `run.all()` call. */
  askedAll(call: string, groups: readonly StepEntry[]): void {
    this.#calls ??= new Set()
    this.#calls.add(call)
    for (const { key } of groups) this.leftOver.delete('all', key)
  }

  /**
   * Returns the unreplayed entries that indicate a code change. Excludes groups of calls that were made, and steps from
   * `catch` blocks.
   */
  unasked(entries = this.leftOver.values()): StepEntry[] {
    return entries
      .filter(({ kind, key }) => kind !== 'all' || this.#calls?.has(firstKey(key)) !== true)
      .filter(entry => noteOf(this.#known, droppedNote(entry)) === undefined)
  }

  /**
   * Delivers a recorded result, immediately if it is next in order. Other results each get their own event-loop turn,
   * so that races between steps keep their original winner.
   */
  give(entry: StepEntry, give: () => void): void {
    if (isSame(this.#kept[this.#at], entry) && !this.#hasGiven) {
      this.#hasGiven = true
      queueMicrotask(() => {
        this.#hasGiven = false
      })
      this.#passed(entry)
      return give()
    }
    this.#late ??= new Heap<Late>([], (a, b) => a.entry.order - b.entry.order)
    this.#late.push({ entry, give })
    if (this.#late.length === 1) this.#defer(() => this.#giveLate())
  }

  #giveLate(): void {
    const first = this.#late?.pop()
    if (first === undefined) return
    this.#passed(first.entry)
    first.give()
    if (this.#hasLate) this.#defer(() => this.#giveLate())
  }

  #passed(entry: StepEntry): void {
    if (isSame(this.#kept[this.#at], entry)) this.#at++
    else this.#given.add(`${entry.kind} ${entry.key}`)
    for (
      let next = this.#kept[this.#at];
      this.#given.size > 0 && next !== undefined;
      next = this.#kept[++this.#at]
    )
      if (!this.#given.delete(`${next.kind} ${next.key}`)) return
  }
}

/**
 * Finds a call's entry, skipping superseded entries. The replacement either continues an unfinished entry or starts
 * again.
 */
function find(steps: Steps, kind: StepKind, name: string, count: number, label: string): Asked {
  let key = keyOf(kind, name, count, 1, label)
  let known = steps.get(kind, key)
  const isNew = known === undefined
  for (let again = 2; known !== undefined && isSetAside(known); again++) {
    const left = known
    key = keyOf(kind, name, count, again, label)
    known = steps.get(kind, key)
    if (known === undefined && left.order === 0) return { key, known: { ...left, key, state: 'open' }, isNew }
  }
  return { key, known, isNew }
}

function isSame(kept: StepEntry | undefined, { kind, key }: StepEntry): boolean {
  return kept?.key === key && kept.kind === kind
}

/** A blocked run's waits are superseded, so its open hold note also counts as a wait. */
function standsAtWait(steps: Steps): boolean {
  return steps.open().some(({ kind, body }) => ASKED.includes(kind) || body.length > 0)
}
