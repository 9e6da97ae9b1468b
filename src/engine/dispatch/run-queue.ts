/**
 * The runs of one handler that wait for a worker: higher priority first; within a priority tenants take turns (tenant-turns.ts), and the
 * runs of one tenant go in the order in which they came. While lower priorities wait, one run of LOWER_EVERY is of these: the one that
 * came first. So a steady stream of urgent runs slows the others down, and does not stop them.
 *
 * A withdrawn run leaves its entry behind, which is passed over when its turn comes: its handle is no longer that of the run,
 * which gets a new one at each offer. So withdrawing is O(1); when most entries are such, they are cleared.
 *
 * Forwarded runs have lines of their own, as they never go to a remote worker and must not be in the way where only such a
 * one has room. They and the others take turns: else what is due here would hold up all that comes from elsewhere.
 */

import type { DueRun, HandlerQueue } from './due-run.ts'
import { type Admit, TenantTurns, type Withdrawn } from './tenant-turns.ts'

/** So many entries of withdrawn runs may stay, whatever else waits. */
const WITHDRAWN_MAX = 64
/** One run of so many has a lower priority, while such wait. */
export const LOWER_EVERY = 20
/** The line of runs without a tenant. */
const NO_TENANT = ''

interface SamePriority<R extends DueRun> {
  readonly priority: number
  readonly own: TenantTurns<R>
  readonly forwarded: TenantTurns<R>
}

export class RunQueue<R extends DueRun> implements HandlerQueue {
  readonly name: string
  /** Highest priority first. Almost always there is one. */
  #priorities: Array<SamePriority<R>> = []
  readonly #withdrawn: Withdrawn = { count: 0 }
  #waiting = 0
  #forwardedWaiting = 0
  /** Waiting runs by tenant, of those that have one. */
  readonly #byTenant = new Map<string, number>()
  #ofTenants = 0
  /** Runs that went before others of a lower priority, since one of these went. */
  #before = 0
  #wasForwarded = true
  /** So many more runs are due, and wait elsewhere until a worker has the handler and there is room. */
  held = 0
  /** It is among the queues that take turns. */
  inTurns = false
  /** The user was told that no worker has this handler. */
  told = false

  constructor(name: string) {
    this.name = name
  }

  get waiting(): number {
    return this.#waiting
  }

  /** All runs that need a worker. */
  get due(): number {
    return this.#waiting + this.held
  }

  /** Waiting runs that may go to any worker. */
  get ownWaiting(): number {
    return this.#waiting - this.#forwardedWaiting
  }

  /** All entries, also those of withdrawn runs. */
  get length(): number {
    return this.#waiting + this.#withdrawn.count
  }

  /** Waiting runs of the tenant; undefined: of none. */
  waitingOf(tenant: string | undefined): number {
    return tenant === undefined ? this.#waiting - this.#ofTenants : (this.#byTenant.get(tenant) ?? 0)
  }

  /** Runs of tenants wait. */
  get hasTenants(): boolean {
    return this.#ofTenants > 0
  }

  push(run: R): void {
    this.#turnsOf(run).push(run, run.tenant ?? NO_TENANT)
    this.#added(run)
  }

  /** Puts a run before the others of its priority. */
  unshift(run: R): void {
    this.#turnsOf(run).unshift(run, run.tenant ?? NO_TENANT)
    this.#added(run)
  }

  /** The tenant's limit may let runs start again; undefined: that of runs without one. */
  bringBack(tenant: string | undefined): void {
    for (const { own } of this.#priorities) own.bringBack(tenant ?? NO_TENANT)
  }

  /** Takes the next one out. Forwarded runs need no admission. */
  shift(admit?: Admit): R | undefined {
    if (this.#forwardedWaiting === 0) return this.shiftOwn(admit)
    for (const { own, forwarded } of this.#inOrder(true)) {
      const run = this.#wasForwarded
        ? (own.take(admit) ?? forwarded.take())
        : (forwarded.take() ?? own.take(admit))
      if (run !== undefined) return this.#taken(run)
    }
    return undefined
  }

  /** Takes the next one out that is not forwarded. */
  shiftOwn(admit?: Admit): R | undefined {
    if (this.#priorities.length === 1) {
      const run = (this.#priorities[0] as SamePriority<R>).own.take(admit)
      return run === undefined ? undefined : this.#taken(run)
    }
    for (const { own } of this.#inOrder(false)) {
      const run = own.take(admit)
      if (run !== undefined) return this.#taken(run)
    }
    return undefined
  }

  /** A waiting run has got another handle, or none. */
  withdraw(run: R): void {
    this.#removed(run)
    this.#withdrawn.count++
    if (this.#waiting === 0) {
      this.#priorities = []
      this.#withdrawn.count = 0
    } else if (this.#withdrawn.count > this.#waiting + WITHDRAWN_MAX) this.#clearWithdrawn()
  }

  /** The priorities in the order in which they may go now. */
  #inOrder(withForwarded: boolean): ReadonlyArray<SamePriority<R>> {
    const all = this.#priorities
    if (all.length < 2) return all
    const headOf = ({ own, forwarded }: SamePriority<R>): number =>
      Math.min(
        own.head() ?? Number.POSITIVE_INFINITY,
        (withForwarded && forwarded.head()) || Number.POSITIVE_INFINITY,
      )
    const waiting = all.filter(each => headOf(each) < Number.POSITIVE_INFINITY)
    if (waiting.length < 2) return waiting
    if (++this.#before < LOWER_EVERY) return waiting
    this.#before = 0
    const [, ...lower] = waiting
    const first = lower.reduce((a, b) => (headOf(b) < headOf(a) ? b : a))
    return [first, ...waiting.filter(each => each !== first)]
  }

  #taken(run: R): R {
    this.#removed(run)
    this.#wasForwarded = run.isForwarded
    return run
  }

  #added(run: R): void {
    this.#waiting++
    if (run.isForwarded) this.#forwardedWaiting++
    const { tenant } = run
    run.queuedFor = tenant
    if (tenant === undefined) return
    this.#ofTenants++
    this.#byTenant.set(tenant, (this.#byTenant.get(tenant) ?? 0) + 1)
  }

  /** Its task may have another tenant by now. */
  #removed(run: R): void {
    this.#waiting--
    if (run.isForwarded) this.#forwardedWaiting--
    const { queuedFor } = run
    run.queuedFor = undefined
    if (queuedFor === undefined) return
    this.#ofTenants--
    const left = (this.#byTenant.get(queuedFor) ?? 0) - 1
    if (left > 0) this.#byTenant.set(queuedFor, left)
    else this.#byTenant.delete(queuedFor)
  }

  #clearWithdrawn(): void {
    for (const { own, forwarded } of this.#priorities) {
      own.clearWithdrawn()
      forwarded.clearWithdrawn()
    }
  }

  #turnsOf(run: R): TenantTurns<R> {
    const { own, forwarded } = this.#priorityOf(run.priority)
    return run.isForwarded ? forwarded : own
  }

  #priorityOf(priority: number): SamePriority<R> {
    let at = 0
    for (const known of this.#priorities) {
      if (known.priority === priority) return known
      if (known.priority < priority) break
      at++
    }
    const added: SamePriority<R> = {
      priority,
      own: new TenantTurns<R>(this.#withdrawn),
      forwarded: new TenantTurns<R>(this.#withdrawn),
    }
    this.#priorities.splice(at, 0, added)
    return added
  }
}
