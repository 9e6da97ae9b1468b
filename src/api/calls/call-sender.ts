/** Sends one API call to the engine, after waiting for mesh readiness and for earlier calls on the same task. */

import type { TaskCallSequencer } from '../../engine/requests/call-order.ts'
import { isCarillonError } from '../../errors.ts'
import { requestIdMethod } from '../../model/task/compatibility-codec.ts'
import { checkId } from '../../model/task/options/validate.ts'
import {
  CALLS,
  type CallFields,
  type CallRequest,
  type CallResponses,
  type MethodOf,
} from '../../model/wire/calls.ts'
import { AUTO_KEY_PREFIX, NEVER_DEFERRED } from '../contracts/constants.ts'
import { Outboxes } from '../scheduling/outboxes.ts'
import type { CallOptions, ChangeOptions } from '../types.ts'
import { checkedCallOptions } from './call-options.ts'
import type { EngineCalls } from './calls.ts'
import type { ReadinessGate } from './readiness.ts'
import { checkedChangeOptions, hashRequestId } from './request-ids.ts'

const CALL_OPTIONS = ['signal'] as const

export class CallSender {
  readonly outboxes = new Outboxes()
  readonly #engineCalls: EngineCalls
  readonly #readinessGate: ReadinessGate
  /** Makes a change wait for an earlier `schedule()` of the same task that is still querying the mesh. */
  readonly #perTaskCallOrder: TaskCallSequencer
  readonly #defers: boolean

  constructor(engineCalls: EngineCalls, readyWait: ReadinessGate, order: TaskCallSequencer, defers = false) {
    this.#defers = defers
    this.#engineCalls = engineCalls
    this.#readinessGate = readyWait
    this.#perTaskCallOrder = order
  }

  /** Sends a call that changes no task. Calls that read tasks wait until the mesh is ready. Throws INVALID. */
  query<M extends MethodOf<'question' | 'listing' | 'node'>>(
    method: M,
    fields: CallFields<M>,
    options: CallOptions | undefined,
  ): Promise<CallResponses[M]> {
    const { signal } = checkedCallOptions(options, CALL_OPTIONS)
    const { kind } = CALLS[method]
    if (kind === 'question') checkId((fields as { id?: unknown }).id)
    const query = (): Promise<CallResponses[M]> =>
      this.#engineCalls.call<M>({ method, ...fields } as CallRequest<M>, signal)
    if (kind === 'node') return query()
    const send = (): Promise<CallResponses[M]> => this.#readinessGate.runWhenReady(query, 1, signal)
    // A query follows a cancellation that waits for the outbox. A lookup for `schedule()` is already in line.
    if (kind !== 'question' || !this.outboxes.hasRelay || 'isBestEffort' in fields) return send()
    return Promise.resolve(this.#perTaskCallOrder.after([fields as unknown as { id: string }], send))
  }

  /** Returns an ID by which a node recognizes a call that is sent again after a lost response. */
  newRequestId(): string {
    return this.#engineCalls.mintId()
  }

  /** Sends a call that any mesh member can answer, even before the mesh is ready. */
  async queryMember<M extends MethodOf<'node'>>(
    method: M,
    fields: CallFields<M>,
    options: CallOptions | undefined,
  ): Promise<CallResponses[M]> {
    try {
      return await this.query(method, fields, options)
    } catch (error) {
      if (!isCarillonError(error, 'NOT_OWNER')) throw error
      await this.#readinessGate.readyForCall(options?.signal)
      return this.query(method, fields, options)
    }
  }

  /**
   * Sends a call that changes a task, once the mesh is ready. With `isAtHead`, the call is already first in the order of
   * its task's calls, and must not wait for itself. Throws INVALID.
   */
  change<M extends MethodOf<'change'>>(
    method: M,
    { id, ...fields }: CallFields<M> & { readonly id: string },
    options: ChangeOptions | undefined,
    isAtHead = false,
  ): Promise<CallResponses[M]> {
    const { signal, requestId } = checkedChangeOptions(options)
    checkId(id)
    const request =
      requestId === undefined ? undefined : hashRequestId(requestId, requestIdMethod(method, fields), [id])
    const isAutoKey = requestId === undefined || requestId.startsWith(AUTO_KEY_PREFIX)
    // A bulk operation's cancellation has a precondition, and is about a task that exists.
    const isCancel = method === 'cancel' && !('ifUnchanged' in fields)
    const mayDefer = this.#defers && isCancel && !(NEVER_DEFERRED in (options ?? {}))
    const change = (): Promise<CallResponses[M]> =>
      this.#engineCalls.change(method, id, signal, fields, request, isAutoKey, mayDefer)
    const send = (): Promise<CallResponses[M]> =>
      this.#readinessGate.admits(mayDefer) ? change() : this.#readinessGate.runWhenReady(change, 1, signal)
    if (isAtHead) return send()
    if (!isCancel || !this.outboxes.mayHave(id))
      return Promise.resolve(this.#perTaskCallOrder.after([{ id }], send))
    return Promise.resolve(
      this.#perTaskCallOrder.change([{ id }], () => this.outboxes.afterCatchUp(send, signal)),
    )
  }
}
