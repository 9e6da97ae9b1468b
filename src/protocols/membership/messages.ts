/**
 * Frames of the liveness plane, of at most 64 KiB. Each is complete in itself: it may be lost, late, duplicated or out of order. It has to end
 * where its fields end.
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
import type { Ballot, FoundingValue } from './founding.ts'
import { ADDRESSES_MAX, addresses, counter, NEWS, record, startId, store } from './member-codec.ts'

export const FRAME_BYTES_MAX = 64 * 1024
/** So small that a founding with the longest records fits into a frame. */
export const EXPECT_MAX = 48
export const STARTS_MAX = 16
export const NEWS_MAX = 64
export const RECORDS_MAX = 512
export const MARKS_MAX = 1024
const LINE_LENGTH_MAX = 255
const REPLICAS_MAX = 16
const NO_MESH = '0'.repeat(32)
const VERSION = 1

/** Why a store is refused, or has to stop. Stable: operators and callers branch on it. */
export const REFUSALS = [
  'OTHER_MESH',
  'STORE_ROLLED_BACK',
  'REMOVED',
  'NOT_ADMITTED',
  'TOO_MANY_FRESH',
  'EXPECT_DIFFERS',
] as const
export type RefusalCode = (typeof REFUSALS)[number]

const meshId = hex(16)
const viewId = hex(8)
const expect = upTo(EXPECT_MAX)
const records = list(record, RECORDS_MAX)
const seen = list(store, EXPECT_MAX + 1)
const ballot: Layout<Ballot> = struct({ counter, store })

/** A mesh that keeps each range once has 0 replicas on the wire, which versions that know no such mesh refuse. */
const founding = mapped(
  struct({
    meshId: checked(meshId, id => id !== NO_MESH, 'a mesh configuration without a mesh id'),
    expect,
    ranges: checked(upTo(RANGES_MAX), ranges => ranges > 0, 'a mesh configuration with zero hash ranges'),
    replicas: upTo(REPLICAS_MAX),
    founders: list(record, EXPECT_MAX),
  }),
  (value): FoundingValue => (value.replicas === 0 ? { ...value, replicas: 1, isKeptOnce: true } : value),
  value => (value.isKeptOnce === true ? { ...value, replicas: 0 } : value),
)

const FRESH_PEER = struct({ store, addresses: clipped(addresses, all => all.slice(0, ADDRESSES_MAX)) })

const HELLO = struct(
  flags({
    role: [1, 'client', 'node'],
    /** The sender asks for an answer: it does not know whether its own hello has arrived. */
    want: 2,
    admitted: 4,
    /** The sender has the receiver's hello. */
    seen: 8,
    /** The sender's mesh keeps each range once: only a store that others take over may join. */
    isKeptOnce: [16, true, undefined],
  }),
  {
    record,
    startSeq: varuint,
    journalSeq: varuint,
    starts: list(struct({ boot: counter, startId }), STARTS_MAX),
    /** 0: the sender takes part in no founding. */
    expect,
    viewId,
    /** Other fresh stores that the sender knows, while there is no mesh. */
    fresh: list(FRESH_PEER, EXPECT_MAX + 1),
  },
)

function frameWith<N>(piece: Layout<N>) {
  const news = list(piece, NEWS_MAX)
  const messages = {
    hello: HELLO,
    /** `store` and `startId` are those that it is meant for: a late refusal must not stop the next start. */
    refuse: {
      code: oneOf(REFUSALS),
      store,
      startId,
      line: clipped(ascii, all => all.slice(0, LINE_LENGTH_MAX)),
    },
    join: { store },
    /** The sender's view, and how many stores it has: `records` are a part of them, the others come in further frames. */
    welcome: { founding, viewId, stores: varuint, records },
    ping: { seq: varuint, target: store, viewId, journalSeq: varuint, news },
    ack: { seq: varuint, viewId, journalSeq: varuint, news },
    'ping-req': { seq: varuint, target: store, news },
    nack: { seq: varuint },
    news: { news },
    /** A chunk of a full state; `want`: asks for the receiver's. */
    state: { want: bool, records, marks: list(store, MARKS_MAX) },
    prepare: { ballot, expect, seen },
    promise: { ballot, accepted: optional(struct({ ballot, value: founding })), seen },
    accept: { ballot, value: founding, seen },
    accepted: { ballot },
    outvoted: { ballot, promised: ballot },
  }
  // The sender's start id tells late frames of an earlier start.
  const head = struct({ from: struct({ meshId, startId }) })
  return struct(
    constant('a frame that begins with', 0x43, 0x4d),
    constant('a frame of version', VERSION),
    union('type', messages, { head }),
  )
}

const RECEIVED = frameWith(NEWS)
/** News is encoded once, as one piece goes into many frames. */
const SENT = frameWith(rest)

type MessageOf<Frame> = Frame extends unknown ? Omit<Frame, 'from'> : never
export type MembershipMessage = MessageOf<ValueOf<typeof RECEIVED>>
export type OutgoingMessage = MessageOf<ValueOf<typeof SENT>>
export type MemberHello = Extract<MembershipMessage, { readonly type: 'hello' }>
export type MemberRole = MemberHello['role']
export type FreshPeer = ValueOf<typeof FRESH_PEER>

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
  return encode(SENT, { from: { meshId: meshId ?? NO_MESH, startId }, ...message })
}

/** Throws CorruptBytes. */
export function decodeMessage(frame: Uint8Array): Envelope {
  if (frame.length > FRAME_BYTES_MAX) throw new CorruptBytes(`a frame of ${frame.length} bytes`)
  const { from, ...message } = decode(RECEIVED, frame)
  return { meshId: from.meshId === NO_MESH ? undefined : from.meshId, startId: from.startId, message }
}
