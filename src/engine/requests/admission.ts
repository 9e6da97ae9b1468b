/**
 * Limits the new tasks that an engine on a shared database works on concurrently. The engine's thread also renews the
 * lease and completes runs, so a flood of calls must wait instead of filling that thread.
 *
 * Sessions are served round-robin, and the calls of one session stay in order. A waiting call stays encoded. Its
 * caller limits the memory of its unanswered calls.
 */

import { CarillonError } from '../../errors.ts'
import type { Clock, Timer } from '../../ports/clock.ts'

export interface AdmissionRequest {
  readonly call: number
  /** The number of new tasks. A call with 0 tasks only keeps its place behind its session's earlier calls. */
  readonly count: number
  start(): void
  reject(error: CarillonError): void
}

interface SessionCalls {
  readonly waiting: Array<AdmissionRequest & { readonly since: number }>
  readonly started: Map<number, { readonly count: number; readonly tick: number }>
}

/**
 * The engine works on as many tasks as it has answered in about this time. A higher value makes fewer, larger commits,
 * but delays runs and lease renewals on a slow machine.
 */
const WINDOW_MS = 500
/** The window of an engine that is slow or was idle, in tasks. */
export const WINDOW_TASKS_MIN = 500
/** An engine cannot deduplicate a request that is a minute old, so a call must start or fail before then. */
export const ADMISSION_WAIT_MS_MAX = 45_000
const TICK_MS = 1000
/** A call that takes this many ticks waits for something other than CPU time, and no longer holds back other calls. */
const STALLED_TICKS = 3

export class Admission {
  readonly #clock: Pick<Clock, 'monotonic' | 'setTimer' | 'defer'>
  /** The sessions that have scheduled tasks. The next one to serve comes first. */
  readonly #sessions = new Map<object, SessionCalls>()
  #startedTasks = 0
  #waitingCalls = 0
  /** The count decays exponentially. */
  #answered = { tasks: 0, at: Number.NEGATIVE_INFINITY }
  #tick = 0
  #timer: Timer | undefined
  #isResuming = false

  constructor(clock: Pick<Clock, 'monotonic' | 'setTimer' | 'defer'>) {
    this.#clock = clock
  }

  /** Whether a call of this session is waiting. */
  holds(session: object): boolean {
    return (this.#sessions.get(session)?.waiting.length ?? 0) > 0
  }

  submit(session: object, request: AdmissionRequest): void {
    const calls: SessionCalls = this.#sessions.get(session) ?? { waiting: [], started: new Map() }
    this.#sessions.set(session, calls)
    if (this.#waitingCalls === 0 && this.#hasRoom) return this.#start(calls, request)
    calls.waiting.push({ ...request, since: this.#clock.monotonic() })
    this.#waitingCalls++
    this.#timer ??= this.#clock.setTimer(TICK_MS, () => this.#onTick())
  }

  answered(session: object, call: number): void {
    const calls = this.#sessions.get(session)
    const count = calls?.started.get(call)?.count
    if (calls === undefined || count === undefined) return
    this.#answered = { tasks: this.#recentlyAnswered + count, at: this.#clock.monotonic() }
    this.#release(calls, call)
  }

  closed(session: object): void {
    const calls = this.#sessions.get(session)
    if (calls === undefined) return
    this.#sessions.delete(session)
    this.#waitingCalls -= calls.waiting.splice(0).length
    for (const call of calls.started.keys()) this.#release(calls, call)
  }

  get #hasRoom(): boolean {
    return this.#startedTasks < WINDOW_TASKS_MIN || this.#startedTasks < this.#recentlyAnswered
  }

  get #recentlyAnswered(): number {
    const { tasks, at } = this.#answered
    return tasks * Math.exp((at - this.#clock.monotonic()) / WINDOW_MS)
  }

  #start(calls: SessionCalls, { call, count, start }: AdmissionRequest): void {
    this.#release(calls, call)
    if (count > 0) calls.started.set(call, { count, tick: this.#tick })
    this.#startedTasks += count
    start()
  }

  #release({ started }: SessionCalls, call: number): void {
    const count = started.get(call)?.count
    if (count === undefined) return
    started.delete(call)
    this.#startedTasks -= count
    if (this.#waitingCalls === 0 || this.#isResuming) return
    this.#isResuming = true
    this.#clock.defer(() => this.#resume())
  }

  #resume(): void {
    this.#isResuming = false
    // The loop visits a session again after the session has moved to the end.
    for (const [session, calls] of this.#sessions) {
      if (!this.#hasRoom) return
      const request = calls.waiting.shift()
      if (request === undefined) continue
      this.#waitingCalls--
      this.#sessions.delete(session)
      this.#sessions.set(session, calls)
      this.#start(calls, request)
    }
  }

  #onTick(): void {
    this.#tick++
    const now = this.#clock.monotonic()
    for (const calls of this.#sessions.values()) {
      for (const [call, { tick }] of calls.started)
        if (this.#tick - tick >= STALLED_TICKS) this.#release(calls, call)
      const fresh = calls.waiting.findIndex(({ since }) => now - since < ADMISSION_WAIT_MS_MAX)
      const expired = calls.waiting.splice(0, fresh === -1 ? calls.waiting.length : fresh)
      this.#waitingCalls -= expired.length
      for (const request of expired) {
        if (request.count === 0) request.start()
        else request.reject(overloadedError())
      }
    }
    this.#timer = this.#waitingCalls === 0 ? undefined : this.#clock.setTimer(TICK_MS, () => this.#onTick())
  }
}

function overloadedError(): CarillonError {
  return new CarillonError(
    'TOO_MANY',
    `Cannot schedule the task: the scheduler is overloaded, and the call has waited for ${ADMISSION_WAIT_MS_MAX} ms. Await earlier schedule() calls first, or give the scheduler more CPU time.`,
  )
}
