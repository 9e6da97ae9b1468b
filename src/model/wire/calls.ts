/**
 * The RPC calls that an engine serves, except `schedule`. Each request and response is one JSON object. A call is defined
 * once, in calls/. Its types, its input validation and its routing in a mesh are derived from that definition. A call
 * that one engine makes to another also needs the shape of its response in responses.ts.
 */

import { CorruptBytes } from '../../lib/bytes.ts'
import { decodeCall } from '../task/compatibility-codec.ts'
import { ADMINISTRATION_CALLS } from './calls/administration.ts'
import type { Call, CallRoutingKind } from './calls/definition.ts'
import {
  check,
  isCount,
  isNumber,
  isObject,
  isString,
  type TypeGuard,
  type ValidatedFields,
} from './calls/fields.ts'
import { LISTING_CALLS } from './calls/listings.ts'
import { NODE_CALLS } from './calls/node.ts'
import { PEER_CALLS } from './calls/peers.ts'
import { TASK_CALLS } from './calls/tasks.ts'
import { WORKFLOW_CALLS } from './calls/workflows.ts'
import { typeText } from './shapes.ts'

const isCallerId = check<string>(value => /^[0-9a-f]{16}$/.test(String(value)))

export const CALLS = {
  ...TASK_CALLS,
  ...WORKFLOW_CALLS,
  ...LISTING_CALLS,
  ...ADMINISTRATION_CALLS,
  ...NODE_CALLS,
  ...PEER_CALLS,
}

export type Method = keyof typeof CALLS
/** The names of the calls of one kind. */
export type MethodOf<K extends CallRoutingKind> = {
  [M in Method]: (typeof CALLS)[M]['kind'] extends K ? M : never
}[Method]
/** A request's fields, excluding its method and its request ID. */
export type CallFields<M extends Method> = ValidatedFields<(typeof CALLS)[M]['fields']>
export type CallRequest<M extends Method = Method> = {
  [Each in M]: { readonly method: Each } & CallFields<Each> &
    (Each extends MethodOf<'change'> ? ChangeRequest : unknown)
}[M]
export type CallResponses = { [M in Method]: Readonly<(typeof CALLS)[M]['answer']> }

/** A call about one task, which the task's owner handles. */
export type TaskRequest = CallRequest<MethodOf<'change' | 'question'>>
export type TasksRequest = CallRequest<'tasks'>

/** Identifies a mutating request. The client resends the request unchanged until it gets a response. */
export interface ChangeRequest {
  /** The caller's ID (16 hex digits). Together with `n`, it forms the request ID. */
  readonly caller: string
  readonly n: number
  /** When the request was created, in epoch ms by the caller's clock. */
  readonly madeAt: number
}

/** Returns a call's definition, or undefined if this version does not know the method. */
export function callDefinitionOf(method: string): Call | undefined {
  return Object.hasOwn(CALLS, method) ? CALLS[method as Method] : undefined
}

/**
 * Returns true if the request is about one task. The method decides, because any request can contain an `id` but only
 * these kinds have it validated.
 */
export function isTaskRequest(request: CallRequest): request is TaskRequest {
  const kind = callDefinitionOf(request.method)?.kind
  return kind === 'change' || kind === 'question'
}

const REQUEST_ID_FIELDS: Record<keyof ChangeRequest, TypeGuard> = {
  caller: isCallerId,
  n: isCount,
  madeAt: isNumber,
}

/** Validates the field types of a received request. Throws CorruptBytes. */
export function validateRequest(value: unknown): CallRequest {
  if (!isObject<Record<string, unknown>>(value))
    throw new CorruptBytes(`a request is ${typeText(value)} (expected an object)`)
  const request = decodeCall(value)
  const { method } = request
  if (!isString(method))
    throw new CorruptBytes(`the method of a request is ${typeText(method)} (expected a string)`)
  const { kind, fields } = callDefinitionOf(method) ?? {}
  for (const [field, is] of Object.entries({ ...fields, ...(kind === 'change' && REQUEST_ID_FIELDS) }))
    if (!is(request[field]))
      throw new CorruptBytes(
        `the field "${field}" of a "${method}" request is invalid (it is ${typeText(request[field])})`,
      )
  return request as CallRequest
}
