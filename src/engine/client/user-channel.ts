/** Encodes and decodes the messages between a client's proxy and the application thread. */

import type { CarillonError } from '../../errors.ts'
import { ByteReader, ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import { decodeCall } from '../../model/task/compatibility-codec.ts'
import type { StatusView } from '../../model/task/views.ts'
import { type CallRequest, type CallResponses, callDefinitionOf } from '../../model/wire/calls.ts'
import type { EngineEvent } from '../../model/wire/engine-event.ts'
import {
  ITEMS_PER_MESSAGE_MAX,
  JSON_BYTES_MAX,
  MESSAGE,
  REPEATED_ERROR_STATUS,
  SCHEDULE_STATUS,
  wireError,
} from '../../model/wire/frame.ts'
import type { Hello } from '../../model/wire/worker-protocol.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'
import type { PendingRequest } from './pending-requests.ts'

/** Buffers messages for the application thread and sends them as one frame per turn. */
export class AppOutbox {
  readonly out = new ByteWriter(16 * 1024)

  answer(call: number, answer: object): void {
    this.out.u8(MESSAGE.answer)
    this.out.varuint(call)
    this.out.u8(1)
    this.out.utf8(JSON.stringify(answer))
  }

  /** Reports that all tasks of a `schedule` call were created and stored once. */
  created({ call, count }: Pick<PendingRequest, 'call' | 'count'>): void {
    this.out.u8(MESSAGE.scheduled)
    this.out.varuint(call)
    this.out.varuint(count)
    this.out.varuint(1)
    this.out.u8(0)
  }

  /** Reports that the request was stored in the inbox, and that its outcome is not known yet. */
  deferred(call: number): void {
    this.out.u8(MESSAGE.deferred)
    this.out.varuint(call)
  }

  /** Writes an error response in the format that this kind of call expects. */
  reject({ call, kind, count }: Pick<PendingRequest, 'call' | 'kind' | 'count'>, error: CarillonError): void {
    const { out } = this
    const text = JSON.stringify(wireError(error))
    out.u8(kind === 'call' ? MESSAGE.answer : MESSAGE.scheduled)
    out.varuint(call)
    if (kind === 'call') {
      out.u8(0)
      out.utf8(text)
      return
    }
    out.varuint(count)
    out.varuint(0)
    out.u8(1)
    out.u8(SCHEDULE_STATUS.indexOf('error'))
    out.utf8(text)
    for (let i = 1; i < count; i++) out.u8(REPEATED_ERROR_STATUS)
  }

  event(event: EngineEvent | string): void {
    this.out.u8(MESSAGE.event)
    this.out.utf8(typeof event === 'string' ? event : JSON.stringify(event))
  }

  flush(channel: WorkerChannel): void {
    if (this.out.position === 0) return
    const frame = this.out.take()
    this.out.reset()
    channel.send(frame)
  }
}

/** Decodes a successful response to a `status` call. */
export function statusOf(message: Uint8Array): StatusView {
  const reader = new ByteReader(message)
  // Skip the message type, the call number and the success flag.
  reader.u8()
  reader.varuint()
  reader.u8()
  return (JSON.parse(reader.utf8(JSON_BYTES_MAX)) as CallResponses['status']).status
}

export type AppMessage =
  /** A request that needs a response. `bytes` is a copy of the whole message. */
  | {
      readonly type: 'ask'
      readonly kind: 'schedule' | 'call'
      readonly call: number
      readonly count: number
      readonly hasNoDeadline: boolean
      readonly isLongPoll?: boolean
      readonly isDeferrable?: boolean
      readonly decoded?: CallRequest
      readonly bytes: Uint8Array
    }
  | { readonly type: 'forget'; readonly call: number; readonly of: number }
  | { readonly type: 'close'; readonly call: number; readonly graceMs: number }
  | { readonly type: 'hello'; readonly hello: Hello }
  /** A worker protocol message. Only its type byte has been read. */
  | { readonly type: 'report'; readonly report: number }

const HELLO_BYTES_MAX = 4 * 1024 * 1024

/** Throws CorruptBytes or SyntaxError. */
export function readAppMessage(reader: ByteReader): AppMessage {
  if (reader.source[reader.position] !== MESSAGE.deferrable) return readMessage(reader)
  reader.skip(1)
  const message = readMessage(reader)
  if (message.type !== 'ask') throw new CorruptBytes('only a request can be deferred')
  return { ...message, isDeferrable: true }
}

function readMessage(reader: ByteReader): AppMessage {
  const from = reader.position
  const type = reader.u8()
  if (type === MESSAGE.schedule) {
    const call = reader.varuint()
    reader.varuint() // Skip the deduplication mark, which is forwarded unchanged.
    const count = reader.varuint()
    if (count === 0 || count > ITEMS_PER_MESSAGE_MAX)
      throw new CorruptBytes(`a batch has ${count} tasks (expected 1 to ${ITEMS_PER_MESSAGE_MAX})`)
    for (let i = 0; i < count; i++) reader.skip(reader.u32le())
    const bytes = reader.source.slice(from, reader.position)
    return { type: 'ask', kind: 'schedule', call, count, hasNoDeadline: false, bytes }
  }
  if (type === MESSAGE.hello)
    return { type: 'hello', hello: JSON.parse(reader.utf8(HELLO_BYTES_MAX)) as Hello }
  if (type !== MESSAGE.call) return { type: 'report', report: type }
  const call = reader.varuint()
  const request = decodeCall(JSON.parse(reader.utf8(JSON_BYTES_MAX)) as CallRequest)
  if (request.method === 'forget') return { type: 'forget', call, of: request.call }
  if (request.method === 'close') return { type: 'close', call, graceMs: request.graceMs }
  const bytes = reader.source.slice(from, reader.position)
  const waits = callDefinitionOf(request.method)?.waits
  const [hasNoDeadline, isLongPoll] = [waits === 'without limit', waits === 'up to waitMs']
  return { type: 'ask', kind: 'call', call, count: 1, hasNoDeadline, isLongPoll, decoded: request, bytes }
}
