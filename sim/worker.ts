/**
 * A simulated worker for standalone and mesh simulations. It queues and executes attempts according to each task's
 * `HandlerBehavior`, and checks that the engine respects its flow-control windows.
 */

import { ByteWriter } from '../src/lib/bytes.ts'
import { callerIdOfRun } from '../src/model/task/ids/derived-ids.ts'
import { runIdOf } from '../src/model/task/ids/ids.ts'
import { DEFAULT_POLICY } from '../src/model/task/policy/policy.ts'
import { MESSAGE } from '../src/model/wire/frame.ts'
import {
  ABORT_REASONS,
  type OutcomeKind,
  type RunMessage,
  writeOutcome,
} from '../src/model/wire/worker-protocol.ts'
import { type Random, streamOf } from '../src/ports/random.ts'
import type { WorkerChannel } from '../src/ports/worker-channel.ts'
import { encodeTaskDefinition, type FrameEvents, readFrame, writeHello } from './frames.ts'
import type { Attempt, HandlerBehavior, Op, TaskLog, TaskSpec } from './history.ts'
import { DEFAULT_BEHAVIOR } from './history.ts'
import type { SimulatedProcess } from './process.ts'
import type { Trace } from './trace.ts'

/** The part of the history that a worker reads and writes. */
interface WorkerHistory {
  /** When fault injection ended. Handlers stop failing at this time. */
  readonly healedAt: number
  /** The current incarnation of the engine. */
  readonly boot: { readonly number: number } | undefined
  taskLog(id: string): TaskLog
  count(what: string): void
  fault(text: string): void
}

interface WorkerPorts {
  /** The clock of the worker's machine. */
  readonly clock: { now(): number; monotonic(): number }
  readonly random: Random
  readonly history: WorkerHistory
  readonly trace: Trace
}

export interface WorkerOptions {
  readonly number: number
  readonly handlers: ReadonlyArray<{
    readonly name: string
    readonly window: number
    readonly concurrency: number
  }>
  readonly window: number
  /** Whether the worker subscribes to run events. */
  readonly events: boolean
}

/** Receives the messages on the worker's channel that the worker does not handle itself. */
interface ChannelOwner extends Omit<FrameEvents, 'run' | 'abort' | 'unknown'> {
  closed(): void
}

interface RunningAttempt {
  readonly run: RunMessage
  readonly attempt: Attempt
  finish: (() => void) | undefined
}

export class SimulatedWorker {
  readonly #clock: WorkerPorts['clock']
  readonly #random: Random
  readonly #history: WorkerHistory
  readonly #trace: Trace
  readonly #options: WorkerOptions
  /** Returns the worker's current process, which is replaced after each crash. */
  readonly #process: () => SimulatedProcess
  readonly #out = new ByteWriter(1024)
  channel: WorkerChannel | undefined
  #connectionCount = 0
  #isFlushing = false
  readonly #queued: RunMessage[] = []
  readonly #heldSince = new WeakMap<RunMessage, number>()
  readonly #running = new Map<number, RunningAttempt>()

  constructor(ports: WorkerPorts, options: WorkerOptions, process: () => SimulatedProcess) {
    this.#clock = ports.clock
    this.#random = ports.random
    this.#history = ports.history
    this.#trace = ports.trace
    this.#options = options
    this.#process = process
  }

