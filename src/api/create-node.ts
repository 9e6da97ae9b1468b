/** createNode: checks the options, starts the engine's thread, and returns the node. */

import type { Endpoint } from '../adapters/network/addresses.ts'
import { DATABASE } from '../adapters/network/addresses.ts'
import { shellHandler } from '../adapters/shell/shell.ts'
import { namespaceOf } from '../adapters/stores/databases/namespace.ts'
import { pinLevelAddon } from '../adapters/stores/level-addon.ts'
import { portOfSlot, slotPath } from '../adapters/stores/slots.ts'
import {
  announceApi,
  apiToken,
  discardOtherToken,
  generateToken,
  withdrawApi,
} from '../adapters/system/api-files.ts'
import { wallNow } from '../adapters/system/native-time.ts'
import { instanceName, machineName, workerName } from '../adapters/system/process-identity.ts'
import { SystemClock } from '../adapters/system/system-clock.ts'
import { SystemRandom } from '../adapters/system/system-random.ts'
import { startThreadPool, widenThreadPool } from '../adapters/threads/thread-pool.ts'
import type { FreezeView } from '../model/task/controls/freeze.ts'
import { hostLabels, labelsOfNamedProcess } from '../model/task/hosts/hosts.ts'
import { invalid } from '../model/task/options/schema.ts'
import { auditOwnCalls } from './audit/audit-own-calls.ts'
import type { TlsFiles } from './contracts/server.ts'
import type { Log } from './events/warnings.ts'
import { setExitCodeOnFailure } from './exit-code.ts'
import { withAnnouncedCommands } from './handlers/announced-commands.ts'
import { getHandlerPlacement } from './handlers/handler-at.ts'
import { tracingLoaded } from './handlers/tracing.ts'
import { loadHttp } from './load-http.ts'
import { LocalNode } from './local-node.ts'
import { substituteFor } from './node-substitute.ts'
import { unusedTokenWarning, withEnvironment } from './options/environment.ts'
import { meshSettings } from './options/mesh-options.ts'
import {
  apiUrls,
  checkApiUrl,
  checkDefer,
  checkedLimits,
  checkedSql,
  checkedStorePassword,
  checkHandlers,
  checkHooks,
  createLogger,
  encryptionKeys,
  monitorEventLoopDelay,
  monitorSettings,
  parseListen,
  parseMaxMemory,
  parseRetention,
  startupFreeze,
  urlOfSlot,
  watchdogSettings,
} from './options/node-options.ts'
import { type CreateNodeOptions, checkNodeShape } from './options/options.ts'
import { storageOf, withStorageAdvice } from './options/storage-options.ts'
import { closeOnSignals } from './process-signals.ts'
import { HandlerWorkers, startThread } from './thread.ts'
import type { DeferredIf, Handlers, Node, NoHandlers } from './types.ts'

// This must run on import, because libuv's pool size is fixed at first use, which may precede `createNode()`.
widenThreadPool()

/** Starts a node with `defer: true`. Its `schedule()` and `cancel()` calls can report `'deferred'`. */
export function createNode<const H extends Handlers = NoHandlers>(
  options: CreateNodeOptions<H> & { readonly defer: true },
): Promise<Node<H, 'deferred'>>
/**
 * Starts a node, which stores tasks and runs their handlers when the tasks are due. The scheduler runs in a
 * worker thread, and handlers run in the calling thread by default.
 *
 * The node stores its tasks in `./carillon-data`, unless you set `dataDir` or `store`.
 * @throws `INVALID` if an option is invalid.
 * @throws `STORE_LOCKED` if another process is using the data directory or the database, or if all `slots`
 * are in use.
 * @throws `STORE_FORMAT`, `STORE_ENCRYPTED`, `STORE_CORRUPT`, `STORE_FULL`, `STORE_UNREACHABLE`,
 * `STORE_FAILED` or `MESH_STORE` if the stored data cannot be opened.
 * @throws `LISTEN_FAILED` if a port cannot be bound.
 * @throws `UNSUPPORTED` if the platform lacks a required feature.
 * @example
 * ```ts
 * const node = await createNode({
 *   dataDir: './data',
 *   handlers: { greet: (run: Run<string>) => `Hello, ${run.payload}` },
 * })
 * const task = await node.schedule({ name: 'greet', payload: 'Ann', after: '5s' })
 * console.log(await task.result())
 * ```
 */
export function createNode<
  const H extends Handlers = NoHandlers,
  Defer extends boolean | undefined = boolean | undefined,
