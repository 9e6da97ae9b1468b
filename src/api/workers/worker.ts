/**
 * The worker's side of the worker protocol (model/wire/worker-protocol.ts). It announces handlers and their
 * flow-control windows, starts runs within each handler's concurrency, and sends outcomes in batches.
 *
 * The engine sends runs ahead, so that the worker never waits for it. The amount depends on the handler's speed
 * (prefetch.ts), and stalled runs are returned. A run occupies its slot until the handler returns, even after a timeout
 * or cancellation. A late outcome produces only an event.
 *
 * The worker shares the application's thread, so it yields to the event loop after SLICE_MS.
 */

import { type ByteReader, ByteWriter } from '../../lib/bytes.ts'
import { Deque } from '../../lib/deque.ts'
import { HandleMap } from '../../lib/fast-maps.ts'
import type { HandlerLimit } from '../../model/task/limits.ts'
import { labelled, processLabel, TENANT_BYTES_MAX } from '../../model/task/policy-text.ts'
import { STEP_BYTES_MAX } from '../../model/task/steps/entries.ts'
import { MESSAGE } from '../../model/wire/frame.ts'
import { STEPS_MESSAGE_MAX } from '../../model/wire/steps.ts'
import {
  ABORT_REASONS,
  type AbortReason,
  type Hello,
  LEAVES,
  type OutcomeKind,
  type RunMessage,
  readRun,
  writeOutcome,
  writeStarted,
} from '../../model/wire/worker-protocol.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Random } from '../../ports/random.ts'
import type { EngineLink, LinkUser } from '../engine-link.ts'
import {
  type AddedHandler,
  type Executor,
  type ExecutorHost,
  HandlerRun,
  type RunHost,
  type StepsOfRuns,
} from '../handlers/run.ts'
import { RunSpans, tracing } from '../handlers/tracing.ts'
import { Prefetch } from './prefetch.ts'

interface Handler {
  added: AddedHandler
  readonly prefetch: Prefetch
  running: number
  /** When the latest run began, epoch ms. */
  startedAt: number
  readonly waiting: Deque<RunMessage>
  /** Guards against reentry while this handler's waiting runs are being started. */
  starting: boolean
  /** True if other workers have taken over this handler. */
  isReleased: boolean
}

/** The clock methods that a worker uses. */
export type WorkerClock = Pick<Clock, 'now' | 'monotonic' | 'defer' | 'setTimer'>

export interface WorkerOptions {
  readonly worker: string
  /** Maximum number of attempts that this worker holds, either running or prefetched. */
  readonly window: number
  readonly concurrency: number
  /** The worker also runs tasks that require one of these labels. */
  readonly labels?: readonly string[] | undefined
  /**
   * Reports each start before invoking the handler, which might crash the worker. Costs one message per run unless
   * `noteStart` is set.
   */
  readonly tellsStarts?: true | undefined
  /** Records a start without a message, in a place that the engine reads if this worker dies. */
  readonly noteStart?: ((handle: number, at: number) => void) | undefined
  /** How long a run may continue after an abort before the worker is terminated. Undefined means no limit. */
  readonly graceMs?: number | undefined
}

/** Prefetched runs are returned if their handler has not started a run for this long. */
const STALLED_MS = 100
/** How long the worker keeps starting runs before it yields to the event loop. */
const SLICE_MS = 2

