/**
 * Implements the workflow methods for one invocation of a handler. A recorded call returns its stored result
 * (replayed-steps.ts). A new call is executed (step-calls.ts, waits.ts, child-waits.ts), unless a replay mismatch
 * blocks the run (holds.ts) or the run was cancelled (clean-up.ts).
 */

import { CarillonError } from '../../errors.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { invalid } from '../../model/task/options/schema.ts'
import type { Instant } from '../../model/task/schedule/instant.ts'
import { STEP_ENTRY, type StepEntry, type StepKind } from '../../model/task/steps/entries.ts'
import { firstKey, keyOf, nameOfKey, numbered, shownName } from '../../model/task/steps/keys.ts'
import { droppedNote, isCleanUp, NOTE, noted, noteOf } from '../../model/task/steps/notes.ts'
import { isInPieces } from '../../model/task/steps/pieces.ts'
import { Steps } from '../../model/task/steps.ts'
import { decodeNews } from '../../model/wire/steps.ts'
import { RESULT_BYTES_MAX } from '../../model/wire/worker-protocol.ts'
import { Attempt } from './attempt.ts'
import { CallOrder, type TrackedCall } from './call-order.ts'
import { CallSite } from './call-site.ts'
import { childrenPlan } from './child-groups.ts'
import { ChildWaits } from './child-waits.ts'
import { CleanUp } from './clean-up.ts'
import { FetchedPieces } from './fetched-pieces.ts'
import { Holds, reasonOf } from './holds.ts'
import { type Outlook, predict, type Stop } from './outlook.ts'
import { type Asked, KeptSteps } from './replayed-steps.ts'
import { StepCalls, type StepFunction, type StepUnderWay } from './step-calls.ts'
import { StepLog } from './step-log.ts'
import {
  type ChildrenOptions,
  checkStepName,
  NOTHING,
  planOf,
  type SleepOptions,
  type StepOptions,
  type StepPlan,
  type StepsHost,
  type WaitOptions,
  withLimits,
} from './step-options.ts'
import { resultOf } from './step-values.ts'
import { UndoSteps } from './undo-steps.ts'
import { deadlineOf, type ParsedWait, sleepCall, sleepUntilCall, waitCall } from './wait-calls.ts'
import { WaitIdentity } from './wait-identity.ts'
import type { Waits } from './waits.ts'

/** A gap this long between a result and the next call means that the handler did work outside of steps. */
const SLOW_MS = 20
/** How many sleeps a replay check skips to find out whether recorded steps follow them. */
const PASSED_MAX = 100

export class RunSteps {
  readonly #host: StepsHost
  readonly #kept: KeptSteps
  readonly #enteredAt: number
  /** Undefined if the run has no recorded steps. */
  readonly #holds: Holds | undefined
  readonly #cleanUp: CleanUp | undefined
  #pieces: FetchedPieces | undefined
  /** The call at which a replay check stopped. */
  #stop: Stop | undefined
  #passed = 0
  readonly #log: StepLog
  readonly #waits: Waits
  readonly #attempt: Attempt
  readonly #calls: StepCalls
  readonly #order: CallOrder
  readonly #site: CallSite
  #madeIdentity: WaitIdentity | undefined
  #madeChildren: ChildWaits | undefined
  #madeUndo: UndoSteps | undefined

  constructor(host: StepsHost, known: Steps | undefined) {
    this.#host = host
    this.#log = new StepLog(host, known ?? new Steps(), known !== undefined)
    this.#order = new CallOrder(received => known && this.#identity.received(received))
    this.#site = new CallSite(host, this.#log, this.#order)
    this.#kept = new KeptSteps(known, host.source, this.#site.numbers, callback => host.defer(callback))
    this.#attempt = new Attempt(host, this.#log, this.#kept)
    this.#waits = this.#attempt.waits
    const parts = this.#parts
    this.#calls = new StepCalls({ ...parts, mayUndo: (entry, undo) => this.#undo.add(entry, undo) })
    this.#enteredAt = this.#waits.gaveAt
    if (known === undefined) return
    this.#holds = new Holds({ ...parts, captureSources: () => this.#site.captureSources() })
    if (isCleanUp(known)) this.#cleanUp = new CleanUp({ ...parts, undo: () => this.undo() })
  }

