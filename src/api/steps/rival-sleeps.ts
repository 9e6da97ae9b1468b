/**
 * Keeps sleeps that share a name from swapping their wake-up times in parallel branches, as under a concurrency limiter
 * or in a worker pool. Such sleeps can arrive in another order on replay.
 *
 * Invariant: a replayed sleep gets an entry that has its own duration and predecessor, and that began no earlier than the results which
 * led to the sleep. The replay therefore withholds each result until the sleeps that began before it have arrived.
 * Tested by test/testing/steps/rival-sleeps.test.ts and differential.slow.test.ts.
 */

import { parseEntryBody, type StepEntry } from '../../model/task/steps/entries.ts'
import { parseStepKey, stepDisplayName, stepKeyOf } from '../../model/task/steps/keys.ts'
import { noteEntry, RIVAL_SLEEP_NOTE_PREFIX } from '../../model/task/steps/notes.ts'
import type { Timer } from '../../ports/clock.ts'
import type { CallSite } from './call-site.ts'
import type { StepHistory } from './replayed-steps.ts'
import type { StepLog } from './step-log.ts'
import type { StepsAttempt, StepsHost } from './step-options.ts'
import type { WaitCall } from './wait-calls.ts'

/** The requested duration or end time, the `order` of the first result after the sleep began, and `CallSite.predecessor`. */
type SleepNote = readonly [length: number, nextOrder: number, predecessor: string]

interface StoredSleep {
  readonly name: string
  readonly number: number
  readonly length: number
  readonly nextOrder: number
  readonly predecessor: string
}

interface RivalSleepsParts {
  readonly host: Pick<StepsHost, 'setTimer'>
  readonly attempt: StepsAttempt
  readonly log: StepLog
  readonly history: StepHistory
}

/** A call is compared with this many sleeps, because the cost is quadratic if the durations are computed. */
const CANDIDATES_MAX = 1000

/** Stores a new sleep with the next commit, so that a crash cannot keep its rival's outcome and lose its own wake-up time. */
export function recordRivalSleep(
  log: StepLog,
  entry: StepEntry,
  { length = 0 }: WaitCall,
  site: CallSite,
): void {
  const note: SleepNote = [length, log.steps.nextOrder, site.predecessor]
  log.append(noteEntry(log.steps, RIVAL_SLEEP_NOTE_PREFIX + stepDisplayName(entry), note))
  log.append(entry)
}

export class RivalSleeps {
  readonly #parts: RivalSleepsParts
  /** The stored sleeps that this replay has not reached, by display name, in the order in which they began. */
  readonly #unreached: Map<string, StoredSleep>
  /** How long the results wait for one sleep, ms. */
  readonly #patienceMs: number
  #pause: { readonly sleep: StoredSleep; readonly timer: Timer; readonly release: () => void } | undefined

  /** Begins to withhold results. */
  constructor(parts: RivalSleepsParts, patienceMs: number) {
    this.#parts = parts
    this.#patienceMs = patienceMs
    const stored: Array<[string, StoredSleep]> = []
    for (const { kind, key, body } of parts.log.steps.values()) {
      if (kind !== 'begin' || !key.startsWith(RIVAL_SLEEP_NOTE_PREFIX)) continue
      const id = key.slice(RIVAL_SLEEP_NOTE_PREFIX.length)
      const [[name, number], [length, nextOrder, predecessor]] = [
        parseStepKey(id),
        parseEntryBody(body) as SleepNote,
      ]
      stored.push([id, { name, number, length, nextOrder, predecessor }])
    }
    this.#unreached = new Map(stored.sort(([, a], [, b]) => a.nextOrder - b.nextOrder || a.number - b.number))
    this.#pauseFor(this.#unreached.values().next().value)
  }

  /**
   * Returns the number of the stored sleep that belongs to the call. Returns 'next' if the usual numbering applies, and
   * 'unclear' if that numbering would select a sleep with another duration or predecessor, whose own call may still arrive.
   */
  match({ name, length }: WaitCall, { numbers, predecessor }: CallSite): number | 'next' | 'unclear' {
    if (this.#unreached.size === 0) return 'next'
    const next = numbers.peek(numbers.seriesOf('sleep', name))
    const usual = this.#unreached.get(stepDisplayName({ key: stepKeyOf('sleep', name, next) }))
    if (usual === undefined && numbers.branch === '') return 'next'
    if (usual?.length === length && usual?.predecessor === predecessor) return 'next'
    let atSamePlace: number | undefined
    let count = 0
    for (const each of this.#unreached.values()) {
      if (++count > CANDIDATES_MAX) break
      if (each.name !== name || each.predecessor !== predecessor) continue
      if (each.length === length) return each.number
      if (predecessor !== '') atSamePlace ??= each.number
    }
    return usual === undefined ? 'next' : (atSamePlace ?? 'unclear')
  }

  /** Called when a call has taken or skipped the sleep with this key. */
  onReached(key: string): void {
    this.#unreached.delete(stepDisplayName({ key }))
    const first = this.#unreached.values().next().value
    if (this.#pause !== undefined && this.#pause.sleep !== first) this.#pauseFor(first)
  }

  /** Replaces the pause. If the sleep does not arrive in time, as after a deploy, no further result is withheld. */
  #pauseFor(sleep: StoredSleep | undefined): void {
    const { host, attempt, history } = this.#parts
    const before = this.#pause
    if (sleep !== undefined) attempt.beginWork()
    this.#pause = sleep && {
      sleep,
      timer: host.setTimer(this.#patienceMs, () => this.#pauseFor(undefined)),
      release: history.withhold(undefined, { order: sleep.nextOrder }),
    }
    if (before === undefined) return
    before.timer.cancel()
    before.release()
    attempt.endWork()
  }
}
