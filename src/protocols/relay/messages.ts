/**
 * Messages of the relay protocol. Probes and link checks use the `liveness` channel, and all other messages use the `calls` channel.
 * Every message begins with `RELAY_MARKER`, which no other frame on those channels does.
 */

import {
  ascii,
  bool,
  constant,
  decode,
  encode,
  hex,
  oneOf,
  rest,
  struct,
  union,
  type ValueOf,
  varuint,
} from '../../lib/layout.ts'
import type { NetworkChannel } from '../../ports/network.ts'

const RELAY_MARKER = 0x52
export const CIRCUIT_ID_BYTES = 8
/** The size of a `data` message without its bytes. */
export const DATA_HEADER_BYTES = 4 + CIRCUIT_ID_BYTES

/** A circuit carries the network's channels, and one more lane for publish/subscribe. */
export const LANES = ['liveness', 'replication', 'bulk', 'calls', 'topics'] as const
export type Lane = (typeof LANES)[number]

const id = hex(CIRCUIT_ID_BYTES)
const lane = oneOf(LANES)

const MESSAGE = struct(
  constant('a relay message that begins with', RELAY_MARKER),
  union('type', {
    /** Tests the path from one node to another through the relay that receives this message first. */
    probe: { from: ascii, to: ascii },
    open: { id, from: ascii, to: ascii },
    accept: { id },
    /** One fragment of a frame. The fragments of a frame are consecutive. */
    data: { id, lane, isLast: bool, bytes: rest },
    credit: { id, lane, byteCount: varuint },
    close: { id },
    /** The sender's last message on the circuit. It is the response to `resume`. */
    move: { id },
    /** Sent on the direct connection. It offers to continue the circuit on that connection. */
    resume: { id },
    /** Measures a round trip, directly or through a relay. `sentAt` is the sender's monotonic time in ms. */
    ping: { from: ascii, to: ascii, round: varuint, sentAt: varuint },
    /** Echoes a ping. `receivedBytes` counts the bytes from the ping's sender on the direct connection. */
    pong: { from: ascii, to: ascii, round: varuint, sentAt: varuint, receivedBytes: varuint },
    /** Asks a circuit's relay to check its own link to the other end. */
    check: { to: ascii },
    /** Reports that the sender has closed the direct connection. It follows the path of a pong. */
    abandon: { from: ascii, to: ascii },
  }),
)

export type RelayMessage = ValueOf<typeof MESSAGE>
export type MessageOfType<T extends RelayMessage['type']> = Extract<RelayMessage, { readonly type: T }>

export function isRelayFrame(channel: NetworkChannel, frame: Uint8Array): boolean {
  return frame[0] === RELAY_MARKER && (channel === 'calls' || channel === 'liveness')
}

export function encodeRelayMessage(message: RelayMessage): Uint8Array {
  return encode(MESSAGE, message)
}

/** Throws CorruptBytes. The bytes of a `data` message are a view of the frame. */
export function decodeRelayMessage(frame: Uint8Array): RelayMessage {
  return decode(MESSAGE, frame)
}
