/** Builds and splits run ids, whose format ids.ts describes. The HTTP client loads this file, so it uses no Node.js APIs. */

type TaskId = string & { readonly __brand: 'TaskId' }
type RunId = string & { readonly __brand: 'RunId' }

/** Builds a run id. `instant` is in epoch ms. The task's generation (`life`) is omitted for the first generation. */
export function runIdOf(taskId: string, life: number, firstLife: boolean, instant: number): RunId {
  return (firstLife ? `${taskId}@${instant}` : `${taskId}~${life}@${instant}`) as RunId
}

/** Splits a run id into its parts. Returns undefined if the string is not a run id. */
export function parseRunId(
  runId: string,
): { taskId: TaskId; life: number | undefined; instant: number } | undefined {
  const at = runId.lastIndexOf('@')
  if (at <= 0) return undefined
  const instant = Number(runId.slice(at + 1))
  if (!Number.isSafeInteger(instant) || String(instant) !== runId.slice(at + 1)) return undefined
  const head = runId.slice(0, at)
  const tilde = head.lastIndexOf('~')
  if (tilde <= 0 || head.indexOf('/', tilde) !== -1)
    return { taskId: head as TaskId, life: undefined, instant }
  const life = Number(head.slice(tilde + 1))
  return Number.isSafeInteger(life) ? { taskId: head.slice(0, tilde) as TaskId, life, instant } : undefined
}

/** Returns the task ID, given a task ID or a run ID. */
export function toTaskId(id: string): string {
  return parseRunId(id)?.taskId ?? id
}
