/**
 * Forwarded runs: runs of tasks that other engines own, for the handlers of this engine's local workers. They wait in the same
 * queues as this engine's own runs and go to the same workers, under the same credit. What a worker says of one goes back
 * over the link that it came from, byte for byte.
 *
 * A forwarded run is never sent on: only handlers of local workers are announced, and only they get it. So it is in one
 * place at a time, and its owner gets one outcome for it, or sees the link end.
 *
 * Several engines may fill the same room. A run that waits here for long goes back, to where any worker with room can get it.
 *
 * Windows change all the time, and are announced every `announceMs` at most; that a handler has gone is announced at once.
 */

import { invariant } from '../../errors.ts'
import type { ByteWriter } from '../../lib/bytes.ts'
import type { Question, Resume } from '../../model/wire/roll-call.ts'
import {
  type AbortReason,
  bareOutcome,
  deathOutcome,
  type OutcomeMessage,
} from '../../model/wire/worker-protocol.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { Dispatcher, RunDispatcher } from './dispatcher.ts'
import type { DispatcherHost, DueRun } from './due-run.ts'
import type { ForwardedRun } from './forwarded-run.ts'
import { ForwardingLink, type ForwardingLinkHost, type LinkWorker } from './forwarding-link.ts'
import { LeftRuns } from './left-runs.ts'
import type { Workers } from './workers.ts'

export interface ForwardedRunsOptions {
  /**
   * Most runs of one handler that are taken for one other engine. More: a busy engine has more of its runs here, and all
   * of them begin anew if the link is lost. Fewer: its runs arrive more singly where handlers are quick.
   */
  readonly windowMax: number
  /** Windows are announced this often at most, ms. More: others know later who has room. Less: more small messages. */
  readonly announceMs: number
}

export type LocalDispatcher = RunDispatcher<ForwardedRun> &
  Pick<
    Dispatcher<ForwardedRun>,
    'localVersion' | 'loadVersion' | 'waiting' | 'resume' | 'leaveWithClient'
  > & {
    readonly workers: Pick<
      Workers<DueRun>,
      | 'localRoom'
      | 'localLoads'
      | 'localLimits'
      | 'runsAt'
      | 'runsLocally'
      | 'localSeats'
      | 'sessionOf'
      | 'holderOf'
    >
  }

interface ForwardedRunsParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  readonly dispatcher: () => LocalDispatcher
  /** Names this engine to the others; new at each start of it. */
  readonly worker: () => string
  /** Something has to go out: the turn must be ended. */
  readonly requestTurnEnd: () => void
}

export class ForwardedRuns implements DispatcherHost<ForwardedRun>, ForwardingLinkHost {
  readonly #options: ForwardedRunsOptions
  readonly #parts: ForwardedRunsParts
  readonly #links = new Set<ForwardingLink>()
  /** Runs of engines that have closed, for the next ones in their places. */
  readonly left: LeftRuns
  readonly clock: ForwardedRunsParts['clock']
  isClosing = false
  /** The local workers as they were when forwarded runs without one were given back. */
  #settledVersion = 0
  /** The same, and what they had, when windows were looked at. */
  #lookedVersion = 0
  #lookedLoad = 0
  #lookedAt = Number.NEGATIVE_INFINITY
  #isUrgent = false
  #timer: Timer | undefined
  #waitingTimer: Timer | undefined

  constructor(options: ForwardedRunsOptions, parts: ForwardedRunsParts) {
    this.#options = options
    this.#parts = parts
    this.clock = parts.clock
    this.left = new LeftRuns(parts.clock, run => {
      if (run.place !== 'idle') this.withdrawRun(run, 'elsewhere')
    })
  }

  /** A link to another engine, not open yet. `ready`: a turn ends that has something to take. */
  link(node: string, ready?: () => void): LinkWorker {
    return new ForwardingLink(node, this, ready)
  }

  /** The engine closes: runs that wait go back, and no more are taken. Attempts go on. */
  close(): void {
    this.isClosing = true
    this.#isUrgent = true
    for (const run of this.#waiting()) this.#returnRun(run)
    this.#parts.requestTurnEnd()
  }

  stop(): void {
    this.#rest()
    this.left.stop()
  }

  #rest(): void {
    this.#stopLooking()
    this.#waitingTimer?.cancel()
    this.#waitingTimer = undefined
  }

