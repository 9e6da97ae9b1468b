/**
 * Detects merges that leave a parent workflow waiting for a child that it has retried.
 *
 * During a partition, each side can have a copy of the parent and of its child. The child reports its outcome once, to
 * the parent on its own side. If the parent on the other side has retried the child, the merge can end or discard that
 * retry, and no further report follows. The child must then be asked again. Tested by
 * test/engine/mesh/child-retries.long.test.ts.
 */

import { encodeRetryInquiry } from './notices.ts'
import { isStrict } from './policy.ts'
import type { Run, TaskRecord } from './record.ts'
import { isRunEnd } from './states.ts'
import { NOTE, noteOf } from './steps/notes.ts'

/** Returns the inquiry for a retried child whose task a merge has discarded in favour of another generation. */
export function inquiriesForDiscardedRetry(loser: TaskRecord, now: number): Uint8Array[] {
  const run = loser.runs.at(-1)
  // A run that the merge aborted has no end time, and has reported nothing.
  return run === undefined || (isRunEnd(run.state) && run.endedAt > 0) ? [] : inquiriesFor(loser, run, now)
}

/** Returns the inquiry for a retried child that has finished, possibly on a node that did not know of the retry. */
export function inquiriesForFinishedRetry(child: TaskRecord, now: number): Uint8Array[] {
  const run = child.runs.at(-1)
  return run !== undefined && (child.gone || isRunEnd(run.state)) ? inquiriesFor(child, run, now) : []
}

function inquiriesFor({ id, definition }: TaskRecord, { steps, retryRound }: Run, now: number): Uint8Array[] {
  const parent = definition.extras?.parent
  const child = noteOf<string>(steps, NOTE.retriedAs)
  if (parent === undefined || child === undefined || isStrict(definition.policy)) return []
  return [encodeRetryInquiry(id, { ...parent, child }, retryRound, now)]
}
