/** Checks the handler invocations of the rolling-restart soak test against the guarantee of each task. */

import type { Guarantee } from '../../src/model/task/policy/policy.ts'

export interface AcknowledgedTask {
  readonly id: string
  readonly guarantee: Guarantee
  /** In epoch ms. */
  readonly dueAt: number
}

/**
 * The start or end of a handler invocation, or a run of the follow-up that the invocation scheduled. A follow-up shows
 * that the mesh recorded that invocation's completion.
 */
export interface HandlerEvent {
  readonly type: 'start' | 'end' | 'follow-up'
  readonly task: string
  readonly invocation: string
  /** In epoch ms. */
  readonly at: number
}

export interface Verdict {
  /** Descriptions of the tasks that have not finished. */
  readonly missing: readonly string[]
  /** Descriptions of the repetitions that a guarantee forbids. */
  readonly forbidden: readonly string[]
  /** The number of tasks whose handler was invoked more than once. */
  readonly repeated: number
  /** The delay of each task's first start, in ms. */
  readonly lagsMs: number[]
}

export function checkRuns(tasks: readonly AcknowledgedTask[], events: readonly HandlerEvent[]): Verdict {
  const eventsByTask = Map.groupBy(events, ({ task }) => task)
  const missing: string[] = []
  const forbidden: string[] = []
  const lagsMs: number[] = []
  let repeated = 0
  for (const { id, guarantee, dueAt } of tasks) {
    const byType = Object.groupBy(eventsByTask.get(id) ?? [], ({ type }) => type)
    const { start: starts = [], end: ends = [], 'follow-up': followUps = [] } = byType
    const completions = new Set(followUps.map(({ invocation }) => invocation)).size
    const name = `${guarantee} task ${id}`
    if (starts[0] !== undefined) lagsMs.push(starts[0].at - dueAt)
    if (starts.length > 1) repeated++
    // Every shutdown is graceful, so even an at-most-once run must finish.
    if (ends.length === 0) missing.push(`${name} started ${starts.length} times and never finished`)
    else if (guarantee === 'exactly-once' && completions === 0) missing.push(`${name} lost its follow-up`)
    if (guarantee === 'at-most-once' && starts.length > 1)
      forbidden.push(`${name} started ${starts.length} times`)
    if (guarantee === 'exactly-once' && completions > 1)
      forbidden.push(`${name} completed ${completions} times`)
  }
  return { missing, forbidden, repeated, lagsMs }
}
