/**
 * Parses and combines a handler's mesh-wide concurrency, rate and queue limits. A limit applies either to all runs of
 * the handler or to each tenant. A limit that one process declares applies to every process, and the strictest limit
 * wins.
 */

import { invalid, unknownOptionsError } from './options/invalid-input.ts'
import { parseDuration } from './schedule/duration.ts'

/** Concurrency, rate and queue limits for a handler. An omitted limit does not apply. */
export interface LimitOptions {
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
  readonly rate?: Rate | undefined
  readonly waiting?: number | undefined
}

/** The wire format of a handler's limits. `all` applies across tenants, and `tenant` applies to each tenant. */
export interface HandlerLimit {
  readonly all?: LimitValues | undefined
  readonly tenant?: LimitValues | undefined
}

export const CONCURRENCY_MAX = 100_000
const RATE_MAX = 1_000_000
const PERIOD_MS_MIN = 100
const PERIOD_MS_MAX = 31 * 86_400_000
/** Maximum for the `waiting` limit. Waiting runs are counted in memory, and a longer queue would not fit there. */
export const WAITING_RUNS_MAX = 25_000
const LIMIT_OPTION_NAMES = ['concurrency', 'rate', 'waiting', 'per']
const LIMIT_FORMAT_HINT =
  "an object { concurrency, rate, waiting, per }, like { concurrency: 5 } or { rate: '100/m', per: 'tenant' }"
const RATE_FORMAT_HINT = "a rate such as '100/m', '5/s' or '1000/12h', with a period from 100 ms to 31 days"

/** Parses the `limit` option, which is one limit or an array of limits. Throws INVALID. */
export function parseHandlerLimit(given: unknown, field = 'limit'): HandlerLimit {
  const list = Array.isArray(given) ? (given as readonly unknown[]) : [given]
  const limits = list.map((each, i) => parseLimit(each, Array.isArray(given) ? `${field}[${i}]` : field))
  if (limits.length === 0) throw invalid(field, given, LIMIT_FORMAT_HINT)
  return strictestLimit(limits) as HandlerLimit
}

function parseLimit(given: unknown, field: string): HandlerLimit {
  if (typeof given !== 'object' || given === null) throw invalid(field, given, LIMIT_FORMAT_HINT)
  const unknown = Object.keys(given).filter(name => !LIMIT_OPTION_NAMES.includes(name))
  if (unknown.length > 0)
    throw unknownOptionsError(
      unknown.map(name => ({ name, field: `${field}.${name}`, hint: undefined })),
      LIMIT_OPTION_NAMES,
    )
  const { concurrency, rate, waiting, per } = given as LimitOptions
  if (concurrency === undefined && rate === undefined && waiting === undefined)
    throw invalid(field, given, LIMIT_FORMAT_HINT)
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
  return per === 'tenant' ? { tenant: bound } : { all: bound }
}

/** Parses a rate such as '100/m'. Throws INVALID. */
function parseRate(text: unknown, field: string): Rate {
  const [, digits, period = ''] =
    /^\s*(\d{1,7})\s*(?:\/|\bper\b)\s*(\S.*)$/.exec(typeof text === 'string' ? text : '') ?? []
  const max = Number(digits)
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
  let all: LimitValues | undefined
  let tenant: LimitValues | undefined
  for (const limit of limits) {
    all = stricterLimitValues(all, limit.all)
    tenant = stricterLimitValues(tenant, limit.tenant)
  }
  if (all === undefined && tenant === undefined) return undefined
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
  const rate = stricterRate(a.rate, b.rate)
  return {
    ...(concurrency === Number.POSITIVE_INFINITY ? {} : { concurrency }),
    ...(rate === undefined ? {} : { rate }),
    ...(waiting === Number.POSITIVE_INFINITY ? {} : { waiting }),
  }
}

/** Returns the rate with the lower long-term average. On a tie, returns the rate that allows the smaller burst. */
function stricterRate(a: Rate | undefined, b: Rate | undefined): Rate | undefined {
  if (a === undefined || b === undefined) return a ?? b
  const difference = a.max * b.periodMs - b.max * a.periodMs
  if (difference !== 0) return difference < 0 ? a : b
  return a.max <= b.max ? a : b
}

/** Validates a limit that was received from another thread or process. */
export function isHandlerLimit(value: unknown): value is HandlerLimit {
  if (typeof value !== 'object' || value === null) return false
  const { all, tenant } = value as HandlerLimit
  return (all === undefined || isLimitValues(all)) && (tenant === undefined || isLimitValues(tenant))
}

export function isLimitValues(value: unknown): value is LimitValues {
  if (typeof value !== 'object' || value === null) return false
  const { concurrency, rate, waiting } = value as LimitValues
  if (waiting !== undefined && !isCount(waiting, WAITING_RUNS_MAX)) return false
  if (concurrency !== undefined && !isCount(concurrency, CONCURRENCY_MAX)) return false
  if (rate === undefined) return true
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
export function rateText({ max, periodMs }: Rate): string {
  const [ms, unit] = UNITS.find(([ms]) => periodMs % ms === 0) ?? [1, 'ms']
  const count = periodMs / ms
  return `${max}/${count === 1 ? '' : count}${unit}`
}
