/**
 * Makes a session's calls about tasks wait for a pass over the deferred calls. Any process may have deferred a call
 * without this engine's knowledge, so only a read of the inbox shows that no earlier call exists. The gate stays open on
 * a database where no process has had the `defer` option, except while the engine reconnects to the database.
 */

import { type CarillonError, isCarillonError } from '../../../errors.ts'
import { generatedAt } from '../../../lib/id-generator.ts'
import type { Definition } from '../../../model/task/definition.ts'
import { toTaskId } from '../../../model/task/ids/ids.ts'
import { isBulkHandler } from '../../../model/task/record-kind.ts'
import { type CallRequest, callDefinitionOf, isTaskRequest, type Method } from '../../../model/wire/calls.ts'
import { isPlainTask } from '../../../model/wire/inbox-row.ts'
import type { Timer } from '../../../ports/clock.ts'
import type { EngineContext } from '../../runs/context.ts'
import type { RequestRouter } from '../request-router.ts'
import type { WaitedCalls } from '../schedule/waited-calls.ts'
import type { Session, SessionHost } from '../session.ts'
import type { DeferredCalls } from './deferred-calls.ts'
import { orderKeysOf, reasonFor, reasonsOf } from './deferred-pass.ts'
import { isTransientPassError, TRANSIENT_STUCK_MS } from './passes.ts'

interface InboxGateParts extends Pick<EngineContext, 'store' | 'ownership' | 'clock'> {
  readonly router: SessionHost & Pick<RequestRouter, 'rejectChange'>
  readonly deferredCalls: DeferredCalls
  readonly waitedCalls: WaitedCalls
}

interface HeldCall {
  readonly session: Session
  /** The call's tasks. A call without tasks follows all earlier calls of its session. */
  readonly tasks: ReadonlyArray<Definition | { readonly id: string }>
  readonly route: () => void
  /** Called if an earlier deferred call about one of the tasks cannot be executed. */
  readonly onFailure: (error: CarillonError) => void
  /** How long the call waits for the engine to reconnect to the database. */
  readonly outageMs: number
  /** In monotonic ms. */
  readonly since: number
  /** A pass that began after the call's arrival. */
  pass: Promise<void>
  isBlocked?: true
}

/** The pause between passes while a call waits for an absent scheduler. */
const RETRY_MS = 100

const TASK_QUERIES: ReadonlySet<Method> = new Set([
  'task',
  'runs',
  'result',
  'end',
  'logs',
  'explain',
  'forecast',
  'retry-plan',
])

export class InboxGate implements SessionHost {
  readonly #parts: InboxGateParts
  /** In the order of arrival. */
  #held: HeldCall[] = []
  /** When each session began, by its caller's clock. */
  readonly #beganAt = new WeakMap<Session, number>()
  #latestPass: Promise<void> | undefined
  #retryTimer: Timer | undefined

  constructor(parts: InboxGateParts) {
    this.#parts = parts
  }

