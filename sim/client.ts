/**
 * A simulated client process that makes calls and runs handlers (worker.ts) over one channel to the engine. It speaks
 * the wire protocol directly, so that it can resend a request byte for byte, even after a restart. It records its
 * observations in the history.
 *
 * The client retries each request until it gets a final response. It also discards some responses, to test retries of
 * acknowledged requests.
 */

import type { RunView } from '../src/model/task/views.ts'
import type { CallRequest, CallResponses } from '../src/model/wire/calls.ts'
import type { EngineEvent } from '../src/model/wire/engine-event.ts'
import { SCHEDULE_STATUS } from '../src/model/wire/frame.ts'
import type { Random } from '../src/ports/random.ts'
import type { WorkerChannel } from '../src/ports/worker-channel.ts'
import { CallFailed, encodeCall, encodeScheduleCall, encodeTaskDefinition } from './frames.ts'
import type { History, Op, TaskLog, TaskSpec } from './history.ts'
import { UNSENT_CALL_FIELDS } from './history.ts'
import { SimulatedProcess } from './process.ts'
import type { Trace } from './trace.ts'
import type { VirtualClock } from './virtual-clock.ts'
import { SimulatedWorker, type WorkerOptions } from './worker.ts'

interface ClientOptions extends WorkerOptions {
  /** Fraction of requests that are sent twice, and of responses that are treated as lost. */
  readonly repeatShare: number
}

interface Request {
  readonly ops: readonly Op[]
  readonly bytes: (call: number, mark: number) => Uint8Array
  call: number
  done: boolean
}

interface Query {
  readonly request: CallRequest
  readonly resolve: (answer: unknown) => void
  readonly reject: (error: unknown) => void
}

function hadNoEffect(
  op: Op,
  result: string | CallFailed,
  answer: Record<string, unknown> | undefined,
): boolean {
  if (result instanceof CallFailed) return true
  return result === 'exists' || (op.method === 'cancel' && answer?.cancelled === false)
}

/** Error codes after which the client retries. Every other response is final. */
const RETRYABLE_CODES = new Set(['STORE_FULL', 'TOO_MANY', 'CLOSED', 'ENGINE_STOPPED', 'STORE_FAILED'])
const RETRY_MS = 700

export class SimulatedClient {
  readonly options: ClientOptions
  readonly #worker: SimulatedWorker
  readonly caller: string
  readonly #callerBytes: Uint8Array
  readonly #clock: VirtualClock
  readonly #random: Random
  readonly #history: History
  readonly #trace: Trace
  process: SimulatedProcess
  #nextCallId = 1
  #nextRequestNumber = 0
  /** Numbers of the requests that have no final response yet. */
  readonly #unansweredRequestNumbers = new Set<number>()
  readonly #requestsByCallId = new Map<number, Request>()
  readonly #pendingRequests = new Set<Request>()
  readonly #queries = new Map<number, Query>()
  /** Set when the simulation ends, to stop all retries. */
  isOver = false

  constructor(
    ports: {
      readonly clock: VirtualClock
      readonly random: Random
      readonly history: History
      readonly trace: Trace
    },
    options: ClientOptions,
  ) {
    this.#clock = ports.clock
    this.#random = ports.random
    this.#history = ports.history
    this.#trace = ports.trace
    this.options = options
    this.#callerBytes = this.#random.bytes(8)
    this.caller = Buffer.from(this.#callerBytes).toString('hex')
    this.process = new SimulatedProcess(ports.clock, ports.trace)
    this.#worker = new SimulatedWorker(ports, options, () => this.process)
  }

  get isConnected(): boolean {
    return this.#worker.channel !== undefined
  }

  get openCount(): number {
    return this.#pendingRequests.size
  }

  // --- the connection

  connect(channel: WorkerChannel): void {
    this.#worker.connect(channel, {
      scheduled: (call, results) => this.#onScheduled(call, results),
      answered: (call, answer) => this.#onAnswer(call, answer),
      event: event => this.#onEvent(event),
      closed: () => this.#onDisconnected(),
    })
    this.#worker.send()
    for (const request of this.#pendingRequests) this.#resendAfter(request, 200 * this.#random.float())
  }

