/** Draws the deployment and the operations of an instance simulation from its seed. */

import { below, pickOf, SeededRandom } from '../seeded-random.ts'
import type { ServerOptions } from './database-server.ts'

export const INSTANCES_MIX = 'instances'

export const ROUTINE_OPERATIONS = [
  'deploy',
  'scale',
  'replace-scheduler',
  'close-together',
  'restart-all',
  'drain',
] as const
export const FAULTS = [
  'kill-scheduler',
  'kill-standby',
  'kill-all',
  'power-cut',
  'stall-scheduler',
  'stall-standby',
  'cut-off',
  'fail-engine',
  'outage',
  'silence',
  'lose-writes',
  'lose-messages',
  'close-abruptly',
  'close-in-outage',
  'kill-in-handover',
] as const

export type Operation = (typeof ROUTINE_OPERATIONS | typeof FAULTS)[number] | 'poison'

export interface InstancesPlan extends ServerOptions {
  readonly schedulers: number
  /** The number of nodes between operations. */
  readonly nodes: number
  readonly operations: readonly Operation[]
  /** Whether the client runs handlers. Only fixed plans set this, and none with `poison`. */
  readonly hasClientWorker?: boolean
  /** Whether each operation meets more due tasks than the schedulers keep in memory. */
  readonly hasBacklog?: boolean
  /** Whether a recurring task of each guarantee runs throughout. */
  readonly hasSchedules?: boolean
}

export function planInstances(seed: number): InstancesPlan {
  const random = new SeededRandom(`instances plan ${seed}`)
  const schedulers = pickOf(random, [1, 1, 1, 1, 2, 3])
  const operations = Array.from({ length: 2 }, () =>
    pickOf<Operation>(random, pickOf(random, [FAULTS, ROUTINE_OPERATIONS])),
  )
  // Every seed has a fault and a routine operation, and consecutive seeds cover all of them.
  for (const kinds of [FAULTS, ROUTINE_OPERATIONS])
    operations.splice(below(random, operations.length + 1), 0, kinds[seed % kinds.length] as Operation)
  if (random.float() < 0.08) operations.push('poison')
  return {
    schedulers,
    nodes: schedulers + below(random, 4),
    latencyMs: pickOf(random, [0.5, 3, 15]),
    seesSessions: random.float() < 0.6,
    operations,
    hasBacklog: random.float() < 0.5,
    hasSchedules: true,
  }
}
