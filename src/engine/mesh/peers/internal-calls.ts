/** Lets the engine make API calls itself. They are routed to the task's owner like a client's calls. */

import { CarillonError, isCarillonError } from '../../../errors.ts'
import { hexOf } from '../../../lib/bytes.ts'
import { CALLER_BYTES } from '../../../model/task/definition.ts'
import type {
  CallAnswers,
  CallFields,
  CallRequest,
  ChangeRequest,
  MethodOf,
  TaskRequest,
} from '../../../model/wire/calls.ts'
import type { Random } from '../../../ports/random.ts'
import type { Client, RequestRouter } from '../../requests/request-router.ts'
import type { Responder } from '../../requests/results.ts'

interface InternalCallsPorts {
  readonly random: Random
  /** Returns the time in epoch ms. */
  readonly now: () => number
}

interface Asked {
  readonly resolve: (answer: never) => void
  readonly reject: (error: unknown) => void
}

export class InternalCalls implements Client, Responder {
  readonly #ports: InternalCallsPorts
  readonly #router: RequestRouter
  readonly #asked = new Map<number, Asked>()
  /** The caller ID. It is generated lazily, so a node that makes no changes consumes no random bytes. */
  #caller: string | undefined
  #call = 0

  constructor(ports: InternalCallsPorts, router: RequestRouter) {
    this.#ports = ports
    this.#router = router
  }

  ask<M extends TaskRequest['method']>(request: CallRequest<M> & TaskRequest): Promise<CallAnswers[M]> {
    const call = ++this.#call
    return new Promise<CallAnswers[M]>((resolve, reject) => {
      this.#asked.set(call, { resolve, reject })
      this.#router.ownCall(this, call, request)
    })
  }

  /** Sends a change with a request ID, so that retries are deduplicated. */
  change<M extends MethodOf<'change'>>(
    request: CallFields<M> & { readonly method: M },
  ): Promise<CallAnswers[M]> {
    this.#caller ??= hexOf(this.#ports.random.bytes(CALLER_BYTES))
    const stamp: ChangeRequest = { caller: this.#caller, n: this.#call, madeAt: this.#ports.now() }
    return this.ask<M>({ ...stamp, ...request } as never)
  }

  answer(call: number, answer: object): void {
    this.#take(call)?.resolve(answer as never)
  }

  answerText(call: number, json: string): void {
    this.answer(call, JSON.parse(json) as object)
  }

  refuse(call: number, error: unknown): void {
    this.#take(call)?.reject(
      isCarillonError(error) ? error : new CarillonError('ENGINE_STOPPED', String(error)),
    )
  }

  scheduled(): void {}

  #take(call: number): Asked | undefined {
    const asked = this.#asked.get(call)
    this.#asked.delete(call)
    return asked
  }
}
