/** Specs of the commands that create, show and change tasks. */

import { isFixedOption } from '../../model/task/options/changes.ts'
import { PERIODS } from '../../model/task/schedule/period.ts'
import { longFlag, type OptionSpec } from '../flags.ts'
import { DISPLAY_STATE_OPTION, TASK_STATE_OPTION } from '../states.ts'
import { BULK_START_OPTIONS, FAILURE_OPTION, QUEUE_STATE_OPTION } from './bulk.ts'
import type { CommandSpec } from './command.ts'
import {
  CONNECTION_OPTIONS,
  CRONTAB_FORMAT_OPTION,
  DST_OPTIONS,
  LIMIT_OPTION,
  SEARCH_OPTIONS,
  TASK_ID_ARGUMENT,
  TASK_IDS_ARGUMENT,
  TASK_OR_RUN_ID_ARGUMENT,
  TZ_OPTION,
  taskFlag,
  WAIT_OPTIONS,
} from './options.ts'

const RRULE_OPTION = taskFlag(
  '--rrule <rule>',
  "repeat by an iCalendar rule, like 'FREQ=WEEKLY;INTERVAL=2;BYDAY=MO;BYHOUR=9'",
)
const CALENDAR_FLAGS: readonly OptionSpec[] = [
  {
    ...taskFlag('--except <calendar>', "do not run during this calendar's dates and hours (repeatable)"),
    many: true,
    commas: true,
  },
  {
    ...taskFlag('--only <calendar>', "run only during this calendar's dates and hours"),
    once: 'Use --except to exclude further calendars.',
  },
  taskFlag(
    '--otherwise <action>',
    'skip an occurrence that a calendar excludes (default), or move it to an allowed time',
  ),
]
const FILTER_OPTIONS: readonly OptionSpec[] = [
  { flags: '--name <name>', text: 'only tasks of this handler', completion: 'handler' },
  { flags: '--tag <tag>', text: 'only tasks with this tag' },
  { flags: '--tenant <name>', text: 'only tasks for this tenant' },
]
/** The flags that select tasks by filter instead of by ID. */
const BULK_OPTIONS: readonly OptionSpec[] = [
  { flags: '--all', text: 'select all tasks that match the filters below' },
  TASK_STATE_OPTION,
  ...FILTER_OPTIONS,
  FAILURE_OPTION,
  ...BULK_START_OPTIONS,
  { flags: '--dry-run', text: 'count the matching tasks without changing them' },
]

