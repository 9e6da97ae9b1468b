/**
 * Divides a node's memory budget (`maxMemory`) among its buffers and queues. The shares add up to more than the budget,
 * because a task in memory counts towards several of them, and no workload fills them all.
 */

import { heapFlagBytes, memoryLimitBytes } from './memory-limit.ts'

const KIB = 1024
const MIB = 1024 * KIB

export const BUDGET_BYTES_MIN = 32 * MIB
/** The default does not grow with the machine, because the node shares its process with the application. */
const DEFAULT_BUDGET_BYTES_MAX = 128 * MIB
/** The approximate size of a busy process without any payloads. */
const BASE_BYTES = 256 * MIB
/** From this memory limit on, the default budget includes the largest young generation. */
const AMPLE_BYTES = 1024 * MIB

export interface MemoryBudget {
  /** The whole budget. */
  readonly bytes: number
  /** The number of tasks in memory. A task counts once for each started `payloadUnitBytes` of its payload. */
  readonly loadedMax: number
  /** The same limit for a mesh member, which also needs memory for its network and for replication. */
  readonly meshLoadedMax: number
  readonly payloadUnitBytes: number
  /** The payloads that one worker has received and not finished. */
  readonly inFlightBytesMax: number
  /** The size of a journal segment. */
  readonly segmentBytesMax: number
  /** The records that wait for the flush of one segment. Up to four segments can wait. */
  readonly segmentMemoryMax: number
  /** The records in memory during replay. */
  readonly replayBytesMax: number
  /**
   * The size at which a journal commit to a data directory is closed. The journal's buffers and LevelDB's threads retain
   * the memory of their largest commits. Smaller commits need more syncs.
   */
  readonly localCommitBytesMax: number
  /** The size of LevelDB's write buffer, and of its block cache. Each thread of the libuv pool retains about one buffer. */
  readonly levelBufferBytes: number
  /** The memory of the `schedule()` calls that the engine has not acknowledged. */
  readonly unacknowledgedBytesMax: number
  /** The unflushed records from all callers, beyond which the engine rejects new tasks. */
  readonly unflushedBytesMax: number
  /** The `run` and `retry` events that the application thread has not read, beyond which further ones are dropped. */
  readonly unreadEventBytesMax: number
  /** The overwritten records that a backup's snapshot retains, beyond which the backup fails. */
  readonly snapshotBytesMax: number
  /** The writes that a database store retains, in case a failover of the database loses them. */
  readonly recentWritesBytesMax: number
  /** The total size of the changes that a mesh member retains for replicas that have fallen behind. */
  readonly replicationLogBytesMax: number
  /** The finished records that a mesh member retains for those replicas. */
  readonly endedBytesMax: number
  /** The requests that a mesh member remembers for busy callers. */
  readonly requestLogBytesMax: number
  /** The number of ranges that a mesh member copies from one other member concurrently. */
  readonly copyConcurrency: number
  /**
   * The size limit of the engine thread's young generation, which is reached only under load. It should hold the in-flight
   * tasks many times over. Otherwise, V8 promotes them, which costs up to a third of the CPU time.
   */
  readonly youngGenerationMb: number
  /** The same limit for an instance on a shared database. The database limits its throughput, and most instances are standbys. */
  readonly instanceYoungGenerationMb: number
}

let knownLimitBytes: number | undefined

/** The limit is read once, because calls wait for an engine's startup during a handover. */
function processLimitBytes(): number {
  knownLimitBytes ??= memoryLimitBytes()
  return knownLimitBytes
}

export function memoryBudget(maxMemory?: number, limitBytes: number = processLimitBytes()): MemoryBudget {
  const wanted = maxMemory ?? Math.min(DEFAULT_BUDGET_BYTES_MAX, limitBytes / 4)
  const usableBytes = Math.min(limitBytes, heapFlagBytes() ?? limitBytes)
  const bytes = Math.floor(Math.max(BUDGET_BYTES_MIN, Math.min(wanted, usableBytes / 2)))
  const share = (divisor: number, max = bytes): number => Math.min(max, Math.floor(bytes / divisor))
  // The application decides how many calls it makes concurrently. Without `maxMemory`, they fail only if the process is at risk.
  const spareBytes = maxMemory === undefined ? Math.floor((limitBytes - BASE_BYTES) / 4) : 0
  const unacknowledgedBytesMax = Math.max(share(2), spareBytes)
  // In a small container, Node.js and the network stack already take half of the memory.
  const isSmall = bytes < DEFAULT_BUDGET_BYTES_MAX
  const youngMb = isSmall ? 12 : bytes < 2 * DEFAULT_BUDGET_BYTES_MAX ? 48 : 96
  return {
    bytes,
    loadedMax: share(isSmall ? 1.5 * KIB : KIB),
    meshLoadedMax: share(isSmall ? 2 * KIB : KIB),
    payloadUnitBytes: 256,
    inFlightBytesMax: share(8, 32 * MIB),
    segmentBytesMax: share(isSmall ? 16 : 8, 16 * MIB),
    segmentMemoryMax: share(isSmall ? 24 : 12),
    replayBytesMax: share(6),
    localCommitBytesMax: share(128, 3 * MIB),
    levelBufferBytes: share(32, 8 * MIB),
    unacknowledgedBytesMax,
    unflushedBytesMax: unacknowledgedBytesMax + share(2),
    unreadEventBytesMax: share(2),
    snapshotBytesMax: unacknowledgedBytesMax,
    recentWritesBytesMax: share(isSmall ? 8 : 4, 32 * MIB),
    replicationLogBytesMax: share(isSmall ? 4 : 2),
    endedBytesMax: share(isSmall ? 8 : 2, 64 * MIB),
    requestLogBytesMax: share(4),
    copyConcurrency: share(isSmall ? 8 * MIB : 2 * MIB),
    youngGenerationMb: maxMemory === undefined && usableBytes >= AMPLE_BYTES ? 96 : youngMb,
    instanceYoungGenerationMb: youngMb / 2,
  }
}
