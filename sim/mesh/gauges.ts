/** Samples a node's resource usage and backlog for the `limits` checker. */

import type { SimulatedProcess } from '../process.ts'
import { EngineLink, type TaskNode } from './tasks/engine-link.ts'

/** The resources that a process holds. */
export interface Held {
  /** Active timers. */
  readonly timers: number
  /** Connections with other nodes. */
  readonly connections: number
}

export interface Gauge extends Held {
  readonly at: number
  readonly node: number
  readonly queued: number
  readonly running: number
  readonly takesWork: boolean
  /** Handlers with waiting runs and no worker. */
  readonly withoutWorker: readonly string[]
}

interface GaugedNode extends TaskNode {
  readonly held: Held
}

/** Takes a sample over a temporary connection. Returns undefined if the node does not respond. */
export async function gauge(
  node: GaugedNode,
  asker: SimulatedProcess,
  fault: (text: string) => void,
): Promise<Gauge | undefined> {
  const { held } = node
  const channel = node.attach(asker, true)
  if (channel === undefined) return undefined
  const answer = await new EngineLink(node, channel, fault).ask({ method: 'status' })
  channel.close()
  if (answer === undefined) return undefined
  const { runs, takesWork, withoutWorker } = answer.status
  const names = withoutWorker.map(({ name }) => name)
  return { ...held, ...runs, at: asker.clock.monotonic(), node: node.number, takesWork, withoutWorker: names }
}
