/**
 * Embeds a task's tenant, key, meta, origin and trace context in its policy JSON. Older releases ignore these fields, so
 * mixed-version meshes keep working. The fields are stripped before the policy cache lookup. Tasks that differ only in
 * these fields therefore share one policy object, and their policies compare as equal.
 */

import { hash64Hex } from '../../../lib/hash.ts'
import { intern, parseObject } from '../definition-json.ts'
import { DEFAULT_POLICY, type Policy } from './policy.ts'

/** The fields that are appended to the policy JSON when a definition is encoded. */
export interface EmbeddedFields {
  /** Identifies a debounced or throttled call of an outbox relay, in hex digits. */
  readonly outboxCall?: string | undefined
  /** The deduplication key, which is stored only for display. */
  readonly key?: string | undefined
  /** The task's meta as JSON (meta.ts). */
  readonly meta?: string | undefined
  /** Marks the keys of `meta` that came from the caller's context (meta.ts). */
  readonly ambientMask?: string | undefined
  /** Set for recurring tasks that were created through the CLI or the HTTP API. */
  readonly origin?: Origin | undefined
  /** The trace context of the call that scheduled the task. */
  readonly trace?: string | undefined
}

/** The part of the stored JSON that the engine needs for every task. */
interface DecodedPolicy {
  readonly policy: Policy
  readonly tenant: string | undefined
  readonly metaLength: number
}

const NO_POLICY: DecodedPolicy = { policy: DEFAULT_POLICY, tenant: undefined, metaLength: 0 }
const policyCache = new Map<string, Policy>()

/** Appends the fields in their stored order. `policyText` already contains the tenant, if there is one. */
export function encodePolicy(
  policyText: string,
  { outboxCall, key, meta, ambientMask, origin, trace }: EmbeddedFields,
): string {
  let text = policyText
  if (outboxCall !== undefined) text = `${openForAppend(text)}"outboxCall":"${outboxCall}"}`
  if (key !== undefined) text = withKey(text, key, meta)
  if (meta !== undefined) text = withMeta(text, meta, ambientMask)
  if (origin !== undefined) text = withOrigin(text, origin)
  return trace === undefined ? text : withTrace(text, trace)
}

/** Puts the task into a FIFO sequence in which several tasks may be active. */
export function withWindow(policyText: string, window: Policy['window']): string {
  return `${openForAppend(policyText)}"inOrder":true,"window":${JSON.stringify(window)}}`
}

/** Decodes stored policy JSON. Each distinct policy is parsed once. Throws CorruptBytes. */
export function decodePolicy(stored: string): DecodedPolicy {
  if (stored === '') return NO_POLICY
  const meta = metaIn(stored)
  const text = meta === undefined ? stored : withoutMeta(stored, meta)
  const tenant = tenantIn(text)
  const policy = policyOf(tenant === undefined ? text : withoutTenant(text, tenant))
  return { policy, tenant, metaLength: meta?.length ?? 0 }
}

/** Decodes the fields that `encodePolicy` appended. Dispatch needs only `metaIn` and `traceIn`, which cost less. */
export function decodeEmbeddedFields(stored: string): EmbeddedFields {
  const meta = metaIn(stored)
  const text = meta === undefined ? stored : withoutMeta(stored, meta)
  return {
    outboxCall: OUTBOX_CALL_FIELD.exec(text)?.[1],
    key: keyIn(text),
    meta,
    ambientMask: meta === undefined ? undefined : ambientMaskIn(stored),
    origin: originIn(withoutTrace(stored)),
    trace: traceIn(stored),
  }
}

function policyOf(written: string): Policy {
  const known = policyCache.get(written)
  if (known !== undefined) return known
  const text = withoutKey(withoutOrigin(withoutTrace(written))).replace(OUTBOX_CALL_FIELD, '')
  if (text === '{}') return DEFAULT_POLICY
  return intern(policyCache, text, () =>
    Object.freeze({ ...DEFAULT_POLICY, ...(parseObject(text) as Partial<Policy>) }),
  )
}

// --- Tenant. This field comes first in the JSON, so that it can be found without parsing.

const TENANT_PREFIX = '{"tenant":"'

