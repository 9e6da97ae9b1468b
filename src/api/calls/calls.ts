/**
 * Sends API calls from this thread to the engine and matches the responses. Tasks scheduled in one event-loop turn are
 * batched into one message. Any other call ends the batch, because the engine must execute calls in order.
 *
 * Every write gets a request ID (caller, n) for deduplication. Each batch reports the n below which all responses have
 * arrived, so that the engine can discard those IDs.
 *
 * On a shared database, new tasks first wait for room in a window (call-window.ts).
 */

import { CarillonError, isCarillonError, withCallerStack } from '../../errors.ts'
import { type ByteReader, ByteWriter, hexOf } from '../../lib/bytes.ts'
import { rangeOf } from '../../lib/hash.ts'
import { IdGenerator } from '../../lib/id-generator.ts'
import { CALLER_BYTES, type DefinitionInput, writeDefinition } from '../../model/task/definition.ts'
import { hashText } from '../../model/task/ids/derived-ids.ts'
import { isInHashSlot, parseRunId } from '../../model/task/ids/ids.ts'
import { decodePolicy } from '../../model/task/policy/policy-text.ts'
import {
  CALLS,
  type CallFields,
  type CallRequest,
  type CallResponses,
  type ChangeRequest,
  isTaskRequest,
  type Method,
  type MethodOf,
} from '../../model/wire/calls.ts'
import type { EngineEvent } from '../../model/wire/engine-event.ts'
import {
  fromWireError,
  JSON_BYTES_MAX,
  MESSAGE,
  type OwnedRanges,
  type PeerRates,
  readOwnedRanges,
  readScheduled,
} from '../../model/wire/frame.ts'
import { isPlainTask } from '../../model/wire/inbox-row.ts'
import type { Random } from '../../ports/random.ts'
import {
  isOutage,
  mergeOutcomes,
  type ScheduleOutcome,
  type ScheduleOutcomes,
  type SentPart,
} from '../scheduling/schedule-outcomes.ts'
import { CallWindow, type WindowClock } from './call-window.ts'
import type { EngineLink, LinkUser } from './engine-link.ts'
import { FifoGate, fifoQueueOfInput, isInOrder } from './fifo-gate.ts'
import { ListPlacement } from './list-placement.ts'
import { RetryDeduplicator, userIdsOf } from './request-ids.ts'
import { FollowingCall, WaitingList, type WaitingListHost } from './waiting-calls.ts'

interface CallerOptions {
  /** Maximum number of unacknowledged tasks. Beyond this limit, `schedule()` rejects with TOO_MANY. */
  readonly outstandingMax: number
  /** Once the unacknowledged tasks use this much memory, `schedule()` rejects with TOO_MANY. Undefined means no limit. */
  readonly outstandingBytesMax?: number
  /** If true, long lists of tasks get IDs in ranges that this node owns. */
  readonly keepsListsLocal?: boolean | undefined
  /** Set if the caller is connected to a shared database. New tasks then wait in windows that use this clock. */
  readonly windowClock?: WindowClock | undefined
  /** If true, engines remember this caller's requests after their responses, because the inbox may repeat them. */
  readonly defers?: boolean | undefined
}

export interface SendOptions {
  readonly signal?: AbortSignal | undefined
  /** Whether the gateway client may store the request in the inbox (docs/internals/inbox.md). */
  readonly mayDefer?: boolean | undefined
}

interface ScheduleWaiter {
  readonly count: number
  readonly resolve: (answers: ScheduleOutcomes) => void
  readonly reject: (error: unknown) => void
}

interface TaskWithUserId {
  readonly index: number
  readonly id: string
  readonly n: number
  /** True if an earlier call is waiting for the response to the same request. */
  readonly sharesRequest: boolean
}

interface Batch {
  /** The request number of the batch's first task. */
  firstN: number
  /** True if the batch uses a `requestId` from the user instead of this caller's request numbers. */
  hasUserRequestId: boolean
  count: number
  /** The memory of the tasks and their calls. It is set when the batch is sealed. */
  bytes: number
  /** The window that counts the tasks, and when they were sent, in monotonic ms. Both are set when the batch is sealed. */
  window: CallWindow | undefined
  sentAt: number
  readonly waiting: ScheduleWaiter[]
  /** The tasks with a user-supplied ID. They are tracked because the user may repeat the call. */
  tasksWithUserId: TaskWithUserId[] | undefined
  /** The FIFO queues that the batch holds in the gate. */
  fifoQueues: Set<string> | undefined
}

