/** `carillon/fastify`: a Fastify plugin that starts a node. This module does not import Fastify. */

import '../../check-node.ts'
import { setTimer } from '../../adapters/system/native-time.ts'
import { createNode } from '../../api/create-node.ts'
import type { CreateNodeOptions } from '../../api/options/options.ts'
import type { DashboardHandler, DashboardOptions, Handlers, Node } from '../../api/types.ts'
import { CarillonError } from '../../errors.ts'

/** Options for the Fastify plugin: `dashboard`, and all options of `createNode()` except `signals`. */
export interface CarillonPluginOptions extends Omit<CreateNodeOptions<Handlers>, 'signals'> {
  /**
   * Serves the dashboard and the HTTP API under `path`, which defaults to `'/jobs'`. Without this option, the
   * plugin adds no routes.
   */
  // biome-ignore lint/suspicious/noExplicitAny: the application's plugins add properties to the request
  readonly dashboard?: DashboardOptions<any> | undefined
}

interface FastifyLike {
  /** `level` is undefined if Fastify's logging is disabled. */
  readonly log: { readonly level?: string; warn(line: string): void }
  readonly prefix: string
  readonly initialConfig?: { readonly pluginTimeout?: number }
  decorate(name: string, value: unknown): void
  addHook(name: 'preClose' | 'onClose', hook: () => Promise<void>): void
  register(plugin: (scope: FastifyLike) => Promise<void>): void
  removeAllContentTypeParsers(): void
  addContentTypeParser(type: string, parse: () => Promise<undefined>): void
  all(path: string, handler: DashboardHandler<object>): void
}

/**
 * A Fastify plugin that starts a node and exposes it as `fastify.carillon`. Warnings go to Fastify's logger
 * if logging is enabled. `fastify.close()` closes the dashboard, finishes the requests in flight and then
 * closes the node.
 * @example
 * ```ts
 * await app.register(carillon, {
 *   dataDir: './data',
 *   handlers,
 *   dashboard: { authorize: request => request.user?.isAdmin && 'admin' },
 * })
 * await app.carillon.schedule({ name: 'remind', after: '10m' })
 * ```
 */
export async function carillon(instance: object, options: CarillonPluginOptions): Promise<void> {
  const fastify = instance as FastifyLike
  const { dashboard, ...rest } = options
  const log = fastify.log.level === undefined ? undefined : (line: string) => fastify.log.warn(line)
  const node = await beforePluginTimeout(
    () => createNode({ log, ...rest }),
    fastify.initialConfig?.pluginTimeout,
  )
  try {
    fastify.decorate('carillon', node)
    fastify.addHook('preClose', async () => node.closeDashboard())
    fastify.addHook('onClose', () => node.close())
    if (dashboard === undefined) return
    const path = (dashboard.path ?? '/jobs').replace(/\/$/, '')
    const handler = node.dashboard<object>({ ...dashboard, path: fastify.prefix.replace(/\/$/, '') + path })
    // Disable body parsing in a separate scope. The API applies its own size limit, and rejects numbers that JSON.parse
    // would round.
    fastify.register(async scope => {
      scope.removeAllContentTypeParsers()
      scope.addContentTypeParser('*', async () => undefined)
      scope.all(path || '/', handler)
      scope.all(`${path}/*`, handler)
    })
  } catch (error) {
    await node.close({ graceMs: 0 })
    throw error
  }
}

/** How long before Fastify's own timeout the plugin reports a slow start. */
const TIMEOUT_MARGIN_MS = 100

/**
 * Rejects just before Fastify abandons the plugin. Fastify's error would suggest a missing `done()` call, and the node
 * would later start and run tasks although the application has failed.
 */
function beforePluginTimeout<H>(start: () => Promise<Node<H>>, timeoutMs = 0): Promise<Node<H>> {
  if (timeoutMs === 0) return start()
  return new Promise((resolve, reject) => {
    const timer = setTimer(Math.max(0, timeoutMs - TIMEOUT_MARGIN_MS), () => {
      starting.then(node => node.close()).catch(() => undefined)
      const message = `The Carillon node did not start within Fastify's pluginTimeout of ${timeoutMs} ms. It may be waiting for its database, or for another process to release its storage. Raise the limit, as in Fastify({ pluginTimeout: 120_000 }).`
      reject(new CarillonError('TIMEOUT', message))
    })
    const starting = start()
    starting.finally(() => timer.cancel()).then(resolve, reject)
  })
}

// These are the markers that fastify-plugin sets. They make the decorator visible to the whole application.
Object.assign(carillon, {
  [Symbol.for('skip-override')]: true,
  [Symbol.for('plugin-meta')]: { name: 'carillon' },
})

/** The Fastify plugin. */
export default carillon
