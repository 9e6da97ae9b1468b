/**
 * Checks on replay that a stored sleep or wait still belongs to the call that finds it. Unnamed calls are matched by
 * their order, so a deploy that adds or removes one shifts the later calls onto the wrong entries.
 *
 * Two pieces of evidence are stored with each entry: the requested duration, and the result that preceded the call.
 * Neither is proof, because durations may be computed and steps may be inserted. An entry is skipped if both show that
 * its call was removed. If they conflict, the run is blocked. Entries from earlier releases lack this evidence, and are
 * checked by their order and end time.
 */

import type { StepEntry, StepKind } from '../../model/task/steps/entries.ts'
import { originalKeyOf, parseStepKey, stepDisplayName, stepKeyOf } from '../../model/task/steps/keys.ts'
import {
  callOriginNoteKey,
  NOTE,
  noteEntry,
  noteOf,
  skippedCallNoteKey,
} from '../../model/task/steps/notes.ts'
import type { CallOrder, DeliveredResult, TrackedCall } from './call-order.ts'
import { FunctionSource, type SleepSource } from './handler-source.ts'
import type { StepHistory, StepLookup } from './replayed-steps.ts'
import type { StepLog } from './step-log.ts'
import type { StepsHost } from './step-options.ts'
import { sleepCall, type WaitCall } from './wait-calls.ts'

export type WaitMatch = 'same' | 'removed' | 'doubtful'

/**
 * The evidence stored with a sleep or wait, which lets a replay recognize the call after a code change:
 * - `length` is the requested duration or end time.
 * - `predecessor` identifies the last result that the handler had received.
 * - `certainty` says how reliable the predecessor is. It is 0 if this call followed I/O or a timer outside of steps, 1
 *   if only earlier calls did, and 2 if none did.
 * - `expression` is a hash of the argument's source text.
 * - `code` is a hash of the surrounding code. Version 0.4.0 did not store it.
 */
type WaitEvidence = readonly [
  length: number,
  predecessor: string,
  certainty: number,
  expression?: string,
  code?: string,
]

interface WaitIdentityParts {
  readonly host: Pick<StepsHost, 'now' | 'scheduledAt' | 'source' | 'isReplayCheck'>
  readonly log: StepLog
  readonly history: StepHistory
  readonly order: CallOrder
  /** Reads the source of the current sleep. The first call from each place reads a file. */
  sleepSource(): SleepSource
}

/**
 * Only this many sleeps and waits per run are checked for code changes, because each stores extra evidence. A change to
 * a longer loop already shows in its first iterations.
 */
const VERIFIED_WAITS_MAX = 200
/** Deadlines this close count as equal, ms. */
const DEADLINE_TOLERANCE_MS = 5000
/**
 * A step normally starts right after the preceding wait ends. After a longer gap than this, a later deploy may have
 * inserted the step, so its stored order is not trusted.
 */
const NEXT_STEP_GAP_MS_MAX = 1000
const FAILED_PREFIX = '!'

export class WaitIdentity {
  readonly #parts: WaitIdentityParts
  /** Set by a replay check if an unnamed sleep keeps its wake-up time although the handler requests another time. */
  overriddenSleep: StepEntry | undefined
  #matchedWaitCount = 0
  /**
   * The order in which the handler received each result in this invocation, by call ID. The empty ID stands for the
   * start of the handler.
   */
  readonly #resultPositions = new Map([['', 0]])
  #lastPreexistingResultId = ''
  /** Maps each stored result's `order` to its index in the history. */
  readonly #historyIndexByOrder = new Map<number, number>()
  #lastReplayedIndex = -1
  /** The stored, finished sleeps and waits that this replay has not reached yet, by kind and key. */
  readonly #unreplayedWaits = new Set<string>()
  /**
   * Stored sleeps and waits that this replay has jumped over, which suggests that their calls were removed. Each maps
   * to the stored entry that was replayed next.
   */
  readonly #bypassedWaits = new Map<string, StepEntry>()
  /**
   * For each name, the stored entry that the latest call was matched to although their duration or position differed. A
   * later call may turn out to be the entry's real owner.
   */
  readonly #inexactMatches = new Map<string, { readonly entry: StepEntry; readonly taker: WaitEvidence }>()

