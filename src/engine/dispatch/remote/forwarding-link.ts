/**
 * The worker side of a link to another engine. To the peer, this engine looks like one worker with the handlers of all
 * its local workers. The link announces flow-control windows, receives forwarded runs and reports on them.
 *
 * - While the link is open, every run gets exactly one outcome.
 * - A run's progress and log lines precede its outcome.
 * - A hello precedes the outcomes of the same turn, so the owner learns that a handler is gone before it gets the runs
 *   back.
 * - When the link is lost, reporting stops. Running attempts continue until an engine resumes them (detached-runs.ts). The
 *   queries that locate those attempts pass through this link (attempt-reconciler.ts).
 */

import { InvariantError } from '../../../errors.ts'
import { type ByteReader, ByteWriter, CorruptBytes } from '../../../lib/bytes.ts'
import { ChurnMap } from '../../../lib/collections/fast-maps.ts'
import { type HandlerLimit, hasComputedCost } from '../../../model/task/controls/limits.ts'
import { STEP_BYTES_MAX } from '../../../model/task/steps/entries.ts'
import {
  type AttemptQuery,
  type AttemptReattachment,
  type ClientRegistration,
  readAttemptQuery,
  readResume,
  writeReconciliation,
} from '../../../model/wire/attempt-reconciliation.ts'
import { ITEMS_PER_MESSAGE_MAX, MESSAGE } from '../../../model/wire/frame.ts'
import { RunAnnotations } from '../../../model/wire/run-annotations.ts'
import {
  type RunCostAnswer,
  type RunCostQuery,
  readCostQuery,
  writeCostAnswer,
} from '../../../model/wire/run-costs.ts'
import { STEPS_MESSAGE_BYTES_MAX } from '../../../model/wire/steps.ts'
import {
  ABORT_REASONS,
  type AbortReason,
  copyOutcome,
  type Hello,
  type HelloHandler,
  type OutcomeMessage,
  outcomeWithoutResult,
  type RunMessage,
  readRun,
  writeExecutingWorker,
  writeStarted,
} from '../../../model/wire/worker-protocol.ts'
import type { Clock } from '../../../ports/clock.ts'
import { type ForwardedAttempt, ForwardedRun, type RunOrigin } from './forwarded-run.ts'

/** Sends a request to the peer, and calls back when its response arrives. */
export type Ping = (responded: () => void) => void

/** The worker side of a link, as seen by the connection to the peer engine. */
export interface LinkWorker {
  /** Called when the link opens or reopens. Queues a hello for the end of the turn. */
  opened(ping: Ping): void
  /**
   * Handles a worker protocol message from the peer. Returns false for other message types. Throws CorruptBytes if the
   * message is malformed.
   */
  handleMessage(type: number, reader: ByteReader): boolean
  /** Appends this turn's messages for the peer: hello, starts, outcomes, progress and log lines. */
  takeOutgoing(out: ByteWriter): void
  /** Called when the link is lost. Stops reporting. Safe to call twice. */
  closed(): void
}

export interface ForwardingLinkHost {
  readonly clock: Pick<Clock, 'monotonic'>
  /** Returns a number that no other forwarded run of this engine has. */
  newRunNumber(): number
  /** Called when the link needs to send a hello at the end of the turn. */
  opened(link: ForwardingLink): void
  closed(link: ForwardingLink): void
  onRunReceived(run: ForwardedRun): void
  /** Called for an incoming run whose attempt this node or a local client has reported. */
  onRunResumed(link: ForwardingLink, run: ForwardedRun, resume: AttemptReattachment): void
  /** Called when the link to the run's owner is lost. */
  onOwnerLost(run: ForwardedRun): void
  /** Answers the peer's attempt query, or forwards it to a local client. */
  forwardQuery(query: AttemptQuery): void
  /** Forwards the peer's cost query to a local worker. */
  forwardCostQuery(query: RunCostQuery, answer: (costs: RunCostAnswer) => void): void
  /** Dequeues or aborts a run that its owner no longer needs. */
  abortRun(run: ForwardedRun, reason: AbortReason): void
  /** Forwards a workflow step update from the run's owner to its handler. */
  forwardStepUpdate(run: ForwardedRun, bytes: Uint8Array): void
  requestTurnEnd(): void
}

