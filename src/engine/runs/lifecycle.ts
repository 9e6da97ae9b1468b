/**
 * The life of a run: due, started, ended, tried again. A transition (model/task/transitions.ts) changes the record, that is journaled,
 * and then come the effects: timers, the dispatcher, events.
 *
 * What is journaled, and when (at-least-once):
 * - an occurrence that opens: not at all. Until something is written, the record's `next` is still that instant, and
 *   after a crash it fires again.
 * - the start of an attempt: a few ms later, if it still runs then (lazy-starts.ts). Most have ended by then, with one write
 *   for all. It is written so that a handler that kills its process runs out of attempts.
 * - an end: at once, and answered only once synced.
 * Strict tasks: the claim is synced before the start (at most once: a claim without an end is `unknown` after a
 * crash; exactly once: it is claimed anew, under a greater fence and the same key). In a mesh these transitions run on drafts
 * (engine/store/drafts.ts), and their effects wait until the change is published.
 */

import { invariant } from '../../errors.ts'
import type { ByteWriter } from '../../lib/bytes.ts'
import type { RequestMark, Update } from '../../model/task/change.ts'
import { wasFrozenText, wasHeldBy } from '../../model/task/freeze.ts'
import { runIdOf } from '../../model/task/ids.ts'
import { NEVER, NO_BYTES } from '../../model/task/record.ts'
import { mayRetry, retryDelayMs } from '../../model/task/retry.ts'
import { exactLength } from '../../model/task/schedule/duration.ts'
import { isReceipt, isStaged } from '../../model/task/staged.ts'
import { isRunEnd, type RunEnd } from '../../model/task/states.ts'
import { isPiece } from '../../model/task/steps/pieces.ts'
import {
  afterEnd,
  cancelTask,
  endRun,
  expiryOf,
  isExhausted,
  isOver,
  remember,
  requeue,
  retryLater,
  returnUnstarted,
  startAttempt,
} from '../../model/task/transitions.ts'
import { epochOf, fenceText, meshFence } from '../../model/task/versions.ts'
import { type WireError, wireError } from '../../model/wire/frame.ts'
import { isHidden } from '../../model/wire/settings.ts'
import { encodeKnown } from '../../model/wire/steps.ts'
import {
  type AbortReason,
  bareOutcome,
  errorText,
  type OutcomeMessage,
  writeRun,
} from '../../model/wire/worker-protocol.ts'
import type { RunDispatcher } from '../dispatch/dispatcher.ts'
import type { OwnRunsHost, RunGate } from '../dispatch/due-run.ts'
import type { Published } from '../store/mesh-records.ts'
import { AttemptLog, leftOutBody, messageOf } from './attempt-log.ts'
import { oncePublished } from './commit-log.ts'
import { DISCONNECTED, isMarked, LOST_MAX, lostError } from './crash-marks.ts'
import { TaskExceptions, wasSkipped } from './exceptions.ts'
import { HeldOutcomes } from './held-outcomes.ts'
import { LazyStarts } from './lazy-starts.ts'
import type { LifecycleOptions, LifecycleParts, StepLifecycle } from './lifecycle-parts.ts'
import { goOnRunning, type LiveRecord, LiveRun, startsBy } from './live-run.ts'
import { type Missed, mustWait, Occurrences } from './occurrences.ts'
import { RunEvents } from './run-events.ts'
import { isCleanedUp } from './steps/clean-ups.ts'
import { StepRecorder } from './steps.ts'
import type { AttemptEvent } from './strict/report.ts'
import { isMark } from './when/marks.ts'
import { When } from './when/when.ts'

const UNSTARTED: AttemptEvent = { kind: 'outcome', outcome: bareOutcome(0, 'unstarted') }

export class Lifecycle implements OwnRunsHost<LiveRun>, StepLifecycle {
  readonly #options: LifecycleOptions
  readonly #parts: LifecycleParts
  dispatcher!: RunDispatcher<LiveRun>
  readonly #starts: LazyStarts
  readonly #attemptLog: AttemptLog
  readonly #held: HeldOutcomes

  readonly occurrences: Occurrences
  readonly exceptions: TaskExceptions
  readonly #events: RunEvents
  readonly steps: StepRecorder
  readonly when: When
  /** Strict runs wait here for their claims. */
  readonly claims: RunGate<LiveRun> = {
    wants: run => run.isFenced && run.precaution === 'none',
    enter: (run, answer) => this.claim(run, answer),
    leave: () => {},
  }

