/**
 * Decides when a mesh member drops the record of a finished task. The record is retained until all replicas know that
 * the task has finished, so that a late change cannot revive it. An age limit and a size limit bound the wait.
 *
 * Invariant: the limits never drop an end that an absent member must learn (`isDecisive`). Such a record only leaves
 * memory. It stays in the index, where merges and range copies find it. Such records accumulate until the member
 * returns or is forgotten.
 *
 * Invariant: the end of a rollback (`mayGetLateSteps`) stays in the same way for as long as a node may report a late step
 * (engine/runs/steps/late-rollbacks.ts). A cancelled task from the inbox stays until the age limit, and while the inbox
 * is behind. A stale row would otherwise create the task again.
 */

import { nextCorrection } from '../../model/task/actions/corrections.ts'
import type { Definition } from '../../model/task/definition.ts'
import { isStrict } from '../../model/task/policy/policy.ts'
import type { Run, TaskRecord } from '../../model/task/record.ts'
import { LATE_STEPS_NOTE } from '../../model/task/steps/notes.ts'
import { type Steps, workflowStepsOf } from '../../model/task/steps/steps.ts'
import type { Clock } from '../../ports/clock.ts'
import type { VersionVector } from '../../protocols/replication/version-vector.ts'
import { type ChangeApplier, CLIENT_RETRY_MS } from './change-applier.ts'
import type { DeferredChanges } from './deferred-changes.ts'
import type { Journal } from './journal/journal.ts'
import { FINISHED_RUNS_ONLY, JOURNAL_ENTRY_KIND } from './journal/journal-blob.ts'
import type { Memtable } from './memtable.ts'
import type { Drafts } from './strict/drafts.ts'

export interface RecordRetentionOptions {
  readonly requestWindowMs: number
  readonly endedKeepMs: number
  readonly endedBytesMax: number
}

export interface RecordRetentionHost {
  /** Called when a record of generation `life` is dropped. A recreated ID must get a higher generation. */
  dropped?(range: number, life: number): void
  /**
   * Whether cancelled tasks and finished children must be retained. The other side of a partition could recreate them
   * without reaching any replica on this side.
   */
  keepsEnds?(): boolean
  /**
   * Whether some members do not replicate every range. A network partition could then leave one side without any
   * replica of a range.
   */
  hasSpares?(): boolean
  /** When the latest absence of a member began, in epoch ms. Absences that ended within `graceMs` count too. */
  latestAbsenceAt?(graceMs: number): number
  /** Whether the database's inbox may have rows that this engine has not executed. */
  isInboxBehind?(): boolean
}

interface RecordRetentionParts<R extends Run> {
  readonly journal: Journal
  readonly memory: Memtable<R>
  readonly applier: ChangeApplier<R>
  readonly drafts: Drafts<R>
  readonly deferred: DeferredChanges
  readonly clock: Clock
  readonly host: RecordRetentionHost
  /** Evicts a record from memory unless it is still in use. */
  readonly release: (record: TaskRecord<R>) => void
}

/** The interval between sweeps for expired finished records, as a fraction of their retention time. */
const SWEEP_INTERVAL_FRACTION = 1 / 1000
/**
 * How long a cancelled task's record is retained after its creation, as a multiple of the request deduplication window.
 * This keeps a retried creation from reviving the task. The extra half allows time to detect a partition.
 */
const CANCEL_RETENTION_WINDOWS = 1.5
/**
 * Pruning is journaled if it removes this many runs and old versions. Replay would otherwise bring them back, and they
 * would accumulate over restarts. The usual pruning of a single run costs no write.
 */
const JOURNALED_PRUNING_MIN = 4
/** How long a returning member has to announce its changes, and how long it has to copy a large range. */
const ANNOUNCE_GRACE_MS = 60_000
const COPY_GRACE_MS = 3_600_000
/** How long after its abort an attempt may still complete a step. */
const LATE_STEP_MS = 3_600_000
/**
 * How long a cleanup that has received late steps is retained, as a multiple of the age limit. Any remaining copy of
 * the rolled-back run can cause a report of those steps.
 */
const LATE_STEPS_RETENTION = 30
const NONE = Number.NEGATIVE_INFINITY

export class RecordRetention<R extends Run> {
  readonly #options: RecordRetentionOptions
  readonly #parts: RecordRetentionParts<R>
  /** For each range, the latest version vector that all replicas are known to cover. */
  readonly #stableVectorByRange = new Map<number, VersionVector>()
  readonly #rangesWithRetainedEnds = new Set<number>()
  #sweptAt = NONE

  constructor(options: RecordRetentionOptions, parts: RecordRetentionParts<R>) {
    this.#options = options
    this.#parts = parts
  }

