/**
 * Keeps an at-least-once workflow from advancing on outdated state (docs/internals/replication.md, rule 21). A replica
 * confirms that it has stored a step, even if it also holds a cancellation that this node has not applied yet.
 *
 * Invariants, tested by test/testing/one-side-decides.slow.test.ts:
 * - A handler continues after a step only if this node may decide, and has applied everything that the replicas had
 *   when they confirmed the step.
 * - A node that may not decide records only completed steps. A failure or a new child task would affect the run on the
 *   majority side after the merge.
 * - An outcome that ends a workflow is written only after new frames have arrived from a majority. The same holds for
 *   every final failure, because a run without steps here may be a workflow on the majority side. The exceptions
 *   are lost attempts, and the tasks of a connected host that are no workflows.
 * - A workflow does not complete after a rollback or a successful `cancel()` call. Its completion is written only after
 *   the note `returned` has passed the barrier. Both wait while a node in that note may hold the completion.
 */

import { EarliestTimer } from '../../../lib/time/earliest-timer.ts'
import type { StepEntry } from '../../../model/task/steps/entries.ts'
import { NOTE, noteEntry, noteOf } from '../../../model/task/steps/notes.ts'
import { encodeHandOverRequest } from '../../../model/wire/steps.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import { isAtLeastOnceWorkflow, type LiveRecord, type LiveRun } from '../live-run.ts'
import type { CatchUpState } from '../ownership.ts'

/** The polling interval while changes are in transit, and while this node is cut off. */
const CATCH_UP_POLL_MS = 20
const MINORITY_POLL_MS = 250
const NO_NODES: readonly string[] = []

/** An outcome that would end its run. */
interface HeldEnd {
  awaitsMajority: boolean
  readonly confirm: () => void
  cancelWait?: () => void
}

interface HeldMessages {
  /** Identifies the attempt that sent the messages. */
  readonly startCount: number
  readonly messages: Uint8Array[]
  /** True while a rollback waits for proof that no partition has just begun. */
  awaitsMajority: boolean
}

export class StepBarrier {
  readonly #lifecycle: FeatureLifecycle
  readonly #record: (run: LiveRun, bytes: Uint8Array, isLate: boolean) => void
  readonly #timer: EarliestTimer
  /** Each function returns true when its wait has ended. */
  readonly #waits = new Set<() => boolean>()
  readonly #held = new Map<LiveRun, HeldMessages>()
  /** The run whose held messages are being recorded. */
  #releasing: LiveRun | undefined
  /** The handlers that have used steps since this engine started. */
  readonly #workflowHandlers = new Set<string>()
  /** The runs that have asked to start their first step, and have stored no steps. */
  readonly #begun = new WeakSet<LiveRun>()
  #ends: WeakMap<LiveRun, HeldEnd> | undefined

  /** `record` receives the step messages that were held. */
  constructor(
    lifecycle: FeatureLifecycle,
    record: (run: LiveRun, bytes: Uint8Array, isLate: boolean) => void,
  ) {
    this.#lifecycle = lifecycle
    this.#record = record
    this.#timer = new EarliestTimer(lifecycle.context.clock, () => this.#poll())
  }

  /** Returns true if the run is a workflow that this node must not advance now. */
  blocks(run: LiveRun): boolean {
    const isWorkflow =
      this.#isWorkflow(run) || (this.#held.size > 0 && this.#held.has(run)) || this.#ends?.has(run) === true
    return isWorkflow && !this.#lifecycle.context.ownership().mayDecide(run.record.range)
  }

  #isWorkflow(run: LiveRun): boolean {
    return isAtLeastOnceWorkflow(run) || (this.#workflowHandlers.size > 0 && this.#begun.has(run))
  }

