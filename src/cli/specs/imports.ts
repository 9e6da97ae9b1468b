/** Specs of the commands that import from other schedulers. `import crontab` is in tasks.ts. */

import type { OptionSpec } from '../flags.ts'
import type { Importer } from '../imports/reading.ts'
import type { Action, CommandSpec } from './command.ts'
import { CONNECTION_OPTIONS, TZ_OPTION } from './options.ts'

const SHARED_IMPORT_OPTIONS: readonly OptionSpec[] = [
  { flags: '--dry-run', text: 'show the planned tasks and any unsupported settings without importing' },
  {
    flags: '--paused',
    text: 'create new tasks paused, so that you can stop the old scheduler before resuming them',
  },
  {
    flags: '--name <name>',
    text: "prefix for task IDs, also used in the tag import:NAME (default: the source's name)",
  },
  { flags: '--strict', text: 'import nothing and exit with code 1 if any setting cannot be converted' },
  ...CONNECTION_OPTIONS,
]
const MACHINE_TZ_OPTION: OptionSpec = {
  ...TZ_OPTION,
  text: "time zone for schedules that specify none (default: this machine's zone)",
}
const SCHEDULES_ONLY_OPTION: OptionSpec = {
  flags: '--schedules-only',
  text: 'import only recurring schedules, not waiting jobs',
}
const QUEUE_OPTION: OptionSpec = {
  flags: '--queue <name>',
  text: 'import only this queue (repeatable)',
  many: true,
}
const FILES_ARGUMENT = { name: 'files', completion: 'file', many: true } as const

async function loadImportAction(source: string, importer: Importer): Promise<Action> {
  return (await import('../imports/import.ts')).importCommand(source, importer)
}

export const IMPORT_COMMANDS: readonly CommandSpec[] = [
  {
    name: 'import kubernetes',
    also: ['import k8s'],
    summary: 'import Kubernetes CronJobs',
    details: `Each CronJob becomes a shell command that runs its containers. Start the node
with \`carillon up --commands\` to allow shell commands. Secret values are not
copied.`,
    words: [{ ...FILES_ARGUMENT, text: 'YAML or JSON manifests (- for stdin)' }],
    options: [
      { ...TZ_OPTION, text: 'time zone for CronJobs without a timeZone (default: UTC)' },
      {
        flags: '--runtime <program>',
        text: 'container runtime (default: docker)',
        choices: ['docker', 'podman'],
      },
      ...SHARED_IMPORT_OPTIONS,
    ],
    examples: [
      'carillon import kubernetes jobs/*.yaml --dry-run',
      'kubectl get cronjobs -A -o yaml | carillon import kubernetes - --paused',
    ],
    load: async () =>
      loadImportAction('kubernetes', (await import('../imports/kubernetes.ts')).readKubernetes),
  },
  {
    name: 'import eventbridge',
    summary: 'import Amazon EventBridge schedules and rules',
    details: `Each task calls a handler named after the EventBridge target, with the
target's input as its payload. Also pass any files that define variables. The
command does not contact AWS.`,
    words: [
      {
        ...FILES_ARGUMENT,
        text: 'Terraform, CloudFormation, SAM, serverless.yml or AWS CLI JSON files (- for stdin)',
      },
    ],
    options: SHARED_IMPORT_OPTIONS,
    examples: [
      'carillon import eventbridge *.tf prod.tfvars --dry-run',
      'aws events list-rules | carillon import eventbridge -',
    ],
    load: async () =>
      loadImportAction('eventbridge', (await import('../imports/eventbridge.ts')).readEventBridge),
  },
  {
    name: 'import systemd',
    summary: 'import systemd timers',
    details: `The command also reads the service unit and drop-ins in the timer's directory.
Each task runs the service's commands as the node's user. Start the node with
\`carillon up --commands\` to allow shell commands.`,
    words: [{ ...FILES_ARGUMENT, text: 'timer units, plus any services or drop-ins in other directories' }],
    options: [
      MACHINE_TZ_OPTION,
      {
        flags: '--systemctl',
        text: 'run each service through systemctl, which preserves its user and sandbox',
      },
      ...SHARED_IMPORT_OPTIONS,
    ],
    examples: ['carillon import systemd /etc/systemd/system/*.timer --dry-run'],
    load: async () => loadImportAction('systemd', (await import('../imports/systemd.ts')).readSystemd),
  },
  {
    name: 'import bullmq',
    summary: 'import BullMQ job schedulers and waiting jobs',
    details: `Stop the BullMQ workers first. The import needs the redis package and does not
modify Redis.`,
    words: [{ name: 'url', text: 'Redis URL, like redis://HOST:6379' }],
    options: [
      { flags: '--prefix <prefix>', text: 'BullMQ key prefix (default: bull)' },
      ...[QUEUE_OPTION, SCHEDULES_ONLY_OPTION, MACHINE_TZ_OPTION, ...SHARED_IMPORT_OPTIONS],
    ],
    examples: ['carillon import bullmq "$REDIS_URL" --queue mail --dry-run'],
    load: async () => loadImportAction('bullmq', (await import('../imports/bullmq.ts')).readBullmq),
  },
  {
    name: 'import pg-boss',
    summary: 'import pg-boss schedules and waiting jobs',
    details: `Stop the pg-boss workers first. The import needs the pg package and does not
modify the database.`,
    words: [{ name: 'url', text: 'database URL, like postgres://USER@HOST/DATABASE' }],
    options: [
      { flags: '--schema <name>', text: 'schema of the pg-boss tables (default: pgboss)' },
      QUEUE_OPTION,
      SCHEDULES_ONLY_OPTION,
      ...SHARED_IMPORT_OPTIONS,
    ],
    examples: ['carillon import pg-boss "$DATABASE_URL" --dry-run'],
    load: async () => loadImportAction('pg-boss', (await import('../imports/pg-boss.ts')).readPgBoss),
  },
  {
    name: 'import graphile-worker',
    summary: 'import a Graphile Worker crontab and waiting jobs',
    details: `Stop Graphile Worker first. Importing jobs needs the pg package and does not
modify the database.`,
    words: [{ ...FILES_ARGUMENT, name: 'sources', text: 'crontab file, database URL, or both' }],
    options: [
      { flags: '--schema <name>', text: 'schema of the Graphile Worker tables (default: graphile_worker)' },
      ...SHARED_IMPORT_OPTIONS,
    ],
    examples: ['carillon import graphile-worker crontab "$DATABASE_URL" --dry-run'],
    load: async () =>
      loadImportAction('graphile-worker', (await import('../imports/graphile-worker.ts')).readGraphileWorker),
  },
  {
    name: 'import agenda',
    summary: 'import Agenda jobs',
    details: `Stop Agenda, export its jobs collection with mongoexport, and pass the export
to this command.`,
    words: [{ ...FILES_ARGUMENT, text: 'output of mongoexport (- for stdin)' }],
    options: [SCHEDULES_ONLY_OPTION, MACHINE_TZ_OPTION, ...SHARED_IMPORT_OPTIONS],
    examples: ['mongoexport --db agenda --collection agendaJobs | carillon import agenda - --dry-run'],
    load: async () => loadImportAction('agenda', (await import('../imports/agenda.ts')).readAgenda),
  },
]