  constructor(parts: WaitIdentityParts) {
    this.#parts = parts
    for (const [index, entry] of parts.history.results.entries()) {
      this.#historyIndexByOrder.set(entry.order, index)
      if (entry.kind === 'sleep' || entry.kind === 'wait') this.#unreplayedWaits.add(entryId(entry))
    }
  }

  /**
   * Registers a workflow call during replay. A new or retried call stores its result after those of later calls, so
   * this records the point from which the stored order no longer reflects the code.
   */
  recordCall(call: TrackedCall): void {
    const { log } = this.#parts
    if (this.#unreplayedWaits.size === 0) return
    this.#unreplayedWaits.delete(entryId(call))
    if (
      this.#unreplayedWaits.size > 0 &&
      !isStoredInCodeOrder(call) &&
      noteOf(log.steps, NOTE.reordered) === undefined
    )
      log.append(noteEntry(log.steps, NOTE.reordered, log.steps.nextOrder))
  }

  onResultReceived(onResultReceived: DeliveredResult): void {
    if (this.#matchedWaitCount >= VERIFIED_WAITS_MAX) return
    const { log, history, order } = this.#parts
    const { call } = onResultReceived
    const id = resultId(onResultReceived)
    this.#resultPositions.set(id, order.resultCount)
    if (!call.added) this.#lastPreexistingResultId = id
    if (this.#unreplayedWaits.size === 0 || call.known === undefined || !isStoredInCodeOrder(call)) return
    const reordered = noteOf<number>(log.steps, NOTE.reordered) ?? Number.POSITIVE_INFINITY
    if ((call.known.order || log.steps.nextOrder) >= reordered) return
    const index = this.#historyIndexByOrder.get(call.known.order) ?? history.results.length
    const between = history.results.slice(this.#lastReplayedIndex + 1, index).map(entryId)
    if (between.every(each => this.#unreplayedWaits.has(each)))
      for (const each of between) this.#bypassedWaits.set(each, call.known)
    this.#lastReplayedIndex = Math.max(this.#lastReplayedIndex, index)
  }

  /**
   * Decides whether a stored sleep or wait belongs to this call ('same'), belongs to a call that a deploy removed
   * ('removed'), or cannot be attributed ('doubtful').
   */
  verify(call: WaitCall, entry: StepEntry): WaitMatch {
    if (this.#matchedWaitCount >= VERIFIED_WAITS_MAX || call.was.length > 0) return 'same'
    const origin = this.#storedEvidenceOf(entry)
    if (origin === undefined) return this.#verifyLegacyEntry(call, entry)
    const { order } = this.#parts
    const [, predecessor, certainty] = origin
    const isOpen = entry.state === 'open'
    const isDeterministic = order.isDeterministic && certainty === 2
    const differs = this.#hasDifferentDuration(call, entry)
    if (!this.#hasDifferentPredecessor(predecessor))
      return differs && !call.isNamed && this.#mayBelongToAdjacentSleep(call, entry) ? 'doubtful' : 'same'
    const isLater = this.#isPastResult(predecessor)
    const isBypassed = isLater && this.#bypassedWaits.has(entryId(entry))
    if (call.isNamed) return isBypassed && differs && isDeterministic ? 'doubtful' : 'same'
    if (
      differs &&
      ((isDeterministic && (call.form !== 'number' || isBypassed)) || this.#isConstant(call, entry))
    ) {
      // The entry belongs to a `catch` block whose error did not recur.
      const wasInCatch =
        predecessor.startsWith(FAILED_PREFIX) && this.#resultPositions.has(predecessor.slice(1))
      const isGone = isOpen ? isLater : call.kind === 'sleep' && (isBypassed || wasInCatch)
      return isGone ? 'removed' : 'doubtful'
    }
    if (isBypassed && order.followsResultDirectly && certainty > 0) return 'doubtful'
    if (differs && isOpen && this.#hasArgumentSourceChanged(entry)) return 'doubtful'
    const mayEndEarly =
      differs || (call.kind === 'sleep' && call.form !== 'time' && call.length === origin[0])
    return isOpen && isLater && isDeterministic && mayEndEarly ? 'doubtful' : 'same'
  }

  #verifyLegacyEntry(call: WaitCall, entry: StepEntry): WaitMatch {
    const { order } = this.#parts
    if (call.isNamed) return 'same'
    const successor = this.#bypassedWaits.get(entryId(entry))
    if (call.kind === 'sleep' && this.#hasDifferentDuration(call, entry) && this.#isConstant(call, entry)) {
      const isOpen = entry.state === 'open'
      const followsNewCall = order.last !== undefined && order.last.call.known === undefined
      if (successor !== undefined || (isOpen && followsNewCall)) return 'removed'
      if (isOpen) return 'doubtful'
    }
    if (successor === undefined || !order.isDeterministic) return 'same'
    const isRepeated = originalKeyOf(successor.key) !== successor.key
    const startedLate = successor.at - successor.ms - entry.at > NEXT_STEP_GAP_MS_MAX
    return successor.kind === 'step' && (isRepeated || startedLate) ? 'same' : 'doubtful'
  }

  /**
   * Detects that a deploy inserted a sleep or wait before this call, and that the inserted call was matched to this
   * call's stored entry. Returns that entry, if any.
   */
  findEntryTakenByInsertedCall(call: WaitCall): StepEntry | undefined {
    const { order } = this.#parts
    const { entry, taker } = this.#inexactMatches.get(seriesId(call)) ?? {}
    const origin = entry && this.#storedEvidenceOf(entry)
    if (entry === undefined || origin === undefined || call.was.length > 0) return undefined
    const isAtItsPlace = !this.#hasDifferentPredecessor(origin[1]) && this.#isPastResult(callId(entry))
    if (isAtItsPlace && order.isDeterministic && origin[2] === 2) return entry
    const isAdjacent = resultId(order.last) === callId(entry)
    return isAdjacent &&
      call.length === origin[0] &&
      taker?.[0] !== origin[0] &&
      this.#isConstant(call, entry)
      ? entry
      : undefined
  }

  /** Matches the call to this entry. For a new entry, stores the evidence that later replays verify. */
  accept(call: WaitCall, { key, known }: StepLookup): void {
    const { log, order } = this.#parts
    if (this.#parts.host.isReplayCheck && known !== undefined && this.#isOverridden(call, known))
      this.overriddenSleep = known
    if (this.#matchedWaitCount++ >= VERIFIED_WAITS_MAX) return this.#inexactMatches.clear()
    this.#inexactMatches.delete(seriesId(call))
    const source =
      known === undefined && call.kind === 'sleep' && !call.isNamed ? this.#parts.sleepSource() : undefined
    const own: WaitEvidence = [
      call.length ?? 0,
      resultId(order.last),
      Number(order.followsResultDirectly) + Number(order.isDeterministic),
      source?.expression ?? '',
      source?.code ?? '',
    ]
    if (known === undefined)
      return log.append(noteEntry(log.steps, callOriginNoteKey({ kind: call.kind, key }), own))
    const origin = call.isNamed || call.was.length > 0 ? undefined : this.#storedEvidenceOf(known)
    if (origin !== undefined && (origin[0] !== call.length || this.#hasDifferentPredecessor(origin[1])))
      this.#inexactMatches.set(seriesId(call), { entry: known, taker: own })
  }

  /**
   * Permanently gives a stored entry to the newly inserted call that was matched to it. Used when the user retries with
   * `ignoreStepChanges`.
   */
  reassign(findEntryTakenByInsertedCall: StepEntry): void {
    const { log } = this.#parts
    for (const { entry, taker } of this.#inexactMatches.values())
      if (entry === findEntryTakenByInsertedCall)
        log.append(noteEntry(log.steps, callOriginNoteKey(entry), taker))
  }

  isSkipped(entry: Pick<StepEntry, 'kind' | 'key'>): boolean {
    return this.#parts.log.steps.get('begin', skippedCallNoteKey(entry)) !== undefined
  }

  /** Records that the call of this stored sleep or wait was removed, so that all later replays skip the entry. */
  skip(entry: Pick<StepEntry, 'kind' | 'key'>): void {
    const { log } = this.#parts
    this.#unreplayedWaits.delete(entryId(entry))
    if (!this.isSkipped(entry)) log.append(noteEntry(log.steps, skippedCallNoteKey(entry), true))
  }

  /**
   * Predicts for `carillon check` whether a later sleep or wait would block the run by matching this entry ambiguously.
   * `next` describes the call at which the check stopped.
   */
  wouldBeAmbiguous(call: WaitCall, entry: StepEntry, next: 'stored' | 'new' | 'added'): boolean {
    const { order, history } = this.#parts
    if (this.#matchedWaitCount >= VERIFIED_WAITS_MAX || !order.isDeterministic || this.isSkipped(entry))
      return false
    if (call.kind === 'sleep' && this.#hasDifferentDuration(call, entry)) return false
    // An order of 0 means that the entry is unfinished. Its state cannot show that here, because suspending the replay
    // marked unreached waits as abandoned.
    if (entry.order === 0)
      return (
        call.kind === 'sleep' &&
        next === 'new' &&
        this.#resultPositions.has(this.#storedEvidenceOf(entry)?.[1] ?? FAILED_PREFIX)
      )
    const isNext = history.results[this.#lastReplayedIndex + 1]?.order === entry.order
    return (
      this.#bypassedWaits.has(entryId(entry)) ||
      (isNext &&
        next === 'stored' &&
        noteOf(this.#parts.log.steps, NOTE.reordered) === undefined &&
        history.results.at(-1)?.order === entry.order)
    )
  }

  #hasDifferentDuration({ kind, form, length }: WaitCall, entry: StepEntry): boolean {
    const { host } = this.#parts
    if (length === undefined || (kind === 'wait' && entry.state === 'done')) return false
    const origin = this.#storedEvidenceOf(entry)
    // Entries from older releases store only the end time. The original duration was at most the time from the run's
    // due time to that end, so a longer duration must come from another call.
    if (origin === undefined)
      return form !== 'time' && length > entry.at - host.scheduledAt + DEADLINE_TOLERANCE_MS
    const hasSameDeadline =
      form === 'number' && Math.abs(host.now() + length - entry.at) < DEADLINE_TOLERANCE_MS
    return length !== origin[0] && !hasSameDeadline
  }

  /**
   * Returns whether the stored entry may belong to an adjacent sleep. If a deploy removes the first of two consecutive
   * sleeps, the second one finds the entry of the first. If a deploy splits a sleep, the first part finds the whole sleep.
   */
  #mayBelongToAdjacentSleep(call: WaitCall, entry: StepEntry): boolean {
    const { kind, name, form, length = 0 } = call
    if (kind !== 'sleep') return false
    const { order } = this.#parts
    if (entry.state === 'open') {
      const isEdited =
        this.#hasCodeChanged(entry) &&
        (this.#isConstant(call, entry) || this.#hasArgumentSourceChanged(entry))
      if (isEdited && !hasSameEnd(call, entry)) return true
      const [storedLength = 0, , certainty] = this.#storedEvidenceOf(entry) ?? []
      // Infer which method created the entry. `sleepUntil` stores an epoch timestamp, and `sleep` stores a duration,
      // which is much smaller.
      const wasDuration = storedLength < entry.at / 2
      const endsLater = !wasDuration || length > storedLength
      if (form !== 'time')
        return (
          (length > storedLength && this.#isConstant(call, entry)) ||
          (endsLater && this.#hasArgumentSourceChanged(entry))
        )
      if (length > entry.at + DEADLINE_TOLERANCE_MS && this.#hasArgumentSourceChanged(entry)) return true
      return (
        wasDuration && length > entry.at + DEADLINE_TOLERANCE_MS && order.isDeterministic && certainty === 2
      )
    }
    const next = this.#storedEvidenceOf({ kind, key: stepKeyOf(kind, name, parseStepKey(entry.key)[1] + 1) })
    return (
      next?.[0] === length &&
      (form === 'time' || this.#isConstant(call, entry) || this.#hasArgumentSourceChanged(entry))
    )
  }

  #isOverridden(call: WaitCall, entry: StepEntry): boolean {
    if (call.kind !== 'sleep' || call.isNamed || call.was.length > 0 || entry.state !== 'open') return false
    if (!this.#hasDifferentDuration(call, entry) || hasSameEnd(call, entry)) return false
    // Unchanged code can compute another duration in every replay.
    const { isConstant, expression, code } = this.#parts.sleepSource()
    return isConstant || expression === '' || code !== this.#storedEvidenceOf(entry)?.[4]
  }

  /** If the calling function cannot be read, a duration counts as constant if a changed handler has it as a literal. */
  #isConstant({ kind, form, length }: WaitCall, entry: StepEntry): boolean {
    const { isConstant, expression } = this.#parts.sleepSource()
    if (expression !== '' || kind !== 'sleep' || form !== 'string' || !this.#hasCodeChanged(entry))
      return isConstant
    return new FunctionSource(this.#parts.host.source).unnamedSleeps.some(
      text => sleepCall(text).length === length,
    )
  }

  #hasCodeChanged(entry: StepEntry): boolean {
    const stored = this.#storedEvidenceOf(entry)?.[4] ?? ''
    return stored !== '' && stored !== this.#parts.sleepSource().code
  }

  /** The current sleep has a different argument in the source than the sleep that created the entry. */
  #hasArgumentSourceChanged(entry: StepEntry): boolean {
    const stored = this.#storedEvidenceOf(entry)?.[3] ?? ''
    return stored !== '' && ![stored, ''].includes(this.#parts.sleepSource().expression)
  }

  #hasDifferentPredecessor(predecessor: string): boolean {
    return predecessor !== resultId(this.#parts.order.last) && predecessor !== this.#lastPreexistingResultId
  }

  /**
   * Returns whether the handler has moved past the result `id`, meaning that a call that it made after receiving that
   * result has also finished. Calls that ran in parallel with `id` do not count.
   */
  #isPastResult(id: string): boolean {
    return (
      (this.#parts.order.last?.madeAfter ?? -1) >= (this.#resultPositions.get(id) ?? Number.POSITIVE_INFINITY)
    )
  }

  #storedEvidenceOf(entry: Pick<StepEntry, 'kind' | 'key'>): WaitEvidence | undefined {
    return noteOf<WaitEvidence>(this.#parts.log.steps, callOriginNoteKey(entry))
  }
}

/**
 * Returns whether the call's stored position reflects the order of the code. That holds if an earlier invocation made
 * the call and it is not being retried.
 */
function isStoredInCodeOrder({ kind, key, known }: TrackedCall): boolean {
  if (known === undefined) return false
  return known.state !== 'open' || kind === 'all' || (known.tries === 0 && originalKeyOf(key) === key)
}

/** Returns true for a `sleepUntil()` with the entry's wake-up time. */
function hasSameEnd({ form, length = 0 }: WaitCall, entry: StepEntry): boolean {
  return form === 'time' && Math.abs(length - entry.at) <= DEADLINE_TOLERANCE_MS
}

function entryId({ kind, key }: { readonly kind: StepKind; readonly key: string }): string {
  return `${kind} ${key}`
}

/**
 * Returns an ID such as `step charge`. Unlike the entry's key, it stays the same when the call is executed again after
 * a failure.
 */
function callId(call: Pick<StepEntry, 'kind' | 'key'>): string {
  return `${call.kind} ${stepDisplayName(call)}`
}

function resultId(received: DeliveredResult | undefined): string {
  return received === undefined ? '' : `${received.hasFailed ? FAILED_PREFIX : ''}${callId(received.call)}`
}

function seriesId({ kind, name }: WaitCall): string {
  return `${kind} ${name}`
}
