/**
 * The dispatcher's state for one worker: its handlers, its flow-control credit, its attempts and its outgoing messages.
 * A remote worker is another engine, which passes the runs to its own workers (forwarded-runs.ts).
 *
 * An attempt that timed out or was aborted uses credit until the worker responds, because the handler may still be
 * running. A message about an unknown or ended attempt is ignored, because it may belong to an earlier connection. A
 * malformed message throws CorruptBytes.
 *
 * A connection that leads to clients briefly outlives its channel. It keeps their attempts, permits and timeouts until
 * the clients reconnect elsewhere (attempt-reconciler.ts).
 */

import { type ByteReader, type ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import { HandleMap, LastLookupCachingMap } from '../../lib/collections/fast-maps.ts'
import { type HandlerLimit, hasComputedCost } from '../../model/task/controls/limits.ts'
import type { HandlerDefaults } from '../../model/task/policy/handler-defaults.ts'
import { handlerOf } from '../../model/task/policy/policy-text.ts'
import {
  type AttemptQuery,
  type AttemptReattachment,
  type ClientRegistration,
  readAttemptReport,
  writeReconciliation,
} from '../../model/wire/attempt-reconciliation.ts'
import {
  type AnnouncedAllowlists,
  COMMAND_HANDLER,
  CommandAllowlist,
} from '../../model/wire/command-allowlist.ts'
import { ITEMS_PER_MESSAGE_MAX, MESSAGE } from '../../model/wire/frame.ts'
import {
  type RunCostAnswer,
  type RunCostQuery,
  readCostAnswer,
  writeCostQuery,
} from '../../model/wire/run-costs.ts'
import { STEPS_MESSAGE_BYTES_MAX } from '../../model/wire/steps.ts'
import {
  type AbortReason,
  type Hello,
  isCancelReason,
  type OutcomeMessage,
  outcomeWithoutResult,
  readOutcome,
  SHUTDOWN_HANDLE,
} from '../../model/wire/worker-protocol.ts'
import type { DispatcherHost, DueRun, WorkerName } from './due-run.ts'
import { handlersOfChangedClients, NO_HELLO, parseHello } from './hello.ts'
import { OutgoingMessages, type RunWriter } from './outgoing-messages.ts'

const HELLO_BYTES_MAX = 4 * 1024 * 1024
const LINE_BYTES_MAX = 64 * 1024
/** Maximum attempts per worker, regardless of the window that the worker requests. */
const ATTEMPTS_PER_WORKER_MAX = ITEMS_PER_MESSAGE_MAX
const ENGINE_ID_PATTERN = /^[0-9a-f]{32}\/\d+$/
/** Worker names are truncated to this length. */
const WORKER_NAME_CHARS_MAX = 200
const NAME_BYTES_MAX = 3 * WORKER_NAME_CHARS_MAX
/** The latest time that a Date can represent, in epoch ms. */
const TIMESTAMP_MAX = 8.64e15

/** The flow-control state of one handler on one worker. */
export interface HandlerCredit<R extends DueRun> {
  readonly worker: WorkerConnection<R>
  readonly handler: number
  window: number
  /**
   * Counts the handler's runs on this worker. Runs that target this specific process share the counter with the
   * handler's ordinary runs.
   */
  readonly usage: CreditUsage
  /** True if the worker has unregistered the handler. */
  isGone: boolean
  limit: HandlerLimit | undefined
  defaults: HandlerDefaults | undefined
  /** The handler's version. `number` counts how often the worker has registered a handler with this name. */
  version: number
  number: number
  /** True once a run of the handler has called a workflow method on this worker. */
  hasSteps: boolean
}

/** Counts the runs of one handler that a worker holds. */
export interface CreditUsage {
  used: number
}

/** What is known about a worker's process, if its channel would stay open after a crash (engine/instance/worker-watch.ts). */
export interface WorkerContact {
  state: 'responsive' | 'late' | 'dead'
  /** When the process last sent a message, in monotonic ms. */
  heardAt: number
}

/** An attempt that a worker holds, or is about to get. */
export class Attempt<R extends DueRun> {
  readonly run: R
  readonly handle: number
  readonly credit: HandlerCredit<R>
  /** The attempt number. This and the next two fields are copied from the run at dispatch. */
  readonly number: number
  readonly timeoutMs: number
  readonly payloadBytes: number
  /** The offset of the run's message in this turn's buffer. */
  messageOffset = 0
  isSent = false
  isStarted = false
  /** Set if the attempt was first dispatched by another engine or over another connection. */
  resume: AttemptReattachment | undefined = undefined
  /** The number of log lines that this engine has received for the attempt. */
  lines = 0
  /** The ID of the attempt's timer in `AttemptDeadlines`, or 0 if it has none. */
  deadline = 0
  /**
   * Undefined while the attempt is active. When the engine ends the attempt early, for example on a timeout, this holds
   * the run's label for logging. The worker's outcome then no longer counts.
   */
  endedLabel: string | undefined = undefined
  /** Why the engine has aborted the attempt. A step that finishes afterwards may still have to be compensated. */
  abortReason: AbortReason | undefined = undefined

  constructor(run: R, credit: HandlerCredit<R>, payloadBytes: number, timeoutMs: number) {
    this.run = run
    this.handle = run.handle
    this.credit = credit
    this.number = run.attempt
    this.timeoutMs = timeoutMs
    this.payloadBytes = payloadBytes
  }

  /** A replaced task can name another handler than its running attempt, so the attempt's credit counts too. */
  usesOneOf(handlers: readonly string[]): boolean {
    const { run, credit } = this
    return handlers.some(name => name === run.name || credit.worker.credits.get(name) === credit)
  }
}

export interface ConnectionHost<R extends DueRun>
  extends RunWriter<R>,
    Pick<DispatcherHost<R>, 'progress' | 'log' | 'onStepMessage' | 'onSupersededSteps'> {
  /** Returns the timeout of the run's next attempt in ms, or 0. */
  timeoutOf(run: R): number
  /** Called when the number of runs that the worker holds has changed. */
  onLoadChanged(): void
  /** Called when the worker's handlers or windows have changed. */
  onHello(connection: WorkerConnection<R>): void
  /** Called when the worker registers or replaces the named handler. */
  handlerChanged(name: string): void
  /** Called when the worker gives up the named handler, or when the clients that serve it on a peer engine change. */
  workersChanged(name: string): void
  /** Called when the worker allows different shell commands. */
  allowlistChanged(): void
  /** Called when a client responds to a query for its attempts. */
  onAttemptList(connection: WorkerConnection<R>, query: AttemptQuery, attempts: string): void
  started(attempt: Attempt<R>, at: number): void
  ended(attempt: Attempt<R>, outcome: OutcomeMessage): void
  /** Called when the connection closes. `death` describes how the worker died, if known. */
  closed(connection: WorkerConnection<R>, death?: string): void
}

export class WorkerConnection<R extends DueRun> {
  readonly isRemote: boolean
  contact: WorkerContact | undefined
  readonly #host: ConnectionHost<R>
  #name: WorkerName
  readonly #attempts = new HandleMap<Attempt<R>>()
  readonly #credits = new LastLookupCachingMap<string, HandlerCredit<R>>()
  #allowlists: ReadonlyMap<string, CommandAllowlist> | undefined
  #window = 0
  #hello = NO_HELLO
  /** The callbacks of the unanswered cost queries, by query number. */
  readonly #costQueries = new Map<number, (costs: RunCostAnswer) => void>()
  #lastCostQuery = 0
  #open = true
  /** The number of runs that have reserved capacity while they wait for a gate. */
  #reservedSlots = 0
  #inFlightBytes = 0
  readonly #outgoing: OutgoingMessages<R>
  #registrations: readonly ClientRegistration[] = []
  /** True if the worker is a client, even if it has withdrawn its registration. */
  wasClient = false
  #unknownOutcomeCount = 0
  /**
   * Called when an aborted run exceeds its grace period. The channel's owner sets this callback to close the
   * connection.
   */
  onStuck: () => void = () => undefined

  /** Pass `node` if the worker is another node's engine. Any other worker sends its process name in its hello. */
  constructor(host: ConnectionHost<R>, node?: string) {
    this.#host = host
    this.#outgoing = new OutgoingMessages(host)
    this.isRemote = node !== undefined
    this.#name = { node: node ?? '', worker: '' }
  }

  get wantsEvents(): boolean {
    return this.#open && this.#hello.events
  }

  get hasHello(): boolean {
    return this.#hello !== NO_HELLO
  }

  get isOpen(): boolean {
    return this.#open
  }

  /** The registrations of the clients that this connection reaches. */
  get registrations(): readonly ClientRegistration[] {
    return this.#registrations
  }

  /** True for a direct session with a client that keeps its attempts across disconnects. */
  get isClient(): boolean {
    return !this.isRemote && this.#registrations.length > 0
  }

  /** Returns the registration of the client or node that keeps the attempt if this engine is lost. */
  registrationOf(attempt: Attempt<R>): ClientRegistration | undefined {
    const { run, resume } = attempt
    return (
      (resume && this.#registrations.find(({ worker }) => worker === resume.worker)) ??
      this.#registrations.find(({ worker }) => worker.split('#', 1)[0] === run.by?.worker) ??
      this.#registrations.find(({ node, handlers }) => node !== undefined && attempt.usesOneOf(handlers))
    )
  }

  /** How many more attempts the worker can accept. */
  get freeCapacity(): number {
    return this.acceptsRuns ? this.#window - this.#attempts.size - this.#reservedSlots : 0
  }

  get acceptsRuns(): boolean {
    return this.#window > 0 && this.contact?.state !== 'late'
  }

  /** Returns false if the worker may have died before the monotonic time `at`. */
  wasAliveAt(at: number): boolean {
    return this.#open && (this.contact?.heardAt ?? at) >= at
  }

  /** The peer's node ID if the worker is another engine, otherwise ''. */
  get node(): string {
    return this.#name.node
  }

  /** The worker's process name, or '' if it has not sent one. */
  get worker(): string {
    return this.#name.worker
  }

  /** The number of attempts that the worker holds or is about to receive. */
  get attemptCount(): number {
    return this.#attempts.size + this.#reservedSlots
  }

  /** The total payload size of the worker's attempts. */
  get inFlightBytes(): number {
    return this.#inFlightBytes
  }

  /** How long a run may continue after it is aborted, in ms. Undefined means no limit. */
  get graceMs(): number | undefined {
    return this.#hello.graceMs
  }

  get credits(): ReadonlyMap<string, HandlerCredit<R>> {
    return this.#credits
  }

  get attempts(): Pick<HandleMap<Attempt<R>>, 'size' | 'has' | 'get' | 'values'> {
    return this.#attempts
  }

  /** The number of outcomes received for unknown attempts. */
  get strayCount(): number {
    return this.#unknownOutcomeCount
  }

  /** Returns true if the worker has this handler, even if it has no capacity. */
  hasHandler(name: string): boolean {
    const credit = this.#credits.get(name)
    return this.#open && credit !== undefined && !credit.isGone
  }

  /** A replaced task can name a handler that this worker lacks. Any credit will do, because the attempt is already running. */
  creditToResume(name: string): HandlerCredit<R> | undefined {
    return this.credits.get(name) ?? this.credits.values().next().value
  }

  /** Returns the shell commands that the worker allows in a queue of the command handler. Undefined means all. */
  allowlistOf(queue: string): CommandAllowlist | undefined {
    return this.#allowlists?.get(queue) ?? this.#allowlists?.get(COMMAND_HANDLER)
  }

  /**
   * Handles a worker protocol message. Returns false for other message types. Throws CorruptBytes if the message is
   * malformed.
   */
  handleMessage(type: number, reader: ByteReader): boolean {
    if (type === MESSAGE.outcomes) this.#readOutcomes(reader)
    else if (type === MESSAGE.started) this.#readStarted(reader)
    else if (type === MESSAGE.carrier) this.#readAssignedWorker(reader)
    else if (type === MESSAGE.costAnswer) this.#endCostQuery(...readCostAnswer(reader))
    else if (type === MESSAGE.kept) this.#host.onAttemptList(this, ...readAttemptReport(reader))
    else if (type === MESSAGE.progress || type === MESSAGE.log) {
      const attempt = this.#attempts.get(reader.varuint())
      const json = reader.utf8(LINE_BYTES_MAX)
      if (attempt === undefined || !attempt.isSent) return true
      // Accept log lines even after an abort, because they show how far the handler got.
      if (type === MESSAGE.log) {
        attempt.lines++
        this.#host.log(attempt.run, json)
      } else if (attempt.endedLabel === undefined) this.#host.progress(attempt.run, json)
    } else if (type === MESSAGE.steps) {
      const attempt = this.#attempts.get(reader.varuint())
      const bytes = reader.lenBytes(STEPS_MESSAGE_BYTES_MAX)
      if (attempt?.isSent !== true) return true
      const { run, endedLabel, abortReason } = attempt
      const isCancelled = abortReason !== undefined && isCancelReason(abortReason)
      if (endedLabel === undefined || isCancelled) this.#host.onStepMessage(run, bytes, isCancelled)
      else if (abortReason === 'elsewhere') this.#host.onSupersededSteps(run, bytes)
    } else if (type === MESSAGE.hello) this.#onHello(parseHello(reader.utf8(HELLO_BYTES_MAX)))
    else return false
    return true
  }

  /** Reserves credit for a run. */
  reserve(credit: HandlerCredit<R>, payloadBytes: number): void {
    credit.usage.used++
    this.#reservedSlots++
    this.#inFlightBytes += payloadBytes
    this.#host.onLoadChanged()
  }

  /** Releases the credit of a run that will not be dispatched. */
  unreserve(credit: HandlerCredit<R>, payloadBytes: number): void {
    this.#reservedSlots--
    this.#releaseCredit(credit, payloadBytes)
  }

  /** Queues the attempt to be sent at the end of this turn. Credit must already be reserved. */
  start(run: R, credit: HandlerCredit<R>, payloadBytes: number): Attempt<R> {
    const attempt = new Attempt(run, credit, payloadBytes, this.#host.timeoutOf(run))
    run.by = this.#name
    this.#outgoing.addRun(attempt, credit.handler)
    this.#reservedSlots--
    this.#attempts.set(attempt.handle, attempt)
    return attempt
  }

  /** Reserves credit and dispatches an attempt that is already running on the other side of this connection. */
  resumeAttempt(run: R, credit: HandlerCredit<R>, resume: AttemptReattachment): void {
    this.reserve(credit, run.payloadBytes)
    const attempt = this.start(run, credit, run.payloadBytes)
    attempt.resume = resume
    attempt.lines = resume.lines
  }

  /**
   * Ends the attempt and notifies the worker. Returns false if the attempt had not been transmitted yet, in which case
   * it never is.
   */
  abort(attempt: Attempt<R>, label: string, reason: AbortReason): boolean {
    attempt.endedLabel = label
    attempt.abortReason = reason
    if (attempt.isSent) this.#outgoing.addAbort(attempt.handle, reason)
    else if (this.#attempts.delete(attempt.handle)) this.#releaseCredit(attempt.credit, attempt.payloadBytes)
    return attempt.isSent
  }

  /** Tells a local worker that an aborted attempt has lost its owner. The worker then reports the steps to undo. */
  abandon(handle: number): void {
    if (!this.#open) return
    this.#outgoing.addAbandoned(handle)
    const attempt = this.#attempts.get(handle)
    // A client sends no outcome for an abandoned attempt.
    if (attempt !== undefined && this.wasClient) this.#end(attempt, outcomeWithoutResult(handle, 'lost'))
  }

  /** The number of cancelled workflow attempts that have yet to end. Their last steps must still reach the rollback. */
  get cancelledWorkflowCount(): number {
    let count = 0
    for (const { run, credit, abortReason } of this.#attempts.values()) {
      // A run with a handler version is a workflow, even before its worker has announced any steps.
      const isWorkflow = credit.hasSteps || (run.handlerVersion ?? 0) > 0
      if (isWorkflow && abortReason !== undefined && isCancelReason(abortReason)) count++
    }
    return count
  }

  /** Announces this engine's shutdown. A client then switches to another gateway. */
  announceShutdown(): void {
    if (this.#open) this.#outgoing.addAbort(SHUTDOWN_HANDLE, 'elsewhere')
  }

  /** Tells a worker of this node to start no further steps. */
  handOverSteps(): void {
    if (this.#hello.handsOver === true && !this.isRemote && !this.isClient) this.announceShutdown()
  }

  /** Removes the attempt from this connection without aborting it. */
  detach(attempt: Attempt<R>): void {
    attempt.endedLabel = ''
    if (this.#attempts.delete(attempt.handle)) this.#releaseCredit(attempt.credit, attempt.payloadBytes)
  }

  /** Notifies the client that no engine is tracking the attempt. */
  notifyDetached(handle: number): void {
    this.#outgoing.updates.u8(MESSAGE.left)
    this.#outgoing.updates.varuint(handle)
  }

  queryAttempts(query: AttemptQuery): void {
    writeReconciliation(this.#outgoing.updates, query)
  }

  computesCosts(handler: string): boolean {
    return this.#open && this.#hello.costs === true && hasComputedCost(this.#credits.get(handler)?.limit)
  }

  /** Calls `answer` once. The answer is null if the connection closes first. */
  askCosts(query: RunCostQuery, answer: (costs: RunCostAnswer) => void): void {
    this.#costQueries.set(++this.#lastCostQuery, answer)
    writeCostQuery(this.#outgoing.updates, this.#lastCostQuery, query)
  }

  #endCostQuery(id: number, costs: RunCostAnswer): void {
    const answer = this.#costQueries.get(id)
    this.#costQueries.delete(id)
    answer?.(costs)
  }

  /** Sends a workflow step update to the attempt's handler. */
  sendStepUpdate(handle: number, bytes: Uint8Array): void {
    this.#outgoing.updates.u8(MESSAGE.news)
    this.#outgoing.updates.varuint(handle)
    this.#outgoing.updates.lenBytes(bytes)
  }

  takeOutgoing(out: ByteWriter): void {
    this.#outgoing.take(out, this.#hello)
  }

  /** Returns true if the worker may have invoked the attempt's handler. */
  mayHaveBegun({ isSent, isStarted, resume }: Attempt<R>): boolean {
    return resume !== undefined || (isSent && (isStarted || this.#hello.tellsStarts !== true))
  }

  /** Called when the channel has closed. Safe to call twice. */
  closed(death?: string): void {
    if (!this.#open) return
    this.#open = false
    this.#window = 0
    for (const id of this.#costQueries.keys()) this.#endCostQuery(id, null)
    this.#host.closed(this, death)
  }

  /** Discards the connection's state after all of its attempts have ended. */
  clear(): void {
    this.#registrations = []
    this.#credits.clear()
    this.#attempts.clear()
    this.#outgoing.clear()
  }

  #onHello(hello: Hello): void {
    if (!this.#open) return
    const changedHandlers = this.isRemote ? handlersOfChangedClients(this.#registrations, hello.seats) : []
    for (const [handler, each] of hello.handlers.entries()) {
      const { name, window, gone: isGone = false, limit, defaults, version = 1, number = 1 } = each
      const known = this.#credits.get(name)
      const declared = {
        window: isGone ? 0 : Math.min(window, ATTEMPTS_PER_WORKER_MAX),
        isGone,
        limit,
        defaults,
        version,
        number,
        hasSteps: each.hasSteps === true,
      }
      const isSame = known?.isGone === false && known.version === version && known.number === number
      if (!isGone && !isSame) this.#host.handlerChanged(name)
      if (isGone && known?.isGone === false) changedHandlers.push(name)
      if (known === undefined)
        this.#credits.set(name, { worker: this, handler, usage: this.#usageOf(name), ...declared })
      else if (known.handler === handler) Object.assign(known, declared)
      else
        throw new CorruptBytes(
          `a worker changed the index of handler "${name}" from ${known.handler} to ${handler}`,
        )
    }
    const name = typeof hello.worker === 'string' ? hello.worker.slice(0, WORKER_NAME_CHARS_MAX) : ''
    // An engine announces its own ID instead of a process name, unless it has exactly one worker.
    const worker = this.isRemote && ENGINE_ID_PATTERN.test(name) ? '' : name
    if (worker !== this.#name.worker) this.#name = { node: this.#name.node, worker }
    this.#window = Math.min(hello.window, ATTEMPTS_PER_WORKER_MAX)
    this.#hello = hello
    this.#registrations = hello.seats ?? []
    this.wasClient ||= this.isClient
    if (hello.commands !== undefined || this.#allowlists !== undefined) this.#setAllowlists(hello.commands)
    this.#host.onHello(this)
    for (const name of changedHandlers) this.#host.workersChanged(name)
  }

  #setAllowlists(announced: AnnouncedAllowlists = {}): void {
    const lists = Object.entries(announced)
    const known = this.#allowlists
    if (known?.size === lists.length && lists.every(([queue, list]) => known.get(queue)?.encoded === list))
      return
    this.#allowlists = new Map(lists.map(([queue, list]) => [queue, new CommandAllowlist(list)]))
    this.#host.allowlistChanged()
  }

  /**
   * Returns the usage counter for a handler name. Names on a peer engine never share one, because they may belong to
   * different workers.
   */
  #usageOf(name: string): CreditUsage {
    const plain = this.isRemote ? undefined : this.#credits.get(handlerOf(name))
    return plain?.usage ?? { used: 0 }
  }

  #readAssignedWorker(reader: ByteReader): void {
    const attempt = this.#attempts.get(reader.varuint())
    const worker = reader.utf8(NAME_BYTES_MAX).slice(0, WORKER_NAME_CHARS_MAX)
    if (attempt === undefined || !attempt.isSent || attempt.endedLabel !== undefined || !this.isRemote) return
    attempt.run.by = { node: this.#name.node, worker }
  }

  #readStarted(reader: ByteReader): void {
    const attempt = this.#attempts.get(reader.varuint())
    const at = reader.f64()
    if (!isTimestamp(at)) throw new CorruptBytes(`a worker reported the invalid start time ${at}`)
    if (attempt === undefined || !attempt.isSent || attempt.isStarted || attempt.endedLabel !== undefined)
      return
    attempt.isStarted = true
    this.#host.started(attempt, at)
  }

  #readOutcomes(reader: ByteReader): void {
    const count = reader.varuint()
    if (count > ITEMS_PER_MESSAGE_MAX)
      throw new CorruptBytes(`a message has ${count} outcomes (the limit is ${ITEMS_PER_MESSAGE_MAX})`)
    for (let i = 0; i < count; i++) {
      const outcome = readOutcome(reader)
      const { handle, startedAt, endedAt } = outcome
      if (!isTimestamp(startedAt) || !isTimestamp(endedAt)) {
        throw new CorruptBytes(`an outcome has an invalid start time (${startedAt}) or end time (${endedAt})`)
      }
      const attempt = this.#attempts.get(handle)
      if (attempt === undefined || !attempt.isSent) this.#unknownOutcomeCount++
      else this.#end(attempt, outcome)
    }
  }

  #end(attempt: Attempt<R>, outcome: OutcomeMessage): void {
    this.#attempts.delete(attempt.handle)
    this.#releaseCredit(attempt.credit, attempt.payloadBytes)
    this.#host.ended(attempt, outcome)
  }

  #releaseCredit(credit: HandlerCredit<R>, payloadBytes: number): void {
    credit.usage.used--
    this.#inFlightBytes -= payloadBytes
    this.#host.onLoadChanged()
  }
}

function isTimestamp(at: number): boolean {
  return at >= 0 && at <= TIMESTAMP_MAX
}
