/** Locates the current call of a handler: its parallel branch, and the functions that make it. Stacks are captured only where the order of calls may vary. */

import {
  branchOf,
  type CallStack,
  captureStack,
  isAwaitedByHandler,
  isHandlerStarting,
  placeOf,
} from '../../adapters/system/call-stack.ts'
import { stepDisplayName, withoutLoopScope } from '../../model/task/steps/keys.ts'
import type { CallNumbers, SameNameCalls } from './call-numbers.ts'
import type { CallOrder, CallOrigin } from './call-order.ts'
import {
  functionSourcesOnStack,
  hasLiteral,
  mayBeInRace,
  readSleepSource,
  type SleepSource,
} from './handler-source.ts'
import type { StepsHost } from './step-options.ts'

const NO_STACK: CallStack = []

export class CallSite {
  readonly numbers: CallNumbers
  readonly order: CallOrder
  /** True if the current call is the first one of an origin that follows work outside of steps. */
  followsOutsideWork = false
  readonly #host: Pick<StepsHost, 'source'>
  readonly #isReplay: boolean
  #stack: CallStack | undefined
  #firstCallStack = NO_STACK
  #originCount = 0

  constructor(host: Pick<StepsHost, 'source'>, numbers: CallNumbers, order: CallOrder, isReplay: boolean) {
    this.#host = host
    this.numbers = numbers
    this.order = order
    this.#isReplay = isReplay
  }

  /** Registers the start of a call. Must be called synchronously from the handler's code. */
  enter(): void {
    const { order } = this
    const hasNoOrigin = order.recordCall()
    this.#stack = undefined
    const isFirst = order.callCount === 1
    if (isFirst && this.#isReplay) this.#firstCallStack = this.stack
    const isStarting = isHandlerStarting()
    const mayVary =
      !isStarting &&
      (isFirst || !order.followsResultDirectly || this.numbers.hasBranches || !this.origin.isAwaited)
    this.#locateBranch(mayVary ? this.stack : NO_STACK)
    this.followsOutsideWork = hasNoOrigin && !isStarting
    if (this.followsOutsideWork) this.#beginOrigin()
    this.numbers.mayHideBranch = !this.origin.isAwaited
  }

  #locateBranch(stack: CallStack): void {
    const { numbers } = this
    numbers.branch = stack === NO_STACK ? '' : branchOf(stack)
    numbers.isCutOff = numbers.branch !== '' && !isAwaitedByHandler(stack)
  }

  #beginOrigin(): void {
    const isAwaited = isAwaitedByHandler(this.stack) && !mayBeInRace(this.stack, this.#host.source)
    this.#originCount++
    this.order.beginOrigin({
      isAwaited,
      gapMs: this.order.gapMs,
      sources: isAwaited ? [] : this.captureSources()(),
      resultCount: 0,
    })
  }

  get origin(): CallOrigin {
    return this.order.origin
  }

  /** False if the current call has the same position among the calls of its name in every invocation. */
  get mayVary(): boolean {
    return this.followsOutsideWork || this.#originCount > 1 || !this.origin.isAwaited
  }

  /** True if the current call is in a parallel branch whose calls can have another order in a replay. */
  get isInVaryingBranch(): boolean {
    return !this.origin.isAwaited || (this.mayVary && this.numbers.branch !== '')
  }

  /** Names the call or result that the current call directly follows. Empty after work outside of steps. */
  get predecessor(): string {
    const call = this.followsOutsideWork ? undefined : this.order.latestCall
    return call === undefined ? '' : `${call.kind} ${stepDisplayName(call)}`
  }

  /** Returns true if only call order identifies the current call. Slow. */
  isAnonymous({ name, next }: SameNameCalls): boolean {
    if (branchOf(this.stack) !== '' || isAwaitedByHandler(this.stack)) return false
    return next > 1 || hasLiteral(this.captureSources()(), withoutLoopScope(name))
  }

  /** Returns a function that makes this call the current one again, after a delay that lets other branches replay. */
  suspend(): () => void {
    const { stack, origin, followsOutsideWork } = this
    const { latestCall } = this.order
    return () => {
      this.order.recordCall()
      this.order.beginOrigin(origin)
      this.order.latestCall = latestCall
      this.followsOutsideWork = followsOutsideWork
      this.#stack = stack
      this.#locateBranch(stack)
      this.numbers.mayHideBranch = !origin.isAwaited
    }
  }

  get stack(): CallStack {
    this.#stack ??= captureStack()
    return this.#stack
  }

  /** The position of the call in the code of its parallel branch. */
  get place(): string {
    return placeOf(captureStack())
  }

  captureSources(): () => readonly string[] {
    const { stack } = this
    return () => [this.#host.source, ...functionSourcesOnStack(stack, this.#firstCallStack)]
  }

  sleepSource(): SleepSource {
    return readSleepSource(this.stack, this.#host.source)
  }
}
