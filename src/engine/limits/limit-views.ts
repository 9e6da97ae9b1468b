/** Describes the limits of this node for `status()` and `explain()`. */

import { type LimitValues, rateText } from '../../model/task/controls/limits.ts'
import type { LimitView } from '../../model/task/views.ts'
import type { LimitKey } from '../../model/wire/limits.ts'
import type { LimitAllowance } from './allowance.ts'
import type { DormantTenants } from './dormant-tenants.ts'
import type { LimitTable } from './limit-table.ts'
import type { PauseTimes } from './pause-times.ts'
import { BREAKER_REASON, type Pauses } from './pauses.ts'
import { limitKeyToString } from './permit-coordinator.ts'
import type { Reservations } from './reservations.ts'

export interface LimitsState {
  readonly table: LimitTable
  readonly pauses: Pauses
  readonly allowances: ReadonlyMap<string, LimitAllowance>
  readonly dormant: DormantTenants
  readonly reservations: Reservations
  readonly pauseTimes: PauseTimes
}

type BlockedState = Pick<LimitAllowance, 'key' | 'bound' | 'blockedOn' | 'taken' | 'why'>

export function blockedReason(
  { table, pauses, allowances, dormant, pauseTimes }: LimitsState,
  handler: string,
  tenant: string | undefined,
): string | undefined {
  const names = table.withOtherRates(table.usesOf(handler)).map(({ name }) => name)
  const paused = [handler, ...names].map(name => pauseTimes.reasonOf(name, tenant ?? '')).find(Boolean)
  if (paused !== undefined) return `is waiting because ${paused}`
  if (pauses.isTripped(handler)) return `is waiting because ${BREAKER_REASON}`
  const keys = names.flatMap((name): LimitKey[] => [
    { handler: name, tenant: tenant ?? '' },
    { handler: name },
  ])
  const stateOf = (key: LimitKey): BlockedState | undefined =>
    key.tenant !== undefined && dormant.has({ name: key.handler, who: handler, tenant: key.tenant })
      ? {
          key,
          bound: table.boundOf(key.handler, key.tenant) ?? {},
          blockedOn: 'start',
          taken: 0,
          why: undefined,
        }
      : allowances.get(limitKeyToString(key))
  const allowance = keys.map(stateOf).find(each => each?.blockedOn !== undefined)
  if (allowance === undefined) return undefined
  const { bound, key, blockedOn: lacking, taken, why } = allowance
  const kind = table.limits.get(key.handler)?.isShared === true ? 'shared limit' : 'handler'
  const of = `${kind} "${key.handler}"${key.tenant ? ` for tenant "${key.tenant}"` : ''}`
  const because = why === undefined ? '' : ` (${why})`
  if (lacking === 'start' && bound.rate !== undefined)
    return `is waiting because ${of} has reached its rate limit of ${rateText(bound.rate)}${because}`
  const most = bound.concurrency ?? 0
  return `is waiting for the concurrency limit of ${of}: ${Math.min(taken, most)} of ${most} slots are in use${because}`
}

export function limitViews(
  { table, pauses, allowances, dormant, reservations, pauseTimes }: LimitsState,
  waitingOf: (handler: string, tenant?: string) => number,
  callsOf: (name: string) => number,
): LimitView[] {
  const views: LimitView[] = []
  for (const [name, limit] of [...table.limits].sort(([a], [b]) => (a < b ? -1 : 1))) {
    const { all, tenant, handlers, isShared, override, concurrencyChange, tenants, isUndeclared } = limit
    const paused = pauseTimes.reasonOf(name)
    const stoppedTenants = [...pauseTimes.tenantsOf(name), ...dormant.tenantsOf(name)]
    const queued = (of?: string): number => handlers.reduce((sum, each) => sum + waitingOf(each, of), 0)
    const own = [...allowances.values()].filter(({ key }) => key.handler === name)
    const view = (bound: LimitValues, isPerTenant: boolean, only?: string): LimitView => {
      const covers = (of: string): boolean => (only === undefined ? tenants?.has(of) !== true : of === only)
      const held = own.filter(({ key }) =>
        key.tenant === undefined ? !isPerTenant : isPerTenant && covers(key.tenant),
      )
      const blocked = held.filter(({ blockedOn }) => blockedOn !== undefined).map(({ key }) => key.tenant)
      const waiting = isPerTenant ? [...new Set([...blocked, ...stoppedTenants.filter(covers)])] : blocked
      return {
        name,
        ...(isPerTenant ? { per: 'tenant' } : {}),
        ...viewOf(bound),
        ...(isShared && { handlers }),
        ...(override !== undefined && override.rate === bound.rate && { changedUntil: override.until }),
        ...(concurrencyChange?.scope === (isPerTenant ? 'tenant' : 'all') && {
          concurrencyChangedUntil: concurrencyChange.until,
        }),
        ...(isUndeclared && { undeclared: true }),
        ...(paused !== undefined && { paused }),
        running:
          held.reduce((sum, { used }) => sum + used, 0) -
          reservations.slots.filter(({ allowance }) => held.includes(allowance)).length,
        waiting:
          (bound === (all ?? tenant) ? callsOf(name) : 0) +
          (paused === undefined ? waiting.reduce((sum, of) => sum + queued(of), 0) : queued(only)),
      }
    }
    if (all !== undefined) views.push(view(all, false))
    if (tenant !== undefined) views.push(view(tenant, true))
    for (const [only, { bound, until }] of tenants ?? [])
      views.push({ ...view(bound, true, only), tenant: only, concurrencyChangedUntil: until })
  }
  // A paused handler is listed even if it has no limit of its own.
  for (const name of new Set([...pauseTimes.names, ...pauses.tripped])) {
    const circuitOpen = pauses.isTripped(name)
    const paused = circuitOpen ? BREAKER_REASON : pauseTimes.reasonOf(name)
    if (paused === undefined) continue
    if (!table.limits.has(name)) views.push({ name, paused, running: 0, waiting: waitingOf(name) })
    for (const [at, view] of views.entries())
      if (circuitOpen && view.name === name) views[at] = { ...view, paused, circuitOpen }
  }
  return views
}

function viewOf({
  concurrency,
  rate,
  waiting,
}: LimitValues): Pick<LimitView, 'concurrency' | 'rate' | 'waitingMax'> {
  return {
    ...(concurrency === undefined ? {} : { concurrency }),
    ...(rate === undefined ? {} : { rate: rateText(rate) }),
    ...(waiting === undefined ? {} : { waitingMax: waiting }),
  }
}
