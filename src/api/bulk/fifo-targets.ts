/**
 * Puts the selected `inOrder` tasks of a bulk operation into the order in which they must be changed. A scan reads
 * tasks in ID order, so each pass over all tasks keeps only the targets that come next.
 */

import { CarillonError, type ErrorCode, TRANSIENT_CODES } from '../../errors.ts'
import type { BulkAction, BulkRejection } from '../../model/task/bulk.ts'
import type { TaskView } from '../../model/task/views.ts'
import { type FifoPosition, type Target, weightOf } from '../../model/wire/bulk.ts'

/** Identifies a task's place in the order. */
export type FifoMark = readonly [at: number, stamp: number, id: string]

/** A pass keeps this many targets, which need about 10 MB. An operation with more makes further passes. */
export const FIFO_TARGETS_MAX = 50_000

export class FifoTargets {
  /** The scan's cursor, or null once the pass is complete. */
  after: string | null | undefined = undefined
  readonly #direction: number
  readonly #done: FifoMark | undefined
  #targets: Target[] = []
  #hasDropped = false

  /** The pass ignores the targets up to `done`. */
  constructor(action: BulkAction, done: FifoMark | undefined) {
    this.#direction = directionOf(action)
    this.#done = done
  }

  /** True if no target remains, even for a further pass. */
  get isLast(): boolean {
    return this.after === null && this.#targets.length === 0 && !this.#hasDropped
  }

  get isEmpty(): boolean {
    return this.#targets.length === 0
  }

  add(targets: readonly Target[], after: string | null): void {
    const done = this.#done
    for (const target of targets.filter(isFifoTarget))
      if (done === undefined || this.#direction * compare(markOf(target), done) > 0)
        this.#targets.push(target)
    this.after = after
    if (after !== null && this.#targets.length < 2 * FIFO_TARGETS_MAX) return
    this.#targets.sort((a, b) => this.#direction * compare(markOf(a), markOf(b)))
    this.#hasDropped ||= this.#targets.splice(FIFO_TARGETS_MAX).length > 0
  }

  /** Removes the next targets of a complete pass. Their number is limited by `room`, as for a scan. */
  take(room: number): Target[] {
    let count = 0
    for (; room > 0 && count < this.#targets.length; count++) room -= weightOf(this.#targets[count] as Target)
    return this.#targets.splice(0, count)
  }
}

export function isFifoTarget(target: Target): boolean {
  return target[3] !== undefined
}

export function markOf([id, , , position]: Target): FifoMark {
  const [, at, stamp] = position as FifoPosition
  return [at, stamp, id]
}

/** Returns the `inOrder` tasks among `tasks`, in the order in which to change them. The keys are task IDs or run IDs. */
export function fifoTargetsOf(
  action: BulkAction,
  tasks: ReadonlyMap<string, Pick<TaskView, 'fifoPosition'> | null>,
): Target[] {
  return [...tasks]
    .map(([id, task]): Target => [id, 0, 0, task?.fifoPosition as FifoPosition])
    .filter(isFifoTarget)
    .sort((a, b) => directionOf(action) * compare(markOf(a), markOf(b)))
}

/**
 * Applies `change` to all targets concurrently, except that the tasks of one FIFO queue go in order. After an error for
 * which `blocks` is true, the queue's later tasks fail with the same error.
 */
export function changeInOrder<T>(
  targets: readonly Target[],
  change: (target: Target) => Promise<T>,
  blocks: (error: unknown) => boolean,
): Array<Promise<T>> {
  const lastByQueue = new Map<number, Promise<T>>()
  return targets.map(target => {
    const queue = target[3]?.[0]
    if (queue === undefined) return change(target)
    const changed =
      lastByQueue.get(queue)?.then(
        () => change(target),
        (error: unknown) => (blocks(error) ? Promise.reject(error) : change(target)),
      ) ?? change(target)
    lastByQueue.set(queue, changed)
    return changed
  })
}

/** Throws the first temporary rejection of an `inOrder` task. Call this between two parts, because the next part would overtake that task. */
export function throwIfBlocked(rejections: readonly BulkRejection[]): void {
  const blocked = rejections.find(({ code }) => TRANSIENT_CODES.has(code))
  if (blocked === undefined) return
  throw new CarillonError(
    blocked.code as ErrorCode,
    `Cannot change the inOrder task "${blocked.id}" now, so the tasks after it were left unchanged. Repeat the operation. ${blocked.message}`,
  )
}

/** Removing a task lets its successor start, so a cancellation or a pause begins with the last task. */
function directionOf(action: BulkAction): number {
  return action === 'cancel' || action === 'pause' ? -1 : 1
}

function compare(a: FifoMark, b: FifoMark): number {
  return a[0] - b[0] || a[1] - b[1] || (a[2] < b[2] ? -1 : Number(a[2] > b[2]))
}
