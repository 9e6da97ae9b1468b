/**
 * The option types of `createNode()` and `createClient()`, and the schemas that the compiler keeps in sync with them.
 * Validation and the flags of `carillon up` derive from the schemas. Rules that involve several options are in
 * node-options.ts and mesh-options.ts.
 */

import { type Fields, Type } from '../../lib/json-schema.ts'
import { NODE_NAME } from '../../lib/text.ts'
import { clientOptionHint, nodeOptionHint } from '../../model/task/options/hints.ts'
import type { Duration } from '../../model/task/options/options.ts'
import {
  createValidator,
  DURATION,
  FLAG,
  integer,
  LABEL,
  object,
  oneOf,
  text,
} from '../../model/task/options/schema.ts'
import type { MetaOptions } from '../../model/task/policy/meta.ts'
import type { Profile } from '../../model/task/policy/policy.ts'
import { LABELS_MAX } from '../../model/task/policy/policy-text.ts'
import type { Middleware } from '../handlers/handler-types.ts'
import type { Handlers, NamedLimits } from '../types.ts'

/** Options for `createNode()`. */
export interface CreateNodeOptions<H> {
  /**
   * The directory in which the node stores its tasks. Each node needs its own directory. `undefined` is rejected
   * unless `store` is set, because it usually comes from a missing environment variable.
   * @default './carillon-data', unless `store` is set.
   */
  readonly dataDir?: string | undefined
  /**
   * The URL of a database in which to store tasks, such as `'postgres://user:password@host:5432/name'` or
   * `'redis://host:6379'`. For Redis Sentinel, use `'redis+sentinel://a,b,c/mymaster'`. Install the database's
   * driver, such as `pg`, yourself. Cannot be combined with `dataDir`.
   *
   * With `'memory'`, the node stores nothing on disk and loses its tasks when the process exits.
   */
  readonly store?: string | undefined
  /**
   * Returns the password for the database in `store`, for IAM tokens and rotating passwords. Carillon calls
   * the function when it opens a connection, at most once per second.
   * @default The password in the `store` URL.
   */
  readonly storePassword?: (() => string | Promise<string>) | undefined
  /**
   * Maintains the read-only views `carillon.tasks` and `carillon.runs`, which you can join with your own
   * tables. Requires a PostgreSQL `store`. Set this option on every node of the database.
   * @default false
   */
  readonly sql?: boolean | undefined
  /**
   * Stores `schedule()` and `cancel()` calls in the database if no scheduler answers them within a second. Such a
   * call reports `'deferred'` instead of its outcome, and takes effect before any later call about its task.
   * Requires `store` and `listen`.
   * @default false
   */
  readonly defer?: boolean | undefined
  /**
   * Starts the node in maintenance mode for this long, like `freeze()` but before any run can start. Use it
   * to inspect a restored database. The freeze applies to the whole mesh, and `thaw()` ends it early.
   */
  readonly startFrozen?: Duration | undefined
  /**
   * The number of processes, from 1 to 64, that may share the data directory or database. Use this option
   * with PM2 or `node:cluster`.
   *
   * Each process is a separate node and claims the lowest free slot (`slot-1`, `slot-2` and so on). The
   * process in slot n adds n - 1 to the ports of `listen`, `advertise` and `http`. Without this option, a
   * second process on the same data directory fails with `STORE_LOCKED`.
   */
  readonly slots?: number | undefined
  /**
   * The node's display name in the status, the dashboard, alerts and logs, such as `'web.1'`.
   *
   * If you set a name, a task can target this node by using the name as its `label`, and tasks with `on: 'all'` run here.
   * @default The environment variable `DYNO`, `FLY_MACHINE_ID`, `RENDER_INSTANCE_ID`, `RAILWAY_REPLICA_ID` or
   * `HOSTNAME`, or else the host name.
   */
  readonly nodeName?: string | undefined
  /**
   * The handlers that this process runs, keyed by name. TypeScript infers the payload and result types of
   * `schedule()` from these functions. You can add more handlers later with `handle()`.
   */
  readonly handlers?: (H & Handlers) | undefined
  /**
   * Set to `'console'` to copy each handler's console output into the run's log. The
   * output is still printed.
   */
  readonly capture?: 'console' | undefined
  /**
   * Reports code that blocks the event loop for this long, at least 1 second. `false` disables these reports,
   * and a node's report after an out-of-memory crash.
   * @default the environment variable `CARILLON_WATCHDOG`, or else '2s'
   */
  readonly watchdog?: Duration | boolean | undefined
  /**
   * Functions that wrap every attempt in this thread, for example to log it. The first function is the outermost.
   * For a handler in a thread or a child process, export `middleware` from its file.
   */
  readonly middleware?: readonly Middleware[] | undefined
  /**
   * Returns the default `meta` for tasks. `schedule()` and `broadcast()` call this function in the caller's async
   * context, so it can read an `AsyncLocalStorage`. The keys of a task's own `meta` take precedence.
   */
  readonly meta?: (() => MetaOptions | undefined) | undefined
  /**
   * How long finished runs stay in the run history. Pass a duration such as `'14d'`, or an object such as
   * `{ failures: '90d', runs: 1000 }`. `failures` sets how long failed runs and the hourly run counts are
   * retained, and `runs` limits how many successful runs are recorded per handler per hour before sampling
   * begins.
   * @default 3 days, or 30 days for failures, up to 128 MiB in total.
   */
  readonly keep?: KeepRunsOptions | Duration | undefined
  /**
   * The maximum number of concurrent runs per handler in this process, from 1 to 100,000. A handler's own
   * `concurrency` option takes precedence.
   * @default 100
   */
  readonly concurrency?: number | undefined
  /**
   * Up to 20 labels that describe this process, such as `['gpu', 'eu']`. A task with a `label` runs only in
   * processes that have that label. Tasks without a label run in any process.
   */
  readonly labels?: readonly string[] | undefined
  /**
   * Mesh-wide rate and concurrency limits, keyed by handler name, such as `{ email: { rate: '100/m' } }`.
   * Equivalent to the `limit` option of `handle()`. An entry without a handler declares a shared limit for
   * other handlers, steps and `withLimit()`.
   */
  readonly limits?: NamedLimits | undefined
  /**
   * Sets two defaults for tasks that this process schedules: `guarantee` (whether a run can be repeated after
   * a failure) and `precision` (how punctually a run starts).
   * - `'balanced'`: at-least-once, normal precision.
   * - `'performance'`: exactly-once, high precision. In a mesh, these tasks run only while a majority of the
   *   nodes that coordinate them (the Raft group) is reachable.
   * - `'economy'`: **at-most-once**, low precision. A run that fails or is interrupted by a crash is never
   *   retried.
   * @default 'balanced'
   */
  readonly profile?: Profile | undefined
  /**
   * When a write is acknowledged.
   * - `'sync'`: after the write is flushed to disk (fsync).
   * - `'interval'`: before the flush, which happens once per second. A power failure can lose the last second
   *   of writes.
   * @default 'sync'
   */
  readonly durability?: 'sync' | 'interval' | undefined
  /**
   * Encrypts stored tasks and runs, in a data directory or a database. At startup, data that is unencrypted
   * or uses an older key is encrypted with the first key in the `keys` list.
   * @default The comma-separated keys in `CARILLON_ENCRYPTION_KEYS`, or else no encryption.
   */
  readonly encryption?:
    | {
        /**
         * The encryption keys, newest first. Each key is a random string of at least 32 characters. Generate
         * a key with `openssl rand -base64 32`.
         */
        readonly keys: readonly string[]
      }
    | undefined
  /**
   * The memory budget for the node's tasks and buffers, as a number of bytes or a size like `'256MiB'`. Tasks
   * that do not fit wait in storage. The budget excludes Node.js itself and your handlers. It must be at least
   * 32 MiB, and is capped at half of the container's or machine's memory.
   * @default 128 MiB, or a quarter of the container's memory limit if that is less
   */
  readonly maxMemory?: number | string | undefined
  /**
   * Lets the node start with a damaged data directory by skipping the corrupt parts. The node loses the data
   * in those parts. Use this option once, after a `STORE_CORRUPT` error.
   * @default false
   */
  readonly repair?: boolean | undefined
  /**
   * Closes the node gracefully on SIGINT, SIGTERM and nodemon's SIGUSR2, and then exits the process. A second
   * SIGINT or SIGTERM exits immediately.
   * @default false
   */
  readonly signals?: boolean | undefined
  /**
   * Starts an HTTP server for the API and the dashboard. Pass an address such as `'127.0.0.1:7410'`, or an
   * object to configure the token and TLS. Without this option, no server starts.
   */
  readonly http?:
    | string
    | {
        /** The `host:port` to listen on. Port 0 selects a free port. */
        readonly listen: string
        /**
         * The bearer token that grants full access: 16 to 512 printable characters without spaces.
         * @default `CARILLON_TOKEN`, or else the file `TOKEN` in the data directory, which is generated at
         * the first start.
         */
        readonly token?: string | undefined
        /**
         * The path of a PEM certificate file. Set `cert` and `key` to serve HTTPS. Both files are reloaded
         * when they change.
         */
        readonly cert?: string | undefined
        /** The path of the PEM private key file for `cert`. */
        readonly key?: string | undefined
        /**
         * The public URL of this API, if it differs from `listen`, for example behind a proxy. The dashboards
         * of other nodes use this URL.
         */
        readonly url?: string | undefined
        /**
         * Normally, the HTTP API token of any node works on every node of the mesh. If `true`, this node
         * rejects the tokens of other nodes, and other nodes reject this node's token.
         * @default false
         */
        readonly ownTokenOnly?: boolean | undefined
      }
    | undefined
  /**
   * Serves `/healthz`, `/readyz` and `/metrics` at an address such as `'0.0.0.0:7411'`. These endpoints
   * respond even while a handler blocks the event loop. Without this option, no monitoring server starts.
   */
  readonly monitor?:
    | string
    | {
        /** The `host:port` to listen on. Port 0 selects a free port. */
        readonly listen: string
        /**
         * The bearer token for `/metrics`, or `false` to make the metrics public.
         * @default `CARILLON_METRICS_TOKEN`, or else the file `METRICS_TOKEN` in the data directory, which is
         * generated at the first start.
         */
        readonly token?: string | false | undefined
      }
    | undefined
  /**
   * The address on which to accept connections from other nodes, such as `'0.0.0.0:7400'` or `'[::]:7400'`. A
   * node with neither `listen` nor `join` is standalone.
   * - Port 0 selects a free port. `node.address` reports the selected port.
   * - A host without a port uses port 7400. If that port is in use and `advertise` is not set, a free port is
   *   selected.
   * - `'database'` opens no port. The nodes communicate through the database in `store`.
   */
  readonly listen?: string | undefined
  /**
   * The `host:port` that other nodes should connect to, for example when this node is behind NAT.
   * @default The `listen` address.
   */
  readonly advertise?: string | undefined
  /**
   * How to find the other nodes of the mesh. Each entry is one of the following:
   * - The address of any member: `'host:port'`, `'host'` (port 7400), or a DNS name with several records.
   * - A join token from `node.token()`. A token must be the only entry.
   * - `'local'`: finds nodes on this host through loopback port 7400 (`'local:7500'` uses port 7500). The
   *   first node creates the mesh. If this is the only entry, `listen` defaults to `'127.0.0.1'`, which other
   *   hosts cannot reach.
   * - `'mdns'`: finds nodes on the LAN by multicast DNS. To create a new mesh this way, set `mesh.expect` to
   *   the initial number of nodes.
   *
   * A node with `listen` and without `join` finds the other nodes in its `store` database. Without a
   * database, such a node creates a new mesh.
   */
  readonly join?: readonly string[] | undefined
  /** Cluster settings, such as the shared secret and the number of replicas. */
  readonly mesh?: MeshOptions | undefined
  /**
   * The kind of network between the nodes, which sets the failure detection timeouts. Use `'local'` for one
   * host, `'lan'` for one data centre and `'wan'` across regions.
   * @default 'lan'
   */
  readonly network?: 'local' | 'lan' | 'wan' | undefined
  /**
   * Receives warnings, such as a permanently failed run, a missing handler or an unreachable replica. Each
   * problem is logged once, as one line. A problem is not logged if you handle its event with `node.on()`.
   * Pass `false` to disable warnings.
   * @default Writes to stderr.
   */
  readonly log?: false | ((line: string) => void) | undefined
  /**
   * Allows tasks to run shell commands on this machine. Pass `true` to allow every command, or a list of
   * allowed commands. A trailing `*` in an entry admits any arguments, but no shell operators. A payload can set
   * only the shell and the variables that its entry names, as in `'SHELL=/bin/bash TARGET=* backup *'`.
   * @default false
   */
  readonly commands?: boolean | readonly string[] | undefined
}

