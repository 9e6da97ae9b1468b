/** Validates the arguments of `update()`, for nodes and clients. */

import { isObject } from '../../lib/json.ts'
import { PAYLOAD_BYTES_MAX, serializeJson } from '../../model/task/json-value.ts'
import type { TaskChanges } from '../../model/task/options/changes.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'

/** Returns the changes as JSON values, in which a Date is a string. Throws INVALID, also for NaN, which would become `null`. */
export function toJsonChanges(changes: TaskChanges): TaskChanges {
  if (!isObject(changes)) throw invalid('changes', changes, 'an object of task options, like { priority: 5 }')
  const named = Object.entries(changes).filter(([, value]) => value !== undefined)
  return Object.fromEntries(
    named.map(([option, value]) => [option, JSON.parse(serializeJson(value, option, PAYLOAD_BYTES_MAX))]),
  )
}

export function checkVersion(version: unknown): void {
  if (version !== undefined && (typeof version !== 'string' || !/^[0-9a-f]{16}$/.test(version)))
    throw invalid('ifUnchanged', version, 'the `version` of the task that task() has returned')
}
