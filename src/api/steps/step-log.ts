/**
 * Sends a run's step entries to the task's owner, and tracks which of them are committed.
 *
 * A step's result is sent immediately, and the handler receives it after the commit. A wait's result is buffered until
 * the next write, because no side effect depends on it yet and it can be recomputed. An error is sent once the handler
 * has caught it and continued.
 */

import { CarillonError } from '../../errors.ts'
import { Deque } from '../../lib/deque.ts'
import { hashText } from '../../model/task/derived-ids.ts'
import {
  NO_BODY,
  STEP_BYTES_MAX,
  STEP_ENTRY,
  type StepEntry,
  type StepKind,
} from '../../model/task/steps/entries.ts'
import { droppedNote, noted, noteOf } from '../../model/task/steps/notes.ts'
import type { Steps } from '../../model/task/steps.ts'
import type { WireError } from '../../model/wire/frame.ts'
import { encodeSteps } from '../../model/wire/steps.ts'
import type { StepsHost } from './step-options.ts'
import { errorBody, errorIn } from './step-values.ts'

const NEVER = Number.POSITIVE_INFINITY
const DONE = Promise.resolve()

type LogHost = Pick<StepsHost, 'now' | 'defer' | 'say' | 'handlerVersion' | 'source'>
export type Writable<T> = { -readonly [Key in keyof T]: T[Key] }

export class StepLog {
  readonly steps: Steps
  readonly #host: LogHost
  #order = 0
  /** Entries buffered for the next write. */
  #unsaid: StepEntry[] = []
  /** The total size of the buffered message bodies. */
  #unsaidBytes = 0
  /** Failed entries whose errors may still fail the attempt. Each maps to the entry's previous state. */
  #errors: Map<StepEntry, StepEntry | undefined> | undefined
  /** For each error delivered to the handler, its entry and the length of `#callsAfterError` at that time. */
  #endedBy: Map<object, readonly [StepEntry, number]> | undefined
  /** The calls that the handler has made since it received its first error. */
  #behind: Array<Pick<StepEntry, 'kind' | 'key'>> | undefined
  #hasFailed = false
  #said = 0
  /** The write number that must be committed before everything the handler has seen is durable. */
  #owed = 0
  /** All writes up to this number are committed. */
  #committed = 0
  /** Callbacks that wait for the commit of a write number. */
  readonly #saying = new Deque<{ readonly number: number; readonly done: () => void }>()
  /** True if a commit callback has just run, or the next one is scheduled. */
  #isGiving = false
  #latest: Promise<void> | undefined

  /** `isReplay` means that the steps come from earlier invocations. Some of them may not be committed yet. */
  constructor(host: LogHost, steps: Steps, isKnown: boolean) {
    this.#host = host
    this.steps = steps
    if (!isKnown) return
    this.#owed = 1
    this.#order = steps.nextOrder - 1
  }

  /** True if the handler has received a result that is not committed yet. */
  get isOwed(): boolean {
    return this.#owed > this.#committed
  }

  /** The number of writes that are waiting for their commit. */
  get savingCount(): number {
    return this.#saying.length
  }

