/**
 * Attaches options to a handler function, for the `handlers` option and handler files, which accept only functions. The
 * result is an ordinary function of one run, so tests can call it directly.
 */

import { type LimitOptions, parseHandlerLimit } from '../../model/task/controls/limits.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import { type Duration, parseHandlerDefaults, type RetryOptions } from '../../model/task/options/options.ts'
import { checkedCallOptions, isTaskOption } from '../calls/call-options.ts'
import type { Backoff } from './backoff.ts'
import { type BatchConfig, type BatchOptions, checkBatch, createBatchConfig } from './batches.ts'
import { checkHandlerParameters } from './check-handler.ts'
import type { NoMessages } from './handler-types.ts'
import type { AnyHandler } from './inline-executor.ts'
import {
  type InputOf,
  isPayloadSchema,
  type OutputOf,
  type PayloadSchema,
  withValidatedPayload,
} from './payload-schema.ts'
import type { HandlerRun, Run } from './run.ts'

const CONCURRENCY_MAX = 100_000
const VERSION_MAX = 1_000_000_000

/** Options for `node.handle()` and `defineHandler()`. */
export interface HandlerOptions {
  /**
   * The maximum number of concurrent runs of this handler in this process. For a batch handler, the maximum
   * number of concurrent batches. Use `limit` for a mesh-wide maximum.
   * @default The node's `concurrency` (100), or 1 for a batch handler.
   */
  readonly concurrency?: number | undefined
  /**
   * Limits this handler across the whole mesh, such as `{ concurrency: 5 }` or `{ rate: '100/m' }`. Add
   * `per: 'tenant'` to limit each tenant separately, or pass an array to combine limits. If live processes
   * declare different limits, the strictest limit applies. Handlers share a limit by giving the same `name`. A
   * string refers to a limit that this process has already declared.
   * @default No limit.
   */
  readonly limit?: string | LimitOptions | readonly LimitOptions[] | undefined
  /**
   * The retry policy for tasks without a `retry` option. A number sets the total number of attempts, and `false`
   * disables retries.
   * @default 5 attempts, with exponential backoff from 1 s to 1 h.
   */
  readonly retry?: RetryOptions | number | boolean | undefined
  /**
   * The time limit for each attempt of a task without a `timeout` option, from 1 ms to 24 days. The limit
   * starts again when a suspended workflow resumes.
   * @default No timeout.
   */
  readonly timeout?: Duration | undefined
  /**
   * The name of a handler that runs after each permanent failure of a run, including a timeout, a crash and an
   * `unknown` outcome. Its payload is a {@link Failure}. A task's own `onFailure` option takes precedence.
   * @default No handler.
   */
  readonly onFailure?: string | undefined
  /**
   * Chooses the delay after the handler throws, such as `attempt => attempt * 1000`. Return `false` to fail the
   * run permanently. The task's `retry` option still sets the maximum number of attempts.
   * @default The delay of the task's `retry` option.
   */
  readonly backoff?: Backoff | undefined
  /**
   * Pauses this handler in the whole mesh when most of its recent attempts have failed. One run at a time then
   * probes the handler, and the first success ends the pause. Alerts report the pause as `failed`.
   * @default false
   */
  readonly circuitBreaker?: boolean | undefined
  /**
   * The version of a workflow's code. Increase the number when you remove steps, and branch on `run.version`
   * to support older runs. If you roll back a deploy, runs that started on the newer version wait until that
   * version is deployed again.
   * @default 1
   */
  readonly version?: number | undefined
  /**
   * Set to `'console'` to copy the console output of a JavaScript handler into the run's log.
   * @default The node's `capture` option.
   */
  readonly capture?: 'console' | undefined
  /**
   * A Zod, Valibot, ArkType or other Standard Schema that validates payloads. The handler receives the parsed
   * value.
   *
   * In a process that has this handler, `schedule()` rejects an invalid payload with `INVALID`. If the task
   * was scheduled elsewhere or the schema is asynchronous, the run fails without retries instead.
   */
  readonly payload?: PayloadSchema | undefined
  /**
   * Includes this process when `node.broadcast()` runs the handler once in every process, for example to
   * clear local caches.
   * @default false
   */
  readonly broadcast?: boolean | undefined
  /**
   * Passes runs to the handler in arrays. Set a maximum size such as `100`, or an object such as
   * `{ max: 100, wait: '50ms' }`. Batch handlers cannot use workflow methods such as `run.step()`.
   */
  readonly batch?: number | BatchOptions | undefined
}