/** A handler that was announced to the peer. The peer refers to handlers by their position in the announcement. */
interface AnnouncedHandler {
  readonly name: string
  /** The number of this handler's forwarded runs that have no outcome yet. */
  held: number
}

const NO_LIMITS: ReadonlyMap<string, HandlerLimit> = new Map()
/**
 * A longer gap between the peer's messages may be a stall. An idle link looks the same, so a lower value makes more runs
 * wait for a round trip. The value must be below the time after which an owner gives up on a silent node's runs.
 */
const STALL_MS = 2000

export class ForwardingLink implements LinkWorker, RunOrigin {
  /** The peer's node ID. */
  readonly node: string
  readonly #host: ForwardingLinkHost
  readonly #onOutputReady: (() => void) | undefined
  #open = false
  /** Identifies the current connection, to which the peer's query numbers belong. */
  #closeCount = 0
  #ping: Ping | undefined
  /** When the peer's messages last arrived, and when they last resumed after a gap, in monotonic ms. */
  #receivedAt = 0
  #stallEndedAt = Number.NEGATIVE_INFINITY
  /** When the latest answered ping was sent, in monotonic ms. */
  #confirmedAt = 0
  /** These flags last one turn, so that the link reads the clock once per turn instead of once per message or run. */
  #hasReceived = false
  #hasCheckedForStall = false
  /** The callbacks that share this turn's ping. */
  #pingCallbacks: Array<() => void> | undefined
  /** The runs that have no outcome yet, keyed by the peer's handle. */
  #forwardedRuns = new ChurnMap<number, ForwardedRun>()
  /** The aborted runs that have ended, but whose last steps may not have reached the peer. */
  readonly #stepsInTransit = new Set<ForwardedRun>()
  #handlers: AnnouncedHandler[] = []
  #handlersByName = new Map<string, AnnouncedHandler>()
  #lastHello = ''
  #announcedWindows: ReadonlyMap<string, number> = new Map()
  #announcedRoom = 0
  /** True if the peer had runs here at any time since the last announcement. */
  #isInUse = false
  /** The worker name in the last hello. */
  #worker = ''
  #pendingHello: string | undefined
  readonly #outgoing = new ByteWriter(1024)
  readonly #outcomes = new ByteWriter(1024)
  #outcomeCount = 0
  /** Metadata for the next batch of runs, by handle. */
  readonly #traces = new Map<number, string>()
  readonly #annotations = new RunAnnotations()
  readonly #resumes = new Map<number, AttemptReattachment>()

  constructor(node: string, host: ForwardingLinkHost, ready?: () => void) {
    this.node = node
    this.#host = host
    this.#onOutputReady = ready
  }

  // --- LinkWorker

  opened(ping: Ping): void {
    this.closed()
    this.#ping = ping
    this.#open = true
    this.#receivedAt = this.#confirmedAt = this.#host.clock.monotonic()
    this.#host.opened(this)
    this.#host.requestTurnEnd()
  }

