/**
 * The dispatcher: hands due runs to workers that announced their handler, as far as these have credit and the gates
 * allow, and follows each attempt to its end. It knows nothing of tasks: what an outcome means is decided by the host.
 *
 * A run is in one place at a time (DueRun.place). Handlers take turns, so that a busy one does not starve the others of
 * a worker's window. Workers take turns as well, but remote ones, which are other engines, only get what no local one
 * has room for, and never forwarded runs, which came from another engine.
 *
 * A timeout runs from the start of the handler. An attempt that waits in its worker, as the handler's thread is busy,
 * has not started, and has no timeout.
 */

import { invariant } from '../../errors.ts'
import type { ByteWriter } from '../../lib/bytes.ts'
import { Deque } from '../../lib/deque.ts'
import { RecentMap } from '../../lib/fast-maps.ts'
import { handlerOf } from '../../model/task/policy-text.ts'
import { parseKept, type Question } from '../../model/wire/roll-call.ts'
import { handOverNews } from '../../model/wire/steps.ts'
import {
  type AbortReason,
  bareOutcome,
  deathIn,
  type OutcomeMessage,
} from '../../model/wire/worker-protocol.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { Limits, Permit } from '../limits/limits.ts'
import type { StoredSeat } from '../store/meta.ts'
import { TimingWheel } from '../timers/timing-wheel.ts'
import type { ClaimAnswer, DispatcherHost, DueRun, OwnRunsHost, RunGate } from './due-run.ts'
import { LEFT_MS, type Offer, RollCall } from './roll-call.ts'
import { RunQueue } from './run-queue.ts'
import { type Attempt, type ConnectionHost, type Credit, WorkerConnection } from './worker-connection.ts'
import { Workers } from './workers.ts'

export interface DispatcherOptions {
  /** Most runs that wait: room is asked for before a run is offered. More: more memory, fewer reads of the index. */
  readonly queueMax: number
  /** Payload bytes that one worker holds; it may be exceeded by one payload. */
  readonly inFlightBytesMax: number
}

interface DispatcherParts<R extends DueRun> {
  readonly own: OwnRunsHost<R>
  readonly forwarded: DispatcherHost<R>
  readonly gates: ReadonlyArray<RunGate<R>>
  /** Limits of handlers: a run that they hold back stays in the queue. */
  readonly limits?: Pick<Limits, 'state' | 'has' | 'admit' | 'take' | 'takeRunning'> | undefined
  /** For attempts that outlive their engine, or their connection. */
  readonly leaving?:
    | {
        /** Of an own attempt (attemptName). */
        nameOf(run: R): string
        /** Workers have named attempts: `rollCall` has them. */
        offered(): void
        /** A client answers another engine. */
        kept(question: Question, attempts: string): void
        seatsChanged(seats: readonly StoredSeat[]): void
      }
    | undefined
  /** A worker has that handler anew, or another one of that name. */
  handlerChanged?(name: string): void
  /** A gate did not let the run in. It is idle again, and nothing else brings it back. */
  refused(run: R): void
}

/** The dispatcher as seen by code that offers one kind of runs. */
export type RunDispatcher<R extends DueRun> = Pick<
  Dispatcher<R>,
  'roomFor' | 'isServed' | 'hold' | 'release' | 'offer' | 'withdraw' | 'abort' | 'news'
>

/** Most runs of one handler that are handed out before the next handler's turn. */
const TURN_MAX = 64

