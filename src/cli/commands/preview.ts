/**
 * `carillon preview`: prints the next occurrences of a schedule. A node is needed only to look up a task or a calendar.
 */

import { isCarillonError } from '../../errors.ts'
import { printable } from '../../lib/text.ts'
import { type CalendarsByName, indexCalendars } from '../../model/task/schedule/calendars/calendar.ts'
import { MOVE_MS_MAX, ScheduleExceptions } from '../../model/task/schedule/calendars/exceptions.ts'
import {
  type ClockChange,
  clockChangeEffectText,
  nextClockChange,
} from '../../model/task/schedule/clock-changes.ts'
import { parseInterval } from '../../model/task/schedule/cron-advice.ts'
import { formatExactDuration } from '../../model/task/schedule/duration.ts'
import {
  type OccurrenceSpec,
  recurrenceOf,
  recurrenceWithExceptions,
  scheduleOf,
} from '../../model/task/schedule/recurrence.ts'
import { calendarsOf, type RecurringSchedule, zoneNameOf } from '../../model/task/schedule/schedule.ts'
import { formatIdList, isDependencySchedule } from '../../model/task/schedule/when.ts'
import { checkZone } from '../../model/task/schedule/zone.ts'
import { EXIT, parseDurationArg, taskNotFoundError, usageError } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import type { Flag } from '../flags.ts'
import { parseTimeArg } from '../instants.ts'
import type { RemoteNode } from '../remote.ts'
import { rruleUsesLocalZone } from '../task-flags.ts'
import { formatDuration, relativeText, scheduleText, utcText, wallClockText } from '../texts.ts'

export async function preview(context: CommandContext, [word]: readonly string[]): Promise<number> {
  const { flags, now } = context
  const every = flags.text('--every') ?? (/^\d+(?:ms|[smhdw])$/.test(word ?? '') ? word : undefined)
  const pattern = word === every ? undefined : word
  const count = flags.number('--count', 1, 10_000) ?? 5
  const place = { now, zone: flags.text('--tz') ?? context.zone, side: 'future' } as const
  // Subtract 1 ms to include an occurrence exactly at `--from`.
  const from = flags.read('--from', (text, flag) => parseTimeArg(text, flag, place) - 1) ?? now
  // A single word with a letter must be a task ID. The only one-word patterns are macros such as @daily.
  const isId = /^(?=.*[a-z])[\w.:~/-]+$/i.test(pattern ?? '')
  const given = [pattern, every, flags.text('--cron'), flags.text('--rrule'), flags.text('--id')].filter(
    each => each !== undefined,
  )
  if (given.length !== 1)
    throw usageError(
      "preview needs exactly one of: a quoted cron pattern, --rrule, --every or --id. Example: carillon preview '0 9 * * 1-5' --tz Europe/Paris",
    )
  const task = flags.text('--id') ?? (isId ? pattern : undefined)
  const written = {
    ...(every !== undefined && { every: parseDurationArg(every, '--every', parseInterval) }),
    ...(pattern !== undefined && { [/\b(?:FREQ=|RDATE[:;])/i.test(pattern) ? 'rrule' : 'cron']: pattern }),
  }
  const found = await (task === undefined
    ? previewFromFlags(context, written, { from, count, every })
    : previewTask(context, task, { from, count }))
  const { instants, zone, what, leftOut = [] } = found
  const nights = relevantTransitions(found, from)
  if (context.json) {
    await context.printJson({
      schedule: what,
      zone,
      instants,
      ...(nights.length === 0 ? {} : { nights }),
      ...(leftOut.length > 0 && { leftOut }),
    })
    return EXIT.done
  }
  if (found.note !== undefined) await context.print(found.note)
  if (instants.length === 0) {
    if (found.note === undefined) await context.print(`${what} has no upcoming occurrences`)
    return EXIT.done
  }
  for (const at of instants) {
    while (leftOut[0] !== undefined && leftOut[0].at < at)
      await context.print(context.paint('yellow', exclusionLine(leftOut.shift() as Exclusion, zone)))
    // Print a DST transition before all occurrences of its day, including those that precede the transition.
    while (nights[0] !== undefined && nights[0].day <= wallClockText(at, nights[0].tz).slice(0, 10))
      await context.print(context.paint('yellow', transitionLine(nights.shift() as DstTransition)))
    const local = zone === 'UTC' ? '' : `${wallClockText(at, zone)} ${zone}  `
    await context.print(`${local}${utcText(at)}  ${context.paint('dim', relativeText(at, context.now))}`)
  }
  for (const each of leftOut) await context.print(context.paint('yellow', exclusionLine(each, zone)))
  return EXIT.done
}

