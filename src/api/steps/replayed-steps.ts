/** The steps that a run had done before this attempt: their names, and the order in which the handler gets their results. */

import { Heap } from '../../lib/heap.ts'
import { hashText } from '../../model/task/derived-ids.ts'
import { ASKED, isSetAside, type StepEntry, type StepKind } from '../../model/task/steps/entries.ts'
import { firstKey, keyOf } from '../../model/task/steps/keys.ts'
import { droppedNote, noteOf } from '../../model/task/steps/notes.ts'
import type { Steps } from '../../model/task/steps.ts'
import type { CallNumbers } from './call-numbers.ts'
import { LeftOver } from './left-over.ts'

const NONE: readonly StepEntry[] = Object.freeze([])
/** Entries that no handler asks for. */
const SILENT: readonly StepKind[] = ['begin', 'child', 'message', 'undo', 'failure']
/** Those that have done something, or brought something. */
const LASTING: readonly StepKind[] = ['step', 'wait', 'all']

const NO_NAMES: readonly string[] = Object.freeze([])
const NOTHING_LEFT = new LeftOver(NONE)

/** What a handler asks for: where it is kept, and what is known of it. */
export interface Asked {
  readonly key: string
  readonly known: StepEntry | undefined
  /** The run has never begun it. */
  readonly isNew: boolean
  /** Its key by the name that it has now, if it is kept under a former one. */
  readonly ownKey?: string
}

interface Late {
  readonly entry: StepEntry
  readonly give: () => void
}

export class KeptSteps {
  /** In the order in which they were settled. Those below `#at` have been given. */
  readonly #kept: readonly StepEntry[]
  #at = 0
  /** By kind and key: one whose body was fetched is another object. */
  readonly #given = new Set<string>()
  /** Asked for, while earlier ones have not been. */
  #late: Heap<Late> | undefined
  /** The handler has got a result, and not gone on yet. */
  #hasGiven = false
  readonly numbers: CallNumbers
  readonly leftOver: LeftOver
  /** The calls of `run.all()` so far: each may have begun several groups. */
  #calls: Set<string> | undefined
  readonly #known: Steps | undefined
  /** The handler was left at a wait, and has not come past that again. */
  #isBeforeWait: boolean
  readonly #defer: (callback: () => void) => void

  /** `source`: the text of the handler. */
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

  /** The handler will never receive this result. */
  skip(entry: StepEntry): void {
    if (entry.state !== 'open') this.#passed(entry)
  }

  get isEmpty(): boolean {
    return this.#kept.length === 0
  }

  /** The handler does not stand yet where it was. */
  get isBehind(): boolean {
    return this.#at < this.#kept.length
  }

  /** What the handler does outside of steps it did before, when it was left. */
  get isRepeating(): boolean {
    return this.isBehind || this.#isBeforeWait
  }

  /** A wait is over, or something new was asked for: what follows is new. */
  wentOn(): void {
    this.#isBeforeWait = false
  }

  /** Results are about to be given, after those of earlier ones. */
  get #hasLate(): boolean {
    return (this.#late?.length ?? 0) > 0
  }

  /** Calls back once those are given: what ends only now has lost every race against them. */
  afterLate(callback: () => void): void {
    if (this.isBehind && this.#hasLate) this.#defer(() => this.afterLate(callback))
    else callback()
  }

  /**
   * Counts what the handler asks for among its like, and finds it. `label`: the name of a wait, beside that of its message. `was`: its former
   * names, or those of that label.
   */
  ask(kind: StepKind, name: string, label = '', was: readonly string[] = NO_NAMES): Asked {
    const count = this.count(kind, name, label)
    if (this.#known === undefined)
      return { key: keyOf(kind, name, count, 1, label), known: undefined, isNew: true }
    let asked = find(this.#known, kind, name, count, label)
    for (const former of was) {
      if (asked.isNew) asked = this.#former(asked, kind, former, label)
      if (asked.isNew && label !== '') asked = this.#former(asked, kind, name, former)
      // It had no name of its own.
      if (asked.isNew && label !== '') asked = this.#former(asked, kind, former, '')
    }
    const { key, known } = asked
    this.leftOver.delete(kind, key)
    if (known === undefined || (kind === 'step' && known.state === 'open')) this.wentOn()
    return asked
  }

  /** What is kept under a former name is counted among those that still have that. */
  #former(own: Asked, kind: StepKind, name: string, label: string): Asked {
    const count = this.numbers.peek(this.numbers.seriesOf(kind, name, label))
    const found = find(this.#known as Steps, kind, name, count, label)
    if (found.isNew) return own
    this.count(kind, name, label)
    return { ...found, ownKey: own.key }
  }

  /** The number of what the handler asks for, among its like. */
  count(kind: StepKind, name: string, label = ''): number {
    return this.numbers.take(this.numbers.seriesOf(kind, name, label))
  }

  /** A call of `run.all()` has asked for children of these groups. */
  askedAll(call: string, groups: readonly StepEntry[]): void {
    this.#calls ??= new Set()
    this.#calls.add(call)
    for (const { key } of groups) this.leftOver.delete('all', key)
  }

  /** Of these that are left over, the ones that no call stands for, and that no `catch` has done. */
  unasked(entries = this.leftOver.values()): StepEntry[] {
    return entries
      .filter(({ kind, key }) => kind !== 'all' || this.#calls?.has(firstKey(key)) !== true)
      .filter(entry => noteOf(this.#known, droppedNote(entry)) === undefined)
  }

  /**
   * Has the result given, at once if its turn is now. One that is asked for beside it comes in a turn of its own, when all has followed from
   * the first that can: so a race between steps ends as it did the first time.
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

/** What was set aside leaves its place to the next: that goes on where the former one was, or begins anew. */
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

/** A held run has had its waits set aside. */
function standsAtWait(steps: Steps): boolean {
  return steps.open().some(({ kind, body }) => ASKED.includes(kind) || body.length > 0)
}
