/** Reads the mesh's run history and run explanations through one node, as a user would. */

import type { Explanation, RunView } from '../../src/model/task/views.ts'
import type { SimulatedProcess } from '../process.ts'
import { EngineLink, type TaskNode } from './tasks/engine-link.ts'

const PAGE_SIZE = 300

/** Reads all pages of the run history. Returns undefined if the node is unavailable or rejects a request. */
export async function fetchRunHistory(
  node: TaskNode,
  clientProcess: SimulatedProcess,
  fault: (text: string) => void,
): Promise<readonly RunView[] | undefined> {
  const channel = node.attach(clientProcess, false)
  if (channel === undefined) return undefined
  const link = new EngineLink(node, channel, fault)
  const all: RunView[] = []
  for (let after: string | undefined; ; ) {
    const page = await link.query({ method: 'history', filter: {}, after, limit: PAGE_SIZE })
    all.push(...(page?.runs ?? []))
    after = page?.after ?? undefined
    if (after !== undefined) continue
    channel.close()
    return page && all
  }
}

/** Calls `explain` for each run ID, omitting those for which the call fails. */
export async function fetchExplanations(
  node: TaskNode,
  clientProcess: SimulatedProcess,
  ids: readonly string[],
  fault: (text: string) => void,
): Promise<ReadonlyMap<string, Explanation>> {
  const explanations = new Map<string, Explanation>()
  const channel = node.attach(clientProcess, false)
  if (channel === undefined) return explanations
  const link = new EngineLink(node, channel, fault)
  for (const id of ids) {
    const answer = await link.query({ method: 'explain', id })
    if (answer !== undefined) explanations.set(id, answer.explanation)
  }
  channel.close()
  return explanations
}
