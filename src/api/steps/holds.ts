/**
 * Blocks a run whose handler no longer matches its recorded steps, before any new side effect. This state is called a
 * hold. A hold uses no attempt and triggers no compensation. It is rechecked periodically and when a worker registers a
 * new handler. The handler that caused the hold is not invoked again.
 *
 * Invariant: an unchanged handler is never blocked, wherever an attempt was interrupted. One parallel branch may reach
 * a new step before the others have replayed theirs. The new step therefore waits, for a time based on the handler's
 * observed work outside of steps. Tested by test/testing/steps-held.test.ts and the simulator.
 */

import type { StepEntry, StepKind } from '../../model/task/steps/entries.ts'
import { numbered, shownName } from '../../model/task/steps/keys.ts'
import { droppedNote, type Hold, holdNote, NOTE, noted, noteOf } from '../../model/task/steps/notes.ts'
import type { Timer } from '../../ports/clock.ts'
import type { KeptSteps } from './replayed-steps.ts'
import type { StepLog } from './step-log.ts'
import { NOTHING, type StepsAttempt, type StepsHost } from './step-options.ts'
import type { Waits } from './waits.ts'

interface HoldsParts {
  readonly host: Pick<StepsHost, 'now' | 'defer' | 'setTimer' | 'edition' | 'source' | 'handlerVersion'>
  readonly attempt: StepsAttempt
  readonly log: StepLog
  readonly kept: KeptSteps
  readonly waits: Waits
  /** Captures the current call stack. The returned function reads the sources of its functions, which is slow. */
  captureSources(): () => readonly string[]
}

export type HoldReason = Pick<Hold, 'why' | 'at' | 'left' | 'count' | 'version' | 'isDoubtful'>

/** Bounds on how long a new step waits for recorded steps to be replayed. The run occupies a worker slot meanwhile. */
const PATIENCE_MS_MIN = 1000
const PATIENCE_MS_MAX = 60_000
/** A blocked run is rechecked after a tenth of the time it has been blocked, within these bounds. */
const LOOK_MS_MIN = 5000
const LOOK_MS_MAX = 120_000
/** The maximum numbers of handler registrations and step names stored in a hold. */
const EDITIONS_MAX = 16
const NAMES_MAX = 5

export class Holds {
  readonly #parts: HoldsParts
  /** The hold that was in effect when this attempt began. */
  readonly #before: Hold | undefined
  /** True if the user retried the run with `ignoreStepChanges`. */
  readonly isAsItIs: boolean
  /** The number of new steps that are waiting for recorded steps to be replayed. */
  #waiting = 0
  #isLooking = false

  constructor(parts: HoldsParts) {
    this.#parts = parts
    this.#before = noteOf<Hold>(parts.log.steps, NOTE.hold)
    this.isAsItIs = noteOf(parts.log.steps, NOTE.asItIs) === true
  }

  /** Called before the handler is invoked. Returns false if the run is blocked instead. */
  admits(): boolean {
    const { host, log } = this.#parts
    const { steps } = log
    const before = this.#before
    if (before?.by.includes(host.edition) === true && before.why !== 'pieces' && !this.isAsItIs)
      return this.hold(before)
    if (before !== undefined) log.take(holdNote(steps, undefined))
    if (this.isAsItIs) log.take(noted(steps, NOTE.asItIs, undefined))
    const { version } = steps
    const older = droppedNote({ kind: 'begin', key: '' })
    if (version <= host.handlerVersion || noteOf(steps, older) === true) return true
    if (!this.isAsItIs) return this.hold({ why: 'version', at: '', left: [], count: 0, version })
    log.take(noted(steps, older, true))
    return true
  }

  /** Blocks the run and suspends the handler immediately. */
  hold(reason: HoldReason): false {
    this.#parts.waits.leaveHeld(this.#noteOf(reason))
    return false
  }

  /** With `ignoreStepChanges`, records that the run continues without these entries, and returns true. */
  drops(entries: readonly StepEntry[]): boolean {
    if (!this.isAsItIs) return false
    const { log, kept } = this.#parts
    for (const entry of entries) {
      log.take(noted(log.steps, droppedNote(entry), true))
      kept.leftOver.delete(entry.kind, entry.key)
    }
    return true
  }