/** Retention limits for a node's run history. A task's own `keep` option takes precedence. */
export interface KeepRunsOptions {
  /**
   * How long to retain finished runs, other than failures.
   * @default '3d'
   */
  readonly age?: Duration | undefined
  /**
   * How long to retain runs that failed permanently, were missed or have an unknown outcome.
   * @default 30 days, or `age` if that is longer.
   */
  readonly failures?: Duration | undefined
  /**
   * How many successful runs to record per handler per hour. After that many, the history stores a sample of
   * 20 runs per minute, and the other runs appear only in the statistics. Pass 0 to record no successful
   * runs.
   * @default 5000
   */
  readonly runs?: number | undefined
  /**
   * The maximum size of the run history on this node, in bytes, including logs. At the limit, the oldest logs and
   * runs are deleted first, and failures are deleted last. A small or nearly full store lowers the limit.
   * @default 128 MiB
   */
  readonly bytes?: number | undefined
  /**
   * The largest payload to store with a finished run, in bytes of JSON, up to 4096. `runs({ where })` can search only
   * stored payloads. Pass 0 to store no payloads in the run history.
   * @default 1024
   */
  readonly payloadBytes?: number | undefined
  /**
   * The maximum number of permanently failed tasks on this node, for all handlers together. Beyond it, the oldest are
   * discarded, and a log line and an alert report how many.
   * @default No limit. Each dead letter stays for 30 days.
   */
  readonly deadLetters?: number | undefined
}

