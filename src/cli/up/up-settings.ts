/** Converts the flags and environment of `carillon up` to the settings of a node or a worker. */

import { existsSync } from 'node:fs'
import { pathToFileURL } from 'node:url'
import { parseAddress } from '../../adapters/network/addresses.ts'
import { instanceName } from '../../adapters/system/process-identity.ts'
import { DEFAULT_GRACE_MS } from '../../api/contracts/constants.ts'
import { withMiddlewareFiles } from '../../api/handlers/handler-at.ts'
import type { Middleware } from '../../api/handlers/handler-types.ts'
import { withEnvironment } from '../../api/options/environment.ts'
import { meshSettings, parseJoinSettings } from '../../api/options/mesh-options.ts'
import { checkApiUrl, parseListen } from '../../api/options/node-options.ts'
import type { CreateNodeOptions } from '../../api/options/options.ts'
import { checkedDatabaseUrl, MEMORY } from '../../api/options/storage-options.ts'
import type { Handlers, LimitOptions, NamedLimits } from '../../api/types.ts'
import { omitUndefined } from '../../lib/omit-undefined.ts'
import { ANY_COMMAND } from '../../model/task/allowed-commands.ts'
import { usageError } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { type CrontabReadOptions, labelsOf, machineOf } from '../crontab/read-crontab.ts'
import { DEFAULT_HTTP_ADDRESS, dataDirOf } from '../find-node.ts'
import type { Flag, Flags } from '../flags.ts'
import { readKeyFile } from '../key-file.ts'
import { jobsOfLines } from './crontab-jobs.ts'
import { type CrontabSettings, readCrontabsAtStart } from './crontabs.ts'
import { loadHandlers } from './handlers-file.ts'
import { isLocalOnly, meshOptions } from './mesh-options.ts'
import { OwnLines } from './own-lines.ts'
import type { UpLog } from './up-log.ts'
import { UpReport } from './up-report.ts'
import { checkWorkerFlags } from './worker-flags.ts'

const EXAMPLE_MONITOR_ADDRESS = '0.0.0.0:7411'
/**
 * With `--join local`, several nodes share a host, so each uses a free port. Commands find a node through its data
 * directory.
 */
const FREE_PORT_HTTP_ADDRESS = '127.0.0.1:0'
/** Differs from the default of a node, which accepts only an empty directory or its own. */
const DEFAULT_WORKER_DIR = './carillon-worker'

export interface Settings extends CrontabSettings {
  /** For a worker, only the options that a client accepts too, and `commands`. */
  readonly node: CreateNodeOptions<Handlers>
  /** The directory in which a worker saves the mesh secret. Undefined for a node. */
  readonly workerDir: string | undefined
  /** The database URL, if a database replaces the data directory. */
  readonly store: string | undefined
  readonly tasks: readonly { readonly path: string; readonly tasks: readonly object[] }[]
  readonly graceMs: number
  /** True if the API token is configured or stored, so that clients can authenticate. */
  readonly isApiOpen: boolean
  /** The node shuts down after this long (`--for`). */
  readonly forMs: number | undefined
}

/**
 * Validates all settings before the node is created. Many flags map directly to an option (specs/up.ts), and this
 * function converts the rest.
 */
