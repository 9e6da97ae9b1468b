/**
 * Reads a list of dates from a spreadsheet or an editor, with headings, further columns, and dates in a country's own order.
 * A line that is ambiguous, or that names more days than it spells out, is rejected.
 */

import { CarillonError } from '../../../../errors.ts'
import { invalid } from '../../options/schema.ts'
import { civilFromDays, DAY_MS, daysFromCivil } from '../zone.ts'
import { DATE_LIKE_TITLE, type DatedEvent, sanitizeTitle, storedEventOf } from './event.ts'
import { rowsOf, titleReaderOf } from './list-layout.ts'
import { CATEGORIES_MAX, type EventLabel, type Selection } from './selection.ts'

const LINE_LENGTH_MAX = 1000
/** Maximum number of lines with a date, counted before `include` and `exclude` are applied. */
const ENTRIES_MAX = 100_000

export const WEEKDAY_NAMES = 'monday tuesday wednesday thursday friday saturday sunday'.split(' ')
const MONTHS = 'january february march april may june july august september october november december'.split(
  ' ',
)
const MONTH = `(?:${MONTHS.map(name => `${name.slice(0, 3)}(?:${name.slice(3)})?`).join('|')}|sept)`
const ORDINAL_DAY_PATTERN = String.raw`\d{1,2}(?:st|nd|rd|th)?`
const DATE = [
  String.raw`\d{4}[-/.]\d{1,2}[-/.]\d{1,2}`,
  String.raw`\d{1,2}[-/.]\d{1,2}[-/.](?:\d{4}|\d\d)`,
  String.raw`${ORDINAL_DAY_PATTERN}\.?[- ]?${MONTH}[-.,]? ?(?:\d{4}|\d\d(?! ${MONTH}))`,
  String.raw`${MONTH}\.? ${ORDINAL_DAY_PATTERN},? \d{4}`,
  String.raw`(?:19|20|21)\d{6}`,
].join('|')
const TIME = String.raw`\d{1,2}:\d\d(?::\d\d(?:\.0+)?)?(?: ?[ap]m)?Z?`
const RANGE_SEPARATOR_PATTERN = String.raw` ?(?:\.\.\.?|[-/\u2013\u2014]|--|to|until) ?`
/** Matches a date with an optional time, followed by an optional range end that may be in the next column. */
const DATE_ENTRY_PATTERN = new RegExp(
  String.raw`(?<![\p{L}\d])(${DATE})(?:[T ](${TIME}))?(?:${RANGE_SEPARATOR_PATTERN}(${TIME})|(?:${RANGE_SEPARATOR_PATTERN}|(" ?)?[,;\t] ?"?)(${DATE})(?:[T ](${TIME}))?)?(?![\p{L}\d:+]|-\d)`,
  'iu',
)
const ANY_DATE = new RegExp(String.raw`(?<![\p{L}\d])(?:${DATE})(?!\d)`, 'giu')
/** Matches text that was probably meant as a date, even if the format is unsupported. */
const LOOKS_LIKE_DATE = new RegExp(
  String.raw`\d[-/.]\d|\d{5}|\d\.? ?${MONTH}\b|\b${MONTH}\.? \d{1,2}\b|\b\d{1,2}\p{L}{0,2}\.?[ -](?:de |of )?\p{L}{3,}\.?,?[ -](?:de )?\d{4}|\d ?[月월] ?\d|\d\. \d{1,2}\.|\d \d{1,2} \d`,
  'iu',
)

