/**
 * Encodes idempotency keys and fencing tokens as strings that any storage system accepts. They are printable ASCII
 * without spaces, have a bounded length and are compared bytewise.
 */

import { REAL_TIME } from '../../adapters/system/real-time.ts'
import { CarillonError } from '../../errors.ts'
import { backoffMs, sleep } from '../../lib/time/try-again.ts'
import { hashText } from '../../model/task/ids/derived-ids.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'

/** An object with an idempotency key, such as a handler's `run` or a step's context. */
export interface KeyedRun {
  /** A key that is the same for every attempt of the run or step. */
  readonly idempotencyKey: string
}

/** An object with a fencing token, such as the `run` of an at-most-once or exactly-once task. */
export interface FencedRun {
  /** The task's id. Fencing tokens can be compared only within one task. */
  readonly taskId: string
  /**
   * The fencing token, which increases with every attempt. At-least-once tasks have no token, so functions
   * that need the token reject their runs with `INVALID`.
   */
  readonly fence: string | number | bigint | undefined
}

export const KEY_LENGTH_MAX = 255
const FENCE_PATTERN = /^[\x21-\x7e]{1,100}$/
/** Enough decimal digits for a 64-bit fencing token. */
const FENCE_DIGITS_MAX = 20

/** Returns the key for one side effect of a run. `name` may be omitted if the run has only one side effect. */
export function effectKey(key: string, name?: string): string {
  if (typeof key !== 'string' || key === '')
    throw invalid('idempotencyKey', key, 'the idempotency key of a run or a step')
  if (name !== undefined && (typeof name !== 'string' || name === ''))
    throw invalid('name', name, 'a non-empty string that identifies this side effect within the run')
  const text = name === undefined ? escapeKeyPart(key) : `${escapeKeyPart(key)}+${escapeKeyPart(name)}`
  return text.length <= KEY_LENGTH_MAX ? text : `${text.slice(0, 200)}..${hashText(text)}`
}

/**
 * Percent-encodes unsafe characters. `+` separates the name, and quotes and backslashes would need escaping in a
 * header.
 */
function escapeKeyPart(text: string): string {
  return text.toWellFormed().replace(/[^\x21-\x7e]|[%+"\\]/gu, encodeURIComponent)
}

/**
 * Encodes a fencing token as a sortable string. Numeric tokens sort first, so a task can switch from numbers to
 * strings.
 */
export function encodeFence({ fence }: Partial<Pick<FencedRun, 'fence'>>): string {
  if (typeof fence === 'string' && FENCE_PATTERN.test(fence)) return fence
  const isInteger = typeof fence === 'bigint' || Number.isSafeInteger(fence)
  if (isInteger && BigInt(fence as number) >= 0n && String(fence).length <= FENCE_DIGITS_MAX)
    return `#${String(fence).padStart(FENCE_DIGITS_MAX, '0')}`
  throw invalid(
    'fence',
    fence,
    "a fencing token, which requires guarantee: 'exactly-once' or 'at-most-once'. Use once() for other tasks",
  )
}

// --- Fenced writes, for any storage with conditional writes such as a version column or an ETag.
//
// Fencing tokens order only the attempts of one task, so each value must belong to a single task.

/** A stored value with its fencing token and version, returned by {@link Cell.read}. */
export interface Kept<Value, Version> {
  /** The stored value. */
  readonly value: Value
  /**
   * The fencing token that identifies the attempt that wrote the value. Return the string that
   * `compareAndSet()` passed to your `write()` method. Absent if the value was written without
   * `compareAndSet()`.
   */
  readonly fence?: string | null | undefined
  /** A value that changes with every write, such as a row version or an ETag. */
  readonly version: Version
}

/**
 * An adapter that you implement so that {@link compareAndSet} can read and write one value in your storage.
 */
export interface Cell<Value, Version> {
  /** Returns the stored record, or `undefined` if the record does not exist. */
  read(): Kept<Value, Version> | undefined | Promise<Kept<Value, Version> | undefined>
  /**
   * Atomically stores `value` and the fencing token `fence` if the stored version still equals `version`. If
   * `version` is `undefined`, the record must not exist yet. Returns whether the write happened.
   */
  write(value: Value, fence: string, version: Version | undefined): boolean | Promise<boolean>
}

const WRITE_ATTEMPTS_MAX = 50
const BACKOFF_MS_MAX = 100

/**
 * Updates a value in external storage, unless a newer attempt of the task has already written the value.
 * Requires an at-most-once or exactly-once task.
 * @param change - Computes the new value, and is called again after a concurrent write. `isOurs` is `true` if
 * an attempt of this run wrote the current value. In that case, return the value unchanged to avoid applying
 * the change twice.
 * @returns `true` if the value was written, or `false` if a newer attempt wrote first.
 * @throws `CONFLICT` if a different task wrote the value.
 * @throws `TOO_MANY` after 50 conflicts with concurrent writes.
 * @example
 * ```ts
 * const cell: Cell<number, string> = {
 *   read: () => table.get('tea'),
 *   write: (value, fence, version) => table.putIf('tea', { value, fence }, version),
 * }
 * await compareAndSet(run, cell, (stock = 0, isOurs) => (isOurs ? stock : stock + 5))
 * ```
 */
export async function compareAndSet<Value, Version>(
  run: FencedRun & KeyedRun & { readonly signal?: AbortSignal },
  cell: Cell<Value, Version>,
  change: (value: Value | undefined, isOurs: boolean) => Value | Promise<Value>,
): Promise<boolean> {
  const fence = encodeFence(run)
  const task = effectKey(run.taskId)
  const key = effectKey(run.idempotencyKey)
  for (let tries = 1; tries <= WRITE_ATTEMPTS_MAX; tries++) {
    run.signal?.throwIfAborted()
    const stored = await cell.read()
    const [storedFence = '', storedTask, storedKey] = stored?.fence?.split(' ') ?? []
    if (storedTask !== undefined && storedTask !== task)
      throw new CarillonError(
        'CONFLICT',
        `Task ${task} cannot update a value that task ${storedTask} wrote, because stale writes can only be detected within one task. Use a separate value for each task, or clear the stored fence.`,
      )
    if (storedFence > fence) return false
    const value = await change(stored?.value, storedKey === key)
    if (await cell.write(value, `${fence} ${task} ${key}`, stored?.version)) return true
    await sleep(REAL_TIME, Math.random() * backoffMs({ firstMs: 1, maxMs: BACKOFF_MS_MAX }, tries))
  }
  throw new CarillonError(
    'TOO_MANY',
    `compareAndSet() gave up after ${WRITE_ATTEMPTS_MAX} conflicts with concurrent writes. Try again later.`,
  )
}
