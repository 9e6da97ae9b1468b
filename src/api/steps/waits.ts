/**
 * Tracks a handler's pending sleeps and waits, and settles each in its own event-loop turn. When only long waits
 * remain, the run is suspended. The handler is not notified: its promises simply never settle.
 */

import { microtask } from '../../lib/time/microtask.ts'
import { progressNote } from '../../model/task/steps/continuation.ts'
import {
  CALL_KINDS,
  NO_BODY,
  parseEntryBody,
  STEP_ENTRY_DEFAULTS,
  type StepEntry,
} from '../../model/task/steps/entries.ts'
import { isCleanUp, NOTE } from '../../model/task/steps/notes.ts'
import type { Timer } from '../../ports/clock.ts'
import type { CallPromise } from './call-promise.ts'
import { withWakeDisabled } from './child-groups.ts'
import type { StepHistory } from './replayed-steps.ts'
import type { StepLog } from './step-log.ts'
import { NEVER_SETTLES, type StepsAttempt, type StepsHost } from './step-options.ts'
import { timeoutError } from './step-values.ts'

/**
 * Waits up to this long do not suspend the run. A higher value occupies worker slots, and a lower value causes more
 * replays.
 */
const SHORT_WAIT_MS = 1000
/**
 * After a result, how long a handler may work outside of steps before a parallel wait suspends the run. A higher value
 * occupies worker slots, and a lower value interrupts slow work between steps.
 */
const NON_STEP_WORK_GRACE_MS = 60_000
/**
 * How long a handler may keep working outside of steps before its run is suspended and moved to another process during
 * a shutdown. A higher value delays the shutdown.
 */
const HANDOVER_GRACE_MS = 250
/**
 * A run with at least this many stored entries stays in memory for SHORT_WAIT_MS when it awaits messages or children,
 * instead of being suspended immediately. Each resumption replays all entries, so a stream of messages would otherwise
 * take quadratic time.
 */
const LARGE_RUN_ENTRIES = 256
/** The maximum delay that setTimeout supports. */
const TIMER_MS_MAX = 2_147_483_647
const NEVER = Number.POSITIVE_INFINITY

interface Wait {
  readonly entry: StepEntry
  /** Settles the wait and returns true if its condition is met. */
  readonly poll: () => boolean
  /** Returns the entries that wake the suspended run, if they differ from `entry`. */
  readonly entries: (() => readonly StepEntry[]) | undefined
}

interface WaitsParts {
  readonly host: Pick<StepsHost, 'now' | 'defer' | 'setTimer' | 'handsOver' | 'progress'>
  readonly attempt: StepsAttempt
  readonly log: StepLog
  readonly history: StepHistory
}

export class Waits {
  readonly #parts: WaitsParts
  readonly #waits = new Set<Wait>()
  /** For each message name, the `madeAfter` of its pending waits in ascending order. */
  readonly #receiversByName = new Map<string, number[]>()
  #timer: Timer | undefined
  #isSuspendScheduled = false
  #isPollScheduled = false
  /** True while a poll is queued behind earlier outcomes. */
  #isPollQueued = false
  /** True if the handler received a result and has not started a wait since, so it may be working outside of steps. */
  #mayBeWorking = false
  #suspendDelayTimer: Timer | undefined
  /** When the handler last received a result, in epoch ms. */
  lastResultAt: number
  /**
   * True if the node that owns the task is shutting down and has asked for the run to be suspended before its next
   * step.
   */
  isHandOverRequested = false
  /** True if a step or a sleep was postponed for the process that takes over the run. */
  #hasPostponedForHandover = false

  constructor(parts: WaitsParts) {
    this.#parts = parts
    this.lastResultAt = parts.host.now()
  }

  /**
   * True if the run must continue in another process, so no further step may start here. The cleanup of a cancelled run
   * is exempt, because it has its own time limit.
   */
  get handsOver(): boolean {
    const { host, log } = this.#parts
    return host.handsOver(this.isHandOverRequested) && !isCleanUp(log.steps)
  }

  /**
   * Leaves a step for the process that resumes the run after this one shuts down. The step is stored as already due, so
   * the run resumes without delay.
   */
  postpone(step: StepEntry): Promise<never> {
    this.#hasPostponedForHandover = true
    this.add(
      { ...step, at: NEVER },
      () => false,
      () => [step],
    )
    return NEVER_SETTLES
  }

  /** Suspends the run if the handler has returned without awaiting a postponed step. */
  suspendIfPostponed(): boolean {
    const isPending =
      this.#hasPostponedForHandover && [...this.#waits].some(({ entry }) => entry.kind === 'step')
    if (isPending) this.#suspend()
    return isPending
  }