  handleMessage(type: number, reader: ByteReader): boolean {
    this.#hasReceived = true
    if (this.#annotations.read(type, reader)) return true
    if (type === MESSAGE.runs) this.#readRuns(reader)
    else if (type === MESSAGE.trace) {
      if (this.#traces.size >= ITEMS_PER_MESSAGE_MAX)
        throw new CorruptBytes(`more than ${ITEMS_PER_MESSAGE_MAX} trace contexts arrived before their runs`)
      this.#traces.set(reader.varuint(), reader.ascii())
    } else if (type === MESSAGE.resume) {
      if (this.#resumes.size >= ITEMS_PER_MESSAGE_MAX)
        throw new CorruptBytes(
          `the steps of more than ${ITEMS_PER_MESSAGE_MAX} workflows arrived before their runs`,
        )
      this.#resumes.set(...readResume(reader))
    } else if (type === MESSAGE.rollCall)
      this.#host.forwardQuery({ ...readAttemptQuery(reader), asker: this.node })
    else if (type === MESSAGE.costQuery) this.#forwardCostQuery(...readCostQuery(reader))
    else if (type === MESSAGE.abort) {
      const run = this.#forwardedRuns.get(reader.varuint())
      const reason = ABORT_REASONS[reader.u8()] ?? 'cancelled'
      if (run !== undefined) this.#host.abortRun(run, reason)
    } else if (type === MESSAGE.news) {
      const run = this.#forwardedRuns.get(reader.varuint())
      const bytes = reader.lenBytes(STEPS_MESSAGE_BYTES_MAX)
      run?.reports.acknowledgeSteps(bytes)
      if (run !== undefined) this.#host.forwardStepUpdate(run, bytes)
    } else return false
    this.#host.requestTurnEnd()
    return true
  }

  takeOutgoing(out: ByteWriter): void {
    if (!this.#open) return
    this.#pingCallbacks = undefined
    if (this.#pendingHello !== undefined) {
      out.u8(MESSAGE.hello)
      out.utf8(this.#pendingHello)
      this.#pendingHello = undefined
    }
    this.#flushOutcomes()
    if (this.#outgoing.position === 0) return
    out.bytes(this.#outgoing.view())
    this.#outgoing.reset()
  }

  closed(): void {
    if (!this.#open) return
    this.#open = false
    this.#closeCount++
    this.#pingCallbacks = undefined
    const forwardedRuns = [...this.#forwardedRuns.values(), ...this.#stepsInTransit]
    this.#forwardedRuns.clear()
    this.#stepsInTransit.clear()
    this.#handlers = []
    this.#handlersByName.clear()
    this.#lastHello = ''
    this.#pendingHello = undefined
    this.#annotations.clear()
    this.#traces.clear()
    this.#resumes.clear()
    this.#outgoing.reset()
    this.#outcomes.reset()
    this.#outcomeCount = 0
    for (const run of forwardedRuns) {
      run.origin = undefined
      this.#host.onOwnerLost(run)
    }
    this.#host.closed(this)
    this.#host.requestTurnEnd()
  }

  // --- Used by ForwardedRuns

  /** The forwarded runs that have no outcome yet. */
  get forwardedRuns(): Iterable<ForwardedRun> {
    return this.#forwardedRuns.values()
  }

  get held(): number {
    return this.#forwardedRuns.size
  }

  inFlightCountOf(name: string): number {
    return this.#handlersByName.get(name)?.held ?? 0
  }

  /**
   * Whether the peer must learn of a change in load. A peer that forwards no runs needs only rough windows, because its
   * first run brings it exact ones. Otherwise, every busy node would keep sending hellos to every other node.
   */
  needsUpdate(windows: ReadonlyMap<string, number>, room: number): boolean {
    if (this.#isInUse || differsWidely(room, this.#announcedRoom)) return true
    for (const [name, window] of windows)
      if (differsWidely(window, this.#announcedWindows.get(name) ?? 0)) return true
    return false
  }

  /**
   * Queues a hello with the local workers' windows and limits, if anything has changed. A previously announced handler
   * that is missing from `windows` is marked as gone.
   */
  announce(
    worker: string,
    windows: ReadonlyMap<string, number>,
    room: number,
    limits: ReadonlyMap<string, HandlerLimit> = NO_LIMITS,
    loads?: ReadonlyMap<string, Pick<HelloHandler, 'version' | 'number' | 'defaults' | 'hasSteps'>>,
    seats: readonly ClientRegistration[] = [],
    commands?: Hello['commands'],
  ): void {
    this.#announcedWindows = windows
    this.#announcedRoom = room
    this.#isInUse = this.held > 0
    // The peer can resume an attempt only if the hello lists its handler.
    const registered = seats.flatMap(({ node, handlers }) => (node === undefined ? [] : handlers))
    for (const name of [...windows.keys(), ...limits.keys(), ...registered]) this.#ensureHandler(name)
    let sum = 0
    const handlers = this.#handlers.map(({ name }): HelloHandler => {
      const window = windows.get(name)
      sum += window ?? 0
      const limit = limits.get(name)
      const { version = 1, number = 1, defaults, hasSteps } = loads?.get(name) ?? {}
      const stated = {
        ...(limit === undefined ? {} : { limit }),
        ...(defaults === undefined ? {} : { defaults }),
        ...(version + number > 2 ? { version, number } : {}),
        ...(hasSteps && { hasSteps }),
      }
      return window === undefined ? { name, window: 0, gone: true, ...stated } : { name, window, ...stated }
    })
    const window = Math.min(ITEMS_PER_MESSAGE_MAX, sum, this.held + room)
    const wants = {
      events: false,
      traces: true,
      tenants: true,
      meta: true,
      rounds: true,
      commands,
      costs: [...limits.values()].some(hasComputedCost) || undefined,
      ...(seats.length > 0 && { seats }),
    } as const
    const text = JSON.stringify({ worker, window, handlers, running: [], ...wants } satisfies Hello)
    if (text === this.#lastHello) return
    this.#lastHello = text
    this.#worker = worker
    this.#pendingHello = text
  }

  /** Sends a list of attempts to the peer, after any earlier outcomes. */
  sendAttemptList(query: AttemptQuery, attempts: string): void {
    this.#flushOutcomes()
    writeReconciliation(this.#outgoing, { ...query, asker: '' }, attempts)
    this.#host.requestTurnEnd()
  }

  #forwardCostQuery(id: number, query: RunCostQuery): void {
    const closeCount = this.#closeCount
    this.#host.forwardCostQuery(query, costs => {
      if (!this.#open || closeCount !== this.#closeCount) return
      writeCostAnswer(this.#outgoing, id, costs)
      this.#host.requestTurnEnd()
    })
  }

  #ensureHandler(name: string): AnnouncedHandler {
    let handler = this.#handlersByName.get(name)
    if (handler === undefined) {
      handler = { name, held: 0 }
      this.#handlers.push(handler)
      this.#handlersByName.set(name, handler)
    }
    return handler
  }

  /** Calls `ready` if this turn produced messages for the peer. */
  endTurn(): void {
    if (this.#hasReceived) this.#checkForStall()
    this.#hasReceived = this.#hasCheckedForStall = false
    const isNothing =
      this.#pendingHello === undefined && this.#outcomeCount === 0 && this.#outgoing.position === 0
    if (!isNothing) this.#onOutputReady?.()
  }

  // --- RunOrigin

  afterRoundTrip(done: () => void): void {
    if (this.#pingCallbacks !== undefined) return void this.#pingCallbacks.push(done)
    const callbacks = [done]
    this.#pingCallbacks = callbacks
    const sentAt = this.#host.clock.monotonic()
    this.#ping?.(() => {
      this.#confirmedAt = sentAt
      // The loopback link responds within the turn.
      if (this.#pingCallbacks === callbacks) this.#pingCallbacks = undefined
      for (const callback of callbacks) callback()
    })
  }

  followsStall(): boolean {
    this.#checkForStall()
    return this.#confirmedAt < this.#stallEndedAt
  }

  /** Runs are dispatched at the end of a turn, so this also detects a suspension after the turn's messages were read. */
  #checkForStall(): void {
    if (this.#hasCheckedForStall) return
    this.#hasCheckedForStall = true
    const now = this.#host.clock.monotonic()
    if (now - this.#receivedAt > STALL_MS) this.#stallEndedAt = now
    if (this.#hasReceived) this.#receivedAt = now
  }

  reportWorker(run: ForwardedRun, worker: string): void {
    writeExecutingWorker(this.#outgoing, run.remoteHandle, worker)
    this.#host.requestTurnEnd()
  }

  started(run: ForwardedRun, at: number): void {
    writeStarted(this.#outgoing, run.remoteHandle, at)
    this.#host.requestTurnEnd()
  }

  progress(run: ForwardedRun, json: string): void {
    this.#writeJsonReport(MESSAGE.progress, run, json)
  }

  log(run: ForwardedRun, json: string): void {
    this.#writeJsonReport(MESSAGE.log, run, json)
  }

  reportSteps(run: ForwardedRun, bytes: Uint8Array): void {
    this.#outgoing.u8(MESSAGE.steps)
    this.#outgoing.varuint(run.remoteHandle)
    this.#outgoing.lenBytes(bytes)
    // Flush early, because large step results from many runs could exceed the frame size.
    if (this.#outgoing.position > STEP_BYTES_MAX) this.#onOutputReady?.()
    this.#host.requestTurnEnd()
  }

  reportOutcome(run: ForwardedRun, outcome: OutcomeMessage): void {
    const { remoteHandle } = run
    if (this.#forwardedRuns.get(remoteHandle) !== run)
      throw new InvariantError(
        `the outcome of forwarded run ${remoteHandle} of handler "${run.name}" was reported twice or to the wrong node`,
      )
    this.#untrackRun(run)
    run.origin = undefined
    if (run.abandon !== undefined && run.reports.hasUnacknowledgedSteps) {
      this.#stepsInTransit.add(run)
      this.afterRoundTrip(() => this.#stepsInTransit.delete(run))
    }
    copyOutcome(this.#outcomes, remoteHandle, outcome)
    if (++this.#outcomeCount === ITEMS_PER_MESSAGE_MAX) this.#flushOutcomes()
    this.#host.requestTurnEnd()
  }

  #untrackRun(run: ForwardedRun): void {
    this.#forwardedRuns.delete(run.remoteHandle)
    const handler = this.#handlersByName.get(run.name)
    if (handler === undefined || handler.held <= 0)
      throw new InvariantError(
        `a forwarded run of handler "${run.name}" ended, but the count of such runs is ${handler?.held}`,
      )
    handler.held--
  }

  #writeJsonReport(type: number, run: ForwardedRun, json: string): void {
    this.#outgoing.u8(type)
    this.#outgoing.varuint(run.remoteHandle)
    this.#outgoing.utf8(json)
    this.#host.requestTurnEnd()
  }

  #flushOutcomes(): void {
    if (this.#outcomeCount === 0) return
    this.#outgoing.u8(MESSAGE.outcomes)
    this.#outgoing.varuint(this.#outcomeCount)
    this.#outgoing.bytes(this.#outcomes.view())
    this.#outcomes.reset()
    this.#outcomeCount = 0
  }

  #readRuns(reader: ByteReader): void {
    const count = reader.varuint()
    if (count > ITEMS_PER_MESSAGE_MAX)
      throw new CorruptBytes(`a message has ${count} runs (the limit is ${ITEMS_PER_MESSAGE_MAX})`)
    for (let i = 0; i < count; i++) {
      const message = readRun(reader)
      const { handle } = message
      this.#acceptRun(message)
      // The other entries belong to a later `runs` message of the same frame.
      if (this.#traces.size > 0) this.#traces.delete(handle)
      if (this.#resumes.size > 0) this.#resumes.delete(handle)
    }
  }

  #acceptRun(message: RunMessage): void {
    if (!this.#open) return
    const handler = this.#handlers[message.handler]
    if (handler === undefined) {
      throw new CorruptBytes(
        `a run refers to handler index ${message.handler}, but only ${this.#handlers.length} handlers were announced`,
      )
    }
    if (this.#forwardedRuns.has(message.handle))
      throw new CorruptBytes(`the run with handle ${message.handle} was received twice`)
    this.#isInUse = true
    const annotated = this.#annotations.attach(message)
    const run = new ForwardedRun(
      this.#host.newRunNumber(),
      handler.name,
      annotated,
      this,
      this.#worker,
      this.#traces.get(message.handle),
    )
    this.#forwardedRuns.set(message.handle, run)
    handler.held++
    const resume = this.#resumes.get(message.handle)
    if (resume !== undefined) this.#host.onRunResumed(this, run, resume)
    else if (this.held > ITEMS_PER_MESSAGE_MAX) this.reportOutcome(run, outcomeWithoutResult(0, 'unstarted'))
    else this.#host.onRunReceived(run)
  }

  /**
   * Continues an attempt of this node's own workers under the handle of `placeholder`, which is the run that the peer has just
   * sent. `lines` is the number of log lines that the peer already has.
   */
  resume(placeholder: ForwardedRun, attempt: ForwardedAttempt, lines: number): void {
    const { remoteHandle } = placeholder
    const { run, outcome } = attempt
    attempt.reports?.replay(this.#outgoing, remoteHandle, this.#host.clock.monotonic(), lines)
    if (run === undefined) return this.reportOutcome(placeholder, outcome as OutcomeMessage)
    attempt.remoteHandle = remoteHandle
    run.origin = this
    // A replaced task can have another handler than its running attempt.
    this.#untrackRun(placeholder)
    this.#ensureHandler(run.name).held++
    this.#forwardedRuns.set(remoteHandle, run)
    run.reportWorker()
    // Workflow messages may have arrived for the run while it was detached.
    const news = placeholder.stepUpdate
    if (news !== undefined) this.#host.forwardStepUpdate(run, news)
  }
}

/** True if one capacity is at least twice the other. That includes every change to or from zero. */
function differsWidely(a: number, b: number): boolean {
  return a !== b && (a >= 2 * b || b >= 2 * a)
}
