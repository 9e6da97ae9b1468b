/**
 * The options of createNode and createClient: their types with the comments that users read, and their schemas, which the compiler holds
 * to them. Checks and the flags of `carillon up` follow; node-options.ts and mesh-options.ts have the rules between options.
 */

import { type Fields, Type } from '../lib/json-schema.ts'
import { NODE_NAME } from '../lib/text.ts'
import { clientOptionFor, nodeOptionFor } from '../task/options/hints.ts'
import type { Duration } from '../task/options/options.ts'
import { checkerOf, DURATION, FLAG, integer, LABEL, object, oneOf, text } from '../task/options/schema.ts'
import type { Profile } from '../task/policy.ts'
import { LABELS_MAX } from '../task/policy-text.ts'
import type { Handlers, NamedLimits } from './types.ts'

export interface CreateNodeOptions<H> {
  /** The folder for the tasks. Left out: in memory only, and nothing survives the process. */
  readonly dataDir?: string | undefined
  /**
   * The URL of a database that keeps the tasks in place of `dataDir`: 'postgres://user:password@host:5432/name', 'redis://…',
   * 'mongodb://…' and others (docs/stores.md). It needs the package of that database, like `pg`.
   */
  readonly store?: string | undefined
  /**
   * How many processes may share the data directory, or the database, each a node of the mesh (PM2, `node:cluster`): each
   * takes the lowest free of `slot-1`, `slot-2`, … in it, and in slot n adds n - 1 to the ports of `listen`, `advertise` and
   * `http`. Left out: one process has it, and a second one is refused.
   */
  readonly slots?: number | undefined
  /**
   * What this node is called in status, page, explain, alerts and log: 'web.1'. Default: the variable DYNO, FLY_MACHINE_ID, RENDER_INSTANCE_ID,
   * RAILWAY_REPLICA_ID or HOSTNAME, else the name of the host.
   */
  readonly nodeName?: string | undefined
  readonly handlers?: (H & Handlers) | undefined
  /** `console`: what the handlers write to the console is kept with their runs, like run.log(). It is printed all the same. */
  readonly capture?: 'console' | undefined
  /**
   * How long ended runs are kept, and how many: '14d', or { failures: '90d', runs: 1000 }. Default: 3 days, failures 30 days, all
   * within 128 MiB. What is kept no longer is counted for as long as failures are kept.
   */
  readonly keep?: KeepRunsOptions | Duration | undefined
  /** Runs of one handler at a time, unless handle() says otherwise. Default: 100. */
  readonly concurrency?: number | undefined
  /** Tasks that ask for one of these (`label`) run here, beside all that ask for none. At most 20. */
  readonly labels?: readonly string[] | undefined
  /** Limits of handlers in the whole mesh, by their names: `{ mail: { rate: '100/m' } }`, as `limit` of handle(). */
  readonly limits?: NamedLimits | undefined
  /**
   * The default `guarantee` and `precision` of the tasks that are scheduled here.
   * - `balanced`: at-least-once, normal precision.
   * - `performance`: exactly-once, high precision. In a mesh, these tasks run only while a majority of the voters is reachable.
   * - `economy`: **at-most-once**, low precision. A run that fails or is interrupted by a crash is never retried.
   * @default 'balanced'
   */
  readonly profile?: Profile | undefined
  /** `sync` (default): a task is acknowledged once it is synced to the disk. `interval`: when it is written; a power cut may take the last second. */
  readonly durability?: 'sync' | 'interval' | undefined
  /**
   * Encrypts all that the node keeps of tasks and runs, in a data directory or a database. `keys`: random texts of at least 32 characters
   * (`openssl rand -base64 32`), the newest first. A store that is plain, or of another of them, is encrypted by the first at the start.
   * Default: the comma-separated keys in CARILLON_ENCRYPTION_KEYS, else no encryption.
   */
  readonly encryption?: { readonly keys: readonly string[] } | undefined
  /** Set broken parts of the data directory aside, and start without them. Use it once, after STORE_CORRUPT. */
  readonly repair?: boolean | undefined
  /** Close the node on SIGINT and SIGTERM, then end the process; a second signal ends it at once. Default: false. */
  readonly signals?: boolean | undefined
  /**
   * Opens the HTTP API: the address it listens at ('127.0.0.1:7410'; port 0 takes any), and its token. The token defaults to
   * CARILLON_TOKEN, else to the data directory's file TOKEN, which is made at the first start. With `cert` and `key`, the paths of PEM files, it speaks TLS; they are read again when they change.
   * `url` is how browsers and programs elsewhere call it, if that is not where it listens; the pages of the mesh use it. In a mesh the token of
   * one node opens the others, too; with `ownTokenOnly` this one takes its own alone, which opens no other. Default: no API.
   */
  readonly http?:
    | string
    | {
        readonly listen: string
        readonly token?: string | undefined
        readonly cert?: string | undefined
        readonly key?: string | undefined
        readonly url?: string | undefined
        readonly ownTokenOnly?: boolean | undefined
      }
    | undefined
  /**
   * The address of `/healthz`, `/readyz` and `/metrics` ('0.0.0.0:7411'), which answer also while a handler blocks this thread. The
   * metrics need a token: by default CARILLON_METRICS_TOKEN, else the data directory's file METRICS_TOKEN, which is made at the first start; `false`:
   * anybody may read them. Default: no such address.
   */
  readonly monitor?:
    | string
    | { readonly listen: string; readonly token?: string | false | undefined }
    | undefined
  /**
   * The address for other nodes, like '0.0.0.0:7400' or '[::]:7400'; port 0 takes any. A host alone, like '0.0.0.0', means
   * port 7400, or a free one if that is taken (see `address`), unless `advertise` is given. With `listen` or `join` the node
   * is one of a mesh, otherwise it is alone. 'database': the nodes of the `store` reach each other through it alone.
   */
  readonly listen?: string | undefined
  /** Where others can dial this node, if that is not where it listens: 'host:port', behind NAT or by a name. */
  readonly advertise?: string | undefined
  /**
   * Addresses of any members: 'host:port', 'host' (port 7400), a DNS name with several records; or one join token. Left out:
   * the nodes of the same database, if `store` names one; otherwise the node founds a mesh.
   *
   * 'local': the members on this host, found by port 7400 of its loopback ('local:7500': by that port). One of them holds
   * the port, and founds the mesh if none answers. If `join` has nothing else, `listen` is '127.0.0.1', which other hosts
   * don't reach.
   *
   * 'mdns': the members on the LAN that answer by multicast DNS; they have to reach this node at `listen`. `expect` says how
   * many nodes found the mesh, as none does so alone.
   */
  readonly join?: readonly string[] | undefined
  readonly mesh?: MeshOptions | undefined
  /** How far the nodes are from each other: it sets the times of failure detection. Default: `lan`. */
  readonly network?: 'local' | 'lan' | 'wan' | undefined
  /**
   * Where to report problems without a listener, each in one line, once: a run that failed for good, a name that no process
   * has a handler for, missing copies. Default: on stderr; `false`: nowhere; or a function that takes the line.
   */
  readonly log?: false | ((line: string) => void) | undefined
  /** Let tasks run shell commands on this machine: all of them, or those listed (a trailing `*` stands for anything). Default: false. */
  readonly commands?: boolean | readonly string[] | undefined
}

