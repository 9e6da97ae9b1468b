/**
 * Implements `handlerAt()`, for handlers in a file, a container or an HTTP service. The result is an ordinary function
 * that tests can call. The function carries a placement, which describes where a node should execute the handler.
 */

import { redactUrl } from '../../lib/redact.ts'
import { invalid } from '../../model/task/options/schema.ts'
import { HandlerWorkers } from '../thread.ts'
import type { Handler } from '../types.ts'
import type { HandlerOptions } from './define-handler.ts'
import { loadHandler, loadMiddleware } from './handler-file.ts'
import type { Middleware } from './handler-types.ts'
import { HttpHandler } from './http-handler.ts'
import type { AnyHandler } from './inline-executor.ts'
import { callThrough } from './middleware.ts'
import {
  type ContainerOptions,
  type HandlerAtOptions,
  type HttpOptions,
  parseContainerOptions,
  parseFileOptions,
  parseHttpOptions,
} from './placement-options.ts'

/**
 * The handler type that `handlerAt()` returns. `M` is a module type, such as `typeof import('./resize.ts')`,
 * or a function type.
 */
export type HandlerOf<M> = (M extends { readonly default: infer F } ? F : M) extends (
  ...run: infer Args
) => infer Result
  ? (...run: Args) => Promise<Awaited<Result>>
  : Handler

/** The configuration of a handler's dedicated threads or processes. */
export interface WorkerPoolPlacement {
  readonly run: 'thread' | 'process'
  readonly file: string
  /** URLs of other files whose `middleware` export wraps the handler. */
  readonly middlewareFiles?: readonly string[] | undefined
  readonly graceMs: number
  readonly memoryMb: number | undefined
}

export interface HandlerPlacement {
  readonly options: HandlerOptions
  /** Loads the handler into this thread. Rejects with INVALID if loading fails. */
  readonly load: () => Promise<AnyHandler>
  /** Loads the middleware that the handler's file exports. */
  readonly loadMiddleware?: () => Promise<readonly Middleware[]>
  /** Undefined if the handler is called in the application thread. */
  readonly workers?: WorkerPoolPlacement | undefined
  /** True if a service does the work, and may finish it after a timeout. */
  readonly callsService?: true
}

/** A global symbol, because a handlers file and the CLI may load different copies of the package. */
const PLACEMENT = Symbol.for('carillon.place')

/**
 * Creates a handler from a file's default export or from an HTTP endpoint. The `run` option selects where the
 * handler executes: `'inline'`, `'thread'`, `'process'` or `'http'`. The `payload` and `batch` options are
 * not accepted here.
 * @typeParam M - The file's module type, such as `typeof import('./resize.ts')`, from which payload and
 * result types are inferred.
 * @example
 * ```ts
 * const resize = handlerAt(new URL('./resize.js', import.meta.url), { run: 'thread' })
 * const node = await createNode({ handlers: { resize } })
 * ```
 */
export function handlerAt<M = Handler>(at: URL, options?: HandlerAtOptions): HandlerOf<M>
/**
 * Creates a handler that starts a container from this image for each run.
 * @example
 * ```ts
 * const thumbnail = handlerAt('example/thumbnail:2', { run: 'container', memoryMb: 512 })
 * ```
 */
export function handlerAt<M = Handler>(image: string, options: ContainerOptions): HandlerOf<M>
export function handlerAt<M = Handler>(at: URL | string, options: HandlerAtOptions = {}): HandlerOf<M> {
  const place = createPlacement(at, options)
  let loading: Promise<AnyHandler> | undefined
  const handler = async (run: Parameters<AnyHandler>[0]): Promise<unknown> => {
    loading ??= place.load().then(async handle => {
      const middleware = (await place.loadMiddleware?.()) ?? []
      return run => callThrough(middleware, handle, run)
    })
    return (await loading)(run)
  }
  return Object.assign(handler, { [PLACEMENT]: place }) as unknown as HandlerOf<M>
}

/** Returns the placement from `handlerAt()`, or undefined for a plain function. */
export function getHandlerPlacement(handler: unknown): HandlerPlacement | undefined {
  return (handler as { readonly [PLACEMENT]?: HandlerPlacement })[PLACEMENT]
}

/** Returns a handler whose threads or processes, if it has any, also use the middleware of these files. */
export function withMiddlewareFiles(
  handler: (run: never) => unknown,
  middlewareFiles: readonly string[],
): (run: never) => unknown {
  const place = getHandlerPlacement(handler)
  if (place?.workers === undefined) return handler
  return Object.assign((run: never) => handler(run), {
    [PLACEMENT]: { ...place, workers: { ...place.workers, middlewareFiles } },
  })
}

function createPlacement(at: URL | string, given: HandlerAtOptions): HandlerPlacement {
  if (given?.run === 'container') return containerPlacement(at, given)
  if (given?.run === 'http') return httpPlacement(at, given)
  const { run, options, ...bounds } = parseFileOptions(given)
  if (!(at instanceof URL) || at.protocol !== 'file:')
    throw invalid('handler', at, 'a function, or a file URL like new URL("./file.ts", import.meta.url)')
  const load = (): Promise<AnyHandler> => loadHandler(at.href)
  const inline = { options, load, loadMiddleware: () => loadMiddleware([at.href]) }
  return run === 'inline' ? inline : { ...inline, workers: { run, file: at.href, ...bounds } }
}

function containerPlacement(at: URL | string, given: ContainerOptions): HandlerPlacement {
  const { options, spec, graceMs } = parseContainerOptions(at, given)
  const load = async (): Promise<AnyHandler> => {
    // Load the container code only in applications that use it.
    const { checkRuntime, containerHandler } = await import('./container-handler.ts')
    await checkRuntime(spec)
    return containerHandler(spec, graceMs)
  }
  return { options: { concurrency: HandlerWorkers.defaultCount, ...options }, load }
}

function httpPlacement(url: URL | string, given: HttpOptions): HandlerPlacement {
  const { options, target } = parseHttpOptions(given)
  if (!(url instanceof URL) || !/^https?:$/.test(url.protocol))
    throw invalid(
      'handler',
      redactUrl(String(url)),
      'an HTTP or HTTPS URL like new URL("https://example.com/resize")',
    )
  const handler = new HttpHandler({ url, ...target })
  return { options, load: async () => handler.handle, callsService: true }
}