/** Settings for a mesh, which is a cluster of nodes that share and replicate tasks. */
export interface MeshOptions {
  /**
   * The name of the mesh. Nodes connect only to nodes with the same mesh name. A database rejects a
   * node whose mesh name differs from the stored name.
   * @default 'carillon'
   */
  readonly name?: string | undefined
  /** Renames the mesh in a database. If the database has this mesh name, the node replaces it with `name`. */
  readonly previousName?: string | undefined
  /**
   * The shared secret that authenticates nodes and clients: at least 16 characters and at most 256 bytes. To
   * rotate the secret, pass `[newSecret, oldSecret]`. An explicit `undefined` is rejected, to catch an unset
   * environment variable.
   * @default `CARILLON_SECRET` and `CARILLON_PREVIOUS_SECRET`, or else the file `MESH_SECRET` in the data
   * directory, which the first node
   * generates.
   */
  readonly secret?: string | readonly string[] | undefined
  /**
   * The minimum number of nodes that must connect before a new mesh is created. Without `expect`, the mesh is created
   * by a node that you start without the `join` option. You therefore need `expect` if every node lists the
   * others in `join`.
   */
  readonly expect?: number | undefined
  /**
   * The number of nodes that store each task, from 1 to 16. Cannot be changed after the mesh is created.
   * @default 3, or 1 if the nodes find each other through a shared database.
   */
  readonly replicas?: number | undefined
  /**
   * How many of the instances that share a database act as schedulers, from 1 to 64. The other instances make calls,
   * run handlers and stand by. Raise the value only if one scheduler limits your throughput. The option cannot be
   * combined with `join`, `slots` or more than one replica, because every node is then a scheduler.
   * @default 1
   */
  readonly schedulers?: number | undefined
  /**
   * Which nodes own tasks. The owner of a task starts the task's runs when they are due.
   * - `'spread'`: each node owns a share of the tasks.
   * - `'single'`: one node owns all tasks, and the other nodes are standby replicas.
   *
   * The value must be the same on all nodes, and cannot be changed after the mesh is created.
   * @default 'spread'
   */
  readonly ownership?: 'spread' | 'single' | undefined
  /**
   * Which sides of a network partition may start runs, change tasks and continue workflows.
   * - `'majority'`: only the side with a majority of the nodes. The other side rejects changes with `NOT_OWNER`, and starts
   *   only the tasks that are tied to its hosts.
   * - `'available'`: every side starts at-least-once runs, even of tasks that the other side has cancelled or completed.
   *   A side with enough nodes to store a change also accepts changes. Conflicting changes are merged afterwards.
   *
   * A mesh of two nodes always behaves as with `'available'`. Use the same value on all nodes.
   * @default 'majority'
   */
  readonly partitions?: 'majority' | 'available' | undefined
  /**
   * The availability zone or rack of this node. A task's replicas are placed in different zones where
   * possible.
   */
  readonly zone?: string | undefined
  /**
   * This node's share of the tasks relative to other nodes, from 1 to 1,000. A node with weight 2 gets about
   * twice as many tasks as a node with weight 1.
   * @default 1
   */
  readonly weight?: number | undefined
  /**
   * Automatically removes members that have been down for this long, such as `'10m'`. Use this option for
   * containers without persistent volumes. Choose at least 1 minute, and longer than any network partition
   * that you expect.
   *
   * A member is removed only if a majority is live and all tasks are fully replicated without that member. A
   * removed node that reconnects stops with the error `REMOVED`.
   * @default Members are never removed automatically.
   */
  readonly forgetAfter?: Duration | undefined
}

