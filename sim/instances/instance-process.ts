/** One process on the simulated database. It runs the real instance with its adapters, and the public API. */

import { setMaxListeners } from 'node:events'
import { BUDGET_BYTES_MIN } from '../../src/adapters/system/memory-budget.ts'
import type { BaseClient, BaseClientOptions, BaseClientParts } from '../../src/api/base-client.ts'
import { LocalClient } from '../../src/api/local-client.ts'
import { LocalNode } from '../../src/api/local-node.ts'
import type { Instance } from '../../src/engine/instance/instance.ts'
import { isCarillonError } from '../../src/errors.ts'
import { sleep } from '../../src/lib/time/try-again.ts'
import { channelPair } from '../channel.ts'
import { pickOf } from '../seeded-random.ts'
import { openSimulatedInstance } from './backend.ts'
import { Connection, type DatabaseServer } from './database-server.ts'
import type { Fault, InstancesPorts, Period } from './history.ts'
import type { InstancesPlan } from './plan.ts'
import { ProcessWithGlobals } from './virtual-globals.ts'

/** How long a shutdown may exceed its grace period. Each statement to a silent database takes seconds to fail. */
const CLOSE_OVERRUN_MS_MAX = 20_000

export const INJECTED_FAILURE = new Error('an injected failure')

export class InstanceProcess {
  readonly name: string
  readonly process: ProcessWithGlobals
  readonly connection: Connection
  /** Set once the process has started. */
  api: BaseClient | undefined
  instance: Instance | undefined
  /** Ends the application's work outside of handlers, for which `close()` does not wait. */
  readonly closing = new AbortController()
  readonly #ports: InstancesPorts
  readonly #exited: Promise<unknown>

  constructor(ports: InstancesPorts, server: DatabaseServer, name: string) {
    this.#ports = ports
    this.name = name
    this.process = new ProcessWithGlobals(ports.history.clock, ports.trace, ports.random.fork(name))
    this.connection = new Connection(server, this.process, name)
    this.#exited = new Promise(resolve => this.process.onDeath(resolve))
  }

  get isClosing(): boolean {
    return this.closing.signal.aborted
  }

  get isUp(): boolean {
    return this.api !== undefined && !this.isClosing && !this.process.isDead
  }

  get isScheduler(): boolean {
    return this.instance?.engine !== undefined
  }

  /** A client has 0 schedulers. */
  async start(
    { schedulers, hasBacklog }: Pick<InstancesPlan, 'schedulers' | 'hasBacklog'>,
    options: Pick<BaseClientOptions, 'handlers' | 'limits' | 'defers'>,
  ): Promise<BaseClient> {
    const { name, process } = this
    const { clock, random } = process
    setMaxListeners(0, this.closing.signal)
    const { history, trace } = this.#ports
    const { instance, launcher } = await openSimulatedInstance(this.connection, {
      schedulers,
      defers: options.defers,
      ...(hasBacklog === true && { maxMemory: BUDGET_BYTES_MIN }),
    })
    if (launcher !== undefined) {
      const prepare = launcher.prepare.bind(launcher)
      const loadMs = pickOf(random, [10, 200, 1500])
      launcher.prepare = () => sleep(clock, loadMs).then(prepare)
      const launch = launcher.launch.bind(launcher)
      launcher.launch = () => {
        const launched = launch()
        const check = (error: unknown): void => this.#checkEngineEnd(error)
        launched.then(scheduler => scheduler?.ended).then(check, check)
        return launched
      }
    }
    this.instance = instance
    await (launcher?.start(instance) ?? instance.start())
    trace.note(`${name} has started`)
    const [theirs, channel] = channelPair({ clock: history.clock, random }, process, process)
    instance.attach(theirs)
    const once = (_event: 'exit', exited: () => void): void => void instance.stopped.then(exited)
    const thread = { threadId: 1, once } as unknown as BaseClientParts['thread']
    const parts = { channel, random, clock, thread, died: new Promise<never>(() => undefined) }
    const all = {
      ...options,
      worker: name,
      profile: 'balanced',
      concurrency: 100,
      autoBootstraps: true,
    } as const
    this.api =
      schedulers === 0
        ? new LocalClient(parts, { ...all, isDatabaseClient: true })
        : new LocalNode(parts, all, { isAlone: false })
    this.api.closed.catch((error: Error) => history.fail('survival', `${name} stopped: ${error.message}`))
    this.api.on('refused', ({ code, line }) => {
      if (code === 'HISTORY_DIFFERS') history.fail('survival', `${name} has a forked Raft log: ${line}`)
    })
    return this.api
  }

  /** An instance replaces a failed engine, which would hide a violated invariant or any other exception. */
  #checkEngineEnd(error: unknown): void {
    const cause = isCarillonError(error, 'ENGINE_STOPPED') ? error.cause : error
    if (cause instanceof Error && cause !== INJECTED_FAILURE && !isCarillonError(cause))
      this.#ports.history.fail('exceptions', `the engine of ${this.name} failed: ${cause.stack}`)
  }

  /** Records the start of a drain or a shutdown. The caller sets its end. */
  beginShutdown(): Period {
    const { history } = this.#ports
    const part = this.isScheduler ? 'scheduler' : 'standby'
    const shutdown: Fault = { ...history.begin(), part, victims: [this.name] }
    history.shutdowns.push(shutdown)
    return shutdown
  }

  async close(graceMs: number): Promise<void> {
    const { history, trace } = this.#ports
    const shutdown = this.beginShutdown()
    this.closing.abort()
    trace.note(`${this.name} closes within ${graceMs} ms`)
    const closed = this.process.run(async () => this.api?.close({ graceMs }))
    await history.within(
      graceMs + CLOSE_OVERRUN_MS_MAX,
      `closing ${this.name}`,
      Promise.race([closed, this.#exited]),
    )
    shutdown.until = history.now
    this.exit()
  }

  exit(isPowerCut = false): void {
    const { history, trace } = this.#ports
    trace.note(`${this.name} exits`)
    this.process.die(isPowerCut)
    for (const each of [...history.invocations, ...history.calls])
      if (each.instance === this.name) each.until = Math.min(each.until, history.now)
  }
}