  /** Resolves at `entry.at`. A long wait may suspend the run, and then resolves in a later invocation. */
  until(entry: StepEntry, ended?: () => void): Promise<void> {
    const { host, attempt, history } = this.#parts
    const leftMs = entry.at - host.now()
    return new Promise(resolve => {
      const end = (): void => {
        history.markResumed()
        ended?.()
        resolve()
        this.onResultDelivered()
      }
      const isPostponed = leftMs > 0 && this.handsOver
      if (isPostponed) this.#hasPostponedForHandover = true
      if (leftMs > SHORT_WAIT_MS || isPostponed) {
        this.add(entry, () => {
          if (host.now() < entry.at) return false
          end()
          return true
        })
        return
      }
      attempt.beginWork()
      const due = async (): Promise<void> => {
        const turn = attempt.turns.waitForTurn()
        if (turn !== undefined) await turn
        if (!attempt.hasEnded) end()
        // Stay busy until the continuation has run, so that a step's retry cannot start concurrently with compensation.
        microtask(() => attempt.endWork())
      }
      host.setTimer(Math.max(0, Math.ceil(leftMs)), () => history.afterQueuedResults(() => void due()))
    })
  }

  /**
   * Resolves with the oldest message that has one of these names. The last name is the current one, and the others are
   * previous names from the `was` option. `madeAfter` counts the results that the handler had received before the call.
   * `promise` returns the promise that the handler holds, and `isNew` is true if the deadline is not stored yet.
   */
  forMessage<T>(
    names: readonly string[],
    entry: StepEntry,
    madeAfter: number,
    promise: () => CallPromise<T>,
    isNew: boolean,
  ): Promise<T> {
    const { host, attempt, log } = this.#parts
    const name = names.at(-1) as string
    const receivers = this.#receiversByName.get(name) ?? []
    this.#receiversByName.set(name, receivers)
    return new Promise((resolve, reject) => {
      let wait: Wait
      const begin = (): void => {
        if (attempt.hasEnded) return
        receivers.splice(receivers.findLastIndex(each => each <= madeAfter) + 1, 0, madeAfter)
        wait = this.add(entry, poll)
      }
      const leave = (): void => void receivers.splice(receivers.lastIndexOf(madeAfter), 1)
      // A wait that has lost its race pauses until the handler uses its promise again.
      const pause = (): false => {
        leave()
        this.#waits.delete(wait)
        promise().onUse = begin
        if (isNew && entry.at !== NEVER && log.steps.get('wait', entry.key) === undefined) log.append(entry)
        if (receivers.length > 0) this.#schedulePoll()
        return false
      }
      const poll = (): boolean => {
        if (promise().hasLost) return pause()
        const message = log.firstMessage(names)
        // The message's time comes from another clock, so it counts only once this clock has reached the deadline too.
        const hasExpired = host.now() >= entry.at
        if (message !== undefined && !(hasExpired && message.at > entry.at)) {
          // An earlier wait may have lost a race inside a helper function. Waits that began together keep their order.
          if (receivers.at(-1) !== madeAfter) return false
          if (!promise().acceptsValue()) return pause()
          log.receive(entry, message)
          resolve(parseEntryBody(message.body) as T)
        } else if (hasExpired) {
          const error = timeoutError(`Timed out waiting for message "${name}".`)
          reject(log.fail(entry, { ...error, retryable: false }))
        } else return false
        leave()
        return true
      }
      begin()
    })
  }

  /** Registers a wait. `poll` is called after updates and at `entry.at`, and returns true once the wait has settled. */
  add(entry: StepEntry, poll: () => boolean, entries?: () => readonly StepEntry[]): Wait {
    const wait = { entry, poll, entries }
    this.#waits.add(wait)
    this.onResultDelivered(false)
    // Poll later, so that recorded results are delivered before new ones.
    this.#schedulePoll()
    return wait
  }

  get isWaiting(): boolean {
    return this.#waits.size > 0
  }

  /** Called when the handler receives a result or an error. */
  onResultDelivered(mayWork = true): void {
    this.#mayBeWorking = mayWork
    if (mayWork) this.lastResultAt = this.#parts.host.now()
    this.#suspendDelayTimer?.cancel()
    this.#suspendDelayTimer = undefined
  }

