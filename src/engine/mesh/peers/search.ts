/**
 * Searches the whole mesh by contents. The nodes scan their own ranges in parallel, and the merged page ends where the
 * slowest node stopped. A search has its own calls, because an older node would ignore a new filter in a listing.
 */

import { CarillonError, isCarillonError } from '../../../errors.ts'
import { CorruptBytes } from '../../../lib/bytes.ts'
import { shortNode } from '../../../lib/text.ts'
import { mergeGaps, type RunSearchPage, type TaskSearchPage } from '../../../model/task/search.ts'
import { type CallRequest, encodeRangeSet } from '../../../model/wire/calls.ts'
import type { Calls } from '../../requests/calls.ts'
import { parseTaskCursor } from '../../requests/queries.ts'
import { endTimeOf } from '../../requests/search/runs.ts'
import { taskSearchPage } from '../../requests/search/tasks.ts'
import { compareKeys } from '../../requests/task-lists.ts'
import type { PeerCapabilities } from './capabilities.ts'
import { RangeFanOut, type RangeFanOutOptions, type RangeFanOutParts } from './fan-out.ts'
import { isRun, mergePages } from './history-listing.ts'
import { type OwnerLookupParts, reachableOwner } from './owner-lookup.ts'

interface MeshSearchParts extends RangeFanOutParts, OwnerLookupParts {
  readonly rangeOf: (id: string) => number
  readonly capabilities: Pick<PeerCapabilities, 'lacks'>
  readonly here: Pick<Calls, 'searchTasks' | 'searchRuns'>
}

export class MeshSearch {
  readonly #parts: MeshSearchParts
  readonly #owners: RangeFanOut
  readonly #replicas: RangeFanOut

  constructor(parts: MeshSearchParts, options: RangeFanOutOptions) {
    this.#parts = parts
    const owner = (range: number): readonly string[] =>
      this.#requireSupport([reachableOwner(parts, range)].filter(node => node !== undefined))
    const replicas = (range: number): readonly string[] => this.#requireSupport(parts.replicas(range))
    this.#owners = new RangeFanOut({ ...parts, replicas: owner, subject: 'the task list' }, options)
    this.#replicas = new RangeFanOut({ ...parts, replicas }, options)
  }

  async tasks(request: CallRequest<'search-tasks'>): Promise<TaskSearchPage> {
    const { here, rangeOf, ranges: count } = this.#parts
    const pages = await this.#owners.query<TaskSearchPage>({
      request: ranges => ({ ...request, ranges }),
      here: ranges =>
        here.searchTasks({ ...request, ranges: encodeRangeSet(ranges) }).catch((error: unknown) => {
          if (isCarillonError(error, 'NOT_OWNER')) return error
          throw error
        }),
      read: parseTaskPage,
    })
    const [bound] = pages
      .flatMap(({ cursor }) => (cursor === null ? [] : parseTaskCursor(cursor)))
      .sort(compareKeys)
    const found = pages
      .flatMap(({ tasks }) => tasks.map(task => ({ task, range: rangeOf(task.id), id: task.id })))
      .filter(key => bound === undefined || compareKeys(key, bound) <= 0)
      .sort(compareKeys)
    const shown = found.slice(0, request.limit)
    const end = found.length > shown.length ? shown.at(-1) : bound
    return taskSearchPage(
      shown.map(({ task }) => task),
      totalScanned(pages),
      end,
      count,
    )
  }

  async runs(request: CallRequest<'search-runs'>): Promise<RunSearchPage> {
    const { here, rangeOf } = this.#parts
    const pages = await this.#replicas.query<RunSearchPage>({
      request: ranges => ({ ...request, ranges }),
      here: ranges => here.searchRuns({ ...request, ranges: encodeRangeSet(ranges) }),
      read: parseRunPage,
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

  /** Throws CONFLICT if the node that would be asked first cannot search. */
  #requireSupport(nodes: readonly string[]): readonly string[] {
    const [first] = nodes
    if (first === undefined || !this.#parts.capabilities.lacks(first, 'search')) return nodes
    throw new CarillonError(
      'CONFLICT',
      `Cannot search by contents while node ${shortNode(first)} runs an older Carillon version. Upgrade all nodes first.`,
    )
  }
}

function totalScanned(pages: ReadonlyArray<{ readonly scanned: number }>): number {
  return pages.reduce((sum, { scanned }) => sum + scanned, 0)
}

function parseTaskPage(answer: unknown): TaskSearchPage {
  const page = answer as TaskSearchPage
  if (isPage(page) && Array.isArray(page.tasks) && page.tasks.every(task => typeof task?.id === 'string'))
    return page
  throw new CorruptBytes('invalid page of matching tasks')
}

function parseRunPage(answer: unknown): RunSearchPage {
  const page = answer as RunSearchPage
  if (isPage(page) && [page.runs, page.sampled, page.omitted].every(Array.isArray) && page.runs.every(isRun))
    return page
  throw new CorruptBytes('invalid page of matching runs')
}

function isPage(page: TaskSearchPage | RunSearchPage | null): boolean {
  return typeof page?.scanned === 'number' && (page.cursor === null || typeof page.cursor === 'string')
}
