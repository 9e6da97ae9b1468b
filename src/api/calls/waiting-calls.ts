/** The calls that wait in a window (call-window.ts). A call whose signal aborts before its turn is never sent. */

import type { CarillonError } from '../../errors.ts'
import type { DefinitionInput } from '../../model/task/definition.ts'
import {
  isOutage,
  mergeOutcomes,
  type ScheduleOutcomes,
  type SentPart,
} from '../scheduling/schedule-outcomes.ts'
import { PART_TASKS_MAX, type WaitingCall } from './call-window.ts'
import type { FifoGate } from './fifo-gate.ts'
import { type DelayedInput, userIdsOf } from './request-ids.ts'

export interface WaitingListHost {
  now(): number
  /** Returns the creation time of a task that is sent now. */
  dateCall(calledAt: number, now: number): number
  /** Set if the list has tasks that must wait for the earlier tasks of their FIFO queues. */
  readonly fifoGate: FifoGate | undefined
  /** `from` is the position of the part's first task in the list. */
  send(part: readonly DelayedInput[], from: number): Promise<ScheduleOutcomes>
  /** Called once, when the list stops waiting. `unsent` is the number of tasks that will never be sent. */
  ended(unsent: number): void
}

/** A `schedule()` call. Once its first part is sent, an abort does not stop the other parts. */
export class WaitingList implements WaitingCall {
  readonly ids: readonly string[]
  readonly outcomes: Promise<ScheduleOutcomes>
  isWaiting = true
  sentCount = 0
  readonly #inputs: readonly DefinitionInput[]
  readonly #signal: AbortSignal | undefined
  readonly #host: WaitingListHost
  readonly #parts: SentPart[] = []
  readonly #resolve: (outcomes: Promise<ScheduleOutcomes>) => void

  constructor(inputs: readonly DefinitionInput[], signal: AbortSignal | undefined, host: WaitingListHost) {
    const { promise, resolve } = Promise.withResolvers<ScheduleOutcomes>()
    this.ids = userIdsOf(inputs)
    this.outcomes = promise
    this.#inputs = inputs
    this.#signal = signal
    this.#host = host
    this.#resolve = resolve
  }

  get isBlocked(): boolean {
    return this.#host.fifoGate?.blocks(this.#nextPart) === true
  }

  get #nextPart(): readonly DefinitionInput[] {
    const tasks = this.#inputs.slice(this.sentCount, this.sentCount + PART_TASKS_MAX)
    return this.#host.fifoGate?.firstRequestOf(tasks) ?? tasks
  }

  sendPart(): number {
    const from = this.sentCount
    if (from === 0 && this.#signal?.aborted === true) {
      this.#end()
      return 0
    }
    const now = this.#host.now()
    // The due times stay.
    const part = this.#nextPart.map(input => {
      const madeAt = this.#host.dateCall(input.madeAt, now)
      return madeAt === input.madeAt ? input : { ...input, madeAt, waitedMs: madeAt - input.madeAt }
    })
    const answers = this.#host.send(part, from)
    this.#parts.push({ count: part.length, answers })
    this.sentCount += part.length
    if (this.sentCount === this.#inputs.length) this.#end()
    // A part can be rejected before the last part is sent. The merged outcomes report that error.
    else answers.catch(() => undefined)
    return part.length
  }

  fail(error: CarillonError): void {
    const count = this.#inputs.length - this.sentCount
    const answers = isOutage(error)
      ? Promise.resolve({ answers: new Array<CarillonError>(count).fill(error), copies: 0 })
      : Promise.reject(error)
    this.#parts.push({ count, answers })
    this.#end()
  }

  #end(): void {
    this.isWaiting = false
    this.#host.ended(this.#inputs.length - this.sentCount)
    this.#resolve(mergeOutcomes(this.#parts))
  }
}

/** Any other call about a task. It waits only to stay behind an earlier call about that task. */
export class FollowingCall<T> implements WaitingCall {
  readonly ids: readonly string[]
  isWaiting = true
  readonly #send: () => Promise<T>
  readonly #result = Promise.withResolvers<T>()

  /** `send` must reject if the call's signal has aborted. */
  constructor(id: string, send: () => Promise<T>) {
    this.ids = [id]
    this.#send = send
  }

  get response(): Promise<T> {
    return this.#result.promise
  }

  sendPart(): number {
    this.isWaiting = false
    this.#result.resolve(this.#send())
    return 0
  }

  fail(error: CarillonError): void {
    this.isWaiting = false
    this.#result.reject(error)
  }
}
