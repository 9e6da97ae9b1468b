/**
 * Lists the tasks of the whole mesh in pages, ordered by range and ID. Each range is read from its current owner. The
 * cursor is valid on every node, so an unchanged task is listed exactly once even if its range moves.
 *
 * A node fills its response from all of its ranges after the cursor. A page therefore costs one request per node in a
 * sparse mesh, and a single request in a dense one.
 */

import { CarillonError, isCarillonError, isTransientError, TRANSIENT_REMOTE_CODES } from '../../../errors.ts'
import { CorruptBytes } from '../../../lib/bytes.ts'
import { backoffMs, sleep } from '../../../lib/time/try-again.ts'
import type { TaskView } from '../../../model/task/views.ts'
import type { TaskFilter } from '../../../model/wire/calls/listings.ts'
import type { CallResponses, TasksRequest } from '../../../model/wire/calls.ts'
import { decodeRangeSet, encodeRangeSet } from '../../../model/wire/range-set.ts'
import { cursorOf, LAST_ID, parseTaskCursor } from '../../requests/queries/queries.ts'
import type { RecordKey } from '../../store/indexes/index-reader.ts'
import { askWithSize, type Peers } from './ask.ts'
import { queryDeadlineMs } from './forwarded-calls.ts'
import type { KnownOwners, RetryBackoffOptions } from './owner-lookup.ts'

interface ListingOptions extends RetryBackoffOptions {
  readonly callDeadlineMs: number
}

interface ListingParts extends KnownOwners, Peers {
  readonly self: string
  readonly ranges: number
  readonly rangeOf: (id: string) => number
  readonly isRebalancing: (range: number) => boolean
  readonly here: (request: TasksRequest) => Promise<CallResponses['tasks']>
  /** Describes the range's unreachable replicas for an error message, if there are any. */
  readonly away?: ((range: number) => string | undefined) | undefined
}

/** A page of tasks from one node. */
interface NodePage {
  readonly from: RecordKey
  readonly tasks: readonly TaskView[]
  readonly ranges: ReadonlySet<number>
  /** Where the page ends, or undefined if the node has no more tasks. */
  readonly to: RecordKey | undefined
  readonly bytes: number
}

const PAGE_SIZE_MAX = 1000
/** A page is returned early when it reaches this size. */
const PAGE_BYTES = 8 * 1024 * 1024
/** A page that has made progress waits at most this long for an unavailable range. */
const PARTIAL_PAGE_AFTER_MS = 1000

export class MeshTaskListing {
  readonly #parts: ListingParts
  readonly #options: ListingOptions

  constructor(parts: ListingParts, options: ListingOptions) {
    this.#parts = parts
    this.#options = options
  }