/** What a node keeps of ended runs. A task may say something else for its own (`keep`). */
export interface KeepRunsOptions {
  readonly age?: Duration | undefined
  /** Runs that failed for good or were missed. */
  readonly failures?: Duration | undefined
  /** Of each handler so many successes an hour, and then 20 a minute. Default: 5000. */
  readonly runs?: number | undefined
  /** On this node's disk; beyond it the oldest go, failures last. */
  readonly bytes?: number | undefined
}

export interface MeshOptions {
  /** Tells meshes apart. Default: 'carillon'. */
  readonly name?: string | undefined
  /**
   * The secret admits a node to the mesh: 16 characters to 256 bytes, the same on all nodes; while it is changed, the new
   * one and the old one. Left out (not undefined): CARILLON_SECRET, else the data directory's file MESH_SECRET, made at the first start of
   * a node that joins no other.
   */
  readonly secret?: string | readonly string[] | undefined
  /**
   * How many nodes found the mesh together. Needed if each joins the others. Left out, a node that joins no other founds it
   * alone.
   */
  readonly expect?: number | undefined
  /**
   * R: on how many nodes each task is kept; fixed when the mesh is founded. Default: 3; 1 where the nodes find each other in their
   * database, which has each task once then.
   */
  readonly replicas?: number | undefined
  /**
   * `spread` (default): each node owns a part of the tasks. `single`: one owns all, the others keep copies and stand by.
   * Fixed when the mesh is founded, and the same on all nodes.
   */
  readonly ownership?: 'spread' | 'single' | undefined
  /** The zone of this node: the copies of a task go to distinct zones first. */
  readonly zone?: string | undefined
  /** The share of the tasks that this node takes, relative to others. Default: 1. */
  readonly weight?: number | undefined
  /**
   * For nodes whose disks end with them: a store that has been gone for so long, like '10m', is forgotten, as soon as each task has all its
   * copies without it. A node that hears that its own store was forgotten ends with REMOVED. Default: only `forget()` forgets.
   */
  readonly forgetAfter?: Duration | undefined
}

