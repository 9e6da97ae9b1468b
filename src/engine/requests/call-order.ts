/**
 * Task order: calls about one task are carried out in the order in which they came. One that has to read the disk first is
 * under way until it is carried out; what comes about its tasks meanwhile waits for it. There is an entry only for tasks of
 * which something is under way, so in the usual case this costs a look into an empty map.
 */

import { CarillonError, isCarillonError } from '../../errors.ts'

/** Something with the id of its task. */
type OfTask = { readonly id: string }

export class TaskOrder {
  /** By task: the last of what is under way. */
  readonly #last = new Map<string, Promise<unknown>>()

  /** Carries out what changes these tasks, at once if it can be. */
  change<T>(tasks: readonly OfTask[], carryOut: () => T | Promise<T>): T | Promise<T> {
    const result = this.after(tasks, carryOut)
    if (!(result instanceof Promise)) return result
    const over = (): void => {
      for (const { id } of tasks) if (this.#last.get(id) === result) this.#last.delete(id)
    }
    for (const { id } of tasks) this.#last.set(id, result)
    result.then(over, over)
    return result
  }

  /** Something of one of these tasks is under way. */
  holds(tasks: readonly OfTask[]): boolean {
    return this.#last.size > 0 && tasks.some(({ id }) => this.#last.has(id))
  }

  /** Does what only looks at these tasks after the changes before it. */
  after<T>(tasks: readonly OfTask[], look: () => T | Promise<T>): T | Promise<T> {
    if (this.#last.size === 0) return look()
    const before = new Set<Promise<unknown>>()
    for (const { id } of tasks) {
      const last = this.#last.get(id)
      if (last !== undefined) before.add(last)
    }
    // How those have ended is for who asked for them.
    return before.size === 0 ? look() : Promise.allSettled(before).then(look)
  }
}

// --- Rounds: how a node that refuses some of what others send it keeps the order of the rest. A client may have two changes of a task under
// way to one node. If that refuses the first, which is then sent again (NOT_OWNER, CLOSED), it must not carry out the second before the
// first comes again, though it may own the range by then, or take a cancel while it closes. So each call is sent in a round, a number:
//
// - The sender (engine/mesh/peers/forwarder.ts) begins another round when it hears a refusal. It sends a change of a task behind another one only in the
// same round, else once that has its answer (engine/mesh/peers/forwarded-calls.ts).
// - The receiver remembers of each range the latest round in which it refused a change, and refuses calls of that round and of earlier
// ones. Of the changes of a task in one round it so carries out a first part, and refuses the rest.
//
// A refusal for the sake of order is not remembered, and so can't breed others. One number for each range and session is kept, for as
// long as the session: it does not grow with tasks or callers, and costs others in the range a moment now and then.

/** The node has done nothing, and the call is sent again: there, or to another one. */
export function isSentAgain(refusal: unknown): boolean {
  return isCarillonError(refusal, 'NOT_OWNER') || isCarillonError(refusal, 'CLOSED')
}

/** Of one session. */
export class RefusalEpochs {
  /** By range: the latest round in which a change of it was refused. */
  readonly #refused = new Map<number, number>()

  at(number: number): Round {
    return new NumberedRound(this.#refused, number)
  }
}

/** The round in which a call came. */
export interface Round {
  /** Why a change of the range can't be carried out, if so. `refusal`: what the node itself says. */
  change(range: number, refusal: CarillonError | undefined): CarillonError | undefined
  /** Why a question about the range can't be answered: a change before it may have been refused. */
  question(range: number, refusal: CarillonError | undefined): CarillonError | undefined
}

/** Of a session that sends in no rounds. */
export const NO_ROUND: Round = { change: (_, refusal) => refusal, question: (_, refusal) => refusal }

class NumberedRound implements Round {
  readonly #refused: Map<number, number>
  readonly #number: number

  constructor(refused: Map<number, number>, number: number) {
    this.#refused = refused
    this.#number = number
  }

  change(range: number, refusal: CarillonError | undefined): CarillonError | undefined {
    if (refusal === undefined) return this.question(range, undefined)
    if (isSentAgain(refusal) && !this.#isOver(range)) this.#refused.set(range, this.#number)
    return refusal
  }

  question(range: number, refusal: CarillonError | undefined): CarillonError | undefined {
    return refusal ?? (this.#isOver(range) ? OUT_OF_ORDER : undefined)
  }

  #isOver(range: number): boolean {
    return this.#refused.size > 0 && this.#number <= (this.#refused.get(range) ?? Number.NEGATIVE_INFINITY)
  }
}

/** One for all: a bulk call may get thousands. */
const OUT_OF_ORDER = new CarillonError(
  'NOT_OWNER',
  'The task has just moved to this node, so the call was rejected to keep it from overtaking earlier calls. Retry the call.',
)
