/**
 * Executes forwarded runs, which other engines own and send to this engine's local workers. Forwarded runs share
 * queues, workers and flow-control credit with this engine's own runs. A worker's reports are forwarded to the owner
 * unchanged.
 *
 * A run is never forwarded twice, because this engine announces only the handlers of local workers and dispatches only
 * to them. The run is therefore in one place at a time, and its owner either receives one outcome or sees the link
 * close. A running attempt outlives its link, so that the next owner can resume it (detached-runs.ts).
 *
 * Several engines may compete for the same capacity. A run that waits here too long is returned to its owner, which can
 * send it to any free worker.
 *
 * Flow-control windows change constantly, so they are announced at most every `announceMs`. A peer that forwards no
 * runs learns only of large changes. The removal of a handler is announced immediately.
 */

import { InvariantError } from '../../../errors.ts'
import type { ByteWriter } from '../../../lib/bytes.ts'
import type { AttemptQuery, AttemptReattachment } from '../../../model/wire/attempt-reconciliation.ts'
import type { RunCostAnswer, RunCostQuery } from '../../../model/wire/run-costs.ts'
import {
  type AbortReason,
  type OutcomeMessage,
  outcomeWithoutResult,
  workerDeathOutcome,
} from '../../../model/wire/worker-protocol.ts'
import type { Clock, Timer } from '../../../ports/clock.ts'
import type { Dispatcher, RunDispatcher } from '../dispatcher.ts'
import type { DispatcherHost, DueRun } from '../due-run.ts'
import type { Workers } from '../workers.ts'
import { DetachedRuns } from './detached-runs.ts'
import type { ForwardedRun } from './forwarded-run.ts'
import { ForwardingLink, type ForwardingLinkHost, type LinkWorker } from './forwarding-link.ts'
import type { AskOwner } from './kept-attempts.ts'
import { type LinkEnd, LoopbackLink } from './loopback-link.ts'

export interface ForwardedRunsOptions {
  /**
   * Maximum runs of one handler accepted from one other engine. With a higher value, more runs restart if this node
   * crashes. With a lower value, fast handlers receive smaller batches.
   */
  readonly windowMax: number
  /**
   * The minimum interval between window announcements, in ms. A lower value informs peers sooner but sends more
   * messages.
   */
  readonly announceMs: number
}

export type LocalDispatcher = RunDispatcher<ForwardedRun> &
  Pick<
    Dispatcher<ForwardedRun>,
    'localVersion' | 'loadVersion' | 'forwardedRoomFor' | 'resume' | 'leaveWithClient'
  > & {
    attach(node: string): LinkEnd
    readonly workers: Pick<
      Workers<DueRun>,
      | 'localFreeCapacity'
      | 'localLoads'
      | 'localLimits'
      | 'localAllowlists'
      | 'hasHandlerOn'
      | 'hasLocalHandler'
      | 'hasOwnHandler'
      | 'localRegistrations'
      | 'sessionOf'
      | 'holderOf'
      | 'askCosts'
    >
  }

interface ForwardedRunsParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer' | 'defer'>
  /** Returns this node's ID. */
  readonly node: () => string
  readonly askOwner: AskOwner
  readonly dispatcher: () => LocalDispatcher
  /** Returns the worker name that this engine announces to peers. The name changes at every restart. */
  readonly worker: () => string
  /** Schedules the end of the turn, which sends the buffered messages. */
  readonly requestTurnEnd: () => void
}

