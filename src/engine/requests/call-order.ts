/**
 * Executes calls about the same task in arrival order. While a change waits for a disk read, later calls about its
 * tasks wait too. Only pending changes are tracked, so the usual cost is one check of an empty map.
 */

import { CarillonError, isCarillonError } from '../../errors.ts'
import type { Definition } from '../../model/task/definition.ts'
import { BusyOwnerError } from '../../model/wire/busy-owner-error.ts'
import { TaskUnavailableError } from '../../model/wire/task-unavailable-error.ts'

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

/** Returns the keys by which later calls must stay in order with the scheduling of this task. */
export function orderKeysOfTask(definition: Definition): string[] {
  const queue = fifoQueueOf(definition)
  // No other call can refer to a generated ID before the call returns.
  const keys = definition.isGenerated ? [] : [definition.id]
  return queue === undefined ? keys : [...keys, queue]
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
//   only within one round (engine/mesh/peers/client-order.ts).
// - For each range, the receiver remembers the latest round in which it rejected a change. It rejects all further calls
//   from that round or earlier ones.
//
// A rejection that only preserves order is not recorded, so it cannot cause more rejections. The state is one number
// per range and session. The cost is an occasional retry of an unrelated task in the same range.
//
// A rejection that the forwarder does not retry ends the round too, but only once the caller has received it. The owner
// executes the round's later calls, and stores the rejection with them (rejected-requests.ts).
//
// Some calls are rejected in every round, so the unrelated tasks would never get through. Such a call waits for the scan
// at startup, or its task needs a Raft majority. Its rejection therefore holds only its keys, which are its task IDs and
// FIFO queues. A batch that is rejected because of a held key holds its own keys too. After the scan, a later round
// forgets the keys.

/** Whether the forwarder resends a call after this rejection, to the same node or another. */
export function isRetryableRejection(rejection: unknown): boolean {
  return isCarillonError(rejection, 'NOT_OWNER') || isCarillonError(rejection, 'CLOSED')
}

/** Whether the inbox gives up on a deferred call after this rejection. */
export function isPermanentRejection({ code }: CarillonError): boolean {
  return code === 'INVALID' || code === 'CONFLICT' || code === 'UNSUPPORTED'
}

let sessionCount = 0

/** Tracks the rejected rounds of one session. */
export class RejectedRounds {
  readonly #session: SessionRounds = { number: sessionCount++, rejected: new Map(), heldKeys: new Map() }

  at(number: number, isResend = false): RetryRound {
    return new NumberedRound(this.#session, number, isResend)
  }
}

interface SessionRounds {
  /** Unique in this process. */
  readonly number: number
  /** For each range, the latest round in which a change was rejected. */
  readonly rejected: Map<number, RejectedRound>
  /** For each task ID and FIFO queue, the latest round that holds it. */
  readonly heldKeys: Map<string, HeldKey>
}

/**
 * Keeps calls in order across retries. A round is the series of calls that a sender made between two rejections. After
 * one change is rejected, the round's later calls to that range are rejected too.
 */
export interface RetryRound {
  /** Tells the round from all others, including those of other sessions. Undefined if calls are not forwarded. */
  readonly name: string | undefined
  /** True if an owner may have rejected this call before, without the caller's knowledge. */
  readonly isResend: boolean
  /**
   * Returns the error for a change, or undefined if it may execute. `rejection` is the node's own reason to reject it,
   * and ends the round if it is retryable.
   */
  checkChange(range: number, rejection: CarillonError | undefined): CarillonError | undefined
  /** Returns the error for a query, or undefined if it may execute. A query must not overtake a rejected change. */
  checkQuery(range: number, rejection: CarillonError | undefined): CarillonError | undefined
  /** Returns this round for a call about one task. Its checks also reject the call if the task's ID is held. */
  about(id: string): RetryRound
  readonly hasHeldKeys: boolean
  /** Rejects the round's later calls about this key. */
  hold(range: number, key: string, reason: CarillonError): void
  /** Returns the error for a call about this key, or undefined if the key is not held. */
  checkKey(key: string): CarillonError | undefined
  /** Forgets the keys of earlier rounds. Those rounds are rejected for the whole range instead, which costs one more retry. */
  releaseKeys(): void
}

/**
 * A round that enforces no call order, for sessions whose calls are not forwarded. It passes rejections through
 * unchanged.
 */
export const NO_RETRY_ROUND: RetryRound = {
  name: undefined,
  isResend: false,
  checkChange: (_, rejection) => rejection,
  checkQuery: (_, rejection) => rejection,
  about: () => NO_RETRY_ROUND,
  hasHeldKeys: false,
  hold: () => undefined,
  checkKey: () => undefined,
  releaseKeys: () => undefined,
}

interface RejectedRound {
  readonly number: number
  readonly reason: CarillonError
  /** The error for the round's later calls. They share it, because a bulk call may need thousands. */
  laterCallError?: CarillonError
}

interface HeldKey extends RejectedRound {
  readonly range: number
}

class NumberedRound implements RetryRound {
  readonly isResend: boolean
  readonly #session: SessionRounds
  readonly #number: number
  readonly #id: string | undefined

  constructor(session: SessionRounds, number: number, isResend: boolean, id?: string) {
    this.isResend = isResend
    this.#session = session
    this.#number = number
    this.#id = id
  }

  get name(): string {
    return `${this.#session.number} ${this.#number} `
  }

  about(id: string): RetryRound {
    return new NumberedRound(this.#session, this.#number, this.isResend, id)
  }

  get hasHeldKeys(): boolean {
    return this.#session.heldKeys.size > 0
  }

  hold(range: number, key: string, reason: CarillonError): void {
    if (this.checkKey(key) !== undefined) return
    // `releaseKeys` expects the keys of earlier rounds first.
    this.#session.heldKeys.delete(key)
    this.#session.heldKeys.set(key, { number: this.#number, reason, range })
  }

  checkKey(key: string): CarillonError | undefined {
    const held = this.hasHeldKeys ? this.#session.heldKeys.get(key) : undefined
    return held !== undefined && this.#number <= held.number ? held.reason : undefined
  }

  releaseKeys(): void {
    const { heldKeys, rejected } = this.#session
    for (const [key, held] of heldKeys) {
      if (held.number >= this.#number) return
      if (held.number > (rejected.get(held.range)?.number ?? -1)) rejected.set(held.range, held)
      heldKeys.delete(key)
    }
  }

  checkChange(range: number, rejection: CarillonError | undefined): CarillonError | undefined {
    if (rejection === undefined) return this.checkQuery(range, undefined)
    if (rejection instanceof TaskUnavailableError && this.#id !== undefined) {
      this.releaseKeys()
      this.hold(range, this.#id, rejection)
    } else if (isRetryableRejection(rejection) && this.#rejectionIn(range) === undefined)
      this.#session.rejected.set(range, { number: this.#number, reason: rejection })
    return rejection
  }

  checkQuery(range: number, rejection: CarillonError | undefined): CarillonError | undefined {
    if (rejection !== undefined) return rejection
    const earlier = this.#rejectionIn(range)
    if (earlier === undefined) return this.#id === undefined ? undefined : this.checkKey(this.#id)
    earlier.laterCallError ??= laterCallErrorOf(earlier.reason)
    return earlier.laterCallError
  }

  #rejectionIn(range: number): RejectedRound | undefined {
    const latest = this.#session.rejected.size === 0 ? undefined : this.#session.rejected.get(range)
    return latest !== undefined && this.#number <= latest.number ? latest : undefined
  }
}

function laterCallErrorOf(reason: CarillonError): CarillonError {
  const message = `The call must wait for an earlier call, which was rejected: ${reason.message}`
  return reason instanceof BusyOwnerError
    ? new BusyOwnerError(message)
    : new CarillonError('NOT_OWNER', message)
}