export interface CreateClientOptions<H> {
  /**
   * Addresses of any nodes of the mesh, as for createNode ('local' and 'mdns' too): they tell it the others. Or one join
   * token, good for one start.
   */
  readonly join: readonly string[]
  /** The mesh's name and secret, as its nodes have them; left out with a join token, which brings them. The secret defaults to CARILLON_SECRET. */
  readonly mesh?: Pick<MeshOptions, 'name' | 'secret'> | undefined
  /** A client may run handlers like any node. */
  readonly handlers?: (H & Handlers) | undefined
  /** `console`: what the handlers write to the console is kept with their runs, like run.log(). It is printed all the same. */
  readonly capture?: 'console' | undefined
  /** Runs of one handler at a time, unless handle() says otherwise. Default: 100. */
  readonly concurrency?: number | undefined
  /** Tasks that ask for one of these (`label`) run here, beside all that ask for none. At most 20. */
  readonly labels?: readonly string[] | undefined
  /** Limits of handlers in the whole mesh, by their names: `{ mail: { rate: '100/m' } }`, as `limit` of handle(). */
  readonly limits?: NamedLimits | undefined
  /**
   * The default `guarantee` and `precision` of the tasks that are scheduled here.
   * - `balanced`: at-least-once, normal precision.
   * - `performance`: exactly-once, high precision. In a mesh, these tasks run only while a majority of the voters is reachable.
   * - `economy`: **at-most-once**, low precision. A run that fails or is interrupted by a crash is never retried.
   * @default 'balanced'
   */
  readonly profile?: Profile | undefined
  /** How long to wait for a first node, ms, before createClient rejects. Default: 10,000. */
  readonly waitMs?: number | undefined
  /** Gives up waiting for a first node. */
  readonly signal?: AbortSignal | undefined
}

// --- What is allowed.

export const API_URL_TEXT =
  "the address by which others call the API, like 'https://a.example.com:7410', without a path, a user or a password"
const MESH_ADDRESS_TEXT = "an address like '10.0.0.2:7400', '[::1]:7400' or 'host' (port 7400)"
const ADDRESS_TEXT = "an address to listen on, like '127.0.0.1:7410', '[::1]:7410', or with port 0 for any"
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
const JOINED = text(4096, `${MESH_ADDRESS_TEXT}; local, mdns, or a join token`)

const HTTP = {
  ...{ listen: LISTEN, token: TOKEN, cert: PEM_FILE, key: PEM_FILE },
  url: text(200, API_URL_TEXT),
  ownTokenOnly: FLAG,
} satisfies Fields<Exclude<CreateNodeOptions<Handlers>['http'], string | undefined>>

const METRICS_TOKEN = Type.Union(
  [TOKEN, { ...Type.Boolean(), ...{ const: false } }],
  `${TOKEN_TEXT}; or false, and anybody may read the metrics`,
)

