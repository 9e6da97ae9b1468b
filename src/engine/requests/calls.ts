/**
 * Routes each call to the component that handles it. Commands go to commands.ts, and calls that wait for a run go to
 * results.ts. The table in call-handlers.ts lists all other calls.
 */

import { CarillonError } from '../../errors.ts'
import { toTaskId } from '../../model/task/ids/ids.ts'
import { type CallRequest, callDefinitionOf, isTaskRequest } from '../../model/wire/calls.ts'
import { orderKeysOf } from './backup/restore.ts'
import { type CallHandlers, callHandlers, type TableMethod } from './call-handlers.ts'
import type { RetryRound } from './call-order.ts'
import type { CallServices, CallsParts } from './call-services.ts'
import { isCommand } from './commands.ts'
import type { Responder } from './results.ts'

export class Calls {
  readonly #parts: CallsParts
  readonly #services: CallServices
  readonly #handlers: CallHandlers

  constructor(parts: CallsParts, services: CallServices) {
    this.#parts = parts
    this.#services = services
    this.#handlers = callHandlers(parts, services)
  }

  /** Handles a call. The response may be sent after the promise resolves. A thrown error becomes the error response. */
  async handle(responder: Responder, call: number, request: CallRequest, given: RetryRound): Promise<void> {
    const { method } = request
    const kind = callDefinitionOf(method)?.kind
    if (kind === undefined)
      throw new CarillonError(
        'INVALID',
        `This node does not support the method "${method}". Check that it runs the same Carillon version as the caller.`,
        { field: 'method' },
      )
    const round = isTaskRequest(request) ? given.about(toTaskId(request.id)) : given
    if (method === 'result' || method === 'end')
      return this.#services.results.answer(responder, call, request.id, method === 'result', round)
    if (isCommand(request)) {
      const id = toTaskId(request.id)
      const inbox = this.#parts.inbox?.plainTasks
      const execute = () => this.#services.commands.execute(responder, call, request, round)
      const reject = (error: unknown): never => {
        this.#services.commands.recordRejection(request, round, error)
        throw error
      }
      return this.#parts.order.change(
        request.method === 'restore' ? orderKeysOf(request) : [{ id }],
        () =>
          (method === 'cancel' ? inbox?.waitToCancel(id) : inbox?.waitFor(id))?.then(execute, reject) ??
          execute(),
      )
    }
    if (isTaskRequest(request) && kind === 'question')
      return this.#queryTask(responder, call, request.id, round, () =>
        Promise.resolve(this.#invokeHandler(request, responder, round)),
      )
    const check = this.#parts.mesh()?.missingData.listRejection(request)
    const incomplete = check instanceof Promise ? await check : check
    if (incomplete !== undefined) throw incomplete
    const handle = this.#invokeHandler(request, responder, round)
    this.#answer(responder, call, handle instanceof Promise ? await handle : handle)
  }

  /** Commits any grouped completions first, so that a response does not show an outcome that a crash would undo. */
  #answer(responder: Responder, call: number, response: object): void {
    const { store, requestTurnEnd } = this.#parts
    if (!store.journal.isCommitPostponed) return responder.answer(call, response)
    store.afterSync(() => responder.answer(call, response))
    requestTurnEnd()
  }

  /** Ends the waits and releases the permits of a caller that has disconnected. */
  disconnected(caller: Responder): void {
    this.#services.results.forget(caller)
    this.#parts.callPermits.disconnected(caller)
  }

  #invokeHandler<M extends TableMethod>(
    request: CallRequest<M>,
    responder: Responder,
    round: RetryRound,
  ): object | Promise<object> {
    return this.#handlers[request.method](request, responder, round)
  }

  /**
   * Runs a query about a task. Only the owner has the current state, so ownership is checked before and after the read.
   */
  async #queryTask(
    responder: Responder,
    call: number,
    id: string,
    round: RetryRound,
    handle: () => Promise<object>,
  ): Promise<void> {
    assertOwner(this.#parts, id, round)
    // A query sees the caller's earlier changes, so it waits for their commit.
    const answered = await this.#parts.order.after(
      [{ id: toTaskId(id) }],
      () =>
        (
          this.#parts.store.whenCommitDecided(toTaskId(id)) ??
          this.#parts.inbox?.plainTasks.waitFor(toTaskId(id))
        )?.then(handle) ?? handle(),
    )
    assertOwner(this.#parts, id, round)
    this.#answer(responder, call, answered)
  }
}

/** Throws unless this node owns the task's range. */
export function assertOwner(parts: CallsParts, id: string, round: RetryRound): void {
  const { store, ownership } = parts
  if (!ownership().isShared) return
  const range = store.rangeOf(toTaskId(id))
  const rejection = round.checkQuery(range, ownership().rejection(range))
  if (rejection !== undefined) throw rejection
}
