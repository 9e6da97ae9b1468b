/**
 * What a handler waits for: each wait ends in a turn of its own, and the handler is left once all that it asked for waits for long. It
 * never hears of that: what it awaits does not settle.
 */

import { progressNote } from '../../model/task/steps/continuation.ts'
import { ASKED, NO_BODY, STEP_ENTRY, type StepEntry, valueIn } from '../../model/task/steps/entries.ts'
import { isCleanUp, NOTE } from '../../model/task/steps/notes.ts'
import type { Timer } from '../../ports/clock.ts'
import { pausedGroup } from './child-groups.ts'
import type { KeptSteps } from './replayed-steps.ts'
import type { StepLog } from './step-log.ts'
import { NOTHING, type StepsAttempt, type StepsHost } from './step-options.ts'
import { timeoutError } from './step-values.ts'

/** Waits that are no longer than this stay in their handler, ms. More: they hold its place. Less: more runs leave and come back. */
const STAY_MS = 1000
/**
 * So long a handler that has just got a result may be at work outside of steps before it is left for what else it has asked for, ms. More:
 * such waits hold their places longer. Less: slower work between steps is cut off.
 */
const WORK_MS = 60_000
/** Replaces WORK_MS while the run is being handed over. A higher value delays the node's close. */
const HAND_OVER_WORK_MS = 250
/**
 * A run that has kept so much stays for STAY_MS at a wait that may be over at any time: each entry goes through all that is kept, so a
 * stream of messages would cost the square of their number. Less: more runs hold their places for a second.
 */
const LARGE_ENTRIES = 256
/** Longest delay of a timer. */
const TIMER_MS_MAX = 2_147_483_647
const NEVER = Number.POSITIVE_INFINITY

interface Wait {
  readonly entry: StepEntry
  /** Looks whether it is over. */
  readonly look: () => boolean
  /** What is to wake the run, if that is not the entry alone. */
  readonly entries: (() => readonly StepEntry[]) | undefined
}

interface WaitsParts {
  readonly host: Pick<StepsHost, 'now' | 'defer' | 'setTimer' | 'handsOver' | 'progress'>
  readonly attempt: StepsAttempt
  readonly log: StepLog
  readonly kept: KeptSteps
}

export class Waits {
  readonly #parts: WaitsParts
  readonly #waits = new Set<Wait>()
  #timer: Timer | undefined
  #mayLeave = false
  #willLook = false
  /** A look waits for its turn. */
  #isQueued = false
  /** The handler got a result, and has not asked for a wait since: it may be at work. */
  #mayWork = false
  #workTimer: Timer | undefined
  /** When the handler got a result last, epoch ms. */
  gaveAt: number
  /** The task's owner is closing. */
  isHandOverRequested = false
  /** A step or a short sleep is left to the next process. */
  #hasPostponed = false

  constructor(parts: WaitsParts) {
    this.#parts = parts
    this.gaveAt = parts.host.now()
  }

  /** No further step may start in this invocation. The clean-up of a cancelled run is exempt, because it has its own time limit. */
  get handsOver(): boolean {
    const { host, log } = this.#parts
    return host.handsOver(this.isHandOverRequested) && !isCleanUp(log.steps)
  }

  /** Leaves the step to the next process. Its open entry is already due, so any owner resumes the run immediately. */
  postpone(step: StepEntry): Promise<never> {
    this.#hasPostponed = true
    this.add(
      { ...step, at: NEVER },
      () => false,
      () => [step],
    )
    return NOTHING
  }

  /** Leaves the handler if it has returned without awaiting a postponed step. */
  leaveIfPostponed(): boolean {
    const isPending = this.#hasPostponed && [...this.#waits].some(({ entry }) => entry.kind === 'step')
    if (isPending) this.#leave()
    return isPending
  }

  /** Resolves at the instant of the entry: in this handler if that is soon, else when it is entered again. */
  until(entry: StepEntry, ended?: () => void): Promise<void> {
    const { host, attempt, kept } = this.#parts
    const leftMs = entry.at - host.now()
    return new Promise(resolve => {
      const end = (): void => {
        kept.wentOn()
        ended?.()
        resolve()
        this.gave()
      }
      const isPostponed = leftMs > 0 && this.handsOver
      if (isPostponed) this.#hasPostponed = true
      if (leftMs > STAY_MS || isPostponed) {
        this.add(entry, () => {
          if (host.now() < entry.at) return false
          end()
          return true
        })
        return
      }
      attempt.began()
      const due = async (): Promise<void> => {
        const turn = attempt.turns.ofOther()
        if (turn !== undefined) await turn
        if (!attempt.hasEnded) end()
        // Behind what follows: the next try of a step must not begin beside an undo.
        queueMicrotask(() => attempt.ended())
      }
      host.setTimer(Math.max(0, Math.ceil(leftMs)), () => kept.afterLate(() => void due()))
    })
  }

  /** Resolves with the first message of these names; the last is the one that it has now. */
  forMessage<T>(names: readonly string[], entry: StepEntry): Promise<T> {
    const { host, log } = this.#parts
    return new Promise((resolve, reject) => {
      this.add(entry, () => {
        const message = log.firstMessage(names)
        if (message !== undefined) {
          log.receive(entry, message)
          resolve(valueIn(message.body) as T)
        } else if (host.now() >= entry.at)
          reject(log.fail(entry, timeoutError(`Timed out waiting for message "${names.at(-1)}".`)))
        else return false
        return true
      })
    })
  }

