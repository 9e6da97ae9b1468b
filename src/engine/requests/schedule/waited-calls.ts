/**
 * Orders the replacements of a task by the times of their calls, if the calls have waited for a scheduler. Such calls
 * arrive in the order in which their processes reconnect or defer them.
 *
 * The times come from the callers' clocks. A call that has not waited therefore always takes effect.
 */

import { type Definition, withRequest } from '../../../model/task/definition.ts'
import { isPlainTask } from '../../../model/wire/inbox-row.ts'

/** A relay resends no older call. */
const WINDOW_MS = 60_000
/** Further tasks are ordered by the arrival of their calls. */
const TASKS_MAX = 100_000

export class WaitedCalls {
  readonly #now: () => number
  /** When each deferred call was made, in epoch ms. */
  readonly #deferredAt = new WeakMap<Definition, number>()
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

  /** Dates a deferred call now, because an old request is rejected. The inbox flag must not be stored with its task. */
  admit(definition: Definition): Definition {
    if (!definition.isFromInbox || isPlainTask(definition)) return definition
    const now = this.#now()
    const admitted = withRequest(definition, { madeAt: Math.max(now, definition.madeAt), isFromInbox: false })
    this.#deferredAt.set(admitted, definition.madeAt)
    this.#forgetIfExpired()
    this.#remembersUntil = now + WINDOW_MS
    return admitted
  }

  isDeferred(definition: Definition): boolean {
    return this.#deferredAt.has(definition)
  }

  /** Whether the call has waited, and another caller's later call has already defined the task. */
  isSuperseded(definition: Definition): boolean {
    this.#forgetIfExpired()
    const latest = isReplacement(definition) ? this.#latestByTask.get(definition.id) : undefined
    if (latest === undefined || latest.caller === definition.caller) return false
    const hasWaited = this.isDeferred(definition) || definition.madeAt < this.#servingSince
    return hasWaited && this.#calledAt(definition) < latest.calledAt
  }

  executed(definition: Definition): void {
    if (!isReplacement(definition) || this.#now() > this.#remembersUntil) return
    const { id, caller } = definition
    if (this.#latestByTask.size < TASKS_MAX || this.#latestByTask.has(id))
      this.#latestByTask.set(id, { caller, calledAt: this.#calledAt(definition) })
  }

  #calledAt(definition: Definition): number {
    return this.#deferredAt.get(definition) ?? definition.madeAt
  }

  #forgetIfExpired(): void {
    if (this.#latestByTask.size > 0 && this.#now() > this.#remembersUntil) this.#latestByTask.clear()
  }
}

function isReplacement({ isGenerated, ifAbsent }: Definition): boolean {
  return !isGenerated && !ifAbsent
}
