/**
 * Implements the workflow methods for one invocation of a handler. A recorded call returns its stored result
 * (call-matcher.ts, replayed-steps.ts). A new call is executed (step-calls.ts, waits.ts, child-waits.ts), unless a
 * replay mismatch blocks the run (replay-guard.ts) or the run was cancelled (clean-up.ts).
 */

import { AsyncResource } from 'node:async_hooks'
import { CarillonError } from '../../errors.ts'
import { PAYLOAD_BYTES_MAX, serializeJson } from '../../model/task/json-value.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { invalid } from '../../model/task/options/schema.ts'
import type { Instant } from '../../model/task/schedule/instant.ts'
import { isChunked } from '../../model/task/steps/chunks.ts'
import { STEP_ENTRY_DEFAULTS, type StepEntry, type StepKind } from '../../model/task/steps/entries.ts'
import {
  nameOfKey,
  originalKeyOf,
  parseStepKey,
  stepDisplayName,
  stepKeyOf,
} from '../../model/task/steps/keys.ts'
import { isCleanUp, LOOP_NOTE_PREFIX, NOTE, noteOf } from '../../model/task/steps/notes.ts'
import { Steps } from '../../model/task/steps/steps.ts'
import { timedOutKeyOf } from '../../model/task/steps/timed-out.ts'
import { decodeStepUpdate } from '../../model/wire/steps.ts'
import { checkedCallOptions } from '../calls/call-options.ts'
import { WorkflowAttempt } from './attempt.ts'
import { CallMatcher } from './call-matcher.ts'
import { CallNumbers } from './call-numbers.ts'
import { CallOrder } from './call-order.ts'
import { CallPromise, CallUses } from './call-promise.ts'
import { CallSite } from './call-site.ts'
import { parseChildrenOptions } from './child-groups.ts'
import { ChildWaits } from './child-waits.ts'
import { ChunkFetcher } from './chunk-fetcher.ts'
import { CancellationCleanup } from './clean-up.ts'
import { Compensations } from './compensations.ts'
import { EffectKeys } from './effect-keys.ts'
import { type EachOptions, loopError } from './loop-pages.ts'
import { type LoopCall, type LoopScope, Loops } from './loops.ts'
import { createHoldReason, ReplayGuard } from './replay-guard.ts'
import { predictReplay, type ReplayPrediction, type StopPoint } from './replay-prediction.ts'
import { StepHistory, type StepLookup } from './replayed-steps.ts'
import { recordRivalSleep } from './rival-sleeps.ts'
import { type ActiveStep, StepCalls, type StepFunction } from './step-calls.ts'
import { StepLog } from './step-log.ts'
import {
  type ChildrenOptions,
  checkStepName,
  NEVER_SETTLES,
  parseStepOptions,
  type SleepOptions,
  type StepOptions,
  type StepPlan,
  type StepsHost,
  type WaitOptions,
  withRetryAndTimeout,
} from './step-options.ts'
import { resultOf } from './step-values.ts'
import { deadlineOf, type ParsedWait, sleepCall, sleepUntilCall, waitCall } from './wait-calls.ts'
import type { Waits } from './waits.ts'
import { WorkClock } from './work-clock.ts'

/** How many sleeps a replay check skips to find out whether recorded steps follow them. */
const SKIPPED_SLEEPS_MAX = 100

export class RunSteps {
  readonly #host: StepsHost
  readonly #history: StepHistory
  /**
   * Blocks the run if the handler's code no longer matches its recorded steps. Undefined if the run has no recorded
   * steps.
   */
  readonly #replayGuard: ReplayGuard | undefined
  readonly #cleanUp: CancellationCleanup | undefined
  #lazyChunkFetcher: ChunkFetcher | undefined
  /** The call at which a replay check stopped. */
  #stopPoint: StopPoint | undefined
  #skippedSleeps = 0
  readonly #log: StepLog
  readonly #waits: Waits
  readonly #attempt: WorkflowAttempt
  readonly #calls: StepCalls
  readonly #callSite: CallSite
  readonly #matcher: CallMatcher
  readonly #uses = new CallUses()
  #loops: Loops | undefined
  #lazyEffects: EffectKeys | undefined
  #lazyChildren: ChildWaits | undefined
  #lazyCompensations: Compensations | undefined

