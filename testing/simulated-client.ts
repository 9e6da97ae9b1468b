/** A client that joins the mesh over the simulated network, like `createClient({ join })`. */

import { connectApplication } from '../sim/api-node.ts'
import type { SimulatedHost } from '../sim/network/host.ts'
import { SimulatedNetwork } from '../sim/network.ts'
import { auditOwnCalls } from '../src/api/audit/audit-own-calls.ts'
import type { BaseClient } from '../src/api/base-client.ts'
import { CONNECT_TIMEOUT_MS, LocalClient } from '../src/api/local-client.ts'
import { ClientProxy } from '../src/engine/client/proxy.ts'
import { DEFAULT_CLIENT_OPTIONS } from '../src/engine/config.ts'
import { type Incarnation, type ProcessPorts, TestProcess } from './test-process.ts'

export class SimulatedClient extends TestProcess {
  readonly engine = undefined
  readonly isReady = true
  readonly #join: () => readonly string[]

  constructor(number: number, ports: ProcessPorts, join: () => readonly string[]) {
    super(number, ports)
    this.#join = join
  }

  protected async boot({ options, ...incarnation }: Incarnation): Promise<BaseClient> {
    const { process, random } = incarnation
    const network = new SimulatedNetwork(this.host as SimulatedHost, process, {
      self: options.worker,
      listens: false,
    })
    const clock = this.backgroundClockOf(process)
    const proxy = new ClientProxy({ clock, random, network }, DEFAULT_CLIENT_OPTIONS, this.#join())
    await proxy.start(CONNECT_TIMEOUT_MS)
    const parts = connectApplication(proxy, { ...incarnation, virtualClock: this.ports.clock })
    const client = auditOwnCalls(new LocalClient(parts, options))
    void Promise.allSettled([proxy.stopped, client.ended]).then(() => this.exit(process))
    return client
  }
}
