/**
 * The engine's side of a channel to one client. It decodes frames into calls and worker messages, and sends one frame
 * per turn. A malformed frame ends the session, because the rest of the stream cannot be trusted.
 */

import { CarillonError } from '../../errors.ts'
import { ByteReader, CorruptBytes } from '../../lib/bytes.ts'
import { FrameWriter } from '../../lib/frame-writer.ts'
import { readDefinition } from '../../model/task/change.ts'
import type { Definition } from '../../model/task/definition.ts'
import { type CallRequest, validateRequest } from '../../model/wire/calls.ts'
import type { EngineEvent } from '../../model/wire/engine-event.ts'
import {
  ITEMS_PER_MESSAGE_MAX,
  JSON_BYTES_MAX,
  MESSAGE,
  type OwnedRanges,
  type PeerRates,
  parseJson,
  REPEATED_ERROR_STATUS,
  SCHEDULE_STATUS,
  wireError,
  writeOwnedRanges,
} from '../../model/wire/frame.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'
import type { DueRun } from '../dispatch/due-run.ts'
import type { WorkerConnection } from '../dispatch/worker-connection.ts'
import { NO_RETRY_ROUND, RejectedRounds, type RetryRound } from './call-order.ts'
import type { ScheduleResults } from './schedule.ts'

export interface SessionHost {
  schedule(session: Session, call: number, definitions: readonly Definition[], mark: number): void
  call(session: Session, call: number, request: CallRequest): void
  /** `death` describes how the client's process died, if that is known. */
  closed(session: Session, death?: string): void
  /** Called before each frame is decoded. */
  received(): void
  /** Schedules the end-of-turn flush after a message was received or buffered. */
  requestTurnEnd(): void
  /** Reports an internal engine error, as opposed to a malformed frame. */
  failed(error: unknown): void
}

export interface SessionOptions {
  /** The client is another node, so its calls are never forwarded. */
  readonly direct?: boolean | undefined
  /** The client connects over the network. It receives no startup events and cannot close this node. */
  readonly remote?: boolean | undefined
  /** The client is a node on the same database. Each event about runs goes to only one such client. */
  readonly isInstance?: boolean | undefined
  /** The client is the instance whose process hosts this engine. */
  readonly isHosted?: boolean | undefined
  /** Replaces the node IDs in error messages. */
  readonly names?: { inText(text: string): string } | undefined
  /** The client claims its permits again in its next session. */
  readonly keepsPermits?: boolean | undefined
  /** The client only executes runs. It makes no calls and receives no events. */
  readonly onlyWorks?: boolean | undefined
}

/** The worker protocol side of a session. */
type SessionWorker = Pick<
  WorkerConnection<DueRun>,
  | 'isRemote'
  | 'worker'
  | 'hasHandler'
  | 'wantsEvents'
  | 'handleMessage'
  | 'takeOutgoing'
  | 'closed'
  | 'onStuck'
>

export class Session {
  readonly options: SessionOptions
  readonly #channel: WorkerChannel
  readonly #host: SessionHost
  readonly connection: SessionWorker
  readonly #out = new FrameWriter(16 * 1024)
  readonly #rejectedRounds = new RejectedRounds()
  /** The retry round of the messages being decoded (call-order.ts). */
  #round: number | undefined
  /** The calls up to this number are resent. Undefined until the client has sent that number. */
  resendsUpTo: number | undefined
  #open = true

  constructor(
    channel: WorkerChannel,
    connection: SessionWorker,
    host: SessionHost,
    options: SessionOptions = {},
  ) {
    this.options = options
    this.#channel = channel
    this.connection = connection
    this.#host = host
    connection.onStuck = () => this.#end()
  }

  start(): void {
    this.#channel.start({ frame: bytes => this.#onFrame(bytes), closed: death => this.#onClosed(death) })
  }

  get keepsPermits(): boolean {
    return this.options.keepsPermits === true
  }

  get isOpen(): boolean {
    return this.#open
  }

