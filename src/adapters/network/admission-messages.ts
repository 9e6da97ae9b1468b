/**
 * Encodes the messages of the admission handshake. The peer is not yet authenticated, so messages are limited to a few
 * hundred bytes and lengths are checked first. The `refuse` message and the start of `open`, up to its version, must
 * never change, so that nodes can detect a version mismatch.
 */

import { ByteReader } from '../../lib/bytes.ts'
import {
  bytes,
  clipped,
  constant,
  decode,
  encode,
  hex,
  lenientBool,
  list,
  mapped,
  optional,
  struct,
  u8,
  union,
  utf8,
  type ValueOf,
  varuint,
} from '../../lib/layout.ts'
import { TOKEN_ID_BYTES } from './join-token.ts'
import { SECRET_BYTES_MAX, SECRETS_MAX } from './mesh-secret.ts'

/**
 * The version of the mesh protocol, including the mapping from task IDs to ranges. Since version 2, the range of a
 * generated ID depends on its group.
 */
export const ADMISSION_VERSION = 2
export const NONCE_BYTES = 32
export const CONNECTION_ID_BYTES = 16
/** Maximum message size, excluding the two-byte length prefix. */
export const MESSAGE_BYTES_MAX = 640
/** Maximum number of connections listed in a hello. More than one is rare. */
export const CONNECTIONS_MAX = 8

/** Rejection reasons in wire order, numbered from 1. An unknown number decodes to undefined. */
const REJECTION_REASONS = [
  'version',
  'mesh',
  'secret',
  'token expired',
  'token used',
  'token unknown',
  'not ready',
  'node in use',
  'no lease',
] as const
export type RejectionReason = (typeof REJECTION_REASONS)[number]

const nonce = bytes(NONCE_BYTES)
const proof = bytes(32)
const token = struct({ id: bytes(TOKEN_ID_BYTES), expiresAt: varuint })
const reason = mapped(
  u8,
  n => REJECTION_REASONS[n - 1],
  known => (known === undefined ? 0 : REJECTION_REASONS.indexOf(known) + 1),
)
const hello = struct({
  /** An ID that changes whenever the sender restarts. */
  startId: hex(8),
  /** Increases with each hello that has the same `startId`. */
  seq: varuint,
  /** The sender's open and pending connections to the receiver, including any that the receiver has not seen yet. */
  connections: clipped(list(hex(CONNECTION_ID_BYTES), CONNECTIONS_MAX, u8), all =>
    all.slice(-CONNECTIONS_MAX),
  ),
})

const OPEN_MESSAGE_PREFIX = struct(constant('an opening that begins with', ...Buffer.from('CRLN')), {
  version: u8,
})
const MESSAGE_TYPE_TAGS = {
  open: 1,
  challenge: 2,
  prove: 3,
  welcome: 4,
  hello: 5,
  verdict: 6,
  secrets: 7,
  refuse: 255,
}
const MESSAGE_CODEC = union(
  'type',
  {
    open: struct(OPEN_MESSAGE_PREFIX, {
      nameHash: bytes(32),
      nonce,
      token: optional(token, mapped(u8, Boolean, Number)),
    }),
    challenge: { version: u8, nonce },
    /** One proof for each secret that the dialler has. */
    prove: { proofs: list(proof, SECRETS_MAX, u8) },
    welcome: { proof, hello },
    hello: { hello },
    verdict: { isTaken: lenientBool },
    secrets: { proof, secrets: list(utf8(SECRET_BYTES_MAX), SECRETS_MAX, u8) },
    refuse: { version: u8, reason },
  },
  { tags: MESSAGE_TYPE_TAGS },
)

/** One side's connection state, which lets both sides agree on which duplicate connection to keep. */
export type ConnectionHello = ValueOf<typeof hello>
export type TokenClaim = ValueOf<typeof token>
/** A decoded message. `foreign` is an `open` from another protocol version, whose remaining fields cannot be parsed. */
export type AdmissionMessage =
  | ValueOf<typeof MESSAGE_CODEC>
  | { readonly type: 'foreign'; readonly version: number }

/** Encodes a message with a two-byte length prefix. */
export function encodeAdmission(message: ValueOf<typeof MESSAGE_CODEC>): Uint8Array {
  const body = encode(MESSAGE_CODEC, message)
  return Uint8Array.of(body.length >> 8, body.length, ...body)
}

/** Decodes a message without its length prefix. Throws CorruptBytes if it is malformed. */
export function decodeAdmission(body: Uint8Array): AdmissionMessage {
  // Ignore trailing bytes, because a later version may add details to a rejection.
  if (body[0] === MESSAGE_TYPE_TAGS.refuse) return MESSAGE_CODEC.read(new ByteReader(body))
  const version =
    body[0] === MESSAGE_TYPE_TAGS.open
      ? OPEN_MESSAGE_PREFIX.read(new ByteReader(body, 1)).version
      : ADMISSION_VERSION
  return version === ADMISSION_VERSION ? decode(MESSAGE_CODEC, body) : { type: 'foreign', version }
}
