/**
 * A PeerLink is the calling side of a session with another node's engine. It numbers requests, matches responses to
 * them and sends one frame per turn. When the session ends, pending calls are reported as lost. A lost call may have
 * executed, but resending it unchanged is safe.
 *
 * The number of pending calls is limited. Callers must check `isFull` before sending.
 */

import type { CarillonError } from '../../../errors.ts'
import { ByteReader, ByteWriter, CorruptBytes } from '../../../lib/bytes.ts'
import { EarliestTimer } from '../../../lib/time/earliest-timer.ts'
import type { Definition } from '../../../model/task/definition.ts'
import { type CallRequest, callDefinitionOf } from '../../../model/wire/calls.ts'
import { JSON_BYTES_MAX, MESSAGE, parseJson, readError, readScheduled } from '../../../model/wire/frame.ts'
import { typeText } from '../../../model/wire/shapes.ts'
import type { Clock, Timer } from '../../../ports/clock.ts'
import type { WorkerChannel } from '../../../ports/worker-channel.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import type { LinkWorker } from '../../dispatch/remote/forwarding-link.ts'
import type { ScheduleResults } from '../../requests/schedule.ts'

/** Receives the outcome of a call exactly once, and never synchronously. */
export interface LinkResponder {
  /** Receives one result per scheduled task, or an empty list if all tasks were created. */
  scheduled?(results: ScheduleResults, copies: number): void
  /** Receives the JSON response to `call`. */
  answered(json: string): void
  refused(error: CarillonError): void
  /** Called if the session ends before the response arrives. */
  lost(): void
}

export interface LinkLimits {
  /**
   * The maximum number of pending calls, where a batch counts as one. A higher value absorbs longer bursts but uses
   * more memory.
   */
  readonly callsMax: number
  /** The maximum total size of pending task definitions. */
  readonly bytesMax: number
}

interface LinkHost {
  /** Schedules the end-of-turn flush after a message was received or buffered. */
  requestTurnEnd(): void
  closed(link: PeerLink): void
  /** Called when the link begins to watch a call. Returns when the response is due, in monotonic ms. */
  watchCall?(): number
  failed(error: unknown): void
}

interface PendingLinkCall {
  readonly responder: LinkResponder
  /** The number of tasks in a batch, or 0 for any other call. */
  readonly count: number
  readonly bytes: number
}

/** A frame of this size is sent without waiting for the end of the turn. */
const FLUSH_THRESHOLD_BYTES = 8 * 1024 * 1024

export class PeerLink {
  readonly node: string
  readonly #channel: WorkerChannel
  readonly #limits: LinkLimits
  readonly #host: LinkHost
  readonly #worker: LinkWorker | undefined
  readonly #out = new ByteWriter(16 * 1024)
  readonly #pending = new Map<number, PendingLinkCall>()
  #pendingBytes = 0
  #nextCall = 1
  #round: number | undefined
  #isOpen = true
  /** One pending call at a time serves as a sample of the link's response time. */
  #watchedCall: number | undefined
  /** When the watched call is overdue, in monotonic ms. */
  responseDueAt: number | undefined

  constructor(
    node: string,
    channel: WorkerChannel,
    limits: LinkLimits,
    host: LinkHost,
    worker: LinkWorker | undefined,
  ) {
    this.node = node
    this.#channel = channel
    this.#limits = limits
    this.#host = host
    this.#worker = worker
  }

  start(): void {
    this.#channel.start({ frame: bytes => this.#onFrame(bytes), closed: () => this.#onClosed() })
    this.#worker?.opened(responded => this.#ping(responded))
    this.#host.requestTurnEnd()
  }

  get isOpen(): boolean {
    return this.#isOpen
  }

  /** Whether the pending calls have reached a limit. */
  get isFull(): boolean {
    return this.#pending.size >= this.#limits.callsMax || this.#pendingBytes >= this.#limits.bytesMax
  }

  /** Queries may exceed the limits a little, because calls that wait for results can fill a link for hours. */
  get isFullForQueries(): boolean {
    const { callsMax, bytesMax } = this.#limits
    return (
      this.#pending.size >= callsMax * QUERY_LIMIT_FACTOR ||
      this.#pendingBytes >= bytesMax * QUERY_LIMIT_FACTOR
    )
  }

  get pending(): number {
    return this.#pending.size
  }

  /**
   * Forwards one caller's definitions and deduplication mark unchanged. See engine/requests/call-order.ts for `round`.
   */
  schedule(definitions: readonly Definition[], mark: number, responder: LinkResponder, round = 0): void {
    const out = this.#out
    this.#writeRound(round)
    const from = out.position
    const call = this.#nextCall++
    out.u8(MESSAGE.schedule)
    out.varuint(call)
    out.varuint(mark)
    out.varuint(definitions.length)
    for (const { source, start, end } of definitions) {
      out.u32le(end - start)
      out.slice(source, start, end)
    }
    const bytes = out.position - from
    this.#pending.set(call, { responder, count: definitions.length, bytes })
    this.#pendingBytes += bytes
    this.#watch(call)
    this.#afterWrite()
  }

