/** Helpers for the options of a manual retry, shared by nodes and clients. */

import type { PayloadChange } from './common-calls.ts'

export function changesPayload({ payload, merge }: PayloadChange): boolean {
  return payload !== undefined || merge !== undefined
}
