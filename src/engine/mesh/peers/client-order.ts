/**
 * Orders one client's pending calls.
 *
 * Invariant: changes to a task execute in the client's order, even across ownership changes and resends, and a query sees
 * all earlier changes. A call is therefore sent only when each earlier change to its tasks has ended, or has gone to the
 * same node in the same round (engine/requests/call-order.ts). A rejected change ends when the caller has received the
 * rejection. The tasks of one FIFO queue are created in order too. Other calls about different tasks are not ordered.
 */

import { type CallPart, EMPTY_LIST, type ForwardedCall, type OrderPosition } from './forwarded-calls.ts'

export class ClientCalls {
  readonly byNumber = new Map<number, ForwardedCall>()
  /** The calls with a rejection for which the client has sent no acknowledgement, by number. */
  readonly unconfirmed = new Map<number, ForwardedCall>()
  /** The latest pending change, by task ID or FIFO queue. */
  readonly #lastChangeByTask = new Map<string, OrderPosition>()

  /** Distinguishes this client's rounds from those of other clients. */
  readonly slot: number

  constructor(slot: number) {
    this.slot = slot
  }

  add(call: ForwardedCall): void {
    this.byNumber.set(call.number, call)
    for (const part of call.parts) {
      const positions: OrderPosition[] = []
      for (const index of part.indexes) {
        const queue = call.fifoQueueOf(index)
        if (queue !== undefined) this.#append(part, queue, positions)
        if (!call.hasGeneratedId(index)) this.#append(part, call.taskId(index), positions)
      }
      part.positions = positions
    }
  }

  #append(part: CallPart, key: string, positions: OrderPosition[]): void {
    const previous = this.#lastChangeByTask.get(key)
    if (previous?.part === part) return
    const position = { key, part, previous }
    positions.push(position)
    if (part.call.isChange) this.#lastChangeByTask.set(key, position)
  }

  /** Returns the later changes to this part's tasks and FIFO queues. */
  *changesAfter(part: CallPart): Generator<CallPart> {
    for (const own of part.positions)
      for (let at = this.#lastChangeByTask.get(own.key); at !== undefined && at !== own; at = at.previous)
        yield at.part
  }

  /** Stops tracking a settled part, unless its rejection still needs an acknowledgement. */
  settled(part: CallPart): void {
    const { call } = part
    if (call.pendingParts === 0 && this.byNumber.get(call.number) === call) this.byNumber.delete(call.number)
    if (part.rejection !== undefined) return void this.unconfirmed.set(call.number, call)
    for (const position of part.positions) {
      const pending = pendingBefore(position)
      if (this.#lastChangeByTask.get(position.key) !== position) continue
      if (pending === undefined) this.#lastChangeByTask.delete(position.key)
      else this.#lastChangeByTask.set(position.key, pending)
    }
    part.positions = EMPTY_LIST
  }
}

function hasEnded({ isSettled, rejection }: CallPart): boolean {
  return isSettled && rejection === undefined
}

/** Returns the latest pending change before this position. Unlinks the ended ones, so that they can leave memory. */
function pendingBefore(position: OrderPosition): OrderPosition | undefined {
  while (position.previous !== undefined && hasEnded(position.previous.part))
    position.previous = position.previous.previous
  return position.previous
}

/** Returns the first earlier change that prevents sending the part to this node in this round. */
export function findBlockingChange(
  { call, positions }: CallPart,
  node: string,
  round: number,
): CallPart | undefined {
  for (const position of positions) {
    const earlier = pendingBefore(position)?.part
    if (earlier === undefined) continue
    const sent = earlier.rejection?.lastTry ?? earlier.inFlight
    // A backfill takes several commits, so an owner neither stores its rejection nor stores a rejection with it.
    const hasBackfill = call.request.method === 'backfill' || earlier.call.request.method === 'backfill'
    if (hasBackfill || sent?.node !== node || sent.round !== round) return earlier
  }
  return undefined
}