/** Options for `createClient()`. */
export interface CreateClientOptions<H> {
  /**
   * The `host:port` addresses of one or more nodes, from which the client discovers the other nodes. Pass
   * `'local'` to find nodes on this host, or `'mdns'` to find nodes on the LAN. Alternatively, pass one token
   * from `node.token()`. A token works only once, so a restarted client needs a new token.
   */
  readonly join?: readonly string[] | undefined
  /**
   * The URL of the database that the nodes share, instead of `join`. The client reaches the nodes through the
   * database, and needs no mesh secret. Install the database's driver, such as `pg`, yourself.
   */
  readonly store?: string | undefined
  /**
   * Returns the password for the database in `store`, for IAM tokens and rotating passwords.
   * @default The password in the `store` URL.
   */
  readonly storePassword?: (() => string | Promise<string>) | undefined
  /**
   * The nodes' encryption keys, if the database in `store` is encrypted.
   * @default The comma-separated keys in `CARILLON_ENCRYPTION_KEYS`, or else no encryption.
   */
  readonly encryption?: CreateNodeOptions<H>['encryption']
  /**
   * Receives warnings, such as that no node is running on the database. Pass `false` to disable warnings.
   * @default Writes to stderr.
   */
  readonly log?: false | ((line: string) => void) | undefined
  /**
   * The name and secret of the mesh. The secret defaults to `CARILLON_SECRET`. Omit this option if `join` is
   * a single-use token from `node.token()`.
   */
  readonly mesh?: Pick<MeshOptions, 'name' | 'secret'> | undefined
  /**
   * The handlers that this process runs, keyed by name. TypeScript infers the payload and result types of
   * `schedule()` from these functions. You can add more handlers later with `handle()`.
   */
  readonly handlers?: (H & Handlers) | undefined
  /**
   * Set to `'console'` to copy each handler's console output into the run's log. The
   * output is still printed.
   */
  readonly capture?: 'console' | undefined
  /**
   * Reports code that blocks the event loop for this long, at least 1 second. `false` disables these reports,
   * and a node's report after an out-of-memory crash.
   * @default the environment variable `CARILLON_WATCHDOG`, or else '2s'
   */
  readonly watchdog?: Duration | boolean | undefined
  /**
   * Functions that wrap every attempt in this thread, for example to log it. The first function is the outermost.
   * For a handler in a thread or a child process, export `middleware` from its file.
   */
  readonly middleware?: readonly Middleware[] | undefined
  /**
   * Returns the default `meta` for tasks. `schedule()` and `broadcast()` call this function in the caller's async
   * context, so it can read an `AsyncLocalStorage`. The keys of a task's own `meta` take precedence.
   */
  readonly meta?: (() => MetaOptions | undefined) | undefined
  /**
   * The maximum number of concurrent runs per handler in this process, from 1 to 100,000. A handler's own
   * `concurrency` option takes precedence.
   * @default 100
   */
  readonly concurrency?: number | undefined
  /**
   * Up to 20 labels that describe this process, such as `['gpu', 'eu']`. A task with a `label` runs only in
   * processes that have that label. Tasks without a label run in any process.
   */
  readonly labels?: readonly string[] | undefined
  /**
   * The name of this client's host in the run history, such as `'laptop'`. If you set a name, a task can target this
   * client by using the name as its `label`, and tasks with `on: 'all'` run here.
   * @default The same as for a node.
   */
  readonly nodeName?: string | undefined
  /**
   * Mesh-wide rate and concurrency limits, keyed by handler name, such as `{ email: { rate: '100/m' } }`.
   * Equivalent to the `limit` option of `handle()`.
   */
  readonly limits?: NamedLimits | undefined
  /**
   * Sets two defaults for tasks that this process schedules: `guarantee` (whether a run can be repeated after
   * a failure) and `precision` (how punctually a run starts).
   * - `'balanced'`: at-least-once, normal precision.
   * - `'performance'`: exactly-once, high precision. In a mesh, these tasks run only while a majority of the
   *   nodes that coordinate them (the Raft group) is reachable.
   * - `'economy'`: **at-most-once**, low precision. A run that fails or is interrupted by a crash is never
   *   retried.
   * @default 'balanced'
   */
  readonly profile?: Profile | undefined
  /**
   * How long to wait for the first connection, in milliseconds. After this time, `createClient()` rejects
   * with `NOT_CONNECTED`. With `store`, the client starts without a node, and each call that needs a node waits
   * this long for one.
   * @default 10000
   */
  readonly waitMs?: number | undefined
  /**
   * Stores `schedule()` and `cancel()` calls in the database if no scheduler answers them within a second. Such a
   * call reports `'deferred'` instead of its outcome, and takes effect before any later call about its task.
   * Requires `store`.
   * @default false
   */
  readonly defer?: boolean | undefined
  /** Aborts the wait for the first connection. */
  readonly signal?: AbortSignal | undefined
}

