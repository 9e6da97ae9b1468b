/** Changes the matching tasks from the CLI's own process, while a node is too old for bulk operations. */

import type { RetryChange } from '../api/contracts/common-calls.ts'
import type { BulkAction, BulkFilter } from '../model/task/bulk.ts'
import { FINAL_TASK_STATES } from '../model/task/states.ts'
import { EXIT } from './arguments.ts'
import { toCliFailure } from './context.ts'
import { mapConcurrently } from './map-concurrently.ts'
import type { RemoteNode } from './remote.ts'

/** The flags that version 0.4.0 supports. An older node could ignore other filters, and change too many tasks. */
export function fallbackFlagsOf(action: BulkAction): readonly string[] {
  return action === 'retry' ? ['--failure', '--name', '--tag'] : ['--state', '--name', '--tag', '--tenant']
}

/** Returns the number of changed tasks. */
export async function changeFromClient(
  node: RemoteNode,
  { action, filter, change }: { action: BulkAction; filter: BulkFilter; change: RetryChange },
  onRejected: (id: string, message: string) => void,
): Promise<number> {
  let changed = 0
  if (action === 'retry') {
    for await (const { retried, refused } of node.retryFailures(filter, change)) {
      changed += retried
      for (const { id, message } of refused) onRejected(id, message)
    }
    return changed
  }
  const results = mapConcurrently<unknown>(matchingTaskIds(node, filter), id => node[action](id))
  for await (const { id, done, error } of results) {
    if (error !== undefined) {
      const { exit, code, message } = toCliFailure(error)
      if (exit === EXIT.unreachable) throw error
      // A task that is not found has finished after it was listed.
      if (code !== 'NOT_FOUND') onRejected(id, message)
    } else if (done !== false) changed++
  }
  return changed
}

async function* matchingTaskIds(node: RemoteNode, filter: BulkFilter): AsyncGenerator<string> {
  for await (const { id, state, tenant } of node.tasks(filter)) {
    // Nodes of earlier versions ignore the tenant filter.
    if (filter.tenant !== undefined && tenant !== filter.tenant) continue
    // The `running` filter also lists recurring tasks with a run in flight. Compare the task's own state, because the
    // change would affect the whole task.
    if (filter.state === undefined ? !FINAL_TASK_STATES.includes(state) : state === filter.state) yield id
  }
}
