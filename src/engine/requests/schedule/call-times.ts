/**
 * Orders a follow-up that has an `id` or a `key` among the other calls for its task. Such follow-ups come from different
 * ranges, and a failover can delay some of them.
 *
 * Invariant: a follow-up does not replace the payload of a later call. Tested by test/engine/requests/late-follow-ups.test.ts.
 */

import { type Definition, withCommitTime } from '../../../model/task/definition.ts'
import { haveSameRequestId } from '../../../model/task/inheritance.ts'
import type { LiveRecord } from '../../runs/live-run.ts'
import { isCoalesced } from '../../runs/schedules/coalescing.ts'
import type { DefiningCall } from '../../store/history/recent-results.ts'

/** Returns the definition to apply to the task, or undefined if the follow-up is repeated or outdated. */
export function unlessOutdated(followUp: Definition, record: LiveRecord): Definition | undefined {
  const { definition } = record
  if (haveSameRequestId(definition, followUp)) return undefined
  const definedAt = definedAtOf(record)
  if (followUp.ifAbsent || committedAtOf(followUp) >= definedAt) return followUp
  // The times come from different clocks, so a call that cannot bring back an old payload still causes its run.
  const isHarmless = isCoalesced(followUp) && Buffer.compare(followUp.payload, definition.payload) === 0
  return isHarmless ? withCommitTime(followUp, definedAt) : undefined
}

/** Whether the task has ended at `endedAt` after this call or a later one. A caller's clock alone proves nothing. */
export function hasEndedSince(followUp: Definition, call: DefiningCall, endedAt: number): boolean {
  if (haveSameRequestId(call, followUp)) return true
  return !followUp.ifAbsent && Math.min(call.madeAt, endedAt) > committedAtOf(followUp)
}

function committedAtOf({ extras, madeAt }: Definition): number {
  return extras?.committedAt ?? madeAt
}

function definedAtOf({ definition, hlc }: LiveRecord): number {
  // A debounce can keep the `madeAt` of its first call, and a skip renews the timestamp without a call.
  const calledAt = isCoalesced(definition) ? hlc / 1000 : Math.min(hlc / 1000, definition.madeAt)
  return definition.extras?.committedAt ?? calledAt
}