interface PendingCall {
  readonly resolve: (answer: never) => void
  readonly reject: (error: unknown) => void
  readonly release: () => void
}

/** A batch ends once it reaches this many tasks or bytes. */
const BATCH_TASKS_MAX = 10_000
const BATCH_BYTES_MAX = 512 * 1024
/**
 * A batch of this size is sent before the event-loop turn ends, so the engine can work in parallel. A lower value
 * causes more wake-ups and disk syncs.
 */
const EARLY_FLUSH_TASK_COUNT = 500

/** As many calls as a gateway client accepts. */
const WAITING_CALLS_MAX = 1_000_000
/** A running attempt makes these queries. They do not depend on a waiting call about its task. */
const ATTEMPT_QUERIES: ReadonlySet<Method> = new Set(['owned', 'news', 'timed-out-step'])

/** The memory of a pending call's promises, and of a pending task's objects in both threads. */
const CALL_OVERHEAD_BYTES = 1000
const TASK_OVERHEAD_BYTES = 600

/** Estimates the memory of `schedule()` calls that wait for their responses. */
export function pendingMemoryOf(calls: number, tasks: number, encodedBytes: number): number {
  return calls * CALL_OVERHEAD_BYTES + tasks * TASK_OVERHEAD_BYTES + encodedBytes
}

/** Resolves to undefined if no scheduler has answered a lookup for a call that may be deferred. */
export function unlessDeferred<T>(lookup: Promise<T>, { mayDefer }: SendOptions): Promise<T | undefined> {
  if (mayDefer !== true) return lookup
  return lookup.catch((error: unknown) =>
    isCarillonError(error, 'NOT_CONNECTED') ? undefined : Promise.reject(error),
  )
}

export class EngineCalls implements LinkUser {
  readonly #link: EngineLink
  readonly #options: CallerOptions
  readonly #now: () => number
  readonly #onEvent: (event: EngineEvent) => void
  readonly #callerId: Uint8Array
  readonly #callerHex: string
  readonly #ids: IdGenerator
  readonly #lists: ListPlacement
  #nextRequestNumber = 0
  #lastCallId = 0
  /** The encoded task definitions of the current batch. */
  readonly #batchDefinitions = new ByteWriter(16 * 1024)
  #batch: Batch = newBatch(0)
  /** The messages waiting for the next flush, in call order. */
  readonly #messages = new ByteWriter(16 * 1024)
  readonly #batches = new Map<number, Batch>()
  readonly #calls = new Map<number, PendingCall>()
  /** Request numbers of in-flight writes other than `schedule()`. */
  readonly #pendingWrites = new Set<number>()
  readonly #retryDeduplicator = new RetryDeduplicator()
  /** The inbox can store plain tasks without a scheduler, so they share neither a window nor a batch with other tasks. */
  readonly #plainWindow: CallWindow | undefined
  #window: CallWindow | undefined
  #windowClock: WindowClock | undefined
  #batchWindow: CallWindow | undefined
  /** Set with the `defer` option. */
  readonly #fifoGate: FifoGate | undefined
  #isBatchDeferrable = false
  #unacknowledgedTaskCount = 0
  #unacknowledgedBytes = 0
  #overloadError: CarillonError | undefined
  #stopError: CarillonError | undefined

  constructor(
    ports: { link: EngineLink; random: Random; now: () => number },
    options: CallerOptions,
    onEvent: (event: EngineEvent) => void,
  ) {
    this.#link = ports.link
    this.#now = ports.now
    this.#options = options
    this.#plainWindow = options.windowClock && new CallWindow(options.windowClock)
    this.#window = options.windowClock && new CallWindow(options.windowClock)
    this.#windowClock = options.windowClock
    this.#fifoGate = options.defers === true ? new FifoGate(BATCH_BYTES_MAX) : undefined
    this.#onEvent = onEvent
    this.#callerId = ports.random.bytes(CALLER_BYTES)
    this.#callerHex = Buffer.from(this.#callerId).toString('hex')
    this.#ids = new IdGenerator(this.#callerId, ports.now)
    this.#lists = new ListPlacement(options.keepsListsLocal === true, ports.now)
  }

  /** Makes new tasks wait in a window from now on. A caller without a database has no inbox, so one window is enough. */
  useWindow(clock: WindowClock): void {
    this.#windowClock ??= clock
    this.#window ??= new CallWindow(clock)
  }

