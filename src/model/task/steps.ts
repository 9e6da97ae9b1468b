/**
 * The steps of a run: what its handler has done so far, and what it waits for. They are kept with the run, so a handler that is entered
 * again goes on where it was. Entries (steps/entries.ts) merge like runs do. Two attempts that ran at once may each have done a step: one result
 * remains.
 *
 * `generation` grows with each restart of the run; a greater one replaces all entries but messages. These stand beside the generations: a
 * message is gone only once a restart has said that the run it ended had received it. One that an attempt has taken of which that restart did
 * not know is there again, in each store, whichever change came first. Noticed by: test/model/task/steps.test.ts.
 *
 * Layout: varuint generation, entries.
 */

import type { ByteReader, ByteWriter } from '../../lib/bytes.ts'
import {
  compareEntries,
  jsonBody,
  NO_BODY,
  readEntries,
  STEP_NAMES_MAX,
  STEPS_BYTES_MAX,
  STEPS_MAX,
  type StepEntry,
  type StepKind,
  valueIn,
  wantedOf,
  writeEntries,
} from './steps/entries.ts'
import { groupOfChild, nameOfKey } from './steps/keys.ts'
import { MATCHING, NOTE, noted, noteOf } from './steps/notes.ts'
import { bytesOfBody, isInPieces } from './steps/pieces.ts'
import { consumedNote, hasReceipt, RETAINED_BYTES_MAX, Receipts, receiptOf } from './steps/receipts.ts'

const NEVER = Number.POSITIVE_INFINITY
/** The bytes of an entry without its key and body, about. */
const ENTRY_BYTES = 16
/** Received messages that are remembered, beside those of the latest restart. Fewer: after a long cut more of them come twice. */
const RECEIVED_MAX = 256
/** Entries that are shown of an ended run, and the largest result with them. */
const SHOWN_MAX = 100
const SHOWN_BYTES_MAX = 256

/** The children of an `all` that have ended. */
interface Ends {
  ended: number
  failed: number
}

/** Messages of one name. Those that were taken since are passed over when they come up. */
interface Inbox {
  messages: StepEntry[]
  next: number
  isSorted: boolean
}

export class Steps {
  generation = 0
  /** Since when the attempt runs that has waited, epoch ms; 0: it has not. Not stored. */
  enteredAt = 0
  /** What is left of the timeout of such an attempt, ms; undefined: all of it. Not stored. */
  timeoutLeftMs: number | undefined
  /** Of all entries, as they lie in the record. */
  recordBytes = 0
  /** Entries whose bodies lie in pieces. */
  inPiecesCount = 0
  /** Messages, and ends of child tasks. */
  cameCount = 0
  /** What the limits count. */
  #count = 0
  #bytes = 0
  #nameLength = 0
  readonly #entries = new Map<string, StepEntry>()
  /** Those that no change has said yet. */
  #unsaid: StepEntry[] = []
  /** The greatest of its entries. */
  #order = 0
  // So that no step or message costs a look at all others; most runs need none of these.
  #open: Map<string, StepEntry> | undefined
  #inboxes: Map<string, Inbox> | undefined
  #ends: Map<string, Ends> | undefined
  #receipts: Receipts | undefined
  /** The receipts of the messages that were consumed before the surviving restart. Undefined if that restart has not listed them. */
  #consumedBefore: ReadonlySet<number> | undefined
  /** Undefined: to be computed. */
  #readyAt: number | undefined

  get size(): number {
    return this.#entries.size
  }

  /** The run is a child without steps. Its only entry records that its parent has retried it. */
  get isOnlyRetryNote(): boolean {
    return this.size === 1 && this.get('begin', NOTE.retriedAs) !== undefined
  }

  values(): IterableIterator<StepEntry> {
    return this.#entries.values()
  }

  /** What the run waits for. */
  open(): StepEntry[] {
    return this.#open === undefined ? [] : [...this.#open.values()]
  }