  /** `look` is called when something may have come, and at the instant of the entry: it says whether the wait is over. */
  add(entry: StepEntry, look: () => boolean, entries?: () => readonly StepEntry[]): void {
    this.#waits.add({ entry, look, entries })
    this.gave(false)
    // What has come is given after what was kept.
    this.#lookLater()
  }

  /** The handler has got a result, or an error. */
  gave(mayWork = true): void {
    this.#mayWork = mayWork
    if (mayWork) this.gaveAt = this.#parts.host.now()
    this.#workTimer?.cancel()
    this.#workTimer = undefined
  }

  /** Something may have come. */
  look(): void {
    // The handler may have received a result in this turn. A wait that ended now could overtake that result in a race.
    if (this.#willLook) return
    const { attempt, kept } = this.#parts
    kept.afterLate(() => {
      if (this.#waits.size === 0 || this.#isQueued) return
      const turn = attempt.turns.ofOther()
      if (turn !== undefined) void this.#lookAt(turn)
      else if (this.#look()) this.#lookLater()
    })
  }

  async #lookAt(turn: Promise<void>): Promise<void> {
    const { attempt } = this.#parts
    this.#isQueued = true
    attempt.began()
    await turn
    this.#isQueued = false
    // Before the look: a handler that has ended meanwhile takes no message.
    attempt.ended()
    if (this.#look()) void this.#lookAt(attempt.turns.next())
  }

  /** Ends the first wait that is over. True: the others are to be looked at in a turn of their own, as kept results are given. */
  #look(): boolean {
    const { host, attempt, kept } = this.#parts
    if (attempt.hasEnded) return false
    for (const wait of this.#waits) {
      if (!wait.look()) continue
      kept.wentOn()
      this.gave()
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
    this.#timer = host.setTimer(ms, () => this.look())
    return false
  }

  /** Once for all waits that were asked for together. */
  #lookLater(): void {
    const { host, attempt } = this.#parts
    if (this.#willLook) return
    this.#willLook = true
    attempt.began()
    host.defer(() => {
      this.#willLook = false
      this.look()
      attempt.ended()
    })
  }

  /** Leaves the handler if all that it asked for waits for long, and nothing else comes up meanwhile. */
  leaveIfLong(): void {
    const { host, attempt } = this.#parts
    if (attempt.hasEnded || this.#mayLeave || attempt.isBusy || this.#waits.size === 0) return
    this.#mayLeave = true
    host.defer(() => {
      this.#mayLeave = false
      if (attempt.hasEnded || attempt.isBusy || this.#waits.size === 0) return
      const soon = host.now() + STAY_MS
      if (!this.#hasPostponed) for (const { entry } of this.#waits) if (entry.at <= soon) return
      const workMs = this.#hasPostponed ? HAND_OVER_WORK_MS : WORK_MS
      const stayMs = this.#mayWork ? workMs : this.#stayMs()
      if (stayMs <= 0) return this.#leave()
      this.#workTimer ??= host.setTimer(stayMs, () => {
        this.gave(false)
        this.leaveIfLong()
      })
    })
  }

  #stayMs(): number {
    const { host, log } = this.#parts
    if (log.steps.size < LARGE_ENTRIES) return 0
    const mayCome = [...this.#waits].some(({ entry }) => entry.kind === 'wait' || entry.kind === 'all')
    const ms = Math.ceil(this.gaveAt + STAY_MS - host.now())
    // More: the clock was set back.
    return mayCome && ms <= STAY_MS ? ms : 0
  }

  #leave(): void {
    const awaited: StepEntry[] = []
    for (const { entry, entries } of this.#waits) {
      const list = entries?.() ?? [entry]
      if (list[0]?.key === NOTE.hold && list[0].kind === 'begin') return this.leaveHeld(list[0])
      for (const each of list) awaited.push(each)
    }
    this.#leaveFor(awaited)
  }

  /** Nothing wakes a held run but its hold. */
  leaveHeld(note: StepEntry): void {
    this.#leaveFor([note])
  }

  #leaveFor(awaited: readonly StepEntry[]): void {
    const { host, attempt, log } = this.#parts
    const progress = progressNote(log.steps, host.progress)
    if (progress !== undefined) log.take(progress)
    // It has gone on after the errors that it got.
    log.goOn()
    for (const each of awaited) if (log.steps.get(each.kind, each.key) !== each) log.take(each)
    const open = new Set(awaited.map(({ kind, key }) => `${kind} ${key}`))
    // The handler has changed, and not come to these yet: nothing is to wake it for them.
    for (const entry of log.steps.open())
      if (ASKED.includes(entry.kind) && !open.has(`${entry.kind} ${entry.key}`)) {
        const paused =
          entry.kind === 'all' ? pausedGroup(entry) : ({ ...entry, state: 'failed', body: NO_BODY } as const)
        if (paused !== entry) log.take(paused)
      }
    log.say()
    attempt.leave()
  }

  /** A wait that is never over. */
  forever(): Promise<never> {
    this.add({ ...STEP_ENTRY, kind: 'wait', key: '', state: 'open', at: NEVER }, () => false)
    return NOTHING
  }

  clear(): void {
    this.#waits.clear()
  }

  stop(): void {
    this.#workTimer?.cancel()
    this.#timer?.cancel()
    this.#waits.clear()
  }
}
