/** The commands that make, show and change tasks. */

import type { OptionSpec } from '../flags.ts'
import { SHOWN_STATE, TASK_STATE } from '../states.ts'
import type { CommandSpec } from './command.ts'
import { DST, FORM, LIMIT, NODE, TASK, TASK_OR_RUN, TASKS, TZ, taskFlag, WAIT } from './options.ts'

const RRULE = taskFlag('--rrule <rule>', "by a rule of iCalendar: 'FREQ=WEEKLY;INTERVAL=2;BYDAY=MO;BYHOUR=9'")
const CALENDARS: readonly OptionSpec[] = [
  {
    ...taskFlag('--except <calendar>', 'not within this calendar; may be given again'),
    many: true,
    commas: true,
  },
  {
    ...taskFlag('--only <calendar>', 'only within this calendar'),
    once: 'a task is within one calendar, and out of any that --except names',
  },
  taskFlag('--otherwise <what>', 'a time that a calendar forbids: skip it (default), or move it'),
]
const FILTERS: readonly OptionSpec[] = [
  { flags: '--name <name>', text: 'only tasks of this handler', completion: 'handler' },
  { flags: '--tag <tag>', text: 'only tasks with this tag' },
  { flags: '--tenant <name>', text: 'only tasks for this tenant' },
]
/** In place of ids. */
const ALL: readonly OptionSpec[] = [
  { flags: '--all', text: 'all tasks, or those of the filters below' },
  TASK_STATE,
  ...FILTERS,
]

