/**
 * What the text of a policy says besides the policy: the tenant, the origin and the trace context of a task. Earlier versions pass these
 * fields over, so nodes of both may be in one mesh. They are cut off before the text is looked up: so tasks that differ in them only
 * share their policies, and the same task scheduled again is the same.
 */

import { hash64Hex } from '../../lib/hash.ts'

// --- The tenant of a task: whom it is for. It stands first, so that the text behind it is found without a search.

const TENANT_HEAD = '{"tenant":"'

export const TENANT_LENGTH_MAX = 200
/** The same in UTF-8. */
export const TENANT_BYTES_MAX = 3 * TENANT_LENGTH_MAX
/** No character that JSON would write in another way. */
export const TENANT_PATTERN = /^[ !#-[\]-~\u00a0-\ud7ff\ue000-\ufffd]+$/
export const TENANT_TEXT = `a string of 1 to ${TENANT_LENGTH_MAX} characters without quotes or backslashes`

export function withTenant(policyText: string, tenant: string): string {
  const rest = policyText === '' || policyText === '{}' ? '}' : `,${policyText.slice(1)}`
  return `${TENANT_HEAD}${tenant}"${rest}`
}

/** Undefined: the text has none. */
export function tenantIn(text: string): string | undefined {
  if (!text.startsWith(TENANT_HEAD)) return undefined
  const end = text.indexOf('"', TENANT_HEAD.length)
  return end < 0 ? undefined : text.slice(TENANT_HEAD.length, end)
}

/** The policy's own text, which names the `tenant`. */
export function withoutTenant(text: string, tenant: string): string {
  const rest = text.slice(TENANT_HEAD.length + tenant.length + 1)
  return `{${rest.startsWith(',') ? rest.slice(1) : rest}`
}

// --- The origin: by whom a recurring task was scheduled, if not by a program, which schedules it again at its next start and so puts back
// what was changed meanwhile. It stands at the end, before the trace. Tasks that earlier versions made have none.

/** cli: `carillon schedule`. http: somebody else who called the HTTP API, as its page does. */
export const ORIGINS = ['cli', 'http'] as const
/** How a recurring task was created outside application code: by the CLI (`cli`), or by the HTTP API or dashboard (`http`). */
export type Origin = (typeof ORIGINS)[number]

const TAIL = new RegExp(`[{,]"origin":"(${ORIGINS.join('|')})"}$`)

export function withOrigin(policyText: string, origin: Origin): string {
  return `${openEnd(policyText)}"origin":"${origin}"}`
}

/** Undefined: the text has none. */
export function originIn(text: string): Origin | undefined {
  return text.endsWith('"}') ? (TAIL.exec(text)?.[1] as Origin | undefined) : undefined
}

/** The policy's own text. */
export function withoutOrigin(text: string): string {
  return originIn(text) === undefined ? text : text.replace(TAIL, tail => (tail.startsWith('{') ? '{}' : '}'))
}

// --- The trace context of the call that scheduled a task, as a traceparent (W3C Trace Context). It stands last.

const TRACE_HEAD = '"trace":"'
const LENGTH = '00-'.length + 32 + '-'.length + 16 + '-'.length + 2
/** The field with its quotes, and the brace that ends the text. */
const TAIL_LENGTH = TRACE_HEAD.length + LENGTH + '"}'.length
const TRACE = /^00-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$/

export function withTrace(policyText: string, trace: string): string {
  return `${openEnd(policyText)}${TRACE_HEAD}${trace}"}`
}

/** Undefined: the text has none. */
export function traceIn(text: string): string | undefined {
  if (!text.startsWith(TRACE_HEAD, text.length - TAIL_LENGTH)) return undefined
  const trace = text.slice(-LENGTH - '"}'.length, -'"}'.length)
  return TRACE.test(trace) ? trace : undefined
}

/** The policy's own text. */
export function withoutTrace(text: string): string {
  if (traceIn(text) === undefined) return text
  return `${text.slice(0, -TAIL_LENGTH).replace(/,$/, '')}}`
}

/** The text of a policy, to be followed by one more field. */
function openEnd(policyText: string): string {
  return policyText === '' || policyText === '{}' ? '{' : `${policyText.slice(0, -1)},`
}

// --- A label says which workers may run a task: those that state it. Runs with one are offered under a name of their own, `handler@label`, which
// such workers have beside the plain one. So they wait apart from the others, and no further rule decides who gets them.

export const LABEL_PATTERN = /^[A-Za-z0-9_.-]{1,50}$/
export const LABEL_TEXT = 'a label of 1 to 50 letters, digits, _, . and -'
export const LABELS_MAX = 20

/** Of one process: it states that by itself, so that a task can be for it alone. */
export function processLabel(worker: string): string {
  return `${PROCESS}${hash64Hex(worker)}`
}

/** The name without a label. */
export function handlerOf(queue: string): string {
  const at = queue.indexOf('@')
  return at < 0 ? queue : queue.slice(0, at)
}

/** The label of a process in the name of a handler there; undefined: it is another name. */
export function processIn(queue: string): string | undefined {
  const [, label] = queue.split('@')
  return label?.startsWith(PROCESS) === true ? label : undefined
}

const PROCESS = 'process-'

/** What a worker over HTTP may ask for. */
export function isQueue(name: string, isName: (part: string) => boolean): boolean {
  const [handler = '', label, ...rest] = name.split('@')
  return isName(handler) && rest.length === 0 && (label === undefined || LABEL_PATTERN.test(label))
}

/** No handler has a name with `@`. */
export function labelled(handler: string, label: string | undefined): string {
  return label === undefined ? handler : `${handler}@${label}`
}
