/** `carillon skip` and `carillon calendar`: manage exceptions to schedules. */

import { isCarillonError } from '../../errors.ts'
import { textOfFile } from '../../lib/decode.ts'
import { nearest } from '../../lib/nearest.ts'
import { omitUndefined } from '../../lib/omit-undefined.ts'
import { printable } from '../../lib/text.ts'
import {
  type CalendarView,
  calendarExpiryWarning,
  isIcs,
  spanOf,
} from '../../model/task/schedule/calendars/calendar.ts'
import type { CalendarOptions } from '../../model/task/schedule/calendars/options.ts'
import type { CalendarResult } from '../../model/task/schedule/calendars/report.ts'
import { checkZone, DAY_MS } from '../../model/task/schedule/zone.ts'
import { CliError, EXIT, parseJsonArg, pluralize, taskNotFoundError, usageError } from '../arguments.ts'
import { reportLines } from '../calendar-report.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import { parseDayArg, parseTimeArg } from '../instants.ts'
import { tableLines } from '../table.ts'
import { localizeTimestamps, relativeText, wallClockText } from '../texts.ts'

/** The maximum number of occurrences or dates that the output lists individually. */
const LISTED_DATES_MAX = 3
const URL_SCHEME_PATTERN = /^\w+:\/\//

export async function skip(context: CommandContext, [id = '', ...words]: readonly string[]): Promise<number> {
  const { flags, now } = context
  const node = await findNode(context)
  const task = await node.task(id)
  if (task === null) throw taskNotFoundError(id)
  const tz = flags.text('--tz') ?? ('tz' in task.schedule ? task.schedule.tz : undefined) ?? context.zone
  checkZone(tz)
  const text = words.join(' ')
  const at = /^(?:next)?$/i.test(text) ? undefined : parseSkipTarget(text, { now, zone: tz, side: 'future' })
  const undo = flags.has('--undo')
  const result = await node.skip(id, at, { undo, tz }).catch((error: unknown) => {
    throw isCarillonError(error, 'INVALID')
      ? usageError(
          `Cannot skip ${text} (${tz}) for task ${id}: ${localizeTimestamps(error.message.replace(/^.*?its day: /, ''), tz)}`,
        )
      : error
  })
  const { instants, nextAt } = result
  if (context.json) await context.printJson(result)
  else if (instants.length === 0)
    await context.print(`Task ${id} has no skipped occurrences${text === '' ? '' : ' at that time'}.`)
  else {
    const [first, last] = [instants[0]!, instants.at(-1)!].map(each => wallClockText(each, tz))
    const all =
      instants.length < 100
        ? `${instants.length} runs from ${first} to ${last}`
        : `100 or more runs starting at ${first}`
    const which =
      instants.length > LISTED_DATES_MAX ? all : instants.map(each => wallClockText(each, tz)).join(', ')
    const next =
      nextAt === null
        ? 'no further runs are scheduled'
        : `next ${relativeText(nextAt, now)} (${wallClockText(nextAt, tz)})`
    await context.print(
      context.withConnectionFlags(`${id} ${undo ? 'no longer skips' : 'skips'} ${which} ${tz}; ${next}`),
    )
  }
  return EXIT.done
}

/** Parses what to skip. A day or range of days stays a string, which makes the node skip every occurrence in it. */
function parseSkipTarget(text: string, place: Parameters<typeof parseDayArg>[1]): string | number {
  const days = text.split(/ ?\.\. ?| to /).map(each => parseDayArg(each, place))
  return days.length <= 2 && !days.includes(undefined)
    ? days.join('..')
    : parseTimeArg(text, 'the day or time to skip', place)
}

