/**
 * Allows one unanswered request for each FIFO queue of a process with the `defer` option. Otherwise, a full queue could
 * reject the first request and accept the second. If the first request is then deferred, its tasks would start last.
 * The calls that wait here share the next request.
 */

import { fifoQueueOf } from '../../engine/requests/call-order.ts'
import type { DefinitionInput } from '../../model/task/definition.ts'
import { decodePolicy } from '../../model/task/policy/policy-text.ts'

/** Returns undefined unless the task has `inOrder`. */
export function fifoQueueOfInput({ name, policyText }: DefinitionInput): string | undefined {
  return fifoQueueOf({ ...decodePolicy(policyText), name })
}

export function isInOrder(input: DefinitionInput): boolean {
  return fifoQueueOfInput(input) !== undefined
}

export class FifoGate {
  readonly #requestBytes: number
  readonly #heldQueues = new Set<string>()

  /** A list is split into several requests once its payloads reach `requestBytes`. */
  constructor(requestBytes: number) {
    this.#requestBytes = requestBytes
  }

  hold(queues: ReadonlySet<string>): void {
    for (const queue of queues) this.#heldQueues.add(queue)
  }

  release(queues: ReadonlySet<string>): void {
    for (const queue of queues) this.#heldQueues.delete(queue)
  }

  blocks(tasks: readonly DefinitionInput[]): boolean {
    if (this.#heldQueues.size === 0) return false
    return tasks.some(task => {
      const queue = fifoQueueOfInput(task)
      return queue !== undefined && this.#heldQueues.has(queue)
    })
  }

  /** Returns the leading tasks that fit in one request. */
  firstRequestOf(tasks: readonly DefinitionInput[]): readonly DefinitionInput[] {
    let bytes = 0
    const last = tasks.findIndex(({ payload = '' }) => {
      bytes += payload.length
      return bytes >= this.#requestBytes
    })
    return last < 0 ? tasks : tasks.slice(0, last + 1)
  }
}
