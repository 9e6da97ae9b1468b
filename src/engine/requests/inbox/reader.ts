/** An engine's view of the database's inbox, which has plain tasks and deferred calls (docs/internals/inbox.md). */

import { isCarillonError } from '../../../errors.ts'
import type { Clock } from '../../../ports/clock.ts'
import { DeferredCalls, type DeferredCallsParts } from './deferred-calls.ts'
import { isTransientPassError } from './passes.ts'
import { PlainTasks, type PlainTasksParts } from './plain-tasks.ts'

/** How long a count waits for a pass. Other nodes wait 2 seconds for a count. */
const COUNT_WAIT_MS = 1000

export class InboxReader {
  readonly plainTasks: PlainTasks
  readonly deferredCalls: DeferredCalls
  readonly #clock: Clock

  constructor(parts: PlainTasksParts & DeferredCallsParts) {
    this.#clock = parts.clock
    this.plainTasks = new PlainTasks(parts)
    this.deferredCalls = new DeferredCalls(parts)
  }

  /** True while the inbox may have rows that this engine has not executed. */
  get isBehind(): boolean {
    return this.plainTasks.passes.isBehind || this.deferredCalls.passes.isBehind
  }

  /** Waits briefly for a pass. Returns false if a count may omit tasks that are still in the inbox. */
  waitToCount(): Promise<boolean> {
    const { promise, resolve } = Promise.withResolvers<boolean>()
    const timer = this.#clock.setTimer(COUNT_WAIT_MS, () => resolve(false))
    Promise.all(this.#read()).then(
      () => resolve(true),
      () => resolve(false),
    )
    return promise.finally(() => timer.cancel())
  }

  /**
   * Waits for a pass before the first page of a bulk scan. That page fixes the operation's cutoff, which must follow the
   * creation of every acknowledged task.
   */
  async waitToScan({ after }: { readonly after?: string | undefined }): Promise<void> {
    // A permanent failure must not prevent the operation, which may be the remedy for a full database.
    if (after === undefined) await this.waitForPass()
  }

  /** Rejects if a later pass may succeed. Returns false if some rows cannot be executed without the operator's help. */
  async waitForPass(): Promise<boolean> {
    const ignorePermanent = (error: unknown): false => {
      if (!isCarillonError(error) || isTransientPassError(error)) throw error
      return false
    }
    return !(await Promise.all(this.#read().map(pass => pass.catch(ignorePermanent)))).includes(false)
  }

  stop(): void {
    this.plainTasks.passes.stop()
    this.deferredCalls.passes.stop()
  }

  #read(): Promise<void>[] {
    return [this.plainTasks.passes.read(), this.deferredCalls.passes.read()]
  }
}
