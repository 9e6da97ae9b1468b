/** Reads the mesh's run history and run explanations through one node, as a user would. */

import type { Explanation, RunView } from '../../src/model/task/views.ts'
import type { SimulatedProcess } from '../process.ts'
import { EngineLink, type TaskNode } from './tasks/engine-link.ts'

const PAGE = 300

/** Reads all pages of the run history. Returns undefined if the node is unavailable or rejects a request. */
export async function pastRunsOf(
  node: TaskNode,
  asker: SimulatedProcess,
  fault: (text: string) => void,
): Promise<readonly RunView[] | undefined> {
  const channel = node.attach(asker, false)
  if (channel === undefined) return undefined
  const link = new EngineLink(node, channel, fault)
  const all: RunView[] = []
  for (let after: string | undefined; ; ) {
    const page = await link.ask({ method: 'history', filter: {}, after, limit: PAGE })
    all.push(...(page?.runs ?? []))
    after = page?.after ?? undefined
    if (after !== undefined) continue
    channel.close()
    return page && all
  }
}

/** Calls `explain` for each run ID, omitting those for which the call fails. */
export async function explanationsOf(
  node: TaskNode,
  asker: SimulatedProcess,
  ids: readonly string[],
  fault: (text: string) => void,
): Promise<ReadonlyMap<string, Explanation>> {
  const told = new Map<string, Explanation>()
  const channel = node.attach(asker, false)
  if (channel === undefined) return told
  const link = new EngineLink(node, channel, fault)
  for (const id of ids) {
    const answer = await link.ask({ method: 'explain', id })
    if (answer !== undefined) told.set(id, answer.explanation)
  }
  channel.close()
  return told
}
