/** The options of `handlerAt()` and `handle()` that select where a handler executes and set its resource limits. */

import { fileURLToPath } from 'node:url'
import { type ContainerSpec, RUNTIMES, type RuntimeName } from '../../adapters/containers/runtime.ts'
import { isStringArray } from '../../lib/json.ts'
import { invalid } from '../../model/task/options/schema.ts'
import { parseDuration } from '../../model/task/schedule/duration.ts'
import { checkedCallOptions } from '../calls/call-options.ts'
import { type HandlerOptions, handlerOptionsOf } from './define-handler.ts'
import type { HttpTarget } from './http-handler.ts'

/** Options for a handler file that executes in your application's thread. */
export interface InlineOptions extends HandlerOptions {
  /**
   * `'inline'` runs the handler in your application's thread, which suits I/O-bound work. A timeout aborts
   * `run.signal`, but cannot stop a handler that ignores the signal.
   * @default 'inline'
   */
  readonly run?: 'inline' | undefined
}

/** Options shared by handlers in worker threads and child processes. */
interface OwnWorkersOptions extends HandlerOptions {
  /**
   * The number of threads or processes for this handler. Each executes one run at a time.
   * @default The number of CPUs, up to 4.
   */
  readonly concurrency?: number | undefined
  /**
   * How long a run may continue after a timeout or cancellation before its thread or process is terminated.
   * Pass milliseconds or a duration string, up to 1 hour.
   * @default '5s'
   */
  readonly grace?: string | number | undefined
}

/** Options for a handler file that executes in a pool of worker threads. Requires `createNode()`. */
export interface ThreadOptions extends OwnWorkersOptions {
  /**
   * Executes the handler in worker threads, which suits CPU-bound work. A crashed thread is replaced, and
   * only its current run is affected.
   */
  readonly run: 'thread'
  /**
   * The heap limit of each thread, in megabytes (at least 16). A thread that exceeds the limit is terminated.
   * @default The Node.js heap limit.
   */
  readonly memoryMb?: number | undefined
}

/** Options for a handler file that executes in a pool of child processes. Requires `createNode()`. */
export interface ProcessOptions extends OwnWorkersOptions {
  /**
   * Executes the handler in child processes, which suits native modules and memory-intensive work. Processes
   * are reused between runs. When a process exits, the programs that it started are also terminated, unless
   * they are detached.
   */
  readonly run: 'process'
  /**
   * The memory limit of each process, in megabytes (at least 16). On Linux, the limit includes memory outside
   * the heap. A process is terminated if a run exceeds the limit.
   * @default The Node.js heap limit.
   */
  readonly memoryMb?: number | undefined
}

/**
 * Options for a handler that is an HTTP endpoint. Each run is a POST request with the payload as its JSON
 * body. The response determines the outcome:
 * - 2xx: the run completes. The result is the response body, which is parsed if it is JSON with a JSON content type.
 * - 429, or 503 with `Retry-After`: the handler pauses in the whole mesh, and no attempt is counted.
 * - 408, 409, 425, 5xx or no response: the attempt fails, and the task's retry policy applies.
 * - Any other status, including a redirect: the run fails permanently.
 *
 * Each request has the headers `idempotency-key`, `carillon-attempt` and `carillon-scheduled-at`. Where
 * applicable, it also has `carillon-backfilled`, `carillon-tenant` (percent-encoded), `carillon-meta`
 * (percent-encoded JSON) and `carillon-fence`. An at-most-once run is not resent if the endpoint may have processed it.
 */
export interface HttpOptions extends HandlerOptions {
  /** Sends each run to the handler's URL as a POST request. */
  readonly run: 'http'
  /**
   * A secret for signing requests, so that the endpoint can verify the sender. Adds the header
   * `carillon-signature: t=SECONDS,v1=HEX`. `HEX` is the HMAC-SHA256 of four values joined by newlines: `t`,
   * the idempotency key, the fencing token (or an empty string) and the body.
   */
  readonly secret?: string | undefined
  /** Additional request headers, such as `authorization`. */
  readonly headers?: Readonly<Record<string, string>> | undefined
  /**
   * The time limit for each attempt of a task without a `timeout` option, from 1 ms to 24 days.
   * @default '1m'
   */
  readonly timeout?: HandlerOptions['timeout']
}

/**
 * Options for a handler that is a container image. The program reads the JSON payload from stdin, writes its
 * result to stdout (JSON or text, up to 256 KiB) and logs to stderr. The exit code determines the outcome:
 * - 0: the run completes.
 * - 65 (`EX_DATAERR`): the run fails permanently. The error includes the last log line.
 * - Any other code, or a kill: the attempt fails, and the task's retry policy applies.
 *
 * The environment contains `CARILLON_RUN` (the idempotency key), `CARILLON_ATTEMPT` and
 * `CARILLON_SCHEDULED_AT`. Where applicable, it also contains `CARILLON_BACKFILLED`, `CARILLON_TENANT`,
 * `CARILLON_META` (JSON) and `CARILLON_FENCE`.
 */
