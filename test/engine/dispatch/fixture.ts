/** A dispatcher fixture with a host that records its calls, scripted workers and a manual clock. */

import { Dispatcher } from '../../../src/engine/dispatch/dispatcher.ts'
import type {
  DispatcherHost,
  DueRun,
  GateDecision,
  OwnRunsHost,
  RunGate,
} from '../../../src/engine/dispatch/due-run.ts'
import type { WorkerConnection } from '../../../src/engine/dispatch/worker-connection.ts'
import { ByteReader, ByteWriter } from '../../../src/lib/bytes.ts'
import { MESSAGE } from '../../../src/model/wire/frame.ts'
import {
  ABORT_REASONS,
  type Hello,
  type OutcomeKind,
  readRun,
  writeOutcome,
  writeRun,
} from '../../../src/model/wire/worker-protocol.ts'
import type { Clock, Timer } from '../../../src/ports/clock.ts'

export interface RunOptions {
  readonly priority?: number
  readonly strict?: boolean
  readonly timeoutMs?: number
  readonly payloadBytes?: number
  readonly isForwarded?: boolean
  readonly tenant?: string | undefined
  /** Whether the run must pass the limit gate. */
  readonly isLimited?: boolean
}

export class TestRun implements DueRun {
  readonly id: string
  name: string
  payloadBytes: number
  readonly priority: number
  readonly strict: boolean
  readonly timeoutMs: number
  readonly isForwarded: boolean
  readonly tenant: string | undefined
  readonly isLimited: boolean
  attempt = 0
  place: DueRun['place'] = 'idle'
  handle = 0
  queue: DueRun['queue'] = undefined
  queuedTenant: string | undefined = undefined
  queuedWeight = 1
  hasEnteredGate = false

  constructor(id: string, name: string, options: RunOptions) {
    this.id = id
    this.name = name
    this.priority = options.priority ?? 0
    this.strict = options.strict ?? false
    this.timeoutMs = options.timeoutMs ?? 0
    this.payloadBytes = options.payloadBytes ?? 0
    this.isForwarded = options.isForwarded ?? false
    this.tenant = options.tenant
    this.isLimited = options.isLimited ?? false
  }
}

/** A gate that limits the number of concurrent runs. */
export class LimitGate implements RunGate<TestRun> {
  readonly running = new Set<TestRun>()
  readonly #max: number
  #waiting: Array<{ readonly run: TestRun; readonly answer: (go: GateDecision) => void }> = []

  constructor(max: number) {
    this.#max = max
  }

  get waiting(): number {
    return this.#waiting.length
  }

  appliesTo(run: TestRun): boolean {
    return run.isLimited
  }

  enter(run: TestRun, answer: (go: GateDecision) => void): void {
    if (this.running.has(run) || this.running.size < this.#max) {
      this.running.add(run)
      return answer(true)
    }
    this.#waiting.push({ run, answer })
    answer('later')
  }

  leave(run: TestRun): void {
    this.running.delete(run)
    this.#waiting = this.#waiting.filter(each => each.run !== run)
    for (const next of this.#waiting.splice(0, this.#max - this.running.size)) {
      this.running.add(next.run)
      next.answer(true)
    }
  }
}

type Claim = (run: TestRun, done: (go: boolean) => void) => void

/** A recorded host callback and its run ID. */
export type HostCall = [what: string, run: string]

export class DispatcherFixture {
  readonly clock = new ManualClock()
  readonly calls: HostCall[] = []
  /** Callbacks of pending claims, oldest first. */
  readonly claims: Array<(go: boolean) => void> = []
  claimsAtOnce = false
  readonly refused: string[] = []
  readonly changedHandlers: string[] = []
  onTimedOut: (run: TestRun) => void = () => undefined
  onLost: (run: TestRun) => void = () => undefined
  readonly limit: LimitGate
  readonly host: OwnRunsHost<TestRun>
  readonly dispatcher: Dispatcher<TestRun>
  #runCount = 0

