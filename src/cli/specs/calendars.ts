/** Specs of the commands that manage skips and calendars. */

import type { CommandSpec } from './command.ts'
import { CONNECTION_OPTIONS, TASK_ID_ARGUMENT, TZ_OPTION } from './options.ts'

const CALENDAR_NAME_ARGUMENT = { name: 'name', text: 'name of the calendar' }

export const CALENDAR_COMMANDS: readonly CommandSpec[] = [
  {
    name: 'skip',
    also: ['unskip --undo'],
    summary: 'skip one occurrence of a recurring task, or whole days',
    details: `By default, the next occurrence is skipped. A date skips every occurrence on
that day. Dates and times use the task's time zone, or this machine's if the
task has none.

Skips survive deploys and appear in \`carillon ls\`. For holidays, use
\`carillon calendar set\`.`,
    words: [
      TASK_ID_ARGUMENT,
      {
        name: 'when',
        text: "day, time or range to skip: 2030-12-24, '2030-12-24 02:30', tomorrow, friday, 2030-12-24..2030-12-31",
        optional: true,
        many: true,
      },
    ],
    options: [
      { flags: '--undo', text: 'cancel the skip, or all upcoming skips if no time is given' },
      { ...TZ_OPTION, text: "time zone of the date or time (default: the task's zone)" },
      ...CONNECTION_OPTIONS,
    ],
    examples: [
      'carillon skip nightly',
      'carillon skip nightly 2030-12-24',
      'carillon skip nightly 2030-12-24 --undo',
    ],
    load: async () => (await import('../commands/calendars.ts')).skip,
  },
  {
    name: 'calendar set',
    also: ['calendar create', 'calendar import'],
    summary: 'create or replace a calendar of holidays or office hours',
    details: `The calendar combines all given dates, hours and file contents. It replaces
any calendar with the same name on all nodes. To apply it to a task, pass
--except NAME or --only NAME to \`carillon schedule\`.

--file reads an iCalendar file (.ics), or a text or CSV file with one date per
line. The command lists the events that it imported and ignored. Events marked
as observances or working days are ignored unless --include names them
exactly.

Dates and hours use each task's time zone unless you pass --tz. Configured
alerts warn you when a calendar's last date is less than 60 days away.`,
    words: [
      CALENDAR_NAME_ARGUMENT,
      {
        name: 'dates',
        text: "dates or ranges: 2030-12-25, '2030-12-25 Christmas', 2030-12-24..2031-01-01, 2030-12-24T12:00..18:00",
        optional: true,
        many: true,
      },
    ],
    options: [
      {
        flags: '--file <file>',
        text: 'read an .ics file or a list of dates (- for stdin)',
        completion: 'file',
        once: 'Create one calendar per file. A task can list several calendars in --except.',
      },
      {
        flags: '--include <name>',
        text: 'import only events with this title or category (* is a wildcard, repeatable)',
        many: true,
      },
      {
        flags: '--exclude <name>',
        text: 'ignore events with this title or category (repeatable)',
        many: true,
      },
      {
        flags: '--hours <hours>',
        text: "weekly hours or days, like 'mon-fri 09:00-17:00' or sat,sun (repeatable)",
        many: true,
      },
      { ...TZ_OPTION, text: "time zone of the dates and hours (default: each task's zone)" },
      ...CONNECTION_OPTIONS,
    ],
    examples: [
      'carillon calendar set france --file holidays.ics',
      "carillon calendar set us --file us.ics --include 'Public holiday' --exclude 'Columbus*'",
      'carillon calendar set closed 2030-12-24..2031-01-01 --hours sat,sun',
      "carillon calendar set office-hours --hours 'mon-fri 09:00-17:00' --tz Europe/Paris",
    ],
    load: async () => (await import('../commands/calendars.ts')).setCalendar,
  },
  {
    name: 'calendar ls',
    also: ['calendar list'],
    summary: 'list calendars and their last dates',
    words: [],
    options: CONNECTION_OPTIONS,
    examples: ['carillon calendar ls'],
    load: async () => (await import('../commands/calendars.ts')).listCalendars,
  },
  {
    name: 'calendar show',
    also: ['calendar get', 'calendar export'],
    summary: 'show the dates and hours of a calendar',
    details: `To copy a calendar, pass the --json output to
\`carillon calendar set NAME --file\`.`,
    words: [CALENDAR_NAME_ARGUMENT],
    options: CONNECTION_OPTIONS,
    examples: ['carillon calendar show france'],
    load: async () => (await import('../commands/calendars.ts')).showCalendar,
  },
  {
    name: 'calendar remove',
    also: ['calendar rm', 'calendar delete'],
    summary: 'remove a calendar that no task uses',
    words: [CALENDAR_NAME_ARGUMENT],
    options: CONNECTION_OPTIONS,
    examples: ['carillon calendar remove france'],
    load: async () => (await import('../commands/calendars.ts')).removeCalendar,
  },
]
