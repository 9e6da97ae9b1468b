/**
 * Limits a caller's unanswered tasks on a shared database (docs/internals/instances.md#overload). One thread of the
 * scheduler accepts tasks, completes runs and renews the lease, so a flood of tasks would cost the scheduler its lease.
 * Further calls wait here in call order. A waiting call is not a request yet, so it has no deadline and cannot expire.
 */

import type { CarillonError } from '../../errors.ts'
import { Deque } from '../../lib/collections/deque.ts'
import type { Clock } from '../../ports/clock.ts'

/** The window of a caller that was idle, or whose scheduler is slow. */
const WINDOW_TASKS_MIN = 500
/**
 * The window has room for the tasks that were answered in about this time. A higher value makes fewer and larger
 * commits, but delays runs and lease renewals on a slow machine.
 */
const WINDOW_MS = 500
/** An engine executes a batch in one turn, so a longer list is sent in parts. */
export const PART_TASKS_MAX = 1000
/** The calls of one burst are made slightly after the first batch is sent. They still fail together with that batch. */
const DEADLINE_SHARE_MIN = 0.95
/**
 * Older calls are dated when they are sent, because an engine rejects a request that is a minute old. Younger calls keep
 * their time, which orders them among the calls of other processes.
 */
const AGE_MS_MAX = 15_000

export interface WaitingCall {
  /** The user-chosen IDs of the call's tasks. */
  readonly ids: readonly string[]
  /** True until the call has been sent completely, or has ended. */
  readonly isWaiting: boolean
  /** True while the call must wait for the response to an earlier call. */
  readonly isBlocked?: boolean
  /** Sends the call or its next part, and returns the number of new tasks in that part. */
  sendPart(): number
  /** Ends the unsent rest of the call. */
  fail(error: CarillonError): void
}

export type WindowClock = Pick<Clock, 'monotonic' | 'setTimer'>

export class CallWindow {
  readonly #clock: WindowClock
  /** `since` is in monotonic ms. */
  readonly #queue = new Deque<{ readonly call: WaitingCall; readonly since: number }>()
  readonly #waitingCountById = new Map<string, number>()
  #unansweredTasks = 0
  /** The count decays exponentially from the monotonic time `at`. */
  readonly #answered = { tasks: 0, at: Number.NEGATIVE_INFINITY }
  /** When a call was last too old to keep its time, in epoch ms. */
  #redatedAt = Number.NEGATIVE_INFINITY
  #isLifted = false
  #onEmpty: (() => void) | undefined

  constructor(clock: WindowClock) {
    this.#clock = clock
  }

  /** The number of waiting calls. */
  get length(): number {
    return this.#queue.length
  }

  /** Whether a call about this task is waiting. */
  holds(id: string): boolean {
    return this.#waitingCountById.has(id)
  }

  /** Returns true if the tasks may be sent now. They then count as unanswered. */
  admit(tasks: number): boolean {
    if (this.#queue.length > 0 || tasks > PART_TASKS_MAX || !this.#hasRoom) return false
    this.#unansweredTasks += tasks
    return true
  }

  add(call: WaitingCall): void {
    for (const id of call.ids) this.#waitingCountById.set(id, (this.#waitingCountById.get(id) ?? 0) + 1)
    this.#queue.push({ call, since: this.#clock.monotonic() })
    if (this.#queue.length === 1) this.#advance()
  }

  /**
   * Returns the creation time of a call that leaves the window, in epoch ms. That time never precedes the time of an earlier
   * call, which would otherwise supersede this one (engine/requests/schedule/waited-calls.ts).
   */
  dateCall(calledAt: number, now: number): number {
    if (now - calledAt >= AGE_MS_MAX) this.#redatedAt = now
    // The clock may have been set back.
    return Math.max(calledAt, Math.min(this.#redatedAt, now))
  }

  answered(tasks: number): void {
    this.#unansweredTasks -= tasks
    this.#answered.tasks = this.#recentlyAnswered + tasks
    this.#answered.at = this.#clock.monotonic()
    this.#advance()
  }

  /**
   * Records that tasks have failed because no scheduler or database was available since `sentAt`. The calls that have
   * waited through the same time fail too. Otherwise, each window of calls would wait for a deadline of its own.
   */
  failed(tasks: number, sentAt: number, error: CarillonError): void {
    this.#unansweredTasks -= tasks
    const now = this.#clock.monotonic()
    this.#failUntil(now - DEADLINE_SHARE_MIN * (now - sentAt), error)
    this.#advance()
  }

  /** Gives the waiting calls up to `ms` to pass, and then sends the rest together. No call waits afterwards. */
  async lift(ms: number): Promise<void> {
    if (this.#queue.length > 0) {
      const { promise, resolve } = Promise.withResolvers<void>()
      const timer = this.#clock.setTimer(ms, resolve)
      this.#onEmpty = resolve
      await promise
      timer.cancel()
    }
    this.#isLifted = true
    this.#advance()
  }

  /** Fails all waiting calls. */
  stop(error: CarillonError): void {
    this.#failUntil(Number.POSITIVE_INFINITY, error)
  }

  get #hasRoom(): boolean {
    const tasks = this.#unansweredTasks
    return tasks < WINDOW_TASKS_MIN || this.#isLifted || tasks < this.#recentlyAnswered
  }

  get #recentlyAnswered(): number {
    const { tasks, at } = this.#answered
    return tasks * Math.exp((at - this.#clock.monotonic()) / WINDOW_MS)
  }

  #advance(): void {
    for (let next = this.#queue.peek(); next !== undefined && this.#hasRoom; next = this.#queue.peek()) {
      if (next.call.isBlocked === true && !this.#isLifted) return
      if (next.call.isWaiting) this.#unansweredTasks += next.call.sendPart()
      if (!next.call.isWaiting) this.#remove(next.call)
    }
  }

  #failUntil(until: number, error: CarillonError): void {
    for (
      let next = this.#queue.peek();
      next !== undefined && next.since <= until;
      next = this.#queue.peek()
    ) {
      if (next.call.isWaiting) next.call.fail(error)
      this.#remove(next.call)
    }
  }

  /** Removes the first call of the queue. */
  #remove({ ids }: WaitingCall): void {
    this.#queue.shift()
    for (const id of ids) {
      const count = this.#waitingCountById.get(id) ?? 0
      if (count > 1) this.#waitingCountById.set(id, count - 1)
      else this.#waitingCountById.delete(id)
    }
    if (this.#queue.length === 0) this.#onEmpty?.()
  }
}
