/**
 * Matches each call of a handler to its stored entry, and delays or blocks a call that could get the entry of another
 * call. docs/internals/replay.md has the rules.
 */

import type { StepKind } from '../../model/task/steps/entries.ts'
import { droppedStepNoteKey, NOTE, noteEntry, noteOf } from '../../model/task/steps/notes.ts'
import type { WorkflowAttempt } from './attempt.ts'
import { CallOrder, type TrackedCall } from './call-order.ts'
import { CallSite } from './call-site.ts'
import type { ReplayGuard } from './replay-guard.ts'
import type { StepHistory, StepLookup } from './replayed-steps.ts'
import { RivalSleeps } from './rival-sleeps.ts'
import { SharedNames } from './shared-names.ts'
import type { StepLog } from './step-log.ts'
import { NEVER_SETTLES, type StepsHost } from './step-options.ts'
import type { ParsedWait } from './wait-calls.ts'
import { WaitIdentity } from './wait-identity.ts'
import type { Waits } from './waits.ts'

interface CallMatcherParts {
  readonly host: StepsHost
  readonly attempt: WorkflowAttempt
  readonly log: StepLog
  readonly history: StepHistory
  readonly waits: Waits
}

/** A gap this long between a result and the next call means that the handler did work outside of steps. */
const NON_STEP_WORK_THRESHOLD_MS = 20

export class CallMatcher {
  /**
   * True if only call order identifies the current step, which may run in a limiter's slot that a failure has freed. The
   * next attempt would have another order, so the step does not start if the handler fails.
   */
  isCallAnonymous = false
  readonly #parts: CallMatcherParts
  readonly #site: CallSite
  /** Undefined unless the invocation is a replay. */
  readonly #guard: ReplayGuard | undefined
  readonly #invokedAt: number
  #lazyRivalSleeps: RivalSleeps | undefined
  #lazyLoopSite: CallSite | undefined
  #lazySharedNames: SharedNames | undefined
  #lazyWaitIdentity: WaitIdentity | undefined

  constructor(parts: CallMatcherParts, site: CallSite, guard: ReplayGuard | undefined) {
    this.#parts = parts
    this.#site = site
    this.#guard = guard
    this.#invokedAt = parts.waits.lastResultAt
  }

