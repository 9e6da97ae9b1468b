/**
 * A checkpoint describes a large backlog, so that the next engine can start tasks before it has scanned the due-time
 * index. It names every lane, and lists the tasks that are running or will start first.
 *
 * The checkpoint is only a hint. The scan still finds every task, so an outdated checkpoint cannot lose one.
 */

import { tryParseChecksummedJson } from '../../lib/checksum.ts'
import { list, matching, number, object, type Shape, string } from '../../model/wire/shapes.ts'
import type { StoreMeta } from '../store/meta.ts'

export interface BacklogCheckpoint {
  readonly boot: number
  /** The checkpoint describes the tasks that were due before this time, in epoch ms. */
  readonly at: number
  readonly ids: readonly string[]
  readonly levels: readonly StoredLevel[]
  readonly fifoLevels: readonly FifoLevel[]
}

/** A handler and priority whose `inOrder` tasks wait for their predecessors. Such tasks are in no lane. */
export interface FifoLevel {
  readonly queue: string
  readonly priority: number
  /** No waiting task has a later sort time, in epoch ms. */
  readonly lastAt: number
}

/** The lanes of one handler and priority, in the order of their turns. */
interface StoredLevel {
  readonly queue: string
  readonly priority: number
  readonly lanes: readonly StoredLane[]
}

/** `lastDue` is the due time of the lane's last task. It is absent if `ids` has all tasks of the lane. */
export type StoredLane = readonly [key: string | number, lastDue?: number]

const CHECKPOINT: Shape<BacklogCheckpoint> = object({
  boot: number,
  at: number,
  ids: list(string),
  levels: list(
    object({ queue: string, priority: number, lanes: list(matching<StoredLane>('a lane', isStoredLane)) }),
  ),
  fifoLevels: list(object({ queue: string, priority: number, lastAt: number })),
})

/** Returns undefined if the checkpoint is absent or corrupt, or if version 0.5.0 has opened the store since. */
export function decodeCheckpoint(
  bytes: Uint8Array | undefined,
  { reportsFrom = Number.POSITIVE_INFINITY }: Pick<StoreMeta, 'reportsFrom'>,
): BacklogCheckpoint | undefined {
  const value = tryParseChecksummedJson<BacklogCheckpoint>(bytes)
  return CHECKPOINT(value) === undefined && (value as BacklogCheckpoint).boot >= reportsFrom
    ? value
    : undefined
}

function isStoredLane(value: unknown): boolean {
  if (!Array.isArray(value)) return false
  const [key, lastDue = 0] = value
  return (typeof key === 'string' || Number.isInteger(key)) && Number.isFinite(lastDue)
}
