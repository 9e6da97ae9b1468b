/** Real instances and clients on the simulator's database, in virtual time. */

import { installBackend } from '../../../sim/instances/backend.ts'
import { DatabaseServer } from '../../../sim/instances/database-server.ts'
import { InstancesHistory } from '../../../sim/instances/history.ts'
import { InstanceProcess } from '../../../sim/instances/instance-process.ts'
import { Replacements } from '../../../sim/instances/replacements.ts'
import { installVirtualGlobals } from '../../../sim/instances/virtual-globals.ts'
import { runInstances } from '../../../sim/instances/world.ts'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { Trace } from '../../../sim/trace.ts'
import { EVENTS_PER_YIELD, VirtualClock } from '../../../sim/virtual-clock.ts'
import { auditOwnCalls } from '../../../src/api/audit/audit-own-calls.ts'
import type { BaseClient } from '../../../src/api/base-client.ts'
import type { Run } from '../../../src/api/handlers/run.ts'
import { MARKER_ROW_PREFIX } from '../../../src/model/wire/inbox-row.ts'

const SERVER = { latencyMs: 2, seesSessions: true }
const START_MS_MAX = 60_000
const SIMULATED_MS_MAX = 3 * 3_600_000

/** Loads the modules that the adapters import on demand. Virtual time would pass during those imports. */
export async function loadModules(): Promise<void> {
  await runInstances({ seed: 0 }, { ...SERVER, schedulers: 1, nodes: 1, operations: [] })
}

export class SharedDatabase {
  readonly server: DatabaseServer
  /** The payloads that the handler `work` has received, in order. */
  readonly ran: unknown[] = []
  readonly history = new InstancesHistory(new VirtualClock({ loopEvery: EVENTS_PER_YIELD }))
  readonly ports

  constructor(seed: string) {
    const { history } = this
    this.ports = { history, random: new SeededRandom(seed), trace: new Trace(history.clock, {}) }
    this.server = new DatabaseServer(this.ports, SERVER)
  }

  node({ schedulers = 1, ...options } = {}): Promise<Member> {
    const work = ({ payload }: Run): void => void this.ran.push(payload)
    return this.#start(schedulers, { handlers: { work }, ...options })
  }

  client(options = {}): Promise<Member> {
    return this.#start(0, { handlers: {}, ...options })
  }

  /** The number of inbox rows with tasks or calls. */
  get rowCount(): number {
    return this.#rowIds.length
  }

  clearRows(): void {
    for (const id of this.#rowIds) this.server.inbox.delete(id)
  }

  get #rowIds(): string[] {
    return [...this.server.inbox.keys()].filter(id => !id.startsWith(MARKER_ROW_PREFIX))
  }

  sleep(ms: number): Promise<void> {
    return this.history.sleep(ms)
  }

  async #start(schedulers: number, options): Promise<Member> {
    const host = new InstanceProcess(this.ports, this.server, `p${this.server.connections.length}`)
    const started = host.process.run(() => host.start({ schedulers }, options))
    const api = auditOwnCalls(await this.history.within(START_MS_MAX, `starting ${host.name}`, started))
    const call = <T>(act: (api: BaseClient) => Promise<T>): Promise<T> => host.process.run(() => act(api))
    return {
      host,
      call,
      schedule: async (task, callOptions) => (await call(() => api.schedule(task, callOptions))).status,
      cancel: id => call(() => api.cancel(id)),
      task: id => call(() => api.task(id)),
    }
  }
}

export interface Member {
  readonly host: InstanceProcess
  call<T>(act: (api: BaseClient) => Promise<T>): Promise<T>
  /** Resolves to the task's status. */
  schedule(task: object, options?: object): Promise<string>
  cancel(id: string): Promise<boolean | 'deferred'>
  task: BaseClient['task']
}

export async function onSharedDatabase(
  scenario: (db: SharedDatabase) => Promise<void>,
  seed = 'database',
): Promise<void> {
  const db = new SharedDatabase(seed)
  const replacements = new Replacements()
  installVirtualGlobals(replacements)
  installBackend(replacements, db.server)
  try {
    let isDone = false
    const work = scenario(db)
    void Promise.allSettled([work]).then(() => {
      isDone = true
    })
    const { clock, violations } = db.history
    await clock.runUntil(() => isDone || violations.length > 0, SIMULATED_MS_MAX)
    if (violations.length > 0) throw new Error(JSON.stringify(violations))
    if (!isDone) throw new Error('the scenario did not end')
    await work
  } finally {
    replacements.restore()
  }
}
