/**
 * The commit log interface, used by the run lifecycle and by API calls. Each written change has a position, and the log
 * reports when that position is committed. A standalone node commits by syncing its disk. A mesh commits when enough
 * replicas have the change (`engine/mesh/ranges/commits.ts`).
 */

import { CarillonError, isCarillonError, isTransientStoreError } from '../../errors.ts'
import { LastLookupCachingMap } from '../../lib/collections/fast-maps.ts'
import { isStrict } from '../../model/task/policy/policy.ts'
import type { OwnershipPeriod, ProposalOutcome } from '../../model/task/record.ts'
import { isRunEnd } from '../../model/task/states.ts'
import type { Dot } from '../../model/task/versions.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { Events } from '../events/events.ts'
import type { AfterSync } from '../store/journal/journal.ts'
import type { TaskStore } from '../store/task-store.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'
import type { OwnedTask, Ownership } from './ownership.ts'

interface Tenures {
  in(range: number): OwnershipPeriod | undefined
}

/** The changes that a call wrote or depends on. The call's response waits until all of them are committed. */
export class LogPosition {
  /** True for a decision, which a write quorum on the minority side of a new partition must not confirm. */
  needsMajority = false
  /** True if a write quorum on the minority side of a later partition must not have the only copies. */
  needsLiveReplicas = false
  /** The latest change of each writer (actor), by range. */
  readonly dots = new LastLookupCachingMap<number, Dot[]>()
  /**
   * The ranges (as ownership terms) whose pending Raft commits must complete before this position counts as committed.
   * Only at-most-once and exactly-once tasks add entries.
   */
  readonly strict = new Set<OwnershipPeriod>()
  readonly #tenures: Tenures | undefined

  constructor(tenures?: Tenures) {
    this.#tenures = tenures
  }

  /** Adds the latest change of the record. */
  add(record: LiveRecord): void {
    mergeDot(this.#dotsOf(record.range), { actor: record.dotActor, n: record.dotN })
    if (record.tenure !== undefined) this.strict.add(record.tenure)
  }

  /** Adds the change that ended an at-least-once run. The end of a strict run is committed before it becomes visible. */
  addEnd({ record, state, actor }: LiveRun): void {
    if (!isRunEnd(state) || isStrict(record.definition.policy)) return
    // Wait for the writer's latest change to the record instead of the exact change that ended the run. After an
    // interrupted range copy, replicas can confirm only the latest one.
    const dot = record.dots.find(each => each.actor === actor)
    if (dot !== undefined) this.addAll(record.range, [dot])
  }

  /** If the task is strict, makes the position also wait for the pending proposals of its range. */
  addStrict({ range, definition }: OwnedTask): void {
    const tenure = isStrict(definition.policy) ? this.#tenures?.in(range) : undefined
    if (tenure !== undefined) this.strict.add(tenure)
  }

  addAll(range: number, dots: readonly Dot[]): void {
    const known = this.#dotsOf(range)
    for (const dot of dots) mergeDot(known, dot)
  }

  #dotsOf(range: number): Dot[] {
    let known = this.dots.get(range)
    if (known === undefined) {
      known = []
      this.dots.set(range, known)
    }
    return known
  }
}

/**
 * Adds a change ID (dot) to the list, keeping only the highest sequence number per writer. Avoids allocations, because
 * a bulk call invokes this once per task.
 */
function mergeDot(known: Dot[], dot: Dot): void {
  let at = 0
  while (at < known.length && (known[at] as Dot).actor !== dot.actor) at++
  if (at === known.length || (known[at] as Dot).n < dot.n) known[at] = dot
}

/** `replicas` is the number of replicas that have the changes. */
export type CommitCallback = (error: CarillonError | undefined, replicas: number) => void

export interface CommitLog {
  /** Returns the position of the record's latest change, or an empty position if no record is given. */
  position(record?: LiveRecord): LogPosition
  /** Calls back when the position is committed, or with NOT_DURABLE after a timeout. */
  committed(position: LogPosition, done: CommitCallback): void
  /**
   * Calls back with true when every current and former replica of the ranges has the changes, or with false after a
   * timeout.
   */
  confirmed(position: LogPosition, done: (isConfirmed: boolean, replicas: number) => void): void
  /**
   * Commits the changes that `write` makes in the task's range atomically. For a strict task, they become one proposal.
   */
  atomically(task: OwnedTask, write: () => void): void
  /** Delivers follow-up tasks from the outbox to their own ranges, once the record's latest change is committed. */
  deliverFollowUps(record: LiveRecord, followUps: readonly LiveRecord[]): void
}

/**
 * Runs a side effect of a change to the record. Normally `act` is called immediately. If the record's changes need a
 * Raft commit, `act` is called after the commit, and never if the changes are discarded.
 */
export function onceCommitted({ tenure }: LiveRecord, act: () => void): void {
  if (tenure === undefined) act()
  else
    tenure.after(fate => {
      if (fate === 'committed') act()
    })
}

const OUTCOME_UNKNOWN_MESSAGE =
  'The task moved to another node while the change was being saved. Repeat the call to learn whether it took effect.'

