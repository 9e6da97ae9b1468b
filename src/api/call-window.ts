/**
 * Limits a caller's unanswered tasks on a shared database (docs/internals/instances.md#overload). One thread of the
 * scheduler accepts tasks, completes runs and renews the lease, so a flood of tasks would cost the scheduler its lease.
 * Further calls wait here in call order. A waiting call has no request ID or timestamp yet, so it cannot become too old.
 */

import type { CarillonError } from '../errors.ts'
import { Deque } from '../lib/deque.ts'
import { microtask } from '../lib/microtask.ts'
import type { Clock, Timer } from '../ports/clock.ts'

/** The smallest window, and the largest part of a list that waits. */
export const WINDOW_TASKS_MIN = 500
/** The window has room for as many tasks as were answered in this time. */
const WINDOW_MS = 500
/** A relay needs 2 seconds to find that no scheduler answers. It then stores plain tasks in the inbox. */
export const STALL_MS = 2500

export interface WaitingCall {
  /** The number of tasks that count towards the window. */
  readonly tasks: number
  /** True for plain tasks, which depend on no earlier call. */
  readonly isPlain: boolean
  /** True for tasks that the inbox cannot store. */
  readonly needsScheduler: boolean
  /** Sends the call. A call with tasks passes `onAnswer` the error, if no scheduler was available. */
  send(onAnswer: OnAnswer | undefined): void
  /** Ends the call without sending it. */
  fail(error: CarillonError): void
}

export type OnAnswer = (unavailable?: CarillonError) => void

interface Entry {
  /** Undefined once the call has been sent or has failed. */
  call: WaitingCall | undefined
  /** In monotonic ms. */
  readonly since: number
}

export type WindowClock = Pick<Clock, 'monotonic' | 'setTimer'>

export class CallWindow {
  readonly #clock: WindowClock
  readonly #queue = new Deque<Entry>()
  /** The plain tasks in `#queue`. */
  readonly #plainQueue = new Deque<Entry>()
  /** The calls that were sent in order, from the oldest unanswered one. */
  readonly #sent = new Deque<{ readonly at: number; isAnswered: boolean }>()
  readonly #answers = new Deque<{ readonly at: number; readonly tasks: number }>()
  #answeredTasks = 0
  #unansweredTasks = 0
  /** The unanswered plain tasks that were sent out of order. */
  #overtakingTasks = 0
  /** The latest call that found no scheduler. */
  #failure: { readonly sentAt: number; readonly error: CarillonError } | undefined
  #timer: Timer | undefined
  #isLifted = false

  constructor(clock: WindowClock) {
    this.#clock = clock
  }

  get isEmpty(): boolean {
    return this.#queue.length === 0
  }

  /** Whether a new call with this many tasks may be sent without waiting. */
  admits(tasks: number): boolean {
    return this.isEmpty && this.#hasRoomFor(tasks)
  }

  /** Records that tasks were sent. Call the returned function when they are answered. */
  track(tasks: number): OnAnswer | undefined {
    if (tasks === 0) return undefined
    const sent = { at: this.#clock.monotonic(), isAnswered: false }
    this.#sent.push(sent)
    this.#unansweredTasks += tasks
    return error => {
      sent.isAnswered = true
      while (this.#sent.peek()?.isAnswered === true) this.#sent.shift()
      this.#unansweredTasks -= tasks
      if (error === undefined) this.#recordAnswer(tasks)
      else this.#failure = { sentAt: sent.at, error }
      this.#advance()
    }
  }

  /** Queues a call. The returned function fails the call, or returns false if the call no longer waits. */
  add(call: WaitingCall): (error: CarillonError) => boolean {
    const entry: Entry = { call, since: this.#clock.monotonic() }
    this.#queue.push(entry)
    if (call.isPlain) this.#plainQueue.push(entry)
    this.#advance()
    return this.#withdraw.bind(this, entry)
  }

  /** Sends all waiting calls, and admits all future calls. */
  lift(): void {
    this.#isLifted = true
    this.#advance()
  }

  /** Fails all waiting calls. */
  stop(error: CarillonError): void {
    for (const entry of this.#queue.toArray()) take(entry)?.fail(error)
    this.lift()
  }

  #withdraw(entry: Entry, error: CarillonError): boolean {
    const call = take(entry)
    if (call === undefined) return false
    call.fail(error)
    // One signal can abort many calls. None of them may be sent in between.
    microtask(() => this.#advance())
    return true
  }

  #hasRoomFor(tasks: number): boolean {
    const wanted = this.#unansweredTasks + tasks
    if (tasks === 0 || wanted <= WINDOW_TASKS_MIN || this.#isLifted) return true
    this.#forgetOldAnswers(this.#clock.monotonic())
    return wanted <= this.#answeredTasks
  }

  #recordAnswer(tasks: number): void {
    const at = this.#clock.monotonic()
    this.#forgetOldAnswers(at)
    this.#answers.push({ at, tasks })
    this.#answeredTasks += tasks
  }

  #forgetOldAnswers(now: number): void {
    while ((this.#answers.peek()?.at ?? now) < now - WINDOW_MS)
      this.#answeredTasks -= this.#answers.shift()?.tasks ?? 0
  }

  #advance(): void {
    for (let entry = this.#queue.peek(); entry !== undefined; entry = this.#queue.peek()) {
      const failure = this.#failure
      // Without this rule, each window of calls would wait for a deadline of its own.
      if (entry.call?.needsScheduler === true && failure !== undefined && entry.since <= failure.sentAt)
        take(entry)?.fail(failure.error)
      const tasks = entry.call?.tasks ?? 0
      if (!this.#hasRoomFor(tasks)) break
      this.#queue.shift()
      take(entry)?.send(this.track(tasks))
    }
    this.#overtakeIfStalled()
  }

  /** The inbox could store plain tasks, so they must not wait behind calls that need a scheduler. */
  #overtakeIfStalled(): void {
    for (let entry = this.#plainQueue.peek(); entry !== undefined; entry = this.#plainQueue.peek()) {
      if (entry.call !== undefined) {
        const { tasks } = entry.call
        const now = this.#clock.monotonic()
        const waitMs = (this.#sent.peek()?.at ?? now) + STALL_MS - now
        if (waitMs > 0) return this.#advanceIn(waitMs)
        if (this.#overtakingTasks + tasks > WINDOW_TASKS_MIN) return
        this.#overtakingTasks += tasks
        take(entry)?.send(() => {
          this.#overtakingTasks -= tasks
          this.#advance()
        })
      }
      this.#plainQueue.shift()
    }
    this.#timer?.cancel()
    this.#timer = undefined
  }

  #advanceIn(ms: number): void {
    this.#timer ??= this.#clock.setTimer(Math.ceil(ms), () => {
      this.#timer = undefined
      this.#advance()
    })
  }
}

function take(entry: Entry): WaitingCall | undefined {
  const { call } = entry
  entry.call = undefined
  return call
}
