/**
 * Fair queueing for the runs of one handler and priority. Tenants are served round-robin, one run at a time, and each
 * tenant's runs are FIFO. A tenant with a million queued runs therefore delays another tenant by only one run. Runs
 * without a tenant share one queue.
 *
 * A tenant that has reached its limit leaves the rotation, and costs nothing until `unthrottle` is called.
 */

import { Deque } from '../../lib/deque.ts'
import type { Admission } from '../limits/limits.ts'
import type { DueRun } from './due-run.ts'

export type Admit = (tenant: string) => Admission

/** Counts the stale entries of withdrawn runs. All tenant queues of one handler share the counter. */
export interface Withdrawn {
  count: number
}

/** One tenant's FIFO queue. Each entry stores the run's handle, and is stale once the run's handle has changed. */
class Line<R extends DueRun> {
  readonly tenant: string
  readonly #runs = new Deque<R>()
  readonly #handles = new Deque<number>()
  readonly #withdrawn: Withdrawn
  /** True while the queue is out of the rotation because its tenant has reached a limit. */
  isAside = false

  constructor(tenant: string, withdrawn: Withdrawn) {
    this.tenant = tenant
    this.#withdrawn = withdrawn
  }

  push(run: R): void {
    this.#runs.push(run)
    this.#handles.push(run.handle)
  }

  unshift(run: R): void {
    this.#runs.unshift(run)
    this.#handles.unshift(run.handle)
  }

  /** Returns the handle of the next run, or undefined if the queue is empty. */
  head(): number | undefined {
    for (let run = this.#runs.peek(); run !== undefined; run = this.#runs.peek()) {
      const handle = this.#handles.peek()
      if (run.handle === handle) return handle
      this.#runs.shift()
      this.#handles.shift()
      this.#withdrawn.count--
    }
    return undefined
  }

  /** Removes and returns the next run, or returns undefined if the queue is empty. */
  take(): R | undefined {
    for (let run = this.#runs.shift(); run !== undefined; run = this.#runs.shift()) {
      if (run.handle === this.#handles.shift()) return run
      this.#withdrawn.count--
    }
    return undefined
  }

  /** Removes the next run. Call this only after `head()` has returned a handle. */
  shift(): R {
    this.#handles.shift()
    return this.#runs.shift() as R
  }

  clearWithdrawn(): void {
    for (let left = this.#runs.length; left > 0; left--) {
      const run = this.#runs.shift() as R
      const handle = this.#handles.shift() as number
      if (run.handle === handle) {
        this.#runs.push(run)
        this.#handles.push(handle)
      } else this.#withdrawn.count--
    }
  }
}

export class TenantTurns<R extends DueRun> {
  readonly #withdrawn: Withdrawn
  readonly #lines = new Map<string, Line<R>>()
  /** The unthrottled queues in round-robin order. A queue may be empty if its runs were withdrawn. */
  readonly #turns = new Deque<Line<R>>()
  /** The most recently used queue. If only one queue exists, this is always that queue. */
  #latest: Line<R> | undefined
  /** The queue of a requeued run, which is served once ahead of the rotation. */
  #first: Line<R> | undefined

  constructor(withdrawn: Withdrawn) {
    this.#withdrawn = withdrawn
  }

  push(run: R, tenant: string): void {
    this.#lineOf(tenant).push(run)
  }

  /** Queues the run so that it is dispatched next. */
  unshift(run: R, tenant: string): void {
    const line = this.#lineOf(tenant)
    line.unshift(run)
    if (!line.isAside) this.#first = line
  }

  /** Returns a throttled tenant to the rotation. */
  bringBack(tenant: string): void {
    const line = this.#lines.get(tenant)
    if (line?.isAside !== true) return
    line.isAside = false
    this.#turns.push(line)
  }

  /** Returns the handle of the next run, or undefined if no run can be dispatched. */
  head(): number | undefined {
    return this.#next()?.head()
  }

  /** Removes and returns the next run that `admit` allows. */
  take(admit?: Admit): R | undefined {
    // Fast path: most handlers have no tenants, so there is nothing to rotate.
    if (admit === undefined && this.#lines.size === 1) return this.#latest?.take()
    for (let line = this.#next(); line !== undefined; line = this.#next()) {
      const admission = admit === undefined ? 'yes' : admit(line.tenant)
      if (admission === 'all') return undefined
      const isFirst = line === this.#first
      this.#first = undefined
      if (!isFirst) this.#turns.shift()
      if (admission === 'yes') {
        const run = line.shift()
        if (!isFirst) this.#turnOver(line)
        return run
      }
      if (isFirst) continue
      line.isAside = true
    }
    return undefined
  }

  clearWithdrawn(): void {
    for (const line of this.#lines.values()) {
      line.clearWithdrawn()
      if (line.isAside && line.head() === undefined) this.#forget(line)
    }
  }

  /** Returns the next non-empty queue in the rotation. */
  #next(): Line<R> | undefined {
    if (this.#first !== undefined) {
      if (this.#first.head() !== undefined) return this.#first
      this.#first = undefined
    }
    for (let line = this.#turns.peek(); line !== undefined; line = this.#turns.peek()) {
      if (line.head() !== undefined) return line
      this.#turns.shift()
      this.#forget(line)
    }
    return undefined
  }

  #turnOver(line: Line<R>): void {
    if (line.head() === undefined) this.#forget(line)
    else this.#turns.push(line)
  }

  #lineOf(tenant: string): Line<R> {
    if (this.#latest?.tenant === tenant) return this.#latest
    let line = this.#lines.get(tenant)
    if (line === undefined) {
      line = new Line<R>(tenant, this.#withdrawn)
      this.#lines.set(tenant, line)
      this.#turns.push(line)
    }
    this.#latest = line
    return line
  }

  #forget({ tenant }: Line<R>): void {
    this.#lines.delete(tenant)
    // The fast path in `take` needs `#latest` to be the only remaining queue.
    if (this.#lines.size === 1) for (const line of this.#lines.values()) this.#latest = line
    else if (this.#latest?.tenant === tenant) this.#latest = undefined
  }
}
