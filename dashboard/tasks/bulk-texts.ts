/** Describes bulk operations and their filters. */

import type { BulkFilter, BulkView } from '../../src/model/task/bulk.ts'
import { numberText, pluralize, shortJson } from '../parts/format.ts'

export const BULK_WORDS = {
  retry: { verb: 'Retry', done: 'retried' },
  pause: { verb: 'Pause', done: 'paused' },
  resume: { verb: 'Resume', done: 'resumed' },
  cancel: { verb: 'Cancel', done: 'cancelled' },
} as const

const FIELD_LABELS: Readonly<Record<string, string>> = {
  name: 'handler',
  queueState: 'state',
  text: 'containing',
}

/** For example, 'handler mail, state dead'. `errorText` describes the failure group, whose ID tells a user nothing. */
export function filterText({ failure, ...filter }: BulkFilter, errorText?: string): string {
  const given = Object.entries(filter).filter(([, value]) => value !== undefined)
  const parts = given.map(([field, value]) => `${FIELD_LABELS[field] ?? field} ${shortJson(value)}`)
  if (failure !== undefined)
    parts.push(errorText ? `errors like "${shortJson(errorText)}"` : 'one kind of error')
  return parts.join(', ') || 'all tasks'
}

/** For example, '120 of 1,500 tasks retried, 2 skipped'. */
export function progressText({ action, total, changed, skipped, rejected, endedAt }: BulkView): string {
  if (total === null && endedAt === null) return 'counting the tasks'
  const tasks =
    total === null ? pluralize(changed, 'task') : `${numberText(changed)} of ${pluralize(total, 'task')}`
  return [
    `${tasks} ${BULK_WORDS[action].done}`,
    skipped > 0 && `${numberText(skipped)} skipped`,
    rejected > 0 && `${numberText(rejected)} rejected`,
  ]
    .filter(Boolean)
    .join(', ')
}
