/** Applies one call to a list of tasks, for the `POST /v1/each` routes. `inOrder` tasks are changed in order. */

import { changeInOrder, fifoTargetsOf } from '../api/bulk/fifo-targets.ts'
import type { ChangeOptions } from '../api/contracts/common-calls.ts'
import { isTransientError } from '../errors.ts'
import { parseRunId } from '../model/task/ids/ids.ts'
import type { TaskView } from '../model/task/views.ts'
import type { Target } from '../model/wire/bulk.ts'
import { type BulkOperation, collectRejections, type NodeCalls } from './route.ts'

type Rejections = Awaited<ReturnType<typeof collectRejections>>

export async function changeEach(
  node: Pick<NodeCalls, BulkOperation | 'task'>,
  call: BulkOperation,
  ids: readonly string[],
  options: ChangeOptions,
): Promise<Rejections> {
  const { signal } = options
  const change = (id: string): Promise<unknown> => node[call](id, options)
  // A triggered run joins the end of its queue.
  if (call === 'trigger') return collectRejections(ids, change, signal)
  const tasks = new Map<string, Pick<TaskView, 'fifoPosition'>>()
  const read = async (id: string): Promise<void> => {
    const task = await node.task(parseRunId(id)?.taskId ?? id, { signal })
    tasks.set(id, { ...(task?.fifoPosition && { fifoPosition: task.fifoPosition }) })
  }
  const unread = await collectRejections(ids, read, signal)
  const ordered = fifoTargetsOf(call, tasks)
  const others = ids.filter(id => tasks.has(id) && tasks.get(id)?.fifoPosition === undefined)
  return [
    ...unread,
    ...(await collectRejections(others, change, signal)),
    ...(await changeTargets(ordered, change, signal)),
  ]
}

/** Changes the targets of each FIFO queue one at a time, and returns the rejections. */
export async function changeTargets(
  targets: readonly Target[],
  change: (id: string) => Promise<unknown>,
  signal: AbortSignal | undefined,
): Promise<Rejections> {
  const changes = changeInOrder(targets, ([id]) => change(id), isTransientError)
  // `collectRejections` stops at the first error that is not a rejection.
  await Promise.allSettled(changes)
  const changeById = new Map(targets.map(([id], i) => [id, changes[i]]))
  return collectRejections([...changeById.keys()], async id => changeById.get(id), signal)
}