  constructor(
    options: { readonly queueMax?: number; readonly inFlightBytesMax?: number; readonly limit?: number } = {},
    host: Partial<OwnRunsHost<TestRun>> = {},
    parts: { readonly claim?: Claim; readonly forwarded?: DispatcherHost<TestRun> } = {},
  ) {
    const { queueMax = 100_000, inFlightBytesMax = 32 * 1024 * 1024, limit = 2 } = options
    const { claim = (_, done) => (this.claimsAtOnce ? done(true) : this.claims.push(done)) } = parts
    this.limit = new LimitGate(limit)
    this.host = { ...this.#host(), ...host }
    const claims: RunGate<TestRun> = { appliesTo: run => run.strict, enter: claim, leave: () => undefined }
    this.dispatcher = new Dispatcher(
      { clock: this.clock },
      { queueMax, inFlightBytesMax },
      {
        own: this.host,
        forwarded: parts.forwarded ?? this.host,
        gates: [this.limit, claims],
        forwardedGates: [],
        handlerChanged: name => void this.changedHandlers.push(name),
        onRejected: run => void this.refused.push(run.id),
      },
    )
  }

  /** Attaches a worker that announced these handlers. */
  worker(windows: Readonly<Record<string, number>>, window = 1000, isRemote = false): FakeWorker {
    const worker = new FakeWorker(this.dispatcher.attach(isRemote ? 'other' : undefined))
    worker.hello(windows, window)
    return worker
  }

  /** Offers new runs. Each ID is the handler name plus a sequence number. */
  offer(count: number, name: string, options: RunOptions = {}): TestRun[] {
    const runs = Array.from({ length: count }, () => new TestRun(`${name}${++this.#runCount}`, name, options))
    for (const run of runs) this.dispatcher.offer(run)
    return runs
  }

  /** Ends the turn and returns the IDs of the runs that the worker received. */
  turn(worker: FakeWorker): string[] {
    this.dispatcher.flush()
    return worker.take()
  }

  answerClaims(go: boolean): void {
    for (const done of this.claims.splice(0)) done(go)
  }

  #host(): OwnRunsHost<TestRun> {
    const tell = (what: string, run: TestRun) => void this.calls.push([what, run.id])
    return {
      starting: run => void run.attempt++,
      write: (run, out, handle, handler) => writeTestRun(run, out, handle, handler),
      started: run => tell('started', run),
      outcome: (run, { kind }) => tell(kind, run),
      timedOut: run => {
        tell('timed out', run)
        this.onTimedOut(run)
      },
      lost: (run, death) => {
        tell(death === undefined ? 'lost' : `lost (${death})`, run)
        this.onLost(run)
      },
      interrupted: run => tell('interrupted', run),
      label: run => run.id,
      lateEnd: (_, label, __, outcome) => void this.calls.push([`late ${outcome?.kind ?? 'gone'}`, label]),
      progress: (run, json) => tell(`progress ${json}`, run),
      log: (run, json) => tell(`log ${json}`, run),
      onStepMessage: (run, bytes) => tell(`steps of ${bytes.length} bytes`, run),
      onSupersededSteps: () => undefined,
      noWorker: (name, waiting) => void this.calls.push([`no worker ${waiting}`, name]),
    }
  }
}

function writeTestRun(run: TestRun, out: ByteWriter, handle: number, handler: number): void {
  const { id: taskId, attempt, priority, timeoutMs, payloadBytes } = run
  const rest = { life: 1, firstLife: true, scheduledAt: 0, wantsStarted: timeoutMs > 0, fence: undefined }
  writeRun(
    out,
    { handle, handler, taskId, attempt, priority, ...rest },
    new Uint8Array(payloadBytes),
    0,
    payloadBytes,
  )
}

/** The worker end of a connection, driven by the test. */
export class FakeWorker {
  readonly connection: WorkerConnection<TestRun>
  /** The attempts in flight by handle, oldest first. */
  readonly held = new Map<number, { readonly id: string; readonly name: string }>()
  readonly aborts: string[] = []
  runsMessages = 0
  #names: string[] = []

  constructor(connection: WorkerConnection<TestRun>) {
    this.connection = connection
  }

