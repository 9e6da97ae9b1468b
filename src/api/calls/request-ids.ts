/**
 * Deduplicates calls that the user retries after an error with an unknown outcome. A retry with the same task ID or key
 * resends the identical request, which any node that already executed it recognizes. Without this, a node that missed
 * the first request would create a second task with a different run ID and idempotency key.
 *
 * Engines remember requests for one minute. They recognize a later retry by the task that it created, and otherwise
 * reject it with TOO_OLD. The retry is then sent as a new request with the original due time, so that the run ID stays
 * the same. If that could start a strict task twice, the caller receives the rejection instead.
 */

import { createHash } from 'node:crypto'
import { type CarillonError, isCarillonError } from '../../errors.ts'
import { CALLER_BYTES, type DefinitionInput } from '../../model/task/definition.ts'
import { hashText } from '../../model/task/ids/derived-ids.ts'
import { findIdInSlot, hashSlotOfId } from '../../model/task/ids/ids.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import { isSameExplicitMeta } from '../../model/task/policy/meta.ts'
import { isStrict } from '../../model/task/policy/policy.ts'
import { decodePolicy, policyOfInput } from '../../model/task/policy/policy-text.ts'
import type { ChangeRequest } from '../../model/wire/calls.ts'
import type { ChangeOptions } from '../types.ts'
import { checkedCallOptions } from './call-options.ts'

/** A task whose `madeAt` was moved forward by `waitedMs`, because its call has waited in the caller. */
export type DelayedInput = DefinitionInput & { readonly waitedMs?: number }

export function userIdsOf(inputs: readonly DefinitionInput[]): string[] {
  return inputs.filter(({ isGenerated }) => !isGenerated).map(({ id }) => id)
}

/** The request to send for a call. */
interface PreparedRequest {
  readonly input: DefinitionInput
  /** The original request's number, if this request is a retry. */
  readonly n: number | undefined
  /** The time from the first call until the task is due, or NaN for a recurring task. */
  readonly delayMs: number
  /** When the user made the latest call, in epoch ms. */
  readonly calledAt: number
}

interface SentRequest extends PreparedRequest {
  /** Once the outcome is unknown, a long payload is replaced with its hash. */
  input: DefinitionInput
  readonly n: number
  /** True if a NOT_DURABLE error indicated that a replica has written the request. */
  isWritten: boolean
  /** True while the caller is still waiting for the response. */
  isAwaited: boolean
  isAnswered: boolean
  /** True if the engine has rejected the request as too old, and a new request may replace it. */
  needsRenewal?: boolean
}

/** How long engines remember a request. */
const ENGINE_WINDOW_MS = 60_000
/** How long after a call with an unknown outcome an identical call is treated as its retry. */
const RETRY_WINDOW_MS = 15 * 60_000
/** As many calls as can be in flight, so that one outage cannot overflow the table with them. */
const UNKNOWN_OUTCOMES_MAX = 200_000
/** The interval between searches for expired requests, which visit every entry. */
const SWEEP_MS = 5000
/** A longer payload is remembered by its hash. */
const REMEMBERED_PAYLOAD_LENGTH_MAX = 40

export const UNKNOWN_OUTCOME_CODES: ReadonlySet<string> = new Set([
  'NOT_DURABLE',
  'NOT_CONNECTED',
  'STORE_FULL',
  'STORE_UNREACHABLE',
  'ABORTED',
])

export class RetryDeduplicator {
  /** The latest request for each user-supplied task ID. Calls with generated IDs cannot be repeated. */
  readonly #lastRequestByTaskId = new Map<string, SentRequest>()
  /** Requests whose outcome the caller may not know, by task ID. */
  readonly #unknownOutcomeRequests = new Map<string, SentRequest>()
  /** Other non-idempotent writes with an unknown outcome, keyed by their method and arguments. */
  readonly #unresolvedWrites = new Map<string, ChangeRequest>()
  readonly #entriesMax: number
  /** A lower bound on the request numbers that engines must still remember. */
  #lowestUnresolved = Number.POSITIVE_INFINITY
  #sweptAt = Number.NEGATIVE_INFINITY

  constructor(entriesMax = UNKNOWN_OUTCOMES_MAX) {
    this.#entriesMax = entriesMax
  }

  get expectsRetries(): boolean {
    return this.#unknownOutcomeRequests.size > 0
  }

  /** True if the task's latest call must be sent again as a new request. */
  needsRenewal(id: string): boolean {
    return this.#unknownOutcomeRequests.get(id)?.needsRenewal === true
  }

  /** Returns the request to send, which is the earlier request if this call retries it. */
  prepare(input: DelayedInput): PreparedRequest {
    const { schedule, madeAt: calledAt, waitedMs = 0 } = input
    const delayMs = schedule.kind === 'at' ? schedule.at - (calledAt - waitedMs) : Number.NaN
    const before = this.#unknownOutcomeRequests.get(input.id)
    if (
      before === undefined ||
      calledAt - before.calledAt > RETRY_WINDOW_MS ||
      !isSameSchedule(before, input, delayMs)
    )
      return { input, n: undefined, delayMs, calledAt }
    const isExpired =
      before.needsRenewal === true ||
      (calledAt - before.input.madeAt > ENGINE_WINDOW_MS && isRepeatable(input))
    if (!isExpired && isSameDefinition(before.input, withPayloadDigest(input)))
      return { ...before, input: { ...before.input, payload: input.payload }, calledAt }
    return {
      input: { ...input, schedule: before.input.schedule },
      n: undefined,
      delayMs: before.delayMs,
      calledAt,
    }
  }

