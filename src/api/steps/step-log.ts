/**
 * Sends a run's step entries to the task's owner, and tracks which of them are committed.
 *
 * A step's result is sent immediately, and the handler receives it after the commit. A wait's result is buffered until
 * the next write, because no side effect depends on it yet and it can be recomputed. An error is sent once the handler
 * has caught it and continued. An error that is not retryable is sent immediately, so that no later attempt repeats its call.
 */

import { CarillonError } from '../../errors.ts'
import { Deque } from '../../lib/collections/deque.ts'
import type { Writable } from '../../lib/writable.ts'
import { hashText } from '../../model/task/ids/derived-ids.ts'
import {
  NO_BODY,
  STEP_BYTES_MAX,
  STEP_ENTRY_DEFAULTS,
  type StepEntry,
  type StepKind,
} from '../../model/task/steps/entries.ts'
import { originalKeyOf } from '../../model/task/steps/keys.ts'
import {
  droppedStepNoteKey,
  NOTE,
  noteEntry,
  noteOf,
  waitStartNoteKey,
} from '../../model/task/steps/notes.ts'
import type { Steps } from '../../model/task/steps/steps.ts'
import type { WireError } from '../../model/wire/frame.ts'
import { encodeSteps } from '../../model/wire/steps.ts'
import { isRetryable } from '../handlers/run-errors.ts'
import type { StepsHost } from './step-options.ts'
import { decodeStepError, encodeStepError } from './step-values.ts'

const NEVER = Number.POSITIVE_INFINITY
const RESOLVED_PROMISE = Promise.resolve()
/** A run with more entries stores no further start times, so that they cannot use up the run's storage limits. */
const WAIT_START_ENTRIES_MAX = 10_000

type LogHost = Pick<StepsHost, 'now' | 'defer' | 'sendSteps' | 'handlerVersion' | 'source' | 'isClaimed'>

export class StepLog {
  readonly steps: Steps
  readonly #host: LogHost
  #lastSettledOrder = 0
  /** Entries buffered for the next write. */
  #unsent: StepEntry[] = []
  /** The total size of the buffered message bodies. */
  #unsentBytes = 0
  /**
   * Entries whose errors were delivered to the handler but are not known to be caught yet. They are not sent until
   * then. Each maps to the entry's previous state.
   */
  #uncaughtFailures: Map<StepEntry, StepEntry | undefined> | undefined
  /**
   * Maps each error that the handler received to the step that produced it, and to the index in `#callsAfterError` at
   * which the calls after that error begin.
   */
  #errorSources: Map<object, readonly [StepEntry[], number]> | undefined
  /** The entries whose errors are not retryable, each with its index in `#callsAfterError`. */
  #finalFailures: Map<StepEntry, number> | undefined
  /** The calls that the handler has made since it received its first error. */
  #callsAfterError: Array<Pick<StepEntry, 'kind' | 'key'>> | undefined
  /** When each pending wait began, by the key of its note. A start is stored only once another call overlaps the wait. */
  #unstoredWaitStarts: Map<string, number> | undefined
  /** The new steps that the handler has called since the latest commit. */
  readonly #recentSteps: string[] = []
  hasHandlerFailed = false
  #lastWrite = 0
  /** The write number that must be committed before everything the handler has seen is durable. */
  #requiredCommit = 0
  /** All writes up to this number are committed. */
  #committedThrough = 0
  /** Callbacks that wait for the commit of a write number. */
  readonly #commitWaiters = new Deque<{ readonly number: number; readonly done: () => void }>()
  /** True if a commit callback has just run, or the next one is scheduled. */
  #isDelivering = false
  #latestCommit: Promise<void> | undefined

  /**
   * `isReplay` means that the steps come from earlier invocations. Some of them may not be committed yet. Neither may a new
   * task, and a retried `schedule()` call would then create another task that does not know the effect of the first step.
   */
  constructor(host: LogHost, steps: Steps, isReplay: boolean) {
    this.#host = host
    this.steps = steps
    if (isReplay || !host.isClaimed) this.#requiredCommit = 1
    if (isReplay) this.#lastSettledOrder = steps.nextOrder - 1
  }