/** A daylight saving time (DST) transition. */
interface DstTransition extends ClockChange {
  readonly day: string
  readonly tz: string
  /** Describes how the schedule treats the local times that the transition skips or repeats. */
  readonly what?: string
}

/** Returns the DST transitions that affect the schedule or fall on the day of an occurrence. */
function relevantTransitions({ schedule, instants }: Preview, from: number): DstTransition[] {
  const last = instants.at(-1)
  if (schedule === undefined || schedule.kind !== 'cron' || last === undefined) return []
  const { tz } = schedule
  const dayOf = (at: number): string => wallClockText(at, tz).slice(0, 10)
  const days = new Set(instants.map(dayOf))
  const nights: DstTransition[] = []
  for (
    let change = nextClockChange(tz, from);
    change !== undefined;
    change = nextClockChange(tz, change.at)
  ) {
    const day = dayOf(change.at)
    if (day > dayOf(last)) break
    const what = clockChangeEffectText(schedule, change)
    if (what !== undefined || days.has(day)) nights.push({ ...change, day, tz, ...(what && { what }) })
  }
  return nights
}

function transitionLine({ day, tz, byMs, what }: DstTransition): string {
  const change = `${day}  the clocks of ${tz} go ${byMs > 0 ? 'forward' : 'back'} by ${formatDuration(byMs)}`
  return what === undefined ? change : `${change}: ${what}`
}

interface PreviewRequest {
  /** Only occurrences after this time are listed. */
  readonly from: number
  readonly count: number
  /** The interval as the user typed it. */
  readonly every?: string | undefined
}

interface Preview {
  readonly instants: readonly number[]
  readonly zone: string
  /** The schedule as text, such as 'every 5m'. */
  readonly what: string
  /** An explanation to print above the occurrences. */
  readonly note?: string | undefined
  readonly schedule?: RecurringSchedule
  readonly leftOut?: Exclusion[]
}

/** Previews a cron pattern, RRULE or interval given on the command line. */
async function previewFromFlags(
  context: CommandContext,
  given: { readonly every?: number },
  wanted: PreviewRequest,
): Promise<Preview> {
  const { flags, now } = context
  const isLocalZone = rruleUsesLocalZone(flags, (given as { rrule?: string }).rrule ?? flags.text('--rrule'))
  const tz = flags.text('--tz') ?? (isLocalZone ? context.zone : undefined)
  try {
    checkZone(tz ?? 'UTC')
    const start = (flag: Flag): number | undefined =>
      flags.read(flag, text => parseTimeArg(text, flag, { now, zone: tz ?? context.zone, side: 'future' }))
    const options = { ...flags.options<object>(start), ...given } as OccurrenceSpec
    // For an interval without calendars, `--tz` affects only how times are displayed.
    const isShownOnly = 'every' in options && (options.except ?? options.only) === undefined
    const spec = isShownOnly ? { ...options, dst: undefined } : { ...options, tz }
    const schedule = scheduleOf(JSON.parse(JSON.stringify(spec)) as OccurrenceSpec, wanted.from)
    const calendars = await calendarsFor(context, schedule)
    const recurrence = recurrenceWithExceptions(schedule, '', calendars)
    const instants: number[] = []
    for (let at = recurrence.next(wanted.from); at !== undefined; at = recurrence.next(at))
      if (instants.push(at) === wanted.count) break
    const what = schedule.kind === 'cron' ? schedule.pattern : `every ${wanted.every}`
    const leftOut = findExclusions(schedule, '', calendars, wanted.from, instants)
    return { instants, zone: tz ?? zoneNameOf(schedule), what, schedule, leftOut }
  } catch (error) {
    if (isCarillonError(error, 'INVALID')) throw usageError(error.message)
    throw error
  }
}