// --- Validation schemas

export const API_URL_TEXT =
  "the public URL of the API, like 'https://a.example.com:7410', without a path, a user or a password"
const MESH_ADDRESS_TEXT = "an address like '10.0.0.2:7400', '[::1]:7400' or 'host' (port 7400)"
const ADDRESS_TEXT =
  "an address to listen on, like '127.0.0.1:7410' or '[::1]:7410' (port 0 selects a free port)"
const TOKEN_TEXT = 'a secret of 16 to 512 printable characters without spaces'

const ADDRESS = Type.String({ minLength: 1, maxLength: 300 })
const LISTEN = text(300, ADDRESS_TEXT)
export const TOKEN = Type.String({
  minLength: 16,
  maxLength: 512,
  pattern: '^[\\x21-\\x7e]{16,}\\s*$',
  description: TOKEN_TEXT,
})
const PEM_FILE = Type.String({ minLength: 1, description: 'the path of a PEM file' })
const JOIN_ENTRY = text(4096, `${MESH_ADDRESS_TEXT}, or local, mdns or a join token`)

const HTTP_FIELD_SCHEMAS = {
  listen: LISTEN,
  token: TOKEN,
  cert: PEM_FILE,
  key: PEM_FILE,
  url: text(200, API_URL_TEXT),
  ownTokenOnly: FLAG,
} satisfies Fields<Exclude<CreateNodeOptions<Handlers>['http'], string | undefined>>

