/**
 * The workflow history of a run: the steps that its handler has finished and the events that it is waiting for. The
 * history is stored with the run, so a replayed handler resumes where it stopped. Entries (steps/entries.ts) can be
 * merged in any order. If two concurrent attempts execute the same step, one result wins.
 *
 * `generation` increases with each restart of the run. A higher generation replaces all entries except messages. A
 * message is retired only when a restart records that it was consumed. If an attempt consumed a message without that
 * restart knowing, the message becomes pending again on every replica, regardless of merge order. Tested by:
 * test/model/task/steps/steps.slow.test.ts.
 *
 * Layout: varuint generation, entries.
 */

import type { ByteReader, ByteWriter } from '../../../lib/bytes.ts'
import { bytesOfBody, isChunked } from './chunks.ts'
import {
  ConsumedMessages,
  consumedMessagesNoteKey,
  hasKeyHash,
  keyHashOf,
  RETAINED_MESSAGE_BYTES_MAX,
} from './consumed-messages.ts'
import { Divergence, haveDifferentResults } from './divergence.ts'
import {
  awaitedChildrenOf,
  compareEntries,
  jsonBody,
  NO_BODY,
  parseEntryBody,
  readEntries,
  STEPS_BYTES_MAX,
  STEPS_MAX,
  STEPS_RECORD_BYTES_MAX,
  type StepEntry,
  type StepKind,
  summarizeGroup,
  TOTAL_STEP_KEY_LENGTH_MAX,
  writeEntries,
} from './entries.ts'
import { groupOfChild, nameOfKey } from './keys.ts'
import {
  CALL_NOTE_PREFIX,
  isCoverageNote,
  isWaitStartNote,
  NOTE,
  noteEntry,
  noteOf,
  waitStartNoteOf,
} from './notes.ts'

const NEVER = Number.POSITIVE_INFINITY
/** The approximate encoded size of an entry, excluding its key and body. */
const ENTRY_OVERHEAD_BYTES = 16
const RECORD_GROWTH_BYTES_MAX = (STEPS_RECORD_BYTES_MAX * 3) / 4
/**
 * How many consumed messages are remembered in addition to those of the latest restart. With a lower value, more
 * messages would be delivered twice after a long network partition.
 */
const RETIRED_MESSAGES_MAX = 256
/** Limits for the summary of a finished run: the number of entries, and the size of each included result. */
export const SUMMARY_ENTRIES_MAX = 100
const SUMMARY_BODY_BYTES_MAX = 256

/** Shared by all histories, and never modified. */
const NONE_UNJOURNALED: StepEntry[] = []

/** How many child tasks of one `run.all()` call have ended, and how many of those have failed. */
interface ChildCounts {
  ended: number
  failed: number
}

/** The queue of messages with one name. Consumed messages are skipped lazily when they reach the front. */
interface MessageList {
  messages: StepEntry[]
  next: number
  isSorted: boolean
}

export class Steps {
  generation = 0
  /** The original start time (epoch ms) of an attempt that has been suspended in a wait, or 0. Not persisted. */
  attemptStartedAt = 0
  /** The remaining timeout of a suspended attempt. Undefined means the full timeout. Not persisted. */
  timeoutLeftMs: number | undefined
  /** True if the handler's latest message had an open call that another attempt has ended. Not persisted. */
  isHandlerBehind = false
  /** The approximate size of all entries in the task record, excluding bodies that are stored as chunks. */
  recordBytes = 0
  /** The number of entries whose bodies are stored as chunks. */
  chunkedCount = 0
  /** The number of messages and child task outcomes. */
  incomingCount = 0
  /** Running totals that are checked against the per-run limits. */
  #entryCount = 0
  #totalBodyBytes = 0
  #totalKeyLength = 0
  readonly #entries = new Map<string, StepEntry>()
  /** Entries that have not been written to the journal yet. */
  #unjournaled = NONE_UNJOURNALED
  /** The highest `order` among the entries. */
  #highestOrder = 0
  // These indexes avoid scanning all entries for each step or message. They are created lazily, as most runs need none.
  #openEntries: Map<string, StepEntry> | undefined
  #messageLists: Map<string, MessageList> | undefined
  #childCounts: Map<string, ChildCounts> | undefined
  #consumed: ConsumedMessages | undefined
  /**
   * The key hashes of the messages that the workflow consumed before its last restart. If two nodes
   * restarted it concurrently, this is the list of the restart that won the merge. Undefined if that restart stored no
   * list.
   */
  #consumedBeforeRestart: ReadonlySet<number> | undefined
  /** Caches `readyAt`. Undefined means that it must be recomputed. */
  #readyAt: number | undefined
  #divergence: Divergence | undefined

