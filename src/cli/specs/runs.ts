/** The commands that tell what ran, what runs and what failed, and retry it. */

import { EVENT_TYPES } from '../../wire/events.ts'
import { RUN_STATE } from '../states.ts'
import type { CommandSpec } from './command.ts'
import { LIMIT, NODE, TASK_OR_RUN, TASKS, WAIT } from './options.ts'

export const RUN_COMMANDS: readonly CommandSpec[] = [
  {
    name: 'runs',
    also: ['history', 'top --state=running'],
    summary: 'list the runs of a task, or what ended or runs in the whole mesh',
    details: `Without an id it lists ended runs of all tasks, newest first; all that is given has to fit.
--since and --until take an instant, how long ago, today or yesterday. --state running lists
what runs right now instead, the longest first: since when, where, and at which attempt;
queued, retrying and waiting list what has not ended either.`,
    words: [{ ...TASK_OR_RUN, optional: true }],
    options: [
      { flags: '--since <instant>', text: 'ended since then: 22:00, yesterday, 24h, 2030-01-31T09:00' },
      { flags: '--until <instant>', text: 'ended before that' },
      RUN_STATE,
      { flags: '--name <name>', text: 'only runs of this handler', completion: 'handler' },
      { flags: '--tag <tag>', text: 'only of tasks with this tag' },
      { flags: '--key <key>', text: 'only of the task with this idempotency key' },
      { flags: '--node <node>', text: 'only what this node ran: its name, or the end of it' },
      { flags: '--counts', text: 'how many ended, by handler and hour' },
      LIMIT,
      ...NODE,
    ],
    examples: [
      'carillon runs --since yesterday --state failed',
      'carillon runs --state running',
      'carillon runs --since 7d --counts',
      'carillon runs nightly --limit 5',
      'carillon runs nightly --state failed --json | jq -r .[].id | xargs carillon retry',
    ],
    load: async () => (await import('../commands/runs.ts')).runs,
  },
  {
    name: 'explain',
    also: ['why'],
    summary: 'say why a task ran, or why it did not, or will not',
    details: `Any instant will do, past or to come: an ISO 8601 time, in this machine's zone if it has no
offset, or epoch milliseconds. Without one it is about the latest run, or the next.`,
    words: [{ name: 'id', text: 'a task, TASK@INSTANT, or a run', completion: 'task' }],
    options: NODE,
    examples: [
      'carillon explain nightly',
      'carillon explain nightly@2030-01-31T02:30',
      'carillon explain nightly --json',
    ],
    load: async () => (await import('../commands/explain.ts')).explain,
  },
  {
    name: 'logs',
    also: ['tail --follow'],
    summary: 'print what run.log() wrote, or what a shell command printed',
    details: `Of a task it is about the latest ten runs. What a command printed comes when it
has ended, stdout first.`,
    words: [TASK_OR_RUN],
    options: [
      { flags: '-f, --follow', text: 'go on until the task has ended' },
      { flags: '-n, --lines <n>', text: 'of what there is only the last lines' },
      { flags: '--since <instant>', text: 'only lines since then: 22:00, yesterday, 24h' },
      ...NODE,
    ],
    examples: ['carillon logs nightly', 'carillon logs nightly --since 22:00', 'carillon tail nightly'],
    load: async () => (await import('../commands/logs.ts')).logs,
  },
  {
    name: 'watch',
    also: ['events'],
    summary: 'print what happens in the whole mesh, as it happens',
    details: `It goes on until a signal. Where there is too much to print, a line says how much is missing.`,
    words: [],
    options: [
      {
        flags: '--type <type>',
        text: `only events of that type: ${EVENT_TYPES.join(', ')}`,
        choices: EVENT_TYPES,
        many: true,
      },
      { flags: '--name <name>', text: 'only of that handler' },
      { flags: '--tag <tag>', text: 'only of tasks with that tag' },
      ...NODE,
    ],
    examples: ['carillon watch', 'carillon watch --type run --type failing --name nightly'],
    load: async () => (await import('../commands/watch.ts')).watch,
  },
  {
    name: 'failures',
    also: ['errors'],
    summary: 'list what failed for good, by its errors',
    details: 'Runs that were driven again are not in it, whatever came of that.',
    words: [],
    options: [
      { flags: '--since <instant>', text: 'ended since then: 22:00, yesterday, 24h, 2030-01-31T09:00' },
      { flags: '--name <name>', text: 'only tasks of this handler', completion: 'handler' },
      { flags: '--tag <tag>', text: 'only tasks with this tag' },
      ...NODE,
    ],
    examples: ['carillon failures', 'carillon failures --since yesterday --name email.send'],
    load: async () => (await import('../commands/runs.ts')).failures,
  },
  {
    name: 'steps',
    summary: 'list all steps of a run, and how it goes on',
    words: [TASK_OR_RUN],
    options: NODE,
    examples: ['carillon steps order-17'],
    load: async () => (await import('../commands/show.ts')).steps,
  },
  {
    name: 'check',
    summary: 'tell what new handlers would make of the open runs, before a deploy',
    details: `Each handler is entered with the kept steps of each open run, and stopped at the first
new one. No step is done, and outside of steps nothing can be written, connected or
started. The exit code is 1 if a run would be held or fail.`,
    words: [{ name: 'handlers', text: 'a file of handlers, as for `carillon up`', completion: 'file' }],
    options: [
      {
        flags: '--file <path>',
        text: 'the runs of this output of `carillon export`, not of a node',
        completion: 'file',
      },
      { flags: '--name <name>', text: 'only runs of this handler', completion: 'handler' },
      { flags: '--app', text: 'the file starts an application: check the handlers that it registers' },
      {
        flags: '--with-effects',
        text: 'let the handlers write, connect and start programs outside of steps',
      },
      ...NODE,
    ],
    examples: [
      'carillon check handlers.ts',
      'carillon check handlers.ts --file tasks.ndjson',
      'carillon check dist/main.js --app',
    ],
    load: async () => (await import('../commands/check.ts')).check,
  },
  {
    name: 'retry',
    also: ['rerun'],
    summary: 'start failed or held runs again',
    details: `Of a recurring task its latest run is meant, if that has failed: earlier ones go by the
id of the run, for as long as failed runs are kept (30 days, unless a node or task says otherwise).

With another payload too, the steps that a run has done stay done. A handler without steps
begins a new run, whose idempotency key is another one.

Many tasks can be edited at once by \`carillon export --state dead\`, whose lines
\`carillon schedule --file\` takes again.`,
    words: [{ ...TASKS, text: 'ids of tasks (the latest failed run) or of runs', optional: true }],
    options: [
      { flags: '--payload <json>', text: 'run one-shots with this payload instead of theirs' },
      { flags: '--merge <json>', text: 'change these fields of their payloads; null removes one (RFC 7396)' },
      {
        flags: '--from <step>',
        text: 'do this kept step again, and all after it; `carillon steps` names them',
      },
      { flags: '--as-it-is', text: 'go on without the kept steps that the handler no longer asks for' },
      { flags: '--dry-run', text: 'only tell which steps would be kept, and which done again' },
      { flags: '--failure <id>', text: 'all that failed for good by an error of `carillon failures`' },
      {
        flags: '--all',
        text: 'all that failed for good; with --as-it-is all that do not fit their handlers',
      },
      { flags: '--name <name>', text: 'of those, only tasks of this handler', completion: 'handler' },
      { flags: '--tag <tag>', text: 'of those, only tasks with this tag' },
      ...WAIT,
      ...NODE,
    ],
    examples: [
      'carillon retry order-17 --wait',
      `carillon retry order-17 --payload '{"to":"a@example.com"}'`,
      'carillon retry order-17 --from charge --dry-run',
      'carillon retry --all --name email.send',
      `carillon retry --failure 108fc39715f2 --merge '{"region":"eu"}'`,
    ],
    load: async () => (await import('../commands/change-tasks.ts')).retry,
  },
]
