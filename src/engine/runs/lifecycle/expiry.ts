/** Deletes the record of a finished task when its retention period ends. */

import { NEVER } from '../../../model/task/record.ts'
import { expiryOf, extendRetention } from '../../../model/task/transitions.ts'
import type { LiveRecord } from '../live-run.ts'
import type { LifecycleCore } from './core.ts'

export class Expiry {
  readonly #lifecycle: LifecycleCore

  constructor(lifecycle: LifecycleCore) {
    this.#lifecycle = lifecycle
  }

  update(record: LiveRecord): void {
    record.expiresAt = expiryOf(record, this.#lifecycle.options.deadMs)
  }

  /** Extends the retention of an exhausted task that was scheduled again. */
  extend(record: LiveRecord): void {
    const { context, options, writer } = this.#lifecycle
    const update = extendRetention(record, context.now(), options.deadMs)
    if (update === undefined) return
    writer.journal(record, update)
    context.host.recordCache.rearm(record)
  }

  dropWhenExpired(record: LiveRecord, now: number): void {
    // Recompute the expiry before deleting, because a later `schedule()` call may have extended it since it was
    // indexed.
    if (record.expiresAt === NEVER || record.expiresAt <= now) this.update(record)
    const { host } = this.#lifecycle.context
    if (record.expiresAt !== NEVER && record.expiresAt > now) host.recordCache.rearm(record)
    // The task's row may still exist, and would create the task again.
    else if (record.definition.isFromInbox && host.isInboxBehind)
      host.recordCache.scheduleOverdueCheck(record)
    else this.drop(record)
  }

  drop(record: LiveRecord): void {
    const { context, steps, writer } = this.#lifecycle
    if (context.store.workingCopyOf(record).gone) return
    context.store.removeResult(record)
    const sweeps = steps.sweepsOf(record)
    const write = (): void => writer.journal(record, { dropped: true })
    if (sweeps.length === 0) write()
    else writer.writeWithFollowUps({ record }, sweeps, write)
    context.host.recordCache.rearm(record)
  }
}