  /** Before runs are handed out: forwarded runs go back if no local worker has their handler any more. */
  settle(): void {
    const dispatcher = this.#parts.dispatcher()
    if (this.#links.size === 0 || this.#settledVersion === dispatcher.localVersion) return
    this.#settledVersion = dispatcher.localVersion
    for (const run of this.#waiting()) if (!dispatcher.workers.runsLocally(run.name)) this.#returnRun(run)
  }

  /** The end of a turn: announces windows that have changed, and has the links send. */
  flush(): void {
    if (this.#links.size === 0) return
    this.#look()
    for (const link of this.#links) link.endTurn()
  }

  // --- ForwardingLinkHost

  opened(link: ForwardingLink): void {
    this.#links.add(link)
    this.#isUrgent = true
  }

  closed(link: ForwardingLink): void {
    this.#links.delete(link)
    if (this.#links.size === 0) this.#rest()
  }

  arrived(run: ForwardedRun): void {
    const dispatcher = this.#parts.dispatcher()
    if (!this.isClosing && dispatcher.workers.runsLocally(run.name) && dispatcher.roomFor(run.name) > 0) {
      this.#lookForWaiting()
      return dispatcher.offer(run)
    }
    // It would come again at once if its owner did not know.
    this.#isUrgent = true
    run.origin?.answer(run, bareOutcome(0, 'unstarted'))
  }

  resumed(run: ForwardedRun, { lines, ...client }: Resume): void {
    const dispatcher = this.#parts.dispatcher()
    const via = dispatcher.workers.sessionOf(client.worker)
    if (via === undefined || !dispatcher.resume(run, { via, state: 'left', client }, lines)) this.lost(run)
  }

  orphaned(run: ForwardedRun): void {
    if (this.isAtClient(run)) this.#parts.dispatcher().leaveWithClient(run)
    else this.withdrawRun(run, 'elsewhere')
  }

  isAtClient({ place, handle }: ForwardedRun): boolean {
    return place === 'sent' && this.#parts.dispatcher().workers.holderOf(handle)?.isClient === true
  }

  ask(question: Question): void {
    this.#parts.dispatcher().workers.sessionOf(question.worker)?.ask(question)
  }

  /** A client answers another engine. */
  kept(question: Question, attempts: string): void {
    for (const link of this.#links) if (link.node === question.asker) link.kept(question, attempts)
  }

  withdrawRun(run: ForwardedRun, reason: AbortReason): void {
    const dispatcher = this.#parts.dispatcher()
    if (run.place === 'queued') this.#returnRun(run)
    // A worker that has it keeps its credit, and so the owner's, until it says how the run ended.
    else if (run.place === 'sent' && !dispatcher.abort(run, reason))
      run.origin?.answer(run, bareOutcome(0, 'unstarted'))
  }

  news(run: ForwardedRun, bytes: Uint8Array): void {
    this.#parts.dispatcher().news(run, bytes)
  }

  requestTurnEnd(): void {
    this.#parts.requestTurnEnd()
  }

  // --- DispatcherHost

  starting(): void {}

  write(run: ForwardedRun, out: ByteWriter, handle: number, handler: number): void {
    run.write(out, handle, handler)
  }

  started(run: ForwardedRun, at: number): void {
    run.origin?.started(run, at)
  }

  outcome(run: ForwardedRun, outcome: OutcomeMessage): void {
    run.origin?.answer(run, outcome)
  }

  timedOut(): void {
    invariant(false, 'the timeout of a forwarded run is measured where it came from')
  }

  lost(run: ForwardedRun, death?: string): void {
    run.origin?.answer(run, death === undefined ? bareOutcome(0, 'lost') : deathOutcome(0, death))
  }

  /** Its owner begins it again elsewhere, and counts no attempt; a strict run must not be begun again. */
  interrupted(run: ForwardedRun): void {
    run.origin?.answer(run, bareOutcome(0, run.isFenced ? 'lost' : 'unstarted'))
  }

  label(run: ForwardedRun): string {
    return run.taskId
  }

  lateEnd(run: ForwardedRun, _: string, __: number, outcome: OutcomeMessage | undefined): void {
    run.origin?.answer(run, outcome ?? bareOutcome(0, 'lost'))
  }

  progress(run: ForwardedRun, json: string): void {
    run.origin?.progress(run, json)
  }

  log(run: ForwardedRun, json: string): void {
    run.origin?.log(run, json)
  }

  said(run: ForwardedRun, bytes: Uint8Array): void {
    run.origin?.said(run, bytes)
  }

  /** Forwarded runs that wait for two such looks go back. */
  #lookForWaiting(): void {
    this.#waitingTimer ??= this.#parts.clock.setTimer(this.#options.announceMs, () => {
      this.#waitingTimer = undefined
      let isAnyLeft = false
      for (const run of this.#waiting()) {
        if (run.hasWaited) this.#returnRun(run)
        else isAnyLeft = true
        run.hasWaited = true
      }
      if (isAnyLeft) this.#lookForWaiting()
    })
  }

  #waiting(): ForwardedRun[] {
    return [...this.#links].flatMap(link => [...link.forwardedRuns]).filter(({ place }) => place === 'queued')
  }

  #stopLooking(): void {
    this.#timer?.cancel()
    this.#timer = undefined
  }

  #returnRun(run: ForwardedRun): void {
    invariant(this.#parts.dispatcher().withdraw(run), 'a queued run can be withdrawn')
    run.origin?.answer(run, bareOutcome(0, 'unstarted'))
  }

  // --- windows

  #look(): void {
    const { clock, dispatcher, requestTurnEnd } = this.#parts
    const { localVersion, loadVersion } = dispatcher()
    const isPressing = this.#isUrgent || this.#lookedVersion !== localVersion
    if (!isPressing && this.#lookedLoad === loadVersion) return
    const now = clock.monotonic()
    const waitMs = this.#lookedAt + this.#options.announceMs - now
    if (waitMs > 0 && !isPressing) {
      this.#timer ??= clock.setTimer(waitMs, () => {
        this.#timer = undefined
        requestTurnEnd()
      })
      return
    }
    this.#stopLooking()
    this.#isUrgent = false
    this.#lookedVersion = localVersion
    this.#lookedLoad = loadVersion
    this.#lookedAt = now
    this.#announce()
  }

