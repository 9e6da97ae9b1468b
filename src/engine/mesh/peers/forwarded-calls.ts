/**
 * Tracks the state of forwarded calls. A call has one part for each range that it affects, and parts for the same node
 * are sent together. The client gets one response after all parts have settled.
 */

import { CarillonError, isCarillonError } from '../../../errors.ts'
import { LastLookupCachingMap } from '../../../lib/collections/fast-maps.ts'
import { EarliestTimer } from '../../../lib/time/earliest-timer.ts'
import type { Definition } from '../../../model/task/definition.ts'
import { toTaskId } from '../../../model/task/ids/ids.ts'
import { callDefinitionOf, type TaskRequest } from '../../../model/wire/calls.ts'
import type { Clock } from '../../../ports/clock.ts'
import { fifoQueueOf } from '../../requests/call-order.ts'
import type { Client, TaskBatch } from '../../requests/request-router.ts'
import type { ScheduleResult } from '../../requests/schedule/results.ts'
import type { ScheduleResults } from '../../requests/schedule.ts'

const OUTAGE_CHECK_MS = 500
/** The interval between reports of partly answered calls. It is much shorter than the pause of the request logs that a report causes. */
const PARTLY_ANSWERED_MS = 5000
/** The deadline of a call is extended in these steps, so that the call still fails soon if members become unreachable. */
const EXTENSION_MS = 1000
/** With this limit, all retries arrive well within the minute for which an owner remembers a request. */
const EXTENDED_MS_MAX = 20_000

/** Returns how long a query may wait. Like a call about a task, it waits longer for ranges that are moving. */
export function queryDeadlineMs(callDeadlineMs: number, isRebalancing: boolean): number {
  return callDeadlineMs + (isRebalancing ? EXTENDED_MS_MAX : 0)
}

/** One unanswered try of a part. */
interface CallTry {
  readonly node: string
  /** The retry round (engine/requests/call-order.ts). */
  readonly round: number
  /** In monotonic ms. */
  readonly sentAt: number
  readonly forget: () => void
}

/**
 * The part of a call that affects one range. A part is queued or in flight until it gets a response or is abandoned.
 */
export interface CallPart {
  readonly call: ForwardedCall
  readonly range: number
  /** The positions of this part's tasks in the batch. */
  readonly indexes: readonly number[]
  inFlight: CallTry | undefined
  /** The number of failed sends. */
  tries: number
  /** The last node that received the part but did not respond. That node may have executed it. */
  unresponsiveNode: string | undefined
  /** Set while the owner keeps responding that it may lack the task. `since` is in monotonic ms. */
  missingData: { readonly error: CarillonError; readonly since: number } | undefined
  /** True if an owner may have rejected some of the part's tasks without the caller's knowledge. */
  isResend: boolean
  isSettled: boolean
  /**
   * Set for a rejected change until the caller has received the rejection. `lastTry` is undefined if no owner has
   * the part.
   */
  rejection: { readonly lastTry: CallTry | undefined } | undefined
  /** The part's position among the pending changes to each of its tasks and FIFO queues. */
  positions: readonly OrderPosition[]
  /** True if the part must not be sent again, because it would overtake a call in the inbox. */
  followsDeferredCall: boolean
  /** The first call in the chain of changes for which this part waits. */
  blocker: ForwardedCall | undefined
  /** The later parts that wait for this part. */
  readonly followers: CallPart[]
}

export interface OrderPosition {
  /** A task ID or a FIFO queue. */
  readonly key: string
  readonly part: CallPart
  /** The previous change with this key. It can settle before its own predecessor, for example if it fails. */
  previous: OrderPosition | undefined
}

export class ForwardedCall {
  readonly client: Client
  readonly number: number
  request: TaskBatch | TaskRequest
  readonly parts: readonly CallPart[]
  /** The number of items charged against CallLimits, or 0 if the call is not counted yet. */
  items = 0
  bytes = 0
  /** When the call times out, in monotonic ms. */
  deadline = Number.POSITIVE_INFINITY
  extendedMs = 0
  hasExpired = false
  #results: Array<ScheduleResult | undefined> | undefined
  #replicaCountMin = Number.POSITIVE_INFINITY
  /** The number of unsettled parts. */
  pendingParts: number