  /** Returns true if another call is waiting for the response to the same request. */
  recordSent({ input, delayMs, calledAt }: PreparedRequest, n: number): boolean {
    const before = this.#unknownOutcomeRequests.get(input.id)
    const isRetry = before?.n === n
    const isWritten = isRetry && before.isWritten
    const entry = { input, n, delayMs, calledAt, isWritten, isAwaited: true, isAnswered: false }
    this.#lastRequestByTaskId.set(input.id, entry)
    // A retry stays in the map of requests with an unknown outcome until it gets a response. Otherwise, engines could
    // discard the request ID that deduplicates it.
    if (isRetry) this.#markUnresolved(entry)
    else this.#unknownOutcomeRequests.delete(input.id)
    return isRetry && before.isAwaited && !before.isAnswered
  }

  /** Records that the caller aborted the call and will not see the response. */
  recordAborted(id: string): void {
    const entry = this.#lastRequestByTaskId.get(id)
    if (entry === undefined) return
    entry.isAwaited = false
    this.#markUnresolved(entry)
  }

  /** Records a response. Returns true if an earlier try of this request had already created the task. */
  recordResponse(id: string, n: number, answer: unknown): boolean {
    const entry = this.#lastRequestByTaskId.get(id)
    if (entry?.n !== n) return false
    entry.isAnswered = true
    const { isWritten } = entry
    const isRetry = this.#unknownOutcomeRequests.has(id)
    if (isRetry && isCarillonError(answer, 'TOO_OLD') && mayRenew(entry)) entry.needsRenewal = true
    else if (isOutcomeUnknown(answer, isRetry)) {
      entry.isWritten ||= answer.code === 'NOT_DURABLE'
      this.#markUnresolved(entry)
    } else if (entry.isAwaited || isCarillonError(answer)) this.forget(id)
    return isWritten && !isCarillonError(answer)
  }

  /** Treats the next call for this task as new, because the task was cancelled or the outcome is known. */
  forget(id: string): void {
    this.#lastRequestByTaskId.delete(id)
    this.#unknownOutcomeRequests.delete(id)
  }

  /** Returns the request ID of a recent identical write whose outcome is unknown. */
  findUnresolvedWrite(fingerprint: string, now: number): ChangeRequest | undefined {
    const stamp = this.#unresolvedWrites.get(fingerprint)
    return stamp !== undefined && now - stamp.madeAt <= RETRY_WINDOW_MS ? stamp : undefined
  }