  /** True if the task, or a result that the handler has received, may not be committed yet. */
  get hasUncommitted(): boolean {
    return this.#requiredCommit > this.#committedThrough
  }

  /** True if the handler has failed, or has received an error that may still make it fail. */
  get mayFail(): boolean {
    return this.hasHandlerFailed || this.#uncaughtFailures !== undefined
  }

  /** The number of writes that are waiting for their commit. */
  get pendingCommitCount(): number {
    return this.#commitWaiters.length
  }

  /** Throws TOO_MANY if `count` more entries or `bytes` more bytes would exceed the run's storage limit. */
  checkCapacity(count: number, bytes: number): void {
    const lack = this.steps.exceededLimit(count, bytes)
    if (lack === undefined) return
    throw Object.assign(
      new CarillonError(
        'TOO_MANY',
        `The workflow has reached its storage limit with ${lack}. Store less data, or start over with run.restart(payload).`,
      ),
      { retryable: false },
    )
  }

  /** Returns the oldest unconsumed message with one of these names. */
  firstMessage(names: readonly string[]): StepEntry | undefined {
    return names.flatMap(name => this.steps.firstMessage(name) ?? []).sort((a, b) => a.order - b.order)[0]
  }

  // --- Recording entries

  append(entry: StepEntry): void {
    this.steps.take(entry)
    this.#unsent.push(entry)
  }

  /** Appends an entry that must be committed before another step starts. */
  appendBeforeNextStep(entry: StepEntry): void {
    this.append(entry)
    this.#requiredCommit = this.#lastWrite + 1
  }

  /** Remembers the start of a new sleep, wait or `run.all()` call. */
  beginWait(entry: Pick<StepEntry, 'kind' | 'key'>): void {
    this.#unstoredWaitStarts ??= new Map()
    this.#unstoredWaitStarts.set(waitStartNoteKey(entry), this.#host.now())
  }

