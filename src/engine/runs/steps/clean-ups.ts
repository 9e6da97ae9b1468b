/**
 * Clean-ups: a cancel ends its run at once, and the id is free again. So the last entry of its handler (api/steps/clean-up.ts) is a task of its
 * own, with a copy of the steps, in the same range and the same commit as the cancel. Its steps have a `failure`, so also a worker of an
 * earlier version only undoes them.
 *
 * Invariant: it does not begin while the cancelled attempt is in a step here, and it has that step: else a charge that ended a moment
 * after the cancel would stay. Noticed by: test/testing/steps-cancelled.test.ts.
 */

import { ByteReader, ByteWriter, utf8Of } from '../../../lib/bytes.ts'
import { definitionIdOf, writeDefinition } from '../../../model/task/definition.ts'
import { callerOf, cleanUpIdOf } from '../../../model/task/derived-ids.ts'
import { runIdOf } from '../../../model/task/ids.ts'
import { policyText } from '../../../model/task/policy.ts'
import { withTenant } from '../../../model/task/policy-text.ts'
import { NEVER } from '../../../model/task/record.ts'
import { ASKED, jsonBody, STEP_ENTRY, type StepEntry } from '../../../model/task/steps/entries.ts'
import { NOTE, noted } from '../../../model/task/steps/notes.ts'
import { Steps } from '../../../model/task/steps.ts'
import { openRun } from '../../../model/task/transitions.ts'
import { ABORT_TEXT, type AbortReason } from '../../../model/wire/worker-protocol.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import type { RunContext } from '../lifecycle/host.ts'
import { type LiveRecord, LiveRun } from '../live-run.ts'
import type { OwnedTask } from '../ownership.ts'
import type { Pieces } from './pieces.ts'

/** What is known of a run that is being cancelled, until its attempt has ended. */
interface Cancelled {
  readonly reason: AbortReason
  /** `here`: its attempt is with a worker of this node, which will say when it has ended. `elsewhere`: nobody will. */
  attempt: 'here' | 'elsewhere' | undefined
  cleanUp: LiveRun | undefined
}

/** So long a clean-up waits for an attempt of which nobody tells it, ms. */
export const PATIENCE_MS = 60_000

export class CleanUps {
  readonly #lifecycle: FeatureLifecycle
  readonly #parts: RunContext
  readonly #pieces: Pieces
  readonly #cancelled = new WeakMap<LiveRun, Cancelled>()
  /** By the id of its clean-up: a run whose cancel is being written. */
  readonly #coming = new Map<string, { readonly cancelled: Cancelled; readonly steps: Steps }>()
  /** Steps that another node has reported for an open run (remote-steps.ts). */
  readonly #expected = new WeakMap<LiveRun, Steps>()
  /** Clean-ups whose attempts are here still. */
  readonly #early = new WeakSet<LiveRun>()

  constructor(lifecycle: FeatureLifecycle, parts: RunContext, pieces: Pieces) {
    this.#lifecycle = lifecycle
    this.#parts = parts
    this.#pieces = pieces
  }

  /** The run is about to be cancelled. */
  cancels(run: LiveRun, reason: AbortReason, attempt: Cancelled['attempt']): void {
    if (!mayNeedCleanUp(run)) return
    const expected = this.#expected.get(run)
    if (expected?.generation === (run.steps?.generation ?? 0)) {
      run.steps ??= new Steps()
      this.#addCompleted(run, run.steps, expected.values())
    }
    if (attempt === 'here' || run.steps !== undefined)
      this.#cancelled.set(run, { reason, attempt, cleanUp: undefined })
  }

