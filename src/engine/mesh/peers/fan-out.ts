/**
 * Sends a query to one replica of every range. The owner is preferred, but every replica stores the run history. A
 * query therefore succeeds as long as each range has a live replica.
 */

import { CarillonError, isCarillonError } from '../../../errors.ts'
import { CorruptBytes } from '../../../lib/bytes.ts'
import { backoffMs, sleep } from '../../../lib/try-again.ts'
import type { FreezeState } from '../../../model/task/freeze.ts'
import type { StatusView } from '../../../model/task/views.ts'
import {
  type CallRequest,
  type CallResponses,
  encodeRangeSet,
  type PeerFreezeStates,
  type PeerRunNotes,
  type PeerTaskReports,
} from '../../../model/wire/calls.ts'
import { parseJson } from '../../../model/wire/frame.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import { isRunNotesReport } from '../../requests/history.ts'
import { isKnownTask, isStatus } from '../../requests/merge-responses.ts'
import { callWithTimeout, type PeerLink } from './links.ts'
import type { RetryBackoffOptions } from './owner-lookup.ts'

export interface RangeFanOutParts {
  /** Names the queried data in error messages. Defaults to the run history. */
  readonly subject?: string
  readonly clock: Clock
  readonly self: string
  readonly ranges: number
  /** Returns the range's replica nodes, owner first. */
  readonly replicas: (range: number) => readonly string[]
  readonly link: (node: string) => PeerLink | undefined
}

export interface RangeFanOutOptions extends RetryBackoffOptions {
  readonly callDeadlineMs: number
}

/** Describes how to build a query's remote request, run it locally and parse a remote response. */
export interface RangesQuery<A> {
  readonly request: (ranges: string) => CallRequest
  /** May return an error instead of throwing it, so that the query is retried. */
  readonly here: (ranges: ReadonlySet<number>) => Promise<A | CarillonError>
  /** Parses a remote node's response. Throws CorruptBytes if it is malformed. */
  readonly read: (answer: unknown) => A
}

/** After this timeout, the query moves on to another replica. */
const RESPONSE_TIMEOUT_MS = 3000

export class RangeFanOut {
  readonly #parts: RangeFanOutParts
  readonly #options: RangeFanOutOptions

  constructor(parts: RangeFanOutParts, options: RangeFanOutOptions) {
    this.#parts = parts
    this.#options = options
  }

