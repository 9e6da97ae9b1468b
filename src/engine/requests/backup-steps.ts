/**
 * Adds the steps of finished runs to the run history of a backup. Only the recent results have those steps, and a backup
 * does not contain the recent results. The format of a history entry has always had room for steps.
 */

import { ByteWriter, fromBase64, toBase64 } from '../../lib/bytes.ts'
import type { Steps } from '../../model/task/steps.ts'
import type { CopiedRuns } from '../../model/wire/history.ts'
import type { LiveRun } from '../runs/live-run.ts'
import type { EndedRun } from '../store/history/ended-run.ts'
import { decodeHistoryRun, decodePosition, encodeHistoryRun } from '../store/history/history-format.ts'
import type { TaskStore } from '../store/task-store.ts'

type Entry = CopiedRuns['runs'][number]

const ENTRIES_PER_READ = 50
/** The summary of a completed run is always smaller. */
const STEPS_BYTES_MAX = 128 * 1024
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

/** A retry replays the steps of a failed run, so those steps are copied either completely or not at all. */
export function stepsToBackUp({ run: { state, steps }, recurring }: EndedRun): Steps | undefined {
  if (steps === undefined) return undefined
  const isRetryable = state === 'failed' || state === 'unknown'
  // A dead task's record has the steps of its last run. The backup has result chunks only for the runs in records.
  if (isRetryable && (!recurring || steps.chunkedCount > 0)) return undefined
  const out = new ByteWriter()
  steps.write(out, true)
  return out.view().length <= STEPS_BYTES_MAX ? steps : undefined
}

function valueWithSteps(value: string, range: number, steps: Steps): string {
  const entry = decodeHistoryRun(fromBase64(value), range)
  entry.ended.run.steps = steps
  return toBase64(encodeHistoryRun(entry))
}
