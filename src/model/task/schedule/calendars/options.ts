/** The options of `calendars.set()` and their schema. The parser is in read.ts, which is loaded only on demand. */

import { type Fields, Type } from '../../../../lib/json-schema.ts'

/** The content of a calendar for `calendars.set()`. The calendar combines `dates`, `hours` and `ics`. */
export interface CalendarOptions {
  /**
   * Days (`'2030-12-25'`), inclusive ranges of days (`'2030-12-24..2031-01-01'`) or time ranges (`'2030-12-24T12:00..18:00'`),
   * each optionally followed by a title. Pass an array, or the content of a text or CSV file with one entry per line.
   */
  readonly dates?: string | readonly string[] | undefined
  /** Hours that repeat every week, such as `'mon-fri 09:00-17:00'`, or whole days such as `'sat,sun'`. */
  readonly hours?: string | readonly string[] | undefined
  /**
   * The content of an iCalendar (.ics) file. Events from last year onwards are imported, and recurring events are expanded ten
   * years ahead.
   */
  readonly ics?: string | undefined
  /**
   * The IANA time zone of the calendar's dates and hours.
   * @default the time zone of each task that uses the calendar
   */
  readonly tz?: string | undefined
  /**
   * Imports only the events whose whole title or category matches one of these patterns. Case is ignored, and
   * `*` matches any text. If you pass both an iCalendar file (`ics`) and a `dates` list, only the file is
   * filtered. A pattern that matches nothing is rejected.
   * @default all events except those that the file marks as observances or working days
   */
  readonly include?: string | readonly string[] | undefined
  /** Leaves out the events whose title or category matches one of these patterns, even if `include` matches too. */
  readonly exclude?: string | readonly string[] | undefined
}

const FILE_LENGTH_MAX = 4 * 1024 * 1024

const stringOrListSchema = (description: string) =>
  Type.Optional(
    Type.Union(
      [
        Type.String({ maxLength: FILE_LENGTH_MAX }),
        Type.Array(Type.String({ maxLength: 1000 }), { maxItems: 100_000 }),
      ],
      description,
    ),
  )

const FILTER_PATTERN_SCHEMA = Type.String({ maxLength: 300 })
const eventFilterSchema = (purpose: string) =>
  Type.Optional(
    Type.Union(
      [FILTER_PATTERN_SCHEMA, Type.Array(FILTER_PATTERN_SCHEMA, { maxItems: 100 })],
      `up to 100 titles or categories of the events to ${purpose}, like 'Christmas*'`,
    ),
  )

/** Accepted so that an item of `calendars.list()` can be set again unchanged. */
const IGNORED_FIELD_SCHEMAS: object = {
  name: Type.Optional(
    Type.String({ description: 'a name as returned by calendars.list() (accepted but ignored)' }),
  ),
  endsAt: Type.Optional(
    Type.Union(
      [Type.Number(), Type.Null()],
      'an end time as returned by calendars.list() (accepted but ignored)',
    ),
  ),
}

export const CALENDAR_OPTIONS = Type.Closed(
  {
    dates: stringOrListSchema(
      "dates or date ranges, like ['2030-12-25 Christmas', '2030-12-27..2030-12-31']",
    ),
    hours: stringOrListSchema("weekly hours like 'mon-fri 09:00-17:00', as a string or an array of strings"),
    ics: Type.Optional(
      Type.String({ maxLength: FILE_LENGTH_MAX, description: 'the text of an iCalendar file, up to 4 MiB' }),
    ),
    tz: Type.Optional(
      Type.String({ maxLength: 100, description: "an IANA time zone such as 'Europe/Paris'" }),
    ),
    include: eventFilterSchema('take'),
    exclude: eventFilterSchema('leave out'),
    ...IGNORED_FIELD_SCHEMAS,
  } satisfies Fields<CalendarOptions>,
  'an object { dates, hours, ics, tz, include, exclude }',
)
