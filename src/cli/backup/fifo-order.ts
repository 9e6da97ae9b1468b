/**
 * Puts exported `inOrder` tasks into the order of their queues. An export or a backup lists tasks by ID, but the task that
 * reaches an empty queue first starts first. If the tasks are sent in order, even an interrupted import leaves no gap.
 */

import { compare, fifoPositionOf } from '../../engine/runs/backlog/fifo-sequence.ts'
import { type LiveRecord, LiveRun } from '../../engine/runs/live-run.ts'
import { decodeExport } from '../../engine/store/record-codec.ts'
import { tryDecode } from '../../lib/bytes.ts'
import { backfillSourceOf } from '../../model/task/ids/ids.ts'
import { isExported } from '../../model/task/options/export.ts'
import { RESERVED_HANDLERS } from '../../model/task/record-kind.ts'
import type { Backup, TaskLine } from './backup-file.ts'

export interface FifoPlace {
  readonly id: string
  readonly at: number
  readonly stamp: number
}

/** An `inOrder` task of a backup. `length` is the number of characters in its line. */
export interface FifoLine extends FifoPlace {
  readonly length: number
}

/** One pass over a backup holds tasks with this many characters in memory. */
const PASS_LENGTH_MAX = 64_000_000

/** Returns undefined unless the task is an exported `inOrder` task or backfill. The node reports a corrupt record. */
export function fifoPlaceOf(task: object): FifoPlace | undefined {
  if (!isExported(task) || task.record === undefined) return undefined
  // The exported options of a backfill task omit `inOrder`.
  if (task.inOrder !== true && backfillSourceOf(task.id) === undefined) return undefined
  const bytes = Buffer.from(task.record, 'base64')
  const createRun = (record: LiveRecord, instant: number, manual: boolean): LiveRun =>
    new LiveRun(record, instant, manual)
  const record = tryDecode(() => decodeExport(bytes, 0, createRun))
  if (record === undefined) return undefined
  const [, at, stamp] = fifoPositionOf(record)
  return { id: task.id, at, stamp }
}

/** Returns the indexes of a file's tasks, in the order in which to send them. */
export function importOrderOf(tasks: ReadonlyArray<{ name?: unknown; inOrder?: unknown }>): number[] {
  const indexes = [...tasks.keys()]
  const places = tasks.map(fifoPlaceOf)
  if (places.every(place => place === undefined)) return indexes
  const exported = indexes
    .filter(i => places[i] !== undefined)
    .sort((a, b) => compare(places[a] as FifoPlace, places[b] as FifoPlace))
  // A new task joins the end of its queue.
  const added = indexes.filter(i => places[i] === undefined && tasks[i]?.inOrder === true)
  const sorted = [...exported, ...added]
  const [isSorted, next] = [new Set(sorted), sorted.values()]
  const order = indexes.map(i => (isSorted.has(i) ? (next.next().value as number) : i))
  // A task that has moved up must still follow its result chunks.
  const isChunk = (i: number): boolean => tasks[i]?.name === RESERVED_HANDLERS.chunk
  return [...order.filter(isChunk), ...order.filter(i => !isChunk(i))]
}

/** Yields the wanted tasks of a backup in the order of their queues. It reads the file as often as `passLengthMax` requires. */
export async function* fifoTasksOf(
  lines: Backup['lines'],
  wanted: readonly FifoLine[],
  passLengthMax = PASS_LENGTH_MAX,
): AsyncGenerator<TaskLine['task']> {
  const sorted = wanted.toSorted(compare)
  for (let next = 0; next < sorted.length; ) {
    const pass = new Map<string, TaskLine['task'] | undefined>()
    for (let length = 0; next < sorted.length && length < passLengthMax; next++) {
      const line = sorted[next] as FifoLine
      pass.set(line.id, undefined)
      length += line.length
    }
    for await (const line of lines())
      if ('task' in line && pass.has(line.task.id)) pass.set(line.task.id, line.task)
    for (const task of pass.values()) if (task !== undefined) yield task
  }
}
