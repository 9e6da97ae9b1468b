/**
 * Cleanup tasks compensate the steps of cancelled runs. A cancellation ends the run immediately and frees its ID, so
 * the handler's final invocation (api/steps/clean-up.ts) runs as a separate task. That task has a copy of the steps,
 * and is created in the same range and commit as the cancellation. Its steps include a `failure` entry, so even a
 * worker on an older version only compensates.
 *
 * Invariant: a cleanup does not start while the cancelled attempt is still executing a step on this node, and it
 * includes that step. Otherwise, a payment that completed just after the cancellation would not be refunded. Tested by
 * test/testing/steps/steps-cancelled.slow.test.ts.
 *
 * A run that fails without finishing its rollback gets a cleanup task too, which retries the rollback with backoff.
 *
 * Invariant: a completed step belongs either to the failed run or to its cleanup task. Otherwise, a manual retry could
 * ship an order whose payment the cleanup refunds. Tested by test/testing/steps/steps-rollback.test.ts.
 */

import { ByteReader, ByteWriter, utf8Of } from '../../../lib/bytes.ts'
import {
  type Definition,
  definitionIdOf,
  type CancelledRun as RunIdentity,
  writeDefinition,
} from '../../../model/task/definition.ts'
import { callerIdOfRun, cleanUpIdOf, rollbackIdOf } from '../../../model/task/ids/derived-ids.ts'
import { runIdOf } from '../../../model/task/ids/ids.ts'
import { policyText } from '../../../model/task/policy/policy.ts'
import { withTenant } from '../../../model/task/policy/policy-text.ts'
import { NEVER, NO_BYTES } from '../../../model/task/record.ts'
import {
  CALL_KINDS,
  jsonBody,
  STEP_ENTRY_DEFAULTS,
  type StepEntry,
} from '../../../model/task/steps/entries.ts'
import { LATE_STEPS_NOTE, NOTE, noteEntry, noteOf } from '../../../model/task/steps/notes.ts'
import { wasCompensated } from '../../../model/task/steps/retry.ts'
import {
  CLEANUP_RETRY,
  coverageNote,
  hasPendingRollback,
  isRetryableUndo,
  isUndoable,
} from '../../../model/task/steps/rollback.ts'
import { Steps } from '../../../model/task/steps/steps.ts'
import { hasUnrepeatedTimedOutResult } from '../../../model/task/steps/timed-out.ts'
import { openRun } from '../../../model/task/transitions.ts'
import { ABORT_TEXT, type AbortReason } from '../../../model/wire/worker-protocol.ts'
import { onceCommitted } from '../commit-log.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import type { RunContext } from '../lifecycle/host.ts'
import { type LiveRecord, LiveRun } from '../live-run.ts'
import type { OwnedTask } from '../ownership.ts'
import type { ResultChunks } from './result-chunks.ts'

/** Tracks a cancelled run until its attempt has ended. */
interface CancelledRun {
  readonly reason: AbortReason
  /**
   * Where the attempt is running. A worker `here` will report when the attempt ends. A node `elsewhere` sends a step
   * report (late-steps.ts), unless it stops or is cut off.
   */
  attempt: 'here' | 'elsewhere' | undefined
  cleanUp: LiveRun | undefined
}

interface PendingCleanUp {
  /** Absent for the unfinished rollback of a failed run. */
  readonly cancelled?: CancelledRun
  readonly steps: Steps
  /** True if the task only records how its run has ended. */
  readonly isFinished?: boolean
}

/** How long a cleanup waits for a cancelled attempt whose end is not reported. */
const CLEANUP_WAIT_MS = 60_000

