/** Connects the public node API and its worker to a simulated engine, in place of the engine thread. */

import { auditOwnCalls } from '../src/api/audit/audit-own-calls.ts'
import type { BaseClientOptions, BaseClientParts } from '../src/api/base-client.ts'
import { LocalNode } from '../src/api/local-node.ts'
import type { Engine } from '../src/engine/engine.ts'
import type { Clock } from '../src/ports/clock.ts'
import { channelPair } from './channel.ts'
import type { SimulatedProcess } from './process.ts'
import type { SeededRandom } from './seeded-random.ts'
import type { VirtualClock } from './virtual-clock.ts'

interface ApiNodeParts {
  readonly engine: Engine
  readonly process: SimulatedProcess
  readonly random: SeededRandom
  readonly virtualClock: VirtualClock
  /** The clock of the application thread. */
  readonly clock: Clock
  /** Rejects when the process crashes. */
  readonly died: Promise<never>
}

export function createApiNode(parts: ApiNodeParts, options: BaseClientOptions): LocalNode {
  const { engine, process, random, virtualClock, clock, died } = parts
  const [theirs, ours] = channelPair({ clock: virtualClock, random, latencyMs: () => 0 }, process, process)
  engine.attach(theirs)
  // There is no worker thread. `died` simulates its exit, and `close()` has nothing to wait for.
  const thread = { threadId: -1, once: () => undefined } as unknown as BaseClientParts['thread']
  const node = new LocalNode({ channel: ours, random: random.fork('front'), clock, thread, died }, options, {
    isAlone: engine.mesh === undefined,
  })
  return auditOwnCalls(node)
}
