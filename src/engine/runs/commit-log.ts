/**
 * The commit log, as the life of runs and the calls of users ask it: a change that was written has a position, and the log tells
 * when that is committed. At a node that is alone the sync of its disk commits; in a mesh enough stores must have the change
 * (`engine/mesh/ranges/commits.ts`).
 */

import { CarillonError, isCarillonError, isPassing } from '../../errors.ts'
import { RecentMap } from '../../lib/fast-maps.ts'
import { isStrict } from '../../model/task/policy.ts'
import type { Fate, Tenure } from '../../model/task/record.ts'
import { isRunEnd } from '../../model/task/states.ts'
import type { Dot } from '../../model/task/versions.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { Events } from '../events/events.ts'
import type { AfterSync } from '../store/journal.ts'
import type { TaskStore } from '../store/task-store.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'
import type { OwnedTask, Ownership } from './ownership.ts'

interface Tenures {
  in(range: number): Tenure | undefined
}

/** Changes that a call has written, or has found written: it is answered once all of them are committed. */
export class LogPosition {
  /** By range: the latest change of each actor. */
  readonly dots = new RecentMap<number, Dot[]>()
  /** The tenures whose proposals must be published before the position counts. */
  readonly strict = new Set<Tenure>()
  readonly #tenures: Tenures | undefined

  constructor(tenures?: Tenures) {
    this.#tenures = tenures
  }

