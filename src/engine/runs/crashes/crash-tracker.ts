/**
 * Tracks the crashes that this node has seen, and which runs may have started before them.
 *
 * An attempt's start is journaled a few ms late, so a run that crashes its process immediately leaves no trace. The
 * next owner therefore treats every run that was due before the crash as possibly started. A restarted node does not
 * know when it crashed, so it uses the time of its restart.
 */

import { BEFORE_ALL_TIMES } from '../../../model/task/record.ts'
import { DETACHED_RETENTION_MS } from '../../dispatch/remote/kept-attempts.ts'
import type { RecordedEvent } from '../../events/event-types.ts'
import type { EventReader } from '../../events/events.ts'
import type { LiveRun } from '../live-run.ts'
import { SUSPICION_MS } from './crash-marks.ts'

/** A range acquired within this time after a member became unreachable may have belonged to that member. */
const CRASH_TAKEOVER_WINDOW_MS = 60_000

/** The wall clock counts as set back once it has lost this much against the monotonic clock. */
const CLOCK_SET_BACK_MS_MIN = 1000

export class CrashSuspectTracker implements EventReader {
  readonly #now: () => number
  readonly #monotonic: () => number
  /** The start of this engine or the latest possible crash, in monotonic ms. */
  #stableSince: number
  /** When this node restarted after a crash, in monotonic ms. */
  #crashRestartMonotonic = Number.NEGATIVE_INFINITY
  /** When each range's owner became unreachable, in monotonic ms. */
  readonly #ownerLostMonotonic = new Map<number, number>()
  /** After an unclean shutdown of this node, runs in any range that were due up to this time may have started. */
  #crashRestartAt = BEFORE_ALL_TIMES
  /** Clients retain their attempts while this engine loads its tasks. */
  #startupEndedAt = BEFORE_ALL_TIMES
  /** When each range was acquired, for ranges that may have come from a crashed node. */
  readonly #acquiredAfterCrashAt = new Map<number, number>()
  readonly #live = new Set<string>()
  #lastMemberLostAt = BEFORE_ALL_TIMES
  readonly #ownedBy: (store: string) => readonly number[]
  /**
   * When each range's owner became unreachable. A node that shuts down hands its ranges over first, so it leaves no
   * entry.
   */
  readonly #ownerLostAt = new Map<number, number>()

  /** `now` returns epoch ms. */
  constructor(now: () => number, monotonic: () => number, ownedBy: (store: string) => readonly number[]) {
    this.#ownedBy = ownedBy
    this.#now = now
    this.#monotonic = monotonic
    this.#stableSince = monotonic()
  }

  /** True if this engine has been up for `SUSPICION_MS` without seeing a crash or restarting a suspect. */
  get isStable(): boolean {
    return this.#monotonic() - this.#stableSince >= SUSPICION_MS
  }

  /** Called when a process may have crashed, or may be about to crash. */
  restartStablePeriod(): void {
    this.#stableSince = this.#monotonic()
  }

  /** Records that the previous process did not shut down cleanly. `now` is the start time of this process. */
  recordUncleanShutdown(now: number): void {
    this.#crashRestartAt = now
    this.#startupEndedAt = Number.POSITIVE_INFINITY
    this.#crashRestartMonotonic = this.#monotonic()
    this.restartStablePeriod()
  }

  startupEnded(): void {
    this.#startupEndedAt = this.#now()
  }

  read(event: RecordedEvent): void {
    // An event with `instance` reports a change of role, in which no range changes its owner.
    if (event.type !== 'member' || event.instance !== undefined) return
    if (event.state === 'live') this.#live.add(event.store)
    else if (this.#live.delete(event.store)) {
      this.#lastMemberLostAt = this.#now()
      // A scheduler becomes `gone` only by draining. It still owns its ranges then, but has not crashed.
      if (event.state === 'gone' && event.role === 'scheduler') return
      for (const range of this.#ownedBy(event.store)) {
        this.#ownerLostAt.set(range, this.#lastMemberLostAt)
        this.#ownerLostMonotonic.set(range, this.#monotonic())
        this.restartStablePeriod()
      }
    }
  }

  /** Called when this node acquires a range. */
  acquired(range: number): void {
    const now = this.#now()
    if (now - this.#lastMemberLostAt < CRASH_TAKEOVER_WINDOW_MS) this.#acquiredAfterCrashAt.set(range, now)
  }

  /** True if this node has taken nothing over from a crashed process. */
  get isEmpty(): boolean {
    return this.#crashRestartAt === BEFORE_ALL_TIMES && this.#acquiredAfterCrashAt.size === 0
  }

  /**
   * Returns true if the run was due when its range was taken over after a crash, and a client may still retain the
   * attempt.
   */
  isRecent(run: LiveRun): boolean {
    const until = Math.max(
      this.#crashRestartAt,
      this.#acquiredAfterCrashAt.get(run.record.range) ?? BEFORE_ALL_TIMES,
    )
    return run.instant <= until && this.#now() - Math.max(until, this.#startupEndedAt) < DETACHED_RETENTION_MS
  }

  /**
   * Returns true if the run was due before the crash was detected. A run that became due during the takeover cannot
   * have caused the crash.
   */
  mayHaveBegun(run: LiveRun, dueAt: number = run.instant): boolean {
    // The start of a strict run is committed before its handler is invoked, so every such start leaves a trace.
    if (run.isFenced) return false
    const until = Math.max(this.#crashRestartAt, this.#previousOwnerLostAt(run.record.range))
    if (until === BEFORE_ALL_TIMES) return false
    const from = earliestAttemptAt(run, dueAt, this.#now())
    return from <= until && from <= this.#crashTimeByCurrentClock(run.record.range) + CLOCK_SET_BACK_MS_MIN
  }

  /** Returns true if an owner of the range may have crashed at or after `at`, in epoch ms. */
  wasOwnerLostSince(range: number, at: number): boolean {
    return Math.max(this.#crashRestartAt, this.#ownerLostAt.get(range) ?? BEFORE_ALL_TIMES) >= at
  }

  /** Returns when the range's previous owner became unreachable, or BEFORE_ALL_TIMES if no owner did. */
  #previousOwnerLostAt(range: number): number {
    const acquiredAt = this.#acquiredAfterCrashAt.get(range) ?? BEFORE_ALL_TIMES
    return Math.min(acquiredAt, this.#ownerLostAt.get(range) ?? BEFORE_ALL_TIMES)
  }

  /**
   * Returns when the range's latest crash was detected, in epoch ms. If a fast clock has since been corrected, the recorded
   * time lies in the future, and would make every run a suspect until then.
   */
  #crashTimeByCurrentClock(range: number): number {
    const lostAt = this.#ownerLostMonotonic.get(range) ?? Number.NEGATIVE_INFINITY
    return this.#now() - (this.#monotonic() - Math.max(this.#crashRestartMonotonic, lostAt))
  }
}

/** Returns the earliest time at which the run's next attempt could have started, in epoch ms. */
function earliestAttemptAt(run: LiveRun, dueAt: number, now: number): number {
  const { record, retryRound, roundAttempts } = run
  // A run that is retried manually just after a crash may have caused that crash, so it remains a suspect.
  const retryAt = retryRound > 0 && roundAttempts === 0 ? 0 : run.retryAt
  const { policy, madeAt } = record.definition
  // A message can wake a workflow before `retryAt`.
  return Math.max(policy.backfill === undefined ? dueAt : madeAt, retryAt <= now ? retryAt : 0)
}
