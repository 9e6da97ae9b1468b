/**
 * Repeats: recognizes repeated calls. After an error that leaves the outcome open, users are told to make the call again,
 * with the same id or key. The repeated call sends the same request, in the same bytes, so that a node which has carried it
 * out knows it. Otherwise a node that has not heard of the first request would make a second task, whose run has another id,
 * and no idempotency key would show that both are one.
 *
 * Engines remember requests for a minute. A later repetition is a new request with the original instant, so that its run
 * still has the same id.
 */

import { createHash } from 'node:crypto'
import { type CarillonError, isCarillonError } from '../errors.ts'
import { CALLER_BYTES, type DefinitionInput } from '../model/task/definition.ts'
import { hashText } from '../model/task/derived-ids.ts'
import { idAt, placeOfId } from '../model/task/ids.ts'
import { invalid } from '../model/task/options/invalid-input.ts'
import type { ChangeRequest } from '../model/wire/calls.ts'
import { optionsOf } from './call-options.ts'
import type { ChangeOptions } from './types.ts'

/** The request to send for a call. */
interface PreparedRequest {
  readonly input: DefinitionInput
  /** The number of the earlier request, if this one repeats it. */
  readonly n: number | undefined
  /** The time from the first call to the task's instant, ms; NaN for a recurring task. */
  readonly delayMs: number
}

interface SentRequest extends PreparedRequest {
  readonly n: number
  /** A store has written it, as an error said. */
  isWritten: boolean
  /** The caller still waits for its answer. */
  isAwaited: boolean
}

/** How long a repeated call is the same request, ms: shorter than engines remember it, by the time it may take to arrive. */
const SAME_MS = 40_000
/** How long a later call counts as a repetition, ms. */
const REPEATED_MS = 15 * 60_000
const OPEN_MAX = 10_000

const UNKNOWN: ReadonlySet<string> = new Set([
  'NOT_DURABLE',
  'NOT_CONNECTED',
  'STORE_FULL',
  'STORE_UNREACHABLE',
  'ABORTED',
])

export class Repeats {
  /** The latest by task id; only for ids from the user, as generated ones are never repeated. */
  readonly #sent = new Map<string, SentRequest>()
  /** Those whose outcome the caller may not know. */
  readonly #open = new Map<string, SentRequest>()
  /** Of other changes whose outcome is unknown, by what they ask for: a second one would do it twice. */
  readonly #changes = new Map<string, ChangeRequest>()

  /** The request to send for this call. */
  of(input: DefinitionInput): PreparedRequest {
    const { schedule, madeAt } = input
    const delayMs = schedule.kind === 'at' ? schedule.at - madeAt : Number.NaN
    const before = this.#open.get(input.id)
    if (
      before === undefined ||
      madeAt - before.input.madeAt > REPEATED_MS ||
      !isSameTime(before, input, delayMs)
    )
      return { input, n: undefined, delayMs }
    if (madeAt - before.input.madeAt <= SAME_MS && isSame(before.input, input)) return before
    return { input: { ...input, schedule: before.input.schedule }, n: undefined, delayMs: before.delayMs }
  }

  sent({ input, delayMs }: PreparedRequest, n: number): void {
    const before = this.#open.get(input.id)
    const isAgain = before?.n === n
    const entry = { input, n, delayMs, isWritten: isAgain && before.isWritten, isAwaited: true }
    this.#sent.set(input.id, entry)
    // Its number must stay remembered until it has an answer.
    if (isAgain) this.#open.set(input.id, entry)
    else this.#open.delete(input.id)
  }

  /** The caller no longer waits, and will not see the answer. */
  givenUp(id: string): void {
    const entry = this.#sent.get(id)
    if (entry === undefined) return
    entry.isAwaited = false
    this.#keep(entry)
  }

