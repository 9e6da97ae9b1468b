/**
 * The commit log of a mesh. A position is committed when enough replicas have confirmed each of its changes
 * (`protocols/replication/acknowledgements.ts`). After a timeout, the caller gets NOT_DURABLE and can safely retry.
 * The timeout excludes the pauses of this process, because confirmations wait unread during a pause.
 *
 * A mesh of two members instead commits with one copy after the timeout, so that a failed member cannot block the
 * other. If a database keeps the only copy, a caller waits for as long as a healthy database needs.
 */

import { CarillonError } from '../../../errors.ts'
import type { OwnershipPeriod, ProposalOutcome } from '../../../model/task/record.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { AckLevel } from '../../../protocols/replication/acknowledgements.ts'
import type { Replication } from '../../../protocols/replication/replication.ts'
import { type CommitCallback, type CommitLog, LogPosition, notCommittedError } from '../../runs/commit-log.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import type { OwnedTask } from '../../runs/ownership.ts'
import { notYetWrittenError } from '../../store/journal/journal.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { followUpsOf } from './follow-ups.ts'
import type { Primacy } from './primacy.ts'

export interface CommitOptions {
  /**
   * How long a caller waits for replicas, in ms. A higher value leaves fewer outcomes unknown but delays errors during
   * a partition.
   */
  readonly patienceMs: number
  /**
   * How much longer a cancel or pause waits for all replicas, in ms. A change that all replicas have confirmed is
   * called firm.
   */
  readonly firmMs: number
}

export interface CommitParts {
  readonly clock: Pick<Clock, 'monotonic'>
  readonly store: TaskStore<LiveRun>
  readonly replication: Pick<Replication, 'acknowledge' | 'together' | 'deliverFollowUps' | 'pausedMs'>
  readonly primacy: Pick<Primacy, 'isProvenByWrites' | 'confirm'>
  readonly ownsTask: (task: OwnedTask) => boolean
  /** Returns the default acknowledgement level for the current mesh size. */
  readonly copies: () => AckLevel
  /** Whether each change is stored once, in a shared database. */
  readonly isKeptOnce: () => boolean
  /** Returns true if a call may keep waiting for the range's Raft commit, because a shared database is only slow. */
  readonly admitWait: (range: number) => boolean
  /** Called when `nextAt` may have moved earlier. */
  readonly deadlineChanged: () => void
  readonly requestTurnEnd: () => void
}

interface PendingCommit {
  /** The deadline in monotonic ms, minus `pausedMs`. */
  until: number
  /** The ranges whose proposals have not been published yet. Undefined if the changes need no Raft commit. */
  unpublished?: Set<OwnershipPeriod>
  /** The number of unconfirmed changes. */
  unconfirmed: number
  /** The lowest replica count among the confirmed changes. */
  copies: number
  readonly cancelWaits: Array<() => void>
  /**
   * Called when the wait ends. `fate` is set if a change to an at-most-once or exactly-once task did not get its Raft
   * commit, and says what became of it.
   */
  readonly done: (inTime: boolean, copies: number, fate?: ProposalOutcome) => void
}

/** Records whether the journal has synced all changes that it had when the watch began. */
interface SyncWatch {
  isDone: boolean
}

export class Commits implements CommitLog {
  readonly #options: CommitOptions
  readonly #parts: CommitParts
  /** Waits for a write quorum, in deadline order. Waits for all replicas have a different timeout and their own set. */
  readonly #quorumWaits = new Set<PendingCommit>()
  readonly #allReplicaWaits = new Set<PendingCommit>()

  constructor(options: CommitOptions, parts: CommitParts) {
    this.#options = options
    this.#parts = parts
  }

  get waiting(): number {
    return this.#quorumWaits.size + this.#allReplicaWaits.size
  }

