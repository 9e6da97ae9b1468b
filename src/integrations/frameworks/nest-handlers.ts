/**
 * The `@Handler()` decorator for NestJS.
 *
 * Nest's discovery service is available only by importing Nest. Instead, the decorator declares an injected property,
 * through which each instance receives its application's HandlerProviders. Nest injects nothing into the instances of
 * `useFactory` and `useValue` providers, so those report to the starting application from `onModuleInit`.
 */

import { checkHandlerParameters } from '../../api/handlers/check-handler.ts'
import { type HandlerOptions, handlerOptionsOf } from '../../api/handlers/define-handler.ts'
import type { Node } from '../../api/types.ts'
import { CarillonError } from '../../errors.ts'
import { parseHandlerLimit } from '../../model/task/controls/limits.ts'
import { invalid } from '../../model/task/options/schema.ts'
import { checkName } from '../../model/task/options/validate.ts'

/** The injection token of HandlerProviders, and the name of the injected property. */
export const HANDLER_PROVIDERS = 'CarillonHandlerProviders'

interface HandlerMethod {
  readonly name: string
  readonly key: string | symbol
  readonly options: HandlerOptions
}

/** The functions that `reflect-metadata`, which Nest loads, adds to `Reflect`. */
interface MetadataApi {
  getMetadata?(key: string, target: object): unknown[] | undefined
  defineMetadata?(key: string, value: unknown[], target: object): void
}

/** The prototype property that lists a class's decorated methods, including the inherited ones. */
const METHODS = Symbol.for('carillon.nest.methods')
const methodsOf = (target: object): readonly HandlerMethod[] => Reflect.get(target, METHODS) ?? []
const injectedInstances = new WeakSet<object>()
/** The prototypes of the classes whose dependencies Nest has resolved, but of which no instance was initialized. */
const awaitedPrototypes = new Set<object>()
let startingApplication: HandlerProviders | undefined

/**
 * Registers a method of a NestJS provider or controller as the handler for tasks with this name. The handler
 * starts after all `onModuleInit` hooks have finished. The provider must be a singleton.
 * @param options - The options of `node.handle()`, such as `concurrency`.
 * @example
 * ```ts
 * class Reminders {
 *   @Handler('remind', { concurrency: 10 })
 *   remind(run: Run<{ to: string }>) {
 *     return this.mailer.send(run.payload.to)
 *   }
 * }
 * ```
 */
export function Handler(name: string, options?: HandlerOptions): MethodDecorator {
  checkName(name, 'name')
  const checked = handlerOptionsOf(options)
  return (prototype, key, descriptor) => {
    if (typeof prototype === 'function' || typeof descriptor?.value !== 'function')
      throw invalid(
        `The target of @Handler('${name}')`,
        key,
        'an instance method, compiled with experimentalDecorators',
      )
    checkHandlerParameters(descriptor.value, `The target of @Handler('${name}')`)
    if (!Object.hasOwn(prototype, METHODS)) reportInstances(prototype)
    // A subclass may decorate its override of a method again.
    const others = methodsOf(prototype).filter(each => each.name !== name || each.key !== key)
    const value = [...others, { name, key, options: checked }]
    Object.defineProperty(prototype, METHODS, { value, configurable: true })
  }
}

function reportInstances(prototype: { onModuleInit?(): unknown }): void {
  // This is the metadata of `@Optional() @Inject()`. A unit test can therefore omit CarillonModule.
  appendMetadata(prototype.constructor, 'self:properties_metadata', {
    key: HANDLER_PROVIDERS,
    // Nest creates no request-scoped provider at startup, so this read is the only sign of such a provider.
    get type() {
      awaitedPrototypes.add(prototype)
      return HANDLER_PROVIDERS
    },
  })
  appendMetadata(prototype.constructor, 'optional:properties_metadata', HANDLER_PROVIDERS)
  Object.defineProperty(prototype, HANDLER_PROVIDERS, {
    set(providers: Partial<HandlerProviders> | undefined) {
      injectedInstances.add(this)
      providers?.add?.(this)
    },
  })
  const { onModuleInit } = prototype
  prototype.onModuleInit = function () {
    awaitedPrototypes.delete(prototype)
    if (!injectedInstances.has(this)) startingApplication?.add(this)
    return onModuleInit?.call(this)
  }
}