  async page(filter: TaskFilter, after: string | undefined, limit: number): Promise<CallResponses['tasks']> {
    const { clock, ranges, isRebalancing, ownerOf, checkOwner } = this.#parts
    const max = Math.min(Math.max(1, limit), PAGE_SIZE_MAX)
    const from = after === undefined ? startOf(0) : normalizePosition(parseTaskCursor(after))
    const beganAt = clock.monotonic()
    const pagesByNode = new Map<string, NodePage>()
    const tasks: TaskView[] = []
    let position = from
    let bytes = 0
    let failures = 0
    let cause: CarillonError | undefined
    while (position.range < ranges) {
      if (tasks.length >= max) return { tasks, after: cursor(position) }
      const nodePage = [...pagesByNode.values()].find(each => pageCoversPosition(each, position))
      if (nodePage !== undefined) {
        position = this.#appendRangeTasks(nodePage, position, max, tasks)
        failures = 0
        continue
      }
      // Check the size only after using the fetched pages. Otherwise, one large response would be requested forever.
      if (bytes >= PAGE_BYTES && position !== from) return { tasks, after: cursor(position) }
      const node = ownerOf(position.range)
      const deadlineMs = queryDeadlineMs(this.#options.callDeadlineMs, isRebalancing(position.range))
      const remainingMs = beganAt + deadlineMs - clock.monotonic()
      let answer: NodePage | CarillonError
      if (node === undefined) answer = noOwnerError(position.range, this.#parts.away?.(position.range))
      else
        answer = await this.#fetchPage(node, filter, position, max - tasks.length, Math.max(1, remainingMs))
      if (!(answer instanceof CarillonError)) {
        pagesByNode.set(node as string, answer)
        bytes += answer.bytes
        if (pageCoversPosition(answer, position)) continue
        for (let range = position.range; range < ranges; range++)
          if (ownerOf(range) === node && !answer.ranges.has(range)) checkOwner(range)
      }
      // A last request with no time left fails whatever the reason for the wait is.
      if (failures === 0 || remainingMs > 0) cause = answer instanceof CarillonError ? answer : undefined
      const waited = clock.monotonic() - beganAt
      if (position !== from && waited >= PARTIAL_PAGE_AFTER_MS) return { tasks, after: cursor(position) }
      if (waited >= deadlineMs) throw timeoutError(position.range, ranges, node, cause, waited)
      await sleep(clock, backoffMs(this.#options.again, failures++))
    }
    return { tasks, after: null }
  }

  /** Appends the page's tasks from the current range, and returns the next position. */
  #appendRangeTasks(nodePage: NodePage, position: RecordKey, max: number, tasks: TaskView[]): RecordKey {
    const { range } = position
    for (const task of nodePage.tasks) {
      if (this.#parts.rangeOf(task.id) !== range || task.id <= position.id) continue
      tasks.push(task)
      if (tasks.length >= max) return { range, id: task.id }
    }
    return nodePage.to?.range === range ? normalizePosition(nodePage.to) : startOf(range + 1)
  }

  /** Fetches a page from a node. Returns transient errors and throws all others. */
  async #fetchPage(
    node: string,
    filter: TaskFilter,
    from: RecordKey,
    limit: number,
    withinMs: number,
  ): Promise<NodePage | CarillonError> {
    const { self, ranges, here } = this.#parts
    const wanted = encodeRangeSet(Array.from({ length: ranges - from.range }, (_, i) => from.range + i))
    const after = from.id === '' && from.range === 0 ? undefined : cursor(from)
    const request: TasksRequest = { method: 'tasks', filter, after, limit, ranges: wanted }
    try {
      if (node === self) return parseNodePage(await here(request), from, 0)
      const { response, size } = await askWithSize(this.#parts, node, request, withinMs)
      return parseNodePage(response, from, size)
    } catch (error) {
      // A local read has already waited for the database.
      if (node === self && isCarillonError(error, 'STORE_UNREACHABLE')) throw error
      if (isTransientError(error)) return error
      if (node !== self && isCarillonError(error) && TRANSIENT_REMOTE_CODES.has(error.code)) return error
      if (node === self) throw error
      // A peer's storage failure or malformed response is retryable, because another node may take over the range.
      if (error instanceof CorruptBytes || isCarillonError(error, 'STORE_FAILED'))
        return new CarillonError('UNREACHABLE', `Node ${node} cannot list tasks: ${error.message}`, {
          cause: error,
        })
      throw error
    }
  }
}

/** Decodes the cursor and the ranges of a response. Throws CorruptBytes. */
function parseNodePage(
  { tasks, after, ranges }: CallResponses['tasks'],
  from: RecordKey,
  bytes: number,
): NodePage {
  return {
    from,
    tasks,
    ranges: decodeRangeSet(ranges),
    to: after === null ? undefined : parsePageEnd(after),
    bytes,
  }
}

function parsePageEnd(after: string): RecordKey {
  try {
    return parseTaskCursor(after)
  } catch (cause) {
    throw new CorruptBytes('a page of tasks has an invalid cursor', { cause })
  }
}

function pageCoversPosition({ ranges, from, to }: NodePage, position: RecordKey): boolean {
  if (!ranges.has(position.range) || isBefore(position, from)) return false
  return to === undefined || isBefore(position, to)
}

function isBefore(a: RecordKey, b: RecordKey): boolean {
  return a.range !== b.range ? a.range < b.range : a.id < b.id
}

/** Returns the position before the first task of a range. */
function startOf(range: number): RecordKey {
  return { range, id: '' }
}

function normalizePosition(position: RecordKey): RecordKey {
  return position.id === LAST_ID ? startOf(position.range + 1) : position
}

function cursor({ range, id }: RecordKey): string {
  return id === '' ? cursorOf({ range: range - 1, id: LAST_ID }) : cursorOf({ range, id })
}

function noOwnerError(range: number, away: string | undefined): CarillonError {
  const why = away === undefined ? '' : `, because ${away}`
  return new CarillonError(
    'NOT_OWNER',
    `No node is currently responsible for some tasks (group ${range})${why}.`,
  )
}

function timeoutError(
  range: number,
  ranges: number,
  node: string | undefined,
  cause: CarillonError | undefined,
  waitedMs: number,
): CarillonError {
  const why = cause?.message ?? `Node ${node} is not responsible for these tasks.`
  return new CarillonError(
    'NOT_OWNER',
    `Could not list some tasks (group ${range} of ${ranges}) within ${Math.round(waitedMs)} ms. Request this page again when their node is reachable. Cause: ${why}`,
    { cause },
  )
}