export async function loadSettings(context: CommandContext): Promise<Settings> {
  const { flags } = context
  const isWorker = flags.has('--worker')
  if (isWorker) checkWorkerFlags(flags)
  if (flags.has('--memory') && flags.has('--data'))
    throw usageError('--memory cannot be combined with --data.')
  const url = isWorker ? undefined : databaseUrlOf(context)
  const store = url === undefined ? undefined : checkedDatabaseUrl(url)
  const dataDir = isWorker || flags.has('--memory') || store !== undefined ? undefined : dataDirOf(context)
  const graceMs = flags.duration('--grace') ?? DEFAULT_GRACE_MS
  if (graceMs > 86_400_000) throw usageError(`--grace is '${flags.text('--grace')}'. Expected at most 24h.`)
  const forMs = flags.duration('--for')
  if (forMs !== undefined && forMs > 2_147_483_647)
    throw usageError(`--for is '${flags.text('--for')}'. Expected at most 24d.`)
  const options = flags.options<CreateNodeOptions<Handlers>>()
  const listen = httpAddressOf(
    flags,
    isLocalOnly(options.join) ? FREE_PORT_HTTP_ADDRESS : DEFAULT_HTTP_ADDRESS,
  )
  const monitor = monitorOptionsOf(flags)

  const handlers: Record<string, (run: never) => unknown> = {}
  const tasks: { path: string; tasks: readonly object[] }[] = []
  const middleware = new Map<string, readonly Middleware[]>()
  for (const path of flags.list('--handlers') ?? []) {
    const file = await loadHandlers(path)
    const duplicate = Object.keys(file.handlers).find(name => Object.hasOwn(handlers, name))
    if (duplicate !== undefined)
      throw usageError(
        `The handler '${duplicate}' in ${path} is also defined in another handlers file. Rename one of the two.`,
      )
    Object.assign(handlers, file.handlers)
    tasks.push({ path, tasks: file.tasks })
    if (file.middleware !== undefined) middleware.set(pathToFileURL(path).href, file.middleware)
  }
  for (const [name, handler] of Object.entries(handlers))
    handlers[name] = withMiddlewareFiles(handler, [...middleware.keys()])

  const crontabPaths = flags.list('--crontab') ?? []
  const machine = machineOf(flags)
  const crontabChoices = { ...flags.texts<CrontabReadOptions>('--tz', '--form'), machine }
  const mayHaveTasks = isWorker || store !== undefined || (dataDir !== undefined && existsSync(dataDir))
  const crontabs = await readCrontabsAtStart(context, crontabPaths, crontabChoices, mayHaveTasks)
  const read = crontabs.flatMap(each => (each.read instanceof Error ? [] : [each.read]))
  const all = flags.value('--commands') === true
  const patterns = all ? [] : (flags.list('--commands') ?? [])
  // Tasks can target only a process with an explicit name.
  const host = options.nodeName ?? instanceName()
  const allowed = [
    ...(all ? [ANY_COMMAND] : patterns),
    ...read.flatMap(each => jobsOfLines(each.name, each, host)),
  ]
  const runsCommands = all || crontabPaths.length > 0 || patterns.length > 0
  const log = await createLog(context)
  const own = new Set([...Object.keys(handlers), ...(runsCommands ? ['command'] : [])])
  const limits = flags.list('--limit')
  const common: CreateNodeOptions<Handlers> = omitUndefined<object>({
    ...options,
    nodeName: host,
    handlers,
    middleware: middleware.size === 0 ? undefined : [...middleware.values()].flat(),
    commands: runsCommands ? all || patterns : undefined,
    ...labelsOf(flags.list('--label'), machine),
    limits: limits && parseLimitFlags(limits),
    log: log && ((line: string) => log.warn(line)),
  })
  const node = isWorker
    ? common
    : withEnvironment(
        omitUndefined({
          ...common,
          dataDir,
          store: flags.has('--memory') ? MEMORY : store,
          monitor,
          encryption: await readKeyFile(context),
          http: listen && omitUndefined({ listen, ...(options.http as object) }),
          ...meshOptions(flags, context.world.env),
        }),
        context.world.env,
      )
  const report = new UpReport(context, {
    quiet: flags.has('--quiet'),
    own,
    log,
    showsResults: context.world.stdout.isTTY,
  })
  // Register the commands now, because stored tasks may run before the crontabs are imported.
  for (const { lines, reboots } of read) report.name([...lines, ...reboots])
  return {
    node,
    ownLines: new OwnLines(),
    workerDir: isWorker ? dataDirOf(context, DEFAULT_WORKER_DIR) : undefined,
    dataDir,
    store,
    report,
    crontabs,
    crontabPaths,
    crontabChoices,
    tasks,
    graceMs,
    isApiOpen: dataDir !== undefined || (typeof node.http === 'object' && node.http.token !== undefined),
    forMs,
    allowed: patterns.length > 0 || crontabPaths.length > 0 ? allowed : undefined,
    host,
    isInMesh: isWorker || node.listen !== undefined || node.join !== undefined,
  }
}

/** Returns the database URL, if any. CARILLON_STORE applies only if no flag selects the storage. */
function databaseUrlOf({ world, flags }: CommandContext): string | undefined {
  const store = flags.text('--store')
  const isElsewhere = flags.has('--data') || flags.has('--memory')
  if (store === undefined) return isElsewhere ? undefined : world.env.CARILLON_STORE?.trim() || undefined
  if (isElsewhere)
    throw usageError(`--store cannot be combined with ${flags.has('--data') ? '--data' : '--memory'}.`)
  return store
}

