/**
 * Collects the handlers that an application registers while it starts, for `carillon check --app`. The application gets a substitute for its
 * node, so it opens no store, joins no mesh and runs no task. Its servers bind no port, because the deployed version may be using it.
 */

import { Server } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { attachHandlerOptions, handlerOptionsOf } from '../api/handlers/define-handler.ts'
import { getHandlerPlacement, handlerAt } from '../api/handlers/handler-at.ts'
import type { HandlerAtOptions } from '../api/handlers/placement-options.ts'
import { LocalNode } from '../api/local-node.ts'
import { substituteNodes } from '../api/node-substitute.ts'
import { loadModule } from './up/handlers-file.ts'

/** Startup counts as complete when no handler has been registered for this long. */
const STARTUP_QUIET_PERIOD_MS = 2000
/**
 * The shorter wait for more handlers that applies once the application has called `listen()`, which usually ends its
 * startup.
 */
const LISTENING_QUIET_MS = 200
const STARTUP_TIMEOUT_MS = 30_000
const POLL_MS = 50
const NEVER_SETTLES = new Promise<never>(() => undefined)

export async function handlersOfApp(path: string): Promise<Record<string, unknown>> {
  const handlers: Record<string, unknown> = {}
  let registeredAt: number | undefined
  let quietMs = STARTUP_QUIET_PERIOD_MS
  const register = (name: string, handler: unknown, options?: HandlerAtOptions): Promise<void> => {
    handlers[name] = withOptions(handler, options)
    registeredAt = performance.now()
    return Promise.resolve()
  }
  substituteNodes(options => {
    for (const [name, handler] of Object.entries(options.handlers ?? {})) void register(name, handler)
    return createStubNode(register)
  })
  disableListening(() => {
    quietMs = LISTENING_QUIET_MS
  })

  // Watch the import only for errors instead of awaiting it. The entry file may finish loading before the handlers are
  // registered, or may not finish until the application exits.
  const failure = new Promise<never>((_, reject) => {
    loadModule(path, 'the application').catch(reject)
    process.once('unhandledRejection', reject)
  })
  const deadline = performance.now() + STARTUP_TIMEOUT_MS
  while (performance.now() < Math.min(deadline, (registeredAt ?? deadline) + quietMs))
    await Promise.race([failure, sleep(POLL_MS)])
  if (registeredAt !== undefined) return handlers
  throw new Error(
    `${path} registered no handler within ${STARTUP_TIMEOUT_MS / 1000} s. If the application needs a connection to start, add --with-effects.`,
  )
}

function withOptions(handler: unknown, options: HandlerAtOptions | undefined): unknown {
  if (typeof handler !== 'function') return handlerAt(handler as URL, options)
  if (options === undefined || getHandlerPlacement(handler) !== undefined) return handler
  return attachHandlerOptions(handlerOptionsOf(options), handler as (of: unknown) => unknown)
}

/** Accepts the calls that applications make while they start, and behaves like a node without tasks. */
function createStubNode(handle: unknown): object {
  const nothing = async (): Promise<void> => undefined
  const emptyList = () => Object.assign(Promise.resolve([]), { async *[Symbol.asyncIterator]() {} })
  const settings = new Proxy({}, { get: (_, key) => (key === 'list' ? emptyList : nothing) })
  const scheduled = ({ id = '' }) => ({ id, status: 'created', result: () => NEVER_SETTLES })
  const node: Record<PropertyKey, unknown> = {
    handle,
    closed: NEVER_SETTLES,
    schedule: async (tasks: object) => (Array.isArray(tasks) ? tasks.map(scheduled) : scheduled(tasks)),
    task: async () => null,
    page: () => nothing,
  }
  for (const name of ['tasks', 'runs', 'watch']) node[name] = emptyList
  for (const name of ['alerts', 'calendars', 'keys']) node[name] = settings
  const proxy = new Proxy(node, {
    get: (_, key) => node[key] ?? (key in LocalNode.prototype && key !== 'http' ? nothing : undefined),
  })
  for (const name of ['on', 'off']) node[name] = () => proxy
  return proxy
}

function disableListening(onListen: () => void): void {
  Server.prototype.listen = function (this: Server, ...args: unknown[]): Server {
    const callback = args.at(-1)
    if (typeof callback === 'function') this.once('listening', callback as () => void)
    this.address = () => ({ address: '127.0.0.1', family: 'IPv4', port: 0 })
    setImmediate(() => this.emit('listening'))
    onListen()
    return this
  }
}