  /** The definition of the clean-up of a run that was cancelled; none if its handler has no steps. */
  definitionOf(run: LiveRun, steps = run.steps): Uint8Array[] {
    const cancelled = this.#cancelled.get(run)
    if (cancelled === undefined || steps === undefined || steps.version === 0) return []
    const definition = cleanUpDefinition(run, this.#parts.now())
    this.#coming.set(definitionIdOf(new ByteReader(definition)), { cancelled, steps })
    return [definition]
  }

  /** Creates the clean-up of a run that was cancelled while its first step was executing at another node. */
  createLate(
    task: OwnedTask,
    definition: Uint8Array,
    generation: number,
    entries: readonly StepEntry[],
  ): void {
    const id = definitionIdOf(new ByteReader(definition))
    const cancelled: Cancelled = { reason: 'cancelled', attempt: 'elsewhere', cleanUp: undefined }
    this.#coming.set(id, { cancelled, steps: stepsOf(generation, entries) })
    this.#parts.commitLog().together(task, () => this.#parts.host.followUps.followUp(definition, task.range))
    this.#coming.delete(id)
  }

  /** Remembers steps that another node has completed, in case the run is cancelled before replication delivers them. */
  expect(run: LiveRun, generation: number, entries: readonly StepEntry[]): void {
    const earlier = this.#expected.get(run)
    const all = earlier?.generation === generation ? [...earlier.values(), ...entries] : entries
    const missing = all.filter(({ kind, key }) => run.steps?.get(kind, key)?.state !== 'done')
    this.#expected.set(run, stepsOf(generation, missing))
  }

  /** True if this node has cancelled the run during a local attempt, and still owns the task. */
  awaitsAttempt(run: LiveRun): boolean {
    return this.#cancelled.get(run)?.attempt === 'here' && this.#parts.ownership().ownsTask(run.record)
  }

  /** The task of a clean-up has been made: it gets its run. */
  begin(record: LiveRecord): void {
    const { cancelled, steps: kept } = this.#coming.get(record.id) ?? {}
    this.#coming.delete(record.id)
    if (cancelled === undefined || kept === undefined) return this.#lifecycle.expiry.drop(record)
    const now = this.#parts.now()
    const steps = new Steps()
    steps.generation = kept.generation
    for (const entry of kept.values())
      if (entry.state !== 'open' && entry.kind !== 'message' && entry.kind !== 'failure') steps.add(entry)
    const body = jsonBody({ name: 'CarillonError', code: 'ABORTED', message: ABORT_TEXT[cancelled.reason] })
    steps.add({ ...STEP_ENTRY, kind: 'failure', key: '', state: 'done', at: now, body })
    steps.add(noted(steps, NOTE.cleanUp, true))
    if (kept.open().some(({ kind }) => ASKED.includes(kind))) steps.add(noted(steps, NOTE.waited, true))
    const run = new LiveRun(record, record.nextAt, false)
    openRun(record, run, NEVER)
    const retryAt = cancelled.attempt === undefined ? now : now + PATIENCE_MS
    Object.assign(run, { steps, state: 'waiting', startedAt: now, retryAt })
    if (cancelled.attempt === 'here') {
      cancelled.cleanUp = run
      record.pins++
      this.#early.add(run)
    }
    this.#lifecycle.writer.writeRun(run)
    this.#lifecycle.settle(record)
  }

  /** True if the cancelled attempt is in its handler still: the clean-up is put off. */
  putsOff(run: LiveRun): boolean {
    if (!this.#early.has(run)) return false
    run.retryAt = this.#parts.now() + PATIENCE_MS
    this.#lifecycle.writer.writeRun(run)
    return true
  }

  /** The handler of a cancelled run has done these since. */
  saidLate(run: LiveRun, generation: number, entries: readonly StepEntry[]): void {
    const { ownership, commitLog, host } = this.#parts
    const cancelled = this.#cancelled.get(run)
    if (cancelled?.attempt !== 'here' || !ownership().ownsTask(run.record)) return
    if (cancelled.cleanUp === undefined) {
      // It was in its first step.
      const steps = stepsOf(generation, entries.filter(isBeginning))
      const { range } = run.record
      for (const definition of this.definitionOf(run, steps))
        commitLog().together(run.record, () => host.followUps.followUp(definition, range))
    }
    if (cancelled.cleanUp !== undefined) this.addSteps(cancelled.cleanUp, generation, entries)
  }

  /** Adds steps that have ended after the cancel. */
  addSteps(cleanUp: LiveRun, generation: number, entries: readonly StepEntry[]): void {
    if (cleanUp.steps?.generation !== generation || cleanUp.record.gone) return
    this.#addCompleted(cleanUp, cleanUp.steps, entries)
    this.#lifecycle.writer.writeRun(cleanUp)
  }

  /** A stored result is never replaced, because the entries may come from a superseded attempt. */
  #addCompleted(run: LiveRun, steps: Steps, entries: Iterable<StepEntry>): void {
    for (const entry of entries) {
      const hasResult = entry.kind !== 'begin' && steps.get(entry.kind, entry.key)?.state === 'done'
      if (isCompleted(entry) && !hasResult) this.#pieces.add(run, steps, entry)
    }
  }

  /** An attempt that no longer counts has left its worker. */
  attemptEnded(run: LiveRun): void {
    const { cleanUp } = this.#cancelled.get(run) ?? {}
    this.#cancelled.delete(run)
    if (cleanUp === undefined) return
    const { record } = cleanUp
    this.#early.delete(cleanUp)
    record.pins--
    if (record.gone || cleanUp.state !== 'waiting' || !this.#parts.ownership().ownsTask(record)) return
    cleanUp.retryAt = this.#parts.now()
    this.#lifecycle.writer.writeRun(cleanUp)
    this.#lifecycle.settle(record)
  }
}

export function mayNeedCleanUp({ record }: LiveRun): boolean {
  const { policy, extras } = record.definition
  return policy.guarantee !== 'at-most-once' && extras?.cleansUp === undefined
}

export function cleanUpDefinition(run: LiveRun, at: number): Uint8Array {
  const { id: task, life, firstLife, definition } = run.record
  const { instant } = run
  const runId = runIdOf(task, life, firstLife, instant)
  const id = cleanUpIdOf(task, runId)
  const { guarantee, priority, label } = definition.policy
  const policy = policyText({ guarantee, priority, label })
  const now = Math.floor(at)
  const out = new ByteWriter(512)
  const input = {
    ...{ id, name: definition.name, isGenerated: false, ifAbsent: true, keyTtlMs: 0, madeAt: now },
    schedule: { kind: 'at', at: now },
    policyText: definition.tenant === undefined ? policy : withTenant(policy, definition.tenant),
    payload: definition.hasPayload ? utf8Of(definition.payload) : undefined,
    extras: { cleansUp: { task, life, firstLife, instant } },
  } as const
  writeDefinition(out, input, callerOf(`${runId} clean-up`), 1)
  return out.take()
}

/** True for the entries that a clean-up accepts after the cancel. */
export function isCompleted({ kind, state }: StepEntry): boolean {
  return state === 'done' && kind !== 'message'
}

export function isBeginning({ kind, key }: StepEntry): boolean {
  return kind === 'begin' && key === ''
}

function stepsOf(generation: number, entries: readonly StepEntry[]): Steps {
  const steps = new Steps()
  steps.generation = generation
  for (const entry of entries) steps.take(entry)
  return steps
}

/** The run is a clean-up, and has undone all that it had to. */
export function isCleanedUp({ record, steps }: LiveRun): boolean {
  if (record.definition.extras?.cleansUp === undefined) return false
  return ![...(steps?.values() ?? [])].some(({ kind, state }) => kind === 'undo' && state === 'failed')
}
