/**
 * Executes notices (model/task/steps/notices.ts), which are internal messages between tasks, such as a child's result or a
 * cancellation. Also executes requests to retry a child. Each is deleted in the same commit as its effect.
 *
 * During a partition, the owner of a range may lack the target of a notice, or the step that waits for it. Such a
 * notice is postponed until the target has arrived, or until no other node can have the target.
 */

import { utf8Of } from '../../../lib/bytes.ts'
import { shouldInherit } from '../../../model/task/inheritance.ts'
import { isStrict } from '../../../model/task/policy/policy.ts'
import type { Run } from '../../../model/task/record.ts'
import { wasRetriedFor } from '../../../model/task/steps/family.ts'
import { NOTE, noteOf } from '../../../model/task/steps/notes.ts'
import {
  type ChildNotice,
  type ChunkDeletionNotice,
  decodeInheritanceNotice,
  type InquiryNotice,
  isCancelNotice,
  isChunkDeletionNotice,
  isInheritanceNotice,
  isOutcomeInquiry,
  noticeTargetOf,
} from '../../../model/task/steps/notices.ts'
import { isScheduleNotice, scheduledTaskOf } from '../../../model/task/steps/schedule-notice.ts'
import { isTaskFinished } from '../../../model/task/transitions.ts'
import { CLIENT_RETRY_MS, ENDED_RUNS_MAX } from '../../store/change-applier.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import type { OwnedTask } from '../ownership.ts'
import { applyInheritedAction, type InheritanceParts, reopenFinishedTask } from '../repair/inheritance.ts'
import { type ChildTasks, isFailureNotReplicatedYet } from './children.ts'
import type { ResultChunks } from './result-chunks.ts'

interface NoticesParts extends InheritanceParts, RunContext {
  readonly children: ChildTasks
  readonly chunks: ResultChunks
  /** Calls back after a short delay, for example to retry a failed read. */
  readonly retryLater: (retry: () => void) => void
}

interface ChildState {
  readonly id: string
  readonly child: LiveRecord | undefined
  readonly isPending: boolean
  /** The child's last run, if the child has ended and the run is retained. */
  readonly run: Run | undefined
}

/**
 * The backoff for a notice whose target task has not arrived yet. The delay is `share` times the notice's age, within
 * the bounds.
 */
const POSTPONE_BACKOFF = { share: 1 / 4, minMs: 1000, maxMs: 30_000 }
/**
 * How long a parent's query for a child's outcome waits if the child is unknown. The parent then receives RUN_LOST
 * instead of waiting forever.
 */
const UNKNOWN_CHILD_TIMEOUT_MS = 60_000

export class NoticeProcessor {
  readonly #parts: NoticesParts
  /** The notices to execute after this turn. Execution is deferred, because a change may still be in progress. */
  #waiting: LiveRecord[] = []
  /** The notices that are waiting to execute or are loading their target. */
  readonly #inProgress = new Set<LiveRecord>()
  /** Retry requests that could not resume their failed child, and so run as ordinary tasks. */
  readonly #runAsTasks = new WeakSet<LiveRecord>()

  constructor(parts: NoticesParts) {
    this.#parts = parts
  }

  /** Schedules a notice or retry request for execution. Returns false if the record must run as an ordinary task. */
  take(record: LiveRecord): boolean {
    if (this.#runAsTasks.has(record)) return false
    const { now, host, clock } = this.#parts
    // Version 0.6.1 opens a run for a schedule notice.
    const isPostponed = record.next > record.definition.at && !isScheduleNotice(record.definition)
    if ((isPostponed || isChunkDeletionNotice(record.definition)) && record.nextAt > now())
      host.recordCache.rearm(record)
    else if (!this.#inProgress.has(record)) {
      this.#inProgress.add(record)
      if (this.#waiting.push(record) === 1) clock.defer(() => this.#executeWaiting())
    }
    return true
  }

  #executeWaiting(): void {
    const waiting = this.#waiting
    this.#waiting = []
    for (const record of waiting) {
      const { id, definition } = record
      const again = definition.extras?.again
      if (isChunkDeletionNotice(definition)) this.#loadThenApply(record, () => this.#sweep(record))
      else if (isScheduleNotice(definition)) this.#loadThenApply(record, () => this.#schedule(record))
      else if (isOutcomeInquiry(definition)) this.#loadThenApply(record, () => this.#executeInquiry(record))
      else if (mayReopen(record)) this.#loadThenApply(record, () => this.#deliverInheritedTrigger(record))
      else if (again !== undefined) this.#loadThenApply(record, () => this.#retryChild(record, again))
      else {
        const target = this.#parts.store.peek(noticeTargetOf(id))
        if (target === undefined) this.#loadThenApply(record, () => this.#loadAndDeliver(record))
        else {
          this.#inProgress.delete(record)
          this.#deliver(record, target === 'absent' ? undefined : target)
        }
      }
    }
  }

  /** Pins the record while `read` loads data, and then calls the function that `read` resolves to. */
  #loadThenApply(record: LiveRecord, read: () => Promise<() => void>): void {
    const { retryLater, lifecycle, failed } = this.#parts
    record.pins++
    const then = (act: () => void): void => {
      record.pins--
      this.#inProgress.delete(record)
      act()
      this.#parts.requestTurnEnd()
    }
    read()
      .then(then, () => retryLater(() => then(() => lifecycle.settle(record))))
      .catch(failed)
  }