  /** Throws TOO_MANY if `count` more entries or `bytes` more bytes would exceed the run's storage limit. */
  checkRoom(count: number, bytes: number): void {
    const lack = this.steps.lack(count, bytes)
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

  take(entry: StepEntry): void {
    this.steps.take(entry)
    this.#unsaid.push(entry)
  }

  /** Records the outcome of an entry. */
  settle(entry: StepEntry, state: 'done' | 'failed', body: Uint8Array = NO_BODY): StepEntry {
    return this.settleNew({ ...entry }, state, body)
  }

  /** Like `settle`, but modifies the entry in place. The entry must not be shared. */
  settleNew(entry: Writable<StepEntry>, state: 'done' | 'failed', body: Uint8Array): StepEntry {
    this.#settle(entry, state, body)
    this.#unsaid.push(entry)
    return entry
  }

  /** Records that a wait consumed a message. Flushes early, because the buffered messages could outgrow one frame. */
  receive(wait: StepEntry, message: StepEntry): void {
    this.take({ ...message, state: 'done', body: NO_BODY })
    this.settle(wait, 'done', message.body)
    this.#unsaidBytes += message.key.length + message.body.length
    if (this.#unsaidBytes > STEP_BYTES_MAX) this.say()
  }

  /** Records a failure, and returns the error in the same form that a replay would produce. */
  fail(entry: StepEntry, error: WireError): Error {
    const body = errorBody(error)
    return this.failed(entry, 'failed', body, errorIn(body))
  }

  /**
   * Records an entry that produced an error. `state` is 'done' if the error is part of the result instead of being
   * thrown.
   */
  failed<E extends object>(entry: StepEntry, state: 'done' | 'failed', body: Uint8Array, error: E): E {
    const known = this.steps.get(entry.kind, entry.key)
    const ended = { ...entry }
    this.#settle(ended, state, body)
    this.#errors ??= new Map()
    this.#errors.set(ended, known)
    return this.given(ended, error)
  }

  /** Remembers which entry produced an error that is delivered to the handler. */
  given<E extends object>(entry: StepEntry, error: E): E {
    this.#endedBy ??= new Map()
    this.#endedBy.set(error, [entry, this.#behind?.length ?? 0])
    return error
  }

  /** Records a call that follows an error, because the call may be inside a `catch` block. */
  asked(kind: StepKind, key: string): void {
    if (this.#endedBy === undefined) return
    this.#behind ??= []
    this.#behind.push({ kind, key })
  }

  #settle(entry: Writable<StepEntry>, state: 'done' | 'failed', body: Uint8Array): void {
    entry.state = state
    entry.order = ++this.#order
    entry.at = this.#host.now()
    entry.body = body
    this.steps.take(entry)
    this.#owed = this.#said + 1
  }

  /** Called when the handler starts a new call, which shows that it caught the earlier errors. */
  goOn(): void {
    if (!this.#hasFailed) this.keepErrors()
  }

  keepErrors(): void {
    if (this.#errors === undefined) return
    for (const entry of this.#errors.keys()) this.#unsaid.push(entry)
    this.#errors = undefined
    this.#owed = this.#said + 1
  }

  /** After the handler has failed, new calls from parallel branches no longer mean that its errors were caught. */
  stopGoingOn(): void {
    this.#hasFailed = true
  }

  // --- Sending entries

  /** Sends the buffered entries together with these child tasks. */
  say(children: readonly Uint8Array[] = []): void {
    this.#say(0, children)
  }

  /** Sends the buffered entries, if there are any. */
  sayRest(): void {
    if (this.#unsaid.length > 0) this.#say(0)
  }

  /** Sends the buffered entries and these follow-up tasks. Resolves once the write is committed. */
  keep(followUps?: readonly Uint8Array[]): Promise<void> {
    const number = ++this.#said
    this.#say(number, followUps)
    this.#latest = new Promise(done => {
      this.#saying.push({ number, done })
    })
    return this.#latest
  }

  /** Requests the bodies of entries that are stored in chunks. */
  want(wanted: readonly StepEntry[]): void {
    const { generation } = this.steps
    const now = this.#host.now()
    this.#host.say(encodeSteps({ now, number: 0, generation, entries: [], children: [], tried: [], wanted }))
  }

  /** Reports failed step attempts that will be retried. */
  tried(...entries: readonly StepEntry[]): void {
    const { generation } = this.steps
    const now = this.#host.now()
    this.#host.say(encodeSteps({ now, number: 0, generation, entries: [], children: [], tried: entries }))
  }

  /**
   * Records the handler's failure. The next attempt repeats the steps that caused the error, and any step whose error
   * was not caught.
   */
  fails(by: unknown): void {
    const again = new Set<StepEntry>()
    for (const error of errorsIn(by)) {
      const [entry] = this.#endedBy?.get(error) ?? []
      if (entry !== undefined) again.add(entry)
    }
    const errors = [...(this.#errors ?? [])]
    this.#errors = undefined
    const told = errors.flatMap(([entry]) => (entry.state === 'failed' ? [entry] : []))
    if (told.length > 0) this.tried(...told)
    this.#noteBehind(new Set([...again, ...told]))
    for (const [entry, known] of errors) {
      if (entry.state === 'done' && !again.has(entry)) this.#unsaid.push(entry)
      else if (entry.kind === 'all') again.add(entry)
      else {
        again.delete(entry)
        // A wait is still open on the owner and keeps its deadline. A step gets a fresh retry budget.
        if (entry.kind === 'step' && known !== undefined) this.#unsaid.push(begunAnew(known))
      }
    }
    for (const entry of again) this.#setAside(entry)
    this.sayRest()
  }

  /**
   * Marks the calls that followed these errors as optional. If the errors do not recur, the next attempt skips its
   * `catch` blocks, which is not a code change.
   */
  #noteBehind(forgotten: ReadonlySet<StepEntry>): void {
    const [, from] = [...(this.#endedBy?.values() ?? [])].find(([entry]) => forgotten.has(entry)) ?? []
    if (from === undefined || this.#behind === undefined) return
    const handler = hashText(this.#host.source)
    for (const note of this.#behind.slice(from).map(droppedNote))
      if (noteOf(this.steps, note) !== handler) this.take(noted(this.steps, note, handler))
  }

  /**
   * Marks an entry to be executed again. A wait keeps its deadline, and can still receive a message that arrived late.
   */
  #setAside(entry: StepEntry): void {
    const order = entry.kind === 'wait' ? 0 : ++this.#order
    this.take({ ...entry, state: 'failed', order, tries: entry.tries + 1, body: NO_BODY })
  }

  /** Restarts the run with this payload and no recorded steps. */
  restart(payload: Uint8Array): void {
    this.sayRest()
    const begin = { ...this.#beginning(), body: payload }
    const generation = this.steps.generation + 1
    this.#host.say(
      encodeSteps({
        now: this.#host.now(),
        number: 0,
        generation,
        entries: [begin],
        children: [],
        tried: [],
      }),
    )
  }

  #say(number: number, children: readonly Uint8Array[] = []): void {
    const entries = this.#unsaid
    this.#unsaid = []
    this.#unsaidBytes = 0
    if (this.steps.get('begin', '') === undefined) {
      const begin = this.#beginning()
      this.steps.take(begin)
      entries.unshift(begin)
    }
    const { generation } = this.steps
    this.#host.say(encodeSteps({ now: this.#host.now(), number, generation, entries, children, tried: [] }))
  }

  #beginning(): StepEntry {
    return { ...STEP_ENTRY, kind: 'begin', key: '', state: 'done', tries: this.#host.handlerVersion }
  }

  // --- Commit notifications

  committed(number: number): void {
    if (number > this.#committed) this.#committed = number
    if (!this.#isGiving) this.#giveCommitted()
  }

  /** Resolves when the latest step result is delivered. Undefined if it was delivered in an earlier event-loop turn. */
  get saved(): Promise<void> | undefined {
    return this.#isGiving || this.#saying.length > 0 ? this.#latest : undefined
  }

  /**
   * Delivers one result per event-loop turn, as replay does. Otherwise, a race could have a different winner on replay.
   */
  #giveCommitted(): void {
    this.#isGiving = this.#hasCommitted()
    if (!this.#isGiving) return
    this.#saying.shift()?.done()
    void DONE.then(() => {
      this.#isGiving = this.#hasCommitted()
      if (this.#isGiving) this.#host.defer(() => this.#giveCommitted())
    })
  }

  #hasCommitted(): boolean {
    return (this.#saying.peek()?.number ?? NEVER) <= this.#committed
  }
}

/**
 * Resets a step's retry budget. `tries` must keep increasing because the higher value wins a merge, so `ms` stores the
 * number of earlier tries.
 */
function begunAnew(entry: StepEntry): StepEntry {
  const tries = entry.tries + 1
  return { ...entry, tries, ms: tries, body: NO_BODY }
}

const CAUSES_MAX = 10

/** Collects an error with its causes and aggregated errors. Never throws. */
function errorsIn(error: unknown): Set<object> {
  const found = new Set<object>()
  const look = (each: unknown, depth: number): void => {
    if (typeof each !== 'object' || each === null || found.has(each) || depth > CAUSES_MAX) return
    found.add(each)
    const { cause, errors } = each as { cause?: unknown; errors?: unknown }
    look(cause, depth + 1)
    if (Array.isArray(errors)) for (const one of errors) look(one, depth + 1)
  }
  try {
    look(error, 0)
  } catch {
    // A getter on the user's error threw. Use the errors collected so far.
  }
  return found
}