  /** Stores when the pending waits began. Call this when the end of the preceding entry would no longer show it. */
  storeWaitStarts(): void {
    for (const [key, at] of this.#unstoredWaitStarts ?? [])
      if (this.steps.size < WAIT_START_ENTRIES_MAX)
        this.append({ ...noteEntry(this.steps, key, undefined), at })
    this.#unstoredWaitStarts = undefined
  }

  /** Every other pending wait overlaps the entry that has just settled. */
  #storeOtherWaitStarts(settled: StepEntry): void {
    if (this.#unstoredWaitStarts === undefined) return
    this.#unstoredWaitStarts.delete(waitStartNoteKey(settled))
    this.storeWaitStarts()
  }

  /** Records the outcome of an entry. */
  settle(entry: StepEntry, state: 'done' | 'failed', body: Uint8Array = NO_BODY): StepEntry {
    return this.settleNew({ ...entry }, state, body)
  }

  /** Like `settle`, but modifies the entry in place. The entry must not be shared. */
  settleNew(entry: Writable<StepEntry>, state: 'done' | 'failed', body: Uint8Array): StepEntry {
    this.#settle(entry, state, body)
    this.#unsent.push(entry)
    this.#storeOtherWaitStarts(entry)
    return entry
  }

  /** Records that a wait consumed a message. Flushes early, because the buffered messages could outgrow one frame. */
  receive(wait: StepEntry, message: StepEntry): void {
    this.append({ ...message, state: 'done', body: NO_BODY })
    this.settle(wait, 'done', message.body)
    this.#unsentBytes += message.key.length + message.body.length
    if (this.#unsentBytes > STEP_BYTES_MAX) this.flush()
  }

  /** Records a failure, and returns the error in the same form that a replay would produce. */
  fail(entry: StepEntry, error: WireError): Error {
    const body = encodeStepError(error)
    return this.settleWithError(entry, 'failed', body, decodeStepError(body))
  }

  /**
   * Records an entry that produced an error. `state` is 'done' if the error is part of the result instead of being
   * thrown.
   */
  settleWithError<E extends object>(
    entry: StepEntry,
    state: 'done' | 'failed',
    body: Uint8Array,
    error: E,
  ): E {
    const known = this.steps.get(entry.kind, entry.key)
    const ended = { ...entry }
    this.#settle(ended, state, body)
    this.#storeOtherWaitStarts(ended)
    if (state === 'done' || isRetryable(error)) {
      this.#uncaughtFailures ??= new Map()
      this.#uncaughtFailures.set(ended, known)
    } else {
      this.#unsent.push(ended)
      this.flush()
    }
    return this.trackError(ended, error)
  }

  /** Remembers which entry produced an error that is delivered to the handler. */
  trackError<E extends object>(entry: StepEntry, error: E): E {
    if (!isRetryable(error)) {
      this.#finalFailures ??= new Map()
      this.#finalFailures.set(entry, this.#callsAfterError?.length ?? 0)
    }
    this.#errorSources ??= new Map()
    // All groups of a `run.all()` call end with the same error.
    const entries = entry.kind === 'all' ? (this.#errorSources.get(error)?.[0] ?? []) : []
    this.#errorSources.set(error, [[...entries, entry], this.#callsAfterError?.length ?? 0])
    return error
  }

  wouldRepeatFinalCall(by: unknown): boolean {
    return (
      this.#finalFailures !== undefined && this.#sourcesOf(by).some(entry => this.#finalFailures?.has(entry))
    )
  }

  #sourcesOf(error: unknown): StepEntry[] {
    return [...collectErrors(error)].flatMap(each => this.#errorSources?.get(each)?.[0] ?? [])
  }

  /** Records a call that follows an error, because the call may be inside a `catch` block. */
  trackCall(kind: StepKind, key: string, isNew = false): void {
    if (this.hasHandlerFailed) this.#markOptional([{ kind, key }])
    else if (kind === 'step' && isNew) this.#recentSteps.push(key)
    if (this.#errorSources === undefined) return
    this.#callsAfterError ??= []
    this.#callsAfterError.push({ kind, key })
  }

  #settle(entry: Writable<StepEntry>, state: 'done' | 'failed', body: Uint8Array): void {
    entry.state = state
    entry.order = ++this.#lastSettledOrder
    entry.at = this.#host.now()
    entry.body = body
    this.steps.take(entry)
    this.#requiredCommit = this.#lastWrite + 1
  }

  /** Called when the handler starts a new call, which shows that it caught the earlier errors. */
  markErrorsCaught(): void {
    if (!this.hasHandlerFailed) this.recordErrors()
  }

  recordErrors(): void {
    if (this.#uncaughtFailures === undefined) return
    for (const entry of this.#uncaughtFailures.keys()) this.#unsent.push(entry)
    this.#uncaughtFailures = undefined
    this.#requiredCommit = this.#lastWrite + 1
  }

  /**
   * Records that the handler has thrown. A new call normally shows that earlier errors were caught, but from now on it
   * could come from a parallel branch that is still running.
   *
   * The failed branch may have freed a slot of a concurrency limiter. The next attempt cannot reach the calls in that slot
   * before the failed branch has finished, so they are optional.
   */
  markHandlerFailed(isBusy: boolean): void {
    this.hasHandlerFailed = true
    if (isBusy) this.#markOptional(this.#recentSteps.splice(0).map(key => ({ kind: 'step', key })))
  }

  // --- Sending entries

  /** Sends the buffered entries together with these child tasks. */
  flush(children: readonly Uint8Array[] = []): void {
    this.#send(0, children)
  }

  /** Sends the buffered entries, if there are any. */
  flushIfNeeded(): void {
    if (this.#unsent.length > 0) this.#send(0)
  }

  /** Sends the buffered entries and these follow-up tasks. Resolves once the write is committed. */
  commit(followUps?: readonly Uint8Array[]): Promise<void> {
    const number = ++this.#lastWrite
    this.#send(number, followUps)
    this.#latestCommit = new Promise(done => {
      this.#commitWaiters.push({ number, done })
    })
    return this.#latestCommit
  }

  /** Requests the bodies of entries that are stored in chunks. */
  requestChunks(wanted: readonly StepEntry[]): void {
    const { generation } = this.steps
    const now = this.#host.now()
    this.#host.sendSteps(
      encodeSteps({ now, number: 0, generation, entries: [], children: [], tried: [], wanted }),
    )
  }

  /** Reports failed step attempts that will be retried. */
  reportFailedTries(...entries: readonly StepEntry[]): void {
    const { generation } = this.steps
    const now = this.#host.now()
    this.#host.sendSteps(
      encodeSteps({ now, number: 0, generation, entries: [], children: [], tried: entries }),
    )
  }

  /**
   * Records the handler's failure. The next attempt repeats the steps that caused the error, and any step whose error
   * was not caught. Only a manual retry repeats a call that has failed permanently.
   */
  recordHandlerFailure(by: unknown, isLast: boolean): void {
    const toRepeat = new Set(this.#sourcesOf(by))
    // The handler has not continued after these failures, although it may have thrown another error instead.
    for (const [entry, calls] of isLast ? (this.#finalFailures ?? []) : [])
      if (entry.state === 'failed' && calls === (this.#callsAfterError?.length ?? 0)) toRepeat.add(entry)
    const errors = [...(this.#uncaughtFailures ?? [])]
    this.#uncaughtFailures = undefined
    const failedEntries = errors.flatMap(([entry]) => (entry.state === 'failed' ? [entry] : []))
    if (failedEntries.length > 0) this.reportFailedTries(...failedEntries)
    this.#markCatchCallsOptional(new Set([...toRepeat, ...failedEntries]))
    for (const [entry, known] of errors) {
      if (entry.state === 'done' && !toRepeat.has(entry)) this.#unsent.push(entry)
      else if (entry.kind === 'all') toRepeat.add(entry)
      else {
        toRepeat.delete(entry)
        // The failure is not stored, so the next attempt repeats the call. A step gets its retry count reset for that.
        if (entry.kind === 'step' && known !== undefined) this.#unsent.push(withFreshRetries(known))
      }
    }
    // The groups of one `run.all()` call share their order, because a later group would count as a later attempt.
    const calls = Map.groupBy(toRepeat, entry => (entry.kind === 'all' ? originalKeyOf(entry.key) : entry))
    for (const entries of calls.values()) this.#markForReexecution(entries, isLast)
    this.flushIfNeeded()
  }

  /**
   * Marks the calls that followed these errors as optional. If the errors do not recur, the next attempt skips its
   * `catch` blocks, which is not a code change.
   */
  #markCatchCallsOptional(forgotten: ReadonlySet<StepEntry>): void {
    const [, from] =
      [...(this.#errorSources?.values() ?? [])].find(([entries]) =>
        entries.some(entry => forgotten.has(entry)),
      ) ?? []
    if (from === undefined || this.#callsAfterError === undefined) return
    this.#markOptional(this.#callsAfterError.slice(from))
  }

  #markOptional(calls: ReadonlyArray<Pick<StepEntry, 'kind' | 'key'>>): void {
    if (calls.length === 0) return
    const handler = hashText(this.#host.source)
    for (const note of calls.map(droppedStepNoteKey))
      if (noteOf(this.steps, note) !== handler) this.append(noteEntry(this.steps, note, handler))
  }

  /** Marks an entry to be executed again. A wait keeps its deadline, except for a manual retry. */
  #markForReexecution(entries: readonly StepEntry[], isLast: boolean): void {
    const order = entries[0]?.kind === 'wait' && !isLast ? 0 : ++this.#lastSettledOrder
    for (const entry of entries)
      this.append({ ...entry, state: 'failed', order, tries: entry.tries + 1, body: NO_BODY })
  }

  get restarts(): number {
    return noteOf<number>(this.steps, NOTE.restarts) ?? 0
  }

  /** Restarts the run with this payload and no recorded steps. */
  restart(payload: Uint8Array): void {
    this.flushIfNeeded()
    const begin = { ...this.beginEntry(), body: payload }
    const generation = this.steps.generation + 1
    this.#host.sendSteps(
      encodeSteps({
        now: this.#host.now(),
        number: 0,
        generation,
        entries: [begin, noteEntry(this.steps, NOTE.restarts, this.restarts + 1)],
        children: [],
        tried: [],
      }),
    )
  }

  #send(number: number, children: readonly Uint8Array[] = []): void {
    const entries = this.#unsent
    this.#unsent = []
    this.#unsentBytes = 0
    // A request to confirm the task must not fix the run's version, because no step has run yet.
    const isConfirmation = number > 0 && entries.length + children.length === 0
    if (!isConfirmation && this.steps.get('begin', '') === undefined) {
      const begin = this.beginEntry()
      this.steps.take(begin)
      entries.unshift(begin)
    }
    const { generation } = this.steps
    this.#host.sendSteps(
      encodeSteps({ now: this.#host.now(), number, generation, entries, children, tried: [] }),
    )
  }

  beginEntry(): StepEntry {
    return { ...STEP_ENTRY_DEFAULTS, kind: 'begin', key: '', state: 'done', tries: this.#host.handlerVersion }
  }

  // --- Commit notifications

  onCommitted(number: number): void {
    if (number > this.#committedThrough) this.#committedThrough = number
    this.#recentSteps.length = 0
    if (!this.#isDelivering) this.#deliverCommitted()
  }

  /** Resolves when the latest step result is delivered. Undefined if it was delivered in an earlier event-loop turn. */
  get saved(): Promise<void> | undefined {
    return this.#isDelivering || this.#commitWaiters.length > 0 ? this.#latestCommit : undefined
  }

  /**
   * Delivers one result per event-loop turn, as replay does. Otherwise, a race could have a different winner on replay.
   */
  #deliverCommitted(): void {
    this.#isDelivering = this.#hasCommitted()
    if (!this.#isDelivering) return
    this.#commitWaiters.shift()?.done()
    void RESOLVED_PROMISE.then(() => {
      this.#isDelivering = this.#hasCommitted()
      if (this.#isDelivering) this.#host.defer(() => this.#deliverCommitted())
    })
  }

  #hasCommitted(): boolean {
    return (this.#commitWaiters.peek()?.number ?? NEVER) <= this.#committedThrough
  }
}

/**
 * Returns a step's entry with its retry budget reset. `tries` cannot go back to 0, because the higher value wins when
 * entries are merged. The field `ms` therefore stores how many tries no longer count.
 */
function withFreshRetries(entry: StepEntry): StepEntry {
  const tries = entry.tries + 1
  return { ...entry, tries, ms: tries, body: NO_BODY }
}

const CAUSE_DEPTH_MAX = 10

/** Collects an error with its causes and aggregated errors. Never throws. */
function collectErrors(error: unknown): Set<object> {
  const found = new Set<object>()
  const visit = (each: unknown, depth: number): void => {
    if (typeof each !== 'object' || each === null || found.has(each) || depth > CAUSE_DEPTH_MAX) return
    found.add(each)
    const { cause, errors } = each as { cause?: unknown; errors?: unknown }
    visit(cause, depth + 1)
    if (Array.isArray(errors)) for (const one of errors) visit(one, depth + 1)
  }
  try {
    visit(error, 0)
  } catch {
    // A getter on the user's error threw. Use the errors collected so far.
  }
  return found
}