  /** Adds the latest change of the record. */
  add(record: LiveRecord): void {
    raise(this.#dotsOf(record.range), { actor: record.dotActor, n: record.dotN })
    if (record.tenure !== undefined) this.strict.add(record.tenure)
  }

  /** Adds the change that ended an at-least-once run. The end of a strict run is committed before it becomes visible. */
  addEnd({ record, state, actor }: LiveRun): void {
    if (!isRunEnd(state) || isStrict(record.definition.policy)) return
    // After an interrupted range copy, only the latest dots of a record can still be confirmed.
    const dot = record.dots.find(each => each.actor === actor)
    if (dot !== undefined) this.addAll(record.range, [dot])
  }

  /** What was written or found is of this task. */
  addStrict({ range, definition }: OwnedTask): void {
    const tenure = isStrict(definition.policy) ? this.#tenures?.in(range) : undefined
    if (tenure !== undefined) this.strict.add(tenure)
  }

  addAll(range: number, dots: readonly Dot[]): void {
    const known = this.#dotsOf(range)
    for (const dot of dots) raise(known, dot)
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

/** Keeps the later dot of that actor. It is called for each task of a bulk, and makes no garbage. */
function raise(known: Dot[], dot: Dot): void {
  let at = 0
  while (at < known.length && (known[at] as Dot).actor !== dot.actor) at++
  if (at === known.length || (known[at] as Dot).n < dot.n) known[at] = dot
}

/** `copies`: how many stores have the changes. */
export type Committed = (error: CarillonError | undefined, copies: number) => void

export interface CommitLog {
  /** The position of the latest change of the record; without one an empty position, to add to. */
  position(record?: LiveRecord): LogPosition
  /** Calls back once the position is committed; with NOT_DURABLE if that takes too long. */
  committed(position: LogPosition, done: Committed): void
  /** Calls back with true once every store that keeps or kept these ranges has the changes; with false after a while. */
  confirmed(position: LogPosition, done: (firm: boolean, copies: number) => void): void
  /** The changes that `write` makes in the task's range share one fate. If the task is strict, they are proposed. */
  together(task: OwnedTask, write: () => void): void
  /** Sends follow-ups that wait in the range of a run where they belong, once the latest change of its record is committed. */
  deliverFollowUps(record: LiveRecord, followUps: readonly LiveRecord[]): void
}

/** Calls `act` immediately. For a draft, calls it once the changes of this turn are published, and never if they are discarded. */
export function oncePublished({ tenure }: LiveRecord, act: () => void): void {
  if (tenure === undefined) act()
  else
    tenure.after(fate => {
      if (fate === 'committed') act()
    })
}

const UNDECIDED =
  'The task moved to another node while the change was being saved. Repeat the call to learn whether it took effect.'

/** The error for a call that depends on a proposal with this fate. The node that received the call repeats it. */
export function notCommitted(fate: Fate): CarillonError {
  return new CarillonError(
    'NOT_OWNER',
    fate === 'unknown'
      ? UNDECIDED
      : 'The change to the at-most-once or exactly-once task could not be committed. Retry the call.',
  )
}

/** True if the call was rejected, but may still take effect. Only code and message of an error reach other nodes. */
export function isUndecided({ message }: CarillonError): boolean {
  return message === UNDECIDED
}

/** The next sync covers everything before it. */
class Synced extends LogPosition {
  override add(): void {}

  override addAll(): void {}

  override addStrict(): void {}
}

const SYNCED = new Synced()

/** Of a node that is alone. */
export class LocalLog implements CommitLog {
  readonly #afterSync: (callback: AfterSync) => void

  constructor(afterSync: (callback: AfterSync) => void) {
    this.#afterSync = afterSync
  }

  position(): LogPosition {
    return SYNCED
  }

  committed(_: LogPosition, done: Committed): void {
    this.#afterSync(error => done(error, 1))
  }

  confirmed(_: LogPosition, done: (firm: boolean, copies: number) => void): void {
    done(true, 1)
  }

  together(_: OwnedTask, write: () => void): void {
    write()
  }

  deliverFollowUps(): void {}
}

// --- A run that may kill its process begins once its start is committed: then the next owner knows of it. In a mesh that is waited for
// a short time only.

/** Longest wait for other stores, ms. Longer: such runs are later while these are down. Shorter: under load they begin too soon. */
const PATIENCE_MS = 250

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

  /** Calls back once the latest change of the record is synced, here and at other stores; never if the disk has failed. */
  afterCommit(record: LiveRecord, done: () => void): void {
    const { clock, ownership, commitLog, store } = this.#parts
    let left = 2
    const one = (): void => {
      if (--left === 0 && !this.#isStopped) done()
    }
    const synced = (error?: CarillonError): void => {
      if (error === undefined) one()
      // The change is written once there is space.
      else if (isPassing(error)) store.afterSync(synced)
    }
    store.afterSync(synced)
    if (!ownership().isShared) return one()
    if (this.#isStopped) return
    let isTold = false
    const told = (): void => {
      if (isTold) return
      isTold = true
      timer.cancel()
      this.#timers.delete(timer)
      one()
    }
    const timer = clock.setTimer(PATIENCE_MS, told)
    this.#timers.add(timer)
    commitLog().committed(commitLog().position(record), told)
  }

  stop(): void {
    this.#isStopped = true
    for (const timer of this.#timers) timer.cancel()
    this.#timers.clear()
  }
}

// --- Late events: events of changes that were written, and not committed in time, as while a database is away or this node is cut off. Who
// called has been told that it is not known; events wait, and are told once the change is committed after all. One that is given up counts
// as dropped: who watches sees a gap. So does the event of a strict change whose tenure has ended, because the next holder may emit it.

/** Each holds the view of a run. */
const WAITING_MAX = 10_000
/** So often the commit of one is waited for, some seconds each time. */
const TRIES = 1000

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

  /** Calls `tell` once the position is committed; `why`: it was not until now. `handler`: of the run that the event is about. */
  wait(handler: string, position: LogPosition, why: CarillonError, tell: () => void, tries = 1): void {
    const { events, commitLog } = this.#parts
    const mayPass =
      (isPassing(why) || isCarillonError(why, 'NOT_DURABLE')) &&
      [...position.strict].every(({ isOpen }) => isOpen)
    if (!mayPass || this.#waiting >= WAITING_MAX || tries > TRIES) return events.watcher?.lost(handler)
    this.#waiting++
    commitLog().committed(position, error => {
      this.#waiting--
      if (error === undefined) tell()
      else this.wait(handler, position, error, tell, tries + 1)
    })
  }
}