export class ForwardedRuns implements DispatcherHost<ForwardedRun>, ForwardingLinkHost {
  readonly #options: ForwardedRunsOptions
  readonly #parts: ForwardedRunsParts
  readonly #links = new Set<ForwardingLink>()
  /**
   * The runs of paused tenants, which are returned at the next queue check. Windows do not distinguish tenants, so an
   * owner that has missed the pause sends a returned run again immediately.
   */
  readonly #pausedRuns = new Set<ForwardedRun>()
  readonly detached: DetachedRuns
  readonly clock: ForwardedRunsParts['clock']
  isClosing = false
  #runCount = 0
  #loopback: LoopbackLink | undefined
  /**
   * The dispatcher's `localVersion` at the last `returnUnservedRuns` check. The check is skipped until the local
   * workers change.
   */
  #checkedVersion = 0
  /** The dispatcher's `localVersion` when the windows were last computed. */
  #announcedVersion = 0
  #announcedLoad = 0
  #announcedAt = Number.NEGATIVE_INFINITY
  #mustAnnounceNow = false
  #announceTimer: Timer | undefined
  #queueCheckTimer: Timer | undefined

  constructor(options: ForwardedRunsOptions, parts: ForwardedRunsParts) {
    this.#options = options
    this.#parts = parts
    this.clock = parts.clock
    this.detached = new DetachedRuns({
      ...parts,
      linkedRuns: () => this.#allRuns().filter(run => run.isKept && !this.#isAtClient(run)),
      abort: (run, reason) => {
        this.abortRun(run, reason)
        this.#abandon(run)
      },
      registrationChanged: () => {
        this.#mustAnnounceNow = true
        parts.requestTurnEnd()
      },
    })
  }

  /**
   * Creates an unopened link to another engine. `ready` is called at the end of each turn that has output for the link.
   */
  link(node: string, ready?: () => void): LinkWorker {
    return new ForwardingLink(node, this, ready)
  }