  /**
   * Generates a unique, time-ordered task ID. The ID determines the task's hash range, so IDs from one event-loop turn
   * are chosen to fall into few ranges. `isSingle` prefers a range that this node owns, and `place` selects a specific
   * hash slot (see model/task/ids/ids.ts).
   */
  mintId(isSingle = false, place?: number): string {
    if (place !== undefined) return this.#ids.nextAt(place, id => isInHashSlot(place, id))
    return isSingle ? this.#ids.nextLocal() : this.#ids.next()
  }

  /** Notifies the ID generator that the next `length` IDs belong to one list, whose first task is for `handler`. */
  beginList(handler: string, length: number): void {
    this.#ids.beginList(length, this.#lists.place(handler, length))
  }

  /**
   * The error for further `schedule()` calls while the pending calls fill their memory. The calls of a burst share one
   * error, because their stack traces would need more memory than their tasks.
   */
  get overloadError(): CarillonError | undefined {
    const { outstandingBytesMax = Number.POSITIVE_INFINITY } = this.#options
    if (this.#unacknowledgedBytes < outstandingBytesMax || this.#stopError !== undefined) return undefined
    this.#overloadError ??= new CarillonError(
      'TOO_MANY',
      `Cannot schedule more tasks: ${this.#unacknowledgedBytes} bytes of tasks are waiting for acknowledgement, and the limit is ${outstandingBytesMax}. Await earlier schedule() calls first.`,
    )
    return this.#overloadError
  }

