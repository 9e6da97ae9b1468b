/**
 * Fetches large step results, which are stored in chunks (see model/task/steps/chunks.ts), before the handler is
 * invoked. They are fetched from the run's owner in pages, so that one large run cannot block the message queue.
 */

import { bytesOfBody, isChunked } from '../../model/task/steps/chunks.ts'
import type { StepEntry } from '../../model/task/steps/entries.ts'
import type { StepLog } from './step-log.ts'
import type { StepsAttempt } from './step-options.ts'

/** The size limit of a page. The last entry may exceed it. */
const PAGE_BYTES = 2 * 1024 * 1024
const PAGE_ENTRIES = 2000

export class ChunkFetcher {
  readonly #log: StepLog
  readonly #attempt: StepsAttempt
  readonly #onMissing: (missing: StepEntry) => void
  /** The callbacks of pending page requests, in request order. */
  readonly #pageCallbacks: Array<(entries: readonly StepEntry[]) => void> = []

  /** `onMissing` is called with an entry whose chunks cannot be found. */
  constructor(log: StepLog, attempt: StepsAttempt, onMissing: (missing: StepEntry) => void) {
    this.#log = log
    this.#attempt = attempt
    this.#onMissing = onMissing
  }

  get isWaiting(): boolean {
    return this.#pageCallbacks.length > 0
  }

  /** Fetches the bodies of all recorded entries that are stored in chunks. */
  fetchRecorded(done: () => void): void {
    const { steps } = this.#log
    this.#fetch([...steps.values()].filter(needsFetch), entry => steps.setFetchedBody(entry), done)
  }

  /** Adds entries from the engine. `done` is called only after all bodies have arrived, to preserve message order. */
  take(entries: readonly StepEntry[], done: () => void): void {
    const { steps } = this.#log
    const take = (entry: StepEntry): void => void steps.take(entry)
    const isNew = ({ kind, key }: StepEntry): boolean => steps.get(kind, key) === undefined
    this.#fetch(entries.filter(needsFetch).filter(isNew), take, () => {
      entries.filter(entry => !isChunked(entry)).forEach(take)
      done()
    })
  }

  /** Fetches the entries' bodies page by page, and passes each complete entry to `take`. */
  #fetch(entries: readonly StepEntry[], take: (entry: StepEntry) => void, done: () => void, from = 0): void {
    if (from === entries.length) return done()
    let to = from
    for (let bytes = 0; to < entries.length && bytes < PAGE_BYTES && to - from < PAGE_ENTRIES; to++)
      bytes += bytesOfBody(entries[to] as StepEntry)
    this.#pageCallbacks.push(page => {
      if (this.#attempt.hasEnded) return
      const missing = page.find(isChunked)
      if (missing !== undefined) return this.#attempt.whenIdle(() => this.#onMissing(missing))
      for (const entry of page) take(entry)
      this.#fetch(entries, take, done, to)
    })
    this.#log.requestChunks(entries.slice(from, to))
  }

  /** Handles the response to the oldest pending page request. */
  receivePage(page: readonly StepEntry[]): void {
    this.#pageCallbacks.shift()?.(page)
  }
}

/**
 * Returns whether an entry's body is stored in separate chunks and must be fetched. A consumed message is excluded,
 * because the `waitFor` entry that received it has the same body.
 */
function needsFetch(entry: StepEntry): boolean {
  return isChunked(entry) && (entry.kind !== 'message' || entry.state === 'open')
}