export class Dispatcher<R extends DueRun> implements ConnectionHost<R> {
  readonly #clock: Clock
  readonly #options: DispatcherOptions
  readonly #parts: DispatcherParts<R>
  /** By handler. */
  readonly #queues = new RecentMap<string, RunQueue<R>>()
  /** Queues in which runs wait and whose handler a worker has, in the order of their turns. */
  readonly #turns = new Deque<RunQueue<R>>()
  readonly workers: Workers<R>
  readonly rollCall: RollCall<R>
  /** Connections to clients whose channels are gone, and the timers of their ends; undefined: that has come. */
  readonly #away = new Map<WorkerConnection<R>, Timer | undefined>()
  #localVersion = 0
  #loadVersion = 0
  #queuedCount = 0
  /** Runs for which a worker keeps room until a gate answers. */
  #askedCount = 0
  #sentCount = 0
  /** Runs that gates were asked about since they were offered. */
  readonly #gated = new Set<R>()
  /** By handle, of runs of limited handlers: held for as long as the run takes room at a worker. */
  readonly #permits = new Map<number, Permit>()
  /** Runs that wait at a gate for other runs. */
  readonly #later = new Set<R>()
  #nextHandle = 1
  /** Its worker did not start it, and its host is being told: offered again it goes first. */
  #returned: R | undefined
  #paused = false
  #isFrozen = false
  /** Only other engines get runs. */
  #isLeaving = false
  #handsOverSteps = false
  /** Clients are sent to other gateways. */
  #isClosing = false
  #stopped = false
  readonly #deadlines: TimingWheel<Attempt<R>>
  #timer: Timer | undefined
  /** When the timer fires, on the monotonic clock. */
  #timerAt = Number.POSITIVE_INFINITY

  constructor(ports: { clock: Clock }, options: DispatcherOptions, parts: DispatcherParts<R>) {
    this.#clock = ports.clock
    this.#options = options
    this.#parts = parts
    this.workers = new Workers<R>(options.inFlightBytesMax)
    this.rollCall = new RollCall({
      clock: ports.clock,
      seatsChanged: seats => parts.leaving?.seatsChanged(seats),
    })
    this.#deadlines = new TimingWheel(ports.clock.monotonic(), { capacity: 64 })
  }

  /** A new worker; it gets runs after its hello. With a `node` it is the engine of that. */
  attach(node?: string): WorkerConnection<R> {
    const connection = new WorkerConnection<R>(this, node)
    this.workers.add(connection)
    return connection
  }

