/**
 * Results that lie in pieces (model/task/steps/pieces.ts) are fetched from the run's owner before the handler is entered, a page at a time: no
 * message has all of a large run, and no queue waits behind one.
 */

import type { StepEntry } from '../../model/task/steps/entries.ts'
import { bytesOfBody, isInPieces } from '../../model/task/steps/pieces.ts'
import type { StepLog } from './step-log.ts'
import type { StepsAttempt } from './step-options.ts'

/** Of one page, beside its last entry. */
const PAGE_BYTES = 2 * 1024 * 1024
const PAGE_ENTRIES = 2000

export class FetchedPieces {
  readonly #log: StepLog
  readonly #attempt: StepsAttempt
  readonly #hold: (missing: StepEntry) => void
  /** What is to be done with each page that was asked for, in their order. */
  readonly #pages: Array<(entries: readonly StepEntry[]) => void> = []

  /** `hold` is called with an entry whose pieces are missing. */
  constructor(log: StepLog, attempt: StepsAttempt, hold: (missing: StepEntry) => void) {
    this.#log = log
    this.#attempt = attempt
    this.#hold = hold
  }

  get isWaiting(): boolean {
    return this.#pages.length > 0
  }

  /** The kept entries get their bodies. */
  fill(done: () => void): void {
    const { steps } = this.#log
    this.#fetch([...steps.values()].filter(isToFetch), entry => steps.fill(entry), done)
  }

  /** Takes entries that have come from outside: together, as messages keep their order. */
  take(entries: readonly StepEntry[], done: () => void): void {
    const { steps } = this.#log
    const take = (entry: StepEntry): void => void steps.take(entry)
    const isNew = ({ kind, key }: StepEntry): boolean => steps.get(kind, key) === undefined
    this.#fetch(entries.filter(isToFetch).filter(isNew), take, () => {
      entries.filter(entry => !isInPieces(entry)).forEach(take)
      done()
    })
  }

  /** Gives each of the entries with its body to `take`. */
  #fetch(entries: readonly StepEntry[], take: (entry: StepEntry) => void, done: () => void, from = 0): void {
    if (from === entries.length) return done()
    let to = from
    for (let bytes = 0; to < entries.length && bytes < PAGE_BYTES && to - from < PAGE_ENTRIES; to++)
      bytes += bytesOfBody(entries[to] as StepEntry)
    this.#pages.push(page => {
      if (this.#attempt.hasEnded) return
      const missing = page.find(isInPieces)
      if (missing !== undefined) return this.#attempt.whenIdle(() => this.#hold(missing))
      for (const entry of page) take(entry)
      this.#fetch(entries, take, done, to)
    })
    this.#log.want(entries.slice(from, to))
  }

  /** The answer to the earliest question. */
  came(page: readonly StepEntry[]): void {
    this.#pages.shift()?.(page)
  }
}

/** A message that was received is in its wait. */
function isToFetch(entry: StepEntry): boolean {
  return isInPieces(entry) && (entry.kind !== 'message' || entry.state === 'open')
}
