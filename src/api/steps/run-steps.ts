/**
 * What a handler calls, in one attempt: each step, sleep, wait or `all` is found among what is kept (replayed-steps.ts), and gets its result.
 * A new one is held (holds.ts), refused (clean-up.ts), or begun (step-calls.ts, waits.ts, child-waits.ts).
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

/** A handler that asks for something so long after it got its latest result has worked outside of steps, ms. */
const SLOW_MS = 20
/** Sleeps that a rehearsal passes over, to find out whether kept steps come behind them. */
const PASSED_MAX = 100

export class RunSteps {
  readonly #host: StepsHost
  readonly #kept: KeptSteps
  readonly #enteredAt: number
  /** Undefined: nothing is kept of the run. */
  readonly #holds: Holds | undefined
  readonly #cleanUp: CleanUp | undefined
  #pieces: FetchedPieces | undefined
  /** In a rehearsal: what the handler has stopped at, and how many sleeps it has passed. */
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

  /** Of a run that has steps: calls `enter` once its handler may be entered, if it may. */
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

  /** The payload, if it is not that of the task. */
  get payload(): Uint8Array | undefined {
    return this.#log.steps.payload
  }

  /** What the handler does outside of steps it did before, when it was left. */
  get isRepeating(): boolean {
    return this.#kept.isRepeating
  }

  /** Steps that the run has done, and the handler has not asked for. */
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

  /** The step that calls this. */
  get current(): StepUnderWay | undefined {
    return this.#calls.current
  }

  /** A step that is done is not entered again, and nobody would ask for what it has begun: so that is refused before it begins. */
  #checkOutside(what: string, name = ''): void {
    const step = this.#calls.current
    if (step === undefined) return
    const error = new CarillonError(
      'INVALID',
      `Cannot start ${what}${name} inside step "${firstKey(step.key)}", because steps cannot be nested. Move the call before or after that step.`,
    )
    throw Object.assign(error, { retryable: false })
  }

  // --- what handlers call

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

  /** A sleep that a rehearsal passes over loses its races, as it did. */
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
    // Its key says which message wakes the run.
    const key = nameOfKey(asked.key) === name ? asked.key : (asked.ownKey ?? asked.key)
    return this.#unlessHeld('wait', name, asked, added, () => {
      // With a name of its own `was` is of that.
      const names = call.isNamed ? [name] : [...was, name]
      // It takes the room of a message that is there.
      const room = this.#log.firstMessage(names) === undefined ? 1 : 0
      const hindrance = this.#hindrance(name, known, room, added)
      if (hindrance !== undefined) return hindrance
      // It goes on under another key: no later wait is to find its instant.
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
    // A wait with a name of its own needs no verification, and a run that is being compensated is never held.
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

  /** How long a handler takes to ask for its steps says how long a later attempt has to wait for that (holds.ts). */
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

  /** Nothing new begins anyway. */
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

  /** Gives a kept result when its turn has come. */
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

  /** What a handler awaits that may not go beyond its kept steps. Throws if there is no room for so many entries. */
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
      // The handler only had to come here, so that it is known how its steps are undone.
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
   * Begins the step once all that the handler has got is committed: else another attempt might get something else, and not come here.
   * Kept results that it asks for beside the step come first.
   */
  async #afterAll<T>(begin: () => Promise<T>): Promise<T> {
    this.#attempt.began()
    await (this.#log.isOwed ? this.#attempt.keep() : undefined)
    if (this.#kept.isBehind) await new Promise<void>(resolve => this.#kept.afterLate(resolve))
    try {
      return this.#attempt.refusal() ?? begin()
    } finally {
      // Begun: between two tries the step waits, and the handler may be left.
      this.#attempt.ended()
    }
  }

  // --- the attempt

  get hasEnded(): boolean {
    return this.#attempt.hasEnded
  }

  /** Calls back once no step is under way: one that goes on beside a handler that has failed would run twice at a time. */
  whenIdle(done: () => void): void {
    this.#attempt.whenIdle(done)
  }

  /** Messages, ends of children, and how far all is committed. */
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

  /** The attempt no longer counts. */
  abort(): void {
    this.#attempt.abort(this.#pieces?.isWaiting === true)
  }

  /** The handler has completed: what it waited for last is kept with its result. */
  complete(): void {
    this.#log.goOn()
    this.#log.sayRest()
    this.end()
  }

  /** The handler has failed: calls back once no step is under way. */
  whenFailed(done: () => void): void {
    this.#log.stopGoingOn()
    this.whenIdle(done)
  }

  /** The handler has failed by this error, and its steps have ended. */
  fail(error: unknown): void {
    this.#log.fails(error)
    this.end()
  }

  /** Nothing more comes of the handler. */
  end(): void {
    this.#attempt.end()
  }

  /**
   * The handler has failed for good with this error, or did so in an earlier attempt. False: there is nothing to undo. Else the run
   * ends once all is undone.
   */
  undo(error?: string): boolean {
    const mayHave = this.#madeUndo !== undefined || this.#log.steps.isUndone
    return mayHave && !this.#host.isRehearsal && this.#undo.begin(error)
  }

  // --- parts that most runs do without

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
