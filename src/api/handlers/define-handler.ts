/**
 * A handler together with its options, for places that take functions only: `handlers` of createNode, and files of handlers. It is a function
 * of one run like any other, so tests call it as it is.
 */

import { handlerLimitOf, type LimitOptions } from '../../task/limits.ts'
import { invalid } from '../../task/options/invalid-input.ts'
import { isOfTask, optionsOf } from '../call-options.ts'
import { type Batches, type BatchOptions, batchesOf, checkBatch } from './batches.ts'
import type { AnyHandler } from './inline-executor.ts'
import {
  type InputOf,
  isPayloadSchema,
  type OutputOf,
  type PayloadSchema,
  runWithPayload,
} from './payload-schema.ts'
import type { HandlerRun, Run } from './run.ts'

const CONCURRENCY_MAX = 100_000
const VERSION_MAX = 1_000_000_000

export interface HandlerOptions {
  /** Its runs at a time in this process. */
  readonly concurrency?: number | undefined
  /**
   * Of its runs in the whole mesh: `{ concurrency: 5 }` at a time, `{ rate: '100/m' }` that begin; with `per: 'tenant'` for each tenant; or
   * several of these in a list. The strictest holds that a live process states. Default: none.
   */
  readonly limit?: LimitOptions | readonly LimitOptions[] | undefined
  /** Of a handler with steps: greater than that of the one before if its steps differ (`run.version`). Default: 1. */
  readonly version?: number | undefined
  /** `console`: what it writes to the console is kept with its runs, like run.log(). Default: as the node does. */
  readonly capture?: 'console' | undefined
  /**
   * A schema of zod, valibot, arktype or any other that speaks Standard Schema: it refuses payloads when they are scheduled here, and when they
   * run; the handler gets what it makes of them.
   */
  readonly payload?: PayloadSchema | undefined
  /** `node.broadcast()` reaches it in this process, too. */
  readonly broadcast?: boolean | undefined
  /** The handler gets an array of up to so many runs: `100`, or `{ max: 100, wait: '50ms' }`. `concurrency` counts such batches; default: 1. */
  readonly batch?: number | BatchOptions | undefined
}

/** Options whose type is HandlerOptions itself. Where it says more, it also says whether they have a `batch`. */
export type AnyHandlerOptions<Options extends HandlerOptions> = HandlerOptions extends Options
  ? Options
  : never

/** What stands behind a defined handler. */
interface Defined {
  readonly options: HandlerOptions
  /** What its user wrote; missing from those of an earlier version. */
  readonly handler?: (of: unknown) => unknown
  /** Undefined: it takes one run at a time. */
  readonly batches: Batches | undefined
}

/** The argument of a defined handler. Tests may pass their own object, which must keep compiling when `Run` gains a method. */
type RunArgument<Payload> = Run<Payload> | Pick<Run<Payload>, 'payload'>

type OneByOne = HandlerOptions & { readonly batch?: undefined }
type InBatches = HandlerOptions & { readonly batch: number | BatchOptions }

/** Shared by all copies of the package. */
const DEFINED = Symbol.for('carillon.handler')

/** Takes up to so many runs at once. */
export function defineHandler<S extends PayloadSchema>(
  options: InBatches & { readonly payload: S },
  handler: (runs: ReadonlyArray<Run<OutputOf<S>>>) => unknown,
): (run: RunArgument<InputOf<S>>) => Promise<unknown>
export function defineHandler<Payload = unknown>(
  options: InBatches & { readonly payload?: undefined },
  handler: (runs: ReadonlyArray<Run<Payload>>) => unknown,
): (run: RunArgument<Payload>) => Promise<unknown>
/** Gets what the schema makes of the payload. */
export function defineHandler<S extends PayloadSchema, Result>(
  options: OneByOne & { readonly payload: S },
  handler: (run: Run<OutputOf<S>>) => Result,
): (run: RunArgument<InputOf<S>>) => Result
export function defineHandler<Payload = unknown, Result = unknown>(
  options: OneByOne & { readonly payload?: undefined },
  handler: (run: Run<Payload>) => Result,
): (run: RunArgument<Payload>) => Result
/** The same with options of the type HandlerOptions, which leaves open whether they have a `batch`. */
export function defineHandler<
  Payload = unknown,
  Result = unknown,
  Options extends HandlerOptions = HandlerOptions,
