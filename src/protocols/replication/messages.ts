/**
 * Replication messages. Each concerns one range, and many share a frame (frames.ts). The connection identifies the
 * sender. A response is sent only after the state that it reports is synced.
 *
 * A `tail` message carries a replica's state. It serves as a query, a response, a startup announcement and a request
 * for missing changes (docs/internals/replication.md, rule 3).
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
  memoizeByActorTable,
  readDot,
  readDots,
  store,
  writeDot,
  writeDots,
} from './state-codec.ts'
import type { VersionVector } from './version-vector.ts'

/** Number of hash buckets per range. A repair copies only the buckets that differ. */
export const HASH_BUCKETS_PER_RANGE = 64
export const COPIED_REQUEST_LOG_BYTES_MAX = 4 * 1024 * 1024
/** The number of records per page of a content check. */
export const CHECKED_RECORDS_MAX = 256
const BATCHES_MAX = 100_000
const RECORDS_MAX = 100_000
const HOPS_MAX = 2
const RAFT_MESSAGE_BYTES_MAX = 4 * 1024 * 1024
const MEMORY_ONLY_FLAG = 8

const range = upTo(RANGES_MAX - 1)
const noRange = upTo(0)
const viewId = hex(8)
const hash = hex(8)
/** Flags that state whether the sender is ready, owns the range (`active`) and has persistent storage. */
const REPLICA_STATE_FLAGS = { ready: 1, active: 2, durable: [MEMORY_ONLY_FLAG, false, true] } as const
/** The bucket count is fixed, so it is not encoded. */
const FIXED_BUCKET_COUNT: Layout<number> = { write: () => undefined, read: () => HASH_BUCKETS_PER_RANGE }

/** A message's position in this union is its wire tag, so the order is fixed for a frame version. */
const layoutOf = memoizeByActorTable((vector, names) =>
  union('type', {
    /** Changes in causal order. */
    append: appendLayout(names),
    /** Confirms received changes with the version vector that the sender has synced. */
    have: haveLayout(vector),
    /**
     * The sender's synced version vector and state. The receiver sends the changes that the sender lacks, and requests
     * those that it lacks itself. `ask` requests an `answer` with the same number, and `tell` is unsolicited.
     * `knowsAllLists` means that the sender knows all former replica sets (range/activation.ts).
     */
    tail: struct(
      { range, kind: oneOf(['ask', 'answer', 'tell']), number: varuint, viewId },
      flags({ ...REPLICA_STATE_FLAGS, knowsAllLists: 16 }),
      { vector, lists },
    ),
    /**
     * Anti-entropy digest with a hash of the sender's version vector. `receivedState` echoes the state number of the
     * receiver's last digest, or is 0. `wantsAnswer` is set unless the sender knows that both are in sync.
     */
    digest: struct({ range }, flags({ ...REPLICA_STATE_FLAGS, wantsAnswer: 4 }), {
      receivedState: u32le,
      hash,
    }),
    /** Invites the receiver to copy the range, because the changes that it lacks have left the send log. */
    'copy-offer': { range },
    /**
     * Requests the next chunk of a copy after the earlier ones are synced. An empty `buckets` list requests the whole
     * range.
     */
    'copy-want': {
      range,
      copy: varuint,
      chunk: varuint,
      buckets: list(upTo(HASH_BUCKETS_PER_RANGE - 1, u8), HASH_BUCKETS_PER_RANGE),
    },
    /** All of the sender's records with IDs in (`after`, `upTo`], in ID order. */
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
        extras: lenBytes(COPIED_REQUEST_LOG_BYTES_MAX),
      }),
      chunk => chunk.upTo === undefined || chunk.upTo >= chunk.after,
      'the last task ID of a range copy chunk sorts before its first ID',
    ),
    /**
     * Aborts a copy, because the sender has deleted the range, does not know the copy or has nothing new. The receiver
     * must discard further chunks.
     */
    'copy-end': { range, copy: varuint },
    /** Per-bucket hashes of the IDs and dots of the sender's active records. `at` is the hash of its version vector. */
    tree: { range, at: hash, buckets: list(u32le, HASH_BUCKETS_PER_RANGE, FIXED_BUCKET_COUNT) },
    /** Graceful handover. The sender has sealed the range, and the receiver takes over once it has applied `vector`. */
    activate: { range, number: varuint, vector },
    activated: { range, number: varuint },
    /** Asks the expected owner about a task with an overdue occurrence. */
    overdue: { range, viewId, id: ascii },
    /** The response to `overdue` if the sender does not own the range in its view. */
    disown: { range, viewId },
    /** Delivers a follow-up task, which the receiver creates unless it already exists. */
    deliver: {
      /** The target range, determined by the follow-up's ID. */
      range,
      source: range,
      id: ascii,
      /** The member that awaits the `delivered` response. */
      origin: store,
      /** Remaining number of times that a non-owner may forward the message. */
      hops: upTo(HOPS_MAX, u8),
      definition: lenBytes(DEFINITION_BYTES_MAX),
    },
    /** Confirms that the follow-up was created, now or earlier. */
    delivered: { range, source: range, id: ascii },
    /**
     * Announces that every replica has synced all changes in `vector`, so the records that they finished can be
     * dropped. The receiver must first reach `upTo`, the sender's own vector, which includes everything that the
     * replicas had when they confirmed. Not sent while former replicas may still hold changes.
     */
    stable: { range, viewId, vector, upTo: vector },
    /** The count and a checksum of the ranges that the sender considers in sync with the receiver (sync-summary.ts). */
    'sync-summary': { range: noRange, count: varuint, sum: u32le },
    /** Carries a Raft or epoch message (protocols/consensus/epoch-service.ts). */
    group: { range: noRange, bytes: lenBytes(RAFT_MESSAGE_BYTES_MAX) },
    /** Requests the digests of records (range/content-check.ts). `ids` is sorted, and all IDs follow `after`. */
    'records-query': {
      range,
      number: varuint,
      after: optional(ascii),
      ids: list(ascii, CHECKED_RECORDS_MAX),
    },
    /** One digest for each requested ID, and the sender's version vector after it has read the records. */
    'records-response': { range, number: varuint, vector, digests: list(u32le, CHECKED_RECORDS_MAX) },
    /** Like `copy-offer`, but a write cannot reach its quorum until the receiver has copied the range. */
    'urgent-copy-offer': { range },
  }),
)

