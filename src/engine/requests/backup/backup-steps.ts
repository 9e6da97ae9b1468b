/**
 * Adds the steps of finished runs to the run history of a backup. Only the recent results have those steps, and a backup
 * does not contain the recent results. The format of a history entry has always had room for steps.
 */

import { fromBase64, toBase64 } from '../../../lib/bytes.ts'
import { isFailed } from '../../../model/task/states.ts'
import { chunkIdsOf, isChunked } from '../../../model/task/steps/chunks.ts'
import type { Steps } from '../../../model/task/steps/steps.ts'
import type { CopiedRuns } from '../../../model/wire/history.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import type { EndedRun } from '../../store/history/ended-run.ts'
import { decodeHistoryRun, decodePosition, encodeHistoryRun } from '../../store/history/history-format.ts'
import type { TaskStore } from '../../store/task-store.ts'

type Entry = CopiedRuns['runs'][number]

const ENTRIES_PER_READ = 50
const ADDED_LENGTH_MAX = 2_000_000

/** Returns the entries with their steps. It returns only the first entries if the steps would make the page too large. */
export async function withSteps(store: TaskStore<LiveRun>, entries: readonly Entry[]): Promise<Entry[]> {
  const result: Entry[] = []
  let addedLength = 0
  for (let from = 0; from < entries.length; from += ENTRIES_PER_READ) {
    const part = entries.slice(from, from + ENTRIES_PER_READ)
    const positions = part.map(([, place]) => decodePosition(fromBase64(place)))
    const recent = [
      ...(await store.endedAt(positions)),
      ...(await store.lastRuns(positions.map(({ id }) => id))),
    ]
    for (const [i, { id, range, instant, endedAt }] of positions.entries()) {
      const [kind, place, before, notes] = part[i] as Entry
      const found = recent.find(
        ({ taskId, run }) => taskId === id && run.instant === instant && run.endedAt === endedAt,
      )
      const steps = found && stepsToBackUp(found)
      const value = steps === undefined ? before : valueWithSteps(before, range, steps)
      result.push([kind, place, value, notes])
      addedLength += value.length - before.length
      if (addedLength >= ADDED_LENGTH_MAX) return result
    }
  }
  return result
}

export function stepsToBackUp({ run, recurring }: EndedRun): Steps | undefined {
  // A dead task's record has the steps of its last run.
  return isFailed(run) && !recurring ? undefined : run.steps
}

/** Returns the IDs of the result chunks that a retry of a recurring task's earlier failed runs would read. */
export async function chunksOfEarlierRuns(store: TaskStore<LiveRun>, record: LiveRecord): Promise<string[]> {
  if (!record.definition.recurring || record.kept.length === 0) return []
  const ended = await store.endedRuns(record.id, record, Number.POSITIVE_INFINITY)
  return ended.flatMap(({ run }) =>
    isFailed(run) && run.steps !== undefined && record.findRun(run.instant) === undefined
      ? [...run.steps.values()]
          .filter(isChunked)
          .flatMap(entry => chunkIdsOf({ task: record.id, instant: run.instant }, entry))
      : [],
  )
}

function valueWithSteps(value: string, range: number, steps: Steps): string {
  const entry = decodeHistoryRun(fromBase64(value), range)
  entry.ended.run.steps = steps
  return toBase64(encodeHistoryRun(entry))
}
