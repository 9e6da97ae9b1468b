/**
 * Parses and combines a handler's mesh-wide concurrency, rate and queue limits. A limit applies either to all runs of
 * the handler or to each tenant. A limit that one process declares applies to every process, and the strictest limit
 * wins.
 */

import { CarillonError } from '../../../errors.ts'
import { NAME_PATTERN } from '../ids/ids.ts'
import { invalid, unknownOptionsError } from '../options/invalid-input.ts'
import { parseDuration } from '../schedule/duration.ts'
import { areEarlierChanges, type Covering } from './temporary-changes.ts'

/** Concurrency, rate and queue limits for a handler. An omitted limit does not apply. */
export interface LimitOptions {
  /**
   * Handlers that give the same name share one limit. Steps and `withLimit()` refer to the limit by this name.
   * @default The handler's name.
   */
  readonly name?: string | undefined
  /**
   * How much of the `rate` one run uses: a whole number, or a function that computes it from the payload. The
   * function may be called more than once per run. The cost does not affect `concurrency`.
   * @default 1
   */
  // biome-ignore lint/suspicious/noExplicitAny: the options do not know the handler's payload type
  readonly cost?: number | ((payload: any) => number) | undefined
  /** The maximum number of concurrent runs across all nodes. */
  readonly concurrency?: number | undefined
  /**
   * The maximum number of runs that start in any window of the given length, across all nodes: `'5/s'`, `'100/m'`
   * or `'1000/12h'`. The window can be 100 ms to 31 days.
   */
  readonly rate?: string | undefined
  /**
   * The limit on how many due runs may wait in the handler's queue on each node. At the limit, scheduling a
   * task that is due immediately fails with `QUEUE_FULL`.
   */
  readonly waiting?: number | undefined
  /**
   * Set to `'tenant'` to apply the limits to each tenant separately, for any number of tenants. By default, all
   * runs of the handler share the limits.
   */
  readonly per?: 'tenant' | undefined
}

export interface Rate {
  readonly max: number
  readonly periodMs: number
}

export interface LimitValues {
  readonly concurrency?: number | undefined
  /** The rate with the lowest long-term average. */
  readonly rate?: Rate | undefined
  /** Further rates that `rate` does not imply. */
  readonly otherRates?: readonly Rate[] | undefined
  readonly waiting?: number | undefined
}

/** The wire format of a handler's limits. `all` applies across tenants, and `tenant` applies to each tenant. */
export interface HandlerLimit {
  readonly all?: LimitValues | undefined
  readonly tenant?: LimitValues | undefined
  /**
   * The individual limits, if any has a name or a cost. `all` and `tenant` then hold their strictest values, which a
   * version without shared limits applies to each handler separately.
   */
  readonly uses?: readonly LimitUse[] | undefined
  /** The handler has a circuit breaker. */
  readonly breaker?: true | undefined
}

/** A handler's declaration of one limit. */
export interface LimitUse extends Omit<HandlerLimit, 'uses' | 'breaker'> {
  readonly name?: string | undefined
  readonly cost?: number | undefined
  /** The `cost` function. It exists only in the thread that declared the limit. */
  readonly costOf?: ((payload: unknown) => unknown) | undefined
  /**
   * Set if the handler has a `cost` function. An owner sends at most this many runs per tenant whose costs it could not
   * learn. The worker takes the rate tokens of those runs.
   */
  readonly lookahead?: number | undefined
}

/** A rate that was set at run time. It applies until the epoch time `until`, or indefinitely. */
export interface RateChange {
  readonly rate: Rate
  readonly until: number | null
}

export type RateOverride = RateChange & Covering<RateChange>

/** The placeholder handler through which a worker announces limits that belong to no handler. */
export const LIMITS_WITHOUT_HANDLER = '~limits'

export const CONCURRENCY_MAX = 100_000
const RATE_MAX = 1_000_000
/** Leaves room for a suffix within the 200 characters of a name. */
const DERIVED_NAME_PREFIX_MAX = 195
const PERIOD_MS_MIN = 100
const PERIOD_MS_MAX = 31 * 86_400_000
/** Maximum for the `waiting` limit. */
const WAITING_RUNS_MAX = 25_000
export const LIMIT_OPTION_NAMES = ['concurrency', 'rate', 'waiting', 'per', 'name', 'cost']
const LIMIT_FORMAT_HINT =
  "an object { concurrency, rate, waiting, per, name, cost }, like { concurrency: 5 } or { rate: '100/m', per: 'tenant' }"
