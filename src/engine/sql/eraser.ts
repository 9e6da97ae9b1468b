/**
 * Replaces the mirror in an engine without the `sql` option, if the database has the views. It deletes the rows that no
 * engine maintains, in the background. Those rows would otherwise look current, and outlive retention and encryption.
 */

import { sleep, waitUntil } from '../../lib/time/try-again.ts'
import type { EraseSqlRows } from '../../ports/sql-tables.ts'
import type { Mirror } from '../config.ts'
import type { EngineContext } from '../runs/context.ts'

const RETRY_MS = 10_000
const STOP_POLL_MS = 10

export class SqlEraser implements Mirror {
  readonly #context: EngineContext
  readonly #erase: EraseSqlRows
  readonly #log: (line: string) => void
  readonly #stopped = new AbortController()
  #mayHaveRows = true
  #isRunning = false
  #isFailing = false

  constructor(context: EngineContext, erase: EraseSqlRows, log: (line: string) => void) {
    this.#context = context
    this.#erase = erase
    this.#log = log
    void this.#run()
  }

  ownershipChanged(): void {
    this.#mayHaveRows = true
    if (!this.#isRunning) void this.#run()
  }

  async stop(timeoutMs: number, hasSuccessor: boolean): Promise<void> {
    const isDone = (): boolean => hasSuccessor || !this.#isRunning || this.#isFailing
    await waitUntil(this.#context.clock, isDone, { pauseMs: STOP_POLL_MS, forMs: timeoutMs })
    this.#stopped.abort()
  }

  async #run(): Promise<void> {
    const { signal } = this.#stopped
    this.#isRunning = true
    while (this.#mayHaveRows && !signal.aborted) {
      this.#mayHaveRows = false
      try {
        if (await this.#erase(this.#ownedRanges())) this.#mayHaveRows = true
        this.#isFailing = false
      } catch (error) {
        if (!this.#isFailing && !signal.aborted)
          this.#log(
            `The sql option is off, but the SQL views cannot be emptied. Carillon keeps trying. ${(error as Error).message}`,
          )
        this.#isFailing = true
        this.#mayHaveRows = true
        await sleep(this.#context.clock, RETRY_MS, signal)
      }
    }
    this.#isRunning = false
  }

  #ownedRanges(): number[] {
    const ownership = this.#context.ownership()
    return [...Array(this.#context.store.identity.meta.ranges).keys()].filter(range => ownership.owns(range))
  }
}
