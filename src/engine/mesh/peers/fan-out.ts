/**
 * Sends a query to one replica of every range. The owner is preferred. Every replica stores the run history, and answers
 * once it has caught up with the owner (replica-catch-up.ts).
 */

import { CarillonError, isCarillonError } from '../../../errors.ts'
import { CorruptBytes } from '../../../lib/bytes.ts'
import { backoffMs, sleep } from '../../../lib/time/try-again.ts'
import type { FreezeState } from '../../../model/task/controls/freeze.ts'
import type { StatusView } from '../../../model/task/views.ts'
import type {
  MissingDataChecks,
  PeerCalls,
  PeerFreezeStates,
  PeerRequest,
  PeerResponses,
  PeerRunNotes,
  PeerTaskReports,
} from '../../../model/wire/calls/mesh-calls.ts'
import type { CallRequest, CallResponses } from '../../../model/wire/calls.ts'
import { encodeRangeSet } from '../../../model/wire/range-set.ts'
import type { PeerMethod } from '../../../model/wire/responses.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import { ask, askAll, type Peers } from './ask.ts'
import { queryDeadlineMs } from './forwarded-calls.ts'
import type { KnownOwners, RetryBackoffOptions } from './owner-lookup.ts'

export interface RangeFanOutParts extends Peers {
  /** Names the queried data in error messages. Defaults to the run history. */
  readonly subject?: string
  readonly self: string
  readonly ranges: number
  readonly missingData: Pick<MissingDataChecks, 'listRejection'>
  /** Returns the range's replica nodes, owner first. */
  readonly replicas: (range: number) => readonly string[]
  readonly isRebalancing: (range: number) => boolean
  /** Called for each range of a query that a node has rejected with NOT_OWNER. */
  readonly onNotOwner?: (range: number) => void
}

export interface RangeFanOutOptions extends RetryBackoffOptions {
  readonly callDeadlineMs: number
}

/** Describes how to send a query to another node, and how to run it locally. */
interface RangesQuery<M extends PeerMethod> {
  readonly request: (ranges: string) => PeerRequest<M>
  /** May return an error instead of throwing it, so that the query is retried. */
  readonly here: (ranges: ReadonlySet<number>) => Promise<CallResponses[M] | CarillonError>
  /** Checks what the shape of a remote response cannot show. Throws CorruptBytes. */
  readonly verify?: (response: CallResponses[M]) => unknown
}

/** After this timeout, the query moves on to another replica. */
const RESPONSE_TIMEOUT_MS = 3000
/** A node that is not the owner gets this much more time, in which it catches up with the owner. */
export const CATCH_UP_MS_MAX = 2500

/** Creates a fan-out for queries about active tasks, which only the owner of a range can answer. */
export function ownerFanOut(parts: RangeFanOutParts & KnownOwners, options: RangeFanOutOptions): RangeFanOut {
  const replicas = (range: number): readonly string[] =>
    [parts.ownerOf(range)].filter(node => node !== undefined)
  return new RangeFanOut(
    { ...parts, replicas, onNotOwner: parts.checkOwner, subject: 'the task list' },
    options,
  )
}

export class RangeFanOut {
  readonly #parts: RangeFanOutParts
  readonly #options: RangeFanOutOptions

  constructor(parts: RangeFanOutParts, options: RangeFanOutOptions) {
    this.#parts = parts
    this.#options = options
  }