  /** Sends a call and returns its number. `round` matters only for calls about a task. */
  call(request: CallRequest, responder: LinkResponder, round = this.#round): number {
    this.#writeRound(round)
    const call = this.#nextCall++
    this.#pending.set(call, { responder, count: 0, bytes: 0 })
    if (callDefinitionOf(request.method)?.waits === undefined) this.#watch(call)
    this.#write(call, request)
    return call
  }

  /** Marks the next call as resent (engine/requests/rejected-requests.ts). */
  announceResend(): void {
    const call = this.#nextCall++
    this.#write(call, { method: 'forget', call: 0, resendsUpTo: call + 1 })
  }

  /** Cancels a pending call on both nodes. */
  forget(call: number): void {
    if (!this.#isOpen || !this.#take(call)) return
    this.#write(this.#nextCall++, { method: 'forget', call })
  }

  /** Sends the messages buffered during this turn. */
  flush(): void {
    if (!this.#isOpen) return
    this.#worker?.takeOutgoing(this.#out)
    this.#send()
  }

  close(): void {
    if (!this.#isOpen) return
    this.#channel.close()
    this.#onClosed()
  }

  /** Pings the peer. The protocol has no ping request, so this cancels call 0, which never exists. */
  #ping(responded: () => void): void {
    this.call(
      { method: 'forget', call: 0 },
      { answered: responded, refused: responded, lost: () => undefined },
    )
  }

  #watch(call: number): void {
    if (this.#watchedCall !== undefined) return
    this.#watchedCall = call
    this.responseDueAt = this.#host.watchCall?.()
  }

  #writeRound(round: number | undefined): void {
    if (round === undefined || round === this.#round) return
    this.#round = round
    this.#out.u8(MESSAGE.round)
    this.#out.varuint(round)
  }

  #write(call: number, request: CallRequest): void {
    this.#out.u8(MESSAGE.call)
    this.#out.varuint(call)
    this.#out.utf8(JSON.stringify(request))
    this.#afterWrite()
  }

  #afterWrite(): void {
    if (this.#out.position >= FLUSH_THRESHOLD_BYTES) this.#send()
    this.#host.requestTurnEnd()
  }

  #send(): void {
    if (this.#out.position === 0) return
    this.#channel.send(this.#out.take())
    this.#out.reset()
  }

  #take(call: number): PendingLinkCall | undefined {
    const pending = this.#pending.get(call)
    if (pending === undefined) return undefined
    this.#pending.delete(call)
    if (call === this.#watchedCall) this.#watchedCall = this.responseDueAt = undefined
    this.#pendingBytes -= pending.bytes
    return pending
  }

  #onFrame(bytes: Uint8Array): void {
    if (!this.#isOpen) return
    try {
      const reader = new ByteReader(bytes)
      while (reader.remaining > 0 && this.#isOpen) this.#readMessage(reader.u8(), reader)
    } catch (error) {
      if (!(error instanceof CorruptBytes)) return this.#host.failed(error)
      // The rest of the stream cannot be trusted after a malformed message.
      this.close()
    }
    this.#host.requestTurnEnd()
  }

  #readMessage(type: number, reader: ByteReader): void {
    if (type === MESSAGE.scheduled) this.#readBatchResponse(reader)
    else if (type === MESSAGE.answer) this.#readResponse(reader)
    // Skip the peer's events, which are meant for its own clients.
    else if (type === MESSAGE.event) reader.utf8(JSON_BYTES_MAX)
    else if (this.#worker?.handleMessage(type, reader) !== true)
      throw new CorruptBytes(`unknown message type ${type}`)
  }

  #readBatchResponse(reader: ByteReader): void {
    const call = reader.varuint()
    const { count, copies, results } = readScheduled(reader)
    const pending = this.#pending.get(call)
    if (pending === undefined) return
    // A count of 0 denotes a plain call, which must never get a batch response.
    if (pending.count !== count || count === 0)
      throw new CorruptBytes(
        `call ${call} scheduled ${pending.count} tasks, but its response has ${count} results`,
      )
    this.#take(call)
    pending.responder.scheduled?.(results ?? ALL_CREATED, copies)
  }

  #readResponse(reader: ByteReader): void {
    const call = reader.varuint()
    const isOk = reader.u8() === 1
    const text = reader.utf8(JSON_BYTES_MAX)
    const pending = this.#pending.get(call)
    if (pending === undefined) return
    // Validate before removing the pending call, so that a malformed response still reports the call as lost.
    if (pending.count > 0)
      throw new CorruptBytes(
        `call ${call} scheduled ${pending.count} tasks, but its response is not a batch response`,
      )
    const error = isOk ? undefined : readError(text)
    if (isOk) validateResponse(text)
    this.#take(call)
    if (error === undefined) pending.responder.answered(text)
    else pending.responder.refused(error)
  }

