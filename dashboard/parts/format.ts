/** Formats times, durations, schedules and states for the dashboard. Times use the browser's time zone. */

import cronstrue from 'cronstrue'
import { formatDuration } from '../../src/cli/texts.ts'
import type { CarillonError } from '../../src/errors.ts'
import { meshNamer, nodeNamer } from '../../src/lib/text.ts'
import { hostReportOf, hostSummary } from '../../src/model/task/hosts/host-report.ts'
import { jitterText } from '../../src/model/task/schedule/auto-jitter.ts'
import { exceptionsText } from '../../src/model/task/schedule/calendars/exceptions-text.ts'
import { formatExactDuration } from '../../src/model/task/schedule/duration.ts'
import type { Schedule } from '../../src/model/task/schedule/schedule.ts'
import { describeDependencies, isDependencySchedule } from '../../src/model/task/schedule/when.ts'

export { formatDuration, formatExactDuration }

const NUMBER_FORMAT = new Intl.NumberFormat('en')
const HOUR_MS = 3_600_000

export const BROWSER_ZONE = new Intl.DateTimeFormat().resolvedOptions().timeZone

const DATE_FORMATS = {
  clock: { hour: '2-digit', minute: '2-digit' },
  seconds: { hour: '2-digit', minute: '2-digit', second: '2-digit' },
  day: { weekday: 'short', day: 'numeric', month: 'short' },
  night: { weekday: 'short', day: 'numeric', month: 'short', year: 'numeric' },
  farDay: { day: 'numeric', month: 'short', year: 'numeric' },
} as const satisfies Record<string, Intl.DateTimeFormatOptions>
const dateFormatCache = new Map<string, Intl.DateTimeFormat>()

/** Caches each `Intl.DateTimeFormat`, because creating one is slow. */
function formatDateAs(kind: keyof typeof DATE_FORMATS, at: number, zone: string): string {
  const key = `${kind} ${zone}`
  let format = dateFormatCache.get(key)
  if (format === undefined) {
    format = new Intl.DateTimeFormat('en-GB', { ...DATE_FORMATS[kind], timeZone: zone })
    dateFormatCache.set(key, format)
  }
  return format.format(at).replace(',', '')
}

export function clockText(at: number, zone = BROWSER_ZONE): string {
  return formatDateAs('clock', at, zone)
}

/** Formats a date, such as 'Sun 28 Mar 2027'. */
export function dayText(at: number, zone = BROWSER_ZONE): string {
  return formatDateAs('night', at, zone)
}

export function timeWithSecondsText(at: number): string {
  return formatDateAs('seconds', at, BROWSER_ZONE)
}

/** Formats a time like 'Mon 21 Dec, 09:00'. Today's date is omitted, and distant dates include the year. */
export function dateText(at: number, now: number, zone = BROWSER_ZONE): string {
  const day = formatDateAs('day', at, zone)
  if (Math.abs(at - now) < 24 * HOUR_MS && day === formatDateAs('day', now, zone))
    return formatDateAs('seconds', at, zone)
  const isFar = Math.abs(at - now) > 300 * 24 * HOUR_MS
  return `${isFar ? formatDateAs('farDay', at, zone) : day}, ${clockText(at, zone)}`
}

/**
 * Formats a relative time, such as 'in 4m 10s', '2h ago' or 'now'. The second unit is omitted when it is insignificant.
 */
export function relativeTimeText(at: number, now: number): string {
  const ms = at - now
  if (Math.abs(ms) < 1000) return 'now'
  // Use whole seconds, because tenths would flicker as the text is redrawn every second.
  const [first = '', second] = formatDuration(Math.floor(Math.abs(ms) / 1000) * 1000).split(' ')
  const text =
    second === undefined || /^[1-9]\d/.test(first) || /d$/.test(first) ? first : `${first} ${second}`
  return ms > 0 ? `in ${text}` : `${text} ago`
}

export function numberText(count: number): string {
  return NUMBER_FORMAT.format(count)
}

/** Formats a count with its noun, such as '1 task' or '2,000 tasks'. */
export function pluralize(count: number, what: string, many = `${what}s`): string {
  return `${numberText(count)} ${count === 1 ? what : many}`
}

/** Capitalizes a message, and adds a full stop if it has none. */
export function toSentence(text: string): string {
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}${/[.?!]$/.test(text) ? '' : '.'}`
}

/** Replaces the API's name of a field, which begins a validation error, with the field's label up to any hint. */
export function messageWithLabel({ message, field }: CarillonError, label: string): string {
  return message.startsWith(`${field} `)
    ? `${label.split(/,| \(/)[0]}${message.slice(field?.length)}`
    : message
}

export function issuesText(count: number): string {
  return `${pluralize(count, 'issue needs', 'issues need')} attention.`
}

export const MEMBER_STATE_LABELS = { live: 'live', away: 'unreachable', gone: 'presumed lost' } as const
export const MISFIRE_LABELS = { once: 'catch up once', all: 'catch up all', skip: 'skip' } as const
export const OVERLAP_LABELS = {
  allow: 'run concurrently',
  skip: 'skip the new run',
  'queue-one': 'queue one run',
  'cancel-old': 'cancel the old run',
} as const

/** Gives nodes the same display names as `carillon peers`, based on the latest mesh status. */
let displayNameOfNode = nodeNamer()

export function setNodeNames(mesh: Parameters<typeof meshNamer>[0]): void {
  displayNameOfNode = meshNamer(mesh)
}

/** Returns a node's display name. `worker` is the worker of an attempt on that node, if known. */
export function nodeText(node: string, worker?: string): string {
  return displayNameOfNode(node, worker)
}

/** Describes a schedule, such as 'At 09:00, Monday through Friday, Europe/Paris'. */
export function scheduleInWords(schedule: Schedule, now: number): string {
  if (schedule.kind !== 'cron' || schedule.isRrule) return scheduleText(schedule, now)
  const { pattern, tz } = schedule
  const words = cronstrue.toString(pattern, {
    use24HourTimeFormat: true,
    throwExceptionOnParseError: false,
    verbose: false,
  })
  return `${words.startsWith('An error') ? pattern : words}, ${tz}${exceptionsText(schedule)}`
}

export function scheduleText(schedule: Schedule, now: number): string {
  if (isDependencySchedule(schedule)) return describeDependencies(schedule)
  if (schedule.kind === 'at') return `once, ${dateText(schedule.at, now)}`
  const base =
    schedule.kind === 'every'
      ? `every ${formatExactDuration(schedule.everyMs)}${schedule.from === 'completion' ? ' after each run' : ''}`
      : `${schedule.pattern.replaceAll('\n', ' ')} ${schedule.tz}`
  return `${base}${jitterText(schedule)}${exceptionsText(schedule)}`
}

/** Formats a value as single-line JSON, truncated to `lengthMax`. */
export function shortJson(value: unknown, lengthMax = 200): string {
  const text = typeof value === 'string' ? value : (JSON.stringify(value) ?? '')
  return text.length > lengthMax ? `${text.slice(0, lengthMax - 1)}…` : text
}

/** Returns the error message of a run or step, or else its result. */
export function resultText({
  error,
  result,
  resultError = '',
}: {
  readonly error?: { readonly message: string } | undefined
  readonly result?: unknown
  readonly resultError?: string
}): string {
  if (error !== undefined) return error.message
  const report = hostReportOf({ result })
  if (report !== undefined) return hostSummary(report)
  return result == null ? resultError : shortJson(result, 120)
}