  /** Kills the client's process and its handlers. Pending requests survive and are retried. */
  die(): void {
    this.process.die()
    this.process = new SimulatedProcess(this.#clock, this.#trace)
    this.#worker.die()
    this.#onDisconnected()
  }

  /** Drops the connection without killing the client. */
  disconnect(): void {
    const { channel } = this.#worker
    this.#onDisconnected()
    channel?.close()
  }

  #onDisconnected(): void {
    this.#requestsByCallId.clear()
    for (const query of this.#queries.values()) query.reject(new Error('the connection was lost'))
    this.#queries.clear()
    this.#worker.disconnected()
  }

  // --- mutating calls

  /** Schedules the tasks in one batch call. */
  schedule(items: ReadonlyArray<{ readonly story: TaskLog; readonly spec: TaskSpec }>): Op[] {
    const definitions: Uint8Array[] = []
    const ops = items.map(({ story: taskLog, spec }) => {
      const op = this.#createOp('schedule', taskLog, taskLog.id, spec, spec.madeAtWall)
      definitions.push(encodeTaskDefinition(taskLog.id, spec, this.#callerBytes, op.n))
      return op
    })
    this.#startRequest({
      ops,
      call: 0,
      done: false,
      bytes: (call, mark) => encodeScheduleCall(definitions, call, mark),
    })
    return ops
  }

  change(method: Exclude<Op['method'], 'schedule' | 'send'>, taskLog: TaskLog, target = taskLog.id): Op {
    const op = this.#createOp(method, taskLog, target, undefined, this.#clock.now())
    const request: CallRequest = { method, id: target, caller: this.caller, n: op.n, madeAt: op.madeAtWall }
    this.#startRequest({ ops: [op], call: 0, done: false, bytes: call => encodeCall(call, request) })
    return op
  }

  #createOp(
    method: Op['method'],
    taskLog: TaskLog,
    target: string,
    spec: TaskSpec | undefined,
    madeAtWall: number,
  ): Op {
    const op: Op = {
      method,
      story: taskLog,
      caller: this.caller,
      n: this.#nextRequestNumber++,
      target,
      spec,
      sentAt: this.#clock.monotonic(),
      madeAtWall,
      ...UNSENT_CALL_FIELDS,
    }
    taskLog.ops.push(op)
    this.#unansweredRequestNumbers.add(op.n)
    this.#history.count(method)
    return op
  }