  /** The earliest deadline, or Infinity if nothing is pending. */
  get nextAt(): number {
    let next = Number.POSITIVE_INFINITY
    for (const queue of [this.#quorumWaits, this.#allReplicaWaits])
      for (const { until } of queue) {
        next = Math.min(next, until)
        break
      }
    return next + this.#parts.replication.pausedMs
  }

  position(record?: LiveRecord): LogPosition {
    const position = new LogPosition(this.#parts.store.mesh.drafts)
    if (record !== undefined) position.add(record)
    return position
  }

  committed(position: LogPosition, done: CommitCallback): void {
    const { store, copies } = this.#parts
    store.journal.endLazyWait()
    if (position.dots.size + position.strict.size === 0) store.afterSync(error => done(error, 0))
    else this.#waitForQuorum(position, copies(), done)
  }

  /** `sync` is set once the commit has timed out while its changes may have been unwritten. */
  #waitForQuorum(position: LogPosition, wanted: AckLevel, done: CommitCallback, sync?: SyncWatch): void {
    const wasSynced = sync?.isDone === true
    this.#wait(this.#quorumWaits, position, wanted, this.#options.patienceMs, (inTime, copies, fate) => {
      const { writesBlockedBy } = this.#parts.store
      if (inTime) done(undefined, copies)
      else if (fate !== undefined) done(notCommittedError(fate), 0)
      else if (wanted === 'up' && writesBlockedBy === undefined) this.#waitForQuorum(position, 'any', done)
      // The wait still ends periodically, so that an outage fails the call.
      else if (writesBlockedBy === undefined && !wasSynced && this.#parts.isKeptOnce())
        this.#waitForQuorum(position, wanted, done, sync ?? this.#watchSync())
      else
        done(
          writesBlockedBy === undefined ? notDurableError(copies) : notYetWrittenError(writesBlockedBy),
          copies,
        )
    })
  }

  #watchSync(): SyncWatch {
    const sync: SyncWatch = { isDone: false }
    this.#parts.store.afterSync(() => {
      sync.isDone = true
    })
    this.#parts.requestTurnEnd()
    return sync
  }

  confirmed(position: LogPosition, done: (firm: boolean, copies: number) => void): void {
    const { store, deadlineChanged } = this.#parts
    if (position.dots.size === 0) return done(false, 0)
    store.journal.endLazyWait()
    // Only the replica confirmations remain to wait for. The Raft commits that these changes needed have already
    // completed.
    position.strict.clear()
    position.needsMajority = false
    this.#wait(this.#allReplicaWaits, position, 'all', this.#options.firmMs, done)
    deadlineChanged()
  }

  atomically(task: OwnedTask, write: () => void): void {
    const { store, replication } = this.#parts
    store.mesh.drafts.together(task, () => replication.together(task.range, write))
  }

  deliverFollowUps(record: LiveRecord, followUps: readonly LiveRecord[]): void {
    const { store, replication, requestTurnEnd } = this.#parts
    this.committed(this.position(record), error => {
      // If the commit failed, the owner delivers the follow-ups later from its outbox.
      if (error !== undefined) return
      const waiting = followUps
        .flatMap(({ range, id }) => store.stored(range, id) ?? [])
        .filter(({ gone }) => !gone)
      replication.deliverFollowUps(followUpsOf(waiting, store, this.#parts.ownsTask))
      requestTurnEnd()
    })
  }

  #wait(
    queue: Set<PendingCommit>,
    position: LogPosition,
    copies: AckLevel,
    patienceMs: number,
    done: PendingCommit['done'],
  ): void {
    const { replication, clock, primacy, requestTurnEnd } = this.#parts
    const until = clock.monotonic() + patienceMs - replication.pausedMs
    const waiting: PendingCommit = {
      until,
      unconfirmed: 1,
      copies: Number.POSITIVE_INFINITY,
      cancelWaits: [],
      done,
    }
    queue.add(waiting)
    const confirmed = (count: number): void => {
      waiting.copies = Math.min(waiting.copies, count)
      if (--waiting.unconfirmed > 0 || !queue.delete(waiting)) return
      done(true, Number.isFinite(waiting.copies) ? waiting.copies : 0)
    }
    const awaitLevel = (level: AckLevel): void => {
      for (const [range, dots] of position.dots) {
        for (const dot of dots) {
          waiting.unconfirmed++
          waiting.cancelWaits.push(replication.acknowledge(range, dot, level, confirmed))
        }
      }
    }
    const awaitCopies = (): void => {
      awaitLevel(copies)
      if (position.needsLiveReplicas && !primacy.isProvenByWrites) awaitLevel('up')
      confirmed(Number.POSITIVE_INFINITY)
    }
    // A Raft commit proves contact with a majority too.
    if (position.needsMajority && position.strict.size === 0 && !primacy.isProvenByWrites) {
      waiting.unconfirmed++
      const cancel = primacy.confirm(() => {
        confirmed(Number.POSITIVE_INFINITY)
        requestTurnEnd()
      })
      waiting.cancelWaits.push(cancel)
    }
    if (position.strict.size === 0) return awaitCopies()
    const unpublished = new Set(position.strict)
    waiting.unpublished = unpublished
    for (const tenure of position.strict)
      tenure.after(fate => {
        if (!queue.has(waiting)) return
        if (fate !== 'committed') {
          queue.delete(waiting)
          // If the changes span several ranges, report the outcome as unknown, because the other ranges may have
          // committed theirs.
          done(false, 0, position.dots.size > 1 ? 'unknown' : fate)
        } else if (unpublished.delete(tenure) && unpublished.size === 0) awaitCopies()
      })
  }

  /** Times out the waits whose deadline has passed. */
  tick(): void {
    const now = this.#parts.clock.monotonic()
    const { pausedMs } = this.#parts.replication
    for (const queue of [this.#quorumWaits, this.#allReplicaWaits]) {
      for (const waiting of queue) {
        if (waiting.until + pausedMs > now) break
        queue.delete(waiting)
        // A new wait would include the later proposals, and might never end while all commits are slow.
        if (this.#awaitsSlowProposal(waiting)) {
          waiting.until = now + this.#options.patienceMs - pausedMs
          queue.add(waiting)
          continue
        }
        for (const end of waiting.cancelWaits) end()
        const { copies } = waiting
        waiting.done(false, Number.isFinite(copies) ? copies : 0)
      }
    }
  }

  #awaitsSlowProposal({ unpublished }: PendingCommit): boolean {
    if (unpublished === undefined || unpublished.size === 0) return false
    return [...unpublished].every(({ range }) => this.#parts.admitWait(range))
  }
}

function notDurableError(copies: number): CarillonError {
  return new CarillonError(
    'NOT_DURABLE',
    `The write was not confirmed in time${copies > 0 ? ` (stored copies: ${copies})` : ''}, so the change may be lost. Retry with the same key, or with the same id within 15 minutes.`,
  )
}
