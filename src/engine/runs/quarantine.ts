/**
 * Quarantine: runs under which a process has died, or may have. One of them may have killed it, and would kill the next process, and
 * so on through a mesh. So they begin one at a time, and the start is written where the next owner finds it before the handler is
 * entered. The next run begins when this one has ended, or has run for a while. If the process dies meanwhile, the next owner knows
 * which run it was: that one is set aside, and the others complete (crash-marks.ts).
 *
 * Runs that wait hold no place at a worker. At their turn the first of each handler is handed out anew, and the first that gets a
 * worker begins.
 *
 * Invariant: of the runs that are written as begun alone at most one at a time is in a process. Noticed by: test/engine/runs/quarantine.test.ts.
 */

import type { Clock, Timer } from '../../ports/clock.ts'
import type { ClaimAnswer } from '../dispatch/due-run.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'

interface QuarantineParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer' | 'defer'>
  /** Writes the start of the run; calls back once that is committed, with false if the run can't begin. */
  readonly claim: (run: LiveRun, done: (go: boolean) => void) => void
  /** Calls back once the latest change of the record is committed. */
  readonly committed: (record: LiveRecord, done: () => void) => void
  /** Writes that the run is like any other from now on. */
  readonly cleared: (run: LiveRun) => void
  /** Runs that waited may be handed out. */
  readonly requestTurnEnd: () => void
}

interface Waiting {
  readonly run: LiveRun
  /** Of the offer that was claimed: the run may have been taken back since. */
  readonly handle: number
  readonly done: (go: ClaimAnswer) => void
}

interface Quarantined extends Pick<Waiting, 'run' | 'done'> {
  readonly ms: number
  /** The attempt has ended, or has run for long enough. */
  isOver: boolean
  /** The end of its share of the time of all, monotonic ms. */
  until: number
}

/** All that wait begin within about this time, ms. More: of more runs one that kills its process late is found. */
const ALL_MS = 60_000

/** So long a worker may take to enter the handler, before the run's time begins all the same, ms. More: one that hangs holds up the others. */
const ENTRY_MS_MAX = 3000

export class Quarantine {
  readonly #parts: QuarantineParts
  #waiting: Waiting[] = []
  /** The run that has begun, or is about to. */
  #one: Quarantined | undefined
  #isPaused = false
  #isStopped = false
  #timer: Timer | undefined
  /** By when all have begun, monotonic ms. */
  #until = 0

  constructor(parts: QuarantineParts) {
    this.#parts = parts
  }

  get waiting(): number {
    return this.#waiting.length
  }

  /** There is a worker for the run: `done` says whether it begins, or has to wait. `ms`: how long it is kept apart. */
  enter(run: LiveRun, ms: number, done: (go: ClaimAnswer) => void): void {
    if (this.#isPaused) return done(false)
    if (this.#one === undefined) {
      if (this.#waiting.length === 0) this.#until = this.#parts.clock.monotonic() + ALL_MS
      return this.#begin({ run, ms, done, isOver: false, until: this.#until })
    }
    this.#waiting.push({ run, handle: run.handle, done })
    done('later')
  }

  /** Its worker has entered the handler: from now on it has its time. */
  entered(run: LiveRun): void {
    const one = this.#one
    if (one?.run === run) this.#clearAfter(one, one.ms)
  }

  /** The attempt is over, and that is being written. */
  over(run: LiveRun): void {
    const one = this.#one
    // The run may have had its turn, and not have begun.
    if (one === undefined) return this.#next()
    if (one.run !== run || one.isOver) return
    one.isOver = true
    this.#timer?.cancel()
    this.#parts.clock.defer(() => this.#parts.committed(run.record, () => this.#free()))
  }

  /** No run begins any more. */
  pause(): void {
    this.#isPaused = true
    for (const { done } of this.#waiting.splice(0)) done(false)
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
  }

  /** Hands out the first run of each handler: which of them gets a worker is not known here. */
  #next(): void {
    if (this.#waiting.length === 0) return
    const first = new Map<string, Waiting>()
    const gone: Waiting[] = []
    this.#waiting = this.#waiting.filter(each => {
      const { run, handle } = each
      // The run was taken back since.
      if (run.handle !== handle) gone.push(each)
      else if (first.has(run.name)) return true
      else first.set(run.name, each)
      return false
    })
    for (const { done } of gone) done(false)
    for (const { done } of first.values()) done(true)
    this.#parts.requestTurnEnd()
  }

  #begin(one: Quarantined): void {
    this.#one = one
    this.#parts.claim(one.run, go => {
      one.done(go)
      if (one.isOver || this.#isStopped) return
      if (!go) return this.#free()
      const { clock } = this.#parts
      const now = clock.monotonic()
      one.until = now + Math.max(0, this.#until - now) / (this.#waiting.length + 1)
      this.#clearAfter(one, ENTRY_MS_MAX + one.ms)
    })
  }

  #clearAfter(one: Quarantined, ms: number): void {
    if (one.isOver || this.#isStopped) return
    const { clock, cleared } = this.#parts
    this.#timer?.cancel()
    this.#timer = clock.setTimer(Math.max(0, Math.min(ms, one.until - clock.monotonic())), () => {
      cleared(one.run)
      this.over(one.run)
    })
  }

  #free(): void {
    this.#one = undefined
    this.#next()
  }
}