>(options?: CreateNodeOptions<H> & { readonly defer?: Defer }): Promise<Node<H, DeferredIf<Defer>>>
export async function createNode<H extends Handlers>(
  options: CreateNodeOptions<H> = {},
): Promise<Node<H, 'deferred'>> {
  checkOptions(options)
  const substitute = substituteFor(options)
  if (substitute !== undefined) return substitute as Node<H>
  const node = await startNode({ ...withEnvironment(options, process.env), ...storageOf(options) }).catch(
    error => {
      throw withStorageAdvice(error, options)
    },
  )
  return node as unknown as Node<H>
}

/** `options.store` is a database URL or undefined. Without it and `dataDir`, the node stores its tasks in memory. */
async function startNode(options: CreateNodeOptions<Handlers>): Promise<LocalNode> {
  const { store } = options
  const storePassword = checkedStorePassword(options)
  const sql = checkedSql(options.sql, store)
  const address = parseListen(options.http, 'http')
  const givenUrl = checkApiUrl(options.http)
  const monitor = monitorSettings(options)
  const log = createLogger(options)
  const mesh = meshSettings(options)
  const builtInHandlers = commandHandler(options, mesh !== undefined)
  const isInstance = mesh?.schedulers !== undefined
  checkDefer(options.defer, isInstance)
  const watchdog = watchdogSettings(options)
  const maxMemory = parseMaxMemory(options)
  startThreadPool()
  if (options.dataDir !== undefined) pinLevelAddon()
  const canTrace = tracingLoaded()
  const { nodeName = instanceName() } = options
  const data = {
    nodeName,
    dataDir: options.dataDir,
    store,
    sql,
    hasStorePassword: storePassword !== undefined,
    startupFreeze: startupFreeze(options),
    slots: options.slots,
    keys: encryptionKeys(options),
    durability: options.durability ?? 'sync',
    repair: options.repair ?? false,
    maxMemory,
    past: parseRetention(options),
    deadMax: typeof options.keep === 'object' ? options.keep.deadLetters : undefined,
    mesh,
    monitor,
    commands: options.commands,
    defers: options.defer,
  }
  const program = isInstance ? 'instance-thread' : 'engine-thread'
  const started = await startThread(program, port => ({ port, ...data }), { log, storePassword })
  await canTrace
  const { profile = 'balanced' } = options
  const node = new LocalNode(
    {
      ...started,
      random: new SystemRandom(),
      clock: new SystemClock(log),
      handlerWorkers: new HandlerWorkers(started.thread),
    },
    {
      worker: workerName(nodeName),
      profile,
      concurrency: options.concurrency ?? 100,
      labels: labelsOf(options, nodeName, mesh === undefined),
      limits: checkedLimits(options.limits),
      watchdog,
      maxMemory,
      capture: options.capture,
      middleware: options.middleware,
      meta: options.meta,
      handlers: { ...builtInHandlers, ...options.handlers },
      autoBootstraps: store !== undefined && mesh?.join.length === 0,
      defers: options.defer,
      namespace: namespaceOf(store),
      keepsListsLocal: mesh?.listen === DATABASE,
    },
    { ...started, commands: options.commands },
  )
  auditOwnCalls(node)
  if (monitor !== undefined) monitorEventLoopDelay(monitor, node.ended)
  if (log !== undefined) {
    node.logWarningsTo(log)
    if (process.pid === 1 && spawnsProcesses(options))
      log(
        'Node.js is running as PID 1 and does not reap the background processes of commands and handlers, so zombie processes will accumulate. Start the container with --init (`init: true` in Compose).',
      )
    const warning = unusedTokenWarning(options, process.env)
    if (warning !== undefined) log(warning)
  }
  if (node.handlersReady !== undefined || address !== undefined)
    await node.bufferEventsUntil(
      waitForHandlers(node).then(() =>
        address === undefined ? undefined : startHttpApi(node, address, givenUrl, options, log),
      ),
    )
  if (data.startupFreeze !== undefined && store !== undefined && mesh?.join.length === 0)
    await spreadFreeze(node, data.startupFreeze)
  setExitCodeOnFailure(node, store ?? options.dataDir)
  if (options.signals === true) closeOnSignals(node)
  return node
}

/** Every label adds queues to the flow control between nodes, so a mesh node with a default name declares no host labels. */
function labelsOf(
  { nodeName, labels = [] }: CreateNodeOptions<Handlers>,
  name: string,
  isStandalone: boolean,
): readonly string[] {
  if (nodeName !== undefined) return labelsOfNamedProcess(nodeName, labels)
  return isStandalone ? [...labels, ...hostLabels(name, labels)] : labels
}