  /** Rechecks the notice after a read, during which it may have been dropped or moved to another owner. */
  #isStillOwned(record: LiveRecord): boolean {
    return !this.#parts.store.workingCopyOf(record).gone && this.#parts.ownership().ownsTask(record)
  }

  /** Returns the task that the notice changes, or undefined if this node cannot change it now. */
  #writableTargetOf(record: LiveRecord, id: string): OwnedTask | undefined {
    const { store, ownership, retryLater, lifecycle } = this.#parts
    if (!this.#isStillOwned(record)) return undefined
    const subject = store.changeTargetOf(id)
    // No retry is needed here, because the notice is processed again when Raft confirms this node as the owner.
    if (!ownership().ownsTask(subject)) return undefined
    if (!store.isBeingCreated(id)) return subject
    retryLater(() => lifecycle.settle(record))
    return undefined
  }

  /** Prefers the record that is in memory now, because the loaded one may already have been evicted. */
  #currentRecord(id: string, read: LiveRecord | undefined): LiveRecord | undefined {
    const record = this.#parts.store.peek(id) ?? read
    return record === 'absent' || record?.gone === true ? undefined : record
  }

  async #loadAndDeliver(record: LiveRecord): Promise<() => void> {
    const id = noticeTargetOf(record.id)
    const [target] = await this.#parts.store.loadForEngine([id])
    return () => this.#deliver(record, this.#currentRecord(id, target))
  }

  /**
   * Delivers a manual trigger that was made on the other side of a partition. If the task has already finished,
   * it is reopened for that run.
   */
  async #deliverInheritedTrigger(record: LiveRecord): Promise<() => void> {
    const { store, commitLog, lifecycle } = this.#parts
    const id = noticeTargetOf(record.id)
    const [read] = await store.loadForEngine([id])
    const ended = read === undefined ? await store.endedRuns(id, undefined, ENDED_RUNS_MAX) : []
    return () => {
      const target = this.#currentRecord(id, read)
      if (target !== undefined) return this.#deliver(record, target)
      // The task has finished during the read.
      if (read !== undefined) return lifecycle.settle(record)
      const subject = this.#writableTargetOf(record, id)
      if (subject === undefined) return
      commitLog().atomically(subject, () =>
        this.#deliver(
          record,
          reopenFinishedTask(this.#parts, decodeInheritanceNotice(record.definition), ended),
        ),
      )
    }
  }

  #deliver(record: LiveRecord, target: LiveRecord | undefined): void {
    const { commitLog, lifecycle, ownership, now } = this.#parts
    const subject = this.#writableTargetOf(record, noticeTargetOf(record.id))
    if (subject === undefined) return
    const ageMs = now() - record.hlc / 1000
    commitLog().atomically(subject, () => {
      const isResolved =
        target === undefined || target.gone ? this.#hasTargetEnded(record) : this.#apply(record, target)
      if (isResolved || !ownership().mayLackChanges(record.range, ageMs)) lifecycle.expiry.drop(record)
      else this.#postpone(record, ageMs)
    })
    // The task may have ended, and its action log can still revive it.
    const stored =
      isInheritanceNotice(record.definition) &&
      this.#parts.store.stored(record.range, noticeTargetOf(record.id))
    if (stored) lifecycle.corrector.check(stored)
    if (target !== undefined && !target.gone) lifecycle.settle(target)
  }

  /** Returns false if the notice refers to a change that the target does not include. */
  #apply(record: LiveRecord, target: LiveRecord): boolean {
    const { lifecycle, children } = this.#parts
    if (isCancelNotice(record.definition)) lifecycle.cancellation.cancelChild(target)
    else if (isInheritanceNotice(record.definition)) {
      const notice = decodeInheritanceNotice(record.definition)
      // The notice is for a newer instance of the task, which has not arrived yet. Its sender may have seen that
      // instance in an unfinished range copy.
      if (target.life < notice.parent.life) return false
      if (shouldInherit(target, notice, record.definition.madeAt))
        applyInheritedAction(this.#parts, target, notice)
    } else return children.ended(target, decodeNotice(record))
    return true
  }

  #hasTargetEnded(record: LiveRecord): boolean {
    const life = this.#parts.store.lastGenerationOf(noticeTargetOf(record.id))
    return (
      life !== undefined && (isCancelNotice(record.definition) || life >= decodeNotice(record).parent.life)
    )
  }

  #postpone(record: LiveRecord, ageMs: number): void {
    const { lifecycle, host, now } = this.#parts
    const delayMs = Math.min(
      POSTPONE_BACKOFF.maxMs,
      Math.max(POSTPONE_BACKOFF.minMs, ageMs * POSTPONE_BACKOFF.share),
    )
    record.next = Math.ceil(Math.max(record.next, now()) + delayMs)
    lifecycle.writer.journal(record, { times: true })
    host.recordCache.rearm(record)
  }

  async #sweep(record: LiveRecord): Promise<() => void> {
    const { chunks, ownership, now } = this.#parts
    const { parent, awaitsLateSteps }: ChunkDeletionNotice = decodeNotice(record)
    const ageMs = now() - record.hlc / 1000
    // An absent member may have completed a step of any run that was due before the absence.
    const wasOpenAtAbsence = parent.instant <= ownership().latestAbsenceAt + CLIENT_RETRY_MS
    if (awaitsLateSteps === true && (wasOpenAtAbsence || ownership().mayLackChanges(record.range, ageMs)))
      return () => {
        if (this.#isStillOwned(record)) this.#postpone(record, ageMs)
      }
    await chunks.sweep(record, parent)
    return () => undefined
  }

  /** Executes a follow-up that has an `id` or a `key`. */
  async #schedule(record: LiveRecord): Promise<() => void> {
    const { store, commitLog, lifecycle, ownership, host, retryLater } = this.#parts
    const definition = scheduledTaskOf(record.definition)
    const { id } = definition
    const [read] = await store.loadForEngine([id])
    const [last] = read === undefined ? await store.lastRuns([id]) : []
    return () => {
      const subject = this.#writableTargetOf(record, id)
      if (subject === undefined) return
      // The task has ended or was evicted during the read.
      if (read !== undefined && store.inMemory(id) === undefined) return lifecycle.settle(record)
      if (!ownership().mayDecide(record.range)) return retryLater(() => lifecycle.settle(record))
      commitLog().atomically(subject, () => {
        host.followUps.schedule(definition, last?.run.endedAt)
        lifecycle.expiry.drop(record)
      })
    }
  }

  /** Repeats a retry that a merge has discarded. Otherwise responds. */
  async #executeInquiry(record: LiveRecord): Promise<() => void> {
    const { store, commitLog, lifecycle, children } = this.#parts
    const { inquirer, again, repeatsRetry, retryRound } = decodeNotice(record) as InquiryNotice
    if (repeatsRetry === undefined && retryRound === undefined) return this.#respondToInquiry(record)
    const id = again ?? noticeTargetOf(record.id)
    const [read, request] = await store.loadForEngine([id, noticeTargetOf(record.id)])
    const hasRequest = again !== undefined && request !== undefined
    if (read === undefined || hasRequest || !lacksRetry(read, inquirer.child))
      return this.#respondToInquiry(record)
    return () => {
      const subject = this.#writableTargetOf(record, id)
      if (subject === undefined) return
      const child = this.#currentRecord(id, read)
      if (child === undefined || !lacksRetry(child, inquirer.child)) return lifecycle.settle(record)
      commitLog().atomically(subject, () => {
        children.retryForParentStep(child.runs.at(-1) as LiveRun, inquirer.child, child.definition)
        lifecycle.expiry.drop(record)
      })
      lifecycle.settle(child)
    }
  }

  /**
   * Responds to a parent's query for a child's outcome, using committed state only. An unfinished child needs no
   * response, because it reports its outcome when it ends.
   */
  async #respondToInquiry(record: LiveRecord): Promise<() => void> {
    const { store, lifecycle, children, ownership, now } = this.#parts
    const { inquirer, again, retryRound } = decodeNotice(record) as InquiryNotice
    let state = await this.#stateOfChild(record.range, noticeTargetOf(record.id))
    if (again !== undefined && !state.isPending && state.run === undefined) {
      // The ID belongs to a request to retry a child, so look up the retried child instead. Until the request has
      // executed, that child still shows its previous failure, which must not be reported.
      const wasExecuted = store.lastGenerationOf(state.id) !== undefined
      const retried = await this.#stateOfChild(record.range, again)
      const isRetried = noteOf(retried.run?.steps, NOTE.retriedAs) === inquirer.child
      const isOverdue = now() - record.hlc / 1000 >= UNKNOWN_CHILD_TIMEOUT_MS
      if (wasExecuted || isRetried || isOverdue || retried.run?.state === 'completed') state = retried
    }
    const { id, child, isPending, run } = state
    return () => {
      if (!this.#isStillOwned(record)) return
      const ageMs = now() - record.hlc / 1000
      const mayLackChanges = ownership().mayLackChanges(record.range, ageMs)
      if (isPending) {
        // Until the parent's generations are merged, the earlier one can consume the child's notice and finish.
        const reportsToEarlier = (child?.definition.extras?.parent?.life ?? inquirer.life) < inquirer.life
        // The child may have ended on the other side of a partition, and have reported that before the retry.
        const mayHaveReported = retryRound !== undefined
        // A discarded retry must be repeated if the surviving child fails.
        const awaitsRetry = (child?.runs.at(-1)?.retryRound ?? 0) < (retryRound ?? 0)
        return awaitsRetry || ((reportsToEarlier || mayHaveReported) && mayLackChanges)
          ? this.#postpone(record, ageMs)
          : lifecycle.expiry.drop(record)
      }
      if (run === undefined && (ageMs < UNKNOWN_CHILD_TIMEOUT_MS || mayLackChanges))
        return this.#postpone(record, ageMs)
      lifecycle.writer.writeWithFollowUps(
        { record },
        [children.inquiryResponse(inquirer, id, run, child)],
        () => lifecycle.expiry.drop(record),
      )
    }
  }

  async #stateOfChild(range: number, id: string): Promise<ChildState> {
    const { store } = this.#parts
    const [child] = await store.loadStored([id])
    const isPending = child !== undefined && !isTaskFinished(child)
    // An ended record can outlive its entry in the recent results.
    const retained = child ?? store.stored(range, id)
    const run = isPending ? undefined : (retained?.runs.at(-1) ?? (await store.lastRuns([id]))[0]?.run)
    if (child !== undefined) store.release(child)
    return { id, child, isPending, run }
  }

  async #retryChild(record: LiveRecord, id: string): Promise<() => void> {
    const { store, commitLog, lifecycle, children, now } = this.#parts
    const [read] = await store.loadForEngine([id])
    // The history does not have the end of a strict child until that end is committed.
    if (read === undefined) await store.whenCommitDecided(id)
    const [last] = read === undefined ? await store.endedRuns(id, undefined, 1) : []
    return () => {
      const subject = this.#writableTargetOf(record, id)
      if (subject === undefined) return
      const failed = this.#currentRecord(id, read)
      // The child ended during the read, so start over to load its outcome.
      if (failed === undefined && read !== undefined) return lifecycle.settle(record)
      const ageMs = now() - record.hlc / 1000
      const hasEnded = failed === undefined && last !== undefined
      if (!hasEnded && this.#mayLackFailure(record, id, failed, ageMs)) return this.#postpone(record, ageMs)
      commitLog().atomically(isStrict(record.definition.policy) ? record : subject, () => {
        if (!children.executeRetryRequest(record, failed, last?.run)) this.#runAsTasks.add(record)
      })
      if (failed !== undefined) lifecycle.settle(failed)
      lifecycle.settle(record)
    }
  }

  /** Returns true if the failure that `request` retries may still be on its way to this node. */
  #mayLackFailure(request: LiveRecord, id: string, child: LiveRecord | undefined, ageMs: number): boolean {
    const { store, ownership } = this.#parts
    if (child !== undefined)
      return (
        isFailureNotReplicatedYet(request, child) &&
        (!isTaskFinished(child) || ownership().mayLackChanges(request.range, ageMs))
      )
    // A temporary owner may never have stored the child, and a replacement would repeat the child's steps. The owner
    // of a strict task always has every committed change.
    if (isStrict(request.definition.policy) || store.lastGenerationOf(id) !== undefined) return false
    return ownership().mayLackTasks(request.range, ageMs)
  }
}

/** True if the child has failed and was not retried for the parent's step. No merge discards a strict child's retry. */
function lacksRetry({ runs, definition }: LiveRecord, key: string): boolean {
  const run = runs.at(-1)
  return run?.state === 'failed' && !isStrict(definition.policy) && !wasRetriedFor(run.steps, key)
}

function decodeNotice({ definition }: LiveRecord): ChildNotice {
  return JSON.parse(utf8Of(definition.payload)) as ChildNotice
}

function mayReopen(record: LiveRecord): boolean {
  return (
    isInheritanceNotice(record.definition) &&
    decodeInheritanceNotice(record.definition).definition !== undefined
  )
}