/** Returns the error for a call whose proposal was not committed. The node that received the call retries it. */
export function notCommittedError(fate: ProposalOutcome): CarillonError {
  return new CarillonError(
    'NOT_OWNER',
    fate === 'unknown'
      ? OUTCOME_UNKNOWN_MESSAGE
      : 'The change to the at-most-once or exactly-once task could not be committed. Retry the call.',
  )
}

/**
 * Returns true if a failed call may still take effect. Compares the message, because only an error's code and message
 * cross the network.
 */
export function isUndecided({ message }: CarillonError): boolean {
  return message === OUTCOME_UNKNOWN_MESSAGE
}

/** A standalone node's position. It tracks nothing, because the next disk sync covers all earlier changes. */
class SyncPosition extends LogPosition {
  override add(): void {}

  override addAll(): void {}

  override addStrict(): void {}
}

const SYNC_POSITION = new SyncPosition()

/** The commit log of a standalone node. */
export class LocalLog implements CommitLog {
  readonly #afterSync: (callback: AfterSync) => void

  constructor(afterSync: (callback: AfterSync) => void) {
    this.#afterSync = afterSync
  }

  position(): LogPosition {
    return SYNC_POSITION
  }

  committed(_: LogPosition, done: CommitCallback): void {
    this.#afterSync(error => done(error, 1))
  }

  confirmed(_: LogPosition, done: (isConfirmed: boolean, replicas: number) => void): void {
    done(true, 1)
  }

  atomically(_: OwnedTask, write: () => void): void {
    write()
  }

  deliverFollowUps(): void {}
}

// --- Waiting for a start to commit. A run that may crash its process starts only after that commit, so that the next
// owner knows about the attempt. In a mesh, the wait has a short timeout.

/**
 * How long to wait for other replicas. A higher value delays runs while replicas are down. A lower value starts runs
 * too early under load.
 */
const REPLICA_WAIT_MS = 250

interface CommitWaitParts {
  readonly clock: Clock
  readonly ownership: () => Ownership
  readonly commitLog: () => CommitLog
  readonly store: Pick<TaskStore<LiveRun>, 'afterSync'>
}

export class CommitWait {
  readonly #parts: CommitWaitParts
  readonly #timers = new Set<Timer>()
  #isStopped = false

  constructor(parts: CommitWaitParts) {
    this.#parts = parts
  }

  /**
   * Calls back when the record's latest change is synced locally and replication has finished or timed out. Never calls
   * back after a disk failure.
   */
  afterCommit(record: LiveRecord, done: () => void): void {
    const { clock, ownership, commitLog, store } = this.#parts
    let left = 2
    const countDown = (): void => {
      if (--left === 0 && !this.#isStopped) done()
    }
    const synced = (error?: CarillonError): void => {
      if (error === undefined) countDown()
      // The error is transient, such as a full disk, so wait for the next sync.
      else if (isTransientStoreError(error)) store.afterSync(synced)
    }
    store.afterSync(synced)
    if (!ownership().isShared) return countDown()
    if (this.#isStopped) return
    let isSettled = false
    const stopWaiting = (): void => {
      if (isSettled) return
      isSettled = true
      timer.cancel()
      this.#timers.delete(timer)
      countDown()
    }
    const timer = clock.setTimer(REPLICA_WAIT_MS, stopWaiting)
    this.#timers.add(timer)
    commitLog().committed(commitLog().position(record), stopWaiting)
  }

  stop(): void {
    this.#isStopped = true
    for (const timer of this.#timers) timer.cancel()
    this.#timers.clear()
  }
}

// --- Events that wait for a slow commit
//
// A commit can time out, for example during a database outage. The change's event is then held, and emitted if the
// change commits later. An abandoned event counts as dropped, so subscribers see a gap. For changes that need Raft, the
// event is abandoned when this node loses ownership, because the next owner may emit it.

/**
 * The maximum number of events that wait for a delayed commit. This bounds memory, because each event holds a copy of
 * its run.
 */
const WAITING_EVENTS_MAX = 10_000
/** How many times an event waits for its commit. Each wait lasts a few seconds. */
const COMMIT_WAITS_MAX = 1000

export interface LateEventsParts {
  readonly events: Events
  readonly commitLog: () => CommitLog
}

export class LateEvents {
  readonly #parts: LateEventsParts
  #waiting = 0

  constructor(parts: LateEventsParts) {
    this.#parts = parts
  }

  /**
   * Calls `emit` once the position is committed. `why` is the previous wait's error, and `handler` is the handler of
   * the event's run.
   */
  wait(handler: string, position: LogPosition, why: CarillonError, emit: () => void, tries = 1): void {
    const { events, commitLog } = this.#parts
    const isTransient =
      (isTransientStoreError(why) || isCarillonError(why, 'NOT_DURABLE')) &&
      [...position.strict].every(({ isOpen }) => isOpen)
    if (!isTransient || this.#waiting >= WAITING_EVENTS_MAX || tries > COMMIT_WAITS_MAX)
      return events.watcher?.countDropped(handler)
    this.#waiting++
    commitLog().committed(position, error => {
      this.#waiting--
      if (error === undefined) emit()
      else this.wait(handler, position, error, emit, tries + 1)
    })
  }
}
