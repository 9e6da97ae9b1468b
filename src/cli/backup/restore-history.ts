/** Restores the run history of a backup. A page that is too large for a body parser or proxy is split until its parts fit. */

import { CarillonError, isCarillonError } from '../../errors.ts'
import { RequestTooLarge } from '../../http/foreign-responses.ts'
import type { CopiedRuns } from '../../model/wire/history.ts'
import { pluralize } from '../arguments.ts'
import type { RemoteNode } from '../remote.ts'
import type { Backup } from './backup-file.ts'

interface OmittedHistory {
  runs: number
  /** Set if any part of the history was too large even on its own. */
  reason?: string
}

/** A part of a page that cannot be split further. */
type PageFragment = Partial<Pick<CopiedRuns, 'runs' | 'counts' | 'successes'>>

export async function restoreHistory(
  node: RemoteNode,
  { lines }: Backup,
  taskCount: number,
): Promise<OmittedHistory> {
  const omitted: OmittedHistory = { runs: 0 }
  const send = async (page: CopiedRuns): Promise<void> => {
    try {
      await node.restoreHistory(page)
    } catch (error) {
      if (!(error instanceof RequestTooLarge)) throw error
      const units = splitPage(page)
      if (units.length <= 1) {
        omitted.runs += page.runs.length
        omitted.reason = error.message
        return
      }
      const half = units.length >> 1
      await send(joinFragments(page, units.slice(0, half)))
      await send(joinFragments(page, units.slice(half)))
    }
  }
  try {
    for await (const line of lines()) if ('history' in line) await send(line.history)
  } catch (cause) {
    if (!isCarillonError(cause)) throw cause
    // The tasks are already running, so the error must not read as if nothing had changed.
    const message = `The command restored ${pluralize(taskCount, 'task')}, but only part of the run history. Repeat the restore to add the rest. Cause: ${cause.message}`
    throw new CarillonError(cause.code, message, { cause })
  }
  return omitted
}

/**
 * Splits a page of history into the smallest parts that can be sent separately. The run counts of one hour and handler
 * stay together, because a node adds up the counts within a request but takes the maximum across requests.
 */
function splitPage({ runs, counts, successes = [] }: CopiedRuns): PageFragment[] {
  const byHandler = counts.flatMap(([hour, range, all]) =>
    Object.entries(all).map(([name, states]) => [hour, range, { [name]: states }] as const),
  )
  const groups = Map.groupBy(byHandler, ([hour, , one]) => `${hour} ${Object.keys(one)}`)
  return [
    ...Array.from(groups.values(), group => ({ counts: group })),
    ...successes.map(success => ({ successes: [success] })),
    ...runs.map(run => ({ runs: [run] })),
  ]
}

function joinFragments(whole: CopiedRuns, units: readonly PageFragment[]): CopiedRuns {
  return {
    ...whole,
    runs: units.flatMap(({ runs = [] }) => runs),
    counts: units.flatMap(({ counts = [] }) => counts),
    successes: units.flatMap(({ successes = [] }) => successes),
  }
}