const METRICS_TOKEN = Type.Union(
  [TOKEN, { ...Type.Boolean(), const: false }],
  `${TOKEN_TEXT}, or false to make the metrics public`,
)

const RETENTION_FIELD_SCHEMAS = {
  age: DURATION,
  failures: DURATION,
  runs: integer(0, 1_000_000),
  bytes: integer(1_000_000, 1_000_000_000_000),
  payloadBytes: integer(0, 4096),
  deadLetters: integer(0, 1_000_000_000),
} satisfies Fields<KeepRunsOptions>

const MESH_FIELD_SCHEMAS = {
  name: text(100, 'a name of 1 to 100 characters'),
  previousName: text(100, 'a name of 1 to 100 characters'),
  secret: Type.Union(
    [Type.String(), Type.Array(Type.String(), { minItems: 1, maxItems: 2 })],
    'a string of at least 16 characters, or [newSecret, oldSecret] during a rotation',
  ),
  expect: integer(1, 48),
  replicas: integer(1, 16),
  schedulers: integer(1, 64),
  ownership: oneOf(['spread', 'single']),
  partitions: oneOf(['majority', 'available']),
  zone: Type.String({
    maxLength: 64,
    pattern: '^[\\x20-\\x7e]*$',
    description: 'at most 64 ASCII characters',
  }),
  weight: integer(1, 1000),
  forgetAfter: DURATION,
} satisfies Fields<MeshOptions>

