/** Where the runs of a handler are carried out, and within which bounds: the options of `handlerAt()` and of `handle()` with a file. */

import { fileURLToPath } from 'node:url'
import { type ContainerSpec, RUNTIMES, type RuntimeName } from '../../adapters/containers/runtime.ts'
import { invalid } from '../../task/options/schema.ts'
import { parseDuration } from '../../task/schedule/duration.ts'
import { optionsOf } from '../call-options.ts'
import { type HandlerOptions, handlerOptionsOf } from './define-handler.ts'
import type { HttpTarget } from './http-handler.ts'

export interface InlineOptions extends HandlerOptions {
  /** In the user's thread. */
  readonly run?: 'inline' | undefined
}

interface OwnWorkersOptions extends HandlerOptions {
  /** How many of them: each carries out one run at a time. Default: as many as there are CPUs, at most 4. */
  readonly concurrency?: number | undefined
  /** How long a run may go on after its timeout or its cancel; then its worker is ended. Default: 5 s. */
  readonly grace?: string | number | undefined
}

export interface ThreadOptions extends OwnWorkersOptions {
  /** In threads: for work that keeps the CPU busy. */
  readonly run: 'thread'
  /** The heap of each thread. A run that needs more ends its thread. Default: as Node does. */
  readonly memoryMb?: number | undefined
}

export interface ProcessOptions extends OwnWorkersOptions {
  /** In processes, which are kept for the next runs: for what can crash, or fill the memory. */
  readonly run: 'process'
  /** The memory of each process. A run by which it gets more ends it. Default: as Node does. */
  readonly memoryMb?: number | undefined
}

export interface HttpOptions extends HandlerOptions {
  /** By another service: a run is a POST to the URL, and the answer its result. */
  readonly run: 'http'
  /** Signs each request (`carillon-signature`), so that the service knows who has sent it. */
  readonly secret?: string | undefined
  /** More headers, like `authorization`. */
  readonly headers?: Readonly<Record<string, string>> | undefined
  /** How long the service may take to answer. Default: 1 minute. */
  readonly timeout?: string | number | undefined
}

export interface ContainerOptions extends HandlerOptions {
  /** In a container of its own for each run: for any program, with limits that hold. */
  readonly run: 'container'
  /** The program and its arguments. Default: what the image says. */
  readonly command?: readonly string[] | undefined
  /** What runs it. Default: docker. */
  readonly runtime?: RuntimeName | undefined
  /** How many at a time. Default: as many as there are CPUs, at most 4. */
  readonly concurrency?: number | undefined
  /** Default: no limit. */
  readonly memoryMb?: number | undefined
  /** How many CPUs it may keep busy, like 0.5. Default: no limit. */
  readonly cpus?: number | undefined
  /** True: that of the runtime; a text: the one of that name. Default: none. */
  readonly network?: boolean | string | undefined
  /** Its environment, beside that of the image. */
  readonly env?: Readonly<Record<string, string>> | undefined
  /** More flags for `docker run` or `podman run`, like `--volume=/data:/data`. */
  readonly flags?: readonly string[] | undefined
  /** From SIGTERM at a timeout or a cancel to its end. Default: 5 s. */
  readonly grace?: string | number | undefined
}

export type FileOptions = InlineOptions | ThreadOptions | ProcessOptions
export type HandlerAtOptions = FileOptions | HttpOptions | ContainerOptions

interface CheckedFilePlace {
  readonly run: 'inline' | 'thread' | 'process'
  readonly options: HandlerOptions
  readonly graceMs: number
  readonly memoryMb: number | undefined
}

/** Options of a handler, wherever its runs are carried out. */
const PLACED = ['run', 'concurrency', 'limit', 'version', 'capture', 'broadcast'] as const
const KNOWN = [...PLACED, 'grace', 'memoryMb'] as const
const FILE_PLACES: ReadonlyArray<CheckedFilePlace['run']> = ['inline', 'thread', 'process']
const GRACE = '5s'
const GRACE_MS_MAX = 3_600_000
const MEMORY_MB_MIN = 16
const MEMORY_MB_MAX = 1024 * 1024

/** Of any place. */
type Loose = Omit<ThreadOptions, 'run'> & { readonly run?: CheckedFilePlace['run'] | undefined }

/** Throws INVALID. */
export function checkedFilePlace(given: FileOptions): CheckedFilePlace {
  const { run = 'inline', grace, memoryMb, ...rest } = optionsOf<Loose>(given, KNOWN)
  const options = handlerOptionsOf(rest)
  if (!FILE_PLACES.includes(run))
    throw invalid('run', run, "'inline', 'thread', 'process', 'http' or 'container'")
  for (const [field, value] of Object.entries({ grace, memoryMb })) {
    if (run === 'inline' && value !== undefined)
      throw invalid(
        field,
        value,
        "nothing, as a handler in the user's thread has no bounds: write run: 'thread'",
      )
  }
  checkMemory(memoryMb)
  return { run, options, graceMs: checkedGrace(grace), memoryMb }
}

/** Throws INVALID. */
function checkMemory(memoryMb: number | undefined): void {
  const isMemory =
    Number.isSafeInteger(memoryMb) && Number(memoryMb) >= MEMORY_MB_MIN && Number(memoryMb) <= MEMORY_MB_MAX
  if (memoryMb !== undefined && !isMemory)
    throw invalid('memoryMb', memoryMb, `a whole number from ${MEMORY_MB_MIN} to ${MEMORY_MB_MAX}`)
}

