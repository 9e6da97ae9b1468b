/**
 * Registers each handler with the application thread's worker, or starts dedicated threads or processes for it. When a
 * handler is replaced, the old handler keeps running until the new handler is ready.
 */

import { CarillonError } from '../../errors.ts'
import { omitUndefined } from '../../lib/omit-undefined.ts'
import { type HandlerLimit, LIMITS_WITHOUT_HANDLER } from '../../model/task/controls/limits.ts'
import type { DefinitionInput } from '../../model/task/definition.ts'
import { parseHandlerDefaults } from '../../model/task/options/options.ts'
import type { Profile } from '../../model/task/policy/policy.ts'
import { COMMAND_HANDLER } from '../../model/wire/command-allowlist.ts'
import type { CostAnswer, CostQuery } from '../../model/wire/limits.ts'
import type { Clock } from '../../ports/clock.ts'
import type { EngineCalls } from '../calls/calls.ts'
import { CostGate, type CostsOf, serveCosts } from '../limits/cost-gate.ts'
import { DeclaredLimits } from '../limits/declared-limits.ts'
import { type Permits, sharingSlots } from '../limits/permits.ts'
import { decodeStepError } from '../steps/step-values.ts'
import { HandlerWorkers } from '../thread.ts'
import type { Worker } from '../workers/worker.ts'
import { followAllowlist } from './announced-commands.ts'
import { localBackoff } from './backoff.ts'
import { BatchExecutor } from './batches.ts'
import { getHandlerMetadata, type HandlerOptions, sourceOf } from './define-handler.ts'
import { getHandlerPlacement, type WorkerPoolPlacement } from './handler-at.ts'
import type { Middleware } from './handler-types.ts'
import { type AnyHandler, InlineExecutor, withConsoleCapture } from './inline-executor.ts'
import { callThrough, checkedMiddleware } from './middleware.ts'
import { checkPayload, type PayloadSchema } from './payload-schema.ts'
import type { Executor } from './run.ts'
import { ServiceExecutor } from './service-executor.ts'

interface HandlerRegistryParts {
  readonly worker: Worker
  readonly permits: Permits
  readonly engineCalls: Pick<EngineCalls, 'call'>
  /** Undefined if dedicated threads and processes are not supported, as on a client. */
  readonly handlerWorkers: HandlerWorkers | undefined
  readonly clock: Pick<Clock, 'defer' | 'setTimer' | 'now'>
}

interface HandlerRegistryOptions {
  /** The worker name that identifies this process in the mesh. */
  readonly worker: string
  readonly profile: Profile
  /** The initial handlers, which may refer to each other's limits. */
  readonly handlers: Readonly<Record<string, unknown>>
  /** Either 'node' or 'client', for error messages. */
  readonly what: string
  readonly middleware?: readonly Middleware[] | undefined
  readonly capture?: 'console' | undefined
  readonly labels?: readonly string[] | undefined
  /** Limits by handler name, for handlers without their own `limit` option. */
  readonly limits?: ReadonlyMap<string, HandlerLimit> | undefined
}

type PlacedOptions = HandlerOptions & { readonly callsService?: true | undefined }

export class HandlerRegistry {
  readonly #parts: HandlerRegistryParts
  readonly limits: DeclaredLimits
  #hasCostFunctions = false
  #costServer: Promise<void> | undefined
  readonly #options: HandlerRegistryOptions
  /** Names of the handlers whose dedicated workers are running or starting. */
  readonly #namesWithDedicatedWorkers = new Set<string>()

  /** Payload schemas by handler name. */
  readonly #payloadSchemas = new Map<string, PayloadSchema>()
  /** `use()` replaces this array, so that an attempt in flight keeps its middleware. */
  #middleware: readonly Middleware[]

  constructor(parts: HandlerRegistryParts, options: HandlerRegistryOptions) {
    this.#parts = parts
    this.#options = options
    this.#middleware = [...(options.middleware ?? [])]
    this.limits = new DeclaredLimits(options.limits, options.handlers)
    parts.worker.limit(LIMITS_WITHOUT_HANDLER, this.limits.withoutHandler)
  }

  use(middleware: Middleware): void {
    this.#middleware = checkedMiddleware([...this.#middleware, middleware])
  }