/**
 * A helper type that accepts a variable of the general type {@link HandlerOptions}, for which TypeScript
 * cannot tell whether the handler is a batch handler.
 */
export type AnyHandlerOptions<Options extends HandlerOptions> = HandlerOptions extends Options
  ? Options
  : never

/** The metadata that `defineHandler()` attaches to a function. */
interface HandlerMetadata {
  readonly options: HandlerOptions
  /** The user's original function. Missing if an older version of the package defined the handler. */
  readonly handler?: (of: unknown) => unknown
  /** Undefined unless this is a batch handler. */
  readonly batches: BatchConfig | undefined
}

/**
 * The argument of a function returned by `defineHandler()`. In a unit test, you can pass just `{ payload }`
 * instead of a complete `Run`.
 */
type RunArgument<Payload, Messages = NoMessages> = Run<Payload, Messages> | Pick<Run<Payload>, 'payload'>

type OneByOne = HandlerOptions & { readonly batch?: undefined }
type InBatches = HandlerOptions & { readonly batch: number | BatchOptions }

/** A global symbol, so that all installed copies of the package recognize each other's handlers. */
const HANDLER_METADATA = Symbol.for('carillon.handler')

/**
 * Attaches options to a handler, for use in the `handlers` option or in a handlers file. The result is an
 * ordinary function that unit tests can call.
 *
 * This form defines a batch handler whose payloads are validated by a schema.
 * @example
 * ```ts
 * const insert = defineHandler({ batch: 100, payload: z.object({ to: z.string() }) }, async runs => {
 *   await table.insert(runs.map(run => run.payload))
 * })
 * ```
 */
export function defineHandler<S extends PayloadSchema>(
  options: InBatches & { readonly payload: S },
  handler: (runs: ReadonlyArray<Run<OutputOf<S>>>) => unknown,
): (run: RunArgument<InputOf<S>>) => Promise<unknown>
/**
 * Defines a batch handler, which receives several runs in one call.
 * @example
 * ```ts
 * const insert = defineHandler({ batch: 100 }, async runs => {
 *   await table.insert(runs.map(run => run.payload))
 * })
 * ```
 */
export function defineHandler<Payload = unknown>(
  options: InBatches & { readonly payload?: undefined },
  handler: (runs: ReadonlyArray<Run<Payload>>) => unknown,
): (run: RunArgument<Payload>) => Promise<unknown>
/**
 * Defines a handler whose payload is validated by a schema. The payload type is inferred from the schema.
 * @example
 * ```ts
 * const payload = z.object({ to: z.string() })
 * const email = defineHandler({ payload }, run => sendEmail(run.payload.to))
 * ```
 */
export function defineHandler<S extends PayloadSchema, Result, Messages = NoMessages>(
  options: OneByOne & { readonly payload: S },
  handler: (run: Run<OutputOf<S>, Messages>) => Result,
): (run: RunArgument<InputOf<S>, Messages>) => Result
/**
 * Attaches options to a handler, for use in the `handlers` option or in a handlers file.
 * @example
 * ```ts
 * const email = defineHandler({ limit: { rate: '100/m' } }, run => sendEmail(run.payload))
 * const node = await createNode({ handlers: { email } })
 * ```
 */
export function defineHandler<Payload = unknown, Result = unknown, Messages = NoMessages>(
  options: OneByOne & { readonly payload?: undefined },
  handler: (run: Run<Payload, Messages>) => Result,
): (run: RunArgument<Payload, Messages>) => Result
/** Defines a handler with options that are typed as {@link HandlerOptions}. */
export function defineHandler<
  Payload = unknown,
  Result = unknown,
  Options extends HandlerOptions = HandlerOptions,
  Messages = NoMessages,
>(
  options: Options & AnyHandlerOptions<Options>,
  handler: (run: Run<Payload, Messages>) => Result,
): (run: RunArgument<Payload, Messages>) => Result
export function defineHandler(options: HandlerOptions, handler: (of: never) => unknown): AnyHandler {
  checkHandlerParameters(handler, 'handler')
  return attachHandlerOptions(handlerOptionsOf(options), handler as (of: unknown) => unknown)
}

/**
 * Like `defineHandler()`, for options that are already validated. They override options already attached to the
 * handler.
 */
