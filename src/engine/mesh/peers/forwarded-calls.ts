/**
 * A call on its way: what a client of this node asked, and how far it has come. A call has a part for each range that it is
 * about; parts for one node go there together. The client is answered once, when all parts are.
 */

import { CarillonError } from '../../../errors.ts'
import { EarliestTimer } from '../../../lib/earliest-timer.ts'
import { RecentMap } from '../../../lib/fast-maps.ts'
import type { Definition } from '../../../model/task/definition.ts'
import { callOf, type TaskRequest } from '../../../model/wire/calls.ts'
import type { Clock } from '../../../ports/clock.ts'
import { idOf } from '../../requests/change-tasks.ts'
import type { Client } from '../../requests/request-router.ts'
import type { Results, ScheduleResult } from '../../requests/schedule.ts'

/** Tasks to be scheduled, of one caller. */
export interface TaskBatch {
  readonly method: 'schedule'
  readonly definitions: readonly Definition[]
  readonly mark: number
}

/** The part of a call about one range. It waits, or is at a node, until it is settled: answered, or given up. */
export interface CallPart {
  readonly call: ForwardedCall
  readonly range: number
  /** Its items in a batch. */
  readonly indexes: readonly number[]
  /** The node that has it now, and the round in which it went there (engine/requests/call-order.ts). */
  at: { readonly node: string; readonly round: number; readonly forget: () => void } | undefined
  /** How often it was sent in vain. */
  tries: number
  /** The last node that had it and did not answer: it may have been carried out. */
  unanswered: string | undefined
  isSettled: boolean
  /** Changes of its tasks that came before it and were not settled then; later calls that wait for it. */
  before: readonly CallPart[]
  readonly followers: CallPart[]
}

export class ForwardedCall {
  readonly client: Client
  readonly number: number
  request: TaskBatch | TaskRequest
  readonly parts: readonly CallPart[]
  /** Its weight among the calls that wait for other nodes; 0: nothing yet. */
  items = 0
  bytes = 0
  /** Given up then, monotonic ms. */
  until = Number.POSITIVE_INFINITY
  #results: Array<ScheduleResult | undefined> | undefined
  #copies = Number.POSITIVE_INFINITY
  /** Parts that are not settled. */
  left: number

  constructor(
    client: Client,
    number: number,
    request: TaskBatch | TaskRequest,
    rangeOf: (id: string) => number,
  ) {
    this.client = client
    this.number = number
    this.request = request
    const byRange = new RecentMap<number, number[]>()
    const count = request.method === 'schedule' ? request.definitions.length : 1
    for (let i = 0; i < count; i++) {
      const range = rangeOf(this.taskId(i))
      if (request.method === 'schedule') (request.definitions[i] as Definition).range = range
      const indexes = byRange.get(range)
      if (indexes === undefined) byRange.set(range, [i])
      else indexes.push(i)
    }
    this.parts = Array.from(byRange, ([range, indexes]) => ({
      call: this,
      range,
      indexes,
      at: undefined,
      tries: 0,
      unanswered: undefined,
      isSettled: false,
      before: NONE,
      followers: [],
    }))
    this.left = this.parts.length
  }

  /** Questions only wait for changes before them. */
  get isChange(): boolean {
    const { method } = this.request
    return method === 'schedule' || callOf(method)?.kind === 'change'
  }

  /** It waits for an end, which may take for ever. */
  get hasNoDeadline(): boolean {
    return callOf(this.request.method)?.waits === 'without limit'
  }

  taskId(index: number): string {
    const { request } = this
    return request.method === 'schedule' ? (request.definitions[index] as Definition).id : idOf(request.id)
  }

  /** No other call can name the task before it is answered: the library has made the id. */
  isMinted(index: number): boolean {
    return this.request.method === 'schedule' && this.request.definitions[index]?.isGenerated === true
  }