  /** Returns the queued runs to their owners and accepts no more. Running attempts continue. */
  close(): void {
    this.isClosing = true
    this.#mustAnnounceNow = true
    for (const run of this.#allRuns().filter(isWaiting)) this.#returnRun(run)
    this.#returnPausedRuns()
    this.#parts.requestTurnEnd()
  }

  /** Returns the waiting runs of paused queues to their owners. The end of the turn announces the new windows. */
  pausesChanged(): void {
    const dispatcher = this.#parts.dispatcher()
    this.#mustAnnounceNow = true
    for (const run of this.#allRuns())
      if (isWaiting(run) && dispatcher.limits.isRunPaused(run)) this.#returnRun(run)
  }

  stop(): void {
    this.#cancelTimers()
    this.detached.stop()
  }

  #cancelTimers(): void {
    this.#cancelAnnounceTimer()
    this.#queueCheckTimer?.cancel()
    this.#queueCheckTimer = undefined
  }

  /** Returns queued runs to their owners if no local worker has the handler any more. Called before dispatching. */
  returnUnservedRuns(): void {
    const dispatcher = this.#parts.dispatcher()
    if (this.#links.size === 0 || this.#checkedVersion === dispatcher.localVersion) return
    this.#checkedVersion = dispatcher.localVersion
    for (const run of this.#queuedRuns())
      if (!dispatcher.workers.hasLocalHandler(run.name)) this.#returnRun(run)
  }

  /** Announces changed windows and flushes the links. Called at the end of each turn. */
  flush(): void {
    if (this.#links.size === 0) return
    this.#announceIfDue()
    for (const link of this.#links) link.endTurn()
    this.#loopback?.flush()
  }

  // --- ForwardingLinkHost

  opened(link: ForwardingLink): void {
    this.#links.add(link)
    this.#mustAnnounceNow = true
  }

  closed(link: ForwardingLink): void {
    this.#links.delete(link)
    if (this.#links.size === 0) this.#cancelTimers()
  }

  onRunReceived(run: ForwardedRun): void {
    const dispatcher = this.#parts.dispatcher()
    if (dispatcher.workers.hasOwnHandler(run.name)) {
      this.detached.keep(run)
      const { node } = this.#parts
      this.#loopback ??= new LoopbackLink(this.#parts, dispatcher.attach(node()), this.link(node()))
    }
    if (
      !this.isClosing &&
      dispatcher.workers.hasLocalHandler(run.name) &&
      dispatcher.forwardedRoomFor(run.name) > 0
    ) {
      this.#scheduleQueueCheck()
      if (dispatcher.limits.isRunPaused(run)) return void this.#pausedRuns.add(run)
      return dispatcher.offer(run)
    }
    // This node cannot accept the run. Send its current capacity along with the rejection, or the owner would
    // immediately send the run again.
    this.#mustAnnounceNow = true
    this.#end(run, outcomeWithoutResult(0, 'unstarted'))
  }

  onRunResumed(link: ForwardingLink, run: ForwardedRun, { lines, ...client }: AttemptReattachment): void {
    const dispatcher = this.#parts.dispatcher()
    if (client.worker === this.detached.worker) {
      const attempt = this.detached.reclaim(client.number)
      if (attempt === undefined) return this.lost(run)
      // A waiting run may depend on a response over its previous link.
      if (attempt.run !== undefined && attempt.run.place !== 'sent')
        this.#withdrawRun(attempt.run, 'elsewhere')
      return link.resume(run, attempt, lines)
    }
    const via = dispatcher.workers.sessionOf(client.worker)
    if (via === undefined || !dispatcher.resume(run, { via, state: 'left', client }, lines)) this.lost(run)
  }

  onOwnerLost(run: ForwardedRun): void {
    if (this.#isAtClient(run)) this.#parts.dispatcher().leaveWithClient(run)
    else if (run.isKept && run.place === 'sent') this.detached.detach(run)
    else {
      this.#withdrawRun(run, 'elsewhere')
      this.#abandon(run)
    }
  }

  #abandon(run: ForwardedRun): void {
    run.abandon?.()
    this.#parts.requestTurnEnd()
  }

  #isAtClient({ place, handle }: ForwardedRun): boolean {
    return place === 'sent' && this.#parts.dispatcher().workers.holderOf(handle)?.isClient === true
  }

  newRunNumber(): number {
    return ++this.#runCount
  }

  forwardQuery(query: AttemptQuery): void {
    if (query.worker === this.detached.worker) this.forwardAttemptList(query, this.detached.report())
    else this.#parts.dispatcher().workers.sessionOf(query.worker)?.queryAttempts(query)
  }

  forwardCostQuery(query: RunCostQuery, answer: (costs: RunCostAnswer) => void): void {
    this.#parts.dispatcher().workers.askCosts(query, 'local', answer)
  }

  /** Sends a list of attempts to the engine that requested it. */
  forwardAttemptList(query: AttemptQuery, attempts: string): void {
    for (const link of this.#links) if (link.node === query.asker) link.sendAttemptList(query, attempts)
  }

  abortRun(run: ForwardedRun, reason: AbortReason): void {
    run.kept.isAborted = true
    this.#withdrawRun(run, reason)
  }

  #withdrawRun(run: ForwardedRun, reason: AbortReason): void {
    const dispatcher = this.#parts.dispatcher()
    if (isWaiting(run)) return this.#returnRun(run)
    if (this.#pausedRuns.delete(run)) return this.#end(run, outcomeWithoutResult(0, 'unstarted'))
    if (run.place !== 'sent') return
    const { handle } = run
    const worker = dispatcher.workers.holderOf(handle)
    // An aborted run keeps using credit, both here and at its owner, until the worker reports the outcome.
    if (dispatcher.abort(run, reason)) run.abandon = () => worker?.abandon(handle)
    else this.#end(run, outcomeWithoutResult(0, 'unstarted'))
  }

  forwardStepUpdate(run: ForwardedRun, bytes: Uint8Array): void {
    this.#parts.dispatcher().sendStepUpdate(run, bytes)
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
    run.reports.startedAt = at
    run.origin?.started(run, at)
  }

  outcome(run: ForwardedRun, outcome: OutcomeMessage): void {
    this.#end(run, outcome)
  }

  timedOut(): void {
    throw new InvariantError(
      'a forwarded run timed out on this node, but only the owner of its task may enforce the timeout',
    )
  }

  lost(run: ForwardedRun, death?: string): void {
    this.#end(run, death === undefined ? outcomeWithoutResult(0, 'lost') : workerDeathOutcome(0, death))
  }

  /**
   * Reports to the owner that this node's shutdown aborted the run. The outcome `unstarted` lets the owner restart the
   * run without counting an attempt. An at-most-once or exactly-once run must not simply restart, so its outcome is
   * `lost`.
   */
  interrupted(run: ForwardedRun): void {
    this.#end(run, outcomeWithoutResult(0, run.isFenced ? 'lost' : 'unstarted'))
  }

  label(run: ForwardedRun): string {
    return run.taskId
  }

  lateEnd(run: ForwardedRun, _: string, __: number, outcome: OutcomeMessage | undefined): void {
    this.#end(run, outcome ?? outcomeWithoutResult(0, 'lost'))
  }

  progress(run: ForwardedRun, json: string): void {
    run.reports.progress = json
    run.origin?.progress(run, json)
  }

  log(run: ForwardedRun, json: string): void {
    run.reports.log(json)
    run.origin?.log(run, json)
  }

  onStepMessage(run: ForwardedRun, bytes: Uint8Array): void {
    run.reports.addStepMessage(new Uint8Array(bytes), this.clock.monotonic())
    run.origin?.reportSteps(run, bytes)
  }

  onSupersededSteps(run: ForwardedRun, bytes: Uint8Array): void {
    this.onStepMessage(run, bytes)
  }

  #end(run: ForwardedRun, outcome: OutcomeMessage): void {
    run.origin?.reportOutcome(run, outcome)
    this.detached.ended(run, outcome)
  }

  /** Schedules a check of the queued runs. A run that is still queued at its second check is returned to its owner. */
  #scheduleQueueCheck(): void {
    this.#queueCheckTimer ??= this.#parts.clock.setTimer(this.#options.announceMs, () => {
      this.#queueCheckTimer = undefined
      this.#returnPausedRuns()
      let isAnyLeft = false
      for (const run of this.#queuedRuns()) {
        if (run.hasWaited) this.#returnRun(run)
        else isAnyLeft = true
        run.hasWaited = true
      }
      if (isAnyLeft) this.#scheduleQueueCheck()
    })
  }

  #returnPausedRuns(): void {
    for (const run of this.#pausedRuns) this.#withdrawRun(run, 'elsewhere')
  }

  #queuedRuns(): ForwardedRun[] {
    return this.#allRuns().filter(({ place }) => place === 'queued')
  }

  #allRuns(): ForwardedRun[] {
    return [...this.#links].flatMap(link => [...link.forwardedRuns])
  }

  #cancelAnnounceTimer(): void {
    this.#announceTimer?.cancel()
    this.#announceTimer = undefined
  }