  /** Schedules the tasks in order. Resolves with their outcomes once the engine acknowledges them. */
  schedule(
    inputs: readonly DefinitionInput[],
    signal?: AbortSignal,
    mayDefer = false,
  ): Promise<ScheduleOutcomes> {
    const rejection = this.#errorIfCannotSend(inputs.length, signal)
    if (rejection !== undefined) return Promise.reject(rejection)
    this.#unacknowledgedTaskCount += inputs.length
    const window =
      this.#plainWindow !== undefined && inputs.every(isPlainInput) ? this.#plainWindow : this.#window
    const fifoGate = this.#fifoGateFor(inputs)
    if (window !== undefined && (fifoGate !== undefined || !window.admit(inputs.length)))
      return this.#scheduleLater(window, inputs, signal, {
        send: part => this.#scheduleNow(window, part, signal, mayDefer),
        fifoGate,
      })
    const sent = this.#scheduleNow(window, inputs, signal, mayDefer)
    if (signal === undefined) return sent
    const userIds = userIdsOf(inputs)
    return abortable(sent, signal, () => this.#recordAborted(userIds))
  }

  #fifoGateFor(inputs: readonly DefinitionInput[]): FifoGate | undefined {
    return this.#fifoGate !== undefined && inputs.some(isInOrder) ? this.#fifoGate : undefined
  }

  #recordAborted(userIds: readonly string[]): void {
    for (const id of userIds) this.#retryDeduplicator.recordAborted(id)
  }

  /** With `tracksRetries`, a repeat of the aborted call is recognized by the IDs of its tasks. */
  #scheduleLater(
    window: CallWindow,
    inputs: readonly DefinitionInput[],
    signal: AbortSignal | undefined,
    { send, fifoGate }: Pick<WaitingListHost, 'send' | 'fifoGate'>,
    tracksRetries = true,
  ): Promise<ScheduleOutcomes> {
    const payloadLength = inputs.reduce((sum, { payload = '' }) => sum + payload.length, 0)
    let bytes = pendingMemoryOf(1, inputs.length, payloadLength)
    const bytesPerTask = Math.floor(bytes / inputs.length)
    this.#unacknowledgedBytes += bytes
    const list = new WaitingList(inputs, signal, {
      now: this.#now,
      fifoGate,
      dateCall: (calledAt, now) => window.dateCall(calledAt, now),
      send: (part, from) => {
        // The part's batch counts this memory from now on.
        bytes -= part.length * bytesPerTask
        this.#unacknowledgedBytes -= part.length * bytesPerTask
        const sent = send(part, from)
        if (tracksRetries && signal?.aborted === true) this.#recordAborted(userIdsOf(part))
        return sent
      },
      ended: unsent => {
        this.#unacknowledgedBytes -= bytes
        this.#unacknowledgedTaskCount -= unsent
      },
    })
    window.add(list)
    if (signal === undefined) return list.outcomes
    return abortable(list.outcomes, signal, () => {
      if (tracksRetries) this.#recordAborted(userIdsOf(inputs.slice(0, list.sentCount)))
    })
  }

  #scheduleNow(
    window: CallWindow | undefined,
    inputs: readonly DefinitionInput[],
    signal: AbortSignal | undefined,
    mayDefer: boolean,
  ): Promise<ScheduleOutcomes> {
    if (mayDefer !== this.#isBatchDeferrable || window !== this.#batchWindow) this.#sealBatch()
    this.#isBatchDeferrable = mayDefer
    this.#batchWindow = window
    const sent = inputs.length === 1 ? this.#enqueueChunk(inputs) : this.#enqueueInChunks(inputs)
    const promise = this.#retryDeduplicator.expectsRetries
      ? this.#renewExpiredRetries(inputs, sent, signal, mayDefer)
      : sent
    if (this.#batch.count >= EARLY_FLUSH_TASK_COUNT) this.#link.flush()
    else this.#link.flushSoon()
    return promise
  }

  /** Sends the retries that the engine has rejected as too old again, as new requests. */
  async #renewExpiredRetries(
    inputs: readonly DefinitionInput[],
    sent: Promise<ScheduleOutcomes>,
    signal: AbortSignal | undefined,
    mayDefer: boolean,
  ): Promise<ScheduleOutcomes> {
    const first = await sent
    const answers = [...(first.answers ?? [])]
    const expired = [...inputs.entries()].filter(
      ([i, { id }]) => isCarillonError(answers[i], 'TOO_OLD') && this.#retryDeduplicator.needsRenewal(id),
    )
    if (expired.length === 0) return first
    const second = await this.schedule(
      expired.map(([, input]) => input),
      signal,
      mayDefer,
    )
    for (const [at, [i]] of expired.entries()) answers[i] = second.answers?.[at] ?? 'created'
    // A response in which every task was rejected reports no replicas.
    return { answers, copies: Math.min(first.copies || second.copies, second.copies || first.copies) }
  }

  /** Splits a large list into several messages, so that the first are sent while the rest are being encoded. */
  #enqueueInChunks(inputs: readonly DefinitionInput[]): Promise<ScheduleOutcomes> {
    const parts: SentPart[] = []
    let from = 0
    let length = 0
    for (let to = 1; to <= inputs.length; to++) {
      length += inputs[to - 1]?.payload?.length ?? 0
      if (to < inputs.length && to - from < BATCH_TASKS_MAX && length < BATCH_BYTES_MAX) continue
      if (parts.length > 0) this.#link.flush()
      const part = from === 0 && to === inputs.length ? inputs : inputs.slice(from, to)
      parts.push({ count: part.length, answers: this.#enqueueChunk(part) })
      from = to
      length = 0
    }
    return mergeOutcomes(parts)
  }

  #enqueueChunk(inputs: readonly DefinitionInput[]): Promise<ScheduleOutcomes> {
    for (const input of inputs) this.#append(input)
    const { waiting, count } = this.#batch
    const answers = new Promise<ScheduleOutcomes>((resolve, reject) =>
      waiting.push({ count: inputs.length, resolve, reject }),
    )
    if (count >= BATCH_TASKS_MAX || this.#batchDefinitions.position >= BATCH_BYTES_MAX) this.#link.flush()
    return answers
  }

  /** Schedules the tasks under an explicit request ID, so that a repeat from any caller on any node is deduplicated. */
  scheduleWithRequestId(
    request: Uint8Array,
    inputs: readonly DefinitionInput[],
    signal?: AbortSignal,
    mayDefer = false,
  ): Promise<ScheduleOutcomes> {
    const rejection = this.#errorIfCannotSend(inputs.length, signal)
    if (rejection !== undefined) return Promise.reject(rejection)
    this.#unacknowledgedTaskCount += inputs.length
    const send: WaitingListHost['send'] = (part, from) => this.#scheduleNowAs(request, from, part, mayDefer)
    const window = this.#window
    const fifoGate = this.#fifoGateFor(inputs)
    if (window !== undefined && (fifoGate !== undefined || !window.admit(inputs.length)))
      return this.#scheduleLater(window, inputs, signal, { send, fifoGate }, false)
    const sent = send(inputs, 0)
    return signal === undefined ? sent : abortable(sent, signal, () => undefined)
  }

  /** `firstN` is the position of the first task in the call's list. */
  #scheduleNowAs(
    request: Uint8Array,
    firstN: number,
    inputs: readonly DefinitionInput[],
    mayDefer: boolean,
  ): Promise<ScheduleOutcomes> {
    this.#sealBatch()
    this.#isBatchDeferrable = mayDefer
    this.#batchWindow = this.#window
    const parts: SentPart[] = []
    for (let n = 0; n < inputs.length; ) {
      const from = n
      this.#batch = newBatch(this.#nextRequestNumber)
      this.#batch.hasUserRequestId = true
      while (
        n < inputs.length &&
        n - from < BATCH_TASKS_MAX &&
        this.#batchDefinitions.position < BATCH_BYTES_MAX
      ) {
        this.#write(inputs[n] as DefinitionInput, request, firstN + n)
        n++
      }
      const count = n - from
      const { waiting } = this.#batch
      this.#batch.count = count
      parts.push({
        count,
        answers: new Promise((resolve, reject) => waiting.push({ count, resolve, reject })),
      })
      this.#sealBatch()
    }
    this.#link.flushSoon()
    return mergeOutcomes(parts)
  }

  /**
   * Gives the calls that wait for a window up to `ms`, and then sends the rest together. No call waits afterwards.
   * Returns undefined if no call is waiting.
   */
  sendWaitingCalls(ms: number): Promise<unknown> | undefined {
    const windows = [this.#plainWindow, this.#window].filter(window => window !== undefined)
    const lifted = Promise.all(windows.map(window => window.lift(ms)))
    return windows.some(window => window.length > 0) ? lifted : undefined
  }

  /** Calls `send` once the earlier calls about the task or run have been sent. A call that has waited gets its creation time. */
  #inCallOrder<T>(
    id: string,
    signal: AbortSignal | undefined,
    send: (madeAt?: number) => Promise<T>,
  ): Promise<T> {
    const window = this.#window
    if (window === undefined || window.length === 0 || signal?.aborted === true) return send()
    const taskId = parseRunId(id)?.taskId ?? id
    if (!window.holds(taskId)) return send()
    if (window.length >= WAITING_CALLS_MAX) return Promise.reject(tooManyCallsError(window.length))
    const calledAt = this.#now()
    const call = new FollowingCall(taskId, () =>
      signal?.aborted === true
        ? Promise.reject(abortError(signal))
        : send(window.dateCall(calledAt, this.#now())),
    )
    window.add(call)
    return signal === undefined ? call.response : abortable(call.response, signal, () => undefined)
  }

  /** With `mayDefer`, a cancellation can resolve to `{ cancelled: 'deferred' }`, and a lookup can fail early. */
  call<M extends Method>(
    request: CallRequest<M>,
    signal?: AbortSignal,
    mayDefer = false,
  ): Promise<CallResponses[M]> {
    const send = (): Promise<CallResponses[M]> => this.#callNow(request, signal, mayDefer)
    const anyRequest = request as CallRequest
    return isTaskRequest(anyRequest) && !ATTEMPT_QUERIES.has(request.method)
      ? this.#inCallOrder(anyRequest.id, signal, send)
      : send()
  }

  async #callNow<M extends Method>(
    request: CallRequest<M>,
    signal: AbortSignal | undefined,
    mayDefer: boolean,
  ): Promise<CallResponses[M]> {
    try {
      return await this.#send(request, signal, mayDefer)
    } catch (error) {
      // Attach the caller's stack trace, except to the shutdown error, which is shared by all calls.
      throw error === this.#stopError ? error : withCallerStack(error)
    }
  }

  #send<M extends Method>(
    request: CallRequest<M>,
    signal: AbortSignal | undefined,
    mayDefer: boolean,
  ): Promise<CallResponses[M]> {
    const rejection = this.#errorIfCannotSend(0, signal)
    if (rejection !== undefined) return Promise.reject(rejection)
    const call = ++this.#lastCallId
    return new Promise<CallResponses[M]>((resolve, reject) => {
      const abort = (): void => {
        this.#calls.delete(call)
        if (CALLS[request.method].waits !== undefined)
          this.call({ method: 'forget', call }).catch(() => undefined)
        reject(abortError(signal as AbortSignal))
      }
      signal?.addEventListener('abort', abort, { once: true })
      const release = (): void => signal?.removeEventListener('abort', abort)
      this.#calls.set(call, { resolve: resolve as (answer: never) => void, reject, release })
      this.#sealBatch()
      if (mayDefer) this.#messages.u8(MESSAGE.deferrable)
      this.#messages.u8(MESSAGE.call)
      this.#messages.varuint(call)
      this.#messages.utf8(JSON.stringify(request))
      this.#link.flushSoon()
    })
  }

  /**
   * Sends a write with a generated request ID, or with `explicitId` if given. `isAutoKey` means that the user did not
   * choose the ID, so a retry of the same call may arrive with a different ID.
   */
  change<M extends MethodOf<'change'>>(
    method: M,
    id: string,
    signal?: AbortSignal,
    fields?: Omit<CallFields<M>, 'id'>,
    explicitId?: Uint8Array,
    isAutoKey = explicitId === undefined,
    mayDefer = false,
  ): Promise<CallResponses[M]> {
    return this.#inCallOrder(id, signal, madeAt =>
      this.#changeNow(method, id, signal, fields, explicitId, isAutoKey, mayDefer, madeAt),
    )
  }

  async #changeNow<M extends MethodOf<'change'>>(
    method: M,
    id: string,
    signal: AbortSignal | undefined,
    fields: Omit<CallFields<M>, 'id'> | undefined,
    explicitId: Uint8Array | undefined,
    isAutoKey: boolean,
    mayDefer: boolean,
    madeAt = this.#now(),
  ): Promise<CallResponses[M]> {
    // End the current batch first, because request numbers within a batch must be consecutive.
    this.#sealBatch()
    if (method === 'cancel') this.#retryDeduplicator.forget(parseRunId(id)?.taskId ?? id)
    const fingerprint =
      isAutoKey && CALLS[method].adds === true ? hashText(JSON.stringify([method, id, fields])) : undefined
    const known =
      fingerprint === undefined ? undefined : this.#retryDeduplicator.findUnresolvedWrite(fingerprint, madeAt)
    const stamp: ChangeRequest = known ?? {
      ...(explicitId === undefined
        ? { caller: this.#callerHex, n: this.#nextRequestNumber++ }
        : { caller: hexOf(explicitId), n: 0 }),
      madeAt,
    }
    const isOwn = stamp.caller === this.#callerHex
    if (isOwn) this.#pendingWrites.add(stamp.n)
    const request = { ...stamp, method, id, ...fields } as unknown as CallRequest<M>
    try {
      const answer = await this.#callNow<M>(request, signal, mayDefer)
      if (fingerprint !== undefined) this.#retryDeduplicator.recordWriteOutcome(fingerprint, stamp)
      return answer
    } catch (error) {
      if (fingerprint !== undefined) this.#retryDeduplicator.recordWriteOutcome(fingerprint, stamp, error)
      throw error
    } finally {
      if (isOwn) this.#pendingWrites.delete(stamp.n)
    }
  }

  flush(out: ByteWriter): void {
    this.#ids.endTurn()
    if (this.#messages.position > 0) {
      out.borrow(this.#messages.view())
      this.#messages.reset()
    }
    this.#sealBatch(out)
  }

  message(type: number, reader: ByteReader): boolean {
    if (type === MESSAGE.scheduled) this.#onScheduled(reader.varuint(), readScheduled(reader))
    else if (type === MESSAGE.deferred) this.#onDeferred(reader.varuint())
    else if (type === MESSAGE.answer) this.#onResponse(reader)
    else if (type === MESSAGE.near) this.#setOwnedRanges(readOwnedRanges(reader))
    else if (type === MESSAGE.peerLoad)
      this.#lists.setPeerRates(JSON.parse(reader.utf8(JSON_BYTES_MAX)) as PeerRates)
    else if (type === MESSAGE.event) {
      const event = JSON.parse(reader.utf8(JSON_BYTES_MAX)) as EngineEvent
      if (event.type === 'stopped' && event.error !== null)
        this.stop(stoppedError(fromWireError(event.error)))
      this.#onEvent(event)
    } else return false
    return true
  }

  closed(): void {
    this.stop(
      new CarillonError('ENGINE_STOPPED', 'The scheduler engine has stopped. Create a new node or client.'),
    )
  }

  /** Rejects all pending and future calls with this error. */
  stop(error: CarillonError): void {
    if (this.#stopError !== undefined) return
    this.#stopError = error
    this.#plainWindow?.stop(error)
    this.#window?.stop(error)
    this.#sealBatch()
    const waiting = [...this.#batches.values()].flatMap(batch => batch.waiting)
    for (const each of waiting) each.reject(error)
    for (const each of this.#calls.values()) {
      each.release()
      each.reject(error)
    }
    this.#batches.clear()
    this.#calls.clear()
    this.#pendingWrites.clear()
    this.#messages.reset()
  }

  #setOwnedRanges({ of, ranges }: OwnedRanges): void {
    const near = new Set(ranges)
    this.#ids.setLocalPredicate(near.size === 0 ? undefined : id => near.has(rangeOf(id, of)))
  }

  #append(input: DefinitionInput): void {
    const batch = this.#batch
    if (batch.count === 0) batch.firstN = this.#nextRequestNumber
    const index = batch.count++
    if (input.isGenerated) this.#write(input, this.#callerId, this.#nextRequestNumber++)
    else this.#appendWithUserId(input, index)
  }

  #write(input: DefinitionInput, caller: Uint8Array, n: number): void {
    const fifoQueue = this.#fifoGate && fifoQueueOfInput(input)
    if (fifoQueue !== undefined) {
      this.#batch.fifoQueues ??= new Set()
      this.#batch.fifoQueues.add(fifoQueue)
    }
    const at = this.#batchDefinitions.position
    this.#batchDefinitions.u32le(0)
    writeDefinition(this.#batchDefinitions, input, caller, n)
    this.#batchDefinitions.patchU32(at, this.#batchDefinitions.position - at - 4)
  }

  #appendWithUserId(input: DefinitionInput, index: number): void {
    const outgoing = this.#retryDeduplicator.prepare(input)
    const n = outgoing.n ?? this.#nextRequestNumber++
    this.#write(outgoing.input, this.#callerId, n)
    const sharesRequest = this.#retryDeduplicator.recordSent(outgoing, n)
    this.#batch.tasksWithUserId ??= []
    this.#batch.tasksWithUserId.push({ index, id: input.id, n, sharesRequest })
  }

  /** Turns the current batch into a message, which waits for the next flush unless `out` is the outgoing frame. */
  #sealBatch(out: ByteWriter = this.#messages): void {
    const batch = this.#batch
    if (batch.count === 0) return
    const call = ++this.#lastCallId
    this.#batches.set(call, batch)
    batch.window = this.#batchWindow
    if (batch.fifoQueues !== undefined) this.#fifoGate?.hold(batch.fifoQueues)
    batch.sentAt = this.#windowClock?.monotonic() ?? 0
    batch.bytes = pendingMemoryOf(batch.waiting.length, batch.count, this.#batchDefinitions.position)
    this.#unacknowledgedBytes += batch.bytes
    if (this.#isBatchDeferrable) out.u8(MESSAGE.deferrable)
    out.u8(MESSAGE.schedule)
    out.varuint(call)
    out.varuint(batch.hasUserRequestId || this.#options.defers === true ? 0 : this.#lowestUnansweredRequest())
    out.varuint(batch.count)
    out.borrow(this.#batchDefinitions.view())
    this.#batchDefinitions.reset()
    this.#batch = newBatch(this.#nextRequestNumber)
  }

  #lowestUnansweredRequest(): number {
    let least = Math.min(
      this.#nextRequestNumber,
      this.#retryDeduplicator.acknowledgedBelow(this.#callerHex, this.#now()),
    )
    for (const batch of this.#batches.values()) {
      least = Math.min(least, batch.firstN)
      break // Batches are stored in send order, so the first is the oldest.
    }
    for (const n of this.#pendingWrites) {
      least = Math.min(least, n)
      break
    }
    return least
  }

  #onDeferred(call: number): void {
    const batch = this.#batches.get(call)
    if (batch === undefined) this.#takeCall(call)?.resolve({ cancelled: 'deferred' } as never)
    else this.#onScheduled(call, { copies: 1, results: new Array(batch.count).fill('deferred') })
  }

  #onScheduled(
    call: number,
    { copies, results }: { copies: number; results: ScheduleOutcomes['answers'] },
  ): void {
    const batch = this.#batches.get(call)
    if (batch === undefined) return
    this.#batches.delete(call)
    if (batch.fifoQueues !== undefined) this.#fifoGate?.release(batch.fifoQueues)
    this.#unacknowledgedTaskCount -= batch.count
    this.#unacknowledgedBytes -= batch.bytes
    this.#overloadError = undefined
    const answers = this.#markRepeatedTasks(batch, results)
    const all = { answers, copies }
    let at = 0
    for (const waiting of batch.waiting) {
      waiting.resolve(
        answers === undefined || batch.waiting.length === 1
          ? all
          : { answers: answers.slice(at, at + waiting.count), copies },
      )
      at += waiting.count
    }
    const first = results?.[0]
    if (isOutage(first) && results?.every(isOutage) === true)
      batch.window?.failed(batch.count, batch.sentAt, first)
    else batch.window?.answered(batch.count)
  }

  /** Returns the outcomes, replacing `created` with `exists` where an earlier identical call created the task. */
  #markRepeatedTasks(
    { tasksWithUserId = [], count }: Batch,
    results: ScheduleOutcomes['answers'],
  ): ScheduleOutcomes['answers'] {
    let answers: ScheduleOutcome[] | undefined
    for (const { index, id, n, sharesRequest } of tasksWithUserId) {
      const result = results?.[index]
      const wasCreated = this.#retryDeduplicator.recordResponse(id, n, result)
      if (!(wasCreated || sharesRequest) || (result ?? 'created') !== 'created') continue
      answers ??= results === undefined ? new Array<ScheduleOutcome>(count).fill('created') : [...results]
      answers[index] = 'exists'
    }
    return answers ?? results
  }

  #onResponse(reader: ByteReader): void {
    const call = reader.varuint()
    const ok = reader.u8() === 1
    const text = reader.utf8(JSON_BYTES_MAX)
    const pending = this.#takeCall(call)
    if (ok) pending?.resolve(JSON.parse(text) as never)
    else pending?.reject(fromWireError(JSON.parse(text)))
  }

  #takeCall(call: number): PendingCall | undefined {
    const pending = this.#calls.get(call)
    this.#calls.delete(call)
    pending?.release()
    return pending
  }

  #errorIfCannotSend(count: number, signal: AbortSignal | undefined): CarillonError | undefined {
    if (this.#stopError !== undefined) {
      const { code, message, cause } = this.#stopError
      // Create a new error, so that it has this call's stack trace.
      return new CarillonError(code, message, { cause })
    }
    if (signal?.aborted === true) return abortError(signal)
    if (count > this.#options.outstandingMax) {
      const message = `Cannot schedule ${count} tasks in one call, because the limit is ${this.#options.outstandingMax}. Split the list, and await each part.`
      return new CarillonError('TOO_MANY', message)
    }
    if (this.#unacknowledgedTaskCount + count > this.#options.outstandingMax) {
      return new CarillonError(
        'TOO_MANY',
        `Cannot schedule more tasks: ${this.#unacknowledgedTaskCount} tasks are waiting for acknowledgement, and the limit is ${this.#options.outstandingMax}. Await earlier schedule() calls first.`,
      )
    }
    return count > 0 ? this.overloadError : undefined
  }
}