/** Returns the structured log, or undefined without `--log-format json`. */
async function createLog({ world, json, flags }: CommandContext): Promise<UpLog | undefined> {
  if (flags.text('--log-format') !== 'json') return undefined
  if (json) throw usageError('--log-format json cannot be combined with --json.')
  const { UpLog } = await import('./up-log.ts')
  return new UpLog({ quiet: flags.has('--quiet'), write: line => void world.stdout.write(line) })
}

function monitorOptionsOf(flags: Flags): CreateNodeOptions<Handlers>['monitor'] {
  const monitor = flags.text('--monitor')
  if (monitor === undefined) {
    if (flags.has('--public-metrics')) throw usageError('--public-metrics requires --monitor.')
    return undefined
  }
  const listen = parseListenFlag('--monitor', monitor, EXAMPLE_MONITOR_ADDRESS)
  if (listen === undefined) return undefined
  const token = flags.has('--public-metrics') ? false : undefined
  return { listen, token }
}

/** Performs the checks of `carillon up` that need neither files nor environment variables, except on the `ignored` flags. */
export function checkUpFlags(flags: Flags, ignored: readonly Flag[]): void {
  parseLimitFlags(flags.list('--limit') ?? [])
  if (flags.has('--worker')) {
    checkWorkerFlags(flags, ignored)
    parseJoinSettings(flags.list('--join') ?? [], {})
    return
  }
  const options = { ...flags.options<CreateNodeOptions<Handlers>>(), ...meshOptions(flags, {}) }
  const mesh = meshSettings(options)
  if (mesh?.listen !== undefined) parseAddress(mesh.listen, '--listen')
  if (mesh?.advertise !== undefined) parseAddress(mesh.advertise, '--advertise')
  checkApiUrl(options.http)
  parseListen(httpAddressOf(flags, DEFAULT_HTTP_ADDRESS), '--http')
  parseListen(monitorOptionsOf(flags), '--monitor')
}

/** Returns the HTTP listen address, or undefined for `off`. */
function httpAddressOf(flags: Flags, defaultAddress: string): string | undefined {
  const listen = parseListenFlag('--http', flags.text('--http') ?? defaultAddress, DEFAULT_HTTP_ADDRESS)
  if (listen !== undefined && flags.has('--http-cert') !== flags.has('--http-key'))
    throw usageError('--http-cert and --http-key must be used together.')
  return listen
}

/** Parses `HOST:PORT` or a bare port. Returns undefined for `off`. */
function parseListenFlag(flag: string, text: string, example: string): string | undefined {
  if (text === 'off') return undefined
  const [, host = '127.0.0.1', port] = /^(?:(.+):|:)?(\d{1,5})$/.exec(text) ?? []
  if (port !== undefined && Number(port) <= 65_535) return `${host}:${port}`
  throw usageError(`${flag} is '${text}'. Expected HOST:PORT (like ${example}), a port or off.`)
}

const LIMIT_PATTERN = /^([^=]+)=\s*(\d+)(\/[^ ]+)?( waiting)?( per tenant)?\s*$/

/**
 * Parses values such as `mail=5`, `mail=100/m`, `mail=1000 waiting` and `mail=2 per tenant`. All limits given for a
 * handler apply together.
 */
export function parseLimitFlags(given: readonly string[]): NamedLimits {
  const limits: Record<string, LimitOptions[]> = {}
  for (const text of given) {
    const [, name, number, period, waiting, per] = LIMIT_PATTERN.exec(text) ?? []
    if (name === undefined || (period !== undefined && waiting !== undefined))
      throw usageError(
        `--limit must look like HANDLER=5, HANDLER=100/m, 'HANDLER=1000 waiting' or 'HANDLER=5 per tenant', but got '${text}'.`,
      )
    const count = Number(number)
    const bound =
      period !== undefined
        ? { rate: `${number}${period}` }
        : waiting !== undefined
          ? { waiting: count }
          : { concurrency: count }
    limits[name] = [...(limits[name] ?? []), { ...bound, ...(per === undefined ? {} : { per: 'tenant' }) }]
  }
  return limits
}