  /** Rejects with NOT_OWNER unless each range's owner responds, or a replica that has caught up with the owner. */
  async query<M extends PeerMethod>(query: RangesQuery<M>): Promise<CallResponses[M][]> {
    const { clock, ranges, isRebalancing, onNotOwner } = this.#parts
    const beganAt = clock.monotonic()
    const answers: CallResponses[M][] = []
    const failedNodes = new Map<string, CarillonError>()
    const remaining = new Set(Array.from({ length: ranges }, (_, range) => range))
    for (let tries = 0; remaining.size > 0; tries++) {
      const byNode = this.#assignRanges(remaining, failedNodes)
      const asked = [...byNode].map(async ([node, own]) => {
        const answer = await this.#queryNode(node, own, query)
        if (isCarillonError(answer, 'NOT_OWNER')) for (const range of own) onNotOwner?.(range)
        if (answer instanceof CarillonError) return void failedNodes.set(node, answer)
        answers.push(answer)
        for (const range of own) remaining.delete(range)
      })
      await Promise.all(asked)
      if (remaining.size === 0 || byNode.size > 0) continue
      const deadlineMs = queryDeadlineMs(this.#options.callDeadlineMs, [...remaining].every(isRebalancing))
      if (clock.monotonic() - beganAt >= deadlineMs)
        throw unavailableRangesError(remaining, this.#parts, [...failedNodes.values()].at(-1))
      // Every replica of the remaining ranges has failed, so back off and try them all again.
      failedNodes.clear()
      await sleep(clock, backoffMs(this.#options.again, tries))
    }
    return answers
  }

  /** Sends the request once to every live replica of every range. Rejects unless all replicas confirm it. */
  async broadcast<M extends PeerMethod>({ request, here }: RangesQuery<M>): Promise<void> {
    const { self, ranges, replicas } = this.#parts
    const byNode = new Map<string, Set<number>>()
    for (let range = 0; range < ranges; range++) {
      const nodes = replicas(range)
      if (nodes.length === 0)
        throw new CarillonError(
          'NOT_OWNER',
          `Some tasks are unavailable, because no reachable node stores them (group ${range}). Retry later.`,
        )
      for (const node of nodes) byNode.set(node, (byNode.get(node) ?? new Set<number>()).add(range))
    }
    const confirmations = [...byNode].map(([node, own]) =>
      node === self
        ? here(own)
        : ask<M>(this.#parts, node, request(encodeRangeSet(own)), this.#options.callDeadlineMs),
    )
    await Promise.all(confirmations)
  }

  #assignRanges(
    remaining: ReadonlySet<number>,
    failedNodes: ReadonlyMap<string, unknown>,
  ): Map<string, Set<number>> {
    const byNode = new Map<string, Set<number>>()
    for (const range of remaining) {
      const node = this.#parts.replicas(range).find(each => this.#canAsk(each, failedNodes))
      if (node === undefined) continue
      byNode.set(node, (byNode.get(node) ?? new Set<number>()).add(range))
    }
    return byNode
  }

  #canAsk(node: string, failedNodes: ReadonlyMap<string, unknown>): boolean {
    const { self, link } = this.#parts
    return !failedNodes.has(node) && (node === self || link(node)?.isFullForQueries === false)
  }

  /** Returns errors that are transient or specific to this node, and throws all other errors. */
  async #queryNode<M extends PeerMethod>(
    node: string,
    ranges: ReadonlySet<number>,
    { request, here, verify }: RangesQuery<M>,
  ): Promise<CallResponses[M] | CarillonError> {
    const { self, missingData, replicas } = this.#parts
    const call = request(encodeRangeSet(ranges))
    if (node === self) {
      const check = missingData.listRejection(call as CallRequest)
      return (check instanceof Promise ? await check : check) ?? here(ranges)
    }
    const isOwner = [...ranges].every(range => replicas(range)[0] === node)
    const timeoutMs = RESPONSE_TIMEOUT_MS + (isOwner ? 0 : CATCH_UP_MS_MAX)
    try {
      const response = await ask<M>(this.#parts, node, call, timeoutMs)
      verify?.(response)
      return response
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
  const why = cause === undefined ? 'No node that stores them is connected.' : cause.message
  return new CarillonError(
    'NOT_OWNER',
    `Cannot read part of ${subject} (${remaining.size} of ${ranges} groups of tasks). Request this page again when the nodes that store it are reachable. Cause: ${why}`,
    { cause },
  )
}

// --- Parallel queries to other nodes for their status or their copy of a task

interface OtherNodesParts extends Peers {
  readonly self: string
  readonly view: () => MemberView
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

export class OtherNodes implements PeerCalls {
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

  ask<M extends PeerMethod>(
    node: string,
    request: PeerRequest<M>,
    withinMs: number,
  ): Promise<CallResponses[M]> {
    return ask<M>(this.#parts, node, request, withinMs)
  }

  askAll<M extends PeerMethod>(
    nodes: readonly string[],
    request: PeerRequest<M>,
    withinMs: number,
  ): Promise<PeerResponses<M>> {
    return askAll<M>(this.#parts, nodes, request, withinMs)
  }

  known(id: string): Promise<PeerTaskReports> {
    return this.#queryReplicas(id, { method: 'known', id })
  }

  noted(id: string, at: number): Promise<PeerRunNotes> {
    return this.#queryReplicas(id, { method: 'noted', id, at })
  }

  async #queryReplicas<M extends PeerMethod>(
    id: string,
    request: PeerRequest<M>,
  ): Promise<{ answers: CallResponses[M][]; isWhole: boolean }> {
    const replicas = new Set(this.#parts.replicas(id))
    const nodes = this.#liveNodes(store => replicas.has(store))
    const { responses, unreachable } = await this.askAll<M>(nodes, request, REPLICA_TIMEOUT_MS)
    return { answers: [...responses.values()], isWhole: unreachable.length === 0 && !this.#parts.mayLack(id) }
  }

  async statuses(): Promise<readonly StatusView[]> {
    const nodes = this.#liveNodes(() => true).slice(0, STATUS_QUERY_NODES_MAX)
    const { responses } = await this.askAll(nodes, { method: 'status', own: true }, STATUS_TIMEOUT_MS)
    return [...responses.values()].map(({ status }) => status).filter(({ mesh }) => mesh !== null)
  }

  /**
   * Exchanges the freeze state with all nodes. Departing nodes are included, because they may still have running
   * attempts.
   */
  async freezes(state: FreezeState | undefined): Promise<PeerFreezeStates> {
    const { view, self } = this.#parts
    const nodes = [...new Set(view().stores.map(({ node }) => node))].filter(node => node !== self)
    const { responses } = await this.askAll(nodes, { method: 'freeze-state', state }, FREEZE_TIMEOUT_MS)
    return { self, answers: responses }
  }

  /** Returns the other live nodes that pass the filter, sorted by ID. */
  #liveNodes(isAsked: (store: string) => boolean): string[] {
    const { view, self } = this.#parts
    const stores = view().stores.filter(each => each.state === 'live' && isAsked(each.store))
    return [...new Set(stores.map(({ node }) => node))].filter(node => node !== self).sort()
  }
}
