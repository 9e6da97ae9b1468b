/**
 * Grants permits for single calls: limited steps, retries, `withLimit()` and runs whose cost is a function. The caller
 * reports when it begins and ends. If the caller disconnects, its permits are released and count as used. An
 * instance first gets time to claim them in a new session (client/held-permits.ts).
 */

import { CarillonError } from '../../errors.ts'
import { checkCost, unknownLimitError } from '../../model/task/controls/limits.ts'
import type { CallRequest } from '../../model/wire/calls.ts'
import type { Clock } from '../../ports/clock.ts'
import type { LimitClaim, Limits } from './limits.ts'
import type { Permit } from './permit.ts'

type BeforeStart = (start: () => void) => void

interface CallPermitsParts {
  readonly clock: Pick<Clock, 'setTimer'>
  readonly limits: Limits
  /** Stops blaming a waiting run for crashes. Returns the function to call before the run starts, if the run is a suspect. */
  readonly suspendBlame: (handler: string, handle: number) => BeforeStart | undefined
  readonly isStandalone: () => boolean
  readonly requestTurnEnd: () => void
}

interface PermitCall {
  readonly caller: object
  readonly request: CallRequest<'take-permit'>
  readonly resolve: () => void
  readonly reject: (error: unknown) => void
  readonly beforeStart: BeforeStart | undefined
  permit?: Permit
}

/** The calls that wait for the same limits, oldest first. */
interface CallQueue {
  readonly calls: Set<PermitCall>
  /** Set while the limit's name is unknown. */
  lookup?: { isOver: boolean } | undefined
}

/** How long a call waits for another node to announce an unknown limit, as after a restart. */
const ANNOUNCEMENT_WAIT_MS = 2000
/** How long the permits of a disconnected instance stay occupied. */
const RECLAIM_MS = 5000
const CALLS_PER_CALLER_MAX = 100_000

export class CallPermits {
  readonly #parts: CallPermitsParts
  readonly #callers = new Map<object, Map<number, PermitCall>>()
  readonly #queues = new Map<string, CallQueue>()

  constructor(parts: CallPermitsParts) {
    this.#parts = parts
  }

