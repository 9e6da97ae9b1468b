/** Assigns a failed run to its failure group, by its handler and by the name, code, status and message pattern of its error. */

import { hashText } from '../ids/derived-ids.ts'
import { isFailed } from '../states.ts'
import type { RunView } from '../views.ts'
import { errorKeyOf, type FailureGroup, groupedErrorOf } from './failure-groups.ts'

/** Returns a group that contains only this run. */
export function failureGroupOf(run: RunView): FailureGroup {
  const { name, task, endedAt, startedAt, scheduledAt } = run
  const { error, message } = groupedErrorOf(run)
  const id = hashText(`${name}\0${errorKeyOf(error)}`).slice(0, 12)
  const at = endedAt ?? startedAt ?? scheduledAt
  return { id, name, error, count: 1, firstAt: at, lastAt: at, tasks: [task], message }
}

/** Returns a page of the history with only the failed runs of one group, or the whole page if `failure` is undefined. */
export function withinFailureGroup<Page extends { readonly runs: readonly RunView[] }>(
  page: Page,
  failure: string | undefined,
): Page {
  if (failure === undefined) return page
  return { ...page, runs: page.runs.filter(run => isFailed(run) && failureGroupOf(run).id === failure) }
}
