/**
 * Collects the queue figures of the whole mesh. Each range is assigned to one node, so a task counts once even while
 * its range moves. If the owner fails to respond, the next replica counts the range. Unlike the listings in fan-out.ts,
 * the query never waits for a node to return, because operators need the counts most during an outage.
 */

import { isCarillonError } from '../../../errors.ts'
import type { CollectedQueues, NodeQueues, QueueFigures } from '../../../model/task/controls/queues.ts'
import { encodeRangeSet } from '../../../model/wire/range-set.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import { ask } from './ask.ts'
import type { RangeFanOutParts } from './fan-out.ts'

interface QueueListingParts extends RangeFanOutParts {
  readonly view: () => MemberView
  readonly nameOf: (node: string) => string
  /** Returns true if acknowledged changes to the range may be missing from all live replicas. */
  readonly mayLackWrites: (range: number) => boolean
  readonly waitUntilReady: (waitMs: number) => Promise<unknown>
  readonly here: (ranges: ReadonlySet<number>) => Promise<NodeQueues>
}

const RESPONSE_TIMEOUT_MS = 2000
/** For this long after startup, a query waits for the mesh to form. An application's first call is then usually complete. */
const STARTUP_MS = 3000

export class QueueListing {
  readonly #parts: QueueListingParts
  readonly #startupEndsAt: number

  constructor(parts: QueueListingParts) {
    this.#parts = parts
    this.#startupEndsAt = parts.clock.monotonic() + STARTUP_MS
  }

  async collect(): Promise<CollectedQueues> {
    const { self, ranges, view, replicas, nameOf, mayLackWrites } = this.#parts
    const startupLeftMs = this.#startupEndsAt - this.#parts.clock.monotonic()
    if (startupLeftMs > 0) await this.#parts.waitUntilReady(startupLeftMs)
    const all = Array.from({ length: ranges }, (_, range) => range)
    const remaining = new Set(all)
    const rows: QueueFigures[] = []
    const problems = new Map<string, string>()
    const [failed, responded] = [new Set<string>(), new Set<string>()]
    const query = async (node: string, assigned: readonly number[] = []): Promise<void> => {
      const response = await this.#ask(node, assigned)
      if (typeof response === 'string') {
        failed.add(node)
        problems.set(node, response)
        return
      }
      // A second response repeats the node's rates, and covers ranges that the node is not expected to own.
      const isFirst = !responded.has(node)
      responded.add(node)
      if (isFirst && response.isLoading) problems.set(node, 'is still loading its tasks')
      for (const row of response.queues)
        rows.push(isFirst ? row : { ...row, inPerSecond: 0, outPerSecond: 0 })
      for (const range of assigned) remaining.delete(range)
    }
    // A node without ranges still reports its handlers.
    const unasked = [self, ...view().stores.flatMap(({ node, state }) => (state === 'live' ? node : []))]
    for (;;) {
      const byNode = Map.groupBy(remaining, range => replicas(range).find(node => !failed.has(node)))
      const nodes = [...new Set([...unasked.splice(0), ...byNode.keys()])].filter(node => node !== undefined)
      if (nodes.length === 0) break
      await Promise.all(nodes.map(node => query(node, byNode.get(node))))
    }

    // A mesh that has scaled in lists its former members as gone, although other members have all of their tasks.
    const isUnsure = remaining.size > 0 || all.some(mayLackWrites)
    for (const { node, state } of view().stores)
      if (!responded.has(node) && (state === 'away' || (state === 'gone' && isUnsure)))
        problems.set(node, 'is unreachable')
    const reasons = [...problems].map(([node, problem]) => `Node ${nameOf(node)} ${problem}.`).sort()
    if (remaining.size > 0) reasons.push(`The counts omit ${remaining.size} of ${ranges} groups of tasks.`)
    else if (isUnsure && reasons.length === 0) reasons.push('The nodes are still exchanging recent changes.')
    return { rows, reasons }
  }

  /** Returns a description of the problem if the node provides no figures. */
  async #ask(node: string, ranges: readonly number[]): Promise<NodeQueues | string> {
    const { self, here } = this.#parts
    if (node === self) return here(new Set(ranges))
    try {
      return await ask(
        this.#parts,
        node,
        { method: 'queue-counts', ranges: encodeRangeSet(ranges) },
        RESPONSE_TIMEOUT_MS,
      )
    } catch (error) {
      if (!isCarillonError(error)) throw error
      return 'is unreachable'
    }
  }
}