/** In ms. Throws INVALID. */
function checkedGrace(grace: string | number | undefined): number {
  const graceMs = parseDuration(grace ?? GRACE, 'grace')
  if (graceMs > GRACE_MS_MAX) throw invalid('grace', grace, 'a duration up to 1 hour')
  return graceMs
}

const HTTP_KNOWN = [...PLACED, 'secret', 'headers', 'timeout'] as const
const TIMEOUT = '1m'
const TIMEOUT_MS_MAX = 2_147_483_647

interface CheckedHttpPlace {
  readonly options: HandlerOptions
  readonly target: Omit<HttpTarget, 'url'>
}

/** Throws INVALID. */
export function checkedHttpPlace(given: HttpOptions): CheckedHttpPlace {
  const { run: _, secret, headers = {}, timeout, ...rest } = optionsOf(given, HTTP_KNOWN)
  const options = handlerOptionsOf(rest)
  if (secret !== undefined && (typeof secret !== 'string' || secret === ''))
    throw invalid('secret', undefined, 'a text that the service knows, too')
  if (typeof headers !== 'object' || headers === null)
    throw invalid('headers', headers && typeof headers, 'an object of texts')
  const { validateHeaderName, validateHeaderValue } = process.getBuiltinModule('node:http')
  for (const [name, value] of Object.entries(headers)) {
    try {
      validateHeaderName(name)
      validateHeaderValue(name, value)
    } catch {
      // Its value may be a secret.
      throw invalid(`headers["${name}"]`, undefined, 'a header of HTTP')
    }
  }
  const timeoutMs = parseDuration(timeout ?? TIMEOUT, 'timeout')
  if (timeoutMs < 1 || timeoutMs > TIMEOUT_MS_MAX)
    throw invalid('timeout', timeout, 'a duration from 1 ms to 24 days')
  return { options, target: { secret, headers, timeoutMs } }
}

interface CheckedContainerPlace {
  readonly options: HandlerOptions
  readonly spec: ContainerSpec
  readonly graceMs: number
}

const KNOWN_OF_CONTAINERS = [
  ...PLACED,
  ...(['command', 'runtime', 'memoryMb', 'cpus', 'network', 'env', 'flags', 'grace'] as const),
] as const
const CPUS_MIN = 0.01
/** A name of a variable. */
const VARIABLE = /^[A-Za-z_][A-Za-z0-9_]*$/

/** For handlers that run in containers. Throws INVALID. */
export function checkedContainerPlace(at: unknown, given: ContainerOptions): CheckedContainerPlace {
  const {
    run: _,
    command,
    runtime = 'docker',
    memoryMb,
    cpus,
    ...more
  } = optionsOf(given, KNOWN_OF_CONTAINERS)
  const { network = false, env = {}, flags = [], grace, ...rest } = more
  const options = handlerOptionsOf(rest)
  if (!RUNTIMES.includes(runtime)) throw invalid('runtime', runtime, `one of ${RUNTIMES.join(', ')}`)
  const isRunc = runtime === 'runc'
  if (command !== undefined && (!areTexts(command) || command.length === 0))
    throw invalid('command', command, 'an array of texts: a program, and its arguments')
  if (command === undefined && isRunc)
    throw invalid('command', command, 'an array of texts, as runc has no image that says what to run')
  checkMemory(memoryMb)
  if (cpus !== undefined && !(typeof cpus === 'number' && cpus >= CPUS_MIN && Number.isFinite(cpus)))
    throw invalid('cpus', cpus, `a number from ${CPUS_MIN}`)
  const isNetwork = typeof network === 'boolean' || (typeof network === 'string' && !isRunc && network !== '')
  if (!isNetwork)
    throw invalid('network', network, isRunc ? 'true or false' : 'true, false, or the name of a network')
  if (typeof env !== 'object' || env === null) throw invalid('env', env && typeof env, 'an object of texts')
  for (const [name, value] of Object.entries(env)) {
    // Its value may be a secret.
    if (typeof value !== 'string' || value.includes('\0') || !VARIABLE.test(name))
      throw invalid(`env.${name}`, undefined, 'a text, under a name of letters, digits and _')
  }
  if (!areTexts(flags) || (isRunc && flags.length > 0))
    throw invalid('flags', flags, isRunc ? 'none for runc' : 'an array of texts')
  const image = isRunc ? folderOf(at) : imageOf(at)
  const spec = { runtime, image, command, memoryMb, cpus, network, env, flags }
  return { options, spec, graceMs: checkedGrace(grace) }
}

function imageOf(at: unknown): string {
  // What begins like a flag would be one.
  if (typeof at === 'string' && /^[a-z0-9]\S*$/i.test(at)) return at
  throw invalid('handler', at, "the name of an image, like 'alpine:3.20'")
}

function folderOf(at: unknown): string {
  if (at instanceof URL && at.protocol === 'file:') return fileURLToPath(at)
  throw invalid('handler', at, 'the folder of a root file system: new URL("./root/", import.meta.url)')
}

function areTexts(value: unknown): boolean {
  return Array.isArray(value) && value.every(each => typeof each === 'string')
}
