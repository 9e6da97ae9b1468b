/**
 * Searches the whole mesh by contents. The nodes scan their own ranges in parallel, and the merged page ends where the
 * slowest node stopped.
 */

import { isCarillonError } from '../../../errors.ts'
import { CorruptBytes } from '../../../lib/bytes.ts'
import { mergeGaps, type RunSearchPage, type TaskSearchPage } from '../../../model/task/search.ts'
import type { CallRequest, CallResponses } from '../../../model/wire/calls.ts'
import { encodeRangeSet } from '../../../model/wire/range-set.ts'
import type { CallServices } from '../../requests/call-services.ts'
import { endTimeOf } from '../../requests/search/runs.ts'
import { formatSearchCursor, newestFirst, parseSearchCursor } from '../../requests/search/task-pages.ts'
import { ownerFanOut, RangeFanOut, type RangeFanOutOptions, type RangeFanOutParts } from './fan-out.ts'
import { mergePages } from './history-listing.ts'
import type { KnownOwners } from './owner-lookup.ts'

interface MeshSearchParts extends RangeFanOutParts, KnownOwners {
  readonly rangeOf: (id: string) => number
  readonly here: Pick<CallServices, 'taskSearches' | 'searchRuns'>
}

export class MeshSearch {
  readonly #parts: MeshSearchParts
  readonly #owners: RangeFanOut
  readonly #replicas: RangeFanOut

  constructor(parts: MeshSearchParts, options: RangeFanOutOptions) {
    this.#parts = parts
    this.#owners = ownerFanOut(parts, options)
    this.#replicas = new RangeFanOut(parts, options)
  }

  async tasks(request: CallRequest<'search-tasks'>): Promise<TaskSearchPage> {
    const { taskSearches } = this.#parts.here
    const { after = taskSearches.firstCursor() } = request
    const { search } = parseSearchCursor(after)
    const pages = await this.#owners.query<'search-tasks'>({
      request: ranges => ({ ...request, after, ranges }),
      here: ranges =>
        taskSearches.page({ ...request, after, ranges: encodeRangeSet(ranges) }).catch((error: unknown) => {
          if (isCarillonError(error, 'NOT_OWNER')) return error
          throw error
        }),
      verify: verifyPositions,
    })
    // A node that is still scanning returns the request's cursor, so the merged page is empty.
    const [bound] = pages
      .flatMap(({ cursor }) => (cursor === null ? [] : parseSearchCursor(cursor).after))
      .sort(newestFirst)
    const found = pages
      .flatMap(({ tasks, positions = [] }) =>
        tasks.map((task, i) => ({ task, createdAt: positions[i] as number, id: task.id })),
      )
      .filter(position => bound === undefined || newestFirst(position, bound) <= 0)
      .sort(newestFirst)
    const shown = found.slice(0, request.limit)
    const end = found.length > shown.length ? shown.at(-1) : bound
    return {
      tasks: shown.map(({ task }) => task),
      cursor: end === undefined ? null : formatSearchCursor({ search, after: end }),
      scanned: totalScanned(pages),
      progress: Math.min(...pages.map(({ progress }) => progress)),
    }
  }

  async runs(request: CallRequest<'search-runs'>): Promise<RunSearchPage> {
    const { here, rangeOf } = this.#parts
    const pages = await this.#replicas.query<'search-runs'>({
      request: ranges => ({ ...request, ranges, mustBeCurrent: true }),
      here: ranges => here.searchRuns({ ...request, ranges: encodeRangeSet(ranges) }),
    })
    const lists = pages.map(({ runs, cursor }) => ({ runs, after: cursor }))
    const { runs, after } = mergePages(lists, request.limit, rangeOf)
    return {
      runs,
      cursor: after,
      scanned: totalScanned(pages),
      searchedTo: endTimeOf(after),
      ...mergeGaps(pages),
    }
  }
}

function totalScanned(pages: ReadonlyArray<{ readonly scanned: number }>): number {
  return pages.reduce((sum, { scanned }) => sum + scanned, 0)
}

function verifyPositions({ tasks, positions = [] }: CallResponses['search-tasks']): void {
  if (positions.length !== tasks.length)
    throw new CorruptBytes(`the search page has ${tasks.length} tasks but ${positions.length} sort positions`)
}