export type ReplicationMessage = ValueOf<ReturnType<typeof layoutOf>>
type Message<T> = Extract<ReplicationMessage, { readonly type: T }>
export type AppendMessage = Message<'append'>
export type StableVectorMessage = Message<'stable'>
export type ReplicaStateMessage = Message<'tail'>
export type Digest = Message<'digest'>
export type SyncSummary = Message<'sync-summary'>
export type CopyOffer = Message<'copy-offer' | 'urgent-copy-offer'>
export type CopyRequest = Message<'copy-want'>
export type CopyChunk = Message<'copy-chunk'>
export type CopyEnd = Message<'copy-end'>
export type BucketHashes = Message<'tree'>
export type RecordsQuery = Message<'records-query'>
export type RecordsResponse = Message<'records-response'>
export type DeliverFollowUp = Message<'deliver'>
export type FollowUpDelivered = Message<'delivered'>

export function writeMessage(out: ByteWriter, message: ReplicationMessage, names: ActorNames): void {
  layoutOf(names).write(out, message)
}

/** Reads one message, which must consume all of the reader's bytes. Throws CorruptBytes. */
export function readMessage(reader: ByteReader, names: ActorNames): ReplicationMessage {
  return decode(layoutOf(names), reader)
}

// --- Every commit sends these messages, so their codecs are hand-written for speed.

function appendLayout(names: ActorNames): Layout<{ range: number; batches: readonly ChangeBatch[] }> {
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
    // Reference the frame instead of copying, because its changes leave the send log at about the same time.
    const bytes = reader.lenBytes(BATCH_BYTES_MAX)
    const batch = { actor, n, count, after, bytes }
    checkBatch(batch)
    batches.push(batch)
  }
  return batches
}

/** Layout of the `have` message. `durable` is true if the sender has persistent storage. */
function haveLayout(
  vector: Layout<VersionVector>,
): Layout<{ range: number; durable: boolean; vector: VersionVector }> {
  const state = upTo(MEMORY_ONLY_FLAG, u8)
  return {
    write(out, have) {
      out.varuint(have.range)
      out.u8(have.durable ? 0 : MEMORY_ONLY_FLAG)
      vector.write(out, have.vector)
    },
    read: reader => ({
      type: 'have',
      range: range.read(reader),
      durable: state.read(reader) !== MEMORY_ONLY_FLAG,
      vector: vector.read(reader),
    }),
  }
}
