/** A sequence of `inOrder` tasks, and the position of a task in it (in-order.ts). */

import { hash32 } from '../../lib/hash.ts'
import type { Heap } from '../../lib/heap.ts'
import type { Definition } from '../../model/task/definition.ts'
import type { FifoPosition } from '../../model/wire/bulk.ts'
import type { ByteString } from '../store/sorted-lists.ts'
import { crashMarkOf } from './crash-marks.ts'
import { isCreatedEarly, type LiveRecord, type LiveRun } from './live-run.ts'
import { queueEntry } from './queue-entry.ts'
import { type QueuedList, requeueTimeOf } from './queued-list.ts'
import type { UnsequencedList } from './unsequenced-tasks.ts'

/** A task's position in its sequence. */
export interface SequenceEntry {
  readonly id: string
  /**
   * When the task became due or was accepted, whichever is later, in epoch ms. Zero if the task has already started.
   */
  readonly at: number
  /** The definition's timestamp. Among tasks with the same due time, the one accepted first runs first. */
  readonly stamp: number
  /** When a retried task was queued again, or 0. This time does not affect the order. */
  readonly requeuedAt: number
  /** The name of the task's dispatcher queue. */
  readonly queue: string
  /** The task can start when fewer than this many tasks of its sequence are active. */
  readonly width: number
}

export interface FifoSequence {
  readonly key: string
  readonly range: number
  /** The list that may hold further tasks of this sequence. */
  readonly unsequenced: UnsequencedList | undefined
  /** The IDs of the active tasks. */
  readonly active: string[]
  readonly waiting: Map<string, SequenceEntry>
  /** The waiting tasks in execution order. May contain stale entries that are no longer in `waiting`. */
  order: Heap<SequenceEntry>
  /** Further waiting tasks. Their records are not in memory, and they all have this queue and width. */
  tail?: Pick<SequenceEntry, 'queue' | 'width'> & { readonly list: QueuedList; latestDueAt: number }
  /** The IDs of delayed tasks that have become due. */
  readonly reached: Set<string>
}

/** Returns true if the task belongs in its sequence, as either a waiting or an active task. */
export function isDue(record: LiveRecord, now: number): boolean {
  return !record.gone && (openRunOf(record) !== undefined || (!record.paused && record.nextAt <= now))
}

function openRunOf(record: LiveRecord): LiveRun | undefined {
  return record.runs.find(run => record.isOpen(run) && !isCreatedEarly(run) && !record.isOutOfLine(run))
}

export function sequenceEntryOf(record: LiveRecord): SequenceEntry {
  const { id, hlc, definition } = record
  return {
    id,
    at: sortTimeOf(record),
    stamp: hlc,
    requeuedAt: requeueTimeOf(record),
    queue: definition.queue,
    width: concurrencyOf(record),
  }
}

/** Returns the place that the task has in its sequence, or will have after a resume or a retry. */
export function fifoPositionOf(record: LiveRecord): FifoPosition {
  const { definition, hlc } = record
  const isWaiting = openRunOf(record) === undefined && definition.policy.backfill === undefined
  const at = isWaiting ? Math.max(definition.at, hlc / 1000) : sortTimeOf(record)
  return [hash32(sequenceKeyOf(definition), 0), at, hlc]
}

export function encode({ at, stamp, id }: SequenceEntry): ByteString {
  return queueEntry(at, stamp, 1, id)
}

export function waitingCountOf({ waiting, tail }: FifoSequence): number {
  return waiting.size + (tail?.list.size ?? 0)
}

export function sortTimeOf(record: LiveRecord): number {
  const run = openRunOf(record)
  // A task that has already started stays first, even if an older task was resumed or retried manually since.
  if (
    run !== undefined &&
    (run.roundAttempts > 0 || crashMarkOf(run).losses > 0 || (run.steps?.attemptStartedAt ?? 0) > 0)
  )
    return 0
  if (record.definition.policy.backfill !== undefined) return record.definition.at
  // A manually triggered run has its own scheduled time.
  return Math.max(run?.instant ?? record.nextAt, record.hlc / 1000)
}

export function concurrencyOf({ definition }: LiveRecord): number {
  return definition.policy.backfill?.concurrency ?? 1
}

export function sequenceKeyOf({
  name,
  tenant = '',
  policy,
}: Pick<Definition, 'name' | 'tenant' | 'policy'>): string {
  return policy.backfill === undefined ? `${name}\0${tenant}` : policy.backfill.of
}

export function firstWaitingEntry({ waiting, order }: FifoSequence): SequenceEntry | undefined {
  for (let first = order.peek(); first !== undefined; first = order.peek()) {
    if (waiting.get(first.id) === first) return first
    order.pop()
  }
  return undefined
}

type SortKey = Pick<SequenceEntry, 'id' | 'at' | 'stamp'>

export function compare(a: SortKey, b: SortKey): number {
  return a.at - b.at || a.stamp - b.stamp || (a.id < b.id ? -1 : 1)
}
