/**
 * PeerLink: the client's half of a session with the engine of another node. It numbers what is asked there, and brings
 * each its answer once; when the session ends, all that has none is told that it is lost: nobody knows then whether it was
 * carried out, and to ask again in the same bytes is safe. The messages of a turn go out as one frame.
 *
 * Calls without an answer are bounded: beyond that the link is full, and takes nothing.
 */

import { CarillonError } from '../../../errors.ts'
import { ByteReader, ByteWriter, CorruptBytes } from '../../../lib/bytes.ts'
import { encodeCall } from '../../../model/task/compatibility-codec.ts'
import type { Definition } from '../../../model/task/definition.ts'
import type { CallRequest } from '../../../model/wire/calls.ts'
import { JSON_BYTES_MAX, MESSAGE, parseJson, readError, readScheduled } from '../../../model/wire/frame.ts'
import type { Clock, Timer } from '../../../ports/clock.ts'
import type { WorkerChannel } from '../../../ports/worker-channel.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import type { LinkWorker } from '../../dispatch/forwarding-link.ts'
import type { Results } from '../../requests/schedule.ts'

/** Is told once what became of a call, and never inside the call that asked. */
export interface LinkResponder {
  /** Of `schedule`: item by item; empty if all were created. */
  scheduled?(results: Results, copies: number): void
  /** Of `call`: the answer, as JSON. */
  answered(json: string): void
  refused(error: CarillonError): void
  /** The session has ended without an answer. */
  lost(): void
}

export interface LinkLimits {
  /** Calls without an answer, batches counted once. More: longer bursts; each costs memory until it is answered. */
  readonly callsMax: number
  /** Of definitions without an answer, bytes. */
  readonly bytesMax: number
}

interface LinkHost {
  /** Something came in, or has to go out: the turn must be ended. */
  requestTurnEnd(): void
  closed(link: PeerLink): void
  failed(error: unknown): void
}

interface Pending {
  readonly asker: LinkResponder
  /** Items of a batch; 0: a call. */
  readonly count: number
  readonly bytes: number
}

/** A frame of a turn that has grown to this is sent at once. */
const FRAME_BYTES = 8 * 1024 * 1024