  /** Resolves when the caller holds the permit, or has given up. */
  take(caller: object, request: CallRequest<'take-permit'>): Promise<void> {
    if (this.#isPrepaid(request)) return Promise.resolve()
    this.end(caller, request.permit, 'ended')
    const calls = this.#callers.get(caller) ?? new Map<number, PermitCall>()
    if (calls.size >= CALLS_PER_CALLER_MAX)
      throw new CarillonError(
        'TOO_MANY',
        `${calls.size} calls of this process are waiting for limits. Await earlier calls first, or schedule tasks instead.`,
      )
    return new Promise((resolve, reject) => {
      const { handler = '', startsRun } = request
      const beforeStart = startsRun === undefined ? undefined : this.#parts.suspendBlame(handler, startsRun)
      const call = { caller, request, resolve, reject, beforeStart }
      const key = queueKeyOf(request)
      const queue = this.#queues.get(key) ?? { calls: new Set() }
      this.#callers.set(caller, calls.set(request.permit, call))
      this.#queues.set(key, queue)
      queue.calls.add(call)
    })
  }

  end(caller: object, id: number, state: CallRequest<'end-permit'>['state']): void {
    const calls = this.#callers.get(caller)
    const call = calls?.get(id)
    if (calls === undefined || call === undefined) return
    if (state === 'begun') return call.permit?.begin()
    calls.delete(id)
    this.#queues.get(queueKeyOf(call.request))?.calls.delete(call)
    call.permit?.release(state === 'ended')
    call.resolve()
  }

  /** True if the next engine must wait for callers to claim their permits. */
  get hasKeptPermits(): boolean {
    return [...this.#callers].some(([caller, calls]) => keepsPermits(caller) && calls.size > 0)
  }

  disconnected(caller: object): void {
    const calls = this.#callers.get(caller)
    for (const [id, { permit }] of calls ?? []) if (permit === undefined) this.end(caller, id, 'ended')
    if (keepsPermits(caller) && (calls?.size ?? 0) > 0)
      this.#parts.clock.setTimer(RECLAIM_MS, () => this.#releaseAll(caller))
    else this.#releaseAll(caller)
  }

  #releaseAll(caller: object): void {
    for (const id of this.#callers.get(caller)?.keys() ?? []) this.end(caller, id, 'ended')
    this.#callers.delete(caller)
  }

  /** Counts the calls that wait for the named limit. */
  waitingFor(name: string): number {
    let count = 0
    for (const { calls } of this.#queues.values()) {
      const [first] = calls
      if (first?.request.name === name) count += calls.size
    }
    return count
  }

  /** Grants the permits that are available. Call this at the end of a turn. */
  flush(): void {
    if (this.#queues.size === 0) return
    for (const [key, queue] of this.#queues) {
      for (const call of queue.calls) {
        try {
          if (!this.#grant(key, queue, call)) break
        } catch (error) {
          if (!(error instanceof CarillonError)) throw error
          call.reject(error)
          this.end(call.caller, call.request.permit, 'unused')
        }
      }
      if (queue.calls.size === 0) this.#queues.delete(key)
    }
  }

  #grant(key: string, queue: CallQueue, call: PermitCall): boolean {
    const { limits } = this.#parts
    const { name, handler, tenant = '' } = call.request
    if (name !== undefined && !this.#isKnown(name, queue)) return false
    if (name === undefined && handler !== undefined && limits.isPaused(handler, tenant)) return false
    const claims = this.#claimsOf(call.request)
    if (call.request.isHeld === true)
      call.permit = limits.takeOccupied(
        claims.filter(({ hasSlot }) => hasSlot),
        tenant,
      )
    else if (limits.admitClaims(key, claims, tenant, queue.calls.size) === 'yes') call.permit = limits.take()
    else return false
    queue.calls.delete(call)
    if (call.beforeStart === undefined) call.resolve()
    else call.beforeStart(call.resolve)
    return true
  }

  /** Returns false while the limit may still be announced. Throws INVALID after that. */
  #isKnown(name: string, queue: CallQueue): boolean {
    const { limits, clock, isStandalone, requestTurnEnd } = this.#parts
    if (limits.table.limits.has(name)) {
      queue.lookup = undefined
      return true
    }
    if (isStandalone() || queue.lookup?.isOver === true)
      throw unknownLimitError('limit', name, limits.table.limits.keys())
    if (queue.lookup !== undefined) return false
    const lookup = { isOver: false }
    queue.lookup = lookup
    clock.setTimer(ANNOUNCEMENT_WAIT_MS, () => {
      lookup.isOver = true
      requestTurnEnd()
    })
    return false
  }

  #claimsOf({ name, handler = '', costs = [], hasSlot }: CallRequest<'take-permit'>): LimitClaim[] {
    const { table } = this.#parts.limits
    const uses = table.usesOf(handler)
    const costOf = new Map(costs)
    // A run already holds a concurrency slot of its handler's limits. Waiting for a second slot could deadlock.
    if (name === undefined)
      return uses.map(use => ({
        name: use.name,
        cost: costOf.get(use.name) ?? use.cost ?? 1,
        hasSlot: false,
      }))
    const limit = table.limits.get(name)
    const cost = costOf.get(name) ?? 1
    // A rate that an operator has lowered must slow calls down, not fail them.
    if (limit !== undefined && limit.override === undefined && cost > 1) checkCost(cost, name, limit, 'cost')
    return [{ name, cost, hasSlot: hasSlot !== true && !uses.some(use => use.name === name) }]
  }

  /** Whether the tokens that started the caller's run cover the call. */
  #isPrepaid({ name, handler = '', costs, isPrepaid }: CallRequest<'take-permit'>): boolean {
    if (isPrepaid !== true) return false
    const use = this.#parts.limits.table.usesOf(handler).find(use => use.name === name)
    return name === undefined || (use !== undefined && (new Map(costs).get(name) ?? 1) <= (use.cost ?? 1))
  }
}

function keepsPermits(caller: { readonly keepsPermits?: boolean }): boolean {
  return caller.keepsPermits === true
}

/** A call that holds a concurrency slot must not queue behind calls that wait for a slot. */
function queueKeyOf(request: CallRequest<'take-permit'>): string {
  const { name = '', handler = '', tenant = '', hasSlot = false, isHeld = false } = request
  return `${name}/${handler}/${isHeld ? 'held' : hasSlot}/${tenant}`
}
