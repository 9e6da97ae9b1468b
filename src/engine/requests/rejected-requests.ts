/**
 * Keeps a rejected request from taking effect after its caller's later requests (docs/internals/mesh.md#lost-rejections).
 *
 * A later request about the same task or FIFO queue can arrive in the same round (call-order.ts), before the caller has
 * received the rejection. The commit of that request then stores the rejection in the request log, where any owner finds
 * it if the rejected request is resent. Otherwise, only the permanent rejection of a deferred call costs a write.
 */

import type { CarillonError } from '../../errors.ts'
import { Definition } from '../../model/task/definition.ts'
import { hashText } from '../../model/task/ids/derived-ids.ts'
import { toTaskId } from '../../model/task/ids/ids.ts'
import { isStrict } from '../../model/task/policy/policy.ts'
import type { CallRequest } from '../../model/wire/calls.ts'
import { readError } from '../../model/wire/frame.ts'
import type { EngineContext } from '../runs/context.ts'
import type { KnownRequest } from '../store/requests/request-log.ts'
import type { Command } from './actions/command-parts.ts'
import { isPermanentRejection, isRetryableRejection, orderKeysOfTask, type RetryRound } from './call-order.ts'
import { numberOf, type WaitedCalls } from './schedule/waited-calls.ts'

type Call = Definition | CallRequest<Command>

/** The copy of a request to which a stored rejection applies. The inbox's copy is rejected only if it is obsolete or invalid. */
type Copy = 'resent' | 'deferred'

interface Request {
  readonly caller: string
  readonly n: number
  /** Distinguishes the calls with one `requestId`. */
  readonly madeAt: number
}

interface StoredRejection extends Pick<KnownRequest, 'dot'> {
  readonly error: CarillonError
  /** True if a later call has replaced or cancelled a deferred call's task. Its row then needs no warning and no retry. */
  readonly isObsolete: boolean
}

interface Rejection extends Request {
  readonly taskId: string
  readonly answer: string
  isStored: boolean
}

interface RejectedRequestsParts extends Pick<EngineContext, 'store' | 'now'> {
  readonly waitedCalls: Pick<WaitedCalls, 'isDeferred' | 'calledAt'>
}

/** No older request is resent. */
const WINDOW_MS = 60_000
/** At least this many of the latest rejections are remembered, and at most twice as many. */
const REJECTIONS_MIN = 25_000
/** Keeps a stored response within the limit of a range copy. */
const MESSAGE_CHARS_MAX = 600
/** The request log holds all rejections under this caller ID, so they never hide the response to a request. */
const REJECTIONS_CALLER = 'ffffffffffffffff'

export class RejectedRequests {
  readonly #parts: RejectedRequestsParts
  /** Two generations of rejections. A key is the round's name, followed by a task ID or a FIFO queue. */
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

  add(call: Call, round: RetryRound, error: CarillonError): void {
    // The forwarder repeats such a request before the later ones.
    if (isRetryableRejection(error)) return
    const keys = this.#keysOf(call, round)
    if (keys.length === 0) return
    const answer = responseOf(error)
    if (answer !== this.#lastAnswer) this.#lastAnswer = answer
    const { store, waitedCalls } = this.#parts
    const rejection = {
      ...this.#requestOf(call),
      taskId: toTaskId(call.id),
      answer: this.#lastAnswer,
      isStored: false,
    }
    // The inbox drops this call and continues, but may read its row again after a crash.
    if (waitedCalls.isDeferred(call) && isPermanentRejection(error) && store.writesBlockedBy === undefined)
      return this.#journal(rejection.taskId, rejection, 'deferred')
    if (this.#newerCount++ === REJECTIONS_MIN) {
      this.#older = this.#newer
      this.#newer = new Map()
      this.#newerCount = 1
    }
    for (const key of keys)
      if (this.#newer.get(key)?.push(rejection) === undefined) this.#newer.set(key, [rejection])
    this.#expiresAt = this.#parts.now() + WINDOW_MS
  }

  mayOvertake(call: Call, round: RetryRound): boolean {
    if (this.#expiresAt === 0) return false
    if (this.#parts.now() > this.#expiresAt) {
      this.#older.clear()
      this.#newer.clear()
      this.#expiresAt = 0
    }
    return this.#keysOf(call, round).some(key => this.#newer.has(key) || this.#older.has(key))
  }

  /** Stores the rejections that the call overtakes. Call this in its transaction, so that both commit together. */
  journalOvertaken(call: Call, round: RetryRound): void {
    if (!this.mayOvertake(call, round)) return
    const taskId = toTaskId(call.id)
    for (const key of this.#keysOf(call, round))
      for (const generation of [this.#older, this.#newer]) {
        const isTaskKey = key === round.name + taskId
        const isObsolete = isTaskKey && replacesTask(call)
        for (const rejection of generation.get(key) ?? []) {
          if (!rejection.isStored) this.#journal(taskId, rejection, 'resent')
          if (isObsolete) this.#journal(taskId, rejection, 'deferred')
          rejection.isStored = true
        }
        // A later call may still replace the task.
        if (isObsolete || !isTaskKey) generation.delete(key)
      }
  }

  /** Returns the stored rejection of a resent or deferred request. A user's own retry may succeed, so it gets none. */
  find(call: Call, round: RetryRound): StoredRejection | undefined {
    const { requests } = this.#parts.store
    const isDeferred = this.#parts.waitedCalls.isDeferred(call)
    if (!isDeferred && !round.isResend) return undefined
    const n = entryNumberOf(this.#requestOf(call), isDeferred ? 'deferred' : 'resent')
    const known = requests.proposed?.request(REJECTIONS_CALLER, n) ?? requests.peek(REJECTIONS_CALLER, n)
    if (known?.answer === undefined) return undefined
    const error = readError(known.answer)
    return { error, isObsolete: isDeferred && !isPermanentRejection(error), dot: known.dot }
  }

  #requestOf(call: Call): Request {
    return { caller: call.caller, n: numberOf(call), madeAt: this.#parts.waitedCalls.calledAt(call) }
  }

  #journal(taskId: string, rejection: Rejection, copy: Copy): void {
    const { store } = this.#parts
    const request = { caller: REJECTIONS_CALLER, n: entryNumberOf(rejection, copy), answer: rejection.answer }
    const record = store.inMemory(taskId)
    if (record !== undefined && isStrict(record.definition.policy)) store.updated(record, { request })
    else store.journalRequest(store.rangeOf(taskId), request)
  }

  /** A bulk operation's change has a precondition instead. */
  #keysOf(call: Call, { name }: RetryRound): string[] {
    if (name === undefined || 'ifUnchanged' in call) return []
    const keys = call instanceof Definition ? orderKeysOfTask(call) : [toTaskId(call.id)]
    return keys.map(key => name + key)
  }
}

function entryNumberOf({ caller, n, madeAt }: Request, copy: Copy): number {
  return Number.parseInt(hashText(`${copy} ${caller} ${n} ${madeAt}`).slice(0, 13), 16)
}

function responseOf({ code, message, field }: CarillonError): string {
  return JSON.stringify({ code, message: message.slice(0, MESSAGE_CHARS_MAX), field, isStored: true })
}

function replacesTask(call: Call): boolean {
  if (call instanceof Definition) return !call.ifAbsent
  return call.method === 'cancel' && toTaskId(call.id) === call.id
}