async function previewTask(
  context: CommandContext,
  id: string,
  { from, count }: PreviewRequest,
): Promise<Preview> {
  const { flags } = context
  const other = (['--except', '--only', '--otherwise', '--start'] as const).find(flag => flags.has(flag))
  if (other !== undefined)
    throw usageError(`${other} cannot be used to preview an existing task. Use it with a pattern instead.`)
  const node = await findNode(context)
  const task = await node.task(id)
  if (task === null) throw taskNotFoundError(id)
  const { schedule } = task
  const what = scheduleText(schedule, context.zone)
  const zone = flags.text('--tz') ?? ('tz' in schedule ? schedule.tz : undefined) ?? context.zone
  const { nextAt, waitsFor = [] } = task
  if (isDependencySchedule(schedule)) {
    const missing = waitsFor.length === 0 ? '' : ` It is waiting for ${formatIdList(waitsFor)}.`
    return { instants: [], zone, what, note: `Task ${id} has no scheduled times. It runs ${what}.${missing}` }
  }
  if (nextAt === null) return { instants: [], zone, what }
  if (schedule.kind === 'at') return { instants: nextAt > from ? [nextAt] : [], zone, what }
  const calendars = await calendarsFor(context, schedule, node)
  const recurrence = recurrenceWithExceptions(schedule, id, calendars)
  const left = schedule.max === undefined ? Number.POSITIVE_INFINITY : schedule.max - task.occurrences
  const instants: number[] = []
  // A task with `max` has a limited number of runs left. Count them from the task's next occurrence, even if `--from`
  // is later.
  const isCounted = left !== Number.POSITIVE_INFINITY
  let at: number | undefined = !flags.has('--from') || isCounted ? nextAt : recurrence.next(from)
  for (let n = 0; at !== undefined && n < left && instants.length < count; n++) {
    if (at > from || !flags.has('--from')) instants.push(at)
    at = recurrence.next(at)
  }
  const { byMs } = schedule.autoJitter ?? {}
  const note =
    byMs === undefined
      ? undefined
      : `Automatic jitter delays each occurrence by ${formatExactDuration(byMs)}. This offset was chosen when ${id} was scheduled.`
  return {
    instants,
    zone,
    what,
    note,
    schedule,
    leftOut: findExclusions(schedule, id, calendars, from, instants),
  }
}

async function calendarsFor(
  context: CommandContext,
  schedule: RecurringSchedule,
  node?: RemoteNode,
): Promise<CalendarsByName> {
  if (calendarsOf(schedule).length === 0) return new Map()
  return indexCalendars(await (node ?? (await findNode(context))).calendars.list())
}

/**
 * An occurrence that is skipped or moved. With `isSeveral`, it also represents the following ones that have the same
 * reason.
 */
interface Exclusion {
  readonly at: number
  readonly why: string
  readonly movedTo?: number
  readonly isSeveral?: true
}

/** The maximum number of exclusions listed between two occurrences. */
const EXCLUSIONS_MAX = 3

function findExclusions(
  schedule: RecurringSchedule,
  id: string,
  calendars: CalendarsByName,
  from: number,
  instants: readonly number[],
): Exclusion[] {
  const own = recurrenceOf(schedule, id)
  const exceptions = new ScheduleExceptions(schedule, own, calendars)
  const last = instants.at(-1)
  const behind = last === undefined || schedule.otherwise !== 'previous' ? [] : [last + MOVE_MS_MAX]
  const all = [...instants, ...behind].flatMap((until, i) => {
    const found: Exclusion[] = []
    const after = instants[i - 1] ?? from
    const moved =
      schedule.otherwise === undefined || schedule.skips === undefined
        ? undefined
        : exceptions.unskipped().next(after)
    let at = Math.min(own.next(after) ?? until, moved ?? until)
    for (
      let n = 0;
      at < until && n < 100 && found.length <= EXCLUSIONS_MAX;
      n++, at = own.next(at) ?? until
    ) {
      const why = exceptions.exclusionAt(at)?.text
      const before = found.at(-1)
      if (why !== undefined && why === before?.why) found[found.length - 1] = { ...before, isSeveral: true }
      else if (why !== undefined) {
        const movedTo = exceptions.movedTo(at)
        found.push({ at, why, ...(movedTo !== undefined && movedTo !== at && { movedTo }) })
      }
    }
    return found.slice(0, EXCLUSIONS_MAX)
  })
  // After the last listed occurrence, keep only the exclusions that move a run back into the listed period.
  return all.filter(({ at, movedTo = at }) => Math.min(at, movedTo) <= (last ?? 0))
}

function exclusionLine({ at, why, movedTo, isSeveral }: Exclusion, zone: string): string {
  const what = movedTo === undefined ? 'no run' : `moved to ${wallClockText(movedTo, zone)}`
  return printable(`${wallClockText(at, zone)}${isSeveral ? ' onward' : ''}  ${what}: ${why}`)
}