  /** True if the task existed because an earlier call had made it. */
  answered(id: string, n: number, answer: unknown): boolean {
    const entry = this.#sent.get(id)
    if (entry?.n !== n) return false
    const { isWritten } = entry
    if (isOutcomeUnknown(answer, this.#open.has(id))) {
      entry.isWritten ||= answer.code === 'NOT_DURABLE'
      this.#keep(entry)
    } else if (entry.isAwaited || isCarillonError(answer)) this.forget(id)
    return isWritten && !isCarillonError(answer)
  }

  /** The task was cancelled, or its outcome is known: the next call is a new request. */
  forget(id: string): void {
    this.#sent.delete(id)
    this.#open.delete(id)
  }

  /** The earlier change that this one repeats, if its outcome is unknown. */
  change(what: string, now: number): ChangeRequest | undefined {
    const stamp = this.#changes.get(what)
    return stamp !== undefined && now - stamp.madeAt <= SAME_MS ? stamp : undefined
  }

  changed(what: string, stamp: ChangeRequest, error?: unknown): void {
    const isRetry = this.#changes.get(what)?.n === stamp.n
    this.#changes.delete(what)
    if (!isOutcomeUnknown(error, isRetry)) return
    this.#changes.set(what, stamp)
    bound(this.#changes)
  }

  /** The least number of this caller that may be sent again: engines may forget those below. */
  acknowledgedBelow(caller: string, now: number): number {
    let least = Number.POSITIVE_INFINITY
    for (const { input, n } of this.#open.values()) {
      const age = now - input.madeAt
      if (age <= SAME_MS) least = Math.min(least, n)
      else if (age > REPEATED_MS) this.forget(input.id)
    }
    for (const [what, { caller: by, n, madeAt }] of this.#changes) {
      if (now - madeAt > SAME_MS) this.#changes.delete(what)
      else if (by === caller) least = Math.min(least, n)
    }
    return least
  }

  #keep(entry: SentRequest): void {
    this.#open.set(entry.input.id, entry)
    for (const id of bound(this.#open)) this.#sent.delete(id)
  }
}

/** A retry that no node has accepted says nothing about the outcome of the first call. */
function isOutcomeUnknown(answer: unknown, isRetry: boolean): answer is CarillonError {
  return isCarillonError(answer) && (UNKNOWN.has(answer.code) || (isRetry && answer.code === 'NOT_OWNER'))
}

/** Drops the oldest entries beyond the limit, and returns their ids. */
function bound(map: Map<string, unknown>): string[] {
  const dropped: string[] = []
  for (const id of map.keys()) {
    if (map.size <= OPEN_MAX) break
    map.delete(id)
    dropped.push(id)
  }
  return dropped
}

/** With `ifAbsent` (a key) the id alone decides. */
function isSameTime({ input: before, delayMs }: SentRequest, input: DefinitionInput, delay: number): boolean {
  if (input.ifAbsent) return true
  if (before.schedule.kind !== 'at' || input.schedule.kind !== 'at')
    return JSON.stringify(before.schedule) === JSON.stringify(input.schedule)
  return before.schedule.at === input.schedule.at || Math.abs(delayMs - delay) < 1
}

function isSame(before: DefinitionInput, input: DefinitionInput): boolean {
  return (
    before.name === input.name &&
    before.payload === input.payload &&
    before.policyText === input.policyText &&
    before.keyTtlMs === input.keyTtlMs
  )
}

// --- Calls with a requestId of the user: the same call made again, at any node and by any process, is the same request
// to the engines, which carry it out once. What the call is about belongs to the request: two calls about different
// tasks are never the same.

/** What a header of HTTP can carry. */
const PATTERN = /^[\x20-\x7e]{1,255}$/

/** Throws INVALID. */
export function checkRequestId(requestId: unknown): void {
  if (typeof requestId === 'string' && PATTERN.test(requestId)) return
  throw invalid('requestId', requestId, '1 to 255 printable ASCII characters')
}

/** The options of a call that changes something. Throws INVALID. */
export function changeOf(options: ChangeOptions | undefined): ChangeOptions {
  const call = optionsOf(options, ['signal', 'requestId'])
  if (call.requestId !== undefined) checkRequestId(call.requestId)
  return call
}

/** The caller's half of the engine's requestId. The other half counts the tasks of the call. */
export function requestOf(requestId: string, method: string, ids: readonly string[]): Uint8Array {
  const text = [requestId, method, ...ids].join('\0')
  return createHash('sha256').update(text).digest().subarray(0, CALLER_BYTES)
}

function idOf(parts: readonly (string | number)[]): string {
  return `req-${hashText(parts.join('\0'))}`
}

/** Tasks without an id of their own get one made of the request, so that they have it again when the call is repeated. */
export function withIdsOf(requestId: string, inputs: readonly DefinitionInput[]): readonly DefinitionInput[] {
  return inputs.map((input, i) => {
    if (!input.isGenerated) return input
    const parts = [requestId, input.name, i]
    const first = idOf(parts)
    // The library has made an id where the others of its sequence lie: this one has to be there, too.
    const isInOrder = input.policyText.includes('"inOrder":true')
    const id = isInOrder ? idAt(placeOfId(input.id), n => (n === 0 ? first : idOf([...parts, n]))) : first
    return { ...input, id, isGenerated: false, ifAbsent: true }
  })
}