  /** Starts a new step or wait once every recorded entry that it might have replaced has been replayed. */
  beforeNew<T>(kind: StepKind, name: string, begin: () => Promise<T>): Promise<T> {
    const { host, kept, captureSources } = this.#parts
    const candidates = kept.leftOver.replacedBy(kind, name, [host.source])
    if (candidates.length === 0) return begin()
    // The registered function may be a wrapper. The callers are read only if no parallel branch requests the candidates in this turn.
    const sources = captureSources()
    let sets: typeof candidates | undefined
    const replaced = (): typeof candidates => (sets ??= kept.leftOver.replacedBy(kind, name, sources()))
    const left = (): StepEntry[] => replaced().flatMap(set => [...set])
    if (this.isAsItIs && this.drops(left())) return begin()
    const isFree = (): boolean =>
      candidates.every(({ size }) => size === 0) || replaced().every(({ size }) => size === 0)
    return this.#until(isFree, () => reasonOf('step', name, left()), begin)
  }

  /** Blocks the run, once no step is in flight, because the entry may belong to another call. */
  doubt(entry: StepEntry): Promise<never> {
    return this.#until(
      () => false,
      () => doubtOf(entry),
      () => NOTHING,
    )
  }

  /** How long a parallel branch may take to request its stored steps, ms. */
  get patienceMs(): number {
    const slowMs = noteOf<number>(this.#parts.log.steps, NOTE.slow) ?? 0
    return Math.min(PATIENCE_MS_MAX, PATIENCE_MS_MIN + 4 * slowMs)
  }

  /** Like `beforeNew`, for child tasks. `left` counts the recorded children that the new tasks would replace. */
  beforeTasks<T>(name: string, left: () => number, begin: () => Promise<T>): Promise<T> {
    if (this.isAsItIs || left() === 0) return begin()
    const reason = (): HoldReason => ({ why: 'tasks', at: name, left: [], count: left() })
    return this.#until(() => left() === 0, reason, begin)
  }

  /** Rechecks the waiting steps after the handler has made a call, which may have replayed an entry. */
  asked(): void {
    if (this.#waiting === 0 || this.#isLooking) return
    this.#isLooking = true
    this.#parts.host.defer(() => {
      this.#isLooking = false
      this.#parts.waits.look()
    })
  }

  #until<T>(isFree: () => boolean, reason: () => HoldReason, begin: () => Promise<T>): Promise<T> {
    const { host, attempt, log, waits } = this.#parts
    let timer: Timer | undefined
    const end = (): void => {
      if (timer === undefined) return
      timer.cancel()
      timer = undefined
      attempt.ended()
    }
    attempt.began()
    timer = host.setTimer(this.patienceMs, end)
    this.#waiting++
    return new Promise((resolve, reject) => {
      const look = (): boolean => {
        if (!isFree()) return false
        this.#waiting--
        // Start in a microtask, because `begin` may add a wait while the waits are being iterated.
        attempt.began()
        Promise.resolve().then(begin).then(resolve, reject)
        host.defer(() => attempt.ended())
        end()
        return true
      }
      waits.add(holdNote(log.steps, undefined), look, () => [this.#noteOf(reason())])
    })
  }

  #noteOf({ why, at, left, count, version, isDoubtful }: HoldReason): StepEntry {
    const { host, log } = this.#parts
    const now = host.now()
    const { since = Math.floor(now), by = [] } = this.#before ?? {}
    const editions = [...new Set([...by, host.edition])].slice(-EDITIONS_MAX)
    const hold: Hold = {
      why,
      at,
      left,
      count,
      ...(version === undefined ? {} : { version }),
      isDoubtful,
      since,
      by: editions,
    }
    const ms = Math.min(LOOK_MS_MAX, Math.max(LOOK_MS_MIN, (now - since) / 10))
    // Round the time, so that runs blocked by the same deploy are rechecked together.
    const grid = ms === LOOK_MS_MAX ? LOOK_MS_MAX / 2 : LOOK_MS_MIN / 2
    return holdNote(log.steps, hold, Math.floor((now + ms) / grid) * grid)
  }
}

export function doubtOf(entry: StepEntry): HoldReason {
  return { ...reasonOf('step', numbered(entry.key)[0], [entry]), isDoubtful: true }
}

export function reasonOf(why: Hold['why'], at: string, entries: readonly StepEntry[]): HoldReason {
  const first = entries.toSorted((a, b) => a.order - b.order).slice(0, NAMES_MAX)
  return { why, at, left: first.map(shownName), count: entries.length }
}
