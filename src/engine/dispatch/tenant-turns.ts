/**
 * Waiting runs of one handler and one priority. Tenants take turns: each turn hands out one run of a tenant, and the runs of a tenant go in
 * the order in which they came. So a tenant with a million runs delays the next run of another by one, not by a million. Runs without a
 * tenant are those of one.
 *
 * A tenant whose limit lets nothing start is set aside, and costs nothing until it is told that it may go on.
 */

import { Deque } from '../../lib/deque.ts'
import type { Admission } from '../limits/limits.ts'
import type { DueRun } from './due-run.ts'

export type Admit = (tenant: string) => Admission

/** Entries of withdrawn runs, of all lines of a queue together. */
export interface Withdrawn {
  count: number
}

/** Runs in order, and the handle of the offer of each: that of a withdrawn run is another by now. */
class Line<R extends DueRun> {
  readonly tenant: string
  readonly #runs = new Deque<R>()
  readonly #handles = new Deque<number>()
  readonly #withdrawn: Withdrawn
  /** It is not among those that take turns: its tenant's limit lets nothing start. */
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

  /** The handle of its next run; undefined: there is none. */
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

  /** Takes the next run out; undefined: there is none. */
  take(): R | undefined {
    for (let run = this.#runs.shift(); run !== undefined; run = this.#runs.shift()) {
      if (run.handle === this.#handles.shift()) return run
      this.#withdrawn.count--
    }
    return undefined
  }

  /** To be called after head() has returned one. */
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
  /** Lines that have runs and are not set aside; a line may have run empty since, as runs are withdrawn. */
  readonly #turns = new Deque<Line<R>>()
  /** The line that was asked for last; where there is only one, this one. */
  #latest: Line<R> | undefined
  /** A run was put back: its line goes first, once. */
  #first: Line<R> | undefined

  constructor(withdrawn: Withdrawn) {
    this.#withdrawn = withdrawn
  }

  push(run: R, tenant: string): void {
    this.#lineOf(tenant).push(run)
  }

  /** The run goes next. */
  unshift(run: R, tenant: string): void {
    const line = this.#lineOf(tenant)
    line.unshift(run)
    if (!line.isAside) this.#first = line
  }

  /** The tenant's limit may let runs start again. */
  bringBack(tenant: string): void {
    const line = this.#lines.get(tenant)
    if (line?.isAside !== true) return
    line.isAside = false
    this.#turns.push(line)
  }

  /** The handle of the run that goes next; undefined: none can. */
  head(): number | undefined {
    return this.#next()?.head()
  }

  /** Takes out the run that goes next, if it is admitted. */
  take(admit?: Admit): R | undefined {
    // Most handlers know no tenants, and then there are no turns.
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

  /** The line whose turn it is, which has a run. */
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
    // Of the others any may be the only one that is left.
    if (this.#lines.size === 1) for (const line of this.#lines.values()) this.#latest = line
    else if (this.#latest?.tenant === tenant) this.#latest = undefined
  }
}
