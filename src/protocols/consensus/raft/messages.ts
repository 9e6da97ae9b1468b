/** Entries of a group's log, and what its members say to each other, on disk and on the wire. Members are stores, by their ids. */

import {
  flags,
  hex,
  isOne,
  lenBytes,
  list,
  struct,
  union,
  type ValueOf,
  varuint,
} from '../../../lib/layout.ts'

const MEMBERS_MAX = 1000
const ENTRIES_MAX = 100_000
/** Longest entry. */
const DATA_BYTES_MAX = 4 * 1024 * 1024

const head = struct({ term: varuint })
const members = list(hex(16), MEMBERS_MAX)
const voters = struct({ voters: members, learners: members })

/** `start`: the first entry of a leader. */
export const ENTRY = union(
  'kind',
  { start: {}, voters: { to: voters }, data: { data: lenBytes(DATA_BYTES_MAX) } },
  { head },
)

export const LOG_BASE = struct({ index: varuint, term: varuint, voters })

export const RAFT_MESSAGE = union(
  'type',
  {
    /** May I lead in this term? `trial`: nobody changes its term yet. `handed`: the leader wants it. `last` and `lastTerm` are of the log's last entry. */
    ask: struct(flags({ trial: 1, handed: 2 }), { last: varuint, lastTerm: varuint }),
    /** The answer. */
    vote: flags({ trial: 1, granted: 2 }),
    /** The entries behind `index`, whose entry has the term `before`; without entries a heartbeat. `round` counts those that confirm that the sender still leads. */
    append: {
      index: varuint,
      before: varuint,
      commit: varuint,
      round: varuint,
      entries: list(ENTRY, ENTRIES_MAX),
    },
    /** All up to `index` is on the disk; or, not `ok`, the log differs at `index`, and may agree at `hint`. */
    ack: { ok: isOne, index: varuint, hint: varuint, round: varuint },
    /** The receiver is to campaign at once. */
    now: {},
    /** The receiver's term is old. */
    newer: {},
    /** All that the log has is committed, up to `index`, and nothing is to come for now. It is answered like entries. */
    rest: { index: varuint },
  },
  { head },
)

/** Who decides, and who only gets the log. */
export type Voters = ValueOf<typeof voters>
export type Entry = ValueOf<typeof ENTRY>
/** The last entry that was dropped, and the voters as of it. */
export type LogBase = ValueOf<typeof LOG_BASE>
export type RaftMessage = ValueOf<typeof RAFT_MESSAGE>