  #announce(): void {
    const dispatcher = this.#parts.dispatcher()
    const { windowMax } = this.#options
    const loads = dispatcher.workers.localLoads()
    const limits = dispatcher.workers.localLimits()
    const room = this.isClosing ? 0 : dispatcher.workers.localRoom
    const seats = dispatcher.workers
      .localSeats()
      .map(seat => (this.isClosing ? { ...seat, isLeaving: true as const } : seat))
    const needy = new Map<string, number>()
    for (const name of loads.keys()) {
      let count = 0
      for (const { node } of this.#links) if (!dispatcher.workers.runsAt(node, name)) count++
      needy.set(name, count)
    }
    for (const link of this.#links) {
      const windows = new Map<string, number>()
      for (const [name, load] of loads) {
        const waiting = dispatcher.waiting(name)
        const queueRoom = dispatcher.roomFor(name)
        const held = link.heldOf(name)
        const isNeedy = !dispatcher.workers.runsAt(link.node, name)
        const share = isNeedy ? shareOf(load.window, needy.get(name) ?? 0) : 0
        const window = forwardedWindow({ ...load, waiting, queueRoom, held, share }, windowMax)
        windows.set(name, this.isClosing ? 0 : window)
      }
      link.announce(this.#parts.worker(), windows, room, limits, loads, seats)
    }
  }
}

// --- How many runs of a handler an engine takes from another one: the room of its own workers, less the runs that wait here for
// them. Pure functions, for the table test.

interface HandlerLoad {
  /** How many runs of it the local workers take together. */
  readonly window: number
  /** How many they have. */
  readonly used: number
  /** How many wait here for one of them. */
  readonly waiting: number
  /** How many more may wait here. */
  readonly queueRoom: number
  /** How many of those used and waiting came from the engine that the window is for. */
  readonly held: number
  /** So many that engine may have here in any case: nobody else runs them for it. */
  readonly share?: number | undefined
}

/** The part of the local workers' window that each engine may fill that has no worker of its own: all of them and this one share it. */
function shareOf(window: number, needy: number): number {
  return Math.ceil(window / (needy + 1))
}

/**
 * The window that is announced. Runs that are held are part of it, since the other side counts them as used. So an engine that
 * is busy announces what it holds, and none if it holds nothing: then the runs go to others, or wait where they are.
 *
 * An engine without a worker for the handler gets its share also while others wait: else its runs would wait for all that are due here.
 *
 * All links are offered the same free room. When several engines take it at once, some of their runs wait here.
 */
export function forwardedWindow(
  { window, used, waiting, queueRoom, held, share = 0 }: HandlerLoad,
  max: number,
): number {
  const free = Math.min(Math.max(0, window - used - waiting, share - held), queueRoom)
  return Math.min(max, held + free)
}