// These patterns detect a second day that shares its month or year with a full date, as in "25 & 26 December 2030".
const CONJUNCTION_PATTERN = String.raw`(?:[&+/~\u2013\u2014-]|\.\.+|\b(?:and|or|to|until|till|through|thru|und|bis|et|au|al|en|tot|och|og|[aeiy])\b|\bu\.)`
const WEEKDAY = String.raw`(?:\b(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*\.?,? )?`
const DAY_AND_MONTH = String.raw`(?:\d{1,2}[./-]\d{1,2}\.?|${ORDINAL_DAY_PATTERN}\.? ?${MONTH}\.?|${MONTH}\.? ${ORDINAL_DAY_PATTERN})`
const PRECEDING_JOINED_DAY_PATTERN = new RegExp(
  String.raw`(?<![\p{L}\d:])(?:${DAY_AND_MONTH}|${ORDINAL_DAY_PATTERN}\.?),? ?${CONJUNCTION_PATTERN} ?${WEEKDAY}$`,
  'iu',
)
const PRECEDING_LISTED_DAY_PATTERN = new RegExp(
  String.raw`(?<![\p{L}\d:])(?:(${DAY_AND_MONTH})|(${ORDINAL_DAY_PATTERN})\.?)(?:, ?| |(?<=\.))${WEEKDAY}$`,
  'iu',
)
const TRAILING_DAY_PATTERN = new RegExp(
  String.raw`^(?:,? ?(${CONJUNCTION_PATTERN}) ?|, )${WEEKDAY}(${DAY_AND_MONTH}|${ORDINAL_DAY_PATTERN})(?![\p{L}\d:])`,
  'iu',
)
const TRAILING_TIME_PATTERN = new RegExp(
  String.raw`^[ ,;\t|"(]+(?:(?:from|after|until|ab|bis) )?(${TIME}|\d{1,2} ?[ap]m\b)`,
  'i',
)
const IGNORED_LINE = /^(?:#|```|\/\/|[\s,;"|]*$)/
/** A title that may be meant as another day: "2030-12-25 & 26". */
const LOOKS_LIKE_SECOND_DAY = new RegExp(
  String.raw`^${CONJUNCTION_PATTERN} ?${WEEKDAY}(?:\d|${MONTH}\.? \d)`,
  'i',
)
const DATE_HINT = 'Use a format like 2030-12-25, 2030-12-24..2031-01-01 or 2030-12-24T12:00..18:00'

type DateOrder = 'day first' | 'month first' | undefined

export function parseDateList(
  given: string | readonly string[],
  selection: Selection,
): Array<DatedEvent & EventLabel> {
  const isFile = typeof given === 'string'
  const lines = (isFile ? rowsOf(given, hasDate) : given).map(line =>
    line
      .slice(0, LINE_LENGTH_MAX)
      // Strip invisible characters and terminal color codes.
      .replace(/[\ufeff\u200b]|\p{Cc}\[[\d;]*m/gu, '')
      .replace(/[^\S\t]+/g, ' ')
      .replace(/[\u2010\u2011\u2212]/g, '-')
      .trim(),
  )
  const dated = lines.filter(line => hasDate(line) && !(isFile && IGNORED_LINE.test(line)))
  const order = detectDateOrder(dated)
  if (dated.length > ENTRIES_MAX)
    throw invalid('dates', `${dated.length} lines`, `at most ${ENTRIES_MAX} lines with a date`)
  // If every date is preceded by a number, that number is a row number or another column, and not a second day.
  const isNumbered =
    dated.length > 1 && dated.every(line => /\d\W*$/.test(line.slice(0, line.search(ANY_DATE))))
  const events: Array<DatedEvent & EventLabel> = []
  let readTitle: ReturnType<typeof titleReaderOf>
  for (const [i, line] of lines.entries()) {
    if (isFile && IGNORED_LINE.test(line)) continue
    const stored = isFile ? undefined : storedEventOf(given[i]!)
    if (stored !== undefined) {
      if (LOOKS_LIKE_SECOND_DAY.test(stored.title))
        selection.warnings.push(
          `dates[${i}] is '${given[i]}': '${stored.title}' is read as a title. If it means another day, add that day as a separate date.`,
        )
      events.push({ ...stored, categories: [], line: i + 1 })
      continue
    }
    // Lines before the first date are the document title or the column headings.
    if (isFile && events.length === 0 && !LOOKS_LIKE_DATE.test(line) && !hasDate(line)) {
      selection.record({ title: line, line: i + 1, categories: [] }, 'heading')
      readTitle = titleReaderOf(line) ?? readTitle
      continue
    }
    try {
      // Array items have no columns, so everything after an ISO date is the title, including any commas.
      const [, times = line, title] = (isFile ? null : /^(\d{4}-[\d:TZ.-]*[\dZ]) (.+)$/.exec(line)) ?? []
      const entry =
        title === undefined || DATE_LIKE_TITLE.test(title) || LOOKS_LIKE_SECOND_DAY.test(title)
          ? parseEntry(line, order, isNumbered)
          : { ...parseEntry(times, order, isNumbered), title }
      const cells = [entry.title, ...entry.categories]
      const named = readTitle?.(line)
      const at = named === undefined ? 0 : Math.max(0, cells.indexOf(named))
      events.push({ ...entry, title: cells[at]!, categories: cells.toSpliced(at, 1), line: i + 1 })
    } catch (error) {
      if (!(error instanceof RangeError)) throw error
      const place = isFile ? (lines.length === 1 ? 'dates' : `line ${i + 1} of dates`) : `dates[${i}]`
      throw new CarillonError('INVALID', `${place} is '${sanitizeTitle(line)}'. ${error.message}.`, {
        field: 'dates',
      })
    }
  }
  if (events.length === 0 && lines.some(line => line !== ''))
    throw invalid('dates', given, `at least one date. ${DATE_HINT}`)
  return events
}

function hasDate(line: string): boolean {
  return line.search(ANY_DATE) >= 0
}

/** Infers from the list's unambiguous dates whether a date such as 03/04/2030 has the day or the month first. */
function detectDateOrder(lines: readonly string[]): DateOrder {
  const pairs = lines.flatMap(line => [...line.matchAll(/(?<![\d./-])(\d{1,2})([-/.])(\d{1,2})\2\d{2}/g)])
  const isDayFirst = pairs.some(([, first, mark]) => Number(first) > 12 || mark === '.')
  const isMonthFirst = pairs.some(([, , , second]) => Number(second) > 12)
  return isDayFirst === isMonthFirst ? undefined : isDayFirst ? 'day first' : 'month first'
}

/** Parses one line into an event. Throws a RangeError that explains why an invalid line was rejected. */
function parseEntry(
  line: string,
  order: DateOrder,
  isNumbered: boolean,
): DatedEvent & Pick<EventLabel, 'categories'> {
  const found = DATE_ENTRY_PATTERN.exec(line)
  if (found === null && /(?:^|[,;\t])"?[3-6]\d{4}(?:$|[,;\t"])/.test(line))
    throw new RangeError(
      "The entry has no date, but may have a spreadsheet's day number. Format the column as a date, like 2030-12-25",
    )
  if (found === null) throw new RangeError(`The entry has no date in a supported format. ${DATE_HINT}`)
  const [whole, day = '', time, sameDayTime, , lastDay, lastTime = sameDayTime] = found
  const [before, after] = [line.slice(0, found.index), line.slice(found.index + whole.length)]
  const rest = `${before}\t${after}`
  // Two adjacent dates are ambiguous, because they could be two holidays or a range.
  if (rest.search(ANY_DATE) >= 0 || (lastDay !== undefined && /[,;\t]/.test(whole.replace(ANY_DATE, ''))))
    throw new RangeError(
      'The entry has several dates. Write each date on its own line, or a range like 2030-12-24..2031-01-01',
    )
  if (
    /\d\.? ?(?:[-\u2013]|\.\.|to) ?$/.test(before) ||
    /^(?:\.\.| ?(?:[-\u2013]|to|until) ?\d+(?![\d.]* ?\p{L}))/u.test(after)
  )
    throw new RangeError(`One end of the range is not a full date. ${DATE_HINT}`)
  const [title = '', ...categories] = textCellsOf(before, after).slice(0, CATEGORIES_MAX)
  const [first, last] = [parseDate(day, order), parseDate(lastDay ?? day, order)]
  if (hasDayBefore(before, first, isNumbered) || hasDayAfter(after, last))
    throw new RangeError(
      'A second day needs a full date, so a form such as "2030-12-25 & 26" is not supported. Write each date on its own line, or a range like 2030-12-25..2030-12-26',
    )
  const [, laterTime] = TRAILING_TIME_PATTERN.exec(after) ?? []
  if (laterTime !== undefined && parseClockTime(laterTime) !== 0)
    throw new RangeError(
      'The time is separate from its date. Write 2030-12-24T12:00..18:00, or remove the time for a whole day',
    )
  // Spreadsheets export a whole day with the time 00:00.
  const isDays = lastTime === undefined && (time === undefined || parseClockTime(time) === 0)
  if (!isDays && lastTime === undefined) throw new RangeError(`A start time needs an end time. ${DATE_HINT}`)
  const from = first + parseClockTime(time ?? '0:00')
  const end = last + parseClockTime(lastTime ?? '24:00')
  const to = end <= from && sameDayTime !== undefined ? end + DAY_MS : end
  if (to <= from) throw new RangeError('The range ends before it begins')
  if (to >= daysFromCivil(10_000, 1, 1) * DAY_MS) throw new RangeError('The range ends after the year 9999')
  const zones = new Set([time, lastTime].map(each => /z$/i.test(each ?? '')))
  if (!isDays && zones.size > 1)
    throw new RangeError('Only one of the times is in UTC. Write a Z after both times, or after neither')
  return { from, to, kind: isDays ? 'days' : zones.has(true) ? 'utc' : 'local', title, categories }
}