  /** Registers a handler. A plain function is available immediately. `options` override those from `handlerAt()`. */
  set(name: string, handler: AnyHandler, options: HandlerOptions = {}): Promise<void> | undefined {
    const place = getHandlerPlacement(handler)
    this.#payloadSchemas.delete(name)
    if (name === COMMAND_HANDLER)
      followAllowlist(handler, allowed => this.#parts.worker.allowCommands(allowed))
    if (place === undefined) return this.#registerInline(name, handler, options)
    const all = { ...place.options, ...omitUndefined(options), callsService: place.callsService }
    if (place.workers !== undefined) {
      this.#declareLimit(name, all)
      return this.#startDedicatedWorkers(name, place.workers, all)
    }
    return place
      .load()
      .then(async loaded => this.#registerInline(name, loaded, all, await place.loadMiddleware?.()))
  }

  /** True if any local handler has a payload schema or a cost function. */
  get checksPayloads(): boolean {
    return this.#payloadSchemas.size > 0 || this.#hasCostFunctions
  }

  /**
   * Throws INVALID if a local handler's schema or limit rejects the payload after a JSON round trip. `at` is the task's field
   * path, for the error message.
   */
  checkPayload({ name, payload }: Pick<DefinitionInput, 'name' | 'payload'>, at: string): void {
    const schema = this.#payloadSchemas.get(name)
    if (schema === undefined && !this.limits.hasCostFunction(name)) return
    const value = payload === undefined ? undefined : (JSON.parse(payload) as unknown)
    const field = at === '' ? 'payload' : `${at}.payload`
    const parsed = schema === undefined ? { value } : checkPayload(schema, value, name, field)
    if (parsed !== undefined) this.limits.costsOf(name, parsed.value, field)
  }

  readonly #costsOf: CostsOf = async (name, payload) => {
    const value: unknown = payload === '' ? undefined : JSON.parse(payload)
    const schema = this.#payloadSchemas.get(name)
    // If the schema rejects the payload or throws, the handler reports that failure.
    const parsed = await (async () => schema?.['~standard'].validate(value) ?? { value })().catch(
      () => undefined,
    )
    return parsed === undefined || parsed.issues !== undefined ? [] : this.limits.costsOf(name, parsed.value)
  }

  async #answer({ handler, payload, attempt }: CostQuery): Promise<Omit<CostAnswer, 'id'>> {
    if (attempt === undefined) return { costs: await this.#costsOf(handler, payload) }
    return {
      delay: await this.#parts.worker.backoffs.get(handler)?.(attempt, decodeStepError(Buffer.from(payload))),
    }
  }

  #gated(name: string, executor: Executor): Executor {
    return this.limits.hasCostFunction(name)
      ? new CostGate(executor, this.#parts.permits, this.#costsOf)
      : executor
  }

  /** Declares the handler's limit and failure options through this thread's worker, even if the handler executes elsewhere. */
  #declareLimit(name: string, options: PlacedOptions, batchSize?: number): void {
    const { limit, backoff, circuitBreaker, callsService } = options
    const { worker } = this.#parts
    const declared = this.limits.declare(name, limit, batchSize)
    worker.limit(name, circuitBreaker === true ? { ...declared, breaker: true } : declared)
    const defaults = parseHandlerDefaults(options)
    worker.defaults.set(name, callsService ? { ...defaults, callsService } : defaults)
    worker.backoffs.set(name, localBackoff(backoff))
    worker.limit(LIMITS_WITHOUT_HANDLER, this.limits.withoutHandler)
    this.#hasCostFunctions ||= this.limits.hasCostFunction(name)
    if (this.#hasCostFunctions) worker.costsOf = this.#costsOf
  }

  #registerInline(
    name: string,
    handle: AnyHandler,
    given: PlacedOptions,
    ofFile?: readonly Middleware[],
  ): Promise<void> | undefined {
    const metadata = getHandlerMetadata(handle)
    const options = { ...metadata?.options, ...omitUndefined(given) }
    this.#declareLimit(name, options, metadata?.batches?.max)
    const { concurrency, version, payload, broadcast, capture = this.#options.capture } = options
    const { worker, clock } = this.#parts
    if (payload !== undefined) this.#payloadSchemas.set(name, payload)
    const middleware = (): readonly Middleware[] =>
      ofFile === undefined ? this.#middleware : [...this.#middleware, ...ofFile]
    if (metadata?.batches === undefined) {
      const call: AnyHandler = run => callThrough(middleware(), handle, run)
      const wrapped: AnyHandler = options.limit === undefined ? call : sharingSlots(call)
      const executor = new InlineExecutor(
        capture === 'console' ? withConsoleCapture(wrapped) : wrapped,
        sourceOf(handle),
      )
      const placed = given.callsService ? new ServiceExecutor(executor) : executor
      worker.add(name, this.#gated(name, placed), concurrency, version, broadcast)
    } else {
      // Batch handlers do not capture console output, because a line cannot be attributed to one run.
      const changed = (): void => worker.setCapacity(gated, executor.capacity)
      const executor = new BatchExecutor(metadata.batches, {
        clock,
        concurrency: concurrency ?? 1,
        onCapacityChanged: changed,
        middleware,
      })
      const gated = this.#gated(name, executor)
      worker.add(name, gated, executor.capacity, version, broadcast)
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
    const hasCostFunction = this.limits.hasCostFunction(name)
    const hasBackoff = options.backoff !== undefined
    if (hasCostFunction || hasBackoff)
      this.#costServer ??= serveCosts(this.#parts.engineCalls, query => this.#answer(query)).catch(
        () => undefined,
      )
    await handlerWorkers.start({
      ...place,
      ...(hasCostFunction && { hasCostFunction }),
      ...(options.limit !== undefined && { hasLimit: true }),
      defaults: parseHandlerDefaults(options),
      ...(hasBackoff && { hasBackoff }),
      ...(options.circuitBreaker === true && { hasBreaker: true }),
      name,
      count: concurrency,
      version,
      capture,
      profile,
      worker: of,
      labels,
      broadcast,
    })
    worker.release(name)
  }
}
