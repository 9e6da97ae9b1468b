/**
 * Finds the node to which a command connects. The order of precedence is `--store`, `--join`, `--url`, CARILLON_URL,
 * the data directory, where a running node records its address and token, and then CARILLON_STORE.
 *
 * The token from a data directory is sent only to the recorded address, and only while the process that wrote it is
 * alive. A directory with slots may have several nodes. The first live one is used, unless the command acts on one
 * specific node, which the user must then select.
 */

import { existsSync } from 'node:fs'
import { readdir, readFile, stat } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { DEFAULT_DATA_DIR, slotPath } from '../adapters/stores/slots.ts'
import { textOfFile } from '../lib/decode.ts'
import { redactUrl } from '../lib/redact.ts'
import { CliError, EXIT, usageError } from './arguments.ts'
import { type CommandContext, unreadableFileError } from './context.ts'
import type { MeshJoinOptions, RemoteNode } from './remote.ts'

/** The default HTTP address of `carillon up`. */
export const DEFAULT_HTTP_ADDRESS = '127.0.0.1:7410'
const TIMEOUT_MS = 30_000
/** A node that opened its data directory less than this long ago may still be starting its HTTP API. */
const API_STARTUP_MS = 10_000
const POLL_INTERVAL_MS = 100
/** The number of polls to wait for a node that was launched together with this command to open its directory. */
const STARTUP_POLLS = 10
/** After this many polls, the command prints what it is waiting for. */
const POLLS_BEFORE_NOTICE = 10

interface FindOptions {
  /** `one` means that the command acts on a specific node and not on the whole mesh. */
  readonly whose?: 'any' | 'one'
  /** Whether to wait for a node that is starting. */
  readonly waits?: boolean
}

interface ApiEndpoint {
  readonly url: string
  readonly token: string
}

export async function findNode(
  context: CommandContext,
  { whose = 'any', waits = true }: FindOptions = {},
): Promise<RemoteNode> {
  const { flags } = context
  const { nodes, env } = context.world
  const store = storeOf(context)
  if (store !== undefined) return connectViaDatabase(context, store)
  const join = flags.list('--join')
  if (join !== undefined) return connectViaMesh(context, join)
  if (flags.has('--mesh')) throw usageError('--mesh requires --join or --store.')
  const url = (flags.text('--url') ?? env.CARILLON_URL)?.trim() || undefined
  if (url !== undefined) {
    checkUrl(url, flags.has('--url') ? '--url' : 'CARILLON_URL')
    return nodes.connect({ url, token: await tokenFor(context, url), timeoutMs: TIMEOUT_MS })
  }
  const dataDir = dataDirOf(context)
  const isGiven = flags.has('--data') || withoutLineEnd(env.CARILLON_DATA) !== undefined
  const api = await waitForApi(context, dataDir, isGiven, { whose, waits })
  const token = (await flags.read('--token-file', readToken)) ?? api.token
  return nodes.connect({ url: api.url, token, timeoutMs: TIMEOUT_MS })
}

const OTHER_TARGET_FLAGS = ['--join', '--url', '--token-file', '--data'] as const

/** Returns the URL of the database through which the command connects, if it does. */
export function storeOf({ flags, world: { env } }: CommandContext): string | undefined {
  const other = OTHER_TARGET_FLAGS.find(flag => flags.has(flag))
  if (flags.has('--store')) {
    if (other !== undefined) throw usageError(`--store cannot be combined with ${other}.`)
    return flags.text('--store')
  }
  if (other || env.CARILLON_URL?.trim() || env.CARILLON_DATA?.trim() || existsSync(DEFAULT_DATA_DIR))
    return undefined
  return env.CARILLON_STORE?.trim() || undefined
}

async function connectViaDatabase(context: CommandContext, store: string): Promise<RemoteNode> {
  const { databaseKindOf } = await import('../adapters/stores/databases/kinds.ts')
  if (databaseKindOf(store.trim()) === undefined)
    throw usageError(
      `${context.flags.has('--store') ? '--store' : 'CARILLON_STORE'} is not the URL of a supported database, like postgres://user@host/name. For a node's HTTP API, use --url.`,
    )
  const node = await context.world.nodes.join({ store, mesh: { name: context.flags.text('--mesh') } })
  context.addCleanup(async () => node.close?.())
  return node
}

async function connectViaMesh(context: CommandContext, join: readonly string[]): Promise<RemoteNode> {
  const { nodes, env } = context.world
  const { flags } = context
  const isNodeNamed = flags.has('--url') || flags.has('--token-file') || flags.has('--data')
  if (isNodeNamed) throw usageError('--join cannot be combined with --url, --token-file or --data.')
  const node = await nodes.join({ join, mesh: await meshCredentials(flags.text('--mesh'), env) })
  context.addCleanup(async () => node.close?.())
  return node
}

/**
 * Returns the mesh name and secret. The secret comes from the environment, because other users can see command lines.
 */
