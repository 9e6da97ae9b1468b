/** Binary layouts of Raft log entries and messages. Members are identified by their store IDs. */

import {
  flags,
  hex,
  lenBytes,
  lenientBool,
  list,
  struct,
  union,
  type ValueOf,
  varuint,
} from '../../../lib/layout.ts'

const MEMBERS_MAX = 1000
const ENTRIES_MAX = 100_000
/** Maximum size of an entry's data. */
const DATA_BYTES_MAX = 4 * 1024 * 1024

const head = struct({ term: varuint })
const members = list(hex(16), MEMBERS_MAX)
const voters = struct({ voters: members, learners: members })

/** A log entry. `start` is the no-op entry that a new leader appends. */
export const LOG_ENTRY_LAYOUT = union(
  'kind',
  { start: {}, voters: { to: voters }, data: { data: lenBytes(DATA_BYTES_MAX) } },
  { head },
)

export const LOG_BASE_LAYOUT = struct({ index: varuint, term: varuint, voters })

export const RAFT_MESSAGE = union(
  'type',
  {
    /**
     * RequestVote. `trial` marks a pre-vote, and `handed` a leadership transfer. `last` and `lastTerm` identify the
     * candidate's last entry.
     */
    ask: struct(flags({ trial: 1, handed: 2 }), { last: varuint, lastTerm: varuint }),
    /** The response to RequestVote. */
    vote: flags({ trial: 1, granted: 2 }),
    /**
     * AppendEntries, or a heartbeat if `entries` is empty. `index` and `before` are the previous entry's index and
     * term. `round` numbers the heartbeats that confirm reads.
     */
    append: {
      index: varuint,
      before: varuint,
      commit: varuint,
      round: varuint,
      entries: list(LOG_ENTRY_LAYOUT, ENTRIES_MAX),
    },
    /**
     * The response to AppendEntries. If `ok`, the log is synced up to `index`. Otherwise, it differs at `index` and may
     * match at `hint`.
     */
    ack: { ok: lenientBool, index: varuint, hint: varuint, round: varuint },
    /** TimeoutNow: the receiver must start an election immediately. */
    now: {},
    /** Notifies the receiver that its term is outdated. */
    newer: {},
    /** Idle heartbeat: the whole log, up to `index`, is committed. The receiver responds with an `ack`. */
    rest: { index: varuint },
  },
  { head },
)

/** A group configuration. Learners receive the log but do not vote. */
export type Voters = ValueOf<typeof voters>
export type Entry = ValueOf<typeof LOG_ENTRY_LAYOUT>
/** The last compacted entry, and the configuration at that entry. */
export type LogBase = ValueOf<typeof LOG_BASE_LAYOUT>
export type RaftMessage = ValueOf<typeof RAFT_MESSAGE>