export const TASK_COMMANDS: readonly CommandSpec[] = [
  {
    name: 'schedule',
    also: ['add', 'create'],
    summary: 'schedule a task: now, once, or again and again',
    details: `Durations are like 500ms, 10m, 1h30m, PT10M; instants are ISO 8601 or epoch
milliseconds. An instant without an offset is in --tz, else in this machine's zone.
An id that exists has its schedule replaced; the same again changes nothing.

--rrule counts from --start, which also gives it the time of day that it leaves open, and its
zone. It may have DTSTART, RDATE and EXDATE: 'FREQ=DAILY;BYHOUR=9 EXDATE:20301224'.
\`carillon calendar set\` makes the calendars of --except and --only; off a whole day
--otherwise keeps the time of day. \`carillon preview\` shows what comes of it all.`,
    words: [{ name: 'name', text: 'handler that runs it', optional: true, completion: 'handler' }],
    options: [
      taskFlag('--command <command>', 'run a shell command instead of a handler'),
      {
        flags: '--file <file>',
        text: 'tasks as a JSON array, or one on each line; - is stdin',
        completion: 'file',
      },
      { flags: '--payload <json>', text: 'what the handler gets' },
      { flags: '--payload-file <file>', text: 'the same from a file; - is stdin', completion: 'file' },
      taskFlag('--id <id>', 'id of the task; without it one is made'),
      taskFlag('--after <duration>', 'once, that long from now'),
      taskFlag('--at <instant>', 'once, at 2030-01-31T09:00 or 2030-01-31T09:00:00Z'),
      { flags: '--every <duration>', text: 'again and again' },
      taskFlag(
        '--cron <pattern>',
        'by a cron pattern of 5 or 6 fields (seconds first), or @daily; days may be L, L-3, 15W, LW',
      ),
      RRULE,
      {
        flags: '--when <ids>',
        text: 'each time these tasks have all completed anew: load,rates',
        many: true,
        commas: true,
      },
      { ...TZ, text: 'zone of --cron and --rrule (default: UTC) and of instants without offset' },
      taskFlag(
        '--first <when>',
        '--first now: also once when the task is made, not when it is scheduled again',
      ),
      ...CALENDARS,
      taskFlag('--start <instant>', 'not before'),
      taskFlag('--end <instant>', 'not after; a date includes that whole day'),
      taskFlag('--max <n>', 'at most that many times'),
      {
        flags: '--jitter <duration>',
        text: 'each time later by the same share of this; auto: at the quietest minute of the hour after it',
      },
      taskFlag('--anchor <instant>', 'phase zero of --every'),
      taskFlag('--from <what>', '--every counts from'),
      { flags: '--retry <n>', text: 'attempts in all, or off for one (default: 5)' },
      taskFlag('--retry-kind <kind>', 'how delays grow', 'retry.kind'),
      taskFlag('--retry-base <duration>', 'first delay (default: 1s)', 'retry.base'),
      taskFlag('--retry-max-delay <duration>', 'longest delay (default: 1h)', 'retry.maxDelay'),
      taskFlag('--timeout <duration>', 'of each attempt (default: none)'),
      taskFlag('--guarantee <guarantee>', 'what is promised'),
      taskFlag('--precision <precision>', '100 ms, 1 s, 10 s'),
      taskFlag('--priority <n>', 'higher first, -100 to 100'),
      taskFlag('--tenant <name>', 'whom it is for: tenants take turns'),
      taskFlag('--in-order', "its tenant's tasks for the handler run one after the other"),
      taskFlag('--label <label>', 'only nodes with this label run it'),
      taskFlag('--start-within <duration>', 'a run that has not begun by then is missed'),
      taskFlag('--overlap <policy>', 'while the run before goes on'),
      taskFlag('--misfire <policy>', 'of missed times'),
      ...DST,
      taskFlag('--tag <tag>', 'tag, may be given again', 'tags'),
      taskFlag('--key <key>', 'idempotency key: a task of this name and key is made once'),
      taskFlag('--key-ttl <duration>', 'how long a key counts after the end (default: 24h)'),
      taskFlag('--debounce <duration>', 'with a key: once no call of it has come for so long'),
      taskFlag('--throttle <duration>', 'with a key: at most once in so long, with the latest payload'),
      { flags: '--anyway', text: 'also if nobody runs that handler yet' },
      ...WAIT,
      ...NODE,
    ],
    examples: [
      `carillon schedule email.send --payload '{"to":"a@example.com"}' --after 10m`,
      "carillon schedule report --id nightly --cron '30 2 * * *' --tz Europe/Paris",
      "carillon schedule standup --rrule 'FREQ=WEEKLY;INTERVAL=2;BYDAY=MO' --start 2030-01-07T09:00",
      "carillon schedule payroll --cron '0 9 LW * *' --except france --otherwise previous",
      'carillon schedule report --id report --when load,rates',
      "carillon schedule --command 'uname -s' --wait",
      'carillon schedule --file tasks.jsonl',
    ],
    load: async () => (await import('../commands/schedule.ts')).schedule,
  },
  {
    name: 'ls',
    also: ['list', 'ps', 'tasks', 'jobs'],
    summary: 'list tasks, what is due next first',
    words: [],
    options: [
      SHOWN_STATE,
      ...FILTERS,
      { flags: '--key <key>', text: 'only the task with this idempotency key' },
      LIMIT,
      ...NODE,
    ],
    examples: ['carillon ls', 'carillon ls --state dead', 'carillon ls --json | head -n 20'],
    load: async () => (await import('../commands/ls.ts')).ls,
  },
  {
    name: 'export',
    summary: 'print tasks so that they can be scheduled again, one on each line',
    details: `\`carillon schedule --file\` takes the lines, at this node or another: there each task is as
it was here, paused, waiting in a step, or dead, and a part of a line that you edit counts.
What runs here meanwhile runs there as well. Tasks that have ended are printed only with
--state. Of past runs only the results of steps go along. The calendars that tasks name
go along, and are set where they are missing.`,
    words: [],
    options: [
      TASK_STATE,
      { flags: '--name <name>', text: 'only tasks of this handler', completion: 'handler' },
      { flags: '--tag <tag>', text: 'only tasks with this tag' },
      ...NODE,
    ],
    examples: ['carillon export --tag eu', 'carillon export | carillon schedule --file - --data ./other'],
    load: async () => (await import('../commands/export.ts')).exportTasks,
  },
  {
    name: 'show',
    also: ['get', 'describe', 'inspect', 'task'],
    summary: 'show all of a task: schedule, policies, runs, last error',
    words: [TASK_OR_RUN],
    options: NODE,
    examples: ['carillon show nightly', 'carillon show nightly --json'],
    load: async () => (await import('../commands/show.ts')).show,
  },
  {
    name: 'cancel',
    also: ['rm', 'remove', 'delete', 'kill'],
    summary: 'end tasks, or runs by their ids; aborts what runs',
    words: [{ ...TASKS, text: 'ids of tasks or runs', optional: true }],
    options: [...ALL, ...NODE],
    examples: ['carillon cancel nightly', 'carillon cancel --all --tag old'],
    load: async () => (await import('../commands/change-tasks.ts')).cancel,
  },
  {
    name: 'pause',
    also: ['suspend', 'disable'],
    summary: 'hold tasks: no scheduled run starts',
    words: [{ ...TASKS, optional: true }],
    options: [...ALL, ...NODE],
    examples: ['carillon pause nightly', 'carillon pause --all --tenant acme'],
    load: async () => (await import('../commands/change-tasks.ts')).pause,
  },
  {
    name: 'resume',
    also: ['unpause', 'continue', 'enable'],
    summary: 'let paused tasks go on',
    words: [{ ...TASKS, optional: true }],
    options: [...ALL, ...NODE],
    examples: ['carillon resume nightly', 'carillon resume --all --state paused'],
    load: async () => (await import('../commands/change-tasks.ts')).resume,
  },
  {
    name: 'trigger',
    also: ['run'],
    summary: 'run tasks now, once more than their schedule says',
    details: `A one-shot task that has not ended gets a second run. At a terminal the
command asks first. With redirected input or output it warns and continues.`,
    words: [TASKS],
    options: [
      { flags: '--yes', text: 'start a second run of a one-shot task without asking' },
      ...WAIT,
      ...NODE,
    ],
    examples: ['carillon trigger nightly', 'carillon trigger nightly --wait'],
    load: async () => (await import('../commands/change-tasks.ts')).trigger,
  },
  {
    name: 'backfill',
    summary: 'run the instants that a recurring task has in a past range',
    details: `They run oldest first, beside the schedule, also if they ran in their time: each once, however
often the command is repeated. The mesh goes on with them when the command has ended. A handler
finds its instant in run.scheduledAt, a shell command in $CARILLON_SCHEDULED_AT. What the task's
calendars forbid is left out or moved as it would have been. What was skipped is left out; a
task that is changed forgets skips of more than 30 days ago.`,
    words: [TASK],
    options: [
      {
        flags: '--since <instant>',
        text: "from then on, in the task's zone: 2030-01-24, monday, 7d (required)",
      },
      { flags: '--until <instant>', text: 'up to then; a day means all of it (default: now)' },
      { flags: '--concurrency <n>', text: 'so many at a time (default: 1)' },
      { flags: '--key <key>', text: 'with a new key, what was backfilled before runs once more' },
      { flags: '--dry-run', text: 'change nothing, print what would run' },
      ...WAIT,
      ...NODE,
    ],
    examples: [
      'carillon backfill nightly --since 2026-12-01 --until 2026-12-07 --dry-run',
      'carillon backfill hourly --since 2d --concurrency 4 --wait',
    ],
    load: async () => (await import('../commands/backfill.ts')).backfill,
  },
  {
    name: 'send',
    summary: 'give a task the message that its handler waits for',
    details: `\`carillon show ID\` says for which one it waits. A message that comes early is kept. It goes to
the open run of the task, or to its next one; with the id of a run to that one.`,
    words: [
      TASK_OR_RUN,
      { name: 'name', text: 'name of the message, as in run.waitFor(name)' },
      { name: 'value', text: 'what the handler gets, as JSON; without it null', optional: true },
    ],
    options: NODE,
    examples: ['carillon ls --state waiting', `carillon send order-17 approved '{"by":"ann"}'`],
    load: async () => (await import('../commands/change-tasks.ts')).send,
  },
  {
    name: 'preview',
    also: ['next'],
    summary: 'show when a schedule fires next; a pattern needs no node',
    details: `Where the clocks change, a line says what becomes of the local times that a night leaves
out, or has twice. So does one for each time that a calendar or a skip takes away;
calendars are asked of the node.`,
    words: [
      {
        name: 'pattern',
        text: 'cron pattern or rule of iCalendar, in quotes; or the id of a task',
        optional: true,
        completion: 'task',
      },
    ],
    options: [
      { flags: '--every <duration>', text: 'an interval instead of a pattern' },
      taskFlag('--cron <pattern>', 'the pattern, as for schedule'),
      RRULE,
      taskFlag('--start <instant>', 'not before; a rule counts from there'),
      ...CALENDARS,
      { flags: '--id <id>', text: 'the schedule of a task on the node', completion: 'task' },
      { ...TZ, text: 'zone of the pattern (default: UTC)' },
      { flags: '--from <instant>', text: 'not from now on, but from then: 2030-03-30, yesterday, 24h' },
      { flags: '--count <n>', text: 'that many instants (default: 5)' },
      ...DST,
      ...NODE,
    ],
    examples: [
      "carillon preview '0 9 * * 1-5' --tz Europe/Paris",
      "carillon preview '30 2 * * *' --tz Europe/Paris --from 2030-03-30",
      "carillon preview 'FREQ=MONTHLY;BYDAY=MO,TU,WE,TH,FR;BYSETPOS=-1;BYHOUR=18'",
      'carillon preview nightly --count 20',
    ],
    load: async () => (await import('../commands/preview.ts')).preview,
  },
  {
    name: 'import crontab',
    also: ['crontab'],
    summary: 'take the lines of a crontab as tasks',
    details: `A line is known again by its user and command: importing again adds what is new and
changes what has another time. What is no longer in the file stays, unless --prune. A
file that is cut off, or has lost more than half of its lines, changes nothing without
--anyway. Lines that can't be taken are named with the reason; that alone is no failure, unless
--strict, and a task that such a line had before stays. The node must allow the
commands: carillon up --commands. One with --crontab alone allows those of its own
file, and refuses any other when it is due.`,
    words: [{ name: 'file', text: 'the crontab; - is stdin', completion: 'file' }],
    options: [
      { flags: '--dry-run', text: 'change nothing, print what would be done' },
      { flags: '--prune', text: 'remove tasks of this import whose line is gone' },
      { flags: '--anyway', text: 'also if the file looks damaged: empty, cut off, or far shorter' },
      { flags: '--name <name>', text: 'name of the import (default: name of the file)' },
      { ...TZ, text: "zone until a CRON_TZ (default: this machine's)" },
      FORM,
      { flags: '--strict', text: 'exit code 1 if a line is not taken' },
      ...NODE,
    ],
    examples: [
      'carillon import crontab /etc/crontab --dry-run',
      'crontab -l | carillon import crontab - --name mine --prune',
    ],
    load: async () => (await import('../crontab/import.ts')).importCrontab,
  },
]
