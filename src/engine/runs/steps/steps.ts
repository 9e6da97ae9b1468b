/**
 * Records durable workflow steps on the task's owner. A step's result is committed, and replicated in a mesh, before
 * the handler continues. A waiting run releases its worker and can be evicted from memory until the awaited event wakes
 * it.
 *
 * A message goes to the task's open run. If there is none, the next run is created early and holds the message until
 * its scheduled time.
 */

import { CarillonError } from '../../../errors.ts'
import { parseRunId, runIdOf } from '../../../model/task/ids/ids.ts'
import { NEVER } from '../../../model/task/record.ts'
import { dependencyIdsOf } from '../../../model/task/schedule/when.ts'
import { isRunEnd, type RunEnd } from '../../../model/task/states.ts'
import { isChunked, RECORD_BYTES_MAX } from '../../../model/task/steps/chunks.ts'
import { keyHashOf, PARTITION_MESSAGES_BYTES_MAX } from '../../../model/task/steps/consumed-messages.ts'
import { progressNote, storeAttemptStart } from '../../../model/task/steps/continuation.ts'
import { STEP_ENTRY_DEFAULTS, type StepEntry } from '../../../model/task/steps/entries.ts'
import {
  isCleanUp,
  NOTE,
  noteEntry,
  noteOf,
  type ReplayMismatch,
  replayMismatchOf,
} from '../../../model/task/steps/notes.ts'
import { wasCompensated } from '../../../model/task/steps/retry.ts'
import { coverageNote, hasUndoableStep } from '../../../model/task/steps/rollback.ts'
import { Steps, SUMMARY_ENTRIES_MAX } from '../../../model/task/steps/steps.ts'
import { deadRunOf, requeue, suspend, wakeRun } from '../../../model/task/transitions.ts'
import { wireError } from '../../../model/wire/frame.ts'
import {
  decodeSteps,
  encodeAcknowledgement,
  encodeStepUpdate,
  type StepsMessage,
  shiftToClock,
} from '../../../model/wire/steps.ts'
import { errorText } from '../../../model/wire/worker-protocol.ts'
import type { Timer } from '../../../ports/clock.ts'
import { onceCommitted } from '../commit-log.ts'
import { isPoison, madeProgress, unmarkForRollback } from '../crashes/crash-marks.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import type { RunContext } from '../lifecycle/host.ts'
import { isAtLeastOnceWorkflow, isCreatedEarly, type LiveRecord, LiveRun } from '../live-run.ts'
import { StepEvents } from '../run-events.ts'
import { errorCodeOf } from '../views.ts'
import { ChildTasks } from './children.ts'
import { CleanUps, mayNeedCleanUp } from './clean-ups.ts'
import { FamilyCheck } from './family-check.ts'
import { HeldRuns } from './held-runs.ts'
import { LateRollbacks } from './late-rollbacks.ts'
import { LateSteps } from './late-steps.ts'
import { NoticeProcessor } from './notices.ts'
import { ResultChunks } from './result-chunks.ts'
import { StepBarrier } from './step-barrier.ts'
import { StepCommits } from './step-commits.ts'
import type { StepReport } from './step-report.ts'
import { TimedOutSteps } from './timed-out-steps.ts'

/** The delay before retrying a failed read or an unfinished commit wait. */
const RETRY_DELAY_MS = 500
/** A failed run's result chunks are retained this long beyond the period in which the run can be retried. */
const CHUNK_GRACE_MS = 86_400_000

export class StepRecorder {
  readonly #lifecycle: FeatureLifecycle
  readonly #parts: RunContext
  readonly #deadMs: number
  readonly #events: StepEvents
  readonly #chunks: ResultChunks
  readonly #children: ChildTasks
  readonly #notices: NoticeProcessor
  readonly cleanUps: CleanUps
  readonly held: HeldRuns
  readonly barrier: StepBarrier
  readonly commits: StepCommits
  readonly family: FamilyCheck
  readonly late: LateSteps
  readonly lateRollbacks: LateRollbacks
  readonly timedOut: TimedOutSteps
  readonly #timers = new Set<Timer>()
  /** The latest chunk fetch of each run. Fetches are chained, so that responses arrive in request order. */
  readonly #lastChunkFetch = new WeakMap<LiveRun, Promise<void>>()