function isPlainInput({ isGenerated, schedule, policyText }: DefinitionInput): boolean {
  return isPlainTask({
    isGenerated,
    recurring: schedule.kind !== 'at',
    policy: decodePolicy(policyText).policy,
  })
}

function newBatch(firstN: number): Batch {
  return {
    firstN,
    hasUserRequestId: false,
    count: 0,
    bytes: 0,
    window: undefined,
    sentAt: 0,
    waiting: [],
    tasksWithUserId: undefined,
    fifoQueues: undefined,
  }
}

function tooManyCallsError(count: number): CarillonError {
  return new CarillonError(
    'TOO_MANY',
    `Too many requests are waiting for a response (${count} requests). Await earlier calls first.`,
  )
}

function stoppedError(cause: CarillonError): CarillonError {
  return new CarillonError('ENGINE_STOPPED', `The scheduler engine stopped: ${cause.message}`, { cause })
}

function abortError(signal: AbortSignal): CarillonError {
  return new CarillonError(
    'ABORTED',
    'The call was cancelled by its AbortSignal. The operation may still have taken effect.',
    { cause: signal.reason },
  )
}

function abortable<T>(promise: Promise<T>, signal: AbortSignal, aborted: () => void): Promise<T> {
  return new Promise<T>((resolve, reject) => {
    const abort = (): void => {
      aborted()
      reject(abortError(signal))
    }
    signal.addEventListener('abort', abort, { once: true })
    promise.then(resolve, reject).finally(() => signal.removeEventListener('abort', abort))
  })
}
