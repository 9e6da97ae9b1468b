/** Describes what spaces out a task's starts, for the CLI and the dashboard. */

import type { Policy } from '../model/task/policy/policy.ts'
import { formatDuration } from './texts.ts'

/** Returns '' if nothing does. */
export function pacingText({ debounce, throttleMs, window }: Policy): string {
  if (window !== undefined) return `child of a run.all() call with concurrency ${window.concurrency}`
  if (throttleMs !== undefined) return `throttle ${formatDuration(throttleMs)}`
  if (debounce === undefined) return ''
  const limit = debounce.maxMs === undefined ? '' : `, at most ${formatDuration(debounce.maxMs)}`
  return `debounce ${formatDuration(debounce.waitMs)}${limit}`
}