  /** Returns the retry round of the call that is being decoded. */
  roundOf(call: number): RetryRound {
    if (this.#round === undefined) return NO_RETRY_ROUND
    return this.#rejectedRounds.at(this.#round, call <= (this.resendsUpTo ?? -1))
  }

  /** Sends the messages buffered during this turn. */
  flush(): void {
    if (!this.#open) return
    this.connection.takeOutgoing(this.#out)
    const frame = this.#out.takeFrame()
    if (frame !== undefined) this.#channel.send(frame)
  }

  scheduled(call: number, results: ScheduleResults, count: number, copies: number): void {
    const out = this.#out
    out.u8(MESSAGE.scheduled)
    out.varuint(call)
    out.varuint(count)
    out.varuint(copies)
    out.u8(results.length === 0 ? 0 : 1)
    let error: CarillonError | undefined
    for (const result of results) {
      if (!(result instanceof CarillonError)) out.u8(SCHEDULE_STATUS.indexOf(result ?? 'created'))
      else if (result === error) out.u8(REPEATED_ERROR_STATUS)
      else {
        error = result
        out.u8(SCHEDULE_STATUS.indexOf('error'))
        out.utf8(this.#errorJson(result))
      }
    }
    this.#host.requestTurnEnd()
  }

  answer(call: number, answer: object): void {
    this.answerText(call, JSON.stringify(answer))
  }

  /** Sends a response that is already encoded as JSON. */
  answerText(call: number, json: string): void {
    this.#out.u8(MESSAGE.answer)
    this.#out.varuint(call)
    this.#out.u8(1)
    this.#out.utf8(json)
    this.#host.requestTurnEnd()
  }

  refuse(call: number, error: unknown): void {
    this.#out.u8(MESSAGE.answer)
    this.#out.varuint(call)
    this.#out.u8(0)
    this.#out.utf8(this.#errorJson(error))
    this.#host.requestTurnEnd()
  }

  event(event: EngineEvent): void {
    if (this.options.onlyWorks === true) return
    const json = JSON.stringify(event)
    if (this.#channel.admitEvent?.(event.type, json.length) === false) return
    this.#out.u8(MESSAGE.event)
    this.#out.utf8(json)
    this.#host.requestTurnEnd()
  }

  sendOwnedRanges(ranges: OwnedRanges): void {
    const { direct, onlyWorks } = this.options
    if (direct !== true && onlyWorks !== true) writeOwnedRanges(this.#out, ranges)
  }

  /** Only the engine's own application gets this message, so every receiver can decode it. */
  sendPeerLoad(rates: PeerRates): void {
    const { direct, remote, isInstance, onlyWorks } = this.options
    if (direct || remote || isInstance || onlyWorks) return
    this.#out.u8(MESSAGE.peerLoad)
    this.#out.utf8(JSON.stringify(rates))
    this.#host.requestTurnEnd()
  }

  close(): void {
    if (!this.#open) return
    this.flush()
    this.#open = false
    this.#channel.close()
  }

  #errorJson(error: unknown): string {
    const wire = wireError(error)
    return JSON.stringify({ ...wire, message: this.options.names?.inText(wire.message) ?? wire.message })
  }

  #onClosed(death?: string): void {
    if (!this.#open) return
    this.#open = false
    this.#host.closed(this, death)
  }

  /** Closes the channel from the engine's side and notifies the host. */
  #end(): void {
    if (!this.#open) return
    this.close()
    this.#host.closed(this)
  }

  #onFrame(bytes: Uint8Array): void {
    if (!this.#open) return
    this.#host.received()
    try {
      const reader = new ByteReader(bytes)
      while (reader.remaining > 0) this.#readMessage(reader)
    } catch (error) {
      if (!(error instanceof CorruptBytes)) return this.#host.failed(error)
      this.event({ type: 'stopped', error: wireError(error) })
      this.#end()
    }
    this.#host.requestTurnEnd()
  }

  #readMessage(reader: ByteReader): void {
    const type = reader.u8()
    if (type === MESSAGE.schedule) return this.#readSchedule(reader)
    if (type === MESSAGE.call) {
      const call = reader.varuint()
      const request = parseRequest(reader.utf8(JSON_BYTES_MAX))
      if (request.method === 'forget') this.resendsUpTo = request.resendsUpTo ?? this.resendsUpTo
      return this.#host.call(this, call, request)
    }
    if (type === MESSAGE.round) {
      this.#round = reader.varuint()
      return
    }
    if (!this.connection.handleMessage(type, reader)) throw new CorruptBytes(`unknown message type ${type}`)
  }

  #readSchedule(reader: ByteReader): void {
    const call = reader.varuint()
    const mark = reader.varuint()
    const count = reader.varuint()
    if (count === 0 || count > ITEMS_PER_MESSAGE_MAX)
      throw new CorruptBytes(`a batch has ${count} tasks (expected 1 to ${ITEMS_PER_MESSAGE_MAX})`)
    const definitions: Definition[] = []
    for (let i = 0; i < count; i++) definitions.push(readDefinition(reader, reader.u32le()))
    this.#host.schedule(this, call, definitions, mark)
  }
}

function parseRequest(text: string): CallRequest {
  return validateRequest(parseJson(text))
}