  hello(windows: Readonly<Record<string, number | 'gone'>>, window = 1000, more: Partial<Hello> = {}): void {
    const handlers = Object.entries(windows).map(([name, window]) =>
      window === 'gone' ? { name, window: 0, gone: true } : { name, window },
    )
    const hello = { worker: 'w', window, handlers, running: [], events: false, ...more }
    this.#say(MESSAGE.hello, out => out.utf8(JSON.stringify(hello)))
    this.#names = handlers.map(({ name }) => name)
  }

  /** Reads the pending messages and returns the IDs of new runs. */
  take(): string[] {
    const out = new ByteWriter()
    this.connection.takeOutgoing(out)
    const reader = new ByteReader(out.take())
    const ids: string[] = []
    while (reader.remaining > 0) {
      const type = reader.u8()
      if (type === MESSAGE.abort) {
        const id = this.held.get(reader.varuint())?.id
        this.aborts.push(`${id} ${ABORT_REASONS[reader.u8()]}`)
        continue
      }
      if (type === MESSAGE.left) {
        reader.varuint()
        continue
      }
      if (type !== MESSAGE.runs) throw new Error(`message ${type} to a worker`)
      this.runsMessages++
      const count = reader.varuint()
      if (count === 0) throw new Error('an empty message')
      for (let i = 0; i < count; i++) {
        const { handle, taskId, handler } = readRun(reader)
        const name = this.#names[handler]
        if (name === undefined || this.held.has(handle))
          throw new Error(`attempt ${handle} of handler ${handler}`)
        this.held.set(handle, { id: taskId, name })
        ids.push(taskId)
      }
    }
    return ids
  }

  handlerOf(id: string): string | undefined {
    return [...this.held.values()].find(each => each.id === id)?.name
  }

  /** Completes the oldest `count` attempts, or all by default. */
  answer(count = Number.POSITIVE_INFINITY): void {
    for (const handle of [...this.held.keys()].slice(0, count)) this.outcome(handle)
  }

  outcome(handle: number, kind: OutcomeKind = 'completed', at = 1000): void {
    this.#say(MESSAGE.outcomes, out => {
      out.varuint(1)
      writeOutcome(out, handle, kind, at, at, undefined, [])
    })
    this.held.delete(handle)
  }

  started(handle: number, at = 1000): void {
    this.#say(MESSAGE.started, out => {
      out.varuint(handle)
      out.f64(at)
    })
  }

  line(type: typeof MESSAGE.progress | typeof MESSAGE.log, handle: number, json: string): void {
    this.#say(type, out => {
      out.varuint(handle)
      out.utf8(json)
    })
  }

  close(death?: string): void {
    this.connection.closed(death)
  }

  #say(type: number, write: (out: ByteWriter) => void): void {
    const out = new ByteWriter()
    write(out)
    const reader = new ByteReader(out.take())
    if (!this.connection.handleMessage(type, reader)) throw new Error(`message ${type} was not taken`)
    if (reader.remaining > 0) throw new Error('not all of the message was read')
  }
}

export class ManualClock implements Clock {
  #at = 0
  readonly #timers = new Set<{ readonly at: number; readonly callback: () => void }>()

  now(): number {
    return Math.floor(this.#at)
  }

  monotonic(): number {
    return this.#at
  }

  setTimer(delayMs: number, callback: () => void): Timer {
    const timer = { at: this.#at + Math.max(0, delayMs), callback }
    this.#timers.add(timer)
    return { cancel: () => void this.#timers.delete(timer) }
  }

  defer(callback: () => void): void {
    this.setTimer(0, callback)
  }

  get pending(): number {
    return this.#timers.size
  }

  /** Advances the clock and fires due timers in order. */
  advance(ms: number): void {
    const until = this.#at + ms
    for (;;) {
      const [next] = [...this.#timers].filter(({ at }) => at <= until).sort((a, b) => a.at - b.at)
      if (next === undefined) break
      this.#timers.delete(next)
      this.#at = next.at
      next.callback()
    }
    this.#at = until
  }
}
