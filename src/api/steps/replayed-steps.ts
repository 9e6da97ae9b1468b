/** Looks up the steps recorded by earlier invocations of a run, and replays their results in the original order. */

import { Heap } from '../../lib/collections/heap.ts'
import { microtask } from '../../lib/time/microtask.ts'
import { hashText } from '../../model/task/ids/derived-ids.ts'
import {
  CALL_KINDS,
  isAbandonedEntry,
  type StepEntry,
  type StepKind,
} from '../../model/task/steps/entries.ts'
import { isInLoop, originalKeyOf, parseStepKey, stepKeyOf } from '../../model/task/steps/keys.ts'
import { droppedStepNoteKey, noteOf } from '../../model/task/steps/notes.ts'
import type { Steps } from '../../model/task/steps/steps.ts'
import { isTimedOutResult } from '../../model/task/steps/timed-out.ts'
import type { CallNumbers, SameNameCalls } from './call-numbers.ts'
import type { CallOrigin } from './call-order.ts'
import { UnreplayedSteps } from './unreplayed-steps.ts'

const NO_ENTRIES: readonly StepEntry[] = Object.freeze([])
/** Entry kinds that do not correspond to a call in the handler. */
const INTERNAL_KINDS: readonly StepKind[] = ['begin', 'child', 'message', 'undo', 'failure']
/** Entry kinds with a side effect or a value. Unlike sleeps, a handler must replay them. */
const MUST_REPLAY_KINDS: readonly StepKind[] = ['step', 'wait', 'all']

const NO_NAMES: readonly string[] = Object.freeze([])
const NO_PAUSES: readonly Pause[] = Object.freeze([])
const NO_UNREPLAYED_STEPS = new UnreplayedSteps(NO_ENTRIES)

/** The result of looking up a call: its key, and its recorded entry if there is one. */
export interface StepLookup {
  readonly key: string
  /** The entry that an earlier invocation stored for this call, if any. */
  readonly known: StepEntry | undefined
  /** True if the run has never started this call. */
  readonly isNew: boolean
  /** The key for the call's current name, if the entry was recorded under a previous name. */
  readonly ownKey?: string
}

interface QueuedResult {
  readonly entry: StepEntry
  readonly origin: CallOrigin
  readonly deliver: () => void
}

/** A pause in the delivery of results, from the `order` given by `from` on. */
interface Pause {
  /** Undefined if the pause applies to every origin. */
  readonly origin: CallOrigin | undefined
  readonly from: number
  readonly onDelivered: (() => void) | undefined
  readonly results: QueuedResult[]
  readonly callbacks: Array<() => void>
}

