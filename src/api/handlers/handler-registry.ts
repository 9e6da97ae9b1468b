/**
 * Registers each handler with the application thread's worker, or starts dedicated threads or processes for it. When a
 * handler is replaced, the old handler keeps running until the new handler is ready.
 */

import { CarillonError } from '../../errors.ts'
import type { DefinitionInput } from '../../model/task/definition.ts'
import { type HandlerLimit, parseHandlerLimit } from '../../model/task/limits.ts'
import type { Profile } from '../../model/task/policy.ts'
import type { Clock } from '../../ports/clock.ts'
import { HandlerWorkers } from '../thread.ts'
import type { Worker } from '../workers/worker.ts'
import { BatchExecutor } from './batches.ts'
import { getHandlerMetadata, type HandlerOptions, sourceOf } from './define-handler.ts'
import { getHandlerPlacement, type WorkerPoolPlacement } from './handler-at.ts'
import type { Middleware } from './handler-types.ts'
import { type AnyHandler, InlineExecutor, withConsoleCapture } from './inline-executor.ts'
import { callThrough, checkedMiddleware } from './middleware.ts'
import { checkPayload, type PayloadSchema } from './payload-schema.ts'

interface HandlerRegistryParts {
  readonly worker: Worker
  /** Undefined if dedicated threads and processes are not supported, as on a client. */
  readonly handlerWorkers: HandlerWorkers | undefined
  readonly clock: Pick<Clock, 'defer' | 'setTimer'>
}

interface HandlerRegistryOptions {
  /** The worker name that identifies this process in the mesh. */
  readonly worker: string
  readonly profile: Profile
  /** Either 'node' or 'client', for error messages. */
  readonly what: string
  readonly middleware?: readonly Middleware[] | undefined
  readonly capture?: 'console' | undefined
  readonly labels?: readonly string[] | undefined
  /** Limits by handler name, for handlers without their own `limit` option. */
  readonly limits?: ReadonlyMap<string, HandlerLimit> | undefined
}

export class HandlerRegistry {
  readonly #parts: HandlerRegistryParts
  readonly #names = new Set<string>()
  readonly #options: HandlerRegistryOptions
  /** Names of the handlers whose dedicated workers are running or starting. */
  readonly #namesWithDedicatedWorkers = new Set<string>()

  readonly #closeCallbacks = new Set<() => void>()
  /** Payload schemas by handler name. */
  readonly #payloadSchemas = new Map<string, PayloadSchema>()
  /** `use()` replaces this array, so that an attempt in flight keeps its middleware. */
  #middleware: readonly Middleware[]

  constructor(parts: HandlerRegistryParts, options: HandlerRegistryOptions) {
    this.#parts = parts
    this.#options = options
    this.#middleware = [...(options.middleware ?? [])]
  }

  use(middleware: Middleware): void {
    this.#middleware = checkedMiddleware([...this.#middleware, middleware])
  }