/**
 * The cells around the date that contain text other than a weekday. If a delimiter is next to the date, only that character
 * separates cells, because spreadsheets do not quote the others.
 */
function textCellsOf(before: string, after: string): string[] {
  const isQuoted = before.endsWith('"') && after.startsWith('"')
  const [left, right] = isQuoted ? [before.slice(0, -1), after.slice(1)] : [before, after]
  const beside = left.replace(/ $/, '').slice(-1) + right.replace(/^ /, '').charAt(0)
  const delimiter =
    /[;\t|]/.exec(beside)?.[0] ?? (right.startsWith(',') || left.endsWith(',') ? ',' : undefined)
  if (delimiter !== undefined) return cellsOf([left, right], delimiter)
  // In a typed line, a comma is part of the title. The parts between the commas can still be selected, as categories.
  const [cells, parts] = [cellsOf([left, right], ';\t|'), cellsOf([left, right], ',;\t|')]
  return [...new Set([...cells, ...parts])]
}

function cellsOf(texts: readonly string[], delimiters: string): string[] {
  const pattern = new RegExp(` ?"(?:[^"]|"")*"(?= ?(?:[${delimiters}]|$))|[^${delimiters}]+`, 'g')
  return texts
    .flatMap(text => text.match(pattern) ?? [])
    .map(cell => cell.replace(/^[\s"',:\u2013\u2014-]+|(?<![\s"',])[\s"',]+$/g, '').replaceAll('""', '"'))
    .filter(
      cell =>
        /\p{L}/u.test(cell) &&
        !WEEKDAY_NAMES.some(name => [name, name.slice(0, 3)].includes(cell.toLowerCase())),
    )
}

