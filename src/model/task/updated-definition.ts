/** Builds the definition that `update()` gives a task, and the version that guards an update against other changes. */

import { ByteReader, ByteWriter, utf8Of } from '../../lib/bytes.ts'
import { createdAtOf, Definition, withRequest, writeDefinition } from './definition.ts'
import { requestedPayloadHashOf } from './failures/corrected-payload.ts'
import { toStoredPolicy } from './hosts/fan-out.ts'
import { callerIdOfRun, hashText } from './ids/derived-ids.ts'
import type { ChangedOptions } from './options/changes.ts'
import { ambientMaskOf, type MetaOptions, parseMeta, serializeMeta } from './policy/meta.ts'
import { policyText } from './policy/policy.ts'
import { decodeEmbeddedFields, withTenant } from './policy/policy-text.ts'
import { withoutSkips } from './schedule/skip-spans.ts'
import type { TaskView } from './views.ts'

/**
 * Hashes everything that an update can change, and the task's creation time. Runs, pauses and skips do not count,
 * because an update preserves them. The caller and the owner compute the same hash from a view.
 */
export function versionOf({ name, createdAt, schedule, policy, tenant, meta, payload }: TaskView): string {
  return hashText(
    JSON.stringify([name, createdAt, withoutSkips(schedule), policy, tenant, meta, { payload }]),
  ).slice(0, 16)
}

export interface DefinitionChange extends ChangedOptions {
  /** The new payload as JSON. Null removes the payload, and undefined keeps it. */
  readonly payload: string | null | undefined
  /** The keys of `meta` that the update names. */
  readonly namedMeta: readonly string[]
}

/** `request` identifies the update. Throws INVALID if the meta is invalid or too large. */
export function updatedDefinition(
  before: Definition,
  { schedule, policy, meta: entries, namedMeta, payload }: DefinitionChange,
  now: number,
  request: { readonly caller: string; readonly n: number },
): Definition {
  const { id, name, ifAbsent, keyTtlMs, tenant, extras, isFromInbox } = before
  const bare = policyText(toStoredPolicy(JSON.parse(policyText(policy) || '{}')))
  const text = tenant === undefined ? bare : withTenant(bare, tenant)
  const meta = serializeMeta(undefined, entries, text, 'meta')
  // A new schedule counts from `madeAt`. A debounce measures its `max` from that time instead.
  const isRescheduled = !isSameSchedule(before, schedule) && policy.debounce === undefined
  const added = {
    ...(isRescheduled && { createdAt: createdAtOf(before) }),
    ...(payload !== undefined && extras?.parent && { requestedPayload: requestedPayloadHashOf(before) }),
    // A repeated delivery of the follow-up must count as older than the update.
    ...(extras?.committedAt !== undefined && { committedAt: Math.max(now, extras.committedAt + 1) }),
  }
  const out = new ByteWriter(before.end - before.start + 256)
  const input = {
    ...decodeEmbeddedFields(before.storedPolicyText),
    id,
    name,
    // The flag promises that the task has had only one definition.
    isGenerated: false,
    ifAbsent,
    keyTtlMs,
    madeAt: isRescheduled ? now : before.madeAt,
    schedule,
    policyText: text,
    meta,
    ambientMask: ambientMaskOf(meta, explicitMetaOf(before, namedMeta)),
    payload: payload === undefined && before.hasPayload ? utf8Of(before.payload) : (payload ?? undefined),
    extras: Object.keys(added).length === 0 ? extras : { ...extras, ...added },
  }
  writeDefinition(out, input, callerIdOfRun(`${request.caller} ${request.n}`), 1)
  const bytes = out.take()
  return withRequest(new Definition(new ByteReader(bytes), bytes.length), { isFromInbox })
}

export function isSameSchedule({ schedule }: Definition, other: Definition['schedule']): boolean {
  return JSON.stringify(withoutSkips(schedule)) === JSON.stringify(other)
}

/** Returns an object with the keys that did not come from a caller's context. */
function explicitMetaOf({ meta, ambientMask }: Definition, named: readonly string[]): MetaOptions {
  const keys = Object.keys(parseMeta(meta)).filter((_, i) => ambientMask?.[i] !== '1')
  return Object.fromEntries([...keys, ...named].map(key => [key, '']))
}
