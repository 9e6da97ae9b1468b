/** The public filter for the run history, and an iterable that fetches the history page by page. */

import type { ContentFilter } from '../search.ts'
import type { RunEnd } from '../states.ts'
import type { RunCount, RunView } from '../views.ts'
import type { Duration, Instant } from './options.ts'

/** A filter for the run history. A run must match every field that is set. */
export interface RunsFilter extends ContentFilter {
  /** Only runs that finished at or after this time. A duration such as `'24h'` means that long ago. */
  readonly since?: Instant | Duration | undefined
  /** Only runs that finished before this time. A duration such as `'1h'` means that long ago. */
  readonly until?: Instant | Duration | undefined
  /** Only runs that finished in this state. */
  readonly state?: RunEnd | undefined
  /** Only runs of the handler with this name. */
  readonly name?: string | undefined
  /** Only runs of tasks with this tag. */
  readonly tag?: string | undefined
  /** Only runs of the task with this id or deduplication key, including its backfills. To match part of an id, use `text`. */
  readonly task?: string | undefined
  /** Only runs of tasks with this deduplication key. */
  readonly key?: string | undefined
  /** Only runs executed by this node. The last characters of a node id are enough (at least 4). */
  readonly node?: string | undefined
  /**
   * `true` selects only runs that someone later retried manually, even if the retry failed. `false` excludes
   * those runs.
   */
  readonly retried?: boolean | undefined
  /** Only runs in this failure group. `carillon failures` lists the ids of the groups. */
  readonly failure?: string | undefined
  /**
   * The maximum total number of runs to return.
   * @default unlimited
   */
  readonly limit?: number | undefined
  /** The cursor returned by `page()`, to continue after that page. */
  readonly cursor?: string | undefined
  /** Aborts the query. */
  readonly signal?: AbortSignal | undefined
}

/** The finished runs of all tasks, newest first. Pages are fetched as you iterate. */
export interface RunHistory extends AsyncIterable<RunView> {
  /**
   * Fetches one page of up to `limit` runs, at most 500. The returned cursor is null on the last page.
   * @example
   * const { runs, cursor } = await node.runs({ state: 'failed', limit: 50 }).page()
   */
  page(): Promise<{ readonly runs: readonly RunView[]; readonly cursor: string | null }>
  /**
   * Returns the number of finished runs for each handler and clock hour, newest first. The counts include
   * runs whose details are not retained in the history. Only the `since`, `until` and `name` filters apply.
   * @example
   * const hours = await node.runs({ since: '24h' }).counts()
   */
  counts(): Promise<readonly RunCount[]>
}

/** The queries that a `PagedHistory` uses to fetch its data. */
export interface HistorySource {
  page(
    after: string | undefined,
    limit: number,
  ): Promise<{ readonly runs: readonly RunView[]; readonly after: string | null }>
  counts(): Promise<readonly RunCount[]>
}

/** Iterates over a paginated list. Each page is fetched after the previous page has been consumed. */
export async function* paginate<Page extends { readonly after: string | null }>(
  fetchPage: (after: string | undefined) => Promise<Page>,
): AsyncGenerator<Page> {
  for (let after: string | null | undefined; after !== null; ) {
    const page: Page = await fetchPage(after)
    yield page
    after = page.after ?? null
  }
}

const PAGE_SIZE = 500

export class PagedHistory implements RunHistory {
  readonly #source: HistorySource
  readonly #limit: number
  readonly #cursor: string | undefined

  constructor(source: HistorySource, { limit, cursor }: Pick<RunsFilter, 'limit' | 'cursor'>) {
    this.#source = source
    this.#limit = limit ?? Number.POSITIVE_INFINITY
    this.#cursor = cursor
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<RunView> {
    let after = this.#cursor
    let remaining = this.#limit
    do {
      const page = await this.#source.page(after, Math.min(PAGE_SIZE, remaining))
      yield* page.runs
      remaining -= page.runs.length
      after = page.after ?? undefined
    } while (after !== undefined && remaining > 0)
  }

  async page(): Promise<{ readonly runs: readonly RunView[]; readonly cursor: string | null }> {
    const limit = Math.min(PAGE_SIZE, this.#limit)
    const runs: RunView[] = []
    let after: string | null | undefined = this.#cursor
    // With a selective filter, the engine may return an empty page even though more pages follow.
    do {
      const page: Awaited<ReturnType<HistorySource['page']>> = await this.#source.page(
        after,
        limit - runs.length,
      )
      runs.push(...page.runs)
      after = page.after
    } while (after !== null && runs.length < limit)
    return { runs, cursor: after }
  }

  counts(): Promise<readonly RunCount[]> {
    return this.#source.counts()
  }
}