  #onClosed(): void {
    if (!this.#isOpen) return
    this.#isOpen = false
    this.#worker?.closed()
    const pending = [...this.#pending.values()]
    this.#pending.clear()
    this.#pendingBytes = 0
    this.#host.closed(this)
    for (const { responder } of pending) responder.lost()
    this.#host.requestTurnEnd()
  }
}

const QUERY_LIMIT_FACTOR = 1.1

const ALL_CREATED: ScheduleResults = Object.freeze([])

/** Validates a response, because it is forwarded unchanged and must not break the client's parser. */
function validateResponse(text: string): void {
  const answer = parseJson(text)
  if (typeof answer !== 'object' || answer === null)
    throw new CorruptBytes(`a response is ${typeText(answer)} (expected an object)`)
}

// --- PeerLinks maintains a link to each connected member
//
// A closed link is reopened after a short delay. A link to an `away` member is closed immediately, because that member
// may never respond. A connected `gone` member is draining, and keeps its link so that other nodes can fetch its run
// history.

interface PeerLinksParts {
  readonly clock: Clock
  readonly self: string
  /** Opens a session, or returns undefined if the node is not connected. */
  readonly open: (node: string) => WorkerChannel | undefined
  /** Creates the worker that executes the runs forwarded by a node. */
  readonly workerFor?: ((node: string) => LinkWorker) | undefined
  /** Called when a new link opens. */
  readonly opened: (link: PeerLink) => void
  /** Called repeatedly while a response from the node is overdue. */
  readonly overdue: (node: string) => void
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void
}

/** The delay before a closed link is reopened. */
const REOPEN_MS = 200
/** A call without a response is overdue after this time. */
const RESPONSE_MS = 1000

export class PeerLinks {
  readonly #parts: PeerLinksParts
  readonly #limits: LinkLimits
  readonly #connected = new Set<string>()
  readonly #links = new Map<string, PeerLink>()
  #members: ReadonlySet<string> = new Set()
  #timer: Timer | undefined
  readonly #responseTimer: EarliestTimer
  #isStopped = false

  constructor(parts: PeerLinksParts, limits: LinkLimits) {
    this.#parts = parts
    this.#responseTimer = new EarliestTimer(parts.clock, () => this.#reportOverdueLinks())
    this.#limits = limits
  }

  get(node: string): PeerLink | undefined {
    return this.#links.get(node)
  }

  get all(): Iterable<PeerLink> {
    return this.#links.values()
  }

  connected(node: string): void {
    this.#connected.add(node)
    this.#ensureLink(node)
  }

  disconnected(node: string): void {
    this.#connected.delete(node)
    this.#links.get(node)?.close()
  }

  viewChanged(view: MemberView): void {
    const reachable = view.stores.filter(({ state, node }) => state !== 'away' && node !== this.#parts.self)
    this.#members = new Set(reachable.map(({ node }) => node))
    for (const link of [...this.#links.values()]) if (!this.#members.has(link.node)) link.close()
    for (const node of this.#connected) this.#ensureLink(node)
  }

  /** Flushes all links at the end of a turn. */
  flush(): void {
    for (const link of this.#links.values()) link.flush()
  }

  stop(): void {
    this.#isStopped = true
    this.#responseTimer.stop()
    this.#timer?.cancel()
    for (const link of [...this.#links.values()]) link.close()
  }

  #ensureLink(node: string): void {
    if (this.#isStopped || !this.#members.has(node) || this.#links.has(node)) return
    const channel = this.#parts.open(node)
    if (channel === undefined) return
    const { workerFor, opened, requestTurnEnd, failed } = this.#parts
    const host = {
      requestTurnEnd,
      failed,
      closed: (link: PeerLink) => this.#onClosed(link),
      watchCall: () => this.#watchCall(),
    }
    const link = new PeerLink(node, channel, this.#limits, host, workerFor?.(node))
    this.#links.set(node, link)
    link.start()
    opened(link)
  }

  #watchCall(): number {
    const dueAt = this.#parts.clock.monotonic() + RESPONSE_MS
    this.#responseTimer.fireBy(dueAt)
    return dueAt
  }

  #reportOverdueLinks(): void {
    const { clock, overdue } = this.#parts
    for (const link of this.#links.values()) {
      if (link.responseDueAt === undefined) continue
      if (link.responseDueAt > clock.monotonic()) this.#responseTimer.fireBy(link.responseDueAt)
      else {
        link.responseDueAt = this.#watchCall()
        overdue(link.node)
      }
    }
  }

  #onClosed({ node }: PeerLink): void {
    this.#links.delete(node)
    if (this.#isStopped || !this.#connected.has(node)) return
    this.#timer?.cancel()
    this.#timer = this.#parts.clock.setTimer(REOPEN_MS, () => {
      for (const each of this.#connected) this.#ensureLink(each)
    })
  }
}
