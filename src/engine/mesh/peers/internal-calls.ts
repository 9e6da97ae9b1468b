/** Lets the engine make API calls itself. They are routed to the task's owner like a client's calls. */

import { CarillonError, isCarillonError } from '../../../errors.ts'
import { hexOf } from '../../../lib/bytes.ts'
import { CALLER_BYTES } from '../../../model/task/definition.ts'
import type {
  CallFields,
  CallRequest,
  CallResponses,
  ChangeRequest,
  MethodOf,
  TaskRequest,
} from '../../../model/wire/calls.ts'
import type { PeerMethod } from '../../../model/wire/responses.ts'
import type { Random } from '../../../ports/random.ts'
import type { Client, RequestRouter } from '../../requests/request-router.ts'
import type { Responder } from '../../requests/results.ts'
import { decodeResponse } from './ask.ts'

interface InternalCallsPorts {
  readonly random: Random
  /** Returns the time in epoch ms. */
  readonly now: () => number
}

interface PendingCall {
  readonly method: PeerMethod
  readonly resolve: (answer: never) => void
  readonly reject: (error: unknown) => void
}

export class InternalCalls implements Client, Responder {
  readonly #ports: InternalCallsPorts
  readonly #router: RequestRouter
  readonly #pending = new Map<number, PendingCall>()
  /** The caller ID. It is generated lazily, so a node that makes no changes consumes no random bytes. */
  #caller: string | undefined
  #call = 0

  constructor(ports: InternalCallsPorts, router: RequestRouter) {
    this.#ports = ports
    this.#router = router
  }

  ask<M extends TaskRequest['method'] & PeerMethod>(
    request: CallRequest<M> & TaskRequest,
  ): Promise<CallResponses[M]> {
    const call = ++this.#call
    return new Promise<CallResponses[M]>((resolve, reject) => {
      this.#pending.set(call, { method: request.method as M, resolve, reject })
      this.#router.internalCall(this, call, request)
    })
  }

  /** Sends a change with a request ID, so that retries are deduplicated. */
  change<M extends MethodOf<'change'> & PeerMethod>(
    request: CallFields<M> & { readonly method: M },
  ): Promise<CallResponses[M]> {
    this.#caller ??= hexOf(this.#ports.random.bytes(CALLER_BYTES))
    const stamp: ChangeRequest = { caller: this.#caller, n: this.#call, madeAt: this.#ports.now() }
    return this.ask<M>({ ...stamp, ...request } as never)
  }

  answer(call: number, answer: object): void {
    this.#take(call)?.resolve(answer as never)
  }

  answerText(call: number, json: string): void {
    const pending = this.#take(call)
    if (pending === undefined) return
    const response = decodeResponse(undefined, pending.method, json)
    if (response instanceof CarillonError) pending.reject(response)
    else pending.resolve(response as never)
  }

  refuse(call: number, error: unknown): void {
    this.#take(call)?.reject(
      isCarillonError(error) ? error : new CarillonError('ENGINE_STOPPED', String(error)),
    )
  }

  scheduled(): void {}

  #take(call: number): PendingCall | undefined {
    const pending = this.#pending.get(call)
    this.#pending.delete(call)
    return pending
  }
}
