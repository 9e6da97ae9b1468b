/**
 * The process of `carillon up --worker`: a client that runs handlers. It waits for an unreachable mesh without a time
 * limit, because a laptop or an edge machine is often offline. It fails only if the mesh rejects its first connection.
 */

import { makeDirectory } from '../../adapters/system/make-directory.ts'
import { REAL_TIME } from '../../adapters/system/real-time.ts'
import { auditOwnCalls } from '../../api/audit/audit-own-calls.ts'
import { getHandlerPlacement } from '../../api/handlers/handler-at.ts'
import { LocalClient, openClient } from '../../api/local-client.ts'
import { TOKEN_PREFIX } from '../../api/options/mesh-options.ts'
import type { CreateClientOptions } from '../../api/options/options.ts'
import type { Handlers } from '../../api/types.ts'
import { isCarillonError } from '../../errors.ts'
import { omitUndefined } from '../../lib/omit-undefined.ts'
import { tryAgain } from '../../lib/time/try-again.ts'
import { usageError } from '../arguments.ts'
import type { Daemon, TaskCalls } from './daemon.ts'
import { OwnAttempts } from './own-attempts.ts'
import type { Settings } from './up-settings.ts'

/** The longest `waitMs` that a client accepts. The worker starts another client afterwards. */
const CONNECT_WAIT_MS = 86_400_000

export class WorkerDaemon implements Daemon {
  readonly closed: Promise<void>
  readonly #settings: Settings
  readonly #secretDir: string
  readonly #options: CreateClientOptions<Handlers>
  readonly #onUnreachable: (() => void) | undefined
  readonly #attempts: OwnAttempts
  readonly #closing = new AbortController()
  /** Undefined if the worker was closed before its first connection. */
  readonly #client: Promise<LocalClient | undefined>

  /** `onUnreachable` is called if the mesh cannot be reached, so that a supervisor need not wait for it. */
  constructor(settings: Settings, secretDir: string, handlers: Handlers, onUnreachable?: () => void) {
    checkPlacements(handlers)
    const { join, mesh, nodeName, labels, limits, concurrency, profile, log, middleware = [] } = settings.node
    this.#settings = settings
    this.#secretDir = secretDir
    this.#onUnreachable = onUnreachable
    this.#attempts = new OwnAttempts(attempt => settings.report.attempt(attempt))
    this.#options = omitUndefined({
      join,
      mesh,
      nodeName,
      labels,
      limits,
      concurrency,
      profile,
      log,
      handlers,
      middleware: [this.#attempts.middleware, ...middleware],
      waitMs: CONNECT_WAIT_MS,
      signal: this.#closing.signal,
    })
    this.#client = this.#connect()
    this.closed = this.#client.then(client => client?.closed)
    this.closed.catch(() => undefined)
  }

  async start(): Promise<TaskCalls | undefined> {
    const { report } = this.#settings
    const { nodeName, labels = [] } = this.#options
    const began = performance.now()
    report.print(`carillon: worker ${nodeName}, connecting to the mesh. Ctrl-C ends it.`)
    const client = await this.#client
    if (client === undefined) return undefined
    const handlers = Object.keys(this.#options.handlers ?? {})
    const startMs = Math.round(performance.now() - began)
    report.printUnlessQuiet(
      `  connected; handlers: ${handlers.join(', ') || 'none'}${labels.length === 0 ? '' : `; labels: ${labels.join(', ')}`}`,
    )
    report.printJson('started', { worker: nodeName, handlers, labels, pid: process.pid, startMs })
    return client as unknown as TaskCalls
  }

  async runningCount(): Promise<number> {
    return this.#attempts.running
  }

  async isFrozen(): Promise<boolean> {
    return this.#closing.signal.aborted
  }

  closedText(): string {
    return 'the tasks stay in the mesh'
  }

  async close(options?: { readonly graceMs?: number | undefined }): Promise<void> {
    this.#closing.abort()
    await (await this.#client)?.close(options)
  }

  async #connect(): Promise<LocalClient | undefined> {
    const { report } = this.#settings
    const secretDir = this.#secretDir
    // Check that the secret can be saved, before the token is spent.
    if (this.#options.join?.some(each => each.trim().startsWith(TOKEN_PREFIX))) await makeDirectory(secretDir)
    const log = (line: string): void => {
      report.warn(line)
      this.#onUnreachable?.()
    }
    const warn = (line: string): void => report.warn(line)
    try {
      const open = (): Promise<LocalClient> =>
        openClient(this.#options, LocalClient, { secretDir, log, warn })
      return auditOwnCalls(await tryAgain(REAL_TIME, open, { pauseMs: 0, isTransient: isUnreachable }))
    } catch (error) {
      if (isCarillonError(error, 'ABORTED')) return undefined
      throw error
    }
  }
}

function isUnreachable(error: unknown): boolean {
  return isCarillonError(error, 'NOT_CONNECTED') || isCarillonError(error, 'UNREACHABLE')
}

/** Rejects these handlers before the worker connects, which may take a long time and spends its token. */
function checkPlacements(handlers: Handlers): void {
  for (const [name, handler] of Object.entries(handlers)) {
    const run = getHandlerPlacement(handler)?.workers?.run
    if (run !== undefined)
      throw usageError(
        `The handler '${name}' has run: '${run}', which --worker does not support. Use run: 'inline', or remove --worker to start a node.`,
      )
  }
}