/** Options that both nodes and clients accept. */
const WORKER_OPTIONS = {
  capture: oneOf(['console']),
  watchdog: Type.Union([DURATION, Type.Boolean()], { description: "a duration like '2s', or false" }),
  middleware: Type.Unknown(),
  meta: Type.Unknown(),
  handlers: Type.Any('an object of functions by name'),
  concurrency: integer(1, 100_000),
  limits: Type.Any("limits by handler name, like { mail: { concurrency: 5, rate: '100/m' } }"),
  labels: Type.Array(LABEL, {
    maxItems: LABELS_MAX,
    description: `at most ${LABELS_MAX} labels, like ['gpu']`,
  }),
  nodeName: Type.String({
    pattern: NODE_NAME.source,
    description: "1 to 64 letters, digits and _.:-, like 'web.1'",
  }),
  profile: oneOf(['performance', 'balanced', 'economy']),
}

export const NODE_SCHEMA = object(
  {
    dataDir: Type.String({ minLength: 1, description: 'a path' }),
    // Validated in storage-options.ts and node-options.ts, whose errors do not reveal the password.
    store: Type.Unknown(),
    storePassword: Type.Unknown(),
    sql: FLAG,
    defer: FLAG,
    startFrozen: DURATION,
    slots: integer(1, 64),
    keep: Type.Union(
      [DURATION, object(RETENTION_FIELD_SCHEMAS, 'an object')],
      "a duration like '14d', or { age, failures, runs, bytes, payloadBytes, deadLetters }",
    ),
    ...WORKER_OPTIONS,
    durability: oneOf(['sync', 'interval']),
    // Validated in node-options.ts, whose errors do not reveal the keys.
    encryption: Type.Unknown(),
    // Validated in node-options.ts.
    maxMemory: Type.Unknown(),
    repair: FLAG,
    signals: FLAG,
    http: Type.Union(
      [ADDRESS, object(HTTP_FIELD_SCHEMAS)],
      `${ADDRESS_TEXT}, or { ${Object.keys(HTTP_FIELD_SCHEMAS).join(', ')} }`,
    ),
    monitor: Type.Union(
      [ADDRESS, object({ listen: LISTEN, token: METRICS_TOKEN })],
      `${ADDRESS_TEXT}, or { listen, token }`,
    ),
    listen: text(300, MESH_ADDRESS_TEXT),
    advertise: text(300, MESH_ADDRESS_TEXT),
    join: Type.Array(JOIN_ENTRY, {
      maxItems: 100,
      description: 'an array of at most 100 addresses, or an array with one join token',
    }),
    mesh: object(MESH_FIELD_SCHEMAS),
    network: oneOf(['local', 'lan', 'wan']),
    log: Type.Unknown(),
    commands: Type.Union(
      [Type.Boolean(), Type.Array(Type.String({ minLength: 1 }))],
      'true, false, or an array of allowed commands (a trailing * is a wildcard)',
    ),
  } satisfies Fields<CreateNodeOptions<Handlers>>,
  'an object of node options',
)

const CLIENT_SCHEMA = object(
  {
    join: Type.Array(JOIN_ENTRY, {
      minItems: 1,
      maxItems: 100,
      description: 'an array of 1 to 100 node addresses, or an array with one join token',
    }),
    mesh: object({ name: MESH_FIELD_SCHEMAS.name, secret: MESH_FIELD_SCHEMAS.secret }),
    store: Type.Unknown(),
    storePassword: Type.Unknown(),
    encryption: Type.Unknown(),
    log: Type.Unknown(),
    ...WORKER_OPTIONS,
    waitMs: Type.Integer({ minimum: 1, maximum: 86_400_000, description: 'milliseconds from 1 to 86400000' }),
    defer: FLAG,
    signal: Type.Any('an AbortSignal'),
  } satisfies Fields<CreateClientOptions<Handlers>>,
  'an object of client options',
)

export const checkNodeShape = createValidator(NODE_SCHEMA, nodeOptionHint)
export const checkClientShape = createValidator(CLIENT_SCHEMA, clientOptionHint)