export class CleanUps {
  readonly #lifecycle: FeatureLifecycle
  readonly #parts: RunContext
  readonly #chunks: ResultChunks
  readonly #cancelled = new WeakMap<LiveRun, CancelledRun>()
  /** The runs whose end is being written, by cleanup task ID. */
  readonly #pending = new Map<string, PendingCleanUp>()
  /** The cleanups whose cancelled attempt is still running on this node. */
  readonly #awaitingAttempt = new WeakSet<LiveRun>()
  /** The runs whose cancellation this node has committed during a local attempt. */
  readonly #confirmed = new WeakSet<LiveRun>()

  constructor(lifecycle: FeatureLifecycle, parts: RunContext, chunks: ResultChunks) {
    this.#lifecycle = lifecycle
    this.#parts = parts
    this.#chunks = chunks
  }

  /** Called just before the run is cancelled. */
  beforeCancel(run: LiveRun, reason: AbortReason, attempt: CancelledRun['attempt']): void {
    if (!mayNeedCleanUp(run)) return
    if (attempt === 'here') onceCommitted(run.record, () => this.#confirmed.add(run))
    if (attempt === 'here' || run.steps !== undefined)
      this.#cancelled.set(run, { reason, attempt, cleanUp: undefined })
  }

  /** Returns the definition of a cancelled run's cleanup task, or an empty array if the handler used no steps. */
  definitionOf(run: LiveRun, steps = run.steps): Uint8Array[] {
    const cancelled = this.#cancelled.get(run)
    if (cancelled === undefined || steps === undefined || steps.version === 0) return []
    const definition = cleanUpDefinition(run, this.#parts.now())
    this.#pending.set(definitionIdOf(new ByteReader(definition)), { cancelled, steps })
    return [definition]
  }

  /** Returns the definition of the task that finishes a failed run's rollback, or an empty array if nothing is pending. */
  handOverRollback(run: LiveRun): Uint8Array[] {
    const { steps, record, retryRound } = run
    if (steps === undefined || !mayNeedCleanUp(run) || !hasPendingRollback(steps)) return []
    const id = rollbackIdOf(record.id, this.#lifecycle.runId(run), retryRound)
    this.#pending.set(id, { steps: stepsOf(steps.generation, [...steps.values()]) })
    steps.add(noteEntry(steps, NOTE.notUndone, undefined))
    steps.add(noteEntry(steps, NOTE.rollback, id))
    return [cleanUpDefinition(run, this.#parts.now(), id)]
  }

  /** Returns the definition of a cleanup task that ends immediately. It has a coverage note only if the run was rolled back. */
  recordEnd(run: LiveRun, isRolledBack: boolean): Uint8Array[] {
    if (!mayNeedCleanUp(run)) return []
    const { steps = new Steps(), record, retryRound } = run
    const id = rollbackIdOf(record.id, this.#lifecycle.runId(run), retryRound)
    const cancelled: CancelledRun = { reason: 'cancelled', attempt: undefined, cleanUp: undefined }
    const notes = stepsOf(steps.generation, isRolledBack ? [coverageNote(steps)] : [])
    this.#pending.set(id, { cancelled, steps: notes, isFinished: true })
    return [cleanUpDefinition(run, this.#parts.now(), id)]
  }

  /**
   * Calls `retry`, which retries a failed run. If the run's cleanup task is in memory and has called no `undo` function,
   * the same commit cancels that task, and the run keeps its steps. Otherwise, the run starts over.
   */
  withRollbackRevoked(run: LiveRun, retry: () => void): void {
    const { steps } = run
    const cleanUp = this.#revocableRollbackOf(run)
    if (steps === undefined || cleanUp === undefined) return retry()
    this.#parts.commitLog().atomically(run.record, () => {
      this.#lifecycle.cancellation.cancelTask(cleanUp, this.#parts.hlc())
      steps.add(noteEntry(steps, NOTE.notUndone, true))
      steps.add(noteEntry(steps, NOTE.rollback, undefined))
      retry()
    })
  }

  canRevokeRollback(run: LiveRun): boolean {
    return this.#revocableRollbackOf(run) !== undefined
  }

  #revocableRollbackOf({ steps }: LiveRun): LiveRecord | undefined {
    const { store } = this.#parts
    const id = noteOf<string>(steps, NOTE.rollback)
    const stored = id === undefined ? undefined : store.inMemory(id)
    const record = stored && store.workingCopyOf(stored)
    const cleanUp = record?.runs.at(-1)
    // A running attempt may be about to call an `undo` function.
    if (record?.gone !== false || cleanUp?.steps === undefined || cleanUp.state === 'running')
      return undefined
    // A retry repeats a timed-out step with a new idempotency key, so the first result must still be undone.
    return wasCompensated(cleanUp.steps) || hasUnrepeatedTimedOutResult(cleanUp.steps) ? undefined : record
  }

  /** Creates the clean-up for steps that another node has reported after the end of their run. */
  createLate(
    task: OwnedTask,
    definition: Uint8Array,
    generation: number,
    entries: readonly StepEntry[],
    awaitsAttempt: boolean,
  ): void {
    const attempt = awaitsAttempt ? 'elsewhere' : undefined
    const id = definitionIdOf(new ByteReader(definition))
    const cancelled: CancelledRun = { reason: 'cancelled', attempt, cleanUp: undefined }
    this.#pending.set(id, { cancelled, steps: stepsOf(generation, this.#withLateStepsNote(entries)) })
    this.#parts
      .commitLog()
      .atomically(task, () => this.#parts.host.followUps.followUp(definition, task.range))
    this.#pending.delete(id)
  }

  /** Creates a cleanup task that only records its entries, and ends immediately. */
  createFinished(task: OwnedTask, definition: Uint8Array, steps: Steps): LiveRecord | undefined {
    const id = definitionIdOf(new ByteReader(definition))
    const cancelled: CancelledRun = { reason: 'cancelled', attempt: undefined, cleanUp: undefined }
    this.#pending.set(id, { cancelled, steps, isFinished: true })
    this.#parts.host.followUps.followUp(definition, task.range)
    this.#pending.delete(id)
    return cancelled.cleanUp?.record
  }

  /** True if this node has cancelled the run during a local attempt, and still owns the task. */
  awaitsAttempt(run: LiveRun): boolean {
    return this.#cancelled.get(run)?.attempt === 'here' && this.#parts.ownership().ownsTask(run.record)
  }

  /** The draft of a strict run can show a cancellation that was never committed. */
  isKnownAsCancelled(run: LiveRun): boolean {
    return run.state === 'cancelled' && (!run.isFenced || this.#confirmed.has(run))
  }

  isCommitted(cleanUp: LiveRecord): Promise<boolean> {
    const log = this.#parts.commitLog()
    this.#parts.requestTurnEnd()
    return new Promise(resolve => log.committed(log.position(cleanUp), error => resolve(error === undefined)))
  }

  /** Opens the run of a newly created cleanup task. */
  begin(record: LiveRecord): void {
    const { cancelled, steps: original, isFinished } = this.#pending.get(record.id) ?? {}
    this.#pending.delete(record.id)
    if (original === undefined) return this.#lifecycle.expiry.drop(record)
    const now = this.#parts.now()
    const steps = new Steps()
    steps.generation = original.generation
    for (const entry of original.values())
      if (
        entry.state !== 'open' &&
        entry.kind !== 'message' &&
        entry.kind !== 'failure' &&
        !isRetryableUndo(entry)
      )
        steps.add(entry)
    const body =
      cancelled === undefined
        ? (original.get('failure', '') as StepEntry).body
        : jsonBody({ name: 'CarillonError', code: 'ABORTED', message: ABORT_TEXT[cancelled.reason] })
    steps.add({ ...STEP_ENTRY_DEFAULTS, kind: 'failure', key: '', state: 'done', at: now, body })
    steps.add(noteEntry(steps, NOTE.cleanUp, cancelled === undefined ? 'late' : true))
    if (original.open().some(({ kind }) => CALL_KINDS.includes(kind)))
      steps.add(noteEntry(steps, NOTE.waited, true))
    const run = new LiveRun(record, record.nextAt, false)
    openRun(record, run, NEVER)
    const retryAt = now + startDelayMs(cancelled)
    Object.assign(run, { steps, state: 'waiting', startedAt: now, retryAt })
    if (cancelled !== undefined && isFinished === true) cancelled.cleanUp = run
    if (cancelled?.attempt === 'here') {
      cancelled.cleanUp = run
      record.pins++
      this.#awaitingAttempt.add(run)
    }
    this.#lifecycle.writer.writeRun(run)
    if (isFinished === true) this.#lifecycle.end(run, 'cancelled', now, NO_BYTES)
    else this.#lifecycle.settle(record)
  }

  /** Postpones the cleanup and returns true if the cancelled attempt is still running, or may have completed the run. */
  postponeIfBlocked(run: LiveRun): boolean {
    if (run.record.definition.extras?.cleansUp === undefined) return false
    if (!this.#awaitingAttempt.has(run) && !this.#lifecycle.steps.barrier.mayLackCompletion(run)) return false
    run.retryAt = this.#parts.now() + CLEANUP_WAIT_MS
    this.#lifecycle.writer.writeRun(run)
    return true
  }

  /** Records the steps that a handler finished after its run was cancelled. */
  addLateSteps(run: LiveRun, generation: number, entries: readonly StepEntry[]): void {
    const { ownership, commitLog, host } = this.#parts
    const cancelled = this.#cancelled.get(run)
    if (cancelled?.attempt !== 'here' || !ownership().ownsTask(run.record)) return
    if (cancelled.cleanUp === undefined) {
      // The run was cancelled during its first step, so it has no cleanup task yet.
      const steps = stepsOf(generation, entries.filter(isBeginEntry))
      const { range } = run.record
      for (const definition of this.definitionOf(run, steps))
        commitLog().atomically(run.record, () => host.followUps.followUp(definition, range))
    }
    if (cancelled.cleanUp !== undefined) this.addSteps(cancelled.cleanUp, generation, entries)
  }

  /** Adds steps that have ended after the cancel. */
  addSteps(cleanUp: LiveRun, generation: number, entries: readonly StepEntry[]): void {
    if (cleanUp.steps?.generation !== generation || cleanUp.record.gone) return
    this.#addCompleted(cleanUp, cleanUp.steps, this.#withLateStepsNote(entries))
    // Journal only the steps. If a new owner also rewrote the unchanged run state, replicas would disagree about which
    // node wrote it.
    this.#lifecycle.writer.writeIncomingEntries(cleanUp)
  }

  /** The note makes a mesh retain the cleanup's record, so that a report of these steps has no further effect. */
  #withLateStepsNote(entries: readonly StepEntry[]): readonly StepEntry[] {
    if (!this.#parts.store.options.replicated || !entries.some(isUndoable)) return entries
    return [...entries, { ...STEP_ENTRY_DEFAULTS, kind: 'begin', key: LATE_STEPS_NOTE, state: 'done' }]
  }

  /**
   * Adds the completed entries to the run's steps. An existing result is never replaced, because the entries may come
   * from a superseded attempt.
   */
  #addCompleted(run: LiveRun, steps: Steps, entries: Iterable<StepEntry>): void {
    for (const entry of entries) {
      const hasResult = entry.kind !== 'begin' && steps.get(entry.kind, entry.key)?.state === 'done'
      if (isCompleted(entry) && !hasResult) this.#chunks.add(run, steps, entry)
    }
  }

  /** Starts the waiting cleanup, if any, once an abandoned attempt has left its worker. */
  attemptEnded(run: LiveRun): void {
    const { cleanUp } = this.#cancelled.get(run) ?? {}
    this.#cancelled.delete(run)
    if (cleanUp === undefined) return
    this.#awaitingAttempt.delete(cleanUp)
    cleanUp.record.pins--
    this.stopWaiting(cleanUp)
  }

  /** Starts a cleanup that waits for its cancelled attempt, unless that attempt is still running on this node. */
  stopWaiting(cleanUp: LiveRun): void {
    const { record } = cleanUp
    if (this.#awaitingAttempt.has(cleanUp)) return
    if (record.gone || cleanUp.state !== 'waiting' || !this.#parts.ownership().ownsTask(record)) return
    cleanUp.retryAt = this.#parts.now()
    this.#lifecycle.writer.writeRun(cleanUp)
    this.#lifecycle.settle(record)
  }
}

/** The rollback of a failed run has just been tried. The cleanup of a cancelled run waits for the cancelled attempt. */
function startDelayMs(cancelled: CancelledRun | undefined): number {
  if (cancelled === undefined) return CLEANUP_RETRY.baseMs
  return cancelled.attempt === undefined ? 0 : CLEANUP_WAIT_MS
}

export function mayNeedCleanUp({ record }: LiveRun): boolean {
  const { policy, extras } = record.definition
  // The workflow of the `on` option has no compensations.
  return policy.guarantee !== 'at-most-once' && policy.on === undefined && extras?.cleansUp === undefined
}

export function cleanUpDefinition(run: LiveRun, at: number, rollbackId?: string): Uint8Array {
  const { id: task, life, firstLife, definition } = run.record
  const original = definition.extras?.cleansUp ?? { task, life, firstLife, instant: run.instant }
  return encodeCleanUp(definition, original, at, rollbackId)
}

interface CleanUpSource
  extends Partial<Pick<Definition, 'tenant' | 'meta'>>,
    Pick<Definition, 'name' | 'hasPayload' | 'payload'> {
  readonly policy: Pick<Definition['policy'], 'guarantee' | 'priority' | 'label'>
}

/** Encodes a cleanup task with the handler and payload of `definition`. */
export function encodeCleanUp(
  definition: CleanUpSource,
  run: RunIdentity,
  at: number,
  rollbackId?: string,
): Uint8Array {
  const { task, life, firstLife, instant } = run
  const runId = runIdOf(task, life, firstLife, instant)
  const id = rollbackId ?? cleanUpIdOf(task, runId)
  const { guarantee, priority, label } = definition.policy
  const policy = policyText({ guarantee, priority, label, retry: CLEANUP_RETRY })
  const now = Math.floor(at)
  const out = new ByteWriter(512)
  const input = {
    id,
    name: definition.name,
    isGenerated: false,
    ifAbsent: true,
    keyTtlMs: 0,
    madeAt: now,
    schedule: { kind: 'at', at: now },
    policyText: definition.tenant === undefined ? policy : withTenant(policy, definition.tenant),
    meta: definition.meta,
    payload: definition.hasPayload ? utf8Of(definition.payload) : undefined,
    extras: { cleansUp: { task, life, firstLife, instant } },
  } as const
  writeDefinition(out, input, callerIdOfRun(`${rollbackId ?? runId} clean-up`), 1)
  return out.take()
}

/** True for the entries that a clean-up accepts after the cancel. */
export function isCompleted({ kind, state }: StepEntry): boolean {
  return state === 'done' && kind !== 'message'
}

export function isBeginEntry({ kind, key }: StepEntry): boolean {
  return kind === 'begin' && key === ''
}

export function stepsOf(generation: number, entries: readonly StepEntry[]): Steps {
  const steps = new Steps()
  steps.generation = generation
  for (const entry of entries) steps.take(entry)
  return steps
}

/** Returns true if the run is a cleanup and none of its compensations failed. */
export function isCleanedUp({ record, steps }: LiveRun): boolean {
  if (record.definition.extras?.cleansUp === undefined) return false
  return ![...(steps?.values() ?? [])].some(({ kind, state }) => kind === 'undo' && state === 'failed')
}
