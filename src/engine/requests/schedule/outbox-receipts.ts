/**
 * Deduplicates the debounced and throttled calls of an outbox relay, which reads a row again after a crash. The key of
 * such a call merges calls instead of identifying one. The owner therefore stores a receipt for each call.
 *
 * Invariant: a receipt is in its task's range, and is never committed without the call's change. The receipt is a hidden
 * task that has ended without a run. It expires like the key of any other row.
 */

import { ByteReader, ByteWriter } from '../../../lib/bytes.ts'
import { CALLER_BYTES, Definition, writeDefinition } from '../../../model/task/definition.ts'
import { decodeEmbeddedFields } from '../../../model/task/policy/policy-text.ts'
import { NEVER } from '../../../model/task/record.ts'
import { idPrefixInRange } from '../../../model/task/staged.ts'
import type { LiveRecord } from '../../runs/live-run.ts'
import { isCoalesced } from '../../runs/schedules/coalescing.ts'
import type { TaskUpsertParts } from './upsert.ts'

const RETENTION_MS = 86_400_000
/** All receipts of a range share a request ID, so they do not fill the request log. */
const CALLER = new Uint8Array(CALLER_BYTES).fill(0xff)

/** Returns undefined if the call needs no receipt. */
export function outboxReceiptIdOf(
  { store }: Pick<TaskUpsertParts, 'store'>,
  definition: Definition,
): string | undefined {
  const call = isCoalesced(definition)
    ? decodeEmbeddedFields(definition.storedPolicyText).outboxCall
    : undefined
  return call && idPrefixInRange('~outbox', store.rangeOf(definition.id), store.identity.meta.ranges) + call
}

export function writeOutboxReceipt(
  { store, creator, lifecycle, now }: Pick<TaskUpsertParts, 'store' | 'creator' | 'lifecycle' | 'now'>,
  id: string,
): LiveRecord {
  const [range, madeAt] = [store.rangeOf(id), Math.floor(now())]
  const input = {
    id,
    name: 'outbox-receipt',
    isGenerated: false,
    ifAbsent: true,
    keyTtlMs: RETENTION_MS,
    madeAt,
    schedule: { kind: 'at', at: madeAt + RETENTION_MS },
    // Only a strict record can be changed within a proposal.
    policyText:
      store.options.replicated && store.mesh.drafts.isProposing ? '{"guarantee":"exactly-once"}' : '',
    payload: undefined,
  } as const
  const out = new ByteWriter()
  writeDefinition(out, input, CALLER, range)
  const bytes = out.take()
  const receipt = creator.createRecord(new Definition(new ByteReader(bytes), bytes.length), range, 0, true)
  receipt.next = NEVER
  store.updated(receipt, { times: true })
  lifecycle.adopt(receipt)
  return receipt
}