  schedule(session: Session, call: number, definitions: readonly Definition[], mark: number): void {
    const route = (): void => this.#parts.router.schedule(session, call, definitions, mark)
    this.#received(session, definitions)
    const reject = (error: CarillonError): void =>
      this.#parts.router.rejectChange(session, call, { method: 'schedule', definitions, mark }, error)
    if (this.#isAhead(session)) return this.#holdForReconnect(session, definitions, route, reject)
    if (!this.#applies(session) || this.#isUnreachable) return route()
    // A bulk operation reads the inbox itself, and must start even if the deferred calls are stuck.
    if (definitions.every(task => isPlainTask(task) || isBulkHandler(task.name))) return route()
    this.#hold(session, definitions, route, reject)
  }

  call(session: Session, call: number, request: CallRequest): void {
    const route = (): void => this.#parts.router.call(session, call, request)
    if (request.method === 'forget' && request.sessionAt !== undefined)
      this.#beganAt.set(session, request.sessionAt)
    if (request.method === 'cancel') this.#received(session, [request])
    const isAhead = this.#isAhead(session)
    if (!isAhead && !this.#applies(session)) return route()
    const tasks = isTaskRequest(request) ? [request] : []
    if (isTaskChange(request)) {
      const reject = (error: CarillonError): void =>
        this.#parts.router.rejectChange(session, call, request, error)
      if (isAhead) this.#holdForReconnect(session, tasks, route, reject)
      else this.#hold(session, tasks, route, reject)
    } else if (!this.#needsPass(request)) route()
    else if (TASK_QUERIES.has(request.method)) this.#holdQuery(session, call, tasks, route)
    else this.#hold(session, tasks, route, route)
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

  #received(session: Session, calls: ReadonlyArray<{ readonly madeAt: number }>): void {
    const beganAt = this.#beganAt.get(session)
    if (beganAt !== undefined) for (const call of calls) this.#parts.waitedCalls.received(call, beganAt)
  }

  /** Another node has read the inbox before it forwarded a call. No process defers a call while a standalone node runs. */
  #applies({ options }: Session): boolean {
    const { ownership, deferredCalls } = this.#parts
    const mayHaveRows = deferredCalls.blocksRuns || (deferredCalls.isInUse && ownership().isShared)
    return options.direct !== true && (mayHaveRows || this.#held.length > 0)
  }

  /** The engine then rejects new tasks. */
  get #isUnreachable(): boolean {
    return this.#parts.store.writesBlockedBy?.code === 'STORE_UNREACHABLE'
  }

  /** Returns true if another process may have reconnected to the database before this engine. */
  #isAhead(session: Session): boolean {
    return this.#isUnreachable && session.options.direct !== true && !isOwn(session)
  }

  #needsPass(request: CallRequest): boolean {
    if (request.method === 'forget' && request.receipt === 0) return false
    // These two must follow the held calls. The gateway client's pings forget call 0.
    if (request.method === 'close' || (request.method === 'forget' && request.call > 0))
      return this.#held.length > 0
    if (!TASK_QUERIES.has(request.method)) return false
    // Only a cancellation can change a task with a generated ID, and that cancellation also ends a wait for the result.
    if (request.method !== 'result' || generatedAt(request.id) === undefined) return true
    return this.#parts.store.lastGenerationOf(request.id) === undefined
  }

  /**
   * Other processes can reconnect before this engine, and defer calls. During an outage, a query therefore skips the pass
   * only if the engine's own process asks about a task in memory.
   */
  #holdQuery(session: Session, call: number, tasks: HeldCall['tasks'], route: () => void): void {
    const { store } = this.#parts
    const readsMemory = (): boolean =>
      isOwn(session) && tasks.every(({ id }) => store.inMemory(toTaskId(id)) !== undefined)
    if (this.#isUnreachable && readsMemory()) return route()
    const onFailure = (error: CarillonError): void =>
      error.code === 'STORE_UNREACHABLE' && !readsMemory() ? session.refuse(call, error) : route()
    this.#holdForReconnect(session, tasks, route, onFailure)
  }

  /** Like `#hold`, but the call outlasts a short outage. */
  #holdForReconnect(
    session: Session,
    tasks: HeldCall['tasks'],
    route: () => void,
    onFailure: HeldCall['onFailure'],
  ): void {
    const { store, clock } = this.#parts
    const held = this.#hold(session, tasks, route, onFailure, store.options.journal.fullPatienceMs)
    if (this.#isUnreachable) clock.setTimer(held.outageMs, () => this.#failIfUnreachable(held))
  }

  /** A pass can take longer to fail than a read may wait. */
  #failIfUnreachable(held: HeldCall): void {
    const index = this.#held.indexOf(held)
    if (index < 0 || !this.#isUnreachable || !held.session.isOpen) return
    this.#held.splice(index, 1)
    held.onFailure(this.#parts.store.writesBlockedBy as CarillonError)
    this.requestTurnEnd()
  }

  #hold(
    session: Session,
    tasks: HeldCall['tasks'],
    route: () => void,
    onFailure: HeldCall['onFailure'],
    outageMs = 0,
  ): HeldCall {
    const since = this.#parts.clock.monotonic()
    const held = { session, tasks, route, onFailure, outageMs, since, pass: this.#nextPass() }
    this.#held.push(held)
    return held
  }

  #nextPass(): Promise<void> {
    const pass = this.#parts.deferredCalls.passes.read()
    if (pass === this.#latestPass) return pass
    this.#latestPass = pass
    const release = (error?: unknown): void => this.#release(pass, error)
    pass.then(release, release).catch((error: unknown) => this.failed(error))
    return pass
  }

  /** Routes the calls that arrived before the pass began, except those that must follow a blocked call. */
  #release(pass: Promise<void>, error: unknown): void {
    // Any other error stops the engine.
    if (error !== undefined && !isCarillonError(error)) return
    const count = this.#held.findLastIndex(held => held.pass === pass) + 1
    const now = this.#parts.clock.monotonic()
    const reasons = reasonsOf(error)
    const waiting: HeldCall[] = []
    const waitingKeys = new Set<string>()
    for (const held of this.#held.slice(0, count)) {
      const { session, tasks, since } = held
      if (!session.isOpen) continue
      const keys = error === undefined && !this.#isUnreachable ? [] : tasks.flatMap(orderKeysOf)
      // The pass can succeed before the failed write has been repeated.
      const outage = held.outageMs > 0 && this.#isUnreachable ? this.#parts.store.writesBlockedBy : undefined
      const reason = (reasons === undefined ? error : reasonFor(keys, reasons)) ?? outage
      const follows =
        tasks.length === 0
          ? waiting.some(earlier => earlier.session === session)
          : keys.some(key => waitingKeys.has(key))
      if (follows || (reason !== undefined && now - since < waitMsOf(held, reason))) {
        held.isBlocked = true
        waiting.push(held)
        for (const key of keys) waitingKeys.add(key)
      } else if (reason === undefined) held.route()
      else held.onFailure(reason)
    }
    this.#held = [...waiting, ...this.#held.slice(count)]
    if (waiting.length > 0) this.#retryTimer ??= this.#parts.clock.setTimer(RETRY_MS, () => this.#retry())
    this.requestTurnEnd()
  }

  #retry(): void {
    this.#retryTimer = undefined
    this.#held = this.#held.filter(({ session }) => session.isOpen)
    for (const held of this.#held) if (held.isBlocked) held.pass = this.#nextPass()
  }
}

function isOwn({ options: { remote, isInstance, isHosted } }: Session): boolean {
  return isHosted === true || (remote !== true && isInstance !== true)
}

/** Returns how long the call waits behind a deferred call that has failed for this reason. */
function waitMsOf({ outageMs }: HeldCall, reason: CarillonError): number {
  if (reason.code === 'STORE_UNREACHABLE') return outageMs
  return isTransientPassError(reason) ? TRANSIENT_STUCK_MS : 0
}

/** The changes of a bulk operation have a precondition, and follow the operation's own pass. */
function isTaskChange(request: CallRequest): boolean {
  const isBulk = 'ifUnchanged' in request && request.ifUnchanged !== undefined
  return callDefinitionOf(request.method)?.kind === 'change' && request.method !== 'change-setting' && !isBulk
}