/** Whether the text before a date ends with another day. `date` is a local midnight. */
function hasDayBefore(text: string, date: number, isNumbered: boolean): boolean {
  const joined = PRECEDING_JOINED_DAY_PATTERN.exec(text)?.[0]
  const [, withMonth, bare] = PRECEDING_LISTED_DAY_PATTERN.exec(text) ?? []
  // In "July 4th - 2030-07-04", the first part is a title and not a second day.
  if (joined !== undefined)
    return !(
      /[a-z]{3}/i.test(joined) &&
      /[\u2013\u2014-] ?$/.test(joined) &&
      mentionsNearbyDay(joined, date, [0])
    )
  const listed = withMonth ?? (isNumbered ? undefined : bare)
  return (
    listed !== undefined &&
    !mentionsNearbyDay(listed, date, [0]) &&
    mentionsNearbyDay(listed, date, [-1, -2, -3])
  )
}

function hasDayAfter(text: string, date: number): boolean {
  const [, joiner, day] = TRAILING_DAY_PATTERN.exec(text) ?? []
  if (day === undefined) return false
  if (joiner !== undefined && !/[\u2013\u2014-]/.test(joiner)) return true
  // A dash or a comma may also begin a title: "2nd Christmas Day", "July 4th (observed)".
  if (mentionsNearbyDay(day, date, [0]) || /observed/i.test(text)) return false
  if (joiner === undefined) return mentionsNearbyDay(day, date, [1])
  return /[./-]|[a-z]{3}/i.test(day) || Number(day) > civilFromDays(date / DAY_MS).day
}