  /** Set if a merge has met different results of one call. Not persisted. */
  get divergence(): Divergence | undefined {
    return this.#divergence
  }

  get size(): number {
    return this.#entries.size
  }

  /** Excludes `NOTE.survived`, which does not make a run a workflow. */
  get workflowSize(): number {
    return this.size - (this.get('begin', NOTE.survived) === undefined ? 0 : 1)
  }

  /** True for a child run without real steps, whose only entry records that its parent has retried it. */
  get isOnlyRetryNote(): boolean {
    return this.workflowSize === 1 && this.get('begin', NOTE.retriedAs) !== undefined
  }

  values(): IterableIterator<StepEntry> {
    return this.#entries.values()
  }

  get hasOpenEntry(): boolean {
    return this.#openEntries !== undefined && this.#openEntries.size > 0
  }

  /** Returns the unsettled entries that the run is waiting on. */
  open(): StepEntry[] {
    return this.#openEntries === undefined ? [] : [...this.#openEntries.values()]
  }

  get(kind: StepKind, key: string): StepEntry | undefined {
    return this.#entries.get(idOf(kind, key))
  }

  /** Returns true if the entry is open, although its call has a result or an error. */
  outdates({ kind, key, state }: StepEntry): boolean {
    const known = state === 'open' ? this.get(kind, key) : undefined
    return known?.state === 'done' || (known?.state === 'failed' && known.body.length > 0)
  }

  /** The version of the handler that started the run, or 0 if no handler has started it. */
  get version(): number {
    return this.#entries.get(BEGIN_ID)?.tries ?? 0
  }