  constructor(options: LifecycleOptions, parts: LifecycleParts) {
    this.#options = options
    this.#parts = parts
    this.#events = new RunEvents(parts.events, parts.freeze)
    this.#attemptLog = new AttemptLog(parts.store.history.past, parts.clock)
    const clock = { monotonic: parts.monotonic, setTimer: parts.clock.setTimer.bind(parts.clock) }
    this.#starts = new LazyStarts(options, clock, runs => {
      this.writeRunning(runs)
      parts.store.flush()
    })

    this.#held = new HeldOutcomes({
      clock: parts.clock,
      isInDoubt: parts.isInDoubt,
      known: (run, attempt, outcome) => this.#heard(run, attempt, outcome),
    })
    this.steps = new StepRecorder(this, parts, options.deadMs)
    this.when = new When(this, parts)
    this.exceptions = new TaskExceptions({
      ...{ store: parts.store, calendars: parts.calendars, zones: parts.zones, now: parts.now },
      own: definition => this.occurrences.recurrence({ definition })!,
      settle: record => this.settle(record),
      looked: (record, passed) => this.#looked(record, passed),
      leaveOut: (run, why, code = 'calendar') => {
        this.withdrawRun(run, 'overlap')
        this.#end(run, 'skipped', parts.now(), leftOutBody('skipped', why, undefined, code))
      },
      moveEarly: run => {
        const messages = this.steps.earlyMessages(run.record)
        this.cancelRun(run, 'replaced')
        if (!run.record.gone) this.steps.takeOver(run.record, messages)
      },
    })
    this.occurrences = new Occurrences(options.openRunsMax, {
      exceptions: this.exceptions,
      now: parts.now,
      zones: parts.zones,
      freeze: parts.freeze,
      isServed: name => this.dispatcher.isServed(name),
      missed: (record, missed) => this.#missed(record, missed),
      passed: record => parts.store.updated(record, { times: true }),
      end: (run, state, at, why) => {
        this.withdrawRun(run, 'overlap')
        this.#end(run, state, at, leftOutBody(state, why))
      },
      cancelRun: (run, reason) => this.cancelRun(run, reason),
    })
  }

  stop(): void {
    this.#starts.stop()
    this.#held.stop()
    this.steps.stop()
    this.when.stop()
  }

  // --- the record is due

  /** A record has come into memory, or its range to this node: attempts of an earlier owner or boot may be lost. */
  adopt(given: LiveRecord): void {
    if (given.outbox) return
    const record = this.#parts.store.working(given)
    if (record !== given && isOver(given)) this.#setExpiry(given)
    if (!this.#parts.ownsTask(record)) {
      if (record.definition.isVeiled) this.exceptions.prepare(record)
      // This node may own it by the time at which it expires.
      if (isOver(record) && record.expiresAt === NEVER) this.#setExpiry(record)
      // A strict one has its place, though this node does not act for it yet.
      const { owns, hasTurn, now } = this.#parts
      if (record.definition.policy.inOrder === true && owns(record.range)) hasTurn(record, now())
      return this.#parts.rearm(record)
    }
    for (const run of [...record.runs]) {
      if (record.gone) return
      if (run.place !== 'idle' || run.state !== 'running' || !record.isOpen(run)) continue
      if (this.#held.has(run)) continue
      if (!this.#parts.mayRunElsewhere(run))
        this.attemptLost(run, 'the node stopped while this attempt was running')
    }
    this.settle(record)
  }

  /** Opens and queues what is due of the record, and arms it for the next instant. */
  settle(given: LiveRecord): void {
    const { store, ownsTask, notOwned, defer, rearm } = this.#parts
    const record = store.working(given)
    const now = this.#parts.now()
    // A follow-up that waits for its own range is started there.
    if (record.gone || record.outbox) return
    if (isMark(record.definition) || isStaged(record.definition) || isReceipt(record.definition))
      return rearm(record)
    if (!ownsTask(record)) return notOwned(record)
    if (this.steps.takesUp(record)) return
    if (record.definition.isVeiled && this.exceptions.holds(record, now)) return
    if (isOver(record)) return this.#expire(record, now)
    const { startWithinMs } = record.definition.policy
    // Where there is no room for it an instant is opened all the same once its time is over: it is missed then.
    const isTooLate = startWithinMs !== undefined && !record.paused && record.nextAt + startWithinMs <= now
    if (startWithinMs !== undefined) this.#endLate(record, now)
    if (record.gone) return
    const { hasTurn } = this.#parts
    if (record.definition.policy.inOrder === true && !isTooLate && !hasTurn(record, now)) return
    const dueBy = record.definition.policy.inOrder === true ? this.#parts.orderTime(record, now) : now
    if (record.dueAt <= dueBy && !isTooLate && !this.#canOpen(record, dueBy)) return defer(record)
    if (!record.paused && record.nextAt <= dueBy) {
      this.occurrences.reached(record, dueBy)
      if (record.gone) return
      if (isTooLate) this.#endLate(record, now)
      if (record.gone) return
      if (isOver(record)) return this.#expire(record, now)
    }
    for (const run of record.runs) {
      if (run.place !== 'idle' || !record.isOpen(run)) continue
      if (run.state === 'retrying' && run.retryAt <= now) requeue(run)
      const goesOn =
        run.state === 'waiting' && record.goesOnAt(run) <= now && !this.steps.cleanUps.putsOff(run)
      if (goesOn && !this.steps.wake(run, now)) {
        this.#timedOut(run)
        if (record.gone) return
        continue
      }
      if (run.state === 'queued') this.#offer(run)
    }
    rearm(record)
  }

  /** Runs that should have begun by now never do. */
  #endLate(record: LiveRecord, now: number): void {
    for (const run of [...record.runs]) {
      if (record.gone || startsBy(run) > now) continue
      const why = this.#whyNotBegun(run)
      this.withdrawRun(run, 'overlap')
      this.#end(run, 'missed', now, leftOutBody('missed', why))
    }
  }

  #whyNotBegun(run: LiveRun): string {
    const { record, name } = run
    const { policy, name: handler } = record.definition
    const limit = this.#parts.waitsFor(handler, run.tenant)
    const freeze = this.#parts.freeze()
    const why = record.paused
      ? 'the task was paused'
      : wasHeldBy(freeze, run.instant, this.#parts.now())
        ? wasFrozenText(freeze)
        : !this.dispatcher.isServed(name)
          ? `no process with a handler "${name}" was up`
          : mustWait(run)
            ? 'the previous run had not finished'
            : (limit?.replace(/^is waiting/, 'it was waiting') ?? `no worker of handler "${name}" was free`)
    return `the run had to start within ${exactLength(policy.startWithinMs ?? 0)}, but ${why}`
  }

  #canOpen(record: LiveRecord, now: number): boolean {
    const { queue, tenant } = record.definition
    return this.dispatcher.roomFor(queue, tenant) > 0 && this.occurrences.mayOpen(record, now)
  }

  #offer(run: LiveRun): void {
    const { ownsTask, prepare } = this.#parts
    if (ownsTask(run.record) && !mustWait(run) && prepare(run)) this.dispatcher.offer(run)
  }

  #missed(record: LiveRecord, missed: Missed): void {
    oncePublished(record, () => this.#events.missed(record, missed, this.#parts.now()))
    this.#passed(record, 'missed', missed)
  }

  /** A task with calendars or skips was looked at, and no run has opened. */
  #looked(record: LiveRecord, passed: Missed | undefined): void {
    if (passed === undefined && !isOver(record)) return this.#parts.store.updated(record, { times: true })
    const at = Math.max(record.lastAt + 1, Math.floor(this.#parts.now()))
    this.#passed(
      record,
      'skipped',
      passed ?? {
        count: 1,
        from: at,
        to: at,
        why: 'the calendars of the task exclude all further occurrences',
        code: 'calendar',
      },
    )
  }

  #passed(record: LiveRecord, state: 'missed' | 'skipped', missed: Missed): void {
    const { store, now } = this.#parts
    store.closed(record)
    if (!isOver(record)) {
      this.#attemptLog.passedOver(record, state, missed, now())
      return store.updated(record, { times: true })
    }
    // The last instant is kept as a run: without one nothing would tell the id's next life from this one.
    const last = new LiveRun(record, missed.to, false)
    record.addRun(last)
    endRun(last, state, now(), leftOutBody(state, missed.why, undefined, missed.code))
    this.#ended(last, record.next)
  }

  /** Instants passed while the task was paused. */
  passedPaused(record: LiveRecord, passed: Omit<Missed, 'why'>): void {
    const why = 'the task was paused'
    this.#attemptLog.passedOver(record, 'skipped', { ...passed, why }, this.#parts.now())
  }

  // --- attempts, as the dispatcher tells of them

  starting(run: LiveRun): void {
    if (run.strict) return
    const { record } = run
    invariant(this.#parts.ownsTask(record), 'a run is started by the owner of its range only')
    invariant(record.isOpen(run), 'what has ended is not started again')
    startAttempt(run, this.#parts.now())
    this.#starts.add(run)
    this.#events.started(run)
  }

  /** A worker has an attempt that another engine handed out. It is written as this node's, so that the next owner leaves it alone while this one lives. */
  resume(run: LiveRun): void {
    run.handedFence = run.fence
    if (run.state === 'running') goOnRunning(run)
    else startAttempt(run, this.#parts.now())
    this.journal(run.record, { times: true, runs: [run] })
  }

  claim(run: LiveRun, done: (go: boolean) => void): void {
    const { store, now, commitLog, ownsTask, diverts } = this.#parts
    const { record } = run
    if (!ownsTask(record)) return done(false)
    startAttempt(run, now())
    const claimed = this.#nextFence(record)
    run.fence = claimed
    run.handedFence = claimed
    this.journal(record, { times: true, runs: [run] })
    store.journal.syncNext()
    const decided = (isCommitted: boolean): void => {
      const isOurs = run.state === 'running' && run.fence === claimed
      // A skip may have arrived while the claim waited for its commit.
      const go = isCommitted && isOurs && !(run.attempt === 1 && wasSkipped(run))
      const isWanted = run.place === 'claiming'
      if (go && isWanted) this.#events.started(run)
      done(go)
      if (go && isWanted) return
      // The claim may count although no handler was invoked, so the run must be returned.
      if (record.tenure !== undefined && diverts(run, UNSTARTED, claimed)) return
      if (!isOurs || record.gone || !record.isOpen(run)) return
      if (go || record.tenure !== undefined) return this.#unstarted(run)
      requeue(run)
      this.settle(record)
    }
    if (record.tenure !== undefined) return record.tenure.after(fate => decided(fate === 'committed'), true)
    const log = commitLog()
    log.committed(log.position(record), error => decided(error === undefined))
  }

  /** Greater than every earlier fence of the record's range. */
  #nextFence({ range, tenure }: LiveRecord): number {
    const { store } = this.#parts
    const drafts = tenure && store.mesh.drafts.in(range)
    return drafts === undefined ? store.journal.nextN(range) : meshFence(drafts.epoch, drafts.nextN)
  }

  /** The committed state of a run. */
  #stored(run: LiveRun): LiveRun {
    const { tenure, range, id } = run.record
    return (tenure && this.#parts.store.stored(range, id)?.findRun(run.instant)) ?? run
  }

  write(run: LiveRun, out: ByteWriter, handle: number, handler: number, isTimed: boolean): void {
    const { record } = run
    run.handedBegun = run.begun
    run.handedN = run.n
    // A new definition or a message may be proposed behind the claim. The handler must not see them yet.
    const stored = this.#stored(run)
    const { definition } = stored.record
    stored.by = run.by
    // To its handler a clean-up is the run that was cancelled.
    const former = definition.extras?.cleansUp
    if (isTimed) this.#events.paced(run)
    writeRun(
      out,
      {
        handle,
        handler,
        taskId: former?.task ?? record.id,
        life: (former ?? record).life,
        firstLife: (former ?? record).firstLife,
        scheduledAt: (former ?? run).instant,
        attempt: run.attempt,
        wantsStarted: isTimed || definition.policy.timeoutMs > 0 || run.precaution === 'alone',
        fence: run.isFenced ? fenceText(run.handedFence, this.#parts.store.identity.meta.boot) : undefined,
        priority: run.priority,
        steps: stored.steps && encodeKnown(stored.steps, this.#parts.now()),
        isLast: !mayRetry(run.roundAttempts, definition.policy),
        wantsCarrier: run.by !== undefined && run.by.node !== '',
        isOnce: definition.policy.guarantee === 'at-most-once',
      },
      definition.source,
      definition.payloadStart,
      definition.end,
    )
  }

  started(run: LiveRun, at: number): void {
    // Its start is written, by the clock by which its steps tell whether it has got further.
    if (run.precaution === 'alone') this.#parts.enteredAlone(run)
    else run.startedAt = run.steps?.enteredAt || at
  }

  /** Journals of attempts that run that they do, if that has not been done. */
  writeRunning(started: readonly LiveRun[]): void {
    for (const run of started) {
      const { record } = run
      if (run.state !== 'running' || run.journaledAttempts === run.attempt || record.gone) continue
      if (record.isOpen(run) && !this.isOutranked(run)) this.journal(record, { times: true, runs: [run] })
    }
  }

  outcome(run: LiveRun, outcome: OutcomeMessage): void {
    if (run.record.tenure !== undefined && this.#parts.diverts(run, { kind: 'outcome', outcome })) return
    if (outcome.kind === 'unstarted') return this.#unstarted(run)
    if (!this.#held.hold(run, outcome)) this.#known(run, outcome)
  }

  /** After a sleep: what others have done meanwhile has been heard. */
  heard(): void {
    this.#held.settle()
  }

  /** Runs of the range have ended here, and it is not known yet whether that counts. */
  holdsEnds(range: number): boolean {
    return this.#held.hasSome(range)
  }

  #heard(run: LiveRun, attempt: number, outcome: OutcomeMessage): void {
    const { record } = run
    const isOver = record.gone || !record.isOpen(run) || run.place !== 'idle'
    if (isOver || this.isBegunElsewhere(run)) return this.lateEnd(run, this.runId(run), attempt, outcome)
    // Another attempt has ended without an end of the run: this one's word is the later.
    if (run.state !== 'running') goOnRunning(run)
    this.#known(run, outcome)
  }

  /** A newer attempt of the run than the one that was handed out here may run at another node. */
  isBegunElsewhere(run: LiveRun): boolean {
    if (run.isFenced) return run.fence !== run.handedFence
    return run.state === 'running' && run.begun > run.handedBegun && this.#parts.mayRunElsewhere(run)
  }

  /** The attempt here has lost a merge to a concurrent attempt. Other replicas would ignore its `running` state, so only its steps are written. */
  isOutranked({ record, place, state, isFenced, actor, n, handedN }: LiveRun): boolean {
    if (n === handedN || actor < 0 || isFenced || place !== 'sent' || state !== 'running') return false
    const { store } = this.#parts
    const own = store.actorOf(record)
    return actor !== own && store.identity.startIds.compare(actor, own) > 0
  }

  #known(run: LiveRun, outcome: OutcomeMessage): void {
    const goesOn = (run.steps?.enteredAt ?? 0) > 0
    if (!goesOn) run.startedAt = outcome.startedAt
    if (!run.strict) this.#starts.ended(run)
    this.#events.handled(run, outcome, goesOn)
    if (outcome.kind === 'waiting') {
      if (run.precaution === 'alone') this.#parts.spared(run)
      return this.settle(this.steps.left(run))
    }
    const body = outcome.body.length === 0 ? NO_BYTES : outcome.body.slice()
    const { followUps, kind, endedAt } = outcome
    const refusal = followUps.length === 0 ? undefined : this.#parts.followUpRefusal(followUps)
    if (refusal !== undefined) this.#failed(run, endedAt, Buffer.from(errorText(wireError(refusal))), true)
    else if (kind === 'fatal' && isCleanedUp(run)) this.#end(run, 'cancelled', endedAt, NO_BYTES)
    else if (kind !== 'completed') this.#failed(run, endedAt, body, kind === 'fatal')
    else if (followUps.length > 0) this.#completedWith(run, followUps, endedAt, body)
    else this.#completed(run, endedAt, body)
  }

  #completed(run: LiveRun, at: number, body: Uint8Array): void {
    const { store, ownsTask } = this.#parts
    if (run.strict || !ownsTask(run.record) || this.when.isAwaited(run.record))
      return this.#end(run, 'completed', at, body)
    // To run again what had just ended when this node died is what at-least-once means.
    const before = store.journal.beginLazy()
    this.#end(run, 'completed', at, body)
    store.journal.endLazy(before)
  }

  #completedWith(run: LiveRun, followUps: readonly Uint8Array[], at: number, body: Uint8Array): void {
    this.writeWith(run, followUps, () => this.#end(run, 'completed', at, body))
  }

  /** Follow-ups are there with what `write` writes of their run, or not at all. */
  writeWith({ record }: Pick<LiveRun, 'record'>, followUps: readonly Uint8Array[], write: () => void): void {
    const { together, followUp, deliverFollowUps } = this.#parts
    const waiting: LiveRecord[] = []
    together(record, () => {
      for (const definition of followUps) {
        const made = followUp(definition, record.range)
        if (made !== undefined) waiting.push(made)
      }
      write()
    })
    if (waiting.length > 0) deliverFollowUps(record, waiting)
  }

  /** A strict run is claimed anew, with a newer fence, before it starts. */
  #unstarted(run: LiveRun): void {
    // Else it would count as lost after the next start, though no handler was entered.
    const isWritten = run.journaledAttempts >= run.attempt
    if (isWritten) this.steps.continues(run)
    returnUnstarted(run, isWritten)
    if (isWritten) this.journal(run.record, { times: true, runs: [run] })
    this.settle(run.record)
  }

  #failed(run: LiveRun, at: number, body: Uint8Array, fatal: boolean): void {
    const { now, random, rearm } = this.#parts
    const { record } = run
    const { policy } = record.definition
    this.#leave(run)
    if (fatal || !mayRetry(run.roundAttempts, policy)) return this.#failedForGood(run, at, body)
    this.#attemptLog.attemptEnded(run, 'failed', at, messageOf(body))
    const retryAt = now() + retryDelayMs(policy.retry, run.roundAttempts - 1, () => random.float())
    this.journal(record, retryLater(run, retryAt, body))
    if (record.tenure === undefined) this.#events.retried(run, () => this.runId(run), retryAt)
    rearm(record)
    if (retryAt <= now()) this.settle(record)
  }

  #failedForGood(run: LiveRun, at: number, body: Uint8Array): void {
    if (this.steps.undoes(run, body)) this.settle(run.record)
    else this.#end(run, 'failed', at, body)
  }

  /** The attempt is over: the next one has all of its time again. */
  #leave(run: LiveRun): void {
    run.steps?.leave()
  }

  timedOut(run: LiveRun): void {
    if (run.record.tenure === undefined || !this.#parts.diverts(run, { kind: 'timeout' })) this.#timedOut(run)
  }

  #timedOut(run: LiveRun): void {
    const { timeoutMs } = run.record.definition.policy
    const error: WireError = {
      name: 'TimeoutError',
      message: `the handler did not end within ${timeoutMs} ms`,
      code: 'TIMEOUT',
    }
    this.#failed(run, this.#parts.now(), Buffer.from(JSON.stringify(error)), false)
  }

  lost(run: LiveRun, death?: string): void {
    if (run.record.tenure !== undefined && this.#parts.diverts(run, { kind: 'lost', death })) return
    const wasMarked = isMarked(run)
    if (death === undefined) this.#parts.cutOff(run)
    this.attemptLost(run, death ?? DISCONNECTED, death !== undefined)
    // A stored crash mark would blame the waiting run for the next crash of this node.
    if (wasMarked && !isMarked(run) && run.state === 'queued') this.writeRun(run)
    if (!run.record.gone) this.settle(run.record)
  }

  /** It is not known how the attempt ended. `isDeadly`: its worker died under it, while the node lives. */
  attemptLost(run: LiveRun, why: string, isDeadly = false): void {
    const { now, ownsTask } = this.#parts
    const { record } = run
    const { guarantee, retry } = record.definition.policy
    const body = lostError(why)
    if (guarantee === 'at-most-once') return this.#end(run, 'unknown', now(), body)
    // Seldom has the run itself ended its process: the fault of others must not use up its few attempts.
    const max = retry.max > 1 || isDeadly ? Math.max(retry.max, LOST_MAX) : NEVER
    this.#leave(run)
    const lost = this.steps.lostInVain(run)
    if (lost === 0) this.#parts.cutOff(run)
    // One that undoes its steps has begun once more for that.
    const isTooOften = lost >= (run.steps?.isUndone === true ? max + LOST_MAX : max)
    if (isTooOften && (guarantee === 'at-least-once' || isDeadly))
      return this.#failedForGood(run, now(), body)
    this.#attemptLog.attemptEnded(run, 'lost', now(), why)
    requeue(run)
    run.body = body
    // The owner starts it again, and has to know.
    if (record.tenure !== undefined || !ownsTask(record)) this.journal(record, { times: true, runs: [run] })
  }

  /**
   * The node that had the attempt closes in an orderly way, and has aborted it: that uses up none, however often it happens.
   * Of an at-most-once run it is not known how far it came.
   */
  interrupted(run: LiveRun): void {
    if (run.record.definition.policy.guarantee === 'at-most-once') return this.lost(run)
    if (run.record.tenure !== undefined && this.#parts.diverts(run, { kind: 'interrupted' })) return
    this.#attemptLog.attemptEnded(run, 'returned', this.#parts.now())
    if (run.steps !== undefined && run.steps.version > 0) run.steps.enteredAt = run.startedAt
    this.#unstarted(run)
  }

  label(run: LiveRun): string {
    return this.runId(run)
  }

  lateEnd(run: LiveRun, label: string, attempt: number, outcome: OutcomeMessage | undefined): void {
    this.#events.endedLate(run, label, attempt, outcome)
    this.steps.cleanUps.attemptEnded(run)
  }

  said(run: LiveRun, bytes: Uint8Array, isLate: boolean): void {
    this.steps.said(run, bytes, isLate)
  }

  progress(run: LiveRun, json: string): void {
    run.progress = json
    this.#stored(run).progress = json
  }

  log(run: LiveRun, json: string): void {
    const { at, line } = JSON.parse(json) as { at: number; line: string }
    this.#attemptLog.line(run, { at, line })
    this.#parts.events.record({ type: 'log', task: run.record.id, run: this.runId(run), at, line })
  }

  saveLines(running: readonly LiveRun[]): Promise<void> {
    return this.#attemptLog.save(running)
  }

  noWorker(name: string, waiting: number): void {
    this.#parts.events.record({ type: 'no-worker', name, waiting })
  }

  runId(run: LiveRun): string {
    const { record } = run
    return runIdOf(record.id, record.life, record.firstLife, run.instant)
  }

  // --- ends

  /** Ends a run that has not ended, wherever it is. */
  cancelRun(run: LiveRun, reason: 'cancelled' | 'overlap' | 'replaced', request?: RequestMark): void {
    this.#takeBack(run, reason)
    this.#end(run, 'cancelled', this.#parts.now(), NO_BYTES, request)
  }

  /** Cancels the task with all its runs. */
  cancelTask(record: LiveRecord, hlc: number, request?: RequestMark): void {
    const { store, now, rearm } = this.#parts
    for (const run of record.runs) if (!isRunEnd(run.state)) this.#takeBack(run, 'cancelled')
    const sweeps = isOver(record) ? this.steps.sweepsOf(record) : []
    const makeRun = (instant: number, manual: boolean): LiveRun => new LiveRun(record, instant, manual)
    // The run that is cancelled is that of an instant, not of a look.
    if (record.definition.isVeiled && record.nextAt !== NEVER) record.next = this.exceptions.earlyAt(record)
    const update = cancelTask(record, now(), hlc, store.actorOf(record), makeRun)
    for (const run of update.runs) this.#stampEpoch(run)
    store.forgetEnd(record)
    const last = update.runs.at(-1)
    const notices = [
      ...sweeps,
      ...this.when.leaves(record),
      ...update.runs.flatMap(run => this.steps.noticesOf(run, 'cancelled', NO_BYTES)),
    ]
    const write = (): void => this.journal(record, update, request)
    if (last === undefined || notices.length === 0) write()
    else this.writeWith(last, notices, write)
    for (const run of update.runs) this.#tell(run, run === last)
    rearm(record)
  }

  /** Takes the run back for a cancel: a clean-up waits for the attempt that may still be at work. */
  #takeBack(run: LiveRun, reason: AbortReason): void {
    const isElsewhere = run.state === 'running' && run.place === 'idle'
    const isHere = run.place === 'sent' && this.#abort(run, reason)
    if (run.place !== 'sent') this.withdrawRun(run, reason)
    this.steps.cleanUps.cancels(run, reason, isHere ? 'here' : isElsewhere ? 'elsewhere' : undefined)
  }

  /** Aborts the attempt of a cancelled run, for a draft once the cancel is committed. False if the worker never received the run. */
  #abort(run: LiveRun, reason: AbortReason): boolean {
    if (run.record.tenure === undefined) return this.dispatcher.abort(run, reason)
    oncePublished(run.record, () => {
      if (run.place === 'sent' && !this.dispatcher.abort(run, reason)) this.steps.cleanUps.attemptEnded(run)
      this.settle(run.record)
    })
    return true
  }

  /** Takes the run from the queue, or from its worker. */
  withdrawRun(run: LiveRun, reason: AbortReason): void {
    if (run.place === 'sent') this.dispatcher.abort(run, reason)
    else if (run.place !== 'idle') this.dispatcher.withdraw(run)
  }

  #end(run: LiveRun, state: RunEnd, at: number, body: Uint8Array, request?: RequestMark): void {
    let notices = this.steps.noticesOf(run, state, body)
    if (this.when.isAwaited(run.record)) notices = [...notices, ...this.when.marksOf(run, state, at, body)]
    if (notices.length === 0) this.#endNow(run, state, at, body, request)
    else this.#endWith(notices, run, state, at, body, request)
  }

  #endWith(
    notices: readonly Uint8Array[],
    ...[run, state, at, body, request]: [LiveRun, RunEnd, number, Uint8Array, RequestMark?]
  ): void {
    this.writeWith(run, notices, () => this.#endNow(run, state, at, body, request))
  }

  #endNow(run: LiveRun, state: RunEnd, at: number, body: Uint8Array, request?: RequestMark): void {
    this.#stampEpoch(run)
    endRun(run, state, at, body)
    // What has failed can be retried, and needs its results then.
    if (run.steps !== undefined && state !== 'failed' && state !== 'unknown') run.steps = run.steps.summary()
    if (run.record.tenure === undefined) this.#events.count(state)
    this.#ended(run, this.occurrences.nextAfterEnd(run, at), request)
  }

  /** An end carries the epoch that commits it. It then wins over uncommitted states that an older version has stored (model/task/merge.ts). */
  #stampEpoch(run: LiveRun): void {
    if (run.record.tenure === undefined) return
    const fence = this.#nextFence(run.record)
    if (epochOf(fence) > epochOf(run.fence)) run.fence = fence
  }

  /** The run has ended, and `next` follows: journals it, tells of it, and goes on with the task. */
  #ended(run: LiveRun, next: number, request?: RequestMark): void {
    const { record } = run
    const { store, rearm } = this.#parts
    const update = afterEnd(record, run, next, this.#options.deadMs)
    const isLast = isOver(record)
    this.journal(record, update, request)
    this.#tell(run, isLast)
    if (!record.gone) store.closed(record)
    rearm(record)
    if (isLast || record.definition.policy.overlap === 'allow') return
    const held = record.runs.find(each => each.state === 'queued' && each.place === 'idle')
    if (held !== undefined) this.#offer(held)
  }

  /** Its end was journaled: waiters are told when that is synced. */
  #tell(run: LiveRun, isLast: boolean): void {
    if (run.record.tenure === undefined)
      this.#announce(run, this.#parts.store.history.add(run.record, run, isLast))
  }

  #announce(run: LiveRun, isPastRun: boolean, isInherited = false): void {
    this.#events.ended(run)
    if (isPastRun) this.#attemptLog.ended(run)
    this.#parts.ended(run.record, run, isInherited)
  }

  /** Counts a new task, and emits its event. For a draft, its publication does that. */
  created(record: LiveRecord): void {
    const { id, definition, tenure } = record
    if (tenure !== undefined || isHidden(id)) return
    const { counters, watcher } = this.#parts.events
    counters.created++
    if (watcher?.wants(definition.name) === true)
      watcher.scheduled(record, definition.isVeiled ? this.exceptions.upcoming(record) : undefined)
  }

  /** A strict change is committed and applied: emits the events that were withheld while it was proposed. */
  published({ record, change, draft, isNew, hasPastRun }: Published<LiveRun>): void {
    if (draft?.life === record.life) draft.kept = record.kept
    if (!record.gone) record.expiresAt = isOver(record) ? expiryOf(record, this.#options.deadMs) : NEVER
    if (isNew && !isPiece(record.definition)) this.created(record)
    for (const { instant, state, steps } of change.runs) {
      const run = record.findRun(instant)
      if (run?.state !== state) continue
      if (state === 'retrying') this.#events.retried(run, () => this.runId(run), run.retryAt)
      if (!isRunEnd(state)) continue
      const proposed = draft?.findRun(instant)
      run.steps = steps
      run.by = proposed?.by
      run.notes = proposed?.notes
      if (proposed !== undefined) proposed.notes = undefined
      if (change.register === undefined) this.#events.count(state)
      this.#announce(run, hasPastRun, draft === undefined)
    }
  }

  // --- the records of ended tasks

  #expire(record: LiveRecord, now: number): void {
    // The index may be older than the latest request.
    if (record.expiresAt === NEVER || record.expiresAt <= now) this.#setExpiry(record)
    if (record.expiresAt === NEVER || record.expiresAt <= now) this.drop(record)
    else this.#parts.rearm(record)
  }

  #setExpiry(record: LiveRecord): void {
    record.expiresAt = expiryOf(record, this.#options.deadMs)
  }

  /** What has come for the run from outside. The run may be in a handler at another node, which says how that goes. */
  updateOf(run: LiveRun): Update<LiveRun> {
    return run.n === 0 ? { times: true, runs: [run] } : { news: [run] }
  }

  writeNews(run: LiveRun): void {
    this.journal(run.record, this.updateOf(run))
  }

  /** Journals the run as it is, with its new steps. */
  writeRun(run: LiveRun): void {
    if (this.isOutranked(run)) return this.writeNews(run)
    // What is not in the journal yet needs the times, which say that its instant was reached.
    this.journal(
      run.record,
      run.n === 0 || run.state === 'waiting' ? { times: true, runs: [run] } : { runs: [run] },
    )
  }

  /** Nobody waits for the task any more. */
  cancelUnwanted(record: LiveRecord): void {
    if (!isOver(record)) this.cancelTask(record, this.#parts.hlc())
  }

  drop(record: LiveRecord): void {
    if (this.#parts.store.working(record).gone) return
    this.#parts.store.forgetEnd(record)
    const sweeps = this.steps.sweepsOf(record)
    const write = (): void => this.journal(record, { dropped: true })
    if (sweeps.length === 0) write()
    else this.writeWith({ record }, sweeps, write)
    this.#parts.rearm(record)
  }

  /** A dead task is kept no longer: its list is full. Where others own it, they say so. */
  dropDead(record: LiveRecord): void {
    if (record.gone || !this.#parts.ownsTask(record) || !isOver(record)) return
    if (!isExhausted(record) && record.definition.policy.backfill === undefined) this.drop(record)
  }

  /** A record that another has taken the place of. */
  disarm(record: LiveRecord): void {
    this.#parts.rearm(record)
  }

  /** The record gets another definition. */
  leavesOrder(record: LiveRecord): void {
    if (record.definition.policy.inOrder === true) this.#parts.leavesOrder(record)
  }

  /** An exhausted task was scheduled again. */
  remember(record: LiveRecord): void {
    const update = remember(record, this.#parts.now(), this.#options.deadMs)
    if (update === undefined) return
    this.journal(record, update)
    this.#parts.rearm(record)
  }

  journal(record: LiveRecord, update: Update<LiveRun>, request?: RequestMark): void {
    for (const run of update.runs ?? []) run.journaledAttempts = run.attempt
    this.#parts.store.updated(record, request === undefined ? update : { ...update, request })
  }
}