  /**
   * How many more runs of a handler may be offered: as many may wait as there is room left for the others. So one whose
   * worker is away takes half of the queue at most, two take a third each, and the rest goes on. The same holds for the tenants of a
   * handler.
   */
  roomFor(name: string, tenant?: string): number {
    if (this.#isFrozen) return 0
    const free = this.#options.queueMax - this.#queuedCount - this.waiting(name)
    const queue = this.#queues.get(name)
    const isShared = queue !== undefined && (tenant !== undefined || queue.hasTenants)
    return Math.max(0, isShared ? free - queue.waitingOf(tenant) : free)
  }

  /** True if a worker runs this handler, here or at another node. */
  isServed(name: string): boolean {
    return this.workers.run(name)
  }

  /** A run of the handler is due, and is not offered yet. If no worker has the handler, that is told as of runs that wait here. */
  hold(name: string): void {
    const queue = this.#queueOf(name)
    queue.held++
    if (!queue.told) this.#joinTurns(queue)
  }

  /** A run that was held is offered now, or wanted no more. */
  release(name: string): void {
    const queue = this.#queues.get(name)
    invariant(queue !== undefined && queue.held > 0, 'only a held run is released')
    queue.held--
    if (queue.told) this.#forgetEmpty(queue.name)
  }

  /** Queues a run; it goes out with the next flush() for which there is credit. */
  offer(run: R): void {
    invariant(run.place === 'idle', 'a run is offered once at a time')
    run.handle = this.#nextHandle++
    const queue = this.#enqueue(run)
    if (run === this.#returned) queue.unshift(run)
    else queue.push(run)
  }

  /** Takes a run back that was not sent; false if it is not waiting here. */
  withdraw(run: R): boolean {
    if (run.place !== 'queued' && run.place !== 'claiming') return false
    const { queue } = run
    // Room that is kept for it at a worker comes back when the gate answers.
    this.#detach(run)
    if (queue === undefined) return true
    this.#queuedCount--
    this.#loadVersion++
    queue.withdraw(run)
    if (queue.told) this.#forgetEmpty(queue.name)
    return true
  }

  /**
   * The attempt of a sent run is over; its worker is told, and what it answers later is a late end. False: the worker had
   * not got it yet, and never does.
   */
  abort(run: R, reason: AbortReason): boolean {
    invariant(run.place === 'sent', 'only a sent run is aborted')
    const holder = this.workers.holderOf(run.handle)
    const attempt = holder?.attempts.get(run.handle)
    invariant(holder !== undefined && attempt !== undefined, 'a sent run is with a worker')
    const isWithWorker = holder.abort(attempt, this.#hostOf(run).label(run), reason)
    if (!isWithWorker) this.#givePermit(attempt.handle, false)
    this.#over(attempt)
    if (isWithWorker && holder.graceMs !== undefined) this.#setDeadline(attempt, holder.graceMs)
    return isWithWorker
  }

  /** Tells the handler of a run about its steps (wire/steps), if the run is with a worker. */
  news(run: R, bytes: Uint8Array): void {
    const holder = run.place === 'sent' ? this.workers.holderOf(run.handle) : undefined
    // Attempts at clients outlive this engine, and so do those that another node keeps for this engine's successor.
    if (this.#handsOverSteps && holder?.isRemote === true && !this.#isLeaving) {
      const attempt = holder.attempts.get(run.handle)
      if (attempt !== undefined && holder.seatOf(attempt) === undefined)
        holder.news(run.handle, handOverNews())
    }
    holder?.news(run.handle, bytes)
  }

  /** Attempts that depend on this engine stop before their next step. Workers of other nodes learn that with the next commit of a step. */
  handOverSteps(): void {
    if (this.#handsOverSteps) return
    this.#handsOverSteps = true
    for (const worker of this.workers) worker.handOverSteps()
  }

  /** The limit of a tenant of the handler lets runs start again; undefined: that of runs without a tenant. */
  bringBack(name: string, tenant: string | undefined): void {
    for (const queue of this.#queues.values()) if (handlerOf(queue.name) === name) queue.bringBack(tenant)
  }

  /** Hands out as many runs as workers and gates take; called at the end of every turn. */
  flush(): void {
    if (this.#away.size > 0) this.#endAway()
    this.rollCall.flush()
    if (this.#paused || this.#isFrozen || this.#turns.length === 0) return
    const turn = this.#turnLength()
    // It ends when all queues that are left have had a turn in a row without effect.
    for (let idle = 0; idle < this.#turns.length; ) {
      const queue = this.#turns.shift() as RunQueue<R>
      const count = this.#handOut(queue, turn)
      if (count > 0) idle = 0
      if (queue.waiting > 0 && (count > 0 || this.isServed(queue.name))) {
        this.#turns.push(queue)
        if (count === 0) idle++
      } else this.#leaveTurns(queue)
    }
  }

  /** The workers here get no more runs, those of other engines do. */
  leaveWorkers(): void {
    this.#isLeaving = true
    this.#sendClientsOn()
  }

  /** Asks other engines to keep what their workers are at for the next engine in this place. What they keep is no longer running here. */
  leaveRuns(): void {
    for (const worker of this.workers) if (worker.isRemote) worker.leave()
  }

  #sendClientsOn(): void {
    if (this.#isClosing) return
    this.#isClosing = true
    for (const worker of this.workers) if (worker.isClient) worker.leave()
  }

  /** Attempts that clients have; with `areSafe` only those behind a gateway that goes on, and so finds their next owner. */
  runningAtClients(areSafe = false): number {
    let count = 0
    for (const worker of this.workers) {
      if (worker.seats.length === 0 || (areSafe && !(worker.isRemote && worker.isOpen))) continue
      for (const attempt of worker.attempts.values()) {
        const seat = attempt.over === undefined ? worker.seatOf(attempt) : undefined
        if (seat !== undefined && !(areSafe && seat.isLeaving === true)) count++
      }
    }
    return count
  }

  /** Attempts that workers here have, or are about to get. */
  get runningHere(): number {
    let count = 0
    for (const { isRemote, taken } of this.workers) if (!isRemote) count += taken
    return count
  }

  /** Hands out no more; runs that were sent, or wait for a gate, go on. */
  pause(): void {
    this.#paused = true
    this.#sendClientsOn()
  }

  /** Meanwhile nothing is handed out, and there is room for nothing: so what is due stays closed, as at a node that is down. */
  freeze(isFrozen: boolean): void {
    this.#isFrozen = isFrozen
    this.#loadVersion++
  }

  /** The node closes: aborts what still runs, but at clients. */
  interrupt(): void {
    for (const run of this.runningRuns()) {
      const holder = this.workers.holderOf(run.handle)
      const attempt = holder?.attempts.get(run.handle)
      if (attempt !== undefined && holder?.mayHaveBegun(attempt) && holder.seatOf(attempt) !== undefined)
        continue
      this.abort(run, 'closing')
      this.#hostOf(run).interrupted(run)
    }
  }

  stop(): void {
    this.#paused = true
    this.#stopped = true
    this.rollCall.stop()
    for (const timer of this.#away.values()) timer?.cancel()
    this.#timer?.cancel()
    this.#timer = undefined
  }

  counts(): { queued: number; running: number; withoutWorker: Array<{ name: string; waiting: number }> } {
    const withoutWorker = [...this.#queues.values()]
      .filter(({ name, due }) => due > 0 && !this.isServed(name))
      .map(({ name, due }) => ({ name, waiting: due }))
    const queued = this.#queuedCount + this.#later.size
    return { queued, running: this.#sentCount + this.#askedCount, withoutWorker }
  }

  /** Due runs by handler. */
  waitingRuns(): ReadonlyMap<string, number> {
    return new Map([...this.#queues.values()].map(({ name, due }) => [name, due]))
  }

  /** Runs that are with a worker. */
  runningRuns(): R[] {
    const runs: R[] = []
    for (const { attempts } of this.workers) {
      for (const { run, over } of attempts.values()) if (over === undefined) runs.push(run)
    }
    return runs
  }

  /** Grows when a local worker says hello or leaves: the handlers of localLoads() may have changed. */
  get localVersion(): number {
    return this.#localVersion
  }

  /** Grows whenever workers have more or fewer runs, or more or fewer wait: only then can windows change. */
  get loadVersion(): number {
    return this.#loadVersion
  }

  /** Own runs of a handler that are due; with a tenant only those of this one that are in the queue, and '' has none. */
  ownWaiting(name: string, tenant?: string): number {
    let waiting = 0
    for (const queue of this.#queues.values()) {
      if (handlerOf(queue.name) !== name) continue
      waiting +=
        tenant === undefined
          ? queue.ownWaiting + queue.held
          : queue.waitingOf(tenant === '' ? undefined : tenant)
    }
    return waiting
  }

  /** Runs of a handler that wait for a worker. */
  waiting(name: string): number {
    return this.#queues.get(name)?.waiting ?? 0
  }

  // --- ConnectionHost

  loaded(): void {
    this.#loadVersion++
  }

  write(run: R, out: ByteWriter, handle: number, handler: number): void {
    const isTimed = this.#permits.size > 0 && this.#permits.get(handle)?.awaitsStart === true
    this.#hostOf(run).write(run, out, handle, handler, isTimed)
  }

  progress(run: R, json: string): void {
    this.#hostOf(run).progress(run, json)
  }

  log(run: R, json: string): void {
    this.#hostOf(run).log(run, json)
  }

  said(run: R, bytes: Uint8Array, isLate: boolean): void {
    this.#hostOf(run).said(run, bytes, isLate)
  }

  handlerChanged(name: string): void {
    this.#parts.handlerChanged?.(name)
  }

  announced(connection: WorkerConnection<R>): void {
    if (!connection.isRemote) this.#localVersion++
    if (connection.seats.length > 0 || !this.rollCall.isEmpty) this.rollCall.update(this.workers)
    if (this.#isClosing && connection.isClient) connection.leave()
    for (const name of connection.credits.keys()) {
      this.#stateLimit(name)
      const queue = this.#queues.get(name)
      if (queue === undefined) continue
      if (!connection.runs(name)) this.#announcedNoMore(queue)
      else if (queue.told) {
        queue.told = false
        this.#joinTurns(queue)
        this.#parts.own.noWorker(name, 0)
      }
    }
  }

  left(connection: WorkerConnection<R>, names: ReadonlySet<string>): void {
    const { leaving } = this.#parts
    if (leaving === undefined) return
    if (!this.#isLeaving) {
      this.rollCall.named(connection, names)
      return leaving.offered()
    }
    for (const attempt of [...connection.attempts.values()]) {
      const { run, over, handle } = attempt
      if (over !== undefined || run.isForwarded || !names.has(leaving.nameOf(run))) continue
      connection.detach(attempt)
      this.#givePermit(handle, true)
      this.#over(attempt)
    }
  }

  kept(via: WorkerConnection<R>, question: Question, attempts: string): void {
    const { leaving } = this.#parts
    if (question.asker !== '') return leaving?.kept(question, attempts)
    if (!this.rollCall.answered(via, question, parseKept(attempts))) return
    for (const holder of [...this.workers])
      if (holder.seats.some(({ worker }) => worker === question.worker))
        for (const attempt of [...holder.attempts.values()]) this.#move(attempt, false)
    leaving?.offered()
  }

  /** A worker has an attempt of the run, of which this engine has heard so many `lines`, and says from here on how it goes. False: it is gone. */
  resume(run: R, { via, client }: Offer<DueRun>, lines = 0): boolean {
    const credit = via.credits.get(run.name)
    if (credit === undefined || run.place !== 'idle') return false
    const { limits } = this.#parts
    const handler = handlerOf(run.name)
    run.handle = this.#nextHandle++
    run.place = 'sent'
    this.#sentCount++
    if (!run.isForwarded && limits?.has(handler) === true)
      this.#permits.set(run.handle, limits.takeRunning(handler, run.tenant ?? ''))
    via.goOn(run, credit, client && { ...client, lines })
    return true
  }

  /** An own attempt goes on over the connection by which its client has named it, if one has. `isLast`: else it is lost. */
  #move(attempt: Attempt<R>, isLast: boolean): boolean {
    const { run, handle, credit, lines } = attempt
    const { leaving } = this.#parts
    if (this.rollCall.isEmpty || leaving === undefined || run.isForwarded || attempt.over !== undefined)
      return false
    const { via, state, client } = this.rollCall.take(leaving.nameOf(run), isLast) ?? {}
    const to = via?.credits.get(run.name)
    const isThere = via === credit.worker && (state === 'held' || !via.isOpen)
    if (to === undefined || client === undefined || isThere) return false
    credit.worker.abort(attempt, '', 'elsewhere')
    credit.worker.detach(attempt)
    this.#cancelDeadline(attempt)
    const permit = this.#permits.get(handle)
    this.#permits.delete(handle)
    run.handle = this.#nextHandle++
    if (permit !== undefined) this.#permits.set(run.handle, permit)
    to.worker.goOn(run, to, { ...client, lines })
    return true
  }

  /** The owner of a forwarded run is lost: the client that has it keeps it. */
  leaveWithClient(run: R): void {
    const holder = this.workers.holderOf(run.handle)
    const attempt = holder?.attempts.get(run.handle)
    invariant(holder !== undefined && attempt !== undefined, 'a sent run is with a worker')
    if (attempt.isSent) holder.tellLeft(attempt.handle)
    holder.detach(attempt)
    this.#over(attempt)
  }

  started(attempt: Attempt<R>, at: number): void {
    if (this.#permits.size > 0) this.#permits.get(attempt.handle)?.begin()
    this.#hostOf(attempt.run).started(attempt.run, at)
    // Clocks of nodes may be apart.
    const ranMs = attempt.goesOn ? Math.max(0, this.#clock.now() - at) : 0
    if (attempt.timeoutMs > 0) this.#setDeadline(attempt, Math.max(1, attempt.timeoutMs - ranMs))
  }

  ended(attempt: Attempt<R>, outcome: OutcomeMessage): void {
    const { run, over } = attempt
    this.#givePermit(attempt.handle, outcome.kind !== 'unstarted')
    const host = this.#hostOf(run)
    if (over !== undefined) {
      this.#cancelDeadline(attempt)
      return host.lateEnd(run, over, attempt.number, outcome)
    }
    this.#over(attempt)
    if (outcome.kind === 'lost') host.lost(run, deathIn(outcome))
    else if (outcome.kind === 'unstarted') this.#returnUnstarted(run, outcome)
    else host.outcome(run, outcome)
  }

  closed(connection: WorkerConnection<R>, death?: string): void {
    const { seats, isRemote } = connection
    this.rollCall.doubt(isRemote ? undefined : seats)
    if (seats.length === 0 || this.#stopped) return this.#remove(connection, death)
    this.#away.set(
      connection,
      this.#clock.setTimer(LEFT_MS, () => this.#away.set(connection, undefined)),
    )
    const handlers = new Set(seats.flatMap(seat => seat.handlers))
    for (const attempt of [...connection.attempts.values()]) {
      if (connection.mayHaveBegun(attempt) && handlers.has(attempt.run.name)) continue
      // The host may have aborted it when it was told of another.
      if (!connection.attempts.has(attempt.handle)) continue
      this.#lose(attempt, death)
      connection.detach(attempt)
    }
    this.#gone(connection)
  }

  /** Connections end whose clients have been heard of elsewhere, or not in time. Forwarded runs wait until their owners have heard them, too. */
  #endAway(): void {
    for (const [connection, timer] of this.#away) {
      const isForOthers = ({ run, over }: Attempt<R>): boolean => run.isForwarded && over === undefined
      const isHeard = this.rollCall.haveAnswered(connection.seats)
      if (timer !== undefined && (!isHeard || [...connection.attempts.values()].some(isForOthers))) continue
      timer?.cancel()
      this.#away.delete(connection)
      this.#remove(connection)
    }
  }

  #remove(connection: WorkerConnection<R>, death?: string): void {
    // The host may abort another attempt when it is told of one, so the worker stays known until all are over.
    for (const attempt of connection.attempts.values())
      if (!this.#move(attempt, true)) this.#lose(attempt, death)
    this.workers.remove(connection)
    this.#gone(connection)
    connection.clear()
  }

  #lose(attempt: Attempt<R>, death: string | undefined): void {
    const { run, over, number, handle, credit } = attempt
    const host = this.#hostOf(run)
    const mayHaveBegun = credit.worker.mayHaveBegun(attempt)
    this.#givePermit(handle, mayHaveBegun)
    if (over !== undefined) {
      this.#cancelDeadline(attempt)
      return host.lateEnd(run, over, number, undefined)
    }
    attempt.over = ''
    this.#over(attempt)
    if (mayHaveBegun) host.lost(run, death)
    else host.outcome(run, bareOutcome(handle, 'unstarted'))
  }

  /** The worker runs its handlers no more. */
  #gone(connection: WorkerConnection<R>): void {
    if (!connection.isRemote) this.#localVersion++
    if (!this.rollCall.isEmpty) this.rollCall.update(this.workers)
    for (const name of connection.credits.keys()) {
      this.#stateLimit(name)
      const queue = this.#queues.get(name)
      if (queue !== undefined) this.#announcedNoMore(queue)
    }
  }

  // --- queues

  #queueOf(name: string): RunQueue<R> {
    let queue = this.#queues.get(name)
    if (queue === undefined) {
      queue = new RunQueue<R>(name)
      this.#queues.set(name, queue)
    }
    return queue
  }

  #forgetEmpty(name: string): void {
    if (this.#queues.get(name)?.due === 0) this.#queues.delete(name)
  }

  #enqueue(run: R): RunQueue<R> {
    const queue = this.#queueOf(run.name)
    run.place = 'queued'
    run.queue = queue
    this.#queuedCount++
    this.#loadVersion++
    if (!queue.told) this.#joinTurns(queue)
    return queue
  }

  #detach(run: R): void {
    run.place = 'idle'
    run.handle = 0
    run.queue = undefined
    if (this.#gated.size === 0 || !this.#gated.delete(run)) return
    this.#later.delete(run)
    for (const gate of this.#parts.gates) gate.leave(run)
  }

  #joinTurns(queue: RunQueue<R>): void {
    if (queue.inTurns) return
    queue.inTurns = true
    this.#turns.push(queue)
  }

  /** One worker fewer runs its handler. A queue that is in turns finds out when its turn comes. */
  #announcedNoMore(queue: RunQueue<R>): void {
    if (!queue.inTurns && !queue.told) this.#leaveTurns(queue)
  }

  /** The queue is empty, or no worker has its handler. */
  #leaveTurns(queue: RunQueue<R>): void {
    queue.inTurns = false
    if (this.isServed(queue.name)) return
    if (queue.due === 0) {
      this.#queues.delete(queue.name)
      return
    }
    queue.told = true
    this.#parts.own.noWorker(queue.name, queue.due)
  }

  // --- handing out

  /** Runs with a label are of the same handler as the others, and under the same limit. */
  #stateLimit(name: string): void {
    if (handlerOf(name) === name) this.#parts.limits?.state(name, this.workers.limitOf(name))
  }

  /** How many runs of a handler go out in one turn: where room is short, each handler gets its part of it. */
  #turnLength(): number {
    return Math.min(TURN_MAX, Math.max(1, Math.floor(this.workers.room / this.#turns.length)))
  }

  /** Hands out so many runs at most; returns how many. */
  #handOut(queue: RunQueue<R>, turn: number): number {
    const { name } = queue
    const { limits } = this.#parts
    const handler = handlerOf(name)
    const admit =
      limits?.has(handler) === true
        ? (tenant: string) => limits.admit(handler, tenant, queue.ownWaiting)
        : undefined
    for (let count = 0; count < turn; count++) {
      if (queue.waiting === 0) return count
      const local = this.#isLeaving ? undefined : this.workers.localCredit(name)
      const credit = local ?? (queue.ownWaiting > 0 ? this.workers.remoteCredit(name) : undefined)
      if (credit === undefined) return count
      const run = local === undefined ? queue.shiftOwn(admit) : queue.shift(admit)
      if (run === undefined) return count
      if (admit !== undefined && limits !== undefined && !run.isForwarded)
        this.#permits.set(run.handle, limits.take())
      const version = run.handlerVersion ?? 0
      const isNewer = version > credit.version && !this.#isLeaving
      this.#send((isNewer && this.workers.creditOfVersion(name, version)) || credit, run)
    }
    return turn
  }

  /** The run takes no room at a worker any more. `hasBegun`: its handler may have been entered. */
  #givePermit(handle: number, hasBegun: boolean): void {
    if (this.#permits.size === 0) return
    const permit = this.#permits.get(handle)
    this.#permits.delete(handle)
    permit?.give(hasBegun)
  }

  #send(credit: Credit<R>, run: R): void {
    const { payloadBytes } = run
    this.#queuedCount--
    run.queue = undefined
    credit.worker.reserve(credit, payloadBytes)
    if (run.isForwarded) this.#start(credit, run, payloadBytes)
    else this.#enter(credit, run, payloadBytes, 0)
  }

  /** Asks the gates from this one on; the run starts once all that want it have let it in. */
  #enter(credit: Credit<R>, run: R, payloadBytes: number, from: number): void {
    const { gates } = this.#parts
    for (let at = from; at < gates.length; at++) {
      const gate = gates[at] as RunGate<R>
      if (gate.wants(run)) return this.#ask(gate, credit, run, payloadBytes, at + 1)
    }
    this.#start(credit, run, payloadBytes)
  }

  #ask(gate: RunGate<R>, credit: Credit<R>, run: R, payloadBytes: number, next: number): void {
    const { handle } = run
    let last: ClaimAnswer | undefined
    run.place = 'claiming'
    this.#gated.add(run)
    this.#askedCount++
    const answer = (go: ClaimAnswer): void => {
      const hasWaited = last === 'later'
      invariant(
        last === undefined || (hasWaited && go !== 'later'),
        'a gate answers once, and again only after `later`',
      )
      last = go
      // Meanwhile the run may have been taken back, and even offered again.
      const isWanted = run.handle === handle
      if (!hasWaited) {
        this.#askedCount--
        if (isWanted && go === true) return this.#enter(credit, run, payloadBytes, next)
        credit.worker.unreserve(credit, payloadBytes)
        this.#givePermit(handle, false)
      }
      if (!isWanted) return
      if (go === false) {
        this.#detach(run)
        return this.#parts.refused(run)
      }
      if (go === 'later') return void this.#later.add(run)
      this.#later.delete(run)
      this.#enqueue(run).unshift(run)
    }
    gate.enter(run, answer, credit.worker.isRemote || credit.worker.isClient)
  }

  #start(credit: Credit<R>, run: R, payloadBytes: number): void {
    const { worker } = credit
    const { handle } = run
    this.#hostOf(run).starting(run)
    run.place = 'sent'
    if (worker.isOpen && !(this.#isClosing && worker.isClient)) {
      this.#sentCount++
      worker.start(run, credit, payloadBytes)
      return
    }
    // It went away, or was sent away, while a gate was asked.
    worker.unreserve(credit, payloadBytes)
    this.#givePermit(handle, false)
    this.#detach(run)
    this.#returnUnstarted(run, bareOutcome(handle, 'unstarted'))
  }

  // --- ends

  #over(attempt: Attempt<R>): void {
    this.#sentCount--
    this.#cancelDeadline(attempt)
    this.#detach(attempt.run)
  }

  #returnUnstarted(run: R, outcome: OutcomeMessage): void {
    this.#returned = run
    this.#hostOf(run).outcome(run, outcome)
    this.#returned = undefined
  }

  #hostOf(run: R): DispatcherHost<R> {
    return run.isForwarded ? this.#parts.forwarded : this.#parts.own
  }

  // --- timeouts

  #setDeadline(attempt: Attempt<R>, ms: number): void {
    const due = this.#clock.monotonic() + ms
    attempt.deadline = this.#deadlines.add(due, attempt)
    if (due < this.#timerAt) this.#setTimer(due)
  }

  #cancelDeadline(attempt: Attempt<R>): void {
    if (attempt.deadline !== 0) this.#deadlines.cancel(attempt.deadline)
    attempt.deadline = 0
  }

  #setTimer(at: number): void {
    this.#timer?.cancel()
    this.#timer = undefined
    this.#timerAt = at
    if (this.#stopped || at === Number.POSITIVE_INFINITY) return
    this.#timer = this.#clock.setTimer(at - this.#clock.monotonic(), () => this.#expire())
  }

  #expire(): void {
    const due: Array<Attempt<R>> = []
    this.#deadlines.advance(this.#clock.monotonic(), due, Number.POSITIVE_INFINITY)
    for (const attempt of due) attempt.deadline = 0
    const isOver = ({ over }: Attempt<R>): boolean => over !== undefined
    for (const { credit, handle } of due.filter(isOver)) {
      const { worker } = credit
      if (worker.attempts.has(handle)) worker.onStuck()
    }
    for (const attempt of due) {
      // The host may have ended it when it was told of another.
      if (isOver(attempt)) continue
      const { run } = attempt
      this.abort(run, 'timeout')
      this.#hostOf(run).timedOut(run)
    }
    this.#setTimer(this.#deadlines.nextDue())
  }
}
