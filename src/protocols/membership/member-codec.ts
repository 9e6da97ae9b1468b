/** Wire formats for a full member record (a few hundred bytes) and for a state update (20 to 50 bytes). */

import {
  ascii,
  checked,
  encode,
  hex,
  type Layout,
  list,
  oneOf,
  struct,
  u8,
  union,
  upTo,
  type ValueOf,
} from '../../lib/layout.ts'
import { MEMBER_STATES, type MemberRecord, type StoreId } from './view.ts'

const NODE_LENGTH_MAX = 128
export const ZONE_LENGTH_MAX = 64
export const ADDRESS_LENGTH_MAX = 200
export const ADDRESSES_MAX = 4
/** Maximum `mesh.expect`. A bootstrap decision with this many maximum-size records fits in one frame. */
export const EXPECTED_MEMBERS_MAX = 48
export const WEIGHT_MAX = 1000
/**
 * Upper bound for boots, incarnations and ballots. It is far above real values, and low enough for exact arithmetic.
 */
export const COUNTER_MAX = 2 ** 40

export const store = hex<StoreId>(16)
export const startId = hex(8)
export const counter = upTo(COUNTER_MAX)
export const addresses = list(text(ADDRESS_LENGTH_MAX), ADDRESSES_MAX, u8)
const state = oneOf(MEMBER_STATES)

export const record: Layout<MemberRecord> = struct({
  store,
  node: checked(text(NODE_LENGTH_MAX), node => node !== '', 'a member without a node id'),
  zone: text(ZONE_LENGTH_MAX),
  weight: upTo(WEIGHT_MAX),
  addresses,
  boot: counter,
  startId,
  incarnation: counter,
  state,
})

export const GOSSIP_UPDATE = union('kind', {
  record: { record },
  /** A state change. The receiver ignores it unless it has the member's record for that boot. */
  state: { store, boot: counter, incarnation: counter, state },
  suspect: { store, boot: counter, incarnation: counter, voter: store },
  /** A report that the member has crashed. `voter` saw its connection reset and a new connection refused. */
  crash: { store, boot: counter, voter: store },
  removed: { store },
})

/** One gossip update, as carried in the `news` field of a frame. */
export type GossipUpdate = ValueOf<typeof GOSSIP_UPDATE>

export function encodeGossipUpdate(update: GossipUpdate): Uint8Array {
  return encode(GOSSIP_UPDATE, update)
}

function text(lengthMax: number): Layout<string> {
  return checked(
    ascii,
    ({ length }) => length <= lengthMax,
    `a string in a member record is longer than ${lengthMax} characters`,
  )
}