  setStableVector(range: number, vector: VersionVector): void {
    this.#stableVectorByRange.set(range, vector)
  }

  rangeDeleted(range: number): void {
    this.#stableVectorByRange.delete(range)
  }

  /**
   * Whether the task has journaled changes that its record lacks. The record must not be dropped then, because replay
   * would apply those changes before the drop.
   */
  hasDeferredChanges(range: number, id: string): boolean {
    return this.#parts.deferred.has(range) && this.#parts.deferred.ids(range).has(id)
  }

  drop(record: TaskRecord<R>): void {
    this.#journalDrop(record, record.life)
    this.#parts.applier.drop(record, this.#parts.journal.segment)
  }

  #prune(record: TaskRecord<R>): void {
    const before = record.runs.length + record.closedBefore.length
    record.prune()
    if (before - record.runs.length >= JOURNALED_PRUNING_MIN) this.#journalDrop(record, FINISHED_RUNS_ONLY)
  }

  #journalDrop({ range, id }: TaskRecord<R>, life: number): void {
    const { journal } = this.#parts
    const out = journal.beginNonChangeEntry(JOURNAL_ENTRY_KIND.dropped, range)
    out.ascii(id)
    out.f64(life)
    journal.endEntry()
  }

  /** Drops the finished records and prunes the active records whose changes all replicas have. */
  dropFullyReplicated(range: number): void {
    const { memory, host, release } = this.#parts
    const records = memory.range(range)
    const vector = this.#stableVectorByRange.get(range)
    if (records === undefined || vector === undefined) return
    const isKnownToAll = (record: TaskRecord<R>): boolean =>
      isCovered(record, vector) && !this.hasDeferredChanges(range, record.id)
    const retriableSince =
      host.hasSpares?.() === true
        ? this.#parts.clock.now() - CANCEL_RETENTION_WINDOWS * this.#options.requestWindowMs
        : Number.POSITIVE_INFINITY
    // An absent member leaves the replica sets, so the stable vector says nothing about that member.
    const absenceAt = this.#absenceAt(ANNOUNCE_GRACE_MS)
    let lifeMax = NONE
    for (const record of records.ended.values()) {
      if (!isKnownToAll(record)) continue
      const isChild = !record.outbox && record.definition.extras?.parent !== undefined
      if (
        mayBeRevived(record, retriableSince) ||
        ((record.cancelled || isChild) && host.keepsEnds?.() === true) ||
        (record.actions !== undefined && nextCorrection(record, this.#parts.clock.now()) !== undefined)
      ) {
        this.#rangesWithRetainedEnds.add(range)
      } else if (this.#mustStayInIndex(record, absenceAt)) {
        this.#rangesWithRetainedEnds.add(range)
        this.#evict(record)
      } else {
        this.drop(record)
        lifeMax = Math.max(lifeMax, record.life)
      }
    }
    if (lifeMax > NONE) host.dropped?.(range, lifeMax)
    for (const record of records.toPrune) {
      const drafts = this.#parts.drafts.in(range)
      const draft = drafts?.records.get(record.id)
      if (!isKnownToAll(record) || (draft !== undefined && drafts?.isPending(draft) === true)) continue
      draft?.prune()
      this.#prune(record)
      records.toPrune.delete(record)
      release(record)
    }
  }

  /**
   * Drops finished records that exceed the age or size limit, even if some replicas have not seen them finish. Call
   * this frequently.
   */
  sweepEnded(now: number): void {
    const { memory } = this.#parts
    const { endedKeepMs, endedBytesMax } = this.#options
    this.#dropRetainedEnds()
    const absenceAt = this.#absenceAt(COPY_GRACE_MS)
    if (memory.endedBytes > endedBytesMax) {
      // A record that only waits for its flush must not displace the others.
      let excess = -endedBytesMax
      for (const { isRead, bytes } of memory.ended()) if (!isRead) excess += bytes
      for (const { record, isRead, bytes } of memory.ended()) {
        if (isRead) this.#evict(record)
        else if (excess > 0) {
          excess -= bytes
          this.#dropEarly(record, absenceAt)
        }
      }
    }
    if (now >= this.#sweptAt && now - this.#sweptAt < endedKeepMs * SWEEP_INTERVAL_FRACTION) return
    this.#sweptAt = now
    for (const { record, endAt } of memory.ended())
      if (endAt + endedKeepMs <= now) this.#dropEarly(record, absenceAt)
  }

  /** Call for a record that a scan has read. The sweep does not see the records that are only in the index. */
  dropIfExpired(record: TaskRecord<R>): void {
    const entry = record.endedEntry
    if (entry?.isRead !== true || entry.endAt + this.#options.endedKeepMs > this.#parts.clock.now()) return
    this.#dropEarly(record, this.#absenceAt(COPY_GRACE_MS))
  }

  #absenceAt(graceMs: number): number {
    return this.#parts.host.latestAbsenceAt?.(graceMs) ?? NONE
  }

  #dropRetainedEnds(): void {
    if (this.#rangesWithRetainedEnds.size === 0 || this.#parts.host.keepsEnds?.() === true) return
    if (this.#absenceAt(ANNOUNCE_GRACE_MS) > NONE) return
    for (const range of [...this.#rangesWithRetainedEnds]) {
      this.#rangesWithRetainedEnds.delete(range)
      this.dropFullyReplicated(range)
    }
  }

  #mustStayInIndex(record: TaskRecord<R>, absenceAt: number): boolean {
    return isDecisive(record, absenceAt) || this.#awaitsLateSteps(record) || this.#mayReturnFromInbox(record)
  }

  #mayReturnFromInbox({ cancelled, definition }: TaskRecord<R>): boolean {
    if (!cancelled || !definition.isFromInbox) return false
    const { clock, host } = this.#parts
    return definition.madeAt + this.#options.endedKeepMs > clock.now() || host.isInboxBehind?.() === true
  }

  #awaitsLateSteps(record: TaskRecord<R>): boolean {
    if (!mayGetLateSteps(record)) return false
    const { endedKeepMs } = this.#options
    const hasLateSteps = record.runs[0]?.steps?.get('begin', LATE_STEPS_NOTE) !== undefined
    const keepMs = hasLateSteps ? LATE_STEPS_RETENTION * endedKeepMs : Math.min(LATE_STEP_MS, endedKeepMs)
    const isRecent = (record.endedEntry?.endAt ?? NONE) + keepMs > this.#parts.clock.now()
    return isRecent || isDecisive(record, this.#absenceAt(COPY_GRACE_MS))
  }

  /** The record leaves memory once the index has it. */
  #evict(record: TaskRecord<R>): void {
    if (record.endedEntry !== undefined) record.endedEntry.isRead = true
    this.#parts.release(record)
  }

  #dropEarly(record: TaskRecord<R>, absenceAt: number): void {
    if (this.#mustStayInIndex(record, absenceAt)) return this.#evict(record)
    if (this.hasDeferredChanges(record.range, record.id)) return
    this.drop(record)
    this.#parts.host.dropped?.(record.range, record.life)
  }
}

/**
 * True if a member that has been absent since `absenceAt` may have a copy of the task, and must learn how the task has
 * ended. That member would otherwise revive a cancelled task, or leave a step or a child task of a workflow behind.
 */
function isDecisive({ outbox, cancelled, definition, life, runs }: TaskRecord, absenceAt: number): boolean {
  if (outbox || absenceAt === NONE) return false
  // Only the absent member may have stored a creation, and the application can use that ID again at any time.
  if (cancelled && isNamedAtLeastOnce(definition)) return true
  // A creation that the absent member has stored may have been retried on another node.
  if ((definition.extras?.cleansUp?.life ?? life) > absenceAt + CLIENT_RETRY_MS) return false
  return (
    cancelled ||
    runs.some(run => {
      const steps = workflowStepsOf(run)
      return steps !== undefined && (run.state !== 'completed' || isParent(steps))
    })
  )
}

/** True for a rolled-back workflow, a cleanup task, and a run that may have been cancelled during its first step. */
export function mayGetLateSteps({ runs }: TaskRecord): boolean {
  for (const run of runs) {
    const { state, attempt } = run
    if (workflowStepsOf(run) === undefined ? state === 'cancelled' && attempt > 0 : state !== 'completed')
      return true
  }
  return false
}

function isParent(steps: Steps): boolean {
  return [...steps.values()].some(({ kind }) => kind === 'all')
}

/**
 * True if a retry of the original `schedule()` call could recreate this cancelled task. That cannot happen with a
 * generated ID, because the caller learns the ID only after its last retry.
 */
function mayBeRevived({ cancelled, definition }: TaskRecord, retriableSince: number): boolean {
  return cancelled && definition.madeAt > retriableSince && isNamedAtLeastOnce(definition)
}

function isNamedAtLeastOnce({ isGenerated, policy }: Definition): boolean {
  return !isGenerated && !isStrict(policy)
}

function isCovered({ pastDots, dotActor, dotN }: TaskRecord, vector: VersionVector): boolean {
  if (dotActor >= 0 && vector.contiguousOf(dotActor) < dotN) return false
  return pastDots.length === 0 || vector.coversAll(pastDots)
}
