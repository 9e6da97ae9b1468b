/**
 * Attempt notes are stored by task ID and scheduled time. Two runs can share both, because a retry with a new payload
 * creates a new run at the old time.
 *
 * Invariant: an attempt or a log line is reported for only one run. A run ends before the task's next generation
 * begins, so its end separates the notes. Tested by test/engine/requests/reported-runs.test.ts.
 */

import { runIdOf } from '../../../model/task/ids/ids.ts'
import type { TaskRecord } from '../../../model/task/record.ts'
import type { HistoryRun } from '../../store/history/history-format.ts'

type Generation = Pick<TaskRecord, 'life' | 'firstLife'>

/**
 * Returns a test for whether the notes from a given time belong to this generation's run at `instant`. `entries` is the
 * task's history, and `latestLife` is the generation of its record.
 */
export function notesPeriodOf(
  { life, firstLife }: Generation,
  instant: number,
  entries: readonly HistoryRun[],
  latestLife = life,
): (at: number) => boolean {
  const idOf = (each: Generation): string => runIdOf('', each.life, each.firstLife, instant)
  const ends = entries.map(({ ended }) => ended).filter(({ run }) => run.instant === instant)
  const lastEndOf = (some: typeof ends): number => Math.max(...some.map(({ run }) => Math.floor(run.endedAt)))
  // Both sides of a partition can create a task. Their runs have the same ID, and are therefore one run.
  const own = ends.filter(each => idOf(each) === idOf({ life, firstLife }))
  const others = ends.filter(each => !own.includes(each))
  const [after, ownEnd] = [lastEndOf(others.filter(each => each.life < life)), lastEndOf(own)]
  const isReplaced = own.length > 0 && (latestLife > life || others.some(each => each.life > life))
  return at => (Math.floor(at) > after || ownEnd === after) && (!isReplaced || Math.floor(at) <= ownEnd)
}
