/** Chooses a worker that allows a run's shell command, and parks the run while no such worker is free (parked-runs.ts). */

import type { Clock, Timer } from '../../ports/clock.ts'
import type { DueRun } from './due-run.ts'
import type { HandlerQueues } from './handler-queues.ts'
import type { RunQueue } from './run-queue.ts'
import type { HandlerCredit } from './worker-connection.ts'
import type { Workers } from './workers.ts'

/** No forbidden command fails for this long after the workers of commands have changed. */
const HOST_RESTART_MS = 300_000
export const TOO_MANY_FORBIDDEN_MESSAGE =
  'No connected process allows this shell command, and too many such commands are already waiting. Add it to `commands` (`carillon up --commands`), and retry the task.'

interface CommandRouterParts<R extends DueRun> {
  readonly clock: Clock
  readonly workers: Workers<R>
  readonly queues: HandlerQueues<R>
  /** While this returns true, runs go only to other engines. */
  readonly isLeaving: () => boolean
  /** Returns true while this node may not know yet that the other node has executed the run during a partition. */
  readonly mayHaveRunOn: (node: string, run: R) => boolean
  /** Chooses the worker for a command that every worker allows. */
  readonly creditOfAnyWorker: (run: R, next: HandlerCredit<R>) => HandlerCredit<R>
}

export class CommandRouter<R extends DueRun> {
  readonly #parts: CommandRouterParts<R>
  /** The forbidden runs that had no room to wait. They pass the gates before they fail, because an outcome may need a claim. */
  #excessRuns: WeakSet<R> | undefined
  #forbiddenUntil: WeakMap<R, number> | undefined
  #restartTimer: Timer | undefined
  #remoteTurn = 0

  constructor(parts: CommandRouterParts<R>) {
    this.#parts = parts
  }

  /** True if workers have the run's handler, but none of them allows its shell command. */
  isForbidden(run: R): boolean {
    return this.#parts.workers.allowing(run)?.length === 0
  }

  /** Returns the end of the run's last wait for a worker that allows its shell command, in epoch ms, or 0. */
  forbiddenUntil(run: R): number {
    return this.#forbiddenUntil?.get(run) ?? 0
  }

  allowlistChanged(): void {
    const { clock, queues } = this.#parts
    queues.unparkAll(run => {
      this.#forbiddenUntil ??= new WeakMap()
      this.#forbiddenUntil.set(run, clock.now())
    })
    queues.expectsHosts = true
    this.#restartTimer?.cancel()
    this.#restartTimer = clock.setTimer(HOST_RESTART_MS, () => {
      queues.expectsHosts = false
    })
  }

  stop(): void {
    this.#restartTimer?.cancel()
  }

  /** Returns a parked run to the queue if it can start. Returns false if none can, and no further run could be parked. */
  prepareNext(queue: RunQueue<R>): boolean {
    const run = queue.parked?.next(each => this.#creditFor(each) !== undefined)
    if (run !== undefined) queue.unpark(run)
    return run !== undefined || this.#parts.queues.hasParkingRoom(queue)
  }

  /** Returns the credit with which to send the run, or undefined if the run was parked. `next` is the round-robin choice. */
  route(queue: RunQueue<R>, run: R, next: HandlerCredit<R>): HandlerCredit<R> | undefined {
    const { workers, queues, mayHaveRunOn } = this.#parts
    const listed = workers.allowing(run)
    const isNextUsable = !(next.worker.isRemote && mayHaveRunOn(next.worker.node, run))
    if (isNextUsable && listed === undefined) return this.#parts.creditOfAnyWorker(run, next)
    const allowing = listed ?? workers.serving(run)
    if (isNextUsable && allowing.includes(next.worker)) return next
    const credit = this.#creditFor(run, allowing)
    // A node returns the run if its allowing worker is busy, so the next try must begin with another node.
    this.#remoteTurn++
    if (credit !== undefined) return credit
    if (!run.isForwarded && !queues.hasForbiddenRoom(queue) && allowing.length === 0) {
      this.#excessRuns ??= new WeakSet()
      this.#excessRuns.add(run)
      return next
    }
    // The workers' positions stay valid, because every change among the queue's workers unparks all runs.
    const serving = workers.serving(run)
    queue.park(
      run,
      allowing.map(worker => serving.indexOf(worker)),
    )
    return undefined
  }

  /** Returns true once for a forbidden run that had no room to wait. Such a run must not be sent. */
  takeIsExcess(run: R): boolean {
    return this.#excessRuns?.delete(run) === true
  }

  #creditFor(
    run: R,
    allowing = this.#parts.workers.allowing(run) ?? this.#parts.workers.serving(run),
  ): HandlerCredit<R> | undefined {
    const { workers, isLeaving, mayHaveRunOn } = this.#parts
    const local = isLeaving() ? [] : allowing.filter(({ isRemote }) => !isRemote)
    const remote = allowing.filter(({ isRemote, node }) => isRemote && !mayHaveRunOn(node, run))
    const first = this.#remoteTurn % (remote.length || 1)
    return workers.creditAmong([...local, ...remote.slice(first), ...remote.slice(0, first)], run.name)
  }
}
