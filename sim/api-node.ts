/** Connects the public node API and its worker to a simulated engine, in place of the engine thread. */

import { auditOwnCalls } from '../src/api/audit/audit-own-calls.ts'
import type { BaseClientOptions, BaseClientParts } from '../src/api/base-client.ts'
import { LocalNode } from '../src/api/local-node.ts'
import type { Engine } from '../src/engine/engine.ts'
import type { Clock } from '../src/ports/clock.ts'
import type { WorkerChannel } from '../src/ports/worker-channel.ts'
import { channelPair } from './channel.ts'
import type { SimulatedProcess } from './process.ts'
import type { SeededRandom } from './seeded-random.ts'
import type { VirtualClock } from './virtual-clock.ts'

interface ApplicationParts {
  readonly process: SimulatedProcess
  /** The process that receives the background thread's events, if that is not `process`. */
  readonly backgroundProcess?: SimulatedProcess
  readonly random: SeededRandom
  readonly virtualClock: VirtualClock
  /** The clock of the application thread. */
  readonly clock: Clock
  /** Rejects when the process crashes. */
  readonly died: Promise<never>
}

export function createApiNode(
  parts: ApplicationParts & { readonly engine: Engine },
  options: BaseClientOptions,
): LocalNode {
  const { engine } = parts
  return auditOwnCalls(
    new LocalNode(connectApplication(engine, parts), options, { isAlone: engine.mesh === undefined }),
  )
}

/** Attaches an application thread to the code of a background thread, such as an engine or a client's proxy. */
export function connectApplication(
  background: { attach(channel: WorkerChannel): unknown },
  parts: ApplicationParts,
): BaseClientParts {
  const { process, backgroundProcess = process, random, virtualClock, clock, died } = parts
  const [theirs, ours] = channelPair(
    { clock: virtualClock, random, latencyMs: () => 0 },
    backgroundProcess,
    process,
  )
  background.attach(theirs)
  // There is no worker thread. `died` simulates its exit, and `close()` has nothing to wait for.
  const thread = { threadId: -1, once: () => undefined } as unknown as BaseClientParts['thread']
  return { channel: ours, random: random.fork('front'), clock, thread, died }
}
