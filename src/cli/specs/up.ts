/** The command that starts a node. */

import { NODE_SCHEMA } from '../../api/options.ts'
import type { CommandSpec } from './command.ts'
import { DATA, FORM, flagsFor, JSON_OUT, TZ } from './options.ts'

const nodeFlag = flagsFor(NODE_SCHEMA)

export const UP_COMMANDS: readonly CommandSpec[] = [
  {
    name: 'up',
    also: ['serve', 'server'],
    summary: 'start a node: run handlers and crontabs until a signal',
    details: `A handlers file (TypeScript or JavaScript) exports its handlers: functions by their
names, or \`export default { 'email.send': fn }\`, or \`export const handlers = {...}\`.
It may export \`tasks\`, a list of task options that is scheduled at each start: give
what recurs an id, and what is to happen once a key, then a start changes nothing.

A crontab is taken as \`import crontab --prune\` takes it: the file is the truth. Its
commands are allowed to run, and no others (of an import, say) unless --commands says
so. @reboot lines run once at each start. SIGHUP reads the crontabs again, not the handlers;
it ends a node that has none, or whose terminal was closed.

A node with --listen or --join is one of a mesh. Who is let in has the mesh's secret: of
CARILLON_SECRET, else of the file MESH_SECRET in the data directory, which the first node
of a mesh makes.

With --join local the nodes of this host find each other by port 7400 of its loopback
(local:PORT is another): one of them holds it, and founds the mesh if there is none. They
listen on 127.0.0.1, and have their HTTP APIs at free ports, unless --listen and --http
say otherwise. With --join mdns nodes of the LAN find each other by multicast DNS; none
founds a mesh, unless --expect says how many do. Give all of them one CARILLON_SECRET.

With --store there is no data directory. Nodes with one database and --listen are a mesh:
they find each other and the secret there; with --listen database they also need no way to
each other. CARILLON_STORE hides the password from those who list processes.

The token of the HTTP API is CARILLON_TOKEN, or else the file TOKEN in the data directory.
With neither, nobody can call the API.

/metrics takes the token of the file METRICS_TOKEN in the data directory, which is made at
the first start, or that of CARILLON_METRICS_TOKEN.

With --slots, processes that are started alike (by PM2, say) share the data directory:
each takes the lowest free slot in it, and adds to each port what its slot is above 1.
The secret is that of CARILLON_SECRET; other commands find a living node in DIR.

SIGINT or SIGTERM: no new runs, --grace for those that run, then they are aborted
(and run again at the next start), all is synced, exit code 0. A second signal ends
the process at once (130, 143). A handler that blocks the thread delays signals.`,
    words: [],
    options: [
      DATA,
      {
        flags: '--store <url>',
        text: 'keep the tasks in this database, like postgres://… (CARILLON_STORE)',
      },
      {
        flags: '--encryption-keys <file>',
        text: 'encrypt the store: a key on each line, the newest first (CARILLON_ENCRYPTION_KEYS are the keys)',
        completion: 'file',
      },
      { flags: '--memory', text: 'keep nothing on disk' },
      { flags: '--handlers <file>', text: 'handlers to run', many: true, completion: 'file' },
      { flags: '--crontab <file>', text: 'crontab to run', many: true, completion: 'file' },
      {
        flags: '--crontab-here [machine]',
        text: "they are this machine's own: only it runs their lines (default: by the host name)",
      },
      { ...TZ, text: "zone of the crontabs without CRON_TZ (default: this machine's)" },
      FORM,
      { flags: '--http <address>', text: 'HOST:PORT of the HTTP API, or off (default: 127.0.0.1:7410)' },
      {
        ...nodeFlag(
          '--http-cert <file>',
          'speak TLS there, with this certificate (PEM); it is read again when it changes',
          'http.cert',
        ),
        completion: 'file',
      },
      { ...nodeFlag('--http-key <file>', 'its key (PEM)', 'http.key'), completion: 'file' },
      nodeFlag(
        '--http-url <url>',
        'how browsers and others call the API, if not where it listens: https://a.example.com',
        'http.url',
      ),
      nodeFlag(
        '--own-token-only',
        'in a mesh, let no token of another node in, nor this one in elsewhere',
        'http.ownTokenOnly',
      ),
      {
        flags: '--monitor <address>',
        text: 'HOST:PORT of /healthz, /readyz and /metrics, which answer while a handler blocks (default: off)',
      },
      { flags: '--public-metrics', text: 'let anybody read /metrics; else it takes a token' },
      {
        flags: '--commands [patterns...]',
        text: 'let tasks run shell commands: all, or these (a trailing * stands for anything)',
      },
      nodeFlag(
        '--listen <address>',
        'be a node of a mesh, that others reach at HOST:PORT; at HOST, port 7400 or a free one (with --join: 0.0.0.0)',
      ),
      nodeFlag(
        '--join <address>',
        'HOST:PORT of a node of the mesh; local: those of this host; mdns: those of the LAN; or a join token',
      ),
      nodeFlag('--advertise <address>', 'where others reach this node, if not where it listens'),
      nodeFlag('--mesh <name>', 'name of the mesh (default: carillon)', 'mesh.name'),
      nodeFlag(
        '--expect <n>',
        'nodes that found the mesh together, where each joins the others',
        'mesh.expect',
      ),
      nodeFlag('--slots <n>', 'processes that may share the data directory, each a node in a slot'),
      nodeFlag('--node-name <name>', 'what this node is called (default: its dyno, machine or host)'),
      nodeFlag('--zone <zone>', 'where this node stands: copies go to distinct zones first', 'mesh.zone'),
      nodeFlag(
        '--ownership <way>',
        'who acts for the tasks: each node for a part, or one for all',
        'mesh.ownership',
      ),
      nodeFlag(
        '--forget-after <duration>',
        'forget stores that are gone for so long, once all tasks have their copies without them (default: never)',
        'mesh.forgetAfter',
      ),
      { flags: '--grace <duration>', text: 'for running handlers at the end (default: 10s)' },
      nodeFlag('--concurrency <n>', 'runs of one handler at a time (default: 100)'),
      { flags: '--label <label>', text: 'it also runs tasks that ask for it: gpu', many: true },
      {
        flags: '--limit <handler=limit>',
        text: "in the whole mesh: mail=5 at a time, mail=100/m, 'mail=99 waiting', 'mail=2 per tenant'",
        many: true,
      },
      nodeFlag(
        '--profile <profile>',
        'task defaults: balanced is at-least-once, performance is exactly-once, economy is at-most-once (a failed or interrupted run is never retried)',
      ),
      nodeFlag('--durability <kind>', 'sync each task, or each second'),
      nodeFlag('--repair', 'set broken parts of the data directory aside; once, after STORE_CORRUPT'),
      { flags: '--for <duration>', text: 'end by itself after that long' },
      { flags: '--quiet', text: 'print only what is wrong' },
      {
        flags: '--log-format <format>',
        text: 'json: a line of JSON with a level for all that happens, for collectors of logs (default: text)',
        choices: ['text', 'json'],
      },
      JSON_OUT,
    ],
    examples: [
      'carillon up --handlers handlers.ts',
      'carillon up --crontab /etc/crontab --tz Europe/Paris --data /var/lib/carillon',
      "carillon up --commands 'uname -s' 'backup *' --http off",
      'carillon up --handlers handlers.ts --listen 10.0.0.1:7400',
      'carillon up --handlers handlers.ts --join 10.0.0.1:7400',
      'carillon up --handlers handlers.ts --join local --slots 8',
      'carillon up --handlers handlers.ts --join mdns --expect 3',
      'carillon up --handlers handlers.ts --store postgres://app@db/app --listen 0.0.0.0',
    ],
    load: async () => (await import('../up/up.ts')).up,
  },
]