  /** Starts the channel, and announces the worker's handlers in a hello message. */
  connect(channel: WorkerChannel, owner: ChannelOwner): void {
    const { number, window, handlers, events } = this.#options
    this.channel = channel
    const frames: FrameEvents = {
      ...owner,
      run: message => this.#onRun(message),
      abort: (handle, reason) => this.#abort(handle, reason),
      unknown: type => this.#history.fault(`worker ${number} got an unknown message ${type}`),
    }
    channel.start({
      frame: bytes => readFrame(bytes, frames),
      closed: () => this.channel === channel && owner.closed(),
    })
    writeHello(this.#out, {
      worker: `worker-${number}-${++this.#connectionCount}`,
      window,
      handlers: handlers.map(({ name, window }) => ({ name, window })),
      running: [],
      events,
    })
    this.#scheduleFlush()
  }

  /** Immediately sends all buffered messages, followed by `bytes`. */
  send(bytes?: Uint8Array): void {
    if (bytes !== undefined) this.#out.bytes(bytes)
    if (this.#out.position === 0) return
    const frame = this.#out.take()
    this.#out.reset()
    this.channel?.send(frame)
  }

  /** Flushes in a microtask, so that the messages of one event share a frame, as in the library. */
  #scheduleFlush(): void {
    if (this.#isFlushing) return
    this.#isFlushing = true
    queueMicrotask(() => {
      this.#isFlushing = false
      this.send()
    })
  }

  /** Records all running attempts as killed, because the worker's process died. */
  die(): void {
    for (const { attempt } of this.#running.values()) {
      if (attempt.end === undefined) this.#recordAttemptEnd(attempt, 'killed')
    }
    this.#running.clear()
  }

  /**
   * Aborts the running attempts after a disconnect. Their outcomes are not reported, because handles are valid only on
   * one connection.
   */
  disconnected(): void {
    this.channel = undefined
    this.#queued.length = 0
    const orphans = [...this.#running.values()]
    this.#running.clear()
    for (const started of orphans) {
      started.attempt.abortedAt ??= this.#clock.monotonic()
      started.attempt.abortReason ??= 'disconnected'
      started.finish?.()
    }
  }

  /** Validates and queues an attempt that the engine has dispatched. */
  #onRun(message: RunMessage): void {
    const run = copyRunMessage(message)
    const name = this.#options.handlers[run.handler]?.name
    if (name === undefined)
      return this.#history.fault(`a run of handler ${run.handler}, which was not announced`)
    if (this.#queued.some(each => each.handle === run.handle) || this.#running.has(run.handle)) {
      return this.#history.fault(`handle ${run.handle} was sent twice`)
    }
    this.#queued.push(run)
    this.#heldSince.set(run, this.#clock.monotonic())
    const unanswered = this.#queued.length + this.#running.size
    if (unanswered > this.#options.window) {
      this.#history.fault(
        `client ${this.#options.number} has ${unanswered} attempts, its window is ${this.#options.window}`,
      )
    }
    const { window } = this.#options.handlers[run.handler] as { window: number }
    const ofHandler =
      this.#queued.filter(each => each.handler === run.handler).length + this.#runningCountOf(run.handler)
    if (ofHandler > window) this.#history.fault(`${ofHandler} attempts of ${name}, its window is ${window}`)
    this.#startQueued()
  }

  #runningCountOf(handler: number): number {
    let count = 0
    for (const { run } of this.#running.values()) if (run.handler === handler) count++
    return count
  }

  #startQueued(): void {
    for (let i = 0; i < this.#queued.length; ) {
      const run = this.#queued[i] as RunMessage
      const { concurrency } = this.#options.handlers[run.handler] as { concurrency: number }
      if (this.#runningCountOf(run.handler) >= concurrency) {
        i++
        continue
      }
      this.#queued.splice(i, 1)
      this.#start(run)
    }
  }

  #start(run: RunMessage): void {
    const { name } = this.#options.handlers[run.handler] as { name: string }
    const taskLog = this.#history.taskLog(run.taskId)
    const runId = runIdOf(run.taskId, run.life, run.firstLife, run.scheduledAt)
    const payload = Buffer.from(run.source.subarray(run.payloadStart, run.payloadEnd)).toString()
    const { version, fault, spec } = this.#matchPayload(taskLog, payload, name)
    const attempt: Attempt = {
      story: taskLog,
      runId,
      life: run.life,
      instant: run.scheduledAt,
      attempt: run.attempt,
      fence: run.fence,
      client: this.#options.number,
      boot: this.#history.boot?.number ?? 0,
      heldSince: this.#heldSince.get(run),
      receivedAt: this.#clock.monotonic(),
      startedAt: this.#clock.monotonic(),
      startedWall: this.#clock.now(),
      version,
      payloadFault: fault,
      endedAt: undefined,
      endedWall: undefined,
      end: undefined,
      result: undefined,
      abortedAt: undefined,
      abortReason: undefined,
    }
    taskLog.attempts.push(attempt)
    this.#history.count('attempts')
    this.#trace.note(
      `start ${runId} attempt ${run.attempt} handle ${run.handle} on client ${this.#options.number}`,
    )
    const started: RunningAttempt = { run, attempt, finish: undefined }
    this.#running.set(run.handle, started)
    if (run.wantsStarted) {
      this.#out.u8(MESSAGE.started)
      this.#out.varuint(run.handle)
      this.#out.f64(this.#clock.now())
      this.#scheduleFlush()
    }
    this.#simulateHandler(started, spec)
  }

  /** Finds the schedule call that sent this payload. Returns a fault if none matches. */
  #matchPayload(
    taskLog: TaskLog,
    payload: string,
    name: string,
  ): { version: Op | undefined; fault: string | undefined; spec: TaskSpec | undefined } {
    const { parent } = taskLog
    if (parent !== undefined) {
      const fault = (parent.spec.payload ?? '') === payload ? undefined : `payload ${payload.slice(0, 200)}`
      return { version: undefined, fault, spec: parent.spec }
    }
    const specs = taskLog.ops.filter(op => op.spec !== undefined)
    const version = specs.findLast(op => (op.spec?.payload ?? '') === payload && op.spec?.name === name)
    if (version !== undefined) return { version, fault: undefined, spec: version.spec }
    return {
      version: undefined,
      fault: `handler ${name} saw payload ${payload.slice(0, 200)}`,
      spec: undefined,
    }
  }

  /** Simulates the handler by choosing a duration and an outcome. */
  #simulateHandler(started: RunningAttempt, spec: TaskSpec | undefined): void {
    const { attempt } = started
    const conduct = spec?.conduct ?? FAST_BEHAVIOR
    const healed = this.#history.healedAt <= this.#clock.monotonic()
    const ordinal = attempt.story.attempts.filter(each => each.runId === attempt.runId).length
    const random = streamOf(this.#random, attempt.story.id)
    const roll = random.float()
    const hangs = !healed && roll < conduct.hangShare && spec !== undefined && spec.policy.timeoutMs > 0
    const fails = !healed && (ordinal <= conduct.failFirst || random.float() < conduct.failShare)
    const fatal = fails && random.float() < conduct.fatalShare
    const [min, max] = conduct.durationMs
    const duration = min + (max - min) * random.float()
    const kind: OutcomeKind = fatal ? 'fatal' : fails ? 'failed' : 'completed'
    // If the attempt is aborted, the handler either fails early or ignores the signal.
    const abortRoll = random.float()
    const timer = hangs
      ? undefined
      : this.#process().clock.setTimer(duration, () => this.#finish(started, kind, spec))
    started.finish = () => {
      if (hangs || abortRoll < 0.6) {
        timer?.cancel()
        this.#process().clock.setTimer(1 + abortRoll * 5, () => this.#finish(started, 'failed', spec))
      }
      started.finish = undefined
    }
  }

  #finish(started: RunningAttempt, kind: OutcomeKind, spec: TaskSpec | undefined): void {
    const { run, attempt } = started
    if (this.#running.get(run.handle) !== started) return this.#recordAttemptEnd(attempt, 'orphaned')
    this.#running.delete(run.handle)
    this.#recordAttemptEnd(attempt, kind === 'completed' || kind === 'fatal' ? kind : 'failed')
    const now = this.#clock.now()
    const body =
      kind === 'completed'
        ? JSON.stringify({
            of: attempt.runId,
            attempt: attempt.attempt,
            by: attempt.client,
            café: '✓'.repeat(run.attempt % 7),
          })
        : JSON.stringify({ name: 'Error', message: `attempt ${attempt.attempt} failed as it was told to` })
    if (kind === 'completed') attempt.result = body
    const followUps = kind === 'completed' ? this.#createFollowUps(attempt, spec) : []
    this.#out.u8(MESSAGE.outcomes)
    this.#out.varuint(1)
    writeOutcome(this.#out, run.handle, kind, attempt.startedWall, now, body, followUps)
    this.#scheduleFlush()
    this.#startQueued()
  }

  #recordAttemptEnd(attempt: Attempt, end: NonNullable<Attempt['end']>): void {
    if (attempt.end !== undefined) return
    attempt.end = end
    attempt.endedAt = this.#clock.monotonic()
    attempt.endedWall = this.#clock.now()
    this.#history.count(end)
    this.#trace.note(`end ${attempt.runId} attempt ${attempt.attempt}: ${end}`)
  }

  #createFollowUps(attempt: Attempt, spec: TaskSpec | undefined): Uint8Array[] {
    const definitions: Uint8Array[] = []
    for (let k = 0; spec !== undefined && k < spec.conduct.followUps; k++) {
      const id = `${attempt.runId}/${k}`
      const taskLog = this.#history.taskLog(id)
      const at = attempt.startedWall + 50 * k
      const child: TaskSpec = taskLog.parent?.spec ?? {
        name: 'quick',
        schedule: { kind: 'at', at },
        policy: DEFAULT_POLICY,
        payload: JSON.stringify({ task: id, followUp: k }),
        conduct: FAST_BEHAVIOR,
        keyTtlMs: 0,
        ifAbsent: true,
        isGenerated: false,
        madeAtWall: attempt.startedWall,
      }
      taskLog.parent ??= { runId: attempt.runId, spec: child, attempts: [] }
      taskLog.parent.attempts.push(attempt)
      definitions.push(encodeTaskDefinition(id, child, callerIdOfRun(attempt.runId), k + 1))
    }
    return definitions
  }

  /** Handles an abort message. `reason` is an index into `ABORT_REASONS`. */
  #abort(handle: number, reason: number): void {
    const at = this.#queued.findIndex(run => run.handle === handle)
    if (at >= 0) {
      this.#queued.splice(at, 1)
      this.#history.count('aborted before its start')
      this.#out.u8(MESSAGE.outcomes)
      this.#out.varuint(1)
      writeOutcome(this.#out, handle, 'unstarted', 0, 0, undefined, [])
      this.#scheduleFlush()
      return
    }
    const started = this.#running.get(handle)
    if (started === undefined) return
    started.attempt.abortedAt = this.#clock.monotonic()
    started.attempt.abortReason = ABORT_REASONS[reason]
    this.#trace.note(
      `abort ${started.attempt.runId} attempt ${started.attempt.attempt}: ${ABORT_REASONS[reason]}`,
    )
    started.finish?.()
  }
}

const FAST_BEHAVIOR: HandlerBehavior = { ...DEFAULT_BEHAVIOR, durationMs: [1, 10] }

/** Copies the payload, which is otherwise a view into the frame's buffer. */
function copyRunMessage(run: RunMessage): RunMessage {
  const source = run.source.slice(run.payloadStart, run.payloadEnd)
  return { ...run, source, payloadStart: 0, payloadEnd: source.length }
}
