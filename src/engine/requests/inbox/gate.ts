/**
 * Makes a session's calls about tasks wait for a pass over the deferred calls. Any process may have deferred a call
 * without this engine's knowledge, so only a read of the inbox shows that no earlier call exists.
 */

import { type CarillonError, isCarillonError } from '../../../errors.ts'
import { generatedAt } from '../../../lib/id-generator.ts'
import type { Definition } from '../../../model/task/definition.ts'
import { isBulkHandler } from '../../../model/task/record-kind.ts'
import { type CallRequest, callDefinitionOf, type Method } from '../../../model/wire/calls.ts'
import { isPlainTask } from '../../../model/wire/inbox-row.ts'
import type { EngineContext } from '../../runs/context.ts'
import type { Session, SessionHost } from '../session.ts'
import type { DeferredCalls } from './deferred-calls.ts'

interface InboxGateParts extends Pick<EngineContext, 'store' | 'ownership'> {
  readonly router: SessionHost
  readonly deferredCalls: DeferredCalls
}

const TASK_QUERIES: ReadonlySet<Method> = new Set([
  'task',
  'runs',
  'result',
  'end',
  'logs',
  'explain',
  'forecast',
])

export class InboxGate implements SessionHost {
  readonly #parts: InboxGateParts
  #heldCount = 0

  constructor(parts: InboxGateParts) {
    this.#parts = parts
  }

  schedule(session: Session, call: number, definitions: readonly Definition[], mark: number): void {
    const route = (): void => this.#parts.router.schedule(session, call, definitions, mark)
    // A bulk operation reads the inbox itself, and must start even if the deferred calls are stuck.
    const isIndependent = definitions.every(task => isPlainTask(task) || isBulkHandler(task.name))
    if (isIndependent || !this.#applies(session) || this.#isUnreachable) return route()
    this.#hold(session, route, error =>
      session.scheduled(call, new Array(definitions.length).fill(error), definitions.length, 0),
    )
  }

  call(session: Session, call: number, request: CallRequest): void {
    const route = (): void => this.#parts.router.call(session, call, request)
    if (!this.#applies(session)) route()
    else if (isTaskChange(request)) this.#hold(session, route, error => session.refuse(call, error))
    else if (this.#needsPass(request)) this.#hold(session, route, route)
    else route()
  }

  closed(session: Session, death?: string): void {
    this.#parts.router.closed(session, death)
  }

  received(): void {
    this.#parts.router.received()
  }

  requestTurnEnd(): void {
    this.#parts.router.requestTurnEnd()
  }

  failed(error: unknown): void {
    this.#parts.router.failed(error)
  }

  /** Another node has read the inbox before it forwarded a call. No process defers a call while a standalone node runs. */
  #applies({ options }: Session): boolean {
    const { ownership, deferredCalls } = this.#parts
    return (
      options.direct !== true && (ownership().isShared || deferredCalls.blocksRuns || this.#heldCount > 0)
    )
  }

  /** The engine then rejects new tasks, and answers queries from memory. */
  get #isUnreachable(): boolean {
    return this.#parts.store.writesBlockedBy?.code === 'STORE_UNREACHABLE'
  }

  #needsPass(request: CallRequest): boolean {
    // These two must follow the held calls. The relay's pings forget call 0.
    if (request.method === 'close' || (request.method === 'forget' && request.call > 0))
      return this.#heldCount > 0
    if (!TASK_QUERIES.has(request.method) || this.#isUnreachable) return false
    // Only a cancellation can change a task with a generated ID, and that cancellation also ends a wait for the result.
    if (request.method !== 'result' || generatedAt(request.id) === undefined) return true
    return this.#parts.store.lastGenerationOf(request.id) === undefined
  }

  /** Passes end in the order of their requests, so the held calls keep their order. */
  #hold(session: Session, route: () => void, onFailure: (error: CarillonError) => void): void {
    this.#heldCount++
    const release = (error?: unknown): void => {
      this.#heldCount--
      if (!session.isOpen) return
      // Calls must work throughout a rolling upgrade, although the deferred calls wait for its end.
      if (error === undefined || isCarillonError(error, 'OTHER_VERSION')) route()
      else if (isCarillonError(error)) onFailure(error)
      this.requestTurnEnd()
    }
    this.#parts.deferredCalls.passes
      .read()
      .then(release, release)
      .catch((error: unknown) => this.failed(error))
  }
}

/** The changes of a bulk operation have a precondition, and follow the operation's own pass. */
function isTaskChange(request: CallRequest): boolean {
  const isBulk = 'ifUnchanged' in request && request.ifUnchanged !== undefined
  return callDefinitionOf(request.method)?.kind === 'change' && request.method !== 'change-setting' && !isBulk
}
