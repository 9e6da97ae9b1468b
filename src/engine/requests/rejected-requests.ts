/**
 * Keeps a rejected request from taking effect after its caller's later requests.
 *
 * A caller can send a second request before the first is answered. If the first is rejected and its response is lost,
 * the first is resent after the second has taken effect. The owner therefore remembers rejections in memory. When a
 * later request about the same task or FIFO queue takes effect, its commit also stores those rejections as responses.
 * Any owner then repeats the rejection. A rejection that no request overtakes costs no write.
 */

import { type CarillonError, isCarillonError } from '../../errors.ts'
import { Definition } from '../../model/task/definition.ts'
import { isStrict } from '../../model/task/policy.ts'
import type { CallRequest } from '../../model/wire/calls.ts'
import { readError } from '../../model/wire/frame.ts'
import type { EngineContext } from '../runs/context.ts'
import type { KnownRequest } from '../store/request-log.ts'
import { fifoQueueOf, isRetryableRejection } from './call-order.ts'
import { type Command, toTaskId } from './change-tasks.ts'
import { EXISTS } from './schedule/results.ts'

type Call = Definition | CallRequest<Command>

interface Rejection {
  readonly n: number
  readonly answer: string
  /** True if the inbox or the caller repeats the request on purpose. Only a call that makes it obsolete may stop it. */
  readonly isRepeatable: boolean
}

interface RejectedRequestsParts extends Pick<EngineContext, 'store' | 'ownership' | 'now'> {
  readonly isDeferralUsed: () => boolean
  readonly hasOlderMember: () => boolean
}

/** After these errors, a caller's retry repeats the request (api/request-ids.ts). */
const RETRIED_CODES: ReadonlySet<string> = new Set(['STORE_FULL', 'STORE_UNREACHABLE'])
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

  /** `mark` is the watermark of the task's batch. A process with the `defer` option always sends 0. */
  addTask(task: Definition, mark: number, error: CarillonError): void {
    const mayBeDeferred = mark === 0 && this.#parts.isDeferralUsed()
    // The forwarder repeats such a request before the later ones (call-order.ts).
    if (isRetryableRejection(error) && !mayBeDeferred) return
    this.#add(task, error, mayBeDeferred || RETRIED_CODES.has(error.code))
  }

  /** A bulk operation's change has a precondition instead. The inbox may have acknowledged a cancellation. */
  addCommand(request: CallRequest<Command>, error: CarillonError): void {
    if (request.method === 'cancel' || 'ifUnchanged' in request) return
    if (!isRetryableRejection(error) && !RETRIED_CODES.has(error.code)) this.#add(request, error, false)
  }

  #add(call: Call, error: CarillonError, isRepeatable: boolean): void {
    const { ownership, now, hasOlderMember } = this.#parts
    // A standalone node gets no resent requests, and version 0.5.0 would take a stored rejection for a success.
    if (!ownership().isShared || hasOlderMember()) return
    // A process with `defer` keeps the order of its FIFO queues itself (api/fifo-gate.ts).
    const keys = keysOf(call, !isRepeatable)
    if (keys.length === 0) return
    const answer = isRetryableRejection(error) ? EXISTS : responseOf(error)
    if (answer !== this.#lastAnswer) this.#lastAnswer = answer
    const rejection = { n: numberOf(call), answer: this.#lastAnswer, isRepeatable }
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
      if (n < mark || this.#mayHaveExecuted(caller, n)) continue
      const request = { caller, n, answer }
      const record = store.inMemory(taskId)
      if (record !== undefined && isStrict(record.definition.policy)) store.updated(record, { request })
      else store.journalRequest(store.rangeOf(taskId), request)
    }
  }

  /** Also true for a request that has expired from the log, or whose change is not committed yet. */
  #mayHaveExecuted(caller: string, n: number): boolean {
    const { store, now } = this.#parts
    try {
      return store.requests.find(caller, n, now(), now()) !== undefined
    } catch (error) {
      if (isCarillonError(error, 'TOO_OLD')) return true
      throw error
    }
  }

  /** Returns the responses by request number. Forgets the call's own rejections too, because it has now taken effect. */
  #takeOvertaken(call: Call): Map<number, string> {
    const answers = new Map<number, string>()
    for (const key of keysOf(call))
      for (const generation of [this.#older, this.#newer]) {
        const kept: Rejection[] = []
        for (const rejection of generation.get(key) ?? []) {
          const { n, answer, isRepeatable } = rejection
          if (n < numberOf(call) && (!isRepeatable || replacesTask(call))) answers.set(n, answer)
          else if (n !== numberOf(call)) kept.push(rejection)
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

function replacesTask(call: Call): boolean {
  if (call instanceof Definition) return !call.ifAbsent
  return call.method === 'cancel' && call.ifUnchanged === undefined && toTaskId(call.id) === call.id
}
