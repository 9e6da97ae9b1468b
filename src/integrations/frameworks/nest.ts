/** `carillon/nest`: a global NestJS module that provides a node. This module does not import NestJS. */

import '../../check-node.ts'
import { createClient } from '../../api/create-client.ts'
import { createNode } from '../../api/create-node.ts'
import { type CreateNodeOptions, checkNodeShape } from '../../api/options/options.ts'
import type { Client, Handlers, Node, NoHandlers } from '../../api/types.ts'
import { shareIdentity } from '../../class-identity.ts'
import { invalid } from '../../model/task/options/schema.ts'
import { beginApplication, HANDLER_PROVIDERS, HandlerProviders } from './nest-handlers.ts'

export { Handler } from './nest-handlers.ts'

/**
 * The options of `createNode()`, except `signals`. Call `app.enableShutdownHooks()` to close the node on
 * SIGTERM.
 */
export type CarillonModuleOptions = Omit<CreateNodeOptions<Handlers>, 'signals'> & {
  /**
   * Provides a client instead of a node, and registers no handlers. Requires `store` or `join`. The options
   * that apply only to nodes are ignored, and methods such as `dashboard()` are not available.
   * @default false
   */
  readonly scheduleOnly?: boolean | undefined
}

// biome-ignore-start lint/suspicious/noExplicitAny: modules, tokens and providers have Nest's types, which are not named here
/** Options for {@link CarillonModule.forRootAsync}. */
export interface CarillonModuleAsyncOptions {
  /** The modules that export the providers in `inject`. */
  readonly imports?: any[]
  /** The providers to pass to `useFactory`. */
  readonly inject?: any[]
  /** Builds the node's options from the injected providers. */
  readonly useFactory: (...injected: any[]) => CarillonModuleOptions | Promise<CarillonModuleOptions>
}

/** The NestJS dynamic module that `forRoot()` and `forRootAsync()` return. */
export interface CarillonDynamicModule {
  /** The module class. */
  module: typeof CarillonModule
  /** The module is global, so any provider can inject the node. */
  global: true
  /** The modules that were passed to `forRootAsync()`. */
  imports: any[]
  /** The providers for the node and its lifecycle hooks. */
  providers: any[]
  /** The exported injection tokens, including {@link Carillon}. */
  exports: any[]
}
// biome-ignore-end lint/suspicious/noExplicitAny: see above

/**
 * The node's type and injection token in NestJS.
 * @example
 * ```ts
 * class Reminders {
 *   constructor(private readonly node: Carillon) {}
 *
 *   onModuleInit() {
 *     this.node.handle('remind', run => sendEmail(run.payload))
 *   }
 * }
 * ```
 */
export interface Carillon<H = NoHandlers, Deferred extends 'deferred' = never> extends Node<H, Deferred> {}
// biome-ignore lint/suspicious/noUnsafeDeclarationMerging: the class is only an injection token
// biome-ignore lint/correctness/noUnusedVariables: the type parameter must match the interface
export abstract class Carillon<H = NoHandlers, Deferred extends 'deferred' = never> {}

/**
 * A global NestJS module that starts a node. The node closes in `onApplicationShutdown`, after the HTTP
 * server has stopped.
 */
// biome-ignore lint/complexity/noStaticOnlyClass: Nest modules must be classes
export class CarillonModule {
  /**
   * Creates the module with fixed options. Add the result to the `imports` of your root module.
   * @example
   * ```ts
   * CarillonModule.forRoot({ dataDir: './data' })
   * ```
   */
  static forRoot(options: CarillonModuleOptions = {}): CarillonDynamicModule {
    return CarillonModule.forRootAsync({ useFactory: () => options })
  }

  /**
   * Creates the module with options from other providers, such as a `ConfigService`.
   * @example
   * ```ts
   * CarillonModule.forRootAsync({
   *   imports: [ConfigModule],
   *   inject: [ConfigService],
   *   useFactory: config => ({ store: config.get('DATABASE_URL') }),
   * })
   * ```
   */
  static forRootAsync(options: CarillonModuleAsyncOptions): CarillonDynamicModule {
    const { imports = [], inject = [], useFactory } = options
    beginApplication()
    const start = async (...injected: unknown[]) => {
      const { scheduleOnly = false, ...nodeOptions } = (await useFactory(...injected)) ?? {}
      if (typeof scheduleOnly !== 'boolean') throw invalid('scheduleOnly', scheduleOnly, 'true or false')
      return scheduleOnly ? startClient(nodeOptions) : createNode(nodeOptions)
    }
    // Nest closes its HTTP server between these two hooks, so in-flight requests can still schedule tasks.
    const hooksOf = (node: Client & Partial<Pick<Node, 'closeDashboard'>>) => ({
      beforeApplicationShutdown: () => node.closeDashboard?.(),
      onApplicationShutdown: () => node.close(),
    })
    const startupOf = (node: Node, providers: HandlerProviders) => ({
      async onApplicationBootstrap() {
        if (clients.has(node)) return providers.endStartup()
        try {
          providers.register(node)
        } catch (error) {
          await node.close({ graceMs: 0 })
          throw error
        }
      },
    })
    return {
      module: CarillonModule,
      global: true,
      imports,
      providers: [
        { provide: Carillon, inject, useFactory: start },
        { provide: 'CarillonShutdown', inject: [Carillon], useFactory: hooksOf },
        { provide: HANDLER_PROVIDERS, inject: [], useFactory: () => new HandlerProviders() },
        { provide: 'CarillonStartup', inject: [Carillon, HANDLER_PROVIDERS], useFactory: startupOf },
      ],
      exports: [Carillon, HANDLER_PROVIDERS],
    }
  }
}

/** The clients of the applications that only schedule. */
const clients = new WeakSet<object>()

async function startClient(options: CreateNodeOptions<Handlers>): Promise<Client> {
  checkNodeShape(options)
  const {
    store,
    storePassword,
    encryption,
    join = [],
    mesh = {},
    profile,
    meta,
    limits,
    watchdog,
    log,
    defer,
  } = options
  if (store === undefined && join.length === 0)
    throw invalid(
      'scheduleOnly',
      true,
      'store or join to be set as well, so that the client can find the nodes',
    )
  const client = await createClient({
    ...(store === undefined ? { join } : { store, storePassword, encryption }),
    mesh: { name: mesh.name, ...('secret' in mesh && { secret: mesh.secret }) },
    profile,
    meta,
    limits,
    watchdog,
    log,
    defer,
  })
  clients.add(client)
  return client
}

shareIdentity(Carillon, 'Carillon')
shareIdentity(CarillonModule, 'CarillonModule')