const RATE_FORMAT_HINT = "a rate such as '100/m', '5/s' or '1000/12h', with a period from 100 ms to 31 days"

/** Parses the `limit` option of `handler`, which is one limit or an array of limits. Throws INVALID. */
export function parseHandlerLimit(given: unknown, field = 'limit', handler = ''): HandlerLimit {
  const list = Array.isArray(given) ? (given as readonly unknown[]) : [given]
  const limits = list.map((each, i) => parseLimit(each, Array.isArray(given) ? `${field}[${i}]` : field))
  if (limits.length === 0) throw invalid(field, given, LIMIT_FORMAT_HINT)
  return limitOfUses(
    limits.map((use, i) => {
      const isSeparate = limits.slice(0, i).some(earlier => countsOtherUnits(earlier, use))
      return isSeparate ? { ...use, name: `${handler.slice(0, DERIVED_NAME_PREFIX_MAX)}:${i + 1}` } : use
    }),
  )
}

/** Whether two unnamed rates have different costs, as for requests and tokens. One limit has only one cost. */
function countsOtherUnits(a: LimitUse, b: LimitUse): boolean {
  const areRates = ((a.all?.rate && b.all?.rate) ?? (a.tenant?.rate && b.tenant?.rate)) !== undefined
  return (
    areRates && (a.name ?? b.name) === undefined && (a.costOf ?? a.cost ?? 1) !== (b.costOf ?? b.cost ?? 1)
  )
}

function parseLimit(given: unknown, field: string): LimitUse {
  if (isLimitName(given)) return { name: given }
  if (typeof given !== 'object' || given === null) throw invalid(field, given, LIMIT_FORMAT_HINT)
  const unknown = Object.keys(given).filter(name => !LIMIT_OPTION_NAMES.includes(name))
  if (unknown.length > 0)
    throw unknownOptionsError(
      unknown.map(name => ({ name, field: `${field}.${name}`, hint: undefined })),
      LIMIT_OPTION_NAMES,
    )
  const { concurrency, rate, waiting, per, name, cost } = given as LimitOptions
  if (name !== undefined) checkLimitName(name, `${field}.name`)
  if (cost !== undefined && typeof cost !== 'function' && !isCount(cost, RATE_MAX))
    throw invalid(`${field}.cost`, cost, `a whole number from 1 to ${RATE_MAX}, or a function of the payload`)
  const use = { name, ...(typeof cost === 'function' ? { costOf: cost } : { cost }) }
  if (concurrency === undefined && rate === undefined && waiting === undefined) {
    if (name === undefined || per !== undefined) throw invalid(field, given, LIMIT_FORMAT_HINT)
    return use
  }
  if (concurrency !== undefined && !isCount(concurrency, CONCURRENCY_MAX))
    throw invalid(`${field}.concurrency`, concurrency, `a whole number from 1 to ${CONCURRENCY_MAX}`)
  if (waiting !== undefined && !isCount(waiting, WAITING_RUNS_MAX))
    throw invalid(`${field}.waiting`, waiting, `a whole number from 1 to ${WAITING_RUNS_MAX}`)
  if (per !== undefined && per !== 'tenant') throw invalid(`${field}.per`, per, "'tenant' or undefined")
  const bound: LimitValues = {
    ...(concurrency === undefined ? {} : { concurrency }),
    ...(rate === undefined ? {} : { rate: parseRate(rate, `${field}.rate`) }),
    ...(waiting === undefined ? {} : { waiting }),
  }
  return per === 'tenant' ? { ...use, tenant: bound } : { ...use, all: bound }
}

function isLimitName(name: unknown): name is string {
  return typeof name === 'string' && NAME_PATTERN.test(name)
}

function checkLimitName(name: unknown, field: string): string {
  if (isLimitName(name)) return name
  throw invalid(
    field,
    name,
    "the name of a limit, such as 'partner': up to 200 letters, digits or the characters _ . : -",
  )
}

/** Validates the limit of a step or of a `withLimit()` call. Throws INVALID. */
export function parseCallLimit(name: unknown, cost: unknown = 1): { name: string; cost: number } {
  if (!isCost(cost)) throw invalid('cost', cost, 'a whole number, 0 or more')
  return { name: checkLimitName(name, 'limit'), cost }
}

function isCost(cost: unknown): cost is number {
  return cost === 0 || isCount(cost, Number.MAX_SAFE_INTEGER)
}