export async function setCalendar(
  context: CommandContext,
  [name = '', ...dates]: readonly string[],
): Promise<number> {
  const { flags, now } = context
  const path = flags.text('--file')
  const hours = flags.list('--hours') ?? []
  const file = URL_SCHEME_PATTERN.test(path ?? '')
    ? path
    : dates.find(word => /\.(?:ics|csv|txt|json)$/i.test(word) || URL_SCHEME_PATTERN.test(word))
  if (file !== undefined)
    throw usageError(
      file.includes('://')
        ? `Calendars cannot be loaded from a URL. Download the file instead: curl -fsSL '${file.replace(/^webcals?:/i, 'https:')}' | carillon calendar set ${name} --file -`
        : `To load a calendar from a file, use --file ${file}`,
    )
  if (path === undefined && dates.length + hours.length === 0)
    throw usageError(
      `A calendar needs dates, --file or --hours. Example: carillon calendar set ${name} --file holidays.ics`,
    )
  const read =
    path === undefined
      ? {}
      : parseCalendarFile(await context.read(path, 'the calendar file', decodeCalendarFile), path)
  const calendar = omitUndefined({
    ...read,
    dates:
      typeof read.dates === 'string' ? [read.dates, ...dates].join('\n') : [read.dates ?? [], dates].flat(),
    hours: [read.hours ?? [], hours].flat(),
    tz: flags.text('--tz') ?? read.tz,
    include: flags.list('--include') ?? read.include,
    exclude: flags.list('--exclude') ?? read.exclude,
  })
  const view = await (await findNode(context)).calendars.set(name, calendar).catch((error: unknown) => {
    if (!isCarillonError(error, 'INVALID')) throw error
    const source = path === '-' ? 'stdin' : path
    throw usageError(
      error.message
        .replace(/^(line \d+ of )?(?:ics|dates(?!\[))/, (all, line = '') =>
          source === undefined ? all : `${line}${source}`,
        )
        .replace(/^dates\[\d+\] is/, 'a date is')
        .replace(/^(?:in|ex)clude/, '--$&'),
    )
  })
  if (context.json) await context.printJson(view)
  else {
    await context.print(
      context.withConnectionFlags(
        `saved calendar ${name}: ${contentText(view)}, in ${view.tz ?? "each task's time zone"}`,
      ),
    )
    const coming = upcomingDates(view, now)
    if (coming.length > 0)
      await context.print(`upcoming: ${printable(coming.slice(0, LISTED_DATES_MAX).join('; '))}`)
    if (view.report !== undefined) for (const line of reportLines(view.report)) await context.print(line)
    if (
      path !== undefined &&
      view.report !== undefined &&
      (calendar.include ?? calendar.exclude) === undefined
    )
      await context.printUnlessJson(
        context.paint('dim', 'Use --include and --exclude to select events by title or category.'),
      )
  }
  for (const warning of view.report?.warnings ?? []) context.warn(`carillon: ${printable(warning)}`)
  const ending = calendarExpiryWarning(view, now)
  if (ending !== undefined) context.warn(`carillon: ${ending}`)
  return EXIT.done
}

/** Decodes a calendar file. RFC 5545 allows a line to be folded inside a UTF-8 character, so such folds are removed first. */
function decodeCalendarFile(bytes: Uint8Array, what: string): string {
  // Google Calendar exports and Excel spreadsheets are zip archives.
  if (Buffer.from(bytes.subarray(0, 4)).toString('latin1') === 'PK\x03\x04')
    throw usageError(
      `Cannot read ${what}: it is a zip archive. Extract the .ics file, or save the spreadsheet as CSV.`,
    )
  const unfolded = Buffer.from(
    Buffer.from(bytes)
      .toString('latin1')
      .replace(/\r?\n[ \t](?=[\x80-\xbf])/g, ''),
    'latin1',
  )
  return textOfFile(unfolded, what)
}

function parseCalendarFile(text: string, path: string): CalendarOptions {
  if (text.trim() === '')
    throw usageError(`${path === '-' ? 'stdin' : path} is empty. Expected iCalendar data or a list of dates.`)
  if (isIcs(text)) return { ics: text }
  if (/^\s*<[!?a-z]/i.test(text))
    throw usageError(`${path} is a web page, not a calendar. Download the .ics file that the page links to.`)
  if (!/^\s*[[{]/.test(text)) return { dates: text }
  const json = parseJsonArg(text, path) as CalendarResult | string[]
  if (Array.isArray(json)) return { dates: json }
  const { name: _, endsAt: _end, report: _report, ...calendar } = json
  return calendar
}

function contentText({ dates, hours }: CalendarView): string {
  const days = [dates[0], dates.at(-1)].map(date => date?.match(/\d{4}-\d\d-\d\d(?=$|[ .T])/g) ?? [])
  const range = dates.length === 1 ? '' : ` from ${days[0]?.[0]} to ${days[1]?.at(-1)}`
  return [...(dates.length === 0 ? [] : [`${pluralize(dates.length, 'date')}${range}`]), ...hours].join(', ')
}

/** Returns the dates that may still be current or upcoming in some time zone. */
function upcomingDates({ dates }: CalendarView, now: number): string[] {
  return dates.filter(date => spanOf(date).to > now - DAY_MS / 2)
}

const COLUMNS = [
  { title: 'NAME' },
  { title: 'CONTENTS', yields: 2 },
  { title: 'ZONE' },
  { title: 'NEXT', yields: 1 },
  { title: 'ENDS' },
]

export async function listCalendars(context: CommandContext): Promise<number> {
  const { now } = context
  const calendars = await (await findNode(context)).calendars.list()
  const rows = calendars.map(view => [
    view.name,
    contentText(view),
    view.tz ?? 'per task',
    upcomingDates(view, now)[0] ?? '-',
    view.endsAt === null ? 'never' : wallClockText(view.endsAt - 1, view.tz ?? 'UTC').slice(0, 10),
  ])
  if (context.json) for (const calendar of calendars) await context.printJson(calendar)
  else if (rows.length === 0)
    await context.print('No calendars. See `carillon calendar set --help` to create one.')
  else for (const line of tableLines(COLUMNS, rows, context.width)) await context.print(line)
  return EXIT.done
}

export async function showCalendar(context: CommandContext, [name = '']: readonly string[]): Promise<number> {
  const calendars = await (await findNode(context)).calendars.list()
  const view = calendars.find(each => each.name === name)
  if (view === undefined) throw calendarNotFound(name, calendars)
  if (context.json) await context.printJson(view)
  else {
    await context.print(context.paint('bold', `${name}, in ${view.tz ?? "each task's time zone"}`))
    for (const line of [...view.hours, ...view.dates]) await context.print(printable(line))
  }
  return EXIT.done
}

export async function removeCalendar(
  context: CommandContext,
  [name = '']: readonly string[],
): Promise<number> {
  const { calendars } = await findNode(context)
  if (!(await calendars.remove(name))) throw calendarNotFound(name, await calendars.list())
  if (context.json) await context.printJson({ name, removed: true })
  else await context.print(context.withConnectionFlags(`removed ${name}`))
  return EXIT.done
}

function calendarNotFound(name: string, calendars: readonly CalendarView[]): CliError {
  const near = nearest(
    name,
    calendars.map(each => each.name),
  )
  return new CliError(
    EXIT.failed,
    'NOT_FOUND',
    `Calendar '${name}' was not found. ${near === undefined ? 'List calendars with `carillon calendar ls`.' : `Did you mean ${near}?`}`,
  )
}