  get(kind: StepKind, key: string): StepEntry | undefined {
    return this.#entries.get(idOf(kind, key))
  }

  /** The version of the handler that began the run; 0: none has. */
  get version(): number {
    return this.get('begin', '')?.tries ?? 0
  }

  /** Why there is no room for so many more entries with so many bytes; undefined: there is. */
  lack(count: number, bytes: number): string | undefined {
    if (this.#count + count > STEPS_MAX)
      return `${this.#count} steps and messages (the limit is ${STEPS_MAX})`
    if (this.#bytes + bytes > STEPS_BYTES_MAX)
      return `${this.#bytes} bytes of results and messages (the limit is ${STEPS_BYTES_MAX})`
    if (this.#nameLength > STEP_NAMES_MAX)
      return `${this.#nameLength} characters of step names (the limit is ${STEP_NAMES_MAX})`
    return undefined
  }

  /** True if the entry counts more than what was known under its name. */
  take(entry: StepEntry): boolean {
    const id = idOf(entry.kind, entry.key)
    const known = this.#entries.get(id)
    if (known !== undefined && compareEntries(entry, known) <= 0) return false
    this.#set(id, entry, known)
    return true
  }

  /** The same, by this node: the next change says it. */
  add(entry: StepEntry): boolean {
    const isNew = this.take(entry)
    if (isNew) this.#unsaid.push(entry)
    return isNew
  }

  /** Beside a handler: the entry gets the body that lay in pieces. */
  fill({ kind, key, body }: StepEntry): void {
    const known = this.get(kind, key)
    if (known !== undefined && isInPieces(known)) this.#set(idOf(kind, key), { ...known, body }, known)
  }

  #set(id: string, entry: StepEntry, known: StepEntry | undefined): void {
    if (known !== undefined) this.#sum(known, -1)
    this.#entries.set(id, entry)
    this.#sum(entry, 1)
    const { kind, key, state, order } = entry
    if (order > this.#order) this.#order = order
    this.#readyAt = undefined
    if (kind === 'wait') this.#trackReceipt(entry, known)
    if (kind === 'begin' && this.generation > 0) this.#trackRestart()
    if (this.#isPending(entry)) this.#post(nameOfKey(key), entry)
    else if (state !== 'open') this.#open?.delete(id)
    else {
      this.#open ??= new Map()
      this.#open.set(id, entry)
    }
  }

  #sum(entry: StepEntry, sign: 1 | -1): void {
    const { kind, key, state, body } = entry
    this.recordBytes += sign * (ENTRY_BYTES + key.length + body.length)
    if (isInPieces(entry)) this.inPiecesCount += sign
    if (kind === 'message' || kind === 'child') this.cameCount += sign
    if (kind === 'child') {
      const ends = this.#endsOf(groupOfChild(key))
      ends.ended += sign
      if (state === 'failed') ends.failed += sign
    }
    // A message that was received counts as its wait.
    if (kind === 'message' && state !== 'open') return
    if (kind !== 'begin' && kind !== 'undo') this.#count += sign
    this.#bytes += sign * bytesOfBody(entry)
    this.#nameLength += sign * key.length
  }

  #endsOf(all: string): Ends {
    this.#ends ??= new Map()
    const ends = this.#ends.get(all) ?? { ended: 0, failed: 0 }
    this.#ends.set(all, ends)
    return ends
  }

  /** How the wait for children stands. */
  childrenOf(all: string): Readonly<Ends> {
    return { ended: 0, failed: 0, ...this.#ends?.get(all) }
  }

  // --- messages

  #trackReceipt(wait: StepEntry, replaced: StepEntry | undefined): void {
    const isReplacement = replaced !== undefined && hasReceipt(replaced)
    if (isReplacement) this.#receipts?.remove(replaced)
    if (hasReceipt(wait)) {
      this.#receipts ??= new Receipts()
      this.#receipts.add(wait)
    }
    if (!isReplacement || replaced.ms === wait.ms) return
    for (const entry of this.values())
      if (entry.ms === replaced.ms && this.#isPending(entry)) this.#post(nameOfKey(entry.key), entry)
  }

  #trackRestart(): void {
    const begin = this.get('begin', '')
    const receipts = begin && noteOf<number[]>(this, consumedNote(begin))
    this.#consumedBefore = receipts && new Set(receipts)
    if (receipts === undefined) return
    for (const entry of this.values())
      if (isForgotten(entry) && this.#isPending(entry)) this.#post(nameOfKey(entry.key), entry)
  }

  /** The message was consumed before a restart that has lost a merge, and not since. */
  #isOrphaned(message: StepEntry): boolean {
    if (this.#consumedBefore === undefined || message.body.length === 0) return false
    const ms = receiptOf(message)
    return !this.#consumedBefore.has(ms) && this.#receipts?.isConsumed({ ...message, ms }) !== true
  }

  /** The entry is a message that no wait has consumed. */
  #isPending(entry: StepEntry): boolean {
    if (entry.kind !== 'message') return false
    if (isForgotten(entry)) return this.#isOrphaned(entry)
    return entry.state === 'open' || (hasReceipt(entry) && this.#receipts?.isConsumed(entry) !== true)
  }

  /** The entry as a handler sees it: with the rules of steps/receipts.ts applied, and without its receipt. */
  resolved(entry: StepEntry): StepEntry {
    if (isForgotten(entry))
      return this.#isOrphaned(entry) ? { ...entry, state: 'open', tries: 0, ms: 0 } : entry
    if (!hasReceipt(entry)) return entry
    if (this.#isPending(entry)) return { ...entry, state: 'open', ms: 0 }
    const isDuplicate = entry.kind === 'wait' && this.#receipts?.isDuplicate(entry) === true
    return isDuplicate ? { ...entry, state: 'failed', ms: 0, body: NO_BODY } : { ...entry, ms: 0 }
  }

  #post(name: string, message: StepEntry): void {
    this.#inboxes ??= new Map()
    const inbox = this.#inboxes.get(name) ?? { messages: [], next: 0, isSorted: true }
    this.#inboxes.set(name, inbox)
    if ((inbox.messages.at(-1)?.order ?? -1) >= message.order) inbox.isSorted = false
    inbox.messages.push(message)
  }

  /** Of those with that name that nobody has taken. */
  firstMessage(name: string): StepEntry | undefined {
    const inbox = this.#inboxes?.get(name)
    if (inbox === undefined) return undefined
    if (!inbox.isSorted) {
      const messages = inbox.messages.slice(inbox.next).sort((a, b) => a.order - b.order || byKey(a, b))
      Object.assign(inbox, { messages, next: 0, isSorted: true })
    }
    for (; inbox.next < inbox.messages.length; inbox.next++) {
      const message = inbox.messages[inbox.next] as StepEntry
      if (this.get('message', message.key) === message && this.#isPending(message)) return message
    }
    return undefined
  }

  /** What came from outside: messages, and the ends of child tasks. */
  *came(): Generator<StepEntry> {
    for (const entry of this.values())
      if (entry.kind === 'message' || entry.kind === 'child') yield this.resolved(entry)
  }

  /** The handler waits for a message of that name, or of any. */
  awaits(name?: string): boolean {
    return this.open().some(
      ({ kind, key }) => kind === 'wait' && (name === undefined || nameOfKey(key) === name),
    )
  }

  // --- waiting

  /** The attempt is over: the next one begins anew. */
  leave(): void {
    this.enteredAt = 0
    this.timeoutLeftMs = undefined
  }

  /** The place of the next entry: behind all others, also those that an earlier generation has left. */
  get nextOrder(): number {
    return this.#order + 1
  }

  /** When the first of what the handler waits for came: a message, or the end of its child tasks. NEVER: nothing has. */
  get readyAt(): number {
    this.#readyAt ??= this.open().reduce((ready, entry) => Math.min(ready, this.#cameAt(entry)), NEVER)
    return this.#readyAt
  }

  #cameAt(entry: StepEntry): number {
    const { kind, key } = entry
    if (kind === 'wait') return this.firstMessage(nameOfKey(key))?.at ?? NEVER
    if (kind !== 'all') return NEVER
    const { count, mode, size = count } = wantedOf(entry)
    const { ended, failed } = this.childrenOf(key)
    if (ended < count && (mode !== 'first-failure' || failed === 0)) return NEVER
    let last = 0
    for (let n = 1; n <= size; n++) last = Math.max(last, this.get('child', `${key}/${n}`)?.at ?? 0)
    return last
  }

  /**
   * When the handler is entered again: the first instant at which something of what it waits for ends by itself; `now`: something is there
   * already, or it waits for nothing, as after a restart.
   */
  wakeAt(now: number): number {
    const waits = this.open().filter(({ kind, body }) => kind !== 'begin' || body.length > 0)
    if (this.readyAt < NEVER || waits.length === 0) return now
    return waits.reduce((first, { kind, at }) => (kind === 'all' ? first : Math.min(first, at)), NEVER)
  }

  // --- generations

  /**
   * Starts a new generation, which keeps only the given entries and the pending messages. `begin` is the new generation's first entry. It is
   * given if another node may restart the run concurrently.
   */
  restart(generation: number, kept: readonly StepEntry[] = [], begin?: StepEntry): void {
    const messages = [...this.values()]
      .filter(({ kind }) => kind === 'message')
      .map(each => (isForgotten(each) ? each : this.resolved(each)))
    const consumed = begin === undefined ? [] : messages.filter(each => !this.#isPending(each))
    const isRetained = (message: StepEntry): boolean =>
      begin !== undefined && message.body.length <= RETAINED_BYTES_MAX && !isInPieces(message)
    const retriedAs = this.get('begin', NOTE.retriedAs)
    this.#clear(generation)
    for (const entry of kept) this.add(entry)
    // This note describes the parent, so it applies to every generation of the child.
    if (retriedAs !== undefined) this.add(retriedAs)
    for (const message of messages) {
      if (isForgotten(message)) this.take(message)
      else if (message.state === 'open') this.add(message)
      else this.add({ ...message, tries: generation, body: isRetained(message) ? message.body : NO_BODY })
    }
    if (begin !== undefined) this.add(noted(this, consumedNote(begin), consumed.map(receiptOf)))
    // Also without any: another store may have one.
    this.add(noted(this, NOTE.received, true))
    this.#forgetOldest()
  }

  /**
   * Takes what a change says, or another copy has. Of the lesser generation its messages stay, unless `isKnown`: the greater one has seen
   * all changes of the other.
   */
  merge(other: Steps, isKnown = false): void {
    const { generation } = this
    if (other.generation === generation) {
      for (const entry of other.values()) this.take(entry)
      if (generation > 0 && other.get('begin', NOTE.received) !== undefined) this.#forgetOldest()
      return
    }
    const [former, later] = other.generation < generation ? [other, this] : [this, other]
    // A restart by an earlier version does not say what was received.
    const isTold = later.get('begin', NOTE.received) !== undefined
    const left = [...former.values()].flatMap(entry => {
      if (entry.kind !== 'message') return []
      if (isForgotten(entry)) return [entry]
      const isThere = entry.state === 'open' || (isTold && entry.body.length > 0)
      return isThere && !isKnown ? [{ ...entry, state: 'open', ms: 0 } as const] : []
    })
    if (later === other) {
      this.#clear(other.generation)
      for (const entry of other.values()) this.take(entry)
    }
    for (const entry of left) this.take(entry)
    this.#forgetOldest()
  }

  #forgetOldest(): void {
    if (this.cameCount <= RECEIVED_MAX) return
    const earlier = [...this.values()].filter(entry => isForgotten(entry) && entry.tries < this.generation)
    for (const entry of earlier.sort((a, b) => b.tries - a.tries || byKey(a, b)).slice(RECEIVED_MAX)) {
      this.#entries.delete(idOf(entry.kind, entry.key))
      this.#sum(entry, -1)
    }
  }

  #clear(generation: number): void {
    for (const entry of this.values()) this.#sum(entry, -1)
    this.generation = generation
    this.#entries.clear()
    this.#unsaid = []
    this.#order = 0
    this.#consumedBefore = undefined
    this.#open = this.#inboxes = this.#ends = this.#receipts = this.#readyAt = undefined
  }

  /** The payload of the run, if it is not that of its task. */
  get payload(): Uint8Array | undefined {
    const body = this.get('begin', '')?.body
    return body === undefined || body.length === 0 ? undefined : body
  }

  /** The run goes on with another payload behind what it has done. False: nothing is done that could stay. */
  changePayload(body: Uint8Array): boolean {
    const begin = this.get('begin', '')
    // The earlier entry counts more, so this one has to be from before it.
    return begin !== undefined && this.add({ ...begin, at: begin.at - 1, body })
  }

  /** The run has failed for good, and its steps were to be undone. */
  get isUndone(): boolean {
    return this.get('failure', '') !== undefined
  }

  /** Of an ended run, to be shown: results only if they are small. */
  summary(): Steps {
    const summary = new Steps()
    summary.generation = this.generation
    for (const entry of this.values()) {
      if (summary.size >= SHOWN_MAX) break
      if (entry.kind === 'message' || entry.kind === 'child') continue
      if (entry.kind === 'begin' && entry.key.startsWith(MATCHING)) continue
      const isSmall = entry.body.length <= SHOWN_BYTES_MAX
      summary.add(isSmall ? entry : { ...entry, body: shortened(entry) })
    }
    return summary
  }

  // --- bytes

  /** The same entries in an order that does not depend on how they came. */
  sort(): void {
    const entries = [...this.#entries].sort(([a], [b]) => (a < b ? -1 : 1))
    this.#entries.clear()
    for (const [id, entry] of entries) this.#entries.set(id, entry)
  }

  /** Writes what no change has said yet, or all. */
  write(out: ByteWriter, isWhole: boolean): void {
    out.varuint(this.generation)
    if (isWhole) writeEntries(out, this.values(), this.size)
    else writeEntries(out, this.#unsaid, this.#unsaid.length)
  }

  /** A change has said all. */
  said(): void {
    if (this.#unsaid.length > 0) this.#unsaid = []
  }

  /** They come from outside of this store: the next change says all of them. */
  unsay(): void {
    this.#unsaid = [...this.values()]
  }
}

export function readSteps(reader: ByteReader): Steps {
  const steps = new Steps()
  steps.generation = reader.varuint()
  for (const entry of readEntries(reader)) steps.take(entry)
  return steps
}

/** A message that the run had received before a restart: `tries` is the generation which that began. */
function isForgotten({ kind, state, tries }: StepEntry): boolean {
  return kind === 'message' && state === 'done' && tries > 0
}

/** Of an error its name, and the beginning of its message; of a result nothing. */
function shortened({ state, body }: StepEntry): Uint8Array {
  if (state !== 'failed') return NO_BODY
  const { name, message, code } = valueIn(body) as { name: string; message: string; code?: string }
  return jsonBody({ name: name.slice(0, 50), message: message.slice(0, 150), code })
}

function idOf(kind: StepKind, key: string): string {
  return `${kind} ${key}`
}

function byKey(a: StepEntry, b: StepEntry): number {
  return a.key < b.key ? -1 : 1
}