  /** `results`: of the part, item by item; empty: all were created. */
  scheduled(part: CallPart, results: Results, copies: number): void {
    if (!this.#settle(part)) return
    const count = this.request.method === 'schedule' ? this.request.definitions.length : 1
    if (results.length === 0 || results.some(result => !(result instanceof CarillonError)))
      this.#copies = Math.min(this.#copies, copies)
    if (results.length > 0) {
      this.#results ??= new Array<ScheduleResult | undefined>(count)
      for (const [i, index] of part.indexes.entries()) this.#results[index] = results[i]
    }
    const least = Number.isFinite(this.#copies) ? this.#copies : 0
    if (this.left === 0) this.client.scheduled(this.number, this.#results ?? NONE, count, least)
  }

  answered(part: CallPart, json: string): void {
    if (this.#settle(part)) this.client.answerText(this.number, json)
  }

  refused(part: CallPart, error: CarillonError): void {
    if (this.request.method === 'schedule')
      this.scheduled(part, new Array<CarillonError>(part.indexes.length).fill(error), 0)
    else if (this.#settle(part)) this.client.refuse(this.number, error)
  }

  /** All parts are settled. Tables that Maps have given up still hold the call, which would keep its tasks from dying young. */
  release(): void {
    if (this.request.method === 'schedule') this.request = { ...this.request, definitions: NONE }
  }

  get isReleased(): boolean {
    return this.request.method === 'schedule' && this.request.definitions === NONE
  }

  /** Nobody waits for the answer any more. */
  drop(): void {
    for (const part of this.parts) this.#settle(part)
  }

  #settle(part: CallPart): boolean {
    if (part.isSettled) return false
    part.isSettled = true
    this.left--
    return true
  }
}

const NONE: readonly never[] = Object.freeze([])

/** Why a part is given up: what the caller has to know, and can do. `why`: what kept nodes from taking it, as far as that is known. */
export function givenUp(
  { call, unanswered }: CallPart,
  why: string | undefined,
  afterMs: number,
  rejection: string | undefined,
): CarillonError {
  const { request } = call
  const what = request.method === 'schedule' ? 'the task' : `"${request.id}"`
  if (unanswered !== undefined && call.isChange) {
    return new CarillonError(
      'NOT_DURABLE',
      `Node ${unanswered}, which is responsible for ${what}, did not respond within ${afterMs} ms. The call may or may not have taken effect. Retry with the same id or key.`,
    )
  }
  if (unanswered !== undefined) {
    return new CarillonError(
      'UNREACHABLE',
      `Node ${unanswered}, which is responsible for ${what}, did not respond within ${afterMs} ms. Retry the call, or call another node.`,
    )
  }
  if (why !== undefined)
    return new CarillonError('NOT_OWNER', `No node accepted the call for ${what} within ${afterMs} ms${why}`)
  return new CarillonError(
    'NOT_OWNER',
    rejection === undefined
      ? `No node responsible for ${what} was found within ${afterMs} ms. Nothing was changed. Retry when more nodes are reachable.`
      : `This node has not joined a mesh, so it cannot find the node responsible for ${what}. Nothing was changed. ${rejection}`,
  )
}

// --- The calls that wait for other nodes: bounded in items and bytes, and each with a deadline, unless it waits for an end.

export interface CallLimitsOptions {
  /** How long a call is asked again that nobody takes or answers, ms. Longer: fewer errors in a takeover, later ones in a cut. */
  readonly callDeadlineMs: number
  /** Most tasks and other calls that are under way to other nodes. More: longer bursts; each costs memory. */
  readonly callsMax: number
  /** Of definitions under way, bytes. */
  readonly bytesMax: number
}

export class CallLimits {
  readonly #clock: Clock
  readonly #options: CallLimitsOptions
  /** Those with a deadline, in its order. */
  readonly #calls = new Set<ForwardedCall>()
  readonly #earliestTimer: EarliestTimer
  #items = 0
  #bytes = 0

  constructor(clock: Clock, options: CallLimitsOptions, expired: (calls: readonly ForwardedCall[]) => void) {
    this.#clock = clock
    this.#options = options
    this.#earliestTimer = new EarliestTimer(clock, () => {
      const calls = this.#expired()
      if (calls.length > 0) expired(calls)
      for (const { until } of this.#calls) return this.#earliestTimer.by(until)
    })
  }

  /** From now on the call counts, and its time runs. Returns why there is no room for it, if so. */
  add(call: ForwardedCall): CarillonError | undefined {
    const { callDeadlineMs, callsMax, bytesMax } = this.#options
    if (call.items > 0) return undefined
    if (this.#items >= callsMax || this.#bytes >= bytesMax) return this.#tooMany()
    const { request } = call
    call.items = request.method === 'schedule' ? request.definitions.length : 1
    if (request.method === 'schedule')
      for (const { start, end } of request.definitions) call.bytes += end - start
    this.#items += call.items
    this.#bytes += call.bytes
    if (call.hasNoDeadline) return undefined
    call.until = this.#clock.monotonic() + callDeadlineMs
    this.#calls.add(call)
    this.#earliestTimer.by(call.until)
    return undefined
  }

  remove(call: ForwardedCall): void {
    this.#calls.delete(call)
    this.#items -= call.items
    this.#bytes -= call.bytes
    call.items = 0
    call.bytes = 0
  }

  stop(): void {
    this.#earliestTimer.cancel()
  }

  #expired(): ForwardedCall[] {
    const now = this.#clock.monotonic()
    const expired: ForwardedCall[] = []
    for (const call of this.#calls) {
      if (call.until > now) break
      expired.push(call)
    }
    return expired
  }

  #tooMany(): CarillonError {
    const { callsMax, bytesMax } = this.#options
    const isByCount = this.#items >= callsMax
    const what = isByCount ? `${this.#items} requests` : `${this.#bytes} bytes of tasks`
    return new CarillonError(
      'TOO_MANY',
      `${what} are waiting for a response from other nodes, and the limit is ${isByCount ? callsMax : bytesMax}. Await earlier calls first.`,
    )
  }
}

// --- The calls of one client that have no answer yet, and their order.
//
// Invariant: changes of a task are carried out in the order in which the client asked for them, whichever nodes own it
// meanwhile, and a question sees the changes before it. So a call goes to a node only once each earlier change of its tasks is
// settled, or at the same node in the same round: of a round that node carries out a first part, and refuses the rest
// (engine/requests/call-order.ts). There is no order of different tasks.

export class ClientCalls {
  readonly byNumber = new Map<number, ForwardedCall>()
  /** By task: the last change that is not settled. */
  readonly #last = new Map<string, CallPart>()

  add(call: ForwardedCall): void {
    this.byNumber.set(call.number, call)
    for (const part of call.parts) {
      const before = new Set<CallPart>()
      for (const index of part.indexes) {
        if (call.isMinted(index)) continue
        const id = call.taskId(index)
        const last = this.#last.get(id)
        if (last !== undefined && last !== part) before.add(last)
        if (call.isChange) this.#last.set(id, part)
      }
      part.before = [...before]
    }
  }

  /** A part is settled. */
  settled(part: CallPart): void {
    const { call } = part
    if (call.left === 0 && this.byNumber.get(call.number) === call) this.byNumber.delete(call.number)
    // Else the calls about a task would keep each other in memory.
    part.before = []
    // A node may answer a part that was given up, after another one's late answer has released the call.
    if (this.#last.size === 0 || call.isReleased) return
    for (const index of part.indexes) {
      const id = call.taskId(index)
      if (this.#last.get(id) === part) this.#last.delete(id)
    }
  }
}

/** The first earlier change that keeps the part from going to the node in this round. */
export function changeBefore({ before }: CallPart, node: string, round: number): CallPart | undefined {
  return before.find(({ isSettled, at }) => !isSettled && (at?.node !== node || at.round !== round))
}