  /** Call for an outcome that would end the run. Calls `confirmed` later, unless this node needs no majority. */
  confirmEnd(run: LiveRun, isCompletion: boolean, confirmed: () => void): void {
    const { ownership } = this.#lifecycle.context
    if (run.isFenced || !ownership().isShared) return
    // A host's recurring task continues without a majority, and a held run would overlap with its next run.
    if (this.#lifecycle.majority.isExempt(run.record.definition.queue) && !this.#isWorkflow(run)) return
    const end: HeldEnd = {
      awaitsMajority: true,
      confirm: () => {
        end.awaitsMajority = false
        if (this.#ends?.get(run) === end) confirmed()
      },
    }
    if (!isCompletion || !this.#tryCommitReturn(run, end.confirm))
      end.cancelWait = ownership().confirmMajority(end.confirm)
    if (!end.awaitsMajority) return
    this.#ends ??= new WeakMap()
    this.#ends.set(run, end)
  }

  /** Returns false if no other node can decide against the completion, or if both sides of a partition decide. */
  #tryCommitReturn(run: LiveRun, committed: () => void): boolean {
    const { context, writer, steps: recorder } = this.#lifecycle
    const { node, needsMajority } = context.ownership()
    const { steps } = run
    if (!needsMajority || steps === undefined) return false
    steps.add(noteEntry(steps, NOTE.returned, [...new Set([...returnedOn(run), node])]))
    writer.writeIncomingEntries(run)
    recorder.commits.add(run, committed)
    return true
  }

  /** Returns true if another node may have completed the workflow, or the workflow that this cleanup would roll back. */
  mayLackCompletion(run: LiveRun): boolean {
    const ownership = this.#lifecycle.context.ownership()
    return returnedOn(run).some(node => ownership.awaitsChangesOf(node, run.record.range))
  }

  /** Also true for a run without steps that may be a workflow on another node. */
  concernsWorkflow(run: LiveRun): boolean {
    const { extras, name } = run.record.definition
    return isAtLeastOnceWorkflow(run) || extras?.parent !== undefined || this.#workflowHandlers.has(name)
  }

  /** Returns true if the outcome of the run's attempt must not be written yet. */
  holdsOutcome(run: LiveRun): boolean {
    // No confirmation arrives for a run that has been cancelled in the meantime.
    const isOpen = !run.record.gone && run.record.isOpen(run)
    return (isOpen && this.#ends?.get(run)?.awaitsMajority === true) || this.blocks(run)
  }

  /** Call when the outcome of an attempt is applied or discarded. */
  outcomeReleased(run: LiveRun): void {
    this.#ends?.get(run)?.cancelWait?.()
    this.#ends?.delete(run)
  }

  /**
   * Returns true if a blocked run is due to resume, or if the task's next occurrence is due. The overlap policy would
   * otherwise skip or cancel runs that the majority executes. The task is checked again later.
   */
  tryPostpone(record: LiveRecord, now: number): boolean {
    for (const run of record.runs) {
      const isSuspended = run.state === 'waiting' || run.state === 'retrying'
      const isDue =
        (isSuspended && record.resumeTimeOf(run) <= now) || (!record.paused && record.nextAt <= now)
      if (!isDue || !record.isOpen(run) || !this.blocks(run)) continue
      this.#lifecycle.context.host.recordCache.scheduleOverdueCheck(record)
      return true
    }
    return false
  }

  /** Returns true if the handler's step message must wait until this node may decide. */
  tryHold(run: LiveRun, bytes: Uint8Array, entries: readonly StepEntry[]): boolean {
    const { ownership, requestTurnEnd } = this.#lifecycle.context
    if (run.isFenced || run === this.#releasing || !ownership().isShared) return false
    this.#workflowHandlers.add(run.record.definition.name)
    if ((run.steps?.version ?? 0) === 0) this.#begun.add(run)
    this.#releaseIfDecidable(run)
    const earlier = this.#held.get(run)
    if (earlier?.startCount === run.dispatchedStartCount) {
      earlier.messages.push(bytes.slice())
      return true
    }
    const mayDecide = ownership().mayDecide(run.record.range)
    if (!entries.some(mayDecide ? beginsRollback : isDecision)) return false
    const held = {
      startCount: run.dispatchedStartCount,
      messages: [bytes.slice()],
      awaitsMajority: mayDecide,
    }
    // A partition often causes the failure, and this node stays primary for the first seconds of a partition.
    if (mayDecide)
      ownership().confirmMajority(() => {
        held.awaitsMajority = false
        this.#releaseIfDecidable(run)
        requestTurnEnd()
      })
    if (mayDecide && !held.awaitsMajority) return false
    this.#held.set(run, held)
    this.#schedulePoll()
    return true
  }

  #releaseIfDecidable(run: LiveRun): void {
    if (this.#held.get(run)?.awaitsMajority !== false) return
    if (this.#lifecycle.context.ownership().mayDecide(run.record.range)) this.release(run)
  }

  /** Records the held messages if their attempt is still the run's current one. A cancelled run's cleanup receives them too. */
  release(run: LiveRun): void {
    const held = this.#held.size === 0 ? undefined : this.#held.get(run)
    if (held === undefined) return
    this.#held.delete(run)
    const isCurrent = run.state === 'running' && run.startCount === held.startCount && !run.record.gone
    if (!isCurrent && run.state !== 'cancelled') return
    this.#releasing = run
    for (const bytes of held.messages) this.#record(run, bytes, !isCurrent)
    this.#releasing = undefined
  }

  /** Drops the held messages of an attempt that another node's changes have outdated. */
  discard(run: LiveRun): void {
    this.#held.delete(run)
  }

  /**
   * Call when a step is stored, with the result of `catchUpWithReplicas` from that moment. Calls `passed` once the handler
   * may continue, unless its attempt ends first.
   */
  pass(run: LiveRun, progress: () => CatchUpState, passed: () => void): void {
    if (!this.#tryPass(run, progress, passed)) this.#passLater(run, progress, passed)
  }

  #passLater(run: LiveRun, progress: () => CatchUpState, passed: () => void): void {
    const { handle } = run
    this.#waits.add(() => run.handle !== handle || this.#tryPass(run, progress, passed))
    this.#schedulePoll()
  }

  #tryPass(run: LiveRun, progress: () => CatchUpState, passed: () => void): boolean {
    const { record } = run
    const { context, dispatcher, cancellation } = this.#lifecycle
    if (record.gone) return true
    if (run.steps?.isCompensating === true && this.mayLackCompletion(run)) return false
    const state = context.ownership().mayDecide(record.range) ? progress() : 'pending'
    if (state === 'pending') return false
    const isCleanUp = record.definition.extras?.cleansUp !== undefined
    if (isCleanUp && this.#wasCancellationOverridden(record)) cancellation.cancelTask(record, context.hlc())
    else {
      // The run's owner has the missing changes, so it executes the next step.
      if (state === 'impossible') dispatcher.sendStepUpdate(run, encodeHandOverRequest())
      passed()
    }
    return true
  }

  /** True for the cleanup of a run that a cut-off node cancelled without confirmation, while the majority completed it. */
  #wasCancellationOverridden({ definition, range, runs }: LiveRecord): boolean {
    const cancelled = definition.extras?.cleansUp
    if (cancelled === undefined) return false
    if (runs.some(({ steps }) => [...(steps?.values() ?? [])].some(({ kind }) => kind === 'undo')))
      return false
    const { task, life, instant } = cancelled
    const { store } = this.#lifecycle.context
    const record = store.stored(range, task)
    const run =
      (record?.life === life ? record.findRun(instant) : undefined) ??
      store.history
        .retainedRunsOf(range, task, record)
        .runs.find(each => each.life === life && each.run.instant === instant)?.run
    if (run?.state !== 'completed') return false
    // A manual retry has started the run over, so the completed run has not used the steps of this cleanup.
    const hasStartedOver = run.retryRound > 0 && run.steps?.generation !== runs.at(-1)?.steps?.generation
    return !hasStartedOver
  }

  #poll(): void {
    const { requestTurnEnd } = this.#lifecycle.context
    for (const run of [...this.#held.keys()]) this.#releaseIfDecidable(run)
    for (const tryPass of [...this.#waits]) if (tryPass()) this.#waits.delete(tryPass)
    if (this.#waits.size + this.#held.size > 0) this.#schedulePoll()
    requestTurnEnd()
  }

  #schedulePoll(): void {
    const { clock, ownership } = this.#lifecycle.context
    this.#timer.fireBy(clock.monotonic() + (ownership().isPrimary ? CATCH_UP_POLL_MS : MINORITY_POLL_MS))
  }

  stop(): void {
    this.#timer.stop()
  }
}

/** Returns true if the run's next action is a compensation or its completion. */
export function isEnding(run: LiveRun): boolean {
  return run.steps?.isCompensating === true || returnedOn(run).length > 0
}

function returnedOn({ steps }: LiveRun): readonly string[] {
  return noteOf<string[]>(steps, NOTE.returned) ?? NO_NODES
}

/** Returns true for an entry that fails a call, begins a rollback or starts child tasks. */
function isDecision({ kind, state }: StepEntry): boolean {
  return state === 'failed' || kind === 'failure' || kind === 'all'
}

function beginsRollback({ kind }: StepEntry): boolean {
  return kind === 'failure'
}