export interface ContainerOptions extends HandlerOptions {
  /** Starts a new container for each run, and removes the container afterwards. */
  readonly run: 'container'
  /**
   * The program to start, followed by its arguments.
   * @default The image's own command.
   */
  readonly command?: readonly string[] | undefined
  /**
   * The container runtime: `'docker'`, `'podman'` or `'runc'`. `'runc'` requires root and `command`, and
   * takes the file URL of a root file system instead of an image name.
   * @default 'docker'
   */
  readonly runtime?: RuntimeName | undefined
  /**
   * The maximum number of containers that this process runs concurrently for the handler.
   * @default The number of CPUs, up to 4.
   */
  readonly concurrency?: number | undefined
  /**
   * The memory limit of each container, in megabytes. A container that exceeds the limit is killed.
   * @default No limit.
   */
  readonly memoryMb?: number | undefined
  /**
   * The CPU limit of each container, in cores, such as `0.5`.
   * @default No limit.
   */
  readonly cpus?: number | undefined
  /**
   * The container's network: `false` for no network, `true` for the runtime's default network, or the name of
   * a network. With `'runc'`, `true` selects the host's network.
   * @default false
   */
  readonly network?: boolean | string | undefined
  /** Additional environment variables for the program. The values do not appear on any command line. */
  readonly env?: Readonly<Record<string, string>> | undefined
  /** Additional flags for `docker run` or `podman run`, such as `--volume=/data:/data`. */
  readonly flags?: readonly string[] | undefined
  /**
   * After a timeout or cancellation, the time between sending SIGTERM and removing the container. Pass
   * milliseconds or a duration string, up to 1 hour.
   * @default '5s'
   */
  readonly grace?: string | number | undefined
}

/** Options for a handler that is the default export of a file. */
export type FileOptions = InlineOptions | ThreadOptions | ProcessOptions
/** Options for `handlerAt()`. The `run` property selects where the handler executes. */
export type HandlerAtOptions = FileOptions | HttpOptions | ContainerOptions

interface ParsedFileOptions {
  readonly run: 'inline' | 'thread' | 'process'
  readonly options: HandlerOptions
  readonly graceMs: number
  readonly memoryMb: number | undefined
}

/** Options that are valid for every value of `run`. */
const COMMON_OPTIONS = [
  'run',
  'concurrency',
  'limit',
  'version',
  'capture',
  'broadcast',
  'backoff',
  'circuitBreaker',
  'retry',
  'timeout',
  'onFailure',
] as const
const FILE_OPTIONS = [...COMMON_OPTIONS, 'grace', 'memoryMb'] as const
const FILE_RUN_MODES: ReadonlyArray<ParsedFileOptions['run']> = ['inline', 'thread', 'process']
const DEFAULT_GRACE = '5s'
const GRACE_MS_MAX = 3_600_000
const MEMORY_MB_MIN = 16
const MEMORY_MB_MAX = 1024 * 1024

/** The combined options of inline, thread and process handlers. */
type AnyFileOptions = Omit<ThreadOptions, 'run'> & { readonly run?: ParsedFileOptions['run'] | undefined }

/** Validates the options of a file handler. Throws INVALID. */
export function parseFileOptions(given: FileOptions): ParsedFileOptions {
  const { run = 'inline', grace, memoryMb, ...rest } = checkedCallOptions<AnyFileOptions>(given, FILE_OPTIONS)
  const options = handlerOptionsOf(rest)
  if (!FILE_RUN_MODES.includes(run))
    throw invalid('run', run, "'inline', 'thread', 'process', 'http' or 'container'")
  for (const [field, value] of Object.entries({ grace, memoryMb })) {
    if (run === 'inline' && value !== undefined)
      throw invalid(
        field,
        value,
        "this option to be omitted, because this limit cannot be enforced on an inline handler. Remove the option, or write run: 'thread'",
      )
  }
  checkMemory(memoryMb)
  return { run, options, graceMs: checkedGrace(grace), memoryMb }
}

function checkMemory(memoryMb: number | undefined): void {
  const isMemory =
    Number.isSafeInteger(memoryMb) && Number(memoryMb) >= MEMORY_MB_MIN && Number(memoryMb) <= MEMORY_MB_MAX
  if (memoryMb !== undefined && !isMemory)
    throw invalid('memoryMb', memoryMb, `a whole number from ${MEMORY_MB_MIN} to ${MEMORY_MB_MAX}`)
}

/** Returns the `grace` option in milliseconds. Throws INVALID. */
function checkedGrace(grace: string | number | undefined): number {
  const graceMs = parseDuration(grace ?? DEFAULT_GRACE, 'grace')
  if (graceMs > GRACE_MS_MAX) throw invalid('grace', grace, 'a duration up to 1 hour')
  return graceMs
}

