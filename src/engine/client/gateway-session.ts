/**
 * A client's session with its gateway node. It parses incoming frames, buffers outgoing messages and sends the proxy's
 * internal calls, such as liveness probes and peer discovery.
 */

import { CarillonError } from '../../errors.ts'
import { ByteReader, ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import type { CallRequest } from '../../model/wire/calls.ts'
import { JSON_BYTES_MAX, MESSAGE, readScheduled } from '../../model/wire/frame.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'

/** A response to a call from the application thread. */
export interface GatewayResponse {
  readonly call: number
  readonly kind: 'schedule' | 'call'
  /** The number of results in the response. */
  readonly count: number
  /** The error codes in the response. */
  readonly codes: readonly string[]
  /** The whole message. */
  readonly bytes: Uint8Array
}

interface GatewaySessionHost {
  answered(answer: GatewayResponse): void
  /** Called on the first response, which confirms that the gateway works. */
  proven(session: GatewaySession): void
  /** Called for worker protocol messages and events. */
  work(session: GatewaySession, type: number, reader: ByteReader): void
  /** Called after each frame has been processed. */
  frameReceived(session: GatewaySession): void
  /** Called when the gateway ends the session or sends a malformed message (`isBroken`). */
  ended(session: GatewaySession, isBroken: boolean): void
}

/** Internal calls are numbered from here, so they cannot collide with application calls, which start at 1. */
const FIRST_INTERNAL_CALL_ID = 2 ** 52

export class GatewaySession {
  readonly node: string
  readonly out = new ByteWriter(16 * 1024)
  /** Whether the gateway has responded at least once. */
  hasResponded = false
  /** When data last arrived from the gateway, in monotonic ms. */
  lastReceivedAt: number
  /** When the session was opened, in monotonic ms. */
  readonly openedAt: number
  readonly #channel: WorkerChannel
  readonly #host: GatewaySessionHost
  /** Internal calls that await a response, by call number. */
  readonly #pendingCalls = new Map<
    number,
    { readonly at: number | undefined; readonly then: (answer: unknown) => void }
  >()
  #nextInternalCallId = FIRST_INTERNAL_CALL_ID
  /** The gateway sent all unread frames after this time, in monotonic ms. */
  #readUpTo: number

  constructor(node: string, channel: WorkerChannel, host: GatewaySessionHost, now: number) {
    this.node = node
    this.#channel = channel
    this.#host = host
    this.lastReceivedAt = now
    this.openedAt = now
    this.#readUpTo = now
    channel.start({ frame: bytes => this.#onFrame(bytes), closed: () => host.ended(this, false) })
  }

  /**
   * Sends an internal call. `then` receives the response, or undefined if the call was rejected. Omit `now` for a call
   * that may be slow, so that it does not count towards the gateway's timeout.
   */
  sendInternalCall(
    request: CallRequest,
    now: number | undefined,
    then: (answer: unknown) => void = () => undefined,
  ): void {
    const call = this.#nextInternalCallId++
    this.#pendingCalls.set(call, { at: now, then })
    this.writeCall(call, request)
  }

  /** Cancels call 0. No such call exists, so this is the cheapest request that gets a response. */
  ping(now: number | undefined, then?: () => void): void {
    this.sendInternalCall({ method: 'forget', call: 0 }, now, then)
  }

  writeCall(call: number, request: CallRequest): void {
    this.out.u8(MESSAGE.call)
    this.out.varuint(call)
    this.out.utf8(JSON.stringify(request))
  }

  /** When the gateway went silent while an internal call was pending, or undefined if no timed call is pending. */
  get silentSince(): number | undefined {
    for (const { at } of this.#pendingCalls.values())
      if (at !== undefined) return Math.max(at, this.lastReceivedAt)
    return undefined
  }

  /** Returns the longest time for which an unread frame can have been in transit. */
  staleMs(now: number): number {
    return now - this.#readUpTo
  }

  flush(): void {
    if (this.out.position === 0) return
    const frame = this.out.take()
    this.out.reset()
    this.#channel.send(frame)
  }

  close(): void {
    this.#channel.close()
  }

  #onFrame(bytes: Uint8Array): void {
    try {
      const reader = new ByteReader(bytes)
      while (reader.remaining > 0) this.#readMessage(reader)
    } catch (error) {
      if (!(error instanceof CorruptBytes) && !(error instanceof SyntaxError)) throw error
      this.#host.ended(this, true)
    }
    this.#host.frameReceived(this)
  }

  #readMessage(reader: ByteReader): void {
    const from = reader.position
    const type = reader.u8()
    if (type !== MESSAGE.scheduled && type !== MESSAGE.answer) return this.#host.work(this, type, reader)
    const call = reader.varuint()
    const isInternal = type === MESSAGE.answer && call >= FIRST_INTERNAL_CALL_ID
    if (isInternal) this.#readInternalResponse(call, reader)
    const codes: string[] = []
    const count = isInternal
      ? 0
      : type === MESSAGE.scheduled
        ? readStatuses(reader, codes)
        : readBody(reader, codes)
    if (!this.hasResponded) {
      this.hasResponded = true
      this.#host.proven(this)
    }
    if (isInternal) return
    const bytes = reader.source.subarray(from, reader.position)
    this.#host.answered({ call, kind: type === MESSAGE.scheduled ? 'schedule' : 'call', count, codes, bytes })
  }

  #readInternalResponse(call: number, reader: ByteReader): void {
    const isOk = reader.u8() === 1
    const answer: unknown = JSON.parse(reader.utf8(JSON_BYTES_MAX))
    const pending = this.#pendingCalls.get(call)
    this.#pendingCalls.delete(call)
    if (pending?.at !== undefined) this.#readUpTo = Math.max(this.#readUpTo, pending.at)
    pending?.then(isOk ? answer : undefined)
  }
}

function readStatuses(reader: ByteReader, codes: string[]): number {
  const { count, results = [] } = readScheduled(reader)
  for (const result of results) if (result instanceof CarillonError) codes.push(result.code)
  return count
}

function readBody(reader: ByteReader, codes: string[]): number {
  const isOk = reader.u8() === 1
  if (isOk) reader.lenBytes(JSON_BYTES_MAX)
  else codes.push(codeOf(reader.utf8(JSON_BYTES_MAX)))
  return 1
}

function codeOf(text: string): string {
  return String((JSON.parse(text) as { code?: unknown } | null)?.code)
}