export class StepHistory {
  /** Recorded results in the order in which they settled. Those before `#nextResultIndex` have been delivered. */
  readonly #results: readonly StepEntry[]
  #nextResultIndex = 0
  /**
   * Stored results that were delivered out of order, before `#nextResultIndex` reached them. They are identified by
   * kind and key, because fetching a large result replaces the entry object.
   */
  readonly #deliveredEarly = new Set<string>()
  /** Requested results that are queued for delivery in their recorded order. */
  #queued: Heap<QueuedResult> | undefined
  /** The keys of the steps that the handler has called again after it had continued past their failure. */
  #retries: Set<string> | undefined
  #pauses: readonly Pause[] = NO_PAUSES
  /** True from the delivery of a result until the next microtask. */
  #hasJustDelivered = false
  readonly numbers: CallNumbers
  readonly unreplayed: UnreplayedSteps
  /** The keys of the `run.all()` calls so far. One call may have started several groups. */
  #runAllCallKeys: Set<string> | undefined
  readonly #recorded: Steps | undefined
  /** True until the replay passes the wait at which the run was suspended. */
  #isBeforeResumePoint: boolean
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
    this.#recorded = known
    this.#isBeforeResumePoint = known !== undefined && isSuspendedAtWait(known)
    this.#results =
      known === undefined
        ? NO_ENTRIES
        : [...known.values()]
            .filter(
              entry =>
                entry.state !== 'open' &&
                !INTERNAL_KINDS.includes(entry.kind) &&
                !isAbandonedEntry(entry) &&
                !isInLoop(entry) &&
                !isTimedOutResult(entry),
            )
            .sort((a, b) => a.order - b.order)
    let handler: string | undefined
    const isLeft = (entry: StepEntry): boolean => {
      const dropped = MUST_REPLAY_KINDS.includes(entry.kind) ? noteOf(known, droppedStepNoteKey(entry)) : true
      if (typeof dropped !== 'string') return dropped !== true
      handler ??= hashText(source)
      return dropped !== handler
    }
    this.unreplayed =
      this.#results.length === 0 ? NO_UNREPLAYED_STEPS : new UnreplayedSteps(this.#results.filter(isLeft))
  }

  /** The stored results, in the order in which they were settled. */
  get results(): readonly StepEntry[] {
    return this.#results
  }

  /** Skips a recorded result that the handler will never request. */
  skip(entry: StepEntry): void {
    if (entry.state !== 'open') this.#markDelivered(entry)
  }

  get isEmpty(): boolean {
    return this.#results.length === 0
  }

  /** True while some recorded results have not been delivered, or are withheld. */
  get hasUndelivered(): boolean {
    return this.#nextResultIndex < this.#results.length || this.#pauses.length > 0
  }

  /** True until the steps whose errors an earlier attempt had caught and then thrown have finished again. */
  get isRetrying(): boolean {
    for (const key of this.#retries ?? NO_NAMES) {
      if ((this.#recorded?.get('step', key)?.state ?? 'open') === 'open') return true
      this.#retries?.delete(key)
    }
    return false
  }

  /** Returns true if an earlier attempt made this call after a failure that is now retried. */
  followedFailure(entry: StepEntry | undefined): boolean {
    return entry !== undefined && noteOf(this.#recorded, droppedStepNoteKey(entry)) !== undefined
  }

  isDelivered({ kind, key, order }: StepEntry): boolean {
    const next = this.#results[this.#nextResultIndex]
    return next === undefined || order < next.order || this.#deliveredEarly.has(`${kind} ${key}`)
  }

  /** Returns the stored results with this name, latest first. */
  resultsOf({ kind, name }: SameNameCalls): StepEntry[] {
    return this.#results.filter(entry => entry.kind === kind && parseStepKey(entry.key)[0] === name).reverse()
  }

  /**
   * Withholds the result `first` and the later results of its origin, so that races keep their winner. No new step starts
   * and no wait ends until the returned function is called. `onDelivered` is called after each other result.
   */
  withhold(
    origin: Pause['origin'],
    first: Pick<StepEntry, 'order'> | undefined,
    onDelivered?: () => void,
  ): () => void {
    const from = first?.order || Number.POSITIVE_INFINITY
    const pause: Pause = { origin, from, onDelivered, results: [], callbacks: [] }
    this.#pauses = [...this.#pauses, pause]
    return () => {
      this.#pauses = this.#pauses.filter(each => each !== pause)
      for (const result of pause.results) this.#enqueue(result)
      for (const callback of pause.callbacks) this.#defer(() => this.afterQueuedResults(callback))
    }
  }

  /** True while the handler is re-executing code that an earlier invocation already ran. */
  get isReplaying(): boolean {
    return this.hasUndelivered || this.#isBeforeResumePoint
  }

  /** Called when a wait ends or a new call starts. The code after that point runs for the first time. */
  markResumed(): void {
    this.#isBeforeResumePoint = false
  }

  get #hasQueued(): boolean {
    return (this.#queued?.length ?? 0) > 0
  }

  /**
   * Calls back after the queued results are delivered, so that a new result cannot win a race against a recorded one.
   */
  afterQueuedResults(callback: () => void): void {
    if (this.#pauses.length > 0) this.#pauses.at(-1)?.callbacks.push(callback)
    else if (this.hasUndelivered && this.#hasQueued) this.#defer(() => this.afterQueuedResults(callback))
    else callback()
  }

  /**
   * Numbers a call and finds its recorded entry. For a wait, `name` is the message name and `label` is the `name`
   * option. `was` lists previous names or labels.
   */
  lookUp(kind: StepKind, name: string, label = '', was: readonly string[] = NO_NAMES): StepLookup {
    const count = this.count(kind, name, label)
    if (this.#recorded === undefined)
      return { key: stepKeyOf(kind, name, count, 1, label), known: undefined, isNew: true }
    let lookup = findStoredEntry(this.#recorded, kind, name, count, label)
    for (const former of was) {
      if (lookup.isNew) lookup = this.#lookUpPreviousName(lookup, kind, former, label)
      if (lookup.isNew && label !== '') lookup = this.#lookUpPreviousName(lookup, kind, name, former)
      // A deploy may have added the wait's `name` option (its label), so also look for an entry without a label.
      if (lookup.isNew && label !== '') lookup = this.#lookUpPreviousName(lookup, kind, former, '')
    }
    const { key, known } = lookup
    this.unreplayed.delete(kind, key)
    if (known !== undefined && (kind !== 'step' || known.state !== 'open')) return lookup
    this.markResumed()
    if (kind === 'step' && !lookup.isNew && key !== originalKeyOf(key))
      this.#retries = (this.#retries ?? new Set()).add(key)
    return lookup
  }

  /**
   * Looks for the stored entry of a renamed call under its previous name. A match counts as a call of that name, so the
   * next lookup finds the next entry.
   */
  #lookUpPreviousName(own: StepLookup, kind: StepKind, name: string, label: string): StepLookup {
    const count = this.numbers.peek(this.numbers.seriesOf(kind, name, label))
    const found = findStoredEntry(this.#recorded as Steps, kind, name, count, label)
    if (found.isNew) return own
    this.count(kind, name, label)
    return { ...found, ownKey: own.key }
  }

  /** Assigns the next number among calls with the same kind, name and label. */
  count(kind: StepKind, name: string, label = ''): number {
    return this.numbers.take(this.numbers.seriesOf(kind, name, label))
  }

  /** Marks these groups as replayed by a `run.all()` call. */
  markGroupsReplayed(call: string, groups: readonly StepEntry[]): void {
    this.#runAllCallKeys ??= new Set()
    this.#runAllCallKeys.add(call)
    for (const { key } of groups) this.unreplayed.delete('all', key)
  }

  /**
   * Returns the stored calls that the handler has not made again, which indicate a code change. Unused children of a
   * replayed `run.all()` call do not count, and neither do steps from `catch` blocks.
   */
  missingCalls(entries = this.unreplayed.values()): StepEntry[] {
    return entries
      .filter(({ kind, key }) => kind !== 'all' || this.#runAllCallKeys?.has(originalKeyOf(key)) !== true)
      .filter(entry => noteOf(this.#recorded, droppedStepNoteKey(entry)) === undefined)
  }

  /**
   * Delivers a recorded result, immediately if it is next in order. Other results each get their own event-loop turn,
   * so that races between steps keep their original winner.
   */
  deliver(entry: StepEntry, origin: CallOrigin, deliver: () => void): void {
    const isNext = isSameEntry(this.#results[this.#nextResultIndex], entry)
    if (isNext && !this.#hasJustDelivered && this.#pauses.length === 0) {
      this.#hasJustDelivered = true
      microtask(() => {
        this.#hasJustDelivered = false
      })
      this.#markDelivered(entry)
      return deliver()
    }
    this.#enqueue({ entry, origin, deliver })
  }

  #enqueue(result: QueuedResult): void {
    this.#queued ??= new Heap<QueuedResult>([], (a, b) => a.entry.order - b.entry.order)
    this.#queued.push(result)
    if (this.#queued.length === 1) this.#defer(() => this.#deliverQueued())
  }

  #deliverQueued(): void {
    const first = this.#queued?.pop()
    if (first === undefined) return
    if (this.#hasQueued) this.#defer(() => this.#deliverQueued())
    const pause = this.#pauses.find(
      ({ origin = first.origin, from }) => origin === first.origin && from <= first.entry.order,
    )
    if (pause !== undefined) return void pause.results.push(first)
    this.#markDelivered(first.entry)
    first.deliver()
    for (const { onDelivered } of this.#pauses) onDelivered?.()
  }

  #markDelivered(entry: StepEntry): void {
    if (isSameEntry(this.#results[this.#nextResultIndex], entry)) this.#nextResultIndex++
    else this.#deliveredEarly.add(`${entry.kind} ${entry.key}`)
    for (
      let next = this.#results[this.#nextResultIndex];
      this.#deliveredEarly.size > 0 && next !== undefined;
      next = this.#results[++this.#nextResultIndex]
    )
      if (!this.#deliveredEarly.delete(`${next.kind} ${next.key}`)) return
  }
}

/**
 * Finds the stored entry of a call. A call whose entry was abandoned, for example after a failed attempt, gets a new
 * key. If the abandoned entry was unfinished, it continues under that key. Otherwise the call starts again.
 */
function findStoredEntry(
  steps: Steps,
  kind: StepKind,
  name: string,
  count: number,
  label: string,
): StepLookup {
  let key = stepKeyOf(kind, name, count, 1, label)
  let known = steps.get(kind, key)
  const isNew = known === undefined
  for (let again = 2; known !== undefined && isAbandonedEntry(known); again++) {
    const left = known
    key = stepKeyOf(kind, name, count, again, label)
    known = steps.get(kind, key)
    if (known === undefined && left.order === 0) return { key, known: { ...left, key, state: 'open' }, isNew }
  }
  return { key, known, isNew }
}

function isSameEntry(kept: StepEntry | undefined, { kind, key }: StepEntry): boolean {
  return kept?.key === key && kept.kind === kind
}

/**
 * Returns whether the run's last invocation ended by waiting. This includes a run that was blocked by a code change,
 * whose only open entry may be the one that describes the block.
 */
function isSuspendedAtWait(steps: Steps): boolean {
  return steps.open().some(({ kind, body }) => CALL_KINDS.includes(kind) || body.length > 0)
}