/** Whether a number in `text` is the day of the month at one of these distances, in days, from `date`. */
function mentionsNearbyDay(text: string, date: number, distances: readonly number[]): boolean {
  const numbers = (text.match(/\d+/g) ?? []).map(Number)
  return distances.some(days => numbers.includes(civilFromDays(date / DAY_MS + days).day))
}

/** Parses a date and returns its midnight as a local time. */
function parseDate(text: string, order: DateOrder): number {
  const name = /[a-z]{3}/i.exec(text.replace(/(?<=\d)(?:st|nd|rd|th)/i, ' '))?.[0].toLowerCase()
  const digits = /^\d{8}$/.test(text)
    ? [text.slice(0, 4), text.slice(4, 6), text.slice(6)]
    : (text.match(/\d+/g) ?? [])
  const [a = 0, b = 0, c = 0] = digits.map(Number)
  const isYearFirst = digits[0]?.length === 4
  if (!isYearFirst && digits.at(-1)?.length !== 4)
    throw new RangeError(`The year has two digits instead of four. ${DATE_HINT}`)
  if (name === undefined && !isYearFirst && order === undefined && a !== b && a <= 12 && b <= 12)
    throw new RangeError(
      `The date may be ${a} ${MONTHS[b - 1] ?? b} or ${b} ${MONTHS[a - 1] ?? a}. Write the year first, like 2030-12-25`,
    )
  const isMonthFirst = order === undefined ? b > 12 : order === 'month first'
  const [year, month, day] =
    name !== undefined
      ? [b, MONTHS.findIndex(each => each.startsWith(name)) + 1, a]
      : isYearFirst
        ? [a, b, c]
        : isMonthFirst
          ? [c, a, b]
          : [c, b, a]
  const days = daysFromCivil(year, month, day)
  const date = civilFromDays(days)
  if (year < 1900 || date.month !== month || date.day !== day) throw new RangeError('That day does not exist')
  return days * DAY_MS
}

/** Parses a time of day into milliseconds since midnight. 24:00 means the end of the day. */
export function parseClockTime(text: string): number {
  const [, hour = '', minute = '0', second = '0', half] =
    /^(\d+)(?:[:.h](\d\d)?)?(?::(\d\d))?[.0]* ?([ap]m)?/i.exec(text) ?? []
  const hours = half === undefined ? Number(hour) : (Number(hour) % 12) + (/pm/i.test(half) ? 12 : 0)
  const ms = ((hours * 60 + Number(minute)) * 60 + Number(second)) * 1000
  if (ms > DAY_MS || Number(minute) > 59 || Number(second) > 59 || (half !== undefined && Number(hour) > 12))
    throw new RangeError(`${text} is not a valid time of day`)
  return ms
}
