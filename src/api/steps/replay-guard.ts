/**
 * Blocks a run whose handler no longer matches its recorded steps, before any new side effect. This state is called a
 * hold. A hold uses no attempt and triggers no compensation. It is rechecked periodically and when a worker registers a
 * new handler. The handler that caused the hold is not invoked again.
 *
 * Invariant: an unchanged handler is never blocked, wherever an attempt was interrupted. One parallel branch may reach
 * a new step before the others have replayed theirs. The new step therefore waits, for a time based on the handler's
 * observed work outside of steps. Tested by test/testing/steps/steps-held.slow.test.ts and the simulator.
 */

import type { StepEntry, StepKind } from '../../model/task/steps/entries.ts'
import { parseStepKey, stepDisplayName } from '../../model/task/steps/keys.ts'
import {
  droppedStepNoteKey,
  NOTE,
  noteEntry,
  noteOf,
  type ReplayMismatch,
  replayMismatchNote,
} from '../../model/task/steps/notes.ts'
import type { Timer } from '../../ports/clock.ts'
import type { StepHistory } from './replayed-steps.ts'
import type { StepLog } from './step-log.ts'
import { NEVER_SETTLES, type StepsAttempt, type StepsHost } from './step-options.ts'
import type { Waits } from './waits.ts'

interface ReplayGuardParts {
  readonly host: Pick<StepsHost, 'now' | 'defer' | 'setTimer' | 'edition' | 'source' | 'handlerVersion'>
  readonly attempt: StepsAttempt
  readonly log: StepLog
  readonly history: StepHistory
  readonly waits: Waits
  /** Captures the current call stack. The returned function reads the sources of its functions, which is slow. */
  captureSources(): () => readonly string[]
}

export type HoldReason = Pick<
  ReplayMismatch,
  'why' | 'at' | 'left' | 'count' | 'version' | 'isDoubtful' | 'isShared'
>

/** Bounds on how long a new step waits for recorded steps to be replayed. The run occupies a worker slot meanwhile. */
const BRANCH_WAIT_MS_MIN = 1000
const BRANCH_WAIT_MS_MAX = 60_000
/**
 * A blocked run is rechecked after a tenth of the time it has been blocked, within these bounds. The maximum is below
 * the due loader's lookahead, so that a starting node finds every blocked run (engine/runs/steps/held-runs.ts).
 */
const RECHECK_MS_MIN = 5000
const RECHECK_MS_MAX = 50_000
/**
 * Limits on what a blocked run stores: the IDs of the handler registrations that could not replay it, and the names of
 * the steps that were not replayed.
 */
const STORED_REGISTRATION_IDS_MAX = 16
const REPORTED_STEP_NAMES_MAX = 5

export class ReplayGuard {
  readonly #parts: ReplayGuardParts
  /** Why the run was blocked before this attempt began, or undefined if it was not blocked. */
  readonly #previousBlock: ReplayMismatch | undefined
  /** True if the user retried the run with `ignoreStepChanges`. */
  readonly ignoresStepChanges: boolean
  /** The number of new steps that are waiting for recorded steps to be replayed. */
  #waitingStepCount = 0
  #isCheckScheduled = false
  /** True if the run will be blocked as soon as no step is in flight. No further call may start or return. */
  isBlocking = false

  constructor(parts: ReplayGuardParts) {
    this.#parts = parts
    this.#previousBlock = noteOf<ReplayMismatch>(parts.log.steps, NOTE.hold)
    this.ignoresStepChanges = noteOf(parts.log.steps, NOTE.asItIs) === true
  }

  /** Called before the handler is invoked. Returns false if the run is blocked instead. */
  allowsInvocation(): boolean {
    const { host, log } = this.#parts
    const { steps } = log
    const before = this.#previousBlock
    if (before?.by.includes(host.edition) === true && before.why !== 'pieces' && !this.ignoresStepChanges)
      return this.hold(before)
    if (before !== undefined) log.append(replayMismatchNote(steps, undefined))
    if (this.ignoresStepChanges) log.append(noteEntry(steps, NOTE.asItIs, undefined))
    const { version } = steps
    const older = droppedStepNoteKey({ kind: 'begin', key: '' })
    if (version <= host.handlerVersion || noteOf(steps, older) === true) return true
    if (!this.ignoresStepChanges) return this.hold({ why: 'version', at: '', left: [], count: 0, version })
    log.append(noteEntry(steps, older, true))
    return true
  }

  /** Blocks the run and suspends the handler immediately. */
  hold(reason: HoldReason): false {
    this.#parts.waits.suspendBlocked(this.#createBlockedEntry(reason))
    return false
  }

  /** With `ignoreStepChanges`, records that the run continues without these entries, and returns true. */
  dropIfIgnored(entries: readonly StepEntry[]): boolean {
    if (!this.ignoresStepChanges) return false
    const { log, history } = this.#parts
    for (const entry of entries) {
      log.append(noteEntry(log.steps, droppedStepNoteKey(entry), true))
      history.unreplayed.delete(entry.kind, entry.key)
    }
    return true
  }