  /** Checks whether any pending wait can settle. */
  poll(): void {
    // Leave the check to the poll that is already scheduled. A wait that settled now could beat a result from this same
    // turn in a `Promise.race`, and replay would pick another winner.
    if (this.#isPollScheduled) return
    const { attempt, history } = this.#parts
    history.afterQueuedResults(() => {
      if (this.#waits.size === 0 || this.#isPollQueued) return
      const turn = attempt.turns.waitForTurn()
      if (turn !== undefined) void this.#pollAfter(turn)
      else if (this.#settleFirstReady()) this.#schedulePoll()
    })
  }

  async #pollAfter(turn: Promise<void>): Promise<void> {
    const { attempt } = this.#parts
    this.#isPollQueued = true
    attempt.beginWork()
    await turn
    this.#isPollQueued = false
    // Go idle before polling, so that a handler that has finished in the meantime does not consume a message.
    attempt.endWork()
    if (this.#settleFirstReady()) void this.#pollAfter(attempt.turns.next())
  }

  /**
   * Settles the first ready wait. Returns true if other waits remain, which must be polled in a later turn to match
   * replay.
   */
  #settleFirstReady(): boolean {
    const { host, attempt, history } = this.#parts
    if (attempt.hasEnded) return false
    for (const wait of this.#waits) {
      if (!wait.poll()) continue
      history.markResumed()
      this.onResultDelivered()
      this.#waits.delete(wait)
      if (this.#waits.size === 0) break
      return true
    }
    this.#timer?.cancel()
    this.#timer = undefined
    let next = NEVER
    for (const { entry } of this.#waits) if (entry.at < next) next = entry.at
    if (next === NEVER) return false
    const ms = Math.min(TIMER_MS_MAX, Math.max(0, Math.ceil(next - host.now())))
    this.#timer = host.setTimer(ms, () => this.poll())
    return false
  }

  /** Schedules a single poll for all waits added in this event-loop turn. */
  #schedulePoll(): void {
    const { host, attempt } = this.#parts
    if (this.#isPollScheduled) return
    this.#isPollScheduled = true
    attempt.beginWork()
    host.defer(() => {
      this.#isPollScheduled = false
      this.poll()
      attempt.endWork()
    })
  }

  /** Suspends the run if only long waits remain after the current event-loop turn. */
  suspendIfIdle(): void {
    const { host, attempt } = this.#parts
    if (attempt.hasEnded || this.#isSuspendScheduled || attempt.isBusy || this.#waits.size === 0) return
    this.#isSuspendScheduled = true
    host.defer(() => {
      this.#isSuspendScheduled = false
      if (attempt.hasEnded || attempt.isBusy || this.#waits.size === 0) return
      const soon = host.now() + SHORT_WAIT_MS
      if (!this.#hasPostponedForHandover) for (const { entry } of this.#waits) if (entry.at <= soon) return
      const workMs = this.#hasPostponedForHandover ? HANDOVER_GRACE_MS : NON_STEP_WORK_GRACE_MS
      const lingerMs = this.#mayBeWorking ? workMs : this.#suspendDelayMs()
      if (lingerMs <= 0) return this.#suspend()
      this.#suspendDelayTimer ??= host.setTimer(lingerMs, () => {
        this.onResultDelivered(false)
        this.suspendIfIdle()
      })
    })
  }

  #suspendDelayMs(): number {
    const { host, log } = this.#parts
    if (log.steps.size < LARGE_RUN_ENTRIES) return 0
    const mayCome = [...this.#waits].some(({ entry }) => entry.kind === 'wait' || entry.kind === 'all')
    const ms = Math.ceil(this.lastResultAt + SHORT_WAIT_MS - host.now())
    // A value above SHORT_WAIT_MS means that the clock was set back.
    return mayCome && ms <= SHORT_WAIT_MS ? ms : 0
  }

  #suspend(): void {
    const awaited: StepEntry[] = []
    for (const { entry, entries } of this.#waits) {
      const list = entries?.() ?? [entry]
      if (list[0]?.key === NOTE.hold && list[0].kind === 'begin') return this.suspendBlocked(list[0])
      for (const each of list) awaited.push(each)
    }
    if (this.#waits.size > 1) this.#parts.log.storeWaitStarts()
    this.#suspendUntil(awaited)
  }

  /**
   * Suspends a run that is blocked by a code change. Its sleeps and messages no longer wake it. It wakes only through
   * `note`, the entry that schedules the next check of the code.
   */
  suspendBlocked(note: StepEntry): void {
    this.#suspendUntil([note])
  }

  #suspendUntil(awaited: readonly StepEntry[]): void {
    const { host, attempt, log } = this.#parts
    const progress = progressNote(log.steps, host.progress)
    if (progress !== undefined) log.append(progress)
    // The handler reached a wait, so it must have caught any earlier errors.
    log.markErrorsCaught()
    // The owner needs every entry, because it must notice a wait that another attempt has already ended.
    for (const each of awaited) log.append(each)
    const open = new Set(awaited.map(({ kind, key }) => `${kind} ${key}`))
    // Changed handler code has not reached these recorded waits, so they must not wake the run.
    for (const entry of log.steps.open())
      if (CALL_KINDS.includes(entry.kind) && !open.has(`${entry.kind} ${entry.key}`)) {
        const paused =
          entry.kind === 'all'
            ? withWakeDisabled(entry)
            : ({ ...entry, state: 'failed', body: NO_BODY } as const)
        if (paused !== entry) log.append(paused)
      }
    log.flush()
    attempt.suspend()
  }

  /** Adds a wait that never settles. */
  forever(): Promise<never> {
    this.add({ ...STEP_ENTRY_DEFAULTS, kind: 'wait', key: '', state: 'open', at: NEVER }, () => false)
    return NEVER_SETTLES
  }

  clear(): void {
    this.#waits.clear()
  }

  stop(): void {
    this.#suspendDelayTimer?.cancel()
    this.#timer?.cancel()
    this.#waits.clear()
  }
}
