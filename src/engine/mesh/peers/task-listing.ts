/**
 * Listing: the tasks of the whole mesh, a page at a time, in the order of (range, id). Each range is told by a node that owns
 * it while it reads; the cursor is a place in that order, and means the same at every node. So a range that moves
 * between two pages, or within one, is gone on with at its next owner behind the last id: nothing that stays as it is can be
 * missed or come twice.
 *
 * A node that is asked for one range tells of all its ranges from there on, as much as still fits: so a page of a mesh with few tasks
 * costs a question to each node, and one of a mesh with many a question to one.
 */

import { CarillonError, isCarillonError, mayPass, PASSING_THERE } from '../../../errors.ts'
import { CorruptBytes } from '../../../lib/bytes.ts'
import { backoffMs, sleep } from '../../../lib/try-again.ts'
import type { TaskView } from '../../../model/task/views.ts'
import {
  type CallAnswers,
  rangesFrom,
  rangesText,
  type TaskFilter,
  type TasksRequest,
} from '../../../model/wire/calls.ts'
import { parseJson } from '../../../model/wire/frame.ts'
import type { Clock } from '../../../ports/clock.ts'
import { cursorOf, LAST_ID, placeOf } from '../../requests/queries.ts'
import type { RecordKey } from '../../store/index-reader.ts'
import { askLink } from './links.ts'
import { type AgainOptions, type AskingParts, nodeToAsk } from './owner-lookup.ts'

interface ListingOptions extends AgainOptions {
  readonly callDeadlineMs: number
}

interface ListingParts extends AskingParts {
  readonly clock: Clock
  readonly ranges: number
  readonly rangeOf: (id: string) => number
  readonly here: (request: TasksRequest) => Promise<CallAnswers['tasks']>
  /** Which nodes have the tasks of the range, and are away; undefined: none. */
  readonly away?: ((range: number) => string | undefined) | undefined
}

/** The answer of a node. */
interface Told {
  readonly from: RecordKey
  readonly tasks: readonly TaskView[]
  readonly ranges: ReadonlySet<number>
  /** So far; undefined: to the end. */
  readonly to: RecordKey | undefined
  readonly bytes: number
}

const LIMIT_MAX = 1000
/** A page that has grown to this is short. */
const PAGE_BYTES = 8 * 1024 * 1024
/** A page that has something is not held up longer by a range that nobody owns, ms. */
const SHORT_AFTER_MS = 1000

export class Listing {
  readonly #parts: ListingParts
  readonly #options: ListingOptions

  constructor(parts: ListingParts, options: ListingOptions) {
    this.#parts = parts
    this.#options = options
  }

