/**
 * Orders the replacements and cancellations of a task by the times of their calls, if the calls have waited for a
 * scheduler. Such calls arrive in the order in which their processes reconnect or defer them.
 *
 * The times come from the callers' clocks. A call that has not waited therefore always takes effect.
 */

import { RecentValues } from '../../../lib/collections/recent-values.ts'
import { Definition, withRequest } from '../../../model/task/definition.ts'
import type { CallRequest } from '../../../model/wire/calls.ts'
import { isPlainTask } from '../../../model/wire/inbox-row.ts'
import type { Command } from '../actions/command-parts.ts'

type Call = Definition | CallRequest<'cancel'>
type AnyCall = Definition | CallRequest<Command>

interface LatestCall {
  readonly caller: string
  readonly n: number
  /** In epoch ms. */
  readonly calledAt: number
}

/** A gateway client resends no older call. */
const WINDOW_MS = 60_000
/** Further tasks are ordered by the arrival of their calls. */
const TASKS_MAX = 100_000

export class WaitedCalls {
  readonly #now: () => number
  /** When each deferred task was scheduled, in epoch ms. */
  #deferredAt: WeakMap<Definition, number> | undefined
  readonly #fresh = new WeakSet<object>()
  readonly #latestByTask: RecentValues<LatestCall>
  #servingSince = Number.NEGATIVE_INFINITY
  /** A call that is executed after this time cannot overtake a waiting call. */
  #remembersUntil = Number.NEGATIVE_INFINITY

  constructor(now: () => number) {
    this.#now = now
    this.#latestByTask = new RecentValues(now, WINDOW_MS, TASKS_MAX)
  }

  /** Called when an engine on a database begins to accept calls. */
  start(): void {
    this.#servingSince = this.#now()
    this.#remembersUntil = this.#servingSince + WINDOW_MS
  }

  /** A call has not waited if it was made after its session began. `sessionAt` is that time by the caller's clock. */
  received(call: { readonly madeAt: number }, sessionAt: number): void {
    if (call.madeAt < this.#servingSince && call.madeAt >= sessionAt) this.#fresh.add(call)
  }

  /** Dates a deferred call now, because an old request is rejected. The inbox flag must not be stored with its task. */
  admit(definition: Definition): Definition {
    if (!definition.isFromInbox || isPlainTask(definition)) return definition
    const madeAt = Math.max(this.#now(), definition.madeAt)
    const admitted = withRequest(definition, { madeAt, isFromInbox: false })
    this.#deferredAt ??= new WeakMap()
    this.#deferredAt.set(admitted, definition.madeAt)
    return admitted
  }

  isDeferred(call: AnyCall): boolean {
    return this.#deferredTimeOf(call) !== undefined
  }

  /** Whether the call has waited, and a later call has already defined or cancelled the task. */
  isSuperseded(call: Call): boolean {
    if (this.#latestByTask.isEmpty) return false
    const latest = this.#latestByTask.get(call.id)
    if (latest?.caller === call.caller) return this.isDeferred(call) && numberOf(call) < latest.n
    if (latest === undefined || !isOrdered(call)) return false
    const hasWaited = this.isDeferred(call) || (call.madeAt < this.#servingSince && !this.#fresh.has(call))
    return hasWaited && this.calledAt(call) < latest.calledAt
  }

  /** A call without effect supersedes only its own caller's earlier calls. */
  executed(call: Call, hasEffect = true): void {
    if (!isOrdered(call)) return
    const now = this.#now()
    if (this.isDeferred(call)) this.#remembersUntil = now + WINDOW_MS
    const { id, caller } = call
    const latest = this.#latestByTask.get(id)
    if (now > this.#remembersUntil && latest === undefined) return
    const calledAt = hasEffect ? this.calledAt(call) : (latest?.calledAt ?? Number.NEGATIVE_INFINITY)
    this.#latestByTask.set(id, { caller, n: numberOf(call), calledAt })
  }

  /** Returns when the user made the call, in epoch ms. */
  calledAt(call: AnyCall): number {
    return this.#deferredTimeOf(call) ?? call.madeAt
  }

  #deferredTimeOf(call: AnyCall): number | undefined {
    if (call instanceof Definition) return this.#deferredAt?.get(call)
    return call.method === 'cancel' ? call.deferredAt : undefined
  }
}

export function numberOf(call: AnyCall): number {
  return call instanceof Definition ? call.requestNumber : call.n
}

/** A bulk operation's cancellation has a precondition instead. */
function isOrdered(call: Call): boolean {
  return call instanceof Definition ? !call.isGenerated && !call.ifAbsent : call.ifUnchanged === undefined
}
