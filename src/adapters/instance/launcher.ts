/** Loads the engine's code on demand, and starts the engines of an instance. Between engines, it keeps the TCP port open. */

import type { Instance } from '../../engine/instance/instance.ts'
import type { SchedulerLauncher } from '../../engine/instance/ports.ts'
import { databaseOwnershipError } from '../../engine/mesh/ownership-mode.ts'
import { DATABASE } from '../network/addresses.ts'
import { createPause, type Pause } from './pauses.ts'
import type { RunningScheduler, SchedulerHost } from './start-scheduler.ts'
import { TcpPort } from './tcp-port.ts'

export class Launcher implements SchedulerLauncher {
  running: RunningScheduler | undefined
  readonly #host: SchedulerHost
  #instance!: Instance
  #mayListen = false

  constructor(host: Omit<SchedulerHost, 'port' | 'standbyAddresses'>) {
    const { mesh, slots } = host.data
    // With the `slots` option, the port belongs to the slot.
    const port =
      mesh === undefined || mesh.listen === DATABASE || slots !== undefined
        ? undefined
        : new TcpPort(mesh, async settings => {
            const { openStandbyListener } = await import('./standby-listener.ts')
            return openStandbyListener(settings, host.databaseSlots, this.#instance)
          })
    const standbyAddresses = (): string[] =>
      [...this.#instance.peers.states.values()].flatMap(({ addresses = [] }) => addresses)
    this.#host = { ...host, port, standbyAddresses }
  }

  /** The address on which this instance listens. */
  get address(): string | undefined {
    return this.running?.address ?? this.#host.port?.settings.listen
  }

  get addresses(): readonly string[] | undefined {
    return this.#host.port?.addresses
  }

  /** Starts the instance. A standby also rejects the options that would otherwise fail only at a takeover. */
  async start(instance: Instance): Promise<void> {
    const { data, port } = this.#host
    this.#instance = instance
    await instance.start()
    for (const { ownership } of instance.peers.states.values())
      if (ownership !== undefined && ownership !== (data.mesh?.ownership ?? ownership))
        throw databaseOwnershipError(ownership)
    this.#mayListen = true
    void instance.closing.then(() => {
      this.#mayListen = false
    })
    const listener = await port?.listen()
    instance.peers.announce(instance.state)
    await listener?.checkSecret()
  }

  async prepare(): Promise<void> {
    const pause = createPause(this.#host.clock)
    await this.#load(pause)
    await pause()
    const { warmUp } = await import('./warm-up.ts')
    // An engine also starts without the warm-up, only more slowly.
    await warmUp(this.#host.clock, pause).catch(() => undefined)
  }

  async #load(pause?: Pause): Promise<void> {
    const { loadScheduler } = await import('./start-scheduler.ts')
    await pause?.()
    await loadScheduler(this.#host.data)
    this.#host.watcher.isPrepared = true
  }

  async launch(): Promise<RunningScheduler | undefined> {
    const { watcher } = this.#host
    // Loading can block for seconds on a busy machine, which would delay lease renewals.
    if (!watcher.isPrepared) await this.#load().then(() => watcher.read())
    const { startScheduler } = await import('./start-scheduler.ts')
    const { vacancy } = watcher
    try {
      this.running = vacancy && (await startScheduler(this.#host, vacancy))
    } finally {
      if (this.running === undefined) this.#standBy()
    }
    void this.running?.ended.then(() => this.#standBy())
    return this.running
  }

  #standBy(): void {
    const { watcher, port } = this.#host
    this.running = undefined
    watcher.refresh()
    port?.reclaim()
    if (this.#mayListen) port?.listenInBackground()
  }
}
