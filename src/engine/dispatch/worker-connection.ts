/**
 * One worker as the dispatcher sees it: which handlers it announced, how much credit it has left, which attempts it
 * holds, and what is to be sent to it at the end of the turn.
 *
 * An attempt that is over for the engine (timed out, aborted) still holds its credit until the worker answers: its
 * handler may still be running. A message about an attempt that the worker was not sent, or that has ended, is passed
 * over: it may be of a connection before. A message that can't be decoded, or makes no sense, throws CorruptBytes.
 *
 * A remote worker is another engine, which has its own workers run the attempts (forwarded-runs.ts).
 *
 * A connection that led to clients outlasts its channel for a moment: it holds their attempts, with permits and timeouts, until the clients are
 * heard of elsewhere (roll-call.ts).
 */

import { type ByteReader, ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import { HandleMap, RecentMap } from '../../lib/fast-maps.ts'
import { type HandlerLimit, isHandlerLimit } from '../../model/task/limits.ts'
import { handlerOf } from '../../model/task/policy-text.ts'
import { ITEMS_MAX, MESSAGE } from '../../model/wire/frame.ts'
import {
  areNames,
  areSeats,
  isCount,
  type Question,
  type Resume,
  readKept,
  type Seat,
  writeResume,
  writeRollCall,
} from '../../model/wire/roll-call.ts'
import { STEPS_MESSAGE_MAX } from '../../model/wire/steps.ts'
import {
  ABORT_REASONS,
  type AbortReason,
  type Hello,
  type HelloHandler,
  isCancelReason,
  LEAVES,
  type OutcomeMessage,
  readOutcome,
} from '../../model/wire/worker-protocol.ts'
import type { DispatcherHost, DueRun, WorkerName } from './due-run.ts'

const HELLO_BYTES_MAX = 4 * 1024 * 1024
const LINE_BYTES_MAX = 64 * 1024
/** A `runs` message is ended when it has so much, bytes. */
const RUNS_BYTES_MAX = 1024 * 1024
/** A worker holds this many attempts at most, whatever it asks for. */
const WINDOW_MAX = ITEMS_MAX
const ENGINE_NAME = /^[0-9a-f]{32}\/\d+$/
/** Longest name of a worker that is kept. */
const NAME_MAX = 200
const NAME_BYTES_MAX = 3 * NAME_MAX
/** The last instant of a Date, epoch ms. */
const INSTANT_MAX = 8.64e15

/** A handler that a worker announced. */
export interface Credit<R extends DueRun> {
  readonly worker: WorkerConnection<R>
  readonly handler: number
  window: number
  /** Shared by the names of one handler in a process, with and without a label. */
  readonly taken: Taken
  /** The worker announced it once, and runs it no more. */
  isGone: boolean
  limit: HandlerLimit | undefined
  /** Of the handler, and how many of its name the worker has had. */
  version: number
  number: number
}

/** How many runs a worker has of a handler. */
export interface Taken {
  used: number
}

/** An attempt that a worker holds, or is about to get. */
export class Attempt<R extends DueRun> {
  readonly run: R
  readonly handle: number
  readonly credit: Credit<R>
  /** Of the run as it was when it was handed out. */
  readonly number: number
  readonly timeoutMs: number
  readonly payloadBytes: number
  /** Where its message begins, among those of the turn. */
  readonly from: number
  isSent = false
  isStarted = false
  /** It was handed out before: by another engine, or over another connection. */
  goesOn = false
  /** The same, and a client has it. */
  resume: Resume | undefined = undefined
  /** Lines of it that this engine has heard. */
  lines = 0
  /** Names its timer among the dispatcher's deadlines; 0: none. */
  deadline = 0
  /** The label of the run, once the end of this attempt no longer counts. */
  over: string | undefined = undefined
  /** It is over as its run was cancelled: a step that ends still has to be undone. */
  isCancelled = false

  constructor(run: R, credit: Credit<R>, payloadBytes: number, from: number) {
    this.run = run
    this.handle = run.handle
    this.credit = credit
    this.number = run.attempt
    this.timeoutMs = run.timeoutMs
    this.payloadBytes = payloadBytes
    this.from = from
  }
}

export interface ConnectionHost<R extends DueRun>
  extends Pick<DispatcherHost<R>, 'progress' | 'log' | 'said'> {
  /** Appends the run's message (wire/work). */
  write(run: R, out: ByteWriter, handle: number, handler: number): void
  /** The worker holds more than before, or less. */
  loaded(): void
  /** Handlers or windows have changed. */
  announced(connection: WorkerConnection<R>): void
  /** It has that handler anew, or another one of that name. */
  handlerChanged(name: string): void
  /** It keeps these attempts of an engine that has ended, or is about to. */
  left(connection: WorkerConnection<R>, names: ReadonlySet<string>): void
  /** A client answers a roll call. */
  kept(connection: WorkerConnection<R>, question: Question, attempts: string): void
  started(attempt: Attempt<R>, at: number): void
  ended(attempt: Attempt<R>, outcome: OutcomeMessage): void
  /** `death`: how the worker died, if that is known. */
  closed(connection: WorkerConnection<R>, death?: string): void
}

export class WorkerConnection<R extends DueRun> {
  readonly isRemote: boolean
  readonly #host: ConnectionHost<R>
  #name: WorkerName
  readonly #attempts = new HandleMap<Attempt<R>>()
  readonly #credits = new RecentMap<string, Credit<R>>()
  #window = 0
  #wantsEvents = false
  #wantsTraces = false
  #wantsTenants = false
  #open = true
  /** Runs that room is kept for while gates are asked. */
  #reserved = 0
  #inFlightBytes = 0
  /** Runs of this turn, and their messages one after the other. */
  #starting: Array<Attempt<R>> = []
  readonly #messages = new ByteWriter(4096)
  #aborts: Array<{ readonly handle: number; readonly reason: AbortReason }> = []
  /** Messages about steps of its runs, and of the roll call. */
  readonly #news = new ByteWriter(1024)
  #seats: readonly Seat[] = []
  /** Some runs of this turn go on at clients. */
  #hasResumes = false
  #strayCount = 0
  #tellsStarts = false
  #handsOver = false
  #graceMs: number | undefined
  /** For who has the channel: a run has gone on for too long after its abort, so the connection is to be closed. */
  onStuck: () => void = () => undefined

  /** `node`: the one whose engine the worker is; undefined: it is a process, which says its own name. */
  constructor(host: ConnectionHost<R>, node?: string) {
    this.#host = host
    this.isRemote = node !== undefined
    this.#name = { node: node ?? '', worker: '' }
  }

  get wantsEvents(): boolean {
    return this.#wantsEvents
  }

  get isOpen(): boolean {
    return this.#open
  }

  /** The clients that it leads to. */
  get seats(): readonly Seat[] {
    return this.#seats
  }

  /** It is the session of a client that keeps its attempts. */
  get isClient(): boolean {
    return !this.isRemote && this.#seats.length > 0
  }

  /** The client that has the attempt, as far as that is known. */
  seatOf({ run }: Attempt<R>): Seat | undefined {
    return this.#seats.find(({ worker }) => worker === run.by?.worker)
  }

  /** How many more attempts it takes. */
  get room(): number {
    return this.#window - this.#attempts.size - this.#reserved
  }

  /** The node whose engine it is; '': it is none. */
  get node(): string {
    return this.#name.node
  }

  /** The name of its process; '': it has not said it. */
  get worker(): string {
    return this.#name.worker
  }

  /** Attempts that it has, or is about to get. */
  get taken(): number {
    return this.#attempts.size + this.#reserved
  }

  /** Payload bytes that it holds. */
  get inFlightBytes(): number {
    return this.#inFlightBytes
  }

  /** How long a run may go on after its abort, ms; undefined: for ever. */
  get graceMs(): number | undefined {
    return this.#graceMs
  }

  get credits(): ReadonlyMap<string, Credit<R>> {
    return this.#credits
  }

  get attempts(): Pick<HandleMap<Attempt<R>>, 'size' | 'has' | 'get' | 'values'> {
    return this.#attempts
  }

  /** Outcomes of attempts that it does not hold. */
  get strayCount(): number {
    return this.#strayCount
  }

  /** True if it has this handler, also while it has no room. */
  runs(name: string): boolean {
    const credit = this.#credits.get(name)
    return this.#open && credit !== undefined && !credit.isGone
  }

  /** Takes one message of the worker protocol; false if it is none. Throws CorruptBytes. */
  handleMessage(type: number, reader: ByteReader): boolean {
    if (type === MESSAGE.outcomes) this.#outcomes(reader)
    else if (type === MESSAGE.started) this.#started(reader)
    else if (type === MESSAGE.carrier) this.#carried(reader)
    else if (type === MESSAGE.kept) this.#host.kept(this, ...readKept(reader))
    else if (type === MESSAGE.progress || type === MESSAGE.log) {
      const attempt = this.#attempts.get(reader.varuint())
      const json = reader.utf8(LINE_BYTES_MAX)
      if (attempt === undefined || !attempt.isSent) return true
      // What a handler logs when it hears that it is given up says how far it came.
      if (type === MESSAGE.log) {
        attempt.lines++
        this.#host.log(attempt.run, json)
      } else if (attempt.over === undefined) this.#host.progress(attempt.run, json)
    } else if (type === MESSAGE.steps) {
      const attempt = this.#attempts.get(reader.varuint())
      const bytes = reader.lenBytes(STEPS_MESSAGE_MAX)
      if (attempt?.isSent === true && (attempt.over === undefined || attempt.isCancelled))
        this.#host.said(attempt.run, bytes, attempt.isCancelled)
    } else if (type === MESSAGE.hello) this.#hello(parseHello(reader.utf8(HELLO_BYTES_MAX)))
    else return false
    return true
  }

  /** Holds credit for a run. */
  reserve(credit: Credit<R>, payloadBytes: number): void {
    credit.taken.used++
    this.#reserved++
    this.#inFlightBytes += payloadBytes
    this.#host.loaded()
  }

  /** Gives back the credit of a run that does not come. */
  unreserve(credit: Credit<R>, payloadBytes: number): void {
    this.#reserved--
    this.#free(credit, payloadBytes)
  }

  /** The attempt goes out with this turn. Credit is held for it. */
  start(run: R, credit: Credit<R>, payloadBytes: number): Attempt<R> {
    const attempt = new Attempt(run, credit, payloadBytes, this.#messages.position)
    run.by = this.#name
    this.#host.write(run, this.#messages, attempt.handle, credit.handler)
    this.#reserved--
    this.#attempts.set(attempt.handle, attempt)
    this.#starting.push(attempt)
    return attempt
  }

  /** The same for an attempt that is under way behind this connection. */
  goOn(run: R, credit: Credit<R>, resume: Resume | undefined): void {
    this.reserve(credit, run.payloadBytes)
    const attempt = this.start(run, credit, run.payloadBytes)
    attempt.goesOn = true
    attempt.resume = resume
    attempt.lines = resume?.lines ?? 0
    if (resume !== undefined) this.#hasResumes = true
  }

  /** The attempt is over, and the worker is told. False: it had not got the attempt yet, and never does. */
  abort(attempt: Attempt<R>, label: string, reason: AbortReason): boolean {
    attempt.over = label
    attempt.isCancelled = isCancelReason(reason)
    if (attempt.isSent) this.#aborts.push({ handle: attempt.handle, reason })
    else if (this.#attempts.delete(attempt.handle)) this.#free(attempt.credit, attempt.payloadBytes)
    return attempt.isSent
  }

  /** This engine is about to end. Another engine says which attempts it keeps for the next one in this place; a client goes to another gateway. */
  leave(): void {
    if (this.#open) this.#aborts.push({ handle: LEAVES, reason: 'elsewhere' })
  }

  /** Tells a worker of this node to start no further steps. */
  handOverSteps(): void {
    if (this.#handsOver && !this.isRemote && !this.isClient) this.leave()
  }

  /** The attempt goes on, and is no longer of this connection. */
  detach(attempt: Attempt<R>): void {
    attempt.over = ''
    if (this.#attempts.delete(attempt.handle)) this.#free(attempt.credit, attempt.payloadBytes)
  }

  /** Tells the client that no engine has the attempt. */
  tellLeft(handle: number): void {
    this.#news.u8(MESSAGE.left)
    this.#news.varuint(handle)
  }

  ask(question: Question): void {
    writeRollCall(this.#news, question)
  }

  /** Tells the handler of an attempt about its steps. */
  news(handle: number, bytes: Uint8Array): void {
    this.#news.u8(MESSAGE.news)
    this.#news.varuint(handle)
    this.#news.lenBytes(bytes)
  }

  /** Appends the runs, news and aborts of this turn. */
  takeOutgoing(out: ByteWriter): void {
    if (this.#starting.length > 0) {
      if (this.#wantsTraces) this.#takeTraces(out)
      if (this.#wantsTenants) this.#takeTenants(out)
      if (this.#hasResumes) this.#takeResumes(out)
      this.#takeRuns(out)
    }
    if (this.#news.position > 0) {
      out.bytes(this.#news.view())
      this.#news.reset()
    }
    if (this.#aborts.length === 0) return
    for (const { handle, reason } of this.#aborts) {
      out.u8(MESSAGE.abort)
      out.varuint(handle)
      out.u8(ABORT_REASONS.indexOf(reason))
    }
    this.#aborts = []
  }

  /** Whether the worker may have entered the handler of an attempt. */
  mayHaveBegun({ isSent, isStarted, goesOn }: Attempt<R>): boolean {
    return goesOn || (isSent && (isStarted || !this.#tellsStarts))
  }

  /** The channel is gone. Safe to call twice. */
  closed(death?: string): void {
    if (!this.#open) return
    this.#open = false
    this.#window = 0
    this.#wantsEvents = false
    this.#host.closed(this, death)
  }

  /** Its attempts are over. */
  clear(): void {
    this.#seats = []
    this.#credits.clear()
    this.#attempts.clear()
    this.#starting = []
    this.#messages.reset()
    this.#news.reset()
    this.#aborts = []
  }

  #takeTraces(out: ByteWriter): void {
    for (const { run, handle, over } of this.#starting) {
      const trace = over === undefined ? run.trace : undefined
      if (trace === undefined) continue
      out.u8(MESSAGE.trace)
      out.varuint(handle)
      out.ascii(trace)
    }
  }

  #takeTenants(out: ByteWriter): void {
    for (const { run, handle, over } of this.#starting) {
      const tenant = over === undefined ? run.isFor : undefined
      if (tenant === undefined) continue
      out.u8(MESSAGE.tenant)
      out.varuint(handle)
      out.utf8(tenant)
    }
  }

  #takeResumes(out: ByteWriter): void {
    this.#hasResumes = false
    for (const { handle, over, resume } of this.#starting)
      if (over === undefined && resume !== undefined) writeResume(out, handle, resume)
  }

  #takeRuns(out: ByteWriter): void {
    const starting = this.#starting
    const end = this.#messages.position
    const bytes = this.#messages.view()
    for (let first = 0; first < starting.length; ) {
      const from = (starting[first] as Attempt<R>).from
      let next = first
      let dropped = 0
      let to = from
      while (next < starting.length && next - first < ITEMS_MAX && to - from < RUNS_BYTES_MAX) {
        const attempt = starting[next] as Attempt<R>
        if (attempt.over === undefined) attempt.isSent = true
        else dropped++
        to = starting[++next]?.from ?? end
      }
      if (next - first > dropped) {
        out.u8(MESSAGE.runs)
        out.varuint(next - first - dropped)
        if (dropped === 0) out.slice(bytes, from, to)
        else for (let i = first; i < next; i++) this.#takeUnlessOver(out, bytes, i, end)
      }
      first = next
    }
    this.#starting = []
    this.#messages.reset()
  }

  #takeUnlessOver(out: ByteWriter, bytes: Uint8Array, at: number, end: number): void {
    const attempt = this.#starting[at] as Attempt<R>
    if (attempt.over === undefined) out.slice(bytes, attempt.from, this.#starting[at + 1]?.from ?? end)
  }

  #hello(hello: Hello): void {
    if (!this.#open) return
    for (const [handler, each] of hello.handlers.entries()) {
      const { name, window, gone: isGone = false, limit, version = 1, number = 1 } = each
      const known = this.#credits.get(name)
      const said = { window: isGone ? 0 : Math.min(window, WINDOW_MAX), isGone, limit, version, number }
      const isSame = known?.isGone === false && known.version === version && known.number === number
      if (!isGone && !isSame) this.#host.handlerChanged(name)
      if (known === undefined)
        this.#credits.set(name, { worker: this, handler, taken: this.#takenOf(name), ...said })
      else if (known.handler === handler) Object.assign(known, said)
      else throw new CorruptBytes(`a hello that moves handler "${name}" from ${known.handler} to ${handler}`)
    }
    const name = typeof hello.worker === 'string' ? hello.worker.slice(0, NAME_MAX) : ''
    // An engine without a worker, or with several, has a name of its own.
    const worker = this.isRemote && ENGINE_NAME.test(name) ? '' : name
    if (worker !== this.#name.worker) this.#name = { node: this.#name.node, worker }
    this.#window = Math.min(hello.window, WINDOW_MAX)
    this.#wantsEvents = hello.events
    this.#wantsTraces = hello.traces === true
    this.#wantsTenants = hello.tenants === true
    this.#tellsStarts = hello.tellsStarts === true
    this.#handsOver = hello.handsOver === true
    this.#graceMs = hello.graceMs
    this.#seats = hello.seats ?? []
    this.#host.announced(this)
    if (hello.left !== undefined) this.#host.left(this, new Set(hello.left))
  }

  /** Another engine has several workers, and tells of each name what they take. */
  #takenOf(name: string): Taken {
    const plain = this.isRemote ? undefined : this.#credits.get(handlerOf(name))
    return plain?.taken ?? { used: 0 }
  }

  #carried(reader: ByteReader): void {
    const attempt = this.#attempts.get(reader.varuint())
    const worker = reader.utf8(NAME_BYTES_MAX).slice(0, NAME_MAX)
    if (attempt === undefined || !attempt.isSent || attempt.over !== undefined || !this.isRemote) return
    attempt.run.by = { node: this.#name.node, worker }
  }

  #started(reader: ByteReader): void {
    const attempt = this.#attempts.get(reader.varuint())
    const at = reader.f64()
    if (!isInstant(at)) throw new CorruptBytes(`started at ${at}`)
    if (attempt === undefined || !attempt.isSent || attempt.isStarted || attempt.over !== undefined) return
    attempt.isStarted = true
    this.#host.started(attempt, at)
  }

  #outcomes(reader: ByteReader): void {
    const count = reader.varuint()
    if (count > ITEMS_MAX) throw new CorruptBytes(`${count} outcomes in a message`)
    for (let i = 0; i < count; i++) {
      const outcome = readOutcome(reader)
      const { handle, startedAt, endedAt } = outcome
      if (!isInstant(startedAt) || !isInstant(endedAt)) {
        throw new CorruptBytes(`an outcome from ${startedAt} to ${endedAt}`)
      }
      const attempt = this.#attempts.get(handle)
      if (attempt === undefined || !attempt.isSent) {
        this.#strayCount++
        continue
      }
      this.#attempts.delete(handle)
      this.#free(attempt.credit, attempt.payloadBytes)
      this.#host.ended(attempt, outcome)
    }
  }

  #free(credit: Credit<R>, payloadBytes: number): void {
    credit.taken.used--
    this.#inFlightBytes -= payloadBytes
    this.#host.loaded()
  }
}

function isInstant(at: number): boolean {
  return at >= 0 && at <= INSTANT_MAX
}

function parseHello(text: string): Hello {
  let hello: Partial<Hello> | null
  try {
    hello = JSON.parse(text) as Partial<Hello> | null
  } catch (cause) {
    throw new CorruptBytes('a hello that is not JSON', { cause })
  }
  const { handlers, window, events, graceMs, left = [], seats = [] } = hello ?? {}
  const areHandlers = Array.isArray(handlers) && handlers.every(isHandler)
  if (!areHandlers || !isCount(window) || typeof events !== 'boolean') {
    throw new CorruptBytes('a hello without its handlers and windows')
  }
  if (graceMs !== undefined && !isCount(graceMs)) throw new CorruptBytes(`a hello with a grace of ${graceMs}`)
  if (!areNames(left)) throw new CorruptBytes('a hello with attempts without names')
  if (!areSeats(seats)) throw new CorruptBytes('a hello with seats that can not be read')
  return hello as Hello
}

function isHandler(handler: Partial<HelloHandler> | null): boolean {
  const { name, window, gone, limit, version = 1, number = 1 } = handler ?? {}
  if ((limit !== undefined && !isHandlerLimit(limit)) || !isCount(version) || !isCount(number)) return false
  return typeof name === 'string' && isCount(window) && (gone === undefined || typeof gone === 'boolean')
}
