/**
 * Frames of the liveness channel, up to 64 KiB each. Every frame is self-contained, because it may be lost, delayed,
 * duplicated or reordered. Trailing bytes make a frame invalid.
 */

import { CorruptBytes } from '../../lib/bytes.ts'
import { RANGES_MAX } from '../../lib/hash.ts'
import {
  ascii,
  bool,
  checked,
  clipped,
  constant,
  decode,
  encode,
  flags,
  hex,
  type Layout,
  list,
  mapped,
  oneOf,
  optional,
  rest,
  struct,
  union,
  upTo,
  type ValueOf,
  varuint,
} from '../../lib/layout.ts'
import type { Ballot, BootstrapDecision } from './bootstrap-paxos.ts'
import {
  ADDRESSES_MAX,
  addresses,
  counter,
  EXPECTED_MEMBERS_MAX,
  GOSSIP_UPDATE,
  record,
  startId,
  store,
} from './member-codec.ts'

export const FRAME_BYTES_MAX = 64 * 1024
export const START_HISTORY_LENGTH_MAX = 16
export const UPDATES_PER_FRAME_MAX = 64
export const RECORDS_PER_FRAME_MAX = 512
export const REMOVAL_MARKERS_PER_FRAME_MAX = 1024
const REASON_LENGTH_MAX = 255
const REPLICAS_MAX = 16
const NO_MESH_ID = '0'.repeat(32)
const VERSION = 1

/**
 * Reasons for rejecting or stopping a member. These codes must stay stable, because operators and callers depend on
 * them.
 */
export const REJECTION_CODES = [
  'OTHER_MESH',
  'STORE_ROLLED_BACK',
  'REMOVED',
  'NOT_ADMITTED',
  'TOO_MANY_FRESH',
  'EXPECT_DIFFERS',
] as const
export type RejectionCode = (typeof REJECTION_CODES)[number]

const meshId = hex(16)
const viewId = hex(8)
const expect = upTo(EXPECTED_MEMBERS_MAX)
const records = list(record, RECORDS_PER_FRAME_MAX)
const seen = list(store, EXPECTED_MEMBERS_MAX + 1)
const ballot: Layout<Ballot> = struct({ counter, store })

/**
 * An unreplicated mesh (`isKeptOnce`) is encoded with 0 replicas, so versions that do not support it reject the frame.
 */
const founding = mapped(
  struct({
    meshId: checked(meshId, id => id !== NO_MESH_ID, 'a mesh configuration without a mesh id'),
    expect,
    ranges: checked(upTo(RANGES_MAX), ranges => ranges > 0, 'a mesh configuration with zero hash ranges'),
    replicas: upTo(REPLICAS_MAX),
    founders: list(record, EXPECTED_MEMBERS_MAX),
  }),
  (value): BootstrapDecision => (value.replicas === 0 ? { ...value, replicas: 1, isKeptOnce: true } : value),
  value => (value.isKeptOnce === true ? { ...value, replicas: 0 } : value),
)

const BOOTSTRAP_PEER_LAYOUT = struct({
  store,
  addresses: clipped(addresses, all => all.slice(0, ADDRESSES_MAX)),
})

const HELLO = struct(
  flags({
    role: [1, 'client', 'node'],
    /** The sender requests a hello in reply, for example to confirm that this one arrived. */
    want: 2,
    admitted: 4,
    /** The sender has the receiver's hello. */
    seen: 8,
    /** The sender's mesh is unreplicated, so only members whose store supports failover may join. */
    isKeptOnce: [16, true, undefined],
  }),
  {
    record,
    startSeq: varuint,
    journalSeq: varuint,
    starts: list(struct({ boot: counter, startId }), START_HISTORY_LENGTH_MAX),
    /** The sender's `mesh.expect`, or 0 if it is not participating in a bootstrap. */
    expect,
    viewId,
    /** Before bootstrap, the other new members that the sender knows. */
    fresh: list(BOOTSTRAP_PEER_LAYOUT, EXPECTED_MEMBERS_MAX + 1),
  },
)

function frameLayoutWith<N>(update: Layout<N>) {
  const news = list(update, UPDATES_PER_FRAME_MAX)
  const messages = {
    hello: HELLO,
    /** `store` and `startId` identify the rejected process, so a delayed rejection cannot stop a later start. */
    refuse: {
      code: oneOf(REJECTION_CODES),
      store,
      startId,
      line: clipped(ascii, all => all.slice(0, REASON_LENGTH_MAX)),
    },
    join: { store },
    /** Admits the receiver. `records` is one chunk of the view `viewId`, which has `stores` members in total. */
    welcome: { founding, viewId, stores: varuint, records },
    ping: { seq: varuint, target: store, viewId, journalSeq: varuint, news },
    ack: { seq: varuint, viewId, journalSeq: varuint, news },
    'ping-req': { seq: varuint, target: store, news },
    nack: { seq: varuint },
    news: { news },
    /** One chunk of a full state, with records and removal markers. `want` requests the receiver's state. */
    state: { want: bool, records, marks: list(store, REMOVAL_MARKERS_PER_FRAME_MAX) },
    prepare: { ballot, expect, seen },
    promise: { ballot, accepted: optional(struct({ ballot, value: founding })), seen },
    accept: { ballot, value: founding, seen },
    accepted: { ballot },
    outvoted: { ballot, promised: ballot },
  }
  // The start ID lets the receiver recognize delayed frames from an earlier process.
  const head = struct({ from: struct({ meshId, startId }) })
  return struct(
    constant('a frame that begins with', 0x43, 0x4d),
    constant('a frame of version', VERSION),
    union('type', messages, { head }),
  )
}

const INCOMING_FRAME_LAYOUT = frameLayoutWith(GOSSIP_UPDATE)
/** Outgoing frames take pre-encoded updates, because each update is sent many times. */
const OUTGOING_FRAME_LAYOUT = frameLayoutWith(rest)

type MessageOf<Frame> = Frame extends unknown ? Omit<Frame, 'from'> : never
export type MembershipMessage = MessageOf<ValueOf<typeof INCOMING_FRAME_LAYOUT>>
export type OutgoingMessage = MessageOf<ValueOf<typeof OUTGOING_FRAME_LAYOUT>>
export type MemberHello = Extract<MembershipMessage, { readonly type: 'hello' }>
export type MemberRole = MemberHello['role']
export type BootstrapPeer = ValueOf<typeof BOOTSTRAP_PEER_LAYOUT>

export interface Envelope {
  readonly meshId: string | undefined
  readonly startId: string
  readonly message: MembershipMessage
}

export function encodeMessage(
  meshId: string | undefined,
  startId: string,
  message: OutgoingMessage,
): Uint8Array {
  return encode(OUTGOING_FRAME_LAYOUT, { from: { meshId: meshId ?? NO_MESH_ID, startId }, ...message })
}

/** Decodes a membership frame into its sender's IDs and its message. Throws CorruptBytes. */
export function decodeMessage(frame: Uint8Array): Envelope {
  if (frame.length > FRAME_BYTES_MAX)
    throw new CorruptBytes(`a membership frame has ${frame.length} bytes (the limit is ${FRAME_BYTES_MAX})`)
  const { from, ...message } = decode(INCOMING_FRAME_LAYOUT, frame)
  return { meshId: from.meshId === NO_MESH_ID ? undefined : from.meshId, startId: from.startId, message }
}
