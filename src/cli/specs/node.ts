/** Specs of the commands for node health, backups, access keys, alerts and shell completion. */

import { ROLES } from '../../api/contracts/access.ts'
import { ALERT_KINDS } from '../../model/task/monitoring/alert.ts'
import type { CommandSpec } from './command.ts'
import { CONNECTION_OPTIONS } from './options.ts'

export const NODE_COMMANDS: readonly CommandSpec[] = [
  {
    name: 'status',
    also: ['info', 'health'],
    summary: "show the node's health and statistics",
    words: [],
    options: CONNECTION_OPTIONS,
    examples: ['carillon status', 'carillon status --url http://127.0.0.1:7410'],
    load: async () => (await import('../commands/status.ts')).status,
  },
  {
    name: 'queues',
    summary: 'count the tasks of each handler by state',
    details: `The counts cover the whole mesh. OLDEST is the age of the oldest queued task.
IN/S and OUT/S are the runs that entered and left the queue per second during
the last minute. DRAIN is the estimated time until no task is queued. LIMIT is
the concurrency limit. Paused queues are listed below the table.

If a node is unreachable, the command warns that the counts are partial.`,
    words: [],
    options: CONNECTION_OPTIONS,
    examples: ['carillon queues', 'carillon queues --json'],
    load: async () => (await import('../commands/queues.ts')).queues,
  },
  {
    name: 'doctor',
    summary: 'diagnose problems with a node and suggest fixes',
    details: `The command checks the machine, the data directory, the node and its mesh. If
the node is stopped, the command verifies the data directory without changing
any task. A node that starts during this check waits for it to finish.

To test whether ports are free, pass the --http, --listen and --monitor values
that you plan to give to \`carillon up\`. With --url, --join or --store, the
command queries that node and skips the data directory.

The exit code is 1 if a check fails. Warnings do not affect the exit code.`,
    words: [],
    options: [
      { flags: '--http <address>', text: 'HOST:PORT to test for the HTTP API (default: 127.0.0.1:7410)' },
      { flags: '--listen <address>', text: 'HOST:PORT to test for mesh connections' },
      { flags: '--monitor <address>', text: 'HOST:PORT to test for metrics and health checks' },
      ...CONNECTION_OPTIONS,
    ],
    examples: ['carillon doctor', 'carillon doctor --data /var/lib/carillon --listen 10.0.0.1:7400 --json'],
    load: async () => (await import('../doctor/doctor.ts')).doctor,
  },
  {
    name: 'backup',
    summary: 'save all tasks, calendars and run history to a file',
    details: `The backup is a consistent snapshot of the tasks of a running node or mesh,
including their workflow steps. The command warns if it cannot guarantee
consistency. The file includes a checksum and appears under its final name
only when it is complete and synced to disk.

The file is readable only by its owner. The backup of an encrypted node is
encrypted with that node's key. Alerts and access keys are not backed up,
because they contain secrets.`,
    words: [{ name: 'file', text: 'backup file to write (- for stdout)', completion: 'file' }],
    options: [{ flags: '--without-history', text: 'omit the run history' }, ...CONNECTION_OPTIONS],
    examples: ['carillon backup monday.carillon', 'carillon backup - | gzip > monday.carillon.gz'],
    load: async () => (await import('../backup/backup.ts')).backup,
  },
  {
    name: 'restore',
    summary: 'restore a backup into a running node or mesh',
    details: `The command verifies the whole file before changing anything. If any tasks
would run immediately, it lists them and requires --yes. The destination can
have any number of nodes.

Existing tasks are not overwritten, so you can safely repeat an interrupted
restore. No runs start while tasks are being restored. A freeze that you set
with \`carillon freeze\` stays in effect.`,
    words: [{ name: 'file', text: 'backup file to read (- for stdin)', completion: 'file' }],
    options: [
      { flags: '--dry-run', text: 'show which tasks would be restored and run, without changing anything' },
      { flags: '--yes', text: 'restore even if some tasks would run immediately' },
      { flags: '--without-history', text: 'do not restore the run history' },
      {
        flags: '--encryption-keys <file>',
        text: 'decrypt the backup with a key in this file (or put the keys in CARILLON_ENCRYPTION_KEYS)',
        completion: 'file',
      },
      ...CONNECTION_OPTIONS,
    ],
    examples: ['carillon restore monday.carillon --dry-run', 'carillon restore monday.carillon --yes'],
    load: async () => (await import('../backup/restore.ts')).restore,
  },
  {
    name: 'keys add',
    also: ['keys create'],
    summary: 'create and print an access key for the HTTP API',
    details: `The key works on every node of the mesh. Save it now, because it cannot be
shown again.

The viewer role is read-only. The worker role can also schedule, trigger and
cancel tasks. The operator role can also pause, resume and retry tasks. The
admin role has full access.`,
    words: [{ name: 'name', text: 'name that identifies the key in lists and logs' }],
    options: [
      { flags: '--role <role>', text: 'role of the key (default: viewer)', choices: ROLES },
      { flags: '--ttl <duration>', text: 'how long the key is valid (default: until revoked)' },
      ...CONNECTION_OPTIONS,
    ],
    examples: ['carillon keys add grafana --role viewer', 'carillon keys add ci --role worker --ttl 90d'],
    load: async () => (await import('../commands/access-keys.ts')).add,
  },
  {
    name: 'keys ls',
    also: ['keys list'],
    summary: 'list access keys',
    words: [],
    options: CONNECTION_OPTIONS,
    examples: ['carillon keys ls', 'carillon keys ls --json'],
    load: async () => (await import('../commands/access-keys.ts')).ls,
  },
  {
    name: 'keys revoke',
    also: ['keys rm', 'keys remove', 'keys delete'],
    summary: 'revoke access keys',
    words: [{ name: 'names', text: 'names of the keys to revoke', many: true }],
    options: CONNECTION_OPTIONS,
    examples: ['carillon keys revoke ci'],
    load: async () => (await import('../commands/access-keys.ts')).revoke,
  },
  {
    name: 'alert set',
    also: ['alert add', 'alert create'],
    summary: 'create or replace an alert that calls a webhook or command',
    details: `Alerts cover failed runs, late runs, runs that never started, a growing number
of dead (permanently failed) tasks, clock skew, missing replicas, low disk
space, expiring calendars, and occurrences missed during a full outage. Only
one node of the mesh sends each notification.

A webhook receives a JSON POST with the fields text, kind, subject, alert, at
and host. A command receives the same fields as environment variables, such as
CARILLON_ALERT_TEXT and CARILLON_ALERT_KIND. Some node must allow the command
with \`carillon up --commands\`.`,
    words: [{ name: 'name', text: 'name of the alert' }],
    options: [
      { flags: '--to <url>', text: 'webhook URL' },
      { flags: '--command <command>', text: 'shell command to run instead of a webhook' },
      {
        flags: '--on <kind>',
        text: 'kind of problem to report (repeatable, default: all)',
        many: true,
        choices: ALERT_KINDS,
      },
      {
        flags: '--name <name>',
        text: 'report only runs of this handler (repeatable)',
        many: true,
        completion: 'handler',
      },
      { flags: '--late <duration>', text: 'alert when a run starts more than this late (default: 1m)' },
      {
        flags: '--never-ran <duration>',
        text: 'alert when a due run has not started after this long (default: 5m)',
      },
      { flags: '--dead <n>', text: 'alert when this many more tasks have failed permanently (default: 10)' },
      { flags: '--skew <duration>', text: 'alert when node clocks differ by this much (default: 1s)' },
      { flags: '--free <bytes>', text: 'alert when free disk space falls below this (default: 1073741824)' },
      {
        flags: '--repeat-interval <duration>',
        text: 'minimum time between notifications of the same problem (default: 1h)',
      },
      ...CONNECTION_OPTIONS,
    ],
    examples: [
      'carillon alert set ops --to https://hooks.example.com/T0/B0',
      "carillon alert set night --on failed --on never-ran --command 'mail -s carillon ops@example.com'",
    ],
    load: async () => (await import('../commands/alerts.ts')).setAlert,
  },
  {
    name: 'alert ls',
    also: ['alert list'],
    summary: 'list the alerts',
    words: [],
    options: CONNECTION_OPTIONS,
    examples: ['carillon alert ls'],
    load: async () => (await import('../commands/alerts.ts')).listAlerts,
  },
  {
    name: 'alert test',
    summary: 'send a test notification',
    words: [{ name: 'name', text: 'name of the alert' }],
    options: CONNECTION_OPTIONS,
    examples: ['carillon alert test ops'],
    load: async () => (await import('../commands/alerts.ts')).testAlert,
  },
  {
    name: 'alert remove',
    also: ['alert rm', 'alert delete'],
    summary: 'remove an alert',
    words: [{ name: 'name', text: 'name of the alert' }],
    options: CONNECTION_OPTIONS,
    examples: ['carillon alert remove ops'],
    load: async () => (await import('../commands/alerts.ts')).removeAlert,
  },
  {
    name: 'completion',
    summary: 'print a shell completion script',
    details: `bash   carillon completion bash > ~/.local/share/bash-completion/completions/carillon
zsh    carillon completion zsh > "\${fpath[1]}/_carillon"
fish   carillon completion fish > ~/.config/fish/completions/carillon.fish

Then start a new shell. Task ids and handler names come from the running node.`,
    words: [{ name: 'shell', text: 'shell to generate the script for', choices: ['bash', 'zsh', 'fish'] }],
    options: [],
    examples: ['carillon completion bash', 'source <(carillon completion bash)'],
    load: async () => (await import('../commands/completion.ts')).completion,
  },
]
