/**
 * Clean-ups: a cancel ends its run at once, and the id is free again. So the last entry of its handler (api/steps/clean-up.ts) is a task of its
 * own, with a copy of the steps, in the same range and the same commit as the cancel. Its steps have a `failure`, so also a worker of an
 * earlier version only undoes them.
 *
 * Invariant: it does not begin while the cancelled attempt is in a step here, and it has that step: else a charge that ended a moment
 * after the cancel would stay. Noticed by: test/testing/steps-cancelled.test.ts.
 */

import { ByteWriter, utf8Of } from '../../../lib/bytes.ts'
import { writeDefinition } from '../../../model/task/definition.ts'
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
import type { LifecycleParts, StepLifecycle } from '../lifecycle-parts.ts'
import { type LiveRecord, LiveRun } from '../live-run.ts'
import type { Pieces } from './pieces.ts'

/** What is known of a run that is being cancelled, until its attempt has ended. */
interface Cancelled {
  readonly reason: AbortReason
  /** `here`: its attempt is with a worker of this node, which will say when it has ended. `elsewhere`: nobody will. */
  attempt: 'here' | 'elsewhere' | undefined
  cleanUp: LiveRun | undefined
}

/** So long a clean-up waits for an attempt of which nobody tells it, ms. */
const PATIENCE_MS = 60_000

export class CleanUps {
  readonly #lifecycle: StepLifecycle
  readonly #parts: Pick<LifecycleParts, 'now' | 'ownsTask' | 'followUp' | 'together'>
  readonly #pieces: Pieces
  readonly #cancelled = new WeakMap<LiveRun, Cancelled>()
  /** By the id of its clean-up: a run whose cancel is being written. */
  readonly #coming = new Map<string, { readonly run: LiveRun; readonly steps: Steps }>()
  /** Clean-ups whose attempts are here still. */
  readonly #early = new WeakSet<LiveRun>()

  constructor(lifecycle: StepLifecycle, parts: LifecycleParts, pieces: Pieces) {
    this.#lifecycle = lifecycle
    this.#parts = parts
    this.#pieces = pieces
  }

  /** The run is about to be cancelled. */
  cancels(run: LiveRun, reason: AbortReason, attempt: Cancelled['attempt']): void {
    const { policy, extras } = run.record.definition
    if (policy.guarantee === 'at-most-once' || extras?.cleansUp !== undefined) return
    if (attempt === 'here' || run.steps !== undefined)
      this.#cancelled.set(run, { reason, attempt, cleanUp: undefined })
  }

  /** The definition of the clean-up of a run that was cancelled; none if its handler has no steps. */
  definitionOf(run: LiveRun, steps = run.steps): Uint8Array[] {
    if (!this.#cancelled.has(run) || steps === undefined || steps.version === 0) return []
    const { id: task, life, firstLife, definition } = run.record
    const { instant } = run
    const runId = runIdOf(task, life, firstLife, instant)
    const id = cleanUpIdOf(task, runId)
    const { guarantee, priority, label } = definition.policy
    const policy = policyText({ guarantee, priority, label })
    const now = Math.floor(this.#parts.now())
    const out = new ByteWriter(512)
    const input = {
      ...{ id, name: definition.name, isGenerated: false, ifAbsent: true, keyTtlMs: 0, madeAt: now },
      schedule: { kind: 'at', at: now },
      policyText: definition.tenant === undefined ? policy : withTenant(policy, definition.tenant),
      payload: definition.hasPayload ? utf8Of(definition.payload) : undefined,
      extras: { cleansUp: { task, life, firstLife, instant } },
    } as const
    writeDefinition(out, input, callerOf(`${runId} clean-up`), 1)
    this.#coming.set(id, { run, steps })
    return [out.take()]
  }

  /** The task of a clean-up has been made: it gets its run. */
  begin(record: LiveRecord): void {
    const { run: former, steps: kept } = this.#coming.get(record.id) ?? {}
    this.#coming.delete(record.id)
    const cancelled = former && this.#cancelled.get(former)
    if (cancelled === undefined || kept === undefined) return this.#lifecycle.drop(record)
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
    this.#lifecycle.writeRun(run)
    this.#lifecycle.settle(record)
  }

  /** True if the cancelled attempt is in its handler still: the clean-up is put off. */
  putsOff(run: LiveRun): boolean {
    if (!this.#early.has(run)) return false
    run.retryAt = this.#parts.now() + PATIENCE_MS
    this.#lifecycle.writeRun(run)
    return true
  }

  /** The handler of a cancelled run has done these since. */
  saidLate(run: LiveRun, generation: number, entries: readonly StepEntry[]): void {
    const { ownsTask, together, followUp } = this.#parts
    const cancelled = this.#cancelled.get(run)
    if (cancelled?.attempt !== 'here' || !ownsTask(run.record)) return
    if (cancelled.cleanUp === undefined) {
      // It was in its first step.
      const steps = new Steps()
      steps.generation = generation
      for (const entry of entries) if (entry.kind === 'begin' && entry.key === '') steps.take(entry)
      const { range } = run.record
      for (const definition of this.definitionOf(run, steps))
        together(run.record, () => followUp(definition, range))
    }
    if (cancelled.cleanUp !== undefined) this.addSteps(cancelled.cleanUp, generation, entries)
  }

  /** Adds steps that have ended after the cancel. */
  addSteps(cleanUp: LiveRun, generation: number, entries: readonly StepEntry[]): void {
    if (cleanUp.steps?.generation !== generation || cleanUp.record.gone) return
    for (const entry of entries)
      if (entry.state === 'done' && entry.kind !== 'message') this.#pieces.add(cleanUp, cleanUp.steps, entry)
    this.#lifecycle.writeRun(cleanUp)
  }

  /** An attempt that no longer counts has left its worker. */
  attemptEnded(run: LiveRun): void {
    const { cleanUp } = this.#cancelled.get(run) ?? {}
    this.#cancelled.delete(run)
    if (cleanUp === undefined) return
    const { record } = cleanUp
    this.#early.delete(cleanUp)
    record.pins--
    if (record.gone || cleanUp.state !== 'waiting' || !this.#parts.ownsTask(record)) return
    cleanUp.retryAt = this.#parts.now()
    this.#lifecycle.writeRun(cleanUp)
    this.#lifecycle.settle(record)
  }
}

/** The run is a clean-up, and has undone all that it had to. */
export function isCleanedUp({ record, steps }: LiveRun): boolean {
  if (record.definition.extras?.cleansUp === undefined) return false
  return ![...(steps?.values() ?? [])].some(({ kind, state }) => kind === 'undo' && state === 'failed')
}