/** Forgets the providers of earlier applications that were never initialized, as in unit tests. */
export function beginApplication(): void {
  awaitedPrototypes.clear()
}

function appendMetadata(target: object, key: string, entry: unknown): void {
  const reflect: typeof Reflect & MetadataApi = Reflect
  reflect.defineMetadata?.(key, [...(reflect.getMetadata?.(key, target) ?? []), entry], target)
}

/** Collects one application's instances with decorated methods. It does not depend on the node, whose options may. */
export class HandlerProviders {
  readonly #instances = new Set<object>()
  #isRegistered = false

  constructor() {
    // NestJS 10 may initialize other modules before a global module.
    this.onModuleInit()
  }

  onModuleInit(): void {
    startingApplication = this
  }

  add(instance: object): void {
    if (this.#isRegistered)
      throw new CarillonError(
        'INVALID',
        `${instance.constructor.name} has a @Handler() method, but was created after the application started. Move the method to a singleton provider that is not loaded lazily.`,
      )
    this.#instances.add(instance)
  }

  /** Leaves no state for the next application that starts in this process. */
  endStartup(): void {
    if (startingApplication === this) startingApplication = undefined
    awaitedPrototypes.clear()
  }

  /** Registers all decorated methods. Throws INVALID, and registers none, if a name is used twice or a provider is no singleton. */
  register(node: Node): void {
    this.#isRegistered = true
    const awaited = [...awaitedPrototypes]
    this.endStartup()
    // Nest chooses the order of providers, but a limit must be declared before a handler refers to it.
    const methods = [...this.#uniqueMethods()].sort((a, b) => referenceShare(a) - referenceShare(b))
    for (const prototype of awaited)
      for (const method of methodsOf(prototype))
        if (!methods.some(({ name }) => name === method.name))
          throw new CarillonError(
            'INVALID',
            `@Handler('${method.name}') on ${labelOf({ ...method, instance: prototype })} cannot receive runs, because Nest did not create its provider at startup. The provider is transient or request-scoped, or has a request-scoped dependency. Move the method to a singleton, and get such dependencies with ModuleRef.resolve().`,
          )
    for (const { instance, name, key, options } of methods) {
      const handler = (run: unknown): unknown => Reflect.get(instance, key).call(instance, run)
      // Workflows detect changed code by the handler's source.
      handler.toString = () => String(Reflect.get(instance, key))
      node.handle(name, handler, options)
    }
  }

  #uniqueMethods(): Iterable<BoundMethod> {
    const byName = new Map<string, BoundMethod>()
    for (const instance of this.#instances)
      for (const method of methodsOf(instance)) {
        const bound = { ...method, instance }
        const first = byName.get(method.name) ?? bound
        // A class that several modules provide has several instances. The first one handles the tasks.
        if (first.instance.constructor !== instance.constructor || first.key !== method.key)
          throw new CarillonError(
            'INVALID',
            `@Handler('${method.name}') is on both ${labelOf(first)} and ${labelOf(bound)}. Use each name once.`,
          )
        byName.set(method.name, first)
      }
    return byName.values()
  }
}

type BoundMethod = HandlerMethod & { readonly instance: object }

function labelOf({ instance, key }: BoundMethod): string {
  return `${instance.constructor.name}.${String(key)}()`
}

/** Returns the fraction of a handler's limits that only refer to another declaration by name. */
function referenceShare({ options: { limit } }: HandlerMethod): number {
  const uses = limit === undefined ? undefined : parseHandlerLimit(limit).uses
  return uses === undefined
    ? 0
    : uses.filter(use => (use.all ?? use.tenant) === undefined).length / uses.length
}
