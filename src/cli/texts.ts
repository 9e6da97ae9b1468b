/**
 * Formats times, durations, schedules and sizes for display. Times are shown relative to now or in this machine's time
 * zone. `--json` output uses epoch milliseconds instead.
 */

import type { TaskCalendars } from '../model/task/policy/policy.ts'
import { jitterText } from '../model/task/schedule/auto-jitter.ts'
import { exceptionsText } from '../model/task/schedule/calendars/exceptions-text.ts'
import { DURATION_UNITS, formatExactDuration } from '../model/task/schedule/duration.ts'
import type { Schedule } from '../model/task/schedule/schedule.ts'
import { describeDependencies, isDependencySchedule } from '../model/task/schedule/when.ts'
import { localFields } from '../model/task/schedule/zone.ts'
import { commandOf } from '../model/task/task-label.ts'
import type { RunView, TaskView } from '../model/task/views.ts'
import type { RemoteNode } from './remote.ts'

/** Formats a duration with its two largest units, such as '3h 12m'. Short durations look like '1.9s' or '250ms'. */
export function formatDuration(ms: number): string {
  const exact = Math.round(Math.abs(ms))
  if (exact < 1000) return `${exact}ms`
  const tenths = Math.round(exact / 100)
  if (tenths < 100) return `${tenths / 10}s`
  const whole = Math.round(exact / 1000) * 1000
  const first = DURATION_UNITS.findIndex(([, unit]) => whole >= unit)
  let rest = whole
  const parts: string[] = []
  for (const [name, unit] of DURATION_UNITS.slice(first, first + 2)) {
    const count = Math.floor(rest / unit)
    rest -= count * unit
    if (count > 0) parts.push(`${count}${name}`)
  }
  return parts.join(' ')
}

/** Formats a time relative to now, such as 'in 3h 12m', '5s ago' or 'now'. */
export function relativeText(at: number, now: number): string {
  const ms = at - now
  if (Math.abs(ms) < 1000) return 'now'
  const length = formatDuration(Math.floor(Math.abs(ms) / 1000) * 1000)
  return ms > 0 ? `in ${length}` : `${length} ago`
}

/** Formats the wall-clock time in the zone, such as '2026-11-28 09:00:00'. */
export function wallClockText(at: number, zone: string): string {
  if (!Number.isFinite(at)) return '-'
  const { year, month, day, hour, minute, second } = localFields(zone, Math.floor(at))
  return `${pad(year, 4)}-${pad(month)}-${pad(day)} ${pad(hour)}:${pad(minute)}:${pad(second)}`
}

/** Formats the wall-clock time, omitting the date if `other` is on the same day. */
export function timeText(at: number, other: number, zone: string): string {
  const text = wallClockText(at, zone)
  return text.slice(0, 10) === wallClockText(other, zone).slice(0, 10) ? text.slice(11) : text
}

/** Formats a time like '2026-11-28T08:00:00Z'. Milliseconds appear only if they are not zero. */
export function utcText(at: number): string {
  return new Date(at).toISOString().replace('.000Z', 'Z')
}

/** Formats a time in both relative and absolute form, such as 'in 3h 12m (2026-11-28 09:00:00)'. */
export function instantText(at: number | null, now: number, zone: string): string {
  return at === null ? '-' : `${relativeText(at, now)} (${wallClockText(at, zone)})`
}

/** Formats a schedule in the notation in which it was defined. */
export function scheduleText(schedule: Schedule, zone: string, calendars: TaskCalendars = {}): string {
  if (isDependencySchedule(schedule)) return describeDependencies(schedule)
  if (schedule.kind === 'at') return `once at ${wallClockText(schedule.at, zone)}${exceptionsText(calendars)}`
  const base =
    schedule.kind === 'every'
      ? `every ${formatExactDuration(schedule.everyMs)}${schedule.from === 'completion' ? ' after each run finishes' : ''}`
      : `${schedule.isRrule ? 'rrule' : 'cron'} ${schedule.pattern.replaceAll('\n', ' ')}`
  const tz = (schedule.tz ?? 'UTC') === 'UTC' ? '' : ` (${schedule.tz})`
  return `${base}${tz}${jitterText(schedule)}${exceptionsText(schedule)}`
}

/** Converts the UTC timestamps in a node's message to the given time zone. */
export function localizeTimestamps(text: string, zone: string): string {
  return text.replace(/\b\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z/g, at =>
    wallClockText(Date.parse(at), zone),
  )
}

/** Formats a size, such as '1.2 GiB'. */
export function bytesText(bytes: number): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB']
  let value = bytes
  let unit = 0
  while (value >= 1024 && unit < units.length - 1) {
    value /= 1024
    unit++
  }
  return `${unit === 0 ? value : value.toFixed(1)} ${units[unit]}`
}

function pad(value: number, digits = 2): string {
  return String(value).padStart(digits, '0')
}

/** The maximum number of tasks whose shell command is fetched for a list of runs. Each lookup is a request. */
const COMMAND_LOOKUPS_MAX = 50

/** Returns a task's shell command, or '' if the task has another handler. */
export function commandOfTask({ name, payload }: Pick<TaskView, 'name' | 'payload'>): string {
  return name === 'command' ? commandOf(payload) : ''
}

/**
 * Fetches the shell command of each run's task, keyed by task ID. Deleted tasks and tasks beyond the lookup limit are
 * omitted.
 */
export async function fetchCommands(
  node: Pick<RemoteNode, 'task'>,
  runs: readonly RunView[],
): Promise<ReadonlyMap<string, string>> {
  const ids = new Set(runs.filter(({ name }) => name === 'command').map(({ task }) => task))
  const found = [...ids].slice(0, COMMAND_LOOKUPS_MAX).map(async id => {
    // Ignore a failed lookup, because the list is useful without the command.
    const task = await node.task(id).catch(() => null)
    return [id, commandOf(task?.payload)] as const
  })
  return new Map((await Promise.all(found)).filter(([, command]) => command !== ''))
}