  async page(filter: TaskFilter, after: string | undefined, limit: number): Promise<CallAnswers['tasks']> {
    const { clock, ranges } = this.#parts
    const { callDeadlineMs } = this.#options
    const max = Math.min(Math.max(1, limit), LIMIT_MAX)
    const from = after === undefined ? startOf(0) : given(placeOf(after))
    const beganAt = clock.monotonic()
    const heard = new Map<string, Told>()
    const tasks: TaskView[] = []
    let place = from
    let bytes = 0
    let failures = 0
    while (place.range < ranges) {
      if (tasks.length >= max) return { tasks, after: cursor(place) }
      const told = [...heard.values()].find(each => covers(each, place))
      if (told !== undefined) {
        place = this.#take(told, place, max, tasks)
        failures = 0
        continue
      }
      // Answers at hand are taken first: else a page that is large at once would be asked for for ever.
      if (bytes >= PAGE_BYTES && place !== from) return { tasks, after: cursor(place) }
      const node = nodeToAsk(this.#parts, place.range)
      const left = beganAt + callDeadlineMs - clock.monotonic()
      let answer: Told | CarillonError
      if (node === undefined) answer = nobody(place.range, this.#parts.away?.(place.range))
      else answer = await this.#ask(node, filter, place, max - tasks.length, Math.max(1, left))
      if (!(answer instanceof CarillonError)) {
        heard.set(node as string, answer)
        bytes += answer.bytes
        if (covers(answer, place)) continue
      }
      const waited = clock.monotonic() - beganAt
      if (place !== from && waited >= SHORT_AFTER_MS) return { tasks, after: cursor(place) }
      if (waited >= callDeadlineMs)
        throw gaveUp(place.range, ranges, node, answer instanceof CarillonError ? answer : undefined, waited)
      await sleep(clock, backoffMs(this.#options.again, failures++))
    }
    return { tasks, after: null }
  }

  /** Takes what was told of the range at hand; returns where it goes on. */
  #take(told: Told, place: RecordKey, max: number, tasks: TaskView[]): RecordKey {
    const { range } = place
    for (const task of told.tasks) {
      if (this.#parts.rangeOf(task.id) !== range || task.id <= place.id) continue
      tasks.push(task)
      if (tasks.length >= max) return { range, id: task.id }
    }
    return told.to?.range === range ? given(told.to) : startOf(range + 1)
  }

  /** Returns an error that passes, and throws any other. */
  async #ask(
    node: string,
    filter: TaskFilter,
    from: RecordKey,
    limit: number,
    withinMs: number,
  ): Promise<Told | CarillonError> {
    const { clock, self, ranges, here, link } = this.#parts
    const wanted = rangesText(Array.from({ length: ranges - from.range }, (_, i) => from.range + i))
    const after = from.id === '' && from.range === 0 ? undefined : cursor(from)
    const request: TasksRequest = { method: 'tasks', filter, after, limit, ranges: wanted }
    try {
      if (node === self) return toldOf(await here(request), from, 0)
      const json = await askLink(clock, node, link(node), request, withinMs)
      return toldOf(parseJson(json) as CallAnswers['tasks'] | null, from, json.length)
    } catch (error) {
      if (mayPass(error)) return error
      if (node !== self && isCarillonError(error) && PASSING_THERE.has(error.code)) return error
      if (node === self) throw error
      // Its disk is its own trouble, and so is what it says that can't be read: another node may own the range soon.
      if (error instanceof CorruptBytes || isCarillonError(error, 'STORE_FAILED'))
        return new CarillonError('UNREACHABLE', `Node ${node} cannot list tasks: ${error.message}`, {
          cause: error,
        })
      throw error
    }
  }
}

/** The answer of another node may be of any shape. Throws CorruptBytes. */
function toldOf(answer: CallAnswers['tasks'] | null, from: RecordKey, bytes: number): Told {
  const { tasks, after, ranges } = answer ?? NO_ANSWER
  const isPlain = Array.isArray(tasks) && tasks.every(task => typeof task?.id === 'string')
  if (!isPlain || (after !== null && typeof after !== 'string'))
    throw new CorruptBytes('a page of tasks that can not be read')
  return { from, tasks, ranges: rangesFrom(ranges), to: after === null ? undefined : toldTo(after), bytes }
}

const NO_ANSWER: { readonly [field in keyof CallAnswers['tasks']]?: undefined } = {}

function toldTo(after: string): RecordKey {
  try {
    return placeOf(after)
  } catch (cause) {
    throw new CorruptBytes('a page of tasks that ends nowhere', { cause })
  }
}

function covers({ ranges, from, to }: Told, place: RecordKey): boolean {
  if (!ranges.has(place.range) || isBefore(place, from)) return false
  return to === undefined || isBefore(place, to)
}

function isBefore(a: RecordKey, b: RecordKey): boolean {
  return a.range !== b.range ? a.range < b.range : a.id < b.id
}

/** Before all of a range. */
function startOf(range: number): RecordKey {
  return { range, id: '' }
}

function given(place: RecordKey): RecordKey {
  return place.id === LAST_ID ? startOf(place.range + 1) : place
}

function cursor({ range, id }: RecordKey): string {
  return id === '' ? cursorOf({ range: range - 1, id: LAST_ID }) : cursorOf({ range, id })
}

function nobody(range: number, away: string | undefined): CarillonError {
  const why = away === undefined ? '' : `, because ${away}`
  return new CarillonError(
    'NOT_OWNER',
    `No node is currently responsible for a group of tasks (hash range ${range})${why}.`,
  )
}

function gaveUp(
  range: number,
  ranges: number,
  node: string | undefined,
  cause: CarillonError | undefined,
  waitedMs: number,
): CarillonError {
  const why = cause?.message ?? `Node ${node} is not responsible for these tasks.`
  return new CarillonError(
    'NOT_OWNER',
    `Could not list some tasks (hash range ${range} of ${ranges}) within ${Math.round(waitedMs)} ms. Request this page again when their node is reachable. Cause: ${why}`,
    { cause },
  )
}