  /** Rejects with NOT_OWNER if no replica of some range responds. */
  async query<A>(query: RangesQuery<A>): Promise<A[]> {
    const { clock, ranges } = this.#parts
    const until = clock.monotonic() + this.#options.callDeadlineMs
    const answers: A[] = []
    const failedNodes = new Map<string, CarillonError>()
    const remaining = new Set(Array.from({ length: ranges }, (_, range) => range))
    for (let tries = 0; remaining.size > 0; tries++) {
      const byNode = this.#assignRanges(remaining, failedNodes)
      const asked = [...byNode].map(async ([node, own]) => {
        const answer = await this.#queryNode(node, own, query)
        if (answer instanceof CarillonError) return void failedNodes.set(node, answer)
        answers.push(answer)
        for (const range of own) remaining.delete(range)
      })
      await Promise.all(asked)
      if (remaining.size === 0 || byNode.size > 0) continue
      if (clock.monotonic() >= until)
        throw unavailableRangesError(remaining, this.#parts, [...failedNodes.values()].at(-1))
      // Every replica of the remaining ranges has failed, so back off and try them all again.
      failedNodes.clear()
      await sleep(clock, backoffMs(this.#options.again, tries))
    }
    return answers
  }

  /** Sends the request once to every live replica of every range. Rejects unless all replicas confirm it. */
  async broadcast({ request, here }: Omit<RangesQuery<unknown>, 'read'>): Promise<void> {
    const { clock, self, ranges, replicas, link } = this.#parts
    const byNode = new Map<string, Set<number>>()
    for (let range = 0; range < ranges; range++) {
      const nodes = replicas(range)
      if (nodes.length === 0)
        throw new CarillonError(
          'NOT_OWNER',
          `Some tasks are unavailable, because no reachable node stores them (hash range ${range}). Retry later.`,
        )
      for (const node of nodes) byNode.set(node, (byNode.get(node) ?? new Set<number>()).add(range))
    }
    const confirmations = [...byNode].map(([node, own]) =>
      node === self
        ? here(own)
        : callWithTimeout(
            clock,
            node,
            link(node),
            request(encodeRangeSet(own)),
            this.#options.callDeadlineMs,
          ),
    )
    await Promise.all(confirmations)
  }

  #assignRanges(
    remaining: ReadonlySet<number>,
    failedNodes: ReadonlyMap<string, unknown>,
  ): Map<string, Set<number>> {
    const { self, replicas, link } = this.#parts
    const byNode = new Map<string, Set<number>>()
    for (const range of remaining) {
      const node = replicas(range).find(
        each => !failedNodes.has(each) && (each === self || link(each)?.isFull === false),
      )
      if (node === undefined) continue
      byNode.set(node, (byNode.get(node) ?? new Set<number>()).add(range))
    }
    return byNode
  }

  /** Returns errors that are transient or specific to this node, and throws all other errors. */
  async #queryNode<A>(
    node: string,
    ranges: ReadonlySet<number>,
    { request, here, read }: RangesQuery<A>,
  ): Promise<A | CarillonError> {
    if (node === this.#parts.self) return here(ranges)
    try {
      const { clock, link } = this.#parts
      const asked = request(encodeRangeSet(ranges))
      return read(parseJson(await callWithTimeout(clock, node, link(node), asked, RESPONSE_TIMEOUT_MS)))
    } catch (error) {
      if (isCarillonError(error, 'INVALID')) throw error
      if (isCarillonError(error)) return error
      if (!(error instanceof CorruptBytes)) throw error
      return new CarillonError('UNREACHABLE', `Node ${node} sent a malformed response: ${error.message}.`, {
        cause: error,
      })
    }
  }
}

function unavailableRangesError(
  remaining: ReadonlySet<number>,
  { ranges, subject = 'the run history' }: RangeFanOutParts,
  cause: CarillonError | undefined,
): CarillonError {
  const why = cause === undefined ? 'No replica is connected.' : cause.message
  return new CarillonError(
    'NOT_OWNER',
    `Cannot read part of ${subject} (${remaining.size} of ${ranges} hash ranges). Request this page again when the nodes that store it are reachable. Cause: ${why}`,
    { cause },
  )
}

// --- Parallel queries to other nodes for their status or their copy of a task

interface OtherNodesParts {
  readonly clock: Clock
  readonly self: string
  readonly view: () => MemberView
  readonly link: (node: string) => PeerLink | undefined
  /** Returns the current and former replicas of the task. */
  readonly replicas: (id: string) => Iterable<string>
  /** Whether the live replicas may lack data about the task that unreachable members have. */
  readonly mayLack: (id: string) => boolean
}

/** The timeout for a replica's response about a task. The caller can retry after a timeout. */
const REPLICA_TIMEOUT_MS = 1000
const STATUS_TIMEOUT_MS = 500
/** The timeout for sending a freeze to a peer. It allows for the peer to sync the freeze state to disk. */
const FREEZE_TIMEOUT_MS = 2000
/**
 * The maximum number of nodes queried for their status. Nodes are picked in ID order, so all callers pick the same
 * ones.
 */
const STATUS_QUERY_NODES_MAX = 32

export class OtherNodes {
  readonly #parts: OtherNodesParts

  constructor(parts: OtherNodesParts) {
    this.#parts = parts
  }

  get self(): string {
    return this.#parts.self
  }

  get live(): readonly string[] {
    return this.#liveNodes(() => true)
  }

  async ask(node: string, request: CallRequest, withinMs: number): Promise<unknown> {
    const { clock, link } = this.#parts
    return parseJson(await callWithTimeout(clock, node, link(node), request, withinMs))
  }

  async known(id: string): Promise<PeerTaskReports> {
    const { answers, isWhole } = await this.#queryReplicas(id, { method: 'known', id })
    return { answers: answers.filter(isKnownTask), isWhole }
  }

  async noted(id: string, at: number): Promise<PeerRunNotes> {
    const { answers, isWhole } = await this.#queryReplicas(id, { method: 'noted', id, at })
    return { answers: answers.filter(isRunNotesReport), isWhole }
  }

  async #queryReplicas(id: string, request: CallRequest): Promise<{ answers: unknown[]; isWhole: boolean }> {
    const replicas = new Set(this.#parts.replicas(id))
    const nodes = this.#liveNodes(store => replicas.has(store))
    const { answers, isSilent } = await this.#queryAll(nodes, request, REPLICA_TIMEOUT_MS)
    return { answers, isWhole: !isSilent && !this.#parts.mayLack(id) }
  }

  async statuses(): Promise<readonly StatusView[]> {
    const nodes = this.#liveNodes(() => true).slice(0, STATUS_QUERY_NODES_MAX)
    const { answers } = await this.#queryAll(nodes, { method: 'status', own: true }, STATUS_TIMEOUT_MS)
    return answers.filter(isStatus).map(({ status }) => status)
  }

  /**
   * Exchanges the freeze state with all nodes. Departing nodes are included, because they may still have running
   * attempts.
   */
  async freezes(state: FreezeState | undefined): Promise<PeerFreezeStates> {
    const { clock, link, view, self } = this.#parts
    const nodes = new Set(view().stores.map(({ node }) => node))
    const answers = new Map<string, CallResponses['freeze-state']>()
    const ask = async (node: string): Promise<void> => {
      try {
        const json = await callWithTimeout(
          clock,
          node,
          link(node),
          { method: 'freeze-state', state },
          FREEZE_TIMEOUT_MS,
        )
        answers.set(node, parseJson(json) as CallResponses['freeze-state'])
      } catch (error) {
        if (!isCarillonError(error)) throw error
      }
    }
    await Promise.all([...nodes].filter(node => node !== self).map(ask))
    return { self, answers }
  }

  /** Returns the other live nodes that pass the filter, sorted by ID. */
  #liveNodes(isAsked: (store: string) => boolean): string[] {
    const { view, self } = this.#parts
    const stores = view().stores.filter(each => each.state === 'live' && isAsked(each.store))
    return [...new Set(stores.map(({ node }) => node))].filter(node => node !== self).sort()
  }

  /** Returns the responses in node order. `isSilent` is true if any node was unreachable, overloaded or too slow. */
  async #queryAll(
    nodes: readonly string[],
    request: CallRequest,
    withinMs: number,
  ): Promise<{ answers: unknown[]; isSilent: boolean }> {
    const { clock, link } = this.#parts
    const ends = await Promise.allSettled(
      nodes.map(node => callWithTimeout(clock, node, link(node), request, withinMs)),
    )
    const errors = ends.flatMap(end => (end.status === 'rejected' ? [end.reason] : []))
    return {
      answers: ends.flatMap(end => (end.status === 'fulfilled' ? [parseJson(end.value)] : [])),
      isSilent: errors.some(
        error => isCarillonError(error, 'UNREACHABLE') || isCarillonError(error, 'TOO_MANY'),
      ),
    }
  }
}