>(
  options: Options & AnyHandlerOptions<Options>,
  handler: (run: Run<Payload>) => Result,
): (run: RunArgument<Payload>) => Result
export function defineHandler(options: HandlerOptions, handler: (of: never) => unknown): AnyHandler {
  return defined(handlerOptionsOf(options), handler as (of: unknown) => unknown)
}

/** The same with options that were checked. Of a handler that has some already, these go before them. */
export function defined(options: HandlerOptions, handler: (of: unknown) => unknown): AnyHandler {
  const before = definedIn(handler)
  if (before?.handler !== undefined) return defined({ ...before.options, ...options }, before.handler)
  const { payload, batch } = options
  const batches = batch === undefined ? undefined : batchesOf(batch, { handler, payload })
  // A function of its own: the user's may be defined twice.
  const one =
    batches === undefined
      ? (run: unknown) => handler(run)
      : async (run: unknown) => onlyOf(await handler([run]))
  return Object.assign(payload === undefined ? one : checkedFirst(payload, one), {
    [DEFINED]: { options, handler, batches } satisfies Defined,
  }) as AnyHandler
}

/** Undefined: it is a plain function. */
export function definedIn(handler: unknown): Defined | undefined {
  return (handler as { readonly [DEFINED]?: Defined })[DEFINED]
}

/** The text of what its user wrote: another one has other steps. */
export function sourceOf(handler: AnyHandler): string {
  return String(definedIn(handler)?.handler ?? handler)
}

function checkedFirst(schema: PayloadSchema, handler: (run: unknown) => unknown): AnyHandler {
  return (run: HandlerRun) => {
    const checked = runWithPayload(schema, run)
    return checked instanceof Promise ? checked.then(handler) : handler(checked)
  }
}

function onlyOf(results: unknown): unknown {
  const only = Array.isArray(results) ? results[0] : undefined
  if (only instanceof Error) throw only
  return only
}

const KNOWN = ['concurrency', 'limit', 'version', 'capture', 'payload', 'batch', 'broadcast'] as const

/** The options of a handler. Throws INVALID. */
export function handlerOptionsOf(options: HandlerOptions | undefined): HandlerOptions {
  const checked = optionsOf(options, KNOWN, adviceForHandler)
  checkCount('concurrency', checked.concurrency, CONCURRENCY_MAX)
  if (checked.limit !== undefined) handlerLimitOf(checked.limit)
  checkCount('version', checked.version, VERSION_MAX)
  if (checked.capture !== undefined && checked.capture !== 'console')
    throw invalid('capture', checked.capture, "'console'")
  if (checked.payload !== undefined && !isPayloadSchema(checked.payload))
    throw invalid(
      'payload',
      checked.payload,
      'a schema that speaks Standard Schema, as those of zod, valibot and arktype do',
    )
  if (checked.batch !== undefined) checkBatch(checked.batch)
  if (checked.broadcast !== undefined && typeof checked.broadcast !== 'boolean')
    throw invalid('broadcast', checked.broadcast, 'true or false')
  return checked
}

function checkCount(field: string, value: number | undefined, most: number): void {
  if (value === undefined || (Number.isSafeInteger(value) && value >= 1 && value <= most)) return
  throw invalid(field, value, `a whole number from 1 to ${most}`)
}

/** The names in BullMQ, Agenda and pg-boss. */
const CONCURRENCY = [
  'teamsize',
  'teamconcurrency',
  'localconcurrency',
  'maxconcurrency',
  'parallel',
  'locklimit',
]
const OF_TASK = [
  'attempts',
  'retries',
  'retrylimit',
  'backoff',
  'locklifetime',
  'lockduration',
  'cron',
  'every',
]

function adviceForHandler(name: string): string | undefined {
  const plain = name.toLowerCase()
  if (CONCURRENCY.includes(plain)) return 'write concurrency'
  if (plain === 'limiter' || plain === 'ratelimit') return "write limit, like limit: { rate: '100/m' }"
  if (plain === 'batchsize') return 'write batch'
  if (plain.startsWith('polling')) return 'leave it out'
  return isOfTask(name) || OF_TASK.includes(plain)
    ? 'it belongs to the task: give it to schedule()'
    : undefined
}
