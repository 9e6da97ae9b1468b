/**
 * Applies input that is waiting for a Raft commit. Only the owner that Raft has confirmed may change at-most-once and
 * exactly-once tasks, so other writers leave their input in staged records. These are reports from attempts on former
 * owners (attempt-handover.ts), and follow-up tasks scheduled by at-least-once runs.
 *
 * Invariant: a staged record is dropped in the same commit as its effect. An outdated owner can therefore neither
 * accept nor lose one.
 */

import { ByteReader } from '../../../lib/bytes.ts'
import { definitionIdOf } from '../../../model/task/definition.ts'
import { cleanUpIdOf } from '../../../model/task/ids/derived-ids.ts'
import { parseRunId } from '../../../model/task/ids/ids.ts'
import { type StagedItem, stagedBytes, stagedItems, toSortableKeyPart } from '../../../model/task/staged.ts'
import type { StepEntry } from '../../../model/task/steps/entries.ts'
import type { CallRequest, CallResponses } from '../../../model/wire/calls.ts'
import { decodeSteps, encodeSteps, encodeStepUpdate } from '../../../model/wire/steps.ts'
import { findStagedItems, removeStagedItem } from '../../store/strict/staged-records.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import type { StrictParts } from './parts.ts'
import { decodeReport, type Report } from './report.ts'

interface PendingInput {
  readonly item: StagedItem<LiveRecord>
  /** The tasks whose records must be in memory. */
  readonly tasks: readonly string[]
  readonly accept: () => void
}

/**
 * The late steps in the reports that version 0.5.0 has left in the store, by run ID. That version stored no step report,
 * and only its report of a run's first step has the definition of the cleanup task.
 */
type AdoptedSteps = Map<string, { readonly definition: Uint8Array; readonly entries: readonly StepEntry[] }>

export class StagedInput {
  readonly #parts: StrictParts
  /** Ranges that are being processed. The value is true if further input has arrived meanwhile. */
  readonly #rangesInProgress = new Map<number, boolean>()
  /** True while a report is applied to its run. */
  isAccepting = false

  constructor(parts: StrictParts) {
    this.#parts = parts
  }

  get isBusy(): boolean {
    return this.#rangesInProgress.size > 0
  }