  /**
   * Describes the limit that `count` more entries of `bytes` total size would exceed. Returns undefined if they fit.
   */
  exceededLimit(count: number, bytes: number): string | undefined {
    if (this.#entryCount + count > STEPS_MAX)
      return `${this.#entryCount} steps and messages (the limit is ${STEPS_MAX})`
    if (this.#totalBodyBytes + bytes > STEPS_BYTES_MAX)
      return `${this.#totalBodyBytes} bytes of results and messages (the limit is ${STEPS_BYTES_MAX})`
    if (this.#totalKeyLength > TOTAL_STEP_KEY_LENGTH_MAX)
      return `${this.#totalKeyLength} characters of step names (the limit is ${TOTAL_STEP_KEY_LENGTH_MAX})`
    if (this.recordBytes > RECORD_GROWTH_BYTES_MAX)
      return `${this.recordBytes} bytes of step records (the limit is ${RECORD_GROWTH_BYTES_MAX})`
    return undefined
  }

  /** Merges an entry without journaling it. Returns true if it is new or supersedes the entry with the same key. */
  take(entry: StepEntry): boolean {
    return this.#takeAs(idOf(entry.kind, entry.key), entry)
  }

  #takeAs(id: string, entry: StepEntry): boolean {
    const known = this.#entries.get(id)
    if (known !== undefined && compareEntries(entry, known) <= 0) return false
    this.#setEntry(id, entry, known)
    return true
  }

  /** Merges an entry that this node created, and includes it in the next journaled change. */
  add(entry: StepEntry): boolean {
    const isNew = this.take(entry)
    if (!isNew) return false
    // Most changes have one new entry, and push() would allocate 17 slots.
    if (this.#unjournaled.length === 0) this.#unjournaled = [entry]
    else this.#unjournaled.push(entry)
    return true
  }

  /** On a worker, replaces an entry's chunk reference with the fetched body. */
  setFetchedBody({ kind, key, body }: StepEntry): void {
    const known = this.get(kind, key)
    if (known !== undefined && isChunked(known)) this.#setEntry(idOf(kind, key), { ...known, body }, known)
  }

  #setEntry(id: string, entry: StepEntry, known: StepEntry | undefined): void {
    if (known !== undefined) this.#updateTotals(known, -1)
    this.#entries.set(id, entry)
    this.#updateTotals(entry, 1)
    const { kind, key, state, order } = entry
    if (order > this.#highestOrder) this.#highestOrder = order
    this.#readyAt = undefined
    if (kind === 'wait') this.#trackConsumption(entry, known)
    if (kind === 'begin' && this.generation > 0) this.#trackRestart()
    if (this.#isUnreadMessage(entry)) this.#enqueueMessage(nameOfKey(key), entry)
    else if (state !== 'open') this.#openEntries?.delete(id)
    else {
      this.#openEntries ??= new Map()
      this.#openEntries.set(id, entry)
    }
  }

  #updateTotals(entry: StepEntry, sign: 1 | -1): void {
    const { kind, key, state, body } = entry
    this.recordBytes += sign * (ENTRY_OVERHEAD_BYTES + key.length + body.length)
    if (isChunked(entry)) this.chunkedCount += sign
    if (kind === 'message' || kind === 'child') this.incomingCount += sign
    if (kind === 'child') {
      const ends = this.#childCountsOf(groupOfChild(key))
      ends.ended += sign
      if (state === 'failed') ends.failed += sign
    }
    // A consumed message is not counted, because the wait that consumed it already is.
    if (kind === 'message' && state !== 'open') return
    if (kind !== 'begin' && kind !== 'undo') this.#entryCount += sign
    this.#totalBodyBytes += sign * bytesOfBody(entry)
    this.#totalKeyLength += sign * key.length
  }

  #childCountsOf(all: string): ChildCounts {
    this.#childCounts ??= new Map()
    const ends = this.#childCounts.get(all) ?? { ended: 0, failed: 0 }
    this.#childCounts.set(all, ends)
    return ends
  }

  /** Returns the counts of ended and failed child tasks for the `run.all()` call with this key. */
  childOutcomeCounts(all: string): Readonly<ChildCounts> {
    const { ended = 0, failed = 0 } = this.#childCounts?.get(all) ?? {}
    return { ended, failed }
  }

  // --- messages

  #trackConsumption(wait: StepEntry, replaced: StepEntry | undefined): void {
    const isReplacement = replaced !== undefined && hasKeyHash(replaced)
    if (isReplacement) this.#consumed?.remove(replaced)
    if (hasKeyHash(wait)) {
      this.#consumed ??= new ConsumedMessages()
      this.#consumed.add(wait)
    }
    if (!isReplacement || replaced.ms === wait.ms) return
    for (const entry of this.values())
      if (entry.ms === replaced.ms && this.#isUnreadMessage(entry))
        this.#enqueueMessage(nameOfKey(entry.key), entry)
  }

  #trackRestart(): void {
    const begin = this.get('begin', '')
    const keyHashes = begin && noteOf<number[]>(this, consumedMessagesNoteKey(begin))
    this.#consumedBeforeRestart = keyHashes && new Set(keyHashes)
    if (keyHashes === undefined) return
    for (const entry of this.values())
      if (wasConsumedBeforeRestart(entry) && this.#isUnreadMessage(entry))
        this.#enqueueMessage(nameOfKey(entry.key), entry)
  }

  /**
   * Returns true if a consumed message must be delivered again. This happens if two nodes restarted the workflow
   * concurrently, and only the restart that lost the merge had consumed the message.
   */
  #needsRedelivery(message: StepEntry): boolean {
    if (this.#consumedBeforeRestart === undefined || message.body.length === 0) return false
    const ms = keyHashOf(message)
    return !this.#consumedBeforeRestart.has(ms) && this.#consumed?.isConsumed({ ...message, ms }) !== true
  }

  /** Returns true if the entry is a message that no wait has consumed. */
  #isUnreadMessage(entry: StepEntry): boolean {
    if (entry.kind !== 'message') return false
    if (wasConsumedBeforeRestart(entry)) return this.#needsRedelivery(entry)
    return entry.state === 'open' || (hasKeyHash(entry) && this.#consumed?.isConsumed(entry) !== true)
  }

  /**
   * Returns the entry as the handler should see it after concurrent attempts were merged (steps/consumed-messages.ts). A message
   * whose consumer was lost appears unread. A wait that received the same message as an earlier wait appears abandoned,
   * so it starts again.
   */
  resolved(entry: StepEntry): StepEntry {
    if (wasConsumedBeforeRestart(entry))
      return this.#needsRedelivery(entry) ? { ...entry, state: 'open', tries: 0, ms: 0 } : entry
    if (!hasKeyHash(entry)) return entry
    if (this.#isUnreadMessage(entry)) return { ...entry, state: 'open', ms: 0 }
    const isDuplicate = entry.kind === 'wait' && this.#consumed?.isDuplicate(entry) === true
    return isDuplicate ? { ...entry, state: 'failed', ms: 0, body: NO_BODY } : { ...entry, ms: 0 }
  }

  #enqueueMessage(name: string, message: StepEntry): void {
    this.#messageLists ??= new Map()
    const list = this.#messageLists.get(name) ?? { messages: [], next: 0, isSorted: true }
    this.#messageLists.set(name, list)
    if ((list.messages.at(-1)?.order ?? -1) >= message.order) list.isSorted = false
    list.messages.push(message)
  }

  /** Returns the oldest unconsumed message with this name. */
  firstMessage(name: string): StepEntry | undefined {
    const list = this.#messageLists?.get(name)
    if (list === undefined) return undefined
    if (!list.isSorted) {
      const messages = list.messages.slice(list.next).sort((a, b) => a.order - b.order || compareByKey(a, b))
      Object.assign(list, { messages, next: 0, isSorted: true })
    }
    for (; list.next < list.messages.length; list.next++) {
      const message = list.messages[list.next] as StepEntry
      if (this.get('message', message.key) === message && this.#isUnreadMessage(message)) return message
    }
    return undefined
  }

  /** Yields the entries that arrived from outside the run, which are messages and child task outcomes. */
  *incomingEntries(): Generator<StepEntry> {
    for (const entry of this.values())
      if (entry.kind === 'message' || entry.kind === 'child') yield this.resolved(entry)
  }

  /** Returns true if the handler is waiting for a message with this name, or for any message if `name` is omitted. */
  awaits(name?: string): boolean {
    return this.open().some(
      ({ kind, key }) => kind === 'wait' && (name === undefined || nameOfKey(key) === name),
    )
  }

  // --- waiting

  /** Clears the timing state of a finished attempt, so that the next attempt gets a new start time and full timeout. */
  endAttempt(): void {
    this.attemptStartedAt = 0
    this.timeoutLeftMs = undefined
  }

  /** The `order` for the next entry. It follows all existing entries, including those from earlier generations. */
  get nextOrder(): number {
    return this.#highestOrder + 1
  }

  /**
   * The earliest time at which an awaited message arrived or awaited child tasks finished. NEVER if neither happened.
   */
  get readyAt(): number {
    this.#readyAt ??= this.open().reduce((ready, entry) => Math.min(ready, this.#arrivalTimeOf(entry)), NEVER)
    return this.#readyAt
  }

  #arrivalTimeOf(entry: StepEntry): number {
    const { kind, key } = entry
    if (kind === 'wait') return this.firstMessage(nameOfKey(key))?.at ?? NEVER
    if (kind !== 'all') return NEVER
    const { count, mode, size = count } = awaitedChildrenOf(entry)
    const { ended, failed } = this.childOutcomeCounts(key)
    if (ended < count && (mode !== 'first-failure' || failed === 0)) return NEVER
    let last = 0
    for (let n = 1; n <= size; n++) last = Math.max(last, this.get('child', `${key}/${n}`)?.at ?? 0)
    return last
  }

  /**
   * Returns when the handler must resume, which is the earliest deadline of its open waits. Returns `now` if an awaited
   * event has already arrived, or if there is nothing to wait for, as after a restart.
   */
  wakeAt(now: number): number {
    const waits = this.open().filter(({ kind, body }) => kind !== 'begin' || body.length > 0)
    if (this.readyAt < NEVER || waits.length === 0) return now
    return waits.reduce((first, { kind, at }) => (kind === 'all' ? first : Math.min(first, at)), NEVER)
  }

  // --- generations

  /**
   * Restarts the workflow history under a new generation number. Only the `retained` entries and the unread messages
   * stay in effect. Pass `begin`, the first entry of the new history, if another node may restart the run concurrently.
   * Large consumed messages then keep their bodies too, while the retained bodies total at most `messageBytesMax`.
   */
  restart(
    generation: number,
    retained: readonly StepEntry[] = [],
    begin?: StepEntry,
    messageBytesMax = 0,
  ): void {
    const messages = [...this.values()]
      .filter(({ kind }) => kind === 'message')
      .map(each => (wasConsumedBeforeRestart(each) ? each : this.resolved(each)))
    const consumed = begin === undefined ? [] : messages.filter(each => !this.#isUnreadMessage(each))
    let bytes = messages.filter(wasConsumedBeforeRestart).reduce((sum, { body }) => sum + body.length, 0)
    const retainedBodyOf = (message: StepEntry): Uint8Array => {
      const { length } = message.body
      const fits = length <= RETAINED_MESSAGE_BYTES_MAX || bytes + length <= messageBytesMax
      if (begin === undefined || isChunked(message) || !fits) return NO_BODY
      bytes += length
      return message.body
    }
    // These notes describe the whole run. `retriedAs` records where the parent workflow expects this child's outcome.
    const lasting = [NOTE.retriedAs, NOTE.restarts].flatMap(key => this.get('begin', key) ?? [])
    this.#clear(generation)
    for (const entry of [...retained, ...lasting]) this.add(entry)
    for (const message of messages) {
      if (wasConsumedBeforeRestart(message)) this.take(message)
      else if (message.state === 'open') this.add(message)
      else this.add({ ...message, tries: generation, body: retainedBodyOf(message) })
    }
    if (begin !== undefined)
      this.add(noteEntry(this, consumedMessagesNoteKey(begin), consumed.map(keyHashOf)))
    // Record that this restart tracked which messages were consumed. This is needed even without local messages,
    // because another replica may have one.
    this.add(noteEntry(this, NOTE.received, true))
    this.#pruneRetiredMessages()
  }

  /**
   * Merges the steps from a change or from another replica. If one side has restarted the workflow (a higher
   * generation), its steps win, and the other side's messages are carried over. `laterIncludesEarlier` means that the
   * restarted side has seen those messages, so they are not delivered again.
   */
  merge(other: Steps, laterIncludesEarlier = false): void {
    const { generation } = this
    if (other.generation === generation) {
      this.#trackDivergence(other)
      for (const [id, entry] of other.#entries) this.#takeAs(id, entry)
      if (generation > 0 && other.get('begin', NOTE.received) !== undefined) this.#pruneRetiredMessages()
      return
    }
    const [former, later] = other.generation < generation ? [other, this] : [this, other]
    // A restart written by an older release does not record which messages were consumed.
    const recordsConsumption = later.get('begin', NOTE.received) !== undefined
    const carriedOver = [...former.values()].flatMap(entry => {
      if (entry.kind !== 'message') return []
      if (wasConsumedBeforeRestart(entry)) return [entry]
      const isDeliverable = entry.state === 'open' || (recordsConsumption && entry.body.length > 0)
      return isDeliverable && !laterIncludesEarlier ? [{ ...entry, state: 'open', ms: 0 } as const] : []
    })
    if (later === other) {
      this.#clear(other.generation)
      for (const entry of other.values()) this.take(entry)
    }
    for (const entry of carriedOver) this.take(entry)
    this.#pruneRetiredMessages()
  }

  #trackDivergence(other: Steps): void {
    for (const [id, remote] of other.#entries) {
      const local = this.#entries.get(id)
      if (!haveDifferentResults(remote, local)) continue
      this.#divergence ??= new Divergence(this.values())
      this.#divergence.add(local, remote)
    }
  }

  #pruneRetiredMessages(): void {
    if (this.incomingCount <= RETIRED_MESSAGES_MAX) return
    const earlier = [...this.values()].filter(
      entry => wasConsumedBeforeRestart(entry) && entry.tries < this.generation,
    )
    for (const entry of earlier
      .sort((a, b) => b.tries - a.tries || compareByKey(a, b))
      .slice(RETIRED_MESSAGES_MAX)) {
      this.#entries.delete(idOf(entry.kind, entry.key))
      this.#updateTotals(entry, -1)
    }
  }

  #clear(generation: number): void {
    for (const entry of this.values()) this.#updateTotals(entry, -1)
    this.generation = generation
    this.#entries.clear()
    this.#unjournaled = NONE_UNJOURNALED
    this.#highestOrder = 0
    this.#divergence = undefined
    this.#consumedBeforeRestart = undefined
    this.#openEntries = this.#messageLists = this.#childCounts = this.#consumed = this.#readyAt = undefined
  }

  /** The payload that overrides the task's payload for this run, if any. */
  get payload(): Uint8Array | undefined {
    const own = this.get('begin', '')?.body
    const body = own === undefined || own.length === 0 ? this.keptPayload : own
    return body === undefined || body.length === 0 ? undefined : body
  }

  /** The payload in `NOTE.payload`. It is empty if the task had no payload. */
  get keptPayload(): Uint8Array | undefined {
    return this.get('begin', NOTE.payload)?.body
  }

  /** Stores a copy of the task's payload. Returns false if the run already has its own payload. */
  keepPayload(payload: Uint8Array): boolean {
    if ((this.payload ?? this.keptPayload) !== undefined) return false
    // Older releases read only the `begin` entry, which cannot express a missing payload.
    const begin = payload.length > 0 ? this.get('begin', '') : undefined
    return this.add({ ...(begin ?? noteEntry(this, NOTE.payload, undefined)), body: payload.slice() })
  }

  /** Replaces the payload in `NOTE.payload`. Returns false if the run has none. */
  changeKeptPayload(payload: Uint8Array): boolean {
    return this.#replaceBody(NOTE.payload, payload.slice())
  }

  /** True for a run without real steps, which stores at most its payload and `NOTE.survived`. */
  get isOnlyPayload(): boolean {
    return this.size > 0 && this.workflowSize === (this.keptPayload === undefined ? 0 : 1)
  }

  /** Replaces the run's payload and keeps its finished steps. Returns false if no handler has started the run. */
  changePayload(body: Uint8Array): boolean {
    return this.#replaceBody('', body)
  }

  #replaceBody(key: string, body: Uint8Array): boolean {
    const begin = this.get('begin', key)
    // The entry with the earlier timestamp wins a merge, so the replacement is backdated by 1 ms.
    return begin !== undefined && this.add({ ...begin, at: begin.at - 1, body })
  }