  /** The names in the `limits` option that match no handler in this process. */
  get missing(): string[] {
    return [...(this.#options.limits?.keys() ?? [])].filter(name => !this.#names.has(name))
  }

  /** Registers a handler. A plain function is available immediately. `options` override those from `handlerAt()`. */
  set(name: string, handler: AnyHandler, options: HandlerOptions = {}): Promise<void> | undefined {
    const place = getHandlerPlacement(handler)
    this.#payloadSchemas.delete(name)
    if (place === undefined) return this.#registerInline(name, handler, options)
    const all = { ...place.options, ...omitUndefined(options) }
    if (place.workers !== undefined) {
      this.#declareLimit(name, all)
      return this.#startDedicatedWorkers(name, place.workers, all)
    }
    if (place.close !== undefined) this.#closeCallbacks.add(place.close)
    return place
      .load()
      .then(async loaded => this.#registerInline(name, loaded, all, await place.loadMiddleware?.()))
  }

  /** True if any local handler has a payload schema. */
  get checksPayloads(): boolean {
    return this.#payloadSchemas.size > 0
  }

  /**
   * Throws INVALID if a local handler's schema rejects the payload after a JSON round trip. `at` is the task's field
   * path, for the error message.
   */
  checkPayload({ name, payload }: Pick<DefinitionInput, 'name' | 'payload'>, at: string): void {
    const schema = this.#payloadSchemas.get(name)
    if (schema === undefined) return
    const value = payload === undefined ? undefined : (JSON.parse(payload) as unknown)
    checkPayload(schema, value, name, at === '' ? 'payload' : `${at}.payload`)
  }

  /** Releases the handlers' resources. Call this once no more runs will start. */
  close(): void {
    for (const close of this.#closeCallbacks) close()
  }

  /** Declares the handler's limit through this thread's worker, even if the handler executes elsewhere. */
  #declareLimit(name: string, { limit }: HandlerOptions): void {
    this.#names.add(name)
    const stated = limit === undefined ? this.#options.limits?.get(name) : parseHandlerLimit(limit)
    this.#parts.worker.limit(name, stated)
  }

  #registerInline(
    name: string,
    handle: AnyHandler,
    given: HandlerOptions,
    ofFile?: readonly Middleware[],
  ): Promise<void> | undefined {
    const metadata = getHandlerMetadata(handle)
    const options = { ...metadata?.options, ...omitUndefined(given) }
    this.#declareLimit(name, options)
    const { concurrency, version, payload, broadcast, capture = this.#options.capture } = options
    const { worker, clock } = this.#parts
    if (payload !== undefined) this.#payloadSchemas.set(name, payload)
    const middleware = (): readonly Middleware[] =>
      ofFile === undefined ? this.#middleware : [...this.#middleware, ...ofFile]
    if (metadata?.batches === undefined) {
      const wrapped: AnyHandler = run => callThrough(middleware(), handle, run)
      const executor = new InlineExecutor(
        capture === 'console' ? withConsoleCapture(wrapped) : wrapped,
        sourceOf(handle),
      )
      worker.add(name, executor, concurrency, version, broadcast)
    } else {
      // Batch handlers do not capture console output, because a line cannot be attributed to one run.
      const changed = (): void => worker.setCapacity(executor, executor.capacity)
      const executor = new BatchExecutor(metadata.batches, {
        clock,
        concurrency: concurrency ?? 1,
        onCapacityChanged: changed,
        middleware,
      })
      worker.add(name, executor, executor.capacity, version, broadcast)
      changed()
    }
    if (!this.#namesWithDedicatedWorkers.delete(name)) return undefined
    // Ignore errors, because nobody awaits the registration of a plain function. Closing the node stops the workers
    // anyway.
    return this.#parts.handlerWorkers?.end(name).catch(() => undefined)
  }

  async #startDedicatedWorkers(
    name: string,
    place: WorkerPoolPlacement,
    options: HandlerOptions,
  ): Promise<void> {
    const { worker, handlerWorkers } = this.#parts
    const { profile, what, labels, worker: of } = this.#options
    if (handlerWorkers === undefined)
      throw new CarillonError(
        'UNSUPPORTED',
        `Handler "${name}" has run: '${place.run}', which this ${what} does not support. Register the handler on a node, or use run: 'inline'.`,
        { field: 'run' },
      )
    const { concurrency = HandlerWorkers.defaultCount, version = 1, broadcast } = options
    const { capture = this.#options.capture } = options
    this.#namesWithDedicatedWorkers.add(name)
    await handlerWorkers.start({
      ...place,
      ...{
        name,
        count: concurrency,
        version,
        capture,
        profile,
        worker: of,
        labels,
        broadcast,
      },
    })
    worker.release(name)
  }
}

function omitUndefined(options: HandlerOptions): HandlerOptions {
  return Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined))
}
