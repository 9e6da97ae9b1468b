/**
 * The runs of one queue whose shell command no free worker allows. They are out of the queue's order, so that they do not block
 * other commands. Runs that wait for the same workers form a group, and each turn checks only the first run of a group.
 */

import type { DueRun } from './due-run.ts'

/** The group of the runs that no worker allows. */
const NO_WORKERS = ''

export class ParkedRuns<R extends DueRun> {
  readonly #groups = new Map<string, Set<R>>()
  readonly #groupOf = new Map<R, string>()
  #ownCount = 0
  #ownWeight = 0
  #forbiddenWeight = 0

  get size(): number {
    return this.#groupOf.size
  }

  /** The number of runs that this engine owns. */
  get ownCount(): number {
    return this.#ownCount
  }

  get withoutWorkerCount(): number {
    return this.#groups.get(NO_WORKERS)?.size ?? 0
  }

  /** The weight of this engine's runs that no worker allows. */
  get forbiddenWeight(): number {
    return this.#forbiddenWeight
  }

  /** The weight of this engine's runs whose workers are busy. */
  get busyWeight(): number {
    return this.#ownWeight - this.#forbiddenWeight
  }

  get forbiddenRuns(): Iterable<R> {
    return this.#groups.get(NO_WORKERS) ?? []
  }

  /** Lists the runs, oldest first. */
  runs(): R[] {
    return [...this.#groupOf.keys()]
  }

  /** `workers` identifies the workers that allow the run's command. */
  add(run: R, workers: readonly number[]): void {
    const key = workers.join()
    this.#groups.set(key, (this.#groups.get(key) ?? new Set<R>()).add(run))
    this.#groupOf.set(run, key)
    this.#count(run, key, 1)
  }

  delete(run: R): boolean {
    const key = this.#groupOf.get(run)
    if (key === undefined) return false
    const group = this.#groups.get(key) as Set<R>
    group.delete(run)
    if (group.size === 0) this.#groups.delete(key)
    this.#count(run, key, -1)
    return this.#groupOf.delete(run)
  }

  #count({ isForwarded, queuedWeight }: R, key: string, sign: 1 | -1): void {
    if (isForwarded) return
    this.#ownCount += sign
    this.#ownWeight += sign * queuedWeight
    if (key === NO_WORKERS) this.#forbiddenWeight += sign * queuedWeight
  }

  /** Returns the oldest run that can start. */
  next(canStart: (run: R) => boolean): R | undefined {
    let oldest: R | undefined
    for (const [key, [run]] of this.#groups) {
      if (key === NO_WORKERS || run === undefined) continue
      if ((oldest === undefined || run.handle < oldest.handle) && canStart(run)) oldest = run
    }
    return oldest
  }
}
