/**
 * A simulated client of a mesh. It usually sends a call to the task's owner, according to a random node's view. After a
 * retryable error or a timeout, it picks a node again and resends the same bytes, until it gets a final response. It
 * also resends some acknowledged calls later, to simulate delayed duplicates.
 */

import { hash32 } from '../../../src/lib/hash.ts'
import type { CallRequest } from '../../../src/model/wire/calls.ts'
import { type Random, streamOf } from '../../../src/ports/random.ts'
import { CallFailed, encodeCall, encodeScheduleCall, encodeTaskDefinition } from '../../frames.ts'
import { type Op, type TaskSpec, UNSENT_CALL_FIELDS } from '../../history.ts'
import { SimulatedProcess } from '../../process.ts'
import type { Trace } from '../../trace.ts'
import type { VirtualClock } from '../../virtual-clock.ts'
import type { MeshHistory } from '../history.ts'
import { EngineLink, type Reply, type TaskNode } from './engine-link.ts'
import type { MeshOp, MeshTaskLog } from './mesh-op.ts'

interface ClientPorts {
  readonly clock: VirtualClock
  readonly random: Random
  readonly trace: Trace
  readonly history: MeshHistory
  readonly nodes: readonly TaskNode[]
  /** If set, each task without a tenant gets one of this many tenants, by its ID. */
  readonly tenants?: number | undefined
}

/** Error codes after which the client retries, because the call had no effect or an unknown effect. */
const RETRYABLE_CODES = new Set([
  'NOT_OWNER',
  'NOT_DURABLE',
  'CLOSED',
  'ENGINE_STOPPED',
  'STORE_FULL',
  'STORE_FAILED',
  'TOO_MANY',
])
/** Outcomes after which the call may or may not have been executed. */
export const INDETERMINATE_CODES = new Set([
  'NOT_DURABLE',
  'CLOSED',
  'ENGINE_STOPPED',
  'STORE_FAILED',
  'silence',
  'lost',
])
/** Fraction of calls that are sent directly to the owner, if it is known. */
const DIRECT_TO_OWNER_FRACTION = 0.8
/** Bounds for the call timeout. It may expire before or after the engine responds with NOT_DURABLE. */
const TIMEOUT_RANGE_MS = [1500, 7000] as const
const BACKOFF_FACTOR_MAX = 8

interface RequestItem {
  readonly op: MeshOp
  readonly definition: Uint8Array | undefined
  isDone: boolean
}

interface Request {
  readonly items: readonly RequestItem[]
  readonly call: CallRequest | undefined
  /** Whether this is a duplicate of an acknowledged request. */
  readonly isRepeat: boolean
  /** Number of transmissions so far. */
  sending: number
}

export class MeshClient {
  readonly number: number
  readonly caller: string
  readonly #ports: ClientPorts
  readonly #callerBytes: Uint8Array
  readonly #process: SimulatedProcess
  readonly #links = new Map<number, EngineLink>()
  /** Abandoned links, which stay open to receive late responses. */
  readonly #formerLinks: EngineLink[] = []
  readonly #pendingRequests = new Set<Request>()
  readonly #duplicateCallFraction: number
  /** Whether nodes forward this client's calls. Otherwise, the client must find the owner itself. */
  readonly #isForwardedByNodes: boolean
  #nextRequestNumber = 0
  /** The lowest request number without a final response, or undefined if it must be recomputed. */
  #cachedLowestPending: number | undefined
  /** Set when the simulation ends, to stop all retries. */
  isOver = false

