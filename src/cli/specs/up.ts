/** The spec of `carillon up`, which starts a node or a worker. */

import { NODE_SCHEMA } from '../../api/options/options.ts'
import type { CommandSpec } from './command.ts'
import {
  CRONTAB_FORMAT_OPTION,
  createFlagFactory,
  DATA_DIR_OPTION,
  JSON_OPTION,
  TZ_OPTION,
} from './options.ts'

const nodeFlag = createFlagFactory(NODE_SCHEMA)

export const UP_COMMANDS: readonly CommandSpec[] = [
  {
    name: 'up',
    also: ['serve', 'server'],
    summary: 'start a node that runs handlers and crontabs',
    details: `Handlers: A TypeScript or JavaScript file exports named functions,
\`export default { 'email.send': fn }\` or \`export const handlers = {...}\`. It
may also export \`tasks\`, an array of tasks to schedule at every start. Give
recurring tasks an id and one-shot tasks a key, so that restarts do not
duplicate them.

Crontabs: Tasks are synchronized with the file, as with
\`import crontab --prune\`. Only the file's commands may run unless --commands
allows more. @reboot lines run at every start. SIGHUP reloads crontabs, but
not handlers. If the node has no crontab or its terminal was closed, SIGHUP
stops the node.

Mesh: With --listen or --join, the node is part of a mesh (cluster). All nodes
share a secret, read from CARILLON_SECRET or else from the file MESH_SECRET in
the data directory. The first node creates that file. While you rotate the
secret, set CARILLON_PREVIOUS_SECRET to the old one.

Worker: With --worker and --join, the process runs handlers and commands, but
stores no tasks, does not vote and opens no port. It waits while the mesh is
unreachable. A worker that joins with a token saves the secret in --data
(default: ./carillon-worker), so the same command works after a restart. The
flags for storage, ports and membership do not apply. A worker does not
support --store, --monitor, or handlers that run in threads or processes.

Discovery: With --join local, nodes on this host find each other through
loopback port 7400 (local:PORT selects another). The node that holds this port
creates the mesh if none exists. By default, these nodes listen on 127.0.0.1
and serve their HTTP APIs on free ports. With --join mdns, nodes on the LAN
find each other by multicast DNS. They need the same CARILLON_SECRET, and
--expect to create a new mesh.

Database: With --store, the node needs no data directory. Nodes that share a
database and use --listen form a mesh, and read each other's addresses and the
secret from the database. With --listen database, they also communicate
through the database. Use CARILLON_STORE to keep the password out of the
process list.

Authentication: The HTTP API token is CARILLON_TOKEN, or else the file TOKEN
in the data directory. Without either, the API is inaccessible. The token for
/metrics is CARILLON_METRICS_TOKEN, or the file METRICS_TOKEN that the first
start creates in the data directory.

Slots: With --slots, identical processes (such as PM2 instances) share one
data directory. Each process claims the lowest free slot. Slot 2 adds 1 to
every port, slot 3 adds 2, and so on. Set the mesh secret in CARILLON_SECRET.
Other commands find a running node in any slot.

Graceful shutdown: On SIGINT or SIGTERM, the node stops starting runs and
waits up to --grace for in-flight runs. It then aborts the remaining runs,
syncs its data and exits with code 0. Aborted runs are retried at the next
start, unless they are at-most-once. A second signal exits immediately with
code 130 or 143. A handler that blocks the event loop delays the shutdown.`,
    words: [],
    options: [
      DATA_DIR_OPTION,
      {
        flags: '--store <url>',
        text: 'store tasks in this database, like postgres://… (env: CARILLON_STORE)',
      },
      {
        flags: '--encryption-keys <file>',
        text: 'encrypt stored data with the keys in this file, one per line, newest first (or put the keys in CARILLON_ENCRYPTION_KEYS)',
        completion: 'file',
      },
      {
        flags: '--worker',
        text: 'run handlers and commands for the mesh in --join, without storing tasks or voting',
      },
      { flags: '--memory', text: 'store tasks only in memory, so they are lost on exit' },
      {
        flags: '--handlers <file>',
        text: 'module that exports the handlers (repeatable)',
        many: true,
        completion: 'file',
      },
      { flags: '--crontab <file>', text: 'crontab file to run (repeatable)', many: true, completion: 'file' },
      {
        flags: '--crontab-here [machine]',
        text: 'run the crontabs only on this machine instead of on any node (the value names the machine, default: the host name)',
      },
      { ...TZ_OPTION, text: "time zone for crontabs without CRON_TZ (default: this machine's zone)" },
      CRONTAB_FORMAT_OPTION,
      {
        flags: '--http <address>',
        text: 'HOST:PORT of the HTTP API and dashboard, or off (default: 127.0.0.1:7410)',
      },
      {
        ...nodeFlag(
          '--http-cert <file>',
          'serve HTTPS with this PEM certificate, which is reloaded when it changes',
          'http.cert',
        ),
        completion: 'file',
      },
      { ...nodeFlag('--http-key <file>', 'PEM private key for --http-cert', 'http.key'), completion: 'file' },
      nodeFlag('--http-url <url>', 'public URL of the HTTP API, if it differs from --http', 'http.url'),
      nodeFlag(
        '--own-token-only',
        "reject other nodes' API tokens, and make this node's token valid only here",
        'http.ownTokenOnly',
      ),
      {
        flags: '--monitor <address>',
        text: 'HOST:PORT for /healthz, /readyz and /metrics, which respond even if a handler blocks the event loop (default: off)',
      },
      { flags: '--public-metrics', text: 'serve /metrics without authentication' },
      {
        flags: '--commands [patterns...]',
        text: 'allow all shell commands, or only those matching these patterns (a trailing * admits any arguments)',
      },
      nodeFlag(
        '--listen <address>',
        'accept mesh connections on HOST[:PORT] (default port: 7400 or a free port, default host with --join: 0.0.0.0)',
      ),
      nodeFlag(
        '--join <address>',
        "join a mesh through a member's HOST:PORT, a join token, local (this host) or mdns (the LAN)",
      ),
      nodeFlag('--advertise <address>', 'address that other nodes connect to, if it differs from --listen'),
      nodeFlag('--mesh <name>', 'name of the mesh (default: carillon)', 'mesh.name'),
      nodeFlag(
        '--previous-mesh <name>',
        'rename the mesh in the database from this name',
        'mesh.previousName',
      ),
      nodeFlag('--expect <n>', 'number of nodes to wait for when bootstrapping a new mesh', 'mesh.expect'),
      nodeFlag(
        '--schedulers <n>',
        'number of nodes on a shared database that act as schedulers (default: 1)',
        'mesh.schedulers',
      ),
      nodeFlag('--slots <n>', 'maximum number of nodes that share the data directory'),
      nodeFlag(
        '--node-name <name>',
        'name of this node or worker, which tasks can use as a label (default: the dyno, machine or host name)',
      ),
      nodeFlag(
        '--zone <zone>',
        'availability zone of this node (replicas are spread across zones)',
        'mesh.zone',
      ),
      nodeFlag(
        '--weight <n>',
        "this node's share of the tasks, relative to other nodes (default: 1)",
        'mesh.weight',
      ),
      nodeFlag(
        '--replicas <n>',
        'number of nodes that store each task, fixed when the mesh is created (default: 3, or 1 on a shared database)',
        'mesh.replicas',
      ),
      nodeFlag(
        '--network <kind>',
        'network between the nodes, which sets the failure detection timeouts (default: lan)',
      ),
      nodeFlag(
        '--ownership <mode>',
        'whether scheduling is divided among all nodes or done by a single node',
        'mesh.ownership',
      ),
      nodeFlag(
        '--partitions <mode>',
        'which sides of a network partition start runs and accept changes (default: majority)',
        'mesh.partitions',
      ),
      nodeFlag(
        '--forget-after <duration>',
        'remove members that are down for this long, once their tasks are fully replicated elsewhere (default: never)',
        'mesh.forgetAfter',
      ),
      { flags: '--grace <duration>', text: 'how long shutdown waits for in-flight runs (default: 8s)' },
      nodeFlag('--concurrency <n>', 'maximum concurrent runs per handler (default: 100)'),
      {
        flags: '--label <label>',
        text: 'also run tasks that require this label, such as gpu (repeatable)',
        many: true,
      },
      {
        flags: '--limit <handler=limit>',
        text: "mesh-wide limit for a handler: mail=5 (concurrency), mail=100/m (rate), 'mail=99 waiting' (queue size) or 'mail=2 per tenant'",
        many: true,
      },
      nodeFlag(
        '--profile <profile>',
        'task defaults: balanced is at-least-once, performance is exactly-once, economy is at-most-once (a failed or interrupted run is never retried)',
      ),
      nodeFlag('--durability <kind>', 'sync to disk before acknowledging each task, or once per second'),
      nodeFlag(
        '--keep-payloads <bytes>',
        'largest payload to store in the run history, or 0 for none (default: 1024)',
        'keep.payloadBytes',
      ),
      nodeFlag(
        '--max-memory <size>',
        'memory budget for tasks and buffers, like 256MiB (default: 128MiB, or less in a small container)',
      ),
      nodeFlag(
        '--keep-dead <count>',
        'most dead letters to retain on this node (default: no limit)',
        'keep.deadLetters',
      ),
      nodeFlag(
        '--start-frozen <duration>',
        'start no runs in the mesh for this long, or until `carillon thaw`',
      ),
      nodeFlag('--sql', 'maintain the views carillon.tasks and carillon.runs in the PostgreSQL store'),
      nodeFlag('--repair', 'quarantine corrupt data at startup (use once, after a STORE_CORRUPT error)'),
      { flags: '--for <duration>', text: 'shut down automatically after this long' },
      { flags: '--quiet', text: 'log only problems' },
      {
        flags: '--log-format <format>',
        text: 'log as text or as structured JSON lines with levels (default: text)',
        choices: ['text', 'json'],
      },
      JSON_OPTION,
    ],
    examples: [
      'carillon up --handlers handlers.ts',
      'carillon up --crontab /etc/crontab --tz Europe/Paris --data /var/lib/carillon',
      "carillon up --commands 'uname -s' 'backup *' --http off",
      'carillon up --handlers handlers.ts --listen 10.0.0.1:7400',
      'carillon up --handlers handlers.ts --join 10.0.0.1:7400',
      "carillon up --worker --join 10.0.0.1:7400 --node-name laptop --commands 'backup *'",
      'carillon up --handlers handlers.ts --join local --slots 8',
      'carillon up --handlers handlers.ts --join mdns --expect 3',
      'carillon up --handlers handlers.ts --store postgres://app@db/app --listen 0.0.0.0',
    ],
    load: async () => (await import('../up/up.ts')).up,
  },
]