const TASK_OPTIONS: readonly OptionSpec[] = [
  taskFlag('--command <command>', 'run a shell command instead of a handler'),
  {
    flags: '--file <file>',
    text: 'read tasks from a JSON array or JSON Lines file (- for stdin)',
    completion: 'file',
  },
  { flags: '--payload <json>', text: 'JSON value passed to the handler' },
  {
    flags: '--payload-file <file>',
    text: 'read the payload from a file (- for stdin)',
    completion: 'file',
  },
  taskFlag('--id <id>', 'task ID (default: generated)'),
  taskFlag('--after <duration>', 'run once after this delay'),
  taskFlag('--at <time>', 'run once at this time, like 2030-01-31T09:00 or 2030-01-31T09:00:00Z'),
  { flags: '--every <duration>', text: 'repeat at this interval' },
  taskFlag(
    '--cron <pattern>',
    'repeat by a cron pattern: 5 fields, 6 with leading seconds, or a macro like @daily (days support L, L-3, 15W and LW)',
  ),
  RRULE_OPTION,
  {
    flags: '--when <ids>',
    text: 'run each time all of these tasks have completed (comma-separated IDs)',
    many: true,
    commas: true,
  },
  { flags: '--any', text: 'with --when, run each time any one of the tasks has completed' },
  {
    flags: '--per <period>',
    text: 'with --when, pair the runs scheduled in the same period',
    choices: PERIODS,
  },
  {
    ...TZ_OPTION,
    text: 'time zone for --cron, --rrule and --per (default: UTC), and for times without an offset',
  },
  taskFlag('--first <when>', 'also run a recurring task once when it is first created'),
  ...CALENDAR_FLAGS,
  taskFlag('--start <time>', 'do not run before this time'),
  taskFlag('--end <time>', 'do not run after this time (a date includes the whole day)'),
  taskFlag('--max <n>', 'maximum number of occurrences'),
  {
    flags: '--jitter <duration>',
    text: 'spread load by delaying runs by at most this long (the delay is constant for each task; auto picks the least busy minute within an hour)',
  },
  taskFlag('--anchor <time>', 'reference time that --every intervals are aligned to'),
  taskFlag(
    '--from <mode>',
    'how --every is measured: phase keeps a fixed rate (default), completion counts from the end of the previous run',
  ),
  { flags: '--retry <n>', text: 'total number of attempts, or off for a single attempt (default: 5)' },
  taskFlag('--retry-kind <kind>', 'retry backoff strategy', 'retry.kind'),
  taskFlag('--retry-base <duration>', 'initial retry delay (default: 1s)', 'retry.base'),
  taskFlag('--retry-max-delay <duration>', 'maximum retry delay (default: 1h)', 'retry.maxDelay'),
  taskFlag('--timeout <duration>', 'time limit for each attempt (default: none)'),
  taskFlag('--on-failure <handler>', 'handler that runs after a permanent failure'),
  taskFlag('--guarantee <guarantee>', 'delivery guarantee'),
  taskFlag('--precision <precision>', 'start time precision: high is 100 ms, normal is 1 s, low is 10 s'),
  taskFlag('--priority <n>', 'priority from -100 to 100, where higher runs first'),
  taskFlag('--tenant <name>', 'tenant that the task belongs to (tenants are served round-robin)'),
  taskFlag('--in-order', "run this tenant's tasks for the handler one at a time, in order (FIFO)"),
  taskFlag('--label <label>', 'run only on nodes with this label or name'),
  taskFlag(
    '--on <hosts>',
    'all runs the task on every host that matches --label, and broadcast in every process',
  ),
  taskFlag(
    '--start-within <duration>',
    'mark a run as missed if it has not started this long after it was due',
  ),
  taskFlag('--done-by <time>', 'alert if a run will not finish by this time of day, such as 06:00'),
  taskFlag('--overlap <policy>', 'what to do when an occurrence is due before the previous run has finished'),
  taskFlag('--misfire <policy>', 'how to catch up on missed occurrences'),
  ...DST_OPTIONS,
  taskFlag('--tag <tag>', 'add a tag (repeatable)', 'tags'),
  {
    flags: '--meta <entry>',
    text: 'KEY=VALUE to store as context with the task (repeatable)',
    many: true,
  },
  taskFlag('--key <key>', 'idempotency key: tasks with the same handler and key are deduplicated'),
  taskFlag(
    '--key-ttl <duration>',
    'how long --key keeps preventing duplicates after the task finishes (default: 24h)',
  ),
  taskFlag(
    '--debounce <duration>',
    'wait this long before running, and restart the wait whenever the same --key is scheduled again',
  ),
  taskFlag(
    '--throttle <duration>',
    'run at most once per interval for the same --key, with the latest payload',
  ),
]
/** The flags of `schedule` that set an option which an update can change. An omitted flag has no default there. */
const CHANGE_OPTIONS: readonly OptionSpec[] = TASK_OPTIONS.filter(
  spec => longFlag(spec) !== '--file' && !isFixedOption(spec.sets?.path[0] ?? ''),
).map(spec => ({
  ...spec,
  text: spec.text.replace(/ \(default[^)]*\)/, '').replace('add a tag', 'replace the tags'),
}))

