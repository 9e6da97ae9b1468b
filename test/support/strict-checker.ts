/** Checks the log of strict-program.ts for violated guarantees. */

import type { Guarantee } from '../../src/index.ts'

export interface StrictTask {
  readonly id: string
  readonly guarantee: Guarantee
  /** Epoch ms. */
  readonly at: number
  /** The duration of the handler. */
  readonly ms: number
}

interface TaskLog {
  /** The fences in log order. */
  readonly starts: string[]
  readonly ends: string[]
  readonly results: string[]
  /** The codes of the errors after which the caller retried. */
  readonly errors: string[]
  isLost: boolean
}

function parseLog(text: string): ReadonlyMap<string, TaskLog> {
  const logs = new Map<string, TaskLog>()
  for (const line of text.trim().split('\n')) {
    const [what, id = '', fence = ''] = line.split(' ')
    const log = logs.get(id) ?? { starts: [], ends: [], results: [], errors: [], isLost: false }
    logs.set(id, log)
    if (what === 'lost') log.isLost = true
    else if (what === 'error') log.errors.push(fence)
    else if (what === 'result') log.results.push(fence)
    else if (what === 'starts' || what === 'ends') log[what].push(fence)
  }
  return logs
}

/**
 * Returns the violations. With `looksAtFences`, a completion counts only if callers received it. Otherwise every
 * handler completion counts, as in a system without fencing.
 */
export function brokenGuarantees(
  tasks: readonly StrictTask[],
  text: string,
  { looksAtFences }: { readonly looksAtFences: boolean },
): string[] {
  const logs = parseLog(text)
  const broken: string[] = []
  for (const { id, guarantee } of tasks) {
    const { starts = [], ends = [], results = [], errors = [], isLost = false } = logs.get(id) ?? {}
    const details = `${id}, ${guarantee}: starts ${starts}; ends ${ends}; results ${results}; errors ${errors}${isLost ? '; lost' : ''}`
    if (new Set(starts).size < starts.length) broken.push(`two attempts have one fence: ${details}`)
    if (guarantee === 'at-most-once') {
      if (starts.length > 1) broken.push(`started again: ${details}`)
      if (results.length === 0 && !isLost) broken.push(`no outcome: ${details}`)
      continue
    }
    const accepted = new Set(looksAtFences ? results : ends)
    if (accepted.size === 0) broken.push(`missed: ${details}`)
    if (accepted.size > 1) broken.push(`ended twice: ${details}`)
    if (results.some(fence => !ends.includes(fence)))
      broken.push(`a result that no handler returned: ${details}`)
  }
  return broken
}

/** Returns the tasks for which the log has no outcome yet. */
export function openOf(tasks: readonly StrictTask[], text: string): string[] {
  const logs = parseLog(text)
  return tasks
    .filter(({ id }) => {
      const { results = [], isLost = false } = logs.get(id) ?? {}
      return results.length === 0 && !isLost
    })
    .map(({ id }) => id)
}
