/** Step 1 of the engine's assembly: the task store, its commit log and the disk space monitor. */

import { isCarillonError } from '../../errors.ts'
import { DiskSpaceMonitor } from '../disk-space.ts'
import { LocalLog } from '../runs/commit-log.ts'
import { LiveRun } from '../runs/live-run.ts'
import { AuditStore } from '../store/audit-store.ts'
import { RUN_HISTORY_DEFAULTS } from '../store/history/options.ts'
import { TaskStore } from '../store/task-store.ts'
import type { TaskStoreHost } from '../store/task-store-contract.ts'
import type { EngineBase } from './base.ts'
import type { Execution } from './execution.ts'

interface StorageHost extends EngineBase {
  /**
   * The components that execute tasks. They are created after `Storage`, so do not use them before the engine starts.
   */
  readonly execution: Execution
}

export class Storage {
  readonly store: TaskStore<LiveRun>
  readonly audit: AuditStore
  readonly space: DiskSpaceMonitor
  /** The commit log of a standalone node. */
  readonly localLog = new LocalLog(callback => this.store.afterSync(callback))
  readonly #engine: StorageHost
  #housekeepingAt = 0

  constructor(engine: StorageHost) {
    const { ports, options, clock, events } = engine
    this.#engine = engine
    this.space = new DiskSpaceMonitor(options, () => ports.store.space(), events)
    this.store = new TaskStore(
      { store: ports.store, clock, random: ports.random },
      { ...options.store, replicated: ports.network !== undefined },
      storeHost(engine, this.space),
    )
    const { failedMs, othersMs } = options.store.past ?? RUN_HISTORY_DEFAULTS
    this.audit = new AuditStore({
      store: this.store,
      now: () => clock.now(),
      retentionMs: Math.max(failedMs, othersMs),
    })
  }

  /**
   * Runs start only while this is true. Otherwise, another node may have cancelled or started them, and their handlers may
   * need the same database.
   */
  get isLeasedAndReachable(): boolean {
    const isLeased = this.#engine.ports.lease?.isCurrent !== false
    return isLeased && this.store.writesBlockedBy?.code !== 'STORE_UNREACHABLE'
  }

  /**
   * True while runs must wait for a flush. An outcome takes space immediately, but its task frees space only in a flush.
   * Runs that outpace the flush would use up the reserve, and no flush could end then.
   */
  get isFlushOverdue(): boolean {
    const { space, store } = this
    return (
      space.isScarce &&
      store.writesBlockedBy === undefined &&
      store.journal.bytesWaiting > space.journalBytesMax
    )
  }

  /** Removes expired history and checks the disk space, at most once per `housekeepingMs`. */
  housekeep(now: number): void {
    if (now >= this.#housekeepingAt && now - this.#housekeepingAt < this.#engine.options.housekeepingMs)
      return
    this.#housekeepingAt = now
    this.#engine.execution.deadLetterLimit.enforce()
    this.store.history.sweep(now)
    const { historyBytesMax } = this.space
    this.store.history.runHistory?.sweep(now, historyBytesMax)
    this.store.history.limitTo(historyBytesMax)
    if (this.space.isScarce) {
      this.#engine.execution.releaseReservedIds()
      // Only a flush frees the space of the finished tasks.
      this.store.journal.closeSegment()
    }
    // A sweep that a shutdown interrupts is repeated after the restart.
    if (this.audit.isSweepDue)
      this.audit
        .sweep()
        .catch((error: unknown) => isCarillonError(error, 'CLOSED') || this.#engine.failed(error))
    this.store.journal.closeIdle()
    this.store.flushDeletions()
    this.space.check().catch((error: unknown) => this.#engine.failed(error))
  }
}

/** Routes the store's notifications to the higher layers, which the store cannot import. */
function storeHost(engine: StorageHost, space: DiskSpaceMonitor): TaskStoreHost<LiveRun> {
  return {
    node: engine.ports.network?.self,
    makeRun: (record, instant, manual) => new LiveRun(record, instant, manual),
    full: why => {
      space.setWriteError(why)
      engine.turns.requestTurnEnd()
    },
    failed: error => engine.failed(error),
    log: line => engine.ports.log?.(line),
    requestTurnEnd: engine.turns.requestTurnEnd,

    // Eviction
    holds: record => engine.execution.recordCache.mustStayInMemory(record),
    loaded: record => engine.execution.recordCache.loaded(record),
    whenUsable: ids => engine.execution.recordCache.sequencesRead(ids),
    evicted: record => engine.execution.recordCache.evicted(record),

    // Replication
    applied: applied => {
      engine.execution.reconciliation.applied(applied)
      engine.execution.takeover.applied(applied)
      engine.execution.clockRewind.merged(applied.record)
    },
    endedElsewhere: record => {
      engine.execution.takeover.recordDropped(record)
    },
    beforeCopy: (range, id) => engine.execution.takeover.beforeCopy(range, id),
    rangeStates: () => engine.mesh?.ranges.replication?.states() ?? [],
    keepsEnds: () => engine.mesh?.ranges.contact.mayHaveSecondQuorum === true,
    hasSpares: () => engine.mesh?.ranges.contact.hasSpares === true,
    latestAbsenceAt: graceMs => engine.mesh?.ranges.absences.latestAt(graceMs) ?? Number.NEGATIVE_INFINITY,
    isInboxBehind: () => engine.execution.lifecycle.context.host.isInboxBehind,
    unreadable: (range, actor, n) =>
      engine.mesh?.ranges.replica(range)?.remoteChanges.markUnreadable(actor, n),
    dropped: (range, life) => engine.mesh?.ranges.replica(range)?.dropped(life),

    // Consensus
    published: published => engine.mesh?.strictRuns.published(published),
    discarded: draft => engine.mesh?.strictRuns.discarded(draft),
    conflicted: range => engine.mesh?.ranges.strict?.renew(range),
  }
}
