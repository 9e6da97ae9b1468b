/**
 * Schedules tasks for handlers with limits, and ordered tasks. It has its own random stream and clients, so it does not
 * change a seed's other calls. An ordered task is scheduled only after its predecessor is acknowledged, so that the
 * expected order is known.
 */

import { findIdInSlot, hashSlotOfSequence } from '../../../src/model/task/ids/ids.ts'
import type { Random } from '../../../src/ports/random.ts'
import { Arrivals } from '../../arrivals.ts'
import { newTaskLog } from '../../history.ts'
import { pickOf } from '../../seeded-random.ts'
import type { VirtualClock } from '../../virtual-clock.ts'
import type { MeshClient } from '../tasks/mesh-client.ts'
import type { MeshOp } from '../tasks/mesh-op.ts'
import { isLastCallSettled, PERSISTENT_RETRY, specOf } from '../tasks/planned-calls.ts'
import type { FlowPayload } from './flow-handlers.ts'
import { type FlowHandler, type FlowHistory, SHARING_HANDLERS } from './flow-history.ts'

interface WorkloadPorts {
  readonly clock: VirtualClock
  readonly random: Random
  readonly history: FlowHistory
}

const TENANTS = ['acme', 'zeta', 'exact']
/** The tenant whose ordered tasks are exactly-once. */
const STRICT_TENANT = 'exact'

export class FlowWorkload {
  readonly #ports: WorkloadPorts
  readonly #clients: readonly MeshClient[]
  readonly #arrivals: Arrivals

  constructor(ports: WorkloadPorts, clients: readonly MeshClient[], gapMs: number) {
    this.#ports = ports
    this.#clients = clients
    this.#arrivals = new Arrivals({ ...ports, gapMs, act: () => this.#scheduleRandomTask() })
  }

  start(): void {
    this.#arrivals.start()
  }

  stop(): void {
    this.#arrivals.stop()
  }

  #scheduleRandomTask(): void {
    const { random, history } = this.#ports
    const tenant = pickOf(this.#ports.random, TENANTS)
    // A burst exhausts the shared limit, although the average load stays well below it.
    for (let left = random.float() < 0.1 ? 6 : 0; left > 0; left--) {
      const cost = 1 + Math.floor(random.float() * 4)
      this.#schedule(pickOf(random, SHARING_HANDLERS), { tenant, cost, ms: random.float() * 200, fails: 0 })
    }
    if (random.float() < 0.5)
      return this.#schedule('paced', { tenant, ms: 50 + random.float() * 1000, fails: 0 })
    const last = history.tasks.findLast(task => task.handler === 'sequence' && task.tenant === tenant)
    // Wait only for the previous task's acknowledgement. That task may still be running.
    if (last !== undefined && !isLastCallSettled(last.story)) return
    const fails = random.float() < 0.2 ? 1 + Math.floor(random.float() * 2) : 0
    this.#schedule('sequence', { tenant, ms: 10 + random.float() * 300, fails })
  }

  #schedule(handler: FlowHandler, payload: FlowPayload): void {
    const { clock, history } = this.#ports
    const { tenant } = payload
    const isInOrder = handler === 'sequence'
    const name = `flow-${history.tasks.length}`
    const id = isInOrder ? findIdInSlot(hashSlotOfSequence(handler, tenant), n => `${name}.${n}`) : name
    const taskLog = newTaskLog<MeshOp>(id)
    history.tasks.push({ story: taskLog, handler, tenant })
    const planned = {
      handler,
      policy: {
        retry: PERSISTENT_RETRY,
        ...(isInOrder ? { inOrder: true as const } : {}),
        ...(isInOrder && tenant === STRICT_TENANT ? { guarantee: 'exactly-once' as const } : {}),
      },
      payload: JSON.stringify(payload),
    }
    const spec = { ...specOf(id, planned, clock.now()), tenant }
    pickOf(this.#ports.random, this.#clients).schedule([{ story: taskLog, spec }])
  }
}
