/** The commands about exceptions to schedules: skips, and calendars. */

import type { CommandSpec } from './command.ts'
import { NODE, TASK, TZ } from './options.ts'

const NAME = { name: 'name', text: 'name of the calendar' }

export const CALENDAR_COMMANDS: readonly CommandSpec[] = [
  {
    name: 'skip',
    also: ['unskip --undo'],
    summary: 'leave out one run of a recurring task, or those of a day',
    details: `Without a time it is the next run. A day is all runs of that day. Days and times are
those of the task's zone; of a task without one, of this machine's. A skip holds through
deploys, and \`carillon ls\` shows it. For holidays there is \`carillon calendar set\`.`,
    words: [
      TASK,
      {
        name: 'when',
        text: "2030-12-24, '2030-12-24 02:30', tomorrow, friday, 2030-12-24..2030-12-31",
        optional: true,
        many: true,
      },
    ],
    options: [
      { flags: '--undo', text: 'let it run after all; without a time all that are skipped' },
      { ...TZ, text: "zone of the day or time, if it is not the task's" },
      ...NODE,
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
    summary: 'name holidays or office hours, which tasks keep out of, or within',
    details: `A calendar has all that is given, and replaces the one of that name on all nodes. A task
names it: carillon schedule --except NAME, or --only NAME.

--file is an iCalendar file (.ics), or has a date on each line, as a spreadsheet saves it.
The command lists the events that it took and left out. Events that the file marks as
observances or working days are left out, unless --include names them exactly.
Days and hours are read in the zone of each task, unless --tz gives the calendar its own.
An alert tells of a calendar whose last date is less than 60 days away.`,
    words: [
      NAME,
      {
        name: 'dates',
        text: "2030-12-25, '2030-12-25 Christmas', 2030-12-24..2031-01-01, 2030-12-24T12:00..18:00",
        optional: true,
        many: true,
      },
    ],
    options: [
      {
        flags: '--file <file>',
        text: 'an .ics file, or a list of dates; - is stdin',
        completion: 'file',
        once: 'make a calendar of each file; a task may have --except for several',
      },
      {
        flags: '--include <name>',
        text: 'take only events with this title or category; * is any text; repeatable',
        many: true,
      },
      {
        flags: '--exclude <name>',
        text: 'leave out events with this title or category; repeatable',
        many: true,
      },
      {
        flags: '--hours <hours>',
        text: "of each week: 'mon-fri 09:00-17:00', or sat,sun; may be given again",
        many: true,
      },
      { ...TZ, text: 'zone of its days and hours (default: that of each task)' },
      ...NODE,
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
    summary: 'list the calendars, and when each ends',
    words: [],
    options: NODE,
    examples: ['carillon calendar ls'],
    load: async () => (await import('../commands/calendars.ts')).listCalendars,
  },
  {
    name: 'calendar show',
    also: ['calendar get', 'calendar export'],
    summary: 'show the dates and hours of a calendar',
    details: 'What --json prints, `carillon calendar set NAME --file` takes, here or at another node.',
    words: [NAME],
    options: NODE,
    examples: ['carillon calendar show france'],
    load: async () => (await import('../commands/calendars.ts')).showCalendar,
  },
  {
    name: 'calendar remove',
    also: ['calendar rm', 'calendar delete'],
    summary: 'remove a calendar that no task names',
    words: [NAME],
    options: NODE,
    examples: ['carillon calendar remove france'],
    load: async () => (await import('../commands/calendars.ts')).removeCalendar,
  },
]