  recordWriteOutcome(fingerprint: string, stamp: ChangeRequest, error?: unknown): void {
    const isRetry = this.#unresolvedWrites.get(fingerprint)?.n === stamp.n
    this.#unresolvedWrites.delete(fingerprint)
    if (!isOutcomeUnknown(error, isRetry)) return
    this.#unresolvedWrites.set(fingerprint, stamp)
    this.#lowestUnresolved = Math.min(this.#lowestUnresolved, stamp.n)
    evictOldest(this.#unresolvedWrites, this.#entriesMax)
  }

  /** Returns the lowest request number that this caller may resend. Engines may discard lower numbers. */
  acknowledgedBelow(caller: string, now: number): number {
    if (Math.abs(now - this.#sweptAt) < SWEEP_MS) return this.#lowestUnresolved
    this.#sweptAt = now
    let least = Number.POSITIVE_INFINITY
    for (const { input, n, calledAt } of this.#unknownOutcomeRequests.values()) {
      if (now - input.madeAt <= ENGINE_WINDOW_MS) least = Math.min(least, n)
      else if (now - calledAt > RETRY_WINDOW_MS) this.forget(input.id)
    }
    for (const [fingerprint, { caller: by, n, madeAt }] of this.#unresolvedWrites) {
      if (now - madeAt > RETRY_WINDOW_MS) this.#unresolvedWrites.delete(fingerprint)
      else if (by === caller && now - madeAt <= ENGINE_WINDOW_MS) least = Math.min(least, n)
    }
    this.#lowestUnresolved = least
    return least
  }

  #markUnresolved(entry: SentRequest): void {
    entry.input = withPayloadDigest(entry.input)
    this.#unknownOutcomeRequests.set(entry.input.id, entry)
    this.#lowestUnresolved = Math.min(this.#lowestUnresolved, entry.n)
    for (const id of evictOldest(this.#unknownOutcomeRequests, this.#entriesMax))
      this.#lastRequestByTaskId.delete(id)
  }
}

/**
 * Returns whether an error leaves it unknown if the write took effect. For a retry, this includes NOT_OWNER and TOO_MANY:
 * no node accepted the retry, but the original call may have succeeded.
 */
function isOutcomeUnknown(answer: unknown, isRetry: boolean): answer is CarillonError {
  if (!isCarillonError(answer)) return false
  const { code } = answer
  return UNKNOWN_OUTCOME_CODES.has(code) || (isRetry && (code === 'NOT_OWNER' || code === 'TOO_MANY'))
}

/** True for the calls that applications repeat on purpose: recurring, debounced and throttled tasks. */
function isRepeatable(input: DefinitionInput): boolean {
  const { debounce, throttleMs } = policyOfInput(input)
  return input.schedule.kind !== 'at' || debounce !== undefined || throttleMs !== undefined
}

/** Returns false if the first call may have created a strict task that has run and has since been deleted. */
function mayRenew({ input, calledAt }: SentRequest): boolean {
  const { schedule, keyTtlMs, madeAt } = input
  if (schedule.kind !== 'at' || isRepeatable(input) || !isStrict(policyOfInput(input))) return true
  return Math.max(schedule.at, madeAt + keyTtlMs) > calledAt + ENGINE_WINDOW_MS
}

function withPayloadDigest(input: DefinitionInput): DefinitionInput {
  const { payload = '' } = input
  return payload.length > REMEMBERED_PAYLOAD_LENGTH_MAX ? { ...input, payload: hashText(payload) } : input
}

/** Drops the oldest tenth of a map that exceeds the limit, and returns the dropped keys. */
function evictOldest(map: Map<string, unknown>, sizeMax: number): string[] {
  if (map.size <= sizeMax) return []
  const dropped = [...map.keys()].slice(0, Math.ceil(sizeMax / 10))
  for (const id of dropped) map.delete(id)
  process.emitWarning(
    `More than ${sizeMax} calls have an unknown outcome, so the oldest ${dropped.length} were forgotten. Repeating those calls can run their tasks twice, unless the tasks have a key.`,
    'CarillonWarning',
  )
  return dropped
}

/**
 * Returns whether two calls request the same schedule. For a create-only call (`ifAbsent`, set by the `key` option),
 * the schedule does not matter.
 */
function isSameSchedule(
  { input: before, delayMs }: SentRequest,
  input: DefinitionInput,
  delay: number,
): boolean {
  if (input.ifAbsent) return true
  if (before.schedule.kind !== 'at' || input.schedule.kind !== 'at')
    return JSON.stringify(before.schedule) === JSON.stringify(input.schedule)
  return before.schedule.at === input.schedule.at || Math.abs(delayMs - delay) < 1
}

function isSameDefinition(before: DefinitionInput, input: DefinitionInput): boolean {
  return (
    before.name === input.name &&
    before.payload === input.payload &&
    before.policyText === input.policyText &&
    before.keyTtlMs === input.keyTtlMs &&
    before.outboxCall === input.outboxCall &&
    (input.isGenerated || input.ifAbsent || isSameExplicitMeta(before, input))
  )
}

// --- User-supplied request IDs. Engines execute such a call once, even if another process repeats it on another node.
// The method and task IDs are hashed into the request ID, so calls about different tasks never collide.

/** Only characters that an HTTP header can carry. */
const REQUEST_ID_PATTERN = /^[\x20-\x7e]{1,255}$/

export function checkRequestId(requestId: unknown): void {
  if (typeof requestId === 'string' && REQUEST_ID_PATTERN.test(requestId)) return
  throw invalid('requestId', requestId, '1 to 255 printable ASCII characters')
}

/** Validates the options of a call that changes a task. Throws INVALID. */
export function checkedChangeOptions(options: ChangeOptions | undefined): ChangeOptions {
  const call = checkedCallOptions(options, ['signal', 'requestId'])
  if (call.requestId !== undefined) checkRequestId(call.requestId)
  return call
}

/** Derives the `caller` part of the engine's request ID (caller, n). `n` is the task's index within the call. */
export function hashRequestId(requestId: string, method: string, ids: readonly string[]): Uint8Array {
  const text = [requestId, method, ...ids].join('\0')
  return createHash('sha256').update(text).digest().subarray(0, CALLER_BYTES)
}

function deriveTaskId(parts: readonly (string | number)[]): string {
  return `req-${hashText(parts.join('\0'))}`
}

/** Replaces generated task IDs with IDs derived from `requestId`, so that a repeated call produces the same IDs. */
export function withDeterministicIds(
  requestId: string,
  inputs: readonly DefinitionInput[],
): readonly DefinitionInput[] {
  return inputs.map((input, i) => {
    if (!input.isGenerated) return input
    const parts = [requestId, input.name, i]
    const first = deriveTaskId(parts)
    // An `inOrder` task must stay in the same range as the other tasks of its FIFO queue.
    const isInOrder = decodePolicy(input.policyText).policy.inOrder === true
    const id = isInOrder
      ? findIdInSlot(hashSlotOfId(input.id), n => (n === 0 ? first : deriveTaskId([...parts, n])))
      : first
    return { ...input, id, isGenerated: false, ifAbsent: true }
  })
}
