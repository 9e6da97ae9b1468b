/**
 * Executes calls about the same task in arrival order. While a change waits for a disk read, later calls about its
 * tasks wait too. Only pending changes are tracked, so the usual cost is one check of an empty map.
 */

import { CarillonError, isCarillonError } from '../../errors.ts'
import type { Definition } from '../../model/task/definition.ts'
import { BusyOwnerError } from '../../model/wire/busy-owner-error.ts'

type TaskRef = { readonly id: string }

/**
 * Returns the key that orders the creations of an `inOrder` task's queue, or undefined for any other task. A large list arrives in
 * several requests, which must not overtake each other. No task ID has this form.
 */
export function fifoQueueOf({
  policy,
  name,
  tenant = '',
}: Pick<Definition, 'policy' | 'name' | 'tenant'>): string | undefined {
  return policy.inOrder === true ? `${name}\0${tenant}` : undefined
}

export class TaskCallSequencer {
  /** The latest pending change, by task ID. */
  readonly #lastChangeByTask = new Map<string, Promise<unknown>>()

  /** Executes a change after the pending changes to the same tasks, or synchronously if there are none. */
  change<T>(tasks: readonly TaskRef[], execute: () => T | Promise<T>): T | Promise<T> {
    const result = this.after(tasks, execute)
    if (!(result instanceof Promise)) return result
    const cleanUp = (): void => {
      for (const { id } of tasks)
        if (this.#lastChangeByTask.get(id) === result) this.#lastChangeByTask.delete(id)
    }
    for (const { id } of tasks) this.#lastChangeByTask.set(id, result)
    result.then(cleanUp, cleanUp)
    return result
  }

  get isIdle(): boolean {
    return this.#lastChangeByTask.size === 0
  }

  /** Whether any of the tasks has a pending change. */
  hasPendingChange(tasks: readonly TaskRef[]): boolean {
    return this.#lastChangeByTask.size > 0 && tasks.some(({ id }) => this.#lastChangeByTask.has(id))
  }

  /** Runs `action` after the pending changes to the tasks, without blocking later calls. */
  after<T>(tasks: readonly TaskRef[], action: () => T | Promise<T>): T | Promise<T> {
    if (this.#lastChangeByTask.size === 0) return action()
    const before = new Set<Promise<unknown>>()
    for (const { id } of tasks) {
      const last = this.#lastChangeByTask.get(id)
      if (last !== undefined) before.add(last)
    }
    // Errors of earlier changes are reported to their own callers.
    return before.size === 0 ? action() : Promise.allSettled(before).then(action)
  }
}

// --- Rounds: preserving order across rejections
//
// A client may have two changes to a task in flight. If a node rejects the first with NOT_OWNER or CLOSED, the second
// must not overtake the retry, even if the node could execute it by then. Each call therefore carries a round number.
//
// - The sender (engine/mesh/peers/forwarder.ts) starts a new round after a rejection. It pipelines changes to a task
//   only within one round (engine/mesh/peers/forwarded-calls.ts).
// - For each range, the receiver remembers the latest round in which it rejected a change. It rejects all further calls
//   from that round or earlier ones.
//
// A rejection that only preserves order is not recorded, so it cannot cause more rejections. The state is one number
// per range and session. The cost is an occasional retry of an unrelated task in the same range.

/** Whether the forwarder resends a call after this rejection, to the same node or another. */
export function isRetryableRejection(rejection: unknown): boolean {
  return isCarillonError(rejection, 'NOT_OWNER') || isCarillonError(rejection, 'CLOSED')
}

/** Tracks the rejected rounds of one session. */
export class RejectedRounds {
  /** For each range, the latest round in which a change was rejected. */
  readonly #rejectedRounds = new Map<number, RejectedRound>()

  at(number: number): RetryRound {
    return new NumberedRound(this.#rejectedRounds, number)
  }
}

/**
 * Keeps calls in order across retries. A round is the series of calls that a sender made between two rejections. After
 * one change is rejected, the round's later calls to that range are rejected too.
 */
export interface RetryRound {
  /**
   * Returns the error for a change, or undefined if it may execute. `rejection` is the node's own reason to reject it,
   * and ends the round if it is retryable.
   */
  checkChange(range: number, rejection: CarillonError | undefined): CarillonError | undefined
  /** Returns the error for a query, or undefined if it may execute. A query must not overtake a rejected change. */
  checkQuery(range: number, rejection: CarillonError | undefined): CarillonError | undefined
}

/**
 * A round that enforces no call order, for sessions whose calls are not forwarded. It passes rejections through
 * unchanged.
 */
export const NO_RETRY_ROUND: RetryRound = {
  checkChange: (_, rejection) => rejection,
  checkQuery: (_, rejection) => rejection,
}

interface RejectedRound {
  readonly number: number
  readonly reason: CarillonError
  /** The error for the round's later calls. They share it, because a bulk call may need thousands. */
  laterCallError?: CarillonError
}

class NumberedRound implements RetryRound {
  readonly #rejectedRounds: Map<number, RejectedRound>
  readonly #number: number

  constructor(rejectedRounds: Map<number, RejectedRound>, number: number) {
    this.#rejectedRounds = rejectedRounds
    this.#number = number
  }

  checkChange(range: number, rejection: CarillonError | undefined): CarillonError | undefined {
    if (rejection === undefined) return this.checkQuery(range, undefined)
    if (isRetryableRejection(rejection) && this.#rejectionIn(range) === undefined)
      this.#rejectedRounds.set(range, { number: this.#number, reason: rejection })
    return rejection
  }

  checkQuery(range: number, rejection: CarillonError | undefined): CarillonError | undefined {
    const earlier = rejection === undefined ? this.#rejectionIn(range) : undefined
    if (earlier === undefined) return rejection
    earlier.laterCallError ??= laterCallErrorOf(earlier.reason)
    return earlier.laterCallError
  }

  #rejectionIn(range: number): RejectedRound | undefined {
    const latest = this.#rejectedRounds.size === 0 ? undefined : this.#rejectedRounds.get(range)
    return latest !== undefined && this.#number <= latest.number ? latest : undefined
  }
}

function laterCallErrorOf(reason: CarillonError): CarillonError {
  const message = `The call must wait for an earlier call, which was rejected: ${reason.message}`
  return reason instanceof BusyOwnerError
    ? new BusyOwnerError(message)
    : new CarillonError('NOT_OWNER', message)
}