export const TENANT_LENGTH_MAX = 200
/** Maximum size of a tenant in UTF-8. */
export const TENANT_BYTES_MAX = 3 * TENANT_LENGTH_MAX
/** Allows only characters that JSON does not escape. */
export const TENANT_PATTERN = /^[ !#-[\]-~\u00a0-\ud7ff\ue000-\ufffd]+$/
export const TENANT_FORMAT_HINT = `a string of 1 to ${TENANT_LENGTH_MAX} characters without double quotes, backslashes, control characters or emoji (above U+FFFD)`

export function withTenant(policyText: string, tenant: string): string {
  const rest = policyText === '' || policyText === '{}' ? '}' : `,${policyText.slice(1)}`
  return `${TENANT_PREFIX}${tenant}"${rest}`
}

/** Returns the tenant in the policy JSON, or undefined if there is none. */
function tenantIn(text: string): string | undefined {
  if (!text.startsWith(TENANT_PREFIX)) return undefined
  const end = text.indexOf('"', TENANT_PREFIX.length)
  return end < 0 ? undefined : text.slice(TENANT_PREFIX.length, end)
}

/** Removes the tenant field from policy JSON that is known to start with this tenant. */
function withoutTenant(text: string, tenant: string): string {
  const rest = text.slice(TENANT_PREFIX.length + tenant.length + 1)
  return `{${rest.startsWith(',') ? rest.slice(1) : rest}`
}

// --- Meta (meta.ts). This field precedes the origin. It is found at any position, because an older node copies it into
// the middle of a backfill's policy.

const META_PREFIX = '"meta":'
const JSON_STRING = String.raw`"(?:[ !#-[\]-\uffff]|\\["\\/bfnrt]|\\u[0-9a-f]{4})*"`
const META_ENTRY = `${JSON_STRING}:${JSON_STRING}`
const AMBIENT_FIELD = /^,"ambient":"([01]+)"/
const META_FIELD = new RegExp(`[{,]${META_PREFIX}(\\{${META_ENTRY}(?:,${META_ENTRY})*\\})`)

function withMeta(policyText: string, meta: string, ambientMask?: string): string {
  const ambient = ambientMask === undefined ? '' : `,"ambient":"${ambientMask}"`
  return `${openForAppend(policyText)}${META_PREFIX}${meta}${ambient}}`
}

/** Returns the mask that follows the meta and marks the keys from the caller's context, if there are any. */
function ambientMaskIn(text: string): string | undefined {
  const meta = META_FIELD.exec(text)
  return meta === null ? undefined : AMBIENT_FIELD.exec(text.slice(meta.index + meta[0].length))?.[1]
}

/** Returns the meta in the policy JSON as valid JSON, or undefined if there is none. */
export function metaIn(text: string): string | undefined {
  return META_FIELD.exec(text)?.[1]
}

/** Removes the meta and its mask from policy JSON that is known to contain this meta. */
function withoutMeta(text: string, meta: string): string {
  const at = text.indexOf(META_PREFIX + meta)
  const rest = text.slice(at + META_PREFIX.length + meta.length).replace(AMBIENT_FIELD, '')
  return at === 1 ? `{${rest.replace(/^,/, '')}` : text.slice(0, at - 1) + rest
}

// --- Outbox call. This field follows a policy with `debounce` or `throttle`, so it never comes first.

const OUTBOX_CALL_FIELD = /,"outboxCall":"([0-9a-f]{1,40})"/

// --- Key. The task ID contains only a hash of the key, so this field stores the key for display. It precedes the meta.

const KEY_PREFIX = '"taskKey":'
const KEY_FIELD = new RegExp(`[{,]${KEY_PREFIX}(${JSON_STRING})`)
/** The key is omitted if the policy and the meta leave no room. A character takes up to 3 of their 7,500 bytes. */
const TEXT_WITH_KEY_LENGTH_MAX = 2500

function withKey(policyText: string, key: string, meta = ''): string {
  const text = `${openForAppend(policyText)}${KEY_PREFIX}${JSON.stringify(key)}}`
  return text.length + meta.length > TEXT_WITH_KEY_LENGTH_MAX ? policyText : text
}

/** The meta must already have been removed from the JSON, because it may have a field of the same name. */
function keyIn(text: string): string | undefined {
  const json = KEY_FIELD.exec(text)?.[1]
  return json === undefined ? undefined : (JSON.parse(json) as string)
}

/** Returns the value of every field in the text that looks like a stored key. */
export function keyCandidatesIn(text: string): string[] {
  return Array.from(text.matchAll(new RegExp(KEY_FIELD, 'g')), ([, json = '']) => JSON.parse(json) as string)
}

/** The meta must already have been removed from the JSON. */
function withoutKey(text: string): string {
  const field = KEY_FIELD.exec(text)
  if (field === null) return text
  const rest = text.slice(field.index + field[0].length)
  return field.index === 0 ? `{${rest.replace(/^,/, '')}` : text.slice(0, field.index) + rest
}

// --- Origin. This field marks a recurring task that was not created by application code. The distinction matters
// because an application schedules its tasks again at startup, which reverts manual edits. The field comes at the end
// of the JSON, before the trace context. Tasks from older releases have no origin.

/** `cli` means `carillon schedule`. `http` means any other caller of the HTTP API, such as the dashboard. */
export const ORIGINS = ['cli', 'http'] as const
/** How a recurring task was created outside application code: by the CLI (`cli`), or by the HTTP API or dashboard (`http`). */
export type Origin = (typeof ORIGINS)[number]

const ORIGIN_SUFFIX = new RegExp(`[{,]"origin":"(${ORIGINS.join('|')})"}$`)

function withOrigin(policyText: string, origin: Origin): string {
  return `${openForAppend(policyText)}"origin":"${origin}"}`
}

/** Returns the origin, if any. The trace context must already have been removed from the JSON. */
function originIn(text: string): Origin | undefined {
  return text.endsWith('"}') ? (ORIGIN_SUFFIX.exec(text)?.[1] as Origin | undefined) : undefined
}

function withoutOrigin(text: string): string {
  return originIn(text) === undefined
    ? text
    : text.replace(ORIGIN_SUFFIX, tail => (tail.startsWith('{') ? '{}' : '}'))
}

// --- Trace context of the call that scheduled the task, as a W3C traceparent. This field comes last in the JSON.

const TRACE_PREFIX = '"trace":"'
const TRACEPARENT_LENGTH = '00-'.length + 32 + '-'.length + 16 + '-'.length + 2
/** The length of the trace field, including its quotes and the closing brace of the JSON. */
const TRACE_SUFFIX_LENGTH = TRACE_PREFIX.length + TRACEPARENT_LENGTH + '"}'.length
const TRACEPARENT_PATTERN = /^00-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$/

function withTrace(policyText: string, trace: string): string {
  return `${openForAppend(policyText)}${TRACE_PREFIX}${trace}"}`
}

/** Returns the trace context in the policy JSON, or undefined if there is none. */
export function traceIn(text: string): string | undefined {
  if (!text.startsWith(TRACE_PREFIX, text.length - TRACE_SUFFIX_LENGTH)) return undefined
  const trace = text.slice(-TRACEPARENT_LENGTH - '"}'.length, -'"}'.length)
  return TRACEPARENT_PATTERN.test(trace) ? trace : undefined
}

function withoutTrace(text: string): string {
  if (traceIn(text) === undefined) return text
  return `${text.slice(0, -TRACE_SUFFIX_LENGTH).replace(/,$/, '')}}`
}

/** Removes the closing brace of the policy JSON, so that another field can be appended. */
function openForAppend(policyText: string): string {
  return policyText === '' || policyText === '{}' ? '{' : `${policyText.slice(0, -1)},`
}

// --- Labels. A label restricts a task to the workers that declare that label. Labelled runs wait in a separate queue
// named `handler@label`. Matching workers serve that queue as well as the plain one, so dispatch needs no other rule
// for labels.

export const LABEL_PATTERN = /^[A-Za-z0-9_.-]{1,50}$/
export const LABEL_FORMAT_HINT = 'a label of 1 to 50 letters, digits, _, . and -'
export const LABELS_MAX = 20

/** Returns the label that a process declares automatically, which lets a task target that one process. */
export function processLabel(worker: string): string {
  return `${PROCESS_LABEL_PREFIX}${hash64Hex(worker)}`
}

/** Strips the label from a queue name. */
export function handlerOf(queue: string): string {
  const at = queue.indexOf('@')
  return at < 0 ? queue : queue.slice(0, at)
}

/** Returns the label in a queue name, if there is one. */
export function labelIn(queue: string): string | undefined {
  return queue.split('@')[1]
}

/** Returns the process label in a queue name, or undefined if the queue does not target a single process. */
export function processLabelIn(queue: string): string | undefined {
  const label = labelIn(queue)
  return label?.startsWith(PROCESS_LABEL_PREFIX) === true ? label : undefined
}

export const PROCESS_LABEL_PREFIX = 'process-'

/** Validates a queue name (`handler` or `handler@label`) that an HTTP polling worker requests. */
export function isQueueName(name: string, isName: (part: string) => boolean): boolean {
  const [handler = '', label, ...rest] = name.split('@')
  return isName(handler) && rest.length === 0 && (label === undefined || LABEL_PATTERN.test(label))
}

/** Builds a queue name. The result is unambiguous, because handler names cannot contain `@`. */
export function queueNameOf(handler: string, label: string | undefined): string {
  return label === undefined ? handler : `${handler}@${label}`
}

/** Returns the policy of a task that has not been encoded yet. */
export function policyOfInput({ policyText }: { readonly policyText: string }): Policy {
  return policyText === '' ? DEFAULT_POLICY : { ...DEFAULT_POLICY, ...parseObject(policyText) }
}