  constructor(
    client: Client,
    number: number,
    request: TaskBatch | TaskRequest,
    rangeOf: (id: string) => number,
  ) {
    this.client = client
    this.number = number
    this.request = request
    const byRange = new LastLookupCachingMap<number, number[]>()
    const count = request.method === 'schedule' ? request.definitions.length : 1
    for (let i = 0; i < count; i++) {
      const range = rangeOf(this.taskId(i))
      if (request.method === 'schedule') (request.definitions[i] as Definition).range = range
      const indexes = byRange.get(range)
      if (indexes === undefined) byRange.set(range, [i])
      else indexes.push(i)
    }
    this.parts = Array.from(byRange, ([range, indexes]) => ({
      call: this,
      range,
      indexes,
      inFlight: undefined,
      tries: 0,
      unresponsiveNode: undefined,
      missingData: undefined,
      isResend: number <= (client.resendsUpTo ?? -1),
      isSettled: false,
      rejection: undefined,
      positions: EMPTY_LIST,
      followsDeferredCall: false,
      blocker: undefined,
      followers: [],
    }))
    this.pendingParts = this.parts.length
  }

  /** Whether the call modifies a task. Queries wait for earlier changes but never block later calls. */
  get isChange(): boolean {
    const { method } = this.request
    return method === 'schedule' || callDefinitionOf(method)?.kind === 'change'
  }

  /** Whether the call may wait indefinitely, for example for a run's result. */
  get hasNoDeadline(): boolean {
    return callDefinitionOf(this.request.method)?.waits === 'without limit'
  }

  taskId(index: number): string {
    const { request } = this
    return request.method === 'schedule'
      ? (request.definitions[index] as Definition).id
      : toTaskId(request.id)
  }

  /**
   * Whether the library generated the task's ID. If so, no other call can refer to the task before this call returns.
   */
  hasGeneratedId(index: number): boolean {
    return this.request.method === 'schedule' && this.request.definitions[index]?.isGenerated === true
  }

  fifoQueueOf(index: number): string | undefined {
    const { request } = this
    return request.method === 'schedule' ? fifoQueueOf(request.definitions[index] as Definition) : undefined
  }

