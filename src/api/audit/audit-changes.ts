/** Builds the audit log's description of a change. */

import type { BulkFilter } from '../../model/task/bulk.ts'
import { parseRunId } from '../../model/task/ids/ids.ts'
import type { AnyTaskOptions } from '../../model/task/options/options.ts'
import type { AuditChange } from '../../model/wire/audit.ts'
import type { AUDITED_CALLS } from '../contracts/audit.ts'
import type { RetryChange } from '../contracts/common-calls.ts'

type Call = (typeof AUDITED_CALLS)[number]
export type Change = Omit<AuditChange, 'by'>

export const TEXT_LENGTH_MAX = 255

export function change(call: Call, id: string | null = null, detail = ''): Change[] {
  return [{ call, id, ...(detail !== '' && { detail: detail.slice(0, TEXT_LENGTH_MAX) }) }]
}

export function taskChange(call: Call, id: string, detail?: string): Change[] {
  return change(call, id, detail).map(each => ({ ...each, task: parseRunId(id)?.taskId ?? id }))
}

export function retryDetail({ payload, merge, from }: RetryChange): string {
  const isEdited = payload !== undefined || merge !== undefined
  return [isEdited && 'with a new payload', from && `from step ${from}`].filter(Boolean).join(', ')
}

/** Omits the values of a search, because they are parts of payloads. */
export function filterDetail({ where, text, ...fields }: BulkFilter): string {
  return JSON.stringify(fields) + ((where ?? text) === undefined ? '' : ' with a search')
}

/** Debounce and throttle replace a task on each call, which is regular traffic and not a change to record. */
export function isCoalesced({ debounce, throttle }: AnyTaskOptions): boolean {
  return (debounce ?? throttle) !== undefined
}
