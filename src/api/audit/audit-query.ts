/** Validates the filter of `audit()`. */

import { parseRunId } from '../../model/task/ids/ids.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import { checkId } from '../../model/task/options/validate.ts'
import { readPastInstant } from '../../model/task/schedule/instant.ts'
import { type AuditQuery, isAuditPosition } from '../../model/wire/audit.ts'
import { checkedCallOptions } from '../calls/call-options.ts'
import { AUDITED_CALLS, type AuditFilter } from '../contracts/audit.ts'

const FIELDS = ['task', 'by', 'call', 'since', 'until', 'limit', 'after', 'signal'] as const

/** Throws INVALID. */
export function auditQueryOf(filter: AuditFilter | undefined, now: number): AuditQuery {
  const { task, by, call, since, until, limit = 100, after } = checkedCallOptions(filter, FIELDS)
  if (by !== undefined && typeof by !== 'string') throw invalid('by', by, 'the name of an access key or user')
  if (call !== undefined && !AUDITED_CALLS.some(known => known === call))
    throw invalid('call', call, `one of ${AUDITED_CALLS.join(', ')}`)
  if (!Number.isInteger(limit) || limit < 1 || limit > 1000)
    throw invalid('limit', limit, 'a whole number from 1 to 1000')
  if (after !== undefined && !isAuditPosition(after))
    throw invalid('after', after, 'the `after` value of the previous page')
  return {
    by,
    call,
    limit,
    after,
    task: task === undefined ? undefined : (parseRunId(checkId(task))?.taskId ?? task),
    since: since === undefined ? undefined : readPastInstant(since, 'since', { now }),
    until: until === undefined ? undefined : readPastInstant(until, 'until', { now }),
  }
}