  /** Prepares a run with recorded steps, and then calls `invoke` unless the run is blocked. */
  prepare(enter: () => void): void {
    if (this.#holds?.admits() === false) return
    const cleanUp = this.#cleanUp
    const go = cleanUp === undefined ? enter : () => cleanUp.begin(enter)
    if (this.#log.steps.inPiecesCount === 0) go()
    else this.#fetched.fill(go)
  }

  get isCleanUp(): boolean {
    return this.#cleanUp !== undefined
  }

  /** The version of the handler that began the run. */
  get version(): number {
    return this.#log.steps.version || (this.#kept.isEmpty ? this.#host.handlerVersion : 1)
  }

  /** The payload that replaces the task's payload, for example after `run.restart()`. */
  get payload(): Uint8Array | undefined {
    return this.#log.steps.payload
  }

  /** True while the handler is re-executing code that an earlier invocation already ran. */
  get isRepeating(): boolean {
    return this.#kept.isRepeating
  }

  /** Returns the recorded steps that the handler has not replayed. */
  forgotten(): readonly StepEntry[] {
    const entries = this.#kept.unasked()
    return this.#holds?.drops(entries) === true ? [] : entries
  }

  holdAtEnd(forgotten: readonly StepEntry[]): void {
    this.#holds?.hold(reasonOf('end', '', forgotten))
  }

  get outlook(): Outlook {
    return predict(this.#stop, this.#log.steps, this.#kept, this.#identity)
  }

  /** The step whose function is the current async context, if any. */
  get current(): StepUnderWay | undefined {
    return this.#calls.current
  }

  /** Rejects a call inside a step. A replay skips completed steps, so it would never reach the nested call. */
  #checkOutside(what: string, name = ''): void {
    const step = this.#calls.current
    if (step === undefined) return
    const error = new CarillonError(
      'INVALID',
      `Cannot start ${what}${name} inside step "${firstKey(step.key)}", because steps cannot be nested. Move the call before or after that step.`,
    )
    throw Object.assign(error, { retryable: false })
  }

  // --- Workflow methods

  step<T>(name: string, fn: StepFunction<T>, options?: StepOptions<T>): Promise<T> {
    this.#checkOutside('step ', name)
    checkStepName(name, 'name')
    if (typeof fn !== 'function') throw invalid('fn', fn, 'a function that executes the step')
    const plan = planOf(options)
    if (plan.always) this.#cleanUp?.cleansUp()
    return this.#inBranch('step', name, '', () => {
      this.#site.checkOverlap(name)
      const asked = this.#ask('step', name, '', plan.was)
      const { key, known } = asked
      return this.#tracked({ kind: 'step', key, known, added: plan.added }, () =>
        this.#step(name, asked, fn, plan, options),
      )
    })
  }

  #step<T>(
    name: string,
    asked: Asked,
    fn: StepFunction<T>,
    plan: StepPlan,
    options?: StepOptions<T>,
  ): Promise<T> {
    const { key, known } = asked
    if (known !== undefined && known.state !== 'open') {
      if (plan.undo !== undefined && known.state === 'done') this.#undo.add(known, plan.undo)
      return this.#again(known)
    }
    const limited = withLimits(plan, options)
    const carryOut = (): Promise<T> => this.#calls.carryOut(key, fn, limited, known)
    if (plan.always && this.isCleanUp && !this.#attempt.isAborted && this.#madeUndo?.hasBegun !== true)
      return carryOut()
    return this.#unlessHeld('step', name, asked, plan.added, () => {
      const hindrance = this.#hindrance(name, known, 1, plan.added)
      return hindrance ?? (this.#log.isOwed || this.#kept.isBehind ? this.#afterAll(carryOut) : carryOut())
    })
  }

  sleep(duration: string | number, options?: SleepOptions): Promise<void> {
    return this.#anySleep(sleepCall(duration, options))
  }

  sleepUntil(time: Instant, options?: SleepOptions): Promise<void> {
    return this.#anySleep(sleepUntilCall(time, options))
  }

  #anySleep(call: ParsedWait): Promise<void> {
    const within = this.#calls.current
    if (within === undefined) return this.#verified(call, asked => this.#sleep(call, asked))
    // A finished step is not invoked again, so its sleeps are numbered separately.
    this.#site.numbers.branch = ''
    return this.#sleep(call, this.#ask('sleep', call.name, firstKey(within.key)))
  }

  #sleep(call: ParsedWait, { key, known }: Asked): Promise<void> {
    if (known !== undefined && known.state !== 'open') return this.#again(known)
    const at = this.#deadlineOf(call, known)
    if (this.#host.isRehearsal && this.#kept.unasked().length > 0 && ++this.#passed < PASSED_MAX)
      return this.#passOver()
    const hindrance = this.#hindrance(call.name, known)
    if (hindrance !== undefined) return hindrance
    const entry: StepEntry = { ...STEP_ENTRY, kind: 'sleep', key, state: 'open', at }
    return this.#waits.until(entry, () => this.#log.settle(entry, 'done'))
  }

  /**
   * Skips a sleep in a replay check. It resolves after the recorded results, so it still loses any race against them.
   */
  #passOver(): Promise<void> {
    this.#attempt.began()
    return new Promise(resolve =>
      this.#host.defer(() =>
        this.#kept.afterLate(() => {
          resolve()
          this.#attempt.ended()
        }),
      ),
    )
  }

  waitFor<T>(name: string, options?: WaitOptions): Promise<T> {
    this.#checkOutside('the wait for ', name)
    const call = waitCall(name, options)
    return this.#verified(call, asked => this.#wait<T>(call, asked))
  }

  #wait<T>(call: ParsedWait, asked: Asked): Promise<T> {
    const { name, was, added } = call
    const { known } = asked
    if (known !== undefined && known.state !== 'open') return this.#again(known)
    const at = this.#deadlineOf(call, known)
    // The key must contain the current message name, because the key determines which message wakes the run.
    const key = nameOfKey(asked.key) === name ? asked.key : (asked.ownKey ?? asked.key)
    return this.#unlessHeld('wait', name, asked, added, () => {
      // If the wait has a `name` option, `was` lists previous wait names instead of message names.
      const names = call.isNamed ? [name] : [...was, name]
      // If the message has already arrived, the wait reuses its share of the storage limit.
      const room = this.#log.firstMessage(names) === undefined ? 1 : 0
      const hindrance = this.#hindrance(name, known, room, added)
      if (hindrance !== undefined) return hindrance
      // The wait continues under a new key. Close the old entry, so that no later wait inherits its deadline.
      if (known !== undefined && known.key !== key) this.#log.settle(known, 'failed')
      return this.#waits.forMessage<T>(names, { ...STEP_ENTRY, kind: 'wait', key, state: 'open', at })
    })
  }

  all(tasks: readonly TaskOptions[], options?: ChildrenOptions): Promise<unknown[]> {
    this.#checkOutside('run.all()')
    const plan = childrenPlan(tasks, options)
    this.#site.enter()
    const call = keyOf('all', plan.name, this.#kept.count('all', plan.name))
    const found = this.#children.groups.find(call, tasks, plan)
    const { asked, groups } = found
    this.#kept.askedAll(call, groups)
    for (const { key } of groups) this.#log.asked('all', key)
    this.#noteAsking()
    const last = groups.toSorted((a, b) => a.order - b.order).at(-1)
    // The earliest group identifies the call even if another call was inserted before it.
    const [key = call] = groups
      .map(each => firstKey(each.key))
      .sort((a, b) => numbered(a)[1] - numbered(b)[1])
    return this.#tracked({ kind: 'all', key, known: asked && last, added: plan.added }, () => {
      if (asked !== undefined && last !== undefined && groups.every(({ state }) => state !== 'open'))
        return this.#again(last, () => this.#children.groups.results(asked))
      const begin = (): Promise<unknown[]> =>
        this.#hindrance(plan.name, asked && last, 1 + found.newCount, plan.added) ??
        this.#children.wait(asked ?? this.#children.begin(found, tasks, plan))
      if (this.#holds === undefined || plan.added || this.#isStopping) return begin()
      return this.#holds.beforeTasks(
        shownName({ key: call }),
        () => this.#children.groups.replaced(found),
        begin,
      )
    })
  }

  // --- matching calls to entries

  /** Makes the call. If its stored entry may belong to a slower branch, that branch first gets time to request the entry. */
  #inBranch<T>(kind: StepKind, name: string, label: string, call: () => Promise<T>): Promise<T> {
    const site = this.#site
    site.enter()
    if (this.#holds === undefined || !site.numbers.isAmbiguous(site.numbers.seriesOf(kind, name, label)))
      return call()
    const { patienceMs } = this.#holds
    const ms = Math.min(patienceMs, Math.ceil(this.#enteredAt + patienceMs - this.#host.now()))
    if (ms <= 0) return call()
    const { stack } = site
    this.#attempt.began()
    return new Promise<void>(resolve => this.#host.setTimer(ms, resolve)).then(() => {
      this.#host.defer(() => this.#attempt.ended())
      site.resume(stack)
      // This delay must not count as slow work, which would lengthen the next delay.
      this.#waits.gave()
      return this.hasEnded ? NOTHING : call()
    })
  }

  /** Finds the entry of a sleep or wait, and skips entries whose calls were removed. */
  #verified<T>(call: ParsedWait, start: (asked: Asked) => Promise<T>): Promise<T> {
    const { kind, name, label, was, added } = call
    const identity = this.#identity
    // A named wait needs no verification, and a run that is being compensated is never blocked.
    const holds = label !== '' || this.#isStopping ? undefined : this.#holds
    return this.#inBranch(kind, name, label, () => {
      const displaced = holds && identity.displaced(call)
      if (holds && displaced) {
        if (!holds.isAsItIs) return holds.doubt(displaced)
        identity.reassign(displaced)
      }
      for (;;) {
        const asked = this.#ask(kind, name, label, was)
        const { key, known } = asked
        const isSkipped = label === '' && this.#holds !== undefined && identity.isSkipped({ kind, key })
        const verdict = isSkipped ? 'removed' : holds && known ? identity.verify(call, known) : 'same'
        if (verdict === 'same') {
          if (label === '') identity.accept(call, asked)
          return this.#tracked({ kind, key, known, added }, () => start(asked))
        }
        if (verdict === 'doubtful' && holds && known && !holds.isAsItIs) return holds.doubt(known)
        identity.skip({ kind, key })
        if (known !== undefined) this.#kept.skip(known)
      }
    })
  }

  #tracked<T>(call: TrackedCall, start: () => Promise<T>): Promise<T> {
    if (this.#holds !== undefined) this.#identity.called(call)
    return this.#order.track(call, start())
  }

  /** A run that is stopping starts no wait. Its arguments are not validated, because a clean-up has lost the open entries. */
  #deadlineOf(call: ParsedWait, known: StepEntry | undefined): number {
    return known?.at ?? (this.#isStopping ? 0 : deadlineOf(call, this.#host.now()))
  }

  #ask(kind: StepKind, name: string, label?: string, was?: readonly string[]): Asked {
    const asked = this.#kept.ask(kind, name, label, was)
    const { steps } = this.#log
    const { known } = asked
    if (known !== undefined && noteOf(steps, droppedNote(known)) === true)
      this.#log.take(noted(steps, droppedNote(known), undefined))
    if (kind !== 'sleep') this.#log.asked(kind, asked.key)
    this.#noteAsking()
    return asked
  }

  /**
   * Records how long the handler works between calls. Later replays use this to decide how long to wait for parallel
   * branches.
   */
  #noteAsking(): void {
    this.#holds?.asked()
    const now = this.#host.now()
    if (now - this.#waits.gaveAt < SLOW_MS) return
    const { steps } = this.#log
    const ms = Math.ceil(now - this.#enteredAt)
    if (ms > 2 * (noteOf<number>(steps, NOTE.slow) ?? 0)) this.#log.take(noted(steps, NOTE.slow, ms))
  }

  #unlessHeld<T>(
    kind: StepKind,
    name: string,
    { isNew }: Asked,
    added: boolean,
    begin: () => Promise<T>,
  ): Promise<T> {
    const isFree = this.#holds === undefined || !isNew || added || this.#isStopping
    return isFree ? begin() : this.#holds.beforeNew(kind, name, begin)
  }

  /** True if the attempt is aborted or compensating, so that no ordinary step will start. */
  get #isStopping(): boolean {
    return this.#attempt.isAborted || this.#log.steps.isUndone
  }

  restart(payload: unknown): Promise<never> {
    const text = payload === undefined ? 'null' : (JSON.stringify(payload) as string | undefined)
    if (text === undefined || Buffer.byteLength(text) > RESULT_BYTES_MAX)
      throw invalid('payload', payload, `a JSON value of at most ${RESULT_BYTES_MAX} bytes`)
    if (this.hasEnded) return NOTHING
    if (this.#cleanUp !== undefined) return this.#cleanUp.refusal('')
    this.#log.restart(Buffer.from(text))
    this.#attempt.leave()
    return NOTHING
  }

  /** Delivers a recorded result in its original order. */
  #again<T>(entry: StepEntry, value: () => T = () => resultOf(entry)): Promise<T> {
    if (this.hasEnded) return NOTHING
    this.#attempt.began()
    return new Promise((resolve, reject) => {
      this.#kept.give(entry, () => {
        try {
          resolve(value())
        } catch (error) {
          reject(this.#log.given(entry, error as Error))
        }
        this.#cleanUp?.gave()
        this.#waits.gave()
        this.#attempt.ended()
      })
    })
  }

  /**
   * Returns a substitute promise if the call must not start, and otherwise undefined. Throws if `room` more entries
   * would exceed the run's storage limit.
   */
  #hindrance(
    name: string,
    known: StepEntry | undefined,
    room = 1,
    added = false,
  ): Promise<never> | undefined {
    if (this.#attempt.isAborted) return this.#attempt.refusal()
    if (this.#cleanUp !== undefined)
      return this.#madeUndo?.hasBegun === true ? NOTHING : this.#cleanUp.refusal(name)
    if (this.#log.steps.isUndone) {
      // The handler was replayed only to register its compensation functions, so compensation can start now.
      this.#host.defer(() => this.undo())
      return NOTHING
    }
    if (this.#host.isRehearsal) {
      if (this.#stop?.isNew !== true)
        this.#stop = { name, isNew: known === undefined, added, sources: this.#site.captureSources() }
      return this.#waits.forever()
    }
    this.#log.goOn()
    if (known === undefined) this.#log.checkRoom(room, 0)
    return undefined
  }

  /**
   * Starts a step once every result that the handler has seen is committed. Otherwise, a later attempt could see other
   * results and take another path. Recorded results of parallel calls are delivered first.
   */
  async #afterAll<T>(begin: () => Promise<T>): Promise<T> {
    this.#attempt.began()
    await (this.#log.isOwed ? this.#attempt.keep() : undefined)
    if (this.#kept.isBehind) await new Promise<void>(resolve => this.#kept.afterLate(resolve))
    try {
      return this.#attempt.refusal() ?? begin()
    } finally {
      // Do not stay busy until the step finishes, because the handler may be suspended between the step's retries.
      this.#attempt.ended()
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
    this.#attempt.whenIdle(done)
  }

  /** Handles an update from the engine: messages, child outcomes, fetched chunks and commit progress. */
  news(bytes: Uint8Array): void {
    const { committed, entries, fetched } = decodeNews(bytes)
    if (fetched !== undefined) return this.#pieces?.came(fetched)
    if (entries[0]?.kind === 'begin' && entries[0].key === NOTE.handOver)
      this.#waits.isHandOverRequested = true
    this.#log.committed(committed)
    if (entries.some(isInPieces)) return this.#fetched.take(entries, () => this.#waits.look())
    for (const entry of entries) this.#log.steps.take(entry)
    if (entries.length > 0) this.#waits.look()
  }

  /** Hands the run over if the handler has returned while one of its steps was postponed. */
  leaveIfPostponed(): boolean {
    return this.#waits.leaveIfPostponed()
  }

  /** Aborts the attempt, so that no further step starts. */
  abort(): void {
    this.#attempt.abort(this.#pieces?.isWaiting === true)
  }

  /** Called when the handler returns. Sends the remaining entries, which are stored with the run's result. */
  complete(): void {
    this.#log.goOn()
    this.#log.sayRest()
    this.end()
  }

  /** Called when the handler throws. Calls back once no step is in flight. */
  whenFailed(done: () => void): void {
    this.#log.stopGoingOn()
    this.whenIdle(done)
  }

  /** Records the handler's failure, after its steps have settled. */
  fail(error: unknown): void {
    this.#log.fails(error)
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
    const mayHave = this.#madeUndo !== undefined || this.#log.steps.isUndone
    return mayHave && !this.#host.isRehearsal && this.#undo.begin(error)
  }

  // --- Lazily created components, which most runs do not need

  get #undo(): UndoSteps {
    this.#madeUndo ??= new UndoSteps({ ...this.#parts, calls: this.#calls, cleanUp: this.#cleanUp })
    return this.#madeUndo
  }

  get #identity(): WaitIdentity {
    this.#madeIdentity ??= new WaitIdentity({
      ...this.#parts,
      order: this.#order,
      isConstant: () => this.#site.isConstantSleep(),
      expression: () => this.#site.sleepExpression(),
    })
    return this.#madeIdentity
  }

  get #children(): ChildWaits {
    this.#madeChildren ??= new ChildWaits(this.#parts)
    return this.#madeChildren
  }

  get #fetched(): FetchedPieces {
    this.#pieces ??= new FetchedPieces(this.#log, this.#attempt, missing =>
      this.#holds?.hold(reasonOf('pieces', shownName(missing), [])),
    )
    return this.#pieces
  }

  get #parts() {
    return { host: this.#host, attempt: this.#attempt, log: this.#log, kept: this.#kept, waits: this.#waits }
  }
}
