/**
 * The worker of this process: its half of the worker protocol (wire/work). It announces the handlers with their windows, has
 * executors start the runs that came as the concurrency of each handler allows, and sends batches of outcomes.
 *
 * The engine may send more runs of a handler than may run at once, so that the worker never waits for the engine; those
 * wait here. How many more depends on how quick the handler is (prefetch.ts); what waits in vain goes back. A run holds its
 * place until it really ends, also when the engine has given its attempt up (timeout, cancel): what it returns then is
 * an event, not the result.
 *
 * The thread is the user's: after SLICE_MS of starting runs, other events get their turn.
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
  /** Its waiting runs are being started, further down the stack. */
  starting: boolean
  /** Other workers run it. */
  isReleased: boolean
}

/** The parts of the clock that a worker looks at. */
export type WorkerClock = Pick<Clock, 'now' | 'monotonic' | 'defer' | 'setTimer'>

export interface WorkerOptions {
  readonly worker: string
  /** Most attempts here at a time, running or waiting. */
  readonly window: number
  readonly concurrency: number
  /** It also runs tasks that ask for one of these. */
  readonly labels?: readonly string[] | undefined
  /** For a worker that may die by its handlers: `started` goes out before each of them is entered. Costs a message a run, or `noteStart`. */
  readonly tellsStarts?: true | undefined
  /** Keeps the start in place of that message, and tells it if this worker dies. */
  readonly noteStart?: ((handle: number, at: number) => void) | undefined
  /** How long a run may go on after its abort before this worker is ended, ms; undefined: for ever. */
  readonly graceMs?: number | undefined
}

/** Runs that wait go back if none of their handler has started for so long, ms: it has turned out slower than before. */
const STALLED_MS = 100
/** So long handlers are started before the thread's other events get their turn. */
const SLICE_MS = 2

export class Worker implements LinkUser, ExecutorHost {
  readonly #link: EngineLink
  readonly #options: WorkerOptions
  readonly #host: RunHost
  readonly #clock: WorkerClock
  readonly #handlers: Handler[] = []
  /** What the engine knows them by, in the order of its numbers: one with labels has several names. */
  readonly #names: Array<{ readonly name: string; readonly handler: Handler }> = []
  readonly #byName = new Map<string, Handler>()
  /** By handler: hold in the whole mesh. */
  readonly #limits = new Map<string, HandlerLimit>()
  /** By handle, of the runs that come next. */
  readonly #tenants = new Map<number, string>()
  /** Runs that executors have, by handle. */
  readonly #runs = new HandleMap<HandlerRun>()
  readonly #outcomes = new ByteWriter(16 * 1024)
  #outcomeCount = 0
  readonly #other = new ByteWriter(1024)
  #helloDue = false
  #events = false
  /** Runs that come go back at once. */
  #draining = false
  #handsOver = false
  /** Receives warnings about handlers. They also appear in the log of the run. */
  onWarning: ((line: string) => void) | undefined
  #window: number
  #sliceFrom = Number.NEGATIVE_INFINITY
  #deferred = false
  /** The handler whose turn it is first, after a slice was over. */
  #turn = 0
  /** Runs that wait here, of all handlers. */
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
        // The handler may end this worker next, and the line says why.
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

  /** Adds a handler, or replaces the one of that name. `hasBroadcasts`: tasks can be for this process alone. */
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

  /** States a limit of the handler of that name, which is said with its next hello. */
  limit(name: string, limit: HandlerLimit | undefined): void {
    if (limit === undefined) this.#limits.delete(name)
    else this.#limits.set(name, limit)
  }

  /** The handler of this executor takes so many runs from now on, with those that it has, and none in advance. */
  setCapacity(executor: Executor, capacity: number): void {
    const handler = this.#handlers.find(({ added }) => added.executor === executor)
    // Another one has taken its place.
    if (handler === undefined) return
    handler.prefetch.fix(capacity)
    this.#returnBeyond(handler, capacity)
    this.#startWaiting(handler)
    this.announce()
  }

  /** For runs that are asked for one by one: so many at a time in all, and of each handler, and none in advance. */
  allow(window: number, capacities: ReadonlyMap<string, number>): void {
    this.#window = window
    for (const { added, prefetch } of this.#handlers) prefetch.fix(capacities.get(added.name) ?? 0)
    this.#sliceFrom = this.#clock.monotonic()
    this.#startAll()
    this.announce()
  }

  /** Other workers of this node run the handler of that name from now on. What has begun here goes on. */
  release(name: string): void {
    if (!this.#byName.has(name)) this.add(name, NOWHERE)
    const handler = this.#byName.get(name) as Handler
    handler.isReleased = true
    this.#returnWaiting(handler)
    handler.added.executor.release?.()
    this.announce()
  }

  /** Gives back runs that have not been started, and takes no more: the node is closing. */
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

  /** No other process could continue the run. */
  #isBroadcast({ name, message }: HandlerRun): boolean {
    return this.#names[message.handler]?.name === labelled(name, processLabel(this.#options.worker))
  }

  /** Resolves once no run is here. */
  idle(): Promise<void> {
    return new Promise(resolve => {
      this.#whenIdle = resolve
      this.#lookIfIdle()
    })
  }

  /** A run that goes on here has logged something. */
  get hasLogged(): boolean {
    return [...this.#runs.values()].some(run => run.hasLogged)
  }

  /** Says hello at the end of this turn: after the handlers or the wish for events have changed. */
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
    // Logs and progress go before outcomes: after its outcome the engine no longer knows the attempt.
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

  /** The engine is gone: handlers are told, and their outcomes go nowhere. */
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
    // The handler may end this thread before the turn is over: the ends of earlier runs go before it is entered.
    if (tellsStarts === true) this.#link.flush()
    else if (wantsStarted) this.#link.flushSoon()
    noteStart?.(handle, run.startedAt)
  }

  ended(run: HandlerRun, kind: OutcomeKind, body: string | undefined, isAsync: boolean): void {
    const { handle, handler: index } = run.message
    // A handler that was left may end all the same, if it did not await what it waits for.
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
      // A window of 0 says that the node has the handler, also while none of its workers lives.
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

  /** Starts what may be started; false if the slice is over, and the rest has to wait for the next. */
  #startWaiting(handler: Handler): boolean {
    // A handler that ends at once comes back here from within.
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

  /** Runs that wait beyond the window go back, the last first: each is then put before those that wait in the engine. */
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
    // The large results of many runs would be more than a frame can have.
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

/** Of a handler that never ran here. */
const NOWHERE: Executor = {
  start: (run, host) => host.ended(run, 'unstarted', undefined, false),
  abort: () => undefined,
}
const NOTHING: readonly Uint8Array[] = []
