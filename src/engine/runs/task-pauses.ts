/** Describes the pause of a task. */

import { iso } from '../../lib/text.ts'
import type { LiveRecord } from './live-run.ts'

/** Returns when the task was last paused or resumed, in epoch ms. Version timestamps are in microseconds. */
export function pauseChangedAt(record: LiveRecord | undefined): number | undefined {
  const hlc = record?.pausedVersion?.hlc
  return hlc === undefined ? undefined : Math.floor(hlc) / 1000
}

export const QUEUE_PAUSED_CAUSE = 'its queue was paused'

export function pausedText(record: LiveRecord): string {
  const at = pauseChangedAt(record)
  return at === undefined ? 'The task is paused' : `The task has been paused since ${iso(at)}`
}
