/**
 * Isolates runs that may have crashed their process, so that one poison run cannot take down every node of a mesh.
 * Quarantined runs start one at a time, and each start is committed before the handler is invoked. The next run starts
 * when the current one ends or has survived long enough. If the process crashes again, the next owner knows which run
 * to fail as poison (crash-marks.ts).
 *
 * Waiting runs use no worker capacity. Handlers are served round-robin, so that a handler with many suspects does not
 * delay the others.
 *
 * Invariant: a process executes at most one run that is marked as quarantined. Tested by
 * test/engine/runs/quarantine.test.ts.
 */

import type { Clock, Timer } from '../../ports/clock.ts'
import type { GateDecision } from '../dispatch/due-run.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'

interface QuarantineParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer' | 'defer'>
  /** Journals the run's start and calls back once it is committed. Passes false if the run cannot start. */
  readonly claim: (run: LiveRun, done: (mayStart: boolean) => void) => void
  /** Calls back once the latest change of the record is committed. */
  readonly committed: (record: LiveRecord, done: () => void) => void
  /** Journals that the run is no longer a suspect. */
  readonly cleared: (run: LiveRun) => void
  /** Schedules a dispatch of the runs that were released. */
  readonly requestTurnEnd: () => void
}

interface WaitingRun {
  readonly run: LiveRun
  /** The run's handle when it began to wait. A different handle means that the run has been withdrawn. */
  readonly handle: number
  readonly done: (mayStart: GateDecision) => void
}

interface QuarantinedRun extends Pick<WaitingRun, 'run' | 'done'> {
  readonly ms: number
  /** True once the attempt has ended or has survived its isolation period. */
  isOver: boolean
  /** When the run's share of TOTAL_QUARANTINE_MS expires, in monotonic ms. */
  until: number
}

/**
 * The total isolation time, divided among the waiting runs. A higher value catches slow crashes even when many runs are
 * suspects.
 */
const TOTAL_QUARANTINE_MS = 60_000

/**
 * How long a worker has to invoke the handler before the isolation period starts anyway. This keeps a hung worker from
 * blocking other runs.
 */
const HANDLER_START_TIMEOUT_MS = 3000

export class Quarantine {
  readonly #parts: QuarantineParts
  #waiting: WaitingRun[] = []
  /** The run that is currently isolated or about to start. */
  #current: QuarantinedRun | undefined
  #startCount = 0
  /** The value of `#startCount` at each handler's latest start. */
  readonly #lastStartByHandler = new Map<string, number>()
  #isPaused = false
  #isStopped = false
  #timer: Timer | undefined
  /** The deadline by which all waiting runs should have started, in monotonic ms. */
  #startAllByDeadline = 0

  constructor(parts: QuarantineParts) {
    this.#parts = parts
  }

  get waiting(): number {
    return this.#waiting.length
  }

  /**
   * Called when a worker is available for the run. `done` receives whether the run starts or waits. `ms` is the
   * isolation period.
   */
  enter(run: LiveRun, ms: number, done: (mayStart: GateDecision) => void): void {
    if (this.#isPaused) return done(false)
    if (this.#current === undefined) {
      if (this.#waiting.length === 0)
        this.#startAllByDeadline = this.#parts.clock.monotonic() + TOTAL_QUARANTINE_MS
      return this.#begin({ run, ms, done, isOver: false, until: this.#startAllByDeadline })
    }
    this.#waiting.push({ run, handle: run.handle, done })
    done('later')
  }

  /** Starts the isolation period, because the worker has invoked the handler. */
  onHandlerStarted(run: LiveRun): void {
    const current = this.#current
    if (current?.run === run) this.#endIsolationAfter(current, current.ms)
  }

  /** Frees the quarantine for the next run once this run's latest change is committed. */
  release(run: LiveRun): void {
    const current = this.#current
    // The run may have been released from the waiting list without starting.
    if (current === undefined) return this.#admitNext()
    if (current.run !== run || current.isOver) return
    current.isOver = true
    this.#timer?.cancel()
    this.#parts.clock.defer(() => this.#parts.committed(run.record, () => this.#free()))
  }

  /** Rejects the waiting runs and admits no more. */
  pause(): void {
    this.#isPaused = true
    for (const { done } of this.#waiting.splice(0)) done(false)
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
  }

  #admitNext(): void {
    if (this.#waiting.length > 0) this.#tryNextQueue(new Set())
  }

  /**
   * Dispatches the first waiting run of the least recently served handler. That handler may lack a free worker, or the
   * run's tenant may be at its limit. Another handler or tenant is then tried in the next event loop iteration.
   */
  #tryNextQueue(triedQueues: Set<string>): void {
    const withdrawn = this.#waiting.filter(({ run, handle }) => run.handle !== handle)
    const next = this.#nextWaitingRun(triedQueues)
    this.#waiting = this.#waiting.filter(each => each !== next && each.run.handle === each.handle)
    for (const { done } of withdrawn) done(false)
    this.#parts.requestTurnEnd()
    if (next === undefined) return
    triedQueues.add(queueKeyOf(next.run))
    next.done(true)
    this.#parts.clock.defer(() => {
      if (this.#current === undefined && !this.#isStopped) this.#tryNextQueue(triedQueues)
    })
  }

  #nextWaitingRun(triedQueues: ReadonlySet<string>): WaitingRun | undefined {
    const lastStartOf = ({ run }: WaitingRun): number => this.#lastStartByHandler.get(run.name) ?? 0
    let next: WaitingRun | undefined
    for (const each of this.#waiting) {
      if (each.run.handle !== each.handle || (triedQueues.size > 0 && triedQueues.has(queueKeyOf(each.run))))
        continue
      if (next === undefined || lastStartOf(each) < lastStartOf(next)) next = each
    }
    return next
  }

  #begin(current: QuarantinedRun): void {
    this.#current = current
    this.#lastStartByHandler.set(current.run.name, ++this.#startCount)
    this.#parts.claim(current.run, mayStart => {
      current.done(mayStart)
      if (current.isOver || this.#isStopped) return
      if (!mayStart) return this.#free()
      const { clock } = this.#parts
      const now = clock.monotonic()
      current.until = now + Math.max(0, this.#startAllByDeadline - now) / (this.#waiting.length + 1)
      this.#endIsolationAfter(current, HANDLER_START_TIMEOUT_MS + current.ms)
    })
  }

  #endIsolationAfter(current: QuarantinedRun, ms: number): void {
    if (current.isOver || this.#isStopped) return
    const { clock, cleared } = this.#parts
    this.#timer?.cancel()
    this.#timer = clock.setTimer(Math.max(0, Math.min(ms, current.until - clock.monotonic())), () => {
      cleared(current.run)
      this.release(current.run)
    })
  }

  #free(): void {
    this.#current = undefined
    if (this.#waiting.length === 0) this.#lastStartByHandler.clear()
    this.#admitNext()
  }
}

function queueKeyOf({ name, tenant = '' }: LiveRun): string {
  return `${name}\n${tenant}`
}
