/**
 * Frees the allowances of a rate limit per tenant when a node has too many of them. An allowance and its pool need a few
 * kilobytes, and a rate's period can be a day.
 *
 * - A tenant whose rate is used up becomes *dormant*. It makes no request until shortly before a token is free.
 * - An allowance that only remembers recent starts moves them into the snapshot (usage-log.ts), and is deleted.
 *
 * Invariants, tested by test/engine/limits/many-tenants.slow.test.ts and limits-model.long.test.ts:
 * - A new allowance continues with the starts of the deleted one. A coordinator replaces its count of this process's
 *   starts with the allowance's first report, so a start that is missing there would be granted again.
 * - A dormant tenant is woken before a token becomes free, and when its limit changes.
 */

import { Heap } from '../../lib/collections/heap.ts'
import { hash32 } from '../../lib/hash.ts'
import type { Rate } from '../../model/task/controls/limits.ts'
import type { SharedStarts } from '../../model/wire/limits.ts'
import type { RateUsage } from '../../model/wire/queue-load.ts'
import type { LimitAllowance } from './allowance.ts'
import { limitKeyToString, UNRECORDED_PERIOD_MS_MAX } from './permit-coordinator.ts'
import type { UsageLog } from './usage-log.ts'

/** The wait of one handler, or of one queue of calls, for a tenant's rate. */
export interface TenantWait {
  /** The name of the limit. */
  readonly name: string
  readonly who: string
  readonly tenant: string
}

interface Wakeup extends TenantWait {
  /** In monotonic ms. */
  readonly at: number
}

interface DormantTenantsParts {
  readonly usage: Pick<UsageLog, 'get' | 'keys' | 'remember'>
  /** Returns the name of this process in the snapshots. */
  readonly process: () => string
}

/** A request stays at the coordinator during a shorter wait. */
const WAIT_MS_MIN = 1000
/**
 * A tenant wakes between half and all of this time before its token is free, so that it can compete with the requests of
 * other nodes. The time is random, because the same node or handler would otherwise always ask first.
 */
const LEAD_MS_MAX = 800

export class DormantTenants {
  readonly #parts: DormantTenantsParts
  /** The dormant tenants by `groupOf`. */
  readonly #tenants = new Map<string, Set<string>>()
  #wakeups = heapOf([])
  #hasEvicted = false

  constructor(parts: DormantTenantsParts) {
    this.#parts = parts
  }

  get isEmpty(): boolean {
    return this.#wakeups.length === 0
  }

  /** False until the node has had too many allowances. */
  get isInUse(): boolean {
    return this.#hasEvicted || !this.isEmpty
  }

  /** When the next tenant must be woken, in monotonic ms. */
  get nextAt(): number {
    return this.#wakeups.peek()?.at ?? Number.POSITIVE_INFINITY
  }

  has(wait: TenantWait): boolean {
    return this.#tenants.get(groupOf(wait))?.has(wait.tenant) === true
  }

  /** May list a tenant several times. */
  tenantsOf(name: string): string[] {
    return this.#wakeups.data.filter(each => each.name === name).map(({ tenant }) => tenant)
  }

  /** Makes the tenant dormant, if no node can get a token for some time. */
  trySuspend(wait: TenantWait, rate: Rate, now: number): boolean {
    if (this.has(wait)) return true
    const { name, who, tenant } = wait
    const waitMs = waitMsOf(this.#parts.usage.get(limitKeyToString({ handler: name, tenant })), rate)
    if (waitMs < WAIT_MS_MIN) return false
    const fraction = (hash32(`${this.#parts.process()} ${who} ${tenant} ${now}`) >>> 0) / 2 ** 32
    const group = groupOf(wait)
    this.#tenants.set(group, (this.#tenants.get(group) ?? new Set<string>()).add(tenant))
    this.#wakeups.push({ name, who, tenant, at: now + waitMs - (LEAD_MS_MAX * (1 + fraction)) / 2 })
    return true
  }

  /** Ends and returns the waits whose time has come. */
  takeDue(now: number): TenantWait[] {
    const due: Wakeup[] = []
    while (this.nextAt <= now) due.push(this.#wakeups.pop() as Wakeup)
    return this.#end(due)
  }

  /** Ends and returns the waits for these limits. */
  takeAllOf(names: readonly string[]): TenantWait[] {
    const { taken = [], left = [] } = Object.groupBy(this.#wakeups.data, ({ name }) =>
      names.includes(name) ? 'taken' : 'left',
    )
    this.#wakeups = heapOf(left)
    return this.#end(taken)
  }

  #end(waits: TenantWait[]): TenantWait[] {
    for (const wait of waits) {
      const tenants = this.#tenants.get(groupOf(wait)) as Set<string>
      tenants.delete(wait.tenant)
      if (tenants.size === 0) this.#tenants.delete(groupOf(wait))
    }
    return waits
  }

  /** Moves the starts of a quiet allowance into its snapshot. Returns false if the allowance must stay. */
  tryEvict(allowance: LimitAllowance, now: number): boolean {
    const { key, periodMs } = allowance
    if (key.tenant === undefined || periodMs <= UNRECORDED_PERIOD_MS_MAX) return false
    const starts = [[this.#parts.process(), allowance.recentStarts.ages(now)]] as const
    this.#parts.usage.remember({ ...key, periodMs, starts })
    this.#hasEvicted = true
    return true
  }

  /** Gives a new allowance the starts of its evicted predecessor. */
  restore({ key, recentStarts }: LimitAllowance, now: number): void {
    const usage = this.#hasEvicted ? this.#parts.usage.get(limitKeyToString(key)) : undefined
    if (usage !== undefined)
      recentStarts.addReported(now, this.#ownStarts(usage), { max: 0, periodMs: usage.periodMs })
  }

  /** Returns this process's starts under the limits and tenants that `isEvicted` selects by key. */
  rateUsage(isEvicted: (key: string) => boolean): RateUsage[] {
    const { usage } = this.#parts
    return (this.#hasEvicted ? [...usage.keys()] : []).filter(isEvicted).flatMap(key => {
      const copy = usage.get(key) as SharedStarts
      const starts = this.#ownStarts(copy)
      return starts.length === 0 ? [] : { name: copy.handler, tenant: copy.tenant, meanCost: 0, starts }
    })
  }

  #ownStarts({ starts }: SharedStarts): RateUsage['starts'] {
    const own = this.#parts.process()
    return starts.find(([process]) => process === own)?.[1] ?? []
  }
}

/** Returns the time until the recorded starts leave a token free. */
function waitMsOf(usage: SharedStarts | undefined, { max, periodMs }: Rate): number {
  const starts = usage?.starts.flatMap(([, ages]) => ages) ?? []
  let count = 0
  for (const [age, tokens] of starts.sort(([a], [b]) => a - b)) {
    count += tokens
    if (count >= max) return periodMs - age
  }
  return 0
}

function groupOf({ name, who }: TenantWait): string {
  return `${name}\0${who}`
}

function heapOf(wakeups: Wakeup[]): Heap<Wakeup> {
  return new Heap(wakeups, (a, b) => a.at - b.at)
}
