/**
 * Messages about held runs, which are blocked by a replay mismatch, and about retries from a step. The log, `status`,
 * `doctor`, alerts and the dashboard share this file, so it must not use Node.js APIs.
 */

import { CarillonError } from '../../../errors.ts'
import type { HeldRuns } from '../views.ts'

export function heldTitle({ name, count, text }: HeldRuns): string {
  return count === 1
    ? `1 run of ${name} is blocked ${text}`
    : `${count} runs of ${name} are blocked, the first ${text}`
}

export function heldAdvice(run: string): string {
  return `deploy a handler that matches the stored steps (restore the missing step, or mark the change with \`was\` or \`added\`), or run \`carillon retry ${run} --ignore-step-changes\``
}

/** Combines the reports from all nodes into one entry per handler. */
export function mergeHeldRuns(all: readonly HeldRuns[]): HeldRuns[] {
  const byName = new Map<string, HeldRuns>()
  for (const each of all.toSorted((a, b) => a.since - b.since)) {
    const first = byName.get(each.name)
    byName.set(each.name, first === undefined ? each : { ...first, count: first.count + each.count })
  }
  return [...byName.values()]
}

/** The error for a retry from a step that the run has not stored. `names` lists the stored steps. */
export function stepNotFoundError(run: string, name: string, names: readonly string[]): CarillonError {
  const known =
    names.length === 0
      ? 'The run has no steps'
      : `Its latest steps are ${names
          .slice(-10)
          .map(each => `'${each}'`)
          .join(', ')}`
  return new CarillonError('NOT_FOUND', `Run ${run} has no stored step '${name}'. ${known}.`, {
    field: 'from',
  })
}

export function stepsCompensatedError(run: string): CarillonError {
  return new CarillonError(
    'CONFLICT',
    `Cannot retry run ${run} from a step, because its steps were compensated (undone). Retry the whole run.`,
  )
}
