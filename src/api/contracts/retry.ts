/** Helpers for the options of a manual retry, shared by nodes and clients. */

import type { PayloadChange, RetryChange } from './common-calls.ts'

export function ignoresStepChanges({ ignoreStepChanges, asItIs }: RetryChange): boolean | undefined {
  return ignoreStepChanges ?? asItIs
}

export function changesPayload({ payload, merge }: PayloadChange): boolean {
  return payload !== undefined || merge !== undefined
}
