/** Sends one API call to the engine, after waiting for mesh readiness and for earlier calls on the same task. */

import type { TaskOrder } from '../engine/requests/call-order.ts'
import { CarillonError, isCarillonError } from '../errors.ts'
import { wireMethod } from '../model/task/compatibility-codec.ts'
import { checkId } from '../model/task/options/validate.ts'
import {
  CALLS,
  type CallAnswers,
  type CallFields,
  type CallRequest,
  type MethodOf,
} from '../model/wire/calls.ts'
import { optionsOf } from './call-options.ts'
import type { EngineCalls } from './calls.ts'
import { MADE_KEY } from './contracts/constants.ts'
import type { ReadyWait } from './readiness.ts'
import { changeOf, requestOf } from './request-ids.ts'
import type { CallOptions, ChangeOptions } from './types.ts'

const CALL = ['signal'] as const

export class CallSender {
  readonly #engineCalls: EngineCalls
  readonly #readyWait: ReadyWait
  /** Makes a change wait for an earlier `schedule()` of the same task that is still querying the mesh. */
  readonly #order: TaskOrder

  constructor(engineCalls: EngineCalls, readyWait: ReadyWait, order: TaskOrder) {
    this.#engineCalls = engineCalls
    this.#readyWait = readyWait
    this.#order = order
  }

  /** Sends a call that changes no task. Calls that read tasks wait until the mesh is ready. Throws INVALID. */
  ask<M extends MethodOf<'question' | 'listing' | 'node'>>(
    method: M,
    fields: CallFields<M>,
    options: CallOptions | undefined,
  ): Promise<CallAnswers[M]> {
    const { signal } = optionsOf(options, CALL)
    const { kind } = CALLS[method]
    if (kind === 'question') checkId((fields as { id?: unknown }).id)
    const ask = (): Promise<CallAnswers[M]> =>
      this.#engineCalls.call<M>({ method, ...fields } as CallRequest<M>, signal)
    return kind === 'node' ? ask() : this.#readyWait.pass(ask, 1, signal)
  }

  /** Sends a call that any mesh member can answer, even before the mesh is ready. */
  async askMember<M extends MethodOf<'node'>>(
    method: M,
    fields: CallFields<M>,
    options: CallOptions | undefined,
  ): Promise<CallAnswers[M]> {
    try {
      return await this.ask(method, fields, options)
    } catch (error) {
      if (!isCarillonError(error, 'NOT_OWNER')) throw error
      await this.#readyWait.ready(options?.signal)
      return this.ask(method, fields, options)
    }
  }

  /** Sends a call that changes a task, once the mesh is ready. Throws INVALID. */
  change<M extends MethodOf<'change'>>(
    method: M,
    { id, ...fields }: CallFields<M> & { readonly id: string },
    options: ChangeOptions | undefined,
  ): Promise<CallAnswers[M]> {
    const { signal, requestId } = changeOf(options)
    checkId(id)
    const request =
      requestId === undefined ? undefined : requestOf(requestId, wireMethod(method, fields), [id])
    const isMade = requestId === undefined || requestId.startsWith(MADE_KEY)
    const change = (): Promise<CallAnswers[M]> =>
      this.#engineCalls.change(method, id, signal, fields, request, isMade)
    return Promise.resolve(this.#order.after([{ id }], () => this.#readyWait.pass(change, 1, signal)))
  }
}

/**
 * Explains the "unknown method" error that a 0.3.0 node returns for backup calls. A client cannot check the node's
 * capabilities in advance.
 */
export function rethrowBackupError(error: unknown): never {
  if (!isCarillonError(error, 'INVALID') || error.field !== 'method') throw error
  const why =
    'A node in the mesh runs a Carillon version that does not support consistent backups. Upgrade all nodes first.'
  throw new CarillonError('CONFLICT', why, { cause: error })
}
