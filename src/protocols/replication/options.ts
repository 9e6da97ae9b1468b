/** Replication options and their defaults (see also engine/config.ts). All durations are in ms. */

import type { ChangeLogOptions } from './range/change-log.ts'
import type { MessageQueueOptions } from './range/message-queue.ts'
import type { CopyOptions } from './range/range-copy.ts'

export interface ReplicationOptions {
  /**
   * Tick interval while work is pending, and thus the maximum delay of timed work. A shorter interval causes more
   * wake-ups.
   */
  readonly tickMs: number
  readonly log: ChangeLogOptions
  readonly copy: CopyOptions
  readonly messageQueue: MessageQueueOptions
  /**
   * How long a new owner waits for a quorum of responses before it takes over unconfirmed. A longer wait is safer but
   * delays runs.
   */
  readonly unsureAfterMs: number
  /**
   * How long a new owner waits for a live member that may still own the range. A new owner without a copy waits this
   * long for any live member. A longer wait avoids repeated runs when a peer is slow, but delays runs when a peer hangs
   * undetected.
   */
  readonly unsureWhenActsMs: number
  /**
   * How long a new owner without a copy of the range waits for a live, connected member. A hung member is normally
   * detected much earlier. With a shorter wait, a very slow peer can cause completed runs to repeat.
   */
  readonly unsureWhenNewMs: number
  /**
   * How long after startup a node waits before it takes over a range without a quorum of responses, because the other
   * members may be starting too. This wait does not apply once another owner has been seen. A new replica waits equally
   * long for its connections to the live members before it becomes ready.
   */
  readonly unsureAfterStartMs: number
  /** Base retry interval for unanswered queries. A shorter one recovers faster from loss but sends more messages. */
  readonly askMs: number
  /** Unconfirmed changes are sent again after this time. */
  readonly resendMs: number
  /**
   * Interval between digests to a peer that is out of sync. A shorter interval converges faster but sends more
   * messages.
   */
  readonly digestMs: number
  /** Interval between summaries to a peer that is in sync. A shorter interval finds unexpected differences sooner. */
  readonly digestIdleMs: number
  /**
   * Interval between comparisons of a range's record hashes, which find differences that version vectors miss. Each
   * replica reads all records from disk three times per interval.
   */
  readonly treeMs: number
  /**
   * Delay before an extra record comparison, after a peer creates a task that may have already finished here. The
   * comparison waits until all replicas are in sync.
   */
  readonly doubtMs: number
  /**
   * The interval at which the owner announces which changes all replicas have. A longer interval saves messages but
   * keeps finished records in memory longer.
   */
  readonly stableMs: number
  /** Maximum bytes of changes per `append` message. */
  readonly appendBytesMax: number
  /** How late an occurrence must be before a replica queries the owner. */
  readonly overdueMs: number
  /**
   * After a suspension of this length, the process activates its ranges again, because another member may have taken
   * over. It must be shorter than the failover time. A lower value causes more needless activations on a busy machine.
   */
  readonly asleepMs: number
  /** How long a handover waits for the next owner's confirmation. */
  readonly sealMs: number
  /** How long a former replica must be `gone` before a range's owner stops waiting for the changes that it may have. */
  readonly goneRetireMs: number
}

/**
 * Returns the interval between digests and queries while a range waits for a copy. Hundreds of ranges can wait
 * simultaneously, and their messages would compete with the active copies.
 */
export function copyPollMs({ copy }: ReplicationOptions): number {
  return copy.patienceMs
}

export const REPLICATION_DEFAULTS: ReplicationOptions = {
  tickMs: 50,
  log: { changesMax: 4096, bytesMax: 4 * 1024 * 1024, burstBytesMax: 96 * 1024 * 1024 },
  copy: { chunkRecordsMax: 1000, chunkBytesMax: 128 * 1024, retryMs: 500, patienceMs: 10_000 },
  messageQueue: { messagesMax: 64, bytesMax: 1024 * 1024 },
  unsureAfterMs: 1000,
  unsureWhenActsMs: 30_000,
  unsureWhenNewMs: 300_000,
  unsureAfterStartMs: 5000,
  askMs: 250,
  resendMs: 500,
  digestMs: 1000,
  digestIdleMs: 10_000,
  treeMs: 30 * 60_000,
  doubtMs: 2000,
  stableMs: 250,
  appendBytesMax: 192 * 1024,
  overdueMs: 2000,
  asleepMs: 3000,
  sealMs: 2000,
  goneRetireMs: 24 * 60 * 60 * 1000,
}