  #returnRun(run: ForwardedRun): void {
    if (!this.#parts.dispatcher().withdraw(run))
      throw new InvariantError(
        `a forwarded run of handler "${run.name}" cannot be removed from its queue (its dispatch state is "${run.place}")`,
      )
    this.#end(run, outcomeWithoutResult(0, 'unstarted'))
  }

  // --- Flow-control windows

  #announceIfDue(): void {
    const { clock, dispatcher, requestTurnEnd } = this.#parts
    const { localVersion, loadVersion } = dispatcher()
    const isPressing = this.#mustAnnounceNow || this.#announcedVersion !== localVersion
    if (!isPressing && this.#announcedLoad === loadVersion) return
    const now = clock.monotonic()
    const waitMs = this.#announcedAt + this.#options.announceMs - now
    if (waitMs > 0 && !isPressing) {
      this.#announceTimer ??= clock.setTimer(waitMs, () => {
        this.#announceTimer = undefined
        requestTurnEnd()
      })
      return
    }
    this.#cancelAnnounceTimer()
    this.#mustAnnounceNow = false
    this.#announcedVersion = localVersion
    this.#announcedLoad = loadVersion
    this.#announcedAt = now
    this.#announceCapacity(isPressing)
  }

  #announceCapacity(isPressing: boolean): void {
    const dispatcher = this.#parts.dispatcher()
    const { windowMax } = this.#options
    const loads = dispatcher.workers.localLoads()
    const limits = dispatcher.workers.localLimits()
    const commands = dispatcher.workers.localAllowlists()
    const room = this.isClosing ? 0 : dispatcher.workers.localFreeCapacity
    const { registration: own } = this.detached
    const registrations = [...dispatcher.workers.localRegistrations(), ...(own ? [own] : [])].map(
      registration => (this.isClosing ? { ...registration, isLeaving: true as const } : registration),
    )
    const self = this.#parts.node()
    const peers = [...this.#links].filter(({ node }) => node !== self)
    for (const link of this.#links)
      if (link.node === self)
        link.announce(this.#parts.worker(), new Map(), 0, undefined, undefined, own && [own])
    const workerlessPeers = new Map<string, number>()
    for (const name of loads.keys()) {
      let count = 0
      for (const { node } of peers) if (!dispatcher.workers.hasHandlerOn(node, name)) count++
      workerlessPeers.set(name, count)
    }
    for (const link of peers) {
      const windows = new Map<string, number>()
      for (const [name, load] of loads) {
        // Blocked runs do not compete for a worker. Two nodes that wait for each other would otherwise accept no run.
        const waiting = dispatcher.queues.waiting(name) - dispatcher.queues.blocked(name)
        const queueRoom = dispatcher.forwardedRoomFor(name)
        const held = link.inFlightCountOf(name)
        const lacksWorker = !dispatcher.workers.hasHandlerOn(link.node, name)
        const share = lacksWorker ? capacitySharePerPeer(load.window, workerlessPeers.get(name) ?? 0) : 0
        const window = forwardedWindow({ ...load, waiting, queueRoom, held, share }, windowMax)
        windows.set(name, this.isClosing ? 0 : window)
      }
      if (isPressing || link.needsUpdate(windows, room))
        link.announce(this.#parts.worker(), windows, room, limits, loads, registrations, commands)
    }
  }
}

/** Whether the run is in a queue or at a gate, so that no worker has it yet. */
function isWaiting({ place }: ForwardedRun): boolean {
  return place === 'queued' || place === 'claiming'
}

// --- Window size. An engine accepts as many runs of a handler as its workers have capacity for, minus the runs already
// queued.

interface HandlerLoad {
  /** The combined capacity of the local workers for this handler. */
  readonly window: number
  /** The number of runs that the local workers hold. */
  readonly used: number
  /** The number of runs queued on this engine. */
  readonly waiting: number
  /** The remaining queue capacity. */
  readonly queueRoom: number
  /** How many of the `used` and `waiting` runs came from the peer whose window is being computed. */
  readonly held: number
  /** The guaranteed minimum for a peer that has no worker for this handler. */
  readonly share?: number | undefined
}

/** Divides the local capacity equally between this engine and the peers that have no worker for the handler. */
function capacitySharePerPeer(window: number, workerlessPeers: number): number {
  return Math.ceil(window / (workerlessPeers + 1))
}

/**
 * Computes the window to announce to a peer. The window includes the peer's runs that are already here, because the
 * peer counts them as used. A fully busy engine announces only those, so further runs go elsewhere or wait at their
 * owner.
 *
 * A peer without a worker for the handler gets its share even while other runs are queued. Otherwise, its runs would
 * wait behind every run that is due here.
 *
 * All peers are offered the same free capacity. If several use it concurrently, some of their runs queue here.
 */
export function forwardedWindow(
  { window, used, waiting, queueRoom, held, share = 0 }: HandlerLoad,
  max: number,
): number {
  const free = Math.min(Math.max(0, window - used - waiting, share - held), queueRoom)
  return Math.min(max, held + free)
}
