/** Searches finished runs by their contents, and shows how much of the history the search has covered. */

import type { JSX } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import type { RunsFilter } from '../../src/model/task/options/run-filter.ts'
import {
  gapWarnings,
  mergeGaps,
  type RunSearchPage,
  SEARCH_PAGE_SIZE_MAX,
} from '../../src/model/task/search.ts'
import type { RunView } from '../../src/model/task/views.ts'
import { errorOf, useLoaded, useMesh } from '../data/mesh.ts'
import { dateText } from '../parts/format.ts'
import { ErrorBanner, Loading } from '../parts/parts.tsx'

const PAGE_SIZE = 50
/** A refresh searches only the runs that have finished since the search began. */
const REFRESH_MS = 5000
const CLOCK_SKEW_MS = 10_000

/** Uses the first `filter` that it receives. Change the component's `key` to start another search. */
export function RunSearch({
  filter,
  now,
  table,
}: {
  filter: RunsFilter
  now: number
  table: (runs: readonly RunView[]) => JSX.Element
}): JSX.Element {
  const { calls } = useMesh()
  const [query] = useState(filter)
  const [pages, setPages] = useState<readonly RunSearchPage[]>([])
  const [wanted, setWanted] = useState(PAGE_SIZE)
  const [error, setError] = useState<ReturnType<typeof errorOf>>()
  const [since] = useState(() => new Date(Date.now() - CLOCK_SKEW_MS))
  const { value: newer } = useLoaded(
    `newer runs ${JSON.stringify(query)}`,
    async signal =>
      query.until === undefined
        ? (await calls.searchRuns({ ...query, since, limit: SEARCH_PAGE_SIZE_MAX, signal })).runs
        : [],
    REFRESH_MS,
  )
  const found = [...(newer ?? []), ...pages.flatMap(page => page.runs)]
  const runs = [...new Map(found.map(run => [`${run.id} ${run.endedAt}`, run])).values()]
  const last = pages.at(-1)
  const cursor = last?.cursor
  const isSearching = cursor !== null && runs.length < wanted && error === undefined
  useEffect(() => {
    if (!isSearching) return
    const stop = new AbortController()
    calls.searchRuns({ ...query, limit: wanted - runs.length, cursor, signal: stop.signal }).then(
      page => setPages([...pages, page]),
      (cause: unknown) => stop.signal.aborted || setError(errorOf(cause)),
    )
    return () => stop.abort()
  }, [calls, pages, isSearching])
  return (
    <>
      <ErrorBanner error={error} again={() => setError(undefined)} />
      {last === undefined ? (
        <Loading error={error} />
      ) : (
        <p class="soft coverage" role="status">
          {last.searchedTo === null
            ? 'Searched the whole period.'
            : `Searched back to ${dateText(last.searchedTo, now)}.`}{' '}
          {gapWarnings(mergeGaps(pages)).join(' ')}
        </p>
      )}
      {runs.length > 0 && table(runs)}
      {runs.length === 0 && cursor === null && <p class="soft nothing">No runs match the filters.</p>}
      {cursor !== null && runs.length >= wanted && (
        <p class="more">
          <button type="button" onClick={() => setWanted(wanted + PAGE_SIZE)}>
            Show more
          </button>
        </p>
      )}
    </>
  )
}