  constructor(number: number, ports: ClientPorts, repeatShare: number) {
    this.number = number
    this.#ports = ports
    this.#duplicateCallFraction = repeatShare
    this.#isForwardedByNodes = number % 2 === 1
    this.#callerBytes = ports.random.bytes(8)
    this.caller = Buffer.from(this.#callerBytes).toString('hex')
    this.#process = new SimulatedProcess(ports.clock, ports.trace)
  }

  /** Number of calls without a final response. */
  get openCount(): number {
    let count = 0
    for (const request of this.#pendingRequests) if (!request.isRepeat) count++
    return count
  }

  /** Schedules the tasks in one batch call. Each task gets its own result. */
  schedule(tasks: ReadonlyArray<{ readonly story: MeshTaskLog; readonly spec: TaskSpec }>): void {
    const { tenants } = this.#ports
    const items = tasks.map(({ story: taskLog, spec }) => {
      const sent = tenants === undefined ? spec : { tenant: `t${hash32(taskLog.id) % tenants}`, ...spec }
      const op = this.#createOp('schedule', taskLog, spec, spec.madeAtWall)
      return {
        op,
        definition: encodeTaskDefinition(taskLog.id, sent, this.#callerBytes, op.n),
        isDone: false,
      }
    })
    this.#startRequest({ items, call: undefined, isRepeat: false, sending: 0 })
  }

  change(method: Exclude<Op['method'], 'schedule' | 'send'>, taskLog: MeshTaskLog): void {
    this.#call(taskLog, method, request => ({ method, ...request }))
  }

  /** Sends a message to the task's run. `value` is JSON. */
  send(taskLog: MeshTaskLog, name: string, value: string): MeshOp {
    return this.#call(taskLog, 'send', request => ({ method: 'send', ...request, name, value }))
  }

  closeAbandonedLinks(): void {
    for (const link of this.#formerLinks.splice(0)) link.close()
  }

  #call(
    taskLog: MeshTaskLog,
    method: Op['method'],
    callOf: (request: { id: string; caller: string; n: number; madeAt: number }) => CallRequest,
  ): MeshOp {
    const op = this.#createOp(method, taskLog, undefined, this.#ports.clock.now())
    const call = callOf({ id: taskLog.id, caller: this.caller, n: op.n, madeAt: op.madeAtWall })
    const items = [{ op, definition: undefined, isDone: false }]
    this.#startRequest({ items, call, isRepeat: false, sending: 0 })
    return op
  }

  #createOp(
    method: Op['method'],
    taskLog: MeshTaskLog,
    spec: TaskSpec | undefined,
    madeAtWall: number,
  ): MeshOp {
    const op: MeshOp = {
      method,
      isRouted: this.#isForwardedByNodes,
      story: taskLog,
      caller: this.caller,
      n: this.#nextRequestNumber++,
      target: taskLog.id,
      spec,
      sentAt: this.#ports.clock.monotonic(),
      madeAtWall,
      ...UNSENT_CALL_FIELDS,
      sends: [],
      answers: [],
    }
    taskLog.ops.push(op)
    this.#ports.history.count(`calls ${method}`)
    return op
  }

  #startRequest(request: Request): void {
    this.#pendingRequests.add(request)
    this.#send(request)
  }

  #send(request: Request): void {
    if (this.isOver) return
    const items = request.items.filter(item => !item.isDone)
    // A late response may have completed the request just before this retry.
    if (items[0] === undefined) return
    const link = this.#linkFor(items[0].op.target)
    if (link === undefined) return this.#retryLater(request, 300)
    const sending = ++request.sending
    const { clock } = this.#ports
    const random = this.#randomOf(request)
    for (const { op } of items) {
      op.sendCount++
      op.sends.push({ at: clock.monotonic(), node: link.node.number })
    }
    let isLate = false
    const timeout = clock.setTimer(
      TIMEOUT_RANGE_MS[0] + random.float() * (TIMEOUT_RANGE_MS[1] - TIMEOUT_RANGE_MS[0]),
      () => {
        isLate = true
        link.abandon()
        this.#onNoResponse(request, items, link, 'silence', sending)
      },
    )
    link.send(call => this.#encodeRequest(request, items, call), {
      answered: reply => {
        timeout.cancel()
        this.#onResponse(request, items, link, reply, isLate ? -1 : sending)
      },
      lost: () => {
        timeout.cancel()
        if (!isLate) this.#onNoResponse(request, items, link, 'lost', sending)
      },
    })
  }

  #encodeRequest({ call: change }: Request, items: readonly RequestItem[], call: number): Uint8Array {
    if (change !== undefined) return encodeCall(call, change)
    return encodeScheduleCall(
      items.map(item => item.definition as Uint8Array),
      call,
      this.#lowestPendingNumber(),
    )
  }

  /** Returns the lowest request number that has no final response. */
  #lowestPendingNumber(): number {
    if (this.#cachedLowestPending !== undefined) return this.#cachedLowestPending
    let mark = this.#nextRequestNumber
    for (const { items } of this.#pendingRequests)
      for (const { op, isDone } of items) if (!isDone) mark = Math.min(mark, op.n)
    this.#cachedLowestPending = mark
    return mark
  }

  /** Picks a running node for the task and returns a link to it, replacing the link if it was abandoned. */
  #linkFor(id: string): EngineLink | undefined {
    const { nodes, history } = this.#ports
    const random = streamOf(this.#ports.random, id)
    const live = nodes.filter(node => node.life !== undefined)
    const any = live[Math.floor(random.float() * live.length)]
    if (any === undefined) return undefined
    const owner = random.float() < DIRECT_TO_OWNER_FRACTION ? any.ownerOf(id) : undefined
    const node = live.find(({ number }) => number === owner) ?? any
    const known = this.#links.get(node.number)
    if (known?.isOpen) return known
    const channel = node.attach(this.#process, !this.#isForwardedByNodes)
    if (channel === undefined) return undefined
    const link = new EngineLink(node, channel, text => history.fault(text))
    if (known !== undefined) this.#formerLinks.push(known)
    this.#links.set(node.number, link)
    return link
  }

  #onResponse(
    request: Request,
    items: readonly RequestItem[],
    link: EngineLink,
    reply: Reply,
    sending: number,
  ): void {
    const { history } = this.#ports
    const random = this.#randomOf(request)
    if (reply.results.length !== items.length) {
      return history.fault(`${reply.results.length} answers to ${items.length} items`)
    }
    let retryCode: string | undefined
    for (const [i, item] of items.entries()) {
      const result = reply.results[i] as string | CallFailed
      const code = result instanceof CallFailed ? result.code : result
      this.#recordResponse(item.op, link, code)
      if (item.isDone) continue
      if (RETRYABLE_CODES.has(code)) retryCode = code
      else this.#completeItem(request, item, code, reply.answer)
    }
    if (request.items.every(item => item.isDone)) return this.#completeRequest(request)
    // A late response needs no retry, because the timeout has already caused one.
    if (sending !== request.sending || retryCode === undefined) return
    this.#retryLater(
      request,
      retryCode === 'NOT_OWNER' ? 30 + 300 * random.float() : 200 + 800 * random.float(),
    )
  }

  #onNoResponse(
    request: Request,
    items: readonly RequestItem[],
    link: EngineLink,
    code: string,
    sending: number,
  ): void {
    for (const { op, isDone } of items) if (!isDone) this.#recordResponse(op, link, code)
    if (sending === request.sending && !request.items.every(item => item.isDone))
      this.#retryLater(request, 50)
  }

  #completeItem(
    request: Request,
    item: RequestItem,
    code: string,
    answer: Record<string, unknown> | undefined,
  ): void {
    const { clock, history, trace } = this.#ports
    const { op } = item
    item.isDone = true
    this.#cachedLowestPending = undefined
    if (request.isRepeat) {
      if (code !== op.outcome) history.count('repeated, and answered otherwise')
      return
    }
    op.ackAt = clock.monotonic()
    op.outcome = code
    op.answer = answer
    op.unknown = code === 'TOO_OLD' && op.answers.some(each => INDETERMINATE_CODES.has(each.code))
    history.count('acknowledged calls')
    trace.note(`ack ${op.method} ${op.target} n=${op.n}: ${code}`)
  }

  #completeRequest(request: Request): void {
    const { clock, history } = this.#ports
    const random = this.#randomOf(request)
    if (!this.#pendingRequests.delete(request)) return
    if (request.isRepeat || random.float() >= this.#duplicateCallFraction) return
    history.count('calls sent once more')
    const items = request.items.map(({ op, definition }) => ({ op, definition, isDone: false }))
    const repeat: Request = { items, call: request.call, isRepeat: true, sending: 0 }
    this.#pendingRequests.add(repeat)
    this.#cachedLowestPending = undefined
    clock.setTimer(20_000 * random.float() ** 2, () => this.#send(repeat))
  }

  /** Schedules a retry, with a delay that grows with the number of transmissions. */
  #retryLater(request: Request, ms: number): void {
    const waitMs = ms * Math.min(BACKOFF_FACTOR_MAX, 1 + request.sending / 4)
    this.#ports.clock.setTimer(waitMs * (0.5 + this.#randomOf(request).float()), () => this.#send(request))
  }

  /**
   * Returns the random generator for the request's task. Each task has its own, so that an extra retry does not change
   * the calls for other tasks.
   */
  #randomOf({ items }: Request): Random {
    return streamOf(this.#ports.random, items[0]?.op.target ?? '')
  }

  #recordResponse(op: MeshOp, { node }: EngineLink, code: string): void {
    const { clock, history } = this.#ports
    op.answers.push({ at: clock.monotonic(), node: node.number, code })
    if (RETRYABLE_CODES.has(code) || INDETERMINATE_CODES.has(code)) history.count(`answered ${code}`)
  }
}