export function attachHandlerOptions(options: HandlerOptions, handler: (of: unknown) => unknown): AnyHandler {
  const before = getHandlerMetadata(handler)
  if (before?.handler !== undefined)
    return attachHandlerOptions({ ...before.options, ...options }, before.handler)
  const { payload, batch } = options
  const batches = batch === undefined ? undefined : createBatchConfig(batch, { handler, payload })
  // Wrap the user's function instead of modifying it, because it may be defined twice with different options.
  const one =
    batches === undefined
      ? (run: unknown) => handler(run)
      : async (run: unknown) => unwrapSingleResult(await handler([run]))
  return Object.assign(payload === undefined ? one : withPayloadValidation(payload, one), {
    [HANDLER_METADATA]: { options, handler, batches } satisfies HandlerMetadata,
  }) as AnyHandler
}

/** Returns the metadata from `defineHandler()`, or undefined for a plain function. */
export function getHandlerMetadata(handler: unknown): HandlerMetadata | undefined {
  return (handler as { readonly [HANDLER_METADATA]?: HandlerMetadata })[HANDLER_METADATA]
}

/** Returns the source code of the user's function, which is used to detect workflow code changes. */
export function sourceOf(handler: AnyHandler): string {
  return String(getHandlerMetadata(handler)?.handler ?? handler)
}

function withPayloadValidation(schema: PayloadSchema, handler: (run: unknown) => unknown): AnyHandler {
  return (run: HandlerRun) => {
    const checked = withValidatedPayload(schema, run)
    return checked instanceof Promise ? checked.then(handler) : handler(checked)
  }
}

function unwrapSingleResult(results: unknown): unknown {
  const only = Array.isArray(results) ? results[0] : undefined
  if (only instanceof Error) throw only
  return only
}

export const HANDLER_OPTION_NAMES = [
  'concurrency',
  'limit',
  'version',
  'capture',
  'payload',
  'batch',
  'broadcast',
  'backoff',
  'circuitBreaker',
  'retry',
  'timeout',
  'onFailure',
] as const

/** Validates handler options. Throws INVALID. */
export function handlerOptionsOf(options: HandlerOptions | undefined): HandlerOptions {
  const checked = checkedCallOptions(options, HANDLER_OPTION_NAMES, hintForUnknownOption)
  checkCount('concurrency', checked.concurrency, CONCURRENCY_MAX)
  if (checked.limit !== undefined) parseHandlerLimit(checked.limit)
  parseHandlerDefaults(checked)
  checkCount('version', checked.version, VERSION_MAX)
  if (checked.capture !== undefined && checked.capture !== 'console')
    throw invalid('capture', checked.capture, "'console'")
  if (checked.payload !== undefined && !isPayloadSchema(checked.payload))
    throw invalid(
      'payload',
      checked.payload,
      'a Standard Schema validator, such as a Zod, Valibot or ArkType schema',
    )
  if (checked.batch !== undefined) checkBatch(checked.batch)
  if (checked.broadcast !== undefined && typeof checked.broadcast !== 'boolean')
    throw invalid('broadcast', checked.broadcast, 'true or false')
  if (checked.backoff !== undefined && typeof checked.backoff !== 'function')
    throw invalid(
      'backoff',
      checked.backoff,
      'a function like attempt => attempt * 1000. For a standard backoff, use `retry`',
    )
  if (checked.circuitBreaker !== undefined && typeof checked.circuitBreaker !== 'boolean')
    throw invalid('circuitBreaker', checked.circuitBreaker, 'true or false')
  return checked
}

function checkCount(field: string, value: number | undefined, max: number): void {
  if (value === undefined || (Number.isSafeInteger(value) && value >= 1 && value <= max)) return
  throw invalid(field, value, `a whole number from 1 to ${max}`)
}

/** Names of the concurrency option in BullMQ, Agenda and pg-boss. */
const CONCURRENCY_ALIASES = [
  'teamsize',
  'teamconcurrency',
  'localconcurrency',
  'maxconcurrency',
  'parallel',
  'locklimit',
]
const RETRY_ALIASES = ['attempts', 'retries', 'retrylimit']
const TASK_OPTION_ALIASES = ['locklifetime', 'lockduration', 'cron', 'every']

function hintForUnknownOption(name: string): string | undefined {
  const plain = name.toLowerCase()
  if (CONCURRENCY_ALIASES.includes(plain)) return 'write concurrency'
  if (plain === 'limiter' || plain === 'ratelimit') return "write limit, like limit: { rate: '100/m' }"
  if (RETRY_ALIASES.includes(plain)) return 'write retry'
  if (plain === 'batchsize') return 'write batch'
  if (plain.startsWith('polling')) return 'remove it, because Carillon does not poll for tasks'
  return isTaskOption(name) || TASK_OPTION_ALIASES.includes(plain)
    ? 'it is a task option, so pass it to schedule()'
    : undefined
}