  /**
   * Schedules the range's staged records for processing. The work is deferred, because the caller may be in the middle
   * of applying a change.
   */
  scheduleProcessing(range: number): void {
    const isActive = this.#rangesInProgress.has(range)
    if (!isActive && (this.#parts.store.stagedRecordsIn(range).size === 0 || !this.#holdsEpoch(range))) return
    this.#rangesInProgress.set(range, isActive)
    if (!isActive) this.#parts.clock.defer(() => this.#process(range))
  }

  hasReport(range: number, fence: number): boolean {
    const key = toSortableKeyPart(fence)
    const parts = [...this.#parts.store.stagedRecordsIn(range)].filter(({ id }) => id.includes(key))
    return stagedItems(parts, 'report').some(({ isComplete }) => isComplete)
  }

  /** Returns the committed state of a detached attempt to the node that is running it. */
  async stateOf({ id, fence, actor, n }: CallRequest<'attempt'>): Promise<CallResponses['attempt']> {
    const { store, ownership } = this.#parts
    const { taskId = id, instant = 0 } = parseRunId(id) ?? {}
    const range = store.rangeOf(taskId)
    await store.loadStored([taskId])
    // Respond `pending` until this node is the confirmed owner and has the caller's latest change. Before that, it may
    // not have loaded the attempt's reports.
    const isInformed = this.#holdsEpoch(range) && ownership().hasApplied(range, actor, n)
    if (!isInformed || this.hasReport(range, fence)) return { state: 'pending', news: null }
    const run = store.stored(range, taskId)?.findRun(instant)
    if (run === undefined || !isRunningWithFence(run, fence)) {
      // The record of a cancelled task is removed as soon as all replicas have the cancel.
      const last = run ?? (await store.lastRuns([taskId]))[0]?.run
      const isCancelled = last?.instant === instant && last.state === 'cancelled'
      return { state: isCancelled ? 'cancelled' : 'over', news: null }
    }
    const entries = [...(run.steps?.incomingEntries() ?? [])]
    const news =
      entries.length === 0
        ? null
        : Buffer.from(encodeStepUpdate({ committed: 0, entries })).toString('base64')
    return { state: 'running', news }
  }

  /** Only the owner that Raft has confirmed may apply the range's pending input. */
  #holdsEpoch(range: number): boolean {
    const { store, ownership } = this.#parts
    return ownership().ownsTask(store.changeTargetIn(range, true))
  }

  #process(range: number): void {
    const { store, commitLog } = this.#parts
    const inputs = this.#inputsOf(range)
    const accept = (): void => {
      for (const input of inputs) {
        if (!this.#isWaiting(input.item)) continue
        input.accept()
        removeStagedItem(store, input.item.parts)
      }
    }
    this.#rangesInProgress.set(range, false)
    const tasks = inputs.flatMap(input => input.tasks)
    const onLoaded = (): void => {
      if (this.#holdsEpoch(range)) commitLog().atomically(store.changeTargetIn(range, true), accept)
      const hasMore = this.#rangesInProgress.get(range) === true
      this.#rangesInProgress.delete(range)
      if (hasMore) this.scheduleProcessing(range)
    }
    store.mesh.load(range, tasks, onLoaded)
  }

  #isWaiting({ isComplete, parts }: StagedItem<LiveRecord>): boolean {
    return isComplete && parts.every(part => !this.#parts.store.workingCopyOf(part).gone)
  }

  #inputsOf(range: number): PendingInput[] {
    const { store, followUp } = this.#parts
    const waiting = (kind: 'report' | 'follow-up'): StagedItem<LiveRecord>[] =>
      findStagedItems(store, range, kind).filter(item => this.#isWaiting(item))
    const adopted: AdoptedSteps = new Map()
    const reports = waiting('report').map(item => this.#inputOfReport(range, item, adopted))
    const followUps = waiting('follow-up').map((item): PendingInput => {
      const definition = stagedBytes(item)
      return {
        item,
        tasks: [definitionIdOf(new ByteReader(definition))],
        accept: () => followUp(definition, range),
      }
    })
    return [...reports, ...followUps]
  }

  #inputOfReport(range: number, item: StagedItem<LiveRecord>, adopted: AdoptedSteps): PendingInput {
    const report = decodeReport(stagedBytes(item))
    const { task, run, event } = report
    const tasks = event.kind === 'steps' ? [task, cleanUpIdOf(task, run)] : [task]
    return { item, tasks, accept: () => this.#acceptReport(range, report, adopted) }
  }

  /** Returns the run, unless the reported attempt has been cancelled or superseded. */
  #runOf({ task, fence }: Report): LiveRun | undefined {
    return this.#parts.store.inMemory(task)?.runs.find(each => isRunningWithFence(each, fence))
  }

  #acceptReport(range: number, report: Report, adopted: AdoptedSteps): void {
    const { lifecycle } = this.#parts
    const { event, notes } = report
    const run = this.#runOf(report)
    if (run === undefined && event.kind === 'steps')
      return this.#acceptLateSteps(report, event.bytes, adopted)
    if (run === undefined) return this.#reportLateOutcome(range, report)
    if (event.kind === 'steps') return lifecycle.steps.recordRemoteSteps(run, event.bytes)
    // The attempt runs at a client that has reconnected to this node, and the client repeats its outcome here.
    if (run.place !== 'idle') return
    run.journaledAttempts = run.attempt
    run.by = report.by
    if (run.steps !== undefined) run.steps.attemptStartedAt = report.enteredAt
    if (notes !== undefined) {
      const chars = notes.lines.reduce((sum, { line }) => sum + line.length, 0)
      run.notes = { attempts: [...notes.attempts], lines: [...notes.lines], chars, cut: notes.cut ?? 0 }
    }
    this.isAccepting = true
    try {
      if (event.kind === 'outcome') lifecycle.attempts.outcome(run, event.outcome)
      else if (event.kind === 'timeout') lifecycle.attempts.timedOut(run)
      else if (event.kind === 'lost') lifecycle.attempts.lost(run, event.death)
      else lifecycle.attempts.interrupted(run)
    } finally {
      this.isAccepting = false
    }
  }

  /** The sender also stores a step report (steps/late-steps.ts), which creates the cleanup task if there is none. */
  #acceptLateSteps({ task, run, cleanUp: stored }: Report, bytes: Uint8Array, adopted: AdoptedSteps): void {
    const { store, lifecycle } = this.#parts
    const [cleanUp] = store.inMemory(cleanUpIdOf(task, run))?.runs ?? []
    if (cleanUp?.state === 'waiting') return lifecycle.steps.recordLateSteps(cleanUp, bytes)
    const earlier = adopted.get(run)
    const definition = stored?.definition ?? earlier?.definition
    if (definition === undefined) return
    const message = decodeSteps(bytes)
    const entries = [...(earlier?.entries ?? []), ...message.entries]
    adopted.set(run, { definition, entries })
    void lifecycle.steps.late.reports.adopt({
      method: 'step-report',
      id: task,
      steps: Buffer.from(encodeSteps({ ...message, entries })).toString('base64'),
      cleanUp: Buffer.from(definition).toString('base64'),
      retryRound: 0,
      isRolledBack: false,
      formerOwner: 'first-step',
    })
  }

  /**
   * Emits a `late-end` event for the outcome of a superseded attempt, unless the report only repeats an outcome that
   * was already committed.
   */
  #reportLateOutcome(range: number, { task, handler, run, attempt, fence, event }: Report): void {
    const { store, events } = this.#parts
    if (event.kind !== 'outcome' || !['completed', 'failed', 'fatal'].includes(event.outcome.kind)) return
    const { kind, endedAt } = event.outcome
    const ended = kind === 'completed' ? kind : 'failed'
    store.mesh.drafts.in(range)?.after(fate => {
      if (fate !== 'committed') return
      const record = store.stored(range, task)
      const reading = store.endedRuns(task, record, Number.POSITIVE_INFINITY).catch(() => [])
      store.mesh.afterRead(reading, kept => {
        const isRepeated = [...(record?.runs ?? []), ...kept.map(each => each.run)].some(each =>
          each.state === 'retrying'
            ? each.fence === fence
            : each.attempt === attempt && each.endedAt === endedAt,
        )
        if (!isRepeated) events.record({ type: 'late-end', task, name: handler, run, attempt, ended })
      })
    })
  }
}

function isRunningWithFence(run: LiveRun, fence: number): boolean {
  return run.state === 'running' && run.fence === fence && !run.record.gone && run.record.isOpen(run)
}
