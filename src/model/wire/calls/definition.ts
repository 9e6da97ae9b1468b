/** The functions that define a call: its routing, the checks of its fields and the type of its response. */

import { type FieldGuards, isString } from './fields.ts'

export const TASK_ID_FIELD = { id: isString }
export type ChangeResponse = { id: string; copies: number; skipped?: true }
export type EmptyResponse = Record<string, never>

/**
 * Determines how a call is routed.
 *
 * - `change`, `question`: the owner of the task `id` handles the call, after the caller's earlier changes to that task.
 *   A change has a request ID.
 * - `listing`: the receiving node collects the results from the mesh.
 * - `node`: the receiving node responds itself, even before it is ready.
 */
export type CallRoutingKind = 'change' | 'question' | 'listing' | 'node'

interface CallTraits {
  /** The call is not idempotent: a retry with a new request ID would apply it again. */
  readonly adds?: true
  /** The call can block, so the client notifies the engine when it stops waiting. */
  readonly waits?: 'up to waitMs' | 'without limit'
  /** Only the node's own process may make this call. */
  readonly isLocal?: true
}

export interface Call<
  K extends CallRoutingKind = CallRoutingKind,
  F extends FieldGuards = FieldGuards,
  A = unknown,
> extends CallTraits {
  readonly kind: K
  readonly fields: F
  /** Carries the response type. The value is always undefined. */
  readonly answer: A
}

export function change<F extends FieldGuards, A>(
  fields: F,
  answer: A,
  traits?: CallTraits,
): Call<'change', typeof TASK_ID_FIELD & F, A> {
  return { kind: 'change', fields: { ...TASK_ID_FIELD, ...fields }, answer, ...traits }
}

export function defineTaskQuery<F extends FieldGuards, A>(
  fields: F,
  answer: A,
  traits?: CallTraits,
): Call<'question', typeof TASK_ID_FIELD & F, A> {
  return { kind: 'question', fields: { ...TASK_ID_FIELD, ...fields }, answer, ...traits }
}

export function defineListCall<F extends FieldGuards, A>(fields: F, answer: A): Call<'listing', F, A> {
  return { kind: 'listing', fields, answer }
}

export function defineNodeCall<F extends FieldGuards, A>(
  fields: F,
  answer: A,
  traits?: CallTraits,
): Call<'node', F, A> {
  return { kind: 'node', fields, answer, ...traits }
}

export function answer<A>(): A {
  return undefined as A
}
