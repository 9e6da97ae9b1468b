/**
 * Holds: a run whose handler does not fit what it has done waits, before the effect. It uses up no attempt and undoes nothing. It is looked
 * at again now and then, and when a worker brings another handler; one that it is held with is not entered again.
 *
 * Invariant: an unchanged handler is never held, wherever an attempt was cut off. A branch beside others may come to its next step before
 * they have asked for theirs: so a new step waits for them, for as long as this handler has been seen to work outside of steps. Noticed by:
 * test/testing/steps-held.test.ts, and the simulator's handlers.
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

/** A new step waits at least and at most so long for the kept ones to be asked for, ms. More: a held run has its place for longer. */
const PATIENCE_MS_MIN = 1000
const PATIENCE_MS_MAX = 60_000
/** A held run is looked at after a tenth of the time that it has been held, within these, ms. Less: more work for each. */
const LOOK_MS_MIN = 5000
const LOOK_MS_MAX = 120_000
/** Handlers that a hold remembers, and names that it tells. */
const EDITIONS_MAX = 16
const NAMES_MAX = 5

export class Holds {
  readonly #parts: HoldsParts
  /** That at which the run stood when this attempt began. */
  readonly #before: Hold | undefined
  /** A user has retried the run with `asItIs`. */
  readonly isAsItIs: boolean
  /** New steps that wait. */
  #waiting = 0
  #isLooking = false

  constructor(parts: HoldsParts) {
    this.#parts = parts
    this.#before = noteOf<Hold>(parts.log.steps, NOTE.hold)
    this.isAsItIs = noteOf(parts.log.steps, NOTE.asItIs) === true
  }

  /** Before the handler is entered. False: the run is held. */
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

  /** Leaves the handler now. */
  hold(reason: HoldReason): false {
    this.#parts.waits.leaveHeld(this.#noteOf(reason))
    return false
  }

  /** True if a person has said that the run goes on without these: that is noted with them. */
  drops(entries: readonly StepEntry[]): boolean {
    if (!this.isAsItIs) return false
    const { log, kept } = this.#parts
    for (const entry of entries) {
      log.take(noted(log.steps, droppedNote(entry), true))
      kept.leftOver.delete(entry.kind, entry.key)
    }
    return true
  }

  /** Begins a new step or wait, once nothing is left that it may have taken the place of. */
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

  /** Holds the run, once no step is in flight, because the entry may belong to another call. */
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

  /** The same of child tasks. `left`: how many kept ones they stand in place of. */
  beforeTasks<T>(name: string, left: () => number, begin: () => Promise<T>): Promise<T> {
    if (this.isAsItIs || left() === 0) return begin()
    const reason = (): HoldReason => ({ why: 'tasks', at: name, left: [], count: left() })
    return this.#until(() => left() === 0, reason, begin)
  }

  /** The handler has asked for something that is kept. */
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
        // Not within the look: it may ask for a wait.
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
    // At round instants: those of one deploy are looked at together.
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
