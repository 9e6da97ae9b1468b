/**
 * A node or a client on the shared database. Only its background thread gets virtual globals, so the user's handlers
 * keep the real timers, as in any other test mesh.
 */

import { connectApplication } from '../sim/api-node.ts'
import { openSimulatedInstance } from '../sim/instances/backend.ts'
import { ProcessWithGlobals } from '../sim/instances/virtual-globals.ts'
import { auditOwnCalls } from '../src/api/audit/audit-own-calls.ts'
import type { BaseClient } from '../src/api/base-client.ts'
import { CONNECT_TIMEOUT_MS, LocalClient } from '../src/api/local-client.ts'
import { LocalNode } from '../src/api/local-node.ts'
import type { Engine } from '../src/engine/engine.ts'
import type { Instance } from '../src/engine/instance/instance.ts'
import type { TestDatabase } from './test-database.ts'
import { type Incarnation, type ProcessPorts, TestProcess } from './test-process.ts'

export class SimulatedInstance extends TestProcess {
  readonly #database: TestDatabase
  #background: ProcessWithGlobals | undefined
  #instance: Instance | undefined

  constructor(number: number, ports: ProcessPorts, database: TestDatabase) {
    super(number, ports)
    this.#database = database
  }

  get engine(): Engine | undefined {
    return this.#instance?.engine
  }

  get isReady(): boolean {
    return this.inBackground(() => this.#instance?.notReadyReason === undefined)
  }

  protected override inBackground<T>(act: () => T): T {
    return this.#background === undefined ? act() : this.#background.enter(act)
  }

  protected async boot({ options, ...incarnation }: Incarnation): Promise<BaseClient> {
    const { process, random } = incarnation
    const isClient = this.number < 0
    const backgroundProcess = new ProcessWithGlobals(
      this.ports.clock,
      process.trace,
      random.fork('background'),
    )
    backgroundProcess.globalClock = this.backgroundClockOf(backgroundProcess)
    process.onDeath(isPowerCut => backgroundProcess.die(isPowerCut))
    this.#background = backgroundProcess
    this.#instance = undefined
    const connection = this.#database.connect(this, backgroundProcess, options.worker)
    const { instance, parts } = await backgroundProcess.run(async () => {
      const { instance, launcher } = await openSimulatedInstance(connection, {
        defers: options.defers,
        ...(isClient ? { schedulers: 0, waitMs: CONNECT_TIMEOUT_MS } : { schedulers: 1 }),
      })
      this.#instance = instance
      await (launcher?.start(instance) ?? instance.start())
      return {
        instance,
        parts: connectApplication(instance, {
          ...incarnation,
          backgroundProcess,
          virtualClock: this.ports.clock,
        }),
      }
    })
    const api = isClient
      ? new LocalClient(parts, { ...options, isDatabaseClient: true })
      : new LocalNode(parts, { ...options, autoBootstraps: true, keepsListsLocal: true }, { isAlone: false })
    Promise.all([instance.stopped, api.ended]).then(
      () => this.exit(process),
      (error: unknown) => this.exit(process, error),
    )
    return auditOwnCalls(api)
  }
}
