/**
 * Retries the runs that failed as poison because repeated kills interrupted them, so that the soak tests can require every
 * run to complete.
 */

import type { Node } from '../../src/index.ts'

export async function driveSetAside(
  node: Pick<Node, 'tasks' | 'runs' | 'retry'>,
  told: (run: string) => void,
) {
  for await (const { id } of node.tasks({ state: 'dead' })) {
    const [run] = await node.runs(id)
    if (run?.error?.name !== 'SetAside') continue
    told(run.id)
    await node.retry(id)
  }
}
