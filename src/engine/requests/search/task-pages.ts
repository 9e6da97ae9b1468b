/** The order of a task search's results, and its cursors. */

import { CarillonError } from '../../../errors.ts'
import { generatedAt } from '../../../lib/id-generator.ts'
import type { TaskSearchPage } from '../../../model/task/search.ts'
import type { TaskView } from '../../../model/task/views.ts'

/** A task's place in the results. Replacing the task changes its `createdAt`, but not a place that a scan has noted. */
export type SearchPosition = Pick<TaskView, 'createdAt' | 'id'>

export interface SearchCursor {
  /** Identifies the search, so that each node finds the scan that it has begun. */
  readonly search: string
  /** The results continue after this position. */
  readonly after: SearchPosition
}

/** A page from some ranges. `positions` has the noted `createdAt` of each task, by which pages are merged. */
export interface PartialTaskPage extends TaskSearchPage {
  readonly positions: readonly number[]
}

export const BEFORE_NEWEST: SearchPosition = { createdAt: Number.MAX_SAFE_INTEGER, id: '' }

/** A new task's `createdAt` is normally at most this much later than the time in its generated ID. */
const CREATION_DELAY_MS_MAX = 100

/**
 * Returns the latest time at which a task with this ID can be placed. A task with a generated ID keeps its place when it
 * is replaced, so that a scan can rule out old tasks without decoding them.
 */
export function latestPositionTime(id: string): number {
  return (generatedAt(id) ?? Number.POSITIVE_INFINITY) + CREATION_DELAY_MS_MAX
}

export function positionOf({ id, createdAt }: SearchPosition): SearchPosition {
  return { id, createdAt: Math.min(createdAt, latestPositionTime(id)) }
}

export function newestFirst(a: SearchPosition, b: SearchPosition): number {
  return b.createdAt - a.createdAt || Number(a.id < b.id) - Number(a.id > b.id)
}

export function formatSearchCursor({ search, after }: SearchCursor): string {
  return `${search}/${after.createdAt}/${after.id}`
}

/** Throws INVALID. */
export function parseSearchCursor(cursor: string): SearchCursor {
  const [, search, createdAt, id = ''] = /^(\w{1,40})\/(-?[\d.e+-]{1,30})\/(.*)$/.exec(cursor) ?? []
  if (search === undefined || !Number.isFinite(Number(createdAt)))
    throw new CarillonError(
      'INVALID',
      `after is "${cursor}". Expected the cursor returned with the previous page.`,
      { field: 'after' },
    )
  return { search, after: { createdAt: Number(createdAt), id } }
}
