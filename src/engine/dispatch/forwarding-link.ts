/**
 * The worker half of a link to another engine: towards that one this engine is a worker, which has the handlers of its own
 * local workers. It announces their windows, takes runs in as forwarded runs, and tells what becomes of each.
 *
 * The rules: while the link stands, every run that came over it is answered exactly once, with an outcome; progress and logs
 * of a run come before its outcome; a hello comes before the outcomes of its turn, so that an owner that gets a run back
 * because its handler has gone knows that by then. After the link is lost nothing more is said of its runs, and those that
 * a worker has are aborted: their owner begins them anew. Unless that has said that it leaves them for the next engine in its place: then they
 * go on, and that one is told of them in the first hello (left-runs.ts). A client keeps its attempts itself in any case, and the roll call
 * that finds them goes through here (roll-call.ts).
 */

import { invariant } from '../../errors.ts'
import { type ByteReader, ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import type { HandlerLimit } from '../../model/task/limits.ts'
import { TENANT_BYTES_MAX } from '../../model/task/policy-text.ts'
import { STEP_BYTES_MAX } from '../../model/task/steps/entries.ts'
import { ITEMS_MAX, MESSAGE } from '../../model/wire/frame.ts'
import {
  type Question,
  type Resume,
  readQuestion,
  readResume,
  type Seat,
  writeRollCall,
} from '../../model/wire/roll-call.ts'
import { newsIn, STEPS_MESSAGE_MAX } from '../../model/wire/steps.ts'
import {
  ABORT_REASONS,
  type AbortReason,
  bareOutcome,
  copyOutcome,
  type Hello,
  type HelloHandler,
  LEAVES,
  type OutcomeMessage,
  type RunMessage,
  readRun,
  writeCarrier,
} from '../../model/wire/worker-protocol.ts'
import type { Clock } from '../../ports/clock.ts'
import { nameOfAttempt } from './attempt-reports.ts'
import { ForwardedRun, type Origin } from './forwarded-run.ts'
import type { LeftRuns } from './left-runs.ts'

/** The worker half of a link, as the connection to the other engine uses it. One for each link. */
export interface LinkWorker {
  /** The link is open (again): says hello, which goes out with takeOutgoing() at the end of the turn. */
  opened(): void
  /** One message of the worker protocol that came from that engine (runs, abort); false if it is none. Throws CorruptBytes. */
  handleMessage(type: number, reader: ByteReader): boolean
  /** Appends what this turn has for that engine (hello, started, outcomes, progress, log). */
  takeOutgoing(out: ByteWriter): void
  /** The link is lost: its attempts here are aborted ('elsewhere'), nothing more is said. Safe to call twice. */
  closed(): void
}

export interface ForwardingLinkHost {
  readonly left: Pick<LeftRuns, 'keep' | 'offer' | 'resume'>
  readonly clock: Pick<Clock, 'monotonic'>
  /** This engine closes: it keeps nothing for others. */
  readonly isClosing: boolean
  /** Its hello is due at the end of the turn. */
  opened(link: ForwardingLink): void
  closed(link: ForwardingLink): void
  /** A forwarded run came in. */
  arrived(run: ForwardedRun): void
  /** The same, and a client here has its attempt already. */
  resumed(run: ForwardedRun, resume: Resume): void
  /** Its owner is lost. */
  orphaned(run: ForwardedRun): void
  isAtClient(run: ForwardedRun): boolean
  /** The other engine asks a client here. */
  ask(question: Question): void
  /** The run is no longer wanted. */
  withdrawRun(run: ForwardedRun, reason: AbortReason): void
  /** Its owner tells its handler about its steps. */
  news(run: ForwardedRun, bytes: Uint8Array): void
  requestTurnEnd(): void
}

/** A handler that was announced, in the order in which the other side numbers them. */
interface Announced {
  readonly name: string
  /** Forwarded runs of it that have not been answered. */
  held: number
}

const NO_LIMITS: ReadonlyMap<string, HandlerLimit> = new Map()

export class ForwardingLink implements LinkWorker, Origin {
  /** The other engine's. */
  readonly node: string
  readonly #host: ForwardingLinkHost
  readonly #ready: (() => void) | undefined
  #open = false
  /** Not answered yet, by their handles at the other engine. */
  #forwardedRuns = new Map<number, ForwardedRun>()
  #handlers: Announced[] = []
  #byName = new Map<string, Announced>()
  /** The hello that was said last. */
  #said = ''
  /** The name in it. */
  #worker = ''
  #hello: string | undefined
  /** Runs to be told of in the next hello. */
  #untold: readonly ForwardedRun[] | undefined
  /** By their names: runs that were left here, and that the other engine has been told of. */
  readonly #offered = new Map<string, ForwardedRun>()
  readonly #lines = new ByteWriter(1024)
  readonly #outcomes = new ByteWriter(1024)
  #outcomeCount = 0
  /** By handle: of the runs that come next. */
  readonly #traces = new Map<number, string>()
  readonly #tenants = new Map<number, string>()
  readonly #resumes = new Map<number, Resume>()

  constructor(node: string, host: ForwardingLinkHost, ready?: () => void) {
    this.node = node
    this.#host = host
    this.#ready = ready
  }

  // --- LinkWorker

  opened(): void {
    this.closed()
    this.#open = true
    const left = this.#host.left.offer(this.node)
    if (left.length > 0) this.#untold = left
    for (const run of left) {
      this.#offered.set(run.attemptName, run)
      // Its handler may be gone, and is named all the same.
      this.#announced(run.name)
    }
    this.#host.opened(this)
    this.#host.requestTurnEnd()
  }

  handleMessage(type: number, reader: ByteReader): boolean {
    if (type === MESSAGE.runs) this.#runs(reader)
    else if (type === MESSAGE.trace) {
      if (this.#traces.size >= ITEMS_MAX) throw new CorruptBytes('traces of too many runs')
      this.#traces.set(reader.varuint(), reader.ascii())
    } else if (type === MESSAGE.tenant) {
      if (this.#tenants.size >= ITEMS_MAX) throw new CorruptBytes('tenants of too many runs')
      this.#tenants.set(reader.varuint(), reader.utf8(TENANT_BYTES_MAX))
    } else if (type === MESSAGE.resume) {
      if (this.#resumes.size >= ITEMS_MAX) throw new CorruptBytes('too many runs that go on')
      this.#resumes.set(...readResume(reader))
    } else if (type === MESSAGE.rollCall) this.#host.ask({ ...readQuestion(reader), asker: this.node })
    else if (type === MESSAGE.abort) {
      const handle = reader.varuint()
      const run = this.#forwardedRuns.get(handle)
      const reason = ABORT_REASONS[reader.u8()] ?? 'cancelled'
      if (handle === LEAVES) this.#leave()
      else if (run !== undefined) this.#host.withdrawRun(run, reason)
    } else if (type === MESSAGE.news) {
      const run = this.#forwardedRuns.get(reader.varuint())
      const bytes = reader.lenBytes(STEPS_MESSAGE_MAX)
      run?.reports.heard(bytes)
      if (run !== undefined) this.#host.news(run, bytes)
    } else return false
    this.#host.requestTurnEnd()
    return true
  }

  takeOutgoing(out: ByteWriter): void {
    if (!this.#open) return
    if (this.#hello !== undefined) {
      out.u8(MESSAGE.hello)
      out.utf8(this.#hello)
      this.#hello = undefined
    }
    this.#endOutcomes()
    if (this.#lines.position === 0) return
    out.bytes(this.#lines.view())
    this.#lines.reset()
  }

  closed(): void {
    if (!this.#open) return
    this.#open = false
    const forwardedRuns = [...this.#forwardedRuns.values()]
    this.#forwardedRuns.clear()
    this.#handlers = []
    this.#byName.clear()
    this.#said = ''
    this.#hello = undefined
    this.#untold = undefined
    this.#offered.clear()
    this.#lines.reset()
    this.#outcomes.reset()
    this.#outcomeCount = 0
    for (const run of forwardedRuns) {
      run.origin = undefined
      this.#host.orphaned(run)
    }
    this.#host.closed(this)
    this.#host.requestTurnEnd()
  }

  // --- for ForwardedRuns

  /** Forwarded runs that have not been answered. */
  get forwardedRuns(): Iterable<ForwardedRun> {
    return this.#forwardedRuns.values()
  }

  get held(): number {
    return this.#forwardedRuns.size
  }

  heldOf(name: string): number {
    return this.#byName.get(name)?.held ?? 0
  }

  /**
   * Says hello with these windows, and the limits that workers here state, if they have changed. A handler that was announced and has no
   * window is gone.
   */
  announce(
    worker: string,
    windows: ReadonlyMap<string, number>,
    room: number,
    limits: ReadonlyMap<string, HandlerLimit> = NO_LIMITS,
    loads?: ReadonlyMap<string, Pick<HelloHandler, 'version' | 'number'>>,
    seats: readonly Seat[] = [],
  ): void {
    for (const name of [...windows.keys(), ...limits.keys()]) this.#announced(name)
    let sum = 0
    const handlers = this.#handlers.map(({ name }): HelloHandler => {
      const window = windows.get(name)
      sum += window ?? 0
      const limit = limits.get(name)
      const { version = 1, number = 1 } = loads?.get(name) ?? {}
      const stated = {
        ...(limit === undefined ? {} : { limit }),
        ...(version + number > 2 ? { version, number } : {}),
      }
      return window === undefined ? { name, window: 0, gone: true, ...stated } : { name, window, ...stated }
    })
    const window = Math.min(ITEMS_MAX, sum, this.held + room)
    const wants = { events: false, traces: true, tenants: true, ...(seats.length > 0 && { seats }) } as const
    const text = JSON.stringify({ worker, window, handlers, running: [], ...wants } satisfies Hello)
    const left = this.#untold
    if (text === this.#said && left === undefined) return
    this.#said = text
    this.#worker = worker
    this.#untold = undefined
    this.#hello =
      left === undefined
        ? text
        : JSON.stringify({ ...JSON.parse(text), left: left.map(run => run.attemptName) } satisfies Hello)
  }

  /** A client here answers the other engine: after the outcomes that it has sent before. */
  kept(question: Question, attempts: string): void {
    this.#endOutcomes()
    writeRollCall(this.#lines, { ...question, asker: '' }, attempts)
    this.#host.requestTurnEnd()
  }

  #announced(name: string): Announced {
    let handler = this.#byName.get(name)
    if (handler === undefined) {
      handler = { name, held: 0 }
      this.#handlers.push(handler)
      this.#byName.set(name, handler)
    }
    return handler
  }

  /** The other engine is about to end: what runs here goes on, and what waits goes back. */
  #leave(): void {
    if (this.#host.isClosing) return
    const left: ForwardedRun[] = []
    for (const run of [...this.#forwardedRuns.values()]) {
      if (run.place !== 'sent') {
        this.#host.withdrawRun(run, 'elsewhere')
        continue
      }
      if (this.#host.isAtClient(run)) continue
      this.#forget(run)
      this.#host.left.keep(this.node, run)
      left.push(run)
    }
    this.#untold = left
    this.#host.opened(this)
  }

  /** The end of a turn: calls `ready` if there is something to take. */
  endTurn(): void {
    const isNothing = this.#hello === undefined && this.#outcomeCount === 0 && this.#lines.position === 0
    if (!isNothing) this.#ready?.()
  }

  // --- Origin

  carried(run: ForwardedRun, worker: string): void {
    writeCarrier(this.#lines, run.remoteHandle, worker)
    this.#host.requestTurnEnd()
  }

  started(run: ForwardedRun, at: number): void {
    run.reports.startedAt = at
    this.#lines.u8(MESSAGE.started)
    this.#lines.varuint(run.remoteHandle)
    this.#lines.f64(at)
    this.#host.requestTurnEnd()
  }

  progress(run: ForwardedRun, json: string): void {
    this.#line(MESSAGE.progress, run, json)
  }

  log(run: ForwardedRun, json: string): void {
    this.#line(MESSAGE.log, run, json)
  }

  said(run: ForwardedRun, bytes: Uint8Array): void {
    run.reports.said(bytes, this.#host.clock.monotonic())
    this.#lines.u8(MESSAGE.steps)
    this.#lines.varuint(run.remoteHandle)
    this.#lines.lenBytes(bytes)
    // The large results of many runs would be more than a frame can have.
    if (this.#lines.position > STEP_BYTES_MAX) this.#ready?.()
    this.#host.requestTurnEnd()
  }

  answer(run: ForwardedRun, outcome: OutcomeMessage): void {
    const { remoteHandle } = run
    invariant(this.#forwardedRuns.get(remoteHandle) === run, 'a run is answered once, and over its own link')
    this.#forget(run)
    run.origin = undefined
    copyOutcome(this.#outcomes, remoteHandle, outcome)
    if (++this.#outcomeCount === ITEMS_MAX) this.#endOutcomes()
    this.#host.requestTurnEnd()
  }

  #forget(run: ForwardedRun): void {
    this.#forwardedRuns.delete(run.remoteHandle)
    const handler = this.#byName.get(run.name)
    invariant(handler !== undefined && handler.held > 0, 'a forwarded run is counted until it is answered')
    handler.held--
  }

  #line(type: number, run: ForwardedRun, json: string): void {
    this.#lines.u8(type)
    this.#lines.varuint(run.remoteHandle)
    this.#lines.utf8(json)
    this.#host.requestTurnEnd()
  }

  #endOutcomes(): void {
    if (this.#outcomeCount === 0) return
    this.#lines.u8(MESSAGE.outcomes)
    this.#lines.varuint(this.#outcomeCount)
    this.#lines.bytes(this.#outcomes.view())
    this.#outcomes.reset()
    this.#outcomeCount = 0
  }

  #runs(reader: ByteReader): void {
    const count = reader.varuint()
    if (count > ITEMS_MAX) throw new CorruptBytes(`${count} runs in a message`)
    for (let i = 0; i < count; i++) this.#take(readRun(reader))
    this.#traces.clear()
    this.#tenants.clear()
    this.#resumes.clear()
  }

  #take(message: RunMessage): void {
    if (!this.#open) return
    const handler = this.#handlers[message.handler]
    if (handler === undefined) {
      throw new CorruptBytes(`a run of handler ${message.handler}, of ${this.#handlers.length} announced`)
    }
    if (this.#forwardedRuns.has(message.handle)) throw new CorruptBytes(`run ${message.handle} came twice`)
    const tenant = this.#tenants.get(message.handle)
    const told = tenant === undefined ? message : { ...message, tenant }
    const left = this.#offered.size === 0 ? undefined : this.#offered.get(nameOfAttempt(message))
    if (left !== undefined) return this.#resume(left, message)
    const run = new ForwardedRun(handler.name, told, this, this.#worker, this.#traces.get(message.handle))
    this.#forwardedRuns.set(message.handle, run)
    handler.held++
    const resume = this.#resumes.get(message.handle)
    if (resume !== undefined) this.#host.resumed(run, resume)
    else if (this.held > ITEMS_MAX) this.answer(run, bareOutcome(0, 'unstarted'))
    else this.#host.arrived(run)
  }

  /** The other engine goes on with an attempt that was left here. One that was given up is lost: it must not begin a second time. */
  #resume(run: ForwardedRun, { handle, steps }: RunMessage): void {
    this.#offered.delete(run.attemptName)
    run.remoteHandle = handle
    run.origin = this
    this.#forwardedRuns.set(handle, run)
    this.#announced(run.name).held++
    if (!this.#host.left.resume(run, this, this.#lines)) return this.answer(run, bareOutcome(0, 'lost'))
    // Messages may have come for it meanwhile.
    const news = steps === undefined ? undefined : newsIn(steps)
    if (news !== undefined && this.#forwardedRuns.has(handle)) this.#host.news(run, news)
  }
}