const HTTP_OPTIONS = [...COMMON_OPTIONS, 'secret', 'headers'] as const
const DEFAULT_TIMEOUT = '1m'

interface ParsedHttpOptions {
  readonly options: HandlerOptions
  readonly target: Omit<HttpTarget, 'url'>
}

/** Validates the options of an HTTP handler. Throws INVALID. */
export function parseHttpOptions(given: HttpOptions): ParsedHttpOptions {
  const {
    run: _,
    secret,
    headers = {},
    timeout = DEFAULT_TIMEOUT,
    ...rest
  } = checkedCallOptions(given, HTTP_OPTIONS)
  const options = handlerOptionsOf({ ...rest, timeout })
  if (secret !== undefined && (typeof secret !== 'string' || secret === ''))
    throw invalid('secret', undefined, 'a non-empty string that is shared with the service')
  if (typeof headers !== 'object' || headers === null)
    throw invalid('headers', headers && typeof headers, 'an object with string values')
  const { validateHeaderName, validateHeaderValue } = process.getBuiltinModule('node:http')
  for (const [name, value] of Object.entries(headers)) {
    try {
      validateHeaderName(name)
      validateHeaderValue(name, value)
    } catch {
      // Omit the header value from the error, because it may be a secret.
      throw invalid(
        `headers["${name}"]`,
        undefined,
        'a valid HTTP header name and value (the value is not shown)',
      )
    }
  }
  return { options, target: { secret, headers } }
}

interface ParsedContainerOptions {
  readonly options: HandlerOptions
  readonly spec: ContainerSpec
  readonly graceMs: number
}

const CONTAINER_OPTIONS = [
  ...COMMON_OPTIONS,
  ...(['command', 'runtime', 'memoryMb', 'cpus', 'network', 'env', 'flags', 'grace'] as const),
] as const
const CPUS_MIN = 0.01
const ENV_NAME_PATTERN = /^[A-Za-z_][A-Za-z0-9_]*$/

/** Validates the options of a container handler. Throws INVALID. */
export function parseContainerOptions(at: unknown, given: ContainerOptions): ParsedContainerOptions {
  const {
    run: _,
    command,
    runtime = 'docker',
    memoryMb,
    cpus,
    ...more
  } = checkedCallOptions(given, CONTAINER_OPTIONS)
  const { network = false, env = {}, flags = [], grace, ...rest } = more
  const options = handlerOptionsOf(rest)
  if (!RUNTIMES.includes(runtime)) throw invalid('runtime', runtime, `one of ${RUNTIMES.join(', ')}`)
  const isRunc = runtime === 'runc'
  if (command !== undefined && (!isStringArray(command) || command.length === 0))
    throw invalid('command', command, 'an array of strings: the program, followed by its arguments')
  if (command === undefined && isRunc)
    throw invalid('command', command, 'an array of strings, because runc has no image with a default command')
  checkMemory(memoryMb)
  if (cpus !== undefined && !(typeof cpus === 'number' && cpus >= CPUS_MIN && Number.isFinite(cpus)))
    throw invalid('cpus', cpus, `a number of at least ${CPUS_MIN}`)
  const isNetwork = typeof network === 'boolean' || (typeof network === 'string' && !isRunc && network !== '')
  if (!isNetwork)
    throw invalid('network', network, isRunc ? 'true or false' : 'true, false, or the name of a network')
  if (typeof env !== 'object' || env === null)
    throw invalid('env', env && typeof env, 'an object with string values')
  for (const [name, value] of Object.entries(env)) {
    // Omit the variable's value from the error, because it may be a secret.
    if (typeof value !== 'string' || value.includes('\0') || !ENV_NAME_PATTERN.test(name))
      throw invalid(
        `env.${name}`,
        undefined,
        'a string value (not shown), and a name of letters, digits and _',
      )
  }
  if (!isStringArray(flags) || (isRunc && flags.length > 0))
    throw invalid(
      'flags',
      flags,
      isRunc ? 'no flags, because runc does not support them' : 'an array of strings',
    )
  const image = isRunc ? parseRootFsPath(at) : parseImageName(at)
  const spec = { runtime, image, command, memoryMb, cpus, network, env, flags }
  return { options, spec, graceMs: checkedGrace(grace) }
}

function parseImageName(at: unknown): string {
  // Reject a leading dash, because the container runtime would parse the name as a flag.
  if (typeof at === 'string' && /^[a-z0-9]\S*$/i.test(at)) return at
  throw invalid('handler', at, "the name of an image, like 'alpine:3.20'")
}

function parseRootFsPath(at: unknown): string {
  if (at instanceof URL && at.protocol === 'file:') return fileURLToPath(at)
  throw invalid('handler', at, 'the file URL of a root file system, like new URL("./root/", import.meta.url)')
}
