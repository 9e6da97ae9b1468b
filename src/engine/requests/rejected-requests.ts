/**
 * Keeps a rejected request from taking effect after its caller's later requests.
 *
 * A caller can send a second request before the first is answered. If the first is rejected and its response is lost,
 * the first is resent after the second has taken effect. The owner therefore remembers rejections in memory. When a
 * later request about the same task or FIFO queue takes effect, its commit also stores those rejections as responses.
 * Any owner then repeats the rejection. A rejection that no request overtakes costs no write.
 */

import type { CarillonError } from '../../errors.ts'
import { Definition } from '../../model/task/definition.ts'
import { isStrict } from '../../model/task/policy.ts'
import type { CallRequest } from '../../model/wire/calls.ts'
import { readError } from '../../model/wire/frame.ts'
import type { EngineContext } from '../runs/context.ts'
import type { KnownRequest } from '../store/request-log.ts'
import { fifoQueueOf, isRetryableRejection } from './call-order.ts'
import { type Command, toTaskId } from './change-tasks.ts'

type Call = Definition | CallRequest<Command>

interface Rejection {
  readonly n: number
  readonly answer: string
  /** True if the inbox may repeat the request. Its caller is then told that it was deferred. */
  readonly mayBeDeferred: boolean
}

interface RejectedRequestsParts extends Pick<EngineContext, 'store' | 'ownership' | 'now'> {
  readonly isDeferralUsed: () => boolean
  readonly hasOlderMember: () => boolean
}

/** No older request is resent. */
const WINDOW_MS = 60_000
/** At least this many of the latest rejections are remembered, and at most twice as many. */
const REJECTIONS_MIN = 25_000
/** Keeps a stored response within the limit of a range copy. */
const MESSAGE_CHARS_MAX = 600
/** No other stored response starts with this character. */
const REJECTION_PREFIX = '!'

export class RejectedRequests {
  readonly #parts: RejectedRequestsParts
  /** Two generations of rejections. A key is the caller, followed by a task ID or a FIFO queue. */
  #newer = new Map<string, Rejection[]>()
  #older = new Map<string, Rejection[]>()
  #newerCount = 0
  /** When the last rejection expires, in epoch ms. It is 0 if none is remembered. */
  #expiresAt = 0
  /** A burst of equal errors shares one string. */
  #lastAnswer = ''

  constructor(parts: RejectedRequestsParts) {
    this.#parts = parts
  }

  add(call: Call, error: CarillonError): void {
    const { store, ownership, now, isDeferralUsed, hasOlderMember } = this.#parts
    // A standalone node gets no resent requests, and version 0.5.0 would take a stored rejection for a success.
    if (!ownership().isShared || hasOlderMember()) return
    const mayBeDeferred =
      call instanceof Definition && isDeferralUsed() && store.requests.markOf(call.caller) === 0
    // The forwarder repeats such a request before the later ones (call-order.ts).
    if (isRetryableRejection(error) && !mayBeDeferred) return
    // A deferred task must not be dropped for a full queue, so its caller keeps the FIFO order (api/fifo-gate.ts).
    const keys = keysOf(call, !mayBeDeferred)
    if (keys.length === 0) return
    const answer = responseOf(error)
    if (answer !== this.#lastAnswer) this.#lastAnswer = answer
    const rejection = { n: numberOf(call), answer: this.#lastAnswer, mayBeDeferred }
    if (this.#newerCount++ === REJECTIONS_MIN) {
      this.#older = this.#newer
      this.#newer = new Map()
      this.#newerCount = 1
    }
    for (const key of keys)
      if (this.#newer.get(key)?.push(rejection) === undefined) this.#newer.set(key, [rejection])
    this.#expiresAt = now() + WINDOW_MS
  }

  mayOvertake(call: Call): boolean {
    if (this.#expiresAt === 0) return false
    if (this.#parts.now() > this.#expiresAt) {
      this.#older.clear()
      this.#newer.clear()
      this.#expiresAt = 0
    }
    return keysOf(call).some(key => this.#newer.has(key) || this.#older.has(key))
  }

  /** Stores the rejections that the call overtakes. Call this in its transaction, so that both commit together. */
  journalOvertaken(call: Call): void {
    if (!this.mayOvertake(call)) return
    const { store } = this.#parts
    const { caller } = call
    const taskId = toTaskId(call.id)
    const mark = store.requests.markOf(caller)
    for (const [n, answer] of this.#takeOvertaken(call)) {
      // The caller may have received the rejection, or a repetition of the request may have been accepted.
      if (n < mark || store.requests.peek(caller, n) !== undefined) continue
      const request = { caller, n, answer }
      const record = store.inMemory(taskId)
      if (record !== undefined && isStrict(record.definition.policy)) store.updated(record, { request })
      else store.journalRequest(store.rangeOf(taskId), request)
    }
  }

  /** Returns the responses by request number. */
  #takeOvertaken(call: Call): Map<number, string> {
    const answers = new Map<number, string>()
    for (const key of keysOf(call))
      for (const generation of [this.#older, this.#newer]) {
        const kept: Rejection[] = []
        for (const rejection of generation.get(key) ?? []) {
          const { n, answer, mayBeDeferred } = rejection
          if (n < numberOf(call) && (!mayBeDeferred || replacesTask(call))) answers.set(n, answer)
          else kept.push(rejection)
        }
        if (kept.length === 0) generation.delete(key)
        else generation.set(key, kept)
      }
    return answers
  }
}

/** Returns the error if the request's stored response is a rejection. */
export function storedRejectionOf({ answer }: KnownRequest): CarillonError | undefined {
  return answer?.startsWith(REJECTION_PREFIX) === true ? readError(answer.slice(1)) : undefined
}

function responseOf({ code, message, field }: CarillonError): string {
  return REJECTION_PREFIX + JSON.stringify({ code, message: message.slice(0, MESSAGE_CHARS_MAX), field })
}

/** A caller does not know a generated ID before the response, so no later call can refer to that ID. */
function keysOf(call: Call, withQueue = true): string[] {
  if (!(call instanceof Definition)) return [call.caller + toTaskId(call.id)]
  const queue = withQueue ? fifoQueueOf(call) : undefined
  const keys = call.isGenerated ? [] : [call.caller + call.id]
  return queue === undefined ? keys : [...keys, call.caller + queue]
}

function numberOf(call: Call): number {
  return call instanceof Definition ? call.requestNumber : call.n
}

/** Only such a call makes a deferred task obsolete. */
function replacesTask(call: Call): boolean {
  return call instanceof Definition
    ? !call.ifAbsent
    : call.method === 'cancel' && call.ifUnchanged === undefined
}