export class PeerLink {
  readonly node: string
  readonly #channel: WorkerChannel
  readonly #limits: LinkLimits
  readonly #host: LinkHost
  readonly #worker: LinkWorker | undefined
  readonly #out = new ByteWriter(16 * 1024)
  readonly #pending = new Map<number, Pending>()
  #pendingBytes = 0
  #nextCall = 1
  #round: number | undefined
  #isOpen = true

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
    this.#channel.start({ frame: bytes => this.#frame(bytes), closed: () => this.#closed() })
    this.#worker?.opened()
    this.#host.requestTurnEnd()
  }

  get isOpen(): boolean {
    return this.#isOpen
  }

  /** Asks without an answer are as many as may be. */
  get isFull(): boolean {
    return this.#pending.size >= this.#limits.callsMax || this.#pendingBytes >= this.#limits.bytesMax
  }

  get pending(): number {
    return this.#pending.size
  }

  /** These definitions of one caller, in the bytes in which they came; `mark` is the caller's, `round` as engine/requests/call-order.ts has it. */
  schedule(definitions: readonly Definition[], mark: number, asker: LinkResponder, round = 0): void {
    const out = this.#out
    this.#inRound(round)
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
    this.#pending.set(call, { asker, count: definitions.length, bytes })
    this.#pendingBytes += bytes
    this.#gathered()
  }

  /** Returns the number of the call. `round`: of one about a task. */
  call(request: CallRequest, asker: LinkResponder, round = this.#round): number {
    this.#inRound(round)
    const call = this.#nextCall++
    this.#pending.set(call, { asker, count: 0, bytes: 0 })
    this.#write(call, request)
    return call
  }

  /** Nobody waits for its answer any more. */
  forget(call: number): void {
    if (!this.#isOpen || !this.#take(call)) return
    this.#write(this.#nextCall++, { method: 'forget', call })
  }

  /** Sends what this turn gathered. */
  flush(): void {
    if (!this.#isOpen) return
    this.#worker?.takeOutgoing(this.#out)
    this.#send()
  }

  close(): void {
    if (!this.#isOpen) return
    this.#channel.close()
    this.#closed()
  }

  #inRound(round: number | undefined): void {
    if (round === undefined || round === this.#round) return
    this.#round = round
    this.#out.u8(MESSAGE.round)
    this.#out.varuint(round)
  }

  #write(call: number, request: CallRequest): void {
    this.#out.u8(MESSAGE.call)
    this.#out.varuint(call)
    this.#out.utf8(encodeCall(request))
    this.#gathered()
  }

  #gathered(): void {
    if (this.#out.position >= FRAME_BYTES) this.#send()
    this.#host.requestTurnEnd()
  }

  #send(): void {
    if (this.#out.position === 0) return
    this.#channel.send(this.#out.take())
    this.#out.reset()
  }

  #take(call: number): Pending | undefined {
    const pending = this.#pending.get(call)
    if (pending === undefined) return undefined
    this.#pending.delete(call)
    this.#pendingBytes -= pending.bytes
    return pending
  }

  #frame(bytes: Uint8Array): void {
    if (!this.#isOpen) return
    try {
      const reader = new ByteReader(bytes)
      while (reader.remaining > 0 && this.#isOpen) this.#message(reader.u8(), reader)
    } catch (error) {
      if (!(error instanceof CorruptBytes)) return this.#host.failed(error)
      // Nothing behind it can be trusted.
      this.close()
    }
    this.#host.requestTurnEnd()
  }

  #message(type: number, reader: ByteReader): void {
    if (type === MESSAGE.scheduled) this.#scheduled(reader)
    else if (type === MESSAGE.answer) this.#answer(reader)
    // Events of the other node are for its own clients.
    else if (type === MESSAGE.event) reader.utf8(JSON_BYTES_MAX)
    else if (this.#worker?.handleMessage(type, reader) !== true)
      throw new CorruptBytes(`unknown message ${type}`)
  }

  #scheduled(reader: ByteReader): void {
    const call = reader.varuint()
    const { count, copies, results } = readScheduled(reader)
    const pending = this.#pending.get(call)
    if (pending === undefined) return
    // A call has no items: this is not its answer, however many it tells of.
    if (pending.count !== count || count === 0)
      throw new CorruptBytes(`${count} answers to ${pending.count} tasks`)
    this.#take(call)
    pending.asker.scheduled?.(results ?? NOTHING_SPECIAL, copies)
  }

  #answer(reader: ByteReader): void {
    const call = reader.varuint()
    const isOk = reader.u8() === 1
    const text = reader.utf8(JSON_BYTES_MAX)
    const pending = this.#pending.get(call)
    if (pending === undefined) return
    // All is read before it counts as answered: else nobody would tell who asked that the link is lost.
    if (pending.count > 0) throw new CorruptBytes('the answer to a batch is none')
    const error = isOk ? undefined : readError(text)
    if (isOk) checkAnswer(text)
    this.#take(call)
    if (error === undefined) pending.asker.answered(text)
    else pending.asker.refused(error)
  }

  #closed(): void {
    if (!this.#isOpen) return
    this.#isOpen = false
    this.#worker?.closed()
    const pending = [...this.#pending.values()]
    this.#pending.clear()
    this.#pendingBytes = 0
    this.#host.closed(this)
    for (const { asker } of pending) asker.lost()
    this.#host.requestTurnEnd()
  }
}

const NOTHING_SPECIAL: Results = Object.freeze([])

/** It goes on as it is to whoever asked, and must not break what reads it there. */
function checkAnswer(text: string): void {
  const answer = parseJson(text)
  if (typeof answer !== 'object' || answer === null) throw new CorruptBytes('an answer that is no object')
}