  constructor(host: StepsHost, known: Steps | undefined) {
    this.#host = host
    this.#log = new StepLog(host, known ?? new Steps(), known !== undefined)
    const order = new CallOrder(
      new WorkClock(host),
      received => known && this.#matcher.waitIdentity.onResultReceived(received),
    )
    this.#callSite = new CallSite(host, new CallNumbers(this.#log), order, this.#log.steps.size > 0)
    this.#history = new StepHistory(known, host.source, this.#callSite.numbers, callback =>
      host.defer(callback),
    )
    this.#attempt = new WorkflowAttempt(host, this.#log, this.#history)
    this.#waits = this.#attempt.waits
    const parts = this.#parts
    this.#calls = new StepCalls({
      ...parts,
      addCompensation: (entry, undo) => this.#compensations.add(entry, undo),
    })
    this.#replayGuard =
      known && new ReplayGuard({ ...parts, captureSources: () => this.#callSite.captureSources() })
    this.#matcher = new CallMatcher(parts, this.#callSite, this.#replayGuard)
    if (isCleanUp(known))
      this.#cleanUp = new CancellationCleanup({ ...parts, clock: order.clock, undo: () => this.undo() })
  }

  /** Prepares a run with recorded steps, and then calls `invoke` unless the run is blocked. */
  prepare(invoke: () => void): void {
    if (this.#replayGuard?.allowsInvocation() === false) return
    const cleanUp = this.#cleanUp
    const go = cleanUp === undefined ? invoke : () => cleanUp.begin(invoke)
    if (this.#log.steps.chunkedCount === 0) go()
    else this.#chunkFetcher.fetchRecorded(AsyncResource.bind(go))
  }

  get isCleanUp(): boolean {
    return this.#cleanUp !== undefined
  }

  /** True once the run has failed permanently or was cancelled, so that only compensation remains. */
  get isCompensating(): boolean {
    return this.#log.steps.isCompensating
  }

  /** True if this invocation has started to execute compensations. */
  get hasBegunCompensation(): boolean {
    return this.#lazyCompensations?.hasBegun === true
  }

  /** True if a loop has advanced in what began as the last attempt, so that a failure is retried after all. */
  get hasRenewedAttempts(): boolean {
    const { steps } = this.#log
    return noteOf(steps, NOTE.renewable) === true && noteOf(steps, NOTE.advanced) === this.#host.attempt
  }

  /** The version of the handler that began the run. */
  get version(): number {
    return this.#log.steps.version || (this.#history.isEmpty ? this.#host.handlerVersion : 1)
  }

  /** The payload that replaces the task's payload, for example after `run.restart()`. */
  get payload(): Uint8Array | undefined {
    return this.#log.steps.payload
  }

  /** How often the run has called `restart()`. */
  get restarts(): number {
    return this.#log.restarts
  }

  /** Changes whenever the step keys start over, in a restart or a manual retry. */
  get generation(): number {
    return this.#log.steps.generation
  }

  /** True while the handler is re-executing code that an earlier invocation already ran. */
  get isReplaying(): boolean {
    return this.#history.isReplaying
  }

  /** Returns the recorded steps that the handler has not replayed. */
  missingSteps(): readonly StepEntry[] {
    const entries = this.#history.missingCalls()
    return this.#replayGuard?.dropIfIgnored(entries) === true ? [] : entries
  }

  holdAtEnd(missingSteps: readonly StepEntry[]): void {
    this.#replayGuard?.hold(createHoldReason('end', '', missingSteps))
  }

  get prediction(): ReplayPrediction {
    return predictReplay(this.#stopPoint, this.#log.steps, this.#history, this.#matcher.waitIdentity)
  }

  /** In a replay check, a stored sleep that keeps its wake-up time although the handler requests another time. */
  get overriddenSleep(): StepEntry | undefined {
    return this.#matcher.waitIdentity.overriddenSleep
  }

  /** The step whose function is the current async context, if any. */
  get current(): ActiveStep | undefined {
    return this.#calls.current
  }

  /** Rejects a call inside a step. A replay skips completed steps, so it would never reach the nested call. */
  #assertNotInStep(what: string, name = ''): void {
    const step = this.#calls.current
    if (step === undefined) return
    const error = new CarillonError(
      'INVALID',
      `Cannot start ${what}${name} inside step "${originalKeyOf(step.key)}", because steps cannot be nested. Move the call before or after that step.`,
    )
    throw Object.assign(error, { retryable: false })
  }

  /** Returns the loop item that the caller is processing, if any. */
  loopScope(): LoopScope | undefined {
    return this.#loops?.currentScope()
  }

  /** Returns the part of a side effect's idempotency key that identifies the current loop item. */
  effectKeySuffix(name: string | undefined, isRead: boolean, isShared: boolean): string {
    const positions = this.#loops?.currentPositions() ?? []
    this.#lazyEffects ??= new EffectKeys(this.#host, this.#log, this.#callSite.numbers)
    return this.#lazyEffects.keySuffix({ name, isRead, isShared, positions, step: this.current?.key })
  }

  /** Returns the step's try and the loop items that enclose the caller, innermost first. */
  enclosingExecutions(): object[] {
    const executions: object[] = this.current === undefined ? [] : [this.current]
    for (let scope = this.loopScope(); scope !== undefined; scope = scope.parent) executions.push(scope)
    return executions
  }

  /** Rejects a call that a replay must reach, because a replay skips the finished items of a loop. */
  #assertNotInLoop(what: string, remedy: string): void {
    const loop = this.loopScope()?.loop
    if (loop !== undefined) throw loopError(loop.name, `cannot contain ${what}. ${remedy}`)
  }

  /** Makes a call within the current loop item. Returns undefined outside of loops. */
  #callInLoop<T>(
    kind: StepKind,
    ownName: string,
    was: readonly string[],
    start: (lookup: StepLookup) => Promise<T>,
  ): Promise<T> | undefined {
    const scope = this.#loops?.scopeOfCall()
    if (scope === undefined || this.#loops === undefined) return undefined
    const name = this.#loops.enterCall(scope, ownName)
    return this.#matcher.callInLoop(
      kind,
      name,
      was.map(former => scope.key + former),
      start,
    )
  }

  // --- Workflow methods

  each<Item, Cursor>(
    name: string,
    fetchPage: LoopCall<Item, Cursor>['fetchPage'],
    options: EachOptions<Item> = {},
  ): AsyncIterableIterator<Item> {
    this.#assertNotInStep('loop ', name)
    checkStepName(name, 'name')
    if (typeof fetchPage !== 'function')
      throw invalid('fetchPage', fetchPage, 'a function that returns { items, cursor }')
    const { key } = checkedCallOptions(options, ['key'])
    if (key !== undefined && typeof key !== 'function')
      throw invalid('key', key, 'a function that identifies an item')
    this.#loops ??= new Loops(this.#parts)
    return this.#loops.iterate({
      name,
      fetchPage,
      key,
      ignoresStepChanges: this.#replayGuard?.ignoresStepChanges === true,
      open: () => this.#matcher.callInParallelBranch('step', name, '', () => this.#openLoop(name)),
      block: step => this.#blockIfNeeded(name, this.#log.steps.get('step', step.key)),
      onFinished: step =>
        this.#matcher.trackCall({ kind: 'step', key: step.key, known: undefined, added: false }, () =>
          Promise.resolve(),
        ),
    })
  }

  async #openLoop(name: string): Promise<StepEntry | undefined> {
    const lookup = this.#matcher.lookUp('step', name)
    const { key, known } = lookup
    if (known !== undefined && known.state !== 'open')
      return this.#matcher.trackCall({ kind: 'step', key, known, added: false }, () =>
        this.#replayResult(known, () => undefined),
      )
    const step: StepEntry = { ...STEP_ENTRY_DEFAULTS, kind: 'step', key, state: 'open' }
    const hasStarted = this.#log.steps.get('begin', LOOP_NOTE_PREFIX + key) !== undefined
    return this.#matcher.startUnlessCodeChanged('step', name, lookup, hasStarted, async () => step)
  }

  step<T>(name: string, fn: StepFunction<T>, options?: StepOptions<T>): Promise<T> {
    const promise = new CallPromise(this.#callStep(name, fn, options), this.#uses)
    this.#uses.unused.add(promise)
    return promise
  }

  #callStep<T>(name: string, fn: StepFunction<T>, options?: StepOptions<T>): Promise<T> {
    this.#assertNotInStep('step ', name)
    checkStepName(name, 'name')
    if (typeof fn !== 'function') throw invalid('fn', fn, 'a function that executes the step')
    const plan = parseStepOptions(options)
    if (plan.always) this.#cleanUp?.onAlwaysStep()
    if (plan.undo !== undefined)
      this.#assertNotInLoop('a step with `undo`', 'Put the compensation on a step before the loop.')
    const inLoop =
      this.#loops &&
      this.#callInLoop('step', name, plan.was, lookup => this.#step(name, lookup, fn, plan, options))
    if (inLoop !== undefined) return inLoop
    return this.#matcher.callInParallelBranch('step', name, '', () => {
      const lookup = this.#matcher.lookUp('step', name, '', plan.was)
      const { key, known } = lookup
      return this.#matcher.trackCall({ kind: 'step', key, known, added: plan.added }, () =>
        this.#step(name, lookup, fn, plan, options),
      )
    })
  }

  #step<T>(
    name: string,
    lookup: StepLookup,
    fn: StepFunction<T>,
    plan: StepPlan,
    options?: StepOptions<T>,
  ): Promise<T> {
    const { key, known } = lookup
    if (plan.undo !== undefined && this.#replayGuard !== undefined)
      this.#addTimedOutResults(key, plan.was, plan.undo)
    if (known !== undefined && known.state !== 'open') {
      if (plan.undo === undefined || known.state !== 'done') return this.#replayResult(known)
      this.#compensations.add(known, plan.undo)
      if (!this.#compensations.mayPrecedeCrash) return this.#replayResult(known)
      this.#host.defer(() => this.undo())
      return NEVER_SETTLES
    }
    const limited = withRetryAndTimeout(plan, options)
    const isAnonymous = this.#matcher.isCallAnonymous
    const execute = (): Promise<T> =>
      isAnonymous && this.#log.hasHandlerFailed ? NEVER_SETTLES : this.#calls.execute(key, fn, limited, known)
    if (plan.always && this.isCleanUp && !this.#attempt.isAborted && !this.hasBegunCompensation)
      return execute()
    return this.#matcher.startUnlessCodeChanged('step', name, lookup, plan.added, () => {
      const blocked = this.#blockIfNeeded(name, known, 1, plan.added)
      return (
        blocked ??
        (this.#log.hasUncommitted || this.#history.hasUndelivered
          ? this.#startAfterCommit(execute)
          : execute())
      )
    })
  }

  /** Registers the compensation of a result that arrived after a timeout, also under a previous name of the step. */
  #addTimedOutResults(key: string, was: readonly string[], undo: NonNullable<StepPlan['undo']>): void {
    for (const each of new Set([
      originalKeyOf(key),
      ...was.map(name => stepKeyOf('step', name, parseStepKey(key)[1])),
    ])) {
      const entry = this.#log.steps.get('step', timedOutKeyOf(each))
      if (entry !== undefined) this.#compensations.add(entry, undo)
    }
  }

  sleep(duration: string | number, options?: SleepOptions): Promise<void> {
    return new CallPromise(this.#startSleep(sleepCall(duration, options)), this.#uses)
  }

  sleepUntil(time: Instant, options?: SleepOptions): Promise<void> {
    return new CallPromise(this.#startSleep(sleepUntilCall(time, options)), this.#uses)
  }

  #startSleep(call: ParsedWait): Promise<void> {
    const within = this.#calls.current
    const start = (lookup: StepLookup): Promise<void> => this.#sleep(call, lookup)
    if (within === undefined)
      return (
        this.#callInLoop('sleep', call.name, call.was, start) ??
        this.#matcher.matchAndStartWait(call, lookup =>
          this.#sleep(call, lookup, this.#callSite.isInVaryingBranch),
        )
      )
    // This sleep is inside a step. A replay skips finished steps, so number the sleep within its step. Otherwise it
    // would shift the numbers of later sleeps.
    this.#callSite.numbers.branch = ''
    return this.#sleep(call, this.#matcher.lookUp('sleep', call.name, originalKeyOf(within.key)))
  }

  #sleep(call: ParsedWait, { key, known }: StepLookup, mayHaveRivals = false): Promise<void> {
    if (known !== undefined && known.state !== 'open') return this.#replayResult(known)
    const at = this.#deadlineOf(call, known)
    if (
      this.#host.isReplayCheck &&
      this.#history.missingCalls().length > 0 &&
      ++this.#skippedSleeps < SKIPPED_SLEEPS_MAX
    )
      return this.#skipSleep()
    const blocked = this.#blockIfNeeded(call.name, known)
    if (blocked !== undefined) return blocked
    const entry: StepEntry = { ...STEP_ENTRY_DEFAULTS, kind: 'sleep', key, state: 'open', at }
    if (known === undefined) this.#log.beginWait(entry)
    if (known === undefined && mayHaveRivals) recordRivalSleep(this.#log, entry, call, this.#callSite)
    return this.#waits.until(entry, () => this.#log.settle(entry, 'done'))
  }

  /**
   * Skips a sleep in a replay check. It resolves after the recorded results, so it still loses any race against them.
   */
  #skipSleep(): Promise<void> {
    this.#attempt.beginWork()
    return new Promise(resolve =>
      this.#host.defer(() =>
        this.#history.afterQueuedResults(() => {
          resolve()
          this.#attempt.endWork()
        }),
      ),
    )
  }

  waitFor<T>(name: string, options?: WaitOptions): Promise<T> {
    this.#assertNotInStep('the wait for ', name)
    this.#assertNotInLoop('run.waitFor()', 'Wait before or after the loop.')
    const call = waitCall(name, options)
    this.#uses.hasWaits = true
    const result = this.#matcher.matchAndStartWait(call, lookup => this.#wait<T>(call, lookup, () => promise))
    const promise: CallPromise<T> = new CallPromise(result, this.#uses)
    return promise
  }

  #wait<T>(call: ParsedWait, lookup: StepLookup, promise: () => CallPromise<T>): Promise<T> {
    const { name, was, added } = call
    const { known } = lookup
    if (known !== undefined && known.state !== 'open') return this.#replayResult(known)
    const at = this.#deadlineOf(call, known)
    // The key must contain the current message name, because the key determines which message wakes the run.
    const key = nameOfKey(lookup.key) === name ? lookup.key : (lookup.ownKey ?? lookup.key)
    return this.#matcher.startUnlessCodeChanged('wait', name, lookup, added, () => {
      // If the wait has a `name` option, `was` lists previous wait names instead of message names.
      const names = call.isNamed ? [name] : [...was, name]
      // A wait normally needs room for one more stored entry. It needs none if its message has already arrived, because
      // the message was already counted.
      const room = this.#log.firstMessage(names) === undefined ? 1 : 0
      const blocked = this.#blockIfNeeded(name, known, room, added)
      if (blocked !== undefined) return blocked
      // The wait continues under a new key. Close the old entry, so that no later wait inherits its deadline.
      if (known !== undefined && known.key !== key) this.#log.settle(known, 'failed')
      if (known === undefined) this.#log.beginWait({ kind: 'wait', key })
      const entry: StepEntry = { ...STEP_ENTRY_DEFAULTS, kind: 'wait', key, state: 'open', at }
      return this.#waits.forMessage<T>(
        names,
        entry,
        this.#callSite.order.resultCount,
        promise,
        known === undefined,
      )
    })
  }

  all(tasks: readonly TaskOptions[], options?: ChildrenOptions): Promise<unknown[]> {
    this.#assertNotInStep('run.all()')
    this.#assertNotInLoop('run.all()', 'Start the tasks with run.schedule().')
    const plan = parseChildrenOptions(tasks, options)
    this.#matcher.enter()
    const call = stepKeyOf('all', plan.name, this.#history.count('all', plan.name))
    const { origin, numbers } = this.#callSite
    // Branches that repeat a call may be the workers of a pool, which can get other items in a replay.
    const mayBeMisnumbered =
      !origin.isAwaited || numbers.seriesOf('all', plan.name).stored?.hasRepeats === true
    const found = this.#children.groups.find(call, tasks, plan, mayBeMisnumbered)
    const { requested, groups } = found
    this.#history.markGroupsReplayed(call, groups)
    for (const { key } of groups) this.#log.trackCall('all', key)
    this.#matcher.recordCallTiming()
    const last = groups.toSorted((a, b) => a.order - b.order).at(-1)
    // Identify this call by the key under which its first children were stored. That key stays the same if a deploy
    // inserts another `run.all()` before it.
    const [key = call] = groups
      .map(each => originalKeyOf(each.key))
      .sort((a, b) => parseStepKey(a)[1] - parseStepKey(b)[1])
    return this.#matcher.trackCall({ kind: 'all', key, known: requested && last, added: plan.added }, () => {
      if (requested !== undefined && last !== undefined && groups.every(({ state }) => state !== 'open'))
        return this.#replayResult(last, () => this.#children.replay(requested, groups))
      const begin = (): Promise<unknown[]> =>
        this.#blockIfNeeded(plan.name, requested && last, 1 + found.newCount, plan.added) ??
        this.#children.wait(requested ?? this.#children.begin(found, tasks, plan))
      if (this.#replayGuard === undefined || plan.added || this.#attempt.isStopping) return begin()
      return this.#replayGuard.guardNewChildren(
        stepDisplayName({ key: call }),
        () => this.#children.groups.countReplaced(found),
        begin,
      )
    })
  }

  /**
   * Returns when a sleep or wait ends, preferring the stored deadline. An aborted or compensating run never waits, so
   * it gets 0. Computing the deadline could throw there, because the duration may have become negative.
   */
  #deadlineOf(call: ParsedWait, known: StepEntry | undefined): number {
    return known?.at ?? (this.#attempt.isStopping ? 0 : deadlineOf(call, this.#host.now()))
  }

  /** Returns true if a retry after this error would repeat a call that has failed permanently. */
  wouldRepeatFinalCall(error: unknown): boolean {
    return this.#log.wouldRepeatFinalCall(error)
  }

  restart(payload: unknown): Promise<never> {
    const text = serializeJson(payload ?? null, 'payload', PAYLOAD_BYTES_MAX)
    if (this.hasEnded || this.#matcher.isBlocking) return NEVER_SETTLES
    if (this.#cleanUp !== undefined) return this.#cleanUp.cancellation('')
    if (this.#hasUnusedCalls)
      return new Promise<void>((done, failed) => this.#awaitUnusedCalls(failed, done)).then(() =>
        this.restart(payload),
      )
    this.#loops?.flushExits()
    this.#log.restart(Buffer.from(text))
    this.#attempt.suspend()
    return NEVER_SETTLES
  }

  /** Delivers a recorded result in its original order. */
  #replayResult<T>(entry: StepEntry, value: () => T = () => resultOf(entry)): Promise<T> {
    if (this.hasEnded) return NEVER_SETTLES
    this.#attempt.beginWork()
    return new Promise((resolve, reject) => {
      const { origin } = this.loopScope() === undefined ? this.#callSite : this.#matcher.loopSite
      this.#history.deliver(entry, origin, () => {
        if (this.#matcher.isBlocking) return this.#attempt.endWork()
        try {
          resolve(value())
        } catch (error) {
          reject(this.#log.trackError(entry, error as Error))
        }
        this.#cleanUp?.onResultReplayed()
        this.#waits.onResultDelivered()
        this.#attempt.endWork()
      })
    })
  }

  /**
   * Returns a substitute promise if the call must not start, and otherwise undefined. Throws if `room` more entries
   * would exceed the run's storage limit.
   */
  #blockIfNeeded(
    name: string,
    known: StepEntry | undefined,
    room = 1,
    added = false,
  ): Promise<never> | undefined {
    if (this.#matcher.isBlocking) return NEVER_SETTLES
    if (this.#attempt.isAborted) return this.#attempt.blockIfAborted()
    if (this.#cleanUp !== undefined)
      return this.hasBegunCompensation ? NEVER_SETTLES : this.#cleanUp.cancellation(name)
    if (this.#log.steps.isCompensating) {
      // The handler was replayed only to register its compensation functions, so compensation can start now.
      this.#host.defer(() => this.undo())
      return NEVER_SETTLES
    }
    if (this.#host.isReplayCheck) {
      if (this.#stopPoint?.isNew !== true)
        this.#stopPoint = {
          name,
          isNew: known === undefined,
          added,
          sources: this.#callSite.captureSources(),
        }
      return this.#waits.forever()
    }
    this.#loops?.flushExits()
    this.#log.markErrorsCaught()
    if (known === undefined) this.#log.checkCapacity(room, 0)
    return undefined
  }

  /**
   * Starts a step once the task and every result that the handler has seen are committed. Otherwise, a later attempt could
   * see other results and take another path. Recorded results of parallel calls are delivered first.
   */
  async #startAfterCommit<T>(begin: () => Promise<T>): Promise<T> {
    this.#attempt.beginWork()
    await (this.#log.hasUncommitted ? this.#attempt.commit() : undefined)
    if (this.#history.hasUndelivered)
      await new Promise<void>(resolve => this.#history.afterQueuedResults(resolve))
    try {
      return this.#matcher.isBlocking ? NEVER_SETTLES : (this.#attempt.blockIfAborted() ?? begin())
    } finally {
      // Do not stay busy until the step finishes, because the handler may be suspended between the step's retries.
      this.#attempt.endWork()
    }
  }

  // --- Attempt lifecycle

  get hasEnded(): boolean {
    return this.#attempt.hasEnded
  }

  /**
   * Calls back once no step is in flight. Ending the attempt earlier could let a retry run the same step concurrently.
   */
  whenIdle(done: () => void): void {
    this.#loops?.stop()
    this.#attempt.whenIdle(done)
  }

  /** Handles an update from the engine: messages, child outcomes, fetched chunks and commit progress. */
  receiveUpdate(bytes: Uint8Array): void {
    const { committed, entries, fetched } = decodeStepUpdate(bytes)
    if (fetched !== undefined) return this.#lazyChunkFetcher?.receivePage(fetched)
    if (entries[0]?.kind === 'begin' && entries[0].key === NOTE.handOver)
      this.#waits.isHandOverRequested = true
    this.#log.onCommitted(committed)
    if (entries.some(isChunked)) return this.#chunkFetcher.take(entries, () => this.#waits.poll())
    for (const entry of entries) this.#log.steps.take(entry)
    if (entries.length > 0) this.#waits.poll()
  }

  /**
   * Suspends the run if the handler has returned although one of its steps was postponed by a shutdown. Another process
   * then executes that step.
   */
  suspendIfPostponed(): boolean {
    return this.#waits.suspendIfPostponed()
  }

  /** True if a step with `undo` has returned, but its result is neither committed nor reported. */
  get hasUnconfirmedUndoableStep(): boolean {
    return this.#calls.hasUnconfirmedUndoableStep
  }

  /** Reports the unconfirmed steps to the worker. No further step starts, because its commit would never be confirmed. */
  onAbandoned(): void {
    this.#calls.onAbandoned()
    this.abort()
  }

  /** Aborts the attempt, so that no further step starts. */
  abort(): void {
    this.#calls.onAborted()
    this.#attempt.abort(this.#lazyChunkFetcher?.isWaiting === true)
  }

  /**
   * Called when the handler returns. Calls back once no step is in flight. A workflow with compensations also waits until
   * its last results are committed, because another node may have rolled it back during a final sleep or wait.
   * Calls `failed` instead if a step fails that the handler has not awaited.
   */
  whenReturned(failed: (error: unknown) => void, done: () => void): void {
    const wasBusy = this.#attempt.isBusy
    this.whenIdle(() => {
      if (this.hasEnded) return done()
      const again = (): void => this.whenReturned(failed, done)
      if (this.#hasUnusedCalls) return this.#awaitUnusedCalls(failed, again)
      // The error of the last step may still be on its way through a chain of `then` calls.
      if (wasBusy && !this.#attempt.isStopping) return this.#afterMicrotasks(again)
      const mayBeRolledBack = this.#lazyCompensations !== undefined && this.#log.hasUncommitted
      if (!mayBeRolledBack || this.hasEnded || this.#attempt.isStopping || this.#host.isReplayCheck)
        return done()
      this.keepBusyUntil(this.#attempt.commit())
      this.#attempt.whenIdle(done)
    })
  }

  get #hasUnusedCalls(): boolean {
    return this.#uses.unused.size > 0 && !this.#attempt.isStopping
  }

  /** Awaits the steps that the handler has not awaited, as if the handler did so at its end. */
  #awaitUnusedCalls(failed: (error: unknown) => void, done: () => void): void {
    const calls = [...this.#uses.unused]
    this.#uses.unused.clear()
    Promise.all(calls.map(({ source }) => source)).then(done, failed)
  }

  #afterMicrotasks(callback: () => void): void {
    this.#attempt.beginWork()
    this.#host.defer(
      AsyncResource.bind(() => {
        this.#attempt.endWork()
        callback()
      }),
    )
  }

  /** Called when the handler returns. Sends the remaining entries, which are stored with the run's result. */
  complete(): void {
    this.#loops?.flushExits()
    this.#log.markErrorsCaught()
    this.#log.flushIfNeeded()
    this.end()
  }

  /** Called as soon as the handler throws. */
  markFailed(): void {
    this.#log.markHandlerFailed(this.#attempt.isBusy)
  }

  /** Called when the handler has thrown. Calls back once no step is in flight. */
  whenFailed(done: () => void): void {
    this.markFailed()
    this.whenIdle(done)
  }

  /** Prevents the run from being suspended until `done` resolves. */
  keepBusyUntil(done: Promise<unknown>): void {
    this.#attempt.beginWork()
    void done.then(() => this.#attempt.endWork())
  }

  /** Records the handler's failure, after its steps have settled. `isLast` means that only a manual retry can follow. */
  fail(error: unknown, isLast: boolean): void {
    this.#log.recordHandlerFailure(error, isLast)
    this.end()
  }

  /** Ends this invocation. Further workflow calls have no effect. */
  end(): void {
    this.#attempt.end()
  }

  /**
   * Starts compensation after a permanent failure, either with `error` or in an earlier attempt. Returns false if there
   * is nothing to compensate. Otherwise, the run ends when compensation finishes.
   */
  undo(error?: string): boolean {
    const mayHave = this.#lazyCompensations !== undefined || this.#log.steps.isCompensating
    return mayHave && !this.#host.isReplayCheck && this.#compensations.begin(error)
  }

  // --- Lazily created components, which most runs do not need

  get #compensations(): Compensations {
    this.#lazyCompensations ??= new Compensations({
      ...this.#parts,
      calls: this.#calls,
      cleanUp: this.#cleanUp,
      guard: this.#replayGuard,
    })
    return this.#lazyCompensations
  }

  get #children(): ChildWaits {
    this.#lazyChildren ??= new ChildWaits(this.#parts)
    return this.#lazyChildren
  }

  get #chunkFetcher(): ChunkFetcher {
    this.#lazyChunkFetcher ??= new ChunkFetcher(this.#log, this.#attempt, missing =>
      this.#replayGuard?.hold(createHoldReason('pieces', stepDisplayName(missing), [])),
    )
    return this.#lazyChunkFetcher
  }

  get #parts() {
    return {
      host: this.#host,
      attempt: this.#attempt,
      log: this.#log,
      history: this.#history,
      waits: this.#waits,
    }
  }
}