/** Returns the cost if it fits into one period of the limit. Throws INVALID otherwise. */
export function checkCost(cost: unknown, name: string, { all, tenant }: HandlerLimit, field: string): number {
  const rates = [all, tenant].flatMap(ratesOf)
  const reject = (why: string): never => {
    throw new CarillonError('INVALID', why, { field })
  }
  if (!isCost(cost))
    return reject(`The cost for limit "${name}" is ${String(cost)}. Return a whole number, 0 or more.`)
  if (rates.length === 0)
    reject(`Limit "${name}" has no rate, and a cost applies only to a rate. Add a rate, or remove the cost.`)
  for (const rate of rates)
    if (cost > rate.max)
      reject(
        `A cost of ${cost} exceeds the whole limit "${name}" of ${rateText(rate)}. Lower the cost by splitting the work, or raise the rate.`,
      )
  return cost
}

export function unknownLimitError(field: string, name: string, known: Iterable<string>): CarillonError {
  const names = [...new Set(known)].sort().slice(0, 20)
  const list = names.length === 0 ? '' : ` Known limits: ${names.join(', ')}.`
  return new CarillonError(
    'INVALID',
    `Unknown limit "${name}".${list} Check the name, or declare the limit first with the handler option limit: { name: '${name}', rate: '20/s' }.`,
    { field },
  )
}

/** Parses a rate such as '100/m'. Throws INVALID. */
export function parseRate(text: unknown, field: string): Rate {
  const [, digits, period = ''] =
    /^\s*(\d+)\s*(?:\/|\bper\b)\s*(\S.*)$/.exec(typeof text === 'string' ? text : '') ?? []
  const max = Number(digits)
  if (max > RATE_MAX)
    throw invalid(
      field,
      text,
      `at most ${RATE_MAX} per period. Use a shorter period, or count the rate and the cost in thousands`,
    )
  if (digits === undefined || !isCount(max, RATE_MAX)) throw invalid(field, text, RATE_FORMAT_HINT)
  let periodMs: number
  try {
    periodMs = parseDuration(/^\d/.test(period) ? period : `1${period}`, field)
  } catch {
    throw invalid(field, text, RATE_FORMAT_HINT)
  }
  if (periodMs < PERIOD_MS_MIN || periodMs > PERIOD_MS_MAX) throw invalid(field, text, RATE_FORMAT_HINT)
  return { max, periodMs }
}

function isCount(value: unknown, max: number): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 1 && (value as number) <= max
}

/** Combines limits by taking the strictest value of each field. Returns undefined if there are no limits. */
export function strictestLimit(limits: Iterable<HandlerLimit>): HandlerLimit | undefined {
  const list = [...limits]
  const limit = limitOfUses(list.flatMap(each => each.uses ?? ((each.all ?? each.tenant) ? each : [])))
  if (list.some(({ breaker }) => breaker === true)) return { ...limit, breaker: true }
  return (limit.all ?? limit.tenant) === undefined ? undefined : limit
}

export function limitOfUses(uses: readonly LimitUse[]): HandlerLimit {
  const isPlain = uses.every(
    ({ name, cost, costOf, lookahead }) => (name ?? cost ?? costOf ?? lookahead) === undefined,
  )
  return isPlain ? strictestValues(uses) : { ...strictestValues(uses), uses: mergeUses(uses) }
}

/** Whether the worker that declares this limit has a `cost` function for it. */
export function hasComputedCost(limit: HandlerLimit | undefined): boolean {
  return limit?.uses?.some(({ lookahead }) => lookahead !== undefined) === true
}

/** Returns a handler's limits with their effective names, sorted by name. */
export function usesOf(handler: string, limit: HandlerLimit): Array<LimitUse & { readonly name: string }> {
  const uses: readonly LimitUse[] = limit.uses ?? [limit]
  return mergeUses(uses.map(use => ({ ...use, name: use.name ?? handler })))
}

/** Combines the declarations that have the same name. The highest cost applies. */
function mergeUses<Use extends LimitUse>(uses: readonly Use[]): Use[] {
  const byName = new Map<string, Use>()
  for (const use of uses) {
    const known = byName.get(use.name ?? '') ?? use
    byName.set(use.name ?? '', {
      ...use,
      ...strictestValues([known, use]),
      cost: Math.max(known.cost ?? 0, use.cost ?? 0) || undefined,
      costOf: known.costOf ?? use.costOf,
      // The owner must take the tokens unless every worker does.
      lookahead: known.lookahead && use.lookahead,
    })
  }
  return [...byName].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, use]) => use)
}