export class Worker implements LinkUser, ExecutorHost {
  readonly #link: EngineLink
  readonly #options: WorkerOptions
  readonly #host: RunHost
  readonly #clock: WorkerClock
  readonly #handlers: Handler[] = []
  /** Queue names, indexed by the handler number in the protocol. A handler has an extra name for each label. */
  readonly #names: Array<{ readonly name: string; readonly handler: Handler }> = []
  readonly #byName = new Map<string, Handler>()
  /** Mesh-wide limits, by handler name. */
  readonly #limits = new Map<string, HandlerLimit>()
  /** The tenants of the runs in the next `runs` message, by run handle. */
  readonly #tenants = new Map<number, string>()
  /** The runs that have been passed to executors, by run handle. */
  readonly #runs = new HandleMap<HandlerRun>()
  readonly #outcomes = new ByteWriter(16 * 1024)
  #outcomeCount = 0
  readonly #other = new ByteWriter(1024)
  #helloDue = false
  #events = false
  /** While draining, incoming runs are returned immediately. */
  #draining = false
  #handsOver = false
  /** Receives warnings about handlers. They also appear in the log of the run. */
  onWarning: ((line: string) => void) | undefined
  #window: number
  #sliceFrom = Number.NEGATIVE_INFINITY
  #deferred = false
  /** The index of the handler that goes first in the next time slice (round-robin). */
  #turn = 0
  /** The number of prefetched runs across all handlers. */
  #waitingCount = 0
  readonly #spans = new RunSpans()
  #looksForStalled = false
  #whenIdle: (() => void) | undefined

  constructor(
    ports: { link: EngineLink; clock: WorkerClock; random: Pick<Random, 'float'> },
    options: WorkerOptions,
    tasks: Pick<RunHost, 'followUp' | 'owned'> & Pick<StepsOfRuns, 'child'>,
  ) {
    this.#link = ports.link
    this.#clock = ports.clock
    this.#options = options
    this.#window = options.window
    this.#host = {
      progress: (handle, json) => this.#tell(MESSAGE.progress, handle, json),
      log: (handle, json) => {
        this.#tell(MESSAGE.log, handle, json)
        // Flush now, because the handler may be about to crash this worker and the log line may explain why.
        if (options.tellsStarts === true) this.#link.flush()
      },
      followUp: (run, task, index, step) => tasks.followUp(run, task, index, step),
      owned: run => tasks.owned(run),
      now: () => ports.clock.now(),
      steps: {
        say: ({ message }, bytes) => this.#say(message.handle, bytes),
        child: (...child) => tasks.child(...child),
        leave: run => this.ended(run, 'waiting', undefined, true),
        failed: (run, error) => this.ended(run, 'fatal', error, true),
        // A handover replays the handler, which would repeat the code of an at-most-once run outside its steps.
        handsOver: (run, isRequested) =>
          (this.#handsOver || isRequested) && run.message.isOnce !== true && !this.#isBroadcast(run),
        warn: line => this.onWarning?.(line),
        random: () => ports.random.float(),
        defer: callback => ports.clock.defer(callback),
        setTimer: (ms, callback) => ports.clock.setTimer(ms, callback),
      },
    }
  }