  #startRequest(request: Request): void {
    this.#pendingRequests.add(request)
    this.#send(request)
    if (this.#random.float() < this.options.repeatShare) {
      this.#resendAfter(request, this.#random.float() * 20)
    }
  }

  #send(request: Request): void {
    if (request.done || !this.isConnected || this.isOver) return
    const call = this.#nextCallId++
    request.call = call
    this.#requestsByCallId.set(call, request)
    for (const op of request.ops) op.sendCount++
    let mark = Number.POSITIVE_INFINITY
    for (const n of this.#unansweredRequestNumbers) mark = Math.min(mark, n)
    const bytes = request.bytes(call, Number.isFinite(mark) ? mark : this.#nextRequestNumber)
    this.#worker.send(bytes)
  }

  #resendAfter(request: Request, ms: number): void {
    this.#clock.setTimer(ms, () => this.#send(request))
  }

  /** Handles a response. `results` has a status or an error for each item of the request. */
  #onResults(
    request: Request,
    results: ReadonlyArray<string | CallFailed>,
    answer?: Record<string, unknown>,
  ): void {
    if (request.done) return this.#checkDuplicateResponse(request, results)
    if (results.some(each => each instanceof CallFailed && RETRYABLE_CODES.has(each.code))) {
      this.#history.count('refused for now')
      this.#recordAcknowledgements(request, results, answer, true)
      return this.#resendAfter(request, RETRY_MS * (0.5 + this.#random.float()))
    }
    // Occasionally treat the response as lost and retry. A request that had no effect is not journaled, so its retry
    // may take effect after a crash.
    const isLost =
      request.ops.every(op => op.sendCount < 4) && this.#random.float() < this.options.repeatShare
    this.#recordAcknowledgements(request, results, answer, isLost)
    if (isLost) {
      this.#history.count('lost answers')
      return this.#resendAfter(request, 30_000 * this.#random.float() ** 3)
    }
    request.done = true
    this.#pendingRequests.delete(request)
    for (const op of request.ops) this.#unansweredRequestNumbers.delete(op.n)
  }

  #recordAcknowledgements(
    request: Request,
    results: ReadonlyArray<string | CallFailed>,
    answer: Record<string, unknown> | undefined,
    willRetry: boolean,
  ): void {
    for (const [i, op] of request.ops.entries()) {
      const result = results[i] as string | CallFailed
      const outcome = result instanceof CallFailed ? result.code : result
      if (op.ackAt !== undefined || (willRetry && hadNoEffect(op, result, answer))) continue
      op.ackAt = this.#clock.monotonic()
      op.outcome = outcome
      op.answer = answer
      op.unknown = outcome === 'TOO_OLD'
      this.#trace.note(`ack ${op.method} ${op.target} n=${op.n}: ${outcome}`)
    }
  }

  /** Compares a duplicate response with the first response to the same request. */
  #checkDuplicateResponse(request: Request, results: ReadonlyArray<string | CallFailed>): void {
    for (const [i, op] of request.ops.entries()) {
      const result = results[i] as string | CallFailed
      const outcome = result instanceof CallFailed ? result.code : result
      if (outcome === op.outcome) continue
      this.#history.count('answered otherwise')
      // The request was rejected first and executed the second time, so the task's state is now uncertain.
      if (
        !(result instanceof CallFailed) &&
        !SCHEDULE_STATUS.includes(op.outcome as never) &&
        op.outcome !== 'done'
      )
        op.unknown = true
    }
  }

  // --- read-only calls

  query<M extends keyof CallResponses>(
    request: CallRequest & { readonly method: M },
  ): Promise<CallResponses[M]> {
    return new Promise((resolve, reject) => {
      if (!this.isConnected) return reject(new Error('not connected'))
      const call = this.#nextCallId++
      this.#queries.set(call, { request, resolve: resolve as (answer: unknown) => void, reject })
      this.#worker.send(encodeCall(call, request))
    })
  }

  // --- incoming messages

  #onScheduled(call: number, results: ReadonlyArray<string | CallFailed>): void {
    const request = this.#requestsByCallId.get(call)
    if (request === undefined) return this.#history.fault(`an answer to call ${call}, which nobody made`)
    this.#requestsByCallId.delete(call)
    if (results.length !== request.ops.length)
      this.#history.fault(`${results.length} answers to ${request.ops.length} items`)
    else this.#onResults(request, results)
  }

  #onAnswer(call: number, answer: Record<string, unknown> | CallFailed): void {
    const request = this.#requestsByCallId.get(call)
    if (request !== undefined) {
      this.#requestsByCallId.delete(call)
      if (answer instanceof CallFailed) this.#onResults(request, [answer])
      else this.#onResults(request, ['done'], answer)
      return
    }
    const query = this.#queries.get(call)
    if (query === undefined) return this.#history.fault(`an answer to call ${call}, which nobody made`)
    this.#queries.delete(call)
    if (answer instanceof CallFailed) query.reject(new Error(`${answer.code}: ${answer.message}`))
    else query.resolve(answer)
  }

  #onEvent(event: EngineEvent): void {
    this.#history.count(`event ${event.type}`)
    if (event.type === 'late-end') return
    if (event.type === 'missed') this.#history.taskLog(event.task).missed += event.count
    if (event.type === 'run') this.ended(event.run, 'event')
    else if (event.type !== 'retry') this.#trace.note(`event ${JSON.stringify(event).slice(0, 200)}`)
  }

  /** Records that the engine reported a run as finished. */
  ended(run: RunView, from: 'event' | 'result'): void {
    this.#history.taskLog(run.task).ends.push({
      runId: run.id,
      state: run.state,
      at: this.#clock.monotonic(),
      boot: this.#history.boot?.number ?? 0,
      result: run.result,
      attempt: run.attempt,
      from,
    })
  }
}
