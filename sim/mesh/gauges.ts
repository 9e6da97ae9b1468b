/** Samples a node's resource usage and backlog for the `limits` checker. */

import type { SimulatedProcess } from '../process.ts'
import { EngineLink, type TaskNode } from './tasks/engine-link.ts'

/** The resources that a process holds. */
export interface ResourceUsage {
  /** Active timers. */
  readonly timers: number
  /** Connections with other nodes. */
  readonly connections: number
}

export interface NodeSample extends ResourceUsage {
  readonly at: number
  readonly node: number
  readonly queued: number
  readonly running: number
  readonly ready: boolean
  /** Handlers with waiting runs and no worker. */
  readonly withoutWorker: readonly string[]
}

interface SampledNode extends TaskNode {
  readonly held: ResourceUsage
}

/** Takes a sample over a temporary connection. Returns undefined if the node does not respond. */
export async function sampleNode(
  node: SampledNode,
  clientProcess: SimulatedProcess,
  fault: (text: string) => void,
): Promise<NodeSample | undefined> {
  const { held } = node
  const channel = node.attach(clientProcess, true)
  if (channel === undefined) return undefined
  const answer = await new EngineLink(node, channel, fault).query({ method: 'status' })
  channel.close()
  if (answer === undefined) return undefined
  const { runs, ready, withoutWorker } = answer.status
  const names = withoutWorker.map(({ name }) => name)
  return {
    ...held,
    ...runs,
    at: clientProcess.clock.monotonic(),
    node: node.number,
    ready,
    withoutWorker: names,
  }
}