  /** True if the run has failed permanently and has entered its compensation phase. */
  get isCompensating(): boolean {
    return this.#entries.has(FAILURE_ID)
  }

  /** True if `summary` would return an equal copy. */
  get isOwnSummary(): boolean {
    if (this.size > SUMMARY_ENTRIES_MAX || this.#divergence !== undefined) return false
    for (const { kind, key, body } of this.values()) {
      const isPlain = kind === 'step' || (kind === 'begin' && key === '')
      if (!isPlain || body.length > SUMMARY_BODY_BYTES_MAX) return false
    }
    return this.attemptStartedAt === 0 && this.timeoutLeftMs === undefined
  }

  /** Returns a truncated copy for displaying a finished run. Large results are omitted. */
  summary(): Steps {
    const summary = new Steps()
    summary.generation = this.generation
    for (const entry of this.values()) {
      if (isCoverageNote(entry)) summary.add(entry)
      if (summary.size >= SUMMARY_ENTRIES_MAX) continue
      if (entry.kind === 'message' || entry.kind === 'child' || isWaitStartNote(entry)) continue
      if (entry.kind === 'begin' && entry.key.startsWith(CALL_NOTE_PREFIX)) continue
      const isSmall = entry.body.length <= SUMMARY_BODY_BYTES_MAX
      if (isSmall) summary.add(entry)
      else if (entry.kind === 'begin' && this.get('all', entry.key) !== undefined)
        summary.add(summarizeGroup(entry))
      else summary.add({ ...entry, body: summarizeBody(entry) })
    }
    for (const entry of [...summary.values()]) {
      const start = waitStartNoteOf(this, entry)
      if (start !== undefined) summary.add(start)
    }
    return summary
  }

  // --- encoding

  /** Sorts the entries into a canonical order that does not depend on the order of arrival. */
  sort(): void {
    const entries = [...this.#entries].sort(([a], [b]) => (a < b ? -1 : 1))
    this.#entries.clear()
    for (const [id, entry] of entries) this.#entries.set(id, entry)
  }

  /** Encodes all entries, or only the entries that have not been journaled yet. */
  write(out: ByteWriter, withAllEntries: boolean): void {
    out.varuint(this.generation)
    writeEntries(out, withAllEntries ? [...this.values()] : this.#unjournaled)
  }

  /** Marks all entries as written to the journal. */
  markJournaled(): void {
    this.#unjournaled = NONE_UNJOURNALED
  }

  /** Includes all entries in the next journaled change. Used for steps that came from outside this store. */
  markUnjournaled(): void {
    this.#unjournaled = [...this.values()]
  }
}

/** Returns the run's steps, or undefined if the run stores only `NOTE.survived`. */
export function workflowStepsOf({ steps }: { readonly steps: Steps | undefined }): Steps | undefined {
  return steps?.size === 1 && steps.workflowSize === 0 ? undefined : steps
}

export function readSteps(reader: ByteReader): Steps {
  const steps = new Steps()
  steps.generation = reader.varuint()
  for (const entry of readEntries(reader)) steps.take(entry)
  return steps
}

/** Returns true for a message that was consumed before a restart. Its `tries` holds the generation of that restart. */
function wasConsumedBeforeRestart({ kind, state, tries }: StepEntry): boolean {
  return kind === 'message' && state === 'done' && tries > 0
}

/** Shrinks a large body for the summary. An error keeps its name and a truncated message, and a result is dropped. */
function summarizeBody({ state, body }: StepEntry): Uint8Array {
  if (state !== 'failed') return NO_BODY
  const { name, message, code } = parseEntryBody(body) as { name: string; message: string; code?: string }
  return jsonBody({ name: name.slice(0, 50), message: message.slice(0, 150), code })
}

/** These entries are looked up many times per step, and each newly built string would have to be hashed. */
const FIXED_BEGIN_IDS: ReadonlyMap<string, string> = new Map(
  ['', ...Object.values(NOTE)].map(key => [key, `begin ${key}`]),
)

function idOf(kind: StepKind, key: string): string {
  return (kind === 'begin' ? FIXED_BEGIN_IDS.get(key) : undefined) ?? `${kind} ${key}`
}

const BEGIN_ID = idOf('begin', '')
const FAILURE_ID = idOf('failure', '')

function compareByKey(a: StepEntry, b: StepEntry): number {
  return a.key < b.key ? -1 : 1
}
