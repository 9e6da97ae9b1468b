/**
 * The shared database of a test mesh, and its outages. The real adapters reach the database through replaced globals,
 * so only one such database can be open at a time.
 */

import { installBackend } from '../sim/instances/backend.ts'
import { Connection, DatabaseServer, type Interruption } from '../sim/instances/database-server.ts'
import { Replacements } from '../sim/instances/replacements.ts'
import { installVirtualGlobals, type ProcessWithGlobals } from '../sim/instances/virtual-globals.ts'
import type { SeededRandom } from '../sim/seeded-random.ts'
import { UnhashedTrace } from '../sim/trace.ts'
import type { VirtualClock } from '../sim/virtual-clock.ts'
import { loadAlerts } from '../src/adapters/alerts/open-alerts.ts'
import { DEFAULT_OPTIONS } from '../src/engine/config.ts'
import { CarillonError } from '../src/errors.ts'
import type { Driver } from './driver.ts'
import { type TestProcess, testEngineOptions } from './test-process.ts'

interface Outage {
  readonly how: Interruption
  /** Undefined if the server itself is down. */
  readonly victims: readonly TestProcess[] | undefined
}

let isInUse = false

export class TestDatabase {
  readonly #server: DatabaseServer
  readonly #replacements = new Replacements()
  readonly #connections = new Map<TestProcess, Connection>()
  readonly #outages = new Set<Outage>()
  #isOpen = false

  constructor(clock: VirtualClock, random: SeededRandom, driver: Driver) {
    this.#server = new DatabaseServer(
      {
        history: { clock, fail: (_, text) => driver.fail(new Error(`${text}. This is a bug in Carillon.`)) },
        random,
        trace: new UnhashedTrace(clock, {}),
        onEntriesWritten: () => driver.recordActivity(),
      },
      { latencyMs: 0, seesSessions: true },
    )
  }

  async open(): Promise<void> {
    if (isInUse)
      throw new CarillonError(
        'CONFLICT',
        "Another test mesh is already using store: 'database'. Close that mesh first.",
      )
    isInUse = true
    this.#isOpen = true
    await loadLazyModules()
    installVirtualGlobals(this.#replacements)
    for (const [name, options] of Object.entries(testEngineOptions()))
      this.#replacements.set(DEFAULT_OPTIONS, name, options)
    installBackend(this.#replacements, this.#server)
  }

  close(): void {
    if (!this.#isOpen) return
    this.#replacements.restore()
    this.#isOpen = false
    isInUse = false
  }

  connect(owner: TestProcess, process: ProcessWithGlobals, name: string): Connection {
    const connection = new Connection(this.#server, process, name)
    this.#connections.set(owner, connection)
    const outage = this.#outageOf(owner)
    if (outage !== undefined) connection.interrupt(outage.how)
    return connection
  }

  #outageOf(process: TestProcess): Outage | undefined {
    return [...this.#outages].findLast(({ victims }) => victims?.includes(process) ?? true)
  }

  holdsLease(process: TestProcess): boolean {
    const slot = this.#server.slots.get(1)
    return slot?.token !== undefined && slot.connection === this.#connections.get(process)
  }

  /** Returns a function that ends the outage. */
  interrupt(outage: Outage): () => void {
    this.#outages.add(outage)
    for (const [owner, connection] of this.#connections)
      if (this.#outageOf(owner) === outage) connection.interrupt(outage.how)
    if (isServerCrash(outage)) this.#server.crash(0)
    return () => this.#end(outage)
  }

  heal(): void {
    for (const outage of this.#outages) this.#end(outage)
  }

  #end(outage: Outage): void {
    if (!this.#outages.delete(outage)) return
    if (isServerCrash(outage)) this.#server.startedAt = this.#server.now
    for (const [owner, connection] of this.#connections)
      if (this.#outageOf(owner) === undefined) connection.restore()
  }
}

function isServerCrash({ victims, how }: Outage): boolean {
  return victims === undefined && how === 'refused'
}

/** The adapters import these modules on demand. A first import takes real time, which would make a seed unrepeatable. */
function loadLazyModules(): Promise<unknown> {
  return Promise.all([
    import('../src/adapters/instance/start-scheduler.ts'),
    import('../src/adapters/instance/warm-up.ts'),
    import('../src/adapters/stores/databases/mesh-record.ts'),
    import('../src/adapters/stores/databases/password.ts'),
    loadAlerts(),
  ])
}
