/**
 * Messages of the replication plane, each of one range; many go in one frame (frames.ts). The connection identifies the sender.
 * Every answer is sent after the sync that covers what it says.
 *
 * A numbered exchange of tails serves as question, answer, offer after a start, and wish for what is missing (docs/internals/replication.md,
 * rule 3).
 */

import { type ByteReader, type ByteWriter, readCount } from '../../lib/bytes.ts'
import { RANGES_MAX } from '../../lib/hash.ts'
import {
  ascii,
  checked,
  decode,
  flags,
  hex,
  type Layout,
  lenBytes,
  list,
  oneOf,
  optional,
  struct,
  u8,
  u32le,
  union,
  upTo,
  type ValueOf,
  varuint,
} from '../../lib/layout.ts'
import { DEFINITION_BYTES_MAX } from '../../model/task/definition.ts'
import { BATCH_BYTES_MAX, CHANGE_BYTES_MAX, type ChangeBatch, checkBatch } from './change-batch.ts'
import {
  type ActorNames,
  lists,
  naming,
  readDot,
  readDots,
  store,
  writeDot,
  writeDots,
} from './state-codec.ts'
import type { VersionVector } from './version-vector.ts'

/** Parts of a range, so that a repair copies only those that differ. */
export const BUCKETS = 64
export const EXTRAS_BYTES_MAX = 4 * 1024 * 1024
const BATCHES_MAX = 100_000
const RECORDS_MAX = 100_000
const HOPS_MAX = 2
const GROUP_BYTES_MAX = 4 * 1024 * 1024
const MEMORY_ONLY = 8

const range = upTo(RANGES_MAX - 1)
const noRange = upTo(0)
const viewId = hex(8)
const hash = hex(8)
/** The sender is ready; it owns the range; it has a disk. */
const STATE = { ready: 1, active: 2, durable: [MEMORY_ONLY, false, true] } as const
/** The count of a tree's sums is not written. */
const ALL_BUCKETS: Layout<number> = { write: () => undefined, read: () => BUCKETS }

/** The positions of the messages are numbers on the wire, fixed with the version of the frame. */
const layoutOf = naming((vector, names) =>
  union('type', {
    /** Changes in causal order. */
    append: appendOf(names),
    /** The receiver has changes: this is everything that it has synced of the range. */
    have: haveOf(vector),
    /**
     * The version vector that the sender has synced. `ask`: an answer is wanted, with the same number. The receiver sends what the sender
     * lacks, and asks for what it lacks itself. `knowsAllLists`: all that the range has had (range/activation.ts).
     */
    tail: struct(
      { range, kind: oneOf(['ask', 'answer', 'tell']), number: varuint, viewId },
      flags({ ...STATE, knowsAllLists: 16 }),
      { vector, lists },
    ),
    /**
     * Gossip: a hash of the sender's version vector, and the state number of the last digest that it received from the receiver, or 0.
     * `wantsAnswer`: the sender does not know that both are in sync.
     */
    digest: struct({ range }, flags({ ...STATE, wantsAnswer: 4 }), { receivedState: u32le, hash }),
    /** The sender no longer has the changes that the receiver lacks: the receiver should copy the records. */
    'copy-offer': { range },
    /** Asks for a chunk of a copy; everything before it is synced. `buckets`: the parts of the range to copy; empty: all. */
    'copy-want': { range, copy: varuint, chunk: varuint, buckets: list(upTo(BUCKETS - 1, u8), BUCKETS) },
    /** All records that the sender has after `after` up to `upTo`, in the order of ids. */
    'copy-chunk': checked(
      struct({
        range,
        copy: varuint,
        chunk: varuint,
        after: ascii,
        /** Undefined for the last chunk. */
        upTo: optional(ascii),
        /** The sender's version vector when the copy began. */
        vector,
        records: list(lenBytes(CHANGE_BYTES_MAX), RECORDS_MAX),
        extras: lenBytes(EXTRAS_BYTES_MAX),
      }),
      chunk => chunk.upTo === undefined || chunk.upTo >= chunk.after,
      'a chunk that ends before it begins',
    ),
    /** The sender has no longer the range, or not this copy: nothing more of it may be joined. */
    'copy-end': { range, copy: varuint },
    /** Hashes over (id, dots) of the sender's live records, at a version vector with the hash `at`. */
    tree: { range, at: hash, buckets: list(u32le, BUCKETS, ALL_BUCKETS) },
    /** A graceful change of owner: the sender has sealed the range, and this is its version vector. */
    activate: { range, number: varuint, vector },
    activated: { range, number: varuint },
    /** An occurrence of that task is overdue. */
    overdue: { range, viewId, id: ascii },
    /** The sender does not own the range by this view. */
    disown: { range, viewId },
    /** A follow-up as the caller's library defined it: create it if it does not exist. */
    relay: {
      /** The range of its id. */
      range,
      source: range,
      id: ascii,
      /** The store that waits for the answer. */
      origin: store,
      /** How many stores that are not the owner may still forward it. */
      hops: upTo(HOPS_MAX, u8),
      definition: lenBytes(DEFINITION_BYTES_MAX),
    },
    /** The follow-up is acknowledged: it exists, or has existed. */
    relayed: { range, source: range, id: ascii },
    /**
     * Every store of the list has synced `vector`, without a hole; and everything that any of them had when it said so is in `upTo`,
     * which the sender has. No former list is open in the sender's view.
     */
    stable: { range, viewId, vector, upTo: vector },
    /** For the ranges in which the sender holds the receiver for in sync (sync-summary.ts): their number, and a sum over both states. */
    'sync-summary': { range: noRange, count: varuint, sum: u32le },
    /** Between stores that agree on the epochs of strict tasks (protocols/consensus/epoch-client.ts). */
    group: { range: noRange, bytes: lenBytes(GROUP_BYTES_MAX) },
  }),
)