export function strictestValues(limits: Iterable<HandlerLimit>): HandlerLimit {
  let all: LimitValues | undefined
  let tenant: LimitValues | undefined
  for (const limit of limits) {
    all = stricterLimitValues(all, limit.all)
    tenant = stricterLimitValues(tenant, limit.tenant)
  }
  return { ...(all === undefined ? {} : { all }), ...(tenant === undefined ? {} : { tenant }) }
}

export function stricterLimitValues(
  a: LimitValues | undefined,
  b: LimitValues | undefined,
): LimitValues | undefined {
  if (a === undefined || b === undefined) return a ?? b
  const least = (field: 'concurrency' | 'waiting'): number =>
    Math.min(a[field] ?? Number.POSITIVE_INFINITY, b[field] ?? Number.POSITIVE_INFINITY)
  const concurrency = least('concurrency')
  const waiting = least('waiting')
  const [rate, ...otherRates] = bindingRates([a, b].flatMap(ratesOf))
  return {
    ...(concurrency === Number.POSITIVE_INFINITY ? {} : { concurrency }),
    ...(rate === undefined ? {} : { rate }),
    ...(otherRates.length === 0 ? {} : { otherRates }),
    ...(waiting === Number.POSITIVE_INFINITY ? {} : { waiting }),
  }
}

function ratesOf(values: LimitValues | undefined): Rate[] {
  return values?.rate === undefined ? [] : [values.rate, ...(values.otherRates ?? [])]
}

/** Sorts rates by their long-term average and then by their burst, and removes those that an earlier rate implies. */
function bindingRates(rates: readonly Rate[]): Rate[] {
  const implies = (a: Rate, b: Rate): boolean => a.max * Math.ceil(b.periodMs / a.periodMs) <= b.max
  return rates
    .toSorted((a, b) => a.max * b.periodMs - b.max * a.periodMs || a.max - b.max)
    .filter((rate, i, sorted) => !sorted.slice(0, i).some(earlier => implies(earlier, rate)))
}

/** Validates a limit that was received from another thread or process. */
export function isHandlerLimit(value: unknown): value is HandlerLimit {
  if (!isLimitUse(value)) return false
  const { uses = [] } = value as HandlerLimit
  return Array.isArray(uses) && uses.every(isLimitUse)
}

function isLimitUse(value: unknown): boolean {
  if (typeof value !== 'object' || value === null) return false
  const { all = {}, tenant = {}, name, cost = 1, lookahead = 1 } = value as LimitUse
  if (name !== undefined && !isLimitName(name)) return false
  return [all, tenant].every(isLimitValues) && [cost, lookahead].every(count => isCount(count, RATE_MAX))
}

export function isRateOverride(value: unknown): value is RateOverride {
  if (!isLimitValues(value) || value.rate === undefined || !('until' in value)) return false
  const { until, earlier } = value as RateOverride
  return (until === null || Number.isFinite(until)) && areEarlierChanges(earlier, isRateOverride)
}

export function isLimitValues(value: unknown): value is LimitValues {
  if (typeof value !== 'object' || value === null) return false
  const { concurrency, rate, waiting, otherRates = [] } = value as LimitValues
  if (waiting !== undefined && !isCount(waiting, WAITING_RUNS_MAX)) return false
  if (concurrency !== undefined && !isCount(concurrency, CONCURRENCY_MAX)) return false
  return (rate === undefined || isRate(rate)) && Array.isArray(otherRates) && otherRates.every(isRate)
}

function isRate(rate: Rate | null): boolean {
  return (
    typeof rate === 'object' &&
    rate !== null &&
    isCount(rate.max, RATE_MAX) &&
    isCount(rate.periodMs, PERIOD_MS_MAX)
  )
}

const UNITS = [
  [86_400_000, 'd'],
  [3_600_000, 'h'],
  [60_000, 'm'],
  [1000, 's'],
  [1, 'ms'],
] as const

/** Formats a rate in the syntax of the `rate` option, such as '100/m'. */
export function rateText(rate: Rate): string {
  return `${rate.max}/${periodText(rate).replace(/^1(?=\D)/, '')}`
}

/** Formats the period of a rate, such as '1m'. */
export function periodText({ periodMs }: Rate): string {
  const [ms, unit] = UNITS.find(([ms]) => periodMs % ms === 0) ?? [1, 'ms']
  return `${periodMs / ms}${unit}`
}