  /** Settles a part of a batch. `results` has one entry per task, or is empty if all tasks were created. */
  scheduled(part: CallPart, results: ScheduleResults, copies: number): void {
    const isRejected = results.some(result => isCarillonError(result))
    if (!this.#settle(part, isRejected)) return
    const count = this.request.method === 'schedule' ? this.request.definitions.length : 1
    if (!isRejected || results.some(result => !isCarillonError(result)))
      this.#replicaCountMin = Math.min(this.#replicaCountMin, copies)
    if (results.length > 0) {
      this.#results ??= new Array<ScheduleResult | undefined>(count)
      for (const [i, index] of part.indexes.entries()) this.#results[index] = results[i]
    }
    const least = Number.isFinite(this.#replicaCountMin) ? this.#replicaCountMin : 0
    if (this.pendingParts === 0) this.client.scheduled(this.number, this.#results ?? EMPTY_LIST, count, least)
  }

  resolvePart(part: CallPart, json: string): void {
    if (this.#settle(part)) this.client.answerText(this.number, json)
  }

  rejectPart(part: CallPart, error: CarillonError): void {
    if (this.request.method === 'schedule')
      this.scheduled(part, new Array<CarillonError>(part.indexes.length).fill(error), 0)
    else if (this.#settle(part, true)) this.client.refuse(this.number, error)
  }

  /**
   * Drops the definitions after all parts have settled. Discarded Map tables still reference the call, so V8 would
   * otherwise promote the definitions to the old generation.
   */
  release(): void {
    if (this.request.method === 'schedule') this.request = { ...this.request, definitions: EMPTY_LIST }
  }

  /** Settles all parts without responding to the client. */
  drop(): void {
    for (const part of this.parts) this.#settle(part)
  }

  #settle(part: CallPart, isRejected = false): boolean {
    if (part.isSettled) return false
    part.isSettled = true
    if (isRejected && this.isChange && part.positions.length > 0) part.rejection = { lastTry: part.inFlight }
    this.pendingParts--
    return true
  }
}

export const EMPTY_LIST: readonly never[] = Object.freeze([])

/** Returns true if an earlier try of the part may have taken effect. */
export function mayHaveChanged({ call, unresponsiveNode }: CallPart): boolean {
  return call.isChange && unresponsiveNode !== undefined
}

/** Builds the error for a part that timed out. `why` explains why no node accepted the part, if that is known. */
export function timeoutError(
  { call, unresponsiveNode }: CallPart,
  why: string | undefined,
  afterMs: number,
  rejection: string | undefined,
): CarillonError {
  const { request } = call
  const what = request.method === 'schedule' ? 'the task' : `"${request.id}"`
  if (unresponsiveNode !== undefined && call.isChange) {
    return new CarillonError(
      'NOT_DURABLE',
      `Node ${unresponsiveNode}, which is responsible for ${what}, did not respond within ${afterMs} ms. The call may or may not have taken effect. Retry with the same key, or with the same id within 15 minutes.`,
    )
  }
  if (unresponsiveNode !== undefined) {
    return new CarillonError(
      'UNREACHABLE',
      `Node ${unresponsiveNode}, which is responsible for ${what}, did not respond within ${afterMs} ms. Retry the call, or call another node.`,
    )
  }
  if (why !== undefined)
    return new CarillonError('NOT_OWNER', `No node accepted the call for ${what} within ${afterMs} ms${why}`)
  return new CarillonError(
    'NOT_OWNER',
    rejection === undefined
      ? `No node responsible for ${what} was found within ${afterMs} ms. Nothing was changed. Retry when more nodes are reachable.`
      : `This node has not joined a mesh, so it cannot find the node responsible for ${what}. Nothing was changed. ${rejection}`,
  )
}

// --- Size limits and deadlines for calls that wait for other nodes

export interface CallLimitsOptions {
  /**
   * How long a rejected or unanswered call is retried, in ms. A higher value causes fewer errors during a takeover but
   * delays errors during a partition.
   */
  readonly callDeadlineMs: number
  /**
   * The maximum number of tasks and other calls in flight. A higher value absorbs longer bursts but uses more memory.
   */
  readonly callsMax: number
  /** The maximum total size of the task definitions in flight. */
  readonly bytesMax: number
}

interface CallLimitsParts {
  readonly clock: Clock
  readonly expired: (calls: readonly ForwardedCall[]) => void
  readonly isRebalancing: (range: number) => boolean
  readonly isWorking: (node: string) => boolean
  /** Called periodically while a call with some answered parts waits for a slow owner. */
  readonly partlyAnswered?: (() => void) | undefined
  readonly databaseOutage?: (() => Error | undefined) | undefined
}

export class CallLimits {
  readonly #parts: CallLimitsParts
  readonly #options: CallLimitsOptions
  /** The calls that have their first deadline, earliest first. */
  readonly #calls = new Set<ForwardedCall>()
  /** The calls whose deadline was extended, earliest first. */
  readonly #extendedCalls = new Set<ForwardedCall>()
  readonly #earliestTimer: EarliestTimer
  /** When the owner of each range last asked its callers to wait, in monotonic ms. */
  readonly #busyAt = new Map<number, number>()
  #partlyAnsweredAt = Number.NEGATIVE_INFINITY
  #items = 0
  #bytes = 0

  constructor(parts: CallLimitsParts, options: CallLimitsOptions) {
    this.#parts = parts
    this.#options = options
    this.#earliestTimer = new EarliestTimer(parts.clock, () => {
      const calls = this.#expired()
      if (calls.length > 0) parts.expired(calls)
      for (const [first] of [this.#calls, this.#extendedCalls])
        if (first !== undefined) this.#checkBy(first.deadline)
    })
  }

  /** Counts the call against the limits and starts its deadline. Returns an error if a limit is reached. */
  add(call: ForwardedCall): CarillonError | undefined {
    const { callDeadlineMs, callsMax, bytesMax } = this.#options
    if (call.items > 0) return undefined
    const outage = call.hasNoDeadline ? undefined : this.outageError()
    if (outage !== undefined) return outage
    if (this.#items >= callsMax || this.#bytes >= bytesMax) return this.#tooManyCallsError()
    const { request } = call
    call.items = request.method === 'schedule' ? request.definitions.length : 1
    if (request.method === 'schedule')
      for (const { start, end } of request.definitions) call.bytes += end - start
    this.#items += call.items
    this.#bytes += call.bytes
    if (call.hasNoDeadline) return undefined
    call.deadline = this.#parts.clock.monotonic() + callDeadlineMs
    this.#calls.add(call)
    this.#checkBy(call.deadline)
    return undefined
  }

  remove(call: ForwardedCall): void {
    this.#extendedCalls.delete(call)
    this.#calls.delete(call)
    this.#items -= call.items
    this.#bytes -= call.bytes
    call.items = 0
    call.bytes = 0
  }

  /** Records that the range's owner works, but cannot answer yet. No call for the range expires within a deadline of now. */
  ownerIsBusy(range: number): void {
    this.#busyAt.set(range, this.#parts.clock.monotonic())
  }

  stop(): void {
    this.#earliestTimer.stop()
  }

  /** Returns an error while the database that carries the calls is down. All deadlines then end early. */
  outageError(): CarillonError | undefined {
    const cause = this.#parts.databaseOutage?.()
    return cause && new CarillonError('STORE_UNREACHABLE', cause.message, { cause })
  }

  #checkBy(deadline: number): void {
    const checkAt =
      this.#parts.databaseOutage === undefined ? deadline : this.#parts.clock.monotonic() + OUTAGE_CHECK_MS
    this.#earliestTimer.fireBy(Math.min(deadline, checkAt))
  }

  #expired(): ForwardedCall[] {
    if (this.#parts.databaseOutage?.() !== undefined) return [...this.#calls, ...this.#extendedCalls]
    const now = this.#parts.clock.monotonic()
    const expired: ForwardedCall[] = []
    for (const calls of [this.#extendedCalls, this.#calls])
      for (const call of calls) {
        if (call.deadline > now) break
        call.hasExpired = !this.#extend(call, now)
        if (call.hasExpired) expired.push(call)
      }
    return expired
  }

  /** Returns false unless the call waits for a working owner, or all its unsettled parts wait for ranges that are moving. */
  #extend(call: ForwardedCall, now: number): boolean {
    const isWaiting = ({ isSettled, range, missingData }: CallPart): boolean =>
      isSettled || (missingData === undefined && this.#parts.isRebalancing(range))
    const hasBusyOwner = ({ isSettled, range }: CallPart): boolean =>
      !isSettled && now - (this.#busyAt.get(range) ?? Number.NEGATIVE_INFINITY) < this.#options.callDeadlineMs
    const followsSlowCall = (part: CallPart): boolean => {
      const { isSettled, blocker } = part
      // After the blocker's response, one more extension leaves time for an acknowledgement.
      if (blocker?.pendingParts === 0) part.blocker = undefined
      return !isSettled && blocker?.hasExpired === false
    }
    let isAtWorkingOwner = false
    for (const { range, inFlight } of call.parts) {
      if (inFlight === undefined || !this.#parts.isWorking(inFlight.node)) continue
      isAtWorkingOwner = true
      // A recent try proves nothing, because the owner may reject every try.
      if (now - inFlight.sentAt >= EXTENSION_MS) this.ownerIsBusy(range)
    }
    if (!isAtWorkingOwner && !call.parts.some(hasBusyOwner) && !call.parts.some(followsSlowCall)) {
      if (call.extendedMs >= EXTENDED_MS_MAX || !call.parts.every(isWaiting)) return false
      call.extendedMs += EXTENSION_MS
    } else if (call.pendingParts < call.parts.length && now - this.#partlyAnsweredAt >= PARTLY_ANSWERED_MS) {
      this.#partlyAnsweredAt = now
      this.#parts.partlyAnswered?.()
    }
    call.deadline = now + EXTENSION_MS
    this.#calls.delete(call)
    this.#extendedCalls.delete(call)
    this.#extendedCalls.add(call)
    return true
  }

  #tooManyCallsError(): CarillonError {
    const { callsMax, bytesMax } = this.#options
    const isByCount = this.#items >= callsMax
    const what = isByCount ? `${this.#items} requests` : `${this.#bytes} bytes of tasks`
    return new CarillonError(
      'TOO_MANY',
      `${what} are waiting for a response from other nodes, and the limit is ${isByCount ? callsMax : bytesMax}. Await earlier calls first.`,
    )
  }
}