async function meshCredentials(
  name: string | undefined,
  env: Readonly<Record<string, string | undefined>>,
): Promise<MeshJoinOptions['mesh']> {
  const { meshSecretIn } = await import('../api/options/mesh-options.ts')
  const secret = meshSecretIn(env)
  return { ...(name === undefined ? {} : { name }), ...(secret === undefined ? {} : { secret }) }
}

export function dataDirOf(context: CommandContext, fallback = DEFAULT_DATA_DIR): string {
  return context.flags.text('--data') ?? withoutLineEnd(context.world.env.CARILLON_DATA) ?? fallback
}

/** A variable that comes from a Windows file or from `echo` may end with a line break. */
function withoutLineEnd(text: string | undefined): string | undefined {
  return text?.replace(/[\r\n]+$/, '') || undefined
}

function checkUrl(url: string, from: string): void {
  const parsed = URL.parse(url)
  const isAddress = parsed !== null && /^https?:$/.test(parsed.protocol)
  // This message must not repeat the URL, which contains credentials.
  if (isAddress && (parsed.username !== '' || parsed.password !== ''))
    throw usageError(
      `${from} must not contain a user name or password. Pass the API token with --token-file or CARILLON_TOKEN.`,
    )
  if (isAddress && parsed.search === '' && parsed.hash === '') return
  throw usageError(`${from} is '${redactUrl(url)}'. Expected the URL of a node, like http://127.0.0.1:7410.`)
}

async function tokenFor(context: CommandContext, url: string): Promise<string | undefined> {
  if (context.flags.has('--token-file')) return context.flags.read('--token-file', readToken)
  const token = context.world.env.CARILLON_TOKEN?.trim()
  if (token !== undefined && token !== '') return token
  // Fall back to the data directory's token, but only if its node has this address.
  const { nodes } = context.world
  const dataDir = dataDirOf(context)
  for (const directory of [dataDir, ...(await listSlotDirectories(dataDir))]) {
    const api = await nodes.findApi(directory).catch(() => undefined)
    const isSame = api !== undefined && URL.parse(api.url)?.origin === URL.parse(url)?.origin
    if (isSame && nodes.isAlive(api.pid, api.start)) return api.token
  }
  return undefined
}

async function readToken(path: string): Promise<string> {
  const bytes = await readFile(path).catch(error =>
    Promise.reject(unreadableFileError(error, path, 'the token file')),
  )
  const token = textOfFile(bytes, `the token file ${path}`).trim()
  if (token !== '') return token
  throw new CliError(
    EXIT.usage,
    'INVALID',
    `The token file ${path} is empty. It must contain the node's API token.`,
  )
}

/** Returns the API of the node that has the directory open, or throws an error that explains why there is none. */
async function waitForApi(
  context: CommandContext,
  dataDir: string,
  isGiven: boolean,
  { whose, waits }: Required<FindOptions>,
): Promise<ApiEndpoint> {
  const start = `Start a node with \`carillon up${isGiven ? ` --data ${dataDir}` : ''}\`, or connect to one with --url.`
  for (let polls = 0; ; polls++) {
    const found = await findLiveApi(context, dataDir, whose)
    if (found instanceof Object) return found
    const directories = [dataDir, ...(await listSlotDirectories(dataDir))]
    const isStarting = await isAnyStarting(context, directories)
    if (!isStarting)
      for (const directory of directories) {
        const why = await explainMissingApi(context, directory)
        if (why !== undefined) throw why
      }
    if (!waits || (!isStarting && polls >= STARTUP_POLLS)) throw unreachable(`${found} ${start}`)
    if (polls === POLLS_BEFORE_NOTICE && !context.json)
      context.warn(`carillon: A node is starting in ${dataDir}. Waiting for its HTTP API.`)
    await context.world.sleep(POLL_INTERVAL_MS)
  }
}

/** Returns the running node's API, or a message if no node is running in the directory. */
async function findLiveApi(
  context: CommandContext,
  dataDir: string,
  whose: 'any' | 'one',
): Promise<ApiEndpoint | string> {
  const { nodes } = context.world
  const found = await stat(dataDir).catch((error: NodeJS.ErrnoException) => error)
  if (found instanceof Error) {
    if (found.code === 'ENOENT')
      return `No node was found, because the data directory ${dataDir} does not exist.`
    throw permissionError(dataDir, found)
  }
  if (!found.isDirectory())
    throw new CliError(
      EXIT.usage,
      'INVALID',
      `${dataDir} is not a directory. Pass the node's data directory to --data.`,
    )
  const api = await nodes.findApi(dataDir).catch(error => {
    if (isPermissionError(error)) throw permissionError(dataDir, error)
    throw error
  })
  if (api !== undefined && nodes.isAlive(api.pid, api.start)) return api
  const slots = await listSlotDirectories(dataDir)
  if (slots.length === 0) return `No node is running in ${dataDir}.`
  return (await findApiInSlots(context, slots, whose)) ?? `No node is running in any slot of ${dataDir}.`
}