  /** `deadMs` is how long a failed run can be retried. */
  constructor(lifecycle: FeatureLifecycle, parts: RunContext, deadMs: number) {
    this.#lifecycle = lifecycle
    this.#parts = parts
    this.#deadMs = deadMs
    this.#events = new StepEvents(parts)
    const chunks = new ResultChunks(parts, record => lifecycle.expiry.drop(record))
    const children = new ChildTasks(lifecycle, parts, (run, entry) => this.#deliver(run, entry))
    this.#chunks = chunks
    this.#children = children
    this.#notices = new NoticeProcessor({
      ...parts,
      lifecycle,
      children,
      chunks,
      send: (record, name, json, number) => this.message(record, record.id, name, json, number),
      retryLater: retry => this.#retryLater(retry),
    })
    this.cleanUps = new CleanUps(lifecycle, parts, chunks)
    this.late = new LateSteps(parts, this.cleanUps)
    this.lateRollbacks = new LateRollbacks(lifecycle, parts, this.cleanUps)
    this.timedOut = new TimedOutSteps(lifecycle, parts, {
      chunks,
      cleanUps: this.cleanUps,
      lateRollbacks: this.lateRollbacks,
    })
    this.barrier = new StepBarrier(lifecycle, (run, bytes, isLate) => this.onStepMessage(run, bytes, isLate))
    this.commits = new StepCommits({
      ...parts,
      barrier: this.barrier,
      retryLater: retry => this.#retryLater(retry),
    })
    this.family = new FamilyCheck(lifecycle, parts)
    this.held = new HeldRuns(parts, record => lifecycle.settle(record))
  }

  /**
   * Handles notices, child retry requests and new cleanup tasks. Returns true if the record must not go to a worker
   * now.
   */
  tryHandleRecord(record: LiveRecord): boolean {
    const { definition } = record
    if (definition.kind === 'notice') return this.#notices.take(record)
    const { extras } = definition
    if (extras === undefined || record.fired > 0 || record.runs.length > 0) return false
    if (extras.again !== undefined) return this.#notices.take(record)
    if (extras.cleansUp !== undefined) this.cleanUps.begin(record)
    return extras.cleansUp !== undefined
  }

  // --- Steps reported by handlers

  /** Handles a step message from the run's handler. `isLate` means that the run has already been cancelled. */
  onStepMessage(run: LiveRun, bytes: Uint8Array, isLate = false): void {
    const message = decodeSteps(bytes)
    const { now, number, generation, tried, wanted } = message
    if (!isLate && this.barrier.tryHold(run, bytes, message.entries)) return
    const isLocal = isLate ? this.cleanUps.awaitsAttempt(run) : this.#parts.ownership().ownsTask(run.record)
    if (!isLocal) this.late.completedAtFormerOwner(run, message, isLate)
    if (isLate) {
      if (!isLocal || !run.isFenced) this.late.completedAfterAbort(run, message)
      if (run.record.tenure === undefined || !this.#parts.host.diverts(run, { kind: 'steps', bytes }))
        this.afterCancel(run, bytes)
      return
    }
    if (wanted !== undefined) return this.#sendChunks(run, wanted)
    if (tried.length > 0) return this.#events.tryFailed(run, this.#onLocalClock(tried, now))
    if (run.record.tenure !== undefined && this.#parts.host.diverts(run, { kind: 'steps', bytes })) return
    // An attempt on a partitioned node has restarted the run. Abort this attempt, because the steps that it waits for
    // no longer exist.
    if (generation < (run.steps?.generation ?? 0)) {
      this.#lifecycle.withdrawRun(run, 'elsewhere')
      // Requeue the attempt, unless a change from another node has already done so.
      const isCounted = run.state === 'running' && run.attempt > 0
      return isCounted ? this.#lifecycle.attempts.interrupted(run) : this.#lifecycle.settle(run.record)
    }
    // Before its first step, a handler only waits for the commit of its task.
    const isConfirmation = run.steps === undefined && message.entries.length + message.children.length === 0
    if (!isConfirmation) this.#recordSteps(run, message, () => this.#lifecycle.writer.writeRun(run))
    else if (run.record.definition.recurring && !run.isFenced && this.#parts.ownership().isShared) {
      // The next owner must know that the run is a workflow, so that it records the run's end.
      run.steps = new Steps()
      run.steps.add(noteEntry(run.steps, NOTE.firstStep, true))
      this.#lifecycle.writer.writeRun(run)
    }
    if (number > 0) this.#acknowledgeOnCommit(run, run.handle, number)
  }

  /** The steps are not added to the run, but a rollback must undo them. */
  onSupersededSteps(run: LiveRun, bytes: Uint8Array): void {
    this.late.completedAfterAbort(run, decodeSteps(bytes))
  }

  /** Adds steps that finished after the run was cancelled to the run's cleanup task. */
  afterCancel(run: LiveRun, bytes: Uint8Array): void {
    const { now, generation, entries } = decodeSteps(bytes)
    this.cleanUps.addLateSteps(run, generation, this.#onLocalClock(entries, now))
  }

  #onLocalClock(entries: readonly StepEntry[], senderNow: number): StepEntry[] {
    const now = this.#parts.now()
    return entries.map(entry => shiftToClock(entry, senderNow, now))
  }

  /**
   * Records the steps of an at-most-once or exactly-once attempt that runs on another node. Only the steps are
   * journaled. Rewriting the run's state would make this node appear to be running it.
   */
  recordRemoteSteps(run: LiveRun, bytes: Uint8Array): void {
    const message = decodeSteps(bytes)
    if (message.generation >= (run.steps?.generation ?? 0))
      this.#recordSteps(run, message, () => this.#lifecycle.writer.writeIncomingEntries(run))
  }

  /** Adds steps that another node reported for a cancelled run to the cleanup task, which must compensate them too. */
  recordLateSteps(cleanUp: LiveRun, bytes: Uint8Array): void {
    const { now, generation, entries } = decodeSteps(bytes)
    this.cleanUps.addSteps(cleanUp, generation, this.#onLocalClock(entries, now))
  }

  /** Resolves to false if the sender must repeat the report. This node takes over the waiting report of a leaving node. */
  async receiveReport({ isLeaving, ...report }: StepReport): Promise<boolean> {
    if (await this.lateRollbacks.receive(report)) return true
    return isLeaving === true && this.late.reports.adopt(report)
  }

  #recordSteps(run: LiveRun, { now, generation, entries, children }: StepsMessage, write: () => void): void {
    const localNow = this.#parts.now()
    run.steps ??= new Steps()
    const { steps } = run
    const unwanted: Uint8Array[] = []
    if (generation > steps.generation) {
      unwanted.push(...this.#restartNoticesOf(run))
      const mayDiverge = this.#parts.store.options.replicated && !run.isFenced
      const begin = mayDiverge ? entries.find(({ kind }) => kind === 'begin') : undefined
      const { hasUnreachableMember } = this.#parts.ownership()
      steps.restart(generation, [], begin, hasUnreachableMember ? PARTITION_MESSAGES_BYTES_MAX : 0)
    }
    steps.isHandlerBehind = entries.some(entry => steps.outdates(entry))
    const rejection = children.length === 0 ? undefined : this.#parts.host.followUps.followUpRefusal(children)
    const added: StepEntry[] = []
    for (const received of linkMessagesToWaits(entries, steps)) {
      const entry = received.kind === 'message' ? received : shiftToClock(received, now, localNow)
      const { kind, key, state } = entry
      if (kind === 'all' && state === 'open' && rejection !== undefined) {
        added.push(this.#rejectStep(run, entry, rejection))
        continue
      }
      if (kind === 'all' && state !== 'open') unwanted.push(...this.#children.cancelNoticesOf(run, key))
      if (this.#chunks.add(run, steps, entry)) added.push(entry)
    }
    const followUps = rejection === undefined && children.length > 0 ? [...children, ...unwanted] : unwanted

    if (followUps.length === 0) write()
    else this.#lifecycle.writer.writeWithFollowUps(run, followUps, write)
    if (added.some(({ key }) => key === NOTE.hold)) this.held.set(run, noteOf(steps, NOTE.hold))
    this.#events.ended(run, added)
  }

  /**
   * Returns the notices that cancel the run's children and delete its result chunks before a new generation of steps
   * begins.
   */
  #restartNoticesOf(run: LiveRun): Uint8Array[] {
    return [...this.#children.cancelNoticesOf(run), ...this.#chunks.sweepOf(run)]
  }

  /**
   * Retries a failed or blocked run together with its relatives: its pending rollback, its children and its result chunks.
   * `change` prepares the run, and returns the function that journals it. `rewinds` is true for a retry from a named step.
   */
  retry(run: LiveRun, change: () => () => void, rewinds = false): void {
    const restarts = rewinds || (run.steps?.isCompensating === true && !isCleanUp(run.steps))
    const notices = restarts ? this.#restartNoticesOf(run) : []
    this.cleanUps.withRollbackRevoked(run, () => {
      let write!: () => void
      const discards = this.#children.carryOver(run, () => {
        write = change()
      })
      this.#lifecycle.writer.writeWithFollowUps(run, [...notices, ...discards], write)
    })
  }

  #sendChunks(run: LiveRun, wanted: readonly StepEntry[]): void {
    const { handle } = run
    const sent = (this.#lastChunkFetch.get(run) ?? Promise.resolve())
      .then(() => this.#chunks.read(run, wanted))
      // If the read fails, respond without the bodies. The run is then blocked and fetches them again later.
      .catch(() => wanted)
      .then(fetched => {
        if (run.handle !== handle) return
        this.#lifecycle.dispatcher.sendStepUpdate(
          run,
          encodeStepUpdate({ committed: 0, entries: [], fetched }),
        )
        this.#parts.requestTurnEnd()
      })
    this.#lastChunkFetch.set(run, sent)
  }

  #rejectStep(run: LiveRun, entry: StepEntry, why: CarillonError): StepEntry {
    const body = Buffer.from(errorText(wireError(why)))
    const rejected: StepEntry = { ...entry, state: 'failed', order: (run.steps as Steps).nextOrder, body }
    run.steps?.add(rejected)
    this.#lifecycle.dispatcher.sendStepUpdate(run, encodeStepUpdate({ committed: 0, entries: [rejected] }))
    return rejected
  }

  /** Notifies the handler that its step messages up to `number` are committed. */
  acknowledge(run: LiveRun, number: number): void {
    this.#lifecycle.dispatcher.sendStepUpdate(run, encodeAcknowledgement(number))
  }

  /** Acknowledges the handler's step message once it is committed, however long that takes. */
  #acknowledgeOnCommit(run: LiveRun, handle: number, number: number): void {
    if (run.record.tenure === undefined) return this.commits.add(run, () => this.acknowledge(run, number))
    onceCommitted(run.record, () => {
      if (run.handle === handle) this.acknowledge(run, number)
    })
  }

  #retryLater(retry: () => void): void {
    const timer = this.#parts.clock.setTimer(RETRY_DELAY_MS, () => {
      this.#timers.delete(timer)
      retry()
    })
    this.#timers.add(timer)
  }

  stop(): void {
    for (const timer of this.#timers) timer.cancel()
    this.#timers.clear()
    this.held.stop()
    this.barrier.stop()
    this.family.stop()
    this.late.stop()
  }

  // --- Suspending and resuming

  /**
   * Suspends a run whose handler has released its worker in order to wait. The run resumes immediately if one of those
   * waits has already ended, as when a client repeats an outcome after a failover.
   */
  suspendRun(run: LiveRun): void {
    run.steps ??= new Steps()
    const now = this.#parts.now()
    const { timeoutMs } = run.record.definition.policy
    const hold = noteOf<ReplayMismatch>(run.steps, NOTE.hold)
    const endsAt = timeoutMs > 0 && hold === undefined ? run.startedAt + timeoutMs : NEVER
    const wakeAt = run.steps.isHandlerBehind ? now : Math.min(run.steps.wakeAt(now), endsAt)
    run.steps.isHandlerBehind = false
    if (run.steps.open().some(({ kind }) => kind === 'step'))
      storeAttemptStart(run.steps, run.attempt, run.startedAt)
    const { runs = [] } = suspend(run, wakeAt)
    this.#lifecycle.writer.writeRun(runs[0] as LiveRun)
    // A run blocked by a replay mismatch emits a wait event only the first time, not at every recheck.
    if (hold === undefined || now - hold.since < RETRY_DELAY_MS) this.#events.suspended(run)
  }

  /**
   * Saves the start time and progress of an attempt that is about to be requeued, because it will continue after its
   * stored steps.
   */
  saveProgress(run: LiveRun): void {
    const { steps, attempt, startedAt, progress } = run
    if (steps === undefined || steps.version === 0) return
    // Save nothing if the attempt never started. Check its steps for that, because a closing client reports even
    // started attempts as unstarted.
    if (steps.attemptStartedAt === 0 && !madeProgress(run)) return
    storeAttemptStart(steps, attempt, startedAt)
    const note = progressNote(steps, progress)
    if (note !== undefined) steps.add(note)
  }

  /**
   * Resumes a suspended run within the same attempt. Returns false if the attempt has used up its task's timeout. A
   * handler's default timeout instead starts again, because it guards against code that hangs.
   */
  wake(run: LiveRun, now: number): boolean {
    const { timeoutMs } = run.record.definition.policy
    const { steps } = run
    // Time spent blocked by a replay mismatch does not count toward the timeout.
    const startedAt = timeoutMs > 0 && replayMismatchOf(run) !== undefined ? now : run.startedAt
    if (steps !== undefined) steps.timeoutLeftMs = undefined
    if (steps !== undefined && startedAt > 0) {
      if (timeoutMs > 0 && startedAt + timeoutMs <= now) return false
      steps.attemptStartedAt = startedAt
      if (timeoutMs > 0) steps.timeoutLeftMs = Math.max(1, Math.ceil(startedAt + timeoutMs - now))
    }
    wakeRun(run)
    // The resumed start must be journaled, even though the attempt keeps its number.
    run.journaledAttempts = run.attempt
    return true
  }

  /**
   * Requeues a permanently failed run so that it can compensate its steps. Returns false if no compensation is needed.
   * A worker that knew the failure was final has already compensated.
   */
  startCompensation(run: LiveRun, error: Uint8Array): boolean {
    const { steps, record } = run
    if (steps === undefined || steps.isCompensating || record.definition.policy.guarantee === 'at-most-once')
      return false
    // Do not compensate after an incompatible deploy. The completed steps are valid, and the run can resume after a fix.
    if (errorCodeOf(error) === 'STEPS_CHANGED' || !hasUndoableStep(steps)) return false
    const hasCrashed = isPoison(run, error)
    // If the replay crashes too before it undoes a step, a manual retry must resume after the steps.
    if (hasCrashed) steps.add(noteEntry(steps, NOTE.notUndone, true))
    steps.add({
      ...STEP_ENTRY_DEFAULTS,
      kind: 'failure',
      key: '',
      state: 'done',
      at: this.#parts.now(),
      body: hasCrashed ? unmarkForRollback(run, error) : error.slice(),
    })
    requeue(run)
    this.#lifecycle.writer.writeRun(run)
    return true
  }

  // --- Messages

  /**
   * Delivers a message to the task and returns the receiving run. `number` distinguishes messages with the same name.
   */
  message(record: LiveRecord, id: string, name: string, json: string, number: string): LiveRun {
    const { now } = this.#parts
    const run = this.#runToReceiveMessage(record, parseRunId(id)?.instant, name)
    if (run === undefined)
      throw new CarillonError(
        'NOT_FOUND',
        `Cannot send a message to "${id}": ${record.nextAt === NEVER || parseRunId(id) !== undefined ? 'the run has finished' : 'the task is waiting for its dependencies and has no run yet'}.`,
      )
    run.steps ??= new Steps()
    const body = Buffer.from(json)
    // A run created ahead of its time must keep its messages inline, within the record size limit. Separate chunks are
    // keyed by the scheduled time, which may still change.
    const isFull = isCreatedEarly(run) && run.steps.recordBytes + body.length > RECORD_BYTES_MAX
    const lack = isFull
      ? `${run.steps.recordBytes} bytes of messages (the limit is ${RECORD_BYTES_MAX} until the run starts)`
      : run.steps.exceededLimit(1, body.length)
    if (lack !== undefined)
      throw new CarillonError(
        'TOO_MANY',
        `Cannot send the message: run ${runIdOf(record.id, record.life, record.firstLife, run.instant)} already stores ${lack}.`,
      )
    const isOther =
      run.steps.firstMessage(name) === undefined && run.steps.awaits() && !run.steps.awaits(name)
    // Wake the run, because a deploy may have renamed the awaited message and only the handler can tell.
    if (isOther && run.state === 'waiting') {
      run.retryAt = Math.min(run.retryAt, now())
      this.#lifecycle.writer.writeRun(run)
    }
    const key = `${name}#${number}`
    this.#deliver(run, {
      ...STEP_ENTRY_DEFAULTS,
      kind: 'message',
      key,
      state: 'open',
      order: run.steps.nextOrder,
      at: now(),
      body,
    })
    return run
  }

  #runToReceiveMessage(record: LiveRecord, instant: number | undefined, name: string): LiveRun | undefined {
    const open = record.runs.filter(run => record.isOpen(run))
    if (instant !== undefined) return open.find(run => run.instant === instant)
    const awaits = ({ steps }: LiveRun): boolean => steps?.awaits(name) === true
    const known = open.find(awaits) ?? open.at(-1)
    if (known !== undefined || record.nextAt === NEVER) return known
    if (dependencyIdsOf(record.definition.schedule) !== undefined) return undefined
    const at = record.definition.hasExtendedSchedule
      ? this.#lifecycle.exceptions.earlyRunAt(record)
      : record.nextAt
    const early = new LiveRun(record, at, false)
    early.state = 'waiting'
    early.retryAt = at
    record.addRun(early)
    return early
  }

  /**
   * Adds an incoming message or child result to the run, and forwards it to a running handler. The entry is journaled
   * with the run's next write.
   */
  #deliver(run: LiveRun, entry: StepEntry): void {
    const steps = run.steps as Steps
    if (isCreatedEarly(run)) steps.add(entry)
    else this.#chunks.add(run, steps, entry)
    onceCommitted(run.record, () => {
      if (run.place === 'sent')
        this.#lifecycle.dispatcher.sendStepUpdate(run, encodeStepUpdate({ committed: 0, entries: [entry] }))
    })
  }

  /** Returns the unread messages of runs that are about to end, except those in chunks, which belong to their run. */
  movableMessagesOf(runs: readonly LiveRun[]): readonly StepEntry[] {
    return unreadMessagesOf(runs).filter(entry => !isChunked(entry))
  }

  /** Throws TOO_MANY if ending the runs would lose a message. */
  checkMessagesAreMovable(id: string, runs: readonly LiveRun[]): void {
    if (!unreadMessagesOf(runs).some(isChunked)) return
    throw new CarillonError(
      'TOO_MANY',
      `Cannot give task "${id}" a new run, because its unread messages are too large to move. The limit is ${RECORD_BYTES_MAX} bytes, and 256 KiB for one message. Cancel the task first.`,
    )
  }

  /** Saves the current payload in each open workflow and in `otherRuns`, which then keep it when the task is replaced. */
  keepPayloads(record: LiveRecord, otherRuns: readonly LiveRun[]): void {
    for (const run of record.runs) {
      const isWorkflow = (run.steps?.version ?? 0) > 0 && !isRunEnd(run.state)
      if (!isWorkflow && !otherRuns.includes(run)) continue
      run.steps ??= new Steps()
      if (run.steps.keepPayload(record.definition.payload)) this.#lifecycle.writer.writeIncomingEntries(run)
    }
  }

  /** Gives the task's payload to the runs without steps that have kept an earlier handler's payload. */
  renewKeptPayloads(record: LiveRecord): void {
    for (const run of record.runs)
      if (
        record.isOpen(run) &&
        run.steps?.version === 0 &&
        run.steps.changeKeptPayload(record.definition.payload)
      )
        this.#lifecycle.writer.writeIncomingEntries(run)
  }

  transferMessages(record: LiveRecord, messages: readonly StepEntry[]): void {
    const run = messages.length === 0 ? undefined : this.#runToReceiveMessage(record, undefined, '')
    if (run === undefined) return
    run.steps ??= new Steps()
    for (const entry of messages) run.steps.add(entry)
    this.#lifecycle.writer.writeRun(run)
  }

  // --- Ending runs

  /**
   * Returns the follow-ups for the end of a run: child cancellations, the outcome for its parent, its cleanup task and
   * the deletion of its chunks.
   */
  noticesOf(run: LiveRun, state: RunEnd, body: Uint8Array): readonly Uint8Array[] {
    const { record, steps } = run
    if (record.definition.extras === undefined && steps === undefined)
      return this.#endRecordOf(run, state, body)
    this.held.set(run, undefined)
    if (state === 'completed' && record.definition.extras === undefined && hasNoRelatives(run))
      return this.#endRecordOf(run, state, body)
    if (state !== 'completed' && needsCoverageNote(run, this.#parts.store.options.replicated))
      steps?.add(coverageNote(steps))
    const cleanUp = state === 'cancelled' ? this.cleanUps.definitionOf(run) : []
    // A run whose replay has crashed before the first `undo` keeps its steps, because a cleanup would crash there too.
    const keepsSteps = isPoison(run, body) && (steps === undefined || !wasCompensated(steps))
    const rollback = state === 'failed' && !keepsSteps ? this.cleanUps.handOverRollback(run) : []
    const isRetryable = state === 'failed' || state === 'unknown'
    const sweepAt = this.#parts.now() + (isRetryable ? this.#deadMs + CHUNK_GRACE_MS : 0)
    return [
      ...this.#children.cancelNoticesOf(run),
      ...this.#children.discardNoticesOf(run, state),
      ...this.#children.endNoticesOf(record, run, state, body),
      ...cleanUp,
      ...(cleanUp.length + rollback.length > 0 ? rollback : this.#endRecordOf(run, state, body)),
      ...this.#chunks.sweepOf(run, sweepAt),
    ]
  }

  /**
   * A recurring task forgets its runs, but an unreachable member may report a step of one. A cleanup task therefore records
   * a failure, and the completion of a manual retry that overrides the failure. It also records a cancellation during
   * the first step. Any other cancelled run has its own cleanup task.
   */
  #endRecordOf(run: LiveRun, state: RunEnd, body: Uint8Array): readonly Uint8Array[] {
    const { record, steps } = run
    const hasBegun = steps !== undefined && noteOf(steps, NOTE.firstStep) === true
    const isUndone = state === 'failed' || (state === 'cancelled' && hasBegun && !record.cancelled)
    if (!isUndone && (state !== 'completed' || run.retryRound === 0)) return NO_FOLLOW_UPS
    if (!record.definition.recurring || !this.#parts.ownership().hasUnreachableMember) return NO_FOLLOW_UPS
    if (!hasBegun && (steps?.version ?? 0) === 0 && !this.barrier.concernsWorkflow(run)) return NO_FOLLOW_UPS
    const isRolledBack = isUndone && !isPoison(run, body) && errorCodeOf(body) !== 'STEPS_CHANGED'
    return this.cleanUps.recordEnd(run, isRolledBack)
  }

  /** Drops the large results of a finished run, unless a partition may bring late steps whose rollback replays them. */
  summarize(run: LiveRun, steps: Steps): void {
    const mayBeReplayed = (): boolean =>
      hasUndoableStep(steps) && mayNeedCleanUp(run) && this.#parts.ownership().hasUnreachableMember
    if (!run.isFenced && (steps.isOwnSummary || mayBeReplayed())) steps.markUnjournaled()
    else run.steps = steps.summary()
  }

  /** Returns the notices that discard a dead task's result chunks and dead children together with it. */
  discardNoticesOf(record: LiveRecord): Uint8Array[] {
    const dead = deadRunOf(record)
    return [
      ...this.sweepsOf(record),
      ...(dead === undefined ? [] : this.#children.discardNoticesOf(dead, 'cancelled')),
    ]
  }

  /** Returns the notices that delete a failed task's result chunks when its record is dropped. */
  sweepsOf({ runs }: LiveRecord): Uint8Array[] {
    return runs.flatMap(run => this.#chunks.sweepOf(run))
  }
}

/** True if the run awaits no child task, stores no chunks, and has not replaced a child in a later attempt. */
function hasNoRelatives({ steps, attempt }: LiveRun): boolean {
  return steps !== undefined && !steps.hasOpenEntry && steps.chunkedCount === 0 && attempt < 2
}

/** The note outlasts the summary of a long run, so a step that is reported later is not undone again. */
function needsCoverageNote(run: LiveRun, isReplicated: boolean): boolean {
  if (!isReplicated)
    return run.steps !== undefined && run.steps.size > SUMMARY_ENTRIES_MAX && hasUndoableStep(run.steps)
  if (run.record.definition.policy.guarantee !== 'exactly-once') return isAtLeastOnceWorkflow(run)
  return run.steps !== undefined && hasUndoableStep(run.steps)
}

function unreadMessagesOf(runs: readonly LiveRun[]): StepEntry[] {
  return runs
    .flatMap(({ steps }) => [...(steps?.values() ?? [])])
    .filter(({ kind, state }) => kind === 'message' && state === 'open')
}

const NO_FOLLOW_UPS: readonly Uint8Array[] = Object.freeze([])

/**
 * A handler reports a consumed message immediately before the wait that consumed it. This function links the two, and puts the wait
 * first so that the message never appears unconsumed. The message keeps its body, because a merge may make it pending again.
 */
function linkMessagesToWaits(entries: readonly StepEntry[], steps: Steps): readonly StepEntry[] {
  if (steps.incomingCount === 0) return entries
  const linked = [...entries]
  for (const [i, { kind, key, state }] of entries.entries()) {
    const message = kind === 'message' ? steps.get(kind, key) : undefined
    const wait = entries[i + 1]
    if (message === undefined || wait?.kind !== 'wait') continue
    const ms = keyHashOf(message)
    linked[i] = { ...wait, ms }
    linked[i + 1] = { ...message, state, ms }
  }
  return linked
}
