/**
 * A simulated standalone node that runs successive incarnations of the real engine on one simulated disk. After a
 * crash, the engine's timers never fire, its promises never settle, and the disk may lose unsynced data.
 */

import type { EngineOptions } from '../src/engine/config.ts'
import { Engine } from '../src/engine/engine.ts'
import { isCarillonError } from '../src/errors.ts'
import type { Random } from '../src/ports/random.ts'
import { channelPair } from './channel.ts'
import type { SimulatedClient } from './client.ts'
import type { EngineIncarnation, History } from './history.ts'
import { ProcessStore, SimulatedProcess, type StoreHook } from './process.ts'
import { SeededRandom } from './seeded-random.ts'
import { type CrashOptions, type SimulatedDisk, SimulatedStore } from './simulated-store.ts'
import type { Trace } from './trace.ts'
import type { VirtualClock } from './virtual-clock.ts'

interface NodePorts {
  readonly clock: VirtualClock
  readonly random: Random
  readonly history: History
  readonly trace: Trace
  readonly disk: SimulatedDisk
}

/** The first byte of the journal's keys. */
const JOURNAL_KEY_PREFIX = 0x6a

export class SimulatedNode {
  readonly #ports: NodePorts
  readonly #options: Partial<EngineOptions>
  readonly #clients: readonly SimulatedClient[]
  readonly #wrapStore: StoreHook
  engine: Engine | undefined
  process: SimulatedProcess | undefined
  /** Set by a fault that is expected to stop the engine. Any other engine failure is a violation. */
  expectedFailure: string | undefined
  #boot: EngineIncarnation | undefined
  #endOutage: (() => void) | undefined
  #ready = false
  /** Whether the node restarts automatically, as under a service manager. */
  restarts = true
  /** Whether the engine died unexpectedly, which ends the simulation. */
  hasDiedUnexpectedly = false
  #isRestartScheduled = false

  constructor(
    ports: NodePorts,
    clients: readonly SimulatedClient[],
    options: Partial<EngineOptions>,
    hook: StoreHook = store => store,
  ) {
    this.#ports = ports
    this.#clients = clients
    this.#options = options
    this.#wrapStore = hook
  }

  get isReady(): boolean {
    return this.#ready
  }

  get isUp(): boolean {
    return this.engine !== undefined
  }

  start(): void {
    if (this.engine !== undefined) return
    const { clock, history, trace, disk, random } = this.#ports
    this.#endOutage ??= history.beginFault('down')
    const process = new SimulatedProcess(clock, trace, random)
    const store = new ProcessStore(this.#wrapStore(new SimulatedStore(disk)), process)
    const seed = Math.floor(random.float() * 2 ** 32)
    const engine = new Engine({ clock: process.clock, random: new SeededRandom(seed), store }, this.#options)
    const boot: EngineIncarnation = {
      number: history.boots.length + 1,
      startedAt: clock.monotonic(),
      readyAt: undefined,
      endedAt: undefined,
      how: undefined,
    }
    history.boots.push(boot)
    this.#boot = boot
    this.process = process
    this.engine = engine
    trace.note(`boot ${boot.number}`)
    engine.stopped.catch((error: unknown) => this.#onEngineFailure(engine, error))
    store
      .open()
      .then(() => engine.start())
      .then(
        () => this.#onStarted(engine, process, boot),
        (error: unknown) => this.#onEngineFailure(engine, error),
      )
  }

  #onStarted(engine: Engine, process: SimulatedProcess, boot: EngineIncarnation): void {
    const { clock, trace } = this.#ports
    if (this.engine !== engine) return
    boot.readyAt = clock.monotonic()
    this.#ready = true
    this.#endOutage?.()
    this.#endOutage = undefined
    trace.note(`boot ${boot.number} is ready`)
    for (const client of this.#clients) this.connect(client, engine, process)
  }

  connect(client: SimulatedClient, engine = this.engine, process = this.process): void {
    if (engine === undefined || process === undefined || !this.#ready || client.isConnected) return
    const { clock, random } = this.#ports
    const [ours, theirs] = channelPair({ clock, random }, process, client.process)
    engine.attach(ours)
    client.connect(theirs)
  }

  /** Kills the process: kill -9, or a power cut. Clients in the same process die with it. */
  crash(options: CrashOptions = {}): void {
    if (this.engine === undefined) return
    const { trace, history, random } = this.#ports
    trace.note(`crash, ${options.powerCut === false ? 'killed' : 'power cut'}`)
    history.count('crashes')
    this.#onExit('crash', options)
    if (random.float() < 0.7) this.#clients[0]?.die()
    for (const client of this.#clients) client.disconnect()
    this.#restart()
  }

  /** Whether a write to this key may be torn. The engine must tolerate torn journal writes. */
  static allowsTornWrite(key: Uint8Array): boolean {
    return key[0] === JOURNAL_KEY_PREFIX
  }

  #onEngineFailure(engine: Engine, error: unknown): void {
    if (this.engine !== engine) return
    const { trace, history } = this.#ports
    const why = error instanceof Error ? error.message : String(error)
    trace.note(`the engine died: ${why}`)
    // Startup needs some disk space. Failing with STORE_FULL is expected, and the node is restarted.
    const noSpaceToStart = !this.#ready && isCarillonError(error, 'STORE_FULL')
    if (noSpaceToStart) history.count('starts without space')
    else if (this.expectedFailure === undefined) {
      const stack =
        error instanceof Error ? (error.cause instanceof Error ? error.cause.stack : error.stack) : ''
      history.fault(`the engine died: ${why}\n${stack ?? ''}`)
      this.hasDiedUnexpectedly = true
      this.restarts = false
    } else history.count(`died: ${this.expectedFailure}`)
    this.expectedFailure = undefined
    this.#onExit('died', { powerCut: this.#ports.random.float() < 0.5 })
    for (const client of this.#clients) client.disconnect()
    this.#restart()
  }

  /** Shuts the engine down gracefully. */
  async stop(graceMs: number): Promise<void> {
    const { engine } = this
    if (engine === undefined) return
    await engine.stop(graceMs)
    if (this.engine === engine) this.#onExit('stopped', { powerCut: true })
  }

  #onExit(how: NonNullable<EngineIncarnation['how']>, options: CrashOptions): void {
    const { clock, disk, history } = this.#ports
    if (this.#boot !== undefined) {
      this.#boot.endedAt = clock.monotonic()
      this.#boot.how = how
    }
    this.#ready = false
    this.#endOutage ??= history.beginFault('down')
    // Messages that were already sent are in the kernel's buffers, and can still arrive.
    this.process?.die()
    disk.crash(options)
    this.engine = undefined
  }

  #restart(): void {
    if (!this.restarts || this.#isRestartScheduled) return
    this.#isRestartScheduled = true
    const roll = this.#ports.random.float()
    const wait = roll < 0.75 ? 50 + roll * 2000 : roll < 0.95 ? 20_000 * roll : 150_000 * roll
    this.#ports.clock.setTimer(wait, () => {
      this.#isRestartScheduled = false
      this.start()
    })
  }
}
