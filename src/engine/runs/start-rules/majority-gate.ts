/**
 * Stops the runs of a node that lacks a majority (docs/internals/replication.md, rule 20). The majority may have
 * cancelled, changed or run the same tasks. A task that is tied to a connected host is exempt, because the majority cannot
 * reach that host.
 *
 * Invariants, tested by test/testing/majority-gate.slow.test.ts and the simulator's `minority` checker:
 * - A stopped task gets no attempt until this node has caught up with the majority.
 * - This node ends none of a stopped task's runs as missed, skipped or lost. An end would win the merge against the
 *   majority's attempt.
 */

import type { RunContext } from '../lifecycle/host.ts'
import { type LiveRecord, nextAttemptAt } from '../live-run.ts'

export class MajorityGate {
  readonly #context: RunContext
  #hasWarned = false

  constructor(context: RunContext) {
    this.#context = context
  }

  /** Returns true if the dispatcher must not start the queue's runs. A queue has the tasks of all ranges. */
  holds(queue: string): boolean {
    if (!this.#context.ownership().mayDecideAll) return !this.isExempt(queue) && this.#reportWait()
    this.#hasWarned = false
    return false
  }

  stops({ range, definition }: LiveRecord): boolean {
    return !this.#context.ownership().mayDecide(range) && !this.isExempt(definition.queue)
  }

  /** Another node's host counts only once the membership view shows which nodes are on this side. */
  isExempt(queue: string): boolean {
    const { ownership, host } = this.#context
    return host.dispatcher.isTiedToHost(queue, ownership().isInMinority)
  }

  /** Returns true if a stopped task is due, so that its deadline, misfire or overlap policy could end a run. It is checked again later. */
  tryPostpone(record: LiveRecord, now: number): boolean {
    if (!this.stops(record)) return false
    if (nextAttemptAt(record) > now && !record.runs.some(({ state }) => state === 'queued')) return false
    const { recordCache } = this.#context.host
    // Later tasks of the FIFO queue must not overtake this one when the majority returns.
    if (record.definition.policy.inOrder === true) recordCache.admitOrdered(record, now)
    recordCache.scheduleOverdueCheck(record)
    return this.#reportWait()
  }

  /** A lease can lapse for a moment, so the warning waits until the membership view confirms the loss. */
  #reportWait(): true {
    const { ownership, host } = this.#context
    if (this.#hasWarned || !ownership().isInMinority) return true
    this.#hasWarned = true
    host.warn(
      'This node cannot reach a majority of the mesh, so it starts only the tasks that are tied to its host. Restart the other nodes or repair the network. If those nodes are lost permanently, run `carillon recover`.',
    )
    return true
  }
}
