/**
 * Orders the replacements and cancellations of a task by the times of their calls, if the calls have waited for a
 * scheduler. Such calls arrive in the order in which their processes reconnect or defer them.
 *
 * The times come from the callers' clocks. A call that has not waited therefore always takes effect.
 */

import { Definition, withRequest } from '../../../model/task/definition.ts'
import type { CallRequest } from '../../../model/wire/calls.ts'
import { isPlainTask } from '../../../model/wire/inbox-row.ts'

type Call = Definition | CallRequest<'cancel'>

/** A relay resends no older call. */
const WINDOW_MS = 60_000
/** Further tasks are ordered by the arrival of their calls. */
const TASKS_MAX = 100_000

export class WaitedCalls {
  readonly #now: () => number
  /** When each deferred task was scheduled, in epoch ms. */
  readonly #deferredAt = new WeakMap<Definition, number>()
  readonly #fresh = new WeakSet<object>()
  readonly #latestByTask = new Map<string, { readonly caller: string; readonly calledAt: number }>()
  #servingSince = Number.NEGATIVE_INFINITY
  /** The executed calls are remembered until this time. */
  #remembersUntil = Number.NEGATIVE_INFINITY

  constructor(now: () => number) {
    this.#now = now
  }

  /** Called when an engine on a database begins to accept calls. */
  start(): void {
    this.#servingSince = this.#now()
    this.#remembersUntil = this.#servingSince + WINDOW_MS
  }

  /** Records that the call was made during a session with this engine, whatever its caller's clock says. */
  markFresh(call: { readonly madeAt: number }): void {
    if (call.madeAt < this.#servingSince) this.#fresh.add(call)
  }

  /** Dates a deferred call now, because an old request is rejected. The inbox flag must not be stored with its task. */
  admit(definition: Definition): Definition {
    if (!definition.isFromInbox || isPlainTask(definition)) return definition
    const madeAt = Math.max(this.#now(), definition.madeAt)
    const admitted = withRequest(definition, { madeAt, isFromInbox: false })
    this.#deferredAt.set(admitted, definition.madeAt)
    return admitted
  }

  isDeferred(call: Call): boolean {
    return this.#deferredTimeOf(call) !== undefined
  }

  /** Whether the call has waited, and another caller's later call has already defined or cancelled the task. */
  isSuperseded(call: Call): boolean {
    if (this.#latestByTask.size === 0) return false
    if (this.#now() > this.#remembersUntil) this.#latestByTask.clear()
    const latest = isOrdered(call) ? this.#latestByTask.get(call.id) : undefined
    if (latest === undefined || latest.caller === call.caller) return false
    const hasWaited = this.isDeferred(call) || (call.madeAt < this.#servingSince && !this.#fresh.has(call))
    return hasWaited && this.#calledAt(call) < latest.calledAt
  }

  executed(call: Call): void {
    if (!isOrdered(call)) return
    const now = this.#now()
    if (this.isDeferred(call)) this.#remembersUntil = now + WINDOW_MS
    const { id, caller } = call
    if (now <= this.#remembersUntil && (this.#latestByTask.size < TASKS_MAX || this.#latestByTask.has(id)))
      this.#latestByTask.set(id, { caller, calledAt: this.#calledAt(call) })
  }

  #deferredTimeOf(call: Call): number | undefined {
    return call instanceof Definition ? this.#deferredAt.get(call) : call.deferredAt
  }

  #calledAt(call: Call): number {
    return this.#deferredTimeOf(call) ?? call.madeAt
  }
}

/** A bulk operation's cancellation has a precondition instead. */
function isOrdered(call: Call): boolean {
  return call instanceof Definition ? !call.isGenerated && !call.ifAbsent : call.ifUnchanged === undefined
}