  /** Adds or replaces a handler. `hasBroadcasts` also registers a queue for tasks that target only this process. */
  add(
    name: string,
    executor: Executor,
    concurrency = this.#options.concurrency,
    version = 1,
    hasBroadcasts = false,
  ): void {
    const known = this.#byName.get(name)
    const added: AddedHandler = { name, executor, version, number: (known?.added.number ?? 0) + 1 }
    if (known !== undefined) {
      known.added = added
      known.isReleased = false
      known.prefetch.restart(concurrency)
      this.#startWaiting(known)
    } else {
      const waiting = new Deque<RunMessage>()
      const prefetch = new Prefetch(concurrency)
      const handler: Handler = {
        added,
        prefetch,
        running: 0,
        startedAt: 0,
        waiting,
        starting: false,
        isReleased: false,
      }
      this.#handlers.push(handler)
      for (const label of new Set([undefined, ...(this.#options.labels ?? [])]))
        this.#names.push({ name: labelled(name, label), handler })
      this.#byName.set(name, handler)
    }
    const own = labelled(name, processLabel(this.#options.worker))
    if (hasBroadcasts && !this.#names.some(each => each.name === own))
      this.#names.push({ name: own, handler: this.#byName.get(name) as Handler })
    this.announce()
  }

  /** Sets a handler's mesh-wide limit, which is sent in the next hello message. */
  limit(name: string, limit: HandlerLimit | undefined): void {
    if (limit === undefined) this.#limits.delete(name)
    else this.#limits.set(name, limit)
  }

  /** Sets a fixed capacity for this executor's handler, including runs in flight, and disables prefetching. */
  setCapacity(executor: Executor, capacity: number): void {
    const handler = this.#handlers.find(({ added }) => added.executor === executor)
    // The handler has been replaced.
    if (handler === undefined) return
    handler.prefetch.fix(capacity)
    this.#returnBeyond(handler, capacity)
    this.#startWaiting(handler)
    this.announce()
  }

  /** Sets the total and per-handler windows explicitly, without prefetching. Used for HTTP polling workers. */
  allow(window: number, capacities: ReadonlyMap<string, number>): void {
    this.#window = window
    for (const { added, prefetch } of this.#handlers) prefetch.fix(capacities.get(added.name) ?? 0)
    this.#sliceFrom = this.#clock.monotonic()
    this.#startAll()
    this.announce()
  }

  /** Hands a handler over to other workers of this node. Runs in flight continue here. */
  release(name: string): void {
    if (!this.#byName.has(name)) this.add(name, NOWHERE)
    const handler = this.#byName.get(name) as Handler
    handler.isReleased = true
    this.#returnWaiting(handler)
    handler.added.executor.release?.()
    this.announce()
  }

  /** Returns unstarted runs to the engine and accepts no more, because the node is closing. */
  drain(): void {
    this.#draining = true
    for (const handler of this.#handlers) {
      this.#returnWaiting(handler)
      handler.added.executor.release?.()
    }
  }

  /** Runs start no further step here, and continue in another process. */
  handOverSteps(): void {
    this.#handsOver = true
  }

  /** Returns true for a broadcast run, which no other process could continue. */
  #isBroadcast({ name, message }: HandlerRun): boolean {
    return this.#names[message.handler]?.name === labelled(name, processLabel(this.#options.worker))
  }

  /** Resolves once this worker has no running or prefetched runs. */
  idle(): Promise<void> {
    return new Promise(resolve => {
      this.#whenIdle = resolve
      this.#lookIfIdle()
    })
  }

  /** True if any run in flight has written a log line. */
  get hasLogged(): boolean {
    return [...this.#runs.values()].some(run => run.hasLogged)
  }

  /** Schedules a hello message, after the handlers or the subscription to run events have changed. */
  announce(events = this.#events): void {
    this.#events = events
    this.#helloDue = true
    this.#link.flushSoon()
  }

  message(type: number, reader: ByteReader): boolean {
    if (type === MESSAGE.trace) this.#spans.came(reader.varuint(), reader.ascii())
    else if (type === MESSAGE.tenant) this.#tenants.set(reader.varuint(), reader.utf8(TENANT_BYTES_MAX))
    else if (type === MESSAGE.runs) {
      const count = reader.varuint()
      for (let i = 0; i < count; i++) this.#take(readRun(reader))
      this.#tenants.clear()
      this.#sliceFrom = this.#clock.monotonic()
      this.#startAll()
      if (this.#waitingCount > 0) this.#lookForStalled()
    } else if (type === MESSAGE.abort) {
      const handle = reader.varuint()
      this.#abort(handle, ABORT_REASONS[reader.u8()] ?? 'cancelled')
    } else if (type === MESSAGE.news) {
      const run = this.#runs.get(reader.varuint())
      const bytes = reader.lenBytes(STEPS_MESSAGE_MAX)
      if (run?.hasSteps === true) run.steps.news(bytes)
    } else return false
    return true
  }

  flush(out: ByteWriter): void {
    if (this.#helloDue) {
      this.#helloDue = false
      out.u8(MESSAGE.hello)
      out.utf8(JSON.stringify(this.#hello()))
    }
    // Send logs and progress first, because the engine forgets an attempt once it has the outcome.
    if (this.#other.position > 0) {
      out.bytes(this.#other.view())
      this.#other.reset()
    }
    if (this.#outcomeCount > 0) {
      out.u8(MESSAGE.outcomes)
      out.varuint(this.#outcomeCount)
      out.bytes(this.#outcomes.view())
      this.#outcomes.reset()
      this.#outcomeCount = 0
    }
  }

  /** Aborts all handlers when the engine disconnects. Their outcomes are discarded. */
  closed(): void {
    for (const handle of this.#runs.keys()) this.#abort(handle, 'closing')
  }

  // --- ExecutorHost

  started(run: HandlerRun): void {
    const { handle, handler, wantsStarted } = run.message
    run.startedAt = this.#clock.now()
    this.#handlerAt(handler).startedAt = run.startedAt
    const { tellsStarts, noteStart } = this.#options
    if (wantsStarted || (tellsStarts === true && noteStart === undefined))
      writeStarted(this.#other, handle, run.startedAt)
    // Flush earlier outcomes before invoking the handler, because it may crash this thread.
    if (tellsStarts === true) this.#link.flush()
    else if (wantsStarted) this.#link.flushSoon()
    noteStart?.(handle, run.startedAt)
  }

  ended(run: HandlerRun, kind: OutcomeKind, body: string | undefined, isAsync: boolean): void {
    const { handle, handler: index } = run.message
    // A suspended handler can still return if it did not await its wait. Ignore that second outcome.
    if (this.#runs.get(handle) !== run) return
    const followUps = run.end()
    const wasEntered = kind !== 'unstarted' && kind !== 'lost'
    const endedAt = wasEntered ? this.#clock.now() : 0
    const startedAt = wasEntered ? run.startedAt : 0
    this.#outcome(handle, kind, startedAt, endedAt, body, kind === 'completed' ? followUps : NOTHING)
    this.#runs.delete(handle)
    this.#spans.ended(handle, kind, body)
    const handler = this.#handlerAt(index)
    const { prefetch } = handler
    handler.running--
    const before = prefetch.window
    if (wasEntered && prefetch.ended(endedAt - startedAt, isAsync)) {
      this.announce()
      if (prefetch.window < before) this.#returnBeyond(handler, prefetch.window)
    }
    this.#startWaiting(handler)
    this.#lookIfIdle()
  }

  #lookIfIdle(): void {
    if (this.#runs.size === 0 && this.#waitingCount === 0) this.#whenIdle?.()
  }

  #returnWaiting({ waiting }: Handler): void {
    for (const { handle } of waiting) this.#returnUnstarted(handle)
    this.#waitingCount -= waiting.length
    waiting.clear()
  }

  #handlerAt(index: number): Handler {
    return this.#names[index]?.handler as Handler
  }

  #hello(): Hello {
    const { worker, tellsStarts, graceMs } = this.#options
    return {
      worker,
      window: this.#window,
      ...(tellsStarts === true ? { tellsStarts, graceMs } : {}),
      // A window of 0 tells the engine that the handler exists, even while none of its dedicated workers is alive.
      handlers: this.#names.map(({ name, handler: { added, prefetch, isReleased } }) => ({
        name,
        window: isReleased ? 0 : prefetch.window,
        limit: this.#limits.get(added.name),
        ...(added.version > 1 ? { version: added.version } : {}),
        ...(added.number > 1 ? { number: added.number } : {}),
      })),
      running: this.#runs.keys(),
      events: this.#events,
      ...(this.#spans.areMade ? { traces: true } : {}),
      tenants: true,
      handsOver: true,
    }
  }

  #take(message: RunMessage): void {
    const handler = this.#names[message.handler]?.handler
    if (handler === undefined || handler.isReleased || this.#draining) this.#returnUnstarted(message.handle)
    else {
      const tenant = this.#tenants.size === 0 ? undefined : this.#tenants.get(message.handle)
      handler.waiting.push(tenant === undefined ? message : { ...message, tenant })
      this.#waitingCount++
    }
  }

  #returnUnstarted(handle: number): void {
    this.#spans.ended(handle, 'unstarted')
    this.#outcome(handle, 'unstarted', 0, 0, undefined, NOTHING)
  }

  #startAll(): void {
    const { length } = this.#handlers
    for (let i = 0; i < length; i++) {
      const at = (this.#turn + i) % length
      if (this.#startWaiting(this.#handlers[at] as Handler)) continue
      this.#turn = at + 1
      return
    }
  }

  /** Starts waiting runs up to the handler's concurrency. Returns false if the time slice ran out. */
  #startWaiting(handler: Handler): boolean {
    // A synchronous handler reenters this method through `ended()`.
    if (handler.starting) return true
    handler.starting = true
    try {
      while (handler.running < handler.prefetch.concurrency && handler.waiting.length > 0) {
        if (this.#sliceIsOver()) return false
        this.#waitingCount--
        this.#start(handler, handler.waiting.shift() as RunMessage)
      }
      return true
    } finally {
      handler.starting = false
    }
  }

  #sliceIsOver(): boolean {
    if (this.#deferred) return true
    if (this.#clock.monotonic() - this.#sliceFrom < SLICE_MS) return false
    this.#deferred = true
    this.#clock.defer(() => {
      this.#deferred = false
      this.#sliceFrom = this.#clock.monotonic()
      this.#startAll()
    })
    return true
  }

  #start(handler: Handler, message: RunMessage): void {
    const { added } = handler
    const { executor } = added
    const run = new HandlerRun(added, message, this.#host)
    this.#runs.set(message.handle, run)
    handler.running++
    const spans = tracing()
    if (spans === undefined) executor.start(run, this)
    else this.#spans.start(spans, run, () => executor.start(run, this))
  }

  /**
   * Returns the runs that exceed the window. They are returned in reverse, because the engine puts each at the front of
   * its queue.
   */
  #returnBeyond(handler: Handler, window: number): void {
    const { waiting } = handler
    const kept = Math.max(0, window - handler.running)
    if (waiting.length <= kept) return
    const messages = [...waiting]
    waiting.clear()
    for (const message of messages.slice(0, kept)) waiting.push(message)
    for (const { handle } of messages.slice(kept).reverse()) this.#returnUnstarted(handle)
    this.#waitingCount -= messages.length - kept
  }

  #lookForStalled(): void {
    if (this.#looksForStalled) return
    this.#looksForStalled = true
    this.#clock.setTimer(STALLED_MS, () => {
      this.#looksForStalled = false
      const now = this.#clock.now()
      for (const handler of this.#handlers) {
        const { waiting, prefetch, running, startedAt } = handler
        if (waiting.length === 0 || running < prefetch.concurrency || Math.abs(now - startedAt) < STALLED_MS)
          continue
        prefetch.stalled()
        this.announce()
        this.#returnBeyond(handler, 0)
      }
      if (this.#waitingCount > 0) this.#lookForStalled()
    })
  }

  #outcome(
    handle: number,
    kind: OutcomeKind,
    startedAt: number,
    endedAt: number,
    body: string | undefined,
    followUps: readonly Uint8Array[],
  ): void {
    writeOutcome(this.#outcomes, handle, kind, startedAt, endedAt, body, followUps)
    this.#outcomeCount++
    this.#link.flushSoon()
  }

  #abort(handle: number, reason: AbortReason): void {
    if (handle === LEAVES) return this.handOverSteps()
    const run = this.#runs.get(handle)
    if (run !== undefined) return run.handler.executor.abort(run, reason)
    for (const handler of this.#handlers) {
      const waiting = [...handler.waiting]
      if (!waiting.some(message => message.handle === handle)) continue
      handler.waiting.clear()
      for (const message of waiting) if (message.handle !== handle) handler.waiting.push(message)
      this.#waitingCount--
      this.#returnUnstarted(handle)
    }
  }

  #say(handle: number, bytes: Uint8Array): void {
    this.#other.u8(MESSAGE.steps)
    this.#other.varuint(handle)
    this.#other.lenBytes(bytes)
    // Flush early, because large results from many runs could exceed the frame size limit.
    if (this.#other.position > STEP_BYTES_MAX) this.#link.flush()
    else this.#link.flushSoon()
  }

  #tell(type: number, handle: number, json: string): void {
    this.#other.u8(type)
    this.#other.varuint(handle)
    this.#other.utf8(json)
    this.#link.flushSoon()
  }
}

/** A placeholder executor for a handler that runs only in dedicated workers. */
const NOWHERE: Executor = {
  start: (run, host) => host.ended(run, 'unstarted', undefined, false),
  abort: () => undefined,
}
const NOTHING: readonly Uint8Array[] = []
