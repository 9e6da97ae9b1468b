/** Locates the current call of a handler: its parallel branch, and the functions that make it. Stacks are captured only where the order of calls may vary. */

import {
  branchOf,
  type CallStack,
  captureStack,
  isHandlerStarting,
} from '../../adapters/system/call-stack.ts'
import { stepKeyOf } from '../../model/task/steps/keys.ts'
import { CallNumbers } from './call-numbers.ts'
import type { CallOrder } from './call-order.ts'
import { functionSourcesOnStack, readSleepSource, type SleepSource } from './handler-source.ts'
import type { StepLog } from './step-log.ts'
import type { StepsHost } from './step-options.ts'

const NO_STACK: CallStack = []

export class CallSite {
  readonly numbers: CallNumbers
  readonly #host: Pick<StepsHost, 'source' | 'warn'>
  readonly #order: CallOrder
  readonly #log: StepLog
  readonly #isReplay: boolean
  #stack: CallStack | undefined
  #firstCallStack = NO_STACK
  #warnedStepNames: Set<string> | undefined

  constructor(host: Pick<StepsHost, 'source' | 'warn'>, log: StepLog, order: CallOrder) {
    this.#host = host
    this.#order = order
    this.#log = log
    this.#isReplay = log.steps.size > 0
    this.numbers = new CallNumbers(log, name => this.#warnOfSharedName(name))
  }

  /** Registers the start of a call. Must be called synchronously from the handler's code. */
  enter(): void {
    const order = this.#order
    order.recordCall()
    this.#stack = undefined
    const isFirst = order.callCount === 1
    if (isFirst && this.#isReplay) this.#firstCallStack = this.stack
    const mayVary =
      !isHandlerStarting() && (isFirst || !order.followsResultDirectly || this.numbers.hasBranches)
    this.numbers.branch = mayVary ? branchOf(this.stack) : ''
  }

  /**
   * Restores the call stack and parallel branch of a workflow call that was delayed to let other branches replay first.
   */
  resume(stack: CallStack): void {
    this.#order.recordCall()
    this.#stack = stack
    this.numbers.branch = branchOf(stack)
  }

  get stack(): CallStack {
    this.#stack ??= captureStack()
    return this.#stack
  }

  captureSources(): () => readonly string[] {
    const { stack } = this
    return () => [this.#host.source, ...functionSourcesOnStack(stack, this.#firstCallStack)]
  }

  sleepSource(): SleepSource {
    return readSleepSource(this.stack, this.#host.source)
  }

  /**
   * Warns if two steps with the same name may swap results on replay. That can happen if the first is still running and
   * the second starts after untracked I/O, in a parallel branch that cannot be identified.
   */
  checkOverlap(name: string): void {
    if (!this.#order.followsOutsideWork || this.numbers.branch !== '') return
    const { next } = this.numbers.seriesOf('step', name)
    if (next > 1 && this.#log.steps.get('step', stepKeyOf('step', name, next - 1)) === undefined)
      this.#warnOfSharedName(name)
  }

  #warnOfSharedName(name: string): void {
    this.#warnedStepNames ??= new Set()
    if (this.#warnedStepNames.has(name)) return
    this.#warnedStepNames.add(name)
    this.#host.warn(
      `Parallel branches share the step name '${name}', so their results may be mixed up when the workflow resumes. Make each name unique, for example by adding an id.`,
    )
  }
}
