/** The flags that select tasks or runs by their contents, queue state or failure group. */

import { omitUndefined } from '../lib/omit-undefined.ts'
import type { BulkFilter } from '../model/task/bulk.ts'
import type { QueueState } from '../model/task/controls/queues.ts'
import type { RunsFilter } from '../model/task/options/run-filter.ts'
import { type ContentFilter, gapWarnings, mergeGaps, NO_GAPS, searchPages } from '../model/task/search.ts'
import type { RunView } from '../model/task/views.ts'
import { usageError } from './arguments.ts'
import type { CommandContext } from './context.ts'
import type { Flags } from './flags.ts'
import type { RemoteNode } from './remote.ts'

const PAGE_SIZE = 500

export function contentFilterOf(flags: Flags): ContentFilter {
  const where = new Map<string, string>()
  for (const condition of flags.list('--where') ?? []) {
    const [, field, value = ''] = /^([^=]*[^=!<>~\s])=(.*)$/s.exec(condition) ?? []
    if (field === undefined)
      throw usageError(
        `--where is '${condition}'. Expected FIELD=VALUE, such as payload.customer=cust-5. To search all fields, use --text.`,
      )
    if (where.has(field)) throw usageError(`--where names ${field} twice. Search for one value at a time.`)
    where.set(field, value)
  }
  return {
    ...flags.texts<ContentFilter>('--text'),
    ...(where.size > 0 && { where: Object.fromEntries(where) }),
  }
}

export function queueFilterOf(flags: Flags): Pick<BulkFilter, 'queueState' | 'failure'> {
  return omitUndefined({
    queueState: flags.text<QueueState>('--queue-state'),
    failure: flags.text('--failure'),
  })
}

/** Yields the matching runs. Warns on stderr if the searched history is incomplete. */
export async function* searchHistory(
  context: CommandContext,
  node: RemoteNode,
  filter: RunsFilter,
): AsyncGenerator<RunView> {
  let remaining = filter.limit ?? Number.POSITIVE_INFINITY
  let gaps = NO_GAPS
  try {
    for await (const page of searchPages(cursor =>
      node.searchRuns({ ...filter, limit: Math.min(remaining, PAGE_SIZE), cursor }),
    )) {
      gaps = mergeGaps([gaps, page])
      yield* page.runs
      remaining -= page.runs.length
      if (remaining <= 0) return
    }
  } finally {
    for (const warning of gapWarnings(gaps)) context.warn(warning)
  }
}
