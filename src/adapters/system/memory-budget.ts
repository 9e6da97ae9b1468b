/** Sizes the engine's buffers and queues from the memory that the process may use. */

import { totalmem } from 'node:os'

const KIB = 1024
const MIB = 1024 * KIB

/** Buffers have their full size from this memory limit on. */
const AMPLE_BYTES = 1024 * MIB
/** The sizes stop shrinking at this fraction of their full value. */
const SHARE_MIN = 1 / 4
const PAYLOAD_UNIT_BYTES_MAX = 4 * KIB
/** The approximate size of a busy process without any payloads. */
const BASE_BYTES = 256 * MIB
const UNACKNOWLEDGED_BYTES_MIN = 32 * MIB
const SMALL_COMMIT_BYTES = 512 * KIB
const LARGE_COMMIT_BYTES = 3 * MIB

export interface MemoryBudget {
  /** The factor, from 1/4 to 1, for buffer sizes that were chosen for a process with ample memory. */
  readonly share: number
  /** A task counts towards the engine's queue limits once for each started unit of its payload. */
  readonly payloadUnitBytes: number
  /**
   * The size at which a journal commit to a data directory is closed. The journal's buffers and LevelDB's threads retain
   * the memory of their largest commits. Smaller commits need more syncs.
   */
  readonly localCommitBytesMax: number
  /**
   * The total size of the tasks that `schedule()` has sent and the engine has not acknowledged. The frames and the
   * journal's buffers need about three times this size.
   */
  readonly unacknowledgedBytesMax: number
  /** The total size of the changes that a mesh member retains for replicas that have fallen behind. */
  readonly replicationLogBytesMax: number
}

/** Returns the memory limit of the container, or else the memory of the machine. */
export function memoryLimitBytes(): number {
  return Math.min(totalmem(), process.constrainedMemory?.() || totalmem())
}

/** The unit is 1 KiB per GiB of memory, so the payloads of 250,000 preloaded tasks fill a quarter of the memory. */
export function memoryBudget(limitBytes: number = memoryLimitBytes()): MemoryBudget {
  const scale = Math.max(SHARE_MIN, limitBytes / AMPLE_BYTES)
  return {
    share: Math.min(1, scale),
    payloadUnitBytes: Math.min(PAYLOAD_UNIT_BYTES_MAX, Math.floor(scale * KIB)),
    localCommitBytesMax: scale <= 1 ? SMALL_COMMIT_BYTES : LARGE_COMMIT_BYTES,
    unacknowledgedBytesMax: Math.max(UNACKNOWLEDGED_BYTES_MIN, Math.floor((limitBytes - BASE_BYTES) / 4)),
    replicationLogBytesMax: Math.floor((scale * AMPLE_BYTES) / 8),
  }
}