  /**
   * Starts a step or wait that has no stored entry. The call could be a renamed step that already ran, so it first
   * waits until the handler has replayed all stored steps that it might replace. If that does not happen, the run is
   * blocked.
   */
  guardNewCall<T>(kind: StepKind, name: string, begin: () => Promise<T>): Promise<T> {
    const { host, history, captureSources } = this.#parts
    const candidates = history.unreplayed.replacedBy(kind, name, [host.source])
    if (candidates.length === 0) return begin()
    // The registered handler may only wrap the real workflow, so also search the source of the calling functions. That
    // is slow, so it is skipped if parallel branches replay the missing steps in this turn.
    const sources = captureSources()
    let sets: typeof candidates | undefined
    const replaced = (): typeof candidates => (sets ??= history.unreplayed.replacedBy(kind, name, sources()))
    const left = (): StepEntry[] => replaced().flatMap(set => [...set])
    if (this.ignoresStepChanges && this.dropIfIgnored(left())) return begin()
    const isFree = (): boolean =>
      candidates.every(({ size }) => size === 0) || replaced().every(({ size }) => size === 0)
    return this.#startOrBlockRun(isFree, () => createHoldReason('step', name, left()), begin)
  }

  /**
   * Blocks the run because, after a code change, it is unclear which call a stored sleep or wait belongs to. Steps in
   * flight finish first.
   */
  holdAsAmbiguous(entry: StepEntry): Promise<never> {
    return this.#startOrBlockRun(
      () => false,
      () => ambiguousHoldReason(entry),
      () => NEVER_SETTLES,
    )
  }

  /** Blocks the run because parallel calls with this name cannot be distinguished. Steps in flight finish first. */
  holdAsShared(name: string): void {
    const { attempt, waits } = this.#parts
    this.isBlocking = true
    waits.clear()
    attempt.whenIdle(() => {
      if (!attempt.hasEnded) this.hold({ why: 'step', at: name, left: [name], count: 1, isShared: true })
    })
  }

  /** How long a parallel branch may take to request its stored steps, ms. */
  get branchWaitMs(): number {
    const slowMs = noteOf<number>(this.#parts.log.steps, NOTE.slow) ?? 0
    return Math.min(BRANCH_WAIT_MS_MAX, BRANCH_WAIT_MS_MIN + 4 * slowMs)
  }

  /** Like `guardNewCall`, for child tasks. `left` counts the recorded children that the new tasks would replace. */
  guardNewChildren<T>(name: string, left: () => number, begin: () => Promise<T>): Promise<T> {
    if (this.ignoresStepChanges || left() === 0) return begin()
    const reason = (): HoldReason => ({ why: 'tasks', at: name, left: [], count: left() })
    return this.#startOrBlockRun(() => left() === 0, reason, begin)
  }

  /** Rechecks the waiting steps after the handler has made a call, which may have replayed an entry. */
  onCall(): void {
    if (this.#waitingStepCount === 0 || this.#isCheckScheduled) return
    this.#isCheckScheduled = true
    this.#parts.host.defer(() => {
      this.#isCheckScheduled = false
      this.#parts.waits.poll()
    })
  }

  #startOrBlockRun<T>(isFree: () => boolean, reason: () => HoldReason, begin: () => Promise<T>): Promise<T> {
    const { host, attempt, log, waits } = this.#parts
    let timer: Timer | undefined
    const end = (): void => {
      if (timer === undefined) return
      timer.cancel()
      timer = undefined
      attempt.endWork()
    }
    attempt.beginWork()
    timer = host.setTimer(this.branchWaitMs, end)
    this.#waitingStepCount++
    return new Promise((resolve, reject) => {
      // Attach `begin` here, so that it runs in the async context of the handler.
      const start = Promise.withResolvers<void>()
      start.promise.then(begin).then(resolve, reject)
      const tryStart = (): boolean => {
        if (!isFree()) return false
        this.#waitingStepCount--
        // Start in a microtask, because `begin` may add a wait while the waits are being iterated.
        attempt.beginWork()
        start.resolve()
        host.defer(() => attempt.endWork())
        end()
        return true
      }
      waits.add(replayMismatchNote(log.steps, undefined), tryStart, () => [
        this.#createBlockedEntry(reason()),
      ])
    })
  }

  #createBlockedEntry({ why, at, left, count, version, isDoubtful, isShared }: HoldReason): StepEntry {
    const { host, log } = this.#parts
    const now = host.now()
    const { since = Math.floor(now), by = [] } = this.#previousBlock ?? {}
    const editions = [...new Set([...by, host.edition])].slice(-STORED_REGISTRATION_IDS_MAX)
    const hold: ReplayMismatch = {
      why,
      at,
      left,
      count,
      ...(version === undefined ? {} : { version }),
      isDoubtful,
      isShared,
      since,
      by: editions,
    }
    const ms = Math.min(RECHECK_MS_MAX, Math.max(RECHECK_MS_MIN, (now - since) / 10))
    // Round the time, so that runs blocked by the same deploy are rechecked together.
    const grid = ms === RECHECK_MS_MAX ? RECHECK_MS_MAX / 2 : RECHECK_MS_MIN / 2
    return replayMismatchNote(log.steps, hold, Math.floor((now + ms) / grid) * grid)
  }
}

export function ambiguousHoldReason(entry: StepEntry): HoldReason {
  return { ...createHoldReason('step', parseStepKey(entry.key)[0], [entry]), isDoubtful: true }
}

export function createHoldReason(
  why: ReplayMismatch['why'],
  at: string,
  entries: readonly StepEntry[],
): HoldReason {
  const first = entries.toSorted((a, b) => a.order - b.order).slice(0, REPORTED_STEP_NAMES_MAX)
  return { why, at, left: first.map(stepDisplayName), count: entries.length }
}
