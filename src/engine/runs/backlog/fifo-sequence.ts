/** A sequence of `inOrder` tasks, and the position of a task in it (in-order.ts). */

import type { Heap } from '../../../lib/collections/heap.ts'
import { hash32 } from '../../../lib/hash.ts'
import { sequenceKeyOf } from '../../../model/task/ids/ids.ts'
import { windowOf } from '../../../model/task/policy/policy.ts'
import type { FifoPosition } from '../../../model/wire/bulk.ts'
import { sequencePrefixOf } from '../../store/indexes/lane-index.ts'
import type { ByteString } from '../../store/sorted-lists.ts'
import { crashMarkOf } from '../crashes/crash-marks.ts'
import { isCreatedEarly, type LiveRecord, type LiveRun } from '../live-run.ts'
import { queueEntry } from './queue-entry.ts'
import { type QueuedList, requeueTimeOf } from './queued-list.ts'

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

export interface SequenceTail extends Pick<SequenceEntry, 'queue' | 'width'> {
  readonly list: QueuedList
  latestDueAt: number
}

export interface FifoSequence {
  readonly key: string
  readonly range: number
  /** See `indexPrefixOf`. */
  indexPrefix: ByteString | undefined
  /** The queue name, the width and the highest priority of the latest tasks. */
  level: (Pick<SequenceEntry, 'queue' | 'width'> & { readonly priority: number }) | undefined
  /** The number of pending reads of active tasks' records. */
  loading: number
  /** The IDs of the active tasks. */
  readonly active: string[]
  readonly waiting: Map<string, SequenceEntry>
  /** The waiting tasks in execution order. May contain stale entries that are no longer in `waiting`. */
  order: Heap<SequenceEntry>
  /** Further waiting tasks. Their records are not in memory. Each combination of queue and width has one tail. */
  readonly tails: SequenceTail[]
  /** The IDs of delayed tasks that have become due. */
  readonly reached: Set<string>
}

/** Tells which stored tasks the sequences have received (due-scans.ts). */
export interface SequenceScans {
  /** True if the queues may lack owned tasks that were due at the restart or the takeover. */
  readonly hasUnreadTasks: boolean
  /** Returns true if a sequence of the range will soon know its tasks up to this time. */
  isWithinReach(range: number, at: number): boolean
  /** Returns true if the sequence's tasks with open runs, and its other tasks up to this time, have been adopted. */
  isSequenceRead(sequence: FifoSequence, at: number): boolean
  /** Returns true if the lane index may have further due tasks of the sequence that the scan has not read. */
  cursorHasMore(sequence: FifoSequence): boolean
  /** Requests the sequence's next tasks from the lane index. */
  requestSequence(sequence: FifoSequence): void
}

/** Returns true if the task belongs in its sequence, as either a waiting or an active task. */
export function isDue(record: LiveRecord, now: number): boolean {
  return !record.gone && (openRunOf(record) !== undefined || (!record.paused && record.nextAt <= now))
}

function openRunOf(record: LiveRecord): LiveRun | undefined {
  return record.runs.find(run => record.isOpen(run) && !isCreatedEarly(run))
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
  const isWaiting = openRunOf(record) === undefined && windowOf(definition.policy) === undefined
  const at = isWaiting ? Math.max(definition.at, hlc / 1000) : sortTimeOf(record)
  return [hash32(sequenceKeyOf(definition), 0), at, hlc]
}

/** Returns true if a manual retry or a resume may have returned the task to its earlier place. */
export function mayHaveReturned(record: LiveRecord): boolean {
  return record.pausedVersion !== undefined || record.runs.some(run => run.retryRound > 0)
}

/** Returns true if the active task has not started, and the waiting task precedes it. */
export function yieldsTo(active: LiveRecord, waiting: SequenceEntry): boolean {
  const isStarting = ({ state, place }: LiveRun): boolean =>
    state === 'running' || place === 'claiming' || place === 'sent'
  return !active.runs.some(isStarting) && compare(waiting, sequenceEntryOf(active)) < 0
}

export function encode({ at, stamp, id }: SequenceEntry): ByteString {
  return queueEntry(at, stamp, 1, id)
}

export function waitingCountOf({ waiting, tails }: FifoSequence): number {
  return tails.reduce((sum, { list }) => sum + list.size, waiting.size)
}

export function tailFor({ tails }: FifoSequence, { queue, width }: SequenceEntry): SequenceTail | undefined {
  return tails.find(each => each.queue === queue && each.width === width)
}

/** Returns the prefix of the sequence's keys in the lane index. */
export function indexPrefixOf(sequence: FifoSequence): ByteString {
  sequence.indexPrefix ??= sequencePrefixOf(sequence.key)
  return sequence.indexPrefix
}

export function isEmpty(sequence: FifoSequence): boolean {
  return sequence.active.length + waitingCountOf(sequence) === 0
}

/** Yields the times since which the oldest waiting tasks have been queued, each with its queue name. */
export function* queuedTimesOf(sequence: FifoSequence): Generator<readonly [queue: string, since: number]> {
  for (const { queue, list } of sequence.tails) if (list.size > 0) yield [queue, list.queuedSince]
  const first = firstWaitingEntry(sequence)
  if (first === undefined) return
  // A retried task keeps its position, so the tasks behind it may have waited longer.
  const entries: Iterable<SequenceEntry> = first.requeuedAt > first.at ? sequence.waiting.values() : [first]
  for (const { queue, at, stamp, requeuedAt } of entries)
    yield [queue, Math.max(at, stamp / 1000, requeuedAt)]
}

function sortTimeOf(record: LiveRecord): number {
  const run = openRunOf(record)
  // A task that has already started stays first, even if an older task was resumed or retried manually since.
  if (
    run !== undefined &&
    (run.roundAttempts > 0 || crashMarkOf(run).losses > 0 || (run.steps?.attemptStartedAt ?? 0) > 0)
  )
    return 0
  if (windowOf(record.definition.policy) !== undefined) return record.definition.at
  // A manually triggered run has its own scheduled time.
  return Math.max(run?.instant ?? record.nextAt, record.hlc / 1000)
}

export function concurrencyOf({ definition }: LiveRecord): number {
  return windowOf(definition.policy)?.concurrency ?? 1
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