export const TASK_COMMANDS: readonly CommandSpec[] = [
  {
    name: 'schedule',
    also: ['add', 'create'],
    summary: 'schedule a one-shot or recurring task',
    details: `Without a schedule option, the task runs immediately. Reusing an --id replaces
that task's schedule. Repeating an identical definition with the same --id
changes nothing.

Write durations like 500ms, 10m, 1h30m or PT10M. Write times in ISO 8601 or
epoch milliseconds. A time without an offset uses --tz, or else this machine's
time zone.

An --rrule starts at --start, which also supplies the default time of day and
time zone. The rule may include DTSTART, RDATE and EXDATE, as in
\`FREQ=DAILY;BYHOUR=9 EXDATE:20301224\`.

Create calendars for --except and --only with \`carillon calendar set\`. When
--otherwise moves an occurrence off an excluded day, the time of day is
preserved. Check the result with \`carillon preview\`.`,
    words: [
      { name: 'name', text: 'name of the handler that runs the task', optional: true, completion: 'handler' },
    ],
    options: [
      ...TASK_OPTIONS,
      {
        flags: '--force',
        text: 'schedule the task even if no worker has its handler yet',
      },
      ...WAIT_OPTIONS,
      ...CONNECTION_OPTIONS,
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
    name: 'update',
    also: ['edit'],
    summary: 'change some options of a task, and keep all others',
    details: `The command never creates a task or an extra run. It rejects a finished, dead
or --in-order task. It also rejects a new time or payload for a one-shot task
that has started.

A time without an offset uses --tz, or else the task's time zone, or else this
machine's time zone.`,
    words: [TASK_ID_ARGUMENT],
    options: [
      ...CHANGE_OPTIONS,
      {
        flags: '--reset <option>',
        text: 'restore the default of a task option, such as timeout, tags or meta.region (repeatable)',
        many: true,
        commas: true,
      },
      {
        flags: '--if-unchanged <version>',
        text: 'fail if the task no longer has the version that `carillon show --json` has printed',
      },
      ...CONNECTION_OPTIONS,
    ],
    examples: [
      "carillon update nightly --cron '0 4 * * *'",
      'carillon update nightly --priority 5 --reset timeout',
    ],
    load: async () => (await import('../commands/update.ts')).update,
  },
  {
    name: 'ls',
    also: ['list', 'ps', 'tasks', 'jobs'],
    summary: 'list tasks, next due first',
    words: [],
    options: [
      DISPLAY_STATE_OPTION,
      ...FILTER_OPTIONS,
      QUEUE_STATE_OPTION,
      FAILURE_OPTION,
      { flags: '--key <key>', text: 'only the task with this idempotency key' },
      ...SEARCH_OPTIONS,
      LIMIT_OPTION,
      ...CONNECTION_OPTIONS,
    ],
    examples: [
      'carillon ls',
      'carillon ls --state dead',
      'carillon ls --where payload.customer=cust-5',
      'carillon ls --json | head -n 20',
    ],
    load: async () => (await import('../commands/ls.ts')).ls,
  },
  {
    name: 'export',
    summary: 'print tasks as JSON Lines for editing or copying',
    details: `Load the output on any node with \`carillon schedule --file\`. Each task retains
its state, such as paused, waiting in a workflow step, or dead. You can edit
the lines before loading them. Exporting does not stop the original tasks, so
a task can run in both places.

Finished tasks are exported only with --state. The export includes step
results, but no run history. It also includes the tasks' calendars, which are
created at the destination if they are missing.`,
    words: [],
    options: [
      TASK_STATE_OPTION,
      { flags: '--name <name>', text: 'only tasks of this handler', completion: 'handler' },
      { flags: '--tag <tag>', text: 'only tasks with this tag' },
      {
        flags: '--retained',
        text: 'only lost tasks that a node keeps because a range has different contents',
      },
      ...CONNECTION_OPTIONS,
    ],
    examples: ['carillon export --tag eu', 'carillon export | carillon schedule --file - --data ./other'],
    load: async () => (await import('../commands/export.ts')).exportTasks,
  },
  {
    name: 'show',
    also: ['get', 'describe', 'inspect', 'task'],
    summary: "show a task's schedule, policies, runs and last error",
    words: [TASK_OR_RUN_ID_ARGUMENT],
    options: [
      { flags: '-f, --follow', text: 'show a progress bar until the current or next run finishes' },
      ...CONNECTION_OPTIONS,
    ],
    examples: ['carillon show nightly', 'carillon show nightly --follow', 'carillon show nightly --json'],
    load: async () => (await import('../commands/show.ts')).show,
  },
  {
    name: 'cancel',
    also: ['rm', 'remove', 'delete', 'kill'],
    summary: 'cancel tasks or runs, aborting any that are in flight',
    words: [{ ...TASK_IDS_ARGUMENT, text: 'task IDs or run IDs', optional: true }],
    options: [...BULK_OPTIONS, ...CONNECTION_OPTIONS],
    examples: ['carillon cancel nightly', 'carillon cancel --all --tag old'],
    load: async () => (await import('../commands/change-tasks.ts')).cancel,
  },
  {
    name: 'pause',
    also: ['suspend', 'disable'],
    summary: 'pause tasks, so that no scheduled runs start',
    words: [{ ...TASK_IDS_ARGUMENT, optional: true }],
    options: [...BULK_OPTIONS, ...CONNECTION_OPTIONS],
    examples: ['carillon pause nightly', 'carillon pause --all --tenant acme'],
    load: async () => (await import('../commands/change-tasks.ts')).pause,
  },
  {
    name: 'resume',
    also: ['unpause', 'continue', 'enable'],
    summary: 'resume paused tasks',
    words: [{ ...TASK_IDS_ARGUMENT, optional: true }],
    options: [...BULK_OPTIONS, ...CONNECTION_OPTIONS],
    examples: ['carillon resume nightly', 'carillon resume --all --state paused'],
    load: async () => (await import('../commands/change-tasks.ts')).resume,
  },
  {
    name: 'trigger',
    also: ['run'],
    summary: 'run a task now',
    details: `A recurring or finished task gets an extra run. An unfinished one-off task
starts early, and runs only once.`,
    words: [TASK_IDS_ARGUMENT],
    options: [
      { flags: '--yes', text: 'has no effect, because the command asks no question' },
      ...WAIT_OPTIONS,
      ...CONNECTION_OPTIONS,
    ],
    examples: ['carillon trigger nightly', 'carillon trigger nightly --wait'],
    load: async () => (await import('../commands/change-tasks.ts')).trigger,
  },
  {
    name: 'backfill',
    summary: 'run a recurring task for a period in the past',
    details: `Occurrences run oldest first, alongside the normal schedule. They run even if
they already ran on schedule. Repeating the command does not run them again.
The backfill continues after the command exits.

A handler reads the time of the occurrence from run.scheduledAt. A shell
command reads it from $CARILLON_SCHEDULED_AT.

The task's calendars and skips still apply.`,
    words: [TASK_ID_ARGUMENT],
    options: [
      {
        flags: '--since <time>',
        text: "start of the period, in the task's time zone: 2030-01-24, monday, 7d (required)",
      },
      {
        flags: '--until <time>',
        text: 'end of the period, where a date includes the whole day (default: now)',
      },
      { flags: '--concurrency <n>', text: 'maximum number of concurrent runs (default: 1)' },
      { flags: '--key <key>', text: 'idempotency key: use a new key to repeat an earlier backfill' },
      { flags: '--dry-run', text: 'list the occurrences without running them' },
      ...WAIT_OPTIONS,
      ...CONNECTION_OPTIONS,
    ],
    examples: [
      'carillon backfill nightly --since 2026-12-01 --until 2026-12-07 --dry-run',
      'carillon backfill hourly --since 2d --concurrency 4 --wait',
    ],
    load: async () => (await import('../commands/backfill.ts')).backfill,
  },
  {
    name: 'send',
    summary: 'send a message to a waiting workflow',
    details: `Use \`carillon show ID\` to see which message a run is waiting for. A message
that arrives early is stored until the handler asks for it. With a task ID,
the message goes to the task's unfinished run, or else to its next run.`,
    words: [
      TASK_OR_RUN_ID_ARGUMENT,
      { name: 'name', text: 'name of the message, as in run.waitFor(name)' },
      { name: 'value', text: 'JSON value passed to the handler (default: null)', optional: true },
    ],
    options: CONNECTION_OPTIONS,
    examples: ['carillon ls --state waiting', `carillon send order-17 approved '{"by":"ann"}'`],
    load: async () => (await import('../commands/change-tasks.ts')).send,
  },
  {
    name: 'preview',
    also: ['next'],
    summary: 'show the next occurrences of a schedule',
    details: `The output marks daylight saving transitions, and occurrences that a calendar
or skip removes. A running node is needed only to preview an existing task or
to use calendars.`,
    words: [
      {
        name: 'pattern',
        text: 'quoted cron pattern, quoted iCalendar rule, or task ID',
        optional: true,
        completion: 'task',
      },
    ],
    options: [
      { flags: '--every <duration>', text: 'preview this interval' },
      taskFlag('--cron <pattern>', 'preview this cron pattern'),
      RRULE_OPTION,
      taskFlag('--start <time>', 'start time of the schedule or rule'),
      ...CALENDAR_FLAGS,
      { flags: '--id <id>', text: 'preview the schedule of this task', completion: 'task' },
      { ...TZ_OPTION, text: 'time zone of the pattern (default: UTC)' },
      {
        flags: '--from <time>',
        text: 'start the preview at this time: 2030-03-30, yesterday, 24h (default: now)',
      },
      { flags: '--count <n>', text: 'number of occurrences to show (default: 5)' },
      ...DST_OPTIONS,
      ...CONNECTION_OPTIONS,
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
    summary: 'import the lines of a crontab as tasks',
    details: `A line is identified by its user and command. Importing the file again adds
new lines and updates changed schedules. Tasks whose lines were deleted remain
unless you pass --prune. If the file looks truncated, or --prune would remove
more than half of its tasks, the import requires --force.

Lines that cannot be imported are reported, and their existing tasks remain.
These lines make the command fail only with --strict.

Start the node with \`carillon up --commands\` to allow the commands. A
standalone node started with only --crontab rejects commands that are not in
its own crontab. In a mesh, a command waits for a process that allows it.`,
    words: [{ name: 'file', text: 'crontab file (- for stdin)', completion: 'file' }],
    options: [
      { flags: '--dry-run', text: 'show the planned changes without applying them' },
      { flags: '--prune', text: 'remove previously imported tasks that are no longer in the file' },
      {
        flags: '--force',
        text: 'import even if the file is empty, truncated or much shorter than before',
      },
      { flags: '--name <name>', text: 'name of the import (default: name of the file)' },
      { ...TZ_OPTION, text: "time zone for lines before any CRON_TZ (default: this machine's zone)" },
      CRONTAB_FORMAT_OPTION,
      { flags: '--strict', text: 'exit with code 1 if a line cannot be imported' },
      ...CONNECTION_OPTIONS,
    ],
    examples: [
      'carillon import crontab /etc/crontab --dry-run',
      'crontab -l | carillon import crontab - --name mine --prune',
    ],
    load: async () => (await import('../crontab/import.ts')).importCrontab,
  },
]