function checkOptions(options: CreateNodeOptions<Handlers>): void {
  if (typeof options !== 'object' || options === null)
    throw invalid('options', options, 'an object of node options')
  checkNodeShape(options)
  checkHooks(options)
  checkHandlers(options.handlers)
  checkedLimits(options.limits, options.handlers)
}

/** Waits for the handlers to load. Closes the node if one fails to load. */
async function waitForHandlers(node: LocalNode): Promise<void> {
  try {
    await node.handlersReady
  } catch (error) {
    await node.close({ graceMs: 0 }).catch(() => undefined)
    throw error
  }
}

/** Freezes the instances that already run on the node's database. Closes the node if that fails. */
async function spreadFreeze(node: LocalNode, { until, why }: FreezeView): Promise<void> {
  try {
    await node.ready()
    const remainingMs = Math.floor(until - wallNow())
    if (remainingMs > 0) await node.freeze({ for: remainingMs, why, wait: false })
  } catch (error) {
    await node.close({ graceMs: 0 }).catch(() => undefined)
    throw error
  }
}

/** Opens the HTTP API. Closes the node if that fails. */
async function startHttpApi(
  node: LocalNode,
  address: Endpoint,
  givenUrl: string | undefined,
  { http, dataDir: givenDir }: CreateNodeOptions<Handlers>,
  log: Log | undefined,
): Promise<void> {
  const { slot } = node
  const dataDir = givenDir === undefined || slot === undefined ? givenDir : slotPath(givenDir, slot)
  const port = slot === undefined ? address.port : portOfSlot(address.port, slot)
  try {
    const given = typeof http === 'object' ? http.token?.trim() : undefined
    const token = given ?? (dataDir === undefined ? generateToken() : await apiToken(dataDir))
    if (dataDir !== undefined && (await discardOtherToken(dataDir, 'TOKEN', token)))
      log?.(`Deleted ${dataDir}/TOKEN, because CARILLON_TOKEN or http.token has replaced its token.`)
    const signIn = given === undefined && dataDir !== undefined ? 'file' : 'given'
    const { startHttp } = await loadHttp()
    const server = await startHttp(node, { ...address, port, token, tls: tlsOf(http), signIn })
    const { url, localUrl } = server
    const close = async (): Promise<void> => {
      // A stale address file is harmless, because readers check whether this process is still alive.
      if (dataDir !== undefined) await withdrawApi(dataDir).catch(() => undefined)
      await server.close()
    }
    const urls = givenUrl === undefined ? apiUrls(url, address.host) : [urlOfSlot(givenUrl, slot)]
    const ownTokenOnly = typeof http === 'object' && http.ownTokenOnly === true
    node.serve({ url, localUrl, close }, { urls, token, ownTokenOnly, machine: machineName() })
    if (dataDir !== undefined) await announceApi(dataDir, { url: localUrl, pid: process.pid, token })
  } catch (error) {
    await node.close().catch(() => undefined)
    throw error
  }
}

function tlsOf(http: CreateNodeOptions<Handlers>['http']): TlsFiles | undefined {
  const { cert, key } = typeof http === 'object' ? http : {}
  if (cert === undefined && key === undefined) return undefined
  for (const [field, path] of Object.entries({ 'http.cert': cert, 'http.key': key }))
    if (path?.includes('-----BEGIN'))
      throw invalid(field, 'the contents of a PEM file', 'the path of that file')
  if (cert !== undefined && key !== undefined) return { cert, key }
  const field = cert === undefined ? 'http.cert' : 'http.key'
  throw invalid(
    field,
    undefined,
    'the path of a PEM file, because http.cert and http.key must be set together',
  )
}

/** Returns true if the node starts child processes, which may leave orphaned processes behind. */
function spawnsProcesses({ commands = false, handlers = {} }: CreateNodeOptions<Handlers>): boolean {
  return (
    commands !== false ||
    Object.values(handlers).some(handler => getHandlerPlacement(handler)?.workers?.run === 'process')
  )
}

/** A standalone node fails a command that it does not allow, because no other node could run that command. */
function commandHandler(options: CreateNodeOptions<Handlers>, isInMesh: boolean): Handlers {
  const { commands } = options
  if (commands === undefined || commands === false) return {}
  const handler = shellHandler({ allow: commands }) as Handlers[string]
  return { command: isInMesh && commands !== true ? withAnnouncedCommands(handler, [...commands]) : handler }
}
