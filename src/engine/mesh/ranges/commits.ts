/**
 * The commit log of a mesh. A position is committed when enough replicas have confirmed each of its changes
 * (`protocols/replication/acknowledgements.ts`). After a timeout, the caller gets NOT_DURABLE and can safely retry.
 *
 * A mesh of two members instead commits with one copy after the timeout, so that a failed member cannot block the
 * other.
 */

import { CarillonError } from '../../../errors.ts'
import type { Fate } from '../../../model/task/record.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { RequiredCopies } from '../../../protocols/replication/acknowledgements.ts'
import type { Replication } from '../../../protocols/replication/replication.ts'
import { type CommitLog, type Committed, LogPosition, notCommitted } from '../../runs/commit-log.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import type { OwnedTask } from '../../runs/ownership.ts'
import { notYetWritten } from '../../store/journal.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { followUpsOf } from './follow-ups.ts'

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
  readonly replication: Pick<Replication, 'acknowledge' | 'together' | 'deliverFollowUps'>
  readonly ownsTask: (task: OwnedTask) => boolean
  /** Returns the default acknowledgement level for the current mesh size. */
  readonly copies: () => RequiredCopies
  /** Called when `nextAt` may have moved earlier. */
  readonly waits: () => void
  readonly requestTurnEnd: () => void
}

interface PendingCommit {
  readonly until: number
  /** The number of unconfirmed changes. */
  left: number
  /** The lowest replica count among the confirmed changes. */
  copies: number
  readonly ends: Array<() => void>
  /** `fate` is set if a proposal was discarded. */
  readonly done: (inTime: boolean, copies: number, fate?: Fate) => void
}

export class Commits implements CommitLog {
  readonly #options: CommitOptions
  readonly #parts: CommitParts
  /** Waits for a write quorum, in deadline order. Waits for all replicas have a different timeout and their own set. */
  readonly #calls = new Set<PendingCommit>()
  readonly #firm = new Set<PendingCommit>()

  constructor(options: CommitOptions, parts: CommitParts) {
    this.#options = options
    this.#parts = parts
  }

  get waiting(): number {
    return this.#calls.size + this.#firm.size
  }

  /** The earliest deadline, or Infinity if nothing is pending. */
  get nextAt(): number {
    let next = Number.POSITIVE_INFINITY
    for (const among of [this.#calls, this.#firm])
      for (const { until } of among) {
        next = Math.min(next, until)
        break
      }
    return next
  }

  position(record?: LiveRecord): LogPosition {
    const position = new LogPosition(this.#parts.store.mesh.drafts)
    if (record !== undefined) position.add(record)
    return position
  }

  committed(position: LogPosition, done: Committed): void {
    const { store, copies } = this.#parts
    store.journal.endLazyWait()
    if (position.dots.size + position.strict.size === 0) store.afterSync(error => done(error, 0))
    else this.#committed(position, copies(), done)
  }

  #committed(position: LogPosition, wanted: RequiredCopies, done: Committed): void {
    this.#wait(this.#calls, position, wanted, this.#options.patienceMs, (inTime, copies, fate) => {
      const { writesWait } = this.#parts.store
      if (inTime) done(undefined, copies)
      else if (fate !== undefined) done(notCommitted(fate), 0)
      else if (wanted === 'up' && writesWait === undefined) this.#committed(position, 'any', done)
      else done(writesWait === undefined ? notDurable(copies) : notYetWritten(writesWait), copies)
    })
  }

  confirmed(position: LogPosition, done: (firm: boolean, copies: number) => void): void {
    const { store, waits } = this.#parts
    if (position.dots.size === 0) return done(false, 0)
    store.journal.endLazyWait()
    // The position is committed, so its proposals are published.
    position.strict.clear()
    this.#wait(this.#firm, position, 'all', this.#options.firmMs, done)
    waits()
  }

  together(task: OwnedTask, write: () => void): void {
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
    among: Set<PendingCommit>,
    position: LogPosition,
    copies: RequiredCopies,
    patienceMs: number,
    done: PendingCommit['done'],
  ): void {
    const { replication, clock } = this.#parts
    const until = clock.monotonic() + patienceMs
    const waiting: PendingCommit = { until, left: 1, copies: Number.POSITIVE_INFINITY, ends: [], done }
    among.add(waiting)
    const confirmed = (count: number): void => {
      waiting.copies = Math.min(waiting.copies, count)
      if (--waiting.left > 0 || !among.delete(waiting)) return
      done(true, Number.isFinite(waiting.copies) ? waiting.copies : 0)
    }
    const awaitCopies = (): void => {
      for (const [range, dots] of position.dots) {
        for (const dot of dots) {
          waiting.left++
          waiting.ends.push(replication.acknowledge(range, dot, copies, confirmed))
        }
      }
      confirmed(Number.POSITIVE_INFINITY)
    }
    let unpublished = position.strict.size
    if (unpublished === 0) return awaitCopies()
    for (const tenure of position.strict)
      tenure.after(fate => {
        if (!among.has(waiting)) return
        if (fate !== 'committed') {
          among.delete(waiting)
          // The proposals of the position's other ranges may be committed.
          done(false, 0, position.dots.size > 1 ? 'unknown' : fate)
        } else if (--unpublished === 0) awaitCopies()
      })
  }

  /** Times out the waits whose deadline has passed. */
  tick(): void {
    const now = this.#parts.clock.monotonic()
    for (const among of [this.#calls, this.#firm]) {
      for (const waiting of among) {
        if (waiting.until > now) break
        among.delete(waiting)
        for (const end of waiting.ends) end()
        const { copies } = waiting
        waiting.done(false, Number.isFinite(copies) ? copies : 0)
      }
    }
  }
}

function notDurable(copies: number): CarillonError {
  return new CarillonError(
    'NOT_DURABLE',
    `Too few replicas (${copies}) confirmed the write in time, so the change may be lost. Retry with the same id or key.`,
  )
}
