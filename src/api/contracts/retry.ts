/** Helpers for the options of a manual retry, shared by nodes and clients. */

import { PAYLOAD_BYTES_MAX, serializeJson } from '../../model/task/json-value.ts'
import type { PayloadChange } from './common-calls.ts'

export function changesPayload({ payload, merge }: PayloadChange): boolean {
  return payload !== undefined || merge !== undefined
}

/** Returns the JSON form of both options, in which a Date is a string. Throws INVALID. */
export function toJsonChange({ payload, merge }: PayloadChange): PayloadChange {
  const jsonOf = (value: unknown, field: string): never =>
    (value === undefined ? undefined : JSON.parse(serializeJson(value, field, PAYLOAD_BYTES_MAX))) as never
  return { payload: jsonOf(payload, 'payload'), merge: jsonOf(merge, 'merge') }
}
