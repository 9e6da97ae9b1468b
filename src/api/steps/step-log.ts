/**
 * What the owner of the run hears of its steps, and how far that is committed.
 *
 * The result of a step is said at once, and given to the handler once it is committed. That of a wait is only noted, and said with what comes
 * next: until then nothing has followed from it, and to find it again is the same. An error is said once the handler has caught it and gone on.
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
  /** To be said with what comes next. */
  #unsaid: StepEntry[] = []
  /** Of the messages among them. */
  #unsaidBytes = 0
  /** What has ended with an error that the handler has got, and not gone on after: it may fail by that. Beside it what its owner knows of it. */
  #errors: Map<StepEntry, StepEntry | undefined> | undefined
  /** What ended with an error that the handler got, and the length of `#behind` then. */
  #endedBy: Map<object, readonly [StepEntry, number]> | undefined
  /** What the handler has asked for since the first of these. */
  #behind: Array<Pick<StepEntry, 'kind' | 'key'>> | undefined
  #hasFailed = false
  #said = 0
  /** The handler has got something that is committed with this number. */
  #owed = 0
  /** Up to this number all is committed. */
  #committed = 0
  /** Called once what was said up to that number is committed. */
  readonly #saying = new Deque<{ readonly number: number; readonly done: () => void }>()
  /** One of them was called in this turn, or the next is about to be. */
  #isGiving = false
  #latest: Promise<void> | undefined

  /** `isKnown`: the steps are of earlier attempts. They may not all be committed yet. */
  constructor(host: LogHost, steps: Steps, isKnown: boolean) {
    this.#host = host
    this.steps = steps
    if (!isKnown) return
    this.#owed = 1
    this.#order = steps.nextOrder - 1
  }

  /** The handler has got something that is not committed. */
  get isOwed(): boolean {
    return this.#owed > this.#committed
  }

  /** Steps that wait for their commit. */
  get savingCount(): number {
    return this.#saying.length
  }

  /** Throws if there is none for so many entries, with so many bytes. */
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

  /** Of those with one of these names that nobody has taken. */
  firstMessage(names: readonly string[]): StepEntry | undefined {
    return names.flatMap(name => this.steps.firstMessage(name) ?? []).sort((a, b) => a.order - b.order)[0]
  }

  // --- noting

  take(entry: StepEntry): void {
    this.steps.take(entry)
    this.#unsaid.push(entry)
  }

  /** Notes how it ended. */
  settle(entry: StepEntry, state: 'done' | 'failed', body: Uint8Array = NO_BODY): StepEntry {
    return this.settleNew({ ...entry }, state, body)
  }

  /** The same of an entry that nobody else has. */
  settleNew(entry: Writable<StepEntry>, state: 'done' | 'failed', body: Uint8Array): StepEntry {
    this.#settle(entry, state, body)
    this.#unsaid.push(entry)
    return entry
  }

  /** Notes that the wait has got the message. All that a run can keep would be too much to be said at once. */
  receive(wait: StepEntry, message: StepEntry): void {
    this.take({ ...message, state: 'done', body: NO_BODY })
    this.settle(wait, 'done', message.body)
    this.#unsaidBytes += message.key.length + message.body.length
    if (this.#unsaidBytes > STEP_BYTES_MAX) this.say()
  }

  /** Returns the error as the handler gets it, now and later. */
  fail(entry: StepEntry, error: WireError): Error {
    const body = errorBody(error)
    return this.failed(entry, 'failed', body, errorIn(body))
  }

  /** Notes what has ended with an error, which the handler gets; `done`: as a part of its result. */
  failed<E extends object>(entry: StepEntry, state: 'done' | 'failed', body: Uint8Array, error: E): E {
    const known = this.steps.get(entry.kind, entry.key)
    const ended = { ...entry }
    this.#settle(ended, state, body)
    this.#errors ??= new Map()
    this.#errors.set(ended, known)
    return this.given(ended, error)
  }

  /** The handler gets this error of what had ended before. */
  given<E extends object>(entry: StepEntry, error: E): E {
    this.#endedBy ??= new Map()
    this.#endedBy.set(error, [entry, this.#behind?.length ?? 0])
    return error
  }

  /** The handler has asked for it. */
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

  /** The handler asks for something new: it has caught the errors that it got. */
  goOn(): void {
    if (!this.#hasFailed) this.keepErrors()
  }

  keepErrors(): void {
    if (this.#errors === undefined) return
    for (const entry of this.#errors.keys()) this.#unsaid.push(entry)
    this.#errors = undefined
    this.#owed = this.#said + 1
  }

  /** The handler has failed: what else goes on beside it does not speak for it. */
  stopGoingOn(): void {
    this.#hasFailed = true
  }

  // --- saying

  /** Says what was noted, and with it these child tasks. */
  say(children: readonly Uint8Array[] = []): void {
    this.#say(0, children)
  }

  /** Says what was noted, if there is anything. */
  sayRest(): void {
    if (this.#unsaid.length > 0) this.#say(0)
  }

  /** Says what was noted, and with it these tasks; resolves once it is committed. */
  keep(followUps?: readonly Uint8Array[]): Promise<void> {
    const number = ++this.#said
    this.#say(number, followUps)
    this.#latest = new Promise(done => {
      this.#saying.push({ number, done })
    })
    return this.#latest
  }

  /** Asks for the bodies of these, which lie in pieces. */
  want(wanted: readonly StepEntry[]): void {
    const { generation } = this.steps
    const now = this.#host.now()
    this.#host.say(encodeSteps({ now, number: 0, generation, entries: [], children: [], tried: [], wanted }))
  }

  /** Tells of a step that was tried in vain, and is tried again. */
  tried(...entries: readonly StepEntry[]): void {
    const { generation } = this.steps
    const now = this.#host.now()
    this.#host.say(encodeSteps({ now, number: 0, generation, entries: [], children: [], tried: entries }))
  }

  /** The handler has failed by this error: its next attempt does again what had ended with that, or with one after which nothing followed. */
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
        // A wait is still open there, until its instant. A step has all its tries once more.
        if (entry.kind === 'step' && known !== undefined) this.#unsaid.push(begunAnew(known))
      }
    }
    for (const entry of again) this.#setAside(entry)
    this.sayRest()
  }

  /** The next attempt may not get these errors, and so not ask for what a `catch` has done: that is no sign of another handler. */
  #noteBehind(forgotten: ReadonlySet<StepEntry>): void {
    const [, from] = [...(this.#endedBy?.values() ?? [])].find(([entry]) => forgotten.has(entry)) ?? []
    if (from === undefined || this.#behind === undefined) return
    const handler = hashText(this.#host.source)
    for (const note of this.#behind.slice(from).map(droppedNote))
      if (noteOf(this.steps, note) !== handler) this.take(noted(this.steps, note, handler))
  }

  /** A wait keeps its instant: it was not the fault of the message that it came late. */
  #setAside(entry: StepEntry): void {
    const order = entry.kind === 'wait' ? 0 : ++this.#order
    this.take({ ...entry, state: 'failed', order, tries: entry.tries + 1, body: NO_BODY })
  }

  /** The run begins anew with this payload. */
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

  // --- committed

  committed(number: number): void {
    if (number > this.#committed) this.#committed = number
    if (!this.#isGiving) this.#giveCommitted()
  }

  /** Resolves when the latest result is given; undefined: it was, in an earlier turn. */
  get saved(): Promise<void> | undefined {
    return this.#isGiving || this.#saying.length > 0 ? this.#latest : undefined
  }

  /** One result in a turn, as kept ones are given: else a race might end otherwise in a later attempt. */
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

/** Its tries go on being counted, as the greater number counts: `ms` of an open step says how many came before. */
function begunAnew(entry: StepEntry): StepEntry {
  const tries = entry.tries + 1
  return { ...entry, tries, ms: tries, body: NO_BODY }
}

const CAUSES_MAX = 10

/** The error, and those that it was made of. Anything can be thrown; this never throws. */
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
    // A getter of the user's has thrown: what was found counts.
  }
  return found
}