/** Whether a node has just opened one of the directories. */
async function isAnyStarting(
  { world, now }: CommandContext,
  directories: readonly string[],
): Promise<boolean> {
  for (const directory of directories) {
    const owner = await readOwnerFile(directory)
    if (owner === undefined || owner.host !== hostname() || !world.nodes.isAlive(owner.pid, undefined))
      continue
    const openMs = now - owner.startedAt
    if (openMs >= 0 && openMs < API_STARTUP_MS) return true
  }
  return false
}

/** Explains why the node that has the directory open cannot be reached. Returns undefined if no node has it open. */
async function explainMissingApi({ world }: CommandContext, dataDir: string): Promise<CliError | undefined> {
  const { nodes } = world
  const api = await nodes.findApi(dataDir).catch(() => undefined)
  const owner = await readOwnerFile(dataDir)
  const isHere = owner?.host === hostname()
  if (owner !== undefined && !isHere && api !== undefined) {
    // The node may be in a container, where its process cannot be checked from here.
    return unreachable(
      `${dataDir} is in use by process ${owner.pid} on host ${owner.host}. Connect to that node with --url and --token-file. On its own host, its URL is ${api.url}`,
    )
  }
  const ownerStart = owner?.pid === api?.pid ? api?.start : undefined
  if (owner !== undefined && (!isHere || nodes.isAlive(owner.pid, ownerStart))) {
    const where = isHere ? '' : ` on host ${owner.host}`
    return unreachable(
      `${dataDir} is in use by process ${owner.pid}${where}, which has no HTTP API. Start the node with http: '127.0.0.1:7410' or \`carillon up --http 127.0.0.1:7410\`. If the node is still starting, try again later.`,
    )
  }
  return undefined
}

/**
 * Returns the API of the first live node in the slots. Slots are the `slot-N` subdirectories that let several processes
 * share one data directory.
 */
async function findApiInSlots(
  context: CommandContext,
  slots: readonly string[],
  whose: 'any' | 'one',
): Promise<{ url: string; token: string } | undefined> {
  const { nodes } = context.world
  const living: Array<{ path: string; api: { url: string; token: string } }> = []
  let denied: CliError | undefined
  for (const path of slots) {
    const api = await nodes.findApi(path).catch(error => {
      if (!isPermissionError(error)) throw error
      denied = permissionError(path, error)
      return undefined
    })
    if (api !== undefined && nodes.isAlive(api.pid, api.start)) living.push({ path, api })
  }
  const [first, ...others] = living
  if (first === undefined && denied !== undefined) throw denied
  if (first === undefined) return undefined
  if (others.length === 0) return first.api
  const rest = others.map(({ path }) => path).join(' and ')
  if (whose === 'one')
    throw usageError(`Nodes are running in ${first.path} and ${rest}. Select one with --data.`)
  if (!context.json)
    context.warn(
      `carillon: Using the node in ${first.path}. ${others.length > 1 ? 'Other nodes are' : 'Another node is'} running in ${rest}.`,
    )
  return first.api
}

/**
 * Returns a data directory's `slot-N` subdirectories in numeric order. Each process that shares the directory uses one
 * slot.
 */
export async function listSlotDirectories(dataDir: string): Promise<string[]> {
  const names = await readdir(dataDir).catch(() => [])
  const numbers = names
    .map(name => Number(SLOT_DIRECTORY_PATTERN.exec(name)?.[1] ?? Number.NaN))
    .filter(n => !Number.isNaN(n))
  return numbers.sort((a, b) => a - b).map(slot => slotPath(dataDir, slot))
}

const SLOT_DIRECTORY_PATTERN = /^slot-([1-9]\d*)$/

interface DataDirOwner {
  readonly pid: number
  readonly host: string
  /** Epoch milliseconds, or NaN if unknown. */
  readonly startedAt: number
}

async function readOwnerFile(dataDir: string): Promise<DataDirOwner | undefined> {
  try {
    const { pid, host, startedAt } = JSON.parse(await readFile(join(dataDir, 'OWNER'), 'utf8')) as {
      readonly [field in keyof DataDirOwner]?: unknown
    }
    return typeof pid === 'number' && typeof host === 'string'
      ? { pid, host, startedAt: Date.parse(String(startedAt)) }
      : undefined
  } catch (error) {
    if (isPermissionError(error)) throw permissionError(dataDir, error)
    return undefined
  }
}

function isPermissionError(error: unknown): boolean {
  const { code, cause } = error as { code?: unknown; cause?: { code?: unknown } }
  return [code, cause?.code].some(each => each === 'EACCES' || each === 'EPERM')
}

function permissionError(dataDir: string, error: unknown): CliError {
  const { code = '' } = error as { code?: string }
  return unreachable(
    `No permission to read the data directory ${dataDir}${/^E[A-Z]+$/.test(code) ? ` (${code})` : ''}. Run this command as the user that runs the node, or use --url and --token-file.`,
  )
}

function unreachable(message: string): CliError {
  return new CliError(EXIT.unreachable, 'UNREACHABLE', message)
}