const KEEP = {
  age: DURATION,
  failures: DURATION,
  runs: integer(0, 1_000_000),
  bytes: integer(1_000_000, 1_000_000_000_000),
} satisfies Fields<KeepRunsOptions>

const MESH = {
  name: text(100, 'a name of 1 to 100 characters'),
  secret: Type.Union(
    [Type.String(), Type.Array(Type.String(), { minItems: 1, maxItems: 2 })],
    'a text of at least 16 characters; or the new and the old one, while it is changed',
  ),
  expect: integer(1, 48),
  replicas: integer(1, 16),
  ownership: oneOf(['spread', 'single']),
  zone: Type.String({
    maxLength: 64,
    pattern: '^[\\x20-\\x7e]*$',
    description: 'at most 64 ASCII characters',
  }),
  weight: integer(1, 1000),
  forgetAfter: DURATION,
} satisfies Fields<MeshOptions>

/** Of nodes and clients alike. */
const WORK = {
  capture: oneOf(['console']),
  handlers: Type.Any('an object of functions by name'),
  concurrency: integer(1, 100_000),
  limits: Type.Any("limits by the names of handlers, like { mail: { concurrency: 5, rate: '100/m' } }"),
  labels: Type.Array(LABEL, {
    maxItems: LABELS_MAX,
    description: `at most ${LABELS_MAX} labels, like ['gpu']`,
  }),
  profile: oneOf(['performance', 'balanced', 'economy']),
}

export const NODE_SCHEMA = object(
  {
    dataDir: Type.String({ minLength: 1, description: 'a path' }),
    // What is wrong with it is said without its password: node-options.ts.
    store: Type.Unknown(),
    slots: integer(1, 64),
    nodeName: Type.String({
      pattern: NODE_NAME.source,
      description: "1 to 64 letters, digits and _.:-, like 'web.1'",
    }),
    keep: Type.Union(
      [DURATION, object(KEEP, 'an object')],
      "how long, like '14d', or { age, failures, runs, bytes }",
    ),
    ...WORK,
    durability: oneOf(['sync', 'interval']),
    // What is wrong with it is said without the keys: node-options.ts.
    encryption: Type.Unknown(),
    repair: FLAG,
    signals: FLAG,
    http: Type.Union([ADDRESS, object(HTTP)], `${ADDRESS_TEXT}; or { ${Object.keys(HTTP).join(', ')} }`),
    monitor: Type.Union(
      [ADDRESS, object({ listen: LISTEN, token: METRICS_TOKEN })],
      `${ADDRESS_TEXT}; or { listen, token }`,
    ),
    listen: text(300, MESH_ADDRESS_TEXT),
    advertise: text(300, MESH_ADDRESS_TEXT),
    join: Type.Array(JOINED, {
      maxItems: 100,
      description: 'an array of at most 100 addresses, or of one join token',
    }),
    mesh: object(MESH),
    network: oneOf(['local', 'lan', 'wan']),
    log: Type.Unknown(),
    commands: Type.Union(
      [Type.Boolean(), Type.Array(Type.String({ minLength: 1 }))],
      'true, false, or an array of the commands that are allowed (a trailing * stands for anything)',
    ),
  } satisfies Fields<CreateNodeOptions<Handlers>>,
  'an object of node options',
)

const CLIENT_SCHEMA = object(
  {
    join: Type.Array(JOINED, {
      minItems: 1,
      maxItems: 100,
      description: 'an array of 1 to 100 addresses of nodes, or of one join token',
    }),
    mesh: object({ name: MESH.name, secret: MESH.secret }),
    ...WORK,
    waitMs: Type.Integer({ minimum: 1, maximum: 86_400_000, description: 'milliseconds from 1 to 86400000' }),
    signal: Type.Any('an AbortSignal'),
  } satisfies Fields<CreateClientOptions<Handlers>>,
  'an object of client options',
)

export const checkNodeShape = checkerOf(NODE_SCHEMA, nodeOptionFor)
export const checkClientShape = checkerOf(CLIENT_SCHEMA, clientOptionFor)