  /** Registers the start of a call. Must be called synchronously from the handler's code. */
  enter(site = this.#site): void {
    site.enter()
    if (this.#guard === undefined || !site.numbers.hasRivalSleeps || this.#parts.attempt.isStopping) return
    // A sleep may arrive late, and may then be delayed for as long again.
    this.#lazyRivalSleeps ??= new RivalSleeps(this.#parts, 2 * this.#guard.branchWaitMs)
  }

  /** Makes a call within a loop item. `name` and `was` include the item's scope. */
  callInLoop<T>(
    kind: StepKind,
    name: string,
    was: readonly string[],
    start: (lookup: StepLookup) => Promise<T>,
  ): Promise<T> {
    const site = this.loopSite
    const call = (): Promise<T> => {
      const lookup = this.#parts.history.lookUp(kind, name, '', was)
      return site.order.track({ kind, ...lookup, added: false }, start({ ...lookup, isNew: false }))
    }
    return this.callInParallelBranch(kind, name, '', call, site)
  }

  /**
   * Makes a workflow call from a parallel branch. If the stored result for this name may belong to a slower branch, the
   * call is delayed so that the other branch can claim the result first.
   */
  callInParallelBranch<T>(
    kind: StepKind,
    name: string,
    label: string,
    call: () => Promise<T>,
    site = this.#site,
    isUnclear?: () => boolean,
  ): Promise<T> {
    this.enter(site)
    // A replay could not recognise this branch, so its call is left to the next attempt.
    if (this.#parts.log.hasHandlerFailed && site.numbers.lacksOuterBranch) return NEVER_SETTLES
    const followsFailure = this.#parts.log.mayFail || !site.origin.isAwaited
    this.isCallAnonymous =
      kind === 'step' && followsFailure && site.isAnonymous(site.numbers.seriesOf(kind, name))
    // A rollback needs the call, because it may have an `undo` function or be the rival of a call that has one.
    if (this.isCallAnonymous && this.#parts.log.hasHandlerFailed && !this.#parts.log.steps.isCompensating)
      return NEVER_SETTLES
    if (this.#guard === undefined && !site.mayVary) return call()
    const series = site.numbers.seriesOf(kind, name, label)
    const admit = (): Promise<T> => {
      if (this.isBlocking) return NEVER_SETTLES
      // Outside of loops, rival-sleeps.ts tells sleeps apart.
      const isExempt = (kind === 'sleep' && site === this.#site) || this.#parts.attempt.isAborted
      return isExempt || this.#sharedNames.admits(site, series) ? call() : NEVER_SETTLES
    }
    if (this.#guard === undefined) return admit()
    // A call after outside work would have recorded its index, so an entry without an index probably has another owner.
    const mayBeEarly = site.followsOutsideWork && site.numbers.lacksBranch(series)
    if (!(mayBeEarly || site.numbers.isAmbiguous(series) || isUnclear?.())) return admit()
    const { branchWaitMs: patienceMs } = this.#guard
    const deadline = this.#invokedAt + patienceMs + (this.#lazySharedNames?.probedMs ?? 0)
    const ms = Math.min(patienceMs, Math.ceil(deadline - this.#parts.host.now()))
    if (ms <= 0) return admit()
    const resume = site.suspend()
    const isAnonymous = this.isCallAnonymous
    this.#parts.attempt.beginWork()
    site.order.clock.pause()
    return new Promise<void>(resolve => this.#parts.host.setTimer(ms, resolve)).then(() => {
      this.#parts.host.defer(() => this.#parts.attempt.endWork())
      resume()
      this.isCallAnonymous = isAnonymous
      site.order.clock.resume()
      this.#parts.waits.onResultDelivered()
      return this.#parts.attempt.hasEnded ? NEVER_SETTLES : admit()
    })
  }

  /**
   * Finds the stored entry of a sleep or wait and starts the call with it. Entries whose calls a deploy has removed are
   * skipped, and an ambiguous match blocks the run.
   */
  matchAndStartWait<T>(call: ParsedWait, start: (lookup: StepLookup) => Promise<T>): Promise<T> {
    const { kind, name, label, was, added } = call
    const identity = this.waitIdentity
    // Skip the check for code changes if the wait has a `name` option, which identifies it reliably, or if the run is
    // aborted or compensating.
    const guard = label !== '' || this.#parts.attempt.isStopping ? undefined : this.#guard
    const site = this.#site
    const matchRival = (): number | string | undefined =>
      kind === 'sleep' ? this.#lazyRivalSleeps?.match(call, site) : undefined
    const match = (): Promise<T> => {
      const displaced = guard && identity.findEntryTakenByInsertedCall(call)
      if (guard && displaced) {
        if (!guard.ignoresStepChanges) return guard.holdAsAmbiguous(displaced)
        identity.reassign(displaced)
      }
      for (;;) {
        const rival = matchRival()
        if (typeof rival === 'number') site.numbers.seriesOf(kind, name).claimed = rival
        const lookup = this.lookUp(kind, name, label, was)
        const { key, known } = lookup
        if (kind === 'sleep') this.#lazyRivalSleeps?.onReached(key)
        const isSkipped = label === '' && this.#guard !== undefined && identity.isSkipped({ kind, key })
        const verdict = isSkipped ? 'removed' : guard && known ? identity.verify(call, known) : 'same'
        if (verdict === 'same') {
          if (label === '') identity.accept(call, lookup)
          return this.trackCall({ kind, key, known, added }, () => start(lookup))
        }
        if (verdict === 'doubtful' && guard && known && !guard.ignoresStepChanges)
          return guard.holdAsAmbiguous(known)
        identity.skip({ kind, key })
        if (known !== undefined) this.#parts.history.skip(known)
      }
    }
    return this.callInParallelBranch(kind, name, label, match, site, () => matchRival() === 'unclear')
  }

  trackCall<T>(call: TrackedCall, start: () => Promise<T>): Promise<T> {
    if (this.#guard !== undefined) this.waitIdentity.recordCall(call)
    return this.#site.order.track(call, start())
  }

  lookUp(kind: StepKind, name: string, label?: string, was?: readonly string[]): StepLookup {
    const lookup = this.#parts.history.lookUp(kind, name, label, was)
    const { steps } = this.#parts.log
    const { known } = lookup
    if (known !== undefined && noteOf(steps, droppedStepNoteKey(known)) === true)
      this.#parts.log.append(noteEntry(steps, droppedStepNoteKey(known), undefined))
    if (kind !== 'sleep') this.#parts.log.trackCall(kind, lookup.key, known === undefined)
    this.recordCallTiming()
    return lookup
  }

  /**
   * Records how long the handler works between calls. Later replays use this to decide how long to wait for parallel
   * branches.
   */
  recordCallTiming(): void {
    this.#guard?.onCall()
    if (this.#parts.host.now() - this.#parts.waits.lastResultAt < NON_STEP_WORK_THRESHOLD_MS) return
    const { steps } = this.#parts.log
    const ms = Math.ceil(this.#site.order.clock.ms)
    if (ms > 2 * (noteOf<number>(steps, NOTE.slow) ?? 0))
      this.#parts.log.append(noteEntry(steps, NOTE.slow, ms))
  }

  startUnlessCodeChanged<T>(
    kind: StepKind,
    name: string,
    { isNew }: StepLookup,
    added: boolean,
    begin: () => Promise<T>,
  ): Promise<T> {
    const isFree = this.#guard === undefined || !isNew || added || this.#parts.attempt.isStopping
    return isFree ? begin() : this.#guard.guardNewCall(kind, name, begin)
  }

  get isBlocking(): boolean {
    return this.#guard?.isBlocking === true || this.#lazySharedNames?.hasInconclusiveProbe === true
  }

  get waitIdentity(): WaitIdentity {
    this.#lazyWaitIdentity ??= new WaitIdentity({
      ...this.#parts,
      order: this.#site.order,
      sleepSource: () => this.#site.sleepSource(),
    })
    return this.#lazyWaitIdentity
  }

  /** Locates the steps inside loops, whose results must not count as the predecessors of sleeps. */
  get loopSite(): CallSite {
    this.#lazyLoopSite ??= new CallSite(
      this.#parts.host,
      this.#site.numbers,
      new CallOrder(this.#site.order.clock, () => undefined),
      false,
    )
    return this.#lazyLoopSite
  }

  get #sharedNames(): SharedNames {
    this.#lazySharedNames ??= new SharedNames({
      ...this.#parts,
      guard: this.#guard,
      clock: this.#site.order.clock,
    })
    return this.#lazySharedNames
  }
}
