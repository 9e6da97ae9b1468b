/** Specs of the commands that inspect and retry runs. */

import { EVENT_TYPES } from '../../model/wire/events.ts'
import { RUN_STATE_OPTION, TASK_STATE_OPTION } from '../states.ts'
import { BULK_START_OPTIONS } from './bulk.ts'
import type { CommandSpec } from './command.ts'
import {
  CONNECTION_OPTIONS,
  LIMIT_OPTION,
  SEARCH_OPTIONS,
  TASK_IDS_ARGUMENT,
  TASK_OR_RUN_ID_ARGUMENT,
  tenantOption,
  WAIT_OPTIONS,
} from './options.ts'

export const RUN_COMMANDS: readonly CommandSpec[] = [
  {
    name: 'runs',
    also: ['history', 'top --state=running'],
    summary: 'list run history or in-flight runs',
    details: `With an ID, the command lists the runs of that task. Otherwise it lists the
finished runs of all tasks, newest first. A run must match every filter.

--state running lists in-flight runs, longest-running first, with their start
time, node and attempt. Use queued, retrying or waiting to list other
unfinished runs.`,
    words: [{ ...TASK_OR_RUN_ID_ARGUMENT, optional: true }],
    options: [
      {
        flags: '--since <time>',
        text: 'only runs that finished since this time: 22:00, yesterday, 24h, 2030-01-31T09:00',
      },
      { flags: '--until <time>', text: 'only runs that finished before this time' },
      RUN_STATE_OPTION,
      { flags: '--name <name>', text: 'only runs of this handler', completion: 'handler' },
      { flags: '--tag <tag>', text: 'only runs of tasks with this tag' },
      { flags: '--key <key>', text: 'only runs of the task with this idempotency key' },
      { flags: '--node <node>', text: 'only runs on this node (full name or suffix)' },
      ...SEARCH_OPTIONS,
      { flags: '--counts', text: 'count finished runs by handler and hour' },
      LIMIT_OPTION,
      ...CONNECTION_OPTIONS,
    ],
    examples: [
      'carillon runs --since yesterday --state failed',
      'carillon runs --state running',
      'carillon runs --where payload.customer=cust-5',
      'carillon runs --since 7d --counts',
      'carillon runs nightly --limit 5',
      'carillon runs nightly --state failed --json | jq -r .[].id | xargs carillon retry',
    ],
    load: async () => (await import('../commands/runs.ts')).runs,
  },
  {
    name: 'explain',
    also: ['why'],
    summary: 'explain why a task did or did not run',
    details: `By default, the command explains the task's latest or next run. Use TASK@TIME
to ask about any past or future time, in ISO 8601 or epoch milliseconds. A
time without an offset uses this machine's time zone.`,
    words: [{ name: 'id', text: 'task ID, TASK@TIME, or run ID', completion: 'task' }],
    options: CONNECTION_OPTIONS,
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
    summary: 'print run.log() messages and shell command output',
    details: `For a task ID, the command prints the logs of the latest ten runs. The output
of a shell command appears after the command exits, with stdout before stderr.`,
    words: [TASK_OR_RUN_ID_ARGUMENT],
    options: [
      { flags: '-f, --follow', text: 'keep printing new lines until the task finishes' },
      { flags: '-n, --lines <n>', text: 'print only the last n existing lines' },
      { flags: '--since <time>', text: 'only lines since this time: 22:00, yesterday, 24h' },
      ...CONNECTION_OPTIONS,
    ],
    examples: ['carillon logs nightly', 'carillon logs nightly --since 22:00', 'carillon tail nightly'],
    load: async () => (await import('../commands/logs.ts')).logs,
  },
  {
    name: 'audit',
    summary: 'list who paused, cancelled, retried or changed what',
    details: `The command lists the latest 100 changes made in application code or through
the CLI, the dashboard or the HTTP API. With --json, it prints all changes, one
per line.`,
    words: [{ ...TASK_OR_RUN_ID_ARGUMENT, text: 'task ID or key', optional: true }],
    options: [
      { flags: '--by <name>', text: 'only changes by this access key or user, or app: for code' },
      { flags: '--action <action>', text: 'only this action, such as pause or cancel' },
      { flags: '--since <time>', text: 'only changes since this time: 22:00, yesterday, 24h' },
      { flags: '--until <time>', text: 'only changes before this time' },
      LIMIT_OPTION,
      ...CONNECTION_OPTIONS,
    ],
    examples: ['carillon audit nightly', 'carillon audit --by ann --since 24h'],
    load: async () => (await import('../commands/audit.ts')).audit,
  },
  {
    name: 'watch',
    also: ['events'],
    summary: 'stream live events from all nodes',
    details: `Press Ctrl-C to stop. If events arrive too fast to print, the command reports
how many were dropped.`,
    words: [],
    options: [
      {
        flags: '--type <type>',
        text: 'only events of this type (repeatable)',
        choices: EVENT_TYPES,
        many: true,
      },
      { flags: '--name <name>', text: 'only events of this handler' },
      { flags: '--tag <tag>', text: 'only events of tasks with this tag' },
      ...CONNECTION_OPTIONS,
    ],
    examples: ['carillon watch', 'carillon watch --type run --type failing --name nightly'],
    load: async () => (await import('../commands/watch.ts')).watch,
  },
  {
    name: 'failures',
    also: ['errors'],
    summary: 'list permanently failed runs, grouped by error',
    details: `Runs that were already retried manually are not listed, regardless of the
retry's outcome.`,
    words: [],
    options: [
      {
        flags: '--since <time>',
        text: 'only runs that failed since this time: 22:00, yesterday, 24h, 2030-01-31T09:00',
      },
      { flags: '--name <name>', text: 'only tasks of this handler', completion: 'handler' },
      { flags: '--tag <tag>', text: 'only tasks with this tag' },
      ...CONNECTION_OPTIONS,
    ],
    examples: ['carillon failures', 'carillon failures --since yesterday --name email.send'],
    load: async () => (await import('../commands/runs.ts')).failures,
  },
  {
    name: 'steps',
    summary: 'list the steps of a workflow run',
    words: [TASK_OR_RUN_ID_ARGUMENT],
    options: CONNECTION_OPTIONS,
    examples: ['carillon steps order-17'],
    load: async () => (await import('../commands/show.ts')).steps,
  },
  {
    name: 'check',
    summary: 'test new handler code against unfinished workflows before a deploy',
    details: `The command replays the stored steps of each unfinished run through the new
handler and stops at the first new step. No step is executed. Code outside
steps cannot write files, open connections or start processes.

The exit code is 1 if a run would fail, or would be blocked because its stored
steps no longer match the handler.`,
    words: [{ name: 'handlers', text: 'handlers file, as for `carillon up`', completion: 'file' }],
    options: [
      {
        flags: '--file <path>',
        text: 'read the runs from a `carillon export` file instead of a node',
        completion: 'file',
      },
      { flags: '--name <name>', text: 'only runs of this handler', completion: 'handler' },
      {
        flags: '--app',
        text: 'treat the file as an application entry point and check the handlers that it registers',
      },
      {
        flags: '--with-effects',
        text: 'allow the handlers being checked to write files, open connections and start processes',
      },
      ...CONNECTION_OPTIONS,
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
    summary: 'retry failed runs or blocked workflows',
    details: `For a recurring task, a task ID selects the most recent failed run. Use
a run ID to retry an earlier run. Failed runs are retained for 30 days by
default.

Completed workflow steps are not repeated, even if you change the payload. For
a handler without steps, changing the payload starts a new run with a
different idempotency key.

To edit many failed tasks, run \`carillon export --state dead\`, edit the output
and load it with \`carillon schedule --file\`.`,
    words: [
      { ...TASK_IDS_ARGUMENT, text: 'run IDs, or task IDs to retry the latest failed run', optional: true },
    ],
    options: [
      { flags: '--payload <json>', text: 'replace the payload (one-shot tasks only)' },
      {
        flags: '--merge <json>',
        text: 'merge these fields into the payload, where null removes a field (RFC 7396)',
      },
      {
        flags: '--from <step>',
        text: 'repeat this step and all later steps (see `carillon steps` for names)',
      },
      {
        flags: '--ignore-step-changes',
        text: 'continue a workflow, ignoring stored steps that the handler no longer calls',
      },
      {
        flags: '--dry-run',
        text: 'show which steps would be reused or repeated, or count the matching tasks, without retrying',
      },
      { flags: '--failure <id>', text: 'retry all tasks in this error group from `carillon failures`' },
      {
        flags: '--all',
        text: 'retry all permanently failed tasks (with --ignore-step-changes: all workflows stopped by a code change)',
      },
      {
        flags: '--name <name>',
        text: 'limit --all or --failure to tasks of this handler',
        completion: 'handler',
      },
      { flags: '--tag <tag>', text: 'limit --all or --failure to tasks with this tag' },
      tenantOption('limit --all or --failure to tasks for this tenant'),
      TASK_STATE_OPTION,
      ...BULK_START_OPTIONS,
      ...WAIT_OPTIONS,
      ...CONNECTION_OPTIONS,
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