export type ReplicationMessage = ValueOf<ReturnType<typeof layoutOf>>
type Message<T> = Extract<ReplicationMessage, { readonly type: T }>
export type Append = Message<'append'>
export type Stable = Message<'stable'>
export type Tail = Message<'tail'>
export type Digest = Message<'digest'>
export type SyncSummary = Message<'sync-summary'>
export type CopyOffer = Message<'copy-offer'>
export type CopyWant = Message<'copy-want'>
export type CopyChunk = Message<'copy-chunk'>
export type CopyEnd = Message<'copy-end'>
export type Tree = Message<'tree'>
export type DeliverFollowUp = Message<'relay'>
export type FollowUpDelivered = Message<'relayed'>

export function writeMessage(out: ByteWriter, message: ReplicationMessage, names: ActorNames): void {
  layoutOf(names).write(out, message)
}

/** Reads a message that fills the reader. Throws CorruptBytes. */
export function readMessage(reader: ByteReader, names: ActorNames): ReplicationMessage {
  return decode(layoutOf(names), reader)
}

// --- The messages that each commit sends are written by hand.

function appendOf(names: ActorNames): Layout<{ range: number; batches: readonly ChangeBatch[] }> {
  return {
    write(out, { range, batches }) {
      out.varuint(range)
      out.varuint(batches.length)
      for (const { actor, n, count, after, bytes } of batches) {
        writeDot(out, actor, n, names)
        writeDots(out, after, names)
        out.varuint(count)
        out.lenBytes(bytes)
      }
    },
    read: reader => ({ type: 'append', range: range.read(reader), batches: readBatches(reader, names) }),
  }
}

function readBatches(reader: ByteReader, names: ActorNames): ChangeBatch[] {
  const batches: ChangeBatch[] = []
  for (let left = readCount(reader, BATCHES_MAX, 12); left > 0; left--) {
    const { actor, n } = readDot(reader, names)
    const after = readDots(reader, names)
    const count = reader.varuint()
    // Views of the frame: the log drops all its changes at about the same time.
    const bytes = reader.lenBytes(BATCH_BYTES_MAX)
    const batch = { actor, n, count, after, bytes }
    checkBatch(batch)
    batches.push(batch)
  }
  return batches
}

/** `durable`: the sender has a disk. */
function haveOf(
  vector: Layout<VersionVector>,
): Layout<{ range: number; durable: boolean; vector: VersionVector }> {
  const state = upTo(MEMORY_ONLY, u8)
  return {
    write(out, have) {
      out.varuint(have.range)
      out.u8(have.durable ? 0 : MEMORY_ONLY)
      vector.write(out, have.vector)
    },
    read: reader => ({
      type: 'have',
      range: range.read(reader),
      durable: state.read(reader) !== MEMORY_ONLY,
      vector: vector.read(reader),
    }),
  }
}