// --- One question to another node, with a time limit.

/**
 * The answer, as JSON. Rejects with UNREACHABLE if there is no link, or it does not come in time; with TOO_MANY if the node has too many
 * calls to answer already; or with the node's refusal.
 */
export function askLink(
  clock: Clock,
  node: string,
  link: PeerLink | undefined,
  request: CallRequest,
  withinMs: number,
): Promise<string> {
  return new Promise((resolve, reject) => {
    if (link === undefined) return reject(silentNode(node))
    if (link.isFull)
      return reject(
        new CarillonError('TOO_MANY', `Too many calls are in flight to node ${node}. Retry later.`),
      )
    let call = 0
    const timer = clock.setTimer(withinMs, () => {
      link.forget(call)
      reject(silentNode(node))
    })
    const ends = (end: () => void): void => {
      timer.cancel()
      end()
    }
    call = link.call(request, {
      answered: json => ends(() => resolve(json)),
      refused: error => ends(() => reject(error)),
      lost: () => ends(() => reject(silentNode(node))),
    })
  })
}

function silentNode(node: string): CarillonError {
  return new CarillonError('UNREACHABLE', `Node ${node} is not responding.`)
}

// --- PeerLinks: a link to each member that is connected. One that ends while its node is still there is opened again after a moment; one to
// a node that is away in the view ends at once, as that node may never answer. A node that is gone and connected leaves the mesh: it still has
// the past runs of its ranges, which others fetch.

interface PeerLinksParts {
  readonly clock: Clock
  readonly self: string
  /** A session with that node; undefined: it is not connected. */
  readonly open: (node: string) => WorkerChannel | undefined
  /** Runs handlers for that node. */
  readonly workerFor?: ((node: string) => LinkWorker) | undefined
  /** A link stands, where there was none. */
  readonly opened: (link: PeerLink) => void
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void
}

/** How soon a link that ended is opened again, ms. */
const REOPEN_MS = 200

export class PeerLinks {
  readonly #parts: PeerLinksParts
  readonly #limits: LinkLimits
  readonly #connected = new Set<string>()
  readonly #links = new Map<string, PeerLink>()
  #members: ReadonlySet<string> = new Set()
  #timer: Timer | undefined
  #isStopped = false

  constructor(parts: PeerLinksParts, limits: LinkLimits) {
    this.#parts = parts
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
    this.#look(node)
  }

  disconnected(node: string): void {
    this.#connected.delete(node)
    this.#links.get(node)?.close()
  }

  viewChanged(view: MemberView): void {
    const there = view.stores.filter(({ state, node }) => state !== 'away' && node !== this.#parts.self)
    this.#members = new Set(there.map(({ node }) => node))
    for (const link of [...this.#links.values()]) if (!this.#members.has(link.node)) link.close()
    for (const node of this.#connected) this.#look(node)
  }

  /** The end of a turn. */
  flush(): void {
    for (const link of this.#links.values()) link.flush()
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
    for (const link of [...this.#links.values()]) link.close()
  }

  #look(node: string): void {
    if (this.#isStopped || !this.#members.has(node) || this.#links.has(node)) return
    const channel = this.#parts.open(node)
    if (channel === undefined) return
    const { workerFor, opened, requestTurnEnd, failed } = this.#parts
    const host = { requestTurnEnd, failed, closed: (link: PeerLink) => this.#closed(link) }
    const link = new PeerLink(node, channel, this.#limits, host, workerFor?.(node))
    this.#links.set(node, link)
    link.start()
    opened(link)
  }

  #closed({ node }: PeerLink): void {
    this.#links.delete(node)
    if (this.#isStopped || !this.#connected.has(node)) return
    this.#timer?.cancel()
    this.#timer = this.#parts.clock.setTimer(REOPEN_MS, () => {
      for (const each of this.#connected) this.#look(each)
    })
  }
}
